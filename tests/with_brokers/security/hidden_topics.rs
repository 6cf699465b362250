//! Tests selected topics that the source's authorizer hides from truemirror. They must be reported,
//! and must not be mistaken for absent or deleted topics.

use serde_json::Value;

use super::acls::{
    ALL, ALLOW, CLUSTER, DENY, GROUP, LITERAL, PREFIXED, Rule, TOPIC, TRANSACTIONAL_ID, create,
    guarded_pair, rule,
};
use crate::support::daemon::{Daemon, config};
use crate::support::kafka::unique;
use crate::support::operate::{check, operate, refused, text};
use crate::support::poll_until;
use crate::support::security::{PASSWORD, secret_file};
use crate::support::settings::Settings;
use crate::support::status::wait_mirrored;

fn for_mirror(resource: (i8, &str, i8), permission: i8) -> Rule {
    rule(resource, "mirror", "*", ALL, permission)
}

/// Waits until `status` has exactly these findings about unlisted topics, each as its code and its
/// topics.
async fn wait_findings(daemon: &mut Daemon, wanted: &[String]) {
    poll_until("status has the findings", async || {
        let printed = text(&operate(daemon, &["status", "--json"]).await.stdout);
        let status: Value = serde_json::from_str(&printed).map_err(|_| printed.clone())?;
        let findings = status["mirrors"][0]["findings"].as_array();

        let mut found = Vec::new();
        for finding in findings.ok_or_else(|| printed.clone())? {
            let code = finding["code"].as_str().unwrap();
            let is_of_pattern = finding["text"]
                .as_str()
                .unwrap()
                .contains("are hidden from truemirror");
            if code.contains("topic-") || is_of_pattern {
                found.push(format!("{code} {}", finding["topics"]));
            }
        }
        (found == wanted).then_some(()).ok_or(printed)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_hidden_by_acls_block_a_switch_and_partly_hidden_patterns_are_reported() {
    // Only the second cluster of this pair requires authentication.
    let lent = guarded_pair().await;
    let (source, destination) = (lent.destination, lent.source);
    let [seen, named, stem] = ["seen", "named", "pattern"].map(unique);
    source.create_topic(&seen, 1, 1, &[]).await;
    let permissions = [
        (CLUSTER, "kafka-cluster", LITERAL),
        (GROUP, "*", LITERAL),
        (TRANSACTIONAL_ID, "*", LITERAL),
        (TOPIC, "__", PREFIXED),
        (TOPIC, &seen, LITERAL),
    ];
    create(source, &permissions.map(|right| for_mirror(right, ALLOW))).await;

    let directory = tempfile::tempdir().unwrap();
    let login = format!(
        "[mirror.source.security]\nprotocol = 'SASL_PLAINTEXT'\nsasl_mechanism = 'PLAIN'\n\
         username = 'mirror'\npassword_file = {:?}",
        secret_file(directory.path(), PASSWORD)
    );
    let file = config(
        &source.bootstrap(),
        &destination.direct_bootstrap(),
        &[&seen, &named, &format!("{stem}-.*")],
        &login,
    );
    let file = file.set("mirror.topics.prefix", "eu.");
    let mut daemon = Daemon::start(&file);
    wait_mirrored(&mut daemon, &format!("eu.{seen}"), 0).await;

    let about = |code: &str, topic: &str| format!("{code} [\"eu.{topic}\"]");
    let not_checked = "not-checked []".to_owned();
    let findings = [about("topic-hidden", &named), not_checked.clone()];
    wait_findings(&mut daemon, &findings).await;
    let grant = format!("--operation DescribeConfigs --topic {named}");
    refused(&mut daemon, &["switch", "--all", "--yes"], &grant).await;
    let (code, printed) = check(&daemon.config_file(), &[]).await;
    assert!(
        code == Some(1) && printed.contains("truemirror is not authorized to access"),
        "{printed}"
    );

    let permissions = [(TOPIC, named.as_str(), LITERAL), (TOPIC, &stem, PREFIXED)];
    create(source, &permissions.map(|right| for_mirror(right, ALLOW))).await;
    wait_findings(&mut daemon, &[about("topic-absent", &named)]).await;

    // The mirrored topic must not be mistaken for a deleted one, and a deny ACL within the pattern
    // hides names.
    let secret = format!("{stem}-secret");
    let denials = [(TOPIC, seen.as_str(), LITERAL), (TOPIC, &secret, PREFIXED)];
    create(source, &denials.map(|right| for_mirror(right, DENY))).await;
    let findings = [
        about("topic-hidden", &seen),
        about("topic-absent", &named),
        not_checked,
    ];
    wait_findings(&mut daemon, &findings).await;
}
