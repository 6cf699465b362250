//! The fetch position of a partition on the source, and what prevents progress there, such as
//! repeated empty responses, a corrupt batch or an unknown leader epoch. The fetcher reports each
//! response, and learns whether to retry, investigate or fail.

use crate::reasons::Reason;
use crate::types::LeaderEpoch;

/// This many consecutive responses without a batch indicate a problem. Fewer are normal when other
/// partitions fill up the response.
const EMPTY_RESPONSES: u32 = 3;

/// Damaged responses in a row before the partition is FAILED.
const MAX_CORRUPT_RESPONSES: u32 = 3;

/// The next offset to read at the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The offset.
    pub offset: i64,
    /// The source's leader epoch of the batch before `offset`.
    pub epoch: LeaderEpoch,
    problem: Problem,
}

/// The problem at the next offset.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Problem {
    None,
    /// Consecutive responses without a batch, although the source has offsets there.
    EmptyResponses {
        responses: u32,
        /// truemirror is checking whether the next batch belongs to an open transaction, which a
        /// read_committed fetch does not return. That would prove that the offsets before it have
        /// no records.
        is_probed: bool,
    },
    /// Consecutive damaged responses.
    Damage {
        responses: u32,
    },
    /// The source's leader has the records, but does not know their epoch.
    UnknownEpoch,
    /// The source is itself a mirrored topic, and has fillers there that its mirror will remove.
    Fillers,
    /// The batch cannot be copied.
    Batch {
        /// The kind of the failure, for metrics.
        kind: &'static str,
        reason: Box<Reason>,
    },
}

impl Reading {
    /// Continues reading at `offset`. Nothing is known about this offset yet.
    pub fn at(offset: i64, epoch: LeaderEpoch) -> Self {
        Self {
            offset,
            epoch,
            problem: Problem::None,
        }
    }

    /// Counts a response without a batch, although the source has offsets there. True if the caller
    /// must now check whether a batch of an open transaction comes next, which would explain the
    /// empty responses.
    pub fn is_silent(&mut self, has_open_transactions: bool) -> bool {
        let before = match self.problem {
            Problem::None => 0,
            Problem::EmptyResponses { responses, .. } => responses,
            // A response without a batch says nothing new about any of these problems, so the
            // problem stays.
            Problem::Damage { .. }
            | Problem::Fillers
            | Problem::UnknownEpoch
            | Problem::Batch { .. } => {
                return false;
            }
        };

        let responses = before.saturating_add(1);
        let was_probed = self.is_probed();
        let is_probed = was_probed || (responses >= EMPTY_RESPONSES && has_open_transactions);
        self.problem = Problem::EmptyResponses {
            responses,
            is_probed,
        };
        is_probed && !was_probed
    }

    /// True while truemirror is finding out whether a batch of an open transaction comes next.
    pub fn is_probed(&self) -> bool {
        matches!(self.problem, Problem::EmptyResponses { is_probed, .. } if is_probed)
    }

    /// Clears the count of empty responses, because no batch is expected at this offset now.
    pub fn may_be_silent(&mut self) {
        if let Problem::EmptyResponses { .. } = self.problem {
            self.problem = Problem::None;
        }
    }

    /// Called when the check for a batch of an open transaction has ended.
    pub fn end_probe(&mut self) {
        if let Problem::EmptyResponses { is_probed, .. } = &mut self.problem {
            *is_probed = false;
        }
    }

    /// True if the source has repeatedly returned no batch where it should have one.
    pub fn lacks_batch(&self) -> bool {
        matches!(self.problem, Problem::EmptyResponses { responses, .. } if responses >= EMPTY_RESPONSES)
    }

    /// Counts a response with a corrupt batch. True if the fetch should be retried.
    pub fn is_damaged(&mut self) -> bool {
        let before = match self.problem {
            Problem::Damage { responses } => responses,
            _ => 0,
        };
        let responses = before.saturating_add(1);
        self.problem = Problem::Damage { responses };
        responses <= MAX_CORRUPT_RESPONSES
    }

    /// Notes that the source's leader does not know the leader epoch, so the source and destination
    /// logs must be compared by their records instead.
    pub fn epoch_is_unknown(&mut self) {
        self.problem = Problem::UnknownEpoch;
    }

    /// True if the source's leader does not know the epoch.
    pub fn has_unknown_epoch(&self) -> bool {
        self.problem == Problem::UnknownEpoch
    }

    /// Marks the batch at this offset as impossible to copy. The partition fails once everything
    /// before it is appended.
    pub fn block(&mut self, kind: &'static str, reason: Reason) {
        let reason = Box::new(reason);
        self.problem = Problem::Batch { kind, reason };
    }

    pub fn found_fillers(&mut self) {
        self.problem = Problem::Fillers;
    }

    pub fn is_at_fillers(&self) -> bool {
        self.problem == Problem::Fillers
    }

    /// If the batch at this offset cannot be copied, returns the kind of the failure and its
    /// reason.
    pub fn blockage(&self) -> Option<(&'static str, &Reason)> {
        match &self.problem {
            Problem::Batch { kind, reason } => Some((kind, reason)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_empty_fetch_responses_start_one_search_for_an_open_transaction_at_a_time() {
        let mut reading = Reading::at(10, LeaderEpoch(1));
        for (has_open, probes) in [(true, false), (true, false), (false, false), (true, true)] {
            assert_eq!(reading.is_silent(has_open), probes);
        }
        assert!(reading.lacks_batch());
        assert!(!reading.is_silent(true), "one search at a time");
        reading.end_probe();
        assert!(reading.is_silent(true));
        reading.may_be_silent();
        assert!(!reading.lacks_batch());
    }

    #[test]
    fn empty_responses_do_not_reset_the_retry_limit_for_a_corrupt_batch() {
        let mut reading = Reading::at(10, LeaderEpoch(1));
        for may_heal in [true, true, true, false] {
            assert!(!reading.is_silent(true));
            assert_eq!(reading.is_damaged(), may_heal);
        }
        let reason = Reason::without_code("damaged");
        reading.block("corrupt", reason.clone());
        reading.may_be_silent();
        assert_eq!(reading.blockage(), Some(("corrupt", &reason)));
    }
}
