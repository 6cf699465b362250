//! Tests `VisibleReader`, which reads the records that a consumer would see, against fake brokers
//! that return errors, corrupt or partial batches, and empty responses.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::types::{Codec, TopicId, TopicPartition};
use truemirror_kafka::cluster::{Cluster, ClusterOptions, Lane, Topics};
use truemirror_kafka::records::isolation::IsolationLevel;
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::prefetch::prefetch;
use truemirror_kafka::records::read_error::ReadError;
use truemirror_kafka::records::reader::{ReadOptions, VisibleReader};
use truemirror_wire::api::fetch::{
    FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use truemirror_wire::encode::{BatchOptions, encode_batch};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::records::Record;

use crate::support::fake_broker::{Asked, FakeBroker, Reply, answer_metadata, metadata};

const ID: TopicId = TopicId([7; 16]);

/// Ten records from `base_offset` on, in one batch.
fn batch(base_offset: i64) -> Bytes {
    let records: Vec<Record> = (base_offset..base_offset + 10)
        .map(|offset| Record {
            offset,
            timestamp: 1,
            key: None,
            value: Some(Bytes::from_static(b"value")),
            headers: Vec::new(),
        })
        .collect();
    encode_batch(&records, base_offset, &BatchOptions::plain(Codec::None)).unwrap()
}

fn damaged(mut batch: BytesMut) -> Bytes {
    *batch.last_mut().unwrap() ^= 1;
    batch.freeze()
}

/// A broker's response to one Fetch.
#[derive(Clone, Debug)]
enum ScriptedResponse {
    /// These bytes, with the watermark.
    Records(Bytes, i64),
    Error(ErrorCode),
    /// A response without any partition, which a broker sends when it throttles.
    Nothing,
    Closes,
}

fn answer(asked: &Asked, said: ScriptedResponse) -> Reply {
    let mut data = PartitionData::default();
    match said {
        ScriptedResponse::Records(records, watermark) => {
            data.records = Some(records);
            data.high_watermark = watermark;
            data.last_stable_offset = watermark;
        }
        ScriptedResponse::Error(code) => data.error_code = code,
        ScriptedResponse::Nothing => {
            return asked.answer::<FetchRequest>(&FetchResponse::default());
        }
        ScriptedResponse::Closes => return Reply::Close,
    }
    let response = FetchResponse {
        responses: vec![FetchableTopicResponse {
            topic_id: ID,
            partitions: vec![data],
            ..Default::default()
        }],
        ..Default::default()
    };
    asked.answer::<FetchRequest>(&response)
}

/// Reads 0 to 20 from brokers that send these responses in order. The broker that gets the first
/// request leads until the script has NOT_LEADER_OR_FOLLOWER. Then the other broker leads.
async fn read(
    script: Vec<ScriptedResponse>,
    topic_id: TopicId,
) -> (Result<Vec<i64>, ReadError>, Vec<String>) {
    let log = Arc::new(Mutex::new(Vec::new()));
    let script = Arc::new(Mutex::new(script.into_iter()));
    let leader = Arc::new(Mutex::new(1));
    let addresses = Arc::new(Mutex::new(Vec::new()));
    let mut brokers = Vec::new();
    for id in [1, 2] {
        let log = Arc::clone(&log);
        let script = Arc::clone(&script);
        let leader = Arc::clone(&leader);
        let addresses = Arc::clone(&addresses);
        let known = Arc::clone(&addresses);
        let broker = FakeBroker::start(Box::new(move |asked| {
            if asked.is::<FetchRequest>() {
                let request: FetchRequest = asked.body();
                let partition = &request.topics[0].partitions[0];
                let line = format!(
                    "{id}: {} {}",
                    partition.fetch_offset, partition.partition_max_bytes
                );
                log.lock().unwrap().push(line);
                let said = script.lock().unwrap().next()?;
                if matches!(
                    said,
                    ScriptedResponse::Error(ErrorCode::NOT_LEADER_OR_FOLLOWER)
                ) {
                    *leader.lock().unwrap() = 3 - id;
                }
                return Some(answer(asked, said));
            }
            let brokers: Vec<_> = (1..).zip(known.lock().unwrap().iter().copied()).collect();
            let mut response = metadata("c", &brokers, "t", &[*leader.lock().unwrap()]);
            response.topics[0].topic_id = uuid::Uuid::from_bytes(ID.0);
            answer_metadata(asked, &response)
        }))
        .await;
        addresses.lock().unwrap().push(broker.address);
        brokers.push(broker);
    }
    let servers = vec![brokers[0].address.to_string()];
    let cluster = Cluster::new(ClusterOptions::new(Side::Source, servers)).unwrap();
    let options = ReadOptions {
        fetch_bytes: 1_000,
        patience: Duration::from_secs(5),
        ..ReadOptions::new(Lane::Compare, true)
    };
    let tp = TopicPartition::new("t", 0);
    let mut reader = VisibleReader::new(cluster.clone(), tp, topic_id, 0..20, options);
    let mut offsets = Vec::new();
    let read = loop {
        match reader.next().await {
            Ok(Some(batch)) => offsets.extend(batch.records.iter().map(|record| record.offset)),
            Ok(None) => break Ok(offsets),
            Err(error) => break Err(error),
        }
    };
    cluster.close().await;
    let log = log.lock().unwrap().clone();
    (read, log)
}

#[tokio::test]
async fn transient_fetch_errors_are_retried_without_losing_a_record() {
    let good = |base_offset| ScriptedResponse::Records(batch(base_offset), 20);
    let cut = |length: usize| ScriptedResponse::Records(batch(0).slice(..length), 20);
    let bad = || ScriptedResponse::Records(damaged(BytesMut::from(&batch(10)[..])), 20);
    let two = {
        let mut bytes = BytesMut::from(&batch(0)[..]);
        bytes.extend_from_slice(&damaged(BytesMut::from(&batch(10)[..])));
        ScriptedResponse::Records(bytes.freeze(), 20)
    };
    let size = batch(0).len();
    let all: Vec<i64> = (0..20).collect();
    let empty = |watermark| ScriptedResponse::Records(Bytes::new(), watermark);
    for (what, script, wanted, asked) in [
        (
            "nothing goes wrong",
            vec![good(0), good(10)],
            all.clone(),
            vec!["1: 0 1000", "1: 10 1000"],
        ),
        (
            "the leader moves",
            vec![
                good(0),
                ScriptedResponse::Error(ErrorCode::NOT_LEADER_OR_FOLLOWER),
                good(10),
            ],
            all.clone(),
            vec!["1: 0 1000", "1: 10 1000", "2: 10 1000"],
        ),
        (
            "the connection breaks and the broker throttles",
            vec![
                ScriptedResponse::Closes,
                good(0),
                ScriptedResponse::Nothing,
                ScriptedResponse::Nothing,
                good(10),
            ],
            all.clone(),
            vec![
                "1: 0 1000",
                "1: 0 1000",
                "1: 10 1000",
                "1: 10 1000",
                "1: 10 1000",
            ],
        ),
        (
            "bytes are damaged, behind good ones and alone",
            vec![two, bad(), good(10)],
            all.clone(),
            vec!["1: 0 1000", "1: 10 1000", "1: 10 1000"],
        ),
        (
            "less than a batch comes",
            vec![cut(11), cut(size - 1), good(0), good(10)],
            all.clone(),
            vec!["1: 0 1000", "1: 0 2000", "1: 0 2000", "1: 10 1000"],
        ),
        (
            "a batch behind the range proves a hole, an empty answer does not",
            vec![
                good(0),
                empty(20),
                empty(20),
                ScriptedResponse::Records(batch(30), 40),
            ],
            (0..10).collect(),
            vec!["1: 0 1000", "1: 10 1000", "1: 10 1000", "1: 10 1000"],
        ),
        (
            "a broker whose storage is late",
            vec![empty(20), good(0), empty(20), empty(20), good(10)],
            all.clone(),
            vec![
                "1: 0 1000",
                "1: 0 1000",
                "1: 10 1000",
                "1: 10 1000",
                "1: 10 1000",
            ],
        ),
        (
            "the watermark comes late",
            vec![empty(0), empty(0), good(0), empty(10), good(10)],
            all,
            vec![
                "1: 0 1000",
                "1: 0 1000",
                "1: 0 1000",
                "1: 10 1000",
                "1: 10 1000",
            ],
        ),
    ] {
        let (read, log) = read(script, ID).await;
        assert_eq!(read.unwrap(), wanted, "{what}");
        assert_eq!(log, asked, "{what}");
    }
}

#[tokio::test]
async fn the_reader_gives_up_on_persistent_errors() {
    let bad = || ScriptedResponse::Records(damaged(BytesMut::from(&batch(0)[..])), 20);
    let (found, log) = read(vec![bad(), bad(), bad(), bad()], ID).await;
    assert!(matches!(found, Err(ReadError::Batch { .. })), "{found:?}");
    assert_eq!(log.len(), 4);

    // A broker that gives other offsets than those asked for.
    let old = || ScriptedResponse::Records(batch(0), 20);
    let (found, log) = read(vec![old(), old(), old(), old(), old()], ID).await;
    assert!(
        matches!(found, Err(ReadError::NoProgress { position: 10, .. })),
        "{found:?}"
    );
    assert_eq!(log.len(), 5);

    let denied = ScriptedResponse::Error(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    let (found, log) = read(vec![denied], ID).await;
    assert!(
        matches!(
            found,
            Err(ReadError::Refused {
                code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                ..
            })
        ),
        "{found:?}"
    );
    assert_eq!(log.len(), 1);

    let (found, log) = read(Vec::new(), TopicId([8; 16])).await;
    assert!(
        matches!(found, Err(ReadError::Recreated { .. })),
        "{found:?}"
    );
    assert!(log.is_empty());

    let (found, _) = read(
        vec![ScriptedResponse::Error(ErrorCode::KAFKA_STORAGE_ERROR); 1_000],
        ID,
    )
    .await;
    assert!(
        matches!(found, Err(ReadError::Unavailable { position: 0, .. })),
        "{found:?}"
    );
}

/// Partition 0 has two batches, and partition 1 returns an error at first.
#[tokio::test]
async fn prefetched_batches_save_a_request_only_for_readers_that_begin_at_their_offset() {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let address = Arc::new(Mutex::new(Vec::new()));
    let (logged, known) = (Arc::clone(&requests), Arc::clone(&address));
    let broker = FakeBroker::start(Box::new(move |asked| {
        if !asked.is::<FetchRequest>() {
            let mut response = metadata("c", &known.lock().unwrap(), "t", &[1, 1]);
            response.topics[0].topic_id = uuid::Uuid::from_bytes(ID.0);
            return answer_metadata(asked, &response);
        }

        let request: FetchRequest = asked.body();
        let wanted = &request.topics[0].partitions;
        let positions = wanted.iter().map(|one| (one.partition, one.fetch_offset));
        logged.lock().unwrap().push(Vec::from_iter(positions));

        let partitions = wanted.iter().map(|one| PartitionData {
            partition_index: one.partition,
            error_code: if wanted.len() > 1 && one.partition == 1 {
                ErrorCode::NOT_LEADER_OR_FOLLOWER
            } else {
                ErrorCode::NONE
            },
            records: Some(batch(one.fetch_offset / 10 * 10)),
            high_watermark: 20,
            last_stable_offset: 20,
            ..Default::default()
        });
        Some(asked.answer::<FetchRequest>(&FetchResponse {
            responses: vec![FetchableTopicResponse {
                topic_id: ID,
                partitions: partitions.collect(),
                ..Default::default()
            }],
            ..Default::default()
        }))
    }))
    .await;
    address.lock().unwrap().push((1, broker.address));

    let servers = vec![broker.address.to_string()];
    let cluster = Cluster::new(ClusterOptions::new(Side::Source, servers)).unwrap();
    cluster.refresh(Topics::All).await.unwrap();
    let mut logs = [0, 1]
        .map(|index| BySide::from_fn(|_| Log::new(&cluster, &TopicPartition::new("t", index), ID)));
    let starts = logs.iter_mut().map(|logs| {
        let logs = BySide {
            source: &mut logs.source,
            destination: &mut logs.destination,
        };
        (logs, 0)
    });
    prefetch(starts.collect()).await;

    let sent = || std::mem::take(&mut *requests.lock().unwrap());
    assert_eq!(sent(), [[(0, 0), (1, 0)]; 2]);
    for (index, range, fetches) in [
        (0, 0..10, vec![]),
        (0, 0..20, vec![[(0, 10)]]),
        (0, 5..10, vec![[(0, 5)]]),
        (1, 0..10, vec![[(1, 0)]]),
    ] {
        let mut reader = logs[index]
            .source
            .read(range.clone(), IsolationLevel::ReadCommitted);
        let mut offsets = Vec::new();
        while let Some(batch) = reader.next().await.unwrap() {
            offsets.extend(batch.records.iter().map(|record| record.offset));
        }
        assert_eq!(offsets, Vec::from_iter(range));
        assert_eq!(sent(), fetches);
    }
    cluster.close().await;
}
