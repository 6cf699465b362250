//! Encodes and compresses records into a Kafka record batch (format 2). Most batches are mirrored
//! as they are, so this is needed only for the few that cannot be, and for tests.

use std::io::Write;

use bytes::{BufMut, Bytes, BytesMut};
use lz4::block::{CompressionMode, compress_bound, compress_to_buffer};
use thiserror::Error;
use truemirror_domain::types::{BatchHeader, Codec, LeaderEpoch, ProducerEpoch, ProducerId};
use zstd::zstd_safe::CParameter;

use super::batch::{HEADER_BYTES, RawBatch, write_header};
use super::decompress::XERIAL_MAGIC;
use super::records::Record;

/// Block size of the Java client's snappy framing (`CompressionType.SNAPPY` of Kafka).
const XERIAL_BLOCK_BYTES: usize = 32 * 1024;

/// The header of an lz4 frame as Kafka's clients write it: independent blocks of 64 KiB, without
/// checksums.
pub(super) const LZ4_HEADER: [u8; 7] = [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82];
pub(super) const LZ4_BLOCK_BYTES: usize = 64 * 1024;

/// The end of such a frame.
pub(super) const LZ4_END: [u8; 4] = [0; 4];

/// The bit in the length of a block that is not compressed.
const LZ4_UNCOMPRESSED: u32 = 1 << 31;

/// The fields of a batch apart from its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchOptions {
    /// The codec of the records.
    pub codec: Codec,
    /// Attribute bits without those of the codec, which are ignored.
    pub flags: i16,
    /// Leader epoch; [`LeaderEpoch::NONE`] in a Produce.
    pub partition_leader_epoch: LeaderEpoch,
    /// The producer of the batch.
    pub producer_id: ProducerId,
    /// The producer's epoch.
    pub producer_epoch: ProducerEpoch,
    /// Sequence of the first record, -1 if not idempotent.
    pub base_sequence: i32,
    /// The last offset of the batch, as a delta, if the batch does not end at its last record.
    /// Compaction leaves such batches.
    pub last_offset_delta: Option<i32>,
    /// The base timestamp, if it is not that of the first record: a delete horizon.
    pub base_timestamp: Option<i64>,
    /// The largest timestamp, if it is not that of the records: a LogAppendTime.
    pub max_timestamp: Option<i64>,
}

impl BatchOptions {
    /// A plain batch of a producer that is not idempotent.
    pub fn plain(codec: Codec) -> Self {
        Self {
            codec,
            flags: 0,
            partition_leader_epoch: LeaderEpoch::NONE,
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch(-1),
            base_sequence: -1,
            last_offset_delta: None,
            base_timestamp: None,
            max_timestamp: None,
        }
    }
}

/// Why records do not make a batch.
#[derive(Debug, Error)]
pub enum EncodeError {
    /// Offsets must rise from the base offset on and stay within the batch.
    #[error(
        "record offset {offset} does not fit into a batch of offsets {base_offset} to \
         {last_offset}"
    )]
    Offset {
        /// The offset of the record.
        offset: i64,
        /// The first offset of the batch.
        base_offset: i64,
        /// The last offset of the batch, inclusive.
        last_offset: i64,
    },
    /// A field or the batch is longer than the format can say (2^31-1 bytes).
    #[error("{what} of {bytes} bytes is too long for a record batch")]
    TooLong {
        /// The part that is too long.
        what: &'static str,
        /// Its length.
        bytes: usize,
    },
    /// A codec failed.
    #[error("cannot compress the records")]
    Compress(#[source] std::io::Error),
}

/// One batch that holds `records`, whose offsets rise from `base_offset` on, with or without holes.
///
/// A LogAppendTime batch needs `max_timestamp` in the options. The records' own timestamps then go
/// into the deltas, which readers ignore.
pub fn encode_batch(
    records: &[Record],
    base_offset: i64,
    options: &BatchOptions,
) -> Result<Bytes, EncodeError> {
    encode_raw_batch(records, base_offset, options).map(|batch| batch.bytes)
}

/// Does the same as `encode_batch`, but returns the header as values.
///
/// # Errors
/// See [`EncodeError`].
pub fn encode_raw_batch(
    records: &[Record],
    base_offset: i64,
    options: &BatchOptions,
) -> Result<RawBatch, EncodeError> {
    let base_timestamp = options
        .base_timestamp
        .or_else(|| records.first().map(|r| r.timestamp))
        .unwrap_or(-1);
    let max_timestamp = options
        .max_timestamp
        .or_else(|| records.iter().map(|r| r.timestamp).max())
        .unwrap_or(-1);

    let last_offset = match (options.last_offset_delta, records.last()) {
        (Some(delta), _) => base_offset.saturating_add(i64::from(delta)),
        (None, Some(last)) => last.offset,
        (None, None) => base_offset,
    };

    let outside = |offset| EncodeError::Offset {
        offset,
        base_offset,
        last_offset,
    };
    let delta_of = |offset: i64| match offset.checked_sub(base_offset).map(i32::try_from) {
        Some(Ok(delta @ 0..)) if offset <= last_offset => Ok(delta),
        _ => Err(outside(offset)),
    };
    let last_offset_delta = delta_of(last_offset)?;

    let mut plain = Vec::new();
    let mut body = Vec::new();
    let mut previous = None;
    for record in records {
        if previous.is_some_and(|previous| record.offset <= previous) {
            return Err(outside(record.offset));
        }
        previous = Some(record.offset);

        let offset_delta = delta_of(record.offset)?;
        // Java's long arithmetic wraps, and so do readers.
        let timestamp_delta = record.timestamp.wrapping_sub(base_timestamp);
        put_body(&mut body, record, offset_delta, timestamp_delta)?;
        put_length(&mut plain, "record", body.len())?;
        plain.append(&mut body);
    }

    let payload = compress(&plain, options.codec).map_err(EncodeError::Compress)?;
    let size_bytes = payload.len().saturating_add(HEADER_BYTES);
    let too_long = |bytes| EncodeError::TooLong {
        what: "batch",
        bytes,
    };
    if i32::try_from(size_bytes).is_err() {
        return Err(too_long(size_bytes));
    }

    let header = BatchHeader {
        base_offset,
        partition_leader_epoch: options.partition_leader_epoch,
        attributes: (options.flags & !BatchHeader::CODEC_MASK) | codec_bits(options.codec),
        last_offset_delta,
        base_timestamp,
        max_timestamp,
        producer_id: options.producer_id,
        producer_epoch: options.producer_epoch,
        base_sequence: options.base_sequence,
        record_count: i32::try_from(records.len()).map_err(|_| too_long(size_bytes))?,
        size_bytes,
    };
    let mut batch = BytesMut::with_capacity(size_bytes);
    batch.put_slice(&write_header(&header, &payload));
    batch.put_slice(&payload);
    Ok(RawBatch {
        header,
        bytes: batch.freeze(),
    })
}

pub(super) fn codec_bits(codec: Codec) -> i16 {
    match codec {
        Codec::None => 0,
        Codec::Gzip => 1,
        Codec::Snappy => 2,
        Codec::Lz4 => 3,
        Codec::Zstd => 4,
    }
}

/// Appends a record without its length.
fn put_body(
    body: &mut Vec<u8>,
    record: &Record,
    offset_delta: i32,
    timestamp_delta: i64,
) -> Result<(), EncodeError> {
    body.put_i8(0); // record attributes: none are defined
    put_varint(body, timestamp_delta);
    put_varint(body, i64::from(offset_delta));
    put_bytes(body, "key", record.key.as_deref())?;
    put_bytes(body, "value", record.value.as_deref())?;
    put_length(body, "header list", record.headers.len())?;
    for header in &record.headers {
        put_bytes(body, "header key", Some(&header.key))?;
        put_bytes(body, "header value", header.value.as_deref())?;
    }
    Ok(())
}

fn put_bytes(
    out: &mut Vec<u8>,
    what: &'static str,
    bytes: Option<&[u8]>,
) -> Result<(), EncodeError> {
    match bytes {
        None => put_varint(out, -1),
        Some(bytes) => {
            put_length(out, what, bytes.len())?;
            out.extend_from_slice(bytes);
        }
    }
    Ok(())
}

fn put_length(out: &mut Vec<u8>, what: &'static str, length: usize) -> Result<(), EncodeError> {
    let fits = i32::try_from(length).map_err(|_| EncodeError::TooLong {
        what,
        bytes: length,
    })?;
    put_varint(out, i64::from(fits));
    Ok(())
}

/// Zigzag and seven bits a byte; for an `i32` the same bytes as the 32-bit form.
pub(super) fn put_varint(out: &mut Vec<u8>, value: i64) {
    let mut rest = (value.cast_unsigned() << 1) ^ (value >> 63).cast_unsigned();
    loop {
        let [low, ..] = rest.to_le_bytes();
        rest >>= 7;
        if rest == 0 {
            out.push(low & 0x7f);
            return;
        }
        out.push(low | 0x80);
    }
}

pub(super) fn compress(plain: &[u8], codec: Codec) -> std::io::Result<Vec<u8>> {
    match codec {
        Codec::None => Ok(plain.to_vec()),
        Codec::Gzip => compress_gzip(plain, flate2::Compression::default()),
        Codec::Snappy => compress_xerial(plain),
        Codec::Lz4 => compress_lz4(plain, 1),
        Codec::Zstd => zstd::bulk::compress(plain, zstd::DEFAULT_COMPRESSION_LEVEL),
    }
}

/// Like `compress`, but at a fast level, for merged batches. One large batch compresses better than
/// its small parts, which makes up for the lower level.
pub(super) fn compress_quickly(plain: &[u8], codec: Codec) -> std::io::Result<Vec<u8>> {
    match codec {
        // Level 1 of zlib-rs has fixed Huffman codes, which make text much larger.
        Codec::Gzip => compress_gzip(plain, flate2::Compression::new(2)),
        Codec::Zstd => {
            let mut compressor = zstd::bulk::Compressor::new(1)?;
            // A table of 16 KiB fits into a core's L1 cache.
            compressor.set_parameter(CParameter::HashLog(12))?;
            compressor.compress(plain)
        }
        // Acceleration 8 halves the compression time, and the merged batch is about as large as the
        // small batches were together.
        Codec::Lz4 => compress_lz4(plain, 8),
        Codec::None | Codec::Snappy => compress(plain, codec),
    }
}

/// An lz4 frame with independent blocks. Kafka's reader takes no others (`Lz4BlockInputStream`).
fn compress_lz4(plain: &[u8], acceleration: i32) -> std::io::Result<Vec<u8>> {
    let mode = Some(CompressionMode::FAST(acceleration));
    let mut buffer = vec![0; compress_bound(plain.len().min(LZ4_BLOCK_BYTES))?];
    let mut out = Vec::with_capacity(plain.len());
    out.put_slice(&LZ4_HEADER);

    for block in plain.chunks(LZ4_BLOCK_BYTES) {
        let bytes = compress_to_buffer(block, mode, false, &mut buffer)?;
        let (block, flag) = match buffer.get(..bytes) {
            Some(packed) if bytes < block.len() => (packed, 0),
            _ => (block, LZ4_UNCOMPRESSED),
        };
        out.put_u32_le(u32::try_from(block.len()).map_err(std::io::Error::other)? | flag);
        out.put_slice(block);
    }
    out.put_slice(&LZ4_END);
    Ok(out)
}

pub(super) fn compress_gzip(plain: &[u8], level: flate2::Compression) -> std::io::Result<Vec<u8>> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), level);
    encoder.write_all(plain)?;
    encoder.finish()
}

/// Snappy in the Java client's block framing, which every Kafka reader takes.
fn compress_xerial(plain: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut encoder = snap::raw::Encoder::new();
    let mut out = Vec::new();
    out.put_slice(&XERIAL_MAGIC);
    out.put_i32(1); // version
    out.put_i32(1); // oldest version that can read it
    for block in plain.chunks(XERIAL_BLOCK_BYTES) {
        let packed = encoder.compress_vec(block)?;
        out.put_i32(i32::try_from(packed.len()).map_err(std::io::Error::other)?);
        out.put_slice(&packed);
    }
    Ok(out)
}
