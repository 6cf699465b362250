//! Scenario tests for the undo of a deletion: a failover makes the kept copy active, the pair
//! mirrors it back, and a switch returns it to its applications.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use truemirror_domain::types::TopicPartition;

use super::play;
use super::stage::{Stage, log_of, produce};
use super::table::{EAST, INTO_WEST, WEST, configuration, configure_pair};
use crate::kafka::{Commit, Configs, Kafka};

const TOPIC: &str = "orders";
const GROUP: &str = "billing";
const UNDO: &str = "failover --to west --topics orders --yes";
const SWITCH_BACK: &str = "switch --to east --topics orders --yes";

const RETENTION: Duration = Duration::from_mins(10);
const RESTORE_RETENTION: &str = "--add-config retention.ms=600000";

async fn start_pair(stage: &mut Stage) {
    configure_pair(stage, "policy.keep_deleted = '7d'\n");
    stage.start_together(&[WEST, EAST]).await;
}

async fn delete(stage: &mut Stage) {
    stage.east.change(|state| state.delete_topic(TOPIC));
    stage.settle().await;
}

/// Deletes the topic, which a client then creates again.
async fn recreate(stage: &mut Stage, records: i64) {
    stage.east.change(|state| {
        state.delete_topic(TOPIC);
        state.create_topic(TOPIC, 1, Configs::new());
    });
    if records > 0 {
        produce(&stage.east, TOPIC, records);
    }
    stage.settle().await;
}

async fn await_status(stage: &Stage, words: &str) {
    let shown = async {
        while !stage.run(WEST, "status").await.stdout.contains(words) {
            sleep(Duration::from_secs(1)).await;
        }
    };
    timeout(Duration::from_mins(5), shown).await.expect(words);
}

fn start_consumer(cluster: &Kafka) {
    let mut state = cluster.state();
    state.group(GROUP).has_consumers = true;
    state.group(GROUP).subscription = vec![TOPIC.into()];
}

fn committed(cluster: &Kafka) -> Option<i64> {
    let mut state = cluster.state();
    let offsets = &state.group(GROUP).offsets;
    Some(offsets.get(&TopicPartition::new(TOPIC, 0))?.offset)
}

fn set_retention(cluster: &Kafka, retention: Duration) {
    cluster.change(|state| {
        let configs = &mut state.topics.get_mut(TOPIC).unwrap().configs;
        configs.insert("retention.ms".into(), retention.as_millis().to_string());
    });
}

fn retention_ms(cluster: &Kafka) -> String {
    cluster.state().config(TOPIC, "retention.ms").to_owned()
}

#[test]
fn an_undo_is_rejected_while_consumers_wait_for_the_deleted_topic() {
    play(async |stage| {
        start_pair(stage).await;
        delete(stage).await;

        // No periodic check has seen this consumer yet.
        start_consumer(&stage.east);
        for command in ["failover --to west --topics orders --dry-run", UNDO] {
            stage
                .expect(WEST, command, 1, "Stop the consumers of group billing")
                .await;
        }
        stage.settle().await;
        assert!(!stage.east.state().topics.contains_key(TOPIC));

        // The stored subscribers still include it.
        stage.east.state().group(GROUP).has_consumers = false;
        stage.operate(WEST, UNDO).await;
        stage.operate(EAST, SWITCH_BACK).await;
        assert_eq!(log_of(&stage.east, TOPIC).committed().len(), 100);
        assert_eq!(committed(&stage.east), Some(40));
    });
}

#[test]
fn waiting_consumers_do_not_hold_up_a_failover_of_all_topics_or_without_the_source() {
    play(async |stage| {
        start_pair(stage).await;
        start_consumer(&stage.east);
        delete(stage).await;

        let warning = "running consumers still subscribe";
        stage
            .expect(WEST, "failover --to west --dry-run", 0, warning)
            .await;

        stage.east.kill().await;
        stage.kill(EAST).await;
        stage.expect(WEST, UNDO, 0, warning).await;
    });
}

#[test]
fn a_failover_of_a_wiped_cluster_warns_about_waiting_consumers() {
    play(async |stage| {
        start_pair(stage).await;
        start_consumer(&stage.east);
        stage.east.change(|state| state.delete_topic("invoices"));
        delete(stage).await;

        stage.expect(WEST, UNDO, 1, "Stop the consumers").await;
        let warning = "consumers on east may be waiting for deleted topics: orders";
        for command in ["failover --to west --dry-run", "failover --to west --yes"] {
            stage.expect(WEST, command, 0, warning).await;
        }
    });
}

#[test]
fn retention_stays_unlimited_if_it_would_remove_the_restored_records() {
    play(async |stage| {
        set_retention(&stage.east, RETENTION);
        start_pair(stage).await;
        delete(stage).await;
        sleep(RETENTION).await;

        stage
            .expect(WEST, UNDO, 0, "retention.ms=-1 instead of 600000")
            .await;
        assert_eq!(retention_ms(&stage.west), "-1");
        stage.settle().await;
        stage
            .expect(WEST, "status --json", 0, RESTORE_RETENTION)
            .await;

        stage.operate(EAST, SWITCH_BACK).await;
        assert_eq!(retention_ms(&stage.east), "-1");
        for host in [EAST, WEST] {
            stage.expect(host, "status", 0, RESTORE_RETENTION).await;
        }

        set_retention(&stage.east, RETENTION);
        stage.settle().await;
        assert!(!stage.has_finding(EAST, "retention-raised").await);
    });
}

#[test]
fn retention_stays_unlimited_for_the_old_copy_of_a_recreated_topic() {
    play(async |stage| {
        set_retention(&stage.east, RETENTION);
        start_pair(stage).await;
        recreate(stage, 3).await;
        sleep(RETENTION).await;

        stage.operate(WEST, UNDO).await;
        assert_eq!(retention_ms(&stage.west), "-1");
        stage
            .expect(WEST, "status --json", 1, RESTORE_RETENTION)
            .await;
    });
}

#[test]
fn an_undo_restores_a_retention_that_keeps_all_records() {
    play(async |stage| {
        set_retention(&stage.east, Duration::from_hours(24));
        start_pair(stage).await;
        delete(stage).await;

        stage.operate(WEST, UNDO).await;
        assert_eq!(retention_ms(&stage.west), "86400000");
        assert!(!stage.has_finding(WEST, "retention-raised").await);
    });
}

#[test]
fn an_undo_does_not_wait_for_the_deleted_topic() {
    for is_recreated in [false, true] {
        play(async |stage| {
            start_pair(stage).await;
            if is_recreated {
                recreate(stage, 3).await;
            } else {
                delete(stage).await;
            }

            let began = Instant::now();
            stage.expect(WEST, UNDO, 0, "1 topic writable").await;
            let took = began.elapsed();
            assert!(took < Duration::from_secs(10), "the undo took {took:?}");
        });
    }
}

#[test]
fn an_undo_after_a_switch_says_what_it_does() {
    play(async |stage| {
        start_pair(stage).await;
        delete(stage).await;
        stage.operate(WEST, "switch --to west --yes").await;

        for command in ["failover --to west --topics orders --dry-run", UNDO] {
            let printed = stage.run(WEST, command).await;
            let text = printed.stdout + &printed.stderr;
            assert!(
                text.contains("makes west active for 1 topic") && !text.contains("nothing to do"),
                "{text}"
            );
        }
        stage.settle().await;
        stage.expect(WEST, UNDO, 0, "nothing to do").await;
    });
}

#[test]
fn the_first_remedy_after_the_undo_of_a_recreated_topic_completes_it() {
    for new_records in [0, 3] {
        play(async |stage| {
            start_pair(stage).await;
            recreate(stage, new_records).await;
            stage.operate(WEST, UNDO).await;

            for host in [EAST, WEST] {
                let status = stage.run(host, "status").await.stdout;
                let (_, first_start) = status.split_once("truemirror start ").expect(&status);
                assert!(first_start.starts_with("--mirror west-to-east"), "{status}");
            }

            stage
                .operate(EAST, "start --mirror west-to-east --topics orders --yes")
                .await;
            stage.operate(EAST, SWITCH_BACK).await;
            assert_eq!(log_of(&stage.east, TOPIC).committed().len(), 100);
            assert_eq!(committed(&stage.east), Some(40));
            stage
                .expect(
                    EAST,
                    "status",
                    if new_records == 0 { 0 } else { 4 },
                    "are in sync",
                )
                .await;
        });
    }
}

#[test]
fn the_undo_of_a_recreated_topic_survives_a_restart_before_its_repair() {
    play(async |stage| {
        start_pair(stage).await;
        recreate(stage, 3).await;
        stage.operate(WEST, UNDO).await;

        // `start` has not shown the last record, so the repair waits.
        let topic = "--mirror west-to-east --topics orders --yes";
        let start = format!("start {topic}");
        stage.expect(EAST, &start, 0, "starting").await;
        produce(&stage.east, TOPIC, 1);
        stage.settle().await;
        stage.kill(EAST).await;
        stage.start(EAST).await;

        stage.operate(EAST, &format!("recover {topic}")).await;
        assert_eq!(log_of(&stage.east, TOPIC).committed().len(), 100);
    });
}

#[test]
fn an_undo_works_for_a_topic_that_the_reverse_mirror_has_mirrored_before() {
    const START: &str = "start --mirror west-to-east --topics orders --yes";

    play(async |stage| {
        start_pair(stage).await;
        stage.operate(WEST, "switch --to west --yes").await;
        stage.operate(EAST, "switch --to east --yes").await;

        // The undo follows so soon that the reverse mirror still knows the old topic.
        stage.east.change(|state| {
            state.delete_topic(TOPIC);
            state.create_topic(TOPIC, 1, Configs::new());
        });
        await_status(stage, "not replaced automatically").await;
        stage.expect(WEST, UNDO, 0, "1 topic writable").await;
        await_status(stage, "to complete the undo").await;
        stage.operate(EAST, START).await;

        stage.operate(EAST, SWITCH_BACK).await;
        assert_eq!(log_of(&stage.east, TOPIC).committed().len(), 100);
    });
}

#[test]
fn deleting_the_new_topic_also_completes_the_undo_of_a_recreated_topic() {
    play(async |stage| {
        start_pair(stage).await;
        recreate(stage, 0).await;
        stage.operate(WEST, UNDO).await;

        delete(stage).await;
        stage.operate(EAST, SWITCH_BACK).await;
        assert_eq!(log_of(&stage.east, TOPIC).committed().len(), 100);
    });
}

#[test]
fn the_offsets_of_a_kept_copy_are_renewed_without_counting_as_use() {
    play(async |stage| {
        let partition = TopicPartition::new(TOPIC, 0);
        let consumed = Commit {
            offset: 100,
            ..Commit::default()
        };
        stage.east.state().group(GROUP).offsets = [(partition.clone(), consumed)].into();
        let mirror = configuration(&stage.east, &stage.west) + "policy.keep_deleted = '70m'\n";
        stage.configure(INTO_WEST, &mirror);
        stage.start(INTO_WEST).await;
        delete(stage).await;

        sleep(Duration::from_mins(65)).await;
        let age = stage.west.state().group(GROUP).committed_at[&partition].elapsed();
        assert!(age < Duration::from_hours(1), "the offset is {age:?} old");
        assert_eq!(committed(&stage.west), Some(100));

        sleep(Duration::from_mins(8)).await;
        assert!(!stage.west.state().topics.contains_key(TOPIC));
    });
}
