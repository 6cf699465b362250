//! The reads of consumer offset sync: lists the groups on destination brokers, and fetches the
//! committed offsets of given groups from their coordinators. Nothing is committed here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use truemirror_domain::types::BrokerId;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::consumer_groups::offsets::{
    BrokerGroups, GroupCallError, coordinators, has_members, list_groups, read_offsets_at,
};

use super::offsets::DestinationGroup;
use super::stats::RoundStats;
use crate::jobs::context::MirrorContext;

/// Returns, for each of these destination brokers, its groups and whether they have members.
pub(super) async fn list_destination(
    context: &MirrorContext,
    brokers: impl Iterator<Item = BrokerId>,
) -> Vec<Result<BTreeMap<Arc<str>, bool>, GroupCallError>> {
    let requests = brokers.map(|broker| async move {
        let connection = context.destination.broker(broker, Lane::Groups).await?;
        let listed = list_groups(&connection, context.request_timeout).await?;
        let groups = listed.iter();
        Ok(groups
            .map(|group| (group.group_id.as_str().into(), has_members(group)))
            .collect())
    });
    join_all(requests).await
}

/// Fetches the offsets of these groups, and returns one result per group coordinator. `shares`
/// names the share groups.
pub(super) async fn read_named(
    cluster: &Cluster,
    groups: &[Arc<str>],
    shares: &BTreeSet<Arc<str>>,
    limit: Duration,
    stats: &mut RoundStats,
) -> Vec<(BrokerId, Result<BrokerGroups, GroupCallError>)> {
    if groups.is_empty() {
        return Vec::new();
    }

    // FindCoordinator gets the full request timeout instead of `limit`, which can be short. A
    // timeout would close the connection that all other jobs share.
    let located = match coordinators(cluster, groups, cluster.options().request_timeout).await {
        Ok(located) => located,
        Err(error) => {
            stats.unreached("group coordinators", &error);
            return Vec::new();
        }
    };

    let mut by_broker: BTreeMap<BrokerId, Vec<Arc<str>>> = BTreeMap::new();
    for (group, coordinator) in located {
        match coordinator {
            Ok(broker) => by_broker.entry(broker).or_default().push(group),
            Err(code) => {
                let side = cluster.side();
                let what = format!("coordinator of group {} on the {side}", in_prose(&group));
                stats.of_group(cluster, &group, &what, code);
            }
        }
    }

    let is_share = |group: &Arc<str>| shares.contains(group);
    let reads = by_broker
        .iter()
        .map(|(broker, groups)| read_offsets_at(cluster, *broker, groups, is_share, limit));
    let responses = join_all(reads).await.into_iter().map(|response| {
        Ok(BrokerGroups {
            offsets: response?,
            ..BrokerGroups::default()
        })
    });
    by_broker.keys().copied().zip(responses).collect()
}

/// Fetches the committed offsets of these groups on the destination. A group whose coordinator does
/// not respond is left out, and waits for the next run of the offset sync.
pub(super) async fn read_destination(
    context: &MirrorContext,
    groups: &[Arc<str>],
    shares: &BTreeSet<Arc<str>>,
    stats: &mut RoundStats,
) -> BTreeMap<Arc<str>, DestinationGroup> {
    let limit = context.request_timeout;
    let responses = read_named(&context.destination, groups, shares, limit, stats).await;
    stats.note_unread_groups(&context.destination, &responses);

    let mut at_destination = BTreeMap::new();
    for (coordinator, response) in responses {
        for (group, offsets) in response.unwrap_or_default().offsets {
            let Ok(offsets) = offsets else { continue };
            let described = DestinationGroup {
                coordinator,
                offsets,
            };
            at_destination.insert(group, described);
        }
    }
    at_destination
}
