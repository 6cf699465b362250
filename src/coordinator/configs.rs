//! Looks up what the state topic has recorded about topic configs: the source's retention, the
//! values to restore when mirroring stops, and the *mismatches*, which are configs that did not get
//! their intended value after a switch or failover.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::state_topic::config_mismatch::ConfigMismatch;
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::state_topic::retention::{RETENTION_MS, Retention};
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::desired::ConfigChange;
use truemirror_domain::types::TopicId;

use super::model::ReadModel;

impl ReadModel {
    #[doc(hidden)]
    pub fn source_retention(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Option<Retention> {
        let note = self.note(&NoteKind::SourceRetention.of(mirror, topic))?;
        note.source_retention().cloned()
    }

    /// The values of [`Note::ConfigMismatches`], by topic.
    #[doc(hidden)]
    pub fn config_mismatches(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, Vec<ConfigMismatch>> {
        let mut noted =
            self.note_values(NoteKind::ConfigMismatches, mirror, Note::config_mismatches);
        // An older version restarts mirroring of a topic without removing this note.
        noted.retain(|topic, _| {
            self.topic(mirror, topic)
                .is_some_and(|record| record.belongs_to_clients())
        });
        noted
    }

    fn mismatches_of(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Vec<ConfigMismatch> {
        match self.note(&NoteKind::ConfigMismatches.of(mirror, topic)) {
            Some(Note::ConfigMismatches(mismatches)) => mismatches,
            _ => Vec::new(),
        }
    }

    /// True if a switch or failover has left this topic with a shorter retention than its source
    /// had, and no operator has accepted that. Its log start offset then does not tell which
    /// records may be deleted.
    #[doc(hidden)]
    pub fn has_unintended_retention(&self, topic: &Arc<str>, topic_id: TopicId) -> bool {
        self.mirrors().keys().any(|mirror| {
            let mismatches = self.mismatches_of(mirror, topic);
            mismatches.iter().any(|mismatch| mismatch.deletes_more)
                && self
                    .topic(mirror, topic)
                    .is_some_and(|record| record.destination_topic_id.may_be(topic_id))
        })
    }

    /// The values that the topic's owner intends for the configs that a mirror overrides, or could
    /// not restore.
    pub(super) fn owner_configs(
        &self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        record: TopicValue,
    ) -> Vec<ConfigChange> {
        let mut configs = record.restored_configs;
        if configs.is_empty() {
            let mismatches = self.mismatches_of(mirror, topic).into_iter();
            return mismatches
                .map(|mismatch| (mismatch.key, Some(mismatch.intended)))
                .collect();
        }

        // The brokers may not report this default while the topic overrides it.
        for (key, value) in &mut configs {
            if &**key == RETENTION_MS && value.is_none() {
                *value = self
                    .source_retention(mirror, topic)
                    .and_then(|retention| retention.get(key));
            }
        }
        configs
    }
}
