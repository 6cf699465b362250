//! Writes and removes the notes that say that a topic is unmirrored, and that describe its kept
//! copy. `topics::unmirrored` decides which topics these are.

use std::sync::Arc;

use super::Draft;
use crate::state_topic::notes::{Note, NoteKind, kinds};
use crate::state_topic::switch::SwitchStep;
use crate::state_topic::unmirrored::{KeptCopy, Outlook, Unmirrored, UnmirroredCause};
use crate::topics::wipe::WipeChange;

/// A new note for a topic, or the removal of its note.
#[derive(Clone, Debug)]
pub struct UnmirroredChange {
    pub topic: Arc<str>,
    /// The version of the topic's state record when the change was decided.
    pub state_epoch: Option<i32>,
    /// `None` removes the note.
    pub note: Option<Unmirrored>,
}

impl Draft<'_> {
    pub fn unmirrored(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Option<&Unmirrored> {
        self.note(&NoteKind::Unmirrored.of(mirror, topic))?
            .value::<kinds::Unmirrored>()
    }

    /// True if the topic is unmirrored, or `truemirror finish` has ended its mirroring. Commands
    /// leave out such a topic unless they name it explicitly.
    pub(super) fn is_unmirrored(&self, mirror: &Arc<str>, topic: &Arc<str>) -> bool {
        self.unmirrored(mirror, topic).is_some() || self.is_finished(mirror, topic)
    }

    /// Sets or removes the note that marks a topic as unmirrored. Writes nothing if a command has
    /// changed the topic since the change was decided, or if a switch is about to.
    pub fn change_unmirrored(&mut self, mirror: &Arc<str>, change: UnmirroredChange) {
        let UnmirroredChange {
            topic,
            state_epoch,
            note,
        } = change;
        let is_current = self.topic(mirror, &topic).map(|record| record.state_epoch) == state_epoch;
        let is_being_switched = self
            .switch(mirror)
            .is_some_and(|switch| switch.step == SwitchStep::Stop && switch.has(&topic));
        if !is_current
            || is_being_switched
            || self.has_ended(mirror, &topic)
            || !self.may_have_notes(mirror)
        {
            return;
        }

        let Some(note) = note else {
            return self.remove_unmirrored(mirror, &topic);
        };
        if note.hides_records() == self.is_finished(mirror, &topic) {
            return;
        }

        // The change may have been decided before the wipe was noted.
        let has_note = |key| self.note(&key).is_some();
        let is_part_of_wipe = has_note(NoteKind::SourceWiped.of_mirror(mirror))
            && !has_note(NoteKind::Acknowledged.of(mirror, &topic));
        if note.cause == UnmirroredCause::Deleted && is_part_of_wipe {
            return;
        }

        // The topic is now unmirrored for a new cause. The contents of its copy are unchanged. But
        // the plan for the copy (`outlook`), and any approval to remove its records, applied only
        // to the previous cause.
        let kept = self.kept_copy(mirror, &topic).cloned();
        if let Some(kept) = kept {
            let kept = KeptCopy {
                outlook: Outlook::Unknown,
                subscribers: Vec::new(),
                ..kept
            };
            self.set_note(mirror, &topic, Note::KeptCopy(kept));
        }
        self.remove_note(NoteKind::RepairAllowed.of(mirror, &topic));
        self.set_note(mirror, &topic, Note::Unmirrored(note));
    }

    /// Stores or removes the note that the source looks wiped.
    pub fn change_wipe(&mut self, mirror: &Arc<str>, change: WipeChange) {
        let WipeChange::Note {
            wipe,
            recently_deleted,
        } = change
        else {
            return self.remove_note(NoteKind::SourceWiped.of_mirror(mirror));
        };
        if !self.may_have_notes(mirror) {
            return;
        }

        self.set_note(mirror, &Arc::default(), Note::SourceWiped(wipe));
        for topic in recently_deleted {
            let cause = self.unmirrored(mirror, &topic).map(|note| note.cause);
            if cause == Some(UnmirroredCause::Deleted) {
                self.remove_unmirrored(mirror, &topic);
            }
        }
    }

    /// Stores `now_ms` as the time at which the mirror first had these topics, unless it has one.
    pub fn note_first_seen(&mut self, mirror: &Arc<str>, topics: Vec<Arc<str>>, now_ms: i64) {
        for topic in topics {
            let is_recorded =
                self.topic(mirror, &topic).is_some() && !self.has_ended(mirror, &topic);
            let is_noted = self.note(&NoteKind::FirstSeen.of(mirror, &topic)).is_some();
            if is_recorded && !is_noted && self.may_have_notes(mirror) {
                self.set_note(mirror, &topic, Note::FirstSeen(now_ms));
            }
        }
    }

    fn kept_copy(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Option<&KeptCopy> {
        self.note(&NoteKind::KeptCopy.of(mirror, topic))?
            .value::<kinds::KeptCopy>()
    }

    /// Stores the facts about a kept copy. Returns false and writes nothing unless the topic still
    /// has this `note`. So true also tells the caller that its view is current, and that it may act
    /// on the copy.
    pub fn note_kept_copy(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        note: &Unmirrored,
        kept: KeptCopy,
    ) -> bool {
        let is_current =
            self.unmirrored(mirror, topic) == Some(note) && !self.has_ended(mirror, topic);
        if is_current {
            self.set_note(mirror, topic, Note::KeptCopy(kept));
        }
        is_current
    }

    /// Called when a failover makes the copy of an unmirrored topic writable for clients. Removes
    /// the note that marks the topic as unmirrored.
    pub(super) fn activate_unmirrored(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        match self.unmirrored(mirror, topic).map(|note| note.cause) {
            None | Some(UnmirroredCause::Finished) => return,
            Some(UnmirroredCause::Deleted | UnmirroredCause::Recreated) => {
                self.set_note(mirror, topic, Note::Revived);
            }
            Some(UnmirroredCause::Deselected) => {}
        }
        self.remove_unmirrored(mirror, topic);
    }

    pub(super) fn remove_unmirrored(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        if self
            .unmirrored(mirror, topic)
            .is_some_and(Unmirrored::hides_records)
        {
            self.remove_note(NoteKind::Acknowledged.of(mirror, topic));
        }
        self.remove_note(NoteKind::Unmirrored.of(mirror, topic));
        self.remove_note(NoteKind::KeptCopy.of(mirror, topic));
    }
}
