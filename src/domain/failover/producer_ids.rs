//! Calculates how far the standby's producer IDs must advance to stay above those of the active
//! cluster, so that running producers can move between the two.
//!
//! Each cluster assigns producer IDs from 0. If a running producer moves, and another producer has
//! the same ID there, the broker mistakes one's batches for duplicates of the other's, and
//! acknowledges records that it drops. Kafka cannot reserve IDs, so truemirror uses them up on the
//! standby until its next ID is above all those of the active cluster. The clusters swap roles
//! after each move, so later producers always have higher IDs than earlier ones.

use std::time::Duration;

/// The standby's IDs must be at least this far above those of the active cluster, because the
/// active cluster may hand out more IDs after the two were last compared.
pub const MARGIN: i64 = 10_000;

/// The maximum number of IDs that truemirror uses up per second.
pub const IDS_PER_SECOND: i64 = 2_000;

/// The standby advances this far beyond `MARGIN`, so that it need not advance after every
/// comparison.
const RESERVE: i64 = MARGIN;

/// The stored name of the difference before the first comparison. Each cause has a name of its own,
/// because a note is rewritten when its subject changes, but not when its text does.
pub const UNCOMPARED: &str = "(uncompared)";

/// The stored name of the difference while [`ChaseGuard`] has paused the standby.
pub const CHASING: &str = "(chasing)";

/// The speeds of both clusters are compared each time the standby has used up this many IDs.
const SAMPLE_IDS: i64 = MARGIN + RESERVE;

/// Older levels are not compared, because applications use up any number of IDs over time.
const SAMPLE_LIFETIME: Duration = Duration::from_secs(10 * 60);

/// The pause after a chase doubles from the first to the longest. The first is short, because the
/// cause may have been the restart of many producers.
const FIRST_PAUSE: Duration = Duration::from_secs(5 * 60);
const LONGEST_PAUSE: Duration = Duration::from_secs(80 * 60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdLevels {
    /// The highest ID that a broker of the active cluster has handed out.
    pub active: i64,
    /// The lowest among the last IDs that the standby's brokers have handed out. Each broker
    /// assigns IDs from a block of its own.
    pub standby: i64,
}

impl IdLevels {
    const fn distance(self) -> i64 {
        self.standby.saturating_sub(self.active)
    }

    /// Returns how many IDs the standby must use up to be `MARGIN` ahead of the active cluster; 0
    /// if it already is.
    pub fn missing(self) -> i64 {
        MARGIN.saturating_sub(self.distance()).max(0)
    }

    /// Returns the ID that each standby broker should reach now. `None` while the standby is still
    /// ahead by `MARGIN` plus half of `RESERVE`.
    pub fn goal(self) -> Option<i64> {
        let is_due = self.distance() < MARGIN + RESERVE / 2;
        is_due.then(|| self.active.saturating_add(MARGIN + RESERVE))
    }
}

/// Detects that the standby cannot get ahead, because the active cluster is the standby of another
/// pair. Both pairs would use up IDs forever. They share no state, so the only sign is that the
/// active cluster is still ahead, and has advanced at least half as far as the standby.
#[derive(Debug, Default)]
pub struct ChaseGuard {
    /// When the current sample began, and the levels then.
    sample: Option<(Duration, IdLevels)>,
    last_pause: Duration,
    paused_until: Duration,
}

impl ChaseGuard {
    /// Takes the result of each comparison. Returns true while the standby must not use up IDs.
    pub fn is_chasing(&mut self, levels: IdLevels, now: Duration) -> bool {
        if levels.missing() == 0 {
            self.paused_until = Duration::ZERO;
            return false;
        }
        if now < self.paused_until {
            return true;
        }

        self.sample
            .take_if(|(time, _)| now.saturating_sub(*time) > SAMPLE_LIFETIME);
        let (_, first) = *self.sample.get_or_insert((now, levels));
        let used = levels.standby.saturating_sub(first.standby);
        if used < SAMPLE_IDS {
            return false;
        }

        let used_by_active = levels.active.saturating_sub(first.active);
        if levels.distance() > 0 || used_by_active < used / 2 {
            self.sample = Some((now, levels));
            return false;
        }

        self.sample = None;
        self.last_pause = self
            .last_pause
            .saturating_mul(2)
            .clamp(FIRST_PAUSE, LONGEST_PAUSE);
        self.paused_until = now.saturating_add(self.last_pause);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Passes comparisons of (second, active, standby) to a new guard, and returns its answers.
    fn chases<const N: usize>(comparisons: [(u64, i64, i64); N]) -> [bool; N] {
        let mut guard = ChaseGuard::default();
        comparisons.map(|(second, active, standby)| {
            guard.is_chasing(IdLevels { active, standby }, Duration::from_secs(second))
        })
    }

    #[test]
    fn a_pair_stops_if_another_pair_advances_at_the_same_time_or_in_turns() {
        let at_the_same_time = [(0, 20_000, 0), (5, 25_000, 10_000), (10, 35_000, 20_000)];
        assert_eq!(chases(at_the_same_time), [false, false, true]);

        let in_turns = [(0, 20_000, 0), (20, 20_000, 40_000), (50, 60_000, 40_000)];
        assert_eq!(chases(in_turns), [false, false, true]);
    }

    #[test]
    fn busy_applications_are_not_mistaken_for_another_pair() {
        let old_cluster = [
            (0, 3_000_000, 0),
            (10, 3_005_000, 20_000),
            (20, 3_010_000, 40_000),
        ];
        let still_ahead = [(0, 0, 0), (10, 0, 20_000), (40, 15_000, 20_000)];
        let later_burst = [(0, 0, 0), (10, 0, 20_000), (3_600, 50_000, 20_000)];
        for comparisons in [old_cluster, still_ahead, later_burst] {
            assert_eq!(chases(comparisons), [false; 3], "{comparisons:?}");
        }
    }

    #[test]
    fn the_pause_doubles_and_ends_as_soon_as_the_standby_is_ahead() {
        let comparisons = [
            (0, 20_000, 0),
            (10, 40_000, 20_000),
            (309, 40_000, 20_000),
            (310, 40_000, 20_000),
            (320, 60_000, 40_000),
            (919, 60_000, 40_000),
            (919, 60_000, 80_000),
        ];
        assert_eq!(
            chases(comparisons),
            [false, true, true, false, true, true, false]
        );
    }

    #[test]
    fn the_standby_advances_its_producer_ids_before_the_active_cluster_gets_too_close() {
        for (active, standby, missing, goal) in [
            (0, 0, 10_000, Some(20_000)),
            (50_000, 1_000, 59_000, Some(70_000)),
            (0, 20_000, 0, None),
            (5_000, 20_000, 0, None),
            (5_001, 20_000, 0, Some(25_001)),
            (10_001, 20_000, 1, Some(30_001)),
        ] {
            let levels = IdLevels { active, standby };
            assert_eq!(
                (levels.missing(), levels.goal()),
                (missing, goal),
                "{levels:?}"
            );
        }
    }
}
