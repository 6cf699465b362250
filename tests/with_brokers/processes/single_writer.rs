//! A helper that reads the state topic with an independent client, and checks that each state had
//! only one writer at a time. It starts and stops nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use truemirror_domain::state_topic::values::{StateKey, StateValue};
use truemirror_wire::state_record;

/// State partitions of [`config`](crate::support::daemon::config).
pub(crate) const STATE_PARTITIONS: i32 = 4;

/// Every record of the state topic's partition, in order, as key and value.
fn state_log(bootstrap: &str, topic: &str, partition: i32) -> Vec<(Option<Bytes>, Option<Bytes>)> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("group.id", "story-reader")
        .set("enable.auto.commit", "false")
        .create()
        .unwrap();
    let wait = Duration::from_secs(20);
    let (start, end) = consumer.fetch_watermarks(topic, partition, wait).unwrap();
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, partition, Offset::Offset(start))
        .unwrap();
    consumer.assign(&list).unwrap();
    let mut found = Vec::new();
    let mut next = start;
    while next < end {
        let message = consumer.poll(wait).expect("a record in time").unwrap();
        next = message.offset() + 1;
        let bytes = |part: Option<&[u8]>| part.map(Bytes::copy_from_slice);
        found.push((bytes(message.key()), bytes(message.payload())));
    }
    found
}

/// Asserts that the state epochs of each key are consecutive, so that no process has overwritten a
/// state that it had not seen. Returns the number of states written. Blocks the thread.
pub(crate) fn assert_single_writer(bootstrap: &str, topic: &str) -> usize {
    let mut writes = 0;
    for partition in 0..STATE_PARTITIONS {
        let mut epochs: BTreeMap<StateKey, i32> = BTreeMap::new();
        for (key, value) in state_log(bootstrap, topic, partition) {
            let record = state_record::decode(key.as_ref(), value.as_ref()).unwrap();
            let Some(epoch) = record.value.as_ref().and_then(StateValue::state_epoch) else {
                continue;
            };
            writes += 1;
            let last = epochs.insert(record.key.clone(), epoch).unwrap_or(0);
            assert_eq!(epoch, last + 1, "{:?} in {topic}-{partition}", record.key);
        }
    }
    writes
}
