//! Caches a JSON report, such as that of `/api/v1/readiness`, for one second. Building a report
//! queries the Kafka clusters, so concurrent HTTP requests share a single result.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::sources::ReportSource;

/// How long a report is reused.
const MAX_AGE: Duration = Duration::from_secs(1);

/// The last report, and when it was built.
#[derive(Default)]
pub(super) struct SharedReport(Mutex<Option<(Instant, Bytes)>>);

impl SharedReport {
    /// Returns the cached report, or builds a new one with `inspect` if it is too old. Holds the
    /// lock while the report is built, so that other readers wait for the same result.
    pub(super) async fn read(&self, inspect: &ReportSource) -> Bytes {
        let mut last = self.0.lock().await;
        if let Some((_, json)) = last.as_ref().filter(|(at, _)| at.elapsed() < MAX_AGE) {
            return json.clone();
        }

        let json = Bytes::from(inspect().await);
        *last = Some((Instant::now(), json.clone()));
        json
    }
}
