//! Tests sources with transactions, compaction, log start offsets above 0 and LogAppendTime. Every
//! consumer of the destination must see the same records as a read_committed consumer of the
//! source.
//!
//! The brokers are shared, so no test may break them.

use std::time::Duration;

use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{ProducerId, TopicName, WriteTxnMarkersRequest};
use kafka_protocol::protocol::StrBytes;
use truemirror_domain::append::producer_id;
use truemirror_domain::types::TopicPartition;

use crate::eventually;
use crate::support::checker::{CheckOptions, assert_equal, read_all};
use crate::support::client::call;
use crate::support::daemon::{Daemon, config, series};
use crate::support::ends::{ends, wait_for_same_end};
use crate::support::kafka::{ConfigOf, KafkaCluster, shared_pair, unique};
use crate::support::operate::done;
use crate::support::poll_until;
use crate::support::producer::{Producer, ProducerOptions, TestRecord, records};
use crate::support::segments::batches;
use crate::support::settings::Settings;
use crate::support::status::{is_in, partition, reason, wait_failed, wait_mirrored};
use crate::support::steps::{
    arrives, end_of, grow, produce, reconfigure, restart, start, trim, trim_partition, wait_in,
};

/// Compaction as soon as there is anything to clean.
pub(crate) const CLEANED_AT_ONCE: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("segment.ms", "100"),
    ("min.cleanable.dirty.ratio", "0"),
    ("min.compaction.lag.ms", "0"),
];

/// A compacted topic that the cleaner never processes.
const NEVER_CLEANED: [(&str, &str); 2] = [
    ("cleanup.policy", "compact"),
    ("min.cleanable.dirty.ratio", "1"),
];

fn keyed(keys: &str) -> Vec<TestRecord> {
    keys.chars()
        .map(|key| TestRecord::new(&key.to_string(), "value"))
        .collect()
}

async fn transactional(cluster: &KafkaCluster) -> Producer {
    let mut options = ProducerOptions::default().transactional(&unique("id"));
    // Longer than any test takes.
    let timeout = ("transaction.timeout.ms".to_owned(), "600000".to_owned());
    options.extra.push(timeout);
    Producer::new(&cluster.direct_bootstrap(), &options).await
}

async fn transaction(
    cluster: &KafkaCluster,
    producer: &Producer,
    topic: &str,
    records: &[TestRecord],
    commits: bool,
) {
    producer.begin().await;
    let offsets = producer.produce(topic, 0, records).await;
    if commits {
        producer.commit().await;
    } else {
        producer.abort().await;
    }
    ends_with_marker(cluster, topic, offsets[offsets.len() - 1] + 1).await;
}

/// Waits until the log ends with a marker at this offset. The marker is written after the response
/// to the commit.
async fn ends_with_marker(cluster: &KafkaCluster, topic: &str, offset: i64) {
    eventually!(
        "the marker",
        [end = end_of(cluster, topic).await],
        end == offset + 1
    );
}

/// Waits for equal ends, and compares every record by the rule for compacted topics.
async fn arrives_compacted(source: &KafkaCluster, destination: &KafkaCluster, topic: &str) {
    let from = source.direct_bootstrap();
    let to = destination.direct_bootstrap();
    wait_for_same_end(&from, &to, &[topic]).await;
    let options = CheckOptions {
        compacted: true,
        ..CheckOptions::default()
    };
    assert_equal(&from, &to, &[topic], &options).await;
}

/// Writes records as one batch, which is sent as soon as it has all of them, however long they take
/// to be handed over.
async fn as_one_batch(cluster: &KafkaCluster, topic: &str, records: &[TestRecord]) {
    let options = ProducerOptions {
        linger: Duration::from_secs(10),
        batch_num_messages: records.len(),
        ..ProducerOptions::default()
    };
    let producer = Producer::new(&cluster.direct_bootstrap(), &options).await;
    producer.produce(topic, 0, records).await;
}

/// Writes to a topic of [`CLEANED_AT_ONCE`] until its batches are as wanted: segments roll by time,
/// but only on an append.
pub(crate) async fn cleaned(
    cluster: &KafkaCluster,
    topic: &str,
    wanted: impl Fn(&[(i64, i64, i32)]) -> bool,
) {
    let producer = Producer::new(&cluster.direct_bootstrap(), &ProducerOptions::default()).await;
    poll_until("the cleaner", async || {
        producer.produce(topic, 0, &keyed("r")).await;
        let found = batches(cluster, topic, 0).await;
        let found: Vec<_> = found
            .iter()
            .map(|batch| (batch.base_offset, batch.last_offset, batch.count))
            .collect();
        if wanted(&found) {
            Ok(())
        } else {
            Err(format!("{found:?}"))
        }
    })
    .await;
}

// ---- transactions

#[tokio::test(flavor = "multi_thread")]
async fn committed_aborted_and_plain_records_are_mirrored_at_the_same_offsets() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &[]).await;
    let producer = transactional(source).await;
    transaction(source, &producer, &topic, &records(1, 5), true).await;
    transaction(source, &producer, &topic, &records(2, 5), false).await;
    produce(source, &topic, 0, &records(3, 5)).await;
    let mut daemon = start(source, destination, &[&topic]);
    arrives(source, destination, &[&topic]).await;
    // Repeat while the mirror runs, and across a restart.
    transaction(source, &producer, &topic, &records(4, 5), false).await;
    transaction(source, &producer, &topic, &records(5, 5), true).await;
    arrives(source, destination, &[&topic]).await;
    restart(&mut daemon).await;
    transaction(source, &producer, &topic, &records(6, 5), true).await;
    arrives(source, destination, &[&topic]).await;
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_ends_with_a_transaction_marker_reaches_zero_lag() {
    let (source, destination) = shared_pair().await;
    let topics = [unique("topic"), unique("topic")];
    let names: Vec<&str> = topics.iter().map(String::as_str).collect();
    for (topic, commits) in names.iter().zip([false, true]) {
        source.create_topic(topic, 1, 1, &[]).await;
        let producer = transactional(source).await;
        transaction(source, &producer, topic, &records(1, 3), commits).await;
    }
    let mut daemon = start(source, destination, &names);
    for _ in 0..2 {
        for topic in &names {
            wait_mirrored(&mut daemon, topic, 0).await;
        }
        arrives(source, destination, &names).await;
        restart(&mut daemon).await;
    }
    assert_eq!(
        read_all(&destination.bootstrap(), names[0], "read_uncommitted")
            .await
            .len(),
        0
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn of_interleaved_transactions_only_the_committed_records_are_mirrored() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &[]).await;
    let a = transactional(source).await;
    let b = transactional(source).await;
    a.begin().await;
    b.begin().await;
    a.produce(&topic, 0, &keyed("a")).await;
    b.produce(&topic, 0, &keyed("b")).await;
    a.abort().await;
    ends_with_marker(source, &topic, 2).await;
    b.produce(&topic, 0, &keyed("c")).await;
    b.commit().await;
    ends_with_marker(source, &topic, 4).await;
    // The same producer, which commits this time.
    transaction(source, &a, &topic, &keyed("d"), true).await;
    let _daemon = start(source, destination, &[&topic]);
    arrives(source, destination, &[&topic]).await;
    for isolation in ["read_committed", "read_uncommitted"] {
        let seen = read_all(&destination.bootstrap(), &topic, isolation).await;
        let offsets: Vec<_> = seen.iter().map(|line| &line[..11]).collect();
        assert_eq!(offsets, ["0: offset 1", "0: offset 3", "0: offset 5"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_count_markers_and_aborted_records_as_filled_offsets_and_not_as_lost_records() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &[]).await;
    let producer = transactional(source).await;
    for index in 0..50 {
        transaction(
            source,
            &producer,
            &topic,
            &records(index, 1),
            index % 5 != 0,
        )
        .await;
    }
    let mut daemon = start(source, destination, &[&topic]);
    arrives(source, destination, &[&topic]).await;
    let status = wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
    assert!(is_in(&status, &topic, 0, "MIRRORING"));
    assert_eq!(
        daemon.metric_sum("truemirror_gap_offsets_total", &[]).await,
        0.0
    );
    assert_eq!(
        daemon.metric_sum("truemirror_failures_total", &[]).await,
        0.0
    );
    // 50 markers and 10 aborted records. The last response may still be in flight.
    eventually!(
        "all is counted",
        [
            filled = "truemirror_offsets_filled_total",
            mirrored = "truemirror_records_mirrored_total",
            found = [
                daemon.metric_sum(filled, &[]).await,
                daemon.metric_sum(mirrored, &[]).await,
            ]
        ],
        found == [60.0, 40.0]
    );
}

// ---- compaction

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_whose_last_record_was_compacted_away_is_appended_once() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &CLEANED_AT_ONCE).await;
    destination.create_topic(&topic, 1, 1, &NEVER_CLEANED).await;
    as_one_batch(source, &topic, &keyed("abcd")).await;
    produce(source, &topic, 0, &keyed("d")).await;
    cleaned(source, &topic, |found| found[0] == (0, 3, 3)).await;

    // An initial sync would use fillers, and the cleaner would then rewrite the batch.
    let fill = "[mirror.fill]\nmethod = \"control-records\"";
    let file = config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[&topic],
        fill,
    );
    let mut daemon = Daemon::start(&file);
    wait_mirrored(&mut daemon, &topic, 0).await;
    arrives_compacted(source, destination, &topic).await;
    let copied = batches(destination, &topic, 0).await;
    assert_eq!(
        (
            copied[0].base_offset,
            copied[0].last_offset,
            copied[0].count
        ),
        (0, 2, 3)
    );
    assert!(
        copied[1].control && copied[1].base_offset == 3,
        "{copied:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_emptied_by_compaction_is_skipped() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &CLEANED_AT_ONCE).await;
    let one = Producer::new(
        &source.bootstrap(),
        &ProducerOptions::default().idempotent(),
    )
    .await;
    let two = Producer::new(
        &source.bootstrap(),
        &ProducerOptions::default().idempotent(),
    )
    .await;
    one.produce(&topic, 0, &keyed("xy")).await;
    two.produce(&topic, 0, &keyed("xy")).await;
    two.produce(&topic, 0, &keyed("z")).await;
    cleaned(source, &topic, |found| found[0].2 == 0).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    arrives_compacted(source, destination, &topic).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mirroring_crosses_twenty_thousand_compacted_offsets() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &CLEANED_AT_ONCE).await;
    produce(source, &topic, 0, &keyed("a")).await;
    let many: Vec<_> = std::iter::repeat_n(TestRecord::new("r", "value"), 20_000).collect();
    let options = ProducerOptions::default().batches_of(500);
    let producer = Producer::new(&source.bootstrap(), &options).await;
    producer.produce(&topic, 0, &many).await;
    cleaned(source, &topic, |found| {
        found.windows(2).any(|pair| pair[1].0 - pair[0].1 > 15_000)
    })
    .await;
    produce(source, &topic, 0, &keyed("c")).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    arrives_compacted(source, destination, &topic).await;
    // The destination compacts on its own schedule, and the logs are compared again after a
    // restart.
    restart(&mut daemon).await;
    produce(source, &topic, 0, &keyed("abc")).await;
    wait_mirrored(&mut daemon, &topic, 0).await;
    arrives_compacted(source, destination, &topic).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mirroring_continues_while_the_destination_compacts_too() {
    let (source, destination) = shared_pair().await;
    let topic = unique("cleaned");
    source.create_topic(&topic, 1, 1, &CLEANED_AT_ONCE).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
    for round in 0..4 {
        for keys in ["abcab", "cdabc", "aaaab"] {
            produce(source, &topic, 0, &keyed(keys)).await;
        }
        cleaned(source, &topic, |found| {
            let end = found.last().map_or(0, |batch| batch.1);
            found.iter().map(|batch| i64::from(batch.2)).sum::<i64>() < end
        })
        .await;
        wait_mirrored(&mut daemon, &topic, 0).await;
        arrives_compacted(source, destination, &topic).await;
        if round % 2 == 0 {
            restart(&mut daemon).await;
        }
    }
    daemon.assert_no_partition_failed();
}

// ---- logs that begin above 0

#[tokio::test(flavor = "multi_thread")]
async fn logs_that_start_above_0_are_mirrored_even_if_they_are_empty() {
    let (source, destination) = shared_pair().await;
    let empty = unique("topic");
    let begins = unique("begins");
    for topic in [&empty, &begins] {
        source.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &records(1, 100)).await;
    }
    trim(source, &empty, 100).await;
    trim(source, &begins, 30).await;
    let topics = [empty.as_str(), begins.as_str()];
    let mut daemon = start(source, destination, &topics);
    for topic in topics {
        wait_mirrored(&mut daemon, topic, 0).await;
    }
    arrives(source, destination, &topics).await;
    produce(source, &empty, 0, &records(2, 1)).await;
    arrives(source, destination, &topics).await;
    let seen = read_all(&destination.bootstrap(), &empty, "read_uncommitted").await;
    assert!(
        seen.len() == 1 && seen[0].starts_with("0: offset 100"),
        "{seen:?}"
    );
    restart(&mut daemon).await;
    produce(source, &begins, 0, &records(3, 1)).await;
    arrives(source, destination, &topics).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compacted_log_that_starts_above_0_is_mirrored() {
    let (source, destination) = shared_pair().await;
    let topic = unique("compacted-begins");
    let configs = [("cleanup.policy", "compact,delete")];
    source.create_topic(&topic, 1, 1, &configs).await;
    produce(source, &topic, 0, &keyed("abcdefghij")).await;
    trim(source, &topic, 7).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    arrives_compacted(source, destination, &topic).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_start_offset_is_synced_without_traffic_and_across_a_restart() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    let starts_at = async |offset: i64| {
        poll_until("the destination's log start", async || {
            let found = ends(&destination.bootstrap(), &topic, "read_committed").await[&0].0;
            if found == offset {
                Ok(())
            } else {
                Err(found.to_string())
            }
        })
        .await;
    };
    trim(source, &topic, 50).await;
    starts_at(50).await;
    crate::support::steps::end(&mut daemon).await;
    trim(source, &topic, 60).await;
    daemon.start_again();
    starts_at(60).await;
    arrives(source, destination, &[&topic]).await;
    // Delete all records. The destination becomes empty, and keeps its end offset.
    trim(source, &topic, 100).await;
    starts_at(100).await;
    produce(source, &topic, 0, &records(2, 5)).await;
    arrives(source, destination, &[&topic]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_deleted_before_they_were_mirrored_are_logged_and_their_offsets_filled() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 50)).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    crate::support::steps::end(&mut daemon).await;
    produce(source, &topic, 0, &records(2, 150)).await;
    trim(source, &topic, 100).await;
    daemon.start_again();
    arrives(source, destination, &[&topic]).await;
    let said = daemon.log_lines_with(&["WARN", "removed these offsets"]);
    assert_eq!(said.len(), 1, "{said:?}");
    assert!(
        said[0].contains("from_offset=50") && said[0].contains("to_offset=99"),
        "{said:?}"
    );
    assert_eq!(
        daemon.metric_sum("truemirror_gap_offsets_total", &[]).await,
        50.0
    );
    assert_eq!(
        ends(&destination.bootstrap(), &topic, "read_committed").await[&0],
        (100, 200)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_records_fail_the_partition_if_on_gap_is_fail() {
    let (source, destination) = shared_pair().await;
    let topic = unique("gap-fails");
    let good = unique("gap-good");
    for topic in [&topic, &good] {
        source.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &records(1, 50)).await;
    }
    let mut daemon = start(source, destination, &[&topic, &good]);
    for topic in [&topic, &good] {
        wait_mirrored(&mut daemon, topic, 0).await;
    }
    crate::support::steps::end(&mut daemon).await;
    reconfigure(&daemon, |file| file.set("mirror.policy.on_gap", "fail"));
    produce(source, &topic, 0, &records(2, 150)).await;
    trim(source, &topic, 100).await;
    daemon.start_again();
    wait_failed(&mut daemon, &topic, 0, &["offsets 50 to 99", "on_gap"]).await;
    produce(source, &good, 0, &records(3, 5)).await;
    arrives(source, destination, &[&good]).await;
    assert_eq!(end_of(destination, &topic).await, 50);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_expired_in_a_new_partition_before_its_first_copy_count_as_lost() {
    let (source, destination) = shared_pair().await;
    let topic = unique("gap-added");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 5)).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    crate::support::steps::end(&mut daemon).await;
    reconfigure(&daemon, |file| file.set("mirror.policy.on_gap", "fail"));
    grow(source, &topic, 2).await;
    produce(source, &topic, 1, &records(2, 50)).await;
    trim_partition(source, &topic, 1, 20).await;
    daemon.start_again();
    wait_failed(&mut daemon, &topic, 1, &["offsets 0 to 19", "on_gap"]).await;

    // The lag of a FAILED partition follows the source.
    produce(source, &topic, 1, &records(3, 10)).await;
    let lags = |status: &_| partition(status, &topic, 1).unwrap()["lag_records"] == 60;
    daemon.wait_until("the lag has grown", lags).await;

    crate::support::steps::end(&mut daemon).await;
    reconfigure(&daemon, |file| file.unset("mirror.policy.on_gap"));
    daemon.start_again();
    wait_failed(&mut daemon, &topic, 1, &["on_gap"]).await;
    done(
        &mut daemon,
        &["recover", "--mirror", "test", "--topics", &topic],
    )
    .await;
    wait_mirrored(&mut daemon, &topic, 1).await;
    assert_eq!(
        daemon.metric_sum("truemirror_gap_offsets_total", &[]).await,
        20.0
    );
    let mirrored = daemon.metric_sum("truemirror_records_mirrored_total", &[]);
    assert_eq!(mirrored.await, 40.0);
    let starts_at_20 = async || {
        let found = ends(&destination.direct_bootstrap(), &topic, "read_uncommitted").await[&1];
        (found == (20, 60))
            .then_some(())
            .ok_or_else(|| format!("{found:?}"))
    };
    poll_until("the copy starts where the source starts", starts_at_20).await;
    arrives(source, destination, &[&topic]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_start_offset_above_the_prefix_limit_fails_before_anything_is_written() {
    let (source, destination) = shared_pair().await;
    let topic = unique("prefix-limit");
    let day = [("retention.ms", "86400000")];
    source.create_topic(&topic, 1, 1, &day).await;
    produce(source, &topic, 0, &records(1, 50)).await;
    trim(source, &topic, 40).await;
    let text = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "")
        .set("mirror.fill.prefix_limit", 39);
    let mut daemon = Daemon::start(&text);
    wait_failed(
        &mut daemon,
        &topic,
        0,
        &["starts at offset 40", "prefix_limit"],
    )
    .await;
    assert_eq!(end_of(destination, &topic).await, 0);
    // The topic was created with config overrides, and gets the source's configs once it is
    // stopped.
    let stop = [
        "stop",
        "--mirror",
        "test",
        "--topics",
        &topic,
        "--yes",
        "--wait=false",
    ];
    done(&mut daemon, &stop).await;
    wait_in(&mut daemon, &topic, 0, "STOPPED").await;
    let of_topic = ConfigOf::Topic(topic);
    poll_until("it has the source's retention", async || {
        let found = destination.describe_config(&of_topic).await;
        (found["retention.ms"] == "86400000")
            .then_some(())
            .ok_or_else(|| found["retention.ms"].clone())
    })
    .await;
}

// ---- Timestamps and partial batches

#[tokio::test(flavor = "multi_thread")]
async fn log_append_time_timestamps_of_the_source_are_preserved() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source
        .create_topic(&topic, 1, 1, &[("message.timestamp.type", "LogAppendTime")])
        .await;
    for codec in ["none", "lz4", "zstd", "gzip", "snappy"] {
        let options = ProducerOptions::default().codec(codec);
        let producer = Producer::new(&source.bootstrap(), &options).await;
        producer.produce(&topic, 0, &records(1, 30)).await;
    }
    let _daemon = start(source, destination, &[&topic]);
    arrives(source, destination, &[&topic]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_destination_that_ends_inside_a_batch_gets_the_rest_of_it() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    for cluster in [source, destination] {
        cluster.create_topic(&topic, 1, 1, &[]).await;
    }
    let mut all = records(1, 100);
    for record in &mut all {
        record.timestamp.get_or_insert(1_700_000_000_000);
    }
    as_one_batch(source, &topic, &all).await;
    assert_eq!(batches(source, &topic, 0).await.len(), 1);
    produce(destination, &topic, 0, &all[..50]).await;
    let _daemon = start(source, destination, &[&topic]);
    arrives(source, destination, &[&topic]).await;
}

// ---- Records after the last stable offset

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_is_reported_with_the_command_that_aborts_it() {
    let (source, destination) = shared_pair().await;
    let topic = unique("open");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 5)).await;
    let open = transactional(source).await;
    open.begin().await;
    open.produce(&topic, 0, &records(2, 5)).await;
    produce(source, &topic, 0, &records(3, 20)).await;
    let mut daemon = start(source, destination, &[&topic]);
    let command = format!(
        "kafka-transactions.sh --bootstrap-server {} abort --topic {topic} --partition 0 --start-offset 5",
        source.bootstrap()
    );
    let status = daemon
        .wait_until("the transaction is named", |status| {
            // The start time is read after the producer id, and is retried if that fails.
            let begun = |one: &serde_json::Value| one["open_transaction"]["started_at_ms"].is_i64();
            reason(status, &topic, 0).contains(&command)
                && partition(status, &topic, 0).is_some_and(begun)
        })
        .await;
    let one = &partition(&status, &topic, 0).unwrap();
    assert_eq!(one["state"], "MIRRORING", "{one}");
    assert_eq!(one["open_transaction"]["start_offset"], 5, "{one}");
    assert!(
        one["open_transaction"]["producer_id"].as_i64() >= Some(0),
        "{one}"
    );
    assert!(
        one["open_transaction"]["started_at_ms"].as_i64() > Some(0),
        "{one}"
    );
    assert_eq!(one["undecided_records"], 25);
    assert_eq!(end_of(destination, &topic).await, 5);
    let shown = done(&mut daemon, &["describe", "--mirror", "test"]).await;
    assert!(shown.contains("waiting for a transaction"), "{shown}");
    let seconds = "truemirror_open_transaction_seconds";
    eventually!(
        "the metric",
        [found = series(&daemon.metrics().await?, seconds, &[("topic", &topic)])],
        found.len() == 1 && found[0] >= 0.0
    );
    // The command that the message recommends aborts the transaction.
    source
        .tool(
            "org.apache.kafka.tools.TransactionsCommand",
            &[
                "--bootstrap-server",
                &source.direct_bootstrap(),
                "abort",
                "--topic",
                &topic,
                "--partition",
                "0",
                "--start-offset",
                "5",
            ],
        )
        .await;
    arrives(source, destination, &[&topic]).await;
    daemon
        .wait_until("it is gone", |status| {
            partition(status, &topic, 0).is_some_and(|one| one["open_transaction"].is_null())
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_a_mirror_drops_an_open_transaction_and_keeps_the_records_of_other_producers() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &[]).await;
    let open = transactional(source).await;
    let commits = transactional(source).await;
    let aborts = transactional(source).await;
    open.begin().await;
    open.produce(&topic, 0, &keyed("ooooo")).await;
    // Offsets 5 to 104, and then completed transactions after the open one.
    produce(source, &topic, 0, &records(1, 100)).await;
    transaction(source, &commits, &topic, &keyed("cc"), true).await;
    transaction(source, &aborts, &topic, &keyed("aa"), false).await;
    transaction(source, &aborts, &topic, &keyed("c"), true).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
    // A stop waits only one second for the source's end offsets, so make sure that the connection
    // already exists.
    daemon
        .wait_until("the source was asked who holds it up", |status| {
            reason(status, &topic, 0).contains("waiting for a transaction")
        })
        .await;
    assert_eq!(end_of(destination, &topic).await, 0);
    done(
        &mut daemon,
        &["stop", "--mirror", "test", "--topics", &topic, "--yes"],
    )
    .await;
    wait_in(&mut daemon, &topic, 0, "STOPPED").await;
    // 105, 106, marker, 108, 109, marker, 111, marker.
    let stable = ends(&destination.bootstrap(), &topic, "read_committed").await[&0];
    assert_eq!(stable, (0, 113));
    assert_eq!(end_of(destination, &topic).await, 113);
    for isolation in ["read_committed", "read_uncommitted"] {
        let seen = read_all(&destination.bootstrap(), &topic, isolation).await;
        let mut offsets: Vec<i64> = seen
            .iter()
            .map(|line| {
                line["0: offset ".len()..line.find(',').unwrap()]
                    .parse()
                    .unwrap()
            })
            .collect();
        offsets.sort_unstable();
        let wanted: Vec<i64> = (5..=106).chain([111]).collect();
        assert_eq!(offsets, wanted, "{isolation}");
    }
    let said = daemon.log_lines_with(&["WARN", "transactions are open"]);
    assert_eq!(said.len(), 1, "{said:?}");
    open.abort().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_records_are_reported_until_an_operator_acknowledges_them() {
    let (source, destination) = shared_pair().await;
    let topic = unique("noted");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 50)).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    crate::support::steps::end(&mut daemon).await;
    produce(source, &topic, 0, &records(2, 150)).await;
    trim(source, &topic, 100).await;
    daemon.start_again();
    let shown = |status: &serde_json::Value| {
        reason(status, &topic, 0).contains("between offsets 50 and 99")
    };
    daemon.wait_until("the gap is shown", shown).await;
    // A restart would find an unfilled gap again, so the test waits until the gap is filled.
    arrives(source, destination, &[&topic]).await;
    restart(&mut daemon).await;
    daemon.wait_until("the gap is shown", shown).await;
    done(
        &mut daemon,
        &["recover", "--mirror", "test", "--topics", &topic],
    )
    .await;
    daemon
        .wait_until("it is noted", |status| {
            is_in(status, &topic, 0, "MIRRORING") && reason(status, &topic, 0).is_empty()
        })
        .await;
    arrives(source, destination, &[&topic]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_beyond_delete_retention_warns_about_missed_tombstones() {
    let (source, destination) = shared_pair().await;
    let topic = unique("deletions");
    let configs = [
        ("cleanup.policy", "compact"),
        // The records are years old, but even a slow machine does not lag by an hour.
        ("delete.retention.ms", "3600000"),
    ];
    source.create_topic(&topic, 1, 1, &configs).await;
    let old = |key: &str| TestRecord {
        timestamp: Some(1_700_000_000_000),
        ..TestRecord::new(key, "value")
    };
    produce(source, &topic, 0, &[old("a"), old("b")]).await;
    // A first copy is complete, however old the records are.
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    let uncertain = "truemirror_uncertain";
    eventually!(
        "the metric",
        [found = series(&daemon.metrics().await?, uncertain, &[("topic", &topic)])],
        !found.is_empty()
    );
    let labels = [("topic", topic.as_str())];
    assert_eq!(daemon.metric(uncertain, &labels).await, 0.0);
    crate::support::steps::end(&mut daemon).await;
    produce(source, &topic, 0, &[old("c")]).await;
    daemon.start_again();
    daemon
        .wait_until("the doubt is shown", |status| {
            reason(status, &topic, 0).contains("missed tombstones from offset 2 onward")
        })
        .await;
    let said = daemon.log_lines_with(&["WARN", "delete.retention.ms"]);
    assert_eq!(said.len(), 1, "{said:?}");
    poll_until("the metric", async || {
        let found = daemon.metric_sum(uncertain, &labels).await;
        if found == 1.0 {
            Ok(())
        } else {
            Err(found.to_string())
        }
    })
    .await;
    arrives(source, destination, &[&topic]).await;
    crate::support::steps::end(&mut daemon).await;
    // `on_gap = "fail"` makes no difference.
    let other = unique("deletions-fail");
    source.create_topic(&other, 1, 1, &configs).await;
    produce(source, &other, 0, &[old("a")]).await;
    let text = config(&source.bootstrap(), &destination.bootstrap(), &[&other], "")
        .set("mirror.policy.on_gap", "fail");
    let mut daemon = Daemon::start(&text);
    wait_mirrored(&mut daemon, &other, 0).await;
    crate::support::steps::end(&mut daemon).await;
    produce(source, &other, 0, &[old("b")]).await;
    daemon.start_again();
    daemon
        .wait_until("the doubt is shown", |status| {
            reason(status, &other, 0).contains("missed tombstones from offset 1 onward")
        })
        .await;
    arrives(source, destination, &[&other]).await;
}

// ---- our own producer

#[tokio::test(flavor = "multi_thread")]
async fn a_new_producer_id_is_used_when_the_epochs_are_exhausted() {
    let (source, destination) = shared_pair().await;
    let topic = unique("epochs");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 4)).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    crate::support::steps::end(&mut daemon).await;
    let producer = transactional(source).await;
    transaction(source, &producer, &topic, &records(2, 1), false).await;
    // Write the first of the two pending fillers with truemirror's producer id and a nearly
    // exhausted epoch.
    let partition = TopicPartition::new(&topic, 0);
    let marker = WritableTxnMarker::default()
        .with_producer_id(ProducerId(producer_id("test", &partition, 0).0))
        .with_producer_epoch(32_000)
        .with_topics(vec![
            WritableTxnMarkerTopic::default()
                .with_name(TopicName(StrBytes::from_string(topic.clone())))
                .with_partition_indexes(vec![0]),
        ]);
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
    let leader = destination.internal_address(destination.leader_of(&topic, 0).await);
    call(leader, 1, &request, Duration::from_secs(10))
        .await
        .unwrap();
    assert_eq!(end_of(destination, &topic).await, 5);
    daemon.start_again();
    arrives(source, destination, &[&topic]).await;
    let said = daemon.log_lines_with(&["next producer id"]);
    let first = |line: &String| line.contains("generation=1");
    assert!(!said.is_empty() && said.iter().all(first), "{said:?}");
    // A restarted daemon also recognizes the batches of both producer ids as its own.
    restart(&mut daemon).await;
    produce(source, &topic, 0, &records(3, 4)).await;
    transaction(source, &producer, &topic, &records(4, 2), false).await;
    arrives(source, destination, &[&topic]).await;
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
}
