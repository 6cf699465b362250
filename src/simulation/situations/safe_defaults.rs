//! Scenario tests of the shortest configuration, with commands that have no safety flag.

use std::time::Duration;

use tokio::time::sleep;
use truemirror_domain::access::authorizer::example_rules;
use truemirror_domain::types::{ProducerEpoch, TopicPartition};

use super::large_disaster::{PRODUCER, leave_transaction_open};
use super::short_moves::{commit_for_billing, config, offset_of_billing, set};
use super::stage::{Stage, expire, log_of, produce, produce_to};
use super::table::{EAST, INTO_WEST, WEST, configuration, start_mirror, start_pair};
use super::{play, play_with_brokers};
use crate::kafka::{Kafka, State};

const SWITCH: &str = "switch --to west --yes";
const FAILOVER: &str = "failover --to west --yes";
const MINUTE: Duration = Duration::from_secs(60);

fn allow_shop(cluster: &Kafka) {
    let rules = example_rules("shop Write orders, shop Write invoices");
    cluster.state().acls.extend(rules);
}

fn denies_shop(cluster: &Kafka, topic: &str) -> bool {
    cluster.state().denies_write(topic, "User:shop")
}

fn epoch(cluster: &Kafka) -> i32 {
    cluster.state().partition("orders", 0).unwrap().epoch.0
}

/// Gives the source a higher leader epoch than a new copy has.
fn elect_on_east(stage: &Stage) {
    for _ in 0..3 {
        stage.east.change(|state| {
            state.partition("orders", 0).unwrap().lose_leader();
            state.start_brokers();
        });
    }
}

#[test]
fn the_standby_is_fenced_and_a_switch_fences_the_source_unless_told_not_to() {
    for (flag, is_fenced) in [("", true), (" --fence=false", false)] {
        play(async |stage| {
            allow_shop(&stage.east);
            allow_shop(&stage.west);
            start_mirror(stage, "").await;
            assert!(denies_shop(&stage.west, "orders"));

            stage.operate(INTO_WEST, &format!("{SWITCH}{flag}")).await;
            assert!(!denies_shop(&stage.west, "orders"));
            assert_eq!(denies_shop(&stage.east, "orders"), is_fenced);
        });
    }
}

#[test]
fn a_topic_without_acls_on_an_open_cluster_leaves_only_itself_unfenced() {
    play(async |stage| {
        stage.east.change(|state| {
            state.is_open = true;
            state.acls.retain(|rule| &*rule.resource_name != "*");
            state
                .acls
                .extend(example_rules("shop Write orders, truemirror All orders"));
        });
        start_mirror(stage, "").await;

        let dry_run = "switch --to west --dry-run --ignore-rights";
        stage
            .expect(INTO_WEST, dry_run, 0, "first ACL for topic invoices")
            .await;
        stage
            .operate(INTO_WEST, &format!("{SWITCH} --ignore-rights"))
            .await;
        assert!(denies_shop(&stage.east, "orders"));
        assert!(!denies_shop(&stage.east, "invoices"));
    });
}

#[test]
fn a_missing_permission_on_the_source_refuses_only_the_switch() {
    play(async |stage| {
        stage.east.state().alter_denied = true;
        start_mirror(stage, "").await;
        stage
            .expect(INTO_WEST, "status", 0, "No action needed")
            .await;

        for words in ["--fence=false", "--operation Alter --cluster"] {
            stage.expect(INTO_WEST, SWITCH, 1, words).await;
        }
        stage
            .operate(INTO_WEST, &format!("{SWITCH} --fence=false"))
            .await;
    });
}

#[test]
fn a_missing_permission_on_the_standby_keeps_a_new_mirror_from_starting() {
    play(async |stage| {
        stage.west.state().alter_denied = true;
        start_mirror(stage, "").await;

        assert!(!stage.west.state().topics.contains_key("orders"));
        for words in ["fence_standby = false", "--operation Alter --cluster"] {
            stage.expect(INTO_WEST, "status", 1, words).await;
        }

        stage.west.state().alter_denied = false;
        sleep(5 * MINUTE).await;
        assert_eq!(log_of(&stage.west, "orders").end(), 100);
    });
}

#[test]
fn a_running_mirror_goes_on_without_the_permission_to_fence() {
    play(async |stage| {
        allow_shop(&stage.east);
        allow_shop(&stage.west);
        let text = configuration(&stage.east, &stage.west);
        let earlier = text.replace(r#", "invoices""#, "") + "policy.fence_standby = false";
        stage.configure(INTO_WEST, &earlier);
        stage.start(INTO_WEST).await;

        stage.kill(INTO_WEST).await;
        stage.west.state().alter_denied = true;
        start_mirror(stage, "").await;

        assert_eq!(log_of(&stage.west, "invoices").end(), 40);
        stage
            .expect(INTO_WEST, "status", 4, "--operation Alter --cluster")
            .await;
    });
}

#[test]
fn a_switch_raises_the_epochs_before_its_prompt_and_again_after_later_elections() {
    play_with_brokers(2, async |stage| {
        elect_on_east(stage);
        start_pair(stage).await;
        assert!(epoch(&stage.west) < epoch(&stage.east));

        let at_prompt = async || {
            assert!(epoch(&stage.west) > epoch(&stage.east));
            elect_on_east(stage);
            "yes"
        };
        let printed = stage
            .run_with_prompt(WEST, "switch --to west", at_prompt)
            .await;

        assert_eq!(printed.exit_code, 0, "{printed:?}");
        assert!(epoch(&stage.west) > epoch(&stage.east));
    });
}

#[test]
fn a_failover_keeps_running_clients_safe_unless_told_not_to() {
    for (flag, is_raised) in [("", true), (" --raise-epochs=false", false)] {
        play_with_brokers(2, async |stage| {
            elect_on_east(stage);
            stage.east.state().next_producer_id += 500_000;
            start_mirror(stage, "").await;
            assert!(!stage.has_finding(INTO_WEST, "producer-ids-unproved").await);

            stage.east.kill().await;
            stage.operate(INTO_WEST, &format!("{FAILOVER}{flag}")).await;

            assert_eq!(epoch(&stage.west) > epoch(&stage.east), is_raised);
            assert!(stage.west.state().next_producer_id > stage.east.state().next_producer_id);
        });
    }
}

#[test]
fn a_failover_beside_a_healthy_source_is_refused_unless_a_switch_was_just_aborted() {
    play(async |stage| {
        start_mirror(stage, "").await;
        let assert_refused = async |command| {
            let printed = stage.run(INTO_WEST, command).await;
            assert_eq!(printed.exit_code, 1, "{printed:?}");
            assert!(
                printed.stderr.contains("run: truemirror switch"),
                "{printed:?}"
            );
        };

        for command in [
            FAILOVER,
            "stop --all --yes",
            "promote --topics orders --yes",
        ] {
            assert_refused(command).await;
        }
        let dry_run = stage.run(INTO_WEST, "failover --all --dry-run").await;
        assert_eq!(dry_run.exit_code, 0, "{dry_run:?}");

        stage.abort_a_switch(INTO_WEST).await;
        sleep(11 * MINUTE).await;
        assert_refused(FAILOVER).await;

        stage.abort_a_switch(INTO_WEST).await;
        assert_eq!(stage.run(INTO_WEST, FAILOVER).await.exit_code, 0);
    });
}

#[test]
fn a_failover_of_a_paused_topic_waits_and_exits_with_5() {
    play(async |stage| {
        start_mirror(stage, "").await;
        stage.operate(INTO_WEST, "pause --topics orders").await;
        produce(&stage.east, "orders", 7);

        let printed = stage.run(INTO_WEST, "failover --all --yes").await;
        assert_eq!(printed.exit_code, 5, "{printed:?}");
    });
}

#[test]
fn recover_removes_no_record_without_a_terminal_or_yes() {
    play(async |stage| {
        start_pair(stage).await;
        produce(&stage.west, "orders", 20);
        produce(&stage.east, "orders", 5);
        stage.settle().await;
        let before = log_of(&stage.west, "orders").visible();

        let recover = "recover --mirror east-to-west --all";
        stage.expect(WEST, recover, 2, "add --yes").await;
        stage.settle().await;
        assert_eq!(log_of(&stage.west, "orders").visible(), before);
    });
}

#[test]
fn offsets_and_log_starts_wait_for_an_open_transaction_until_it_ends() {
    play(async |stage| {
        start_mirror(stage, "").await;
        leave_transaction_open(&stage.east, "invoices");
        commit_for_billing(&stage.east, 100);
        expire(&stage.east, "orders", 100);

        sleep(10 * MINUTE).await;
        assert_eq!(offset_of_billing(&stage.west), 40);
        assert_eq!(log_of(&stage.west, "orders").start(), 0);
        stage
            .expect(INTO_WEST, "status", 0, "No action needed")
            .await;

        stage.east.change(|state| {
            let now_ms = state.now_ms();
            let log = &mut state.partition("invoices", 0).unwrap().log;
            log.end_transaction(PRODUCER, ProducerEpoch(0), true, now_ms)
                .unwrap();
        });
        stage.settle().await;
        assert_eq!(offset_of_billing(&stage.west), 100);

        sleep(7 * MINUTE).await;
        assert_eq!(log_of(&stage.west, "orders").start(), 100);
    });
}

#[test]
fn offsets_pass_a_hanging_transaction_only_while_status_is_not_ready() {
    play(async |stage| {
        start_mirror(stage, "").await;
        leave_transaction_open(&stage.east, "invoices");
        commit_for_billing(&stage.east, 100);

        let is_synced = |state: &mut State| {
            let offsets = &state.group("billing").offsets;
            (offsets[&TopicPartition::new("orders", 0)].offset == 100).then_some(())
        };
        assert!(stage.west.wait_for(16 * MINUTE, is_synced).await.is_some());
        stage.expect(INTO_WEST, "status", 1, "may skip work").await;
    });
}

#[test]
fn offsets_wait_for_partitions_that_were_just_added() {
    play(async |stage| {
        start_mirror(stage, "metadata_refresh_interval = '5m'").await;
        stage
            .east
            .change(|state| state.add_partitions_up_to("invoices", 3));
        produce_to(&stage.east, "invoices", 2, 9);
        commit_for_billing(&stage.east, 100);

        let output_when_synced = |state: &mut State| {
            let offset = state.group("billing").offsets[&TopicPartition::new("orders", 0)].offset;
            let output = state
                .partition("invoices", 2)
                .map_or(0, |copy| copy.log.end());
            (offset == 100).then_some(output)
        };
        let output = stage.west.wait_for(10 * MINUTE, output_when_synced).await;
        assert_eq!(output, Some(9));
    });
}

#[test]
fn a_one_way_mirror_deletes_the_offsets_of_a_deleted_group() {
    play(async |stage| {
        start_mirror(stage, "").await;
        assert_eq!(offset_of_billing(&stage.west), 40);

        stage.east.state().group("billing").offsets.clear();
        stage.settle().await;
        assert!(stage.west.state().group("billing").offsets.is_empty());
    });
}

#[test]
fn a_group_that_is_deleted_while_no_process_runs_loses_its_synced_offsets() {
    play(async |stage| {
        start_mirror(stage, "").await;
        stage.kill(INTO_WEST).await;

        stage.east.state().group("billing").offsets.clear();
        stage.start(INTO_WEST).await;
        stage.settle().await;
        assert!(stage.west.state().group("billing").offsets.is_empty());
    });
}

#[test]
fn a_restart_keeps_offsets_that_consumers_committed_on_the_standby_before_a_switch() {
    play(async |stage| {
        start_pair(stage).await;
        stage.expect(WEST, SWITCH, 0, "west is active").await;
        stage.settle().await;
        assert_eq!(offset_of_billing(&stage.east), 40);

        stage.kill(EAST).await;
        stage.west.state().group("billing").offsets.clear();
        stage.start(EAST).await;
        stage.settle().await;
        assert_eq!(offset_of_billing(&stage.east), 40);
    });
}

#[test]
fn a_copy_is_as_durable_as_its_original_from_its_first_record() {
    play_with_brokers(3, async |stage| {
        set(&stage.east, "min.insync.replicas", "2");
        stage.configure(INTO_WEST, &configuration(&stage.east, &stage.west));

        let west = stage.west.clone();
        let minimum_at_first_record = west.wait_for(MINUTE, |state| {
            let has_records = state
                .partition("orders", 0)
                .is_ok_and(|copy| copy.log.end() > 0);
            has_records.then(|| state.config("orders", "min.insync.replicas").to_owned())
        });
        let (minimum, ()) = tokio::join!(minimum_at_first_record, stage.start(INTO_WEST));
        assert_eq!(minimum.as_deref(), Some("2"));

        set(&stage.east, "min.insync.replicas", "1");
        stage.settle().await;
        assert_eq!(config(&stage.west, "min.insync.replicas"), "2");
    });
}

/// Lets a compacted `orders` lag for longer than east keeps tombstones.
async fn miss_tombstones(stage: &mut Stage) {
    set(&stage.east, "cleanup.policy", "compact");
    set(&stage.east, "delete.retention.ms", "20000");
    start_pair(stage).await;

    stage.east.state().faults.empty_fetches = usize::MAX;
    produce(&stage.east, "orders", 5);
    sleep(2 * MINUTE).await;
    stage.east.state().faults.empty_fetches = 0;
    stage.settle().await;
}

#[test]
fn missed_tombstones_block_a_switch_until_the_topic_is_mirrored_again() {
    play(async |stage| {
        miss_tombstones(stage).await;
        assert_eq!(log_of(&stage.west, "orders").end(), 105);
        stage.expect(WEST, SWITCH, 1, "missed tombstones").await;

        let recover = "recover --mirror east-to-west --topics orders --yes";
        stage.operate(WEST, recover).await;
        stage.expect(WEST, SWITCH, 1, "missed tombstones").await;

        stage.west.change(|state| state.delete_topic("orders"));
        stage.settle().await;
        stage.operate(WEST, recover).await;
        stage.operate(WEST, SWITCH).await;
    });
}
