//! The situation after a disaster with many topics, in which `status` must still fit on one screen.

use truemirror_domain::topics::rescue::is_rescue_topic;
use truemirror_domain::types::{BatchHeader, Codec, ProducerEpoch, ProducerId};
use truemirror_wire::encode::{BatchOptions, encode_batch};
use truemirror_wire::records::Record;

use super::play;
use super::stage::{Stage, produce};
use super::table::{EAST, WEST, configure_pair};
use crate::kafka::{Configs, Kafka};

const SCREEN_LINES: usize = 30;
pub(super) const PRODUCER: ProducerId = ProducerId(7);

/// 30 topics, of which ten have diverged when `east` returns. Four of those belong to Kafka Streams,
/// and one has a hanging transaction.
pub(super) async fn pair_after_a_large_disaster(stage: &mut Stage) {
    let of_streams = (1..=4).map(|number| format!("totals-store-{number}-changelog"));
    let ordinary = (1..=24).map(|number| format!("topic-{number:02}"));
    let topics: Vec<String> = of_streams.chain(ordinary).collect();
    for topic in &topics {
        stage.east.state().create_topic(topic, 1, Configs::new());
        produce(&stage.east, topic, 3);
    }

    configure_pair(stage, "");
    stage.edit_configuration(WEST, r#"["orders", "invoices"]"#, r#"[".*"]"#);
    stage.start_together(&[WEST, EAST]).await;

    stage.east.kill().await;
    stage.kill(EAST).await;
    for topic in &topics[..10] {
        produce(&stage.east, topic, 2);
    }
    leave_transaction_open(&stage.east, "topic-01");
    stage.operate(WEST, "failover --to west --yes").await;
    stage.record(WEST, "status").await;

    for topic in &topics {
        produce(&stage.west, topic, 1);
    }
    stage.east.start();
    stage.start(EAST).await;
    stage.record_with_json(WEST, "status").await;

    let status = stage.run(WEST, "status").await.stdout;
    assert!(status.lines().count() <= SCREEN_LINES, "{status}");
}

#[test]
fn status_needs_no_action_after_the_last_step_of_the_runbook() {
    play(async |stage| {
        pair_after_a_large_disaster(stage).await;
        stage.east.change(|state| {
            let now_ms = state.now_ms();
            let log = &mut state.partition("topic-01", 0).unwrap().log;
            log.end_transaction(PRODUCER, ProducerEpoch(0), false, now_ms)
                .unwrap();
        });
        stage.settle().await;

        // A replay ends with the command that deletes its rescue topics.
        let mut rescued = Vec::from_iter(stage.east.state().topics.keys().cloned());
        rescued.retain(|name| is_rescue_topic(name));
        assert_eq!(rescued.len(), 10);
        let (of_streams, replayed): (Vec<_>, Vec<_>) = rescued
            .into_iter()
            .partition(|name| name.contains(".totals-"));
        for name in replayed {
            stage.east.change(|state| state.delete_topic(&name));
        }
        stage.settle().await;

        let dismiss = format!(
            "recover --mirror west-to-east --topics {}",
            of_streams.join(",")
        );
        stage.expect(EAST, "status", 4, &dismiss).await;
        stage.operate(EAST, &format!("{dismiss} --yes")).await;
        stage.operate(EAST, "switch --to east --fence --yes").await;
        for host in [EAST, WEST] {
            stage.operate(host, "status").await;
        }
    });
}

pub(super) fn leave_transaction_open(cluster: &Kafka, topic: &str) {
    cluster.change(|state| {
        let record = Record {
            offset: 0,
            timestamp: state.now_ms(),
            key: None,
            value: Some("undecided".into()),
            headers: Vec::new(),
        };
        let options = BatchOptions {
            producer_id: PRODUCER,
            producer_epoch: ProducerEpoch(0),
            flags: BatchHeader::TRANSACTIONAL,
            ..BatchOptions::plain(Codec::None)
        };
        let batch = encode_batch(&[record], 0, &options).unwrap();
        state.partition(topic, 0).unwrap().log.append(&batch);
    });
}
