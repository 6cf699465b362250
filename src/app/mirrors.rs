//! The mirrors of this process. Each mirror has separate tasks, connections and a stop token, so
//! that it can start, stop or change while the others go on. Must not know where a configuration
//! comes from.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use truemirror_config::{
    Changes, Config, TopicFilter, {self as config},
};
use truemirror_coordinator::{Handle, MirrorWork, Pairing, TopicSelector, Upstream};
use truemirror_domain::address::Address;
use truemirror_domain::append::DRAIN;
use truemirror_domain::assign::STATE_TOPIC;
use truemirror_domain::error_chain::chain;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::late_start::Start;
use truemirror_domain::status::MirrorStatus;
use truemirror_domain::topics::drill::is_of_drill;
use truemirror_failover::forecast::Forecaster;
use truemirror_failover::listing::Lister;
use truemirror_failover::removals::Previews;
use truemirror_failover::switch::Switcher;
use truemirror_failover::write_fence::WriteFence;
use truemirror_failover::{epochs, source_watch};
use truemirror_kafka::cluster::contact::Contact;
use truemirror_kafka::membership::GroupHandle;
use truemirror_kafka::network::dial::Secured;
use truemirror_metrics::Metrics;
use truemirror_mirror::status::cluster_status;
use truemirror_mirror::{
    MirrorParts, {self as mirror},
};
use truemirror_readiness::Inspector;
use truemirror_removal::Settings;
use truemirror_server::ConfiguredMirror;
use truemirror_sync::access::read_only::{
    ReadOnly, {self},
};
use truemirror_sync::access::{acls, quotas, standby_fence};
use truemirror_sync::configs::{ConfigSync, bulk_fill};
use truemirror_sync::groups::{
    LastRound, SwitchRounds, {self},
};
use truemirror_sync::jobs::Jobs;
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_sync::late_starts;
use truemirror_sync::topics::{
    TopicsOptions, {self},
};
use truemirror_takeover::Takeover;

use super::view::MirrorView;
use super::{AppError, cluster, secured, wall_clock_ms};

/// Shared by all mirrors.
pub(super) struct Shared {
    pub(super) metrics: Metrics,
    pub(super) to_destination: Secured,
    pub(super) states: Handle,
    pub(super) group: GroupHandle,
    pub(super) stop: CancellationToken,
}

/// The running mirrors. Other parts see them through [`Mirrors::views`] and [`Mirrors::work`].
pub(super) struct Mirrors {
    shared: Shared,
    /// The active configuration: the mirrors of the last reload, and all other tables from the
    /// start of the process.
    config: Config,
    running: BTreeMap<String, Running>,
    /// Topic filters of earlier configurations of this process. Removing a mirror removes its
    /// filters.
    earlier: BTreeMap<String, Vec<TopicFilter>>,
    tasks: JoinSet<(String, Result<(), AppError>)>,
    views: watch::Sender<Arc<[MirrorView]>>,
    work: watch::Sender<Arc<[MirrorWork]>>,
    /// Memory limit of each mirror.
    memory_share: Arc<AtomicUsize>,
    /// The takeover of the first mirror. All mirrors share its lock, because the process has one
    /// broker id and one port.
    takeover: Option<Takeover>,
}

struct Running {
    stop: CancellationToken,
    view: MirrorView,
    /// The mirror exists since the start of the process, so that its configuration errors end the
    /// process.
    from_start: bool,
}

impl Mirrors {
    /// Starts every mirror of `config`. `compared` has a token for each mirror, which is cancelled
    /// when source and destination are known to be different clusters.
    pub(super) fn start(
        config: Config,
        shared: Shared,
        compared: Vec<CancellationToken>,
    ) -> Result<Self, AppError> {
        let mut mirrors = Self {
            memory_share: Arc::new(share(&config).into()),
            takeover: None,
            running: BTreeMap::new(),
            earlier: BTreeMap::new(),
            tasks: JoinSet::new(),
            views: watch::Sender::new(Arc::default()),
            work: watch::Sender::new(Arc::default()),
            shared,
            config,
        };
        for (mirror, compared) in mirrors.config.mirrors.clone().iter().zip(compared) {
            mirrors.begin(mirror, compared, true)?;
        }
        mirrors.publish();
        Ok(mirrors)
    }

    /// The views of all mirrors, in the order of the configuration.
    pub(super) fn views(&self) -> watch::Receiver<Arc<[MirrorView]>> {
        self.views.subscribe()
    }

    /// The work of all mirrors, for the assignment.
    pub(super) fn work(&self) -> watch::Receiver<Arc<[MirrorWork]>> {
        self.work.subscribe()
    }

    /// Runs until the stop, and then until every mirror has ended. Applies new configurations from
    /// `configs`.
    pub(super) async fn run(mut self, mut configs: mpsc::Receiver<Config>) -> Result<(), AppError> {
        let mut membership = self.shared.group.membership();
        loop {
            self.give_up_orphans();
            tokio::select! {
                // First, because the mirrors end by the same stop.
                biased;
                () = self.shared.stop.cancelled() => break,
                Some(ended) = self.tasks.join_next() => {
                    let (name, outcome) = ended?;
                    self.ended(&name, outcome)?;
                }
                Some(config) = configs.recv() => self.apply(config).await?,
                Ok(()) = membership.changed() => {}
            }
        }
        let mut outcome = Ok(());
        while let Some(ended) = self.tasks.join_next().await {
            let ended = ended.map_err(AppError::Part).and_then(|(_, ended)| ended);
            outcome = outcome.and(ended);
        }
        outcome
    }

    /// Handles a mirror that ended without a stop.
    fn ended(&mut self, name: &str, outcome: Result<(), AppError>) -> Result<(), AppError> {
        let since = self.running.remove(name);
        match outcome {
            Err(reason @ AppError::Topics { .. }) if since.is_some_and(|one| !one.from_start) => {
                error!(mirror = name, error = %chain(&reason), "mirror ended with an error; correct the configuration and reload it");
                self.shared.metrics.remove_mirror(name);
                self.publish();
                Ok(())
            }
            Err(reason) => Err(reason),
            Ok(()) => Err(AppError::EndedEarly),
        }
    }

    /// Applies the mirrors of `new`. Unchanged mirrors go on without a restart.
    async fn apply(&mut self, new: Config) -> Result<(), AppError> {
        let changes = self.config.changes_to(&new);
        let Changes {
            added,
            changed,
            removed,
            at_restart,
        } = &changes;
        if !at_restart.is_empty() {
            warn!(
                tables = ?at_restart,
                "restart the process to apply the changes of these tables"
            );
        }
        if !changes.touch_mirrors() {
            info!("configuration reloaded, no mirror changed");
            return Ok(());
        }
        self.end(removed.iter().chain(changed)).await?;
        if self.shared.stop.is_cancelled() {
            return Ok(());
        }
        self.remember_filters(&changes);
        self.config.take_mirrors(new);
        self.memory_share
            .store(share(&self.config), Ordering::Relaxed);
        for mirror in self.config.mirrors.clone() {
            if !self.running.contains_key(&mirror.name) {
                self.begin(&mirror, CancellationToken::new(), false)?;
            }
        }
        self.publish();
        self.shared
            .group
            .set_config_fingerprint(self.config.fingerprint());
        info!(
            ?added,
            ?changed,
            ?removed,
            mirrors = self.config.mirrors.len(),
            "configuration reloaded"
        );
        Ok(())
    }

    /// Remembers the old topic filters of changed mirrors, because topics that a new filter leaves
    /// out may be stopped. Removing a mirror stops no topics, even if the mirror returns later.
    fn remember_filters(&mut self, changes: &Changes) {
        for name in &changes.removed {
            self.earlier.remove(name);
        }
        for mirror in &self.config.mirrors {
            if changes.changed.contains(&mirror.name) {
                let earlier = self.earlier.entry(mirror.name.clone()).or_default();
                if !earlier.contains(&mirror.topics.filter) {
                    earlier.push(mirror.topics.filter.clone());
                }
            }
        }
    }

    /// Ends mirrors and waits for their last responses.
    async fn end(&mut self, names: impl Iterator<Item = &String>) -> Result<(), AppError> {
        let mut ending = Vec::new();
        for name in names {
            if let Some(one) = self.running.remove(name) {
                one.stop.cancel();
                ending.push(name);
            }
        }
        while !ending.is_empty()
            && let Some(ended) = self.tasks.join_next().await
        {
            let (name, outcome) = ended?;
            if let Some(at) = ending.iter().position(|ending| **ending == name) {
                ending.swap_remove(at);
                self.shared.metrics.remove_mirror(&name);
            } else if !self.shared.stop.is_cancelled() {
                self.ended(&name, outcome)?;
            }
        }
        Ok(())
    }

    fn publish(&self) {
        let views = self.config.mirrors.iter();
        let views = views.filter_map(|mirror| self.running.get(&mirror.name));
        let views: Arc<[MirrorView]> = views.map(|one| one.view.clone()).collect();
        self.work
            .send_replace(views.iter().map(MirrorView::work).collect());
        self.views.send_replace(views);
    }

    /// Releases revoked partitions that belong to no mirror of this process any more.
    fn give_up_orphans(&self) {
        let now = Arc::clone(&self.shared.group.membership().borrow());
        let views = self.views.borrow();
        let ours = |topic: &str| {
            views.iter().any(|view| {
                view.configured.filter.matches(topic)
                    || view.topics.borrow().topics.contains_key(topic)
            })
        };
        let orphans = now
            .revoking
            .iter()
            .filter(|tp| &*tp.topic != STATE_TOPIC && !ours(&tp.topic));
        self.shared.group.given_up(now.round, orphans);
    }

    /// Starts the tasks of a mirror: topics, data path and sync jobs.
    fn begin(
        &mut self,
        mirror: &config::Mirror,
        compared: CancellationToken,
        from_start: bool,
    ) -> Result<(), AppError> {
        let config = &self.config;
        let Shared {
            metrics,
            to_destination,
            states,
            group,
            stop,
        } = &self.shared;
        let stop = stop.child_token();
        let connection = &config.destination.connection;
        let cluster = |side, servers: &[Address], secured: &Secured| {
            cluster(config, &mirror.name, side, servers, secured)
        };
        let whose = format!("source of {}", mirror.name);
        let to_source = secured(&mirror.source.security, &whose, connection, metrics)
            .with_prefix(&mirror.topics.filter.prefix);
        let source = cluster(Side::Source, &mirror.source.bootstrap_servers, &to_source)?;
        let servers = &config.destination.bootstrap_servers;
        let destination = cluster(Side::Destination, servers, to_destination)?;
        states.model().show_late_starts(&source, &destination);
        let source_contact = Arc::new(Contact::new(&mirror.name, Side::Source));
        let destination_contact = Arc::new(Contact::new(&mirror.name, Side::Destination));
        let (sets, topics) = watch::channel(Arc::default());
        // One entry per topic in comparison. If the queue is full, the mirror retries.
        let (hold, hold_wanted) = mpsc::channel(256);
        let servers = mirror.source.bootstrap_servers.iter();
        let source_bootstrap: Vec<String> = servers.map(Address::to_string).collect();
        let first = MirrorStatus {
            name: mirror.name.clone(),
            source: cluster_status(source_bootstrap.clone(), None, source_contact.view()),
            ..MirrorStatus::default()
        };
        let (status, shown) = watch::channel(Arc::new(first));
        let jobs = Arc::new(Jobs::new(
            mirror.name.as_str().into(),
            metrics.clone(),
            wall_clock_ms,
        ));
        let context = MirrorContext {
            mirror: mirror.name.as_str().into(),
            source: source.clone(),
            destination: destination.clone(),
            source_contact: Arc::clone(&source_contact),
            destination_contact: Arc::clone(&destination_contact),
            source_cluster_id: mirror.source.cluster_id.as_deref().map(Arc::from),
            topics: topics.clone(),
            states: states.clone(),
            metrics: metrics.clone(),
            jobs: Arc::clone(&jobs),
            refresh_interval: mirror.metadata_refresh_interval,
            request_timeout: connection.request_timeout,
            wall_clock_ms,
            stop: stop.clone(),
        };
        let copied_groups = mirror.groups.sync.then(|| mirror.groups.filter.clone());
        let upstream = Upstream::default();
        let selector = TopicSelector::new(&mirror.name, &mirror.topics.filter)
            .with_origins(&upstream, &destination);
        let lister = Lister {
            context: context.clone(),
            selector: selector.clone(),
            on_divergence: mirror.policy.on_divergence,
        };
        // A drill copies the table of its mirror, but runs in one direction.
        let pairing = match is_of_drill(&mirror.name) {
            true => None,
            false => Pairing::of(
                config,
                mirror,
                [&source, &destination],
                states.model(),
                &upstream,
            ),
        };
        states.set_pairing(&mirror.name, pairing);
        let write_fence = WriteFence::new(context.clone(), upstream.clone());
        let configs = ConfigSync {
            context: context.clone(),
            exclude: mirror.topics.config_exclude.clone(),
            hold: hold.clone(),
            upstream: upstream.clone(),
        };
        let takeover = config.destination.takeover.as_ref();
        let takeover = takeover.map(|table| Takeover::new(destination.clone(), table, connection));
        let takeover = takeover.map(|own| {
            let first = self.takeover.get_or_insert_with(|| own.clone());
            own.sharing_broker_id(first)
        });
        let (switch_rounds, for_switches) = SwitchRounds::channel();
        let switcher = Switcher {
            lister: lister.clone(),
            configs: configs.clone(),
            groups: mirror.groups.sync.then_some(switch_rounds),
            group_filter: mirror.groups.filter.clone(),
            fence: write_fence.clone(),
        };
        let view = MirrorView {
            inspector: Arc::new(Inspector::new(
                config,
                mirror,
                [&source, &destination],
                (states.model(), &upstream),
                states.pairing(&mirror.name),
            )),
            switcher: switcher.clone(),
            previews: Previews {
                context: context.clone(),
                settings: Arc::new(Settings::of(mirror, connection.request_timeout)),
                state_topic: config.state.topic.as_str().into(),
                takeover: takeover.clone(),
            },
            topics: topics.clone(),
            status: shown,
            configured: ConfiguredMirror {
                name: mirror.name.as_str().into(),
                filter: mirror.topics.filter.clone(),
                source_bootstrap: source_bootstrap.join(",").into(),
            },
            source_contact: Arc::clone(&source_contact),
            destination_contact,
            destination: destination.clone(),
            jobs,
            forecaster: Forecaster::listing(
                lister.clone(),
                copied_groups.clone(),
                mirror.fetch.max_wait,
            ),
            lister,
            configs: configs.clone(),
            write_fence: write_fence.clone(),
        };
        let (last_round, last_rounds) = LastRound::channel();
        let read_only = Arc::new(ReadOnly::new(context.clone(), mirror.read_only));
        let options = TopicsOptions {
            filter: mirror.topics.filter.clone(),
            earlier: self.earlier.get(&mirror.name).cloned().unwrap_or_default(),
            config_exclude: mirror.topics.config_exclude.clone(),
            replication_factor: mirror.topics.replication_factor,
            on_divergence: mirror.policy.on_divergence,
            rescue: mirror.policy.rescue,
            prefix_limit: mirror.fill.longest_prefix(),
            state_topic: config.state.topic.as_str().into(),
            fingerprint: mirror.fingerprint(),
            compared: compared.clone(),
            last_round: mirror.groups.sync.then_some(last_round),
            read_only: Arc::clone(&read_only),
            takeover: takeover.clone(),
        };
        let interval = mirror.groups.interval;
        let mut sync_jobs = vec![groups::run(
            context.clone(),
            copied_groups.clone(),
            interval,
            last_rounds,
            for_switches,
        )];
        sync_jobs.extend(
            copied_groups.map(|filter| groups::configs::run(context.clone(), filter, interval)),
        );
        let is_fenced = mirror.policy.fence_standby;
        sync_jobs.extend(states.pairing(&mirror.name).map(|pairing| {
            standby_fence::run(context.clone(), pairing, Arc::clone(&read_only), is_fenced)
        }));
        sync_jobs.extend([
            configs.run(),
            bulk_fill::run(context.clone()),
            switcher.run(),
            epochs::run(context.clone()),
            // Runs also with read_only = "detect", to remove ACLs of an earlier configuration.
            read_only::run(read_only),
            write_fence.run(),
            source_watch::run(context.clone(), selector, upstream.clone()),
        ]);
        let start = mirror.topics.start;
        if start != Start::Earliest {
            sync_jobs.push(late_starts::run(context.clone(), start));
        }
        if !mirror.acls.filter.is_empty() {
            sync_jobs.push(acls::run(
                context.clone(),
                mirror.acls.filter.clone(),
                upstream.clone(),
            ));
        }
        if mirror.quotas.sync {
            sync_jobs.push(quotas::run(
                context.clone(),
                connection.client_id.as_str().into(),
            ));
        } else {
            sync_jobs.push(quotas::withdraw_claims(context.clone()));
        }
        let on_unselected = mirror.topics.on_unselected;
        let preparing = topics::run(
            context,
            options,
            upstream.clone(),
            on_unselected,
            sets,
            hold_wanted,
        );
        let parts = MirrorParts {
            config: mirror.clone(),
            memory_bytes: Arc::clone(&self.memory_share),
            verify: config.verify,
            request_timeout: connection.request_timeout,
            source: source.clone(),
            destination: destination.clone(),
            source_contact,
            topics,
            hold,
            status,
            metrics: metrics.clone(),
            wall_clock_ms,
            states: states.clone(),
            group: group.clone(),
            unfenced_wait: config.group.session_timeout + DRAIN,
            takeover,
            stop: stop.clone(),
        };
        let copying = mirror::run(parts, upstream);
        let name = mirror.name.clone();
        let ended = stop.clone();
        self.tasks.spawn(async move {
            let outcome = all(preparing, copying, sync_jobs, &name, &ended).await;
            source.close().await;
            destination.close().await;
            if outcome.is_ok() {
                // The state topic must not wait for a mirror that has ended.
                compared.cancel();
            }
            (name, outcome)
        });
        let running = Running {
            stop,
            view,
            from_start,
        };
        self.running.insert(mirror.name.clone(), running);
        Ok(())
    }
}

/// Runs the tasks of a mirror. When one task ends, the others stop.
async fn all(
    preparing: impl Future<Output = Result<(), topics::TopicsError>> + Send + 'static,
    copying: impl Future<Output = ()> + Send + 'static,
    sync_jobs: Vec<BoxFuture<'static, ()>>,
    name: &str,
    stop: &CancellationToken,
) -> Result<(), AppError> {
    let mut tasks: JoinSet<Result<(), topics::TopicsError>> = JoinSet::new();
    tasks.spawn(preparing);
    tasks.spawn(copying.map(Ok));
    for job in sync_jobs {
        tasks.spawn(job.map(Ok));
    }
    let mut outcome = Ok(());
    while let Some(ended) = tasks.join_next().await {
        stop.cancel();
        let ended = ended.map_err(AppError::Part).and_then(|ended| {
            ended.map_err(|source| AppError::Topics {
                mirror: name.to_owned(),
                source,
            })
        });
        outcome = outcome.and(ended);
    }
    outcome
}

fn share(config: &Config) -> usize {
    config.limits.memory_bytes / config.mirrors.len().max(1)
}
