//! Merges (*joins*) the small queued batches of a partition into one batch before they are sent,
//! which saves the destination broker work. Uncompressed batches are merged immediately, and
//! compressed ones are recompressed on a worker thread. Only batches that are already queued are
//! merged, so there is no linger.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rustc_hash::FxHashMap;
use truemirror_domain::append::Span;
use truemirror_domain::partition::Gate;
use truemirror_domain::throughput::joining::{Cost, Facts, joins};
use truemirror_domain::types::{BrokerId, Codec};
use truemirror_host::workers::{self, Pool};
use truemirror_wire::batch::RawBatch;
use truemirror_wire::join::join;

use super::lane::ProduceLane;
use crate::admission::{JobAdmission, admit};
use crate::effects::{Effects, PartitionAction};
use crate::keys::{LaneKey, PartitionKey};
use crate::memory::{Memory, Reservation};
use crate::partition::{Entry, Partition, Partitions, Queued};
use crate::response::{Joined, Response};

/// The maximum size of a joined batch. It has room for all of a partition's batches in a Fetch
/// response, and is below the brokers' default of `max.message.bytes`.
const JOINED_BYTES: usize = 1024 * 1024;

/// The largest uncompressed batch that is joined. Copying a larger one costs about as much as the
/// broker saves.
const COPIED_BYTES: usize = 128 * 1024;

/// The largest compressed batch that is joined. The cost grows with its size, but the broker's
/// savings do not.
const RECOMPRESSED_BYTES: usize = 8 * 1024;

/// The maximum size of the decompressed records of a job.
const PLAIN_BYTES: usize = 512 * 1024;

/// With less room for decompressed records, a job would join too few batches.
const FEWEST_PLAIN_BYTES: usize = 64 * 1024;

/// The memory of a job, as a multiple of its decompressed records: the records, their compressed
/// form, and the codec's tables.
const WORK_FACTOR: usize = 3;

/// Partitions wait for a worker in the order of their *rank*, lowest first. This is the rank of a
/// partition that is caught up, and so need not wait for the lagging partitions on its connection.
/// Those are ranked by the serial number of their Fetch response.
const AT_ONCE: u64 = 0;

fn is_worth_joining(batch: &RawBatch) -> bool {
    match batch.header.codec() {
        Ok(Codec::None) => batch.header.size_bytes <= COPIED_BYTES,
        Ok(_) => batch.header.size_bytes <= RECOMPRESSED_BYTES,
        Err(_) => false,
    }
}

/// The batches at the front of the queue that may be joined now.
fn joinable(partition: &Partition) -> impl Iterator<Item = &RawBatch> {
    let may_join = partition.state().lead_in().is_none() && partition.machine().may_join();
    let bounds = match partition.bulk.gate() {
        Gate::Bulk(bounds) => Some(bounds),
        Gate::Open | Gate::Batches | Gate::Shut | Gate::Closing { .. } => None,
    };
    let codec = front(partition).map(|first| first.batch.header.codec_number());

    partition.queue.batches().take_while(move |batch| {
        may_join
            && is_worth_joining(batch)
            && Some(batch.header.codec_number()) == codec
            && bounds.is_none_or(|bounds| {
                bounds.admit(batch.header.end_offset(), batch.header.max_timestamp)
            })
    })
}

fn front(partition: &Partition) -> Option<&Queued> {
    match partition.queue.front()? {
        Entry::Batch(first) => Some(first),
        Entry::Hole(_) => None,
    }
}

/// Replaces the first `count` queued batches with the joined batch.
fn replace(partition: &mut Partition, batch: RawBatch, count: usize, reservation: Reservation) {
    let mut joined = Queued::new(batch, Arc::new(reservation));
    joined.span.batches = u32::try_from(count).unwrap_or(u32::MAX);
    partition.queue.join(count, joined);
}

/// Joins uncompressed batches. There must be free memory for the whole joined batch, because the
/// Fetch responses that it was copied from stay in memory until all of their batches are sent.
fn copy(partition: &mut Partition, memory: &mut Memory, broker: BrokerId, request_bytes: usize) {
    let limit_bytes = JOINED_BYTES
        .min(request_bytes)
        .min(partition.machine().config().max_batch_bytes)
        .min(memory.free_bytes(broker));

    if let Some((batch, count)) = join(joinable(partition), limit_bytes) {
        let reservation = memory.reserve_for(broker, batch.bytes.len());
        replace(partition, batch, count, reservation);
    }
}

#[derive(Debug)]
enum JoinStage {
    /// The partition waits for a worker.
    Waiting {
        lane: LaneKey,
        rank: u64,
        request_bytes: usize,
    },
    /// A worker joins these batches.
    Running {
        broker: BrokerId,
        batches: Arc<[RawBatch]>,
        /// The memory of the first batch.
        origin: Arc<Reservation>,
        _work: Reservation,
    },
    /// The next batch is sent as it is.
    Done,
}

/// A waiting partition that a worker may take. The lowest value goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct NextJob {
    rank: u64,
    key: PartitionKey,
    lane: LaneKey,
}

/// The partitions whose compressed batches are joined. Each has one job at a time.
#[derive(Debug, Default)]
pub(super) struct Joiner {
    stages: FxHashMap<PartitionKey, JoinStage>,
    /// The waiting partitions of each lane, with their ranks. No set is empty. An entry is stale if
    /// it does not match the partition's stage.
    waiting: BTreeMap<LaneKey, BTreeSet<(u64, PartitionKey)>>,
    running: usize,
    /// The number of destination brokers with a lane, when the last job began.
    brokers: usize,
    costs: BTreeMap<i16, Cost>,
}

impl Joiner {
    /// Returns the batch that a lane sends next, joined if that is worthwhile. `None` if the
    /// partition is waiting for a worker, whose result schedules it again. `is_backlog` says that
    /// the lane treats the partition as catching up.
    pub(super) fn next(
        &mut self,
        partition: &mut Partition,
        memory: &mut Memory,
        lane: &ProduceLane,
        is_backlog: bool,
        request_bytes: usize,
    ) -> Option<Span> {
        let key = partition.key();
        let first = front(partition)?;
        let rank = if is_backlog {
            first.reservation.serial()
        } else {
            AT_ONCE
        };

        match self.stages.get(&key) {
            Some(JoinStage::Running { .. }) => return None,
            Some(JoinStage::Waiting {
                lane: waiting_lane,
                rank: waiting_rank,
                ..
            }) if (*waiting_lane, *waiting_rank) == (lane.key(), rank) => return None,
            Some(JoinStage::Waiting { .. } | JoinStage::Done) | None => {}
        }

        let is_done = matches!(self.stages.remove(&key), Some(JoinStage::Done));
        if first.batch.header.codec() == Ok(Codec::None) {
            copy(partition, memory, lane.key().broker, request_bytes);
            return partition.queue.next_span();
        }
        if is_done || first.span.batches > 1 || joinable(partition).nth(1).is_none() {
            return Some(first.span);
        }

        let waiting: usize = self.waiting.values().map(BTreeSet::len).sum();
        let cost = self.costs.get(&first.batch.header.codec_number());
        let facts = Facts {
            has_backlog: partition.unfetched() > 0
                || partition.queue.is_backlog()
                || first.reservation.is_backlog(),
            is_destination_busy: lane.in_flight() > 0,
            brokers: self.brokers,
            workers: workers::count(),
            jobs: self.running.saturating_add(waiting),
            batch_cost: cost.map(Cost::per_batch).unwrap_or_default(),
        };
        if !joins(&facts) {
            return Some(first.span);
        }

        let lane = lane.key();
        self.waiting.entry(lane).or_default().insert((rank, key));
        self.stages.insert(
            key,
            JoinStage::Waiting {
                lane,
                rank,
                request_bytes,
            },
        );
        None
    }

    /// Starts jobs while workers and memory are free, for the oldest Fetch response first. Returns
    /// the partitions for which no job could be made. They send their next batch as it is.
    pub(super) fn start(
        &mut self,
        lanes: &FxHashMap<LaneKey, ProduceLane>,
        partitions: &Partitions,
        memory: &mut Memory,
        effects: &mut Effects,
    ) -> Vec<PartitionKey> {
        let mut released = Vec::new();
        while let Some(NextJob { rank, key, lane }) = self.next_job(lanes, memory) {
            self.waiting.entry(lane).or_default().remove(&(rank, key));
            self.waiting.retain(|_, waiting| !waiting.is_empty());
            let request_bytes = match self.stages.get(&key) {
                Some(JoinStage::Waiting {
                    lane: waiting_lane,
                    rank: waiting_rank,
                    request_bytes,
                }) if (*waiting_lane, *waiting_rank) == (lane, rank) => *request_bytes,
                Some(_) | None => continue,
            };
            let Some(partition) = partitions.get(key) else {
                self.stages.remove(&key);
                continue;
            };

            let stage = self.send(partition, lane.broker, rank, request_bytes, memory, effects);

            if stage.is_some() {
                self.running = self.running.saturating_add(1);
                let brokers: BTreeSet<_> = lanes.keys().map(|lane| lane.broker).collect();
                self.brokers = brokers.len();
            } else {
                released.push(key);
            }
            self.stages.insert(key, stage.unwrap_or(JoinStage::Done));
        }
        released
    }

    /// The waiting partition with the lowest rank among the lanes that may start a job.
    fn next_job(
        &self,
        lanes: &FxHashMap<LaneKey, ProduceLane>,
        memory: &Memory,
    ) -> Option<NextJob> {
        let firsts = self.waiting.iter().filter_map(|(&lane, waiting)| {
            let (rank, key) = *waiting.first()?;
            let state = lanes.get(&lane)?;

            // If the lane has older batches to send first, the result of this job would only sit in
            // memory.
            let is_next = state.oldest_backlog().is_none_or(|oldest| rank < oldest);
            let frees_memory = self.running > 0 || state.in_flight() > 0;
            let has_room = self.plain_bytes(memory, lane.broker).is_some();
            let admission = admit(self.running, rank == AT_ONCE || !frees_memory, has_room);
            (is_next && admission == JobAdmission::Granted).then_some(NextJob { rank, key, lane })
        });
        firsts.min()
    }

    /// Returns how many bytes of decompressed records the next job may use, or `None` if too little
    /// memory is free. While another job is running, the memory that long-polling Fetch requests
    /// need is left free.
    fn plain_bytes(&self, memory: &Memory, broker: BrokerId) -> Option<usize> {
        let kept = if self.running > 0 {
            memory.poll_bytes()
        } else {
            0
        };
        let bytes = memory.free_bytes(broker).saturating_sub(kept) / WORK_FACTOR;
        (bytes >= FEWEST_PLAIN_BYTES).then_some(bytes.min(PLAIN_BYTES))
    }

    /// Gives the partition's next batches to a worker. `None` if memory is short, or if fewer than
    /// two batches can be joined.
    fn send(
        &self,
        partition: &Partition,
        broker: BrokerId,
        rank: u64,
        request_bytes: usize,
        memory: &mut Memory,
        effects: &mut Effects,
    ) -> Option<JoinStage> {
        let limit_bytes = self
            .plain_bytes(memory, broker)?
            .min(partition.machine().config().max_batch_bytes);
        let first = front(partition).filter(|first| first.span.batches == 1)?;

        let mut bytes = 0_usize;
        let batches = joinable(partition).take_while(|batch| {
            bytes = bytes.saturating_add(batch.bytes.len());
            bytes <= limit_bytes.min(request_bytes)
        });
        let batches: Arc<[RawBatch]> = batches.cloned().collect();
        if batches.len() < 2 {
            return None;
        }

        let pool = if rank == AT_ONCE {
            Pool::Current
        } else {
            Pool::Backlog
        };
        let key = partition.key();
        let input = Arc::clone(&batches);
        effects.send(async move {
            let ended = workers::run(pool, move || join(input.iter(), limit_bytes)).await;
            let (batch, cpu_time) = ended.unwrap_or_default();
            Response::Joined(Box::new(Joined {
                key,
                batch,
                cpu_time,
            }))
        });
        Some(JoinStage::Running {
            broker,
            batches,
            origin: Arc::clone(&first.reservation),
            _work: memory.reserve_for(broker, limit_bytes.saturating_mul(WORK_FACTOR)),
        })
    }

    /// Queues the result of a job, if the queue still begins with the job's batches.
    pub(super) fn ended(
        &mut self,
        joined: Joined,
        partitions: &mut Partitions,
        memory: &mut Memory,
        effects: &mut Effects,
    ) {
        let Joined {
            key,
            batch,
            cpu_time,
        } = joined;
        self.running = self.running.saturating_sub(1);
        let stage = self.stages.remove(&key);
        let Some(JoinStage::Running {
            broker,
            batches,
            origin,
            ..
        }) = stage
        else {
            return;
        };
        let Some(partition) = partitions.get_mut(key) else {
            return;
        };

        if let Some((batch, count)) = batch {
            self.costs
                .entry(batch.header.codec_number())
                .or_default()
                .add(cpu_time, count);

            // The batches are compared by address, not by offset: a queue that was dropped and
            // fetched again may have other records at the same offsets.
            let address = |batch: &RawBatch| batch.bytes.as_ptr();
            let is_current = joinable(partition)
                .take(count)
                .map(address)
                .eq(batches.iter().take(count).map(address));
            if is_current {
                let reservation = memory
                    .reserve_for(broker, batch.bytes.len())
                    .in_place_of(&origin);
                replace(partition, batch, count, reservation);
            }
        }

        self.stages.insert(key, JoinStage::Done);
        effects.schedule(key, PartitionAction::Append);
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::types::LeaderEpoch;
    use truemirror_wire::encode::{BatchOptions, encode_raw_batch};
    use truemirror_wire::records::Record;

    use super::*;
    use crate::tests::Harness;

    /// Queues a batch with a record of this size.
    fn queue(harness: &mut Harness, key: PartitionKey, codec: Codec, bytes: usize) {
        let partition = harness.partition(key);
        let record = Record {
            offset: partition.queue.reading().offset,
            timestamp: 0,
            key: None,
            value: Some((0..bytes).map(|_| rand::random::<u8>()).collect()),
            headers: Vec::new(),
        };
        let options = BatchOptions::plain(codec);
        let batch =
            encode_raw_batch(&[record], partition.queue.reading().offset, &options).unwrap();
        harness.queue_batch(key, batch);
    }

    /// Offers the partition to a busy lane. `meanwhile` happens while a worker has its batches.
    /// Returns the number of the source's batches in the batch to send.
    fn join_with(
        harness: &mut Harness,
        key: PartitionKey,
        meanwhile: impl FnOnce(&mut Harness),
    ) -> u32 {
        let mut joiner = Joiner::default();
        let at = harness.lane(key);
        let mut lanes = FxHashMap::default();
        lanes
            .entry(at)
            .or_insert_with(|| ProduceLane::new(at))
            .sent(false, 0);
        let next = |joiner: &mut Joiner, harness: &mut Harness| {
            let partition = harness.mirror.partitions.get_mut(key).unwrap();
            let memory = &mut harness.mirror.memory;
            joiner.next(partition, memory, &lanes[&at], false, usize::MAX)
        };
        if let Some(span) = next(&mut joiner, harness) {
            assert_eq!(harness.partition(key).queue.next_span(), Some(span));
            return span.batches;
        }
        let mirror = &mut harness.mirror;
        let released = joiner.start(
            &lanes,
            &mirror.partitions,
            &mut mirror.memory,
            &mut mirror.effects,
        );
        if released.is_empty() {
            assert_eq!(next(&mut joiner, harness), None);
            let Some(Response::Joined(joined)) = harness.job_result() else {
                panic!("no job");
            };
            meanwhile(harness);
            let mirror = &mut harness.mirror;
            joiner.ended(
                *joined,
                &mut mirror.partitions,
                &mut mirror.memory,
                &mut mirror.effects,
            );
        }
        let span = next(&mut joiner, harness).unwrap();
        assert_eq!(harness.partition(key).queue.next_span(), Some(span));
        assert!(joiner.stages.is_empty() && joiner.waiting.is_empty() && joiner.running == 0);
        span.batches
    }

    fn join(harness: &mut Harness, key: PartitionKey) -> u32 {
        join_with(harness, key, |_| {})
    }

    #[tokio::test(start_paused = true)]
    async fn compressed_batches_are_not_merged_without_memory_or_after_the_queue_is_dropped() {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        let queue_two = |harness: &mut Harness| {
            queue(harness, key, Codec::Zstd, 10);
            queue(harness, key, Codec::Zstd, 10);
        };
        queue_two(&mut harness);
        let free = harness.mirror.memory.free_bytes(BrokerId(1));
        let others = harness.mirror.memory.reserve_for(BrokerId(1), free);
        assert_eq!(join(&mut harness, key), 1);
        drop(others);
        let fetch_again = |harness: &mut Harness| {
            harness.partition(key).drop_queue();
            queue_two(harness);
        };
        assert_eq!(join_with(&mut harness, key, fetch_again), 1);
        assert_eq!(join(&mut harness, key), 2);
        assert!(harness.mirror.memory.free_bytes(BrokerId(1)) > free);
    }

    #[tokio::test(start_paused = true)]
    async fn batches_are_merged_up_to_the_next_offset_hole_if_memory_is_available() {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        for _ in 0..3 {
            queue(&mut harness, key, Codec::None, 10);
        }
        harness.partition(key).push_hole(20, LeaderEpoch(1));
        queue(&mut harness, key, Codec::None, 10);

        let free = harness.mirror.memory.free_bytes(BrokerId(1));
        let others = harness.mirror.memory.reserve_for(BrokerId(1), free);
        assert_eq!(join(&mut harness, key), 1);
        drop(others);
        assert_eq!(join(&mut harness, key), 3);
        assert_eq!(harness.partition(key).queue.len(), 3);
        assert!(harness.mirror.memory.free_bytes(BrokerId(1)) > free);
    }

    #[tokio::test(start_paused = true)]
    async fn only_batches_below_the_size_limit_of_their_codec_are_merged() {
        for (codec, bytes, batches) in [
            (Codec::None, 130_000, 2),
            (Codec::None, 140_000, 1),
            (Codec::Lz4, 4_000, 2),
            (Codec::Lz4, 9_000, 1),
            (Codec::Snappy, 4_000, 2),
            (Codec::Snappy, 9_000, 1),
            (Codec::Zstd, 4_000, 2),
            (Codec::Zstd, 9_000, 1),
            (Codec::Gzip, 4_000, 2),
            (Codec::Gzip, 9_000, 1),
        ] {
            let mut harness = Harness::new();
            let key = harness.mirroring(10);
            queue(&mut harness, key, codec, bytes);
            queue(&mut harness, key, codec, bytes);
            assert_eq!(join(&mut harness, key), batches, "{codec:?}, {bytes} bytes");
        }
    }
}
