//! The part of `truemirror check` that covers the write fence. The mirror must be able to create
//! the fence on its destination. It must also be able to take charge of a fence that a switch
//! created there, when that cluster was still the active one. No ACL is changed.

use std::sync::Arc;

use super::grants::{When, uses_acls};
use super::missing_permissions::on_cluster;
use super::report::{CheckReport, some};
use crate::survey::MirrorClusters;
use crate::survey::topics::MirrorTopics;

const CHECK: &str = "write fence";

pub(super) async fn check(
    clusters: &MirrorClusters<'_>,
    planned: &MirrorTopics,
    report: &mut CheckReport,
) {
    let destination = clusters.destination;
    let mirror = clusters.mirror;
    if mirror.policy.fence_standby && uses_acls(destination).await {
        match on_cluster(destination, When::Acls).await {
            Ok(None) => {}
            Ok(Some(missing)) => {
                let found = format!(
                    "{} on the cluster is missing, so truemirror cannot keep producers from \
                     writing to {}",
                    missing.operations,
                    destination.name()
                );
                let remedy = missing.grant.or("set mirror.policy.fence_standby = false");
                report.fail(CHECK, &mirror.name, found, remedy);
            }
            Err(error) => report.warn(CHECK, &mirror.name, error.found, error.remedy),
        }
    }

    check_hand_over(clusters, planned, report).await;
}

/// If a switch has left a write fence on any of the topics, checks that truemirror may change its
/// ACLs.
async fn check_hand_over(
    clusters: &MirrorClusters<'_>,
    planned: &MirrorTopics,
    report: &mut CheckReport,
) {
    let fenced: Vec<&Arc<str>> = planned
        .iter()
        .filter(|(_, topic)| topic.has_write_fence)
        .map(|(name, _)| name)
        .collect();
    if fenced.is_empty() {
        return;
    }

    let mirror = &clusters.mirror.name;
    let destination = clusters.destination;
    let found = format!(
        "because of the write fence on {}, truemirror cannot check its Write permission on {}",
        destination.name(),
        some(&fenced)
    );

    match on_cluster(destination, When::Acls).await {
        Ok(Some(missing)) => report.fail(
            CHECK,
            mirror,
            format!(
                "{found}; taking over the fence requires {} on the cluster, which is missing",
                missing.operations
            ),
            missing.grant,
        ),
        Ok(None) => report.ok(
            CHECK,
            mirror,
            format!("{found}; truemirror run takes over the fence"),
        ),
        Err(error) => report.refused(CHECK, mirror, destination, error),
    }
}
