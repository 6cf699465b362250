//! The part of `truemirror check` that verifies that a diverged topic could be repaired as
//! `on_divergence` specifies. This needs permissions and broker settings to recreate the topic, and
//! to first save the records that exist only on the destination to a separate *rescue topic*. The
//! logs themselves are not compared here.

use std::sync::Arc;

use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::topics::rescue::{rescue_prefix, rescue_topic};
use truemirror_kafka::admin::broker_settings::broker_settings;
use truemirror_kafka::cluster::tools::PREFIXED;
use truemirror_kafka::network::connection::Connection;
use truemirror_removal::may_create;

use super::permissions::{CREATE, Operation, READ, WRITE, allowed, missing};
use super::report::{CheckReport, some};
use crate::survey::topics::MirrorTopics;
use crate::survey::{MirrorClusters, Remedy};

const WHAT: &str = "on_divergence";

pub(super) async fn check(
    clusters: &MirrorClusters<'_>,
    planned: &MirrorTopics,
    report: &mut CheckReport,
) {
    let policy = &clusters.mirror.policy;
    // The destination's connectivity checks already report why no broker responds.
    let Ok(connection) = clusters.destination.controller().await else {
        return;
    };

    if policy.on_divergence == OnDivergence::Recreate {
        check_deletion(clusters, report).await;
        check_recreation(&connection, clusters, planned, report).await;
    }
    if policy.on_divergence != OnDivergence::Fail && policy.rescue {
        check_rescue_topics(&connection, clusters, planned, report).await;
    }
}

/// Fails if topic deletion is disabled. Unreadable broker configs are reported by another check.
async fn check_deletion(clusters: &MirrorClusters<'_>, report: &mut CheckReport) {
    let settings = broker_settings(&clusters.destination.cluster)
        .await
        .unwrap_or_default();
    let setting = settings.get("delete.topic.enable");
    if setting.is_some_and(|setting| setting.value.as_deref() == Some("false")) {
        let found = format!(
            "{} has delete.topic.enable=false, so truemirror could not recreate a diverged topic",
            clusters.destination.name()
        );
        let remedy =
            "set it to true, or set mirror.policy.on_divergence to \"truncate\" or \"fail\"";
        report.fail(WHAT, &clusters.mirror.name, found, remedy);
    }
}

async fn check_recreation(
    connection: &Connection,
    clusters: &MirrorClusters<'_>,
    planned: &MirrorTopics,
    report: &mut CheckReport,
) {
    let destination = clusters.destination;
    let existing: Vec<_> = planned
        .keys()
        .filter(|name| destination.listing.topics.contains_key(*name))
        .cloned()
        .collect();
    let lacking = topics_without_permissions(connection, clusters, &existing, &[]).await;
    if lacking.is_empty() {
        return;
    }

    let found = format!(
        "Create is missing for {}: truemirror could not recreate a diverged topic",
        some(&lacking)
    );
    let tools = &destination.tools;
    let remedy = Remedy::with_grant(tools, tools.grant_each(&["Create"], "--topic", &lacking));
    report.fail(WHAT, &clusters.mirror.name, found, remedy);
}

async fn check_rescue_topics(
    connection: &Connection,
    clusters: &MirrorClusters<'_>,
    planned: &MirrorTopics,
    report: &mut CheckReport,
) {
    let examples: Vec<_> = planned.keys().map(|name| rescue_topic(name, 0)).collect();
    let lacking = topics_without_permissions(connection, clusters, &examples, &[WRITE, READ]).await;
    let prefixes: Vec<String> = planned
        .keys()
        .zip(&examples)
        .filter(|(_, example)| lacking.contains(example))
        .map(|(topic, _)| rescue_prefix(topic))
        .collect();
    if prefixes.is_empty() {
        return;
    }

    let found = format!(
        "a permission is missing for the rescue topics {}: a topic with records that exist only on \
         {} would stay FAILED",
        some(&prefixes),
        clusters.destination.name()
    );
    let topics = prefixes
        .iter()
        .flat_map(|prefix| ["--topic", prefix.as_str()]);
    let resources: Vec<&str> = topics.chain(PREFIXED).collect();
    let operations = ["Create", "Write", "Read"];
    let remedy = Remedy::grant(&clusters.destination.tools, &operations, &resources);
    report.warn(WHAT, &clusters.mirror.name, found, remedy);
}

/// The topics that truemirror may not create, or on which it lacks one of `operations`.
async fn topics_without_permissions(
    connection: &Connection,
    clusters: &MirrorClusters<'_>,
    topics: &[Arc<str>],
    operations: &[Operation],
) -> Vec<Arc<str>> {
    let timeout = clusters.destination.time_limit;
    let permissions = allowed(connection, topics, timeout).await;

    let mut lacking = Vec::new();
    for (name, bits) in permissions.unwrap_or_default() {
        // Create on the cluster is also enough, but a topic's authorized operations do not show it.
        let lacks = !missing(bits, operations).is_empty()
            || (!missing(bits, &[CREATE]).is_empty()
                && may_create(connection, &name, timeout).await == Ok(false));
        if lacks {
            lacking.push(name);
        }
    }
    lacking
}
