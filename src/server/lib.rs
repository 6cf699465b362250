//! The listener, which serves operators' commands and other truemirror processes. It speaks the
//! Kafka protocol, with the mirror requests of KIP-1279. This file accepts connections and sets up
//! TLS; a [`Service`] implements the requests.
//!
//! The listener is not a Kafka broker. Its ApiVersions response shows an ordinary client that none
//! of the APIs it needs are supported, and the client's next request closes the connection.

mod access;
mod call_error;
mod call_outcome;
mod cancel;
mod changes;
mod command_log;
mod connection;
mod connection_error;
mod delete;
mod describe;
mod dispatch;
mod failover;
mod finish;
mod forecast;
mod forwarding;
mod frames;
mod handlers;
mod login;
mod mirror_service;
mod moves;
mod paired_start;
mod permits;
mod recover;
mod service;
mod start;
mod switch;
mod undo;
mod users_watch;

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};
use truemirror_config::Limits;
use truemirror_host::{Listener, Stream};
use truemirror_metrics::Metrics;
use truemirror_security::{ConnectionLimit, TlsServer, client_name};

use self::access::Access;
pub use self::access::ListenerSecurity;
use self::command_log::CommandLog;
use self::connection::Connection;
use self::connection_error::{ConnectionError, ErrorLog};
use self::dispatch::Dispatch;

use self::login::Login;
pub use self::mirror_service::{ConfiguredMirror, MirrorService, Process, RunningMirror};
pub use self::service::Service;
use self::users_watch::watch_users;

/// The limits and timeouts of the listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerOptions {
    /// The maximum number of connections, of which one address may use half. Beyond that, a new
    /// connection replaces the oldest idle one, or is closed immediately if none is idle.
    pub connections: usize,
    /// The largest request frame in bytes. Also the bytes of requests that one connection may have
    /// in progress.
    pub request_max_bytes: usize,
    /// Requests that one connection may have in progress; further ones are not read.
    pub max_in_flight: usize,
    /// The timeout from the first byte of a request to its last, and from connecting to the first
    /// request.
    pub frame_timeout: Duration,
    /// The timeout for the TLS handshake, and then again for authentication.
    pub login_timeout: Duration,
    /// How long a connection may be idle between two requests.
    pub idle_timeout: Duration,
    /// The timeout for handling a request, after which the response is REQUEST_TIMED_OUT.
    pub answer_timeout: Duration,
    /// The timeout for sending a response.
    pub write_timeout: Duration,
    /// How long a connection that we close is still read, so that the peer gets the last responses.
    pub linger: Duration,
}

impl ListenerOptions {
    /// Takes the limits from the configuration, and fixed deadlines. The idle timeout is Kafka's
    /// `connections.max.idle.ms`.
    pub const fn new(limits: &Limits) -> Self {
        Self {
            connections: limits.connections,
            request_max_bytes: limits.request_max_bytes,
            max_in_flight: 32,
            frame_timeout: Duration::from_secs(10),
            login_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(600),
            answer_timeout: Duration::from_secs(30),
            write_timeout: Duration::from_secs(30),
            linger: Duration::from_millis(500),
        }
    }
}

/// Serves `service` on `listener` to the clients that `security` allows, until `stop` is cancelled.
/// Requests in progress then get a moment to finish. Each command is logged with `site`, the name
/// of the cluster alongside which this process runs.
///
/// # Cancel safety
/// Dropping the future closes the listener and all connections at once.
pub async fn serve<S: Service>(
    mut listener: Listener,
    site: Option<Arc<str>>,
    service: S,
    metrics: Metrics,
    options: ListenerOptions,
    security: ListenerSecurity,
    stop: CancellationToken,
) {
    let address = listener.local_addr();
    match &address {
        Ok(addr) => info!(addr = %addr, "listener ready for peers and operators"),
        Err(error) => warn!(%error, "listener on an unknown address"),
    }

    let address = address.ok();
    let options = Arc::new(options);
    let security = Arc::new(security);
    let error_log = Arc::new(ErrorLog::new(metrics.clone()));
    let connection_limit = ConnectionLimit::new(options.connections);
    let mut connections = JoinSet::new();

    // A separate task rereads the users file, so that new connections do not wait for it.
    let mut users_watch = JoinSet::new();
    if let Some(users) = security.users.clone() {
        users_watch.spawn(watch_users(users, site.clone()));
    }

    loop {
        let (stream, peer) = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted,
        };

        let (permit, eviction) = match connection_limit.take_idle(peer.ip()) {
            Ok(taken) => taken,
            Err(limit_reached) => {
                error_log.record(peer, &limit_reached.into());
                continue;
            }
        };

        let counted = CountedConnection::new(&metrics);
        let connection = Connection {
            peer,
            permit,
            dispatch: Dispatch {
                service: service.clone(),
                metrics: metrics.clone(),
                peer,
                access: security.without_login(peer, address),
                command_log: Arc::new(CommandLog::new(site.clone(), peer)),
                answer_timeout: options.answer_timeout,
            },
            options: Arc::clone(&options),
            error_log: Arc::clone(&error_log),
            stop: stop.clone(),
        };

        let security = Arc::clone(&security);
        let error_log = Arc::clone(&error_log);
        connections.spawn(async move {
            tokio::select! {
                biased;
                Ok(limit_reached) = eviction => error_log.record(peer, &limit_reached.into()),
                () = accept_connection(connection, stream, &security) => {}
            }
            drop(counted);
        });
    }

    drop(listener);
    let drained = timeout(DRAIN, async {
        while connections.join_next().await.is_some() {}
    });
    if drained.await.is_err() {
        debug!(
            connections = connections.len(),
            "listener connections closed without waiting longer"
        );
    }
}

/// Completes the TLS handshake, identifies the user by a certificate if there is one, and serves
/// the connection.
async fn accept_connection<S: Service>(
    mut connection: Connection<S>,
    stream: Box<dyn Stream>,
    security: &ListenerSecurity,
) {
    let peer = connection.peer;
    let metrics = connection.dispatch.metrics.clone();
    let login = |is_tls| {
        let users = Arc::clone(security.users.as_ref()?);
        Some(Login::new(users, metrics.clone(), peer, is_tls))
    };

    let Some(tls) = &security.tls else {
        connection.serve(stream, login(false)).await;
        return;
    };

    let after = connection.options.login_timeout;
    let accepted = tokio::select! {
        accepted = timeout(after, tls.accept(stream)) => accepted,
        () = connection.stop.cancelled() => return,
    };

    let stream = match accepted {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => {
            let error = ConnectionError::TlsHandshake(error);
            return connection.error_log.record(peer, &error);
        }
        Err(_) => {
            let error = ConnectionError::SlowHandshake { after };
            return connection.error_log.record(peer, &error);
        }
    };

    let certified = match &security.users {
        Some(users) => TlsServer::shown(&stream)
            .and_then(|certificate| Access::by_certificate(&certificate.common_name, users)),
        None => client_name(&stream).map(|name| Access::Certificate { name: name.into() }),
    };
    if let Some(access) = certified {
        connection.dispatch.access = access;
        connection.serve(stream, None).await;
    } else {
        connection.serve(stream, login(true)).await;
    }
}

/// How long the requests in progress may take once the listener is shutting down.
const DRAIN: Duration = Duration::from_secs(2);

/// Counts a connection in the metric of open connections, until it is dropped.
#[derive(Debug)]
struct CountedConnection {
    metrics: Metrics,
}

impl CountedConnection {
    fn new(metrics: &Metrics) -> Self {
        metrics.listener_connections.inc();
        Self {
            metrics: metrics.clone(),
        }
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        self.metrics.listener_connections.dec();
    }
}
