//! Finds the batches of aborted transactions in a Fetch response, like a read_committed consumer
//! (`CompletedFetch` of Kafka's consumer). It sees only batch headers, so the caller says which
//! batches are abort markers.

use std::cmp::Reverse;
use std::collections::HashSet;

use crate::types::{BatchHeader, ProducerId};

/// The aborted transactions of one response. Pass all its batches in order.
#[derive(Debug, Default)]
pub struct Aborted {
    /// The aborted transactions that no batch has reached yet, with the highest first offset first.
    ahead: Vec<(ProducerId, i64)>,
    /// The producers whose aborted transaction has begun, and whose abort marker is still ahead.
    aborting: HashSet<ProducerId>,
}

impl Aborted {
    /// Takes the list of the response: producers and the first offsets of their aborted
    /// transactions.
    pub fn new(list: impl IntoIterator<Item = (ProducerId, i64)>) -> Self {
        let mut ahead: Vec<_> = list.into_iter().collect();
        ahead.sort_by_key(|(_, first_offset)| Reverse(*first_offset));
        Self {
            ahead,
            aborting: HashSet::new(),
        }
    }

    /// True if the batch belongs to an aborted transaction. Call this for every batch of the
    /// response, in order.
    pub fn hides(&mut self, header: &BatchHeader, abort_marker: bool) -> bool {
        let has_begun =
            |(_, first_offset): &mut (ProducerId, i64)| *first_offset <= header.last_offset();
        while let Some((producer_id, _)) = self.ahead.pop_if(has_begun) {
            self.aborting.insert(producer_id);
        }

        if abort_marker {
            self.aborting.remove(&header.producer_id);
            return false;
        }
        header.has(BatchHeader::TRANSACTIONAL) && self.aborting.contains(&header.producer_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LeaderEpoch, ProducerEpoch};

    fn header(offsets: std::ops::RangeInclusive<i64>, producer_id: i64, flags: i16) -> BatchHeader {
        let last_offset_delta = i32::try_from(offsets.end() - offsets.start()).unwrap();
        BatchHeader {
            base_offset: *offsets.start(),
            partition_leader_epoch: LeaderEpoch(0),
            attributes: flags,
            last_offset_delta,
            base_timestamp: 0,
            max_timestamp: 0,
            producer_id: ProducerId(producer_id),
            producer_epoch: ProducerEpoch(0),
            base_sequence: 0,
            record_count: last_offset_delta + 1,
            size_bytes: 61,
        }
    }

    #[test]
    fn aborted_transactions_are_hidden_as_a_consumer_hides_them() {
        const DATA: i16 = BatchHeader::TRANSACTIONAL;
        const MARKER: i16 = BatchHeader::TRANSACTIONAL | BatchHeader::CONTROL;
        let aborted = |producer_id, first_offset| (ProducerId(producer_id), first_offset);
        // The list is not in order, and the transaction of producer 9 began before this response.
        let list = vec![aborted(7, 20), aborted(9, 2), aborted(7, 10)];
        let mut state = Aborted::new(list);
        let steps = [
            (header(5..=6, 9, DATA), false, true, "began earlier"),
            (
                header(7..=9, 7, DATA),
                false,
                false,
                "before its first offset",
            ),
            (
                header(10..=12, 7, DATA),
                false,
                true,
                "from its first offset",
            ),
            (header(13..=13, 8, DATA), false, false, "another producer"),
            (
                header(14..=14, 7, 0),
                false,
                false,
                "outside of transactions",
            ),
            (header(15..=15, 9, MARKER), true, false, "the end of 9"),
            (header(16..=16, 9, DATA), false, false, "9 after its end"),
            (header(17..=17, 7, MARKER), true, false, "the end of 7"),
            (header(18..=19, 7, DATA), false, false, "between its two"),
            (header(18..=21, 7, DATA), false, true, "the second of 7"),
        ];
        for (header, abort_marker, hidden, why) in steps {
            assert_eq!(state.hides(&header, abort_marker), hidden, "{why}");
        }
    }
}
