//! Finds the end offsets on the destination that consumer offset sync can trust. After a leader
//! change, a Produce request that was still in flight can be appended at a different offset than
//! its records have on the source. The process that mirrors the partition detects this too, but
//! offset sync can get there first, so it checks the end of the log itself. It changes no state.
//!
//! Only the first request of a leader epoch can be misplaced, so each epoch is checked once.

use std::collections::BTreeMap;

use futures::{StreamExt, stream};
use tokio::time::{Instant, timeout_at};
use truemirror_domain::append::unconfirmed::{ELECTIONS, MAX_OFFSETS};
use truemirror_domain::types::{LeaderEpoch, TopicPartition};
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::offsets::epoch_ends::{EpochQuery, epoch_ends};
use truemirror_verify::misplaced::{is_misplaced, read_unconfirmed};

use super::same_logs::{AT_ONCE, PARTITION_TIMEOUT, ROUND_TIMEOUT, log_at};
use crate::jobs::context::MirrorContext;

type Ends = BTreeMap<TopicPartition, i64>;

/// The current leader epoch of a destination partition.
#[derive(Clone, Copy, Debug)]
struct Epoch {
    number: LeaderEpoch,
    /// `None` if the leader did not report it.
    first_offset: Option<i64>,
    /// True once the epoch's first request is known not to be misplaced.
    is_confirmed: bool,
}

impl Epoch {
    fn needs_read(self, end: i64) -> bool {
        let is_one_request = |first| (1..=MAX_OFFSETS).contains(&end.saturating_sub(first));
        !self.is_confirmed && self.first_offset.is_none_or(is_one_request)
    }
}

#[derive(Debug, Default)]
pub(super) struct ConfirmedEnds(BTreeMap<TopicPartition, Epoch>);

impl ConfirmedEnds {
    /// Lowers each of these destination high watermarks so that it excludes a request that is, or
    /// may be, misplaced. Removes a partition that cannot be read in time.
    #[truemirror_host::boxed]
    pub(super) async fn limit(&mut self, context: &MirrorContext, ends: &mut Ends) {
        self.follow_epochs(&context.destination, ends).await;

        let needs_read = |name: &TopicPartition, end: &mut i64| {
            self.0.get(name).is_some_and(|epoch| epoch.needs_read(*end))
        };
        let doubtful: Vec<_> = ends.extract_if(.., needs_read).collect();
        let reads = stream::iter(doubtful).map(|(name, end)| async move {
            let confirmed_end = read_confirmed_end(context, &name, end).await;
            (name, end, confirmed_end)
        });

        let deadline = Instant::now() + ROUND_TIMEOUT;
        let mut reads = reads.buffer_unordered(AT_ONCE);
        while let Ok(Some((name, end, confirmed_end))) = timeout_at(deadline, reads.next()).await {
            if let Some(epoch) = self.0.get_mut(&name) {
                epoch.is_confirmed = confirmed_end == Some(end) && epoch.first_offset.is_some();
            }
            ends.extend(confirmed_end.map(|end| (name, end)));
        }
    }

    /// Finds the first offset of each leader epoch that is new since the last call, with one
    /// request for each leader.
    async fn follow_epochs(&mut self, destination: &Cluster, ends: &Ends) {
        let leaders = destination.leaders();
        self.0.retain(|name, epoch| {
            let current = leaders.leader(name).map(|(_, number)| number);
            epoch.first_offset.is_some() && current == Some(epoch.number)
        });

        let new = ends.keys().filter(|name| !self.0.contains_key(name));
        let queries = new.filter_map(|name| {
            let partition = leaders.partition(name)?;
            let current = partition.leader_epoch;
            let leader = partition.leader?;
            (partition.replicas.len() > 1 && current.0 >= ELECTIONS).then(|| EpochQuery {
                partition: name.clone(),
                leader,
                current_leader_epoch: current,
                epoch: LeaderEpoch(current.0 - 1),
            })
        });
        let queries: Vec<_> = queries.collect();

        let previous_epochs = epoch_ends(destination, &queries, PARTITION_TIMEOUT).await;
        for query in queries {
            let epoch = Epoch {
                number: query.current_leader_epoch,
                first_offset: previous_epochs.get(&query.partition).map(|(_, end)| *end),
                is_confirmed: false,
            };
            self.0.insert(query.partition, epoch);
        }
    }
}

async fn read_confirmed_end(
    context: &MirrorContext,
    name: &TopicPartition,
    end: i64,
) -> Option<i64> {
    let copy = log_at(&context.destination, name);
    let Some(offsets) = read_unconfirmed(&copy, end).await.ok()? else {
        return Some(end);
    };

    match is_misplaced(&log_at(&context.source, name), &copy, offsets).await {
        Ok(false) => Some(end),
        Ok(true) | Err(_) => Some(offsets.first_offset),
    }
}
