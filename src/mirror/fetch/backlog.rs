//! Fetches the partitions that have a backlog, round-robin and on separate lanes, so that the long
//! poll for all other partitions stays small and fast. `domain::throughput::fetch_sizes` sizes the
//! requests.
//!
//! A partition joins the backlog after a long poll that has left records unfetched. It then
//! alternates between the `waiting` queue and a request in flight, and so is never in two requests
//! at once. It returns to the long poll when it has caught up, cannot be fetched, or its request
//! fails. Leaving the backlog skips no record: each request starts at the partition's next offset
//! to fetch.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::memory::Overhead;
use truemirror_domain::throughput::fetch_sizes::Distance;
use truemirror_kafka::cluster::Lane;
use truemirror_kafka::records::fetcher::FetchOutcome;

use super::entry_bytes;
use super::request::{FetchConnection, Request, may_fetch};
use crate::context::Context;
use crate::keys::{FetcherKey, PartitionKey};
use crate::memory::Memory;
use crate::partition::Partitions;
use crate::response::Requested;

/// The number of partitions in a request. A broker looks at each of them, even if the response is
/// full.
const PARTITIONS_PER_REQUEST: usize = 32;

/// A request names all waiting partitions this often, so that their lag stays current.
const LAG_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The partitions with a backlog of one fetcher.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// All partitions with a backlog. Each is either in `waiting` or in a request in flight.
    members: BTreeSet<PartitionKey>,
    /// The partitions for the next requests, in the order in which they are served.
    waiting: VecDeque<PartitionKey>,
    /// The connections without a request in flight.
    idle: Vec<FetchConnection>,
    /// The number of requests in flight, each on its own connection.
    in_flight: usize,
    /// Measurements of the network to the source, which decide the number and size of requests.
    distance: Distance,
    /// The memory that queue entries needed on top of the batch bytes, in the last response with
    /// batches. Requests shrink accordingly. Otherwise the entries of tiny batches would take the
    /// memory that is meant for merging them.
    overhead: Overhead,
    /// The budget for the records of all requests together, as of the last request.
    memory_bytes: usize,
    /// When the last request was sent.
    sent_at: Option<Instant>,
    /// When a request last named all waiting partitions.
    all_requested_at: Option<Instant>,
}

impl Backlog {
    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    pub(super) fn has(&self, key: PartitionKey) -> bool {
        self.members.contains(&key)
    }

    pub(super) fn has_requests(&self) -> bool {
        self.in_flight > 0
    }

    pub(super) fn sent_at(&self) -> Option<Instant> {
        self.sent_at
    }

    /// Returns the round-trip time to the source if it limits the catch-up, that is, if more memory
    /// for requests in flight would make it faster.
    pub(super) fn limiting_round_trip(&self) -> Option<Duration> {
        (self.distance).limiting_round_trip(self.len(), self.memory_bytes, self.in_flight)
    }

    pub(super) fn idle_lanes(&self) -> impl Iterator<Item = Lane> {
        self.idle.iter().map(|connection| connection.lane)
    }

    pub(super) fn take_idle(&mut self) -> Option<FetchConnection> {
        self.idle.pop()
    }

    /// Takes back the connection of a request that has ended.
    pub(super) fn release(&mut self, connection: FetchConnection) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.idle.push(connection);
    }

    /// Updates the latency estimate from any request of the fetcher. A failed request has no
    /// `outcome`.
    pub(super) fn measure(
        &mut self,
        outcome: Option<&FetchOutcome>,
        round_trip: Option<Duration>,
        took: Duration,
    ) {
        let Some(outcome) = outcome else {
            self.distance = Distance::default();
            return;
        };

        self.distance.measured(round_trip.unwrap_or(took).min(took));
        let batches = outcome
            .partitions
            .iter()
            .flat_map(|fetched| &fetched.batches);
        if let Some(largest) = batches.map(|batch| batch.bytes.len()).max() {
            self.distance.answered(outcome.record_bytes, largest, took);
            self.overhead = Overhead::of(entry_bytes(outcome), outcome.record_bytes);
        }
    }

    /// Adds the partitions whose records did not all fit into a long poll. They go before the
    /// waiting partitions, the smallest backlog first. A partition for which the source keeps
    /// returning no batch stays in the long poll.
    pub(super) fn enter(&mut self, polled: &[Requested], partitions: &Partitions) {
        let polled = polled.iter().filter_map(|entry| partitions.get(entry.key));
        let lagging = polled.filter(|partition| {
            partition.unfetched() > 0 && !partition.queue.reading().lacks_batch()
        });
        let lagging: BTreeSet<_> = lagging
            .map(|partition| (partition.unfetched(), partition.key()))
            .collect();

        for (_, member) in lagging.into_iter().rev() {
            if self.members.insert(member) {
                self.waiting.push_front(member);
            }
        }
    }

    /// Removes the partitions of a request that has ended, so that the long poll serves them again.
    pub(super) fn leave(&mut self, requested: &[Requested]) {
        for entry in requested {
            self.members.remove(&entry.key);
        }
    }

    /// The next request, if a request is due. All requests together may use `memory_bytes`. Also
    /// removes the waiting partitions that no longer belong in this backlog.
    pub(super) fn next_request(
        &mut self,
        key: FetcherKey,
        memory_bytes: usize,
        partitions: &Partitions,
        memory: &Memory,
        cx: &Context,
    ) -> Option<Request> {
        let config = cx.parts.config.fetch;
        let now = Instant::now();

        // Divide the memory among the requests, and each request among its partitions.
        let record_bytes = self.overhead.records_in(memory_bytes);
        let planned = self.distance.requests(self.len(), record_bytes);
        let partitions_per_request = self
            .len()
            .div_ceil(planned.count)
            .clamp(1, PARTITIONS_PER_REQUEST);
        let (max_bytes, partition_bytes) =
            config.backlog_sizes(planned.bytes, partitions_per_request);
        let reserved_bytes = self.overhead.memory_for(max_bytes);
        if self.in_flight >= planned.count
            || !memory.has_room_for_backlog(key.destination, reserved_bytes)
        {
            return None;
        }

        // A response has the end offsets only of the partitions that were named. If they do not all
        // fit into the requests in flight, the lag of the others would go stale.
        let requests_all_waiting = self.len()
            > planned.count.saturating_mul(partitions_per_request)
            && self
                .all_requested_at
                .is_none_or(|at| at + LAG_REFRESH_INTERVAL <= now);
        let mut members = Vec::new();
        for _ in 0..self.waiting.len() {
            let member = self.waiting.pop_front()?;
            let partition = partitions.get(member).filter(|partition| {
                partition.source.fetcher() == Some(key)
                    && partition.unfetched() > 0
                    && may_fetch(partition, cx)
            });
            match partition {
                // It has caught up, has another fetcher, or may not fetch now.
                None => {
                    self.members.remove(&member);
                }
                // The destination has yet to take its earlier batches, so it waits another round.
                Some(partition) if partition.queue.bytes() > partition_bytes => {
                    self.waiting.push_back(member)
                }
                Some(_) => members.push(member),
            }
            if members.len() >= partitions_per_request && !requests_all_waiting {
                break;
            }
        }

        if members.is_empty() {
            return None;
        }

        if requests_all_waiting {
            self.all_requested_at = Some(now);
        }
        self.memory_bytes = record_bytes;
        self.sent_at = Some(now);
        self.in_flight = self.in_flight.saturating_add(1);
        Some(Request {
            members,
            max_bytes,
            reserved_bytes,
            partition_bytes,
            min_bytes: 1,
            max_wait: config.max_wait,
        })
    }

    /// Called after a response: queues the requested partitions that still have a backlog for
    /// another request. Returns those that go back to the long poll.
    pub(super) fn end_fetch(
        &mut self,
        mut requested: Vec<Requested>,
        partitions: &Partitions,
    ) -> Vec<Requested> {
        let mut crowded_out = Vec::new();
        let mut has_any_advanced = false;
        requested.retain(|entry| {
            let partition = partitions.get(entry.key);
            let has_advanced =
                partition.is_some_and(|partition| partition.queue.reading().offset > entry.offset);
            // A broker fills its response in the order of the request. So a partition without
            // records can have been crowded out only if an earlier partition has received some.
            has_any_advanced |= has_advanced;

            let stays =
                has_any_advanced && partition.is_some_and(|partition| partition.unfetched() > 0);
            if stays && has_advanced {
                self.waiting.push_back(entry.key);
            } else if stays {
                crowded_out.push(entry.key);
            }
            !stays
        });

        // Those that got nothing go first in the next request, so that none of them starves.
        for member in crowded_out.into_iter().rev() {
            self.waiting.push_front(member);
        }
        self.leave(&requested);
        requested
    }
}
