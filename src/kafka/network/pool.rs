//! The connection pool of one cluster. It keeps one connection for each broker and `Lane` (the
//! purpose of a connection), connects on first use, and reconnects with exponential backoff. The
//! caller supplies the broker's address.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use kafka_protocol::messages::MetadataRequest;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::TaskTracker;
use tracing::debug;
use truemirror_domain::types::BrokerId;
use truemirror_host::random::random;

use crate::network::connect::{Address, Closing, Connect, ConnectError};
use crate::network::connection::{Connection, ConnectionOptions, RequestError};
use crate::network::dial::Secured;
use crate::network::errors::is_connection_refused;
use truemirror_domain::backoff::Backoff;

/// The longest pause after a refused connection. It is short, because such an attempt costs no
/// broker any work, and a failover waits for several failed attempts before it concludes that the
/// source is dead.
const REFUSED_PAUSE: Duration = Duration::from_millis(250);

/// The purpose of a connection. A broker handles the requests of one connection in order, so a long
/// poll, or a Produce that waits for replicas, delays all requests after it. Different kinds of
/// work therefore use different connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Lane {
    /// Reads of metadata, configs and offsets.
    Control,
    /// Changes of configs, ACLs and quotas, for which a broker waits for the controller.
    Changes,
    /// The long polls of one loop of Fetch requests. Each loop has its own number.
    Fetch(u16),
    /// Produce requests. A broker can have several such connections, each with its own number.
    Produce(u16),
    /// Requests that measure how quickly a broker responds.
    Probe,
    /// WriteTxnMarkers requests, whose control records take up the offsets that have no record on
    /// the source. The related requests for end offsets use it too.
    Markers,
    /// Long series of control records, so that they do not delay short ones.
    ManyMarkers,
    /// Reads that compare the source's log with the destination's.
    Compare,
    /// Appends to the state topic, and the related requests.
    State,
    /// The long poll that follows the state topic.
    StateTail,
    /// The applications' groups and transactions. Such a connection has proved which broker it has
    /// reached.
    Groups,
    /// Joining the group of truemirror's own processes, which waits for its other members.
    Group,
    /// Heartbeats to the coordinator of that group, which must continue while we join.
    Heartbeat,
}

/// The lanes that callers name, and those that only the cluster itself chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum PoolLane {
    Named(Lane),
    /// CreateTopics, CreatePartitions and DeleteTopics. Under a `controller_mutation_rate` quota, a
    /// broker throttles their connection, often for a minute.
    Mutations,
    /// Liveness probes while another connection is throttled.
    Liveness,
    /// The offsets of share groups, for which a broker waits for other coordinators.
    ShareGroups,
    /// Requests about share groups that may take long.
    SlowShareGroups,
    /// Additional connections for a burst of offset commits.
    Commits(usize),
    Overlap(OverlapLane),
}

impl PoolLane {
    const fn closing(self) -> Closing {
        match self {
            Self::Overlap(OverlapLane::Batches | OverlapLane::Markers(_)) => Closing::Reset,
            _ => Closing::Graceful,
        }
    }
}

/// The connections for appends that do not wait for the destination's replication. If such a
/// request were delivered late, it could land at the wrong offset. So these connections close with
/// a TCP reset, which drops unsent bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OverlapLane {
    /// Produce requests.
    Batches,
    /// WriteTxnMarkers requests, on one of several numbered connections.
    Markers(u8),
    /// The related requests for log end offsets.
    LogEnds,
}

impl From<Lane> for PoolLane {
    fn from(lane: Lane) -> Self {
        Self::Named(lane)
    }
}

/// The target of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Key {
    /// A broker that metadata names.
    Broker(BrokerId, PoolLane),
    /// The bootstrap server at this position in the configuration.
    Bootstrap(usize, PoolLane),
}

impl Key {
    pub(crate) const fn lane(self) -> PoolLane {
        match self {
            Self::Broker(_, lane) | Self::Bootstrap(_, lane) => lane,
        }
    }
}

#[derive(Debug)]
pub(crate) struct PoolOptions {
    pub(crate) connection: ConnectionOptions,
    pub(crate) secured: Secured,
    pub(crate) setup_timeout: Duration,
    pub(crate) backoff: Backoff,
    /// The id of the cluster, once it is known.
    pub(crate) cluster_id: Arc<OnceLock<Arc<str>>>,
    pub(crate) broker_check: Box<dyn BrokerCheck>,
}

pub(crate) trait BrokerCheck: std::fmt::Debug + Send + Sync {
    /// True if `connection` may be used for the broker `id`.
    fn check(&self, connection: Connection, id: BrokerId, limit: Duration) -> BoxFuture<'_, bool>;
}

/// Asks the broker at the other end which cluster it belongs to.
///
/// # Errors
/// If the broker does not respond.
pub async fn cluster_id_of(
    connection: &Connection,
    timeout: Duration,
) -> Result<Option<Arc<str>>, RequestError> {
    let brokers_only = MetadataRequest::default().with_topics(Some(Vec::new()));
    let response = connection.call(&brokers_only, timeout).await?;
    Ok(response.cluster_id.as_deref().map(Arc::from))
}

/// The state of one connection.
#[derive(Default)]
struct Slot {
    /// The connection, and the address to which it leads.
    established: Mutex<Option<(Address, Connection)>>,
    /// The number of finished attempts. A caller that waited for the attempt of another caller
    /// takes its result.
    attempts: AtomicU64,
    /// The caller that has this lock makes the attempt.
    dialing: tokio::sync::Mutex<Dialing>,
}

/// The outcome of the last attempts at one address.
#[derive(Default)]
struct Dialing {
    address: Option<Address>,
    failures: u32,
    not_before: Option<Instant>,
    last_error: Option<ConnectError>,
}

impl Dialing {
    fn note_success(&mut self) {
        self.failures = 0;
        self.not_before = None;
        self.last_error = None;
    }

    fn note_failure(&mut self, address: &Address, error: &ConnectError, mut backoff: Backoff) {
        if is_connection_refused(error) {
            backoff.cap = backoff.cap.min(REFUSED_PAUSE);
        }

        self.failures = self.failures.saturating_add(1);
        let pause = backoff.pause(self.failures, random());
        self.not_before = Some(Instant::now() + pause);
        self.last_error = Some(error.clone());
        debug!(%address, failures = self.failures, ?pause, %error, "cannot connect");
    }
}

impl Slot {
    /// The connection, if it is usable.
    fn usable(&self) -> Option<Connection> {
        let established = self.established.lock();
        let (_, connection) = established.as_ref()?;
        connection.is_usable().then(|| connection.clone())
    }

    /// Closes the connection if it leads to another address than `address`.
    fn close_unless_at(&self, address: &Address) {
        if let Some((_, connection)) = self.established.lock().take_if(|(at, _)| at != address) {
            debug!(peer = connection.peer(), %address, "broker has moved, connection closed");
            connection.close();
        }
    }
}

pub(crate) struct Pool {
    slots: Mutex<FxHashMap<Key, Arc<Slot>>>,
    connector: Arc<dyn Connect>,
    options: PoolOptions,
    tasks: TaskTracker,
    /// Notified when a broker throttles one of the connections.
    throttled: Arc<Notify>,
}

impl Pool {
    pub(crate) fn new(
        connector: Arc<dyn Connect>,
        options: PoolOptions,
        tasks: TaskTracker,
    ) -> Self {
        Self {
            slots: Mutex::default(),
            connector,
            options,
            tasks,
            throttled: Arc::default(),
        }
    }

    /// Returns the connection of `key` if it is usable. Never connects.
    pub(crate) fn usable(&self, key: Key) -> Option<Connection> {
        let slot = self.slots.lock().get(&key).map(Arc::clone)?;
        slot.usable()
    }

    /// Returns the connection of `key`, and connects if necessary. Concurrent callers share one
    /// attempt. After a failure, the next caller waits for the backoff.
    pub(crate) async fn connection(
        &self,
        key: Key,
        address: &Address,
    ) -> Result<Connection, ConnectError> {
        let slot = Arc::clone(self.slots.lock().entry(key).or_default());
        slot.close_unless_at(address);
        if let Some(connection) = slot.usable() {
            return Ok(connection);
        }

        let attempts_before = slot.attempts.load(Ordering::Acquire);
        let mut dialing = slot.dialing.lock().await;
        if let Some(connection) = slot.usable() {
            return Ok(connection);
        }

        if dialing.address.as_ref() != Some(address) {
            *dialing = Dialing {
                address: Some(address.clone()),
                ..Dialing::default()
            };
        }
        // Another caller has made an attempt while this one waited for the lock.
        if slot.attempts.load(Ordering::Acquire) != attempts_before
            && let Some(error) = &dialing.last_error
        {
            return Err(error.clone());
        }

        if let Some(not_before) = dialing.not_before {
            sleep_until(not_before).await;
        }
        let dialed = self.dial(key, address).await;
        match &dialed {
            Ok(connection) => {
                *slot.established.lock() = Some((address.clone(), connection.clone()));
                dialing.note_success();
            }
            Err(error) => dialing.note_failure(address, error, self.options.backoff),
        }
        slot.attempts.fetch_add(1, Ordering::Release);
        dialed
    }

    #[truemirror_host::boxed]
    async fn dial(&self, key: Key, address: &Address) -> Result<Connection, ConnectError> {
        if self.tasks.is_closed() {
            return Err(ConnectError::Closed);
        }

        let stream = self
            .connector
            .connect(address, key.lane().closing())
            .await?;
        let limit = self.options.setup_timeout;
        let options = self.options.connection.clone();
        let secured = &self.options.secured;
        let connection = secured
            .establish(stream, address, options, &self.tasks, limit)
            .await?;

        self.check_cluster_id(&connection, address).await?;
        let broker_check = &self.options.broker_check;
        if let Key::Broker(id, PoolLane::Named(Lane::Groups)) = key
            && !broker_check.check(connection.clone(), id, limit).await
        {
            connection.close();
            let address = address.clone();
            return Err(ConnectError::AnotherBroker { address, id });
        }

        connection.notify_of_pauses(&self.throttled);
        Ok(connection)
    }

    /// An address that a broker advertises may lead to another cluster, which may have topics of
    /// the same names. So a new connection must report the ID of our cluster, once that is known.
    async fn check_cluster_id(
        &self,
        connection: &Connection,
        address: &Address,
    ) -> Result<(), ConnectError> {
        let Some(expected) = self.options.cluster_id.get() else {
            return Ok(());
        };

        let response = cluster_id_of(connection, self.options.setup_timeout).await;
        let cluster_id = response.map_err(|source| ConnectError::Setup {
            address: address.clone(),
            source,
        })?;
        if cluster_id.as_ref() == Some(expected) {
            return Ok(());
        }

        connection.close();
        Err(ConnectError::AnotherCluster {
            address: address.clone(),
            expected: Arc::clone(expected),
            found: cluster_id.unwrap_or_else(|| "none".into()),
        })
    }

    /// Closes the connections to brokers that have a new address. Another broker may listen at the
    /// old one.
    pub(crate) fn close_moved(&self, address_of: impl Fn(BrokerId) -> Option<Address>) {
        for (key, slot) in self.slots.lock().iter() {
            if let Key::Broker(id, _) = key
                && let Some(address) = address_of(*id)
            {
                slot.close_unless_at(&address);
            }
        }
    }

    /// Closes the connection of `key`, and forgets it.
    pub(crate) fn remove(&self, key: Key) {
        let slot = self.slots.lock().remove(&key);
        if let Some(connection) = slot.and_then(|slot| slot.usable()) {
            connection.close();
        }
    }

    /// Closes the connections to an address. Their requests fail immediately.
    pub(crate) fn close_at(&self, address: &Address) {
        for slot in self.slots.lock().values() {
            if let Some((_, connection)) = slot.established.lock().take_if(|(at, _)| at == address)
            {
                connection.close();
            }
        }
    }

    /// True while a connection is being made, or a request has waited for longer than `limit`.
    pub(crate) fn is_stalled(&self, limit: Duration) -> bool {
        self.slots.lock().values().any(|slot| {
            slot.dialing.try_lock().is_err()
                || slot
                    .usable()
                    .is_some_and(|connection| connection.waited() > limit)
        })
    }

    /// When the longest current throttling of an open connection ends.
    pub(crate) fn throttled_until(&self) -> Option<Instant> {
        self.slots
            .lock()
            .values()
            .filter_map(|slot| slot.usable()?.throttled_until())
            .max()
    }

    /// The open connections that a broker is currently throttling.
    pub(crate) fn muted(&self) -> Vec<Key> {
        let pause_end = |slot: &Slot| slot.usable()?.throttled_until();
        let slots = self.slots.lock();
        let muted = slots.iter().filter(|(_, slot)| pause_end(slot).is_some());
        muted.map(|(key, _)| *key).collect()
    }

    /// Returns once a broker has throttled a connection since the last call.
    pub(crate) async fn until_throttled(&self) {
        self.throttled.notified().await;
    }

    /// Closes every connection.
    pub(crate) fn close(&self) {
        for (_, slot) in self.slots.lock().drain() {
            if let Some((_, connection)) = slot.established.lock().take() {
                connection.close();
            }
        }
    }
}
