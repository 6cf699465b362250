//! Moves the batches of a Fetch response into their partition's queue. A batch is queued unchanged,
//! or re-encoded by a worker first. Offsets without a visible record, such as aborted records and
//! transaction markers, are queued as holes.

use std::fmt;
use std::sync::Arc;

use tracing::warn;
use truemirror_domain::error_chain::chain;
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::records::plan::{Action, PlanFailure, Seen, plan};
use truemirror_domain::types::{BatchHeader, BrokerId, ProducerId};
use truemirror_wire::batch::{BatchError, BatchErrorKind, RawBatch};
use truemirror_wire::records::RecordsError;

use super::recoder::{Part, Recoder};
use super::request::delay;
use super::transactions;
use crate::context::Context;
use crate::effects::Effects;
use crate::memory::Reservation;
use crate::partition::{Partition, Queued};

/// Why the batches of a response cannot be copied to their offsets.
#[derive(Debug)]
pub(super) enum QueueError {
    UnreadableMarker(RecordsError),
    Plan(PlanFailure),
}

impl fmt::Display for QueueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnreadableMarker(error) => {
                write!(f, "{}; is the source log damaged?", chain(error))
            }
            Self::Plan(failure) => write!(f, "{failure}"),
        }
    }
}

/// Queues the batches that consumers of the source see, and holes for the offsets at which they see
/// no record.
pub(super) fn enqueue(
    partition: &mut Partition,
    batches: Vec<RawBatch>,
    aborted: Vec<(ProducerId, i64)>,
    reservation: &Arc<Reservation>,
    broker: BrokerId,
    recoder: &mut Recoder,
) -> Result<(), QueueError> {
    // Control batches prove nothing, because they may be the fillers of an earlier mirror.
    partition.has_transactions |= batches.iter().any(|RawBatch { header, .. }| {
        header.has(BatchHeader::TRANSACTIONAL) && !header.has(BatchHeader::CONTROL)
    });

    let aborts = transactions::find_aborts(partition, &batches, aborted)
        .map_err(QueueError::UnreadableMarker)?;
    let seen = batches.iter().zip(aborts.is_abort_marker);
    let seen = seen.map(|(batch, abort_marker)| Seen {
        header: &batch.header,
        abort_marker,
    });
    let (actions, failure) = plan(partition.queue.reading().offset, seen, aborts.transactions);

    let mut batches = batches.into_iter().map(Some).collect::<Vec<_>>();
    let mut take = |index: usize| batches.get_mut(index).and_then(Option::take);
    let needs_worker = actions
        .iter()
        .any(|action| matches!(action, Action::Recode { .. }));

    let mut parts = Vec::new();
    let mut next_offset = partition.queue.reading().offset;
    for action in actions {
        let part = match action {
            Action::Append { index } => take(index).map(Part::Batch),
            Action::Recode { index } => take(index).map(|batch| Part::Recode(batch, next_offset)),
            Action::Fill { end_offset, epoch } => Some(Part::Hole(end_offset, epoch)),
        };
        match part {
            Some(Part::Batch(batch)) if !needs_worker => partition
                .queue
                .push(Queued::new(batch, Arc::clone(reservation))),
            Some(Part::Hole(end_offset, epoch)) if !needs_worker => {
                partition.push_hole(end_offset, epoch)
            }
            // If one batch needs a worker, all parts of the response go through the recoder and
            // wait for it. The method for filling the first hole can then be chosen with all holes
            // of the response in view.
            Some(part) => {
                (next_offset, _) = part.end();
                parts.push(part);
            }
            None => {}
        }
    }

    recoder.add(partition, parts, reservation, broker);
    failure.map_or(Ok(()), |failure| Err(QueueError::Plan(failure)))
}

/// Handles corrupt data in a response. After a wrong checksum, the partition may be fetched again.
/// Otherwise it is blocked: nothing from this offset on is queued, and it fails once the earlier
/// batches have been appended.
pub(super) fn handle_corrupt_batch(
    partition: &mut Partition,
    error: &BatchError,
    cx: &Context,
    effects: &mut Effects,
) {
    let offset = partition.queue.reading().offset;
    let code = match error.fault {
        BatchErrorKind::LegacyFormat { .. } => Code::OldFormat,
        _ => Code::CorruptBatch,
    };
    let advice = if code == Code::OldFormat {
        "truemirror mirrors format 2 (Kafka 0.11 and later); exclude the topic"
    } else {
        partition.metrics().corrupt_batches.inc_by(1);
        "if it is damaged on disk, make another replica the leader on the source, or delete the \
         records up to it there: docs/runbook/failed.md#a-damaged-batch"
    };

    if matches!(error.fault, BatchErrorKind::Crc { .. })
        && partition.queue.reading_mut().is_damaged()
    {
        let name = partition.name();
        warn!(
            mirror = %cx.name,
            topic = %name.topic,
            partition = name.partition,
            offset,
            error = %chain(error),
            "the source sent a damaged batch; truemirror appends nothing of it and fetches it \
             again"
        );
        return delay(partition, effects);
    }

    let reason = Reason::new(
        code,
        format!(
            "at source offset {offset} there is no whole batch: {}",
            chain(error)
        ),
    )
    .with_remedy(advice);
    partition.queue.reading_mut().block("corrupt", reason);
}
