//! A repair must not remove records that may be valuable, for example while clients are still
//! writing to the destination topic. This file reads the facts for these guards, and records the
//! offsets that later repairs need for them. `domain::failback::repair_guard` has the rules.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failback::recreate::{OnDivergence, divergence};
use truemirror_domain::failback::repair_guard::{DivergenceFacts, RepairGuard};
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::state_topic::late_start::LateStart;
use truemirror_domain::state_topic::notes::{Note, NoteKind, kinds};
use truemirror_domain::state_topic::permit::Grantor;
use truemirror_domain::state_topic::values::PartitionValue;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::ReadError;

use super::permit::read_permit;
use crate::topics::context::Context;
use crate::topics::step_error::StepError;

/// The periods for which a topic is watched. Clients count as writing if it grows in each of them.
/// The first period also gives a new ACL that denies Write time to take effect.
const WATCHES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(10)];

async fn is_of_client(
    context: &Context,
    topic: &Arc<str>,
    index: i32,
    offset: i64,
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

/// Returns the offset below which only the destination has records. There are such records if the
/// opposite mirror was configured to skip the old records when it copied the topic to our source.
fn only_original_below(
    context: &Context,
    topic: &Arc<str>,
    index: i32,
    ids: BySide<TopicId>,
) -> i64 {
    let partition = TopicPartition::of(topic, index);
    context.upstream.only_original_below(&partition, ids)
}

pub(crate) async fn destination_ends(
    context: &Context,
    topic: &Arc<str>,
) -> Result<OffsetsByPartition, StepError> {
    let requests = &context.requests;
    requests
        .ends(&context.destination, topic, OffsetKind::HighWatermark)
        .await
}

/// If the opposite mirror skipped old records, stores the offsets at which it began in the
/// destination's state topic too. A later process may not reach the source's state topic in time.
pub(crate) async fn note_late_start(
    context: &Context,
    topic: &Arc<str>,
    ids: BySide<TopicId>,
    partitions: i32,
) -> Result<(), StepError> {
    let offsets =
        (0..partitions).map(|index| (index, only_original_below(context, topic, index, ids)));
    let offsets: OffsetsByPartition = offsets.filter(|(_, offset)| *offset > 0).collect();
    if offsets.is_empty() {
        return Ok(());
    }

    // The ids are swapped, because the opposite mirror copied from our destination to our source.
    let start = LateStart::new(offsets, ids.destination, ids.source);
    context.set_note(topic, Note::LateStart(start)).await
}

/// Records the source's current end offsets, which the initial copy of a topic must reach to be
/// complete.
pub(crate) async fn note_first_ends(context: &Context, topic: &Arc<str>) -> Result<(), StepError> {
    // Errors are ignored: a partition without a leader must not keep the others from being
    // mirrored.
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

/// Records where the logs end after a repair.
pub(crate) async fn note_repair(
    context: &Context,
    topic: &Arc<str>,
    ends: OffsetsByPartition,
) -> Result<(), StepError> {
    context.set_note(topic, Note::Repaired(ends)).await
}

/// Returns the guard that forbids removing records of the topic; `None` if none applies.
pub(crate) async fn repair_guard(
    context: &Context,
    topic: &Arc<str>,
    states: &[(i32, PartitionValue)],
) -> Result<Option<RepairGuard>, StepError> {
    let repaired = context.read_note(topic, NoteKind::Repaired).await?;
    let permit = read_permit(context, topic).await?;
    let is_allowed = permit.is_some_and(|permit| permit.grantor == Grantor::Operator);
    let pair = context.upstream.model().zip(context.pair());
    let never_copied = pair.map_or(0, |(source_model, pair)| {
        source_model.never_copied(pair, topic)
    });

    let older = offsets_only_at_destination(context, topic, states);
    if older > 0 && !is_allowed {
        return Ok(Some(RepairGuard::Original(older)));
    }

    let mut differing = BTreeSet::new();
    for (index, value) in states {
        let offset = divergence(value).map(|divergence| divergence.offset);
        let Some(offset) = offset.filter(|offset| *offset >= 0) else {
            continue;
        };
        differing.insert(*index);

        let difference = DivergenceFacts {
            offset,
            is_of_client: true,
            adopted_end: Some(value.adopted_end).filter(|end| *end >= 0),
            repaired_end: repaired
                .as_ref()
                .and_then(Note::value::<kinds::Repaired>)
                .map(|ends| ends.get(index).copied().unwrap_or(0)),
            never_copied,
        };

        // `difference` assumes that a client wrote the first differing record. Reading the log
        // shows whether that is true, so it is read only if a guard would apply.
        if !is_allowed && difference.repair_guard().is_some() {
            let is_of_client = is_of_client(context, topic, *index, offset).await?;
            let difference = DivergenceFacts {
                is_of_client,
                ..difference
            };
            if let Some(repair_guard) = difference.repair_guard() {
                return Ok(Some(repair_guard));
            }
        }
    }

    let is_written = keeps_growing(context, topic, &differing).await?;
    Ok(is_written.then_some(RepairGuard::Written))
}

/// The number of offsets that the opposite mirror skipped, and that the repair would delete.
fn offsets_only_at_destination(
    context: &Context,
    topic: &Arc<str>,
    states: &[(i32, PartitionValue)],
) -> i64 {
    // Only a recreation deletes them. A truncation keeps the start of a log.
    if context.settings.on_divergence != OnDivergence::Recreate {
        return 0;
    }

    let ids = BySide {
        source: context.source.leaders().topic_id(topic),
        destination: context.destination.leaders().topic_id(topic),
    };
    states
        .iter()
        .map(|(index, _)| only_original_below(context, topic, *index, ids))
        .fold(0, i64::saturating_add)
}

/// True if one of the `differing` partitions grows in each of the [`WATCHES`]. truemirror does not
/// append to a partition that differs, so the writers are clients.
async fn keeps_growing(
    context: &Context,
    topic: &Arc<str>,
    differing: &BTreeSet<i32>,
) -> Result<bool, StepError> {
    let mut before = destination_ends(context, topic).await?;
    for pause in WATCHES {
        sleep(pause).await;
        let after = destination_ends(context, topic).await?;
        if differing
            .iter()
            .all(|index| after.get(index) <= before.get(index))
        {
            return Ok(false);
        }
        before = after;
    }
    Ok(true)
}
