//! Reads both logs of a partition record by record. Must not write, nor search where they part: `verify::surplus` does.

use std::ops::Range;

use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::{Cluster, Lane, Side};
use truemirror_kafka::offsets::{OffsetKind, list_offsets};
use truemirror_kafka::records::cursor::Cursor;
use truemirror_kafka::records::reader::{ReadOptions, VisibleReader};

use super::{RescueError, RescueParts};

/// Starts and ends of both logs. Ends are exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ends {
    pub(super) source_start: i64,
    /// The source's last stable offset.
    pub(super) source_end: i64,
    pub(super) destination_start: i64,
    pub(super) destination_stable: i64,
    pub(super) destination_end: i64,
}

impl RescueParts {
    /// Requests the ends from both leaders.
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
        let requested = async {
            let (leader, epoch) = cluster.leader(partition)?;
            let connection = cluster.broker(leader, Lane::Compare).await.ok()?;
            let parts = [(partition.clone(), epoch)];
            let response = list_offsets(&connection, kind, &parts, self.request_timeout).await;
            let (_, listed) = response.ok()?.into_iter().next()?;
            Some(listed.ok()?.offset)
        };
        requested.await.ok_or_else(|| {
            cluster.request_refresh();
            RescueError::Ends {
                partition: partition.clone(),
            }
        })
    }

    /// The records of one side in `range`.
    pub(super) fn records(
        &self,
        side: Side,
        partition: &TopicPartition,
        range: Range<i64>,
        read_committed: bool,
    ) -> Cursor {
        let (cluster, topic_id) = match side {
            Side::Source => (&self.source, self.source_topic_id),
            Side::Destination => (&self.destination, self.destination_topic_id),
        };
        let options = ReadOptions {
            request_timeout: self.request_timeout,
            ..ReadOptions::new(Lane::Compare, read_committed)
        };
        Cursor::new((!range.is_empty()).then(|| {
            VisibleReader::new(cluster.clone(), partition.clone(), topic_id, range, options)
                .sparing()
        }))
    }
}
