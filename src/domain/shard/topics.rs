//! Changes a mirrored topic's record in the state topic: its desired state (start, stop, pause,
//! resume), its topic ids, the configs to restore when mirroring stops, and the progress of a
//! repair.

use std::sync::Arc;

use super::{Draft, Refusal};
use crate::state_topic::notes::NoteKind;
use crate::state_topic::state::DesiredState;
use crate::state_topic::values::{Raise, StateKey, StateValue, TopicValue};
use crate::topics::cleaning;
use crate::topics::desired::ConfigChange;
use crate::types::TopicId;

pub(super) fn topic_key(mirror: &Arc<str>, topic: &Arc<str>) -> StateKey {
    StateKey::Topic {
        mirror: Arc::clone(mirror),
        topic: Arc::clone(topic),
    }
}

/// A command for a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TopicChange {
    /// Mirror the topic, or mirror it again.
    Start,
    /// End mirroring, and make the destination topic writable.
    Stop,
    /// Stop copying until a resume.
    Pause,
    /// Continue a paused topic.
    Resume,
}

impl Draft<'_> {
    /// Changes the desired state of a topic. Returns true if it had another desired state before.
    ///
    /// `seen_offset` is the end offset of the state topic partition when the request was checked.
    /// If the topic has changed since, the request is rejected.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub fn change_topic(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        change: TopicChange,
        seen_offset: Option<i64>,
    ) -> Result<bool, Refusal> {
        let desired = self.would_change_topic(mirror, topic, change, seen_offset)?;
        let old = self.topic(mirror, topic).cloned().unwrap_or_default();
        if desired == old.desired {
            return Ok(false);
        }

        self.update_topic(mirror, topic, |new| {
            new.desired = desired;
            // A start begins a new turn. So the number of the last period (`turn`) and the claim of
            // a new one are cleared. A mirror that has a reverse mirror then numbers the new period
            // in `start_turn`.
            if change == TopicChange::Start {
                new.turn = 0;
                new.claim = None;
            }

            // These fields describe one stop, and do not apply to the next desired state.
            new.leader_epochs.raise = Raise::Off;
            new.stop_adds = None;
            new.stopped_with_all = false;
        });
        Ok(true)
    }

    /// Returns the desired state that [`Draft::change_topic`] would set, without changing anything.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub fn would_change_topic(
        &self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        change: TopicChange,
        seen_offset: Option<i64>,
    ) -> Result<DesiredState, Refusal> {
        self.refuse_finished(mirror, topic)?;

        let key = topic_key(mirror, topic);
        let record = self.topic(mirror, topic);
        let is_mirror_gone = match self.mirror(mirror) {
            Some(mirror) => mirror.deleting,
            None => record.is_none(),
        };
        if change == TopicChange::Start && is_mirror_gone {
            return Err(Refusal::NotBegun);
        }

        let old = record.ok_or(Refusal::UnknownTopic)?;

        // A pending record of this draft will be appended after every offset that a request can
        // have seen.
        let written_at = if self.latest.contains_key(&key) {
            Some(i64::MAX)
        } else {
            self.shard.values.get(&key).map(|stored| stored.offset)
        };
        if let (Some(seen), Some(written)) = (seen_offset, written_at)
            && written >= seen
        {
            return Err(Refusal::Overtaken);
        }

        match (change, old.desired) {
            (TopicChange::Start, DesiredState::Paused) => Err(Refusal::NotStopped),
            (TopicChange::Pause, DesiredState::Stopped) => Err(Refusal::BeingStopped),
            (TopicChange::Resume, DesiredState::Stopped) => Err(Refusal::NotPaused),
            (TopicChange::Start | TopicChange::Resume, _) => Ok(DesiredState::Mirroring),
            (TopicChange::Pause, _) => Ok(DesiredState::Paused),
            (TopicChange::Stop, _) => Ok(DesiredState::Stopped),
        }
    }

    /// Stores a topic as the mirror has `seen` it on the clusters, before the mirror works on it.
    ///
    /// The caller's view can be older than the topic's state record. So every field that a command
    /// or another job writes keeps its stored value. Two values stay only while the same
    /// destination topic still has truemirror's config overrides: the partition count from when
    /// mirroring began, and the configs to restore after empty offsets have been filled with
    /// placeholder records.
    pub fn remember_topic(&mut self, mirror: &Arc<str>, topic: &Arc<str>, mut seen: TopicValue) {
        let old = self.topic(mirror, topic);
        let held_record = old.filter(|old| {
            old.destination_topic_id
                .may_have_become(seen.destination_topic_id)
                && !old.restored_configs.is_empty()
        });
        if !seen.belongs_to_clients()
            && let Some(old) = held_record
        {
            cleaning::keep(&old.restored_configs, &mut seen.restored_configs);
        }

        let new = TopicValue {
            first_partitions: held_record
                .and_then(|old| old.first_partitions)
                .or(seen.first_partitions),
            desired: old.map(|old| old.desired).unwrap_or_default(),
            state_epoch: old.map(|old| old.state_epoch).unwrap_or_default(),
            recreating: old.and_then(|old| old.recreating),
            stop_adds: old.and_then(|old| old.stop_adds),
            stopped_with_all: old.is_some_and(|old| old.stopped_with_all),
            turn: old.map_or(0, |old| old.turn),
            claim: old.and_then(|old| old.claim),
            write_denied: old.is_some_and(|old| old.write_denied),
            write_fences: old.map(|old| old.write_fences.clone()).unwrap_or_default(),
            rescue_topic: old.and_then(|old| old.rescue_topic.clone()),
            rescue_is_open: old.is_some_and(|old| old.rescue_is_open),
            source_watch: old.and_then(|old| old.source_watch.clone()),
            leader_epochs: old.map(|old| old.leader_epochs.clone()).unwrap_or_default(),
            destination_topic_id: old
                .and_then(|old| old.recreating)
                .unwrap_or(seen.destination_topic_id),
            ..seen
        };

        if old == Some(&new) {
            return;
        }

        // When truemirror recreates a topic, the stored id changes only in `mark_topic`. So a
        // different id here means that somebody else has replaced the destination topic. What is
        // stored about repairs does not apply to the new topic: it has had none, and no operator
        // has seen what a repair would remove from it.
        let old_id = old.map(|old| old.destination_topic_id).unwrap_or_default();
        if !old_id.may_have_become(new.destination_topic_id) {
            self.remove_note(NoteKind::Repaired.of(mirror, topic));
            self.remove_permit_unless_for(mirror, topic, new.destination_topic_id);
        }
        self.put_topic(mirror, topic, new);
    }

    /// Adds a topic to the mirror, unless it already has a state record.
    pub fn begin_topic(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        if self.topic(mirror, topic).is_none() {
            self.put_topic(mirror, topic, TopicValue::default());
        }
    }

    /// Removes the state record of a topic that the mirror has not changed: the topic belongs to
    /// another mirror, its creation has failed, or it was only stored in preparation for a start or
    /// a stop. The caller must be sure of this, because the state record has the config values that
    /// a stop would restore.
    pub fn forget_topic(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        if self.topic(mirror, topic).is_some() {
            self.put(topic_key(mirror, topic), None);
            self.remove_note(NoteKind::SourceRetention.of(mirror, topic));
            self.remove_note(NoteKind::FirstSeen.of(mirror, topic));
        }
    }

    /// Updates the values that a stop restores for the overridden configs. Returns false and writes
    /// nothing unless the topic is being mirrored and has the overrides.
    pub fn renew_restored(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        mut restored_configs: Vec<ConfigChange>,
    ) -> bool {
        let is_held = self.topic(mirror, topic).is_some_and(TopicValue::is_held);
        if is_held {
            self.update_topic(mirror, topic, |new| {
                cleaning::keep(&new.restored_configs, &mut restored_configs);
                new.restored_configs = restored_configs;
            });
        }
        is_held
    }

    /// Stores the ids of a topic. With `recreating`, it also marks the destination topic as under
    /// repair, by [recreation or truncation](crate::failback::recreate). Without, it removes that
    /// mark.
    ///
    /// Returns false and writes nothing if the topic should be marked but its desired state is not
    /// MIRRORING: clients may use a stopped topic, and an operator has halted a paused one.
    pub fn mark_topic(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        source_topic_id: TopicId,
        destination_topic_id: TopicId,
        recreating: bool,
    ) -> bool {
        let old = self.topic(mirror, topic).cloned().unwrap_or_default();
        if recreating
            && (old.desired != DesiredState::Mirroring || self.is_unmirrored(mirror, topic))
        {
            return false;
        }

        let mark = recreating.then_some(destination_topic_id);
        let is_same_topic = old.destination_topic_id == destination_topic_id;
        let rescue_is_open = old.rescue_is_open && is_same_topic;
        let begins_recreation = recreating && old.recreating != mark && !rescue_is_open;

        // A new repair gets a new rescue topic, because that of an earlier repair holds other
        // records.
        let rescue_topic = if begins_recreation {
            None
        } else {
            old.rescue_topic.clone()
        };
        let first_partitions = if is_same_topic {
            old.first_partitions
        } else {
            None
        };

        let new = TopicValue {
            source_topic_id,
            destination_topic_id,
            recreating: mark,
            rescue_topic,
            rescue_is_open,
            first_partitions,
            ..old.clone()
        };

        if new != old {
            self.put_topic(mirror, topic, new);
        }
        true
    }

    /// Stores the name of a topic's rescue topic, before truemirror creates it; `None` if there are
    /// no records to save.
    pub fn name_rescue_topic(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        rescue_topic: Option<Arc<str>>,
    ) {
        self.update_topic(mirror, topic, |new| {
            if new.rescue_topic != rescue_topic {
                new.rescue_is_open = rescue_topic.is_some();
                new.rescue_topic = rescue_topic;
            }
        });
    }

    /// Stores that the records in the rescue topic have been truncated from their original topic.
    /// The next repair gets a new rescue topic.
    pub fn close_rescue(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        self.update_topic(mirror, topic, |new| new.rescue_is_open = false);
    }

    /// Changes the state record of a topic. Writes nothing if the topic has none, or if it stays
    /// the same.
    pub(super) fn update_topic(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        change: impl FnOnce(&mut TopicValue),
    ) {
        let Some(old) = self.topic(mirror, topic) else {
            return;
        };
        let mut new = old.clone();
        change(&mut new);
        if new != *old {
            self.put_topic(mirror, topic, new);
        }
    }

    /// Writes the state record of a topic with its next version number (state epoch).
    pub(super) fn put_topic(&mut self, mirror: &Arc<str>, topic: &Arc<str>, mut value: TopicValue) {
        value.state_epoch = value.state_epoch.saturating_add(1);
        // `source_watch` looks for producers that still write to the source after a stop. While the
        // topic is mirrored, producers are meant to write there.
        if value.desired != DesiredState::Stopped {
            value.source_watch = None;
        }

        let is_stopped = value.desired == DesiredState::Stopped;
        let old = self.topic(mirror, topic);
        let stops_or_starts =
            old.is_some_and(|old| (old.desired == DesiredState::Stopped) != is_stopped);
        if stops_or_starts {
            self.outdate_notes(mirror, topic, value.desired);
            if is_stopped {
                self.activate_unmirrored(mirror, topic);
            }
        }

        self.put(topic_key(mirror, topic), Some(StateValue::Topic(value)));
    }
}
