//! Joins the queued batches of a partition before they are sent. Must not wait for more of them.

use std::sync::Arc;

use crate::domain::append::Span;
use crate::domain::partition::Gate;
use crate::domain::types::{BrokerId, Codec};
use crate::mirror::memory::Memory;
use crate::mirror::partition::{Partition, Queued};
use crate::wire::batch::RawBatch;
use crate::wire::join::join;

/// The maximum size of a joined batch. It has room for all of a partition's batches in a Fetch response, and is below the brokers' default of
/// `max.message.bytes`.
const JOINED_BYTES: usize = 1024 * 1024;

/// The largest uncompressed batch that is joined. The copy of a larger batch costs about as much as the broker saves.
const COPIED_BYTES: usize = 64 * 1024;

/// The largest batch that is compressed anew with lz4 or snappy. This costs half of the work that the destination's broker saves.
const RECOMPRESSED_BYTES: usize = 8 * 1024;

/// True if a broker saves more work by a joined batch than joining costs. `docs/design.md` has the figures.
fn is_worth_joining(batch: &RawBatch) -> bool {
    match batch.header.codec() {
        Ok(Codec::None) => batch.header.size_bytes <= COPIED_BYTES,
        Ok(Codec::Lz4 | Codec::Snappy) => batch.header.size_bytes <= RECOMPRESSED_BYTES,
        Ok(Codec::Gzip | Codec::Zstd) | Err(_) => false,
    }
}

/// Joins the batch in front of the queue with the batches behind it, and returns the new front. The memory of the joined batch must be
/// free, because the frames that it was copied from are held until all of their batches are sent.
pub(super) fn join_next(
    partition: &mut Partition,
    memory: &mut Memory,
    broker: BrokerId,
    request_bytes: usize,
) -> Option<Span> {
    if partition.state().prefix().is_some() || !partition.machine().may_join() {
        return None;
    }
    let limit_bytes = JOINED_BYTES
        .min(request_bytes)
        .min(partition.machine().config().max_batch_bytes)
        .min(memory.free_bytes(broker));
    let end_offset = match partition.bulk().gate() {
        Gate::Bulk { end_offset } => end_offset,
        Gate::Open | Gate::Shut | Gate::Closing { .. } => i64::MAX,
    };
    let batches = partition
        .queue()
        .batches()
        .take_while(|batch| is_worth_joining(batch) && batch.header.end_offset() <= end_offset);
    let (batch, count) = join(batches, limit_bytes)?;
    let held = Arc::new(memory.hold(broker, batch.bytes.len()));
    let mut joined = Queued::new(batch, held);
    joined.span.batches = u32::try_from(count).unwrap_or(u32::MAX);
    partition.queue_mut().join(count, joined);
    partition.queue().next_span()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::types::LeaderEpoch;
    use crate::mirror::keys::PartitionKey;
    use crate::mirror::tests::Harness;
    use crate::wire::encode::{BatchOptions, encode_raw_batch};
    use crate::wire::records::Record;

    /// Queues a batch with a record of this size.
    fn queue(harness: &mut Harness, key: PartitionKey, codec: Codec, bytes: usize) {
        let partition = harness.partition(key);
        let record = Record {
            offset: partition.queue().reading().offset,
            timestamp: 0,
            key: None,
            value: Some((0..bytes).map(|_| rand::random::<u8>()).collect()),
            headers: Vec::new(),
        };
        let options = BatchOptions::plain(codec);
        let batch =
            encode_raw_batch(&[record], partition.queue().reading().offset, &options).unwrap();
        harness.queue_batch(key, batch);
    }

    /// Joins what can be joined, and returns the number of the source's batches in front.
    fn join(harness: &mut Harness, key: PartitionKey) -> u32 {
        let partition = harness.mirror.partitions.get_mut(key).unwrap();
        let span = partition.queue().next_span().unwrap();
        let joined = join_next(
            partition,
            &mut harness.mirror.memory,
            BrokerId(1),
            usize::MAX,
        )
        .unwrap_or(span);
        assert_eq!(partition.queue().next_span(), Some(joined));
        joined.batches
    }

    #[tokio::test(start_paused = true)]
    async fn batches_are_joined_up_to_a_hole_if_there_is_memory() {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        for _ in 0..3 {
            queue(&mut harness, key, Codec::None, 10);
        }
        harness.partition(key).push_hole(20, LeaderEpoch(1));
        queue(&mut harness, key, Codec::None, 10);

        let free = harness.mirror.memory.free_bytes(BrokerId(1));
        let others = harness.mirror.memory.hold(BrokerId(1), free);
        assert_eq!(join(&mut harness, key), 1);
        drop(others);
        assert_eq!(join(&mut harness, key), 3);
        assert_eq!(harness.partition(key).queue().len(), 3);
        assert!(harness.mirror.memory.free_bytes(BrokerId(1)) > free);
    }

    #[tokio::test(start_paused = true)]
    async fn batches_are_joined_only_where_this_pays() {
        for (codec, bytes, batches) in [
            (Codec::None, 60_000, 2),
            (Codec::None, 100_000, 1),
            (Codec::Lz4, 4_000, 2),
            (Codec::Lz4, 9_000, 1),
            (Codec::Snappy, 4_000, 2),
            (Codec::Snappy, 9_000, 1),
            (Codec::Zstd, 10, 1),
            (Codec::Gzip, 10, 1),
        ] {
            let mut harness = Harness::new();
            let key = harness.mirroring(10);
            queue(&mut harness, key, codec, bytes);
            queue(&mut harness, key, codec, bytes);
            assert_eq!(join(&mut harness, key), batches, "{codec:?}, {bytes} bytes");
        }
    }
}
