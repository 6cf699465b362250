//! The baseline of the throughput benchmark: a bare loop that fetches batches, gives them the
//! header of an idempotent producer and appends them, with no checks and no merging. It is
//! unrelated to the command `truemirror replay`.
//!
//! `replay SOURCE DESTINATION TOPIC ACKS`, for a source with one broker. Ends when standard input
//! is closed.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a tool of the benchmark: a broken assumption ends it"
)]

use std::collections::{BTreeMap, VecDeque};
use std::io::BufRead;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use truemirror_domain::side::Side;
use truemirror_domain::types::{BrokerId, ProducerEpoch, ProducerId, Sequence, TopicId};
use truemirror_kafka::cluster::leaders::TopicMetadata;
use truemirror_kafka::cluster::{Cluster, ClusterOptions, Lane, Topics};
use truemirror_kafka::network::connection::Connection;
use truemirror_wire::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use truemirror_wire::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use truemirror_wire::batch::{Batches, ProducerStamp, rewrite_header};
use truemirror_wire::schema::RecordSlices;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Bytes of a Fetch, of a partition in it, and of the largest batch.
const FETCH_BYTES: i32 = 8 << 20;
const PARTITION_BYTES: i32 = 1 << 20;
const BATCH_BYTES: usize = 64 << 20;

/// The number of requests that truemirror and Kafka's own producer keep in flight. A broker
/// remembers as many batches of a producer.
const IN_FLIGHT: usize = 5;

/// With acks=all a connection is blocked until the followers have its records, so each broker gets
/// three connections.
const LANES_ACKS_ALL: i32 = 3;

type Batch = [Bytes; 2];

#[tokio::main]
async fn main() {
    let args: Vec<String> = std::env::args().collect();
    let [_, source, destination, topic, acks] = args.as_slice() else {
        panic!("usage: replay SOURCE DESTINATION TOPIC ACKS");
    };
    let acks = if acks == "all" { -1 } else { 1 };
    let name: Arc<str> = topic.as_str().into();
    let (source, from) = open(Side::Source, source, &name).await;
    let (destination, to) = open(Side::Destination, destination, &name).await;
    let lanes = if acks == 1 { 1 } else { LANES_ACKS_ALL };
    let mut by_lane: BTreeMap<(BrokerId, i32), BTreeMap<i32, i64>> = BTreeMap::new();
    for (&partition, metadata) in &to.partitions {
        let lane = (metadata.leader.unwrap(), partition % lanes);
        by_lane.entry(lane).or_default().insert(partition, 0);
    }
    let leader = from.partitions[&0].leader.unwrap();
    let copies = by_lane.into_iter().zip(0..);
    let copies = copies.map(async |(((broker, _), mut offsets), lane)| {
        let there = source.broker(leader, Lane::Fetch(lane)).await.unwrap();
        let here = destination
            .broker(broker, Lane::Produce(lane))
            .await
            .unwrap();
        let mut batches = BTreeMap::new();
        while !(offsets.is_empty() && batches.is_empty()) {
            (batches, ()) = tokio::join!(
                read(&there, &name, from.topic_id, &mut offsets),
                append(&here, &name, to.topic_id, acks, batches)
            );
        }
    });
    futures::future::join_all(copies).await;
    // The benchmark still reads the CPU time of this process.
    std::io::stdin().lock().lines().next();
}

async fn open(side: Side, servers: &str, topic: &Arc<str>) -> (Cluster, TopicMetadata) {
    let servers = servers.split(',').map(str::to_owned).collect();
    let cluster = Cluster::new(ClusterOptions::new(side, servers)).unwrap();
    let topics = Topics::Named(vec![Arc::clone(topic)]);
    let metadata = cluster.refresh(topics).await.unwrap();
    let found = metadata.topics[topic].clone();
    (cluster, found)
}

/// Fetches once and advances `offsets`. Removes the partitions that are read to their ends.
async fn read(
    leader: &Connection,
    topic: &Arc<str>,
    topic_id: TopicId,
    offsets: &mut BTreeMap<i32, i64>,
) -> BTreeMap<i32, VecDeque<Batch>> {
    let partitions = offsets
        .iter()
        .map(|(&partition, &fetch_offset)| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: PARTITION_BYTES,
            ..FetchPartition::default()
        });
    let request = FetchRequest {
        max_bytes: FETCH_BYTES,
        topics: vec![FetchTopic {
            topic: Arc::clone(topic),
            topic_id,
            partitions: partitions.collect(),
        }],
        ..FetchRequest::default()
    };
    let response = leader
        .enqueue_fetch(&request, false, TIMEOUT)
        .await
        .unwrap();
    let mut all: BTreeMap<i32, VecDeque<Batch>> = BTreeMap::new();
    for data in response
        .responses
        .into_iter()
        .flat_map(|topic| topic.partitions)
    {
        assert!(data.error_code.is_none(), "{}", data.error_code);
        let partition = data.partition_index;
        for batch in Batches::new(data.records.unwrap_or_default(), BATCH_BYTES) {
            let batch = batch.unwrap();
            let stamp = ProducerStamp {
                producer_id: ProducerId(i64::MAX - i64::from(partition)),
                producer_epoch: ProducerEpoch(0),
                base_sequence: Sequence(i32::try_from(batch.header.base_offset).unwrap()),
            };
            all.entry(partition)
                .or_default()
                .push_back(rewrite_header(&batch, &stamp));
            offsets.insert(partition, batch.header.end_offset());
        }
        if offsets[&partition] >= data.high_watermark {
            offsets.remove(&partition);
        }
    }
    all
}

/// Appends everything: requests of one batch per partition, some in flight.
async fn append(
    connection: &Connection,
    topic: &Arc<str>,
    topic_id: TopicId,
    acks: i16,
    mut batches: BTreeMap<i32, VecDeque<Batch>>,
) {
    let mut in_flight = FuturesUnordered::new();
    loop {
        while in_flight.len() < IN_FLIGHT {
            let partition_data: Vec<PartitionProduceData> = batches
                .iter_mut()
                .filter_map(|(&index, batches)| {
                    let records = RecordSlices(Vec::from(batches.pop_front()?));
                    Some(PartitionProduceData { index, records })
                })
                .collect();
            if partition_data.is_empty() {
                break;
            }
            let request = ProduceRequest {
                acks,
                timeout_ms: 30_000,
                topic_data: vec![TopicProduceData {
                    name: Arc::clone(topic),
                    topic_id,
                    partition_data,
                }],
                ..ProduceRequest::default()
            };
            in_flight.push(connection.enqueue_produce(&request, TIMEOUT));
        }
        let Some(answer) = in_flight.next().await else {
            return;
        };
        for topic in answer.unwrap().responses {
            for partition in topic.partition_responses {
                let code = partition.error_code;
                assert!(code.is_none(), "partition {}: {code}", partition.index);
            }
        }
    }
}
