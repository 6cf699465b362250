//! Reports what a completed failover left behind on the source cluster. The mirror's coordinator
//! counts the missing records of each partition, and stores them in the topic's stop result. This
//! file requests these results and formats them as text or JSON.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tokio::time::{Instant, sleep};
use truemirror_domain::failover::epochs::not_raised_warnings;
use truemirror_domain::failover::forecast::Count;
use truemirror_domain::failover::loss::{Loss, Unknown};
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::config_mismatch::{self, ConfigMismatch};
use truemirror_domain::state_topic::failover::{
    Ending, FailoverResult, SourceAtEnd, StoppedPartition,
};
use truemirror_domain::topics::applications::application_of;
use truemirror_readiness::{LossReport, last_complete_copy};
use truemirror_terminal::output::counted;
use truemirror_wire::mirror_rpc::DescribeStopsRequest;

use super::outside_positions::Positions;
use crate::operate::connection::server::{OperateError, ServerArgs};
use crate::operate::output::clusters::Clusters;

/// How long to wait for the results. They are normally stored within seconds of the stop.
const RESULT_TIMEOUT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(50);

/// The maximum number of partitions listed in a summary.
const NAMED_PARTITIONS: usize = 5;

/// The results for the topics of one command. A topic has none after a switch, or once
/// `recover` has acknowledged its missing records.
#[derive(Debug, Default)]
pub(crate) struct Results {
    topics: BTreeMap<Arc<str>, FailoverResult>,
    /// Why the result is missing for topics that should have one.
    error: Option<String>,
    /// See [`Self::mark_earlier_results_outdated`].
    may_be_outdated: bool,
    config_mismatches: BTreeMap<Arc<str>, Vec<ConfigMismatch>>,
    /// For each topic, why its leader epochs were not raised.
    epochs_not_raised: BTreeMap<Arc<str>, Arc<str>>,
}

/// One partition with its name.
#[derive(Clone, Copy)]
struct NamedPartition<'r> {
    topic: &'r str,
    index: i32,
    stopped: &'r StoppedPartition,
}

#[derive(Serialize)]
pub(crate) struct ResultJson<'r> {
    mirror: &'r str,
    writable: bool,
    source_answered: Option<bool>,
    loss: LossReport,
    partitions: Vec<PartitionJson<'r>>,
    outside_positions: Positions,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    epochs_not_raised: BTreeMap<&'r str, &'r str>,
}

#[derive(Serialize)]
struct PartitionJson<'r> {
    topic: &'r str,
    partition: i32,
    end_offset: i64,
    source_end_offset: Option<i64>,
    ending: &'static str,
    open_transactions: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    unconfirmed: Option<Range<i64>>,
    loss: LossReport,
}

impl Results {
    /// Requests the results, and retries until each of these topics that expects a result has one.
    pub(crate) async fn request(server: &ServerArgs, mirror: &str, topics: &[Arc<str>]) -> Self {
        let topics = topics.iter().cloned().collect();
        let listener = server.with_timeout(RESULT_TIMEOUT);

        let deadline = Instant::now() + RESULT_TIMEOUT;
        loop {
            let results = Self::request_once(&listener, mirror, &topics).await;
            let results = results.unwrap_or_else(|error| Self::failed(error.first_line()));
            if results.error.is_none() || Instant::now() >= deadline {
                return results;
            }
            sleep(PAUSE).await;
        }
    }

    async fn request_once(
        listener: &ServerArgs,
        mirror: &str,
        topics: &BTreeSet<Arc<str>>,
    ) -> Result<Self, OperateError> {
        let request = DescribeStopsRequest {
            only_progress: false,
            mirror_name: mirror.into(),
        };
        let response = listener.call("result", &request).await?;

        let mut results = Self::default();
        for described in response.topics {
            let name = described.topic_name;
            if !topics.contains(&name) {
                continue;
            }

            let mismatches = described.config_mismatches.into_note();
            if !mismatches.is_empty() {
                results
                    .config_mismatches
                    .insert(Arc::clone(&name), mismatches);
            }
            if let Some(reason) = described.epochs_not_raised {
                results.epochs_not_raised.insert(Arc::clone(&name), reason);
            }
            match described.stop.into_note().result {
                Some(result) => results.topics.extend([(name, result)]),
                None => results.error = Some(format!("topic {name} has no result yet")),
            }
        }
        Ok(results)
    }

    /// Called if the mirror has a reverse mirror and the other site is unreachable. That site may
    /// have become active since an earlier failover, and taken more writes. So the results put an
    /// upper bound on the loss only if all of them are for topics in `ended`, whose mirroring this
    /// command has stopped.
    pub(crate) fn mark_earlier_results_outdated(&mut self, ended: &[Arc<str>]) {
        let ended: BTreeSet<_> = ended.iter().collect();
        self.may_be_outdated = self.topics.keys().any(|topic| !ended.contains(topic));
    }

    fn failed(error: String) -> Self {
        Self {
            error: Some(error),
            ..Self::default()
        }
    }

    fn partitions(&self) -> impl Iterator<Item = NamedPartition<'_>> {
        self.topics.iter().flat_map(|(topic, result)| {
            let partitions = result.partitions.iter();
            partitions.map(|(index, stopped)| NamedPartition {
                topic,
                index: *index,
                stopped,
            })
        })
    }

    fn loss(&self) -> Loss {
        let is_incomplete = self.error.is_some() || self.topics.is_empty() || self.may_be_outdated;
        let unreported = is_incomplete.then(|| Loss::unknown(Unknown::Unreported));
        let losses = self.topics.values().map(FailoverResult::loss);
        losses.chain(unreported).sum()
    }

    /// Sets an error if one of these topics, which were mirrored until this command, has no result.
    pub(crate) fn expect(&mut self, ended_copies: &[Arc<str>]) {
        let mut names = ended_copies.iter();
        if let Some(name) = names.find(|name| !self.topics.contains_key(*name)) {
            let error =
                format!("the process that failed over topic {name} did not record a result");
            self.error.get_or_insert(error);
        }
    }

    /// The worst state of the source across all topics; `None` if there is no result.
    pub(crate) fn source(&self) -> Option<SourceAtEnd> {
        self.topics.values().map(|result| result.source).max()
    }

    /// The result in one line, and a line for each of the worst partitions.
    pub(crate) fn summary(&self, clusters: &Clusters) -> String {
        let names = clusters.names();
        let contact = match self.source() {
            Some(SourceAtEnd::Listed) => "was reachable",
            Some(SourceAtEnd::Blocked) => "is up, but truemirror cannot read from it",
            Some(SourceAtEnd::Unreachable) => "was unreachable",
            None => return String::new(),
        };

        let loss = self.loss();
        let is_explained = self.source() == Some(SourceAtEnd::Unreachable)
            && loss.why_unknown() == Some(Unknown::SourceUnresponsive);
        let left = if is_explained {
            loss.amount()
        } else {
            loss.in_words(names)
        };
        let source = names.source;
        let mut lines = vec![format!(
            "{}{source} {contact}. The failover left behind {left}",
            clusters.prefix()
        )];
        lines.extend(last_complete_copy(loss, names));

        let mut worst: Vec<_> = self.partitions().collect();
        worst.retain(|partition| {
            partition.stopped.may_be_missing_records() && has_own_facts(partition.stopped)
        });
        worst.sort_by_key(|partition| Reverse(partition.stopped.loss_rank()));
        lines.extend(worst.iter().take(NAMED_PARTITIONS).map(partition_line));
        if let more @ 1.. = worst.len().saturating_sub(NAMED_PARTITIONS) {
            let more = counted(more, "more partition");
            lines.push(format!(
                "  {more}; run the command again with --json to see all"
            ));
        }
        lines.join("\n") + "\n"
    }

    pub(crate) fn warnings(&self, names: BySide<&str>) -> String {
        let BySide {
            source,
            destination,
        } = names;
        let mut text = String::new();
        if let Some(error) = &self.error {
            text.push_str(&format!(
                "WARNING: the result of the failover is unknown, so {destination} may be missing \
                 records: {error}\n  \
                 To see the result, run: truemirror status\n"
            ));
        }
        let of_configs = config_mismatch::warnings(&self.config_mismatches, destination);
        for warning in [of_configs, not_raised_warnings(&self.epochs_not_raised)].concat() {
            text.push_str(&format!("WARNING: {warning}\n"));
        }

        let short_topics = self
            .topics
            .values()
            .filter(|result| result.may_be_missing_records());
        if self.source() == Some(SourceAtEnd::Unreachable) {
            text.push_str(&dead_source_warning(names));
        } else if let count @ 1.. = short_topics.count() {
            text.push_str(&format!(
                "WARNING: do not wipe the disks on {source}. It may have records in {} that are \
                 missing on {destination}.\n",
                counted(count, "topic")
            ));
        }
        text
    }

    /// Returns a phrase with the end offset of each partition, for the advice on rewinding
    /// applications. The internal topics of applications are omitted, because that advice does not
    /// need their offsets.
    pub(crate) fn copy_ends(&self) -> Vec<String> {
        let mut ends = Vec::new();
        for partition in self.partitions() {
            if application_of(partition.topic).is_none() {
                ends.push(format!(
                    "{}-{} offset {}",
                    partition.topic, partition.index, partition.stopped.end_offset
                ));
            }
        }
        ends
    }

    /// A message if the failover is incomplete: a reachable source has more than `max_loss` records
    /// that were not mirrored.
    pub(crate) fn missing_records_above(
        &self,
        max_loss: Option<u64>,
        names: BySide<&str>,
    ) -> Option<String> {
        let BySide {
            source,
            destination,
        } = names;
        let owed = self
            .topics
            .values()
            .map(FailoverResult::avoidably_missing_records);
        let owed = Count::up_to(owed.fold(0, i64::saturating_add));
        (!owed.is_within(max_loss.unwrap_or(0))).then(|| {
            format!(
                "{destination} is writable but incomplete: {source} is reachable and has records \
                 that were not mirrored ({owed}).\n\
                 Decide what to do with them before you start the clients on {destination}."
            )
        })
    }

    pub(crate) fn json<'r>(
        &'r self,
        mirror: &'r str,
        writable: bool,
        outside_positions: Positions,
    ) -> ResultJson<'r> {
        let partitions = self.partitions().map(|partition| PartitionJson {
            topic: partition.topic,
            partition: partition.index,
            end_offset: partition.stopped.end_offset,
            source_end_offset: partition.stopped.source_end_offset,
            ending: ending_name(partition.stopped.ending),
            open_transactions: partition.stopped.known_open_transactions(),
            unconfirmed: partition
                .stopped
                .unconfirmed
                .map(|offsets| offsets.first_offset..offsets.end_offset),
            loss: partition.stopped.loss().into(),
        });
        ResultJson {
            mirror,
            writable,
            source_answered: self
                .source()
                .map(|source| source != SourceAtEnd::Unreachable),
            loss: self.loss().into(),
            partitions: partitions.collect(),
            outside_positions,
            epochs_not_raised: self
                .epochs_not_raised
                .iter()
                .map(|(topic, reason)| (&**topic, &**reason))
                .collect(),
        }
    }
}

pub(crate) fn dead_source_warning(names: BySide<&str>) -> String {
    let BySide {
        source,
        destination,
    } = names;
    format!(
        "WARNING: do not wipe the disks on {source}. Its latest records, consumer offsets and \
         topics may be missing on {destination}.\n"
    )
}

/// Whether the partition deserves a line of its own. False if all that is known is that the source
/// was unreachable, which the summary says once.
fn has_own_facts(stopped: &StoppedPartition) -> bool {
    stopped.ending != Ending::SourceUnresponsive
        || stopped.least_records > 0
        || stopped.most_records.is_some()
        || stopped.open_transactions > 0
        || stopped.unconfirmed.is_some()
}

fn partition_line(partition: &NamedPartition<'_>) -> String {
    let NamedPartition {
        topic,
        index,
        stopped,
    } = partition;

    let mut line = format!(
        "  {topic}-{index} ends at offset {} and is missing {}",
        stopped.end_offset,
        stopped.loss().amount()
    );
    line.push_str(match stopped.ending {
        Ending::CaughtUp if stopped.most_records > Some(0) => ", written during the failover",
        Ending::Halted => "; it was PAUSED or FAILED",
        Ending::GivenUp => "; see the truemirror log for the cause",
        Ending::Unreported => "; its process has not reported a result",
        Ending::Uncopied => "; it was not being mirrored",
        Ending::CaughtUp | Ending::SourceUnresponsive => "",
    });
    if let Ok(count @ 1..) = usize::try_from(stopped.open_transactions) {
        let transactions = counted(count, "open transaction");
        line.push_str(&format!("; not mirrored: {transactions}"));
    }
    if let Some(offsets) = stopped.unconfirmed {
        line.push_str(&format!(
            "; a record may be missing or shifted at {offsets}"
        ));
    }
    line
}

const fn ending_name(ending: Ending) -> &'static str {
    match ending {
        Ending::CaughtUp => "caught-up",
        Ending::SourceUnresponsive => "source-silent",
        Ending::GivenUp => "given-up",
        Ending::Halted => "paused-or-failed",
        Ending::Unreported => "unreported",
        Ending::Uncopied => "not-copied",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: BySide<&str> = BySide {
        source: "eu",
        destination: "us",
    };

    fn results(source: SourceAtEnd, partitions: Vec<StoppedPartition>) -> Results {
        let result = FailoverResult {
            source,
            partitions: (0..).zip(partitions).collect(),
            ..FailoverResult::default()
        };
        Results {
            topics: [("orders".into(), result)].into(),
            ..Results::default()
        }
    }

    fn lacking(records: i64, ending: Ending) -> StoppedPartition {
        StoppedPartition {
            source_end_offset: Some(100 + records),
            least_records: records,
            most_records: Some(records),
            decided_records: records,
            ..StoppedPartition::at(100, ending)
        }
    }

    #[test]
    fn the_summary_names_the_worst_partitions_first() {
        let lacks = [0, 3, 40, 1, 2, 5, 4].map(|records| lacking(records, Ending::Halted));
        let summary = results(SourceAtEnd::Listed, lacks.to_vec()).summary(&Clusters::example());

        let lines: Vec<_> = summary.lines().collect();
        assert_eq!(
            [lines[0], lines[1], lines[6]],
            [
                "eu was reachable. The failover left behind 55 records",
                "  orders-2 ends at offset 100 and is missing 40 records; it was PAUSED or FAILED",
                "  1 more partition; run the command again with --json to see all",
            ]
        );
    }

    #[test]
    fn missing_records_above_max_loss_fail_but_an_unreachable_source_only_warns() {
        let given_up = results(SourceAtEnd::Listed, vec![lacking(40, Ending::GivenUp)]);
        for (max_loss, is_incomplete) in [(None, true), (Some(39), true), (Some(40), false)] {
            assert_eq!(
                given_up.missing_records_above(max_loss, NAMES).is_some(),
                is_incomplete,
                "{max_loss:?}"
            );
        }

        let dead = results(
            SourceAtEnd::Unreachable,
            vec![StoppedPartition::at(100, Ending::SourceUnresponsive)],
        );
        assert_eq!(dead.missing_records_above(None, NAMES), None);
        assert!(
            dead.warnings(NAMES)
                .starts_with("WARNING: do not wipe the disks on eu")
        );
    }

    #[test]
    fn an_earlier_failovers_result_does_not_bound_the_loss_if_the_other_site_is_unreachable() {
        for (ended, most_records) in [(vec!["orders".into()], Some(40)), (Vec::new(), None)] {
            let mut results = results(SourceAtEnd::Listed, vec![lacking(40, Ending::GivenUp)]);
            results.mark_earlier_results_outdated(&ended);
            assert_eq!(results.loss().records().most, most_records);
        }
    }

    #[test]
    fn a_topic_without_a_failover_result_makes_the_loss_unknown_and_gives_a_warning() {
        let complete = results(SourceAtEnd::Listed, vec![lacking(0, Ending::CaughtUp)]);
        assert_eq!(
            (complete.loss(), complete.warnings(NAMES)),
            (Loss::NONE, String::new())
        );

        let mut partial = complete;
        partial.expect(&["orders".into(), "invoices".into()]);
        assert_eq!(partial.loss().records().most, None);
        assert!(partial.warnings(NAMES).contains("is unknown"));
    }
}
