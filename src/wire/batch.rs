//! Iterates over Kafka record batches (format 2) by their 61-byte headers, and rewrites a header so
//! that the batch can be sent in a Produce request or served to a follower. The records are neither
//! parsed (see [`super::records`]) nor copied.
//!
//! The layout follows Kafka's `DefaultRecordBatch`. The CRC is a CRC-32C of everything from the
//! attributes to the end, so it does not cover the base offset, length, leader epoch and magic.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use thiserror::Error;
use truemirror_domain::types::{BatchHeader, LeaderEpoch, ProducerEpoch, ProducerId, Sequence};

use super::crc::with_new_head;

/// Bytes of a batch before its first record.
pub const HEADER_BYTES: usize = 61;
/// The record format this program reads and writes.
pub const MAGIC: i8 = 2;

/// Base offset and length: the bytes that the length field does not count.
const LENGTH_PREFIX_BYTES: usize = 12;
/// Bytes up to and including the magic, which sits at the same place in all formats.
const BYTES_TO_MAGIC: usize = 17;
/// First byte under the CRC.
const CRC_START: usize = 21;
/// A message of format 0 counts at least this many bytes (`LegacyRecord.RECORD_OVERHEAD_V0`).
const SMALLEST_LEGACY_LENGTH: usize = 14;
/// Length, attributes, two deltas, key length, value length and header count take one byte each at
/// least.
pub(super) const SMALLEST_RECORD_BYTES: usize = 7;

/// One complete batch as its log holds it. Cheap to clone; shares the frame's memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawBatch {
    /// The parsed header.
    pub header: BatchHeader,
    /// The whole batch, header included, as a slice of the buffer it was read from.
    pub bytes: Bytes,
}

impl RawBatch {
    /// The records after the header, compressed as [`BatchHeader::codec`] says.
    pub fn payload(&self) -> Bytes {
        self.bytes.slice(HEADER_BYTES.min(self.bytes.len())..)
    }

    /// The CRC-32C in the header, which `Batches` has already verified.
    pub fn crc(&self) -> u32 {
        self.bytes
            .get(BYTES_TO_MAGIC..)
            .and_then(|mut field| field.try_get_u32().ok())
            .unwrap_or(0)
    }
}

/// Why a batch cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum BatchErrorKind {
    /// The length field is negative or smaller than a header.
    #[error("impossible batch length {length}")]
    Length {
        /// The length field, which counts the bytes after it.
        length: i32,
    },
    /// A message set of format 0 or 1 (before Kafka 0.11), which this program does not convert.
    #[error("record format {magic} not supported")]
    LegacyFormat {
        /// 0 or 1.
        magic: i8,
    },
    /// A format that is not known: newer than 2, or damaged bytes.
    #[error("unknown record format {magic}")]
    UnknownFormat {
        /// The magic byte.
        magic: i8,
    },
    /// The batch is larger than the caller's limit.
    #[error("batch of {size_bytes} bytes is larger than the limit of {limit_bytes} bytes")]
    TooLarge {
        /// Bytes of the whole batch.
        size_bytes: usize,
        /// The limit given to `Batches`.
        limit_bytes: usize,
    },
    /// The bytes are corrupt. Fetching them again may help.
    #[error("CRC mismatch: the header says {stored:#010x}, the bytes give {computed:#010x}")]
    Crc {
        /// From the header.
        stored: u32,
        /// Computed from the bytes.
        computed: u32,
    },
    /// The offsets are negative, or so large that the batch would end beyond the largest offset.
    #[error("impossible offsets: base offset {base_offset}, last offset delta {last_offset_delta}")]
    Offsets {
        /// From the header.
        base_offset: i64,
        /// From the header.
        last_offset_delta: i32,
    },
    /// Negative, more than the batch has offsets, or more than its bytes could hold.
    #[error(
        "impossible record count {record_count} for last offset delta {last_offset_delta} and \
         {payload_bytes} bytes"
    )]
    RecordCount {
        /// From the header.
        record_count: i32,
        /// From the header.
        last_offset_delta: i32,
        /// The number of bytes after the header.
        payload_bytes: usize,
    },
}

/// An invalid batch and its position.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("batch at offset {base_offset} (byte {position}): {fault}")]
pub struct BatchError {
    /// The base offset in the header. It is unreliable after a CRC error.
    pub base_offset: i64,
    /// First byte of the batch in the buffer.
    pub position: usize,
    /// What is wrong with the batch.
    pub fault: BatchErrorKind,
}

/// The last batch of a buffer is incomplete. This is normal, because the broker truncates the
/// response at the fetch size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CutOff {
    /// The number of its bytes that are in the buffer.
    pub available_bytes: usize,
    /// Its total size, at most the limit of `Batches`; `None` if even its length field is
    /// incomplete. If it is also the first batch of the response, the fetch size must grow to this.
    pub wanted_bytes: Option<usize>,
}

/// Iterates over the batches of one buffer.
///
/// Valid batches are yielded up to the first invalid one, whose error is the last item. A truncated
/// batch ends the iteration without an error, and is reported by [`Batches::cut_off`].
#[derive(Clone, Debug)]
pub struct Batches {
    rest: Bytes,
    position: usize,
    limit_bytes: usize,
    cut_off: Option<CutOff>,
}

impl Batches {
    /// Iterates over `buffer`. A batch larger than `limit_bytes`, including its header, is an error
    /// even if it is truncated.
    pub fn new(buffer: Bytes, limit_bytes: usize) -> Self {
        Self {
            rest: buffer,
            position: 0,
            limit_bytes,
            cut_off: None,
        }
    }

    /// After the iteration: the incomplete last batch, if any. `None` after an error.
    pub fn cut_off(&self) -> Option<CutOff> {
        self.cut_off
    }

    fn stop_at_truncated_batch(&mut self, wanted_bytes: Option<usize>) {
        self.cut_off = Some(CutOff {
            available_bytes: self.rest.len(),
            wanted_bytes,
        });
        self.rest.clear();
    }

    /// The size of the next batch. If the buffer has only part of it, ends the iteration and
    /// returns `None`.
    fn complete_size(&mut self) -> Result<Option<usize>, BatchErrorKind> {
        let mut front: &[u8] = &self.rest;
        let (Ok(_base_offset), Ok(length)) = (front.try_get_i64(), front.try_get_i32()) else {
            self.stop_at_truncated_batch(None);
            return Ok(None);
        };

        let bytes_after_length =
            usize::try_from(length).map_err(|_| BatchErrorKind::Length { length })?;
        if bytes_after_length < SMALLEST_LEGACY_LENGTH {
            return Err(BatchErrorKind::Length { length });
        }

        // The magic comes before any other check: what the rest means depends on it.
        if let (Ok(_leader_epoch), Ok(magic)) = (front.try_get_i32(), front.try_get_i8()) {
            match magic {
                MAGIC => {}
                0 | 1 => return Err(BatchErrorKind::LegacyFormat { magic }),
                _ => return Err(BatchErrorKind::UnknownFormat { magic }),
            }
            if bytes_after_length < HEADER_BYTES - LENGTH_PREFIX_BYTES {
                return Err(BatchErrorKind::Length { length });
            }
        }

        let size_bytes = bytes_after_length.saturating_add(LENGTH_PREFIX_BYTES);
        if size_bytes > self.limit_bytes {
            return Err(BatchErrorKind::TooLarge {
                size_bytes,
                limit_bytes: self.limit_bytes,
            });
        }
        if self.rest.len() < size_bytes {
            self.stop_at_truncated_batch(Some(size_bytes));
            return Ok(None);
        }

        Ok(Some(size_bytes))
    }

    fn read_next(&mut self) -> Result<Option<RawBatch>, BatchErrorKind> {
        let Some(size_bytes) = self.complete_size()? else {
            return Ok(None);
        };
        let Some((header, stored)) = parse_header(&self.rest, size_bytes) else {
            // Not reachable: a complete batch is never shorter than its header.
            return Err(BatchErrorKind::Length { length: 0 });
        };

        let covered = self.rest.get(CRC_START..size_bytes).unwrap_or_default();
        let computed = crc32c::crc32c(covered);
        if computed != stored {
            return Err(BatchErrorKind::Crc { stored, computed });
        }
        check_header(&header)?;

        let bytes = self.rest.split_to(size_bytes);
        self.position = self.position.saturating_add(size_bytes);
        Ok(Some(RawBatch { header, bytes }))
    }
}

impl Iterator for Batches {
    type Item = Result<RawBatch, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        match self.read_next() {
            Ok(batch) => batch.map(Ok),
            Err(fault) => {
                let base_offset = self.rest.try_get_i64().unwrap_or(-1);
                self.rest.clear();
                Some(Err(BatchError {
                    base_offset,
                    position: self.position,
                    fault,
                }))
            }
        }
    }
}

impl std::iter::FusedIterator for Batches {}

/// Reads the header at the start of `bytes`, and its CRC.
fn parse_header(mut bytes: &[u8], size_bytes: usize) -> Option<(BatchHeader, u32)> {
    let buf = &mut bytes;
    let base_offset = buf.try_get_i64().ok()?;
    let _length = buf.try_get_i32().ok()?;
    let partition_leader_epoch = LeaderEpoch(buf.try_get_i32().ok()?);
    let _magic = buf.try_get_i8().ok()?;
    let crc = buf.try_get_u32().ok()?;

    let header = BatchHeader {
        base_offset,
        partition_leader_epoch,
        attributes: buf.try_get_i16().ok()?,
        last_offset_delta: buf.try_get_i32().ok()?,
        base_timestamp: buf.try_get_i64().ok()?,
        max_timestamp: buf.try_get_i64().ok()?,
        producer_id: ProducerId(buf.try_get_i64().ok()?),
        producer_epoch: ProducerEpoch(buf.try_get_i16().ok()?),
        base_sequence: buf.try_get_i32().ok()?,
        record_count: buf.try_get_i32().ok()?,
        size_bytes,
    };
    Some((header, crc))
}

/// Checks the fields that must be right in any batch, whatever its records are.
fn check_header(header: &BatchHeader) -> Result<(), BatchErrorKind> {
    let BatchHeader {
        base_offset,
        last_offset_delta,
        record_count,
        ..
    } = *header;

    // The end offset, one past the last, must not overflow either.
    let end = base_offset
        .checked_add(i64::from(last_offset_delta))
        .and_then(|last| last.checked_add(1));
    if base_offset < 0 || last_offset_delta < 0 || end.is_none() {
        return Err(BatchErrorKind::Offsets {
            base_offset,
            last_offset_delta,
        });
    }

    let payload_bytes = header.size_bytes.saturating_sub(HEADER_BYTES);
    let impossible = BatchErrorKind::RecordCount {
        record_count,
        last_offset_delta,
        payload_bytes,
    };
    let Ok(count) = usize::try_from(record_count) else {
        return Err(impossible);
    };

    // Compaction leaves a bare header (count 0) of a batch whose producer the broker must remember.
    let too_many_for_offsets = i64::from(record_count) > i64::from(last_offset_delta) + 1;
    let uncompressed = header.codec_number() == 0;
    let too_many_for_bytes =
        uncompressed && count.saturating_mul(SMALLEST_RECORD_BYTES) > payload_bytes;
    if too_many_for_offsets || too_many_for_bytes {
        return Err(impossible);
    }
    Ok(())
}

/// The producer fields for the new header of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerStamp {
    /// The producer id to write.
    pub producer_id: ProducerId,
    /// Its epoch.
    pub producer_epoch: ProducerEpoch,
    /// Sequence of the batch's first record.
    pub base_sequence: Sequence,
}

/// Returns the batch with a new header, ready for Produce. The payload is neither copied nor read:
/// its part of the checksum is derived from the batch's own CRC, which `Batches` has verified.
///
/// Base offset and leader epoch are 0 and -1, as producers send them; with another base offset, the
/// broker would recompress. Of the attributes only the codec stays, because the destination gets a
/// data batch that is neither transactional nor control. Record times are base timestamp plus
/// delta, even if the base was a delete horizon (KIP-534). A LogAppendTime batch must be encoded
/// again instead, because its deltas do not have the times of its records.
pub fn rewrite_header(batch: &RawBatch, stamp: &ProducerStamp) -> [Bytes; 2] {
    with_header(batch, 0, stamp)
}

/// Like [`rewrite_header`], but keeps the base offset, because a follower takes the offsets from
/// the batch. The leader epoch is filled in later, by the code that serves the batch as its leader.
pub fn rewrite_for_follower(batch: &RawBatch, stamp: &ProducerStamp) -> [Bytes; 2] {
    with_header(batch, batch.header.base_offset, stamp)
}

fn with_header(batch: &RawBatch, base_offset: i64, stamp: &ProducerStamp) -> [Bytes; 2] {
    let payload = batch.payload();
    let header = BatchHeader {
        base_offset,
        partition_leader_epoch: LeaderEpoch::NONE,
        attributes: batch.header.codec_number(),
        producer_id: stamp.producer_id,
        producer_epoch: stamp.producer_epoch,
        base_sequence: stamp.base_sequence.0,
        ..batch.header
    };

    let covered = covered_fields(&header);
    let old_covered = batch.bytes.get(CRC_START..HEADER_BYTES).unwrap_or_default();
    let crc = with_new_head(batch.crc(), old_covered, &covered, payload.len());
    [assemble(&header, &covered, crc, payload.len()), payload]
}

/// The 61-byte header for `payload`, with length and CRC; `header.size_bytes` is not used.
pub(super) fn write_header(header: &BatchHeader, payload: &[u8]) -> Bytes {
    let covered = covered_fields(header);
    let crc = crc32c::crc32c_append(crc32c::crc32c(&covered), payload);
    assemble(header, &covered, crc, payload.len())
}

/// The fields of a header that its CRC covers.
fn covered_fields(header: &BatchHeader) -> BytesMut {
    let mut covered = BytesMut::with_capacity(HEADER_BYTES - CRC_START);
    covered.put_i16(header.attributes);
    covered.put_i32(header.last_offset_delta);
    covered.put_i64(header.base_timestamp);
    covered.put_i64(header.max_timestamp);
    covered.put_i64(header.producer_id.0);
    covered.put_i16(header.producer_epoch.0);
    covered.put_i32(header.base_sequence);
    covered.put_i32(header.record_count);
    covered
}

fn assemble(header: &BatchHeader, covered: &[u8], crc: u32, payload_bytes: usize) -> Bytes {
    let bytes_after_length = payload_bytes.saturating_add(HEADER_BYTES - LENGTH_PREFIX_BYTES);
    let mut bytes = BytesMut::with_capacity(HEADER_BYTES);
    bytes.put_i64(header.base_offset);
    // A payload that was read from a batch always fits, and `encode_batch` rejects a larger one.
    bytes.put_i32(i32::try_from(bytes_after_length).unwrap_or(i32::MAX));
    bytes.put_i32(header.partition_leader_epoch.0);
    bytes.put_i8(MAGIC);
    bytes.put_u32(crc);
    bytes.put_slice(covered);
    bytes.freeze()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use truemirror_domain::types::Codec;

    use super::*;
    use crate::encode::{BatchOptions, encode_batch};
    use crate::records::Records;
    use crate::records::tests::{fixture, same_records, some_records};

    const LIMIT: usize = 1 << 20;

    fn walk(bytes: Bytes) -> (Vec<RawBatch>, Option<BatchError>, Option<CutOff>) {
        let mut batches = Batches::new(bytes, LIMIT);
        let mut good = Vec::new();
        let mut bad = None;
        for item in batches.by_ref() {
            assert!(bad.is_none(), "an error is the last item");
            match item {
                Ok(batch) => good.push(batch),
                Err(error) => bad = Some(error),
            }
        }
        (good, bad, batches.cut_off())
    }

    fn plain(base_offset: i64) -> Bytes {
        encode_batch(
            &some_records(base_offset, 3),
            base_offset,
            &BatchOptions::plain(Codec::None),
        )
        .unwrap()
    }

    /// Replaces bytes, then recomputes the CRC.
    fn patched(batch: &Bytes, at: usize, with: &[u8]) -> Bytes {
        let mut bytes = batch.to_vec();
        bytes[at..at + with.len()].copy_from_slice(with);
        let crc = crc32c::crc32c(&bytes[CRC_START..]);
        bytes[BYTES_TO_MAGIC..CRC_START].copy_from_slice(&crc.to_be_bytes());
        bytes.into()
    }

    #[test]
    fn fixtures_with_valid_batch_headers_are_accepted() {
        // name, base offset, end offset, record count, attributes
        for (name, base, end, count, attributes) in [
            ("F01_gap_inside_batch", 0, 4, 2, 0x00),
            ("F02_empty_batch", 10, 15, 0, 0x00),
            ("F03_control_abort", 20, 21, 1, 0x30),
            ("F04_control_commit", 21, 22, 1, 0x30),
            ("F06_dup_headers", 40, 41, 1, 0x00),
            ("F07_null_vs_empty_header", 50, 53, 3, 0x00),
            ("F08_ts_delta_over_i32", 60, 62, 2, 0x00),
            ("F09_log_append_time", 70, 72, 2, 0x08),
            ("F13_num_headers_huge", 110, 111, 1, 0x00),
            ("F18_codec_unknown_7", 150, 151, 1, 0x07),
            ("F19_gzip_two_members", 160, 162, 2, 0x01),
            ("F20_snappy_xerial_two_blocks", 170, 172, 2, 0x02),
        ] {
            let bytes = fixture(name);
            let (good, bad, cut) = walk(bytes.clone());
            assert_eq!((bad, cut), (None, None), "{name}");
            assert_eq!(good.len(), 1, "{name}");
            let header = good[0].header;
            assert_eq!(
                (
                    header.base_offset,
                    header.end_offset(),
                    header.record_count,
                    header.attributes
                ),
                (base, end, count, attributes),
                "{name}"
            );
            assert_eq!(header.size_bytes, bytes.len(), "{name}");
            assert_eq!(good[0].bytes, bytes, "{name}");
            assert_eq!(good[0].crc().to_be_bytes(), bytes[17..21], "{name}");
        }
    }

    #[test]
    fn fixtures_with_invalid_batch_headers_are_rejected() {
        let count = |record_count, payload_bytes| BatchErrorKind::RecordCount {
            record_count,
            last_offset_delta: 0,
            payload_bytes,
        };
        for (name, base_offset, fault) in [
            (
                "F11_bad_crc",
                90,
                BatchErrorKind::Crc {
                    stored: 0xe99b_8dd9,
                    computed: 0xe99b_8dd8,
                },
            ),
            ("F12_count_i32max", 100, count(i32::MAX, 1)),
            ("F14_negative_count", 120, count(-2, 0)),
            (
                "F15_negative_batch_len",
                130,
                BatchErrorKind::Length { length: -1 },
            ),
            ("F16_magic3", 80, BatchErrorKind::UnknownFormat { magic: 3 }),
        ] {
            // A valid batch before the invalid one is still yielded, but nothing after it.
            let front = plain(5);
            let position = front.len();
            let (good, bad, cut) = walk([front, fixture(name), plain(1000)].concat().into());
            assert_eq!(good.len(), 1, "{name}");
            assert_eq!(
                bad,
                Some(BatchError {
                    base_offset,
                    position,
                    fault
                }),
                "{name}"
            );
            assert_eq!(cut, None, "{name}");
        }
    }

    #[test]
    fn a_truncated_last_batch_is_not_an_error() {
        let bytes = fixture("F17_partial_trailing");
        let (good, bad, cut) = walk(bytes.clone());
        assert_eq!((good.len(), bad), (1, None));
        assert_eq!(good[0].header.end_offset(), 141);
        let available_bytes = bytes.len() - good[0].bytes.len();
        assert_eq!(
            cut,
            Some(CutOff {
                available_bytes,
                wanted_bytes: Some(0x7c + 12)
            })
        );
    }

    #[test]
    fn message_formats_0_and_1_are_reported_as_unsupported() {
        // offset 7, size 20 (smaller than a header of format 2), CRC, magic
        for magic in [0_i8, 1] {
            let mut bytes = BytesMut::new();
            bytes.put_i64(7);
            bytes.put_i32(20);
            bytes.put_i32(0);
            bytes.put_i8(magic);
            bytes.put_bytes(0, 15);
            let (good, bad, _) = walk([bytes.freeze(), plain(8)].concat().into());
            assert!(good.is_empty());
            let error = bad.unwrap();
            assert_eq!(error.fault, BatchErrorKind::LegacyFormat { magic });
            assert_eq!(error.base_offset, 7);
            assert!(
                error
                    .to_string()
                    .contains(&format!("record format {magic} not supported"))
            );
        }
    }

    #[test]
    fn impossible_header_values_are_rejected_even_with_a_valid_crc() {
        let batch = plain(5);
        let offsets = |base_offset, last_offset_delta| BatchErrorKind::Offsets {
            base_offset,
            last_offset_delta,
        };
        let payload_bytes = batch.len() - HEADER_BYTES;
        let count = |record_count, last_offset_delta| BatchErrorKind::RecordCount {
            record_count,
            last_offset_delta,
            payload_bytes,
        };
        let many = patched(&batch, 23, &99_999_i32.to_be_bytes());
        for (bytes, error) in [
            (patched(&batch, 0, &(-1_i64).to_be_bytes()), offsets(-1, 2)),
            (
                patched(&batch, 0, &(i64::MAX - 2).to_be_bytes()),
                offsets(i64::MAX - 2, 2),
            ),
            (patched(&batch, 23, &(-1_i32).to_be_bytes()), offsets(5, -1)),
            (patched(&batch, 57, &4_i32.to_be_bytes()), count(4, 2)),
            (
                patched(&many, 57, &100_000_i32.to_be_bytes()),
                count(100_000, 99_999),
            ),
            (
                patched(&batch, 8, &48_i32.to_be_bytes()),
                BatchErrorKind::Length { length: 48 },
            ),
            (
                patched(&batch, 8, &13_i32.to_be_bytes()),
                BatchErrorKind::Length { length: 13 },
            ),
        ] {
            assert_eq!(walk(bytes).1.unwrap().fault, error);
        }
        let size_bytes = batch.len();
        let mut small = Batches::new(batch.slice(..30), size_bytes - 1);
        assert_eq!(
            small.next().unwrap().unwrap_err().fault,
            BatchErrorKind::TooLarge {
                size_bytes,
                limit_bytes: size_bytes - 1
            }
        );
        assert_eq!(small.next(), None);
    }

    #[test]
    fn rewriting_a_header_with_a_delete_horizon_keeps_the_record_timestamps() {
        let records = some_records(100, 4);
        let options = BatchOptions {
            flags: BatchHeader::DELETE_HORIZON | BatchHeader::TRANSACTIONAL,
            base_timestamp: Some(9_999_999),
            ..BatchOptions::plain(Codec::Lz4)
        };
        let batch = walk(encode_batch(&records, 100, &options).unwrap())
            .0
            .remove(0);
        let stamp = ProducerStamp {
            producer_id: ProducerId(7),
            producer_epoch: ProducerEpoch(3),
            base_sequence: Sequence(11),
        };
        let rewritten = walk(rewrite_header(&batch, &stamp).concat().into())
            .0
            .remove(0);
        assert_eq!(rewritten.header.attributes, 3);
        let times = |batch| {
            Records::new(batch, LIMIT)
                .unwrap()
                .map(|r| r.unwrap().timestamp)
                .collect::<Vec<_>>()
        };
        assert_eq!(
            times(&rewritten),
            records.iter().map(|r| r.timestamp).collect::<Vec<_>>()
        );
    }

    proptest! {
        #[test]
        fn a_buffer_truncated_anywhere_yields_its_complete_batches(counts in prop::collection::vec(0_usize..5, 1..6), cut in 0.0..1.0_f64) {
            let mut all = Vec::new();
            let mut ends = Vec::new();
            let mut offset = 0;
            for count in counts {
                let options = BatchOptions { last_offset_delta: Some(9), ..BatchOptions::plain(Codec::None) };
                all.extend_from_slice(&encode_batch(&some_records(offset, count), offset, &options).unwrap());
                ends.push(all.len());
                offset += 10;
            }
            let cut = (0..=all.len()).rev().find(|n| f64::from(u32::try_from(*n).unwrap()) <= cut * f64::from(u32::try_from(all.len()).unwrap())).unwrap();
            let (good, bad, cut_off) = walk(Bytes::copy_from_slice(&all[..cut]));
            prop_assert_eq!(bad, None);
            let whole: Vec<_> = ends.iter().filter(|end| **end <= cut).collect();
            prop_assert_eq!(good.len(), whole.len());
            let done = whole.last().map_or(0, |end| **end);
            let expected = (done < cut).then(|| CutOff {
                available_bytes: cut - done,
                wanted_bytes: (cut - done >= 12).then(|| ends[whole.len()] - done),
            });
            prop_assert_eq!(cut_off, expected);
        }

        #[test]
        fn rewriting_a_header_keeps_the_records_and_the_other_header_fields(
            count in 1_usize..20, producer_id in 0_i64.., epoch in 0_i16.., sequence in 0_i32..,
            codec in crate::records::tests::any_codec(),
        ) {
            let options = BatchOptions {
                flags: BatchHeader::TRANSACTIONAL,
                partition_leader_epoch: LeaderEpoch(5),
                producer_id: ProducerId(1),
                ..BatchOptions::plain(codec)
            };
            let bytes = encode_batch(&some_records(500, count), 500, &options).unwrap();
            let batch = walk(bytes.clone()).0.remove(0);
            let stamp = ProducerStamp {
                producer_id: ProducerId(producer_id),
                producer_epoch: ProducerEpoch(epoch),
                base_sequence: Sequence(sequence),
            };
            let [header, payload] = rewrite_header(&batch, &stamp);
            prop_assert_eq!(payload.as_ptr(), batch.bytes[HEADER_BYTES..].as_ptr(), "the payload was copied");
            let (good, bad, cut) = walk([header, payload].concat().into());
            prop_assert_eq!((bad, cut), (None, None));
            let new = good[0].header;
            prop_assert_eq!(new, BatchHeader {
                base_offset: 0,
                partition_leader_epoch: LeaderEpoch::NONE,
                attributes: batch.header.attributes & 7,
                producer_id: ProducerId(producer_id),
                producer_epoch: ProducerEpoch(epoch),
                base_sequence: sequence,
                ..batch.header
            });
            prop_assert_eq!(same_records(&good[0], 500), same_records(&batch, 0));
        }

        #[test]
        fn arbitrary_bytes_never_panic_the_batch_iterator(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            walk(bytes.into());
        }
    }
}
