//! Compares both logs below the destination's end, before anything is appended there. Must not append, and must not decide anything that
//! both logs do not show.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::domain::align::{AlignFailure, Ends, FirstLook, Ownership, Shared, first_look};
use crate::domain::error_chain::chain;
use crate::domain::partition::Hidden;
use crate::domain::types::{LeaderEpoch, ProducerId, TopicId, TopicPartition};
use crate::kafka::admin::describe_configs;
use crate::kafka::cluster::{Cluster, Lane, Side};
use crate::kafka::comparer::Comparer;
use crate::kafka::offsets::{OffsetKind, list_offsets};
use crate::kafka::tail::{proof_start, tail};
use crate::kafka::visible::{ReadError, ReadOptions, VisibleBatch, VisibleReader};
use crate::kafka::words::describe;
use crate::wire::empties::is_empty;
use crate::wire::records::Record;

/// The time limit for reading one batch.
const PATIENCE: Duration = Duration::from_secs(5);

/// Equal records of this size at the end of both logs are enough.
const PROOF_BYTES: usize = 64 << 10;

/// The partition to compare, and what is known of it.
#[derive(Debug)]
pub(super) struct Question {
    pub(super) source: Cluster,
    pub(super) destination: Cluster,
    pub(super) partition: TopicPartition,
    pub(super) source_topic_id: TopicId,
    pub(super) destination_topic_id: TopicId,
    /// Our producer ids on the destination, of every generation so far.
    pub(super) ours: Vec<ProducerId>,
    /// The next offset of the destination. Everything below it is replicated.
    pub(super) destination_log_end_offset: i64,
    /// True if the partition has been mirrored before. Then the destination's records are ours, or were compared at that time.
    pub(super) mirrored_before: bool,
    /// The records that both logs have from an earlier copy.
    pub(super) shared: Shared,
    /// True while the partition is stopped. The destination may then have control records in place of records of an open transaction.
    pub(super) stops: bool,
    pub(super) timeout: Duration,
}

/// The result of a comparison.
#[derive(Debug)]
pub(super) enum Alignment {
    /// The destination has the beginning of the source's log, as far as it must be compared.
    Equal(Agreed),
    /// The destination differs.
    Stop(AlignFailure),
    /// One side could not be read.
    Unavailable(String),
}

/// What a comparison tells about two logs that agree.
#[derive(Clone, Debug)]
pub(super) struct Agreed {
    /// The source epoch of the last record below the destination's end.
    pub(super) source_epoch: LeaderEpoch,
    /// First offset of the source, which may be beyond the destination's end.
    pub(super) source_log_start_offset: i64,
    /// First offset of the destination.
    pub(super) destination_log_start_offset: i64,
    /// The destination has no record that a consumer may have read: it is empty, or has the beginning of a prefix.
    pub(super) unread: bool,
    /// Transactions whose records were replaced with control records at the destination, and whose end it does not have yet.
    pub(super) left_out: Vec<Hidden>,
}

/// The reason why one side could not be read.
struct Unreadable(String);

impl Unreadable {
    fn new(error: &(dyn std::error::Error + 'static)) -> Self {
        Self(chain(error).to_string())
    }
}

/// Compares the two logs: the end of the destination's log, or all of it if that end has batches of other producers.
pub(super) async fn align(question: Question) -> Alignment {
    match question.compare().await {
        Ok(Ok(agreed)) => Alignment::Equal(agreed),
        Ok(Err(failure)) => Alignment::Stop(failure),
        Err(Unreadable(words)) => Alignment::Unavailable(words),
    }
}

/// The producer of the destination's batch at `offset`; `None` if there is no batch.
///
/// # Errors
/// See [`ReadError`].
pub(super) async fn writer_at(
    destination: &Cluster,
    partition: &TopicPartition,
    topic_id: TopicId,
    offset: i64,
) -> Result<Option<ProducerId>, ReadError> {
    let options = ReadOptions {
        patience: PATIENCE,
        ..ReadOptions::new(Lane::Compare, false)
    };
    let range = offset..offset.saturating_add(1);
    let mut reader = VisibleReader::new(
        destination.clone(),
        partition.clone(),
        topic_id,
        range,
        options,
    );
    let batch = reader.next().await?;
    Ok(batch.map(|batch| batch.producer_id))
}

impl Question {
    async fn compare(&self) -> Result<Result<Agreed, AlignFailure>, Unreadable> {
        let leader_epoch = self.source_leader_epoch();
        let ends = self.ends().await?;
        let end = ends.destination_log_end_offset;
        let agreed = |source_epoch| Agreed {
            source_epoch,
            source_log_start_offset: ends.source_log_start_offset,
            destination_log_start_offset: ends.destination_log_start_offset,
            unread: ends.destination_log_start_offset >= end,
            left_out: Vec::new(),
        };
        let ahead_by = if end > ends.source_log_end_offset {
            let at = ends
                .source_log_end_offset
                .max(ends.destination_log_start_offset);
            self.writer_at(at).await?
        } else {
            None
        };
        let judged = self.shared.without_removed(ends);
        let from = match first_look(&judged, ahead_by.unwrap_or(ProducerId::NONE)) {
            FirstLook::Empty => return Ok(Ok(agreed(LeaderEpoch::NONE))),
            FirstLook::Stop(failure) => return Ok(Err(failure)),
            FirstLook::Below => {
                let (start, last) = (ends.destination_log_start_offset, end.saturating_sub(1));
                let ours = start >= end
                    || self.mirrored_before
                    || self.shared.below >= end
                    || (self.is_ours(self.writer_at(start).await?)
                        && self.is_ours(self.writer_at(last).await?));
                let unread = start >= end || self.is_prefix(start).await?;
                return Ok(match ours {
                    true => Ok(Agreed {
                        unread,
                        ..agreed(LeaderEpoch::NONE)
                    }),
                    false => Err(AlignFailure::NothingInCommon {
                        source_start: ends.source_log_start_offset,
                        destination_end: end,
                    }),
                });
            }
            FirstLook::Compare { from } => self.shared.compared_from(from, end),
        };
        if from >= end {
            return Ok(Ok(agreed(LeaderEpoch::NONE)));
        }
        let mut found = self.compare_from(from, false).await?;
        // Each side of a compacted topic may lack records that the other still has.
        if found.as_ref().is_err_and(may_be_compaction) && self.is_compacted().await? {
            found = self.compare_from(from, true).await?;
        }
        if self.source_leader_epoch() != leader_epoch {
            return Err(Unreadable(
                "the leader at the source changed during the comparison".to_owned(),
            ));
        }
        // Behind the last batch, the epoch of removed records is unknown. The epoch of the leader that was asked is right, because the
        // removed records are part of its log.
        Ok(found.map(|found| {
            let source_epoch = match found.source_end >= end {
                true => found.source_epoch,
                false => leader_epoch,
            };
            Agreed {
                left_out: found.left_out,
                ..agreed(source_epoch)
            }
        }))
    }

    async fn compare_from(
        &self,
        from: i64,
        compacted: bool,
    ) -> Result<Result<Compared, AlignFailure>, Unreadable> {
        match self.compare_tail(from, compacted).await? {
            Ok(Some(compared)) => Ok(Ok(compared)),
            Ok(None) => self.compare_all(from, compacted).await,
            Err(failure) => Ok(Err(failure)),
        }
    }

    /// True if the destination begins with the filler of a prefix.
    async fn is_prefix(&self, log_start_offset: i64) -> Result<bool, Unreadable> {
        let mut reader = self.reader(&self.destination, log_start_offset);
        let batch = reader
            .next()
            .await
            .map_err(|error| Unreadable::new(&error))?;
        let mut records = batch.into_iter().flat_map(|batch| batch.records);
        Ok(records.next().is_some_and(|record| is_empty(&record)))
    }

    fn source_leader_epoch(&self) -> LeaderEpoch {
        let leader = self.source.leader(&self.partition);
        leader.map_or(LeaderEpoch::NONE, |(_, epoch)| epoch)
    }

    fn is_ours(&self, writer: Option<ProducerId>) -> bool {
        writer.is_some_and(|writer| self.ours.contains(&writer))
    }

    /// The producer of a batch. A damaged batch has none. If the broker does not answer in time, the comparison ends, because the producer
    /// may still be truemirror.
    async fn writer_at(&self, offset: i64) -> Result<Option<ProducerId>, Unreadable> {
        let (topic_id, partition) = (self.destination_topic_id, &self.partition);
        match writer_at(&self.destination, partition, topic_id, offset).await {
            Ok(writer) => Ok(writer),
            Err(error @ ReadError::Unavailable { .. }) => Err(Unreadable::new(&error)),
            Err(_) => Ok(None),
        }
    }

    /// True if the source cleans the topic by key.
    async fn is_compacted(&self) -> Result<bool, Unreadable> {
        let connection = self.source.any(Lane::Control).await;
        let connection = connection.map_err(|error| Unreadable::new(&error))?;
        let topics = [Arc::clone(&self.partition.topic)];
        let found = describe_configs(&connection, &topics, self.timeout.min(PATIENCE)).await;
        let found = found.map_err(|error| Unreadable::new(&error))?;
        // Without the permission to read configs, both sides must have the same records.
        let configs = found.into_iter().find_map(|(_, configs)| configs.ok());
        let policy = configs.and_then(|configs| configs.get("cleanup.policy")?.value.clone());
        Ok(policy.is_some_and(|policy| policy.contains("compact")))
    }

    async fn ends(&self) -> Result<Ends, Unreadable> {
        let (source_start, source_end) = self
            .two(&self.source, OffsetKind::LogStart, OffsetKind::LogEnd)
            .await?;
        let (start, stable) = self
            .two(
                &self.destination,
                OffsetKind::LogStart,
                OffsetKind::LastStable,
            )
            .await?;
        Ok(Ends {
            source_log_start_offset: source_start,
            source_log_end_offset: source_end,
            destination_log_start_offset: start,
            destination_log_end_offset: self.destination_log_end_offset,
            destination_last_stable_offset: stable,
        })
    }

    async fn two(
        &self,
        cluster: &Cluster,
        one: OffsetKind,
        other: OffsetKind,
    ) -> Result<(i64, i64), Unreadable> {
        let side = cluster.side();
        let Some((broker, epoch)) = cluster.leader(&self.partition) else {
            return Err(Unreadable(format!(
                "the partition has no leader at the {side}"
            )));
        };
        let connection = cluster
            .broker(broker, Lane::Compare)
            .await
            .map_err(|error| Unreadable::new(&error))?;
        let parts = [(self.partition.clone(), epoch)];
        let (one, other) = futures::join!(
            list_offsets(&connection, one, &parts, self.timeout.min(PATIENCE)),
            list_offsets(&connection, other, &parts, self.timeout.min(PATIENCE)),
        );
        let offset = |answer: Result<
            Vec<(
                TopicPartition,
                Result<crate::kafka::offsets::ListedOffset, _>,
            )>,
            _,
        >| {
            let answers = answer
                .map_err(|error: crate::kafka::connection::RequestError| Unreadable::new(&error))?;
            let found: Result<_, crate::kafka::offsets::PartitionFault> =
                answers.into_iter().next().map_or(
                    Err(crate::kafka::offsets::PartitionFault::LeftOut),
                    |(_, found)| found,
                );
            found
                .map(|listed| listed.offset)
                .map_err(|fault| Unreadable::new(&fault))
        };
        Ok((offset(one)?, offset(other)?))
    }

    /// Compares the usual case, in which all batches at the end are ours. `None` if they are not.
    async fn compare_tail(
        &self,
        floor: i64,
        compacted: bool,
    ) -> Result<Result<Option<Compared>, AlignFailure>, Unreadable> {
        let end = self.destination_log_end_offset;
        // A stop looks for the transactions that it has left out, so it reads as far back as it can.
        let enough_bytes = if self.stops { usize::MAX } else { PROOF_BYTES };
        let options = self.options(false);
        let window = tail(
            &self.destination,
            &self.partition,
            self.destination_topic_id,
            floor..end,
            enough_bytes,
            options,
        )
        .await
        .map_err(|error| Unreadable::new(&error))?;
        let mut ownership = Ownership::new(self.ours.clone());
        for batch in &window.batches {
            if let Err(failure) = ownership.see(batch.base_offset, batch.producer_id) {
                return Ok(Err(failure));
            }
        }
        if ownership.met_foreign() {
            return Ok(Ok(None));
        }
        // The first batch of the source may begin far below the window.
        let source_bytes = window.stored_bytes().saturating_mul(2);
        let destination = window.batches;
        let mut compared = Compared::new(compacted, self.stops, self.shared);
        let source = self.reader(&self.source, window.from);
        let mut source = source.expecting(source_bytes);
        let mut theirs = destination.into_iter();
        while let Some(batch) = source
            .next()
            .await
            .map_err(|error| Unreadable::new(&error))?
        {
            while compared.destination_end < batch.end_offset.min(end) {
                let Some(batch) = theirs.next() else { break };
                compared.take_destination(batch);
            }
            if let Some(failure) = compared.take_source(batch) {
                return Ok(Err(failure));
            }
        }
        theirs.for_each(|batch| compared.take_destination(batch));
        // All batches are ours, so compaction removed the records that one side lacks.
        Ok(match compared.finish() {
            Some(failure) => Err(failure),
            None => Ok(Some(compared)),
        })
    }

    /// Compares all records. Batches of other producers count as adopted if they lie below our first one and have the source's records.
    async fn compare_all(
        &self,
        from: i64,
        compacted: bool,
    ) -> Result<Result<Compared, AlignFailure>, Unreadable> {
        let end = self.destination_log_end_offset;
        let proof = proof_start(self.reader(&self.destination, from), self.shared.below).await;
        let from = proof.map_err(|error| Unreadable::new(&error))?;
        let mut source = self.reader(&self.source, from).sparing();
        let mut destination = self.reader(&self.destination, from);
        let mut ownership = Ownership::new(self.ours.clone());
        let mut compared = Compared::new(compacted, self.stops, self.shared);
        let mut next = destination
            .next()
            .await
            .map_err(|error| Unreadable::new(&error))?;
        while let Some(batch) = source
            .next()
            .await
            .map_err(|error| Unreadable::new(&error))?
        {
            while let Some(theirs) =
                next.take_if(|_| compared.destination_end < batch.end_offset.min(end))
            {
                if let Err(failure) = ownership.see(theirs.base_offset, theirs.producer_id) {
                    return Ok(Err(failure));
                }
                compared.take_destination(theirs);
                next = destination
                    .next()
                    .await
                    .map_err(|error| Unreadable::new(&error))?;
            }
            if let Some(failure) = compared.take_source(batch) {
                return Ok(Err(failure));
            }
        }
        while let Some(theirs) = next {
            if let Err(failure) = ownership.see(theirs.base_offset, theirs.producer_id) {
                return Ok(Err(failure));
            }
            compared.take_destination(theirs);
            next = destination
                .next()
                .await
                .map_err(|error| Unreadable::new(&error))?;
        }
        if let Some(failure) = compared.finish() {
            return Ok(Err(failure));
        }
        Ok(match self.lacking_for_good(&mut compared).await? {
            Some(failure) => Err(failure),
            None => Ok(compared),
        })
    }

    /// Finds a record that one side of a compacted topic lacks, although that side has no later record of the same key.
    async fn lacking_for_good(
        &self,
        compared: &mut Compared,
    ) -> Result<Option<AlignFailure>, Unreadable> {
        let comparer = &mut compared.comparer;
        if comparer.lacks(Side::Source) {
            // The later record may lie where the destination has nothing yet.
            let (_, end) = self
                .two(&self.source, OffsetKind::LogStart, OffsetKind::LastStable)
                .await?;
            let range = self.destination_log_end_offset..end;
            let mut reader = VisibleReader::new(
                self.source.clone(),
                self.partition.clone(),
                self.source_topic_id,
                range,
                self.options(true),
            );
            let read = comparer.look_ahead(Side::Source, &mut reader).await;
            read.map_err(|error| Unreadable::new(&error))?;
        }
        let Some((offset, lacks)) = comparer.lacking() else {
            return Ok(comparer.overflowed().then_some(AlignFailure::TooManyKeys));
        };
        let has = |side| match lacks == side {
            true => "no record and no later record of the same key".to_owned(),
            false => "a record".to_owned(),
        };
        Ok(Some(AlignFailure::Differs {
            offset,
            source_has: has(Side::Source),
            destination_has: has(Side::Destination),
            producer_id: ProducerId::NONE,
        }))
    }

    /// A comparison that waits for a slow broker ends soon, so that others can run. It is repeated later.
    fn options(&self, read_committed: bool) -> ReadOptions {
        ReadOptions {
            request_timeout: self.timeout.min(PATIENCE),
            patience: PATIENCE,
            ..ReadOptions::new(Lane::Compare, read_committed)
        }
    }

    fn reader(&self, cluster: &Cluster, from: i64) -> VisibleReader {
        let source = cluster.side() == Side::Source;
        let topic_id = if source {
            self.source_topic_id
        } else {
            self.destination_topic_id
        };
        // A committed read does not return the records that a stop copies behind the last stable offset.
        let options = self.options((source || self.shared.from_destination) && !self.stops);
        let range = from..self.destination_log_end_offset;
        VisibleReader::new(
            cluster.clone(),
            self.partition.clone(),
            topic_id,
            range,
            options,
        )
    }
}

/// True if only one side has the record.
fn may_be_compaction(failure: &AlignFailure) -> bool {
    let nothing = NO_RECORD;
    matches!(
        failure,
        AlignFailure::Differs { source_has, destination_has, .. } if source_has == nothing || destination_has == nothing
    )
}

const NO_RECORD: &str = "no record";

/// Records of both sides whose counterpart has not been read yet, in log order.
#[derive(Debug)]
struct Compared {
    destination: VecDeque<(Record, ProducerId)>,
    /// During a stop: the offsets of control records at the destination.
    filled: Option<VecDeque<i64>>,
    left_out: Vec<Hidden>,
    /// On the way back: the offset of the control record that the stop wrote to the source.
    stopped_at: Option<i64>,
    /// The same once it was read. A stop without the right to write control records leaves none.
    fence: Option<i64>,
    /// The next offset of the destination to compare.
    destination_end: i64,
    /// Next offset after the source's last batch.
    source_end: i64,
    source_epoch: LeaderEpoch,
    comparer: Comparer,
}

impl Compared {
    fn new(compacted: bool, stops: bool, shared: Shared) -> Self {
        Self {
            stopped_at: shared.from_destination.then_some(shared.below),
            fence: None,
            destination: VecDeque::new(),
            filled: stops.then(VecDeque::new),
            left_out: Vec::new(),
            destination_end: i64::MIN,
            source_end: i64::MIN,
            source_epoch: LeaderEpoch::NONE,
            comparer: Comparer::new(compacted),
        }
    }

    fn take_destination(&mut self, batch: VisibleBatch) {
        self.destination_end = batch.end_offset;
        let producer_id = batch.producer_id;
        if let Some(filled) = self.filled.as_mut().filter(|_| batch.aborts.is_some()) {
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
    fn take_source(&mut self, batch: VisibleBatch) -> Option<AlignFailure> {
        self.source_end = batch.end_offset;
        self.source_epoch = batch.leader_epoch;
        let producer_id = batch.producer_id;
        if batch.aborts.is_some() {
            if self.stopped_at == Some(batch.base_offset) {
                self.fence = self.stopped_at;
            }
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
    fn finish(&mut self) -> Option<AlignFailure> {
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
        // The source never had a record at the offset of its stop, so compaction does not explain its absence.
        let is_at_fence = source.is_none() && theirs.map(|record| record.offset) == self.fence;
        if !is_at_fence {
            self.comparer.compare(source, theirs)?;
        }
        let words = |record: Option<&Record>| record.map_or_else(|| NO_RECORD.to_owned(), describe);
        let writer = destination.as_ref().or_else(|| self.destination.front());
        Some(AlignFailure::Differs {
            offset: source.or(theirs)?.offset,
            source_has: words(source),
            destination_has: words(theirs),
            producer_id: writer.map_or(ProducerId::NONE, |(_, producer_id)| *producer_id),
        })
    }
}
