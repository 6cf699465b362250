//! The log of one partition as a broker keeps it: offsets, epochs, producers, transactions. Must not know requests.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use rustc_hash::FxHashMap;
use truemirror_domain::types::{BatchHeader, Codec, LeaderEpoch, ProducerEpoch, ProducerId};
use truemirror_wire::batch::{Batches, RawBatch};
use truemirror_wire::encode::{BatchOptions, encode_batch};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::records::{Record, Records};

/// Batches of a producer that a broker recognises when they come again.
const WINDOW: usize = 5;

const ABORT: i16 = 0;
const COMMIT: i16 = 1;

const OUT_OF_ORDER_SEQUENCE: ErrorCode = ErrorCode(45);
const INVALID_PRODUCER_EPOCH: ErrorCode = ErrorCode(47);

/// Timestamp, key and value of a record.
pub(super) type Content = (i64, Option<Bytes>, Option<Bytes>);

/// A broker's state of one producer.
#[derive(Clone, Debug)]
pub(super) struct Producer {
    pub(super) epoch: ProducerEpoch,
    pub(super) last_sequence: Option<i32>,
    pub(super) last_timestamp: i64,
    /// First and last sequence of its last batches, and where they stand.
    window: VecDeque<(i32, i32, i64)>,
}

#[derive(Debug, Default)]
pub(super) struct Log {
    batches: Vec<RawBatch>,
    pub(super) start: i64,
    /// Up to here, exclusive, the log is replicated.
    pub(super) high_watermark: i64,
    pub(super) producers: FxHashMap<ProducerId, Producer>,
    /// First offsets of open transactions.
    pub(super) open: BTreeMap<ProducerId, i64>,
    /// Aborted transactions: the producer, the first offset, and the offset of the marker.
    aborted: Vec<(ProducerId, i64, i64)>,
    /// Records that applications have written.
    written: i64,
}

impl Log {
    pub(super) fn end(&self) -> i64 {
        let last = self.batches.last();
        last.map_or(0, |batch| batch.header.end_offset())
    }

    pub(super) fn last_stable(&self) -> i64 {
        let open = self.open.values().min().copied();
        open.unwrap_or(i64::MAX).min(self.high_watermark)
    }

    /// The newest epoch that is not above `epoch`, and where it ends, exclusive.
    pub(super) fn end_of(&self, epoch: LeaderEpoch) -> (LeaderEpoch, i64) {
        let mut headers = self.batches.iter().rev().map(|batch| batch.header);
        headers
            .find(|header| header.partition_leader_epoch <= epoch)
            .map_or((LeaderEpoch::NONE, -1), |header| {
                (header.partition_leader_epoch, header.end_offset())
            })
    }

    /// Whole batches from the one that has `offsets.start` on, at least one and not more than `max_bytes`, and where they end.
    pub(super) fn read(&self, offsets: Range<i64>, max_bytes: usize) -> (Bytes, i64) {
        let (mut read, mut end) = (BytesMut::new(), offsets.start);
        for batch in &self.batches {
            let header = batch.header;
            if header.end_offset() <= offsets.start {
                continue;
            }
            let full = !read.is_empty() && read.len() + batch.bytes.len() > max_bytes;
            if header.base_offset >= offsets.end || full {
                break;
            }
            read.extend_from_slice(&batch.bytes);
            end = header.end_offset();
        }
        (read.freeze(), end)
    }

    /// Aborted transactions with records in `offsets`.
    pub(super) fn aborted_in(&self, offsets: Range<i64>) -> Vec<(ProducerId, i64)> {
        let all = self.aborted.iter();
        all.filter(|(_, first, marker)| *first < offsets.end && *marker >= offsets.start)
            .map(|(producer, first, _)| (*producer, *first))
            .collect()
    }

    /// The records that a read_committed consumer would be shown if nothing had been deleted.
    pub(super) fn visible(&self) -> BTreeMap<i64, Content> {
        let mut seen = BTreeMap::new();
        for batch in &self.batches {
            let header = batch.header;
            let is_aborted = || {
                let by = header.producer_id;
                let base = header.base_offset;
                let mut all = self.aborted.iter();
                all.any(|(producer, first, marker)| {
                    *producer == by && (*first..*marker).contains(&base)
                })
            };
            if header.has(BatchHeader::CONTROL)
                || (header.has(BatchHeader::TRANSACTIONAL) && is_aborted())
            {
                continue;
            }
            for record in Records::new(batch, usize::MAX).unwrap() {
                let record = record.unwrap();
                seen.insert(record.offset, (record.timestamp, record.key, record.value));
            }
        }
        seen
    }

    // ---- what applications write

    /// Records at some of the next `count` offsets.
    pub(super) fn write(
        &mut self,
        epoch: LeaderEpoch,
        count: i64,
        is_there: impl Fn(i64) -> bool,
        by: Option<ProducerId>,
    ) {
        let base = self.end();
        let mut records = Vec::new();
        for delta in (0..count).filter(|delta| is_there(*delta)) {
            self.written += 1;
            records.push(Record {
                offset: base + delta,
                timestamp: 1_700_000_000_000 + self.written,
                key: (self.written % 3 > 0).then(|| format!("k{}", self.written).into()),
                value: Some(format!("value {}", self.written).into()),
                headers: Vec::new(),
            });
        }
        let options = BatchOptions {
            partition_leader_epoch: epoch,
            last_offset_delta: Some(i32::try_from(count - 1).unwrap()),
            ..BatchOptions::plain(Codec::None)
        };
        let options = match by {
            Some(producer_id) => BatchOptions {
                flags: BatchHeader::TRANSACTIONAL,
                producer_id,
                producer_epoch: ProducerEpoch(0),
                base_sequence: i32::try_from(self.written).unwrap(),
                ..options
            },
            None => options,
        };
        let bytes = encode_batch(&records, base, &options).unwrap();
        self.batches.push(only(bytes));
        if let Some(producer) = by {
            self.open.entry(producer).or_insert(base);
        }
    }

    /// Ends a transaction with a control record.
    pub(super) fn end_transaction(&mut self, epoch: LeaderEpoch, by: ProducerId, commits: bool) {
        let at = self.end();
        let kind = if commits { COMMIT } else { ABORT };
        self.batches
            .push(control(at, epoch, by, ProducerEpoch(0), kind));
        if let Some(first) = self.open.remove(&by)
            && !commits
        {
            self.aborted.push((by, first, at));
        }
    }

    // ---- what clients append

    /// Appends a batch of an idempotent producer. Answers with its base offset, and whether it was there already.
    pub(super) fn produce(
        &mut self,
        epoch: LeaderEpoch,
        records: Bytes,
    ) -> Result<(i64, bool), ErrorCode> {
        let sent = only(records.clone()).header;
        let first = sent.base_sequence;
        let last = plus(first, sent.last_offset_delta);
        if let Some(known) = self.producers.get(&sent.producer_id) {
            let same = |(f, l, _): &&(i32, i32, i64)| (*f, *l) == (first, last);
            if known.epoch == sent.producer_epoch
                && let Some((_, _, base)) = known.window.iter().find(same)
            {
                return Ok((*base, true));
            }
            if sent.producer_epoch < known.epoch {
                return Err(INVALID_PRODUCER_EPOCH);
            }
            let next = known.last_sequence.map_or(0, |last| plus(last, 1));
            let wanted = if sent.producer_epoch > known.epoch {
                0
            } else {
                next
            };
            if first != wanted {
                return Err(OUT_OF_ORDER_SEQUENCE);
            }
        }
        let base = self.end();
        let mut bytes = BytesMut::new();
        // Neither field is under the checksum.
        bytes.put_i64(base);
        bytes.extend_from_slice(&records[8..12]);
        bytes.put_i32(epoch.0);
        bytes.extend_from_slice(&records[16..]);
        self.push(only(bytes.freeze()));
        Ok((base, false))
    }

    /// Writes the marker of an aborted transaction, which need not exist.
    pub(super) fn mark(
        &mut self,
        epoch: LeaderEpoch,
        by: ProducerId,
        producer_epoch: ProducerEpoch,
    ) -> Result<(), ErrorCode> {
        let known = self.producers.get(&by);
        if known.is_some_and(|known| producer_epoch < known.epoch) {
            return Err(INVALID_PRODUCER_EPOCH);
        }
        let at = self.end();
        self.push(control(at, epoch, by, producer_epoch, ABORT));
        Ok(())
    }

    fn push(&mut self, batch: RawBatch) {
        remember(&mut self.producers, &batch.header);
        self.batches.push(batch);
    }

    /// A follower without the records from `end` on becomes the leader.
    pub(super) fn truncate(&mut self, end: i64) {
        self.batches
            .retain(|batch| batch.header.end_offset() <= end);
        self.high_watermark = self.high_watermark.min(end);
        self.producers.clear();
        for batch in &self.batches {
            remember(&mut self.producers, &batch.header);
        }
    }
}

fn remember(producers: &mut FxHashMap<ProducerId, Producer>, header: &BatchHeader) {
    let new = || Producer {
        epoch: header.producer_epoch,
        last_sequence: None,
        last_timestamp: -1,
        window: VecDeque::new(),
    };
    let known = producers.entry(header.producer_id).or_insert_with(new);
    if known.epoch != header.producer_epoch {
        *known = new();
    }
    known.last_timestamp = header.max_timestamp;
    if !header.has(BatchHeader::CONTROL) {
        let first = header.base_sequence;
        let last = plus(first, header.last_offset_delta);
        known.last_sequence = Some(last);
        known.window.push_back((first, last, header.base_offset));
        if known.window.len() > WINDOW {
            known.window.pop_front();
        }
    }
}

/// Sequences begin anew behind the largest number.
fn plus(sequence: i32, count: i32) -> i32 {
    let sum = i64::from(sequence) + i64::from(count);
    i32::try_from(sum % (i64::from(i32::MAX) + 1)).unwrap()
}

fn control(
    offset: i64,
    epoch: LeaderEpoch,
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    kind: i16,
) -> RawBatch {
    let mut key = BytesMut::new();
    key.put_i16(0);
    key.put_i16(kind);
    let record = Record {
        offset,
        timestamp: 1_700_000_000_000,
        key: Some(key.freeze()),
        value: Some(Bytes::from_static(&[0; 6])),
        headers: Vec::new(),
    };
    let options = BatchOptions {
        flags: BatchHeader::CONTROL | BatchHeader::TRANSACTIONAL,
        partition_leader_epoch: epoch,
        producer_id,
        producer_epoch,
        ..BatchOptions::plain(Codec::None)
    };
    only(encode_batch(&[record], offset, &options).unwrap())
}

fn only(bytes: Bytes) -> RawBatch {
    let mut batches = Batches::new(bytes, usize::MAX);
    let batch = batches.next().unwrap().unwrap();
    assert!(batches.next().is_none());
    batch
}
