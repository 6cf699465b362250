//! Scenario tests for the copies of deleted and recreated topics that must not be removed without
//! an operator, although `keep_deleted` is set.

use std::time::Duration;

use tokio::time::sleep;

use super::play;
use super::stage::{Stage, log_of, produce};
use super::table::{EAST, INTO_WEST, WEST};
use super::unmirrored::{
    KEEP_DELETED, POLICY, TOPIC, assert_mirrored, commit, create, delete, has_topic,
    outlive_keep_deleted, rescued, start_mirror, start_pair,
};
use crate::kafka::Kafka;

const DELETION: &str = "--delete --topic tickets";

fn set_config(cluster: &Kafka, key: &str, value: &str) {
    cluster.change(|state| {
        let configs = &mut state.topics.get_mut(TOPIC).unwrap().configs;
        configs.insert(key.into(), value.into());
    });
}

/// Prepares the topic on a cluster so that its deletion looks like an accident.
type AddSign = fn(&Kafka);

/// The signs of an accident that a topic can have before it is deleted, with their words.
const SIGNS: [(AddSign, &str); 3] = [
    (
        |east| set_config(east, "cleanup.policy", "compact"),
        "was compacted",
    ),
    (
        |east| set_config(east, "retention.ms", "-1"),
        "no known retention limit",
    ),
    (|east| commit(east, 4), "group support had not consumed"),
];

async fn delete_with_sign(stage: &mut Stage, add_sign: AddSign) {
    start_mirror(stage, POLICY).await;
    add_sign(&stage.east);
    stage.settle().await;
    delete(&stage.east, TOPIC);
}

#[test]
fn a_copy_with_a_sign_of_an_accident_does_not_expire_even_after_its_offsets_have() {
    for (add_sign, reason) in SIGNS {
        play(async |stage| {
            delete_with_sign(stage, add_sign).await;
            stage.settle().await;
            stage.west.state().groups.remove("support");
            outlive_keep_deleted(stage).await;

            assert_eq!(log_of(&stage.west, TOPIC).end(), 10, "{reason}");
            stage.expect(INTO_WEST, "status", 0, reason).await;
            stage.expect(INTO_WEST, "status", 0, DELETION).await;
        });
    }
}

#[test]
fn a_recreated_topic_with_a_sign_of_an_accident_is_failed_in_all_views_until_it_is_recovered() {
    let failed_count = r#"truemirror_partitions{mirror="east-to-west",state="FAILED"}"#;
    let state =
        r#"truemirror_partition_state{mirror="east-to-west",partition="0",topic="tickets"}"#;

    for (add_sign, reason) in SIGNS {
        play(async |stage| {
            delete_with_sign(stage, add_sign).await;
            create(&stage.east, TOPIC, 1, 1);
            stage.settle().await;

            assert_eq!(log_of(&stage.west, TOPIC).end(), 10, "{reason}");
            stage.expect(INTO_WEST, "status", 1, reason).await;
            assert_eq!(stage.metric(INTO_WEST, failed_count), 1.0);
            assert_eq!(stage.metric(INTO_WEST, state), 7.0);

            stage.operate(INTO_WEST, "recover --all --yes").await;
            assert_mirrored(stage, TOPIC);
            assert_eq!(stage.metric(INTO_WEST, failed_count), 0.0);
            assert_ne!(stage.metric(INTO_WEST, state), 7.0);
        });
    }
}

#[test]
fn a_copy_expires_only_a_whole_keep_deleted_after_its_last_subscriber_has_left() {
    play(async |stage| {
        start_mirror(stage, POLICY).await;
        stage.east.change(|state| {
            state.group("support").has_consumers = true;
            state.group("support").subscription = vec![TOPIC.into()];
            state.delete_topic(TOPIC);
        });
        outlive_keep_deleted(stage).await;
        stage
            .expect(INTO_WEST, "status", 4, "support still subscribes")
            .await;

        stage.east.state().group("support").has_consumers = false;
        sleep(KEEP_DELETED).await;
        assert!(has_topic(&stage.west, TOPIC));

        sleep(Duration::from_mins(3)).await;
        assert!(!has_topic(&stage.west, TOPIC));
    });
}

#[test]
fn no_copy_expires_while_a_source_log_ends_before_its_copy() {
    play(async |stage| {
        start_pair(stage, POLICY).await;
        // East is restored from a backup that is older than `tickets`.
        stage.east.change(|state| {
            state.delete_topic(TOPIC);
            state.partition("orders", 0).unwrap().lose_tail(0);
        });
        outlive_keep_deleted(stage).await;

        assert!(has_topic(&stage.west, TOPIC));
        stage
            .expect(WEST, "status", 1, "another topic has diverged")
            .await;
    });
}

#[test]
fn a_host_clock_that_is_days_ahead_expires_nothing_early() {
    const EIGHT_DAYS: Duration = Duration::from_hours(8 * 24);

    play(async |stage| {
        start_mirror(stage, "policy.keep_deleted = '7d'\n").await;
        delete(&stage.east, TOPIC);
        stage.settle().await;

        // Only the host's clock moves on.
        stage.kill(INTO_WEST).await;
        sleep(EIGHT_DAYS).await;
        stage.west.state().clock_behind_ms = EIGHT_DAYS.as_millis().try_into().unwrap();
        stage.start(INTO_WEST).await;
        assert!(has_topic(&stage.west, TOPIC));

        stage.west.state().clock_behind_ms = 0;
        stage.settle().await;
        assert!(!has_topic(&stage.west, TOPIC));
    });
}

#[test]
fn the_old_records_of_a_recreated_topic_do_not_expire_with_a_record_of_a_client() {
    play(async |stage| {
        start_mirror(stage, POLICY).await;
        delete(&stage.east, TOPIC);
        create(&stage.east, TOPIC, 1, 1);
        stage.settle().await;

        let topics: Vec<_> = stage.west.state().topics.keys().cloned().collect();
        let rescue_topic = topics
            .iter()
            .find(|name| name.starts_with("__truemirror_rescue."));
        produce(&stage.west, rescue_topic.unwrap(), 1);
        outlive_keep_deleted(stage).await;

        assert_eq!(rescued(stage), [11]);
    });
}

#[test]
fn writes_to_a_kept_copy_on_the_active_cluster_block_a_switch_until_it_is_mirrored() {
    play(async |stage| {
        start_pair(stage, POLICY).await;
        delete(&stage.east, TOPIC);
        stage.operate(WEST, "switch --to west --yes").await;
        produce(&stage.west, TOPIC, 30);

        let remedy = "failover --mirror east-to-west --topics tickets";
        stage
            .expect(EAST, "switch --to east --yes", 1, remedy)
            .await;
        stage.expect(WEST, "status", 1, remedy).await;
        let failover = "failover --to east --max-loss 0 --dry-run";
        stage.expect(EAST, failover, 3, "have no standby").await;

        stage.operate(WEST, &format!("{remedy} --yes")).await;
        stage.operate(EAST, "switch --to east --yes").await;
        assert_eq!(log_of(&stage.east, TOPIC).committed().len(), 40);
    });
}

#[test]
fn a_topic_that_was_moved_by_name_does_not_stop_the_replacement_of_another() {
    play(async |stage| {
        start_pair(stage, POLICY).await;
        stage
            .operate(WEST, "switch --to west --topics orders --yes")
            .await;
        delete(&stage.east, TOPIC);
        create(&stage.east, TOPIC, 1, 7);
        stage.settle().await;

        assert_mirrored(stage, TOPIC);
        stage.operate(WEST, "status").await;
    });
}

#[test]
fn a_switch_waits_for_a_new_topic_whose_name_the_reverse_mirror_has_not_released() {
    for is_copy_kept in [false, true] {
        play(async |stage| {
            start_pair(stage, "").await;
            let switch_by_name = format!("switch --to west --topics {TOPIC} --yes");
            stage.operate(WEST, &switch_by_name).await;
            if is_copy_kept {
                delete(&stage.west, TOPIC);
                stage.settle().await;
            }
            stage.kill(EAST).await;
            delete(&stage.west, TOPIC);
            delete(&stage.east, TOPIC);
            create(&stage.east, TOPIC, 1, 7);
            stage.settle().await;
            stage.settle().await;

            let switch = "switch --to west --yes";
            stage.expect(WEST, switch, 1, "lost or replaced").await;
            stage.start(EAST).await;
            stage.settle().await;
            stage.operate(WEST, switch).await;
            assert_eq!(log_of(&stage.west, TOPIC).committed().len(), 7);
        });
    }
}

#[test]
fn a_move_names_the_rescue_topics_and_the_copies_that_it_leaves_out() {
    play(async |stage| {
        create(&stage.east, "test-run", 1, 5);
        start_pair(stage, POLICY).await;
        delete(&stage.east, "test-run");
        delete(&stage.east, TOPIC);
        create(&stage.east, TOPIC, 1, 7);
        stage.settle().await;

        let rescue_topics = "rescue topics on west: __truemirror_rescue.tickets.";
        stage
            .expect(WEST, "switch --to west --dry-run", 0, rescue_topics)
            .await;
        for words in [rescue_topics, "deleted on east: test-run"] {
            stage
                .expect(WEST, "failover --to west --dry-run", 0, words)
                .await;
        }
    });
}
