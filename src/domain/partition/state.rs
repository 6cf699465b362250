//! The in-memory states of a mirrored partition, and `State::next`, which picks the next step from
//! the state recorded in the state topic towards the state that the operator desires. The caller
//! takes the step.

use std::time::Duration;

use super::beginning::LeadIn;
use super::failure::{Failure, Recovery};
use super::stop::{Stop, TimePoint};
use super::waits::{HeldBack, Incomparable, Trim};
use crate::state_topic::state::{DesiredState, PartitionState};

/// If a new leader of the source takes longer than this to confirm that it has the copied records,
/// EPOCH_FENCING is written to the state topic.
const FENCING_LASTS: Duration = Duration::from_secs(1);

/// The state of a partition in its owner. `T` is a point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State<T> {
    /// The process has not begun anything yet. It must know the state in the state topic first.
    Unknown,
    /// The process does nothing for the partition until operators want something, or until the
    /// state topic has a new state.
    Resting,
    /// The source and destination logs are compared before the first record is copied.
    Aligning {
        /// The destination has no record that a consumer could have read.
        unread: bool,
        /// The lead-in, which is filled first, and then removed.
        lead_in: Option<LeadIn<T>>,
        /// Why both logs cannot be compared now.
        incomparable: Option<Incomparable<T>>,
        /// The state of the DeleteRecords request that advances the destination's log start offset.
        trim: Trim<T>,
    },
    /// Records are copied.
    Copying {
        /// Open transactions of the source hold the partition back.
        held_back: Option<HeldBack<T>>,
        /// Why both logs cannot be compared now.
        incomparable: Option<Incomparable<T>>,
        /// The state of the DeleteRecords request, as in `Aligning`.
        trim: Trim<T>,
    },
    /// Nothing more is fetched or sent, and the last responses are awaited.
    Draining {
        /// What happens once the last responses have arrived.
        after: After,
        /// The state of the DeleteRecords request, as in `Aligning`.
        trim: Trim<T>,
    },
    /// Mirroring is ending, and the partition becomes writable.
    Stopping {
        /// The current step.
        stop: Stop<T>,
        /// The destination has nothing but the fillers of a partly filled lead-in. Consumers should
        /// not see them, so they are removed.
        only_lead_in: bool,
        /// Why both logs cannot be compared now.
        incomparable: Option<Incomparable<T>>,
        /// The state of the DeleteRecords request, as in `Aligning`.
        trim: Trim<T>,
    },
    /// Nothing is copied because of an error.
    Failed(Failure<T>),
}

/// What a `Draining` partition does once its last responses have arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum After {
    /// The partition is PAUSED.
    Pause,
    /// Another process takes the partition over.
    Leave,
    /// The partition becomes FAILED, so that the coordinator may repair its topic.
    AwaitRepair,
}

impl<T: TimePoint> State<T> {
    /// The first step of mirroring.
    pub fn aligning() -> Self {
        Self::Aligning {
            unread: false,
            lead_in: None,
            incomparable: None,
            trim: Trim::Idle,
        }
    }

    /// The state after both logs were found equal.
    pub fn copying(&self) -> Self {
        Self::Copying {
            held_back: None,
            incomparable: None,
            trim: self.trim(),
        }
    }

    /// Returns the `Draining` state, which awaits the responses to the requests in flight.
    pub fn draining(&self, after: After) -> Self {
        Self::Draining {
            after,
            trim: self.trim(),
        }
    }

    /// True if the partition goes to another process.
    pub fn leaves(&self) -> bool {
        matches!(
            self,
            Self::Draining {
                after: After::Leave,
                ..
            }
        )
    }

    /// True if the partition reads or writes logs.
    pub fn has_work(&self) -> bool {
        !matches!(self, Self::Unknown | Self::Resting | Self::Failed(_))
    }

    /// True if the partition compares both logs or copies records.
    pub fn works(&self) -> bool {
        matches!(self, Self::Aligning { .. }) || self.copies()
    }

    /// True if records are fetched and appended.
    pub fn copies(&self) -> bool {
        match self {
            Self::Copying { .. } => true,
            Self::Stopping { stop, .. } => stop.copies(),
            Self::Unknown
            | Self::Resting
            | Self::Aligning { .. }
            | Self::Draining { .. }
            | Self::Failed(_) => false,
        }
    }

    /// True if the next step depends on responses and on time, not on the desired state.
    pub fn goes_on(&self) -> bool {
        matches!(self, Self::Draining { .. } | Self::Stopping { .. })
    }

    /// The lead-in that is being filled and removed.
    pub fn lead_in(&self) -> Option<LeadIn<T>> {
        match self {
            Self::Aligning { lead_in, .. } => *lead_in,
            _ => None,
        }
    }

    /// The current step of a stop.
    pub fn stop(&self) -> Option<&Stop<T>> {
        match self {
            Self::Stopping { stop, .. } => Some(stop),
            _ => None,
        }
    }

    /// See [`State::stop`].
    pub fn stop_mut(&mut self) -> Option<&mut Stop<T>> {
        match self {
            Self::Stopping { stop, .. } => Some(stop),
            _ => None,
        }
    }

    /// The failure of a FAILED partition.
    pub fn failure(&self) -> Option<&Failure<T>> {
        match self {
            Self::Failed(failure) => Some(failure),
            _ => None,
        }
    }

    /// Returns the state to report, by the names of KIP-1279 (cluster mirroring). `recorded` is the
    /// state in the state topic.
    pub fn state(&self, recorded: PartitionState) -> PartitionState {
        match self {
            Self::Unknown => PartitionState::Unknown,
            Self::Resting
            | Self::Draining {
                after: After::Leave | After::AwaitRepair,
                ..
            } => recorded,
            Self::Aligning { .. } => PartitionState::LogTruncation,
            Self::Copying { .. }
                if matches!(
                    recorded,
                    PartitionState::EpochFencing | PartitionState::LogTruncation
                ) =>
            {
                recorded
            }
            Self::Copying { .. } => PartitionState::Mirroring,
            Self::Draining {
                after: After::Pause,
                ..
            } => PartitionState::Pausing,
            Self::Stopping { .. } => PartitionState::Stopping,
            Self::Failed(_) => PartitionState::Failed,
        }
    }

    /// Returns the state to write, if any, during a leader change on the source: EPOCH_FENCING if
    /// it is slow, and MIRRORING when it is over. `unconfirmed_since` is since when the new leader
    /// has failed to confirm that it has the copied records; `None` once it has.
    pub fn fencing(
        &self,
        recorded: PartitionState,
        unconfirmed_since: Option<T>,
        now: T,
    ) -> Option<PartitionState> {
        match (self, recorded, unconfirmed_since) {
            (Self::Copying { .. }, PartitionState::Mirroring, Some(since))
                if since + FENCING_LASTS < now =>
            {
                Some(PartitionState::EpochFencing)
            }
            (Self::Copying { .. }, PartitionState::EpochFencing, None) => {
                Some(PartitionState::Mirroring)
            }
            _ => None,
        }
    }

    /// Returns the state in which a stop begins. `before` is the recorded state before STOPPING.
    /// `is_aligned` says that the logs were compared and records may be appended to the
    /// destination, and `may_catch_up` that more records can arrive.
    pub fn stopping(
        &self,
        before: PartitionState,
        is_aligned: bool,
        may_catch_up: bool,
        now: T,
    ) -> Self {
        let (was_copied, only_lead_in) = match self {
            // A failed partition was not copying, so it stops where it is, without the last
            // records.
            Self::Failed(_) => (false, false),
            Self::Aligning {
                unread, lead_in, ..
            } if before == PartitionState::LogTruncation => (
                is_aligned && lead_in.is_none(),
                *unread && lead_in.is_some(),
            ),
            Self::Copying { .. } if before == PartitionState::LogTruncation => (is_aligned, false),
            _ => {
                let copied = [PartitionState::Mirroring, PartitionState::EpochFencing];
                (copied.contains(&before), false)
            }
        };

        Self::Stopping {
            stop: Stop::begin(was_copied && may_catch_up, now),
            only_lead_in,
            incomparable: self.incomparable().cloned(),
            trim: self.trim(),
        }
    }

    /// Decides the next step from the desired and the recorded state.
    pub fn next(&self, inputs: &Inputs) -> Next {
        use crate::state_topic::state::PartitionState as S;

        let works = matches!(self, Self::Aligning { .. } | Self::Copying { .. });
        match (inputs.desired, inputs.recorded) {
            (DesiredState::Stopped, S::Stopped) => Next::Rest,
            // A partition without a state cannot go to STOPPING directly, so it first gets the
            // initial state, LOG_TRUNCATION.
            (DesiredState::Stopped, S::Unknown) => Next::Write(S::LogTruncation),
            (_, S::Stopping) => Next::Stop,
            (DesiredState::Stopped, _) => Next::Write(S::Stopping),

            (_, S::Pausing) => Next::Pause,
            (DesiredState::Paused, S::Mirroring) => Next::Write(S::Pausing),
            (DesiredState::Paused, S::EpochFencing) => Next::Write(S::Mirroring),
            (DesiredState::Paused, _) => Next::Rest,

            (DesiredState::Mirroring, S::Failed) if inputs.topic_is_another => Next::Realign,
            // A retry is already under way, and will write its result to the state topic.
            (DesiredState::Mirroring, S::Failed) if matches!(self, Self::Aligning { .. }) => {
                Next::GoOn
            }
            // This applies even to a partition that is copying. A slow write of FAILED can reach
            // the state topic after its retry has succeeded, and only another retry writes
            // MIRRORING again.
            (DesiredState::Mirroring, S::Failed) => Next::Retry,
            (DesiredState::Mirroring, S::Paused) => Next::Write(S::Mirroring),
            (DesiredState::Mirroring, S::Unknown | S::Stopped) => Next::Write(S::LogTruncation),
            (DesiredState::Mirroring, S::LogTruncation | S::EpochFencing | S::Mirroring) => {
                match self {
                    _ if works => Next::GoOn,
                    Self::Failed(failure) if failure.written => Next::Start,
                    // The state topic does not have the failure yet.
                    Self::Failed(_) if !inputs.is_settled => Next::GoOn,
                    Self::Failed(failure) => match failure.recovery {
                        Recovery::Topic { is_permanent: true } => Next::WriteFailure,
                        Recovery::Topic { .. } => Next::GoOn,
                        Recovery::Retry(_) | Recovery::Operator => Next::Start,
                    },
                    _ => Next::Start,
                }
            }
        }
    }
}

/// The facts that decide the next step of a partition.
#[derive(Clone, Copy, Debug)]
pub struct Inputs {
    /// The desired state of the topic.
    pub desired: DesiredState,
    /// The state in the state topic.
    pub recorded: PartitionState,
    /// No write of the partition's state is waiting or in flight.
    pub is_settled: bool,
    /// The failure in the state topic is about an earlier destination topic of the same name.
    pub topic_is_another: bool,
}

/// The next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// The partition continues its work.
    GoOn,
    /// The partition does nothing until the desired state changes.
    Rest,
    /// Write this state. The next step follows when the state topic has it.
    Write(PartitionState),
    /// Write the partition's failure to the state topic.
    WriteFailure,
    /// The last records are copied, and the destination partition becomes an ordinary, writable
    /// one.
    Stop,
    /// Copying ends, and the last responses are awaited.
    Pause,
    /// The logs are compared as if the partition were new.
    Realign,
    /// The partition stays FAILED, and its retry is planned.
    Retry,
    /// The logs are compared, then records are copied.
    Start,
}

#[cfg(test)]
mod tests {
    use super::*;

    const DESIRED: [DesiredState; 3] = [
        DesiredState::Mirroring,
        DesiredState::Paused,
        DesiredState::Stopped,
    ];

    fn inputs(desired: DesiredState, recorded: PartitionState) -> Inputs {
        Inputs {
            desired,
            recorded,
            is_settled: true,
            topic_is_another: false,
        }
    }

    fn failed(recovery: Recovery<Duration>, written: bool) -> State<Duration> {
        State::Failed(Failure {
            reason: "broken".to_owned().into(),
            recovery,
            written,
        })
    }

    /// The state that follows a step when all goes well; `None` where the partition stays.
    fn follows(next: Next) -> Option<PartitionState> {
        use PartitionState as S;
        Some(match next {
            Next::GoOn | Next::Rest => return None,
            Next::Write(state) => state,
            Next::WriteFailure => S::Failed,
            Next::Stop => S::Stopped,
            Next::Pause => S::Paused,
            Next::Realign => S::LogTruncation,
            Next::Retry | Next::Start => S::Mirroring,
        })
    }

    #[test]
    fn every_state_leads_to_the_desired_state() {
        let current = State::<Duration>::Unknown;
        for desired in DESIRED {
            for first in [PartitionState::Unknown]
                .into_iter()
                .chain(PartitionState::ALL)
            {
                let mut state = first;
                let mut steps = 0;
                while state != desired.as_state() {
                    let Some(after) = follows(current.next(&inputs(desired, state))) else {
                        break;
                    };
                    state = after;
                    steps += 1;
                    assert!(steps < 6, "{first} does not become {desired:?}");
                }
                // A partition that is not copying anyway need not reach PAUSED.
                let rests = desired == DesiredState::Paused;
                assert!(
                    state == desired.as_state() || rests,
                    "{first} stays {state}"
                );
            }
        }
    }

    #[test]
    fn a_stopping_partition_keeps_stopping_even_if_the_desired_state_changes() {
        for desired in DESIRED {
            let next = State::<Duration>::aligning()
                .copying()
                .next(&inputs(desired, PartitionState::Stopping));
            assert_eq!(next, Next::Stop, "{desired:?}");
        }
    }

    #[test]
    fn mirroring_is_not_started_twice_and_a_failure_is_written_before_a_retry() {
        use PartitionState::{EpochFencing, Failed, LogTruncation, Mirroring};
        let retry = Recovery::Retry(Duration::from_secs(1));
        let topic = |is_permanent| Recovery::Topic { is_permanent };
        // The state, the step if no write is pending, the step otherwise, and whether a recorded
        // failure is retried.
        for (current, settled, unsettled, retries) in [
            (State::aligning(), Next::GoOn, Next::GoOn, false),
            (State::aligning().copying(), Next::GoOn, Next::GoOn, true),
            (State::Resting, Next::Start, Next::Start, true),
            (failed(retry, false), Next::Start, Next::GoOn, true),
            (failed(retry, true), Next::Start, Next::Start, true),
            (
                failed(topic(true), false),
                Next::WriteFailure,
                Next::GoOn,
                true,
            ),
            (failed(topic(true), true), Next::Start, Next::Start, true),
            (failed(topic(false), false), Next::GoOn, Next::GoOn, true),
        ] {
            for recorded in [LogTruncation, EpochFencing, Mirroring] {
                let inputs = inputs(DesiredState::Mirroring, recorded);
                assert_eq!(current.next(&inputs), settled, "{current:?}");
                let inputs = Inputs {
                    is_settled: false,
                    ..inputs
                };
                assert_eq!(current.next(&inputs), unsettled, "{current:?}");
            }
            let next = current.next(&inputs(DesiredState::Mirroring, Failed));
            assert_eq!(next == Next::Retry, retries, "{current:?}");
        }
    }

    #[test]
    fn only_a_slow_source_leader_change_is_recorded_as_epoch_fencing() {
        use PartitionState::{EpochFencing, Mirroring};
        let seconds = Duration::from_secs;
        for (current, recorded, since, written) in [
            (State::aligning().copying(), Mirroring, None, None),
            (
                State::aligning().copying(),
                Mirroring,
                Some(seconds(9)),
                None,
            ),
            (
                State::aligning().copying(),
                Mirroring,
                Some(seconds(8)),
                Some(EpochFencing),
            ),
            (
                State::aligning().copying(),
                EpochFencing,
                Some(seconds(8)),
                None,
            ),
            (
                State::aligning().copying(),
                EpochFencing,
                None,
                Some(Mirroring),
            ),
            (State::aligning(), Mirroring, Some(seconds(8)), None),
        ] {
            let found = current.fencing(recorded, since, seconds(10));
            assert_eq!(found, written, "{current:?} {recorded} {since:?}");
        }
    }

    #[test]
    fn only_a_partition_that_was_mirroring_catches_up_before_it_stops() {
        use PartitionState::{EpochFencing, Failed, LogTruncation, Mirroring, Paused};
        let lead_in = LeadIn {
            first_offset: 0,
            begun_at: Duration::ZERO,
            end_offset: 50,
        };
        let filling = |unread| State::Aligning {
            unread,
            lead_in: Some(lead_in),
            incomparable: None,
            trim: Trim::Idle,
        };
        // The state, the state before STOPPING, whether the last records are copied, and whether
        // the destination has only a lead-in.
        for (current, before, copies, only_lead_in) in [
            (State::aligning().copying(), Mirroring, true, false),
            (State::aligning().copying(), EpochFencing, true, false),
            // Another process has begun the stop, before the partition was reassigned.
            (State::Unknown, Mirroring, true, false),
            (State::Unknown, Paused, false, false),
            (State::Unknown, Failed, false, false),
            (State::Unknown, LogTruncation, false, false),
            (failed(Recovery::Operator, false), Mirroring, false, false),
            (State::aligning(), LogTruncation, true, false),
            (State::aligning().copying(), LogTruncation, true, false),
            (State::aligning(), Mirroring, true, false),
            (filling(true), LogTruncation, false, true),
            (filling(false), LogTruncation, false, false),
        ] {
            for may_catch_up in [true, false] {
                let stopping = current.stopping(before, true, may_catch_up, Duration::ZERO);
                assert_eq!(stopping.copies(), copies && may_catch_up, "{current:?}");
                let removes = matches!(
                    stopping,
                    State::Stopping {
                        only_lead_in: true,
                        ..
                    }
                );
                assert_eq!(removes, only_lead_in, "{current:?}");
            }
        }
        let stopping = State::aligning().stopping(LogTruncation, false, true, Duration::ZERO);
        assert!(!stopping.copies(), "not compared");
    }

    #[test]
    fn each_internal_state_maps_to_its_reported_partition_state() {
        use PartitionState as S;
        let stopping = State::Stopping {
            stop: Stop::Drain,
            only_lead_in: false,
            incomparable: None,
            trim: Trim::Idle,
        };
        for (current, recorded, shown) in [
            (State::Unknown, S::Paused, S::Unknown),
            (State::Resting, S::Paused, S::Paused),
            (State::aligning(), S::Mirroring, S::LogTruncation),
            (State::aligning().copying(), S::Mirroring, S::Mirroring),
            (
                State::aligning().copying(),
                S::LogTruncation,
                S::LogTruncation,
            ),
            (
                State::aligning().copying(),
                S::EpochFencing,
                S::EpochFencing,
            ),
            (State::aligning().copying(), S::Failed, S::Mirroring),
            (
                State::Resting.draining(After::Pause),
                S::Pausing,
                S::Pausing,
            ),
            (
                State::Resting.draining(After::Leave),
                S::Mirroring,
                S::Mirroring,
            ),
            (stopping, S::Stopping, S::Stopping),
            (failed(Recovery::Operator, false), S::Mirroring, S::Failed),
        ] {
            assert_eq!(current.state(recorded), shown, "{current:?}");
        }
    }
}
