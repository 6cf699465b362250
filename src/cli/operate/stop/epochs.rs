//! A switch or failover raises the destination's leader epochs above those of the source, so that
//! consumers can move without a restart. This file prints the forecast of the effect on such
//! consumers, and checks that the server honored `--raise-epochs`. It changes nothing.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use truemirror_domain::failover::epochs::time;
use truemirror_terminal::output::{abridged, counted};
use truemirror_terminal::selection::Selection;
use truemirror_wire::mirror_rpc::{
    DescribeClusterMirrorsRequest, EpochForecastPartition, MirrorTopicResult, TopicRemark,
};

use crate::operate::connection::server::{Server, ServerArgs};

const NAMES_PER_LINE: usize = 20;
const MOST_LINES: usize = 5;

/// The forecast for each partition of the selected topics, or a line that says why there is none.
async fn fetch(
    args: &ServerArgs,
    mirror: &str,
    selection: &Selection,
) -> Result<Vec<EpochForecastPartition>, String> {
    let request = DescribeClusterMirrorsRequest {
        mirror_names: vec![Arc::from(mirror)],
        epoch_forecast: true,
        ..DescribeClusterMirrorsRequest::default()
    };
    let call = async { Server::connect(args).await?.describe(&request).await };
    let no_forecast = |reason: &str| format!("leader epochs: no estimate is available: {reason}");
    let mut response = call
        .await
        .map_err(|error| no_forecast(&error.first_line()))?;

    let Some(forecast) = response.epoch_forecasts.pop() else {
        return Err(no_forecast(
            "the process at --server does not have this mirror in its configuration",
        ));
    };
    if let Some(reason) = forecast.error_message {
        return Err(no_forecast(&reason));
    }

    let mut partitions = forecast.partitions;
    partitions.retain(|partition| selection.contains(&partition.topic_name));
    Ok(partitions)
}

/// The forecast for the selected topics of a mirror, as lines with final line feeds.
pub(crate) async fn forecast(args: &ServerArgs, mirror: &str, selection: &Selection) -> String {
    match fetch(args, mirror, selection).await {
        Ok(partitions) if partitions.is_empty() => String::new(),
        Ok(partitions) => text(&partitions),
        Err(line) => line + "\n",
    }
}

/// Returns only the warnings of the forecast. There is no forecast for a topic that is no longer
/// mirrored, so call this before the switch or failover.
pub(crate) async fn warnings(args: &ServerArgs, mirror: &str, selection: &Selection) -> String {
    let lines = match fetch(args, mirror, selection).await {
        Ok(partitions) => resume_risk_lines(&partitions),
        Err(line) => vec![line],
    };
    let lines = lines.iter();
    lines
        .flat_map(|line| ["WARNING: ", line.as_str(), "\n"])
        .collect()
}

fn text(partitions: &[EpochForecastPartition]) -> String {
    let steps = partitions.iter().map(|partition| partition.steps);
    let rising = steps.clone().filter(|steps| *steps > 0).count();

    let mut lines = resume_risk_lines(partitions);
    if lines.is_empty() {
        lines.push(
            "running consumers at or beyond the end of the mirrored log would resume at the \
             correct offset"
                .to_owned(),
        );
    }

    format!(
        "leader epochs: would be raised in {rising} of {}, which adds about {:.0} s (estimate)\n\
         {}\n",
        counted(partitions.len(), "partition"),
        time(steps).as_secs_f64(),
        lines.join("\n")
    )
}

/// Why the running consumers of a partition might not resume at the correct record. The lines are
/// printed in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ResumeRisk<'p> {
    /// The leader did not report the epochs of the mirrored log.
    EpochsUnknown,
    CannotRise {
        obstacle: &'p str,
    },
    /// Mirrored records have a higher epoch than on the source, so consumers would reprocess them.
    Repeats,
}

impl<'p> ResumeRisk<'p> {
    fn of(partition: &'p EpochForecastPartition) -> Option<Self> {
        if let Some(obstacle) = &partition.obstacle {
            return Some(Self::CannotRise { obstacle });
        }
        match partition.repeated_offsets {
            ..0 => Some(Self::EpochsUnknown),
            0 => None,
            1.. => Some(Self::Repeats),
        }
    }
}

impl fmt::Display for ResumeRisk<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::EpochsUnknown => f.write_str(
                "running consumers may reprocess records: the leader did not report the epochs of \
                 the mirrored log",
            ),
            Self::CannotRise { obstacle } => write!(
                f,
                "running consumers may skip or reprocess records, because the epoch cannot be \
                 raised: {obstacle}"
            ),
            Self::Repeats => f.write_str(
                "running consumers would reprocess records, because mirrored records have a higher \
                 epoch than on the source",
            ),
        }
    }
}

/// One line for each topic and each reason why running consumers might not resume at the correct
/// record.
fn resume_risk_lines(partitions: &[EpochForecastPartition]) -> Vec<String> {
    let mut names_by_reason: BTreeMap<(&str, ResumeRisk<'_>), Vec<String>> = BTreeMap::new();
    for partition in partitions {
        let Some(reason) = ResumeRisk::of(partition) else {
            continue;
        };
        let index = partition.partition_index;
        let name = if reason == ResumeRisk::Repeats {
            format!("{index} ({} offsets)", partition.repeated_offsets)
        } else {
            index.to_string()
        };
        names_by_reason
            .entry((&*partition.topic_name, reason))
            .or_default()
            .push(name);
    }

    let mut lines = Vec::new();
    for ((topic, reason), names) in names_by_reason {
        let plural = if names.len() == 1 { "" } else { "s" };
        let names = abridged(&names, NAMES_PER_LINE);
        lines.push(format!("{topic}, partition{plural} {names}: {reason}"));
    }

    if let more @ 2.. = lines.len().saturating_sub(MOST_LINES) {
        lines.truncate(MOST_LINES);
        lines.push(format!("and {more} more risks for running consumers"));
    }
    lines
}

/// Returns a warning about the topics that the server makes writable without raising their epochs,
/// if there are any.
pub(crate) fn unconfirmed(topics: &[MirrorTopicResult]) -> Option<String> {
    let is_unconfirmed = |topic: &&MirrorTopicResult| {
        topic.error_code.is_none() && topic.remark() != Some(TopicRemark::RaisesEpochs)
    };
    let topics = topics.iter().filter(is_unconfirmed);
    let names: Vec<&str> = topics.map(|topic| &*topic.name).collect();
    (!names.is_empty()).then(|| {
        format!(
            "--raise-epochs has no effect on {}: an earlier failover did not raise them. \
             Restart the consumers once the topics are writable\n",
            abridged(&names, NAMES_PER_LINE)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_epoch_forecast_lists_partitions_whose_consumers_may_skip_or_reprocess_records() {
        let partition = |partition_index, steps, obstacle: Option<&str>, repeated_offsets| {
            EpochForecastPartition {
                topic_name: "orders".into(),
                partition_index,
                steps,
                obstacle: obstacle.map(Arc::from),
                repeated_offsets,
            }
        };
        let partitions = [
            partition(0, 3, None, 0),
            partition(1, 0, Some("no follower is in sync"), 0),
            partition(2, 0, Some("no follower is in sync"), 7),
            partition(3, 0, None, 50),
        ];
        assert_eq!(
            text(&partitions),
            "leader epochs: would be raised in 1 of 4 partitions, which adds about 1 s (estimate)\n\
             orders, partitions 1, 2: running consumers may skip or reprocess records, because the \
             epoch cannot be raised: no follower is in sync\n\
             orders, partition 3 (50 offsets): running consumers would reprocess records, because \
             mirrored records have a higher epoch than on the source\n"
        );
        assert!(text(&partitions[..1]).ends_with("would resume at the correct offset\n"));
        assert!(resume_risk_lines(&partitions[..1]).is_empty());
    }
}
