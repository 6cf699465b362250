//! When a topic is told to stop, the source may have partitions that the destination does not have
//! yet. The stop waits until they are created and being mirrored, so that their records are not
//! lost. This file tracks those waits, and ends them. `domain::failover::additions` decides how
//! long a stop may wait.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;
use truemirror_domain::failover::additions::{Wait, is_new};
use truemirror_domain::topics::desired::TopicGate;
use truemirror_kafka::cluster::contact::Contact;

use crate::topics::context::Context;
use crate::topics::describe::count;
use crate::topics::events::{Effect, Event, Listing};
use crate::topics::table::TopicTable;
use crate::topics::topic::Topic;

/// The pause between two listings while a stop waits. Each process must see the new partitions on
/// the destination.
pub(crate) const LISTINGS: Duration = Duration::from_millis(500);

/// A stop that waits for new partitions.
#[derive(Debug)]
struct WaitingStop {
    since: Instant,
    /// The topic's number of partitions on the source, from a Metadata request that was sent after
    /// the stop began.
    listed: Option<i32>,
}

/// The stops of a mirror that wait until the source's new partitions are added on the destination.
#[derive(Debug, Default)]
pub(crate) struct Additions {
    stops: BTreeMap<Arc<str>, WaitingStop>,
    /// When the last Metadata request for all topics was sent.
    listing_began: Option<Instant>,
    /// True while the end of some waits is being written to the state topic.
    is_writing: bool,
}

impl Additions {
    pub(crate) fn listing_started(&mut self) {
        self.listing_began = Some(Instant::now());
    }

    /// Handles the source's response to a Metadata request for all topics. It is ignored for stops
    /// that began after the request, because it may be missing partitions that were added just
    /// before them.
    pub(crate) fn on_listed(&mut self, source: &Listing) {
        let Ok(source) = source else { return };

        let began = self.listing_began;
        let stops = self.stops.iter_mut();
        for (name, stop) in stops.filter(|(_, stop)| began >= Some(stop.since)) {
            stop.listed = Some(source.topics.get(name).map_or(0, count));
        }
    }

    pub(crate) fn on_written(&mut self) {
        self.is_writing = false;
    }

    /// Finds the waiting stops. Returns the longest allowed pause before the next Metadata request,
    /// or `None` if no stop waits.
    pub(crate) fn update(&mut self, context: &Context) -> Option<Duration> {
        let topics = context.pick(|topic| topic.stop_adds);
        self.stops.retain(|name, _| topics.contains_key(name));
        let has_new = topics.len() > self.stops.len();

        let since = Instant::now();
        for name in topics.into_keys() {
            self.stops.entry(name).or_insert(WaitingStop {
                since,
                listed: None,
            });
        }

        let pause = if has_new { Duration::ZERO } else { LISTINGS };
        (!self.stops.is_empty()).then_some(pause)
    }

    /// Ends the waits that are over. Only the process that coordinates the mirror may call this.
    pub(crate) fn end_waits(
        &mut self,
        context: &Context,
        topics: &TopicTable,
        source: &Contact,
    ) -> Option<Effect> {
        if self.is_writing {
            return None;
        }

        let unheard = source.view().since_last_answer;
        let is_source_down = source.is_down();
        let mut ended = Vec::new();
        for (name, stop) in &self.stops {
            let topic = topics.get(name);
            let source_wait = context.states.model().source_wait(&context.mirror, name);
            let wait = Wait {
                has_answered_command: source_wait.has_answered,
                is_abandoned: source_wait.is_abandoned,
                lasted: stop.since.elapsed(),
                unheard,
                is_source_down,
            };
            let outcome = outcome(context, topic, stop).or_else(|| wait.is_over().map(Err));
            let Some(outcome) = outcome else { continue };

            let ready = topic.filter(|topic| topic.is_ready());
            if let Err(reason) = outcome {
                warn!(
                    mirror = %context.mirror, topic = %name, reason,
                    partitions = ready.map_or(0, |topic| topic.entry().partitions),
                    source_partitions = stop.listed, missing_offsets = %"unknown",
                    "stopping without waiting for new source partitions; the destination may be \
                     missing their records"
                );
            }
            ended.push((Arc::clone(name), ready.is_some()));
        }
        if ended.is_empty() {
            return None;
        }

        self.is_writing = true;
        let states = context.states.clone();
        let mirror = Arc::clone(&context.mirror);
        Some(Effect::run(async move {
            // After a failure the next check writes again.
            let ending = states.decide(&mirror, move |draft, mirror| {
                for (topic, exists) in ended {
                    draft.end_additions(mirror, &topic, exists);
                }
            });
            ending.await.ok();
            Event::AdditionsEnded
        }))
    }
}

/// Returns `Ok` if all partitions of the source are being copied, or the reason why they cannot be.
/// Returns `None` while the stop must keep waiting.
fn outcome<'t>(
    context: &Context,
    topic: Option<&'t Topic>,
    stop: &WaitingStop,
) -> Option<Result<(), &'t str>> {
    let listed = stop.listed?;
    if listed == 0 {
        return Some(Err("the source does not have the topic"));
    }

    let topic = topic.filter(|topic| !topic.is_busy())?;
    let entry = topic.entry();
    if let TopicGate::Failed { reason, .. } = &entry.gate {
        return Some(Err(&reason.facts));
    }
    if !topic.is_ready() || topic.states(context).any(|value| is_new(value.state)) {
        return None;
    }
    if entry.partitions >= listed {
        return Some(Ok(()));
    }
    Some(Err(&entry.refused.as_ref()?.reason.facts))
}
