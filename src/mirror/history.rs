//! Reads and records the [history](crate::domain::failback::history) of the partitions that this process owns. Must not decide what it means.

use std::sync::Arc;

use tracing::warn;

use super::Mirror;
use super::partition::{Partition, PartitionKey};
use crate::coordinator::Earlier;
use crate::domain::failback::history::{OwnRound, behind_stop, stopped_ends};
use crate::domain::partition::Stop;
use crate::domain::records::align::Shared;
use crate::domain::shard::PartitionWrite;
use crate::domain::state_topic::state::PartitionState;
use crate::domain::state_topic::values::MirrorPartition;
use crate::domain::types::TopicId;
use crate::verify::alignment::Agreed;

impl Partition {
    fn ids(&self) -> (TopicId, TopicId) {
        (self.source_topic_id, self.destination_topic_id)
    }

    /// Takes the result of a comparison that found no difference.
    pub(super) fn agreed(&mut self, mirror: &str, shared: Shared, agreed: &Agreed) {
        let log_end = agreed.destination_log_end_offset;
        let left_out = agreed.left_out.iter().map(|one| one.first_offset).min();
        let equal_end = left_out.or(agreed.source_ends_at).unwrap_or(log_end);
        let (ids, epoch) = (self.ids(), self.queue.cursor_epoch);
        self.own.compared(ids, shared, (equal_end, log_end), epoch);
        if left_out.is_some() {
            self.own.finish();
        }
        let before = std::mem::replace(&mut self.source_ends_at, agreed.source_ends_at);
        if let Some(offset) = agreed.source_ends_at.filter(|_| before.is_none()) {
            warn!(
                mirror, topic = %self.name.topic, partition = self.name.partition, offset, reason = behind_stop(offset),
                "the destination has all records of the source, but cannot take the next one"
            );
        }
    }

    /// Notes that the destination has the offsets below `end`.
    pub(super) fn note_end(&mut self, end: i64) {
        if self.undecided().is_some() || self.life.stop().is_some_and(Stop::is_last) {
            self.own.finish();
        }
        self.own.acknowledged(end, self.queue.cursor_epoch);
    }

    /// Notes where the machine has found the end of the destination's log. The last step of a stop does not compare the logs.
    pub(super) fn note_position(&mut self, cursor: i64) {
        if self.life.stop().is_some_and(Stop::is_last) {
            self.own.found_end(cursor);
        }
    }
}

impl Mirror {
    fn earlier(&self) -> Earlier<'_> {
        Earlier {
            mirror: &self.mirror,
            here: self.parts.states.model(),
            there: None,
        }
    }

    /// The newest round of a partition. The topic's entry has the rounds of the source's state topic.
    pub(super) fn shared(&self, partition: &Partition) -> Shared {
        let name = &partition.name;
        let entry = self.topics.topics.get(&name.topic);
        let known = entry.map(|entry| entry.shared(name.partition));
        let shared = self
            .earlier()
            .renewed(name, partition.ids(), known.unwrap_or_default());
        shared.with_state(&partition.recorded.value)
    }

    /// See [`stopped_ends`]. The other partitions matter only if this one `ends_as_stopped`.
    pub(super) fn stopped_ends(
        &self,
        partition: &Partition,
        ends_as_stopped: bool,
    ) -> Option<Vec<(i32, i64)>> {
        let (topic, (source, destination)) = (&partition.name.topic, partition.ids());
        let entry = self.topics.topics.get(topic).filter(|_| ends_as_stopped);
        let partitions = entry.map_or(0, |entry| entry.partitions);
        let shared = self
            .earlier()
            .shared(topic, source, destination, partitions);
        stopped_ends(&shared, self.parts.config.policy.on_divergence)
    }

    /// Adds the round of a partition to a write of its state.
    pub(super) fn with_history(
        &mut self,
        key: PartitionKey,
        mut write: PartitionWrite,
    ) -> PartitionWrite {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return write;
        };
        let (ids, value) = (partition.ids(), &partition.recorded.value);
        if write.state == Some(PartitionState::LogTruncation) {
            partition.own = OwnRound::default();
            partition.source_ends_at = None;
        }
        if let Some(divergence) = write.divergence.filter(|found| found.offset >= 0) {
            partition.own.differs_at(divergence.offset);
        }
        write.history = partition.own.round(ids);
        if write.state == Some(PartitionState::Mirroring) {
            write.adopted_below = write.history.map(|round| round.written_from);
        }
        if let Some(last) = write.last_mirror {
            let recorded = self.parts.states.model().history(&MirrorPartition {
                mirror: Arc::clone(&self.mirror),
                partition: partition.name.clone(),
            });
            let was_copying = matches!(
                value.previous_state,
                PartitionState::Mirroring | PartitionState::EpochFencing
            );
            let log_end = last.last_mirror_offset;
            write.history = Some(partition.own.stopped(ids, recorded, was_copying, log_end));
        }
        // Without ids, a topic cannot be told from a later one of the same name.
        write.history = write
            .history
            .filter(|_| !ids.0.is_zero() && !ids.1.is_zero());
        write
    }
}
