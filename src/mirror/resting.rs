//! Reads the ends of both logs of FAILED and PAUSED partitions. No fetch tells their lag. Must not change a state.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;

use super::partition::{Partition, PartitionKey};
use super::reads::{read_offsets, source_ends};
use super::{Alarm, Event, Mirror};
use crate::domain::partition::SourceEnds;
use crate::domain::state_topic::state::PartitionState;
use crate::domain::topics::desired::{TopicGate, TopicIdentity, sight};
use crate::kafka::offsets::OffsetKind;

/// The pause between two reads, and the time limit of each.
const READ_EVERY: Duration = Duration::from_secs(2);

/// The answers of one read, by key and generation.
#[derive(Debug, Default)]
pub(super) struct RestingEnds {
    pub(super) source: Vec<(PartitionKey, u64, SourceEnds)>,
    pub(super) destination: Vec<((PartitionKey, u64), i64)>,
}

impl Partition {
    fn falls_behind(&self) -> bool {
        !self.life.has_work()
            && matches!(
                self.state(),
                PartitionState::Failed | PartitionState::Paused
            )
    }
}

impl Mirror {
    /// False if a cluster has deleted or replaced the topic. The offsets of both logs then have nothing to do with each other.
    pub(super) fn has_same_topics(&self, partition: &Partition) -> bool {
        let topic = &partition.name.topic;
        let gate = self.topics.topics.get(topic).map(|entry| &entry.gate);
        let found = self.parts.source.leaders().topic_id(topic);
        !matches!(
            gate,
            Some(TopicGate::Failed {
                permanent: true,
                ..
            })
        ) && sight(partition.source_topic_id, Some(found), 0) == TopicIdentity::Same
    }

    pub(super) fn ask_resting_ends(&mut self) {
        let (mut at_source, mut at_destination) = (BTreeMap::new(), BTreeMap::new());
        let mut unrelated = Vec::new();
        for (key, partition) in self.partitions.iter().filter(|(_, one)| one.falls_behind()) {
            if !self.has_same_topics(partition) {
                unrelated.push(*key);
                continue;
            }
            let (name, generation) = (&partition.name, partition.generation);
            if let Some((broker, _)) = self.parts.source.leader(name) {
                let wanted: &mut Vec<_> = at_source.entry(broker).or_default();
                wanted.push((*key, generation, name.clone()));
            }
            if let Some((broker, _)) = partition.leader {
                let wanted: &mut Vec<_> = at_destination.entry(broker).or_default();
                wanted.push(((*key, generation), name.clone()));
            }
        }
        for key in unrelated {
            if let Some(partition) = self.partitions.get_mut(&key) {
                partition.logs.source_ends = None;
            }
        }
        let (source, destination) = (self.parts.source.clone(), self.parts.destination.clone());
        let read = async move {
            let at_source = at_source
                .into_iter()
                .map(|(broker, wanted)| source_ends(&source, broker, wanted, READ_EVERY));
            let at_destination = at_destination.into_iter().map(|(broker, wanted)| {
                let kind = OffsetKind::HighWatermark;
                let read = read_offsets(&destination, broker, kind, wanted, READ_EVERY);
                tokio::time::timeout(READ_EVERY, read)
            });
            let (source, destination) =
                futures::join!(join_all(at_source), join_all(at_destination));
            let source = source.into_iter().flatten();
            Event::RestingEnds(RestingEnds {
                source: source
                    .filter_map(|(key, generation, ends)| Some((key, generation, ends.ok()?)))
                    .collect(),
                destination: destination.into_iter().flatten().flatten().collect(),
            })
        };
        self.asked.push(read.boxed());
    }

    pub(super) fn resting_ends_read(&mut self, ends: RestingEnds) {
        self.wake_in(READ_EVERY, Alarm::RestingEnds);
        for (key, generation, ends) in ends.source {
            if let Some(partition) = self.unchanged(key, generation) {
                partition.logs.source_ends = Some(ends);
            }
        }
        for ((key, generation), high_watermark) in ends.destination {
            if let Some(partition) = self.unchanged(key, generation) {
                partition.logs.destination_high_watermark = Some(high_watermark);
            }
        }
    }

    fn unchanged(&mut self, key: PartitionKey, generation: u64) -> Option<&mut Partition> {
        let partition = self.partitions.get_mut(&key);
        partition.filter(|partition| partition.generation == generation)
    }
}
