//! The records of a mirror and of its pair, from the state topics of both clusters. Must not write: `turns` does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::timeout;
use truemirror_domain::failback::pair_words::Names;
use truemirror_domain::failback::paired_acls::PairedAcls;
use truemirror_domain::failback::turns::Listed;
use truemirror_domain::failback::turns::{Link, Records, Turn, copies_cluster_settings};
use truemirror_domain::state_topic::group_records::Ends;
use truemirror_domain::state_topic::notes::Note;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::switch::SwitchStep;
use truemirror_domain::state_topic::values::{MirrorPartition, TopicValue};
use truemirror_domain::status::PairStatus;
use truemirror_domain::topics::read_only::is_probe;
use truemirror_kafka::cluster::{Cluster, Metadata, Topics};
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::topic_ends;
use truemirror_wire::error_code::ErrorCode;

use super::model::ReadModel;
use super::upstream::Upstream;

/// The time limit for a fact about the source. A command waits for it.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A mirror that has a pair.
#[derive(Debug)]
pub struct Pairing {
    pub names: Names,
    here: ReadModel,
    upstream: Upstream,
    source: Cluster,
    destination: Cluster,
    /// The source has said that it has no state topic.
    is_absent: AtomicBool,
    /// The topics that wait for an operator.
    waiting: Mutex<BTreeMap<Arc<str>, Turn>>,
    /// One take at a time, so that the mirror does not withdraw the claim of a running command.
    pub(super) takes: Semaphore,
}

impl Pairing {
    /// `here` is the state topic of the destination, and `upstream` that of the source.
    pub fn new(
        (mirror, pair, state_topic): (&str, &str, &str),
        (source, destination): (&Cluster, &Cluster),
        here: &ReadModel,
        upstream: &Upstream,
    ) -> Self {
        Self {
            names: Names {
                mirror: mirror.into(),
                pair: pair.into(),
                state_topic: state_topic.into(),
                source: source.tools().server().to_owned(),
                destination: destination.tools().server().to_owned(),
            },
            here: here.clone(),
            upstream: upstream.clone(),
            source: source.clone(),
            destination: destination.clone(),
            is_absent: AtomicBool::new(false),
            waiting: Mutex::default(),
            takes: Semaphore::new(1),
        }
    }

    /// Calls the source and the destination by these names.
    pub fn with_names(mut self, names: [String; 2]) -> Self {
        [self.names.source, self.names.destination] = names;
        self
    }

    /// The view of the other mirror.
    pub fn reversed(&self) -> Self {
        let Names {
            mirror,
            pair,
            state_topic,
            source,
            destination,
        } = &self.names;
        let (there, upstream) = (
            self.there(self.link()).cloned().unwrap_or_default(),
            Upstream::default(),
        );
        upstream.set(state_topic, &self.here);
        Self::new(
            (pair, mirror, state_topic),
            (&self.destination, &self.source),
            &there,
            &upstream,
        )
        .with_names([destination.clone(), source.clone()])
    }

    /// The state topic of the destination.
    pub fn states(&self) -> &ReadModel {
        &self.here
    }

    /// For each recorded topic: true if clients use it at our source.
    pub fn sides(&self) -> BTreeMap<Arc<str>, bool> {
        let names = self
            .their_topics()
            .into_keys()
            .chain(self.here.topics(&self.names.mirror).into_keys());
        let sides = names
            .collect::<BTreeSet<_>>()
            .into_iter()
            .filter_map(|name| {
                let records = self.records(&name);
                // Without the other state topic, our stop is the last known event.
                Some((
                    name,
                    records.is_active_at_source().or_else(|| {
                        records
                            .ours()
                            .filter(|_| records.theirs.is_none())
                            .map(|_| false)
                    })?,
                ))
            });
        sides.collect()
    }

    /// The source's topics that `is_selected`, with all that decides their turns.
    #[truemirror_host::boxed]
    pub async fn list(
        &self,
        source: &Metadata,
        destination: &Metadata,
        is_selected: &(dyn Fn(&str) -> bool + Sync),
    ) -> BTreeMap<Arc<str>, Listed> {
        let mut sides = self.sides();
        // A deleted topic has no clients, so it does not make the source active. In doubt an empty topic gets no direction.
        sides.retain(|name, at_source| !*at_source || source.id_of(name).is_some());
        let sides: BTreeSet<bool> = sides.into_values().collect();
        // A switch takes the empty topics along.
        let is_switching = self
            .here
            .switch(&self.names.mirror)
            .is_some_and(|switch| switch.step < SwitchStep::Stop);
        let active_source = sides
            .last()
            .copied()
            .filter(|_| sides.len() == 1 || is_switching);
        let list =
            |active_source| self.list_by_side([source, destination], is_selected, active_source);
        let all = list(active_source).await;
        // Before the first turn, only the logs show the standby.
        let written = || all.values().filter_map(|listed| listed.written);
        let is_standby = sides.is_empty()
            && written().any(|(_, here)| here)
            && written().all(|(there, _)| !there);
        match is_standby && all.values().any(|listed| listed.destination.is_none()) {
            true => list(Some(false)).await,
            false => all,
        }
    }

    async fn list_by_side(
        &self,
        [source, destination]: [&Metadata; 2],
        is_selected: &(dyn Fn(&str) -> bool + Sync),
        active_source: Option<bool>,
    ) -> BTreeMap<Arc<str>, Listed> {
        let (mut all, mut open) = (BTreeMap::new(), Vec::new());
        for (name, found) in &source.topics {
            if is_selected(name) {
                let listed = Listed {
                    source: found.topic_id,
                    destination: destination.id_of(name),
                    written: None,
                    active_source,
                };
                if matches!(
                    self.records(name).turn(listed),
                    Turn::Undecided | Turn::Empty
                ) {
                    open.push(Arc::clone(name));
                }
                all.insert(Arc::clone(name), listed);
            }
        }
        let ends = |cluster, metadata| {
            timeout(
                TIMEOUT,
                topic_ends(cluster, metadata, &open, OffsetKind::HighWatermark),
            )
        };
        let there = ends(&self.source, source).await.unwrap_or_default();
        let here = ends(&self.destination, destination)
            .await
            .unwrap_or_default();
        let is_written = |ends: &Ends| ends.values().any(|end| *end > 0);
        for (name, listed) in &mut all {
            let at_destination = listed
                .destination
                .map_or(Some(false), |_| here.get(name).map(is_written));
            listed.written = there.get(name).map(is_written).zip(at_destination);
        }
        all
    }

    pub fn link(&self) -> Link {
        match self.upstream.model() {
            // The view of a cluster that was built anew is that of the old cluster.
            _ if self.source.is_replaced() => Link::Unreadable,
            Some(there) if there.is_loaded() => {
                let (id, pair) = (
                    self.destination.cluster_id(),
                    there.mirror(&self.names.pair),
                );
                Link::of(&self.names.mirror, id.as_deref(), pair.as_ref())
            }
            None if self.is_absent.load(Ordering::Relaxed) => Link::NeverRan,
            Some(_) | None => Link::Unreadable,
        }
    }

    /// The source's state topic, if its records of the pair count.
    fn there(&self, link: Link) -> Option<&ReadModel> {
        let counts = !matches!(link, Link::Unreadable | Link::OtherCluster);
        self.upstream.model().filter(|_| counts)
    }

    /// The records of a topic, as far as both state topics are read.
    pub fn records(&self, topic: &Arc<str>) -> Records {
        let (mirror, pair, link) = (&self.names.mirror, &self.names.pair, self.link());
        let there = self.there(link);
        let left = |model: &ReadModel, mirror: &Arc<str>| {
            let mut all = model.stopped_topics(topic).into_iter();
            all.find(|left| left.mirror == *mirror)
        };
        let theirs = there.and_then(|there| {
            there.topic(pair, topic).or_else(|| {
                // A pair that runs again after its deletion has lost its turns.
                let left = left(there, pair).filter(|_| link != Link::Mutual)?;
                Some(TopicValue {
                    desired: DesiredState::Stopped,
                    destination_topic_id: left.destination_topic_id,
                    ..TopicValue::default()
                })
            })
        });
        // The turns of an ended topic must not decide the direction of its successor.
        let counts = |model: &ReadModel, mirror: &Arc<str>, record: &TopicValue| {
            record.is_unfinished() || model.note(&Note::Ended.of(mirror, topic)).is_none()
        };
        let round = |model: &ReadModel, mirror: &Arc<str>| {
            let history = model.history(&MirrorPartition::new(mirror, topic, 0));
            history.map_or(0, |history| history.round)
        };
        Records {
            link,
            ours: self.here.topic(mirror, topic).filter(|ours| {
                counts(&self.here, mirror, ours) && !self.is_left(&self.here, mirror, topic, ours)
            }),
            theirs: theirs.filter(|theirs| {
                there.is_some_and(|there| {
                    counts(there, pair, theirs)
                        && (theirs.claim.is_some() || !self.is_left(there, pair, topic, theirs))
                })
            }),
            rounds: (
                round(&self.here, mirror),
                there.map_or(0, |there| round(there, pair)),
            ),
            was_deleted: left(&self.here, mirror).is_some(),
        }
    }

    /// In a mutual pair, a stop without a copy was no turn.
    pub(super) fn is_left(
        &self,
        model: &ReadModel,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        record: &TopicValue,
    ) -> bool {
        model.is_stopped_without_copy(mirror, topic, record) && self.link() == Link::Mutual
    }

    /// The recorded topics of the pair.
    pub fn their_topics(&self) -> BTreeMap<Arc<str>, TopicValue> {
        let there = self.there(self.link());
        there.map_or_else(BTreeMap::new, |there| there.topics(&self.names.pair))
    }

    /// The facts by which a pair copies ACLs. The active side also decides while the other mirror cannot run.
    pub fn acls(&self) -> Option<PairedAcls> {
        let mut theirs = match self.link() {
            Link::Mutual => self.upstream.model()?.copied_acls(&self.names.pair),
            Link::NeverRan | Link::OtherCluster => BTreeSet::new(),
            Link::OneSided | Link::Unreadable => return None,
        };
        theirs.retain(|rule| !is_probe(rule));
        Some(PairedAcls::new(self.sides(), theirs))
    }

    /// See [`copies_cluster_settings`]. `planned` is the number of our topics if it is not that of our records.
    pub fn copies_cluster_settings(&self, planned: Option<usize>) -> bool {
        let copied = |topics: BTreeMap<Arc<str>, TopicValue>| {
            let topics = topics.values();
            topics
                .filter(|one| one.desired != DesiredState::Stopped)
                .count()
        };
        let (mirror, pair) = (&self.names.mirror, &self.names.pair);
        let ours = planned.unwrap_or_else(|| copied(self.here.topics(mirror)));
        self.link() != Link::Mutual
            || copies_cluster_settings((ours, mirror), (copied(self.their_topics()), pair))
    }

    /// True if the mirror begins with new topics after a stop of all its topics: its source may be the active cluster again.
    pub fn outlasts_failover(&self) -> bool {
        matches!(self.link(), Link::Mutual | Link::Unreadable)
    }

    /// True if a stop may add this topic of the source, which the mirror has not recorded.
    pub fn is_new(&self, topic: &Arc<str>) -> bool {
        let records = self.records(topic);
        records.link != Link::Unreadable
            && records.theirs.is_none()
            && !self.waiting().contains_key(topic)
    }

    /// The topics that wait for an operator or for their first record, by the last listings.
    pub fn waiting(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, Turn>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn status(&self) -> PairStatus {
        let mut names: BTreeSet<Arc<str>> = self.their_topics().into_keys().collect();
        names.extend(self.here.topics(&self.names.mirror).into_keys());
        let topics = names.into_iter().map(|name| {
            let records = self.records(&name);
            (name, records)
        });
        let waiting = self.waiting().clone();
        self.names.status(self.link(), topics, &waiting)
    }

    /// Those of `topics` that the source has now; `None` if it does not say.
    pub async fn at_source(&self, topics: Vec<Arc<str>>) -> Option<BTreeSet<Arc<str>>> {
        let found = timeout(TIMEOUT, self.source.refresh(Topics::Named(topics.clone()))).await;
        let found = found.ok()?.ok()?;
        let exists = |name: &Arc<str>| {
            found
                .topics
                .get(name)
                .is_some_and(|one| one.error.is_none())
        };
        Some(topics.into_iter().filter(exists).collect())
    }

    /// Those of `topics` that the pair neither has nor claims now; `None` if its state topic cannot be read.
    pub async fn free_topics(&self, mut topics: Vec<Arc<str>>) -> Option<Vec<Arc<str>>> {
        let is_read = self.read_to_end().await;
        topics.retain(|topic| !self.records(topic).is_theirs());
        is_read.then_some(topics)
    }

    /// Finds out if the source has no state topic. A `listing` also leaves out a topic that truemirror may not see.
    pub async fn look(&self, listing: &Metadata) {
        let is_absent = match listing.topics.contains_key(&self.names.state_topic) {
            true => Some(false),
            false => self.is_absent_now().await,
        };
        if let Some(is_absent) = is_absent {
            self.is_absent.store(is_absent, Ordering::Relaxed);
        }
    }

    async fn is_absent_now(&self) -> Option<bool> {
        let name = &self.names.state_topic;
        let request = self.source.refresh(Topics::Named(vec![Arc::clone(name)]));
        let found = timeout(TIMEOUT, request).await.ok()?.ok()?;
        let topic = found.topics.get(name);
        Some(topic.is_none_or(|topic| topic.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))
    }

    /// Waits until [`Self::records`] has all that the source's state topic has now. False if that is not certain in time.
    #[truemirror_host::boxed]
    pub async fn read_to_end(&self) -> bool {
        if self.upstream.model().is_none() {
            return self.is_absent_now().await == Some(true) && self.link() == Link::NeverRan;
        }
        self.upstream.read_to_end(&self.source, TIMEOUT).await
    }
}

/// The mirrors of a process that have a pair. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Pairings(Arc<Mutex<BTreeMap<Arc<str>, Arc<Pairing>>>>);

impl Pairings {
    pub(super) fn all(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, Arc<Pairing>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
