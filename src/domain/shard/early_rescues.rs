//! Tracks early rescues in the state topic.
//!
//! A note stores the progress of each early rescue, and the `Fate` of its records: whether they
//! were removed from their topic, and so need a replay, or have stayed.

use std::sync::Arc;

use super::draft::Draft;
use crate::state_topic::early_rescue::{EarlyRescue, EarlyRescues, Fate};
use crate::state_topic::log_offsets::LogOffsets;
use crate::state_topic::notes::{Note, NoteKind, kinds};
use crate::state_topic::values::TopicValue;

impl Draft<'_> {
    pub fn early_rescues(&self, mirror: &Arc<str>) -> EarlyRescues {
        let kind = NoteKind::EarlyRescue;
        let stored = self.shard.notes_of(kind, mirror).map(|(name, _)| name);
        let drafted = self
            .drafted_notes(kind.of_mirror(mirror))
            .take_while(|key| key.kind == kind && key.mirror == *mirror)
            .map(|key| &key.topic);

        let rescues = stored.chain(drafted).filter_map(|name| {
            let note = self.note(&kind.of(mirror, name))?;
            Some((
                Arc::clone(name),
                note.value::<kinds::EarlyRescue>()?.clone(),
            ))
        });
        rescues.collect()
    }

    fn early_rescues_of(&self, mirror: &Arc<str>, topic: &Arc<str>) -> EarlyRescues {
        let mut rescues = self.early_rescues(mirror);
        rescues.retain(|_, rescue| rescue.topic == *topic);
        rescues
    }

    /// Stores the progress of an early rescue. Returns false and writes nothing if the topic is
    /// being repaired, or is no longer mirrored.
    pub fn note_early_rescue(
        &mut self,
        mirror: &Arc<str>,
        rescue_topic: &Arc<str>,
        rescue: EarlyRescue,
    ) -> bool {
        let earlier = self
            .note(&NoteKind::EarlyRescue.of(mirror, rescue_topic))
            .and_then(Note::value::<kinds::EarlyRescue>);
        let may_continue = earlier.is_none_or(|earlier| earlier.fate == Fate::Undecided)
            && self
                .topic(mirror, &rescue.topic)
                .is_none_or(TopicValue::is_copied);
        if may_continue {
            self.set_note(mirror, rescue_topic, Note::EarlyRescue(rescue));
        }
        may_continue
    }

    /// Stores that the saved records are gone from their original topic, or are about to be
    /// truncated.
    pub fn note_rescued_as_removed(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        for (name, mut rescue) in self.early_rescues_of(mirror, topic) {
            if rescue.fate == Fate::Undecided {
                rescue.fate = Fate::Removed;
                self.set_note(mirror, &name, Note::EarlyRescue(rescue));
            }
        }
    }

    /// Ends the early rescues of a topic. Called with the topic's `log_starts` when this cluster
    /// has become active for it, and with `None` when the topic is gone.
    ///
    /// A note is kept only if its records have stayed in the topic, so that a replay skips them.
    /// The other notes are not needed, because a rescue topic without a note is replayed as a
    /// whole.
    pub(super) fn end_early_rescues(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        log_starts: Option<&LogOffsets>,
    ) {
        for (name, mut rescue) in self.early_rescues_of(mirror, topic) {
            let kept_from = log_starts.and_then(|starts| starts.of_topic(rescue.topic_id));
            match (&rescue.fate, kept_from) {
                (Fate::Kept(_), _) => {}
                (Fate::Undecided, Some(offsets)) => {
                    rescue.fate = Fate::Kept(offsets.clone());
                    self.set_note(mirror, &name, Note::EarlyRescue(rescue));
                    // A replay skips the records of this rescue topic from `offsets` on. So a later
                    // repair must save its records in a new rescue topic.
                    self.close_rescue(mirror, topic);
                }
                (Fate::Undecided | Fate::Removed, _) => {
                    self.remove_note(NoteKind::EarlyRescue.of(mirror, &name))
                }
            }
        }
    }
}
