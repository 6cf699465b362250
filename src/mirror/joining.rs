//! Joins the queued batches of a partition before they are sent. Must not wait for more of them.

use std::sync::Arc;

use super::budget::Budget;
use super::partition::Partition;
use super::queue::Queued;
use crate::domain::append::Span;
use crate::domain::types::{BrokerId, Codec};
use crate::wire::batch::RawBatch;
use crate::wire::join::join;

/// The maximum size of a joined batch. It has room for all of a partition's batches in a Fetch answer, and is below the brokers' default of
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

impl Partition {
    /// Joins the batch in front of the queue, `span`, with those behind it, and returns the new front. The memory of the joined batch must
    /// be free, because the frames that it was copied from are held until all of their batches are sent.
    pub(super) fn join_next(
        &mut self,
        budget: &mut Budget,
        broker: BrokerId,
        span: Span,
        request_bytes: usize,
    ) -> Span {
        let limit_bytes = JOINED_BYTES
            .min(request_bytes)
            .min(self.machine.config().max_batch_bytes)
            .min(budget.free_bytes(broker));
        if self.life.prefix().is_some() || !self.machine.may_join() {
            return span;
        }
        let batches = self
            .queue
            .batches()
            .take_while(|batch| is_worth_joining(batch));
        let Some((batch, count)) = join(batches, limit_bytes) else {
            return span;
        };
        let held = Arc::new(budget.hold(broker, batch.bytes.len()));
        let mut joined = Queued::new(batch, held);
        joined.span.batches = u32::try_from(count).unwrap_or(u32::MAX);
        let span = joined.span;
        self.queue.join(count, joined);
        span
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::types::LeaderEpoch;
    use crate::mirror::partition::PartitionKey;
    use crate::mirror::rig::Rig;
    use crate::wire::encode::{BatchOptions, encode_raw_batch};
    use crate::wire::records::Record;

    /// Queues a batch with a record of this size.
    fn queue(rig: &mut Rig, key: PartitionKey, codec: Codec, bytes: usize) {
        let partition = rig.mirror.partitions.get_mut(&key).unwrap();
        let record = Record {
            offset: partition.queue.reading.offset,
            timestamp: 0,
            key: None,
            value: Some((0..bytes).map(|_| rand::random::<u8>()).collect()),
            headers: Vec::new(),
        };
        let options = BatchOptions::plain(codec);
        let batch = encode_raw_batch(&[record], partition.queue.reading.offset, &options).unwrap();
        let held = rig.mirror.budget.hold(BrokerId(1), batch.bytes.len());
        partition.queue.push(Queued::new(batch, Arc::new(held)));
    }

    /// Joins what can be joined, and returns the number of the source's batches in front.
    fn join(rig: &mut Rig, key: PartitionKey) -> u32 {
        let partition = rig.mirror.partitions.get_mut(&key).unwrap();
        let span = partition.queue.next_span().unwrap();
        let joined = partition.join_next(&mut rig.mirror.budget, BrokerId(1), span, usize::MAX);
        assert_eq!(partition.queue.next_span(), Some(joined));
        joined.batches
    }

    #[tokio::test(start_paused = true)]
    async fn batches_are_joined_up_to_a_hole_if_there_is_memory() {
        let mut rig = Rig::new();
        let key = rig.mirroring(10);
        for _ in 0..3 {
            queue(&mut rig, key, Codec::None, 10);
        }
        rig.partition(key).push_hole(20, LeaderEpoch(1));
        queue(&mut rig, key, Codec::None, 10);

        let free = rig.mirror.budget.free_bytes(BrokerId(1));
        let others = rig.mirror.budget.hold(BrokerId(1), free);
        assert_eq!(join(&mut rig, key), 1);
        drop(others);
        assert_eq!(join(&mut rig, key), 3);
        assert_eq!(rig.partition(key).queue.len(), 3);
        assert!(rig.mirror.budget.free_bytes(BrokerId(1)) > free);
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
            let mut rig = Rig::new();
            let key = rig.mirroring(10);
            queue(&mut rig, key, codec, bytes);
            queue(&mut rig, key, codec, bytes);
            assert_eq!(join(&mut rig, key), batches, "{codec:?}, {bytes} bytes");
        }
    }
}
