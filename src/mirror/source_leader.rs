//! The source broker from which a partition is fetched. Must not fetch.

use tokio::time::Instant;

use crate::domain::types::{BrokerId, LeaderEpoch};

/// The key of a fetcher. A fetcher serves one destination broker, so that the frames that it holds are charged to this broker alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct FetcherKey {
    /// The source broker that leads the partitions.
    pub(super) source: BrokerId,
    /// The destination broker that leads their copies.
    pub(super) destination: BrokerId,
    /// A number below `fetchers_per_broker`.
    pub(super) number: u16,
    /// The fetcher also reads behind the last stable offset, for partitions that are being stopped.
    pub(super) undecided: bool,
}

/// The source's leader of a partition, as fetches see it.
#[derive(Debug)]
pub(super) struct SourceLeader {
    /// The fetcher that asks the leader; `None` while one cluster has no leader for the partition.
    pub(super) fetcher: Option<FetcherKey>,
    pub(super) epoch: LeaderEpoch,
    /// Since when a new leader has not confirmed that it has the copied records.
    pub(super) unconfirmed_since: Option<Instant>,
    /// The partition is left out of the fetches for a moment.
    pub(super) is_delayed: bool,
}

impl Default for SourceLeader {
    fn default() -> Self {
        Self {
            fetcher: None,
            epoch: LeaderEpoch::NONE,
            unconfirmed_since: None,
            is_delayed: false,
        }
    }
}
