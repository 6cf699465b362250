//! Scenario tests for topic configs, between clusters whose broker defaults and config policies
//! differ. truemirror overrides some configs of a destination topic while it mirrors, and must
//! restore them in a switch or a failover.

use tokio::time::sleep;
use truemirror_domain::comparison::clock::LONGEST_TRANSACTION;

use super::play;
use super::stage::{Stage, expire, log_of, produce};
use super::table::{EAST, WEST, configure_pair, start_pair};
use crate::kafka::Kafka;
use crate::kafka::defaults::LogRetention;

const DAY: &str = "86400000";
const WEEK: &str = "604800000";

fn config(cluster: &Kafka, key: &str) -> String {
    cluster.state().config("orders", key).to_owned()
}

fn set(cluster: &Kafka, key: &str, value: &str) {
    let mut state = cluster.state();
    let configs = &mut state.topics.get_mut("orders").unwrap().configs;
    configs.insert(key.into(), value.into());
}

#[test]
fn switching_there_and_back_keeps_a_retention_set_in_hours() {
    play(async |stage| {
        stage
            .west
            .state()
            .set_log_retention(LogRetention::Hours(24));
        start_pair(stage).await;

        stage.operate(WEST, "switch --to west --yes").await;
        assert_eq!(config(&stage.west, "retention.ms"), WEEK);
        stage.operate(EAST, "switch --to east --yes").await;
        assert_eq!(config(&stage.east, "retention.ms"), WEEK);
    });
}

#[test]
fn a_failover_keeps_the_retention_although_the_default_has_changed_during_the_outage() {
    play(async |stage| {
        start_pair(stage).await;
        stage.east.kill().await;
        stage
            .west
            .state()
            .set_log_retention(LogRetention::Minutes(60));

        stage.operate(WEST, "failover --to west --yes").await;
        assert_eq!(config(&stage.west, "retention.ms"), WEEK);
    });
}

#[test]
fn an_override_whose_removal_has_no_effect_is_replaced_with_the_original_value() {
    play(async |stage| {
        start_pair(stage).await;
        let key = "message.timestamp.after.max.ms";
        stage.west.state().stale_configs.insert(key);

        stage.operate(WEST, "switch --to west --yes").await;
        assert_eq!(config(&stage.west, key), "3600000");
        stage.expect(WEST, "status", 0, "No action needed").await;
    });
}

async fn mirror_compacted_topic_under_fixed_policy(stage: &mut Stage) {
    set(&stage.east, "cleanup.policy", "compact");
    stage.west.state().fixed_configs.insert("cleanup.policy");
    start_pair(stage).await;
}

#[test]
fn a_switch_is_aborted_if_a_rejected_cleanup_policy_would_delete_records() {
    play(async |stage| {
        mirror_compacted_topic_under_fixed_policy(stage).await;

        let remedy = "--add-config retention.ms=-1,retention.bytes=-1";
        for site in [EAST, WEST] {
            stage.expect(site, "status", 1, "[configs-rejected]").await;
        }
        stage
            .expect(WEST, "switch --to west --yes", 1, remedy)
            .await;
        produce(&stage.east, "orders", 1);
        stage.settle().await;
        assert_eq!(log_of(&stage.west, "orders").end(), 101);

        set(&stage.east, "retention.ms", "-1");
        stage
            .expect(
                WEST,
                "switch --to west --yes",
                0,
                "cleanup.policy=compact,delete",
            )
            .await;
    });
}

#[test]
fn a_failover_keeps_retention_unlimited_if_the_cleanup_policy_is_rejected() {
    play(async |stage| {
        mirror_compacted_topic_under_fixed_policy(stage).await;
        stage.east.kill().await;
        stage.kill(EAST).await;

        stage
            .expect(
                WEST,
                "failover --to west --yes",
                0,
                "retention.ms=-1 instead of 604800000",
            )
            .await;
        assert_eq!(config(&stage.west, "retention.ms"), "-1");
        assert!(stage.has_finding(WEST, "config-not-restored").await);

        // west was left with substitute values that nobody chose for the topic. They must not be
        // carried back to east.
        stage.east.start();
        stage.start(EAST).await;
        stage.operate(EAST, "switch --to east --yes").await;
        assert_eq!(config(&stage.east, "cleanup.policy"), "compact");
        assert_eq!(config(&stage.east, "retention.ms"), WEEK);
    });
}

#[test]
fn a_harmless_config_rejection_is_reported_until_an_operator_sets_the_value() {
    play(async |stage| {
        set(&stage.east, "compression.type", "zstd");
        start_pair(stage).await;
        stage.west.state().fixed_configs.insert("compression.type");

        stage.operate(WEST, "switch --to west --yes").await;
        assert_eq!(config(&stage.west, "retention.ms"), WEEK);
        stage
            .expect(WEST, "status", 4, "--add-config 'compression.type=zstd'")
            .await;

        set(&stage.west, "compression.type", "zstd");
        stage.settle().await;
        stage.operate(WEST, "status").await;
    });
}

#[test]
fn the_old_cluster_follows_deletions_by_a_shorter_retention_only_after_an_operator_decides() {
    for is_accepted in [true, false] {
        play(async |stage| {
            stage
                .west
                .state()
                .set_log_retention(LogRetention::Hours(24));
            configure_pair(stage, "topics.config_exclude = ['retention.ms']");
            stage.start_together(&[WEST, EAST]).await;
            stage.operate(WEST, "switch --to west --yes").await;
            assert_eq!(config(&stage.west, "retention.ms"), DAY);

            expire(&stage.west, "orders", 60);
            stage.start(EAST).await;
            sleep(LONGEST_TRANSACTION).await;
            stage.settle().await;
            assert!(stage.has_finding(EAST, "retention-shortened").await);
            assert_eq!(log_of(&stage.east, "orders").start(), 0);

            if is_accepted {
                stage
                    .operate(WEST, "recover --mirror east-to-west --topics orders --yes")
                    .await;
            } else {
                set(&stage.west, "retention.ms", WEEK);
            }
            sleep(LONGEST_TRANSACTION).await;
            stage.settle().await;
            assert_eq!(log_of(&stage.east, "orders").start(), 60);
        });
    }
}

#[test]
fn retention_bytes_of_a_tiered_topic_is_raised_by_one_placeholder_record_per_offset() {
    for (is_tiered, limit) in [("false", "100000"), ("true", "107800")] {
        play(async |stage| {
            set(&stage.east, "retention.bytes", "100000");
            start_pair(stage).await;
            set(&stage.west, "remote.storage.enable", is_tiered);

            stage.operate(WEST, "switch --to west --yes").await;
            assert_eq!(config(&stage.west, "retention.bytes"), limit);
        });
    }
}
