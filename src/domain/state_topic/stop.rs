//! A *stop* ends the mirroring of a topic and makes it writable, as in a failover. Its record in
//! the state topic says whether it still waits for the source and, once it is complete, how many
//! records each partition may be missing.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::append::unconfirmed::UnconfirmedOffsets;

/// A stop that an operator has ordered. A switch needs no such note, because it compares both logs
/// before it stops.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StopNote {
    /// The source has responded during the stop.
    pub source_has_answered: bool,
    /// An operator has ended the wait for the source.
    pub is_abandoned: bool,
    /// The mirror had not begun to copy the topic, so the partitions' owners have nothing to
    /// report.
    pub is_uncopied: bool,
    /// `None` until all partitions are STOPPED.
    pub result: Option<StopResult>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StopResult {
    pub source: SourceAtEnd,
    /// The `metadata_refresh_interval` at the time of the stop.
    pub refresh_interval: Duration,
    pub partitions: BTreeMap<i32, StoppedPartition>,
    /// `partitions` has only the worst partitions, and others lack records too, or may lack some.
    pub omits_incomplete_partitions: bool,
}

/// The state of the source when all partitions were STOPPED, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SourceAtEnd {
    /// It has listed its topics.
    Listed,
    /// A broker is up, but an authentication failure, a quota or a network problem kept it from
    /// listing them.
    Blocked,
    #[default]
    Unreachable,
}

/// The end of one copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoppedPartition {
    pub ending: Ending,
    /// The next offset after the last copied record.
    pub end_offset: i64,
    /// The source's high watermark when it was last read, during the stop or at its end.
    pub source_end_offset: Option<i64>,
    /// The source's last stable offset before the stop. `None` if the source did not respond to the
    /// partition's owner during the stop.
    pub decided_end: Option<i64>,
    /// The lower and upper bounds of the number of records that are missing from the copy.
    pub least_records: i64,
    pub most_records: Option<i64>,
    /// The upper bound of the missing records below `decided_end`.
    pub decided_records: i64,
    /// The transactions that were open at the source. The copy lacks their records if they commit.
    pub open_transactions: i32,
    /// The time from the last moment at which the copy had every offset of the source to the stop.
    pub age: Option<Duration>,
    /// Offsets of the log that do not count as copied, because a request may be misplaced there.
    pub unconfirmed: Option<UnconfirmedOffsets>,
}

/// Why a copy ends where it does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The copy has all records that the source had when the stop queried it.
    CaughtUp,
    /// The source did not respond in time.
    SourceUnresponsive,
    /// The stop did not copy the last records for another reason, which is logged.
    GivenUp,
    /// The partition was PAUSED or FAILED before the stop.
    Halted,
    /// The owner exited before it could report, or runs an older version.
    Unreported,
    /// The clients have used the source, and the mirror had not begun to copy from there.
    Uncopied,
}
