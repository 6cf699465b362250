//! The age of the groups' commits at the destination: the work that a failover repeats. It grows
//! between two rounds, and while rounds fail or hang. Must not send a request.

use std::time::Duration;

use tokio::time::Instant;

/// The facts of the last round about the age.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommitAge {
    /// The destination can lack the commits that were made after this time. `None` if all groups
    /// are quiet, and have equal commits at both clusters.
    pub(crate) behind_since: Option<Instant>,
    /// The beginning of the last round without an error that has asked all groups.
    pub(crate) all_asked_at: Instant,
    /// The time between two such rounds.
    pub(crate) interval: Duration,
}

impl CommitAge {
    pub(crate) fn now(&self) -> Duration {
        let behind_for = self.behind_since.map(|since| since.elapsed());

        // Once a round is missing, nothing shows that the quiet groups are still quiet.
        let unasked_for = self.all_asked_at.elapsed();
        let is_round_missing = unasked_for > self.interval.saturating_mul(2);

        let unknown_for = is_round_missing.then_some(unasked_for);
        behind_for.max(unknown_for).unwrap_or_default()
    }
}
