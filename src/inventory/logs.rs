//! Reads the start and end offsets of originals and their copies. No records are read.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout_at};
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::forecast::Count;
use truemirror_domain::seen::Readings;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::{Cluster, Lane, Metadata, Topics};
use truemirror_kafka::offsets::OffsetKind::{self, HighWatermark, LastStable, LogEnd, LogStart};
use truemirror_kafka::offsets::PartitionError;
use truemirror_kafka::offsets::log_ends::{EndsError, LogEnds, by_leader};

use super::cluster::ClusterReader;

/// The start and the high watermark of each copy whose leader has responded.
pub type Copies = BTreeMap<TopicPartition, RangeInclusive<i64>>;

/// The offsets of each original whose leader has responded.
pub type Originals = BTreeMap<TopicPartition, SourceOffsets>;

/// The offsets of a log on the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceOffsets {
    pub log_start: i64,
    pub last_stable: i64,
    pub high_watermark: i64,
    /// The log end offset. Records produced with `acks=1` have been acknowledged up to here.
    pub log_end: i64,
}

impl SourceOffsets {
    /// The records above the high watermark. No client can read them, so they are estimated from
    /// offsets.
    pub fn unreplicated(self) -> Count {
        Count::up_to(self.log_end.saturating_sub(self.high_watermark).max(0))
    }

    /// The source offsets that come after the end of the copy, `copy_end`.
    pub fn range_after(self, copy_end: i64) -> Range<i64> {
        // The copy can end after the source's last stable offset if the source has lost its last
        // records. The range then starts at the last stable offset.
        let start = copy_end.min(self.last_stable).max(self.log_start);
        start..self.high_watermark.max(start)
    }
}

/// Reads the log start offset and the high watermark of each copy. Call this before
/// `read_originals`. In that order, ongoing mirroring can never make a copy appear to be ahead of
/// its source.
pub async fn read_copies(
    destination: &Cluster,
    partitions: &[TopicPartition],
    time_limit: Duration,
) -> Readings<TopicPartition, RangeInclusive<i64>> {
    let kinds = [LogStart, HighWatermark];
    let to_log = |[start, end]: [i64; 2]| start..=end;
    read(destination, partitions, time_limit, kinds, to_log).await
}

pub async fn read_originals(
    source: &Cluster,
    partitions: &[TopicPartition],
    time_limit: Duration,
) -> Readings<TopicPartition, SourceOffsets> {
    // Read the highest offsets first, so that records that arrive in between do not appear to be
    // unreplicated or part of an open transaction.
    let kinds = [LogEnd, HighWatermark, LogStart, LastStable];
    let to_log = |[log_end, high_watermark, log_start, last_stable]: [i64; 4]| SourceOffsets {
        log_start,
        last_stable,
        high_watermark,
        log_end,
    };

    read(source, partitions, time_limit, kinds, to_log).await
}

/// Reads these `kinds` of offsets for each partition. Each leader has its own time limit, so an
/// unresponsive broker affects only its own partitions.
async fn read<const N: usize, L>(
    cluster: &Cluster,
    partitions: &[TopicPartition],
    time_limit: Duration,
    kinds: [OffsetKind; N],
    to_log: fn([i64; N]) -> L,
) -> Readings<TopicPartition, L> {
    let reader = ClusterReader {
        cluster,
        time_limit,
    };
    let log_ends = LogEnds::new(cluster, Lane::Control, reader.request_timeout(), kinds);
    let deadline = Instant::now() + time_limit;

    // If this fails, the partitions still have no leader, and are reported as such.
    timeout_at(deadline, find_leaders(cluster, partitions))
        .await
        .ok();
    let leaders = by_leader(cluster, partitions);

    let mut requests = Vec::new();
    for (leader, led) in &leaders {
        requests.push(timeout_at(deadline, log_ends.at(*leader, led)));
    }
    let responses = join_all(requests).await;

    let mut results = HashMap::new();
    for (led, response) in leaders.values().zip(responses) {
        let names = led.iter().map(|(partition, _)| partition);
        results.extend(names.zip(response.unwrap_or_default()));
    }

    let logs = partitions.iter().map(|partition| {
        let subject = || format!("the offsets of {partition}");
        let log = match results.get(partition) {
            Some(Ok(offsets)) => Ok(to_log(*offsets)),
            Some(Err(EndsError::Partition(PartitionError::Refused { code, .. }))) => {
                Err(reader.rejected(&subject(), *code))
            }
            Some(Err(error)) => Err(reader.unread(&subject(), chain(error))),
            None => Err(reader.unread(&subject(), "the partition has no leader that responds")),
        };
        (partition.clone(), log)
    });
    logs.collect()
}

/// Fetches the metadata of partitions whose leader is not cached. The Kafka client may at any time
/// drop the metadata of a topic that is not being mirrored.
async fn find_leaders(cluster: &Cluster, partitions: &[TopicPartition]) {
    let known = cluster.leaders();
    let forgotten: BTreeSet<_> = partitions
        .iter()
        .filter(|name| known.partition(name).is_none())
        .map(|name| Arc::clone(&name.topic))
        .collect();

    if !forgotten.is_empty() {
        cluster
            .refresh(Topics::Named(Vec::from_iter(forgotten)))
            .await
            .ok();
    }
}

/// True if the partition certainly does not exist. If its topic has an error, that is unknown.
pub fn lacks_partition(metadata: &Metadata, partition: &TopicPartition) -> bool {
    metadata.topics.get(&partition.topic).is_none_or(|topic| {
        topic.error.is_none() && !topic.partitions.contains_key(&partition.partition)
    })
}

#[cfg(test)]
mod tests {
    use truemirror_domain::types::TopicId;
    use truemirror_kafka::cluster::TopicMetadata;
    use truemirror_wire::error_code::ErrorCode;

    use super::*;

    #[test]
    fn a_topic_with_an_error_is_not_known_to_be_missing() {
        let cases = [
            (None, true),
            (Some(ErrorCode::NONE), true),
            (Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED), false),
        ];
        for (error, expected) in cases {
            let mut metadata = Metadata::default();
            let topic = error.map(|error| TopicMetadata {
                topic_id: TopicId::default(),
                is_internal: false,
                error,
                partitions: BTreeMap::new(),
            });
            metadata
                .topics
                .extend(topic.map(|topic| ("orders".into(), topic)));

            let partition = TopicPartition::of(&"orders".into(), 0);
            assert_eq!(
                lacks_partition(&metadata, &partition),
                expected,
                "{error:?}"
            );
        }
    }

    #[test]
    fn the_unmirrored_range_has_only_offsets_that_the_source_still_has() {
        let cases = [
            ("a lag", [0, 10, 10], 4, 4..10),
            ("equal ends", [0, 10, 10], 10, 10..10),
            ("empty logs", [0, 0, 0], 0, 0..0),
            ("an open transaction", [0, 6, 10], 6, 6..10),
            ("a gap is not counted", [7, 10, 10], 4, 7..10),
            ("the source has lost its tail", [0, 5, 8], 10, 5..8),
            (
                "the source grew between the requests",
                [0, 12, 10],
                12,
                12..12,
            ),
        ];
        for (case, [log_start, last_stable, high_watermark], copy_end, expected) in cases {
            let source = SourceOffsets {
                log_start,
                last_stable,
                high_watermark,
                log_end: high_watermark,
            };
            assert_eq!(source.range_after(copy_end), expected, "{case}");
        }
    }
}
