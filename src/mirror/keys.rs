//! The identifiers that a mirror uses for its partitions, its fetchers (Fetch loops on the source)
//! and its lanes (connections to the destination).

use truemirror_domain::types::BrokerId;
use truemirror_kafka::records::isolation::IsolationLevel;

/// The key of a partition in the mirror's table. A key is never used again.
pub(crate) type PartitionKey = u64;

/// Identifies a partition in a request. The response is dropped if the partition's append state
/// machine has been replaced by then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Tag {
    pub(crate) key: PartitionKey,
    /// Increases each time the partition's append state machine is replaced.
    pub(crate) generation: u64,
}

/// The key of a fetcher. A fetcher serves only one destination broker, so that the memory of its
/// Fetch responses is charged to that broker's budget alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FetcherKey {
    /// The source broker that leads the partitions.
    pub(crate) source: BrokerId,
    /// The destination broker that leads their copies.
    pub(crate) destination: BrokerId,
    /// A number below `fetchers_per_broker`.
    pub(crate) number: u16,
    pub(crate) isolation: IsolationLevel,
}

/// The key of a connection for Produce requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct LaneKey {
    pub(crate) broker: BrokerId,
    pub(crate) number: u16,
}

impl LaneKey {
    /// The lane for large batches of fillers. They take a broker a long time, and the records of
    /// other topics must not wait for them.
    pub(crate) const fn for_fills(broker: BrokerId) -> Self {
        Self { broker, number: 3 }
    }

    /// The lane for batches that are sent while earlier appends are still replicating. They must
    /// not queue behind a request that waits for the followers.
    pub(crate) const fn for_overlap(broker: BrokerId) -> Self {
        Self { broker, number: 4 }
    }

    pub(crate) fn is_for_overlap(self) -> bool {
        self == Self::for_overlap(self.broker)
    }
}

/// The key of a connection for control batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MarkerLane {
    pub(crate) broker: BrokerId,
    /// The connection is for long runs of control batches, which must not delay short ones.
    pub(crate) is_wide: bool,
}
