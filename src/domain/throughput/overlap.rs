//! Decides when a partition overlaps its appends. Each marker of the source leaves a hole, which
//! truemirror fills with a control record. Normally it waits for the destination's followers to
//! replicate the log both before and after that.
//!
//! An overlap skips both waits. That carries a small risk: after leader changes, a request could
//! land at the wrong offset. So this file enables it only while a partition is lagging because of
//! those waits.

use std::time::Duration;

/// An overlapped request must follow the previous one within this time. After a longer pause, the
/// leader's log may have changed unnoticed.
pub const MAX_PAUSE: Duration = Duration::from_millis(250);

/// An overlapped request must reach the leader's log within this time, or its connection is reset.
pub const DEADLINE: Duration = Duration::from_secs(1);

/// An overlap begins only after a partition has lagged for this long. One that catches up sooner
/// has only had a burst of records.
const BURST: Duration = Duration::from_millis(500);

/// No overlap begins if a partition can write its remaining holes within this time even with both
/// waits.
const SHORT_BACKLOG: Duration = Duration::from_secs(1);

/// The reason to suspend the overlap, and go back to both waits for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setback {
    /// A request was slow or throttled.
    Delay,
    /// The partition has had to reread its log end offset from the destination, usually after a
    /// leader election. A second election often follows soon.
    Resume,
}

impl Setback {
    const fn pause(self) -> Duration {
        match self {
            Self::Delay => Duration::from_secs(1),
            Self::Resume => Duration::from_secs(5),
        }
    }
}

/// The measured times of a partition.
#[derive(Clone, Copy, Debug)]
pub struct HoleTimes {
    /// The time of the two requests that a hole needs, for the records before it and for its
    /// control record, with both waits for the followers.
    pub with_waits: Duration,
    /// The time of one request that the leader handles without its followers.
    pub leader_response: Duration,
}

impl HoleTimes {
    /// True if the waits for the followers take more than half of the time of a hole. Without them,
    /// a hole would take two leader responses.
    pub fn are_followers_the_cause(self) -> bool {
        self.with_waits > self.leader_response.saturating_mul(4)
    }
}

/// Decides for one partition whether to overlap. Times count from any fixed moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct OverlapChoice {
    is_on: bool,
    behind_since: Option<Duration>,
    paused_until: Duration,
}

impl OverlapChoice {
    /// True if the next hole should be written without the waits. `holes` more follow it. Once
    /// begun, an overlap continues until the partition has caught up, because ending it costs a
    /// check of the destination's log.
    pub fn at_hole(&mut self, now: Duration, holes: u64, times: HoleTimes) -> bool {
        let behind_for = now.saturating_sub(*self.behind_since.get_or_insert(now));
        let backlog = times
            .with_waits
            .saturating_mul(holes.try_into().unwrap_or(u32::MAX));

        self.is_on |= now >= self.paused_until
            && behind_for >= BURST
            && backlog > SHORT_BACKLOG
            && times.are_followers_the_cause();
        self.is_on
    }

    pub fn caught_up(&mut self) {
        self.is_on = false;
        self.behind_since = None;
    }

    pub fn pause(&mut self, now: Duration, setback: Setback) {
        self.is_on = false;
        self.paused_until = self.paused_until.max(now.saturating_add(setback.pause()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    const DISTANT_FOLLOWERS: HoleTimes = HoleTimes {
        with_waits: ms(10),
        leader_response: ms(1),
    };

    #[test]
    fn replication_waits_are_skipped_only_for_a_lasting_backlog_that_they_cause() {
        let distant_leader = HoleTimes {
            leader_response: ms(4),
            ..DISTANT_FOLLOWERS
        };
        for (behind_for, holes, times, wanted) in [
            (500, 101, DISTANT_FOLLOWERS, true),
            (499, 101, DISTANT_FOLLOWERS, false),
            (500, 100, DISTANT_FOLLOWERS, false),
            (500, 101, distant_leader, false),
        ] {
            let mut choice = OverlapChoice::default();
            assert!(!choice.at_hole(ms(0), holes, times));
            assert_eq!(choice.at_hole(ms(behind_for), holes, times), wanted);
        }
    }

    #[test]
    fn replication_waits_return_after_an_error_or_when_the_partition_catches_up() {
        let mut choice = OverlapChoice::default();
        choice.at_hole(ms(0), 500, DISTANT_FOLLOWERS);
        assert!(choice.at_hole(ms(500), 500, DISTANT_FOLLOWERS));
        assert!(choice.at_hole(ms(900), 1, DISTANT_FOLLOWERS));

        choice.pause(ms(1_000), Setback::Resume);
        choice.pause(ms(1_000), Setback::Delay);
        assert!(!choice.at_hole(ms(5_999), 500, DISTANT_FOLLOWERS));
        assert!(choice.at_hole(ms(6_000), 500, DISTANT_FOLLOWERS));

        choice.caught_up();
        assert!(!choice.at_hole(ms(7_000), 500, DISTANT_FOLLOWERS));
    }
}
