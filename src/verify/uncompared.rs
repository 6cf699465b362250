//! Decides whether the destination's oldest records came from the source, when they cannot be
//! compared because the source has already deleted those offsets. Records that did not must be
//! saved to another topic before they are removed.
//!
//! For the last turn, truemirror has stored up to which offset records were copied. But the log
//! that was read then may since have lost its tail, and have other records at the same offsets.
//! Those have a later leader epoch.

use std::ops::Range;

use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::records::align::CommonRecords;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::types::LeaderEpoch;
use truemirror_kafka::records::isolation::IsolationLevel::{ReadCommitted, ReadUncommitted};
use truemirror_wire::empties::is_empty;

use super::ends::Ends;
use super::sides::{SideError, Sides, Unread};

/// True if the source now has other records at the offsets `removed` than those that the last turn
/// copied before it was stopped. The destination has deleted these offsets, so the records cannot
/// be compared.
pub(super) async fn is_replaced(
    sides: &Sides,
    common: CommonRecords,
    removed: Range<i64>,
) -> Result<bool, Unread> {
    let Some(last_turn) = common.newest_turn else {
        return Ok(false);
    };
    if common.stopped_end().is_none() || removed.is_empty() {
        return Ok(false);
    }

    let batch = sides.source.batch_at(removed.end.saturating_sub(1)).await;
    let Some(batch) = batch.map_err(Unread::source)? else {
        return Ok(false);
    };
    Ok(match last_turn.history.source_epoch {
        // No epoch is stored if the turn ended at offsets whose records had expired before they
        // were mirrored. Another mirror may have copied records to those offsets since, which
        // truemirror's producer id reveals.
        LeaderEpoch::NONE => is_of_truemirror(batch.producer_id),
        epoch => batch.leader_epoch > epoch,
    })
}

/// Returns `common`, extended over the offsets `removed` that the destination has deleted, if the
/// source has only control records there. truemirror wrote those when the last turn, which ran in
/// the opposite direction, was stopped. So the destination is not missing any record.
pub(super) async fn with_removed_stop(
    sides: &Sides,
    common: CommonRecords,
    removed: Range<i64>,
) -> Result<CommonRecords, Unread> {
    let unshared = removed.start.max(common.shared_end)..removed.end;
    if unshared.is_empty()
        || !common.from_destination
        || !common.is_of_stop(removed.end.saturating_sub(1))
    {
        return Ok(common);
    }

    let records = sides.first_records(Side::Source, unshared, ReadUncommitted);
    if records.await?.is_some() {
        return Ok(common);
    }
    Ok(CommonRecords {
        shared_end: removed.end,
        ..common
    })
}

/// Both logs with their ends, and what is stored about the records that they share.
#[derive(Debug)]
pub(super) struct Uncompared<'a> {
    pub(super) sides: &'a Sides,
    pub(super) common: CommonRecords,
    pub(super) source: Ends,
    pub(super) destination: Ends,
}

impl<'a> Uncompared<'a> {
    /// Reads the ends of both logs.
    pub(super) async fn read(sides: &'a Sides, common: CommonRecords) -> Result<Self, SideError> {
        let BySide {
            source,
            destination,
        } = sides.both_ends().await?;
        Ok(Self {
            sides,
            common,
            source,
            destination,
        })
    }

    /// Returns the first offset below the source's log start at which the destination has a record
    /// that the source may never have had.
    pub(super) async fn own_from(&self) -> Result<Option<i64>, Unread> {
        if self.range_from(0).is_empty() {
            return Ok(None);
        }

        let copied_end = self.copied_end().await?;
        // If the turn is still running, the mirror may have copied more since its progress was last
        // stored. So the batches that truemirror wrote in this turn count as copies too.
        let running = self.common.running();
        let running = running.filter(|turn| copied_end >= turn.copied_end);
        let copies_from = running.map_or(i64::MAX, |turn| turn.written_from);
        self.first_own_record(copied_end, copies_from).await
    }

    /// Like [`Self::own_from`], for a log that the mirror has already checked below `offset`. All
    /// later batches that truemirror wrote are copies, so only the records of clients are reported.
    pub(super) async fn written_by_client_from(&self, offset: i64) -> Result<Option<i64>, Unread> {
        self.first_own_record(offset, 0).await
    }

    /// True if the destination has, or may have, a committed record below the source's log start
    /// offset. An open transaction hides the records after it.
    pub(super) async fn has_older_record(&self) -> Result<bool, Unread> {
        let older_end = self.source.log_start.min(self.destination.high_watermark);
        if self.destination.last_stable < older_end {
            return Ok(true);
        }

        let older = self.range_from(0);
        let records = self
            .sides
            .first_records(Side::Destination, older, ReadCommitted);
        Ok(records.await?.is_some())
    }

    /// Returns the destination's offsets from `offset` up to the source's log start, but not beyond
    /// the destination's last stable offset.
    fn range_from(&self, offset: i64) -> Range<i64> {
        let end = self.source.log_start.min(self.destination.last_stable);
        offset.max(self.destination.log_start)..end
    }

    /// Returns the offset of the first record from `offset` on that is not a copy. Batches that
    /// truemirror wrote count as copies from `copies_from` on.
    async fn first_own_record(&self, offset: i64, copies_from: i64) -> Result<Option<i64>, Unread> {
        let mut reader = self
            .sides
            .destination
            .read(self.range_from(offset), ReadCommitted)
            .sparing();
        while let Some(batch) = reader.next().await.map_err(Unread::destination)? {
            let Some(first) = batch.records.first() else {
                continue;
            };
            let is_ours = is_of_truemirror(batch.producer_id);
            if is_ours && batch.records.iter().all(is_empty) {
                // truemirror wrote these empty records only to use up the offsets below the
                // source's log start.
                continue;
            }
            if !is_ours || batch.base_offset < copies_from {
                return Ok(Some(first.offset));
            }
        }
        Ok(None)
    }

    /// Returns the offset below which the records that the last turn copied are still in the log
    /// from which they were copied. It is lower than the stored offset if that log has lost its
    /// tail since.
    pub(super) async fn copied_end(&self) -> Result<i64, Unread> {
        let Some(history) = self.common.newest_turn.map(|turn| turn.history) else {
            return Ok(0);
        };
        let (side, ends) = if self.common.from_destination {
            (Side::Destination, self.destination)
        } else {
            (Side::Source, self.source)
        };

        let end = history.copied_end.min(ends.high_watermark);
        if ends.log_start >= end {
            return Ok(end);
        }
        if history.source_epoch == LeaderEpoch::NONE {
            // Without a leader epoch, nothing proves that the log still has the copied records. If
            // it is the source, they are assumed to be there. If it is now the destination, all its
            // records count as its own.
            return Ok(if side == Side::Source { end } else { 0 });
        }

        // A binary search for the end of the leader epoch in which the last record was copied. The
        // first probe is at the last offset, which settles the usual case.
        let mut kept_end = ends.log_start;
        let mut lost_from = end;
        let mut start = end.saturating_sub(1);
        while kept_end < lost_from {
            let reader = self.sides.log(side).read(start..lost_from, ReadUncommitted);
            let batch = reader.sparing().next().await;
            match batch.map_err(|error| Unread { side, error })? {
                Some(batch) if batch.leader_epoch <= history.source_epoch => {
                    kept_end = batch.end_offset.min(lost_from);
                }
                _ => lost_from = start,
            }
            start = kept_end.midpoint(lost_from);
        }
        Ok(if kept_end > ends.log_start {
            kept_end
        } else {
            0
        })
    }
}
