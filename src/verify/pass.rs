//! Reads an offset range of the source and destination logs side by side, and compares the records
//! up to the first difference. It also updates the progress counters. `partition` chooses the
//! range.

use truemirror_domain::side::Side;
use truemirror_kafka::record_format::quote;
use truemirror_kafka::records::isolation::IsolationLevel::{self, ReadCommitted};

use super::Progress;
use super::guarantees::Guarantees;
use super::report::{Difference, LogRange};
use super::sides::{Sides, Unread};
use super::times::Probes;
use super::zip::{DESTINATION, Entry, SOURCE, ZipEvent, ZipReader};
use crate::comparer::{Comparer, Mismatch};

/// The reasons of a [`Difference`] in which one side has no record.
pub(super) const MISSING: &str = "the record is missing at the destination";
pub(super) const SURPLUS: &str = "only the destination has a record here";
const CLEANED_EARLY: &str = "the destination lacks a record that min.compaction.lag.ms \
                             guarantees; wait with a failover until this time has passed, or \
                             mirror the topic again: docs/runbook/failed.md#mirror-a-topic-again";

/// What one attempt to compare a partition has added to the progress counters. Dropping it without
/// calling `keep` subtracts that again.
pub(super) struct Counted<'a> {
    progress: &'a Progress,
    offsets: u64,
    records: u64,
}

impl<'a> Counted<'a> {
    pub(super) fn new(progress: &'a Progress) -> Self {
        Self {
            progress,
            offsets: 0,
            records: 0,
        }
    }

    /// Raises the counts to these totals. A second pass over the range counts nothing again.
    pub(super) fn reached(&mut self, offsets: i64, records: u64) {
        let offsets = u64::try_from(offsets).unwrap_or(0);
        let more = offsets.saturating_sub(self.offsets);
        Progress::add(&self.progress.offsets_done, more);
        self.offsets = self.offsets.saturating_add(more);

        let more = records.saturating_sub(self.records);
        Progress::add(&self.progress.records, more);
        self.records = self.records.saturating_add(more);
    }

    /// Called when the comparison of the partition has ended. Keeps the progress, and counts all
    /// `planned` offsets as done.
    pub(super) fn keep(mut self, planned: u64) {
        let rest = planned.saturating_sub(self.offsets);
        Progress::add(&self.progress.offsets_done, rest);
        self.offsets = 0;
        self.records = 0;
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        Progress::take_back(&self.progress.offsets_done, self.offsets);
        Progress::take_back(&self.progress.records, self.records);
    }
}

/// One pass over a range of both logs.
pub(super) struct Pass<'s> {
    sides: &'s Sides,
    range: LogRange,
    /// How the destination is read. The source is always read committed.
    isolation: IsolationLevel,
    /// The offset of the last compared record.
    pub(super) position: i64,
    pub(super) records: u64,
    pub(super) source_bytes: u64,
    /// The number of control records at the destination.
    pub(super) control_offsets: u64,
    /// True if the destination has records of transactions.
    pub(super) transactional: bool,
    pub(super) probes: Probes,
}

impl<'s> Pass<'s> {
    pub(super) fn new(sides: &'s Sides, range: LogRange, isolation: IsolationLevel) -> Self {
        Self {
            sides,
            range,
            isolation,
            position: range.start,
            records: 0,
            source_bytes: 0,
            control_offsets: 0,
            transactional: false,
            probes: Probes::new(range),
        }
    }

    /// Compares up to the first difference. A missing record counts as one if `guarantees` says
    /// that compaction cannot have removed it yet.
    pub(super) async fn run(
        &mut self,
        comparer: &mut Comparer,
        guarantees: Guarantees,
        counted: &mut Counted<'_>,
    ) -> Result<Option<Difference>, Unread> {
        let LogRange { start, end } = self.range;
        let copy = self.sides.destination.read(start..end, self.isolation);
        let mut logs = ZipReader::new(self.sides.source.read(start..end, ReadCommitted), [copy]);

        while let Some(event) = logs.next().await? {
            if let ZipEvent::Batch(log) = event
                && let Some(batch) = logs.zip.batch(log)
            {
                match (log, batch.aborts) {
                    (SOURCE, _) => self.source_bytes += batch.size_bytes.try_into().unwrap_or(0),
                    (_, Some(_)) => self.control_offsets += 1,
                    (_, None) => self.transactional |= batch.transactional,
                }
                counted.reached(self.position.saturating_sub(start), self.records);
                continue;
            }

            let pair = logs.zip.pair(DESTINATION);
            let (source_record, destination_record) = pair.records();
            self.position = pair.offset;
            let mismatch = comparer.compare(source_record, destination_record);
            let reason = match (mismatch, source_record) {
                (Some(Mismatch::Parts(parts)), _) => format!("the records differ in: {parts}"),
                (Some(Mismatch::Only(Side::Source)), _) => MISSING.to_owned(),
                (Some(Mismatch::Only(Side::Destination)), _) => SURPLUS.to_owned(),
                (None, Some(record)) if destination_record.is_some() => {
                    self.records += 1;
                    self.probes.add(record);
                    continue;
                }
                (None, Some(record)) if guarantees.keeps_version(record) => CLEANED_EARLY.into(),
                (None, _) => continue,
            };

            let writer = destination_record.and(pair.destination.batch);
            return Ok(Some(Difference {
                offset: Some(pair.offset),
                reason,
                source: Some(self.describe(Side::Source, pair.source).await?),
                destination: Some(self.describe(Side::Destination, pair.destination).await?),
                destination_producer_id: writer.map(|batch| batch.producer_id),
                only_at_destination: source_record.is_none(),
            }));
        }

        counted.reached(end.saturating_sub(start), self.records);
        Ok(None)
    }

    /// Describes for an operator what one log has at the current position.
    async fn describe(&self, side: Side, entry: Entry<'_>) -> Result<String, Unread> {
        let here = match (entry.record, entry.batch.and_then(|batch| batch.aborts)) {
            (Some(record), _) => return Ok(quote(record)),
            (None, Some(_)) => "a control record, which no consumer gets",
            (None, None) => "nothing",
        };

        let rest = self.position..self.range.end;
        let isolation = match side {
            Side::Source => ReadCommitted,
            Side::Destination => self.isolation,
        };
        let next = self.sides.first_records(side, rest, isolation).await?;
        let next_record = next.as_ref().and_then(|batch| batch.records.first());
        Ok(match next_record {
            Some(next) => format!("{here}, the next record is at {}", next.offset),
            None => format!("{here}, and no record up to the end"),
        })
    }
}
