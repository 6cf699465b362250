//! Decides whether a diverged destination topic can be repaired (recreated or truncated) now, or
//! has to wait for open transactions.
//!
//! A transaction coordinator ends a transaction by writing a marker to each partition that the
//! producer added, even if it wrote no record there. It addresses the partition by name, so after a
//! repair the marker would occupy an offset that the mirror needs.

use std::sync::Arc;

use super::recreate::OnDivergence;
use crate::reasons::{Code, Reason};
use crate::records::align::AlignFailure;
use crate::types::{ProducerId, TopicPartition};

/// A partition that will get a marker, as a transaction coordinator lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingMarker {
    pub transactional_id: Arc<str>,
    pub producer_id: ProducerId,
    pub partition: TopicPartition,
}

/// Records of a transaction that has no marker yet, as the leader of their partition lists them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UndecidedRecords {
    pub partition: TopicPartition,
    pub producer_id: ProducerId,
    pub start_offset: i64,
}

/// Whether open transactions prevent a repair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transactions {
    /// No marker is missing.
    Ended,
    /// The coordinator ends this transaction, at the latest after its `transaction.timeout.ms`.
    Open(PendingMarker),
    /// No coordinator lists these transactions, so none will end them.
    Unlisted(Vec<UndecidedRecords>),
}

/// Decides whether transactions prevent a repair of `topic`. `pending` has the markers of all
/// topics.
pub fn judge(
    topic: &str,
    pending: &[PendingMarker],
    undecided: &[UndecidedRecords],
) -> Transactions {
    // The producer ID alone is not enough. The coordinator may list the producer because of a later
    // transaction, which writes markers only to the partitions that it has added.
    let gets_marker = |records: &UndecidedRecords| {
        pending.iter().any(|marker| {
            marker.producer_id == records.producer_id && marker.partition == records.partition
        })
    };

    // Hanging transactions are reported before open ones, because an operator has to act.
    let mut unlisted = undecided.to_vec();
    unlisted.retain(|records| !gets_marker(records));
    if !unlisted.is_empty() {
        return Transactions::Unlisted(unlisted);
    }

    // Brokers list transactions in any order. Picking the lowest keeps the recorded reason stable
    // across retries.
    let of_topic = pending
        .iter()
        .filter(|marker| *marker.partition.topic == *topic);
    let first = of_topic.min_by_key(|marker| (&marker.partition, &marker.transactional_id));
    first
        .cloned()
        .map_or(Transactions::Ended, Transactions::Open)
}

/// A failed comparison of the source and destination logs, as a mirror stores it in the partition's
/// state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedFailure {
    pub reason: Reason,
    /// The first different offset. Without it no repair begins, and an operator has to act.
    pub diverged_at: Option<i64>,
}

impl RecordedFailure {
    /// Converts a `failure` to what is stored. If the policy repairs topics, an open transaction
    /// counts as a divergence, so that a repair begins. The repair waits for the transaction to
    /// end, and then compares both logs again.
    pub fn of(failure: &AlignFailure, policy: OnDivergence, recover: &str) -> Self {
        match *failure {
            AlignFailure::Undecided { last_stable_offset } if policy != OnDivergence::Fail => {
                Self {
                    reason: Reason::new(
                        Code::OpenTransaction,
                        format!(
                            "the destination holds an open transaction from offset \
                         {last_stable_offset} on, or did at the last comparison"
                        ),
                    ),
                    diverged_at: Some(last_stable_offset),
                }
            }
            _ => Self {
                reason: failure.reason(recover),
                diverged_at: failure.diverged_at(),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marker(producer: i64, topic: &str, partition: i32) -> PendingMarker {
        PendingMarker {
            transactional_id: format!("writer-{producer}").into(),
            producer_id: ProducerId(producer),
            partition: TopicPartition::new(topic, partition),
        }
    }

    fn records(producer: i64, partition: i32) -> UndecidedRecords {
        UndecidedRecords {
            partition: TopicPartition::new("t", partition),
            producer_id: ProducerId(producer),
            start_offset: 5,
        }
    }

    #[test]
    fn an_open_transaction_needs_an_operator_only_if_repair_is_disabled() {
        let undecided = AlignFailure::Undecided {
            last_stable_offset: 7,
        };
        for (policy, offset) in [
            (OnDivergence::Fail, None),
            (OnDivergence::Recreate, Some(7)),
            (OnDivergence::Truncate, Some(7)),
        ] {
            let RecordedFailure {
                reason,
                diverged_at,
            } = RecordedFailure::of(&undecided, policy, "truemirror recover");
            assert_eq!(diverged_at, offset, "{policy:?}");
            let reason = reason.message();
            assert_eq!(reason.contains("recover"), offset.is_none(), "{reason}");
        }
    }

    #[test]
    fn a_repair_waits_for_open_transactions_and_reports_hanging_ones() {
        let open = Transactions::Open(marker(1, "t", 0));
        let hanging = Transactions::Unlisted(vec![records(1, 0)]);

        for (case, pending, undecided, wanted) in [
            ("none", vec![], vec![], &Transactions::Ended),
            (
                "other topic",
                vec![marker(1, "u", 0)],
                vec![],
                &Transactions::Ended,
            ),
            ("no record", vec![marker(1, "t", 0)], vec![], &open),
            (
                "records",
                vec![marker(1, "t", 0)],
                vec![records(1, 0)],
                &open,
            ),
            (
                "two",
                vec![marker(2, "t", 1), marker(1, "t", 0)],
                vec![],
                &open,
            ),
            ("hanging", vec![], vec![records(1, 0)], &hanging),
            (
                "other producer",
                vec![marker(2, "t", 0)],
                vec![records(1, 0)],
                &hanging,
            ),
            (
                "other partition",
                vec![marker(1, "t", 1)],
                vec![records(1, 0)],
                &hanging,
            ),
        ] {
            assert_eq!(judge("t", &pending, &undecided), *wanted, "{case}");
        }
    }
}
