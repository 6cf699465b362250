//! Tests `read_only = "acl"`, with which a deny ACL stops all other clients from writing to a
//! mirrored topic: who is denied, and that the ACL is removed again. truemirror connects to the
//! plaintext listener, where it is a superuser. The test's producer authenticates as `mirror`, who
//! is not.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::Value;
use tokio::time::sleep;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::{PartitionValue, StateKey, StateValue, TopicValue};
use truemirror_domain::types::TopicId;

use crate::eventually;
use crate::manual::page::Page;
use crate::security::acls::{
    ALL, ALLOW, CLUSTER, DENY, GROUP, LITERAL, PREFIXED, Rule, TOPIC, TRANSACTIONAL_ID, WRITE, all,
    create, delete, guarded_pair, read, rule, wait_rules,
};
use crate::states::fixtures::{make_state_topic, partition_key, state_record};
use crate::support::daemon::{Daemon, config, state_topic};
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::operate::{check, delete_when_restored, described, done, offline};
use crate::support::process::{free_port, signal};
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::security::{PASSWORD, secret_file};
use crate::support::settings::Settings;
use crate::support::shell::paste;
use crate::support::status::{scaled, seed, wait_mirrored, wait_rounds};
use crate::support::steps::{arrives, produce, reconfigure, wait_config, wait_in};

/// The ACL that denies all users writes to a topic.
pub(crate) fn deny(topic: &str) -> Rule {
    rule((TOPIC, topic, LITERAL), "*", "*", WRITE, DENY)
}

/// The ACL that allows the user `mirror` to write to a topic.
pub(crate) fn allow(topic: &str) -> Rule {
    rule((TOPIC, topic, LITERAL), "mirror", "*", WRITE, ALLOW)
}

/// Returns the configuration of a mirror of these topics that checks ACLs frequently. It has no
/// standby fence, which would deny the same writes.
fn configured(
    source: &KafkaCluster,
    destination: &KafkaCluster,
    topics: &[&str],
    read_only: &str,
    extra: &str,
) -> String {
    let from = source.direct_bootstrap();
    let to = destination.direct_bootstrap();
    config(&from, &to, topics, extra)
        .set("mirror.metadata_refresh_interval", "500ms")
        .set("mirror.read_only", read_only)
        .set("mirror.policy.fence_standby", false)
}

/// A producer that authenticates as `mirror`.
pub(super) async fn ordinary_producer(cluster: &KafkaCluster) -> Producer {
    let login = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.username", "mirror"),
        ("sasl.password", PASSWORD),
    ];
    let options = ProducerOptions {
        extra: login.map(|(key, value)| (key.into(), value.into())).into(),
        ..ProducerOptions::default()
    };
    Producer::new(&cluster.bootstrap(), &options).await
}

/// Asserts that a write is denied. librdkafka can keep this error, so a later write needs a new
/// producer.
pub(super) async fn assert_refused(producer: &Producer, topic: &str) {
    let outcome = producer.try_produce(topic, 0, &records(7, 1)).await;
    let error = outcome[0].as_ref().expect_err("the record was taken");
    assert!(error.contains("opic authorization failed"), "{error}");
}

/// Waits until the last error of the mirror's `read_only` job contains this text.
async fn wait_blocked(daemon: &mut Daemon, words: &str) {
    daemon
        .wait_until(words, |status| {
            let jobs = status["mirrors"][0]["jobs"].as_array().unwrap();
            let job = jobs.iter().find(|job| job["name"] == "read_only");
            let said = job.and_then(|job| job["last_error"].as_str());
            said.is_some_and(|said| said.contains(words))
        })
        .await;
}

/// Whether `describe` shows the topic as denied.
async fn is_shown_denied(daemon: &mut Daemon, topic: &str) -> bool {
    let shown = described(daemon).await;
    let mut shown = shown.iter().filter(|one| one["topic"] == topic);
    shown.any(|one| one["writeDenied"] == Value::Bool(true))
}

#[tokio::test(flavor = "multi_thread")]
async fn other_producers_are_denied_until_the_topic_is_stopped() {
    let lent = guarded_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("denied");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    let own = allow(&topic);
    create(destination, std::slice::from_ref(&own)).await;
    // The source is also a destination, and has the same deny ACL.
    let copied = read(&topic, "u");
    create(source, &[deny(&topic), copied.clone()]).await;
    let extra = "[mirror.acls]\ninclude = [\"*\"]\n";
    let text = configured(source, destination, &[&topic], "acl", extra);
    let mut daemon = Daemon::start(&text);
    arrives(source, destination, &[&topic]).await;
    wait_mirrored(&mut daemon, &topic, 0).await;
    let mirrored = [own.clone(), copied.clone(), deny(&topic)];
    wait_rules(destination, &mirrored).await;
    eventually!(
        "it is shown",
        [shown = is_shown_denied(&mut daemon, &topic).await],
        shown
    );
    let shown = done(&mut daemon, &["describe"]).await;
    assert!(
        shown.contains(&format!("{topic}: read-only while mirrored")),
        "{shown}"
    );
    let writer = ordinary_producer(destination).await;
    assert_refused(&writer, &topic).await;
    produce(source, &topic, 0, &records(2, 100)).await;
    arrives(source, destination, &[&topic]).await;

    // The state topic records which ACLs the daemon created. The daemon creates a removed ACL
    // again.
    daemon.kill();
    delete(destination, Some(&deny(&topic))).await;
    daemon.start_again();
    wait_rules(destination, &mirrored).await;
    done(&mut daemon, &["pause", "--mirror", "test", "--all"]).await;
    wait_in(&mut daemon, &topic, 0, "PAUSED").await;
    wait_rounds(&mut daemon, "read_only", 2).await;
    assert_refused(&writer, &topic).await;
    done(&mut daemon, &["resume", "--mirror", "test", "--all"]).await;
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;

    let (code, printed) = check(&daemon.config_file(), &["--json"]).await;
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("may be a superuser"), "{printed}");
    let (code, planned) = offline("plan", &daemon.config_file(), &["--json"]).await;
    assert_eq!(code, Some(0), "{planned}");
    let by_hand = format!(
        "kafka-acls.sh --bootstrap-server {} --remove --force --deny-principal 'User:*' --operation Write --topic {topic}",
        destination.direct_bootstrap()
    );
    assert!(planned.contains(&by_hand), "{planned}");

    done(&mut daemon, &["stop", "--mirror", "test", "--all", "--yes"]).await;
    wait_in(&mut daemon, &topic, 0, "STOPPED").await;
    let after = [own, copied].into();
    assert_eq!(all(destination).await, after);
    ordinary_producer(destination)
        .await
        .produce(&topic, 0, &records(8, 1))
        .await;
    assert!(!is_shown_denied(&mut daemon, &topic).await);
    delete_when_restored(&mut daemon).await;
    assert_eq!(all(destination).await, after);
    for level in ["WARN", "ERROR"] {
        let lines = daemon.log_lines_with(&[level, "ACL"]);
        assert!(lines.is_empty(), "{lines:#?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_deny_acl_is_kept_if_it_would_deny_truemirror_itself() {
    let lent = guarded_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("ordinary");
    source.create_topic(&topic, 1, 1, &[]).await;
    let everything = [
        rule((TOPIC, "*", LITERAL), "mirror", "*", ALL, ALLOW),
        rule((GROUP, "*", LITERAL), "mirror", "*", ALL, ALLOW),
        rule((TRANSACTIONAL_ID, "*", LITERAL), "mirror", "*", ALL, ALLOW),
        rule(
            (CLUSTER, "kafka-cluster", LITERAL),
            "mirror",
            "*",
            ALL,
            ALLOW,
        ),
    ];
    create(destination, &everything).await;
    // truemirror starts as a superuser and then loses that status. It must remove the ACL, which
    // would now deny its own writes.
    let text = configured(source, destination, &[&topic], "acl", "");
    let mut daemon = Daemon::start(&text);
    let denied = [&everything[..], &[deny(&topic)]].concat();
    wait_rules(destination, &denied).await;
    daemon.kill();
    let directory = tempfile::tempdir().unwrap();
    let file = secret_file(directory.path(), PASSWORD);
    reconfigure(&daemon, |text| {
        text.set_servers("destination", &destination.bootstrap())
            .set("destination.security.protocol", "SASL_PLAINTEXT")
            .set("destination.security.sasl_mechanism", "PLAIN")
            .set("destination.security.username", "mirror")
            .set("destination.security.password_file", file.to_str().unwrap())
    });
    daemon.start_again();
    wait_blocked(&mut daemon, "is not a superuser").await;
    wait_rules(destination, &everything).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    arrives(source, destination, &[&topic]).await;
    wait_mirrored(&mut daemon, &topic, 0).await;
    let shown = done(&mut daemon, &["describe"]).await;
    assert!(
        shown.contains("mirror test, read_only: truemirror's principal is not a superuser"),
        "{shown}"
    );
    assert!(!is_shown_denied(&mut daemon, &topic).await);
    let said = daemon.log_lines_with(&["WARN", "not a superuser"]);
    assert_eq!(said.len(), 1, "{said:#?}");
    // With all permissions granted, only a deny ACL would reveal that this is not a superuser, and
    // `check` creates none.
    let (code, printed) = check(&daemon.config_file(), &["--json"]).await;
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("may be a superuser"), "{printed}");
    delete(destination, Some(&everything[3])).await;
    let cluster = |operation| {
        rule(
            (CLUSTER, "kafka-cluster", LITERAL),
            "mirror",
            "*",
            operation,
            ALLOW,
        )
    };
    // Describe and CREATE.
    create(destination, &[cluster(8), cluster(5)]).await;
    let (code, printed) = check(&daemon.config_file(), &["--json"]).await;
    assert_eq!(code, Some(1), "{printed}");
    for words in [
        "Alter on the cluster is missing on the destination",
        "--operation Alter --cluster",
        "is not a superuser on broker 1 (it is missing the cluster permissions",
        "super.users",
    ] {
        assert!(printed.contains(words), "{words} in {printed}");
    }
    let (code, planned) = offline("plan", &daemon.config_file(), &["--json"]).await;
    assert_eq!(code, Some(1), "{planned}");
    assert!(
        planned.contains("truemirror does not deny Write"),
        "{planned}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_leave_no_deny_acl_behind_and_an_operators_acl_is_kept() {
    let lent = guarded_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let mut dice = StdRng::seed_from_u64(seed());
    let [free, own] = ["free", "own"].map(unique);
    let operators = deny(&own);
    create(destination, std::slice::from_ref(&operators)).await;
    for topic in [&free, &own] {
        source.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &records(1, 10)).await;
    }
    let text = configured(source, destination, &[&free, &own], "acl", "");
    let mut daemon = Daemon::start(&text);
    let stop = ["stop", "--mirror", "test", "--all", "--yes", "--wait=false"];
    let start = ["start", "--mirror", "test", "--all", "--yes"];
    for _ in 0..scaled(2, 20) {
        for _ in 0..2 {
            sleep(Duration::from_millis(dice.random_range(0..2_500))).await;
            daemon.kill();
            daemon.start_again();
        }
        wait_rules(destination, &[deny(&free), operators.clone()]).await;
        for topic in [&free, &own] {
            wait_in(&mut daemon, topic, 0, "MIRRORING").await;
        }
        done(&mut daemon, &stop).await;
        sleep(Duration::from_millis(dice.random_range(0..600))).await;
        daemon.kill();
        daemon.start_again();
        for topic in [&free, &own] {
            wait_in(&mut daemon, topic, 0, "STOPPED").await;
        }
        assert_left(destination, std::slice::from_ref(&operators)).await;
        // A killed stop may have written a control record. The destination is then ahead, and is
        // recreated.
        reconfigure_to_recreate(&mut daemon);
        done(&mut daemon, &start).await;
    }
}

/// Asserts that exactly these ACLs are left. The probe ACL with which truemirror tests for
/// superuser status may linger briefly.
async fn assert_left(cluster: &KafkaCluster, wanted: &[Rule]) {
    let mut found = all(cluster).await;
    found.retain(|(_, name, ..)| !name.starts_with("truemirror-probe-"));
    assert_eq!(found, wanted.iter().cloned().collect());
    wait_rules(cluster, wanted).await;
}

/// Reconfigures the daemon so that a stopped topic can be started again.
fn reconfigure_to_recreate(daemon: &mut Daemon) {
    let file = daemon.config_file();
    let text = std::fs::read_to_string(&file).unwrap();
    if !text.contains("recreate") {
        daemon.kill();
        reconfigure(daemon, |file| {
            file.set("mirror.policy.on_divergence", "recreate")
        });
        daemon.start_again();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_config_reload_removes_and_recreates_the_deny_acls() {
    let lent = guarded_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let [stays, goes] = ["stays", "goes"].map(unique);
    for topic in [&stays, &goes] {
        source.create_topic(topic, 1, 1, &[]).await;
    }
    let text = configured(source, destination, &[&stays, &goes], "acl", "")
        .set("mirror.topics.on_unselected", "stop");
    let mut daemon = Daemon::start(&text);
    wait_rules(destination, &[deny(&stays), deny(&goes)]).await;

    let reload = |daemon: &Daemon, edited: String| {
        reconfigure(daemon, |_| edited);
        signal(daemon.pid().unwrap(), "HUP");
    };
    let one_topic = text.set_list("mirror.topics.include", &[&stays]);
    reload(&daemon, one_topic.clone());
    wait_in(&mut daemon, &goes, 0, "STOPPED").await;
    assert_left(destination, &[deny(&stays)]).await;

    reload(&daemon, one_topic.set("mirror.read_only", "detect"));
    wait_rules(destination, &[]).await;
    produce(source, &stays, 0, &records(1, 100)).await;
    arrives(source, destination, &[&stays]).await;
    eventually!(
        "it is shown",
        [shown = is_shown_denied(&mut daemon, &stays).await],
        !shown
    );

    reload(&daemon, one_topic);
    wait_rules(destination, &[deny(&stays)]).await;
    done(&mut daemon, &["stop", "--mirror", "test", "--all", "--yes"]).await;
    wait_in(&mut daemon, &stays, 0, "STOPPED").await;
    assert_left(destination, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_from_plan_and_the_runbook_remove_the_deny_acl() {
    let lent = guarded_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    // The topic of the runbook.
    let topic = "orders";
    source.create_topic(topic, 1, 1, &[]).await;
    // The commands must leave these other ACLs alone.
    let others = [
        allow(topic),
        rule((TOPIC, topic, PREFIXED), "*", "*", WRITE, DENY),
    ];
    create(destination, &others).await;
    let text = configured(source, destination, &[topic], "acl", "");
    let mut daemon = Daemon::start(&text);
    wait_rules(destination, &[&others[..], &[deny(topic)]].concat()).await;
    daemon.kill();
    let (code, planned) = offline("plan", &daemon.config_file(), &["--json"]).await;
    assert_eq!(code, Some(0), "{planned}");
    let planned: Value = serde_json::from_str(&planned).unwrap();
    let rows = planned["rows"].as_array().unwrap();
    let row = rows.iter().find(|row| row["what"] == "read-only acl");
    let row = row.unwrap_or_else(|| panic!("{planned:#}"));
    assert_eq!(row["action"], "leave");
    let (_, command) = row["remark"]
        .as_str()
        .unwrap()
        .split_once("to remove it manually, run: ")
        .unwrap();

    paste(command, destination, &[]).await;
    wait_rules(destination, &others).await;

    create(destination, &[deny(topic)]).await;
    wait_rules(destination, &[&others[..], &[deny(topic)]].concat()).await;
    let mut page = Page::read("docs/runbook/no-truemirror.md");
    page.step("--delete-config");
    page.step("--add-config");
    let script = page.script_for(&destination.direct_bootstrap());
    paste(&script, destination, &[]).await;
    wait_rules(destination, &others).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_only_without_an_authorizer_is_reported_and_mirroring_continues() {
    let (source, destination) = shared_pair().await;
    let topic = unique("open");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    let text = configured(source, destination, &[&topic], "acl", "");
    let mut daemon = Daemon::start(&text);
    arrives(source, destination, &[&topic]).await;
    wait_blocked(&mut daemon, "has no authorizer").await;
    let failures = "truemirror_sync_failures_total";
    eventually!(
        "several looks",
        [count = daemon.metric_sum(failures, &[("task", "read_only")]).await],
        count >= 3.0
    );
    let said = daemon.log_lines_with(&["no authorizer"]);
    assert_eq!(said.len(), 1, "{said:#?}");
    let (code, printed) = check(&daemon.config_file(), &["--json"]).await;
    assert_eq!(code, Some(1), "{printed}");
    assert!(
        printed.contains("the destination has no authorizer"),
        "{printed}"
    );
    done(&mut daemon, &["stop", "--mirror", "test", "--all", "--yes"]).await;
    wait_in(&mut daemon, &topic, 0, "STOPPED").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn configs_of_a_stopped_topic_are_restored_without_a_source_or_an_authorizer() {
    let (_, destination) = shared_pair().await;
    let topic = unique("crashed");
    let held = [("retention.ms", "-1")];
    destination.create_topic(&topic, 1, 1, &held).await;
    let state = state_topic(&[&topic]);
    make_state_topic(destination, &state, 1, &[]).await;
    let partition = PartitionValue {
        state: PartitionState::Stopped,
        previous_state: PartitionState::Stopping,
        state_epoch: 5,
        ..PartitionValue::default()
    };
    // The stored state mentions a deny ACL from a time when the cluster had an authorizer.
    let stopped = TopicValue {
        desired: DesiredState::Stopped,
        state_epoch: 3,
        source_topic_id: TopicId([7; 16]),
        restored_configs: vec![("retention.ms".into(), Some("86400000".into()))],
        write_denied: true,
        ..TopicValue::default()
    };
    let key = StateKey::Topic {
        mirror: "test".into(),
        topic: topic.as_str().into(),
    };
    let written = [
        state_record(
            StateKey::Partition(partition_key("test", &topic, 0)),
            Some(StateValue::Partition(partition)),
        ),
        state_record(key, Some(StateValue::Topic(stopped))),
    ];
    produce(destination, &state, 0, &written).await;
    let dead = format!("127.0.0.1:{}", free_port());
    let text = config(&dead, &destination.direct_bootstrap(), &[&topic], "");
    let mut daemon = Daemon::start(&text.set("state.partitions", 1));
    wait_in(&mut daemon, &topic, 0, "STOPPED").await;
    wait_config(destination, &topic, "retention.ms", "86400000").await;
    let said = daemon.log_lines_with(&["WARN", "no authorizer any more", &topic]);
    assert_eq!(said.len(), 1, "{:#?}", daemon.log());
}

mod long {
    use super::*;
    use crate::support::kafka::ClusterOptions;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_deny_acl_is_never_the_first_acl_of_a_topic_on_an_open_cluster() {
        let (source, _) = shared_pair().await;
        let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        let options = ClusterOptions::new("open-read-only")
            .with("authorizer.class.name", authorizer)
            .with("super.users", "User:ANONYMOUS")
            .with("allow.everyone.if.no.acl.found", "true");
        let destination = KafkaCluster::start(options).await;
        let topic = unique("unguarded");
        source.create_topic(&topic, 1, 1, &[]).await;

        let mut daemon = Daemon::start(&configured(source, &destination, &[&topic], "acl", ""));
        wait_blocked(&mut daemon, "would lock out the consumers").await;
        assert_left(&destination, &[]).await;

        create(&destination, &[read(&topic, "u")]).await;
        wait_rules(&destination, &[read(&topic, "u"), deny(&topic)]).await;
    }
}
