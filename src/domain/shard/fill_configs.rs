//! A bulk fill overrides configs of the topic, such as `cleanup.policy`. This file stores the
//! original values in the state topic, so that a switch or failover can restore them, and drops
//! them when the fill is over.

use std::sync::Arc;

use super::Draft;
use crate::topics::cleaning;
use crate::topics::desired::{ConfigChange, Values};
use crate::types::TopicId;

impl Draft<'_> {
    /// Stores the config values that are set on a topic (`own`) before a bulk fill changes them,
    /// and returns all values to restore. Returns `None` if truemirror may not change the configs
    /// of this destination topic: it has been replaced, is being recreated, or is in use by
    /// clients.
    pub fn record_fill_configs(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        destination_topic_id: TopicId,
        own: &Values,
    ) -> Option<Vec<ConfigChange>> {
        let record = self.topic(mirror, topic).filter(|record| {
            record.destination_topic_id == destination_topic_id
                && record.recreating.is_none()
                && !record.belongs_to_clients()
        })?;

        let mut restored = record.restored_configs.clone();
        cleaning::record(&mut restored, |key| own.get(key).cloned());
        self.update_topic(mirror, topic, |new| {
            new.restored_configs.clone_from(&restored);
        });
        Some(restored)
    }

    /// Removes the values to restore that a bulk fill has added. The caller has already restored
    /// these configs, so a switch or failover has nothing left to do for them.
    pub fn forget_fill_configs(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        self.update_topic(mirror, topic, |new| {
            cleaning::forget(&mut new.restored_configs);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::Shard;
    use crate::state_topic::values::TopicValue;

    #[test]
    fn configs_changed_for_filling_offset_holes_stay_recorded_until_they_are_restored() {
        let (mirror, topic): (Arc<str>, Arc<str>) = ("m".into(), "t".into());
        let held = TopicValue {
            restored_configs: vec![("retention.ms".into(), None)],
            ..TopicValue::default()
        };
        let id = TopicId::default();
        let own = Values::from([("segment.ms".into(), "7".into())]);
        let shard = Shard::default();
        let mut draft = Draft::new(&shard);
        let restored = |draft: &Draft<'_>| {
            let record = draft.topic(&mirror, &topic).unwrap();
            record.restored_configs.clone()
        };
        draft.remember_topic(&mirror, &topic, held.clone());
        let another = TopicId([1; 16]);
        assert_eq!(
            draft.record_fill_configs(&mirror, &topic, another, &own),
            None
        );
        let all = draft
            .record_fill_configs(&mirror, &topic, id, &own)
            .unwrap();
        assert!(all.contains(&("segment.ms".into(), Some("7".into()))));

        // The jobs that apply overrides and sync configs may have read the topic's state record
        // before the fill began. Their updates must not drop the values that the fill has added.
        draft.remember_topic(&mirror, &topic, held.clone());
        assert_eq!(restored(&draft), all);
        assert!(draft.renew_restored(&mirror, &topic, held.restored_configs.clone()));
        assert_eq!(restored(&draft), all);

        draft.forget_fill_configs(&mirror, &topic);
        assert_eq!(restored(&draft), held.restored_configs);

        assert!(
            draft
                .record_fill_configs(&mirror, &topic, id, &own)
                .is_some()
        );
        let given_back = TopicValue {
            last_round_made: true,
            ..TopicValue::default()
        };
        draft.remember_topic(&mirror, &topic, given_back);
        assert!(restored(&draft).is_empty());
        assert_eq!(draft.record_fill_configs(&mirror, &topic, id, &own), None);
    }
}
