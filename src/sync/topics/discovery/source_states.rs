//! Follows the state topic on the source cluster, which exists if other mirrors write to that
//! cluster. They may mirror the same topics in the other direction, so their state records are
//! needed to prevent replication loops and to fail back. This file only reads.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use truemirror_coordinator::{ReadModel, read_elsewhere};
use truemirror_kafka::cluster::Metadata;
use truemirror_kafka::cluster::state_topic::listed_name;

use crate::topics::context::Context;
use crate::topics::describe::count;
use crate::topics::events::{Effect, Effects, Event};

/// How long to wait for the source's state topic. After that, topics are started without it.
const LOAD_TIMEOUT: Duration = Duration::from_secs(15);

/// The state topic at the source, as far as it is read.
#[derive(Debug, Default)]
pub(crate) struct SourceStates {
    /// `None` if the source has no state topic.
    reading: Option<Reading>,
}

#[derive(Debug)]
struct Reading {
    model: ReadModel,
    since: Instant,
}

impl SourceStates {
    pub(crate) fn is_read(&self) -> bool {
        self.reading.is_some()
    }

    /// True while topics must wait for the source's state topic.
    pub(crate) fn is_loading(&self) -> bool {
        self.reading.as_ref().is_some_and(|reading| {
            !reading.model.is_loaded() && reading.since.elapsed() <= LOAD_TIMEOUT
        })
    }

    /// Begins to read the state topic when it first appears in the source's metadata.
    /// Returns true if the reading begins now.
    pub(crate) fn open(
        &mut self,
        context: &Context,
        source: &Metadata,
        effects: &mut Effects,
    ) -> bool {
        let name = listed_name(&source.topics, &context.state_topic);
        let listed = source.topics.get(name);
        let Some(listed) = listed.filter(|listed| listed.error.is_none() && !self.is_read()) else {
            return false;
        };

        let (model, reading) = read_elsewhere(
            context.source.clone(),
            name.into(),
            count(listed),
            context.request_timeout,
            // This token is never cancelled. The reading ends when the reconciler is dropped.
            CancellationToken::new(),
        );
        effects.push(Effect::run(async move {
            reading.await;
            Event::SourceStatesClosed
        }));

        let loading = model.clone();
        effects.push(Effect::run(async move {
            loading.until_loaded().await;
            Event::SourceStatesLoaded
        }));
        effects.push(next_change(model.watch()));

        context.upstream.set(&model);
        self.reading = Some(Reading {
            model,
            since: Instant::now(),
        });
        true
    }

    /// Returns the name of a mirror that copies this topic in the opposite direction, from our
    /// destination to our source. Mirroring the topic as well would be a replication loop.
    pub(crate) fn reverse_mirror(&self, context: &Context, topic: &Arc<str>) -> Option<Arc<str>> {
        let model = &self.reading.as_ref()?.model;
        let destination_id = context.destination.cluster_id()?;
        // If a switch or failover has ended this mirror's copying of the topic, its configured
        // reverse mirror is expected to copy it back. That is a change of direction, not a loop.
        let is_stopped = context
            .record(topic)
            .is_some_and(|record| !record.is_unfinished());
        model
            .mirrors_from(&destination_id, topic)
            .into_iter()
            .find(|mirror| !(is_stopped && Some(mirror) == context.pair()))
    }
}

/// Waits for new records in the source's state topic.
pub(crate) fn next_change(mut changes: watch::Receiver<u64>) -> Effect {
    Effect::run(async move {
        match changes.changed().await {
            Ok(()) => Event::SourceStatesChanged(changes),
            Err(_) => Event::SourceStatesClosed,
        }
    })
}
