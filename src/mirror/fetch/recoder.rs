//! Re-encodes fetched batches on worker threads, and queues the results in offset order.
//!
//! Most batches are copied byte for byte. A batch must be re-encoded (*recoded*) if it lacks some
//! offsets, for example after compaction, or if the source broker set its timestamps.
//! `domain::records::plan` decides which batches need it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use truemirror_domain::error_chain::chain;
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::types::{BrokerId, LeaderEpoch};
use truemirror_host::workers::{self, Pool};
use truemirror_wire::batch::RawBatch;
use truemirror_wire::recode::{Piece, RecodeError, RecodeLimits, recode};
use truemirror_wire::records::RecordsError;

use crate::admission::{JobAdmission, admit};
use crate::context::Context;
use crate::effects::{Effects, PartitionAction};
use crate::keys::PartitionKey;
use crate::memory::{Memory, Reservation};
use crate::partition::{Entry, Hole, Partition, Partitions, Queued};
use crate::response::{Recoded, Response};

/// A batch is expected to decompress to this many times its size, at most.
const RATIO: usize = 8;

/// The room for the decompressed records of even the smallest batch.
const SMALLEST_ROOM: usize = 64 * 1024;

/// The size of a job. The results of a larger job would reach the destination broker all at once,
/// and other partitions would wait for them. A response with more bytes goes to the worker pool for
/// lagging partitions, even if its partition is caught up.
const JOB_BYTES: usize = 128 * 1024;

/// One piece of a partition's Fetch response: a batch, or a hole.
#[derive(Debug)]
pub(super) enum Part {
    Batch(RawBatch),
    /// A batch that is encoded again, from this offset on.
    Recode(RawBatch, i64),
    /// A hole, given by the next offset after it and the source's leader epoch there.
    Hole(i64, LeaderEpoch),
}

impl Part {
    /// The next offset after the part, and the source's epoch there.
    pub(super) fn end(&self) -> (i64, LeaderEpoch) {
        match self {
            Self::Batch(batch) | Self::Recode(batch, _) => (
                batch.header.end_offset(),
                batch.header.partition_leader_epoch,
            ),
            Self::Hole(end_offset, epoch) => (*end_offset, *epoch),
        }
    }

    fn size_bytes(&self) -> usize {
        match self {
            Self::Batch(batch) | Self::Recode(batch, _) => batch.bytes.len(),
            Self::Hole(..) => 0,
        }
    }
}

/// Splits the response for a partition into the parts of each job.
fn split(parts: Vec<Part>) -> Vec<Vec<Part>> {
    let mut jobs = Vec::new();
    let mut job = Vec::new();
    let mut bytes = 0_usize;
    for part in parts {
        if matches!(part, Part::Recode(..)) {
            if bytes > 0 && bytes.saturating_add(part.size_bytes()) > JOB_BYTES {
                jobs.push(std::mem::take(&mut job));
                bytes = 0;
            }
            bytes = bytes.saturating_add(part.size_bytes());
        }
        job.push(part);
    }
    jobs.push(job);
    jobs
}

/// One job: consecutive parts of the response for a partition.
#[derive(Debug)]
struct Recoding {
    id: u64,
    key: PartitionKey,
    broker: BrokerId,
    first_offset: i64,
    parts: Vec<Part>,
    /// The memory of the response.
    reservation: Arc<Reservation>,
    pool: Pool,
    /// The limit for the decompressed records of one batch. `None` after a batch has exceeded it.
    room_bytes: Option<usize>,
    /// The memory for the work: the results, and one batch's records as read, as written and
    /// compressed.
    work_bytes: usize,
}

#[derive(Debug)]
struct Running {
    job: Recoding,
    /// The job is exempt from `room_bytes`: its batches may decompress to as much as
    /// `limits.memory`.
    is_unbounded: bool,
    _work: Option<Reservation>,
}

/// The jobs of a mirror. The memory of their responses bounds their number.
#[derive(Debug, Default)]
pub(super) struct Recoder {
    last_id: u64,
    current: VecDeque<Recoding>,
    backlog: VecDeque<Recoding>,
    running: BTreeMap<u64, Running>,
}

impl Recoder {
    /// Creates jobs for the parts, which start at the partition's next offset. The partition's
    /// queue keeps a slot for the result of each job, and the next fetch continues after them.
    pub(super) fn add(
        &mut self,
        partition: &mut Partition,
        parts: Vec<Part>,
        reservation: &Arc<Reservation>,
        broker: BrokerId,
    ) {
        let response_bytes: usize = parts.iter().map(Part::size_bytes).sum();

        let mut jobs = Vec::new();
        for parts in split(parts) {
            let Some((end_offset, epoch)) = parts.last().map(Part::end) else {
                return;
            };
            let bytes: usize = parts.iter().map(Part::size_bytes).sum();
            let largest = parts.iter().map(Part::size_bytes).max().unwrap_or(0);
            let room_bytes = largest.saturating_mul(RATIO).max(SMALLEST_ROOM);
            let work_bytes = room_bytes
                .saturating_mul(2)
                .saturating_add(largest)
                .saturating_add(bytes);

            self.last_id = self.last_id.wrapping_add(1);
            jobs.push(Recoding {
                id: self.last_id,
                key: partition.key(),
                broker,
                first_offset: partition.queue.reading().offset,
                parts,
                reservation: Arc::clone(reservation),
                pool: Pool::Current,
                room_bytes: Some(room_bytes),
                work_bytes,
            });
            partition
                .queue
                .await_job(self.last_id, end_offset, epoch, bytes);
        }

        // The worker pool is chosen last. Only now does `unfetched` count the whole response as
        // fetched, and so show whether the partition is lagging.
        if partition.unfetched() > 0 || response_bytes > JOB_BYTES {
            let jobs = jobs.into_iter().map(|job| Recoding {
                pool: Pool::Backlog,
                ..job
            });
            self.backlog.extend(jobs);
        } else {
            self.current.extend(jobs);
        }
    }

    /// Starts jobs while workers and memory are free. One job of each pool may run even without
    /// free memory, because the memory of a response is freed only after its jobs have run.
    pub(super) fn start(
        &mut self,
        partitions: &Partitions,
        memory: &mut Memory,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let mut lacking_memory = None;
        for (pool, jobs) in [
            (Pool::Current, &mut self.current),
            (Pool::Backlog, &mut self.backlog),
        ] {
            while let Some(job) = jobs.pop_front() {
                let partition = partitions.get(job.key);
                let Some(partition) = partition.filter(|partition| partition.queue.awaits(job.id))
                else {
                    continue;
                };

                let others = || {
                    self.running
                        .values()
                        .filter(|running| running.job.pool == pool)
                };
                let (is_first, is_unbounded) = match pool {
                    Pool::Current => (others().next().is_none(), false),
                    Pool::Backlog => {
                        let is_first = !others().any(|running| running.is_unbounded);
                        (is_first, is_first)
                    }
                };

                let has_room = memory.has_room_for_poll(job.broker, job.work_bytes);
                let fits = has_room && job.room_bytes.is_some();
                let admission = admit(others().count(), is_first, fits);
                if admission != JobAdmission::Granted {
                    if admission == JobAdmission::NoMemory && !has_room {
                        lacking_memory = Some((job.broker, job.work_bytes));
                    }
                    jobs.push_front(job);
                    break;
                }

                let memory_bytes = cx.parts.memory_bytes.load(Ordering::Relaxed);
                let decompressed_bytes = match job.room_bytes {
                    Some(room_bytes) if !is_unbounded => room_bytes.min(memory_bytes),
                    _ => memory_bytes,
                };
                let limits = RecodeLimits {
                    decompressed_bytes,
                    batch_bytes: partition.machine().config().max_batch_bytes,
                };
                send(&job, limits, effects);

                let running = Running {
                    _work: has_room.then(|| memory.reserve_for(job.broker, job.work_bytes)),
                    job,
                    is_unbounded,
                };
                self.running.insert(running.job.id, running);
            }
        }
        memory.keep_for_job(lacking_memory);
    }

    /// Queues the result of a job. Returns the broker whose memory the job has used.
    pub(super) fn ended(
        &mut self,
        recoded: Recoded,
        partitions: &mut Partitions,
        memory: &mut Memory,
        effects: &mut Effects,
    ) -> Option<BrokerId> {
        let Recoded { id, results } = recoded;
        let Running {
            mut job,
            is_unbounded,
            ..
        } = self.running.remove(&id)?;
        let key = job.key;
        let broker = job.broker;
        let lacks_room = matches!(
            results.last(),
            Some(Err(RecodeError::Read(RecordsError::TooLarge { .. })))
        );

        if lacks_room && !is_unbounded {
            job.pool = Pool::Backlog;
            job.room_bytes = None;
            self.backlog.push_front(job);
        } else if let Some(partition) = partitions.get_mut(key) {
            let (entries, failure) = entries(job, results, memory);
            let is_filling = partition.machine().is_filling();
            partition.queue.end_job(id, entries, failure, is_filling);
            effects.schedule_all(
                key,
                [PartitionAction::FailIfBlocked, PartitionAction::Append],
            );
        }
        Some(broker)
    }
}

/// Gives a job to a worker, which stops at the first batch that it cannot encode.
fn send(job: &Recoding, limits: RecodeLimits, effects: &mut Effects) {
    let batches = job.parts.iter().filter_map(|part| match part {
        Part::Recode(batch, from) => Some((batch.clone(), *from)),
        Part::Batch(_) | Part::Hole(..) => None,
    });
    let batches: Vec<_> = batches.collect();
    let id = job.id;
    let pool = job.pool;

    let work = move || {
        let mut results = Vec::new();
        for (batch, from) in batches {
            results.push(recode(&batch, from, limits));
            if results.last().is_some_and(Result::is_err) {
                break;
            }
        }
        results
    };

    effects.send(async move {
        let ended = workers::run(pool, work).await;
        let results = ended.map(|(results, _)| results).unwrap_or_default();
        Response::Recoded(Recoded { id, results })
    });
}

/// Returns the queue entries of a completed job. They end before the first batch that cannot be
/// encoded, if there is one, and the reason for that is returned too.
fn entries(
    job: Recoding,
    results: Vec<Result<Vec<Piece>, RecodeError>>,
    memory: &mut Memory,
) -> (Vec<Entry>, Option<Reason>) {
    let mut entries = Vec::new();
    let mut results = results.into_iter();
    let hole = |before: &[Entry], end_offset, epoch| {
        Entry::Hole(Hole {
            first_offset: before.last().map_or(job.first_offset, Entry::end_offset),
            end_offset,
            epoch,
            begun: None,
        })
    };

    for part in job.parts {
        let (end_offset, epoch) = part.end();
        match part {
            Part::Batch(batch) => entries.push(Entry::Batch(Queued::new(
                batch,
                Arc::clone(&job.reservation),
            ))),
            Part::Hole(..) => entries.push(hole(&entries, end_offset, epoch)),
            Part::Recode(..) => {
                let pieces = match results.next() {
                    Some(Ok(pieces)) => pieces,
                    Some(Err(error)) => return (entries, Some(unreadable(Some(&error)))),
                    None => return (entries, Some(unreadable(None))),
                };
                for piece in pieces {
                    let entry = match piece {
                        Piece::Hole { end_offset } => hole(&entries, end_offset, epoch),
                        Piece::Batch(batch) => {
                            let reservation = memory.reserve_for(job.broker, batch.bytes.len());
                            Entry::Batch(Queued::new(
                                batch,
                                Arc::new(reservation.in_place_of(&job.reservation)),
                            ))
                        }
                    };
                    entries.push(entry);
                }
            }
        }
    }
    (entries, None)
}

/// Builds the reason why a batch cannot be re-encoded, with advice. `error` is `None` if the worker
/// has panicked.
fn unreadable(error: Option<&RecodeError>) -> Reason {
    let advice = match error {
        Some(RecodeError::Read(RecordsError::TooLarge { .. })) => {
            "raise limits.memory, which limits the size of a decompressed batch, and restart the \
             process"
        }
        Some(RecodeError::Read(_)) => "is the source log damaged?",
        Some(RecodeError::Write { .. }) | None => "exclude the topic",
    };
    let cause = match error {
        Some(error) => chain(error).to_string(),
        None => "the codec panicked".to_owned(),
    };

    let facts = format!(
        "truemirror must encode a batch again, because the batch lacks offsets or the source \
         broker set its timestamps: {cause}"
    );
    Reason::new(Code::RecodeFailed, facts).with_remedy(advice)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use truemirror_domain::types::{BatchHeader, Codec};
    use truemirror_wire::encode::{BatchOptions, encode_raw_batch};
    use truemirror_wire::records::Record;

    use super::*;
    use crate::tests::{Harness, response};

    /// A batch from `base_offset` on, with records of `bytes` at `offsets`.
    fn batch(base_offset: i64, offsets: &[i64], bytes: usize) -> RawBatch {
        encoded(base_offset, offsets, bytes, Codec::Zstd)
    }

    fn encoded(base_offset: i64, offsets: &[i64], bytes: usize, codec: Codec) -> RawBatch {
        let record = |offset: &i64| Record {
            offset: *offset,
            timestamp: 0,
            key: None,
            value: Some(Bytes::from(vec![0; bytes])),
            headers: Vec::new(),
        };
        let records: Vec<_> = offsets.iter().map(record).collect();
        encode_raw_batch(&records, base_offset, &BatchOptions::plain(codec)).unwrap()
    }

    /// Takes a response, and returns the result of its job without handling it.
    fn fetched(
        harness: &mut Harness,
        key: PartitionKey,
        batches: Vec<RawBatch>,
    ) -> Option<Response> {
        let end = batches.last().unwrap().header.end_offset();
        harness.fetched(key, response(end, end, batches));
        harness.job_result()
    }

    /// Each entry as its end offset and whether it has records.
    fn shape(harness: &mut Harness, key: PartitionKey) -> Vec<(i64, bool)> {
        let entries = harness.partition(key).queue.entries();
        entries
            .map(|entry| (entry.end_offset(), matches!(entry, Entry::Batch(_))))
            .collect()
    }

    #[tokio::test(start_paused = true)]
    async fn responses_keep_their_order_whichever_job_ends_first() {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        let first = fetched(&mut harness, key, vec![batch(10, &[10, 12], 1)]).unwrap();
        assert!(fetched(&mut harness, key, vec![batch(13, &[13], 1)]).is_none());
        let third = fetched(&mut harness, key, vec![batch(15, &[16], 1)]).unwrap();
        harness.handle(third);
        assert_eq!(shape(&mut harness, key), []);
        assert!(!harness.partition(key).queue.is_empty());
        harness.handle(first);
        assert_eq!(
            shape(&mut harness, key),
            [
                (11, true),
                (12, false),
                (13, true),
                (14, true),
                (16, false),
                (17, true)
            ]
        );
        assert_eq!(harness.partition(key).queue.reading().offset, 17);
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_batches_of_a_large_response_do_not_wait_for_the_last() {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        let batches = [10, 12, 14].map(|base| encoded(base, &[base + 1], 50_000, Codec::None));
        let first = fetched(&mut harness, key, batches.into()).unwrap();
        let second = harness.job_result().unwrap();
        harness.handle(first);
        let all = [11, 12, 13, 14, 15, 16].map(|end| (end, end % 2 == 0));
        assert_eq!(shape(&mut harness, key), all[..4]);
        harness.handle(second);
        assert_eq!(shape(&mut harness, key), all);
    }

    #[tokio::test(start_paused = true)]
    async fn a_re_encoded_batch_is_discarded_if_its_queue_was_dropped_meanwhile() {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        let old = fetched(&mut harness, key, vec![batch(10, &[11], 1)]).unwrap();
        harness.partition(key).drop_queue();
        let new = fetched(&mut harness, key, vec![batch(10, &[12], 1)]).unwrap();
        harness.handle(old);
        assert_eq!(shape(&mut harness, key), []);
        harness.handle(new);
        assert_eq!(shape(&mut harness, key), [(12, false), (13, true)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_that_decompresses_beyond_its_memory_limit_is_retried_in_a_second_job() {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        let first = fetched(&mut harness, key, vec![batch(10, &[11], 1 << 20)]).unwrap();
        harness.handle(first);
        assert_eq!(shape(&mut harness, key), []);
        let second = harness.job_result().unwrap();
        harness.handle(second);
        assert_eq!(shape(&mut harness, key), [(11, false), (12, true)]);
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_after_an_unreadable_batch_is_queued() {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        let mut damaged = batch(11, &[12], 1);
        damaged.header.attributes &= !BatchHeader::CODEC_MASK;
        let first = fetched(&mut harness, key, vec![batch(10, &[10], 1), damaged]).unwrap();
        assert!(fetched(&mut harness, key, vec![batch(13, &[13], 1)]).is_none());
        harness.handle(first);
        assert_eq!(shape(&mut harness, key), [(11, true)]);
        let queue = &harness.partition(key).queue;
        assert_eq!((queue.len(), queue.reading().offset), (1, 11));
        assert_eq!(queue.reading().blockage().unwrap().0, "unfaithful");
    }
}
