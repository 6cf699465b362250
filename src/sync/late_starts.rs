//! Records for each copy of a mirror with `mirror.topics.start` where it begins. The partitions
//! wait for this note. Must not copy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;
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

const PAUSE: Duration = Duration::from_millis(500);

/// Runs until the mirror stops.
#[truemirror_host::boxed]
pub async fn run(context: MirrorContext, start: Start) {
    let rounds = async {
        loop {
            sleep(PAUSE).await;
            if context.states.coordinates(&context.mirror) {
                round(&context, start).await;
            }
        }
    };
    context.stop.run_until_cancelled(rounds).await;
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
    let open = without_start(context);
    let names: Vec<_> = open.keys().cloned().collect();
    names.first()?;
    let listed = Topics::Named(names.clone());
    let (there, here) =
        tokio::try_join!(source.refresh(listed.clone()), destination.refresh(listed)).ok()?;
    let copied = topic_ends(destination, &here, &names, OffsetKind::HighWatermark).await;
    let mut writes = Vec::new();
    for (topic, mut offsets) in first_offsets(source, &there, &names, start).await {
        let (Some(ends), Some(prepared)) = (copied.get(&topic), open.get(&topic)) else {
            continue;
        };
        // A lagging broker can still list the earlier copy, whose note must not replace that of the
        // new one. The next round asks again.
        let ids = [there.topic_id(&topic), here.topic_id(&topic)];
        if prepared
            .iter()
            .zip(ids)
            .any(|(known, listed)| is_gone(*known, Some(listed)))
        {
            continue;
        }

        let copy_id = here.topic_id(&topic);
        let is_first_copy = ends.iter().all(|(index, end)| {
            *end == 0
                && !has_begun(
                    context,
                    &MirrorPartition::new(mirror, &topic, *index),
                    copy_id,
                )
        });
        offsets.retain(|_, offset| is_first_copy && *offset > 0);

        writes.push(async move {
            let [source, destination] = ids;
            let ids = BySide { source, destination };
            let is_new = states.note_late_start(mirror, Arc::clone(&topic), ids, offsets.clone()).await;
            if is_new.is_ok_and(|is_new| is_new) && !offsets.is_empty() {
                warn!(%mirror, %topic, ?offsets, "the copy begins at these offsets and never gets older records (mirror.topics.start)");
            }
        });
    }
    join_all(writes).await;
    Some(())
}

/// The topics whose copies have no recorded start, each with the ids of the original and of the
/// copy.
fn without_start(context: &MirrorContext) -> BTreeMap<Arc<str>, [TopicId; 2]> {
    let prepared = Arc::clone(&context.topics.borrow());
    let model = context.states.model();

    let mut open = BTreeMap::new();
    for (name, entry) in &prepared.topics {
        let ids = [entry.source_topic_id, entry.destination_topic_id];
        if !matches!(entry.gate, TopicGate::Failed { .. })
            && !model.has_late_start(&context.mirror, name, ids)
        {
            open.insert(Arc::clone(name), ids);
        }
    }
    open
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
