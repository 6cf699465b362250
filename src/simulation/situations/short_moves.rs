//! Scenario tests for the time in which clients cannot write: the
//! configs that are restored while clients write, a source that is down, and very many topics.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::types::TopicPartition;

use super::stage::{Host, Stage, expire, log_of};
use super::table::{EAST, WEST, configure_pair, start_pair};
use super::{is_full_suite, play};
use crate::kafka::{Configs, Kafka};

const MINUTE: Duration = Duration::from_secs(60);
const DAY: &str = "86400000";
const WEEK: &str = "604800000";
pub(super) const YEAR: &str = "31536000000";

pub(super) fn config(cluster: &Kafka, key: &str) -> String {
    cluster.state().config("orders", key).to_owned()
}

pub(super) fn set(cluster: &Kafka, key: &str, value: &str) {
    let mut state = cluster.state();
    let configs = &mut state.topics.get_mut("orders").unwrap().configs;
    configs.insert(key.into(), value.into());
}

pub(super) fn offset_of_billing(cluster: &Kafka) -> i64 {
    cluster.state().group("billing").offsets[&TopicPartition::new("orders", 0)].offset
}

pub(super) fn commit_for_billing(cluster: &Kafka, offset: i64) {
    let mut state = cluster.state();
    let offsets = &mut state.group("billing").offsets;
    offsets
        .get_mut(&TopicPartition::new("orders", 0))
        .unwrap()
        .offset = offset;
}

#[test]
fn a_dry_run_syncs_no_offset() {
    play(async |stage| {
        configure_pair(stage, "groups.interval = '1h'\n");
        stage.start_together(&[WEST, EAST]).await;
        sleep(60 * MINUTE).await;
        assert_eq!(offset_of_billing(&stage.west), 40);

        commit_for_billing(&stage.east, 50);
        stage
            .expect(WEST, "switch --to west --dry-run", 0, "ready to switch")
            .await;
        assert_eq!(offset_of_billing(&stage.west), 40);
    });
}

#[test]
fn a_switch_leaves_a_group_within_the_log_that_its_last_trim_leaves() {
    play(async |stage| {
        start_pair(stage).await;
        expire(&stage.east, "orders", 100);

        stage
            .expect(WEST, "switch --to west --yes", 0, "west is active")
            .await;
        assert_eq!(offset_of_billing(&stage.west), 100);
    });
}

#[test]
fn a_switch_does_not_move_a_group_past_records_that_only_the_standby_has_kept() {
    play(async |stage| {
        start_pair(stage).await;
        commit_for_billing(&stage.east, 40);
        stage.settle().await;
        expire(&stage.west, "orders", 70);
        stage.east.kill().await;
        stage.kill(EAST).await;
        stage.operate(WEST, "failover --to west --yes").await;
        commit_for_billing(&stage.west, 40);

        stage.east.start();
        stage.start(EAST).await;
        stage.settle().await;
        stage.operate(EAST, "switch --to east --yes").await;
        assert_eq!(log_of(&stage.east, "orders").start(), 0);
        assert_eq!(offset_of_billing(&stage.east), 40);
    });
}

#[test]
fn a_switch_leaves_and_names_a_group_if_it_is_unknown_which_records_the_standby_keeps() {
    play(async |stage| {
        start_pair(stage).await;
        stage.kill(EAST).await;
        stage.kill(WEST).await;
        stage.west.state().delete_topic("__mirror_state");
        expire(&stage.east, "orders", 70);

        stage.start_together(&[WEST, EAST]).await;
        stage
            .operate(WEST, "start --mirror east-to-west --all --yes")
            .await;
        let warning = "west may delete those records too: billing. Start their consumers with";
        stage
            .expect(WEST, "switch --to west --yes", 0, warning)
            .await;
        assert_eq!(log_of(&stage.west, "orders").start(), 0);
        assert_eq!(offset_of_billing(&stage.west), 40);
    });
}

#[test]
fn clients_write_before_the_configs_are_restored_and_the_change_of_an_owner_survives() {
    for command in ["switch", "failover"] {
        play(async |stage| {
            set(&stage.east, "compression.type", "zstd");
            start_pair(stage).await;
            stage.west.state().fails_config_changes = true;

            let command = format!("{command} --to west --yes --timeout 20s");
            let printed = stage.insist(WEST, &command).await;
            assert!(printed.stdout.contains("writable"), "{printed:?}");
            assert!(printed.stderr.contains("restored"), "{printed:?}");
            assert_eq!(printed.exit_code, 1);
            assert!(stage.has_finding(WEST, "config-not-restored").await);
            assert_eq!(
                config(&stage.east, "retention.ms"),
                WEEK,
                "the reverse mirror waits"
            );

            set(&stage.west, "retention.ms", YEAR);
            stage.start(WEST).await;
            stage.west.state().fails_config_changes = false;
            stage.settle().await;

            assert_eq!(config(&stage.west, "retention.ms"), YEAR);
            assert_eq!(config(&stage.west, "compression.type"), "zstd");
            stage.expect(WEST, "status", 0, "No action needed").await;
        });
    }
}

#[test]
fn a_retention_that_is_shortened_before_the_restore_stays_and_is_reported() {
    play(async |stage| {
        start_pair(stage).await;
        stage.west.state().fails_config_changes = true;
        stage
            .run(WEST, "switch --to west --yes --timeout 20s")
            .await;

        set(&stage.west, "retention.ms", DAY);
        stage.west.state().fails_config_changes = false;
        stage.settle().await;
        assert_eq!(config(&stage.west, "retention.ms"), DAY);
        assert!(stage.has_finding(WEST, "retention-shortened").await);
    });
}

#[test]
fn silence_before_a_failover_counts_towards_its_wait_for_the_source() {
    for (silent_seconds, expected) in [(0, 9..16), (15, 0..4), (300, 0..4)] {
        play(async |stage| {
            start_pair(stage).await;
            stage.east.state().is_silent = true;
            sleep(Duration::from_secs(silent_seconds)).await;

            let begun = Instant::now();
            stage
                .expect(WEST, "failover --to west --yes", 0, "west is active")
                .await;
            let took = begun.elapsed();
            assert!(
                expected.contains(&took.as_secs()),
                "{took:?} after {silent_seconds} s"
            );
        });
    }
}

#[test]
fn status_advises_a_failover_only_once_the_source_counts_as_down() {
    play(async |stage| {
        start_pair(stage).await;
        stage.east.kill().await;

        let early = stage.run(WEST, "status").await;
        assert!(
            early
                .stdout
                .contains("east has not responded to this check"),
            "{early:?}"
        );
        assert!(!early.stdout.contains("truemirror failover"), "{early:?}");

        stage.settle().await;
        stage
            .expect(WEST, "status", 1, "truemirror failover --to west")
            .await;
    });
}

/// The topics of a move, and the limits in west's configuration.
struct ManyTopics {
    count: usize,
    name_length: usize,
    limits: &'static str,
}

impl ManyTopics {
    const LONG_NAMES: Self = Self {
        count: 810,
        name_length: 249,
        limits: "[limits]\nrequest_max_bytes = '128KiB'\n",
    };

    fn of_large_cluster() -> Self {
        Self {
            count: if is_full_suite() { 30_000 } else { 30 },
            name_length: 40,
            limits: "",
        }
    }

    /// Creates the topics on east, and starts a pair that mirrors them.
    async fn mirror(&self, stage: &mut Stage) {
        for number in 0..self.count {
            let name = format!("t{number:0width$}", width = self.name_length - 1);
            stage.east.state().create_topic(&name, 1, Configs::new());
        }
        configure_pair(stage, "");
        stage.edit_configuration(WEST, r#"["orders", "invoices"]"#, r#"["t.*"]"#);
        stage.append_to_configuration(WEST, self.limits);
        stage.start_together(&[WEST, EAST]).await;
    }

    async fn switch_to_west(&self, stage: &Stage) {
        let switched = format!("{} topics switched", self.count);
        stage
            .expect(WEST, "switch --to west --yes", 0, &switched)
            .await;
    }

    async fn fail_over(&self, stage: &Stage, host: Host, command: &str) {
        let writable = format!("{} topics writable", self.count);
        stage.expect(host, command, 0, &writable).await;
    }
}

#[test]
fn a_switch_and_a_failover_move_more_names_than_fit_into_a_record_or_a_request() {
    play(async |stage| {
        let topics = ManyTopics::LONG_NAMES;
        topics.mirror(stage).await;
        topics.switch_to_west(stage).await;
        stage.settle().await;

        stage.west.kill().await;
        stage.kill(WEST).await;
        let command = "failover --to east --yes --abandon-source";
        topics.fail_over(stage, EAST, command).await;
    });
}

// Each move of a large cluster starts from a new pair, because simulating the start of the reverse
// mirror would take hours. The reconciler and the data path space their passes over all topics by
// the time that a pass takes, which is zero on the simulated clock.

#[test]
fn a_switch_moves_all_topics_of_a_large_cluster() {
    play(async |stage| {
        let topics = ManyTopics::of_large_cluster();
        topics.mirror(stage).await;
        topics.switch_to_west(stage).await;
    });
}

#[test]
fn a_failover_moves_all_topics_of_a_large_cluster() {
    play(async |stage| {
        let topics = ManyTopics::of_large_cluster();
        topics.mirror(stage).await;

        stage.east.kill().await;
        stage.kill(EAST).await;
        let command = "failover --to west --yes --abandon-source";
        topics.fail_over(stage, WEST, command).await;
    });
}
