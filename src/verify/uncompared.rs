//! Decides whether the destination's oldest records came from the source, when they cannot be
//! compared because the source has already deleted those offsets. Records that did not must be
//! rescued before they are removed.
//!
//! The recorded history of the last *turn* (a period of mirroring in one direction) says up to
//! which offset they were copied. But the log that was read then may since have lost its tail, and
//! have other records at the same offsets. Those have a later leader epoch.

use std::ops::Range;

use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::records::align::CommonRecords;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::types::LeaderEpoch;
use truemirror_kafka::records::isolation::IsolationLevel::{ReadCommitted, ReadUncommitted};
use truemirror_wire::empties::is_empty;

use super::ends::Ends;
use super::sides::{SideError, Sides, Unread};

/// True if the source has received other records at these offsets since a stopped turn copied them.
/// The destination has `removed` the offsets.
pub(super) async fn is_replaced(
    sides: &Sides,
    common: CommonRecords,
    removed: Range<i64>,
) -> Result<bool, Unread> {
    let Some(last_turn) = common.fact else {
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
        // A turn that ended in a gap has no epoch. Another mirror can have copied records into
        // that gap since.
        LeaderEpoch::NONE => is_of_truemirror(batch.producer_id),
        epoch => batch.leader_epoch > epoch,
    })
}

/// Counts the control records of the last stop at the source as shared, if the destination has
/// `removed` their offsets. The destination lacks no record there.
pub(super) async fn with_removed_stop(
    sides: &Sides,
    common: CommonRecords,
    removed: Range<i64>,
) -> Result<CommonRecords, Unread> {
    let unshared = removed.start.max(common.below)..removed.end;
    if unshared.is_empty()
        || !common.from_destination
        || !common.is_of_stop(removed.end.saturating_sub(1))
    {
        return Ok(common);
    }

    let mut reader = sides.source.read(unshared, ReadUncommitted).sparing();
    while let Some(batch) = reader.next().await.map_err(Unread::source)? {
        if !batch.records.is_empty() {
            return Ok(common);
        }
    }
    Ok(CommonRecords {
        below: removed.end,
        ..common
    })
}

/// Both logs, and their history.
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

    /// The first offset below the source's log start with a record that the source may never have
    /// had.
    pub(super) async fn own_from(&self) -> Result<Option<i64>, Unread> {
        if self.range_from(0).is_empty() {
            return Ok(None);
        }

        let copied_end = self.copied_end().await?;
        // The mirror has copied more since its turn was last recorded.
        let running = self.common.running();
        let running = running.filter(|turn| copied_end >= turn.copied_end);
        let copies_from = running.map_or(i64::MAX, |turn| turn.written_from);
        self.first_own_record(copied_end, copies_from).await
    }

    /// Like [`Self::own_from`], for a log that the mirror has checked below `offset`. All later
    /// batches of truemirror are copies.
    pub(super) async fn written_by_client_from(&self, offset: i64) -> Result<Option<i64>, Unread> {
        self.first_own_record(offset, 0).await
    }

    /// The decided offsets of the destination from `offset` up to the source's log start.
    fn range_from(&self, offset: i64) -> Range<i64> {
        let end = self.source.log_start.min(self.destination.last_stable);
        offset.max(self.destination.log_start)..end
    }

    /// The first record from `offset` on that is no copy. The batches of truemirror count as copies
    /// from `copies_from` on.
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
                // The fillers of a prefix.
                continue;
            }
            if !is_ours || batch.base_offset < copies_from {
                return Ok(Some(first.offset));
            }
        }
        Ok(None)
    }

    /// The end of the records that the newest turn copied, and that the log from which it read has
    /// not lost.
    pub(super) async fn copied_end(&self) -> Result<i64, Unread> {
        let Some(history) = self.common.fact.map(|fact| fact.history) else {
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
            // Without proof, the records of an old source count as its own.
            return Ok(if side == Side::Source { end } else { 0 });
        }

        // A binary search for the end of the epoch. The first probe is at the last offset, which
        // settles the usual case.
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
