//! The stored permission to delete or truncate a topic. Must not decide whether a repair may run:
//! [`gate`](crate::gate) does.

use super::log_offsets::LogOffsets;

/// Allows repairs to remove the records that one topic had on one cluster at one moment.
///
/// The permit stays through retries and restarts. It ends when both logs are equal, or when the
/// topic is stopped. A record at or after its log ends is not covered, and keeps the whole topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Permit {
    pub grantor: Grantor,
    /// Empty for a mirror without a pair, and if version 0.4.0 or earlier has written the permit.
    pub log_ends: LogOffsets,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Grantor {
    /// `recover`, `start` or `resume`.
    #[default]
    Operator,
    /// The failover that moved the applications away from this cluster.
    Failover,
}
