//! Kills truemirror or destination leaders while truemirror fills holes. The fillers are control
//! records without sequence numbers, so the broker would not reject a duplicate. Even so, the copy
//! must never end up with an extra one. The tests set no time limits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::eventually;
use crate::support::checker::{CheckOptions, assert_equal};
use crate::support::daemon::{Daemon, config};
use crate::support::ends::wait_for_same_end;
use crate::support::kafka::{KafkaCluster, unique};
use crate::support::pairs::three_destinations;
use crate::support::poll_until;
use crate::support::producer::{Producer, ProducerOptions, TestRecord, records};
use crate::support::settings::Settings;
use crate::support::status::{scaled, seed};
use crate::support::steps::{end_of, produce, start};

async fn equal(source: &KafkaCluster, destination: &KafkaCluster, topics: &[&str]) {
    let from = source.direct_bootstrap();
    let to = destination.direct_bootstrap();
    wait_for_same_end(&from, &to, topics).await;
    let report = assert_equal(&from, &to, topics, &CheckOptions::default()).await;
    eprintln!("{} records equal", report.records);
}

async fn transactional(cluster: &KafkaCluster) -> Producer {
    let options = ProducerOptions::default().transactional(&unique("id"));
    Producer::new(&cluster.direct_bootstrap(), &options).await
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_while_filling_a_large_range_of_aborted_offsets_write_no_extra_filler_record() {
    let (source, destination) = crate::support::kafka::shared_pair().await;
    let topic = unique("hole");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 10)).await;
    // Wide enough that the hole is not already filled if a poll or two are late.
    let width = scaled(120_000, 1_200_000);
    let aborted: Vec<_> = std::iter::repeat_n(TestRecord::new("k", "v"), width).collect();
    let producer = transactional(source).await;
    producer.begin().await;
    producer.produce(&topic, 0, &aborted).await;
    producer.abort().await;
    produce(source, &topic, 0, &records(2, 10)).await;
    let hole_end = 10 + width as i64 + 1;

    let mut daemon = start(source, destination, &[&topic]);
    let mut dice = StdRng::seed_from_u64(seed());
    let wanted = scaled(3, 50);
    let mut kills = 0;
    loop {
        // The request of a killed process still grows the log, so only growth after a resume
        // counts.
        eventually!(
            "a resume",
            [resumes = daemon.log_lines_with(&[": mirroring mirror="]).len()],
            resumes > kills
        );
        let last = end_of(destination, &topic).await.clamp(10, hole_end - 1);
        let reached = poll_until("more fillers", async || {
            let end = end_of(destination, &topic).await;
            (end > last).then_some(end).ok_or_else(|| end.to_string())
        })
        .await;
        if reached >= hole_end {
            break;
        }
        if kills < wanted {
            // At any point of a request, or between two.
            sleep(Duration::from_millis(dice.random_range(0..150))).await;
            daemon.kill();
            daemon.start_again();
            kills += 1;
        }
    }
    eprintln!("{kills} kills in a hole of {width} offsets");
    assert!(
        kills >= wanted / 2,
        "the hole was filled too soon: {kills} kills"
    );
    equal(source, destination, &[&topic]).await;
    daemon.assert_no_partition_failed();
}

/// Transactions of a few records, every third aborted, until it is told to stop.
async fn transactions(producer: Producer, topic: String, stop: Arc<AtomicBool>) -> u64 {
    let mut made = 0;
    while !stop.load(Ordering::Relaxed) {
        producer.begin().await;
        producer.produce(&topic, 0, &records(made, 3)).await;
        if made % 3 == 2 {
            producer.abort().await;
        } else {
            producer.commit().await;
        }
        made += 1;
    }
    made
}

/// For `tests/run full`.
mod long {
    use super::*;
    use crate::support::kafka::{ClusterOptions, shared_pair};

    async fn wait_for_growth(destination: &KafkaCluster, topic: &str, from: i64) -> i64 {
        poll_until("the copy grows", async || {
            destination.partitions(topic).await?;
            let end = end_of(destination, topic).await;
            (end > from).then_some(end).ok_or_else(|| end.to_string())
        })
        .await
    }

    /// Kills the leader, waits until mirroring continues on another broker, and restarts the killed
    /// one.
    async fn kill_leader(destination: &KafkaCluster, topic: &str) {
        let leader = destination.leader_of(topic, 0).await;
        destination.kill(leader);
        let next = poll_until("another leader", async || {
            let found = destination.partitions(topic).await?;
            match found[&0].leader {
                Some(next) if next != leader => Ok(next),
                other => Err(format!("{other:?}")),
            }
        })
        .await;

        wait_for_growth(destination, topic, end_of(destination, topic).await).await;
        eprintln!("{topic}: leader {leader} killed, {next} goes on");
        destination.start_again(leader);
        destination.wait_in_sync(topic).await;
    }

    /// Restarts the process, and returns at a random moment after its appends begin to overlap.
    async fn restart_into_overlap(daemon: &mut Daemon, dice: &mut StdRng) {
        let count = |daemon: &Daemon| daemon.log_lines_with(&["appends overlap"]).len();
        daemon.kill();
        let before = count(daemon);
        daemon.start_again();

        poll_until("an overlap", async || {
            (count(daemon) > before)
                .then_some(())
                .ok_or_else(String::new)
        })
        .await;
        sleep(Duration::from_millis(dice.random_range(0..100))).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn killing_leaders_and_processes_during_pipelined_transactions_keeps_logs_equal() {
        let (source, _) = shared_pair().await;
        // Each fetch of a follower waits for its whole time, as if the follower were distant.
        let options = ClusterOptions::three_brokers("overlap")
            .with("default.replication.factor", "3")
            .with("min.insync.replicas", "2")
            .with("replica.fetch.min.bytes", "1000000")
            .with("replica.fetch.wait.max.ms", "20");
        let destination = &KafkaCluster::start(options).await;
        let topic = unique("overlap");
        source.create_topic(&topic, 1, 1, &[]).await;

        let stop = Arc::new(AtomicBool::new(false));
        let mut load = JoinSet::new();
        load.spawn(transactions(
            transactional(source).await,
            topic.clone(),
            Arc::clone(&stop),
        ));
        let overlap = "[mirror.append]\noverlap = true";
        let mut daemon = Daemon::start(&config(
            &source.bootstrap(),
            &destination.bootstrap(),
            &[&topic],
            overlap,
        ));
        let mut dice = StdRng::seed_from_u64(seed());
        for _ in 0..10 {
            restart_into_overlap(&mut daemon, &mut dice).await;
            restart_into_overlap(&mut daemon, &mut dice).await;
            kill_leader(destination, &topic).await;
        }

        stop.store(true, Ordering::Relaxed);
        eprintln!("transactions: {:?}", load.join_all().await);
        equal(source, destination, &[&topic]).await;
        daemon.assert_no_partition_failed();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn killing_destination_leaders_under_transactional_load_keeps_the_logs_equal() {
        let lent = three_destinations().await;
        let source = lent.source;
        let destination = lent.destination;
        let topics = [unique("acks-leader"), unique("acks-all")];
        let stop = Arc::new(AtomicBool::new(false));
        let mut daemons = Vec::new();
        let mut loads = JoinSet::new();
        for (topic, acks) in topics.iter().zip(["1", "\"all\""]) {
            source.create_topic(topic, 1, 1, &[]).await;
            let text = config(&source.bootstrap(), &destination.bootstrap(), &[topic], "")
                .set_lines("mirror.append", &format!("acks = {acks}"));
            daemons.push(Daemon::start(&text));
            let producer = transactional(source).await;
            loads.spawn(transactions(producer, topic.clone(), Arc::clone(&stop)));
        }
        let mut dice = StdRng::seed_from_u64(seed());
        for _ in 0..3 {
            for topic in &topics {
                let from = wait_for_growth(destination, topic, 0).await;
                wait_for_growth(destination, topic, from).await;
                sleep(Duration::from_millis(dice.random_range(0..500))).await;
                kill_leader(destination, topic).await;
            }
        }
        stop.store(true, Ordering::Relaxed);
        eprintln!("transactions: {:?}", loads.join_all().await);
        let names: Vec<&str> = topics.iter().map(String::as_str).collect();
        equal(source, destination, &names).await;
        for daemon in &daemons {
            daemon.assert_no_partition_failed();
        }
    }
}
