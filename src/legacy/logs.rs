//! Keeps the released Rust API working: helpers that read the records of a Kafka partition one by
//! one, read its last records, and find the first difference between two lists of records. The
//! program itself no longer uses them.

use std::ops::Range;

use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::records::isolation::IsolationLevel;
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::{ReadError, ReadOptions, VisibleReader};
use truemirror_kafka::records::tail::Tail;
use truemirror_wire::records::Record;

/// The largest fetch of [`tail`].
const TAIL_FETCH_BYTES: i32 = 1 << 20;

/// Reads the records of a log one by one.
#[derive(Debug)]
pub struct Cursor {
    reader: Option<VisibleReader>,
    records: std::vec::IntoIter<Record>,
    batch_end: Option<i64>,
}

impl Cursor {
    /// Without a reader there are no records.
    pub fn new(reader: Option<VisibleReader>) -> Self {
        Self {
            reader,
            records: Vec::new().into_iter(),
            batch_end: None,
        }
    }

    /// The offset of the next record; `None` at the end.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn offset(&mut self) -> Result<Option<i64>, ReadError> {
        while self.records.as_slice().is_empty()
            && let Some(reader) = &mut self.reader
            && let Some(batch) = reader.next().await?
        {
            self.batch_end = Some(batch.end_offset);
            self.records = batch.records.into_iter();
        }
        Ok(self.records.as_slice().first().map(|record| record.offset))
    }

    /// The next record.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn next(&mut self) -> Result<Option<Record>, ReadError> {
        self.offset().await?;
        Ok(self.records.next())
    }

    /// The record at `offset`, if there is one. Skips all earlier records.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn at(&mut self, offset: i64) -> Result<Option<Record>, ReadError> {
        while self.offset().await?.is_some_and(|next| next <= offset) {
            if let Some(record) = self.records.next().filter(|record| record.offset == offset) {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    /// The next offset after the batch that was read last.
    pub const fn batch_end(&self) -> Option<i64> {
        self.batch_end
    }
}

/// Reads the last 100 offsets of `range`, or the last 1,000 if those records have fewer than
/// `enough_bytes`, but at most about 1 MiB.
pub async fn tail(
    cluster: &Cluster,
    partition: &TopicPartition,
    topic_id: TopicId,
    range: Range<i64>,
    enough_bytes: usize,
    options: ReadOptions,
) -> Result<Tail, ReadError> {
    let mut log = Log::new(cluster, partition, topic_id);
    log.options = options;
    log.options.fetch_bytes = options.fetch_bytes.min(TAIL_FETCH_BYTES);

    let isolation = if options.read_committed {
        IsolationLevel::ReadCommitted
    } else {
        IsolationLevel::ReadUncommitted
    };
    truemirror_kafka::records::tail::tail(&log, range, enough_bytes, isolation).await
}

/// The first difference between two lists of visible records in log order, as positions in both
/// lists.
pub fn first_difference<R>(
    source: &[R],
    destination: &[R],
    same: impl Fn(&R, &R) -> bool,
) -> Option<usize> {
    let shorter = source.len().min(destination.len());
    let differing = source
        .iter()
        .zip(destination)
        .position(|(original, copy)| !same(original, copy));
    differing.or_else(|| (source.len() != destination.len()).then_some(shorter))
}
