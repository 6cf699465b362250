//! Types and helpers for topic configs, and the rules for which configs truemirror syncs from the
//! source to the destination.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Effective config values by key, without secrets.
pub type Values = BTreeMap<Arc<str>, Arc<str>>;

/// A config with its desired value; `None` is the broker's default.
pub type ConfigChange = (Arc<str>, Option<Arc<str>>);

/// The configs of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceConfigs {
    /// Values set on the topic itself.
    pub own: Values,
    /// Effective values, with defaults.
    pub effective: Values,
}

/// Limits of record timestamps. The last key exists before Kafka 4.0, the others since 3.6.
pub(crate) const TIMESTAMP_LIMITS: [&str; 3] = [
    "message.timestamp.before.max.ms",
    "message.timestamp.after.max.ms",
    "message.timestamp.difference.max.ms",
];

pub const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
pub const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
pub(crate) const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// The configs of which a copy gets the stricter value of the two clusters.
const DURABILITY: [&str; 2] = [MIN_INSYNC_REPLICAS, UNCLEAN_ELECTION];

/// Returns true for a config that truemirror syncs from the source. While a topic is mirrored,
/// truemirror's own override, such as unlimited retention, can still take the place of the synced
/// value.
pub fn is_copied(key: &str, config_exclude: &dyn Fn(&str) -> bool) -> bool {
    let has_own_rule = TIMESTAMP_LIMITS.contains(&key) || DURABILITY.contains(&key);
    !never_copied(key) && !has_own_rule && !config_exclude(key)
}

/// True for configs that depend on the source cluster, and for those of tiered storage, which have
/// rules of their own.
pub fn never_copied(key: &str) -> bool {
    key.starts_with("local.retention.")
        || key.starts_with("remote.")
        // Replica lists of the source's brokers.
        || key.ends_with(".replication.throttled.replicas")
        // Kafka 4.0 removed this config and rejects it. truemirror mirrors only format 2.
        || key == "message.format.version"
}

/// The timestamp limits of a topic with these effective values, under the keys of all Kafka
/// versions.
pub fn timestamp_limits(effective: &Values) -> Values {
    let [before, after, difference] = TIMESTAMP_LIMITS.map(|key| {
        let value = effective.get(key)?;
        value.parse::<i64>().ok()
    });

    // Kafka 3.6 to 3.9 use the old key for each of the new ones that is unlimited.
    let in_force = |limit: Option<i64>| limit.filter(|ms| *ms != i64::MAX).or(difference).or(limit);
    // The old key has one limit for both past and future timestamps. It gets the wider of the two
    // new limits, so that it rejects no record that they accept.
    let limits = [
        in_force(before),
        in_force(after),
        difference.or_else(|| before.max(after)),
    ];

    let keys = TIMESTAMP_LIMITS.into_iter().zip(limits);
    keys.filter_map(|(key, limit)| Some((key.into(), limit?.to_string().into())))
        .collect()
}

/// How long a compacted topic with these values keeps its tombstones (`delete.retention.ms`). A
/// consumer that takes longer to read the log can miss deletions. `None` if the topic is not
/// compacted.
pub fn tombstones_kept(effective: &Values) -> Option<Duration> {
    let policy = effective.get("cleanup.policy")?;
    let kept = match &**effective.get("delete.retention.ms")? {
        // Redpanda's value for no limit.
        "-1" => i64::MAX.unsigned_abs(),
        ms => ms.parse().ok()?,
    };
    items(policy)
        .contains("compact")
        .then_some(Duration::from_millis(kept))
}

/// The largest batch of a topic in bytes, if known.
pub fn max_message_bytes(effective: &Values) -> Option<i64> {
    effective.get(MAX_MESSAGE_BYTES)?.parse().ok()
}

/// The items of a config that is a list.
pub(crate) fn items(list: &str) -> BTreeSet<&str> {
    let items = list.split(',').map(str::trim);
    items.filter(|item| !item.is_empty()).collect()
}
