//! Keeps offsets identical where the source has no record to copy. A hole (compacted or aborted
//! records, transaction markers) is filled with control batches, which consumers never see. The
//! lead-in is filled with empty records. `domain::records::plan` finds the holes.

use std::sync::Arc;

use tokio::time::Instant;
use tracing::warn;
use truemirror_domain::fill::{CONTROL_STEP, breaks_timestamp_lookups};
use truemirror_domain::partition::{Cause, Gate};
use truemirror_domain::reasons::{Code, Reason};
use truemirror_wire::empties::Empties;
use truemirror_wire::fillers::FILLER_TIME;

use crate::context::Context;
use crate::effects::Effects;
use crate::memory::Memory;
use crate::partition::{Partition, Queued};
use crate::{audience, gaps, takeovers};

/// Starts filling the next hole of a partition, if the partition is still assigned to this process.
/// Returns true for the partition's first hole.
pub(crate) fn fill(partition: &mut Partition, cx: &Context, effects: &mut Effects) -> bool {
    // The next timer tick tries again.
    if !partition.may_fill(cx) || partition.bulk.gate() == Gate::Batches {
        return false;
    }
    let Some(hole) = partition.queue.next_hole() else {
        return false;
    };
    if takeovers::delays_appends(partition, cx, effects)
        || gaps::delays_appends(partition, cx, effects)
    {
        return false;
    }

    // Partitions with holes use a separate connection to the leader, so the first hole moves this
    // partition there. Requests on different connections are not ordered, so the leader's log must
    // be read again before the next append.
    let is_first = partition.destination.add_hole();
    // Before filling a gap, always check the destination's log (`must_check`). If the leader has
    // lost its last records in an election, the control batch would take one of their offsets. The
    // source has deleted its records up to here, so no later comparison would notice.
    let is_gap = Some(hole.first_offset) < partition.logs.source_start;
    // Fill a large hole in parts, so that a faster fill method can take over between them.
    let end_offset = hole
        .end_offset
        .min(hole.first_offset.saturating_add(CONTROL_STEP));
    let must_check = is_first || is_gap;
    let overlap_epoch = partition.choose_overlap(cx).filter(|_| !must_check);
    partition.drive(effects, |machine| match overlap_epoch {
        Some(leader_epoch) => machine.fill_overlapped(end_offset, leader_epoch),
        None => machine.fill(end_offset, must_check),
    });

    if partition.machine().is_filling() {
        let spoils =
            |fill_range| breaks_timestamp_lookups(fill_range, partition.fill_conditions(cx));
        if is_gap && hole.begun.is_none() && partition.fill_range().is_some_and(spoils) {
            let name = partition.name();
            warn!(
                mirror = %cx.name,
                topic = %name.topic,
                partition = name.partition,
                offset = hole.first_offset,
                "control records fill this gap, so a timestamp lookup for an earlier time may find \
                 no offset until the first segment is deleted; run truemirror verify before you \
                 reset a group by time"
            );
        }
        if !is_gap {
            partition.note_control_records(cx, effects);
        }
        partition.queue.begin_hole(Instant::now());
    }
    is_first
}

/// Queues the next batches of empty records that fill the lead-in.
pub(super) fn queue_lead_in(
    partition: &mut Partition,
    empties: &mut Empties,
    memory: &mut Memory,
    cx: &Context,
    effects: &mut Effects,
) {
    let Some(lead_in) = partition.state().lead_in() else {
        return;
    };
    let Some(broker) = partition.destination.broker() else {
        return;
    };
    if takeovers::delays_appends(partition, cx, effects)
        || gaps::delays_appends(partition, cx, effects)
        || audience::delays_fillers(partition, cx, effects)
    {
        return;
    }

    let config = partition.machine().config();
    let depth = config.max_in_flight;
    let batch_bytes = config.max_batch_bytes;
    let queue = &mut partition.queue;
    while queue.len() < depth && queue.reading().offset < lead_in.end_offset {
        let offset = queue.reading().offset;
        match empties.batch(offset, lead_in.end_offset, batch_bytes, FILLER_TIME) {
            Ok(batch) => queue.push(Queued::new(batch, Arc::new(memory.reserve_for(broker, 0)))),
            Err(error) => {
                let facts = format!("empty records cannot be encoded: {error}");
                let reason = Reason::new(Code::RecodeFailed, facts);
                return partition.fail("prefix", reason, Cause::Permanent, cx, effects);
            }
        }
    }
}
