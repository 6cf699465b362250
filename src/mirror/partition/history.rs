//! Reads and records the [history](truemirror_domain::failback::history) of a partition: which
//! offsets both logs have in common from each turn. A later failback relies on it. The history also
//! decides which old records the destination keeps when the source's log start offset advances.

use tokio::time::Instant;
use tracing::warn;
use truemirror_coordinator::{Earlier, compaction_notes};
use truemirror_domain::failback::history::{OwnTurn, behind_stop, stopped_ends};
use truemirror_domain::fill::FillStage;
use truemirror_domain::gate::{Destruction, kept_below};
use truemirror_domain::records::align::CommonRecords;
use truemirror_domain::shard::PartitionWrite;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::throughput::lag::UpToDate;
use truemirror_domain::types::TopicId;
use truemirror_verify::PartitionHistory;
use truemirror_verify::alignment::EqualLogs;

use super::Partition;
use super::tail::Tail;
use crate::context::Context;

fn earlier_turns(cx: &Context) -> Earlier<'_> {
    Earlier {
        mirror: &cx.name,
        here: cx.parts.states.model(),
        there: None,
    }
}

impl Partition {
    pub(crate) fn topic_ids(&self) -> BySide<TopicId> {
        self.topic_ids
    }

    /// Returns the offsets that both logs share according to the newest turn. Turns are stored in
    /// the state topics of both clusters. Those from the source's state topic come with the topic's
    /// entry in `cx.topics`.
    pub(crate) fn newest_turn(&self, cx: &Context) -> CommonRecords {
        let entry = cx.topics.topics.get(&self.name.topic);
        let of_entry = entry.map(|entry| entry.shared(self.name.partition));
        let turn =
            earlier_turns(cx).renewed(&self.name, self.topic_ids(), of_entry.unwrap_or_default());
        turn.with_state(self.recorded.value())
    }

    /// Returns the newest turn, and the offsets at which log compaction may have removed records.
    pub(crate) fn history(&self, cx: &Context) -> PartitionHistory {
        let here = cx.parts.states.model();
        let there = cx.parts.upstream.model();
        let notes = compaction_notes(&cx.name, here, there, &self.name.topic, self.topic_ids());

        let common = self.newest_turn(cx);
        PartitionHistory {
            switched_at: None,
            common,
            compacted_below: notes.compacted_below(self.name.partition, common),
        }
    }

    /// Returns the end offsets at which mirroring of this topic's partitions was stopped; see
    /// [`stopped_ends`]. They are looked up only if `ends_as_stopped`, which says that this
    /// partition's log still ends at that offset.
    pub(crate) fn stopped_ends(
        &self,
        ends_as_stopped: bool,
        cx: &Context,
    ) -> Option<Vec<(i32, i64)>> {
        let topic = &self.name.topic;
        let ids = self.topic_ids();
        let partitions = match cx.topics.topics.get(topic) {
            Some(entry) if ends_as_stopped => entry.partitions,
            _ => 0,
        };

        let turns = earlier_turns(cx).shared(topic, ids, partitions);
        stopped_ends(&turns, cx.parts.config.policy.on_divergence)
    }

    /// The offset at which the destination's log is to start, if the source's log starts at
    /// `source_start`.
    pub(crate) fn start_for(&mut self, source_start: i64) -> i64 {
        if let Some(ignored) = &mut self.ignored_source_start {
            *ignored = source_start;
            return self.first_offset;
        }

        let trim = Destruction::LogStart {
            source_start,
            kept_below: self.kept_below,
        };
        match trim.clearance() {
            Some(_) => source_start.max(self.first_offset),
            None => self.first_offset,
        }
    }

    fn has_source_with_unintended_retention(&self, cx: &Context) -> bool {
        let source_model = cx.parts.upstream.model();
        source_model.is_some_and(|model| {
            model.has_unintended_retention(&self.name.topic, self.topic_ids.source)
        })
    }

    /// The source's log start offset is ignored while a switch or failover has left the source with
    /// a shorter retention than intended. This follows it again once an operator has decided on
    /// that retention.
    pub(crate) fn review_source_retention(&mut self, cx: &Context) {
        if let Some(start) = self.ignored_source_start
            && let Some(ends) = self.logs.source_ends
            && !self.has_source_with_unintended_retention(cx)
        {
            self.ignored_source_start = None;
            let start = self.start_for(start);
            self.logs.fetched(start, ends);
        }
    }

    /// Applies the result of a comparison that found no difference.
    pub(crate) fn apply_alignment(&mut self, aligned: EqualLogs, cx: &Context) {
        let log_end = aligned.destination_log_end_offset;
        self.tail = Tail::equal_below(log_end);
        self.read_late_start(log_end, cx);
        self.keep_own_beginning(&aligned, cx);
        let start = self.start_for(aligned.source_log_start_offset);
        self.logs
            .compared(start, aligned.destination_log_start_offset);
        self.source_end_listed(aligned.source_log_end_offset);

        let first_left_out = aligned
            .left_out
            .iter()
            .map(|transaction| transaction.first_offset)
            .min();
        let equal_end = first_left_out.or(aligned.source_ends_at).unwrap_or(log_end);
        let epoch = aligned.source_epoch;
        self.queue.apply_alignment(epoch, aligned.left_out);

        // Keep the source's leader epoch in the turn, because the queue may drop it. If this turn
        // copies no batch, that epoch is the reverse mirror's only proof that the records were
        // copied.
        let ids = self.topic_ids();
        let newest_turn = self.newest_turn(cx);
        self.own_turn
            .compared(ids, newest_turn, (equal_end, log_end), epoch);
        if first_left_out.is_some() {
            self.own_turn.finish();
        }

        let begins_to_wait = self.source_ends_at.is_none() && self.state().stop().is_none();
        self.source_ends_at = aligned.source_ends_at;
        if begins_to_wait && let Some(offset) = aligned.source_ends_at {
            warn!(
                mirror = &*cx.name,
                topic = %self.name.topic,
                partition = self.name.partition,
                offset,
                reason = behind_stop(offset),
                "the destination has all records of the source, but cannot take the next one"
            );
        }
    }

    /// A mirror can skip old records with `mirror.topics.start`. This reads where mirroring began
    /// in this direction and in the opposite one. Records that the opposite direction skipped exist
    /// only on the destination, and must be kept. The destination's log ends at `log_end`.
    fn read_late_start(&mut self, log_end: i64, cx: &Context) {
        let model = cx.parts.states.model();
        let ids = self.topic_ids();
        self.first_offset = model.first_offset(&self.name, ids);

        let noted_here = model.first_offset(&self.name, ids.reversed());
        let noted_at_source = cx.parts.upstream.only_original_below(&self.name, ids);
        self.kept_below = noted_here.max(noted_at_source).min(log_end);
    }

    /// Normally the destination deletes whatever the source has deleted. This keeps the oldest
    /// records of the destination if the source has lost them while it was the standby cluster, or
    /// through a shorter retention than intended.
    fn keep_own_beginning(&mut self, aligned: &EqualLogs, cx: &Context) {
        self.ignored_source_start = None;
        // Placeholders for offsets before the source's log start offset are not worth keeping, and
        // must be deleted in any case.
        if aligned.has_no_visible_record || self.recorded.value().fill_stage == FillStage::Gap {
            return;
        }

        if self.has_source_with_unintended_retention(cx) {
            self.ignored_source_start = Some(aligned.source_log_start_offset);
        }

        // Aborted records and markers are not worth keeping either.
        if aligned.has_no_older_record {
            return;
        }

        let source_model = cx.parts.upstream.model();
        let noted =
            source_model.and_then(|model| model.active_from(&self.name, self.topic_ids.source));

        // `noted` is the source's log start offset when it became the active cluster, from its
        // state topic. If that is unknown and the source may have been the standby, assume that its
        // log already started where it starts now.
        let turn = self.newest_turn(cx);
        let has_turned =
            turn.newest_turn.is_some() && turn.running().is_none_or(|turn| turn.number > 1);
        let may_have_been_standby = (cx.parts.config.pair.is_some() && has_turned)
            || earlier_turns(cx).is_direction_chosen(&self.name.topic);

        // The source was active whenever the running turn copied a record. So if the destination
        // has no older record, the source cannot have lost any of its records as the standby.
        let has_only_this_turn = turn
            .running()
            .is_some_and(|turn| turn.written_from <= aligned.destination_log_start_offset);
        let assumed = (may_have_been_standby && !has_only_this_turn)
            .then_some(aligned.source_log_start_offset);

        if let Some(active_from) = noted.or(assumed) {
            let copy = aligned.destination_log_start_offset..aligned.destination_log_end_offset;
            self.kept_below = self.kept_below.max(kept_below(active_from, copy));
        }
    }

    /// Updates the current turn when the destination has acknowledged the offsets below `end`.
    /// Returns true if the source's leader epoch at the last of them differs from the one before.
    pub(super) fn note_end(&mut self, end: i64) -> bool {
        if self.undecided().is_some() || self.is_in_last_stop_steps() {
            self.own_turn.finish();
        }

        let ids = self.topic_ids();
        let epoch_of = |turn: &OwnTurn| turn.history(ids).map(|turn| turn.source_epoch);
        let earlier_epoch = epoch_of(&self.own_turn);
        self.own_turn.acknowledged(end, self.queue.cursor_epoch());
        epoch_of(&self.own_turn) != earlier_epoch
    }

    /// Adds the current turn to a write of the partition's state to the state topic.
    pub(super) fn add_history(&mut self, write: &mut PartitionWrite, cx: &Context) {
        let ids = self.topic_ids();
        if write.state == Some(PartitionState::LogTruncation) {
            self.own_turn = OwnTurn::default();
            self.source_ends_at = None;
            self.stop_account = None;
            self.tail = Tail::default();
            self.completeness = UpToDate::UNKNOWN;

            // Nothing was due while clients used the topic here. A retry after a failure keeps
            // its lag, or a partition that fails again and again would never look late.
            if self.recorded.value().state == PartitionState::Stopped {
                self.due_since = Instant::now();
                self.up_to_date = UpToDate::UNKNOWN;
            }
        }
        if let Some(divergence) = write.divergence
            && divergence.offset >= 0
        {
            self.own_turn.differs_at(divergence.offset);
        }
        write.history = self.own_turn.history(ids);

        let copies_in_bulk =
            write.fill_stage.is_some_and(FillStage::needs_cleaner) && self.state().copies();
        if write.state == Some(PartitionState::Mirroring) || copies_in_bulk {
            write.adopted_end = write.history.map(|turn| turn.written_from);
        }

        if let Some(last) = write.last_mirror {
            let recorded = cx.parts.states.model().history(&self.state_key(cx));
            let was_copying = matches!(
                self.recorded.value().previous_state,
                PartitionState::Mirroring | PartitionState::EpochFencing
            );
            let turn = self
                .own_turn
                .stopped(ids, recorded, was_copying, last.last_mirror_offset);
            write.history = Some(turn);
        }

        // Without topic IDs, a topic cannot be told from a later topic of the same name, so no turn
        // is stored.
        if self.topic_ids.source.is_zero() || self.topic_ids.destination.is_zero() {
            write.history = None;
        }
    }
}
