//! The note that remembers that a topic is or was compacted, because its log keeps the missing
//! offsets after `cleanup.policy` changes. The note is *open* while the topic is compacted, and is
//! *closed* with the end offsets at the change. `records::compaction` uses it when logs are
//! compared.

use super::group_records::OffsetsByPartition;
use super::short_id::ShortId;
use crate::side::BySide;
use crate::types::TopicId;

/// The note of a topic that is or was compacted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compaction {
    pub ids: BySide<ShortId>,
    /// The log end offsets of the partitions when the topic stopped being compacted. Empty while
    /// the note is open.
    pub ends: OffsetsByPartition,
}

impl Compaction {
    /// The note of a topic that is compacted now.
    pub fn open(ids: BySide<TopicId>) -> Self {
        Self::closed(OffsetsByPartition::new(), ids)
    }

    /// The note of a topic whose compaction has ended when its partitions had these `ends`.
    pub fn closed(ends: OffsetsByPartition, ids: BySide<TopicId>) -> Self {
        Self {
            ids: ids.map(ShortId::from),
            ends,
        }
    }

    pub fn is_open(&self) -> bool {
        self.ends.is_empty()
    }

    /// True if the note names one of these topics, as source or as destination. One match is
    /// enough, because a log keeps its missing offsets when the topic on the other cluster is
    /// recreated.
    pub fn is_about(&self, ids: BySide<TopicId>) -> bool {
        let noted = [self.ids.source, self.ids.destination];
        let is_noted = |id: TopicId| !id.is_zero() && noted.contains(&id.into());
        is_noted(ids.source) || is_noted(ids.destination)
    }

    /// The offset below which compaction may have removed records of a partition. `None` while the
    /// note is open.
    pub(crate) fn end(&self, partition: i32) -> Option<i64> {
        if self.is_open() {
            return None;
        }
        // A partition that was added after compaction was turned off has no end offset in the note.
        Some(self.ends.get(&partition).copied().unwrap_or(0))
    }
}
