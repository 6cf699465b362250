//! While a partition is mirrored, a background job compares samples of its source and destination
//! logs. This file chooses the offsets of the next sample, tracks which share of the log is
//! verified, and limits the bytes that the job reads.

use std::ops::Range;

/// Target size of a sample.
pub const SAMPLE_BYTES: u64 = 1 << 20;

/// The number of offsets in a partition's first sample, before the size of its records is known.
const FIRST_SAMPLE: i64 = 1_000;

/// Maximum number of offsets of a sample.
const LARGEST_SAMPLE: i64 = 1_000_000;

/// Earlier samples are remembered in this many ranges at most.
const MAX_RANGES: usize = 16;

/// A range of offsets, of which `compared` were found to be equal.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ComparedRange {
    offsets: Range<i64>,
    compared: i64,
}

impl ComparedRange {
    /// Returns the part of this range inside `bounds`. It is not known which of its offsets were
    /// compared. So all offsets outside are assumed to be among them, which keeps the count from
    /// ever being too high.
    fn inside(&self, bounds: &Range<i64>) -> Option<Self> {
        let offsets = self.offsets.start.max(bounds.start)..self.offsets.end.min(bounds.end);
        let outside = length(&self.offsets).saturating_sub(length(&offsets));
        let compared = self.compared.saturating_sub(outside);
        (compared > 0).then_some(Self { offsets, compared })
    }
}

fn length(offsets: &Range<i64>) -> i64 {
    offsets.end.saturating_sub(offsets.start).max(0)
}

/// The verified range of a partition. It starts with the newest offsets, and grows towards the
/// oldest with each sample.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The contiguous range that the latest samples have found equal.
    equal: Option<Range<i64>>,
    /// Earlier samples, by offset. They can overlap `equal`, but not each other.
    earlier: Vec<ComparedRange>,
    /// The number of offsets in the next sample.
    count: i64,
}

impl Default for Verified {
    fn default() -> Self {
        Self {
            equal: None,
            earlier: Vec::new(),
            count: FIRST_SAMPLE,
        }
    }
}

impl Verified {
    /// The end of the newest sample, exclusive; `None` before the first comparison.
    pub fn end_offset(&self) -> Option<i64> {
        self.equal.as_ref().map(|equal| equal.end)
    }

    /// Returns the share of the offsets of `log` that were found equal, in parts per 10,000,
    /// rounded down.
    pub fn share(&self, log: &Range<i64>) -> i16 {
        let ranges = self.compared_ranges().into_iter();
        let inside = ranges.filter_map(|range| range.inside(log));
        let compared: i128 = inside.map(|range| i128::from(range.compared)).sum();

        let parts = (compared * 10_000).checked_div(length(log).into());
        parts.and_then(|parts| parts.try_into().ok()).unwrap_or(0)
    }

    /// All compared offsets, without overlaps.
    fn compared_ranges(&self) -> Vec<ComparedRange> {
        let Some(equal) = &self.equal else {
            return Vec::new();
        };

        let inside = |bounds: Range<i64>| {
            let earlier = self.earlier.iter();
            earlier.filter_map(move |range| range.inside(&bounds))
        };
        let newest = ComparedRange {
            offsets: equal.clone(),
            compared: length(equal),
        };

        let below = inside(0..equal.start);
        let above = inside(equal.end..i64::MAX);
        below.chain([newest]).chain(above).collect()
    }

    /// Moves `equal` into `earlier`, because a sample that does not adjoin it is about to replace
    /// it. If there are too many ranges, the oldest two become one, with the sum of their counts.
    fn set_aside(&mut self) {
        self.earlier = self.compared_ranges();
        while self.earlier.len() > MAX_RANGES {
            let oldest = self.earlier.remove(0);
            if let Some(next) = self.earlier.first_mut() {
                next.offsets.start = oldest.offsets.start;
                next.compared = next.compared.saturating_add(oldest.compared);
            }
        }
    }

    /// The next offsets to compare in `log`. New records come first, then older ones. After the
    /// oldest it starts again with the newest.
    pub fn next_sample(&self, log: &Range<i64>) -> Range<i64> {
        let below = |end: i64| end.saturating_sub(self.count).max(log.start).min(end)..end;
        let newest = below(log.end);
        match &self.equal {
            Some(equal) if equal.end < log.end => newest.start.max(equal.end)..log.end,
            Some(equal) if equal.end == log.end && equal.start > log.start => below(equal.start),
            _ => newest,
        }
    }

    /// Records that the offsets of `sample` are equal. `bytes` is the size of their batches.
    pub fn add(&mut self, sample: Range<i64>, bytes: u64) {
        let offsets = u64::try_from(sample.end.saturating_sub(sample.start)).unwrap_or(0);
        if let Some(fitting) = offsets.saturating_mul(SAMPLE_BYTES).checked_div(bytes) {
            let fitting = i64::try_from(fitting).unwrap_or(LARGEST_SAMPLE);
            self.count = fitting.clamp(1, LARGEST_SAMPLE);
        }

        self.equal = Some(match self.equal.clone() {
            Some(equal) if sample.start == equal.end => equal.start..sample.end,
            Some(equal) if sample.end == equal.start => sample.start..equal.end,
            _ => {
                self.set_aside();
                sample
            }
        });
    }
}

/// A [share](Verified::share) as a number from 0 to 1; `None` for -1.
pub fn fraction(share: i16) -> Option<f64> {
    (share >= 0).then(|| f64::from(share) / 10_000.0)
}

/// The read budget of the background verification, as a share of the mirrored bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allowance {
    /// In hundredths of a byte, to avoid rounding errors.
    hundredths: u64,
}

impl Allowance {
    /// Adds `percent` of `mirrored_bytes` to the budget.
    pub fn earn(&mut self, mirrored_bytes: u64, percent: u64) {
        let earned = mirrored_bytes.saturating_mul(percent);
        self.hundredths = self.hundredths.saturating_add(earned);
    }

    /// True if the budget is sufficient for a sample.
    pub fn allows_a_sample(&self) -> bool {
        self.hundredths / 100 >= SAMPLE_BYTES
    }

    /// Subtracts the bytes that were read, down to 0. They can exceed the budget, because a sample
    /// that is overdue is taken regardless.
    pub fn spend(&mut self, bytes: u64) {
        self.hundredths = self.hundredths.saturating_sub(bytes.saturating_mul(100));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn samples_cover_new_records_first_and_then_older_ones_down_to_the_log_start() {
        let mut verified = Verified::default();
        assert_eq!(verified.end_offset(), None);
        for (log, sample) in [
            (0..2_500, 1_500..2_500),
            (0..2_500, 500..1_500),
            // New records have arrived.
            (0..2_600, 2_500..2_600),
            // The source has removed some.
            (100..2_600, 100..500),
            // All of it is equal, and the next pass begins.
            (100..2_600, 1_600..2_600),
            (100..2_600, 600..1_600),
            // More records have arrived than fit into one sample.
            (100..9_000, 8_000..9_000),
            (100..9_000, 7_000..8_000),
            // The log was truncated.
            (100..200, 100..200),
            (200..200, 200..200),
        ] {
            assert_eq!(verified.next_sample(&log), sample, "{log:?} {verified:?}");
            // Keeps the sample size at 1,000 offsets.
            let offsets = u64::try_from(sample.end - sample.start).unwrap();
            verified.add(sample.clone(), offsets * SAMPLE_BYTES / 1_000);
            assert!(verified.end_offset().unwrap() >= sample.end);
        }
    }

    #[test]
    fn the_verified_share_counts_each_compared_offset_once() {
        let mut verified = Verified::default();
        for (sample, log, share) in [
            (900..1_000, 0..1_000, 1_000),
            (800..900, 0..1_000, 2_000),
            // New records have arrived faster than the samples were taken.
            (1_900..2_000, 0..2_000, 1_500),
            (850..1_900, 0..2_000, 6_000),
            // The source has removed the records that were not compared.
            (800..850, 800..2_000, 10_000),
            // The next pass begins.
            (1_900..2_000, 800..2_000, 10_000),
        ] {
            verified.add(sample.clone(), 1);
            assert_eq!(verified.share(&log), share, "{sample:?}");
        }
        let mut verified = Verified::default();
        for start in (0..100_000).step_by(100) {
            verified.add(start..start + 1, 1);
        }
        assert_eq!(verified.share(&(0..100_000)), 100);
        assert_eq!(verified.earlier.len(), MAX_RANGES);
    }

    #[test]
    fn a_sample_has_about_a_mebibyte() {
        for (bytes, offsets) in [
            (0, FIRST_SAMPLE),
            (1, LARGEST_SAMPLE),
            (SAMPLE_BYTES, 10),
            (SAMPLE_BYTES * 1_000, 1),
        ] {
            let mut verified = Verified::default();
            verified.add(90..100, bytes);
            let log = 0..10_000_000;
            let sample = verified.next_sample(&log);
            assert_eq!(sample.end - sample.start, offsets, "{bytes}");
        }
    }

    #[test]
    fn the_read_budget_is_one_percent_of_mirrored_bytes_and_never_negative() {
        let mut allowance = Allowance::default();
        for _ in 0..100 {
            assert!(!allowance.allows_a_sample());
            allowance.earn(SAMPLE_BYTES, 1);
        }
        assert!(allowance.allows_a_sample());
        allowance.spend(2 * SAMPLE_BYTES);
        assert_eq!(allowance, Allowance::default());
    }

    proptest! {
        #[test]
        fn every_offset_of_an_idle_log_is_eventually_compared(start in 0_i64..10_000, length in 0_i64..50_000, bytes in 1_u64..100_000_000) {
            let log = start..start + length;
            let mut verified = Verified::default();
            let mut left = length;
            while left > 0 {
                let sample = verified.next_sample(&log);
                prop_assert!(log.start <= sample.start && sample.start < sample.end && sample.end <= log.end);
                left -= sample.end - sample.start;
                // Few samples, so that the test is quick.
                verified.add(sample, (bytes / 1_000).max(1));
            }
            prop_assert_eq!(left, 0);
            prop_assert_eq!(verified.end_offset(), (length > 0).then_some(log.end));
        }
    }
}
