//! In a compacted topic, a replay must not overwrite a key that clients have written since the
//! failover, so it looks for those keys in the active cluster's log. This file lists the warnings
//! for when that log may no longer show all of them, for example because tombstones have expired.

use std::fmt;
use std::time::Duration;

/// Why a replay into a compacted topic can put an old value over a newer one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplayWarning {
    ProducersWrite,
    TombstonesMayBeGone,
    RecordsRemoved,
    FailoverOffsetUnknown,
    PartitionsAdded,
}

impl fmt::Display for ReplayWarning {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::ProducersWrite => {
                "producers are writing to it or have an open transaction, and Kafka has no \
                 conditional write (stop them for the replay)"
            }
            Self::TombstonesMayBeGone => {
                "more than its delete.retention.ms may have passed since the failover, so \
                 tombstones may have expired, and deleted keys would come back"
            }
            Self::RecordsRemoved => "it has lost records that clients wrote after the failover",
            Self::FailoverOffsetUnknown => {
                "the failover offset was not recorded, and it has newer timestamps before the \
                 original offsets of the rescued records"
            }
            Self::PartitionsAdded => {
                "partitions were added, so a key's newer record may be in a different partition"
            }
        })
    }
}

/// Where mirroring into the now active cluster stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordedStop {
    /// The end of the copied records of the partition.
    pub offset: i64,
    /// The time of the last switch or failover command that moved clients there. It is stored only
    /// if mirrors are configured in both directions.
    pub time_ms: Option<i64>,
}

/// The point at which the two logs of a partition with rescued records diverged.
#[derive(Clone, Copy, Debug)]
pub struct DivergencePoint {
    pub stop: Option<RecordedStop>,
    /// The lowest offset that a rescued record had on the old cluster, and the timestamp of that
    /// record.
    pub first_rescued_offset: i64,
    pub first_rescued_ms: i64,
    /// The first offset of the active log with a later timestamp than that record.
    pub first_later_offset: Option<i64>,
    pub active_start: i64,
    pub active_end: i64,
}

impl DivergencePoint {
    /// Returns `stop` if it belongs to the failover that lost the records. If its offset is after
    /// the first rescued record, it belongs to a later switch.
    fn failover(&self) -> Option<RecordedStop> {
        let stop = self.stop?;
        (stop.offset <= self.first_rescued_offset).then_some(stop)
    }

    /// The first offset of the active log whose record counts as newer than the rescued ones. It is
    /// before the first rescued record if the first lost offsets were aborted or compacted.
    pub fn offset(&self) -> i64 {
        let failover = self.failover();
        failover.map_or(self.first_rescued_offset, |stop| stop.offset)
    }

    /// Returns the warnings that apply to this partition. `tombstones_kept` is the
    /// `delete.retention.ms` of the active topic.
    pub fn warnings(&self, tombstones_kept: Duration, now_ms: i64) -> Vec<ReplayWarning> {
        let mut warnings = Vec::new();
        let is_before_rescued = |offset| offset < self.first_rescued_offset;
        if self.failover().is_none() && self.first_later_offset.is_some_and(is_before_rescued) {
            warnings.push(ReplayWarning::FailoverOffsetUnknown);
        }

        let has_newer_offsets = self.active_end > self.offset();
        if !has_newer_offsets {
            return warnings;
        }

        if self.active_start > self.offset() {
            warnings.push(ReplayWarning::RecordsRemoved);
        }
        if self.age(now_ms).is_none_or(|age| age >= tombstones_kept) {
            warnings.push(ReplayWarning::TombstonesMayBeGone);
        }
        warnings
    }

    /// Returns the maximum age of a tombstone written since the failover, or `None` if it is
    /// unknown. The time of the failover is estimated from that of the command and that of the
    /// first rescued record. Either can be too late: repeating the command updates its time, and
    /// clients may have kept writing to the old cluster. So the earlier one counts. A time in the
    /// future proves nothing.
    fn age(&self, now_ms: i64) -> Option<Duration> {
        let age_of = |time_ms: i64| u64::try_from(now_ms.checked_sub(time_ms)?).ok();
        let of_record = age_of(self.first_rescued_ms)?;
        let command_ms = self.failover().and_then(|stop| stop.time_ms);
        let of_command = command_ms.and_then(age_of).unwrap_or(0);
        Some(Duration::from_millis(of_record.max(of_command)))
    }
}

#[cfg(test)]
mod tests {
    use super::ReplayWarning::{FailoverOffsetUnknown, RecordsRemoved, TombstonesMayBeGone};
    use super::*;

    const NOW_MS: i64 = 100_000;
    const KEPT: Duration = Duration::from_secs(10);
    const RECENT: DivergencePoint = DivergencePoint {
        stop: stop(100, None),
        first_rescued_offset: 105,
        first_rescued_ms: 95_000,
        first_later_offset: Some(100),
        active_start: 0,
        active_end: 200,
    };

    const fn stop(offset: i64, time_ms: Option<i64>) -> Option<RecordedStop> {
        Some(RecordedStop { offset, time_ms })
    }

    #[test]
    fn records_count_as_newer_from_the_failover_offset_or_else_from_the_first_lost_record() {
        for (stop, offset) in [(stop(100, None), 100), (stop(150, None), 105), (None, 105)] {
            assert_eq!(DivergencePoint { stop, ..RECENT }.offset(), offset);
        }
    }

    #[test]
    fn warns_if_the_active_cluster_may_no_longer_show_a_record_written_after_the_failover() {
        type Change = fn(&mut DivergencePoint);
        let cases: [(Change, &[ReplayWarning]); 11] = [
            (|_| {}, &[]),
            (
                |fork| fork.first_rescued_ms = 90_000,
                &[TombstonesMayBeGone],
            ),
            (
                |fork| fork.first_rescued_ms = 200_000,
                &[TombstonesMayBeGone],
            ),
            (|fork| fork.active_start = 101, &[RecordsRemoved]),
            (|fork| fork.stop = None, &[FailoverOffsetUnknown]),
            (
                |fork| {
                    fork.stop = None;
                    fork.first_later_offset = Some(105);
                },
                &[],
            ),
            (
                |fork| {
                    fork.first_rescued_ms = 1;
                    fork.stop = stop(100, Some(95_000));
                },
                &[TombstonesMayBeGone],
            ),
            (|fork| fork.stop = stop(100, Some(96_000)), &[]),
            (
                |fork| fork.stop = stop(100, Some(90_000)),
                &[TombstonesMayBeGone],
            ),
            (
                |fork| {
                    fork.first_rescued_ms = 1;
                    fork.stop = stop(150, Some(95_000));
                },
                &[FailoverOffsetUnknown, TombstonesMayBeGone],
            ),
            (
                |fork| {
                    fork.first_rescued_ms = 1;
                    fork.active_end = 100;
                },
                &[],
            ),
        ];
        for (change, warnings) in cases {
            let mut fork = RECENT;
            change(&mut fork);
            assert_eq!(fork.warnings(KEPT, NOW_MS), warnings, "{fork:?}");
        }
    }
}
