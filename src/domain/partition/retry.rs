//! Exponential backoff with jitter for the retries of a FAILED partition. The caller supplies the
//! random number and does the waiting.

use std::time::Duration;

use crate::backoff::doubled;

/// Retries of a FAILED partition (`[mirror.retry]`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryPolicy {
    /// The wait before the first retry.
    pub initial: Duration,
    /// The longest wait, without jitter.
    pub max: Duration,
    /// After this many attempts in a row, the partition waits for `truemirror recover`.
    pub max_attempts: u32,
}

impl RetryPolicy {
    /// The wait before retry number `attempt` (from 0). Starts with `initial` and doubles up to
    /// `max`. `jitter`, from 0 to 1, changes the wait by up to 20 %, so that partitions do not
    /// retry together.
    pub fn delay(&self, attempt: u32, jitter: f64) -> Duration {
        let wait = doubled(self.initial, attempt, self.max);
        let jitter = if jitter.is_finite() {
            jitter.clamp(0.0, 1.0)
        } else {
            0.5
        };
        Duration::try_from_secs_f64(wait.as_secs_f64() * (0.8 + 0.4 * jitter)).unwrap_or(wait)
    }

    /// True if no retries remain. `attempt` is the number of the next retry, from 0.
    pub fn exhausted(&self, attempt: u32) -> bool {
        attempt >= self.max_attempts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: RetryPolicy = RetryPolicy {
        initial: Duration::from_secs(1),
        max: Duration::from_secs(300),
        max_attempts: 100,
    };

    #[test]
    fn the_backoff_doubles_up_to_the_maximum() {
        for (attempt, seconds) in [
            (0, 1),
            (1, 2),
            (2, 4),
            (8, 256),
            (9, 300),
            (31, 300),
            (32, 300),
            (u32::MAX, 300),
        ] {
            assert_eq!(
                POLICY.delay(attempt, 0.5),
                Duration::from_secs(seconds),
                "attempt {attempt}"
            );
        }
    }

    #[test]
    fn jitter_changes_the_backoff_by_at_most_20_percent() {
        for (jitter, millis) in [
            (0.0, 800),
            (1.0, 1200),
            (-7.0, 800),
            (9.0, 1200),
            (f64::NAN, 1000),
            (f64::INFINITY, 1000),
        ] {
            assert_eq!(
                POLICY.delay(0, jitter),
                Duration::from_millis(millis),
                "jitter {jitter}"
            );
        }
    }

    #[test]
    fn a_huge_backoff_does_not_overflow() {
        let policy = RetryPolicy {
            initial: Duration::MAX,
            max: Duration::MAX,
            max_attempts: 1,
        };
        assert!(policy.delay(u32::MAX, 1.0) >= Duration::from_secs(u64::MAX / 2));
    }

    #[test]
    fn retries_are_exhausted_at_max_attempts() {
        assert!(!POLICY.exhausted(99));
        assert!(POLICY.exhausted(100));
        assert!(
            RetryPolicy {
                max_attempts: 0,
                ..POLICY
            }
            .exhausted(0)
        );
    }
}
