//! Handles data that the source has removed before it was mirrored. For the records of a gap,
//! `mirror.policy.on_gap` decides whether the partition fails. Tombstones that compaction has
//! dropped while the mirror lagged are recorded as a loss, which blocks a switch.

use std::time::Duration;

use tracing::warn;
use truemirror_domain::partition::{Cause, State};
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::records::align::OnGap;
use truemirror_domain::state_topic::values::DataLoss;
use truemirror_domain::types::LeaderEpoch;

use super::Partition;
use crate::context::Context;
use crate::effects::{Effects, PartitionAction};

/// A lag may be overstated by this much, because the end offsets of both logs are read at different
/// times.
const LAG_TOLERANCE: Duration = Duration::from_secs(2);

impl Partition {
    /// Called when the source has removed the next offsets to mirror, up to `start`. Fills them
    /// with placeholders or fails the partition, and returns true if mirroring continues.
    pub(crate) fn bridge_gap(&mut self, start: i64, cx: &Context, effects: &mut Effects) -> bool {
        let from = self.queue.reading().offset;
        let last = start.saturating_sub(1);
        if start <= from {
            return true;
        }

        // ListOffsets identifies a topic only by name, so `start` may belong to a new topic of the
        // same name. Following it would delete the mirrored records of the old topic.
        if !self.has_same_topics(cx) {
            let reason = Reason::new(
                Code::SourceTopicRecreated,
                "the topic was deleted and created again on the source; its copy is kept",
            );
            self.fail("topic", reason, Cause::Retriable, cx, effects);
            return false;
        }

        if cx.parts.config.policy.on_gap == OnGap::Fail {
            let reason = Reason::new(
                Code::Gap,
                format!(
                    "the source removed offsets {from} to {last} before truemirror copied them \
                     (the source's log starts at {start})"
                ),
            )
            .with_remedy(format!(
                "to go on without these records, set mirror.policy.on_gap = \"fill\", then \
                     run {}",
                self.recover_command(cx)
            ));
            self.fail("gap", reason, Cause::Permanent, cx, effects);
            return false;
        }

        self.note_gap(from, start, cx, effects);
        // The leader epoch of the removed records is not known. Use none for the next fetch,
        // because a leader that receives a wrong epoch responds that the logs diverge.
        self.push_hole(start, LeaderEpoch::NONE);
        effects.schedule(self.key(), PartitionAction::Append);
        true
    }

    /// Called when the offsets from `cursor` up to `start`, the source's log start offset, are
    /// about to be filled with empty records. The source may have removed more records since the
    /// gap was saved in the state topic, so this reports and saves any part that is not covered
    /// yet.
    pub(crate) fn widen_gap(
        &mut self,
        cursor: i64,
        start: i64,
        cx: &Context,
        effects: &mut Effects,
    ) {
        // If the destination has lost its last records, `cursor` is before the saved gap. The
        // offsets in between are then missing too.
        let recorded_gap = self.recorded.data_loss().gap;
        let gap_at_cursor = recorded_gap.filter(|(first, _)| *first <= cursor);
        let from = gap_at_cursor.map_or(cursor, |(_, end)| end.max(cursor));
        if from < start {
            self.note_gap(from, start, cx, effects);
        }
    }

    /// Counts a gap in the metrics, logs it, and saves it in the state topic.
    fn note_gap(&mut self, from: i64, start: i64, cx: &Context, effects: &mut Effects) {
        let last = start.saturating_sub(1);
        let offsets = u64::try_from(start.saturating_sub(from)).unwrap_or(0);
        // After a restart, the offsets of a gap that are not filled yet are counted again.
        self.metrics.gap_offsets.inc_by(offsets);
        warn!(
            mirror = %cx.name,
            topic = %self.name.topic,
            partition = self.name.partition,
            from_offset = from,
            to_offset = last,
            offsets,
            "the source removed these offsets before they were mirrored; truemirror fills them and \
             advances the log start offset on the destination"
        );
        self.record_loss(self.recorded.data_loss().with_gap(from, start), effects);
    }

    /// Records a loss if `lag` is longer than the source keeps tombstones
    /// (`delete.retention.ms`). The destination may then have missed some, and still have records
    /// that the source has deleted.
    pub(crate) fn check_missed_deletions(
        &mut self,
        lag: Duration,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let kept = cx.topics.tombstones_kept(&self.name.topic);
        let Some(kept) = kept.filter(|kept| lag > kept.saturating_add(LAG_TOLERANCE)) else {
            return;
        };

        let behind = whole_seconds(lag);
        let kept = whole_seconds(kept);
        let from = self.machine.acknowledged_end();
        let recorded_loss = self.recorded.data_loss();
        if recorded_loss.uncertain_from.is_none() {
            warn!(
                mirror = %cx.name,
                topic = %self.name.topic,
                partition = self.name.partition,
                offset = from,
                %behind,
                %kept,
                "mirroring lagged for longer than the source keeps tombstones \
                 (delete.retention.ms): some may have been missed, and the destination may still \
                 have records that the source deleted; a switch is blocked until the topic is \
                 mirrored again"
            );
            self.record_loss(
                DataLoss {
                    uncertain_from: Some(from),
                    ..recorded_loss
                },
                effects,
            );
        }
    }

    /// A log that has to be mirrored from its beginning has no keys whose tombstones were missed.
    pub(crate) fn forget_missed_deletions(&mut self, effects: &mut Effects) {
        let is_empty = self.machine.acknowledged_end() <= self.logs.source_start.unwrap_or(0);
        if is_empty && matches!(self.state(), State::Aligning { .. }) {
            let mut loss = self.recorded.data_loss();
            loss.uncertain_from = None;
            self.record_loss(loss, effects);
        }
    }

    fn record_loss(&mut self, loss: DataLoss, effects: &mut Effects) {
        if self.recorded.queue_data_loss(loss) {
            effects.schedule(self.key(), PartitionAction::WriteState);
        }
    }
}

fn whole_seconds(time: Duration) -> humantime::FormattedDuration {
    humantime::format_duration(Duration::from_secs(time.as_secs()))
}
