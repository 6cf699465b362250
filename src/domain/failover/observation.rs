//! Observations: how stale a partition's copy is, and how its owner has stopped it. They are
//! collected from all processes to estimate data loss.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::append::unconfirmed::UnconfirmedOffsets;
use crate::reasons::Reason;
use crate::state_topic::failover::StoppedPartition;
use crate::types::TopicPartition;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observation {
    /// The time since the copy last had every offset below the source's high watermark. `None`
    /// until this owner has seen that happen, because its own start time says nothing about older
    /// records.
    pub age: Option<Duration>,
    /// How this owner ended the mirroring of the partition, if it did.
    pub stop: Option<StoppedPartition>,
    /// The last offsets of the copy, if leader elections may have put an append at the wrong offset
    /// there, and they have not been compared with the source yet.
    pub unconfirmed: Option<UnconfirmedOffsets>,
    pub stall: Option<Stall>,
}

/// Why a partition has made no progress for a minute, keeps failing, or cannot catch up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stall {
    pub reason: Arc<Reason>,
    /// Waiting does not help.
    pub needs_operator: bool,
}

/// A partition has no entry if its owner does not respond.
pub type Observations = BTreeMap<TopicPartition, Observation>;
