//! Scenario tests for the loss that commands state when the end offsets do not show it, for example
//! after a cluster has lost data of its own.

use serde_json::Value;
use truemirror_domain::types::{BatchHeader, Codec, ProducerEpoch, ProducerId};
use truemirror_wire::encode::{BatchOptions, encode_batch};

use super::play;
use super::stage::{Stage, log_of, produce, produce_to};
use super::table::{
    EAST, INTO_WEST, WEST, configure_pair, lose_east_and_fail_over, start_mirror, start_pair,
};
use crate::kafka::{Configs, Kafka};

const TOPIC: &str = "orders";
const PRODUCER: ProducerId = ProducerId(9);

/// Writes the first `count` records of partition 0 again, in a transaction that stays open.
pub(super) fn write_in_transaction(cluster: &Kafka, topic: &str, count: usize) {
    let records = log_of(cluster, topic).committed();
    let options = BatchOptions {
        flags: BatchHeader::TRANSACTIONAL,
        producer_id: PRODUCER,
        producer_epoch: ProducerEpoch(0),
        base_sequence: 0,
        ..BatchOptions::plain(Codec::None)
    };
    let batch = encode_batch(&records[..count], 0, &options).unwrap();
    cluster.change(|state| state.partition(topic, 0).unwrap().log.append(&batch));
}

pub(super) fn end_transaction(cluster: &Kafka, topic: &str, commits: bool) {
    cluster.change(|state| {
        let now_ms = state.now_ms();
        let log = &mut state.partition(topic, 0).unwrap().log;
        log.end_transaction(PRODUCER, ProducerEpoch(0), commits, now_ms)
            .unwrap();
    });
}

#[test]
fn the_loss_includes_a_transaction_whose_commit_marker_the_standby_has_lost() {
    play(async |stage| {
        start_pair(stage).await;
        write_in_transaction(&stage.east, TOPIC, 20);
        produce(&stage.east, TOPIC, 1);
        let marker_offset = log_of(&stage.east, TOPIC).end();
        end_transaction(&stage.east, TOPIC, true);
        produce(&stage.east, TOPIC, 3);
        stage.settle().await;
        stage.operate(WEST, "switch --to west --yes").await;
        stage.kill(WEST).await;
        stage.kill(EAST).await;

        // The last record that east keeps is the same on west, but the 20 before it are aborted.
        stage
            .east
            .change(|state| state.partition(TOPIC, 0).unwrap().lose_tail(marker_offset));
        end_transaction(&stage.east, TOPIC, false);
        let records = |cluster| log_of(cluster, TOPIC).committed().len();
        assert_eq!(records(&stage.west) - records(&stage.east), 23);

        let loss = loss_of_failover_to_east(stage).await;
        assert!(loss["most_records"].as_i64() >= Some(23), "{loss}");
    });
}

#[test]
fn the_loss_is_unknown_if_the_site_that_may_have_failed_over_has_lost_its_state_topic() {
    play(async |stage| {
        start_pair(stage).await;
        lose_east_and_fail_over(stage).await;
        stage.kill(WEST).await;
        stage.west.state().delete_topic("__mirror_state");
        stage.east.start();

        let loss = loss_of_failover_to_east(stage).await;
        assert!(loss["most_records"].is_null(), "{loss}");
    });
}

async fn loss_of_failover_to_east(stage: &Stage) -> Value {
    let status = stage.run(EAST, "status --json").await;
    let status: Value = serde_json::from_str(&status.stdout).unwrap();

    let mut mirrors = status["mirrors"].as_array().unwrap().iter();
    let into_east = mirrors.find(|mirror| mirror["mirror"] == "west-to-east");
    into_east.unwrap()["loss"].clone()
}

#[test]
fn a_failover_has_no_time_bound_for_a_partition_or_topic_that_was_never_mirrored() {
    const CREATE_TOPICS: i16 = 19;
    const CREATE_PARTITIONS: i16 = 37;

    for (failing_api, topic, partition) in [
        (CREATE_PARTITIONS, TOPIC, 2),
        (CREATE_TOPICS, "audit-log", 0),
    ] {
        play(async |stage| {
            start_mirror(stage, "").await;
            stage.edit_configuration(INTO_WEST, r#""invoices""#, r#""invoices", "audit.*""#);
            stage.start(INTO_WEST).await;

            stage.west.state().faults.failing_api = Some(failing_api);
            stage.east.change(|state| {
                if partition == 0 {
                    state.create_topic(topic, 1, Configs::new());
                } else {
                    state.add_partitions_up_to(topic, 3);
                }
            });
            produce_to(&stage.east, topic, partition, 5);
            stage.settle().await;
            stage.east.kill().await;

            let dry_run = "stop --all --dry-run --max-lag 10h";
            let printed = stage.run(INTO_WEST, dry_run).await;
            let warning = format!("{topic}-{partition} has not started");
            let text = printed.stdout + &printed.stderr;
            assert!(text.contains("seconds: unknown"), "{text}");
            assert!(text.contains(&warning), "{text}");
        });
    }
}

#[test]
fn a_failover_has_no_time_bound_right_after_the_copy_of_a_topic_was_deleted() {
    play(async |stage| {
        start_mirror(stage, "").await;
        stage.west.change(|state| state.delete_topic(TOPIC));

        let failover = "failover --all --dry-run --max-lag 1h";
        stage
            .expect(INTO_WEST, failover, 3, "seconds: unknown")
            .await;

        let status = stage.run(INTO_WEST, "status --json").await;
        let status: Value = serde_json::from_str(&status.stdout).unwrap();
        let loss = &status["mirrors"][0]["loss"];
        assert_eq!(loss.get("most_seconds"), Some(&Value::Null), "{loss}");
    });
}

#[test]
fn an_empty_topic_is_not_mirrored_into_a_cluster_that_has_lost_the_record_of_its_failover() {
    for is_written_on_east in [false, true] {
        play(async |stage| {
            stage
                .east
                .change(|state| state.create_topic("tickets", 1, Configs::new()));
            configure_pair(stage, "policy.on_divergence = 'recreate'\n");
            stage.edit_configuration(WEST, r#""invoices""#, r#""invoices", "tickets""#);
            stage.start_together(&[WEST, EAST]).await;

            stage.east.kill().await;
            stage.kill(EAST).await;
            if is_written_on_east {
                produce(&stage.east, "tickets", 1);
            }
            stage.operate(WEST, "failover --to west --yes").await;
            stage.kill(WEST).await;
            stage.west.state().delete_topic("__mirror_state");
            stage.east.start();
            stage.start_together(&[WEST, EAST]).await;

            // The clients that have moved to west keep what they write there.
            produce(&stage.west, "tickets", 3);
            let written = log_of(&stage.west, "tickets").committed();
            assert_eq!(written.len(), 3);
            stage.settle().await;

            let start = "start --mirror west-to-east --all --yes";
            stage.operate(EAST, start).await;
            assert_eq!(log_of(&stage.east, "tickets").committed(), written);
        });
    }
}
