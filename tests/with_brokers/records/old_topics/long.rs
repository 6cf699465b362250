//! Tests faults during the first copy of an old topic with many missing offsets: kills, a failover,
//! a disabled log cleaner, and a group that is reading. They run only in `tests/run full`.
//!
//! truemirror either uses a bulk fill, or skips the offsets in a takeover.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rdkafka::consumer::Consumer;
use tokio::time::{Instant, sleep};

use super::*;
use crate::eventually;
use crate::support::HANG;
use crate::support::checker::read_all;
use crate::support::ends::look;
use crate::support::groups::member;
use crate::support::kafka::{CONTROLLER_ID, ConfigOf, shared_pair};
use crate::support::settings::Settings;
use crate::support::status::{reason, scaled, seed};
use crate::support::steps::{end_of, reconfigure, stop_and_time, wait_config};

/// A source that may be restarted, and three brokers that may all be killed.
async fn three_destinations() -> LentPair {
    static KIND: Kind<2> = Kind::new(1);
    let three = ClusterOptions::three_brokers("old-three").with("default.replication.factor", "3");
    borrow_pair(&KIND, ClusterOptions::new("old-source"), three).await
}

/// Returns as soon as truemirror is a replica of one of the topics, or has written to one.
async fn wait_begun(destination: &KafkaCluster, topics: &[&str]) {
    let since = Instant::now();
    loop {
        for topic in topics {
            let shown = destination.partitions(topic).await.unwrap_or_default();
            let found = look(&destination.direct_bootstrap(), topic, "read_uncommitted").await;
            if shown.values().any(|view| view.replicas.contains(&US))
                || found.is_ok_and(|found| found.values().any(|(_, end)| *end > 0))
            {
                return;
            }
        }
        assert!(since.elapsed() < HANG, "no copy of {topics:?} begins");
        sleep(Duration::from_millis(10)).await;
    }
}

/// Each round copies two new topics, and has a kill up to `window_ms` after the copy has begun.
/// With full counts 25 kills hit truemirror, and 5 hit a broker or the controller.
async fn copy_with_kills(method: &str, lead_in: i64, window_ms: u64) {
    let lent = three_destinations().await;
    let source = lent.source;
    let destination = lent.destination;
    let far = OldLog::starting_at(lead_in);
    let holes = OldLog::changelog(400);
    let mut rounds = Vec::new();
    for _ in 0..scaled(5, 30) {
        let events = unique("old-events");
        let changelog = unique("old-changelog");
        source.create_topic(&events, 2, 1, &[]).await;
        source.create_topic(&changelog, 2, 1, COMPACTED).await;
        rounds.push((events, changelog));
    }
    let logs = rounds
        .iter()
        .flat_map(|(events, changelog)| [(events.as_str(), far), (changelog.as_str(), holes)]);
    age(source, &logs.collect::<Vec<_>>()).await;

    let mut random = StdRng::seed_from_u64(seed());
    for (round, (events, changelog)) in rounds.iter().enumerate() {
        let topics = [events.as_str(), changelog.as_str()];
        let mut daemon = start(source, destination, &topics, method);
        wait_begun(destination, &topics).await;
        let delay = Duration::from_millis(random.random_range(0..window_ms));
        sleep(delay).await;
        let victim = match round {
            2 | 14 | 26 => random.random_range(1..=3),
            4 | 20 => CONTROLLER_ID,
            _ => US,
        };
        eprintln!("round {round}: node {victim} is killed {delay:?} into the copy");
        if victim == US {
            daemon.kill();
            daemon.start_again();
        } else {
            destination.kill(victim);
            destination.start_all();
        }
        wait_mirroring(&mut [&mut daemon], 4).await;
        assert_no_filler(destination, changelog, 2, holes);
        destination.wait_ready().await;
        assert_copied(&lent, events, far).await;
        assert_copied(&lent, changelog, holes).await;
        // If a broker or the controller was killed, truemirror may fall back to control records.
        if victim == US {
            assert_holes_cost_nothing(&lent, changelog, 2);
        }
        assert_verified(&daemon).await;
        end(&mut daemon).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_while_joined_as_a_broker_lose_nothing_and_leave_no_replica_on_truemirror() {
    copy_with_kills("takeover", FAR, 1_000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_during_bulk_fills_of_empty_offsets_lose_nothing_and_expose_no_filler_record() {
    copy_with_kills("append", 2_000_000, 5_000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_a_mirror_while_empty_offsets_are_being_filled_leaves_no_visible_filler_record() {
    let lent = three_destinations().await;
    let source = lent.source;
    let destination = lent.destination;
    // The stop comes long before the end of this log, and mostly in the middle of a hole.
    let topic = unique("old-stopped");
    let log = OldLog {
        stride: 1_000_000,
        ..OldLog::changelog(1_000)
    };
    source.create_topic(&topic, 1, 1, COMPACTED).await;
    age(source, &[(&topic, log)]).await;
    let mut daemon = start(source, destination, &[&topic], "append");
    let is_in_bulk = |status: &serde_json::Value| reason(status, &topic, 0).contains("in bulk");
    daemon.wait_until("a bulk fill", is_in_bulk).await;
    wait_begun(destination, &[&topic]).await;
    stop_and_time(&mut daemon, &topic, 1).await;

    // The last two offsets have the control records of the stop.
    let copied = end_of(destination, &topic).await - 2;
    let batches = replicas(destination, &topic, 0, 0).concat();
    assert_eq!(batches.iter().find(|batch| batch.count == 0), None);
    assert!(copied < log.end(), "the stop came after the copy");
    let part = OldLog {
        records: (copied + log.stride - 1) / log.stride,
        ..log
    };
    assert_no_filler(destination, &topic, 1, part);
    let originals = read_all(&source.direct_bootstrap(), &topic, "read_committed").await;
    let originals = BTreeSet::from_iter(originals);
    let found = read_all(&destination.direct_bootstrap(), &topic, "read_uncommitted").await;
    assert_eq!(found.iter().find(|line| !originals.contains(*line)), None);
    assert_eq!(found.len() as i64, part.records);
    let configs = source
        .describe_config(&ConfigOf::Topic(topic.clone()))
        .await;
    for key in ["cleanup.policy", "segment.ms", "min.cleanable.dirty.ratio"] {
        wait_config(destination, &topic, key, &configs[key]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disabled_log_cleaner_is_reported_and_control_records_are_used_instead() {
    let lent = plain_pair().await;
    let source = lent.source;
    let options = ClusterOptions::new("old-no-cleaner").with("log.cleaner.enable", "false");
    let destination = &KafkaCluster::start(options).await;
    let topic = unique("old-uncleaned");
    let log = OldLog::changelog(400);
    source.create_topic(&topic, 1, 1, COMPACTED).await;
    age(source, &[(&topic, log)]).await;

    let mut daemon = start(source, destination, &[&topic], "append");
    let is_named = |status: &serde_json::Value| reason(status, &topic, 0).contains("cleaner");
    daemon.wait_until("the reason", is_named).await;
    arrives(source, destination, &[&topic]).await;
    assert_no_filler(destination, &topic, 1, log);
    assert_verified(&daemon).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_offsets_are_filled_with_control_records_while_a_group_is_reading_the_copy() {
    let lent = plain_pair().await;
    let topic = unique("old-read");
    let group = unique("reader");
    // Control records would take longer than the test waits.
    let log = OldLog::starting_at(100_000_000);
    let mut daemon = outage(&lent, &topic, "append", log).await;
    let reader = member(lent.destination, &group, &topic, "classic").await;

    daemon.start_again();
    let is_named = |status: &serde_json::Value| reason(status, &topic, 0).contains(&group);
    daemon.wait_until("the reason", is_named).await;
    let so_far = batches_of_replica(lent.destination, 1, &topic, 0);
    assert_eq!(visible(&so_far), 10);
    reader.unsubscribe();
    tokio::task::spawn_blocking(move || drop(reader))
        .await
        .unwrap();
    assert_copied(&lent, &topic, log).await;
    assert_verified(&daemon).await;
}

/// Kills truemirror and stops broker 3 while truemirror leads a partition of these `brokers`, and
/// starts truemirror again.
async fn lose_a_broker_in_a_takeover(lent: &LentPair, topic: &str, brokers: &[i32]) -> Daemon {
    let source = lent.source;
    let destination = lent.destination;
    source.create_topic(topic, 1, 1, COMPACTED).await;
    let log = OldLog {
        stride: 20,
        ..OldLog::changelog(300)
    };
    age(source, &[(topic, log)]).await;
    let configs = [("cleanup.policy", "compact"), ("min.insync.replicas", "1")];
    destination.create_topic(topic, 1, 2, &configs).await;
    destination.reassign(topic, 0, brokers).await;
    let limit = "max_bytes_per_second = \"4KiB\"\npartition_max_bytes = \"4KiB\"\n";
    let slow = format!("[mirror.fetch]\n{limit}");
    let mut daemon = start_with(source, destination, &[topic], "takeover", &slow);
    eventually!(
        "truemirror is in sync",
        [shown = destination.partitions(topic).await?],
        shown[&0].isr.contains(&US)
    );
    daemon.kill();
    // This broker leaves the ISR at once, and truemirror at the end of its session.
    destination.stop(3).await;
    reconfigure(&daemon, |file| file.unset("mirror.fetch"));
    daemon.start_again();
    daemon
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_died_while_truemirror_led_its_partition_blocks_nothing_and_is_not_elected() {
    let lent = three_destinations().await;
    let topic = unique("old-stale");
    let destination = lent.destination;
    let mut daemon = lose_a_broker_in_a_takeover(&lent, &topic, &[2, 3]).await;
    arrives(lent.source, destination, &[&topic]).await;
    stop_and_time(&mut daemon, &topic, 1).await;
    produce(
        destination,
        &topic,
        0,
        &[TestRecord::new("only at", "broker 2")],
    )
    .await;
    let acknowledged = end_of(destination, &topic).await;

    destination.stop(2).await;
    destination.start_again(3);
    daemon
        .wait_logged(&["WARN", &topic, "waits for broker 2"])
        .await;
    destination.start_again(2);
    wait_given_back(destination, &topic).await;
    assert_eq!(end_of(destination, &topic).await, acknowledged);
    daemon.assert_never_logged("unclean");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_stays_down_blocks_neither_filling_empty_offsets_nor_stopping_the_mirror() {
    let lent = three_destinations().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("old-absent");
    let log = OldLog::changelog(5_000);
    source.create_topic(&topic, 1, 1, COMPACTED).await;
    age(source, &[(&topic, log)]).await;
    let mut daemon = start(source, destination, &[&topic], "append");
    wait_begun(destination, &[&topic]).await;
    destination.kill(3);
    daemon
        .wait_until("the reason", |status| {
            reason(status, &topic, 0).contains("waiting for broker 3")
        })
        .await;
    produce(source, &topic, 0, &[TestRecord::new("new", "value")]).await;
    arrives(source, destination, &[&topic]).await;
    stop_and_time(&mut daemon, &topic, 1).await;
    daemon
        .wait_logged(&["WARN", "ends without this broker"])
        .await;
    destination.start_all();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_with_only_truemirror_in_its_isr_gets_a_new_leader() {
    let lent = three_destinations().await;
    let topic = unique("old-alone");
    let daemon = lose_a_broker_in_a_takeover(&lent, &topic, &[3]).await;
    lent.destination.start_again(3);
    wait_given_back(lent.destination, &topic).await;
    arrives(lent.source, lent.destination, &[&topic]).await;
    daemon
        .wait_logged(&["WARN", "requests an unclean election"])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chained_mirror_waits_until_the_upstream_mirror_has_finished_filling_empty_offsets() {
    let lent = plain_pair().await;
    let (_, third) = shared_pair().await;
    let topic = unique("old-chain");
    let log = OldLog::changelog(3_000);
    lent.source.create_topic(&topic, 1, 1, COMPACTED).await;
    age(lent.source, &[(&topic, log)]).await;
    let _first = start(lent.source, lent.destination, &[&topic], "append");
    wait_begun(lent.destination, &[&topic]).await;
    let mut second = start(lent.destination, third, &[&topic], "append");
    wait_mirroring(&mut [&mut second], 1).await;
    assert_no_filler(third, &topic, 1, log);
    wait_config(third, &topic, "cleanup.policy", "compact,delete").await;
    arrives(lent.source, third, &[&topic]).await;
    assert_verified(&second).await;
}
