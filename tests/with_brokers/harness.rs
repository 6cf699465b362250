//! Tests the test harness itself: its clusters, its fault-injecting proxy, and the checker that
//! compares two topics. All other tests rely on what these report.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::support::checker::{CheckOptions, assert_equal, compare, read_all};
use crate::support::ends::{ends, wait_for_same_end};
use crate::support::kafka::{ClusterOptions, ConfigOf, KafkaCluster, shared_pair, unique};
use crate::support::pairs::three_destinations;
use crate::support::producer::{
    CODECS, Load, Producer, ProducerOptions, TestRecord, odd_records, records,
};
use crate::support::proxy::{Action, Mode, Rule};
use crate::support::segments::{batch_count, batches};
use crate::support::status::scaled;

const PRODUCE: i16 = 0;
const METADATA: i16 = 3;

#[tokio::test]
async fn the_topic_comparison_helper_accepts_equal_topics_with_all_codecs_and_unusual_records() {
    let (source, destination) = shared_pair().await;
    let topic = unique("equal");
    for cluster in [source, destination] {
        cluster.create_topic(&topic, 2, 1, &[]).await;
        for (number, codec) in CODECS.into_iter().enumerate() {
            // Without idempotence, a retried batch would land after the next one.
            let options = ProducerOptions::default().codec(codec).idempotent();
            let producer = Producer::new(&cluster.bootstrap(), &options).await;
            let mut content = odd_records(number as u64);
            content.extend(records(number as u64, 500));
            for record in &mut content {
                record.timestamp.get_or_insert(1_700_000_000_000);
            }
            let offsets = producer.produce(&topic, 1, &content).await;
            let first = (number * content.len()) as i64;
            let expected: Vec<i64> = (first..first + content.len() as i64).collect();
            assert_eq!(offsets, expected, "{codec}");
        }
        let codecs: Vec<i16> = batches(cluster, &topic, 1)
            .await
            .iter()
            .map(|batch| batch.codec)
            .collect();
        for codec in 0..5 {
            assert!(
                codecs.contains(&codec),
                "codec {codec} is missing in {codecs:?}"
            );
        }
    }
    let report = assert_equal(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[&topic],
        &CheckOptions::default(),
    )
    .await;
    assert_eq!((report.partitions, report.records), (2, 5 * 527));
}

#[tokio::test]
async fn null_and_empty_fields_survive_a_round_trip_through_librdkafka() {
    let (source, _) = shared_pair().await;
    let topic = unique("null");
    source.create_topic(&topic, 1, 1, &[]).await;
    let producer = Producer::new(&source.bootstrap(), &ProducerOptions::default()).await;
    let headers = vec![
        ("a".into(), None),
        ("a".into(), Some(Vec::new())),
        (String::new(), Some(vec![0, 255])),
    ];
    let null = TestRecord {
        headers,
        timestamp: Some(5),
        ..TestRecord::default()
    };
    let empty = TestRecord {
        key: Some(Vec::new()),
        value: Some(Vec::new()),
        headers: Vec::new(),
        timestamp: Some(6),
    };
    producer.produce(&topic, 0, &[null, empty]).await;
    assert_eq!(
        read_all(&source.bootstrap(), &topic, "read_committed").await,
        [
            r#"0: offset 0, CreateTime(5), key null, value null, headers ["a"=null, "a"="", ""="\x00\xff"]"#,
            r#"0: offset 1, CreateTime(6), key "", value "", headers []"#,
        ]
    );
}

#[tokio::test]
async fn the_topic_comparison_helper_finds_every_kind_of_difference() {
    let (source, destination) = shared_pair().await;
    let base = TestRecord {
        headers: vec![("h".into(), Some(b"1".to_vec())), ("h".into(), None)],
        timestamp: Some(1_700_000_000_000),
        ..TestRecord::new("key", "value")
    };
    let with = |change: fn(&mut TestRecord)| {
        let mut record = base.clone();
        change(&mut record);
        record
    };
    let cases: [(&str, Vec<TestRecord>, &str); 8] = [
        (
            "value",
            vec![with(|r| r.value = Some(b"valuf".to_vec()))],
            "offset 1: the records differ",
        ),
        (
            "null-key",
            vec![with(|r| r.key = None)],
            "offset 1: the records differ",
        ),
        (
            "empty-value",
            vec![with(|r| r.value = Some(Vec::new()))],
            "offset 1: the records differ",
        ),
        (
            "timestamp",
            vec![with(|r| r.timestamp = Some(1))],
            "offset 1: the records differ",
        ),
        (
            "header-order",
            vec![with(|r| r.headers.reverse())],
            "offset 1: the records differ",
        ),
        (
            "header-null",
            vec![with(|r| r.headers[1].1 = Some(Vec::new()))],
            "offset 1: the records differ",
        ),
        ("missing", vec![], "missing at the destination"),
        (
            "more",
            vec![base.clone(), base.clone()],
            "only at the destination",
        ),
    ];
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let from_producer = Producer::new(&from, &ProducerOptions::default()).await;
    let to_producer = Producer::new(&to, &ProducerOptions::default()).await;
    for (name, at_destination, expected) in cases {
        let topic = unique(name);
        source.create_topic(&topic, 1, 1, &[]).await;
        destination.create_topic(&topic, 1, 1, &[]).await;
        from_producer
            .produce(&topic, 0, &[base.clone(), base.clone()])
            .await;
        to_producer
            .produce(&topic, 0, std::slice::from_ref(&base))
            .await;
        to_producer.produce(&topic, 0, &at_destination).await;
        let report = compare(&from, &to, &[&topic], &CheckOptions::default()).await;
        assert!(
            report
                .differences
                .iter()
                .any(|text| text.contains(expected)),
            "{name}: {:?}",
            report.differences
        );
    }
}

#[tokio::test]
async fn the_topic_comparison_helper_ignores_aborted_records_and_ends_at_the_last_stable_offset() {
    let (source, destination) = shared_pair().await;
    let topic = unique("transactions");
    for cluster in [source, destination] {
        cluster.create_topic(&topic, 1, 1, &[]).await;
    }
    let options = ProducerOptions::default().transactional(&topic);
    let producer = Producer::new(&source.bootstrap(), &options).await;
    producer.begin().await;
    producer.produce(&topic, 0, &records(1, 3)).await;
    producer.abort().await;
    producer.begin().await;
    producer.produce(&topic, 0, &records(2, 3)).await;
    producer.commit().await;
    producer.begin().await;
    producer.produce(&topic, 0, &records(3, 3)).await;
    let seen = ends(&source.bootstrap(), &topic, "read_committed").await;
    assert_eq!(seen[&0], (0, 8), "the open transaction begins at 8");
    let all = ends(&source.bootstrap(), &topic, "read_uncommitted").await;
    assert_eq!(all[&0], (0, 11));
    let read = read_all(&source.bootstrap(), &topic, "read_committed").await;
    assert_eq!(read.len(), 3, "{read:?}");
    let markers = batches(source, &topic, 0).await;
    let markers: Vec<i64> = markers
        .iter()
        .filter(|batch| batch.control)
        .map(|batch| batch.base_offset)
        .collect();
    assert_eq!(markers, [3, 7]);
    producer.abort().await;
    let report = compare(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[&topic],
        &CheckOptions::default(),
    )
    .await;
    assert_eq!(report.records, 3);
    assert!(
        !report.differences.is_empty(),
        "the destination topic is empty"
    );
}

#[tokio::test]
async fn the_helpers_for_configs_batches_load_and_kafka_tools_work() {
    let (source, destination) = shared_pair().await;
    let topic = unique("admin");
    source
        .create_topic(&topic, 3, 1, &[("retention.ms", "1000000")])
        .await;
    let of = ConfigOf::Topic(topic.clone());
    assert_eq!(source.describe_config(&of).await["retention.ms"], "1000000");
    source
        .alter_config(
            &of,
            &[("retention.ms", None), ("max.message.bytes", Some("2000"))],
        )
        .await;
    let configs = source.describe_config(&of).await;
    assert_eq!(configs["max.message.bytes"], "2000");
    assert_ne!(configs["retention.ms"], "1000000");

    let options = ProducerOptions::default().batches_of(10);
    let producer = Producer::new(&source.bootstrap(), &options).await;
    let small: Vec<TestRecord> = (0..100).map(|_| TestRecord::new("k", "v")).collect();
    producer.produce(&topic, 2, &small).await;
    let counts = batch_count(source, &topic).await;
    assert_eq!((counts[0], counts[1]), (0, 0));
    assert!(counts[2] >= 10, "{counts:?}");
    let large = TestRecord::new("k", &"large ".repeat(1000));
    let refused = producer.try_produce(&topic, 2, &[large]).await;
    assert!(refused[0].is_err(), "{refused:?}");
    source
        .alter_config(&of, &[("max.message.bytes", None)])
        .await;

    let load = Load::start(
        &source.bootstrap(),
        2000,
        &[(topic.clone(), 0), (topic.clone(), 1)],
    );
    crate::support::poll_until("some load", async || {
        (load.delivered() > 500)
            .then_some(())
            .ok_or_else(|| "not yet".into())
    })
    .await;
    let counts = load.stop().await;
    counts.assert_nothing_failed();
    for partition in [0, 1] {
        let key = (topic.clone(), partition);
        let seen = ends(&source.bootstrap(), &topic, "read_uncommitted").await;
        assert_eq!(counts.delivered[&key] as i64, seen[&partition].1);
        assert_eq!(counts.last_offset[&key] + 1, seen[&partition].1);
    }

    let printed = source
        .tool(
            "org.apache.kafka.tools.TopicCommand",
            &["--bootstrap-server", &source.direct_bootstrap(), "--list"],
        )
        .await;
    assert!(printed.contains(&topic), "{printed}");

    destination.create_topic(&topic, 3, 1, &[]).await;
    destination.delete_topic(&topic).await;
    assert!(destination.partitions(&topic).await.is_err());
    assert_ne!(source.cluster_id(), destination.cluster_id());
}

/// For `tests/run full`: these tests of the harness start brokers or write many records.
mod long {
    use super::*;

    #[tokio::test]
    async fn leaders_move_when_brokers_die() {
        let lent = three_destinations().await;
        let cluster = lent.destination;
        let topic = unique("leaders");
        cluster.create_topic(&topic, 1, 3, &[]).await;
        cluster.move_leader(&topic, 0, 2).await;
        assert_eq!(cluster.leader_of(&topic, 0).await, 2);
        let producer = Producer::new(&cluster.bootstrap(), &ProducerOptions::default()).await;
        producer.produce(&topic, 0, &records(1, 100)).await;

        cluster.kill(2);
        let leader = cluster.leader_of(&topic, 0).await;
        assert_ne!(leader, 2);
        producer.produce(&topic, 0, &records(2, 100)).await;
        cluster.start_again_on_new_port(2);
        cluster.wait_ready().await;
        cluster.wait_in_sync(&topic).await;

        cluster.stop(leader).await;
        let next = cluster.leader_of(&topic, 0).await;
        assert_ne!(next, leader);
        cluster.start_again(leader);
        cluster.wait_in_sync(&topic).await;

        cluster.pause(next);
        assert_ne!(cluster.leader_of(&topic, 0).await, next);
        cluster.resume(next);
        cluster.wait_in_sync(&topic).await;

        let seen = ends(&cluster.bootstrap(), &topic, "read_committed").await;
        assert_eq!(seen[&0].0, 0);
        assert!(seen[&0].1 >= 200, "{seen:?}");
        let pids: Vec<u32> = [1, 2, 3, crate::support::kafka::CONTROLLER_ID]
            .into_iter()
            .map(|id| cluster.pid(id).unwrap())
            .collect();
        for pid in &pids {
            assert!(crate::support::process::resident_bytes(*pid).unwrap() > 10 << 20);
            assert!(crate::support::process::cpu_time(*pid).unwrap() > Duration::ZERO);
        }
    }

    #[tokio::test]
    async fn the_topic_comparison_helper_compares_many_records_within_its_deadline() {
        let (source, _) = shared_pair().await;
        let topic = unique("many");
        source.create_topic(&topic, 4, 1, &[]).await;
        let options = ProducerOptions::default().codec("lz4");
        let producer = Producer::new(&source.bootstrap(), &options).await;
        let content = records(1, 25_000);
        let rounds = scaled(2, 10);
        for _ in 0..rounds {
            for partition in 0..4 {
                producer.produce(&topic, partition, &content).await;
            }
        }
        let begin = Instant::now();
        let bootstrap = source.bootstrap();
        wait_for_same_end(&bootstrap, &bootstrap, &[&topic]).await;
        let report =
            assert_equal(&bootstrap, &bootstrap, &[&topic], &CheckOptions::default()).await;
        assert_eq!(report.records, rounds * 100_000);
        eprintln!(
            "{} records against themselves: {:?}",
            report.records,
            begin.elapsed()
        );
    }

    #[tokio::test]
    async fn the_proxy_injects_the_requested_faults() {
        let cluster = KafkaCluster::start(ClusterOptions::new("proxy").proxied()).await;
        let topic = unique("proxy");
        cluster.create_topic(&topic, 1, 1, &[]).await;
        let proxy = cluster.proxy();
        let options = ProducerOptions {
            // The time that librdkafka waits for a Produce response. Its request.timeout.ms binds
            // only the broker.
            extra: vec![("socket.timeout.ms".into(), "3000".into())],
            ..ProducerOptions::default().idempotent()
        };
        let producer = Producer::new(&cluster.bootstrap(), &options).await;
        let one = [TestRecord::new("k", "v")];
        assert_eq!(producer.produce(&topic, 0, &one).await, [0]);
        // There can be more than one if the broker was slow or rejected the first.
        let requests = proxy.requests(PRODUCE);
        assert!(requests >= 1, "{:?}", proxy.all_requests());
        assert!(proxy.requests(METADATA) >= 1);
        let in_versions = (0..32).map(|version| proxy.requests_in(PRODUCE, version));
        assert_eq!(in_versions.sum::<u64>(), requests);

        let delay = Duration::from_millis(400);
        proxy.add(Rule::on(PRODUCE, Action::DelayAnswer(delay)).once());
        let begin = Instant::now();
        producer.produce(&topic, 0, &one).await;
        assert!(begin.elapsed() >= delay, "{:?}", begin.elapsed());

        // The broker appends, but its response is lost in one of three ways. The idempotent retry
        // must not append again.
        for action in [Action::CutAnswer, Action::SwallowAnswer, Action::Stall] {
            let before = proxy.applied();
            let requests = proxy.requests(PRODUCE);
            proxy.add(Rule::on(PRODUCE, action.clone()).broker(1).once());
            let end = ends(&cluster.direct_bootstrap(), &topic, "read_committed").await[&0].1;
            producer.produce(&topic, 0, &one).await;
            let seen = ends(&cluster.direct_bootstrap(), &topic, "read_committed").await[&0].1;
            assert_eq!(seen, end + 1, "{action:?}");
            assert_eq!(proxy.applied(), before + 1, "{action:?}");
            assert!(proxy.requests(PRODUCE) >= requests + 2, "{action:?}");
        }

        // The broker never sees it.
        proxy.add(Rule::on(PRODUCE, Action::CutRequest).times(2));
        producer.produce(&topic, 0, &one).await;

        // The broker has appended, but the first response is changed to NOT_LEADER_OR_FOLLOWER (6).
        let spoil = Arc::new(|_key: i16, version: i16, frame: &mut Vec<u8>| {
            let before_error_code = produce_error_at(version, frame);
            frame[before_error_code..before_error_code + 2].copy_from_slice(&6_i16.to_be_bytes());
        });
        let end = ends(&cluster.direct_bootstrap(), &topic, "read_committed").await[&0].1;
        let before = proxy.applied();
        proxy.add(Rule::on(PRODUCE, Action::ReplaceAnswer(spoil)).once());
        producer.produce(&topic, 0, &one).await;
        assert_eq!(proxy.applied(), before + 1);
        let seen = ends(&cluster.direct_bootstrap(), &topic, "read_committed").await[&0].1;
        assert_eq!(seen, end + 1, "the retry was a duplicate");

        // The proxy itself responds, with the correlation id and no body. The broker never sees the
        // request.
        let plain = Producer::new(&cluster.bootstrap(), &ProducerOptions::default()).await;
        let itself = Arc::new(|request: &[u8]| Some(request[4..8].to_vec()));
        proxy.add(Rule::on(PRODUCE, Action::AnswerItself(itself)).once());
        let end = ends(&cluster.direct_bootstrap(), &topic, "read_committed").await[&0].1;
        let refused = plain.try_produce(&topic, 0, &one).await;
        assert!(
            refused[0].as_ref().is_err_and(|e| e.contains("underflow")),
            "{refused:?}"
        );
        let seen = ends(&cluster.direct_bootstrap(), &topic, "read_committed").await[&0].1;
        assert_eq!(seen, end);

        for mode in [Mode::Mute, Mode::Refuse] {
            proxy.set_mode_of_all(mode);
            let other = producer.clone();
            let topic = topic.clone();
            let one = one.clone();
            let write = async move { other.produce(&topic, 0, &one).await };
            tokio::pin!(write);
            let early = tokio::time::timeout(Duration::from_millis(700), &mut write).await;
            assert!(early.is_err(), "{mode:?}: produced all the same");
            proxy.set_mode_of_all(Mode::Pass);
            write.await;
        }
        proxy.close_connections(None);
        cluster.kill(1);
        cluster.start_again_on_new_port(1);
        cluster.wait_ready().await;
        producer.produce(&topic, 0, &one).await;

        let pid = cluster.pid(1).unwrap();
        let directory = cluster.directory().to_owned();
        drop(cluster);
        assert!(!is_alive(pid), "{pid}");
        assert!(!directory.exists());
    }

    #[tokio::test]
    async fn no_broker_outlives_a_killed_test_process() {
        // The test runs itself in a second process, which starts a broker and is killed.
        if let Ok(report) = std::env::var("HARNESS_VICTIM_FILE") {
            let cluster = KafkaCluster::start(ClusterOptions::new("victim")).await;
            std::fs::write(&report, cluster.pid(1).unwrap().to_string()).unwrap();
            std::future::pending::<()>().await;
        }
        let directory = tempfile::tempdir().unwrap();
        let report = directory.path().join("pid");
        let mut victim = crate::support::process::this_test()
            .env("HARNESS_VICTIM_FILE", &report)
            .stdout(std::process::Stdio::null())
            .stderr(std::process::Stdio::null())
            .spawn()
            .unwrap();
        let broker: u32 = crate::support::poll_until("victim's broker", async || {
            if let Some(status) = victim.try_wait().unwrap() {
                panic!("the victim ended: {status}");
            }
            let text = std::fs::read_to_string(&report).map_err(|error| error.to_string())?;
            text.parse()
                .map_err(|error: std::num::ParseIntError| error.to_string())
        })
        .await;
        assert!(is_alive(broker));
        crate::support::process::kill_and_reap(&mut victim);
        crate::support::poll_until("the broker's end", async || {
            (!is_alive(broker))
                .then_some(())
                .ok_or_else(|| format!("pid {broker} lives"))
        })
        .await;
    }
}

/// Returns the position of the error code in a Produce response with one topic and one partition.
/// It follows the correlation id, the header's tags, the topic array, the name, the partition array
/// and the index. These are compact from version 9 on.
fn produce_error_at(version: i16, frame: &[u8]) -> usize {
    if version >= 9 {
        let name = usize::from(frame[6]) - 1;
        4 + 1 + 1 + 1 + name + 1 + 4
    } else {
        let name = usize::from(u16::from_be_bytes([frame[8], frame[9]]));
        4 + 4 + 2 + name + 4 + 4
    }
}

#[test]
fn metric_series_are_selected_by_name_and_labels() {
    let text =
        "# HELP a b\na{x=\"1\",yx=\"2\"} 3\na{x=\"2\"} 4.5\nab 7\na_total{x=\"1\"} 9\nplain 1e3\n";
    type Case<'a> = (&'a str, &'a [(&'a str, &'a str)], &'a [f64]);
    let cases: [Case<'_>; 6] = [
        ("a", &[], &[3.0, 4.5]),
        ("a", &[("x", "1")], &[3.0]),
        ("a", &[("x", "2")], &[4.5]),
        ("a", &[("yx", "2"), ("x", "1")], &[3.0]),
        ("plain", &[], &[1000.0]),
        ("missing", &[], &[]),
    ];
    for (name, labels, expected) in cases {
        assert_eq!(
            crate::support::daemon::series(text, name, labels),
            expected,
            "{name}"
        );
    }
}

/// Whether a process runs: a zombie does not.
fn is_alive(pid: u32) -> bool {
    let stat = std::fs::read_to_string(Path::new("/proc").join(pid.to_string()).join("stat"));
    stat.is_ok_and(|text| !text.rsplit(')').next().unwrap_or("Z").starts_with(" Z"))
}

#[tokio::test]
async fn the_fault_injection_checker_finds_deliberately_damaged_records_with_python() {
    let (cluster, _) = shared_pair().await;
    let name = unique("planted");
    for topic in ["orders", "payments", "accounts", "invoices"] {
        let topic = format!("{name}-{topic}");
        cluster.create_topic(&topic, 3, 1, &[]).await;
    }

    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests");
    let planting = tokio::process::Command::new("python3")
        .env("PYTHONPATH", tests.join("bench"))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .arg(tests.join("faults/planted.py"))
        .args([cluster.bootstrap(), name])
        .arg(cluster.directory())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(Duration::from_secs(600), planting)
        .await
        .unwrap()
        .expect("python3 (Debian package python3)");

    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
}
