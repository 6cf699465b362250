//! Lets all readers of a report share one inspection of the clusters.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::sources::ReportSource;

/// How long one inspection serves all readers.
const MAX_AGE: Duration = Duration::from_secs(1);

/// The last report, with its time.
#[derive(Default)]
pub(super) struct SharedReport(Mutex<Option<(Instant, Bytes)>>);

impl SharedReport {
    /// The lock stays during an inspection, so that other readers wait for its result.
    pub(super) async fn read(&self, inspect: Option<&ReportSource>) -> Option<Bytes> {
        let mut last = self.0.lock().await;
        if last.as_ref().is_none_or(|(at, _)| at.elapsed() >= MAX_AGE) {
            let json = Bytes::from(inspect?().await);
            *last = Some((Instant::now(), json));
        }
        last.as_ref().map(|(_, json)| json.clone())
    }
}
