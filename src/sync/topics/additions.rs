//! Follows stops that wait for new partitions of the source: lists the source at once, and ends the wait. Must not decide how long a stop
//! waits: `domain::failover::additions` does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;

use super::stage::count;
use super::{Keeper, Listed, Outcome};
use crate::domain::failover::additions::{Wait, is_new};
use crate::domain::state_topic::state::{DesiredState, PartitionState};
use crate::domain::state_topic::values::MirrorPartition;
use crate::domain::topics::desired::TopicGate;

/// The pause between checks of waiting stops.
const CHECKS: Duration = Duration::from_millis(100);

/// The pause between listings while a stop waits. Each process must see the new partitions at the destination.
const LISTINGS: Duration = Duration::from_millis(500);

/// A stop that waits for new partitions.
#[derive(Debug)]
struct Waiting {
    since: Instant,
    /// The source's number of partitions, from a listing that began after the stop.
    listed: Option<i32>,
    failed_listings: u32,
}

/// The waiting stops of a mirror.
#[derive(Debug, Default)]
pub(super) struct Additions {
    stops: BTreeMap<Arc<str>, Waiting>,
    /// The start of the last listing.
    pub(super) listing_began: Option<Instant>,
    /// The end of a wait is being written.
    is_writing: bool,
}

impl Additions {
    /// Takes a listing. A listing that began before a stop says nothing about this stop.
    pub(super) fn listed(&mut self, listed: &Listed) {
        let began = self.listing_began;
        let stops = self.stops.iter_mut();
        for (name, stop) in stops.filter(|(_, stop)| began >= Some(stop.since)) {
            match &listed.source {
                Ok(source) => {
                    stop.failed_listings = 0;
                    stop.listed = Some(source.topics.get(name).map_or(0, count));
                }
                Err(_) => stop.failed_listings = stop.failed_listings.saturating_add(1),
            }
        }
    }

    pub(super) fn written(&mut self) {
        self.is_writing = false;
    }
}

impl Keeper {
    /// The desired state for creating, widening and holding a topic. A topic counts as mirrored while its stop waits for new partitions.
    pub(super) fn prepared_for(&self, name: &Arc<str>) -> DesiredState {
        let remembered = self.stage.states.model().topic(&self.stage.mirror, name);
        let remembered = remembered.unwrap_or_default();
        remembered.desired_of(PartitionState::Unknown)
    }

    /// Takes the partitions that a stop has added if this process missed the wait. It may become their owner.
    pub(super) fn follow_added(&mut self, name: &Arc<str>) {
        let (model, mirror) = (self.stage.states.model(), &self.stage.mirror);
        let Some(topic) = self.topics.get_mut(name).filter(|topic| topic.ready) else {
            return;
        };
        let partitions = &mut topic.entry.partitions;
        while (model.partition(&MirrorPartition::new(mirror, name, *partitions)))
            .is_some_and(|value| !is_new(value.state) && value.state != PartitionState::Stopped)
        {
            *partitions = partitions.saturating_add(1);
        }
    }

    /// Finds the waiting stops. The mirror's coordinator also ends their wait.
    pub(super) fn follow_additions(&mut self) {
        let now = Instant::now();
        let mut topics = self.stage.states.model().topics(&self.stage.mirror);
        topics.retain(|_, topic| topic.stop_adds.is_some());
        let stops = &mut self.additions.stops;
        stops.retain(|name, _| topics.contains_key(name));
        if topics.is_empty() {
            return;
        }
        let is_news = topics.len() > stops.len();
        for name in topics.into_keys() {
            stops.entry(name).or_insert(Waiting {
                since: now,
                listed: None,
                failed_listings: 0,
            });
        }
        let due = if is_news { now } else { now + LISTINGS };
        self.next_round = self.next_round.map(|round| round.min(due));
        self.look_at_stopped = Some(now + CHECKS);
        if self.coordinates() && self.known && !self.additions.is_writing {
            self.end_additions();
        }
    }

    fn end_additions(&mut self) {
        let mut ended = Vec::new();
        for (name, stop) in &self.additions.stops {
            let topic = self.topics.get(name);
            let wait = Wait {
                lasted: stop.since.elapsed(),
                unheard: self.context.source_contact.view().since_last_answer,
                failed_listings: stop.failed_listings,
            };
            let outcome = self.outcome_of(name, stop);
            let outcome = outcome.or_else(|| wait.is_over().map(Err));
            let Some(outcome) = outcome else { continue };
            if let Err(reason) = outcome {
                warn!(
                    mirror = %self.stage.mirror, topic = %name, reason,
                    partitions = topic.filter(|topic| topic.ready).map_or(0, |topic| topic.entry.partitions),
                    source_partitions = stop.listed, missing_offsets = %"unknown",
                    "stopping without waiting for new partitions of the source; the copy may lack their records"
                );
            }
            ended.push((Arc::clone(name), topic.is_some_and(|topic| topic.ready)));
        }
        if ended.is_empty() {
            return;
        }
        self.additions.is_writing = true;
        let stage = Arc::clone(&self.stage);
        self.running.push(Box::pin(async move {
            let mirror = Arc::clone(&stage.mirror);
            // After a failure the next check writes again.
            stage.states.end_additions(mirror, ended).await.ok();
            Outcome::AdditionsEnded
        }));
    }

    /// `Ok` if all partitions of the source are being copied, or the reason why they cannot be. `None` while the stop must wait.
    fn outcome_of(&self, name: &Arc<str>, stop: &Waiting) -> Option<Result<(), &str>> {
        let listed = stop.listed?;
        if listed == 0 {
            return Some(Err("the source does not have the topic"));
        }
        let topic = self.topics.get(name).filter(|topic| !topic.busy)?;
        if let TopicGate::Failed { reason, .. } = &topic.entry.gate {
            return Some(Err(reason));
        }
        let states = self.partitions_of(name);
        if !topic.ready || states.iter().any(|value| is_new(value.state)) {
            return None;
        }
        if topic.entry.partitions >= listed {
            return Some(Ok(()));
        }
        let refused = topic.entry.refused.as_ref()?;
        Some(Err(&refused.reason))
    }
}
