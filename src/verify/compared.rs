//! Compares the batches of both logs as an alignment reads them. Must not read.

use std::collections::VecDeque;

use crate::domain::partition::Hidden;
use crate::domain::records::align::{AlignFailure, Shared};
use crate::domain::types::{LeaderEpoch, ProducerId};
use crate::kafka::comparer::Comparer;
use crate::kafka::reader::VisibleBatch;
use crate::kafka::record_format::describe;
use crate::wire::batch::HEADER_BYTES;
use crate::wire::records::Record;

/// True if only one side has the record.
pub(super) fn may_be_compaction(failure: &AlignFailure) -> bool {
    let nothing = NO_RECORD;
    matches!(
        failure,
        AlignFailure::Differs { source_has, destination_has, .. } if source_has == nothing || destination_has == nothing
    )
}

const NO_RECORD: &str = "no record";

/// Records of both sides whose counterpart has not been read yet, in log order.
#[derive(Debug)]
pub(super) struct Compared {
    destination: VecDeque<(Record, ProducerId)>,
    /// During a stop: the offsets of control records and aborted records at the destination.
    filled: Option<VecDeque<i64>>,
    pub(super) left_out: Vec<Hidden>,
    shared: Shared,
    /// The offsets at which a stop wrote control records to the log that it ended, as far as they were read and not passed.
    of_stop: VecDeque<i64>,
    /// Both logs have an equal record.
    pub(super) is_proved: bool,
    /// The first record of the destination, behind the last equal record, at whose offset the source has a control record or an aborted
    /// record. Compaction does not explain it, unless truemirror has filled the offset at the source.
    pub(super) contradicted: Option<AlignFailure>,
    /// The next offset of the destination to compare.
    pub(super) destination_end: i64,
    /// Next offset after the source's last batch.
    pub(super) source_end: i64,
    pub(super) source_epoch: LeaderEpoch,
    pub(super) comparer: Comparer,
}

impl Compared {
    pub(super) fn new(compacted: bool, stops: bool, shared: Shared) -> Self {
        Self {
            shared,
            of_stop: VecDeque::new(),
            is_proved: false,
            contradicted: None,
            destination: VecDeque::new(),
            filled: stops.then(VecDeque::new),
            left_out: Vec::new(),
            destination_end: i64::MIN,
            source_end: i64::MIN,
            source_epoch: LeaderEpoch::NONE,
            comparer: Comparer::new(compacted),
        }
    }

    pub(super) fn take_destination(&mut self, batch: VisibleBatch) {
        self.destination_end = batch.end_offset;
        let producer_id = batch.producer_id;
        if !self.shared.from_destination {
            self.note_stop(&batch);
        }
        let is_hidden = batch.transactional && batch.records.is_empty();
        if let Some(filled) = self.filled.as_mut().filter(|_| is_hidden) {
            filled.extend(batch.base_offset..batch.end_offset);
        }
        self.destination.extend(
            batch
                .records
                .into_iter()
                .map(|record| (record, producer_id)),
        );
    }

    /// Compares a batch of the source. The destination must have been read up to the end of this batch.
    pub(super) fn take_source(&mut self, batch: VisibleBatch) -> Option<AlignFailure> {
        self.source_end = batch.end_offset;
        self.source_epoch = batch.leader_epoch;
        let producer_id = batch.producer_id;
        if self.shared.from_destination {
            self.note_stop(&batch);
        }
        self.note_contradiction(&batch);
        if batch.aborts.is_some() {
            self.left_out.retain(|one| one.producer_id != producer_id);
        }
        let is_shown = |record: &Record| {
            let is_left_out = batch.transactional && self.is_filled(record.offset);
            if is_left_out
                && self
                    .left_out
                    .iter()
                    .all(|one| one.producer_id != producer_id)
            {
                self.left_out.push(Hidden {
                    producer_id,
                    first_offset: record.offset,
                    end_offset: None,
                });
            }
            !is_left_out
        };
        let shown: Vec<_> = batch.records.into_iter().filter(is_shown).collect();
        shown.iter().find_map(|record| self.take_record(record))
    }

    fn note_contradiction(&mut self, source: &VisibleBatch) {
        // The cleaner can leave a batch of a committed transaction without records.
        let is_hidden =
            source.transactional && source.records.is_empty() && source.size_bytes > HEADER_BYTES;
        if !is_hidden || self.contradicted.is_some() {
            return;
        }
        let offsets = source.base_offset.max(self.shared.below)..source.end_offset;
        let mut theirs = self.destination.iter();
        let found = theirs.find(|(record, _)| offsets.contains(&record.offset));
        self.contradicted = found.map(|(record, producer_id)| AlignFailure::Differs {
            offset: record.offset,
            source_has: NO_RECORD.to_owned(),
            destination_has: describe(record),
            producer_id: *producer_id,
        });
    }

    fn note_stop(&mut self, batch: &VisibleBatch) {
        if batch.aborts.is_some() && self.shared.is_of_stop(batch.base_offset) {
            self.of_stop.push_back(batch.base_offset);
        }
    }

    /// True if a stop has written a control record at `offset`. Offsets must come in order.
    fn is_filled(&mut self, offset: i64) -> bool {
        self.filled.as_mut().is_some_and(|filled| {
            while filled.pop_front_if(|filled| *filled < offset).is_some() {}
            filled.front() == Some(&offset)
        })
    }

    fn take_record(&mut self, record: &Record) -> Option<AlignFailure> {
        while let Some(theirs) = self
            .destination
            .pop_front_if(|(theirs, _)| theirs.offset < record.offset)
        {
            let surplus = self.compare(None, Some(theirs));
            if surplus.is_some() {
                return surplus;
            }
        }
        let theirs = self
            .destination
            .pop_front_if(|(theirs, _)| theirs.offset == record.offset);
        self.compare(Some(record), theirs)
    }

    /// Compares what the destination has behind the source's last record.
    pub(super) fn finish(&mut self) -> Option<AlignFailure> {
        while let Some(theirs) = self.destination.pop_front() {
            let surplus = self.compare(None, Some(theirs));
            if surplus.is_some() {
                return surplus;
            }
        }
        None
    }

    /// Compares the records of both sides at the next offset.
    fn compare(
        &mut self,
        source: Option<&Record>,
        destination: Option<(Record, ProducerId)>,
    ) -> Option<AlignFailure> {
        let theirs = destination.as_ref().map(|(record, _)| record);
        let offset = source.or(theirs)?.offset;
        while self.of_stop.pop_front_if(|at| *at < offset).is_some() {}
        // No log had a record at the offset of its stop, so compaction does not explain its absence.
        if self.of_stop.front() != Some(&offset) && self.comparer.compare(source, theirs).is_none()
        {
            if source.is_some() && theirs.is_some() {
                (self.is_proved, self.contradicted) = (true, None);
            }
            return None;
        }
        let message =
            |record: Option<&Record>| record.map_or_else(|| NO_RECORD.to_owned(), describe);
        let writer = destination.as_ref().or_else(|| self.destination.front());
        Some(AlignFailure::Differs {
            offset,
            source_has: message(source),
            destination_has: message(theirs),
            producer_id: writer.map_or(ProducerId::NONE, |(_, producer_id)| *producer_id),
        })
    }
}
