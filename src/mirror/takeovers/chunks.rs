//! Packs the source's batches into *chunks*, the bytes that followers fetch during a takeover.
//!
//! Followers accept a log that skips offsets. So the chunks contain the same committed records as
//! ordinary appends would, but need no fillers for the holes in between.

use std::collections::VecDeque;
use std::fmt;

use bytes::{Bytes, BytesMut};
use truemirror_domain::error_chain::chain;
use truemirror_domain::partition::Reading;
use truemirror_domain::records::aborted::Aborted;
use truemirror_domain::records::plan::{Action, PlanFailure, Seen, plan};
use truemirror_domain::types::{BatchHeader, Codec, ProducerEpoch, ProducerId, Sequence};
use truemirror_wire::batch::{ProducerStamp, RawBatch, rewrite_for_follower};
use truemirror_wire::encode::{BatchOptions, EncodeError, encode_raw_batch};
use truemirror_wire::fillers::{FILLER_TIME, has_fillers};
use truemirror_wire::recode::{Piece, RecodeError, RecodeLimits, recode};
use truemirror_wire::records::{Record, RecordsError, is_abort_marker};

use crate::response::Served;

/// The maximum range of offsets in a chunk. A follower appends a chunk to one segment, and a
/// segment's index stores relative offsets in 31 bits.
const CHUNK_OFFSETS: i64 = (1 << 31) - 2;

/// Why a batch of the source cannot go into a chunk.
#[derive(Debug)]
pub(super) enum ChunkError {
    UnreadableMarker(RecordsError),
    Plan(PlanFailure),
    SourceHasFillers,
    Recode(RecodeError),
    Encode(EncodeError),
    TooLarge { offset: i64, size: usize },
}

impl fmt::Display for ChunkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnreadableMarker(error) => write!(f, "{}", chain(error)),
            Self::Plan(failure) => write!(f, "{failure}"),
            Self::SourceHasFillers => {
                f.write_str("the source still has the fillers of another mirror")
            }
            Self::Recode(error) => write!(f, "{}", chain(error)),
            Self::Encode(error) => write!(f, "{}", chain(error)),
            Self::TooLarge { offset, size } => write!(
                f,
                "the batch at offset {offset} has {size} bytes, more than max.message.bytes of \
                 the destination topic allows"
            ),
        }
    }
}

/// The chunks of one partition, starting at the end of the destination's log.
#[derive(Debug)]
pub(super) struct Chunks {
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    limits: RecodeLimits,
    /// The size limit of a chunk. Only a chunk with a single batch may exceed it.
    chunk_bytes: usize,
    /// The next offset to read at the source. It is ahead of `sum.end_offset` if a hole follows the
    /// last batch.
    reading: Reading,
    /// The totals of all batches so far.
    sum: Served,
    max_timestamp: i64,
    open: Option<OpenChunk>,
    ready: VecDeque<(BytesMut, Served)>,
}

/// A chunk that can take more batches.
#[derive(Debug)]
struct OpenChunk {
    first_offset: i64,
    bytes: usize,
    slices: Vec<Bytes>,
}

impl Chunks {
    pub(super) fn new(
        reading: Reading,
        producer_id: ProducerId,
        producer_epoch: ProducerEpoch,
        limits: RecodeLimits,
        chunk_bytes: usize,
    ) -> Self {
        Self {
            producer_id,
            producer_epoch,
            limits,
            chunk_bytes,
            sum: Served::at(reading.offset, reading.epoch),
            reading,
            max_timestamp: FILLER_TIME,
            open: None,
            ready: VecDeque::new(),
        }
    }

    pub(super) fn reading(&self) -> &Reading {
        &self.reading
    }

    pub(super) fn sum(&self) -> Served {
        self.sum
    }

    /// Removes and returns the next complete chunk, with the totals of all batches up to its end.
    pub(super) fn pop(&mut self) -> Option<(BytesMut, Served)> {
        self.ready.pop_front()
    }

    /// Adds the batches of a Fetch response. After an error, the earlier batches are kept. Normal
    /// mirroring hits the same error after the takeover, and reports it.
    pub(super) fn take(
        &mut self,
        batches: &[RawBatch],
        aborted: Vec<(ProducerId, i64)>,
    ) -> Result<(), ChunkError> {
        let outcome = self.add_visible(batches, aborted);
        // Closing the chunk copies its bytes. An open chunk consists of slices of the response,
        // which would keep the whole response in memory.
        self.close();
        outcome
    }

    fn add_visible(
        &mut self,
        batches: &[RawBatch],
        aborted: Vec<(ProducerId, i64)>,
    ) -> Result<(), ChunkError> {
        let mut seen = Vec::with_capacity(batches.len());
        for batch in batches {
            let abort_marker = !aborted.is_empty()
                && is_abort_marker(batch, self.limits.decompressed_bytes)
                    .map_err(ChunkError::UnreadableMarker)?;
            seen.push(Seen {
                header: &batch.header,
                abort_marker,
            });
        }

        let (actions, failure) = plan(self.reading.offset, seen, Aborted::new(aborted));
        for action in actions {
            match action {
                Action::Fill { end_offset, epoch } => self.reading = Reading::at(end_offset, epoch),
                Action::Append { index } | Action::Recode { index } => {
                    if let Some(batch) = batches.get(index) {
                        self.add_from_reading(batch)?;
                    }
                }
            }
        }
        failure.map_or(Ok(()), |failure| Err(ChunkError::Plan(failure)))
    }

    /// Adds the records of the batch from the reading position on. The batch keeps its holes,
    /// because a follower, unlike a leader, takes a batch that lacks offsets.
    fn add_from_reading(&mut self, batch: &RawBatch) -> Result<(), ChunkError> {
        let header = &batch.header;
        if has_fillers(batch, self.reading.offset) {
            return Err(ChunkError::SourceHasFillers);
        }
        if header.base_offset >= self.reading.offset && !header.has(BatchHeader::LOG_APPEND_TIME) {
            return self.add(batch);
        }

        let pieces = recode(batch, self.reading.offset, self.limits);
        for piece in pieces.map_err(ChunkError::Recode)? {
            if let Piece::Batch(piece) = piece {
                self.add(&piece)?;
            }
        }
        self.reading = Reading::at(header.end_offset(), header.partition_leader_epoch);
        Ok(())
    }

    /// Skips a hole that an earlier fetch has confirmed.
    pub(super) fn skip_to(&mut self, after_hole: &Reading) {
        if after_hole.offset > self.reading.offset {
            self.reading = after_hole.clone();
        }
    }

    /// If a hole follows the last batch, adds a control record at the hole's last offset, so that
    /// the log reaches the end of the hole. A log can only end with a batch, and an empty batch
    /// will not do, because kafka-go misreads a log that ends with one.
    pub(super) fn end_hole(&mut self) -> Result<(), ChunkError> {
        if self.reading.offset <= self.sum.end_offset {
            return Ok(());
        }

        let options = BatchOptions {
            partition_leader_epoch: self.reading.epoch,
            flags: BatchHeader::TRANSACTIONAL | BatchHeader::CONTROL,
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            ..BatchOptions::plain(Codec::None)
        };
        let offset = self.reading.offset.saturating_sub(1);
        let abort = Record {
            offset,
            // Reuse the last batch's timestamp. With a later one, an offset lookup by timestamp
            // could return this control record.
            timestamp: self.max_timestamp,
            key: Some(Bytes::from_static(&[0; 4])),
            value: Some(Bytes::from_static(&[0; 6])),
            headers: Vec::new(),
        };

        let batch = encode_raw_batch(&[abort], offset, &options);
        self.add(&batch.map_err(ChunkError::Encode)?)?;
        self.close();
        Ok(())
    }

    fn add(&mut self, batch: &RawBatch) -> Result<(), ChunkError> {
        let header = &batch.header;
        let offset = header.base_offset;
        let end_offset = header.end_offset();
        let size = header.size_bytes;

        // A follower does not check the size limit, but fails on a batch that is larger than a
        // segment. So the limit is enforced here.
        if size > self.limits.batch_bytes {
            return Err(ChunkError::TooLarge { offset, size });
        }

        let is_full = |chunk: &OpenChunk| {
            chunk.bytes.saturating_add(size) > self.chunk_bytes
                || end_offset.saturating_sub(chunk.first_offset) > CHUNK_OFFSETS
        };
        if self.open.as_ref().is_some_and(is_full) {
            self.close();
        }

        let stamp = ProducerStamp {
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            base_sequence: Sequence::of_offset(offset),
        };
        let chunk = self.open.get_or_insert_with(|| OpenChunk {
            first_offset: offset,
            bytes: 0,
            slices: Vec::new(),
        });
        chunk.bytes = chunk.bytes.saturating_add(size);
        let records = if header.has(BatchHeader::CONTROL) {
            chunk.slices.push(batch.bytes.clone());
            0
        } else {
            chunk.slices.extend(rewrite_for_follower(batch, &stamp));
            u64::try_from(header.record_count).unwrap_or(0)
        };

        let sum = self.sum;
        let epoch = header.partition_leader_epoch;
        self.sum = Served {
            end_offset,
            epoch,
            records: sum.records.saturating_add(records),
            bytes: sum.bytes.saturating_add(u64::try_from(size).unwrap_or(0)),
            batches: sum.batches.saturating_add(u64::from(records > 0)),
        };
        self.reading = Reading::at(end_offset, epoch);
        self.max_timestamp = header.max_timestamp;
        Ok(())
    }

    fn close(&mut self) {
        if let Some(chunk) = self.open.take() {
            let mut bytes = BytesMut::with_capacity(chunk.bytes);
            for slice in &chunk.slices {
                bytes.extend_from_slice(slice);
            }
            self.ready.push_back((bytes, self.sum));
        }
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::types::LeaderEpoch;
    use truemirror_wire::batch::Batches;
    use truemirror_wire::records::{Record, Records};

    use super::*;

    const OURS: (ProducerId, ProducerEpoch) = (ProducerId(1 << 62), ProducerEpoch(3));
    const THEIRS: ProducerId = ProducerId(7);

    fn chunks(cursor: i64, chunk_bytes: usize) -> Chunks {
        let limits = RecodeLimits {
            decompressed_bytes: 1 << 20,
            batch_bytes: 1_000,
        };
        let reading = Reading::at(cursor, LeaderEpoch(1));
        Chunks::new(reading, OURS.0, OURS.1, limits, chunk_bytes)
    }

    /// Builds a batch of the source. Each record's timestamp equals its offset. With LogAppendTime,
    /// the batch has the broker's timestamp 99.
    fn batch(offsets: &[i64], flags: i16) -> RawBatch {
        let record = |offset: &i64| Record {
            offset: *offset,
            timestamp: *offset,
            // As the key of a control record: version 0, abort.
            key: Some(Bytes::from_static(&[0; 4])),
            value: Some(Bytes::from_static(&[0; 6])),
            headers: Vec::new(),
        };
        let options = BatchOptions {
            flags,
            partition_leader_epoch: LeaderEpoch(2),
            producer_id: THEIRS,
            max_timestamp: (flags & BatchHeader::LOG_APPEND_TIME != 0).then_some(99),
            ..BatchOptions::plain(Codec::None)
        };
        let records: Vec<_> = offsets.iter().map(record).collect();
        encode_raw_batch(&records, offsets[0], &options).unwrap()
    }

    /// Returns the batches of each chunk. Parsing them also verifies their checksums.
    fn served(chunks: &mut Chunks) -> Vec<Vec<RawBatch>> {
        let walk = |(bytes, sum): (BytesMut, Served)| {
            let batches = Batches::new(bytes.freeze(), usize::MAX).map(Result::unwrap);
            let batches: Vec<_> = batches.collect();
            assert_eq!(batches.last().unwrap().header.end_offset(), sum.end_offset);
            batches
        };
        std::iter::from_fn(|| chunks.pop()).map(walk).collect()
    }

    fn records(batch: &RawBatch) -> Vec<(i64, i64)> {
        let records = Records::new(batch, 1 << 20).unwrap().map(Result::unwrap);
        records.map(|one| (one.offset, one.timestamp)).collect()
    }

    #[test]
    fn followers_receive_the_committed_records_with_the_mirrors_producer_id() {
        let transactional = BatchHeader::TRANSACTIONAL;
        let source = [
            batch(&[8, 9, 12], 0),
            batch(&[20, 21], transactional),
            batch(&[22], transactional | BatchHeader::CONTROL),
            batch(&[30, 35], transactional),
            batch(&[40, 41], BatchHeader::LOG_APPEND_TIME),
        ];
        let mut chunks = chunks(10, 1 << 20);
        chunks.take(&source, vec![(THEIRS, 20)]).unwrap();
        let served = served(&mut chunks).concat();
        assert_eq!(
            served.iter().map(records).collect::<Vec<_>>(),
            [
                vec![(12, 12)],
                vec![(30, 30), (35, 35)],
                vec![(40, 99), (41, 99)]
            ]
        );
        assert_eq!(served[1].payload(), source[3].payload());
        for RawBatch { header, .. } in &served {
            assert_eq!((header.producer_id, header.producer_epoch), OURS);
            assert_eq!(i64::from(header.base_sequence), header.base_offset);
            assert_eq!(header.attributes, 0);
        }
        let sum = chunks.sum();
        assert_eq!((sum.end_offset, sum.epoch), (42, LeaderEpoch(2)));
        assert_eq!((sum.records, sum.batches), (5, 3));
    }

    #[test]
    fn batches_for_followers_are_split_into_chunks_that_fit_one_segment() {
        let size = batch(&[0], 0).header.size_bytes;
        for (offsets, chunk_bytes, lengths) in [
            (vec![1, 5, 9], size * 3, vec![3]),
            (vec![1, 5, 9], size * 2, vec![2, 1]),
            (vec![1, 5], 1, vec![1, 1]),
            (vec![1, CHUNK_OFFSETS], size * 3, vec![2]),
            (vec![1, CHUNK_OFFSETS + 1], size * 3, vec![1, 1]),
            (vec![1 << 40, (1 << 40) + 9], size * 3, vec![2]),
        ] {
            let source: Vec<_> = offsets.iter().map(|one| batch(&[*one], 0)).collect();
            let mut chunks = chunks(0, chunk_bytes);
            chunks.take(&source, Vec::new()).unwrap();
            let found: Vec<_> = served(&mut chunks).iter().map(Vec::len).collect();
            assert_eq!(found, lengths, "{offsets:?}");
        }
    }

    #[test]
    fn trailing_offsets_without_records_end_with_a_control_record() {
        let marker = BatchHeader::TRANSACTIONAL | BatchHeader::CONTROL;
        let mut chunks = chunks(0, 1 << 20);
        chunks
            .take(&[batch(&[5], 0), batch(&[900], marker)], Vec::new())
            .unwrap();
        assert_eq!((chunks.sum().end_offset, chunks.reading().offset), (6, 901));
        chunks.end_hole().unwrap();
        chunks.end_hole().unwrap();
        let served = served(&mut chunks).concat();
        assert_eq!(served.len(), 2);
        let header = served[1].header;
        assert_eq!((header.base_offset, header.end_offset()), (900, 901));
        assert_eq!((header.record_count, header.max_timestamp), (1, 5));
        assert!(is_abort_marker(&served[1], 100).unwrap());
        assert_eq!(chunks.sum().records, 1);
        assert_eq!(header.producer_id, OURS.0);
    }

    #[test]
    fn batches_before_an_oversized_batch_are_kept() {
        let large: Vec<i64> = (10..110).collect();
        let mut chunks = chunks(0, 1 << 20);
        let taken = chunks.take(&[batch(&[5], 0), batch(&large, 0)], Vec::new());
        assert!(taken.unwrap_err().to_string().contains("max.message.bytes"));
        assert_eq!(served(&mut chunks).concat().len(), 1);
    }
}
