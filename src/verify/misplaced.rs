//! Checks whether a destination log ends with a misplaced append. An overlap sends appends without
//! waiting for earlier ones to replicate. If leader elections lose an earlier one, such an append
//! can land at too low an offset.
//!
//! The usual comparison can miss this: it reads only a few offsets of large records, and excuses a
//! missing record in a compacted topic.

use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::append::unconfirmed::{
    MAX_OFFSETS, TailBatch, TailFinding, UnconfirmedOffsets, check_tail,
};
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::EndsError;
use truemirror_kafka::record_format::same_content;
use truemirror_kafka::records::isolation::IsolationLevel::ReadCommitted;
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::ReadError;
use truemirror_wire::records::Record;

use super::ends::offsets_of;

#[derive(Debug, thiserror::Error)]
pub enum TailReadError {
    #[error(transparent)]
    Ends(#[from] EndsError),
    #[error(transparent)]
    Records(#[from] ReadError),
}

/// Returns the offsets that the last append below `end` has written, if that append may be
/// misplaced. Usually reads two batches.
#[truemirror_host::boxed]
pub async fn read_unconfirmed(
    copy: &Log,
    end: i64,
) -> Result<Option<UnconfirmedOffsets>, ReadError> {
    let mut batches: Vec<TailBatch> = Vec::new();
    loop {
        let if_removed = match check_tail(&batches) {
            TailFinding::Confirmed => return Ok(None),
            TailFinding::Unconfirmed(offsets) => return Ok(Some(offsets)),
            TailFinding::NeedsEarlierBatch(offsets) => offsets,
        };

        let unread_end = batches.last().map_or(end, |batch| batch.first_offset);
        if unread_end <= 0 {
            return Ok(None);
        }
        match copy.batch_at(unread_end - 1).await {
            Ok(Some(batch)) if is_of_truemirror(batch.producer_id) => batches.push(TailBatch {
                first_offset: batch.base_offset,
                end_offset: batch.end_offset,
                leader_epoch: batch.leader_epoch,
                is_control: batch.aborts.is_some(),
            }),
            Ok(Some(_)) => return Ok(None),
            Ok(None) | Err(ReadError::OutOfRange { .. }) => return Ok(if_removed),
            Err(error) => return Err(error),
        }
    }
}

/// True if, at `offsets`, the copy has control records in place of a source record, or has a batch
/// at a lower offset than the source has it. All other differences are left to the usual
/// comparison.
#[truemirror_host::boxed]
pub async fn is_misplaced(
    source: &Log,
    copy: &Log,
    offsets: UnconfirmedOffsets,
) -> Result<bool, TailReadError> {
    let Some(original) = next_record(source, offsets.first_offset).await? else {
        return Ok(false);
    };
    let Some(batch) = copy.batch_at(offsets.first_offset).await? else {
        return Ok(false);
    };

    Ok(match batch.records.first() {
        Some(record) => record.offset < original.offset && same_content(record, &original),
        None => batch.aborts.is_some() && original.offset < offsets.end_offset,
    })
}

/// Returns the first record that consumers see from `offset` on. Searches only `MAX_OFFSETS`, the
/// most by which an append can be misplaced.
async fn next_record(log: &Log, offset: i64) -> Result<Option<Record>, TailReadError> {
    let kinds = [OffsetKind::LogStart, OffsetKind::LastStable];
    let [start, end] = offsets_of(log, kinds).await?;

    let range = offset.max(start)..offset.saturating_add(MAX_OFFSETS).min(end);
    let mut reader = log.read(range, ReadCommitted).sparing();
    while let Some(batch) = reader.next().await? {
        if let Some(record) = batch.records.into_iter().next() {
            return Ok(Some(record));
        }
    }
    Ok(None)
}
