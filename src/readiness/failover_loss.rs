//! The loss of a failover now, as a part of the verdict. Must not count records: `loss` does.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::failover::forecast::Count;
use truemirror_domain::failover::loss::{Loss, Unknown};
use truemirror_domain::side::BySide;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::TopicMetadata;

use crate::clusters::{ClusterFacts, TopicEnds};
use crate::loss::{Copies, Effort, LossMeter, Originals, read_copies, read_originals};
use crate::view::MirrorView;

/// The most time that a verdict spends on reading records. The page asks every few seconds.
const READING_TIMEOUT: Duration = Duration::from_secs(2);

/// Where the logs of some topics start and end at both clusters.
pub(crate) struct BothLogs {
    copies: Copies,
    originals: Originals,
}

fn listed_partitions(facts: &ClusterFacts<'_>, topic: &Arc<str>) -> Vec<TopicPartition> {
    let listed = facts
        .listing
        .as_ref()
        .and_then(|listing| listing.topics.get(topic));
    let indexes = listed
        .into_iter()
        .flat_map(|listed| listed.partitions.keys());
    indexes
        .map(|index| TopicPartition::of(topic, *index))
        .collect()
}

/// The ends of the topics whose partitions all have an end.
fn whole_topics(
    facts: &ClusterFacts<'_>,
    topics: &[Arc<str>],
    end_of: impl Fn(&TopicPartition) -> Option<i64>,
) -> TopicEnds {
    let ends_of = |topic: &Arc<str>| {
        let partitions = listed_partitions(facts, topic);
        let ends = partitions
            .iter()
            .map(|partition| Some((partition.partition, end_of(partition)?)));
        let ends = ends.collect::<Option<_>>()?;
        (!partitions.is_empty()).then(|| (Arc::clone(topic), ends))
    };
    topics.iter().filter_map(ends_of).collect()
}

impl MirrorView<'_> {
    pub(crate) async fn read_logs(&self, topics: &[Arc<str>]) -> BothLogs {
        let partitions_at = |facts| -> Vec<_> {
            let partitions = topics
                .iter()
                .flat_map(|topic| listed_partitions(facts, topic));
            partitions.collect()
        };
        let at_source = partitions_at(self.source);
        let at_destination = partitions_at(self.destination);

        let time_limit = self.source.time_limit;
        let copies = read_copies(self.destination.cluster, &at_destination, time_limit).await;
        let originals = read_originals(self.source.cluster, &at_source, time_limit).await;
        BothLogs { copies, originals }
    }

    /// Leaves out a topic unless all of its leaders have responded.
    pub(crate) fn high_watermarks(
        &self,
        topics: &[Arc<str>],
        logs: &BothLogs,
    ) -> BySide<TopicEnds> {
        BySide {
            source: whole_topics(self.source, topics, |partition| {
                Some(logs.originals.get(partition)?.high_watermark)
            }),
            destination: whole_topics(self.destination, topics, |partition| {
                Some(*logs.copies.get(partition)?.end())
            }),
        }
    }

    /// The loss in the topics that a failover would move.
    pub(crate) async fn loss(&self, moving: &BTreeSet<Arc<str>>, logs: &BothLogs) -> Loss {
        let Some(destination_listing) = &self.destination.listing else {
            return Loss::unknown(Unknown::DestinationSilent);
        };
        if self.source.listing.is_none() {
            return self.loss_of_silent_source(moving);
        }
        // The other site's state topic says which topics its mirror must copy.
        if !self.is_local && !self.states.is_loaded() {
            return Loss::unknown(Unknown::StatesUnread);
        }

        let time_limit = self.source.time_limit;
        let meter = LossMeter {
            mirror: self.mirror,
            states: self.states,
            pair_states: self.pair_states,
            clusters: BySide {
                source: self.source.cluster,
                destination: self.destination.cluster,
            },
            destination_listing,
            has_process: self
                .processes()
                .is_some_and(|processes| !processes.is_empty()),
            observations: self.observations,
            effort: Effort::Estimate,
            response_timeout: time_limit,
            reading_timeout: READING_TIMEOUT.min(time_limit),
        };
        let measured = meter.measure(&logs.copies, &logs.originals).await;

        self.sum_over(moving, self.source, Unknown::NoLeader, |partition| {
            measured
                .get(partition)
                .map_or(Count::UNKNOWN, |uncopied| uncopied.records)
        })
    }

    /// Nobody can count the records of a silent source, but the owners know the age of the copies.
    fn loss_of_silent_source(&self, moving: &BTreeSet<Arc<str>>) -> Loss {
        // A mirror that has never run does not even know the topics of its source.
        if moving.is_empty() {
            return Loss::unknown(Unknown::SourceSilent);
        }

        // The last listing of the source can have partitions whose copies do not exist yet.
        let last_listed = self.source.cluster.leaders();
        let is_uncopied = |(name, listed): (&Arc<str>, &TopicMetadata)| {
            let copies = listed_partitions(self.destination, name).len();
            let is_due = moving.contains(name)
                || (copies == 0 && self.inspector.selector.selects_name(name));
            is_due && copies < listed.partitions.len()
        };
        if last_listed.topics.iter().any(is_uncopied) {
            return Loss::unknown(Unknown::SourceSilent);
        }

        let of_copies = self.sum_over(moving, self.destination, Unknown::SourceSilent, |_| {
            Count::UNKNOWN
        });
        of_copies.with_unlisted(self.inspector.mirror.metadata_refresh_interval)
    }

    /// The loss in the partitions that one cluster lists for these topics. A topic without
    /// partitions there is unknown.
    fn sum_over(
        &self,
        topics: &BTreeSet<Arc<str>>,
        facts: &ClusterFacts<'_>,
        reason: Unknown,
        records_of: impl Fn(&TopicPartition) -> Count,
    ) -> Loss {
        let loss_of_partition = |partition: &TopicPartition| {
            let age = self.observations.get(partition).and_then(|seen| seen.age);
            Loss::new(records_of(partition), age, reason)
        };
        let loss_of_topic = |topic| match listed_partitions(facts, topic).as_slice() {
            [] => Loss::unknown(reason),
            partitions => partitions.iter().map(loss_of_partition).sum(),
        };
        topics.iter().map(loss_of_topic).sum()
    }
}
