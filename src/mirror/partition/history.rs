//! Reads and records the [history](truemirror_domain::failback::history) of a partition. Must not
//! interpret the history.

use tracing::warn;
use truemirror_coordinator::{Earlier, compaction_notes};
use truemirror_domain::failback::history::{OwnRound, behind_stop, stopped_ends};
use truemirror_domain::fill::FillStage;
use truemirror_domain::records::align::Shared;
use truemirror_domain::shard::PartitionWrite;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::types::TopicId;
use truemirror_verify::PartitionHistory;
use truemirror_verify::alignment::Agreed;

use super::Partition;
use crate::context::Context;

fn earlier(cx: &Context) -> Earlier<'_> {
    Earlier {
        mirror: &cx.name,
        here: cx.parts.states.model(),
        there: None,
    }
}

impl Partition {
    pub(super) fn ids(&self) -> (TopicId, TopicId) {
        (self.source_topic_id, self.destination_topic_id)
    }

    /// The newest round. The topic's entry has the rounds of the source's state topic.
    pub(crate) fn shared(&self, cx: &Context) -> Shared {
        let entry = cx.topics.topics.get(&self.name.topic);
        let known = entry.map(|entry| entry.shared(self.name.partition));
        let shared = earlier(cx).renewed(&self.name, self.ids(), known.unwrap_or_default());
        shared.with_state(self.recorded.value())
    }

    /// The newest round, and the offsets that a cleaner may have worked on.
    pub(crate) fn history(&self, cx: &Context) -> PartitionHistory {
        let here = cx.parts.states.model();
        let there = cx.upstream.model();
        let notes = compaction_notes(&cx.name, here, there, &self.name.topic, self.ids().into());

        let shared = self.shared(cx);
        PartitionHistory {
            shared,
            compacted_below: notes.compacted_below(self.name.partition, shared),
        }
    }

    /// See [`stopped_ends`]. The other partitions matter only if this partition `ends_as_stopped`.
    pub(crate) fn stopped_ends(
        &self,
        ends_as_stopped: bool,
        cx: &Context,
    ) -> Option<Vec<(i32, i64)>> {
        let topic = &self.name.topic;
        let (source, destination) = self.ids();
        let entry = cx.topics.topics.get(topic).filter(|_| ends_as_stopped);
        let partitions = entry.map_or(0, |entry| entry.partitions);
        let shared = earlier(cx).shared(topic, source, destination, partitions);
        stopped_ends(&shared, cx.parts.config.policy.on_divergence)
    }

    /// The offset at which the destination's log is to start, if the source's log starts at
    /// `source_start`.
    pub(crate) fn start_for(&self, source_start: i64) -> i64 {
        if source_start <= self.kept_below {
            self.first_offset
        } else {
            source_start.max(self.first_offset)
        }
    }

    /// Takes the result of a comparison that found no difference.
    pub(crate) fn agreed(&mut self, agreed: Agreed, cx: &Context) {
        let model = cx.parts.states.model();
        let (source, destination) = self.ids();
        self.first_offset = model.first_offset(&self.name, [source, destination]);
        let noted = model
            .first_offset(&self.name, [destination, source])
            .max(cx.upstream.only_original_below(&self.name, self.ids()));
        self.kept_below = noted.min(agreed.destination_log_end_offset);
        self.logs.compared(
            self.start_for(agreed.source_log_start_offset),
            agreed.destination_log_start_offset,
        );
        self.source_end_listed(agreed.source_log_end_offset);
        let log_end = agreed.destination_log_end_offset;
        let left_out = agreed.left_out.iter().map(|one| one.first_offset).min();
        self.queue.agreed(agreed.source_epoch, agreed.left_out);
        let equal_end = left_out.or(agreed.source_ends_at).unwrap_or(log_end);
        // The queue may drop this epoch. If the round copies no batch, the way back has no other
        // proof that the records were copied.
        let ids = self.ids();
        let shared = self.shared(cx);
        let epoch = agreed.source_epoch;
        self.own.compared(ids, shared, (equal_end, log_end), epoch);
        if left_out.is_some() {
            self.own.finish();
        }
        let before = std::mem::replace(&mut self.source_ends_at, agreed.source_ends_at);
        let begins_to_wait = before.is_none() && self.state().stop().is_none();
        if let Some(offset) = agreed.source_ends_at.filter(|_| begins_to_wait) {
            warn!(
                mirror = &*cx.name, topic = %self.name.topic, partition = self.name.partition, offset, reason = behind_stop(offset),
                "the destination has all records of the source, but cannot take the next one"
            );
        }
    }

    /// Notes that the destination has the offsets below `end`.
    pub(super) fn note_end(&mut self, end: i64) {
        if self.undecided().is_some() || self.is_fencing() {
            self.own.finish();
        }
        self.own.acknowledged(end, self.queue.cursor_epoch());
    }

    /// Adds the round of the partition to a write of its state.
    pub(super) fn add_history(&mut self, write: &mut PartitionWrite, cx: &Context) {
        let ids = self.ids();
        if write.state == Some(PartitionState::LogTruncation) {
            self.own = OwnRound::default();
            self.source_ends_at = None;
        }
        if let Some(divergence) = write.divergence.filter(|found| found.offset >= 0) {
            self.own.differs_at(divergence.offset);
        }
        write.history = self.own.round(ids);
        let copies_in_bulk =
            write.fill_stage.is_some_and(FillStage::needs_cleaner) && self.state().copies();
        if write.state == Some(PartitionState::Mirroring) || copies_in_bulk {
            write.adopted_below = write.history.map(|round| round.written_from);
        }
        if let Some(last) = write.last_mirror {
            let recorded = cx.parts.states.model().history(&self.state_key(cx));
            let was_copying = matches!(
                self.recorded.value().previous_state,
                PartitionState::Mirroring | PartitionState::EpochFencing
            );
            write.history =
                Some(
                    self.own
                        .stopped(ids, recorded, was_copying, last.last_mirror_offset),
                );
        }
        // Without ids, a topic cannot be told from a later topic of the same name.
        write.history = write
            .history
            .filter(|_| !ids.0.is_zero() && !ids.1.is_zero());
    }
}
