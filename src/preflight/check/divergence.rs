//! The part of `truemirror check` that verifies that a diverged topic could be recreated, which
//! needs permissions and broker settings. The logs themselves are not compared here.

use std::sync::Arc;

use truemirror_domain::access::authorizer::Decision;
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::seen::Unread;
use truemirror_kafka::admin::broker_settings::broker_settings;
use truemirror_kafka::cluster::grants::{Kind, with_flag};
use truemirror_kafka::network::connection::Connection;
use truemirror_removal::may_create;

use super::permissions::CREATE;
use super::report::CheckResult::Fail;
use super::report::{CheckReport, some};
use crate::survey::MirrorClusters;
use crate::survey::topics::MirrorTopics;

const WHAT: &str = "on_divergence";

pub(super) async fn check(
    clusters: &MirrorClusters<'_>,
    planned: &MirrorTopics,
    report: &mut CheckReport,
) {
    if clusters.mirror.policy.on_divergence != OnDivergence::Recreate {
        return;
    }
    // The destination's connectivity checks already report why no broker responds.
    let Ok(connection) = clusters.destination.controller().await else {
        return;
    };

    check_deletion(clusters, report).await;
    if let Err(cause) = check_recreation(&connection, clusters, planned, report).await {
        report.warn(WHAT, cause.to_string(), "check again");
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
        report.fail(WHAT, found, remedy);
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
    let lacking = uncreatable_topics(connection, clusters, &existing).await?;
    if lacking.is_empty() {
        return Ok(());
    }

    let found = format!(
        "Create is missing for {}: truemirror could not recreate a diverged topic",
        some(&lacking)
    );
    let finding = destination.denied(found, &[CREATE.name], &with_flag("--topic", &lacking));
    report.add(WHAT, Fail, finding);
    Ok(())
}

/// The topics that truemirror may not create on the destination.
async fn uncreatable_topics(
    connection: &Connection,
    clusters: &MirrorClusters<'_>,
    topics: &[Arc<str>],
) -> Result<Vec<Arc<str>>, Unread> {
    let destination = clusters.destination;
    let answers = destination.permissions.on(Kind::Topic, topics).await?;

    let mut lacking = Vec::new();
    for (name, authorized) in topics.iter().zip(answers) {
        // Create on the cluster is also enough, but a topic's operations do not show it.
        if !authorized.with(Decision::Denied, &[CREATE]).is_empty()
            && may_create(connection, name, destination.time_limit).await != Ok(true)
        {
            lacking.push(Arc::clone(name));
        }
    }
    Ok(lacking)
}
