//! The state machine of one mirrored partition, in its owner. [`Lifecycle::on`] takes an event,
//! changes the state and returns effects for the caller to carry out. No other file changes this
//! state. `now.machine` is a separate state machine, which appends the batches to the destination.
//!
//! It moves the partition from the state *recorded* in the state topic towards the state that the
//! operator *desires*: mirroring, paused or stopped.
//!
//! # A stop
//!
//! A switch and a failover look the same to a partition:
//!
//! - `reconcile` sees that a stop is desired, and writes STOPPING. Once that is recorded,
//!   `begin_stop` chooses the first step.
//! - A partition that was being mirrored copies the source's last records. If the source is down or
//!   an error occurs, `give_up` continues without them. They stay on the source, and the operator
//!   is told.
//! - `continue_stop` runs the steps of `stop.rs`: await the last responses, write an epoch barrier
//!   if a request could still arrive, and wait for replication. A request can still arrive if its
//!   response was lost, or if an earlier owner may have sent one (`late.rs`).
//! - The owner writes STOPPED with the end of the log. The coordinator then makes the topic
//!   writable.

use super::events::{Effect, Event, FailureReport, GiveUpReason, Now, Report};
use super::failure::{Cause, Failure, Recovery};
use super::recorded::{Desired, write_failed, write_state};
use super::state::{After, Inputs, Next, State};
use super::stop::{Goal, Stop, StopInputs, Task, TimePoint};
use super::waits::Trim;
use crate::failback::recreate::{OnDivergence, divergence};
use crate::failover::source_liveness;
use crate::fill::FillStage;
use crate::reasons::{Code, Reason};
use crate::shard::PartitionWrite;
use crate::state_topic::state::{DesiredState, PartitionState};
use crate::state_topic::values::Divergence;

use crate::topics::desired::TopicGate;

/// The failure message of a partition whose topic truemirror recreates, because another partition
/// of the topic differs from the source.
const WAITS_FOR_RECREATION: &str = "the destination topic is being recreated, because another \
                                    partition of the topic differs from the source; truemirror \
                                    then continues by itself";

/// Like `WAITS_FOR_RECREATION`, for when truemirror truncates the topic instead.
const WAITS_FOR_TRUNCATION: &str = "truemirror removes records that only the destination topic \
                                    has, because another partition of the topic differs from the \
                                    source; truemirror then continues by itself";

/// The effects of one event. Most events have none, and an empty `Vec` allocates nothing.
type Effects<T> = Vec<Effect<T>>;

/// The state of a partition in its owner. `T` is a point in time.
#[derive(Debug)]
pub struct Lifecycle<T> {
    state: State<T>,
    /// `None` until the state topic was read.
    desired: Option<Desired>,
    /// Failures since the last successful append.
    attempts: u32,
    /// The first offset at which the destination differs from the source.
    differs_from: Option<i64>,
    /// From 0 to 1. Keeps partitions from retrying together.
    jitter: f64,
}

impl<T> Now<'_, T> {
    /// True if the topic is held, so that appends may begin.
    fn is_held(&self) -> bool {
        self.topic
            .is_some_and(|topic| matches!(topic.gate, TopicGate::Held(_)))
    }
}

impl<T: TimePoint> Lifecycle<T> {
    pub fn new(jitter: f64) -> Self {
        Self {
            state: State::Unknown,
            desired: None,
            attempts: 0,
            differs_from: None,
            jitter,
        }
    }

    pub fn state(&self) -> &State<T> {
        &self.state
    }

    pub fn desired(&self) -> Option<Desired> {
        self.desired
    }

    pub fn attempts(&self) -> u32 {
        self.attempts
    }

    pub fn differs_from(&self) -> Option<i64> {
        self.differs_from
    }

    /// Handles an event. An event that does not fit the state changes nothing.
    pub fn on(&mut self, event: Event<T>, now: &Now<'_, T>) -> Effects<T> {
        let recorded = now.recorded.value();
        match (event, &mut self.state) {
            // Events about the owner, the state topic and failures.
            (Event::Assigned { is_replaced }, _) => return self.assigned(is_replaced, now),
            // The partition is released only after its last responses, so that the requests of two
            // owners are not in flight together.
            (Event::Revoked, state) if !state.leaves() => return self.drain(After::Leave),
            (Event::Desired(desired), _) => self.desired = Some(desired),
            (Event::Read, _) => {
                // A new owner continues the backoff of the previous one. A negative offset is no
                // divergence of this partition: it has only waited for a repair.
                self.attempts = u32::try_from(recorded.retry_attempt).unwrap_or(0);
                let offset = recorded.divergence.map(|divergence| divergence.offset);
                self.differs_from = offset.filter(|offset| *offset >= 0).or(self.differs_from);
            }
            (Event::Written, state) => {
                if let State::Failed(failure) = state {
                    failure.written |= recorded.state == PartitionState::Failed;
                }
                let copy = self.is_mirroring_desired().then_some(Effect::Copy);
                return copy.into_iter().chain([Effect::Reconcile]).collect();
            }
            // A revoked partition is reconciled by its next owner.
            (Event::Reconcile, state) if !state.leaves() => return self.reconcile(now),
            (
                Event::Error {
                    kind,
                    reason,
                    cause,
                },
                _,
            ) => return self.fail(kind, reason, cause, now),
            (Event::RetryDue, State::Failed(failure)) => {
                let is_due = failure.retry_at().is_some_and(|at| at <= now.time);
                if is_due && self.is_mirroring_desired() {
                    return self.start(now);
                }
            }
            (Event::ProducerIdExhausted, _) => return self.take_next_producer_id(now),

            // Events of the comparison and the copy.
            (Event::Compared { unread: is_unread }, state) => {
                if let State::Aligning { unread, .. } = state {
                    *unread = is_unread;
                }
                state.set_incomparable(None);
            }
            (Event::Incomparable(why), state) => state.set_incomparable(Some(why)),
            (Event::Positioned, state) => {
                if let Some(stop) = state.stop_mut() {
                    stop.resumed();
                }
                if state.works() {
                    self.differs_from = None;
                }
            }
            // The source has a record where an earlier stop left an epoch barrier on the
            // destination. Only a new comparison shows whether both logs still agree.
            (Event::SourceContinued, state) if state.copies() && now.machine.is_positioned() => {
                return vec![self.replace_machine(Effect::Restart)];
            }
            (Event::LeadIn(new), State::Aligning { lead_in, .. }) => *lead_in = new,
            (Event::Copy, state) if state.works() => return self.copy(now),
            (Event::Acknowledged(end), _) => return self.acknowledged(end, now),
            (Event::SourceLeader { unconfirmed_since }, state) if now.recorded.is_settled() => {
                let next = state.fencing(recorded.state, unconfirmed_since, now.time);
                return next.map(write).into_iter().collect();
            }
            (Event::HeldBack(transactions), State::Copying { held_back, .. }) => {
                *held_back = transactions
            }
            (Event::TakeoverEnded, _) => return self.end_takeover(now),
            (Event::Trim(trim), state) => state.set_trim(trim),
            (Event::Trimmed(start), _) => return self.trimmed(start),

            // Events of a pause, a change of owners and a stop.
            (Event::Drained, State::Draining { after, .. }) => match after {
                After::Pause if now.recorded.is_settled_at(PartitionState::Pausing) => {
                    return vec![write(PartitionState::Paused)];
                }
                After::Pause => {}
                After::AwaitRepair => return self.wait_for_repair(now),
                After::Leave => return vec![Effect::Release],
            },
            (Event::StopStep(inputs), _) => return self.continue_stop(&inputs),
            (Event::SourceEnds(ends), State::Stopping { stop, .. }) => {
                stop.source_answered(ends, now.machine.is_positioned(), now.time);
                return vec![Effect::Advance];
            }
            (Event::Undecided(undecided), State::Stopping { stop, .. }) => {
                // The queued batches are dropped and fetched again, so that the transactions that
                // are still open on the source are now treated as aborted. Skipping them is safe:
                // no read_committed consumer of the source has seen their records.
                *stop = Stop::catch_up(Goal::Undecided(undecided), now.time);
                return vec![Effect::DropQueue, Effect::Fetch, Effect::Advance];
            }
            (Event::SourceUnresponsive, State::Stopping { stop, .. }) => {
                stop.source_was_silent(now.time)
            }
            (Event::GiveUp(give_up_reason), _) => return self.give_up(give_up_reason),
            // Without a barrier, only waiting keeps a late append away from the records of clients.
            // The wait gives an earlier owner time to read the stop. It proves nothing, so the
            // caller has logged a warning.
            (Event::BarrierRejected { until }, State::Stopping { stop, .. }) => {
                let end = now.machine.acknowledged_end();
                *stop = Stop::BarrierRejected { end, until };
            }
            _ => {}
        }

        Vec::new()
    }

    fn is_mirroring_desired(&self) -> bool {
        self.desired.unwrap_or_default().state == DesiredState::Mirroring
    }

    /// Returns `effect`, which replaces the append machine. First forgets the comparison and the
    /// trim that the old machine was waiting for.
    fn replace_machine(&mut self, effect: Effect<T>) -> Effect<T> {
        self.state.set_incomparable(None);
        self.state.set_trim(Trim::Idle);
        effect
    }

    fn assigned(&mut self, is_replaced: bool, now: &Now<'_, T>) -> Effects<T> {
        if self.state.leaves() {
            // The partition was revoked, and then assigned to this process again before its last
            // responses arrived. It continues like a new partition.
            self.state = State::Unknown;
            self.desired = None;
        }

        if let Some(TopicGate::Failed { reason, permanent }) = now.topic.map(|topic| &topic.gate) {
            return self.fail_with_topic(reason, *permanent, now);
        }

        // The topic is usable, so a failure that the partition had only because of it is over.
        if self.state.failure().is_some_and(Failure::is_of_topic) {
            self.state = State::Resting;
        } else if !is_replaced {
            return vec![Effect::Copy];
        }
        vec![Effect::Reconcile]
    }

    fn acknowledged(&mut self, end: i64, now: &Now<'_, T>) -> Effects<T> {
        self.attempts = 0;
        if let Some(stop) = self.state.stop_mut() {
            stop.acknowledged(end);
            // The acknowledgement of the last records can come late, while the machine is still
            // checking the end of the log or writing the epoch barrier. So the check counts as done
            // only if the machine is ready to write at `end`.
            if now.machine.cursor() == Some(end) {
                stop.checked(end);
            }
        }

        // The append has succeeded, so the next failure starts its backoff from the beginning.
        let has_recorded_attempts = now.recorded.value().retry_attempt != 0;
        if has_recorded_attempts && now.recorded.is_settled_at(PartitionState::Mirroring) {
            return vec![write_without_attempts(PartitionState::Mirroring)];
        }
        Vec::new()
    }

    /// Called when a trim has moved the destination's log start offset to `start`. Copying begins
    /// once it has removed all the fillers of the lead-in.
    fn trimmed(&mut self, start: i64) -> Effects<T> {
        self.state.set_trim(Trim::Idle);

        if let State::Aligning { lead_in, .. } = &mut self.state
            && lead_in.is_some_and(|lead_in| start >= lead_in.end_offset)
        {
            *lead_in = None;
            return vec![Effect::Copy];
        }
        Vec::new()
    }

    /// Takes the next step from the recorded state to the desired state.
    fn reconcile(&mut self, now: &Now<'_, T>) -> Effects<T> {
        let desired = self.desired.unwrap_or_default();
        // The coordinator has marked the topic for a repair, and waits until no owner appends.
        if desired.recreating.is_some() {
            return self.drain(After::AwaitRepair);
        }

        let is_settled = now.recorded.is_settled();
        let next = self.state.next(&Inputs {
            desired: desired.state,
            recorded: now.recorded.value().state,
            is_settled,
            topic_is_another: now.is_failure_outdated,
        });

        match (next, &self.state) {
            (Next::Rest, State::Resting) => vec![Effect::EndWork],
            (Next::Rest, _) => {
                self.state = State::Resting;
                vec![Effect::EndWork, Effect::Report(Report::Resting)]
            }
            // A new state is written only if no other write is queued or in flight.
            (Next::Write(state), _) if is_settled => vec![write(state)],
            (Next::WriteFailure, State::Failed(failure)) if !self.is_recovered(now) => {
                vec![Effect::Write(write_failed(&failure.reason, None))]
            }
            (Next::GoOn | Next::Write(_) | Next::WriteFailure, _) => Vec::new(),
            (Next::Stop, State::Stopping { .. }) => vec![Effect::Advance],
            (Next::Stop, _) => self.begin_stop(now),
            (Next::Pause, _) => self.drain(After::Pause),
            (Next::Realign, _) => {
                self.attempts = 0;
                vec![write_without_attempts(PartitionState::LogTruncation)]
            }
            (Next::Retry, _) => self.adopt_failure(now),
            (Next::Start, _) => self.start(now),
        }
    }

    /// Begins to compare both logs, unless the mirror or the topic is not ready for that.
    fn start(&mut self, now: &Now<'_, T>) -> Effects<T> {
        if !now.may_start {
            return Vec::new();
        }

        match now.topic.map(|topic| &topic.gate) {
            None => Vec::new(),
            // The topic may have failed while the partition was stopped, so the failure is new for
            // the partition.
            Some(TopicGate::Failed { reason, permanent }) => {
                self.fail_with_topic(reason, *permanent, now)
            }
            Some(TopicGate::Unheld | TopicGate::Held(_)) => {
                self.state = State::aligning();
                vec![Effect::Restart]
            }
        }
    }

    /// Continues after both logs were found equal: waits until the topic is held, writes MIRRORING,
    /// and then copies records.
    fn copy(&mut self, now: &Now<'_, T>) -> Effects<T> {
        let recorded = now.recorded.value();
        let Some(offset) = now.machine.cursor() else {
            return Vec::new();
        };

        if !now.is_held() {
            // Writing the offset up to which the logs agree tells the coordinator that the topic is
            // a copy of the source's. It then holds the topic.
            let adopt = (recorded.adopted_end < 0 && now.recorded.is_settled()).then(|| {
                Effect::Write(PartitionWrite {
                    adopted_end: Some(offset),
                    ..PartitionWrite::default()
                })
            });
            return adopt.into_iter().chain([Effect::HoldConfigs]).collect();
        }

        match self.state {
            // The lead-in is filled and trimmed before MIRRORING is written.
            State::Aligning {
                lead_in: Some(_), ..
            } => vec![Effect::Append],
            // A gap was filled with empty records. No real record may follow them until a trim has
            // removed them.
            State::Aligning { .. } if recorded.fill_stage == FillStage::Gap => Vec::new(),
            State::Copying { .. } if recorded.fill_stage == FillStage::Gap => {
                self.state = State::aligning();
                vec![Effect::Restart]
            }
            // A bulk fill copies records while the recorded state is still LOG_TRUNCATION.
            State::Aligning { .. }
                if now.fills_in_bulk && recorded.state == PartitionState::LogTruncation =>
            {
                self.state = self.state.copying();
                vec![Effect::Fetch, Effect::Append]
            }
            // The write of LOG_TRUNCATION makes the owner forget the result of its comparison, so
            // the partition starts over.
            State::Aligning { .. }
                if now.fills_in_bulk && recorded.state == PartitionState::Failed =>
            {
                self.state = State::Resting;
                vec![Effect::EndWork, write(PartitionState::LogTruncation)]
            }
            State::Aligning { .. } if recorded.state != PartitionState::Mirroring => {
                vec![write(PartitionState::Mirroring)]
            }
            State::Aligning { .. } => {
                self.state = self.state.copying();
                vec![
                    Effect::Report(Report::Mirroring { offset }),
                    Effect::Fetch,
                    Effect::Append,
                ]
            }
            _ => vec![Effect::Fetch, Effect::Append],
        }
    }

    /// Moves on to the next producer id, because the current one has no epochs left. The partition
    /// starts again only when the state topic has the new id, because later comparisons of the logs
    /// must know it.
    fn take_next_producer_id(&mut self, now: &Now<'_, T>) -> Effects<T> {
        let generation = now.recorded.value().producer_generation.saturating_add(1);
        self.state = State::Resting;
        let write = Effect::Write(PartitionWrite {
            producer_generation: Some(generation),
            ..PartitionWrite::default()
        });
        vec![
            Effect::EndWork,
            Effect::Report(Report::NextProducerId { generation }),
            write,
        ]
    }

    /// Called after a takeover. Only a new comparison shows what the log contains now.
    fn end_takeover(&mut self, now: &Now<'_, T>) -> Effects<T> {
        // Replacing the append machine drops the response to a stop's pending request to the
        // source, so that request is retried.
        if let Some(stop) = self.state.stop_mut() {
            stop.source_was_silent(now.time);
        }

        if self.state.works() {
            vec![self.replace_machine(Effect::Restart)]
        } else {
            vec![self.replace_machine(Effect::EndWork), Effect::Advance]
        }
    }

    /// Sends nothing more, and awaits the last responses. `Event::Drained` then continues with
    /// `after`.
    fn drain(&mut self, after: After) -> Effects<T> {
        self.state = self.state.draining(after);
        vec![Effect::StandStill, Effect::Advance]
    }

    // ---- failures

    /// True if `truemirror recover` was run after the topic failed. The periodic topic sync then
    /// checks the topic again, and writing FAILED would undo the command.
    fn is_recovered(&self, now: &Now<'_, T>) -> bool {
        let partition = now.name.partition;
        let recorded = now.recorded.value();
        !self.state.works()
            && now
                .topic
                .is_some_and(|topic| topic.is_recovered(partition, recorded))
    }

    /// Fails the partition because its whole topic cannot be mirrored. Does nothing while the
    /// desired state is unknown: the partition is checked again as soon as it is known.
    fn fail_with_topic(
        &mut self,
        reason: &Reason,
        is_permanent: bool,
        now: &Now<'_, T>,
    ) -> Effects<T> {
        let is_to_be_mirrored = self
            .desired
            .is_some_and(|desired| desired.state != DesiredState::Stopped);
        let is_recovered = is_permanent && self.is_recovered(now);
        if !is_to_be_mirrored || self.has_failed_for(reason) || is_recovered {
            return Vec::new();
        }

        self.fail("topic", reason.clone(), Cause::Topic { is_permanent }, now)
    }

    fn has_failed_for(&self, reason: &Reason) -> bool {
        self.state
            .failure()
            .is_some_and(|failure| failure.reason == *reason)
    }

    /// Ends the work at once, and only then writes FAILED. `kind` is the label of the error in the
    /// metrics. A stop never fails: it continues without the last records.
    fn fail(
        &mut self,
        kind: &'static str,
        mut reason: Reason,
        cause: Cause,
        now: &Now<'_, T>,
    ) -> Effects<T> {
        let destination_topic_id = now.destination_topic_id;
        let mut divergence = None;
        if let Cause::Diverged { offset } = cause {
            self.differs_from = Some(offset);
            divergence = Some(Divergence {
                destination_topic_id,
                offset,
            });
        }

        match &self.state {
            // The last steps of a stop need only the end of the destination's log, so the error is
            // ignored. Failing the partition here would keep clients from writing to it.
            State::Stopping { stop, .. } if stop.is_last() => return Vec::new(),
            State::Stopping { .. } => {
                return self.stop_after_error(reason.to_string());
            }
            // The next owner, or the recreated topic, will show whether the failure persists.
            State::Draining { after, .. } if *after != After::Pause => {
                return vec![Effect::Advance];
            }
            _ => {}
        }

        // Without topic ids, truemirror cannot tell a deleted topic from a new topic of the same
        // name, so it does not repair a divergence automatically.
        let on_divergence = if destination_topic_id.is_zero() {
            OnDivergence::Fail
        } else {
            now.on_divergence
        };
        if divergence.is_some() {
            reason = on_divergence.explain(reason, now.mirror, &now.name.topic);
        }

        let attempt = self.attempts;
        if !matches!(cause, Cause::Topic { .. }) {
            self.attempts = attempt.saturating_add(1);
        }

        let mut effects = vec![Effect::EndWork];
        // A temporary failure of the whole topic is not written to the state topic, because the
        // topic sync retries the topic in its next round.
        let is_retried_by_sync = matches!(
            cause,
            Cause::Topic {
                is_permanent: false
            }
        );
        if !is_retried_by_sync {
            let attempts = (!cause.is_permanent()).then_some(self.attempts);
            effects.push(Effect::Write(PartitionWrite {
                divergence,
                ..write_failed(&reason, attempts)
            }));
        }

        let is_repeated = attempt > 0 || self.has_failed_for(&reason);
        let failure = Failure {
            reason,
            recovery: Recovery::of_new(cause, attempt, now.retry, now.time, self.jitter),
            written: false,
        };

        effects.extend(failure.retry_at().map(Effect::RetryAt));
        self.state = State::Failed(failure.clone());
        effects.push(Effect::Report(Report::Failed(FailureReport {
            kind,
            failure,
            attempt,
            is_repeated,
            is_repaired: divergence.is_some() && on_divergence != OnDivergence::Fail,
        })));
        effects
    }

    /// Called when the state topic has FAILED, written by this owner or an earlier one. Takes over
    /// that failure, and schedules its retry if it has one.
    fn adopt_failure(&mut self, now: &Now<'_, T>) -> Effects<T> {
        let recorded = now.recorded.value();
        let reason = recorded.reason.as_deref();
        if let State::Failed(failure) = &mut self.state {
            // The coordinator may have added to the message in the state topic.
            if now.recorded.is_settled()
                && let Some(reason) = reason
            {
                reason.clone_into(&mut failure.reason);
            }

            // The retry timer is ignored while a pause is desired, so a retry that is overdue is
            // scheduled again.
            let overdue = failure.retry_at().filter(|at| *at <= now.time);
            return overdue.map(Effect::RetryAt).into_iter().collect();
        }

        let unknown_reason =
            "the partition failed under an earlier owner, which recorded no reason";
        let failure = Failure {
            reason: reason.map_or_else(|| Reason::without_code(unknown_reason), Reason::clone),
            recovery: Recovery::of_recorded(
                recorded.retry_attempt,
                now.retry,
                now.time,
                self.jitter,
            ),
            written: true,
        };
        let retry = failure.retry_at().map(Effect::RetryAt);
        self.state = State::Failed(failure);
        [Effect::EndWork].into_iter().chain(retry).collect()
    }

    /// Fails the partition while its topic is repaired. FAILED tells the coordinator that this
    /// partition sends nothing more, so that it may delete or truncate the topic. That is true
    /// here, because the partition has drained: all its responses have arrived.
    fn wait_for_repair(&mut self, now: &Now<'_, T>) -> Effects<T> {
        let Some(destination_topic_id) = self.desired.and_then(|desired| desired.recreating) else {
            return Vec::new();
        };

        let recorded = now.recorded.value();
        let written = divergence(recorded)
            .is_some_and(|divergence| divergence.destination_topic_id == destination_topic_id);

        let facts = match now.on_divergence {
            OnDivergence::Truncate => WAITS_FOR_TRUNCATION,
            OnDivergence::Fail | OnDivergence::Recreate => WAITS_FOR_RECREATION,
        };
        let reason = match recorded.reason.as_deref() {
            Some(recorded_reason) if written => recorded_reason.clone(),
            _ => Reason::new(Code::AwaitsRepair, facts),
        };

        // The offset -1 says that this partition waits for the repair without differing itself.
        let write = (!written).then(|| {
            Effect::Write(PartitionWrite {
                divergence: Some(Divergence {
                    destination_topic_id,
                    offset: -1,
                }),
                ..write_failed(&reason, None)
            })
        });

        self.state = State::Failed(Failure {
            reason,
            recovery: Recovery::Operator,
            written,
        });
        [Effect::EndWork].into_iter().chain(write).collect()
    }

    // ---- stops

    /// Begins the stop, now that the state topic has STOPPING from this owner or an earlier one.
    fn begin_stop(&mut self, now: &Now<'_, T>) -> Effects<T> {
        let recorded = now.recorded.value();
        let before = recorded.previous_state;

        // Both values describe the state before the stop, so they are computed first. The missing
        // records are counted from the end offsets, which is misleading if the logs may have
        // diverged at an unknown offset.
        let give_up_reason = self.give_up_reason(now);
        let may_count_missing = before != PartitionState::Failed
            || self.knows_recorded_failure()
            || self.differs_from.is_some();

        let has_fillers = recorded.fill_stage.needs_cleaner();
        let is_aligned = now.machine.is_positioned() && now.is_held() && !has_fillers;
        // Whether the source is down plays no part here, because only a request made during the
        // stop can show that. But the last records are not copied into a log that has fillers which
        // consumers can see.
        let may_catch_up = recorded.fill_stage == FillStage::None;
        self.state = self
            .state
            .stopping(before, is_aligned, may_catch_up, now.time);

        // Either stop where the copy is, or copy the last records. A machine that is idle, as under
        // a new owner, must first find the end of the log.
        let mut effects = if !self.state.copies() {
            let mut effects = vec![Effect::LeaveBehind(give_up_reason), Effect::StandStill];
            effects.extend(may_count_missing.then_some(Effect::CountMissing));
            effects
        } else if now.machine.is_idle() {
            vec![Effect::CatchUp, self.replace_machine(Effect::Restart)]
        } else {
            vec![Effect::CatchUp, Effect::Copy, Effect::Append]
        };
        effects.push(Effect::Advance);
        effects
    }

    /// The reason to give if the stop cannot copy the last records.
    fn give_up_reason(&self, now: &Now<'_, T>) -> GiveUpReason {
        let recorded = now.recorded.value();
        match (self.state.failure(), recorded.previous_state) {
            (Some(failure), _) => {
                GiveUpReason::Halted(format!("the partition was FAILED: {}", failure.reason))
            }
            (None, PartitionState::LogTruncation) => GiveUpReason::NeverMirroring,
            (None, _) if recorded.fill_stage == FillStage::Gap => {
                GiveUpReason::Other("the partition was filling a gap".to_owned())
            }
            (
                None,
                before
                @ (PartitionState::Pausing | PartitionState::Paused | PartitionState::Failed),
            ) => GiveUpReason::Halted(format!("the partition was {before}")),
            (None, before) => GiveUpReason::Other(format!("the partition was {before}")),
        }
    }

    /// False if this owner does not know why the partition was FAILED before the stop. An earlier
    /// owner's failure was overwritten by STOPPING in the state topic, and may have been a
    /// divergence of the logs.
    fn knows_recorded_failure(&self) -> bool {
        match &self.state {
            State::Unknown
            | State::Draining {
                after: After::AwaitRepair,
                ..
            } => false,
            State::Failed(failure) => failure.written,
            _ => true,
        }
    }

    /// Asks the stop for its next task, and turns that into effects.
    fn continue_stop(&mut self, inputs: &StopInputs<T>) -> Effects<T> {
        let task = self.state.stop_mut().map(|stop| stop.next(inputs));
        let effect = match task.unwrap_or(Task::Wait) {
            Task::Wait => return Vec::new(),
            Task::GiveUp => {
                let limit = source_liveness::RECORDS;
                return self.stop_after_error(format!(
                    "the source is reachable, but sent no records for {limit:?}"
                ));
            }
            Task::StandStill => Effect::StandStill,
            Task::AskEnds => Effect::ReadSourceEnds,
            Task::AskUndecided(range) => Effect::ReadUndecided(range),
            Task::Resume => self.replace_machine(Effect::Restart),
            Task::Barrier => Effect::Barrier,
            Task::Report {
                end,
                no_late_appends,
            } => Effect::Report(Report::Stopped {
                end,
                no_late_appends,
            }),
            Task::Write { end } => Effect::WriteStopped(end),
        };
        vec![effect, Effect::Advance]
    }

    /// Continues a stop after an error. The append machine is replaced, so the stop reads the end
    /// of the log again before it writes anything.
    fn stop_after_error(&mut self, reason: String) -> Effects<T> {
        let mut effects = vec![self.replace_machine(Effect::EndWork), Effect::CountMissing];
        effects.extend(self.give_up(GiveUpReason::Other(reason)));
        effects
    }

    /// Continues the stop without the last records, because clients are waiting for the topic. This
    /// deletes nothing: the records remain on the source, which `LeaveBehind` reports to the
    /// operator. Removing them there takes a repair, and so the gate.
    fn give_up(&mut self, give_up_reason: GiveUpReason) -> Effects<T> {
        let Some(stop) = self.state.stop_mut() else {
            return Vec::new();
        };
        *stop = Stop::Drain;
        vec![
            Effect::LeaveBehind(give_up_reason),
            Effect::StandStill,
            Effect::Advance,
        ]
    }
}

fn write<T>(state: PartitionState) -> Effect<T> {
    Effect::Write(write_state(state))
}

fn write_without_attempts<T>(state: PartitionState) -> Effect<T> {
    Effect::Write(PartitionWrite {
        retry_attempt: Some(0),
        ..write_state(state)
    })
}

impl<T> Lifecycle<T> {
    /// Lets a stop that has written its epoch barrier write another one. The stop goes back to its
    /// `Drain` step, so that the same conditions are checked as for the first. A bulk fill needs
    /// this to close its last segment. It is the only change of the state outside of `on`.
    pub fn allow_another_barrier(&mut self) {
        if let State::Stopping {
            stop: stop @ Stop::Replicate { .. },
            ..
        } = &mut self.state
        {
            *stop = Stop::Drain;
        }
    }
}

#[cfg(any(test, feature = "testing"))]
impl<T> Lifecycle<T> {
    /// For tests that begin in the middle of a partition's work.
    pub fn set_state(&mut self, state: State<T>) {
        self.state = state;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::append::{AppendConfig, AppendMachine};
    use crate::partition::Recorded;
    use crate::partition::retry::RetryPolicy;

    use crate::state_topic::values::PartitionValue;
    use crate::topics::desired::TopicEntry;
    use crate::types::{ProducerId, TopicId, TopicPartition};

    /// Handles an event at second 10 in `state`. Returns the state that operators would see, and
    /// the effects.
    fn on(
        state: State<Duration>,
        recorded_state: PartitionState,
        event: Event<Duration>,
    ) -> (PartitionState, Effects<Duration>) {
        let mut recorded = Recorded::default();
        recorded.read(PartitionValue {
            state: recorded_state,
            previous_state: PartitionState::Failed,
            ..PartitionValue::default()
        });
        let topic = TopicEntry {
            partitions: 1,
            source_topic_id: TopicId([1; 16]),
            destination_topic_id: TopicId([2; 16]),
            gate: TopicGate::Unheld,
            shared: Vec::new(),
            refused: None,
            failed_at: Vec::new(),
        };
        let second = Duration::from_secs(1);
        let now = Now {
            time: second * 10,
            mirror: "m",
            name: &TopicPartition::new("t", 0),
            retry: &RetryPolicy {
                initial: second,
                max: second,
                max_attempts: 3,
            },
            on_divergence: OnDivergence::Fail,
            recorded: &recorded,
            machine: &AppendMachine::new(AppendConfig::new(ProducerId(7))),
            topic: Some(&topic),
            destination_topic_id: topic.destination_topic_id,
            is_failure_outdated: false,
            may_start: true,
            fills_in_bulk: false,
        };
        let mut lifecycle = Lifecycle::new(0.5);
        lifecycle.set_state(state);
        let effects = lifecycle.on(event, &now);
        (lifecycle.state().state(recorded_state), effects)
    }

    fn copying() -> State<Duration> {
        State::aligning().copying()
    }

    fn retried_at(seconds: u64) -> State<Duration> {
        State::Failed(Failure {
            reason: Reason::without_code("broken"),
            recovery: Recovery::Retry(Duration::from_secs(seconds)),
            written: true,
        })
    }

    fn error(cause: Cause) -> Event<Duration> {
        Event::Error {
            kind: "refused",
            reason: Reason::without_code("broken"),
            cause,
        }
    }

    #[test]
    fn each_event_yields_the_expected_state_and_effects() {
        use Effect::{Advance, Release, Restart, StandStill};
        use PartitionState::{Failed, LogTruncation, Mirroring, Paused, Pausing, Unknown};
        let leaving = || copying().draining(After::Leave);
        let pausing = || copying().draining(After::Pause);
        let assigned = Event::Assigned { is_replaced: false };
        // The state, the recorded state and the event; then the shown state and the effects.
        for (state, recorded, event, shown, effects) in [
            (
                State::Unknown,
                Unknown,
                Event::Reconcile,
                Unknown,
                vec![write(LogTruncation)],
            ),
            (
                State::Unknown,
                Mirroring,
                Event::Reconcile,
                LogTruncation,
                vec![Restart],
            ),
            (
                copying(),
                Pausing,
                Event::Reconcile,
                Pausing,
                vec![StandStill, Advance],
            ),
            (
                pausing(),
                Pausing,
                Event::Drained,
                Pausing,
                vec![write(Paused)],
            ),
            (
                copying(),
                Mirroring,
                Event::Revoked,
                Mirroring,
                vec![StandStill, Advance],
            ),
            (leaving(), Pausing, Event::Reconcile, Pausing, vec![]),
            (
                leaving(),
                Mirroring,
                error(Cause::Permanent),
                Mirroring,
                vec![Advance],
            ),
            (
                leaving(),
                Mirroring,
                Event::Drained,
                Mirroring,
                vec![Release],
            ),
            (leaving(), Mirroring, assigned, Unknown, vec![Effect::Copy]),
            (
                retried_at(10),
                Failed,
                Event::RetryDue,
                LogTruncation,
                vec![Restart],
            ),
            (retried_at(11), Failed, Event::RetryDue, Failed, vec![]),
            (retried_at(11), Failed, Event::Reconcile, Failed, vec![]),
            (
                retried_at(9),
                Failed,
                Event::Reconcile,
                Failed,
                vec![Effect::RetryAt(Duration::from_secs(9))],
            ),
            (copying(), Mirroring, Event::RetryDue, Mirroring, vec![]),
            (
                copying(),
                Mirroring,
                Event::TakeoverEnded,
                Mirroring,
                vec![Restart],
            ),
            (
                pausing(),
                Pausing,
                Event::TakeoverEnded,
                Pausing,
                vec![Effect::EndWork, Advance],
            ),
            (
                copying(),
                Mirroring,
                Event::GiveUp(GiveUpReason::SourceGone),
                Mirroring,
                vec![],
            ),
        ] {
            let case = format!("{state:?} {event:?}");
            assert_eq!(on(state, recorded, event), (shown, effects), "{case}");
        }
    }

    /// The failure may have been a divergence, and a diverged log can be longer than its source and
    /// still be missing records. A count from the end offsets would then mislead.
    #[test]
    fn stopping_a_failed_partition_counts_missing_records_only_if_the_cause_is_known() {
        let waiting_for_repair = State::Failed(Failure {
            reason: Reason::new(Code::AwaitsRepair, WAITS_FOR_RECREATION),
            recovery: Recovery::Operator,
            written: false,
        });
        for (state, counts) in [
            (retried_at(11), true),
            (State::Unknown, false),
            (State::Unknown.draining(After::AwaitRepair), false),
            (waiting_for_repair, false),
        ] {
            let case = format!("{state:?}");
            let (_, effects) = on(state, PartitionState::Stopping, Event::Reconcile);
            assert!(
                matches!(effects[0], Effect::LeaveBehind(_)),
                "{case}: {effects:?}"
            );
            assert_eq!(effects.contains(&Effect::CountMissing), counts, "{case}");
        }
    }

    #[test]
    fn a_partition_stops_mirroring_before_its_failure_is_written() {
        // The cause, the written number of attempts, and the second of the retry.
        for (cause, attempts, retry_at) in [
            (Cause::Retriable, Some(1), Some(11)),
            (Cause::Permanent, Some(-1), None),
            (Cause::Diverged { offset: 5 }, Some(-1), None),
            (
                Cause::Topic {
                    is_permanent: false,
                },
                None,
                None,
            ),
        ] {
            let (shown, effects) = on(copying(), PartitionState::Mirroring, error(cause));
            assert_eq!(
                (shown, &effects[0]),
                (PartitionState::Failed, &Effect::EndWork)
            );
            let written = effects.iter().find_map(|effect| match effect {
                Effect::Write(write) => write.retry_attempt,
                _ => None,
            });
            let retry = effects.iter().find_map(|effect| match effect {
                Effect::RetryAt(at) => Some(at.as_secs()),
                _ => None,
            });
            assert_eq!((written, retry), (attempts, retry_at), "{cause:?}");
        }
    }
}
