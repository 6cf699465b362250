//! The states of a mirrored partition and their allowed transitions, with the names and numbers of
//! KIP-1279 (cluster mirroring). `partition::Lifecycle` does the work in each state.
//!
//! Names and numbers follow the KIP of June 2026 and the prototype of July 2026. Later prototypes
//! use other numbers, and LOG_ALIGNMENT instead of LOG_TRUNCATION. truemirror does not read or
//! write these.

use std::fmt;

/// The state of one mirrored partition (`MirrorPartitionState`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum PartitionState {
    /// -1: no state is known. Also read from 16, the default of an earlier schema.
    #[default]
    Unknown,
    /// 0: compares both logs before the first append.
    LogTruncation,
    /// 1: the source has a new leader epoch. Checks that the end of the copy is still part of the
    /// source log.
    EpochFencing,
    /// 2: copies records.
    Mirroring,
    /// 3: waits for the responses to the last appends.
    Pausing,
    /// 4: copies nothing. The copy stays read-only.
    Paused,
    /// 5: copies the last records before the partition becomes writable, and makes sure that the
    /// brokers reject any delayed append of truemirror's.
    Stopping,
    /// 6: an ordinary partition, writable for clients.
    Stopped,
    /// 7: copies nothing because of an error.
    Failed,
}

impl PartitionState {
    /// All states in the order of their numbers, without UNKNOWN.
    pub const ALL: [Self; 8] = [
        Self::LogTruncation,
        Self::EpochFencing,
        Self::Mirroring,
        Self::Pausing,
        Self::Paused,
        Self::Stopping,
        Self::Stopped,
        Self::Failed,
    ];

    /// The name as KIP-1279 spells it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unknown => "UNKNOWN",
            Self::LogTruncation => "LOG_TRUNCATION",
            Self::EpochFencing => "EPOCH_FENCING",
            Self::Mirroring => "MIRRORING",
            Self::Pausing => "PAUSING",
            Self::Paused => "PAUSED",
            Self::Stopping => "STOPPING",
            Self::Stopped => "STOPPED",
            Self::Failed => "FAILED",
        }
    }

    /// KIP-1279's number.
    pub const fn number(self) -> i8 {
        match self {
            Self::Unknown => -1,
            Self::LogTruncation => 0,
            Self::EpochFencing => 1,
            Self::Mirroring => 2,
            Self::Pausing => 3,
            Self::Paused => 4,
            Self::Stopping => 5,
            Self::Stopped => 6,
            Self::Failed => 7,
        }
    }

    /// The state with this number. Returns an unknown number as the error.
    pub fn from_number(number: i8) -> Result<Self, i8> {
        let mut states = Self::ALL.into_iter();
        match number {
            -1 | 16 => Ok(Self::Unknown),
            _ => states.find(|state| state.number() == number).ok_or(number),
        }
    }

    /// The state with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .chain([Self::Unknown])
            .find(|state| state.name() == name)
    }

    /// True if the KIP allows the transition to `next`. A partition can always keep its state, and
    /// can never become UNKNOWN.
    pub const fn may_become(self, next: Self) -> bool {
        match next {
            Self::Unknown => matches!(self, Self::Unknown),
            Self::LogTruncation => matches!(
                self,
                Self::LogTruncation | Self::Unknown | Self::Stopped | Self::Failed
            ),
            Self::EpochFencing => matches!(self, Self::EpochFencing | Self::Mirroring),
            Self::Mirroring => matches!(
                self,
                Self::Mirroring
                    | Self::LogTruncation
                    | Self::EpochFencing
                    | Self::Paused
                    | Self::Failed
            ),
            Self::Pausing => matches!(self, Self::Pausing | Self::Mirroring),
            Self::Paused => matches!(self, Self::Paused | Self::Pausing),
            Self::Stopping => matches!(
                self,
                Self::Stopping
                    | Self::LogTruncation
                    | Self::EpochFencing
                    | Self::Mirroring
                    | Self::Pausing
                    | Self::Paused
                    | Self::Failed
            ),
            Self::Stopped => matches!(self, Self::Stopped | Self::Stopping),
            Self::Failed => true,
        }
    }

    /// Returns the state in which a FAILED partition is retried, if this was its state before the
    /// failure. EPOCH_FENCING and PAUSING cannot follow FAILED, so the partition goes back to
    /// MIRRORING first.
    pub const fn retried_as(self) -> Self {
        match self {
            Self::Unknown | Self::LogTruncation | Self::Failed | Self::Stopped => {
                Self::LogTruncation
            }
            Self::EpochFencing | Self::Mirroring | Self::Pausing | Self::Paused => Self::Mirroring,
            Self::Stopping => Self::Stopping,
        }
    }
}

impl fmt::Display for PartitionState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The desired state of a topic or mirror. Has the numbers of [`PartitionState`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum DesiredState {
    /// Mirror the topic. The default.
    #[default]
    Mirroring,
    /// Stop copying until `resume`.
    Paused,
    /// End mirroring, and make the destination topic an ordinary, writable topic.
    Stopped,
}

impl DesiredState {
    /// The matching partition state, for use in state records and messages.
    pub const fn as_state(self) -> PartitionState {
        match self {
            Self::Mirroring => PartitionState::Mirroring,
            Self::Paused => PartitionState::Paused,
            Self::Stopped => PartitionState::Stopped,
        }
    }

    /// The matching desired state, if there is one.
    pub const fn from_state(state: PartitionState) -> Option<Self> {
        Some(match state {
            PartitionState::Mirroring => Self::Mirroring,
            PartitionState::Paused => Self::Paused,
            PartitionState::Stopped => Self::Stopped,
            _ => return None,
        })
    }
}

impl fmt::Display for DesiredState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_state().name())
    }
}

#[cfg(test)]
mod tests {
    use super::PartitionState::{
        EpochFencing, Failed, LogTruncation, Mirroring, Paused, Pausing, Stopped, Stopping, Unknown,
    };
    use super::*;

    #[test]
    fn state_names_and_numbers_match_kip_1279() {
        let wanted = [
            ("UNKNOWN", -1),
            ("LOG_TRUNCATION", 0),
            ("EPOCH_FENCING", 1),
            ("MIRRORING", 2),
            ("PAUSING", 3),
            ("PAUSED", 4),
            ("STOPPING", 5),
            ("STOPPED", 6),
            ("FAILED", 7),
        ];
        let every = [Unknown].into_iter().chain(PartitionState::ALL);
        for (state, (name, number)) in every.zip(wanted) {
            assert_eq!((state.name(), state.number()), (name, number));
            assert_eq!(PartitionState::from_name(name), Some(state));
            assert_eq!(PartitionState::from_number(number), Ok(state));
        }
        assert_eq!(PartitionState::from_number(16), Ok(Unknown));
        for number in [-2, 8, 9, 15, 17, i8::MAX, i8::MIN] {
            assert_eq!(PartitionState::from_number(number), Err(number));
        }
        assert_eq!(PartitionState::from_name("LOG_ALIGNMENT"), None);
    }

    #[test]
    fn state_transitions_match_kip_1279() {
        let table: [(PartitionState, &[PartitionState]); 9] = [
            (Unknown, &[]),
            (LogTruncation, &[Unknown, Stopped, Failed]),
            (EpochFencing, &[Mirroring]),
            (Mirroring, &[LogTruncation, EpochFencing, Paused, Failed]),
            (Pausing, &[Mirroring]),
            (Paused, &[Pausing]),
            (
                Stopping,
                &[
                    LogTruncation,
                    EpochFencing,
                    Mirroring,
                    Pausing,
                    Paused,
                    Failed,
                ],
            ),
            (Stopped, &[Stopping]),
            (
                Failed,
                &[
                    Unknown,
                    LogTruncation,
                    EpochFencing,
                    Mirroring,
                    Pausing,
                    Paused,
                    Stopping,
                    Stopped,
                ],
            ),
        ];
        for (next, sources) in table {
            for from in [Unknown].into_iter().chain(PartitionState::ALL) {
                let wanted = from == next || sources.contains(&from);
                assert_eq!(from.may_become(next), wanted, "{from} to {next}");
            }
        }
    }

    #[test]
    fn every_retry_state_is_an_allowed_transition_from_failed() {
        for previous in [Unknown].into_iter().chain(PartitionState::ALL) {
            assert!(
                Failed.may_become(previous.retried_as()),
                "{previous} is retried as {}",
                previous.retried_as()
            );
        }
    }
}
