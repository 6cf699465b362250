//! Scenario tests that the standby follows the log start offsets of a cluster that has become
//! active. It keeps only the records which that cluster had lost before.

use std::time::Duration;

use tokio::time::sleep;

use super::cut_off_process::{leave_topic_undecided, start_pair_with_spare_host};
use super::lost_data::{end_transaction, write_in_transaction};
use super::play;
use super::stage::{expire, log_of, produce};
use super::table::{EAST, INTO_EAST, INTO_WEST, WEST, configuration, start_pair};
use super::unmirrored::create;
use crate::kafka::State;

#[test]
fn records_that_are_deleted_right_after_a_failover_leave_the_old_cluster_too() {
    const LIST_OFFSETS: i16 = 2;

    for outage in [200, 500, 1_000].map(Duration::from_millis) {
        play(async |stage| {
            start_pair(stage).await;
            stage.east.kill().await;
            stage.kill(EAST).await;

            // `west` reports no offsets for a moment after the failover has been recorded.
            let west = &stage.west;
            let changes = west.state().changes;
            let failing = async {
                let is_recorded = |state: &mut State| (state.changes > changes).then_some(());
                west.wait_for(Duration::from_secs(60), is_recorded).await;
                west.state().faults.failing_api = Some(LIST_OFFSETS);
                sleep(outage).await;
                west.state().faults.failing_api = None;
            };
            let failing_over = async {
                let failover = "failover --to west --yes";
                stage.expect(WEST, failover, 0, "west is active").await;
                expire(west, "invoices", 24);
            };
            tokio::join!(failing, failing_over);

            stage.east.start();
            stage.start(EAST).await;
            stage.settle().await;
            assert_eq!(log_of(&stage.east, "invoices").start(), 24, "{outage:?}");
        });
    }
}

#[test]
fn a_topic_that_was_started_by_hand_follows_the_log_start_offset_after_a_restart() {
    play(async |stage| {
        start_pair_with_spare_host(stage).await;
        leave_topic_undecided(stage).await;
        let start = "start --mirror west-to-east --topics audit --yes";
        stage.operate(EAST, start).await;

        stage.kill(EAST).await;
        expire(&stage.west, "audit", 24);
        stage.start(EAST).await;
        stage.settle().await;
        assert_eq!(log_of(&stage.east, "audit").start(), 24);
    });
}

#[test]
fn a_topic_that_was_started_by_hand_does_not_keep_a_beginning_of_aborted_records() {
    play(async |stage| {
        start_pair_with_spare_host(stage).await;
        leave_topic_undecided(stage).await;
        write_in_transaction(&stage.east, "audit", 2);
        end_transaction(&stage.east, "audit", false);
        expire(&stage.east, "audit", 30);
        produce(&stage.west, "audit", 30);
        expire(&stage.west, "audit", 50);

        let start = "start --mirror west-to-east --topics audit --yes";
        stage.operate(EAST, start).await;
        assert_eq!(log_of(&stage.east, "audit").start(), 50);
    });
}

#[test]
fn the_copy_of_a_topic_that_was_created_after_a_failover_follows_its_log_start_offset() {
    play(async |stage| {
        let forward = configuration(&stage.east, &stage.west)
            .replace(r#""invoices"]"#, r#""invoices", "tickets"]"#);
        stage.configure(INTO_WEST, &forward);
        stage.start(INTO_WEST).await;
        stage.operate(INTO_WEST, "failover --all --yes").await;
        stage.kill(INTO_WEST).await;

        create(&stage.west, "tickets", 1, 30);
        let reverse = configuration(&stage.west, &stage.east)
            .replace(r#"["orders", "invoices"]"#, r#"["tickets"]"#);
        stage.configure(
            INTO_EAST,
            &format!("listener.bind = '127.0.0.1:9496'\n{reverse}"),
        );
        stage.start(INTO_EAST).await;
        stage.kill(INTO_EAST).await;
        assert_eq!(log_of(&stage.east, "tickets").end(), 30);

        // The stopped mirror finds the topic on both clusters only after this deletion. It cannot
        // see how the topic has reached `east`, as in a ring of three clusters.
        expire(&stage.west, "tickets", 24);
        let acls = stage.east.state().acls.clone();
        stage.east.state().hide("__mirror_state");
        stage.start(INTO_WEST).await;
        stage.east.state().acls = acls;

        stage.start(INTO_EAST).await;
        assert_eq!(log_of(&stage.east, "tickets").start(), 24);
    });
}
