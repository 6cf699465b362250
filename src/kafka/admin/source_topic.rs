//! Works out which configs to copy from a source topic that is itself a mirrored topic, as in a
//! chain of mirrors or during failback.
//!
//! While a topic is mirrored, truemirror overrides some of its configs, such as the retention.
//! These overrides must not be copied onward, so this file recovers the values that the topic's
//! administrator had set.

use std::sync::Arc;

use truemirror_domain::state_topic::retention::Retention;
use truemirror_domain::topics::cleaning::undo_filling;
use truemirror_domain::topics::desired::{ConfigChange, SourceConfigs, Values, held_configs};

use crate::admin::{ConfigSource, Configs, effective, to_be_copied, topic_configs};

/// The configs of a source topic.
#[derive(Clone, Debug)]
pub struct SourceTopic {
    /// The effective values. They determine which batches the source's log can contain.
    pub in_force: Values,
    /// The original configs, without truemirror's overrides.
    owned: Configs,
}

impl SourceTopic {
    /// Recovers the original configs from those that a broker has `described`. If another mirror
    /// writes to this topic, `restored` has the original values of the configs that it overrides.
    /// `None` there stands for the broker default.
    pub fn new(described: Configs, restored: &[ConfigChange]) -> Self {
        let mut in_force = effective(&described);
        undo_filling(&mut in_force, restored);

        let held = held_configs(&Values::new(), &in_force);
        let is_held = |key: &Arc<str>, value: &str| match &**key {
            "cleanup.policy" => value.contains("delete"),
            _ => held.get(key).is_none_or(|rule| rule.is_met_by(value)),
        };

        let mut owned = described;
        for (key, value) in restored {
            // A value that differs from the override is not truemirror's, so it stays. Either a
            // switch or failover has restored the original, or an administrator has removed the
            // override manually.
            let is_still_held = in_force
                .get(key)
                .is_some_and(|current| is_held(key, current));
            if !is_still_held {
                continue;
            }
            let Some(entry) = owned.get_mut(key) else {
                continue;
            };

            // If the original value is a broker default that we do not know, the value of the
            // override stays. That is safe, because it deletes no records.
            if let Some(of_owner) = value.as_ref().or(entry.default.as_ref()) {
                entry.value = Some(Arc::clone(of_owner));
            }
            entry.source = match value {
                Some(_) => ConfigSource::TOPIC,
                None => ConfigSource::DEFAULT,
            };
        }
        Self { in_force, owned }
    }

    /// The original configs, with those to set on a topic at the `destination` marked: see
    /// [`to_be_copied`].
    pub fn to_be_copied(&self, destination: &Configs) -> Configs {
        to_be_copied(&self.owned, destination)
    }

    /// The original effective values of the configs that delete records.
    pub fn retention(&self) -> Retention {
        Retention::of(&effective(&self.owned))
    }

    /// Returns the original values to set on the destination topic, and the values that are in
    /// effect on the source topic.
    pub fn configs(&self, destination: &Configs) -> SourceConfigs {
        SourceConfigs {
            own: topic_configs(&self.to_be_copied(destination)).own,
            effective: self.in_force.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::topics::cleaning::{KEYS, POLICY};

    use super::*;
    use crate::admin::ConfigEntry;

    #[test]
    fn a_source_counts_as_compacted_while_truemirror_has_temporarily_disabled_compaction() {
        let entry = |value: &str| ConfigEntry {
            value: Some(value.into()),
            source: ConfigSource::TOPIC,
            default: None,
            read_only: false,
        };
        let described = Configs::from([
            (POLICY.into(), entry("delete")),
            ("segment.ms".into(), entry(&i64::MAX.to_string())),
        ]);
        // While truemirror fills large offset holes of a topic in bulk, it disables compaction, and
        // saves the original values of all `KEYS`. If these are not all saved, it was an operator
        // who set the policy to `delete`.
        for (recorded, policy) in [(&KEYS[..], "compact,delete"), (&[POLICY], "delete")] {
            let restored = recorded.iter().map(|key| (Arc::from(*key), None));
            let source = SourceTopic::new(described.clone(), &Vec::from_iter(restored));
            assert_eq!(&*source.in_force[POLICY], policy);
        }
    }

    #[test]
    fn timestamp_limits_are_translated_between_the_configs_of_kafka_versions() {
        const MAX: &str = "9223372036854775807";
        let key = |part: &str| Arc::<str>::from(format!("message.timestamp.{part}.max.ms"));
        let defaults = |limits: &[(&str, &str)]| -> Configs {
            let entry = |value: &str| ConfigEntry::inherited(value.into());
            limits
                .iter()
                .map(|(part, value)| (key(part), entry(value)))
                .collect()
        };
        let copied = |source: &Configs, destination: &Configs| {
            SourceTopic::new(source.clone(), &[])
                .configs(destination)
                .own
        };
        let kafka_3_5 = defaults(&[("difference", "5")]);
        let kafka_3_9 = defaults(&[("difference", "5"), ("before", "7"), ("after", MAX)]);
        let kafka_4 = defaults(&[("before", MAX), ("after", "3600000")]);

        assert_eq!(&*copied(&kafka_3_5, &kafka_4)[&key("before")], "5");
        assert_eq!(&*copied(&kafka_3_9, &kafka_4)[&key("before")], "7");
        assert_eq!(&*copied(&kafka_3_9, &kafka_4)[&key("after")], "5");
        assert_eq!(&*copied(&kafka_4, &kafka_3_5)[&key("difference")], MAX);
    }

    #[test]
    fn overridden_configs_are_replaced_by_the_original_values_and_others_are_kept() {
        const WEEK: &str = "604800000";
        // (key, value at the source, the source's default, value to restore, value to copy)
        for (key, found, default, restored, copied) in [
            ("retention.ms", "-1", WEEK, Some("5"), Some("5")),
            ("retention.ms", "-1", WEEK, None, None),
            ("retention.ms", "-1", "7", None, Some("7")),
            ("retention.ms", "9", WEEK, Some("5"), Some("9")),
            (
                "cleanup.policy",
                "compact,delete",
                "delete",
                Some("compact"),
                Some("compact"),
            ),
            (
                "max.message.bytes",
                "9000",
                "1048588",
                Some("10"),
                Some("10"),
            ),
        ] {
            let entry = ConfigEntry {
                value: Some(found.into()),
                source: ConfigSource::TOPIC,
                default: Some(default.into()),
                read_only: false,
            };
            let restored = [(key.into(), restored.map(Arc::from))];
            let source = SourceTopic::new([(key.into(), entry)].into(), &restored);
            let destination = [("retention.ms".into(), ConfigEntry::inherited(WEEK.into()))];
            let configs = source.configs(&destination.into());
            assert_eq!(configs.own.get(key).map(|own| &**own), copied, "{key}");
            assert_eq!(&*configs.effective[key], found);
        }
    }
}
