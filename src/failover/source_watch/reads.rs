//! The requests that check the source for late writes. They read its end offsets, and a sample of
//! any new batches to identify their producers. The caller interprets the results. An unreachable
//! broker is not reported, because that is normal after a failover.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures::future::join_all;
use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::failover::forgotten_producers::{PartitionCheck, Sample, Written};
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition};
use truemirror_kafka::cluster::{Cluster, Lane, Metadata};
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::LogEnds;
use truemirror_kafka::records::isolation::IsolationLevel;
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::{ReadError, VisibleBatch};
use truemirror_kafka::records::tail::tail;

/// How many bytes are read from the start of a range of new offsets. If the range is longer, its
/// last batches are read too, and the middle is skipped.
const HEAD_BYTES: usize = 64 * 1024;

/// Uncommitted records are read too, because an open transaction also reveals its producer.
const ISOLATION: IsolationLevel = IsolationLevel::ReadUncommitted;

/// The first batches of a range.
struct Head {
    batches: Vec<Written>,
    /// The offset after the last batch.
    end: i64,
}

/// The high watermarks of all partitions in `metadata` whose leader responds. Sends one request to
/// each leader.
pub(super) async fn read_ends(
    source: &Cluster,
    metadata: &Metadata,
    timeout: Duration,
) -> BTreeMap<TopicPartition, i64> {
    let mut by_leader: BTreeMap<BrokerId, Vec<(TopicPartition, LeaderEpoch)>> = BTreeMap::new();
    for (name, topic) in &metadata.topics {
        for (index, partition) in &topic.partitions {
            if let Some(leader) = partition.leader {
                let entry = (TopicPartition::of(name, *index), partition.leader_epoch);
                by_leader.entry(leader).or_default().push(entry);
            }
        }
    }

    let log_ends = LogEnds::new(source, Lane::Compare, timeout, [OffsetKind::HighWatermark]);
    let requests = by_leader
        .iter()
        .map(|(leader, partitions)| log_ends.at(*leader, partitions));
    let responses = join_all(requests).await;

    // The responses have the order of the requested partitions.
    let partitions = by_leader.into_values().flatten();
    let mut ends = BTreeMap::new();
    for ((partition, _), response) in partitions.zip(responses.into_iter().flatten()) {
        if let Ok([end]) = response
            && end >= 0
        {
            ends.insert(partition, end);
        }
    }
    ends
}

/// Performs the reads planned in `look`. A log needs no request if it has not grown and no late
/// writes were found in it earlier.
pub(super) async fn read_sample(log: &Log, look: &PartitionCheck) -> Result<Sample, ReadError> {
    let mut sample = Sample::default();

    // A reverse mirror is writing to this log. If it also wrote the last record, the new offsets
    // need not be read.
    if look.expects_copies && !look.range.is_empty() {
        let end = look.range.end;
        let last = read_head(log, end.saturating_sub(1)..end, 1).await?.batches;
        if last.iter().any(|batch| is_of_truemirror(batch.producer_id)) {
            return Ok(sample);
        }
    }

    if let Some(counted) = look.counted() {
        let first = read_head(log, counted, 1).await?.batches;
        sample.first_counted = first.first().map(|batch| batch.producer_id);
    }

    let head = read_head(log, look.range.clone(), HEAD_BYTES).await?;
    sample.head = head.batches;
    if head.end < look.range.end {
        let rest = head.end..look.range.end;
        let last = tail(log, rest, 0, ISOLATION).await?;
        sample.unread = last.from.saturating_sub(head.end);
        sample.tail = last.batches.iter().map(to_written).collect();
    }
    Ok(sample)
}

/// Reads batches from the start of `range` until their size reaches `bytes`. With 1, it reads only
/// the first batch.
async fn read_head(log: &Log, mut range: Range<i64>, bytes: usize) -> Result<Head, ReadError> {
    let mut batches = Vec::new();
    let mut bytes_left = bytes;
    let mut reader = log.read(range.clone(), ISOLATION).sparing();

    while bytes_left > 0 {
        match Box::pin(reader.next()).await {
            Ok(Some(batch)) => {
                bytes_left = bytes_left.saturating_sub(batch.size_bytes);
                batches.push(to_written(&batch));
            }
            Ok(None) => break,
            // Retention has deleted the start of the range, so continue at the new log start
            // offset. The range shrinks each time, so the loop ends.
            Err(ReadError::OutOfRange {
                log_start,
                position,
                ..
            }) if log_start > position => {
                range.start = log_start.min(range.end);
                reader = log.read(range.clone(), ISOLATION).sparing();
            }
            Err(error) => return Err(error),
        }
    }

    Ok(Head {
        batches,
        end: reader.position(),
    })
}

fn to_written(batch: &VisibleBatch) -> Written {
    let first = batch.records.first();
    Written {
        producer_id: batch.producer_id,
        transactional: batch.transactional,
        first_offset: first.map_or(batch.base_offset, |record| record.offset),
        records: i64::try_from(batch.records.len()).unwrap_or(i64::MAX),
    }
}
