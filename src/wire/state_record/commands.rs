//! Encodes and decodes the state topic record (type 40) in which a site stores its operator
//! commands, when two sites can mirror to each other: its own last switch or failover, and the last
//! command that it has accepted from the other site. There is one record for each topic, and one
//! for topics that are created later. `domain` interprets them.

use std::sync::Arc;

use bytes::Bytes;
use truemirror_domain::state_topic::commands::{
    Commands, CommandsKey, Promotion, PromotionCause, Scope,
};

use super::error::StateRecordError;
use super::fields::{CommandsFields, KeyFields};
use super::versioned::decode_fields;

pub(super) const COMMANDS: i16 = 40;

const NO_TIME: i64 = -1;
const NO_TURN: i32 = -1;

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
