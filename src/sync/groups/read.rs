//! Reads the groups of all brokers of a cluster. Must not commit.

use std::time::Duration;

use futures::future::join_all;

use crate::domain::types::BrokerId;
use crate::kafka::cluster::{Cluster, Lane};
use crate::kafka::group_offsets::{BrokerGroups, GroupCallError, read_groups};

/// By broker: its `wanted` groups with their offsets.
pub(in crate::sync) async fn read_all(
    cluster: &Cluster,
    wanted: impl Fn(&str) -> bool + Send + Sync,
    timeout: Duration,
) -> Vec<(BrokerId, Result<BrokerGroups, GroupCallError>)> {
    let brokers: Vec<BrokerId> = cluster.leaders().brokers.keys().copied().collect();
    let requests = brokers.iter().map(async |broker| {
        let connection = cluster.broker(*broker, Lane::Groups).await?;
        read_groups(&connection, &wanted, timeout).await
    });
    let responses = join_all(requests).await;
    brokers.into_iter().zip(responses).collect()
}
