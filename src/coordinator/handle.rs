//! `Handle` is how the rest of the program accesses the state topic. Reads come from the read
//! model.
//!
//! Changes are sent to the coordinator of their state partition, an actor task in this process or
//! in another one, which validates and appends them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tracing::{debug, info};
use truemirror_domain::error_chain::chain;
use truemirror_domain::shard::{Draft, Refusal, TopicChange};
use truemirror_domain::state_topic::route;
#[cfg(any(test, feature = "testing"))]
use truemirror_domain::state_topic::values::StateRecord;
use truemirror_domain::state_topic::values::{LastMirrorEpochsValue, PartitionValue};
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::membership::Membership;
use truemirror_kafka::network::connect::Address;
use truemirror_kafka::network::peer::Peers;
use truemirror_metrics::Metrics;
use truemirror_wire::schema::Request;

use super::actor::{self, Decision};
use super::model::ReadModel;
use super::pairing::Pairings;
use super::upstream::read_to_end;

/// Time limit of a call to another process. The caller retries later.
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a state was not read, or a write was not confirmed. All reasons are temporary: retry after a
/// pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// The state partition is loading, or the outcome of its last append is unknown.
    #[error("the state is still loading")]
    Loading,
    /// No process coordinates the state partition.
    #[error("this process cannot reach the coordinator for this state")]
    NoCoordinator,
    /// The queue of the state partition is full.
    #[error("too many requests are waiting for this state")]
    Busy,
    /// The caller and the coordinator are in different generations of the group, so the mirrored
    /// partition may have been reassigned to another process.
    #[error("the writer and the coordinator are in different group generations")]
    OtherGeneration,
}

/// The response to a write: the new version of the state record (its state epoch), or an error.
pub type WriteResponse = Result<Result<i32, Refusal>, Unavailable>;

/// The response to a read: the state of a mirrored partition, and the offset at which its mirroring
/// last ended, if they exist.
pub type ReadResponse =
    Result<(Option<PartitionValue>, Option<LastMirrorEpochsValue>), Unavailable>;

/// The channel to the actor of a state partition that this process coordinates.
#[derive(Clone, Debug)]
pub(super) struct ShardHandle {
    pub(super) requests: mpsc::Sender<actor::Request>,
    /// [How often](truemirror_kafka::membership::Membership::missed_generations) this process may
    /// have missed a generation of the group, as counted when the actor started. If the count has
    /// risen since, another process may have coordinated the partition in between.
    pub(super) missed_generations: u64,
}

/// Reads and changes states of mirrors. Cheap to clone. After [`Unavailable`], the caller retries.
#[derive(Clone)]
pub struct Handle {
    /// The actors of the state partitions that this process coordinates.
    pub(super) shards: watch::Receiver<Arc<BTreeMap<i32, ShardHandle>>>,
    /// Those of `shards` that have finished loading.
    pub(super) loaded: watch::Receiver<BTreeSet<i32>>,
    pub(super) model: ReadModel,
    pub(super) membership: watch::Receiver<Arc<Membership>>,
    pub(super) peers: Arc<Peers>,
    pub(super) pairings: Pairings,
    /// A random ID of this run of the process.
    pub(super) incarnation: Arc<str>,
    pub(super) metrics: Metrics,
    /// `None` in tests without a cluster.
    pub(super) location: Option<Arc<StateTopicLocation>>,
}

/// The cluster and the configured name of the state topic.
pub(super) struct StateTopicLocation {
    pub(super) cluster: Cluster,
    pub(super) topic: Arc<str>,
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

    /// Waits until the model has the records that all coordinators have written by now. False if
    /// that is not certain within `limit`.
    pub async fn read_to_end(&self, limit: Duration) -> bool {
        match &self.location {
            Some(location) => read_to_end(&location.cluster, &self.model, limit).await,
            None => false,
        }
    }

    /// `state.topic`. The ACLs on this name identify truemirror, even after a move.
    pub fn configured_topic(&self) -> &str {
        self.location
            .as_ref()
            .map_or("", |location| &location.topic)
    }

    /// State partitions of this process that are not loaded yet.
    pub fn loading(&self) -> Vec<i32> {
        let loaded = self.loaded.borrow();
        let shards = self.shards.borrow();
        shards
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
            .filter(|shard_index| !unread.contains(shard_index) && !loading.contains(shard_index))
            .count()
    }

    /// Runs `act` in the actor of a state partition of this process. `shard_index` chooses the
    /// state partition, given the number of state partitions.
    pub(super) async fn submit<T: Send + 'static>(
        &self,
        shard_index: impl FnOnce(i32) -> i32 + Send,
        act: impl FnOnce(&mut Draft<'_>) -> T + Send + 'static,
    ) -> Result<T, Unavailable> {
        let (response, receiver) = oneshot::channel();
        let decision = Decision(Box::new(move |draft| {
            let outcome = act(draft);
            Box::new(move || {
                let _caller_gone = response.send(outcome);
            })
        }));

        self.send(shard_index, actor::Request::Decide(decision))?;
        // The actor drops a request while it loads, while it has lost contact with the group, and
        // after a failed append.
        receiver.await.map_err(|_| Unavailable::Loading)
    }

    fn send(
        &self,
        shard_index: impl FnOnce(i32) -> i32,
        request: actor::Request,
    ) -> Result<(), Unavailable> {
        let shard_count = self.model.partitions();
        if shard_count == 0 {
            return Err(Unavailable::NoCoordinator);
        }

        let shards = self.shards.borrow();
        let shard = shards
            .get(&shard_index(shard_count))
            .ok_or(Unavailable::NoCoordinator)?;
        shard
            .requests
            .try_send(request)
            .map_err(|error| match error {
                mpsc::error::TrySendError::Full(_) => Unavailable::Busy,
                mpsc::error::TrySendError::Closed(_) => Unavailable::NoCoordinator,
            })
    }

    /// The time of a destination broker, in milliseconds since 1970. It is known only to the
    /// coordinator of the mirror, and only if truemirror may write control records.
    pub async fn broker_time_ms(&self, mirror: &str) -> Option<i64> {
        let (response, receiver) = oneshot::channel();
        let shard_index = |count| route::of_mirror(mirror, count);

        self.send(shard_index, actor::Request::ReadClock(response))
            .ok()?;
        receiver.await.ok()
    }

    /// Runs `act` in the actor whose state partition has the mirror's own state record. Returns
    /// when the resulting changes are in the log. Fails unless this process coordinates the mirror.
    ///
    /// The actor runs `act` only while recent heartbeats show that the partition is still assigned
    /// to this process, and it responds after its appends. So any response, even to a read, proves
    /// that this process coordinated the mirror at that moment, and authorizes the caller to act.
    pub async fn decide<T: Send + 'static>(
        &self,
        mirror: &Arc<str>,
        act: impl FnOnce(&mut Draft<'_>, &Arc<str>) -> T + Send + 'static,
    ) -> Result<T, Unavailable> {
        let name = Arc::clone(mirror);
        let shard_index = |count| route::of_mirror(mirror, count);
        self.submit(shard_index, move |draft| act(draft, &name))
            .await
    }

    /// The address of the coordinator of a state partition, if it is another process.
    pub(super) fn other_coordinator(&self, shard_index: i32) -> Option<Address> {
        let value = self.model.coordinator(shard_index)?;
        if value.incarnation == self.incarnation {
            return None;
        }
        value.address.parse().ok()
    }

    /// Wakes when a state partition of this process is loaded, or leaves this process.
    pub fn watch_loaded(&self) -> watch::Receiver<BTreeSet<i32>> {
        self.loaded.clone()
    }

    /// True if this process coordinates the state partition that has the mirror's own state record.
    pub fn coordinates(&self, mirror: &str) -> bool {
        self.has_mirror_record(mirror, &self.loaded.borrow())
    }

    /// True if the mirror's own state record is in one of these state partitions.
    fn has_mirror_record(&self, mirror: &str, shard_indexes: &BTreeSet<i32>) -> bool {
        let count = self.model.partitions();
        count > 0 && shard_indexes.contains(&route::of_mirror(mirror, count))
    }

    /// Runs `here` if this process coordinates the mirror. Otherwise runs `elsewhere`, which waits
    /// for the coordinating process to do the work. If this process becomes the coordinator
    /// meanwhile, cancels `elsewhere` and runs `here`.
    pub async fn here_or_elsewhere<T>(
        &self,
        mirror: &str,
        here: impl Future<Output = T>,
        elsewhere: impl Future<Output = T>,
    ) -> T {
        let mut loaded = self.watch_loaded();
        let coordinated = loaded.wait_for(|loaded| self.has_mirror_record(mirror, loaded));

        tokio::select! {
            biased;
            Ok(_) = coordinated => {}
            result = elsewhere => return result,
        }
        here.await
    }

    /// Forwards a request to the coordinator of the mirror. `None` if no other process is known to
    /// be the coordinator.
    pub async fn forward<R: Request>(
        &self,
        mirror: &str,
        request: &R,
    ) -> Option<Result<R::Response, Unavailable>> {
        let shard_index = route::of_mirror(mirror, self.model.partitions());
        if self.shards.borrow().contains_key(&shard_index) {
            return None;
        }

        let address = self.other_coordinator(shard_index)?;
        let response = self.peers.call(&address, request, PEER_TIMEOUT).await;
        Some(response.map_err(|error| {
            debug!(peer = %address, error = %chain(&error), "the coordinator is not responding");
            Unavailable::NoCoordinator
        }))
    }

    /// Changes the desired state (mirroring, paused or stopped) of topics, each independently. The
    /// result says for each topic whether its desired state has changed. See
    /// [`Draft::change_topic`].
    ///
    /// A caller may have selected `topics` from the read model, which lags behind the log.
    /// `is_missed` says whether the caller would have selected a topic that is not in `topics`. If
    /// the log has such a topic in the stopped state, this changes nothing and fails with `Loading`.
    pub async fn change_topics(
        &self,
        mirror: Arc<str>,
        topics: Vec<Arc<str>>,
        is_missed: impl Fn(&str) -> bool + Send + 'static,
        change: TopicChange,
        seen_offset: Option<i64>,
        dry_run: bool,
    ) -> Result<Vec<Result<bool, Refusal>>, Unavailable> {
        self.decide(&mirror, move |draft, mirror| {
            if draft.has_stopped_topic(mirror, is_missed) {
                return Err(Unavailable::Loading);
            }

            let outcomes = topics.iter().map(|topic| {
                if !dry_run {
                    return draft.change_topic(mirror, topic, change, seen_offset);
                }
                let desired = draft.would_change_topic(mirror, topic, change, seen_offset)?;
                let recorded = draft.topic(mirror, topic).map(|topic| topic.desired);
                Ok(recorded != Some(desired))
            });
            Ok(outcomes.collect())
        })
        .await?
    }

    /// Starts the deletion of a mirror.
    pub async fn delete_mirror(
        &self,
        mirror: Arc<str>,
        dry_run: bool,
    ) -> Result<Result<(), Refusal>, Unavailable> {
        let copied_acls = self.model.copied_acls(&mirror).len();
        let outcome = self
            .decide(&mirror, move |draft, mirror| {
                draft.delete_mirror(mirror, dry_run)
            })
            .await;

        if copied_acls > 0 && !dry_run && outcome == Ok(Ok(())) {
            info!(
                %mirror, acls = copied_acls,
                "mirror deleted; its synced ACLs remain on the destination"
            );
        }
        outcome
    }
}

#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, reason = "only tests call this code")]
impl Handle {
    /// The handle of a process that coordinates nothing and has read nothing.
    pub fn without_states(metrics: Metrics) -> Self {
        Self {
            shards: watch::Sender::default().subscribe(),
            loaded: watch::Sender::default().subscribe(),
            model: ReadModel::default(),
            membership: watch::Sender::default().subscribe(),
            peers: Arc::default(),
            pairings: Pairings::default(),
            location: None,
            incarnation: "i".into(),
            metrics,
        }
    }

    /// The handle of a process that has read these records in a state topic of one partition, and
    /// coordinates nothing.
    pub fn from_state_records(records: Vec<StateRecord>) -> Self {
        let handle = Self::without_states(Metrics::new("0").unwrap());
        handle.model.begin(1);
        handle.apply_state_records(records);
        handle
    }

    /// Applies further records to the read model.
    pub fn apply_state_records(&self, records: Vec<StateRecord>) {
        let records: Vec<_> = (self.model.end(0)..).zip(records).collect();
        let end = records.last().map_or(0, |(offset, _)| offset + 1);
        self.model.apply_records(0, records, end, true);
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::FutureExt;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_process_stops_waiting_for_another_once_it_coordinates_the_mirror_itself() {
        let loaded = watch::Sender::default();
        let handle = Handle {
            loaded: loaded.subscribe(),
            ..Handle::from_state_records(Vec::new())
        };
        let act = |elsewhere| handle.here_or_elsewhere("m", ready("here"), elsewhere);
        assert_eq!(act(ready("elsewhere").boxed()).await, "elsewhere");
        let waits = timeout(PEER_TIMEOUT, act(pending().boxed()));
        let (found, _) = futures::join!(waits, async { loaded.send_replace([0].into()) });
        assert_eq!(found, Ok("here"));
        assert_eq!(act(ready("elsewhere").boxed()).await, "here");
    }
}
