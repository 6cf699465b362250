//! The part of `truemirror check` that verifies that a diverged topic could be repaired as
//! `on_divergence` specifies. This needs permissions and broker settings to recreate the topic, and
//! to first save the records that exist only on the destination to a rescue topic. The logs
//! themselves are not compared here.

use std::sync::Arc;

use truemirror_domain::access::authorizer::Decision;
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::seen::Unread;
use truemirror_domain::side::Side;
use truemirror_domain::topics::rescue::{rescue_prefix, rescue_topic};
use truemirror_kafka::admin::broker_settings::broker_settings;
use truemirror_kafka::cluster::grants::{Kind, with_flag};
use truemirror_kafka::cluster::tools::PREFIXED;
use truemirror_kafka::network::connection::Connection;
use truemirror_removal::may_create;

use super::grants::{Resource, When, required};
use super::permissions::{CREATE, Operation, operation_names};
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

    let mut outcome = Ok(());
    if policy.on_divergence == OnDivergence::Recreate {
        check_deletion(clusters, report).await;
        outcome = check_recreation(&connection, clusters, planned, report).await;
    }
    if policy.on_divergence != OnDivergence::Fail && policy.rescue {
        outcome = outcome.and(check_rescue_topics(&connection, clusters, planned, report).await);
    }
    if let Err(cause) = outcome {
        report.warn(
            WHAT,
            &clusters.mirror.name,
            cause.to_string(),
            "check again",
        );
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
) -> Result<(), Unread> {
    let destination = clusters.destination;
    let existing: Vec<_> = planned
        .keys()
        .filter(|name| destination.listing.topics.contains_key(*name))
        .cloned()
        .collect();
    let lacking = topics_without_permissions(connection, clusters, &existing, &[CREATE]).await?;
    if lacking.is_empty() {
        return Ok(());
    }

    let found = format!(
        "Create is missing for {}: truemirror could not recreate a diverged topic",
        some(&lacking)
    );
    let tools = &destination.tools;
    let remedy = Remedy::grant(tools, &[CREATE.name], &with_flag("--topic", &lacking));
    report.fail(WHAT, &clusters.mirror.name, found, remedy);
    Ok(())
}

async fn check_rescue_topics(
    connection: &Connection,
    clusters: &MirrorClusters<'_>,
    planned: &MirrorTopics,
    report: &mut CheckReport,
) -> Result<(), Unread> {
    let needed = required(When::Rescue, Resource::RescueTopics, Side::Destination);
    let examples: Vec<_> = planned.keys().map(|name| rescue_topic(name, 0)).collect();
    let lacking = topics_without_permissions(connection, clusters, &examples, &needed).await?;
    let prefixes: Vec<String> = planned
        .keys()
        .zip(&examples)
        .filter(|(_, example)| lacking.contains(example))
        .map(|(topic, _)| rescue_prefix(topic))
        .collect();
    if prefixes.is_empty() {
        return Ok(());
    }

    let found = format!(
        "a permission is missing for the rescue topics {}: a topic with records that exist only on \
         {} would stay FAILED",
        some(&prefixes),
        clusters.destination.name()
    );
    let resources = [with_flag("--topic", &prefixes), PREFIXED.to_vec()].concat();
    let tools = &clusters.destination.tools;
    let remedy = Remedy::grant(tools, &operation_names(&needed), &resources);
    report.warn(WHAT, &clusters.mirror.name, found, remedy);
    Ok(())
}

/// The topics on which the destination denies one of `operations`.
async fn topics_without_permissions(
    connection: &Connection,
    clusters: &MirrorClusters<'_>,
    topics: &[Arc<str>],
    operations: &[Operation],
) -> Result<Vec<Arc<str>>, Unread> {
    let destination = clusters.destination;
    let answers = destination.permissions.on(Kind::Topic, topics).await?;

    let mut lacking = Vec::new();
    for (name, authorized) in topics.iter().zip(answers) {
        let lacks = match authorized.with(Decision::Denied, operations).as_slice() {
            [] => false,
            // Create on the cluster is also enough, but a topic's operations do not show it.
            [CREATE] => may_create(connection, name, destination.time_limit).await != Ok(true),
            _ => true,
        };
        if lacks {
            lacking.push(Arc::clone(name));
        }
    }
    Ok(lacking)
}
