//! Scenario tests for a failover away from a cluster that is still up, as in a test or after a
//! false alarm. It approves the removal of only the records that this cluster had when it began.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::sleep;

use super::approval::rescued;
use super::cut_off_process::{SECOND_WEST, start_pair_with_spare_host};
use super::stage::{Stage, log_of, produce, produce_to};
use super::table::{EAST, WEST, lose_east_and_fail_over, start_pair};
use super::{play, play_with_brokers};
use crate::network::{self, Cut};

const APPROVE: &str = "recover --mirror west-to-east --topics orders";
const DISMISS_LOSS: &str = "recover --mirror east-to-west --topics orders --yes";
const NO_APPROVAL: &str = "approved their removal";

/// The listener's port, by which the network knows the host.
const WEST_HOST: u16 = 9_494;
const SECOND_WEST_HOST: u16 = 9_498;

/// Leaves 20 records unmirrored on east, whose process is down.
async fn fall_behind(stage: &mut Stage) {
    start_pair(stage).await;
    stage.kill(EAST).await;
    stage
        .operate(WEST, "pause --mirror east-to-west --topics orders")
        .await;
    produce(&stage.east, "orders", 20);
}

#[test]
fn a_record_written_right_after_the_failover_keeps_its_topic_until_an_operator_approves() {
    play(async |stage| {
        start_pair(stage).await;
        stage
            .expect(WEST, "failover --to west --yes", 0, "is active")
            .await;
        produce(&stage.east, "orders", 1);
        produce(&stage.west, "orders", 10);
        stage.settle().await;

        assert_eq!(log_of(&stage.east, "orders").end(), 101);
        assert_eq!(rescued(&stage.east), [1]);
        stage.expect(EAST, "status", 1, APPROVE).await;

        stage.operate(EAST, &format!("{APPROVE} --yes")).await;
        assert_eq!(log_of(&stage.east, "orders").end(), 110);
        assert_eq!(rescued(&stage.east), [1]);
    });
}

#[test]
fn a_failover_approves_the_same_records_after_the_topic_has_got_its_first_id() {
    for (late, end_on_east) in [(0, 105), (1, 121)] {
        play(async |stage| {
            stage.east.state().has_no_topic_ids = true;
            fall_behind(stage).await;
            stage
                .expect(WEST, "failover --to west --yes", 5, "is active")
                .await;
            if late > 0 {
                produce(&stage.east, "orders", late);
            }
            produce(&stage.west, "orders", 5);

            stage.east.state().has_no_topic_ids = false;
            stage.start(EAST).await;
            assert_eq!(log_of(&stage.east, "orders").end(), end_on_east);
        });
    }
}

#[test]
fn plan_and_run_approve_only_the_records_from_before_the_failover() {
    let command = "stop --mirror east-to-west --all --yes --wait=false";
    for flag in ["", " --abandon-source"] {
        for (late, end_on_east) in [(0, 105), (1, 121)] {
            play(async |stage| {
                fall_behind(stage).await;
                stage.expect(WEST, &format!("{command}{flag}"), 0, "").await;
                if late > 0 {
                    produce(&stage.east, "orders", late);
                }
                stage.settle().await;
                produce(&stage.west, "orders", 5);
                stage.operate(WEST, DISMISS_LOSS).await;

                let plan = stage.run(EAST, "plan").await.stdout;
                let plan = Vec::from_iter(plan.split_whitespace()).join(" ");
                assert_eq!(plan.contains(NO_APPROVAL), late > 0, "{plan}");

                stage.start(EAST).await;
                assert_eq!(log_of(&stage.east, "orders").end(), end_on_east, "{flag}");
            });
        }
    }
}

#[test]
fn a_process_that_is_killed_during_the_failover_does_not_widen_its_approval() {
    play(async |stage| {
        fall_behind(stage).await;
        stage
            .expect(
                WEST,
                "stop --mirror east-to-west --all --yes --wait=false",
                0,
                "",
            )
            .await;
        stage.kill_unnoticed(WEST).await;
        produce(&stage.east, "orders", 1);
        stage.start(WEST).await;
        stage.start(EAST).await;

        assert_eq!(log_of(&stage.east, "orders").end(), 121);
    });
}

#[test]
fn a_partition_that_is_added_after_the_failover_is_not_approved() {
    play(async |stage| {
        fall_behind(stage).await;
        stage
            .expect(WEST, "failover --to west --yes", 5, "is active")
            .await;
        for cluster in [&stage.east, &stage.west] {
            cluster.change(|state| state.add_partitions_up_to("orders", 3));
        }
        produce_to(&stage.east, "orders", 2, 1);
        stage.start(EAST).await;

        assert_eq!(log_of(&stage.east, "orders").end(), 120);
    });
}

#[test]
fn nothing_is_approved_in_a_partition_whose_leader_was_unreachable() {
    let mut ends_on_east = Vec::new();
    for broker in 0..2 {
        play_with_brokers(2, async |stage| {
            network::start();
            fall_behind(stage).await;
            let path = (WEST_HOST, stage.east.ports()[broker]);
            network::change(|cuts| cuts.extend([(path, Cut::Refused)]));
            stage
                .operate(
                    WEST,
                    "failover --to west --topics orders --yes --wait=false",
                )
                .await;
            network::change(BTreeMap::clear);

            stage.start(EAST).await;
            ends_on_east.push(log_of(&stage.east, "orders").end());
        });
    }

    // Only one of the two brokers leads the partition.
    ends_on_east.sort_unstable();
    assert_eq!(ends_on_east, [100, 120]);
}

#[test]
fn a_disaster_needs_no_approval_after_its_loss_was_dismissed() {
    play(async |stage| {
        start_pair(stage).await;
        lose_east_and_fail_over(stage).await;
        stage.operate(WEST, DISMISS_LOSS).await;
        stage.east.start();
        stage.start(EAST).await;

        assert_eq!(log_of(&stage.east, "orders").end(), 105);
    });
}

#[test]
fn a_disaster_needs_no_approval_if_the_cluster_returns_while_an_owner_cannot_report() {
    // Either process may be the coordinator, whose result waits for the report of the other.
    for path in [(WEST_HOST, SECOND_WEST_HOST), (SECOND_WEST_HOST, WEST_HOST)] {
        play(async |stage| {
            start_pair_with_spare_host(stage).await;
            stage.start(SECOND_WEST).await;
            stage.east.kill().await;
            stage.kill(EAST).await;
            produce_to(&stage.east, "orders", 0, 20);
            produce_to(&stage.east, "orders", 1, 20);

            stage
                .expect(
                    WEST,
                    "stop --mirror east-to-west --all --yes --wait=false",
                    0,
                    "",
                )
                .await;
            network::change(|cuts| cuts.extend([(path, Cut::Silent)]));
            sleep(Duration::from_secs(1)).await;
            stage.east.start();
            stage.settle().await;
            network::change(BTreeMap::clear);

            stage.start(EAST).await;
            let end_on_west = log_of(&stage.west, "orders").end();
            assert_eq!(log_of(&stage.east, "orders").end(), end_on_west);
        });
    }
}

#[test]
fn a_producer_that_stays_on_the_old_cluster_is_reported_and_its_records_are_rescued() {
    const WRITE_INTERVAL: Duration = Duration::from_millis(50);

    play(async |stage| {
        start_pair(stage).await;
        let east = stage.east.clone();
        let writing = async {
            loop {
                produce(&east, "orders", 1);
                sleep(WRITE_INTERVAL).await;
            }
        };
        let operating = async {
            // The exit code depends on whether a record is written in the failover's last moment.
            let failover = stage.insist(WEST, "failover --to west --yes").await;
            let has_left_records = failover.stdout.contains("The failover left behind");
            assert_eq!(failover.exit_code, if has_left_records { 5 } else { 0 });
            assert!(failover.stdout.contains("is active"), "{failover:?}");
            sleep(Duration::from_secs(60)).await;

            stage.expect(EAST, "status", 1, APPROVE).await;
            stage.expect(EAST, "status", 1, "are writing").await;
            assert_eq!(rescued(&stage.east).len(), 1);
        };
        tokio::select! {
            never = writing => never,
            () = operating => {}
        }
    });
}
