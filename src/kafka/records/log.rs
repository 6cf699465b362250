//! `Log` identifies one partition on one cluster, and opens readers for ranges of its offsets. It
//! also has helpers that find out who wrote a batch: truemirror or a client application.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::types::{ProducerId, TopicId, TopicPartition};

use super::isolation::IsolationLevel;
use super::reader::{Prefetched, ReadError, ReadOptions, VisibleBatch, VisibleReader};
use crate::cluster::{Cluster, Lane};
use crate::offsets::OffsetKind;
use crate::offsets::log_ends::LogEnds;

#[derive(Clone, Debug)]
pub struct Log {
    pub cluster: Cluster,
    pub partition: TopicPartition,
    pub topic_id: TopicId,
    /// Each reader sets `read_committed` itself.
    pub options: ReadOptions,
    pub(super) prefetched: Option<Arc<Prefetched>>,
}

impl Log {
    /// A log with the default limits, read over the connections that are used for comparing logs.
    pub fn new(cluster: &Cluster, partition: &TopicPartition, topic_id: TopicId) -> Self {
        Self {
            cluster: cluster.clone(),
            partition: partition.clone(),
            topic_id,
            options: ReadOptions::new(Lane::Compare, false),
            prefetched: None,
        }
    }

    /// Sets the time limit of each response.
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.options.request_timeout = timeout;
        self
    }

    /// Sets the time limit for each batch, including all retries.
    pub fn with_retry_timeout(mut self, patience: Duration) -> Self {
        self.options.patience = patience;
        self
    }

    /// Sets both time limits.
    pub fn within(self, limit: Duration) -> Self {
        self.with_timeout(limit).with_retry_timeout(limit)
    }

    /// Returns a reader for the offsets of `range`. Sends no request yet.
    pub fn read(&self, range: Range<i64>, isolation: IsolationLevel) -> VisibleReader {
        let log = self.clone();
        let mut options = self.options;
        options.read_committed = isolation == IsolationLevel::ReadCommitted;

        let mut reader =
            VisibleReader::new(log.cluster, log.partition, log.topic_id, range, options);
        if let Some(prefetched) = &log.prefetched {
            reader.begin_with(prefetched);
        }
        reader
    }

    /// The batch and the record at `offset`, even if it belongs to an open or aborted transaction.
    /// `None` if there is no record at that offset.
    pub async fn batch_at(&self, offset: i64) -> Result<Option<VisibleBatch>, ReadError> {
        let reader = self.read(
            offset..offset.saturating_add(1),
            IsolationLevel::ReadUncommitted,
        );
        reader.sparing().next().await
    }

    /// True if a client application, rather than truemirror, has written the batch at `offset`, or
    /// the first batch after it that the log still has. If all of these batches have been deleted,
    /// a client is assumed. The commit or abort marker of a client's transaction does not count,
    /// because the transaction coordinator may write it long after the client has gone. In that
    /// case, the first batch after such markers decides.
    pub async fn is_of_client(&self, offset: i64) -> Result<bool, ReadError> {
        let batch = match self.batch_at(offset).await {
            Err(ReadError::OutOfRange {
                log_start,
                high_watermark,
                ..
            }) if log_start > offset => {
                if log_start >= high_watermark {
                    return Ok(true);
                }
                self.batch_at(log_start).await?
            }
            batch => batch?,
        };

        let Some(batch) = batch.filter(|batch| !is_of_truemirror(batch.producer_id)) else {
            return Ok(false);
        };
        let is_marker = batch.aborts.is_some();
        if !is_marker {
            return Ok(true);
        }

        let timeout = self.options.request_timeout;
        let kinds = [OffsetKind::HighWatermark];
        let ends = LogEnds::new(&self.cluster, Lane::Compare, timeout, kinds);
        // A client's records may follow the marker. If the end of the log is unknown, assume that
        // they do. That is the safe answer, because it guards the topic's records against automatic
        // removal.
        let Ok([end]) = ends.of(&self.partition).await else {
            return Ok(true);
        };
        let writer = self.first_writer(batch.end_offset..end).await?;
        Ok(writer.is_some_and(|id| !is_of_truemirror(id)))
    }

    /// The producer of the first batch in `range` that is not a control batch.
    pub async fn first_writer(&self, range: Range<i64>) -> Result<Option<ProducerId>, ReadError> {
        let mut reader = self.read(range, IsolationLevel::ReadUncommitted).sparing();
        while let Some(batch) = reader.next().await? {
            if batch.aborts.is_none() {
                return Ok(Some(batch.producer_id));
            }
        }
        Ok(None)
    }

    /// The producer of the batch at `offset`.
    pub async fn writer_at(&self, offset: i64) -> Result<Option<ProducerId>, ReadError> {
        Ok(self.batch_at(offset).await?.map(|batch| batch.producer_id))
    }
}
