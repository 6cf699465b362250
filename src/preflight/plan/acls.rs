//! The part of `truemirror plan` that lists the ACLs that `run` would create or remove on the
//! destination. `domain::job_steps` chooses them.

use truemirror_coordinator::Pairing;
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::side::BySide;
use truemirror_kafka::admin::default_access::DefaultAccess;

use super::rows::{Action, Row};
use crate::survey::acls::{AclPlan, plan_acls};
use crate::survey::{Connected, MirrorClusters};

const WHAT: &str = "acl";

/// One row for each ACL to create or remove.
pub(super) async fn rows(clusters: &MirrorClusters<'_>, pairing: Option<&Pairing>) -> Vec<Row> {
    let (source, destination) = tokio::join!(clusters.source.acls(), clusters.destination.acls());
    let without_authorizer = |cluster: &Connected| {
        let remark = format!("{} has no authorizer", cluster.name());
        vec![clusters.note(WHAT, Action::Leave, remark)]
    };
    let rules = match (source, destination) {
        (Ok(Some(source)), Ok(Some(destination))) => BySide {
            source,
            destination,
        },
        // Nobody has asked for a sync, so there is nothing to explain.
        _ if clusters.mirror.acls.filter.is_empty() => return Vec::new(),
        (Ok(None), _) => return without_authorizer(clusters.source),
        (_, Ok(None)) => return without_authorizer(clusters.destination),
        (Err(error), _) | (_, Err(error)) => return vec![clusters.unknown(WHAT, &error)],
    };

    let AclPlan {
        changes,
        left,
        first,
    } = plan_acls(clusters, pairing, &rules).await;
    let open_first = first.filter(|first| first.access == DefaultAccess::Open);
    let held_back = open_first.map(|first| first.rules).unwrap_or_default();

    let row = |action| move |rule: &AclRule| clusters.row(WHAT, rule.to_string(), action);
    let created = changes
        .create
        .difference(&held_back)
        .map(row(Action::Create));
    let removed = changes.remove.iter().map(row(Action::Remove));
    let held_back = held_back.iter().map(row(Action::Leave)).map(|row| {
        row.remark("held back, because it would lock out other clients: see truemirror check")
    });
    let left = left.iter().map(row(Action::Leave)).map(|row| {
        row.remark(
            "no longer synced, because it also or only concerns topics that are not mirrored",
        )
    });
    created
        .chain(held_back)
        .chain(removed)
        .chain(left)
        .collect()
}
