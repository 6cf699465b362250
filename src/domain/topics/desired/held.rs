//! The configs that are held while a topic is mirrored, so that brokers do not reject, change or
//! delete the mirrored records. This file also computes the values that a stop restores.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::values::{
    ConfigChange, MAX_MESSAGE_BYTES, SourceConfigs, TIMESTAMP_LIMITS, Values, items,
    max_message_bytes,
};

/// The condition that the value of a held config must meet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeldRule {
    /// Exactly this value.
    Is(Arc<str>),
    /// Exactly these list items, in any order.
    Items(Arc<str>),
    /// At least this number.
    AtLeast(i64),
}

impl HeldRule {
    fn is(value: &str) -> Self {
        Self::Is(value.into())
    }

    /// The value to set if the condition is not met.
    pub fn value(&self) -> Arc<str> {
        match self {
            Self::Is(value) | Self::Items(value) => Arc::clone(value),
            Self::AtLeast(least) => least.to_string().into(),
        }
    }

    /// True if `actual` meets the condition.
    pub fn is_met_by(&self, actual: &str) -> bool {
        match self {
            Self::Is(value) => **value == *actual,
            Self::Items(value) => items(value) == items(actual),
            Self::AtLeast(least) => actual.parse::<i64>().is_ok_and(|actual| actual >= *least),
        }
    }
}

/// Returns the overrides that a destination topic needs while it is mirrored. `source` and
/// `destination` are the effective configs of both topics. Configs that only some broker versions
/// know are overridden if the destination has them.
///
/// Retention is off, because truemirror moves the log start offset with DeleteRecords. That request
/// needs `delete` in `cleanup.policy`: brokers return POLICY_VIOLATION for a topic with only
/// `compact`.
pub fn held_configs(source: &Values, destination: &Values) -> BTreeMap<Arc<str>, HeldRule> {
    let compacted = source
        .get("cleanup.policy")
        .is_some_and(|policy| items(policy).contains("compact"));
    let policy = if compacted {
        "compact,delete"
    } else {
        "delete"
    };

    let mut held = BTreeMap::from([
        ("cleanup.policy".into(), HeldRule::Items(policy.into())),
        ("compression.type".into(), HeldRule::is("producer")),
        ("message.timestamp.type".into(), HeldRule::is("CreateTime")),
        ("retention.bytes".into(), HeldRule::is("-1")),
        ("retention.ms".into(), HeldRule::is("-1")),
    ]);

    for key in TIMESTAMP_LIMITS {
        if destination.contains_key(key) {
            held.insert(key.into(), HeldRule::Is(i64::MAX.to_string().into()));
        }
    }

    if let Some(least) = max_message_bytes(source) {
        held.insert(MAX_MESSAGE_BYTES.into(), HeldRule::AtLeast(least));
    }
    held
}

/// Returns the values that `stop` restores for held configs: the value set on the source topic, or
/// `None` for the broker default. A config that is excluded from sync gets the value that the
/// destination had `before` the override.
pub fn restored_configs(
    source: &SourceConfigs,
    held: &BTreeMap<Arc<str>, HeldRule>,
    config_exclude: &dyn Fn(&str) -> bool,
    before: &dyn Fn(&str) -> Option<Arc<str>>,
) -> Vec<ConfigChange> {
    let restored = held.keys().map(|key| {
        let value = if config_exclude(key) {
            before(key)
        } else {
            source.own.get(key).cloned()
        };
        (Arc::clone(key), value)
    });
    restored.collect()
}

/// Returns the values that must still be set on the destination topic, because its effective
/// configs do not meet these conditions of `held`.
pub fn missing_holds(
    held: &BTreeMap<Arc<str>, HeldRule>,
    destination: &Values,
) -> Vec<(Arc<str>, Arc<str>)> {
    let missing = held.iter().filter(|(key, rule)| {
        destination
            .get(*key)
            .is_none_or(|actual| !rule.is_met_by(actual))
    });
    missing
        .map(|(key, rule)| (Arc::clone(key), rule.value()))
        .collect()
}
