//! The offsets of a partition's last turn, as the state topic stores them. From these,
//! [`history`](crate::failback::history) works out which records both logs share at a failback.

use crate::side::BySide;
use crate::types::{LeaderEpoch, TopicId};

/// The offsets of one turn of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct History {
    /// The topic that was read.
    pub source_topic_id: TopicId,
    /// The topic that was written.
    pub destination_topic_id: TopicId,
    /// The number of this turn among all turns between these two topics, in both directions. Turns
    /// are counted because the clocks of two clusters cannot be trusted to order them.
    pub number: i32,
    /// The first offset that the mirror wrote in this turn.
    pub written_from: i64,
    /// Both logs had the same records below this offset when this value was stored.
    pub copied_end: i64,
    /// The source's leader epoch at `copied_end`. If the source later has a higher epoch at a
    /// copied offset, it has lost the record that was copied from there.
    pub source_epoch: LeaderEpoch,
    /// The destination's log end offset when the turn ended, including the control records that
    /// truemirror writes at that point. `None` while the turn lasts.
    pub log_end: Option<i64>,
}

impl History {
    /// A turn that has ended, and of which only the topic ids are known.
    pub fn unknown(ids: BySide<TopicId>) -> Self {
        Self {
            source_topic_id: ids.source,
            destination_topic_id: ids.destination,
            number: 1,
            written_from: 0,
            copied_end: 0,
            source_epoch: LeaderEpoch::NONE,
            log_end: Some(0),
        }
    }

    /// The ids of the source topic and of the destination topic.
    pub fn ids(&self) -> BySide<TopicId> {
        BySide {
            source: self.source_topic_id,
            destination: self.destination_topic_id,
        }
    }
}

/// Which mirror ran a turn, from the view of the mirror that is about to copy the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Author {
    /// This mirror.
    Itself,
    /// Another mirror, or a deleted one, in the same direction.
    Another,
    /// A mirror in the other direction.
    Reverse,
}

/// A turn and its mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthoredTurn {
    /// The turn.
    pub history: History,
    /// Its mirror.
    pub author: Author,
}

impl AuthoredTurn {
    /// True for a turn of this mirror that has not ended.
    pub fn goes_on(&self) -> bool {
        self.author == Author::Itself && self.history.log_end.is_none()
    }
}
