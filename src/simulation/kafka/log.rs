//! The log of one partition in the in-memory Kafka cluster, modeled on a real broker's: offsets,
//! leader epochs, producer state, transactions, retention and compaction.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::time::Instant;
use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::types::{BatchHeader, Codec, LeaderEpoch, ProducerEpoch, ProducerId};
use truemirror_wire::batch::{Batches, RawBatch};
use truemirror_wire::encode::{BatchOptions, encode_batch};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::records::{Record, Records};

/// How many of a producer's last batches a broker remembers, to detect duplicates.
const WINDOW: usize = 5;

/// A segment with this many batches is full.
const SEGMENT_BATCHES: usize = 5;

/// A broker's memory of a producer.
#[derive(Clone, Debug)]
pub(crate) struct Producer {
    pub(crate) epoch: ProducerEpoch,
    pub(crate) last_timestamp: i64,
    /// Its last batches with records.
    window: Vec<BatchHeader>,
    /// The first offset of its open transaction.
    pub(crate) open_from: Option<i64>,
    /// The log has lost the marker of the open transaction, which the transaction coordinator ended
    /// long ago.
    pub(crate) is_hanging: bool,
}

impl Producer {
    pub(crate) fn last_sequence(&self) -> Option<i32> {
        let last = self.window.last()?;
        Some(add_to_sequence(last.base_sequence, last.last_offset_delta))
    }
}

/// A replica has left the ISR while its broker is alive. The leader waits for it until `until`, and
/// does not recompute the high watermark when this time comes.
#[derive(Clone, Copy, Debug)]
struct HeldWatermark {
    offset: i64,
    until: Instant,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    /// The in-sync replicas have the offsets below this one. `None` if followers catch up at once.
    replicated_end: Option<i64>,
    held_watermark: Option<HeldWatermark>,
    /// The batches that were removed from the start.
    removed: Vec<RawBatch>,
    batches: Vec<RawBatch>,
    start: i64,
    end: i64,
    /// The first offset of each leader epoch.
    epochs: Vec<(LeaderEpoch, i64)>,
    /// Each batch that was appended, and whether it is an abort marker. A truncation rebuilds the
    /// producer state from them.
    appended: Vec<(BatchHeader, bool)>,
    producers: BTreeMap<ProducerId, Producer>,
    /// Aborted transactions, from their first offset to their control record.
    aborted: Vec<(ProducerId, Range<i64>)>,
    /// Only tiered storage has the records below this offset.
    pub(crate) uploaded_end: i64,
    /// The first batch of the active segment.
    active: Option<BatchHeader>,
    /// The base offsets of all segments after the first.
    rolls: BTreeSet<i64>,
    /// The batches of the first segment that lie below the start.
    trimmed: Vec<BatchHeader>,
    /// The cluster's own retention or its applications have removed the records below this offset.
    /// Deletions by truemirror do not count.
    pub(crate) expired_end: i64,
    /// The cleaner has passed the closed segments below this offset.
    cleaned_end: i64,
}

impl Log {
    pub(crate) fn start(&self) -> i64 {
        self.start
    }

    pub(crate) fn end(&self) -> i64 {
        self.end
    }

    pub(crate) fn last_stable(&self) -> i64 {
        let open_starts = self
            .producers
            .values()
            .filter_map(|producer| producer.open_from);
        open_starts
            .fold(self.high_watermark(), i64::min)
            .max(self.start)
    }

    pub(crate) fn high_watermark(&self) -> i64 {
        let replicated_end = self.replicated_end.unwrap_or(self.end);
        self.held_watermark
            .map_or(replicated_end, |held| held.offset.min(replicated_end))
    }

    pub(super) fn has_lagging_followers(&self) -> bool {
        self.replicated_end.is_some_and(|end| end < self.end)
    }

    pub(super) fn hold_watermark(&mut self, offset: i64, until: Instant) {
        self.held_watermark = Some(HeldWatermark { offset, until });
    }

    pub(super) fn is_watermark_held(&self) -> bool {
        self.held_watermark.is_some()
    }

    /// True if a new leader answers OFFSET_NOT_AVAILABLE, because its high watermark is below the
    /// start of its epoch.
    pub(super) fn withholds_watermark(&self) -> bool {
        let epoch_start = self.epochs.last().map(|(_, start)| *start);
        self.is_watermark_held() && Some(self.high_watermark()) < epoch_start
    }

    /// Kafka's `Partition.maybeIncrementLeaderHW`, which runs at an append and at a change of the
    /// partition.
    pub(super) fn recompute_watermark(&mut self) {
        self.held_watermark
            .take_if(|held| held.until <= Instant::now());
    }

    pub(super) fn release_watermark(&mut self) {
        self.held_watermark = None;
    }

    /// Raises the high watermark to the log end offset. Later appends stay above it until the next
    /// call.
    pub(crate) fn replicate(&mut self) {
        self.replicated_end = Some(self.end);
    }

    pub(super) fn change_leader(&mut self, loses_unreplicated: bool) {
        self.release_watermark();
        match self.replicated_end {
            Some(end) if loses_unreplicated => self.truncate(end),
            Some(_) => self.replicate(),
            None => {}
        }
    }

    /// Returns the records by offset, including those already deleted from the start of the log.
    /// Control records and aborted transactions are left out.
    pub(crate) fn visible(&self) -> BTreeMap<i64, Record> {
        let is_hidden =
            |header: &BatchHeader| header.has(BatchHeader::CONTROL) || self.is_aborted(header);
        let shown = self
            .removed
            .iter()
            .chain(&self.batches)
            .filter(|batch| !is_hidden(&batch.header));
        shown
            .flat_map(records)
            .map(|record| (record.offset, record))
            .collect()
    }

    fn is_aborted(&self, header: &BatchHeader) -> bool {
        self.aborted.iter().any(|(producer_id, offsets)| {
            *producer_id == header.producer_id && offsets.contains(&header.base_offset)
        })
    }

    pub(crate) fn producers(&self) -> &BTreeMap<ProducerId, Producer> {
        &self.producers
    }

    pub(crate) fn begin_epoch(&mut self, epoch: LeaderEpoch) {
        self.epochs.retain(|(_, start)| *start < self.end);
        self.epochs.push((epoch, self.end));
    }

    pub(crate) fn last_epoch(&self) -> LeaderEpoch {
        let last = self.epochs.last();
        last.map_or(LeaderEpoch::NONE, |(epoch, _)| *epoch)
    }

    /// Kafka's `LeaderEpochFileCache.endOffsetFor`.
    pub(crate) fn end_of(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, i64)> {
        if epoch == self.last_epoch() {
            return Some((epoch, self.end));
        }
        let higher = self.epochs.iter().position(|(known, _)| *known > epoch)?;

        let floor = higher.checked_sub(1).map_or(epoch, |at| self.epochs[at].0);
        Some((floor, self.epochs[higher].1))
    }

    /// Returns the whole batches that cover these offsets, up to `max_bytes` but at least one, and
    /// the offset after them.
    pub(crate) fn read(&self, offsets: Range<i64>, max_bytes: usize) -> (Bytes, i64) {
        let mut bytes = BytesMut::new();
        let mut end = offsets.start;
        let is_below = |batch: &RawBatch| batch.header.end_offset() <= offsets.start;

        for batch in &self.batches[self.batches.partition_point(is_below)..] {
            let is_full = !bytes.is_empty() && bytes.len() + batch.bytes.len() > max_bytes;
            if batch.header.base_offset >= offsets.end || is_full {
                break;
            }
            bytes.extend_from_slice(&batch.bytes);
            end = batch.header.end_offset();
        }
        (bytes.freeze(), end)
    }

    /// Producers and first offsets of the aborted transactions that reach into `offsets`.
    pub(crate) fn aborted_in(&self, offsets: Range<i64>) -> Vec<(ProducerId, i64)> {
        self.aborted
            .iter()
            .filter(|(_, aborted)| aborted.start < offsets.end && aborted.end >= offsets.start)
            .map(|(producer, aborted)| (*producer, aborted.start))
            .collect()
    }

    fn is_committed(&self, header: &BatchHeader) -> bool {
        if !header.has(BatchHeader::TRANSACTIONAL) {
            return true;
        }

        let producer_id = header.producer_id;
        let base = header.base_offset;
        let open_from = self
            .producers
            .get(&producer_id)
            .and_then(|known| known.open_from);

        !header.has(BatchHeader::CONTROL)
            && open_from.is_none_or(|from| base < from)
            && !self.is_aborted(header)
    }

    pub(super) fn batch_count(&self) -> usize {
        self.batches.len()
    }

    /// Counts the records of producers, whether their transactions are committed or not.
    pub(crate) fn count(&self) -> usize {
        let data = self
            .batches
            .iter()
            .filter(|batch| !batch.header.has(BatchHeader::CONTROL));
        data.flat_map(records)
            .filter(|record| record.offset >= self.start)
            .count()
    }

    /// The committed records, including those after another producer's open transaction.
    pub(crate) fn committed(&self) -> Vec<Record> {
        let batches = self.batches.iter();
        let committed = batches.filter(|batch| self.is_committed(&batch.header));
        committed
            .flat_map(records)
            .filter(|record| record.offset >= self.start)
            .collect()
    }

    /// The offset of the first record without a key that a consumer gets.
    pub(crate) fn first_without_key(&self) -> Option<i64> {
        let mut records = self.committed().into_iter();
        let keyless = records.find(|record| record.key.is_none());
        keyless.map(|record| record.offset)
    }

    /// Checks the sequence of a batch. Returns the header from the log if the batch is a duplicate.
    pub(crate) fn check(&self, sent: &BatchHeader) -> Result<Option<BatchHeader>, ErrorCode> {
        let Some(producer) = self.producers.get(&sent.producer_id) else {
            return Ok(None);
        };
        if sent.producer_epoch < producer.epoch {
            return Err(ErrorCode::INVALID_PRODUCER_EPOCH);
        }

        let mut next_sequence = 0;
        if sent.producer_epoch == producer.epoch {
            let sequences = |header: &BatchHeader| (header.base_sequence, header.last_offset_delta);
            let mut window = producer.window.iter();
            if let Some(earlier) = window.find(|earlier| sequences(earlier) == sequences(sent)) {
                return Ok(Some(*earlier));
            }
            next_sequence = producer
                .last_sequence()
                .map_or(0, |last| add_to_sequence(last, 1));
        }

        if sent.base_sequence != next_sequence {
            return Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
        }
        Ok(None)
    }

    /// Gives the batch the next offsets and the current leader epoch. Returns its base offset.
    pub(crate) fn append(&mut self, batch: &[u8]) -> i64 {
        self.push(batch, false)
    }

    /// Ends a transaction, which need not exist.
    pub(crate) fn end_transaction(
        &mut self,
        producer_id: ProducerId,
        producer_epoch: ProducerEpoch,
        commits: bool,
        timestamp: i64,
    ) -> Result<(), ErrorCode> {
        let known = self.producers.get(&producer_id);
        if known.is_some_and(|known| producer_epoch < known.epoch) {
            return Err(ErrorCode::INVALID_PRODUCER_EPOCH);
        }

        let record = Record {
            offset: 0,
            timestamp,
            key: Some(vec![0, 0, 0, commits.into()].into()),
            value: Some(Bytes::from_static(&[0; 6])),
            headers: Vec::new(),
        };

        let options = BatchOptions {
            flags: BatchHeader::CONTROL | BatchHeader::TRANSACTIONAL,
            producer_id,
            producer_epoch,
            ..BatchOptions::plain(Codec::None)
        };

        self.push(&encode_batch(&[record], 0, &options).unwrap(), !commits);
        Ok(())
    }

    fn push(&mut self, batch: &[u8], aborts: bool) -> i64 {
        let base = self.end;
        let mut bytes = BytesMut::with_capacity(batch.len());
        // Neither field is under the checksum.
        bytes.put_i64(base);
        bytes.extend_from_slice(&batch[8..12]);
        bytes.put_i32(self.last_epoch().0);
        bytes.extend_from_slice(&batch[16..]);
        let batch = only_batch(bytes.freeze());

        // A real application appends again until its record is acknowledged, which moves the high
        // watermark. The simulated ones take no time for that.
        if is_of_truemirror(batch.header.producer_id) {
            self.recompute_watermark();
        } else {
            self.release_watermark();
        }
        self.add(batch, aborts);
        base
    }

    fn add(&mut self, batch: RawBatch, aborts: bool) {
        self.end = batch.header.end_offset();
        self.active.get_or_insert(batch.header);
        self.remember(batch.header, aborts);
        self.batches.push(batch);
    }

    /// Appends a batch that keeps its own offsets and leader epoch. A follower checks no sequence
    /// numbers.
    pub(crate) fn append_as_follower(&mut self, batch: RawBatch) {
        let epoch = batch.header.partition_leader_epoch;
        if epoch != self.last_epoch() {
            self.epochs.retain(|(_, start)| *start < self.end);
            self.epochs.push((epoch, batch.header.base_offset));
        }
        self.add(batch, false);
    }

    /// Kafka's `truncateFullyAndStartAt`: the log forgets its records, its epochs and its
    /// producers.
    pub(crate) fn truncate_fully_and_start_at(&mut self, start: i64) {
        *self = Self {
            start,
            end: start,
            ..Self::default()
        };
    }

    /// Advances the log end offset, as if records had been written and since removed. The caller
    /// must then append a batch or raise the log start offset.
    pub(crate) fn skip(&mut self, offsets: i64) {
        self.end += offsets;
    }

    /// Kafka's `LogSegment.shouldRoll` for the last batch. Only the times of the records count, not
    /// the broker's clock.
    pub(crate) fn roll(&mut self, segment_ms: i64) {
        if let (Some(first), Some(last)) = (self.active, self.batches.last())
            && (last.header.max_timestamp - first.max_timestamp > segment_ms
                || self.segment(first.base_offset).count() > SEGMENT_BATCHES)
        {
            self.active = Some(last.header);
            self.rolls.insert(last.header.base_offset);
        }
    }

    fn segment_start(&self, offset: i64) -> i64 {
        self.rolls
            .range(..=offset)
            .next_back()
            .copied()
            .unwrap_or(0)
    }

    /// The batches of the segment that has this offset.
    fn segment(&self, offset: i64) -> impl Iterator<Item = &RawBatch> {
        let end = self
            .rolls
            .range(offset + 1..)
            .next()
            .copied()
            .unwrap_or(i64::MAX);
        let index = |offset| {
            self.batches
                .partition_point(|batch| batch.header.base_offset < offset)
        };
        self.batches[index(self.segment_start(offset))..index(end)].iter()
    }

    /// Returns the first batch on disk whose maximum timestamp is `time` or later. It can lie below
    /// the log start offset.
    pub(crate) fn batch_at(&self, time: i64) -> Option<&BatchHeader> {
        let mut headers = self
            .trimmed
            .iter()
            .chain(self.batches.iter().map(|batch| &batch.header));
        headers.find(|header| header.max_timestamp >= time)
    }

    /// Looks up the first record at or after `time`. Like Kafka's
    /// `UnifiedLog.searchOffsetInLocalLog`, it searches only the first segment that has such a
    /// timestamp.
    pub(crate) fn record_at(&self, time: i64) -> Option<Record> {
        let batches = self.segment(self.batch_at(time)?.base_offset);
        let mut candidates = batches
            .filter(|batch| batch.header.max_timestamp >= time)
            .flat_map(records);
        candidates.find(|record| record.timestamp >= time && record.offset >= self.start)
    }

    /// Returns the offset at which the leading segments end whose records are all older than
    /// `time`.
    pub(crate) fn end_before(&self, time: i64) -> i64 {
        self.batch_at(time)
            .map_or(self.end, |young| self.segment_start(young.base_offset))
    }

    /// The end of the offsets that the cleaner may read: never the active segment, nor a segment
    /// with a record of `young_from_ms` or later.
    fn cleanable_end(&self, young_from_ms: i64) -> i64 {
        let closed_end = self.active.map_or(self.end, |first| first.base_offset);
        closed_end
            .min(self.last_stable())
            .min(self.end_before(young_from_ms))
    }

    pub(crate) fn is_dirty(&self, young_from_ms: i64) -> bool {
        self.cleanable_end(young_from_ms) > self.cleaned_end.max(self.start)
    }

    /// One pass of the cleaner over the closed segments.
    pub(crate) fn clean(&mut self, young_from_ms: i64) {
        self.cleaned_end = self.cleanable_end(young_from_ms);
        self.compact(self.cleaned_end);
    }

    /// Updates the state of the batch's producer. `aborts` is true for an abort marker.
    fn remember(&mut self, header: BatchHeader, aborts: bool) {
        self.appended.push((header, aborts));
        if header.producer_id == ProducerId::NONE {
            return;
        }

        let producer = self.producers.entry(header.producer_id);
        let producer = producer.or_insert_with(|| Producer {
            epoch: header.producer_epoch,
            last_timestamp: -1,
            window: Vec::new(),
            open_from: None,
            is_hanging: false,
        });
        producer.is_hanging = false;

        if producer.epoch != header.producer_epoch {
            producer.epoch = header.producer_epoch;
            producer.window.clear();
        }
        producer.last_timestamp = header.max_timestamp;

        if header.has(BatchHeader::CONTROL) {
            if let Some(first) = producer.open_from.take()
                && aborts
            {
                let offsets = first..header.base_offset;
                self.aborted.push((header.producer_id, offsets));
            }
            return;
        }

        if header.has(BatchHeader::TRANSACTIONAL) {
            producer.open_from.get_or_insert(header.base_offset);
        }
        if producer.window.len() == WINDOW {
            producer.window.remove(0);
        }
        producer.window.push(header);
    }

    /// Removes each batch that ends after `end`. As in Kafka, a log whose local part begins after
    /// `end` becomes empty.
    pub(crate) fn truncate(&mut self, end: i64) {
        if end >= self.end {
            return;
        }

        let first_removed = self
            .batches
            .iter()
            .find(|batch| batch.header.end_offset() > end);
        let end = first_removed.map_or(end, |batch| batch.header.base_offset.min(end));
        if end < self.uploaded_end {
            self.raise_start(end);
            self.uploaded_end = 0;
        }

        self.batches.retain(|batch| batch.header.base_offset < end);
        self.epochs.retain(|(_, start)| *start < end);
        self.start = self.start.min(end);
        self.end = end;
        self.active = self.active.filter(|first| first.base_offset < end);
        self.cleaned_end = self.cleaned_end.min(end);
        self.replicated_end = self.replicated_end.map(|known| known.min(end));
        self.rolls.retain(|start| *start < end);
        self.trimmed.retain(|header| header.base_offset < end);

        // The producer state is rebuilt by replaying the remaining batches. That would add their
        // aborted transactions to `aborted` a second time, so the list is set aside meanwhile.
        let mut aborted = std::mem::take(&mut self.aborted);
        aborted.retain(|(_, offsets)| offsets.end < end);
        let producers_before = std::mem::take(&mut self.producers);
        for (header, aborts) in std::mem::take(&mut self.appended) {
            if (self.start + 1..=end).contains(&header.end_offset()) {
                self.remember(header, aborts);
            }
        }
        self.aborted = aborted;

        for (id, producer) in &mut self.producers {
            let goes_on = producers_before
                .get(id)
                .is_some_and(|before| before.open_from == producer.open_from && !before.is_hanging);
            producer.is_hanging = producer.open_from.is_some() && !goes_on;
        }
    }

    /// Returns the highest batch boundary up to `offset`. A follower's log can end only at such a
    /// boundary.
    pub(crate) fn batch_end(&self, offset: i64) -> i64 {
        let mut ends = self.batches.iter().map(|batch| batch.header.end_offset());
        ends.rfind(|end| *end <= offset).unwrap_or(self.start)
    }

    pub(crate) fn raise_start(&mut self, start: i64) {
        self.start = self.start.max(start);
        let below = self
            .batches
            .partition_point(|batch| batch.header.end_offset() <= start);

        self.removed.extend_from_slice(&self.batches[..below]);
        self.trimmed
            .extend(self.batches.drain(..below).map(|batch| batch.header));

        let first = self.segment_start(self.start);
        self.trimmed.retain(|header| header.base_offset >= first);
    }

    /// Like [`Self::raise_start`], for a deletion by retention or by applications rather than by
    /// truemirror.
    pub(crate) fn expire(&mut self, end: i64) {
        self.raise_start(end);
        self.expired_end = self.expired_end.max(end);
    }

    /// Runs one pass of the cleaner over the batches below `end`. Control records are removed one
    /// pass later than the records of their transaction.
    pub(crate) fn compact(&mut self, end: i64) {
        let end = end.min(self.last_stable());
        let count = self
            .batches
            .partition_point(|batch| batch.header.end_offset() <= end);
        if count > 0 {
            self.trimmed.clear();
        }

        let dirty: Vec<RawBatch> = self.batches.drain(..count).collect();
        let committed = dirty
            .iter()
            .filter(|batch| self.is_committed(&batch.header));
        let newest_by_key: BTreeMap<_, _> = committed
            .flat_map(records)
            .map(|record| (record.key, record.offset))
            .collect();

        let mut cleaned = Vec::new();
        let mut in_transaction = BTreeSet::new();
        for (index, batch) in dirty.iter().enumerate() {
            let header = batch.header;
            let producer_id = header.producer_id;
            let mut kept = records(batch);

            if header.has(BatchHeader::CONTROL) {
                if !in_transaction.remove(&producer_id) {
                    kept.clear();
                    let is_other = |(producer, offsets): &(ProducerId, Range<i64>)| {
                        (*producer, offsets.end) != (producer_id, header.base_offset)
                    };
                    self.aborted.retain(is_other);
                }
            } else {
                if header.has(BatchHeader::TRANSACTIONAL) {
                    in_transaction.insert(producer_id);
                }
                // Kafka's `Cleaner.shouldRetainRecord` keeps no record without a key.
                kept.retain(|record| {
                    record.key.is_some() && newest_by_key.get(&record.key) == Some(&record.offset)
                });
            }

            // The cleaner keeps the last batch of its range and of each producer, also without
            // records.
            let last_of_producer = self
                .producers
                .get(&producer_id)
                .and_then(|producer| producer.window.last());
            let is_last = index + 1 == count
                || last_of_producer.is_some_and(|last| last.base_offset == header.base_offset);
            if is_last || !kept.is_empty() {
                cleaned.push(with_records(&header, &kept));
            }
        }

        self.batches.splice(..0, cleaned);
    }
}

pub(crate) fn records(batch: &RawBatch) -> Vec<Record> {
    let records = Records::new(batch, usize::MAX).unwrap();
    records.map(Result::unwrap).collect()
}

fn with_records(header: &BatchHeader, records: &[Record]) -> RawBatch {
    let keeps_time = records.is_empty() || header.has(BatchHeader::LOG_APPEND_TIME);
    let options = BatchOptions {
        flags: header.attributes,
        partition_leader_epoch: header.partition_leader_epoch,
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
        last_offset_delta: Some(header.last_offset_delta),
        max_timestamp: keeps_time.then_some(header.max_timestamp),
        ..BatchOptions::plain(header.codec().unwrap())
    };
    only_batch(encode_batch(records, header.base_offset, &options).unwrap())
}

/// Sequence numbers wrap around to 0 after the largest one.
fn add_to_sequence(sequence: i32, count: i32) -> i32 {
    sequence.wrapping_add(count) & i32::MAX
}

pub(crate) fn only_batch(bytes: Bytes) -> RawBatch {
    let mut batches = Batches::new(bytes, usize::MAX);
    let batch = batches.next().unwrap().unwrap();
    assert!(batches.next().is_none());
    batch
}
