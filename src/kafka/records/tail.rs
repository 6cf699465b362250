//! Reads the *tail* of a log: a window of its last offsets, limited to about 1 MiB. Comparing the
//! tails of two logs is a cheap way to check that they match, for example before mirroring resumes.

use std::ops::Range;

use truemirror_wire::records::Record;

use super::isolation::IsolationLevel;
use super::log::Log;
use crate::records::reader::{ReadError, VisibleBatch, VisibleReader};

/// The largest window that [`tail`] returns, in bytes. The last offset is returned whatever its
/// size.
const TAIL_BYTES: usize = 1 << 20;

/// The window sizes of [`tail`], in offsets. At startup a window of every partition is read, so the
/// usual one is small.
const USUAL_OFFSETS: i64 = 100;
const LONG_OFFSETS: i64 = 1_000;
const SHORT_OFFSETS: i64 = 10;

/// The end of a log, as far back as [`tail`] could read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tail {
    /// First offset of the window.
    pub from: i64,
    /// Every batch that reaches into the window, in order.
    pub batches: Vec<VisibleBatch>,
}

impl Tail {
    /// An estimate of the window's bytes in the log. The first batch counts with its share of
    /// offsets in the window.
    pub fn stored_bytes(&self) -> usize {
        let share = |batch: &VisibleBatch| {
            let offsets = |from: i64| usize::try_from(batch.end_offset.saturating_sub(from)).ok();
            let inside = offsets(batch.base_offset.max(self.from))?;
            let bytes = batch.size_bytes.saturating_mul(inside);
            bytes.checked_div(offsets(batch.base_offset)?)
        };
        self.batches.iter().filter_map(share).sum()
    }
}

/// Reads the last 100 offsets of `range`, or the last 1,000 if those records have fewer than
/// `enough_bytes`. Reads fewer offsets if they take more than about 1 MiB, stored or decompressed.
/// Always reads the last offset. Reads nothing below the start of the log.
///
/// # Errors
/// See [`ReadError`].
#[truemirror_host::boxed]
pub async fn tail(
    log: &Log,
    range: Range<i64>,
    enough_bytes: usize,
    isolation: IsolationLevel,
) -> Result<Tail, ReadError> {
    let range_start = range.start;
    let end = range.end;
    let last = |offsets| read_last(log, range_start..end, offsets, isolation);

    if let Some(usual) = last(USUAL_OFFSETS).await? {
        let records = usual.batches.iter().flat_map(|batch| &batch.records);
        let has_enough = records.map(content_bytes).sum::<usize>() >= enough_bytes;
        if usual.from <= range_start || has_enough {
            return Ok(usual);
        }
        return Ok(last(LONG_OFFSETS).await?.unwrap_or(usual));
    }

    if let Some(short) = last(SHORT_OFFSETS).await? {
        return Ok(short);
    }
    Ok(last(1).await?.unwrap_or(Tail {
        from: end,
        batches: Vec::new(),
    }))
}

/// Reads the last `offsets` of the range. `None` if they are several, and have too many bytes.
async fn read_last(
    log: &Log,
    range: Range<i64>,
    offsets: i64,
    isolation: IsolationLevel,
) -> Result<Option<Tail>, ReadError> {
    let end = range.end;
    let mut from = end.saturating_sub(offsets).max(range.start).min(end);
    // A single offset is returned whatever its size.
    let limit_bytes = if offsets == 1 { usize::MAX } else { TAIL_BYTES };

    loop {
        let reader = log.read(from..end, isolation);
        match read_window(reader, limit_bytes).await {
            // The log was trimmed meanwhile. The window begins higher with every try, so the loop
            // ends.
            Err(ReadError::OutOfRange { log_start, .. }) if log_start > from => {
                from = log_start.min(end);
            }
            batches => return Ok(batches?.map(|batches| Tail { from, batches })),
        }
    }
}

/// Returns the first offset that has to be compared, in a range that two logs share from earlier
/// mirroring. Comparing the last batch with records is enough to prove that one log is a copy of
/// the other. If the range has transactions, the comparison starts no later than the first of them,
/// because a switch or failover does not copy transactions that are still open.
///
/// # Errors
/// See [`ReadError`].
pub async fn proof_start(mut reader: VisibleReader, end: i64) -> Result<i64, ReadError> {
    let range_start = reader.position();
    let mut start = range_start;
    while reader.position() < end
        && let Some(batch) = reader.next().await?
        && !batch.transactional
        && batch.base_offset < end
    {
        if !batch.records.is_empty() {
            start = batch.base_offset.max(range_start);
        }
    }
    Ok(start)
}

/// Reads all batches of the reader. `None` if they have more than `limit_bytes`.
async fn read_window(
    mut reader: VisibleReader,
    limit_bytes: usize,
) -> Result<Option<Vec<VisibleBatch>>, ReadError> {
    let mut batches = Vec::new();
    let mut size_bytes = 0_usize;
    while let Some(batch) = reader.next().await? {
        let decompressed: usize = batch.records.iter().map(content_bytes).sum();
        size_bytes = size_bytes.saturating_add(batch.size_bytes.max(decompressed));
        if size_bytes > limit_bytes {
            return Ok(None);
        }
        batches.push(batch);
    }
    Ok(Some(batches))
}

/// Bytes of key, value and headers.
pub fn content_bytes(record: &Record) -> usize {
    let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
    let headers = record.headers.iter();
    let headers: usize = headers
        .map(|header| header.key.len().saturating_add(length(&header.value)))
        .sum();
    length(&record.key)
        .saturating_add(length(&record.value))
        .saturating_add(headers)
}
