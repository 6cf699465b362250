//! Delays the last offset sync of a failover until the source responds. A brief outage then does not
//! leave groups with stale offsets, while a failover from a source that is down does not wait.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use truemirror_domain::failover::source_liveness::{LAST_TRY, PROBE_TIMEOUT, RECORDS, SILENT};
use truemirror_kafka::cluster::Topics;

use crate::jobs::context::MirrorContext;

const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Returns true when the source responds, and false when none of these topics waits for it any
/// longer. Without the last sync, groups reprocess records, and a new group has no offset.
pub(super) async fn until_source_responds(context: &MirrorContext, topics: &[Arc<str>]) -> bool {
    let contact = &context.source_contact;
    let began_at = Instant::now();
    let mut is_first_try = true;

    loop {
        let model = context.states.model();
        let waits = topics
            .iter()
            .map(|topic| model.source_wait(&context.mirror, topic));
        let has_answered = waits
            .filter(|wait| !wait.is_abandoned)
            .map(|wait| wait.has_answered);

        let time_limit = match has_answered.max() {
            // The partitions may already have waited for their last records, which counts.
            Some(true) if contact.silence().lasted.max(began_at.elapsed()) < RECORDS => {
                PROBE_TIMEOUT
            }
            _ if contact.is_down() => return false,
            // A source that is up can still reject or throttle every request.
            Some(false) if began_at.elapsed() < SILENT => PROBE_TIMEOUT,
            _ if is_first_try => LAST_TRY,
            _ => return false,
        };
        is_first_try = false;

        let request = context.source.refresh(Topics::Named(Vec::new()));
        if let Ok(Ok(_)) = timeout(time_limit, request).await {
            contact.answered();
            return true;
        }
        sleep(RETRY_PAUSE).await;
    }
}
