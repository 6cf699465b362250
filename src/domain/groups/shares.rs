//! Decides where a share group (KIP-932) can resume in a mirrored partition, and how many records
//! that it has already *finished*, and should not get again, will be delivered again.
//!
//! A broker stores a start offset, and the number of finished records after it. It stores both
//! before it moves the start offset past these records, so while the group is idle, the start
//! offset trails by the last acknowledgement. Only a start offset can be set on another cluster.
//!
//! The number of finished records can be derived from the lag. The group coordinator reads the
//! stored state, then the high watermark, and reports
//! `high watermark - start offset - finished records`
//! (`GroupCoordinatorService.computeShareGroupLagAndBuildResponse`). Records of open transactions
//! count in the lag until the group has finished them.

/// One response of the group coordinator about a partition of a share group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareState {
    pub start_offset: i64,
    /// The offsets up to the high watermark that the group has not finished. `None` if the broker
    /// does not know the lag, as before Kafka 4.2.
    pub lag: Option<i64>,
}

/// A share group's state in a partition, the partition's high watermark, and the state again, read
/// in this order.
#[derive(Clone, Copy, Debug)]
pub struct ShareReading {
    /// `None` if the group had no start offset yet.
    pub before: Option<ShareState>,
    pub high_watermark: Option<i64>,
    pub after: ShareState,
}

/// The offsets from a start offset to `end`, all of which a group has finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FinishedRange {
    pub start_offset: i64,
    pub end: i64,
}

/// How far a share group has progressed in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareProgress {
    /// The start offset to set on the destination. The group has finished all records before it.
    pub position: i64,
    /// The maximum number of finished records at or after `position`. `None` without a high
    /// watermark.
    pub most_repeats: Option<i64>,
    /// The range that is known to be finished, to be passed to the next call of `progress`. If new
    /// records have raised the lag above 0 by then, the lag alone does not say which records are
    /// finished.
    pub finished: Option<FinishedRange>,
}

impl ShareReading {
    /// Works out how far the group has progressed. `earlier` is the finished range of the previous
    /// reading.
    pub fn progress(&self, earlier: Option<FinishedRange>) -> ShareProgress {
        let earlier = earlier.filter(|range| self.is_state_of(*range));
        let finished = self.range_without_lag().or(earlier);
        let position = finished.map_or(self.after.start_offset, |range| range.end);

        // With an unknown lag, the group may have finished any record after its position.
        let lag_before = self.before.and_then(|before| before.lag);
        let least_lag = lag_before.min(self.after.lag).unwrap_or(0);
        let most_repeats = self.high_watermark.map(|end| {
            let after_position = end.saturating_sub(position);
            after_position.saturating_sub(least_lag).max(0)
        });

        ShareProgress {
            position,
            most_repeats,
            finished,
        }
    }

    /// Returns the finished range if the lag is 0. That lag proves that the group has finished all
    /// records below the high watermark that the group coordinator saw. The range ends at our high
    /// watermark, which was read earlier and so is not higher. It therefore includes no record that
    /// arrived in between, and the group skips none.
    fn range_without_lag(&self) -> Option<FinishedRange> {
        let ShareState { start_offset, lag } = self.after;
        let end = self.high_watermark?;
        (lag == Some(0) && end > start_offset).then_some(FinishedRange { start_offset, end })
    }

    /// True if the broker still has the start offset and the number of finished records of `range`.
    /// New records change neither. A reset of the group sets the number to 0.
    fn is_state_of(&self, range: FinishedRange) -> bool {
        let implied_end = |state: ShareState| {
            let end = self.high_watermark?.saturating_sub(state.lag?);
            (state.start_offset == range.start_offset).then_some(end)
        };

        // The group coordinator computed the `before` lag from a high watermark at or below ours,
        // and the `after` lag from one at or above ours. Subtracting each lag from ours therefore
        // gives an upper and a lower bound for the start offset plus the finished records.
        let most_end = self.before.and_then(implied_end);
        let least_end = implied_end(self.after);
        match (least_end, most_end) {
            (Some(least), Some(most)) => (least..=most).contains(&range.end),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FINISHED: FinishedRange = FinishedRange {
        start_offset: 100,
        end: 200,
    };

    /// A lag of -1 is unknown.
    fn reading(start_offset: i64, [before, high_watermark, after]: [i64; 3]) -> ShareReading {
        let state = |lag: i64| ShareState {
            start_offset,
            lag: (lag >= 0).then_some(lag),
        };
        ShareReading {
            before: Some(state(before)),
            high_watermark: Some(high_watermark),
            after: state(after),
        }
    }

    #[test]
    fn a_share_group_position_advances_only_if_its_lag_is_zero() {
        // (case, [lag, high watermark, lag], position, most repeats)
        for (case, facts, position, repeats) in [
            ("all finished", [0, 200, 0], 200, 0),
            ("finished in between", [30, 200, 0], 200, 0),
            ("nothing behind the start", [0, 100, 0], 100, 0),
            ("a high watermark below the start", [0, 90, 0], 100, 0),
            ("a record before the high watermark", [0, 201, 1], 100, 101),
            ("a record after the high watermark", [0, 200, 1], 100, 100),
            ("one unfinished record", [1, 200, 1], 100, 99),
            ("no finished record", [100, 200, 100], 100, 0),
            ("no lag from the broker", [-1, 200, -1], 100, 100),
        ] {
            let progress = reading(100, facts).progress(None);
            assert_eq!(progress.position, position, "{case}");
            assert_eq!(progress.most_repeats, Some(repeats), "{case}");
        }
    }

    #[test]
    fn the_known_acknowledged_range_is_reused_until_the_share_group_state_changes() {
        // (case, start offset, [lag, high watermark, lag], position, most repeats)
        for (case, start_offset, facts, position, repeats) in [
            ("new records", 100, [50, 250, 50], 200, 0),
            ("records during the reading", 100, [48, 250, 53], 200, 2),
            ("the group goes on", 200, [40, 250, 40], 200, 10),
            ("a reset to the same start", 100, [150, 250, 150], 100, 0),
            ("a reset during the reading", 0, [50, 250, 250], 0, 200),
            ("a reset and other records", 100, [40, 250, 40], 100, 110),
            ("a reset with the same lag", 0, [50, 250, 50], 0, 200),
            ("no lag from the broker", 100, [-1, 250, -1], 100, 150),
        ] {
            let progress = reading(start_offset, facts).progress(Some(FINISHED));
            assert_eq!(progress.position, position, "{case}");
            assert_eq!(progress.most_repeats, Some(repeats), "{case}");
            let holds = start_offset == 100 && position == 200;
            assert_eq!(progress.finished, holds.then_some(FINISHED), "{case}");
        }
    }

    #[test]
    fn without_a_high_watermark_the_position_is_the_start_offset() {
        let reading = ShareReading {
            high_watermark: None,
            ..reading(100, [0, 200, 0])
        };
        let expected = ShareProgress {
            position: 100,
            most_repeats: None,
            finished: None,
        };
        assert_eq!(reading.progress(Some(FINISHED)), expected);
    }
}
