//! With `mirror.topics.start`, a copy begins after the source's log start offset, and skips the
//! older records. The state topic stores the first offsets together with both topic ids, so that
//! they never apply to a recreated topic.

use crate::side::BySide;
use crate::state_topic::group_records::OffsetsByPartition;
use crate::state_topic::short_id::ShortId;
use crate::types::TopicId;

/// `mirror.topics.start`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    #[default]
    Earliest,
    Latest,
    /// Milliseconds since 1970.
    Time(i64),
}

/// The first mirrored offset of each partition, and the ids of the two topics to which they apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LateStart {
    pub first_offsets: OffsetsByPartition,
    /// The id of the source topic.
    pub original: ShortId,
    /// The id of the destination topic.
    pub copy: ShortId,
}

impl LateStart {
    pub fn new(first_offsets: OffsetsByPartition, original: TopicId, copy: TopicId) -> Self {
        Self {
            first_offsets,
            original: original.into(),
            copy: copy.into(),
        }
    }

    /// True if the first offsets belong to these two topics, and not to earlier topics of the same
    /// name. The ids may be in either order, because after a failback the original topic is the
    /// destination.
    pub fn is_about(&self, ids: BySide<TopicId>) -> bool {
        self.has_ids(ids.source, ids.destination) || self.has_ids(ids.destination, ids.source)
    }

    /// The first offset of the copy of a partition. 0 if one of the topics has been replaced, so
    /// that no record is left out by mistake.
    pub fn first_offset(&self, partition: i32, original: TopicId, copy: TopicId) -> i64 {
        match self.first_offsets.get(&partition) {
            Some(offset) if self.has_ids(original, copy) => *offset,
            _ => 0,
        }
    }

    fn has_ids(&self, original: TopicId, copy: TopicId) -> bool {
        self.original.may_be(original) && self.copy.may_be(copy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_offsets_apply_only_to_their_topic_ids_and_partitions() {
        let [unknown, original, copy, other] = [0, 1, 2, 3].map(|byte| TopicId([byte; 16]));
        let note = LateStart::new([(0, 7)].into(), original, copy);
        for (partition, ids, wanted) in [
            (0, [original, copy], 7),
            (0, [unknown, copy], 7),
            (1, [original, copy], 0),
            (0, [other, copy], 0),
            (0, [original, other], 0),
        ] {
            assert_eq!(note.first_offset(partition, ids[0], ids[1]), wanted);
        }
    }

    #[test]
    fn start_offsets_do_not_apply_to_a_recreated_topic() {
        let [original, copy, other] = [1, 2, 3].map(|byte| TopicId([byte; 16]));
        let note = LateStart::new(OffsetsByPartition::new(), original, copy);
        let is_about = |source, destination| {
            note.is_about(BySide {
                source,
                destination,
            })
        };

        assert!(is_about(original, copy));
        assert!(is_about(copy, original));
        assert!(!is_about(original, other));
        assert!(!is_about(other, copy));
    }
}
