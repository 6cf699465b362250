//! The per-partition side of a bulk fill. It collects the inputs for the `Bulk` state machine,
//! and records the fill's stages in the state topic. `crate::bulk` sends the requests.

use tokio::time::Instant;
use truemirror_domain::fill::{FillRange, FillStage, FillStrategy, Kind, Method, choose, is_slow};
use truemirror_domain::partition::{
    BulkInputs, BulkTask, Gate, PartitionWork, Report, State, Stop, write_state,
};
use truemirror_domain::shard::PartitionWrite;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::topics::desired::{TopicIdentity, compare_topic_ids};

use super::{Entry, Partition};
use crate::context::Context;
use crate::effects::{Effects, PartitionAction};

impl Partition {
    /// Decides, before the first record is appended, whether the partition may get a bulk fill. If
    /// so, it copies while its state is still LOG_TRUNCATION instead of MIRRORING. This is a guess,
    /// because only the Fetch responses show the holes.
    pub(crate) fn consider_bulk(&mut self, cx: &Context) {
        if matches!(self.state(), State::Aligning { .. }) {
            self.find_initial_end(cx);
            let is_wanted = self.fill_stage().needs_cleaner() || self.may_need_bulk(cx);
            self.bulk.set_wanted(is_wanted);
        }
    }

    fn may_need_bulk(&self, cx: &Context) -> bool {
        let name = &self.name;
        if !self.recorded.value().is_new() || cx.topics.tombstones_kept(&name.topic).is_none() {
            return false;
        }

        // A partition that was added to an already mirrored topic gets no bulk fill, because
        // consumers may already be reading it. Nor does one that is added while mirroring is being
        // stopped, because stopping waits only briefly for it.
        let topic = cx.parts.states.model().topic(&cx.name, &name.topic);
        if topic.is_some_and(|topic| topic.has_added(name.partition) || topic.stop_adds.is_some()) {
            return false;
        }

        let copied_end = self.machine.acknowledged_end();
        let first_uncopied = copied_end.max(self.logs.source_start.unwrap_or(0));
        let ahead = FillRange::between(Kind::Holes, first_uncopied, self.listed_source_end);
        ahead.missing > 0 && choose(ahead, self.fill_conditions(cx)) == FillStrategy::Bulk
    }

    /// True if a bulk fill may have something to do.
    pub(crate) fn has_bulk_work(&self) -> bool {
        self.bulk.is_running()
            || self.fill_stage().needs_cleaner()
            || self.bulk_work() == PartitionWork::Copies
    }

    fn bulk_work(&self) -> PartitionWork {
        match (self.state(), self.recorded.value().state) {
            (State::Copying { .. }, PartitionState::LogTruncation) => PartitionWork::Copies,
            (State::Stopping { .. }, _) => PartitionWork::Stops,
            _ => PartitionWork::Other,
        }
    }

    /// Takes the next step of the bulk fill. Makes any write to the state topic itself, and returns
    /// the step, so that the caller can send the requests that it needs.
    pub(crate) fn advance_bulk(&mut self, cx: &Context, effects: &mut Effects) -> BulkTask {
        let was_shut = self.bulk.gate() == Gate::Shut;
        if self.bulk.is_running() && self.recorded.value().state == PartitionState::Mirroring {
            self.bulk.end();
            let offset = self.machine.acknowledged_end();
            self.report(Report::Mirroring { offset }, cx, effects);
        }

        let task = self.next_bulk_task(cx);
        // While the fill allowed no appends (`Gate::Shut`), the queue was dropped, so the partition
        // fetches again once appends are allowed. It also fetches while the source's end offsets
        // are unknown, which the fill needs.
        let has_opened = was_shut && self.bulk.gate() != Gate::Shut;
        if has_opened || self.logs.source_ends.is_none() {
            self.queue.end_stall();
            effects.schedule(self.key(), PartitionAction::Fetch);
        }

        match task {
            BulkTask::Write(stage) => {
                if stage == FillStage::Closing {
                    // The queue may have an unsent batch with keyless records, which must no longer
                    // be appended.
                    self.drop_queue();
                }
                self.write_fill_stage(stage, cx, effects);
            }
            BulkTask::Mirror => {
                let write = PartitionWrite {
                    fill_stage: Some(FillStage::None),
                    ..write_state(PartitionState::Mirroring)
                };
                self.write(write, cx, effects);
            }
            BulkTask::AnotherBarrier => self.lifecycle.allow_another_barrier(),
            BulkTask::Wait | BulkTask::Check | BulkTask::Observe(_) | BulkTask::Scan(_) => {}
        }
        task
    }

    fn next_bulk_task(&mut self, cx: &Context) -> BulkTask {
        let leaders = cx.parts.destination.leaders();
        let conditions = self.fill_conditions(cx);
        let current_topic_id = leaders.topic_id(&self.name.topic);
        let metadata = leaders.partition(&self.name);
        let holes = self
            .fill_range()
            .filter(|fill_range| fill_range.kind == Kind::Holes);
        let machine = &self.machine;
        let source_end = self.logs.source_ends.map(|ends| ends.last_stable_offset);
        let hole_ends = self.queue.entries().map_while(|entry| match entry {
            Entry::Hole(hole) => Some(hole.end_offset),
            Entry::Batch(_) => None,
        });
        let end_of_leading_holes = hole_ends
            .last()
            .unwrap_or_else(|| machine.acknowledged_end());
        let topic_identity =
            compare_topic_ids(self.topic_ids.destination, Some(current_topic_id), 0);

        let inputs = BulkInputs {
            now: Instant::now(),
            now_ms: (cx.parts.wall_clock_ms)(),
            work: self.bulk_work(),
            stage: self.fill_stage(),
            may_write: self.recorded.is_settled() && cx.ownership.owns(&self.name),
            is_allowed: conditions.method_for(Kind::Holes) == Method::Append,
            is_worthwhile: holes
                .is_some_and(|holes| choose(holes, conditions) == FillStrategy::Bulk),
            is_same_topic: topic_identity == TopicIdentity::Same,
            start: self.logs.destination_start.unwrap_or(0),
            copied: machine.is_positioned().then(|| machine.acknowledged_end()),
            is_drained: self.is_drained(),
            is_replicated: self.is_replicated(),
            stopped_end: match self.state().stop() {
                Some(Stop::Replicate { end } | Stop::End { end }) => Some(*end),
                _ => None,
            },
            source_end,
            has_entries: self.queue.front().is_some(),
            has_hole: self.fill_range().is_some()
                && self
                    .queue
                    .entries()
                    .any(|entry| matches!(entry, Entry::Hole(_))),
            next_batch: self.queue.next_batch(),
            is_exhausted: source_end.is_some_and(|end| end <= end_of_leading_holes)
                || self.queue.reading().blockage().is_some(),
            isr: metadata
                .map(|partition| partition.isr.as_slice())
                .unwrap_or_default(),
            replicas: metadata
                .map(|partition| partition.replicas.as_slice())
                .unwrap_or_default(),
        };
        self.bulk.next(&inputs)
    }

    /// Why the partition cannot use a bulk fill, if that makes its current holes slow to fill.
    pub(crate) fn bulk_fill_blocker(&self, cx: &Context) -> Option<&str> {
        let blocker = self.bulk.blocker()?;
        if !self.state().copies() {
            return None;
        }

        is_slow(self.fill_range()?, self.fill_conditions(cx)).then_some(blocker)
    }
}
