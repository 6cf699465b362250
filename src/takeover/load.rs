//! Defines a *load*: what a takeover writes to a partition. A load is either a jump, or a stream of
//! batches that may skip offsets. The caller supplies the batches in chunks, and this file
//! validates them and sets their leader epoch.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use bytes::{Bytes, BytesMut};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use truemirror_domain::types::{LeaderEpoch, TopicId, TopicPartition};

/// The maximum number of partitions in a takeover.
pub const TAKEOVER_PARTITIONS: usize = 250;

// The byte positions at which a batch has its length, its leader epoch and the delta of its last
// offset (`DefaultRecordBatch`).
const LENGTH_AT: usize = 8;
const LEADER_EPOCH: Range<usize> = 12..16;
const LAST_OFFSET_DELTA_AT: usize = 23;

/// Batches that a follower gets in one response.
#[derive(Debug)]
pub struct Chunk {
    /// The offset after the last batch.
    pub end_offset: i64,
    /// Whole batches. The takeover sets their leader epoch.
    pub bytes: BytesMut,
    /// The chunk's share of the caller's memory budget. It is released when all followers have the
    /// batches.
    pub memory: OwnedSemaphorePermit,
}

/// How a load changes the log.
#[derive(Debug)]
pub enum Content {
    /// The log loses all its records, and starts at this offset.
    Jump { start: i64 },
    /// These chunks are appended to the log. The caller ends the stream by dropping the sender, and
    /// must stop when a send fails.
    Records(mpsc::Receiver<Chunk>),
}

/// Says whether this process may still write to the partition. Must not block.
pub(super) type WriteAllowed = Arc<dyn Fn() -> bool + Send + Sync>;

/// What a takeover is to write to one partition.
pub struct Load {
    pub partition: TopicPartition,
    /// The id of its topic at the destination.
    pub topic_id: TopicId,
    /// The log end offset before the load. The log was compared with the source up to here.
    pub end: i64,
    pub content: Content,
    /// Says whether this process may still write to the partition. It is checked before truemirror
    /// is elected leader, and before each jump or chunk.
    pub permit: WriteAllowed,
    /// Receives the current high watermark.
    pub reached: Arc<AtomicI64>,
}

/// Keeps the memory reserved while a response has the bytes.
struct Reserved {
    bytes: BytesMut,
    _memory: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

fn field<const N: usize>(batch: &[u8], at: usize) -> Option<[u8; N]> {
    batch.get(at..)?.first_chunk().copied()
}

impl Chunk {
    /// Writes this leader epoch into the batches, which does not affect their checksums. Returns
    /// their offset range and their bytes, or `None` unless the batches are whole, in order, and
    /// end at `end_offset`.
    pub(super) fn stamped(self, epoch: LeaderEpoch) -> Option<(Range<i64>, Bytes)> {
        let mut bytes = self.bytes;
        let first = i64::from_be_bytes(field(&bytes, 0)?);

        let mut position = 0;
        let mut end = first;
        while position < bytes.len() {
            let rest = bytes.get_mut(position..)?;
            let length = usize::try_from(i32::from_be_bytes(field(rest, LENGTH_AT)?)).ok()?;
            let batch = rest.get_mut(..length.checked_add(LEADER_EPOCH.start)?)?;
            let base = i64::from_be_bytes(field(batch, 0)?);
            let delta = i32::from_be_bytes(field(batch, LAST_OFFSET_DELTA_AT)?);
            if base < end || delta < 0 {
                return None;
            }

            end = base.checked_add(i64::from(delta))?.checked_add(1)?;
            batch
                .get_mut(LEADER_EPOCH)?
                .copy_from_slice(&epoch.0.to_be_bytes());
            position = position.checked_add(batch.len())?;
        }

        let reserved = Reserved {
            bytes,
            _memory: self.memory,
        };
        (end == self.end_offset).then(|| (first..end, Bytes::from_owner(reserved)))
    }
}

#[cfg(test)]
impl Chunk {
    /// A chunk of batches without records, with these offsets. Takes one permit of `memory`.
    pub(super) fn of(batches: &[(i64, i32)], memory: &Arc<tokio::sync::Semaphore>) -> Self {
        use bytes::BufMut;

        let mut bytes = BytesMut::new();
        let mut end_offset = 0;
        for (base, offsets) in batches {
            let mut covered = vec![0; 40];
            covered[2..6].copy_from_slice(&(*offsets - 1).to_be_bytes());
            bytes.put_i64(*base);
            bytes.put_i32(49);
            bytes.put_i32(-1);
            bytes.put_i8(2);
            bytes.put_u32(crc32c::crc32c(&covered));
            bytes.put_slice(&covered);
            end_offset = base + i64::from(*offsets);
        }
        Self {
            end_offset,
            bytes,
            memory: Arc::clone(memory).try_acquire_owned().unwrap(),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::Semaphore;
    use truemirror_wire::batch::Batches;

    use super::*;

    #[test]
    fn setting_the_leader_epoch_of_batches_keeps_their_checksums_and_memory_reservation() {
        let memory = Arc::new(Semaphore::new(1));
        let chunk = Chunk::of(&[(100, 3), (5_000, 1)], &memory);
        let (offsets, bytes) = chunk.stamped(LeaderEpoch(6)).unwrap();
        assert_eq!((offsets, memory.available_permits()), (100..5_001, 0));
        let headers = Batches::new(bytes, 1_000).map(|batch| batch.unwrap().header);
        let found: Vec<_> = headers
            .map(|header| (header.base_offset, header.partition_leader_epoch.0))
            .collect();
        assert_eq!(found, [(100, 6), (5_000, 6)]);
        assert_eq!(memory.available_permits(), 1);
    }

    #[test]
    fn truncated_overlapping_or_empty_batch_data_is_not_served_to_followers() {
        let memory = Arc::new(Semaphore::new(4));
        let mut cut_off = Chunk::of(&[(100, 3)], &memory);
        cut_off.bytes.truncate(60);
        let mut longer = Chunk::of(&[(100, 3)], &memory);
        longer.end_offset = 104;
        let overlapping = Chunk::of(&[(100, 3), (102, 1)], &memory);
        for chunk in [cut_off, longer, overlapping, Chunk::of(&[], &memory)] {
            assert_eq!(chunk.stamped(LeaderEpoch(6)), None);
        }
    }
}
