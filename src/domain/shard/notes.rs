//! Reads, writes and removes the notes of a state topic partition.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Draft, Refusal, Shard};
use crate::state_topic::beginning::Beginning;
use crate::state_topic::differences::NotedDifferences;
use crate::state_topic::finished::Finished;
use crate::state_topic::late_start::Start;
use crate::state_topic::notes::{Note, NoteKey, NoteKind};
use crate::state_topic::selection::SelectionNote;
use crate::state_topic::state::DesiredState;
use crate::state_topic::values::{StateKey, StateValue};

impl Shard {
    pub fn note(&self, key: &NoteKey) -> Option<&Note> {
        match &self.values.get(&StateKey::Note(key.clone()))?.value {
            StateValue::Note(note) => Some(note),
            _ => None,
        }
    }

    /// The notes of the kind of `first`, from that key on.
    fn notes_from(&self, first: NoteKey) -> impl Iterator<Item = (&NoteKey, &Note)> {
        let kind = first.kind;
        self.values
            .range(StateKey::Note(first)..)
            .map_while(move |(key, stored)| match (key, &stored.value) {
                (StateKey::Note(key), StateValue::Note(note)) if key.kind == kind => {
                    Some((key, note))
                }
                _ => None,
            })
    }

    /// The notes of one kind that a mirror has, by topic.
    pub fn notes_of<'s>(
        &'s self,
        kind: NoteKind,
        mirror: &Arc<str>,
    ) -> impl Iterator<Item = (&'s Arc<str>, &'s Note)> {
        self.notes_from(kind.of_mirror(mirror))
            .take_while(move |(key, _)| key.mirror == *mirror)
            .map(|(key, note)| (&key.topic, note))
    }

    /// The notes of one kind about a topic, by mirror.
    pub fn notes_about(&self, kind: NoteKind, topic: &Arc<str>) -> BTreeMap<Arc<str>, &Note> {
        let mut by_mirror = BTreeMap::new();
        // Notes are the first keys, and most shards have none.
        if !matches!(self.values.keys().next(), Some(StateKey::Note(_))) {
            return by_mirror;
        }

        // This function is called for every partition. So the search jumps from mirror to mirror,
        // and does not visit the notes of other topics.
        let mut from_mirror = Arc::default();
        while let Some((first, _)) = self.notes_from(kind.of_mirror(&from_mirror)).next() {
            if let Some(note) = self.note(&kind.of(&first.mirror, topic)) {
                by_mirror.insert(Arc::clone(&first.mirror), note);
            }
            // Jump to the next mirror. No name sorts between a name and the same name followed by a
            // NUL.
            from_mirror = format!("{}\0", first.mirror).into();
        }
        by_mirror
    }
}

impl Draft<'_> {
    /// True if `truemirror finish` has ended the mirroring of the topic, or of the whole mirror.
    pub(super) fn is_finished(&self, mirror: &Arc<str>, topic: &Arc<str>) -> bool {
        Finished::keys(mirror, topic)
            .iter()
            .any(|key| self.note(key).is_some())
    }

    pub(super) fn is_mirror_finished(&self, mirror: &Arc<str>) -> bool {
        self.note(&NoteKind::MirrorFinished.of_mirror(mirror))
            .is_some()
    }

    pub(super) fn refuse_finished(
        &self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
    ) -> Result<(), Refusal> {
        if self.is_mirror_finished(mirror) {
            return Err(Refusal::Elsewhere(Finished::REFUSAL_OF_MIRROR.into()));
        }
        if self.is_finished(mirror, topic) {
            return Err(Refusal::Elsewhere(Finished::REFUSAL.into()));
        }
        Ok(())
    }

    pub fn note(&self, key: &NoteKey) -> Option<&Note> {
        match self.get(&StateKey::Note(key.clone()))? {
            StateValue::Note(note) => Some(note),
            _ => None,
        }
    }

    /// The keys from `first` on of the notes that this draft sets or removes.
    pub(super) fn drafted_notes(&self, first: NoteKey) -> impl Iterator<Item = &NoteKey> {
        let drafted = self.latest.range(StateKey::Note(first)..);
        drafted.map_while(|(key, _)| match key {
            StateKey::Note(key) => Some(key),
            _ => None,
        })
    }

    pub fn set_note(&mut self, mirror: &Arc<str>, topic: &Arc<str>, note: Note) {
        let key = StateKey::Note(note.kind().of(mirror, topic));
        self.put_if_changed(key, Some(StateValue::Note(note)));
    }

    pub fn remove_note(&mut self, key: NoteKey) {
        self.put_if_changed(StateKey::Note(key), None);
    }

    /// Stores the source's end offsets at the first start of a mirror. They limit the records that
    /// the setting `mirror.topics.start` may skip. Does nothing if they are already stored for this
    /// value of the setting, and replaces those stored for another value.
    pub fn note_beginning(&mut self, mirror: &Arc<str>, start: Start, beginning: Beginning) {
        let began = NoteKind::Began.of_mirror(mirror);
        if !self.may_have_notes(mirror) || self.note(&began) == Some(&Note::Began(start)) {
            return;
        }

        self.remove_notes(|key| key.kind == NoteKind::OldEnds && key.mirror == *mirror);
        for (topic, old_ends) in beginning.topics {
            self.set_note(mirror, &topic, Note::OldEnds(old_ends));
        }
        self.set_note(mirror, &began.topic, Note::Began(start));
    }

    pub fn note_selection(&mut self, mirror: &Arc<str>, selection: SelectionNote) {
        self.set_note_of_mirror(mirror, Note::Selection(selection));
    }

    pub fn note_differences(&mut self, mirror: &Arc<str>, differences: NotedDifferences) {
        if differences.is_empty() {
            self.remove_note(NoteKind::Differences.of_mirror(mirror));
        } else {
            self.set_note_of_mirror(mirror, Note::Differences(differences));
        }
    }

    pub fn note_taken_back(&mut self, mirror: &Arc<str>) {
        self.set_note_of_mirror(mirror, Note::TakenBack);
    }

    /// True if the mirror has a state record and is not being deleted. Notes are removed when their
    /// mirror is deleted, so a note written for any other mirror would stay forever.
    pub(super) fn may_have_notes(&self, mirror: &Arc<str>) -> bool {
        self.mirror(mirror).is_some_and(|record| !record.deleting)
    }

    fn set_note_of_mirror(&mut self, mirror: &Arc<str>, note: Note) {
        if self.may_have_notes(mirror) {
            self.set_note(mirror, &Arc::default(), note);
        }
    }

    /// True while the state records of the topic are being removed, for example because the topic
    /// is gone. A change to them would be lost.
    pub(super) fn has_ended(&self, mirror: &Arc<str>, topic: &Arc<str>) -> bool {
        self.note(&NoteKind::Ended.of(mirror, topic)).is_some()
    }

    pub(super) fn remove_notes(&mut self, fits: impl Fn(&NoteKey) -> bool) {
        for key in self.keys_where(|key| matches!(key, StateKey::Note(key) if fits(key))) {
            self.put_if_changed(key, None);
        }
    }

    /// Removes the notes that become obsolete when mirroring of the topic is stopped or started.
    /// `desired` is the topic's new state.
    pub(super) fn outdate_notes(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        desired: DesiredState,
    ) {
        for &kind in NoteKind::ALL {
            if kind.lifetime().ends_with(desired) {
                self.remove_note(kind.of(mirror, topic));
            }
        }
    }
}
