//! Builds batches of empty records. If a source log starts above offset 0, the destination must
//! reach the same offset first, so these batches use up the lead-in, and are then deleted. They
//! must never be written where a consumer may read them.

use std::collections::BTreeMap;

use bytes::Bytes;
use truemirror_domain::types::{BatchHeader, Codec};

use super::batch::RawBatch;
use super::encode::{BatchOptions, EncodeError, encode_raw_batch};
use super::records::Record;

/// The maximum number of records in one batch. Such a batch has 84 KB with zstd, 892 KB without
/// (measured).
const MAX_RECORDS: i64 = 100_000;

/// The number of encoded batches that are cached. The last batch of each lead-in has its own number
/// of records, so without a limit the cache would grow with each partition.
const CACHED_BATCHES: usize = 4;

/// Batches of empty records, encoded once per number of records.
#[derive(Debug, Default)]
pub struct Empties {
    /// By the number of records.
    encoded: BTreeMap<i32, RawBatch>,
}

impl Empties {
    /// Returns a batch that starts at `base_offset` and ends at `end_offset` at the latest. It has
    /// at most `batch_bytes`, unless a single record needs more. Its records have `timestamp`.
    ///
    /// # Errors
    /// If a codec fails.
    pub fn batch(
        &mut self,
        base_offset: i64,
        end_offset: i64,
        batch_bytes: usize,
        timestamp: i64,
    ) -> Result<RawBatch, EncodeError> {
        let offsets = end_offset.saturating_sub(base_offset).clamp(1, MAX_RECORDS);
        let mut count = i32::try_from(offsets).unwrap_or(1);

        let mut batch = self.with_record_count(count)?;
        while batch.header.size_bytes > batch_bytes && count > 1 {
            count /= 2;
            batch = self.with_record_count(count)?;
        }

        // Only the header has the base offset and the times, because records are relative to both.
        Ok(RawBatch {
            header: BatchHeader {
                base_offset,
                base_timestamp: timestamp,
                max_timestamp: timestamp,
                ..batch.header
            },
            bytes: batch.bytes,
        })
    }

    /// A batch with the base offset 0 and the time 0, from the cache if it is there.
    fn with_record_count(&mut self, count: i32) -> Result<RawBatch, EncodeError> {
        if let Some(batch) = self.encoded.get(&count) {
            return Ok(batch.clone());
        }

        // The key is empty, not null, because a compacted topic rejects records without a key.
        let record = |offset| Record {
            offset,
            timestamp: 0,
            key: Some(Bytes::new()),
            value: None,
            headers: Vec::new(),
        };
        let records: Vec<_> = (0..i64::from(count)).map(record).collect();
        let batch = encode_raw_batch(&records, 0, &BatchOptions::plain(Codec::Zstd))?;

        if self.encoded.len() >= CACHED_BATCHES {
            self.encoded.pop_first();
        }
        self.encoded.insert(count, batch.clone());
        Ok(batch)
    }
}

/// True for an empty record as [`Empties`] writes it. A producer can write an equal record.
pub fn is_empty(record: &Record) -> bool {
    record.key.as_ref().is_some_and(Bytes::is_empty)
        && record.value.is_none()
        && record.headers.is_empty()
}

#[cfg(test)]
mod tests {
    use truemirror_domain::types::{ProducerEpoch, ProducerId, Sequence};

    use super::*;
    use crate::batch::{Batches, ProducerStamp, rewrite_header};
    use crate::records::Records;

    #[test]
    fn a_range_of_offsets_is_covered_by_small_batches_of_empty_records() {
        let mut empties = Empties::default();
        let mut next = 0;
        let mut batches = 0;
        while next < 250_003 {
            let batch = empties.batch(next, 250_003, 1 << 20, 77).unwrap();
            assert!(
                batch.header.size_bytes < 90_000,
                "{}",
                batch.header.size_bytes
            );
            let stamp = ProducerStamp {
                producer_id: ProducerId(1),
                producer_epoch: ProducerEpoch(2),
                base_sequence: Sequence(3),
            };
            let sent = rewrite_header(&batch, &stamp).concat();
            let read = Batches::new(sent.into(), 1 << 20).next().unwrap().unwrap();
            let records: Vec<_> = Records::new(&read, 1 << 20)
                .unwrap()
                .map(Result::unwrap)
                .collect();
            let count = i64::try_from(records.len()).unwrap();
            assert_eq!(
                (batch.header.base_offset, batch.header.end_offset()),
                (next, next + count)
            );
            assert!(records.iter().all(is_empty));
            assert!(records.iter().all(|record| record.timestamp == 77
                && record.key.as_deref() == Some(b"")
                && record.value.is_none()));
            next += count;
            batches += 1;
        }
        assert_eq!(batches, 3);
    }

    #[test]
    fn batches_of_empty_records_respect_a_small_size_limit() {
        let mut empties = Empties::default();
        let batch = empties.batch(5, 1_000_000, 2_000, 0).unwrap();
        assert!(batch.header.size_bytes <= 2_000);
        assert!(
            batch.header.record_count > 500,
            "{}",
            batch.header.record_count
        );
        let batch = empties.batch(5, 1_000_000, 1, 0).unwrap();
        assert_eq!(batch.header.record_count, 1);
    }
}
