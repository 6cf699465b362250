//! A copy can be larger than its original, because of its fillers. So a switch or failover may
//! raise `retention.bytes`, and records that in the state topic.
//! [`topics::size_limit`](crate::topics::size_limit) calculates the value. The same record says if
//! the undo of a deletion has left `retention.ms` unlimited.

use super::config_mismatch::ConfigMismatch;
use super::log_offsets::LogOffsets;
use super::retention::RETENTION_MS;
use super::short_id::ShortId;

/// The retention limits of a topic that truemirror has set above the values of the source topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaisedRetention {
    pub size: Option<RaisedLimit>,
    pub time: Option<SuspendedLimit>,
}

/// A `retention.ms` that a failover has not restored, because it would remove records of the
/// deleted topic whose copy became active.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SuspendedLimit {
    /// The id of the copy.
    pub topic: ShortId,
    pub original_ms: i64,
}

impl SuspendedLimit {
    /// The value that the topic has instead.
    pub const UNLIMITED: i64 = -1;

    /// Describes the limit for the warnings of the failover.
    pub fn as_mismatch(self) -> ConfigMismatch {
        ConfigMismatch {
            key: RETENTION_MS.into(),
            intended: self.original_ms.to_string().into(),
            effective: Self::UNLIMITED.to_string().into(),
            cause: "that limit would remove restored records".into(),
            deletes_more: false,
        }
    }
}

/// A `retention.bytes` that a switch or a failover has set above the value of the source topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaisedLimit {
    /// The value that the topic's administrator had configured.
    pub original: i64,
    pub raised: i64,
    /// The end offsets of the oversized partitions. Once the log start offsets have reached them,
    /// all fillers are gone.
    pub log_ends: LogOffsets,
}
