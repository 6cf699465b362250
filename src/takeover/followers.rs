//! The port that the real brokers fetch from while we lead their partitions. Must not hold records: a follower learns only where its log
//! ends.
//!
//! A client that comes here by mistake gets no response, so it turns to another broker.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::debug;

use super::admission::Admission;
use super::broker::{Heartbeats, is_alive};
use super::error::TakeoverError;
use crate::domain::takeover::{CutLog, FollowerRequest, FollowerResponse};
use crate::domain::types::{BrokerId, TopicId};
use crate::host::{Listener, Stream};
use crate::security::ConnectionLimit;
use crate::wire::api::fetch::{
    EpochEndOffset, FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use crate::wire::error_code::ErrorCode;

/// Connections at the same time. Each broker has a few.
const CONNECTIONS: usize = 256;

/// The longest wait with a response (`replica.fetch.wait.max.ms`).
const LONG_POLL: Duration = Duration::from_millis(500);

/// A pause after the port could not accept a connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A partition by the id of its topic and by its index.
pub(super) type Key = (TopicId, i32);

/// The logs that followers may ask about.
#[derive(Debug)]
pub(super) struct Logs {
    logs: Mutex<HashMap<Key, CutLog>>,
    changed: Notify,
    heartbeats: Heartbeats,
}

impl Logs {
    /// Serves no log yet. Answers nobody unless the controllers take us for alive.
    pub(super) fn new(heartbeats: Heartbeats) -> Self {
        Self {
            logs: Mutex::default(),
            changed: Notify::new(),
            heartbeats,
        }
    }

    fn logs(&self) -> MutexGuard<'_, HashMap<Key, CutLog>> {
        self.logs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Serves a log as soon as we lead the partition.
    pub(super) fn open(&self, key: Key, log: CutLog) {
        self.logs().insert(key, log);
        self.changed.notify_waiters();
    }

    /// Serves the log no more.
    pub(super) fn close(&self, key: Key) {
        if let Some(log) = self.logs().get_mut(&key) {
            log.close();
        }
        self.changed.notify_waiters();
    }

    /// True if the logs of all these brokers end where ours ends.
    pub(super) fn is_cut_at(&self, key: Key, brokers: &[BrokerId]) -> bool {
        let logs = self.logs();
        logs.get(&key).is_some_and(|log| log.is_cut_at(brokers))
    }

    /// The responses for all partitions of a request.
    async fn respond(
        &self,
        follower: BrokerId,
        request: &FetchRequest,
    ) -> Vec<(Key, FollowerResponse, i64)> {
        let wait = u64::try_from(request.max_wait_ms).unwrap_or(0);
        let deadline = Instant::now() + Duration::from_millis(wait).min(LONG_POLL);
        let requested = request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| {
                let requested = FollowerRequest {
                    leader_epoch: partition.current_leader_epoch,
                    offset: partition.fetch_offset,
                    last_epoch: partition.last_fetched_epoch,
                };
                ((topic.topic_id, partition.partition), requested)
            })
        });
        let requested: Vec<(Key, FollowerRequest)> = requested.collect();
        let check = |(key, requested): (Key, FollowerRequest)| {
            let mut logs = self.logs();
            let log = logs.get_mut(&key).filter(|_| is_alive(&self.heartbeats));
            log.map_or((key, FollowerResponse::NotLeader, -1), |log| {
                (key, log.answer(follower, requested), log.end())
            })
        };
        let mut results: Vec<_> = requested.iter().copied().map(check).collect();
        loop {
            let changed = self.changed.notified();
            let is_change = |response| {
                !matches!(
                    response,
                    FollowerResponse::NotLeader | FollowerResponse::NothingNew
                )
            };
            if results.iter().any(|(_, response, _)| is_change(*response)) {
                return results;
            }
            // A refusal would keep the follower away for a second. The log may open in a moment.
            tokio::select! {
                () = changed => {}
                () = sleep_until(deadline) => return results,
            }
            for (response, requested) in results.iter_mut().zip(&requested) {
                if response.1 == FollowerResponse::NotLeader {
                    *response = check(*requested);
                }
            }
        }
    }
}

fn data((key, response, end): (Key, FollowerResponse, i64)) -> (TopicId, PartitionData) {
    let (topic_id, partition_index) = key;
    let mut data = PartitionData {
        partition_index,
        high_watermark: end,
        last_stable_offset: end,
        // Followers never lower their log start to this.
        log_start_offset: 0,
        records: Some(Bytes::new()),
        ..PartitionData::default()
    };
    match response {
        FollowerResponse::AtEnd | FollowerResponse::NothingNew => {}
        FollowerResponse::Diverges { epoch, end } => {
            data.diverging_epoch = EpochEndOffset {
                epoch,
                end_offset: end,
            };
        }
        FollowerResponse::NotLeader => {
            data.error_code = ErrorCode::NOT_LEADER_OR_FOLLOWER;
            data.high_watermark = -1;
            data.last_stable_offset = -1;
            data.log_start_offset = -1;
        }
    }
    (topic_id, data)
}

fn response(results: Vec<(Key, FollowerResponse, i64)>) -> FetchResponse {
    let mut responses: Vec<FetchableTopicResponse> = Vec::new();
    for (topic_id, data) in results.into_iter().map(data) {
        match responses
            .last_mut()
            .filter(|last| last.topic_id == topic_id)
        {
            Some(last) => last.partitions.push(data),
            None => responses.push(FetchableTopicResponse {
                topic_id,
                partitions: vec![data],
                ..FetchableTopicResponse::default()
            }),
        }
    }
    // Without a session the followers name all partitions in each request.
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
        admission: Arc<Admission>,
        logs: Arc<Logs>,
    ) -> Result<Self, TakeoverError> {
        let listener = Listener::bind(bind).await.map_err(|error| {
            let what = format!("cannot listen on {bind} (destination.takeover.bind)");
            TakeoverError::retriable(&what, &error)
        })?;
        let mut serving = JoinSet::new();
        serving.spawn(accept(listener, admission, logs));
        Ok(Self { _serving: serving })
    }
}

async fn accept(mut listener: Listener, admission: Arc<Admission>, logs: Arc<Logs>) {
    let connection_limit = ConnectionLimit::new(CONNECTIONS);
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, peer)) => {
                let Ok(permit) = connection_limit.take(peer.ip()) else {
                    continue;
                };
                let (admission, logs) = (Arc::clone(&admission), Arc::clone(&logs));
                connections.spawn(async move {
                    let end = serve(stream, &admission, &logs).await;
                    debug!(%peer, ?end, "connection for followers ends");
                    drop(permit);
                });
            }
            Err(error) => {
                debug!(%error, "the port for followers cannot accept a connection");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn serve(stream: Box<dyn Stream>, admission: &Admission, logs: &Logs) -> io::Result<()> {
    let mut peer = admission.admit(stream).await?;
    loop {
        let (header, request) = peer.request::<FetchRequest>().await?;
        let follower = request.replica_id.max(request.replica_state.replica_id);
        if follower < BrokerId(0) {
            return Err(io::Error::other("the request is from a consumer"));
        }
        let result = response(logs.respond(follower, &request).await);
        peer.respond::<FetchRequest>(&header, result).await?;
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpStream;
    use tokio::sync::watch;

    use super::super::peer::read_frame;
    use super::*;
    use crate::domain::types::LeaderEpoch;
    use crate::wire::api::fetch::{FetchPartition, FetchTopic, ReplicaState};
    use crate::wire::bounded::Reader;
    use crate::wire::frame::{RequestFrame, decode_response, response_correlation_id};

    async fn ask(stream: &mut TcpStream, request: &FetchRequest) -> Option<FetchResponse> {
        let frame = RequestFrame::encode(request, 17, "broker-1-fetcher-0").unwrap();
        let mut frame = frame.number(5).unwrap();
        stream.write_all_buf(&mut frame).await.unwrap();
        let response = read_frame(stream, &mut BytesMut::new()).await.unwrap()?;
        let mut reader = Reader::new(response);
        assert_eq!(response_correlation_id(&mut reader), Ok(5));
        Some(decode_response::<FetchRequest>(17, &mut reader).unwrap())
    }

    /// A consumer, and a follower of a leader that the controllers have given up, must turn to another broker.
    #[tokio::test]
    async fn consumers_get_no_response_and_followers_none_of_a_leader() {
        let (_sent, heartbeats) = watch::channel(None);
        let logs = Arc::new(Logs::new(heartbeats));
        let key = (TopicId([1; 16]), 0);
        logs.open(key, CutLog::new(7, None, LeaderEpoch(1)));
        let listener = Listener::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut tasks = JoinSet::new();
        tasks.spawn(accept(listener, Arc::default(), logs));
        let follower = FetchRequest {
            replica_state: ReplicaState {
                replica_id: BrokerId(1),
                replica_epoch: 3,
            },
            topics: vec![FetchTopic {
                topic_id: key.0,
                partitions: vec![FetchPartition {
                    fetch_offset: 9,
                    current_leader_epoch: LeaderEpoch(2),
                    ..FetchPartition::default()
                }],
                ..FetchTopic::default()
            }],
            ..FetchRequest::default()
        };
        let mut stream = TcpStream::connect(address).await.unwrap();
        let response = ask(&mut stream, &follower).await.unwrap();
        let code = response.responses[0].partitions[0].error_code;
        assert_eq!(code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        let consumer = FetchRequest {
            replica_state: ReplicaState::default(),
            ..follower
        };
        assert_eq!(ask(&mut stream, &consumer).await, None);
    }
}
