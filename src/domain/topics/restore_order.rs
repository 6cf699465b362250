//! Decides when a stop restores the configs of a topic. Clients wait until the topic is writable,
//! and brokers apply thousands of config changes slowly. So only the overrides that clients would
//! notice are restored before that.

use super::cleaning::POLICY;
use super::desired::{ConfigChange, MAX_MESSAGE_BYTES, TIMESTAMP_LIMITS, Values};
use super::size_limit::RETENTION_BYTES;
use crate::state_topic::retention::{RETENTION_MS, Retention};

/// When the configs of a topic are restored, from the least urgent to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RestoreOrder {
    /// While clients write.
    Later,
    /// The same, but the size limit is chosen first. New records would falsify the measurement.
    LaterAfterMeasuring,
    /// Before the topic is writable.
    First,
}

/// What is known about the overrides of a stopped topic without describing it.
#[derive(Clone, Copy, Debug)]
pub struct Overrides<'o> {
    pub restored: &'o [ConfigChange],
    pub source_retention: Option<&'o Retention>,
    /// The `max.message.bytes` in force, if this process has applied or checked the overrides.
    pub max_message_bytes: Option<usize>,
    pub broker_defaults: &'o Values,
}

impl Overrides<'_> {
    pub fn restore_order(&self) -> RestoreOrder {
        // A compacted topic is mirrored with `compact,delete`, on which Kafka Connect refuses to
        // start.
        let source_policy = self.source_retention.and_then(|source| source.get(POLICY));
        if source_policy.as_deref() != Some("delete") || self.max_message_bytes.is_none() {
            return RestoreOrder::First;
        }

        let orders = self.restored.iter().map(|(key, value)| {
            let intended = value.as_ref().or_else(|| self.broker_defaults.get(key));
            self.order_of(key, intended.map(|value| &**value))
        });
        orders.max().unwrap_or(RestoreOrder::Later)
    }

    fn order_of(&self, key: &str, intended: Option<&str>) -> RestoreOrder {
        let is_unnoticed = match key {
            // Until its restore, an unlimited retention only keeps more records.
            RETENTION_BYTES if intended != Some("-1") || self.has_source_size_limit() => {
                return RestoreOrder::LaterAfterMeasuring;
            }
            RETENTION_BYTES | RETENTION_MS => true,
            // Consumers get the same records with any codec.
            "compression.type" => true,
            POLICY => intended == Some("delete"),
            "message.timestamp.type" => intended == Some("CreateTime"),
            // A record that only the override admits may be too large to mirror back.
            MAX_MESSAGE_BYTES => {
                intended.and_then(|bytes| bytes.parse().ok()) == self.max_message_bytes
            }
            _ => TIMESTAMP_LIMITS.contains(&key),
        };

        if is_unnoticed {
            RestoreOrder::Later
        } else {
            RestoreOrder::First
        }
    }

    fn has_source_size_limit(&self) -> bool {
        let limit = self
            .source_retention
            .and_then(|source| source.get(RETENTION_BYTES));
        limit.as_deref() != Some("-1")
    }
}

#[cfg(test)]
mod tests {
    use RestoreOrder::{First, Later, LaterAfterMeasuring};

    use super::*;

    fn values(pairs: &[(&str, &str)]) -> Values {
        let pairs = pairs.iter();
        pairs
            .map(|(key, value)| ((*key).into(), (*value).into()))
            .collect()
    }

    #[test]
    fn only_overrides_that_clients_would_notice_are_restored_before_they_write() {
        let broker_defaults = values(&[
            (POLICY, "delete"),
            (RETENTION_BYTES, "-1"),
            (MAX_MESSAGE_BYTES, "1000"),
            ("message.timestamp.type", "CreateTime"),
        ]);

        for (key, value, order) in [
            (RETENTION_MS, Some("60000"), Later),
            (RETENTION_MS, None, Later),
            (RETENTION_BYTES, None, Later),
            (RETENTION_BYTES, Some("5000"), LaterAfterMeasuring),
            ("compression.type", Some("zstd"), Later),
            ("message.timestamp.after.max.ms", None, Later),
            (POLICY, None, Later),
            (POLICY, Some("compact"), First),
            ("message.timestamp.type", None, Later),
            ("message.timestamp.type", Some("LogAppendTime"), First),
            (MAX_MESSAGE_BYTES, None, Later),
            (MAX_MESSAGE_BYTES, Some("900"), First),
            ("segment.ms", None, First),
        ] {
            let overrides = Overrides {
                restored: &[(key.into(), value.map(Into::into))],
                source_retention: Some(&Retention::of(&broker_defaults)),
                max_message_bytes: Some(1_000),
                broker_defaults: &broker_defaults,
            };
            assert_eq!(overrides.restore_order(), order, "{key} {value:?}");

            let unknown_source = Overrides {
                source_retention: None,
                ..overrides
            };
            let unchecked = Overrides {
                max_message_bytes: None,
                ..overrides
            };
            assert_eq!(
                [unknown_source.restore_order(), unchecked.restore_order()],
                [First; 2]
            );
        }
    }
}
