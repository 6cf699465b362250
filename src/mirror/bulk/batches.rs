//! Puts a batch with fillers in the place of the holes and batches at the front of a queue, and
//! holds back the entries that a bulk fill does not admit yet. Must not send a batch.

use std::sync::Arc;

use tracing::warn;
use truemirror_domain::partition::{Bounds, Gate};
use truemirror_domain::types::BrokerId;
use truemirror_wire::fillers::FillOptions;

use super::encoder::{Encoder, Encoding};
use crate::context::Context;
use crate::effects::Effects;
use crate::memory::Memory;
use crate::partition::{Entry, Partition, Queued};

/// The maximum number of entries in one batch. A queue without holes is searched this far for each
/// request.
const ENTRIES: usize = 4_096;

/// The action of a lane for the front of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Front {
    /// It appends the entry as usual.
    Plain,
    /// It comes back to the partition with its next request.
    Later,
    /// Nothing. A response or the next tick lists the partition again.
    Held,
}

/// Prepares the front of the queue for the next request.
pub(crate) fn bulk_next(
    partition: &mut Partition,
    memory: &mut Memory,
    broker: BrokerId,
    encoder: &mut Encoder,
    cx: &Context,
    effects: &mut Effects,
) -> Front {
    let bounds = match partition.bulk().gate() {
        Gate::Open => return Front::Plain,
        Gate::Shut => return Front::Held,
        Gate::Closing { offset } => return close(partition, offset, cx, effects),
        Gate::Bulk(bounds) => bounds,
    };
    let queue = partition.queue();
    let machine = partition.machine();
    let Some(first_offset) = machine.cursor() else {
        return Front::Held;
    };

    let plain = match queue.next_span() {
        Some(span) if bounds.admit(span.end_offset, span.max_timestamp) => Front::Plain,
        Some(_) | None => Front::Held,
    };
    let is_encoded = matches!(queue.front(), Some(Entry::Batch(first)) if first.fillers > 0);
    let count = fillable(partition, bounds, cx.may_join(&partition.name().topic));
    let is_hole = |entry: &Entry| matches!(entry, Entry::Hole(_));
    if is_encoded || !queue.entries().take(count).any(is_hole) {
        return plain;
    }

    let continues = queue.front().map(Entry::first_offset) == Some(first_offset);
    if !continues || machine.in_flight() > 0 || !may_fill(partition, cx) {
        return Front::Held;
    }

    let options = FillOptions {
        first_offset,
        batch_bytes: machine.config().max_batch_bytes,
    };
    let filled = match encoder.next(partition, options, count, broker, memory, effects) {
        Encoding::Waiting => return Front::Later,
        Encoding::Running => return Front::Held,
        Encoding::Done(filled) => filled,
    };
    let Some(filled) = filled else {
        if queue.next_hole().is_some() {
            refused(partition, "no filler fits into max.message.bytes", cx);
        }
        return plain;
    };

    let held = Arc::new(memory.hold(broker, filled.batch.bytes.len()));
    let mut queued = Queued::new(filled.batch, held);
    // The machine takes the refusal of a single batch for the fault of a record, and fails.
    queued.span.batches = filled.batches.max(2);
    queued.fillers = filled.fillers;
    partition.queue_mut().replace_front(queued);
    Front::Plain
}

/// The number of entries that the next batch can have. They end with a batch of the source, or with
/// the last hole of the fill behind such a batch. So a record follows or accompanies all fillers,
/// and the cleaner leaves no empty batch at the end of a segment.
fn fillable(partition: &Partition, bounds: Bounds, may_join: bool) -> usize {
    let mut count = 0;
    for (index, entry) in partition.queue().entries().take(ENTRIES).enumerate() {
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

/// The next owner could not tell a filled gap from a hole, so the gap is recorded first.
fn may_fill(partition: &Partition, cx: &Context) -> bool {
    cx.ownership.holds(partition.name()) && !partition.recorded().may_lack_gap()
}

/// With `segment.ms=1` every append makes a segment. So a hole gets only one control record here.
fn close(partition: &mut Partition, offset: i64, cx: &Context, effects: &mut Effects) -> Front {
    if partition.machine().cursor() != Some(offset) {
        return Front::Held;
    }
    if partition.queue().next_hole().is_none() {
        return Front::Plain;
    }
    if may_fill(partition, cx) {
        partition.drive(effects, |machine| {
            machine.fill(offset.saturating_add(1), true)
        });
    }
    Front::Held
}

/// The destination has refused a batch that may have fillers.
pub(crate) fn refused(partition: &mut Partition, message: &str, cx: &Context) {
    if partition.bulk_mut().refused(message) {
        let name = partition.name();
        warn!(
            mirror = %cx.name,
            topic = %name.topic,
            partition = name.partition,
            reason = message,
            "the destination has refused three batches of a bulk fill; control records fill the \
             remaining holes, which is slower"
        );
    }
}
