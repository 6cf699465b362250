//! Handles the source's transactions in a Fetch response, so that only committed records are
//! mirrored.
//!
//! Fetches use read_committed, so the source sends nothing from its last stable offset on. Only a
//! stop reads the undecided offsets, and treats the transactions that are still open as aborted.

use truemirror_domain::records::aborted::Aborted;
use truemirror_domain::types::{BatchHeader, LeaderEpoch, ProducerId};
use truemirror_kafka::records::fetcher::Fetched;
use truemirror_kafka::records::isolation::IsolationLevel;
use truemirror_wire::batch::RawBatch;
use truemirror_wire::records::{RecordsError, is_abort_marker};

use crate::partition::Partition;

/// The size limit of a control batch that is read: it holds one small record.
const MARKER_BYTES: usize = 64 * 1024;

pub(super) fn isolation(partition: &Partition) -> IsolationLevel {
    match partition.undecided() {
        None => IsolationLevel::ReadCommitted,
        Some(_) => IsolationLevel::ReadUncommitted,
    }
}

/// During a stop, treats open transactions as aborted. The stop has looked up the transactions only
/// up to `undecided.end_offset`, so any later batch is dropped. Such a batch proves that the
/// response lacks no record before that offset. In that case this returns the offset and the
/// batch's leader epoch, so that the caller can treat the remaining offsets as empty.
pub(super) fn limit_to_undecided(
    partition: &Partition,
    fetched: &mut Fetched,
) -> Option<(i64, LeaderEpoch)> {
    let undecided = partition.undecided()?;
    fetched.aborted = undecided.aborted_from(partition.queue.reading().offset);
    let is_known = |batch: &RawBatch| batch.header.base_offset < undecided.end_offset;

    let later = fetched.batches.iter().find(|batch| !is_known(batch));
    let proof = later.map(|batch| (undecided.end_offset, batch.header.partition_leader_epoch));
    fetched.batches.retain(is_known);
    proof
}

/// The aborted transactions in a response.
pub(super) struct Aborts {
    /// The transactions that are not copied.
    pub(super) transactions: Aborted,
    /// For each batch: true if it ends such a transaction.
    pub(super) is_abort_marker: Vec<bool>,
}

/// Finds the transactions that must not be copied. These are the ones that the source reports as
/// `aborted`, plus those that an earlier, interrupted stop treated as aborted, so that their first
/// records were skipped. The markers of the latter count as aborts, even if the source has
/// committed them since.
pub(super) fn find_aborts(
    partition: &mut Partition,
    batches: &[RawBatch],
    mut aborted: Vec<(ProducerId, i64)>,
) -> Result<Aborts, RecordsError> {
    // Control batches are decoded only if the source reports aborted transactions.
    let markers = batches.iter().map(|batch| {
        if aborted.is_empty() {
            Ok(false)
        } else {
            is_abort_marker(batch, MARKER_BYTES)
        }
    });
    let mut markers = markers.collect::<Result<Vec<_>, _>>()?;

    let offset = partition.queue.reading().offset;
    let left_out = partition.queue.left_out_mut().iter_mut();
    let unended =
        left_out.filter(|transaction| transaction.end_offset.is_none_or(|end| end > offset));
    for transaction in unended {
        aborted.push((transaction.producer_id, transaction.first_offset));
        let end = batches.iter().zip(&mut markers).find(|(batch, _)| {
            let header = &batch.header;
            header.has(BatchHeader::CONTROL)
                && header.producer_id == transaction.producer_id
                && header.end_offset() > offset
        });
        if let Some((batch, marker)) = end {
            transaction.end_offset = Some(batch.header.end_offset());
            *marker = true;
        }
    }

    Ok(Aborts {
        transactions: Aborted::new(aborted),
        is_abort_marker: markers,
    })
}
