//! The rules that decide whether two logs have diverged, and where. They do no I/O. One pass yields
//! the verdict before mirroring, the offset at which a repair truncates, and the offset from which
//! records are rescued, so these cannot disagree.
//!
//! The difficulty is compaction, which can legitimately remove a record from either log. A *filler*
//! is a control record that truemirror wrote for an offset without a source record. A *turn* is a
//! period of mirroring in one direction, and a *stop* ends it.

mod tests;

use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::partition::Hidden;
use truemirror_domain::records::align::{AlignFailure, CommonRecords};
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::types::{LeaderEpoch, ProducerId};
use truemirror_kafka::record_format::describe;
use truemirror_kafka::records::reader::VisibleBatch;
use truemirror_wire::fillers::is_filler;
use truemirror_wire::records::Record;

use super::comparer::Comparer;
use super::zip::{DESTINATION, RecordsAtOffset, SOURCE, Zip, ZipEvent};

/// The facts that a comparison needs, and that the logs themselves do not show.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rules {
    pub(super) common: CommonRecords,
    /// The topic is or was compacted below this offset, so each log can lack records there that the
    /// other still has.
    pub(super) compacted_below: i64,
    /// Both logs had the same records below this offset.
    pub(super) common_end: i64,
    /// True during a stop, which reads uncommitted records at the source, and may have left
    /// transactions out.
    pub(super) is_stopping: bool,
    /// The destination may have the fillers of a bulk fill, which count as no records.
    pub(super) has_bulk_fillers: bool,
}

/// The relation of both logs at one offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Finding {
    Equal,
    /// A cleaner can have removed the record of one log.
    Cleaned,
    /// The source may never have had the destination's record. A later equal record shows that it
    /// had.
    Suspect,
    /// Like `Suspect`, but a later record of the same key is also enough for the verdict.
    SuspectKey,
    /// One log has the control record of its stop, and the other has a record.
    AtStop,
    Different,
}

impl Rules {
    fn is_compacted_at(self, offset: i64) -> bool {
        offset < self.compacted_below
    }

    fn judge(self, pair: RecordsAtOffset<'_>) -> Finding {
        let is_compacted = self.is_compacted_at(pair.offset);
        let (lacking_side, batch) = match pair.records() {
            _ if pair.is_equal() => return Finding::Equal,
            (None, _) if is_compacted => (Side::Source, pair.source.batch),
            (_, None) if is_compacted => (Side::Destination, pair.destination.batch),
            _ => return Finding::Different,
        };

        let common = self.common;
        let offset = pair.offset;
        let lacking_side_was_stopped = common.from_destination == (lacking_side == Side::Source);
        let marker = batch.filter(|batch| batch.aborts.is_some());
        // An owner that never compared the logs can have counted the control record of an earlier
        // owner's stop as copied.
        let is_unproved = common.from_destination && self.copied_epoch().is_none();

        match marker {
            // No cleaner leaves an aborted batch or a client's control record in place of a record.
            _ if batch.is_some_and(|batch| batch.is_aborted) => Finding::Different,
            Some(marker) if !is_of_truemirror(marker.producer_id) => Finding::Different,
            Some(_) if lacking_side_was_stopped && common.is_of_stop(offset) => Finding::AtStop,
            _ if lacking_side == Side::Destination => Finding::Cleaned,
            _ if common.is_after_reverse_stop(offset) => Finding::Suspect,
            Some(_) if is_unproved => Finding::Suspect,
            // The filler can stand for an aborted record: a source that loses the marker of a
            // copied transaction aborts it.
            Some(filler) if self.has_replaced_record(filler) => Finding::Different,
            Some(_) if offset >= common.below => Finding::SuspectKey,
            _ => Finding::Cleaned,
        }
    }

    /// The source's leader epoch at the last record that the newest turn has copied.
    fn copied_epoch(self) -> Option<LeaderEpoch> {
        let epoch = self.common.fact?.history.source_epoch;
        (epoch != LeaderEpoch::NONE).then_some(epoch)
    }

    /// True if another mirror has written this filler into the source after the newest turn had
    /// read its offset: the filler has a later epoch, or the turn has copied a record from there.
    fn has_replaced_record(self, filler: &VisibleBatch) -> bool {
        let common = self.common;
        let offset = filler.base_offset;

        let was_read = offset < common.below || common.is_of_stop(offset);
        // The epoch of a turn in the other direction is an epoch of the other cluster.
        let has_later_epoch = !common.from_destination
            && self
                .copied_epoch()
                .is_some_and(|epoch| filler.leader_epoch > epoch);
        let was_copied = common
            .running()
            .is_some_and(|turn| offset >= turn.written_from);

        (was_read && has_later_epoch) || was_copied
    }
}

/// The records of both logs at an offset at which they differ.
#[derive(Clone, Debug)]
pub(super) struct DivergingRecords {
    pub(super) offset: i64,
    records: BySide<Option<Record>>,
    producer_id: ProducerId,
    finding: Finding,
}

impl DivergingRecords {
    pub(super) fn is_one_sided(&self) -> bool {
        self.records.source.is_none() || self.records.destination.is_none()
    }

    pub(super) fn failure(&self) -> AlignFailure {
        let in_words =
            |record: &Option<Record>| record.as_ref().map_or_else(|| "no record".into(), describe);
        AlignFailure::Differs {
            offset: self.offset,
            source_has: in_words(&self.records.source),
            destination_has: in_words(&self.records.destination),
            producer_id: self.producer_id,
        }
    }
}

/// What the comparison has found so far.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// The first offset at which the logs are not known to have the same origin. A repair truncates
    /// here, and a rescue begins here.
    pub(super) truncate_at: Option<i64>,
    /// The first control record of a stop in place of a record. Later records can be equal again,
    /// so it can lie below the truncation offset.
    pub(super) at_stop: Option<i64>,
    /// The first record after the last equal one that the reverse mirror cannot have copied,
    /// because the source has a control record there.
    pub(super) uncopied: Option<i64>,
    /// Both logs have an equal record, so they have a common beginning.
    pub(super) is_proved: bool,
    /// The destination has a filler in place of a record of the source.
    pub(super) has_filled_record: bool,
    /// The transactions that a stop has left out, and whose end was not read.
    pub(super) left_out: Vec<Hidden>,
    pub(super) last_source_batch: Option<BatchEnd>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct BatchEnd {
    pub(super) end_offset: i64,
    pub(super) leader_epoch: LeaderEpoch,
}

/// The state of one pass over both logs.
#[derive(Debug)]
pub(super) struct LogComparison {
    /// Each equal record advances their `common_end`.
    rules: Rules,
    /// The first difference that no later record can explain.
    difference: Option<DivergingRecords>,
    /// The first suspected difference after the last equal record.
    suspect: Option<DivergingRecords>,
    /// Later offsets change neither the verdict nor the truncation offset.
    is_over: bool,
    outcome: Outcome,
    /// The keys that a log lacks. Records after the compared range can still explain them.
    pub(super) keys: Comparer,
}

impl LogComparison {
    pub(super) fn new(rules: Rules) -> Self {
        Self {
            rules,
            difference: None,
            suspect: None,
            is_over: false,
            outcome: Outcome::default(),
            keys: Comparer::compacted_below(rules.compacted_below),
        }
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over
    }

    /// The verdict, if the logs end here.
    pub(super) fn mismatch(&self) -> Option<&DivergingRecords> {
        self.difference.as_ref().or(self.suspect.as_ref())
    }

    pub(super) fn outcome(&self) -> &Outcome {
        &self.outcome
    }

    /// Processes the next event of both logs.
    pub(super) fn take(&mut self, zip: &Zip, event: ZipEvent) {
        match (event, zip.batch(SOURCE)) {
            (ZipEvent::Batch(SOURCE), Some(batch)) => {
                self.outcome.last_source_batch = Some(BatchEnd {
                    end_offset: batch.end_offset,
                    leader_epoch: batch.leader_epoch,
                });

                // A marker ends the transaction of its producer.
                if batch.aborts.is_some() {
                    self.outcome
                        .left_out
                        .retain(|transaction| transaction.producer_id != batch.producer_id);
                }
            }
            (ZipEvent::Records, _) => {
                let destination_batch = zip
                    .batch(DESTINATION)
                    .filter(|batch| !batch.records.is_empty());
                self.compare_pair(zip.pair(DESTINATION), destination_batch);
            }
            _ => {}
        }
    }

    /// Judges one offset. `written` is the destination's current batch, if that has records.
    fn compare_pair(&mut self, mut pair: RecordsAtOffset<'_>, written: Option<&VisibleBatch>) {
        let rules = self.rules;
        let offset = pair.offset;

        // The filler of a bulk fill counts as no record, like a control record.
        let copy = &mut pair.destination;
        let bulk_filler = copy
            .record
            .take_if(|record| rules.has_bulk_fillers && is_filler(record));
        let is_filled =
            bulk_filler.is_some() || copy.batch.is_some_and(|batch| batch.aborts.is_some());

        let (source_record, destination_record) = pair.records();
        if source_record.or(destination_record).is_none() || self.note_left_out(pair) {
            return;
        }

        let finding = rules.judge(pair);
        self.keys.compare(source_record, destination_record);
        if finding == Finding::Equal {
            return self.record_equal_pair(pair);
        }

        let outcome = &mut self.outcome;
        if finding != Finding::Cleaned || offset >= rules.common_end {
            outcome.truncate_at.get_or_insert(offset);
        }
        let source_has_marker = pair
            .source
            .batch
            .is_some_and(|batch| batch.aborts.is_some());
        if rules.common.from_destination && source_has_marker {
            outcome.uncopied.get_or_insert(offset);
        }
        outcome.has_filled_record |= is_filled;

        // A cleaner leaves a hole, and never a filler. Unless this turn has written the filler, it
        // can be the control record of a stop, or older than a replacement of the source's last
        // records. So not even a tombstone counts as expired here.
        if is_filled
            && rules.common.running().is_none()
            && let Some(record) = source_record
        {
            self.keys.demand(Side::Destination, record);
        }

        // A later record with the same key resolves a suspicion that concerns that key.
        self.suspect.take_if(|suspect| {
            let suspect_key = suspect
                .records
                .destination
                .as_ref()
                .map(|record| &record.key);
            let is_same_key = suspect_key == destination_record.map(|record| &record.key);
            is_same_key && suspect.finding == Finding::SuspectKey
        });

        let first_of_its_kind = match finding {
            Finding::Equal | Finding::Cleaned => return,
            Finding::Suspect | Finding::SuspectKey => &mut self.suspect,
            Finding::AtStop | Finding::Different => &mut self.difference,
        };

        let writer = written.filter(|batch| batch.end_offset > offset);
        first_of_its_kind.get_or_insert_with(|| DivergingRecords {
            offset,
            records: BySide {
                source: source_record.cloned(),
                destination: destination_record.cloned(),
            },
            producer_id: writer.map_or(ProducerId::NONE, |batch| batch.producer_id),
            finding,
        });
        if finding == Finding::AtStop {
            outcome.at_stop.get_or_insert(offset);
        }
        self.is_over = finding == Finding::Different;
    }

    /// An equal record shows that the logs have the same origin up to here, which resolves all
    /// suspicions.
    fn record_equal_pair(&mut self, pair: RecordsAtOffset<'_>) {
        // truemirror joins batches, so the rest of one side's batch can be records that the other
        // side has lost. Only the batch that ends first counts as common.
        let batches = pair.source.batch.into_iter().chain(pair.destination.batch);
        let end = batches.map(|batch| batch.end_offset).min();
        self.rules.common_end = self.rules.common_end.max(end.unwrap_or(pair.offset));

        self.outcome.is_proved = true;
        self.outcome.truncate_at = None;
        self.outcome.uncopied = None;
        self.suspect = None;
    }

    /// During a stop: true if the source's record belongs to a transaction that the copy has left
    /// out, so that the destination has a control record or the hole of a takeover there. Notes the
    /// transaction.
    fn note_left_out(&mut self, pair: RecordsAtOffset<'_>) -> bool {
        let is_hidden = |batch: &VisibleBatch| batch.transactional && batch.records.is_empty();
        let is_left_out = self.rules.is_stopping
            && pair.destination.record.is_none()
            && (!self.rules.is_compacted_at(pair.offset)
                || pair.destination.batch.is_some_and(is_hidden));
        let Some(batch) = pair.source.batch else {
            return false;
        };
        if !is_left_out || !batch.transactional {
            return false;
        }

        let left_out = &mut self.outcome.left_out;
        let is_known = left_out
            .iter()
            .any(|transaction| transaction.producer_id == batch.producer_id);
        if !is_known {
            left_out.push(Hidden {
                producer_id: batch.producer_id,
                first_offset: pair.offset,
                end_offset: None,
            });
        }
        true
    }
}
