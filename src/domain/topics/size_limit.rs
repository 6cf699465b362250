//! Calculates the `retention.bytes` for a copy that takes more space than its original.
//!
//! To keep offsets identical, a copy has a filler in each hole. An aborted or compacted record can
//! take far less space than its filler, so the original's limit would make the brokers delete
//! records that the original keeps.

pub const RETENTION_BYTES: &str = "retention.bytes";

/// The size of a control record with its batch, which is the largest filler.
const FILLER_BYTES: i64 = 78;

/// A difference of up to 1/100 of the limit is ignored, because brokers delete whole segments
/// anyway.
const NEGLIGIBLE_PART: i64 = 100;

/// The facts about one partition of a copy. `None` stands for a size that was not measured.
#[derive(Clone, Copy, Debug, Default)]
pub struct PartitionSizes {
    /// The size on the destination, in bytes.
    pub copy: Option<i64>,
    /// The size on the source, in bytes.
    pub original: Option<i64>,
    /// How much larger the copy was than its original when both were last measured.
    pub last_excess: Option<i64>,
    /// The number of offsets between the log start and the log end of the copy.
    pub offsets: i64,
}

impl PartitionSizes {
    /// The lowest limit under which the partition keeps the records that its original would keep
    /// under `limit`.
    pub fn needed_limit(self, limit: i64) -> i64 {
        let most_excess = self.offsets.saturating_mul(FILLER_BYTES);
        let excess = match (self.copy, self.original) {
            (Some(copy), Some(original)) => copy.saturating_sub(original),
            // The original cannot be measured, so use the excess of the last measurement. More
            // fillers can have been written since then, so the limit must also be high enough for
            // everything that the copy has now.
            (Some(copy), None) => {
                let earlier = self.last_excess.unwrap_or(copy);
                earlier.min(copy).max(copy.saturating_sub(limit))
            }
            (None, _) => most_excess,
        };
        let excess = excess.min(most_excess).max(0);

        let is_over_limit = self.copy.is_some_and(|copy| copy > limit);
        if is_over_limit || !is_negligible(excess, limit) {
            limit.saturating_add(excess)
        } else {
            limit
        }
    }
}

/// True if so many bytes make no difference under this `limit`.
pub const fn is_negligible(bytes: i64, limit: i64) -> bool {
    bytes.saturating_abs() <= limit / NEGLIGIBLE_PART
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_bytes_is_raised_by_the_space_of_records_that_fill_offset_holes() {
        const LIMIT: i64 = 2_000_000;
        let cases = [
            (
                "an aborted bulk job",
                Some(4_700_000),
                Some(230_000),
                None,
                6_470_000,
            ),
            (
                "an equal copy at its limit",
                Some(2_500_000),
                Some(2_500_000),
                None,
                LIMIT,
            ),
            (
                "a smaller copy",
                Some(900_000),
                Some(1_000_000),
                None,
                LIMIT,
            ),
            (
                "a few fillers in a small log",
                Some(100_780),
                Some(100_000),
                None,
                LIMIT,
            ),
            (
                "a few fillers in a full log",
                Some(2_000_780),
                Some(2_000_000),
                None,
                2_000_780,
            ),
            (
                "a dead source without an excess",
                Some(900_000),
                None,
                Some(0),
                LIMIT,
            ),
            (
                "a dead source with an excess",
                Some(900_000),
                None,
                Some(500_000),
                2_500_000,
            ),
            (
                "fillers since the last measurement",
                Some(4_700_000),
                None,
                Some(0),
                4_700_000,
            ),
            (
                "an original that was never measured",
                Some(900_000),
                None,
                None,
                2_900_000,
            ),
            (
                "a copy that cannot be measured",
                None,
                None,
                Some(0),
                LIMIT + 61_000 * 78,
            ),
        ];
        for (case, copy, original, last_excess, needed) in cases {
            let sizes = PartitionSizes {
                copy,
                original,
                last_excess,
                offsets: 61_000,
            };
            assert_eq!(sizes.needed_limit(LIMIT), needed, "{case}");
        }
    }
}
