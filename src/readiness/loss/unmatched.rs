//! Counts the source's records that the destination's copy is missing below its own end offset.
//! Equal end offsets prove nothing, because a source can lose its tail and then accept other
//! records at the same offsets. Records after the end of the copy are counted in `tail`.

use std::ops::Range;

use truemirror_domain::failover::forecast::Count;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_kafka::records::isolation::IsolationLevel;
use truemirror_kafka::records::log::Log;
use truemirror_verify::Unread;
use truemirror_verify::zip::ZipReader;

/// At most this many offsets are compared. Earlier records are estimated from their offsets.
const COMPARED_OFFSETS: i64 = 100_000;

/// How many offsets an estimate compares while the topic is not being mirrored in either direction.
const ESTIMATED_OFFSETS: i64 = 1_000;

/// The search for the last record reads this many offsets at the end of the logs, and tries the
/// next size if it finds no record. A log can end with transaction markers and aborted records.
const WINDOWS: [i64; 3] = [4, 1_000, COMPARED_OFFSETS];

/// Both logs of a partition, up to an offset that both have reached.
#[derive(Debug)]
pub(super) struct Overlap {
    pub(super) logs: BySide<Log>,
    pub(super) starts: BySide<i64>,
    pub(super) end_offset: i64,
    /// The source's leader epochs prove that it still has all records that were mirrored.
    pub(super) is_confirmed: bool,
}

impl Overlap {
    /// Returns the upper bound for the case that both logs are only known to agree below
    /// `agreed_end`.
    pub(super) fn offsets_after(&self, agreed_end: i64) -> Count {
        let offsets = self
            .end_offset
            .saturating_sub(agreed_end.max(self.starts.source));
        Count::up_to(offsets.max(0))
    }

    /// Estimates an upper bound from a few records. The `candidates` are offsets up to which both
    /// logs may agree, highest first. The first one whose preceding record is equal in both logs is
    /// taken, and all offsets after it count as possibly missing.
    pub(super) async fn estimate_unmatched(
        &self,
        state: PartitionState,
        candidates: Vec<i64>,
    ) -> Result<Count, Unread> {
        // Somebody may have deleted the first records of a FAILED copy.
        let missing_start = match state {
            PartitionState::Failed => self.starts.destination.saturating_sub(self.starts.source),
            _ => 0,
        };

        for candidate in candidates {
            if let Some(tombstones) = self.tombstones_near_equal_record(candidate).await? {
                let missing_start = Count::up_to(missing_start.max(0));
                let counts = [self.offsets_after(candidate), tombstones, missing_start];
                return Ok(counts.into_iter().sum());
            }
        }
        Ok(self.offsets_after(0))
    }

    /// Estimates an upper bound while no turn is in progress. It compares the last offsets before
    /// `recorded_end`, where the latest turn ended. One equal record is not enough then: a log that
    /// has lost a transaction's marker is missing that transaction's records, even if equal ones
    /// follow.
    pub(super) async fn estimate_between_turns(
        &self,
        state: PartitionState,
        recorded_end: i64,
    ) -> Result<Count, Unread> {
        let end = recorded_end.clamp(self.starts.source.min(self.end_offset), self.end_offset);
        let before_end = self.count_before(end, ESTIMATED_OFFSETS, state).await?;
        let before_end = Count {
            least: 0,
            ..before_end
        };
        Ok([before_end, self.offsets_after(end)].into_iter().sum())
    }

    /// Counts the missing records, but skips the full comparison if the last record is equal. This
    /// is for use during a turn: only the mirror writes to the copy then, so an equal last record
    /// implies that all earlier ones are equal.
    pub(super) async fn count_unless_equal_at_end(
        &self,
        state: PartitionState,
    ) -> Result<Count, Unread> {
        match self.tombstones_near_equal_record(self.end_offset).await? {
            Some(tombstones) => Ok(tombstones),
            None => self.count_unmatched(state).await,
        }
    }

    pub(super) async fn count_unmatched(&self, state: PartitionState) -> Result<Count, Unread> {
        self.count_before(self.end_offset, COMPARED_OFFSETS, state)
            .await
    }

    /// Counts the missing records below `end`, by comparing the last `offsets` offsets before it.
    async fn count_before(
        &self,
        end: i64,
        offsets: i64,
        state: PartitionState,
    ) -> Result<Count, Unread> {
        let range = last_offsets(self.starts.source..end, offsets);
        let earlier_offsets = range.start.saturating_sub(self.starts.source);
        let matches = self.compare(range).await?;
        Ok(matches.count(earlier_offsets, state))
    }

    /// Checks whether the copy has the source's last record before `end`, and returns `None` if
    /// not. Otherwise, counts the tombstones near that record that only the source has.
    async fn tombstones_near_equal_record(&self, end: i64) -> Result<Option<Count>, Unread> {
        let common_start = self.starts.source.max(self.starts.destination);
        let mut matches = Matches::default();
        for window in WINDOWS {
            let range = last_offsets(common_start..end, window);
            matches = self.compare(range.clone()).await?;
            if matches.last_is_equal.is_some() || range.start <= common_start {
                break;
            }
        }

        // A copy that starts after the source's end offset has none of the source's records.
        let is_equal = matches
            .last_is_equal
            .unwrap_or(self.starts.destination <= end);
        Ok(is_equal.then_some(Count::up_to(matches.tombstones)))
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
                // A record that only the copy has is not a loss.
                (None, _) => {}
                // The log cleaner of each cluster removes old tombstones at its own time, so a
                // missing tombstone is not necessarily a loss.
                (Some(record), None) if record.value.is_none() => {
                    if !self.is_confirmed {
                        matches.tombstones = matches.tombstones.saturating_add(1);
                    }
                }
                _ => matches.add(pair.is_equal()),
            }
        }
        Ok(matches)
    }
}

/// The offsets with which the search for the last record of `range` begins.
pub(super) fn first_window(range: Range<i64>) -> Range<i64> {
    last_offsets(range, WINDOWS[0])
}

fn last_offsets(range: Range<i64>, count: i64) -> Range<i64> {
    range.end.saturating_sub(count).max(range.start)..range.end
}

/// Which records of the source in a range the copy has.
#[derive(Debug, Default)]
struct Matches {
    unmatched: i64,
    /// The tombstones that only the source has. The copy may have removed them, or never had them.
    tombstones: i64,
    /// Whether the copy has the source's first and last record in the range. Both are `None` if the
    /// source has no record there.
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

    /// Returns the bounds for the whole log, which has `earlier_offsets` uncompared offsets before
    /// the compared range.
    fn count(&self, earlier_offsets: i64, state: PartitionState) -> Count {
        let earlier_are_equal =
            self.first_is_equal == Some(true) && state != PartitionState::Failed;
        let uncertain = if earlier_are_equal {
            0
        } else {
            earlier_offsets
        };
        let uncertain = uncertain.saturating_add(self.tombstones);
        Count {
            least: self.unmatched,
            most: Some(self.unmatched.saturating_add(uncertain)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_tombstone_counts_only_in_the_upper_bound_of_the_loss() {
        let mut matches = Matches {
            tombstones: 2,
            ..Matches::default()
        };
        matches.add(true);
        assert_eq!(matches.count(0, PartitionState::Stopped), Count::up_to(2));
    }

    #[test]
    fn uncompared_offsets_count_as_possible_loss_unless_an_equal_record_follows() {
        use PartitionState::{Failed, Mirroring};

        // Each case says which records are equal, and has the number of earlier offsets, the
        // partition's state and the expected bounds.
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
