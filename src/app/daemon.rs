//! Builds and starts the components of a truemirror process: its membership in the group of
//! processes, the coordinators, the mirrors, the background monitors and the listener for commands.
//!
//! Signals, configuration reloads and HTTP are left to the caller, so that a simulation can run a
//! `Daemon` too.

use std::sync::Arc;

use futures::FutureExt;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::warn;
use truemirror_config::Config;
use truemirror_coordinator::{CoordinatorParts, Coordinators, Handle, Sharing, StateTopic};
use truemirror_domain::address::Address;
use truemirror_domain::assign::offers::Offer;
use truemirror_domain::side::Side;
use truemirror_domain::types::BrokerId;
use truemirror_host::random::random;
use truemirror_host::{self as host, host_name, wall_clock_ms};
use truemirror_http::{ActiveSource, StatusSource};
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::membership::{
    GroupHandle, GroupMember, GroupOptions, Identity, StateTopicName, Wanted,
};
use truemirror_kafka::network::dial::Secured;
use truemirror_kafka::network::peer::Peers;
use truemirror_metrics::Metrics;
use truemirror_server::{self as server, ListenerOptions, MirrorService};
use truemirror_wire::member_page::MemberPage;

use crate::active_cluster;
use crate::connections::{listener_security, new_cluster, secured};
use crate::error::AppError;
use crate::mirror_tasks::ProcessParts;
use crate::mirrors::Mirrors;
use crate::other_processes::OtherProcesses;
use crate::probes::Probes;
use crate::role_log::log_roles;

use crate::state_watch::StateWatch;
use crate::state_watermarks::watch_state_watermarks;
use crate::verdict_watch::watch_verdicts;
use crate::view::View;

/// The running components of a process, except for signal handling, configuration reloads and the
/// HTTP endpoint. Dropping it aborts all of them.
pub struct Daemon {
    pub parts: JoinSet<Result<(), AppError>>,
    pub(crate) stop: CancellationToken,
    /// Accepts reloaded configurations.
    pub configs: mpsc::Sender<Config>,
    pub(crate) view: View,
    pub(crate) status: StatusSource,
    pub(crate) to_peers: Secured,
}

impl Daemon {
    /// Answers the polls of `/api/v1/active`.
    pub fn active_source(&self) -> ActiveSource {
        active_cluster::source(self.view.clone())
    }

    #[truemirror_host::boxed]
    pub async fn start(config: &Config, metrics: &Metrics) -> Result<Self, AppError> {
        let addr = config.listener.bind;
        let listener = host::Listener::bind(addr)
            .await
            .map_err(|source| AppError::BindListener { addr, source })?;

        let mut startup = Startup::new(config, metrics);
        let identity = identity(config, &listener);
        let (wanted, work) = watch::channel(None);
        let group = startup.start_member(identity.clone(), work)?;

        // The state topic is not created until every mirror has verified that its source and
        // destination are different clusters.
        let mut clusters_differ = Vec::new();
        clusters_differ.resize_with(config.mirrors.len(), CancellationToken::new);
        let (coordinators, states, cluster) =
            startup.coordinators(&identity, &group, clusters_differ.clone())?;

        let other_processes = OtherProcesses {
            own_id: Arc::clone(&identity.sidecar_id),
            group: group.clone(),
            peers: Arc::new(Peers::new(startup.to_peers.clone())),
        };
        let process = ProcessParts {
            others: other_processes.clone(),
            metrics: metrics.clone(),
            to_destination: startup.to_destination.clone(),
            states: states.clone(),
            group: group.clone(),
            stop: startup.stop.clone(),
        };
        let mirrors = Mirrors::start(config.clone(), process, clusters_differ)?;

        // Only now, because a move of the state topic must know the pairs of all mirrors.
        let stop = startup.stop.clone();
        let closed = cluster.clone();
        startup.parts.spawn(async move {
            coordinators.run(stop).await;
            closed.close().await;
            Ok(())
        });

        let sharing = Sharing {
            mirrors: mirrors.work(),
            cluster: cluster.clone(),
            topic: state_topic(config),
            model: states.model().clone(),
            group: group.clone(),
            wanted,
        };
        startup
            .parts
            .spawn(sharing.run(startup.stop.clone()).map(Ok));

        let views = mirrors.views();
        let (configs, reloaded) = mpsc::channel(1);
        startup.parts.spawn(mirrors.run(reloaded));

        let (state_error_sender, state_error) = watch::channel(None);
        let view = View {
            mirrors: views,
            this: identity,
            group,
            states,
            state_error,
            state_partitions: config.state.partitions,
            started_ms: wall_clock_ms(),
            other_processes,
            failed_queries: Arc::default(),
        };
        startup.start_watches(&view, cluster, state_error_sender);
        let status = view.status_source(config);
        startup.start_listener(listener, &view, Arc::clone(&status))?;

        Ok(Self {
            parts: startup.parts,
            stop: startup.stop,
            configs,
            view,
            status,
            to_peers: startup.to_peers,
        })
    }
}

/// The components started so far, and what the remaining ones need.
struct Startup<'a> {
    config: &'a Config,
    metrics: &'a Metrics,
    /// TLS and authentication for the destination. Shared, so that authentication failures are
    /// counted across all connections.
    to_destination: Secured,
    to_peers: Secured,
    name_in_group: StateTopicName,
    stop: CancellationToken,
    parts: JoinSet<Result<(), AppError>>,
}

impl<'a> Startup<'a> {
    fn new(config: &'a Config, metrics: &'a Metrics) -> Self {
        let connection = &config.destination.connection;
        Self {
            config,
            metrics,
            to_destination: secured(
                &config.destination.security,
                "destination",
                connection,
                metrics,
            )
            .with_label(
                config.destination.name.as_deref(),
                &config.destination.security,
            ),
            to_peers: secured(&config.peers, "peers", connection, metrics),
            name_in_group: StateTopicName::new(&config.state.topic),
            stop: CancellationToken::new(),
            parts: JoinSet::new(),
        }
    }

    /// A new destination client, for a component that belongs to no mirror.
    fn destination(&self) -> Result<Cluster, AppError> {
        let servers = &self.config.destination.bootstrap_servers;
        new_cluster(
            self.config,
            "",
            Side::Destination,
            servers,
            &self.to_destination,
        )
    }

    /// Joins the consumer group of the truemirror processes.
    fn start_member(
        &mut self,
        identity: Identity,
        work: watch::Receiver<Wanted>,
    ) -> Result<GroupHandle, AppError> {
        let config = self.config;
        let cluster = self.destination()?;
        let options = GroupOptions {
            session_timeout: config.group.session_timeout,
            state_topic: self.name_in_group.clone(),
            peers: self.to_peers.clone(),
            ..GroupOptions::new(&config.group.id, identity)
        };
        let (mut member, group) = GroupMember::new(cluster.clone(), options, work);
        member.set_page(member_page(config));

        let state = &config.state;
        let mirrors = config.mirrors.iter();
        let mirrors = mirrors.map(|mirror| mirror.name.as_str());
        group.set_offer(Offer::new(&state.topic, state.partitions, mirrors));

        let stop = self.stop.clone();
        self.parts.spawn(async move {
            let outcome = member.run(&stop).await;
            cluster.close().await;
            outcome.map_err(AppError::Group)
        });
        Ok(group)
    }

    /// The writers of the partitions of the state topic that are assigned to this process.
    fn coordinators(
        &self,
        identity: &Identity,
        group: &GroupHandle,
        created_after: Vec<CancellationToken>,
    ) -> Result<(Coordinators, Handle, Cluster), AppError> {
        let config = self.config;
        let cluster = self.destination()?;
        let (coordinators, handle) = Coordinators::new(CoordinatorParts {
            cluster: cluster.clone(),
            topic: state_topic(config),
            group: group.clone(),
            group_id: config.group.id.as_str().into(),
            name_in_group: self.name_in_group.clone(),
            mirrors: Vec::from_iter(config.mirrors.iter().map(|one| one.name.as_str().into())),
            created_after,
            sidecar: Arc::clone(&identity.sidecar_id),
            incarnation: format!("{:016x}", random::<u64>()).into(),
            address: identity.advertised.to_string().into(),
            request_timeout: config.destination.connection.request_timeout,
            to_peers: self.to_peers.clone(),
            wall_clock_ms,
            metrics: self.metrics.clone(),
        });
        Ok((coordinators, handle, cluster))
    }

    /// Starts the state topic monitors, the connectivity probes, the periodic readiness checks and
    /// the logging of role changes. `shown` gets the reason why the state topic is not writable.
    fn start_watches(
        &mut self,
        view: &View,
        cluster: Cluster,
        shown: watch::Sender<Option<String>>,
    ) {
        let destination = &self.config.destination;
        let watermarks = watch_state_watermarks(view.clone(), cluster.clone());
        let state_watch = StateWatch {
            cluster,
            request_timeout: destination.connection.request_timeout,
            states: view.states.clone(),
            metrics: self.metrics.clone(),
            shown,
        };

        let takeover = destination.takeover.as_ref();
        let probes = Probes {
            view: view.clone(),
            peers: Peers::new(self.to_peers.clone()),
            takeover_broker: takeover.map(|table| BrokerId(table.broker_id)),
        };

        let verdicts = watch_verdicts(view.clone(), self.metrics.clone());
        for endless in [
            state_watch.run().boxed(),
            watermarks.boxed(),
            probes.run().boxed(),
            verdicts.boxed(),
            log_roles(view.clone()).boxed(),
        ] {
            let until_stop = self.stop.clone().run_until_cancelled_owned(endless);
            self.parts.spawn(until_stop.map(|_| Ok(())));
        }
    }

    fn start_listener(
        &mut self,
        listener: host::Listener,
        view: &View,
        status: StatusSource,
    ) -> Result<(), AppError> {
        let service = MirrorService {
            states: view.states.clone(),
            process: Arc::new(view.clone()),
            status,
            sidecar: Arc::clone(&view.this.sidecar_id),
            group_id: self.config.group.id.as_str().into(),
        };
        let options = ListenerOptions::new(&self.config.limits);
        let security = listener_security(&self.config.listener, self.metrics)?;
        if self.config.listener.is_open_to_other_hosts() {
            warn!(
                bind = %self.config.listener.bind,
                "the listener accepts commands from other hosts without authentication, including \
                 failovers; truemirror check shows how to secure it"
            );
        }

        let serving = server::serve(
            listener,
            self.config.site_name().map(Arc::from),
            service,
            self.metrics.clone(),
            options,
            security,
            self.stop.clone(),
        );
        self.parts.spawn(serving.map(Ok));
        Ok(())
    }
}

/// The identity of this process in the group.
fn identity(config: &Config, listener: &host::Listener) -> Identity {
    let broker_id = config.destination.broker_id;
    let sidecar_id = match (&config.group.member_id, broker_id) {
        (Some(member_id), _) => member_id.clone(),
        (None, Some(broker_id)) => broker_id.to_string(),
        (None, None) => host_name(),
    };

    Identity {
        sidecar_id: sidecar_id.into(),
        broker_id: broker_id.map(BrokerId),
        advertised: advertised_address(config, listener),
        version: env!("CARGO_PKG_VERSION").into(),
        config_fingerprint: config.fingerprint(),
    }
}

/// The address at which other processes call the listener.
fn advertised_address(config: &Config, listener: &host::Listener) -> Address {
    if let Some(advertised) = &config.listener.advertised {
        return advertised.clone();
    }

    let bound = listener.local_addr().unwrap_or(config.listener.bind);
    let host = if bound.ip().is_unspecified() {
        host_name()
    } else {
        bound.ip().to_string()
    };
    Address {
        host: host.into(),
        port: bound.port(),
    }
}

/// The address at which a browser finds the status page.
fn member_page(config: &Config) -> MemberPage {
    let host_name: Arc<str> = host_name().into();
    let bind = config.http.bind;
    let host = if !bind.ip().is_unspecified() {
        bind.ip().to_string().into()
    } else if let Some(advertised) = &config.listener.advertised {
        Arc::clone(&advertised.host)
    } else {
        Arc::clone(&host_name)
    };

    let address = Address {
        host,
        port: bind.port(),
    };
    let scheme = match config.http.tls {
        Some(_) => "https",
        None => "http",
    };
    MemberPage {
        url: format!("{scheme}://{address}/").into(),
        host_name,
    }
}

fn state_topic(config: &Config) -> StateTopic {
    StateTopic {
        name: config.state.topic.as_str().into(),
        partitions: config.state.partitions,
        replication_factor: config.state.replication_factor,
    }
}
