//! Tests the messages and exit codes of `switch` and `failover` for two mirrored clusters named
//! `eu` and `us`. The commands talk to a scripted fake of the truemirror process at `us`.

use std::net::SocketAddr;

use serde_json::{Value, json};
use truemirror_domain::reasons::Reason;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_wire::mirror_rpc::DescribedMirrorTopic;
use truemirror_wire::switch_record::SwitchResult;

use super::operator::{Listeners, Scripted, mirror, partition, run, topic};
use crate::support::daemon::known;

/// The process at us. `eu` has the facts of that cluster, without its name.
async fn site(
    listeners: &mut Listeners,
    mut eu: Value,
    topics: Vec<DescribedMirrorTopic>,
) -> (SocketAddr, Scripted) {
    eu["name"] = "eu".into();
    let us = json!({
        "name": "us",
        "answers": true,
        "bootstrap_servers": ["us-1:9092", "us-2:9092"],
        "active_topics": usize::from(eu["active_topics"] == 0),
    });
    let verdict = json!({
        "mirror": "eu-to-us",
        "pair": "us-to-eu",
        "is_local": true,
        "source": eu,
        "destination": us,
    });

    let (server, service) = listeners.start().await;
    service.0.lock().unwrap().report = Some(json!({ "mirrors": [verdict] }));
    service.0.lock().unwrap().describe.mirrors = vec![mirror("eu-to-us", topics)];
    (server, service)
}

fn many_topics(state: &str, reason: Option<&str>) -> Vec<DescribedMirrorTopic> {
    let mut only = partition(0, state);
    only.reason = reason.map(|facts| Reason::without_code(facts).into());
    (100..400)
        .map(|number| topic(&format!("t{number}"), vec![only.clone()]))
        .collect()
}

#[tokio::test]
async fn the_failover_summary_is_short_and_suggests_a_switch_unless_the_source_is_down() {
    let mut listeners = Listeners::default();
    for (eu, contact, offers_switch) in [
        (json!({ "answers": true }), "eu IS STILL REACHABLE", true),
        (
            json!({ "answers": false, "is_hindered": true }),
            "eu IS STILL UP",
            true,
        ),
        (json!({}), "truemirror cannot tell whether eu is up", true),
        (json!({ "answers": false }), "eu is unreachable", false),
    ] {
        let topics = many_topics("FAILED", Some("the logs differ"));
        let (server, service) = site(&mut listeners, eu, topics).await;

        let refused = run(server, "failover --to us").await;
        assert_eq!(refused.code, 2, "{refused:?}");
        let (facts, _) = refused.stderr.split_once("Nothing was changed").unwrap();
        assert!(facts.lines().count() <= 7 && facts.len() < 900, "{facts}");
        for words in [
            contact,
            "makes us active for 300 topics",
            "an unknown number of records",
            "the logs differ",
        ] {
            assert_eq!(facts.matches(words).count(), 1, "{words} in {facts}");
        }
        assert_eq!(
            facts.ends_with(": truemirror switch --to us\n"),
            offers_switch,
            "{facts}"
        );

        let dry_run = run(server, "failover --to us --dry-run").await;
        assert!(dry_run.stdout.ends_with(facts), "{dry_run:?}");
        assert!(service.has_only_dry_runs());

        let confirmed = run(
            server,
            "failover --mirror eu-to-us --all --yes --wait=false",
        )
        .await;
        assert!(confirmed.stderr.starts_with(facts), "{confirmed:?}");
        assert!(
            confirmed.stderr.contains("Do not start clients"),
            "{confirmed:?}"
        );
    }
}

#[tokio::test]
async fn a_stuck_failover_reports_its_cause_once_and_suggests_the_abandon_source_flag() {
    let mut listeners = Listeners::default();
    let (server, _) = site(&mut listeners, json!({}), many_topics("STOPPING", None)).await;

    let outcome = run(server, "failover --to us --topics t1.* --yes --timeout 3s").await;

    assert_eq!(outcome.code, 1, "{outcome:?}");
    for words in [
        "t104-0 and 95 more are STOPPING: waiting for the remaining records from eu\n",
        "run: truemirror failover --to us --topics 't1.*' --yes --abandon-source\n",
    ] {
        assert_eq!(outcome.stderr.matches(words).count(), 1, "{outcome:?}");
    }
    assert!(
        !outcome.stdout.contains(known("Start the clients")),
        "{outcome:?}"
    );
}

#[tokio::test]
async fn a_repeated_failover_does_not_report_success_until_the_topics_are_writable() {
    let mut listeners = Listeners::default();
    for (state, write_denied) in [("STOPPING", false), ("STOPPED", true)] {
        let mut orders = topic("orders", vec![partition(0, state)]);
        orders.desired_state = PartitionState::Stopped.number();
        orders.write_denied = write_denied;
        let eu = json!({ "answers": true, "active_topics": 0 });
        let (server, service) = site(&mut listeners, eu, vec![orders]).await;

        let unconfirmed = run(server, "failover --to us --abandon-source").await;
        assert_eq!(unconfirmed.code, 2, "{unconfirmed:?}");
        assert!(service.has_only_dry_runs());

        let waiting = run(server, "failover --to us --yes --timeout 3s").await;
        assert_eq!(waiting.code, 1, "{waiting:?}");
        assert!(!waiting.stdout.contains(known("is active")), "{waiting:?}");

        let dry_run = run(server, "failover --to us --dry-run").await;
        assert!(dry_run.stdout.contains("makes us active"), "{dry_run:?}");

        service.0.lock().unwrap().switch = SwitchResult {
            id: 0,
            stopped: vec!["orders".into()],
            ..SwitchResult::default()
        };
        let switch = run(server, "switch --to us --dry-run").await;
        let words = "an earlier command has not made us writable yet";
        assert!(switch.stdout.contains(words), "{switch:?}");
    }
}

#[tokio::test]
async fn a_failover_that_abandons_the_source_does_not_promise_to_copy_the_last_records() {
    let mut listeners = Listeners::default();
    let topics = many_topics("MIRRORING", None);
    let (server, _) = site(&mut listeners, json!({ "answers": true }), topics).await;

    let facts = run(server, "failover --to us --abandon-source")
        .await
        .stderr;

    assert!(facts.contains("With --abandon-source, you lose"), "{facts}");
    assert!(
        !facts.contains(known("catches up before the failover")),
        "{facts}"
    );
}

#[tokio::test]
async fn a_failover_to_the_active_cluster_needs_confirmation_if_the_other_is_down() {
    let mut orders = topic("orders", vec![partition(0, "STOPPED")]);
    orders.desired_state = PartitionState::Stopped.number();
    let mut listeners = Listeners::default();
    let eu = json!({ "answers": false, "active_topics": 0 });
    let (server, service) = site(&mut listeners, eu, vec![orders]).await;

    let outcome = run(server, "failover --to us").await;

    assert_eq!(outcome.code, 2, "{outcome:?}");
    assert!(
        outcome.stderr.contains("records a new failover"),
        "{outcome:?}"
    );
    assert!(service.has_only_dry_runs());
}

#[tokio::test]
async fn a_switch_or_failover_with_nothing_to_do_prints_the_address_without_asking() {
    let mut orders = topic("orders", vec![partition(0, "STOPPED")]);
    orders.desired_state = PartitionState::Stopped.number();
    let mut listeners = Listeners::default();
    let eu = json!({ "answers": true, "active_topics": 0 });
    let (server, service) = site(&mut listeners, eu, vec![orders]).await;
    service.0.lock().unwrap().switch = SwitchResult {
        id: 0,
        stopped: vec!["orders".into()],
        ..SwitchResult::default()
    };

    for line in ["switch --to us", "failover --to us"] {
        let outcome = run(server, line).await;

        assert_eq!(outcome.code, 0, "{outcome:?}");
        assert_eq!(
            outcome.stdout,
            "us is already active for 1 topic, so there is nothing to do.\n\
             To make eu active instead, run: truemirror switch --to eu\n\
             truemirror connects to us with bootstrap.servers=us-1:9092,us-2:9092\n"
        );
    }
}

#[tokio::test]
async fn a_condition_that_the_switch_waits_for_is_not_shown_as_a_warning() {
    let mut listeners = Listeners::default();
    let (server, service) = site(&mut listeners, json!({ "answers": true }), vec![]).await;
    service.0.lock().unwrap().switch = SwitchResult {
        id: 0,
        topics: vec!["orders".into()],
        ..SwitchResult::default()
    };
    let findings = json!([{
        "severity": "wait",
        "code": "not-copied",
        "topics": ["orders"],
        "text": "no copy yet",
        "remedy": "wait",
    }, {
        "severity": "task",
        "code": "sync-failed",
        "topics": [],
        "text": "group billing has members",
        "remedy": "wait",
        "is_retried_by_switch": true,
    }]);
    service.0.lock().unwrap().report.as_mut().unwrap()["mirrors"][0]["findings"] = findings;

    let outcome = run(server, "switch --to us --dry-run").await;

    assert_eq!((outcome.code, outcome.stderr.as_str()), (0, ""));
    assert!(
        outcome
            .stdout
            .contains("Not ready to switch yet: no copy yet"),
        "{outcome:?}"
    );
}
