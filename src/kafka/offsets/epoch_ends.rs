//! Asks partition leaders for the end offset of a leader epoch, with OffsetForLeaderEpoch, as a
//! consumer does to detect log truncation.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition};

use super::{epoch_request, epoch_results};
use crate::cluster::{Cluster, Lane};

/// The request for one partition.
#[derive(Debug)]
pub struct EpochQuery {
    pub partition: TopicPartition,
    pub leader: BrokerId,
    /// The broker rejects the request if it leads in another epoch. [`LeaderEpoch::NONE`] disables
    /// this check.
    pub current_leader_epoch: LeaderEpoch,
    /// The epoch whose end is requested.
    pub epoch: LeaderEpoch,
}

/// For each partition, the last epoch up to the requested one, and the offset at which the next
/// begins. Omits a partition whose leader is not responding, returns an error, or has only lower
/// epochs.
#[truemirror_host::boxed]
pub async fn epoch_ends(
    cluster: &Cluster,
    queries: &[EpochQuery],
    time_limit: Duration,
) -> BTreeMap<TopicPartition, (LeaderEpoch, i64)> {
    let mut by_leader: BTreeMap<BrokerId, Vec<&EpochQuery>> = BTreeMap::new();
    for query in queries {
        by_leader.entry(query.leader).or_default().push(query);
    }

    let calls = by_leader.into_iter().map(|(leader, queries)| {
        let queries = queries.into_iter();
        let request = epoch_request(
            queries.map(|query| (&query.partition, query.current_leader_epoch, query.epoch)),
        );
        // The outer limit also covers the time to connect.
        timeout(time_limit, async move {
            let connection = cluster.broker(leader, Lane::Control).await.ok()?;
            connection.call(&request, time_limit).await.ok()
        })
    });

    let outcomes = join_all(calls).await.into_iter();
    let responses = outcomes.filter_map(|outcome| outcome.ok().flatten());
    let results = responses.flat_map(epoch_results);
    results
        .filter_map(|(partition, end)| Some((partition, end.ok()?)))
        .collect()
}
