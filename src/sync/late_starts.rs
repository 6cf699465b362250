//! Implements `mirror.topics.start`, which skips old records. This job first stores the mirror's
//! *beginning* in the state topic: the source's end offsets when the mirror first ran. For each
//! destination topic it then writes a note with the offsets at which mirroring starts. A partition
//! is not mirrored until its topic has that note. No records are copied here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tracing::warn;
use truemirror_coordinator::TopicSelector;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::beginning::{Beginning, OldEnds};
use truemirror_domain::state_topic::late_start::Start;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::topics::desired::TopicGate;
use truemirror_domain::topics::ending::is_gone;
use truemirror_domain::types::TopicId;
use truemirror_kafka::cluster::Topics;
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::late_start::first_offsets;
use truemirror_kafka::offsets::log_ends::topic_ends;

use crate::jobs::context::MirrorContext;
use crate::jobs::periodic::repeat_after_pause;
use crate::jobs::polls::{PAUSES, Polls};

const PAUSE: Duration = Duration::from_millis(500);

/// How long to wait for a topic's leaders while recording the beginning. All mirroring waits
/// meanwhile.
const ENDS_DEADLINE: Duration = Duration::from_secs(30);

/// Runs until the mirror stops.
#[truemirror_host::boxed]
pub async fn run(context: MirrorContext, selector: TopicSelector, start: Start) {
    let work = || async {
        if context.states.model().has_beginning(&context.mirror, start) {
            note_starts(&context, start).await
        } else {
            note_beginning(&context, &selector, start).await
        }
    };
    repeat_after_pause(&context, PAUSE, work).await;
}

/// Stores the mirror's beginning. Returns `None` if the next run of the job must try again.
async fn note_beginning(
    context: &MirrorContext,
    selector: &TopicSelector,
    start: Start,
) -> Option<()> {
    let mirror = &context.mirror;
    let model = context.states.model();
    if !model.is_loaded() || model.mirror(mirror).is_none_or(|record| record.deleting) {
        return None;
    }

    let beginning = match model.beginning(mirror, start) {
        Some(beginning) => beginning,
        None => read_beginning(context, selector).await?,
    };
    let written = context.states.decide(mirror, move |draft, mirror| {
        draft.note_beginning(mirror, start, beginning);
    });
    written.await.ok()
}

/// Reads the current last stable offsets of the selected topics. Returns `None` if the source does
/// not respond, or has a different cluster ID than the mirror started with.
async fn read_beginning(context: &MirrorContext, selector: &TopicSelector) -> Option<Beginning> {
    let MirrorContext { mirror, source, .. } = context;
    let mut listing = source.refresh(Topics::All).await.ok()?;
    let cluster_id = listing.cluster_id.clone().unwrap_or_default();
    if !context.states.model().is_of(mirror, &cluster_id) {
        return None;
    }

    let selected = selector.selected(&listing).into_iter();
    let mut missing: Vec<_> = selected.map(|(name, _)| Arc::clone(name)).collect();
    let mut beginning = Beginning::default();
    let mut polls = Polls::new(PAUSES, ENDS_DEADLINE);
    loop {
        for (name, ends) in topic_ends(source, &listing, &missing, OffsetKind::LastStable).await {
            let original = listing.topic_id(&name).into();
            beginning.topics.insert(name, OldEnds { original, ends });
        }

        missing.retain(|name| !beginning.topics.contains_key(name));
        if missing.is_empty() || !polls.next().await {
            break;
        }
        listing = source.refresh(Topics::Named(missing.clone())).await.ok()?;
        missing.retain(|name| listing.id_of(name).is_some());
    }

    if !missing.is_empty() {
        warn!(
            %mirror, topics = ?missing,
            "the source did not report the end offsets of these topics, so mirror.topics.start \
             skips none of their records"
        );
    }
    Some(beginning)
}

/// Writes the notes of the topics that have none yet. Returns `None` if there is nothing to do, or
/// if a cluster does not respond.
async fn note_starts(context: &MirrorContext, start: Start) -> Option<()> {
    let MirrorContext {
        mirror,
        states,
        source,
        destination,
        ..
    } = context;
    let pending = without_start(context);
    if pending.is_empty() {
        return None;
    }

    let names: Vec<_> = pending.keys().cloned().collect();
    let named = Topics::Named(names.clone());
    let (originals, copies) =
        tokio::try_join!(source.refresh(named.clone()), destination.refresh(named)).ok()?;
    let copied = topic_ends(destination, &copies, &names, OffsetKind::HighWatermark).await;

    let beginning = states.model().beginning(mirror, start)?;
    let starts = first_offsets(source, &originals, &names, start, Some(&beginning)).await;

    let mut writes = Vec::new();
    for (topic, mut offsets) in starts {
        let (Some(ends), Some(prepared)) = (copied.get(&topic), pending.get(&topic)) else {
            continue;
        };

        // If a topic was recreated, a lagging broker can still return its old ID. A note for the
        // old topic must not replace that of the new one, so leave the topic to the next run.
        let ids = BySide {
            source: originals.topic_id(&topic),
            destination: copies.topic_id(&topic),
        };
        let is_outdated = ids
            .iter()
            .any(|(side, listed)| is_gone(prepared[side], Some(*listed)));
        if is_outdated {
            continue;
        }

        // Skipped records are never mirrored later, so records are skipped only if the destination
        // topic has never had any. Any other topic gets a note without offsets, and is mirrored
        // completely.
        let is_first_copy = ends.iter().all(|(index, end)| {
            let partition = || MirrorPartition::new(mirror, &topic, *index);
            *end == 0 && !has_begun(context, &partition(), ids.destination)
        });
        // An existing note means that a topic of this name was mirrored before. If the source has
        // no topic IDs, its topic may have been recreated since, so nothing is skipped.
        let earlier_start = states.model().note(&NoteKind::LateStart.of(mirror, &topic));
        let may_be_new_topic = ids.source.is_zero() && earlier_start.is_some();
        if !is_first_copy || may_be_new_topic {
            offsets.clear();
        }
        offsets.retain(|_, offset| *offset > 0);

        writes.push(async move {
            let written = states.note_late_start(mirror, Arc::clone(&topic), ids, offsets.clone());
            let is_new = written.await.unwrap_or(false);
            if is_new && !offsets.is_empty() {
                warn!(
                    %mirror, %topic, ?offsets,
                    "mirroring starts at these offsets and skips older records \
                     (mirror.topics.start)"
                );
            }
        });
    }

    join_all(writes).await;
    Some(())
}

/// Returns the topics that have no note with their start offsets yet, each with its topic IDs on
/// the source and the destination.
fn without_start(context: &MirrorContext) -> BTreeMap<Arc<str>, BySide<TopicId>> {
    let prepared = Arc::clone(&context.topics.borrow());
    let model = context.states.model();

    let mut pending = BTreeMap::new();
    for (name, entry) in &prepared.topics {
        let ids = BySide {
            source: entry.source_topic_id,
            destination: entry.destination_topic_id,
        };
        if !matches!(entry.gate, TopicGate::Failed { .. })
            && !model.has_late_start(&context.mirror, name, ids)
        {
            pending.insert(Arc::clone(name), ids);
        }
    }
    pending
}

/// Returns true if the mirror has begun to copy into the destination topic with the ID `copy_id`,
/// even if that is still empty.
///
/// `adopted_end` is set when copying begins, but it survives the deletion of the destination
/// topic. Only the partition's `history` state record says which topic ID it refers to. Without
/// that record, copying counts as begun, so that no records are skipped.
fn has_begun(context: &MirrorContext, partition: &MirrorPartition, copy_id: TopicId) -> bool {
    let model = context.states.model();
    let is_adopted = model
        .partition(partition)
        .is_some_and(|value| value.adopted_end >= 0);
    let is_of_earlier_copy = model
        .history(partition)
        .is_some_and(|history| is_gone(history.destination_topic_id, Some(copy_id)));
    is_adopted && !is_of_earlier_copy
}
