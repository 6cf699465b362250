//! Records notes, and removes the records of topics that have ended. Must not decide whether a
//! topic has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Draft, Shard};
use crate::state_topic::group_records::Ends;
use crate::state_topic::notes::{AnyRecord, Note, NoteKey};
use crate::state_topic::values::{GroupKey, StateKey};

/// True for a key that ends with the topic of the note.
fn ends_with(key: &StateKey, note: &NoteKey) -> bool {
    let topic = match key {
        StateKey::LastMirrorEpochs(one) | StateKey::Partition(one) | StateKey::History(one) => {
            &one.partition.topic
        }
        StateKey::Topic { topic, .. }
        | StateKey::Group {
            key: GroupKey::Inherited { topic } | GroupKey::Commits { topic, .. },
            ..
        } => topic,
        _ => return false,
    };
    *topic == note.topic && key.mirror() == Some(&note.mirror)
}

impl Shard {
    #[doc(hidden)]
    pub fn apply_any(&mut self, offset: i64, record: AnyRecord) {
        match record {
            AnyRecord::Released(record) => self.apply(offset, record),
            AnyRecord::Note(key, Some(ends)) => drop(self.notes.insert(key, ends)),
            AnyRecord::Note(key, None) => drop(self.notes.remove(&key)),
            AnyRecord::Commands(key, Some(commands)) => drop(self.commands.insert(key, commands)),
            AnyRecord::Commands(key, None) => drop(self.commands.remove(&key)),
        }
    }

    #[doc(hidden)]
    pub fn notes(&self) -> &BTreeMap<NoteKey, Ends> {
        &self.notes
    }

    /// True if the shard has a record of the topic of this note.
    #[doc(hidden)]
    pub fn has_topic_of(&self, note: &NoteKey) -> bool {
        self.values.keys().any(|key| ends_with(key, note))
    }
}

impl Draft<'_> {
    /// The records to append. A large decision takes several appends, so a note or a record of
    /// commands comes first and goes last.
    #[doc(hidden)]
    pub fn into_all_records(mut self) -> Vec<AnyRecord> {
        let notes = std::mem::take(&mut self.notes)
            .into_iter()
            .map(|(key, ends)| AnyRecord::Note(key, ends));
        let commands = std::mem::take(&mut self.commands)
            .into_iter()
            .map(|(key, commands)| AnyRecord::Commands(key, commands));
        let is_removal = |record: &AnyRecord| {
            matches!(
                record,
                AnyRecord::Note(_, None) | AnyRecord::Commands(_, None)
            )
        };

        let (removed, mut all): (Vec<_>, Vec<_>) = notes.chain(commands).partition(is_removal);
        all.extend(
            self.into_records()
                .into_iter()
                .map(Into::into)
                .chain(removed),
        );
        all
    }

    #[doc(hidden)]
    pub fn note(&self, key: &NoteKey) -> Option<&Ends> {
        self.notes
            .get(key)
            .map_or_else(|| self.shard.notes.get(key), Option::as_ref)
    }

    #[doc(hidden)]
    pub fn set_note(&mut self, key: NoteKey, ends: Option<Ends>) {
        if self.note(&key) != ends.as_ref() {
            self.notes.insert(key, ends);
        }
    }

    /// True while the coordinators remove the records of the topic. A change of them would be lost.
    pub(super) fn has_ended(&self, mirror: &Arc<str>, topic: &Arc<str>) -> bool {
        self.note(&Note::Ended.of(mirror, topic)).is_some()
    }

    pub(super) fn remove_notes(&mut self, fits: impl Fn(&NoteKey) -> bool) {
        let all = self.shard.notes.keys().chain(self.notes.keys());
        for key in all.filter(|key| fits(key)).cloned().collect::<Vec<_>>() {
            self.set_note(key, None);
        }
    }

    /// Removes the notes that a stop or a start of the topic outdates.
    pub(super) fn outdate_notes(&mut self, mirror: &Arc<str>, topic: &Arc<str>, stops: bool) {
        let notes: &[Note] = match stops {
            true => &[
                Note::FenceRemoved,
                Note::Repaired,
                Note::RepairAllowed,
                Note::Chosen,
            ],
            false => &[Note::FenceRemoved, Note::FirstEnds, Note::Acknowledged],
        };
        for note in notes {
            self.set_note(note.of(mirror, topic), None);
        }
    }

    /// Removes the records of an ended topic from this state partition.
    #[doc(hidden)]
    pub fn forget_ended(&mut self, ended: &NoteKey) {
        // The state partition of the mirror knows if a new topic has the name by now.
        if self.mirror(&ended.mirror).is_some() && self.note(ended).is_none() {
            return;
        }
        let all = self.shard.values.keys().chain(self.latest.keys());
        for key in all
            .filter(|key| ends_with(key, ended))
            .cloned()
            .collect::<BTreeSet<_>>()
        {
            self.put(key, None);
        }
        self.remove_notes(|key| (&key.mirror, &key.topic) == (&ended.mirror, &ended.topic));
    }
}
