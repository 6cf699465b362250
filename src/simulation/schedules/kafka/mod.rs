//! A Kafka cluster in memory: two brokers, topic `t` with up to three partitions on one leader, and the requests that a mirror sends. Brokers die or
//! freeze, leaders move, responses are late or lost. Must not know how a mirror handles a response.

mod requests;

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::FutureExt;
use futures::future::BoxFuture;
use kafka_protocol::messages::{
    DescribeConfigsRequest, ListGroupsRequest, ListGroupsResponse, MetadataRequest,
};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use tokio_util::task::TaskTracker;
use tracing::trace;
use truemirror_domain::types::{LeaderEpoch, TopicId};
use truemirror_kafka::cluster::Side;
use truemirror_kafka::network::connect::{Address, BoxStream, Connect, ConnectError};
use truemirror_mirror::example::{DESTINATION_TOPIC_ID, SOURCE_TOPIC_ID};
use truemirror_wire::api::api_versions::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse};
use truemirror_wire::api::delete_records::DeleteRecordsRequest;
use truemirror_wire::api::fetch::FetchRequest;
use truemirror_wire::api::list_offsets::ListOffsetsRequest;
use truemirror_wire::api::produce::ProduceRequest;
use truemirror_wire::api::producers::DescribeProducersRequest;
use truemirror_wire::api::txn_markers::WriteTxnMarkersRequest;
use truemirror_wire::bounded::Reader;
use truemirror_wire::frame::{RequestHeader, encode_response};
use truemirror_wire::schema::Request;

use super::configs::configs;
use super::log::Log;

pub(super) const BROKERS: [i32; 2] = [1, 2];

/// The rates of injected faults, in percent of all requests.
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
            // No group reads the copy.
            ListGroupsRequest::API_KEY => {
                request.respond::<ListGroupsRequest>(&ListGroupsResponse::default())
            }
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
        ListGroupsRequest::API_KEY,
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
