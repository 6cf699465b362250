//! A bulk fill temporarily overrides configs of a compacted destination topic, such as
//! `cleanup.policy`, while it fills empty offsets with placeholder records. This file records the
//! original values in the state topic so that `stop` can restore them, and drops them when the fill
//! is over.

use std::sync::Arc;

use super::Draft;
use crate::topics::cleaning;
use crate::topics::desired::{ConfigChange, Values};
use crate::types::TopicId;

impl Draft<'_> {
    /// Records the `own` values of a topic before a fill changes them, and returns all values to
    /// restore. `None` if the configs of this destination topic are not truemirror's to change.
    #[doc(hidden)]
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
    /// these configs, so a stop has nothing left to do for them.
    #[doc(hidden)]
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
    fn the_configs_to_restore_after_a_bulk_fill_are_kept_until_it_ends_or_stops() {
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

        // The jobs that apply overrides and sync configs may have read the record before the fill
        // began.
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
