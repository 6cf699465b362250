//! A mirrored partition can be larger than its original, because of the placeholder records
//! (*fillers*) at its empty offsets. So a switch or failover may raise `retention.bytes`, and
//! records that in the state topic. [`topics::size_limit`](crate::topics::size_limit) calculates
//! the value.

use super::log_offsets::LogOffsets;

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
