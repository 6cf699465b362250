//! Fetches the first batches of many logs with one request for each leader. Reading a few records
//! from each of thousands of partitions would otherwise take a round trip for each of them.
//!
//! This only saves time. Errors are ignored, because a reader without prefetched batches sends its
//! own request, and handles its errors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::types::{BrokerId, LeaderEpoch};

use super::fetch_session::{FetchLimits, Wanted};
use super::fetcher::{Fetched, Fetcher};
use super::log::Log;
use super::reader::{Prefetched, SPARING_BYTES};
use crate::cluster::{Cluster, Lane};

/// The number of partitions to pass to [`prefetch`].
pub const PREFETCHED_AT_ONCE: usize = 256;

/// A response has room for the first batches of that many partitions, and does not wait for more.
const LIMITS: FetchLimits = FetchLimits {
    max_wait_ms: 0,
    min_bytes: 1,
    max_bytes: 4 << 20,
    read_committed: true,
};

/// A slow leader delays the logs of the other leaders by at most this time.
const WAIT: Duration = Duration::from_secs(2);

/// Gives both logs of each partition the batches at its offset, for the readers that begin there.
#[truemirror_host::boxed]
pub async fn prefetch(partitions: Vec<(BySide<&mut Log>, i64)>) {
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    for (logs, offset) in partitions {
        for (side, log) in Side::BOTH.into_iter().zip([logs.source, logs.destination]) {
            let Some((leader, epoch)) = log.cluster.leader(&log.partition) else {
                continue;
            };
            let wanted = Wanted {
                partition: log.partition.clone(),
                topic_id: log.topic_id,
                fetch_offset: offset,
                current_leader_epoch: epoch,
                last_fetched_epoch: LeaderEpoch::NONE,
                partition_max_bytes: SPARING_BYTES,
            };
            by_leader
                .entry((side, leader))
                .or_default()
                .push((log, wanted));
        }
    }

    let mut requests = Vec::new();
    for ((_, leader), logs) in by_leader {
        requests.push(fetch_from(leader, logs));
    }
    timeout(WAIT, join_all(requests)).await.ok();
}

async fn fetch_from(leader: BrokerId, mut logs: Vec<(&mut Log, Wanted)>) -> Option<()> {
    let (first, _) = logs.first()?;
    let (cluster, options) = (first.cluster.clone(), first.options);
    let wanted = logs.iter().map(|(_, wanted)| wanted.clone()).collect();

    let limit = options.request_timeout;
    for fetched in fetch_starts(cluster, leader, options.lane, wanted, limit).await {
        let (log, wanted) = logs
            .iter_mut()
            .find(|(log, _)| log.partition == fetched.partition)?;
        if !fetched.batches.is_empty() {
            let offset = wanted.fetch_offset;
            log.prefetched = Some(Arc::new(Prefetched { offset, fetched }));
        }
    }
    Some(())
}

/// Fetches the first committed batches of up to [`PREFETCHED_AT_ONCE`] partitions from their leader.
/// Returns the partitions of the response that have no error.
pub async fn fetch_starts(
    cluster: Cluster,
    leader: BrokerId,
    lane: Lane,
    wanted: Vec<Wanted>,
    limit: Duration,
) -> Vec<Fetched> {
    let fetching = Fetcher::without_session().fetch(cluster, leader, lane, wanted, LIMITS, limit);
    let (_, outcome) = Box::pin(fetching).await;
    let partitions = outcome.into_iter().flat_map(|outcome| outcome.partitions);
    Vec::from_iter(partitions.filter(|fetched| fetched.error_code.is_none()))
}
