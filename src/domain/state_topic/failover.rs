//! The state record of a failover. It says whether the failover still waits for the source and,
//! once it is complete, how many records each partition may be missing.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::append::unconfirmed::UnconfirmedOffsets;

/// The state record of a stop that an operator has ordered. A planned switch needs none, because it
/// checks that both logs are equal before it stops mirroring.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailoverNote {
    /// The source has responded during the stop.
    pub source_has_answered: bool,
    /// The stop does not wait for the source: an operator has said so, or the source has deleted
    /// the topic.
    pub is_abandoned: bool,
    /// The mirror had not begun to copy the topic, so no process has progress to report for its
    /// partitions.
    pub is_uncopied: bool,
    /// `None` until all partitions are STOPPED.
    pub result: Option<FailoverResult>,
}

impl FailoverNote {
    /// True if the source has responded during the stop, or has shown that it is up at its end.
    pub fn has_found_source_up(&self) -> bool {
        let source_at_end = self.result.as_ref().map(|result| result.source);
        self.source_has_answered
            || source_at_end.is_some_and(|source| source != SourceAtEnd::Unreachable)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailoverResult {
    pub source: SourceAtEnd,
    /// The `metadata_refresh_interval` at the time of the stop.
    pub refresh_interval: Duration,
    pub partitions: BTreeMap<i32, StoppedPartition>,
    /// `partitions` has only the worst partitions, and some that were left out are, or may be,
    /// missing records too.
    pub omits_incomplete_partitions: bool,
}

/// The state of the source when all partitions were STOPPED, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SourceAtEnd {
    /// The source has responded with the list of its topics.
    Listed,
    /// A broker is up, but an authentication failure, a quota or a network problem kept it from
    /// listing them.
    Blocked,
    #[default]
    Unreachable,
}

/// How far one partition had been mirrored when it was stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoppedPartition {
    pub ending: Ending,
    /// The next offset after the last copied record.
    pub end_offset: i64,
    /// The source's high watermark when it was last read, during the stop or at its end.
    pub source_end_offset: Option<i64>,
    /// The source's last stable offset before the stop. `None` if, during the stop, the source did
    /// not respond to the partition's owner.
    pub decided_end: Option<i64>,
    /// The lower and upper bounds of the number of records that are missing from the copy.
    pub least_records: i64,
    pub most_records: Option<i64>,
    /// The upper bound of the missing records below `decided_end`.
    pub decided_records: i64,
    /// The transactions that were open at the source. The copy lacks their records if they commit.
    pub open_transactions: i32,
    /// How long before the stop the copy last had every offset of the source.
    pub age: Option<Duration>,
    /// When the partition's owner began the stop, in milliseconds since 1970.
    pub began_at_ms: Option<i64>,
    /// Offsets at the end of the destination's log that do not count as copied. They were appended
    /// without waiting for the followers, so a leader change may have put records at the wrong
    /// offsets.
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
    /// The process that mirrored the partition exited before it could report.
    Unreported,
    /// Clients have been using the source, but the mirror had not begun to copy from there.
    Uncopied,
}
