//! Appends records to one partition of a rescue topic. Each record is written exactly once, even
//! across crashes: a header of the last saved record has its original offset, which tells where to
//! continue.

use std::pin::pin;
use std::slice::from_ref;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_domain::append::{AppendConfig, AppendFailure, Comparison, producer_id};
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::records::append::{Appended, LogAppender, Standing};
use truemirror_kafka::records::isolation::IsolationLevel::ReadUncommitted;
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::ReadError;
use truemirror_takeover::stuck_watermarks::{CHECK_PAUSE, WatermarkWatch};
use truemirror_wire::records::Record;

use super::headers::{original, with_old_position};
use super::{RescueError, RescueParts};

/// Used instead of a mirror's name to derive the producer ID of a rescue partition.
const PRODUCER_OWNER: &str = "\u{0}rescue";

/// The time limit for writing one batch, including retries after leader elections and lost
/// responses.
const BATCH_TIMEOUT: Duration = Duration::from_secs(60);

/// One partition of a rescue topic.
#[derive(Debug)]
pub(super) struct Writer {
    cluster: Cluster,
    partition: TopicPartition,
    topic_id: TopicId,
    appender: LogAppender,
    watermarks: WatermarkWatch,
    wall_clock_ms: fn() -> i64,
    /// The end of the rescue partition.
    end_offset: i64,
    /// The first offset of the original log that the rescue partition does not have yet.
    first_unsaved: i64,
    /// The last record of the rescue partition, as of the last time that it was read.
    last_saved: Option<Record>,
}

impl Writer {
    pub(super) fn new(
        cluster: &Cluster,
        parts: &RescueParts,
        index: i32,
        topic_id: TopicId,
    ) -> Self {
        let partition = TopicPartition::new(&parts.rescue_topic, index);
        let config = AppendConfig::new(producer_id(PRODUCER_OWNER, &partition, 0));
        Self {
            appender: LogAppender::new(
                cluster.clone(),
                partition.clone(),
                topic_id,
                config,
                parts.request_timeout,
                parts.wall_clock_ms,
            ),
            watermarks: WatermarkWatch::new(cluster.clone()),
            cluster: cluster.clone(),
            partition,
            topic_id,
            wall_clock_ms: parts.wall_clock_ms,
            end_offset: 0,
            first_unsaved: 0,
            last_saved: None,
        }
    }

    /// Returns the offset that the last record of the rescue partition had in the original log.
    pub(super) async fn last_saved_offset(&mut self) -> Result<Option<i64>, RescueError> {
        let settled = timeout(BATCH_TIMEOUT, self.settle()).await;
        settled.map_err(|_| self.timed_out())??;
        Ok(self.old_offset_of_last())
    }

    fn old_offset_of_last(&self) -> Option<i64> {
        let last = original(self.last_saved.clone()?, self.partition.partition)?;
        Some(last.offset)
    }

    /// Checks that the saved records still match the original log. `in_log` is the record that this
    /// log now has at [`Writer::last_saved_offset`]. If it is not the saved one, the log has been
    /// truncated since. Its offsets then hold other records, and none of them counts as saved.
    pub(super) fn confirm_last_saved(&mut self, in_log: Option<&Record>) {
        let both_records = self.last_saved.as_ref().zip(in_log);
        let is_same = both_records.is_some_and(|(saved, in_log)| {
            let mut expected = with_old_position(in_log, self.partition.partition, saved.timestamp);
            expected.offset = saved.offset;
            *saved == expected
        });
        if !is_same {
            self.first_unsaved = 0;
        }
    }

    /// Appends the records that the partition does not have yet. Returns when all in-sync replicas
    /// have them.
    pub(super) async fn write(&mut self, records: Vec<Record>) -> Result<(), RescueError> {
        let written = timeout(BATCH_TIMEOUT, self.try_to_write(records)).await;
        written.map_err(|_| self.timed_out())?
    }

    fn refused(&self, source: AppendFailure) -> RescueError {
        let partition = self.partition.clone();
        RescueError::Append { partition, source }
    }

    fn timed_out(&self) -> RescueError {
        RescueError::Late {
            partition: self.partition.clone(),
            after: BATCH_TIMEOUT,
        }
    }

    async fn try_to_write(&mut self, mut records: Vec<Record>) -> Result<(), RescueError> {
        loop {
            self.settle().await?;
            records.retain(|record| record.offset >= self.first_unsaved);
            let Some(last_offset) = records.last().map(|record| record.offset) else {
                return Ok(());
            };

            let index = self.partition.partition;
            let now_ms = (self.wall_clock_ms)();
            let to_save = records
                .iter()
                .map(|record| with_old_position(record, index, now_ms));
            let appended = self.appender.append_now(to_save.collect()).await;

            match appended {
                Appended::Yes { base_offset } => {
                    let count = i64::try_from(records.len()).unwrap_or(i64::MAX);
                    self.end_offset = base_offset.saturating_add(count);
                    self.first_unsaved = last_offset.saturating_add(1);
                    return Ok(());
                }
                // The outcome of the write is unknown. The next attempt first reads what the
                // partition has, so no record is saved twice.
                Appended::Uncertain => {}
                Appended::Failed(source) => return Err(self.refused(source)),
                Appended::Impossible(source) => {
                    return Err(RescueError::Encode {
                        partition: self.partition.clone(),
                        source,
                    });
                }
            }
        }
    }

    /// Makes the appender ready to write, and learns up to which offset the original log is saved.
    async fn settle(&mut self) -> Result<(), RescueError> {
        loop {
            match self.settle_appender().await {
                // The appender asks for a comparison with the source's log, as it does for a
                // mirrored partition. A rescue partition has no source, so just read its last
                // record, which tells how much has been saved.
                Standing::Compare { log_end_offset } => {
                    self.read_last(log_end_offset).await?;
                    self.appender.compared(Comparison::Equal);
                }
                Standing::Ready { cursor } if cursor == self.end_offset => return Ok(()),
                Standing::Ready { cursor } => self.read_last(cursor).await?,
                Standing::Failed(source) => return Err(self.refused(source)),
            }
        }
    }

    /// The appender waits for the high watermark, so this moves it if it is stuck.
    async fn settle_appender(&mut self) -> Standing {
        let mut settling = pin!(self.appender.settle());
        loop {
            if let Ok(standing) = timeout(CHECK_PAUSE, &mut settling).await {
                return standing;
            }
            self.watermarks.check(from_ref(&self.partition)).await;
        }
    }

    /// Reads the last record below `end`: its header has the old offset.
    async fn read_last(&mut self, end: i64) -> Result<(), ReadError> {
        if end == self.end_offset {
            return Ok(());
        }

        let log = Log::new(&self.cluster, &self.partition, self.topic_id);
        let mut reader = log.read(end.saturating_sub(1).max(0)..end, ReadUncommitted);
        let last_batch = reader.next().await?;
        self.last_saved = last_batch.and_then(|mut batch| batch.records.pop());

        let last_offset = self.old_offset_of_last();
        self.first_unsaved = last_offset.map_or(0, |offset| offset.saturating_add(1));
        self.end_offset = end;
        Ok(())
    }
}
