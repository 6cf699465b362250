//! Encodes and decodes the state topic record (type 40) in which a site stores its operator
//! commands, when two sites can mirror to each other: its own last switch or failover, and the last
//! command that it has accepted from the other site. There is one record for each topic, and one
//! for topics that are created later. `domain` interprets them.

use std::sync::Arc;

use bytes::Bytes;
use truemirror_domain::state_topic::commands::{
    Commands, CommandsKey, Promotion, PromotionCause, Scope,
};

use self::fields::{CommandsFields, KeyFields};
use super::error::StateRecordError;
use super::versioned::decode_fields;

pub(super) const COMMANDS: i16 = 40;

const NO_TIME: i64 = -1;
const NO_TURN: i32 = -1;

#[expect(unreachable_pub, reason = "wire_struct makes public structs")]
mod fields {
    use std::sync::Arc;

    use truemirror_domain::types::TopicId;

    use crate::schema::wire_struct;

    wire_struct! {
        /// Key of type 40.
        pub struct KeyFields {
            mirror_name: Arc<str> [0..],
            /// Null in the record for topics that are created later.
            topic_name: Option<Arc<str>> [0..],
        }
    }

    wire_struct! {
        /// Value of type 40.
        pub struct CommandsFields {
            /// The number of the turn that this record belongs to.
            turn: i32 [0..],
            topic_id: TopicId [0..],
            /// The time of the command that made this site's cluster active; -1 while it is the
            /// standby.
            time_ms: i64 [0..],
            /// What made the cluster active. 0: a failover, 1: a planned switch, 2: somebody made
            /// the topic writable manually, 3: a failover of a topic that was already writable.
            cause: i8 [0..],
            /// If the other site stopped mirroring the topic in this `turn` or a later one, it did
            /// so after this command; -1 if unknown.
            later_turn: i32 [0..],
            /// The time of the last command that this site has accepted from the other site, or -1.
            seen_ms: i64 [0..],
            /// truemirror has applied its config overrides to the destination topic in this turn.
            was_held: bool [0..],
            /// Somebody has made the destination topic writable without truemirror.
            is_released: bool [0..],
        }
        tagged {
            /// Orders the choices of the active cluster: a later choice has a higher number.
            0 => generation: i64 [0..],
        }
    }
}

pub(super) fn key_fields(key: &CommandsKey) -> KeyFields {
    KeyFields {
        mirror_name: Arc::clone(&key.mirror),
        topic_name: match &key.scope {
            Scope::NewTopics => None,
            Scope::Topic(topic) => Some(Arc::clone(topic)),
        },
    }
}

pub(super) fn key(fields: KeyFields) -> CommandsKey {
    CommandsKey {
        mirror: fields.mirror_name,
        scope: fields.topic_name.map_or(Scope::NewTopics, Scope::Topic),
    }
}

pub(super) fn decode(value: &Bytes) -> Result<Commands, StateRecordError> {
    Ok(from_fields(&decode_fields(COMMANDS, value)?))
}

pub(super) fn to_fields(commands: &Commands) -> CommandsFields {
    let own = commands.own;
    CommandsFields {
        turn: commands.turn,
        topic_id: commands.topic_id,
        time_ms: own.map_or(NO_TIME, |own| own.time_ms),
        cause: match own.map(|own| own.cause) {
            None | Some(PromotionCause::Failover) => 0,
            Some(PromotionCause::Switch) => 1,
            Some(PromotionCause::Release) => 2,
            Some(PromotionCause::NeedlessFailover) => 3,
        },
        later_turn: own.and_then(|own| own.later_turn).unwrap_or(NO_TURN),
        seen_ms: commands.seen_ms.unwrap_or(NO_TIME),
        was_held: commands.was_held,
        is_released: commands.is_released,
        generation: commands.stored_generation,
    }
}

fn from_fields(fields: &CommandsFields) -> Commands {
    let own = Promotion {
        time_ms: fields.time_ms,
        cause: match fields.cause {
            1 => PromotionCause::Switch,
            2 => PromotionCause::Release,
            3 => PromotionCause::NeedlessFailover,
            _ => PromotionCause::Failover,
        },
        later_turn: Some(fields.later_turn).filter(|turn| *turn >= 0),
    };
    Commands {
        turn: fields.turn,
        topic_id: fields.topic_id,
        own: Some(own).filter(|own| own.time_ms >= 0),
        seen_ms: Some(fields.seen_ms).filter(|time| *time >= 0),
        was_held: fields.was_held,
        is_released: fields.is_released,
        stored_generation: fields.generation,
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::state_topic::values::{StateKey, StateRecord, StateValue};
    use truemirror_domain::types::TopicId;

    use super::*;
    use crate::state_record;

    #[test]
    fn switch_and_failover_records_round_trip_with_their_own_record_type() {
        let promoted = Commands {
            turn: 3,
            topic_id: TopicId([7; 16]),
            own: Some(Promotion {
                time_ms: 1_700_000_000_000,
                cause: PromotionCause::Release,
                later_turn: Some(4),
            }),
            seen_ms: Some(5),
            was_held: true,
            is_released: true,
            stored_generation: 1_700_000_000_001,
        };
        let keys: [(Scope, &[u8]); 2] = [
            (Scope::NewTopics, &[0, 40, 0, 1, b'm', 255, 255]),
            (Scope::Topic("t".into()), &[0, 40, 0, 1, b'm', 0, 1, b't']),
        ];
        for (scope, bytes) in keys {
            for commands in [None, Some(Commands::default()), Some(promoted)] {
                let record = StateRecord {
                    key: StateKey::Commands(scope.clone().of(&"m".into())),
                    value: commands.map(StateValue::Commands),
                };
                let (key, value) = state_record::encode(&record).unwrap();

                assert_eq!(key, bytes);
                assert_eq!(
                    state_record::decode(Some(&key), value.as_ref()).unwrap(),
                    record
                );
            }
        }
    }
}
