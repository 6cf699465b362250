//! Checks the rights that `on_divergence` needs once an existing topic differs from its source.
//! Must not compare logs.

use std::sync::Arc;

use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::topics::rescue::{rescue_prefix, rescue_topic};
use truemirror_kafka::cluster::tools::PREFIXED;
use truemirror_kafka::network::connection::Connection;
use truemirror_removal::may_create;

use super::permissions::{CREATE, READ, WRITE, allowed, missing};
use super::report::{CheckReport, some};
use crate::survey::Pair;
use crate::survey::topics::MirrorTopics;

const WHAT: &str = "on_divergence";

pub(super) async fn check(pair: &Pair<'_>, planned: &MirrorTopics, report: &mut CheckReport) {
    let policy = &pair.mirror.policy;
    let destination = pair.destination;
    // The rows of the destination say why no broker responds.
    let Ok(connection) = destination.controller().await else {
        return;
    };
    let label = pair.mirror.name.as_str();
    let tools = &destination.tools;
    if policy.on_divergence == OnDivergence::Recreate {
        let existing = planned
            .keys()
            .filter(|name| destination.metadata.topics.contains_key(*name));
        let existing: Vec<_> = existing.cloned().collect();
        let lacking = lacking(&connection, pair, &existing, false).await;
        if !lacking.is_empty() {
            let found = format!(
                "Create is missing for {}: truemirror could not recreate a topic that differs",
                some(&lacking)
            );
            let remedy = tools.grant_each(&["Create"], "--topic", &lacking);
            report.fail(WHAT, label, found, remedy);
        }
    }
    if policy.on_divergence != OnDivergence::Fail && policy.rescue {
        let names: Vec<_> = planned.keys().map(|name| rescue_topic(name, 0)).collect();
        let lacking = lacking(&connection, pair, &names, true).await;
        let topics = planned
            .keys()
            .zip(&names)
            .filter(|(_, name)| lacking.contains(name));
        let prefixes: Vec<String> = topics.map(|(topic, _)| rescue_prefix(topic)).collect();
        if !prefixes.is_empty() {
            let found = format!(
                "a right is missing for the rescue topics {}: a topic with records that only the \
                 destination has would stay FAILED",
                some(&prefixes)
            );
            let topics = prefixes
                .iter()
                .flat_map(|prefix| ["--topic", prefix.as_str()]);
            let resources: Vec<&str> = topics.chain(PREFIXED).collect();
            let remedy = tools.grant(&["Create", "Write", "Read"], &resources);
            report.warn(WHAT, label, found, remedy);
        }
    }
}

/// The topics that truemirror may not create, or, if it `uses` them, not write and read.
async fn lacking(
    connection: &Connection,
    pair: &Pair<'_>,
    topics: &[Arc<str>],
    uses: bool,
) -> Vec<Arc<str>> {
    let timeout = pair.destination.timeout;
    let mut lacking = Vec::new();
    for (name, bits) in allowed(connection, topics, timeout)
        .await
        .unwrap_or_default()
    {
        // Create on the cluster is enough, and the operations of a topic do not show it.
        let lacks = (uses && !missing(bits, &[WRITE, READ]).is_empty())
            || (!missing(bits, &[CREATE]).is_empty()
                && may_create(connection, &name, timeout).await == Ok(false));
        if lacks {
            lacking.push(name);
        }
    }
    lacking
}
