//! Tests the write fence of `switch --fence`, and its handover to the reverse mirror. On the fenced
//! cluster truemirror is the user `copier`, and the producer is the user `mirror`. Neither is a
//! superuser.

use std::path::Path;

use crate::eventually;
use crate::security::acls::{
    ALL, ALLOW, CLUSTER, DENY, GROUP, LITERAL, TOPIC, WRITE, all, create, delete, guarded_pair,
    read, rule, wait_rules,
};
use crate::security::read_only::{allow, assert_refused, deny, ordinary_producer};
use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{KafkaCluster, unique};
use crate::support::operate::{check, done, operate, refused, text};
use crate::support::producer::records;
use crate::support::security::{PASSWORD, add_scram_user, secret_file};
use crate::support::settings::Settings;
use crate::support::status::{wait_mirrored, wait_rounds};
use crate::support::steps::{arrives, produce};

/// The producer has no permissions on the standby.
const SWITCH: [&str; 7] = [
    "switch",
    "--mirror",
    "test",
    "--all",
    "--yes",
    "--ignore-rights",
    "--fence",
];

/// Gives `copier` all permissions, and lets the producer write to the topic.
async fn add_copier(home: &KafkaCluster, topic: &str) {
    add_scram_user(home, "copier", PASSWORD).await;
    let resources = [(TOPIC, "*"), (GROUP, "*"), (CLUSTER, "kafka-cluster")];
    let permissions =
        resources.map(|(kind, name)| rule((kind, name, LITERAL), "copier", "*", ALL, ALLOW));
    create(home, &[&permissions[..], &[allow(topic)]].concat()).await;
}

fn copier_login(table: &str, directory: &Path) -> String {
    let file = secret_file(directory, PASSWORD);
    format!(
        "[{table}.security]\nprotocol = \"SASL_PLAINTEXT\"\nsasl_mechanism = \"SCRAM-SHA-256\"\nusername = \"copier\"\npassword_file = {file:?}\n"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_is_denied_on_the_old_cluster_from_a_switch_until_the_switch_back() {
    let lent = guarded_pair().await;
    let home = lent.destination;
    let standby = lent.source;
    let topic = unique("fenced");
    home.create_topic(&topic, 1, 1, &[]).await;
    add_copier(home, &topic).await;
    let granted = all(home).await;
    let directory = tempfile::tempdir().unwrap();
    let login = |table| copier_login(table, directory.path());
    let secured = home.bootstrap();
    let plain = standby.direct_bootstrap();
    let writer = ordinary_producer(home).await;
    writer.produce(&topic, 0, &records(1, 10)).await;
    let mut forth = Daemon::start(&config(
        &secured,
        &plain,
        &[&topic],
        &login("mirror.source"),
    ));
    wait_mirrored(&mut forth, &topic, 0).await;

    refused(
        &mut forth,
        &SWITCH[..5],
        "User:mirror would be denied access on",
    )
    .await;
    done(&mut forth, &SWITCH).await;
    assert_refused(&writer, &topic).await;
    assert!(all(home).await.contains(&deny(&topic)));
    let command =
        format!("--remove --force --deny-principal 'User:*' --operation Write --topic {topic}");
    forth.wait_logged(&["WARN", "write fence", &command]).await;
    let shown = done(&mut forth, &["describe"]).await;
    assert!(shown.contains(&command), "{shown}");
    for remedy in ["a reverse mirror will manage it", command.as_str()] {
        refused(&mut forth, &["delete", "--mirror", "test"], remedy).await;
    }

    produce(standby, &topic, 0, &records(2, 10)).await;
    let reverse_config = config(&plain, &secured, &[&topic], &login("destination"));
    let path = directory.path().join("back.toml");
    std::fs::write(&path, &reverse_config).unwrap();
    let (code, printed) = check(&path, &["--json"]).await;
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("run takes over the fence"), "{printed}");
    let mut back = Daemon::start(&reverse_config);
    arrives(standby, home, &[&topic]).await;
    wait_mirrored(&mut back, &topic, 0).await;
    assert_refused(&writer, &topic).await;
    let mut replaced = granted.clone();
    replaced.insert(rule(
        (TOPIC, topic.as_str(), LITERAL),
        "mirror",
        "*",
        WRITE,
        DENY,
    ));
    assert_eq!(all(home).await, replaced);
    eventually!(
        "the first mirror has no fence",
        [shown = done(&mut forth, &["describe"]).await],
        !shown.contains(&command)
    );

    refused(&mut back, &SWITCH, "would be the first ACL").await;
    create(standby, &[read(&topic, "u")]).await;
    done(&mut back, &SWITCH).await;
    assert_eq!(all(home).await, granted);
    ordinary_producer(home)
        .await
        .produce(&topic, 0, &records(3, 1))
        .await;
    let denied = back.log_lines_with(&["TOPIC_AUTHORIZATION_FAILED"]);
    assert!(denied.is_empty(), "{denied:#?}");
    let warned = forth.log_lines_with(&["WARN", &command]);
    assert_eq!(warned.len(), 1, "{warned:#?}");
}

/// Returns the forward mirror and the reverse mirror, which has taken over the fence.
async fn switch_as_super_user(
    home: &KafkaCluster,
    standby: &KafkaCluster,
    topic: &str,
) -> (Daemon, Daemon) {
    home.create_topic(topic, 1, 1, &[]).await;
    create(home, &[allow(topic)]).await;
    let writer = ordinary_producer(home).await;
    writer.produce(topic, 0, &records(1, 10)).await;
    let at_home = home.direct_bootstrap();
    let at_standby = standby.direct_bootstrap();
    let mut forth = Daemon::start(&config(&at_home, &at_standby, &[topic], ""));
    wait_mirrored(&mut forth, topic, 0).await;
    done(&mut forth, &SWITCH).await;

    produce(standby, topic, 0, &records(2, 10)).await;
    let mut back = Daemon::start(&config(&at_standby, &at_home, &[topic], ""));
    arrives(standby, home, &[topic]).await;
    wait_mirrored(&mut back, topic, 0).await;
    assert!(all(home).await.contains(&deny(topic)));
    assert_refused(&writer, topic).await;
    (forth, back)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reverse_mirror_that_runs_as_a_superuser_keeps_the_acl_that_denies_all_writes() {
    let lent = guarded_pair().await;
    let home = lent.destination;
    let standby = lent.source;
    let topic = unique("fenced-super");
    let (_forth, mut back) = switch_as_super_user(home, standby, &topic).await;

    done(&mut back, &SWITCH[..6]).await;
    ordinary_producer(home)
        .await
        .produce(&topic, 0, &records(3, 1))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_warns_about_a_wildcard_write_acl_unless_a_superuser_can_keep_the_deny_acl() {
    let lent = guarded_pair().await;
    let home = lent.destination;
    let at_standby = lent.source.direct_bootstrap();
    let directory = tempfile::tempdir().unwrap();
    let copier = copier_login("mirror.source", directory.path());

    for (at_home, login, warns) in [
        (home.bootstrap(), copier.as_str(), true),
        (home.direct_bootstrap(), "", false),
    ] {
        let topic = unique("fenced-pair");
        home.create_topic(&topic, 1, 1, &[]).await;
        produce(home, &topic, 0, &records(1, 10)).await;
        add_copier(home, &topic).await;
        let file = config(&at_home, &at_standby, &[&topic], login);
        let mut forth = Daemon::start(&file.set("mirror.pair", "back"));
        wait_mirrored(&mut forth, &topic, 0).await;

        let dry_run = [&SWITCH[..], &["--dry-run"]].concat();
        let warning = "the write fence may not last";
        let printed = done(&mut forth, &dry_run).await;
        assert!(!printed.contains(warning), "{printed}");

        // Both users have all permissions, so only the fence itself tells them apart.
        create(
            home,
            &[rule((TOPIC, &topic, LITERAL), "*", "*", WRITE, ALLOW)],
        )
        .await;
        create(
            lent.source,
            &[rule((TOPIC, &topic, LITERAL), "*", "*", WRITE, ALLOW)],
        )
        .await;
        let printed = done(&mut forth, &dry_run).await;
        assert!(printed.contains(warning), "{printed}");

        let printed = done(&mut forth, &SWITCH).await;
        assert_eq!(printed.contains(warning), warns, "{printed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn status_reports_the_external_removal_of_a_standbys_read_only_acl() {
    let lent = guarded_pair().await;
    let active = lent.source;
    let standby = lent.destination;
    let topic = unique("opened");
    active.create_topic(&topic, 1, 1, &[]).await;
    produce(active, &topic, 0, &records(1, 10)).await;
    let file = config(
        &active.direct_bootstrap(),
        &standby.direct_bootstrap(),
        &[&topic],
        "",
    );
    let file = file
        .set("mirror.pair", "back")
        .set("mirror.read_only", "acl");
    let mut daemon = Daemon::start(&file);
    wait_rules(standby, &[deny(&topic)]).await;
    wait_rounds(&mut daemon, "read_only", 2).await;

    delete(standby, Some(&deny(&topic))).await;
    eventually!(
        "status has the task",
        [printed = text(&operate(&mut daemon, &["status"]).await.stdout)],
        printed.contains("STRIMZI_IGNORED_USERS_PATTERN")
    );
    wait_rules(standby, &[deny(&topic)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reverse_mirror_as_superuser_logs_the_external_removal_of_its_deny_acl() {
    let lent = guarded_pair().await;
    let home = lent.destination;
    let topic = unique("opened-super");
    let (_forth, back) = switch_as_super_user(home, lent.source, &topic).await;

    delete(home, Some(&deny(&topic))).await;
    back.wait_logged(&["WARN", "was removed outside truemirror", &topic])
        .await;
}
