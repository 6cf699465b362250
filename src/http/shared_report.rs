//! Caches a JSON report, such as that of `/api/v1/readiness`, for one second. Building a report
//! queries the Kafka clusters, so concurrent HTTP requests share a single result.

use std::time::Duration;

use bytes::Bytes;
use hyper::header::{HeaderMap, HeaderValue};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::sources::ReportSource;

/// How long a report is reused.
const MAX_AGE: Duration = Duration::from_secs(1);

/// The header in which the status page names the moment that it shows. A report that was built for
/// another moment may be from before a switch.
const MOMENT_HEADER: &str = "truemirror-moment";

struct Built {
    at: Instant,
    moment: Option<HeaderValue>,
    json: Bytes,
}

#[derive(Default)]
pub(super) struct SharedReport(Mutex<Option<Built>>);

impl SharedReport {
    /// Returns the cached report, or builds a new one with `inspect` if it is out of date. Holds the
    /// lock while the report is built, so that other readers wait for the same result.
    pub(super) async fn read(&self, inspect: &ReportSource, headers: &HeaderMap) -> Bytes {
        let moment = headers.get(MOMENT_HEADER).cloned();
        let mut last = self.0.lock().await;
        if let Some(built) = last
            .as_ref()
            .filter(|built| built.at.elapsed() < MAX_AGE && built.moment == moment)
        {
            return built.json.clone();
        }

        let json = Bytes::from(inspect().await);
        let at = Instant::now();
        last.insert(Built { at, moment, json }).json.clone()
    }
}
