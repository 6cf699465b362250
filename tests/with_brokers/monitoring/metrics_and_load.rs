//! Tests the metrics and the resource use of a running mirror: lag, topics that are created or
//! deleted, idle partitions, hundreds of topics, and a broker restart.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use tokio::time::Instant;
use truemirror_domain::failover::producer_ids::IdLevels;

use crate::eventually;
use crate::support::daemon::{Daemon, config, series};
use crate::support::ends::{ends, wait_for_same_end};
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::operate::operate;
use crate::support::pairs::{proxied_pair, three_destinations};
use crate::support::poll_until;
use crate::support::process::{cpu_time, open_files, resident_bytes};
use crate::support::producer::{Load, Producer, ProducerOptions, TestRecord, records};
use crate::support::producer_ids::next_producer_id;
use crate::support::settings::Settings;
use crate::support::status::{
    Progress, count, is_in, partition, partitions, scaled, wait_mirrored,
};
use crate::support::steps::{all_flow, arrives, produce, restart, start};

#[tokio::test(flavor = "multi_thread")]
async fn each_partition_has_its_own_metrics() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 3, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 10)).await;
    produce(source, &topic, 1, &records(2, 20)).await;
    let mut daemon = start(source, destination, &[&topic]);
    arrives(source, destination, &[&topic]).await;
    for (index, wanted) in [("0", 10.0), ("1", 20.0), ("2", 0.0)] {
        wait_mirrored(&mut daemon, &topic, index.parse().unwrap()).await;
        let labels = [("topic", topic.as_str()), ("partition", index)];
        // The status may show a new state before the gauges are updated.
        eventually!(
            "counters and gauges",
            [found = [
                daemon
                    .metric("truemirror_records_mirrored_total", &labels)
                    .await,
                daemon.metric("truemirror_lag_records", &labels).await,
                daemon.metric("truemirror_partition_state", &labels).await,
            ]],
            found == [wanted, 0.0, 2.0]
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_of_a_deleted_topic_are_removed() {
    let (source, destination) = shared_pair().await;
    let kept = unique("topic-kept");
    let removed = unique("topic-removed");
    for topic in [&kept, &removed] {
        source.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &records(1, 10)).await;
    }
    let mut daemon = start(source, destination, &[&kept, &removed]);
    arrives(source, destination, &[&kept, &removed]).await;

    source.delete_topic(&removed).await;
    eventually!(
        "the series of the deleted topic are gone",
        [text = daemon.metrics().await.unwrap()],
        text.contains(&kept) && !text.contains(&removed)
    );
    assert_eq!(ends_of(destination, &removed).await, (0, 10));

    restart(&mut daemon).await;
    wait_mirrored(&mut daemon, &kept, 0).await;
    let text = daemon.metrics().await.unwrap();
    assert!(!text.contains(&removed), "{text}");
    assert!(text.contains(&kept));
}

async fn ends_of(cluster: &KafkaCluster, topic: &str) -> (i64, i64) {
    ends(&cluster.direct_bootstrap(), topic, "read_uncommitted").await[&0]
}

#[tokio::test(flavor = "multi_thread")]
async fn records_beyond_the_last_stable_offset_do_not_count_as_lag() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 10)).await;
    let options = ProducerOptions::default().transactional(&unique("open"));
    let open = Producer::new(&source.bootstrap(), &options).await;
    open.begin().await;
    open.produce(&topic, 0, &records(2, 1)).await;
    produce(source, &topic, 0, &records(3, 100)).await;
    let mut daemon = start(source, destination, &[&topic]);
    let status = daemon
        .wait_until("all that is decided is copied", |status| {
            is_in(status, &topic, 0, "MIRRORING")
                && partition(status, &topic, 0)
                    .is_some_and(|p| p["lag_records"] == 0 && p["destination_high_watermark"] == 10)
        })
        .await;
    let shown = partition(&status, &topic, 0).unwrap();
    assert_eq!(shown["source_last_stable_offset"], 10);
    assert_eq!(shown["source_high_watermark"], 111);
    assert_eq!(shown["undecided_records"], 101);
    let labels = [("topic", topic.as_str())];
    let undecided = "truemirror_undecided_records";
    daemon
        .wait_metric("truemirror_lag_records", &labels, 0.0)
        .await;
    daemon.wait_metric(undecided, &labels, 101.0).await;
    assert_eq!(ends_of(destination, &topic).await, (0, 10));
    open.commit().await;
    daemon
        .wait_until("all of it is decided and copied", |status| {
            partition(status, &topic, 0)
                .is_some_and(|p| p["undecided_records"] == 0 && p["lag_records"] == 0)
        })
        .await;
    arrives(source, destination, &[&topic]).await;
    assert_eq!(ends_of(destination, &topic).await, (0, 112));
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_created_later_are_mirrored_even_if_they_are_empty() {
    let (source, destination) = shared_pair().await;
    let prefix = unique("topic");
    let one = format!("{prefix}-1");
    let two = format!("{prefix}-2");
    let mut daemon = start(source, destination, &[&format!("{prefix}.*")]);
    daemon
        .wait_until("it runs", |status| status["mirrors"][0].is_object())
        .await;
    source.create_topic(&one, 2, 1, &[]).await;
    produce(source, &one, 0, &records(1, 10)).await;
    arrives_soon(source, destination, &one).await;
    tokio::time::sleep(scaled(Duration::from_secs(1), Duration::from_secs(5))).await;
    source.create_topic(&two, 3, 1, &[]).await;
    arrives_soon(source, destination, &two).await;
    let status = daemon
        .wait_until("both mirrored", |status| count(status, "MIRRORING") == 5)
        .await;
    for (topic, partitions) in [(&one, 2), (&two, 3)] {
        assert_eq!(
            destination.partitions(topic).await.unwrap().len(),
            partitions
        );
        for index in 0..partitions {
            assert!(is_in(&status, topic, index as i32, "MIRRORING"));
        }
    }
}

/// Waits for the copy, which takes one metadata refresh (1 s) plus any delay on a busy machine.
async fn arrives_soon(source: &KafkaCluster, destination: &KafkaCluster, topic: &str) {
    let from = source.bootstrap();
    let to = destination.bootstrap();
    wait_for_same_end(&from, &to, &[topic]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_mirror_sends_few_requests_and_uses_little_cpu() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let idle = unique("topic-idle");
    let deleted = unique("topic-deleted");
    for topic in [&idle, &deleted] {
        source.create_topic(topic, 2, 1, &[]).await;
        produce(source, topic, 0, &records(1, 10)).await;
    }
    let text = config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[&idle, &deleted],
        "",
    );
    // The default would be 30 s; the deletion is to be found sooner.
    let text = text.set("mirror.metadata_refresh_interval", "10s");
    let levels = IdLevels {
        active: next_producer_id(source).await,
        standby: next_producer_id(destination).await,
    };
    let mut daemon = Daemon::start(&text);
    for index in 0..2 {
        wait_mirrored(&mut daemon, &idle, index).await;
        wait_mirrored(&mut daemon, &deleted, index).await;
    }
    // A new standby first uses up producer IDs, unless an earlier test has done that.
    eventually!(
        "the producer IDs are apart",
        [status = operate(&mut daemon, &["status"]).await],
        String::from_utf8_lossy(&status.stdout).contains("No action needed")
    );
    if levels.goal().is_some() {
        let has_reserve = "the producer IDs of the standby are above";
        daemon.wait_logged(&[has_reserve]).await;
    }
    assert_quiet(&daemon, source, destination, "idle").await;
    source.delete_topic(&deleted).await;
    eventually!(
        "the copy has been checked",
        [status = operate(&mut daemon, &["status"]).await],
        String::from_utf8_lossy(&status.stdout).contains("keep_deleted is not set")
    );
    assert_quiet(&daemon, source, destination, "one topic deleted").await;
    produce(source, &idle, 0, &records(2, 10)).await;
    arrives(source, destination, &[&idle]).await;
}

async fn assert_quiet(
    daemon: &Daemon,
    source: &KafkaCluster,
    destination: &KafkaCluster,
    what: &str,
) {
    let pid = daemon.pid().unwrap();
    let proxies = [source.proxy(), destination.proxy()];
    for proxy in &proxies {
        proxy.reset_counts();
    }
    let begin = Instant::now();
    let used = cpu_time(pid).unwrap();
    tokio::time::sleep(scaled(Duration::from_secs(10), Duration::from_secs(60))).await;
    // A few requests come once a minute, so a short time can have more than its share of them.
    let is_above = || {
        destination.proxy().all_requests().values().sum::<u64>() as f64
            > 3.98 * begin.elapsed().as_secs_f64()
    };
    while is_above() && begin.elapsed() < Duration::from_secs(120) {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let took = begin.elapsed();
    let used = cpu_time(pid).unwrap() - used;
    for proxy in &proxies {
        let counts = proxy.all_requests();
        let rate = counts.values().sum::<u64>() as f64 / took.as_secs_f64();
        println!("{what}: {rate:.2} requests per second: {counts:?}");
        assert!(
            rate <= 4.0,
            "{what}: {rate} requests per second: {counts:?}"
        );
    }
    assert!(
        used.as_secs_f64() < took.as_secs_f64() * 0.05,
        "{what}: {used:?} of CPU in {took:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn hundreds_of_topics_are_mirrored_with_bounded_memory_and_open_files() {
    const PARTITIONS: i32 = 10;
    let (source, destination) = shared_pair().await;
    let prefix = unique("topic");
    let topics: Vec<String> = (0..scaled(25, 200))
        .map(|n| format!("{prefix}-{n}"))
        .collect();
    for topic in &topics {
        source.create_topic(topic, PARTITIONS, 1, &[]).await;
    }
    let all = topics.len() * PARTITIONS as usize;
    write_one_each(source, &topics, PARTITIONS).await;
    let mut daemon = start(source, destination, &[&format!("{prefix}-.*")]);
    let (rss, files) = {
        daemon.wait_until("the process answers", |_| true).await;
        let pid = daemon.pid().unwrap();
        (resident_bytes(pid).unwrap(), open_files(pid).unwrap())
    };
    daemon
        .wait_until("all MIRRORING", |status| count(status, "MIRRORING") == all)
        .await;
    mirrored(&mut daemon, all).await;
    write_one_each(source, &topics, PARTITIONS).await;
    mirrored(&mut daemon, 2 * all).await;
    let pid = daemon.pid().unwrap();
    let grown = resident_bytes(pid).unwrap().saturating_sub(rss);
    // Allow for buffered records up to the limit, plus each partition's metrics and status entry.
    let limit = (48 << 20) + all as u64 * (16 << 10);
    assert!(
        grown < limit,
        "{grown} bytes more memory than at first, allowed are {limit}"
    );
    let more_files = open_files(pid).unwrap().saturating_sub(files);
    assert!(more_files < 20, "{more_files} more open files");
    let status = daemon.status().await.unwrap();
    assert_eq!(partitions(&status).len(), all);
    let names: Vec<&str> = topics.iter().step_by(20).map(String::as_str).collect();
    arrives(source, destination, &names).await;
}

async fn write_one_each(cluster: &KafkaCluster, topics: &[String], partitions: i32) {
    let producer = Producer::new(&cluster.bootstrap(), &ProducerOptions::default()).await;
    let writes = topics.iter().flat_map(|topic| {
        (0..partitions).map(|partition| {
            let producer = producer.clone();
            let topic = topic.clone();
            async move {
                let record = TestRecord::new(&topic, &partition.to_string());
                producer.produce(&topic, partition, &[record]).await
            }
        })
    });
    futures::stream::iter(writes)
        .buffer_unordered(32)
        .collect::<Vec<_>>()
        .await;
}

async fn mirrored(daemon: &mut Daemon, count: usize) {
    poll_until("all records mirrored", async || {
        let text = daemon.metrics().await?;
        let found: f64 = series(&text, "truemirror_records_mirrored_total", &[])
            .iter()
            .sum();
        (found == count as f64)
            .then_some(())
            .ok_or_else(|| format!("{found} of {count}"))
    })
    .await;
}

/// For `tests/run full`: a broker of three restarts.
mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_restarted_destination_broker_stops_only_its_own_partitions() {
        const PARTITIONS: i32 = 30;
        let lent = three_destinations().await;
        let source = lent.source;
        let destination = lent.destination;
        let topic = unique("topic");
        source.create_topic(&topic, PARTITIONS, 1, &[]).await;
        destination.create_topic(&topic, PARTITIONS, 2, &[]).await;
        let partitions: Vec<_> = (0..PARTITIONS).map(|p| (topic.clone(), p)).collect();
        let load = Load::start(&source.bootstrap(), 1000, &partitions);
        let mut daemon = start(source, destination, &[&topic]);
        daemon
            .wait_until("all mirroring", |status| {
                count(status, "MIRRORING") == PARTITIONS as usize
            })
            .await;
        let views = destination.partitions(&topic).await.unwrap();
        let led_by_2: BTreeSet<i32> = views
            .iter()
            .filter(|(_, view)| view.leader == Some(2))
            .map(|(index, _)| *index)
            .collect();
        assert!(!led_by_2.is_empty(), "{views:?}");
        let mut progress = Progress::of(&topic, PARTITIONS);
        // A partition that waited for the stopped broker would pause longer than a busy machine can
        // explain.
        let away = Duration::from_secs(10);
        let restart = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            destination.stop(2).await;
            tokio::time::sleep(away).await;
            destination.start_again(2);
            destination.wait_ready().await;
        };
        tokio::select! {
            () = restart => {}
            () = progress.watch(&mut daemon, &load) => {}
        }
        for (index, pause) in &progress.longest {
            if !led_by_2.contains(index) {
                assert!(
                    *pause < away,
                    "partition {index} is not led by broker 2 ({led_by_2:?}) and stood still for {pause:?}: {progress:?}"
                );
            }
        }
        all_flow(destination, &topic).await;
        load.stop().await;
        arrives(source, destination, &[&topic]).await;
        let failures = daemon.metric_sum("truemirror_failures_total", &[]).await;
        assert_eq!(failures, 0.0);
    }
}
