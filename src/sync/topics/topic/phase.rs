//! The lifecycle phases of a mirrored topic in the reconciler: whether its destination topic (its
//! *copy*) is usable, and whether a *step* such as creating it is queued or running. It also has
//! what a topic remembers from earlier listings and state records, in order to detect changes.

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
    /// Both logs must be compared again before mirroring continues.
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

/// The copy in the last listing of the destination. A lagging broker can show an old state, so only
/// two listings in a row prove a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopySighting {
    Same,
    Missing,
    Replaced,
}

/// The facts of the state topic at earlier checks. Only a change of such a fact is an event, and
/// each of them can change in any phase.
#[derive(Debug, Default)]
pub(super) struct SeenRecords {
    /// The record had config overrides.
    pub(super) hold: bool,
    /// The mirror's coordinator was recreating the topic.
    pub(super) recreation: bool,
    /// The topic was stopped, and was not listed since its start.
    pub(super) stop: bool,
    /// A partition was FAILED after the topic had failed permanently.
    pub(super) failure: bool,
}
