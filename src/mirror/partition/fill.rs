//! Tracks the offsets that a partition must fill on the destination because the source has no
//! record there: the lead-in, a gap, or holes. It gathers the inputs from which [`choose`] picks a
//! fill method, and records the [`FillStage`].

use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;

use truemirror_domain::fill::{
    FillConditions, FillRange, FillStage, FillStrategy, Kind, Method, choose,
};
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::shard::PartitionWrite;
use truemirror_domain::throughput::hole_pace::{Rates, Waits};

use super::Partition;
use crate::context::Context;
use crate::effects::Effects;

const WARNING_PAUSE: Duration = Duration::from_secs(600);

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
        let fetched_end = self
            .logs
            .source_ends
            .map_or(0, |ends| ends.last_stable_offset);
        let source_end = fetched_end.max(self.listed_source_end);

        FillConditions {
            method: fill.method,
            threshold: fill.threshold,
            partitions: partitions.unwrap_or(1),
            may_lead: self.takeover().may_lead(),
            may_bulk: true,
            measured: self.fill_range().map_or(Duration::ZERO, |fill_range| {
                self.hole_pace.time_for(fill_range)
            }),
            is_awaited: fill.method == Method::Takeover && self.is_awaited(cx),
            source_offsets: source_end.saturating_sub(self.logs.source_start.unwrap_or(0)),
        }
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
        if self.hole_pace.written(cx.started_at.elapsed(), end)
            && self.warned_at.is_none_or(|at| at.elapsed() > WARNING_PAUSE)
            && let Some(reason) = self.slow_transactions(cx)
        {
            self.warned_at = Some(Instant::now());
            warn!(
                mirror = %cx.name,
                topic = %self.name.topic,
                partition = self.name.partition,
                reason = reason.to_string(),
                "partition is falling behind"
            );
        }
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
