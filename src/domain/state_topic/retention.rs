//! The retention and compaction configs of a topic, as the state topic stores them for a source.
//! Comparing two of them shows which configs make a destination delete records that the source
//! would keep.

use std::collections::BTreeMap;
use std::sync::Arc;

const POLICY: &str = "cleanup.policy";

pub const RETENTION_MS: &str = "retention.ms";

/// The limits that apply while `cleanup.policy` includes `delete`.
pub const RETENTION_LIMITS: [&str; 2] = ["retention.bytes", RETENTION_MS];

/// The configs that say how long records are safe from the log cleaner.
const COMPACTION_DELAYS: [&str; 2] = ["delete.retention.ms", "min.compaction.lag.ms"];

/// The effective values of [`Retention::keys`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retention(pub BTreeMap<Arc<str>, Arc<str>>);

impl Retention {
    pub fn keys() -> impl Iterator<Item = &'static str> {
        [POLICY]
            .into_iter()
            .chain(RETENTION_LIMITS)
            .chain(COMPACTION_DELAYS)
    }

    pub fn of(effective: &BTreeMap<Arc<str>, Arc<str>>) -> Self {
        let values = Self::keys().filter_map(|key| effective.get_key_value(key));
        Self(
            values
                .map(|(key, value)| (Arc::clone(key), Arc::clone(value)))
                .collect(),
        )
    }

    pub fn get(&self, key: &str) -> Option<Arc<str>> {
        self.0.get(key).cloned()
    }

    /// True if the topic is known to delete its old records. The limits have no effect on a topic
    /// that is only compacted.
    pub fn is_limited(&self) -> bool {
        let is_set = |key: &&str| self.number(key).is_some_and(|limit| limit != u64::MAX);
        self.has_policy("delete") == Some(true) && RETENTION_LIMITS.iter().any(is_set)
    }

    /// The configs that make this topic delete records that `source` keeps.
    pub fn shorter_than(&self, source: &Self) -> Vec<&'static str> {
        let mut keys = Vec::new();
        let is_lower = |key: &&str| {
            let both = self.number(key).zip(source.number(key));
            both.is_some_and(|(own, of_source)| own < of_source)
        };

        for (policy, limits) in [("delete", RETENTION_LIMITS), ("compact", COMPACTION_DELAYS)] {
            match (self.has_policy(policy), source.has_policy(policy)) {
                (Some(true), Some(false)) => {
                    let is_unlimited = limits.iter().all(|key| self.number(key) == Some(u64::MAX));
                    keys.extend((!is_unlimited).then_some(POLICY));
                }
                (Some(false), _) => {}
                _ => keys.extend(limits.into_iter().filter(is_lower)),
            }
        }
        keys
    }

    fn has_policy(&self, policy: &str) -> Option<bool> {
        let mut policies = self.0.get(POLICY)?.split(',');
        Some(policies.any(|item| item.trim() == policy))
    }

    /// Parses a config as a number. A negative value means "unlimited", and becomes `u64::MAX`.
    fn number(&self, key: &str) -> Option<u64> {
        let value: i64 = self.0.get(key)?.parse().ok()?;
        Some(value.try_into().unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values are in the order of the keys.
    fn retention(values: &str) -> Retention {
        let pairs = Retention::keys().zip(values.split(' '));
        Retention(
            pairs
                .map(|(key, value)| (key.into(), value.into()))
                .collect(),
        )
    }

    #[test]
    fn only_the_limits_of_the_active_cleanup_policy_count_as_shorter_retention() {
        for (destination, source, shorter) in [
            ("delete -1 7 1 0", "delete -1 7 9 9", ""),
            ("delete -1 -1 1 0", "delete 5 7 1 0", ""),
            ("delete -1 1 1 0", "delete -1 7 1 0", "retention.ms"),
            (
                "delete 5 7 1 0",
                "delete -1 -1 1 0",
                "retention.bytes retention.ms",
            ),
            ("compact 1 1 1 0", "compact -1 7 1 0", ""),
            (
                "compact -1 7 1 0",
                "compact -1 7 1 9",
                "min.compaction.lag.ms",
            ),
            ("compact -1 7 1 0", "delete -1 7 1 0", "cleanup.policy"),
            (
                "compact,delete -1 7 1 0",
                "compact -1 7 1 0",
                "cleanup.policy",
            ),
            ("compact,delete -1 -1 1 0", "compact -1 7 1 0", ""),
        ] {
            let keys = retention(destination).shorter_than(&retention(source));
            assert_eq!(keys.join(" "), shorter, "{destination} against {source}");
        }
    }
}
