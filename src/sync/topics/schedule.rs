//! The timers of the topic reconciler: when it next lists both clusters, checks the state topic,
//! and publishes the topics to the data path. This file only computes times; the reconciler does
//! the waiting.

use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::backoff::Backoff;
use truemirror_domain::failover::source_liveness::SILENT;
use truemirror_host::random::random;

/// Pauses between rounds while something must be retried.
pub(super) const RETRIES: Backoff = Backoff {
    first: Duration::from_millis(500),
    cap: Duration::from_secs(5),
};

/// The timers of the reconciler.
#[derive(Debug)]
pub(super) struct Timers {
    /// When the next round starts. `None` while a round is waiting for the clusters' metadata.
    round: Option<Instant>,
    /// When the next check starts. `None` if the state topic has not changed.
    check: Option<Instant>,
    /// Something in this round must be retried.
    needs_retry: bool,
    /// Rounds in a row, before this one, that needed a retry.
    retried_rounds: u32,
}

impl Timers {
    pub(super) fn new() -> Self {
        Self {
            round: Some(Instant::now()),
            check: None,
            needs_retry: false,
            retried_rounds: 0,
        }
    }

    pub(super) fn next_round(&self) -> Option<Instant> {
        self.round
    }

    pub(super) fn next_check(&self) -> Option<Instant> {
        self.check
    }

    pub(super) fn round_started(&mut self) {
        self.retried_rounds = if self.needs_retry {
            self.retried_rounds.saturating_add(1)
        } else {
            0
        };
        self.needs_retry = false;
        self.round = None;
    }

    pub(super) fn round_listed(&mut self, interval: Duration) {
        self.round = Some(Instant::now() + interval);
        if self.needs_retry {
            self.retry();
        }
    }

    /// Makes the next round start after `pause` at the latest. Does nothing while a round is
    /// waiting for the clusters' metadata.
    pub(super) fn round_within(&mut self, pause: Duration) {
        self.round = self.round.map(|round| round.min(Instant::now() + pause));
    }

    /// Makes the next round come after a short pause, which grows while rounds in a row need it.
    pub(super) fn retry(&mut self) {
        self.needs_retry = true;
        self.round_within(RETRIES.pause(self.retried_rounds.saturating_add(1), random()));
    }

    pub(super) fn check_started(&mut self) {
        self.check = None;
    }

    pub(super) fn check_after(&mut self, pause: Duration) {
        self.check = Some(Instant::now() + pause);
    }

    /// Checks now, unless a check is planned already.
    pub(super) fn ensure_check(&mut self) {
        self.check.get_or_insert_with(Instant::now);
    }
}

/// The pause between two publications while many new topics are being prepared: this much for each
/// published partition, up to `LONGEST_BURST_PAUSE`.
const BURST_PAUSE: Duration = Duration::from_millis(4);
const LONGEST_BURST_PAUSE: Duration = Duration::from_secs(5);

/// The shortest pause between two publications, for each thousand published partitions. It does not
/// depend on a measured time, which is zero in a simulation.
const PAUSE_PER_THOUSAND: Duration = Duration::from_millis(1);

/// The last publication of the topics.
#[derive(Debug)]
pub(super) struct Publication {
    at: Instant,
    took: Duration,
    partitions: u32,
}

impl Publication {
    pub(super) fn new(took: Duration, partitions: i32) -> Self {
        Self {
            at: Instant::now(),
            took,
            partitions: partitions.unsigned_abs(),
        }
    }

    /// Returns the earliest time of the next publication. Each publication reads all topics, and
    /// all partitions are then assigned to the truemirror processes again. So while further topics
    /// wait to be prepared (`more_follow`), the pause grows with the number of partitions.
    pub(super) fn next_at(&self, more_follow: bool) -> Instant {
        let partitions = if more_follow { self.partitions } else { 0 };
        let burst = (BURST_PAUSE * partitions).min(LONGEST_BURST_PAUSE);
        let shortest = (PAUSE_PER_THOUSAND * (self.partitions / 1_000)).min(LONGEST_BURST_PAUSE);
        self.at + burst.max(shortest).max(self.took * 10)
    }
}

/// The earlier contacts with the source, which decide how long its next listing may take.
#[derive(Clone, Copy, Debug)]
pub(super) struct SourceKnowledge {
    /// The mirror's topics are known. If the source was unreachable, they come from the state topic
    /// and the destination's metadata.
    pub(super) are_topics_known: bool,
    /// A source broker has responded since this process started.
    pub(super) has_answered: bool,
    /// The last request to the cluster has failed.
    pub(super) has_failed: bool,
}

impl SourceKnowledge {
    /// Returns the timeout for listing the source's topics. Only a source that has responded before
    /// gets the full `request_timeout`, and only once the topics are known.
    ///
    /// Until then no partition is assigned to a process, so a failover has to wait for this
    /// listing. It must not wait longer than for any unreachable source. A slow listing also delays
    /// that of the destination, which a round requests afterwards.
    pub(super) fn listing_timeout(self) -> Duration {
        if self.are_topics_known && self.has_answered {
            Duration::MAX
        } else if !self.are_topics_known && self.has_failed && !self.has_answered {
            // The first listing has failed, and the topics are still unknown only because the state
            // topic was not loaded by then. That listing has already waited for the source, so do
            // not wait as long again.
            Duration::from_secs(1)
        } else {
            SILENT
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_of_topics_or_many_partitions_delay_the_next_publication() {
        for (partitions, more_follow, millis) in [
            (0, true, 10),
            (50, true, 200),
            (i32::MAX, true, 5_000),
            (5_000, false, 10),
            (30_000, false, 30),
        ] {
            let last = Publication::new(Duration::from_millis(1), partitions);
            let pause = last.next_at(more_follow) - last.at;
            assert_eq!(pause.as_millis(), millis, "{partitions}, {more_follow}");
        }
    }

    #[test]
    fn only_a_source_that_has_responded_gets_the_full_request_timeout() {
        for (are_topics_known, has_answered, has_failed, limit) in [
            (false, false, false, SILENT),
            (false, false, true, Duration::from_secs(1)),
            (false, true, true, SILENT),
            (true, false, true, SILENT),
            (true, true, true, Duration::MAX),
        ] {
            let knowledge = SourceKnowledge {
                are_topics_known,
                has_answered,
                has_failed,
            };
            assert_eq!(knowledge.listing_timeout(), limit, "{knowledge:?}");
        }
    }
}
