//! One offset for each partition of a topic, such as its log start or log end offsets, as the state
//! topic stores them. They carry the topic id, so that they are never applied to a recreated topic.

use super::group_records::OffsetsByPartition;
use super::short_id::ShortId;
use crate::types::TopicId;

/// Offsets of one topic on one cluster. They say nothing about a later topic of the same name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogOffsets {
    pub topic: ShortId,
    pub offsets: OffsetsByPartition,
}

impl LogOffsets {
    pub fn new(topic_id: TopicId, offsets: OffsetsByPartition) -> Self {
        Self {
            topic: topic_id.into(),
            offsets,
        }
    }

    /// The offsets, if they belong to the topic with this id.
    pub fn of_topic(&self, topic_id: TopicId) -> Option<&OffsetsByPartition> {
        (self.topic == ShortId::from(topic_id)).then_some(&self.offsets)
    }

    /// Lowers the offset of each partition that has a lower limit.
    pub fn lower_to(&mut self, limits: impl IntoIterator<Item = (i32, i64)>) {
        for (partition, limit) in limits {
            if let Some(offset) = self.offsets.get_mut(&partition) {
                *offset = limit.min(*offset);
            }
        }
    }
}
