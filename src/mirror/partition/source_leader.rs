//! Tracks a partition's leader on the source: which fetcher reads from it, when it last responded,
//! and whether a new leader has confirmed that it still has the records that were already mirrored.

use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::partition::SourceEnds;
use truemirror_domain::types::{BrokerId, LeaderEpoch};

use crate::keys::FetcherKey;

/// The source's leader of a partition, as fetches see it.
#[derive(Debug)]
pub(crate) struct SourceLeader {
    /// `None` while a cluster has no leader for the partition.
    fetcher: Option<FetcherKey>,
    epoch: LeaderEpoch,
    /// When the leader changed, if the new leader has not yet confirmed that it has the copied
    /// records.
    unconfirmed_since: Option<Instant>,
    /// The partition is left out of the fetches for a moment.
    pub(crate) is_delayed: bool,
    /// When the source last responded about this partition, either to a fetch or to a request that
    /// was sent while mirroring is being stopped. In a quiet session, any response of the leader
    /// counts.
    responded_at: Instant,
    /// When a Fetch response last had records of the partition.
    records_at: Option<Instant>,
    /// When the end offsets in the last Fetch response were current at the leader, that is, before
    /// any network delay.
    ends_at: Instant,
    /// The log's end offsets from a ListOffsets request, if they were read after the last fetch.
    listed_ends: Option<SourceEnds>,
}

impl SourceLeader {
    pub(super) fn new() -> Self {
        Self {
            fetcher: None,
            epoch: LeaderEpoch::NONE,
            unconfirmed_since: None,
            is_delayed: false,
            responded_at: Instant::now(),
            records_at: None,
            ends_at: Instant::now(),
            listed_ends: None,
        }
    }

    pub(crate) fn fetcher(&self) -> Option<FetcherKey> {
        self.fetcher
    }

    pub(crate) fn broker(&self) -> Option<BrokerId> {
        self.fetcher.map(|fetcher| fetcher.source)
    }

    pub(crate) fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    pub(crate) fn unconfirmed_since(&self) -> Option<Instant> {
        self.unconfirmed_since
    }

    pub(crate) fn responded_at(&self) -> Instant {
        self.responded_at
    }

    pub(super) fn ends_at(&self) -> Instant {
        self.ends_at
    }

    /// True if the source has not responded for longer than a fetch waits.
    pub(crate) fn is_silent(&self, now: Instant, long_poll: Duration) -> bool {
        now.saturating_duration_since(self.responded_at) > long_poll
    }

    /// Updates the current leader. Returns true if it is new.
    pub(crate) fn follow(&mut self, leader: Option<(FetcherKey, LeaderEpoch)>) -> bool {
        let old_fetcher = std::mem::replace(&mut self.fetcher, leader.map(|(fetcher, _)| fetcher));
        let Some((_, epoch)) = leader else {
            return false;
        };
        if old_fetcher == self.fetcher && self.epoch == epoch {
            return false;
        }

        if self.epoch != LeaderEpoch::NONE && self.epoch != epoch {
            self.unconfirmed_since.get_or_insert_with(Instant::now);
        }
        self.epoch = epoch;
        self.is_delayed = false;
        true
    }

    /// Called when the leader of `epoch` has shown that it has the copied records. Returns true if
    /// the partition was waiting for this confirmation.
    pub(crate) fn confirm(&mut self, epoch: LeaderEpoch) -> bool {
        epoch == self.epoch && self.unconfirmed_since.take().is_some()
    }

    pub(crate) fn responded(&mut self, now: Instant) {
        self.responded_at = now;
    }

    /// Called when a Fetch response arrives. It may have spent up to `delay` in the network.
    pub(crate) fn fetched(&mut self, now: Instant, delay: Duration) {
        self.responded_at = now;
        self.ends_at = now.checked_sub(delay).unwrap_or(self.ends_at);
        self.listed_ends = None;
    }

    pub(crate) fn received_records(&mut self) {
        self.records_at = Some(Instant::now());
    }

    pub(crate) fn since_record(&self, now: Instant) -> Option<Duration> {
        self.records_at.map(|at| now.saturating_duration_since(at))
    }

    pub(super) fn listed_ends(&self) -> Option<SourceEnds> {
        self.listed_ends
    }

    pub(crate) fn set_listed_ends(&mut self, ends: Option<SourceEnds>) {
        self.listed_ends = ends;
    }
}
