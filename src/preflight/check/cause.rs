//! The finding of a row of `check`, and the causes that several rows can share. Must not fold rows:
//! `short` does.

use std::mem::Discriminant;
use std::sync::Arc;

use truemirror_kafka::network::connect::ConnectError;
use truemirror_wire::error_code::ErrorCode;

use crate::plan::existing::TopicFate;
use crate::survey::ClusterRefusal;
use crate::survey::topics::TakenBy;

/// A cause that can affect many topics, brokers or processes. The default output shows the remedy
/// of only one row for each cause, so a variant has the facts that choose the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RowCause {
    /// A server cannot be reached, for this kind of error.
    Unreachable(Discriminant<ConnectError>),
    /// A bootstrap server belongs to another cluster than the other servers.
    OtherCluster,
    /// A broker has no common version of the API with this key.
    MissingApi(i16),
    /// A request about groups has failed at a broker.
    GroupRequestFailed,
    /// A request about our rights on topics has failed.
    RightsUnknown,
    /// A cluster refuses a request about a topic.
    Refused(ClusterRefusal),
    /// The metadata of a topic has this error.
    TopicError(ErrorCode),
    /// The patterns match an internal topic.
    InternalTopic,
    /// The name of a topic looks like that of a copy in a ring.
    CopyInRing,
    /// The source keeps a topic in tiered storage.
    TieredStorage,
    /// The destination does not accept the source's value of this setting.
    Lowered(Arc<str>),
    /// The destination rejects this config at the end of a switch.
    NotRestored(Arc<str>),
    /// The destination cannot have the partitions of a topic.
    UnfitPartitions,
    /// The mirror may not begin with a topic.
    Taken(TakenBy),
    /// The patterns do not select a mirrored topic.
    Unselected,
    /// A topic exists at the destination before the mirror begins.
    Existing(TopicFate),
    /// A partition gets transactions faster than the destination fills their holes.
    FastTransactions,
    /// `run` would fail a partition for `prefix_limit`.
    PrefixLimit { remedy: String },
    /// This host does not reach the listener of a process.
    UnreachableListener,
}

/// The column "found" of a row, and the values behind its text. A plain text converts to an
/// observation without a cause, whose row always stands alone.
#[derive(Clone, Debug)]
pub(super) struct Observation {
    pub(super) text: String,
    pub(super) cause: Option<RowCause>,
    /// The topic or server that the text is about; the first one if there are several.
    pub(super) subject: Option<Arc<str>>,
}

impl RowCause {
    /// An observation of this cause at a broker or a process.
    pub(super) fn observed(self, text: String) -> Observation {
        Observation {
            text,
            cause: Some(self),
            subject: None,
        }
    }

    /// An observation of this cause at a topic.
    pub(super) fn at_topic(self, topic: &str, text: String) -> Observation {
        Observation {
            subject: Some(topic.into()),
            ..self.observed(text)
        }
    }
}

impl<T: Into<String>> From<T> for Observation {
    fn from(text: T) -> Self {
        Self {
            text: text.into(),
            cause: None,
            subject: None,
        }
    }
}
