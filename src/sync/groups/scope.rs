//! Defines which partitions and groups one run of consumer offset sync covers: everything that is
//! mirrored, only the groups that commit often, or the topics of a switch or failover. It sends no
//! requests.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::{MirrorPartition, PartitionValue};
use truemirror_domain::types::TopicPartition;

use super::offsets::Copies;
use crate::jobs::context::MirrorContext;

/// The partitions whose consumer offsets one run syncs.
pub(super) enum Scope {
    /// All partitions that are mirrored.
    All,
    /// The same partitions, but only for these groups.
    Busy(BTreeSet<Arc<str>>),
    /// The final sync for these topics. It covers their partitions once mirroring has stopped, and
    /// before other clients may write to them.
    Stopped(BTreeSet<Arc<str>>),
    /// The mirrored partitions of these topics, before a planned switch stops mirroring them.
    Switching(BTreeSet<Arc<str>>),
}

impl Scope {
    /// Returns the partitions that are in this scope, given the current state of the mirror.
    pub(super) fn copies(&self, context: &MirrorContext) -> Copies {
        let model = context.states.model();
        let topics = context.pick(|topic| Some((topic.desired, topic.destination_topic_id)));

        let mut copies = Copies::new();
        for (key, value) in model.partitions_of(&context.mirror) {
            let topic = &key.partition.topic;
            let (desired, topic_id) = topics.get(topic).copied().unzip();
            if self.includes(topic, desired, &value) {
                copies.insert(key.partition, topic_id.unwrap_or_default());
            }
        }
        copies
    }

    fn includes(
        &self,
        topic: &Arc<str>,
        desired: Option<DesiredState>,
        partition: &PartitionValue,
    ) -> bool {
        match self {
            Self::All | Self::Busy(_) => {
                receives_records(partition)
                    && desired.is_none_or(|desired| desired == DesiredState::Mirroring)
            }
            Self::Switching(topics) => receives_records(partition) && topics.contains(topic),
            Self::Stopped(topics) => {
                topics.contains(topic) && partition.state == PartitionState::Stopped
            }
        }
    }

    /// Returns the offset at which mirroring of a partition was stopped, in the `Stopped` scope.
    /// From there on, the same offset refers to different records on the two clusters.
    pub(super) fn stop_offset(
        &self,
        context: &MirrorContext,
        partition: &TopicPartition,
    ) -> Option<i64> {
        if !matches!(self, Self::Stopped(_)) {
            return None;
        }

        let key = MirrorPartition::new(&context.mirror, &partition.topic, partition.partition);
        let stop = context.states.model().last_mirror(&key)?;
        Some(stop.last_mirror_offset).filter(|offset| *offset >= 0)
    }
}

pub(super) fn receives_records(partition: &PartitionValue) -> bool {
    match partition.state {
        PartitionState::Mirroring | PartitionState::EpochFencing => true,
        // A compacted log can already be copied in this state, with fillers that the log cleaner
        // removes later.
        PartitionState::LogTruncation => partition.fill_stage.needs_cleaner(),
        _ => false,
    }
}
