//! Reads the facts that can keep a repair from a topic, and records the facts for later repairs.
//! Must not decide: `domain::failback::restraint` does.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failback::recreate::{OnDivergence, divergence};
use truemirror_domain::failback::restraint::{Difference, Restraint};
use truemirror_domain::state_topic::group_records::Ends;
use truemirror_domain::state_topic::late_start::LateStart;
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::state_topic::values::PartitionValue;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::ReadError;

use super::context::Context;
use crate::topics::step_error::StepError;

/// Clients are writing if the topic grows in each of these times. The first one also lets a new
/// fence take effect.
const WATCHES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(10)];

async fn is_of_client(
    context: &Context,
    topic: &Arc<str>,
    (index, offset): (i32, i64),
) -> Result<bool, StepError> {
    let topic_id = context.destination.leaders().topic_id(topic);
    let log = Log::new(
        &context.destination,
        &TopicPartition::of(topic, index),
        topic_id,
    );
    let log = log.with_timeout(context.request_timeout);

    match log.is_of_client(offset).await {
        Ok(is_of_client) => Ok(is_of_client),
        // The log does not have the record any more, so a repair cannot remove it.
        Err(ReadError::OutOfRange { .. }) => Ok(false),
        Err(error) => Err(StepError::Waiting(chain(&error).to_string())),
    }
}

/// On the way back of a late start, keeps its offsets here too: a later process may not reach the
/// state topic of the source in time.
pub(super) async fn note_late_start(
    context: &Context,
    topic: &Arc<str>,
    ids: (TopicId, TopicId),
    partitions: i32,
) -> Result<(), StepError> {
    let offsets = (0..partitions).map(|index| {
        (
            index,
            context
                .upstream
                .only_original_below(&TopicPartition::of(topic, index), ids),
        )
    });
    let offsets: Ends = offsets.filter(|(_, offset)| *offset > 0).collect();
    if offsets.is_empty() {
        return Ok(());
    }

    // On the way back, the destination has the original.
    let (source_id, destination_id) = ids;
    let start = LateStart::new(offsets, destination_id, source_id);
    context.set_note(topic, Note::LateStart(start)).await
}

/// Records the ends that a new copy must reach to be complete.
pub(super) async fn note_first_ends(context: &Context, topic: &Arc<str>) -> Result<(), StepError> {
    // A partition without a leader must not hold up the others.
    let ends = context
        .requests
        .ends(&context.source, topic, OffsetKind::LastStable);
    match ends.await {
        Ok(ends) if ends.values().any(|end| *end > 0) => {
            context.set_note(topic, Note::FirstEnds(ends)).await
        }
        _ => context.remove_note(topic, NoteKind::FirstEnds).await,
    }
}

pub(super) async fn note_repair(
    context: &Context,
    topic: &Arc<str>,
    is_recreated: bool,
) -> Result<(), StepError> {
    let ends = match is_recreated {
        true => Ends::new(),
        false => {
            context
                .requests
                .ends(&context.destination, topic, OffsetKind::HighWatermark)
                .await?
        }
    };
    context.set_note(topic, Note::Repaired(ends)).await?;
    context.remove_note(topic, NoteKind::RepairAllowed).await
}

/// Why the topic must stay.
pub(super) async fn restraint(
    context: &Context,
    topic: &Arc<str>,
    states: &[(i32, PartitionValue)],
) -> Result<Option<Restraint>, StepError> {
    let note = |note| {
        context
            .states
            .note_here(&context.mirror, note, Arc::clone(topic))
    };
    let repaired = note(NoteKind::Repaired).await?;
    let is_allowed = note(NoteKind::RepairAllowed).await?.is_some();
    let pair = context.upstream.model().zip(context.pair());
    let never_copied = pair.map_or(0, |(there, pair)| there.never_copied(pair, topic));
    let ids = (
        context.source.leaders().topic_id(topic),
        context.destination.leaders().topic_id(topic),
    );
    // A truncation keeps the start of a log.
    let deleted = states
        .iter()
        .filter(|_| context.settings.on_divergence == OnDivergence::Recreate);
    let older = deleted
        .map(|(index, _)| {
            context
                .upstream
                .only_original_below(&TopicPartition::of(topic, *index), ids)
        })
        .fold(0, i64::saturating_add);
    if older > 0 && !is_allowed {
        return Ok(Some(Restraint::Original(older)));
    }
    let mut differing = BTreeSet::new();
    for (index, value) in states {
        let Some(offset) = divergence(value)
            .map(|found| found.offset)
            .filter(|offset| *offset >= 0)
        else {
            continue;
        };
        differing.insert(*index);
        let difference = Difference {
            offset,
            is_of_client: true,
            adopted_below: Some(value.adopted_below).filter(|end| *end >= 0),
            repaired_end: repaired
                .as_ref()
                .and_then(Note::ends)
                .map(|ends| ends.get(index).copied().unwrap_or(0)),
            never_copied,
        };
        // The log is read only if its writer matters.
        if !is_allowed && difference.restraint().is_some() {
            let is_of_client = is_of_client(context, topic, (*index, offset)).await?;
            if let Some(found) = (Difference {
                is_of_client,
                ..difference
            })
            .restraint()
            {
                return Ok(Some(found));
            }
        }
    }
    // truemirror does not append to a partition that differs.
    let mut before = context
        .requests
        .ends(&context.destination, topic, OffsetKind::HighWatermark)
        .await?;
    for pause in WATCHES {
        sleep(pause).await;
        let now = context
            .requests
            .ends(&context.destination, topic, OffsetKind::HighWatermark)
            .await?;
        if differing
            .iter()
            .all(|index| now.get(index) <= before.get(index))
        {
            return Ok(None);
        }
        before = now;
    }
    Ok(Some(Restraint::Written))
}
