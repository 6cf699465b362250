//! Writes the note that a topic was recreated, if the source has no topic IDs and only the records
//! show it. `unmirrored` keeps such a note, and the topic is then handled like any recreated one.
//! Its old copy is never replaced without an operator, because that needs proof by topic ID.

use std::collections::BTreeSet;
use std::sync::Arc;

use tracing::warn;
use truemirror_domain::seen::Unread;
use truemirror_domain::shard::UnmirroredChange;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::unmirrored::{Unmirrored, UnmirroredCause};
use truemirror_domain::types::TopicId;
use truemirror_inventory::recreation::{KnownLogs, RecreationCheck};
use truemirror_kafka::cluster::{Metadata, Topics};

use crate::topics::context::Context;
use crate::topics::events::{Effect, Event};
use crate::topics::step_error::StepError;

/// Starts the periodic comparison of all topics, unless the source has topic IDs.
pub(crate) fn review(context: &Arc<Context>, listings: BySide<Arc<Metadata>>) -> Option<Effect> {
    let mut originals = listings.source.topics.values();
    if !originals.any(|topic| topic.topic_id.is_zero()) {
        return None;
    }

    let context = Arc::clone(context);
    Some(Effect::run(async move {
        let listings = listings.as_ref().map(|listing| &**listing);
        // After an error, the next round tries again. A readiness check compares what has changed
        // since, and reports the records that it cannot read.
        note_recreated(&context, listings, &context.known_logs, &|_| true)
            .await
            .ok();
        Event::Measured
    }))
}

/// Compares the oldest records of the topics that `is_wanted` accepts, and writes the note for
/// those that were recreated. Returns true if there is such a topic. Otherwise fails if a partition
/// could not be compared.
async fn note_recreated(
    context: &Context,
    listings: BySide<&Metadata>,
    known: &KnownLogs,
    is_wanted: &(dyn Fn(&str) -> bool + Sync),
) -> Result<bool, StepError> {
    // The epochs are read before the logs, so no note is written for a topic that was stopped or
    // repaired during the comparison.
    let state_epochs = context.pick(|record| Some(record.state_epoch));
    let check = RecreationCheck {
        mirror: &context.mirror,
        states: context.states.model(),
        clusters: context.clusters(),
        listings,
        known,
        is_thorough: true,
        time_limit: context.request_timeout,
    };
    let compared = Box::pin(check.read(is_wanted)).await;

    let differing = compared.known().iter().filter(|(_, differs)| **differs);
    let recreated: BTreeSet<_> = differing.map(|(name, _)| &name.topic).collect();
    if recreated.is_empty() {
        let waiting = |cause: &Unread| Err(StepError::Waiting(cause.to_string()));
        return compared
            .unknown()
            .values()
            .next()
            .map_or(Ok(false), waiting);
    }

    let mut changes = Vec::new();
    for topic in recreated {
        warn!(
            mirror = %context.mirror, %topic,
            "{} no longer has the records that were mirrored, so the topic counts as deleted and \
             recreated; {} keeps the old records, which may be followed by some of the new topic",
            context.source.name(),
            context.destination.name()
        );
        let note = Unmirrored {
            cause: UnmirroredCause::Recreated,
            since_ms: (context.wall_clock_ms)(),
            ids: BySide {
                source: TopicId::default(),
                destination: listings.destination.topic_id(topic),
            },
        };
        changes.push(UnmirroredChange {
            topic: Arc::clone(topic),
            state_epoch: state_epochs.get(topic).copied(),
            note: Some(note),
        });
    }
    context
        .states
        .change_unmirrored(&context.mirror, changes)
        .await?;
    Ok(true)
}

/// Like `note_recreated`, for all partitions of one topic and with fresh metadata.
pub(crate) async fn note_if_recreated(
    context: &Context,
    topic: &Arc<str>,
) -> Result<bool, StepError> {
    let named = || Topics::Named(vec![Arc::clone(topic)]);
    let source = context.source.refresh(named()).await?;
    let destination = context.destination.refresh(named()).await?;

    let listings = BySide {
        source: &*source,
        destination: &*destination,
    };
    let is_noted = || {
        let model = context.states.model();
        model.unmirrored_cause(&context.mirror, topic) == Some(UnmirroredCause::Recreated)
    };
    // A topic that already has the note is not compared again.
    let unknown = KnownLogs::default();
    Ok(note_recreated(context, listings, &unknown, &|name| *name == **topic).await? || is_noted())
}
