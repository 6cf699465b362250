//! Scenario tests for the loss that `status` states after a cluster has lost data of its own.

use serde_json::Value;
use truemirror_domain::types::{BatchHeader, Codec, ProducerEpoch, ProducerId};
use truemirror_wire::encode::{BatchOptions, encode_batch};

use super::play;
use super::stage::{Stage, log_of, produce};
use super::table::{EAST, WEST, lose_east_and_fail_over, start_pair};
use crate::kafka::Kafka;

const TOPIC: &str = "orders";
const PRODUCER: ProducerId = ProducerId(9);

fn write_in_transaction(cluster: &Kafka, count: usize) {
    let records = log_of(cluster, TOPIC).committed();
    let options = BatchOptions {
        flags: BatchHeader::TRANSACTIONAL,
        producer_id: PRODUCER,
        producer_epoch: ProducerEpoch(0),
        base_sequence: 0,
        ..BatchOptions::plain(Codec::None)
    };
    let batch = encode_batch(&records[..count], 0, &options).unwrap();
    cluster.change(|state| state.partition(TOPIC, 0).unwrap().log.append(&batch));
}

fn end_transaction(cluster: &Kafka, commits: bool) {
    cluster.change(|state| {
        let now_ms = state.now_ms();
        let log = &mut state.partition(TOPIC, 0).unwrap().log;
        log.end_transaction(PRODUCER, ProducerEpoch(0), commits, now_ms)
            .unwrap();
    });
}

#[test]
fn the_loss_includes_a_transaction_whose_commit_marker_the_standby_has_lost() {
    play(async |stage| {
        start_pair(stage).await;
        write_in_transaction(&stage.east, 20);
        produce(&stage.east, TOPIC, 1);
        let marker_offset = log_of(&stage.east, TOPIC).end();
        end_transaction(&stage.east, true);
        produce(&stage.east, TOPIC, 3);
        stage.settle().await;
        stage.operate(WEST, "switch --to west --yes").await;
        stage.kill(WEST).await;
        stage.kill(EAST).await;

        // The last record that east keeps is the same on west, but the 20 before it are aborted.
        stage
            .east
            .change(|state| state.partition(TOPIC, 0).unwrap().lose_tail(marker_offset));
        end_transaction(&stage.east, false);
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
