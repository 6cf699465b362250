//! Keeps the released Rust API working: the HTTP endpoint for metrics, health and status, with its
//! released types. It wraps the current (`plain`) endpoint, and leaves the data sources that were
//! added later unset.

use std::fmt;

use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use truemirror_http::{self as plain, MetricsRefresh, PeersSource, ReadinessSource, StatusSource};
use truemirror_metrics::Metrics;
use truemirror_security::FileError;

use super::config::security::SecretSource;
use super::security::TlsServer;

/// Where the endpoint gets its data.
#[derive(Clone)]
pub struct Sources {
    /// The metrics.
    pub metrics: Metrics,
    /// Called before each scrape.
    pub refresh: MetricsRefresh,
    /// For `/readyz`.
    pub readiness: ReadinessSource,
    /// For `/api/v1/status`.
    pub status: StatusSource,
    /// For `/api/v1/peers`.
    pub peers: PeersSource,
}

impl fmt::Debug for Sources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sources")
            .field("metrics", &self.metrics)
            .finish_non_exhaustive()
    }
}

/// How the endpoint is secured; by default not at all.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// TLS for every connection; `None` for plain HTTP.
    pub tls: Option<TlsServer>,
    /// The token that requests must carry. The status page, `/livez` and `/readyz` need none.
    pub token: Option<BearerToken>,
}

/// The token that requests must carry. A new token in its file replaces the old one.
#[derive(Clone, Debug)]
pub struct BearerToken(plain::BearerToken);

impl BearerToken {
    /// Reads the token. Blocks for as long as the file system does.
    ///
    /// # Errors
    /// If there is no token, or if it is not a valid header value. If the file becomes invalid
    /// later, the previous token stays in use.
    pub fn new(source: &SecretSource) -> Result<Self, FileError> {
        plain::BearerToken::new(&source.clone().into()).map(Self)
    }
}

/// Serves the clients that `access` allows on `listener`, until `stop` is cancelled.
pub async fn serve(
    listener: TcpListener,
    sources: Sources,
    access: Access,
    stop: CancellationToken,
) {
    let sources = plain::Sources {
        metrics: sources.metrics,
        refresh: sources.refresh,
        readiness: sources.readiness,
        status: sources.status,
        peers: sources.peers,
        state_error: None,
        verdicts: None,
        applications: None,
        active: None,
    };
    let access = plain::Access {
        tls: access.tls.map(|tls| tls.0),
        token: access.token.map(|token| token.0),
    };

    plain::serve(listener, sources, access, stop).await;
}
