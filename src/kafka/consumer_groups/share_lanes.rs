//! Reads the offsets of share groups in such a way that a group whose share coordinator is
//! unavailable does not delay other groups.
//!
//! Kafka retries a request about such a group for about 30 s, and meanwhile serves nothing else on
//! that connection. So share groups have their own lane with a short timeout, and a group that has
//! timed out moves to a second one.

use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::side::Side;
use truemirror_domain::types::BrokerId;
use truemirror_wire::error_code::ErrorCode;

use crate::cluster::Cluster;
use crate::consumer_groups::committed::GroupOffsets;
use crate::consumer_groups::share_offsets::{
    as_committed_offsets, describe_shares, fetch_share_offsets,
};
use crate::consumer_groups::share_progress::read_share_progress;
use crate::network::connect::ConnectError;
use crate::network::connection::Connection;
use crate::network::pool::PoolLane;

const TIMEOUT: Duration = Duration::from_secs(5);

/// A connection for requests about share groups that may take long.
pub async fn slow_lane(cluster: &Cluster, broker: BrokerId) -> Result<Connection, ConnectError> {
    cluster.broker_on(broker, PoolLane::SlowShareGroups).await
}

/// The offsets of share groups that `broker` coordinates. A group without a response has the error
/// COORDINATOR_NOT_AVAILABLE.
#[truemirror_host::boxed]
pub(super) async fn read_share_offsets(
    cluster: &Cluster,
    broker: BrokerId,
    groups: &[Arc<str>],
    timeout: Duration,
) -> Vec<(Arc<str>, GroupOffsets)> {
    let coordinator = Coordinator {
        cluster,
        broker,
        timeout: timeout.min(TIMEOUT),
    };
    let is_slow = |group: &Arc<str>| cluster.slow_share_groups().contains(group);
    let (slow, usual): (Vec<_>, Vec<_>) = groups.iter().cloned().partition(is_slow);
    let (of_usual, of_slow) = tokio::join!(
        coordinator.read(PoolLane::ShareGroups, &usual),
        coordinator.read(PoolLane::SlowShareGroups, &slow)
    );

    if of_slow.is_some() {
        cluster
            .slow_share_groups()
            .retain(|group| !slow.contains(group));
    }
    if of_usual.is_none()
        && let Some(group) = coordinator.first_slow_group(&usual).await
    {
        cluster.slow_share_groups().insert(group);
    }

    let mut offsets = of_usual.unwrap_or_else(|| unavailable(usual));
    offsets.extend(of_slow.unwrap_or_else(|| unavailable(slow)));
    offsets
}

fn unavailable(groups: Vec<Arc<str>>) -> Vec<(Arc<str>, GroupOffsets)> {
    let with_error = |group| (group, Err(ErrorCode::COORDINATOR_NOT_AVAILABLE));
    groups.into_iter().map(with_error).collect()
}

struct Coordinator<'c> {
    cluster: &'c Cluster,
    broker: BrokerId,
    timeout: Duration,
}

impl Coordinator<'_> {
    /// Reads the offsets of `groups` on the connection for `lane`. On a source, returns the offset
    /// up to which each group has processed all records, which can be higher than its start offset.
    /// On a destination, returns the start offsets, because those are what truemirror sets there.
    /// `None` without a response.
    async fn read(
        &self,
        lane: PoolLane,
        groups: &[Arc<str>],
    ) -> Option<Vec<(Arc<str>, GroupOffsets)>> {
        if groups.is_empty() {
            return Some(Vec::new());
        }

        let connection = self.cluster.broker_on(self.broker, lane).await.ok()?;
        match self.cluster.side() {
            Side::Source => {
                let groups =
                    read_share_progress(self.cluster, &connection, groups, self.timeout).await;
                Some(as_committed_offsets(groups.ok()?, |progress| {
                    progress.position
                }))
            }
            Side::Destination => fetch_share_offsets(&connection, groups, self.timeout)
                .await
                .ok(),
        }
    }

    /// Finds the group that made a read of all `groups` fail, by asking for one group at a time.
    async fn first_slow_group(&self, groups: &[Arc<str>]) -> Option<Arc<str>> {
        if let [only] = groups {
            return Some(Arc::clone(only));
        }

        let connection = self
            .cluster
            .broker_on(self.broker, PoolLane::ShareGroups)
            .await
            .ok()?;
        for group in groups {
            if describe_shares(&connection, from_ref(group), self.timeout)
                .await
                .is_err()
            {
                return Some(Arc::clone(group));
            }
        }
        None
    }
}
