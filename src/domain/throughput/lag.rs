//! Computes the replication lag in seconds, even under constant load. The caller passes in the
//! offsets and the time.
//!
//! The copy of a busy topic is almost never equal to its source at the time of a measurement. So
//! truemirror remembers a source offset with its time. When the copy reaches this offset, it has
//! all records of the source up to this time.

/// Tracks the latest time for which the copy has all records that the source had then. The lag is
/// the time since. `T` is a point in time.
///
/// It needs constant memory: two times and one offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UpToDate<T> {
    at: Option<T>,
    /// An offset of the source that the copy has not reached yet, and when it was read.
    waits_for: Option<(i64, T)>,
}

impl<T: Copy + Ord> UpToDate<T> {
    /// Nothing is assumed about the time before the first measurement.
    pub const UNKNOWN: Self = Self {
        at: None,
        waits_for: None,
    };

    /// Returns the latest time for which the copy is known to be complete. The lag since this time
    /// is never too short, and too long by at most the time between two measurements.
    pub fn at(&self) -> Option<T> {
        self.at
    }

    /// Adds a measurement: the source had `source_end` at `heard_at`, and the destination
    /// has `destination_high_watermark` now.
    pub fn look(&mut self, heard_at: T, source_end: i64, destination_high_watermark: i64) {
        let has = |offset: i64| destination_high_watermark >= offset;
        if has(source_end) {
            self.at = self.at.max(Some(heard_at));
            self.waits_for = None;
            return;
        }

        if let Some((awaited_offset, awaited_at)) = self.waits_for {
            if !has(awaited_offset) {
                return;
            }
            self.at = self.at.max(Some(awaited_at));
        }
        self.waits_for = Some((source_end, heard_at));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_lag_is_unknown_until_the_copy_reaches_an_observed_source_end_offset() {
        let mut completeness = UpToDate::UNKNOWN;
        for (heard_at, source_end, copy_end, expected) in [
            (1, 100, 40, None),
            (2, 120, 99, None),
            (3, 130, 100, Some(1)),
            (4, 130, 130, Some(4)),
        ] {
            completeness.look(heard_at, source_end, copy_end);
            assert_eq!(completeness.at(), expected, "at {heard_at}");
        }
    }

    #[test]
    fn the_time_lag_is_the_age_of_the_first_missing_record() {
        // (time, the source's last stable offset, the destination's high watermark, expected time
        // for which the copy is complete)
        let looks = [
            (1, 10, 10, 1),
            // Idle.
            (2, 10, 10, 2),
            // Under load: never equal, and one second behind.
            (3, 20, 15, 2),
            (4, 30, 25, 3),
            (5, 40, 35, 4),
            // The destination stalls: the records from second 5 are missing.
            (6, 50, 39, 4),
            (9, 90, 39, 4),
            // The copy has what the source had at second 5, but not yet what it had at second 10.
            (10, 95, 70, 5),
            (11, 99, 94, 5),
            (12, 99, 95, 10),
            (13, 99, 99, 13),
            // No newer response from the source.
            (13, 99, 99, 13),
            // The source's log has become shorter, and its current end counts.
            (14, 120, 99, 13),
            (15, 99, 99, 15),
        ];
        let mut lag = UpToDate::UNKNOWN;
        for (now, source, destination, since) in looks {
            lag.look(now, source, destination);
            assert_eq!(lag.at(), Some(since), "at {now}");
        }
    }

    #[test]
    fn an_old_observation_does_not_lower_the_lag() {
        let mut lag = UpToDate::UNKNOWN;
        lag.look(5, 10, 10);
        lag.look(3, 10, 10);
        assert_eq!(lag.at(), Some(5));
    }

    proptest::proptest! {
        #[test]
        fn the_time_lag_is_never_underestimated(steps in proptest::collection::vec((0_i64..20, 0_i64..20), 1..60)) {
            let mut lag = UpToDate::UNKNOWN;
            // The source's end offset at each time.
            let mut had = vec![0_i64];
            let mut source = 0_i64;
            let mut destination = 0_i64;
            for (step, (grows, copied)) in steps.into_iter().enumerate() {
                source += grows;
                destination = source.min(destination + copied);
                had.push(source);
                lag.look(step + 1, source, destination);
                proptest::prop_assert!(had[lag.at().unwrap_or(0)] <= destination);
            }
        }
    }
}
