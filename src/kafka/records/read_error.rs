//! The errors of reading a range of offsets from a partition. `ReadError` is final.
//! `TransientError` is retriable, and the reader retries it until its time limit.

use std::time::Duration;

use truemirror_domain::types::TopicPartition;
use truemirror_wire::batch::BatchError;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::records::RecordsError;

use crate::cluster::ClusterError;
use crate::network::connect::ConnectError;
use crate::network::connection::RequestError;

/// Why a range of a log cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The log does not contain the offset: it was removed, or not written yet.
    #[error(
        "{partition}: offset {position} is not in the log, which spans {log_start} to \
         {high_watermark}"
    )]
    OutOfRange {
        /// The partition.
        partition: TopicPartition,
        /// The offset that was requested.
        position: i64,
        /// First offset of the log.
        log_start: i64,
        /// The next offset that is not replicated to all in-sync replicas yet.
        high_watermark: i64,
    },
    /// Consumers cannot read the end of the range yet, and the time limit is over.
    #[error(
        "{partition}: consumers can read offsets below {watermark}, but not yet {end}; truemirror \
         read up to {position}"
    )]
    NotYet {
        /// The partition.
        partition: TopicPartition,
        /// The next offset to read. All offsets below it were read.
        position: i64,
        /// Exclusive end of the range.
        end: i64,
        /// The last stable offset (read_committed) or the high watermark.
        watermark: i64,
    },
    /// No usable response came in time.
    #[error("{partition}: offset {position} could not be read within {after:?}")]
    Unavailable {
        /// The partition.
        partition: TopicPartition,
        /// The next offset to read.
        position: i64,
        /// The time limit.
        after: Duration,
        /// The error of the last try.
        #[source]
        last: Box<TransientError>,
    },
    /// The broker returned a non-retriable error.
    #[error("{partition}: the broker rejected a fetch at offset {position}: {code}")]
    Refused {
        /// The partition.
        partition: TopicPartition,
        /// The next offset to read.
        position: i64,
        /// Its error.
        code: ErrorCode,
    },
    /// The topic was deleted and created again while it was read.
    #[error("{partition}: the topic has another id now: it was deleted and created again")]
    Recreated {
        /// The partition.
        partition: TopicPartition,
    },
    /// The bytes of a batch are invalid, even after fetching them again.
    #[error("{partition}: a batch cannot be read")]
    Batch {
        /// The partition.
        partition: TopicPartition,
        /// The error in the batch.
        #[source]
        source: BatchError,
    },
    /// The records of a batch cannot be read.
    #[error("{partition}: records cannot be read")]
    Records {
        /// The partition.
        partition: TopicPartition,
        /// The error in the records.
        #[source]
        source: RecordsError,
    },
    /// The responses do not contain the offset that was requested.
    #[error("{partition}: the broker's responses do not contain offset {position}")]
    NoProgress {
        /// The partition.
        partition: TopicPartition,
        /// The offset that was requested.
        position: i64,
    },
}

/// A retriable error: the next attempt may succeed.
#[derive(Debug, thiserror::Error)]
pub enum TransientError {
    /// The partition has no leader that we know of.
    #[error("the partition has no leader")]
    NoLeader,
    /// The leader cannot be reached.
    #[error("cannot reach the leader")]
    Connect(#[source] ConnectError),
    /// The leader does not respond.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// Metadata cannot be read.
    #[error(transparent)]
    Metadata(#[from] ClusterError),
    /// Metadata did not arrive in time.
    #[error("the cluster reports no leader for the partition")]
    MetadataLate,
    /// The broker responded with a retriable error.
    #[error("{0}")]
    Refused(ErrorCode),
    /// The response does not contain the partition. Brokers send such responses when they throttle
    /// us.
    #[error("the broker's response does not contain the partition")]
    LeftOut,
    /// The log has records there, but the responses contain none. The broker's tiered storage may
    /// be slow.
    #[error("the broker has offsets up to {watermark}, but returns no further batch")]
    NoBatch {
        /// The last stable offset (read_committed) or the high watermark.
        watermark: i64,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::errors::is_retriable_leader_error;

    #[test]
    fn only_retriable_errors_are_retried() {
        for (code, passes) in [
            (ErrorCode::NOT_LEADER_OR_FOLLOWER, true),
            (ErrorCode::FENCED_LEADER_EPOCH, true),
            (ErrorCode::UNKNOWN_TOPIC_ID, true),
            (ErrorCode::TOPIC_AUTHORIZATION_FAILED, false),
            (ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE, false),
            (ErrorCode::OFFSET_OUT_OF_RANGE, false),
        ] {
            assert_eq!(is_retriable_leader_error(code), passes, "{code}");
        }
    }
}
