//! Scans a log for things that a restricted destination cannot reproduce: offsets without a record,
//! and batches above a size limit. Each scan stops at its first hit. The caller sets the time
//! limit.

use std::ops::Range;

use super::read_error::ReadError;
use super::reader::VisibleReader;

/// True if `range` has a hole. A transaction counts, because its marker takes an offset. `reader`
/// must read this range, including aborted transactions.
pub async fn has_hole(mut reader: VisibleReader, range: Range<i64>) -> Result<bool, ReadError> {
    // Without a hole, the records that were read end at this offset.
    let mut dense_end = range.start;
    while let Some(batch) = reader.next().await? {
        let records = i64::try_from(batch.records.len()).unwrap_or(i64::MAX);
        dense_end = dense_end.saturating_add(records);
        if batch.transactional || dense_end < batch.end_offset.min(range.end) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// True if a batch with records to copy is larger than `limit_bytes`.
pub async fn has_larger_batch(
    mut reader: VisibleReader,
    limit_bytes: usize,
) -> Result<bool, ReadError> {
    while let Some(batch) = reader.next().await? {
        if batch.size_bytes > limit_bytes && !batch.records.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}
