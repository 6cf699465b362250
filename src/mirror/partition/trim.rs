//! Computes up to which offset a copy may be trimmed now, so that its log start offset follows the
//! source's. The trim is delayed until consumer offset sync has caught up;
//! `domain::partition::SourceStarts` explains why. `retention` sends the DeleteRecords requests.
//!
//! A trim is safe for three reasons. Its target covers only offsets that the source no longer has,
//! or fillers (`trim_target`). The mirror has written or compared everything below the target, so
//! no record of another writer is among them (`clearance_for`). And this process still owns the
//! partition, whose topics have not been recreated (`may_trim`). Records that the source lost while
//! it was the standby are kept until it deletes a later record as the active cluster: `start_for`
//! in `history` does not let its earlier log start offset become a target.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::gate::{Clearance, Destruction};
use truemirror_domain::partition::{State, Trim};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::switch::SwitchStep;

use super::Partition;
use crate::context::Context;

/// The source counts as unresponsive once a fetch is overdue by this much.
const OVERDUE: Duration = Duration::from_secs(5);

/// How long after the source the destination deletes the same records.
fn trim_delay(topic: &Arc<str>, cx: &Context) -> Duration {
    let groups = &cx.parts.config.groups;
    if !groups.sync || groups.wait_limit().is_zero() {
        return Duration::ZERO;
    }

    // Consumer offset sync needs two rounds: one reads the offset that was committed before the
    // deletion, and a later one syncs it.
    let two_rounds = groups.interval.saturating_mul(2);

    // Only topics with synced consumer offsets need the full delay. A new group is stored in the
    // state topic in its first sync round, which is early enough to extend the shorter delay of its
    // topic.
    if cx.parts.states.model().has_synced_offsets(&cx.name, topic) {
        two_rounds.saturating_add(groups.wait_limit())
    } else {
        two_rounds
    }
}

impl Partition {
    /// Returns the log start offset that the destination should get now, with the proof that the
    /// deletion is safe. `None` if there is nothing to delete, or this process may not delete
    /// records.
    pub(crate) fn trim_target(&mut self, cx: &Context) -> Option<(i64, Clearance)> {
        let recorded = self.recorded.value().state;
        let target = match self.state() {
            // The copy follows the source's log start offset, up to its own high watermark.
            State::Copying { .. } => {
                let wanted = self.state().wanted_start(&self.logs, recorded)?;
                if self.is_switching(cx) {
                    wanted
                } else {
                    wanted.min(self.delayed_start(cx)?)
                }
            }
            // In other states, a trim removes the fillers of a lead-in or a gap, or makes up for a
            // delayed trim before a switch stops the partition.
            state => state
                .wanted_start(&self.logs, recorded)
                .or_else(|| self.start_after_gap())
                .or_else(|| self.start_at_switch(cx))?,
        };

        let deletes_something = Some(target) > self.logs.destination_start;
        let clearance = self.clearance_for(target)?;
        (deletes_something && self.may_trim(cx)).then_some((target, clearance))
    }

    /// Asks the gate whether everything below `new_start` may be deleted.
    fn clearance_for(&self, new_start: i64) -> Option<Clearance> {
        // Only records that are known to come from the mirror may be deleted. If the partition was
        // stopped while it was filling a gap, the logs are not compared. The mirror then recognizes
        // its own batches by their producer id.
        let own_batches_end = self.start_after_gap().unwrap_or(0);
        let checked_end = self.machine.acknowledged_end().max(own_batches_end);
        Destruction::Trim {
            new_start,
            checked_end,
        }
        .clearance()
    }

    /// True if a planned switch must trim the destination to the source's log start offset before
    /// it stops mirroring this partition.
    pub(crate) fn owes_trim(&self, cx: &Context) -> bool {
        let start = self.start_at_switch(cx);
        start.and_then(|start| self.clearance_for(start)).is_some() && self.may_trim(cx)
    }

    fn may_trim(&self, cx: &Context) -> bool {
        let is_due = match self.state().trim() {
            Trim::Idle => true,
            Trim::InFlight => false,
            Trim::Refused { until } => until <= Instant::now(),
        };

        // A trim target is only valid while this process owns the partition, and only for the two
        // topics whose logs were compared. A trim also needs a real leader, and there is none
        // during a takeover.
        is_due
            && cx.ownership.owns(self.name())
            && self.has_same_topics(cx)
            && !self.takeover.is_led()
    }

    /// Returns the highest log start offset that the source has had for at least the trim delay.
    fn delayed_start(&mut self, cx: &Context) -> Option<i64> {
        let start = self.logs.source_start?;
        let delay = trim_delay(&self.name.topic, cx);
        let responded_at = self.source.responded_at();
        let max_outage = cx.parts.config.fetch.max_wait.saturating_add(OVERDUE);
        self.source_starts.note_response(responded_at, max_outage);
        let delayed = self.source_starts.delayed(start, responded_at, delay);

        // The fillers of a gap are deleted without delay. The operator is told about the missing
        // records in any case.
        let gap_end = self.recorded.data_loss().gap.map(|(_, end)| end);
        delayed.max(gap_end)
    }

    /// True once a planned switch has found that writes to the source have ended and all of its
    /// records are copied. Trims need no delay then: whatever an application produced from the
    /// deleted records has been copied too, so no group needs to read those records again. `has` is
    /// false for a switch that is done or aborted.
    fn is_switching(&self, cx: &Context) -> bool {
        let switch = cx.parts.states.model().switch(&cx.name);
        switch.is_some_and(|switch| {
            switch.step >= SwitchStep::Offsets && switch.has(&self.name.topic)
        })
    }

    /// Returns the source's log start offset, if a planned switch began to stop mirroring the
    /// partition before the trim reached that offset.
    fn start_at_switch(&self, cx: &Context) -> Option<i64> {
        // The last steps of a stop no longer follow the source's log.
        if self.state().stop()?.is_last() {
            return None;
        }

        let as_copying = self.state().copying();
        let wanted = as_copying.wanted_start(&self.logs, PartitionState::Mirroring)?;
        self.is_switching(cx).then_some(wanted)
    }
}
