//! Records write fences in the records of their topics. Must not create ACLs.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Draft;
use crate::state_topic::values::TopicValue;
use crate::topics::write_fence::FenceChange;

impl Draft<'_> {
    /// The new records of all topics of a mirror that the log has, unless they have ended.
    #[doc(hidden)]
    pub fn all_topics(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, TopicValue> {
        let names = self.shard.topics_of(mirror).map(|(name, _)| name);
        names
            .filter(|name| !self.has_ended(mirror, name))
            .filter_map(|name| Some((Arc::clone(name), self.topic(mirror, name)?.clone())))
            .collect()
    }

    /// Changes the records of topics, and returns the new records. Leaves out an unknown or ended topic, and a topic whose stop came first.
    #[doc(hidden)]
    pub fn change_fences(
        &mut self,
        mirror: &Arc<str>,
        changes: Vec<(Arc<str>, FenceChange)>,
    ) -> BTreeMap<Arc<str>, TopicValue> {
        let mut changed = BTreeMap::new();
        for (topic, change) in changes {
            if self.has_ended(mirror, &topic) {
                continue;
            }
            self.update_topic(mirror, &topic, |new| {
                if change.apply(new) {
                    changed.insert(Arc::clone(&topic), new.clone());
                }
            });
        }
        changed
    }
}
