//! Scenario tests for the readiness to switch. `status`, the dry run and the real switch must
//! agree, and a reported problem must disappear when its cause does.

use std::time::Duration;

use tokio::time::sleep;
use truemirror_domain::types::TopicPartition;

use super::damage::{offset, set_offset};
use super::play;
use super::stage::{Stage, produce};
use super::table::{
    EAST, INTO_WEST, WEST, configuration, configure_pair, lose_east_and_fail_over, start_mirror,
    start_pair,
};
use crate::kafka::Configs;

const SWITCH: &str = "switch --to west --yes";

/// The time for one pass of the consumer offset sync, and for its result to reach the process next
/// to the other cluster.
const ONE_ROUND: Duration = Duration::from_secs(15);

async fn expect_at_both_sites(stage: &Stage, exit_code: u8, words: &str) {
    for site in [EAST, WEST] {
        stage.expect(site, "status", exit_code, words).await;
    }
}

#[test]
fn a_higher_offset_on_the_standby_blocks_a_switch_until_rewound_or_accepted() {
    for (on_east, on_west) in [(40, 40), (100, 100)] {
        play(async |stage| {
            start_pair(stage).await;
            set_offset(&mut stage.west.state(), 100);
            stage
                .expect(WEST, "switch --to west --dry-run", 1, "--to-offset 40")
                .await;
            stage.expect(WEST, SWITCH, 1, "--to-offset 100").await;
            sleep(ONE_ROUND).await;
            expect_at_both_sites(stage, 1, "[offsets-differ]").await;

            set_offset(&mut stage.east.state(), on_east);
            set_offset(&mut stage.west.state(), on_west);
            stage.operate(WEST, SWITCH).await;
        });
    }
}

#[test]
fn an_offset_commit_on_the_standby_during_a_switch_aborts_it() {
    play(async |stage| {
        start_pair(stage).await;

        // The switch waits three seconds for the source's producers to be quiet, so this offset is
        // committed in the middle of it.
        let committing = async {
            sleep(Duration::from_secs(2)).await;
            set_offset(&mut stage.west.state(), 100);
        };
        tokio::join!(
            stage.expect(
                WEST,
                "switch --to west --yes --fence=false",
                1,
                "--topic orders:0 --to-offset 40"
            ),
            committing
        );
        stage.expect(WEST, "describe", 0, "MIRRORING").await;
    });
}

#[test]
fn a_group_running_on_both_clusters_is_reported_even_with_equal_offsets() {
    play(async |stage| {
        start_pair(stage).await;
        for cluster in [&stage.east, &stage.west] {
            cluster.state().group("billing").has_consumers = true;
        }
        stage.settle().await;
        expect_at_both_sites(stage, 4, "[group-on-both-clusters]").await;

        stage.west.state().group("billing").has_consumers = false;
        expect_at_both_sites(stage, 0, "No action needed").await;
    });
}

#[test]
fn a_group_gets_its_offset_after_a_failover_once_its_dead_member_has_expired() {
    play(async |stage| {
        start_pair(stage).await;
        stage.east.state().group("billing").has_consumers = true;
        lose_east_and_fail_over(stage).await;
        stage.east.start();
        stage.start(EAST).await;
        assert_eq!(offset(&mut stage.east.state()), None);
        expect_at_both_sites(stage, 1, "[offsets-pending]").await;

        stage.west.kill().await;
        stage.kill(WEST).await;
        stage
            .expect(
                EAST,
                "failover --to east --yes",
                0,
                "not restored yet: billing",
            )
            .await;
        stage.settle().await;

        stage.east.state().group("billing").has_consumers = false;
        stage.settle().await;
        assert_eq!(offset(&mut stage.east.state()), Some(0));
        for code in ["offsets-pending", "sync-failed"] {
            assert!(!stage.has_finding(EAST, code).await, "{code}");
        }
    });
}

#[test]
fn a_sync_error_is_cleared_once_a_failover_ends_the_sync() {
    play(async |stage| {
        start_pair(stage).await;
        stage.east.state().group("billing").has_lost_coordinator = true;
        stage.settle().await;
        expect_at_both_sites(stage, 1, "[sync-failed]").await;

        stage.east.kill().await;
        stage.operate(WEST, "failover --to west --yes").await;
        stage.east.state().group("billing").has_lost_coordinator = false;
        stage.east.start();
        stage.settle().await;
        stage.settle().await;
        expect_at_both_sites(stage, 0, "No action needed").await;
    });
}

#[test]
fn a_topic_that_cannot_be_created_is_a_blocker_at_both_sites() {
    play(async |stage| {
        stage.west.state().create_denied.insert("orders".into());
        configure_pair(stage, "");
        stage.start_together(&[WEST, EAST]).await;
        expect_at_both_sites(stage, 1, "--operation Create").await;

        stage.west.state().create_denied.clear();
        stage.settle().await;
        stage.settle().await;
        expect_at_both_sites(stage, 0, "No action needed").await;
    });
}

#[test]
fn an_unmirrored_topic_that_a_synced_group_reads_is_reported_by_status_switch_and_finish() {
    play(async |stage| {
        start_mirror(stage, "").await;
        stage.east.change(|state| {
            state.create_topic("refunds", 1, Configs::new());
            state
                .group("billing")
                .offsets
                .entry(TopicPartition::new("refunds", 0))
                .or_default();
        });
        sleep(ONE_ROUND).await;

        stage
            .expect(INTO_WEST, "status", 4, "group billing uses refunds")
            .await;
        stage
            .expect(INTO_WEST, SWITCH, 0, "group billing uses refunds")
            .await;
        stage.settle().await;
        stage
            .expect(INTO_WEST, "finish --yes", 0, "exist only on east: refunds")
            .await;
    });
}

#[test]
fn dismissing_writes_to_the_old_cluster_after_a_switch_does_not_cover_later_ones() {
    play(async |stage| {
        start_mirror(stage, "").await;
        stage.operate(INTO_WEST, SWITCH).await;

        for offsets in ["offsets 100 to 102", "offsets 103 to 105"] {
            produce(&stage.east, "orders", 3);
            stage.settle().await;
            stage.expect(INTO_WEST, "status", 4, offsets).await;
            stage
                .operate(INTO_WEST, "recover --topics orders --yes")
                .await;
        }
        stage.operate(INTO_WEST, "finish --yes").await;
    });
}

#[test]
fn the_finish_command_fails_until_an_operator_accepts_each_outage_of_the_old_cluster() {
    play(async |stage| {
        start_mirror(stage, "").await;
        stage.operate(INTO_WEST, SWITCH).await;
        let recover = "recover --mirror east-to-west --topics orders";

        for _ in 0..2 {
            stage.east.state().start_brokers();
            stage.settle().await;
            stage
                .east
                .state()
                .partition("orders", 0)
                .unwrap()
                .lose_leader();
            stage.expect(INTO_WEST, "finish --yes", 1, recover).await;
            stage.operate(INTO_WEST, recover).await;
        }
        stage.operate(INTO_WEST, "finish --yes").await;
    });
}

#[test]
fn the_open_transactions_of_an_unreachable_source_are_unknown() {
    play(async |stage| {
        start_mirror(stage, "").await;
        stage.east.kill().await;
        stage
            .expect(
                INTO_WEST,
                "failover --to west --yes --json",
                0,
                r#""open_transactions": null"#,
            )
            .await;
    });
}

#[test]
fn a_hidden_topic_that_an_acl_names_blocks_a_switch_until_it_is_excluded() {
    const DRY_RUN: &str = "switch --all --dry-run";

    play(async |stage| {
        stage.east.state().hide("invoices");
        stage.configure(INTO_WEST, &configuration(&stage.east, &stage.west));
        stage.edit_configuration(INTO_WEST, r#"["orders", "invoices"]"#, r#"[".*"]"#);
        stage.start(INTO_WEST).await;
        for command in ["check", "status", DRY_RUN] {
            stage.expect(INTO_WEST, command, 1, "topic invoices").await;
        }

        stage.append_to_configuration(INTO_WEST, "\ntopics.exclude = [\"invoices\"]");
        stage.start(INTO_WEST).await;
        stage.expect(INTO_WEST, DRY_RUN, 0, "ready to switch").await;
    });
}

#[test]
fn a_typing_error_in_the_file_disables_neither_the_status_nor_a_failover() {
    for typo in ["topics.inclde", "topics.include \"orders\"\n# "] {
        play(async |stage| {
            start_pair(stage).await;
            stage.edit_configuration(WEST, "[site.west]", &format!("[site.west]\n{typo} = 1"));
            stage.expect(WEST, "status", 4, "[config-differs]").await;

            stage.east.kill().await;
            stage
                .expect(WEST, "failover --to west --yes", 0, "correct the file")
                .await;
        });
    }
}
