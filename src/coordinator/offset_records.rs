//! Looks up which consumer offsets truemirror itself has committed on the destination. The offset
//! sync records them in the state topic, so that it can tell them from those that consumers commit.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::state_topic::group_records::{GroupKey, GroupValue, group_offsets_key};
use truemirror_domain::state_topic::values::{StateKey, StateValue};
use truemirror_domain::types::TopicPartition;

use super::model::ReadModel;

impl ReadModel {
    /// True if the offset sync may replace this committed offset: truemirror has committed it, or
    /// it dates from before the mirror started on the topic.
    pub fn is_own_offset(
        &self,
        mirror: &Arc<str>,
        group: &Arc<str>,
        name: &TopicPartition,
        offset: i64,
    ) -> bool {
        let key_of = |key| StateKey::Group {
            mirror: Arc::clone(mirror),
            key,
        };

        let is_own = self.with_mirror_shard(mirror, |shard| {
            match shard.get(&key_of(group_offsets_key(&name.topic, group))) {
                Some(StateValue::Group(GroupValue::Commits(own))) => {
                    own.has(name.partition, offset) || !own.limits.is_empty()
                }
                Some(_) | None => {
                    let topic = Arc::clone(&name.topic);
                    shard.get(&key_of(GroupKey::Inherited { topic })).is_some()
                }
            }
        });
        is_own == Some(true)
    }

    /// Returns, for each topic, the groups whose offsets must still be rewound or restored after
    /// truemirror has truncated or recreated the topic.
    pub fn pending_offsets(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, Vec<Arc<str>>> {
        let mut pending = BTreeMap::<_, Vec<_>>::new();
        self.with_mirror_shard(mirror, |shard| {
            for record in shard.group_records(mirror) {
                if let (GroupKey::Commits { topic, group }, GroupValue::Commits(own)) = record
                    && !own.limits.is_empty()
                {
                    pending
                        .entry(Arc::clone(topic))
                        .or_default()
                        .push(Arc::clone(group));
                }
            }
        });
        pending
    }
}
