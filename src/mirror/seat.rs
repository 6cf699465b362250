//! The fetches between a pair of leaders: the long poll, the backlog, and their requests. Must not send a request.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use super::partition::PartitionKey;
use super::source_leader::FetcherKey;
use crate::domain::throughput::fetch_sizes::Distance;
use crate::domain::types::LeaderEpoch;
use crate::kafka::cluster::Lane;
use crate::kafka::fetcher::{FetchError, FetchOutcome, Fetcher};

/// The partitions and limits of a Fetch.
#[derive(Debug)]
pub(super) struct Order {
    pub(super) members: Vec<PartitionKey>,
    pub(super) max_bytes: usize,
    pub(super) partition_bytes: usize,
    pub(super) min_bytes: i32,
    pub(super) max_wait: Duration,
}

/// One partition of a Fetch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Asked {
    pub(super) key: PartitionKey,
    pub(super) offset: i64,
    /// The epoch of the source's leader when the request was sent.
    pub(super) epoch: LeaderEpoch,
}

/// A Fetch that has ended.
#[derive(Debug)]
pub(super) struct Ended {
    pub(super) key: FetcherKey,
    pub(super) lane: Lane,
    pub(super) fetcher: Fetcher,
    pub(super) wanted: Vec<Asked>,
    pub(super) took: Duration,
    pub(super) outcome: Result<FetchOutcome, FetchError>,
}

/// The partitions of a pair of leaders: their long poll and their backlog.
#[derive(Debug)]
pub(super) struct FetcherSeat {
    pub(super) lane: Lane,
    pub(super) members: BTreeSet<PartitionKey>,
    /// `None` while a request is in flight.
    pub(super) fetcher: Option<Fetcher>,
    pub(super) asked_at: Instant,
    pub(super) backlog: Backlog,
}

/// The partitions of a fetcher whose records did not fit into its answer.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Each member waits, or is in a request.
    pub(super) members: BTreeSet<PartitionKey>,
    pub(super) waiting: VecDeque<PartitionKey>,
    pub(super) idle: Vec<(Lane, Fetcher)>,
    pub(super) in_flight: usize,
    pub(super) distance: Distance,
    pub(super) asked_at: Option<Instant>,
    pub(super) all_asked_at: Option<Instant>,
}

impl Backlog {
    pub(super) fn has(&self, key: PartitionKey) -> bool {
        self.members.contains(&key)
    }

    /// Takes back the fetcher of a request that has ended.
    pub(super) fn release(&mut self, lane: Lane, fetcher: Fetcher) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.idle.push((lane, fetcher));
    }
}
