//! Finds the unconfirmed offsets of a copy. An overlapped request can be misplaced if its leader is
//! deposed and re-elected while it is in flight. Only the last batches of the destination are
//! needed, so a new process can do this without stored state or the source.
//!
//! An overlapped request can only be misplaced as the first append after two elections, and its
//! writer sends nothing more until it has compared the logs. So it is the last request in the log,
//! and its leader epoch is at least two above that of the preceding batch.

use std::fmt;

use crate::types::LeaderEpoch;

/// The maximum number of unreplicated offsets while requests are overlapped.
pub const MAX_OFFSETS: i64 = 1_000;

/// The widest hole that an overlapped request may fill with control batches.
pub(super) const MAX_FILLERS: i64 = 32;

/// The maximum number of batches after a hole that may be overlapped before the next hole.
pub(super) const MAX_BATCHES: usize = 32;

/// The number of elections that it takes to misplace a request: one deposes its leader, and one
/// brings the leader back.
pub const ELECTIONS: i32 = 2;

/// Offsets of a mirrored log that may hold a misplaced request. Only a comparison with the source
/// can confirm them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnconfirmedOffsets {
    pub first_offset: i64,
    pub end_offset: i64,
}

impl fmt::Display for UnconfirmedOffsets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let first = self.first_offset;
        match self.end_offset.saturating_sub(1) {
            last if last > first => write!(f, "offsets {first} to {last}"),
            _ => write!(f, "offset {first}"),
        }
    }
}

/// A batch that truemirror has written.
#[derive(Clone, Copy, Debug)]
pub struct TailBatch {
    pub first_offset: i64,
    pub end_offset: i64,
    pub leader_epoch: LeaderEpoch,
    pub is_control: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TailFinding {
    /// The last request cannot be misplaced.
    Confirmed,
    Unconfirmed(UnconfirmedOffsets),
    /// The check also needs the batch before the given ones. If the log no longer has it, the last
    /// request may be misplaced at these offsets, if any.
    NeedsEarlierBatch(Option<UnconfirmedOffsets>),
}

/// Checks the last batches of a log, given newest first.
pub fn check_tail(batches: &[TailBatch]) -> TailFinding {
    let mut epochs = batches.chunk_by(|later, earlier| later.leader_epoch == earlier.leader_epoch);
    let Some(of_last_epoch @ [last, ..]) = epochs.next() else {
        return TailFinding::NeedsEarlierBatch(None);
    };

    let offsets = UnconfirmedOffsets {
        first_offset: of_last_epoch.last().unwrap_or(last).first_offset,
        end_offset: last.end_offset,
    };
    let count = offsets.end_offset.saturating_sub(offsets.first_offset);
    let is_one_request = match of_last_epoch {
        [_] => count <= MAX_OFFSETS,
        several => count <= MAX_FILLERS && several.iter().all(|batch| batch.is_control),
    };
    if !is_one_request {
        return TailFinding::Confirmed;
    }

    let Some(earlier @ [previous, ..]) = batches.get(of_last_epoch.len()..) else {
        return TailFinding::NeedsEarlierBatch(None);
    };
    if last.leader_epoch.0.saturating_sub(previous.leader_epoch.0) < ELECTIONS {
        return TailFinding::Confirmed;
    }

    // A quiet partition often has a single batch after two elections. But requests are only
    // overlapped shortly after a hole was filled, so the batch is suspect only if a control batch
    // precedes it closely.
    if earlier.iter().any(|batch| batch.is_control) {
        TailFinding::Unconfirmed(offsets)
    } else if earlier.len() > MAX_BATCHES {
        TailFinding::Confirmed
    } else {
        TailFinding::NeedsEarlierBatch(Some(offsets))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `b` is a batch and `c` a control record, each of one offset. `|` is an election.
    fn judge(log: &str) -> TailFinding {
        let mut batches = Vec::new();
        for (epoch, kinds) in (0..).zip(log.split('|')) {
            for kind in kinds.chars() {
                let first_offset = i64::try_from(batches.len()).unwrap();
                batches.push(TailBatch {
                    first_offset,
                    end_offset: first_offset + 1,
                    leader_epoch: LeaderEpoch(epoch),
                    is_control: kind == 'c',
                });
            }
        }
        batches.reverse();
        check_tail(&batches)
    }

    #[test]
    fn a_single_request_after_two_elections_is_flagged_as_possibly_misplaced() {
        for (log, wanted) in [
            ("bcb||b", "offset 3"),
            ("bc||c", "offset 2"),
            ("bc|||ccc", "offsets 2 to 4"),
        ] {
            let TailFinding::Unconfirmed(offsets) = judge(log) else {
                panic!("{log} is confirmed");
            };
            assert_eq!(offsets.to_string(), wanted);
        }
    }

    #[test]
    fn nothing_is_flagged_after_one_election_a_second_request_or_without_control_batches() {
        let without_holes = "b".repeat(MAX_BATCHES + 1) + "||b";
        for log in ["bcbc", "bcb|b", "bc||bc", "bc||bb", &without_holes] {
            assert_eq!(judge(log), TailFinding::Confirmed, "{log}");
        }
    }
}
