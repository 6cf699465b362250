//! Keeps the released Rust API working: the rules by which a stop used to give up on its source.

use std::time::Duration;

use truemirror_domain::failover::source_liveness::{RECORDS, SILENT};

/// A source whose brokers reject connections counts as down after this time.
pub const REFUSED: Duration = Duration::from_millis(500);

/// True if the source counted as down before the stop. `has_failed` says that the last request to
/// it failed, which alone proves nothing: one connection can hang while fetches succeed. The source
/// may also be back by now, so a stop still tries it once.
pub fn is_known_dead(
    has_failed: bool,
    unresponsive_for: Option<Duration>,
    long_poll: Duration,
) -> bool {
    has_failed
        && unresponsive_for.is_some_and(|unresponsive_for| unresponsive_for > long_poll + REFUSED)
}

/// How long the source has been unresponsive, after a request for the partition got no response.
#[derive(Clone, Copy, Debug)]
pub struct Silence {
    /// The partition's leader rejects connections, and there is no other broker that might accept
    /// one.
    pub refused: bool,
    /// Time since the source last responded for the partition, or since the stop began if that is
    /// shorter.
    pub partition: Duration,
    /// Time since any source broker responded; `None` if it is not known yet.
    pub cluster: Option<Duration>,
    /// How long a broker may hold back the response to a fetch.
    pub long_poll: Duration,
}

impl Silence {
    /// True if no broker responds, or if the partition has waited for the whole `RECORDS` timeout.
    pub fn is_gone(&self) -> bool {
        let limit = self.long_poll + if self.refused { REFUSED } else { SILENT };
        let is_cluster_gone = self
            .cluster
            .is_some_and(|unresponsive_for| unresponsive_for.min(self.partition) > limit);
        is_cluster_gone || self.partition > self.long_poll + RECORDS
    }
}
