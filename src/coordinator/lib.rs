//! Stores the state of all mirrors in the state topic.
//!
//! As with `__consumer_offsets`, each partition of that topic (a *state partition*) has one
//! coordinator, which is an actor in one of the truemirror processes. The processes share these
//! partitions as members of a Kafka group. Every process also tails the whole topic into its read
//! model. The data path, the handlers of operator requests and the sync jobs use this crate through
//! [`Handle`].
//!
//! ```text
//! owner of a partition ──Handle──► actor of its state partition ──append──► state topic
//! operator, sync       ──Handle──►   (decide, append, apply, respond)           │
//!                          ▲                                                    ▼
//!                          └────────────── read model ◄───────── tail of the whole topic
//! ```
//!
//! # When the state topic is deleted
//!
//! The log is the source of truth, and memory is a cache of it. If the log is deleted, it is
//! restored from the memory of the running processes.
//!
//! - Each process detects the deletion itself: two metadata responses in a row lack the topic or
//!   have another id. The process logs an ERROR, ends its coordinators (callers retry), and creates
//!   the topic again, unless another process was faster. Copying goes on, because it depends on the
//!   destination logs and not on the states.
//! - The read model keeps the states of the lost log. It drops them, per state partition, when a
//!   coordinator has taken over the new log.
//! - The coordinator of a state partition reads the new log and appends the missing states from its
//!   read model. It keeps their version numbers (state epochs), so that these never fall. Last, it
//!   appends the record that names it as the coordinator. A log without this record may be
//!   incomplete, and the next coordinator completes it. A log with this record is the truth again.
//!   If two coordinators compete, one fails, because an append succeeds only at the expected
//!   offset.
//! - No state is lost if the coordinator of each state partition had read all of it. A process that
//!   starts while the topic is gone has nothing in memory, so the state partitions that it takes
//!   over first start empty. Topics and partitions then resume from their logs, operators must
//!   repeat their commands, and the mirror records the source cluster ID again.

mod actor;
mod approval;
mod commands;
mod compaction;
mod configs;
pub mod copies;
mod decisions;
mod earlier;
mod forgetting;
mod groups;
mod handle;
#[cfg(any(test, feature = "testing"))]
mod in_memory;
mod listings;
mod log;
pub mod messages;
mod migration;
mod model;
mod offset_records;
mod pair_records;
mod pairing;
mod partitions;
mod references;
mod selector;
mod sharing;
mod shown;
mod stops;
mod succession;
mod switches;
mod tail;
mod topic;
mod turns;
mod unmirrored;
mod upstream;
mod writable;
mod write_fence;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use truemirror_domain::assign::STATE_TOPIC;
use truemirror_domain::backoff::Backoff;
use truemirror_domain::error_chain::chain;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_host::random::random;
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::membership::{GroupHandle, Membership, StateTopicName};
use truemirror_kafka::network::dial::Secured;
use truemirror_kafka::network::peer::Peers;
use truemirror_metrics::Metrics;

use self::actor::{Actor, ProcessIdentity, Request};
pub use self::compaction::compaction_notes;
pub use self::decisions::FillTopic;
pub use self::earlier::Earlier;
use self::forgetting::FORGET_PAUSE;
pub use self::groups::PendingFinalSyncs;
pub use self::handle::{Handle, ReadResponse, Unavailable, WriteResponse};
use self::handle::{ShardHandle, StateTopicLocation};
#[cfg(any(test, feature = "testing"))]
pub use self::in_memory::{InMemory, RequestScript};
pub use self::listings::Listings;
use self::log::StateLog;
pub use self::migration::MigratingPair;
pub use self::model::{Deletion, ReadModel};
pub use self::pair_records::PairRecords;
pub use self::pairing::Pairing;
use self::pairing::Pairings;
pub use self::selector::TopicSelector;
pub use self::sharing::{MirrorWork, Sharing};
pub use self::shown::ShownPartition;
pub use self::stops::SourceWait;
use self::tail::{PANIC_PAUSE, StateTopicReader};
use self::topic::TopicIds;
pub use self::topic::{StateTopic, StateTopicError};
pub use self::turns::{MirrorIdentity, StartedBy, TurnError};
pub use self::upstream::Upstream;
pub use self::writable::{NoResponse, Unwritable};

/// Maximum number of requests that wait for one state partition.
const QUEUE_CAPACITY: usize = 4096;

/// How long pending appends may take to finish at shutdown.
const STOP_GRACE: Duration = Duration::from_millis(2_500);

/// Pauses between attempts to prepare the state topic.
const RETRIES: Backoff = Backoff {
    first: Duration::from_millis(100),
    cap: Duration::from_secs(5),
};

/// Pauses until the brokers show the state topic after its creation.
const POLLS: Backoff = Backoff {
    first: Duration::from_millis(10),
    cap: Duration::from_millis(100),
};

/// Reads the state topic of another cluster into a separate model, until `stop`.
pub fn read_elsewhere(
    cluster: Cluster,
    topic: Arc<str>,
    partitions: i32,
    request_timeout: Duration,
    stop: CancellationToken,
) -> (ReadModel, impl Future<Output = ()> + Send + 'static) {
    let model = ReadModel::with_prefix(cluster.view().prefix());
    model.set_topic_name(&topic);
    model.begin(partitions);
    let tail = StateTopicReader {
        cluster,
        topic_id: None,
        request_timeout,
        model: model.clone(),
    };
    (model, tail.run(stop))
}

/// The dependencies of the coordinators of one process.
pub struct CoordinatorParts {
    /// The destination, with separate connections.
    pub cluster: Cluster,
    /// The state topic.
    pub topic: StateTopic,
    /// Assigns state partitions to this process.
    pub group: GroupHandle,
    pub group_id: Arc<str>,
    /// The name of the state topic in the messages of that group.
    pub name_in_group: StateTopicName,
    /// The mirrors that this process has at its start.
    pub mirrors: Vec<Arc<str>>,
    /// One token per mirror, cancelled once its source is known to differ from the destination. The
    /// state topic is created only after that, because a mirror from a cluster to itself must not
    /// create it.
    pub created_after: Vec<CancellationToken>,
    /// The member id of this process.
    pub sidecar: Arc<str>,
    /// A random id of this run of the process.
    pub incarnation: Arc<str>,
    /// The `host:port` at which other processes call this one.
    pub address: Arc<str>,
    /// Time limit of one request.
    pub request_timeout: Duration,
    /// TLS settings and credentials for connections to other processes.
    pub to_peers: Secured,
    /// The wall clock, in milliseconds since 1970.
    pub wall_clock_ms: fn() -> i64,
    /// Metrics of the process.
    pub metrics: Metrics,
}

/// Why the coordination ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CoordinationEnd {
    Stopped,
    /// The state topic was deleted.
    TopicLost,
    /// A cluster upgrade has given the state topic its first topic ID. It is loaded again under
    /// that ID, so that a later deletion and recreation is noticed.
    TopicGotId,
    /// The brokers have reserved the topic's name, and the states can move to its successor.
    MoveIsDue,
}

/// The coordinators of this process, before their start.
pub struct Coordinators {
    parts: CoordinatorParts,
    shards: watch::Sender<Arc<BTreeMap<i32, ShardHandle>>>,
    loaded: watch::Sender<BTreeSet<i32>>,
    model: ReadModel,
    pairings: Pairings,
}

impl Coordinators {
    /// The coordinators of this process, and the handle to call them.
    pub fn new(parts: CoordinatorParts) -> (Self, Handle) {
        let shards = watch::Sender::new(Arc::default());
        let loaded = watch::Sender::new(BTreeSet::new());
        let model = ReadModel::default();
        model.set_topic_name(&parts.topic.name);
        let handle = Handle {
            shards: shards.subscribe(),
            loaded: loaded.subscribe(),
            model: model.clone(),
            membership: parts.group.membership(),
            peers: Arc::new(Peers::new(parts.to_peers.clone())),
            pairings: Pairings::default(),
            incarnation: Arc::clone(&parts.incarnation),
            metrics: parts.metrics.clone(),
            location: Some(Arc::new(StateTopicLocation {
                cluster: parts.cluster.clone(),
                topic: Arc::clone(&parts.topic.name),
            })),
        };

        let coordinators = Self {
            parts,
            shards,
            loaded,
            model,
            pairings: handle.pairings.clone(),
        };
        (coordinators, handle)
    }

    /// Runs until `stop`: prepares the state topic, follows it, and coordinates the assigned state
    /// partitions. Starts over if the topic is deleted.
    #[truemirror_host::boxed]
    pub async fn run(self, stop: CancellationToken) {
        let mut ids = TopicIds::default();
        let mut lost_id = None;

        loop {
            let id = tokio::select! {
                () = stop.cancelled() => return,
                id = self.prepare(&ids) => id,
                never = self.release_until_topic_exists() => match never {},
            };
            if ids.replace_current(id) {
                self.model.begin(self.parts.topic.partitions);
            }
            if lost_id.is_some() {
                info!(
                    topic = %self.model.topic_name(), topic_id = %id,
                    "the state topic exists again"
                );
            }

            match self.coordinate(id, &ids, &stop).await {
                CoordinationEnd::Stopped => return,
                CoordinationEnd::TopicGotId | CoordinationEnd::MoveIsDue => continue,
                CoordinationEnd::TopicLost => {}
            }
            if lost_id.replace(id) != Some(id) {
                error!(
                    topic = %self.model.topic_name(), topic_id = %id,
                    "the state topic was deleted; truemirror is recreating it and restoring the \
                     states from memory. Do not restart truemirror processes now. Mirroring \
                     continues, but commands fail until the topic is restored"
                );
            }
        }
    }

    /// Follows the topic with this id and coordinates, until `stop` or until the topic is deleted.
    async fn coordinate(
        &self,
        id: TopicId,
        ids: &TopicIds,
        stop: &CancellationToken,
    ) -> CoordinationEnd {
        let stop_tasks = stop.child_token();
        let tail = StateTopicReader {
            cluster: self.parts.cluster.clone(),
            topic_id: Some(id),
            request_timeout: self.parts.request_timeout,
            model: self.model.clone(),
        };
        let mut following = JoinSet::new();
        following.spawn(tail.run(stop_tasks.clone()));

        let name = self.model.topic_name();
        let topic_lost = topic::until_lost(&self.parts.cluster, &name, ids);
        tokio::pin!(topic_lost);
        let topic_got_id = topic::until_first_id(&self.parts.cluster, &name, id);
        tokio::pin!(topic_got_id);
        let mut move_is_due = Box::pin(self.until_move_is_due());
        let logging = self.log_loaded();
        tokio::pin!(logging);

        let mut actors: JoinSet<i32> = JoinSet::new();
        let mut running: BTreeMap<i32, CancellationToken> = BTreeMap::new();
        let mut membership = self.parts.group.membership();
        let mut changes = self.model.watch();
        let mut sweep_at = None;
        let mut mark_seen_at = BTreeMap::new();

        let ended = loop {
            let current = Arc::clone(&membership.borrow_and_update());
            self.reconcile_actors(id, &current, &mut running, &mut actors, &stop_tasks);
            self.release_revoked(&current, &running);
            tokio::select! {
                () = stop.cancelled() => break CoordinationEnd::Stopped,
                () = &mut topic_lost => break CoordinationEnd::TopicLost,
                () = &mut topic_got_id => break CoordinationEnd::TopicGotId,
                () = &mut move_is_due => break CoordinationEnd::MoveIsDue,
                never = &mut logging => match never {},
                Ok(()) = membership.changed() => {}
                // If the state partition is still assigned to this process, the next iteration
                // starts a new actor.
                Some(Ok(index)) = actors.join_next() => {
                    running.remove(&index);
                }
                Ok(()) = changes.changed(), if sweep_at.is_none() => {
                    sweep_at = Some(Instant::now() + FORGET_PAUSE);
                }
                () = sleep_until(sweep_at.unwrap_or_else(Instant::now)), if sweep_at.is_some() => {
                    let has_marks = self.forget_marked(&current.state, &mut mark_seen_at);
                    sweep_at = has_marks.then(|| Instant::now() + FORGET_PAUSE);
                }
            }
        };

        stop_tasks.cancel();
        match ended {
            CoordinationEnd::Stopped => {
                self.shards.send_replace(Arc::default());
            }
            // Keep the channels in `shards`, so that our state partitions count as loading.
            _ => {
                self.loaded.send_replace(BTreeSet::new());
            }
        }

        let tasks_ended = async {
            while actors.join_next().await.is_some() {}
            while following.join_next().await.is_some() {}
        };
        if ended == CoordinationEnd::Stopped {
            // Give pending appends some time. If one is cut off, the next coordinator finds its
            // outcome in the log.
            timeout(STOP_GRACE, tasks_ended).await.ok();
        } else {
            tasks_ended.await;
        }
        ended
    }

    /// Runs while there is no state topic. No actors exist then, so revoked state partitions are
    /// handed back to the group at once.
    async fn release_until_topic_exists(&self) -> Infallible {
        let mut membership = self.parts.group.membership();
        loop {
            let current = Arc::clone(&membership.borrow_and_update());
            self.release_revoked(&current, &BTreeMap::new());
            if membership.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Logs one line when all state partitions of this process are loaded. A line for each
    /// partition would hide errors at the start.
    async fn log_loaded(&self) -> Infallible {
        let mut membership = self.parts.group.membership();
        let mut loaded = self.loaded.subscribe();
        let mut reported = BTreeSet::new();
        loop {
            let current = Arc::clone(&membership.borrow_and_update());
            let complete = current.state.is_subset(&loaded.borrow_and_update());
            if complete && current.state != reported {
                reported.clone_from(&current.state);
                info!(partitions = reported.len(), "state partitions loaded");
            }
            tokio::select! {
                Ok(()) = membership.changed() => {}
                Ok(()) = loaded.changed() => {}
                else => return std::future::pending().await,
            }
        }
    }

    /// Tells the group that other processes may now take the revoked state partitions whose actors
    /// have ended.
    fn release_revoked(&self, current: &Membership, running: &BTreeMap<i32, CancellationToken>) {
        let released = current.revoking.iter().filter(|revoked| {
            &*revoked.topic == STATE_TOPIC && !running.contains_key(&revoked.partition)
        });
        self.parts.group.given_up(current.round, released);
    }

    /// Starts actors for new state partitions and stops actors of revoked partitions. Restarts all
    /// actors if this process may have missed a generation of the group (`Membership::gaps` has
    /// risen), because another process may have coordinated their partitions in between.
    fn reconcile_actors(
        &self,
        id: TopicId,
        current: &Membership,
        running: &mut BTreeMap<i32, CancellationToken>,
        actors: &mut JoinSet<i32>,
        stop: &CancellationToken,
    ) {
        let own = &current.state;
        let missed_generations = current.missed_generations;
        let mut shards = BTreeMap::clone(&self.shards.borrow());
        shards.retain(|index, _| own.contains(index));
        let stays = |index| {
            shards
                .get(index)
                .is_some_and(|shard| shard.missed_generations == missed_generations)
        };
        for (index, stop) in running.iter().filter(|(index, _)| !stays(index)) {
            stop.cancel();
            self.loaded.send_if_modified(|loaded| loaded.remove(index));
        }

        for index in own {
            // If the previous actor of the partition still runs, the next one starts after its end.
            if running.contains_key(index) {
                continue;
            }
            let stop_actor = stop.child_token();
            let (requests, queue) = mpsc::channel(QUEUE_CAPACITY);
            shards.insert(
                *index,
                ShardHandle {
                    requests,
                    missed_generations,
                },
            );
            running.insert(*index, stop_actor.clone());
            let index = *index;
            let actor = self.actor(id, index, queue, missed_generations);
            let loaded = self.loaded.clone();
            actors.spawn(async move {
                let work = actor.run(stop_actor.clone());
                run_catching_panic(index, work, &loaded, &stop_actor).await;
                index
            });
        }

        self.shards.send_replace(Arc::new(shards));
    }

    fn actor(
        &self,
        id: TopicId,
        index: i32,
        requests: mpsc::Receiver<Request>,
        missed_generations: u64,
    ) -> Actor {
        let parts = &self.parts;
        let partition = TopicPartition::of(&self.model.topic_name(), index);
        let loaded = self.loaded.clone();
        let group = parts.group.clone();

        Actor {
            index,
            identity: ProcessIdentity {
                sidecar: Arc::clone(&parts.sidecar),
                incarnation: Arc::clone(&parts.incarnation),
                address: Arc::clone(&parts.address),
            },
            log: StateLog::new(
                parts.cluster.clone(),
                partition,
                id,
                parts.wall_clock_ms,
                parts.metrics.clone(),
            ),
            model: self.model.clone(),
            requests,
            wall_clock_ms: parts.wall_clock_ms,
            // The lease must be read first. After a missed generation, `Membership::gaps` rises
            // before the lease is renewed. So a renewed lease is never seen together with the old
            // count.
            may_decide: Box::new(move || {
                group.lease().may_decide()
                    && group.membership().borrow().missed_generations == missed_generations
            }),
            report_loaded: Box::new(move |is_loaded| {
                loaded.send_if_modified(|indexes| {
                    if is_loaded {
                        indexes.insert(index)
                    } else {
                        indexes.remove(&index)
                    }
                });
            }),
        }
    }

    /// Waits until the state topic exists with the right settings, and returns its id.
    async fn prepare(&self, ids: &TopicIds) -> TopicId {
        let mut failures = 0_u32;
        let mut polls = 0_u32;
        let mut logged: Option<String> = None;

        let id = loop {
            match self.try_to_prepare(ids).await {
                Ok(Some(id)) => break id,
                Ok(None) => {
                    polls = polls.saturating_add(1);
                    sleep(POLLS.pause(polls, 0.0)).await;
                    continue;
                }
                Err(fault) => {
                    failures = failures.saturating_add(1);
                    let message = chain(&fault).to_string();
                    if logged.as_ref() != Some(&message) {
                        log_unusable(&self.model.topic_name(), &fault, &message);
                        logged = Some(message);
                    }
                    sleep(RETRIES.pause(failures, random())).await;
                }
            }
        };

        if logged.is_some() {
            info!(topic = %self.model.topic_name(), "the state topic is ready");
        }
        self.parts.cluster.set_topics([self.model.topic_name()]);
        id
    }

    async fn try_to_prepare(&self, ids: &TopicIds) -> Result<Option<TopicId>, StateTopicError> {
        self.choose_topic().await?;

        let parts = &self.parts;
        let topic = StateTopic {
            name: self.model.topic_name(),
            ..parts.topic.clone()
        };
        // Existing states prove that the clusters differ, and a failover must not wait for a source.
        let is_new = self.model.mirrors().is_empty();
        let awaited = if is_new {
            &parts.created_after[..]
        } else {
            &[]
        };
        topic::prepare(&parts.cluster, &topic, parts.request_timeout, awaited, ids).await
    }
}

fn log_unusable(topic: &str, fault: &StateTopicError, message: &str) {
    if fault.needs_operator() {
        error!(
            %topic, error = %message,
            "cannot use the state topic; no mirror can start or change until you correct this"
        );
    } else {
        warn!(%topic, error = %message, "cannot use the state topic yet, retrying");
    }
}

/// Runs an actor. After a panic it logs an ERROR, marks the state partition as not loaded, and
/// delays the next actor.
async fn run_catching_panic(
    index: i32,
    work: impl Future<Output = ()>,
    loaded: &watch::Sender<BTreeSet<i32>>,
    stop: &CancellationToken,
) {
    if AssertUnwindSafe(work).catch_unwind().await.is_ok() {
        return;
    }
    loaded.send_if_modified(|loaded| loaded.remove(&index));
    error!(
        partition = index,
        "the coordinator of a state partition panicked; it restarts in {} s, and commands for its \
         mirrors fail until then",
        PANIC_PAUSE.as_secs()
    );
    tokio::select! {
        () = stop.cancelled() => {}
        () = sleep(PANIC_PAUSE) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_state_partition_is_marked_as_not_loaded_when_its_actor_panics() {
        let loaded = watch::Sender::new([0, 1].into());
        let stop = CancellationToken::new();
        let ended = run_catching_panic(0, async { panic!("as a test wants it") }, &loaded, &stop);
        ended.await;
        assert_eq!(*loaded.borrow(), [1].into());
    }
    use truemirror_domain::side::Side;
    use truemirror_kafka::cluster::ClusterOptions;
    use truemirror_kafka::membership::{GroupMember, GroupOptions, Identity};

    #[tokio::test]
    async fn a_missed_group_generation_restarts_the_actor_of_a_still_assigned_state_partition() {
        let options = ClusterOptions::new(Side::Destination, vec!["127.0.0.1:1".into()]);
        let cluster = Cluster::new(options).unwrap();
        let identity = Identity {
            sidecar_id: "s".into(),
            broker_id: None,
            advertised: "h:9".parse().unwrap(),
            version: "1".into(),
            config_fingerprint: 0,
        };
        let wanted = watch::Sender::default().subscribe();
        let options = GroupOptions::new("g", identity);
        let (_member, group) = GroupMember::new(cluster.clone(), options, wanted);
        let (coordinators, handle) = Coordinators::new(CoordinatorParts {
            cluster,
            topic: StateTopic {
                name: "states".into(),
                partitions: 1,
                replication_factor: 1,
            },
            group,
            group_id: "g".into(),
            name_in_group: StateTopicName::new("states"),
            mirrors: Vec::new(),
            created_after: Vec::new(),
            sidecar: "s".into(),
            incarnation: "i".into(),
            address: "h:9".into(),
            request_timeout: Duration::from_secs(1),
            to_peers: Secured::default(),
            wall_clock_ms: || 0,
            metrics: Metrics::new("0").unwrap(),
        });
        let mut running = BTreeMap::new();
        let mut actors = JoinSet::new();
        let stop = CancellationToken::new();
        let mut reconcile = |missed_generations| {
            let now = Membership {
                state: [0].into(),
                missed_generations,
                ..Membership::default()
            };
            coordinators.reconcile_actors(
                TopicId::default(),
                &now,
                &mut running,
                &mut actors,
                &stop,
            );
            running[&0].is_cancelled()
        };
        assert_eq!([0, 0, 1].map(&mut reconcile), [false, false, true]);
        assert_eq!(handle.loading(), [0], "it is ours all the while");
    }
}
