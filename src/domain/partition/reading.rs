//! The next offset to read at the source, and the problem there. Must not read.

use crate::reasons::Reason;
use crate::types::LeaderEpoch;

/// From this many consecutive responses without a batch on, something is wrong. Fewer can happen
/// when other partitions take all the room of a response.
const EMPTY_RESPONSES: u32 = 3;

/// Damaged responses in a row before the partition is FAILED.
const DAMAGED_AT_MOST: u32 = 3;

/// The next offset to read at the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The offset.
    pub offset: i64,
    /// The source's epoch of the batch before it.
    pub epoch: LeaderEpoch,
    problem: Problem,
}

/// The problem at the next offset.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Problem {
    None,
    /// Consecutive responses without a batch, although the source has offsets there.
    Silence {
        responses: u32,
        /// truemirror is finding out whether a batch of an open transaction proves a hole.
        is_probed: bool,
    },
    /// Consecutive damaged responses.
    Damage {
        responses: u32,
    },
    /// The source's leader has the records, but does not know their epoch.
    UnknownEpoch,
    /// The source is a copy, and has fillers there that its mirror will remove.
    Fillers,
    /// The batch cannot be copied.
    Batch {
        /// The kind of the failure, for metrics.
        kind: &'static str,
        reason: Box<Reason>,
    },
}

impl Reading {
    /// Reads on at `offset`. Nothing is known about this offset yet.
    pub fn at(offset: i64, epoch: LeaderEpoch) -> Self {
        Self {
            offset,
            epoch,
            problem: Problem::None,
        }
    }

    /// The source has answered without a batch, although it has offsets there. True if it must be
    /// found out whether a batch of an open transaction comes next.
    pub fn is_silent(&mut self, has_open_transactions: bool) -> bool {
        let before = match self.problem {
            Problem::None => 0,
            Problem::Silence { responses, .. } => responses,
            // A response without a batch says nothing new about this one.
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
        self.problem = Problem::Silence {
            responses,
            is_probed,
        };
        is_probed && !was_probed
    }

    /// True while truemirror is finding out whether a batch of an open transaction comes next.
    pub fn is_probed(&self) -> bool {
        matches!(self.problem, Problem::Silence { is_probed, .. } if is_probed)
    }

    /// The source need not have a batch there now.
    pub fn may_be_silent(&mut self) {
        if let Problem::Silence { .. } = self.problem {
            self.problem = Problem::None;
        }
    }

    /// The search for a batch of an open transaction has ended.
    pub fn end_probe(&mut self) {
        if let Problem::Silence { is_probed, .. } = &mut self.problem {
            *is_probed = false;
        }
    }

    /// True if the source owes a batch.
    pub fn lacks_batch(&self) -> bool {
        matches!(self.problem, Problem::Silence { responses, .. } if responses >= EMPTY_RESPONSES)
    }

    /// The source has sent a damaged batch. True if it may send a whole one the next time.
    pub fn is_damaged(&mut self) -> bool {
        let before = match self.problem {
            Problem::Damage { responses } => responses,
            _ => 0,
        };
        let responses = before.saturating_add(1);
        self.problem = Problem::Damage { responses };
        responses <= DAMAGED_AT_MOST
    }

    /// The source's leader does not know the epoch. Both logs are compared by their records.
    pub fn epoch_is_unknown(&mut self) {
        self.problem = Problem::UnknownEpoch;
    }

    /// True if the source's leader does not know the epoch.
    pub fn has_unknown_epoch(&self) -> bool {
        self.problem == Problem::UnknownEpoch
    }

    /// The batch there cannot be copied. The partition fails once everything in front of it is
    /// appended.
    pub fn block(&mut self, kind: &'static str, reason: String) {
        self.block_for(kind, Reason::from(reason));
    }

    /// The same with a reason that has a code. The released [`Self::block`] takes exactly a
    /// `String`.
    #[doc(hidden)]
    pub fn block_for(&mut self, kind: &'static str, reason: Reason) {
        let reason = Box::new(reason);
        self.problem = Problem::Batch { kind, reason };
    }

    #[doc(hidden)]
    pub fn found_fillers(&mut self) {
        self.problem = Problem::Fillers;
    }

    #[doc(hidden)]
    pub fn is_at_fillers(&self) -> bool {
        self.problem == Problem::Fillers
    }

    /// The kind and the facts of the failure at the batch there, if it cannot be copied.
    pub fn blocked(&self) -> Option<(&'static str, &str)> {
        self.blockage()
            .map(|(kind, reason)| (kind, reason.facts.as_str()))
    }

    /// Why the batch there cannot be copied: the kind of the failure, and the reason.
    #[doc(hidden)]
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
    fn an_open_transaction_is_looked_for_once_at_a_time() {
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
    fn a_batch_that_stays_damaged_is_given_up_although_empty_responses_come_between() {
        let mut reading = Reading::at(10, LeaderEpoch(1));
        for may_heal in [true, true, true, false] {
            assert!(!reading.is_silent(true));
            assert_eq!(reading.is_damaged(), may_heal);
        }
        reading.block("corrupt", "damaged".to_owned());
        reading.may_be_silent();
        assert_eq!(reading.blocked(), Some(("corrupt", "damaged")));
    }
}
