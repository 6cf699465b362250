//! The daemon behind `truemirror run`. This crate wires the other crates together: it binds the
//! ports, starts the components, and shuts them down in order. The mirroring logic lives elsewhere.

mod active_cluster;
mod connections;
mod daemon;
mod error;
mod followers;
mod mirror_tasks;
mod mirrors;
mod other_processes;
mod other_reports;
mod owners;
mod probes;
mod reload;
mod role_log;
mod service;
mod signals;
mod state_watch;
mod state_watermarks;
mod status_page;
mod verdict_watch;
mod verdicts;
mod view;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};
use truemirror_config::Config;
use truemirror_http as http;
use truemirror_metrics::Metrics;

use self::connections::http_access;
pub use self::daemon::Daemon;
pub use self::error::AppError;
use self::error::STOP_DEADLINE;
use self::reload::Reload;
use self::signals::Signals;

/// The shutdown deadline if takeovers are configured. In a takeover, truemirror leads partitions,
/// and needs extra time to hand them back to the real brokers.
const STOP_DEADLINE_WITH_TAKEOVERS: Duration =
    truemirror_mirror::TAKEOVER_GRACE.saturating_add(Duration::from_secs(3));

/// Runs the daemon until SIGTERM or SIGINT. A second signal exits immediately. Reloads the mirrors
/// from `path` on SIGHUP and whenever the file changes.
///
/// # Errors
/// [`AppError`]: the daemon could not start, or did not shut down cleanly.
#[truemirror_host::boxed]
pub async fn run(config: Config, path: PathBuf) -> Result<(), AppError> {
    let mut signals = Signals::new().map_err(AppError::Signals)?;
    let hangup = signal(SignalKind::hangup()).map_err(AppError::Signals)?;
    let metrics = Metrics::new(env!("CARGO_PKG_VERSION"))?;
    let memory_bytes = i64::try_from(config.limits.memory_bytes).unwrap_or(i64::MAX);
    metrics.memory_limit_bytes.set(memory_bytes);

    let addr = config.http.bind;
    let listener = TcpListener::bind(addr)
        .await
        .map_err(|source| AppError::Bind { addr, source })?;
    let mut daemon = Daemon::start(&config, &metrics).await?;

    let reload = Reload {
        path,
        applied: config.clone(),
        waiting: None,
        hangup,
        metrics: metrics.clone(),
        configs: daemon.configs.clone(),
    };
    daemon.parts.spawn(reload.run(daemon.stop.clone()).map(Ok));

    let sources = http_sources(&daemon, &metrics);
    let access = http_access(&config.http, &metrics)?;
    let http_stop = CancellationToken::new();
    daemon
        .parts
        .spawn(http::serve(listener, sources, access, http_stop.clone()).map(Ok));
    info!(
        version = env!("CARGO_PKG_VERSION"),
        mirrors = config.mirrors.len(),
        site = config.site_name(),
        state_topic = config.state.topic.as_str(),
        "started"
    );
    truemirror_host::systemd::notify_ready();

    let outcome = tokio::select! {
        name = signals.next() => {
            info!(signal = name, "stopping");
            Ok(())
        }
        // A component that ends before shutdown has failed, even if it returns no error.
        Some(ended) = daemon.parts.join_next() => {
            ended.map_err(AppError::Part).flatten().and(Err(AppError::EndedEarly))
        }
    };
    daemon.stop.cancel();

    let deadline = match config.destination.takeover {
        Some(_) => STOP_DEADLINE_WITH_TAKEOVERS,
        None => STOP_DEADLINE,
    };
    let drained = tokio::select! {
        drained = timeout(deadline, drain(&mut daemon.parts, &http_stop)) => drained,
        name = signals.next() => {
            error!(signal = name, "received a second signal, exiting immediately");
            std::process::exit(1);
        }
    };

    match drained {
        Ok(ended) => outcome.and(ended)?,
        Err(_) => {
            let parts = daemon.parts.len();
            outcome.and(Err(AppError::StopDeadline { parts }))?;
        }
    }
    info!("stopped");
    Ok(())
}

fn http_sources(daemon: &Daemon, metrics: &Metrics) -> http::Sources {
    http::Sources {
        metrics: metrics.clone(),
        peers: daemon.view.peers_source(daemon.to_peers.clone()),
        refresh: daemon.view.metrics_refresh(metrics),
        readiness: daemon.view.readiness_source(),
        status: Arc::clone(&daemon.status),
        state_error: daemon.view.state_error.clone(),
        applications: status_page::applications_source(daemon.view.clone()),
        verdicts: status_page::verdicts_source(daemon.view.clone()),
        overview: status_page::overview_source(daemon.view.clone()),
        active: daemon.active_source(),
    }
}

/// Waits for all components, and returns the first error. The HTTP endpoint is stopped last, so
/// that it can still be queried while the mirrors shut down.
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
