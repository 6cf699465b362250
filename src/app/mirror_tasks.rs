//! Builds and runs the tasks of a single mirror: topic preparation, record replication (the data
//! path), and the background jobs for consumer offsets, configs, ACLs, quotas and failover. It
//! knows nothing about the other mirrors of the process.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use truemirror_config::{Config, Mirror, NameFilter, TopicFilter};
use truemirror_coordinator::{Handle, Pairing, TopicSelector, Upstream};
use truemirror_domain::address::Address;
use truemirror_domain::append::DRAIN;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::late_start::Start;
use truemirror_domain::status::MirrorStatus;
use truemirror_domain::throughput::fetch_sessions::SessionRules;
use truemirror_domain::topics::desired::TopicSet;
use truemirror_domain::topics::drill::is_of_drill;
use truemirror_failover::epochs::EpochRaiser;
use truemirror_failover::forecast::Forecaster;
use truemirror_failover::listing::Lister;
use truemirror_failover::producer_ids;
use truemirror_failover::removals::Previews;
use truemirror_failover::switch::{Preparations, Switcher};
use truemirror_failover::write_fence::WriteFence;
use truemirror_failover::{results, source_watch};
use truemirror_host::wall_clock_ms;
use truemirror_kafka::cluster::contact::Contact;
use truemirror_kafka::membership::GroupHandle;
use truemirror_kafka::network::dial::Secured;
use truemirror_metrics::Metrics;
use truemirror_mirror::MirrorParts;
use truemirror_mirror::observer::{Observer, ObserverRequests};
use truemirror_mirror::status::cluster_status;
use truemirror_readiness::Inspector;
use truemirror_removal::Settings;
use truemirror_server::{ConfiguredMirror, RunningMirror};
use truemirror_sync::access::fences::{self, StandbyFences};
use truemirror_sync::access::{acls, quotas};
use truemirror_sync::configs::{ConfigSync, bulk_fill};
use truemirror_sync::finishing;
use truemirror_sync::groups::{self, LastRound, SwitchRounds};
use truemirror_sync::jobs::Jobs;
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_sync::topics::{self, TopicsError, TopicsOptions};
use truemirror_sync::{late_starts, selection_note};
use truemirror_takeover::Takeover;

use crate::connections::{new_cluster, secured};
use crate::error::AppError;
use crate::followers::Followers;
use crate::other_processes::OtherProcesses;
use crate::owners::Owners;
use crate::view::MirrorView;

/// The process-wide components that all mirrors share.
pub(super) struct ProcessParts {
    pub(super) others: OtherProcesses,
    pub(super) metrics: Metrics,
    pub(super) to_destination: Secured,
    pub(super) states: Handle,
    pub(super) group: GroupHandle,
    pub(super) stop: CancellationToken,
}

/// Everything that is needed to build one mirror.
pub(super) struct MirrorBuilder<'a> {
    pub(super) config: &'a Config,
    pub(super) mirror: &'a Mirror,
    pub(super) process: &'a ProcessParts,
    /// The topic filters of earlier configurations of this mirror.
    pub(super) earlier_filters: Vec<TopicFilter>,
    pub(super) memory_share: Arc<AtomicUsize>,
    /// Cancelled when source and destination are known to be different clusters.
    pub(super) clusters_differ: CancellationToken,
    /// The takeover client of the process's first mirror. Later mirrors share its lock, because a
    /// process can register as only one broker at a time.
    pub(super) first_takeover: &'a mut Option<Takeover>,
}

/// The tasks of a mirror, before they run.
pub(super) struct MirrorTasks {
    context: MirrorContext,
    preparing: BoxFuture<'static, Result<(), TopicsError>>,
    copying: BoxFuture<'static, ()>,
    jobs: Vec<BoxFuture<'static, ()>>,
    clusters_differ: CancellationToken,
}

impl MirrorBuilder<'_> {
    pub(super) fn build(mut self) -> Result<(MirrorView, MirrorTasks), AppError> {
        let mirror = self.mirror;
        let (sets, topics) = watch::channel(Arc::default());
        let context = self.context(topics)?;
        self.set_pairing(&context);
        let takeover = self.takeover(&context);

        // On this channel, the data path asks for the config overrides of a mirrored topic to be
        // applied. It needs one entry per topic whose logs are being compared. If the queue is
        // full, the data path retries.
        let (hold, hold_requests) = mpsc::channel(256);
        let configs = ConfigSync {
            context: context.clone(),
            exclude: mirror.topics.config_exclude.clone(),
            hold: hold.clone(),
            synced: Arc::default(),
        };
        let (status, shown_status) = watch::channel(Arc::new(self.first_status(&context)));
        let (switch_rounds, switch_requests) = SwitchRounds::channel();
        let (observer, observer_requests) = Observer::channel();
        let view = self.view(
            configs,
            switch_rounds,
            shown_status,
            observer,
            takeover.clone(),
        );

        let (last_round, last_round_requests) = LastRound::channel();
        let fences = Arc::new(self.fences(&context));
        let mut jobs = vec![groups::run(
            context.clone(),
            mirror.groups.clone(),
            last_round_requests,
            switch_requests,
        )];
        jobs.extend(self.other_jobs(&view, Arc::clone(&fences)));

        let options = self.topics_options(last_round, fences, takeover.clone());

        let preparing = topics::run(context.clone(), options, sets, hold_requests);

        let parts = self.data_path_parts(&context, hold, status, observer_requests, takeover);
        let copying = truemirror_mirror::run(parts);

        let tasks = MirrorTasks {
            context,
            preparing,
            copying,
            jobs,
            clusters_differ: self.clusters_differ,
        };
        Ok((view, tasks))
    }

    /// Builds the context that the tasks of the mirror share. Each mirror has its own connections
    /// to both clusters, and its own cancellation token.
    fn context(&self, topics: watch::Receiver<Arc<TopicSet>>) -> Result<MirrorContext, AppError> {
        let Self {
            config,
            mirror,
            process,
            ..
        } = *self;
        let name = mirror.name.as_str();
        let connection = &config.destination.connection;
        let stop = process.stop.child_token();

        let whose = format!("source of {name}");
        let to_source = secured(
            &mirror.source.security,
            &whose,
            connection,
            &process.metrics,
        )
        .with_label(mirror.source.name.as_deref(), &mirror.source.security)
        .with_prefix(&mirror.topics.filter.prefix);
        let servers = &mirror.source.bootstrap_servers;
        let source = new_cluster(config, name, Side::Source, servers, &to_source)?;

        let servers = &config.destination.bootstrap_servers;
        let destination = new_cluster(
            config,
            name,
            Side::Destination,
            servers,
            &process.to_destination,
        )?;
        process
            .states
            .model()
            .show_late_starts(&source, &destination);

        Ok(MirrorContext {
            mirror: name.into(),
            source_contact: Arc::new(Contact::of(name, &source)),
            destination_contact: Arc::new(Contact::of(name, &destination)),
            source,
            destination,
            source_cluster_id: mirror.source.cluster_id.as_deref().map(Arc::from),
            topics,
            states: process.states.clone(),
            upstream: Upstream::default(),
            known_logs: Default::default(),
            metrics: process.metrics.clone(),
            jobs: Arc::new(Jobs::new(
                name.into(),
                process.metrics.clone(),
                wall_clock_ms,
            )),
            refresh_interval: mirror.metadata_refresh_interval,
            request_timeout: connection.request_timeout,
            wall_clock_ms,
            stop,
        })
    }

    fn set_pairing(&self, context: &MirrorContext) {
        // A drill (a failover rehearsal) copies the settings of its mirror, but runs in one
        // direction only. So it is not linked to a mirror in the opposite direction.
        let pairing = if is_of_drill(&self.mirror.name) {
            None
        } else {
            let clusters = BySide {
                source: &context.source,
                destination: &context.destination,
            };
            Pairing::of(
                self.config,
                self.mirror,
                clusters,
                context.states.model(),
                &context.upstream,
            )
        };
        context.states.set_pairing(&self.mirror.name, pairing);
    }

    fn takeover(&mut self, context: &MirrorContext) -> Option<Takeover> {
        let destination = &self.config.destination;
        let table = destination.takeover.as_ref()?;
        let takeover = Takeover::new(context.destination.clone(), table, &destination.connection);

        let first = self.first_takeover.get_or_insert_with(|| takeover.clone());
        Some(takeover.sharing_broker_id(first))
    }

    fn source_servers(&self) -> Vec<String> {
        let servers = self.mirror.source.bootstrap_servers.iter();
        servers.map(Address::to_string).collect()
    }

    /// Returns the filter for the groups whose offsets are synced, or `None` if consumer offset
    /// sync is disabled.
    fn copied_groups(&self) -> Option<NameFilter> {
        let groups = &self.mirror.groups;
        groups.sync.then(|| groups.filter.clone())
    }

    /// The status until the data path publishes one.
    fn first_status(&self, context: &MirrorContext) -> MirrorStatus {
        MirrorStatus {
            name: self.mirror.name.clone(),
            source: cluster_status(self.source_servers(), None, context.source_contact.view()),
            ..MirrorStatus::default()
        }
    }

    fn view(
        &self,
        configs: ConfigSync,
        switch_rounds: SwitchRounds,
        status: watch::Receiver<Arc<MirrorStatus>>,
        observer: Observer,
        takeover: Option<Takeover>,
    ) -> MirrorView {
        let Self { config, mirror, .. } = *self;
        let context = &configs.context;

        let selector = TopicSelector::new(&mirror.name, &mirror.topics.filter)
            .with_states(context.states.model())
            .with_origins(&context.upstream, &context.destination);
        let lister = Lister {
            context: context.clone(),
            selector,
            on_divergence: mirror.policy.on_divergence,
        };

        let inspector = Inspector::new(
            config,
            mirror,
            BySide {
                source: &context.source,
                destination: &context.destination,
            },
            context.states.model(),
            &context.upstream,
            context.states.pairing(&mirror.name),
        )
        .in_process(
            &context.states,
            BySide {
                source: Arc::clone(&context.source_contact),
                destination: Arc::clone(&context.destination_contact),
            },
            &context.known_logs,
        );
        let inspector = Arc::new(inspector);
        let switcher = Switcher {
            lister: lister.clone(),
            configs: configs.clone(),
            groups: mirror.groups.sync.then_some(switch_rounds),
            group_filter: mirror.groups.filter.clone(),
            fence: WriteFence::new(context.clone()),
            epochs: EpochRaiser::new(context.clone()),
            inspector: Arc::clone(&inspector),
            preparations: Preparations::default(),
        };

        let previews = Previews {
            context: context.clone(),
            settings: Arc::new(Settings::of(mirror, context.request_timeout)),
            state_topic: config.state.topic.as_str().into(),
            takeover,
        };
        let forecaster = Forecaster::new(
            lister.context.clone(),
            self.copied_groups(),
            mirror.fetch.max_wait,
        );
        let others = self.process.others.clone();

        MirrorView {
            followers: Followers::new(Arc::clone(&context.mirror), others.clone()),
            owners: Owners {
                mirror: Arc::clone(&context.mirror),
                observer,
                others,
            },
            context: context.clone(),
            status,
            configured: ConfiguredMirror {
                name: mirror.name.as_str().into(),
                filter: mirror.topics.filter.clone(),
                source_bootstrap: self.source_servers().join(",").into(),
            },
            running: Arc::new(RunningMirror {
                forecaster,
                lister,
                configs,
                previews,
                switcher,
                inspector: Arc::clone(&inspector),
                keeps_names: mirror.topics.filter.prefix.is_empty(),
            }),
            inspector,
        }
    }

    /// All jobs except consumer offset sync.
    fn other_jobs(
        &self,
        view: &MirrorView,
        fences: Arc<StandbyFences>,
    ) -> Vec<BoxFuture<'static, ()>> {
        let mirror = self.mirror;
        let context = &view.context;
        let switcher = &view.running.switcher;
        let mut jobs = Vec::new();

        if let Some(filter) = self.copied_groups() {
            jobs.push(groups::configs::run(
                context.clone(),
                filter,
                mirror.topics.filter.clone(),
                mirror.groups.interval,
            ));
        }

        if let Some(pairing) = context.states.pairing(&mirror.name) {
            let filter = mirror.topics.filter.clone();
            jobs.push(selection_note::run(context.clone(), filter));
            if mirror.policy.shared_address {
                let followers = view.followers.clone();
                jobs.push(followers.watch(context.clone(), pairing));
            }
        }

        // With a prefix, a producer needs other topic names, and so cannot follow a move. A drill has
        // no producer that does.
        if mirror.topics.filter.prefix.is_empty() && !is_of_drill(&mirror.name) {
            jobs.push(producer_ids::run(context.clone()));
        }

        let owners = view.owners.clone();
        let observe = move || {
            let owners = owners.clone();
            async move { owners.observe().await }.boxed()
        };

        jobs.extend([
            results::run(context.clone(), Arc::new(observe)),
            switcher.configs.clone().run(),
            bulk_fill::run(context.clone()),
            switcher.clone().run(),
            switcher.clone().prepare_on_request(),
            switcher.clone().watch_final_configs(),
            switcher.epochs.clone().run(),
            finishing::run(context.clone()),
            // The job runs even if no setting asks for a fence, to remove the ACLs that an earlier
            // configuration has created.
            fences::run(Arc::clone(&fences)),
            acls::run(context.clone(), mirror.acls.filter.clone(), fences),
            switcher.fence.clone().run(),
            source_watch::run(context.clone(), switcher.lister.selector.clone()),
        ]);

        if mirror.topics.start != Start::Earliest {
            let selector = switcher.lister.selector.clone();
            jobs.push(late_starts::run(
                context.clone(),
                selector,
                mirror.topics.start,
            ));
        }
        if mirror.quotas.sync {
            let client_id = self.config.destination.connection.client_id.as_str();
            let filter = mirror.acls.filter.clone();
            jobs.push(quotas::run(context.clone(), client_id.into(), filter));
        } else {
            jobs.push(quotas::withdraw_references(context.clone()));
        }
        jobs
    }

    fn fences(&self, context: &MirrorContext) -> StandbyFences {
        let policy = &self.mirror.policy;
        let is_pair = context.states.pairing(&self.mirror.name).is_some();
        let settings = fences::Settings {
            read_only: self.mirror.read_only,
            denies_producers: policy.fence_standby,
            denies_consumers: is_pair && policy.shared_address,
            standby_readers: policy.standby_readers.clone(),
            group: self.config.group.id.as_str().into(),
        };
        StandbyFences::new(context.clone(), settings)
    }

    fn topics_options(
        &self,
        last_round: LastRound,
        fences: Arc<StandbyFences>,
        takeover: Option<Takeover>,
    ) -> TopicsOptions {
        let mirror = self.mirror;
        TopicsOptions {
            filter: mirror.topics.filter.clone(),
            earlier: self.earlier_filters.clone(),
            on_unselected: mirror.topics.on_unselected,
            settings: Settings::of(mirror, self.config.destination.connection.request_timeout),
            public_topics: mirror.acls.public_topics.clone(),
            state_topic: self.config.state.topic.as_str().into(),
            fingerprint: mirror.fingerprint(),
            compared: self.clusters_differ.clone(),
            last_round: mirror.groups.sync.then_some(last_round),
            fences,
            takeover,
        }
    }

    fn data_path_parts(
        &self,
        context: &MirrorContext,
        hold: mpsc::Sender<Arc<str>>,
        status: watch::Sender<Arc<MirrorStatus>>,
        observer_requests: ObserverRequests,
        takeover: Option<Takeover>,
    ) -> MirrorParts {
        MirrorParts {
            config: self.mirror.clone(),
            memory_bytes: Arc::clone(&self.memory_share),
            verify: self.config.verify,
            fetch_sessions: SessionRules::default(),
            request_timeout: context.request_timeout,
            source: context.source.clone(),
            destination: context.destination.clone(),
            source_contact: Arc::clone(&context.source_contact),
            topics: context.topics.clone(),
            hold,
            status,
            observer_requests,
            metrics: context.metrics.clone(),
            wall_clock_ms,
            states: context.states.clone(),
            upstream: context.upstream.clone(),
            group: self.process.group.clone(),
            wait_without_barrier: self.config.group.session_timeout + DRAIN,
            takeover,
            stop: context.stop.clone(),
        }
    }
}

impl MirrorTasks {
    /// Runs until all tasks have ended, and returns the first error. When one task ends, the others
    /// stop.
    pub(super) async fn run(self) -> Result<(), AppError> {
        let context = self.context;
        let mut tasks = JoinSet::new();
        tasks.spawn(self.preparing);
        tasks.spawn(self.copying.map(Ok));
        for job in self.jobs {
            tasks.spawn(job.map(Ok));
        }

        let mut outcome = Ok(());
        while let Some(ended) = tasks.join_next().await {
            context.stop.cancel();
            let ended = match ended {
                Ok(Ok(())) => Ok(()),
                Ok(Err(source)) => Err(AppError::Topics {
                    mirror: context.mirror.to_string(),
                    source,
                }),
                Err(panic) => Err(AppError::Part(panic)),
            };
            outcome = outcome.and(ended);
        }

        context.source.close().await;
        context.destination.close().await;
        if outcome.is_ok() {
            // The state topic is not created until every mirror has cancelled this token. A mirror
            // that has ended must not block that.
            self.clusters_differ.cancel();
        }
        outcome
    }
}
