//! Finds the end of a destination log that the source does not have: everything behind the last offset up to which both logs are equal. Must
//! not change the log.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::cleaned::{Beginning, lower};
use super::pass::Unread;
use super::report::LogRange;
use super::sides::{Sides, ends_of};
use super::{Progress, VerifyOptions, add_compacted};
use crate::domain::align::Shared;
use crate::domain::error_chain::chain;
use crate::domain::types::{BrokerId, TopicId, TopicPartition};
use crate::kafka::cluster::{Cluster, Side, Topics};
use crate::kafka::cursor::Cursor;
use crate::kafka::tail::proof_start;
use crate::kafka::words::same;

/// The end of a log that only the destination has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Surplus {
    /// The first offset of the first batch that the source does not have.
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
#[error("{0}")]
pub struct NoSurplus(String);

impl From<Unread> for NoSurplus {
    fn from(unread: Unread) -> Self {
        Self(format!("{}: {}", unread.side, chain(&unread.error)))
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
        let sides = Sides {
            source: self.source.clone(),
            destination: self.destination.clone(),
            partition: partition.clone(),
            source_id: self.source_id,
            destination_id: self.destination_id,
            options,
            progress: Arc::new(Progress::default()),
        };
        let destination = ends_of(&sides.destination, &sides).await;
        let destination = destination.map_err(NoSurplus)?;
        let source = ends_of(&sides.source, &sides).await;
        let source = source.map_err(NoSurplus)?;
        let end = source.last_stable.min(destination.last_stable);
        let first = source.log_start.max(destination.log_start);
        let range = |start, end| LogRange { start, end };
        let committed = shared.from_destination;
        let compacted = is_compacted(&sides).await?;
        let window = range(shared.compared_from(first, end), end);
        let start = proof_start(
            sides.reader(Side::Destination, window, committed),
            shared.below,
        )
        .await;
        let start = start.map_err(Unread::destination)?;
        let mut fork = fork(&sides, range(start, end), shared, compacted).await?;
        if fork < shared.below.min(end) {
            // A side has lost records since, so the logs can differ earlier.
            let unknown = Shared { below: 0, ..shared };
            fork = self::fork(&sides, range(first, end), unknown, compacted).await?;
        }
        // Without its end, a transaction would stay open for ever.
        let from = fork.min(destination.last_stable);
        let end = destination.high_watermark;
        let mut surplus = counted(&sides, range(from, end)).await?;
        if compacted && first < surplus.from {
            let beginning = Beginning {
                sides: &sides,
                replicas: &replicas(&sides).await?,
                range: range(first, surplus.from),
                source_end: source.last_stable,
                committed,
            };
            if let Some(own_from) = Box::pin(beginning.damage()).await? {
                surplus = Surplus {
                    own_from,
                    is_cleaned: true,
                    ..counted(&sides, range(destination.log_start, end)).await?
                };
            }
        }
        Ok((surplus.from < end).then_some(surplus))
    }
}

/// True if a cluster compacts the topic.
async fn is_compacted(sides: &Sides) -> Result<bool, NoSurplus> {
    let topics = [Arc::clone(&sides.partition.topic)];
    let mut compacted = BTreeSet::new();
    for cluster in [&sides.source, &sides.destination] {
        let asked = add_compacted(cluster, &topics, &sides.options, &mut compacted).await;
        asked.map_err(|error| {
            let (side, error) = (cluster.side(), chain(&error));
            NoSurplus(format!(
                "the {side} does not say whether the topic is compacted: {error}"
            ))
        })?;
    }
    Ok(!compacted.is_empty())
}

/// The brokers of the destination that have the partition.
async fn replicas(sides: &Sides) -> Result<Vec<BrokerId>, NoSurplus> {
    let partition = &sides.partition;
    let topics = Topics::Named(vec![Arc::clone(&partition.topic)]);
    let metadata = sides.destination.refresh(topics).await;
    let metadata = metadata.map_err(|error| NoSurplus(chain(&error).to_string()))?;
    let topic = metadata.topics.get(&partition.topic);
    let found = topic.and_then(|topic| topic.partitions.get(&partition.partition));
    let replicas = found.map(|found| found.replicas.clone());
    replicas.ok_or_else(|| NoSurplus(format!("the destination does not list {partition}")))
}

/// Counts the destination's records in `range`, and extends the range to whole batches.
async fn counted(sides: &Sides, range: LogRange) -> Result<Surplus, Unread> {
    let mut surplus = Surplus {
        from: range.start,
        end: range.end,
        records: 0,
        own_from: range.start,
        is_cleaned: false,
    };
    let mut reader = sides.reader(Side::Destination, range, false);
    while let Some(batch) = reader.next().await.map_err(Unread::destination)? {
        surplus.from = surplus.from.min(batch.base_offset);
        let records = u64::try_from(batch.records.len()).unwrap_or(u64::MAX);
        surplus.records = surplus.records.saturating_add(records);
    }
    Ok(surplus)
}

/// The first offset of `range` at which consumers see a difference, else its end. In a compacted log, a record on one side only is no
/// difference up to the last batch that both logs have: the cleaner of the other side has removed it.
async fn fork(
    sides: &Sides,
    range: LogRange,
    shared: Shared,
    compacted: bool,
) -> Result<i64, Unread> {
    let log = |side, committed| Cursor::new(Some(sides.reader(side, range, committed).sparing()));
    let mut source = log(Side::Source, true);
    let mut destination = log(Side::Destination, shared.from_destination);
    let (mut common_end, mut fork) = (shared.below, None);
    loop {
        let theirs = source.offset().await.map_err(Unread::source)?;
        let ours = destination.offset().await.map_err(Unread::destination)?;
        let Some(offset) = lower(theirs, ours) else {
            return Ok(fork.unwrap_or(range.end));
        };
        let theirs = source.at(offset).await.map_err(Unread::source)?;
        let ours = destination.at(offset).await.map_err(Unread::destination)?;
        match theirs.zip(ours) {
            Some((theirs, ours)) if same(&theirs, &ours) => {
                common_end = common_end.max(destination.batch_end().unwrap_or(offset));
                fork = None;
            }
            None if compacted && offset < common_end => {}
            None if compacted => fork = lower(fork, Some(offset)),
            _ => return Ok(fork.unwrap_or(offset)),
        }
    }
}
