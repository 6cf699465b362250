//! Scenario tests in which a disk of a standby broker fails and is never replaced. The high
//! watermarks then stay below the log ends, and no client appends to move them.

use std::time::Duration;

use kafka_protocol::messages::AlterPartitionReassignmentsRequest;
use tokio::time::sleep;
use truemirror_domain::types::{ProducerEpoch, ProducerId};
use truemirror_wire::schema::Request;

use super::play_with_brokers;
use super::stage::{Stage, log_of, produce};
use super::table::{INTO_WEST, start_mirror};
use crate::kafka::State;

const TOPIC: &str = "invoices";

/// Kafka's default for `replica.lag.time.max.ms`.
const REPLICA_LAG_TIME: Duration = Duration::from_secs(30);

/// The copy must be complete this long after the failure.
const RECOVERY_TIME: Duration = Duration::from_secs(60);

#[test]
fn a_log_that_ends_with_a_batch_becomes_readable_and_keeps_its_replica_order() {
    for brokers in [2, 3] {
        play_with_brokers(brokers, async |stage| {
            start_mirror(stage, "").await;
            let order = replicas(stage);

            fail_disk_of_follower(stage);
            produce(&stage.east, TOPIC, 5);
            sleep(RECOVERY_TIME).await;

            assert_copy_is_complete(stage);
            assert_eq!(replicas(stage), order);
        });
    }
}

#[test]
fn a_log_that_ends_with_a_control_record_takes_the_next_batch() {
    play_with_brokers(2, async |stage| {
        start_mirror(stage, "").await;

        // The first control record raises the producer epoch, so no batch could be repeated.
        fail_disk_of_follower(stage);
        stage.east.change(|state| {
            let now_ms = state.now_ms();
            let log = &mut state.partition(TOPIC, 0).unwrap().log;
            log.end_transaction(ProducerId(7), ProducerEpoch(0), false, now_ms)
                .unwrap();
        });
        produce(&stage.east, TOPIC, 5);
        sleep(RECOVERY_TIME).await;

        assert_copy_is_complete(stage);
    });
}

#[test]
fn mirroring_resumes_at_a_new_leader_that_is_its_own_isr() {
    play_with_brokers(2, async |stage| {
        start_mirror(stage, "").await;
        let west = &stage.west;
        west.delay_followers();
        west.state().faults.slow_followers = 100;

        produce(&stage.east, TOPIC, 5);
        let fail_leader = |state: &mut State| {
            let partition = state.partition(TOPIC, 0).unwrap();
            let leader = partition.leader;
            let is_unreplicated = partition.log.high_watermark() < partition.log.end();
            is_unreplicated.then(|| state.fail_disk(leader, REPLICA_LAG_TIME))
        };
        west.wait_for(RECOVERY_TIME, fail_leader).await.unwrap();
        west.change(|state| state.faults.slow_followers = 0);
        produce(&stage.east, TOPIC, 5);
        sleep(RECOVERY_TIME).await;

        assert_copy_is_complete(stage);
    });
}

#[test]
fn a_failover_completes() {
    play_with_brokers(2, async |stage| {
        start_mirror(stage, "").await;
        fail_disk_of_follower(stage);
        produce(&stage.east, TOPIC, 5);
        sleep(REPLICA_LAG_TIME).await;
        stage.east.kill().await;

        stage.operate(INTO_WEST, "failover --all --yes").await;

        let described = stage.run(INTO_WEST, "describe").await.stdout;
        assert!(
            described.contains("STOPPED") && !described.contains("STOPPING"),
            "{described}"
        );
        assert_copy_is_complete(stage);
    });
}

#[test]
fn a_dry_run_does_not_call_the_records_above_the_high_watermark_lost() {
    play_with_brokers(2, async |stage| {
        start_mirror(stage, "").await;
        fail_disk_of_follower(stage);
        produce(&stage.east, TOPIC, 5);
        sleep(Duration::from_secs(3)).await;
        let copy = log_of(&stage.west, TOPIC);
        assert_eq!(copy.end() - copy.high_watermark(), 5);

        let dry_run = "failover --all --dry-run";
        stage
            .expect(INTO_WEST, dry_run, 0, "you would lose at most 5 records")
            .await;
    });
}

#[test]
fn the_state_topic_accepts_commands_again() {
    play_with_brokers(2, async |stage| {
        start_mirror(stage, "").await;
        fail_disk_of_follower(stage);

        // This command may time out. Its record then stays above the high watermark.
        let pause = "pause --topics invoices";
        stage.run(INTO_WEST, pause).await;
        sleep(RECOVERY_TIME).await;

        stage.operate(INTO_WEST, pause).await;
        stage.expect(INTO_WEST, "describe", 0, "PAUSED").await;
    });
}

#[test]
fn describe_names_the_failed_replica_while_the_replicas_cannot_be_reordered() {
    play_with_brokers(2, async |stage| {
        start_mirror(stage, "").await;
        stage.west.state().faults.failing_api = Some(AlterPartitionReassignmentsRequest::API_KEY);
        let follower = fail_disk_of_follower(stage);
        produce(&stage.east, TOPIC, 5);
        stage.settle().await;

        let described = stage.run(INTO_WEST, "describe --json").await.stdout;
        let cause = format!("the ISR lacks broker {follower}; restore or reassign");
        assert!(described.contains(&cause), "{described}");
        assert!(!described.contains("destination broker"), "{described}");

        stage.west.state().faults.failing_api = None;
        stage.settle().await;
        stage.settle().await;
        assert_copy_is_complete(stage);
    });
}

#[test]
fn describe_names_a_pending_reassignment_that_keeps_the_replicas_from_being_reordered() {
    play_with_brokers(2, async |stage| {
        start_mirror(stage, "").await;
        fail_disk_of_follower(stage);
        produce(&stage.east, TOPIC, 5);

        // No broker 9 runs, so this reassignment never completes.
        let target = [replicas(stage), vec![9]].concat();
        sleep(Duration::from_secs(1)).await;
        stage.west.change(|state| {
            let partition = state.partition(TOPIC, 0).unwrap();
            partition.reassign(target.clone());
        });
        stage.settle().await;

        let pending = "a reassignment is pending";
        stage.expect(INTO_WEST, "describe --json", 0, pending).await;
        assert_eq!(replicas(stage), target);
    });
}

fn replicas(stage: &Stage) -> Vec<i32> {
    let mut state = stage.west.state();
    state.partition(TOPIC, 0).unwrap().replicas.clone()
}

/// Returns the broker.
fn fail_disk_of_follower(stage: &Stage) -> i32 {
    stage.west.change(|state| {
        let partition = state.partition(TOPIC, 0).unwrap();
        let mut replicas = partition.replicas.iter();
        let follower = *replicas.find(|id| **id != partition.leader).unwrap();
        state.fail_disk(follower, REPLICA_LAG_TIME);
        follower
    })
}

/// Asserts that consumers of `west` can read every record of `east`, at the same offset.
fn assert_copy_is_complete(stage: &Stage) {
    let original = log_of(&stage.east, TOPIC);
    let copy = log_of(&stage.west, TOPIC);

    assert_eq!(copy.visible(), original.visible());
    assert_eq!(copy.high_watermark(), copy.end());
}
