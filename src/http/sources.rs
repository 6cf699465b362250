//! The callbacks through which the HTTP endpoint gets its data. The daemon provides them, so this
//! crate needs no knowledge of mirrors or clusters.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::watch;
use truemirror_domain::failback::polls::Poll;
use truemirror_domain::status::Status;
use truemirror_metrics::Metrics;

use super::peers::PeerResponse;

/// Returns the current state of the process. Called off the async threads; should take milliseconds
/// at most.
pub type StatusSource = Arc<dyn Fn() -> Status + Send + Sync>;

/// Requests the status of the other processes. Must complete within seconds.
pub type PeersSource = Arc<dyn Fn() -> BoxFuture<'static, Vec<PeerResponse>> + Send + Sync>;

/// Returns whether the process can do its work. Must be quick.
pub type ReadinessSource = Arc<dyn Fn() -> Readiness + Send + Sync>;

/// Brings gauges that grow with time (lag, last contact) up to date before a scrape. Called off the
/// async threads.
pub type MetricsRefresh = Arc<dyn Fn() + Send + Sync>;

/// Inspects the clusters, and returns a report as JSON. Must end within seconds.
pub type ReportSource = Arc<dyn Fn() -> BoxFuture<'static, Vec<u8>> + Send + Sync>;

/// Returns the active cluster of a topic, or of all topics, as JSON. Must end within a second or
/// two.
pub type ActiveSource = Arc<dyn Fn(Poll) -> BoxFuture<'static, Vec<u8>> + Send + Sync>;

/// Whether the process can do its own work. An unreachable source does not matter here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Readiness {
    /// A message for each unmet condition. If this is empty, the process is ready.
    pub missing: Vec<String>,
}

/// The data sources of the endpoint.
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
    /// For `/api/v1/status`: why writes to the state topic are failing.
    pub state_error: watch::Receiver<Option<String>>,
    /// For `/api/v1/readiness`.
    pub verdicts: ReportSource,
    /// For `/api/v1/overview`. Must end within a second or two.
    pub overview: ReportSource,
    /// For `/api/v1/applications`.
    pub applications: ReportSource,
    /// For `/api/v1/active`.
    pub active: ActiveSource,
}
