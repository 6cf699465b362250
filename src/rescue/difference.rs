//! Finds where two logs of a partition part, and reads both of them record by record. Must not write.

use std::ops::Range;
use std::time::Duration;

use super::RescueError;
use crate::domain::types::{TopicId, TopicPartition};
use crate::kafka::cluster::{Cluster, Lane};
use crate::kafka::cursor::Cursor;
use crate::kafka::offsets::{OffsetKind, list_offsets};
use crate::kafka::visible::{ReadError, ReadOptions, VisibleReader};
use crate::kafka::words::same;
use crate::wire::records::Record;

/// Offsets of the first window that is compared. Each further one, towards the beginning, is twice as long.
const FIRST_WINDOW: i64 = 1_000;

/// Both clusters, with the topic's id on each.
#[derive(Debug)]
pub(super) struct Sides {
    pub(super) source: Cluster,
    pub(super) destination: Cluster,
    pub(super) source_topic_id: TopicId,
    pub(super) destination_topic_id: TopicId,
    pub(super) request_timeout: Duration,
}

/// Starts and ends of both logs. Ends are exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ends {
    source_start: i64,
    /// The source's last stable offset.
    source_end: i64,
    pub(super) destination_start: i64,
    destination_stable: i64,
    pub(super) destination_end: i64,
}

impl Sides {
    /// Asks both leaders.
    pub(super) async fn ends(&self, partition: &TopicPartition) -> Result<Ends, RescueError> {
        let (source, destination) = (&self.source, &self.destination);
        let (source_start, source_end, destination_start, destination_stable, destination_end) = tokio::try_join!(
            self.offset(source, partition, OffsetKind::LogStart),
            self.offset(source, partition, OffsetKind::LastStable),
            self.offset(destination, partition, OffsetKind::LogStart),
            self.offset(destination, partition, OffsetKind::LastStable),
            self.offset(destination, partition, OffsetKind::HighWatermark),
        )?;
        Ok(Ends {
            source_start,
            source_end,
            destination_start,
            destination_stable,
            destination_end,
        })
    }

    async fn offset(
        &self,
        cluster: &Cluster,
        partition: &TopicPartition,
        kind: OffsetKind,
    ) -> Result<i64, RescueError> {
        let asked = async {
            let (leader, epoch) = cluster.leader(partition)?;
            let connection = cluster.broker(leader, Lane::Compare).await.ok()?;
            let parts = [(partition.clone(), epoch)];
            let answer = list_offsets(&connection, kind, &parts, self.request_timeout).await;
            let (_, listed) = answer.ok()?.into_iter().next()?;
            Some(listed.ok()?.offset)
        };
        asked.await.ok_or_else(|| {
            cluster.request_refresh();
            RescueError::Ends {
                partition: partition.clone(),
            }
        })
    }

    /// An offset below which both logs are equal. Compares windows from the end on, until a whole one is equal: the logs of a mirror
    /// have one common beginning.
    pub(super) async fn first_difference(
        &self,
        partition: &TopicPartition,
        ends: &Ends,
    ) -> Result<i64, RescueError> {
        let floor = ends.destination_start.max(ends.source_start);
        let mut end = ends.destination_stable.min(ends.source_end);
        let mut window = FIRST_WINDOW;
        while end > floor {
            let from = end.saturating_sub(window).max(floor);
            if self.is_equal(partition, from..end).await? {
                return Ok(end);
            }
            end = from;
            window = window.saturating_mul(2);
        }
        // The source has removed its records below the floor, so nobody can compare them.
        Ok(ends.destination_start)
    }

    /// True if consumers see the same records in this range of both logs, and at least one.
    async fn is_equal(
        &self,
        partition: &TopicPartition,
        range: Range<i64>,
    ) -> Result<bool, ReadError> {
        let of = |cluster: &Cluster, topic_id| {
            let reader = self.reader(cluster, partition, topic_id, range.clone(), true);
            Cursor::new(Some(reader))
        };
        let mut there = of(&self.source, self.source_topic_id);
        let mut here = of(&self.destination, self.destination_topic_id);
        let mut found = false;
        loop {
            match (there.next().await?, here.next().await?) {
                (None, None) => return Ok(found),
                (Some(theirs), Some(ours)) if same(&theirs, &ours) => found = true,
                _ => return Ok(false),
            }
        }
    }

    fn reader(
        &self,
        cluster: &Cluster,
        partition: &TopicPartition,
        topic_id: TopicId,
        range: Range<i64>,
        read_committed: bool,
    ) -> VisibleReader {
        let options = ReadOptions {
            request_timeout: self.request_timeout,
            ..ReadOptions::new(Lane::Compare, read_committed)
        };
        VisibleReader::new(cluster.clone(), partition.clone(), topic_id, range, options).sparing()
    }

    /// The source's records from `from` on, as far as the destination's log reaches.
    pub(super) fn at_source(
        &self,
        partition: &TopicPartition,
        ends: &Ends,
        from: i64,
    ) -> Option<VisibleReader> {
        let range = from.max(ends.source_start)..ends.source_end.min(ends.destination_end);
        let id = self.source_topic_id;
        (!range.is_empty()).then(|| self.reader(&self.source, partition, id, range, true))
    }

    /// The destination's record at `offset`, if there is one.
    pub(super) async fn record_at(
        &self,
        partition: &TopicPartition,
        ends: &Ends,
        offset: i64,
    ) -> Result<Option<Record>, ReadError> {
        let range =
            offset.max(ends.destination_start)..offset.saturating_add(1).min(ends.destination_end);
        let id = self.destination_topic_id;
        let reader = self.reader(&self.destination, partition, id, range, false);
        Cursor::new(Some(reader)).next().await
    }

    /// The destination's records from `from` on, without aborted transactions.
    pub(super) fn committed(
        &self,
        partition: &TopicPartition,
        ends: &Ends,
        from: i64,
    ) -> Option<VisibleReader> {
        let range = from..ends.destination_stable;
        let id = self.destination_topic_id;
        (!range.is_empty()).then(|| self.reader(&self.destination, partition, id, range, true))
    }

    /// The destination's records behind its last stable offset, where a transaction is open.
    pub(super) fn undecided(
        &self,
        partition: &TopicPartition,
        ends: &Ends,
        from: i64,
    ) -> Option<VisibleReader> {
        let range = from.max(ends.destination_stable)..ends.destination_end;
        let id = self.destination_topic_id;
        (!range.is_empty()).then(|| self.reader(&self.destination, partition, id, range, false))
    }
}
