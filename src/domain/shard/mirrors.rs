//! Creates and deletes a mirror's own record in the state topic. A deletion removes all records of
//! the mirror, but leaves one for each stopped topic: clients now write to those, so a later mirror
//! must not overwrite them. A *turn* is one period of mirroring a topic in one direction.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Draft, Refusal};
use crate::failback::history::History;
use crate::side::Side;
use crate::state_topic::state::DesiredState;
use crate::state_topic::switch::SwitchValue;
use crate::state_topic::values::{
    MirrorValue, StateKey, StateValue, StoppedTopicValue, TopicValue,
};
use crate::types::TopicId;

impl Draft<'_> {
    /// The running or the last switch of a mirror.
    #[doc(hidden)]
    pub fn switch(&self, mirror: &Arc<str>) -> Option<&SwitchValue> {
        self.mirror(mirror)?.switch.as_deref()
    }

    /// Records the source cluster id of a mirror. Later only a confirmed id can replace it.
    pub fn remember_mirror(
        &mut self,
        mirror: &Arc<str>,
        cluster_id: &Arc<str>,
        confirmed: bool,
        fingerprint: i64,
    ) {
        let old = self.mirror(mirror).cloned().unwrap_or_default();
        let source_cluster_id = if old.source_cluster_id.is_empty() || confirmed {
            Arc::clone(cluster_id)
        } else {
            Arc::clone(&old.source_cluster_id)
        };
        let new = MirrorValue {
            source_cluster_id,
            fingerprint,
            ..old.clone()
        };
        if new != old || old.state_epoch == 0 {
            self.put_mirror(mirror, new);
        }
    }

    /// Marks a mirror as deleted. The coordinators of its keys then remove them; the mirror's own
    /// key goes last.
    ///
    /// # Errors
    /// [`Refusal::UnknownMirror`], [`Refusal::NotEmpty`].
    pub fn delete_mirror(&mut self, mirror: &Arc<str>, dry_run: bool) -> Result<(), Refusal> {
        let mut record = self.mirror(mirror).cloned().ok_or(Refusal::UnknownMirror)?;
        for key in self.keys_of(mirror) {
            // The record has the config values to restore, so it must stay until the stop is
            // complete.
            if let StateKey::Topic { topic, .. } = key
                && self
                    .topic(mirror, &topic)
                    .is_some_and(TopicValue::is_unfinished)
            {
                return Err(Refusal::NotEmpty(topic));
            }
        }

        if !record.deleting && !dry_run {
            record.deleting = true;
            self.put_mirror(mirror, record);
        }
        Ok(())
    }

    /// Writes a tombstone for each key of the mirror in this state partition. Keeps a record of its
    /// stopped topics, which belong to clients, with the history of their partitions.
    ///
    /// No record is needed to restore a topic's configs: [`Draft::delete_mirror`] rejects a mirror
    /// with an unfinished topic.
    pub fn forget_mirror(&mut self, mirror: &Arc<str>) {
        self.leave_finished_to_clients(mirror);
        self.remove_notes(|key| key.mirror == *mirror && !key.kind.lifetime().outlives_mirror());
        self.remove_commands(mirror);

        let keys = self.keys_of(mirror);
        for (topic, mut value) in self.stopped_topics(mirror, &keys) {
            let topic = Arc::clone(topic);
            let key = StateKey::StoppedTopic { topic };
            if let Some(StateValue::StoppedTopic(before)) = self.get(&key)
                && before.destination_topic_id == value.destination_topic_id
            {
                value.histories = newest_turns(value.histories.iter().chain(&before.histories));
            }
            self.put(key, Some(StateValue::StoppedTopic(value)));
        }

        for key in keys {
            if self.get(&key).is_some() {
                self.put(key, None);
            }
        }
    }

    /// A finished topic has only its note, which is deleted with the mirror. Recording it with an
    /// unknown topic id protects any topic of that name from a repair by a later mirror.
    fn leave_finished_to_clients(&mut self, mirror: &Arc<str>) {
        for (key, note) in &self.shard.notes {
            if key.mirror == *mirror && note.finished_on() == Some(&Side::Destination) {
                let left = StoppedTopicValue {
                    mirror: Arc::clone(mirror),
                    destination_topic_id: TopicId::default(),
                    histories: Vec::new(),
                };
                let topic = Arc::clone(&key.topic);
                self.put(
                    StateKey::StoppedTopic { topic },
                    Some(StateValue::StoppedTopic(left)),
                );
            }
        }
    }

    /// The records to keep about the stopped topics among these `keys` of a mirror.
    fn stopped_topics<'k>(
        &self,
        mirror: &Arc<str>,
        keys: &'k BTreeSet<StateKey>,
    ) -> BTreeMap<&'k Arc<str>, StoppedTopicValue> {
        let new_value = |destination_topic_id| StoppedTopicValue {
            mirror: Arc::clone(mirror),
            destination_topic_id,
            histories: Vec::new(),
        };

        let mut stopped = BTreeMap::new();
        for key in keys {
            match (key, self.get(key)) {
                (StateKey::Topic { topic, .. }, Some(StateValue::Topic(record)))
                    if record.desired == DesiredState::Stopped =>
                {
                    stopped
                        .entry(topic)
                        .or_insert_with(|| new_value(record.destination_topic_id));
                }
                (StateKey::History(key), Some(StateValue::History(history)))
                    if history.log_end.is_some() =>
                {
                    let value = stopped
                        .entry(&key.partition.topic)
                        .or_insert_with(|| new_value(history.destination_topic_id));
                    value.histories.push((key.partition.partition, *history));
                }
                _ => {}
            }
        }
        stopped
    }

    pub(super) fn put_mirror(&mut self, mirror: &Arc<str>, mut value: MirrorValue) {
        value.state_epoch = value.state_epoch.saturating_add(1);
        let mirror = Arc::clone(mirror);
        self.put(StateKey::Mirror { mirror }, Some(StateValue::Mirror(value)));
    }

    /// The keys of a mirror in the log and in this draft, including keys that the draft removes.
    fn keys_of(&self, mirror: &Arc<str>) -> BTreeSet<StateKey> {
        let keys = self.shard.values.keys().chain(self.latest.keys());
        keys.filter(|key| key.mirror() == Some(mirror))
            .cloned()
            .collect()
    }
}

/// The newest turn of each partition and source topic. Older turns can be dropped, because only the
/// newest says which records both logs have.
fn newest_turns<'h>(histories: impl Iterator<Item = &'h (i32, History)>) -> Vec<(i32, History)> {
    let mut sorted: Vec<_> = histories.copied().collect();
    sorted.sort_by_key(|(index, history)| {
        (*index, history.source_topic_id.0, Reverse(history.round))
    });
    sorted.dedup_by_key(|(index, history)| (*index, history.source_topic_id));
    sorted
}
