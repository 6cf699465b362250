//! Decides during a stop whether the source is gone, so that the stop goes on without its last
//! records. Must not ask the source.

use std::time::Duration;

/// A source whose brokers refuse connections is gone after this time.
pub const REFUSED: Duration = Duration::from_millis(500);

/// A source that says nothing is gone after this time. A busy source answers late, and its last
/// records must not be lost.
pub const SILENT: Duration = Duration::from_secs(10);

/// A source that has answered during the stop has this long to answer again, to name a leader for
/// the partition, or to send its records.
pub const RECORDS: Duration = Duration::from_secs(60);

/// The report for the verdict of a `stop` command waits this long for the source.
pub const VERDICT_WAIT: Duration = Duration::from_millis(1_500);

/// The stop of recorded topics waits this long for the listing. After that the stop begins, and the
/// mirror's coordinator goes on listing.
pub const LISTING_WAIT: Duration = Duration::from_millis(500);

/// The last round of groups waits this long for a source that has been silent.
pub const GROUPS_WAIT: Duration = Duration::from_millis(500);

/// True if the source counted as dead before the stop. `has_failed` says that the last request to
/// the cluster failed. This alone proves nothing: a single connection can hang while fetches get
/// their responses. The source may also be back by now, so a stop still asks it once.
pub fn is_known_dead(has_failed: bool, silent_for: Option<Duration>, long_poll: Duration) -> bool {
    has_failed && silent_for.is_some_and(|silent_for| silent_for > long_poll + REFUSED)
}

/// The evidence of a stop that the source lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastSign {
    /// A broker has answered during this stop. A load balancer that restarts refuses connections
    /// for seconds, and a stop is one-way, so such a source gets the full wait.
    DuringStop,
    BeforeStop,
    /// The source [is known to be dead](is_known_dead), so its silence before the stop counts too.
    KnownDead,
}

/// How long the source has been silent, after a question about the partition has got no response.
#[derive(Clone, Copy, Debug)]
pub struct Silence {
    /// The partition's leader refuses connections, and no other broker may accept one.
    pub refused: bool,
    /// Time since the source last answered for the partition, at most since the stop began.
    pub partition: Duration,
    /// Time since any broker of the source answered; `None` if it is not known yet.
    pub cluster: Option<Duration>,
    /// How long a broker may hold back the response to a fetch.
    pub long_poll: Duration,
}

impl Silence {
    /// True if a stop must go on without a source that has not answered it. One dead broker is not
    /// enough: its partitions get another leader.
    pub fn is_gone(&self) -> bool {
        let is_cluster_gone = self
            .cluster
            .is_some_and(|silent_for| silent_for.min(self.partition) > self.silence_limit());
        is_cluster_gone || self.has_had_full_wait()
    }

    /// True if the stop must go on without the source.
    #[doc(hidden)]
    pub fn ends_wait(&self, last_sign: LastSign) -> bool {
        match last_sign {
            LastSign::DuringStop => self.has_had_full_wait(),
            LastSign::BeforeStop => self.is_gone(),
            LastSign::KnownDead => self.cluster > Some(self.silence_limit()) || self.is_gone(),
        }
    }

    fn has_had_full_wait(&self) -> bool {
        self.partition > self.long_poll + RECORDS
    }

    fn silence_limit(&self) -> Duration {
        self.long_poll + if self.refused { REFUSED } else { SILENT }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_source_without_a_living_broker_is_gone() {
        let seconds = Duration::from_secs;
        for (refused, partition, cluster, gone) in [
            // The only broker was killed.
            (true, 2, Some(2), true),
            // The broker is slow, or the network drops packets.
            (false, 4, Some(4), false),
            (false, 11, Some(11), true),
            // One of several brokers was killed. Its partitions wait for a new leader.
            (true, 12, Some(0), false),
            (true, 62, Some(0), true),
            // The source was silent before the stop began.
            (false, 1, Some(300), false),
            (true, 2, Some(300), true),
            // The process has just started.
            (true, 20, None, false),
            (false, 62, None, true),
        ] {
            let silence = Silence {
                refused,
                partition: seconds(partition),
                cluster: cluster.map(seconds),
                long_poll: Duration::from_millis(500),
            };
            assert_eq!(silence.ends_wait(LastSign::BeforeStop), gone, "{silence:?}");

            let ends_full_wait = silence.ends_wait(LastSign::DuringStop);
            assert_eq!(ends_full_wait, partition > 60, "{silence:?}");
        }
    }
}
