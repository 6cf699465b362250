//! Reads the records of a pair's commands from the read model. Must not compare them.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::state_topic::commands::{Commands, Scope};
use truemirror_domain::state_topic::values::TopicValue;

use super::model::ReadModel;

impl ReadModel {
    /// The records of a mirror that has a pair.
    #[doc(hidden)]
    pub fn commands(&self, mirror: &Arc<str>) -> BTreeMap<Scope, Commands> {
        let commands = self.with_mirror_shard(mirror, |shard| {
            let of_mirror = shard
                .commands()
                .iter()
                .filter(|(key, _)| key.mirror == *mirror);
            of_mirror
                .map(|(key, value)| (key.scope.clone(), *value))
                .collect()
        });
        commands.unwrap_or_default()
    }

    /// The record of a copy whose configs were held in its present turn.
    #[doc(hidden)]
    pub fn held_copy(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Option<TopicValue> {
        let key = Scope::Topic(Arc::clone(topic)).of(mirror);
        let commands =
            self.with_mirror_shard(mirror, |shard| shard.commands().get(&key).copied())??;
        self.topic(mirror, topic)
            .filter(|record| commands.holds(record))
    }
}
