//! Reads and writes the `Commands` records in a state topic partition. Those of both sites together
//! determine the direction of a pair. `promotions` and `failback::planner` decide their content.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Draft, Shard};
use crate::failback::planner::Update;
use crate::state_topic::commands::{Commands, CommandsKey, Scope};
use crate::state_topic::values::{StateKey, StateValue};

impl Shard {
    /// The command records of a mirror, by the topics that they apply to.
    pub fn commands_of(&self, mirror: &Arc<str>) -> BTreeMap<Scope, Commands> {
        let records = self.iter_from(StateKey::Commands(Scope::NewTopics.of(mirror)));
        let of_mirror = records.map_while(|entry| match entry {
            (StateKey::Commands(key), StateValue::Commands(commands)) if key.mirror == *mirror => {
                Some((key.scope.clone(), *commands))
            }
            _ => None,
        });
        of_mirror.collect()
    }
}

impl Draft<'_> {
    pub(super) fn commands(&self, key: &CommandsKey) -> Option<Commands> {
        match self.get(&StateKey::Commands(key.clone()))? {
            StateValue::Commands(commands) => Some(*commands),
            _ => None,
        }
    }

    pub(super) fn set_commands(&mut self, key: CommandsKey, value: Option<Commands>) {
        self.put_if_changed(StateKey::Commands(key), value.map(StateValue::Commands));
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
