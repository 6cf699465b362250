//! The part of `truemirror check` that covers `shared_address`, where clients use a single
//! bootstrap address for both clusters and follow a switch or failover without a restart. It checks
//! the settings, ACL support, permissions and replicas that this needs, and changes nothing.

use std::sync::Arc;

use truemirror_kafka::admin::replication::replication_factor_of;

use super::grants::When;
use super::missing_permissions::on_cluster;
use super::report::{CheckReport, some};
use crate::survey::topics::{MirrorTopics, TopicPlan};
use crate::survey::{MirrorClusters, Remedy};

const CHECK: &str = "shared address";

/// A missing requirement, and what to do about it.
struct UnmetRequirement {
    found: String,
    remedy: Remedy,
}

impl UnmetRequirement {
    fn new(found: impl Into<String>, remedy: impl Into<Remedy>) -> Self {
        Self {
            found: found.into(),
            remedy: remedy.into(),
        }
    }
}

pub(super) async fn check(
    clusters: &MirrorClusters<'_>,
    planned: &MirrorTopics,
    report: &mut CheckReport,
) {
    let mirror = clusters.mirror;
    if !mirror.policy.shared_address {
        return;
    }

    let mut unmet = unmet_settings(clusters);
    unmet.extend(unmet_fence_support(clusters).await);
    unmet.extend(unmet_permissions(clusters).await);
    unmet.extend(unmet_replicas(clusters, planned));

    if unmet.is_empty() {
        let destination = clusters.destination.name();
        let found = format!("clients can follow a move to {destination}");
        report.ok(CHECK, &mirror.name, found);
    }
    for requirement in unmet {
        report.warn(CHECK, &mirror.name, requirement.found, requirement.remedy);
    }
}

fn unmet_settings(clusters: &MirrorClusters<'_>) -> Vec<UnmetRequirement> {
    let mut unmet = Vec::new();
    if !clusters.config.names_both_clusters(clusters.mirror) {
        unmet.push(UnmetRequirement::new(
            "a cluster has no name, so /api/v1/active cannot name the active cluster",
            "set destination.name and mirror.source.name, with the same names at both sites",
        ));
    }
    if !clusters.mirror.policy.fence_standby {
        unmet.push(UnmetRequirement::new(
            "mirror.policy.fence_standby is false, so producers may stay on the standby",
            "remove that key",
        ));
    }
    unmet
}

async fn unmet_fence_support(clusters: &MirrorClusters<'_>) -> Option<UnmetRequirement> {
    let destination = clusters.destination.name();
    let effect = "so running clients stay there when it becomes the standby";
    let restart = "restart all clients after each switch";

    if clusters.destination.tools.has_iam() {
        let found = format!("ACLs do not apply to the IAM clients of {destination}, {effect}");
        return Some(UnmetRequirement::new(found, restart));
    }
    match clusters.destination.acls().await {
        Ok(Some(_)) => None,
        Ok(None) => Some(UnmetRequirement::new(
            format!("{destination} has no authorizer, {effect}"),
            format!("set authorizer.class.name on its brokers, or {restart}"),
        )),
        Err(error) => Some(UnmetRequirement::new(
            format!("truemirror cannot fence {destination}: {}", error.found),
            error.remedy,
        )),
    }
}

async fn unmet_permissions(clusters: &MirrorClusters<'_>) -> Vec<UnmetRequirement> {
    let mut unmet = Vec::new();
    for (connected, work) in [
        (clusters.source, "compare the producer IDs"),
        (
            clusters.destination,
            "fence consumers or raise leader epochs",
        ),
    ] {
        match on_cluster(connected, When::SameNames).await {
            Ok(None) => {}
            Ok(Some(missing)) => {
                let found = format!(
                    "{} on the cluster is missing on {}, so truemirror may be unable to {work}",
                    missing.operations,
                    connected.name()
                );
                unmet.push(UnmetRequirement::new(found, missing.grant));
            }
            Err(error) => unmet.push(UnmetRequirement::new(error.found, error.remedy)),
        }
    }
    unmet
}

/// Reports topics with a single replica. A failover raises the leader epochs so that running
/// consumers can continue, and does that through leader elections, which need a second replica.
fn unmet_replicas(
    clusters: &MirrorClusters<'_>,
    planned: &MirrorTopics,
) -> Option<UnmetRequirement> {
    let destination = clusters.destination;
    let factor_of = |name: &Arc<str>, plan: &TopicPlan| match plan {
        TopicPlan::Create {
            creation,
            creatable,
            ..
        } => creatable
            .replication_factor
            .or(Some(creation.replication_factor)),
        _ => destination
            .listing
            .topics
            .get(name)
            .map(replication_factor_of),
    };

    let unreplicated = planned
        .iter()
        .filter(|(name, topic)| factor_of(name, &topic.plan) == Some(1));
    let names = Vec::from_iter(unreplicated.map(|(name, _)| name));

    (!names.is_empty()).then(|| {
        let found = format!(
            "{} has one replica of {}, so a failover cannot raise the leader epochs, and running \
             consumers may skip records",
            destination.name(),
            some(&names)
        );
        UnmetRequirement::new(
            found,
            "add a replica, or restart the consumers after a failover",
        )
    })
}
