//! Backoff for failed takeovers. After a rejection or three retriable failures in a row, the
//! partition requests no takeover for a minute, and fills the offsets by appending instead.

use std::time::Duration;

use super::stop::TimePoint;

/// After this many retriable failures in a row, the partition falls back to appends.
const RETRIES: u8 = 3;

/// How long a partition requests no takeover after a rejection or repeated failures. The pause is
/// needed because each attempt can make the partition's clients wait.
const PAUSE: Duration = Duration::from_secs(60);

/// The result of a takeover for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TakeoverResult {
    /// The log end offset has advanced, by records or by skipped offsets.
    Advanced,
    /// Counts as neither success nor failure: another process was using the broker id, or the owner
    /// no longer needed the takeover.
    Void,
    /// A retry may succeed.
    Retriable,
    /// An operator must act.
    Refused,
}

/// The failed takeovers of a partition. `T` is a point in time.
#[derive(Clone, Copy, Debug)]
pub struct TakeoverFailures<T> {
    in_a_row: u8,
    paused_until: Option<T>,
}

impl<T> Default for TakeoverFailures<T> {
    fn default() -> Self {
        Self {
            in_a_row: 0,
            paused_until: None,
        }
    }
}

impl<T: TimePoint> TakeoverFailures<T> {
    /// Returns the end of the current pause, during which the partition requests no takeover.
    pub fn paused_until(&self, now: T) -> Option<T> {
        self.paused_until.filter(|until| now < *until)
    }

    /// Counts the result of a takeover. True if a pause begins.
    pub fn ended(&mut self, result: TakeoverResult, now: T) -> bool {
        self.in_a_row = match result {
            TakeoverResult::Advanced => 0,
            TakeoverResult::Void => return false,
            TakeoverResult::Retriable => self.in_a_row.saturating_add(1),
            TakeoverResult::Refused => RETRIES,
        };

        let pauses = self.in_a_row >= RETRIES;
        if pauses {
            self.in_a_row = 0;
            self.paused_until = Some(now + PAUSE);
        }
        pauses
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joining_as_a_broker_is_paused_after_a_rejection_or_three_failures_in_a_row() {
        use TakeoverResult::{Advanced, Refused, Retriable, Void};
        for (results, pauses) in [
            (vec![Advanced], false),
            (vec![Refused], true),
            (vec![Retriable, Retriable], false),
            (vec![Retriable, Retriable, Retriable], true),
            (vec![Retriable, Void, Void, Retriable], false),
            (vec![Retriable, Void, Retriable, Retriable], true),
            (vec![Retriable, Retriable, Advanced, Retriable], false),
        ] {
            let mut failures = TakeoverFailures::default();
            let now = Duration::from_secs(5);
            let mut began = false;
            for result in &results {
                began = failures.ended(*result, now);
            }
            assert_eq!(began, pauses, "{results:?}");
            let until = pauses.then_some(now + PAUSE);
            assert_eq!(failures.paused_until(now), until, "{results:?}");
            assert_eq!(failures.paused_until(now + PAUSE), None, "{results:?}");
        }
    }
}
