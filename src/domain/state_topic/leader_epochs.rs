//! The state that `stop --raise-epochs` keeps in a topic's record in the state topic. That option
//! first raises the destination's leader epochs above the source's through leader elections, so
//! that running consumers can move over. `domain::failover::epochs` plans the elections.

use std::sync::Arc;

use crate::types::{BrokerId, LeaderEpoch};

/// The leader epochs of a source topic, and the progress of a stop that raises those of the copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderEpochs {
    /// The last known epochs of the source, by partition. Partitions past the end of the list have
    /// epoch 0.
    pub source: Arc<[LeaderEpoch]>,
    /// The progress of the stop.
    pub raise: Raise,
    /// The partitions whose replica order and leader truemirror has changed for the elections, and
    /// must restore.
    pub origins: Arc<[Origin]>,
}

/// The progress of a stop with `--raise-epochs`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Raise {
    /// The topic is not stopped, or its stop leaves the epochs as they are.
    #[default]
    Off,
    /// The stop has begun. The last records may not be copied yet.
    Wanted,
    /// The last records of all partitions have been mirrored, so the elections can run now.
    Due,
    /// The epochs have risen as far as they could.
    Done,
}

/// The leader and replicas that a destination partition had before the elections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The partition's index.
    pub partition: i32,
    /// Its leader.
    pub leader: BrokerId,
    /// Its replicas, in their order.
    pub replicas: Vec<BrokerId>,
}

impl LeaderEpochs {
    /// True while the epochs still have to be raised. Until then the topic must not be made
    /// writable for clients.
    pub fn are_awaited(&self) -> bool {
        matches!(self.raise, Raise::Wanted | Raise::Due)
    }
}
