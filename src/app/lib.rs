//! Builds all parts, binds ports, and starts and stops the parts in order. Must not have other
//! logic.

mod mirrors;
mod probes;
mod reload;
mod state_watch;
mod verdicts;
mod view;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinError, JoinSet};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};
use truemirror_config::{Config, Connection, Http, Listener, Security};
use truemirror_coordinator::{CoordinatorParts, Coordinators, Handle, Sharing, StateTopic};
use truemirror_domain::assign::offers::Offer;
use truemirror_domain::side::Side;
use truemirror_domain::types::BrokerId;
use truemirror_host as host;
use truemirror_host::random::random;
use truemirror_host::wall_clock_ms;
use truemirror_http as http;
use truemirror_kafka::cluster::{Cluster, ClusterOptions};
use truemirror_kafka::membership::{
    GroupError, GroupHandle, GroupMember, GroupOptions, Identity, StateTopicName, Wanted,
};
use truemirror_kafka::network::connect::{Address, BadAddress};
use truemirror_kafka::network::dial::Secured;
use truemirror_kafka::network::peer::Peers;
use truemirror_metrics::Metrics;
use truemirror_readiness::Depth;
use truemirror_security::{CertificateCallback, FileError, TlsServer, Users};
use truemirror_server::{
    Forecasts, ListenerOptions, ListenerSecurity, MirrorService, Sources, {self as server},
};
use truemirror_sync::topics::TopicsError;
use truemirror_wire::mirror_rpc::MirrorMember;

use self::mirrors::{Mirrors, Shared};
use self::probes::Probes;
use self::reload::Reload;
use self::state_watch::StateWatch;
use self::view::View;

/// Why the daemon could not start or did not end well.
#[derive(Debug, thiserror::Error)]
pub enum AppError {
    /// The port of the HTTP endpoint is not available.
    #[error("cannot listen on {addr} (http.bind)")]
    Bind {
        /// The configured address.
        addr: SocketAddr,
        /// The error of the system.
        source: io::Error,
    },
    /// The port of the listener is not available.
    #[error("cannot listen on {addr} (listener.bind)")]
    BindListener {
        /// The configured address.
        addr: SocketAddr,
        /// The error of the system.
        source: io::Error,
    },
    /// Certificates, users or tokens of a port.
    #[error("cannot use the TLS or login files of a port: {0}")]
    Files(FileError),
    /// Without signals, the process could not stop in order.
    #[error("cannot handle signals")]
    Signals(#[source] io::Error),
    /// A metric exists twice or has a bad name.
    #[error("cannot set up the metrics")]
    Metrics(#[from] prometheus::Error),
    /// A bootstrap server is not an address.
    #[error("mirror {mirror}: a bootstrap server of the {side} is not host:port")]
    Address {
        /// The mirror.
        mirror: String,
        /// The cluster.
        side: Side,
        /// The cause.
        source: BadAddress,
    },
    /// The configuration of a mirror is wrong.
    #[error("mirror {mirror} cannot run")]
    Topics {
        /// The mirror.
        mirror: String,
        /// The cause.
        source: TopicsError,
    },
    /// The process is not a member of the group.
    #[error(
        "cannot join the consumer group of the truemirror processes (group.id, group.member_id)"
    )]
    Group(#[source] GroupError),
    /// A task panicked.
    #[error("an internal task panicked; the log has a line with its place")]
    Part(#[from] JoinError),
    /// A task ended without a stop.
    #[error("an internal task ended unexpectedly")]
    EndedEarly,
    /// Not all tasks ended in time.
    #[error("{parts} internal tasks still ran {} seconds or more after the stop signal", STOP_DEADLINE.as_secs())]
    StopDeadline {
        /// Number of tasks.
        parts: usize,
    },
}

impl AppError {
    /// True if the operator must correct the configuration.
    pub fn is_bad_config(&self) -> bool {
        matches!(
            self,
            Self::Address { .. }
                | Self::Files(_)
                | Self::Topics {
                    source: TopicsError::SameCluster { .. },
                    ..
                }
        )
    }
}

/// Container runtimes kill a process 10 s after the stop signal. Mirrors and coordinators wait 2.5
/// s for unanswered appends, and the HTTP endpoint, which ends last, waits 2 s.
const STOP_DEADLINE: Duration = Duration::from_secs(5);

/// A mirror that leads partitions as a broker gives them back first.
const STOP_DEADLINE_WITH_TAKEOVERS: Duration =
    truemirror_mirror::TAKEOVER_GRACE.saturating_add(Duration::from_secs(3));

/// The status page shows a cluster as silent after this time.
const PAGE_PATIENCE: Duration = Duration::from_secs(4);

/// Runs the daemon until SIGTERM or SIGINT. A second signal ends the process at once. Reloads the
/// mirrors of `path` on SIGHUP and after a change of the file.
///
/// # Errors
/// [`AppError`]: the daemon could not start, or did not end in order.
#[truemirror_host::boxed]
pub async fn run(config: Config, path: PathBuf) -> Result<(), AppError> {
    let mut signals = Signals::new().map_err(AppError::Signals)?;
    let hangup = signal(SignalKind::hangup()).map_err(AppError::Signals)?;
    let metrics = Metrics::new(env!("CARGO_PKG_VERSION"))?;
    metrics
        .memory_limit_bytes
        .set(i64::try_from(config.limits.memory_bytes).unwrap_or(i64::MAX));
    let addr = config.http.bind;
    let listener = TcpListener::bind(addr)
        .await
        .map_err(|source| AppError::Bind { addr, source })?;
    let Daemon {
        mut parts,
        stop,
        configs,
        view,
        status,
        state_error,
        to_peers,
    } = Daemon::start(&config, &metrics).await?;
    let reload = Reload {
        path,
        site: config.site.clone(),
        hangup,
        metrics: metrics.clone(),
        configs,
    };
    parts.spawn(reload.run(stop.clone()).map(Ok));
    let inspected = view.clone();
    let verdicts = move || Sources::readiness(&inspected, Depth::Lag.request(None, PAGE_PATIENCE));
    let sources = http::Sources {
        peers: view.peers(to_peers),
        refresh: view.refresh(&metrics),
        metrics,
        readiness: view.readiness(),
        status,
        state_error: Some(state_error),
        verdicts: Some(Arc::new(verdicts)),
    };
    let access = http_access(&config.http, &sources.metrics)?;
    let http_stop = CancellationToken::new();
    parts.spawn(http::serve(listener, sources, access, http_stop.clone()).map(Ok));
    info!(
        version = env!("CARGO_PKG_VERSION"),
        mirrors = config.mirrors.len(),
        "started"
    );

    let outcome = tokio::select! {
        name = signals.next() => {
            info!(signal = name, "stopping");
            Ok(())
        }
        Some(ended) = parts.join_next() => ended.map_err(AppError::Part).flatten().and(Err(AppError::EndedEarly)),
    };
    stop.cancel();
    let deadline = match config.destination.takeover {
        Some(_) => STOP_DEADLINE_WITH_TAKEOVERS,
        None => STOP_DEADLINE,
    };
    // The HTTP endpoint ends last, so that it shows the mirrors stop.
    let drained = tokio::select! {
        drained = timeout(deadline, drain(&mut parts, &http_stop)) => drained,
        name = signals.next() => {
            error!(signal = name, "second signal, exiting at once");
            std::process::exit(1);
        }
    };
    match drained {
        Ok(broken) => outcome.and(broken)?,
        Err(_) => outcome.and(Err(AppError::StopDeadline { parts: parts.len() }))?,
    }
    info!("stopped");
    Ok(())
}

/// The running parts of a process, without signals, the reload of the file and the HTTP endpoint.
/// Dropping it ends all parts at once.
pub struct Daemon {
    pub parts: JoinSet<Result<(), AppError>>,
    stop: CancellationToken,
    /// Takes reloaded configurations.
    pub configs: mpsc::Sender<Config>,
    view: View,
    status: http::StatusSource,
    state_error: watch::Receiver<Option<String>>,
    to_peers: Secured,
}

impl Daemon {
    #[truemirror_host::boxed]
    pub async fn start(config: &Config, metrics: &Metrics) -> Result<Self, AppError> {
        let addr = config.listener.bind;
        let peers = host::Listener::bind(addr)
            .await
            .map_err(|source| AppError::BindListener { addr, source })?;

        let stop = CancellationToken::new();
        let mut parts: JoinSet<Result<(), AppError>> = JoinSet::new();
        let connection = &config.destination.connection;
        let secured = |security, whose| secured(security, whose, connection, metrics);
        let to_destination = secured(&config.destination.security, "destination");
        let context = Context {
            config,
            metrics,
            to_destination: &to_destination,
            to_peers: secured(&config.peers, "peers"),
            stop: &stop,
        };
        let mut compared = Vec::new();
        compared.resize_with(config.mirrors.len(), CancellationToken::new);
        let identity = identity(config, &peers);
        let (wanted, work) = watch::channel(None);
        let group = start_member(&context, identity.clone(), work, &mut parts)?;
        let (states, cluster) =
            start_coordinators(&context, &identity, &group, compared.clone(), &mut parts)?;
        let (shown, state_error) = watch::channel(None);
        let watching = StateWatch {
            cluster: cluster.clone(),
            topic: config.state.topic.as_str().into(),
            request_timeout: config.destination.connection.request_timeout,
            states: states.clone(),
            metrics: metrics.clone(),
            shown,
        };

        let shared = Shared {
            metrics: metrics.clone(),
            to_destination: to_destination.clone(),
            states: states.clone(),
            group: group.clone(),
            stop: stop.clone(),
        };
        let mirrors = Mirrors::start(config.clone(), shared, compared)?;
        let sharing = Sharing {
            mirrors: mirrors.work(),
            cluster,
            topic: state_topic(config),
            model: states.model().clone(),
            group: group.clone(),
            wanted,
        };
        parts.spawn(sharing.run(stop.clone()).map(Ok));
        let views = mirrors.views();
        let (configs, reloaded) = mpsc::channel(1);
        parts.spawn(mirrors.run(reloaded));
        let started_at_seconds = u64::try_from(wall_clock_ms() / 1_000).ok();
        let view = View {
            mirrors: views,
            this: identity.clone(),
            group: group.clone(),
            states: states.clone(),
            state_partitions: config.state.partitions,
            inspections: Arc::new(Peers::new(context.to_peers.clone())),
        };
        let probes = Probes {
            view: view.clone(),
            peers: Peers::new(context.to_peers.clone()),
            takeover_broker: config
                .destination
                .takeover
                .as_ref()
                .map(|table| BrokerId(table.broker_id)),
        };
        for part in [
            watching.run().boxed(),
            probes.run().boxed(),
            view.clone().watch_verdicts(metrics.clone()).boxed(),
        ] {
            parts.spawn(stop.clone().run_until_cancelled_owned(part).map(|_| Ok(())));
        }
        let status = view.status(started_at_seconds, config);
        let service = service(&view, Arc::clone(&status));
        let service = service.in_group(&config.group.id);
        let options = ListenerOptions::new(&config.limits);
        let security = listener_security(&config.listener, metrics)?;
        let listening = server::serve_port(
            peers,
            service,
            metrics.clone(),
            options,
            security,
            stop.clone(),
        );
        parts.spawn(listening.map(Ok));
        let to_peers = context.to_peers;
        Ok(Self {
            parts,
            stop,
            configs,
            view,
            status,
            state_error,
            to_peers,
        })
    }
}

async fn drain(
    parts: &mut JoinSet<Result<(), AppError>>,
    http_stop: &CancellationToken,
) -> Result<(), AppError> {
    let mut outcome = Ok(());
    loop {
        if parts.len() <= 1 {
            http_stop.cancel();
        }
        let Some(ended) = parts.join_next().await else {
            return outcome;
        };
        let ended = ended.map_err(AppError::Part).flatten();
        outcome = outcome.and(ended);
    }
}

/// Shared by all parts of the process.
struct Context<'a> {
    config: &'a Config,
    metrics: &'a Metrics,
    /// TLS and login at the destination. Shared, so that all connections count failed logins
    /// together.
    to_destination: &'a Secured,
    to_peers: Secured,
    stop: &'a CancellationToken,
}

impl Context<'_> {
    /// A new handle on the destination for a part that belongs to no mirror.
    fn destination(&self) -> Result<Cluster, AppError> {
        let config = self.config;
        let secured = self.to_destination;
        let servers = &config.destination.bootstrap_servers;
        cluster(config, "", Side::Destination, servers, secured)
    }
}

/// TLS and login of connections. `whose` names them in logs and metrics.
fn secured(
    security: &Security,
    whose: &str,
    connection: &Connection,
    metrics: &Metrics,
) -> Secured {
    let limit = connection.connect_timeout;
    Secured::new(security, whose, limit, expiry_observer(metrics, whose))
}

/// Sets the expiry metric of our own certificate.
fn expiry_observer(metrics: &Metrics, whose: &str) -> CertificateCallback {
    let gauges = metrics.certificate_expiry_timestamp_seconds.clone();
    let whose = whose.to_owned();
    Arc::new(move |facts| gauges.with_label_values(&[&whose]).set(facts.not_after))
}

/// TLS and users of the listener. The process does not start with unreadable files, because the
/// port would refuse or accept everybody.
fn listener_security(config: &Listener, metrics: &Metrics) -> Result<ListenerSecurity, AppError> {
    let tls = config
        .tls
        .as_ref()
        .map(|tls| TlsServer::new("listener", tls, expiry_observer(metrics, "listener")));
    let users = config.users_file.as_deref().map(Users::open);
    Ok(ListenerSecurity {
        tls: tls.transpose().map_err(AppError::Files)?,
        users: users.transpose().map_err(AppError::Files)?,
    })
}

/// TLS and token of the HTTP endpoint. As with the listener, the process does not start with
/// unreadable files.
fn http_access(config: &Http, metrics: &Metrics) -> Result<http::Access, AppError> {
    let tls = config
        .tls
        .as_ref()
        .map(|tls| TlsServer::new("http endpoint", tls, expiry_observer(metrics, "http")));
    let token = config.token.as_ref().map(http::BearerToken::new);
    Ok(http::Access {
        tls: tls.transpose().map_err(AppError::Files)?,
        token: token.transpose().map_err(AppError::Files)?,
    })
}

/// A handle on a cluster, with separate connections.
fn cluster(
    config: &Config,
    mirror: &str,
    side: Side,
    servers: &[Address],
    secured: &Secured,
) -> Result<Cluster, AppError> {
    let connection = &config.destination.connection;
    let options = ClusterOptions::configured(side, servers, secured, connection);
    Cluster::new(options).map_err(|source| AppError::Address {
        mirror: mirror.to_owned(),
        side,
        source,
    })
}

/// The service behind the listener.
fn service(view: &View, status: http::StatusSource) -> MirrorService {
    let sources = Arc::new(view.clone());
    let views = view.mirrors.clone();
    let forecasters = Arc::clone(&sources);
    let forecasts = Forecasts::new(move |mirror| {
        let forecaster = forecasters.of(mirror)?.forecaster;
        Some(async move { forecaster.forecast().await }.boxed())
    });
    let mirrors = move || {
        let views = views.borrow();
        views.iter().map(|view| view.configured.clone()).collect()
    };
    let group = view.clone();
    let members = move || {
        std::iter::once(&group.this)
            .chain(&group.others())
            .map(member)
            .collect()
    };
    MirrorService::new(
        view.states.clone(),
        Arc::new(mirrors),
        status,
        Arc::new(members),
        Arc::clone(&view.this.sidecar_id),
        forecasts,
    )
    .with_sources(sources)
}

fn member(one: &Identity) -> MirrorMember {
    MirrorMember {
        sidecar: Arc::clone(&one.sidecar_id),
        host: Arc::clone(&one.advertised.host),
        port: i32::from(one.advertised.port),
        broker_id: one.broker_id.unwrap_or(BrokerId(-1)),
        version: Arc::clone(&one.version),
    }
}

/// The identity of this process in the group.
fn identity(config: &Config, listener: &host::Listener) -> Identity {
    let host_name = || {
        let name = rustix::system::uname();
        name.nodename().to_string_lossy().into_owned()
    };
    let broker_id = config.destination.broker_id;
    let sidecar_id = config
        .group
        .member_id
        .clone()
        .or_else(|| broker_id.map(|id| id.to_string()))
        .unwrap_or_else(host_name);
    let bound = listener.local_addr().unwrap_or(config.listener.bind);
    let advertised = config
        .listener
        .advertised
        .clone()
        .unwrap_or_else(|| Address {
            host: match bound.ip() {
                ip if ip.is_unspecified() => host_name().into(),
                ip => ip.to_string().into(),
            },
            port: bound.port(),
        });
    Identity {
        sidecar_id: sidecar_id.into(),
        broker_id: broker_id.map(BrokerId),
        advertised,
        version: env!("CARGO_PKG_VERSION").into(),
        config_fingerprint: config.fingerprint(),
    }
}

fn state_topic(config: &Config) -> StateTopic {
    StateTopic {
        name: config.state.topic.as_str().into(),
        partitions: config.state.partitions,
        replication_factor: config.state.replication_factor,
    }
}

/// Joins the consumer group of the truemirror processes.
fn start_member(
    context: &Context<'_>,
    identity: Identity,
    work: watch::Receiver<Wanted>,
    parts: &mut JoinSet<Result<(), AppError>>,
) -> Result<GroupHandle, AppError> {
    let config = context.config;
    let cluster = context.destination()?;
    let options = GroupOptions {
        session_timeout: config.group.session_timeout,
        state_topic: StateTopicName(config.state.topic.as_str().into()),
        peers: context.to_peers.clone(),
        ..GroupOptions::new(&config.group.id, identity)
    };
    let (member, group) = GroupMember::new(cluster.clone(), options, work);
    let state = &config.state;
    let mirrors = config.mirrors.iter();
    let mirrors = mirrors.map(|mirror| mirror.name.as_str());
    group.set_offer(Offer::new(&state.topic, state.partitions, mirrors));
    let stop = context.stop.clone();
    parts.spawn(async move {
        let outcome = member.run(&stop).await;
        cluster.close().await;
        outcome.map_err(AppError::Group)
    });
    Ok(group)
}

/// Starts the coordinators of the state topic.
fn start_coordinators(
    context: &Context<'_>,
    identity: &Identity,
    group: &GroupHandle,
    created_after: Vec<CancellationToken>,
    parts: &mut JoinSet<Result<(), AppError>>,
) -> Result<(Handle, Cluster), AppError> {
    let config = context.config;
    let cluster = context.destination()?;
    let (coordinators, handle) = Coordinators::new(CoordinatorParts {
        cluster: cluster.clone(),
        topic: state_topic(config),
        group: group.clone(),
        created_after,
        sidecar: Arc::clone(&identity.sidecar_id),
        incarnation: format!("{:016x}", random::<u64>()).into(),
        address: identity.advertised.to_string().into(),
        request_timeout: config.destination.connection.request_timeout,
        to_peers: context.to_peers.clone(),
        wall_clock_ms,
        metrics: context.metrics.clone(),
    });
    let stop = context.stop.clone();
    let closed = cluster.clone();
    parts.spawn(async move {
        coordinators.run(stop).await;
        closed.close().await;
        Ok(())
    });
    Ok((handle, cluster))
}

struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn new() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// The name of the next signal. Cancel safe.
    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}
