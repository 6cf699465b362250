//! The last known start and end offsets of a mirrored partition on the source and the destination.
//! From them it computes the lag, and detects records that another program has deleted from the
//! destination.

use std::ops::Range;

use crate::records::align::AlignFailure;

/// The ends of the source's log, exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceEnds {
    /// All transactions below this offset are committed or aborted.
    pub last_stable_offset: i64,
    /// All records below this offset are replicated.
    pub high_watermark: i64,
}

/// The last known starts and ends of both logs. `None` before the first response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Logs {
    /// The first offset of the source's log.
    pub source_start: Option<i64>,
    /// The ends of the source's log.
    pub source_ends: Option<SourceEnds>,
    /// The first offset of the destination's log.
    pub destination_start: Option<i64>,
    /// All records of the destination below this offset are replicated.
    pub destination_high_watermark: Option<i64>,
    /// The highest log start offset of the destination that was seen, or that truemirror expects. A
    /// start above it can mean that another program removed records.
    pub removed_below: Option<i64>,
}

impl Logs {
    /// Stores the offsets from a fetch response of the source.
    pub fn fetched(&mut self, start: i64, ends: SourceEnds) {
        self.source_ends = Some(ends);
        // For a moment, a leader can report a log start offset above its end. That value is
        // ignored, because truemirror would delete the destination's records up to it.
        if start <= ends.last_stable_offset {
            self.source_start = Some(start);
        }
    }

    /// Called when a comparison has found that both logs agree. Stores their log start offsets.
    pub fn compared(&mut self, source_start: i64, destination_start: i64) {
        self.source_start = Some(source_start);
        self.destination_start = Some(destination_start);
        self.expect_start(destination_start);
    }

    /// Notes that the destination's log starts at `start`, or soon will, so that this is not blamed
    /// on another program.
    pub fn expect_start(&mut self, start: i64) {
        self.removed_below = self.removed_below.max(Some(start));
    }

    /// True if [`Logs::found_start`] would fail. The caller must then reread the source's log start
    /// offset first, because it may have advanced since the source's last response.
    pub fn seems_deleted_by_others(&self, start: i64) -> bool {
        let mut logs = *self;
        logs.found_start(start).is_err()
    }

    /// Called when the destination reports that its log starts at `start`. Fails if another program
    /// has removed records there that the source still has.
    pub fn found_start(&mut self, start: i64) -> Result<(), AlignFailure> {
        let Some(source_start) = self.source_start else {
            return Ok(());
        };
        if Some(start) <= self.removed_below {
            return Ok(());
        }

        self.destination_start = Some(start);
        self.removed_below = Some(start);
        if start <= source_start {
            return Ok(());
        }
        Err(AlignFailure::BeginningMissing {
            source_start,
            destination_start: start,
        })
    }

    /// The lag: offsets from the destination's high watermark to the source's last stable offset.
    pub fn lag(&self) -> Option<i64> {
        let ends = self.source_ends?;
        let copied = self.destination_high_watermark?;
        Some(ends.last_stable_offset.saturating_sub(copied).max(0))
    }

    /// The number of offsets between the source's last stable offset and its high watermark.
    pub fn undecided(&self) -> Option<i64> {
        let ends = self.source_ends?;
        let undecided = ends.high_watermark.saturating_sub(ends.last_stable_offset);
        Some(undecided.max(0))
    }

    /// The offsets that both logs have.
    pub fn common(&self) -> Option<Range<i64>> {
        let end = self.source_ends?.last_stable_offset;
        let end = end.min(self.destination_high_watermark?);
        let start = self.source_start.max(self.removed_below).unwrap_or(0);
        (start < end).then_some(start..end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ends(last_stable_offset: i64, high_watermark: i64) -> SourceEnds {
        SourceEnds {
            last_stable_offset,
            high_watermark,
        }
    }

    #[test]
    fn lag_and_common_offsets_are_unknown_until_both_clusters_have_responded() {
        let mut logs = Logs::default();
        assert_eq!(
            (logs.lag(), logs.undecided(), logs.common()),
            (None, None, None)
        );
        assert_eq!(logs.found_start(5), Ok(()));
        logs.fetched(3, ends(20, 25));
        assert_eq!(
            (logs.lag(), logs.undecided(), logs.common()),
            (None, Some(5), None)
        );
        logs.destination_high_watermark = Some(15);
        assert_eq!((logs.lag(), logs.common()), (Some(5), Some(3..15)));
        logs.destination_high_watermark = Some(21);
        assert_eq!((logs.lag(), logs.common()), (Some(0), Some(3..20)));
        logs.expect_start(30);
        assert_eq!(logs.common(), None);
    }

    #[test]
    fn a_log_start_offset_above_the_last_stable_offset_is_ignored() {
        let mut logs = Logs::default();
        logs.fetched(0, ends(20, 20));
        logs.fetched(21, ends(20, 20));
        assert_eq!(logs.source_start, Some(0));
    }

    #[test]
    fn records_deleted_from_the_destination_by_others_are_detected() {
        for (source_start, removed_by_us, start, is_missed) in [
            (0, 0, 0, false),
            (0, 0, 5, true),
            // Deleted from the source as well.
            (5, 0, 5, false),
            // A new source leader still has records that the previous one had deleted.
            (3, 5, 5, false),
            (3, 5, 6, true),
        ] {
            let mut logs = Logs::default();
            logs.compared(source_start, removed_by_us);
            assert_eq!(logs.found_start(start).is_err(), is_missed, "{start}");
            assert_eq!(logs.found_start(start), Ok(()), "told once");
        }
    }
}
