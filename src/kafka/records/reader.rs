//! Reads the records that a consumer would see in an offset range of one partition, batch by batch,
//! with the producer of each batch. It holds only one Fetch response in memory at a time.
//!
//! It follows `CompletedFetch` in Kafka's consumer for which records a read_committed consumer
//! sees. A response without a batch does not prove that the log has none: a broker with slow tiered
//! storage sends such a response without an error. Only a batch that begins after an offset proves
//! that the offset is a hole.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tracing::debug;
use truemirror_domain::records::aborted::Aborted;
use truemirror_domain::types::{
    BatchHeader, BrokerId, LeaderEpoch, ProducerId, TopicId, TopicPartition,
};
use truemirror_host::random::random;
use truemirror_wire::api::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use truemirror_wire::batch::{BatchError, BatchErrorKind, Batches, RawBatch};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::records::{Record, Records, RecordsError, is_abort_marker};

use super::fetcher::Fetched;
use crate::cluster::{Cluster, Lane, Topics};
pub use crate::network::errors::is_retriable_leader_error;
use crate::offsets::OffsetKind;
use crate::offsets::log_ends::{EndsError, LogEnds};
pub use crate::records::read_error::{ReadError, TransientError};
use truemirror_domain::backoff::Backoff;

/// How long a broker may wait with its response until the log has grown.
const LONG_POLL: Duration = Duration::from_millis(500);

/// The number of consecutive responses without progress after which the reader gives up. Such
/// responses are corrupt, truncated or about other offsets.
const MAX_RESPONSES_WITHOUT_PROGRESS: u32 = 4;

/// The size of the first response of a [sparing](VisibleReader::sparing) reader, in bytes.
pub(super) const SPARING_BYTES: i32 = 16 * 1024;

/// One batch as a consumer would see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VisibleBatch {
    /// The first offset of the whole batch, even if the range begins inside of the batch.
    pub base_offset: i64,
    /// The next offset after the whole batch, even if the range ends inside of the batch.
    pub end_offset: i64,
    /// The producer that wrote the batch.
    pub producer_id: ProducerId,
    /// The leader epoch under which it was appended.
    pub leader_epoch: LeaderEpoch,
    /// True if it is part of a transaction, or the control batch that ends one.
    pub transactional: bool,
    /// For a control batch that ends a transaction: true if it aborts the transaction.
    pub aborts: Option<bool>,
    /// True under read_committed for the records of an aborted transaction. A batch that the
    /// cleaner has emptied has no records either.
    pub is_aborted: bool,
    /// Bytes of the whole batch in the log.
    pub size_bytes: usize,
    /// The records of the range, in order; none for control batches and, under read_committed,
    /// aborted transactions.
    pub records: Vec<Record>,
}

/// How to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadOptions {
    /// Which of the connections to a broker is used. There are separate ones for different
    /// purposes.
    pub lane: Lane,
    /// The size of one response in bytes. A larger batch comes as a whole.
    pub fetch_bytes: i32,
    /// The time limit of a response, without the time that the broker may wait.
    pub request_timeout: Duration,
    /// The total time limit for one batch, including leader changes, lost connections and waiting
    /// for the high watermark or the last stable offset to advance.
    pub patience: Duration,
    /// True to read up to the last stable offset, without aborted transactions. False to read up to
    /// the high watermark, with them.
    pub read_committed: bool,
    /// The largest batch that is accepted, in bytes, as stored and decompressed.
    pub max_batch_bytes: usize,
}

impl ReadOptions {
    /// The usual limits.
    pub fn new(lane: Lane, read_committed: bool) -> Self {
        Self {
            lane,
            fetch_bytes: 1 << 20,
            request_timeout: Duration::from_secs(10),
            patience: Duration::from_secs(30),
            read_committed,
            max_batch_bytes: 128 << 20,
        }
    }
}

/// A leader's response to a read_committed fetch at `offset`.
#[derive(Debug)]
pub(super) struct Prefetched {
    pub(super) offset: i64,
    pub(super) fetched: Fetched,
}

enum AttemptError {
    Retriable(TransientError),
    Fatal(ReadError),
}

impl<T: Into<TransientError>> From<T> for AttemptError {
    fn from(error: T) -> Self {
        Self::Retriable(error.into())
    }
}

#[derive(Debug)]
struct FetchedBatches {
    batches: Batches,
    aborted: Aborted,
    /// True once a batch of this response has reached beyond the position of the reader.
    has_advanced: bool,
}

/// Reads a range of one partition from its leader, in order, one response at a time.
#[derive(Debug)]
pub struct VisibleReader {
    cluster: Cluster,
    partition: TopicPartition,
    topic_id: TopicId,
    options: ReadOptions,
    position: i64,
    end: i64,
    fetched: Option<FetchedBatches>,
    /// The size of the next response.
    fetch_bytes: i32,
    /// The size of a response unless a batch is larger. It doubles with each response, up to the
    /// size in the options.
    usual_bytes: i32,
    /// The number of consecutive responses without progress.
    responses_without_progress: u32,
    /// The broker to read from; `None` for the leader.
    replica: Option<BrokerId>,
}

impl VisibleReader {
    /// A reader of the offsets of `range`, its end exclusive. Sends no request yet.
    pub fn new(
        cluster: Cluster,
        partition: TopicPartition,
        topic_id: TopicId,
        range: Range<i64>,
        options: ReadOptions,
    ) -> Self {
        Self {
            cluster,
            partition,
            topic_id,
            options,
            position: range.start,
            end: range.end,
            fetched: None,
            fetch_bytes: options.fetch_bytes,
            usual_bytes: options.fetch_bytes,
            responses_without_progress: 0,
            replica: None,
        }
    }

    /// Begins with small responses, for a caller that often needs only a batch or two.
    pub fn sparing(self) -> Self {
        self.expecting(0)
    }

    /// Starts with a response size for a range of about this many bytes. A broker would fill a
    /// larger response with batches after the range.
    pub fn expecting(mut self, bytes: usize) -> Self {
        let bytes = i32::try_from(bytes).unwrap_or(i32::MAX);
        self.usual_bytes = self.usual_bytes.min(bytes.saturating_add(SPARING_BYTES));
        self.fetch_bytes = self.usual_bytes;
        self
    }

    /// Takes these batches as the first response, if the range begins at their offset.
    pub(super) fn begin_with(&mut self, Prefetched { offset, fetched }: &Prefetched) {
        if fetched.partition == self.partition && *offset == self.position {
            let batches: Vec<&[u8]> = fetched.batches.iter().map(|batch| &*batch.bytes).collect();
            let aborted = fetched.aborted.iter().copied();
            self.fetched = Some(self.split_into_batches(batches.concat().into(), aborted));
        }
    }

    /// Reads the replica on this broker, even if it is a follower (KIP-392).
    pub fn of_replica(mut self, broker: BrokerId) -> Self {
        self.fetched = None;
        self.replica = Some(broker);
        self
    }

    /// The next offset to read. All batches of the range below it were returned.
    pub fn position(&self) -> i64 {
        self.position
    }

    /// Returns the next batch of the range, even one without visible records, and `None` at the end
    /// of the range. Skips holes.
    ///
    /// Cancel safe: a dropped call loses nothing. After an error the next call continues at the
    /// same offset.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn next(&mut self) -> Result<Option<VisibleBatch>, ReadError> {
        let deadline = Instant::now() + self.options.patience;

        while self.position < self.end {
            let Some(fetched) = &mut self.fetched else {
                match self.fetch(deadline).await? {
                    Some(fetched) => self.fetched = Some(fetched),
                    None => self.position = self.end,
                }
                continue;
            };

            match fetched.batches.next() {
                Some(Ok(batch)) => match self.visible_part(&batch) {
                    Ok(None) => {}
                    Ok(Some(visible)) => return Ok(Some(visible)),
                    Err(source) => {
                        self.fetched = None;
                        return Err(ReadError::Records {
                            partition: self.partition.clone(),
                            source,
                        });
                    }
                },
                Some(Err(source)) => self.drop_invalid_response(source)?,
                None => self.end_of_response()?,
            }
        }

        self.fetched = None;
        Ok(None)
    }

    /// Discards a response with an invalid batch. A wrong checksum may be corruption in transit, so
    /// that batch is requested again a few times. Any other defect is an error immediately.
    fn drop_invalid_response(&mut self, source: BatchError) -> Result<(), ReadError> {
        self.fetched = None;
        self.responses_without_progress = self.responses_without_progress.saturating_add(1);

        let is_damaged = matches!(source.fault, BatchErrorKind::Crc { .. });
        if !is_damaged || self.responses_without_progress >= MAX_RESPONSES_WITHOUT_PROGRESS {
            return Err(ReadError::Batch {
                partition: self.partition.clone(),
                source,
            });
        }
        debug!(partition = %self.partition, error = %source, "corrupt response, retrying");
        Ok(())
    }

    /// Sets the size of the next response, and counts a response that has brought no progress.
    fn end_of_response(&mut self) -> Result<(), ReadError> {
        let Some(fetched) = self.fetched.take() else {
            return Ok(());
        };

        if fetched.has_advanced {
            let doubled = self.usual_bytes.saturating_mul(2);
            self.usual_bytes = doubled.min(self.options.fetch_bytes);
            self.fetch_bytes = self.usual_bytes;
            return Ok(());
        }

        self.responses_without_progress = self.responses_without_progress.saturating_add(1);
        if self.responses_without_progress >= MAX_RESPONSES_WITHOUT_PROGRESS {
            return Err(ReadError::NoProgress {
                partition: self.partition.clone(),
                position: self.position,
            });
        }

        if let Some(cut_off) = fetched.batches.cut_off() {
            let doubled = self.fetch_bytes.saturating_mul(2);
            let needed_bytes = cut_off
                .wanted_bytes
                .map_or(doubled, |bytes| i32::try_from(bytes).unwrap_or(i32::MAX));
            self.fetch_bytes = self.fetch_bytes.max(needed_bytes);
        }
        Ok(())
    }

    /// Moves the position past a batch, and returns the part of it that is in the range, if any.
    fn visible_part(&mut self, batch: &RawBatch) -> Result<Option<VisibleBatch>, RecordsError> {
        let header = batch.header;
        let Some(fetched) = &mut self.fetched else {
            return Ok(None);
        };

        let limit = self.options.max_batch_bytes;
        let is_control = header.has(BatchHeader::CONTROL);
        let aborts = if is_control && header.has(BatchHeader::TRANSACTIONAL) {
            Some(is_abort_marker(batch, limit)?)
        } else {
            None
        };

        // `Aborted` tracks where aborted transactions end, so it must see every transaction marker,
        // even one before the reader's position.
        let ends_aborted = self.options.read_committed && aborts == Some(true);
        let is_hidden = fetched.aborted.hides(&header, ends_aborted);

        if header.end_offset() <= self.position {
            return Ok(None);
        }
        fetched.has_advanced = true;

        let range = self.position..self.end;
        let mut records = Vec::new();
        if !is_control && !is_hidden && header.base_offset < self.end {
            for record in Records::new(batch, limit)? {
                let record = record?;
                if range.contains(&record.offset) {
                    records.push(record);
                }
            }
        }

        self.position = header.end_offset().min(self.end);
        self.fetch_bytes = self.usual_bytes;
        self.responses_without_progress = 0;
        if header.base_offset >= self.end {
            return Ok(None);
        }

        Ok(Some(VisibleBatch {
            base_offset: header.base_offset,
            end_offset: header.end_offset(),
            producer_id: header.producer_id,
            leader_epoch: header.partition_leader_epoch,
            transactional: header.has(BatchHeader::TRANSACTIONAL),
            aborts,
            is_aborted: is_hidden && !is_control,
            size_bytes: header.size_bytes,
            records,
        }))
    }

    /// Gets a response with batches. `None` if the next batch of the log begins after the range.
    #[truemirror_host::boxed]
    async fn fetch(&self, deadline: Instant) -> Result<Option<FetchedBatches>, ReadError> {
        let backoff = Backoff::default();
        let mut failures = 0;
        let mut wait = Duration::ZERO;
        // A batch after the range proves that the rest of the range is a hole. If that batch
        // belongs to an open transaction, only a request without read_committed returns it.
        let mut reads_past_range = false;

        loop {
            let sent_at = Instant::now();
            let read_committed = self.options.read_committed && !reads_past_range;
            let data = match self.send(wait, deadline, read_committed).await {
                Ok(data) => data,
                Err(AttemptError::Fatal(error)) => return Err(error),
                Err(AttemptError::Retriable(error)) => {
                    self.prepare_retry(error, failures, deadline).await?;
                    failures = failures.saturating_add(1);
                    continue;
                }
            };

            let watermark = if self.options.read_committed {
                data.last_stable_offset
            } else {
                data.high_watermark
            };
            let has_open_transaction = data.high_watermark > data.last_stable_offset;
            let records = data.records.unwrap_or_default();
            if reads_past_range {
                if self.begins_after_range(records) {
                    return Ok(None);
                }
            } else if !records.is_empty() {
                let aborted = data.aborted_transactions.unwrap_or_default();
                let starts = aborted
                    .iter()
                    .map(|transaction| (transaction.producer_id, transaction.first_offset));
                return Ok(Some(self.split_into_batches(records, starts)));
            }

            let is_readable = watermark >= self.end;
            reads_past_range = read_committed && has_open_transaction && is_readable;
            let time_left = deadline.saturating_duration_since(Instant::now());
            if time_left.is_zero() {
                return Err(self.no_batch_in_time(watermark));
            }

            if !wait.is_zero() {
                // Some brokers respond immediately instead of waiting. This pause prevents a tight
                // loop.
                sleep_until((sent_at + backoff.first).min(deadline)).await;
            }
            wait = LONG_POLL.min(time_left);
        }
    }

    /// True if the first of these batches proves that the rest of the range is a hole.
    fn begins_after_range(&self, records: Bytes) -> bool {
        let first = Batches::new(records, self.options.max_batch_bytes).next();
        matches!(first, Some(Ok(batch)) if batch.header.base_offset >= self.end)
    }

    /// `aborted` has the producer and the first offset of each aborted transaction.
    fn split_into_batches(
        &self,
        records: Bytes,
        aborted: impl Iterator<Item = (ProducerId, i64)>,
    ) -> FetchedBatches {
        let hidden = aborted.filter(|_| self.options.read_committed);
        FetchedBatches {
            batches: Batches::new(records, self.options.max_batch_bytes),
            aborted: Aborted::new(hidden),
            has_advanced: false,
        }
    }

    /// Looks for a new leader, and pauses. Fails if the pause would reach the deadline.
    async fn prepare_retry(
        &self,
        error: TransientError,
        failures: u32,
        deadline: Instant,
    ) -> Result<(), ReadError> {
        let error = match error {
            // A broker that throttles us is still the leader.
            TransientError::LeftOut => error,
            other => self.refresh(deadline).await?.unwrap_or(other),
        };
        debug!(partition = %self.partition, position = self.position, %error, "not read yet");

        let pause = Backoff::default().pause(failures, random());
        if Instant::now() + pause >= deadline {
            return Err(self.unavailable(error));
        }
        sleep(pause).await;
        Ok(())
    }

    fn no_batch_in_time(&self, watermark: i64) -> ReadError {
        if watermark >= self.end {
            return self.unavailable(TransientError::NoBatch { watermark });
        }
        ReadError::NotYet {
            partition: self.partition.clone(),
            position: self.position,
            end: self.end,
            watermark,
        }
    }

    fn unavailable(&self, last: TransientError) -> ReadError {
        ReadError::Unavailable {
            partition: self.partition.clone(),
            position: self.position,
            after: self.options.patience,
            last: Box::new(last),
        }
    }

    /// Refreshes the leader of the partition. Returns the error if that fails.
    async fn refresh(&self, deadline: Instant) -> Result<Option<TransientError>, ReadError> {
        let topics = Topics::Named(vec![Arc::clone(&self.partition.topic)]);
        let metadata = match timeout_at(deadline, self.cluster.refresh(topics)).await {
            Err(_) => return Ok(Some(TransientError::MetadataLate)),
            Ok(Err(error)) => return Ok(Some(error.into())),
            Ok(Ok(metadata)) => metadata,
        };

        let topic_id = metadata.topic_id(&self.partition.topic);
        if !self.topic_id.may_be(topic_id) {
            return Err(ReadError::Recreated {
                partition: self.partition.clone(),
            });
        }
        Ok(None)
    }

    /// Sends one Fetch for this partition alone, without a session.
    async fn send(
        &self,
        wait: Duration,
        deadline: Instant,
        read_committed: bool,
    ) -> Result<PartitionData, AttemptError> {
        let (leader, current_leader_epoch) = self
            .cluster
            .leader(&self.partition)
            .ok_or(TransientError::NoLeader)?;
        let broker = self.replica.unwrap_or(leader);
        let connecting = self.cluster.broker(broker, self.options.lane);
        let connection = connecting.await.map_err(TransientError::Connect)?;
        if let Some(until) = connection.throttled_until() {
            sleep_until(until.min(deadline)).await;
        }

        let request = FetchRequest {
            max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: self.fetch_bytes,
            isolation_level: i8::from(read_committed),
            topics: vec![FetchTopic {
                topic: Arc::clone(&self.partition.topic),
                topic_id: self.topic_id,
                partitions: vec![FetchPartition {
                    partition: self.partition.partition,
                    current_leader_epoch,
                    fetch_offset: self.position,
                    partition_max_bytes: self.fetch_bytes,
                    ..Default::default()
                }],
            }],
            ..Default::default()
        };

        let timeout = self.options.request_timeout.saturating_add(wait);
        let response = connection
            .enqueue_fetch(&request, self.topic_id.is_zero(), timeout)
            .await
            .map_err(TransientError::from)?;
        self.check(response.error_code)?;

        let our_topics = response.responses.into_iter().filter(|topic| {
            topic.topic == self.partition.topic
                || (!topic.topic_id.is_zero() && topic.topic_id == self.topic_id)
        });
        let data = our_topics
            .flat_map(|topic| topic.partitions)
            .find(|data| data.partition_index == self.partition.partition)
            .ok_or(TransientError::LeftOut)?;

        if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
            return Err(self.out_of_range(broker, current_leader_epoch).await);
        }
        self.check(data.error_code)?;
        Ok(data)
    }

    fn check(&self, code: ErrorCode) -> Result<(), AttemptError> {
        match code {
            ErrorCode::NONE => Ok(()),
            code if is_retriable_leader_error(code) => Err(TransientError::Refused(code).into()),
            code => Err(AttemptError::Fatal(ReadError::Refused {
                partition: self.partition.clone(),
                position: self.position,
                code,
            })),
        }
    }

    /// Requests the start and end of the log, which an OFFSET_OUT_OF_RANGE response does not
    /// contain.
    async fn out_of_range(&self, broker: BrokerId, epoch: LeaderEpoch) -> AttemptError {
        let lane = self.options.lane;
        let limit = self.options.request_timeout;
        let kinds = [OffsetKind::LogStart, OffsetKind::HighWatermark];
        let ends = LogEnds::new(&self.cluster, lane, limit, kinds);
        let offsets = ends.one_at(broker, (self.partition.clone(), epoch)).await;
        let [log_start, high_watermark] = match offsets {
            Ok(offsets) => offsets,
            Err(EndsError::Request { source, .. }) => return source.into(),
            Err(_) => return TransientError::LeftOut.into(),
        };

        if (log_start..=high_watermark).contains(&self.position) {
            // The offset was out of range for a moment, while the leader changed.
            return TransientError::Refused(ErrorCode::OFFSET_OUT_OF_RANGE).into();
        }
        AttemptError::Fatal(ReadError::OutOfRange {
            partition: self.partition.clone(),
            position: self.position,
            log_start,
            high_watermark,
        })
    }
}
