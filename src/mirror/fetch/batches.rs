//! Takes the batches of a response into the queue of their partition: as they are, encoded again, or as holes. Must not fetch.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tracing::warn;

use super::request::delay;
use super::transactions;
use crate::domain::error_chain::chain;
use crate::domain::records::plan::{Action, Seen, plan};
use crate::domain::types::ProducerId;
use crate::mirror::context::Context;
use crate::mirror::effects::Effects;
use crate::mirror::memory::{Held, Memory};
use crate::mirror::partition::{Partition, Queued};
use crate::wire::batch::{BatchError, BatchErrorKind, RawBatch};
use crate::wire::recode::{Piece, RecodeError, RecodeLimits, recode};
use crate::wire::records::RecordsError;

/// Queues the batches that consumers of the source see, and holes for the offsets at which they see no record.
pub(super) fn queue(
    partition: &mut Partition,
    batches: Vec<RawBatch>,
    aborted: Vec<(ProducerId, i64)>,
    held: &Arc<Held>,
    memory: &mut Memory,
    cx: &Context,
) -> Result<(), String> {
    let limits = RecodeLimits {
        decompressed_bytes: cx.parts.memory_bytes.load(Ordering::Relaxed),
        batch_bytes: partition.machine().config().max_batch_bytes,
    };
    let (aborted, markers) = transactions::aborted(partition, &batches, aborted)?;
    let seen = batches.iter().zip(markers);
    let seen = seen.map(|(batch, abort_marker)| Seen {
        header: &batch.header,
        abort_marker,
    });
    let (actions, failure) = plan(partition.queue().reading().offset, seen, aborted);
    let mut batches = batches.into_iter().map(Some).collect::<Vec<_>>();
    let mut take = |index: usize| batches.get_mut(index).and_then(Option::take);
    for action in actions {
        match action {
            Action::Append { index } => {
                if let Some(batch) = take(index) {
                    partition
                        .queue_mut()
                        .push(Queued::new(batch, Arc::clone(held)));
                }
            }
            Action::Fill { end_offset, epoch } => partition.push_hole(end_offset, epoch),
            Action::Recode { index } => {
                let Some(batch) = take(index) else { continue };
                let epoch = batch.header.partition_leader_epoch;
                let pieces = recode(&batch, partition.queue().reading().offset, limits);
                for piece in pieces.map_err(|error| unreadable(&error))? {
                    match (piece, partition.source().fetcher()) {
                        (Piece::Hole { end_offset }, _) => partition.push_hole(end_offset, epoch),
                        (Piece::Batch(batch), Some(fetcher)) => {
                            let own = memory.hold(fetcher.destination, batch.bytes.len());
                            let own = Arc::new(own.for_backlog(held.is_backlog()));
                            partition.queue_mut().push(Queued::new(batch, own));
                        }
                        // Without a leader, the rest is fetched again.
                        (Piece::Batch(_), None) => return Ok(()),
                    }
                }
            }
        }
    }
    failure.map_or(Ok(()), |failure| Err(failure.to_string()))
}

/// Takes damaged data in a response: the partition is fetched again, or blocked at this offset.
pub(super) fn damaged(
    partition: &mut Partition,
    error: &BatchError,
    cx: &Context,
    effects: &mut Effects,
) {
    let offset = partition.queue().reading().offset;
    let advice = if matches!(error.fault, BatchErrorKind::LegacyFormat { .. }) {
        "truemirror mirrors format 2 (Kafka 0.11 and later); exclude the topic"
    } else {
        partition.metrics().corrupt_batches.inc_by(1);
        "check disk, memory and network of the source broker"
    };
    if matches!(error.fault, BatchErrorKind::Crc { .. })
        && partition.queue_mut().reading_mut().is_damaged()
    {
        let name = partition.name();
        warn!(
            mirror = %cx.name, topic = %name.topic, partition = name.partition, offset, error = %chain(error),
            "the source sent a damaged batch; truemirror appends nothing of it and fetches it again"
        );
        return delay(partition, effects);
    }
    let reason = format!(
        "at source offset {offset} there is no whole batch: {}; {advice}",
        chain(error)
    );
    partition.queue_mut().reading_mut().block("corrupt", reason);
}

/// The reason why a batch cannot be encoded again, with advice.
fn unreadable(error: &RecodeError) -> String {
    let advice = match error {
        RecodeError::Read(RecordsError::TooLarge { .. }) => {
            "raise limits.memory, which limits the size of a decompressed batch, and restart the process"
        }
        RecodeError::Read(_) => "is the source log damaged?",
        RecodeError::Write { .. } => "exclude the topic",
    };
    format!(
        "truemirror must encode a batch again, because the batch lacks offsets or the source broker set its timestamps: {}; {advice}",
        chain(error)
    )
}
