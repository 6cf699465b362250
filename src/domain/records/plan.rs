//! Decides how each batch of a Fetch response is copied to the destination: unchanged, re-encoded,
//! or replaced by fillers. It sees only batch headers, and refers to batches by index.
//!
//! The copy gets the records that a read_committed consumer of the source sees, and fillers at
//! offsets without a visible record.

use thiserror::Error;

use crate::records::aborted::Aborted;
use crate::types::{BatchHeader, LeaderEpoch};

/// One batch of a Fetch response.
#[derive(Clone, Copy, Debug)]
pub struct Seen<'a> {
    /// Its header.
    pub header: &'a BatchHeader,
    /// True for the control batch that aborts its producer's transaction.
    pub abort_marker: bool,
}

/// The action for the next offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Append the batch with this index unchanged, except for its header.
    Append {
        /// Position in the list that was planned.
        index: usize,
    },
    /// Encode the batch with this index again, from the next offset on, and append it. Needed if
    /// offsets are missing in the batch, or if its timestamps come from the source broker.
    Recode {
        /// Position in the list that was planned.
        index: usize,
    },
    /// Write fillers up to `end_offset`, because consumers of the source see no records at these
    /// offsets.
    Fill {
        /// The next offset after the fill.
        end_offset: i64,
        /// The source's leader epoch there.
        epoch: LeaderEpoch,
    },
}

/// Why a partition cannot copy a batch. Offsets are the source's.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum PlanFailure {
    /// An unknown codec.
    #[error(
        "the batch at offset {offset} names the unknown codec {codec}; is the source log damaged?"
    )]
    UnknownCodec {
        /// First offset of the batch.
        offset: i64,
        /// The number in the attributes.
        codec: i16,
    },
}

/// Plans `batches` of one response, in log order, from offset `cursor` on. Stops at the first batch
/// that cannot be copied faithfully, and still returns the actions before it.
pub fn plan<'a>(
    cursor: i64,
    batches: impl IntoIterator<Item = Seen<'a>>,
    mut aborted: Aborted,
) -> (Vec<Action>, Option<PlanFailure>) {
    let mut next_offset = cursor;
    let mut actions = Vec::new();

    for (index, seen) in batches.into_iter().enumerate() {
        let batch = seen.header;
        // `aborted` must see every batch, also one that lies below the cursor.
        let is_aborted = aborted.hides(batch, seen.abort_marker);
        // A fetch returns whole batches, so it can repeat offsets that are planned already.
        if batch.end_offset() <= next_offset {
            continue;
        }

        let epoch = batch.partition_leader_epoch;
        // The source returns batches in order and skips none, so it has no record in between.
        if batch.base_offset > next_offset {
            fill(&mut actions, batch.base_offset, epoch);
            next_offset = batch.base_offset;
        }

        // A read_committed consumer gets no record of these batches, so fillers lose nothing.
        if is_aborted || batch.has(BatchHeader::CONTROL) || batch.record_count == 0 {
            fill(&mut actions, batch.end_offset(), epoch);
        } else if let Err(codec) = batch.codec() {
            let offset = batch.base_offset;
            return (actions, Some(PlanFailure::UnknownCodec { offset, codec }));
        } else if batch.base_offset < next_offset
            || has_holes(batch)
            || batch.has(BatchHeader::LOG_APPEND_TIME)
        {
            actions.push(Action::Recode { index });
        } else {
            actions.push(Action::Append { index });
        }

        next_offset = batch.end_offset();
    }

    (actions, None)
}

/// Adds a fill up to `end_offset`, and merges it with a previous fill.
fn fill(actions: &mut Vec<Action>, end_offset: i64, epoch: LeaderEpoch) {
    let fill = Action::Fill { end_offset, epoch };
    match actions.last_mut() {
        Some(last @ Action::Fill { .. }) => *last = fill,
        _ => actions.push(fill),
    }
}

/// True if compaction has removed records in the middle of the batch, or at its end.
fn has_holes(batch: &BatchHeader) -> bool {
    i64::from(batch.record_count) != i64::from(batch.last_offset_delta).saturating_add(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{ProducerEpoch, ProducerId};

    fn batch(base_offset: i64, count: i32) -> BatchHeader {
        BatchHeader {
            base_offset,
            partition_leader_epoch: LeaderEpoch(3),
            attributes: 0,
            last_offset_delta: count - 1,
            base_timestamp: 0,
            max_timestamp: 0,
            producer_id: ProducerId(-1),
            producer_epoch: ProducerEpoch(-1),
            base_sequence: -1,
            record_count: count,
            size_bytes: 100,
        }
    }

    fn flagged(base_offset: i64, count: i32, attributes: i16) -> BatchHeader {
        BatchHeader {
            attributes,
            ..batch(base_offset, count)
        }
    }

    const TRANSACTIONAL: i16 = BatchHeader::TRANSACTIONAL;
    const CONTROL: i16 = BatchHeader::CONTROL | BatchHeader::TRANSACTIONAL;

    fn of(producer: i64, header: BatchHeader) -> BatchHeader {
        BatchHeader {
            producer_id: ProducerId(producer),
            ..header
        }
    }

    fn plan_all(
        cursor: i64,
        batches: &[BatchHeader],
        aborted: &[(i64, i64)],
        abort_markers: &[usize],
    ) -> (Vec<Action>, Option<PlanFailure>) {
        let seen = batches.iter().enumerate().map(|(index, header)| Seen {
            header,
            abort_marker: abort_markers.contains(&index),
        });
        let aborted = aborted.iter().map(|(id, first)| (ProducerId(*id), *first));
        plan(cursor, seen, Aborted::new(aborted))
    }

    const fn append(index: usize) -> Action {
        Action::Append { index }
    }

    const fn recode(index: usize) -> Action {
        Action::Recode { index }
    }

    const fn filled(end_offset: i64) -> Action {
        Action::Fill {
            end_offset,
            epoch: LeaderEpoch(3),
        }
    }

    fn check(cursor: i64, batches: &[BatchHeader], expected: &[Action]) {
        assert_eq!(
            plan_all(cursor, batches, &[], &[]),
            (expected.to_vec(), None),
            "from {cursor}: {batches:?}"
        );
    }

    #[test]
    fn contiguous_batches_are_appended_and_earlier_offsets_are_left_out() {
        check(0, &[batch(0, 5), batch(5, 1)], &[append(0), append(1)]);
        check(7, &[batch(7, 2)], &[append(0)]);
        check(7, &[], &[]);
        check(5, &[batch(0, 5), batch(5, 5)], &[append(1)]);
        check(5, &[batch(0, 3)], &[]);
    }

    #[test]
    fn committed_transactions_are_appended_and_their_markers_replaced_by_placeholders() {
        let commit = flagged(4, 1, CONTROL);
        check(
            0,
            &[flagged(0, 4, TRANSACTIONAL), commit, batch(5, 2)],
            &[append(0), filled(5), append(2)],
        );
        // Adjacent transaction markers are merged into one `Fill`.
        check(4, &[commit, flagged(5, 1, CONTROL)], &[filled(6)]);
    }

    #[test]
    fn aborted_transactions_become_placeholders_and_interleaved_committed_ones_are_copied() {
        let batches = [
            of(1, flagged(0, 3, TRANSACTIONAL)),
            of(2, flagged(3, 2, TRANSACTIONAL)),
            of(1, flagged(5, 3, TRANSACTIONAL)),
            of(1, flagged(8, 1, CONTROL)),
            of(1, flagged(9, 1, TRANSACTIONAL)),
            of(2, flagged(10, 1, CONTROL)),
        ];
        assert_eq!(
            plan_all(0, &batches, &[(1, 0)], &[3]),
            (
                vec![filled(3), append(1), filled(9), append(4), filled(11)],
                None
            ),
            "the producer's next transaction is another one"
        );
        // A response that starts in the middle of the aborted transaction, and lists it in the same
        // way.
        assert_eq!(
            plan_all(6, &batches[2..4], &[(1, 0)], &[1]),
            (vec![filled(9)], None)
        );
    }

    #[test]
    fn offsets_emptied_by_compaction_are_filled_with_placeholders() {
        let holed = BatchHeader {
            record_count: 3,
            ..batch(4, 5)
        };
        let empty = BatchHeader {
            record_count: 0,
            ..batch(4, 5)
        };
        check(
            0,
            &[batch(0, 4), batch(6, 1)],
            &[append(0), filled(6), append(1)],
        );
        check(
            0,
            &[batch(0, 4), holed, batch(9, 1)],
            &[append(0), recode(1), append(2)],
        );
        check(4, &[empty, batch(12, 1)], &[filled(12), append(1)]);
        // The codec of an empty batch does not matter.
        check(
            4,
            &[BatchHeader {
                attributes: 7,
                ..empty
            }],
            &[filled(9)],
        );
    }

    #[test]
    fn log_append_time_batches_and_partly_copied_batches_are_reencoded() {
        check(
            0,
            &[flagged(0, 2, BatchHeader::LOG_APPEND_TIME)],
            &[recode(0)],
        );
        check(3, &[batch(0, 5), batch(5, 1)], &[recode(0), append(1)]);
        check(
            4,
            &[flagged(0, 9, BatchHeader::DELETE_HORIZON)],
            &[recode(0)],
        );
        check(
            0,
            &[flagged(0, 9, BatchHeader::DELETE_HORIZON)],
            &[append(0)],
        );
    }

    #[test]
    fn batches_are_copied_only_up_to_an_unknown_codec_whose_offset_is_reported() {
        let failure = PlanFailure::UnknownCodec {
            offset: 4,
            codec: 7,
        };
        assert_eq!(
            plan_all(0, &[batch(0, 4), flagged(4, 2, 7), batch(6, 1)], &[], &[]),
            (vec![append(0)], Some(failure))
        );
    }

    #[test]
    fn the_actions_for_a_fetch_response_cover_every_offset_exactly_once() {
        // Every short combination of lengths, holes and flags.
        for code in 0..4_096_i32 {
            let mut base = 0;
            let batches: Vec<BatchHeader> = (0..4)
                .map(|place| {
                    let digit = (code >> (place * 3)) & 7;
                    base += i64::from(digit & 1);
                    let found =
                        flagged(base, 1 + (digit >> 1 & 1), if digit > 5 { 0x30 } else { 0 });
                    base = found.end_offset();
                    found
                })
                .collect();
            for cursor in 0..3 {
                let (actions, failure) = plan_all(cursor, &batches, &[], &[]);
                assert_eq!(failure, None);
                let mut next = cursor;
                for action in actions {
                    let before = next;
                    next = match action {
                        Action::Append { index } => {
                            assert_eq!(batches[index].base_offset, next);
                            batches[index].end_offset()
                        }
                        Action::Recode { index } => {
                            assert!(batches[index].base_offset < next);
                            batches[index].end_offset()
                        }
                        Action::Fill { end_offset, .. } => end_offset,
                    };
                    assert!(next > before, "every action progresses");
                }
                assert_eq!(next, base.max(cursor));
            }
        }
    }
}
