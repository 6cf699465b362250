//! A simulated stream processing application with two stages, used to check that a failover skips
//! no work. Its records are numbered customer *orders*. Each stage reads one topic, writes each
//! order to the next topic, commits its offsets, and occasionally purges its input. Another
//! producer delays the mirroring of these topics with open transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;
use tracing::{debug, info};
use truemirror_domain::types::{BatchHeader, Codec, ProducerEpoch, ProducerId, TopicPartition};
use truemirror_wire::encode::{BatchOptions, encode_batch};
use truemirror_wire::records::Record;

use crate::chance::{below, chance, one_of};
use crate::kafka::log::Log;
use crate::kafka::{Commit, Configs, Kafka, State};

const PARTITIONS: [i32; 2] = [0, 1];
const TOPICS: [&str; 3] = ["t-orders", "t-invoices", "t-payments"];

/// The producer with the open transactions.
const OTHER_PRODUCER: ProducerId = ProducerId(11);

#[derive(Clone, Copy, Debug)]
pub(super) struct Stage {
    pub(super) group: &'static str,
    pub(super) input: &'static str,
    pub(super) output: &'static str,
}

pub(super) const STAGES: [Stage; 2] = [
    Stage {
        group: "invoicing",
        input: TOPICS[0],
        output: TOPICS[1],
    },
    Stage {
        group: "paying",
        input: TOPICS[1],
        output: TOPICS[2],
    },
];

#[derive(Debug)]
struct OpenTransaction {
    partition: TopicPartition,
    until: Instant,
}

#[derive(Debug)]
pub(super) struct Pipeline {
    cluster: Kafka,
    /// The longest transaction of the other producer.
    longest_transaction: Duration,
    transaction: Option<OpenTransaction>,
    purge_percent: usize,
    written: i32,
    /// For each partition and offset, the number of the order that was written there. Entries stay
    /// after a purge.
    orders: BTreeMap<TopicPartition, BTreeMap<i64, i32>>,
}

fn log<'s>(state: &'s mut State, name: &TopicPartition) -> &'s mut Log {
    &mut state.partition(&name.topic, name.partition).unwrap().log
}

fn partitions_of(topic: &str) -> [TopicPartition; 2] {
    PARTITIONS.map(|index| TopicPartition::new(topic, index))
}

/// Encodes a batch of one record. Its value is not a plain number, so the simulation's other
/// applications, which track records by number, ignore it.
fn batch(text: String, options: &BatchOptions, now_ms: i64) -> bytes::Bytes {
    let record = Record {
        offset: 0,
        timestamp: now_ms,
        key: None,
        value: Some(text.into()),
        headers: Vec::new(),
    };
    encode_batch(&[record], 0, options).unwrap()
}

impl Pipeline {
    pub(super) fn new(cluster: &Kafka, longest_transaction: Duration) -> Self {
        cluster.change(|state| {
            for topic in TOPICS {
                state.create_topic(topic, PARTITIONS.len(), Configs::new());
            }
        });
        Self {
            cluster: cluster.clone(),
            longest_transaction,
            transaction: None,
            purge_percent: one_of(&[0, 10, 50]),
            written: 0,
            orders: BTreeMap::new(),
        }
    }

    pub(super) fn step(&mut self) {
        let is_due = |open: &mut OpenTransaction| open.until <= Instant::now();
        if let Some(ended) = self.transaction.take_if(is_due) {
            self.end_transaction(&ended.partition);
        }

        match below(20) {
            0 if self.transaction.is_none() => self.begin_transaction(),
            ..8 => {
                self.written += 1;
                self.write(TOPICS[0], self.written);
            }
            _ => self.process(one_of(&STAGES)),
        }
    }

    fn write(&mut self, topic: &str, order: i32) {
        let name = one_of(&partitions_of(topic));
        let offset = self.cluster.change(|state| {
            let options = BatchOptions::plain(Codec::None);
            let batch = batch(format!("order {order}"), &options, state.now_ms());
            let offset = log(state, &name).end();
            log(state, &name).append(&batch);
            offset
        });
        self.orders.entry(name).or_default().insert(offset, order);
    }

    fn begin_transaction(&mut self) {
        let partition = one_of(&partitions_of(one_of(&TOPICS[1..])));
        let lasts = self.longest_transaction * one_of(&[1, 2, 4]) / 4;
        info!(%partition, ?lasts, "another producer opens a transaction");

        self.written += 1;
        let options = BatchOptions {
            flags: BatchHeader::TRANSACTIONAL,
            producer_id: OTHER_PRODUCER,
            producer_epoch: ProducerEpoch(0),
            base_sequence: self.written,
            ..BatchOptions::plain(Codec::None)
        };
        self.cluster.change(|state| {
            let batch = batch("undecided".to_owned(), &options, state.now_ms());
            log(state, &partition).append(&batch);
        });

        let until = Instant::now() + lasts;
        self.transaction = Some(OpenTransaction { partition, until });
    }

    fn end_transaction(&self, partition: &TopicPartition) {
        info!(%partition, "the other producer ends its transaction");
        self.cluster.change(|state| {
            let now_ms = state.now_ms();
            log(state, partition)
                .end_transaction(OTHER_PRODUCER, ProducerEpoch(0), chance(50), now_ms)
                .unwrap();
        });
    }

    /// Lets a stage read one input partition up to the last stable offset, write the orders to its
    /// output, and then commit its offset.
    fn process(&mut self, stage: Stage) {
        let input = one_of(&partitions_of(stage.input));
        let from = committed(&self.cluster, stage, &input).unwrap_or(0);
        let end = log(&mut self.cluster.state(), &input).last_stable();

        let read = self
            .orders
            .get(&input)
            .map(|orders| orders.range(from..end));
        let read: Vec<i32> = read
            .into_iter()
            .flatten()
            .map(|(_, order)| *order)
            .collect();
        for order in read {
            self.write(stage.output, order);
        }

        debug!(stage.group, %input, end, "a stage commits");
        self.cluster.change(|state| {
            let commit = Commit {
                offset: end,
                ..Commit::default()
            };
            let offsets = &mut state.group(stage.group).offsets;
            offsets.insert(input.clone(), commit);
        });
    }

    /// Randomly makes a stage delete the input below its committed offset. The standby cluster
    /// `copy` must already have these records, because never mirroring them would be a different
    /// kind of loss.
    pub(super) fn purge(&self, copy: &Kafka) {
        let stage = one_of(&STAGES);
        let input = one_of(&partitions_of(stage.input));
        let Some(end) = committed(&self.cluster, stage, &input) else {
            return;
        };

        if chance(self.purge_percent) && end <= end_of(copy, &input) {
            debug!(%input, end, "a stage purges its input");
            self.cluster.change(|state| log(state, &input).expire(end));
        }
    }

    /// Returns the orders that a stage would skip after a failover to the cluster `copy`. They are
    /// in the stage's input there, below its committed offset, but are missing from its output
    /// there.
    pub(super) fn skipped_work(&self, stage: Stage, copy: &Kafka) -> BTreeSet<i32> {
        let orders_below = |name: &TopicPartition, end: i64| -> Vec<i32> {
            let orders = self.orders.get(name).map(|orders| orders.range(..end));
            orders
                .into_iter()
                .flatten()
                .map(|(_, order)| *order)
                .collect()
        };

        let mut skipped = BTreeSet::new();
        for input in partitions_of(stage.input) {
            let start = log(&mut copy.state(), &input).start();
            // For a group without an offset, the operator is told to start at the beginning.
            let position = committed(copy, stage, &input).unwrap_or(start);
            assert!(
                position >= start,
                "a group skips to the end: {} has {position} in {input}, which starts at {start}",
                stage.group
            );
            skipped.extend(orders_below(&input, position));
        }

        for output in partitions_of(stage.output) {
            for order in orders_below(&output, end_of(copy, &output)) {
                skipped.remove(&order);
            }
        }
        skipped
    }

    /// True if each stage has a committed offset in each of its partitions on `cluster`.
    pub(super) fn has_all_offsets(cluster: &Kafka) -> bool {
        STAGES.into_iter().all(|stage| {
            let inputs = partitions_of(stage.input);
            let mut commits = inputs.iter().map(|input| committed(cluster, stage, input));
            commits.all(|commit| commit.is_some())
        })
    }
}

fn committed(cluster: &Kafka, stage: Stage, input: &TopicPartition) -> Option<i64> {
    let mut state = cluster.state();
    Some(state.group(stage.group).offsets.get(input)?.offset)
}

/// Returns the offset after the last data record of a partition on `copy`. The log end offset can
/// be higher, because truemirror may append a control record when it stops mirroring.
fn end_of(copy: &Kafka, name: &TopicPartition) -> i64 {
    let mut state = copy.state();
    let Ok(stored) = state.partition(&name.topic, name.partition) else {
        return 0;
    };
    let last = stored.log.committed().pop();
    last.map_or_else(|| stored.log.start(), |last| last.offset + 1)
}
