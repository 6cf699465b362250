//! A stop also copies the undecided offsets. This file collects the transactions in that range that
//! must be skipped. They are aborted or still open, so no read_committed consumer of the source has
//! seen their records.

use std::collections::HashMap;

use crate::types::ProducerId;

/// A transaction whose records are not copied. Offsets are the source's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hidden {
    /// Its producer.
    pub producer_id: ProducerId,
    /// The transaction's first offset after the last stable offset.
    pub first_offset: i64,
    /// The next offset after the transaction's end marker; `None` while it is open.
    pub end_offset: Option<i64>,
}

/// The offsets from the last stable offset to the high watermark, at the time of the request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Undecided {
    /// The high watermark at that time.
    pub end_offset: i64,
    /// The transactions that are not committed.
    pub hidden: Vec<Hidden>,
}

impl Undecided {
    /// The transactions that extend past `offset`, in the form of a broker's list of aborted
    /// transactions.
    pub fn aborted_from(&self, offset: i64) -> Vec<(ProducerId, i64)> {
        self.hidden
            .iter()
            .filter(|transaction| transaction.end_offset.is_none_or(|end| end > offset))
            .map(|transaction| (transaction.producer_id, transaction.first_offset))
            .collect()
    }

    /// The producer ids of open transactions.
    pub fn open(&self) -> Vec<i64> {
        self.hidden
            .iter()
            .filter(|transaction| transaction.end_offset.is_none())
            .map(|transaction| transaction.producer_id.0)
            .collect()
    }
}

/// Collects transactions from their batches.
#[derive(Debug, Default)]
pub struct Transactions {
    open: HashMap<ProducerId, i64>,
    aborted: Vec<Hidden>,
}

impl Transactions {
    /// Takes one transactional batch, with its offsets from `base` up to `end`. `aborts` is `None`
    /// for records. For the marker that ends a transaction, it says whether that is aborted.
    pub fn see(&mut self, producer_id: ProducerId, base: i64, end: i64, aborts: Option<bool>) {
        let Some(aborts) = aborts else {
            self.open.entry(producer_id).or_insert(base);
            return;
        };

        // A transaction can have begun before the range. If it has no record here, its end marker
        // counts as its beginning.
        let first_offset = self.open.remove(&producer_id).unwrap_or(base);
        if aborts {
            self.aborted.push(Hidden {
                producer_id,
                first_offset,
                end_offset: Some(end),
            });
        }
    }

    /// The transactions that are not committed, by first offset.
    pub fn end(mut self) -> Vec<Hidden> {
        let still_open = self
            .open
            .into_iter()
            .map(|(producer_id, first_offset)| Hidden {
                producer_id,
                first_offset,
                end_offset: None,
            });

        self.aborted.extend(still_open);
        self.aborted
            .sort_by_key(|transaction| (transaction.first_offset, transaction.producer_id));
        self.aborted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_and_aborted_transactions_after_the_last_stable_offset_are_not_mirrored() {
        let mut seen = Transactions::default();
        let id = ProducerId;
        seen.see(id(1), 10, 12, None); // stays open
        seen.see(id(2), 12, 15, None); // commits
        seen.see(id(3), 15, 16, None); // aborts
        seen.see(id(2), 16, 17, Some(false));
        seen.see(id(3), 17, 18, Some(true));
        seen.see(id(3), 18, 20, None); // its next one commits
        seen.see(id(1), 20, 21, None);
        seen.see(id(3), 21, 22, Some(false));
        seen.see(id(4), 22, 23, Some(true)); // began before
        let undecided = Undecided {
            end_offset: 23,
            hidden: seen.end(),
        };
        let hidden: Vec<_> = undecided
            .hidden
            .iter()
            .map(|one| (one.producer_id.0, one.first_offset, one.end_offset))
            .collect();
        assert_eq!(
            hidden,
            [(1, 10, None), (3, 15, Some(18)), (4, 22, Some(23))]
        );
        assert_eq!(undecided.open(), [1]);
        // Producer 3's aborted transaction does not hide its next one.
        assert_eq!(undecided.aborted_from(10).len(), 3);
        assert_eq!(undecided.aborted_from(18), [(id(1), 10), (id(4), 22)]);
    }
}
