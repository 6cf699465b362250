//! The state of an *early rescue*. While the repair of a diverged standby waits for approval,
//! truemirror already copies the records that exist only there to a rescue topic. The state topic
//! stores its progress and size.
//!
//! The mirroring direction may turn out to be wrong, in which case the rescued records stay in
//! their topic. `truemirror replay` needs their [`Fate`] to avoid sending them a second time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::group_records::OffsetsByPartition;
use crate::types::TopicId;

const GIB: u64 = 1 << 30;

/// If the direction is wrong, the rescue copies live traffic. These limits protect the brokers'
/// disks.
pub const TOPIC_LIMIT_GIB: u64 = 1;
pub const MIRROR_LIMIT_GIB: u64 = 10;

/// By the name of the rescue topic.
pub type EarlyRescues = BTreeMap<Arc<str>, EarlyRescue>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EarlyRescue {
    /// The topic whose records are rescued.
    pub topic: Arc<str>,
    pub topic_id: TopicId,
    /// The partition count of the rescue topic.
    pub partitions: i32,
    /// By partition: the offsets that the rescue has dealt with.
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
    Undecided,
    /// A repair or retention has removed them.
    Removed,
    /// The cluster became active with these log start offsets, so the records from there on stayed.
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

    /// True while the records may still stay in the topic that has this id now.
    pub fn is_undecided_in(&self, topic_id: TopicId) -> bool {
        self.fate == Fate::Undecided && self.topic_id == topic_id
    }

    /// True if more records of a topic with this id and partition count fit into this rescue topic.
    pub fn can_continue(&self, topic_id: TopicId, partitions: i32) -> bool {
        self.is_undecided_in(topic_id) && self.partitions >= partitions
    }

    /// By partition: the offset from which the records have stayed in their topic.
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

    /// The part of the `expired` offsets of a partition that this rescue does not have. If that
    /// part has two pieces, the range includes both.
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
    fn only_rescues_awaiting_their_repair_count_towards_the_size_limits() {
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
    fn a_rescue_is_redundant_only_if_all_its_records_stayed_in_their_topic() {
        let is_redundant = |fate| rescue("orders", 1, fate).is_redundant();

        assert!(is_redundant(Fate::Kept([(0, 20)].into())));
        assert!(!is_redundant(Fate::Kept([(0, 21)].into())));
        assert!(!is_redundant(Fate::Kept([].into())));
        assert!(!is_redundant(Fate::Removed));
    }

    #[test]
    fn expired_offsets_do_not_count_as_lost_if_they_were_rescued() {
        let rescue = rescue("orders", 1, Fate::Undecided);

        assert!(rescue.unsaved(0, 20..25).is_empty());
        assert_eq!(rescue.unsaved(0, 20..35), 30..35);
        assert_eq!(rescue.unsaved(0, 15..30), 15..20);
        assert_eq!(rescue.unsaved(0, 15..35), 15..35);
        assert_eq!(rescue.unsaved(1, 20..25), 20..25);
    }
}
