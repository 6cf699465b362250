//! Compares the batches of both logs as an alignment reads them. Must not read.

use std::collections::VecDeque;
use std::ops::Range;

use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::partition::Hidden;
use truemirror_domain::records::align::{AlignFailure, Shared};
use truemirror_domain::types::{LeaderEpoch, ProducerId};
use truemirror_kafka::cluster::Side;
use truemirror_kafka::record_format::describe;
use truemirror_kafka::records::reader::VisibleBatch;
use truemirror_wire::fillers::is_filler;
use truemirror_wire::records::Record;

use crate::comparer::Comparer;

/// True if only one side has the record.
pub(super) fn may_be_compaction(failure: &AlignFailure) -> bool {
    let nothing = NO_RECORD;
    matches!(
        failure,
        AlignFailure::Differs { source_has, destination_has, .. } if source_has == nothing || destination_has == nothing
    )
}

const NO_RECORD: &str = "no record";

/// True if a log has an aborted record or a client's control record at `offset`. Then its cleaner has removed no record there. A
/// filler of truemirror can stand for a cleaned record.
pub(super) fn never_had_record(batch: &VisibleBatch, offset: i64) -> bool {
    let is_marker = batch.aborts.is_some() && !is_of_truemirror(batch.producer_id);
    (batch.base_offset..batch.end_offset).contains(&offset) && (batch.is_aborted || is_marker)
}

/// A record of a compacted destination at an offset at which the source never had a record. Only a later equal record shows that both
/// logs have the same origin there.
#[derive(Debug)]
struct Unmatched {
    record: Record,
    producer_id: ProducerId,
    /// The source may have a filler in place of this record. Then the destination has a later record of its key.
    may_be_filled: bool,
}

/// Records of both sides whose counterpart has not been read yet, in log order.
#[derive(Debug)]
pub(super) struct Compared {
    destination: VecDeque<(Record, ProducerId)>,
    /// During a stop: the offsets of control records and aborted records at the destination.
    filled: Option<VecDeque<i64>>,
    /// Offsets can be missing at the destination for another reason than a turn as a broker.
    is_compacted: bool,
    pub(super) left_out: Vec<Hidden>,
    shared: Shared,
    /// The offsets at which a stop wrote control records to the log that it ended, as far as they were read and not passed.
    of_stop: VecDeque<i64>,
    /// The offsets of aborted records and clients' control records at the destination, as far as they were read and not passed.
    never_had: VecDeque<Range<i64>>,
    /// The first such record behind the last equal record.
    unmatched: Option<Unmatched>,
    /// The first record at the offset of an aborted record or a client's control record of the source. No later record explains it: the
    /// source can lose the commit marker of a copied transaction, and keep the records in between.
    contradicted: Option<Unmatched>,
    /// The destination may have the fillers of a bulk fill, which count as no records.
    has_bulk_fillers: bool,
    /// The offsets of truemirror's fillers at the destination, as far as they were read and not passed.
    fillers: VecDeque<Range<i64>>,
    /// The source has a record at the offset of such a filler.
    has_filled_record: bool,
    /// Both logs have an equal record.
    pub(super) is_proved: bool,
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
            never_had: VecDeque::new(),
            unmatched: None,
            contradicted: None,
            has_bulk_fillers: false,
            fillers: VecDeque::new(),
            has_filled_record: false,
            is_proved: false,
            destination: VecDeque::new(),
            filled: stops.then(VecDeque::new),
            is_compacted: compacted,
            left_out: Vec::new(),
            destination_end: i64::MIN,
            source_end: i64::MIN,
            source_epoch: LeaderEpoch::NONE,
            comparer: Comparer::new(compacted),
        }
    }

    pub(super) fn with_bulk_fillers(self, has_bulk_fillers: bool) -> Self {
        Self {
            has_bulk_fillers,
            ..self
        }
    }

    pub(super) fn take_destination(&mut self, batch: VisibleBatch) {
        self.destination_end = batch.end_offset;
        let producer_id = batch.producer_id;
        if !self.shared.from_destination {
            self.note_stop(&batch);
        }
        if never_had_record(&batch, batch.base_offset) {
            self.never_had
                .push_back(batch.base_offset..batch.end_offset);
        } else if batch.aborts.is_some() {
            self.note_fillers(batch.base_offset..batch.end_offset);
        }
        let is_hidden = batch.transactional && batch.records.is_empty();
        if let Some(filled) = self.filled.as_mut().filter(|_| is_hidden) {
            filled.extend(batch.base_offset..batch.end_offset);
        }
        for record in batch.records {
            match self.has_bulk_fillers && is_filler(&record) {
                true => self.note_fillers(record.offset..record.offset.saturating_add(1)),
                false => self.destination.push_back((record, producer_id)),
            }
        }
    }

    /// A large aborted transaction or a wide hole leaves a long run of fillers.
    fn note_fillers(&mut self, offsets: Range<i64>) {
        match self.fillers.back_mut() {
            Some(run) if run.end == offsets.start => run.end = offsets.end,
            _ => self.fillers.push_back(offsets),
        }
    }

    /// Compares a batch of the source. The destination must have been read up to the end of this batch.
    pub(super) fn take_source(&mut self, batch: VisibleBatch) -> Option<AlignFailure> {
        self.source_end = batch.end_offset;
        self.source_epoch = batch.leader_epoch;
        let producer_id = batch.producer_id;
        if self.shared.from_destination {
            self.note_stop(&batch);
        }
        if batch.aborts.is_some() {
            self.left_out.retain(|one| one.producer_id != producer_id);
        }
        if batch.aborts.is_some() || batch.is_aborted {
            return self.take_without_records(&batch);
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

    /// Compares a control batch or an aborted batch of the source. The source's cleaner has removed no record at these offsets.
    fn take_without_records(&mut self, batch: &VisibleBatch) -> Option<AlignFailure> {
        // An owner that never compared the logs can have counted the control record of an earlier owner's stop as copied.
        let reverse = self.shared.fact.filter(|_| self.shared.from_destination);
        let is_unproved =
            reverse.is_some_and(|fact| fact.history.source_epoch == LeaderEpoch::NONE);
        let may_be_filled = is_of_truemirror(batch.producer_id) && !is_unproved;
        while let Some((record, producer_id)) = self
            .destination
            .pop_front_if(|(record, _)| record.offset < batch.end_offset)
        {
            let surplus = self.compare(None, Some((record.clone(), producer_id)));
            if surplus.is_some() {
                return surplus;
            }
            let is_copied = may_be_filled && self.was_copied(record.offset, batch.leader_epoch);
            if record.offset >= batch.base_offset && !is_copied {
                let first = match never_had_record(batch, record.offset) {
                    true => &mut self.contradicted,
                    false => &mut self.unmatched,
                };
                first.get_or_insert(Unmatched {
                    record,
                    producer_id,
                    may_be_filled,
                });
            }
        }
        None
    }

    /// True if the newest round copied `offset`, at which the source now has a batch of `epoch`. Another mirror can have cut the source's
    /// log since. The offsets behind the cut then have a later epoch.
    fn was_copied(&self, offset: i64, epoch: LeaderEpoch) -> bool {
        let fact = self.shared.fact.filter(|_| !self.shared.from_destination);
        let copied = fact.map_or(LeaderEpoch::NONE, |fact| fact.history.source_epoch);
        offset < self.shared.below && (copied == LeaderEpoch::NONE || epoch <= copied)
    }

    /// Takes a record that only the destination of a compacted topic has.
    fn note_surplus(&mut self, record: Record, producer_id: ProducerId) {
        self.unmatched
            .take_if(|earlier| earlier.may_be_filled && earlier.record.key == record.key);
        if self.shared.is_behind_reverse_stop(record.offset) {
            self.unmatched.get_or_insert(Unmatched {
                record,
                producer_id,
                may_be_filled: false,
            });
        }
    }

    fn note_stop(&mut self, batch: &VisibleBatch) {
        if batch.aborts.is_some() && self.shared.is_of_stop(batch.base_offset) {
            self.of_stop.push_back(batch.base_offset);
        }
    }

    /// True during a stop if the destination has a control record at `offset`, or a hole that a turn as a broker has left. A stop also
    /// reads the aborted records that these stand for. Offsets must come in order.
    fn is_filled(&mut self, offset: i64) -> bool {
        let found = (self.destination).binary_search_by_key(&offset, |(record, _)| record.offset);
        let is_hole = found.is_err() && !self.is_compacted;
        self.filled.as_mut().is_some_and(|filled| {
            while filled.pop_front_if(|filled| *filled < offset).is_some() {}
            is_hole || filled.front() == Some(&offset)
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

    /// True if the destination has a filler in place of a record, and lacks a record that none of its later records explains.
    pub(super) fn has_doubtful_filler(&self) -> bool {
        self.has_filled_record && self.comparer.lacks(Side::Destination)
    }

    /// Compares what the destination has behind the source's last record.
    pub(super) fn finish(&mut self) -> Option<AlignFailure> {
        while let Some(theirs) = self.destination.pop_front() {
            let surplus = self.compare(None, Some(theirs));
            if surplus.is_some() {
                return surplus;
            }
        }
        [self.unmatched.take(), self.contradicted.take()]
            .into_iter()
            .flatten()
            .min_by_key(|unmatched| unmatched.record.offset)
            .map(|unmatched| AlignFailure::Differs {
                offset: unmatched.record.offset,
                source_has: NO_RECORD.to_owned(),
                destination_has: describe(&unmatched.record),
                producer_id: unmatched.producer_id,
            })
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
        while self.never_had.pop_front_if(|at| at.end <= offset).is_some() {}
        while self.fillers.pop_front_if(|at| at.end <= offset).is_some() {}
        let is_filled = self.fillers.front().is_some_and(|at| at.contains(&offset));
        self.has_filled_record |= is_filled;
        // Outside of all known rounds, the filler can be the control record of a stop.
        let may_be_stop =
            is_filled && offset >= self.shared.below && self.shared.running().is_none();
        // Compaction does not explain the absence of a record that a log never had, for example at the offset of its stop.
        let never_had = self.of_stop.front() == Some(&offset)
            || self
                .never_had
                .front()
                .is_some_and(|at| at.contains(&offset));
        if !never_had && self.comparer.compare(source, theirs).is_none() {
            match (source, destination) {
                (Some(_), Some(_)) => (self.is_proved, self.unmatched) = (true, None),
                (None, Some((record, producer_id))) => self.note_surplus(record, producer_id),
                (Some(record), None) if may_be_stop => self.comparer.demand(record),
                (_, None) => {}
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

#[cfg(test)]
mod tests {
    use truemirror_domain::state_topic::round::{Author, Fact, History};
    use truemirror_domain::types::TopicId;

    use super::*;

    const CLIENT: ProducerId = ProducerId(1);
    const TRUEMIRROR: ProducerId = ProducerId(i64::MAX);

    fn emptied(offset: i64) -> VisibleBatch {
        VisibleBatch {
            base_offset: offset,
            end_offset: offset + 1,
            producer_id: CLIENT,
            leader_epoch: LeaderEpoch(0),
            transactional: true,
            aborts: None,
            is_aborted: false,
            size_bytes: 0,
            records: Vec::new(),
        }
    }

    fn aborted(offset: i64) -> VisibleBatch {
        VisibleBatch {
            is_aborted: true,
            ..emptied(offset)
        }
    }

    fn control(offset: i64, producer_id: ProducerId) -> VisibleBatch {
        VisibleBatch {
            producer_id,
            aborts: Some(true),
            ..emptied(offset)
        }
    }

    fn record(offset: i64, key: &'static str) -> VisibleBatch {
        let record = Record {
            offset,
            timestamp: 0,
            key: Some(key.into()),
            value: None,
            headers: Vec::new(),
        };
        VisibleBatch {
            records: vec![record],
            ..emptied(offset)
        }
    }

    /// The first offset at which two compacted logs differ.
    fn difference(
        shared: Shared,
        source: &[VisibleBatch],
        destination: &[VisibleBatch],
    ) -> Option<i64> {
        let mut compared = Compared::new(true, false, shared);
        for batch in destination {
            compared.take_destination(batch.clone());
        }
        let found = source
            .iter()
            .find_map(|batch| compared.take_source(batch.clone()));
        found.or_else(|| compared.finish())?.diverged_at()
    }

    #[test]
    fn the_fillers_of_a_bulk_fill_are_no_records() {
        for (has_bulk_fillers, expected) in [(true, None), (false, Some(0))] {
            let mut filler = record(0, "a");
            filler.records[0].key = None;
            let mut compared =
                Compared::new(false, false, Shared::default()).with_bulk_fillers(has_bulk_fillers);
            compared.take_destination(filler);
            compared.take_destination(record(1, "a"));
            let source = [aborted(0), record(1, "a")];
            let found = source
                .into_iter()
                .find_map(|batch| compared.take_source(batch));
            let found = found.or_else(|| compared.finish());
            assert_eq!(found.and_then(|found| found.diverged_at()), expected);
        }
    }

    #[test]
    fn a_stop_takes_only_a_transaction_in_a_hole_for_left_out() {
        for (transactional, expected) in [(true, None), (false, Some(0))] {
            let mut compared = Compared::new(false, true, Shared::default());
            compared.take_destination(record(2, "b"));
            let missing = VisibleBatch {
                transactional,
                ..record(0, "a")
            };
            let source = [missing, control(1, CLIENT), record(2, "b")];
            let found = source
                .into_iter()
                .find_map(|batch| compared.take_source(batch));
            assert_eq!(found.and_then(|found| found.diverged_at()), expected);
            assert!(compared.left_out.is_empty());
        }
    }

    #[test]
    fn compaction_does_not_explain_an_aborted_record_or_a_control_record() {
        let at = |source| difference(Shared::default(), &[source], &[record(0, "a")]);
        assert_eq!(at(emptied(0)), None);
        assert_eq!(at(aborted(0)), Some(0));
        assert_eq!(at(control(0, CLIENT)), Some(0));
        assert_eq!(at(control(0, TRUEMIRROR)), Some(0));
    }

    #[test]
    fn a_later_equal_record_does_not_explain_an_abort_at_the_source() {
        let destination = [record(0, "a"), record(1, "b"), record(2, "c")];
        let at = |source| {
            let source = [control(0, TRUEMIRROR), source, record(2, "c")];
            difference(Shared::default(), &source, &destination)
        };
        assert_eq!(at(emptied(1)), None);
        assert_eq!(at(control(1, TRUEMIRROR)), None);
        assert_eq!(at(aborted(1)), Some(1));
        assert_eq!(at(control(1, CLIENT)), Some(1));
    }

    #[test]
    fn compaction_does_not_explain_an_abort_at_the_destination() {
        let at = |destination| difference(Shared::default(), &[record(0, "a")], &[destination]);
        assert_eq!(at(emptied(0)), None);
        assert_eq!(at(control(0, TRUEMIRROR)), None);
        assert_eq!(at(aborted(0)), Some(0));
        assert_eq!(at(control(0, CLIENT)), Some(0));
    }

    #[test]
    fn a_filler_in_place_of_the_last_record_of_a_key_is_doubtful() {
        let is_doubtful = |first, later_key| {
            let valued = |offset, key| {
                let mut batch = record(offset, key);
                batch.records[0].value = Some("value".into());
                batch
            };
            let mut compared = Compared::new(true, false, Shared::default());
            compared.take_destination(first);
            compared.take_destination(valued(1, later_key));
            assert_eq!(compared.take_source(valued(0, "a")), None);
            assert_eq!(compared.take_source(valued(1, later_key)), None);
            compared.has_doubtful_filler()
        };
        assert!(is_doubtful(control(0, TRUEMIRROR), "b"));
        assert!(!is_doubtful(control(0, TRUEMIRROR), "a"));
        assert!(!is_doubtful(emptied(0), "b"));
    }

    #[test]
    fn a_later_record_explains_a_filler() {
        let at = |source, key| {
            let source = [control(0, TRUEMIRROR), source];
            difference(
                Shared::default(),
                &source,
                &[record(0, "a"), record(1, key)],
            )
        };
        assert_eq!(at(emptied(1), "a"), None);
        assert_eq!(at(record(1, "b"), "b"), None);
        assert_eq!(at(emptied(1), "b"), Some(0));
    }

    #[test]
    fn the_history_does_not_explain_a_filler_of_a_later_epoch() {
        let history = History {
            copied_end: 1,
            source_epoch: LeaderEpoch(3),
            log_end: Some(2),
            ..History::unknown((TopicId::default(), TopicId::default()))
        };
        let at = |author, epoch| {
            let filler = VisibleBatch {
                leader_epoch: LeaderEpoch(epoch),
                ..control(0, TRUEMIRROR)
            };
            let shared = Shared::of([Fact { history, author }]);
            difference(shared, &[filler], &[record(0, "a")])
        };
        assert_eq!(at(Author::Itself, 3), None);
        assert_eq!(at(Author::Itself, 4), Some(0));
        assert_eq!(at(Author::Reverse, 4), None);
    }

    #[test]
    fn an_unproved_end_of_the_other_direction_explains_no_filler() {
        let history = History {
            copied_end: 1,
            log_end: Some(2),
            ..History::unknown((TopicId::default(), TopicId::default()))
        };
        let author = Author::Reverse;
        let shared = Shared::of([Fact { history, author }]);
        assert_eq!(
            difference(shared, &[control(0, TRUEMIRROR)], &[record(0, "a")]),
            Some(0)
        );
    }

    #[test]
    fn the_way_back_knows_a_stop_whose_control_record_is_cleaned() {
        let history = History {
            copied_end: 1,
            log_end: Some(2),
            ..History::unknown((TopicId::default(), TopicId::default()))
        };
        let shared = Shared::of([Fact {
            author: Author::Reverse,
            history,
        }]);
        assert_eq!(difference(shared, &[], &[record(0, "a")]), None);
        assert_eq!(
            difference(shared, &[], &[record(0, "a"), record(1, "b")]),
            Some(1)
        );
    }

    #[test]
    fn an_unknown_control_record_does_not_stand_for_a_tombstone() {
        for (at_destination, lacking) in [
            (control(7, TRUEMIRROR), Some((7, Side::Destination))),
            (emptied(7), None),
        ] {
            let mut compared = Compared::new(true, false, Shared::default());
            compared.take_destination(at_destination);
            assert!(compared.take_source(record(7, "a")).is_none());
            assert_eq!(compared.comparer.lacking(), lacking);
        }
    }
}
