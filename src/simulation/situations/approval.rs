//! Scenario tests for the repair of a diverged standby. They check which repairs wait for an
//! operator's approval, and that the records are saved to a rescue topic in the meantime.

use std::time::Duration;

use futures::future::join;
use tokio::time::sleep;

use super::play;
use super::stage::{Stage, expire, log_of, produce, produce_to};
use super::table::{
    EAST, INTO_EAST, INTO_WEST, WEST, configuration, lose_east_and_fail_over, start_mirror,
    start_pair,
};
use crate::kafka::{Configs, Kafka, State};

const RECREATE: &str = "policy.on_divergence = 'recreate'\n";

const HOUR_MS: i64 = 3_600_000;

/// The number of records in each rescue topic.
pub(super) fn rescued(cluster: &Kafka) -> Vec<usize> {
    let state = cluster.state();
    let rescue_topics = state
        .topics
        .iter()
        .filter(|(name, _)| name.starts_with("__truemirror_rescue."));
    rescue_topics
        .map(|(_, topic)| topic.partitions[0].log.committed().len())
        .collect()
}

/// Fails over from east to west, and brings east back. It has 20 records that were never mirrored,
/// plus `late` records that were written minutes after the failover.
async fn return_after_failover(stage: &mut Stage, late: i64) {
    start_pair(stage).await;
    lose_east_and_fail_over(stage).await;
    if late > 0 {
        produce(&stage.east, "orders", late);
    }
    stage.east.start();
    stage.start(EAST).await;
}

#[test]
fn a_failover_approves_removing_only_records_written_before_it_despite_clock_skew() {
    for brokers_behind_ms in [-3 * HOUR_MS, 3 * HOUR_MS] {
        for (late, end_on_east) in [(0, 105), (1, 121)] {
            play(async |stage| {
                stage.east.state().clock_behind_ms = brokers_behind_ms;
                stage.west.state().clock_behind_ms = brokers_behind_ms;
                return_after_failover(stage, late).await;

                assert_eq!(
                    log_of(&stage.east, "orders").end(),
                    end_on_east,
                    "{brokers_behind_ms}"
                );
            });
        }
    }
}

/// Brings east back after a failover, and keeps overwriting one key in partition 1 on west. So
/// whenever the repair suspends the mirroring of that partition, west compacts away the last record
/// that was mirrored. `meanwhile` runs while east's process starts.
async fn repair_beside_compaction(stage: &mut Stage, meanwhile: impl Future<Output = ()>) {
    const UPDATE_INTERVAL: Duration = Duration::from_millis(100);

    stage.east.change(|state| {
        let configs = &mut state.topics.get_mut("orders").unwrap().configs;
        configs.insert("cleanup.policy".into(), "compact".into());
    });
    start_pair(stage).await;
    lose_east_and_fail_over(stage).await;

    let west = stage.west.clone();
    let updating = async {
        loop {
            produce_to(&west, "orders", 1, 1);
            west.change(|state| state.partition("orders", 1).unwrap().log.compact(i64::MAX));
            sleep(UPDATE_INTERVAL).await;
        }
    };
    stage.east.start();
    tokio::select! {
        never = updating => never,
        _ = join(stage.start(EAST), meanwhile) => {}
    }
}

#[test]
fn compaction_of_a_healthy_partition_during_a_repair_needs_no_approval() {
    play(async |stage| {
        repair_beside_compaction(stage, async {}).await;

        assert_eq!(log_of(&stage.east, "orders").end(), 105);
        stage.expect(EAST, "status", 4, "saved 20 records").await;
    });
}

#[test]
fn a_failed_comparison_of_a_compacted_partition_does_not_make_a_repair_wait_for_approval() {
    const DESCRIBE_CONFIGS: i16 = 32;
    const OUTAGE: Duration = Duration::from_secs(5);

    // The outage begins at each request of the repair in turn.
    for spared_requests in 0..16 {
        play(async |stage| {
            let west = stage.west.clone();
            let failing = async {
                west.state().faults.failing_api = Some(DESCRIBE_CONFIGS);
                west.state().faults.spared_requests = spared_requests;
                sleep(OUTAGE).await;
                west.state().faults.failing_api = None;
            };
            repair_beside_compaction(stage, failing).await;

            assert_eq!(
                log_of(&stage.east, "orders").end(),
                105,
                "{spared_requests}"
            );
        });
    }
}

#[test]
fn diverged_records_awaiting_approval_are_saved_before_retention_deletes_them() {
    play(async |stage| {
        return_after_failover(stage, 1).await;
        assert_eq!(rescued(&stage.east), [21]);

        produce(&stage.east, "orders", 2);
        stage.start(EAST).await;
        expire(&stage.east, "orders", 122);
        produce(&stage.east, "orders", 4);
        stage.operate(EAST, "recover --topics orders --yes").await;

        assert_eq!(rescued(&stage.east), [27]);
        assert_eq!(log_of(&stage.east, "orders").end(), 105);
        assert!(stage.has_finding(EAST, "rescue-topic").await);
        assert!(!stage.has_finding(EAST, "records-expired").await);
    });
}

#[test]
fn a_deleted_topic_of_saved_diverged_records_is_written_again_from_its_first_record() {
    play(async |stage| {
        return_after_failover(stage, 1).await;
        stage
            .east
            .state()
            .topics
            .retain(|name, _| !name.starts_with("__truemirror_rescue."));
        produce(&stage.east, "orders", 2);
        stage.settle().await;

        assert_eq!(rescued(&stage.east), [23]);
    });
}

#[test]
fn writes_to_the_standby_are_not_deleted_when_the_source_log_start_passes_them() {
    for is_found_before in [true, false] {
        play(async |stage| {
            start_pair(stage).await;
            if !is_found_before {
                stage.kill(WEST).await;
            }
            produce(&stage.west, "orders", 5);
            stage.settle().await;
            produce(&stage.east, "orders", 500);
            expire(&stage.east, "orders", 550);

            stage.start(WEST).await;
            assert_eq!(log_of(&stage.west, "orders").committed().len(), 105);

            produce(&stage.west, "orders", 20);
            stage.operate(WEST, "recover --topics orders --yes").await;
            assert_eq!(rescued(&stage.west), [25]);
            assert_eq!(log_of(&stage.west, "orders").end(), 600);
        });
    }
}

#[test]
fn failing_over_to_a_diverged_standby_clears_the_status_entry_about_its_saved_records() {
    play(async |stage| {
        start_pair(stage).await;
        produce(&stage.west, "orders", 5);
        stage.settle().await;
        assert!(stage.has_finding(WEST, "rescued-early").await);
        assert!(!stage.has_finding(WEST, "rescue-topic").await);

        stage.operate(WEST, "failover --to west --yes").await;
        assert_eq!(log_of(&stage.east, "orders").end(), 105);
        stage.operate(WEST, "status").await;
    });
}

#[test]
fn late_writes_after_a_switch_need_approval_before_failback_removes_them() {
    for pair in ["pair = 'east-to-west'\n", ""] {
        play(async |stage| {
            start_mirror(stage, "").await;
            stage.operate(INTO_WEST, "switch --all --yes").await;
            stage.kill(INTO_WEST).await;
            // Set the clock back, so that the timestamps do not reveal that these records were
            // written after the switch.
            stage.east.state().clock_behind_ms = HOUR_MS / 2;
            produce(&stage.east, "orders", 3);

            stage.configure(
                INTO_EAST,
                &(configuration(&stage.west, &stage.east) + pair + RECREATE),
            );
            stage.start(INTO_EAST).await;
            assert_eq!(log_of(&stage.east, "orders").end(), 103, "{pair}");

            stage
                .operate(INTO_EAST, "recover --topics orders --yes")
                .await;
            assert_eq!(log_of(&stage.east, "orders").end(), 100, "{pair}");
            assert_eq!(rescued(&stage.east), [3]);
        });
    }
}

#[test]
fn a_diverged_topic_of_a_partly_switched_mirror_can_be_kept_or_repaired() {
    let keep = "failover --mirror east-to-west --topics invoices";
    let repair = "recover --mirror east-to-west --topics invoices";
    for (policy, command, end) in [("", keep, 65), (RECREATE, keep, 65), (RECREATE, repair, 40)] {
        play(async |stage| {
            start_mirror(stage, policy).await;
            stage
                .operate(INTO_WEST, "switch --topics orders --yes")
                .await;
            produce(&stage.west, "invoices", 25);
            stage.settle().await;
            assert_eq!(log_of(&stage.west, "invoices").end(), 65);

            stage.expect(INTO_WEST, "status", 1, command).await;
            stage.operate(INTO_WEST, &format!("{command} --yes")).await;
            assert_eq!(log_of(&stage.west, "invoices").end(), end);
            assert!(!stage.has_finding(INTO_WEST, "partition-failed").await);
        });
    }
}

/// Fails over a one-way mirror. The applications then create the topic `tickets` on west, with 25
/// records in the first of its two partitions.
async fn create_topic_after_failover(stage: &mut Stage) {
    let file = configuration(&stage.east, &stage.west) + RECREATE;
    stage.configure(
        INTO_WEST,
        &file.replace(r#""invoices""#, r#""invoices", "t.*""#),
    );
    stage.start(INTO_WEST).await;
    stage.operate(INTO_WEST, "failover --all --yes").await;

    create_tickets(&stage.west, 25);
}

/// Deletes the mirror after its failover, and adds it again once both clusters have a topic
/// `tickets` of their own.
async fn add_mirror_again_with_tickets_on_both(stage: &mut Stage) {
    create_topic_after_failover(stage).await;
    stage
        .operate(INTO_WEST, "delete --mirror east-to-west")
        .await;

    create_tickets(&stage.east, 30);
    stage.start(INTO_WEST).await;
}

fn create_tickets(cluster: &Kafka, records: i64) {
    cluster.change(|state| state.create_topic("tickets", 2, Configs::new()));
    if records > 0 {
        produce(cluster, "tickets", records);
    }
}

/// Checks that the repair of `tickets` waits, and that the command `approval` lets it run.
async fn assert_tickets_wait_for(stage: &mut Stage, approval: &str) {
    assert_eq!(log_of(&stage.west, "tickets").end(), 25);

    let repair = "recover --mirror east-to-west --topics tickets";
    stage.expect(INTO_WEST, "status", 1, repair).await;
    stage
        .operate(INTO_WEST, &format!("{approval} --topics tickets --yes"))
        .await;
    assert_eq!(
        log_of(&stage.west, "tickets").end(),
        log_of(&stage.east, "tickets").end()
    );
    assert_eq!(rescued(&stage.west), [25]);
}

#[test]
fn start_all_does_not_approve_repairing_a_topic_that_it_did_not_list() {
    for records_on_east in [0, 30] {
        play(async |stage| {
            create_topic_after_failover(stage).await;
            stage.operate(INTO_WEST, "start --all --yes").await;

            create_tickets(&stage.east, records_on_east);
            stage.settle().await;
            assert_tickets_wait_for(stage, "recover").await;
        });
    }
}

#[test]
fn start_runs_a_waiting_repair_that_it_has_shown() {
    play(async |stage| {
        create_topic_after_failover(stage).await;
        stage.operate(INTO_WEST, "start --all --yes").await;

        create_tickets(&stage.east, 30);
        stage.settle().await;
        assert_tickets_wait_for(stage, "start").await;
    });
}

#[test]
fn a_leader_election_during_the_preview_does_not_cost_the_approval() {
    play(async |stage| {
        create_topic_after_failover(stage).await;
        stage.operate(INTO_WEST, "start --all --yes").await;
        create_tickets(&stage.east, 30);
        stage.settle().await;

        stage
            .east
            .change(|state| state.partition("tickets", 0).unwrap().lose_leader());
        let election = async {
            sleep(Duration::from_secs(2)).await;
            stage.east.change(State::start_brokers);
        };
        let repair = "recover --topics tickets --yes";
        tokio::join!(stage.expect(INTO_WEST, repair, 0, "will DELETE"), election);

        stage.settle().await;
        assert_eq!(log_of(&stage.west, "tickets").end(), 30);
    });
}

#[test]
fn recover_says_that_it_approves_nothing_if_the_comparison_fails_in_a_one_way_mirror() {
    play(async |stage| {
        add_mirror_again_with_tickets_on_both(stage).await;
        stage.settle().await;

        stage
            .east
            .change(|state| state.partition("tickets", 0).unwrap().lose_leader());
        let repair = "recover --topics tickets --yes";
        let warning = "this command does not approve their removal";
        stage.expect(INTO_WEST, repair, 0, warning).await;

        stage.east.change(State::start_brokers);
        stage.settle().await;
        assert_tickets_wait_for(stage, "recover").await;
    });
}

#[test]
fn deleting_a_mirror_does_not_approve_repairing_a_topic_that_it_never_mirrored() {
    play(async |stage| {
        add_mirror_again_with_tickets_on_both(stage).await;
        assert_tickets_wait_for(stage, "recover").await;
    });
}
