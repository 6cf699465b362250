//! Builds the batches that fill the holes of a compacted source log. Each filler is a record
//! without a key, which the destination's log cleaner later removes. Fillers and real records can
//! share a batch. Such a batch may be written only after truemirror has stored, in its state topic,
//! that the log may contain fillers.

use std::ops::Range;

use bytes::Bytes;
use flate2::Compression;
use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::types::{BatchHeader, Codec, LeaderEpoch, ProducerEpoch, ProducerId};

use super::batch::{HEADER_BYTES, RawBatch, write_header};
use super::decompress::decompress;
use super::empties::is_empty;
use super::encode::{codec_bits, compress_gzip, put_varint};
use super::join::{put_records, varint_bytes};
use super::records::{Record, Records};

/// The maximum number of offsets in one batch.
const MAX_OFFSETS: usize = 200_000;

/// The maximum size of the source's records in one batch, before compression.
const MAX_RECORD_BYTES: usize = 512 * 1024;

/// The memory that [`fill`] needs for fillers and records, before and after compression.
pub const WORK_BYTES: usize = 12 * MAX_OFFSETS + 2 * MAX_RECORD_BYTES;

/// The timestamp of fillers, and of the placeholder records in `empties`. It is lower than that of
/// real records for two reasons. A broker looks up a timestamp only in the first segment that has a
/// later one, even below the log start offset, so newer placeholders could hide real records from a
/// lookup. And a broker rolls a segment by time only for a batch that is later than the segment's
/// first batch.
pub const FILLER_TIME: i64 = 0;

/// Compressed batches with fillers always use gzip. The log cleaner keeps the codec for the real
/// records that stay, and gzip is the only codec that every client can read.
const GZIP_LEVEL: Compression = Compression::new(2);

/// The bytes of a filler before its offset delta: no attributes, and a timestamp delta of 0.
const FILLER_HEAD: [u8; 2] = [0, 0];

/// The bytes of a filler after its offset delta: a null key, a null value, no headers.
const FILLER_TAIL: [u8; 3] = [1, 1, 0];

/// True for a filler. A compacted topic rejects such a record from a producer.
pub fn is_filler(record: &Record) -> bool {
    record.key.is_none() && record.value.is_none() && record.headers.is_empty()
}

/// True if this source batch was itself written by truemirror, and has a filler or an empty
/// placeholder record at or after `offset`. The header rules out nearly all batches, so records are
/// rarely decoded.
pub fn has_fillers(batch: &RawBatch, offset: i64) -> bool {
    let is_filler_or_empty = |record: Record| {
        record.offset >= offset
            && record.timestamp == FILLER_TIME
            && (is_filler(&record) || is_empty(&record))
    };

    batch.header.base_timestamp == FILLER_TIME
        && is_of_truemirror(batch.header.producer_id)
        && Records::new(batch, 2 * WORK_BYTES)
            .is_ok_and(|records| records.map_while(Result::ok).any(is_filler_or_empty))
}

/// A range of offsets of the source's log: a hole, or a batch of records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// `epoch` is the source's leader epoch at the end of the hole.
    Hole { end_offset: i64, epoch: LeaderEpoch },
    /// A batch without holes, whose records have their own timestamps (not LogAppendTime).
    Batch(RawBatch),
}

/// The first offset and the size limit of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FillOptions {
    pub first_offset: i64,
    pub batch_bytes: usize,
}

/// A batch with fillers and records.
#[derive(Clone, Debug)]
pub struct Filled {
    pub batch: RawBatch,
    pub fillers: u64,
    /// The number of the source's batches in it.
    pub batches: u32,
}

/// Encodes as many of the leading `parts` as fit into one batch. Returns `None` if the first part
/// is a batch that is better sent as it is, or if not even one filler fits.
///
/// kafka-go hangs forever at the end of a segment whose last batch is compressed and has lost its
/// last offsets to compaction, or is empty. So a compressed batch never has fillers after its
/// records. A hole at the end of `parts` is sent uncompressed together with the records before it,
/// or not at all.
pub fn fill(parts: &[Part], options: FillOptions) -> Option<Filled> {
    let fits = |filled: &Filled| filled.batch.header.size_bytes <= options.batch_bytes;
    // A compressed filler takes less than three bytes.
    let mut offsets = i64::try_from(MAX_OFFSETS.min(options.batch_bytes / 3)).ok()?;

    let parts = match parts {
        [Part::Batch(_), Part::Hole { end_offset, .. }] => {
            let is_short = end_offset.saturating_sub(options.first_offset) <= offsets;
            if !is_short {
                return None;
            }
            return encode(parts, options, *end_offset, Codec::None).filter(fits);
        }
        [front @ .., Part::Batch(_), Part::Hole { .. }] => front,
        parts => parts,
    };

    while offsets > 0 {
        let end_offset = options.first_offset.saturating_add(offsets);
        let filled = encode(parts, options, end_offset, Codec::Gzip)?;
        if fits(&filled) {
            return Some(filled);
        }
        offsets = i64::from(filled.batch.header.record_count / 2);
    }
    None
}

/// Encodes the parts below `end_offset`. `codec` is gzip or none.
fn encode(parts: &[Part], options: FillOptions, end_offset: i64, codec: Codec) -> Option<Filled> {
    let mut content = Content::empty(options.first_offset, codec);
    let mut up_to_last_record = None;
    let mut room_bytes = MAX_RECORD_BYTES.min(options.batch_bytes / 2);
    let mut plain = Vec::new();

    for part in parts {
        let next_offset = options
            .first_offset
            .checked_add(content.header.record_count.into())?;
        match *part {
            Part::Hole {
                end_offset: hole_end,
                epoch,
            } if next_offset < hole_end.min(end_offset) => {
                let end = hole_end.min(end_offset);
                let first_delta = i64::from(content.header.record_count);
                put_fillers(
                    &mut plain,
                    first_delta..end.checked_sub(options.first_offset)?,
                );

                content.fillers = content.fillers.saturating_add(end.abs_diff(next_offset));
                content.extend_to(end, FILLER_TIME, epoch)?;
            }
            Part::Batch(ref batch)
                if batch.header.base_offset == next_offset
                    && batch.header.end_offset() <= end_offset =>
            {
                let before = plain.len();
                if put_batch(&mut plain, batch, &content.header, room_bytes).is_none() {
                    plain.truncate(before);
                    break;
                }
                room_bytes = room_bytes.saturating_sub(plain.len().saturating_sub(before));

                let source = &batch.header;
                content.batches = content.batches.saturating_add(1);
                content.extend_to(
                    source.end_offset(),
                    source.max_timestamp,
                    source.partition_leader_epoch,
                )?;
                up_to_last_record = Some((content, plain.len()));
            }
            Part::Hole { .. } | Part::Batch(_) => break,
        }
    }

    // A compressed batch must not have fillers after its records: see `fill`.
    if codec != Codec::None
        && let Some((shorter, plain_bytes)) = up_to_last_record
    {
        content = shorter;
        plain.truncate(plain_bytes);
    }
    // Without a filler, a single batch is better sent as it is.
    if content.fillers == 0 && content.batches < 2 {
        return None;
    }

    let payload = match codec {
        Codec::None => plain,
        _ => compress_gzip(&plain, GZIP_LEVEL).ok()?,
    };
    content.into_batch(&payload)
}

/// What a batch with fillers has so far.
#[derive(Clone, Copy)]
struct Content {
    header: BatchHeader,
    fillers: u64,
    /// The number of the source's batches.
    batches: u32,
}

impl Content {
    fn empty(base_offset: i64, codec: Codec) -> Self {
        let header = BatchHeader {
            base_offset,
            partition_leader_epoch: LeaderEpoch::NONE,
            attributes: codec_bits(codec),
            last_offset_delta: 0,
            base_timestamp: FILLER_TIME,
            max_timestamp: -1,
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch(-1),
            base_sequence: -1,
            record_count: 0,
            size_bytes: 0,
        };
        Self {
            header,
            fillers: 0,
            batches: 0,
        }
    }

    /// Extends the header over one more part. `None` if the header cannot count so many records.
    fn extend_to(&mut self, end_offset: i64, timestamp: i64, epoch: LeaderEpoch) -> Option<()> {
        let header = &mut self.header;
        header.record_count = i32::try_from(end_offset.checked_sub(header.base_offset)?).ok()?;
        header.max_timestamp = header.max_timestamp.max(timestamp);
        // The batch gets the leader epoch of its last part, which the next Fetch from the source
        // sends as `last_fetched_epoch`.
        header.partition_leader_epoch = epoch;
        Some(())
    }

    fn into_batch(self, payload: &[u8]) -> Option<Filled> {
        let header = BatchHeader {
            last_offset_delta: self.header.record_count.checked_sub(1)?,
            size_bytes: payload.len().saturating_add(HEADER_BYTES),
            ..self.header
        };

        let head = write_header(&header, payload);
        let bytes = Bytes::from([head.as_ref(), payload].concat());
        Some(Filled {
            batch: RawBatch { header, bytes },
            fillers: self.fillers,
            batches: self.batches,
        })
    }
}

fn put_fillers(out: &mut Vec<u8>, offset_deltas: Range<i64>) {
    for delta in offset_deltas {
        let length = FILLER_HEAD.len() + varint_bytes(delta) + FILLER_TAIL.len();
        put_varint(out, i64::try_from(length).unwrap_or(0));
        out.extend_from_slice(&FILLER_HEAD);
        put_varint(out, delta);
        out.extend_from_slice(&FILLER_TAIL);
    }
}

/// Appends the records of `batch` to `out`. Returns `None` if they need more than `room_bytes`, or
/// cannot be read. The batch is then sent on its own, for the destination broker to validate.
fn put_batch(
    out: &mut Vec<u8>,
    batch: &RawBatch,
    filled: &BatchHeader,
    room_bytes: usize,
) -> Option<()> {
    let header = &batch.header;
    if !header.is_joinable() || header.size_bytes > room_bytes {
        return None;
    }
    let records = decompress(batch.payload(), header.codec().ok()?, room_bytes).ok()?;
    put_records(out, &records, batch, filled)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::Batches;
    use crate::encode::{BatchOptions, encode_raw_batch};
    use crate::records::Header;

    const OPTIONS: FillOptions = FillOptions {
        first_offset: 100,

        batch_bytes: 1 << 20,
    };

    fn record(offset: i64) -> Record {
        Record {
            offset,
            timestamp: 1_700_000_000_000 + offset,
            key: Some(Bytes::from(format!("key {offset}"))),
            value: (offset % 2 == 0).then(|| Bytes::from_static(b"value")),
            headers: vec![Header {
                key: Bytes::from_static(b"h"),
                value: None,
            }],
        }
    }

    fn batch(offsets: Range<i64>, codec: Codec) -> RawBatch {
        let records: Vec<_> = offsets.clone().map(record).collect();
        let options = BatchOptions {
            partition_leader_epoch: LeaderEpoch(3),
            ..BatchOptions::plain(codec)
        };
        encode_raw_batch(&records, offsets.start, &options).unwrap()
    }

    fn hole(end_offset: i64) -> Part {
        Part::Hole {
            end_offset,
            epoch: LeaderEpoch(4),
        }
    }

    /// The records as a reader of the bytes finds them.
    fn read(filled: &Filled) -> Vec<Record> {
        let mut batches = Batches::new(filled.batch.bytes.clone(), usize::MAX);
        let batch = batches.next().unwrap().unwrap();
        assert_eq!(batch.header, filled.batch.header);
        let records = Records::new(&batch, usize::MAX).unwrap();
        records.map(Result::unwrap).collect()
    }

    #[test]
    fn real_records_keep_their_offsets_in_a_batch_with_placeholder_records() {
        let one = batch(200..203, Codec::Gzip);
        let other = batch(9_000..9_001, Codec::None);
        let parts = [
            hole(200),
            Part::Batch(one.clone()),
            hole(9_000),
            Part::Batch(other.clone()),
        ];
        let filled = fill(&parts, OPTIONS).unwrap();
        let records = read(&filled);
        assert!(records.iter().map(|one| one.offset).eq(100..9_001));
        let (fillers, real): (Vec<_>, Vec<_>) = records.into_iter().partition(is_filler);
        assert_eq!(real, [200, 201, 202, 9_000].map(record));
        assert!(fillers.iter().all(|one| one.timestamp == 0));
        assert_eq!((filled.fillers, filled.batches), (8_897, 2));
        let header = filled.batch.header;
        assert_eq!(header.max_timestamp, record(9_000).timestamp);
        assert_eq!(header.partition_leader_epoch, LeaderEpoch(3));
    }

    #[test]
    fn only_an_uncompressed_batch_has_placeholder_records_after_its_real_records() {
        let [first, second] = [200..201, 300..301].map(|offsets| batch(offsets, Codec::Lz4));
        let parts = [
            hole(200),
            Part::Batch(first.clone()),
            hole(300),
            Part::Batch(second.clone()),
            hole(400),
        ];

        for (skipped, first_offset, wanted) in [
            (0, 100, (201, Codec::Gzip, 1)),
            (2, 201, (300, Codec::Gzip, 0)),
            (3, 300, (400, Codec::None, 1)),
        ] {
            let options = FillOptions {
                first_offset,
                ..OPTIONS
            };
            let filled = fill(&parts[skipped..], options).unwrap();
            let header = filled.batch.header;
            let found = (header.end_offset(), header.codec().unwrap(), filled.batches);
            assert_eq!(found, wanted, "from {first_offset}");
            let offsets = read(&filled).into_iter().map(|one| one.offset);
            assert!(offsets.eq(first_offset..wanted.0));
        }
    }

    #[test]
    fn a_batch_of_placeholder_records_respects_the_offset_and_size_limits() {
        let one = batch(200..210, Codec::Lz4);
        let parts = [hole(200), Part::Batch(one.clone()), hole(i64::MAX)];
        let long = fill(&[hole(i64::MAX)], OPTIONS).unwrap();
        assert_eq!(long.batch.header.end_offset(), 200_100);
        for batch_bytes in [100, 1_000, 50_000] {
            let options = FillOptions {
                batch_bytes,
                ..OPTIONS
            };
            let filled = fill(&parts, options).unwrap();
            assert!(filled.batch.bytes.len() <= batch_bytes);
            assert!(!read(&filled).is_empty());
        }
    }

    #[test]
    fn a_single_batch_without_missing_offsets_is_not_encoded_again() {
        let one = batch(100..110, Codec::None);
        assert!(fill(&[Part::Batch(one.clone())], OPTIONS).is_none());
    }

    #[test]
    fn missing_offsets_after_a_batch_are_filled_together_with_it_only_if_all_of_them_fit() {
        for (end_offset, is_filled) in [(100_000, true), (150_000, false), (i64::MAX, false)] {
            let parts = [Part::Batch(batch(100..110, Codec::None)), hole(end_offset)];
            assert_eq!(fill(&parts, OPTIONS).is_some(), is_filled, "{end_offset}");
        }
    }
}
