//! Tracks the offsets that a partition must fill on the destination because the source has no
//! record there: the lead-in, a gap, or holes. It gathers the inputs from which [`choose`] picks a
//! fill method, and records the [`FillStage`].

use std::time::Duration;

use truemirror_domain::append::Span;
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::topics::desired::TopicGate;

use truemirror_domain::fill::{
    ControlRecords, FillConditions, FillRange, FillStage, FillStrategy, Kind, Method, choose,
};
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::shard::PartitionWrite;
use truemirror_domain::throughput::hole_pace::{Rates, Waits};
use truemirror_takeover::Takeover;

use super::Partition;
use crate::context::Context;
use crate::effects::Effects;

/// A control record that is written this soon after its neighbors barely affects a lookup by
/// timestamp. One entry in the state topic also covers the control records of this long.
const RECENT_MS: i64 = 60_000;

impl Partition {
    /// The fill stage that is saved in the state topic.
    pub(crate) fn fill_stage(&self) -> FillStage {
        self.recorded.value().fill_stage
    }

    /// Writes a new fill stage to the state topic. Does nothing while another write is in flight. A
    /// rejected write is not retried, so the caller checks the stage on every timer tick.
    pub(crate) fn write_fill_stage(
        &mut self,
        stage: FillStage,
        cx: &Context,
        effects: &mut Effects,
    ) {
        if self.recorded.is_settled() && self.fill_stage() != stage {
            let write = PartitionWrite {
                fill_stage: Some(stage),
                ..PartitionWrite::default()
            };
            self.write(write, cx, effects);
        }
    }

    /// The next range to fill: the rest of the lead-in, the gap before the queue, or the holes up
    /// to the last stable offset as estimated from the last response. `None` if no hole is known.
    pub(crate) fn fill_range(&self) -> Option<FillRange> {
        if let Some(lead_in) = self.state().lead_in() {
            let reached = self.machine.acknowledged_end().max(lead_in.first_offset);
            return Some(FillRange::between(
                Kind::LeadIn,
                reached,
                lead_in.end_offset,
            ));
        }

        if let (Some(hole), Some(start)) = (self.queue.next_hole(), self.logs.source_start)
            && hole.first_offset < start
        {
            let end = hole.end_offset.min(start);
            return Some(FillRange::between(Kind::Gap, hole.first_offset, end));
        }

        let end = self.logs.source_ends.map(|ends| ends.last_stable_offset);
        self.queue.holes_up_to(end.unwrap_or(0))
    }

    /// Returns the facts that decide which fill methods are available. `may_bulk`, which allows
    /// filling with batches of placeholder records, is always true here. A caller that knows of a
    /// blocker overrides it.
    pub(crate) fn fill_conditions(&self, cx: &Context) -> FillConditions {
        let fill = cx.parts.config.fill;
        let topic = cx.topics.topics.get(&self.name.topic);
        let partitions = topic.and_then(|topic| u32::try_from(topic.partitions).ok());
        let gate = topic.map(|topic| &topic.gate);
        let fetched_end = self
            .logs
            .source_ends
            .map_or(0, |ends| ends.last_stable_offset);
        let source_end = fetched_end.max(self.listed_source_end);
        let is_untested = cx
            .parts
            .takeover
            .as_ref()
            .is_some_and(Takeover::is_untested);
        let method = match fill.method {
            Method::Takeover if is_untested => Method::Append,
            method => method,
        };

        FillConditions {
            method,
            threshold: fill.threshold,
            partitions: partitions.unwrap_or(1),
            may_lead: self.takeover().may_lead(),
            may_bulk: true,
            measured: self.fill_range().map_or(Duration::ZERO, |fill_range| {
                self.hole_pace.time_for(fill_range)
            }),
            is_awaited: method == Method::Takeover && self.is_awaited(cx),
            is_initial: self.is_in_initial_sync(),
            has_transactions: self.has_transactions,
            may_serve: matches!(gate, Some(TopicGate::Held(hold)) if hold.may_serve),
            source_offsets: source_end.saturating_sub(self.logs.source_start.unwrap_or(0)),
        }
    }

    /// Finds out where the initial sync ends, after a comparison of both logs. A repair counts as
    /// one. A failback does not, because it copies only what clients have written since the move.
    pub(super) fn find_initial_end(&mut self, cx: &Context) {
        let recorded = self.recorded.value();
        if recorded.adopted_end > 0 && recorded.previous_state != PartitionState::Failed {
            return;
        }

        if recorded.is_new() {
            self.initial_end = self.listed_source_end;
        } else if let Some(Note::FirstEnds(ends)) = cx
            .parts
            .states
            .model()
            .note(&NoteKind::FirstEnds.of(&cx.name, &self.name.topic))
            && let Some(end) = ends.get(&self.name.partition)
        {
            self.initial_end = self.initial_end.max(*end);
        }
    }

    fn is_in_initial_sync(&self) -> bool {
        self.recorded.value().is_new() || self.machine.acknowledged_end() < self.initial_end
    }

    /// Called when control records begin to fill a hole. Saves that in the state topic, unless they
    /// only stand for the markers of transactions that have just ended.
    pub(crate) fn note_control_records(&mut self, cx: &Context, effects: &mut Effects) {
        let now_ms = (cx.parts.wall_clock_ms)();
        if now_ms < self.recorded.control_records().until_ms || self.state().stop().is_some() {
            return;
        }

        let is_old = |batch: Span| batch.max_timestamp < now_ms.saturating_sub(RECENT_MS);
        if self.is_in_initial_sync() || self.queue.next_batch().is_some_and(is_old) {
            let source_end = self.logs.source_ends.map(|ends| ends.high_watermark);
            let control_records = ControlRecords {
                end_offset: source_end.unwrap_or(self.listed_source_end),
                until_ms: now_ms.saturating_add(RECENT_MS),
            };
            self.record_control_records(control_records, effects);
        }
    }

    /// False while a hole must stay unfilled. A gap means data loss. Once it is filled, a process
    /// that mirrors the partition later could not tell it from a harmless hole. So it must be saved
    /// in the state topic first.
    pub(crate) fn may_fill(&self, cx: &Context) -> bool {
        cx.ownership.owns(&self.name) && !self.recorded.may_lack_gap()
    }

    /// True while mirroring of the partition is being stopped, or a planned switch to the
    /// destination is waiting for the topic's last records.
    pub(crate) fn is_awaited(&self, cx: &Context) -> bool {
        if self.state().stop().is_some() {
            return true;
        }

        let switch = cx.parts.states.model().switch(&cx.name);
        switch.is_some_and(|switch| switch.has(&self.name.topic))
    }

    pub(crate) fn hole_sent(&mut self, cx: &Context) {
        let waits = if self.machine.is_overlapping() {
            Waits::Neither
        } else {
            Waits::Both
        };
        self.hole_pace.sent(cx.started_at.elapsed(), waits);
    }

    pub(crate) fn hole_written(&mut self, cx: &Context) {
        let end = self
            .shown_logs()
            .source_ends
            .map_or(0, |ends| ends.last_stable_offset);
        self.hole_pace.written(cx.started_at.elapsed(), end);
    }

    /// Returns a reason for the operator if the lag grows because the source's transactions leave
    /// holes faster than they can be filled.
    pub(crate) fn slow_transactions(&self, cx: &Context) -> Option<Reason> {
        let end = self.shown_logs().source_ends?.last_stable_offset;
        let holes = self.queue.holes_up_to(end)?;
        let lag_records = self.lag_records()?.try_into().ok()?;
        let rates = self.hole_pace.behind(holes, lag_records)?;

        let config = &cx.parts.config;
        let remedy = Rates::remedy(config.fill.method, config.append.overlap);
        Some(Reason::new(Code::SlowTransactions, rates.found()).with_remedy(remedy))
    }

    /// The fill method for the next range, which `fill_range` returns.
    pub(crate) fn fill_strategy(&self, cx: &Context) -> Option<FillStrategy> {
        Some(choose(self.fill_range()?, self.fill_conditions(cx)))
    }
}
