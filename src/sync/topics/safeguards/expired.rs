//! After a failover, the former active cluster can hold records that were never mirrored. The
//! reverse mirror rescues them when it repairs that cluster. If retention deletes them first, they
//! are lost. This file stores the lost offsets in the state topic when the reverse mirror starts or
//! repairs the topic, so that `status` can report the loss. `domain::failback::expired` computes
//! them. Nothing is deleted here.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use tracing::warn;
use truemirror_domain::failback::expired::expired_offsets;
use truemirror_domain::failback::history::History;
use truemirror_domain::records::align::CommonRecords;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::early_rescue::Fate;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::types::TopicId;
use truemirror_kafka::offsets::OffsetKind;

use crate::topics::context::Context;
use crate::topics::step_error::StepError;

/// The points in time at which the destination's log start offsets can reveal a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExpiryCheckpoint {
    /// Mirroring is about to start. The mirror has not advanced any log start offset in this turn.
    BeforeFirstCopy,
    /// A repair is about to remove diverged records. The mirror itself may have advanced the log
    /// start offsets of the partitions that it is already copying.
    BeforeRemoval,
}

/// Records the offsets that the destination has deleted although the source never received them. In
/// each partition, they lie between the end of what the previous turn mirrored to the source and
/// the destination's log start offset.
///
/// That holds only while the destination's own retention has set the log start offset. Once this
/// mirror trims the partition, the offset says nothing about a loss.
pub(crate) async fn note_expired(
    context: &Context,
    topic: &Arc<str>,
    ids: BySide<TopicId>,
    partitions: i32,
    checkpoint: ExpiryCheckpoint,
) -> Result<(), StepError> {
    // A loss can be computed only from an earlier turn, which says up to which offset the
    // destination's records were mirrored to the source. If the running turn is the very first,
    // there is none. A turn can already be running here, because it begins in the partitions whose
    // logs are equal while others await a repair.
    let turns = context.newest_turns(topic, ids, partitions);
    // Turns are numbered from 1.
    let has_earlier_turn = |turn: &CommonRecords| match turn.running() {
        Some(running) => running.number > 1,
        None => turn.newest_turn.is_some(),
    };
    if context.pairing.is_none() || !turns.iter().any(has_earlier_turn) {
        return Ok(());
    }

    let log_starts = context
        .requests
        .ends(&context.destination, topic, OffsetKind::LogStart)
        .await?;
    let mut lost = BTreeMap::new();
    for (index, turn) in (0..).zip(turns) {
        let last_turn = match turn.running() {
            // This mirror has not begun its turn, so the newest turn is the previous one.
            None => turn.newest_turn.map(|turn| turn.history),
            // The partition is already being mirrored, and may have been trimmed.
            Some(_) if checkpoint == ExpiryCheckpoint::BeforeRemoval => continue,
            // The turn has begun, but nothing has been trimmed yet.
            Some(_) => match previous_turn(context, topic, index, turn) {
                Some(before) => Some(before),
                None => continue,
            },
        };
        let log_start = log_starts.get(&index).copied().unwrap_or(0);
        lost.extend(expired_offsets(last_turn, log_start).map(|offsets| (index, offsets)));
    }

    for early_rescue in context
        .states
        .early_rescues(&context.mirror)
        .await?
        .values()
    {
        // Offsets that are already saved in a rescue topic are not lost. Ignore a rescue with
        // `Fate::Kept`: this cluster became active again after it, so its offsets belong to an
        // earlier turn.
        if early_rescue.topic_id == ids.destination && !matches!(early_rescue.fate, Fate::Kept(_)) {
            for (index, offsets) in &mut lost {
                *offsets = early_rescue.unsaved(*index, offsets.clone());
            }
        }
    }
    note_lost(context, topic, lost).await
}

/// Logs, and stores in the state topic, that the destination has deleted these offsets of each
/// partition before they were mirrored or saved.
pub(crate) async fn note_lost(
    context: &Context,
    topic: &Arc<str>,
    mut lost: BTreeMap<i32, Range<i64>>,
) -> Result<(), StepError> {
    lost.retain(|_, offsets| !offsets.is_empty());
    if lost.is_empty() {
        return Ok(());
    }

    for (partition, offsets) in &lost {
        warn!(
            mirror = %context.mirror, %topic, partition, from_offset = offsets.start,
            end_offset = offsets.end,
            "{} deleted these offsets before they were mirrored or rescued; truemirror status \
             shows the loss",
            context.destination.name()
        );
    }
    let topic = Arc::clone(topic);
    let noting = context
        .states
        .decide(&context.mirror, move |draft, mirror| {
            draft.note_expired(mirror, &topic, lost);
        });
    Ok(noting.await?)
}

/// Returns the state record of the turn in the opposite direction that preceded a partition's
/// current turn.
fn previous_turn(
    context: &Context,
    topic: &Arc<str>,
    index: i32,
    turn: CommonRecords,
) -> Option<History> {
    let running = turn.running()?;
    let key = MirrorPartition::new(context.pair()?, topic, index);
    let reverse_turn = context.upstream.model()?.history(&key)?;

    let is_predecessor = reverse_turn.source_topic_id == running.destination_topic_id
        && reverse_turn.number.saturating_add(1) == running.number;
    is_predecessor.then_some(reverse_turn)
}
