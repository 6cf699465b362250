//! Records for each topic of a mirror with `mirror.topics.start` where its copy begins. The partitions wait for this note. Must not copy.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;
use tracing::warn;
use truemirror_domain::state_topic::late_start::{Start, note};
use truemirror_domain::state_topic::notes::Note;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::topics::desired::TopicGate;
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
    let set = Arc::clone(&context.topics.borrow());
    let is_open = |name: &Arc<str>| {
        states
            .model()
            .note(&Note::LateStart.of(mirror, name))
            .is_none()
    };
    let names: Vec<_> = set
        .topics
        .iter()
        .filter(|(name, entry)| !matches!(entry.gate, TopicGate::Failed { .. }) && is_open(name))
        .map(|(name, _)| Arc::clone(name))
        .collect();
    names.first()?;
    let listed = Topics::Named(names.clone());
    let (there, here) =
        tokio::try_join!(source.refresh(listed.clone()), destination.refresh(listed)).ok()?;
    let (copied, mut writes) = (
        topic_ends(destination, &here, &names, OffsetKind::HighWatermark).await,
        Vec::new(),
    );
    for (topic, mut offsets) in first_offsets(source, &there, &names, start).await {
        let Some(ends) = copied.get(&topic) else {
            continue;
        };
        let has_begun = |index: &i32| {
            states
                .model()
                .partition(&MirrorPartition::new(mirror, &topic, *index))
                .is_some_and(|value| value.adopted_below >= 0)
        };
        let is_first_copy = ends
            .iter()
            .all(|(index, end)| *end == 0 && !has_begun(index));
        offsets.retain(|_, offset| is_first_copy && *offset > 0);
        let value = note(
            offsets.clone(),
            [there.topic_id(&topic), here.topic_id(&topic)],
        );
        writes.push(async move {
            let is_new = states.add_note(mirror, Note::LateStart, Arc::clone(&topic), value).await;
            if is_new.is_ok_and(|is_new| is_new) && !offsets.is_empty() {
                warn!(%mirror, %topic, ?offsets, "the copy begins at these offsets and never gets older records (mirror.topics.start)");
            }
        });
    }
    join_all(writes).await;
    Some(())
}
