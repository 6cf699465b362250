//! Reads and writes the `Commands` records in a state topic partition. Those of both sites together
//! determine the direction of a pair. `promotions` and `failback::planner` decide their content.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Draft, Shard};
use crate::failback::planner::Update;
use crate::state_topic::commands::{Commands, CommandsKey, Scope};

impl Shard {
    pub fn commands(&self) -> &BTreeMap<CommandsKey, Commands> {
        &self.commands
    }
}

impl Draft<'_> {
    pub(super) fn commands(&self, key: &CommandsKey) -> Option<Commands> {
        match self.commands.get(key) {
            Some(drafted) => *drafted,
            None => self.shard.commands.get(key).copied(),
        }
    }

    pub(super) fn set_commands(&mut self, key: CommandsKey, value: Option<Commands>) {
        if self.commands(&key) != value {
            self.commands.insert(key, value);
        }
    }

    /// Removes the command records of a deleted mirror. They are no longer needed: it will not
    /// mirror again, and each topic that it has stopped mirroring keeps a separate state record
    /// (see [`Draft::forget_mirror`]).
    pub(super) fn remove_commands(&mut self, mirror: &Arc<str>) {
        let all_keys = self.shard.commands.keys().chain(self.commands.keys());
        let keys: Vec<_> = all_keys
            .filter(|key| key.mirror == *mirror)
            .cloned()
            .collect();
        for key in keys {
            self.set_commands(key, None);
        }
    }

    /// Notes in the topic's command record that the config overrides of a mirrored topic were
    /// applied in this turn, unless mirroring of the topic has been stopped meanwhile.
    pub fn note_held(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        let Some(record) = self.topic(mirror, topic).filter(|record| record.is_held()) else {
            return;
        };
        let turn = record.turn;
        let key = Scope::Topic(Arc::clone(topic)).of(mirror);

        let of_turn = self.commands(&key).filter(|commands| commands.turn == turn);
        let held = Commands {
            turn,
            seen_ms: of_turn.and_then(|commands| commands.seen_ms),
            was_held: true,
            stored_generation: of_turn.map_or(0, |commands| commands.generation()),
            ..Commands::default()
        };
        self.set_commands(key, Some(held));
    }

    /// Applies each update whose command record has not changed since the update was planned. A
    /// changed record can have a later command, which the update would overwrite.
    pub fn update_commands(&mut self, mirror: &Arc<str>, updates: Vec<Update>) {
        // Nothing is written for a mirror that is deleted or being deleted. Its command records are
        // removed only once, so one written later would stay in the state topic.
        if self.mirror(mirror).is_none_or(|mirror| mirror.deleting) {
            return;
        }

        for Update { scope, old, new } in updates {
            let key = scope.of(mirror);
            if self.commands(&key) == old {
                self.set_commands(key, Some(new));
            }
        }
    }

    /// Removes the command records of topics that no longer exist: a command belongs to one topic,
    /// and must not set the direction of a new topic with the same name. A command record stays if
    /// it has changed, or if the mirror again has a topic of that name, because it may then be
    /// about the new topic.
    pub fn forget_commands(&mut self, mirror: &Arc<str>, topics: BTreeMap<Arc<str>, Commands>) {
        for (topic, old) in topics {
            let is_unused = self.topic(mirror, &topic).is_none();
            let key = Scope::Topic(topic).of(mirror);
            if is_unused && self.commands(&key) == Some(old) {
                self.set_commands(key, None);
            }
        }
    }
}
