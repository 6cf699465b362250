//! Creates and deletes a mirror's own record in the state topic. A deletion removes all state
//! records of the mirror, but leaves one for each stopped topic. Clients now write to such a topic,
//! so a later mirror must not overwrite it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Draft, Refusal};
use crate::failback::history::History;
use crate::side::Side;
use crate::state_topic::notes::{Note, NoteKind};
use crate::state_topic::state::DesiredState;
use crate::state_topic::switch::SwitchValue;
use crate::state_topic::values::{
    MirrorValue, StateKey, StateValue, StoppedTopicValue, TopicValue,
};
use crate::types::TopicId;

impl Draft<'_> {
    /// The running or the last switch of a mirror.
    pub fn switch(&self, mirror: &Arc<str>) -> Option<&SwitchValue> {
        self.mirror(mirror)?.switch.as_deref()
    }

    /// Stores the source cluster id of a mirror, and the fingerprint of its configuration. Once an
    /// id is stored, another one replaces it only if it is `confirmed`.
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

    /// Marks a mirror as deleted. Its state records are spread over the partitions of the state
    /// topic, and the process that writes each partition then removes them. The mirror's own state
    /// record is removed last.
    ///
    /// # Errors
    /// [`Refusal::UnknownMirror`], [`Refusal::NotEmpty`].
    pub fn delete_mirror(&mut self, mirror: &Arc<str>, dry_run: bool) -> Result<(), Refusal> {
        let mut record = self.mirror(mirror).cloned().ok_or(Refusal::UnknownMirror)?;
        for key in self.keys_of(mirror) {
            // The topic's state record has the config values to restore, so it must stay until
            // mirroring of the topic has stopped completely.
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

    /// Writes a tombstone for each key of the mirror in this state topic partition. For each
    /// stopped topic, it keeps a state record with the offsets at which its partitions were last
    /// mirrored.
    ///
    /// No state record is needed to restore a topic's configs: [`Draft::delete_mirror`] rejects a
    /// mirror with a topic that is not completely stopped.
    pub fn forget_mirror(&mut self, mirror: &Arc<str>) {
        self.leave_finished_to_clients(mirror);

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
            self.put_if_changed(key, None);
        }
    }

    /// Protects the topics that `truemirror finish` has left active on this cluster. All that
    /// remains of such a topic in the state topic is a note, which is deleted with the mirror. So
    /// the topic is stored as stopped. Its id is unknown, which keeps a later mirror from
    /// truncating or recreating any topic of that name.
    fn leave_finished_to_clients(&mut self, mirror: &Arc<str>) {
        for (topic, note) in self.shard.notes_of(NoteKind::Finished, mirror) {
            if *note == Note::Finished(Side::Destination) {
                let left = StoppedTopicValue {
                    mirror: Arc::clone(mirror),
                    destination_topic_id: TopicId::default(),
                    histories: Vec::new(),
                };
                let topic = Arc::clone(topic);
                self.put(
                    StateKey::StoppedTopic { topic },
                    Some(StateValue::StoppedTopic(left)),
                );
            }
        }
    }

    /// Returns the state records to keep about the stopped topics among these `keys` of a mirror.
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
        self.keys_where(|key| key.mirror() == Some(mirror))
    }
}

/// Keeps only the newest `History` for each partition and source topic. A `History` has the offsets
/// of one turn. Older ones can be dropped, because only the newest says which records both logs
/// have.
fn newest_turns<'h>(histories: impl Iterator<Item = &'h (i32, History)>) -> Vec<(i32, History)> {
    let mut sorted: Vec<_> = histories.copied().collect();
    sorted.sort_by_key(|(index, history)| {
        (*index, history.source_topic_id.0, Reverse(history.number))
    });
    sorted.dedup_by_key(|(index, history)| (*index, history.source_topic_id));
    sorted
}
