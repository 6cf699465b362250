//! Records for each copy of a mirror with `mirror.topics.start` where it begins. The partitions
//! wait for this note. Must not copy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tracing::warn;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::late_start::Start;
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

const PAUSE: Duration = Duration::from_millis(500);

/// Runs until the mirror stops.
#[truemirror_host::boxed]
pub async fn run(context: MirrorContext, start: Start) {
    repeat_after_pause(&context, PAUSE, || round(&context, start)).await;
}

/// `None` if there is nothing to do, or if a cluster does not respond.
async fn round(context: &MirrorContext, start: Start) -> Option<()> {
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

    let mut writes = Vec::new();
    for (topic, mut offsets) in first_offsets(source, &originals, &names, start).await {
        let (Some(ends), Some(prepared)) = (copied.get(&topic), pending.get(&topic)) else {
            continue;
        };

        // A lagging broker can still list the earlier copy, whose note must not replace that of the
        // new one. The next round asks again.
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

        // A late start skips records for good, so only a copy that has never had a record may
        // begin late. Any other copy gets an empty note, and copies everything.
        let is_first_copy = ends.iter().all(|(index, end)| {
            let partition = || MirrorPartition::new(mirror, &topic, *index);
            *end == 0 && !has_begun(context, &partition(), ids.destination)
        });
        offsets.retain(|_, offset| is_first_copy && *offset > 0);

        writes.push(async move {
            let written = states.note_late_start(mirror, Arc::clone(&topic), ids, offsets.clone());
            let is_new = written.await.unwrap_or(false);
            if is_new && !offsets.is_empty() {
                warn!(
                    %mirror, %topic, ?offsets,
                    "the copy begins at these offsets and never gets older records \
                     (mirror.topics.start)"
                );
            }
        });
    }

    join_all(writes).await;
    Some(())
}

/// The topics whose copies have no recorded start, each with the ids of the original and of the
/// copy.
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

/// True if the mirror has begun to copy into the topic with the id `copy_id`, even if that is still
/// empty. The state of a partition outlasts the deletion of its copy, and only its history names
/// the topic. Without a history the copy counts as begun, so it loses nothing.
fn has_begun(context: &MirrorContext, partition: &MirrorPartition, copy_id: TopicId) -> bool {
    let model = context.states.model();
    let is_adopted = model
        .partition(partition)
        .is_some_and(|value| value.adopted_below >= 0);
    let is_of_earlier_copy = model
        .history(partition)
        .is_some_and(|history| is_gone(history.destination_topic_id, Some(copy_id)));
    is_adopted && !is_of_earlier_copy
}
