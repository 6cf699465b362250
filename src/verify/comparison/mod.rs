//! The rules that decide whether two logs have diverged, and where. They do no I/O. One pass yields
//! three results, so that they cannot disagree: whether mirroring may continue, the offset at which
//! a repair truncates the destination, and the offset from which it first saves the records.
//!
//! The difficulty is compaction, which can legitimately remove a record from either log. A log that
//! was mirrored into can also have control records of truemirror's own: fillers, and the epoch
//! barrier of a stop.

mod tests;

use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::partition::Hidden;
use truemirror_domain::records::align::{AlignFailure, CommonRecords};
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::types::{LeaderEpoch, ProducerId, TopicPartition};
use truemirror_kafka::record_format::{describe, log_records, quote};
use truemirror_kafka::records::reader::VisibleBatch;
use truemirror_wire::fillers::is_filler;
use truemirror_wire::records::Record;

use super::comparer::Comparer;
use super::zip::{DESTINATION, RecordsAtOffset, SOURCE, Zip, ZipEvent};

/// The facts that a comparison needs, and that the logs themselves do not show.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rules {
    /// The records that both logs share from earlier mirroring, and the newest turn.
    pub(super) common: CommonRecords,
    /// The topic is or was compacted below this offset, so each log can lack records there that the
    /// other still has.
    pub(super) compacted_below: i64,
    /// Both logs had the same records below this offset.
    pub(super) common_end: i64,
    /// True during a stop. It reads uncommitted records at the source, and may not have copied the
    /// records of open transactions.
    pub(super) is_stopping: bool,
    /// True if the destination may have a second kind of filler, which is written in bulk: data
    /// records without key or value. They count as no records.
    pub(super) has_bulk_fillers: bool,
}

/// The relation of both logs at one offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Finding {
    Equal,
    /// Only one log has a record, and compaction can have removed it from the other.
    Cleaned,
    /// Only the destination has a record, and the source may never have had it. A later record that
    /// is equal in both logs would show that it had.
    Suspect,
    /// Like `Suspect`, but a later record of the same key also clears the suspicion, so that
    /// mirroring may continue.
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
        // If the reverse turn recorded no leader epoch, its count of copied offsets is unreliable.
        // A process that never compared the logs can have counted the control record of another
        // process's stop as copied.
        let is_unproved = common.from_destination && self.copied_epoch().is_none();

        match marker {
            // Compaction never leaves an aborted batch or a client's control record in place of a
            // record, so these are real differences.
            _ if batch.is_some_and(|batch| batch.is_aborted) => Finding::Different,
            Some(marker) if !is_of_truemirror(marker.producer_id) => Finding::Different,
            Some(_) if lacking_side_was_stopped && common.is_of_stop(offset) => Finding::AtStop,
            _ if lacking_side == Side::Destination => Finding::Cleaned,
            _ if common.is_after_reverse_stop(offset) => Finding::Suspect,
            Some(_) if is_unproved => Finding::Suspect,
            // The source has a filler where this mirror once read a record, so that record was not
            // compacted away. The filler can stand for an aborted record: a source that loses the
            // marker of a copied transaction aborts it.
            Some(filler) if self.has_replaced_record(filler) => Finding::Different,
            Some(_) if offset >= common.shared_end => Finding::SuspectKey,
            _ => Finding::Cleaned,
        }
    }

    /// The source's leader epoch at the last record that the newest turn has copied.
    fn copied_epoch(self) -> Option<LeaderEpoch> {
        let epoch = self.common.newest_turn?.history.source_epoch;
        (epoch != LeaderEpoch::NONE).then_some(epoch)
    }

    /// True if another mirror has written this filler into the source after the newest turn had
    /// read its offset. Either of two facts shows that: the filler has a later leader epoch than
    /// the last copied record, or the running turn has itself copied a record from that offset.
    fn has_replaced_record(self, filler: &VisibleBatch) -> bool {
        let common = self.common;
        let offset = filler.base_offset;

        let was_read = offset < common.shared_end || common.is_of_stop(offset);
        // Only compare the epochs if the turn ran in this direction. Otherwise its epoch belongs to
        // the other cluster.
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

    pub(super) fn log(&self, partition: &TopicPartition) {
        let BySide {
            source,
            destination,
        } = self
            .records
            .as_ref()
            .map(|record| record.as_ref().map(quote));
        log_records(
            partition,
            self.offset,
            source.as_deref(),
            destination.as_deref(),
        );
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
    /// here, after saving the records from here on.
    pub(super) truncate_at: Option<i64>,
    /// The first offset at which one log has the control record of a stop and the other has a
    /// record. Later records can be equal again, so it can lie below the truncation offset.
    pub(super) at_stop: Option<i64>,
    /// Set if the newest turn ran in the other direction. It is the first offset, after the last
    /// equal record, at which the source has a control record, so that turn cannot have copied the
    /// destination's record there.
    pub(super) uncopied: Option<i64>,
    /// Both logs have an equal record, so they have a common beginning.
    pub(super) is_proved: bool,
    /// The destination has a filler in place of a record of the source.
    pub(super) has_filled_record: bool,
    /// The transactions whose records a stop did not copy, and whose marker the comparison has not
    /// reached.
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
    /// The rules. Each equal record advances their `common_end`.
    rules: Rules,
    /// The first difference that no later record can explain.
    difference: Option<DivergingRecords>,
    /// The first suspected difference after the last equal record.
    suspect: Option<DivergingRecords>,
    /// True once a definite difference was found. Later offsets change neither that result nor the
    /// truncation offset.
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

    /// Returns the records at which the logs have diverged, assuming that they end here. An
    /// unresolved suspicion then counts as a difference.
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

        // A filler that was written in bulk is a data record, but counts as no record, like a
        // control record.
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

        // The destination has a filler where the source has a record, and compaction never leaves a
        // filler. Unless this turn has written it, it can be the control record of a stop, or date
        // from before the source's last records were replaced. So the destination must have a later
        // record of that key, even if the source's record is a tombstone that could have expired.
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
        // truemirror merges batches when it mirrors them, so the rest of one side's batch can be
        // records that the other side has lost. The logs count as equal only up to the end of the
        // batch that ends first.
        let batches = pair.source.batch.into_iter().chain(pair.destination.batch);
        let end = batches.map(|batch| batch.end_offset).min();
        self.rules.common_end = self.rules.common_end.max(end.unwrap_or(pair.offset));

        self.outcome.is_proved = true;
        self.outcome.truncate_at = None;
        self.outcome.uncopied = None;
        self.suspect = None;
    }

    /// During a stop, returns true if the source's record belongs to a transaction that was not
    /// copied, and adds that transaction to `left_out`. The destination then has a control record
    /// at this offset, or nothing at all if truemirror skipped the offset while acting as a broker.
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
