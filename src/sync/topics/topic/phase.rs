//! The lifecycle phases of a mirrored topic in the reconciler: whether its copy is usable, and
//! whether a step is queued or running. It also has what a topic remembers from earlier listings
//! and state records, in order to detect changes.

/// ```text
///                  no step      a step waits or runs
/// without a copy   Listed  <->  Preparing
/// with a copy      Ready   <->  Working
/// ```
///
/// A topic has a copy if both clusters had it with the same partitions at the last listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TopicPhase {
    Listed,
    Preparing,
    Ready,
    Working,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Change {
    StepQueued,
    StepEnded,
    CopyAccepted,
    /// The copy is no longer usable. Both logs must be compared again before mirroring continues.
    CopyGivenUp,
}

impl TopicPhase {
    pub(super) const fn apply(&mut self, change: Change) {
        *self = match (*self, change) {
            (Self::Listed, Change::StepQueued) | (Self::Working, Change::CopyGivenUp) => {
                Self::Preparing
            }
            (Self::Preparing, Change::StepEnded) | (Self::Ready, Change::CopyGivenUp) => {
                Self::Listed
            }
            (Self::Listed, Change::CopyAccepted) | (Self::Working, Change::StepEnded) => {
                Self::Ready
            }
            (Self::Ready, Change::StepQueued) | (Self::Preparing, Change::CopyAccepted) => {
                Self::Working
            }
            (unchanged, _) => unchanged,
        };
    }
}

/// What the destination's last metadata showed of the copy. A lagging broker can show an old state,
/// so a change counts only when two listings in a row show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopySighting {
    Same,
    Missing,
    /// The destination had a topic of this name, but with a different id.
    Replaced,
}

/// What the state topic said about the topic when it was last read. The topic reacts only when one
/// of these facts changes. They are separate from the phase, because each can change in any phase.
#[derive(Debug, Default)]
pub(super) struct SeenRecords {
    /// The state record said that the topic has its config overrides for mirroring.
    pub(super) hold: bool,
    /// The state record said that a repair was recreating the topic.
    pub(super) recreation: bool,
    /// Mirroring of the topic was stopped. This stays true until it is started again and the
    /// source's metadata has been fetched since.
    pub(super) stop: bool,
    /// The state topic showed a FAILED partition after the topic had failed permanently. If none is
    /// FAILED later, an operator has recovered the topic.
    pub(super) failure: bool,
}
