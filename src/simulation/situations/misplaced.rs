//! Scenario tests for a *misplaced* batch: it landed on the destination at the offset meant for the
//! control record before it, so its records are shifted, and the process was then killed.
//! `schedules/overlap.rs` shows how leader elections can cause that.

use truemirror_domain::topics::rescue::is_rescue_topic;
use truemirror_domain::types::{Codec, ProducerEpoch, ProducerId};
use truemirror_wire::encode::{BatchOptions, encode_batch};
use truemirror_wire::records::Record;

use super::damage::{offset, set_offset};
use super::play_with_brokers;
use super::stage::{Stage, produce};
use super::table::{EAST, WEST, start_pair};
use crate::kafka::{Kafka, State};

fn orders(cluster: &Kafka) -> Vec<Record> {
    cluster
        .state()
        .partition("orders", 0)
        .unwrap()
        .log
        .committed()
}

fn rescued_records(cluster: &Kafka) -> usize {
    let state = cluster.state();
    let topics = state
        .topics
        .iter()
        .filter(|(name, _)| is_rescue_topic(name));
    topics
        .map(|(_, topic)| topic.partitions[0].log.count())
        .sum()
}

fn write_marker(cluster: &Kafka) {
    cluster.change(|state| {
        let now = state.now_ms();
        let log = &mut state.partition("orders", 0).unwrap().log;
        log.end_transaction(ProducerId(9), ProducerEpoch(0), true, now)
            .unwrap();
    });
}

/// Kills west's process and leaves a misplaced batch: east's records 104 to 106 are at the offsets
/// 103 to 105 on west. East has two more records, which west lacks.
async fn misplace_batch(stage: &mut Stage) {
    start_pair(stage).await;
    write_marker(&stage.east);
    produce(&stage.east, "orders", 2);
    stage.settle().await;
    stage.kill(WEST).await;

    write_marker(&stage.east);
    produce(&stage.east, "orders", 3);
    let records = orders(&stage.east).split_off(102);
    stage.settle().await;
    produce(&stage.east, "orders", 2);

    stage.west.change(State::elect_others);
    stage.west.change(State::elect_others);
    stage.west.change(|state| {
        let log = &mut state.partition("orders", 0).unwrap().log;
        let (producer_id, producer) = log.producers().first_key_value().unwrap();
        let options = BatchOptions {
            producer_id: *producer_id,
            producer_epoch: producer.epoch,
            base_sequence: producer.last_sequence().unwrap() + 1,
            ..BatchOptions::plain(Codec::None)
        };
        assert_eq!(
            log.append(&encode_batch(&records, 104, &options).unwrap()),
            103
        );
    });
}

#[test]
fn a_batch_at_wrong_offsets_fails_the_partition_and_caps_consumer_offsets_until_recover() {
    play_with_brokers(2, async |stage| {
        misplace_batch(stage).await;
        stage.append_to_configuration(WEST, "groups.max_wait = '0s'\n");
        set_offset(&mut stage.east.state(), 104);
        stage.start(WEST).await;

        let status = stage.run(WEST, "status").await;
        assert_eq!(status.exit_code, 1, "{status:?}");
        assert!(status.stdout.contains("offsets 103 to 105"), "{status:?}");
        assert!(offset(&mut stage.west.state()) <= Some(103));
        assert!(stage.west.state().destroyed.is_empty());

        stage.start(WEST).await;
        stage
            .operate(WEST, "recover --mirror east-to-west --topics orders --yes")
            .await;
        assert!(orders(&stage.west) == orders(&stage.east));
        assert_eq!(rescued_records(&stage.west), 0);
        assert_eq!(offset(&mut stage.west.state()), Some(104));
    });
}

#[test]
fn a_failover_reports_records_at_wrong_offsets_and_failback_does_not_save_them_as_lost() {
    play_with_brokers(2, async |stage| {
        misplace_batch(stage).await;
        stage.east.kill().await;
        stage.kill(EAST).await;
        stage.start(WEST).await;

        for command in [
            "status",
            "failover --to west --dry-run",
            "failover --to west --yes",
            "status",
        ] {
            let printed = stage.run(WEST, command).await;
            let text = printed.stdout + &printed.stderr;
            assert!(
                text.contains("orders-0 offsets 103 to 105"),
                "{command}: {text}"
            );
        }

        let result = stage
            .run(WEST, "failover --to west --yes --json")
            .await
            .stdout;
        let result: String = result.split_whitespace().collect();
        assert!(
            result.contains(r#""unconfirmed":{"start":103,"end":106}"#),
            "{result}"
        );

        stage.east.start();
        stage.start(EAST).await;
        assert!(orders(&stage.east) == orders(&stage.west));
        assert_eq!(rescued_records(&stage.east), 2);
    });
}
