//! Kills truemirror, destination leaders and source leaders under load, and moves leaders. In each
//! case mirroring must resume within seconds, and the copy must be equal in the end.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::time::{Instant, sleep};

use crate::eventually;
use crate::support::checker::{CheckOptions, assert_equal};
use crate::support::ends::{look, wait_for_same_end};
use crate::support::kafka::{KafkaCluster, unique};
use crate::support::pairs::{three_destinations, three_sources};
use crate::support::poll_until;
use crate::support::producer::{Load, LoadCounts, every_partition};
use crate::support::status::{check_time_limit, scaled, seed};
use crate::support::steps::start;

/// Records flow again within this time of a restart or of an election.
const QUICK: Duration = Duration::from_secs(5);

const PARTITIONS: i32 = 6;

/// The sum of all log ends of a topic; 0 while it does not exist.
async fn sum_of_ends(cluster: &KafkaCluster, topic: &'static str) -> i64 {
    let found = look(&cluster.direct_bootstrap(), topic, "read_uncommitted").await;
    found.map_or(0, |ends| ends.values().map(|(_, end)| end).sum())
}

/// Waits until the copy has grown beyond `from`. Returns the time elapsed since `since`.
async fn flows_again(
    destination: &KafkaCluster,
    topic: &'static str,
    from: i64,
    since: Instant,
) -> Duration {
    eventually!(
        "records flow",
        [sum = sum_of_ends(destination, topic).await],
        sum > from
    );
    since.elapsed()
}

pub(crate) async fn finish(
    source: &KafkaCluster,
    destination: &KafkaCluster,
    topic: &str,
    load: Load,
) -> LoadCounts {
    let counts = load.stop().await;
    let from = source.direct_bootstrap();
    let to = destination.direct_bootstrap();
    wait_for_same_end(&from, &to, &[topic]).await;
    let report = assert_equal(&from, &to, &[topic], &CheckOptions::default()).await;
    let delivered: u64 = counts.delivered.values().sum();
    eprintln!(
        "{} records equal, {delivered} delivered to the source",
        report.records
    );
    assert!(report.records as u64 >= delivered);
    counts
}

pub(crate) fn topic(name: &str) -> &'static str {
    Box::leak(unique(name).into_boxed_str())
}

pub(crate) fn load(source: &KafkaCluster, topic: &str) -> Load {
    let partitions = every_partition(topic, PARTITIONS);
    Load::start(&source.bootstrap(), 2_000, &partitions)
}

#[tokio::test(flavor = "multi_thread")]
async fn mirroring_resumes_quickly_after_random_kills_under_load() {
    let (source, destination) = crate::support::kafka::shared_pair().await;
    let topic = topic("kills");
    source.create_topic(topic, PARTITIONS, 1, &[]).await;
    let load = load(source, topic);
    let mut daemon = start(source, destination, &[topic]);
    let mut dice = StdRng::seed_from_u64(seed());
    flows_again(destination, topic, 0, Instant::now()).await;
    let mut slowest = Duration::ZERO;
    for _ in 0..scaled(5, 50) {
        sleep(Duration::from_millis(dice.random_range(0..2_500))).await;
        daemon.kill();
        let from = sum_of_ends(destination, topic).await;
        daemon.start_again();
        slowest = slowest.max(flows_again(destination, topic, from, Instant::now()).await);
    }
    check_time_limit(QUICK, "slowest restart until records flow", slowest);
    finish(source, destination, topic, load).await;
}

/// Kills leaders of the topic on one side, one after the other, and brings them back.
async fn kill_leaders(
    source: &KafkaCluster,
    destination: &KafkaCluster,
    victim: &KafkaCluster,
    topic: &'static str,
) {
    let load = load(source, topic);
    let daemon = start(source, destination, &[topic]);
    let mut dice = StdRng::seed_from_u64(seed());
    flows_again(destination, topic, 0, Instant::now()).await;
    for round in 0..scaled(2, 10) {
        sleep(Duration::from_millis(dice.random_range(0..1_500))).await;
        let partition = dice.random_range(0..PARTITIONS);
        let leader = victim.leader_of(topic, partition).await;
        victim.kill(leader);
        let next = poll_until("a new leader", async || {
            let found = victim.partitions(topic).await?[&partition].leader;
            let next = found.filter(|next| *next != leader);
            next.ok_or_else(|| format!("{found:?}"))
        })
        .await;
        let from = end_of(destination, topic, partition).await;
        // The producer also needs time to find the new leader, so measure from when there is
        // something to copy.
        let mut since = Instant::now();
        let took = poll_until("the partition flows", async || {
            let end = end_of(destination, topic, partition).await;
            if end > from {
                return Ok(since.elapsed());
            }
            if end_of(source, topic, partition).await <= from {
                since = Instant::now();
            }
            Err(format!("{end}, and {next} leads"))
        })
        .await;
        let what = format!(
            "round {round}: leader {leader} of partition {partition} killed, from the election until records flow"
        );
        check_time_limit(QUICK, &what, took);
        victim.start_again(leader);
        victim.wait_in_sync(topic).await;
    }
    finish(source, destination, topic, load).await;
    daemon.assert_no_partition_failed();
}

/// Returns a partition's log end offset, or -1 while any partition of the topic has no leader.
async fn end_of(cluster: &KafkaCluster, topic: &'static str, partition: i32) -> i64 {
    let found = look(&cluster.direct_bootstrap(), topic, "read_uncommitted").await;
    found.map_or(-1, |ends| ends[&partition].1)
}

#[tokio::test(flavor = "multi_thread")]
async fn mirroring_resumes_quickly_when_destination_leaders_are_killed_or_moved() {
    let lent = three_destinations().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = topic("leaders");
    source.create_topic(topic, PARTITIONS, 1, &[]).await;
    kill_leaders(source, destination, destination, topic).await;
    moved_leaders(source, destination, destination, topic).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mirroring_resumes_quickly_when_source_leaders_are_killed_or_moved() {
    let lent = three_sources().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = topic("leaders");
    source.create_topic(topic, PARTITIONS, 3, &[]).await;
    kill_leaders(source, destination, source, topic).await;
    moved_leaders(source, destination, source, topic).await;
}

/// Moves leaders by reassignment and preferred election, without killing a broker.
async fn moved_leaders(
    source: &KafkaCluster,
    destination: &KafkaCluster,
    victim: &KafkaCluster,
    topic: &'static str,
) {
    let load = load(source, topic);
    let daemon = start(source, destination, &[topic]);
    for round in 0..scaled(2, 10) {
        for partition in 0..PARTITIONS {
            let leader = victim.leader_of(topic, partition).await;
            let next = leader % 3 + 1;
            victim.move_leader(topic, partition, next).await;
        }
        let from = sum_of_ends(destination, topic).await;
        let took = flows_again(destination, topic, from, Instant::now()).await;
        check_time_limit(QUICK, &format!("round {round}: all leaders moved"), took);
    }
    finish(source, destination, topic, load).await;
    daemon.assert_no_partition_failed();
}
