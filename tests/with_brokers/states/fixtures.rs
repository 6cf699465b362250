//! Helpers with which tests create a state topic, write records to it and query them. They start no
//! process.

use truemirror_domain::state_topic::values::{MirrorPartition, StateKey, StateRecord, StateValue};
use truemirror_domain::types::TopicPartition;
use truemirror_wire::mirror_rpc::{
    ReadMirrorStatesPartition, ReadMirrorStatesRequest, ReadMirrorStatesTopic,
};
use truemirror_wire::state_record;

use crate::support::kafka::KafkaCluster;
use crate::support::producer::TestRecord;

/// State partitions of [`config`](crate::support::daemon::config).
pub(crate) const STATE_PARTITIONS: i32 = 4;

pub(crate) fn read_request(mirror: &str, topic: &str, indexes: &[i32]) -> ReadMirrorStatesRequest {
    let partitions = indexes.iter().map(|index| ReadMirrorStatesPartition {
        partition_index: *index,
    });
    ReadMirrorStatesRequest {
        is_routed: false,
        mirror_name: mirror.into(),
        topics: vec![ReadMirrorStatesTopic {
            name: topic.into(),
            partitions: partitions.collect(),
        }],
    }
}

pub(crate) fn partition_key(mirror: &str, topic: &str, index: i32) -> MirrorPartition {
    MirrorPartition {
        mirror: mirror.into(),
        partition: TopicPartition::new(topic, index),
    }
}

/// A record of the state topic as its writer makes it.
pub(crate) fn state_record(key: StateKey, value: Option<StateValue>) -> TestRecord {
    let (key, value) = state_record::encode(&StateRecord { key, value }).unwrap();
    TestRecord {
        key: Some(key.to_vec()),
        value: value.map(|value| value.to_vec()),
        ..TestRecord::default()
    }
}

/// Makes the state topic as the daemon would.
pub(crate) async fn make_state_topic(
    destination: &KafkaCluster,
    name: &str,
    partitions: i32,
    more: &[(&str, &str)],
) {
    let mut configs = vec![
        ("cleanup.policy", "compact"),
        ("message.timestamp.type", "CreateTime"),
    ];
    configs.extend(more);
    destination
        .create_topic(name, partitions, 1, &configs)
        .await;
}
