//! Scenario tests for `shared_address`, with which the clients keep running during a move: the
//! implied write fence, a stuck topic, groups that stay on the standby, and the producer IDs.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;
use truemirror_domain::access::acls::Permission;
use truemirror_domain::access::authorizer::example_rules;
use truemirror_domain::failback::polls::{Applied, Poll};

use super::followers::{Behaviour, follow};
use super::play;
use super::stage::{Stage, produce};
use super::table::{EAST, WEST, configure_pair};
use crate::kafka::Kafka;

const GRANTS: &str = "shop Read *, shop Write *, backup Read *";
const SWITCH: &str = "switch --to west --yes";
const UNPROVED: &str = "producer-ids-unproved";
const SECOND: Duration = Duration::from_secs(1);

/// Returns the task of the follower.
async fn start_pair(stage: &mut Stage, more: &str) -> JoinSet<()> {
    for cluster in [&stage.east, &stage.west] {
        cluster.state().acls.extend(example_rules(GRANTS));
        cluster.state().next_producer_id = 0;
        cluster.state().producer_id_step = 1;
    }

    configure_pair(stage, &format!("policy.shared_address = true\n{more}"));
    stage.start_together(&[WEST, EAST]).await;

    let follower = follow(stage, &[EAST, WEST], None, Behaviour::Applies);
    stage.settle().await;
    follower
}

fn next_id(cluster: &Kafka) -> i64 {
    cluster.state().next_producer_id
}

#[test]
fn a_switch_sets_the_write_fence_without_the_flag() {
    play(async |stage| {
        let _follower = start_pair(stage, "").await;

        let printed = stage.run(WEST, SWITCH).await;
        assert_eq!(printed.exit_code, 0, "{printed:?}");
        assert!(
            printed.stdout.contains("apply the write fence"),
            "{printed:?}"
        );
        assert!(!printed.stdout.contains("no write fence"), "{printed:?}");
    });
}

#[test]
fn a_switch_warns_and_continues_if_the_source_cannot_be_fenced() {
    play(async |stage| {
        stage.east.state().has_authorizer = false;
        let _follower = start_pair(stage, "").await;

        let cause = "cannot be fenced: it has no authorizer";
        stage
            .expect(WEST, "switch --to west --dry-run", 0, cause)
            .await;
        stage.expect(WEST, SWITCH, 0, cause).await;
    });
}

#[test]
fn a_stuck_topic_keeps_the_address_on_a_dead_cluster_only_for_half_a_minute() {
    play(async |stage| {
        drop(start_pair(stage, "").await);
        stage.east.kill().await;
        stage.kill(EAST).await;

        let state_of = async |topic: Option<&str>| {
            let poll = Poll {
                topic: topic.map(Into::into),
                applied: Applied::Unstated,
            };
            let body = stage.active_source(WEST)(poll).await;
            serde_json::from_slice::<serde_json::Value>(&body).unwrap()["state"].clone()
        };

        // A partition without a leader cannot be stopped.
        stage.west.state().partition("invoices", 0).unwrap().leader = -1;
        let failover = "failover --to west --yes --timeout 10s";
        stage.expect(WEST, failover, 1, "invoices").await;
        assert_eq!(state_of(None).await, "moving");

        sleep(30 * SECOND).await;
        assert_eq!(state_of(None).await, "active");
        assert_eq!(state_of(Some("invoices")).await, "moving");

        let still_denied = example_rules("!shop Read invoices, !shop Write invoices");
        assert!(
            still_denied
                .iter()
                .all(|rule| stage.west.state().acls.contains(rule))
        );
    });
}

#[test]
fn a_standby_reader_may_be_named_without_its_type() {
    play(async |stage| {
        let _follower = start_pair(stage, "policy.standby_readers = ['backup']\n").await;

        let acls = stage.west.state().acls.clone();
        let denials = acls
            .iter()
            .filter(|rule| rule.permission == Permission::Deny);
        let denied = Vec::from_iter(denials.map(|rule| &*rule.principal));
        assert_eq!(denied, ["User:shop"; 4]);
    });
}

#[test]
fn a_group_that_stays_on_the_standby_needs_action_after_a_minute() {
    // The active cluster has the same offsets for `billing`, and does not know `newcomer`.
    for group in ["billing", "newcomer"] {
        play(async |stage| {
            let _follower = start_pair(stage, "").await;
            stage.operate(WEST, SWITCH).await;

            stage.east.state().group(group).has_consumers = true;
            stage.east.state().group(group).subscription = vec!["orders".into()];
            produce(&stage.west, "orders", 50);
            sleep(55 * SECOND).await;
            stage.expect(EAST, "status", 0, "No action needed").await;

            sleep(40 * SECOND).await;
            for site in [EAST, WEST] {
                stage
                    .expect(site, "status", 4, "has stayed on the standby east")
                    .await;
            }

            stage.east.state().group(group).has_consumers = false;
            for site in [EAST, WEST] {
                stage.expect(site, "status", 0, "No action needed").await;
            }
        });
    }
}

#[test]
fn status_has_a_note_after_a_switch_until_the_producer_ids_are_ahead() {
    play(async |stage| {
        let _follower = start_pair(stage, "").await;
        for site in [EAST, WEST] {
            stage.expect(site, "status", 0, "No action needed").await;
        }

        stage.expect(WEST, SWITCH, 0, "west is active").await;
        while next_id(&stage.east) < next_id(&stage.west) {
            for site in [EAST, WEST] {
                let printed = stage.run(site, "status").await;
                let has_note = printed.stdout.contains(UNPROVED);
                assert!(has_note || printed.exit_code == 1, "{printed:?}");
            }
            sleep(SECOND / 4).await;
        }

        stage.settle().await;
        for site in [EAST, WEST] {
            assert!(!stage.has_finding(site, UNPROVED).await);
        }
    });
}

#[test]
fn a_pair_stops_chasing_the_producer_ids_of_another_pair_and_recovers_later() {
    play(async |stage| {
        let _follower = start_pair(stage, "").await;

        // Another pair keeps east ahead of west.
        let chase_for = async |seconds| {
            for _ in 0..seconds {
                let goal = next_id(&stage.east).max(next_id(&stage.west) + 20_000);
                stage.east.state().next_producer_id = goal;
                sleep(SECOND).await;
            }
        };
        chase_for(60).await;
        let stopped_at = next_id(&stage.west);
        chase_for(120).await;
        assert!(next_id(&stage.west) < stopped_at + 100);
        for site in [EAST, WEST] {
            stage
                .expect(site, "status", 0, "has stopped advancing west")
                .await;
        }

        sleep(300 * SECOND).await;
        assert!(next_id(&stage.west) > next_id(&stage.east));
        assert!(!stage.has_finding(EAST, UNPROVED).await);
    });
}
