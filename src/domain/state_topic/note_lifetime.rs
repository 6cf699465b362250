//! Defines how long each kind of *note* stays in the state topic. A note is a small record with one
//! fact about a mirror or a topic. The code that writes a note may also remove it earlier.

use super::notes::NoteKind;
use super::state::DesiredState;

/// The event at which a note is removed at the latest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoteLifetime {
    /// Until the topic is stopped. Clients may write to it afterwards, so an approval to repair, or
    /// an operator's choice of a side, must not carry over to the next time it is mirrored.
    UntilStop,
    /// Until mirroring of the topic starts again. The note describes the previous copy or its stop.
    UntilStart,
    /// Until the topic is stopped or started, whichever comes first.
    UntilStartOrStop,
    /// Until the state records of its topic or mirror are removed.
    UntilTopicEnds,
    /// Stays when the other records of a finished topic are removed, until the mirror is deleted.
    BeyondFinish,
    /// Also stays when the mirror is deleted, because a failback or a replay needs it.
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
            | Self::Revived => NoteLifetime::UntilStart,
            // A start by an older version leaves `Switched`, so the next stop removes it too. A
            // switch sets it after its stop.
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
