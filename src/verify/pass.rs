//! Compares a range of both logs in one pass, record by record, up to the first difference. Must not interpret the ends of the logs.

use std::vec;

use truemirror_domain::types::ProducerId;
use truemirror_kafka::cluster::Side;
use truemirror_kafka::record_format::describe;
use truemirror_kafka::records::reader::{ReadError, VisibleReader};
use truemirror_wire::records::Record;

use super::Progress;
use super::guarantees::Guarantees;
use super::report::{Difference, LogRange};
use super::sides::Sides;
use super::times::Probes;
use crate::comparer::{Comparer, Mismatch};

/// The reasons of a [`Difference`] if one side has no record.
pub(super) const MISSING: &str = "the record is missing at the destination";
pub(super) const SURPLUS: &str = "only the destination has a record here";
const CLEANED_EARLY: &str = "the destination lacks a record that min.compaction.lag.ms guarantees; wait with a failover until this \
    time has passed, or mirror the topic again: docs/failures.md#mirror-a-topic-again";

/// A log that could not be read.
#[derive(Debug)]
pub(super) struct Unread {
    pub(super) side: Side,
    pub(super) error: ReadError,
}

impl Unread {
    pub(super) const fn source(error: ReadError) -> Self {
        let side = Side::Source;
        Self { side, error }
    }

    pub(super) const fn destination(error: ReadError) -> Self {
        let side = Side::Destination;
        Self { side, error }
    }
}

/// The progress of one attempt. A drop without `keep` takes it back.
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

    /// Ends the partition: all planned offsets count as done.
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

/// The records of one side, in order.
pub(super) struct Stream {
    side: Side,
    reader: VisibleReader,
    records: vec::IntoIter<Record>,
    producer_id: ProducerId,
    head: Option<Record>,
    ended: bool,
    /// Ranges of control batches between the last record and the next. Adjacent ranges are joined.
    controls: Vec<LogRange>,
    pub(super) bytes: u64,
    /// How many offsets have control batches.
    pub(super) control_offsets: u64,
    /// True if it has records of transactions.
    pub(super) transactional: bool,
}

impl Stream {
    fn new(sides: &Sides, side: Side, range: LogRange, read_committed: bool) -> Self {
        Self {
            side,
            reader: sides.reader(side, range, read_committed),
            records: Vec::new().into_iter(),
            producer_id: ProducerId::NONE,
            head: None,
            ended: false,
            controls: Vec::new(),
            bytes: 0,
            control_offsets: 0,
            transactional: false,
        }
    }

    pub(super) fn position(&self) -> i64 {
        let head = self.head.as_ref().map(|record| record.offset);
        head.unwrap_or_else(|| self.reader.position())
    }

    fn is_filled(&mut self) -> bool {
        if self.head.is_none() {
            self.head = self.records.next();
        }
        self.head.is_some() || self.ended
    }

    /// Reads until there is a next record, or until the range ends.
    async fn fill(&mut self) -> Result<(), Unread> {
        if !self.is_filled() {
            self.controls.clear();
        }
        while !self.is_filled() {
            let side = self.side;
            let batch = self.reader.next().await;
            match batch.map_err(|error| Unread { side, error })? {
                Some(batch) => {
                    let size_bytes = u64::try_from(batch.size_bytes).unwrap_or(0);
                    self.bytes = self.bytes.saturating_add(size_bytes);
                    if batch.aborts.is_some() {
                        self.pass_control(batch.base_offset, batch.end_offset);
                        continue;
                    }
                    self.transactional |= batch.transactional;
                    self.producer_id = batch.producer_id;
                    self.records = batch.records.into_iter();
                }
                None => self.ended = true,
            }
        }
        Ok(())
    }

    fn pass_control(&mut self, base_offset: i64, end_offset: i64) {
        let offsets = end_offset.saturating_sub(base_offset);
        let offsets = u64::try_from(offsets).unwrap_or(0);
        self.control_offsets = self.control_offsets.saturating_add(offsets);
        match self.controls.last_mut() {
            Some(last) if last.end == base_offset => last.end = end_offset,
            _ => self.controls.push(LogRange {
                start: base_offset,
                end: end_offset,
            }),
        }
    }

    /// Describes the log's content at `offset` for an operator, if the expected record is missing.
    fn message(&self, offset: i64) -> String {
        let is_control = |range: &LogRange| (range.start..range.end).contains(&offset);
        let here = if self.controls.iter().any(is_control) {
            "a control record, which no consumer gets"
        } else {
            "nothing"
        };
        match &self.head {
            Some(next) => format!("{here}, the next record is at {}", next.offset),
            None => format!("{here}, and no record up to the end"),
        }
    }
}

/// One pass over a range of both logs.
pub(super) struct Pass {
    pub(super) source: Stream,
    pub(super) destination: Stream,
    start: i64,
    pub(super) records: u64,
    pub(super) probes: Probes,
    guarantees: Guarantees,
}

impl Pass {
    /// Prepares a pass. The destination is read as a read_committed consumer sees it if `destination_committed`, else as a
    /// read_uncommitted one.
    pub(super) fn new(sides: &Sides, range: LogRange, destination_committed: bool) -> Self {
        Self {
            source: Stream::new(sides, Side::Source, range, true),
            destination: Stream::new(sides, Side::Destination, range, destination_committed),
            start: range.start,
            records: 0,
            probes: Probes::new(range),
            guarantees: Guarantees::default(),
        }
    }

    /// Demands each version that the copy guarantees.
    pub(super) fn with_guarantees(self, guarantees: Guarantees) -> Self {
        Self { guarantees, ..self }
    }

    /// Compares up to the first difference.
    pub(super) async fn run(
        &mut self,
        comparer: &mut Comparer,
        counted: &mut Counted<'_>,
    ) -> Result<Option<Difference>, Unread> {
        loop {
            if !self.source.is_filled() || !self.destination.is_filled() {
                tokio::try_join!(self.source.fill(), self.destination.fill())?;
                let position = self.source.position().min(self.destination.position());
                counted.reached(position.saturating_sub(self.start), self.records);
            }
            let (source, destination) = (&mut self.source, &mut self.destination);
            let heads = [&source.head, &destination.head];
            let offsets = heads.into_iter().flatten().map(|record| record.offset);
            let Some(offset) = offsets.min() else {
                counted.reached(0, self.records);
                return Ok(None);
            };
            let theirs = source.head.take_if(|record| record.offset == offset);
            let ours = destination.head.take_if(|record| record.offset == offset);
            let Some(mismatch) = comparer.compare(theirs.as_ref(), ours.as_ref()) else {
                match (&theirs, &ours) {
                    (Some(record), Some(_)) => {
                        self.records = self.records.saturating_add(1);
                        self.probes.add(record);
                    }
                    (Some(record), None) if self.guarantees.keeps_version(record) => {
                        return Ok(Some(Difference {
                            offset: Some(offset),
                            reason: CLEANED_EARLY.to_owned(),
                            source: Some(describe(record)),
                            destination: Some(destination.message(offset)),
                            ..Difference::default()
                        }));
                    }
                    _ => {}
                }
                continue;
            };
            let message = |record: Option<&Record>, stream: &Stream| {
                Some(record.map_or_else(|| stream.message(offset), describe))
            };
            return Ok(Some(Difference {
                offset: Some(offset),
                source: message(theirs.as_ref(), source),
                destination: message(ours.as_ref(), destination),
                destination_producer_id: ours.map(|_| destination.producer_id),
                only_at_destination: mismatch == Mismatch::Only(Side::Destination),
                reason: match mismatch {
                    Mismatch::Parts(parts) => format!("the records differ in: {parts}"),
                    Mismatch::Only(Side::Source) => MISSING.to_owned(),
                    Mismatch::Only(Side::Destination) => SURPLUS.to_owned(),
                },
            }));
        }
    }
}
