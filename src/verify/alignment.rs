//! The alignment check that runs before a mirror appends to a partition: the destination's log must
//! match the beginning of the source's, or mirroring would continue a diverged log. Usually only
//! the last records need to be compared. It only reads, and relies on what the logs show.
//!
//! A stop may have written an epoch barrier to the destination. Batches that other producers wrote
//! to the destination are *adopted*, that is, treated as mirrored, if they contain the source's
//! records.

use std::ops::Range;

use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::append::unconfirmed::UnconfirmedOffsets;
use truemirror_domain::error_chain::chain;
use truemirror_domain::partition::Hidden;
use truemirror_domain::records::align::{
    AlignFailure, BothLogEnds, CommonRecords, InitialCheck, Ownership, judge_ends,
};
use truemirror_domain::side::Side;
use truemirror_domain::types::{LeaderEpoch, ProducerId, TopicPartition};
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::EndsError;
use truemirror_kafka::records::isolation::IsolationLevel::{ReadCommitted, ReadUncommitted};
use truemirror_kafka::records::reader::{ReadError, VisibleReader};
use truemirror_kafka::records::tail::{proof_start, tail};
use truemirror_wire::empties::is_empty;

use self::AlignError::Unreadable;
use super::bounds::Bounds;
use super::comparison::{DivergingRecords, LogComparison, Rules};
use super::ends::offsets_of;
use super::read_ends;
use super::sides::Sides;
use super::uncompared::{Uncompared, is_replaced, with_removed_stop};
use super::zip::{DESTINATION, ZipEvent, ZipReader};
use crate::comparer::Comparer;
use crate::misplaced::is_misplaced;

/// This many bytes of equal records at the end of both logs are sufficient proof.
const PROOF_BYTES: usize = 64 << 10;

/// The partition to compare, and what is known of it.
#[derive(Clone, Debug)]
pub struct Request {
    pub sides: Sides,
    /// All producer ids that truemirror has used for this partition on the destination so far.
    pub own_producer_ids: Vec<ProducerId>,
    /// The destination's log end offset. Everything below it is replicated.
    pub destination_log_end_offset: i64,
    /// True if the partition has been mirrored before. Then the destination's records are ours, or
    /// were compared at that time.
    pub mirrored_before: bool,
    /// The records that both logs share from earlier mirroring, according to the state topics.
    pub common: CommonRecords,
    /// The topic's partitions that were stopped on the destination, each with its log end offset at
    /// that time. See [`stopped_ends`](truemirror_domain::failback::history::stopped_ends).
    pub stopped_ends: Option<Vec<(i32, i64)>>,
    /// True while the partition is being stopped. The destination may then have control records in
    /// place of the records of an open transaction.
    pub is_stopping: bool,
    /// True while the source's unused offsets are filled in bulk. The destination may then have
    /// placeholder records, without key or value, where the source has no record.
    pub has_bulk_fillers: bool,
    /// The offsets of the last Produce request in the destination's log, if it may have landed at
    /// other offsets than it has on the source.
    pub unconfirmed: Option<UnconfirmedOffsets>,
}

/// The result of a comparison.
#[derive(Debug)]
pub enum Alignment {
    /// The destination has the beginning of the source's log, as far as it must be compared.
    Equal(EqualLogs),
    /// The destination has diverged from the source.
    Differs(AlignFailure),
    /// The records of the `unconfirmed` request are not at the offsets that they have on the
    /// source.
    Misplaced(UnconfirmedOffsets),
    /// The partition still ends at `offset`, as it did at its stop, but clients have written to
    /// another partition of the topic since.
    InUse { offset: i64, reason: String },
    /// One side could not be read.
    Unavailable(String),
}

/// The facts about two logs that agree.
#[derive(Clone, Debug)]
pub struct EqualLogs {
    /// The end of the destination's log.
    pub destination_log_end_offset: i64,
    /// The source epoch of the last record below the destination's end.
    pub source_epoch: LeaderEpoch,
    /// The source's log start offset, which may be beyond the destination's end.
    pub source_log_start_offset: i64,
    /// The end of the source's log.
    pub source_log_end_offset: i64,
    /// The destination's log start offset.
    pub destination_log_start_offset: i64,
    /// Set to the source's log end offset if the destination's log is longer, but only by the
    /// control records of a stop.
    pub source_ends_at: Option<i64>,
    /// True if the destination has no record that a consumer may have read. It is empty, or has
    /// only the placeholder records that advance a new log to the source's log start offset.
    pub has_no_visible_record: bool,
    /// True if the destination is known to have no committed record below the source's log start
    /// offset, although its log starts earlier.
    pub has_no_older_record: bool,
    /// Transactions whose records were replaced with control records at the destination, and whose
    /// end it does not have yet.
    pub left_out: Vec<Hidden>,
}

/// Which of the records that clients wrote to the destination `written_since_stop` looks for: any,
/// or only those that the source lacks.
#[derive(Clone, Copy, Debug)]
enum ClientRecords {
    Any,
    NotAtSource,
}

/// Why two logs are not known to agree.
enum AlignError {
    Records(Box<DivergingRecords>),
    Differs(AlignFailure),
    InUse {
        offset: i64,
        reason: String,
    },
    /// One side could not be read.
    Unreadable(String),
}

/// Ends the comparison if there is a `failure`.
fn fail_on(failure: Option<AlignFailure>) -> Result<(), AlignError> {
    failure.map_or(Ok(()), |failure| Err(AlignError::Differs(failure)))
}

impl<E: std::error::Error + 'static> From<E> for AlignError {
    fn from(error: E) -> Self {
        Self::Unreadable(chain(&error).to_string())
    }
}

/// Compares the two logs: the end of the destination's log, or all of it if that end has batches of
/// other producers.
#[truemirror_host::boxed]
pub async fn align(request: Request, bounds: Result<Bounds, EndsError>) -> Alignment {
    let bounds = match bounds {
        Ok(bounds) => bounds,
        Err(error) => return Alignment::Unavailable(chain(&error).to_string()),
    };

    if let Some(offsets) = request.unconfirmed
        && offsets.first_offset >= bounds.destination_log_start_offset
    {
        match is_misplaced(&request.sides.source, &request.sides.destination, offsets).await {
            Ok(false) => {}
            Ok(true) => return Alignment::Misplaced(offsets),
            Err(error) => return Alignment::Unavailable(chain(&error).to_string()),
        }
    }

    let failure = match request.compare(bounds).await {
        Ok(equal_logs) => return Alignment::Equal(equal_logs),
        Err(AlignError::Records(mismatch)) => {
            mismatch.log(request.sides.partition());
            mismatch.failure()
        }
        Err(AlignError::Differs(failure)) => failure,
        Err(AlignError::InUse { offset, reason }) => return Alignment::InUse { offset, reason },
        Err(Unreadable(message)) => return Alignment::Unavailable(message),
    };

    let cause = request.first_cause(failure, bounds.destination_log_start_offset);
    match cause.await {
        Ok(failure) => Alignment::Differs(failure),
        Err(error) => Alignment::Unavailable(chain(&error).to_string()),
    }
}

impl Request {
    async fn compare(&self, bounds: Bounds) -> Result<EqualLogs, AlignError> {
        let leader_epoch = bounds.source_leader_epoch;
        let ends = BothLogEnds {
            source_log_start_offset: bounds.source_log_start_offset,
            source_log_end_offset: bounds.source_log_end_offset,
            destination_log_start_offset: bounds.destination_log_start_offset,
            destination_log_end_offset: self.destination_log_end_offset,
            destination_last_stable_offset: bounds.destination_last_stable_offset,
        };

        let source_end = ends.source_log_end_offset;
        let end = ends.destination_log_end_offset;
        if end <= source_end || !self.is_ahead_by_stop(&ends).await? {
            let equal_logs = self.compare_ends(ends, leader_epoch).await?;
            Box::pin(self.ensure_topic_is_unused()).await?;
            return Ok(equal_logs);
        }

        if !self.is_stopping && !self.may_wait_after_stop().await? {
            return Err(AlignError::Differs(AlignFailure::AheadByStop {
                source_end,
            }));
        }

        // Consumers do not see the stop's control records, so the comparison ends before them.
        let shorter = Self {
            destination_log_end_offset: source_end,
            ..self.clone()
        };

        let start = ends.destination_log_start_offset;
        let ends = BothLogEnds {
            destination_log_start_offset: start.min(source_end),
            destination_log_end_offset: source_end,
            ..ends
        };
        let equal_logs = shorter.compare_ends(ends, leader_epoch).await?;

        Ok(EqualLogs {
            destination_log_start_offset: start,
            destination_log_end_offset: end,
            source_ends_at: Some(source_end),
            has_no_visible_record: false,
            ..equal_logs
        })
    }

    /// True if the destination has nothing but the control records of a stop after the source's log
    /// end offset.
    async fn is_ahead_by_stop(&self, ends: &BothLogEnds) -> Result<bool, AlignError> {
        let source_end = ends.source_log_end_offset;
        let end = ends.destination_log_end_offset;
        let is_recorded = self.common.is_of_stop(source_end)
            && self.common.is_of_stop(end.saturating_sub(1))
            && !self.common.from_destination;
        // During a stop, the control record need not be recorded yet. A process that mirrored the
        // partition earlier can have written it, and ended before recording the stop.
        if !(is_recorded || self.is_stopping) || ends.destination_last_stable_offset < end {
            return Ok(false);
        }

        let from = source_end.max(ends.destination_log_start_offset);
        let mut reader = self.copy_from(from).sparing();
        while let Some(batch) = reader.next().await? {
            if batch.aborts.is_none() || !is_of_truemirror(batch.producer_id) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Called when the destination is ahead only by the control record of a stop. Returns true if
    /// the mirror may continue until the source receives a record at that offset. It may not if
    /// clients have written to another partition since the stop: they are using the topic, so it
    /// must not get the config overrides for mirroring.
    async fn may_wait_after_stop(&self) -> Result<bool, AlignError> {
        if self.stopped_ends.is_none() {
            return Ok(false);
        }
        let written = self.written_since_stop(ClientRecords::Any).await?;
        Ok(written.is_none())
    }

    /// Rejects a partition that is unchanged since its stop, if clients have written records that
    /// the source lacks to another partition. They are using the topic, so it must not get the
    /// config overrides for mirroring.
    async fn ensure_topic_is_unused(&self) -> Result<(), AlignError> {
        let offset = self.destination_log_end_offset;
        if self.is_stopping || self.common.stopped_end() != Some(offset) {
            return Ok(());
        }
        let Some(name) = self.written_since_stop(ClientRecords::NotAtSource).await? else {
            return Ok(());
        };

        let reason = format!(
            "the destination is ahead: clients have written to partition {} of the topic since \
             the stop",
            name.partition
        );
        Err(AlignError::InUse { offset, reason })
    }

    /// Returns the first partition of the topic to which clients have written `counted` records
    /// since the stop. Every idle partition calls this, so it saves requests by returning at the
    /// first match.
    async fn written_since_stop(
        &self,
        counted: ClientRecords,
    ) -> Result<Option<TopicPartition>, AlignError> {
        let stopped = self.stopped_ends.as_deref().unwrap_or_default();
        if stopped.is_empty() {
            return Ok(None);
        }

        let copy = &self.sides.destination;
        let options = self.sides.options;
        let partition_at = |index| TopicPartition::new(&copy.partition.topic, index);
        let names: Vec<_> = stopped
            .iter()
            .map(|(index, _)| partition_at(*index))
            .collect();
        let mut ends_by_partition = read_ends(&copy.cluster, &names, &options).await;

        for (name, (_, stopped_end)) in names.into_iter().zip(stopped) {
            let ends = ends_by_partition.remove(&name).transpose();
            let Some(ends) = ends? else {
                continue;
            };
            let written = ends.log_start.max(*stopped_end)..ends.high_watermark;
            if written.is_empty() {
                continue;
            }

            let sides = self.sides.of_partition(name.partition);
            let writer = sides.destination.writer_at(written.start).await?;
            if writer.is_some_and(is_of_truemirror) {
                continue;
            }
            let counts = match counted {
                ClientRecords::Any => true,
                ClientRecords::NotAtSource => source_lacks(&sides, written).await?,
            };
            if counts {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Compares the logs with these ends. `leader_epoch` is that of the source's leader when the
    /// ends were read.
    async fn compare_ends(
        &self,
        ends: BothLogEnds,
        leader_epoch: LeaderEpoch,
    ) -> Result<EqualLogs, AlignError> {
        let start = ends.destination_log_start_offset;
        let end = ends.destination_log_end_offset;
        let mut equal_logs = EqualLogs {
            source_epoch: LeaderEpoch::NONE,
            source_log_start_offset: ends.source_log_start_offset,
            source_log_end_offset: ends.source_log_end_offset,
            destination_log_start_offset: start,
            destination_log_end_offset: end,
            source_ends_at: None,
            has_no_visible_record: start >= end,
            has_no_older_record: false,
            left_out: Vec::new(),
        };

        let first_ahead = ends.source_log_end_offset.max(start);
        let mut writer_ahead = None;
        if first_ahead < end {
            writer_ahead = self.writer_at(first_ahead).await?;
        }

        let judged_ends = self.without_removed(ends).await?;
        let check = judge_ends(&judged_ends, writer_ahead.unwrap_or(ProducerId::NONE));
        let from = match check {
            InitialCheck::Empty => {
                // There is nothing to compare, but the source's leader epoch is still needed. This
                // turn may never copy a record, and without an epoch the next turn would not count
                // the source's records as shared.
                if ends.source_log_start_offset < end {
                    let last = self.sides.source.batch_at(end.saturating_sub(1)).await?;
                    equal_logs.source_epoch = last.map_or(leader_epoch, |batch| batch.leader_epoch);
                }
                return Ok(equal_logs);
            }
            InitialCheck::Stop(failure) => return Err(AlignError::Differs(failure)),
            InitialCheck::Below => end,
            InitialCheck::Compare { from } => self.common.compared_from(from, end),
        };

        // The destination may have only placeholder records below the source's log start offset. If
        // all of them are written but not deleted yet, it ends exactly at that offset, so `<=` is
        // needed.
        if start < end && end <= ends.source_log_start_offset {
            equal_logs.has_no_visible_record = self.begins_with_lead_in(start).await?;
        }

        let mut is_proved = false;
        if from < end {
            let compared = self.compare_allowing_compaction(from).await;
            let was_read = !matches!(compared, Err(Unreadable(_)));
            if was_read && self.source_leader_epoch() != leader_epoch {
                let message = "the leader at the source changed during the comparison";
                return Err(Unreadable(message.to_owned()));
            }
            let compared = compared?;
            let outcome = compared.outcome();

            // If the source's last batch ends before `end`, compaction has removed the records
            // after it, and their epoch is unknown. The current epoch of the leader that was read
            // is correct then, because the removed records are part of its log.
            equal_logs.source_epoch = match outcome.last_source_batch {
                Some(last) if last.end_offset >= end => last.leader_epoch,
                _ => leader_epoch,
            };
            is_proved = outcome.is_proved;
            equal_logs.left_out = Box::pin(self.without_aborted(outcome.left_out.clone())).await?;
        }

        if !is_proved {
            fail_on(self.judge_uncompared(&ends).await?)?;
        }

        // A log also passes that check if it has only aborted records below the source's log start.
        if !is_proved && start < end.min(ends.source_log_start_offset) {
            let logs = Uncompared::read(&self.sides, self.common).await?;
            equal_logs.has_no_older_record = !logs.has_older_record().await?;
        }
        Ok(equal_logs)
    }

    /// Compares the logs from this offset on, first strictly. If only one side has a record, and
    /// the topic is or was compacted there, compares them again and allows for compaction. Reading
    /// the topic's configs costs a request, so that is done only after such a difference.
    async fn compare_allowing_compaction(&self, from: i64) -> Result<LogComparison, AlignError> {
        let strict = self.compare_from(from, 0).await;
        let mismatch_offset = match &strict {
            Err(AlignError::Records(mismatch)) if mismatch.is_one_sided() => mismatch.offset,
            _ => return strict,
        };

        let is_compacted_now = self.sides.compaction(Side::Source).await?.is_some();
        let compacted_below = self.sides.compacted_below(is_compacted_now);
        if mismatch_offset >= compacted_below {
            return strict;
        }
        self.compare_from(from, compacted_below).await
    }

    /// Removes the transactions that the source has aborted from `left_out`. A stop reads
    /// uncommitted records, so an aborted transaction looks like one that was left out if its
    /// marker lies after the destination's end. The range that is recorded as mirrored would then
    /// end too early, before records that were copied.
    async fn without_aborted(&self, left_out: Vec<Hidden>) -> Result<Vec<Hidden>, AlignError> {
        let mut kept = Vec::new();
        if left_out.is_empty() {
            return Ok(kept);
        }

        let last_stable = self.source_last_stable_offset().await?;
        for transaction in left_out {
            if transaction.first_offset < last_stable {
                let range = transaction.first_offset..transaction.first_offset.saturating_add(1);
                let mut reader = self.sides.source.read(range, ReadCommitted);
                if reader.next().await?.is_some_and(|batch| batch.is_aborted) {
                    continue;
                }
            }
            kept.push(transaction);
        }
        Ok(kept)
    }

    /// Checks the destination's records below the source's log start offset, which mirroring would
    /// delete. Called when the comparison has found no equal record that shows that they came from
    /// the source. Returns a failure if some of them were not mirrored.
    async fn judge_uncompared(
        &self,
        ends: &BothLogEnds,
    ) -> Result<Option<AlignFailure>, AlignError> {
        let source_start = ends.source_log_start_offset;
        let start = ends.destination_log_start_offset;
        let end = ends.destination_log_end_offset;
        if start >= end.min(source_start) {
            return Ok(None);
        }

        if self.common.newest_turn.is_none()
            && !self.is_adopted()
            && self.is_ours(self.writer_at(start).await?)
            && self.is_ours(self.writer_at(end.saturating_sub(1)).await?)
        {
            return Ok(None);
        }

        // A repair by truncation uses the same rules, so it will find a tail to remove if this
        // check fails. Aborted records do not count.
        let logs = Uncompared::read(&self.sides, self.common).await?;
        let first_own_offset = match self.checked_end() {
            Some(checked_end) => logs.written_by_client_from(checked_end).await?,
            None => logs.own_from().await?,
        };
        Ok(first_own_offset.map(|offset| AlignFailure::NotCopied {
            offset,
            source_start,
        }))
    }

    /// The offset up to which this turn has compared or copied the destination's log. A client can
    /// have written anything after it.
    fn checked_end(&self) -> Option<i64> {
        if !self.is_adopted() {
            return None;
        }

        // On clusters without topic ids, a mirror records no turn, so no copied offsets are known.
        let copied_end = match self.common.newest_turn {
            Some(_) => self.common.running().map(|turn| turn.copied_end),
            None => Some(0),
        };
        copied_end.max(self.common.adopted_end)
    }

    /// Returns `ends` with the source's log start offset raised to the destination's, if the
    /// destination once had the records in between and its retention has removed them.
    async fn without_removed(&self, ends: BothLogEnds) -> Result<BothLogEnds, AlignError> {
        let end = ends
            .destination_log_start_offset
            .min(ends.source_log_end_offset);
        let removed = ends.source_log_start_offset..end;

        let common = with_removed_stop(&self.sides, self.common, removed.clone()).await?;
        let judged = common.without_removed(ends);
        let is_replaced = judged != ends && is_replaced(&self.sides, common, removed).await?;
        Ok(if is_replaced { ends } else { judged })
    }

    /// True if the mirror has compared the destination's log before, in this turn.
    fn is_adopted(&self) -> bool {
        self.mirrored_before || self.common.adopted_end.is_some()
    }

    /// Returns the rule for which producers' batches the destination may have. A new turn adopts
    /// every batch with the right content. Later, batches of other producers are accepted only
    /// below `adopted_end`, which earlier versions of truemirror did not always record.
    fn ownership(&self) -> Ownership {
        let adopted_end = if self.is_adopted() {
            self.common.adopted_end
        } else {
            Some(i64::MAX)
        };
        Ownership::new(self.own_producer_ids.clone()).adopted_end(adopted_end)
    }

    async fn compare_from(
        &self,
        from: i64,
        compacted_below: i64,
    ) -> Result<LogComparison, AlignError> {
        // If a turn is running but has not accepted the destination's log, it has recorded a
        // difference before. Comparing the tail is not enough then: a full comparison of the keys
        // must show that compaction explains the missing records.
        if from < compacted_below && self.common.running().is_some() && !self.is_adopted() {
            return self.compare_all(from, compacted_below).await;
        }
        match self.compare_tail(from, compacted_below).await? {
            Some(compared) => Ok(compared),
            None => self.compare_all(from, compacted_below).await,
        }
    }

    /// True if the destination's log begins with an empty placeholder record, as truemirror writes
    /// them to advance a new log to the source's log start offset.
    async fn begins_with_lead_in(&self, log_start_offset: i64) -> Result<bool, AlignError> {
        let mut reader = self.copy_from(log_start_offset);
        let batch = reader.next().await?;
        let mut records = batch.into_iter().flat_map(|batch| batch.records);
        Ok(records.next().is_some_and(|record| is_empty(&record)))
    }

    fn source_leader_epoch(&self) -> LeaderEpoch {
        let leader = self.sides.source.cluster.leader(self.sides.partition());
        leader.map_or(LeaderEpoch::NONE, |(_, epoch)| epoch)
    }

    fn is_ours(&self, writer: Option<ProducerId>) -> bool {
        writer.is_some_and(|writer| self.own_producer_ids.contains(&writer))
    }

    async fn writer_at(&self, offset: i64) -> Result<Option<ProducerId>, ReadError> {
        let batch = self.sides.destination_batch(offset).await?;
        Ok(batch.map(|batch| batch.producer_id))
    }

    async fn source_last_stable_offset(&self) -> Result<i64, AlignError> {
        let [stable] = offsets_of(&self.sides.source, [OffsetKind::LastStable]).await?;
        Ok(stable)
    }

    /// Compares only the last batches. That is enough in the usual case, in which all of them are
    /// ours or were adopted before. Returns `None` if the caller must compare all records.
    async fn compare_tail(
        &self,
        floor: i64,
        compacted_below: i64,
    ) -> Result<Option<LogComparison>, AlignError> {
        let end = self.destination_log_end_offset;
        // During a stop, the comparison must also find the open transactions whose records were not
        // copied. So it reads as far back as it can.
        let enough_bytes = if self.is_stopping {
            usize::MAX
        } else {
            PROOF_BYTES
        };
        let window = tail(
            &self.sides.destination,
            floor..end,
            enough_bytes,
            ReadCommitted,
        )
        .await?;

        let mut ownership = self.ownership();
        for batch in &window.batches {
            fail_on(ownership.see(batch.base_offset, batch.producer_id).err())?;
        }

        // A new turn must compare everything after the records that are known to be shared. An
        // earlier stop can have left out an open transaction below the window, which the source has
        // committed since.
        let follows_earlier_turn = !self.is_adopted() && self.common.newest_turn.is_some();
        let is_window_too_short =
            follows_earlier_turn && window.from > self.common.shared_end.max(floor);
        let has_unadopted_batch = ownership.met_foreign() && self.common.adopted_end.is_none();
        if is_window_too_short || has_unadopted_batch {
            return Ok(None);
        }

        // Fetch more bytes from the source, because its first batch may begin far below the window.
        let source_bytes = window.stored_bytes().saturating_mul(2);
        let mut logs = self.zip(window.from, source_bytes);
        logs.zip.fill(DESTINATION, window.batches);
        // All of these batches were copied or compared before. So if one side lacks a record,
        // compaction has removed it, and no later record of its key has to be found.
        let mut compared = self.compare_logs(logs, compacted_below).await?;

        // That does not hold for a new turn: another mirror can have replaced the end of the
        // source's log since the stop. A record that the destination lacks then calls for a full
        // comparison.
        let mut is_suspect = !self.is_adopted() && compared.keys.lacks(Side::Destination);

        // The destination has a placeholder where the source has a record. That is harmless if an
        // earlier leader of the source had compacted the record away when it was mirrored, and the
        // source then has a later record of its key. Otherwise the source's log was replaced. This
        // check is skipped during a stop, which also reads aborted records and so cannot judge by
        // keys.
        if self.is_adopted()
            && !self.is_stopping
            && compared.outcome().has_filled_record
            && compared.keys.lacks(Side::Destination)
        {
            Box::pin(self.look_ahead(Side::Destination, &mut compared.keys)).await?;
            is_suspect = compared.keys.lacks(Side::Destination);
        }
        Ok((!is_suspect).then_some(compared))
    }

    /// Compares all records. Batches of other producers can be adopted if they have the source's
    /// records.
    async fn compare_all(
        &self,
        from: i64,
        compacted_below: i64,
    ) -> Result<LogComparison, AlignError> {
        let end = self.destination_log_end_offset;

        // Normally the comparison skips records that are known to be shared. But if the destination
        // has lost copied records, its cleaner can have removed the older records of their keys
        // before that. Then no offset may be skipped.
        let has_lost_compacted_records = from < compacted_below && end < self.common.shared_end;
        let from = if has_lost_compacted_records {
            from
        } else {
            proof_start(self.copy_from(from), self.common.shared_end).await?
        };

        let mut compared = self
            .compare_logs(self.zip(from, 0), compacted_below)
            .await?;
        fail_on(self.find_unexplained_missing_record(&mut compared).await?)?;
        Ok(compared)
    }

    fn copy_from(&self, from: i64) -> VisibleReader {
        let range = from..self.destination_log_end_offset;
        self.sides.destination.read(range, ReadCommitted)
    }

    fn zip(&self, from: i64, source_bytes: usize) -> ZipReader {
        let range = from..self.destination_log_end_offset;
        // A read_committed fetch does not return the records that a stop copies from beyond the
        // last stable offset.
        let isolation = if self.is_stopping {
            ReadUncommitted
        } else {
            ReadCommitted
        };
        let source = self.sides.source.read(range, isolation);
        ZipReader::new(source.expecting(source_bytes), [self.copy_from(from)])
    }

    /// Fails unless the records are equal, and the destination's batches are ours or adopted.
    async fn compare_logs(
        &self,
        mut logs: ZipReader,
        compacted_below: i64,
    ) -> Result<LogComparison, AlignError> {
        let mut ownership = self.ownership();
        let mut compared = LogComparison::new(Rules {
            common: self.common,
            compacted_below,
            common_end: self.common.shared_end,
            is_stopping: self.is_stopping,
            has_bulk_fillers: self.has_bulk_fillers,
        });

        while !compared.is_over()
            && compared.outcome().at_stop.is_none()
            && let Some(step) = logs.next().await?
        {
            if step == ZipEvent::Batch(DESTINATION)
                && let Some(batch) = logs.zip.batch(DESTINATION)
            {
                fail_on(ownership.see(batch.base_offset, batch.producer_id).err())?;
            }
            compared.take(&logs.zip, step);
        }

        match compared.mismatch() {
            Some(mismatch) => Err(AlignError::Records(Box::new(mismatch.clone()))),
            None => Ok(compared),
        }
    }

    /// Finds a record that one side of a compacted topic lacks, although that side has no later
    /// record of the same key.
    async fn find_unexplained_missing_record(
        &self,
        compared: &mut LogComparison,
    ) -> Result<Option<AlignFailure>, AlignError> {
        let comparer = &mut compared.keys;
        if comparer.lacks(Side::Source) {
            self.look_ahead(Side::Source, comparer).await?;
        }

        let Some((offset, lacking_side)) = comparer.lacking() else {
            return Ok(comparer.overflowed().then_some(AlignFailure::TooManyKeys));
        };

        let has = |side| {
            if side == lacking_side {
                "no record and no later record of the same key".to_owned()
            } else {
                "a record".to_owned()
            }
        };

        Ok(Some(AlignFailure::Differs {
            offset,
            source_has: has(Side::Source),
            destination_has: has(Side::Destination),
            producer_id: ProducerId::NONE,
        }))
    }

    /// Reads the source after the destination's end, until later records with the same keys explain
    /// the records that `side` lacks.
    async fn look_ahead(&self, side: Side, comparer: &mut Comparer) -> Result<(), AlignError> {
        const READS: usize = 3;

        // During a read, compaction can replace such a record with one beyond the end of that read.
        let mut start = self.destination_log_end_offset;
        for _ in 0..READS {
            let end = self.source_last_stable_offset().await?;
            let mut reader = self.sides.source.read(start..end, ReadCommitted);
            comparer.look_ahead(side, &mut reader).await?;
            if end <= start || !comparer.lacks(side) {
                break;
            }
            start = end;
        }
        Ok(())
    }
}

/// True if the source lacks the records at the `written` offsets of the destination: its log ends
/// within them, or it has a different record at the first one. The logs must be read, because a
/// reverse mirror may have copied the records to the source without leaving state records that this
/// mirror can read.
async fn source_lacks(sides: &Sides, written: Range<i64>) -> Result<bool, AlignError> {
    let ends = sides.ends(Side::Source).await?;
    if ends.high_watermark < written.end {
        return Ok(true);
    }

    let first = written.start.max(ends.log_start)..written.start.saturating_add(1);
    let copy = sides.destination.read(first.clone(), ReadUncommitted);
    let mut logs = ZipReader::new(sides.source.read(first, ReadUncommitted), [copy]);
    let pair = logs.next_pair().await?;
    Ok(pair.is_some_and(|pair| pair.source.record.is_some() && pair.to_rescue().is_some()))
}
