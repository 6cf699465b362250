//! The loss of a failover now, as a part of the verdict. Must not count records: `loss` does.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::failover::forecast::Count;
use truemirror_domain::failover::loss::{Loss, Unknown};
use truemirror_domain::side::BySide;
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::logs::{Copies, Originals, read_copies, read_originals};
use truemirror_inventory::{ClusterInventory, TopicEnds};
use truemirror_kafka::cluster::TopicMetadata;
use truemirror_kafka::offsets::log_ends::whole_topics;

use crate::loss::{Effort, LossMeter};
use crate::view::MirrorView;

/// The most time that a verdict spends on reading records. The page asks every few seconds.
const READING_TIMEOUT: Duration = Duration::from_secs(2);

/// Where the logs of some topics start and end at both clusters.
pub(crate) struct BothLogs {
    /// The topics whose leaders were asked.
    pub(crate) topics: BTreeSet<Arc<str>>,
    pub(crate) copies: Copies,
    pub(crate) originals: Originals,
}

fn listed_partitions(facts: &ClusterInventory, topic: &Arc<str>) -> Vec<TopicPartition> {
    let listed = facts
        .listing
        .value()
        .and_then(|listing| listing.topics.get(topic));
    let indexes = listed
        .into_iter()
        .flat_map(|listed| listed.partitions.keys());
    indexes
        .map(|index| TopicPartition::of(topic, *index))
        .collect()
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
        let read = async || BothLogs {
            topics: topics.iter().cloned().collect(),
            copies: read_copies(&self.destination.cluster, &at_destination, time_limit).await,
            originals: read_originals(&self.source.cluster, &at_source, time_limit).await,
        };

        // A lost connection must not hide a finding. A silent leader gets no second wait.
        let begun = Instant::now();
        let logs = read().await;
        let is_complete =
            logs.copies.len() == at_destination.len() && logs.originals.len() == at_source.len();
        if is_complete || begun.elapsed() >= time_limit {
            logs
        } else {
            read().await
        }
    }

    /// Leaves out a topic unless all of its leaders have responded.
    pub(crate) fn high_watermarks(&self, logs: &BothLogs) -> BySide<TopicEnds> {
        let mut ends = BySide::<TopicEnds>::default();
        if let Some(listing) = self.source.metadata() {
            let originals = logs.originals.iter();
            let offsets = originals.map(|(name, log)| (name.clone(), log.high_watermark));
            ends.source = whole_topics(listing, offsets);
        }
        if let Some(listing) = self.destination.metadata() {
            let copies = logs.copies.iter();
            let offsets = copies.map(|(name, log)| (name.clone(), *log.end()));
            ends.destination = whole_topics(listing, offsets);
        }
        ends
    }

    /// The loss in the topics that a failover would move.
    pub(crate) async fn loss(&self, moving: &BTreeSet<Arc<str>>, logs: &BothLogs) -> Loss {
        let Some(destination_listing) = self.destination.metadata() else {
            return Loss::unknown(Unknown::DestinationSilent);
        };
        if self.source.listing.is_unknown() {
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
                source: &self.source.cluster,
                destination: &self.destination.cluster,
            },
            destination_listing,
            has_process: self
                .processes()
                .is_some_and(|processes| !processes.is_empty()),
            observations: &self.measured.observations,
            effort: Effort::Estimate,
            response_timeout: time_limit,
            reading_timeout: READING_TIMEOUT.min(time_limit),
        };
        let measured = meter.measure(&logs.copies, &logs.originals).await;

        sum_over(moving, self.source, Unknown::NoLeader, |partition| {
            let records = measured
                .get(partition)
                .map_or(Count::UNKNOWN, |uncopied| uncopied.records);
            let age = self
                .age_of(partition)
                .filter(|_| !self.awaits_replica(partition, logs));
            Loss::new(records, age, Unknown::NoLeader)
        })
    }

    fn age_of(&self, partition: &TopicPartition) -> Option<Duration> {
        self.measured.observations.get(partition)?.age
    }

    /// True if a missing replica may hold the source's high watermark back. The owner measures the
    /// age by that offset, so the records above it can be older.
    fn awaits_replica(&self, partition: &TopicPartition, logs: &BothLogs) -> bool {
        let topic = self.source.listed_topic(&partition.topic);
        let listed = topic.and_then(|topic| topic.partitions.get(&partition.partition));
        let log = logs.originals.get(partition);

        listed.is_some_and(|listed| listed.isr.len() < listed.replicas.len())
            && log.is_some_and(|log| log.log_end > log.high_watermark)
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

        let of_copies = sum_over(
            moving,
            self.destination,
            Unknown::SourceSilent,
            |partition| {
                Loss::new(
                    Count::UNKNOWN,
                    self.age_of(partition),
                    Unknown::SourceSilent,
                )
            },
        );
        of_copies.with_unlisted(self.inspector.mirror.metadata_refresh_interval)
    }
}

/// The loss in the partitions that one cluster lists for these topics. A topic without partitions
/// there is unknown.
fn sum_over(
    topics: &BTreeSet<Arc<str>>,
    facts: &ClusterInventory,
    reason: Unknown,
    loss_of: impl Fn(&TopicPartition) -> Loss,
) -> Loss {
    let loss_of_topic = |topic| match listed_partitions(facts, topic).as_slice() {
        [] => Loss::unknown(reason),
        partitions => partitions.iter().map(&loss_of).sum(),
    };
    topics.iter().map(loss_of_topic).sum()
}
