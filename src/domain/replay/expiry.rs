//! Decides whether retention would delete a record that `truemirror replay` resends before
//! consumers can read it, and computes the `retention.ms` that would keep it.
//!
//! A replayed record keeps its old timestamp, and a broker deletes a segment by its newest
//! timestamp. The marker that commits the replay's transaction has a current timestamp, but does
//! not protect the record, because it can land in the next segment.

use std::time::Duration;

use crate::topics::desired::Values;

/// Consumers must have at least this long to read a replayed record, or a quarter of the retention
/// if that is shorter.
const READING_TIME: Duration = Duration::from_secs(3_600);

/// The `retention.ms` of a topic that deletes records by their timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention(pub Duration);

impl Retention {
    /// The retention of a record that is sent to the topic with an old timestamp.
    pub fn of(effective: &Values) -> Option<Self> {
        let timestamp_type = effective.get("message.timestamp.type");
        let keeps_timestamps = timestamp_type.is_none_or(|kind| &**kind != "LogAppendTime");
        Self::of_log(effective).filter(|_| keeps_timestamps)
    }

    /// The retention of the records that are already in the topic.
    pub fn of_log(effective: &Values) -> Option<Self> {
        let value = |key| effective.get(key).map(|value| &**value);
        let deletes = value("cleanup.policy")?.contains("delete");

        // Unlimited retention (-1) fails to parse as an unsigned number.
        let retention = Duration::from_millis(value("retention.ms")?.parse().ok()?);
        deletes.then_some(Self(retention))
    }

    /// `None` if a record with this timestamp is retained long enough. Otherwise the retention that
    /// keeps it for another day.
    pub fn needed_for(self, timestamp_ms: i64, now_ms: i64) -> Option<Duration> {
        let age = Duration::from_millis(now_ms.saturating_sub(timestamp_ms).try_into().ok()?);
        let remaining = self.0.saturating_sub(age);
        (remaining <= READING_TIME.min(self.0 / 4)).then(|| age.saturating_add(READING_TIME * 24))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resending_a_record_that_is_about_to_expire_needs_a_longer_retention() {
        const DAY: i64 = 86_400_000;
        for (policy, timestamps, retention, age, expected) in [
            ("delete", "CreateTime", 60_000, 70_000, Some(86_470_000)),
            (
                "compact,delete",
                "CreateTime",
                60_000,
                50_000,
                Some(86_450_000),
            ),
            ("delete", "CreateTime", 60_000, 40_000, None),
            ("delete", "CreateTime", 7 * DAY, 6 * DAY, None),
            ("delete", "CreateTime", 60_000, -DAY, None),
            ("delete", "CreateTime", -1, DAY, None),
            ("compact", "CreateTime", 60_000, DAY, None),
            ("delete", "LogAppendTime", 60_000, DAY, None),
        ] {
            let configs = Values::from([
                ("cleanup.policy".into(), policy.into()),
                ("message.timestamp.type".into(), timestamps.into()),
                ("retention.ms".into(), retention.to_string().into()),
            ]);
            let needed = Retention::of(&configs).and_then(|limit| limit.needed_for(DAY, DAY + age));
            assert_eq!(
                needed,
                expected.map(Duration::from_millis),
                "{configs:?} at {age}"
            );
        }
    }
}
