//! Looks up the recorded operator commands of a pair in the read model.
//!
//! Each site records its own last command, such as a switch or a failover, and the last one that it
//! has accepted from the other site. The failback planner compares them to find the active cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::state_topic::commands::{Commands, Scope};
use truemirror_domain::state_topic::values::{StateKey, StateValue, TopicValue};

use super::model::ReadModel;

impl ReadModel {
    /// The recorded commands of a mirror that belongs to a pair, by the topics that they apply to.
    pub fn commands(&self, mirror: &Arc<str>) -> BTreeMap<Scope, Commands> {
        let commands = self.with_mirror_shard(mirror, |shard| shard.commands_of(mirror));
        commands.unwrap_or_default()
    }

    /// The recorded commands of one topic.
    pub(crate) fn topic_commands(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Option<Commands> {
        let key = StateKey::Commands(Scope::Topic(Arc::clone(topic)).of(mirror));
        match self.with_mirror_shard(mirror, |shard| shard.get(&key).cloned())?? {
            StateValue::Commands(commands) => Some(commands),
            _ => None,
        }
    }

    /// The state record of a topic, provided that the mirror has applied its config overrides to
    /// the destination topic since it last started mirroring it.
    pub fn held_copy(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Option<TopicValue> {
        let commands = self.topic_commands(mirror, topic)?;
        self.topic(mirror, topic)
            .filter(|record| record.is_held_in_turn(&commands))
    }
}
