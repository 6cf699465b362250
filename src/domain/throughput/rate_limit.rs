//! Limits the bytes per second that a mirror transfers, by delaying and shrinking its requests.
//! Times are passed in as durations since any fixed moment.

use std::time::Duration;

/// The allowed burst. No request waits until the bytes counted so far are more than this time ahead
/// of the limit. So the limit holds over any much longer period.
const SLACK: Duration = Duration::from_millis(250);

/// A request carries at most a quarter of the bytes allowed per second, so that no pause is long.
const REQUESTS_PER_SECOND: usize = 4;

/// A limit of bytes per second, or none.
///
/// The size of a response is not known before it arrives. So a request may be sent once the earlier
/// bytes are almost within the limit, and its own bytes are counted afterwards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pace {
    bytes_per_second: Option<usize>,
    /// The time at which all counted bytes are within the limit.
    free_at: Duration,
}

impl Pace {
    /// Creates a limiter that has counted nothing yet.
    pub fn new(bytes_per_second: Option<usize>) -> Self {
        Self {
            bytes_per_second,
            free_at: Duration::ZERO,
        }
    }

    /// The limit.
    pub fn bytes_per_second(&self) -> Option<usize> {
        self.bytes_per_second
    }

    /// Counts bytes that have been transferred.
    pub fn count(&mut self, bytes: usize, now: Duration) {
        let Some(limit) = self.bytes_per_second else {
            return;
        };

        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        let nanos = bytes.saturating_mul(1_000_000_000) / u64::try_from(limit.max(1)).unwrap_or(1);
        let time = Duration::from_nanos(nanos);
        self.free_at = self.free_at.max(now).saturating_add(time);
    }

    /// The time until the next request may be sent.
    pub fn wait(&self, now: Duration) -> Duration {
        self.free_at.saturating_sub(now).saturating_sub(SLACK)
    }

    /// The size of a request that would have `usual_bytes` without the limit.
    pub fn request_bytes(&self, usual_bytes: usize) -> usize {
        self.bytes_per_second.map_or(usual_bytes, |limit| {
            usual_bytes.min(limit / REQUESTS_PER_SECOND).max(1)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn requests_wait_until_earlier_bytes_are_within_the_limit() {
        let mut pace = Pace::new(Some(1_000));
        assert_eq!(pace.wait(ms(5)), ms(0));
        // now, bytes, wait afterwards
        for (now, bytes, wait) in [
            (0, 250, 0),
            (0, 250, 250),
            (100, 100, 250),
            (350, 0, 0),
            // Idle time builds up no credit.
            (5_000, 1_000, 750),
        ] {
            pace.count(bytes, ms(now));
            assert_eq!(pace.wait(ms(now)), ms(wait), "at {now}");
        }
    }

    #[test]
    fn without_a_limit_nothing_waits() {
        let mut pace = Pace::new(None);
        pace.count(usize::MAX, ms(0));
        assert_eq!(pace.wait(ms(0)), ms(0));
        assert_eq!(pace.request_bytes(77), 77);
    }

    #[test]
    fn a_small_limit_makes_small_requests() {
        for (limit, bytes) in [(1, 1), (400, 100), (1 << 40, 1_000)] {
            assert_eq!(Pace::new(Some(limit)).request_bytes(1_000), bytes);
        }
    }
}
