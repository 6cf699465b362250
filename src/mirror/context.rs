//! `MirrorParts` is everything that a mirror needs to run: its configuration, both clusters, and
//! its channels to the rest of the process. `Context` adds the current facts, such as topics and
//! ownership, and is shared read-only with all components of the mirror.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use prometheus::IntCounterVec;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use truemirror_config as config;
use truemirror_coordinator::{Handle, Upstream};
use truemirror_domain::side::Side;
use truemirror_domain::status::MirrorStatus;
use truemirror_domain::throughput::fetch_sessions::SessionRules;
use truemirror_domain::topics::desired::{TopicGate, TopicSet};
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::cluster::contact::Contact;
use truemirror_kafka::membership::GroupHandle;
use truemirror_metrics::Metrics;
use truemirror_takeover::Takeover;

use super::observer::ObserverRequests;
use super::ownership::{Members, Ownership};
use super::share_groups::SharedTopics;
use super::timed_cluster::TimedCluster;

/// The configuration of one mirror, and its connections to other parts of the process.
pub struct MirrorParts {
    /// The mirror's `[[mirror]]` section in the configuration file.
    pub config: config::Mirror,
    /// The maximum size of the records that the mirror keeps in memory. It shrinks when there are
    /// more mirrors.
    pub memory_bytes: Arc<AtomicUsize>,
    /// How copies are compared with the source.
    pub verify: config::Verify,
    /// Which partitions are fetched in sessions that wait longer.
    pub fetch_sessions: SessionRules,
    /// Time limit of one request to either side.
    pub request_timeout: Duration,
    /// The cluster that records are copied from.
    pub source: Cluster,
    /// The cluster that records are copied to.
    pub destination: Cluster,
    /// Tracks whether the source is reachable.
    pub source_contact: Arc<Contact>,
    /// The topics to mirror. The `sync` job creates and configures them on the destination, and
    /// publishes them here.
    pub topics: watch::Receiver<Arc<TopicSet>>,
    /// Asks `sync` to apply the config overrides of a topic.
    pub hold: mpsc::Sender<Arc<str>>,
    /// Publishes the status of the partitions.
    pub status: watch::Sender<Arc<MirrorStatus>>,
    /// Requests from other tasks for facts that only this mirror knows, such as the lag of its
    /// partitions in time.
    pub observer_requests: ObserverRequests,
    /// Metrics of the process.
    pub metrics: Metrics,
    /// The wall clock, in milliseconds since 1970.
    pub wall_clock_ms: fn() -> i64,
    /// The states of the partitions in the state topic.
    pub states: Handle,
    /// The state topic on the source, if it has one.
    pub upstream: Upstream,
    /// The group through which the truemirror processes share partitions. It tells which partitions
    /// are assigned to this process.
    pub group: GroupHandle,
    /// Stopping a partition can require an epoch barrier. If the destination rejects the barrier,
    /// the partition waits this long instead. After this time, a process that mirrored it earlier
    /// and has missed that it was stopped no longer appends.
    pub wait_without_barrier: Duration,
    /// Joins the destination cluster as a broker, to lead partitions and skip their empty offsets.
    /// `None` without `[destination.takeover]`.
    pub takeover: Option<Takeover>,
    /// Ends the mirror.
    pub stop: CancellationToken,
}

/// The parts of a mirror, and the current facts. Components receive a shared reference, so only the
/// mirror's event loop changes it.
pub(crate) struct Context {
    pub(crate) name: Arc<str>,
    pub(crate) parts: MirrorParts,
    pub(crate) topics: Arc<TopicSet>,
    pub(crate) ownership: Ownership,
    pub(crate) members: Members,
    /// The topics that share groups consume. Their batches must not be merged.
    pub(crate) shared_topics: SharedTopics,
    /// How long the destination remembers an idle producer (`producer.id.expiration.ms`). No
    /// partition starts before it is known.
    pub(crate) producer_expiration: Option<Duration>,
    pub(crate) started_at: Instant,
    /// The mirror is shutting down, and only awaits its last responses.
    pub(crate) is_ending: bool,
}

impl Context {
    pub(crate) fn new(parts: MirrorParts) -> Self {
        Self {
            name: parts.config.name.as_str().into(),
            topics: Arc::default(),
            ownership: Ownership::new(parts.group.clone()),
            members: Members::default(),
            shared_topics: SharedTopics::default(),
            producer_expiration: None,
            started_at: Instant::now(),
            is_ending: false,
            parts,
        }
    }

    pub(crate) fn source(&self) -> TimedCluster {
        self.cluster(Side::Source)
    }

    pub(crate) fn destination(&self) -> TimedCluster {
        self.cluster(Side::Destination)
    }

    pub(crate) fn cluster(&self, side: Side) -> TimedCluster {
        let cluster = match side {
            Side::Source => &self.parts.source,
            Side::Destination => &self.parts.destination,
        };
        TimedCluster {
            cluster: cluster.clone(),
            timeout: self.parts.request_timeout,
        }
    }

    /// Whether `sync` has prepared the topic. `None` if the mirror does not have the topic.
    pub(crate) fn gate(&self, topic: &str) -> Option<&TopicGate> {
        self.topics.topics.get(topic).map(|entry| &entry.gate)
    }

    /// True if several batches of the source topic may become one batch.
    pub(crate) fn may_join(&self, topic: &str) -> bool {
        !self.parts.config.topics.is_excluded_from_joins(topic)
            && !self.shared_topics.may_have(topic)
    }

    /// Raises a counter whose labels are the mirror and `label`.
    pub(crate) fn count(&self, counter: &IntCounterVec, label: &str) {
        counter.with_label_values(&[&*self.name, label]).inc();
    }
}
