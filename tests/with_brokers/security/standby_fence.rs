//! Tests `fence_standby`, with which truemirror creates a write fence on the standby, and how a
//! failover or an operator lifts them. The test's producer is the user `mirror`, who is not a
//! superuser.

use crate::eventually;
use crate::failback::pairs::wait_status;
use crate::manual::page::Page;
use crate::security::acls::{
    ALL, ALLOW, CLUSTER, DENY, LITERAL, TOPIC, WRITE, all, create, guarded_pair, rule, wait_rules,
};
use crate::security::read_only::{allow, assert_refused, deny, ordinary_producer};
use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{KafkaCluster, unique};
use crate::support::operate::done;
use crate::support::process::free_port;
use crate::support::producer::records;
use crate::support::settings::{Settings, fill_in};
use crate::support::shell::paste;
use crate::support::steps::{arrives, end, end_of, produce, reconfigure, wait_in};

/// Starts the first mirror of a pair, and waits until it has copied ten records and has fenced the
/// standby.
async fn fenced_copy(active: &KafkaCluster, standby: &KafkaCluster, topic: &str) -> Daemon {
    active.create_topic(topic, 1, 1, &[]).await;
    produce(active, topic, 0, &records(1, 10)).await;
    // This permission distinguishes truemirror, which is the user ANONYMOUS, from the topic's
    // producers.
    let cluster = (CLUSTER, "kafka-cluster", LITERAL);
    let own_permission = rule(cluster, "ANONYMOUS", "*", ALL, ALLOW);
    create(standby, &[allow(topic), own_permission]).await;

    let policy = "[mirror.policy]\non_divergence = \"recreate\"";
    let file = config(
        &active.direct_bootstrap(),
        &standby.direct_bootstrap(),
        &[topic],
        policy,
    );
    let daemon = Daemon::start(&file.set("mirror.pair", "test-back"));

    arrives(active, standby, &[topic]).await;
    daemon.wait_logged(&["standby fenced"]).await;
    assert_refused(&ordinary_producer(standby).await, topic).await;
    daemon
}

#[tokio::test(flavor = "multi_thread")]
async fn the_standby_denies_writes_and_a_failover_removes_all_deny_acls_without_the_source() {
    let lent = guarded_pair().await;
    let active = lent.source;
    let standby = lent.destination;
    let topic = unique("first-standby");
    let mut daemon = fenced_copy(active, standby, &topic).await;

    // Simulate the fence of an earlier switch, which only the dead source has a record of.
    end(&mut daemon).await;
    create(standby, &[deny(&topic)]).await;
    let nowhere = format!("127.0.0.1:{}", free_port());
    reconfigure(&daemon, |file| file.set_servers("mirror.source", &nowhere));
    daemon.start_again();

    done(
        &mut daemon,
        &["failover", "--mirror", "test", "--all", "--yes", "--wait"],
    )
    .await;
    ordinary_producer(standby)
        .await
        .produce(&topic, 0, &records(2, 1))
        .await;
    daemon
        .wait_logged(&["WARN", "removed an ACL that denied Write", &topic])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_superuser_fences_an_application_that_has_all_permissions() {
    let lent = guarded_pair().await;
    let active = lent.source;
    let standby = lent.destination;
    let topics = ["broad-1", "broad-2"].map(unique);
    for topic in &topics {
        active.create_topic(topic, 1, 1, &[]).await;
    }
    let others = [
        rule((TOPIC, "*", LITERAL), "mirror", "*", ALL, ALLOW),
        rule(
            (CLUSTER, "kafka-cluster", LITERAL),
            "mirror",
            "*",
            ALL,
            ALLOW,
        ),
        rule((TOPIC, "payroll", LITERAL), "intern", "*", WRITE, DENY),
    ];
    create(standby, &others).await;

    let mut daemon = Daemon::start(&config(
        &active.direct_bootstrap(),
        &standby.direct_bootstrap(),
        &[&topics[0], &topics[1]],
        "",
    ));
    let fence = topics
        .each_ref()
        .map(|topic| rule((TOPIC, topic, LITERAL), "mirror", "*", WRITE, DENY));
    wait_rules(standby, &[&others[..], &fence].concat()).await;

    let failover = ["failover", "--mirror", "test", "--all", "--yes", "--wait"];
    done(&mut daemon, &failover).await;
    assert_eq!(all(standby).await, others.into());
    daemon.assert_never_logged("creating it again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manual_failover_by_the_runbook_removes_the_deny_acl_and_stops_mirroring() {
    let lent = guarded_pair().await;
    let active = lent.source;
    let standby = lent.destination;
    let topic = unique("by-hand");
    let mut daemon = fenced_copy(active, standby, &topic).await;
    end(&mut daemon).await;

    let page = Page::read("docs/runbook/no-truemirror.md");
    let script = page.script_for(&standby.direct_bootstrap());
    paste(&fill_in(&script, "orders", &topic), standby, &[]).await;
    ordinary_producer(standby)
        .await
        .produce(&topic, 0, &records(2, 3))
        .await;
    produce(active, &topic, 0, &records(3, 1)).await;

    daemon.start_again();
    wait_status(&mut daemon, "made writable manually").await;
    wait_in(&mut daemon, &topic, 0, "STOPPED").await;
    ordinary_producer(standby)
        .await
        .produce(&topic, 0, &records(4, 1))
        .await;
    assert!(end_of(standby, &topic).await >= 14);
    daemon.assert_never_logged("deleted_topic_id");

    done(
        &mut daemon,
        &["start", "--mirror", "test", "--topics", &topic, "--yes"],
    )
    .await;
    let fence = rule((TOPIC, topic.as_str(), LITERAL), "mirror", "*", WRITE, DENY);
    eventually!(
        "the standby is fenced again",
        [acls = all(standby).await],
        acls.contains(&fence)
    );
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
    arrives(active, standby, &[&topic]).await;
}
