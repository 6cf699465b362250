//! When mirroring of a topic is stopped, its consumer offsets are synced one final time. This file
//! delays that sync until the source responds, but only if the source has responded at some point
//! since stopping began. A brief outage then does not leave groups with stale offsets, while a
//! failover from a dead source does not wait. This file only probes the source.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use truemirror_domain::failover::source_liveness::RECORDS;
use truemirror_kafka::cluster::Topics;

use crate::jobs::context::MirrorContext;

/// The timeout for one probe, which is then retried.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const PROBE_PAUSE: Duration = Duration::from_millis(200);

/// Returns when the source responds, or when none of these topics needs to wait for it any longer.
/// The wait is worthwhile because without the final sync, groups reprocess records, and a new group
/// has no offset.
pub(super) async fn until_source_responds(context: &MirrorContext, topics: &[Arc<str>]) {
    let began_at = Instant::now();
    let is_owed_wait = || {
        // The partitions may already have waited for the source to send their last records. So the
        // timeout counts from the source's last response, if that was before this call.
        let since_last_answer = context.source_contact.view().since_last_answer;
        let unresponsive_for = since_last_answer
            .unwrap_or_default()
            .max(began_at.elapsed());

        let model = context.states.model();
        let mut waits = topics
            .iter()
            .map(|topic| model.source_wait(&context.mirror, topic));
        unresponsive_for < RECORDS && waits.any(|wait| wait.has_answered && !wait.is_abandoned)
    };

    while is_owed_wait() {
        let probe = context.source.refresh(Topics::Named(Vec::new()));
        if let Ok(Ok(_)) = timeout(PROBE_TIMEOUT, probe).await {
            return context.source_contact.answered();
        }
        sleep(PROBE_PAUSE).await;
    }
}
