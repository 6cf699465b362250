//! Encodes the batches of a bulk fill on worker threads.
//!
//! Each job turns the first entries of a partition's queue into one batch of records and fillers.
//! The result is kept here until the next Produce request takes it; `batches` then puts it into the
//! queue.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::partition::Gate;
use truemirror_domain::types::BrokerId;
use truemirror_host::workers::{self, Pool};
use truemirror_wire::fillers::{FillOptions, Filled, Part, WORK_BYTES, fill};

use crate::admission::{JobAdmission, admit};
use crate::effects::{Effects, PartitionAction};
use crate::keys::PartitionKey;
use crate::memory::{Memory, Reservation};
use crate::partition::{Entry, Partition, Partitions};
use crate::response::Response;

fn part(entry: &Entry) -> Part {
    match entry {
        Entry::Batch(queued) => Part::Batch(queued.batch.clone()),
        Entry::Hole(hole) => Part::Hole {
            end_offset: hole.end_offset,
            epoch: hole.epoch,
        },
    }
}

/// How far the encoding of a partition's next batch has progressed.
#[derive(Debug)]
pub(super) enum Encoding {
    /// The job cannot start, because no worker or not enough memory is available.
    Waiting,
    /// A worker is encoding the batch. The partition is scheduled again when it finishes.
    Running,
    /// The job has finished, with this result of [`fill`].
    Done(Option<Filled>),
}

#[derive(Debug)]
struct FillerBatch {
    broker: BrokerId,
    options: FillOptions,
    parts: Arc<[Part]>,
    encoding: Encoding,
    _work: Reservation,
}

impl FillerBatch {
    fn is_running(&self) -> bool {
        matches!(self.encoding, Encoding::Running)
    }

    /// Whether the queue still starts with the entries that this job encoded. The queue may have
    /// been dropped and fetched again in the meantime.
    fn is_current(&self, partition: &Partition) -> bool {
        let mut queued = partition.queue.entries().map(part);
        (self.parts.iter()).all(|part| queued.next().as_ref() == Some(part))
    }
}

/// The encoding jobs of a mirror, at most one per partition. They are limited per destination
/// broker, so results that are waiting for a slow broker do not delay the others.
#[derive(Debug, Default)]
pub(crate) struct Encoder {
    jobs: BTreeMap<PartitionKey, FillerBatch>,
}

impl Encoder {
    /// Returns the finished batch for the first `entries` of the partition's queue, or starts a job
    /// to encode it.
    pub(super) fn next(
        &mut self,
        partition: &Partition,
        options: FillOptions,
        entries: usize,
        broker: BrokerId,
        memory: &mut Memory,
        effects: &mut Effects,
    ) -> Encoding {
        let key = partition.key();
        if self.jobs.get(&key).is_some_and(FillerBatch::is_running) {
            return Encoding::Running;
        }
        if let Some(job) = self.jobs.remove(&key)
            && job.options == options
            && job.parts.len() <= entries
            && job.is_current(partition)
        {
            return job.encoding;
        }

        let others = self
            .jobs
            .values()
            .filter(|job| job.broker == broker)
            .count();
        let has_room = memory.has_room_for_poll(broker, WORK_BYTES);
        if admit(others, others == 0, has_room) != JobAdmission::Granted {
            return Encoding::Waiting;
        }

        let parts: Arc<[Part]> = partition.queue.entries().take(entries).map(part).collect();
        let input = Arc::clone(&parts);
        effects.send(async move {
            let ended = workers::run(Pool::Backlog, move || fill(&input, options)).await;
            Response::Encoded(key, Box::new(ended.and_then(|(filled, _)| filled)))
        });

        // Leave enough memory for the long-polling Fetch requests of other partitions.
        let spare_bytes = (memory.free_bytes(broker)).saturating_sub(2 * memory.poll_bytes());
        let job = FillerBatch {
            broker,
            options,
            parts,
            encoding: Encoding::Running,
            _work: memory.reserve_for(broker, WORK_BYTES.min(spare_bytes)),
        };
        self.jobs.insert(key, job);
        Encoding::Running
    }

    pub(crate) fn ended(
        &mut self,
        key: PartitionKey,
        filled: Option<Filled>,
        effects: &mut Effects,
    ) {
        if let Some(job) = self.jobs.get_mut(&key) {
            job.encoding = Encoding::Done(filled);
            effects.schedule(key, PartitionAction::Append);
        }
    }

    /// Discards finished batches that their partitions cannot append now, so that other partitions
    /// can start a job.
    pub(crate) fn drop_unused(&mut self, partitions: &Partitions) {
        self.jobs.retain(|key, job| {
            job.is_running()
                || partitions.get(*key).is_some_and(|partition| {
                    matches!(partition.bulk.gate(), Gate::Bulk(_))
                        && partition.may_append()
                        && partition.machine().cursor() == Some(job.options.first_offset)
                        && job.is_current(partition)
                })
        });
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::types::LeaderEpoch;

    use super::*;
    use crate::tests::Harness;

    fn next(
        encoder: &mut Encoder,
        harness: &mut Harness,
        key: PartitionKey,
        batch_bytes: usize,
    ) -> Encoding {
        let options = FillOptions {
            first_offset: 10,
            batch_bytes,
        };
        let mirror = &mut harness.mirror;
        let partition = mirror.partitions.get(key).unwrap();
        encoder.next(
            partition,
            options,
            1,
            BrokerId(1),
            &mut mirror.memory,
            &mut mirror.effects,
        )
    }

    fn end_job(encoder: &mut Encoder, harness: &mut Harness) {
        let Some(Response::Encoded(key, filled)) = harness.job_result() else {
            panic!("no job");
        };
        encoder.ended(key, *filled, &mut harness.mirror.effects);
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_is_encoded_again_if_the_offsets_to_fill_or_the_size_limit_have_changed() {
        for (hole_end, batch_bytes, jobs, fillers) in
            [(50, 999, 1, 40), (30, 999, 2, 20), (50, 900, 2, 40)]
        {
            let mut harness = Harness::new();
            let mut encoder = Encoder::default();
            let key = harness.mirroring(10);
            harness.partition(key).push_hole(50, LeaderEpoch(1));
            next(&mut encoder, &mut harness, key, 999);
            harness.partition(key).drop_queue();
            harness.partition(key).push_hole(hole_end, LeaderEpoch(1));
            for _ in 0..jobs {
                let found = next(&mut encoder, &mut harness, key, batch_bytes);
                assert!(matches!(found, Encoding::Running), "{found:?}");
                end_job(&mut encoder, &mut harness);
            }
            let found = next(&mut encoder, &mut harness, key, batch_bytes);
            assert!(
                matches!(&found, Encoding::Done(Some(one)) if one.fillers == fillers),
                "{found:?}"
            );
            assert!(encoder.jobs.is_empty());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_unneeded_encoding_job_is_dropped_only_after_it_has_completed() {
        let mut harness = Harness::new();
        let mut encoder = Encoder::default();
        let key = harness.mirroring(10);
        harness.partition(key).push_hole(50, LeaderEpoch(1));
        next(&mut encoder, &mut harness, key, 999);
        encoder.drop_unused(&harness.mirror.partitions);
        assert_eq!(encoder.jobs.len(), 1);
        end_job(&mut encoder, &mut harness);
        encoder.drop_unused(&harness.mirror.partitions);
        assert!(encoder.jobs.is_empty());
    }
}
