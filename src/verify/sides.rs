//! `Sides` gives access to one partition on both the source and the destination: readers for the
//! two logs, their offsets, and whether they are compacted. All comparisons are built on it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::error_chain::chain;
use truemirror_domain::records::compaction::ALL_OFFSETS;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::offsets::log_ends::EndsError;
use truemirror_kafka::records::isolation::IsolationLevel;
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::{ReadError, VisibleBatch};

use super::bounds::TIMEOUT;
use super::ends::{Ends, read_ends};
use super::guarantees::Guarantees;
use super::{VerifyOptions, add_compacted};

/// A log that could not be read.
#[derive(Debug, thiserror::Error)]
#[error("{side}")]
pub struct Unread {
    pub(super) side: Side,
    #[source]
    pub error: ReadError,
}

impl Unread {
    pub(super) const fn source(error: ReadError) -> Self {
        let side = Side::Source;
        Self { side, error }
    }

    pub(super) const fn destination(error: ReadError) -> Self {
        let side = Side::Destination;
        Self { side, error }
    }
}

/// Why the ends of a log, or its compaction, are unknown.
#[derive(Debug, thiserror::Error)]
pub(super) enum SideError {
    #[error("no response")]
    NoResponse,
    #[error("{side}: {}", chain(.error))]
    Ends { side: Side, error: EndsError },
    #[error("the {side} does not say whether the topic is compacted: {error}")]
    Compaction { side: Side, error: String },
}

/// One topic at both clusters.
#[derive(Clone, Copy, Debug)]
pub struct BothTopics<'a> {
    /// Where the records come from.
    pub source: &'a Cluster,
    /// Where the copy is.
    pub destination: &'a Cluster,
    /// The topic's id at the source.
    pub source_id: TopicId,
    /// The topic's id at the destination.
    pub destination_id: TopicId,
}

impl BothTopics<'_> {
    /// Both logs of one partition.
    pub fn sides(self, partition: &TopicPartition, options: VerifyOptions) -> Sides {
        let log = |cluster, id| {
            let mut log = Log::new(cluster, partition, id).with_timeout(options.request_timeout);
            log.options.fetch_bytes = options.fetch_bytes;
            log.options.max_batch_bytes = options.max_batch_bytes;
            log.with_retry_timeout(options.patience)
        };
        Sides {
            source: log(self.source, self.source_id),
            destination: log(self.destination, self.destination_id),
            options,
            noted_compaction_end: 0,
        }
    }

    /// Returns both logs with short timeouts, for the comparison that runs before mirroring starts.
    /// A comparison that waits for a slow broker then ends soon, so that those of other partitions
    /// can run. It is repeated later.
    pub fn to_align(self, partition: &TopicPartition, timeout: Duration) -> Sides {
        let options = VerifyOptions {
            request_timeout: timeout.min(TIMEOUT),
            patience: TIMEOUT,
            ..VerifyOptions::default()
        };
        self.sides(partition, options)
    }
}

/// Both logs of one partition.
#[derive(Clone, Debug)]
pub struct Sides {
    pub(super) source: Log,
    pub(super) destination: Log,
    pub(super) options: VerifyOptions,
    /// According to truemirror's stored state, the topic was compacted below this offset, even if
    /// it is not compacted now.
    pub(super) noted_compaction_end: i64,
}

impl Sides {
    pub fn partition(&self) -> &TopicPartition {
        &self.source.partition
    }

    /// Sets the [offset](truemirror_domain::records::compaction::CompactionNotes::compacted_below)
    /// below which the topic was compacted in the past.
    pub fn once_compacted_below(self, offset: i64) -> Self {
        Self {
            noted_compaction_end: offset,
            ..self
        }
    }

    /// Returns the offset below which either log may lack records that the log cleaner has removed.
    pub(super) fn compacted_below(&self, is_compacted_now: bool) -> i64 {
        if is_compacted_now {
            ALL_OFFSETS
        } else {
            self.noted_compaction_end
        }
    }

    /// The logs of another partition of the topic.
    pub(super) fn of_partition(&self, index: i32) -> Self {
        let mut other = self.clone().once_compacted_below(0);
        other.source.partition.partition = index;
        other.destination.partition.partition = index;
        other
    }

    pub(super) fn log(&self, side: Side) -> &Log {
        match side {
            Side::Source => &self.source,
            Side::Destination => &self.destination,
        }
    }

    /// The first batch with a record in `range`.
    pub(super) async fn first_records(
        &self,
        side: Side,
        range: Range<i64>,
        isolation: IsolationLevel,
    ) -> Result<Option<VisibleBatch>, Unread> {
        let mut reader = self.log(side).read(range, isolation).sparing();
        loop {
            let batch = reader
                .next()
                .await
                .map_err(|error| Unread { side, error })?;
            if batch.as_ref().is_none_or(|batch| !batch.records.is_empty()) {
                return Ok(batch);
            }
        }
    }

    /// Reads the destination's batch at `offset`, so that the caller can see its producer. Returns
    /// `None` if there is none or it is damaged. Fails if the broker does not respond in time, or
    /// if the log has changed since its ends were read: the producer is then still unknown, so the
    /// comparison must end.
    pub(super) async fn destination_batch(
        &self,
        offset: i64,
    ) -> Result<Option<VisibleBatch>, ReadError> {
        match self.destination.batch_at(offset).await {
            Ok(batch) => Ok(batch),
            Err(
                error @ (ReadError::Unavailable { .. }
                | ReadError::OutOfRange { .. }
                | ReadError::NotYet { .. }),
            ) => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// Reads the ends of both logs. The destination is read first, so that a running mirror never
    /// appears to be ahead of its source.
    pub(super) async fn both_ends(&self) -> Result<BySide<Ends>, SideError> {
        let destination = self.ends(Side::Destination).await?;
        let source = self.ends(Side::Source).await?;
        Ok(BySide {
            source,
            destination,
        })
    }

    pub(super) async fn ends(&self, side: Side) -> Result<Ends, SideError> {
        let names = [self.partition().clone()];
        let ends_by_partition = read_ends(&self.log(side).cluster, &names, &self.options).await;
        let ends = ends_by_partition
            .into_values()
            .next()
            .ok_or(SideError::NoResponse)?;
        ends.map_err(|error| SideError::Ends { side, error })
    }

    /// Returns what this side's compaction configs guarantee; `None` if it does not compact the
    /// topic.
    pub(super) async fn compaction(&self, side: Side) -> Result<Option<Guarantees>, SideError> {
        let topics = [Arc::clone(&self.partition().topic)];
        let mut compacted = BTreeMap::new();
        let cluster = &self.log(side).cluster;
        let added = add_compacted(cluster, &topics, &self.options, &mut compacted).await;
        added.map_err(|error| SideError::Compaction { side, error })?;
        Ok(compacted.into_values().next())
    }
}
