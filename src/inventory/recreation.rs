//! Finds out by content whether a source without topic IDs has recreated a mirrored topic.
//!
//! If the new log grows past the end of the old one between two fetches, its records are appended
//! to the old copy, and both logs end with the same records again. So this compares the oldest
//! records that both logs have. Retention and compaction remove records, but never change one, so
//! they cause no difference.
//!
//! A topic is recreated as a whole. So once all of its partitions have been compared, one record
//! from before that comparison, the *witness*, shows that the topic is still the same.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use parking_lot::Mutex;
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
    pub known: &'c KnownLogs,
    /// True to compare the witness even if no offset has changed on the source. A new topic can
    /// reach the very offsets of the old one.
    pub is_thorough: bool,
    /// The time limit for reading the records of all partitions.
    pub time_limit: Duration,
}

/// The partitions whose last comparison has found no difference. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct KnownLogs(Arc<Mutex<BTreeMap<MirrorPartition, Compared>>>);

/// Both logs of a partition, as a comparison has found them.
#[derive(Clone, Copy, Debug)]
struct Compared {
    log: MirroredLog,
    original: SourceOffsets,
    copy_end: i64,
}

/// A partition whose logs were found equal when mirroring began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
        self.known.0.lock().retain(|key, compared| {
            let is_asked = key.mirror == *self.mirror && is_wanted(&key.partition.topic);
            !is_asked || logs.get(&key.partition) == Some(&compared.log)
        });
        if logs.is_empty() {
            return Readings::NOT_ASKED;
        }

        // The copies are read first, so that ongoing mirroring never makes one appear ahead.
        let names: Vec<_> = logs.keys().cloned().collect();
        let copies = read_copies(self.clusters.destination, &names, self.time_limit).await;
        let originals = read_originals(self.clusters.source, &names, self.time_limit).await;
        let deadline = Instant::now() + self.time_limit;

        let mut results = Vec::new();
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for (name, log) in logs {
            match (copies.require(&name), originals.require(&name)) {
                (Ok(copy), Ok(original)) => {
                    let partitions = topics.entry(Arc::clone(&name.topic)).or_default();
                    partitions.push(OldestRecords {
                        logs: self.logs_of(&name, log.destination_id),
                        key: MirrorPartition::new(self.mirror, &name.topic, name.partition),
                        copy_start: *copy.start(),
                        now: Compared {
                            log,
                            original: *original,
                            copy_end: *copy.end(),
                        },
                    });
                }
                (Err(cause), _) | (_, Err(cause)) => results.push((name, Err(cause))),
            }
        }

        let witnesses = Vec::from_iter(topics.values().map(|all| self.confirm(all, deadline)));
        stream::iter(witnesses)
            .buffer_unordered(COMPARED_AT_ONCE)
            .count()
            .await;

        let partitions = topics.values().flatten();
        let comparisons = Vec::from_iter(partitions.map(|one| self.differs(one, deadline)));
        let compared = stream::iter(comparisons).buffer_unordered(COMPARED_AT_ONCE);
        results.extend(compared.collect::<Vec<_>>().await);
        results.into_iter().collect()
    }

    /// Carries the earlier comparisons of one topic's `partitions` forward if its witness is still
    /// there, and otherwise forgets them.
    async fn confirm(&self, partitions: &[OldestRecords], deadline: Instant) {
        let earlier: Vec<_> = partitions
            .iter()
            .filter_map(|one| Some((one, *self.known.0.lock().get(&one.key)?)))
            .collect();
        let is_unchanged = earlier
            .iter()
            .all(|(one, then)| one.now.original == then.original);
        if is_unchanged && !self.is_thorough {
            return;
        }

        let witness = earlier
            .iter()
            .find(|(one, then)| one.shared_start() < then.copy_end);
        let is_same = match witness {
            Some((one, then)) => {
                let found = one.compare_until(deadline).await;
                matches!(found, Ok(Found::Equal { offset }) if offset < then.copy_end)
            }
            None => false,
        };

        let mut known = self.known.0.lock();
        for (one, _) in earlier {
            if is_same {
                known.insert(one.key.clone(), one.now);
            } else {
                known.remove(&one.key);
            }
        }
    }

    /// Compares a partition, unless it is known to be equal. The result is kept at once, so that a
    /// check that runs out of time leaves less work for the next one.
    async fn differs(
        &self,
        one: &OldestRecords,
        deadline: Instant,
    ) -> (TopicPartition, Result<bool, Unread>) {
        let name = one.key.partition.clone();
        if self.known.0.lock().contains_key(&one.key) {
            return (name, Ok(false));
        }

        let differs = one
            .compare_until(deadline)
            .await
            .map(|found| found == Found::Different);
        if differs == Ok(false) {
            self.known.0.lock().insert(one.key.clone(), one.now);
        }
        (name, differs)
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
    key: MirrorPartition,
    logs: BySide<Log>,
    copy_start: i64,
    now: Compared,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Found {
    /// The logs have different records at the first offsets at which both have one, or the source's
    /// log ends before the first mirrored record.
    Different,
    /// Both logs have the same record at this offset.
    Equal {
        offset: i64,
    },
    NothingToCompare,
}

impl OldestRecords {
    fn shared_start(&self) -> i64 {
        self.now.original.log_start.max(self.copy_start)
    }

    async fn compare_until(&self, deadline: Instant) -> Result<Found, Unread> {
        let mut cause = "the time limit has passed".to_owned();
        if Instant::now() < deadline {
            match timeout_at(deadline, Box::pin(self.compare())).await {
                Ok(Ok(found)) => return Ok(found),
                Ok(Err(error)) => cause = chain(&error).to_string(),
                Err(_) => {}
            }
        }
        Err(Unread::Incomplete(format!(
            "the oldest records of {} could not be compared: {cause}",
            self.key.partition
        )))
    }

    async fn compare(&self) -> Result<Found, ReadError> {
        let Compared {
            log,
            original,
            copy_end,
        } = self.now;
        let mut from = self.shared_start();

        // Each cluster compacts at its own time. So the logs take turns in skipping to the next
        // record of the other, until both have one at the same offset.
        while let Some((offset, copied)) =
            first_records(&self.logs.destination, from..copy_end).await?
        {
            // A client has written to the standby, which says nothing about the source.
            if !is_of_truemirror(copied.producer_id) && offset >= log.adopted_end {
                break;
            }
            if offset >= original.log_end && from == self.shared_start() {
                return Ok(Found::Different);
            }

            let at_source = first_records(&self.logs.source, offset..original.last_stable).await?;
            let Some((offset, at_source)) = at_source else {
                break;
            };
            match have_different_record(&at_source, &copied) {
                Some(true) => return Ok(Found::Different),
                Some(false) => return Ok(Found::Equal { offset }),
                None => from = offset,
            }
        }
        Ok(Found::NothingToCompare)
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
