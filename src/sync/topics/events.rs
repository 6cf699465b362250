//! The messages of the reconciler. An `Event` is the result of asynchronous work, such as a listing
//! or a step for one topic. An `Effect` is what a component asks the reconciler to do next. This
//! file only defines types.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::watch;
use truemirror_coordinator::TurnError;
use truemirror_domain::side::BySide;
use truemirror_domain::topics::desired::{Hold, TopicAction};
use truemirror_domain::types::TopicId;
use truemirror_kafka::cluster::access_blocker::AccessBlocker;
use truemirror_kafka::cluster::{ClusterError, Metadata};

use super::step_error::StepError;

/// The result of a future that the reconciler runs.
pub(super) enum Event {
    /// A round has fetched the metadata of both clusters.
    Listed {
        listings: BySide<Listing>,
        /// The mirrored topics that the source is known to lack.
        absent: BTreeSet<Arc<str>>,
    },
    StepEnded(Arc<str>, StepResult),
    /// A step for a set of stopped topics has ended.
    SetEnded(StopPhase, Vec<(Arc<str>, Result<(), StepError>)>),
    /// The topic's config overrides were applied a moment ago. Enough time has passed for the state
    /// topic to show whether another mirror wants the same topic.
    RivalPauseEnded(Arc<str>, Hold),
    /// A write to the state topic has ended.
    Written {
        succeeded: bool,
    },
    /// A write to the state topic has ended, which lets topics that are being stopped proceed
    /// without waiting any longer for new source partitions.
    AdditionsEnded,
    /// An attempt to start mirroring topics after the direction of mirroring has changed is over.
    /// Has the topics that were started.
    TurnsTaken(Result<BTreeSet<Arc<str>>, TurnError>),
    /// A write of switch or failover commands to the state topic has ended.
    CommandsStored {
        succeeded: bool,
    },
    /// Facts about the destination's logs right after a switch or failover have been written to the
    /// state topic, or that write has failed.
    RoleChangesNoted,
    /// One pass of saving diverged records to rescue topics has ended. These passes run while the
    /// removal of those records waits for approval.
    RescuePassEnded,
    /// A check of the destination topics whose source topics were deleted or recreated has ended,
    /// or the replacement of one of them has.
    CopiesChecked(CopyCheckResult),
    /// The sizes of the destination topics have been measured. If that failed, the next round
    /// repeats it.
    Measured,
    /// The source's state topic has been read to its end for the first time.
    SourceStatesLoaded,
    /// The source's state topic has new records.
    SourceStatesChanged(watch::Receiver<u64>),
    /// The source's state topic is no longer being read, because the process is shutting down.
    SourceStatesClosed,
}

/// The result of checking the kept copies, or of replacing one.
#[derive(Debug, Default)]
pub(super) struct CopyCheckResult {
    /// The topic whose replacement has ended; `None` for a check.
    pub(super) replaced: Option<Arc<str>>,
    /// The topics that were recreated on the source, and whose old copies must be replaced now.
    pub(super) to_replace: Vec<Arc<str>>,
    /// True if a copy has not been read to its end yet.
    pub(super) has_more_to_read: bool,
    /// True if another round is needed soon, because a topic is gone or a request has failed.
    pub(super) needs_round: bool,
}

impl Event {
    /// True if one topic has advanced by a step. The new state is published once for many such
    /// events.
    pub(super) fn is_progress_of_topic(&self) -> bool {
        match self {
            Self::StepEnded(_, StepResult::Prepared { result, .. }) => result.is_ok(),
            Self::StepEnded(_, StepResult::Held(result)) => result.is_ok(),
            Self::RivalPauseEnded(..) => true,
            _ => false,
        }
    }
}

/// The metadata of all topics of a cluster, or why it could not be fetched.
pub(super) type Listing = Result<Arc<Metadata>, ListingError>;

#[derive(Debug, thiserror::Error)]
pub(super) enum ListingError {
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error("the source does not respond to the Metadata request")]
    Unresponsive,
    #[error(transparent)]
    Blocked(AccessBlocker),
}

/// A step for one topic.
pub(super) enum TopicWork {
    /// Creates the destination topic or adds partitions, so that it has the source's number of
    /// `partitions`.
    Prepare { partitions: i32, step: TopicAction },
    /// Applies the config overrides under which the destination accepts the source's records
    /// unchanged.
    Hold,
    /// Gives a topic whose mirroring has stopped back to its clients.
    GiveBack(StopPhase),
    /// Repairs a destination topic that has diverged from its source, by recreating or truncating
    /// it.
    Recreate,
}

/// The two steps that follow when all partitions of a topic are STOPPED.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopPhase {
    MakeWritable,
    Restore,
}

/// The result of each kind of [`TopicWork`].
pub(super) enum StepResult {
    Prepared {
        partitions: i32,
        /// True if the step was to create the topic or add partitions.
        is_mutation: bool,
        result: Result<Ready, StepError>,
    },
    Held(Result<Hold, StepError>),
    Restored(Result<(), StepError>),
    Recreated(Result<Option<Ready>, StepError>),
}

/// A topic that both clusters have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ready {
    pub(super) destination_topic_id: TopicId,
    pub(super) partitions: i32,
}

/// What a component asks the reconciler to do.
pub(super) enum Effect {
    /// Begin the next round soon.
    Retry,
    /// Queue a step for this topic.
    Queue(Arc<str>, TopicWork),
    /// Run this future at once.
    Run(BoxFuture<'static, Event>),
}

impl Effect {
    pub(super) fn run(future: impl Future<Output = Event> + Send + 'static) -> Self {
        Self::Run(Box::pin(future))
    }
}

/// The effects of one event, in order.
pub(super) type Effects = Vec<Effect>;
