//! Tests how truemirror handles the Kafka protocol: version negotiation, fetch sessions, lagging
//! followers, throttling, leader changes, idle or unresponsive connections, and changed broker
//! addresses. The tests use dedicated clusters, most of them behind proxies that inject faults.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::configs::quotas::set_quota;
use crate::eventually;
use crate::records::batches::refused_fetches;
use crate::support::checker::{CheckOptions, assert_equal};
use crate::support::daemon::{Daemon, config};
use crate::support::ends::wait_for_same_end;
use crate::support::kafka::{ClusterOptions, KafkaCluster, unique};
use crate::support::pairs::{Kind, LentPair, borrow_pair};
use crate::support::poll_until;
use crate::support::producer::{Load, Producer, ProducerOptions, TestRecord, records};
use crate::support::proxy::{Action, Proxy, Rule};
use crate::support::raw::{API_VERSIONS, FETCH, on_fetch_answer};
use crate::support::settings::Settings;
use crate::support::status::{Progress, is_in, scaled, wait_mirrored};
use crate::support::steps::end_of;

/// Borrows two clusters for the exclusive use of one test. Each has two brokers behind proxies, and
/// node 1 is also the controller.
pub(crate) async fn proxied_pair() -> LentPair {
    static KIND: Kind<2> = Kind::new(1);
    let two = |name| {
        let options = ClusterOptions {
            brokers: 2,
            ..ClusterOptions::new(name)
        };
        options.proxied().with("replica.lag.time.max.ms", "3000")
    };
    borrow_pair(&KIND, two("protocol-source"), two("protocol-destination")).await
}

fn start(source: &str, destination: &KafkaCluster, topic: &str, request_timeout: &str) -> Daemon {
    let text = config(source, &destination.bootstrap(), &[topic], "");
    // Only this log level shows where the time goes after an outage.
    let level = [(
        "RUST_LOG",
        "info,truemirror::mirror=debug,truemirror::kafka=debug",
    )];
    Daemon::start_with(
        &text.set("destination.request_timeout", request_timeout),
        &level,
    )
}

async fn arrives(source: &KafkaCluster, destination: &KafkaCluster, topic: &str) {
    let from = source.direct_bootstrap();
    let to = destination.direct_bootstrap();
    wait_for_same_end(&from, &to, &[topic]).await;
    assert_equal(&from, &to, &[topic], &CheckOptions::default()).await;
}

async fn produce(cluster: &KafkaCluster, topic: &str, partition: i32, records: &[TestRecord]) {
    let options = ProducerOptions::default();
    Producer::new(&cluster.direct_bootstrap(), &options)
        .await
        .produce(topic, partition, records)
        .await;
}

async fn assert_never_failed(daemon: &mut Daemon) {
    let failures = daemon.metric_sum("truemirror_failures_total", &[]).await;
    assert_eq!(failures, 0.0, "{:#?}", daemon.log_lines_with(&["FAILED"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn api_versions_is_retried_after_an_unsupported_version_response() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 10)).await;
    let before = [source, destination].map(|cluster| {
        let proxy = cluster.proxy();
        proxy.reset_counts();
        let old = Action::AnswerItself(Arc::new(|request| {
            let version = i16::from_be_bytes([request[2], request[3]]);
            let mut answer = request[4..8].to_vec();
            // UNSUPPORTED_VERSION, and one api: ApiVersions 0 to 3.
            answer.extend([0, 35, 0, 0, 0, 1, 0, 18, 0, 0, 0, 3]);
            (version > 3).then_some(answer)
        }));
        proxy.add(Rule::on(API_VERSIONS, old));
        proxy.applied()
    });
    let mut daemon = start(&source.bootstrap(), destination, &topic, "30s");
    wait_mirrored(&mut daemon, &topic, 0).await;
    arrives(source, destination, &topic).await;
    for (cluster, before) in [source, destination].into_iter().zip(before) {
        let proxy = cluster.proxy();
        assert!(proxy.applied() > before);
        // Version 3 is only used on a connection that received this response, so such connections
        // have carried all the traffic.
        assert!(proxy.requests_in(API_VERSIONS, 3) > 0);
        assert_eq!(proxy.requests_in(API_VERSIONS, 0), 0);
    }
    assert_never_failed(&mut daemon).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_fetch_session_is_recreated() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("topic");
    source.create_topic(&topic, 2, 1, &[]).await;
    // Put both partitions on the broker that will be restarted. The other one is the controller.
    for partition in 0..2 {
        source.reassign(&topic, partition, &[2]).await;
    }
    let partitions = [(topic.clone(), 0), (topic.clone(), 1)];
    let load = Load::start(&source.direct_bootstrap(), 200, &partitions);
    let mut daemon = start(&source.bootstrap(), destination, &topic, "30s");
    wait_mirroring(&mut daemon, &topic, 2).await;
    let proxy = source.proxy();
    for code in [70, 71] {
        let refuse = on_fetch_answer(move |answer| {
            answer.error_code = code;
            answer.session_id = 0;
            answer.responses.clear();
        });
        proxy
            .add_and_wait_until_applied(Rule::on(FETCH, Action::ReplaceAnswer(refuse)).once())
            .await;
        let delivered = load.delivered();
        mirrored_beyond(&mut daemon, &topic, delivered).await;
    }
    source.kill(2);
    source.start_again(2);
    source.wait_ready().await;
    let delivered = load.delivered();
    mirrored_beyond(&mut daemon, &topic, delivered + 100).await;
    load.stop().await;
    arrives(source, destination, &topic).await;
    assert_never_failed(&mut daemon).await;
    // The spaces match the log level, not a part of an error name.
    let errors = daemon.log_lines_with(&[" ERROR "]);
    assert!(errors.is_empty(), "{errors:#?}");
}

async fn wait_mirroring(daemon: &mut Daemon, topic: &str, partitions: i32) {
    daemon
        .wait_until("all mirroring", |status| {
            (0..partitions).all(|p| is_in(status, topic, p, "MIRRORING"))
        })
        .await;
}

/// Waits until the daemon has mirrored `count` records of the topic since it was last started.
async fn mirrored_beyond(daemon: &mut Daemon, topic: &str, count: u64) {
    eventually!(
        "records mirrored",
        [
            labels = [("topic", topic)],
            mirrored = daemon
                .metric_sum("truemirror_records_mirrored_total", &labels)
                .await
        ],
        mirrored >= count as f64
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn mirroring_survives_a_lagging_follower_and_a_preferred_read_replica() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 2, &[]).await;
    source.move_leader(&topic, 0, 1).await;
    produce(source, &topic, 0, &records(1, 10)).await;
    let mut daemon = start(&source.bootstrap(), destination, &topic, "30s");
    arrives(source, destination, &topic).await;
    let elsewhere = on_fetch_answer(|answer| {
        let partitions = answer
            .responses
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions);
        for partition in partitions {
            partition.preferred_read_replica = kafka_protocol::messages::BrokerId(2);
            partition.records = None;
        }
    });
    source
        .proxy()
        .add_and_wait_until_applied(Rule::on(FETCH, Action::ReplaceAnswer(elsewhere)).times(4))
        .await;
    produce(source, &topic, 0, &records(2, 10)).await;
    arrives(source, destination, &topic).await;
    source.pause(2);
    let options = ProducerOptions {
        extra: vec![("acks".into(), "1".into())],
        ..ProducerOptions::default()
    };
    // Use only the running broker. The paused one accepts connections but never responds.
    let alive = source.internal_address(1).to_string();
    let producer = Producer::new(&alive, &options).await;
    producer.produce(&topic, 0, &records(3, 100)).await;
    source.resume(2);
    eventually!(
        "the follower has all records",
        [end = end_of(source, &topic).await],
        end == 120
    );
    arrives(source, destination, &topic).await;
    assert_never_failed(&mut daemon).await;
    let resumes = daemon
        .metric_sum("truemirror_resumes_total", &[("cause", "repeated")])
        .await;
    assert_eq!(resumes, 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn fetch_throttling_is_respected_and_reported() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &[]).await;
    // The quota is low enough to throttle even a slow machine.
    let (quota, bytes) = scaled((100_000.0, 2_000_000), (50_000.0, 5_000_000));
    let content: Vec<TestRecord> = (0..bytes / 10_000)
        .map(|n| TestRecord {
            value: Some((0..10_000).map(|_| rand::random()).collect()),
            ..TestRecord::new(&n.to_string(), "")
        })
        .collect();
    // A broker never hands out a batch that is larger than the quota of its whole window of ten
    // seconds.
    let options = ProducerOptions::default().batches_of(10);
    let producer = Producer::new(&source.direct_bootstrap(), &options).await;
    producer.produce(&topic, 0, &content).await;
    set_fetch_quota(source, Some(quota)).await;
    let begin = Instant::now();
    let extra = "[mirror.fetch]\nmax_bytes = \"1MiB\"\npartition_max_bytes = \"256KiB\"";
    let text = config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[&topic],
        extra,
    );
    let mut daemon = Daemon::start(&text.set("destination.request_timeout", "10s"));
    wait_mirroring(&mut daemon, &topic, 1).await;
    poll_until("throttled", async || {
        let labels = [("side", "source")];
        match daemon
            .metric_sum("truemirror_throttle_seconds_total", &labels)
            .await
        {
            0.0 => Err("not yet".into()),
            _ => Ok(()),
        }
    })
    .await;
    let from = source.direct_bootstrap();
    let to = destination.direct_bootstrap();
    wait_for_same_end(&from, &to, &[&topic]).await;
    let took = begin.elapsed();
    set_fetch_quota(source, None).await;
    assert_equal(&from, &to, &[&topic], &CheckOptions::default()).await;
    daemon.assert_never_logged("in_flight");
    let reconnects = daemon.metric_sum("truemirror_reconnects_total", &[]).await;
    assert_eq!(reconnects, 0.0);
    let least = Duration::from_secs_f64(f64::from(bytes) / quota * 0.3);
    assert!(took > least, "{took:?} is faster than the quota");
    assert_never_failed(&mut daemon).await;
}

/// Sets or removes the quota on bytes fetched by the daemon's client id.
async fn set_fetch_quota(cluster: &KafkaCluster, bytes_per_second: Option<f64>) {
    let daemons = ("client-id", "truemirror");
    set_quota(cluster, daemons, "consumer_byte_rate", bytes_per_second).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn null_records_in_a_fetch_response_are_treated_as_empty() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("topic");
    source.create_topic(&topic, 1, 1, &[]).await;
    let nulls = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&nulls);
    let null = on_fetch_answer(move |answer| {
        let partitions = answer
            .responses
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions);
        for partition in partitions.filter(|p| p.records.as_ref().is_none_or(|r| r.is_empty())) {
            partition.records = None;
            counter.fetch_add(1, Ordering::Relaxed);
        }
    });
    source
        .proxy()
        .add(Rule::on(FETCH, Action::ReplaceAnswer(null)));
    let mut daemon = start(&source.bootstrap(), destination, &topic, "30s");
    poll_until("null records answered", async || {
        match nulls.load(Ordering::Relaxed) {
            0 => Err("none".into()),
            _ => Ok(()),
        }
    })
    .await;
    wait_mirrored(&mut daemon, &topic, 0).await;
    produce(source, &topic, 0, &records(1, 10)).await;
    arrives(source, destination, &topic).await;
    assert_never_failed(&mut daemon).await;
    assert_eq!(refused_fetches(&mut daemon).await, 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn mirroring_follows_constant_leader_changes_on_both_clusters() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("topic");
    source.create_topic(&topic, 4, 2, &[]).await;
    destination.create_topic(&topic, 4, 2, &[]).await;
    let partitions: Vec<_> = (0..4).map(|p| (topic.clone(), p)).collect();
    let load = Load::start(&source.direct_bootstrap(), 500, &partitions);
    let mut daemon = start(&source.bootstrap(), destination, &topic, "30s");
    wait_mirroring(&mut daemon, &topic, 4).await;
    let (every, rounds) = scaled((Duration::from_secs(3), 4), (Duration::from_secs(10), 12));
    let mut progress = Progress::of(&topic, 4);
    for cluster in [source, destination] {
        let moves = async {
            for round in 0..rounds {
                let next = Instant::now() + every;
                for partition in 0..4 {
                    let to = 1 + (round + partition) % 2;
                    cluster.move_leader(&topic, partition, to).await;
                }
                tokio::time::sleep_until(next).await;
            }
        };
        tokio::select! {
            () = moves => {}
            () = progress.watch(&mut daemon, &load) => {}
        }
    }
    let counts = load.stop().await;
    counts.assert_nothing_failed();
    arrives(source, destination, &topic).await;
    assert_never_failed(&mut daemon).await;
    let longest = progress.longest.values().max().unwrap();
    // This is shorter than any request timeout. Exact latency cannot be tested in parallel with
    // other tests.
    assert!(*longest < Duration::from_secs(15), "{progress:?}");
}

/// For `tests/run full`: brokers restart, freeze or close idle connections.
mod long {
    use super::*;

    /// Like `proxied_pair`, but without proxies, so that ports can change. The brokers close
    /// connections that have been idle for 3 s.
    async fn plain_pair() -> LentPair {
        static KIND: Kind<2> = Kind::new(1);
        let idle = ("connections.max.idle.ms", "3000");
        let source = ClusterOptions {
            brokers: 2,
            ..ClusterOptions::new("plain-source")
        };
        borrow_pair(
            &KIND,
            source.with(idle.0, idle.1),
            ClusterOptions::new("plain-destination").with(idle.0, idle.1),
        )
        .await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn idle_connections_closed_by_the_broker_are_reopened_without_warnings() {
        let lent = plain_pair().await;
        let source = lent.source;
        let destination = lent.destination;
        let topic = unique("topic");
        source.create_topic(&topic, 1, 1, &[]).await;
        produce(source, &topic, 0, &records(1, 10)).await;
        let text = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "")
            .set("mirror.metadata_refresh_interval", "1h");
        let mut daemon = Daemon::start(&text);
        wait_mirrored(&mut daemon, &topic, 0).await;
        tokio::time::sleep(scaled(Duration::from_secs(10), Duration::from_secs(60))).await;
        produce(source, &topic, 0, &records(2, 1)).await;
        arrives(source, destination, &topic).await;
        assert_never_failed(&mut daemon).await;
        assert_eq!(daemon.warnings(), Vec::<String>::new());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_unresponsive_cluster_is_reported_and_mirroring_resumes_when_it_recovers() {
        let lent = proxied_pair().await;
        let source = lent.source;
        let destination = lent.destination;
        let topic = unique("topic");
        source.create_topic(&topic, 2, 2, &[]).await;
        destination.create_topic(&topic, 2, 2, &[]).await;
        produce(source, &topic, 0, &records(1, 100)).await;
        let mut daemon = start(
            &source.bootstrap(),
            destination,
            &topic,
            scaled("5s", "30s"),
        );
        arrives(source, destination, &topic).await;
        let frozen_for = scaled(Duration::from_secs(12), Duration::from_secs(60));
        for (number, cluster) in [source, destination].into_iter().enumerate() {
            let begin = Instant::now();
            for id in cluster.broker_ids() {
                cluster.pause(id);
            }
            if number == 1 {
                produce(source, &topic, 0, &records(2, 100)).await;
            }
            let side = if number == 0 {
                "truemirror_source_last_contact_seconds"
            } else {
                "truemirror_destination_last_contact_seconds"
            };
            eventually!(
                "silence and lag are shown",
                [
                    silence = daemon.metric(side, &[]).await,
                    labels = [("topic", topic.as_str()), ("partition", "0")],
                    lag = daemon.metric("truemirror_lag_seconds", &labels).await
                ],
                silence > 3.0 && lag > 3.0
            );
            tokio::time::sleep_until(begin + frozen_for).await;
            for id in cluster.broker_ids() {
                cluster.resume(id);
            }
            cluster.wait_in_sync(&topic).await;
            let content = records(3 + number as u64, 100);
            produce(source, &topic, 1, &content).await;
            arrives(source, destination, &topic).await;
        }
        assert_never_failed(&mut daemon).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn falls_back_to_the_bootstrap_server_when_all_known_brokers_are_unreachable() {
        let lent = plain_pair().await;
        let source = lent.source;
        let destination = lent.destination;
        let topic = unique("topic");
        source.create_topic(&topic, 1, 1, &[]).await;
        produce(source, &topic, 0, &records(1, 10)).await;
        // The bootstrap address stays the same but leads to a new port, as with a load balancer or
        // a changed DNS record.
        let bootstrap = Proxy::start(BTreeMap::from([(1, port_of_broker_1(source))]));
        let name = format!("localhost:{}", bootstrap.port(1));
        let mut daemon = start(&name, destination, &topic, "5s");
        arrives(source, destination, &topic).await;
        source.kill(2);
        source.kill(1);
        source.start_again_on_new_port(1);
        source.start_again_on_new_port(2);
        source.wait_ready().await;
        bootstrap.handle().set_upstream(1, port_of_broker_1(source));
        produce(source, &topic, 0, &records(2, 10)).await;
        arrives(source, destination, &topic).await;
        assert_never_failed(&mut daemon).await;
    }

    fn port_of_broker_1(cluster: &KafkaCluster) -> u16 {
        let servers = cluster.bootstrap();
        let first = servers.split(',').next().unwrap();
        first.rsplit(':').next().unwrap().parse().unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_broker_that_comes_back_on_another_port_is_found_there() {
        let lent = plain_pair().await;
        let source = lent.source;
        let destination = lent.destination;
        let topic = unique("topic");
        source.create_topic(&topic, 1, 1, &[]).await;
        source.reassign(&topic, 0, &[2]).await;
        produce(source, &topic, 0, &records(1, 10)).await;
        let mut daemon = start(&source.bootstrap(), destination, &topic, "5s");
        arrives(source, destination, &topic).await;
        source.kill(2);
        source.start_again_on_new_port(2);
        source.wait_ready().await;
        assert_eq!(source.leader_of(&topic, 0).await, 2);
        produce(source, &topic, 0, &records(2, 10)).await;
        arrives(source, destination, &topic).await;
        assert_never_failed(&mut daemon).await;
    }
}
