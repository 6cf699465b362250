//! A test model of a partition leader's log, with Kafka's epoch, sequence and duplicate checks for
//! an idempotent producer. The tests of the append machine write to it, and inject the faults
//! themselves.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use crate::append::unconfirmed::TailBatch;
use crate::append::{ProducerEntry, Response, Send, Span};
use crate::types::{LeaderEpoch, ProducerEpoch, Sequence};

const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
pub(super) const INVALID_PRODUCER_EPOCH: i16 = 47;

/// A broker detects duplicates among this many recent batches.
const REMEMBERED_BATCHES: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Content {
    /// The source's record of this offset.
    Record(i64),
    /// A control batch that occupies an offset at which the source has no record.
    Filler,
    /// A record of an unrelated producer.
    Foreign,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Batch {
    pub(super) base: i64,
    leader_epoch: i32,
    content: Vec<Content>,
    /// `None` for the batch of another writer.
    stamp: Option<Stamp>,
}

impl Batch {
    pub(super) fn end(&self) -> i64 {
        self.base + self.content.len() as i64
    }
}

/// The producer fields of one of our batches.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Stamp {
    epoch: ProducerEpoch,
    /// `None` for a control batch.
    sequences: Option<RangeInclusive<i32>>,
    /// The largest record timestamp, or when the control batch was written.
    timestamp: i64,
}

/// The leader's producer state for our producer id.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Producer {
    epoch: ProducerEpoch,
    /// Sequences and base offsets of the last batches of this epoch.
    window: VecDeque<(RangeInclusive<i32>, i64)>,
    /// The broker expires the producer based on this timestamp.
    last_timestamp: i64,
}

impl Producer {
    fn last_sequence(&self) -> Option<Sequence> {
        let (sequences, _) = self.window.back()?;
        Some(Sequence(*sequences.end()))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Log {
    /// All batches, including those below the log start offset.
    pub(super) batches: Vec<Batch>,
    pub(super) start: i64,
    pub(super) high_watermark: i64,
    pub(super) leader_epoch: i32,
    producer: Option<Producer>,
}

impl Log {
    pub(super) fn end(&self) -> i64 {
        self.batches.last().map_or(0, Batch::end)
    }

    /// Each offset with its content.
    pub(super) fn contents(&self) -> impl Iterator<Item = (i64, Content)> {
        (0..).zip(
            self.batches
                .iter()
                .flat_map(|batch| &batch.content)
                .copied(),
        )
    }

    pub(super) fn newest_first(&self) -> Vec<TailBatch> {
        let batches = self.batches.iter().rev().map(|batch| TailBatch {
            first_offset: batch.base,
            end_offset: batch.end(),
            leader_epoch: LeaderEpoch(batch.leader_epoch),
            is_control: batch.content == [Content::Filler],
        });
        batches.collect()
    }

    /// The end offsets of the batches that a follower may be missing.
    pub(super) fn unreplicated_ends(&self) -> Vec<i64> {
        let ends = self.batches.iter().map(Batch::end);
        ends.filter(|end| *end > self.high_watermark).collect()
    }

    /// The offsets at which the log of the next leader can end.
    pub(super) fn ends_after_election(&self) -> Vec<i64> {
        [vec![self.high_watermark], self.unreplicated_ends()].concat()
    }

    /// The response to DescribeProducers.
    pub(super) fn producer_entry(&self) -> Option<ProducerEntry> {
        self.producer.as_ref().map(|producer| ProducerEntry {
            epoch: producer.epoch,
            last_sequence: producer.last_sequence(),
            last_timestamp: producer.last_timestamp,
        })
    }

    /// Appends a client's batch like Kafka's `UnifiedLog.append`, including the check for
    /// duplicates and `ProducerAppendInfo.checkSequence`.
    pub(super) fn produce(&mut self, span: Span, send: Send) -> Response {
        let epoch = send.producer_epoch;
        let sequences = send.base_sequence.0..=send.base_sequence.plus(span.count() - 1).0;
        if self.is_fenced(epoch) {
            return Response::Transient(INVALID_PRODUCER_EPOCH);
        }

        if let Some(producer) = &self.producer {
            let is_same_epoch = producer.epoch == epoch;
            let earlier = producer
                .window
                .iter()
                .find(|(known, _)| *known == sequences);
            if is_same_epoch && let Some((_, base_offset)) = earlier {
                return Response::Appended {
                    base_offset: *base_offset,
                    repeated: true,
                };
            }

            let last_sequence = producer.last_sequence().filter(|_| is_same_epoch);
            if send.base_sequence != last_sequence.map_or(Sequence(0), |last| last.plus(1)) {
                return Response::Transient(OUT_OF_ORDER_SEQUENCE_NUMBER);
            }
        }

        let content = (span.first_offset..span.end_offset).map(Content::Record);
        let stamp = Stamp {
            epoch,
            sequences: Some(sequences),
            timestamp: span.max_timestamp,
        };
        Response::Appended {
            base_offset: self.push(content.collect(), Some(stamp)),
            repeated: false,
        }
    }

    /// Appends a control batch like Kafka's `ProducerAppendInfo.appendEndTxnMarker`. Returns false
    /// if it is rejected.
    pub(super) fn write_filler(&mut self, epoch: ProducerEpoch, now: i64) -> bool {
        if self.is_fenced(epoch) {
            return false;
        }

        let stamp = Stamp {
            epoch,
            sequences: None,
            timestamp: now,
        };
        self.push(vec![Content::Filler], Some(stamp));
        true
    }

    /// Appends a record of another writer, and returns its offset.
    pub(super) fn write_foreign(&mut self) -> i64 {
        self.push(vec![Content::Foreign], None)
    }

    /// Elects a leader whose log reaches `end`. It rebuilds its producer state from the batches
    /// above the log start offset.
    pub(super) fn elect(&mut self, end: i64) {
        self.leader_epoch += 1;
        self.batches.retain(|batch| batch.end() <= end);

        self.producer = None;
        for batch in self.batches.iter().filter(|batch| batch.end() > self.start) {
            remember(&mut self.producer, batch);
        }
    }

    /// Expires our producer unless its last batch is newer than `timestamp`.
    pub(super) fn expire_producer(&mut self, timestamp: i64) {
        self.producer
            .take_if(|producer| producer.last_timestamp <= timestamp);
    }

    fn is_fenced(&self, epoch: ProducerEpoch) -> bool {
        let producer = self.producer.as_ref();
        producer.is_some_and(|producer| epoch.0 < producer.epoch.0)
    }

    fn push(&mut self, content: Vec<Content>, stamp: Option<Stamp>) -> i64 {
        let base = self.end();
        let batch = Batch {
            base,
            leader_epoch: self.leader_epoch,
            content,
            stamp,
        };
        remember(&mut self.producer, &batch);
        self.batches.push(batch);
        base
    }
}

fn remember(producer: &mut Option<Producer>, batch: &Batch) {
    let Some(stamp) = &batch.stamp else {
        return;
    };

    let of_same_epoch = producer.take().filter(|known| known.epoch == stamp.epoch);
    let mut window = of_same_epoch.map(|known| known.window).unwrap_or_default();
    if let Some(sequences) = &stamp.sequences {
        window.push_back((sequences.clone(), batch.base));
    }
    if window.len() > REMEMBERED_BATCHES {
        window.pop_front();
    }

    *producer = Some(Producer {
        epoch: stamp.epoch,
        window,
        last_timestamp: stamp.timestamp,
    });
}
