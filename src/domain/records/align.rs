//! Before truemirror appends to a destination log, it checks that the log is a copy of the
//! source's. This file has the rules: what the start and end offsets of both logs imply, which
//! offsets must be compared, who may have written them, and how the check can fail. The caller
//! reads the logs.
//!
//! Records that were in the destination before this mirror started are *adopted*: they must match
//! the source's, but may come from any producer.

use std::time::Duration;

use thiserror::Error;

use crate::reasons::{Code, Reason};
use crate::state_topic::turn::AuthoredTurn;
use crate::types::ProducerId;

/// Number of offsets to compare at the end of a destination log when a partition resumes.
pub const COMPARED_OFFSETS: i64 = 1_000;

// Some appends are sent without waiting for replication, so the last offsets of a mirrored log may
// hold misplaced records. The comparison in a failback must cover all of those offsets.
const _: () = assert!(crate::append::unconfirmed::MAX_OFFSETS <= COMPARED_OFFSETS);

/// Starts and ends of both logs. `_end` offsets are exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BothLogEnds {
    /// First offset of the source.
    pub source_log_start_offset: i64,
    /// The source leader's log end. A copy can never be ahead of it.
    pub source_log_end_offset: i64,
    /// First offset of the destination.
    pub destination_log_start_offset: i64,
    /// The destination leader's log end. All records below it are replicated.
    pub destination_log_end_offset: i64,
    /// The destination's last stable offset: all transactions below it are complete.
    pub destination_last_stable_offset: i64,
}

/// Records that both logs have, because truemirror copied one log from the other earlier. Only the
/// last [`COMPARED_OFFSETS`] of them are compared again. That is enough because a log changes only
/// at its end, and the state topic stores each turn with both topic ids, which reveals a recreated
/// topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommonRecords {
    /// Both logs have the same records below this offset; 0 if unknown.
    pub shared_end: i64,
    /// The newest turn ran in the opposite direction, from this mirror's destination to its source.
    pub from_destination: bool,
    /// The newest turn between both topics. See [`history`](crate::failback::history).
    pub newest_turn: Option<AuthoredTurn>,
    /// The mirror has compared the destination's log up to this offset, and is its only writer from
    /// there on.
    pub adopted_end: Option<i64>,
}

impl CommonRecords {
    /// Returns `ends` with the source's start raised to the destination's, if the destination's own
    /// retention may have removed the earlier records between two turns. After any other removal
    /// the starts still differ, and [`judge_ends`] rejects that.
    pub fn without_removed(self, ends: BothLogEnds) -> BothLogEnds {
        let start = ends.destination_log_start_offset;
        if start > self.removable_below() {
            return ends;
        }
        BothLogEnds {
            source_log_start_offset: ends.source_log_start_offset.max(start),
            ..ends
        }
    }

    /// Returns the offset at which a comparison of the offsets from `from` to `end` really has to
    /// begin. Records known to be common are skipped, except for the last `COMPARED_OFFSETS`.
    pub fn compared_from(self, from: i64, end: i64) -> i64 {
        from.max(self.shared_end.min(end).saturating_sub(COMPARED_OFFSETS))
    }
}

/// What to do about records that the source deleted before they were mirrored
/// (`mirror.policy.on_gap`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnGap {
    /// Fill their offsets with fillers, and warn.
    #[default]
    Fill,
    /// The partition becomes FAILED.
    Fail,
}

/// The result of checking only the start and end offsets of both logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InitialCheck {
    /// The destination is empty, and the source starts at its end.
    Empty,
    /// The destination ends below the source's start: there are no common offsets.
    Below,
    /// Compare the records from this offset up to the destination's log end.
    Compare {
        /// First common offset.
        from: i64,
    },
    /// Mirroring cannot continue.
    Stop(AlignFailure),
}

/// Why a partition cannot be mirrored into the destination's existing log.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AlignFailure {
    /// The destination has records that were not copied, and the source no longer has these
    /// offsets.
    #[error(
        "the destination has records from offset {offset} on that are not known to be copied, and \
         the source starts at offset {source_start}, so they cannot be compared"
    )]
    NotCopied {
        /// The first of these records.
        offset: i64,
        /// First offset of the source.
        source_start: i64,
    },
    /// Records at the start of the destination log are missing.
    #[error(
        "the destination starts at offset {destination_start}, the source at {source_start}: \
         records were deleted on the destination"
    )]
    BeginningMissing {
        /// First offset of the source.
        source_start: i64,
        /// First offset of the destination.
        destination_start: i64,
    },
    /// An open transaction at the destination.
    #[error("the destination holds an open transaction from offset {last_stable_offset} on")]
    Undecided {
        /// The destination's last stable offset.
        last_stable_offset: i64,
    },
    /// The destination has more offsets than the source.
    #[error(
        "the destination is ahead: the source ends at offset {source_end}, the destination at \
         {destination_end}; producer id {producer_id} wrote offset {source_end} there"
    )]
    Ahead {
        /// Next offset of the source.
        source_end: i64,
        /// Next offset of the destination.
        destination_end: i64,
        /// The producer of the first additional record.
        producer_id: ProducerId,
    },
    /// The destination is ahead only by the control records written when mirroring last stopped.
    #[error(
        "the destination is ahead: the source ends at offset {source_end}, where the destination \
         has the control record of a stop, so the next record of the source cannot be copied"
    )]
    AheadByStop {
        /// Next offset of the source.
        source_end: i64,
    },
    /// The records differ.
    #[error(
        "source and destination differ at offset {offset}: source has {source_has}, destination \
         has {destination_has} written by producer id {producer_id}"
    )]
    Differs {
        /// First offset that differs.
        offset: i64,
        /// The record of the source, in words.
        source_has: String,
        /// The record of the destination, in words.
        destination_has: String,
        /// The producer of the destination's batch; -1 for a producer that is not idempotent.
        producer_id: ProducerId,
    },
    /// In a compacted topic, more keys differ than the comparison can remember.
    #[error(
        "source and destination cannot be compared: too many keys of this compacted topic exist \
         on one side only"
    )]
    TooManyKeys,
    /// Another producer has written records after those of this mirror. They equal the source's,
    /// but only this mirror may write there.
    #[error(
        "destination changed by another writer at offset {offset}: producer id {producer_id} \
         wrote the batch there, not this mirror; stop the program that writes there"
    )]
    ForeignWriter {
        /// First offset of the batch.
        offset: i64,
        /// Its producer; -1 for a producer that is not idempotent.
        producer_id: ProducerId,
    },
}

/// After a leader election, the source can again show records that the previous leader had deleted.
/// Followers learn of a new log start offset with their next fetch, so the records disappear again
/// within this time.
const REMOVED_AGAIN_WITHIN: Duration = Duration::from_secs(60);

impl AlignFailure {
    /// Converts the failure into a `Reason` with the matching code. `recover` is the command that
    /// retries the topic.
    pub fn reason(&self, recover: &str) -> Reason {
        let code = match self {
            Self::NotCopied { .. } | Self::TooManyKeys => Code::Incomparable,
            Self::BeginningMissing { .. } => Code::CopyRecordsDeleted,
            Self::Undecided { .. } => Code::OpenTransaction,
            Self::Ahead { .. } | Self::AheadByStop { .. } => Code::DestinationAhead,
            Self::Differs { .. } => Code::RecordsDiffer,
            Self::ForeignWriter { .. } => Code::ForeignWriter,
        };
        let reason = Reason::new(code, self.to_string());

        // The other failures are divergences, whose remedy depends on `on_divergence`.
        match self {
            Self::TooManyKeys => reason.with_remedy(format!(
                "exclude the topic, or first save its records, then delete the destination topic \
                 and run {recover}"
            )),
            Self::Undecided { .. } => {
                reason.with_remedy(format!("end this transaction, then run {recover}"))
            }
            _ => reason,
        }
    }

    /// True if the failure may resolve automatically: a new source leader shows records that the
    /// previous leader had deleted, and that truemirror then deleted from the copy. This applies
    /// only to a log that was `mirrored_before`. `lasted` is the duration of the failure.
    pub fn may_pass(&self, mirrored_before: bool, lasted: Duration) -> bool {
        matches!(self, Self::BeginningMissing { .. })
            && mirrored_before
            && lasted < REMOVED_AGAIN_WITHIN
    }

    /// The first different offset, if recreating the destination topic would help; `None` if the
    /// cause is at the source or temporary.
    pub fn diverged_at(&self) -> Option<i64> {
        match self {
            Self::Ahead { source_end, .. } | Self::AheadByStop { source_end } => Some(*source_end),
            Self::BeginningMissing { source_start, .. } => Some(*source_start),
            Self::Differs { offset, .. }
            | Self::ForeignWriter { offset, .. }
            | Self::NotCopied { offset, .. } => Some(*offset),
            Self::Undecided { .. } | Self::TooManyKeys => None,
        }
    }
}

/// Checks the start and end offsets of both logs. If the destination is ahead, `ahead_by` is the
/// producer of its batch at the source's end offset.
pub fn judge_ends(ends: &BothLogEnds, ahead_by: ProducerId) -> InitialCheck {
    let BothLogEnds {
        source_log_start_offset: source_start,
        source_log_end_offset: source_end,
        destination_log_start_offset: destination_start,
        destination_log_end_offset: destination_end,
        destination_last_stable_offset,
    } = *ends;

    if destination_last_stable_offset < destination_end {
        return InitialCheck::Stop(AlignFailure::Undecided {
            last_stable_offset: destination_last_stable_offset,
        });
    }

    if destination_end > source_end {
        return InitialCheck::Stop(AlignFailure::Ahead {
            source_end,
            destination_end,
            producer_id: ahead_by,
        });
    }

    if source_start > destination_end {
        return InitialCheck::Below;
    }
    if destination_start > source_start {
        return InitialCheck::Stop(AlignFailure::BeginningMissing {
            source_start,
            destination_start,
        });
    }

    if destination_start == destination_end {
        return InitialCheck::Empty;
    }
    InitialCheck::Compare {
        from: destination_start.max(source_start),
    }
}

/// Checks the producers of destination batches, in log order. Adopted batches existed before the
/// mirror, and only their content matters.
#[derive(Clone, Debug)]
pub struct Ownership {
    own_ids: Vec<ProducerId>,
    /// All batches from this offset on must be ours. `None` until it is known.
    own_from: Option<i64>,
    met_foreign: bool,
}

impl Ownership {
    /// `own_ids` has all generations of our producer id. Batches below our first batch count as
    /// adopted.
    pub fn new(own_ids: Vec<ProducerId>) -> Self {
        Self {
            own_ids,
            own_from: None,
            met_foreign: false,
        }
    }

    /// Sets the offset, from the state topic, at which this mirror began to write. Batches below it
    /// count as adopted, regardless of their producer.
    pub fn adopted_end(self, offset: Option<i64>) -> Self {
        Self {
            own_from: offset,
            ..self
        }
    }

    /// Checks the next batch.
    ///
    /// # Errors
    /// The batch has another producer, and is not adopted.
    pub fn see(&mut self, base_offset: i64, producer_id: ProducerId) -> Result<(), AlignFailure> {
        if self.own_ids.contains(&producer_id) {
            self.own_from.get_or_insert(base_offset);
            return Ok(());
        }

        self.met_foreign = true;
        if self.own_from.is_some_and(|from| base_offset >= from) {
            return Err(AlignFailure::ForeignWriter {
                offset: base_offset,
                producer_id,
            });
        }
        Ok(())
    }

    /// True if a batch has another producer.
    pub fn met_foreign(&self) -> bool {
        self.met_foreign
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: ProducerId = ProducerId(7);
    const THEIRS: ProducerId = ProducerId(-1);

    fn ends(source: (i64, i64), destination: (i64, i64)) -> BothLogEnds {
        BothLogEnds {
            source_log_start_offset: source.0,
            source_log_end_offset: source.1,
            destination_log_start_offset: destination.0,
            destination_log_end_offset: destination.1,
            destination_last_stable_offset: destination.1,
        }
    }

    #[test]
    fn a_destination_log_starting_after_the_source_is_retried_for_a_minute_if_mirrored_before() {
        let missing = AlignFailure::BeginningMissing {
            source_start: 3,
            destination_start: 5,
        };
        let undecided = AlignFailure::Undecided {
            last_stable_offset: 7,
        };
        let seconds = Duration::from_secs;
        for (failure, mirrored_before, lasted, passes) in [
            (&missing, true, seconds(0), true),
            (&missing, true, seconds(59), true),
            (&missing, true, seconds(60), false),
            (&missing, false, seconds(0), false),
            (&undecided, true, seconds(0), false),
        ] {
            assert_eq!(failure.may_pass(mirrored_before, lasted), passes);
        }
    }

    #[test]
    fn start_and_end_offsets_decide_whether_the_records_of_both_logs_must_be_compared() {
        use AlignFailure::{Ahead, BeginningMissing};
        use InitialCheck::{Below, Compare, Empty, Stop};
        for (source, destination, verdict) in [
            ((0, 0), (0, 0), Empty),
            ((0, 100), (0, 0), Empty),
            ((0, 100), (0, 100), Compare { from: 0 }),
            ((0, 100), (0, 40), Compare { from: 0 }),
            ((30, 100), (0, 40), Compare { from: 30 }),
            ((40, 100), (0, 40), Compare { from: 40 }),
            ((30, 100), (30, 40), Compare { from: 30 }),
            ((30, 100), (30, 30), Empty),
            (
                (0, 10),
                (0, 30),
                Stop(Ahead {
                    source_end: 10,
                    destination_end: 30,
                    producer_id: THEIRS,
                }),
            ),
            ((50, 100), (0, 40), Below),
            ((50, 100), (0, 0), Below),
            (
                (0, 100),
                (20, 40),
                Stop(BeginningMissing {
                    source_start: 0,
                    destination_start: 20,
                }),
            ),
            (
                (0, 100),
                (40, 40),
                Stop(BeginningMissing {
                    source_start: 0,
                    destination_start: 40,
                }),
            ),
        ] {
            assert_eq!(
                judge_ends(&ends(source, destination), THEIRS),
                verdict,
                "{source:?} {destination:?}"
            );
        }
    }

    #[test]
    fn records_copied_before_are_not_compared_again() {
        let shared = |shared_end, from_destination| CommonRecords {
            shared_end,
            from_destination,
            ..CommonRecords::default()
        };
        // (common records below, first offset, end, first compared offset)
        for (shared_end, from, end, wanted) in [
            (0, 0, 5_000, 0),
            (4_000, 0, 5_000, 3_000),
            (4_000, 0, 2_000, 1_000),
            (4_000, 3_500, 5_000, 3_500),
            (500, 0, 5_000, 0),
        ] {
            assert_eq!(shared(shared_end, true).compared_from(from, end), wanted);
        }
        // The destination begins at 20, the source at 0.
        let removed = ends((0, 100), (20, 40));
        let begins =
            |shared: CommonRecords| shared.without_removed(removed).source_log_start_offset;
        assert_eq!(begins(shared(30, true)), 20);
        assert_eq!(begins(shared(10, true)), 0);
        assert_eq!(begins(CommonRecords::default()), 0);
    }

    #[test]
    fn an_open_transaction_on_the_destination_is_reported_first() {
        let open = BothLogEnds {
            destination_last_stable_offset: 5,
            ..ends((0, 3), (0, 9))
        };
        let undecided = AlignFailure::Undecided {
            last_stable_offset: 5,
        };
        assert_eq!(judge_ends(&open, THEIRS), InitialCheck::Stop(undecided));
    }

    #[test]
    fn other_producers_are_accepted_only_below_the_first_mirrored_batch() {
        let seen = |batches: &[ProducerId]| {
            let mut ownership = Ownership::new(vec![ProducerId(5), OURS]);
            let verdict = batches
                .iter()
                .zip(0..)
                .try_for_each(|(id, offset)| ownership.see(offset, *id));
            (verdict, ownership.met_foreign())
        };
        let foreign = |offset| {
            Err(AlignFailure::ForeignWriter {
                offset,
                producer_id: THEIRS,
            })
        };
        assert_eq!(seen(&[OURS, OURS]), (Ok(()), false));
        assert_eq!(seen(&[THEIRS, THEIRS]), (Ok(()), true));
        assert_eq!(seen(&[THEIRS, OURS, OURS]), (Ok(()), true));
        assert_eq!(seen(&[OURS, THEIRS]), (foreign(1), true));
        assert_eq!(seen(&[THEIRS, OURS, THEIRS, OURS]), (foreign(2), true));
    }

    #[test]
    fn client_records_between_two_periods_of_mirroring_are_accepted() {
        // Offset 0 is from our first turn, offset 1 from a client after mirroring was stopped, and
        // our second turn begins at offset 2.
        let mut ownership = Ownership::new(vec![OURS]).adopted_end(Some(2));
        for (offset, producer_id) in [(0, OURS), (1, THEIRS), (2, OURS)] {
            assert_eq!(ownership.see(offset, producer_id), Ok(()));
        }
        let foreign = AlignFailure::ForeignWriter {
            offset: 3,
            producer_id: THEIRS,
        };
        assert_eq!(ownership.see(3, THEIRS), Err(foreign));
    }
}
