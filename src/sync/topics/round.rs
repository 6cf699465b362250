//! Compares the listings of both clusters for each topic of a mirror. Must not ask a cluster: steps are only queued.

use std::sync::Arc;

use tracing::debug;

use super::stage::{Ready, count};
use super::{Keeper, Outcome, Topic, Work};
use crate::coordinator::Earlier;
use crate::domain::records::align::Shared;
use crate::domain::state_topic::state::{DesiredState, PartitionState};
use crate::domain::state_topic::values::PartitionValue;
use crate::domain::topics::desired::{
    Step, TopicEntry, TopicGate, TopicIdentity, belongs_to_its_owner, next_step, refused_for, sight,
};
use crate::domain::types::TopicId;
use crate::kafka::cluster::{Metadata, Side, TopicMetadata};

impl Keeper {
    /// Compares a topic of the source with the topic of the same name at the destination.
    pub(super) fn compare(
        &mut self,
        name: &Arc<str>,
        found: &TopicMetadata,
        there: Option<&TopicMetadata>,
    ) {
        // The destination cannot describe the topic now: ask again at the next round.
        if there.is_some_and(|there| !there.error.is_none()) {
            self.try_again_soon();
            return;
        }
        let (partitions, source_topic_id) = (count(found), found.topic_id);
        let topic = self.topics.entry(Arc::clone(name)).or_insert_with(|| {
            Topic::new(TopicEntry {
                partitions,
                source_topic_id,
                destination_topic_id: TopicId([0; 16]),
                gate: TopicGate::Unheld,
                shared: Vec::new(),
                refused: None,
                failed_at: Vec::new(),
            })
        });
        if !topic.ready {
            topic.entry.partitions = partitions;
        }
        // A command can record a topic without its id.
        if topic.entry.source_topic_id.is_zero() {
            topic.entry.source_topic_id = source_topic_id;
        }
        let missed = std::mem::take(&mut topic.missed_at_source);
        if topic.busy {
            if topic.outdated {
                self.try_again_soon();
            }
            return;
        }
        let is_stopped = self.prepared_for(name) == DesiredState::Stopped;
        let shared =
            there.map(|there| self.history(name, (source_topic_id, there.topic_id), partitions));
        if let Some(topic) = self.topics.get_mut(name) {
            topic.entry.shared = shared.unwrap_or_default();
            topic.outdated = is_stopped;
        }
        if there.is_some() && self.leaves_to_clients(name) {
            return;
        }
        if self.is_recreated(name) {
            self.compare_recreated(name, partitions, there);
            return;
        }
        let Some(topic) = self.topics.get_mut(name) else {
            return;
        };
        let known = topic.entry.source_topic_id;
        if topic.deleted && source_topic_id == known && !known.is_zero() {
            // The source did not delete the topic: truemirror had no right to see it for a while.
            topic.deleted = false;
            topic.ready = false;
            topic.hold_wanted = false;
            topic.entry.gate = TopicGate::Unheld;
        }
        if topic.failed_for_good() {
            return;
        }
        let seen = sight(known, Some(source_topic_id), missed);
        if let TopicIdentity::Recreated { known, found } = seen
            && !self.follow_while_stopped(name, source_topic_id)
        {
            self.fail_if_wanted(name, recreated(Side::Source, known, found), true);
            return;
        }
        let remembered = self.stage.states.model().topic(&self.stage.mirror, name);
        let recorded_id = remembered.as_ref().map(|topic| topic.destination_topic_id);
        let Some(topic) = self.topics.get_mut(name) else {
            return;
        };
        if topic.ready {
            let known_partitions = topic.entry.partitions;
            let seen = sight(
                topic.entry.destination_topic_id,
                there.map(|there| there.topic_id),
                topic.missed_at_destination,
            );
            match seen {
                TopicIdentity::Same => {
                    topic.missed_at_destination = 0;
                    topic.odd_at_destination = false;
                }
                TopicIdentity::Missed => {
                    topic.missed_at_destination = 1;
                    self.try_again_soon();
                    return;
                }
                // The mirror's coordinator may have recreated the topic, or a lagging broker shows an earlier one.
                TopicIdentity::Recreated { .. } if !topic.odd_at_destination => {
                    topic.odd_at_destination = true;
                    self.try_again_soon();
                    return;
                }
                // An operator may recover the topic before this process notices that it was deleted.
                TopicIdentity::Deleted | TopicIdentity::Recreated { .. }
                    if self.is_recovered(name) =>
                {
                    self.look_as_if_new(name);
                    return;
                }
                // The mirror's coordinator has recreated the topic, and this process has missed the mark.
                TopicIdentity::Recreated { found, .. } if recorded_id == Some(found) => {
                    let ready = Ready {
                        destination_topic_id: found,
                        partitions: known_partitions,
                    };
                    self.renewed(name, ready);
                    return;
                }
                TopicIdentity::Deleted => {
                    let reason = "the destination topic was deleted while it was mirrored: truemirror recover mirrors it from \
                                  the beginning, and then it can be stopped, too";
                    self.fail(name, reason.to_owned(), true);
                    return;
                }
                TopicIdentity::Recreated { known, found } => {
                    self.fail(name, recreated(Side::Destination, known, found), true);
                    return;
                }
            }
        }
        let desired = self.prepared_for(name);
        if desired == DesiredState::Stopped {
            self.follow_added(name);
        }
        // A stopped topic only has to be restored. No other mirror can forbid that, and the topic may be mirrored in the other direction
        // already.
        if remembered.is_some_and(|topic| topic.is_to_be_given_back())
            && self.topics.get(name).is_some_and(|topic| topic.ready)
        {
            return;
        }
        // The way back of a stopped topic is no loop. A start lists the topic again before it compares the logs.
        let is_at_rest = is_stopped && self.topics.get(name).is_some_and(|topic| topic.ready);
        let circle = self.circle(name).filter(|_| !is_at_rest).map(|mirror| {
            format!(
                "mirror loop: mirror {mirror} of the source cluster mirrors this topic from this destination; stop it there first"
            )
        });
        if let Some(reason) = circle {
            self.put_off(name, reason);
            return;
        }
        if let Some(mirror) = self.rival(name) {
            self.refuse_rival(name, &mirror);
            return;
        }
        let (model, mirror) = (self.stage.states.model(), &self.stage.mirror);
        let on_divergence = self.stage.on_divergence;
        let stopped_by =
            there.and_then(|there| model.owned_since(mirror, name, there.topic_id, on_divergence));
        if let Some(other) = stopped_by {
            let reason = belongs_to_its_owner(mirror, name, &other);
            self.put_off(name, reason);
            return;
        }
        let coordinates = self.coordinates();
        let Some(topic) = self.topics.get_mut(name) else {
            return;
        };
        // A paused or stopped topic is not widened or held.
        if desired != DesiredState::Mirroring && topic.ready {
            return;
        }
        match next_step(partitions, there.map(count)) {
            Step::Refuse { reason } => {
                if let Some(topic) = self.topics.get_mut(name) {
                    topic.ready = false;
                    // The data path compares both logs anew when the topic is well, and asks again.
                    topic.hold_wanted = false;
                }
                self.fail_if_wanted(name, reason, false);
            }
            Step::Nothing if topic.ready => {
                // The mirror's coordinator or a person may have added partitions.
                if topic.entry.partitions != partitions && there.is_some_and(is_led) {
                    topic.entry.partitions = partitions;
                }
                if topic.hold_wanted && !topic.is_held() {
                    self.queue_hold(name);
                }
            }
            Step::Nothing if there.is_some_and(is_led) => {
                let ready = Ready {
                    destination_topic_id: there.map_or(TopicId([0; 16]), |there| there.topic_id),
                    partitions,
                };
                self.prepared(name, ready);
            }
            // The topic is stopped. If somebody has deleted it, it must not be created again.
            Step::Create | Step::Grow { .. } if desired == DesiredState::Stopped => {
                if let Some(there) = there.filter(|there| is_led(there)) {
                    let ready = Ready {
                        destination_topic_id: there.topic_id,
                        partitions: count(there),
                    };
                    self.prepared(name, ready);
                }
            }
            // The mirror's coordinator does this step. A later round sees the result.
            Step::Create | Step::Grow { .. } if !coordinates => self.try_again_soon(),
            step => {
                topic.busy = true;
                self.waiting.push_back(Work::Prepare {
                    topic: Arc::clone(name),
                    partitions,
                    step,
                });
            }
        }
    }

    /// By partition: the newest round between the topics with these ids, as both state topics have it now.
    pub(super) fn history(
        &self,
        name: &Arc<str>,
        (source, destination): (TopicId, TopicId),
        partitions: i32,
    ) -> Vec<Shared> {
        let here = self.stage.destination.cluster_id();
        let there = self.other_side.as_ref().map(|(model, _)| model);
        let earlier = Earlier {
            mirror: &self.stage.mirror,
            here: self.stage.states.model(),
            there: there.zip(here.as_ref()),
        };
        earlier.shared(name, source, destination, partitions)
    }

    /// Handles a topic whose destination topic is being recreated: no other step may create, widen or hold it. While the old destination
    /// topic exists, its partitions still have owners, which report that they stand still.
    fn compare_recreated(
        &mut self,
        name: &Arc<str>,
        partitions: i32,
        there: Option<&TopicMetadata>,
    ) {
        let known = self.topics.get(name);
        if let Some(there) = there
            && known.is_some_and(|topic| !topic.ready)
        {
            let ready = Ready {
                destination_topic_id: there.topic_id,
                partitions,
            };
            self.prepared(name, ready);
        }
    }

    /// Refuses a topic that another mirror has. Also forgets this mirror's record of the topic: by that record, this mirror would stop or
    /// restore the topic of the other.
    pub(super) fn refuse_rival(&mut self, name: &Arc<str>, mirror: &str) {
        let model = self.stage.states.model();
        if model.topic(&self.stage.mirror, name).is_some() && self.coordinates() {
            let (stage, topic) = (Arc::clone(&self.stage), Arc::clone(name));
            self.running.push(Box::pin(async move {
                let mirror = Arc::clone(&stage.mirror);
                let forgotten = stage.states.forget_topic(mirror, topic).await;
                Outcome::Written(forgotten.is_ok())
            }));
        }
        self.put_off(name, refused_for(mirror));
    }

    /// Refuses a topic for now. It is prepared anew when the reason is gone.
    fn put_off(&mut self, name: &Arc<str>, reason: String) {
        if let Some(topic) = self.topics.get_mut(name) {
            topic.ready = false;
            topic.hold_wanted = false;
        }
        self.fail_if_wanted(name, reason, false);
    }

    /// The other mirror that has the topic, if there is one.
    pub(super) fn rival(&self, topic: &Arc<str>) -> Option<Arc<str>> {
        self.stage.states.model().rival(&self.stage.mirror, topic)
    }

    /// Accepts a new source topic if nothing was compared or copied since the whole topic was stopped. Both logs are then compared like
    /// any others. An operator's `start` can come before the first listing that shows the new topic.
    fn follow_while_stopped(&mut self, name: &Arc<str>, source_topic_id: TopicId) -> bool {
        let is_untouched = |value: &PartitionValue| match value.state {
            PartitionState::LogTruncation => {
                value.previous_state == PartitionState::Stopped && value.adopted_below < 0
            }
            state => state == PartitionState::Stopped,
        };
        // The record of a stopped topic changes with the next hold, and nothing is copied before it.
        let recorded = self.stage.states.model().topic(&self.stage.mirror, name);
        let is_unheld = recorded.is_some_and(|topic| {
            topic.restored_configs.is_empty()
                && (topic.last_round_made || topic.source_topic_id.is_zero())
        });
        let follows = is_unheld || self.partitions_of(name).iter().all(is_untouched);
        if let Some(topic) = self.topics.get_mut(name).filter(|_| follows) {
            topic.entry.source_topic_id = source_topic_id;
        }
        follows
    }

    /// Handles known topics that are missing in the source's listing.
    pub(super) fn miss(&mut self, source: &Metadata) {
        let missed: Vec<_> = self
            .topics
            .keys()
            .filter(|name| !source.topics.contains_key(*name))
            .cloned()
            .collect();
        for name in missed {
            // A way back that recreates the source topic deletes it for a moment.
            let is_stopped = self.desired(&name) == DesiredState::Stopped
                && self.topics.get(&name).is_some_and(|topic| topic.ready)
                && self
                    .partitions_of(&name)
                    .iter()
                    .all(|value| is_at_rest(value.state));
            let Some(topic) = self.topics.get_mut(&name) else {
                continue;
            };
            let seen = sight(topic.entry.source_topic_id, None, topic.missed_at_source);
            topic.missed_at_source = topic.missed_at_source.saturating_add(1);
            if topic.failed_for_good() || is_stopped {
                continue;
            }
            if seen == TopicIdentity::Deleted {
                topic.deleted = true;
                let reason = "the source topic was deleted; its copy is kept";
                self.fail_if_wanted(&name, reason.to_owned(), true);
            } else {
                debug!(mirror = %self.stage.mirror, topic = %name, "topic missing in the source's listing");
                self.try_again_soon();
            }
        }
    }
}

/// True for a partition that was stopped or never begun.
fn is_at_rest(state: PartitionState) -> bool {
    matches!(state, PartitionState::Stopped | PartitionState::Unknown)
}

fn is_led(topic: &TopicMetadata) -> bool {
    topic.partitions.values().all(|p| p.leader.is_some())
}

fn recreated(side: Side, known: TopicId, found: TopicId) -> String {
    format!(
        "the topic was deleted and created again on the {side}: topic id changed from {known} to {found}; to copy the \
         source's topic, first save the records of the destination topic, then delete it and run truemirror recover"
    )
}
