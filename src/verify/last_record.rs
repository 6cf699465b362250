//! A cheap divergence check: does the original log still have the last record of its mirrored copy?
//! It reads only the end of the copy.

use std::ops::Range;

use truemirror_kafka::record_format::same;
use truemirror_kafka::records::isolation::IsolationLevel::ReadUncommitted;
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::{ReadError, VisibleReader};
use truemirror_wire::fillers::{FILLER_TIME, is_filler};
use truemirror_wire::records::Record;

/// How many offsets at the end of the copy are searched for a record. Each size is tried only if
/// the previous one has found nothing.
const WINDOWS: [i64; 3] = [2, 100, 10_000];

/// False if the `original` has lost the last record in `range` of its `copy`, or has another record
/// at its offset. True also if retention or compaction has removed the record, or if the end of the
/// copy has no record.
///
/// # Errors
/// See [`ReadError`].
pub async fn is_in_original(
    original: &Log,
    copy: &Log,
    range: Range<i64>,
) -> Result<bool, ReadError> {
    // Once mirroring has stopped, clients write to the topic and may have a transaction open. A
    // committed read would end there, so both logs are read uncommitted.
    let reader = |log: &Log, range| log.read(range, ReadUncommitted).sparing();

    for window in WINDOWS {
        let from = range.end.saturating_sub(window).max(range.start);
        if let Some(record) = last_record(reader(copy, from..range.end)).await? {
            let at = record.offset..record.offset.saturating_add(1);
            return has_record(reader(original, at), &record).await;
        }
        if from == range.start {
            break;
        }
    }
    Ok(true)
}

/// Returns the last record that is not part of an aborted transaction. A transaction whose marker
/// is not in the range counts as aborted.
async fn last_record(mut reader: VisibleReader) -> Result<Option<Record>, ReadError> {
    let mut last = None;
    let mut undecided = None;

    while let Some(mut batch) = reader.next().await? {
        // Fillers are skipped, because the source may have a transaction marker or an aborted
        // record there.
        let record = batch
            .records
            .drain(..)
            .rfind(|record| record.timestamp != FILLER_TIME || !is_filler(record));

        match (batch.aborts, record) {
            (Some(aborts), _) => {
                let ended = undecided.take_if(|(producer, _)| *producer == batch.producer_id);
                if !aborts && let Some((_, record)) = ended {
                    last = Some(record);
                }
            }
            (None, Some(record)) if batch.transactional => {
                undecided = Some((batch.producer_id, record));
            }
            (None, Some(record)) => {
                last = Some(record);
                undecided = None;
            }
            (None, None) => {}
        }
    }
    Ok(last)
}

async fn has_record(mut reader: VisibleReader, record: &Record) -> Result<bool, ReadError> {
    match reader.next().await {
        Ok(Some(batch)) => Ok(match batch.records.first() {
            Some(at_source) => same(at_source, record),
            // The original has no record at this offset. Compaction explains that, unless the
            // offset holds a transaction marker: then the original was written differently from the
            // copy.
            None => batch.aborts.is_none() || batch.base_offset != record.offset,
        }),
        Ok(None) => Ok(true),
        Err(ReadError::OutOfRange { log_start, .. }) => Ok(log_start > record.offset),
        Err(ReadError::NotYet { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}
