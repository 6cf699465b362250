//! Estimates the cost of a failover if the source failed right now: the records that have not been
//! mirrored, the records that consumer groups would reprocess, and the time until the destination
//! is writable. The caller reads the logs and offsets.

use std::collections::BTreeMap;
use std::fmt;
use std::iter::Sum;
use std::sync::Arc;
use std::time::Duration;

use crate::failover::source_liveness::{PROBE_TIMEOUT, SILENT};
use crate::types::ProducerId;

/// The estimated time until all mirrored topics are writable, if the source dies just as a failover
/// starts and the destination is healthy. Silence before the failover shortens it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailoverTime {
    /// If the source's hosts reject connections.
    pub refused: Duration,
    /// If the source does not respond at all.
    pub silent: Duration,
}

impl FailoverTime {
    /// Adds up the timeouts for which a failover waits for the source, and the time for the work
    /// itself. The latter is a fixed allowance, not a measurement of this destination.
    pub fn of(partitions: usize, long_poll: Duration) -> Self {
        const WORK: Duration = Duration::from_secs(1);
        const WORK_OF_PARTITION: Duration = Duration::from_micros(500);

        let work = WORK_OF_PARTITION.saturating_mul(u32::try_from(partitions).unwrap_or(u32::MAX));
        let refused = long_poll.saturating_add(SILENT + WORK).saturating_add(work);
        Self {
            refused,
            // An owner notices that the source is down when its pending request times out.
            silent: refused.saturating_add(PROBE_TIMEOUT),
        }
    }
}

/// The records of one partition that only the source has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Uncopied {
    /// Records that consumers of the source see, or will see when the open transactions before them
    /// end.
    pub records: Count,
    /// The open transactions; `None` if unknown. Their own records are not part of `records`:
    /// nobody has committed them.
    pub open: Option<Vec<UncommittedTransaction>>,
}

/// An open transaction in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UncommittedTransaction {
    /// Its producer.
    pub producer_id: ProducerId,
    /// Its first offset in the partition.
    pub start_offset: i64,
    /// Its records in the partition, if counted.
    pub records: Option<i64>,
}

/// A consumer group that would read records again at the destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repeat {
    /// The group.
    pub group: Arc<str>,
    /// The number of offsets that it would read again in all partitions.
    pub records: i64,
    /// Partitions in which the destination has no offset of the group. There `auto.offset.reset`
    /// decides.
    pub without_offset: i32,
}

/// A number of records that is known, limited or unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// The lower bound.
    pub least: i64,
    /// The upper bound; `None` if unknown.
    pub most: Option<i64>,
}

impl Count {
    /// Nothing is known.
    pub const UNKNOWN: Self = Self {
        least: 0,
        most: None,
    };

    /// An exact number.
    pub fn exactly(records: i64) -> Self {
        Self {
            least: records,
            most: Some(records),
        }
    }

    /// At most this many records. It is a number of offsets, some of which may have no record.
    pub fn up_to(offsets: i64) -> Self {
        Self {
            least: 0,
            most: Some(offsets),
        }
    }

    /// True if the number is known not to exceed `limit`.
    pub fn is_within(self, limit: u64) -> bool {
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        self.most.is_some_and(|most| most <= limit)
    }
}

impl Sum for Count {
    fn sum<I: Iterator<Item = Self>>(counts: I) -> Self {
        counts.fold(Self::exactly(0), |sum, count| {
            let upper_bounds = sum.most.zip(count.most);
            Self {
                least: sum.least.saturating_add(count.least),
                most: upper_bounds.map(|(left, right)| left.saturating_add(right)),
            }
        })
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.least, self.most) {
            (least, Some(most)) if least == most => write!(f, "{most}"),
            (_, Some(most)) => write!(f, "at most {most}"),
            (0, None) => f.write_str("unknown"),
            (least, None) => write!(f, "at least {least}"),
        }
    }
}

/// The number of offsets that a group would reprocess after a failover. `source` and `destination`
/// are its committed offsets, and `destination_end` is the end of the copy: later records are lost
/// rather than reprocessed.
pub fn repeated(source: i64, destination: i64, destination_end: i64) -> i64 {
    source
        .min(destination_end)
        .saturating_sub(destination)
        .max(0)
}

/// A source batch that has not been mirrored completely.
#[derive(Clone, Copy, Debug)]
pub struct Batch {
    /// The producer.
    pub producer_id: ProducerId,
    /// True if it is part of a transaction, or ends one.
    pub transactional: bool,
    /// For the batch that ends a transaction: true if it aborts the transaction.
    pub aborts: Option<bool>,
    /// The number of its unmirrored records; 0 for control batches.
    pub records: i64,
    /// The offset of the first of these records.
    pub first_offset: Option<i64>,
}

/// Counts the unmirrored records, from the end of the copy to the source's high watermark.
#[derive(Debug, Default)]
pub struct Tail {
    records: i64,
    undecided: BTreeMap<ProducerId, PendingTransaction>,
}

/// A transaction whose end marker has not come yet.
#[derive(Debug)]
struct PendingTransaction {
    records: i64,
    start_offset: i64,
}

impl Tail {
    /// Takes the next batch.
    pub fn see(&mut self, batch: &Batch) {
        if let Some(aborts) = batch.aborts {
            let ended = self.undecided.remove(&batch.producer_id);
            if !aborts && let Some(ended) = ended {
                self.count(ended.records);
            }
            return;
        }

        let Some(offset) = batch.first_offset else {
            return;
        };
        if !batch.transactional {
            return self.count(batch.records);
        }

        let transaction = self
            .undecided
            .entry(batch.producer_id)
            .or_insert(PendingTransaction {
                records: 0,
                start_offset: offset,
            });
        transaction.records = transaction.records.saturating_add(batch.records);
    }

    fn count(&mut self, records: i64) {
        self.records = self.records.saturating_add(records);
    }

    /// Returns the result once all batches up to the high watermark were seen. Transactions without
    /// an end marker are open.
    pub fn end(self) -> Uncopied {
        let mut transactions: Vec<UncommittedTransaction> = self
            .undecided
            .into_iter()
            .map(|(producer_id, undecided)| UncommittedTransaction {
                producer_id,
                start_offset: undecided.start_offset,
                records: Some(undecided.records),
            })
            .collect();
        transactions.sort_by_key(|transaction| transaction.start_offset);

        Uncopied {
            records: Count::exactly(self.records),
            open: Some(transactions),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(producer: i64, transactional: bool, offset: i64, records: i64) -> Batch {
        Batch {
            producer_id: ProducerId(producer),
            transactional,
            aborts: None,
            records,
            first_offset: Some(offset),
        }
    }

    fn marker(producer: i64, aborts: bool) -> Batch {
        Batch {
            producer_id: ProducerId(producer),
            transactional: true,
            aborts: Some(aborts),
            records: 0,
            first_offset: None,
        }
    }

    #[test]
    fn the_loss_excludes_aborted_records_and_lists_open_transactions_separately() {
        let mut tail = Tail::default();
        for batch in [
            // This transaction began before the end of the copy, so only its remaining records are
            // missing.
            data(1, true, 10, 5),
            marker(1, false),
            data(2, true, 16, 4),
            marker(2, true),
            data(-1, false, 21, 9),
            // This transaction stays open, and holds back all records that follow.
            data(3, true, 30, 2),
            data(-1, false, 32, 7),
            data(4, true, 39, 3),
            marker(4, false),
            data(3, true, 43, 1),
            // The marker of a transaction with no unmirrored records.
            marker(5, false),
        ] {
            tail.see(&batch);
        }
        let loss = tail.end();
        assert_eq!(loss.records, Count::exactly(5 + 9 + 7 + 3));
        let open = UncommittedTransaction {
            producer_id: ProducerId(3),
            start_offset: 30,
            records: Some(3),
        };
        assert_eq!(loss.open, Some(vec![open]));
    }

    #[test]
    fn summing_record_counts_keeps_their_lower_and_upper_bounds() {
        let ten = Count::exactly(10);
        let some = Count::up_to(5);
        let unknown = Count::UNKNOWN;
        for (parts, message, within_15) in [
            (vec![], "0", true),
            (vec![ten, ten], "20", false),
            (vec![ten, some], "at most 15", true),
            (vec![ten, unknown], "at least 10", false),
            (vec![unknown], "unknown", false),
            (vec![some, unknown], "unknown", false),
        ] {
            let sum: Count = parts.into_iter().sum();
            assert_eq!((&*sum.to_string(), sum.is_within(15)), (message, within_15));
        }
    }

    #[test]
    fn a_group_reprocesses_the_records_read_since_its_offset_was_synced() {
        for (source, destination, end, wanted) in [
            (90, 90, 100, 0),
            (90, 70, 100, 20),
            // Offsets 80 to 90 were never mirrored, so they are lost rather than reprocessed.
            (90, 70, 80, 10),
            // The group has read further on the destination.
            (90, 95, 100, 0),
        ] {
            assert_eq!(repeated(source, destination, end), wanted);
        }
    }
}
