//! Tracks early rescues in the state topic. While the repair of a diverged standby waits for
//! approval, an *early rescue* already saves the records that exist only there to a rescue topic.
//! Its note records the progress and the records' *fate*: whether they were removed from their
//! topic, and so need a replay, or have stayed.

use std::sync::Arc;

use super::draft::Draft;
use crate::state_topic::early_rescue::{EarlyRescue, EarlyRescues, Fate};
use crate::state_topic::log_offsets::LogOffsets;
use crate::state_topic::notes::{Note, NoteKey, NoteKind};
use crate::state_topic::values::TopicValue;

impl Draft<'_> {
    #[doc(hidden)]
    pub fn early_rescues(&self, mirror: &Arc<str>) -> EarlyRescues {
        let first = NoteKind::EarlyRescue.of_mirror(mirror);
        let is_of_mirror = |key: &&NoteKey| key.kind == first.kind && key.mirror == *mirror;
        let stored = self
            .shard
            .notes
            .range(&first..)
            .map(|(key, _)| key)
            .take_while(is_of_mirror);
        let drafted = self
            .notes
            .range(&first..)
            .map(|(key, _)| key)
            .take_while(is_of_mirror);

        let rescues = stored.chain(drafted).filter_map(|key| {
            Some((
                Arc::clone(&key.topic),
                self.note(key)?.early_rescue()?.clone(),
            ))
        });
        rescues.collect()
    }

    fn early_rescues_of(&self, mirror: &Arc<str>, topic: &Arc<str>) -> EarlyRescues {
        let mut rescues = self.early_rescues(mirror);
        rescues.retain(|_, rescue| rescue.topic == *topic);
        rescues
    }

    /// Records the progress of an early rescue. Returns false and writes nothing if the topic is
    /// being repaired, or is no longer mirrored.
    #[doc(hidden)]
    pub fn note_early_rescue(
        &mut self,
        mirror: &Arc<str>,
        rescue_topic: &Arc<str>,
        rescue: EarlyRescue,
    ) -> bool {
        let earlier = self
            .note(&NoteKind::EarlyRescue.of(mirror, rescue_topic))
            .and_then(Note::early_rescue);
        let may_continue = earlier.is_none_or(|earlier| earlier.fate == Fate::Undecided)
            && self
                .topic(mirror, &rescue.topic)
                .is_none_or(TopicValue::is_copied);
        if may_continue {
            self.set_note(mirror, rescue_topic, Note::EarlyRescue(rescue));
        }
        may_continue
    }

    /// Records that the rescued records of a topic are gone from it, or are about to be truncated.
    #[doc(hidden)]
    pub fn note_rescued_as_removed(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        for (name, mut rescue) in self.early_rescues_of(mirror, topic) {
            if rescue.fate == Fate::Undecided {
                rescue.fate = Fate::Removed;
                self.set_note(mirror, &name, Note::EarlyRescue(rescue));
            }
        }
    }

    /// Ends the early rescues of a topic that has become active with these log start offsets, or
    /// that is gone. Only the notes about records that have stayed are still needed: a rescue topic
    /// without a note is replayed as a whole.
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
                    // A later repair must not add records that a replay would skip.
                    self.close_rescue(mirror, topic);
                }
                (Fate::Undecided | Fate::Removed, _) => {
                    self.remove_note(NoteKind::EarlyRescue.of(mirror, &name))
                }
            }
        }
    }
}
