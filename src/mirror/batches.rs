//! Takes the batches of an answer into the queue of their partition: as they are, encoded again, or as holes. Must not fetch.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Mirror;
use super::budget::Held;
use super::partition::PartitionKey;
use super::queue::Queued;
use crate::domain::error_chain::chain;
use crate::domain::partition::Cause;
use crate::domain::records::aborted::Aborted;
use crate::domain::records::plan::{Action, Seen, plan};
use crate::domain::types::ProducerId;
use crate::wire::batch::{BatchError, BatchFault, RawBatch};
use crate::wire::recode::{Piece, RecodeError, RecodeLimits, recode};
use crate::wire::records::{RecordsError, is_abort_marker};

/// The size limit of a control batch that is read: it holds one small record.
const MARKER_BYTES: usize = 64 * 1024;

impl Mirror {
    /// Queues the batches that consumers of the source see, and holes for the offsets at which they see no record.
    pub(super) fn take_batches(
        &mut self,
        key: PartitionKey,
        batches: Vec<RawBatch>,
        aborted: &[(ProducerId, i64)],
        held: &Arc<Held>,
    ) -> Result<(), String> {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return Ok(());
        };
        let limits = RecodeLimits {
            decompressed_bytes: self.parts.memory_bytes.load(Ordering::Relaxed),
            batch_bytes: partition.machine.config().max_batch_bytes,
        };
        let mut aborted = aborted.to_vec();
        let mut markers = abort_markers(&batches, &aborted)?;
        partition.leave_out(&batches, &mut aborted, &mut markers);
        let seen = batches
            .iter()
            .zip(markers)
            .map(|(batch, abort_marker)| Seen {
                header: &batch.header,
                abort_marker,
            });
        let aborted = Aborted::new(aborted);
        let (actions, failure) = plan(partition.queue.reading.offset, seen, aborted);
        let mut batches = batches.into_iter().map(Some).collect::<Vec<_>>();
        let mut take = |index: usize| batches.get_mut(index).and_then(Option::take);
        for action in actions {
            match action {
                Action::Append { index } => {
                    if let Some(batch) = take(index) {
                        partition.queue.push(Queued::new(batch, Arc::clone(held)));
                    }
                }
                Action::Fill { end_offset, epoch } => partition.push_hole(end_offset, epoch),
                Action::Recode { index } => {
                    let Some(batch) = take(index) else { continue };
                    let epoch = batch.header.partition_leader_epoch;
                    let pieces = recode(&batch, partition.queue.reading.offset, limits)
                        .map_err(|error| unreadable(&error))?;
                    for piece in pieces {
                        match piece {
                            Piece::Hole { end_offset } => partition.push_hole(end_offset, epoch),
                            Piece::Batch(batch) => {
                                let Some(fetcher) = partition.source.fetcher else {
                                    continue;
                                };
                                let bytes = batch.bytes.len();
                                let mut own = self.budget.hold(fetcher.destination, bytes);
                                own.is_backlog = held.is_backlog;
                                partition.queue.push(Queued::new(batch, Arc::new(own)));
                            }
                        }
                    }
                }
            }
        }
        failure.map_or(Ok(()), |failure| Err(failure.to_string()))
    }

    /// Takes damaged data in an answer: the partition is fetched again, or blocked at this offset.
    pub(super) fn take_damage(&mut self, key: PartitionKey, error: &BatchError) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        let (topic, index) = (Arc::clone(&partition.name.topic), partition.name.partition);
        let reading = &mut partition.queue.reading;
        if !matches!(error.fault, BatchFault::LegacyFormat { .. }) {
            partition.metrics.corrupt_batches.inc_by(1);
        }
        if matches!(error.fault, BatchFault::Crc { .. }) && reading.is_damaged() {
            tracing::warn!(
                mirror = %self.name, topic = %topic, partition = index, offset = reading.offset,
                error = %chain(error), "the source sent a damaged batch; truemirror appends nothing of it and fetches it again"
            );
            self.delay(key);
            return;
        }
        let offset = reading.offset;
        let advice = match error.fault {
            BatchFault::LegacyFormat { .. } => {
                "truemirror mirrors format 2 (Kafka 0.11 and later); exclude the topic"
            }
            _ => "check disk, memory and network of the source broker",
        };
        let reason = format!(
            "at source offset {offset} there is no whole batch: {}; {advice}",
            chain(error)
        );
        reading.block("corrupt", reason);
    }

    /// Fails a blocked partition once everything in front of the obstacle is appended.
    pub(super) fn fail_if_blocked(&mut self, key: PartitionKey) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        if partition.queue.is_empty()
            && partition.machine.in_flight() == 0
            && !partition.machine.is_filling()
            && let Some((kind, reason)) = partition.queue.reading.blocked()
        {
            let reason = reason.to_owned();
            self.fail(key, kind, reason, Cause::Passing);
        }
    }
}

/// Tells for each batch whether it aborts a transaction. Batches are read only if the source reports aborted transactions.
fn abort_markers(batches: &[RawBatch], aborted: &[(ProducerId, i64)]) -> Result<Vec<bool>, String> {
    if aborted.is_empty() {
        return Ok(vec![false; batches.len()]);
    }
    let markers = batches
        .iter()
        .map(|batch| is_abort_marker(batch, MARKER_BYTES));
    let markers: Result<Vec<_>, RecordsError> = markers.collect();
    markers.map_err(|error| format!("{}; is the source log damaged?", chain(&error)))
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
