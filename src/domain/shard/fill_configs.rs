//! Adds the configs of a bulk fill to the values that `stop` restores, and removes them. Must not choose the configs.

use std::sync::Arc;

use super::Draft;
use crate::domain::topics::cleaning;
use crate::domain::topics::desired::{Values, Wanted};
use crate::domain::types::TopicId;

impl Draft<'_> {
    /// Records the `own` values of a topic before a fill changes them, and returns all values to restore. `None` if the configs of this
    /// destination topic are not truemirror's to change.
    pub(crate) fn record_fill_configs(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        destination_topic_id: TopicId,
        own: &Values,
    ) -> Option<Vec<Wanted>> {
        let known = self.topic(mirror, topic).filter(|known| {
            known.destination_topic_id == destination_topic_id
                && known.recreating.is_none()
                && !known.was_with_clients()
        })?;
        let mut restored = known.restored_configs.clone();
        cleaning::record(&mut restored, |key| own.get(key).cloned());
        self.update_topic(mirror, topic, |new| {
            new.restored_configs.clone_from(&restored);
        });
        Some(restored)
    }

    pub(crate) fn forget_fill_configs(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        self.update_topic(mirror, topic, |new| {
            cleaning::forget(&mut new.restored_configs);
        });
    }
}
