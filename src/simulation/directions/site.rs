//! The state of one site in the model checker for a pair: its cluster's log and ACLs, its state
//! topic, and the memory of its truemirror process. The model has a single topic.

use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock};

use truemirror_domain::failback::snapshot;
use truemirror_domain::shard::{Draft, Shard};
use truemirror_domain::state_topic::commands::{Commands, Scope};
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::state_topic::values::{
    MirrorValue, StateKey, StateRecord, StateValue, TopicValue,
};
use truemirror_domain::types::TopicId;

pub(super) static MIRROR: LazyLock<Arc<str>> = LazyLock::new(|| "mirror".into());
pub(super) static TOPIC: LazyLock<Arc<str>> = LazyLock::new(|| "topic".into());

/// The content of a state topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Stored {
    /// The topic's state record. Its state epoch is always 0, so that the search recognises
    /// otherwise equal states.
    pub(super) record: Option<TopicValue>,
    /// The switches and failovers that are recorded for the topic.
    pub(super) commands: Option<Commands>,
    /// The switches and failovers that apply to topics that are created later.
    pub(super) new_topics: Option<Commands>,
    /// An operator has started the mirror, and so has chosen the source's topic as the original.
    pub(super) is_chosen: bool,
}

impl Hash for Stored {
    fn hash<H: Hasher>(&self, state: &mut H) {
        if let Some(record) = &self.record {
            (
                record.is_copied(),
                record.is_unfinished(),
                record.stopped_with_all,
            )
                .hash(state);
            (
                record.turn,
                record.claim.as_ref().map(std::mem::discriminant),
            )
                .hash(state);
            (
                record.restored_configs.len(),
                record.write_fences.denied.len(),
            )
                .hash(state);
            (record.source_topic_id, record.destination_topic_id).hash(state);
        }
        (self.record.is_some(), self.commands, self.new_topics).hash(state);
        self.is_chosen.hash(state);
    }
}

impl Stored {
    /// Runs one of the real decisions on the state topic, and applies the state records that it
    /// writes.
    pub(super) fn decide<T>(&mut self, decision: impl FnOnce(&mut Draft<'_>) -> T) -> T {
        let shard = self.shard();
        let mut draft = Draft::new(&shard);
        let outcome = decision(&mut draft);

        for StateRecord { key, value } in draft.finish() {
            match key {
                StateKey::Commands(key) => {
                    let commands = value.map(|value| match value {
                        StateValue::Commands(commands) => commands,
                        other => panic!("an unexpected record: {other:?}"),
                    });
                    match key.scope {
                        Scope::NewTopics => self.new_topics = commands,
                        Scope::Topic(_) => self.commands = commands,
                    }
                }
                StateKey::Note(key) => {
                    assert_eq!(key.kind, NoteKind::Chosen);
                    self.is_chosen = value.is_some();
                }
                _ => {
                    self.record = value.map(|value| match value {
                        StateValue::Topic(topic) => TopicValue {
                            state_epoch: 0,
                            ..topic
                        },
                        other => panic!("an unexpected record: {other:?}"),
                    });
                }
            }
        }
        outcome
    }

    fn shard(&self) -> Shard {
        let mirror = StateRecord {
            key: StateKey::Mirror {
                mirror: Arc::clone(&MIRROR),
            },
            value: Some(StateValue::Mirror(MirrorValue {
                pair: Some(Arc::clone(&MIRROR)),
                ..MirrorValue::default()
            })),
        };
        let topic = StateRecord {
            key: StateKey::Topic {
                mirror: Arc::clone(&MIRROR),
                topic: Arc::clone(&TOPIC),
            },
            value: self.record.clone().map(StateValue::Topic),
        };
        let commands = |scope: Scope, commands: Option<Commands>| StateRecord {
            key: StateKey::Commands(scope.of(&MIRROR)),
            value: commands.map(StateValue::Commands),
        };
        let chosen = self.is_chosen.then_some(Note::Chosen);

        let mut shard = Shard::default();
        for record in [
            mirror,
            topic,
            commands(Scope::Topic(Arc::clone(&TOPIC)), self.commands),
            commands(Scope::NewTopics, self.new_topics),
            StateRecord::note(NoteKind::Chosen.of(&MIRROR, &TOPIC), chosen),
        ] {
            shard.apply(0, record);
        }
        shard
    }

    /// Returns the state topic as the other site sees it. This leaves out the facts that the other
    /// site never uses, so that the search has fewer distinct states.
    pub(super) fn as_read_by_pair(&self) -> Self {
        let mut read = Self {
            is_chosen: false,
            ..self.clone()
        };
        if let Some(record) = read.record.as_mut().filter(|record| record.is_copied()) {
            record.write_fences.denied.clear();
        }
        if let Some(commands) = &mut read.commands {
            commands.was_held = false;
        }
        read
    }

    /// True if the topic is being mirrored, and truemirror has applied its config overrides to it.
    pub(super) fn was_held(&self) -> bool {
        let both = self.commands.zip(self.record.as_ref());
        both.is_some_and(|(commands, record)| record.is_held_in_turn(&commands))
    }

    pub(super) fn is_copying(&self) -> bool {
        self.record.as_ref().is_some_and(TopicValue::is_copied)
    }

    /// True while the topic is mirrored, or is not fully writable again yet.
    pub(super) fn is_unfinished(&self) -> bool {
        self.record.as_ref().is_some_and(TopicValue::is_unfinished)
    }

    /// Converts this to the input of the direction planner. `log` is the topic on the same cluster.
    pub(super) fn facts(&self, log: Option<&Log>) -> snapshot::Site {
        snapshot::Site {
            log: log.map_or(snapshot::Log::Absent, |log| snapshot::Log::Listed {
                id: log.id,
                is_written: Some(!log.records.is_empty()),
            }),
            record: self.record.clone(),
            commands: self.commands,
            ..snapshot::Site::default()
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Log {
    pub(super) id: TopicId,
    pub(super) records: Vec<u8>,
}

/// An attempt to start mirroring the topic. The process first writes a claim, then reads the other
/// site's state topic, and then starts or withdraws the claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Take {
    pub(super) is_by_operator: bool,
    /// The process has read the other site's state topic since the claim.
    pub(super) has_read: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Site {
    pub(super) log: Option<Log>,
    pub(super) stored: Stored,
    /// ACLs deny writes to the topic.
    pub(super) is_fenced: bool,
    /// Someone has removed the config overrides that truemirror applies to a mirrored topic.
    pub(super) has_lost_configs: bool,
    /// The other cluster was rebuilt, and this site's configuration does not have its new ID yet.
    pub(super) is_halted: bool,

    /// The state topic of the other site, as the process last read it.
    pub(super) view: Option<Stored>,
    pub(super) take: Option<Take>,
}

impl Site {
    pub(super) fn restart(&mut self) {
        self.view = None;
        self.take = None;
    }

    /// Removes the topic's state records and the ACLs that block its producers.
    pub(super) fn forget_topic(&mut self) {
        self.stored.record = None;
        self.stored.is_chosen = false;
        self.is_fenced = false;
    }
}
