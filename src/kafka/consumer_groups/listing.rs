//! Lists the groups of a whole cluster, and verifies that the listing is complete.
//!
//! Each broker lists only the groups that it coordinates. If a partition of `__consumer_offsets`
//! has no leader, its groups appear in no response, and no response has an error. So this file also
//! checks that every coordinator was asked. If truemirror may not describe that topic, it looks up
//! the coordinators of sample group IDs (*witnesses*) instead.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use truemirror_config::Scope;
use truemirror_domain::error_chain::chain;
use truemirror_domain::types::BrokerId;
use truemirror_wire::error_code::ErrorCode;

use crate::admin::describe_groups;
use crate::cluster::coordinators::{CONSUMER_OFFSETS, read_coordinators};
use crate::cluster::{Cluster, Lane};
use crate::consumer_groups::offsets::{
    BrokerGroups, GroupCallError, coordinators, has_members, list_groups, read_groups,
};

/// Why a listing may be missing groups. The text includes all causes.
#[derive(Clone, Debug, thiserror::Error)]
pub enum IncompleteListing {
    #[error("groups of broker {broker}: {}", chain(cause))]
    Broker {
        broker: BrokerId,
        cause: GroupCallError,
    },
    #[error("the group coordinators are unknown: {}", chain(.0))]
    CoordinatorsUnknown(GroupCallError),
    #[error("a group coordinator has moved to another broker")]
    CoordinatorMoved,
    #[error(
        "some groups have no coordinator, because a partition of {CONSUMER_OFFSETS} has no leader; \
         start the brokers that are down"
    )]
    NoCoordinator,
}

/// The selected groups of a cluster with their offsets.
#[derive(Debug)]
pub struct GroupListing {
    pub by_broker: Vec<(BrokerId, Result<BrokerGroups, GroupCallError>)>,
    /// Whether these brokers include every coordinator of the cluster.
    pub coverage: Result<(), IncompleteListing>,
}

impl GroupListing {
    /// Asks every broker for its selected groups and their offsets, and checks that the result is
    /// complete. `known` has groups that the cluster has had before. If truemirror may not describe
    /// `__consumer_offsets`, their coordinators serve as a sample of all coordinators.
    #[truemirror_host::boxed]
    pub async fn read(
        cluster: &Cluster,
        is_selected: &(dyn Fn(&str) -> bool + Sync),
        known: &BTreeSet<Arc<str>>,
        timeout: Duration,
    ) -> Self {
        let brokers: Vec<BrokerId> = cluster.leaders().brokers.keys().copied().collect();
        let mut requests = Vec::new();
        for broker in &brokers {
            requests.push(read_groups(cluster, *broker, is_selected, timeout));
        }
        let responses = join_all(requests).await;

        // After an error the listing is incomplete anyway, so do not wait for a dead cluster a
        // second time.
        let mut coverage = Ok(());
        if responses.iter().all(Result::is_ok) {
            let groups = responses
                .iter()
                .flatten()
                .flat_map(|groups| &groups.offsets);
            let listed = groups.map(|(group, _)| group).collect();
            let witnesses = witnesses(cluster, &listed, known);
            coverage = check_coverage(cluster, &brokers, &witnesses, timeout).await;
        }
        Self {
            by_broker: brokers.into_iter().zip(responses).collect(),
            coverage,
        }
    }

    /// The groups of all brokers, if every coordinator has responded.
    pub fn complete(self) -> Result<BrokerGroups, IncompleteListing> {
        let mut all = BrokerGroups::default();
        for (broker, response) in self.by_broker {
            let groups = response.map_err(|cause| IncompleteListing::Broker { broker, cause })?;
            all.offsets.extend(groups.offsets);
            all.shares.extend(groups.shares);
            all.open.extend(groups.open);
            all.others += groups.others;
            all.unstable += groups.unstable;
        }
        self.coverage.map(|()| all)
    }
}

/// The selected groups with their offsets, if every coordinator responds.
pub async fn read_all_groups(
    cluster: &Cluster,
    is_selected: &(dyn Fn(&str) -> bool + Sync),
    timeout: Duration,
) -> Result<BrokerGroups, IncompleteListing> {
    GroupListing::read(cluster, is_selected, &BTreeSet::new(), timeout)
        .await
        .complete()
}

/// Lists the groups that have members. This needs no check for completeness, because a group
/// without a coordinator has no members.
pub async fn groups_with_members(
    cluster: &Cluster,
    timeout: Duration,
) -> Result<BTreeSet<Arc<str>>, IncompleteListing> {
    let brokers: Vec<BrokerId> = cluster.leaders().brokers.keys().copied().collect();
    let requests = brokers.into_iter().map(|broker| async move {
        let listing =
            async { list_groups(&cluster.broker(broker, Lane::Groups).await?, timeout).await };
        listing
            .await
            .map_err(|cause| IncompleteListing::Broker { broker, cause })
    });

    let mut active = BTreeSet::new();
    for listed in join_all(requests).await {
        let groups = listed?.into_iter().filter(has_members);
        active.extend(groups.map(|group| group.group_id.as_str().into()));
    }
    Ok(active)
}

/// Returns those `scopes` (sets of group ids) in which truemirror is not authorized to describe all
/// groups. ListGroups omits such groups without an error.
#[truemirror_host::boxed]
pub async fn hidden_scopes(
    cluster: &Cluster,
    mut scopes: Vec<Scope>,
    timeout: Duration,
) -> Result<Vec<Scope>, GroupCallError> {
    // Any broker checks the permission, even if it does not coordinate the group.
    let connection = cluster.any(Lane::Control).await?;
    let names: Vec<Arc<str>> = scopes.iter().map(|scope| scope.example().into()).collect();
    let mut denied = describe_groups(&connection, &names, timeout).await?;
    denied.retain(|group| ErrorCode(group.error_code) == ErrorCode::GROUP_AUTHORIZATION_FAILED);

    let denied: BTreeSet<&str> = denied.iter().map(|group| group.group_id.as_str()).collect();
    scopes.retain(|scope| denied.contains(scope.example().as_str()));
    Ok(scopes)
}

/// Returns the group ids whose coordinators show whether a listing is complete. None are needed if
/// truemirror may describe `__consumer_offsets`. The result is also empty if the cluster has never
/// had a group, because FindCoordinator would then create that topic.
pub fn witnesses(
    cluster: &Cluster,
    listed: &BTreeSet<&Arc<str>>,
    known: &BTreeSet<Arc<str>>,
) -> Vec<Arc<str>> {
    if cluster.lists_consumer_offsets() {
        return Vec::new();
    }

    let mut witnesses: Vec<_> = known
        .iter()
        .filter(|group| !listed.contains(group))
        .cloned()
        .collect();

    // Only a broker that is down can leave a partition of `__consumer_offsets` without a leader. So
    // the made-up ids, which cover all its partitions, are added only if some replica is on a
    // broker that is not running.
    let leaders = cluster.leaders();
    let partitions = leaders
        .topics
        .values()
        .flat_map(|topic| topic.partitions.values());
    let mut replicas = partitions.flat_map(|partition| &partition.replicas);
    if !listed.is_empty() && replicas.any(|replica| !leaders.brokers.contains_key(replica)) {
        witnesses.extend(probes());
    }
    witnesses
}

/// Made-up group ids with 124 consecutive Java hash codes. Kafka maps a group to a partition of
/// `__consumer_offsets` by this hash code, so the ids cover all partitions if there are at
/// most 124. Kafka's default is 50 partitions.
fn probes() -> impl Iterator<Item = Arc<str>> {
    ('a'..='d')
        .flat_map(|high| ('A'..='_').map(move |low| format!("truemirror-probe-{high}{low}").into()))
}

/// Checks that each coordinator of the cluster is among the `asked` brokers.
#[truemirror_host::boxed]
pub async fn check_coverage(
    cluster: &Cluster,
    asked: &[BrokerId],
    witnesses: &[Arc<str>],
    timeout: Duration,
) -> Result<(), IncompleteListing> {
    let leaders = if cluster.lists_consumer_offsets() {
        leaders_of_offsets(cluster, timeout).await?
    } else {
        coordinators_of(cluster, witnesses, timeout).await?
    };

    if asked.is_empty() || leaders.iter().any(|leader| !asked.contains(leader)) {
        cluster.request_refresh();
        return Err(IncompleteListing::CoordinatorMoved);
    }
    Ok(())
}

async fn leaders_of_offsets(
    cluster: &Cluster,
    timeout: Duration,
) -> Result<BTreeSet<BrokerId>, IncompleteListing> {
    let reading = async {
        let connection = cluster.any(Lane::Groups).await?;
        Ok(read_coordinators(&connection, CONSUMER_OFFSETS, timeout).await?)
    };
    let found = reading
        .await
        .map_err(IncompleteListing::CoordinatorsUnknown)?;

    match found.leaderless_partition {
        Some(_) => Err(IncompleteListing::NoCoordinator),
        None => Ok(found.leaders),
    }
}

async fn coordinators_of(
    cluster: &Cluster,
    groups: &[Arc<str>],
    timeout: Duration,
) -> Result<BTreeSet<BrokerId>, IncompleteListing> {
    if groups.is_empty() {
        return Ok(BTreeSet::new());
    }
    let found = coordinators(cluster, groups, timeout).await;
    let found = found.map_err(IncompleteListing::CoordinatorsUnknown)?;

    // Only coordinator errors count. Any other error is about a group id that truemirror may not
    // describe, which a complete listing would omit too.
    if found
        .values()
        .any(|found| found.is_err_and(|code| code.is_coordinator_error()))
    {
        return Err(IncompleteListing::NoCoordinator);
    }
    Ok(found.into_values().flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_group_ids_hash_to_every_partition_of_consumer_offsets() {
        let hash_code = |id: Arc<str>| {
            id.bytes().fold(0_i32, |hash, byte| {
                hash.wrapping_mul(31).wrapping_add(byte.into())
            })
        };

        for partitions in [1, 2, 50, 100, 124] {
            let probed: BTreeSet<_> = probes()
                .map(|id| hash_code(id).abs() % partitions)
                .collect();
            assert_eq!(probed, (0..partitions).collect(), "{partitions}");
        }
    }
}
