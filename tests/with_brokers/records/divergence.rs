//! Tests sources whose log has changed underneath the mirror: restored from a backup, truncated by
//! an unclean election, or misreported in a Fetch response. truemirror must detect this before it
//! appends a wrong record. Also tests other hazards: leader changes without new records, expired
//! producer ids, old message formats and compression bombs.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::{DescribeProducersRequest, FetchRequest, RequestHeader, TopicName};
use kafka_protocol::protocol::{Decodable, HeaderVersion, StrBytes};
use truemirror_domain::types::{Codec, ProducerEpoch, ProducerId};
use truemirror_wire::encode::{BatchOptions, encode_batch};
use truemirror_wire::records::Record;

use crate::support::checker::read_all;
use crate::support::daemon::{Daemon, config};
use crate::support::ends::{ends, wait_for_same_end};
use crate::support::kafka::{ClusterOptions, KafkaCluster, shared_pair, unique};
use crate::support::pairs::{Kind, LentPair, borrow_pair, proxied_pair, three_sources};
use crate::support::process::resident_bytes;
use crate::support::producer::{Producer, ProducerOptions, TestRecord, records};
use crate::support::proxy::{Action, Rule};
use crate::support::raw::{FETCH, on_fetch_answer, produce_raw};
use crate::support::segments::batches;
use crate::support::status::{is_in, reason, wait_failed, wait_mirrored};
use crate::support::steps::{arrives, end_of, produce, start, trim, wait_in};
use crate::support::{client, poll_until};

/// A source behind a proxy, and a destination that forgets producers and looks for old segments as
/// often as it can.
async fn pair() -> LentPair {
    static KIND: Kind<2> = Kind::new(1);
    let destination = ClusterOptions::new("divergence-destination")
        .with("producer.id.expiration.ms", "2000")
        .with("producer.id.expiration.check.interval.ms", "500")
        .with("log.retention.check.interval.ms", "1000");
    borrow_pair(
        &KIND,
        ClusterOptions::new("divergence-source").proxied(),
        destination,
    )
    .await
}

/// The destination's end offset and records, which must not change.
async fn content(destination: &KafkaCluster, topic: &str) -> (i64, Vec<String>) {
    let all = read_all(&destination.direct_bootstrap(), topic, "read_uncommitted").await;
    (end_of(destination, topic).await, all)
}

/// One record, compressed.
fn gzip_batch(record: &TestRecord) -> Vec<u8> {
    let record = Record {
        offset: 0,
        timestamp: 1_700_000_000_000,
        key: record.key.clone().map(Bytes::from),
        value: record.value.clone().map(Bytes::from),
        headers: Vec::new(),
    };
    let batch = encode_batch(&[record], 0, &BatchOptions::plain(Codec::Gzip));
    batch.unwrap().to_vec()
}

/// How many producers the leader of partition 0 knows.
async fn known_producers(leader: SocketAddr, topic: &str) -> Result<usize, String> {
    let topic = TopicRequest::default()
        .with_name(TopicName(StrBytes::from_string(topic.to_owned())))
        .with_partition_indexes(vec![0]);
    let request = DescribeProducersRequest::default().with_topics(vec![topic]);
    let answer = client::call(leader, 0, &request, Duration::from_secs(10)).await?;
    Ok(answer.topics[0].partitions[0].active_producers.len())
}

fn copy(from: &Path, to: &Path) {
    let done = Command::new("cp")
        .arg("-a")
        .arg(from)
        .arg(to)
        .status()
        .unwrap();
    assert!(done.success());
}

// ---- Logs that were replaced

#[tokio::test(flavor = "multi_thread")]
async fn mirroring_waits_while_the_source_log_start_is_below_the_destinations() {
    let (source, destination) = shared_pair().await;
    let topic = unique("again");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 20)).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    daemon.kill();
    // Simulate a source leader that has not yet learned that these records were deleted.
    trim(destination, &topic, 10).await;
    daemon.start_again();
    daemon
        .wait_until("it says what it waits for", |status| {
            reason(status, &topic, 0).contains("the new leader at the source does not know yet")
        })
        .await;
    trim(source, &topic, 10).await;
    produce(source, &topic, 0, &records(2, 5)).await;
    wait_mirrored(&mut daemon, &topic, 0).await;
    arrives(source, destination, &[&topic]).await;
    daemon.assert_no_partition_failed();
}

#[tokio::test(flavor = "multi_thread")]
async fn another_producers_write_is_identified_even_if_delayed_mirror_batches_land_after_it() {
    let (source, destination) = shared_pair().await;
    // (late batches, records in each batch, new records at the source)
    let cases = [(1, 1, 1), (5, 1_100, 6_000)];
    let topics = [unique("ahead"), unique("beyond-the-window")];
    for topic in &topics {
        source.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &records(1, 20)).await;
    }
    let mut daemon = start(source, destination, &[&topics[0], &topics[1]]);
    arrives(source, destination, &[&topics[0], &topics[1]]).await;
    daemon.kill();
    for (topic, (late_batches, size, new_records)) in topics.iter().zip(cases) {
        let last = batches(destination, topic, 0).await.pop().unwrap();
        produce(source, topic, 0, &records(2, new_records)).await;
        produce(destination, topic, 0, &records(9, 1)).await;
        let late = (0..size).map(|offset| Record {
            offset: offset.into(),
            timestamp: last.max_timestamp,
            key: None,
            value: None,
            headers: Vec::new(),
        });
        let late: Vec<Record> = late.collect();
        for number in 0..late_batches {
            let options = BatchOptions {
                producer_id: ProducerId(last.producer_id),
                producer_epoch: ProducerEpoch(last.producer_epoch),
                base_sequence: last.base_sequence + last.count + number * size,
                ..BatchOptions::plain(Codec::Gzip)
            };
            let batch = encode_batch(&late, 0, &options).unwrap().to_vec();
            produce_raw(destination, topic, 0, batch).await.unwrap();
        }
    }
    daemon.start_again();
    for topic in &topics {
        let reason = wait_failed(&mut daemon, topic, 0, &[]).await;
        let writer = "another writer at offset 20: producer id -1 ";
        assert!(reason.contains(writer), "{reason}");
    }
}

// ---- Fetch responses

#[tokio::test(flavor = "multi_thread")]
async fn a_bogus_log_start_offset_in_a_fetch_response_deletes_nothing() {
    let lent = pair().await;
    let topic = unique("topic");
    lent.source.create_topic(&topic, 1, 1, &[]).await;
    produce(lent.source, &topic, 0, &records(1, 10)).await;
    let mut daemon = start(lent.source, lent.destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    let wrong = on_fetch_answer(|answer| {
        for partition in answer
            .responses
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions)
        {
            partition.log_start_offset = 500;
        }
    });
    let rule = Rule::on(FETCH, Action::ReplaceAnswer(wrong)).once();
    produce(lent.source, &topic, 0, &records(2, 1)).await;
    lent.source.proxy().add_and_wait_until_applied(rule).await;
    produce(lent.source, &topic, 0, &records(3, 10)).await;
    arrives(lent.source, lent.destination, &[&topic]).await;
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_fetches_carry_the_last_fetched_epoch() {
    let lent = pair().await;
    let topic = unique("topic");
    lent.source.create_topic(&topic, 1, 1, &[]).await;
    produce(lent.source, &topic, 0, &records(1, 10)).await;
    let mut daemon = start(lent.source, lent.destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    let seen: Arc<Mutex<Vec<(i64, i32)>>> = Arc::default();
    let told = Arc::clone(&seen);
    let watch = move |frame: &[u8]| {
        let version = i16::from_be_bytes([frame[2], frame[3]]);
        let mut rest = Bytes::copy_from_slice(frame);
        RequestHeader::decode(&mut rest, FetchRequest::header_version(version)).unwrap();
        let request = FetchRequest::decode(&mut rest, version).unwrap();
        let asked = request.topics.iter().flat_map(|topic| &topic.partitions);
        told.lock()
            .unwrap()
            .extend(asked.map(|one| (one.fetch_offset, one.last_fetched_epoch)));
        None
    };
    lent.source
        .proxy()
        .add(Rule::on(FETCH, Action::AnswerItself(Arc::new(watch))));
    // An incremental fetch lists only changes, so force a new session with a full request.
    lent.source.proxy().close_connections(None);
    poll_until("a request that names the partition", async || {
        let found = seen
            .lock()
            .unwrap()
            .iter()
            .any(|(offset, epoch)| *offset == 10 && *epoch >= 0);
        if found {
            Ok(())
        } else {
            Err(format!("{:?}", seen.lock().unwrap()))
        }
    })
    .await;
    let all = seen.lock().unwrap().clone();
    // The log comparison fetches earlier offsets without an epoch.
    assert!(
        all.iter()
            .filter(|(offset, _)| *offset == 10)
            .all(|(_, epoch)| *epoch >= 0),
        "{all:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_set_of_an_old_format_stops_its_partition() {
    let lent = pair().await;
    let (topic, good) = (unique("topic"), unique("topic-good"));
    for topic in [&topic, &good] {
        lent.source.create_topic(topic, 1, 1, &[]).await;
        produce(lent.source, topic, 0, &records(1, 5)).await;
    }
    let mut daemon = start(lent.source, lent.destination, &[&topic, &good]);
    for topic in [&topic, &good] {
        wait_mirrored(&mut daemon, topic, 0).await;
    }
    // One message of format 1 (offset, size, CRC, magic, attributes, timestamp, key, value), then
    // the original batches. A fetch from an earlier offset gets the unchanged response.
    let old = on_fetch_answer(|answer| {
        for partition in answer
            .responses
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions)
        {
            if let Some(records) = partition.records.take_if(|records| {
                records.starts_with(&5_i64.to_be_bytes())
                    && records.windows(9).any(|window| window == b"old times")
            }) {
                let mut set = BytesMut::new();
                set.put_i64(5);
                set.put_i32(22);
                set.put_u32(0);
                set.put_i8(1);
                set.put_i8(0);
                set.put_i64(1_700_000_000_000);
                set.put_i32(-1);
                set.put_i32(-1);
                set.put_slice(&records);
                partition.records = Some(set.freeze());
            }
        }
    });
    lent.source
        .proxy()
        .add_and_wait_until_applied(Rule::on(FETCH, Action::ReplaceAnswer(old)))
        .await;
    produce(lent.source, &topic, 0, &[TestRecord::new("k", "old times")]).await;
    produce(lent.source, &good, 0, &records(2, 5)).await;
    wait_failed(&mut daemon, &topic, 0, &["offset 5", "record format 1"]).await;
    assert_eq!(end_of(lent.destination, &topic).await, 5);
    arrives(lent.source, lent.destination, &[&good]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compression_bomb_is_copied_as_is_or_fails_instead_of_being_decompressed() {
    let (source, destination) = shared_pair().await;
    let (topic, stamped) = (unique("topic"), unique("topic-stamped"));
    source.create_topic(&topic, 1, 1, &[]).await;
    source
        .create_topic(
            &stamped,
            1,
            1,
            &[("message.timestamp.type", "LogAppendTime")],
        )
        .await;
    let text = config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[&topic, &stamped],
        "",
    );
    let mut daemon = Daemon::start(&text);
    // 100 MiB of zeros in one record: about a hundred KiB of gzip.
    let bomb = TestRecord {
        value: Some(vec![0; 100 << 20]),
        ..TestRecord::new("bomb", "")
    };
    for topic in [&topic, &stamped] {
        let batch = gzip_batch(&bomb);
        assert!(batch.len() < 1_000_000, "{}", batch.len());
        produce_raw(source, topic, 0, batch).await.unwrap();
        produce(source, topic, 0, &records(1, 5)).await;
    }
    let from = source.direct_bootstrap();
    let to = destination.direct_bootstrap();
    wait_for_same_end(&from, &to, &[&topic]).await;
    wait_mirrored(&mut daemon, &topic, 0).await;
    assert_eq!(end_of(destination, &topic).await, 6);
    wait_failed(&mut daemon, &stamped, 0, &["offset 0", "limits.memory"]).await;
    assert_eq!(end_of(destination, &stamped).await, 0);
    let resident = resident_bytes(daemon.pid().unwrap()).unwrap();
    assert!(resident < 200 << 20, "{resident} bytes");
}

// ---- A destination that expires producers and segments

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_producer_id_on_the_destination_causes_no_duplicates() {
    let lent = pair().await;
    let topic = unique("topic");
    lent.source.create_topic(&topic, 1, 1, &[]).await;
    let producer = Producer::new(
        &lent.source.direct_bootstrap(),
        &ProducerOptions::default().idempotent(),
    )
    .await;
    producer.produce(&topic, 0, &records(1, 5)).await;
    let mut daemon = start(lent.source, lent.destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    // Wait until the broker has expired truemirror's producer id.
    let leader = lent.destination.internal_address(1);
    poll_until("the producer is forgotten", async || {
        let known = known_producers(leader, &topic).await?;
        if known == 0 {
            Ok(())
        } else {
            Err(format!("{known} known"))
        }
    })
    .await;
    producer.produce(&topic, 0, &records(2, 5)).await;
    arrives(lent.source, lent.destination, &[&topic]).await;
    let refused = [("code", "OUT_OF_ORDER_SEQUENCE_NUMBER")];
    assert_eq!(
        daemon
            .metric_sum("truemirror_append_errors_total", &refused)
            .await,
        0.0
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn old_records_survive_the_destinations_retention_and_the_log_start_is_kept() {
    let lent = pair().await;
    let old = unique("topic");
    let late = unique("topic-late");
    for topic in [&old, &late] {
        // The segments roll at once, so that there is something to delete.
        let configs = [("retention.ms", "-1"), ("segment.ms", "1000")];
        lent.source.create_topic(topic, 1, 1, &configs).await;
        let dated: Vec<_> = (0..10)
            .map(|index| TestRecord {
                timestamp: Some(980_000_000_000 + index * 5_000),
                ..TestRecord::new("k", "2001")
            })
            .collect();
        for record in dated {
            produce(lent.source, topic, 0, &[record]).await;
        }
    }
    trim(lent.source, &late, 4).await;
    let mut daemon = start(lent.source, lent.destination, &[&old, &late]);
    for topic in [&old, &late] {
        wait_mirrored(&mut daemon, topic, 0).await;
    }
    // Give the broker time for several retention checks. A check that deletes nothing cannot be
    // observed.
    let scans = Duration::from_secs(4);
    tokio::time::sleep(scans).await;
    arrives(lent.source, lent.destination, &[&old, &late]).await;
    let start = ends(&lent.destination.bootstrap(), &old, "read_committed").await[&0].0;
    assert_eq!(start, 0);
    let status = daemon.status().await.unwrap();
    assert!(is_in(&status, &old, 0, "MIRRORING"));
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_offsets_at_the_source_log_end_are_filled_only_once_a_later_batch_arrives() {
    let lent = pair().await;
    let topic = unique("trailing");
    lent.source.create_topic(&topic, 1, 1, &[]).await;
    produce(lent.source, &topic, 0, &records(1, 10)).await;
    let mut daemon = start(lent.source, lent.destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    // The source's log has no batch at offsets 10 to 14, as after a compaction.
    let cleaned = on_fetch_answer(|answer| {
        for partition in answer
            .responses
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions)
        {
            let Some(records) = &mut partition.records else {
                continue;
            };
            while (10_i64..15).any(|at| records.starts_with(&at.to_be_bytes())) {
                // A batch's length follows its base offset, and counts the bytes after the length
                // field.
                let length = i32::from_be_bytes(records[8..12].try_into().unwrap());
                records.advance((12 + length as usize).min(records.len()));
            }
            partition.records.take_if(|records| records.is_empty());
        }
    });
    lent.source
        .proxy()
        .add_and_wait_until_applied(Rule::on(FETCH, Action::ReplaceAnswer(cleaned)))
        .await;
    let ends_at = async |offset: i64| {
        poll_until("the end of the copy", async || {
            let end = end_of(lent.destination, &topic).await;
            if end == offset {
                Ok(())
            } else {
                Err(end.to_string())
            }
        })
        .await;
    };
    produce(lent.source, &topic, 0, &records(2, 5)).await;
    // An empty response does not prove that an offset has no record.
    daemon
        .wait_until("the missing batch is reported", |status| {
            reason(status, &topic, 0).contains("returns no batch at offset 10")
        })
        .await;
    ends_at(10).await;
    produce(lent.source, &topic, 0, &records(3, 5)).await;
    ends_at(20).await;
    let (end, seen) = content(lent.destination, &topic).await;
    assert_eq!((end, seen.len()), (20, 15));
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
}

/// For `tests/run full`: brokers restart.
mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_source_restored_from_a_backup_is_detected_at_the_first_differing_offset() {
        let lent = proxied_pair().await;
        let source = lent.source;
        let destination = lent.destination;
        let topic = unique("topic");
        source.create_topic(&topic, 1, 1, &[]).await;
        produce(source, &topic, 0, &records(1, 90)).await;
        let mut daemon = start(source, destination, &[&topic]);
        wait_mirrored(&mut daemon, &topic, 0).await;
        source.stop(1).await;
        // Back up only the topic's log. The cluster metadata is not rolled back.
        let log = source.broker_log_dir(1).join(format!("{topic}-0"));
        let kept = source.directory().join("kept");
        copy(&log, &kept);
        source.start_again(1);
        source.wait_ready().await;
        produce(source, &topic, 0, &records(2, 10)).await;
        arrives(source, destination, &[&topic]).await;
        source.stop(1).await;
        std::fs::remove_dir_all(&log).unwrap();
        copy(&kept, &log);
        source.start_again(1);
        source.wait_ready().await;
        let before = content(destination, &topic).await;
        produce(source, &topic, 0, &records(3, 15)).await;
        wait_failed(&mut daemon, &topic, 0, &["offset 90"]).await;
        assert_eq!(content(destination, &topic).await, before);
        // A restarted process detects it too.
        daemon.kill();
        daemon.start_again();
        wait_failed(&mut daemon, &topic, 0, &["offset 90"]).await;
        assert_eq!(content(destination, &topic).await, before);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn clean_leader_changes_are_harmless_but_an_unclean_election_fails_the_partition() {
        let lent = three_sources().await;
        let source = lent.source;
        let destination = lent.destination;
        let moved = unique("topic");
        let topic = unique("topic");
        source.create_topic(&moved, 1, 3, &[]).await;
        let configs = [
            ("unclean.leader.election.enable", "true"),
            ("min.insync.replicas", "1"),
        ];
        source.create_topic(&topic, 1, 2, &configs).await;
        for topic in [&moved, &topic] {
            produce(source, topic, 0, &records(1, 10)).await;
        }
        let mut daemon = start(source, destination, &[&moved, &topic]);
        for topic in [&moved, &topic] {
            wait_mirrored(&mut daemon, topic, 0).await;
        }
        // Move the leader four times without new records, and then produce.
        for _ in 0..4 {
            let leader = source.leader_of(&moved, 0).await;
            source.move_leader(&moved, 0, leader % 3 + 1).await;
        }
        produce(source, &moved, 0, &records(2, 5)).await;
        arrives(source, destination, &[&moved]).await;
        wait_in(&mut daemon, &moved, 0, "MIRRORING").await;
        // The follower misses ten records that are mirrored, and then becomes the leader.
        let leader = source.leader_of(&topic, 0).await;
        let replicas = source.partitions(&topic).await.unwrap()[&0]
            .replicas
            .clone();
        let follower = *replicas.iter().find(|id| **id != leader).unwrap();
        source.stop(follower).await;
        produce(source, &topic, 0, &records(3, 10)).await;
        arrives(source, destination, &[&topic]).await;
        let before = content(destination, &topic).await;
        source.kill(leader);
        source.start_again(follower);
        source.wait_ready().await;
        poll_until("the follower leads", async || {
            let found = source.partitions(&topic).await?;
            match found[&0].leader {
                Some(found) if found == follower => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
        produce(source, &topic, 0, &records(4, 5)).await;
        wait_failed(&mut daemon, &topic, 0, &["offset 10"]).await;
        assert_eq!(content(destination, &topic).await, before);
        wait_in(&mut daemon, &moved, 0, "MIRRORING").await;
    }
}
