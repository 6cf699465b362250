//! Builds cluster clients from the configuration, along with the TLS and authentication settings of
//! outgoing connections and of this process's own ports. It opens no connections.

use std::sync::Arc;

use truemirror_config::{Config, Connection, Http, Listener, Security};
use truemirror_domain::address::Address;
use truemirror_domain::side::Side;
use truemirror_http as http;
use truemirror_kafka::cluster::{Cluster, ClusterOptions};
use truemirror_kafka::network::dial::Secured;
use truemirror_metrics::Metrics;
use truemirror_security::{CertificateCallback, TlsServer, Users};
use truemirror_server::ListenerSecurity;

use crate::error::AppError;

/// The TLS and authentication settings of outgoing connections. `whose` labels them in logs and
/// metrics.
pub(crate) fn secured(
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

/// Loads the TLS files and users of the listener. An unreadable file fails the startup, because the
/// port would otherwise reject or accept everyone.
pub(crate) fn listener_security(
    config: &Listener,
    metrics: &Metrics,
) -> Result<ListenerSecurity, AppError> {
    let tls = config
        .tls
        .as_ref()
        .map(|tls| TlsServer::new("listener", tls, expiry_observer(metrics, "listener")));
    let users = config.users_file.as_deref().map(Users::open);
    Ok(ListenerSecurity {
        tls: tls.transpose().map_err(AppError::Files)?,
        users: users.transpose().map_err(AppError::Files)?,
        is_insecure: config.insecure,
    })
}

/// Loads the HTTP endpoint's TLS files and token. As with the listener, an unreadable file fails
/// the startup.
pub(crate) fn http_access(config: &Http, metrics: &Metrics) -> Result<http::Access, AppError> {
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

/// Creates a cluster client with its own connections.
pub(crate) fn new_cluster(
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
