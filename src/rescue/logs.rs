//! Reads both logs of a partition record by record. Must not write, nor search where they part: `verify::surplus` does.

use std::ops::Range;
use std::time::Duration;

use super::RescueError;
use crate::domain::types::{TopicId, TopicPartition};
use crate::kafka::cluster::{Cluster, Lane};
use crate::kafka::cursor::Cursor;
use crate::kafka::offsets::{OffsetKind, list_offsets};
use crate::kafka::reader::{ReadError, ReadOptions, VisibleReader};
use crate::wire::records::Record;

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
