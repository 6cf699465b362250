//! Reads the start and end offsets of both logs for the alignment. Partitions with the same leader
//! share their requests. Errors are not retried.

use std::time::Duration;

use truemirror_domain::types::{LeaderEpoch, TopicPartition};
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::offsets::OffsetKind::{LastStable, LogEnd, LogStart};
use truemirror_kafka::offsets::PartitionError;
use truemirror_kafka::offsets::log_ends::{EndsError, LogEnds};

/// The time limit for reading offsets, or one batch.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// The offsets of both logs of a partition.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The epoch of the source's leader before the first request.
    pub(super) source_leader_epoch: LeaderEpoch,
    pub(super) source_log_start_offset: i64,
    pub(super) source_log_end_offset: i64,
    pub(super) destination_log_start_offset: i64,
    pub(super) destination_last_stable_offset: i64,
}

impl Bounds {
    pub const fn destination_last_stable_offset(&self) -> i64 {
        self.destination_last_stable_offset
    }
}

/// Reads the offsets of all `partitions` on both clusters, with two requests to each leader.
/// Returns a function that looks up the result for a partition.
pub async fn read_bounds(
    source: &Cluster,
    destination: &Cluster,
    partitions: &[TopicPartition],
    timeout: Duration,
) -> impl Fn(&TopicPartition) -> Result<Bounds, EndsError> + use<> {
    let leaders = source.leaders();
    let limit = timeout.min(TIMEOUT);
    let ends = |cluster, kind| LogEnds::new(cluster, Lane::Compare, limit, [LogStart, kind]);

    // The destination is read first. Its log start offset is raised to follow the source's, so in
    // this order it cannot seem higher only because both moved between the requests.
    let at_destination = ends(destination, LastStable).of_all(partitions).await;
    let mut readable = partitions.to_vec();
    readable.retain(|partition| at_destination.get(partition).is_some_and(Result::is_ok));
    let at_source = ends(source, LogEnd).of_all(&readable).await;

    move |partition| {
        let [destination_log_start_offset, destination_last_stable_offset] = at_destination
            .get(partition)
            .ok_or(PartitionError::LeftOut)?
            .clone()?;
        let [source_log_start_offset, source_log_end_offset] = at_source
            .get(partition)
            .ok_or(PartitionError::LeftOut)?
            .clone()?;
        let leader = leaders.leader(partition);

        Ok(Bounds {
            source_leader_epoch: leader.map_or(LeaderEpoch::NONE, |(_, epoch)| epoch),
            source_log_start_offset,
            source_log_end_offset,
            destination_log_start_offset,
            destination_last_stable_offset,
        })
    }
}
