//! Scenario tests for a switch whose ground changes while it waits: an operator names the old
//! cluster, the fence is removed, a topic appears, or the process or the new cluster is lost.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use truemirror_domain::access::acls::Permission;
use truemirror_domain::access::authorizer::example_rules;

use super::commands::Printed;
use super::play;
use super::short_moves::config;
use super::stage::{Stage, produce};
use super::table::{EAST, INTO_WEST, WEST, configure_pair, start_mirror, start_pair};
use crate::kafka::{APPLICATIONS, Configs, TRUEMIRROR};

const SWITCH: &str = "switch --to west --fence --yes --timeout 10m";
const BOTH_VERBS: [&str; 2] = ["switch", "failover"];

/// Starts a superuser's producer on east, which keeps a switch waiting until it is dropped.
fn keep_writing(stage: &Stage) -> JoinSet<()> {
    let east = stage.east.clone();
    let mut producer = JoinSet::new();
    producer.spawn(async move {
        loop {
            produce(&east, "orders", 1);
            sleep(Duration::from_millis(100)).await;
        }
    });
    producer
}

/// Leaves a switch waiting behind its fence, without its command.
async fn begin_waiting(stage: &Stage, running: impl Future<Output = Printed>) -> JoinSet<()> {
    let producer = keep_writing(stage);
    let ended = timeout(Duration::from_secs(3), Box::pin(running)).await;
    assert!(
        ended.is_err() && is_fenced(stage),
        "the switch is not waiting: {ended:?}"
    );
    producer
}

fn is_fenced(stage: &Stage) -> bool {
    stage.east.state().denies_write("orders", APPLICATIONS)
}

async fn assert_east_stays_active(stage: &mut Stage) {
    stage.settle().await;
    assert!(!is_fenced(stage));
    assert_eq!(config(&stage.west, "retention.ms"), "-1");
    stage.expect(WEST, "status", 0, "Active    east").await;
}

#[test]
fn naming_the_old_cluster_cancels_a_switch_from_either_site() {
    for (verb, host) in [
        ("switch", WEST),
        ("switch", EAST),
        ("failover", WEST),
        ("failover", EAST),
    ] {
        play(async |stage| {
            start_pair(stage).await;
            let producer = keep_writing(stage);

            let cancelling = async {
                sleep(Duration::from_secs(3)).await;
                let command = format!("{verb} --to east");
                stage
                    .expect(host, &format!("{command} --dry-run"), 0, "ready to cancel")
                    .await;
                stage.expect(host, &command, 2, "add --yes").await;
                assert!(is_fenced(stage));

                let command = format!("{command} --yes --json");
                stage.expect(host, &command, 0, r#""writable": true"#).await;
                assert!(!is_fenced(stage));
            };
            let aborted = "the switch was aborted: a later command has chosen east";
            tokio::join!(
                Box::pin(stage.expect(WEST, SWITCH, 1, aborted)),
                Box::pin(cancelling)
            );

            drop(producer);
            assert_east_stays_active(stage).await;
        });
    }
}

#[test]
fn naming_the_source_cancels_the_switch_of_a_one_way_mirror() {
    play(async |stage| {
        start_mirror(stage, "").await;
        let _producer = begin_waiting(stage, stage.run(INTO_WEST, SWITCH)).await;

        stage
            .expect(INTO_WEST, "switch --to east --yes", 0, "was cancelled")
            .await;
        assert!(!is_fenced(stage));
    });
}

#[test]
fn after_the_point_of_no_return_only_the_loss_of_the_new_cluster_allows_a_failover() {
    play(async |stage| {
        start_pair(stage).await;
        stage.west.state().fails_config_changes = true;
        stage
            .run(WEST, "switch --to west --fence --yes --timeout 20s")
            .await;

        for verb in BOTH_VERBS {
            let command = format!("{verb} --to east --yes");
            stage.expect(EAST, &command, 1, "point of no return").await;
        }
        stage.kill(WEST).await;
        stage
            .expect(EAST, "failover --to east --yes", 1, "point of no return")
            .await;
        assert!(is_fenced(stage));

        stage.west.kill().await;
        stage.operate(EAST, "failover --to east --yes").await;
        assert!(!is_fenced(stage));
    });
}

#[test]
fn a_switch_without_a_process_is_overtaken_by_a_command_at_the_other_site() {
    for verb in BOTH_VERBS {
        play(async |stage| {
            start_pair(stage).await;
            let producer = begin_waiting(stage, stage.run(WEST, SWITCH)).await;
            stage.kill(WEST).await;
            drop(producer);

            stage
                .operate(EAST, &format!("{verb} --to east --yes"))
                .await;
            assert!(!is_fenced(stage));

            stage.start(WEST).await;
            assert_east_stays_active(stage).await;
        });
    }
}

#[test]
fn the_timeout_of_a_switch_passes_while_its_process_is_down() {
    play(async |stage| {
        start_pair(stage).await;
        let command = "switch --to west --fence --yes --timeout 30s";
        let producer = begin_waiting(stage, stage.run(WEST, command)).await;
        stage.kill(WEST).await;
        drop(producer);

        stage.start(WEST).await;
        assert_east_stays_active(stage).await;
    });
}

#[test]
fn a_switch_whose_fence_was_removed_is_aborted() {
    play(async |stage| {
        start_pair(stage).await;
        let producer = begin_waiting(stage, stage.run(WEST, SWITCH)).await;

        stage
            .east
            .state()
            .acls
            .retain(|rule| rule.permission == Permission::Allow);
        drop(producer);

        stage
            .expect(WEST, SWITCH, 1, "somebody has removed the write fence")
            .await;
        assert_east_stays_active(stage).await;
    });
}

#[test]
fn a_topic_that_appears_behind_the_fence_does_not_get_its_first_acl_from_it() {
    play(async |stage| {
        stage.east.state().open_by_default();
        let grants = [APPLICATIONS, TRUEMIRROR].map(|principal| {
            let user = principal.trim_start_matches("User:");
            format!("{user} All orders, {user} All invoices")
        });
        for cluster in [&stage.east, &stage.west] {
            cluster
                .state()
                .acls
                .extend(example_rules(&grants.join(",")));
        }
        configure_pair(stage, "");
        stage.edit_configuration(WEST, r#""invoices"]"#, r#""invoices", "refunds"]"#);
        stage.start_together(&[WEST, EAST]).await;
        let _producer = begin_waiting(stage, stage.run(WEST, SWITCH)).await;

        stage
            .east
            .state()
            .create_topic("refunds", 1, Configs::new());

        stage.expect(WEST, SWITCH, 1, "refunds").await;
        assert!(!is_fenced(stage));
        assert!(!stage.east.state().denies_write("refunds", APPLICATIONS));
    });
}
