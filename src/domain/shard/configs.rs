//! Keeps two facts about topic configs in the state topic: the source topic's retention, which a
//! failover needs when the source is down, and the configs that differ from the source's after a
//! switch or failover.

use std::sync::Arc;

use super::draft::Draft;
use crate::state_topic::notes::{Note, NoteKind, kinds};
use crate::state_topic::retention::Retention;
use crate::state_topic::values::TopicValue;
use crate::topics::desired::Values;

impl Draft<'_> {
    /// Stores the source's retention, unless mirroring of the topic has been paused or stopped in
    /// the meantime, or the topic has been removed.
    pub fn renew_source_retention(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        retention: Retention,
    ) {
        if self.topic(mirror, topic).is_some_and(TopicValue::is_held) {
            self.set_note(mirror, topic, Note::SourceRetention(retention));
        }
    }

    /// Clears each mismatch whose config now has a different `effective` value. Such a change means
    /// that an operator has set the config, so the new value is intended.
    pub fn end_changed_mismatches(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        effective: &Values,
    ) {
        let key = NoteKind::ConfigMismatches.of(mirror, topic);
        let noted = self
            .note(&key)
            .and_then(Note::value::<kinds::ConfigMismatches>);
        let mut mismatches = noted.cloned().unwrap_or_default();
        mismatches.retain(|mismatch| {
            effective
                .get(&mismatch.key)
                .is_none_or(|value| *value == mismatch.effective)
        });

        if mismatches.is_empty() {
            self.remove_note(key);
        } else {
            self.set_note(mirror, topic, Note::ConfigMismatches(mismatches));
        }
    }
}
