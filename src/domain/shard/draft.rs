//! A `Draft` holds the pending changes to one partition of the state topic (a `Shard`). Requests
//! read through it, so they see each other's changes, and its records are then appended together.
//! The other files of this module add the methods that decide which changes are allowed.
//!
//! There are three kinds of records: the states of mirrors, topics and partitions, notes, and the
//! command records of a pair.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::{Shard, topic_key};
use crate::state_topic::commands::{Commands, CommandsKey};
use crate::state_topic::notes::{Note, NoteKey};
use crate::state_topic::shard_record::ShardRecord;
use crate::state_topic::values::{
    LastMirrorEpochsValue, MirrorPartition, MirrorValue, PartitionValue, StateKey, StateRecord,
    StateValue, TopicValue,
};

/// The new records of several requests, before they are appended to the state topic.
#[derive(Debug)]
pub struct Draft<'s> {
    pub(super) shard: &'s Shard,
    records: Vec<StateRecord>,
    pub(super) notes: BTreeMap<NoteKey, Option<Note>>,
    pub(super) commands: BTreeMap<CommandsKey, Option<Commands>>,
    /// For each key, the index of its last record in `records`.
    pub(super) latest: HashMap<StateKey, usize>,
}

impl<'s> Draft<'s> {
    /// Creates an empty draft on top of the records that are already in the log.
    pub fn new(shard: &'s Shard) -> Self {
        Self {
            shard,
            records: Vec::new(),
            notes: BTreeMap::new(),
            commands: BTreeMap::new(),
            latest: HashMap::new(),
        }
    }

    /// Returns the records to append, in order. A large change takes several appends, and can be
    /// interrupted between them. So notes and command records are written before the states, and
    /// removed after them.
    pub fn finish(self) -> Vec<ShardRecord> {
        let notes = self
            .notes
            .into_iter()
            .map(|(key, note)| ShardRecord::Note(key, note));
        let commands = self
            .commands
            .into_iter()
            .map(|(key, commands)| ShardRecord::Commands(key, commands));

        let is_removal = |record: &ShardRecord| {
            matches!(
                record,
                ShardRecord::Note(_, None) | ShardRecord::Commands(_, None)
            )
        };
        let (removals, mut records): (Vec<_>, Vec<_>) = notes.chain(commands).partition(is_removal);

        records.extend(self.records.into_iter().map(ShardRecord::State));
        records.extend(removals);
        records
    }

    /// Returns only the states to append, in order, without notes and commands.
    pub fn into_records(self) -> Vec<StateRecord> {
        let states = self.finish().into_iter().filter_map(|record| match record {
            ShardRecord::State(state) => Some(state),
            ShardRecord::Note(..) | ShardRecord::Commands(..) => None,
        });
        states.collect()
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

    /// Appends the `overtaken` values again. These are current values that are followed in the log
    /// by a stale record of the same key, one with a lower version (state epoch). Compaction would
    /// keep only the stale record.
    pub fn rewrite(&mut self, overtaken: Vec<StateRecord>) {
        for record in overtaken {
            self.put(record.key, record.value);
        }
    }
}
