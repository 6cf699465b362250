//! Tracks a partition's leader on the destination, and which lane to that broker its Produce
//! requests use.

use std::sync::Arc;

use truemirror_config::Acks;
use truemirror_domain::types::{BrokerId, LeaderEpoch};
use truemirror_takeover::stuck_watermarks::StuckWatermark;

use crate::keys::LaneKey;

/// The number of lanes for each broker with acks=all. A connection then blocks until the followers
/// have its batches, so more connections help. With acks=1, one connection keeps a broker busy.
const LANES_ACKS_ALL: i32 = 3;

/// A partition's leader on the destination, and the state of its appends to that broker.
#[derive(Debug, Default)]
pub(crate) struct DestinationLeader {
    leader: Option<(BrokerId, LeaderEpoch)>,
    /// How often the lane had lost its connection when the partition last read the leader's log.
    /// After another loss, it must read the log again before it sends.
    pub(crate) lane_losses: u64,
    /// This process has filled a hole in the partition with control batches. From then on, the
    /// batch before each further hole waits for the followers.
    has_holes: bool,
    /// The broker on whose lane the partition is queued as ready to send. Entries on the lanes of
    /// earlier leaders are stale.
    listed_at: Option<BrokerId>,
    /// The broker's error message for the last rejected batch.
    refusal: Option<Arc<str>>,
    stuck_watermark: Option<Box<StuckWatermark>>,
}

impl DestinationLeader {
    pub(crate) fn leader(&self) -> Option<(BrokerId, LeaderEpoch)> {
        self.leader
    }

    pub(crate) fn broker(&self) -> Option<BrokerId> {
        self.leader.map(|(broker, _)| broker)
    }

    pub(crate) fn follow(&mut self, leader: Option<(BrokerId, LeaderEpoch)>) {
        self.leader = leader;
    }

    /// Returns the lane for the partition's Produce requests. With acks=1, partitions with holes
    /// use lane 1 instead of lane 0. Their batches wait for the followers, which must not delay
    /// other partitions.
    pub(super) fn lane(&self, acks: Acks, partition: i32) -> Option<LaneKey> {
        let number = match acks {
            Acks::Leader => u16::from(self.has_holes),
            Acks::All => u16::try_from(partition % LANES_ACKS_ALL).unwrap_or(0),
        };
        self.broker().map(|broker| LaneKey { broker, number })
    }

    pub(crate) fn stuck_watermark(&self) -> Option<&StuckWatermark> {
        self.stuck_watermark.as_deref()
    }

    pub(crate) fn set_stuck_watermark(&mut self, cause: Option<StuckWatermark>) {
        self.stuck_watermark = cause.map(Box::new);
    }

    pub(crate) fn has_holes(&self) -> bool {
        self.has_holes
    }

    /// Called when a hole is filled. Returns true for the first one, which moves the partition to
    /// another lane.
    pub(crate) fn add_hole(&mut self) -> bool {
        !std::mem::replace(&mut self.has_holes, true)
    }

    /// Marks the partition as queued on its current leader's lane. False if it is already queued
    /// there.
    pub(crate) fn list(&mut self) -> bool {
        let broker = self.broker();
        std::mem::replace(&mut self.listed_at, broker) != broker
    }

    /// Removes the partition from the queue of this broker's lane. False if the entry was stale.
    pub(crate) fn unlist(&mut self, broker: BrokerId) -> bool {
        self.listed_at.take_if(|at| *at == broker).is_some()
    }

    pub(super) fn invalidate_lane_entries(&mut self) {
        self.listed_at = None;
    }

    pub(crate) fn refused(&mut self, message: Option<Arc<str>>) {
        self.refusal = message;
    }

    pub(crate) fn take_refusal(&mut self) -> Option<Arc<str>> {
        self.refusal.take()
    }
}
