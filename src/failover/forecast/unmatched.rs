//! Counts the records of the source below the end of a copy that the copy does not have. Equal log
//! ends prove nothing: a source can lose its tail and take other records at the same offsets. Must
//! not count the records behind the copy.

use std::ops::Range;

use truemirror_domain::failover::forecast::Count;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_kafka::records::isolation::IsolationLevel;
use truemirror_kafka::records::log::Log;
use truemirror_verify::Unread;
use truemirror_verify::zip::ZipReader;

/// The most offsets that are compared. Earlier records are counted by their offsets.
const COMPARED_OFFSETS: i64 = 100_000;

/// The search for the last record reads this many offsets at the end of the logs, and the next
/// number if they have no record. A log can end with markers and aborted records.
const WINDOWS: [i64; 3] = [4, 1_000, COMPARED_OFFSETS];

/// Both logs of a partition, up to an offset that both have reached.
#[derive(Debug)]
pub(super) struct Overlap {
    pub(super) logs: BySide<Log>,
    pub(super) starts: BySide<i64>,
    pub(super) end_offset: i64,
}

impl Overlap {
    /// The count if nothing can be compared.
    pub(super) fn upper_limit(&self) -> Count {
        let offsets = self.end_offset.saturating_sub(self.starts.source);
        Count::up_to(offsets.max(0))
    }

    pub(super) async fn count_unmatched(&self, state: PartitionState) -> Result<Count, Unread> {
        // Unless the partition is FAILED, an equal last record stands for all records before it.
        if state != PartitionState::Failed && self.has_equal_last_record().await? {
            return Ok(Count::exactly(0));
        }

        let range = self.last_offsets(COMPARED_OFFSETS, self.starts.source);
        let earlier_offsets = range.start.saturating_sub(self.starts.source);
        let matches = self.compare(range).await?;
        Ok(matches.count(earlier_offsets, state))
    }

    async fn has_equal_last_record(&self) -> Result<bool, Unread> {
        let common_start = self.starts.source.max(self.starts.destination);
        for window in WINDOWS {
            let range = self.last_offsets(window, common_start);
            let matches = self.compare(range.clone()).await?;
            if let Some(is_equal) = matches.last_is_equal {
                return Ok(is_equal);
            }
            if range.start <= common_start {
                break;
            }
        }

        // A copy that begins behind the source's end has none of the source's records.
        Ok(self.starts.destination <= self.end_offset)
    }

    fn last_offsets(&self, count: i64, lowest: i64) -> Range<i64> {
        self.end_offset.saturating_sub(count).max(lowest)..self.end_offset
    }

    async fn compare(&self, range: Range<i64>) -> Result<Matches, Unread> {
        let read = |side: Side| {
            let start = range.start.max(self.starts[side]);
            self.logs[side]
                .read(start..range.end, IsolationLevel::ReadCommitted)
                .sparing()
        };
        let copy = read(Side::Destination);
        let mut logs = ZipReader::new(read(Side::Source), [copy]);

        let mut matches = Matches::default();
        while let Some(pair) = logs.next_pair().await? {
            match pair.records() {
                // A record that only the copy has is no loss.
                (None, _) => {}
                // Each side removes old tombstones at its own time.
                (Some(record), None) if record.value.is_none() => {}
                _ => matches.add(pair.is_equal()),
            }
        }
        Ok(matches)
    }
}

/// Which records of the source in a range the copy has.
#[derive(Debug, Default)]
struct Matches {
    unmatched: i64,
    /// Both are `None` if the source has no record in the range.
    first_is_equal: Option<bool>,
    last_is_equal: Option<bool>,
}

impl Matches {
    fn add(&mut self, is_equal: bool) {
        if !is_equal {
            self.unmatched = self.unmatched.saturating_add(1);
        }
        self.first_is_equal.get_or_insert(is_equal);
        self.last_is_equal = Some(is_equal);
    }

    /// The count for the whole log, which has `earlier_offsets` in front of the compared range.
    fn count(&self, earlier_offsets: i64, state: PartitionState) -> Count {
        let earlier_are_equal =
            self.first_is_equal == Some(true) && state != PartitionState::Failed;
        let in_doubt = if earlier_are_equal {
            0
        } else {
            earlier_offsets
        };
        Count {
            least: self.unmatched,
            most: Some(self.unmatched.saturating_add(in_doubt)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_in_front_of_the_comparison_count_unless_an_equal_record_follows_them() {
        use PartitionState::{Failed, Mirroring};

        // Which records are equal, the earlier offsets and the state; then both limits.
        let cases: [(&[bool], _, _, _); 6] = [
            (&[true, false, false], 50, Mirroring, (2, 2)),
            (&[false, false], 50, Mirroring, (2, 52)),
            (&[false, true], 0, Mirroring, (1, 1)),
            (&[true, true], 50, Failed, (0, 50)),
            (&[], 50, Mirroring, (0, 50)),
            (&[], 0, Failed, (0, 0)),
        ];
        for (records, earlier_offsets, state, (least, most)) in cases {
            let mut matches = Matches::default();
            for is_equal in records {
                matches.add(*is_equal);
            }

            let expected = Count {
                least,
                most: Some(most),
            };
            assert_eq!(
                matches.count(earlier_offsets, state),
                expected,
                "{records:?} {state}"
            );
            assert_eq!(matches.last_is_equal.as_ref(), records.last());
        }
    }
}
