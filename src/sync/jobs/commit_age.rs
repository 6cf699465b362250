//! Computes how stale the consumer offsets on the destination are, which is the amount of work that
//! groups would repeat after a failover. The age grows between rounds of the offset sync, and while
//! rounds fail or hang.

use std::time::Duration;

use tokio::time::Instant;

/// The timestamps from the last round from which the age is computed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommitAge {
    /// The destination may be missing offsets that were committed after this time. `None` if all
    /// groups are idle and in sync.
    pub(crate) behind_since: Option<Instant>,
    /// The start of the last successful round that read all groups.
    pub(crate) all_asked_at: Instant,
    /// The time between two such rounds.
    pub(crate) interval: Duration,
}

impl CommitAge {
    pub(crate) fn now(&self, is_source_reachable: bool) -> Duration {
        let behind_for = self.behind_since.map(|since| since.elapsed());

        // Once a round is overdue or cannot succeed, there is no evidence that the idle groups are
        // still idle.
        let unasked_for = self.all_asked_at.elapsed();
        let is_round_missing =
            !is_source_reachable || unasked_for > self.interval.saturating_mul(2);

        let unknown_for = is_round_missing.then_some(unasked_for);
        behind_for.max(unknown_for).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn idle_groups_are_not_in_sync_with_an_unreachable_source() {
        let age = CommitAge {
            behind_since: None,
            all_asked_at: Instant::now(),
            interval: Duration::from_secs(30),
        };
        tokio::time::advance(Duration::from_secs(12)).await;

        assert_eq!(age.now(true), Duration::ZERO);
        assert_eq!(age.now(false), Duration::from_secs(12));
    }
}
