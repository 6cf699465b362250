//! Scenario tests of failovers that a fault or an unfinished sync gets in the way of. They check
//! what reaches the destination, and what the operator is told about the rest.

use std::time::Duration;

use futures::future::join;
use tokio::time::sleep;
use truemirror_domain::types::TopicPartition;

use super::play;
use super::stage::{Host, Stage, log_of, produce};
use super::table::{INTO_WEST, configuration, start_mirror};
use super::unmirrored::create;
use crate::kafka::{Commit, Kafka, State};

/// A second process of the mirror into `west`.
const SECOND: Host = Host {
    file: "second.toml",
    site: None,
};

#[test]
fn the_final_offset_sync_waits_for_a_leader_election_on_the_destination() {
    for setting in ["", "groups.max_wait = '0s'"] {
        play(async |stage| {
            start_mirror(stage, setting).await;
            let invoices = TopicPartition::new("invoices", 0);
            let first_commit = Commit {
                offset: 10,
                ..Commit::default()
            };
            stage.east.change(|state| {
                let offsets = &mut state.group("billing").offsets;
                offsets.insert(invoices.clone(), first_commit);
            });

            // The missing group coordinator delays the final sync until the partition is STOPPED,
            // so that the election affects nothing else.
            stage.west.state().group("billing").has_lost_coordinator = true;
            stage
                .expect(
                    INTO_WEST,
                    "failover --all --yes --wait=false",
                    0,
                    "stopping",
                )
                .await;
            sleep(Duration::from_secs(2)).await;

            stage.west.change(|state| {
                state.group("billing").has_lost_coordinator = false;
                state.partition("invoices", 0).unwrap().lose_leader();
            });
            sleep(Duration::from_secs(1)).await;
            stage.west.change(State::start_brokers);
            stage.settle().await;

            let synced = stage.west.state().group("billing").offsets.clone();
            let offset = synced.get(&invoices).map(|commit| commit.offset);
            assert_eq!(offset, Some(10), "with {setting:?}");
        });
    }
}

#[test]
fn the_final_offset_sync_is_not_held_back_by_a_topic_that_starts_during_the_failover() {
    for backlog in [4, 6, 8, 12] {
        play(async |stage| {
            let selected = configuration(&stage.east, &stage.west)
                .replace(r#""invoices"]"#, r#""invoices", "tickets"]"#);
            stage.configure(INTO_WEST, &selected);
            stage.start(INTO_WEST).await;

            // The final sync of invoices waits for orders, and tickets starts meanwhile.
            stage.east.state().short_fetches = 100;
            stage.east.state().faults.fetch_time = Duration::from_millis(200);
            sleep(Duration::from_secs(1)).await;
            create(&stage.east, "tickets", 1, 1);

            let invoices = TopicPartition::new("invoices", 0);
            let last_commit = Commit {
                offset: 10,
                ..Commit::default()
            };
            stage.east.change(|state| {
                let offsets = &mut state.group("billing").offsets;
                offsets.insert(invoices.clone(), last_commit);
            });
            (0..backlog).for_each(|_| produce(&stage.east, "orders", 1));
            stage
                .expect(
                    INTO_WEST,
                    "failover --all --yes --wait=false",
                    0,
                    "stopping",
                )
                .await;
            stage.settle().await;

            let synced = stage.west.state().group("billing").offsets.clone();
            let offset = synced.get(&invoices).map(|commit| commit.offset);
            assert_eq!(offset, Some(10), "with a backlog of {backlog}");
        });
    }
}

#[test]
fn the_final_offset_sync_waits_longer_than_max_wait_for_the_last_records_of_another_topic() {
    play(async |stage| {
        start_mirror(stage, "groups.max_wait = '5s'").await;

        // Mirroring the last records of orders takes about 20 s.
        stage.east.state().short_fetches = 100;
        stage.east.state().faults.fetch_time = Duration::from_millis(200);
        sleep(Duration::from_secs(1)).await;
        (0..100).for_each(|_| produce(&stage.east, "orders", 1));

        let invoices = TopicPartition::new("invoices", 0);
        let last_commit = Commit {
            offset: 10,
            ..Commit::default()
        };
        stage.east.change(|state| {
            let offsets = &mut state.group("billing").offsets;
            offsets.insert(invoices.clone(), last_commit);
        });
        stage.operate(INTO_WEST, "failover --all --yes").await;

        let synced = stage.west.state().group("billing").offsets.clone();
        assert_eq!(synced.get(&invoices).map(|commit| commit.offset), Some(10));
    });
}

#[test]
fn a_failover_resets_missing_offsets_in_a_topic_that_was_never_synced_for_the_group() {
    for topics in ["--all", "--topics orders"] {
        play(async |stage| {
            let commit = |cluster: &Kafka, topic: &str, partition, offset| {
                let commit = Commit {
                    offset,
                    ..Commit::default()
                };
                cluster.change(|state| {
                    let offsets = &mut state.group("audit").offsets;
                    offsets.insert(TopicPartition::new(topic, partition), commit);
                });
            };
            commit(&stage.east, "invoices", 0, 10);
            start_mirror(stage, "").await;

            // The group's only offset in orders on west was not committed by truemirror.
            commit(&stage.west, "orders", 1, 0);
            commit(&stage.east, "orders", 0, 5);
            stage.east.kill().await;
            let failover = format!("failover --mirror east-to-west {topics} --yes --wait");
            stage.operate(INTO_WEST, &failover).await;

            let offsets = stage.west.state().group("audit").offsets.clone();
            let offset_in = |topic| Some(offsets.get(&TopicPartition::new(topic, 0))?.offset);
            assert_eq!(offset_in("orders"), Some(0), "with {topics}");
            assert_eq!(offset_in("invoices"), Some(10), "with {topics}");
        });
    }
}

#[test]
fn a_failover_that_calls_the_source_reachable_waits_out_a_short_outage() {
    // One of the two processes forwards the command to the other.
    for host in [INTO_WEST, SECOND] {
        let mut promises = 0;
        for outage_begins in [250, 1_000].map(Duration::from_millis) {
            play(async |stage| {
                start_two_processes(stage).await;
                build_backlog(stage);

                let outage = async {
                    sleep(outage_begins).await;
                    stage.east.kill().await;
                    sleep(Duration::from_secs(6)).await;
                    stage.east.listen();
                };
                let failover = stage.run(host, "failover --all --yes --wait");
                let (printed, ()) = join(failover, outage).await;

                if printed.stderr.contains("east IS STILL REACHABLE") {
                    promises += 1;
                    assert_eq!(
                        log_of(&stage.west, "orders").committed().len(),
                        log_of(&stage.east, "orders").committed().len(),
                        "{host:?}, outage after {outage_begins:?}: {printed:?}"
                    );
                }
            });
        }
        assert!(promises > 0, "no command has found the source reachable");
    }
}

async fn start_two_processes(stage: &mut Stage) {
    start_mirror(stage, "").await;

    let ports = "listener.bind = '127.0.0.1:9496'\nhttp.bind = '127.0.0.1:9497'\n";
    let mirror = configuration(&stage.east, &stage.west);
    stage.configure(SECOND, &format!("{ports}{mirror}"));
    stage.edit_configuration(SECOND, "host-1", "host-2");
    stage.start(SECOND).await;
}

/// Writes records that take 8 s to fetch. This also slows down the command's loss estimate.
fn build_backlog(stage: &Stage) {
    stage.east.change(|state| {
        state.short_fetches = 100;
        state.faults.fetch_time = Duration::from_millis(200);
    });
    (0..40).for_each(|_| produce(&stage.east, "orders", 1));
}

#[test]
fn status_counts_all_records_that_a_failover_during_the_initial_sync_left_behind() {
    play(async |stage| {
        stage.east.state().faults.empty_fetches = 100;
        start_mirror(stage, "").await;
        stage.operate(INTO_WEST, "pause --all").await;
        stage.east.state().faults.empty_fetches = 0;

        // The initial sync has 140 records to copy, and these come on top.
        produce(&stage.east, "orders", 50);
        stage.expect(INTO_WEST, "failover --all --yes", 5, "").await;
        stage.settle().await;

        assert!(stage.has_finding(INTO_WEST, "incomplete-copy").await);
        let status = stage.run(INTO_WEST, "status").await.stdout;
        assert!(status.contains("left behind 190 records"), "{status}");

        stage
            .operate(INTO_WEST, "recover --topics orders,invoices --yes")
            .await;
        for code in ["incomplete-copy", "shortfall"] {
            assert!(!stage.has_finding(INTO_WEST, code).await, "{code}");
        }
    });
}
