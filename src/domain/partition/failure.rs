//! Classifies why a mirrored partition is FAILED, and how it recovers: by an automatic retry, by
//! `truemirror recover`, or once its whole topic can be mirrored again.

use super::TimePoint;
use crate::partition::retry::RetryPolicy;
use crate::reasons::Reason;

/// The cause of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The error may be temporary, so the partition is retried.
    Retriable,
    /// An operator has to act.
    Permanent,
    /// The destination differs from the source.
    Diverged {
        /// The first different offset.
        offset: i64,
    },
    /// The whole topic cannot be mirrored. The periodic topic sync decides when it is tried again.
    Topic {
        /// An operator has to act.
        is_permanent: bool,
    },
}

impl Cause {
    /// Returns the cause for a difference between the source and destination logs. `offset` is the
    /// first offset that differs, and is given only if recreating the destination topic would help.
    pub fn of_difference(offset: Option<i64>) -> Self {
        offset.map_or(Self::Permanent, |offset| Self::Diverged { offset })
    }

    /// True if an operator has to act.
    pub fn is_permanent(self) -> bool {
        match self {
            Self::Retriable => false,
            Self::Permanent | Self::Diverged { .. } => true,
            Self::Topic { is_permanent } => is_permanent,
        }
    }
}

/// Why a partition is FAILED. `T` is a point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure<T> {
    pub reason: Reason,
    /// How the failure ends.
    pub recovery: Recovery<T>,
    /// The failure has been written to the state topic. So if the state topic shows a state other
    /// than FAILED, that state is newer than the failure.
    pub written: bool,
}

/// How a failed partition recovers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery<T> {
    /// A retry at this time.
    Retry(T),
    /// An operator runs `truemirror recover`.
    Operator,
    /// The partition recovers when its whole topic can be mirrored again.
    Topic {
        /// An operator has to act first.
        is_permanent: bool,
    },
}

impl<T: TimePoint> Recovery<T> {
    /// The recovery from a new failure after `attempts` failures in a row. `jitter` is from 0 to 1.
    pub fn of_new(cause: Cause, attempts: u32, policy: &RetryPolicy, now: T, jitter: f64) -> Self {
        match cause {
            Cause::Retriable if !policy.exhausted(attempts) => {
                Self::Retry(now + policy.delay(attempts, jitter))
            }
            Cause::Retriable | Cause::Permanent | Cause::Diverged { .. } => Self::Operator,
            Cause::Topic { is_permanent } => Self::Topic { is_permanent },
        }
    }

    /// The recovery from a failure that a process which mirrored the partition earlier has written
    /// to the state topic. `attempts` is its number of failures in a row, or -1 if an operator has
    /// to act.
    pub fn of_recorded(attempts: i16, policy: &RetryPolicy, now: T, jitter: f64) -> Self {
        match u32::try_from(attempts) {
            Ok(attempts) if !policy.exhausted(attempts) => {
                Self::Retry(now + policy.delay(attempts.saturating_sub(1), jitter))
            }
            _ => Self::Operator,
        }
    }
}

impl<T: TimePoint> Failure<T> {
    /// The time of the next retry of this partition.
    pub fn retry_at(&self) -> Option<T> {
        match self.recovery {
            Recovery::Retry(at) => Some(at),
            Recovery::Operator | Recovery::Topic { .. } => None,
        }
    }

    /// True if an operator has to act.
    pub fn is_permanent(&self) -> bool {
        match self.recovery {
            Recovery::Retry(_) => false,
            Recovery::Operator => true,
            Recovery::Topic { is_permanent } => is_permanent,
        }
    }

    /// True if the whole topic is at fault.
    pub fn is_of_topic(&self) -> bool {
        matches!(self.recovery, Recovery::Topic { .. })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn retries_only_retriable_failures_and_only_up_to_max_attempts() {
        let seconds = Duration::from_secs;
        let policy = RetryPolicy {
            initial: seconds(1),
            max: seconds(300),
            max_attempts: 3,
        };
        let retry = |after: u64| Recovery::Retry(seconds(100 + after));
        for (cause, attempts, recovery) in [
            (Cause::Retriable, 0, retry(1)),
            (Cause::Retriable, 2, retry(4)),
            (Cause::Retriable, 3, Recovery::Operator),
            (Cause::Permanent, 0, Recovery::Operator),
            (Cause::Diverged { offset: 7 }, 0, Recovery::Operator),
            (
                Cause::Topic { is_permanent: true },
                9,
                Recovery::Topic { is_permanent: true },
            ),
        ] {
            let found = Recovery::of_new(cause, attempts, &policy, seconds(100), 0.5);
            assert_eq!(found, recovery, "{cause:?} {attempts}");
        }
        // The count in the state topic includes the failure itself, so it starts at 1.
        for (attempts, recovery) in [
            (-1, Recovery::Operator),
            (0, retry(1)),
            (1, retry(1)),
            (2, retry(2)),
            (3, Recovery::Operator),
        ] {
            let found = Recovery::of_recorded(attempts, &policy, seconds(100), 0.5);
            assert_eq!(found, recovery, "{attempts}");
        }
    }
}
