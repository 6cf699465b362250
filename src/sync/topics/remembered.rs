//! Acts on what the state topic says of a mirror's topics: adds topics that are known without the source, checks the id of the source,
//! and finds topics that were compared, stopped or recovered. Must not ask a cluster: steps are only queued.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::stage::{Ready, count};
use super::{Keeper, Outcome, Topic, Work};
use crate::config::OnUnselected;
use crate::coordinator::read_elsewhere;
use crate::domain::shard::TopicChange;
use crate::domain::state_topic::state::{DesiredState, PartitionState};
use crate::domain::state_topic::values::{MirrorPartition, PartitionValue};
use crate::domain::topics::desired::{TopicEntry, TopicGate, another_source};
use crate::kafka::cluster::Metadata;

/// How long to wait for the source's state topic. After that, topics are begun without it.
const OTHER_SIDE_PATIENCE: Duration = Duration::from_secs(15);

impl Keeper {
    /// Compares the source's cluster id with the remembered one. The first contact writes the id down. If another cluster answers at the
    /// source's address, the mirror halts until an operator confirms the new id in the configuration.
    pub(super) fn is_the_same_source(
        &mut self,
        found: Option<&Arc<str>>,
        destination: &Metadata,
    ) -> bool {
        let Some(found) = found else {
            return true;
        };
        let remembered = self.stage.states.model().mirror(&self.stage.mirror);
        let settings = remembered.as_ref().map_or(0, |mirror| mirror.fingerprint);
        let pinned = remembered
            .map(|mirror| mirror.source_cluster_id)
            .filter(|id| !id.is_empty());
        let confirmed = self.context.source_cluster_id.as_ref() == Some(found);
        let configured = self.context.source_cluster_id.as_deref();
        let fault = another_source(found, configured, pinned.as_deref());
        let Some(reason) = fault else {
            self.another_source = None;
            let coordinates = self.coordinates();
            let other_settings = settings != self.fingerprint;
            let differs = !coordinates && other_settings && settings != 0;
            if differs && !self.said_other_settings {
                warn!(
                    mirror = %self.stage.mirror,
                    "the process that coordinates the mirror has other settings for it. Its settings decide which topics are mirrored, \
                     and how: give all processes the same [[mirror]] tables"
                );
            }
            self.said_other_settings = differs;
            if coordinates && (pinned.as_ref() != Some(found) || other_settings) {
                let stage = Arc::clone(&self.stage);
                let (id, settings) = (Arc::clone(found), self.fingerprint);
                self.running.push(Box::pin(async move {
                    let mirror = Arc::clone(&stage.mirror);
                    let pinned = stage
                        .states
                        .remember_mirror(mirror, id, confirmed, settings)
                        .await;
                    Outcome::Written(pinned.is_ok())
                }));
            }
            return true;
        };
        if self.another_source.as_ref() != Some(&reason) {
            error!(mirror = %self.stage.mirror, %reason, "mirror halted");
            self.another_source = Some(reason.clone());
        }
        // Known topics are shown, and can be stopped, as without a source.
        self.take_seeded(destination);
        let names: Vec<_> = self.topics.keys().cloned().collect();
        for name in names {
            if let Some(topic) = self.topics.get_mut(&name) {
                topic.said = Some(reason.clone());
            }
            self.fail(&name, reason.clone(), true);
        }
        false
    }

    /// False while it is unknown what the source's own sidecars mirror: they may mirror the same topics in the other direction. If their
    /// state topic cannot be read for a while, truemirror goes on without it.
    pub(super) fn knows_the_other_side(&mut self, source: &Metadata) -> bool {
        if let Some((model, since)) = &self.other_side {
            return model.is_loaded() || since.elapsed() > OTHER_SIDE_PATIENCE;
        }
        let found = source.topics.get(&self.state_topic);
        let Some(found) = found.filter(|found| found.error.is_none()) else {
            return true;
        };
        let (model, reading) = read_elsewhere(
            self.stage.source.clone(),
            Arc::clone(&self.state_topic),
            count(found),
            self.stage.request_timeout,
            // The keeper ends the reading when it is dropped.
            CancellationToken::new(),
        );
        self.running.push(Box::pin(async move {
            reading.await;
            Outcome::Unread
        }));
        self.watch_other_side(model.watch());
        self.stage.upstream.set(&model);
        self.other_side = Some((model, Instant::now()));
        self.follow();
        false
    }

    fn watch_other_side(&self, mut news: watch::Receiver<u64>) {
        self.running.push(Box::pin(async move {
            match news.changed().await {
                Ok(()) => Outcome::OtherSideChanged(news),
                Err(_) => Outcome::Unread,
            }
        }));
    }

    /// A mirror in the other direction may have stopped. Its history and the end of a mirror loop matter to topics that are not held.
    pub(super) fn other_side_changed(&mut self, news: watch::Receiver<u64>) {
        if self.topics.values().any(|topic| !topic.is_held()) {
            self.try_again_soon();
        }
        self.watch_other_side(news);
    }

    /// A mirror of the source's sidecars that copies this topic from our destination, if there is one.
    pub(super) fn circle(&self, topic: &Arc<str>) -> Option<Arc<str>> {
        let (model, _) = self.other_side.as_ref()?;
        let ours = self.stage.destination.cluster_id()?;
        let mirrors = model.mirrors().into_iter();
        mirrors
            .filter(|(_, mirror)| mirror.source_cluster_id == ours)
            .map(|(name, _)| name)
            .find(|mirror| {
                let theirs = model.topic(mirror, topic);
                theirs.is_some_and(|theirs| theirs.desired != DesiredState::Stopped)
            })
    }

    /// Adds the topics that the state topic lists, with their ids. They belong to the mirror even if the source does not answer.
    pub(super) fn seed(&mut self) {
        let model = self.stage.states.model();
        let remembered = model.topics(&self.stage.mirror);
        let all = !std::mem::replace(&mut self.seeded, true);
        let states = if all {
            model.partitions_of(&self.stage.mirror)
        } else {
            BTreeMap::new()
        };
        for (name, value) in remembered {
            // A topic that the configuration does not include any more may be stopped later, and must then be restored.
            let is_seeded = all || value.is_to_be_given_back() || value.stop_adds.is_some();
            if is_seeded && self.is_ours(&name) {
                let failed = failed_for_good(&states, &self.stage.mirror, &name);
                self.topics.entry(name).or_insert_with(|| {
                    let mut topic = Topic::new(TopicEntry {
                        partitions: failed,
                        source_topic_id: value.source_topic_id,
                        destination_topic_id: value.destination_topic_id,
                        gate: TopicGate::Unheld,
                        shared: Vec::new(),
                        refused: None,
                        failed_at: Vec::new(),
                    });
                    // A topic that failed for good is not begun anew, whatever topic has its name at the destination by now.
                    topic.ready = failed > 0 && !value.destination_topic_id.is_zero();
                    topic
                });
            }
        }
    }

    /// Begins a round if an operator has stopped a topic that the configuration does not select.
    fn list_unselected(&mut self) {
        let known = self.topics.len();
        if self.seeded {
            self.seed();
        }
        if self.topics.len() > known {
            self.try_again_soon();
        }
    }

    /// True for a topic that the configuration includes. An excluded topic also counts until it is STOPPED.
    pub(super) fn is_ours(&self, name: &Arc<str>) -> bool {
        if self.filter.matches(name) {
            return true;
        }
        let remembered = self.stage.states.model().topic(&self.stage.mirror, name);
        remembered.is_some_and(|topic| match topic.desired {
            DesiredState::Stopped => topic.is_unfinished(),
            DesiredState::Mirroring | DesiredState::Paused => self.is_excluded(name),
        })
    }

    /// True for a topic that an earlier configuration of this process included, and the current one does not. A topic that neither
    /// included may belong to another process with another file. Never true with `on_unselected = "keep"`.
    fn is_excluded(&self, name: &str) -> bool {
        self.on_unselected == OnUnselected::Stop
            && !self.filter.matches(name)
            && self.earlier.iter().any(|filter| filter.matches(name))
    }

    /// Stops topics that the configuration does not include any more, as an operator would.
    pub(super) fn stop_excluded(&mut self) {
        if !self.coordinates() {
            return;
        }
        let known = self.stage.states.model().topics(&self.stage.mirror);
        let outside = known.into_iter().filter(|(name, topic)| {
            topic.desired != DesiredState::Stopped && !self.filter.matches(name)
        });
        let outside = outside.map(|(name, _)| name);
        let (excluded, left): (Vec<_>, Vec<_>) = outside.partition(|name| self.is_excluded(name));
        if !left.is_empty() && !self.said_left {
            self.said_left = true;
            let mirror = &self.stage.mirror;
            let words = "mirror.topics does not select these topics, so truemirror copies no records of them. The copies stay as they \
                         are, read-only: select the topics again to go on, or make them writable with truemirror stop";
            match self.on_unselected {
                OnUnselected::Keep => warn!(%mirror, topics = ?left, "{words}"),
                OnUnselected::Stop => info!(%mirror, topics = ?left, "{words}"),
            }
        }
        if excluded.is_empty() {
            return;
        }
        let stage = Arc::clone(&self.stage);
        self.running.push(Box::pin(async move {
            let (mirror, topics) = (Arc::clone(&stage.mirror), excluded.clone());
            let change = TopicChange::Stop;
            let states = &stage.states;
            let stopped = states.change_topics(mirror, topics, change, None, false);
            let Ok(stopped) = stopped.await else {
                return Outcome::Written(false);
            };
            for (topic, stopped) in excluded.iter().zip(stopped) {
                if stopped == Ok(true) {
                    warn!(
                        mirror = %stage.mirror, %topic,
                        "topic is excluded by the configuration: truemirror stops it for good, and the copy becomes writable. With \
                         mirror.topics.on_unselected = \"keep\" only truemirror stop does that"
                    );
                }
            }
            Outcome::Written(true)
        }));
    }

    /// Prepares known topics without the source. The destination says how many partitions they have.
    pub(super) fn take_seeded(&mut self, destination: &Metadata) {
        self.take_as_it_is(destination, |_, _| true);
        self.known = true;
    }

    /// Does the same for topics that do not need the source. Either the source has deleted or replaced its topic, and the topic will
    /// fail. Or the topic is stopped, and only has to be restored.
    pub(super) fn take_bereft(&mut self, source: &Metadata, destination: &Metadata) {
        let model = self.stage.states.model().clone();
        let mirror = Arc::clone(&self.stage.mirror);
        self.take_as_it_is(destination, |name, entry| {
            let Some(value) = model.topic(&mirror, name) else {
                return false;
            };
            let found = source.topics.get(name).map(|found| found.topic_id);
            let is_gone = !entry.source_topic_id.is_zero() && found != Some(entry.source_topic_id);
            let is_as_seeded = entry.partitions == 0 && entry.gate == TopicGate::Unheld;
            (is_gone && is_as_seeded && value.recreating.is_none()) || value.is_to_be_given_back()
        });
    }

    fn take_as_it_is(
        &mut self,
        destination: &Metadata,
        wanted: impl Fn(&Arc<str>, &TopicEntry) -> bool,
    ) {
        let waiting: Vec<_> = self
            .topics
            .iter()
            .filter(|(name, topic)| !topic.ready && !topic.busy && wanted(name, &topic.entry))
            .filter_map(|(name, _)| {
                let found = destination.topics.get(name)?;
                let ready = Ready {
                    destination_topic_id: found.topic_id,
                    partitions: count(found),
                };
                found.error.is_none().then(|| (Arc::clone(name), ready))
            })
            .collect();
        for (name, ready) in waiting {
            self.prepared(&name, ready);
        }
        // The state topic may have asked for something before these topics were known: check it again.
        self.look_at_stopped.get_or_insert_with(Instant::now);
        self.follow();
    }

    /// The desired state of a topic.
    pub(super) fn desired(&self, name: &Arc<str>) -> DesiredState {
        let remembered = self.stage.states.model().topic(&self.stage.mirror, name);
        remembered.map(|topic| topic.desired).unwrap_or_default()
    }

    /// The states of a topic's partitions, in order.
    pub(super) fn partitions_of(&self, name: &Arc<str>) -> Vec<PartitionValue> {
        let model = self.stage.states.model();
        let partitions = self
            .topics
            .get(name)
            .map_or(0, |topic| topic.entry.partitions);
        let values = (0..partitions).map(|partition| {
            let key = MirrorPartition::new(&self.stage.mirror, name, partition);
            model.partition(&key).unwrap_or_default()
        });
        values.collect()
    }

    /// Finds topics that failed for good and were then recovered by an operator. They are checked as if they were new.
    pub(super) fn forgive_recovered(&mut self) {
        let failed = self.topics.iter().filter(|(_, t)| t.failed_for_good());
        let failed: Vec<Arc<str>> = failed.map(|(name, _)| Arc::clone(name)).collect();
        let mut forgiven = Vec::new();
        for name in failed {
            let found = self.partitions_of(&name);
            let Some(topic) = self.topics.get_mut(&name) else {
                continue;
            };
            let failing = |value: &PartitionValue| value.state == PartitionState::Failed;
            let blamed = found.iter().any(failing);
            // If the operator is quick, this process sees the failure and the recovery at the same time.
            let answered = (0..)
                .zip(&found)
                .any(|(index, value)| topic.entry.is_recovered(index, value));
            // A recovery counts only if the state topic had the failure before.
            if !blamed && (topic.blamed || answered) {
                forgiven.push(name);
            } else {
                topic.blamed |= blamed;
            }
        }
        if !forgiven.is_empty() && self.another_source.is_none() {
            for name in forgiven {
                self.look_as_if_new(&name);
            }
            self.next_round = self.next_round.map(|_| Instant::now());
            self.publish();
        }
    }

    pub(super) fn look_as_if_new(&mut self, name: &Arc<str>) {
        info!(mirror = %self.stage.mirror, topic = %name, "topic recovered: truemirror checks it again");
        self.topics.remove(name);
        self.try_again_soon();
    }

    /// True if an operator has recovered a partition of the topic, and it has not been mirrored since.
    pub(super) fn is_recovered(&self, name: &Arc<str>) -> bool {
        self.partitions_of(name).iter().any(|value| {
            value.state == PartitionState::LogTruncation
                && value.previous_state == PartitionState::Failed
                && value.retry_attempt == 0
        })
    }

    /// True if this process coordinates the mirror: the coordinator creates, widens and holds topics.
    pub(super) fn coordinates(&self) -> bool {
        self.stage.states.coordinates(&self.stage.mirror)
    }

    /// Checks everything at once if this process has become the mirror's coordinator.
    pub(super) fn take_over(&mut self) {
        let coordinates = self.coordinates();
        if coordinates && !self.coordinated {
            self.next_round = self.next_round.map(|_| Instant::now());
            self.look_at_stopped = Some(Instant::now());
        }
        self.coordinated = coordinates;
    }

    /// Marks stopped topics as outdated, and lists both clusters again after their start. True if a topic got the mark.
    fn follow_starts(&mut self) -> bool {
        let mut is_news = false;
        for (name, value) in self.stage.states.model().topics(&self.stage.mirror) {
            let Some(topic) = self.topics.get_mut(&name) else {
                continue;
            };
            if value.desired_of(PartitionState::Unknown) == DesiredState::Stopped {
                is_news |= !std::mem::replace(&mut topic.outdated, true);
            } else if topic.outdated && !topic.failed_for_good() {
                self.try_again_soon();
            }
        }
        is_news
    }

    /// See [`TopicSet::outdated`](crate::domain::topics::desired::TopicSet::outdated).
    pub(super) fn outdated(&self) -> BTreeSet<Arc<str>> {
        let outdated = self.topics.iter().filter(|(_, topic)| topic.outdated);
        outdated.map(|(name, _)| Arc::clone(name)).collect()
    }

    /// Holds a topic as soon as the owner of one of its partitions has compared both logs.
    pub(super) fn hold_adopted(&mut self, states: &BTreeMap<MirrorPartition, PartitionValue>) {
        let adopted: BTreeSet<Arc<str>> = states
            .iter()
            // A stopped partition was compared with an earlier topic, and so may be one that waits for an operator. Both are compared
            // anew first.
            .filter(|(_, value)| {
                value.state != PartitionState::Stopped
                    && !value.has_failed_for_good()
                    && (value.adopted_below >= 0 || value.state == PartitionState::Mirroring)
            })
            .map(|(key, _)| Arc::clone(&key.partition.topic))
            .collect();
        for name in adopted {
            let waits = self
                .topics
                .get(&name)
                .is_some_and(|topic| !topic.hold_wanted && !topic.is_held());
            if waits {
                self.want_hold(&name);
            }
        }
        self.start_steps();
    }

    /// Acts on the state topic: continues with recovered, recreated and compared topics, and restores each topic whose partitions are all
    /// STOPPED.
    pub(super) fn look_at_states(&mut self) {
        let model = self.stage.states.model().clone();
        // Notice a deletion now: its mark disappears when the rest of the mirror is removed.
        if self.deletion.look(&model, &self.stage.mirror) {
            return;
        }
        self.follow_additions();
        self.list_unselected();
        self.forgive_recovered();
        if self.follow_starts() | self.follow_recreated() | self.find_released() {
            self.publish();
        }
        if !self.coordinates() {
            return;
        }
        let states = model.partitions_of(&self.stage.mirror);
        self.recreate_diverged(&states);
        self.hold_adopted(&states);
        for (name, value) in model.topics(&self.stage.mirror) {
            if !value.is_to_be_given_back() {
                continue;
            }
            let partitions = self.partitions_of(&name);
            let stopped = |value: &PartitionValue| value.state == PartitionState::Stopped;
            let was_begun = !self.known || self.was_begun(&name, &value);
            let Some(topic) = self.topics.get_mut(&name).filter(|topic| !topic.busy) else {
                continue;
            };
            let done = topic.restored_by == Some(value.state_epoch);
            let is_stopped = if topic.ready {
                partitions.iter().all(stopped)
            } else {
                !was_begun
            };
            if is_stopped && !done {
                topic.busy = true;
                topic.restored_by = Some(value.state_epoch);
                self.waiting.push_back(Work::Restore(Arc::clone(&name)));
            }
        }
    }
}

/// How many partitions a topic has, if all of them have failed for good; else 0.
fn failed_for_good(
    states: &BTreeMap<MirrorPartition, PartitionValue>,
    mirror: &Arc<str>,
    topic: &Arc<str>,
) -> i32 {
    let of_topic = states.range(MirrorPartition::new(mirror, topic, 0)..);
    let mut of_topic = of_topic.take_while(|(key, _)| key.partition.topic == *topic);
    of_topic
        .try_fold(0_i32, |count, (_, value)| {
            value.has_failed_for_good().then(|| count.saturating_add(1))
        })
        .unwrap_or(0)
}
