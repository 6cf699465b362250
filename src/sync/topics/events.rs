//! The messages of the *reconciler*, the event loop that brings a mirror's destination topics into
//! their desired state. An `Event` is the result of asynchronous work, such as listing the clusters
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
    /// A round has listed both clusters.
    Listed {
        listings: BySide<Listing>,
        /// The mirrored topics that the source is known to lack.
        absent: BTreeSet<Arc<str>>,
    },
    StepEnded(Arc<str>, StepResult),
    /// The topic's config overrides were applied a moment ago. If another mirror wants the topic
    /// too, the state topic shows that by now.
    Claimed(Arc<str>, Hold),
    /// A write to the state topic has ended.
    Written {
        succeeded: bool,
    },
    /// The write that ends the wait of stops is over.
    AdditionsEnded,
    /// The topics that the mirror has started to mirror after a change of direction.
    TurnsTaken(Result<BTreeSet<Arc<str>>, TurnError>),
    /// The write of the commands of a pair has ended.
    CommandsStored {
        succeeded: bool,
    },
    RoleChangesNoted,
    /// The topics whose repair waits have had a pass of their early rescue.
    RescuePassEnded,
    /// A check of the copies of deleted topics, or the replacement of one, has finished.
    CopiesChecked(CopyCheckResult),
    /// The sizes of the copies are measured. The next round repeats a measurement that has failed.
    Measured,
    /// The source's state topic is read to its end for the first time.
    SourceStatesLoaded,
    /// The source's state topic has new records.
    SourceStatesChanged(watch::Receiver<u64>),
    /// The source's state topic is not read any more: the process ends.
    SourceStatesClosed,
}

/// The result of a check of the copies of deleted topics, or of the replacement of one.
#[derive(Debug, Default)]
pub(super) struct CopyCheckResult {
    /// The topic whose replacement has ended; `None` for a check.
    pub(super) replaced: Option<Arc<str>>,
    /// The recreated topics whose records must be saved now.
    pub(super) to_replace: Vec<Arc<str>>,
    /// A copy is not read to its end yet.
    pub(super) has_more_to_read: bool,
    /// A topic is gone, or a request has failed.
    pub(super) needs_round: bool,
}

impl Event {
    /// True if one topic has advanced by a step. The new state is published once for many such
    /// events.
    pub(super) fn is_progress_of_topic(&self) -> bool {
        match self {
            Self::StepEnded(_, StepResult::Prepared { result, .. }) => result.is_ok(),
            Self::StepEnded(_, StepResult::Held(result)) => result.is_ok(),
            Self::StepEnded(_, StepResult::Restored(result)) => result.is_ok(),
            Self::Claimed(..) => true,
            _ => false,
        }
    }
}

/// All topics of a cluster.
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
    /// Restores the configs of a stopped topic, and makes it writable for clients.
    Restore,
    /// Repairs a copy that differs from its source.
    Recreate,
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

/// A request of a part to the reconciler.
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
