//! The state records that say which consumer offsets and group configs on the destination were
//! written by truemirror. Offset sync may move a group backwards only from an offset that is stored
//! here, so it never undoes the progress of a real consumer. Offsets that were committed before
//! mirroring into a topic last began are *inherited*, and may be replaced too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A wildcard in [`OwnCommits::offsets`] that matches every offset of the partition.
pub(crate) const ANY_OFFSET: i64 = -1;

/// An offset for each of some partitions of a topic, such as the ends of their logs.
pub type OffsetsByPartition = BTreeMap<i32, i64>;

/// The state records about consumer groups of one mirror.
pub type GroupRecords = BTreeMap<GroupKey, GroupValue>;

/// The key of a state record, without its mirror. The type numbers are those in the encoded key.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum GroupKey {
    /// Type 10: a destination topic with inherited consumer offsets. The state record exists until
    /// each group with such offsets has its own record of type 9.
    Inherited {
        /// The topic.
        topic: Arc<str>,
    },
    /// Type 9: the committed offsets of a group for a destination topic.
    Commits {
        /// The topic.
        topic: Arc<str>,
        /// The group.
        group: Arc<str>,
    },
    /// Type 20: the configs of a group at the destination.
    Configs {
        /// The group.
        group: Arc<str>,
    },
}

/// The value of a state record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupValue {
    /// Of [`GroupKey::Inherited`]: the log end offset of each partition when mirroring began.
    Inherited(OffsetsByPartition),
    /// Of [`GroupKey::Commits`].
    Commits(OwnCommits),
    /// Of [`GroupKey::Configs`]: the config keys that truemirror has copied, or is about to copy.
    Configs(BTreeSet<Arc<str>>),
}

/// The committed offsets of one group for one destination topic that truemirror may replace with
/// lower ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnCommits {
    /// Each partition and offset that truemirror has committed, is about to commit, or has
    /// inherited. -1 matches every offset.
    pub offsets: BTreeSet<(i32, i64)>,
    /// By partition, the offset to which the group must be rewound. The records that it read from
    /// there on are gone.
    pub limits: OffsetsByPartition,
}

impl OwnCommits {
    /// The state of a group that had committed `offsets` before mirroring began at the log end
    /// offsets `ends`. An offset past the log end must be rewound to it.
    pub fn inherited(
        offsets: impl IntoIterator<Item = (i32, i64)>,
        ends: &OffsetsByPartition,
    ) -> Self {
        let mut own = Self::default();
        for (partition, offset) in offsets {
            own.offsets.insert((partition, offset));
            if let Some(&end) = ends.get(&partition).filter(|end| offset > **end) {
                own.offsets.insert((partition, end));
                own.limits.insert(partition, end);
            }
        }
        own
    }

    /// True if truemirror may replace this committed offset.
    pub fn has(&self, partition: i32, offset: i64) -> bool {
        self.offsets.contains(&(partition, offset))
            || self.offsets.contains(&(partition, ANY_OFFSET))
    }
}

/// Adds `more` to `ends`, keeping the lower end offset of each partition.
pub fn keep_lower(ends: &mut OffsetsByPartition, more: &OffsetsByPartition) {
    for (partition, end) in more {
        let known = ends.entry(*partition).or_insert(*end);
        *known = (*known).min(*end);
    }
}

/// The topics with inherited consumer offsets, each with its log end offsets.
pub fn inherited_topics(records: &GroupRecords) -> BTreeMap<Arc<str>, OffsetsByPartition> {
    let first = records.iter().map_while(|record| match record {
        (GroupKey::Inherited { topic }, GroupValue::Inherited(ends)) => {
            Some((Arc::clone(topic), ends.clone()))
        }
        _ => None,
    });
    first.collect()
}

/// The key of a group's committed offsets for a topic.
pub fn group_offsets_key(topic: &Arc<str>, group: &Arc<str>) -> GroupKey {
    GroupKey::Commits {
        topic: Arc::clone(topic),
        group: Arc::clone(group),
    }
}

/// The recorded offsets of a group for a topic.
pub fn own_offsets<'r>(
    records: &'r GroupRecords,
    topic: &Arc<str>,
    group: &Arc<str>,
) -> Option<&'r OwnCommits> {
    match records.get(&group_offsets_key(topic, group))? {
        GroupValue::Commits(own) => Some(own),
        GroupValue::Inherited(_) | GroupValue::Configs(_) => None,
    }
}

/// All recorded consumer offsets, each with its topic and group.
pub fn all_recorded_offsets(
    records: &GroupRecords,
) -> impl Iterator<Item = (&Arc<str>, &Arc<str>, &OwnCommits)> {
    records.iter().filter_map(|record| match record {
        (GroupKey::Commits { topic, group }, GroupValue::Commits(own)) => Some((topic, group, own)),
        _ => None,
    })
}

/// The keys of the copied group configs, by group.
pub fn copied_configs(records: &GroupRecords) -> BTreeMap<Arc<str>, BTreeSet<Arc<str>>> {
    let copied = records.iter().filter_map(|record| match record {
        (GroupKey::Configs { group }, GroupValue::Configs(keys)) => {
            Some((Arc::clone(group), keys.clone()))
        }
        _ => None,
    });
    copied.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consumer_offset_from_before_mirroring_is_rewound_only_if_it_is_past_the_log_end() {
        let ends = OffsetsByPartition::from([(0, 100), (1, 100), (2, 100)]);
        let own = OwnCommits::inherited([(0, 150), (1, 100), (2, 7), (3, 900)], &ends);
        assert_eq!(own.limits, OffsetsByPartition::from([(0, 100)]));
        let offsets = [(0, 100), (0, 150), (1, 100), (2, 7), (3, 900)];
        assert_eq!(own.offsets, offsets.into());
    }
}
