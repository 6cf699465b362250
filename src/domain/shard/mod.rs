//! A `Shard` is the in-memory content of one partition of the state topic. A request never changes
//! it directly, but adds records to a [`Draft`]. The caller appends those, applies them to the
//! shard once they are in the log, and only then responds. Each submodule adds the `Draft` methods
//! for one kind of request.

mod acknowledgements;
mod acls;
mod activation;
mod commands;
mod configs;
mod draft;
mod early_rescues;
mod endings;
mod epochs;
mod failover_notes;
mod fences;
mod fill_configs;
mod finishes;
mod groups;
mod mirrors;
mod notes;
mod partitions;
mod permits;
mod promotions;
mod read_only;
mod refusal;
mod source_watch;
mod stops;
mod switches;
mod tests;
mod topics;
mod turns;
mod unmirrored;
mod write_fence;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use draft::Draft;
pub use epochs::EpochChange;
pub use failover_notes::FailoverFacts;
pub use partitions::{PartitionWrite, last_mirror};
pub use promotions::Command;
pub use refusal::Refusal;
pub use stops::StopOptions;
pub use switches::{Selected, SwitchRefusal};
pub use topics::TopicChange;
pub use unmirrored::UnmirroredChange;
pub use write_fence::FenceChange;

use self::topics::topic_key;
use crate::state_topic::values::{
    MirrorPartition, MirrorValue, PartitionValue, StateKey, StateRecord, StateValue,
    StoppedTopicValue, TopicValue,
};
use crate::types::TopicPartition;

/// The values of one state topic partition, as read from its log.
///
/// Memory: about 300 bytes per mirrored partition, with the names shared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shard {
    /// Boxed, because a value is large and the nodes of the tree are half empty.
    values: BTreeMap<StateKey, Box<Stored>>,
    /// The keys whose last record in the log is older than their current value.
    overtaken: BTreeSet<StateKey>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Stored {
    value: StateValue,
    /// The offset of its record in the state topic partition.
    offset: i64,
}

impl Shard {
    /// Applies the state record at `offset` of the log.
    ///
    /// A record with an older state epoch than the known value changes nothing. But the known value
    /// must then be written again ([`Shard::overtaken`]), because compaction keeps the last record,
    /// not the newest state.
    pub fn apply(&mut self, offset: i64, record: StateRecord) {
        let Some(mut value) = record.value else {
            self.values.remove(&record.key);
            self.overtaken.remove(&record.key);
            return;
        };

        let known = self.values.get(&record.key);
        let known_epoch = known.and_then(|stored| stored.value.state_epoch());
        if value.state_epoch() < known_epoch {
            self.overtaken.insert(record.key);
            return;
        }

        if let (StateKey::Mirror { mirror }, StateValue::Mirror(value)) = (&record.key, &mut value)
            && let Some(switch) = value
                .switch
                .as_mut()
                .filter(|switch| switch.topics.is_empty())
        {
            let topics = self.marked_for_switch(mirror, switch.id);
            Arc::make_mut(switch).topics = topics;
        }

        self.overtaken.remove(&record.key);
        self.values
            .insert(record.key, Box::new(Stored { value, offset }));
    }

    /// The value of a key.
    pub fn get(&self, key: &StateKey) -> Option<&StateValue> {
        self.values.get(key).map(|stored| &stored.value)
    }

    /// The keys from `first` on, with their values.
    fn iter_from(&self, first: StateKey) -> impl Iterator<Item = (&StateKey, &StateValue)> {
        let values = self.values.range(first..);
        values.map(|(key, stored)| (key, &stored.value))
    }

    /// Every key other than those of notes and command records with its value, by type, mirror,
    /// topic and partition.
    pub fn states(&self) -> impl Iterator<Item = (&StateKey, &StateValue)> {
        self.iter_from(StateKey::Coordinator)
    }

    /// The state record of a topic that a mirror had made writable for clients before the mirror
    /// was deleted.
    pub fn stopped_topic(&self, topic: &Arc<str>) -> Option<&StoppedTopicValue> {
        let topic = Arc::clone(topic);
        let stored = self.values.get(&StateKey::StoppedTopic { topic })?;
        match &stored.value {
            StateValue::StoppedTopic(value) => Some(value),
            _ => None,
        }
    }

    /// All records that [`Self::stopped_topic`] can return, by topic.
    pub fn stopped_topics(&self) -> impl Iterator<Item = (&Arc<str>, &StoppedTopicValue)> {
        let topic = Arc::default();
        let records = self.iter_from(StateKey::StoppedTopic { topic });
        records.map_while(|entry| match entry {
            (StateKey::StoppedTopic { topic }, StateValue::StoppedTopic(left)) => {
                Some((topic, left))
            }
            _ => None,
        })
    }

    /// The topics of a mirror that have a state record.
    pub fn topics_of(
        &self,
        mirror_name: &Arc<str>,
    ) -> impl Iterator<Item = (&Arc<str>, &TopicValue)> {
        let first = topic_key(mirror_name, &"".into());
        self.iter_from(first).map_while(move |entry| match entry {
            (StateKey::Topic { mirror, topic }, StateValue::Topic(value))
                if mirror == mirror_name =>
            {
                Some((topic, value))
            }
            _ => None,
        })
    }

    /// The partitions of a mirror that have a state record.
    pub fn partitions_of(
        &self,
        mirror_name: &Arc<str>,
    ) -> impl Iterator<Item = (&MirrorPartition, &PartitionValue)> {
        let first = StateKey::Partition(MirrorPartition {
            mirror: Arc::clone(mirror_name),
            partition: TopicPartition::new("", i32::MIN),
        });
        self.iter_from(first).map_while(move |entry| match entry {
            (StateKey::Partition(key), StateValue::Partition(value))
                if key.mirror == *mirror_name =>
            {
                Some((key, value))
            }
            _ => None,
        })
    }

    /// The mirrors that have a state record.
    pub fn mirrors(&self) -> impl Iterator<Item = (&Arc<str>, &MirrorValue)> {
        let first = StateKey::Mirror { mirror: "".into() };
        self.iter_from(first).map_while(|entry| match entry {
            (StateKey::Mirror { mirror }, StateValue::Mirror(value)) => Some((mirror, value)),
            _ => None,
        })
    }

    /// Returns the values that must be written again, because the last record of their key in the
    /// log has an older state epoch.
    pub fn overtaken(&self) -> Vec<StateRecord> {
        let current = |key: &StateKey| {
            self.get(key).map(|value| StateRecord {
                key: key.clone(),
                value: Some(value.clone()),
            })
        };
        self.overtaken.iter().filter_map(current).collect()
    }

    /// True once a process has become the coordinator of this log. It appends the record that names
    /// it as the coordinator only after the records that it has to restore, so those are all there.
    pub fn is_taken_over(&self) -> bool {
        self.get(&StateKey::Coordinator).is_some()
    }

    /// Returns the records that restore a lost state topic partition into this new log.
    /// `remembered` is the content of the lost log, from memory.
    ///
    /// There are none if this log already has a coordinator, because then the log is authoritative.
    /// States keep their state epochs, and newer states in the log stay. Notes and command records
    /// are always written.
    pub fn restored_from(&self, remembered: &Self) -> Vec<StateRecord> {
        if self.is_taken_over() {
            return Vec::new();
        }

        let is_lost = |key: &StateKey, value: &StateValue| {
            let known = self.get(key).filter(|_| key.is_state());
            *key != StateKey::Coordinator
                && known.is_none_or(|known| known.state_epoch() < value.state_epoch())
        };
        let values = remembered.values.iter();
        let lost = values.filter(|(key, stored)| is_lost(key, &stored.value));
        let records = lost.map(|(key, stored)| StateRecord {
            key: key.clone(),
            value: Some(stored.value.clone()),
        });
        records.collect()
    }
}
