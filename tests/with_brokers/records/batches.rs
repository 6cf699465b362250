//! Tests how record batches are copied: partial and corrupt Fetch responses, large records, codecs,
//! unusual records, duplicates after a crash, foreign writers, batches that the destination
//! rejects, and destination topics that already have records. The brokers are shared, so no test
//! may break them.

use std::time::{Duration, SystemTime};

use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::protocol::StrBytes;
use tokio::time::Instant;

use crate::eventually;
use crate::support::checker::read_all;
use crate::support::daemon::{Daemon, config};
use crate::support::ends::ends;
use crate::support::kafka::{ConfigOf, KafkaCluster, shared_pair, unique};
use crate::support::operate::done;
use crate::support::pairs::proxied_pair;
use crate::support::poll_until;
use crate::support::process::resident_bytes;
use crate::support::producer::{CODECS, Load, Producer, ProducerOptions, TestRecord, records};
use crate::support::proxy::{Action, Rule};
use crate::support::raw::{
    FETCH, PRODUCE, at_offset, fixture, on_records_with, position, produce_raw,
};
use crate::support::segments::{assert_copied_batches, batches};
use crate::support::settings::Settings;
use crate::support::status::{is_in, partition, scaled, wait_failed, wait_mirrored};
use crate::support::steps::{arrives, produce, restart};

fn start(
    source: &KafkaCluster,
    destination: &KafkaCluster,
    topics: &[&str],
    extra: &str,
) -> Daemon {
    Daemon::start(&config(
        &source.bootstrap(),
        &destination.bootstrap(),
        topics,
        extra,
    ))
}

async fn end(cluster: &KafkaCluster, topic: &str, partition: i32) -> i64 {
    ends(&cluster.direct_bootstrap(), topic, "read_uncommitted").await[&partition].1
}

/// A record whose value does not compress.
fn large(bytes: usize) -> TestRecord {
    TestRecord {
        value: Some((0..bytes).map(|_| rand::random()).collect()),
        ..TestRecord::new("large", "")
    }
}

fn texts(prefix: &str, count: usize) -> Vec<TestRecord> {
    (0..count)
        .map(|n| TestRecord::new(&format!("key-{n}"), &format!("{prefix} {n}")))
        .collect()
}

// ---- Contents of a Fetch response

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_truncated_by_the_fetch_size_is_fetched_again() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &[]).await;
    let producer = Producer::new(
        &source.bootstrap(),
        &ProducerOptions::default().batches_of(1),
    )
    .await;
    let three: Vec<_> = (0..3).map(|_| large(400_000)).collect();
    producer.produce(&topic, 0, &three).await;
    let extra = "[mirror.fetch]\npartition_max_bytes = \"512KiB\"";
    let mut daemon = start(source, destination, &[&topic], extra);
    arrives(source, destination, &[&topic]).await;
    assert_eq!(refused_fetches(&mut daemon).await, 0.0);
    assert_eq!(
        daemon
            .metric_sum("truemirror_corrupt_batches_total", &[])
            .await,
        0.0
    );
}

/// Counts failed fetches, except those with a lost or slow connection, which a busy machine can
/// cause.
pub(crate) async fn refused_fetches(daemon: &mut Daemon) -> f64 {
    let errors = "truemirror_fetch_errors_total";
    let mut refused = daemon.metric_sum(errors, &[]).await;
    for cause in ["connection", "timeout", "request"] {
        refused -= daemon.metric_sum(errors, &[("cause", cause)]).await;
    }
    refused
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partial_trailing_batch_in_a_fetch_response_is_fetched_again() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("topic-proxy");
    source.create_topic(&topic, 1, 1, &[]).await;
    // The fixture is one batch and the beginning of the next.
    let whole = fixture("F17_partial_trailing")
        .iter()
        .copied()
        .take(12 + 0x3a)
        .collect();
    produce_raw(source, &topic, 0, whole).await.unwrap();
    produce(source, &topic, 0, &texts("cut", 5)).await;
    let cut = on_records_with(b"cut 4".to_vec(), 1, |answer| {
        let records = answer.records.as_mut().unwrap();
        assert!(records.len() > 12 + 0x3a);
        records.truncate(records.len() - 20);
    });
    source
        .proxy()
        .add(Rule::on(FETCH, Action::ReplaceAnswer(cut)));
    let mut daemon = start(source, destination, &[&topic], "");
    arrives(source, destination, &[&topic]).await;
    assert_eq!(end(destination, &topic, 0).await, 6);
    assert_eq!(refused_fetches(&mut daemon).await, 0.0);
    for metric in [
        "truemirror_corrupt_batches_total",
        "truemirror_failures_total",
    ] {
        assert_eq!(daemon.metric_sum(metric, &[]).await, 0.0, "{metric}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_larger_than_the_fetch_size_arrives_without_a_busy_loop() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source
        .create_topic(&topic, 1, 1, &[("max.message.bytes", "8000000")])
        .await;
    produce(
        source,
        &topic,
        0,
        &[large(6_000_000), TestRecord::new("small", "")],
    )
    .await;
    let extra = "[mirror.fetch]\nmax_bytes = \"1MiB\"\npartition_max_bytes = \"1MiB\"";
    let since = Instant::now();
    let mut daemon = start(source, destination, &[&topic], extra);
    arrives(source, destination, &[&topic]).await;
    let fetches = "truemirror_fetch_requests_total";
    let begin = Instant::now();
    let before = daemon.metric_sum(fetches, &[]).await;
    // All later fetches are empty, and take half a second each.
    assert!(
        before < 20.0 + 5.0 * since.elapsed().as_secs_f64(),
        "{before} fetches for a record that comes whole"
    );
    tokio::time::sleep(Duration::from_secs(4)).await;
    let more = daemon.metric_sum(fetches, &[]).await - before;
    let rate = more / begin.elapsed().as_secs_f64();
    assert!(rate < 5.0, "{rate} fetches per second while idle");
}

#[tokio::test(flavor = "multi_thread")]
async fn all_batches_of_a_fetch_response_are_mirrored() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &[]).await;
    let options = ProducerOptions::default().batches_of(1);
    let producer = Producer::new(&source.bootstrap(), &options).await;
    producer.produce(&topic, 0, &texts("one", 100)).await;
    assert_eq!(batches(source, &topic, 0).await.len(), 100);
    // A long wait keeps empty fetches few. Batches that are dropped while the destination is slow
    // are fetched again after an empty fetch.
    let extra = "[mirror.fetch]\nmax_wait = \"5s\"";
    let mut daemon = start(source, destination, &[&topic], extra);
    let fetches = poll_until("all 100 mirrored", async || {
        let text = daemon.metrics().await?;
        let sum = |name| -> f64 {
            crate::support::daemon::series(&text, name, &[])
                .iter()
                .sum()
        };
        match sum("truemirror_records_mirrored_total") {
            100.0 => Ok(sum("truemirror_fetch_requests_total")),
            other => Err(format!("{other} mirrored")),
        }
    })
    .await;
    // Far fewer than one fetch per batch. Batches that cannot be appended within a second are
    // dropped and fetched again.
    assert!(fetches < 50.0, "{fetches} fetches");
    arrives(source, destination, &[&topic]).await;
    let copied = assert_copied_batches(source, destination, &topic, 0).await;
    assert!(copied.len() < 50, "{} batches, not joined", copied.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn timestamps_in_one_batch_may_be_half_a_century_apart() {
    raw_fixtures_arrive("topic", &["F08_ts_delta_over_i32"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_keep_order_and_duplicates() {
    let topic = raw_fixtures_arrive("topic", &["F06_dup_headers"]).await;
    let (_, destination) = shared_pair().await;
    let found = batches(destination, &topic, 0).await;
    let first = position(&found[0].payload, b"tag1");
    let second = position(&found[0].payload, b"tag2");
    let other = position(&found[0].payload, b"other");
    assert!(
        first.is_some() && first < second && second < other,
        "{first:?} {second:?} {other:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn null_and_empty_header_values_are_preserved() {
    raw_fixtures_arrive("topic", &["F07_null_vs_empty_header"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn framings_of_gzip_and_snappy_are_kept() {
    let topic = raw_fixtures_arrive(
        "topic-framing",
        &["F19_gzip_two_members", "F20_snappy_xerial_two_blocks"],
    )
    .await;
    let (_, destination) = shared_pair().await;
    let codecs: Vec<i16> = batches(destination, &topic, 0)
        .await
        .iter()
        .map(|b| b.codec)
        .collect();
    assert_eq!(codecs, [1, 2]);
}

/// Produces the fixtures unchanged, and checks that the destination has the same bytes.
async fn raw_fixtures_arrive(name: &str, fixtures: &[&str]) -> String {
    let (source, destination) = shared_pair().await;
    let topic = unique(name);
    source.create_topic(&topic, 1, 1, &[]).await;
    for fixture_name in fixtures {
        produce_raw(source, &topic, 0, fixture(fixture_name))
            .await
            .unwrap_or_else(|code| panic!("{fixture_name}: the source refuses it with {code}"));
    }
    let _daemon = start(source, destination, &[&topic], "");
    arrives(source, destination, &[&topic]).await;
    let copied = assert_copied_batches(source, destination, &topic, 0).await;
    assert_eq!(copied.len(), fixtures.len());
    topic
}

#[tokio::test(flavor = "multi_thread")]
async fn every_codec_of_java_and_librdkafka_is_kept() {
    let (source, destination) = shared_pair().await;
    let mut topics = Vec::new();
    for codec in CODECS {
        let topic = unique(&format!("topic-{codec}"));
        source.create_topic(&topic, 2, 1, &[]).await;
        let mut options = ProducerOptions::default().codec(codec);
        options.linger = Duration::from_millis(100);
        options.extra = vec![("batch.size".into(), "200000".into())];
        let content: Vec<TestRecord> = (0..1000)
            .map(|n| TestRecord::new(&format!("{n}"), &format!("{n:0300}")))
            .collect();
        Producer::new(&source.bootstrap(), &options)
            .await
            .produce(&topic, 0, &content)
            .await;
        topics.push(topic);
    }
    let names: Vec<&str> = topics.iter().map(String::as_str).collect();
    let _daemon = start(source, destination, &names, "");
    for (codec, topic) in CODECS.iter().zip(&names) {
        let server = format!("bootstrap.servers={}", source.direct_bootstrap());
        let compression = format!("compression.type={codec}");
        let printed = source
            .tool(
                "org.apache.kafka.tools.ProducerPerformance",
                &[
                    "--topic",
                    topic,
                    "--num-records",
                    "1000",
                    "--record-size",
                    "300",
                    "--throughput",
                    "-1",
                    "--producer-props",
                    &server,
                    &compression,
                    "batch.size=200000",
                    "linger.ms=100",
                ],
            )
            .await;
        assert!(printed.contains("1000 records sent"), "{printed}");
    }
    arrives(source, destination, &names).await;
    for (number, topic) in names.iter().enumerate() {
        for partition in 0..2 {
            for batch in assert_copied_batches(source, destination, topic, partition).await {
                assert_eq!(batch.codec, number as i16, "{topic}-{partition}");
            }
        }
    }
}

// ---- Corruption

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_batch_is_counted_and_refetched_but_never_appended() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let bad = unique("topic-bad");
    let good = unique("topic-good");
    for topic in [&bad, &good] {
        source.create_topic(topic, 1, 1, &[]).await;
    }
    let flip = on_records_with(b"flip me".to_vec(), u64::MAX, |answer| {
        let mut records = answer.records.take().unwrap().to_vec();
        let at = position(&records, b"flip me").unwrap();
        records[at] ^= 1;
        answer.records = Some(records.into());
    });
    source
        .proxy()
        .add(Rule::on(FETCH, Action::ReplaceAnswer(flip)));
    let mut daemon = start(source, destination, &[&bad, &good], "");
    produce(source, &bad, 0, &texts("whole", 3)).await;
    arrives(source, destination, &[&bad]).await;
    produce(source, &bad, 0, &texts("flip me", 3)).await;
    let labels = [("topic", bad.as_str())];
    let corrupt = "truemirror_corrupt_batches_total";
    eventually!(
        "damage counted more than once",
        [counted = daemon.metric_sum(corrupt, &labels).await],
        counted > 1.0
    );
    let damaged_for = scaled(Duration::from_secs(6), Duration::from_secs(60));
    tokio::time::sleep(damaged_for).await;
    produce(source, &good, 0, &texts("good", 5)).await;
    arrives(source, destination, &[&good]).await;
    assert_eq!(end(destination, &bad, 0).await, 3);
    source.proxy().clear();
    arrives(source, destination, &[&bad, &good]).await;
    wait_mirrored(&mut daemon, &bad, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_batches_fail_one_partition_briefly_and_allocate_no_large_buffers() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let bad = unique("topic-bad");
    let good = unique("topic-good");
    for topic in [&bad, &good] {
        source.create_topic(topic, 1, 1, &[]).await;
    }
    produce(source, &bad, 0, &texts("first", 1)).await;
    produce(source, &good, 0, &texts("first", 1)).await;
    let mut daemon = start(source, destination, &[&bad, &good], "");
    arrives(source, destination, &[&bad, &good]).await;
    let before = resident_bytes(daemon.pid().unwrap()).unwrap();
    for (at, name) in [
        "F12_count_i32max",
        "F13_num_headers_huge",
        "F14_negative_count",
        "F15_negative_batch_len",
        "F16_magic3",
        "F18_codec_unknown_7",
    ]
    .iter()
    .enumerate()
    {
        let noticed = noticed_faults(&mut daemon).await;
        let marker = format!("swap me {name}");
        let batch = at_offset(fixture(name), at as i64 + 1);
        let swap = on_records_with(marker.clone().into_bytes(), 1, move |answer| {
            answer.records = Some(batch.clone().into());
        });
        source
            .proxy()
            .add_and_wait_until_applied(Rule::on(FETCH, Action::ReplaceAnswer(swap)))
            .await;
        produce(source, &bad, 0, &texts(&marker, 1)).await;
        produce(source, &good, 0, &texts(name, 1)).await;
        arrives(source, destination, &[&bad, &good]).await;
        let more = noticed_faults(&mut daemon).await - noticed;
        assert!(more >= 1.0, "{name} was not noticed");
        source.proxy().clear();
    }
    let grown = resident_bytes(daemon.pid().unwrap())
        .unwrap()
        .saturating_sub(before);
    assert!(grown < 50 << 20, "{grown} bytes more memory");
}

/// Counts the faults found by the daemon or by the destination broker. The records in an unmodified
/// batch are validated only by the broker.
async fn noticed_faults(daemon: &mut Daemon) -> f64 {
    daemon.metric_sum("truemirror_failures_total", &[]).await
        + daemon
            .metric_sum("truemirror_append_errors_total", &[])
            .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_between_append_and_acknowledgement_causes_no_duplicates() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("topic");
    source.create_topic(&topic, 2, 1, &[]).await;
    let partitions = [(topic.clone(), 0), (topic.clone(), 1)];
    let load = Load::start(&source.direct_bootstrap(), 1000, &partitions);
    let mut daemon = start(source, destination, &[&topic], "");
    wait_mirroring(&mut daemon, &topic, 2).await;
    let proxy = destination.proxy();
    for _ in 0..scaled(4, 20) {
        proxy
            .add_and_wait_until_applied(Rule::on(PRODUCE, Action::SwallowAnswer).once())
            .await;
        // At a random moment.
        tokio::time::sleep(Duration::from_millis(rand::random_range(0..300))).await;
        daemon.kill();
        proxy.clear();
        daemon.start_again();
        wait_mirroring(&mut daemon, &topic, 2).await;
    }
    let counts = load.stop().await;
    counts.assert_nothing_failed();
    arrives(source, destination, &[&topic]).await;
    assert_eq!(
        daemon.metric_sum("truemirror_failures_total", &[]).await,
        0.0
    );
}

async fn wait_mirroring(daemon: &mut Daemon, topic: &str, partitions: i32) {
    daemon
        .wait_until("all mirroring", |status| {
            (0..partitions).all(|p| is_in(status, topic, p, "MIRRORING"))
        })
        .await;
}

// ---- Foreign writers

#[tokio::test(flavor = "multi_thread")]
async fn another_producers_write_to_the_destination_fails_only_its_partition() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 2, 1, &[]).await;
    let partitions = [(topic.clone(), 0), (topic.clone(), 1)];
    let load = Load::start(&source.bootstrap(), 400, &partitions);
    let mut daemon = start(source, destination, &[&topic], "");
    wait_mirroring(&mut daemon, &topic, 2).await;
    let foreign = Producer::new(&destination.bootstrap(), &ProducerOptions::default()).await;
    let at = foreign.produce(&topic, 0, &texts("foreign", 1)).await[0];
    let words = [
        &format!("destination changed by another writer at offset {at}") as &str,
        "producer id -1",
    ];
    wait_failed(&mut daemon, &topic, 0, &words).await;
    let neighbour_goes_on = async || {
        let before = end(destination, &topic, 1).await;
        eventually!(
            "the neighbour goes on",
            [now = end(destination, &topic, 1).await],
            now > before + 200
        );
    };
    // Batches in flight land after the foreign record, which may take a while. The daemon sends no
    // batch after that.
    let mut end_when_failed = at;
    loop {
        let found = end(destination, &topic, 0).await;
        assert!(found - at <= 1 + 5 * 400, "foreign at {at}, end {found}");
        if found == end_when_failed {
            break;
        }
        end_when_failed = found;
        neighbour_goes_on().await;
    }
    neighbour_goes_on().await;
    assert_eq!(
        end(destination, &topic, 0).await,
        end_when_failed,
        "nothing is appended once it is FAILED"
    );
    load.stop().await;
    wait_mirrored(&mut daemon, &topic, 1).await;
    let status = daemon.status().await.unwrap();
    assert!(is_in(&status, &topic, 0, "FAILED"));
}

#[tokio::test(flavor = "multi_thread")]
async fn another_producers_write_to_an_idle_destination_partition_is_detected_at_the_next_append() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic-idle");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &texts("ours", 10)).await;
    let mut daemon = start(source, destination, &[&topic], "");
    wait_mirrored(&mut daemon, &topic, 0).await;
    let options = ProducerOptions::default().idempotent();
    let foreign = Producer::new(&destination.bootstrap(), &options).await;
    assert_eq!(foreign.produce(&topic, 0, &texts("foreign", 1)).await, [10]);
    let writer = batches(destination, &topic, 0)
        .await
        .last()
        .unwrap()
        .producer_id;
    produce(source, &topic, 0, &texts("more", 1)).await;
    let words = [
        "destination changed by another writer at offset 10",
        &format!("producer id {writer}") as &str,
    ];
    wait_failed(&mut daemon, &topic, 0, &words).await;
    produce(source, &topic, 0, &texts("more", 5)).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(
        end(destination, &topic, 0).await <= 12,
        "at most the append that showed it"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_to_the_destination_while_truemirror_is_down_fails_its_partition_at_the_restart() {
    let (source, destination) = shared_pair().await;
    let topic = unique("foreign-down");
    source.create_topic(&topic, 3, 1, &[]).await;
    for partition in 0..3 {
        produce(source, &topic, partition, &texts("ours", 10)).await;
    }
    let mut daemon = start(source, destination, &[&topic], "");
    for partition in 0..3 {
        wait_mirrored(&mut daemon, &topic, partition).await;
    }
    daemon.terminate().await;
    let options = ProducerOptions::default().idempotent();
    let foreign = Producer::new(&destination.bootstrap(), &options).await;
    for partition in 0..2 {
        foreign
            .produce(&topic, partition, &texts("foreign", 1))
            .await;
    }
    let writer = batches(destination, &topic, 0)
        .await
        .last()
        .unwrap()
        .producer_id;
    // In partition 0 the source grows too, so that both logs have offset 10. In partition 1 the
    // destination is ahead.
    produce(source, &topic, 0, &texts("more", 5)).await;
    produce(source, &topic, 2, &texts("more", 5)).await;
    daemon.start_again();
    let words = ["offset 10", &format!("producer id {writer}") as &str];
    for partition in 0..2 {
        wait_failed(&mut daemon, &topic, partition, &words).await;
        assert_eq!(end(destination, &topic, partition).await, 11);
    }
    wait_mirrored(&mut daemon, &topic, 2).await;
    assert_eq!(end(destination, &topic, 2).await, 15);
}

// ---- Batches that the destination rejects

#[tokio::test(flavor = "multi_thread")]
async fn max_message_bytes_is_synced_before_the_records() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source
        .create_topic(&topic, 1, 1, &[("max.message.bytes", "3000000")])
        .await;
    let mut ten = texts("small", 10);
    ten[5] = large(2_500_000);
    produce(source, &topic, 0, &ten).await;
    let _daemon = start(source, destination, &[&topic], "");
    arrives(source, destination, &[&topic]).await;
    assert_eq!(end(destination, &topic, 0).await, 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn max_message_bytes_lowered_on_the_destination_is_restored_automatically() {
    let (source, destination) = shared_pair().await;
    let big = unique("topic-big");
    let good = unique("topic-good");
    source
        .create_topic(&big, 1, 1, &[("max.message.bytes", "3000000")])
        .await;
    source.create_topic(&good, 1, 1, &[]).await;
    let mut daemon = start(source, destination, &[&big, &good], "");
    produce(source, &big, 0, &texts("small", 5)).await;
    wait_mirrored(&mut daemon, &big, 0).await;
    arrives(source, destination, &[&big]).await;
    lower_limit(destination, &big).await;
    let mut rest = texts("after", 5);
    rest[0] = large(2_500_000);
    produce(source, &big, 0, &rest).await;
    produce(source, &good, 0, &texts("good", 5)).await;
    arrives(source, destination, &[&big, &good]).await;
    wait_mirrored(&mut daemon, &big, 0).await;
    // The records may have arrived before the lower limit took effect.
    poll_until("it is held again", async || {
        let said = daemon.log_lines_with(&[
            "topic config overrides applied",
            "max.message.bytes=3000000",
        ]);
        let of_big = ConfigOf::Topic(big.clone());
        let found = destination.describe_config(&of_big).await;
        let limit = found["max.message.bytes"].clone();
        (!said.is_empty() && limit == "3000000")
            .then_some(())
            .ok_or_else(|| format!("{limit}, {said:?}"))
    })
    .await;
    let status = daemon.status().await.unwrap();
    assert!(partition(&status, &big, 0).is_some_and(|one| one["permanent"] == false));
}

/// Sets `max.message.bytes` to the broker default. Does not wait until that is visible, because
/// truemirror may revert it first.
async fn lower_limit(cluster: &KafkaCluster, topic: &str) {
    let config = AlterableConfig::default()
        .with_name(StrBytes::from_static_str("max.message.bytes"))
        .with_config_operation(0)
        .with_value(Some(StrBytes::from_static_str("1048588")));
    let resource = AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(StrBytes::from_string(topic.to_owned()))
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let answer = cluster.admin(1, &request).await;
    assert_eq!(answer.responses[0].error_code, 0, "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_without_key_fails_its_partition_while_the_destination_compacts() {
    let (source, destination) = shared_pair().await;
    let (keyless, good) = (unique("keyless"), unique("keyless-good"));
    for topic in [&keyless, &good] {
        source.create_topic(topic, 1, 1, &[]).await;
    }
    // Read the configs only once, at startup. Otherwise truemirror would revert the change made
    // below.
    let text = config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[&keyless, &good],
        "",
    );
    let text = text.set("mirror.metadata_refresh_interval", "1h");
    let mut daemon = Daemon::start(&text);
    produce(source, &keyless, 0, &texts("keyed", 3)).await;
    arrives(source, destination, &[&keyless]).await;
    let of_keyless = ConfigOf::Topic(keyless.clone());
    destination
        .alter_config(&of_keyless, &[("cleanup.policy", Some("compact"))])
        .await;
    let no_key = TestRecord {
        key: None,
        ..TestRecord::new("", "no key")
    };
    produce(source, &keyless, 0, &[no_key]).await;
    let words = ["offset 3", "INVALID_RECORD", "87", "cleanup.policy"];
    wait_failed(&mut daemon, &keyless, 0, &words).await;
    produce(source, &good, 0, &texts("good", 5)).await;
    arrives(source, destination, &[&good]).await;
    assert_eq!(end(destination, &keyless, 0).await, 3);
    destination
        .alter_config(&of_keyless, &[("cleanup.policy", Some("delete"))])
        .await;
    arrives(source, destination, &[&keyless, &good]).await;
    wait_mirrored(&mut daemon, &keyless, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_without_keys_from_before_compaction_stop_their_partition_and_no_other() {
    let (source, destination) = shared_pair().await;
    let (topic, good) = (unique("topic"), unique("topic-good"));
    source.create_topic(&topic, 2, 1, &[]).await;
    source.create_topic(&good, 1, 1, &[]).await;
    let no_key = TestRecord {
        key: None,
        ..TestRecord::new("", "no key")
    };
    produce(source, &topic, 0, &vec![no_key; 3]).await;
    for partition in 0..2 {
        produce(source, &topic, partition, &texts("keyed", 3)).await;
    }
    let of_topic = ConfigOf::Topic(topic.clone());
    source
        .alter_config(&of_topic, &[("cleanup.policy", Some("compact"))])
        .await;
    let attempts = "max_attempts = 3";
    let mut daemon = start(source, destination, &[&topic, &good], attempts);
    let words = ["offset 0", "INVALID_RECORD", "87", "records need keys"];
    wait_failed(&mut daemon, &topic, 0, &words).await;
    daemon
        .wait_until("no more attempts are made", |status| {
            partition(status, &topic, 0).is_some_and(|one| one["permanent"] == true)
        })
        .await;
    let refusals = "truemirror_append_errors_total";
    let code = [("code", "INVALID_RECORD")];
    let made = daemon.metric_sum(refusals, &code).await;
    assert!((1.0..=4.0).contains(&made), "{made} attempts");
    // Other partitions keep mirroring, even in the same topic.
    produce(source, &topic, 1, &texts("more", 5)).await;
    produce(source, &good, 0, &texts("good", 5)).await;
    arrives(source, destination, &[&good]).await;
    eventually!(
        "the neighbour has all records",
        [found = end(destination, &topic, 1).await],
        found == 8
    );
    wait_mirrored(&mut daemon, &topic, 1).await;
    assert_eq!(end(destination, &topic, 0).await, 0, "nothing slips in");
    assert_eq!(daemon.metric_sum(refusals, &code).await, made);
    // The remedy in the error message works.
    destination
        .alter_config(&of_topic, &[("cleanup.policy", Some("delete"))])
        .await;
    let recover = ["recover", "--mirror", "test", "--topics", &topic];
    done(&mut daemon, &recover).await;
    arrives(source, destination, &[&topic, &good]).await;
    assert_eq!(end(destination, &topic, 0).await, 6);
    wait_mirrored(&mut daemon, &topic, 0).await;
    // The change also survives a restart, although the new process did not apply the overrides.
    restart(&mut daemon).await;
    produce(source, &topic, 0, &texts("more", 5)).await;
    arrives(source, destination, &[&topic]).await;
    let policy = destination.describe_config(&of_topic).await;
    assert_eq!(policy["cleanup.policy"], "delete");
}

#[tokio::test(flavor = "multi_thread")]
async fn future_timestamps_are_mirrored_unchanged() {
    const LIMIT: &str = "message.timestamp.after.max.ms";
    const TEN_DAYS: i64 = 10 * 24 * 3_600_000;
    let (source, destination) = shared_pair().await;
    let (topic, ordinary) = (unique("topic"), unique("topic-ordinary"));
    let end_of_time = i64::MAX.to_string();
    source
        .create_topic(&topic, 1, 1, &[(LIMIT, &end_of_time)])
        .await;
    destination.create_topic(&ordinary, 1, 1, &[]).await;
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let at = |timestamp| TestRecord {
        timestamp: Some(timestamp),
        ..TestRecord::new("key", "value")
    };
    let mut times = vec![now, now + TEN_DAYS, now];
    let three: Vec<_> = times.iter().copied().map(at).collect();
    // The destination rejects the second record from an ordinary producer.
    let producer = Producer::new(&destination.bootstrap(), &ProducerOptions::default()).await;
    let refused = producer.try_produce(&ordinary, 0, &three[1..2]).await;
    assert!(refused[0].is_err(), "{refused:?}");
    produce(source, &topic, 0, &three).await;
    let mut daemon = start(source, destination, &[&topic], "");
    wait_mirrored(&mut daemon, &topic, 0).await;
    // Also mirror a live record that is even further in the future.
    times.push(now + 2 * TEN_DAYS);
    produce(source, &topic, 0, &[at(now + 2 * TEN_DAYS)]).await;
    arrives(source, destination, &[&topic]).await;
    let held = destination
        .describe_config(&ConfigOf::Topic(topic.clone()))
        .await;
    assert_eq!(held[LIMIT], end_of_time);
    let seen = read_all(&destination.bootstrap(), &topic, "read_uncommitted").await;
    assert_eq!(seen.len(), times.len());
    for (line, time) in seen.iter().zip(times) {
        assert!(line.contains(&format!("CreateTime({time})")), "{line}");
    }
    let status = daemon.status().await.unwrap();
    assert!(is_in(&status, &topic, 0, "MIRRORING"));
}

// ---- Destination topics that already have records

/// Records with times of their own, so that they can be written twice.
fn dated(seed: u64, count: usize) -> Vec<TestRecord> {
    let mut made = records(seed, count);
    for (at, record) in made.iter_mut().enumerate() {
        record.timestamp = Some(1_700_000_000_000 + at as i64);
    }
    made
}

#[tokio::test(flavor = "multi_thread")]
async fn mirroring_continues_on_a_destination_topic_with_the_same_records_in_different_batches() {
    let (source, destination) = shared_pair().await;
    let topic = unique("adopted");
    for cluster in [source, destination] {
        cluster.create_topic(&topic, 1, 1, &[]).await;
    }
    let all = dated(7, 500);
    // Without idempotence, the batches would be reordered if the leader rejected the first one.
    let as_one = ProducerOptions::default().codec("lz4").idempotent();
    let in_sevens = ProducerOptions::default()
        .codec("zstd")
        .batches_of(7)
        .idempotent();
    Producer::new(&source.bootstrap(), &as_one)
        .await
        .produce(&topic, 0, &all)
        .await;
    // The existing copy ends at a batch boundary of the source.
    Producer::new(&destination.bootstrap(), &in_sevens)
        .await
        .produce(&topic, 0, &all)
        .await;
    assert_ne!(
        batches(source, &topic, 0).await.len(),
        batches(destination, &topic, 0).await.len()
    );
    produce(source, &topic, 0, &texts("more", 50)).await;
    let mut daemon = start(source, destination, &[&topic], "");
    arrives(source, destination, &[&topic]).await;
    assert_eq!(end(destination, &topic, 0).await, 550);
    // The adopted topic is also accepted after a restart.
    daemon.terminate().await;
    produce(source, &topic, 0, &texts("later", 5)).await;
    daemon.start_again();
    wait_mirrored(&mut daemon, &topic, 0).await;
    arrives(source, destination, &[&topic]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_destination_topic_with_different_records_fails_and_is_left_untouched() {
    let (source, destination) = shared_pair().await;
    let ahead = unique("topic-ahead");
    let differs = unique("topic-differs");
    let good = unique("topic-good");
    source.create_topic(&good, 1, 1, &[]).await;
    for (topic, count) in [(&ahead, 10), (&differs, 40)] {
        source
            .create_topic(topic, 1, 1, &[("max.message.bytes", "2000000")])
            .await;
        produce(source, topic, 0, &texts("source", count)).await;
        let configs = [
            ("retention.ms", "86400000"),
            ("max.message.bytes", "1500000"),
        ];
        destination.create_topic(topic, 1, 1, &configs).await;
        produce(destination, topic, 0, &texts("unrelated", 30)).await;
    }
    let mut before = Vec::new();
    for topic in [&ahead, &differs] {
        let records = read_all(&destination.bootstrap(), topic, "read_uncommitted").await;
        assert_eq!(records.len(), 30);
        let configs = destination
            .describe_config(&ConfigOf::Topic(topic.clone()))
            .await;
        before.push((records, configs));
    }
    let mut daemon = start(source, destination, &[&ahead, &differs, &good], "");
    wait_failed(&mut daemon, &ahead, 0, &["offset 10", "30"]).await;
    wait_failed(&mut daemon, &differs, 0, &["differ at offset 0"]).await;
    produce(source, &good, 0, &texts("good", 5)).await;
    arrives(source, destination, &[&good]).await;
    for (topic, (records, configs)) in [&ahead, &differs].into_iter().zip(before) {
        let now = read_all(&destination.bootstrap(), topic, "read_uncommitted").await;
        assert_eq!(now, records);
        let now = destination
            .describe_config(&ConfigOf::Topic(topic.clone()))
            .await;
        assert_eq!(now, configs);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_destination_topic_with_an_open_transaction_is_rejected() {
    let (source, destination) = shared_pair().await;
    let topic = unique("undecided");
    for cluster in [source, destination] {
        cluster.create_topic(&topic, 1, 1, &[]).await;
    }
    let all = dated(9, 20);
    Producer::new(&source.bootstrap(), &ProducerOptions::default())
        .await
        .produce(&topic, 0, &all)
        .await;
    let mut options = ProducerOptions::default().transactional(&unique("open"));
    // Longer than the test takes.
    let timeout = ("transaction.timeout.ms".to_owned(), "600000".to_owned());
    options.extra.push(timeout);
    let open = Producer::new(&destination.bootstrap(), &options).await;
    open.begin().await;
    open.produce(&topic, 0, &all[..10]).await;
    let mut daemon = start(source, destination, &[&topic], "");
    let words = ["open transaction", "offset 0"];
    wait_failed(&mut daemon, &topic, 0, &words).await;
    assert_eq!(end(destination, &topic, 0).await, 10);
    open.abort().await;
}
