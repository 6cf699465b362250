//! The error for when truemirror cannot read something it needs to preview a repair, which deletes
//! or truncates a diverged topic. It is then unknown which records would be removed or whether that
//! is allowed. A permanent rejection is not reported here, but as a `RepairBlocker`.

use std::sync::Arc;

use truemirror_domain::error_chain::chain;
use truemirror_domain::side::Side;
use truemirror_domain::types::TopicPartition;
use truemirror_wire::error_code::ErrorCode;

/// A fact could not be read. Nothing is removed without it, and a later attempt may get it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unknown {
    /// A connection or a request has failed. The text has the causes.
    #[error("{0}")]
    Request(String),

    /// The logs of a partition could not be compared.
    #[error("{0}")]
    Comparison(String),

    #[error("the {side} returned {code} for the topic")]
    TopicError { side: Side, code: ErrorCode },

    #[error("the {side} returned {code} for the offsets of group {group}")]
    GroupError {
        side: Side,
        group: Arc<str>,
        code: ErrorCode,
    },

    #[error("{partition} on the {side}: {reason}")]
    EndsFailed {
        side: Side,
        partition: TopicPartition,
        reason: String,
    },

    #[error("the {side} did not report the end offset of {partition}")]
    EndsMissing {
        side: Side,
        partition: TopicPartition,
    },

    #[error("cannot read the configs of {topic} on the {side}: {cause}")]
    Configs {
        side: Side,
        topic: Arc<str>,
        cause: String,
    },

    /// The preview has taken longer than its caller waits. The limit is in words, such as `30s`.
    #[error("it did not complete within {time_limit}")]
    TimedOut { time_limit: String },
}

impl Unknown {
    pub fn of(error: impl std::error::Error + 'static) -> Self {
        Self::Request(chain(&error).to_string())
    }
}
