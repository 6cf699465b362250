//! What a row of the `truemirror check` report has found, and its cause. One problem often affects
//! many topics or brokers, so the default output (`short`) merges rows with the same `RowCause`
//! into one entry.

use std::mem::Discriminant;
use std::sync::Arc;

use truemirror_kafka::network::connect::ConnectError;
use truemirror_wire::error_code::ErrorCode;

use crate::plan::existing::TopicFate;
use crate::survey::ClusterRefusal;
use crate::survey::topics::TakenBy;

/// A cause that can affect many topics, brokers or processes. The default output shows only one
/// remedy per cause, so each variant carries the facts that determine the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RowCause {
    /// A server is unreachable with this kind of error.
    Unreachable(Discriminant<ConnectError>),
    /// A bootstrap server belongs to a different cluster than the others.
    OtherCluster,
    /// A broker supports no usable version of the API with this key.
    MissingApi(i16),
    /// A request about groups has failed at a broker.
    GroupRequestFailed,
    /// A request for truemirror's permissions on topics has failed.
    PermissionsUnknown,
    /// A cluster rejects a request about a topic.
    Refused(ClusterRefusal),
    /// The metadata of a topic has this error.
    TopicError(ErrorCode),
    /// The patterns match an internal topic.
    InternalTopic,
    /// A topic's name suggests a replication cycle.
    ReplicationCycle,
    /// The source keeps a topic in tiered storage.
    TieredStorage,
    /// The destination does not accept the source's value of this topic setting.
    Lowered(Arc<str>),
    /// The destination would reject this topic config when a switch makes the topic writable and
    /// restores the source's value.
    NotRestored(Arc<str>),
    /// The destination cannot have the same partitions as the source topic.
    UnfitPartitions,
    /// The mirror may not start mirroring a topic, for example because another mirror has it.
    Taken(TakenBy),
    /// A topic has been mirrored, but the configured patterns no longer select it.
    Unselected,
    /// A topic already exists on the destination before it is mirrored.
    Existing(TopicFate),
    /// A partition receives transactions faster than the offsets of their markers can be filled on
    /// the destination.
    FastTransactions,
    /// `run` would fail a partition because its log start offset on the source is so high that
    /// reaching it means filling more offsets than `prefix_limit` allows.
    PrefixLimit { remedy: String },
    /// This host cannot reach the listener of a truemirror process.
    UnreachableListener,
}

/// The "found" column of a row, with its cause and subject. A plain string converts to a value
/// without a cause, whose row is never merged with others.
#[derive(Clone, Debug)]
pub(super) struct RowFinding {
    pub(super) text: String,
    pub(super) cause: Option<RowCause>,
    /// The topic or server that the text is about; the first one if there are several.
    pub(super) subject: Option<Arc<str>>,
}

impl RowCause {
    /// A finding with this cause, about a broker or a process.
    pub(super) fn observed(self, text: String) -> RowFinding {
        RowFinding {
            text,
            cause: Some(self),
            subject: None,
        }
    }

    /// A finding with this cause, about a topic.
    pub(super) fn at_topic(self, topic: &str, text: String) -> RowFinding {
        RowFinding {
            subject: Some(topic.into()),
            ..self.observed(text)
        }
    }
}

impl<T: Into<String>> From<T> for RowFinding {
    fn from(text: T) -> Self {
        Self {
            text: text.into(),
            cause: None,
            subject: None,
        }
    }
}
