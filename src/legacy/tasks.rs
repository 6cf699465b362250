//! Keeps the released Rust API working: entry points for the daemon and its tasks, which mirror
//! records, topics, configs, ACLs and consumer offsets. Each wrapper takes the released
//! configuration types, and supplies defaults for the arguments that were added later.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use truemirror_app::AppError;
use truemirror_config::{Groups, OnUnselected, TopicFilter, Verify};
use truemirror_coordinator::{Handle, TopicSelector, Upstream};
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::status::MirrorStatus;
use truemirror_domain::throughput::fetch_sessions::SessionRules;
use truemirror_domain::topics::desired::TopicSet;
use truemirror_failover::listing::Lister;
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::cluster::contact::Contact;
use truemirror_kafka::membership::GroupHandle;
use truemirror_metrics::Metrics;
use truemirror_mirror::observer::ObserverRequests;
use truemirror_sync::access::fences::StandbyFences;
use truemirror_sync::groups::{self, LastRound, SwitchRounds};
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_sync::topics::{self, TopicsError};

use super::config::filters::{AclFilter, NameFilter, NamePatterns};
use super::config::tables::{Config, Mirror};
use super::takeover::Takeover;
use crate::domain::forecast::{Forecast, StopTime};

/// Runs the daemon until SIGTERM or SIGINT. Reloads the mirrors from `path` on SIGHUP and when the
/// file changes. Settings for which [`Config`] has no field come from this file, or else from the
/// text that `config` was read from.
pub async fn run_daemon(config: Config, path: &Path) -> Result<(), AppError> {
    truemirror_app::run(config.into_daemon_config(path), path.to_owned()).await
}

/// The configuration of one mirror, and its connections to other parts of the process.
pub struct MirrorParts {
    /// The mirror's section of the configuration.
    pub config: Mirror,
    /// The maximum size of the records that the mirror holds. It shrinks when there are more
    /// mirrors.
    pub memory_bytes: Arc<AtomicUsize>,
    /// How copies are compared with the source.
    pub verify: Verify,
    /// Time limit of one request to either side.
    pub request_timeout: Duration,
    /// The cluster that records are copied from.
    pub source: Cluster,
    /// The cluster that records are copied to.
    pub destination: Cluster,
    /// The source's health.
    pub source_contact: Arc<Contact>,
    /// The topics to mirror, as `sync` prepares them.
    pub topics: watch::Receiver<Arc<TopicSet>>,
    /// Asks `sync` to apply the config overrides of a mirrored topic.
    pub hold: mpsc::Sender<Arc<str>>,
    /// Publishes the status of the partitions.
    pub status: watch::Sender<Arc<MirrorStatus>>,
    /// Metrics of the process.
    pub metrics: Metrics,
    /// The wall clock, in milliseconds since 1970.
    pub wall_clock_ms: fn() -> i64,
    /// The states of the partitions in the state topic.
    pub states: Handle,
    /// Tells which partitions this process owns.
    pub group: GroupHandle,
    /// How long a stop waits if the destination rejects the epoch barrier. After this time, a
    /// former owner of the partition that missed the stop no longer appends.
    pub unfenced_wait: Duration,
    /// Leads partitions of the destination as a broker; `None` without `[destination.takeover]`.
    pub takeover: Option<Takeover>,
    /// Ends the mirror.
    pub stop: CancellationToken,
}

impl fmt::Debug for MirrorParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MirrorParts")
            .field("name", &self.config.name)
            .finish_non_exhaustive()
    }
}

/// Copies the partitions of this process until the mirror stops.
pub async fn run_mirror(parts: MirrorParts) {
    let parts = truemirror_mirror::MirrorParts {
        // Starting at a later offset (`topics.start`) needs a job that only the daemon runs.
        config: parts.config.without_later_keys(),
        memory_bytes: parts.memory_bytes,
        verify: parts.verify,
        fetch_sessions: SessionRules::default(),
        request_timeout: parts.request_timeout,
        source: parts.source,
        destination: parts.destination,
        source_contact: parts.source_contact,
        topics: parts.topics,
        hold: parts.hold,
        status: parts.status,
        observer_requests: ObserverRequests::default(),
        metrics: parts.metrics,
        wall_clock_ms: parts.wall_clock_ms,
        states: parts.states,
        group: parts.group,
        unfenced_wait: parts.unfenced_wait,
        takeover: parts.takeover.map(|takeover| takeover.0),
        stop: parts.stop,
    };

    truemirror_mirror::run(parts, Upstream::default()).await;
}

/// The settings for the topics of one mirror.
#[derive(Clone, Debug)]
pub struct TopicsOptions {
    /// Which topics are mirrored.
    pub filter: NameFilter,
    /// The filters of earlier configurations. Topics that only these include are stopped.
    pub earlier: Vec<NameFilter>,
    /// Topic configs that are not copied.
    pub config_exclude: NamePatterns,
    /// The replication factor of created topics; -1: the destination's default.
    pub replication_factor: i16,
    /// The policy for a destination topic that differs from its source.
    pub on_divergence: OnDivergence,
    /// Saves the records that only the destination has, before a topic is deleted.
    pub rescue: bool,
    /// The maximum number of offsets to fill before a log that starts above 0.
    pub prefix_limit: i64,
    /// The name of the state topic. The source has one too if it is the destination of other
    /// mirrors.
    pub state_topic: Arc<str>,
    /// Identifies the mirror's settings: a process warns if the mirror's coordinator has others.
    pub fingerprint: i64,
    /// Cancelled after the first attempt to list both clusters, unless they are the same cluster.
    /// Until then nothing is created anywhere.
    pub compared: CancellationToken,
    /// Syncs committed offsets a last time before other clients may write to a stopped topic.
    /// Absent if groups are not synced.
    pub last_round: Option<LastRound>,
    /// Removes the ACL that denies writes to a stopped topic.
    pub read_only: Arc<StandbyFences>,
    /// Truncates logs. Absent without `[destination.takeover]`.
    pub takeover: Option<Takeover>,
}

/// Prepares the topics of one mirror until the mirror stops. Publishes every change through `sets`.
/// Applies the config overrides of each topic that is received from `hold_wanted`.
pub async fn run_topics(
    context: MirrorContext,
    options: TopicsOptions,
    sets: watch::Sender<Arc<TopicSet>>,
    hold_wanted: mpsc::Receiver<Arc<str>>,
) -> Result<(), TopicsError> {
    let options = topics::TopicsOptions {
        filter: options.filter.into(),
        earlier: options.earlier.into_iter().map(Into::into).collect(),
        config_exclude: options.config_exclude.into(),
        replication_factor: options.replication_factor,
        on_divergence: options.on_divergence,
        rescue: options.rescue,
        keep_deleted: None,
        prefix_limit: options.prefix_limit,
        state_topic: options.state_topic,
        fingerprint: options.fingerprint,
        compared: options.compared,
        last_round: options.last_round,
        fences: options.read_only,
        takeover: options.takeover.map(|takeover| takeover.0),
    };

    topics::run(
        context,
        options,
        Upstream::default(),
        OnUnselected::default(),
        sets,
        hold_wanted,
    )
    .await
}

/// Copies the configs of topics, except those of `exclude`, until the mirror stops.
pub async fn run_configs(
    context: MirrorContext,
    exclude: NamePatterns,
    hold: mpsc::Sender<Arc<str>>,
) {
    let configs = truemirror_sync::configs::ConfigSync {
        context,
        exclude: exclude.into(),
        hold,
        upstream: Upstream::default(),
    };
    configs.run().await;
}

/// Syncs the ACLs that match `filter` until the mirror stops.
pub async fn run_acls(context: MirrorContext, filter: AclFilter) {
    truemirror_sync::access::acls::run(context, filter.into(), Upstream::default()).await;
}

/// Syncs the committed offsets of the groups that match `filter` until the mirror stops.
pub async fn run_groups(
    context: MirrorContext,
    filter: NameFilter,
    interval: Duration,
    wanted: mpsc::Receiver<(Arc<str>, oneshot::Sender<()>)>,
) {
    let (_, switch_rounds) = SwitchRounds::channel();
    let settings = Groups {
        sync: true,
        filter: filter.into(),
        interval,
        is_interval_fixed: true,
        max_wait: Groups::DEFAULT_MAX_WAIT,
    };
    let upstream = Upstream::default();
    groups::run(context, upstream, settings, wanted, switch_rounds).await;
}

/// Estimates what a failover of one mirror would lose. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Forecaster(truemirror_failover::forecast::Forecaster);

impl Forecaster {
    /// `groups` selects the consumer groups whose offsets are copied. `long_poll` is
    /// `mirror.fetch.max_wait`.
    pub fn new(context: MirrorContext, groups: Option<NameFilter>, long_poll: Duration) -> Self {
        let lister = Lister {
            selector: TopicSelector::new(&context.mirror, &TopicFilter::default()),
            context,
            on_divergence: OnDivergence::Fail,
        };

        let groups = groups.map(Into::into);
        Self(truemirror_failover::forecast::Forecaster::new(
            lister, groups, long_poll,
        ))
    }

    /// The estimated time of a stop of all topics. Sends no request.
    pub fn stop_time(&self) -> StopTime {
        self.0.stop_time()
    }

    /// Reads both clusters. Takes less than 30 s, even if a cluster is unreachable.
    pub async fn forecast(&self) -> Forecast {
        self.0.forecast().await
    }
}
