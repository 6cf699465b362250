//! Connects a partition to its [lifecycle](truemirror_domain::partition::Lifecycle), the pure state
//! machine that moves it between MIRRORING, PAUSED, STOPPED, FAILED and the states in between. This
//! file feeds it events and executes its effects: state writes, epoch barriers, logging and
//! scheduling. `machine` is the partition's other state machine, which orders its appends.
//!
//! In a stop, the lifecycle first has the last records copied, or gives up on them if it cannot get
//! them. This file then notes where the copy ends (`end_copy`), writes an epoch barrier if one is
//! needed, and records STOPPED with the end offset. `stop_account` counts what is left on the
//! source.

use tokio::time::Instant;
use tracing::{debug, error, info};
use truemirror_domain::append::{AppendMachine, ResumeCause};
use truemirror_domain::failback::recreate::starts_from_scratch;
use truemirror_domain::fill::ControlRecords;
use truemirror_domain::partition::{
    Cause, Effect, Event, FailureReport, LogAtStop, Now, Recovery, Report, SourceEnds, write_state,
};
use truemirror_domain::reasons::{Code, Reason, recover_command};
use truemirror_domain::shard::PartitionWrite;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::LastMirrorEpochsValue;
use truemirror_domain::types::LeaderEpoch;
use truemirror_kafka::offsets::epoch_ends::EpochQuery;

use super::missing_records::{StopAccount, StoppedCopy};
use super::{Partition, append_config};
use crate::context::Context;
use crate::effects::{Effects, PartitionAction, Timer};

impl Partition {
    /// Passes an event to the lifecycle, with the current facts, and executes the effects.
    pub(crate) fn on(&mut self, event: Event<Instant>, cx: &Context, effects: &mut Effects) {
        if let Some(ends) = self.logs.source_ends {
            self.late_requests.source_ends_at(ends.high_watermark);
        }

        if let (Event::Reconcile, Some(failure)) = (&event, self.state().failure())
            && failure.written
            && failure.reason.is(Code::MisplacedAppend)
        {
            self.tail.set_reported();
        }

        let now = Now {
            time: Instant::now(),
            mirror: &cx.name,
            name: &self.name,
            retry: &cx.parts.config.retry,
            on_divergence: cx.parts.config.policy.on_divergence,
            recorded: &self.recorded,
            machine: &self.machine,
            topic: cx.topics.topics.get(&self.name.topic),
            destination_topic_id: self.topic_ids.destination,
            is_failure_outdated: self.is_failure_outdated(cx),
            may_start: cx.producer_expiration.is_some() && !cx.is_ending,
            fills_in_bulk: self.bulk.is_wanted(),
        };
        for effect in self.lifecycle.on(event, &now) {
            self.execute(effect, cx, effects);
        }
    }

    /// The command that retries this partition, for the remedy of a failure.
    pub(crate) fn recover_command(&self, cx: &Context) -> String {
        recover_command(&cx.name, &self.name.topic)
    }

    /// Reports an error to the lifecycle. `kind` is the label of the error in the metrics.
    pub(crate) fn fail(
        &mut self,
        kind: &'static str,
        reason: Reason,
        cause: Cause,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let error = Event::Error {
            kind,
            reason,
            cause,
        };
        self.on(error, cx, effects);
    }

    /// Fails a partition whose next batch cannot be copied, once all earlier batches have been
    /// appended.
    pub(crate) fn fail_if_blocked(&mut self, cx: &Context, effects: &mut Effects) {
        if let Some((kind, reason)) = self.queue.reading().blockage()
            && self.queue.is_empty()
            && self.machine.in_flight() == 0
            && !self.machine.is_filling()
        {
            self.fail(kind, reason.clone(), Cause::Retriable, cx, effects);
        }
    }

    /// Called when the append state machine has read the destination's log, and is ready to
    /// continue at `cursor`. The queue is kept if it starts there.
    pub(crate) fn position(&mut self, cursor: i64, cx: &Context, effects: &mut Effects) {
        self.position_id = self.position_id.saturating_add(1);
        self.on(Event::Positioned, cx, effects);

        // The topic was recreated, or truncated to its start.
        if cursor == 0 {
            self.record_control_records(ControlRecords::default(), effects);
        }
        // The last steps of a stop do not compare both logs, so the turn learns here where the
        // destination's log ends.
        if self.is_in_last_stop_steps() {
            self.own_turn.found_end(self.tail.limit(cursor));
        }

        let is_first_resume = self.machine.resume_cause() == ResumeCause::Started;
        // After a restart, the age of the first fetched record is taken as the length of an outage.
        // That does not apply just after a takeover.
        let follows_takeover = self.takeover.take_just_ended();
        let continues_copy =
            is_first_resume && !follows_takeover && self.logs.destination_start < Some(cursor);
        let filled = self.queue.position(cursor, continues_copy);
        self.metrics.offsets_filled.inc_by(filled);

        effects.schedule_all(
            self.key(),
            [PartitionAction::Begin, PartitionAction::Advance],
        );
    }

    pub(super) fn record_control_records(&mut self, known: ControlRecords, effects: &mut Effects) {
        if self.recorded.queue_control_records(known) {
            effects.schedule(self.key(), PartitionAction::WriteState);
        }
    }

    /// Called when the destination has acknowledged the offsets below `end_offset`. Counts their
    /// batches and fillers, and frees their memory.
    pub(crate) fn acknowledged(&mut self, end_offset: i64, cx: &Context, effects: &mut Effects) {
        let counted = self.queue.acknowledge(end_offset);
        // Save the turn whenever the source's leader epoch changes. With that epoch, any process
        // can check the mirrored records against the source.
        let has_new_epoch = self.note_end(end_offset);
        if has_new_epoch {
            self.record_turn(cx, effects);
        }
        self.late_requests.acknowledged(end_offset);
        self.on(Event::Acknowledged(end_offset), cx, effects);
        effects.schedule(self.key(), PartitionAction::Advance);

        self.metrics.offsets_filled.inc_by(counted.filled);
        if let Some(lead_in) = self.state().lead_in() {
            self.metrics.offsets_filled.inc_by(counted.records);
            // The lead-in is now filled. A trim can remove its fillers only once the high watermark
            // has passed them.
            if self.machine.acknowledged_end() >= lead_in.end_offset {
                effects.schedule_all(
                    self.key(),
                    [PartitionAction::ReadWatermark, PartitionAction::Trim],
                );
            }
        } else {
            self.metrics.records_mirrored.inc_by(counted.records);
            self.metrics.bytes_mirrored.inc_by(counted.bytes);
            self.metrics.batches_mirrored.inc_by(counted.batches);
        }

        effects.schedule_all(
            self.key(),
            [
                PartitionAction::FailIfBlocked,
                PartitionAction::Fetch,
                PartitionAction::Append,
            ],
        );
    }

    /// Called when the source has reported its end offsets during a stop. They show how many
    /// records the stop leaves behind.
    pub(crate) fn count_left_behind(&mut self, ends: SourceEnds) {
        self.late_requests.source_ends_at(ends.high_watermark);
        if let Some(account) = &mut self.stop_account {
            account.source_answered(ends);
        }
    }

    fn begin_stop_account(&mut self) -> &mut StopAccount {
        let age = self.age_without_source(Instant::now());
        let account = StopAccount::new(age, self.logs.source_ends);
        self.stop_account.insert(Box::new(account))
    }

    /// Returns the query that shows whether the source still has the copied records, if a stop
    /// needs it. A paused partition does not fetch, so it does not notice that a new leader of the
    /// source has lost records.
    pub(crate) fn epoch_query(&self, cx: &Context) -> Option<EpochQuery> {
        let was_paused = matches!(
            self.recorded.value().previous_state,
            PartitionState::Pausing | PartitionState::Paused
        );
        let copied_epoch = self.queue.cursor_epoch();
        let (leader, current_epoch) = cx.parts.source.leader(&self.name)?;
        (was_paused && copied_epoch != LeaderEpoch::NONE && copied_epoch != current_epoch).then(
            || EpochQuery {
                partition: self.name.clone(),
                leader,
                // Do not let the broker check the current leader epoch, because the one in our
                // metadata can be outdated.
                current_leader_epoch: LeaderEpoch::NONE,
                epoch: copied_epoch,
            },
        )
    }

    /// Takes the source's response to [`Self::epoch_query`]: in its log, `epoch` ends at offset
    /// `end`.
    pub(crate) fn source_epoch_ends(&mut self, epoch: LeaderEpoch, end: i64) {
        if epoch == self.queue.cursor_epoch()
            && let Some(account) = &mut self.stop_account
        {
            account.set_epoch_end(end);
        }
    }

    /// True if the recorded failure no longer applies: the destination topic has been recreated, or
    /// the partition has only waited for a repair that is no longer pending.
    fn is_failure_outdated(&self, cx: &Context) -> bool {
        let recorded = self.recorded.value();
        if recorded.state != PartitionState::Failed {
            return false;
        }

        let topic = cx.parts.states.model().topic(&cx.name, &self.name.topic);
        let recorded_topic_id = topic.unwrap_or_default().destination_topic_id;
        starts_from_scratch(recorded, self.topic_ids.destination, recorded_topic_id)
    }

    /// Executes one effect. Dropping the queue or the append machine loses no record: nothing in
    /// the queue counts as mirrored, and a resume asks the destination where to continue.
    fn execute(&mut self, effect: Effect<Instant>, cx: &Context, effects: &mut Effects) {
        let key = self.key();
        match effect {
            Effect::Write(write) => self.write(write, cx, effects),
            Effect::EndWork => self.renew(self.machine.config().clone()),
            Effect::Restart => self.restart(cx, effects),
            Effect::StandStill => {
                self.takeover.withdraw();
                self.machine.end_fill();
                self.drop_queue();
            }
            Effect::RetryAt(at) => effects.wake_at(at, Timer::Retry(key)),
            Effect::Reconcile => effects.schedule(key, PartitionAction::Reconcile),
            Effect::Copy => effects.schedule(key, PartitionAction::Copy),
            Effect::Advance => effects.schedule(key, PartitionAction::Advance),
            Effect::Fetch => effects.schedule(key, PartitionAction::Fetch),
            Effect::Append => effects.schedule(key, PartitionAction::Append),
            Effect::HoldConfigs => effects.schedule(key, PartitionAction::HoldConfigs),
            Effect::Release => effects.schedule(key, PartitionAction::Release),
            Effect::CatchUp => {
                self.begin_stop_account();
                self.source.responded(Instant::now());
                // The partition may be queued on its connection as lagging, and lagging partitions
                // are throttled. A failover must not be, so the partition is queued afresh.
                self.destination.invalidate_lane_entries();
                effects.schedule(key, PartitionAction::AllowHoldAgain);
            }
            Effect::LeaveBehind(shortfall) => match &mut self.stop_account {
                Some(account) => account.leave_behind(shortfall),
                None => self.begin_stop_account().leave_behind(shortfall),
            },
            // The end offsets of a recreated topic say nothing about the mirrored one.
            Effect::CountMissing if !self.has_same_topics(cx) => {}
            Effect::CountMissing | Effect::ReadSourceEnds => {
                effects.schedule(key, PartitionAction::ReadSourceEnds)
            }
            Effect::ReadUndecided(range) => {
                effects.schedule(key, PartitionAction::ReadUndecided(range))
            }
            Effect::DropQueue => self.drop_queue(),
            Effect::Barrier => {
                self.end_copy(self.machine.acknowledged_end(), cx);
                self.drop_queue();
                self.write_barrier_if_needed(cx, effects);
            }
            Effect::WriteStopped(end) => {
                let write = PartitionWrite {
                    last_mirror: Some(LastMirrorEpochsValue {
                        last_mirror_epoch: self.queue.cursor_epoch(),
                        last_mirror_offset: end,
                    }),
                    ..write_state(PartitionState::Stopped)
                };
                self.write(write, cx, effects);
            }
            Effect::Report(report) => self.report(report, cx, effects),
        }
    }

    /// Starts over with a new append machine, which first reads where the destination's log ends.
    fn restart(&mut self, cx: &Context, effects: &mut Effects) {
        let generation = self.recorded.value().producer_generation;
        self.renew(append_config(&self.name, generation, cx));
        self.destination
            .follow(cx.parts.destination.leader(&self.name));

        // During a takeover, truemirror leads the partition itself. The append state machine is
        // then started when the takeover ends.
        if !self.takeover.is_led() {
            self.drive(effects, AppendMachine::start);
        }
    }

    /// Makes sure at the end of a stop that no request of truemirror lands among the records of
    /// clients. Some clients show an epoch barrier as a message, so it is written only if an
    /// earlier request can still arrive, or if fillers need it. Otherwise it is enough to check
    /// that the log ends at the cursor and is replicated.
    fn write_barrier_if_needed(&mut self, cx: &Context, effects: &mut Effects) {
        let log = LogAtStop {
            now: Instant::now(),
            end: self.machine.acknowledged_end(),
            is_producer_known: self.machine.is_producer_known((cx.parts.wall_clock_ms)()),
            member_lost_at: cx.members.lost_at(),
        };

        // The log cleaner skips the active segment, and only an append rolls it. So fillers that
        // the cleaner must remove need the barrier too.
        let has_fillers = self.recorded.value().fill_stage.needs_cleaner();
        let can_land = self.late_requests.can_land(&log);
        let cause = if has_fillers {
            "the cleaner must remove the fillers of a bulk fill"
        } else if can_land {
            "an earlier request can still arrive"
        } else {
            return self.drive(effects, AppendMachine::check_end);
        };

        let topic = &self.name.topic;
        let partition = self.name.partition;
        info!(
            mirror = %cx.name,
            %topic,
            partition,
            offset = log.end,
            "{cause}, so the stop writes a control record"
        );
        self.drive(effects, AppendMachine::write_barrier);
    }

    /// Queues a write of the partition's state, together with its history.
    pub(super) fn write(&mut self, mut write: PartitionWrite, cx: &Context, effects: &mut Effects) {
        // Check once more whether the destination has every offset of the source. This write may
        // take the partition out of MIRRORING, and those checks end then.
        self.update_completeness();

        self.add_history(&mut write, cx);
        self.recorded.queue(write);
        effects.schedule(self.key(), PartitionAction::WriteState);
    }

    /// Saves the current turn in the state topic if it has changed. Does nothing while another
    /// write is in flight.
    pub(crate) fn record_turn(&mut self, cx: &Context, effects: &mut Effects) {
        let recorded = cx.parts.states.model().history(&self.state_key(cx));
        let turns = recorded.zip(self.own_turn.history(self.topic_ids()));
        let has_changed = turns.is_some_and(|(recorded, own)| recorded != own);

        // Each write of the state carries the turn, so an empty write is enough.
        if has_changed && self.recorded.is_settled_at(PartitionState::Mirroring) {
            self.write(PartitionWrite::default(), cx, effects);
        }
    }

    /// Called when a stop has ended mirroring at `end`. Passes that offset to `stop_account`, which
    /// counts the records that are left behind on the source.
    fn end_copy(&mut self, end: i64, cx: &Context) {
        // The destination's log may extend past the mirrored records, for example with the epoch
        // barriers of an earlier stop. Such offsets do not count.
        let differs_from = self.lifecycle.differs_from();
        let earlier_ends = [self.source_ends_at, differs_from].into_iter().flatten();
        let end = earlier_ends.fold(self.tail.limit(end), i64::min);

        let source_start = self.logs.source_start.unwrap_or(0);
        let was_mirrored = self.own_turn.history(self.topic_ids()).is_some()
            || self.newest_turn(cx).shared_end >= end;
        // A difference is not always the first one. If the source has lost its tail and grown
        // again, the offset is only where its log ended at the time.
        let is_compared = end <= source_start || (was_mirrored && differs_from.is_none());
        let copy = StoppedCopy {
            end,
            is_compared,
            has_new_epoch: self.epoch_query(cx).is_some(),
            unconfirmed: self.tail.unconfirmed(),
        };
        let source_ends = self.shown_logs().source_ends;
        let last_source_end = source_ends.map(|ends| ends.high_watermark);

        if let Some(account) = &mut self.stop_account {
            account.end_copy(&cx.name, &self.name, copy, last_source_end);
        }
    }

    /// Logs a change of state. A completed stop also gets its final count, and any due trim.
    pub(super) fn report(&mut self, report: Report<Instant>, cx: &Context, effects: &mut Effects) {
        if let Report::Stopped { end, .. } = report {
            self.end_copy(end, cx);
            effects.schedule(self.key(), PartitionAction::Trim);
        }

        let mirror = &cx.name;
        let topic = &self.name.topic;
        let partition = self.name.partition;
        match report {
            Report::Mirroring { offset } => {
                self.metrics.set_state(self.shown_state());
                info!(%mirror, %topic, partition, offset, "mirroring");
            }
            Report::Resting => {
                let state = self.shown_state();
                info!(
                    %mirror,
                    %topic,
                    partition,
                    %state,
                    "partition is paused or stopped, so nothing is mirrored into it"
                );
            }
            Report::NextProducerId { generation } => {
                info!(
                    %mirror,
                    %topic,
                    partition,
                    generation,
                    "all epochs of the producer id are used, continuing with the next producer id"
                );
            }
            Report::Stopped {
                end,
                no_late_appends,
            } => {
                info!(%mirror, %topic, partition, end_offset = end, fenced = no_late_appends, "stopped")
            }
            Report::Failed(report) => {
                self.report_failure(&report, cx);
                self.last_failure = Some(report.failure.reason.into());
            }
        }
    }

    fn report_failure(&self, report: &FailureReport<Instant>, cx: &Context) {
        cx.count(&cx.parts.metrics.failures, report.kind);
        let mirror = &cx.name;
        let topic = &self.name.topic;
        let partition = self.name.partition;
        let code = report.failure.reason.code_name();
        let reason = report.failure.reason.message();

        let retry_in = match report.failure.recovery {
            _ if report.is_repaired => {
                return info!(%mirror, %topic, partition, code, %reason, "partition diverged");
            }
            Recovery::Retry(_) if report.is_repeated => {
                return debug!(
                    %mirror,
                    %topic,
                    partition,
                    attempt = report.attempt,
                    code,
                    %reason,
                    "failed again"
                );
            }
            Recovery::Retry(at) => format!("{:.1?}", at.saturating_duration_since(Instant::now())),
            Recovery::Topic {
                is_permanent: false,
            } => "metadata_refresh_interval".to_owned(),
            Recovery::Topic { is_permanent: true } | Recovery::Operator => "never".to_owned(),
        };
        error!(%mirror, %topic, partition, %retry_in, code, %reason, "partition FAILED");
    }
}
