//! Makes room on the destination for a topic that was recreated on the source: saves the records of
//! its kept copy to rescue topics, and deletes it. Kafka deletes its consumer offsets with it, so
//! they never apply to the new topic.
//!
//! # Why a replacement is safe
//!
//! `save_and_delete` requires five conditions. Saving the records can take long, so it checks the
//! last four after that.
//!
//! 1. The gate has cleared the removal: the copy has no records of clients, or an operator has
//!    approved their removal. If `rescue` is set, all records have been saved.
//! 2. The source still has a new topic of this name.
//! 3. With fresh facts, the outlook is still a replacement.
//! 4. The copy was read to its end, and has not changed since. So the gate and the rescue have seen
//!    every record.
//! 5. The destination is still the standby of this topic.
//!
//! The write that follows them succeeds only if no failover has removed the note, and this process
//! still coordinates the mirror.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use futures::{StreamExt, TryStreamExt, stream};
use tokio::time::sleep;
use tracing::info;
use truemirror_domain::gate::{Destruction, Passage};
use truemirror_domain::state_topic::notes::{Note, kinds};
use truemirror_domain::state_topic::unmirrored::{
    CopyRescue, OldRecords, Outlook, UnmirroredCause,
};
use truemirror_domain::topics::replication::Replication;
use truemirror_kafka::admin::replication::{choose_replication_factor, replication_factor_of};
use truemirror_rescue::{Rescue, RescueError, RescueParts};
use truemirror_verify::PARTITIONS_AT_ONCE;

use super::check::CheckedCopy;
use super::proof::{FreshFacts, delete};
use crate::topics::context::Context;
use crate::topics::describe::{at_destination, count};
use crate::topics::repair::recreate::LATE_REQUEST_WAIT;
use crate::topics::repair::rescue::{name_rescue_topic, open_protected, rescue_error};
use crate::topics::step_error::StepError;

/// Saves and deletes the old copy of `topic`. If anything has changed since it was found ready for
/// that, the copy stays, and the next periodic check decides again.
pub(super) async fn replace(context: &Context, topic: &Arc<str>) {
    // An append that was in flight when mirroring ended should arrive before the copy is read.
    sleep(LATE_REQUEST_WAIT).await;

    let model = context.states.model();
    let note = model.note_value::<kinds::Unmirrored>(&context.mirror, topic);
    if let Some(note) = note.filter(|note| note.cause == UnmirroredCause::Recreated)
        && let Ok(Some(mut copy)) = CheckedCopy::load(context, Arc::clone(topic), note).await
        && let Err(error) = save_and_delete(context, &mut copy).await
    {
        copy.store_error(&error).await;
    }
}

/// Saves the records of the copy, and deletes it if the five conditions hold. Returns `Ok` without
/// deleting if one does not.
async fn save_and_delete(context: &Context, copy: &mut CheckedCopy<'_>) -> Result<(), StepError> {
    let topic = &Arc::clone(&copy.topic);
    copy.continue_reading().await?;
    let saved = copy.kept.contents.clone();

    // `keep_deleted` allows removing the records that came from the source. Any others need an
    // operator's approval. Until the whole copy has been read, their number is unknown, and the
    // gate stays closed.
    let unpermitted_records = if copy.is_approved() {
        0
    } else {
        saved.own_records().unwrap_or(u64::MAX)
    };
    let repair = Destruction::Repair {
        unpermitted_records,
        rescues: context.settings.rescue,
    };
    let clearance = match repair.passage() {
        Passage::Open(clearance) => clearance,
        Passage::AfterRescue(due) => {
            Box::pin(save_records(context, copy)).await?;
            due.rescued()
        }
        Passage::Closed => return Ok(()),
    };

    let fresh = Box::pin(FreshFacts::read(context)).await?;
    copy.continue_reading().await?;

    // If the source has deleted the new topic too, nothing needs the name, and the copy may only
    // expire. A source without topic IDs can show only that it has a topic of this name.
    let old_id = copy.note.ids.source;
    let has_new_topic = fresh
        .source
        .id_of(topic)
        .is_some_and(|id| id != old_id || id.is_zero());

    // A consumer may have begun to read the copy, or an operator may have paused the topic. Either
    // stops an automatic replacement, but not one that an operator has approved.
    let is_still_replaceable =
        copy.outlook(fresh.surroundings, &fresh.consumers(topic)) == Outlook::Replacing;

    // A record that was written during the rescue is neither saved nor approved.
    let is_all_saved = saved.is_complete && copy.kept.contents == saved;

    if !has_new_topic || !is_still_replaceable || !is_all_saved {
        return Ok(());
    }

    // If applications have moved to the destination, the copy is their topic now.
    let Some(standby) = fresh.standby_of_copy(topic) else {
        return Ok(());
    };

    // This write fails if a failover has removed the note, or another process has taken over.
    copy.store().await?;
    let copy_id = copy.note.ids.destination;
    delete(context, topic, copy_id, standby, clearance).await?;
    info!(
        mirror = %context.mirror, %topic,
        "deleted the old copy of a recreated topic on {}; the new topic is mirrored next",
        context.destination.name()
    );

    // The topic's state records may have been cleaned up by now. This write then fails, which is
    // harmless.
    copy.kept.outlook = Outlook::Replacing;
    copy.store().await.ok();
    Ok(())
}

/// Saves the copy to two rescue topics. One gets the records that came from the source, and
/// expires. The other gets those from the first record of a client on, and stays.
async fn save_records(context: &Context, copy: &mut CheckedCopy<'_>) -> Result<(), StepError> {
    // The names are stored first, so that another process continues with the same topics.
    let names = name_rescue_topics(context, &copy.topic, copy.kept.rescue.clone()).await?;
    copy.kept.rescue = Some(names.clone());
    copy.store().await?;

    // Mark the rescue topic as holding old records. It would otherwise be mistaken for one with
    // records that never reached the active cluster.
    context
        .set_note(&names.old_records, Note::OldRecords(OldRecords::default()))
        .await?;

    // The copy's own records are those that clients wrote to it, which the source never had.
    let mut old_offsets = Vec::new();
    let mut own_offsets = Vec::new();
    for (index, partition) in &copy.kept.contents.partitions {
        let own_from = partition.own_from.unwrap_or(partition.records_end);
        old_offsets.push((*index, 0..own_from));
        own_offsets.push((*index, own_from..partition.records_end));
    }
    save_offsets(context, copy, &names.old_records, old_offsets).await?;
    save_offsets(context, copy, &names.own_records, own_offsets).await
}

async fn name_rescue_topics(
    context: &Context,
    topic: &Arc<str>,
    begun: Option<CopyRescue>,
) -> Result<CopyRescue, StepError> {
    let (old, own) = begun
        .map(|names| (names.old_records, names.own_records))
        .unzip();
    let noted = context.states.model().old_records(&context.mirror);

    let old_records = name_rescue_topic(context, topic, old, noted.keys()).await?;
    Ok(CopyRescue {
        own_records: name_rescue_topic(context, topic, own, [&old_records]).await?,
        old_records,
    })
}

/// Saves the records at these offsets to `rescue_topic`, which is created only if there are any.
async fn save_offsets(
    context: &Context,
    copy: &CheckedCopy<'_>,
    rescue_topic: &Arc<str>,
    mut offsets: Vec<(i32, Range<i64>)>,
) -> Result<(), StepError> {
    offsets.retain(|(_, range)| !range.is_empty());
    if offsets.is_empty() {
        return Ok(());
    }

    let topic = &copy.topic;
    let step_error = |error| rescue_error(context, rescue_topic, error);
    let parts = rescue_parts(context, copy, rescue_topic).await?;
    let rescue = open_protected(context, parts).await?.without_original();

    let saves = stream::iter(offsets).map(|(index, range)| save_partition(&rescue, index, range));
    let saved: Result<Vec<_>, _> = saves
        .buffer_unordered(PARTITIONS_AT_ONCE)
        .try_collect()
        .await;
    rescue.close().await;
    saved.map_err(step_error)?;

    info!(mirror = %context.mirror, %topic, %rescue_topic, "saved records of the old copy of a recreated topic");
    Ok(())
}

async fn save_partition(
    rescue: &Rescue,
    index: i32,
    offsets: Range<i64>,
) -> Result<i64, RescueError> {
    let unlimited_room = AtomicU64::new(u64::MAX);
    rescue.save_within(index, offsets, &unlimited_room).await
}

async fn rescue_parts(
    context: &Context,
    copy: &CheckedCopy<'_>,
    rescue_topic: &Arc<str>,
) -> Result<RescueParts, StepError> {
    let listed = at_destination(context, &copy.topic).await?;
    let listed =
        listed.ok_or_else(|| StepError::Waiting("the old copy no longer exists".into()))?;

    let replication = Replication {
        configured: context.settings.replication_factor,
        original: replication_factor_of(&listed),
        replaced: 0,
    };
    let controller = context.destination.controller().await?;
    Ok(RescueParts {
        source: context.source.clone(),
        destination: context.destination.clone(),
        topic: Arc::clone(&copy.topic),
        source_topic_id: copy.note.ids.source,
        destination_topic_id: copy.note.ids.destination,
        partitions: count(&listed),
        stale_below: BTreeMap::new(),
        rescue_topic: Arc::clone(rescue_topic),
        replication_factor: choose_replication_factor(
            &context.destination,
            &controller,
            rescue_topic,
            replication,
        )
        .await,
        request_timeout: context.request_timeout,
        wall_clock_ms: context.wall_clock_ms,
    })
}
