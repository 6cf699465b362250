//! Tests ACL sync: which ACLs are copied to the destination, and which are deleted there again.
//! Also has the ACL helpers for other tests. Most clusters here have an authorizer, and treat every
//! unauthenticated client as a superuser.

use std::collections::BTreeSet;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use kafka_protocol::protocol::StrBytes;

use crate::configs::quotas::{set_quota, wait_quotas};
use crate::eventually;
use crate::support::daemon::{Daemon, another_mirror, config};
use crate::support::kafka::{ClusterOptions, KafkaCluster, shared_pair, unique};
use crate::support::operate::{check, delete_when_restored, done, planned};
use crate::support::pairs::{Kind, LentPair, borrow_pair};
use crate::support::poll_until;
use crate::support::process::signal;
use crate::support::producer::records;
use crate::support::security::with_sasl;
use crate::support::settings::Settings;
use crate::support::status::{wait_mirrored, wait_rounds};
use crate::support::steps::{arrives, produce, reconfigure, wait_in};

// Kafka's numbers.
const ANY: i8 = 1;
pub(crate) const TOPIC: i8 = 2;
pub(crate) const GROUP: i8 = 3;
pub(crate) const CLUSTER: i8 = 4;
pub(crate) const TRANSACTIONAL_ID: i8 = 5;
pub(crate) const LITERAL: i8 = 3;
pub(crate) const PREFIXED: i8 = 4;
pub(crate) const ALL: i8 = 2;
pub(crate) const READ: i8 = 3;
pub(crate) const WRITE: i8 = 4;
pub(crate) const CREATE: i8 = 5;
pub(crate) const ALTER: i8 = 7;
pub(crate) const DESCRIBE: i8 = 8;
pub(crate) const CLUSTER_ACTION: i8 = 9;
pub(crate) const DESCRIBE_CONFIGS: i8 = 10;
pub(crate) const ALTER_CONFIGS: i8 = 11;
pub(crate) const DENY: i8 = 2;
pub(crate) const ALLOW: i8 = 3;

/// Resource type, name, pattern type, principal, host, operation, permission type.
pub(crate) type Rule = (i8, String, i8, String, String, i8, i8);

pub(crate) fn rule(
    (kind, name, pattern): (i8, &str, i8),
    user: &str,
    host: &str,
    operation: i8,
    permission: i8,
) -> Rule {
    let name = name.into();
    let user = format!("User:{user}");
    (
        kind,
        name,
        pattern,
        user,
        host.into(),
        operation,
        permission,
    )
}

/// ALLOW READ on the topic of this name, for `user`.
pub(crate) fn read(topic: &str, user: &str) -> Rule {
    rule((TOPIC, topic, LITERAL), user, "*", READ, ALLOW)
}

/// Borrows two clusters with authorizers and no ACLs, for one test at a time. The user `mirror`
/// authenticates on the destination's client listener. On the plaintext listeners everyone is a
/// superuser.
pub(crate) async fn guarded_pair() -> LentPair {
    static KIND: Kind<2> = Kind::new(1);
    let options = |name| {
        let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        ClusterOptions::new(name)
            .with("authorizer.class.name", authorizer)
            .with("super.users", "User:ANONYMOUS")
    };
    let source = options("acls-source");
    let destination = with_sasl(ClusterOptions {
        client_protocol: "SASL_PLAINTEXT".into(),
        ..options("acls-destination")
    });
    let lent = borrow_pair(&KIND, source, destination).await;
    for cluster in [lent.source, lent.destination] {
        delete(cluster, None).await;
        wait_rules(cluster, &[]).await;
    }
    lent
}

fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.into())
}

pub(crate) async fn create(cluster: &KafkaCluster, rules: &[Rule]) {
    let creations = rules
        .iter()
        .map(|(kind, name, pattern, user, host, operation, permission)| {
            AclCreation::default()
                .with_resource_type(*kind)
                .with_resource_name(text(name))
                .with_resource_pattern_type(*pattern)
                .with_principal(text(user))
                .with_host(text(host))
                .with_operation(*operation)
                .with_permission_type(*permission)
        });
    let request = CreateAclsRequest::default().with_creations(creations.collect());
    let answer = cluster.admin(2, &request).await;
    let created = answer.results.iter().all(|result| result.error_code == 0);
    assert!(created, "{answer:?}");
    eventually!(
        "the rules are known",
        [found = all(cluster).await],
        rules.iter().all(|rule| found.contains(rule))
    );
}

/// Removes one rule, or all.
pub(crate) async fn delete(cluster: &KafkaCluster, rule: Option<&Rule>) {
    let any = DeleteAclsFilter::default()
        .with_resource_type_filter(ANY)
        .with_pattern_type_filter(ANY)
        .with_operation(ANY)
        .with_permission_type(ANY)
        .with_resource_name_filter(None)
        .with_principal_filter(None)
        .with_host_filter(None);
    let filter = match rule {
        None => any,
        Some((kind, name, pattern, user, host, operation, permission)) => any
            .with_resource_type_filter(*kind)
            .with_resource_name_filter(Some(text(name)))
            .with_pattern_type_filter(*pattern)
            .with_principal_filter(Some(text(user)))
            .with_host_filter(Some(text(host)))
            .with_operation(*operation)
            .with_permission_type(*permission),
    };
    let request = DeleteAclsRequest::default().with_filters(vec![filter]);
    let answer = cluster.admin(2, &request).await;
    assert_eq!(answer.filter_results[0].error_code, 0, "{answer:?}");
}

/// Every rule of a cluster.
pub(crate) async fn all(cluster: &KafkaCluster) -> BTreeSet<Rule> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_pattern_type_filter(ANY)
        .with_operation(ANY)
        .with_permission_type(ANY)
        .with_resource_name_filter(None)
        .with_principal_filter(None)
        .with_host_filter(None);
    let answer = cluster.admin(2, &request).await;
    assert_eq!(answer.error_code, 0, "{answer:?}");
    let mut found = BTreeSet::new();
    for resource in answer.resources {
        for acl in resource.acls {
            found.insert((
                resource.resource_type,
                resource.resource_name.to_string(),
                resource.pattern_type,
                acl.principal.to_string(),
                acl.host.to_string(),
                acl.operation,
                acl.permission_type,
            ));
        }
    }
    found
}

/// Waits until a cluster has exactly these rules.
pub(crate) async fn wait_rules(cluster: &KafkaCluster, wanted: &[Rule]) {
    let wanted: BTreeSet<Rule> = wanted.iter().cloned().collect();
    eventually!(
        "the rules are there",
        [found = all(cluster).await],
        found == wanted
    );
}

/// Logs every round of ACL sync.
const VERBOSE: [(&str, &str); 1] = [("RUST_LOG", "info,truemirror::sync::access::acls=debug")];

/// Waits until three more sync rounds have logged these words.
async fn wait_logged_rounds(daemon: &Daemon, words: &str) {
    let count = || daemon.log_lines_with(&["DEBUG", words]).len();
    let before = count();
    poll_until(words, async || {
        (count() >= before + 3)
            .then_some(())
            .ok_or_else(|| count().to_string())
    })
    .await;
}

/// Asserts that no warning or error mentions ACLs.
fn assert_quiet(daemon: &Daemon) {
    for level in ["WARN", "ERROR"] {
        let lines = daemon.log_lines_with(&[level, "ACL"]);
        assert!(lines.is_empty(), "{lines:#?}");
    }
}

/// Starts a mirror of a new topic that syncs the ACLs selected by `include`, and waits until it is
/// mirroring.
async fn mirrored(
    source: &KafkaCluster,
    destination: &KafkaCluster,
    include: &str,
    environment: &[(&str, &str)],
) -> (Daemon, String) {
    let topic = unique("acls");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    let extra = format!("[mirror.acls]\ninclude = [{include}]\n");
    let from = source.direct_bootstrap();
    let to = destination.direct_bootstrap();
    let text = config(&from, &to, &[&topic], &extra)
        .set("mirror.metadata_refresh_interval", "200ms")
        // The tests compare all ACLs of the destination with the synced ones.
        .set("mirror.policy.fence_standby", false);
    let mut daemon = Daemon::start_with(&text, environment);
    arrives(source, destination, &[&topic]).await;
    wait_mirrored(&mut daemon, &topic, 0).await;
    (daemon, topic)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acl_is_removed_only_when_no_mirror_selects_it_any_more() {
    let lent = guarded_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let [first, second] = ["acls-first", "acls-second"].map(unique);
    for topic in [&first, &second] {
        source.create_topic(topic, 1, 1, &[]).await;
    }
    let shared = read("shared", "app");
    let revoked = read("revoked", "app");
    let only_first = read("only-first", "app");
    let only_second = read("only-second", "app");
    create(
        source,
        &[
            shared.clone(),
            revoked.clone(),
            only_first.clone(),
            only_second.clone(),
        ],
    )
    .await;

    // The first mirror creates the ACLs that both select.
    let of_first = "[mirror.acls]\ninclude = ['TOPIC;revoked', 'TOPIC;shared|only-first']";
    let file = config(
        &source.direct_bootstrap(),
        &destination.direct_bootstrap(),
        &[&first],
        of_first,
    );
    let mut daemon = Daemon::start(&file);
    wait_rules(
        destination,
        &[shared.clone(), revoked.clone(), only_first.clone()],
    )
    .await;
    let second_mirror = another_mirror("second", &source.direct_bootstrap(), &[&second]);
    reconfigure(&daemon, |file| {
        format!(
            "{file}{second_mirror}[mirror.acls]\ninclude = ['TOPIC;revoked|shared|only-second']"
        )
    });
    wait_rules(
        destination,
        &[
            shared.clone(),
            revoked.clone(),
            only_first,
            only_second.clone(),
        ],
    )
    .await;

    reconfigure(&daemon, |file| {
        file.set_list("mirror.acls.include", &["TOPIC;revoked"])
    });
    wait_rules(
        destination,
        &[shared.clone(), revoked.clone(), only_second.clone()],
    )
    .await;
    wait_rounds(&mut daemon, "acls", 4).await;
    let removed = daemon
        .metric_sum("truemirror_acls_removed_total", &[])
        .await;
    assert_eq!(removed, 1.0);

    // Both mirrors drop one of these ACLs at the same time. The other ACL is dropped by the second
    // mirror, which did not create it.
    delete(source, Some(&revoked)).await;
    delete(source, Some(&shared)).await;
    wait_rules(destination, &[only_second]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exactly_the_selected_acls_are_copied_unchanged() {
    let lent = guarded_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let on_t = [
        rule((TOPIC, "t", LITERAL), "u1", "*", ALL, ALLOW),
        rule((TOPIC, "t", LITERAL), "u4", "10.1.2.3", WRITE, DENY),
    ];
    let more = [
        rule((TOPIC, "pay-", PREFIXED), "u2", "*", READ, ALLOW),
        rule((TOPIC, "*", LITERAL), "u3", "*", READ, ALLOW),
        rule((GROUP, "g", LITERAL), "u1", "*", READ, ALLOW),
    ];
    let other = rule((TOPIC, "other", LITERAL), "u5", "*", WRITE, ALLOW);
    create(source, &[&on_t[..], &more[..], &[other]].concat()).await;
    let own = read("t", "destination");
    create(destination, std::slice::from_ref(&own)).await;
    let include = r#""TOPIC;t", "TOPIC;pay.*;READ;ALLOW;User:u2", 'TOPIC;\*', "GROUP;g""#;
    let (mut daemon, _) = mirrored(source, destination, include, &[]).await;
    let meant = [&on_t[..], &more[..], std::slice::from_ref(&own)].concat();
    wait_rules(destination, &meant).await;
    // The daemon removes an ACL only after a second check.
    wait_rounds(&mut daemon, "acls", 3).await;
    assert_eq!(all(destination).await, meant.into_iter().collect());
    let (code, printed) = check(&daemon.config_file(), &["--json"]).await;
    assert_eq!(code, Some(0), "{printed}");
    for row in [
        "source: 5 of 6 ACLs match",
        "destination: truemirror can change ACLs",
    ] {
        assert!(printed.contains(row), "{row} in {printed}");
    }
    // If a broker shows a new ACL late, it is created a second time.
    let copied = daemon.metric_sum("truemirror_acls_copied_total", &[]);
    assert!(copied.await >= 5.0);
    assert_quiet(&daemon);

    // After a reload, the ACLs that are no longer selected are removed.
    reconfigure(&daemon, |file| {
        file.set_list("mirror.acls.include", &["TOPIC;t"])
    });
    let text = std::fs::read_to_string(daemon.config_file()).unwrap();
    // With an empty selection, all ACLs are left alone.
    let none = text.set_list("mirror.acls.include", &[]);
    for (text, count) in [(text, more.len()), (none, 0)] {
        let mut removed = planned(&text).await;
        removed.retain(|row| row["what"] == "acl" && row["action"] == "remove");
        assert_eq!(removed.len(), count, "{removed:#?}");
    }
    signal(daemon.pid().unwrap(), "HUP");
    wait_rules(
        destination,
        &[&on_t[..], std::slice::from_ref(&own)].concat(),
    )
    .await;
    wait_rounds(&mut daemon, "acls", 3).await;
    assert_eq!(all(destination).await.len(), 3);

    // u3 has lost its permission for all topics. The next periodic check reports that.
    let mut warnings = daemon.warnings();
    warnings.retain(|line| line.contains("ACL") && !line.contains("User:u3 would be denied"));
    assert!(warnings.is_empty(), "{warnings:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn synced_acls_are_deleted_with_the_sources_but_the_destinations_own_are_kept() {
    let lent = guarded_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let [one, two, three] = ["one", "two", "three"].map(|topic| read(topic, "u"));
    // The destination already has one of the source's ACLs.
    let both = read("both", "u");
    let own = read("own", "admin");
    create(
        source,
        &[one.clone(), two.clone(), three.clone(), both.clone()],
    )
    .await;
    create(destination, std::slice::from_ref(&both)).await;
    let (mut daemon, topic) = mirrored(source, destination, "'*;*;*;*;User:u'", &VERBOSE).await;
    wait_rules(
        destination,
        &[one.clone(), two.clone(), three.clone(), both.clone()],
    )
    .await;
    create(destination, std::slice::from_ref(&own)).await;
    for gone in [&one, &both] {
        delete(source, Some(gone)).await;
    }
    wait_rules(
        destination,
        &[two.clone(), three.clone(), both.clone(), own.clone()],
    )
    .await;
    // The state topic records which ACLs the daemon created.
    daemon.kill();
    delete(source, Some(&two)).await;
    daemon.start_again();
    let left = [three.clone(), both.clone(), own.clone()];
    wait_rules(destination, &left).await;
    wait_rounds(&mut daemon, "acls", 3).await;
    assert_eq!(all(destination).await, left.iter().cloned().collect());
    // The daemon copies an ACL again after its removal at the destination.
    let copied = "truemirror_acls_copied_total";
    assert_eq!(daemon.metric_sum(copied, &[]).await, 0.0);
    delete(destination, Some(&three)).await;
    eventually!(
        "it is copied again",
        [count = daemon.metric_sum(copied, &[]).await],
        count >= 1.0
    );
    wait_rules(destination, &left).await;
    // After a failover the destination's clients depend on these ACLs, so they stay, even if the
    // mirror is deleted.
    done(&mut daemon, &["stop", "--mirror", "test", "--all", "--yes"]).await;
    wait_in(&mut daemon, &topic, 0, "STOPPED").await;
    delete(source, None).await;
    wait_logged_rounds(&daemon, "ACLs stay as they are").await;
    delete_when_restored(&mut daemon).await;
    eventually!(
        "the log says that the copied ACL stays",
        [said = daemon.log_lines_with(&["INFO", "synced ACLs remain", "acls=1"])],
        said.len() == 1
    );
    assert_eq!(all(destination).await, left.iter().cloned().collect());
    assert_quiet(&daemon);
}

#[tokio::test(flavor = "multi_thread")]
async fn acls_and_quotas_are_synced_only_for_the_selected_topics() {
    const RATE: &str = "producer_byte_rate";
    let lent = guarded_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let [topic, shop, payroll] = ["orders", "shop", "payroll"].map(unique);
    source.create_topic(&topic, 1, 1, &[]).await;
    destination.create_topic(&payroll, 1, 1, &[]).await;

    let on_group = |user: &str| rule((GROUP, user, LITERAL), user, "*", READ, ALLOW);
    let of_shop = [read(&topic, &shop), on_group(&shop)];
    let of_payroll = [read(&payroll, &payroll), on_group(&payroll)];
    create(
        source,
        &[&of_shop[..], &of_payroll, &[read("*", "audit")]].concat(),
    )
    .await;
    for user in [&payroll, &shop] {
        set_quota(source, ("user", user), RATE, Some(1e9)).await;
    }

    let settings = "[mirror.acls]\ninclude = ['TOPIC', 'GROUP']\n[mirror.quotas]\nsync = true\n";
    let from = source.direct_bootstrap();
    let to = destination.direct_bootstrap();
    let daemon = Daemon::start(&config(&from, &to, &[&topic], settings));

    let wanted = [&of_shop[..], &[read(&topic, "audit")]].concat();
    wait_rules(destination, &wanted).await;
    wait_quotas(destination, ("user", &shop), &[(RATE, 1e9)]).await;
    wait_quotas(destination, ("user", &payroll), &[]).await;
    daemon.wait_logged(&["INFO", "ACL created", "audit"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_authorizer_is_logged_once_and_does_not_block_mirroring() {
    let (source, destination) = shared_pair().await;
    let (mut daemon, topic) = mirrored(source, destination, "\"*\"", &VERBOSE).await;
    wait_logged_rounds(&daemon, "no authorizer").await;
    let said = daemon.log_lines_with(&["INFO", "has no authorizer", "side=source"]);
    assert_eq!(said.len(), 1, "{said:#?}");
    assert_quiet(&daemon);
    let (_, printed) = check(&daemon.config_file(), &["--json"]).await;
    assert!(
        printed.contains("source: the cluster has no authorizer"),
        "{printed}"
    );
    let failures = daemon.metric_sum("truemirror_sync_failures_total", &[("task", "acls")]);
    assert!(failures.await < 3.0, "a look is not a failure");
    let status = daemon.status().await.unwrap();
    let jobs = status["mirrors"][0]["jobs"].to_string();
    assert!(jobs.starts_with('[') && !jobs.contains("acls"), "{jobs}");
    produce(source, &topic, 0, &records(2, 100)).await;
    arrives(source, destination, &[&topic]).await;
}
