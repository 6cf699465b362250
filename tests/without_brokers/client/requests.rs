//! Tests truemirror's Kafka client against fake brokers that are slow, disconnect, change address
//! or send malformed responses. The first half tests a single `Connection`, and the second half
//! `Cluster`, which manages connections and metadata.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::describe_producers_response::{PartitionResponse, TopicResponse};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use kafka_protocol::messages::{DescribeClusterRequest, MetadataRequest, MetadataResponse};
use kafka_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use tokio::io::{AsyncRead, DuplexStream, ReadBuf};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;
use truemirror_domain::address::Address;
use truemirror_domain::append::{AppendConfig, AppendFailure, Comparison, producer_id};
use truemirror_domain::side::Side;
use truemirror_domain::topics::replication::{BROKER_DEFAULT, Replication};
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use truemirror_kafka::admin::replication::choose_replication_factor;
use truemirror_kafka::cluster::{Cluster, ClusterError, ClusterOptions, Lane, Topics};
use truemirror_kafka::network::connect::{BoxStream, Closing, Connect, TcpConnector};
use truemirror_kafka::network::connection::{Connection, ConnectionOptions};
use truemirror_kafka::network::errors::{ConnectError, LostReason, RequestError};
use truemirror_kafka::records::append::{Appended, LogAppender, Standing};
use truemirror_kafka::records::fetch_session::{FetchLimits, Wanted};
use truemirror_kafka::records::fetcher::{FetchError, Fetcher};
use truemirror_wire::api::admin::text;
use truemirror_wire::api::fetch::{
    FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use truemirror_wire::api::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use truemirror_wire::api::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::records::Record;

use crate::support::HANG;
use crate::support::fake_broker::{
    Asked, FakeBroker, Reply, Script, answer_metadata, metadata, serve,
};

const SECOND: Duration = Duration::from_secs(1);

/// A timeout in real time, long enough for a machine that stalls.
const REAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens a connection over an in-memory pipe to a fake broker that responds according to `script`.
async fn connected<F>(script: F) -> (Connection, JoinSet<()>)
where
    F: FnMut(&Asked) -> Option<Reply> + Send + 'static,
{
    let (ours, theirs): (DuplexStream, DuplexStream) = tokio::io::duplex(64 * 1024);
    let mut broker = JoinSet::new();
    broker.spawn(serve(theirs, script));
    let options = ConnectionOptions {
        max_in_flight: 8,
        max_frame_bytes: 10_000_000,
        ..Default::default()
    };
    let connection =
        Connection::establish(ours, "test", options, &TaskTracker::new(), REAL_TIMEOUT).await;
    (connection.unwrap(), broker)
}

fn offsets_answer(throttle_time_ms: i32) -> ListOffsetsResponse {
    ListOffsetsResponse {
        throttle_time_ms,
        ..Default::default()
    }
}

#[tokio::test(start_paused = true)]
async fn requests_are_sent_in_call_order_and_responses_reach_their_callers() {
    let (connection, _broker) = connected(|asked| {
        let request: ListOffsetsRequest = asked.is::<ListOffsetsRequest>().then(|| asked.body())?;
        Some(asked.answer::<ListOffsetsRequest>(&offsets_answer(-request.replica_id.0)))
    })
    .await;
    let pending: Vec<_> = (1..=8)
        .map(|number| {
            let request = ListOffsetsRequest {
                replica_id: BrokerId(number),
                ..Default::default()
            };
            connection.enqueue(&request, SECOND)
        })
        .collect();
    let too_many = connection
        .enqueue(&ListOffsetsRequest::default(), SECOND)
        .await;
    let too_many = too_many.unwrap_err();
    assert!(matches!(
        too_many,
        RequestError::QueueFull { in_flight: 8, .. }
    ));
    assert!(!too_many.outcome_unknown());
    for (number, pending) in (1..=8).zip(pending) {
        assert_eq!(pending.await.unwrap().throttle_time_ms, -number);
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_room_in_a_full_queue() {
    let (connection, _broker) = connected(|asked| {
        let request: ListOffsetsRequest = asked.is::<ListOffsetsRequest>().then(|| asked.body())?;
        Some(asked.answer::<ListOffsetsRequest>(&offsets_answer(-request.replica_id.0)))
    })
    .await;

    let calls = (1..=300).map(async |number| {
        let request = ListOffsetsRequest {
            replica_id: BrokerId(number),
            ..Default::default()
        };
        -connection
            .call(&request, SECOND)
            .await
            .unwrap()
            .throttle_time_ms
    });
    assert_eq!(
        futures::future::join_all(calls).await,
        Vec::from_iter(1..=300)
    );
}

/// Calls a function when its connection drops it.
struct Watched<R>(R, Box<dyn FnMut() + Send>);

impl<R: AsyncRead + Unpin> AsyncRead for Watched<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl<R> Drop for Watched<R> {
    fn drop(&mut self) {
        self.1();
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_on_a_closing_connection_fails_with_the_close_reason() {
    let (ours, theirs) = tokio::io::duplex(64 * 1024);
    let mut broker = JoinSet::new();
    broker.spawn(serve(theirs, |_| None));
    let established = Arc::new(OnceLock::<Connection>::new());
    let (asked, mut answers) = tokio::sync::mpsc::channel(1);
    let connection = Arc::clone(&established);
    let ask = move || {
        let connection = connection.get().unwrap();
        let answer = connection.enqueue(&ListOffsetsRequest::default(), SECOND);
        assert!(asked.try_send(answer).is_ok());
    };
    let (read, write) = tokio::io::split(ours);
    let stream = tokio::io::join(Watched(read, Box::new(ask)), write);
    let options = ConnectionOptions::default();
    let tasks = TaskTracker::new();
    let connection = Connection::establish(stream, "test", options, &tasks, REAL_TIMEOUT).await;
    established.set(connection.unwrap()).unwrap();
    broker.abort_all();
    let error = answers.recv().await.unwrap().await.unwrap_err();
    assert!(
        matches!(&error, RequestError::Lost { reason, .. } if matches!(**reason, LostReason::ClosedByPeer)),
        "{error:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_request_timeout_closes_the_connection_and_fails_all_pending_requests() {
    let (connection, _broker) = connected(|_| None).await;
    let started = Instant::now();
    let long = connection.enqueue(&ListOffsetsRequest::default(), 60 * SECOND);
    let short = connection.enqueue(&DescribeClusterRequest::default(), 3 * SECOND);
    let (long, short) = tokio::join!(long, short);
    assert_eq!(started.elapsed().as_secs(), 3);
    let long = long.unwrap_err();
    let short = short.unwrap_err();
    assert!(matches!(short, RequestError::TimedOut { after, .. } if after == 3 * SECOND));
    assert!(
        matches!(&long, RequestError::Lost { reason, .. } if matches!(**reason, LostReason::TimedOut { .. })),
        "{long:?}"
    );
    assert!(long.outcome_unknown() && short.outcome_unknown());
    let later = connection
        .call(&ListOffsetsRequest::default(), SECOND)
        .await
        .unwrap_err();
    assert!(matches!(later, RequestError::NotSent { .. }) && !later.outcome_unknown());
    assert!(!connection.is_usable());
}

#[tokio::test(start_paused = true)]
async fn dropping_a_pending_request_leaves_the_connection_usable() {
    let (connection, _broker) = connected(|asked| {
        asked
            .is::<ListOffsetsRequest>()
            .then(|| asked.answer::<ListOffsetsRequest>(&offsets_answer(0)))
    })
    .await;
    for _ in 0..3 {
        drop(connection.enqueue(&ListOffsetsRequest::default(), SECOND));
        connection
            .call(&ListOffsetsRequest::default(), SECOND)
            .await
            .unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_response_with_an_unknown_correlation_id_closes_the_connection() {
    let (connection, _broker) = connected(|asked| {
        (!asked.is::<ApiVersionsRequest>())
            .then(|| Reply::Bytes(Bytes::from_static(&[0, 0, 0, 4, 0, 0, 0, 99])))
    })
    .await;
    let error = connection
        .call(&ListOffsetsRequest::default(), SECOND)
        .await
        .unwrap_err();
    assert!(
        matches!(&error, RequestError::Lost { reason, .. } if matches!(**reason, LostReason::Unexpected { answered: 99, expected: Some(1) })),
        "{error:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_unsupported_api_versions_request_is_retried_on_the_same_connection() {
    let range = |max_version| {
        ApiVersionsResponse::default()
            .with_error_code(ErrorCode::UNSUPPORTED_VERSION.0)
            .with_api_keys(vec![
                ApiVersion::default()
                    .with_api_key(18)
                    .with_min_version(0)
                    .with_max_version(max_version),
            ])
    };
    for (with_range, asked_versions) in [(Some(3), vec![4, 3]), (None, vec![4, 0])] {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let versions = Arc::clone(&seen);
        let (connection, _broker) = connected(move |asked| {
            let mut seen = versions.lock().unwrap();
            if asked.is::<ApiVersionsRequest>() {
                seen.push(asked.header.version);
            }
            (seen.len() == 1).then(|| match with_range {
                None => asked.answer_raw(&[0, 35]),
                Some(max) => {
                    let mut body = vec![0, 35];
                    body.extend_from_slice(&[0, 0, 0, 1, 0, 18, 0, 0, 0, max]);
                    assert_eq!(range(i16::from(max)).api_keys.len(), 1);
                    asked.answer_raw(&body)
                }
            })
        })
        .await;
        assert_eq!(*seen.lock().unwrap(), asked_versions);
        assert_eq!(connection.version_of::<FetchRequest>(), Ok(18));
    }
}

#[tokio::test(start_paused = true)]
async fn an_api_without_a_common_version_is_an_error_with_both_ranges() {
    let (connection, _broker) = connected(|asked| {
        let api_keys = vec![
            ApiVersion::default()
                .with_api_key(1)
                .with_min_version(19)
                .with_max_version(21),
            ApiVersion::default()
                .with_api_key(0)
                .with_min_version(0)
                .with_max_version(11),
        ];
        let answer = ApiVersionsResponse::default().with_api_keys(api_keys);
        Some(asked.answer::<ApiVersionsRequest>(&answer))
    })
    .await;
    assert_eq!(connection.version_of::<ProduceRequest>(), Ok(11));
    let fetch = connection.version_of::<FetchRequest>().unwrap_err();
    assert_eq!(
        fetch.to_string(),
        "Fetch: truemirror supports versions 12 to 18, the broker 19 to 21"
    );
    let offsets = connection
        .call(&ListOffsetsRequest::default(), SECOND)
        .await
        .unwrap_err();
    assert_eq!(
        offsets.to_string(),
        "ListOffsets: truemirror supports versions 6 to 6, the broker does not support this API"
    );
}

#[tokio::test(start_paused = true)]
async fn bogus_frame_lengths_close_the_connection_without_a_large_allocation() {
    for (length, refused_at_once) in [(-1_i32, true), (i32::MAX, true), (9_999_999, false)] {
        let (connection, _broker) = connected(move |asked| {
            (!asked.is::<ApiVersionsRequest>())
                .then(|| Reply::Bytes(Bytes::copy_from_slice(&length.to_be_bytes())))
        })
        .await;
        let error = connection
            .call(&ListOffsetsRequest::default(), SECOND)
            .await
            .unwrap_err();
        let at_once = matches!(&error, RequestError::Lost { reason, .. } if matches!(**reason, LostReason::Length(_)));
        assert_eq!(at_once, refused_at_once, "{error:?}");
        assert!(at_once || matches!(error, RequestError::TimedOut { .. }));
    }
}

#[tokio::test(start_paused = true)]
async fn an_undecodable_response_fails_only_its_own_request() {
    let answers = AtomicUsize::new(0);
    let (connection, _broker) = connected(move |asked| {
        if asked.is::<ApiVersionsRequest>() {
            return None;
        }
        // Header tags, throttle time, then a topic count of 2^32 - 2.
        let hostile = [0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff, 0x0f];
        Some(match answers.fetch_add(1, Ordering::SeqCst) {
            0 => asked.answer_raw(&hostile),
            1 => asked.answer_raw(&[0, 0, 0, 0, 0, 0, 0]),
            _ => asked.answer::<ListOffsetsRequest>(&offsets_answer(0)),
        })
    })
    .await;
    for null_array in [false, true] {
        let error = connection
            .call(&ListOffsetsRequest::default(), SECOND)
            .await
            .unwrap_err();
        assert!(
            matches!(error, RequestError::Decode { version: 6, .. }),
            "{null_array}: {error:?}"
        );
        assert!(error.outcome_unknown());
    }
    connection
        .call(&ListOffsetsRequest::default(), SECOND)
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn null_empty_and_large_record_sets_are_received_unchanged() {
    let sent = [
        None,
        Some(Bytes::new()),
        Some(Bytes::from(vec![7; 3_000_000])),
    ];
    let partitions: Vec<_> = sent
        .iter()
        .map(|records| PartitionData {
            records: records.clone(),
            ..Default::default()
        })
        .collect();
    let response = FetchResponse {
        responses: vec![FetchableTopicResponse {
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    };
    let (connection, _broker) = connected(move |asked| {
        asked
            .is::<FetchRequest>()
            .then(|| asked.answer::<FetchRequest>(&response))
    })
    .await;
    let answer = connection
        .enqueue_expecting(&FetchRequest::default(), SECOND, 1000)
        .await;
    let partitions = answer.unwrap().responses.remove(0).partitions;
    let got: Vec<_> = partitions
        .into_iter()
        .map(|partition| partition.records)
        .collect();
    assert_eq!(got, sent);
}

#[tokio::test(start_paused = true)]
async fn throttling_delays_the_next_request_without_causing_a_timeout() {
    let times = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&times);
    let (connection, _broker) = connected(move |asked| {
        asked.is::<ListOffsetsRequest>().then(|| {
            let mut seen = seen.lock().unwrap();
            seen.push(Instant::now());
            asked.answer::<ListOffsetsRequest>(&offsets_answer(if seen.len() == 1 {
                90_000
            } else {
                0
            }))
        })
    })
    .await;
    connection
        .call(&ListOffsetsRequest::default(), SECOND)
        .await
        .unwrap();
    assert!(connection.throttled_until().is_some());
    connection
        .call(&ListOffsetsRequest::default(), SECOND)
        .await
        .unwrap();
    let times = times.lock().unwrap().clone();
    assert!(times[1] - times[0] >= 90 * SECOND);
    assert_eq!(connection.throttling().count, 1);
    assert_eq!(connection.throttling().total, 90 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn an_idle_close_is_harmless_but_a_close_in_flight_is_an_unknown_outcome() {
    let (connection, broker) =
        connected(|asked| (!asked.is::<ApiVersionsRequest>()).then_some(Reply::Close)).await;
    let error = connection
        .call(&ListOffsetsRequest::default(), SECOND)
        .await
        .unwrap_err();
    assert!(error.outcome_unknown() && error.connection_lost());
    drop(broker);

    let (connection, broker) = connected(|_| None).await;
    drop(broker);
    while connection.is_usable() {
        tokio::task::yield_now().await;
    }
    assert!(matches!(
        *connection.lost_reason().unwrap(),
        LostReason::ClosedByPeer
    ));
}

#[tokio::test(start_paused = true)]
async fn a_produce_request_with_acks_0_is_not_sent() {
    let (connection, _broker) = connected(|_| None).await;
    let error = connection
        .enqueue_produce(&ProduceRequest::default(), SECOND)
        .await;
    assert!(matches!(error, Err(RequestError::NoAnswerAsked)));
}

#[tokio::test]
async fn dropping_the_last_handle_closes_the_connection() {
    let (connection, mut broker) = connected(|_| None).await;
    drop(connection.clone());
    assert!(connection.is_usable());
    drop(connection);
    // The broker's loop ends when our side is gone.
    tokio::time::timeout(HANG, broker.join_next())
        .await
        .unwrap();
}

fn options(bootstrap: &[SocketAddr]) -> ClusterOptions {
    let servers = bootstrap.iter().map(ToString::to_string).collect();
    ClusterOptions {
        request_timeout: REAL_TIMEOUT,
        connect_timeout: REAL_TIMEOUT,
        ..ClusterOptions::new(Side::Source, servers)
    }
}

/// A broker whose Metadata is whatever the test last put there.
async fn scripted(response: &Arc<Mutex<MetadataResponse>>) -> FakeBroker {
    let response = Arc::clone(response);
    let script: Script = Box::new(move |asked| {
        if asked.is::<ListOffsetsRequest>() {
            return Some(asked.answer::<ListOffsetsRequest>(&offsets_answer(0)));
        }
        answer_metadata(asked, &response.lock().unwrap())
    });
    FakeBroker::start(script).await
}

/// A cluster whose broker 1 responds and whose broker 2 does not.
async fn half_unresponsive(deadline: Duration) -> (Cluster, [FakeBroker; 2]) {
    let answer = Arc::new(Mutex::new(MetadataResponse::default()));
    let well = scripted(&answer).await;
    let mute = FakeBroker::start(Box::new(|_| Some(Reply::NoResponse))).await;
    *answer.lock().unwrap() = metadata("c", &[(1, well.address), (2, mute.address)], "t", &[1, 2]);
    let cluster = Cluster::new(ClusterOptions {
        request_timeout: deadline,
        connect_timeout: deadline,
        ..options(&[well.address])
    })
    .unwrap();
    cluster.refresh(Topics::All).await.unwrap();
    assert_eq!(
        cluster.leader(&TopicPartition::new("t", 1)).unwrap().0,
        BrokerId(2)
    );
    (cluster, [well, mute])
}

#[tokio::test]
async fn callers_of_an_unresponsive_broker_share_one_connection_attempt() {
    let (cluster, [_well, mute]) = half_unresponsive(REAL_TIMEOUT).await;
    let started = Instant::now();
    let connect = || cluster.broker(BrokerId(2), Lane::Produce(0));
    let (a, b) = tokio::join!(connect(), connect());
    assert!(matches!(a, Err(ConnectError::Setup { .. })), "{a:?}");
    assert!(b.is_err());
    assert!(started.elapsed() >= REAL_TIMEOUT, "{:?}", started.elapsed());
    assert_eq!(mute.connections(), 1, "one attempt for both callers");
    cluster.close().await;
}

#[tokio::test]
async fn an_unresponsive_broker_delays_no_request_to_another_broker() {
    let (cluster, _brokers) = half_unresponsive(2 * HANG).await;
    let well_calls = async {
        let connection = cluster.broker(BrokerId(1), Lane::Produce(0)).await.unwrap();
        for _ in 0..20 {
            connection
                .call(&ListOffsetsRequest::default(), HANG)
                .await
                .unwrap();
        }
    };
    tokio::select! {
        biased;
        mute = cluster.broker(BrokerId(2), Lane::Produce(0)) => panic!("{mute:?}"),
        well = tokio::time::timeout(HANG, well_calls) => well.unwrap(),
    }
}

#[tokio::test]
async fn a_broken_connection_is_replaced_at_the_next_use() {
    let answer = Arc::new(Mutex::new(MetadataResponse::default()));
    let broker = scripted(&answer).await;
    *answer.lock().unwrap() = metadata("c", &[(1, broker.address)], "t", &[1]);
    let cluster = Cluster::new(options(&[broker.address])).unwrap();
    cluster.refresh(Topics::All).await.unwrap();
    let first = cluster.broker(BrokerId(1), Lane::Control).await.unwrap();
    let again = cluster.broker(BrokerId(1), Lane::Control).await.unwrap();
    assert!(first.same_as(&again));
    first.close();
    let second = cluster.broker(BrokerId(1), Lane::Control).await.unwrap();
    assert!(!first.same_as(&second));
    let other_lane = cluster.broker(BrokerId(1), Lane::Fetch(0)).await.unwrap();
    assert!(!second.same_as(&other_lane));
    let unknown = cluster.broker(BrokerId(9), Lane::Control).await;
    assert!(matches!(unknown, Err(ConnectError::UnknownBroker { .. })));
}

#[tokio::test]
async fn a_lost_fetch_session_is_retried_with_a_full_fetch() {
    let answer = Arc::new(Mutex::new(MetadataResponse::default()));
    let brokers = Arc::clone(&answer);
    let requests = AtomicUsize::new(0);
    let broker = FakeBroker::start(Box::new(move |asked| {
        if !asked.is::<FetchRequest>() {
            return answer_metadata(asked, &brokers.lock().unwrap());
        }
        let session_id = asked.body::<FetchRequest>().session_id;
        let number = requests.fetch_add(1, Ordering::SeqCst);
        let answered = FetchableTopicResponse {
            topic: "t".into(),
            partitions: vec![PartitionData::default()],
            ..Default::default()
        };
        let response = match (number, session_id) {
            (0, 0) | (2, 0) => FetchResponse {
                session_id: 7,
                responses: vec![answered],
                ..Default::default()
            },
            _ => FetchResponse {
                error_code: ErrorCode::FETCH_SESSION_ID_NOT_FOUND,
                ..Default::default()
            },
        };
        Some(asked.answer::<FetchRequest>(&response))
    }))
    .await;
    *answer.lock().unwrap() = metadata("c", &[(1, broker.address)], "t", &[1]);
    let cluster = Cluster::new(options(&[broker.address])).unwrap();
    cluster.refresh(Topics::All).await.unwrap();
    let wanted = Wanted {
        partition: TopicPartition::new("t", 0),
        topic_id: TopicId::default(),
        fetch_offset: 5,
        current_leader_epoch: LeaderEpoch(1),
        last_fetched_epoch: LeaderEpoch(1),
        partition_max_bytes: 1000,
    };
    let limits = FetchLimits {
        max_wait_ms: 0,
        min_bytes: 0,
        max_bytes: 1000,
        read_committed: true,
    };
    let mut fetcher = Fetcher::default();
    let mut answers = Vec::new();
    for _ in 0..3 {
        let cluster = cluster.clone();
        let wanted = vec![wanted.clone()];
        let lane = Lane::Fetch(0);
        let asked = fetcher.fetch(cluster, BrokerId(1), lane, wanted, limits, REAL_TIMEOUT);
        let (back, outcome) = asked.await;
        fetcher = back;
        answers.push(outcome.map(|outcome| outcome.partitions.len()));
    }
    // The second fetch recovers with a full request. The third fails, because its full request is
    // rejected too.
    assert!(
        matches!(&*answers, [Ok(1), Ok(1), Err(FetchError::Refused { .. })]),
        "{answers:?}"
    );
}

#[tokio::test]
async fn a_new_address_of_a_broker_replaces_the_old_connection() {
    let answer = Arc::new(Mutex::new(MetadataResponse::default()));
    let old = scripted(&answer).await;
    let new = scripted(&answer).await;
    *answer.lock().unwrap() = metadata("c", &[(1, old.address)], "t", &[1]);
    let cluster = Cluster::new(options(&[old.address])).unwrap();
    cluster.refresh(Topics::All).await.unwrap();
    let before = cluster.broker(BrokerId(1), Lane::Produce(0)).await.unwrap();
    *answer.lock().unwrap() = metadata("c", &[(1, new.address)], "t", &[1]);
    cluster.refresh(Topics::All).await.unwrap();
    assert!(!before.is_usable());
    let after = cluster.broker(BrokerId(1), Lane::Produce(0)).await.unwrap();
    assert_eq!(after.peer(), new.address.to_string());
}

#[tokio::test]
async fn a_different_cluster_id_at_a_known_address_is_rejected() {
    let answer = Arc::new(Mutex::new(MetadataResponse::default()));
    let broker = scripted(&answer).await;
    *answer.lock().unwrap() = metadata("first", &[(1, broker.address)], "t", &[1]);
    let cluster = Cluster::new(options(&[broker.address])).unwrap();
    cluster.refresh(Topics::All).await.unwrap();
    let before = cluster.leaders();
    *answer.lock().unwrap() = metadata("second", &[(7, broker.address)], "u", &[7]);
    let error = cluster.refresh(Topics::All).await.unwrap_err();
    match error {
        ClusterError::AnotherCluster {
            expected,
            found,
            address,
            ..
        } => {
            assert_eq!((&*expected, &*found), ("first", "second"));
            assert_eq!(*address, broker.address.to_string());
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(cluster.leaders(), before);
}

#[tokio::test]
async fn a_different_cluster_id_at_an_advertised_address_is_rejected() {
    let theirs = Arc::new(Mutex::new(metadata("second", &[], "t", &[])));
    let stranger = scripted(&theirs).await;
    let ours = metadata("first", &[(1, stranger.address)], "t", &[1]);
    let bootstrap = scripted(&Arc::new(Mutex::new(ours))).await;
    let cluster = Cluster::new(options(&[bootstrap.address])).unwrap();
    cluster.refresh(Topics::All).await.unwrap();
    let found = cluster.broker(BrokerId(1), Lane::Control).await;
    let is_refused = matches!(found, Err(ConnectError::AnotherCluster { .. }));
    assert!(is_refused, "{found:?}");
}

#[tokio::test]
async fn an_address_that_drops_packets_does_not_keep_a_name_from_being_reached() {
    // Linux drops the connection attempts to a listener whose queue is full.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let full = socket.listen(0).unwrap();
    let dark = full.local_addr().unwrap();
    let _queued = tokio::net::TcpStream::connect(dark).await.unwrap();

    let broker = scripted(&Arc::default()).await;
    let well = broker.address;
    let mut connector = TcpConnector::new(Duration::from_secs(3_600), None);
    connector.resolve = Arc::new(move |_, _| Box::pin(async move { Ok(vec![dark, well]) }));

    let address = "kafka.example:9092".parse().unwrap();
    let connecting = connector.connect(&address, Closing::Graceful);
    let connected = tokio::time::timeout(REAL_TIMEOUT, connecting).await;
    assert!(matches!(connected, Ok(Ok(_))));
}

#[tokio::test]
async fn the_bootstrap_name_is_resolved_again_when_all_known_brokers_are_unreachable() {
    let answer = Arc::new(Mutex::new(MetadataResponse::default()));
    let old = scripted(&answer).await;
    *answer.lock().unwrap() = metadata("c", &[(1, old.address)], "t", &[1]);
    let target = Arc::new(Mutex::new(old.address));
    let resolved = Arc::clone(&target);
    let mut connector = TcpConnector::new(REAL_TIMEOUT, Some(64 * 1024));
    connector.resolve = Arc::new(move |host, port| {
        let at = match host.parse::<IpAddr>() {
            Ok(ip) => SocketAddr::new(ip, port),
            Err(_) => *resolved.lock().unwrap(),
        };
        // Put a dead address first, to check that all addresses of a name are tried.
        let dead = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        Box::pin(async move { Ok(vec![dead, at]) })
    });
    let options = ClusterOptions {
        bootstrap_servers: vec!["kafka.example:9092".to_owned()],
        ..options(&[])
    };
    let cluster = Cluster::with_connector(options, Arc::new(connector)).unwrap();
    cluster.refresh(Topics::All).await.unwrap();
    cluster.broker(BrokerId(1), Lane::Control).await.unwrap();
    drop(old);
    let new = scripted(&answer).await;
    *answer.lock().unwrap() = metadata("c", &[(1, new.address)], "t", &[1]);
    *target.lock().unwrap() = new.address;
    let found = cluster.refresh(Topics::All).await.unwrap();
    assert_eq!(
        found.brokers[&BrokerId(1)].address.to_string(),
        new.address.to_string()
    );
}

#[tokio::test]
async fn a_metadata_refresh_covers_the_tracked_topics_and_notifies_watchers() {
    let answer = Arc::new(Mutex::new(MetadataResponse::default()));
    let broker = scripted(&answer).await;
    *answer.lock().unwrap() = metadata("c", &[(1, broker.address)], "t", &[1]);
    let cluster = Cluster::new(options(&[broker.address])).unwrap();
    let mut watch = cluster.watch();
    cluster.set_topics(["t".into()]);
    tokio::time::timeout(HANG, watch.changed())
        .await
        .unwrap()
        .unwrap();
    assert!(
        watch
            .borrow_and_update()
            .leader(&TopicPartition::new("t", 0))
            .is_some()
    );
    let mut moved = metadata("c", &[(1, broker.address)], "t", &[5]);
    moved.topics[0].partitions[0].leader_epoch = 2;
    *answer.lock().unwrap() = moved;
    cluster.request_refresh();
    tokio::time::timeout(HANG, watch.changed())
        .await
        .unwrap()
        .unwrap();
    let leader = cluster.leader(&TopicPartition::new("t", 0)).unwrap();
    assert_eq!((leader.0, leader.1.0), (BrokerId(5), 2));
    cluster.set_topics([]);
    assert!(cluster.leaders().topics.is_empty());
}

/// Fails each attempt with this error, and notes the time of the attempt.
struct Failing(ConnectError, Arc<Mutex<Vec<Instant>>>);

impl Connect for Failing {
    fn connect<'a>(
        &'a self,
        _address: &'a Address,
        _: Closing,
    ) -> BoxFuture<'a, Result<BoxStream, ConnectError>> {
        self.1.lock().unwrap().push(Instant::now());
        Box::pin(async { Err(self.0.clone()) })
    }
}

#[tokio::test(start_paused = true)]
async fn connection_attempts_use_capped_exponential_backoff() {
    let no_address = ConnectError::NoAddress { host: "a".into() };
    assert_pauses_grow(no_address, 2_000).await;
    let refused = ConnectError::Tcp {
        address: "a:1".to_owned(),
        source: Arc::new(std::io::ErrorKind::ConnectionRefused.into()),
    };
    assert_pauses_grow(refused, 250).await;
}

async fn assert_pauses_grow(error: ConnectError, longest_ms: u64) {
    let attempts = Arc::default();
    let connector = Failing(error, Arc::clone(&attempts));
    let options = options(&[SocketAddr::from((Ipv4Addr::LOCALHOST, 1))]);
    let cluster = Cluster::with_connector(options, Arc::new(connector)).unwrap();
    for _ in 0..12 {
        cluster.any(Lane::Control).await.unwrap_err();
    }
    let attempts = attempts.lock().unwrap().clone();
    assert_eq!(attempts.len(), 12);
    for (failures, pair) in attempts.windows(2).enumerate() {
        let full = Duration::from_millis((50 << failures).min(longest_ms));
        let pause = pair[1] - pair[0];
        // Timers tick in whole milliseconds.
        assert!(
            pause >= full / 2 && pause <= full + Duration::from_millis(2),
            "{failures}: {pause:?}"
        );
    }
}

#[tokio::test]
async fn the_error_for_an_unreachable_cluster_includes_the_last_failure() {
    let dead = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
    let cluster = Cluster::new(options(&[dead])).unwrap();
    let error = cluster
        .refresh(Topics::Named(Vec::new()))
        .await
        .unwrap_err();
    match error {
        ClusterError::Connect {
            source:
                ConnectError::Nobody {
                    tried: 1,
                    last: Some(last),
                },
            ..
        } => {
            assert!(matches!(*last, ConnectError::Tcp { .. }), "{last:?}");
        }
        other => panic!("{other:?}"),
    }
    assert!(Cluster::new(ClusterOptions::new(Side::Source, vec!["nonsense".into()])).is_err());
}

#[tokio::test]
async fn a_starting_broker_that_lists_no_topics_is_not_mistaken_for_a_deletion() {
    let answer = Arc::new(Mutex::new(MetadataResponse::default()));
    let broker = scripted(&answer).await;
    let with_topic = |name| metadata("c", &[(1, broker.address)], name, &[1]);
    *answer.lock().unwrap() = with_topic("t");
    let cluster = Cluster::new(options(&[broker.address])).unwrap();
    cluster.refresh(Topics::All).await.unwrap();

    let mut starting = with_topic("t");
    starting.topics[0].error_code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0;
    starting.topics[0].partitions.clear();
    *answer.lock().unwrap() = starting;
    for topics in [Topics::All, Topics::Named(vec!["t".into()]), Topics::All] {
        let error = cluster.refresh(topics).await.unwrap_err();
        assert!(
            error.to_string().contains("lists none of its topics"),
            "{error}"
        );
    }
    assert!(cluster.leader(&TopicPartition::new("t", 0)).is_some());

    *answer.lock().unwrap() = with_topic("other");
    let listing = cluster.refresh(Topics::All).await.unwrap();
    assert_eq!(listing.id_of("t"), None);
}

#[tokio::test]
async fn a_copy_gets_the_sources_replication_factor_capped_by_the_broker_count() {
    const DEFAULT_FACTOR: i16 = 2;
    const REGISTERED_BROKERS: i16 = 4;
    let broker = FakeBroker::start(Box::new(|asked| {
        let request: CreateTopicsRequest =
            asked.is::<CreateTopicsRequest>().then(|| asked.body())?;
        let topic = &request.topics[0];
        let result = CreatableTopicResult::default().with_name(topic.name.clone());
        let result = match topic.replication_factor {
            BROKER_DEFAULT => result.with_replication_factor(DEFAULT_FACTOR),
            factor if factor <= REGISTERED_BROKERS => result.with_replication_factor(factor),
            _ => result.with_error_code(ErrorCode::INVALID_REPLICATION_FACTOR.0),
        };
        let response = CreateTopicsResponse::default().with_topics(vec![result]);
        Some(asked.answer::<CreateTopicsRequest>(&response))
    }))
    .await;
    let cluster = Cluster::new(options(&[broker.address])).unwrap();
    let controller = cluster.any(Lane::Control).await.unwrap();

    for (original, expected) in [(1, BROKER_DEFAULT), (2, BROKER_DEFAULT), (3, 3), (6, 4)] {
        let replication = Replication {
            configured: BROKER_DEFAULT,
            original,
            replaced: 0,
        };
        let chosen =
            choose_replication_factor(&cluster, &controller, &"t".into(), replication).await;
        assert_eq!(chosen, expected, "{original} replicas");
    }
}

#[tokio::test]
async fn metadata_requests_never_allow_auto_topic_creation() {
    let asked_for = Arc::new(Mutex::new(None));
    let seen = Arc::clone(&asked_for);
    let broker = FakeBroker::start(Box::new(move |asked| {
        let request: MetadataRequest = asked.is::<MetadataRequest>().then(|| asked.body())?;
        *seen.lock().unwrap() = Some(request);
        answer_metadata(asked, &MetadataResponse::default())
    }))
    .await;
    let cluster = Cluster::new(options(&[broker.address])).unwrap();
    cluster
        .refresh(Topics::Named(vec!["t".into()]))
        .await
        .unwrap();
    let request = asked_for.lock().unwrap().take().unwrap();
    assert!(!request.allow_auto_topic_creation);
    let topics = request.topics.unwrap();
    assert_eq!(topics[0].name.as_ref().unwrap().as_str(), "t");
}

/// Acts as the leader of the empty partition 0 of topic "t". It denies the first batch, and accepts
/// the second.
fn refusing_once(asked: &Asked, refused: &mut bool) -> Option<Reply> {
    if asked.is::<ListOffsetsRequest>() {
        let partition = ListOffsetsPartitionResponse {
            offset: 0,
            ..Default::default()
        };
        let topics = vec![ListOffsetsTopicResponse {
            name: "t".into(),
            partitions: vec![partition],
        }];
        return Some(asked.answer::<ListOffsetsRequest>(&ListOffsetsResponse {
            topics,
            ..Default::default()
        }));
    }
    if asked.is::<OffsetForLeaderEpochRequest>() {
        let end = EpochEndOffset::default()
            .with_leader_epoch(1)
            .with_end_offset(0);
        let topic = OffsetForLeaderTopicResult::default()
            .with_topic(text("t"))
            .with_partitions(vec![end]);
        let response = OffsetForLeaderEpochResponse::default().with_topics(vec![topic]);
        return Some(asked.answer::<OffsetForLeaderEpochRequest>(&response));
    }
    if asked.is::<DescribeProducersRequest>() {
        let topic = TopicResponse::default()
            .with_name(text("t"))
            .with_partitions(vec![PartitionResponse::default()]);
        let response = DescribeProducersResponse::default().with_topics(vec![topic]);
        return Some(asked.answer::<DescribeProducersRequest>(&response));
    }
    asked.is::<ProduceRequest>().then(|| {
        let error_code = if std::mem::replace(refused, true) {
            ErrorCode::NONE
        } else {
            ErrorCode::TOPIC_AUTHORIZATION_FAILED
        };
        let partition = PartitionProduceResponse {
            error_code,
            ..Default::default()
        };
        asked.answer::<ProduceRequest>(&ProduceResponse {
            responses: vec![TopicProduceResponse {
                partition_responses: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        })
    })
}

#[tokio::test]
async fn a_denied_append_succeeds_when_it_is_retried_with_permission() {
    let answer = Arc::new(Mutex::new(MetadataResponse::default()));
    let known = Arc::clone(&answer);
    let mut refused = false;
    let broker = FakeBroker::start(Box::new(move |asked| {
        refusing_once(asked, &mut refused)
            .or_else(|| answer_metadata(asked, &known.lock().unwrap()))
    }))
    .await;
    *answer.lock().unwrap() = metadata("c", &[(1, broker.address)], "t", &[1]);
    let cluster = Cluster::new(options(&[broker.address])).unwrap();
    cluster.set_topics(["t".into()]);
    let partition = TopicPartition::new("t", 0);
    let config = AppendConfig::new(producer_id("test", &partition, 0));
    let id = TopicId::default();
    let mut log = LogAppender::new(cluster, partition, id, config, REAL_TIMEOUT, || 0);
    let mut outcomes = Vec::new();
    while outcomes.len() < 2 {
        match log.settle().await {
            Standing::Compare { log_end_offset: 0 } => log.compared(Comparison::Equal),
            Standing::Ready { cursor: 0 } => {
                let record = Record {
                    offset: 0,
                    timestamp: 0,
                    key: None,
                    value: None,
                    headers: Vec::new(),
                };
                outcomes.push(log.append(vec![record]).await);
            }
            other => panic!("{other:?} after {outcomes:?}"),
        }
    }
    let code = ErrorCode::TOPIC_AUTHORIZATION_FAILED.0;
    assert!(
        matches!(
            &*outcomes,
            [
                Appended::Failed(AppendFailure::Refused { offset: 0, code: found }),
                Appended::Yes { base_offset: 0 }
            ] if *found == code
        ),
        "{outcomes:?}"
    );
}
