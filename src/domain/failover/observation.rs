//! The facts about a partition that only its owner has. Must not collect them.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::append::unconfirmed::UnconfirmedOffsets;
use crate::state_topic::stop::StoppedPartition;
use crate::types::TopicPartition;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Observation {
    /// The time since the copy last had every offset below the source's high watermark. `None`
    /// until this owner has seen such a moment: its own start says nothing about older records.
    pub age: Option<Duration>,
    /// How this owner has stopped the partition.
    pub stop: Option<StoppedPartition>,
    /// The last offsets of the copy, while they wait for a comparison with the source.
    pub unconfirmed: Option<UnconfirmedOffsets>,
}

/// A partition without an entry has no owner that answers.
pub type Observations = BTreeMap<TopicPartition, Observation>;
