//! Looks up what the state topic has recorded about topic configs: the source's retention, the
//! values to restore when mirroring stops, and the configs that did not get their intended value
//! after a switch or failover.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::state_topic::config_mismatch::ConfigMismatch;
use truemirror_domain::state_topic::notes::{NoteKind, kinds};
use truemirror_domain::state_topic::retention::{RETENTION_MS, Retention};
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::desired::ConfigChange;
use truemirror_domain::types::TopicId;

use super::model::ReadModel;

impl ReadModel {
    pub fn source_retention(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Option<Retention> {
        self.note_value::<kinds::SourceRetention>(mirror, topic)
    }

    /// Returns, for each topic, the mismatches in its `Note::ConfigMismatches`.
    pub fn config_mismatches(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, Vec<ConfigMismatch>> {
        let mut noted = self.note_values::<kinds::ConfigMismatches>(mirror);
        // An older version restarts mirroring of a topic without removing its recorded mismatches.
        // So keep only those of topics that clients still use.
        noted.retain(|topic, _| {
            self.topic(mirror, topic)
                .is_some_and(|record| record.belongs_to_clients())
        });
        noted
    }

    /// Returns, for each topic, all configs that its last stop has left different from the source's:
    /// its mismatches, and a `retention.ms` that stays unlimited after the undo of a deletion.
    pub fn config_warnings(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, Vec<ConfigMismatch>> {
        let mut warnings = self.config_mismatches(mirror);
        let revived = self.noted_topics(NoteKind::Revived, mirror);
        for (topic, limit) in self.suspended_limits(mirror) {
            let record = self.topic(mirror, &topic).unwrap_or_default();
            if revived.contains(&topic) && limit.topic.may_be(record.destination_topic_id) {
                warnings.entry(topic).or_default().push(limit.as_mismatch());
            }
        }
        warnings
    }

    fn mismatches_of(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Vec<ConfigMismatch> {
        self.note_value::<kinds::ConfigMismatches>(mirror, topic)
            .unwrap_or_default()
    }

    /// True if a switch or failover has left this topic with a shorter retention than its source
    /// had, and no operator has accepted that. The topic may then have deleted records too early,
    /// so its log start offset does not prove that the records below it were meant to expire.
    pub fn has_unintended_retention(&self, topic: &Arc<str>, topic_id: TopicId) -> bool {
        self.mirrors().keys().any(|mirror| {
            let mismatches = self.mismatches_of(mirror, topic);
            mismatches.iter().any(|mismatch| mismatch.deletes_more)
                && self
                    .topic(mirror, topic)
                    .is_some_and(|record| record.destination_topic_id.may_be(topic_id))
        })
    }

    /// Returns the config values that the topic's users intend, as opposed to those now in effect.
    /// While the topic is mirrored, these are the values that the mirror's overrides replace.
    /// Afterwards they are the intended values of its mismatches.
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

        // `None` stands for the broker's default retention, which the brokers may not report while
        // the topic overrides it. So use the recorded retention of the source topic instead.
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
