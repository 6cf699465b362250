//! Scenario tests for source topics that are not what the metadata suggests: a topic that was
//! recreated on a cluster without topic IDs, and one that is missing for a while but not deleted.

use std::time::Duration;

use tokio::time::sleep;

use super::play;
use super::stage::{Stage, expire, log_of, produce, produce_to};
use super::table::{EAST, INTO_WEST, WEST, return_east_without_west, start_mirror, start_pair};
use crate::kafka::Configs;

const TOPIC: &str = "invoices";
const RECREATED: &str = "[source-topic-recreated]";

/// Every setting that lets truemirror remove records without an operator.
const UNATTENDED: &str = "policy.on_divergence = 'recreate'\npolicy.keep_deleted = '6m'\n";

/// Replaces the topic, which has 40 records, so quickly that no request sees it missing.
fn recreate(stage: &Stage, batches: &[i64]) {
    stage.east.change(|state| {
        state.delete_topic(TOPIC);
        state.create_topic(TOPIC, 1, Configs::new());
    });
    for records in batches {
        produce(&stage.east, TOPIC, *records);
    }
}

async fn assert_mirroring(stage: &mut Stage) {
    produce(&stage.east, TOPIC, 3);
    stage.settle().await;

    stage.operate(INTO_WEST, "status").await;
    assert_eq!(
        log_of(&stage.west, TOPIC).committed(),
        log_of(&stage.east, TOPIC).committed()
    );
}

#[test]
fn a_recreation_between_two_fetches_blocks_a_switch_until_it_is_recovered() {
    play(async |stage| {
        stage.east.state().has_no_topic_ids = true;
        start_pair(stage).await;
        let old_records = log_of(&stage.west, TOPIC).committed();

        recreate(stage, &[40, 2_000]);
        stage.expect(WEST, "status", 1, RECREATED).await;
        stage
            .expect(WEST, "switch --to west --yes", 1, "deleted and recreated")
            .await;

        stage.settle().await;
        stage.expect(WEST, "status", 1, "truemirror recover").await;
        let copy = log_of(&stage.west, TOPIC).committed();
        assert!(copy.starts_with(&old_records));

        stage.operate(WEST, "recover --topics invoices --yes").await;
        stage.operate(WEST, "status").await;
        assert_eq!(
            log_of(&stage.west, TOPIC).committed(),
            log_of(&stage.east, TOPIC).committed()
        );
    });
}

#[test]
fn a_topic_recreated_while_truemirror_is_down_is_not_repaired_without_an_operator() {
    for batches in [&[40, 10][..], &[]] {
        play(async |stage| {
            stage.east.state().has_no_topic_ids = true;
            start_mirror(stage, UNATTENDED).await;
            let old_records = log_of(&stage.west, TOPIC).committed();

            stage.kill(INTO_WEST).await;
            recreate(stage, batches);
            stage.start(INTO_WEST).await;
            assert_eq!(log_of(&stage.west, TOPIC).committed(), old_records);
            stage.expect(INTO_WEST, "status", 1, RECREATED).await;

            stage
                .operate(INTO_WEST, "recover --topics invoices --yes")
                .await;
            assert_mirroring(stage).await;
        });
    }
}

#[test]
fn retention_and_compaction_do_not_look_like_a_recreation() {
    play(async |stage| {
        stage.east.change(|state| {
            state.has_no_topic_ids = true;
            let configs = &mut state.topics.get_mut(TOPIC).unwrap().configs;
            configs.insert("cleanup.policy".into(), "compact".into());
        });
        produce(&stage.east, TOPIC, 30);
        produce(&stage.east, "orders", 20);
        start_mirror(stage, "").await;

        // The source is compacted first, and then the copy gets ahead of it.
        expire(&stage.east, "orders", 100);
        for cluster in [stage.east.clone(), stage.west.clone()] {
            cluster.change(|state| state.partition(TOPIC, 0).unwrap().log.compact(i64::MAX));
            stage.operate(INTO_WEST, "status").await;
            produce(&stage.east, TOPIC, 35);
            stage.settle().await;
        }
        stage.operate(INTO_WEST, "switch --all --yes").await;
    });
}

#[test]
fn logs_that_cannot_be_compared_are_not_reported_as_ready() {
    play(async |stage| {
        stage.east.state().has_no_topic_ids = true;
        start_mirror(stage, "").await;

        stage.east.state().faults.empty_fetches = 100;
        produce(&stage.east, TOPIC, 1);
        stage
            .expect(INTO_WEST, "status", 1, "the oldest records of")
            .await;
    });
}

#[test]
fn status_reads_no_records_of_topics_that_have_not_changed() {
    play(async |stage| {
        stage.east.state().has_no_topic_ids = true;
        start_mirror(stage, "").await;

        stage.east.state().faults.empty_fetches = 100;
        stage.operate(INTO_WEST, "status").await;
    });
}

#[test]
fn a_new_topic_with_the_offsets_of_the_old_one_is_found_in_the_background() {
    play(async |stage| {
        stage.east.state().has_no_topic_ids = true;
        start_mirror(stage, "").await;

        recreate(stage, &[40]);
        stage.settle().await;
        stage.expect(INTO_WEST, "status", 1, RECREATED).await;
    });
}

#[test]
fn a_partition_that_was_empty_does_not_vouch_for_its_topic() {
    play(async |stage| {
        let east = stage.east.clone();
        let fill_orders = |records: [i64; 2]| {
            east.change(|state| {
                state.delete_topic("orders");
                state.create_topic("orders", 2, Configs::new());
            });
            for (partition, count) in (0..).zip(records).filter(|(_, count)| *count > 0) {
                produce_to(&east, "orders", partition, count);
            }
        };
        stage.east.state().has_no_topic_ids = true;
        fill_orders([0, 10]);
        start_mirror(stage, "").await;

        fill_orders([5, 10]);
        sleep(Duration::from_secs(1)).await;
        stage.expect(INTO_WEST, "status", 1, RECREATED).await;
    });
}

#[test]
fn a_hidden_topic_is_not_reported_as_deleted_and_resumes_when_it_is_visible() {
    for has_no_topic_ids in [false, true] {
        play(async |stage| {
            stage.east.state().has_no_topic_ids = has_no_topic_ids;
            start_mirror(stage, "").await;

            let acls = stage.east.state().acls.clone();
            stage.east.change(|state| state.hide(TOPIC));
            stage.settle().await;
            let described = stage.run(INTO_WEST, "describe").await.stdout;
            assert!(
                described.contains("[topic-hidden]") && !described.contains("source-topic-deleted"),
                "{described}"
            );

            stage.east.change(|state| state.acls = acls);
            assert_mirroring(stage).await;
        });
    }
}

#[test]
fn a_failover_still_counts_after_its_topic_was_hidden_for_a_while() {
    play(async |stage| {
        return_east_without_west(stage).await;
        let failover = format!("failover --to east --topics {TOPIC} --yes");
        stage.operate(EAST, &failover).await;

        let acls = stage.east.state().acls.clone();
        stage.east.change(|state| state.hide(TOPIC));
        stage.settle().await;
        stage.settle().await;
        stage.east.change(|state| state.acls = acls);

        stage.west.start();
        stage.start(WEST).await;
        assert!(stage.has_finding(WEST, "conflict").await);
    });
}

#[test]
fn mirroring_resumes_when_a_wiped_source_gets_its_topics_back() {
    for is_restarted in [false, true] {
        play(async |stage| {
            start_mirror(stage, "").await;

            let topics = stage.east.change(|state| std::mem::take(&mut state.topics));
            stage.settle().await;
            stage
                .expect(INTO_WEST, "status", 1, "[source-topic-deleted]")
                .await;

            if is_restarted {
                stage.kill(INTO_WEST).await;
            }
            stage.east.change(|state| state.topics = topics);
            if is_restarted {
                stage.start(INTO_WEST).await;
            }
            assert_mirroring(stage).await;
        });
    }
}
