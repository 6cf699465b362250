//! Calculates how far the standby's producer IDs must advance to stay above those of the active
//! cluster, so that running producers can move between the two.
//!
//! Each cluster assigns producer IDs from 0. If a running producer moves, and another producer has
//! the same ID there, the broker mistakes one's batches for duplicates of the other's, and
//! acknowledges records that it drops. Kafka cannot reserve IDs, so truemirror uses them up on the
//! standby until its next ID is above all those of the active cluster. The clusters swap roles
//! after each move, so later producers always have higher IDs than earlier ones.

/// The standby's IDs must be at least this far above those of the active cluster, because the
/// active cluster may hand out more IDs after the two were last compared.
pub const MARGIN: i64 = 10_000;

/// The maximum number of IDs that truemirror uses up per second.
pub const IDS_PER_SECOND: i64 = 2_000;

/// The standby advances this far beyond `MARGIN`, so that it need not advance after every
/// comparison.
const RESERVE: i64 = MARGIN;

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

#[cfg(test)]
mod tests {
    use super::*;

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
