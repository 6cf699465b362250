//! Prepares the next batch of a partition during a bulk fill.
//!
//! It replaces the holes and batches at the front of the queue with one batch that includes the
//! fillers, and holds back the entries that the fill does not allow yet. `append` sends the batch.

use std::sync::Arc;

use tracing::warn;
use truemirror_domain::partition::{Bounds, Gate};
use truemirror_domain::types::BrokerId;
use truemirror_wire::fillers::FillOptions;

use super::encoder::{Encoder, Encoding};
use crate::audience;
use crate::context::Context;
use crate::effects::Effects;
use crate::memory::Memory;
use crate::partition::{Entry, Partition, Queued};

/// The maximum number of queue entries that go into one batch. It also bounds the search for a
/// hole, which a queue without holes repeats for each request.
const MAX_ENTRIES: usize = 4_096;

/// What the sender on a lane does with the first entry of a partition's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FrontAction {
    /// The lane appends the entry as usual.
    Append,
    /// The lane comes back to the partition with its next request.
    Postpone,
    /// The lane skips the partition. A response or the next timer tick schedules it again.
    Skip,
}

/// Prepares the front of the queue for the next request.
pub(crate) fn prepare_front(
    partition: &mut Partition,
    memory: &mut Memory,
    broker: BrokerId,
    encoder: &mut Encoder,
    cx: &Context,
    effects: &mut Effects,
) -> FrontAction {
    let bounds = match partition.bulk.gate() {
        Gate::Batches if partition.queue.next_hole().is_some() => return FrontAction::Skip,
        Gate::Open | Gate::Batches => return FrontAction::Append,
        Gate::Shut => return FrontAction::Skip,
        Gate::Closing { offset } => return close_segment(partition, offset, cx, effects),
        Gate::Bulk(bounds) => bounds,
    };
    if audience::delays_fillers(partition, cx, effects) {
        return FrontAction::Skip;
    }

    let queue = &partition.queue;
    let machine = partition.machine();
    let Some(first_offset) = machine.cursor() else {
        return FrontAction::Skip;
    };

    let without_fillers = match queue.next_span() {
        Some(span) if bounds.admit(span.end_offset, span.max_timestamp) => FrontAction::Append,
        Some(_) | None => FrontAction::Skip,
    };
    let is_encoded = matches!(queue.front(), Some(Entry::Batch(first)) if first.fillers > 0);
    let may_join = cx.may_join(&partition.name().topic);
    let entry_count = count_fillable_entries(partition, bounds, may_join);
    let is_hole = |entry: &Entry| matches!(entry, Entry::Hole(_));
    if is_encoded || !queue.entries().take(entry_count).any(is_hole) {
        return without_fillers;
    }

    let is_at_cursor = queue.front().map(Entry::first_offset) == Some(first_offset);
    if !is_at_cursor || machine.in_flight() > 0 || !partition.may_fill(cx) {
        return FrontAction::Skip;
    }

    let options = FillOptions {
        first_offset,
        batch_bytes: machine.config().max_batch_bytes,
    };
    let filled = match encoder.next(partition, options, entry_count, broker, memory, effects) {
        Encoding::Waiting => return FrontAction::Postpone,
        Encoding::Running => return FrontAction::Skip,
        Encoding::Done(filled) => filled,
    };
    let Some(filled) = filled else {
        if queue.next_hole().is_some() {
            refused(partition, "no filler fits into max.message.bytes", cx);
        }
        return without_fillers;
    };

    let reservation = Arc::new(memory.reserve_for(broker, filled.batch.bytes.len()));
    let mut queued = Queued::new(filled.batch, reservation);
    // If a batch that counts as one source batch is rejected, the append state machine blames a
    // source record and fails the partition. Here the fillers may be the cause, so a batch with
    // fillers always counts as several.
    queued.span.batches = filled.batches.max(2);
    queued.fillers = filled.fillers;
    partition.queue.replace_front(queued);
    FrontAction::Append
}

/// Returns the number of queue entries that the next batch can cover. They end with a source batch,
/// or with the fill's last hole after such a batch. So fillers never stand alone: a real record is
/// in the same batch or follows. Otherwise the cleaner could leave an empty batch at the end of a
/// segment.
fn count_fillable_entries(partition: &Partition, bounds: Bounds, may_join: bool) -> usize {
    let mut count = 0;
    for (index, entry) in partition.queue.entries().take(MAX_ENTRIES).enumerate() {
        let Entry::Batch(Queued { span, .. }) = entry else {
            continue;
        };
        let is_admitted = bounds.admit(span.end_offset, span.max_timestamp);
        if is_admitted && (may_join || count == 0) {
            count = index.saturating_add(1);
        } else if !is_admitted && count > 0 {
            return index;
        } else {
            break;
        }
    }
    count
}

/// Lets only the append at `offset` through, which rolls the last segment with fillers. The topic
/// has `segment.ms=1` at this stage, so every append starts a segment. A hole therefore gets only
/// one control record here.
fn close_segment(
    partition: &mut Partition,
    offset: i64,
    cx: &Context,
    effects: &mut Effects,
) -> FrontAction {
    if partition.machine().cursor() != Some(offset) {
        return FrontAction::Skip;
    }

    if partition.queue.next_hole().is_none() {
        return FrontAction::Append;
    }

    if partition.may_fill(cx) {
        partition.drive(effects, |machine| {
            machine.fill(offset.saturating_add(1), true)
        });
    }
    FrontAction::Skip
}

/// Called when the destination has rejected a batch that may contain fillers. Warns if repeated
/// rejections end the bulk fill.
pub(crate) fn refused(partition: &mut Partition, message: &str, cx: &Context) {
    if partition.bulk.refused(message) {
        let name = partition.name();
        warn!(
            mirror = %cx.name,
            topic = %name.topic,
            partition = name.partition,
            reason = message,
            "the destination rejected three batches of a bulk fill; control records fill the \
             remaining holes, which is slower"
        );
    }
}
