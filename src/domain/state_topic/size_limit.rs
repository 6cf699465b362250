//! The notes about a topic whose copy can be larger than its original. Must not calculate a limit:
//! [`topics::size_limit`](crate::topics::size_limit) does.

use super::log_offsets::LogOffsets;

/// A `retention.bytes` that a switch or a failover has set above the value of the original.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaisedLimit {
    /// The value that the owner of the topic has chosen.
    pub original: i64,
    pub raised: i64,
    /// The ends of the oversized partitions. All fillers are gone once the logs start there.
    pub log_ends: LogOffsets,
}
