//! The error of a takeover. It is either retriable or needs an operator. The constructors build the
//! messages that several files share.

use std::fmt::Display;

use truemirror_domain::error_chain::chain;
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::types::{BrokerId, TopicPartition};

/// Why a takeover failed. Every partition is back with its real brokers, or `Takeover::heal`
/// returns it to them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TakeoverError {
    /// A retry may succeed.
    #[error("{0}")]
    Retriable(String),
    /// Another process has registered this broker id. A retry may succeed.
    #[error("{}", busy_reason(*.0))]
    Busy(BrokerId),
    /// An operator must act.
    #[error("{0}")]
    Refused(String),
}

fn busy_reason(id: BrokerId) -> Reason {
    let facts = format!(
        "broker {id} (destination.takeover.broker_id) is registered: another truemirror process \
         works as this broker, or has ended a moment ago"
    );
    Reason::new(Code::BrokerIdBusy, facts)
}

impl TakeoverError {
    /// An error that is retriable, with its causes.
    pub(super) fn retriable(context: &str, error: &(dyn std::error::Error + 'static)) -> Self {
        Self::Retriable(format!("{context}: {}", chain(error)))
    }

    /// A retriable error of one partition.
    pub(super) fn at(partition: &TopicPartition, reason: impl Display) -> Self {
        Self::Retriable(format!("{partition}: {reason}"))
    }

    /// True if another process has the broker id.
    pub fn is_busy(&self) -> bool {
        matches!(self, Self::Busy(_))
    }

    /// The error for a partition that keeps truemirror among its replicas until `broker` is in
    /// sync.
    pub(super) fn incomplete(partition: &TopicPartition, broker: BrokerId) -> Self {
        Self::Retriable(format!(
            "{partition} waits for broker {broker}, which is not in sync: start this broker. \
             Until then truemirror stays in the list of replicas, and forces no election"
        ))
    }

    pub(super) fn reassigned(partition: &TopicPartition) -> Self {
        Self::Retriable(format!(
            "the replicas of {partition} are being reassigned: truemirror waits for the end"
        ))
    }

    /// The error for a log that no longer ends where it did when it was compared with the source.
    pub(super) fn moved(partition: &TopicPartition, end: i64, compared_end: i64) -> Self {
        Self::Retriable(format!(
            "the log of {partition} ends at offset {end} and not at {compared_end} any more: \
             stop the program that writes to it"
        ))
    }
}
