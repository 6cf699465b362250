//! The requests of the watch to the source. Must not judge the responses, nor report a silent broker: after a failover that is normal.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures::future::join_all;
use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::failover::forgotten_producers::{Look, Sample, Written};
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use truemirror_kafka::cluster::{Cluster, Lane, Metadata};
use truemirror_kafka::offsets::{OffsetKind, list_offsets};
use truemirror_kafka::records::reader::{ReadError, ReadOptions, VisibleBatch, VisibleReader};
use truemirror_kafka::records::tail::tail;

/// So many bytes are read at the start of a range. Of a longer range only the tail follows.
const HEAD_BYTES: usize = 64 * 1024;

/// The high watermarks of all partitions in `metadata` whose leader responds. Sends one request to each leader.
pub(super) async fn ends(
    source: &Cluster,
    metadata: &Metadata,
    timeout: Duration,
) -> BTreeMap<TopicPartition, i64> {
    let mut by_leader: BTreeMap<BrokerId, Vec<(TopicPartition, LeaderEpoch)>> = BTreeMap::new();
    for (name, topic) in &metadata.topics {
        for (index, partition) in &topic.partitions {
            if let Some(leader) = partition.leader {
                let part = (TopicPartition::of(name, *index), partition.leader_epoch);
                by_leader.entry(leader).or_default().push(part);
            }
        }
    }
    let requests = by_leader.into_iter().map(|(leader, parts)| async move {
        let connection = source.broker(leader, Lane::Compare).await.ok()?;
        list_offsets(&connection, OffsetKind::HighWatermark, &parts, timeout)
            .await
            .ok()
    });
    let listed = join_all(requests).await.into_iter().flatten().flatten();
    let ends = listed.filter_map(|(name, end)| Some((name, end.ok()?.offset)));
    ends.filter(|(_, end)| *end >= 0).collect()
}

/// One log of the source.
pub(super) struct Log {
    pub(super) source: Cluster,
    pub(super) partition: TopicPartition,
    pub(super) topic_id: TopicId,
    pub(super) timeout: Duration,
}

impl Log {
    /// Makes the reads of a look. A log that has not grown and has no alarm needs no request.
    pub(super) async fn sample(&self, look: &Look) -> Result<Sample, ReadError> {
        let mut sample = Sample::default();
        if look.expects_copies && !look.range.is_empty() {
            let end = look.range.end;
            let (last, _) = self.head(end.saturating_sub(1)..end, 1).await?;
            if last.iter().any(|batch| is_of_truemirror(batch.producer_id)) {
                return Ok(sample);
            }
        }
        if let Some(counted) = look.counted() {
            let (first, _) = self.head(counted, 1).await?;
            sample.first_counted = first.first().map(|batch| batch.producer_id);
        }
        let (head, position) = self.head(look.range.clone(), HEAD_BYTES).await?;
        sample.head = head;
        if position < look.range.end {
            let rest = position..look.range.end;
            let reading = tail(
                &self.source,
                &self.partition,
                self.topic_id,
                rest,
                0,
                self.options(),
            );
            let last = Box::pin(reading).await?;
            sample.unread = last.from.saturating_sub(position);
            sample.tail = last.batches.iter().map(written).collect();
        }
        Ok(sample)
    }

    /// The first batches of a range, until they have `bytes`, and the offset behind them.
    async fn head(
        &self,
        mut range: Range<i64>,
        bytes: usize,
    ) -> Result<(Vec<Written>, i64), ReadError> {
        let (mut batches, mut left) = (Vec::new(), bytes);
        let mut reader = self.reader(range.clone());
        while left > 0 {
            match Box::pin(reader.next()).await {
                Ok(Some(batch)) => {
                    left = left.saturating_sub(batch.size_bytes);
                    batches.push(written(&batch));
                }
                Ok(None) => break,
                // Retention has removed the start. The range shrinks each time, so the loop ends.
                Err(ReadError::OutOfRange {
                    log_start,
                    position,
                    ..
                }) if log_start > position => {
                    range.start = log_start.min(range.end);
                    reader = self.reader(range.clone());
                }
                Err(error) => return Err(error),
            }
        }
        Ok((batches, reader.position()))
    }

    fn reader(&self, range: Range<i64>) -> VisibleReader {
        let (source, partition) = (self.source.clone(), self.partition.clone());
        VisibleReader::new(source, partition, self.topic_id, range, self.options()).sparing()
    }

    /// A record in an open transaction shows its producer too.
    fn options(&self) -> ReadOptions {
        ReadOptions {
            request_timeout: self.timeout,
            patience: self.timeout,
            ..ReadOptions::new(Lane::Compare, false)
        }
    }
}

fn written(batch: &VisibleBatch) -> Written {
    let first = batch.records.first();
    Written {
        producer_id: batch.producer_id,
        transactional: batch.transactional,
        first_offset: first.map_or(batch.base_offset, |record| record.offset),
        records: i64::try_from(batch.records.len()).unwrap_or(i64::MAX),
    }
}
