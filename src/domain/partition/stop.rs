//! The steps of a stop, which takes a mirrored partition to STOPPED so that applications can write
//! to it: copy the last records, await the last responses, write the epoch barrier, and wait for
//! its replication. `Stop::next` returns the next task, and the caller runs it.
//!
//! If no append can be late (`late.rs`), the step `Barrier` writes nothing, and only checks where
//! the log ends.
//!
//! ```text
//! CatchUp ──► AskUndecided ──► CatchUp ──► Drain ──► Barrier ──► Replicate ──► End
//!    └────────────────────────────────────▲            └──► BarrierRejected ───▲
//! ```

use std::ops::{Add, Range};
use std::time::Duration;

use super::logs::SourceEnds;
use super::undecided::Undecided;
use crate::failover::source_liveness;

/// The backoff before a request to an unresponsive source is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A point in time.
pub trait TimePoint: Copy + Ord + Add<Duration, Output = Self> {}

impl<T: Copy + Ord + Add<Duration, Output = T>> TimePoint for T {}

/// A step of a stop. `T` is a point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stop<T> {
    /// The last records are copied.
    CatchUp(CatchUp<T>),
    /// All records below the last stable offset are copied. Once no request to the destination is
    /// in flight, the source is asked for the transactions above that offset.
    AskUndecided {
        /// The source had undecided offsets up to this one, exclusive.
        end: i64,
        /// When all records below the last stable offset had been copied.
        since: T,
        /// The source is not asked before this time; `None` while it is being asked.
        ask_at: Option<T>,
    },
    /// Nothing more is fetched or sent, and the last responses are awaited.
    Drain,
    /// The epoch barrier is being written, or the end of the log is being checked.
    Barrier {
        /// Its offset; `None` until the end of the destination's log is known.
        offset: Option<i64>,
    },
    /// The destination has rejected the barrier, so the stop waits until no late append can arrive.
    BarrierRejected {
        /// The end of the destination's log, exclusive.
        end: i64,
        /// Appends of a process that mirrored the partition earlier can arrive until this time.
        until: T,
    },
    /// The barrier is written, but not replicated yet.
    Replicate {
        /// The next offset after the barrier.
        end: i64,
    },
    /// STOPPED is being written.
    End {
        /// The end of the destination's log, exclusive.
        end: i64,
    },
}

/// The state of the step that copies the last records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatchUp<T> {
    /// The last offsets to copy.
    pub goal: Goal,
    /// The source is not asked where its log ends before this time; `None` while it is being asked.
    ask_at: Option<T>,
    starved: Option<Starvation<T>>,
}

/// A period in which the partition waits only for records from the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Starvation<T> {
    since: T,
    /// The end of the destination's log. If it moves, records have arrived, and the period starts
    /// again.
    copied: i64,
}

/// The last offsets to copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Goal {
    /// The source has not reported its end offsets yet.
    Unknown,
    /// All offsets below the last stable offset that the source reported.
    Decided(SourceEnds),
    /// The offsets after the last stable offset. Transactions that are still open are treated as
    /// aborted, so their records are not copied.
    Undecided(Undecided),
}

/// The facts that decide the next task.
#[derive(Clone, Copy, Debug)]
pub struct StopInputs<T> {
    /// The current time.
    pub now: T,
    /// The next offset after the last acknowledged record.
    pub copied: i64,
    /// The end of the destination's log, if the `AppendMachine`, which writes the batches, is ready
    /// to write there.
    pub cursor: Option<i64>,
    /// The `AppendMachine` knows where the destination's log ends.
    pub is_positioned: bool,
    /// No request to the destination is in flight.
    pub is_silent: bool,
    /// The partition is waiting for nothing but records from the source.
    pub lacks_records: bool,
    /// The source has not responded for longer than a fetch can wait.
    pub source_is_silent: bool,
    /// The destination's high watermark.
    pub high_watermark: Option<i64>,
    /// This process certainly still has the partition assigned. An epoch barrier has no sequence
    /// number, so the broker could not reject one from a process that has lost the partition.
    pub may_decide: bool,
    /// The destination topic has not been replaced by another of the same name. A replaced topic
    /// needs no barrier, because truemirror writes nothing to it.
    pub is_same_topic: bool,
    /// The state topic has STOPPING, and no write of the partition's state is waiting or in flight.
    pub may_write: bool,
}

impl<T> StopInputs<T> {
    /// The end of the records that no election can remove. With acks=1 an acknowledged record can
    /// still be lost.
    fn replicated(&self) -> i64 {
        self.copied.min(self.high_watermark.unwrap_or(0))
    }
}

/// The next task of a stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    /// Do nothing until a response arrives or the caller's periodic timer fires.
    Wait,
    /// Ask the source where its log ends.
    AskEnds,
    /// Cease fetching records, sending them and filling empty offsets.
    StandStill,
    /// Ask the source for its undecided offsets in this range.
    AskUndecided(Range<i64>),
    /// Give up on the last records, because the source sends none.
    GiveUp,
    /// Ask the destination where its log ends. The source no longer matters.
    Resume,
    /// Write an epoch barrier if a late append is still possible. Otherwise only check where the
    /// log ends.
    Barrier,
    /// The partition is stopped. Report it.
    Report {
        /// The end of the destination's log, exclusive.
        end: i64,
        /// True if no late append can land.
        no_late_appends: bool,
    },
    /// Write STOPPED.
    Write {
        /// The end of the destination's log, exclusive.
        end: i64,
    },
}

impl<T: TimePoint> Stop<T> {
    /// Returns the first step. A partition that was not being copied does not catch up, and stops
    /// where it is.
    pub fn begin(was_copied: bool, now: T) -> Self {
        if was_copied {
            Self::catch_up(Goal::Unknown, now)
        } else {
            Self::Drain
        }
    }

    /// Returns the step that copies records up to `goal`.
    pub fn catch_up(goal: Goal, now: T) -> Self {
        Self::CatchUp(CatchUp {
            goal,
            ask_at: Some(now),
            starved: None,
        })
    }

    /// Takes the steps that are due, up to the next task. Call it again after the task.
    pub fn next(&mut self, inputs: &StopInputs<T>) -> Task {
        let now = inputs.now;
        match self {
            Self::CatchUp(catch_up) => {
                let Some(source_end) = catch_up.goal.reached(inputs.replicated()) else {
                    let task = catch_up.wait(inputs);
                    if task == Task::GiveUp {
                        *self = Self::Drain;
                    }
                    return task;
                };

                let has_undecided_offsets = inputs.replicated() < source_end;
                *self = if has_undecided_offsets {
                    Self::AskUndecided {
                        end: source_end,
                        since: now,
                        ask_at: Some(now),
                    }
                } else {
                    Self::Drain
                };
                Task::StandStill
            }
            Self::AskUndecided { end, ask_at, .. } => {
                if !inputs.is_silent || ask_at.is_none_or(|at| at > now) {
                    return Task::Wait;
                }

                if inputs.copied >= *end {
                    if inputs.replicated() < *end {
                        return Task::Wait;
                    }
                    *self = Self::Drain;
                    return self.next(inputs);
                }

                *ask_at = None;
                Task::AskUndecided(inputs.copied..*end)
            }
            // The barrier invalidates no request of this process, because all responses have
            // arrived. `may_decide` ensures that it does not shut out a process that has since been
            // assigned the partition either.
            Self::Drain if inputs.is_silent && inputs.may_decide => match inputs.cursor {
                None if inputs.is_same_topic => {
                    *self = Self::Barrier { offset: None };
                    Task::Resume
                }
                cursor => self.begin_barrier(cursor.unwrap_or(inputs.copied), inputs),
            },
            Self::Barrier { offset: None } if inputs.is_silent && inputs.may_decide => {
                match inputs.cursor {
                    Some(cursor) => self.begin_barrier(cursor, inputs),
                    None => Task::Wait,
                }
            }
            Self::BarrierRejected { end, until } if *until <= now => {
                let end = *end;
                self.end(end, false)
            }
            Self::Replicate { end } if inputs.high_watermark >= Some(*end) => {
                let end = *end;
                self.end(end, true)
            }
            // STOPPED is written again for as long as the state topic has STOPPING, because the
            // write may have been rejected when another process wrote concurrently.
            Self::End { end } if inputs.may_write => Task::Write { end: *end },
            Self::Drain
            | Self::Barrier { .. }
            | Self::BarrierRejected { .. }
            | Self::Replicate { .. }
            | Self::End { .. } => Task::Wait,
        }
    }

    fn begin_barrier(&mut self, offset: i64, inputs: &StopInputs<T>) -> Task {
        // truemirror has written nothing to a replaced topic, and must not begin with a barrier.
        if !inputs.is_same_topic {
            return self.end(offset, false);
        }
        *self = Self::Barrier {
            offset: Some(offset),
        };
        Task::Barrier
    }

    fn end(&mut self, end: i64, no_late_appends: bool) -> Task {
        *self = Self::End { end };
        Task::Report {
            end,
            no_late_appends,
        }
    }

    /// True if the partition fetches and appends.
    pub fn copies(&self) -> bool {
        matches!(self, Self::CatchUp(_))
    }

    /// True in the final steps, which need only the end of the destination's log, and no longer the
    /// source.
    pub fn is_last(&self) -> bool {
        matches!(
            self,
            Self::Barrier { .. }
                | Self::BarrierRejected { .. }
                | Self::Replicate { .. }
                | Self::End { .. }
        )
    }

    /// The source's records after its last stable offset, while they are being copied.
    pub fn undecided(&self) -> Option<&Undecided> {
        match self {
            Self::CatchUp(CatchUp {
                goal: Goal::Undecided(undecided),
                ..
            }) => Some(undecided),
            _ => None,
        }
    }

    /// Called when the source has reported its end offsets. They become the goal only if the end of
    /// the destination's log is already known, because the goal must not be older than that. Until
    /// then, the response only shows that the source is reachable.
    pub fn source_answered(&mut self, ends: SourceEnds, is_positioned: bool, now: T) {
        if let Self::CatchUp(catch_up) = self {
            catch_up.ask_at = Some(now);
            if catch_up.goal == Goal::Unknown && is_positioned {
                catch_up.goal = Goal::Decided(ends);
            }
        }
    }

    /// Called when the source did not respond to the last request. Schedules a retry.
    pub fn source_was_silent(&mut self, now: T) {
        match self {
            Self::CatchUp(CatchUp { ask_at, .. }) | Self::AskUndecided { ask_at, .. } => {
                *ask_at = Some(now + RETRY_PAUSE);
            }
            _ => {}
        }
    }

    /// Called when the end of the destination's log was read again. The barrier may not have been
    /// appended, so the `Barrier` step starts over.
    pub fn resumed(&mut self) {
        if let Self::Barrier { offset } = self {
            *offset = None;
        }
    }

    /// Called when the destination has acknowledged all offsets below `end`. If they include the
    /// barrier, the stop goes on to wait for its replication.
    pub fn acknowledged(&mut self, end: i64) {
        if let Self::Barrier {
            offset: Some(offset),
        } = self
            && *offset < end
        {
            *self = Self::Replicate { end };
        }
    }

    /// Called when the `AppendMachine` has nothing left to do, and the log ends at `end`. If that
    /// is where the barrier would have gone, none was needed, and the machine has only checked the
    /// log. The stop then goes on as well.
    pub fn checked(&mut self, end: i64) {
        if *self == (Self::Barrier { offset: Some(end) }) {
            *self = Self::Replicate { end };
        }
    }
}

impl Goal {
    /// Returns the end of the source's log if `copied` has reached this goal, and `None` otherwise.
    /// Undecided offsets can lie between the goal and that end.
    fn reached(&self, copied: i64) -> Option<i64> {
        let (goal_end, source_end) = match self {
            Self::Unknown => return None,
            Self::Decided(ends) => (ends.last_stable_offset, ends.high_watermark),
            Self::Undecided(undecided) => (undecided.end_offset, undecided.end_offset),
        };
        (copied >= goal_end).then_some(source_end)
    }
}

impl<T: TimePoint> CatchUp<T> {
    /// True while the source is being asked where its log ends.
    #[cfg(any(test, feature = "testing"))]
    pub fn is_asked(&self) -> bool {
        self.ask_at.is_none()
    }

    /// Returns the next task while the goal is not reached. While the destination is slow, nothing
    /// is fetched for the partition, so no response of the source is seen either. That does not
    /// mean that the source is unreachable, so it is first probed with a request for its end
    /// offsets.
    fn wait(&mut self, inputs: &StopInputs<T>) -> Task {
        let StopInputs { now, copied, .. } = *inputs;

        let is_starved = inputs.lacks_records && self.goal.reached(copied).is_none();
        let ongoing = self
            .starved
            .filter(|starvation| starvation.copied == copied);
        self.starved = is_starved.then(|| ongoing.unwrap_or(Starvation { since: now, copied }));
        // The source has sent none of the outstanding records within the limit. The stop gives up
        // on them, because clients are waiting for the topic.
        if let Some(starvation) = self.starved
            && starvation.since + source_liveness::RECORDS < now
        {
            return Task::GiveUp;
        }

        let lacks_goal = self.goal == Goal::Unknown && inputs.is_positioned;
        let may_ask = self.ask_at.is_some_and(|at| at <= now);
        if may_ask && (lacks_goal || inputs.source_is_silent) {
            self.ask_at = None;
            return Task::AskEnds;
        }
        Task::Wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::Hidden;
    use crate::types::ProducerId;

    type Change = fn(&mut StopInputs<Duration>);

    fn ends(last_stable_offset: i64, high_watermark: i64) -> SourceEnds {
        SourceEnds {
            last_stable_offset,
            high_watermark,
        }
    }

    /// A copy that ends at offset 10. Both clusters are responding, and no request is in flight.
    fn quiet() -> StopInputs<Duration> {
        StopInputs {
            now: Duration::from_secs(100),
            copied: 10,
            cursor: Some(10),
            is_positioned: true,
            is_silent: true,
            lacks_records: false,
            source_is_silent: false,
            high_watermark: Some(10),
            may_decide: true,
            is_same_topic: true,
            may_write: true,
        }
    }

    fn catch_up(goal: Goal) -> Stop<Duration> {
        Stop::catch_up(goal, Duration::ZERO)
    }

    #[test]
    fn stopping_copies_all_source_records_before_it_bumps_the_producer_epoch() {
        let mut inputs = quiet();
        let mut stop = Stop::begin(true, inputs.now);
        assert_eq!(stop.next(&inputs), Task::AskEnds);
        assert_eq!(stop.next(&inputs), Task::Wait, "asked once");
        stop.source_answered(ends(20, 25), true, inputs.now);
        assert_eq!(stop.next(&inputs), Task::Wait);
        inputs.copied = 20;
        assert_eq!(stop.next(&inputs), Task::Wait, "not replicated");
        inputs.high_watermark = Some(20);
        assert_eq!(stop.next(&inputs), Task::StandStill);
        assert_eq!(stop.next(&inputs), Task::AskUndecided(20..25));
        assert_eq!(stop.next(&inputs), Task::Wait, "asked once");
        let undecided = Undecided {
            end_offset: 25,
            hidden: vec![Hidden {
                producer_id: ProducerId(1),
                first_offset: 20,
                end_offset: None,
            }],
        };
        stop = Stop::catch_up(Goal::Undecided(undecided), inputs.now);
        assert!(stop.undecided().is_some());
        assert_eq!(stop.next(&inputs), Task::Wait);
        inputs.copied = 25;
        inputs.cursor = Some(25);
        inputs.high_watermark = Some(25);
        assert_eq!(stop.next(&inputs), Task::StandStill);
        assert_eq!(stop.next(&inputs), Task::Barrier);
        assert_eq!(stop.next(&inputs), Task::Wait, "written once");
        // The acknowledgement of the last records can come late, and must not count as that of the
        // barrier.
        stop.acknowledged(25);
        assert_eq!(stop, Stop::Barrier { offset: Some(25) });
        stop.acknowledged(26);
        assert_eq!(stop.next(&inputs), Task::Wait, "not replicated");
        inputs.high_watermark = Some(26);
        let end = 26;
        let no_late_appends = true;
        assert_eq!(
            stop.next(&inputs),
            Task::Report {
                end,
                no_late_appends
            }
        );
        assert_eq!(stop.next(&inputs), Task::Write { end });
    }

    #[test]
    fn each_step_of_stopping_a_partition_yields_the_expected_task() {
        let decided = || Goal::Decided(ends(50, 50));
        let ask_undecided = |ask_at| Stop::AskUndecided {
            end: 15,
            since: Duration::ZERO,
            ask_at,
        };
        let now = quiet().now;
        let rejected = |until| Stop::BarrierRejected { end: 10, until };
        let report = |no_late_appends| Task::Report {
            end: 10,
            no_late_appends,
        };
        let table: [(Stop<Duration>, Change, Task); 23] = [
            // The source's end offsets are read only after the end of the destination's log is
            // known.
            (catch_up(Goal::Unknown), |_| {}, Task::AskEnds),
            (
                catch_up(Goal::Unknown),
                |s| s.is_positioned = false,
                Task::Wait,
            ),
            // An unresponsive source is probed.
            (catch_up(decided()), |_| {}, Task::Wait),
            (
                catch_up(decided()),
                |s| s.source_is_silent = true,
                Task::AskEnds,
            ),
            // The decided records are copied, and no record follows them.
            (
                catch_up(Goal::Decided(ends(10, 10))),
                |_| {},
                Task::StandStill,
            ),
            (ask_undecided(Some(now)), |_| {}, Task::AskUndecided(10..15)),
            (
                ask_undecided(Some(now)),
                |s| s.is_silent = false,
                Task::Wait,
            ),
            (ask_undecided(Some(now * 2)), |_| {}, Task::Wait),
            (ask_undecided(None), |_| {}, Task::Wait),
            (ask_undecided(Some(now)), |s| s.copied = 15, Task::Wait),
            (
                ask_undecided(Some(now)),
                |s| (s.copied, s.high_watermark) = (15, Some(15)),
                Task::Barrier,
            ),
            (Stop::Drain, |_| {}, Task::Barrier),
            (Stop::Drain, |s| s.is_silent = false, Task::Wait),
            (Stop::Drain, |s| s.may_decide = false, Task::Wait),
            (Stop::Drain, |s| s.cursor = None, Task::Resume),
            (Stop::Drain, |s| s.is_same_topic = false, report(false)),
            (
                Stop::Barrier { offset: None },
                |s| s.cursor = None,
                Task::Wait,
            ),
            (
                Stop::Barrier { offset: None },
                |s| s.may_decide = false,
                Task::Wait,
            ),
            (Stop::Barrier { offset: None }, |_| {}, Task::Barrier),
            (rejected(now), |_| {}, report(false)),
            (rejected(now * 2), |_| {}, Task::Wait),
            (Stop::Replicate { end: 10 }, |_| {}, report(true)),
            // A write of STOPPED is in flight.
            (Stop::End { end: 10 }, |s| s.may_write = false, Task::Wait),
        ];
        for (mut stop, change, wanted) in table {
            let mut inputs = quiet();
            let before = stop.clone();
            change(&mut inputs);
            assert_eq!(stop.next(&inputs), wanted, "{before:?} {inputs:?}");
        }
    }

    #[test]
    fn stopping_gives_up_on_the_last_records_only_if_none_arrives_within_the_timeout() {
        for (copied_meanwhile, wanted) in [(10, Task::GiveUp), (11, Task::Wait)] {
            let mut inputs = StopInputs {
                lacks_records: true,
                ..quiet()
            };
            let mut stop = catch_up(Goal::Decided(ends(50, 50)));
            assert_eq!(stop.next(&inputs), Task::Wait);
            inputs.now += source_liveness::RECORDS;
            inputs.copied = copied_meanwhile;
            assert_eq!(stop.next(&inputs), Task::Wait);
            inputs.now += Duration::from_secs(1);
            assert_eq!(stop.next(&inputs), wanted);
        }
    }

    #[test]
    fn stopping_without_a_control_record_ends_at_the_verified_log_end_offset() {
        let mut stop = Stop::Drain;
        assert_eq!(stop.next(&quiet()), Task::Barrier);
        stop.checked(9);
        assert_eq!(stop.next(&quiet()), Task::Wait);
        stop.checked(10);
        let end = 10;
        let no_late_appends = true;
        assert_eq!(
            stop.next(&quiet()),
            Task::Report {
                end,
                no_late_appends
            }
        );
    }

    #[test]
    fn the_epoch_bumping_control_record_is_resent_after_the_log_end_offset_is_reread() {
        let mut stop = Stop::Barrier { offset: Some(10) };
        assert_eq!(stop.next(&quiet()), Task::Wait);
        stop.resumed();
        assert_eq!(stop.next(&quiet()), Task::Barrier);
    }
}
