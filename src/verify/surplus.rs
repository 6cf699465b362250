//! Finds the end of a destination log that the source does not have: everything behind the last offset up to which both logs are equal. A
//! truncation cuts there, and a rescue begins there. Must not change the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::error_chain::chain;
use truemirror_domain::records::align::{COMPARED_OFFSETS, Shared};
use truemirror_domain::types::{BrokerId, TopicId, TopicPartition};
use truemirror_kafka::cluster::{Cluster, Side, Topics};
use truemirror_kafka::record_format::same;
use truemirror_kafka::records::cursor::Cursor;
use truemirror_kafka::records::reader::{ReadError, TransientError, VisibleBatch, VisibleReader};
use truemirror_kafka::records::tail::proof_start;

use super::cleaned::{Beginning, lower};
use super::compared::never_had_record;
use super::guarantees::Guarantees;
use super::pass::Unread;
use super::report::LogRange;
use super::sides::{Sides, ends_of};
use super::uncompared::{Uncompared, is_replaced};
use super::{Progress, VerifyOptions, add_compacted};

/// The end of a log that only the destination has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Surplus {
    /// The end of the last batch that stays, or the log start. Below the log start if the copy must begin lower.
    pub from: i64,
    /// The next offset of the destination's log.
    pub end: i64,
    /// Records in between.
    pub records: u64,
    /// The first offset that can have a record that the source never had.
    pub own_from: i64,
    /// True if the whole log must go, because compaction has made its beginning differ from the source.
    pub is_cleaned: bool,
}

/// Why the end is unknown: a log cannot be read now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct NoSurplus {
    message: String,
    /// The destination's log has no batch from this offset to its end.
    hole_from: Option<i64>,
}

impl NoSurplus {
    fn new(message: String) -> Self {
        let hole_from = None;
        Self { message, hole_from }
    }
}

impl From<Unread> for NoSurplus {
    fn from(unread: Unread) -> Self {
        let hole_from = match (unread.side, &unread.error) {
            (Side::Destination, ReadError::Unavailable { position, last, .. }) => {
                matches!(**last, TransientError::NoBatch { .. }).then_some(*position)
            }
            _ => None,
        };
        let message = format!("{}: {}", unread.side, chain(&unread.error));
        Self { message, hole_from }
    }
}

/// One topic at both clusters.
#[derive(Clone, Copy, Debug)]
pub struct BothTopics<'a> {
    /// Where the records come from.
    pub source: &'a Cluster,
    /// Where the copy is.
    pub destination: &'a Cluster,
    /// The topic's id at the source.
    pub source_id: TopicId,
    /// The topic's id at the destination.
    pub destination_id: TopicId,
}

impl BothTopics<'_> {
    /// Compares both logs of a partition, and returns the end that only the destination has. `None` if it has none. Does not read the
    /// records that are `shared`, except for the last ones. Reads a compacted log as a whole.
    ///
    /// # Errors
    /// See [`NoSurplus`].
    pub async fn surplus(
        self,
        partition: &TopicPartition,
        shared: Shared,
        options: VerifyOptions,
    ) -> Result<Option<Surplus>, NoSurplus> {
        let sides = self.sides(partition, options);
        let logs = logs(&sides, shared).await?;
        let surplus = match search(&logs).await {
            Err(error) if error.hole_from.is_some() && compaction(&sides).await?.is_some() => {
                return Box::pin(whole_log_with_hole(logs, error)).await.map(Some);
            }
            found => found?,
        };
        if surplus.from >= surplus.end {
            return Ok(None);
        }
        let from = batch_end_below(&sides, logs.destination.log_start, surplus.from).await?;
        Ok(Some(Surplus { from, ..surplus }))
    }

    /// The first offset at which the destination can have a record that the source never had; the end of its log if it has none.
    ///
    /// # Errors
    /// See [`NoSurplus`].
    pub async fn own_from(
        self,
        partition: &TopicPartition,
        shared: Shared,
        options: VerifyOptions,
    ) -> Result<i64, NoSurplus> {
        let sides = self.sides(partition, options);
        Ok(search(&logs(&sides, shared).await?).await?.own_from)
    }

    /// The first offset below the source's log start at which the destination has a record that the history does not show as copied.
    pub(crate) async fn not_copied_from(
        self,
        partition: &TopicPartition,
        shared: Shared,
        options: VerifyOptions,
    ) -> Result<Option<i64>, NoSurplus> {
        let sides = self.sides(partition, options);
        Ok(logs(&sides, shared).await?.own_from().await?)
    }

    pub(super) fn sides(self, partition: &TopicPartition, options: VerifyOptions) -> Sides {
        Sides {
            source: self.source.clone(),
            destination: self.destination.clone(),
            partition: partition.clone(),
            source_id: self.source_id,
            destination_id: self.destination_id,
            options,
            progress: Arc::new(Progress::default()),
        }
    }
}

/// Reads the ends of both logs.
async fn logs(sides: &Sides, shared: Shared) -> Result<Uncompared<'_>, NoSurplus> {
    let destination = ends_of(&sides.destination, sides).await;
    let source = ends_of(&sides.source, sides).await;
    Ok(Uncompared {
        sides,
        shared,
        source: source.map_err(NoSurplus::new)?,
        destination: destination.map_err(NoSurplus::new)?,
    })
}

/// The end that only the destination has. It can be empty.
async fn search(logs: &Uncompared<'_>) -> Result<Surplus, NoSurplus> {
    let Uncompared {
        sides,
        shared,
        source,
        destination,
    } = *logs;
    let range = |start, end| LogRange { start, end };
    let first = source.log_start.max(destination.log_start);
    let end = source.last_stable.min(destination.last_stable);
    let guarantees = compaction(sides).await?;
    let compacted = guarantees.is_some();
    // In a compacted log, no difference shows that a side has lost its tail and got other records.
    let below = match compacted {
        true => logs.copied_end().await?,
        false => shared.below,
    };
    let window = range(Shared { below, ..shared }.compared_from(first, end), end);
    // Aborted records are a difference only among the offsets that the mirror wrote.
    let running = shared.running();
    let committed = running.is_none_or(|round| first < round.written_from);
    let shared_records = sides.reader(Side::Destination, window, committed);
    let start = proof_start(shared_records, below).await;
    let mut start = start.map_err(Unread::destination)?;
    if !shared.from_destination {
        // A source that has lost the marker of a copied transaction aborts it. The copy does not show that the records were transactional.
        let theirs = proof_start(sides.reader(Side::Source, window, true), below).await;
        start = start.min(theirs.map_err(Unread::source)?);
    }
    let mut found = fork(logs, range(start, end), below, committed, compacted).await?;
    if found.offset < below.min(end) || !found.is_proved && !compacted && start > first {
        // A side has lost records since, so the logs can differ earlier.
        found = fork(logs, range(first, end), 0, committed, compacted).await?;
    }
    // Without its end, a transaction would stay open for ever.
    let mut from = found.offset.min(destination.last_stable);
    if !found.is_proved
        && let Some(offset) = logs.own_from().await?
    {
        from = from.min(offset);
    }
    let whole = range(destination.log_start, destination.high_watermark);
    let mut surplus = Surplus {
        own_from: from,
        ..counted(sides, whole, transactions_start(sides, whole, from).await?).await?
    };
    let removed = source.log_start..destination.log_start.min(source.high_watermark);
    // Logs that part before their first equal record may also have differed at the offsets that the destination has removed.
    let is_unrelated = !shared.from_destination && !found.is_proved && surplus.from < surplus.end;
    if destination.log_start > source.log_start.max(shared.removable_below())
        || (is_unrelated && !removed.is_empty())
        || is_replaced(sides, shared, removed).await?
    {
        // The source has records that the destination never had, or has lost. Only an empty log can take them.
        return Ok(Surplus {
            own_from: surplus.own_from,
            ..counted(sides, whole, source.log_start).await?
        });
    }
    if let Some(guarantees) = guarantees
        && first < surplus.from
    {
        let beginning = Beginning {
            guarantees,
            sides,
            replicas: &replicas(sides).await?,
            range: range(first, surplus.from),
            source_end: source.last_stable,
            committed,
        };
        if let Some(own_from) = Box::pin(beginning.damage()).await? {
            let copied_end = found.uncopied.map_or(below, |offset| offset.min(below));
            surplus = Surplus {
                // The source had the records that were copied, although its cleaner has removed them.
                own_from: own_from.max(copied_end).min(from),
                is_cleaned: true,
                ..counted(sides, whole, whole.start).await?
            };
        }
    }
    if let Some(offset) = found.at_stop.filter(|_| surplus.from >= surplus.end) {
        // An alignment refuses this log, although later records are equal and explain what one side lacks.
        surplus = Surplus {
            own_from: if shared.from_destination {
                offset
            } else {
                from
            },
            is_cleaned: true,
            ..counted(sides, whole, whole.start).await?
        };
    }
    Ok(surplus)
}

/// The whole of a log that ends with a hole, because no reader gets to its end. The cleaner can remove the last batch that was to stay, in
/// the moment before a cut.
async fn whole_log_with_hole(
    mut logs: Uncompared<'_>,
    mut error: NoSurplus,
) -> Result<Surplus, NoSurplus> {
    let (start, end) = (logs.destination.log_start, logs.destination.high_watermark);
    while let Some(in_hole) = error
        .hole_from
        .filter(|at| *at < logs.destination.high_watermark)
    {
        let readable = hole_start(logs.sides, start, in_hole).await?;
        logs.destination.high_watermark = readable;
        logs.destination.last_stable = logs.destination.last_stable.min(readable);
        match search(&logs).await {
            Ok(found) => {
                let log = LogRange {
                    start,
                    end: readable,
                };
                return Ok(Surplus {
                    end,
                    own_from: if found.own_from < readable {
                        found.own_from
                    } else {
                        end
                    },
                    is_cleaned: true,
                    ..counted(logs.sides, log, start).await?
                });
            }
            Err(earlier) => error = earlier,
        }
    }
    Err(error)
}

/// The first offset of the hole at the end of the destination's log. A search can begin to read anywhere `in_hole`, and each such read
/// waits until its time limit. A read from `start` waits at most once.
async fn hole_start(sides: &Sides, start: i64, in_hole: i64) -> Result<i64, NoSurplus> {
    let range = LogRange {
        start,
        end: in_hole,
    };
    let mut reader = sides.reader(Side::Destination, range, false);
    loop {
        match reader.next().await {
            Ok(Some(_)) => {}
            Ok(None) => return Ok(in_hole),
            Err(error) => {
                let error = NoSurplus::from(Unread::destination(error));
                return error.hole_from.ok_or(error);
            }
        }
    }
}

/// `None` if no cluster compacts the topic.
async fn compaction(sides: &Sides) -> Result<Option<Guarantees>, NoSurplus> {
    let topics = [Arc::clone(&sides.partition.topic)];
    let mut compacted = BTreeMap::new();
    for cluster in [&sides.source, &sides.destination] {
        let requested = add_compacted(cluster, &topics, &sides.options, &mut compacted).await;
        requested.map_err(|error| {
            let side = cluster.side();
            NoSurplus::new(format!(
                "the {side} does not say whether the topic is compacted: {error}"
            ))
        })?;
    }
    Ok(compacted.into_values().next())
}

/// The brokers of the destination that have the partition.
async fn replicas(sides: &Sides) -> Result<Vec<BrokerId>, NoSurplus> {
    let partition = &sides.partition;
    let topics = Topics::Named(vec![Arc::clone(&partition.topic)]);
    let metadata = sides.destination.refresh(topics).await;
    let metadata = metadata.map_err(|error| NoSurplus::new(chain(&error).to_string()))?;
    let topic = metadata.topics.get(&partition.topic);
    let found = topic.and_then(|topic| topic.partitions.get(&partition.partition));
    let replicas = found.map(|found| found.replicas.clone());
    replicas.ok_or_else(|| NoSurplus::new(format!("the destination does not list {partition}")))
}

/// The highest offset up to `from` at which a cut of the destination's `log` leaves no transaction without its end. Looks back
/// [`COMPARED_OFFSETS`]; the comparison after the cut finds a longer transaction.
async fn transactions_start(sides: &Sides, log: LogRange, mut from: i64) -> Result<i64, Unread> {
    if from >= log.end {
        return Ok(from);
    }
    let start = from.saturating_sub(COMPARED_OFFSETS).max(log.start);
    let mut reader = sides.reader(Side::Destination, LogRange { start, ..log }, false);
    let (mut open, mut ended) = (BTreeMap::new(), Vec::new());
    while let Some(batch) = reader.next().await.map_err(Unread::destination)? {
        if batch.aborts.is_some() {
            ended.extend(
                open.remove(&batch.producer_id)
                    .map(|first| (first, batch.base_offset)),
            );
        } else if batch.base_offset >= from && open.is_empty() {
            break;
        } else if batch.base_offset < from && batch.transactional {
            open.entry(batch.producer_id).or_insert(batch.base_offset);
        }
    }
    for (first, marker) in ended.into_iter().rev() {
        if marker >= from {
            from = from.min(first);
        }
    }
    Ok(from)
}

/// The end of the destination's last batch below `from`, else `log_start`; never more than `from`. A cut needs the leader epoch of the
/// batch in front of it, and the cleaner may have left a hole there.
async fn batch_end_below(sides: &Sides, log_start: i64, from: i64) -> Result<i64, Unread> {
    let (mut end, mut width) = (from, 1_i64);
    while end > log_start {
        let start = end.saturating_sub(width).max(log_start);
        let mut reader = sides.reader(Side::Destination, LogRange { start, end }, false);
        let mut last = None;
        while let Some(batch) = reader.next().await.map_err(Unread::destination)? {
            last = Some(batch.end_offset);
        }
        if let Some(last) = last {
            return Ok(last.min(from));
        }
        (end, width) = (start, width.saturating_mul(2));
    }
    Ok(end)
}

/// Counts the records of the destination's `log` from the offset `from` on, and extends the range to whole batches.
async fn counted(sides: &Sides, log: LogRange, from: i64) -> Result<Surplus, Unread> {
    let mut surplus = Surplus {
        from,
        end: log.end,
        records: 0,
        own_from: from,
        is_cleaned: false,
    };
    let start = from.max(log.start);
    let mut reader = sides.reader(Side::Destination, LogRange { start, ..log }, false);
    while let Some(batch) = reader.next().await.map_err(Unread::destination)? {
        surplus.from = surplus.from.min(batch.base_offset);
        let records = u64::try_from(batch.records.len()).unwrap_or(u64::MAX);
        surplus.records = surplus.records.saturating_add(records);
    }
    Ok(surplus)
}

/// The batches of a log, which are read only when the log lacks a record.
struct Batches {
    reader: VisibleReader,
    current: Option<VisibleBatch>,
}

impl Batches {
    /// The batch that has `offset`. Offsets must come in order.
    async fn at(&mut self, offset: i64) -> Result<Option<&VisibleBatch>, ReadError> {
        let is_passed = |batch: &VisibleBatch| batch.end_offset <= offset;
        while self.current.as_ref().is_none_or(is_passed)
            && let Some(next) = self.reader.next().await?
        {
            self.current = Some(next);
        }
        let current = self.current.as_ref();
        Ok(current.filter(|batch| (batch.base_offset..batch.end_offset).contains(&offset)))
    }
}

/// The place at which two logs part.
#[derive(Clone, Copy, Debug)]
struct Fork {
    offset: i64,
    /// Both logs have an equal record below it. So they have a common beginning.
    is_proved: bool,
    /// In a compacted log, the first record behind the last equal one that [`is_uncopied`].
    uncopied: Option<i64>,
    /// In a compacted log, the first record of one side at whose offset the other side has a control record of its stop.
    at_stop: Option<i64>,
}

/// True if the newest round cannot have copied the destination's record at the offset of the source's `batch`, whatever the history says.
/// After a truncation, an owner can count the control record of an earlier owner's stop as copied.
fn is_uncopied(shared: Shared, batch: &VisibleBatch) -> bool {
    shared.from_destination && batch.aborts.is_some()
}

/// True if an alignment takes this `batch` of `side` for a control record of a stop. Compaction does not explain it.
fn is_of_stop(shared: Shared, side: Side, batch: &VisibleBatch) -> bool {
    let was_stopped = shared.from_destination == (side == Side::Source);
    was_stopped && batch.aborts.is_some() && shared.is_of_stop(batch.base_offset)
}

/// The first offset of `range` at which consumers see a difference, else its end. In a compacted log, a record on one side only is no
/// difference up to the last batch that both logs have, or up to `common_end`: the cleaner of the other side has removed it.
async fn fork(
    logs: &Uncompared<'_>,
    range: LogRange,
    mut common_end: i64,
    committed: bool,
    compacted: bool,
) -> Result<Fork, Unread> {
    let (sides, shared) = (logs.sides, logs.shared);
    let log = |side, committed| Cursor::new(Some(sides.reader(side, range, committed).sparing()));
    let mut source = log(Side::Source, true);
    let mut destination = log(Side::Destination, committed);
    let batches = |side, committed| Batches {
        reader: sides.reader(side, range, committed).sparing(),
        current: None,
    };
    let mut source_batches = batches(Side::Source, true);
    let mut destination_batches = batches(Side::Destination, committed);
    let (mut fork, mut is_proved, mut uncopied) = (None, false, None);
    let mut at_stop = None;
    let last = loop {
        let theirs = source.offset().await.map_err(Unread::source)?;
        let ours = destination.offset().await.map_err(Unread::destination)?;
        let Some(offset) = lower(theirs, ours) else {
            break range.end;
        };
        let theirs = source.at(offset).await.map_err(Unread::source)?;
        let ours = destination.at(offset).await.map_err(Unread::destination)?;
        // As in an alignment, only a later equal record shows that the source had such a record.
        let is_doubtful = theirs.is_none() && shared.is_behind_reverse_stop(offset);
        if compacted && theirs.is_none() {
            // This round copied a record from here. No cleaner puts a filler in its place, so another mirror has replaced the log.
            let was_record = shared
                .running()
                .is_some_and(|round| offset >= round.written_from);
            let batch = source_batches.at(offset).await.map_err(Unread::source)?;
            if batch.is_some_and(|batch| is_uncopied(shared, batch)) {
                uncopied = lower(uncopied, Some(offset));
            }
            if batch.is_some_and(|batch| is_of_stop(shared, Side::Source, batch)) {
                at_stop = lower(at_stop, Some(offset));
            }
            if batch.is_some_and(|batch| {
                never_had_record(batch, offset) || (was_record && batch.aborts.is_some())
            }) {
                break offset;
            }
        }
        if compacted && ours.is_none() {
            let batch = destination_batches
                .at(offset)
                .await
                .map_err(Unread::destination)?;
            if batch.is_some_and(|batch| is_of_stop(shared, Side::Destination, batch)) {
                at_stop = lower(at_stop, Some(offset));
            }
            if batch.is_some_and(|batch| never_had_record(batch, offset)) {
                break offset;
            }
        }
        match theirs.zip(ours) {
            Some((theirs, ours)) if same(&theirs, &ours) => {
                // truemirror joins batches, so the rest of one side's batch can be records that the other side has lost.
                let batch_end = lower(source.batch_end(), destination.batch_end());
                common_end = common_end.max(batch_end.unwrap_or(offset));
                (fork, is_proved, uncopied) = (None, true, None);
            }
            None if compacted && offset < common_end && !is_doubtful => {}
            None if compacted => fork = lower(fork, Some(offset)),
            _ => break offset,
        }
    };
    let offset = fork.unwrap_or(last);
    Ok(Fork {
        offset,
        is_proved,
        uncopied,
        at_stop,
    })
}

#[cfg(test)]
mod tests {
    use truemirror_domain::state_topic::round::{Author, Fact, History};
    use truemirror_domain::types::{LeaderEpoch, ProducerId};

    use super::*;

    /// A round that copied the offsets below 2, and was stopped at 4.
    fn stopped(author: Author) -> Shared {
        let history = History {
            copied_end: 2,
            log_end: Some(4),
            ..History::unknown((TopicId::default(), TopicId::default()))
        };
        Shared::of([Fact { history, author }])
    }

    fn batch(offset: i64, is_control: bool) -> VisibleBatch {
        VisibleBatch {
            base_offset: offset,
            end_offset: offset + 1,
            producer_id: ProducerId(i64::MAX),
            leader_epoch: LeaderEpoch(1),
            transactional: is_control,
            aborts: is_control.then_some(true),
            is_aborted: false,
            size_bytes: 0,
            records: Vec::new(),
        }
    }

    #[test]
    fn only_the_stopped_log_has_control_records_of_a_stop() {
        for (author, side, other) in [
            (Author::Itself, Side::Destination, Side::Source),
            (Author::Reverse, Side::Source, Side::Destination),
        ] {
            let shared = stopped(author);
            let at = |offset| is_of_stop(shared, side, &batch(offset, true));
            assert_eq!([1, 2, 3, 4].map(at), [false, true, true, false]);
            assert!(!is_of_stop(shared, side, &batch(2, false)));
            assert!(!is_of_stop(shared, other, &batch(2, true)));
        }
    }

    #[test]
    fn a_control_record_is_no_copy_of_a_record() {
        assert!(is_uncopied(stopped(Author::Reverse), &batch(1, true)));
        assert!(!is_uncopied(stopped(Author::Reverse), &batch(1, false)));
        // The source can have got a filler from another mirror, in place of a cleaned record.
        assert!(!is_uncopied(stopped(Author::Itself), &batch(1, true)));
    }

    #[test]
    fn the_cleaner_leaves_no_marker_and_no_aborted_batch_in_place_of_a_record() {
        let (client, truemirror) = (ProducerId(1), ProducerId(i64::MAX));
        // The producer, the end of a transaction, whether the batch is aborted, the offset, and the verdict.
        for (producer_id, aborts, is_aborted, offset, never) in [
            (client, Some(true), false, 6, true),
            (client, Some(false), false, 6, true),
            (client, None, true, 6, true),
            (client, Some(true), false, 5, false),
            (client, None, false, 6, false),
            (truemirror, Some(true), false, 6, false),
        ] {
            let batch = VisibleBatch {
                base_offset: 6,
                end_offset: 7,
                producer_id,
                leader_epoch: LeaderEpoch(1),
                transactional: true,
                aborts,
                is_aborted,
                size_bytes: 0,
                records: Vec::new(),
            };
            assert_eq!(never_had_record(&batch, offset), never, "{batch:?}");
        }
    }
}
