//! Asks the running truemirror process what a failover would cost if the source cluster were gone.
//! The process works out the loss; `text` prints it, and `limits` checks it. Nothing is changed.

mod limits;
mod text;

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::failover::loss::Loss;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_readiness::{FailoverVerdict, TopicLosses};
use truemirror_wire::mirror_rpc::{
    DescribeClusterMirrorsRequest, DescribedMirrorTopic, ForecastPartition, MirrorForecast,
};

pub(super) use self::text::halted;
use crate::operate::change::TopicCommand;
use crate::operate::connection::members::find_mirror;
use crate::operate::connection::server::{OperateError, Server, decode_report};
use crate::operate::output::show::state_of;

/// The counted partitions of each topic.
pub(super) type CountedPartitions = BTreeMap<Arc<str>, Vec<ForecastPartition>>;

/// The forecast for the selected topics.
#[derive(Debug)]
pub(super) struct Forecast {
    pub(super) losses: TopicLosses,
    topics: Vec<DescribedMirrorTopic>,
    partitions: CountedPartitions,
    /// The groups and the duration. `None` if they were not requested, or if the process does not
    /// run the mirror.
    details: Option<MirrorForecast>,
    /// Whether the source responded with its partitions for this forecast.
    pub(super) is_listed: bool,
}

/// How much a forecast finds out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ForecastScope {
    /// Only the states of the topics, which needs no request to the source.
    States,
    /// Also the missing records, the open transactions and the groups.
    Records,
}

impl Forecast {
    /// Unless the process counts the records, the loss is that of `verdict`. Fails if the command
    /// selects no topic.
    pub(super) async fn request(
        command: &TopicCommand<'_>,
        verdict: &FailoverVerdict,
        scope: ForecastScope,
    ) -> Result<Self, OperateError> {
        let TopicCommand {
            server,
            mirror,
            selection,
            ..
        } = command;
        let request = DescribeClusterMirrorsRequest {
            mirror_names: vec![Arc::from(*mirror)],
            forecast: scope == ForecastScope::Records,
            ..DescribeClusterMirrorsRequest::default()
        };
        let mut response = Server::connect(server).await?.describe(&request).await?;
        let details = response.forecasts.pop();

        let losses = match &details {
            Some(details) if !details.report.is_empty() => {
                let report = decode_report("forecast", server, &details.report)?;
                let is_selected = |topic: &str| selection.contains(topic);
                let is_named = |topic: &str| selection.name_set.contains(topic);
                FailoverVerdict::of(report, mirror, is_selected, is_named).topic_losses
            }
            _ => verdict.topic_losses.clone(),
        };

        let mut topics = find_mirror(&response.mirrors, mirror)?.topics.clone();
        topics.retain(|topic| selection.contains(&topic.topic_name));
        if topics.is_empty() && losses.is_empty() {
            return Err(OperateError::no_topic(mirror, selection));
        }

        let mut partitions = CountedPartitions::new();
        for counted in details.iter().flat_map(|details| &details.partitions) {
            let of_topic = partitions.entry(Arc::clone(&counted.topic_name));
            of_topic.or_default().push(counted.clone());
        }
        let is_listed = !partitions.is_empty();
        partitions.retain(|topic, _| selection.contains(topic));

        Ok(Self {
            losses,
            topics,
            partitions,
            details,
            is_listed,
        })
    }

    /// The topics whose mirroring an earlier command has stopped.
    pub(super) fn stopped_topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.topics
            .iter()
            .filter(|topic| topic.desired_state == PartitionState::Stopped.number())
            .map(|topic| &topic.topic_name)
    }

    /// The topics that are not completely stopped, including the source's newest ones.
    pub(super) fn moving_topics(&self) -> impl Iterator<Item = &Arc<str>> {
        let described = self.unstopped_topics().map(|topic| &topic.topic_name);
        described.chain(self.partitions.keys())
    }

    fn unstopped_topics(&self) -> impl Iterator<Item = &DescribedMirrorTopic> {
        self.topics.iter().filter(|topic| {
            // A partition stays STOPPED for a moment after `truemirror start`.
            let is_started = topic.desired_state == PartitionState::Mirroring.number();
            let mut states = topic.partitions.iter().map(state_of);
            is_started || states.any(|state| state != PartitionState::Stopped)
        })
    }

    /// The number of open transactions in a topic with this `loss`; `None` if it is unknown.
    fn open_transactions(&self, topic: &str, loss: Loss) -> Option<usize> {
        // If the loss has no upper bound, some partitions may not have been counted.
        loss.records().most?;

        let partitions = self.partitions.get(topic)?.iter();
        partitions
            .map(|partition| partition.transactions.as_ref().map(Vec::len))
            .sum()
    }
}

#[cfg(test)]
mod example {
    use std::time::Duration;

    use truemirror_domain::failover::forecast::Count;
    use truemirror_domain::failover::loss::Unknown;
    use truemirror_domain::types::ProducerId;
    use truemirror_wire::mirror_rpc::{
        DescribedMirrorPartition, ForecastGroup, ForecastTransaction, HeldConfig,
    };

    use super::*;

    pub(super) fn topic(name: &str, states: &[PartitionState]) -> DescribedMirrorTopic {
        let partitions =
            (0..)
                .zip(states)
                .map(|(partition_index, state)| DescribedMirrorPartition {
                    partition_index,
                    state_value: state.name().into(),
                    ..DescribedMirrorPartition::default()
                });
        DescribedMirrorTopic {
            topic_name: name.into(),
            partitions: partitions.collect(),
            ..DescribedMirrorTopic::default()
        }
    }

    fn counted(topic: &str, partition_index: i32, records: i64) -> ForecastPartition {
        ForecastPartition {
            topic_name: topic.into(),
            partition_index,
            least_records: records,
            most_records: records,
            transactions: Some(Vec::new()),
            ..ForecastPartition::default()
        }
    }

    /// The loss of one topic whose copy is a minute old.
    pub(super) fn losses(topic: &str, records: Count) -> TopicLosses {
        let age = Duration::from_secs(60);
        let mut losses = TopicLosses::NONE;
        losses.add(topic, Loss::new(records, Some(age), Unknown::NoLeader));
        losses
    }

    pub(super) fn forecast() -> Forecast {
        use PartitionState::{Mirroring, Stopped};

        let mut orders = topic("orders", &[Mirroring, Mirroring]);
        orders.held_configs = vec![HeldConfig {
            name: "retention.ms".into(),
            restored_value: Some("5".into()),
        }];
        orders.write_denied = true;

        let mut undecided = counted("orders", 0, 7);
        undecided.transactions = Some(vec![ForecastTransaction {
            producer_id: ProducerId(9),
            start_offset: 40,
            records: 3,
        }]);

        let mut losses = losses("orders", Count::exactly(12));
        losses.add("quiet", Loss::NONE);
        Forecast {
            losses,
            topics: vec![
                topic("done", &[Stopped]),
                orders,
                topic("quiet", &[Mirroring]),
            ],
            partitions: BTreeMap::from([
                ("orders".into(), vec![undecided, counted("orders", 1, 5)]),
                ("quiet".into(), vec![counted("quiet", 0, 0)]),
            ]),
            details: Some(MirrorForecast {
                groups: vec![ForecastGroup {
                    group_id: "billing".into(),
                    records: 12,
                    without_offset: 2,
                }],
                long_poll_ms: 500,
                ..MirrorForecast::default()
            }),
            is_listed: true,
        }
    }
}
