//! Reads in the source's state topic whether a source topic is a copy, and which of its configs are truemirror's own. Must not read the configs themselves.

use std::sync::{Arc, OnceLock};

use super::ReadModel;
use crate::domain::topics::desired::{TopicIdentity, Wanted, sight};
use crate::domain::types::TopicId;

/// The state topic of a mirror's source, once the source is known to have one. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Upstream(Arc<OnceLock<ReadModel>>);

impl Upstream {
    pub(crate) fn set(&self, model: &ReadModel) {
        self.0.get_or_init(|| model.clone());
    }

    /// See [`ReadModel::has_copied_into`].
    pub(crate) fn has_copied_into(&self, topic: &Arc<str>, topic_id: TopicId) -> bool {
        (self.0.get()).is_some_and(|model| model.has_copied_into(topic, topic_id))
    }

    /// A number that changes with the content.
    pub(crate) fn version(&self) -> Option<u64> {
        self.0.get().map(|model| *model.watch().borrow())
    }

    /// The owner's values of the configs that a mirror into the source holds for this topic; empty if no mirror holds it.
    ///
    /// A mirror records these values before it holds a topic, and removes them after it has restored the topic. So call this before and
    /// after reading the topic's configs, and use both results.
    pub(crate) fn restored(&self, topic: &Arc<str>, topic_id: TopicId) -> Vec<Wanted> {
        let Some(model) = self.0.get() else {
            return Vec::new();
        };
        let mirrors = model.mirrors().into_keys();
        let records = mirrors.filter_map(|mirror| model.topic(&mirror, topic));
        let of_topic = records.filter(|record| {
            record.recreating.is_some()
                || sight(record.destination_topic_id, Some(topic_id), 0) == TopicIdentity::Same
        });
        of_topic
            .flat_map(|record| record.restored_configs)
            .collect()
    }
}
