//! The state of an early rescue: its progress and its size, as the state topic stores them.
//!
//! The standby may turn out to be the cluster that clients use, in which case no repair runs and
//! the saved records stay in their topic. `truemirror replay`, which sends a rescue topic to the
//! active cluster, needs their [`Fate`] to avoid sending them a second time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::group_records::OffsetsByPartition;
use crate::types::TopicId;

const GIB: u64 = 1 << 30;

/// The size limits for the early rescues of one topic and of one mirror. If clients are in fact
/// writing to the standby, a rescue keeps copying their live traffic. The limits protect the
/// brokers' disks.
pub const TOPIC_LIMIT_GIB: u64 = 1;
pub const MIRROR_LIMIT_GIB: u64 = 10;

/// The early rescues of a mirror, by the name of the rescue topic.
pub type EarlyRescues = BTreeMap<Arc<str>, EarlyRescue>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EarlyRescue {
    /// The topic whose records are rescued.
    pub topic: Arc<str>,
    pub topic_id: TopicId,
    /// The partition count of the rescue topic.
    pub partitions: i32,
    /// For each partition, the range of offsets whose records have been saved.
    pub saved: BTreeMap<i32, Range<i64>>,
    /// An upper bound of the size of the rescue topic, without its replicas.
    pub bytes: u64,
    /// Why further records are not rescued.
    pub blocker: Option<Arc<str>>,
    pub fate: Fate,
}

/// Whether the rescued records are still in their own topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    /// They are still there, and a repair may or may not remove them.
    Undecided,
    /// A repair or retention has removed them.
    Removed,
    /// This cluster became active when the topic had these log start offsets. So the records from
    /// there on stayed in the topic.
    Kept(OffsetsByPartition),
}

impl EarlyRescue {
    pub const fn new(topic: Arc<str>, topic_id: TopicId, partitions: i32) -> Self {
        Self {
            topic,
            topic_id,
            partitions,
            saved: BTreeMap::new(),
            bytes: 0,
            blocker: None,
            fate: Fate::Undecided,
        }
    }

    /// True if the rescue is about the topic with this id, and it is still open whether its records
    /// will be removed from that topic.
    pub fn is_undecided_in(&self, topic_id: TopicId) -> bool {
        self.fate == Fate::Undecided && self.topic_id == topic_id
    }

    /// True if more records of a topic with this id and partition count fit into this rescue topic.
    pub fn can_continue(&self, topic_id: TopicId, partitions: i32) -> bool {
        self.is_undecided_in(topic_id) && self.partitions >= partitions
    }

    /// Returns, for each partition, the offset from which the records have stayed in their topic.
    pub fn kept_from(&self) -> OffsetsByPartition {
        match &self.fate {
            Fate::Kept(log_starts) => log_starts.clone(),
            Fate::Undecided | Fate::Removed => OffsetsByPartition::new(),
        }
    }

    /// True if all rescued records have stayed in their topic, so there is nothing to replay.
    pub fn is_redundant(&self) -> bool {
        let Fate::Kept(log_starts) = &self.fate else {
            return false;
        };
        let mut saved = self.saved.iter();
        saved.all(|(index, offsets)| {
            log_starts
                .get(index)
                .is_some_and(|start| *start <= offsets.start)
        })
    }

    /// Returns the part of the `expired` offsets of a partition that this rescue has not saved. If
    /// that part has two pieces, the range includes both.
    pub fn unsaved(&self, partition: i32, expired: Range<i64>) -> Range<i64> {
        match self.saved.get(&partition) {
            Some(saved) if saved.start <= expired.start => {
                expired.start.max(saved.end)..expired.end
            }
            Some(saved) if saved.end >= expired.end => expired.start..expired.end.min(saved.start),
            _ => expired,
        }
    }
}

/// The bytes that the early rescue of `topic` may still write, given all `rescues` of its mirror.
pub fn room_for(topic: &str, rescues: &EarlyRescues) -> u64 {
    let mut for_topic = TOPIC_LIMIT_GIB * GIB;
    let mut for_mirror = MIRROR_LIMIT_GIB * GIB;
    for rescue in rescues
        .values()
        .filter(|rescue| rescue.fate == Fate::Undecided)
    {
        for_mirror = for_mirror.saturating_sub(rescue.bytes);
        if *rescue.topic == *topic {
            for_topic = for_topic.saturating_sub(rescue.bytes);
        }
    }
    for_topic.min(for_mirror)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rescue(topic: &str, bytes: u64, fate: Fate) -> EarlyRescue {
        EarlyRescue {
            saved: [(0, 20..30)].into(),
            bytes,
            fate,
            ..EarlyRescue::new(topic.into(), TopicId([1; 16]), 1)
        }
    }

    #[test]
    fn only_saved_records_still_awaiting_truncation_count_towards_the_rescue_topic_size_limits() {
        let mut rescues = EarlyRescues::from([
            ("1".into(), rescue("orders", GIB - 5, Fate::Undecided)),
            ("2".into(), rescue("clicks", GIB, Fate::Removed)),
        ]);
        assert_eq!(room_for("orders", &rescues), 5);
        assert_eq!(room_for("clicks", &rescues), GIB);

        rescues.insert("3".into(), rescue("others", 9 * GIB, Fate::Undecided));
        assert_eq!(room_for("clicks", &rescues), 5);
    }

    #[test]
    fn a_rescue_topic_is_redundant_only_if_all_its_records_stayed_in_their_original_topic() {
        let is_redundant = |fate| rescue("orders", 1, fate).is_redundant();

        assert!(is_redundant(Fate::Kept([(0, 20)].into())));
        assert!(!is_redundant(Fate::Kept([(0, 21)].into())));
        assert!(!is_redundant(Fate::Kept([].into())));
        assert!(!is_redundant(Fate::Removed));
    }

    #[test]
    fn expired_offsets_do_not_count_as_lost_if_their_records_were_saved_to_a_rescue_topic() {
        let rescue = rescue("orders", 1, Fate::Undecided);

        assert!(rescue.unsaved(0, 20..25).is_empty());
        assert_eq!(rescue.unsaved(0, 20..35), 30..35);
        assert_eq!(rescue.unsaved(0, 15..30), 15..20);
        assert_eq!(rescue.unsaved(0, 15..35), 15..35);
        assert_eq!(rescue.unsaved(1, 20..25), 20..25);
    }
}
