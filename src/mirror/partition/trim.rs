//! Computes up to which offset the destination's oldest records may be deleted now (a *trim*), so
//! that its log start offset follows the source's. The trim is delayed until consumer offset sync
//! has caught up; `domain::partition::SourceStarts` explains why. `retention` sends the
//! DeleteRecords requests.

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
    if !groups.sync || groups.max_wait.is_zero() {
        return Duration::ZERO;
    }

    // One round reads the offset that was committed before the deletion, and a later round syncs
    // it.
    let for_rounds = groups.interval.saturating_mul(2);

    // A new group gets a state record in its first sync round, so the full delay applies to its
    // topic in time.
    if cx.parts.states.model().has_synced_offsets(&cx.name, topic) {
        for_rounds.saturating_add(groups.max_wait)
    } else {
        for_rounds
    }
}

impl Partition {
    /// The start that the copy should get now, if this process may remove records.
    pub(crate) fn trim_target(&mut self, cx: &Context) -> Option<(i64, Clearance)> {
        let recorded = self.recorded.value().state;
        let target = match self.state() {
            State::Copying { .. } => {
                let wanted = self.state().wanted_start(&self.logs, recorded)?;
                if self.is_switching(cx) {
                    wanted
                } else {
                    wanted.min(self.delayed_start(cx)?)
                }
            }
            state => state
                .wanted_start(&self.logs, recorded)
                .or_else(|| self.start_after_gap())
                .or_else(|| self.start_at_switch(cx))?,
        };

        let is_ahead = Some(target) > self.logs.destination_start;
        let clearance = self.clearance_for(target)?;
        (is_ahead && self.may_trim(cx)).then_some((target, clearance))
    }

    fn clearance_for(&self, new_start: i64) -> Option<Clearance> {
        // A stop in a gap compares no logs, and reads the producers of the batches instead.
        let own_batches_end = self.start_after_gap().unwrap_or(0);
        let checked_end = self.machine.acknowledged_end().max(own_batches_end);
        Destruction::Trim {
            new_start,
            checked_end,
        }
        .clearance()
    }

    /// True if the stop of a switch must first give the copy the start of the source.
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

        // A target is only valid for the owner, and for the two topics whose logs were compared.
        // During a takeover, no broker of the destination leads the partition.
        is_due
            && cx.ownership.owns(self.name())
            && self.has_same_topics(cx)
            && !self.takeover.is_led()
    }

    /// The highest start of the source whose delay is over.
    fn delayed_start(&mut self, cx: &Context) -> Option<i64> {
        let start = self.logs.source_start?;
        let delay = trim_delay(&self.name.topic, cx);
        let heard_at = self.source.responded_at();
        let max_outage = cx.parts.config.fetch.max_wait.saturating_add(OVERDUE);
        self.source_starts.note_response(heard_at, max_outage);
        let delayed = self.source_starts.delayed(start, heard_at, delay);

        // The fillers of a gap never wait. The operator hears of the missing records in any case.
        let gap_end = self.recorded.data_loss().gap.map(|(_, end)| end);
        delayed.max(gap_end)
    }

    /// True once a switch has found the source quiet, and all of its records copied. The copies then
    /// have the results of all purged input, so no group needs that input again.
    fn is_switching(&self, cx: &Context) -> bool {
        let switch = cx.parts.states.model().switch(&cx.name);
        switch.is_some_and(|switch| {
            switch.step >= SwitchStep::Commits && switch.has(&self.name.topic)
        })
    }

    /// The source's log start offset, if a switch began to stop the partition before the trim
    /// reached it.
    fn start_at_switch(&self, cx: &Context) -> Option<i64> {
        if self.state().stop()?.is_last() {
            return None;
        }

        let as_copying = self.state().copying();
        let wanted = as_copying.wanted_start(&self.logs, PartitionState::Mirroring)?;
        self.is_switching(cx).then_some(wanted)
    }
}
