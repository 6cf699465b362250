//! Encodes and decodes the records of the state topic. `domain` applies them.
//!
//! As in Kafka's coordinator records, a key is an int16 type and fields in the classic layout. A
//! value is an int16 version and fields in the flexible layout, whose tags allow later additions.

mod commands;
mod error;
mod fields;
mod keys;
mod notes;
mod values;
mod versioned;

use bytes::Bytes;
use truemirror_domain::state_topic::values::{StateKey, StateRecord, StateValue};

pub use self::error::StateRecordError;
pub use self::fields::*;
pub use self::values::{data_loss, divergence};
use crate::bounded::EncodeError;

/// Encodes the key and the value of a state record. A tombstone has no value.
///
/// # Errors
/// If a name is too long for the protocol's strings.
pub fn encode(record: &StateRecord) -> Result<(Bytes, Option<Bytes>), EncodeError> {
    let value = record.value.as_ref().map(values::encode).transpose()?;
    Ok((keys::encode(&record.key)?, value))
}

/// Reads a record from its key and value.
///
/// # Errors
/// See [`StateRecordError`].
pub fn decode(key: Option<&Bytes>, value: Option<&Bytes>) -> Result<StateRecord, StateRecordError> {
    let key = key.cloned().ok_or(StateRecordError::NoKey)?;
    let (type_id, key) = keys::decode(key)?;

    let value = match (&key, value) {
        (_, None) => None,
        (StateKey::Note(key), Some(bytes)) => notes::decode(key.kind, bytes)?.map(StateValue::Note),
        (StateKey::Commands(_), Some(bytes)) => {
            Some(StateValue::Commands(commands::decode(bytes)?))
        }
        (_, Some(bytes)) => Some(values::decode(type_id, bytes.clone())?),
    };
    Ok(StateRecord { key, value })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use truemirror_domain::access::acls::example_rule as rule;
    use truemirror_domain::failback::history::History;
    use truemirror_domain::fill::FillStage;
    use truemirror_domain::reasons::Reason;
    use truemirror_domain::side::BySide;
    use truemirror_domain::state_topic::source_watch::{
        LateProducer, SourceWatch, WatchedPartition,
    };
    use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
    use truemirror_domain::state_topic::values::{
        Addition, Claim, CoordinatorValue, CopiedAclValue, LastMirrorEpochsValue, LeaderEpochs,
        MirrorPartition, MirrorValue, Origin, PartitionValue, Raise, StateKey, StateValue,
        StoppedTopicValue, TopicValue, WriteFences,
    };
    use truemirror_domain::types::{BrokerId, LeaderEpoch, ProducerId, TopicId, TopicPartition};

    use super::*;

    fn key(index: i32) -> MirrorPartition {
        MirrorPartition {
            mirror: "m".into(),
            partition: TopicPartition::new("to", index),
        }
    }

    fn samples() -> Vec<StateRecord> {
        let history = History {
            number: 2,
            written_from: 5,
            copied_end: 9,
            source_epoch: LeaderEpoch(7),
            log_end: None,
            ..History::unknown(BySide {
                source: TopicId([1; 16]),
                destination: TopicId([2; 16]),
            })
        };
        let topic = StateKey::Topic {
            mirror: "m".into(),
            topic: "to".into(),
        };
        vec![
            StateRecord {
                key: StateKey::Coordinator,
                value: Some(StateValue::Coordinator(CoordinatorValue {
                    sidecar: "1".into(),
                    incarnation: "a-b".into(),
                    address: "host:9494".into(),
                    time_ms: 1_700_000_000_000,
                })),
            },
            StateRecord {
                key: StateKey::LastMirrorEpochs(key(3)),
                value: Some(StateValue::LastMirrorEpochs(LastMirrorEpochsValue {
                    last_mirror_epoch: LeaderEpoch(7),
                    last_mirror_offset: 1 << 40,
                })),
            },
            StateRecord {
                key: StateKey::Partition(key(3)),
                value: Some(StateValue::Partition(PartitionValue {
                    state: PartitionState::Failed,
                    previous_state: PartitionState::Mirroring,
                    retry_attempt: -1,
                    reason: Some(Reason::without_code("why").into()),
                    state_epoch: 9,
                    adopted_end: 100,
                    producer_generation: 2,
                    divergence: divergence(TopicId([3; 16]), 70),
                    data_loss: data_loss(5, 9, 11),
                    fill_stage: FillStage::Closing,
                    control_records: truemirror_domain::fill::ControlRecords {
                        end_offset: 60,
                        until_ms: 8,
                    },
                })),
            },
            StateRecord {
                key: topic.clone(),
                value: Some(StateValue::Topic(TopicValue {
                    desired: DesiredState::Paused,
                    state_epoch: 3,
                    source_topic_id: TopicId([1; 16]),
                    destination_topic_id: TopicId([2; 16]),
                    restored_configs: vec![("a".into(), Some("1".into())), ("b".into(), None)],
                    recreating: Some(TopicId([2; 16])),
                    write_denied: true,
                    write_fences: WriteFences {
                        at_source: Some(-7),
                        taken: Some(9),
                        denied: vec!["User:*".into(), "User:a".into()],
                    },
                    stop_adds: Some(Addition::Topic),
                    stopped_with_all: true,
                    last_round_made: true,
                    leader_epochs: LeaderEpochs {
                        source: [LeaderEpoch(0), LeaderEpoch(7)].into(),
                        raise: Raise::Due,
                        origins: [Origin {
                            partition: 1,
                            leader: BrokerId(3),
                            replicas: vec![BrokerId(2), BrokerId(3)],
                        }]
                        .into(),
                    },
                    rescue_topic: Some("to.diverged.20261222T101500Z".into()),
                    turn: 7,
                    claim: Some(Claim::Again),
                    rescue_is_open: true,
                    first_partitions: Some(3),
                    source_watch: Some(SourceWatch {
                        began_ms: 5,
                        is_over: true,
                        topic_id: TopicId([1; 16]),
                        partitions: vec![WatchedPartition {
                            end: 9,
                            records: 2,
                            first_offset: 7,
                        }],
                        producers: vec![LateProducer {
                            producer_id: ProducerId(4),
                            transactional_id: Some("t".into()),
                        }],
                    }),
                })),
            },
            StateRecord {
                key: StateKey::Mirror { mirror: "m".into() },
                value: Some(StateValue::Mirror(MirrorValue {
                    source_cluster_id: "id".into(),
                    fingerprint: -5,
                    state_epoch: 1,
                    pair: Some("p".into()),
                    deleting: true,
                    switch: None,
                })),
            },
            StateRecord {
                key: StateKey::CopiedAcl {
                    mirror: "m".into(),
                    rule: rule("to"),
                },
                value: Some(StateValue::CopiedAcl(CopiedAclValue { time_ms: 3 })),
            },
            StateRecord {
                key: StateKey::StoppedTopic { topic: "to".into() },
                value: Some(StateValue::StoppedTopic(StoppedTopicValue {
                    mirror: "m".into(),
                    destination_topic_id: TopicId([2; 16]),
                    histories: vec![(3, history)],
                })),
            },
            StateRecord {
                key: StateKey::History(key(3)),
                value: Some(StateValue::History(history)),
            },
            StateRecord {
                key: topic,
                value: None,
            },
        ]
    }

    #[test]
    fn every_state_record_round_trips() {
        for record in samples() {
            let (key, value) = encode(&record).unwrap();
            assert_eq!(decode(Some(&key), value.as_ref()).unwrap(), record);
        }
    }

    #[test]
    fn the_stored_format_of_a_partition_state_is_stable() {
        let record = StateRecord {
            key: StateKey::Partition(key(3)),
            value: Some(StateValue::Partition(PartitionValue {
                state: PartitionState::Mirroring,
                previous_state: PartitionState::LogTruncation,
                state_epoch: 2,
                ..PartitionValue::default()
            })),
        };
        let (key, value) = encode(&record).unwrap();
        // int16 type 2, string "m", string "to", int32 3
        assert_eq!(&key[..], b"\x00\x02\x00\x01m\x00\x02to\x00\x00\x00\x03");
        // int16 version 0, state 2, previous state 0, int16 attempt 0, null message, one tagged
        // field: tag 0, 4 bytes, 2
        assert_eq!(
            &value.unwrap()[..],
            b"\x00\x00\x02\x00\x00\x00\x00\x01\x00\x04\x00\x00\x00\x02"
        );
    }

    #[test]
    fn the_stored_format_of_a_copied_acl_is_stable_and_unknown_codes_are_rejected() {
        let record = StateRecord {
            key: StateKey::CopiedAcl {
                mirror: "m".into(),
                rule: rule("to"),
            },
            value: Some(StateValue::CopiedAcl(CopiedAclValue { time_ms: 1 })),
        };
        let (key, value) = encode(&record).unwrap();
        // int16 type 5, "m", TOPIC, "to", LITERAL, "User:u", "*", READ, ALLOW
        let wanted = b"\x00\x05\x00\x01m\x02\x00\x02to\x03\x00\x06User:u\x00\x01*\x03\x03";
        assert_eq!(&key[..], wanted);
        assert_eq!(
            value.as_deref(),
            Some(&b"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01\x00"[..])
        );
        let mut later = key.to_vec();
        *later.last_mut().unwrap() = 4;
        let error = decode(Some(&later.into()), value.as_ref()).unwrap_err();
        assert!(error.to_string().ends_with("permission 4"), "{error}");
    }

    #[test]
    fn unknown_types_newer_versions_and_missing_keys_have_descriptive_errors() {
        let (key, value) = encode(&samples()[2]).unwrap();
        let mut newer = value.clone().unwrap().to_vec();
        newer[1] = 99;
        for (key, value, wanted) in [
            (
                Some(Bytes::from_static(b"\x03\xe7rest")),
                value.clone(),
                "record of type 999, which this version does not know",
            ),
            (
                Some(key),
                Some(newer.into()),
                "record of type 2 with a value of version 99, newer than 0",
            ),
            (None, value, "record without a key"),
        ] {
            let error = decode(key.as_ref(), value.as_ref()).unwrap_err();
            assert_eq!(error.to_string(), wanted);
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_decode_to_a_state_record_or_an_error(
            type_id in -1_i16..8,
            key in prop::collection::vec(any::<u8>(), 0..60),
            value in prop::option::of(prop::collection::vec(any::<u8>(), 0..60)),
        ) {
            let key: Bytes = type_id.to_be_bytes().into_iter().chain(key).collect();
            let value = value.map(Bytes::from);
            if let Ok(record) = decode(Some(&key), value.as_ref()) {
                let (key, value) = encode(&record).unwrap();
                prop_assert_eq!(decode(Some(&key), value.as_ref()).unwrap(), record);
            }
        }
    }
}
