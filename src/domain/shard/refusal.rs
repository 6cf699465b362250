//! The errors with which a request to change the mirroring state is rejected, such as a partition
//! state change or an operator's start, stop, pause or resume. The messages are shown to the
//! operator.

use std::sync::Arc;

use thiserror::Error;

use crate::state_topic::state::PartitionState;

/// Why a request was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    /// Another request changed the state first, so its state epoch is not the expected one.
    #[error("the state changed in the meantime: expected state epoch {expected}, found {current}")]
    StateEpoch {
        /// The state epoch that the request expects.
        expected: i32,
        /// The state epoch in the state topic.
        current: i32,
    },
    /// The transition is not allowed.
    #[error("{from} cannot become {to}")]
    Transition {
        /// The state now.
        from: PartitionState,
        /// The state wanted.
        to: PartitionState,
    },
    /// The mirror does not exist.
    #[error("there is no mirror with this name")]
    UnknownMirror,
    /// The mirror has no record in the state topic: it was deleted or has not started yet.
    #[error(
        "the mirror was deleted or has not started yet. It starts with all configured topics once \
         its source is reachable. After a deletion, restart its processes first"
    )]
    NotBegun,
    /// The mirror does not have the topic.
    #[error("the topic is not part of this mirror")]
    UnknownTopic,
    /// The topic is part of another mirror.
    #[error("the topic is part of mirror {0}")]
    OtherMirror(Arc<str>),
    /// The topic changed after the request was checked.
    #[error(
        "the desired state of the topic changed in the meantime; check with truemirror describe \
         and try again"
    )]
    Overtaken,
    /// A topic whose mirroring is stopped or stopping cannot be paused.
    #[error("the topic is stopped or stopping, which cannot be undone")]
    BeingStopped,
    /// Only a paused topic can be resumed.
    #[error("the topic is not paused")]
    NotPaused,
    /// Only a stopped topic can be started.
    #[error("the topic is paused; resume it instead")]
    NotStopped,
    /// The mirror cannot be deleted, because mirroring of this topic has not stopped completely.
    #[error(
        "topic {0} is not completely stopped: it is still mirrored, or still has its config \
         overrides or the ACL that denies Write; stop all topics of the mirror first"
    )]
    NotEmpty(Arc<str>),
    /// A rejection that is known only as text, such as one from another truemirror process to which
    /// the request was forwarded.
    #[error("{0}")]
    Elsewhere(Arc<str>),
}
