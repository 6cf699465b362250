//! Finds out by content whether a source without topic IDs has recreated a mirrored topic.
//!
//! If the new log grows past the end of the old one between two fetches, its records are appended
//! to the old copy, and both logs end with the same records again. So this compares the oldest
//! records that both logs have. Retention and compaction remove records, but never change one, so
//! they cause no difference.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::{Instant, timeout_at};
use truemirror_coordinator::ReadModel;
use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::error_chain::chain;
use truemirror_domain::seen::{Readings, Unread};
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::cluster::{Cluster, Metadata};
use truemirror_kafka::record_format::same;
use truemirror_kafka::records::isolation::IsolationLevel::ReadCommitted;
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::{ReadError, VisibleBatch};
use truemirror_wire::empties::is_empty;
use truemirror_wire::fillers::is_filler;

use super::logs::{SourceOffsets, read_copies, read_originals};

/// The number of partitions that are compared at the same time. Each holds one batch of each log.
const COMPARED_AT_ONCE: usize = 16;

/// Checks the topics of one mirror.
#[derive(Clone, Copy, Debug)]
pub struct RecreationCheck<'c> {
    pub mirror: &'c Arc<str>,
    /// The state topic on the destination.
    pub states: &'c ReadModel,
    pub clusters: BySide<&'c Cluster>,
    pub listings: BySide<&'c Metadata>,
    /// The time limit for reading the records of all partitions.
    pub time_limit: Duration,
}

/// A partition whose logs were found equal when mirroring began.
struct MirroredLog {
    destination_id: TopicId,
    /// Below this offset, the records of the destination's clients were found equal too.
    adopted_end: i64,
}

impl RecreationCheck<'_> {
    /// Returns, for each partition of the topics that `is_wanted` accepts, whether the source has
    /// another log than the one that was mirrored. A topic that has an ID on the source gets no
    /// entry, and costs no request.
    pub async fn read(
        &self,
        is_wanted: &(dyn Fn(&str) -> bool + Sync),
    ) -> Readings<TopicPartition, bool> {
        let logs = self.mirrored_logs(is_wanted);
        if logs.is_empty() {
            return Readings::NOT_ASKED;
        }

        // The copies are read first, so that ongoing mirroring never makes one appear ahead.
        let names: Vec<_> = logs.keys().cloned().collect();
        let copies = read_copies(self.clusters.destination, &names, self.time_limit).await;
        let originals = read_originals(self.clusters.source, &names, self.time_limit).await;
        let deadline = Instant::now() + self.time_limit;

        let mut comparisons = Vec::new();
        for (name, log) in logs {
            let comparison = copies.require(&name).and_then(|copy| {
                Ok(OldestRecords {
                    logs: self.logs_of(&name, log.destination_id),
                    copy: copy.clone(),
                    original: *originals.require(&name)?,
                    adopted_end: log.adopted_end,
                })
            });
            comparisons.push(async move {
                let differs = match comparison {
                    Ok(comparison) => comparison.compare_until(deadline).await,
                    Err(cause) => Err(cause),
                };
                (name, differs)
            });
        }

        let compared = stream::iter(comparisons).buffer_unordered(COMPARED_AT_ONCE);
        compared.collect::<Vec<_>>().await.into_iter().collect()
    }

    fn mirrored_logs(
        &self,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> BTreeMap<TopicPartition, MirroredLog> {
        let mut logs = BTreeMap::new();
        for (topic, original) in &self.listings.source.topics {
            if !original.topic_id.is_zero() || !is_wanted(topic) {
                continue;
            }
            let Some(destination_id) = self.copy_id(topic) else {
                continue;
            };

            for index in original.partitions.keys() {
                let key = MirrorPartition::new(self.mirror, topic, *index);
                // Logs that were not compared since their last stop may differ because clients
                // have used both clusters. That calls for a repair, and is no recreation.
                if let Some(value) = self.states.partition(&key)
                    && value.state != PartitionState::Stopped
                    && value.adopted_end >= 0
                {
                    let log = MirroredLog {
                        destination_id,
                        adopted_end: value.adopted_end,
                    };
                    logs.insert(key.partition, log);
                }
            }
        }
        logs
    }

    /// The ID of the destination topic, if it is the copy that the mirror is writing to.
    fn copy_id(&self, topic: &Arc<str>) -> Option<TopicId> {
        let record = self.states.topic(self.mirror, topic)?;
        let is_mirrored = record.desired != DesiredState::Stopped
            && record.recreating.is_none()
            && self.states.unmirrored_cause(self.mirror, topic).is_none();

        let recorded = record.current_ids().filter(|_| is_mirrored)?;
        let listed = self.listings.destination.id_of(topic)?;
        recorded.destination.may_be(listed).then_some(listed)
    }

    fn logs_of(&self, name: &TopicPartition, destination_id: TopicId) -> BySide<Log> {
        let ids = BySide {
            source: TopicId::default(),
            destination: destination_id,
        };
        BySide::from_fn(|side| {
            Log::new(self.clusters[side], name, ids[side]).within(self.time_limit)
        })
    }
}

/// The comparison of one partition.
struct OldestRecords {
    logs: BySide<Log>,
    /// The start and the high watermark of the copy.
    copy: RangeInclusive<i64>,
    original: SourceOffsets,
    adopted_end: i64,
}

impl OldestRecords {
    async fn compare_until(&self, deadline: Instant) -> Result<bool, Unread> {
        let cause = match timeout_at(deadline, Box::pin(self.differ())).await {
            Ok(Ok(differs)) => return Ok(differs),
            Ok(Err(error)) => chain(&error).to_string(),
            Err(_) => "the time limit has passed".to_owned(),
        };
        Err(Unread::Incomplete(format!(
            "the oldest records of {} could not be compared: {cause}",
            self.logs.source.partition
        )))
    }

    /// True if the logs have different records at the first offsets at which both have one, or if
    /// the source's log ends before the first mirrored record.
    async fn differ(&self) -> Result<bool, ReadError> {
        let shared_start = self.original.log_start.max(*self.copy.start());
        let mut from = shared_start;

        // Each cluster compacts at its own time. So the logs take turns in skipping to the next
        // record of the other, until both have one at the same offset.
        loop {
            let copied = first_records(&self.logs.destination, from..*self.copy.end()).await?;
            let Some((offset, copied)) = copied else {
                return Ok(false);
            };
            // A client has written to the standby, which says nothing about the source.
            if !is_of_truemirror(copied.producer_id) && offset >= self.adopted_end {
                return Ok(false);
            }
            if offset >= self.original.log_end {
                return Ok(from == shared_start);
            }

            let original =
                first_records(&self.logs.source, offset..self.original.last_stable).await?;
            let Some((next_offset, original)) = original else {
                return Ok(false);
            };
            if let Some(differs) = have_different_record(&original, &copied) {
                return Ok(differs);
            }
            from = next_offset;
        }
    }
}

/// Returns the first batch in `range` that has records other than fillers, with only those records,
/// and the offset of the first of them.
async fn first_records(
    log: &Log,
    mut range: Range<i64>,
) -> Result<Option<(i64, VisibleBatch)>, ReadError> {
    let mut reader = log.read(range.clone(), ReadCommitted).sparing();
    loop {
        match reader.next().await {
            Ok(None) => return Ok(None),
            Ok(Some(mut batch)) => {
                batch
                    .records
                    .retain(|record| !is_filler(record) && !is_empty(record));
                if let Some(first) = batch.records.first() {
                    return Ok(Some((first.offset, batch)));
                }
            }
            // Retention has removed these offsets since the start of the log was read.
            Err(ReadError::OutOfRange {
                position,
                log_start,
                ..
            }) if log_start > position => {
                range.start = log_start;
                reader = log.read(range.clone(), ReadCommitted).sparing();
            }
            Err(error) => return Err(error),
        }
    }
}

/// `None` if there is no offset at which both batches have a record.
fn have_different_record(original: &VisibleBatch, copied: &VisibleBatch) -> Option<bool> {
    let differences = original.records.iter().filter_map(|record| {
        let index = copied
            .records
            .binary_search_by_key(&record.offset, |copy| copy.offset);
        Some(!same(record, copied.records.get(index.ok()?)?))
    });
    differences.max()
}
