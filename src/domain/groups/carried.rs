//! Decides whether to sync a group's offsets in the reverse direction: from a copy with a name
//! prefix back to its original on the other cluster. Offsets synced this way are called *carried*.
//!
//! A group of the same name may run on the original's cluster, and a carried offset could make it
//! skip records. The state topic therefore always lists the carried offsets exactly. It never uses
//! the wildcard of [`own_offsets`](super::own_offsets), which counts any offset as truemirror's. A
//! group whose offsets keep changing therefore costs one state record per sync round.

use std::ops::RangeInclusive;

use super::own_offsets::TopicOffsets;
use crate::state_topic::group_records::OwnCommits;

/// Why offsets in a copy cannot safely be applied to its original.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CarryBlocker {
    /// The original has records before the start of the copy, which no consumer of the copy has
    /// seen.
    LateStart,
    /// The copy has a record that the original lacks.
    Differs,
}

/// The logs of one partition, each from its start to its high watermark.
#[derive(Clone, Debug)]
pub struct CopyAndOriginal {
    pub copy: RangeInclusive<i64>,
    pub original: RangeInclusive<i64>,
    /// The offset at which mirroring began, if it was configured to skip the earlier records;
    /// otherwise 0.
    pub first_copied: i64,
}

impl CopyAndOriginal {
    /// Returns the blocker that these offset ranges reveal without a look at the records. The
    /// original's range must be read after the copy's, or a copy that has grown in between would
    /// seem to be longer.
    pub fn blocker(&self) -> Option<CarryBlocker> {
        if *self.original.start() < self.first_copied {
            Some(CarryBlocker::LateStart)
        } else if self.copy.end() > self.original.end() {
            Some(CarryBlocker::Differs)
        } else {
            None
        }
    }

    /// Returns the offset to commit in the original for one `committed` in the copy. It is clamped,
    /// because no group can have read past the end of the copy, and an offset before the start of
    /// the original would trigger `auto.offset.reset`.
    pub fn carried_offset(&self, committed: i64) -> i64 {
        committed.min(*self.copy.end()).max(*self.original.start())
    }
}

/// Returns the names that the original of `copy` can have, the longest first. The state topic does
/// not store which name prefix a mirror adds. But every prefix ends with `.`, `_` or `-`, so the
/// original's name starts after one of these.
pub fn original_names(copy: &str) -> impl Iterator<Item = &str> {
    let separators = copy.match_indices(['.', '_', '-']);
    separators
        .filter_map(|(position, _)| copy.get(position.saturating_add(1)..))
        .filter(|name| !name.is_empty())
}

/// True if a client has committed an offset in any partition of the original, that is, an offset
/// that the state record does not list as carried. The group then runs on that cluster
/// independently, and also decides where it starts in the other partitions.
pub fn has_client_offsets(record: &OwnCommits, at_original: &TopicOffsets) -> bool {
    let mut consumer_offsets = at_original.iter();
    consumer_offsets.any(|(partition, offset)| !record.has(*partition, *offset))
}

/// Returns the state record to write before committing `consumer_offsets`. It lists these offsets,
/// and the earlier carried offsets that are still committed in the original.
pub fn next_record(
    record: &OwnCommits,
    at_original: &TopicOffsets,
    consumer_offsets: &TopicOffsets,
) -> OwnCommits {
    let mut next = record.clone();
    next.offsets
        .retain(|(partition, offset)| at_original.get(partition) == Some(offset));
    next.offsets.extend(consumer_offsets.clone());
    next
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_synced_back_is_clamped_to_both_logs_and_skips_no_record() {
        use CarryBlocker::{Differs, LateStart};
        for (copy, original, first_copied, committed, wanted) in [
            (0..=100, 0..=110, 0, 70, Ok(70)),
            (0..=100, 0..=110, 0, 105, Ok(100)),
            (0..=100, 80..=110, 0, 70, Ok(80)),
            (0..=101, 0..=100, 0, 70, Err(Differs)),
            (50..=100, 49..=100, 50, 70, Err(LateStart)),
            (50..=100, 50..=100, 50, 70, Ok(70)),
        ] {
            let logs = CopyAndOriginal {
                copy,
                original,
                first_copied,
            };
            let found = logs
                .blocker()
                .map_or_else(|| Ok(logs.carried_offset(committed)), Err);
            assert_eq!(found, wanted, "{logs:?}");
        }
    }

    #[test]
    fn the_original_topic_name_can_start_after_any_separator() {
        let names: Vec<_> = original_names("eu-1.new_orders.").collect();
        assert_eq!(names, ["1.new_orders.", "new_orders.", "orders."]);
        assert_eq!(original_names("orders").count(), 0);
    }

    #[test]
    fn the_state_record_lists_exactly_the_offsets_that_were_synced_back() {
        let at = |offset| TopicOffsets::from([(0, offset)]);
        let none = TopicOffsets::new();
        let mut record = OwnCommits::default();
        assert!(!has_client_offsets(&record, &none));
        assert!(has_client_offsets(&record, &at(5)));

        // However often the carried offset changes, an offset committed by a client is recognized.
        record = next_record(&record, &none, &at(10));
        for offset in 11..30 {
            record = next_record(&record, &at(offset - 1), &at(offset));
            assert_eq!(record.offsets, [(0, offset - 1), (0, offset)].into());
        }
        assert!(!has_client_offsets(&record, &at(28)) && !has_client_offsets(&record, &at(29)));
        assert!(has_client_offsets(&record, &at(30)));
        assert!(has_client_offsets(&record, &[(0, 29), (1, 3)].into()));

        assert_eq!(next_record(&record, &at(30), &none), OwnCommits::default());
    }
}
