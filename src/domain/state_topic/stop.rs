//! The note about the last stop of a topic: how long it waits for the source, and which records it
//! has left there. Must not judge them.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::append::unconfirmed::UnconfirmedOffsets;

/// A stop that an operator has ordered. A switch needs no such note, because it compares both logs
/// before it stops.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StopNote {
    /// The source has answered during the stop.
    pub source_has_answered: bool,
    /// An operator has ended the wait for the source.
    pub is_abandoned: bool,
    /// The mirror had not begun to copy the topic, so the owners have nothing to report.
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
    pub omits_shortfalls: bool,
}

/// The source when all partitions were STOPPED. The best news comes first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SourceAtEnd {
    /// It has listed its topics.
    Listed,
    /// A broker lives, but a login, a quota or a broken path has kept it from listing them.
    Hindered,
    #[default]
    Silent,
}

/// The end of one copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoppedPartition {
    pub ending: Ending,
    /// The next offset after the last copied record.
    pub end_offset: i64,
    /// The source's high watermark when it was last read, during the stop or at its end.
    pub source_end_offset: Option<i64>,
    /// The source had decided all offsets below this one before the stop. `None` if it has not
    /// answered the owner during the stop.
    pub decided_end: Option<i64>,
    /// The bounds of the records that the source has and the copy lacks.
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
    /// The copy has all records that the source had when the stop asked it.
    CaughtUp,
    /// The source has not answered in time.
    SourceSilent,
    /// The stop has not copied the last records for another cause, which the log names.
    GivenUp,
    /// The partition was PAUSED or FAILED before the stop.
    Halted,
    /// The owner has ended before it could report, or has an older version.
    Unreported,
    /// The clients have used the source, and the mirror had not begun to copy from there.
    Uncopied,
}
