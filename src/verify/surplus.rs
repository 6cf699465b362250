//! Finds the *surplus* of a diverged destination log: everything after the last offset up to which
//! it equals the source. To mirror into the log again, truemirror rescues these records and
//! truncates the log there. If compaction has also changed the part before it, the whole log is
//! surplus. This file only reads.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use truemirror_domain::error_chain::chain;
use truemirror_domain::records::align::{COMPARED_OFFSETS, CommonRecords};
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::types::BrokerId;
use truemirror_kafka::cluster::Topics;
use truemirror_kafka::records::isolation::IsolationLevel::{self, ReadCommitted, ReadUncommitted};
use truemirror_kafka::records::reader::{ReadError, TransientError};
use truemirror_kafka::records::tail::proof_start;

use super::cleaned::KeptRange;
use super::comparison::{LogComparison, Rules};
use super::guarantees::Guarantees;
use super::sides::{SideError, Sides, Unread};
use super::uncompared::{Uncompared, is_replaced, with_removed_stop};
use super::zip::ZipReader;

/// The tail of a log that only the destination has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Surplus {
    /// The offset to truncate to: the end of the last batch that stays, or the log start offset. It
    /// lies below the log start offset if the copy must begin lower.
    pub from: i64,
    /// The next offset of the destination's log.
    pub end: i64,
    /// The number of records from `from` to `end`.
    pub records: u64,
    /// The first offset that can have a record that the source never had.
    pub own_from: i64,
    /// True if the whole log must go, because compaction has made its beginning differ from the
    /// source.
    pub is_cleaned: bool,
}

/// Why the surplus is unknown: a log cannot be read now.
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

impl From<SideError> for NoSurplus {
    fn from(error: SideError) -> Self {
        Self::new(error.to_string())
    }
}

impl Sides {
    /// Compares both logs, and returns the tail that only the destination has, or `None` if there
    /// is none. `common` says which records both logs share from earlier mirroring, and only the
    /// last of those are read. A compacted log is read as a whole.
    ///
    /// # Errors
    /// See [`NoSurplus`].
    pub async fn surplus(&self, common: CommonRecords) -> Result<Option<Surplus>, NoSurplus> {
        let logs = Uncompared::read(self, common).await?;

        let surplus = match search(&logs).await {
            Ok(surplus) => surplus,
            Err(error) => {
                // If the destination's log ends with a hole, without any batch, the whole log is
                // surplus. But only the log cleaner leaves such a hole, so for a topic that was
                // never compacted the error stands.
                if error.hole_from.is_none() || read_cleaning(&logs).await?.guarantees.is_none() {
                    return Err(error);
                }
                return Box::pin(whole_log_with_hole(logs, error)).await.map(Some);
            }
        };
        if surplus.from >= surplus.end {
            return Ok(None);
        }

        let from = batch_end_below(self, logs.destination.log_start, surplus.from).await?;
        Ok(Some(Surplus { from, ..surplus }))
    }

    /// Returns the first offset at which the destination may have a record that the source never
    /// had, or the end of its log if it has no such record.
    ///
    /// # Errors
    /// See [`NoSurplus`].
    pub async fn own_from(&self, common: CommonRecords) -> Result<i64, NoSurplus> {
        let logs = Uncompared::read(self, common).await?;
        Ok(search(&logs).await?.own_from)
    }
}

/// Finds the tail that only the destination has. The result can be empty.
#[truemirror_host::boxed]
async fn search<'a>(logs: &'a Uncompared<'a>) -> Result<Surplus, NoSurplus> {
    let Uncompared {
        sides,
        common,
        source,
        destination,
    } = *logs;

    let overlap_start = source.log_start.max(destination.log_start);
    let overlap_end = source.last_stable.min(destination.last_stable);
    let cleaning = read_cleaning(logs).await?;

    // In a compacted log, a side can have lost its tail and received other records at the same
    // offsets, and compaction can then hide the difference. So only the leader epochs tell how far
    // the records that were mirrored earlier are still the same on both sides.
    let common_end = if overlap_start < cleaning.compacted_below {
        logs.copied_end().await?
    } else {
        common.shared_end
    };
    // Clients that wrote to the destination may have left aborted records, which are not a
    // difference, so their offsets need a committed read. Aborted records are a difference only
    // among the offsets that the mirror wrote.
    let may_have_client_writes = common
        .running()
        .is_none_or(|turn| overlap_start < turn.written_from);
    let isolation = if may_have_client_writes {
        ReadCommitted
    } else {
        ReadUncommitted
    };
    let rules = Rules {
        common,
        compacted_below: cleaning.compacted_below,
        common_end,
        ..Rules::default()
    };
    let compared = compare_overlap(sides, overlap_start..overlap_end, isolation, rules).await?;
    let outcome = compared.outcome();

    // The records that stay must keep their transaction markers, or those transactions would stay
    // open forever.
    let mut from = outcome
        .truncate_at
        .unwrap_or(overlap_end)
        .min(destination.last_stable);
    if !outcome.is_proved
        && let Some(offset) = logs.own_from().await?
    {
        from = from.min(offset);
    }

    let whole_log = &(destination.log_start..destination.high_watermark);
    let truncate_at = transactions_start(sides, whole_log, from).await?;
    let mut surplus = Surplus {
        own_from: from,
        ..count_from(sides, whole_log, truncate_at).await?
    };

    // These are the offsets that the source has and the destination has already deleted. If the
    // logs differ before any equal record shows that they are related, they may have differed at
    // these offsets too.
    let removed = source.log_start..destination.log_start.min(source.high_watermark);
    let is_unrelated = !common.from_destination && !outcome.is_proved && surplus.from < surplus.end;
    let removable_below = with_removed_stop(sides, common, removed.clone())
        .await?
        .removable_below();
    if destination.log_start > source.log_start.max(removable_below)
        || (is_unrelated && !removed.is_empty())
        || is_replaced(sides, common, removed).await?
    {
        // The source has early records that the destination never had, or has lost. They can be
        // mirrored only into an empty log, so the whole log is surplus.
        return Ok(Surplus {
            own_from: surplus.own_from,
            ..count_from(sides, whole_log, source.log_start).await?
        });
    }

    // The destination's log cleaner may have removed earlier records because the surplus has newer
    // ones with the same keys. Truncating the surplus would then lose those keys, so the whole log
    // must go.
    if let Some(guarantees) = cleaning.guarantees
        && overlap_start < surplus.from
    {
        let beginning = KeptRange {
            guarantees,
            sides,
            replicas: &read_replicas(sides).await?,
            range: overlap_start..surplus.from,
            source_end: source.last_stable,
            isolation,
        };
        if let Some(own_from) = Box::pin(beginning.first_damaged_offset()).await? {
            let copied_end = outcome
                .uncopied
                .map_or(common_end, |offset| offset.min(common_end));
            surplus = Surplus {
                // Records that were copied from the source are not the destination's own, even if
                // the source's log cleaner has removed them since.
                own_from: own_from.max(copied_end).min(from),
                is_cleaned: true,
                ..count_from(sides, whole_log, whole_log.start).await?
            };
        }
    }

    // When mirroring stops, truemirror may write a control record at an offset where the other log
    // has a real record. The comparison that runs before mirroring starts rejects a log with such a
    // control record, even if later records are equal and compaction explains the missing one. So
    // if truncation would not remove it, the whole log must go.
    if let Some(offset) = outcome.at_stop
        && offset < surplus.from
    {
        let own_from = if common.from_destination {
            offset.min(from)
        } else {
            from
        };
        surplus = Surplus {
            own_from,
            is_cleaned: true,
            ..count_from(sides, whole_log, whole_log.start).await?
        };
    }
    Ok(surplus)
}

/// Compares the offsets that both logs have. Of the records that earlier mirroring has left on both
/// sides, it reads only the last ones, unless those suggest a difference.
async fn compare_overlap(
    sides: &Sides,
    overlap: Range<i64>,
    isolation: IsolationLevel,
    mut rules: Rules,
) -> Result<LogComparison, Unread> {
    let below = rules.common_end;
    let common = CommonRecords {
        shared_end: below,
        ..rules.common
    };
    let window_start = common.compared_from(overlap.start, overlap.end);
    let window = window_start..overlap.end;

    let destination_reader = sides.destination.read(window.clone(), isolation);
    let mut start = proof_start(destination_reader, below)
        .await
        .map_err(Unread::destination)?;
    if !rules.common.from_destination {
        // If the source has lost the commit marker of a transaction that was already copied, it
        // aborts that transaction. The copy does not show that the records were transactional, so
        // the source is searched for a starting point too.
        let at_source = proof_start(sides.source.read(window, ReadCommitted), below).await;
        start = start.min(at_source.map_err(Unread::source)?);
    }
    let compared = compare(sides, start..overlap.end, isolation, rules).await?;

    let outcome = compared.outcome();
    let differs_in_common_part = outcome
        .truncate_at
        .is_some_and(|truncate_at| truncate_at < below);
    let lacks_proof = !outcome.is_proved && start >= rules.compacted_below && start > overlap.start;
    if !differs_in_common_part && !lacks_proof {
        return Ok(compared);
    }

    // The last shared records differ, or no equal record was found. One side may have lost records
    // since they were mirrored, so the logs can differ earlier. Compare all offsets.
    rules.common_end = 0;
    compare(sides, overlap, isolation, rules).await
}

/// Returns the whole log as the surplus. Called if the destination's log ends with a hole that no
/// batch covers, because no reader can reach the end of such a log. The hole appears if the log
/// cleaner removes the last batch that was to stay, just before a truncation.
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
        let readable_end = hole_start(logs.sides, start, in_hole).await?;
        logs.destination.high_watermark = readable_end;
        logs.destination.last_stable = logs.destination.last_stable.min(readable_end);

        match search(&logs).await {
            Ok(surplus) => {
                return Ok(Surplus {
                    end,
                    own_from: if surplus.own_from < readable_end {
                        surplus.own_from
                    } else {
                        end
                    },
                    is_cleaned: true,
                    ..count_from(logs.sides, &(start..readable_end), start).await?
                });
            }
            Err(earlier) => error = earlier,
        }
    }
    Err(error)
}

/// Returns the first offset of the hole at the end of the destination's log; `in_hole` is any
/// offset in it. Reads forward from `start` instead of probing: each read that begins in the hole
/// waits until it times out, and this way that happens at most once.
async fn hole_start(sides: &Sides, start: i64, in_hole: i64) -> Result<i64, NoSurplus> {
    let mut reader = sides.destination.read(start..in_hole, ReadUncommitted);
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

/// How compaction may have changed the two logs.
struct Cleaning {
    /// Below this offset, either log may lack records because of compaction. The comparison that
    /// runs before mirroring starts uses the same bound.
    compacted_below: i64,
    /// What each side's compaction configs guarantee. `None` if neither log is compacted now, and
    /// the destination no longer has any offset that was compacted in the past.
    guarantees: Option<BySide<Guarantees>>,
}

async fn read_cleaning(logs: &Uncompared<'_>) -> Result<Cleaning, NoSurplus> {
    let source = logs.sides.compaction(Side::Source).await?;
    let destination = logs.sides.compaction(Side::Destination).await?;
    let compacted_below = logs.sides.compacted_below(source.is_some());

    // If the topic was compacted only in the past, its configs of that time are unknown, so they
    // guarantee nothing.
    let earlier = (logs.destination.log_start < compacted_below).then(Guarantees::default);
    Ok(Cleaning {
        compacted_below,
        guarantees: destination
            .or(source)
            .or(earlier)
            .map(|destination| BySide {
                source: source.unwrap_or_default(),
                destination,
            }),
    })
}

async fn compare(
    sides: &Sides,
    range: Range<i64>,
    isolation: IsolationLevel,
    rules: Rules,
) -> Result<LogComparison, Unread> {
    let copy = sides.destination.read(range.clone(), isolation).sparing();
    let mut logs = ZipReader::new(sides.source.read(range, ReadCommitted).sparing(), [copy]);

    let mut compared = LogComparison::new(rules);
    while !compared.is_over()
        && let Some(step) = logs.next().await?
    {
        compared.take(&logs.zip, step);
    }
    Ok(compared)
}

/// The brokers of the destination that have the partition.
async fn read_replicas(sides: &Sides) -> Result<Vec<BrokerId>, NoSurplus> {
    let partition = sides.partition();
    let topics = Topics::Named(vec![Arc::clone(&partition.topic)]);
    let metadata = sides.destination.cluster.refresh(topics).await;
    let metadata = metadata.map_err(|error| NoSurplus::new(chain(&error).to_string()))?;

    let topic = metadata.topics.get(&partition.topic);
    let listed = topic.and_then(|topic| topic.partitions.get(&partition.partition));
    let replicas = listed.map(|listed| listed.replicas.clone());
    replicas.ok_or_else(|| NoSurplus::new(format!("the destination does not list {partition}")))
}

/// Returns the highest offset up to `from` at which the destination's `log` can be truncated
/// without leaving a transaction open. Looks back only [`COMPARED_OFFSETS`]. If a longer
/// transaction is left open, the comparison that follows the truncation finds it.
async fn transactions_start(sides: &Sides, log: &Range<i64>, mut from: i64) -> Result<i64, Unread> {
    if from >= log.end {
        return Ok(from);
    }

    let start = from.saturating_sub(COMPARED_OFFSETS).max(log.start);
    let mut reader = sides.destination.read(start..log.end, ReadUncommitted);
    let mut first_offsets = BTreeMap::new();
    let mut ended_transactions: Vec<Range<i64>> = Vec::new();

    while let Some(batch) = reader.next().await.map_err(Unread::destination)? {
        if batch.aborts.is_some() {
            if let Some(first_offset) = first_offsets.remove(&batch.producer_id) {
                ended_transactions.push(first_offset..batch.base_offset);
            }
        } else if batch.base_offset >= from && first_offsets.is_empty() {
            break;
        } else if batch.base_offset < from && batch.transactional {
            first_offsets
                .entry(batch.producer_id)
                .or_insert(batch.base_offset);
        }
    }

    // Truncating lower can remove the marker of an earlier transaction, so the last one is handled
    // first.
    for transaction in ended_transactions.into_iter().rev() {
        if transaction.end >= from {
            from = from.min(transaction.start);
        }
    }

    Ok(from)
}

/// Returns the end of the destination's last batch below `from`, or `log_start` if there is none;
/// never more than `from`. The log is truncated there, because a truncation needs the leader epoch
/// of the batch just before it, and the log cleaner may have removed the batch just before `from`.
async fn batch_end_below(sides: &Sides, log_start: i64, from: i64) -> Result<i64, Unread> {
    let mut end = from;
    let mut width = 1_i64;
    while end > log_start {
        let start = end.saturating_sub(width).max(log_start);
        let mut reader = sides.destination.read(start..end, ReadUncommitted);
        let mut last_end = None;
        while let Some(batch) = reader.next().await.map_err(Unread::destination)? {
            last_end = Some(batch.end_offset);
        }
        if let Some(last_end) = last_end {
            return Ok(last_end.min(from));
        }
        end = start;
        width = width.saturating_mul(2);
    }
    Ok(end)
}

/// Counts the records of the destination's `log` from the offset `from` on, and extends the range
/// to whole batches.
async fn count_from(sides: &Sides, log: &Range<i64>, from: i64) -> Result<Surplus, Unread> {
    let mut surplus = Surplus {
        from,
        end: log.end,
        records: 0,
        own_from: from,
        is_cleaned: false,
    };

    let start = from.max(log.start);
    let mut reader = sides.destination.read(start..log.end, ReadUncommitted);
    while let Some(batch) = reader.next().await.map_err(Unread::destination)? {
        surplus.from = surplus.from.min(batch.base_offset);
        let records = u64::try_from(batch.records.len()).unwrap_or(u64::MAX);
        surplus.records = surplus.records.saturating_add(records);
    }
    Ok(surplus)
}
