//! The simulated applications on the active cluster: plain and transactional producers, and
//! consumer groups that remember every record they have read, so that lost and skipped records are
//! detected. They know nothing about truemirror.
//!
//! Each record has a unique number as its value, or in a header if it is a tombstone. Consumers use
//! Kafka's default `auto.offset.reset=latest`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use tracing::{debug, info};
use truemirror_domain::types::{BatchHeader, Codec, ProducerEpoch, ProducerId, TopicPartition};
use truemirror_wire::encode::{BatchOptions, encode_batch};
use truemirror_wire::records::{Header, Record};

use crate::chance::{below, chance, offset_between, one_of};
use crate::kafka::log::Log;
use crate::kafka::{APPLICATIONS, Commit, Configs, Kafka, State};

/// A set of records, each identified by its unique number.
pub(super) type Numbers = BTreeSet<u64>;
/// The committed offset of each group in each partition.
pub(super) type CommittedOffsets = BTreeMap<(&'static str, TopicPartition), i64>;

pub(super) const GROUPS: [&str; 2] = ["billing", "counts"];

/// The producer ids of the transactional producers. They are the same on every cluster, because
/// each cluster assigns the same ids.
const TRANSACTIONAL: [ProducerId; 2] = [ProducerId(1), ProducerId(2)];

/// The producer that somebody forgot to move: it keeps writing to the cluster that the other
/// applications have left.
pub(super) const FORGOTTEN: ProducerId = ProducerId(7);

/// The topic configs of a versioned state store, which needs every version of a key from the last
/// day.
pub(super) const VERSIONED: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("min.compaction.lag.ms", "86400000"),
];

const TOPIC_CONFIGS: [&[(&str, &str)]; 7] = [
    VERSIONED,
    &[],
    &[("retention.ms", "3600000")],
    &[("retention.ms", "-1"), ("max.message.bytes", "2000000")],
    &[("cleanup.policy", "compact")],
    &[("cleanup.policy", "compact,delete")],
    &[("message.timestamp.type", "LogAppendTime")],
];

/// A topic as the applications want it.
#[derive(Debug)]
pub(super) struct Topic {
    /// The effective topic configs, including the cluster's defaults.
    pub(super) configs: Configs,
    pub(super) partitions: usize,
}

#[derive(Debug, Default)]
struct Transaction {
    partitions: BTreeSet<TopicPartition>,
    records: Numbers,
}

#[derive(Debug)]
pub(super) struct Applications {
    cluster: Kafka,
    is_running: bool,
    /// The cluster's log start offsets when the applications moved to it.
    first_starts: BTreeMap<TopicPartition, i64>,
    topics: BTreeMap<Arc<str>, Topic>,
    /// Partitions without new records until the next failover.
    quiet: BTreeSet<TopicPartition>,
    written: u64,
    transactions: BTreeMap<ProducerId, Transaction>,
    acknowledged: Numbers,
    /// The acknowledged records that were written in a transaction.
    transactional: Numbers,
    /// Records that retention, compaction or the loss of a disk has removed somewhere.
    expired: Numbers,
    /// For each group in `GROUPS`: the records that it has read, or that an operator's offset reset
    /// has deliberately skipped.
    read: [Numbers; 2],
    last_committed_offsets: CommittedOffsets,
    /// The second group is of the type `streams`.
    has_streams_group: bool,
    /// The second group commits offsets in transactions, so it always has one pending.
    has_open_commit: bool,
}

/// Returns the unique number of a record, or `None` if the applications did not write it.
pub(super) fn number(record: &Record) -> Option<u64> {
    let in_header = || record.headers.first()?.value.as_ref();
    str::from_utf8(record.value.as_ref().or_else(in_header)?)
        .ok()?
        .parse()
        .ok()
}

pub(super) fn numbers(log: &Log) -> Numbers {
    log.committed().iter().filter_map(number).collect()
}

pub(super) fn log<'s>(state: &'s mut State, partition: &TopicPartition) -> &'s mut Log {
    let Ok(stored) = state.partition(&partition.topic, partition.partition) else {
        panic!("the active cluster has lost {partition}");
    };
    &mut stored.log
}

impl Applications {
    pub(super) fn new(cluster: Kafka) -> Self {
        Self {
            cluster,
            is_running: false,
            first_starts: BTreeMap::new(),
            topics: BTreeMap::new(),
            quiet: BTreeSet::new(),
            written: 0,
            transactions: BTreeMap::new(),
            last_committed_offsets: BTreeMap::new(),
            acknowledged: Numbers::new(),
            transactional: Numbers::new(),
            expired: Numbers::new(),
            read: Default::default(),
            has_streams_group: chance(15),
            has_open_commit: chance(15),
        }
    }

    pub(super) fn topics(&self) -> &BTreeMap<Arc<str>, Topic> {
        &self.topics
    }

    pub(super) fn partitions(&self) -> Vec<TopicPartition> {
        let topics = self.topics.iter();
        let partitions = topics.flat_map(|(name, topic)| {
            (0..)
                .take(topic.partitions)
                .map(|partition| TopicPartition {
                    topic: Arc::clone(name),
                    partition,
                })
        });
        partitions.collect()
    }

    /// Takes a snapshot of the active cluster's consumer offsets, which later commits keep up to
    /// date. The offsets are tracked here because the reverse mirror can overwrite them on the
    /// cluster before a switch has ended.
    pub(super) fn track_committed_offsets(&mut self) {
        self.last_committed_offsets = commits(&self.cluster);
    }

    pub(super) fn last_committed_offsets(&self) -> &CommittedOffsets {
        &self.last_committed_offsets
    }

    pub(super) fn is_running(&self) -> bool {
        self.is_running
    }

    pub(super) fn has_open_transaction(&self) -> bool {
        !self.transactions.is_empty()
    }

    /// The acknowledged records that must still exist.
    pub(super) fn needed(&self) -> Numbers {
        &self.acknowledged - &self.expired
    }

    /// True if `start` was already the partition's log start offset when the applications moved to
    /// their current cluster.
    pub(super) fn has_found_start(&self, partition: &TopicPartition, start: i64) -> bool {
        self.first_starts.get(partition) == Some(&start)
    }

    pub(super) fn acknowledged(&self) -> &Numbers {
        &self.acknowledged
    }

    pub(super) fn is_transactional(&self, record: u64) -> bool {
        self.transactional.contains(&record)
    }

    pub(super) fn is_expired(&self, record: u64) -> bool {
        self.expired.contains(&record)
    }

    /// The committed records at these offsets of the cluster that the applications use.
    pub(super) fn records_at(&self, partition: &TopicPartition, offsets: Range<i64>) -> Numbers {
        let mut state = self.cluster.state();
        let stored = state.partition(&partition.topic, partition.partition);
        let mut records = stored.map_or(Vec::new(), |stored| stored.log.committed());
        records.retain(|record| offsets.contains(&record.offset));
        records.iter().filter_map(number).collect()
    }

    pub(super) fn acknowledge(&mut self, records: impl IntoIterator<Item = u64>) {
        self.acknowledged.extend(records);
    }

    pub(super) fn expire(&mut self, records: impl IntoIterator<Item = u64>) {
        self.expired.extend(records);
    }

    /// Starts the applications at a cluster. They create the topics and partitions that it lacks.
    pub(super) fn start_at(&mut self, cluster: &Kafka) {
        info!("the applications start at {}", cluster.state().name);
        self.cluster = cluster.clone();
        self.is_running = true;
        self.transactions.clear();

        let quiet_percent = one_of(&[0, 30, 100]);
        self.quiet.clear();
        for partition in self.partitions() {
            if chance(quiet_percent) {
                self.quiet.insert(partition);
            }
        }

        cluster.change(|state| {
            for (name, topic) in &self.topics {
                let mut overrides = topic.configs.clone();
                overrides.retain(|key, value| state.defaults[key] != *value);
                state.create_topic(name, topic.partitions, overrides);
                state.add_partitions_up_to(name, topic.partitions);
            }
            for group in GROUPS {
                state.group(group).has_consumers = true;
            }
            state.group(GROUPS[1]).is_streams = self.has_streams_group;
        });

        for partition in self.partitions() {
            for group in 0..GROUPS.len() {
                self.position(group, &partition);
            }
            let start = cluster
                .state()
                .partition(&partition.topic, partition.partition)
                .unwrap()
                .log
                .start();
            self.first_starts.insert(partition, start);
        }
    }

    /// Stops the applications cleanly: the producers commit their open transactions first.
    pub(super) fn stop(&mut self) {
        info!(crashes = false, "the applications stop");
        for producer in TRANSACTIONAL {
            self.end_transaction(producer, true);
        }
        self.halt();
    }

    /// Stops the applications abruptly: the producers leave their transactions open.
    pub(super) fn crash(&mut self) {
        info!(crashes = true, "the applications stop");
        self.halt();
    }

    fn halt(&mut self) {
        self.is_running = false;
        self.cluster.change(|state| {
            for group in GROUPS {
                state.group(group).has_consumers = false;
                state.group(group).unstable.clear();
            }
        });
    }

    pub(super) fn add_topic(&mut self) {
        self.add_topic_with(one_of(&TOPIC_CONFIGS));
    }

    pub(super) fn add_topic_with(&mut self, overrides: &[(&str, &str)]) {
        let name: Arc<str> = format!("t{}", self.topics.len()).into();
        let overrides = overrides.iter();
        let overrides: Configs = overrides
            .map(|(key, value)| ((*key).into(), (*value).into()))
            .collect();
        let partitions = 1 + below(2);
        info!(topic = %name, partitions, own = ?overrides, "the applications create a topic");

        let mut configs = self.cluster.state().defaults.clone();
        configs.extend(overrides.clone());
        self.cluster
            .change(|state| state.create_topic(&name, partitions, overrides));
        self.topics.insert(
            name,
            Topic {
                configs,
                partitions,
            },
        );
    }

    /// Lets the owner of a topic change a config: one that the mirror overrides, or one that it syncs.
    pub(super) fn change_config(&mut self) {
        let name = one_of(&self.partitions()).topic;
        let topic = self.topics.get_mut(&name).unwrap();
        let key = if topic.configs["retention.ms"] == "-1" {
            "delete.retention.ms"
        } else {
            one_of(&["retention.ms", "delete.retention.ms"])
        };
        let value = (1_000_000_000 + below(1_000)).to_string();
        info!(topic = %name, key, value, "an owner changes a config");

        topic.configs.insert(key.into(), value.clone());
        let mut state = self.cluster.state();
        let configs = &mut state.topics.get_mut(&name).unwrap().configs;
        configs.insert(key.into(), value);
    }

    pub(super) fn add_partition(&mut self) {
        let name = one_of(&self.partitions()).topic;
        let topic = self.topics.get_mut(&name).unwrap();
        topic.partitions += 1;
        info!(topic = %name, topic.partitions, "the applications add a partition");
        self.cluster
            .change(|state| state.add_partitions_up_to(&name, topic.partitions));
    }

    /// Lets a random producer write a batch or end its transaction.
    pub(super) fn write(&mut self) {
        let producer = chance(40).then(|| one_of(&TRANSACTIONAL));
        if let Some(producer) = producer
            && chance(50)
        {
            return self.end_transaction(producer, chance(65));
        }

        let partition = one_of(&self.partitions());
        if self.is_fenced(&partition) {
            // A producer that is denied by an ACL aborts its transaction, including its offset
            // commit.
            self.cluster.state().group(GROUPS[1]).unstable.clear();
            for producer in TRANSACTIONAL {
                self.end_transaction(producer, false);
            }
        } else if !self.quiet.contains(&partition) {
            self.write_batch(&partition, producer, None);
        }
    }

    /// Writes a non-transactional batch to the first partition of the first topic, even if that
    /// partition is in `quiet`.
    pub(super) fn write_to_first_partition(&mut self) {
        let partition = self.partitions().remove(0);
        self.write_batch(&partition, None, None);
    }

    /// Writes a batch next to offsets that have no visible record. In a compacted topic, it may
    /// skip offsets first, as if the log cleaner had emptied them. In other topics, partition 0
    /// gets a whole transaction, and the other partitions get a plain batch.
    pub(super) fn write_with_hole(&mut self, partition: &TopicPartition, time: i64) {
        if self.topics[&partition.topic].configs["cleanup.policy"].contains("compact") {
            log(&mut self.cluster.state(), partition).skip(one_of(&[0, 1, 9, 80]));
            self.write_batch(partition, None, Some(time));
        } else if partition.partition > 0 {
            self.write_batch(partition, None, Some(time));
        } else {
            self.write_batch(partition, Some(TRANSACTIONAL[0]), Some(time));
            self.end_transaction(TRANSACTIONAL[0], chance(65));
        }
    }

    /// True if an ACL denies the applications Write on the partition's topic.
    fn is_fenced(&self, partition: &TopicPartition) -> bool {
        let state = self.cluster.state();
        state.denies_write(&partition.topic, APPLICATIONS)
    }

    fn write_batch(
        &mut self,
        partition: &TopicPartition,
        producer: Option<ProducerId>,
        time: Option<i64>,
    ) {
        let written = self.written + 1..=self.written + one_of(&[1, 1, 2, 4]);
        self.written = *written.end();

        let mut options = BatchOptions::plain(Codec::None);
        if let Some(producer_id) = producer {
            let transaction = self.transactions.entry(producer_id).or_default();
            transaction.partitions.insert(partition.clone());
            transaction.records.extend(written.clone());
            options = BatchOptions {
                flags: BatchHeader::TRANSACTIONAL,
                producer_id,
                producer_epoch: ProducerEpoch(0),
                base_sequence: self.written.try_into().unwrap(),
                ..options
            };
        } else {
            self.acknowledged.extend(written.clone());
        }

        self.cluster.change(|state| {
            let records = (0..).zip(written.clone()).map(|(offset, number)| {
                let mut value = Some(number.to_string().into());
                let tombstone = chance(10).then(|| Header {
                    key: "number".into(),
                    value: value.take(),
                });
                Record {
                    offset,
                    timestamp: time.unwrap_or_else(|| state.now_ms()),
                    key: Some(format!("k{}", below(6)).into()),
                    value,
                    headers: tombstone.into_iter().collect(),
                }
            });
            let records: Vec<Record> = records.collect();

            let log = log(state, partition);
            let base = log.end();
            if state.config(&partition.topic, "message.timestamp.type") == "LogAppendTime" {
                options.flags |= BatchHeader::LOG_APPEND_TIME;
            }
            debug!(%partition, base, ?written, ?producer, "a producer writes");
            self::log(state, partition).append(&encode_batch(&records, 0, &options).unwrap());
        });
    }

    /// Writes a record as the [`FORGOTTEN`] producer, to a cluster that the applications may have
    /// left. Returns the record's number, if the partition exists.
    pub(super) fn write_as_forgotten(
        &mut self,
        cluster: &Kafka,
        partition: &TopicPartition,
        is_transactional: bool,
    ) -> Option<u64> {
        self.written += 1;
        let written = self.written;

        let mut options = BatchOptions {
            producer_id: FORGOTTEN,
            producer_epoch: ProducerEpoch(0),
            base_sequence: written.try_into().unwrap(),
            ..BatchOptions::plain(Codec::None)
        };
        if is_transactional {
            options.flags |= BatchHeader::TRANSACTIONAL;
        }

        cluster.change(|state| {
            let now = state.now_ms();
            let record = Record {
                offset: 0,
                timestamp: now,
                key: Some(format!("forgotten-{written}").into()),
                value: Some(written.to_string().into()),
                headers: Vec::new(),
            };
            let stored = state.partition(&partition.topic, partition.partition);
            let log = &mut stored.ok()?.log;
            log.append(&encode_batch(&[record], 0, &options).unwrap());
            if is_transactional {
                log.end_transaction(FORGOTTEN, ProducerEpoch(0), true, now)
                    .unwrap();
            }
            Some(written)
        })
    }

    fn end_transaction(&mut self, producer: ProducerId, commits: bool) {
        let Some(transaction) = self.transactions.remove(&producer) else {
            return;
        };
        debug!(%producer, commits, "a transaction ends");

        self.cluster.change(|state| {
            let now = state.now_ms();
            for partition in &transaction.partitions {
                let log = log(state, partition);
                log.end_transaction(producer, ProducerEpoch(0), commits, now)
                    .unwrap();
            }
        });
        if commits {
            self.transactional.extend(&transaction.records);
            self.acknowledged.extend(transaction.records);
        }
    }

    /// Returns the offset at which a group resumes. Without a valid committed offset, that is the
    /// end of the log. Panics if an unread record is below the committed offset.
    fn position(&self, group: usize, partition: &TopicPartition) -> i64 {
        let name = GROUPS[group];
        let mut state = self.cluster.state();
        let committed = state.group(name).offsets.get(partition);
        let committed = committed.map_or(-1, |commit| commit.offset);

        let log = log(&mut state, partition);
        assert!(
            committed <= log.end(),
            "a group would skip new records: {name} is at offset {committed} of {partition}, \
             which ends at {}",
            log.end()
        );

        let mut passed = log.committed();
        passed.retain(|record| record.offset < committed);
        for record in passed {
            let is_known =
                |number| self.read[group].contains(&number) || self.expired.contains(&number);
            assert!(
                number(&record).is_none_or(is_known),
                "a group skips a record: {name} is at offset {committed} of {partition} and has \
                 not read offset {}",
                record.offset
            );
        }

        if committed < log.start() {
            log.last_stable()
        } else {
            committed
        }
    }

    /// Returns the first record that a group would skip without having read it, if it were reset to
    /// the end of this log.
    pub(super) fn first_unread(&self, group: usize, log: &Log) -> Option<Record> {
        let is_unread = |number| !self.read[group].contains(&number);
        log.committed()
            .into_iter()
            .find(|record| number(record).is_some_and(is_unread))
    }

    /// Lets both groups read from a partition, and returns the lower of their committed offsets.
    /// The applications may delete the records below it. Returns `None` if they do not run on
    /// `cluster`, or if an ACL denies their writes to the topic.
    pub(super) fn read_to_delete(
        &mut self,
        cluster: &Kafka,
        partition: &TopicPartition,
    ) -> Option<i64> {
        if !self.is_running
            || self.cluster.address() != cluster.address()
            || self.is_fenced(partition)
        {
            return None;
        }
        (0..GROUPS.len())
            .map(|group| self.read_some(group, partition))
            .min()
    }

    /// Panics if the log cleaner has removed one of the records in `before` that was younger than
    /// the topic's `min.compaction.lag.ms` at `now_ms`. The application that uses the topic relies
    /// on that config.
    pub(super) fn assert_cleanable(
        &self,
        partition: &TopicPartition,
        before: &[Record],
        log: &Log,
        now_ms: i64,
    ) {
        let lag: i64 = self.topics[&partition.topic].configs["min.compaction.lag.ms"]
            .parse()
            .unwrap();

        let kept = log.committed();
        let mut young = before
            .iter()
            .filter(|record| lag > 0 && record.timestamp > now_ms - lag);
        let lost = young.find(|record| record.offset >= log.start() && !kept.contains(record));
        assert_eq!(
            lost, None,
            "the cleaner removes a guaranteed version of {partition}"
        );
    }

    /// Lets a group read a random number of records and commit. Returns the new committed offset.
    fn read_some(&mut self, group: usize, partition: &TopicPartition) -> i64 {
        let from = self.position(group, partition);
        let stable = log(&mut self.cluster.state(), partition)
            .last_stable()
            .max(from);
        let offset = one_of(&[stable, offset_between(from, stable)]);
        self.commit(group, partition, offset);
        offset
    }

    /// Lets a random group read some records and commit.
    pub(super) fn consume(&mut self) {
        let group = below(GROUPS.len());
        let partition = one_of(&self.partitions());
        self.read_some(group, &partition);
        if group == 1 && self.has_open_commit && !self.is_fenced(&partition) {
            self.cluster.state().group(GROUPS[group]).unstable = [partition].into();
        }
    }

    /// Lets a group read up to `end`, or up to the last stable offset if that is lower.
    pub(super) fn consume_up_to(&mut self, name: &str, partition: &TopicPartition, end: i64) {
        let group = GROUPS.iter().position(|group| *group == name).unwrap();
        let from = self.position(group, partition);
        let stable = log(&mut self.cluster.state(), partition).last_stable();
        self.commit(group, partition, end.min(stable).max(from));
    }

    /// Resets the offset of a random group, forwards or backwards, as an operator would.
    pub(super) fn reset_group(&mut self) {
        let group = below(GROUPS.len());
        let partition = one_of(&self.partitions());
        self.position(group, &partition);
        let mut state = self.cluster.state();
        let log = log(&mut state, &partition);
        let offset = offset_between(log.start(), log.last_stable());
        drop(state);
        info!(group = GROUPS[group], %partition, offset, "an operator resets a group");
        self.commit(group, &partition, offset);
    }

    fn commit(&mut self, group: usize, partition: &TopicPartition, offset: i64) {
        // Once ACLs deny writes to the topic, a newly committed offset is not guaranteed to
        // survive: the switch may already have synced the final offsets.
        if self.is_fenced(partition) {
            return;
        }

        debug!(group = GROUPS[group], %partition, offset, "a group commits");
        self.last_committed_offsets
            .insert((GROUPS[group], partition.clone()), offset);

        let mut state = self.cluster.state();
        let log = log(&mut state, partition);
        let mut passed = log.committed();
        passed.retain(|record| record.offset < offset);
        self.read[group].extend(passed.iter().filter_map(number));

        let commit = Commit {
            offset,
            metadata: String::new(),
            leader_epoch: log.last_epoch().0,
        };
        state
            .group(GROUPS[group])
            .offsets
            .insert(partition.clone(), commit);
    }

    /// Commits or aborts every open transaction, so that the last stable offsets reach the log
    /// ends.
    pub(super) fn end_transactions(&mut self) {
        for producer in TRANSACTIONAL {
            self.end_transaction(producer, chance(65));
        }
    }
}

pub(super) fn commits(cluster: &Kafka) -> CommittedOffsets {
    let mut state = cluster.state();
    let mut commits = CommittedOffsets::new();
    for group in GROUPS {
        for (partition, commit) in &state.group(group).offsets {
            commits.insert((group, partition.clone()), commit.offset);
        }
    }
    commits
}
