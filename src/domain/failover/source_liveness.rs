//! The timeouts that decide when the source counts as down during a *stop*, the step of a switch or
//! failover that ends mirroring. A stop first tries to mirror the source's last records, and
//! continues without them once the source is down.

use std::time::Duration;

/// A source whose brokers reject connections counts as down after this time.
pub const REFUSED: Duration = Duration::from_millis(500);

/// A source that does not respond at all counts as down after this time. It is longer than
/// `REFUSED`, because a source that is merely busy also responds late, and its last records must
/// not be lost.
pub const SILENT: Duration = Duration::from_secs(10);

/// A source that has responded during the stop has this long to respond again, to elect a leader
/// for the partition, or to send its records.
pub const RECORDS: Duration = Duration::from_secs(60);

/// How long the readiness report that a `stop` command requests may wait for the source.
pub const VERDICT_WAIT: Duration = Duration::from_millis(1_500);

/// How long a stop waits for the source to list its topics. After that, it begins with the topics
/// that are already known, while the process that coordinates the mirror keeps asking for the list.
pub const LISTING_WAIT: Duration = Duration::from_millis(500);

/// How long the final consumer offset sync waits for a source that has been unreachable.
pub const GROUPS_WAIT: Duration = Duration::from_millis(500);

/// True if the source counted as down before the stop. `has_failed` says that the last request to
/// it failed, which alone proves nothing: one connection can hang while fetches succeed. The source
/// may also be back by now, so a stop still tries it once.
pub fn is_known_dead(
    has_failed: bool,
    unresponsive_for: Option<Duration>,
    long_poll: Duration,
) -> bool {
    has_failed
        && unresponsive_for.is_some_and(|unresponsive_for| unresponsive_for > long_poll + REFUSED)
}

/// The latest evidence that the source is up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastSign {
    /// A source broker has responded during this stop. If the source then rejects connections, the
    /// cause may be a load balancer that restarts, which takes seconds. A stop cannot be undone, so
    /// such a source gets the long `RECORDS` timeout.
    DuringStop,
    /// The source has not responded during this stop, but was not known to be down before it.
    BeforeStop,
    /// The source [is known to be down](is_known_dead), so its downtime before the stop counts too.
    KnownDead,
}

/// How long the source has been unresponsive, after a request for the partition got no response.
#[derive(Clone, Copy, Debug)]
pub struct Silence {
    /// The partition's leader rejects connections, and there is no other broker that might accept
    /// one.
    pub refused: bool,
    /// Time since the source last responded for the partition, or since the stop began if that is
    /// shorter.
    pub partition: Duration,
    /// Time since any source broker responded; `None` if it is not known yet.
    pub cluster: Option<Duration>,
    /// How long a broker may hold back the response to a fetch.
    pub long_poll: Duration,
}

impl Silence {
    /// True if the source counts as down, for a stop that has had no response from it yet. One dead
    /// broker is not enough, because its partitions get a new leader. So either no broker responds,
    /// or the partition has waited for the whole `RECORDS` timeout.
    pub fn is_gone(&self) -> bool {
        let is_cluster_gone = self.cluster.is_some_and(|unresponsive_for| {
            unresponsive_for.min(self.partition) > self.silence_limit()
        });
        is_cluster_gone || self.has_had_full_wait()
    }

    /// True if the stop must continue without the source.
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
    fn the_source_counts_as_down_only_if_no_broker_responds() {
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
            // The source was unreachable before the stop began.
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
