//! Merges consecutive record batches into one, because each batch costs the destination broker the
//! same work however small it is. Keys, values, headers, timestamps and the codec are preserved.
//!
//! A record's offset and timestamp are relative to its batch header. So the start of each record
//! (length, attributes and both deltas) is rewritten, and the rest is copied.

use bytes::{Buf, Bytes};
use truemirror_domain::types::{BatchHeader, Codec, ProducerEpoch, ProducerId};

use super::batch::{HEADER_BYTES, RawBatch, write_header};
use super::encode::{compress_quickly, put_varint};
use super::inflater::Inflater;
use super::records::{take_varint, take_varlong};

/// Merges the leading `batches` into one of at most `limit_bytes`, and returns it with the number
/// of batches merged. `None` if the first cannot be merged with the second.
///
/// A batch with unreadable records is never merged. That way, the destination broker rejects only
/// that batch, and the batches before it are mirrored.
pub fn join<'a>(
    batches: impl Iterator<Item = &'a RawBatch>,
    limit_bytes: usize,
) -> Option<(RawBatch, usize)> {
    let run = joinable_run(batches, limit_bytes);
    let [first, _, ..] = run.as_slice() else {
        return None;
    };

    let first = &first.header;
    let codec = first.codec().ok()?;
    let mut header = BatchHeader {
        attributes: first.codec_number(),
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch(-1),
        base_sequence: -1,
        record_count: 0,
        ..*first
    };
    let mut joined = Vec::with_capacity(estimated_bytes(&run, codec, limit_bytes));
    joined.resize(HEADER_BYTES, 0);

    let mut inflater = Inflater::default();
    let mut count = 0;
    for batch in run {
        let end = joined.len();
        let records = inflater.inflate(batch.payload(), codec, limit_bytes);
        let is_read = records
            .and_then(|records| put_records(&mut joined, records, batch, &header))
            .is_some();
        if !is_read || joined.len() > limit_bytes {
            joined.truncate(end);
            break;
        }

        header.record_count = header.record_count.checked_add(batch.header.record_count)?;
        header.max_timestamp = header.max_timestamp.max(batch.header.max_timestamp);
        // The merged batch gets the leader epoch of its last batch, which the next Fetch from the
        // source sends as `last_fetched_epoch`.
        header.partition_leader_epoch = batch.header.partition_leader_epoch;
        count += 1;
    }
    if count < 2 {
        return None;
    }

    if codec != Codec::None {
        let packed = compress_quickly(joined.get(HEADER_BYTES..)?, codec).ok()?;
        // A new buffer, because the batch would keep the capacity for its decompressed records.
        joined = [joined.get(..HEADER_BYTES)?, packed.as_slice()].concat();
    }

    header.last_offset_delta = header.record_count.checked_sub(1)?;
    header.size_bytes = joined.len();
    let (front, payload) = joined.split_at_mut_checked(HEADER_BYTES)?;
    front.copy_from_slice(&write_header(&header, payload));
    let bytes = Bytes::from(joined);
    (bytes.len() <= limit_bytes).then_some((RawBatch { header, bytes }, count))
}

/// The capacity for the joined records of `run`, before compression.
fn estimated_bytes(run: &[&RawBatch], codec: Codec, limit_bytes: usize) -> usize {
    let stored_bytes: usize = run.iter().map(|batch| batch.header.size_bytes).sum();
    if codec == Codec::None {
        // The deltas of a record can grow by a few bytes.
        return stored_bytes.saturating_add(stored_bytes / 32);
    }

    // The last batch is written before it is found to exceed the limit.
    let beyond_limit = limit_bytes.saturating_add(limit_bytes / 8);
    stored_bytes.saturating_mul(8).min(beyond_limit)
}

/// Returns the leading batches that have consecutive offsets, the same codec, and at most
/// `limit_bytes` together.
fn joinable_run<'a>(
    batches: impl Iterator<Item = &'a RawBatch>,
    limit_bytes: usize,
) -> Vec<&'a RawBatch> {
    let mut run: Vec<&RawBatch> = Vec::new();
    let mut bytes = 0_usize;
    for batch in batches {
        let header = &batch.header;
        let follows = run.last().is_none_or(|last| {
            last.header.end_offset() == header.base_offset && last.header.codec() == header.codec()
        });
        bytes = bytes.saturating_add(header.size_bytes);
        if !(follows && header.is_joinable()) || bytes > limit_bytes {
            break;
        }
        run.push(batch);
    }
    run
}

/// Appends the records of `batch`, with new deltas, to the records that `joined` describes. `None`
/// if they do not follow the format.
pub(super) fn put_records(
    out: &mut Vec<u8>,
    mut records: &[u8],
    batch: &RawBatch,
    joined: &BatchHeader,
) -> Option<()> {
    // Java's long arithmetic wraps, and so do readers.
    let time_shift = batch
        .header
        .base_timestamp
        .wrapping_sub(joined.base_timestamp);

    for index in 0..batch.header.record_count {
        let length = usize::try_from(take_varint(&mut records).ok()?).ok()?;
        let (mut body, behind) = records.split_at_checked(length)?;
        records = behind;

        let attributes = body.try_get_u8().ok()?;
        let timestamp_delta = take_varlong(&mut body).ok()?.wrapping_add(time_shift);
        if take_varint(&mut body).ok()? != index {
            return None;
        }

        let offset_delta = i64::from(joined.record_count.checked_add(index)?);
        let start_bytes = 1 + varint_bytes(timestamp_delta) + varint_bytes(offset_delta);
        put_varint(out, i64::try_from(start_bytes + body.len()).ok()?);
        out.push(attributes);
        put_varint(out, timestamp_delta);
        put_varint(out, offset_delta);
        out.extend_from_slice(body);
    }
    records.is_empty().then_some(())
}

/// The length of a number as [`put_varint`] writes it.
pub(super) fn varint_bytes(value: i64) -> usize {
    let bits = u64::BITS - ((value << 1) ^ (value >> 63)).leading_zeros();
    usize::try_from(bits.div_ceil(7).max(1)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::records::RecordBatchDecoder;
    use proptest::prelude::*;
    use truemirror_domain::types::LeaderEpoch;

    use super::*;
    use crate::batch::Batches;
    use crate::encode::{BatchOptions, encode_batch};
    use crate::records::tests::{any_codec, fixture, some_records};
    use crate::records::{Header, Record, Records};

    const LIMIT: usize = 1 << 20;

    fn only(bytes: Bytes) -> RawBatch {
        Batches::new(bytes, LIMIT).next().unwrap().unwrap()
    }

    fn encode(records: &[Record], options: &BatchOptions) -> RawBatch {
        only(encode_batch(records, records[0].offset, options).unwrap())
    }

    fn records_of(batch: &RawBatch) -> Vec<Record> {
        let records = Records::new(batch, LIMIT).unwrap();
        records.map(Result::unwrap).collect()
    }

    /// Batches of these lengths without a hole, from offset 7 on.
    fn batches(lengths: &[usize], options: &BatchOptions) -> Vec<RawBatch> {
        let mut next = 7;
        let one = |length: &usize| {
            let records = some_records(next, *length);
            next += i64::try_from(*length).unwrap();
            encode(&records, options)
        };
        lengths.iter().map(one).collect()
    }

    fn joined(batches: &[RawBatch], limit_bytes: usize) -> Option<usize> {
        let (batch, count) = join(batches.iter(), limit_bytes)?;
        assert!(batch.bytes.len() <= limit_bytes);
        assert_eq!(only(batch.bytes.clone()), batch);
        let expected: Vec<Record> = batches[..count].iter().flat_map(records_of).collect();
        assert_eq!(records_of(&batch), expected);
        Some(count)
    }

    #[test]
    fn batches_are_joined_up_to_the_first_hole_codec_change_or_special_batch() {
        let plain = BatchOptions::plain(Codec::None);
        let some = batches(&[3, 1, 4, 2], &plain);
        assert_eq!(joined(&some, LIMIT), Some(4));
        assert_eq!(joined(&some[..1], LIMIT), None);
        assert_eq!(joined(&[], LIMIT), None);

        let with_hole = [&some[..2], &some[3..]].concat();
        assert_eq!(joined(&with_hole, LIMIT), Some(2));
        let lz4 = batches(&[3, 1, 4, 2], &BatchOptions::plain(Codec::Lz4));
        assert_eq!(joined(&[&some[..2], &lz4[2..]].concat(), LIMIT), Some(2));
        assert_eq!(joined(&[&some[..1], &lz4[1..]].concat(), LIMIT), None);
        for flags in [BatchHeader::LOG_APPEND_TIME, BatchHeader::CONTROL] {
            let flagged = batches(&[3, 1, 4, 2], &BatchOptions { flags, ..plain });
            assert_eq!(
                joined(&[&some[..2], &flagged[2..]].concat(), LIMIT),
                Some(2)
            );
            assert_eq!(joined(&flagged, LIMIT), None);
        }
        let holed = only(fixture("F01_gap_inside_batch"));
        let behind = encode(&some_records(4, 2), &plain);
        assert_eq!(joined(&[holed, behind], LIMIT), None);
    }

    #[test]
    fn the_size_limit_holds_even_if_joining_makes_records_larger() {
        let options = BatchOptions::plain(Codec::None);
        let some = batches(&[1; 300], &options);
        let sum = |count: usize| {
            some[..count]
                .iter()
                .map(|one| one.bytes.len())
                .sum::<usize>()
        };
        assert_eq!(joined(&some, sum(2) - 1), None);
        assert_eq!(joined(&some, sum(2)), Some(2));
        assert_eq!(joined(&some, sum(200)), Some(200));

        // In the merged batch, each record of the second batch needs longer offset and timestamp
        // deltas. That adds more bytes than dropping one header saves.
        let mut late = some_records(207, 100);
        for record in &mut late {
            record.timestamp += 1 << 40;
        }
        let two = [
            encode(&some_records(7, 200), &options),
            encode(&late, &options),
        ];
        let sum = two[0].bytes.len() + two[1].bytes.len();
        assert_eq!(joined(&two, sum), None);
        assert_eq!(joined(&two, LIMIT), Some(2));
    }

    #[test]
    fn a_batch_with_corrupt_records_is_never_joined() {
        let options = BatchOptions::plain(Codec::None);
        let some = batches(&[2, 2, 2, 2, 2], &options);
        let damaged = |change: fn(&mut Vec<u8>)| {
            let mut payload = some[2].payload().to_vec();
            change(&mut payload);
            let header = some[2].header;
            let bytes = [&write_header(&header, &payload)[..], &payload].concat();
            only(bytes.into())
        };
        // Corrupt the length of the first record, its offset delta, and the end of the payload.
        let changes: [fn(&mut Vec<u8>); 4] = [
            |payload| payload[0] += 2,
            |payload| payload[3] = 2,
            |payload| payload.truncate(payload.len() - 1),
            |payload| payload.push(0),
        ];
        for change in changes {
            let mut all = some.clone();
            all[2] = damaged(change);
            assert_eq!(join(all.iter(), LIMIT).unwrap().1, 2);
            assert_eq!(join(all[2..].iter(), LIMIT), None);
        }
    }

    #[test]
    fn a_joined_batch_has_the_leader_epoch_of_its_last_batch() {
        let in_epoch = |epoch| BatchOptions {
            partition_leader_epoch: LeaderEpoch(epoch),
            ..BatchOptions::plain(Codec::None)
        };
        let some = [
            encode(&some_records(0, 2), &in_epoch(3)),
            encode(&some_records(2, 2), &in_epoch(4)),
        ];
        let (batch, _) = join(some.iter(), LIMIT).unwrap();
        assert_eq!(batch.header.partition_leader_epoch, LeaderEpoch(4));
    }

    #[test]
    fn batches_that_decompress_beyond_the_limit_are_not_joined() {
        let some = batches(&[1000, 1000], &BatchOptions::plain(Codec::Zstd));
        assert_eq!(join(some.iter(), 5_000), None);
    }

    #[test]
    fn joining_preserves_timestamps_that_are_far_apart() {
        let options = BatchOptions::plain(Codec::None);
        let mut some = Vec::new();
        for (offset, timestamp) in (0..).zip([5, i64::MAX, i64::MIN, -1, 0]) {
            let mut records = some_records(offset, 1);
            records[0].timestamp = timestamp;
            some.push(encode(&records, &options));
        }
        assert_eq!(joined(&some, LIMIT), Some(5));
        assert_eq!(
            join(some.iter(), LIMIT).unwrap().0.header.max_timestamp,
            i64::MAX
        );
    }

    proptest! {
        #[test]
        fn a_joined_batch_has_the_records_of_its_batches(
            lengths in prop::collection::vec((1_usize..40, 0_i64..1 << 50), 2..8),
            codec in any_codec(),
            horizon in prop::option::of(0_i64..10_000),
            limit_bytes in 100_usize..20_000,
        ) {
            let options = BatchOptions {
                base_timestamp: horizon,
                flags: if horizon.is_some() { BatchHeader::DELETE_HORIZON } else { 0 },
                ..BatchOptions::plain(codec)
            };
            let mut next = 0;
            let mut some = Vec::new();
            for (length, later) in lengths {
                let mut records = some_records(next, length);
                for record in &mut records {
                    record.timestamp += later;
                    record.headers.truncate(1);
                }
                next += i64::try_from(length).unwrap();
                some.push(encode(&records, &options));
            }
            let Some(count) = joined(&some, limit_bytes) else {
                return Ok(());
            };
            // The kafka-protocol crate, which checks the result below, cannot read compressed
            // records here.
            if codec != Codec::None {
                return Ok(());
            }
            let (batch, _) = join(some.iter(), limit_bytes).unwrap();
            let found = RecordBatchDecoder::decode(&mut batch.bytes.clone()).unwrap().records;
            let expected: Vec<Record> = some[..count].iter().flat_map(records_of).collect();
            prop_assert_eq!(found.len(), expected.len());
            for (found, expected) in found.into_iter().zip(expected) {
                let headers = found.headers.into_iter().map(|(key, value)| Header {
                    key: Bytes::copy_from_slice(key.as_bytes()),
                    value,
                });
                let found = Record {
                    offset: found.offset,
                    timestamp: found.timestamp,
                    key: found.key,
                    value: found.value,
                    headers: headers.collect(),
                };
                prop_assert_eq!(found, expected);
            }
        }
    }
}
