//! Defines how long a note stays in the state topic. The code that writes a note may also remove it
//! earlier.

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
