//! Computes exponential backoff with jitter for retries. The caller supplies the random number and
//! does the waiting.

use std::time::Duration;

/// Pauses that double from `first` to `cap`. Each is shortened at random by up to half, so that
/// callers that failed together do not retry together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The pause after the first failure.
    pub first: Duration,
    /// The longest pause.
    pub cap: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self {
            first: Duration::from_millis(50),
            cap: Duration::from_secs(2),
        }
    }
}

impl Backoff {
    /// The pause after `failures` consecutive failures. `random` is a number from 0 to 1.
    pub fn pause(&self, failures: u32, random: f64) -> Duration {
        let Some(doublings) = failures.checked_sub(1) else {
            return Duration::ZERO;
        };
        let share = 1.0 - random.clamp(0.0, 1.0) / 2.0;
        doubled(self.first, doublings, self.cap).mul_f64(share)
    }
}

/// The pause `first`, doubled so many times, up to `cap`.
pub fn doubled(first: Duration, times: u32, cap: Duration) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(times)).min(cap)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_cap_and_jitter_shortens_them_by_at_most_half() {
        let backoff = Backoff::default();
        for (failures, full_millis) in [
            (0, 0),
            (1, 50),
            (2, 100),
            (3, 200),
            (6, 1600),
            (7, 2000),
            (u32::MAX, 2000),
        ] {
            let full = Duration::from_millis(full_millis);
            assert_eq!(backoff.pause(failures, 0.0), full);
            assert_eq!(backoff.pause(failures, 1.0), full / 2);
        }
    }
}
