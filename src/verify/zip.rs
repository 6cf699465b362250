//! Walks a source log and one or more copies in lockstep, and yields what each has at every offset
//! with a record. All comparisons read their logs this way.

use std::collections::VecDeque;

use futures::future::try_join_all;
use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::side::Side;
use truemirror_kafka::records::reader::{VisibleBatch, VisibleReader};
use truemirror_wire::records::Record;

use super::sides::Unread;

/// The index of each log. Further replicas of the destination follow.
pub(crate) const SOURCE: usize = 0;
pub(crate) const DESTINATION: usize = 1;

/// What one log has at an offset. `batch` is `None` if no batch covers the offset.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Entry<'z> {
    pub(crate) batch: Option<&'z VisibleBatch>,
    pub(crate) record: Option<&'z Record>,
}

/// The source and a copy at an offset at which some log has a record.
#[derive(Clone, Copy, Debug)]
pub struct RecordsAtOffset<'z> {
    pub(crate) offset: i64,
    pub(crate) source: Entry<'z>,
    pub(crate) destination: Entry<'z>,
}

impl<'z> RecordsAtOffset<'z> {
    pub fn records(self) -> (Option<&'z Record>, Option<&'z Record>) {
        (self.source.record, self.destination.record)
    }

    pub fn is_equal(self) -> bool {
        self.source.record == self.destination.record
    }

    /// True if truemirror has written the destination's record.
    pub fn is_copy(self) -> bool {
        self.destination
            .batch
            .is_some_and(|batch| is_of_truemirror(batch.producer_id))
    }

    /// Returns the offset, if a batch that truemirror wrote begins here in one log, and the other
    /// log has no record here. Such a batch may have been appended at a lower offset than the one
    /// its records have in the other log.
    pub fn early_copy(self) -> Option<i64> {
        let batch = match self.records() {
            (Some(_), None) => self.source.batch?,
            (None, Some(_)) => self.destination.batch?,
            _ => return None,
        };
        (is_of_truemirror(batch.producer_id) && batch.base_offset == self.offset)
            .then_some(self.offset)
    }

    /// Returns the destination's record unless the source has the same one. Such a record must be
    /// saved before a truncation, or it is lost permanently.
    pub fn to_rescue(self) -> Option<&'z Record> {
        if self.is_equal() {
            return None;
        }
        self.destination.record
    }
}

/// What happens next on the way through the logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ZipEvent {
    /// This log has gone on to its next batch.
    Batch(usize),
    /// All logs have gone on to the next record.
    Records,
    /// A log needs its next batch first.
    Starved,
    End,
}

/// The next thing that a log has to offer. At one offset, batches come before records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Upcoming {
    offset: i64,
    is_record: bool,
}

/// How far one log is read.
#[derive(Debug, Default)]
struct Position {
    batch: Option<VisibleBatch>,
    /// The number of records of the batch that the walk has reached.
    reached: usize,
    later: VecDeque<VisibleBatch>,
    is_complete: bool,
}

impl Position {
    fn record(&self) -> Option<&Record> {
        self.batch.as_ref()?.records.get(self.reached)
    }

    /// `None` at the end of the log.
    fn next(&self) -> Option<Upcoming> {
        match self.record() {
            Some(record) => Some(Upcoming {
                offset: record.offset,
                is_record: true,
            }),
            None if self.is_complete && self.later.is_empty() => None,
            None => Some(Upcoming {
                offset: self.batch.as_ref().map_or(-1, |batch| batch.end_offset),
                is_record: false,
            }),
        }
    }
}

/// Walks batches that are already in memory, one event at a time. It does no I/O.
#[derive(Debug)]
pub(crate) struct Zip {
    logs: Vec<Position>,
    offset: i64,
}

impl Zip {
    pub(crate) fn new(logs: usize) -> Self {
        let logs = (0..logs).map(|_| Position::default()).collect();
        Self { logs, offset: -1 }
    }

    /// Gives a log all of its batches at once.
    pub(crate) fn fill(&mut self, log: usize, batches: Vec<VisibleBatch>) {
        if let Some(log) = self.logs.get_mut(log) {
            log.later = batches.into();
            log.is_complete = true;
        }
    }

    pub(crate) fn step(&mut self) -> ZipEvent {
        let Some(next) = self.logs.iter().filter_map(Position::next).min() else {
            return ZipEvent::End;
        };

        let logs = self.logs.iter_mut().enumerate();
        for (index, log) in logs.filter(|(_, log)| log.next() == Some(next)) {
            if next.is_record {
                log.reached += 1;
                self.offset = next.offset;
            } else if let Some(batch) = log.later.pop_front() {
                log.batch = Some(batch);
                log.reached = 0;
                return ZipEvent::Batch(index);
            } else {
                return ZipEvent::Starved;
            }
        }
        ZipEvent::Records
    }

    /// The batch that a log has reached. It can begin after the current offset.
    pub(crate) fn batch(&self, log: usize) -> Option<&VisibleBatch> {
        self.logs.get(log)?.batch.as_ref()
    }

    /// The source and this copy at the offset of the last [`ZipEvent::Records`].
    pub(crate) fn pair(&self, copy: usize) -> RecordsAtOffset<'_> {
        let offset = self.offset;
        let entry = |log: usize| {
            let batch = self.batch(log);
            let last = || {
                batch?
                    .records
                    .get(self.logs.get(log)?.reached.checked_sub(1)?)
            };
            Entry {
                batch: batch
                    .filter(|batch| (batch.base_offset..batch.end_offset).contains(&offset)),
                record: last().filter(|record| record.offset == offset),
            }
        };
        RecordsAtOffset {
            offset,
            source: entry(SOURCE),
            destination: entry(copy),
        }
    }
}

/// Reads the batches of all logs from the brokers, and puts them side by side.
#[derive(Debug)]
pub struct ZipReader {
    pub(crate) zip: Zip,
    readers: Vec<VisibleReader>,
}

impl ZipReader {
    pub fn new(source: VisibleReader, copies: impl IntoIterator<Item = VisibleReader>) -> Self {
        let readers: Vec<_> = [source].into_iter().chain(copies).collect();
        let zip = Zip::new(readers.len());
        Self { zip, readers }
    }

    /// Advances to the next batch or the next offset with a record; `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<ZipEvent>, Unread> {
        loop {
            match self.zip.step() {
                ZipEvent::Starved => self.read().await?,
                step => return Ok((step != ZipEvent::End).then_some(step)),
            }
        }
    }

    pub async fn next_pair(&mut self) -> Result<Option<RecordsAtOffset<'_>>, Unread> {
        while let Some(step) = self.next().await? {
            if step == ZipEvent::Records {
                return Ok(Some(self.zip.pair(DESTINATION)));
            }
        }
        Ok(None)
    }

    /// Reads the next batch, concurrently, for each log whose current batch is used up.
    #[truemirror_host::boxed]
    async fn read(&mut self) -> Result<(), Unread> {
        let mut reads = Vec::new();
        for (index, (log, reader)) in self.zip.logs.iter_mut().zip(&mut self.readers).enumerate() {
            let side = if index == SOURCE {
                Side::Source
            } else {
                Side::Destination
            };
            if log.record().is_none() && log.later.is_empty() && !log.is_complete {
                reads.push(async move {
                    let batch = reader.next().await;
                    log.later
                        .extend(batch.map_err(|error| Unread { side, error })?);
                    log.is_complete = log.later.is_empty();
                    Ok(())
                });
            }
        }
        try_join_all(reads).await.map(drop)
    }
}
