//! Before a readiness check, waits until this process has caught up with the state topics of both
//! clusters, the internal topics that record which cluster is active. A process that had not yet
//! seen a failover would report the potential data loss for the wrong direction.
//!
//! The process's existing readers consume the topics; this file only waits for them.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::side::{BySide, Side};
use truemirror_inventory::ClusterFacts;

use super::connections::Connections;

/// How long to wait for a state topic to be read to its end.
const TIMEOUT: Duration = Duration::from_secs(3);

const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl Connections {
    /// Waits for both state topics, and returns the sides whose topic could not be confirmed as
    /// read to its end. An unreachable cluster is not waited for.
    pub(crate) async fn read_newest_states(
        &self,
        facts: &BySide<ClusterFacts>,
        time_limit: Duration,
    ) -> Vec<Side> {
        let limit = TIMEOUT.min(time_limit);
        let (has_destination, has_source) = tokio::join!(
            self.read_destination_states(&facts.destination, limit),
            self.read_source_states(&facts.source, limit),
        );

        let mut unread = Vec::new();
        if !has_destination {
            unread.push(Side::Destination);
        }
        if !has_source {
            unread.push(Side::Source);
        }
        unread
    }

    async fn read_destination_states(&self, facts: &ClusterFacts, limit: Duration) -> bool {
        // A standalone command has only just read both topics, so it is up to date.
        let Some(states) = &self.process_states else {
            return true;
        };
        if facts.listing.is_unknown() {
            return states.model().is_loaded();
        }
        retry_for(limit, || states.read_to_end(limit)).await
    }

    async fn read_source_states(&self, facts: &ClusterFacts, limit: Duration) -> bool {
        let (Some(pairing), Some(_)) = (&self.pairing, facts.metadata()) else {
            return true;
        };
        if self.process_states.is_none() {
            return pairing.link() != Link::Unreadable;
        }
        retry_for(limit, || pairing.read_to_end()).await
    }
}

/// Retries `attempt` until it succeeds. Returns false if `limit` expires first.
async fn retry_for<F: Future<Output = bool> + Send>(
    limit: Duration,
    attempt: impl Fn() -> F + Send + Sync,
) -> bool {
    let attempts = async {
        while !attempt().await {
            sleep(RETRY_PAUSE).await;
        }
    };
    timeout(limit, Box::pin(attempts)).await.is_ok()
}
