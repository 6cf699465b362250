//! Reads the starts and ends with which an alignment begins. The partitions of a leader share their requests. Must not retry, nor compare.

use std::collections::BTreeMap;
use std::time::Duration;

use truemirror_domain::error_chain::chain;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition};
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::offsets::{OffsetKind, PartitionError, list_offsets};

/// The time limit for reading offsets, or one batch.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// The offsets of both logs of a partition.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The epoch of the source's leader before the first request.
    pub(super) source_leader_epoch: LeaderEpoch,
    /// The log start and the log end.
    pub(super) source: (i64, i64),
    /// The log start and the last stable offset.
    pub(super) destination: (i64, i64),
}

/// A value for each partition, or a message why it is unknown.
#[derive(Debug)]
pub struct Found<T>(BTreeMap<TopicPartition, Result<T, String>>);

impl<T: Copy> Found<T> {
    pub fn of(&self, partition: &TopicPartition) -> Result<T, String> {
        let found = self.0.get(partition).cloned();
        found.unwrap_or_else(|| Err(PartitionError::LeftOut.to_string()))
    }
}

/// Reads both logs of all `partitions`, with two requests to each leader.
pub async fn read_bounds(
    source: &Cluster,
    destination: &Cluster,
    partitions: &[TopicPartition],
    timeout: Duration,
) -> Found<Bounds> {
    let leaders = source.leaders();
    // The destination comes first: its log start follows the source's, so it is then never the higher one by chance.
    let here = starts_and(destination, OffsetKind::LastStable, partitions, timeout).await;
    let mut readable = partitions.to_vec();
    readable.retain(|partition| here.of(partition).is_ok());
    let there = starts_and(source, OffsetKind::LogEnd, &readable, timeout).await;
    let bounds = |partition: &TopicPartition| -> Result<Bounds, String> {
        let leader = leaders.leader(partition);
        Ok(Bounds {
            source_leader_epoch: leader.map_or(LeaderEpoch::NONE, |(_, epoch)| epoch),
            destination: here.of(partition)?,
            source: there.of(partition)?,
        })
    };
    let all = partitions.iter().map(|one| (one.clone(), bounds(one)));
    Found(all.collect())
}

/// The log start and one `other` offset of each partition.
pub(super) async fn starts_and(
    cluster: &Cluster,
    other: OffsetKind,
    partitions: &[TopicPartition],
    timeout: Duration,
) -> Found<(i64, i64)> {
    let mut found = BTreeMap::new();
    let mut by_leader: BTreeMap<BrokerId, Vec<(TopicPartition, LeaderEpoch)>> = BTreeMap::new();
    for partition in partitions {
        if let Some((broker, epoch)) = cluster.leader(partition) {
            let parts = by_leader.entry(broker).or_default();
            parts.push((partition.clone(), epoch));
        } else {
            let message = format!("the partition has no leader at the {}", cluster.side());
            found.insert(partition.clone(), Err(message));
        }
    }
    for (broker, parts) in by_leader {
        match at_leader(cluster, broker, other, &parts, timeout.min(TIMEOUT)).await {
            Ok(listed) => found.extend(listed.0),
            Err(message) => {
                let names = parts.into_iter().map(|(partition, _)| partition);
                found.extend(names.map(|partition| (partition, Err(message.clone()))));
            }
        }
    }
    Found(found)
}

async fn at_leader(
    cluster: &Cluster,
    broker: BrokerId,
    other: OffsetKind,
    parts: &[(TopicPartition, LeaderEpoch)],
    timeout: Duration,
) -> Result<Found<(i64, i64)>, String> {
    let connection = cluster.broker(broker, Lane::Compare).await;
    let connection = connection
        .map_err(|error| format!("{} broker {broker}: {}", cluster.side(), chain(&error)))?;
    let (starts, others) = futures::join!(
        list_offsets(&connection, OffsetKind::LogStart, parts, timeout),
        list_offsets(&connection, other, parts, timeout),
    );
    let starts = starts.map_err(|error| chain(&error).to_string())?;
    let others = others.map_err(|error| chain(&error).to_string())?;
    let both = starts.into_iter().zip(others);
    let both = both.map(|((partition, start), (_, other))| {
        let offsets = start.and_then(|start| other.map(|other| (start.offset, other.offset)));
        (partition, offsets.map_err(|error| error.to_string()))
    });
    Ok(Found(both.collect()))
}
