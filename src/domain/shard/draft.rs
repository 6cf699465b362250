//! A `Draft` holds the pending changes to one partition of the state topic (a `Shard`). Requests
//! read through it, so they see each other's changes, and its records are then appended together.
//! The other files of this module add the methods that decide which changes are allowed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Shard, topic_key};
use crate::state_topic::values::{
    LastMirrorEpochsValue, MirrorPartition, MirrorValue, PartitionValue, StateKey, StateRecord,
    StateValue, TopicValue,
};

/// The new records of several requests, before they are appended to the state topic.
#[derive(Debug)]
pub struct Draft<'s> {
    pub(super) shard: &'s Shard,
    records: Vec<StateRecord>,
    /// For each key, the index of its last record in `records`.
    pub(super) latest: BTreeMap<StateKey, usize>,
}

impl<'s> Draft<'s> {
    /// Creates an empty draft on top of the records that are already in the log.
    pub fn new(shard: &'s Shard) -> Self {
        Self {
            shard,
            records: Vec::new(),
            latest: BTreeMap::new(),
        }
    }

    /// Returns the records to append, in order. A large change takes several appends, and can be
    /// interrupted between them. So notes and command records are written before the states, and
    /// removed after them. Of those, only the last change of each key is written, in key order.
    pub fn finish(self) -> Vec<StateRecord> {
        let mut states = Vec::new();
        let mut others = BTreeMap::new();
        for record in self.records {
            if record.key.is_state() {
                states.push(record);
            } else {
                others.insert(record.key.clone(), record);
            }
        }

        let (mut records, removals): (Vec<_>, Vec<_>) = others
            .into_values()
            .partition(|record| record.value.is_some());
        records.extend(states);
        records.extend(removals);
        records
    }

    pub(super) fn get(&self, key: &StateKey) -> Option<&StateValue> {
        match self
            .latest
            .get(key)
            .and_then(|index| self.records.get(*index))
        {
            Some(record) => record.value.as_ref(),
            None => self.shard.get(key),
        }
    }

    pub(super) fn put(&mut self, key: StateKey, value: Option<StateValue>) {
        self.latest.insert(key.clone(), self.records.len());
        self.records.push(StateRecord { key, value });
    }

    pub(super) fn put_if_changed(&mut self, key: StateKey, value: Option<StateValue>) {
        if self.get(&key) != value.as_ref() {
            self.put(key, value);
        }
    }

    /// The keys that `fits` accepts, in the log and in this draft, including keys that the draft
    /// removes.
    pub(super) fn keys_where(&self, fits: impl Fn(&StateKey) -> bool) -> BTreeSet<StateKey> {
        let keys = self.shard.values.keys().chain(self.latest.keys());
        keys.filter(|key| fits(key)).cloned().collect()
    }

    /// The state of a partition, including this draft's changes.
    pub fn partition(&self, key: &MirrorPartition) -> Option<&PartitionValue> {
        match self.get(&StateKey::Partition(key.clone()))? {
            StateValue::Partition(value) => Some(value),
            _ => None,
        }
    }

    /// The offset and leader epoch at which mirroring of a partition was last stopped.
    pub fn last_mirror(&self, key: &MirrorPartition) -> Option<LastMirrorEpochsValue> {
        match self.get(&StateKey::LastMirrorEpochs(key.clone()))? {
            StateValue::LastMirrorEpochs(value) => Some(*value),
            _ => None,
        }
    }

    /// The state of a topic, including this draft's changes.
    pub fn topic(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Option<&TopicValue> {
        let key = topic_key(mirror, topic);
        match self.get(&key)? {
            StateValue::Topic(value) => Some(value),
            _ => None,
        }
    }

    /// The names of the mirror's topics in the log, and of all topics in this draft. A name can
    /// appear twice.
    pub(super) fn topic_names(&self, mirror: &Arc<str>) -> impl Iterator<Item = &Arc<str>> {
        let logged = self.shard.topics_of(mirror).map(|(name, _)| name);
        let drafted = self.records.iter().filter_map(|record| match &record.key {
            StateKey::Topic { topic, .. } => Some(topic),
            _ => None,
        });
        logged.chain(drafted)
    }

    /// The state of a mirror, including this draft's changes.
    pub fn mirror(&self, mirror: &Arc<str>) -> Option<&MirrorValue> {
        let key = StateKey::Mirror {
            mirror: Arc::clone(mirror),
        };
        match self.get(&key)? {
            StateValue::Mirror(value) => Some(value),
            _ => None,
        }
    }
}
