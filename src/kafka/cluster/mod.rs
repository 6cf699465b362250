//! `Cluster`, the client's handle on one Kafka cluster. It pools the connections to the brokers,
//! caches the cluster ID and the partition leaders, and refreshes them in the background for the
//! topics that its users have registered (the *topics of interest*).
//!
//! Callers request a connection for a `Lane`, which is a purpose such as fetching or admin
//! requests. Each lane has its own connection to a broker, so that a slow request delays no other
//! kind. The only request that this file sends is Metadata.

mod absence;
pub mod access_blocker;
mod acl_commands;
pub(crate) mod broker_proof;
pub mod contact;
pub(crate) mod coordinators;
mod error;
mod finished_ranges;
pub mod grants;
pub mod leaders;
mod options;
pub mod state_topic;
pub mod tools;
mod unresponsive_brokers;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::StreamExt;
use kafka_protocol::messages::MetadataRequest;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use tracing::{debug, info};
use truemirror_domain::side::Side;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition};
use truemirror_host::random::{random, shuffle};

use self::absence::{TopicPresence, shows_any_topic};
pub use self::options::ClusterOptions;
pub use crate::cluster::error::ClusterError;
use crate::cluster::finished_ranges::FinishedRanges;
use crate::cluster::leaders::LowerEpochs;
pub use crate::cluster::leaders::{
    Leaders, Metadata, Node, PartitionMetadata, TopicMetadata, Topics, metadata_request,
};
use crate::network::connect::{Address, BadAddress, Connect, ConnectError, TcpConnector};
use crate::network::connection::{Connection, ConnectionOptions, LostReason, RequestError};
use crate::network::errors::is_access_failure;
use crate::network::pool::{Key, Pool, PoolLane, PoolOptions};
pub use crate::network::pool::{Lane, OverlapLane, cluster_id_of};
use crate::network::sign_of_life::SignOfLife;
use crate::network::view::View;

/// The minimum interval between two refreshes that callers have requested.
const REFRESH_SPACING: Duration = Duration::from_millis(100);

/// The number of brokers that [`Cluster::any`] tries at the same time.
const TRIED_AT_ONCE: usize = 3;

/// The maximum number of attempts for one refresh. After a lost connection, another broker is
/// tried.
const REFRESH_TRIES: u32 = 3;

/// The interval between liveness probes while a connection is throttled. It is shorter than the
/// time after which a failover treats its source as unresponsive.
const LIVENESS_INTERVAL: Duration = Duration::from_millis(500);

/// Logs that the cluster has responded for the first time. A process has many handles on one
/// cluster, and only the first one to receive a response logs it.
fn log_first_contact(options: &ClusterOptions, cluster_id: &Arc<str>, connection: &Connection) {
    if !options.secured.had_contact.swap(true, Ordering::Relaxed) {
        let side = options.side;
        let cluster = options.name();
        info!(cluster, %side, %cluster_id, peer = connection.peer(), "first contact");
    }
}

/// The state that all handles on a cluster and its background refresh share.
struct ClusterState {
    options: ClusterOptions,
    bootstrap: Vec<Address>,
    pool: Pool,
    /// The ID in the first response. Responses with another ID are rejected.
    cluster_id: Arc<OnceLock<Arc<str>>>,
    leaders: watch::Sender<Arc<Leaders>>,
    /// The topics that a background refresh asks for.
    interest: Mutex<Vec<Arc<str>>>,
    lower_epochs: Mutex<LowerEpochs>,
    finished_ranges: Mutex<FinishedRanges>,
    slow_share_groups: Mutex<BTreeSet<Arc<str>>>,
    refresh_requested: Notify,
    /// The broker that last responded while another one did not. Requests that any broker can
    /// handle go to it first.
    preferred: Mutex<Option<BrokerId>>,
    /// True if a different cluster has responded to the last refresh.
    is_replaced: AtomicBool,
    /// True if the last listing of all topics contained `__consumer_offsets`.
    lists_consumer_offsets: AtomicBool,
    presence: Mutex<TopicPresence>,
    sign_of_life: SignOfLife,
    tasks: TaskTracker,
}

/// A handle on a cluster. Cheap to clone. The background refresh ends with the last handle.
#[derive(Clone)]
pub struct Cluster {
    inner: Arc<ClusterState>,
    stop: CancellationToken,
    _stop_with_last: Arc<DropGuard>,
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster")
            .field("side", &self.inner.options.side)
            .field("cluster_id", &self.cluster_id())
            .finish_non_exhaustive()
    }
}

impl Cluster {
    /// A cluster over TCP, with TLS if the options say so. Connects at the first request. Must be
    /// called within a tokio runtime.
    ///
    /// # Errors
    /// If a bootstrap server is not `host:port`.
    pub fn new(options: ClusterOptions) -> Result<Self, BadAddress> {
        let tcp = TcpConnector::new(options.connect_timeout, options.socket_buffer_bytes);
        let connector = options.secured.connector(tcp);
        Self::with_connector(options, connector)
    }

    /// A cluster over the streams of `connector`.
    ///
    /// # Errors
    /// If a bootstrap server is not `host:port`.
    pub fn with_connector(
        options: ClusterOptions,
        connector: Arc<dyn Connect>,
    ) -> Result<Self, BadAddress> {
        let bootstrap = options.bootstrap_servers.iter().map(|text| text.parse());
        let bootstrap = bootstrap.collect::<Result<_, _>>()?;

        let tasks = TaskTracker::new();
        let cluster_id = Arc::new(OnceLock::new());
        let leaders = watch::Sender::new(Arc::default());
        let pool_options = PoolOptions {
            broker_check: Box::new(leaders.subscribe()),
            cluster_id: Arc::clone(&cluster_id),
            connection: ConnectionOptions {
                client_id: options.client_id.as_str().into(),
                max_frame_bytes: options.max_frame_bytes,
                ..ConnectionOptions::default()
            },
            secured: options.secured.clone(),
            setup_timeout: options.request_timeout,
            backoff: options.backoff,
        };

        let inner = Arc::new(ClusterState {
            bootstrap,
            pool: Pool::new(connector, pool_options, tasks.clone()),
            cluster_id,
            leaders,
            interest: Mutex::default(),
            lower_epochs: Mutex::default(),
            finished_ranges: Mutex::default(),
            slow_share_groups: Mutex::default(),
            refresh_requested: Notify::new(),
            preferred: Mutex::default(),
            is_replaced: AtomicBool::default(),
            lists_consumer_offsets: AtomicBool::default(),
            presence: Mutex::default(),
            sign_of_life: options.secured.sign_of_life().unwrap_or_default(),
            tasks,
            options,
        });

        let stop = CancellationToken::new();
        inner
            .tasks
            .spawn(keep_fresh(Arc::clone(&inner), stop.clone()));
        Ok(Self {
            inner,
            _stop_with_last: Arc::new(stop.clone().drop_guard()),
            stop,
        })
    }

    /// A separate client for the same cluster, with its own connections and topics of interest.
    ///
    /// # Errors
    /// As [`Cluster::new`].
    pub fn anew(&self) -> Result<Self, BadAddress> {
        Self::new(self.inner.options.clone())
    }

    pub fn options(&self) -> &ClusterOptions {
        &self.inner.options
    }

    pub fn view(&self) -> &View {
        &self.inner.options.secured.view
    }

    /// The role of the cluster.
    pub fn side(&self) -> Side {
        self.inner.options.side
    }

    /// See [`ClusterOptions::name`].
    pub fn name(&self) -> &str {
        self.inner.options.name()
    }

    /// True while a different cluster responds at the addresses of this one.
    pub fn is_replaced(&self) -> bool {
        self.inner.is_replaced.load(Ordering::Relaxed)
    }

    /// The id that the cluster gave in its first response.
    pub fn cluster_id(&self) -> Option<Arc<str>> {
        self.inner.cluster_id.get().cloned()
    }

    /// True if `__consumer_offsets` exists and truemirror may describe it. Callers ask for this
    /// topic only then, because each denied request adds an entry to the authorizer's log.
    pub(crate) fn lists_consumer_offsets(&self) -> bool {
        self.inner.lists_consumer_offsets.load(Ordering::Relaxed)
    }

    /// The cached offset ranges that share groups are known to have fully processed. All code that
    /// reads share groups uses this one cache, so that the estimate of what a failover would
    /// reprocess agrees with the offsets that are synced.
    pub(crate) fn finished_ranges(&self) -> MutexGuard<'_, FinishedRanges> {
        self.inner.finished_ranges.lock()
    }

    /// The share groups whose last request has timed out.
    pub(crate) fn slow_share_groups(&self) -> MutexGuard<'_, BTreeSet<Arc<str>>> {
        self.inner.slow_share_groups.lock()
    }

    pub(crate) async fn broker_on(
        &self,
        id: BrokerId,
        lane: PoolLane,
    ) -> Result<Connection, ConnectError> {
        self.inner.broker(id, lane).await
    }

    /// Returns the connection to broker `id` for `lane`, and reconnects if it is broken. After a
    /// failure, the next call waits with exponential backoff, so a retry loop needs no delay of its
    /// own.
    ///
    /// # Errors
    /// If the broker is unknown (request a refresh) or cannot be reached.
    pub async fn broker(&self, id: BrokerId, lane: Lane) -> Result<Connection, ConnectError> {
        self.inner.broker(id, lane.into()).await
    }

    /// Closes a connection that will not be used again. Its broker would never find it idle, if it
    /// makes clients authenticate again.
    pub fn close_lane(&self, id: BrokerId, lane: Lane) {
        self.inner.pool.remove(Key::Broker(id, lane.into()));
    }

    /// Like [`Cluster::broker`], but returns one of the connections that are reserved for
    /// overlapped appends, which wait only for the leader.
    pub async fn for_overlap(
        &self,
        id: BrokerId,
        lane: OverlapLane,
    ) -> Result<Connection, ConnectError> {
        self.inner.broker(id, PoolLane::Overlap(lane)).await
    }

    /// Returns a connection to any broker for `lane`: an open one if there is one. Otherwise tries
    /// the known brokers and the bootstrap servers, a few at a time, and takes the first that can
    /// be reached.
    ///
    /// # Errors
    /// If no broker can be reached.
    #[truemirror_host::boxed]
    pub async fn any(&self, lane: Lane) -> Result<Connection, ConnectError> {
        self.inner.any(lane.into()).await
    }

    /// Returns a connection to the controller for requests that create or delete topics or add
    /// partitions. The controller mutation quota can throttle it, so it is not shared with any
    /// other lane.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub async fn controller(&self) -> Result<Connection, ClusterError> {
        self.controller_on(PoolLane::Mutations).await
    }

    /// Returns a connection to the controller for requests that the mutation quota must not delay.
    pub async fn controller_for(&self, lane: Lane) -> Result<Connection, ClusterError> {
        self.controller_on(lane.into()).await
    }

    /// Connects to the broker that Metadata names as the controller, or else to any broker. With
    /// ZooKeeper only the controller changes topics and replicas. Without ZooKeeper, Metadata names
    /// a broker that forwards such requests. If that broker cannot be reached, another one may
    /// forward them too.
    #[truemirror_host::boxed]
    async fn controller_on(&self, lane: PoolLane) -> Result<Connection, ClusterError> {
        let brokers_only = Topics::Named(Vec::new());
        if let Some(controller) = self.refresh(brokers_only).await?.controller
            && let Ok(connection) = self.inner.broker(controller, lane).await
        {
            return Ok(connection);
        }

        let connection = self.inner.any(lane).await;
        connection.map_err(|source| self.options().connect_error(source))
    }

    /// Asks a broker for metadata now, and passes the response on to [`Cluster::watch`].
    ///
    /// # Errors
    /// See [`ClusterError`].
    #[truemirror_host::boxed]
    pub async fn refresh(&self, topics: Topics) -> Result<Arc<Metadata>, ClusterError> {
        self.inner.refresh(topics).await
    }

    /// Declares that the cluster is known to have had topics, even though this client has not seen
    /// any yet. An empty listing is then an error until it has persisted for longer than a broker
    /// takes to start.
    pub fn expect_topics(&self) {
        *self.inner.presence.lock() = TopicPresence::HasTopics;
    }

    /// Requests a refresh of the topics of interest in the background. It begins at once, or a
    /// moment later if another refresh has just ended. Failed refreshes are retried with growing
    /// pauses.
    pub fn request_refresh(&self) {
        self.inner.refresh_requested.notify_one();
    }

    /// The brokers and leaders that are known, with a notification for every change.
    pub fn watch(&self) -> watch::Receiver<Arc<Leaders>> {
        self.inner.leaders.subscribe()
    }

    /// The brokers and leaders that are known now.
    pub fn leaders(&self) -> Arc<Leaders> {
        Arc::clone(&self.inner.leaders.borrow())
    }

    /// The partition's leader and its epoch, if the leader is known.
    pub fn leader(&self, tp: &TopicPartition) -> Option<(BrokerId, LeaderEpoch)> {
        self.inner.leaders.borrow().leader(tp)
    }

    /// Sets the topics of interest, which background refreshes ask for. Requests a refresh if one
    /// of them is new. Forgets all other topics.
    pub fn set_topics(&self, topics: impl IntoIterator<Item = Arc<str>>) {
        let topics: BTreeSet<_> = topics.into_iter().collect();
        let has_new_topic = {
            let known = &self.inner.leaders.borrow().topics;
            topics.iter().any(|topic| !known.contains_key(topic))
        };

        self.inner.leaders.send_if_modified(|leaders| {
            let has_stale_topic = leaders.topics.keys().any(|name| !topics.contains(name));
            if has_stale_topic {
                Arc::make_mut(leaders)
                    .topics
                    .retain(|name, _| topics.contains(name));
            }
            has_stale_topic
        });

        *self.inner.interest.lock() = topics.into_iter().collect();
        if has_new_topic {
            self.request_refresh();
        }
    }

    /// Applies metadata as if a broker had sent it.
    #[cfg(any(test, feature = "testing"))]
    pub fn learn(&self, metadata: &Metadata) {
        self.inner.absorb(metadata, true);
    }

    /// Ends the background refresh, closes all connections and waits until their tasks have ended.
    pub async fn close(&self) {
        self.stop.cancel();
        self.inner.tasks.close();
        self.inner.pool.close();
        self.inner.tasks.wait().await;
    }
}

impl ClusterState {
    async fn broker(&self, id: BrokerId, lane: PoolLane) -> Result<Connection, ConnectError> {
        let node = self.leaders.borrow().brokers.get(&id).cloned();
        let Node { address, .. } = node.ok_or(ConnectError::UnknownBroker { id })?;
        tokio::select! {
            biased;
            connection = self.pool.connection(Key::Broker(id, lane), &address) => connection,
            () = self.until_unlisted(id) => Err(ConnectError::UnknownBroker { id }),
        }
    }

    async fn any(&self, lane: PoolLane) -> Result<Connection, ConnectError> {
        let mut known: Vec<(Key, Address)> = {
            let brokers = &self.leaders.borrow().brokers;
            let nodes = brokers.iter();
            nodes
                .map(|(id, node)| (Key::Broker(*id, lane), node.address.clone()))
                .collect()
        };
        let servers = self.bootstrap.iter().enumerate();
        let mut bootstrap: Vec<(Key, Address)> = servers
            .map(|(position, address)| (Key::Bootstrap(position, lane), address.clone()))
            .collect();

        let preferred = self.preferred.lock().map(|id| Key::Broker(id, lane));
        known.sort_by_key(|(key, _)| Some(*key) != preferred);
        let candidates = known.iter().chain(&bootstrap);
        let mut open_connections = candidates.filter_map(|(key, _)| self.pool.usable(*key));
        if let Some(connection) = open_connections.next() {
            return Ok(connection);
        }

        shuffle(&mut known);
        shuffle(&mut bootstrap);
        let tried = known.len() + bootstrap.len();

        // Alternate between known brokers and bootstrap servers. If the whole cluster has moved,
        // all known addresses are dead, and only a bootstrap name resolves to the new ones.
        let mut bootstrap = bootstrap.into_iter();
        let mut candidates = Vec::with_capacity(tried);
        for broker in known {
            candidates.push(broker);
            candidates.extend(bootstrap.next());
        }
        candidates.extend(bootstrap);

        let mut attempts = futures::stream::iter(candidates)
            .map(|(key, address)| async move { self.pool.connection(key, &address).await })
            .buffer_unordered(TRIED_AT_ONCE);
        let mut last_error: Option<Box<ConnectError>> = None;
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok(connection) => return Ok(connection),
                // An authentication or certificate failure shows that the cluster is alive, so no
                // later error replaces it.
                Err(_) if last_error.as_deref().is_some_and(is_access_failure) => {}
                Err(error) => last_error = Some(Box::new(error)),
            }
        }
        Err(ConnectError::Nobody {
            tried,
            last: last_error,
        })
    }

    async fn refresh(&self, topics: Topics) -> Result<Arc<Metadata>, ClusterError> {
        let side = self.options.side;
        let is_for_all_topics = topics == Topics::All;
        let request = metadata_request(topics);

        let mut tries = 0;
        loop {
            tries += 1;
            let connection = self.any(Lane::Control.into()).await;
            let connection = connection.map_err(|source| self.note_connect_error(source))?;

            let (connection, response) = self
                .ask_any(connection, &request, self.options.request_timeout)
                .await;
            match response {
                Ok(response) => {
                    let metadata = Metadata::from_response(response);
                    self.check_cluster_id(&metadata, &connection)?;
                    self.is_replaced.store(false, Ordering::Relaxed);

                    let is_believed = if is_for_all_topics || shows_any_topic(&metadata) {
                        self.presence
                            .lock()
                            .accepts_listing(&metadata, Instant::now())
                    } else {
                        self.confirms_absence(&metadata, &connection).await
                    };
                    if !is_believed {
                        return Err(self.options.labelled(ClusterError::NoTopics { side }));
                    }

                    self.absorb(&metadata, is_for_all_topics);
                    return Ok(Arc::new(metadata));
                }
                // Repeating a Metadata request is harmless, and the next broker may respond.
                Err(error) if error.connection_lost() && tries < REFRESH_TRIES => {
                    debug!(%side, peer = connection.peer(), %error, "metadata asked again");
                }
                Err(source) if self.wants_login(&source) => {
                    return Err(self
                        .options
                        .labelled(ClusterError::ClosedAtOnce { side, source }));
                }
                Err(source) => {
                    return Err(self
                        .options
                        .labelled(ClusterError::Request { side, source }));
                }
            }
        }
    }

    /// Returns whether to trust a `response` that has none of the requested topics, since a
    /// starting broker responds in the same way. If this client knew one of the topics before, it
    /// asks the same broker for all topics. That listing must also lack the topic, and must not
    /// look like that of a starting broker.
    async fn confirms_absence(&self, response: &Metadata, connection: &Connection) -> bool {
        let leaders = Arc::clone(&self.leaders.borrow());
        let was_known = |name: &str| {
            let known = leaders.topics.get(name);
            known.is_some_and(|topic| !topic.partitions.is_empty())
        };
        let mut vanished: Vec<&Arc<str>> = response.topics.keys().collect();
        vanished.retain(|name| response.id_of(name).is_none() && was_known(name));
        if vanished.is_empty() {
            return true;
        }

        let all_topics = metadata_request(Topics::All);
        let Ok(listing) = connection
            .call(&all_topics, self.options.request_timeout)
            .await
        else {
            return false;
        };
        let listing = Metadata::from_response(listing);

        // The broker may have received its topics between the two requests.
        let is_back = |name: &Arc<str>| listing.id_of(name) == Some(leaders.topic_id(name));
        self.presence
            .lock()
            .accepts_listing(&listing, Instant::now())
            && !vanished.into_iter().any(is_back)
    }

    /// Checks that the cluster is alive while one of its connections is throttled. A throttled
    /// connection receives nothing, sometimes for minutes, whether its broker is alive or not.
    /// Brokers throttle each connection separately, so the check uses another one. Never returns.
    async fn probe_while_throttled(&self) {
        let is_of_caller = |key: &Key| key.lane() != PoolLane::Liveness;
        loop {
            self.pool.until_throttled().await;
            sleep(LIVENESS_INTERVAL).await;

            while self.pool.muted().iter().any(is_of_caller) {
                if self.probe_liveness().await {
                    self.sign_of_life.note(Instant::now());
                }
                sleep(LIVENESS_INTERVAL).await;
            }
        }
    }

    async fn probe_liveness(&self) -> bool {
        let Ok(connection) = self.any(PoolLane::Liveness).await else {
            return false;
        };

        let brokers_only = MetadataRequest::default().with_topics(Some(Vec::new()));
        let limit = self.options.request_timeout;
        let (_, response) = self.ask_any(connection, &brokers_only, limit).await;
        response.is_ok()
    }

    /// Converts a connection failure to a `ClusterError`, and records whether the last address that
    /// was tried belongs to another cluster.
    fn note_connect_error(&self, source: ConnectError) -> ClusterError {
        self.presence.lock().note_failure();
        if let ConnectError::AnotherCluster { .. } = source.decisive() {
            self.is_replaced.store(true, Ordering::Relaxed);
        }

        self.options.connect_error(source)
    }

    /// True if the broker probably requires authentication: it closed the connection, we have no
    /// credentials, and the cluster has never responded.
    fn wants_login(&self, error: &RequestError) -> bool {
        let is_closed = matches!(error.lost_reason(), Some(LostReason::ClosedByPeer));
        is_closed && self.options.secured.has_no_login() && self.cluster_id.get().is_none()
    }

    /// Remembers the first id that the cluster gives, and fails for a response with another id.
    fn check_cluster_id(
        &self,
        metadata: &Metadata,
        connection: &Connection,
    ) -> Result<(), ClusterError> {
        let received = metadata.cluster_id.as_ref();
        if let Some(cluster_id) = received {
            self.cluster_id.get_or_init(|| {
                log_first_contact(&self.options, cluster_id, connection);
                Arc::clone(cluster_id)
            });
        }

        let Some(expected) = self.cluster_id.get() else {
            return Ok(());
        };
        if received == Some(expected) {
            return Ok(());
        }

        // The connection leads to another cluster, so nothing more is sent on it.
        connection.close();
        Err(self.options.labelled(ClusterError::AnotherCluster {
            side: self.options.side,
            expected: Arc::clone(expected),
            found: received.map_or_else(|| "none".into(), Arc::clone),
            address: connection.peer().into(),
        }))
    }

    fn absorb(&self, metadata: &Metadata, is_for_all_topics: bool) {
        self.close_unlisted(metadata);
        if is_for_all_topics {
            let is_listed = metadata.topics.contains_key(coordinators::CONSUMER_OFFSETS);
            self.lists_consumer_offsets
                .store(is_listed, Ordering::Relaxed);
        }

        self.leaders.send_if_modified(|leaders| {
            let mut lower = self.lower_epochs.lock();
            for topic in lower.expired(leaders, metadata, Instant::now()) {
                info!(
                    side = %self.options.side, %topic,
                    "leader epochs have decreased, as happens after restoring disks; truemirror \
                     accepts the new values"
                );
                Arc::make_mut(leaders).topics.remove(&topic);
            }

            let changed = leaders.lacks(metadata, is_for_all_topics);
            if changed {
                Arc::make_mut(leaders).absorb(metadata, is_for_all_topics);
            }
            changed
        });

        self.pool.close_moved(|id| {
            let node = metadata.brokers.get(&id)?;
            Some(node.address.clone())
        });
    }
}

/// Refreshes the metadata when a caller requests it, and when it is old. Also probes liveness while
/// connections are throttled.
async fn keep_fresh(inner: Arc<ClusterState>, stop: CancellationToken) {
    let work = async {
        loop {
            tokio::select! {
                () = inner.refresh_requested.notified() => {}
                () = inner.until_stalled() => {}
                () = sleep(inner.options.metadata_max_age) => {}
            }

            let mut failures = 0_u32;
            loop {
                let topics = inner.interest.lock().clone();
                let Err(error) = inner.refresh(Topics::Named(topics)).await else {
                    break;
                };
                failures = failures.saturating_add(1);
                let side = inner.options.side;
                debug!(%side, failures, error = %error, "metadata not refreshed");
                sleep(inner.options.backoff.pause(failures, random())).await;
            }

            sleep(REFRESH_SPACING).await;
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = work => {}
        () = inner.probe_while_throttled() => {}
    }
}
