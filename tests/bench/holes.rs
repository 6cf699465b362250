//! A tool for the benchmark `tests/bench/holes`. It creates source topics with holes. It also
//! provides the baseline for mirroring them: a bare loop that sends the same requests as
//! truemirror, one at a time, but fetches nothing.
//!
//! `holes source KIND SERVERS TOPIC COUNT RECORD_BYTES NOW_MS` fills a topic:
//! - `transactions`: COUNT consecutive committed transactions in each partition, each with one
//!   record and its marker;
//! - `aborted`: one transaction of COUNT records in partition 0, and the marker that aborts it;
//! - `prefix`: partition 0 starts at offset COUNT, where it has one record.
//!
//! `holes loop KIND SERVERS TOPIC COUNT RECORD_BYTES NOW_MS` appends as many offsets of that kind
//! on the destination: for `transactions` a Produce and then a control batch, for `aborted` COUNT
//! control batches in requests of 5,000, for `prefix` batches of empty records, five in flight. It
//! prints `ready`, waits for a line on standard input, runs, prints `done`, and exits on the next
//! line.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::indexing_slicing,
    reason = "a tool of the benchmark: a broken assumption ends it"
)]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kafka_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use kafka_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use truemirror_domain::side::Side;
use truemirror_domain::types::{
    BatchHeader, BrokerId, Codec, ProducerEpoch, ProducerId, Sequence, TopicId, TopicPartition,
};
use truemirror_kafka::cluster::leaders::TopicMetadata;
use truemirror_kafka::cluster::{Cluster, ClusterOptions, Lane, Topics};
use truemirror_kafka::network::connection::Connection;
use truemirror_kafka::offsets::delete_records_unchecked;
use truemirror_wire::api::markers::{abort_marker, marker_results};
use truemirror_wire::api::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use truemirror_wire::batch::{ProducerStamp, rewrite_header};
use truemirror_wire::bounded::Reader;
use truemirror_wire::empties::Empties;
use truemirror_wire::encode::{BatchOptions, encode_batch};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::frame::{RequestFrame, decode_response, response_correlation_id};
use truemirror_wire::records::Record;
use truemirror_wire::schema::{RecordSlices, Request};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const TIMEOUT: Duration = Duration::from_secs(60);

/// From version 12 on, a broker checks an unknown partition with the transaction coordinator,
/// regardless of its configuration.
const PRODUCE_VERSION: i16 = 11;
const MARKERS_VERSION: i16 = 1;

/// Records in a batch of the aborted transaction.
const ABORTED_BATCH: usize = 1_000;

/// Control batches per request, the same as truemirror uses for a wide hole.
const MARKERS_PER_REQUEST: usize = 5_000;

/// The number of requests that truemirror and Kafka's own producer keep in flight.
const IN_FLIGHT: usize = 5;

/// The maximum size of a batch of empty records: Kafka's default for topics.
const BATCH_BYTES: usize = 1 << 20;

// Single-threaded, because handing every request to another thread would slow down the baseline.
#[tokio::main(flavor = "current_thread")]
async fn main() {
    let args: Vec<String> = std::env::args().collect();
    let [_, role, kind, servers, topic, count, record_bytes, now_ms] = args.as_slice() else {
        panic!("usage: holes source|loop KIND SERVERS TOPIC COUNT RECORD_BYTES NOW_MS");
    };
    let job = Job {
        topic: topic.as_str().into(),
        count: count.parse().unwrap(),
        value: vec![b'x'; record_bytes.parse().unwrap()].into(),
        now_ms: now_ms.parse().unwrap(),
    };
    let side = if role == "source" {
        Side::Source
    } else {
        Side::Destination
    };
    let (cluster, metadata) = open(side, servers, &job.topic).await;
    match (role.as_str(), kind.as_str()) {
        ("source", "transactions") => {
            let partitions: Vec<i32> = metadata.partitions.keys().copied().collect();
            pipe(servers, &job.transactions(&partitions)).await;
        }
        ("source", "aborted") => pipe(servers, &job.aborted()).await,
        ("source", "prefix") => job.prefix(&cluster, &metadata).await,
        ("loop", _) => bare_loop(&job, kind, &cluster, &metadata).await,
        _ => panic!("unknown: {role} {kind}"),
    }
}

async fn open(side: Side, servers: &str, topic: &Arc<str>) -> (Cluster, TopicMetadata) {
    let servers = servers.split(',').map(str::to_owned).collect();
    let cluster = Cluster::new(ClusterOptions::new(side, servers)).unwrap();
    let topics = Topics::Named(vec![Arc::clone(topic)]);
    let metadata = cluster.refresh(topics).await.unwrap();
    let found = metadata.topics[topic].clone();
    (cluster, found)
}

/// The topic, the count and the content of the writes.
struct Job {
    topic: Arc<str>,
    count: usize,
    value: Bytes,
    now_ms: i64,
}

enum Step {
    Produce(ProduceRequest),
    Markers(WriteTxnMarkersRequest),
}

impl Job {
    /// The source's transactions, for all partitions at once. A broker accepts only one
    /// transactional producer per request.
    fn transactions(&self, partitions: &[i32]) -> Vec<Step> {
        let mut steps = Vec::new();
        let producer = producer_id(0);
        for number in 0..self.count {
            let batch = self.batch(producer, number, 1, BatchHeader::TRANSACTIONAL);
            let batches = partitions
                .iter()
                .map(|partition| (*partition, batch.clone()));
            let request = self.produce(batches, TopicId::default());
            steps.push(Step::Produce(request));
            let markers = vec![self.marker(producer, partitions, true)];
            steps.push(Step::Markers(
                WriteTxnMarkersRequest::default().with_markers(markers),
            ));
        }
        steps
    }

    /// The source's aborted transaction.
    fn aborted(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        let producer = producer_id(0);
        for first in (0..self.count).step_by(ABORTED_BATCH) {
            let records = ABORTED_BATCH.min(self.count - first);
            let batch = self.batch(producer, first, records, BatchHeader::TRANSACTIONAL);
            let request = self.produce([(0, batch)], TopicId::default());
            steps.push(Step::Produce(request));
        }
        let markers = vec![self.marker(producer, &[0], false)];
        steps.push(Step::Markers(
            WriteTxnMarkersRequest::default().with_markers(markers),
        ));
        steps
    }

    /// The source's log that does not begin at 0.
    async fn prefix(&self, cluster: &Cluster, metadata: &TopicMetadata) {
        let (leader, _) = leaders(metadata).pop_first().unwrap();
        let connection = cluster.broker(leader, Lane::Produce(0)).await.unwrap();
        self.append_empties(&connection, metadata.topic_id).await;
        let start = i64::try_from(self.count).unwrap();
        let partition = TopicPartition::new(&self.topic, 0);
        let answers = delete_records_unchecked(&connection, &[(partition, start)], TIMEOUT).await;
        for (_, answer) in answers.unwrap() {
            assert_eq!(answer, Ok(start));
        }
        let batch = self.batch(producer_id(0), self.count, 1, 0);
        let request = self.produce([(0, batch)], metadata.topic_id);
        let answer = connection.enqueue_produce(&request, TIMEOUT).await;
        check_produced(&answer.unwrap());
    }

    /// Batches of empty records up to offset `count` of partition 0.
    async fn append_empties(&self, connection: &Connection, topic_id: TopicId) {
        let end = i64::try_from(self.count).unwrap();
        let mut empties = Empties::default();
        let mut offset = 0;
        let mut in_flight = FuturesUnordered::new();
        loop {
            while in_flight.len() < IN_FLIGHT && offset < end {
                let batch = empties.batch(offset, end, BATCH_BYTES, self.now_ms);
                let batch = batch.unwrap();
                let stamp = ProducerStamp {
                    producer_id: producer_id(0),
                    producer_epoch: ProducerEpoch(0),
                    base_sequence: Sequence::of_offset(offset),
                };
                offset = batch.header.end_offset();
                let slices = RecordSlices(rewrite_header(&batch, &stamp).into());
                let request = self.produce([(0, slices)], topic_id);
                in_flight.push(connection.enqueue_produce(&request, TIMEOUT));
            }
            let Some(answer) = in_flight.next().await else {
                return;
            };
            check_produced(&answer.unwrap());
        }
    }

    /// A batch of `records` equal records with the sequences from `sequence` on.
    fn batch(
        &self,
        producer_id: ProducerId,
        sequence: usize,
        records: usize,
        flags: i16,
    ) -> RecordSlices {
        let record = |offset| Record {
            offset,
            timestamp: self.now_ms,
            key: None,
            value: Some(self.value.clone()),
            headers: Vec::new(),
        };
        let records: Vec<_> = (0..).take(records).map(record).collect();
        let options = BatchOptions {
            flags,
            producer_id,
            producer_epoch: ProducerEpoch(0),
            base_sequence: Sequence::of_offset(i64::try_from(sequence).unwrap()).0,
            ..BatchOptions::plain(Codec::None)
        };
        RecordSlices(vec![encode_batch(&records, 0, &options).unwrap()])
    }

    fn produce(
        &self,
        batches: impl IntoIterator<Item = (i32, RecordSlices)>,
        topic_id: TopicId,
    ) -> ProduceRequest {
        ProduceRequest {
            // Required for transactional batches, and ignored otherwise.
            transactional_id: Some("bench".into()),
            acks: 1,
            timeout_ms: 30_000,
            topic_data: vec![TopicProduceData {
                name: Arc::clone(&self.topic),
                topic_id,
                partition_data: batches
                    .into_iter()
                    .map(|(index, records)| PartitionProduceData { index, records })
                    .collect(),
            }],
        }
    }

    /// The marker that ends a transaction in each of the partitions.
    fn marker(
        &self,
        producer_id: ProducerId,
        partitions: &[i32],
        commit: bool,
    ) -> WritableTxnMarker {
        let first = TopicPartition::of(&self.topic, 0);
        let mut marker = abort_marker(&first, producer_id, ProducerEpoch(0));
        for topic in &mut marker.topics {
            topic.partition_indexes = partitions.to_vec();
        }
        marker.with_transaction_result(commit)
    }

    /// `count` control batches for each of the partitions, as truemirror fills a hole.
    fn fillers(&self, partitions: &[i32], count: usize) -> Step {
        let markers = partitions.iter().flat_map(|partition| {
            let marker = self.marker(producer_id(*partition), &[*partition], false);
            std::iter::repeat_n(marker, count)
        });
        Step::Markers(WriteTxnMarkersRequest::default().with_markers(markers.collect()))
    }

    /// The loop's requests at one broker for the partitions that it leads.
    fn loop_steps(&self, kind: &str, partitions: &[i32], topic_id: TopicId) -> Vec<Step> {
        let mut steps = Vec::new();
        if kind == "transactions" {
            for number in 0..self.count {
                let batches = partitions
                    .iter()
                    .map(|p| (*p, self.batch(producer_id(*p), number, 1, 0)));
                let request = ProduceRequest {
                    transactional_id: None,
                    ..self.produce(batches, topic_id)
                };
                steps.push(Step::Produce(request));
                steps.push(self.fillers(partitions, 1));
            }
            return steps;
        }
        for first in (0..self.count).step_by(MARKERS_PER_REQUEST) {
            let markers = MARKERS_PER_REQUEST.min(self.count - first);
            steps.push(self.fillers(partitions, markers));
        }
        steps
    }
}

/// Appends at the destination between two lines of standard input.
async fn bare_loop(job: &Job, kind: &str, cluster: &Cluster, metadata: &TopicMetadata) {
    let mut work = Vec::new();
    for (leader, partitions) in leaders(metadata) {
        let connection = cluster.broker(leader, Lane::Produce(0)).await.unwrap();
        let steps = match kind {
            "prefix" => Vec::new(),
            _ => job.loop_steps(kind, &partitions, metadata.topic_id),
        };
        work.push(async move {
            if kind == "prefix" {
                job.append_empties(&connection, metadata.topic_id).await;
            }
            for step in &steps {
                match step {
                    Step::Produce(request) => {
                        let answer = connection.enqueue_produce(request, TIMEOUT).await;
                        check_produced(&answer.unwrap());
                    }
                    Step::Markers(request) => {
                        let answer = connection.call(request, TIMEOUT).await;
                        check_marked(&answer.unwrap());
                    }
                }
            }
        });
    }
    println!("ready");
    line();
    futures::future::join_all(work).await;
    println!("done");
    // The measuring process samples this process once more before it exits.
    line();
}

fn line() {
    std::io::stdin().read_line(&mut String::new()).unwrap();
}

/// Pipelines all requests over one connection, in versions that [`Connection`] would not choose.
/// The broker handles the requests of a connection one at a time, so their order is kept.
async fn pipe(address: &str, steps: &[Step]) {
    let stream = TcpStream::connect(address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    let (mut read, mut write) = stream.into_split();
    let send = async {
        for step in steps {
            let frame = match step {
                Step::Produce(request) => RequestFrame::encode(request, PRODUCE_VERSION, "bench"),
                Step::Markers(request) => RequestFrame::encode(request, MARKERS_VERSION, "bench"),
            };
            let mut frame = frame.unwrap().number(0).unwrap();
            write.write_all_buf(&mut frame).await.unwrap();
        }
    };
    let receive = async {
        for step in steps {
            let length = read.read_i32().await.unwrap();
            let mut frame = vec![0; usize::try_from(length).unwrap()];
            read.read_exact(&mut frame).await.unwrap();
            let mut answer = Reader::new(frame.into());
            response_correlation_id(&mut answer).unwrap();
            match step {
                Step::Produce(_) => {
                    check_produced(&decoded::<ProduceRequest>(PRODUCE_VERSION, &mut answer))
                }
                Step::Markers(_) => check_marked(&decoded::<WriteTxnMarkersRequest>(
                    MARKERS_VERSION,
                    &mut answer,
                )),
            }
        }
    };
    futures::join!(send, receive);
}

fn decoded<R: Request>(version: i16, answer: &mut Reader) -> R::Response {
    decode_response::<R>(version, answer).unwrap()
}

fn check_produced(response: &ProduceResponse) {
    for topic in &response.responses {
        for partition in &topic.partition_responses {
            check("Produce", partition.index, partition.error_code);
        }
    }
}

fn check_marked(response: &WriteTxnMarkersResponse) {
    for ((_, _, partition), code) in marker_results(response) {
        check("WriteTxnMarkers", partition, code);
    }
}

fn check(api: &str, partition: i32, code: ErrorCode) {
    assert!(code.is_none(), "{api}, partition {partition}: {code}");
}

/// A producer id that no broker has assigned.
fn producer_id(partition: i32) -> ProducerId {
    ProducerId(i64::MAX - i64::from(partition))
}

/// The partitions by the broker that leads them.
fn leaders(metadata: &TopicMetadata) -> BTreeMap<BrokerId, Vec<i32>> {
    let mut leaders: BTreeMap<BrokerId, Vec<i32>> = BTreeMap::new();
    for (&partition, metadata) in &metadata.partitions {
        leaders
            .entry(metadata.leader.unwrap())
            .or_default()
            .push(partition);
    }
    leaders
}
