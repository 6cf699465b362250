//! Scenario tests for the followers of a shared address: `status` misses them, and a move says
//! whether they have applied it.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;
use truemirror_domain::failback::polls::{Applied, Poll};

use super::cut_off_process::{SECOND_WEST, start_pair_with_spare_host};
use super::play;
use super::stage::{Host, Stage};
use super::table::{EAST, WEST, configure_pair};

const SHARED_ADDRESS: &str = "policy.shared_address = true\n";
const SWITCH: &str = "switch --to west --yes";
const MOVED: &str = "A follower has pointed the shared address to west.";

#[derive(Clone, Copy)]
pub(super) enum Behaviour {
    Applies,
    CommandFails,
    /// Like a tool of the user's.
    StatesNothing,
}

/// Polls these processes once a second, until the returned task is dropped.
pub(super) fn follow(
    stage: &Stage,
    hosts: &[Host],
    topic: Option<&str>,
    behaviour: Behaviour,
) -> tokio::task::JoinSet<()> {
    let sites = Vec::from_iter(hosts.iter().map(|host| stage.active_source(*host)));
    let mut poll = Poll {
        topic: topic.map(Into::into),
        applied: match behaviour {
            Behaviour::Applies | Behaviour::CommandFails => Applied::Nothing,
            Behaviour::StatesNothing => Applied::Unstated,
        },
    };

    let mut task = tokio::task::JoinSet::new();
    task.spawn(async move {
        loop {
            for body in join_all(sites.iter().map(|site| site(poll.clone()))).await {
                let answer: serde_json::Value = serde_json::from_slice(&body).unwrap();
                if matches!(behaviour, Behaviour::Applies) && answer["state"] == "active" {
                    let generation = answer["generation"].as_i64().unwrap();
                    poll.applied = poll.applied.max(Applied::Generation(generation));
                }
            }
            sleep(Duration::from_secs(1)).await;
        }
    });
    task
}

async fn start_pair(stage: &mut Stage) {
    configure_pair(stage, SHARED_ADDRESS);
    stage.start_together(&[WEST, EAST]).await;
}

async fn assert_reported(stage: &Stage, expected: bool) {
    for host in [WEST, EAST] {
        assert_eq!(
            stage.has_finding(host, "no-follower").await,
            expected,
            "{host:?}"
        );
    }
}

#[test]
fn both_sites_report_a_follower_that_has_ended_and_the_switch_warns_but_succeeds() {
    play(async |stage| {
        start_pair(stage).await;
        let follower = follow(stage, &[EAST, WEST], None, Behaviour::Applies);
        stage.settle().await;
        assert_reported(stage, false).await;

        drop(follower);
        sleep(Duration::from_secs(50)).await;
        assert_reported(stage, false).await;
        sleep(Duration::from_secs(20)).await;
        assert_reported(stage, true).await;

        let warning = "WARNING: no follower has polled west in the last 60 s";
        stage.expect(WEST, SWITCH, 0, warning).await;
    });
}

#[test]
fn a_follower_that_reaches_only_the_active_site_counts_as_missing() {
    play(async |stage| {
        start_pair(stage).await;
        let _follower = follow(stage, &[EAST], None, Behaviour::Applies);
        stage.settle().await;

        let finding = "no follower polls the site of west";
        stage.expect(WEST, "status", 4, finding).await;
    });
}

#[test]
fn a_poll_of_any_process_of_the_site_counts() {
    for polled in [WEST, SECOND_WEST] {
        play(async |stage| {
            start_pair_with_spare_host(stage).await;
            for host in [WEST, SECOND_WEST] {
                let table = "[site.west]";
                stage.edit_configuration(host, table, &format!("{SHARED_ADDRESS}{table}"));
            }
            stage.start_together(&[WEST, SECOND_WEST, EAST]).await;

            let _follower = follow(stage, &[polled], None, Behaviour::Applies);
            stage.settle().await;
            assert_reported(stage, false).await;
            stage.expect(WEST, SWITCH, 0, MOVED).await;
        });
    }
}

#[test]
fn the_polls_of_an_older_follower_count_but_confirm_no_move() {
    play(async |stage| {
        start_pair(stage).await;
        let _follower = follow(stage, &[EAST, WEST], None, Behaviour::StatesNothing);
        stage.settle().await;
        assert_reported(stage, false).await;

        let doubt = "Check that the shared address points to west.";
        stage.expect(WEST, SWITCH, 0, doubt).await;
        stage.settle().await;
        assert_reported(stage, false).await;
    });
}

#[test]
fn a_follower_whose_command_fails_after_a_failover_is_reported() {
    play(async |stage| {
        start_pair(stage).await;
        let _follower = follow(stage, &[WEST], None, Behaviour::CommandFails);
        stage.east.kill().await;
        stage.kill(EAST).await;

        let warning = "WARNING: no follower has confirmed the move";
        stage
            .expect(WEST, "failover --to west --yes", 0, warning)
            .await;
        stage.settle().await;
        assert!(stage.has_finding(WEST, "no-follower").await);
    });
}

#[test]
fn a_switch_of_some_topics_moves_only_the_address_of_their_own_follower() {
    let stays = "The shared address has not moved";
    let moved = "have pointed their addresses to west: invoices.";
    for (topic, expected) in [
        (None, stays),
        (Some("orders"), stays),
        (Some("invoices"), moved),
    ] {
        play(async |stage| {
            start_pair(stage).await;
            let _follower = follow(stage, &[EAST, WEST], topic, Behaviour::Applies);
            stage.settle().await;

            let command = format!("{SWITCH} --topics invoices");
            stage.expect(WEST, &command, 0, expected).await;
        });
    }
}
