//! Reads records from a rescue topic and restores their original offset, timestamp and headers. A
//! `Finder` then checks whether the active topic or another rescue topic has the same record, so
//! that a replay does not create a duplicate.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};

use truemirror_domain::types::TopicPartition;
use truemirror_kafka::records::isolation::IsolationLevel::ReadCommitted;
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::VisibleReader;
use truemirror_wire::records::Record;

use super::error::ReplayError;
use super::journal::Replayed;
use crate::headers::original;

/// A record of a rescue topic.
pub(super) struct Rescued {
    /// Its offset in the rescue topic.
    pub(super) position: i64,
    /// The record with its original offset, timestamp and headers.
    pub(super) original: Record,
}

/// Reads a range of a rescue partition.
pub(super) struct RescueReader {
    partition: TopicPartition,
    reader: VisibleReader,
    buffered: VecDeque<Record>,
}

impl RescueReader {
    pub(super) fn new(log: &Log, positions: Range<i64>) -> Self {
        Self {
            partition: log.partition.clone(),
            reader: log.read(positions, ReadCommitted),
            buffered: VecDeque::new(),
        }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Rescued>, ReplayError> {
        while self.buffered.is_empty()
            && let Some(batch) = self.reader.next().await?
        {
            self.buffered = batch.records.into();
        }
        let Some(saved) = self.buffered.pop_front() else {
            return Ok(None);
        };

        let position = saved.offset;
        let original = original(saved, self.partition.partition);
        let original = original.ok_or_else(|| ReplayError::ForeignRecord {
            partition: self.partition.clone(),
            offset: position,
        })?;
        Ok(Some(Rescued { position, original }))
    }
}

/// A part of a rescue partition in which the original offsets ascend. A partition has several runs
/// if saving was interrupted, and then started over because the original log had changed in the
/// meantime.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub(super) log: Log,
    pub(super) positions: Range<i64>,
    pub(super) old_offsets: RangeInclusive<i64>,
    /// The original timestamp of the first record.
    pub(super) first_ms: i64,
}

impl Run {
    /// Splits a range of a rescue partition into runs, and shows each record to `visit`.
    pub(super) async fn all(
        log: &Log,
        positions: Range<i64>,
        mut visit: impl FnMut(&Rescued) + Send,
    ) -> Result<Vec<Self>, ReplayError> {
        let mut runs: Vec<Self> = Vec::new();
        let mut reader = RescueReader::new(log, positions);
        while let Some(rescued) = reader.next().await? {
            visit(&rescued);

            let Rescued { position, original } = rescued;

            let next_position = position.saturating_add(1);
            match runs.last_mut() {
                Some(run) if *run.old_offsets.end() < original.offset => {
                    run.positions.end = next_position;
                    run.old_offsets = *run.old_offsets.start()..=original.offset;
                }
                _ => runs.push(Self {
                    log: log.clone(),
                    positions: position..next_position,
                    old_offsets: original.offset..=original.offset,
                    first_ms: original.timestamp,
                }),
            }
        }
        Ok(runs)
    }

    /// Limits this run, so that a [`Finder`] sees only the original offsets below `end`.
    pub(super) fn below(mut self, end: i64) -> Self {
        let last = end.saturating_sub(1).min(*self.old_offsets.end());
        self.old_offsets = *self.old_offsets.start()..=last;
        self
    }

    pub(super) fn overlaps(&self, other: &Self) -> bool {
        self.old_offsets.start() <= other.old_offsets.end()
            && other.old_offsets.start() <= self.old_offsets.end()
    }

    pub(super) fn read(&self) -> RescueReader {
        RescueReader::new(&self.log, self.positions.clone())
    }
}

enum Haystack {
    /// A run of a rescue topic, and the range of original offsets to consider in it.
    Rescue(RescueReader, RangeInclusive<i64>),
    /// The active topic. Records that an earlier replay wrote there are ignored, because one can
    /// land at its own original offset and would then look like the original.
    Active(VisibleReader, Replayed),
}

/// Tells whether a log has given records at their original offsets. It only reads forward, so they
/// must be looked up in ascending order.
pub(super) struct Finder {
    haystack: Haystack,
    buffered: VecDeque<Record>,
}

impl Finder {
    pub(super) fn in_run(run: &Run) -> Self {
        Self {
            haystack: Haystack::Rescue(run.read(), run.old_offsets.clone()),
            buffered: VecDeque::new(),
        }
    }

    pub(super) fn in_active_log(log: &Log, offsets: Range<i64>, replayed: Replayed) -> Self {
        Self {
            haystack: Haystack::Active(log.read(offsets, ReadCommitted).sparing(), replayed),
            buffered: VecDeque::new(),
        }
    }

    /// True if the log has this key, value, timestamp and headers at the offset of `original`.
    pub(super) async fn has(&mut self, original: &Record) -> Result<bool, ReplayError> {
        loop {
            while let Some(record) = self.buffered.front() {
                if record.offset >= original.offset {
                    return Ok(record == original);
                }
                self.buffered.pop_front();
            }

            match self.read_more().await? {
                Some(records) => self.buffered = records.into(),
                None => return Ok(false),
            }
        }
    }

    async fn read_more(&mut self) -> Result<Option<Vec<Record>>, ReplayError> {
        match &mut self.haystack {
            Haystack::Rescue(reader, old_offsets) => {
                let rescued = reader.next().await?;
                let counted =
                    rescued.filter(|rescued| old_offsets.contains(&rescued.original.offset));
                Ok(counted.map(|rescued| vec![rescued.original]))
            }
            Haystack::Active(reader, replayed) => {
                let Some(mut batch) = reader.next().await? else {
                    return Ok(None);
                };
                let is_replayed = replayed.in_batch(&batch);
                batch.records.retain(|record| !is_replayed(record.offset));
                Ok(Some(batch.records))
            }
        }
    }
}
