//! Reads the numbers for which the protocol and the state records write -1 if they are unknown.

use std::time::Duration;

pub fn known<T: PartialOrd + From<i8>>(number: T) -> Option<T> {
    (number >= T::from(0)).then_some(number)
}

pub fn known_duration(millis: i64) -> Option<Duration> {
    u64::try_from(millis).ok().map(Duration::from_millis)
}

pub fn known_seconds(millis: i64) -> Option<f64> {
    known_duration(millis).map(|time| time.as_secs_f64())
}
