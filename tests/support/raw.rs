//! Helpers for raw record batches: fixtures that no client would write, a Produce request that
//! carries them, and functions that modify Fetch responses as they pass through the test proxy.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{FetchResponse, ProduceRequest, ResponseHeader, TopicName};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, StrBytes};

use super::kafka::KafkaCluster;
use super::proxy::Replace;
use super::{client, poll_until};

/// Api key of Produce.
pub const PRODUCE: i16 = 0;
/// Api key of Fetch.
pub const FETCH: i16 = 1;
/// Api key of ApiVersions.
pub const API_VERSIONS: i16 = 18;

/// The bytes of a line of `tests/data/batches-open.hex`, by the start of its name.
pub fn fixture(name: &str) -> Vec<u8> {
    let text = include_str!("../data/batches-open.hex");
    let line = text
        .lines()
        .find(|line| line.starts_with(name))
        .unwrap_or_else(|| panic!("no fixture {name}"));
    let hex = line.split_whitespace().nth(1).unwrap();
    (0..hex.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap())
        .collect()
}

/// The same batch at another offset. The base offset is not under the CRC.
pub fn at_offset(mut batch: Vec<u8>, base_offset: i64) -> Vec<u8> {
    batch[..8].copy_from_slice(&base_offset.to_be_bytes());
    batch
}

/// A request with acks=all for one batch.
pub fn produce_request(topic: &str, partition: i32, batch: Vec<u8>) -> ProduceRequest {
    let data = PartitionProduceData::default()
        .with_index(partition)
        .with_records(Some(Bytes::from(at_offset(batch, 0))));
    let topic_data = TopicProduceData::default()
        .with_name(TopicName(StrBytes::from_string(topic.to_owned())))
        .with_partition_data(vec![data]);
    ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(10_000)
        .with_topic_data(vec![topic_data])
}

/// Writes one batch unchanged (base offset 0) to the leader of a partition, and returns its offset
/// or the broker's error code. A broker reports itself as the leader a moment before it is one.
/// Such errors mean that nothing was written, so they are retried, as every client does.
pub async fn produce_raw(
    cluster: &KafkaCluster,
    topic: &str,
    partition: i32,
    batch: Vec<u8>,
) -> Result<i64, i16> {
    const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
    const LEADER_NOT_AVAILABLE: i16 = 5;
    const NOT_LEADER_OR_FOLLOWER: i16 = 6;
    let request = produce_request(topic, partition, batch);
    poll_until("the leader takes a batch", async || {
        let leader = cluster.leader_of(topic, partition).await;
        let address = cluster.internal_address(leader);
        let answer = client::call(address, 9, &request, Duration::from_secs(15)).await;
        let result = &answer.unwrap().responses[0].partition_responses[0];
        match result.error_code {
            0 => Ok(Ok(result.base_offset)),
            code @ (UNKNOWN_TOPIC_OR_PARTITION | LEADER_NOT_AVAILABLE | NOT_LEADER_OR_FOLLOWER) => {
                Err(format!("error {code} of broker {leader}"))
            }
            code => Ok(Err(code)),
        }
    })
    .await
}

/// Changes whole Fetch responses.
pub fn on_fetch_answer(change: impl Fn(&mut FetchResponse) + Send + Sync + 'static) -> Replace {
    on_answer(change)
}

/// Changes whole responses of this type.
pub fn on_answer<R>(change: impl Fn(&mut R) + Send + Sync + 'static) -> Replace
where
    R: Decodable + Encodable + HeaderVersion + 'static,
{
    Arc::new(move |_, version, frame| {
        let mut rest = Bytes::from(std::mem::take(frame));
        let header_version = R::header_version(version);
        let header = ResponseHeader::decode(&mut rest, header_version).unwrap();
        let mut body = R::decode(&mut rest, version).unwrap();
        change(&mut body);
        let mut changed = BytesMut::new();
        header.encode(&mut changed, header_version).unwrap();
        body.encode(&mut changed, version).unwrap();
        *frame = changed.to_vec();
    })
}

/// Changes the response of every partition whose records contain `marker`, at most `times` times.
pub fn on_records_with(
    marker: Vec<u8>,
    times: u64,
    change: impl Fn(&mut PartitionData) + Send + Sync + 'static,
) -> Replace {
    let left = AtomicU64::new(times);
    on_fetch_answer(move |answer| {
        let partitions = answer
            .responses
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions);
        for partition in partitions {
            let marked = partition
                .records
                .as_ref()
                .is_some_and(|records| position(records, &marker).is_some());
            let counted = |left: u64| left.checked_sub(1);
            if marked
                && left
                    .fetch_update(Ordering::Relaxed, Ordering::Relaxed, counted)
                    .is_ok()
            {
                change(partition);
            }
        }
    })
}

/// The position of the first `marker`.
pub fn position(bytes: &[u8], marker: &[u8]) -> Option<usize> {
    bytes
        .windows(marker.len())
        .position(|window| window == marker)
}
