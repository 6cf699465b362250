//! Re-encodes a source batch that cannot be mirrored as it is: one with missing offsets (after
//! compaction), one of which only the end is needed, or one with LogAppendTime timestamps. The
//! result is a sequence of batches with consecutive offsets, and the holes between them. Keys,
//! values, headers and timestamps are preserved.

use thiserror::Error;

use super::batch::RawBatch;
use super::encode::{BatchOptions, EncodeError, encode_raw_batch};
use super::records::{Record, Records, RecordsError};

/// A part of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    /// Records with consecutive offsets, as a plain batch with the source's offsets, leader epoch
    /// and codec.
    Batch(RawBatch),
    /// There is no record up to this offset.
    Hole {
        /// The next offset after the hole.
        end_offset: i64,
    },
}

/// Why a batch cannot be re-encoded.
#[derive(Debug, Error)]
pub enum RecodeError {
    /// The batch cannot be read.
    #[error(transparent)]
    Read(#[from] RecordsError),
    /// The batch cannot be written.
    #[error("batch at offset {base_offset} cannot be encoded anew")]
    Write {
        /// The first offset of the batch.
        base_offset: i64,
        /// The cause.
        #[source]
        source: EncodeError,
    },
}

/// The limits for the size of batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecodeLimits {
    /// The maximum size of the decompressed records.
    pub decompressed_bytes: usize,
    /// The maximum size of a written batch. Only a batch with a single record may be larger,
    /// because codecs differ in how well they compress.
    pub batch_bytes: usize,
}

/// Re-encodes the offsets of `batch` from `from` to its end, piece by piece. `from` may be before
/// the batch. Records get the timestamps that a consumer of the source sees: for a LogAppendTime
/// batch, the time set by its broker.
///
/// # Errors
/// See [`RecodeError`].
pub fn recode(
    batch: &RawBatch,
    from: i64,
    limits: RecodeLimits,
) -> Result<Vec<Piece>, RecodeError> {
    let mut pieces = Vec::new();
    let mut next_offset = from.max(batch.header.base_offset);
    // The records since the last hole, which become one batch.
    let mut run: Vec<Record> = Vec::new();

    for record in Records::new(batch, limits.decompressed_bytes)? {
        let record = record?;
        if record.offset < next_offset {
            continue;
        }
        if record.offset > next_offset {
            write(batch, &std::mem::take(&mut run), limits, &mut pieces)?;
            pieces.push(Piece::Hole {
                end_offset: record.offset,
            });
        }
        next_offset = record.offset.saturating_add(1);
        run.push(record);
    }

    write(batch, &run, limits, &mut pieces)?;
    let end_offset = batch.header.end_offset();
    if next_offset < end_offset {
        pieces.push(Piece::Hole { end_offset });
    }
    Ok(pieces)
}

/// Encodes records with consecutive offsets as a batch. If they are too large together, splits them
/// in halves.
fn write(
    batch: &RawBatch,
    run: &[Record],
    limits: RecodeLimits,
    pieces: &mut Vec<Piece>,
) -> Result<(), RecodeError> {
    let Some(first) = run.first() else {
        return Ok(());
    };

    let written = encode(batch, first.offset, run)?;
    if written.header.size_bytes > limits.batch_bytes && run.len() > 1 {
        let (front, back) = run.split_at(run.len() / 2);
        write(batch, front, limits, pieces)?;
        return write(batch, back, limits, pieces);
    }
    pieces.push(Piece::Batch(written));
    Ok(())
}

fn encode(batch: &RawBatch, base_offset: i64, run: &[Record]) -> Result<RawBatch, RecodeError> {
    let header = &batch.header;
    let codec = header.codec().map_err(|codec| RecordsError::UnknownCodec {
        base_offset: header.base_offset,
        codec,
    })?;

    let options = BatchOptions {
        partition_leader_epoch: header.partition_leader_epoch,
        ..BatchOptions::plain(codec)
    };
    encode_raw_batch(run, base_offset, &options).map_err(|source| RecodeError::Write {
        base_offset: header.base_offset,
        source,
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;
    use truemirror_domain::types::{BatchHeader, Codec};

    use super::*;
    use crate::batch::Batches;
    use crate::encode::encode_batch;
    use crate::records::tests::{any_codec, fixture, some_records};

    const LIMITS: RecodeLimits = RecodeLimits {
        decompressed_bytes: 1 << 20,
        batch_bytes: 1 << 20,
    };

    fn only(bytes: Bytes) -> RawBatch {
        Batches::new(bytes, 1 << 20).next().unwrap().unwrap()
    }

    fn records_of(batch: &RawBatch) -> Vec<Record> {
        Records::new(batch, 1 << 20)
            .unwrap()
            .map(Result::unwrap)
            .collect()
    }

    /// Each piece as its end offset and whether it has records. Also checks that every batch
    /// decodes to what its header says.
    fn shape(pieces: &[Piece]) -> Vec<(i64, bool)> {
        let one = |piece: &Piece| match piece {
            Piece::Hole { end_offset } => (*end_offset, false),
            Piece::Batch(batch) => {
                assert_eq!(only(batch.bytes.clone()), *batch);
                (batch.header.end_offset(), true)
            }
        };
        pieces.iter().map(one).collect()
    }

    #[test]
    fn a_batch_with_missing_offsets_is_split_into_batches_and_holes() {
        let batch = only(fixture("F01_gap_inside_batch"));
        let all = records_of(&batch);
        assert_eq!(all.iter().map(|r| r.offset).collect::<Vec<_>>(), [0, 2]);
        let pieces = recode(&batch, 0, LIMITS).unwrap();
        assert_eq!(
            shape(&pieces),
            [(1, true), (2, false), (3, true), (4, false)]
        );
        assert_eq!(
            shape(&recode(&batch, 1, LIMITS).unwrap()),
            [(2, false), (3, true), (4, false)]
        );
        assert_eq!(shape(&recode(&batch, 3, LIMITS).unwrap()), [(4, false)]);
    }

    #[test]
    fn log_append_time_becomes_the_create_time_of_each_record() {
        let records = some_records(10, 3);
        let options = BatchOptions {
            flags: BatchHeader::LOG_APPEND_TIME,
            max_timestamp: Some(5_000),
            ..BatchOptions::plain(Codec::Lz4)
        };
        let batch = only(encode_batch(&records, 10, &options).unwrap());
        let pieces = recode(&batch, 0, LIMITS).unwrap();
        let [Piece::Batch(written)] = &pieces[..] else {
            panic!("{pieces:?}");
        };
        assert!(!written.header.has(BatchHeader::LOG_APPEND_TIME));
        assert_eq!(written.header.max_timestamp, 5_000);
        let times: Vec<_> = records_of(written).iter().map(|r| r.timestamp).collect();
        assert_eq!(times, [5_000; 3]);
    }

    #[test]
    fn an_oversized_batch_is_split_but_never_below_one_record() {
        let records = some_records(0, 8);
        let batch = only(encode_batch(&records, 0, &BatchOptions::plain(Codec::None)).unwrap());
        let limits = RecodeLimits {
            batch_bytes: 1,
            ..LIMITS
        };
        let pieces = recode(&batch, 0, limits).unwrap();
        assert_eq!(
            shape(&pieces),
            (1..=8).map(|end| (end, true)).collect::<Vec<_>>()
        );
    }

    #[test]
    fn a_decompression_bomb_is_rejected() {
        let records = some_records(0, 1_000);
        let batch = only(encode_batch(&records, 0, &BatchOptions::plain(Codec::Zstd)).unwrap());
        let limits = RecodeLimits {
            decompressed_bytes: 1_000,
            ..LIMITS
        };
        let error = recode(&batch, 1, limits).unwrap_err();
        assert!(
            matches!(error, RecodeError::Read(RecordsError::TooLarge { .. })),
            "{error}"
        );
    }

    proptest! {
        #[test]
        fn recoded_pieces_cover_all_offsets_and_keep_the_records(
            steps in prop::collection::vec(1_i64..4, 0..20),
            tail in 0_i32..4,
            codec in any_codec(),
            horizon in prop::option::of(0_i64..10_000),
            from in 0_i64..60,
            batch_bytes in 61_usize..2_000,
        ) {
            let mut records = some_records(0, steps.len());
            let mut offset = 99;
            for (record, step) in records.iter_mut().zip(steps) {
                offset += step;
                record.offset = offset;
            }
            let last = i32::try_from(offset.max(100) - 100).unwrap() + tail;
            let options = BatchOptions {
                last_offset_delta: Some(last),
                base_timestamp: horizon,
                flags: if horizon.is_some() { BatchHeader::DELETE_HORIZON } else { 0 },
                ..BatchOptions::plain(codec)
            };
            let batch = only(encode_batch(&records, 100, &options).unwrap());
            let from = 90 + from;
            let pieces = recode(&batch, from, RecodeLimits { batch_bytes, ..LIMITS }).unwrap();
            let mut next = from.max(100);
            let mut found = Vec::new();
            for piece in &pieces {
                match piece {
                    Piece::Hole { end_offset } => {
                        prop_assert!(*end_offset > next);
                        next = *end_offset;
                    }
                    Piece::Batch(written) => {
                        let header = &written.header;
                        prop_assert_eq!(header.base_offset, next);
                        prop_assert_eq!(header.record_count, header.last_offset_delta + 1);
                        found.extend(records_of(written));
                        next = header.end_offset();
                    }
                }
            }
            prop_assert_eq!(next, batch.header.end_offset().max(from.max(100)));
            records.retain(|record| record.offset >= from);
            prop_assert_eq!(found, records);
        }
    }
}
