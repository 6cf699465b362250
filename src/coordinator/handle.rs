//! Reads and changes states of mirrors, in this process or at the process that coordinates them. Must not decide anything: the actor of
//! the state partition does.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{debug, info};

use super::actor::Job;
use super::messages::{read_answers, read_request, write_answers, write_request};
use super::model::ReadModel;
use crate::domain::acls::AclRule;
use crate::domain::desired::Wanted;
use crate::domain::error_chain::chain;
use crate::domain::route;
use crate::domain::shard::{Draft, PartitionWrite, Refusal, TopicChange};
#[cfg(test)]
use crate::domain::state_log::StateRecord;
use crate::domain::state_log::{
    LastMirrorEpochsValue, MirrorPartition, PartitionValue, TopicValue,
};
use crate::domain::types::{TopicId, TopicPartition};
use crate::kafka::connect::Address;
use crate::kafka::peer::{PeerError, Peers};
use crate::metrics::{Metrics, StateWrite};
use crate::wire::schema::Request;

/// Time limit of a call to another process. The caller retries later.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a state was neither read nor written. All reasons are temporary: retry after a pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// The state partition is loading, or the outcome of its last append is unknown.
    #[error("the state is still loading")]
    Loading,
    /// No process coordinates the state partition.
    #[error("no process coordinates this state yet")]
    NoCoordinator,
    /// The queue of the state partition is full.
    #[error("too many requests wait for this state")]
    Busy,
}

/// The answer to a write: the new state epoch, or an error.
pub type WriteAnswer = Result<Result<i32, Refusal>, Unavailable>;

/// The answer to a read: the state, and the offset of the last stop, if they exist.
pub type ReadAnswer = Result<(Option<PartitionValue>, Option<LastMirrorEpochsValue>), Unavailable>;

/// One state partition of ours.
#[derive(Clone, Debug)]
pub(super) struct Seat {
    pub(super) jobs: mpsc::Sender<Job>,
    /// Its actor's [`Membership::gaps`](crate::kafka::group::Membership::gaps).
    pub(super) gaps: u64,
}

/// Reads and changes states of mirrors. Cheap to clone.
#[derive(Clone)]
pub struct Handle {
    pub(super) seats: watch::Receiver<Arc<BTreeMap<i32, Seat>>>,
    pub(super) loaded: watch::Receiver<BTreeSet<i32>>,
    pub(super) model: ReadModel,
    pub(super) peers: Arc<Peers>,
    pub(super) incarnation: Arc<str>,
    pub(super) metrics: Metrics,
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle").finish_non_exhaustive()
    }
}

impl Handle {
    /// The content of the state topic, as far as this process has read it.
    pub fn model(&self) -> &ReadModel {
        &self.model
    }

    /// State partitions of this process that are not loaded yet.
    pub fn loading(&self) -> Vec<i32> {
        let loaded = self.loaded.borrow();
        let seats = self.seats.borrow();
        seats
            .keys()
            .filter(|index| !loaded.contains(index))
            .copied()
            .collect()
    }

    /// True once the state topic is read, and the state partitions of this process are loaded.
    pub fn is_ready(&self) -> bool {
        self.model.is_loaded() && self.loading().is_empty()
    }

    /// Number of state partitions that are read and, if they belong to this process, loaded.
    pub fn ready_partitions(&self) -> usize {
        let unread = self.model.unread();
        let loading = self.loading();
        (0..self.model.partitions())
            .filter(|place| !unread.contains(place) && !loading.contains(place))
            .count()
    }

    pub(super) async fn ask<T: Send + 'static>(
        &self,
        place: impl FnOnce(i32) -> i32 + Send,
        act: impl FnOnce(&mut Draft<'_>) -> T + Send + 'static,
    ) -> Result<T, Unavailable> {
        let count = self.model.partitions();
        if count == 0 {
            return Err(Unavailable::NoCoordinator);
        }
        let jobs = {
            let seats = self.seats.borrow();
            let seat = seats.get(&place(count)).ok_or(Unavailable::NoCoordinator)?;
            seat.jobs.clone()
        };
        let (answer, answered) = oneshot::channel();
        let job = Job(Box::new(move |draft| {
            let outcome = act(draft);
            Box::new(move || {
                let _nobody_waits = answer.send(outcome);
            })
        }));
        jobs.try_send(job).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => Unavailable::Busy,
            mpsc::error::TrySendError::Closed(_) => Unavailable::NoCoordinator,
        })?;
        answered.await.map_err(|_| Unavailable::Loading)
    }

    /// Calls `act` for each partition at the coordinator of its state, with one request per coordinator. The answers keep the order.
    async fn each<A: Send + 'static, T: Clone + Send + 'static>(
        &self,
        asked: Vec<(MirrorPartition, A)>,
        act: impl Fn(&mut Draft<'_>, &MirrorPartition, &A) -> T + Clone + Send + 'static,
    ) -> Vec<Result<T, Unavailable>> {
        let count = self.model.partitions();
        let mut by_place: BTreeMap<i32, Vec<(usize, MirrorPartition, A)>> = BTreeMap::new();
        let mut answers: Vec<Result<T, Unavailable>> =
            std::iter::repeat_n(Err(Unavailable::NoCoordinator), asked.len()).collect();
        for (at, (key, what)) in asked.into_iter().enumerate() {
            let place = route::of_partition(&key.mirror, &key.partition, count);
            by_place.entry(place).or_default().push((at, key, what));
        }
        let requests = by_place.into_iter().map(|(place, asked)| {
            let act = act.clone();
            async move {
                let order: Vec<usize> = asked.iter().map(|(at, _, _)| *at).collect();
                let all = move |draft: &mut Draft<'_>| {
                    let each = asked.iter();
                    each.map(|(_, key, what)| act(draft, key, what))
                        .collect::<Vec<T>>()
                };
                let answers: Vec<Result<T, Unavailable>> = match self.ask(|_| place, all).await {
                    Ok(answers) => answers.into_iter().map(Ok).collect(),
                    Err(unavailable) => order.iter().map(|_| Err(unavailable)).collect(),
                };
                order.into_iter().zip(answers).collect::<Vec<_>>()
            }
        });
        for (at, answer) in join_all(requests).await.into_iter().flatten() {
            if let Some(place) = answers.get_mut(at) {
                *place = answer;
            }
        }
        answers
    }

    /// Writes states of partitions that this process coordinates, each independently, and returns their state epochs.
    pub async fn write_here(
        &self,
        writes: Vec<(MirrorPartition, PartitionWrite)>,
    ) -> Vec<WriteAnswer> {
        self.each(writes, |draft, key, write| {
            draft.write_partition(key, write)
        })
        .await
    }

    /// Reads states, and offsets of the last stop, of partitions that this process coordinates.
    pub async fn read_here(&self, keys: Vec<MirrorPartition>) -> Vec<ReadAnswer> {
        let asked = keys.into_iter().map(|key| (key, ())).collect();
        self.each(asked, |draft, key, ()| {
            (draft.partition(key).cloned(), draft.last_mirror(key))
        })
        .await
    }

    /// Writes states of a mirror's partitions at their coordinators, each independently.
    pub async fn write(
        &self,
        mirror: &Arc<str>,
        writes: Vec<(MirrorPartition, PartitionWrite)>,
    ) -> Vec<WriteAnswer> {
        let split = self.split(writes, |(key, _)| key);
        let from_peers = split.there.into_iter().map(|(address, wanted, writes)| {
            let request = write_request(mirror, &self.incarnation, &writes);
            let peers = Arc::clone(&self.peers);
            async move {
                let response = peers.call(&address, &request, PEER_TIMEOUT).await;
                of_peer(&address, wanted, response.map(write_answers))
            }
        });
        let (here, there) = futures::join!(self.write_here(split.here), join_all(from_peers));
        let answers = in_order(split.total, split.order, here, there);
        for answer in &answers {
            self.metrics.count_state_write(match answer {
                Ok(Ok(_)) => StateWrite::Written,
                Ok(Err(_)) => StateWrite::Refused,
                Err(_) => StateWrite::Unavailable,
            });
        }
        answers
    }

    /// Reads states of a mirror's partitions from their coordinators.
    pub async fn read(&self, mirror: &Arc<str>, keys: Vec<MirrorPartition>) -> Vec<ReadAnswer> {
        let split = self.split(keys, |key| key);
        let from_peers = split.there.into_iter().map(|(address, wanted, keys)| {
            let request = read_request(mirror, &keys);
            let peers = Arc::clone(&self.peers);
            async move {
                let response = peers.call(&address, &request, PEER_TIMEOUT).await;
                of_peer(&address, wanted, response.map(read_answers))
            }
        });
        let (here, there) = futures::join!(self.read_here(split.here), join_all(from_peers));
        in_order(split.total, split.order, here, there)
    }

    /// Groups requests by coordinator. Leaves out states without a known coordinator.
    fn split<A>(&self, asked: Vec<A>, key: impl Fn(&A) -> &MirrorPartition) -> Split<A> {
        let count = self.model.partitions();
        let mut split = Split {
            total: asked.len(),
            order: Vec::new(),
            here: Vec::new(),
            there: Vec::new(),
        };
        let mut peers: BTreeMap<String, usize> = BTreeMap::new();
        let seats = self.seats.borrow();
        for (at, one) in asked.into_iter().enumerate() {
            let partition = key(&one);
            let place = route::of_partition(&partition.mirror, &partition.partition, count);
            let name = partition.partition.clone();
            if seats.contains_key(&place) {
                split.order.push(at);
                split.here.push(one);
            } else if let Some(address) = self.elsewhere(place) {
                let peer = *peers.entry(address.to_string()).or_insert_with(|| {
                    split.there.push((address, Vec::new(), Vec::new()));
                    split.there.len() - 1
                });
                if let Some((_, wanted, asked)) = split.there.get_mut(peer) {
                    wanted.push((at, name));
                    asked.push(one);
                }
            }
        }
        split
    }

    /// The address of the coordinator of a state partition, if it is another process.
    fn elsewhere(&self, place: i32) -> Option<Address> {
        let value = self.model.coordinator(place)?;
        (value.incarnation != self.incarnation)
            .then(|| value.address.parse().ok())
            .flatten()
    }

    /// Wakes when a state partition of this process is loaded, or leaves this process.
    pub fn watch_loaded(&self) -> watch::Receiver<BTreeSet<i32>> {
        self.loaded.clone()
    }

    /// True if this process coordinates the mirror as a whole.
    pub fn coordinates(&self, mirror: &str) -> bool {
        self.is_home(mirror, &self.loaded.borrow())
    }

    /// True if the record of the mirror belongs to one of these state partitions.
    fn is_home(&self, mirror: &str, places: &BTreeSet<i32>) -> bool {
        let count = self.model.partitions();
        count > 0 && places.contains(&route::of_mirror(mirror, count))
    }

    /// Runs `here` if this process coordinates the mirror, else `elsewhere`, which waits for the coordinator. Cancels `elsewhere` if this
    /// process becomes the coordinator.
    pub async fn here_or_elsewhere<T>(
        &self,
        mirror: &str,
        here: impl Future<Output = T>,
        elsewhere: impl Future<Output = T>,
    ) -> T {
        let mut loaded = self.watch_loaded();
        let coordinated = loaded.wait_for(|loaded| self.is_home(mirror, loaded));
        tokio::select! {
            biased;
            Ok(_) = coordinated => {}
            found = elsewhere => return found,
        }
        here.await
    }

    /// Forwards a request to the coordinator of the mirror. `None` if no other process is known to be the coordinator.
    pub async fn forward<R: Request>(
        &self,
        mirror: &str,
        request: &R,
    ) -> Option<Result<R::Response, Unavailable>> {
        let place = route::of_mirror(mirror, self.model.partitions());
        if self.seats.borrow().contains_key(&place) {
            return None;
        }
        let address = self.elsewhere(place)?;
        let answer = self.peers.call(&address, request, PEER_TIMEOUT).await;
        Some(answer.map_err(|error| {
            debug!(peer = %address, error = %chain(&error), "the coordinator does not answer");
            Unavailable::NoCoordinator
        }))
    }

    /// Changes the desired state of topics, each independently. True if the state is new. See [`Draft::change_topic`].
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn change_topics(
        &self,
        mirror: Arc<str>,
        topics: Vec<Arc<str>>,
        change: TopicChange,
        seen_offset: Option<i64>,
        dry_run: bool,
    ) -> Result<Vec<Result<bool, Refusal>>, Unavailable> {
        let name = Arc::clone(&mirror);
        self.ask(
            move |count| route::of_mirror(&name, count),
            move |draft| {
                let each = topics.iter().map(|topic| {
                    if !dry_run {
                        return draft.change_topic(&mirror, topic, change, seen_offset);
                    }
                    let wanted = draft.would_change_topic(&mirror, topic, change, seen_offset)?;
                    let known = draft.topic(&mirror, topic).map(|topic| topic.desired);
                    Ok(known != Some(wanted))
                });
                each.collect()
            },
        )
        .await
    }

    /// Starts the deletion of a mirror.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn delete_mirror(
        &self,
        mirror: Arc<str>,
        dry_run: bool,
    ) -> Result<Result<(), Refusal>, Unavailable> {
        let acls = self.model.copied_acls(&mirror).len();
        let (name, place) = (Arc::clone(&mirror), Arc::clone(&mirror));
        let outcome = self
            .ask(
                move |count| route::of_mirror(&place, count),
                move |draft| draft.delete_mirror(&name, dry_run),
            )
            .await;
        if acls > 0 && !dry_run && outcome == Ok(Ok(())) {
            info!(%mirror, acls, "mirror deleted; its copied ACLs stay at the destination");
        }
        outcome
    }

    /// The recorded ACLs of a mirror that this process coordinates.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn copied_acls_here(
        &self,
        mirror: Arc<str>,
    ) -> Result<BTreeSet<AclRule>, Unavailable> {
        let name = Arc::clone(&mirror);
        self.ask(
            move |count| route::of_mirror(&name, count),
            move |draft| draft.copied_acls(&mirror),
        )
        .await
    }

    /// Records ACLs as the mirror's before it creates them. See [`Draft::own_acls`].
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn own_acls(
        &self,
        mirror: Arc<str>,
        rules: Vec<AclRule>,
        time_ms: i64,
    ) -> Result<Result<(), Refusal>, Unavailable> {
        let name = Arc::clone(&mirror);
        self.ask(
            move |count| route::of_mirror(&name, count),
            move |draft| draft.own_acls(&mirror, rules, time_ms),
        )
        .await
    }

    /// Removes the records of a mirror's ACLs.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn forget_acls(
        &self,
        mirror: Arc<str>,
        rules: Vec<AclRule>,
    ) -> Result<(), Unavailable> {
        let name = Arc::clone(&mirror);
        self.ask(
            move |count| route::of_mirror(&name, count),
            move |draft| draft.forget_acls(&mirror, rules),
        )
        .await
    }

    /// Records the ACLs that deny Write to topics as ours, and returns the topics with a record. See [`Draft::own_denials`].
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn own_denials(
        &self,
        mirror: Arc<str>,
        topics: Vec<Arc<str>>,
    ) -> Result<BTreeSet<Arc<str>>, Unavailable> {
        let name = Arc::clone(&mirror);
        self.ask(
            move |count| route::of_mirror(&name, count),
            move |draft| draft.own_denials(&mirror, topics),
        )
        .await
    }

    /// Removes the records of ACLs that deny Write to topics.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn forget_denials(
        &self,
        mirror: Arc<str>,
        topics: Vec<Arc<str>>,
    ) -> Result<(), Unavailable> {
        let name = Arc::clone(&mirror);
        self.ask(
            move |count| route::of_mirror(&name, count),
            move |draft| draft.forget_denials(&mirror, topics),
        )
        .await
    }

    /// Records a topic before the mirror works on it.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn remember_topic(
        &self,
        mirror: Arc<str>,
        topic: Arc<str>,
        value: TopicValue,
    ) -> Result<(), Unavailable> {
        let name = Arc::clone(&mirror);
        self.ask(
            move |count| route::of_mirror(&name, count),
            move |draft| draft.remember_topic(&mirror, &topic, value),
        )
        .await
    }

    /// Gives a topic to the mirror, unless the mirror has begun with the topic.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn begin_topic(&self, mirror: Arc<str>, topic: Arc<str>) -> Result<(), Unavailable> {
        let name = Arc::clone(&mirror);
        self.ask(
            move |count| route::of_mirror(&name, count),
            move |draft| draft.begin_topic(&mirror, &topic),
        )
        .await
    }

    /// Removes the record of a topic that does not belong to the mirror.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn forget_topic(&self, mirror: Arc<str>, topic: Arc<str>) -> Result<(), Unavailable> {
        let name = Arc::clone(&mirror);
        self.ask(
            move |count| route::of_mirror(&name, count),
            move |draft| draft.forget_topic(&mirror, &topic),
        )
        .await
    }

    /// Records the values that `stop` sets back for held configs, each topic independently. True if the topic is held now. See
    /// [`Draft::renew_restored`].
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn renew_restored(
        &self,
        mirror: Arc<str>,
        topics: Vec<(Arc<str>, Vec<Wanted>)>,
    ) -> Result<Vec<bool>, Unavailable> {
        let name = Arc::clone(&mirror);
        self.ask(
            move |count| route::of_mirror(&name, count),
            move |draft| {
                let each = topics.into_iter();
                each.map(|(topic, restored)| draft.renew_restored(&mirror, &topic, restored))
                    .collect()
            },
        )
        .await
    }

    /// The topics that are mirrored and held now. The answer gives the right to change their configs.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn held_topics(
        &self,
        mirror: Arc<str>,
        topics: Vec<Arc<str>>,
    ) -> Result<BTreeSet<Arc<str>>, Unavailable> {
        let name = Arc::clone(&mirror);
        self.ask(
            move |count| route::of_mirror(&name, count),
            move |draft| {
                let held = topics.into_iter();
                held.filter(|topic| draft.topic(&mirror, topic).is_some_and(TopicValue::is_held))
                    .collect()
            },
        )
        .await
    }

    /// The record of a topic that this process coordinates. The answer gives the right to decide by it.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn topic_here(
        &self,
        mirror: Arc<str>,
        topic: Arc<str>,
    ) -> Result<Option<TopicValue>, Unavailable> {
        let name = Arc::clone(&mirror);
        self.ask(
            move |count| route::of_mirror(&name, count),
            move |draft| draft.topic(&mirror, &topic).cloned(),
        )
        .await
    }

    /// Records the id of a destination topic, with or without the mark that truemirror recreates it. See [`Draft::mark_topic`].
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn mark_topic(
        &self,
        mirror: Arc<str>,
        topic: Arc<str>,
        (source_topic_id, destination_topic_id): (TopicId, TopicId),
        recreating: bool,
    ) -> Result<bool, Unavailable> {
        let name = Arc::clone(&mirror);
        self.ask(
            move |count| route::of_mirror(&name, count),
            move |draft| {
                let (source, destination) = (source_topic_id, destination_topic_id);
                draft.mark_topic(&mirror, &topic, source, destination, recreating)
            },
        )
        .await
    }

    /// Records the name of a topic's rescue topic. See [`Draft::name_rescue_topic`].
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn name_rescue_topic(
        &self,
        mirror: Arc<str>,
        topic: Arc<str>,
        rescue_topic: Option<Arc<str>>,
    ) -> Result<(), Unavailable> {
        let name = Arc::clone(&mirror);
        self.ask(
            move |count| route::of_mirror(&name, count),
            move |draft| draft.name_rescue_topic(&mirror, &topic, rescue_topic),
        )
        .await
    }

    /// See [`Draft::close_rescue`].
    pub(crate) async fn close_rescue(
        &self,
        mirror: Arc<str>,
        topic: Arc<str>,
    ) -> Result<(), Unavailable> {
        let name = Arc::clone(&mirror);
        self.ask(
            move |count| route::of_mirror(&name, count),
            move |draft| draft.close_rescue(&mirror, &topic),
        )
        .await
    }

    /// Records the source cluster id at the first contact, or the id that an operator confirmed, and the fingerprint of the configuration.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn remember_mirror(
        &self,
        mirror: Arc<str>,
        source_cluster_id: Arc<str>,
        confirmed: bool,
        fingerprint: i64,
    ) -> Result<(), Unavailable> {
        let name = Arc::clone(&mirror);
        self.ask(
            move |count| route::of_mirror(&name, count),
            move |draft| draft.remember_mirror(&mirror, &source_cluster_id, confirmed, fingerprint),
        )
        .await
    }
}

/// Requests by coordinator.
struct Split<A> {
    total: usize,
    /// The original position of each request in `here`.
    order: Vec<usize>,
    here: Vec<A>,
    /// For each peer: its address, the original positions with partitions, and the requests.
    there: Vec<(Address, Places, Vec<A>)>,
}

/// The original position of each partition.
type Places = Vec<(usize, TopicPartition)>;

/// The answers of a peer with their original positions. Leaves out partitions without an answer.
fn of_peer<T>(
    address: &Address,
    wanted: Places,
    answer: Result<BTreeMap<TopicPartition, Result<T, Unavailable>>, PeerError>,
) -> Vec<(usize, Result<T, Unavailable>)> {
    match answer {
        Ok(mut found) => wanted
            .into_iter()
            .filter_map(|(at, partition)| Some((at, found.remove(&partition)?)))
            .collect(),
        Err(error) => {
            debug!(peer = %address, error = %chain(&error), "the coordinator does not answer");
            // The coordinator may have done the request.
            let unknown = |(at, _)| (at, Err(Unavailable::Loading));
            wanted.into_iter().map(unknown).collect()
        }
    }
}

/// All answers in the original order.
fn in_order<T: Clone>(
    total: usize,
    order: Vec<usize>,
    here: Vec<Result<T, Unavailable>>,
    there: Vec<Vec<(usize, Result<T, Unavailable>)>>,
) -> Vec<Result<T, Unavailable>> {
    let mut answers: Vec<Result<T, Unavailable>> =
        std::iter::repeat_n(Err(Unavailable::NoCoordinator), total).collect();
    let all = order
        .into_iter()
        .zip(here)
        .chain(there.into_iter().flatten());
    for (at, answer) in all {
        if let Some(place) = answers.get_mut(at) {
            *place = answer;
        }
    }
    answers
}

#[cfg(test)]
impl Handle {
    /// Where nobody coordinates anything.
    pub(crate) fn of_nobody(metrics: Metrics) -> Self {
        Self {
            seats: watch::Sender::default().subscribe(),
            loaded: watch::Sender::default().subscribe(),
            model: ReadModel::default(),
            peers: Arc::default(),
            incarnation: "i".into(),
            metrics,
        }
    }

    /// Of a process that has read this in a state topic of one partition, and coordinates nothing.
    pub(crate) fn of_reader(records: Vec<StateRecord>) -> Self {
        let handle = Self::of_nobody(Metrics::new("0").unwrap());
        handle.model.begin(1);
        handle.read_on(records);
        handle
    }

    /// The process reads on.
    pub(crate) fn read_on(&self, records: Vec<StateRecord>) {
        let records: Vec<_> = (self.model.end(0)..).zip(records).collect();
        let end = records.last().map_or(0, |(offset, _)| offset + 1);
        self.model.take(0, records, end, true);
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::FutureExt;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_write_that_nobody_can_take_is_counted_as_such() {
        let handle = Handle::of_reader(Vec::new());
        let metrics = handle.metrics.clone();
        let mirror: Arc<str> = "m".into();
        let key = |index| MirrorPartition {
            mirror: Arc::clone(&mirror),
            partition: TopicPartition::new("t", index),
        };
        let writes = [0, 1].map(|index| (key(index), PartitionWrite::default()));
        let answers = handle.write(&mirror, writes.to_vec()).await;
        assert_eq!(answers.len(), 2);
        assert!(answers.iter().all(Result::is_err), "{answers:?}");
        let text = metrics.text().unwrap();
        let counted = "truemirror_state_writes_total{outcome=\"unavailable\"} 2\n";
        assert!(text.contains(counted), "{text}");
        assert_eq!(handle.ready_partitions(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn who_comes_to_coordinate_a_mirror_waits_for_nobody_else() {
        let loaded = watch::Sender::default();
        let handle = Handle {
            loaded: loaded.subscribe(),
            ..Handle::of_reader(Vec::new())
        };
        let act = |elsewhere| handle.here_or_elsewhere("m", ready("here"), elsewhere);
        assert_eq!(act(ready("elsewhere").boxed()).await, "elsewhere");
        let waits = timeout(PEER_TIMEOUT, act(pending().boxed()));
        let (found, _) = futures::join!(waits, async { loaded.send_replace([0].into()) });
        assert_eq!(found, Ok("here"));
        assert_eq!(act(ready("elsewhere").boxed()).await, "here");
    }
}
