//! Finds the end of a destination log that the source does not have: everything behind the last
//! offset up to which both logs are equal. A truncation cuts there, and a rescue begins there. Must
//! not change the log.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use truemirror_domain::error_chain::chain;
use truemirror_domain::records::align::{COMPARED_OFFSETS, Shared};
use truemirror_domain::side::Side;
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::Topics;
use truemirror_kafka::records::reader::{ReadError, TransientError};
use truemirror_kafka::records::tail::proof_start;

use super::VerifyOptions;
use super::cleaned::Beginning;
use super::comparison::{Comparison, Rules};
use super::guarantees::Guarantees;
use super::sides::{BothTopics, Sides, Unread};
use super::uncompared::{Uncompared, is_replaced, with_removed_stop};
use super::zip::ZipReader;

/// The end of a log that only the destination has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Surplus {
    /// The end of the last batch that stays, or the log start. Below the log start if the copy must
    /// begin lower.
    pub from: i64,
    /// The next offset of the destination's log.
    pub end: i64,
    /// Records in between.
    pub records: u64,
    /// The first offset that can have a record that the source never had.
    pub own_from: i64,
    /// True if the whole log must go, because compaction has made its beginning differ from the
    /// source.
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
        let message = chain(&unread).to_string();
        Self { message, hole_from }
    }
}

impl BothTopics<'_> {
    /// Compares both logs of a partition, and returns the end that only the destination has. `None`
    /// if it has none. Does not read the records that are `shared`, except for the last ones. Reads
    /// a compacted log as a whole.
    ///
    /// # Errors
    /// See [`NoSurplus`].
    pub async fn surplus(
        self,
        partition: &TopicPartition,
        shared: Shared,
        options: VerifyOptions,
    ) -> Result<Option<Surplus>, NoSurplus> {
        self.sides(partition, options).surplus(shared).await
    }

    /// The first offset at which the destination can have a record that the source never had; the
    /// end of its log if it has none.
    ///
    /// # Errors
    /// See [`NoSurplus`].
    pub async fn own_from(
        self,
        partition: &TopicPartition,
        shared: Shared,
        options: VerifyOptions,
    ) -> Result<i64, NoSurplus> {
        self.sides(partition, options).own_from(shared).await
    }
}

impl Sides {
    /// See [`BothTopics::surplus`].
    pub async fn surplus(&self, shared: Shared) -> Result<Option<Surplus>, NoSurplus> {
        let logs = Uncompared::read(self, shared).await;
        let logs = logs.map_err(NoSurplus::new)?;
        let surplus = match search(&logs).await {
            Err(error)
                if error.hole_from.is_some() && cleaning(&logs).await?.guarantees.is_some() =>
            {
                return Box::pin(whole_log_with_hole(logs, error)).await.map(Some);
            }
            found => found?,
        };
        if surplus.from >= surplus.end {
            return Ok(None);
        }
        let from = batch_end_below(self, logs.destination.log_start, surplus.from).await?;
        Ok(Some(Surplus { from, ..surplus }))
    }

    /// See [`BothTopics::own_from`].
    pub async fn own_from(&self, shared: Shared) -> Result<i64, NoSurplus> {
        let logs = Uncompared::read(self, shared).await;
        Ok(search(&logs.map_err(NoSurplus::new)?).await?.own_from)
    }
}

/// The end that only the destination has. It can be empty.
#[truemirror_host::boxed]
async fn search<'a>(logs: &'a Uncompared<'a>) -> Result<Surplus, NoSurplus> {
    let Uncompared {
        sides,
        shared,
        source,
        destination,
    } = *logs;

    let first = source.log_start.max(destination.log_start);
    let end = source.last_stable.min(destination.last_stable);
    let Cleaning {
        compacted_below,
        guarantees,
    } = cleaning(logs).await?;
    // In a compacted log, no difference shows that a side has lost its tail and got other records.
    let below = match first < compacted_below {
        true => logs.copied_end().await?,
        false => shared.below,
    };
    let window = Shared { below, ..shared }.compared_from(first, end)..end;
    // Aborted records are a difference only among the offsets that the mirror wrote.
    let running = shared.running();
    let committed = running.is_none_or(|round| first < round.written_from);
    let shared_records = sides.destination.read(window.clone(), committed);
    let start = proof_start(shared_records, below).await;
    let mut start = start.map_err(Unread::destination)?;
    if !shared.from_destination {
        // A source that has lost the marker of a copied transaction aborts it. The copy does not
        // show that the records were transactional.
        let theirs = proof_start(sides.source.read(window, true), below).await;
        start = start.min(theirs.map_err(Unread::source)?);
    }
    let mut rules = Rules {
        shared,
        compacted_below,
        common_end: below,
        ..Rules::default()
    };
    let mut compared = compare(sides, start..end, committed, rules).await?;
    let found = compared.outcome();
    let lacks_proof = !found.is_proved && start >= compacted_below && start > first;
    if found.cut.is_some_and(|cut| cut < below) || lacks_proof {
        // A side has lost records since, so the logs can differ earlier.
        rules.common_end = 0;
        compared = compare(sides, first..end, committed, rules).await?;
    }
    let found = compared.outcome();
    // Without its end, a transaction would stay open for ever.
    let mut from = found.cut.unwrap_or(end).min(destination.last_stable);
    if !found.is_proved
        && let Some(offset) = logs.own_from().await?
    {
        from = from.min(offset);
    }
    let whole = &(destination.log_start..destination.high_watermark);
    let mut surplus = Surplus {
        own_from: from,
        ..counted(sides, whole, transactions_start(sides, whole, from).await?).await?
    };
    let removed = source.log_start..destination.log_start.min(source.high_watermark);
    // Logs that part before their first equal record may also have differed at the offsets that the
    // destination has removed.
    let is_unrelated = !shared.from_destination && !found.is_proved && surplus.from < surplus.end;
    let removable_below = with_removed_stop(sides, shared, removed.clone())
        .await?
        .removable_below();
    if destination.log_start > source.log_start.max(removable_below)
        || (is_unrelated && !removed.is_empty())
        || is_replaced(sides, shared, removed).await?
    {
        // The source has records that the destination never had, or has lost. Only an empty log can
        // take them.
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
            range: first..surplus.from,
            source_end: source.last_stable,
            committed,
        };
        if let Some(own_from) = Box::pin(beginning.damage()).await? {
            let copied_end = found.uncopied.map_or(below, |offset| offset.min(below));
            surplus = Surplus {
                // The source had the records that were copied, although its cleaner has removed
                // them.
                own_from: own_from.max(copied_end).min(from),
                is_cleaned: true,
                ..counted(sides, whole, whole.start).await?
            };
        }
    }
    if let Some(offset) = found.at_stop.filter(|offset| *offset < surplus.from) {
        // An alignment refuses this log, although later records are equal and explain what one side
        // lacks.
        surplus = Surplus {
            own_from: if shared.from_destination {
                offset.min(from)
            } else {
                from
            },
            is_cleaned: true,
            ..counted(sides, whole, whole.start).await?
        };
    }
    Ok(surplus)
}

/// The whole of a log that ends with a hole, because no reader gets to its end. The cleaner can
/// remove the last batch that was to stay, in the moment before a cut.
async fn whole_log_with_hole(
    mut logs: Uncompared<'_>,
    mut error: NoSurplus,
) -> Result<Surplus, NoSurplus> {
    let start = logs.destination.log_start;
    let end = logs.destination.high_watermark;
    while let Some(in_hole) = error
        .hole_from
        .filter(|at| *at < logs.destination.high_watermark)
    {
        let readable = hole_start(logs.sides, start, in_hole).await?;
        logs.destination.high_watermark = readable;
        logs.destination.last_stable = logs.destination.last_stable.min(readable);
        match search(&logs).await {
            Ok(found) => {
                return Ok(Surplus {
                    end,
                    own_from: if found.own_from < readable {
                        found.own_from
                    } else {
                        end
                    },
                    is_cleaned: true,
                    ..counted(logs.sides, &(start..readable), start).await?
                });
            }
            Err(earlier) => error = earlier,
        }
    }
    Err(error)
}

/// The first offset of the hole at the end of the destination's log. A search can begin to read
/// anywhere `in_hole`, and each such read waits until its time limit. A read from `start` waits at
/// most once.
async fn hole_start(sides: &Sides, start: i64, in_hole: i64) -> Result<i64, NoSurplus> {
    let mut reader = sides.destination.read(start..in_hole, false);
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

/// The work of the cleaners on both logs.
struct Cleaning {
    /// The same bound that an alignment has.
    compacted_below: i64,
    /// `None` if no cleaner works on one of both logs, or has worked on offsets that the
    /// destination still has.
    guarantees: Option<Guarantees>,
}

async fn cleaning(logs: &Uncompared<'_>) -> Result<Cleaning, NoSurplus> {
    let at = async |side| logs.sides.compaction(side).await.map_err(NoSurplus::new);
    let source = at(Side::Source).await?;
    let destination = at(Side::Destination).await?;
    let compacted_below = logs.sides.compacted_below(source.is_some());

    // The configs of an earlier compaction are unknown, so it guarantees nothing.
    let earlier = (logs.destination.log_start < compacted_below).then(Guarantees::default);
    Ok(Cleaning {
        compacted_below,
        guarantees: destination.or(source).or(earlier),
    })
}

async fn compare(
    sides: &Sides,
    range: Range<i64>,
    committed: bool,
    rules: Rules,
) -> Result<Comparison, Unread> {
    let copy = sides.destination.read(range.clone(), committed).sparing();
    let mut logs = ZipReader::new(sides.source.read(range, true).sparing(), [copy]);
    let mut compared = Comparison::new(rules);
    while !compared.is_over()
        && let Some(step) = logs.next().await?
    {
        compared.take(&logs.zip, step);
    }
    Ok(compared)
}

/// The brokers of the destination that have the partition.
async fn replicas(sides: &Sides) -> Result<Vec<BrokerId>, NoSurplus> {
    let partition = sides.partition();
    let topics = Topics::Named(vec![Arc::clone(&partition.topic)]);
    let metadata = sides.destination.cluster.refresh(topics).await;
    let metadata = metadata.map_err(|error| NoSurplus::new(chain(&error).to_string()))?;
    let topic = metadata.topics.get(&partition.topic);
    let found = topic.and_then(|topic| topic.partitions.get(&partition.partition));
    let replicas = found.map(|found| found.replicas.clone());
    replicas.ok_or_else(|| NoSurplus::new(format!("the destination does not list {partition}")))
}

/// The highest offset up to `from` at which a cut of the destination's `log` leaves no transaction
/// without its end. Looks back [`COMPARED_OFFSETS`]; the comparison after the cut finds a longer
/// transaction.
async fn transactions_start(sides: &Sides, log: &Range<i64>, mut from: i64) -> Result<i64, Unread> {
    if from >= log.end {
        return Ok(from);
    }
    let start = from.saturating_sub(COMPARED_OFFSETS).max(log.start);
    let mut reader = sides.destination.read(start..log.end, false);
    let mut open = BTreeMap::new();
    let mut ended = Vec::new();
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

/// The end of the destination's last batch below `from`, else `log_start`; never more than `from`.
/// A cut needs the leader epoch of the batch in front of it, and the cleaner may have left a hole
/// there.
async fn batch_end_below(sides: &Sides, log_start: i64, from: i64) -> Result<i64, Unread> {
    let mut end = from;
    let mut width = 1_i64;
    while end > log_start {
        let start = end.saturating_sub(width).max(log_start);
        let mut reader = sides.destination.read(start..end, false);
        let mut last = None;
        while let Some(batch) = reader.next().await.map_err(Unread::destination)? {
            last = Some(batch.end_offset);
        }
        if let Some(last) = last {
            return Ok(last.min(from));
        }
        end = start;
        width = width.saturating_mul(2);
    }
    Ok(end)
}

/// Counts the records of the destination's `log` from the offset `from` on, and extends the range
/// to whole batches.
async fn counted(sides: &Sides, log: &Range<i64>, from: i64) -> Result<Surplus, Unread> {
    let mut surplus = Surplus {
        from,
        end: log.end,
        records: 0,
        own_from: from,
        is_cleaned: false,
    };
    let start = from.max(log.start);
    let mut reader = sides.destination.read(start..log.end, false);
    while let Some(batch) = reader.next().await.map_err(Unread::destination)? {
        surplus.from = surplus.from.min(batch.base_offset);
        let records = u64::try_from(batch.records.len()).unwrap_or(u64::MAX);
        surplus.records = surplus.records.saturating_add(records);
    }
    Ok(surplus)
}
