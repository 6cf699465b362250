//! Decides when the source counts as down, and how long a stop waits for a source that does not.
//! The listing, the wait for new partitions, the owners and the last offset sync all use
//! [`Silence::is_down`], so silence before a failover counts for all of them.

use std::time::Duration;

/// The source is down only after this much silence, whether its hosts refuse connections or not. A
/// busy broker responds late, and a load balancer that restarts refuses connections for seconds.
pub const SILENT: Duration = Duration::from_secs(10);

/// How long a new connection may take to get a response.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long after its start an unanswered probe counts. The next probe ends within this time,
/// unless the process was frozen, and a frozen process learns nothing about the source.
const PROBE_LIFETIME: Duration = Duration::from_secs(5);

/// A source that has responded since the command began has this long to respond again, to elect a
/// leader for the partition, or to send its records.
pub const RECORDS: Duration = Duration::from_secs(60);

/// How long the readiness report that a `stop` command requests may wait for the source.
pub const VERDICT_WAIT: Duration = Duration::from_millis(1_500);

/// How long a stop waits for the source to list its topics. After that, it begins with the topics
/// that are already known, while the coordinator keeps asking for the list.
pub const LISTING_WAIT: Duration = Duration::from_millis(500);

/// How long a command tries a source that is down, or that an operator has abandoned. It may have
/// come back a moment ago.
pub const LAST_TRY: Duration = Duration::from_millis(400);

/// What a process knows about a source that may not be responding.
#[derive(Clone, Copy, Debug)]
pub struct Silence {
    /// The time since any broker has answered any process, or since this process began to listen.
    pub lasted: Duration,
    /// The time since the start of the last attempt to connect, if it got no response.
    pub since_unanswered_probe: Option<Duration>,
}

impl Silence {
    /// Silence alone proves nothing, because a paused mirror asks nothing.
    pub fn is_down(self) -> bool {
        let is_recent = |age| age <= PROBE_LIFETIME;
        self.lasted >= SILENT && self.since_unanswered_probe.is_some_and(is_recent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_is_down_after_10_seconds_of_silence_and_an_unanswered_probe() {
        for (case, lasted, since_unanswered_probe, is_down) in [
            ("it hangs", 10, Some(2), true),
            ("it refuses connections", 300, Some(0), true),
            ("a load balancer restarts", 9, Some(0), false),
            ("another process has reached it", 0, Some(1), false),
            ("nobody has asked", 300, None, false),
            ("the process was frozen", 300, Some(290), false),
        ] {
            let silence = Silence {
                lasted: Duration::from_secs(lasted),
                since_unanswered_probe: since_unanswered_probe.map(Duration::from_secs),
            };
            assert_eq!(silence.is_down(), is_down, "{case}");
        }
    }
}
