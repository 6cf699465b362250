//! Checks that a mirror can take over the write fence that a switch has left at its destination.
//! Must not change an ACL.

use std::sync::Arc;

use super::permissions::{ALTER, lacks};
use super::report::{CheckReport, some};
use crate::survey::topics::MirrorTopics;
use crate::survey::{MirrorClusters, Remedy};

const CHECK: &str = "write fence";

/// Adds a row if a topic has a fence.
pub(super) async fn check(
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

    match destination.rights().await {
        Ok(rights) if lacks(rights, ALTER) => report.fail(
            CHECK,
            mirror,
            format!(
                "{found}; taking over the fence requires Alter on the cluster, which is missing"
            ),
            Remedy::grant(&destination.tools, &["Alter"], &["--cluster"]),
        ),
        Ok(_) => report.ok(
            CHECK,
            mirror,
            format!("{found}; truemirror run takes over the fence"),
        ),
        Err(error) => report.refused(CHECK, mirror, destination, error),
    }
}
