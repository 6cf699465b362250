//! The port that the real brokers fetch from during a takeover. It accepts their connections, and
//! handles Fetch and ListOffsets requests from followers. `logs` decides what the responses
//! contain.
//!
//! A client that comes here by mistake gets no response, so it goes to another broker.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::task::JoinSet;
use tracing::debug;
use truemirror_domain::types::{BrokerId, TopicId, TopicPartition};
use truemirror_host::{Listener, Stream};
use truemirror_security::ConnectionLimit;
use truemirror_wire::api::fetch::{
    FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use truemirror_wire::api::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse, ListReplicaOffsetsRequest,
    ListReplicaOffsetsResponse,
};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::schema::Request;

use super::admission::BrokerAuthenticator;
use super::error::TakeoverError;
use super::logs::Logs;
use super::peer::decode;

/// The maximum number of open connections. Each broker has a few.
const CONNECTIONS: usize = 256;

/// The timestamps of ListOffsets for the end and for the start of a log.
const ENDS: [i64; 2] = [-1, -2];

/// Responds to the ListOffsets request of a follower that received OFFSET_OUT_OF_RANGE. truemirror
/// sends that error to make followers empty their logs and restart at a later offset. So the log's
/// start and end are both that offset.
fn list_offsets(request: &ListReplicaOffsetsRequest, logs: &Logs) -> ListReplicaOffsetsResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|asked| {
            let partition = TopicPartition::of(&topic.name, asked.partition_index);
            let start = logs.start_for(request.replica_id, &partition, asked.current_leader_epoch);
            let mut response = ListOffsetsPartitionResponse {
                partition_index: asked.partition_index,
                ..ListOffsetsPartitionResponse::default()
            };
            match start {
                Some(start) if ENDS.contains(&asked.timestamp) => {
                    response.offset = start;
                    response.leader_epoch = asked.current_leader_epoch;
                }
                _ => response.error_code = ErrorCode::NOT_LEADER_OR_FOLLOWER,
            }
            response
        });
        ListOffsetsTopicResponse {
            name: Arc::clone(&topic.name),
            partitions: partitions.collect(),
        }
    });

    ListReplicaOffsetsResponse {
        topics: topics.collect(),
        ..ListReplicaOffsetsResponse::default()
    }
}

fn response(results: Vec<(TopicId, PartitionData)>) -> FetchResponse {
    let mut responses: Vec<FetchableTopicResponse> = Vec::new();
    for (topic_id, data) in results {
        let same_topic = responses
            .last_mut()
            .filter(|last| last.topic_id == topic_id);
        match same_topic {
            Some(last) => last.partitions.push(data),
            None => responses.push(FetchableTopicResponse {
                topic_id,
                partitions: vec![data],
                ..FetchableTopicResponse::default()
            }),
        }
    }

    // The response opens no fetch session, so the followers name all partitions in each request.
    FetchResponse {
        responses,
        ..FetchResponse::default()
    }
}

/// The open port. Dropping it ends all connections.
#[derive(Debug)]
pub(super) struct Port {
    _serving: JoinSet<()>,
}

impl Port {
    /// Opens the port and serves `logs`.
    pub(super) async fn open(
        bind: SocketAddr,
        admission: Arc<BrokerAuthenticator>,
        logs: Arc<Logs>,
    ) -> Result<Self, TakeoverError> {
        let listener = Listener::bind(bind).await.map_err(|error| {
            let context = format!("cannot listen on {bind} (destination.takeover.bind)");
            TakeoverError::retriable(&context, &error)
        })?;
        let mut serving = JoinSet::new();
        serving.spawn(accept(listener, admission, logs));
        Ok(Self { _serving: serving })
    }
}

async fn accept(mut listener: Listener, admission: Arc<BrokerAuthenticator>, logs: Arc<Logs>) {
    let connection_limit = ConnectionLimit::new(CONNECTIONS);
    let mut connections = JoinSet::new();
    loop {
        let (stream, peer) = tokio::select! {
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted,
        };

        let Ok(permit) = connection_limit.take(peer.ip()) else {
            continue;
        };
        let admission = Arc::clone(&admission);
        let logs = Arc::clone(&logs);
        connections.spawn(async move {
            let end = serve(stream, &admission, &logs).await;
            debug!(%peer, ?end, "follower connection closed");
            drop(permit);
        });
    }
}

async fn serve(
    stream: Box<dyn Stream>,
    admission: &BrokerAuthenticator,
    logs: &Logs,
) -> io::Result<()> {
    let mut peer = admission.admit(stream).await?;
    loop {
        let (header, rest) = peer.next_request().await?;
        if header.api_key == ListReplicaOffsetsRequest::API_KEY {
            let request: ListReplicaOffsetsRequest = decode(&header, rest)?;
            check_follower(request.replica_id)?;
            let result = list_offsets(&request, logs);
            peer.respond::<ListReplicaOffsetsRequest>(&header, result)
                .await?;
        } else {
            let request: FetchRequest = decode(&header, rest)?;
            let follower = request.replica_id.max(request.replica_state.replica_id);
            check_follower(follower)?;
            let result = response(logs.respond(follower, &request).await);
            peer.respond::<FetchRequest>(&header, result).await?;
        }
    }
}

fn check_follower(id: BrokerId) -> io::Result<()> {
    if id < BrokerId(0) {
        return Err(io::Error::other("the request is from a consumer"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

    use futures::StreamExt as _;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpStream;
    use tokio::sync::{Semaphore, mpsc, watch};
    use tokio_util::codec::{FramedRead, LengthDelimitedCodec};
    use truemirror_domain::takeover::{CutLog, Unserved};
    use truemirror_domain::types::LeaderEpoch;
    use truemirror_wire::api::fetch::{FetchPartition, FetchTopic, ReplicaState};
    use truemirror_wire::api::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
    use truemirror_wire::batch::Batches;
    use truemirror_wire::bounded::Reader;
    use truemirror_wire::frame::{RequestFrame, decode_response, response_correlation_id};

    use super::super::broker::alive;
    use super::super::load::{Chunk, Content, Load};
    use super::*;
    use crate::logs::LogKey;

    const KEY: LogKey = LogKey {
        topic_id: TopicId([1; 16]),
        partition: 0,
    };
    const ONE: BrokerId = BrokerId(1);
    const OURS: LeaderEpoch = LeaderEpoch(2);

    async fn ask<R: Request>(
        stream: &mut TcpStream,
        request: &R,
        version: i16,
    ) -> Option<R::Response> {
        let frame = RequestFrame::encode(request, version, "broker-1-fetcher-0").unwrap();
        let mut frame = frame.number(5).unwrap();
        stream.write_all_buf(&mut frame).await.unwrap();
        let mut responses = FramedRead::new(stream, LengthDelimitedCodec::new());
        let mut reader = Reader::new(responses.next().await?.unwrap().freeze());
        assert_eq!(response_correlation_id(&mut reader), Ok(5));
        Some(decode_response::<R>(version, &mut reader).unwrap())
    }

    /// A connection to a port that serves `logs`.
    async fn connect(logs: &Arc<Logs>, tasks: &mut JoinSet<()>) -> TcpStream {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
        let address = listener.local_addr().unwrap();
        tasks.spawn(accept(listener, Arc::default(), Arc::clone(logs)));
        TcpStream::connect(address).await.unwrap()
    }

    fn fetch_request(fetch_offset: i64) -> FetchRequest {
        FetchRequest {
            replica_state: ReplicaState {
                replica_id: ONE,
                replica_epoch: 3,
            },
            topics: vec![FetchTopic {
                topic_id: KEY.topic_id,
                partitions: vec![FetchPartition {
                    fetch_offset,
                    current_leader_epoch: OURS,
                    ..FetchPartition::default()
                }],
                ..FetchTopic::default()
            }],
            ..FetchRequest::default()
        }
    }

    async fn fetch(stream: &mut TcpStream, offset: i64) -> PartitionData {
        let response = ask(stream, &fetch_request(offset), 17).await.unwrap();
        response.responses[0].partitions[0].clone()
    }

    async fn list(
        stream: &mut TcpStream,
        (replica_id, timestamp): (BrokerId, i64),
        version: i16,
    ) -> Option<(ErrorCode, i64)> {
        let request = ListReplicaOffsetsRequest {
            replica_id,
            topics: vec![ListOffsetsTopic {
                name: "t".into(),
                partitions: vec![ListOffsetsPartition {
                    partition_index: KEY.partition,
                    current_leader_epoch: OURS,
                    timestamp,
                }],
            }],
            ..ListReplicaOffsetsRequest::default()
        };
        let response = ask(stream, &request, version).await?;
        let found = &response.topics[0].partitions[0];
        Some((found.error_code, found.offset))
    }

    fn load(content: Content, permit: &Arc<AtomicBool>, reached: &Arc<AtomicI64>) -> Load {
        let permit = Arc::clone(permit);
        Load {
            partition: TopicPartition::new("t", KEY.partition),
            topic_id: KEY.topic_id,
            end: 7,
            content,
            permit: Arc::new(move || permit.load(Ordering::Relaxed)),
            reached: Arc::clone(reached),
        }
    }

    /// A consumer must go to another broker, and so must a follower once the controllers may have
    /// fenced us.
    #[tokio::test]
    async fn ignores_consumers_and_returns_not_leader_to_followers_without_heartbeats() {
        let (_sent, heartbeats) = watch::channel(None);
        let logs = Arc::new(Logs::new(heartbeats));
        let mut tasks = JoinSet::new();
        logs.open(KEY, CutLog::new(7..9, None, &[ONE], LeaderEpoch(1)));
        let mut stream = connect(&logs, &mut tasks).await;
        let code = fetch(&mut stream, 9).await.error_code;
        assert_eq!(code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        let consumer = FetchRequest {
            replica_state: ReplicaState::default(),
            ..fetch_request(9)
        };
        assert_eq!(ask(&mut stream, &consumer, 17).await, None);
    }

    #[tokio::test]
    async fn a_follower_can_list_the_new_log_start_offset_only_after_an_out_of_range_fetch() {
        const START: i64 = 300_000_000_000;
        let logs = Arc::new(Logs::new(alive()));
        let mut tasks = JoinSet::new();
        let permit = Arc::new(AtomicBool::new(true));
        let reached = Arc::new(AtomicI64::new(0));
        let jump = load(Content::Jump { start: START }, &permit, &reached);
        logs.load(jump, &[ONE], LeaderEpoch(1));
        let mut stream = connect(&logs, &mut tasks).await;
        let refused = Some((ErrorCode::NOT_LEADER_OR_FOLLOWER, -1));
        assert_eq!(list(&mut stream, (ONE, -2), 11).await, refused);
        let code = fetch(&mut stream, 7).await.error_code;
        assert_eq!(code, ErrorCode::OFFSET_OUT_OF_RANGE);
        for (timestamp, version) in [(-1, 6), (-2, 9), (-1, 10), (-2, 11)] {
            let listed = list(&mut stream, (ONE, timestamp), version).await;
            assert_eq!(listed, Some((ErrorCode::NONE, START)), "{version}");
        }
        assert_eq!(list(&mut stream, (ONE, 0), 11).await, refused);
        assert_eq!(list(&mut stream, (BrokerId(2), -1), 11).await, refused);
        assert_eq!(fetch(&mut stream, START).await.high_watermark, START);
        assert_eq!(logs.outcome(KEY, false), None);
        fetch(&mut stream, START).await;
        assert_eq!(logs.outcome(KEY, false), Some(Ok(())));
        assert_eq!(reached.load(Ordering::Relaxed), START);
        assert_eq!(list(&mut stream, (BrokerId(-1), -1), 11).await, None);
    }

    #[tokio::test]
    async fn the_log_start_is_not_advanced_without_permission_to_write() {
        let logs = Arc::new(Logs::new(alive()));
        let mut tasks = JoinSet::new();
        let jump = load(Content::Jump { start: 9 }, &Arc::default(), &Arc::default());
        logs.load(jump, &[ONE], LeaderEpoch(1));
        let mut stream = connect(&logs, &mut tasks).await;
        let code = fetch(&mut stream, 7).await.error_code;
        assert_eq!(code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        assert_eq!(logs.outcome(KEY, false), Some(Err(Unserved::Withdrawn)));
    }

    #[tokio::test]
    async fn a_follower_gets_batches_with_our_epoch_until_write_permission_is_withdrawn() {
        let logs = Arc::new(Logs::new(alive()));
        let mut tasks = JoinSet::new();
        let permit = Arc::new(AtomicBool::new(true));
        let memory = Arc::new(Semaphore::new(2));
        let (sender, chunks) = mpsc::channel(2);
        for base in [100, 5_000] {
            sender.try_send(Chunk::of(&[(base, 3)], &memory)).unwrap();
        }
        let records = load(Content::Records(chunks), &permit, &Arc::default());
        let chunks = logs.load(records, &[ONE], LeaderEpoch(1)).unwrap();
        let mut stream = connect(&logs, &mut tasks).await;
        let follower = async {
            let mut served = Vec::new();
            while served.is_empty() {
                let data = fetch(&mut stream, 7).await;
                assert_eq!((data.error_code, data.high_watermark), (ErrorCode::NONE, 7));
                served.extend(Batches::new(data.records.unwrap(), 1_000));
            }
            let header = served[0].as_ref().unwrap().header;
            let found = (header.base_offset, header.partition_leader_epoch);
            assert_eq!((served.len(), found), (1, (100, OURS)));
            permit.store(false, Ordering::Relaxed);
            for _ in 0..2 {
                let data = fetch(&mut stream, 103).await;
                assert_eq!((data.high_watermark, data.records.unwrap().len()), (103, 0));
            }
        };
        tokio::join!(logs.feed(KEY, chunks), follower);
        assert_eq!(logs.outcome(KEY, false), Some(Ok(())));
        assert!(sender.is_closed());
        assert_eq!(memory.available_permits(), 2);
    }
}
