//! Computes the actual data loss in the end-to-end simulation, by comparing the records of a source
//! and its copy directly, not through truemirror. The loss that commands report is checked against
//! it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::topics::rescue::is_rescue_topic;
use truemirror_domain::types::{TopicId, TopicPartition};

use super::applications::{Applications, Numbers, number};
use crate::kafka::Kafka;

/// The first offset that the copy of each partition must have.
pub(super) type Starts = BTreeMap<TopicPartition, i64>;

/// The records that a mirror must copy.
#[derive(Clone, Debug, Default)]
pub(super) struct ExpectedRecords {
    /// The topics that applications use at the source; `None` for all topics.
    pub(super) topics: Option<BTreeSet<Arc<str>>>,
    /// The value of `topics.prefix`.
    pub(super) prefix: &'static str,
    /// A partition without an entry must be copied whole.
    pub(super) starts: Starts,
}

impl ExpectedRecords {
    pub(super) fn has_topic(&self, topic: &str) -> bool {
        let topics = self.topics.as_ref();
        topics.is_none_or(|topics| topics.contains(topic))
    }

    fn has_record(&self, record: &PlacedRecord) -> bool {
        let start = self.starts.get(&record.partition).copied().unwrap_or(0);
        self.has_topic(&record.partition.topic) && record.offset >= start
    }
}

/// A committed record at its offset. The partition has the name that it has at the source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PlacedRecord {
    pub(super) partition: TopicPartition,
    pub(super) offset: i64,
    /// The unique number that the applications give each record. `None` for a filler.
    number: Option<u64>,
    timestamp: i64,
}

#[derive(Clone, Copy, Debug)]
struct Storage {
    topic_id: TopicId,
    /// No open transaction precedes the record.
    is_stable: bool,
}

type Records = BTreeMap<PlacedRecord, Storage>;

/// The records of both clusters at one moment.
#[derive(Debug)]
pub(super) struct Snapshot {
    source: Records,
    copy: Records,
    acknowledged: Numbers,
}

impl Snapshot {
    pub(super) fn take(
        source: &Kafka,
        copy: &Kafka,
        duty: &ExpectedRecords,
        applications: &Applications,
    ) -> Self {
        Self {
            source: records_of(source, ""),
            copy: records_of(copy, duty.prefix),
            acknowledged: applications.acknowledged().clone(),
        }
    }

    /// Combines the source of this snapshot with the copy of a later one.
    pub(super) fn with_copy_of(self, later: &Self) -> Self {
        let copy = later.copy.clone();
        Self { copy, ..self }
    }

    /// True if a consumer of the source could read the record at this moment.
    pub(super) fn is_readable(&self, record: &PlacedRecord) -> bool {
        self.source.get(record).is_some_and(|kept| kept.is_stable)
    }
}

fn records_of(cluster: &Kafka, prefix: &str) -> Records {
    let mut records = Records::new();
    for (name, topic) in &cluster.state().topics {
        let Some(name) = name.strip_prefix(prefix) else {
            continue;
        };
        if !name.starts_with('t') || is_rescue_topic(name) {
            continue;
        }

        for (index, stored) in (0..).zip(&topic.partitions) {
            let partition = TopicPartition::new(name, index);
            let last_stable = stored.log.last_stable();
            for record in stored.log.committed() {
                let placed = PlacedRecord {
                    partition: partition.clone(),
                    offset: record.offset,
                    number: number(&record),
                    timestamp: record.timestamp,
                };
                let storage = Storage {
                    topic_id: topic.id,
                    is_stable: record.offset < last_stable,
                };
                records.insert(placed, storage);
            }
        }
    }
    records
}

/// The records that the copy was missing while a command ran. The command may have read each
/// cluster at any moment of its run. So the upper bound that it states must cover `certain`, and
/// its lower bound must not exceed `possible`.
#[derive(Debug)]
pub(super) struct TrueLoss {
    /// The records that the copy was missing the whole time.
    pub(super) certain: Vec<PlacedRecord>,
    /// The records that the copy was missing at some moment.
    possible: Vec<PlacedRecord>,
    /// The number of records that were written and removed again between the snapshots.
    fleeting: usize,
}

impl TrueLoss {
    pub(super) fn between(
        before: &Snapshot,
        after: &Snapshot,
        duty: &ExpectedRecords,
        applications: &Applications,
    ) -> Self {
        // A record that retention or compaction has removed does not count as lost.
        let is_needed = |record: &PlacedRecord| {
            let number = record.number;
            duty.has_record(record) && number.is_some_and(|number| !applications.is_expired(number))
        };
        let was_never_copied = |record: &PlacedRecord| {
            !before.copy.contains_key(record) && !after.copy.contains_key(record)
        };
        let certain = before.source.keys().filter(|record| {
            after.source.contains_key(record) && was_never_copied(record) && is_needed(record)
        });

        // If the copy's topic was deleted and recreated between the snapshots, it was missing all
        // of its records for a while.
        let was_always_copied = |record: &PlacedRecord| {
            let both = before.copy.get(record).zip(after.copy.get(record));
            both.is_some_and(|(first, last)| first.topic_id == last.topic_id)
        };
        let at_source: BTreeSet<_> = before.source.keys().chain(after.source.keys()).collect();
        let possible = at_source
            .into_iter()
            .filter(|record| !was_always_copied(record));

        let kept: Numbers = after.source.keys().filter_map(|kept| kept.number).collect();
        let written = &after.acknowledged - &before.acknowledged;
        Self {
            certain: certain.cloned().collect(),
            possible: possible.cloned().collect(),
            fleeting: written.difference(&kept).count(),
        }
    }

    pub(super) fn of_topic(&self, topic: &str) -> Self {
        let of_topic = |records: &[PlacedRecord]| {
            let records = records.iter();
            let own = records.filter(|record| *record.partition.topic == *topic);
            own.cloned().collect()
        };
        Self {
            certain: of_topic(&self.certain),
            possible: of_topic(&self.possible),
            fleeting: self.fleeting,
        }
    }

    pub(super) fn most_records(&self) -> usize {
        self.possible.len() + self.fleeting
    }

    /// Returns the time from the oldest to the newest record that is certainly missing.
    /// Transactional records do not count, because they become available only at their commit,
    /// which is later than their timestamps.
    pub(super) fn least_time(&self, applications: &Applications) -> Duration {
        let is_plain = |record: &&PlacedRecord| {
            let number = record.number;
            number.is_some_and(|number| !applications.is_transactional(number))
        };
        let plain = self.certain.iter().filter(is_plain);
        let times = plain.map(|record| record.timestamp);
        let oldest = times.clone().min().unwrap_or(0);
        let newest = times.max().unwrap_or(0);
        Duration::from_millis(newest.abs_diff(oldest))
    }
}
