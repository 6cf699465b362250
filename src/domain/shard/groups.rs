//! Tracks in the state topic which consumer offsets and group configs on the destination were
//! written by a mirror. The state records for that are called *group records*. Offset sync may move
//! a group backwards only from an offset that they list, so it never undoes the progress of a real
//! consumer.
//!
//! Inherited offsets (see `state_topic::group_records`) may be replaced too. A group's *limit* is
//! the offset to which it must be rewound, because the records it read from there on are gone.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Draft, Shard};
use crate::groups::repairs::record_before_deletion;
use crate::state_topic::group_records::{
    ANY_OFFSET, GroupKey, GroupRecords, GroupValue, OffsetsByPartition, OwnCommits,
    group_offsets_key, inherited_topics, keep_lower,
};
use crate::state_topic::values::{StateKey, StateValue};

fn state_key(mirror: &Arc<str>, key: GroupKey) -> StateKey {
    let mirror = Arc::clone(mirror);
    StateKey::Group { mirror, key }
}

impl Shard {
    /// A mirror's group records, starting at the key `first`.
    fn group_records_from(
        &self,
        mirror_name: &Arc<str>,
        first: GroupKey,
    ) -> impl Iterator<Item = (&GroupKey, &GroupValue)> {
        let records = self.iter_from(state_key(mirror_name, first));
        records.map_while(move |entry| match entry {
            (StateKey::Group { mirror, key }, StateValue::Group(value))
                if mirror == mirror_name =>
            {
                Some((key, value))
            }
            _ => None,
        })
    }

    /// True if the mirror has synced the offsets of any group for this topic.
    pub fn has_synced_offsets(&self, mirror_name: &Arc<str>, topic: &Arc<str>) -> bool {
        let first = GroupKey::Commits {
            topic: Arc::clone(topic),
            group: Arc::default(),
        };
        let next = self.group_records_from(mirror_name, first).next();
        matches!(next, Some((GroupKey::Commits { topic: name, .. }, _)) if name == topic)
    }

    /// A mirror's group records, in key order.
    pub fn group_records(
        &self,
        mirror_name: &Arc<str>,
    ) -> impl Iterator<Item = (&GroupKey, &GroupValue)> {
        self.group_records_from(mirror_name, GroupKey::Inherited { topic: "".into() })
    }
}

impl Draft<'_> {
    /// A mirror's group records including this draft's changes, starting at the key `first` and for
    /// as long as `fits` accepts the keys.
    fn group_range(
        &self,
        mirror_name: &Arc<str>,
        first: GroupKey,
        fits: impl Fn(&GroupKey) -> bool,
    ) -> GroupRecords {
        let logged = self.shard.group_records_from(mirror_name, first);
        let mut records: GroupRecords = logged
            .take_while(|(key, _)| fits(key))
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();

        for drafted in self.latest.keys() {
            if let StateKey::Group { mirror, key } = drafted
                && mirror == mirror_name
                && fits(key)
            {
                match self.get(drafted) {
                    Some(StateValue::Group(value)) => records.insert(key.clone(), value.clone()),
                    _ => records.remove(key),
                };
            }
        }
        records
    }

    /// A mirror's group records, including this draft's changes.
    pub fn group_records(&self, mirror: &Arc<str>) -> GroupRecords {
        self.group_range(mirror, GroupKey::Inherited { topic: "".into() }, |_| true)
    }

    fn inherited(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, OffsetsByPartition> {
        let first = GroupKey::Inherited { topic: "".into() };
        let fits = |key: &GroupKey| matches!(key, GroupKey::Inherited { .. });
        inherited_topics(&self.group_range(mirror, first, fits))
    }

    fn put_group(&mut self, mirror: &Arc<str>, key: GroupKey, value: Option<GroupValue>) {
        self.put_if_changed(state_key(mirror, key), value.map(StateValue::Group));
    }

    /// Writes or removes group records. `inherited` has the topics with inherited offsets, as the
    /// caller saw them when it computed the `changes`. Returns false and writes nothing if those
    /// have changed since, or if the mirror is being deleted.
    pub fn write_groups(
        &mut self,
        mirror: &Arc<str>,
        inherited: &BTreeMap<Arc<str>, OffsetsByPartition>,
        changes: Vec<(GroupKey, Option<GroupValue>)>,
    ) -> bool {
        let exists = self.mirror(mirror).is_some_and(|mirror| !mirror.deleting);
        if !exists || self.inherited(mirror) != *inherited {
            return false;
        }

        for (key, value) in changes {
            self.put_group(mirror, key, value);
        }
        true
    }

    /// Stores that mirroring into a topic begins at the log end offsets `ends`, and that all
    /// consumer offsets committed on the destination so far are inherited.
    pub fn inherit_offsets(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        ends: &OffsetsByPartition,
    ) {
        let mut lowest = self.inherited(mirror).remove(topic).unwrap_or_default();
        keep_lower(&mut lowest, ends);

        let first = GroupKey::Commits {
            topic: Arc::clone(topic),
            group: "".into(),
        };
        let fits =
            |key: &GroupKey| matches!(key, GroupKey::Commits { topic: name, .. } if name == topic);
        for (key, value) in self.group_range(mirror, first, fits) {
            // One state record now marks all committed offsets of the topic as inherited, so the
            // record of a single group is no longer needed. A group that still has to be rewound
            // keeps its record, because its earlier limit can be lower than the new log end offset.
            let kept = match value {
                GroupValue::Commits(mut own) if !own.limits.is_empty() => {
                    keep_lower(&mut own.limits, ends);
                    let partitions = ends.keys();
                    own.offsets
                        .extend(partitions.map(|partition| (*partition, ANY_OFFSET)));
                    Some(GroupValue::Commits(own))
                }
                _ => None,
            };
            self.put_group(mirror, key, kept);
        }

        let topic = Arc::clone(topic);
        let value = GroupValue::Inherited(lowest);
        self.put_group(mirror, GroupKey::Inherited { topic }, Some(value));
    }

    /// Stores where each group should resume. Called before a repair deletes and recreates the
    /// destination topic, because Kafka deletes the committed offsets along with it. Both clusters
    /// have the same records below `ends`.
    pub fn keep_group_offsets(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        ends: &OffsetsByPartition,
        positions: &BTreeMap<Arc<str>, OffsetsByPartition>,
    ) {
        // A consumer that keeps running during the deletion commits its old position to the new
        // topic. That offset must count as inherited, so that offset sync may replace it.
        self.inherit_offsets(mirror, topic, ends);

        for (group, goals) in positions {
            let key = group_offsets_key(topic, group);
            let record = match self.get(&state_key(mirror, key.clone())) {
                Some(StateValue::Group(GroupValue::Commits(earlier))) => {
                    record_before_deletion(earlier, goals)
                }
                _ => record_before_deletion(&OwnCommits::default(), goals),
            };
            self.put_group(mirror, key, Some(GroupValue::Commits(record)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state_topic::group_records::{OwnCommits, group_offsets_key, own_offsets};

    fn change<T>(shard: &mut Shard, act: impl FnOnce(&mut Draft<'_>) -> T) -> T {
        let mut draft = Draft::new(shard);
        let outcome = act(&mut draft);
        for record in draft.finish() {
            shard.apply(0, record);
        }
        outcome
    }

    #[test]
    fn a_truncation_lets_sync_replace_all_consumer_offsets_and_keeps_the_lowest_rewind_offset() {
        let [mirror, cut, other, idle, busy]: [Arc<str>; 5] =
            ["m", "cut", "other", "idle", "busy"].map(Arc::from);
        let consumer_offsets = |offset| {
            let own = OwnCommits::inherited([(0, offset)], &OffsetsByPartition::from([(0, 50)]));
            Some(GroupValue::Commits(own))
        };
        let changes = vec![
            (group_offsets_key(&cut, &idle), consumer_offsets(40)),
            (group_offsets_key(&cut, &busy), consumer_offsets(60)),
            (group_offsets_key(&other, &idle), consumer_offsets(40)),
        ];
        let mut shard = Shard::default();
        let none = BTreeMap::new();
        let records = change(&mut shard, |draft| {
            assert!(!draft.write_groups(&mirror, &none, changes.clone()));
            draft.remember_mirror(&mirror, &"source".into(), false, 0);
            assert!(draft.write_groups(&mirror, &none, changes.clone()));
            draft.inherit_offsets(&mirror, &cut, &OffsetsByPartition::from([(0, 80), (1, 9)]));
            draft.group_records(&mirror)
        });
        assert_eq!(own_offsets(&records, &cut, &idle), None);
        assert!(own_offsets(&records, &other, &idle).is_some());
        let limits = &own_offsets(&records, &cut, &busy).unwrap().limits;
        assert_eq!(*limits, OffsetsByPartition::from([(0, 50), (1, 9)]));
        let records = change(&mut shard, |draft| {
            draft.inherit_offsets(&mirror, &cut, &OffsetsByPartition::from([(0, 90), (1, 5)]));
            // This caller read the group records before the truncation.
            assert!(!draft.write_groups(&mirror, &none, changes));
            draft.group_records(&mirror)
        });
        let inherited = [(cut, OffsetsByPartition::from([(0, 80), (1, 5)]))];
        assert_eq!(inherited_topics(&records), inherited.into());
        change(&mut shard, |draft| draft.forget_mirror(&mirror));
        assert_eq!(shard, Shard::default());
    }
}
