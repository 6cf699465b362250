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

impl Shard {
    pub fn notes(&self) -> &BTreeMap<NoteKey, Note> {
        &self.notes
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
        self.notes
            .get(key)
            .map_or_else(|| self.shard.notes.get(key), Option::as_ref)
    }

    pub fn set_note(&mut self, mirror: &Arc<str>, topic: &Arc<str>, note: Note) {
        let key = note.kind().of(mirror, topic);
        if self.note(&key) != Some(&note) {
            self.notes.insert(key, Some(note));
        }
    }

    pub fn remove_note(&mut self, key: NoteKey) {
        if self.note(&key).is_some() {
            self.notes.insert(key, None);
        }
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
        let keys = self.shard.notes.keys().chain(self.notes.keys());
        let outdated: Vec<_> = keys.filter(|key| fits(key)).cloned().collect();
        for key in outdated {
            self.remove_note(key);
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
