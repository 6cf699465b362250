//! Calculates the data loss of a completed failover. It combines what each partition's owner
//! reported with a final read of the source's log.

use std::cmp::Reverse;

use super::forecast::Count;
use super::loss::{Loss, Unknown};
use crate::state_topic::failover::{
    Ending, FailoverNote, FailoverResult, SourceAtEnd, StoppedPartition,
};
use crate::state_topic::state::DesiredState;
use crate::state_topic::values::TopicValue;

/// The maximum number of partitions in one `FailoverResult`, which is stored as one record of the
/// state topic. That many fill a third of a broker's default batch size limit.
const STORED_PARTITIONS: usize = 4_000;

/// The part of the source's log after the end of the copy, as read at the end of the stop.
#[derive(Clone, Copy, Debug)]
pub struct SourceTail {
    /// The source's high watermark. If mirroring in the opposite direction has begun, the first
    /// offset that it has written to the source.
    pub end_offset: i64,
    pub records: Count,
    /// The records below [`StoppedPartition::decided_end`], if they were counted.
    pub decided_records: Option<i64>,
    pub open_transactions: i32,
}

impl StoppedPartition {
    /// A copy that ends at `end_offset`, before anything is known about its source.
    pub const fn at(end_offset: i64, ending: Ending) -> Self {
        Self {
            ending,
            end_offset,
            source_end_offset: None,
            decided_end: Some(0),
            least_records: 0,
            most_records: None,
            decided_records: 0,
            open_transactions: 0,
            age: None,
            began_at_ms: None,
            unconfirmed: None,
        }
    }

    /// The result for a source partition that was never mirrored, so that all its records are
    /// missing. `ending` is that of the topic's other partitions.
    pub const fn without_copy(ending: Ending, last_stable_offset: i64) -> Self {
        Self {
            decided_end: Some(last_stable_offset),
            decided_records: last_stable_offset,
            ..Self::at(0, ending)
        }
    }

    /// The source's end offset in its first known response during the stop.
    pub(crate) fn first_source_end(&self) -> Option<i64> {
        match self.ending {
            // Later reads of the source can include records that it received after the stop.
            Ending::CaughtUp => Some(self.end_offset),
            // The owner reads `decided_end` once, before it copies the last records.
            Ending::SourceUnresponsive | Ending::GivenUp | Ending::Halted => {
                self.decided_end.or(self.source_end_offset)
            }
            // No owner has reported an offset, so the only response is that to the final count.
            Ending::Unreported | Ending::Uncopied => self.source_end_offset,
        }
    }

    /// Refines the bounds of the missing records that the owner reported, using a later read of the
    /// source.
    pub fn with_tail(self, tail: SourceTail) -> Self {
        // The source's log is shorter than before: it has lost records, or a failback has removed
        // them. It no longer shows the records that were not mirrored, so the owner's report
        // stands.
        if tail.end_offset < self.source_end_offset.unwrap_or(self.end_offset) {
            return self;
        }

        // The read says nothing about the offsets below the end of the copy. So it gives an upper
        // bound only if the copy is empty, or if the owner knew that the logs agree there, which it
        // shows by reporting an upper bound itself.
        let is_prefix = self.most_records.is_some() || self.end_offset == 0;

        // Without a report, `end_offset` is from the history, which ends before an open transaction.
        // The stop may have mirrored records of the tail, so none is certain to be missing.
        let is_tail_missing = self.ending != Ending::Unreported;
        Self {
            source_end_offset: Some(tail.end_offset),
            least_records: if is_tail_missing {
                tail.records.least
            } else {
                0
            },
            most_records: if is_prefix { tail.records.most } else { None },
            decided_records: tail.decided_records.unwrap_or(self.decided_records),
            open_transactions: self.open_transactions.max(tail.open_transactions),
            // `age` says for how long before the stop writes may be missing. That does not apply to
            // a source that is up, because it may have received records during the stop too.
            age: None,
            ..self
        }
    }

    /// Adjusts the result for a source leader that did not respond at the end of the stop.
    /// Producers may have continued to write there, so the loss has no upper bound.
    pub const fn with_unread_tail(self) -> Self {
        Self {
            source_end_offset: None,
            most_records: None,
            age: None,
            ..self
        }
    }

    /// Adjusts the result for an original that was deleted before the stop. The source then has no
    /// records that the copy could be missing.
    pub const fn without_original(self) -> Self {
        Self {
            source_end_offset: Some(self.end_offset),
            most_records: Some(0),
            unconfirmed: self.unconfirmed,
            ..Self::at(self.end_offset, Ending::CaughtUp)
        }
    }

    /// Returns a key that sorts partitions by their loss: first by the records that are known to be
    /// missing, then by those that may be. A partition with `unconfirmed` offsets, where records
    /// may have landed at the wrong offset, ranks above both, so that a shortened list never leaves
    /// it out.
    pub fn loss_rank(&self) -> impl Ord + use<> {
        let known = self.least_records.max(self.decided_records);
        let possible = self.most_records.unwrap_or(i64::MAX);
        (
            self.unconfirmed.is_some(),
            known,
            possible,
            self.open_transactions,
            self.age,
        )
    }

    pub fn loss(&self) -> Loss {
        self.loss_or(Unknown::SourceUnresponsive)
            .measured_at(self.began_at_ms)
    }

    /// Returns the loss of this partition. `unread` is the reason to give if the original's end
    /// offset is unknown.
    fn loss_or(&self, unread: Unknown) -> Loss {
        let records = Count {
            least: self.least_records,
            most: self.most_records,
        };
        let reason = match (self.ending, self.source_end_offset) {
            (Ending::Unreported, _) => Unknown::Unreported,
            (_, None) => unread,
            (Ending::Uncopied, Some(_)) => Unknown::NotCopied,
            (_, Some(_)) => Unknown::NotCompared,
        };
        Loss::new(records, self.age, reason)
    }

    /// Returns the number of transactions that were open on the source. `None` if none is known and
    /// nobody has read the end of the source's log, where they would be.
    pub fn known_open_transactions(&self) -> Option<i32> {
        let is_read = self.source_end_offset.is_some() && self.ending != Ending::Uncopied;
        (is_read || self.open_transactions > 0).then_some(self.open_transactions)
    }

    /// True if the copy is, or may be, missing records.
    pub fn may_be_missing_records(&self) -> bool {
        self.most_records != Some(0) || self.open_transactions > 0 || self.unconfirmed.is_some()
    }
}

impl FailoverNote {
    /// True if the stop has a result that an operator must acknowledge.
    pub fn may_be_missing_records(&self) -> bool {
        self.result
            .as_ref()
            .is_some_and(FailoverResult::may_be_missing_records)
    }
}

impl FailoverResult {
    /// Keeps only the worst partitions of a huge topic, so that the result fits into one record of
    /// the state topic.
    pub fn abridged(self) -> Self {
        let mut partitions = Vec::from_iter(self.partitions);
        partitions.sort_by_key(|(_, partition)| Reverse(partition.loss_rank()));
        let omitted = partitions.split_off(partitions.len().min(STORED_PARTITIONS));

        Self {
            partitions: partitions.into_iter().collect(),
            omits_incomplete_partitions: omitted
                .iter()
                .any(|(_, partition)| partition.may_be_missing_records()),
            ..self
        }
    }

    pub fn loss(&self) -> Loss {
        let omitted = self
            .omits_incomplete_partitions
            .then(|| Loss::unknown(Unknown::TooManyPartitions));
        let unread = match self.source {
            SourceAtEnd::Listed => Unknown::OriginalUnread,
            SourceAtEnd::Unreachable | SourceAtEnd::Blocked => Unknown::SourceUnresponsive,
        };
        let losses = self
            .partitions
            .values()
            .map(|partition| partition.loss_or(unread));
        let of_copies: Loss = losses.chain(omitted).sum();

        let loss = match self.source {
            SourceAtEnd::Listed => of_copies,
            SourceAtEnd::Unreachable if !self.partitions.is_empty() => {
                of_copies.with_unlisted(self.refresh_interval)
            }
            SourceAtEnd::Unreachable | SourceAtEnd::Blocked => {
                let later_writes = Loss::unknown(Unknown::SourceUnresponsive);
                [of_copies, later_writes].into_iter().sum()
            }
        };

        let beginnings = self.partitions.values().map(|stopped| stopped.began_at_ms);
        loss.measured_at(beginnings.min().flatten())
    }

    pub fn open_transactions(&self) -> i32 {
        let counts = self.partitions.values().map(|end| end.open_transactions);
        counts.fold(0, i32::saturating_add)
    }

    /// True if the operator must be told about this result.
    pub fn may_be_missing_records(&self) -> bool {
        self.source != SourceAtEnd::Listed
            || self
                .partitions
                .values()
                .any(StoppedPartition::may_be_missing_records)
    }

    /// The records that a source which is still up keeps for itself: all that were decided before
    /// the stop, and the later ones that were counted.
    pub fn avoidably_missing_records(&self) -> i64 {
        if self.source == SourceAtEnd::Unreachable {
            return 0;
        }

        let partitions = self.partitions.values();
        partitions
            .map(|partition| partition.decided_records.max(partition.least_records))
            .fold(0, i64::saturating_add)
    }

    /// True if a failback has cleared up a possible loss, in which no record was known to be
    /// missing. The reverse mirror has then compared both logs: either they were identical, or the
    /// records that differed were saved to a rescue topic, which is reported separately.
    ///
    /// `record` is this mirror's state record of the stopped topic, and `pair_record` is that of
    /// the reverse mirror. `was_repaired` says that the reverse mirror removed records from the old
    /// source.
    pub fn is_settled_by(
        &self,
        record: &TopicValue,
        pair_record: &TopicValue,
        was_repaired: bool,
    ) -> bool {
        let has_later_turn = pair_record.turn > record.turn && pair_record.claim.is_none();
        // The overrides are applied after the comparison, and a pause does not undo either.
        let has_overrides =
            !pair_record.restored_configs.is_empty() && pair_record.recreating.is_none();
        let has_compared =
            has_later_turn && (has_overrides || pair_record.desired == DesiredState::Stopped);
        let has_dropped_records = was_repaired && pair_record.rescue_topic.is_none();
        self.loss().records().least == 0 && has_compared && !has_dropped_records
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The report of an owner that has copied 10 offsets, while the source's last stable offset was
    /// 30.
    fn reported(ending: Ending, source_end_offset: Option<i64>) -> StoppedPartition {
        StoppedPartition {
            source_end_offset,
            most_records: source_end_offset.map(|end| end - 10),
            decided_end: Some(30),
            decided_records: 20,
            ..StoppedPartition::at(10, ending)
        }
    }

    fn tail(end_offset: i64, records: i64) -> SourceTail {
        SourceTail {
            end_offset,
            records: Count::exactly(records),
            decided_records: Some(records.min(15)),
            open_transactions: 0,
        }
    }

    #[test]
    fn reading_the_source_tail_bounds_the_loss_only_if_earlier_offsets_match() {
        let given_up = reported(Ending::GivenUp, Some(30));
        for (partition, tail, expected) in [
            (given_up, tail(35, 19), "19 records"),
            (given_up, tail(10, 0), "at most 20 records"),
            (
                reported(Ending::SourceUnresponsive, None),
                tail(35, 19),
                "at least 19 records (a mirrored topic may have diverged from its source)",
            ),
            (
                StoppedPartition::at(10, Ending::Unreported),
                tail(10, 0),
                "an unknown number of records (the process that owned a partition did not report)",
            ),
            (
                StoppedPartition::at(10, Ending::Unreported),
                tail(12, 1),
                "an unknown number of records (the process that owned a partition did not report)",
            ),
            (
                StoppedPartition::without_copy(Ending::GivenUp, 7),
                tail(7, 7),
                "7 records",
            ),
        ] {
            assert_eq!(partition.with_tail(tail).loss().to_string(), expected);
        }
    }

    #[test]
    fn every_record_that_a_reachable_source_keeps_counts_as_avoidable_loss() {
        use SourceAtEnd::{Blocked, Listed, Unreachable};

        let later_writes = StoppedPartition {
            least_records: 5,
            most_records: Some(5),
            ..StoppedPartition::at(10, Ending::CaughtUp)
        };
        for (partition, source, expected) in [
            (reported(Ending::GivenUp, Some(30)), Listed, 20),
            (reported(Ending::SourceUnresponsive, None), Listed, 20),
            (reported(Ending::SourceUnresponsive, None), Unreachable, 0),
            (reported(Ending::SourceUnresponsive, None), Blocked, 20),
            (reported(Ending::Halted, Some(30)), Listed, 20),
            (later_writes, Listed, 5),
        ] {
            let result = FailoverResult {
                source,
                partitions: [(0, partition)].into(),
                ..FailoverResult::default()
            };
            assert_eq!(result.avoidably_missing_records(), expected, "{result:?}");
            assert!(result.may_be_missing_records(), "{result:?}");
        }
    }

    #[test]
    fn a_caught_up_partition_has_an_unknown_loss_if_the_source_cannot_be_read() {
        let caught_up = reported(Ending::CaughtUp, Some(10));
        assert_eq!(caught_up.loss(), Loss::NONE);
        assert_eq!(caught_up.with_unread_tail().loss().records().most, None);
    }

    #[test]
    fn the_result_of_a_huge_topic_keeps_only_the_partitions_with_the_most_loss() {
        let lacking = |records| StoppedPartition {
            least_records: records,
            most_records: Some(records),
            ..StoppedPartition::at(0, Ending::GivenUp)
        };
        for (others_lack, expected) in [(0, Some(9)), (1, None)] {
            let mut result = FailoverResult {
                source: SourceAtEnd::Listed,
                partitions: (0..5_000)
                    .map(|index| (index, lacking(others_lack)))
                    .collect(),
                ..FailoverResult::default()
            };
            result.partitions.insert(4_999, lacking(9));

            let result = result.abridged();
            assert_eq!(result.partitions.len(), STORED_PARTITIONS);
            assert_eq!(result.partitions[&4_999], lacking(9));
            assert_eq!(result.loss().records().most, expected);
        }
    }

    #[test]
    fn the_loss_is_unknown_if_the_source_is_unreachable_at_the_end_of_a_stop() {
        let complete = StoppedPartition {
            most_records: Some(0),
            ..StoppedPartition::at(10, Ending::CaughtUp)
        };
        for partitions in [[].into(), [(0, complete)].into()] {
            let result = FailoverResult {
                partitions,
                ..FailoverResult::default()
            };
            assert_eq!(result.loss().records(), Count::UNKNOWN);
            assert!(result.may_be_missing_records());
        }
    }

    #[test]
    fn failback_clears_an_unknown_loss_unless_it_removes_records_without_saving_them() {
        let result = |least_records| FailoverResult {
            partitions: [(
                0,
                StoppedPartition {
                    least_records,
                    ..StoppedPartition::at(10, Ending::SourceUnresponsive)
                },
            )]
            .into(),
            ..FailoverResult::default()
        };
        let pair_record = |turn, rescue_topic: Option<&str>| TopicValue {
            turn,
            restored_configs: vec![("retention.ms".into(), None)],
            rescue_topic: rescue_topic.map(Into::into),
            ..TopicValue::default()
        };
        let paused = |record| TopicValue {
            desired: DesiredState::Paused,
            ..record
        };
        let uncompared = TopicValue {
            restored_configs: Vec::new(),
            ..pair_record(1, None)
        };
        for (least_records, pair_record, was_repaired, expected) in [
            (0, paused(pair_record(1, None)), false, true),
            (0, paused(uncompared), false, false),
            (0, pair_record(1, None), false, true),
            (0, pair_record(1, Some("rescued")), true, true),
            (0, pair_record(1, None), true, false),
            (0, pair_record(0, None), false, false),
            (3, pair_record(1, Some("rescued")), true, false),
        ] {
            let stopped = TopicValue::default();
            let is_settled =
                result(least_records).is_settled_by(&stopped, &pair_record, was_repaired);
            assert_eq!(is_settled, expected, "{least_records} {pair_record:?}");
        }
    }

    #[test]
    fn a_recreated_source_topic_is_not_reported_as_an_unreachable_source() {
        let result = FailoverResult {
            source: SourceAtEnd::Listed,
            partitions: [(0, StoppedPartition::at(10, Ending::Halted))].into(),
            ..FailoverResult::default()
        };
        assert_eq!(result.loss().why_unknown(), Some(Unknown::OriginalUnread));
    }
}
