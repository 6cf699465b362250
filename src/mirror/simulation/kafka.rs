//! A Kafka cluster in memory: two brokers, topic `t` with up to three partitions on one leader, and the requests that a mirror sends. Brokers die or
//! freeze, leaders move, responses are late or lost. Must not know how a mirror handles a response.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::FutureExt;
use futures::future::BoxFuture;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{DescribeConfigsRequest, MetadataRequest, MetadataResponse};
use kafka_protocol::protocol::StrBytes;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::task::TaskTracker;
use tracing::trace;

use super::configs::configs;
use super::log::Log;
use crate::domain::types::{BrokerId, LeaderEpoch, TopicId};
use crate::kafka::cluster::Side;
use crate::kafka::connect::{Address, BoxStream, Connect, ConnectError};
use crate::mirror::tests::{DESTINATION_TOPIC_ID, SOURCE_TOPIC_ID};
use crate::wire::api::api_versions::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse};
use crate::wire::api::delete_records::{
    DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse,
    DeleteRecordsTopicResult,
};
use crate::wire::api::fetch::{
    AbortedTransaction, EpochEndOffset, FetchPartition, FetchRequest, FetchResponse,
    FetchableTopicResponse, PartitionData,
};
use crate::wire::api::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use crate::wire::api::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use crate::wire::api::producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState,
    TopicResponse,
};
use crate::wire::api::txn_markers::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use crate::wire::bounded::Reader;
use crate::wire::error_code::ErrorCode;
use crate::wire::frame::{RequestHeader, encode_response};
use crate::wire::schema::Request;

const OFFSET_OUT_OF_RANGE: ErrorCode = ErrorCode(1);
const LEADER_NOT_AVAILABLE: ErrorCode = ErrorCode(5);
const NOT_LEADER: ErrorCode = ErrorCode(6);
const REQUEST_TIMED_OUT: ErrorCode = ErrorCode(7);
const DENIED: ErrorCode = ErrorCode(29);
const FENCED_LEADER_EPOCH: ErrorCode = ErrorCode(74);
const UNKNOWN_LEADER_EPOCH: ErrorCode = ErrorCode(75);

pub(super) const BROKERS: [i32; 2] = [1, 2];

/// What spoils answers, in percent of all requests.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Faults {
    /// The connection is closed before the request is carried out.
    pub(super) closed: u32,
    /// The connection is closed after it was.
    pub(super) lost: u32,
    /// The answer takes seconds.
    pub(super) late: u32,
    /// A fetch is answered without records although there are some.
    pub(super) empty: u32,
    /// Followers take seconds to catch up.
    pub(super) slow: u32,
    /// A batch is refused for lack of a right.
    pub(super) denied: u32,
    /// Control records are written, and the connection is closed seconds later without an answer.
    pub(super) unconfirmed: u32,
    /// While the request waits, the leader is deposed, loses its records above the high watermark, and is elected again.
    pub(super) deposed: u32,
}

#[derive(Debug)]
pub(super) struct State {
    /// Partition 0, which the faults of a log hit.
    pub(super) log: Log,
    /// The other partitions. They share its fetcher and its lane.
    pub(super) neighbours: Vec<Log>,
    pub(super) leader: Option<i32>,
    pub(super) epoch: LeaderEpoch,
    /// Brokers that answer.
    pub(super) alive: BTreeSet<i32>,
    /// A broker that accepts connections and reads no request. It handles them all when it goes on.
    pub(super) frozen: Option<i32>,
    pub(super) faults: Faults,
    /// A fetch beyond the end of the log is out of range, whatever its epoch is.
    pub(super) has_lost_epochs: bool,
    rng: StdRng,
    /// The time, the broker and the bytes of each request.
    requests: DefaultHasher,
    started_at: Instant,
}

#[derive(Debug)]
struct Shared {
    side: Side,
    topic_id: TopicId,
    state: Mutex<State>,
    /// Something about the log has changed.
    changed: Notify,
    /// Rises when connections break.
    breaks: watch::Sender<u64>,
    tasks: TaskTracker,
}

#[derive(Clone, Debug)]
pub(super) struct Kafka(Arc<Shared>);

impl Kafka {
    pub(super) fn new(side: Side, neighbours: usize, seed: u64) -> Self {
        let kafka = Self(Arc::new(Shared {
            side,
            topic_id: match side {
                Side::Source => SOURCE_TOPIC_ID,
                Side::Destination => DESTINATION_TOPIC_ID,
            },
            state: Mutex::new(State {
                log: Log::default(),
                neighbours: (0..neighbours).map(|_| Log::default()).collect(),
                frozen: None,
                requests: DefaultHasher::new(),
                started_at: Instant::now(),
                leader: Some(1),
                epoch: LeaderEpoch(1),
                alive: BROKERS.into(),
                faults: Faults::default(),
                has_lost_epochs: false,
                rng: StdRng::seed_from_u64(seed),
            }),
            changed: Notify::new(),
            breaks: watch::Sender::new(0),
            tasks: TaskTracker::new(),
        }));
        kafka.0.tasks.spawn(kafka.clone().replicate());
        kafka
    }

    pub(super) fn topic_id(&self) -> TopicId {
        self.0.topic_id
    }

    /// Look, but do not wait: the lock is held.
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap()
    }

    /// Changes the log or the cluster, and wakes fetches that wait for that.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let changed = change(&mut self.state());
        self.0.changed.notify_waiters();
        changed
    }

    /// Followers catch up a moment after each append.
    async fn replicate(self) {
        loop {
            let changed = self.0.changed.notified();
            let is_behind = self
                .state()
                .logs()
                .any(|log| log.high_watermark < log.end());
            if !is_behind {
                changed.await;
                continue;
            }
            let pause = {
                let mut state = self.state();
                let is_slow = state.rng.random_range(0..100) < state.faults.slow;
                let pause = if is_slow { 800..4_000 } else { 1..60 };
                state.rng.random_range(pause)
            };
            sleep(Duration::from_millis(pause)).await;
            self.change(|state| state.logs().for_each(|log| log.high_watermark = log.end()));
        }
    }

    /// The other broker leads. Records that it does not have are gone.
    pub(super) fn elect(&self) {
        self.change(|state| {
            let next = state.alive.iter().copied();
            let next = next.rev().find(|one| Some(*one) != state.leader);
            state.leader = next
                .or(state.leader)
                .filter(|one| state.alive.contains(one));
            state.epoch = LeaderEpoch(state.epoch.0 + 1);
            for log in state.logs() {
                // The source loses nothing: that would be a divergence.
                if self.0.side == Side::Source {
                    log.high_watermark = log.end();
                }
                log.truncate(log.high_watermark);
            }
        });
    }

    fn maybe_depose(&self) {
        let is_deposed = {
            let mut state = self.state();
            let (percent, log) = (state.faults.deposed, &state.log);
            log.high_watermark < log.end() && state.rng.random_range(0..100) < percent
        };
        if is_deposed {
            self.elect();
            self.elect();
        }
    }

    /// A broker dies. Its connections break, and the other one leads after a while, if there is another one.
    pub(super) fn kill(&self, broker: i32) {
        let led = self.change(|state| {
            state.alive.remove(&broker);
            state.leader == Some(broker)
        });
        self.0.breaks.send_modify(|breaks| *breaks += 1);
        if led {
            self.elect();
        }
    }

    /// All brokers die, and none comes back by itself.
    pub(super) fn die(&self) {
        for broker in BROKERS {
            self.kill(broker);
        }
    }

    pub(super) fn revive(&self) {
        self.change(|state| {
            (state.alive, state.frozen) = (BROKERS.into(), None);
            if state.leader.is_none() {
                state.leader = Some(1);
                state.epoch = LeaderEpoch(state.epoch.0 + 1);
            }
        });
    }

    /// Identifies the requests so far.
    pub(super) fn digest(&self) -> u64 {
        self.state().requests.finish()
    }

    async fn while_frozen(&self, broker: i32) {
        loop {
            let changed = self.0.changed.notified();
            if self.state().frozen != Some(broker) {
                return;
            }
            changed.await;
        }
    }

    async fn serve(self, broker: i32, mut stream: DuplexStream) {
        let mut breaks = self.0.breaks.subscribe();
        loop {
            let request = async {
                let length = stream.read_i32().await.ok()?;
                let mut frame = vec![0; usize::try_from(length).unwrap()];
                stream.read_exact(&mut frame).await.ok()?;
                Some(Bytes::from(frame))
            };
            let frame = tokio::select! {
                frame = request => frame,
                _ = breaks.changed() => None,
            };
            let Some(frame) = frame else { return };
            {
                let mut state = self.state();
                let at = state.started_at.elapsed();
                (at, broker, &frame).hash(&mut state.requests);
            }
            self.while_frozen(broker).await;
            if breaks.has_changed().unwrap_or(true) {
                return;
            }
            let mut r = Reader::new(frame);
            let header = RequestHeader::decode(&mut r).unwrap();
            let request = Received {
                header,
                rest: r.rest(),
            };
            let (closed, lost, pause) = {
                let mut state = self.state();
                let faults = state.faults;
                let mut chance = |percent: u32| state.rng.random_range(0..100) < percent;
                let (closed, lost) = (chance(faults.closed), chance(faults.lost));
                let is_marker = request.header.api_key == WriteTxnMarkersRequest::API_KEY;
                let is_unconfirmed = is_marker && chance(faults.unconfirmed);
                let (lost, is_late) = (
                    lost || is_unconfirmed,
                    is_unconfirmed || chance(faults.late),
                );
                let pause = if is_late { 500..9_000 } else { 0..4 };
                (closed, lost, state.rng.random_range(pause))
            };
            let (side, api) = (self.0.side, request.header.api_key);
            trace!(%side, broker, api, closed, lost, pause, "request");
            if closed {
                return;
            }
            self.maybe_depose();
            let response = self.respond(broker, &request).await;
            sleep(Duration::from_millis(pause)).await;
            let is_dead = breaks.has_changed().unwrap_or(true);
            if lost || is_dead || stream.write_all(&response).await.is_err() {
                return;
            }
        }
    }

    async fn respond(&self, broker: i32, request: &Received) -> Bytes {
        match request.header.api_key {
            ApiVersionsRequest::API_KEY => request.respond::<ApiVersionsRequest>(&versions()),
            MetadataRequest::API_KEY => request.respond::<MetadataRequest>(&self.metadata()),
            DescribeConfigsRequest::API_KEY => request.reply(configs),
            ListOffsetsRequest::API_KEY => request.reply(|body| self.offsets(broker, body)),
            DescribeProducersRequest::API_KEY => request.reply(|body| self.producers(broker, body)),
            DeleteRecordsRequest::API_KEY => {
                request.reply(|body| self.delete_records(broker, body))
            }
            FetchRequest::API_KEY => {
                let response = self.fetch(broker, request.body()).await;
                request.respond::<FetchRequest>(&response)
            }
            ProduceRequest::API_KEY => {
                let response = self.produce(broker, request.body()).await;
                request.respond::<ProduceRequest>(&response)
            }
            WriteTxnMarkersRequest::API_KEY => {
                let response = self.mark(broker, request.body()).await;
                request.respond::<WriteTxnMarkersRequest>(&response)
            }
            other => panic!("the model does not know API {other}"),
        }
    }

    fn metadata(&self) -> MetadataResponse {
        let state = self.state();
        let error_code = match state.leader {
            Some(_) => ErrorCode::NONE,
            None => LEADER_NOT_AVAILABLE,
        };
        let brokers = state.alive.iter().map(|id| {
            MetadataResponseBroker::default()
                .with_node_id((*id).into())
                .with_host("model".into())
                .with_port(*id)
        });
        let partition = |index| {
            MetadataResponsePartition::default()
                .with_partition_index(index)
                .with_error_code(error_code.0)
                .with_leader_id(state.leader.unwrap_or(-1).into())
                .with_leader_epoch(state.epoch.0)
        };
        let topic = MetadataResponseTopic::default()
            .with_name(Some(StrBytes::from("t").into()))
            .with_topic_id(uuid::Uuid::from_bytes(self.0.topic_id.0))
            .with_partitions(
                (0..)
                    .take(1 + state.neighbours.len())
                    .map(partition)
                    .collect(),
            );
        MetadataResponse::default()
            .with_brokers(brokers.collect())
            .with_cluster_id(Some(self.0.side.to_string().into()))
            .with_topics(vec![topic])
    }

    fn offsets(&self, broker: i32, body: ListOffsetsRequest) -> ListOffsetsResponse {
        let mut state = self.state();
        let partitions = body.topics[0].partitions.iter().map(|wanted| {
            let error_code = state.refusal(broker, wanted.current_leader_epoch);
            let log = state.log(wanted.partition_index);
            let offset = match (wanted.timestamp, body.replica_id, body.isolation_level) {
                (-2, ..) => log.start,
                (_, BrokerId(-1), 0) => log.high_watermark,
                (_, BrokerId(-1), _) => log.last_stable(),
                _ => log.end(),
            };
            ListOffsetsPartitionResponse {
                partition_index: wanted.partition_index,
                error_code,
                offset: if error_code.is_none() { offset } else { -1 },
                leader_epoch: state.epoch,
                ..Default::default()
            }
        });
        ListOffsetsResponse {
            topics: vec![ListOffsetsTopicResponse {
                name: "t".into(),
                partitions: partitions.collect(),
            }],
            ..Default::default()
        }
    }

    fn producers(&self, broker: i32, body: DescribeProducersRequest) -> DescribeProducersResponse {
        let mut state = self.state();
        let partitions = body.topics[0].partition_indexes.iter().map(|index| {
            let error_code = state.refusal(broker, LeaderEpoch::NONE);
            let known = state.log(*index).producers.iter();
            let known = known.map(|(id, known)| ProducerState {
                producer_id: *id,
                producer_epoch: known.epoch.0.into(),
                last_sequence: known.last_sequence.unwrap_or(-1),
                last_timestamp: known.last_timestamp,
                ..Default::default()
            });
            PartitionResponse {
                partition_index: *index,
                error_code,
                active_producers: known.collect(),
                ..Default::default()
            }
        });
        DescribeProducersResponse {
            topics: vec![TopicResponse {
                name: "t".into(),
                partitions: partitions.collect(),
            }],
            ..Default::default()
        }
    }

    fn delete_records(&self, broker: i32, body: DeleteRecordsRequest) -> DeleteRecordsResponse {
        let partitions = body.topics[0].partitions.iter().map(|wanted| {
            self.change(|state| {
                let refusal = state.refusal(broker, LeaderEpoch::NONE);
                let log = state.log(wanted.partition_index);
                let error_code = match refusal {
                    ErrorCode::NONE if wanted.offset > log.high_watermark => OFFSET_OUT_OF_RANGE,
                    refusal => refusal,
                };
                if error_code.is_none() {
                    log.start = log.start.max(wanted.offset);
                }
                DeleteRecordsPartitionResult {
                    partition_index: wanted.partition_index,
                    low_watermark: log.start,
                    error_code,
                }
            })
        });
        DeleteRecordsResponse {
            topics: vec![DeleteRecordsTopicResult {
                name: "t".into(),
                partitions: partitions.collect(),
            }],
            ..Default::default()
        }
    }

    async fn fetch(&self, broker: i32, body: FetchRequest) -> FetchResponse {
        let wait = u64::try_from(body.max_wait_ms).unwrap();
        let until = Instant::now() + Duration::from_millis(wait);
        let wanted = body
            .topics
            .first()
            .map_or(&[][..], |topic| &topic.partitions);
        let is_news = |found: &PartitionData| {
            let has_records = found.records.as_ref().is_some_and(|all| !all.is_empty());
            !found.error_code.is_none() || found.diverging_epoch.end_offset >= 0 || has_records
        };
        let partitions = loop {
            let changed = self.0.changed.notified();
            let found: Vec<_> = wanted
                .iter()
                .map(|wanted| {
                    self.state()
                        .fetched(broker, wanted, body.isolation_level > 0)
                })
                .collect();
            if found.iter().any(is_news) || timeout_at(until, changed).await.is_err() {
                trace!(side = %self.0.side, ?wanted, ?found, "fetched");
                break found;
            }
        };
        FetchResponse {
            responses: vec![FetchableTopicResponse {
                topic: "t".into(),
                topic_id: self.0.topic_id,
                partitions,
            }],
            ..Default::default()
        }
    }

    async fn produce(&self, broker: i32, body: ProduceRequest) -> ProduceResponse {
        let partitions = body.topic_data[0].partition_data.iter().map(|data| {
            let appended = self.change(|state| {
                state.refusal(broker, LeaderEpoch::NONE).ok()?;
                if state.rng.random_range(0..100) < state.faults.denied {
                    return Err(DENIED);
                }
                let (epoch, records) = (state.epoch, data.records.0[0].clone());
                state.log(data.index).produce(epoch, records)
            });
            let (base_offset, is_repeated) = appended.unwrap_or((-1, false));
            PartitionProduceResponse {
                index: data.index,
                error_code: appended.err().unwrap_or(ErrorCode::NONE),
                base_offset,
                log_append_time_ms: if is_repeated { 1_700_000_000_000 } else { -1 },
                ..Default::default()
            }
        });
        let mut partition_responses: Vec<_> = partitions.collect();
        let is_appended = |one: &PartitionProduceResponse| one.error_code.is_none();
        let waits = body.acks == -1 && partition_responses.iter().any(is_appended);
        if waits && !self.replicated(body.timeout_ms).await {
            for one in partition_responses
                .iter_mut()
                .filter(|one| is_appended(one))
            {
                one.error_code = REQUEST_TIMED_OUT;
            }
        }
        ProduceResponse {
            responses: vec![TopicProduceResponse {
                name: "t".into(),
                topic_id: self.0.topic_id,
                partition_responses,
            }],
            ..Default::default()
        }
    }

    async fn mark(&self, broker: i32, body: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
        let mut results = Vec::new();
        for marker in body.markers {
            let partition_index = marker.topics[0].partition_indexes[0];
            let written = self.change(|state| {
                state.refusal(broker, LeaderEpoch::NONE).ok()?;
                let (epoch, by) = (state.epoch, marker.producer_id);
                state
                    .log(partition_index)
                    .mark(epoch, by, marker.producer_epoch)
            });
            let result = WritableTxnMarkerPartitionResult {
                partition_index,
                error_code: written.err().unwrap_or(ErrorCode::NONE),
            };
            results.push(WritableTxnMarkerResult {
                producer_id: marker.producer_id,
                topics: vec![WritableTxnMarkerTopicResult {
                    name: "t".into(),
                    partitions: vec![result],
                }],
            });
        }
        if !self.replicated(5_000).await {
            for result in &mut results {
                result.topics[0].partitions[0].error_code = REQUEST_TIMED_OUT;
            }
        }
        // One result for each producer.
        results.dedup_by_key(|result| result.producer_id);
        WriteTxnMarkersResponse { markers: results }
    }

    /// True once the logs are replicated up to their present ends; false if that takes too long, or after an election.
    async fn replicated(&self, timeout_ms: i32) -> bool {
        let wait = Duration::from_millis(u64::try_from(timeout_ms).unwrap());
        let until = Instant::now() + wait;
        let epoch = self.state().epoch;
        let ends: Vec<i64> = self.state().logs().map(|log| log.end()).collect();
        loop {
            let changed = self.0.changed.notified();
            {
                let mut state = self.state();
                if state.epoch != epoch {
                    return false;
                }
                if state
                    .logs()
                    .zip(&ends)
                    .all(|(log, end)| log.high_watermark >= *end)
                {
                    return true;
                }
            }
            if timeout_at(until, changed).await.is_err() {
                return false;
            }
        }
    }
}

impl State {
    fn logs(&mut self) -> impl Iterator<Item = &mut Log> {
        std::iter::once(&mut self.log).chain(&mut self.neighbours)
    }

    fn log(&mut self, partition: i32) -> &mut Log {
        self.logs().nth(partition.try_into().unwrap()).unwrap()
    }

    fn refusal(&self, broker: i32, epoch: LeaderEpoch) -> ErrorCode {
        if self.leader != Some(broker) {
            NOT_LEADER
        } else if epoch == LeaderEpoch::NONE || epoch == self.epoch {
            ErrorCode::NONE
        } else if epoch < self.epoch {
            FENCED_LEADER_EPOCH
        } else {
            UNKNOWN_LEADER_EPOCH
        }
    }

    fn fetched(
        &mut self,
        broker: i32,
        wanted: &FetchPartition,
        read_committed: bool,
    ) -> PartitionData {
        let is_empty = self.rng.random_range(0..100) < self.faults.empty;
        let error_code = self.refusal(broker, wanted.current_leader_epoch);
        // A response with a single batch leaves a backlog.
        let max_bytes = match self.rng.random_ratio(1, 4) {
            true => 1,
            false => usize::try_from(wanted.partition_max_bytes).unwrap(),
        };
        let has_lost_epochs = self.has_lost_epochs;
        let log = self.log(wanted.partition);
        let mut found = PartitionData {
            partition_index: wanted.partition,
            error_code,
            high_watermark: log.high_watermark,
            last_stable_offset: log.last_stable(),
            log_start_offset: log.start,
            records: Some(Bytes::new()),
            ..Default::default()
        };
        if !found.error_code.is_none() {
            return found;
        }
        let from = wanted.fetch_offset;
        if wanted.last_fetched_epoch != LeaderEpoch::NONE && !has_lost_epochs {
            let (epoch, end_offset) = log.end_of(wanted.last_fetched_epoch);
            if epoch < wanted.last_fetched_epoch || end_offset < from {
                found.diverging_epoch = EpochEndOffset { epoch, end_offset };
                return found;
            }
        }
        if !(log.start..=log.end()).contains(&from) {
            found.error_code = OFFSET_OUT_OF_RANGE;
            return found;
        }
        let readable = if read_committed {
            log.last_stable()
        } else {
            log.high_watermark
        };
        if is_empty || from >= readable {
            return found;
        }
        let (records, end) = log.read(from..readable, max_bytes);
        found.records = Some(records);
        if read_committed {
            let aborted = log.aborted_in(from..end).into_iter();
            let aborted = aborted.map(|(producer_id, first_offset)| AbortedTransaction {
                producer_id,
                first_offset,
            });
            found.aborted_transactions = Some(aborted.collect());
        }
        found
    }
}

impl Connect for Kafka {
    fn connect<'a>(
        &'a self,
        address: &'a Address,
    ) -> BoxFuture<'a, Result<BoxStream, ConnectError>> {
        async move {
            let broker = i32::from(address.port);
            sleep(Duration::from_millis(1)).await;
            if !self.state().alive.contains(&broker) {
                return Err(ConnectError::NoAddress {
                    host: Arc::clone(&address.host),
                });
            }
            let (ours, theirs) = tokio::io::duplex(1 << 20);
            self.0.tasks.spawn(self.clone().serve(broker, theirs));
            let stream: BoxStream = Box::new(ours);
            Ok(stream)
        }
        .boxed()
    }
}

/// One request as it came.
struct Received {
    header: RequestHeader,
    rest: Bytes,
}

impl Received {
    fn body<R: Request>(&self) -> R {
        let mut r = Reader::new(self.rest.clone());
        self.header.decode_body(&mut r).unwrap()
    }

    fn respond<R: Request>(&self, response: &R::Response) -> Bytes {
        let (version, id) = (self.header.version, self.header.correlation_id);
        let mut frame = encode_response::<R>(response, version, id).unwrap();
        let length = frame.len();
        frame.copy_to_bytes(length)
    }

    fn reply<R: Request>(&self, handle: impl FnOnce(R) -> R::Response) -> Bytes {
        self.respond::<R>(&handle(self.body()))
    }
}

fn versions() -> ApiVersionsResponse {
    let known = [
        ApiVersionsRequest::API_KEY,
        MetadataRequest::API_KEY,
        DescribeConfigsRequest::API_KEY,
        ListOffsetsRequest::API_KEY,
        DescribeProducersRequest::API_KEY,
        DeleteRecordsRequest::API_KEY,
        FetchRequest::API_KEY,
        ProduceRequest::API_KEY,
        WriteTxnMarkersRequest::API_KEY,
    ];
    let api_keys = known.into_iter().map(|api_key| ApiVersion {
        api_key,
        min_version: 0,
        max_version: 20,
    });
    ApiVersionsResponse {
        api_keys: api_keys.collect(),
        ..Default::default()
    }
}
