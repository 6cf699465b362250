//! Defines how long each kind of *note* stays in the state topic. A note is a small record with one
//! fact about a mirror or a topic. The code that writes a note may also remove it earlier.
//!
//! A topic is *stopped* when a switch or failover ends its mirroring and makes it writable, and
//! *started* when its mirroring begins again.

use super::notes::NoteKind;
use super::state::DesiredState;

/// The event at which a note is removed at the latest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoteLifetime {
    /// Until the topic is stopped. Clients may write to it afterwards. So an approval to remove its
    /// records, or an operator's choice of the cluster that has the valid data, must not carry over
    /// to the next time it is mirrored.
    UntilStop,
    /// Until the topic is started again. The note describes the previous period of mirroring, or
    /// the stop that ended it.
    UntilStart,
    /// Until the topic is stopped or started, whichever comes first.
    UntilStartOrStop,
    /// Until the state records of its topic or mirror are removed.
    UntilTopicEnds,
    /// Until the mirror is deleted. The note stays when `truemirror finish` removes the other state
    /// records of its topic.
    BeyondFinish,
    /// The note even stays when the mirror is deleted, because a later failback or
    /// `truemirror replay` needs it.
    BeyondMirror,
}

impl NoteLifetime {
    /// True if the note is removed when the topic's desired state changes to `desired`, in a stop
    /// or a start.
    pub fn ends_with(self, desired: DesiredState) -> bool {
        match self {
            Self::UntilStop => desired == DesiredState::Stopped,
            Self::UntilStart => desired != DesiredState::Stopped,
            Self::UntilStartOrStop => true,
            Self::UntilTopicEnds | Self::BeyondFinish | Self::BeyondMirror => false,
        }
    }

    pub const fn outlives_finish(self) -> bool {
        matches!(self, Self::BeyondFinish | Self::BeyondMirror)
    }

    pub const fn outlives_mirror(self) -> bool {
        matches!(self, Self::BeyondMirror)
    }
}

impl NoteKind {
    pub const fn lifetime(self) -> NoteLifetime {
        match self {
            Self::Repaired | Self::RepairAllowed | Self::Chosen | Self::Returned => {
                NoteLifetime::UntilStop
            }
            Self::FirstEnds
            | Self::Acknowledged
            | Self::Stop
            | Self::ActiveFrom
            | Self::ExcessBytes
            | Self::FailoverTime
            | Self::ConfigMismatches
            | Self::InSwitch
            | Self::Revived => NoteLifetime::UntilStart,
            // `Switched` describes the last stop, so a start should remove it. But an older version
            // leaves the note in place, so the next stop removes it too. A switch writes the note
            // only after it has stopped the topic, so its own note survives.
            Self::FenceRemoved
            | Self::Switched
            | Self::UnreadEndsAccepted
            | Self::EpochsNotRaised => NoteLifetime::UntilStartOrStop,
            Self::Ended
            | Self::OldEnds
            | Self::Began
            | Self::Quota
            | Self::Selection
            | Self::CommitsAhead
            | Self::Expired
            | Self::Replicas
            | Self::OtherStateTopic
            | Self::Differences
            | Self::MirrorFinished
            | Self::FailoverOffsets
            | Self::SourceRetention
            | Self::Unmirrored
            | Self::KeptCopy
            | Self::Resumed
            | Self::SourceWiped
            | Self::FirstSeen
            | Self::TakenBack => NoteLifetime::UntilTopicEnds,
            Self::Finished | Self::LeftFence | Self::LimitRaised | Self::ReadFence => {
                NoteLifetime::BeyondFinish
            }
            Self::LateStart | Self::Compacted | Self::EarlyRescue | Self::OldRecords => {
                NoteLifetime::BeyondMirror
            }
        }
    }
}
