//! Tests a mirror with a large backlog: with a high-latency source, under a bandwidth limit, and
//! while other producers write to the destination.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::eventually;
use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::pairs::proxied_pair;
use crate::support::producer::{Load, Producer, ProducerOptions, TestRecord, records};
use crate::support::proxy::{Action, Rule};
use crate::support::settings::Settings;
use crate::support::status::reason;
use crate::support::steps::{arrives, end, end_of, produce, reconfigure};

const FETCH: i16 = 1;

/// Creates a topic with this many batches of 10 KB in each partition.
async fn filled(source: &KafkaCluster, partitions: i32, batches: usize) -> String {
    let topic = unique("backlog");
    source.create_topic(&topic, partitions, 1, &[]).await;
    let options = ProducerOptions::default().codec("none").batches_of(1);
    let producer = Producer::new(&source.direct_bootstrap(), &options).await;
    for partition in 0..partitions {
        let record =
            |number| TestRecord::new(&format!("{partition}/{number}"), &"x".repeat(10_000));
        let records: Vec<_> = (0..batches).map(record).collect();
        producer.produce(&topic, partition, &records).await;
    }
    topic
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_is_copied_despite_high_latency_and_lost_fetch_responses() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topics = [filled(source, 6, 50).await, filled(source, 6, 50).await];
    let topics = topics.each_ref().map(String::as_str);
    source
        .proxy()
        .add(Rule::on(FETCH, Action::CutAnswer).after(4).times(2));
    source
        .proxy()
        .add(Rule::always(Action::DelayAnswer(Duration::from_millis(40))));
    let from = source.bootstrap();
    let to = destination.direct_bootstrap();
    let mut daemon = Daemon::start(&config(&from, &to, &topics, "[limits]\nmemory = \"4MiB\""));
    arrives(source, destination, &topics).await;
    // The partitions are back in the long poll.
    produce(source, topics[0], 3, &records(1, 5)).await;
    arrives(source, destination, &topics).await;
    assert_eq!(
        daemon.metric_sum("truemirror_failures_total", &[]).await,
        0.0
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bandwidth_limit_is_reported_starves_no_partition_and_is_lifted_by_a_reload() {
    let (source, destination) = shared_pair().await;
    for table in ["fetch", "append"] {
        // At this limit the backlog takes 500 s.
        let behind = filled(source, 1, 500).await;
        let current = filled(source, 1, 1).await;
        let limit = format!("[mirror.{table}]\nmax_bytes_per_second = \"10KiB\"");
        let from = source.bootstrap();
        let to = destination.bootstrap();
        let mut daemon = Daemon::start(&config(&from, &to, &[&behind, &current], &limit));
        let key = format!("mirror.{table}.max_bytes_per_second");
        daemon
            .wait_until(&key, |status| reason(status, &behind, 0).contains(&key))
            .await;
        produce(source, &current, 0, &records(1, 5)).await;
        arrives(source, destination, &[&current]).await;
        assert!(end_of(destination, &behind).await < 500);
        reconfigure(&daemon, |file| file.unset(&key));
        arrives(source, destination, &[&behind]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copying_a_backlog_detects_other_producers_on_the_destination_broker() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let behind = filled(source, 1, 500).await;
    let own = unique("own");
    destination.create_topic(&own, 1, 1, &[]).await;
    let from = source.direct_bootstrap();
    let to = destination.direct_bootstrap();
    let load = Load::start(&to, 20, &[(own, 0)]);
    // At this limit the backlog takes 500 s.
    let limit = "[mirror.append]\nmax_bytes_per_second = \"10KiB\"";
    let daemon = Daemon::start(&config(&from, &to, &[&behind], limit));
    daemon
        .wait_logged(&["other producers write to the destination broker"])
        .await;
    reconfigure(&daemon, |file| {
        file.unset("mirror.append.max_bytes_per_second")
    });
    arrives(source, destination, &[&behind]).await;
    load.stop().await.assert_nothing_failed();
    // Without an authorizer, the broker reports the permission for all topics.
    daemon.assert_never_logged("topics that truemirror cannot see");
}

#[tokio::test(flavor = "multi_thread")]
async fn comparing_both_logs_after_a_restart_reads_little_of_the_source() {
    const BACKLOG_BYTES: usize = 2_000 * 800;
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("compared");
    source.create_topic(&topic, 1, 1, &[]).await;
    let options = ProducerOptions::default().codec("none").batches_of(10);
    let producer = Producer::new(&source.direct_bootstrap(), &options).await;
    let records = vec![TestRecord::new("", &"x".repeat(800)); 2_000];
    producer.produce(&topic, 0, &records).await;
    let from = source.bootstrap();
    let to = destination.direct_bootstrap();
    let mut daemon = Daemon::start(&config(&from, &to, &[&topic], ""));
    arrives(source, destination, &[&topic]).await;
    end(&mut daemon).await;

    producer.produce(&topic, 0, &records).await;
    let fetched = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&fetched);
    let count = Action::ReplaceAnswer(Arc::new(move |_, _, answer| {
        // The number of empty responses depends on timing, so ignore them.
        if answer.len() > 800 {
            counted.fetch_add(answer.len(), Ordering::Relaxed);
        }
    }));
    source.proxy().add(Rule::on(FETCH, count));
    daemon.start_again();
    eventually!(
        "the backlog is copied",
        [end = end_of(destination, &topic).await],
        end == 4_000
    );
    // Measure before the checker's consumer reads, because its responses would count too.
    let compared = fetched.load(Ordering::Relaxed) - BACKLOG_BYTES;
    assert!(compared < 400_000, "{compared} bytes");
    arrives(source, destination, &[&topic]).await;
}
