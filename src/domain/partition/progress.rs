//! Detects a stalled partition: one that has been waiting for a minute, for whatever reason,
//! without its destination high watermark advancing. It tells the caller when to log a warning, and
//! when the partition recovers.

use std::time::Duration;

use super::TimePoint;

/// A partition is stalled after this time without progress. Leader elections and broker restarts
/// take less.
const STALLED_AFTER: Duration = Duration::from_secs(60);

/// How often the warning about a stalled partition is repeated.
const REPEATED_AFTER: Duration = Duration::from_secs(600);

/// The last time at which a partition advanced, or had nothing to wait for.
#[derive(Clone, Copy, Debug)]
pub struct Progress<T> {
    high_watermark: Option<i64>,
    at: T,
    warned_at: Option<T>,
}

/// A change that should be logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProgressChange<T> {
    Stalled {
        since: T,
    },
    /// A stalled partition has advanced again, or no longer waits.
    GoesOn,
}

impl<T: TimePoint> Progress<T> {
    pub fn new(now: T) -> Self {
        Self {
            high_watermark: None,
            at: now,
            warned_at: None,
        }
    }

    /// True while the partition is stalled.
    pub fn stands_still(&self) -> bool {
        self.warned_at.is_some()
    }

    /// Takes the destination's high watermark, and whether the partition waits for anything.
    /// Returns the change to log, if any.
    pub fn update(
        &mut self,
        now: T,
        high_watermark: Option<i64>,
        waits: bool,
    ) -> Option<ProgressChange<T>> {
        let before = std::mem::replace(&mut self.high_watermark, high_watermark);
        if !waits || before < high_watermark {
            self.at = now;
            return self.warned_at.take().map(|_| ProgressChange::GoesOn);
        }

        let due = match self.warned_at {
            Some(warned_at) => warned_at + REPEATED_AFTER,
            None => self.at + STALLED_AFTER,
        };
        if now < due {
            return None;
        }
        self.warned_at = Some(now);
        Some(ProgressChange::Stalled { since: self.at })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_stalled_after_waiting_a_minute_without_progress() {
        let seconds = Duration::from_secs;
        let still = |since| {
            let since = seconds(since);
            Some(ProgressChange::Stalled { since })
        };
        let mut progress = Progress::new(seconds(0));
        for (now, high_watermark, waits, news) in [
            (100, 5, false, None),
            (200, 5, false, None),
            (259, 5, true, None),
            (260, 6, true, None),
            (320, 6, true, still(260)),
            (321, 6, true, None),
            (920, 6, true, still(260)),
            (921, 7, true, Some(ProgressChange::GoesOn)),
            (981, 7, true, still(921)),
            (982, 7, false, Some(ProgressChange::GoesOn)),
        ] {
            let found = progress.update(seconds(now), Some(high_watermark), waits);
            assert_eq!(found, news, "{now}");
        }
    }
}
