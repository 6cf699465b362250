//! Computes the desired topics and configs of the destination from both clusters and the policy.
//! Must not change a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::records::align::CommonRecords;
use crate::state_topic::state::PartitionState;
use crate::state_topic::values::PartitionValue;
use crate::topics::drill::is_of_drill;
use crate::topics::rescue::is_rescue_topic;
use crate::types::{BrokerId, TopicId, TopicPartition};

/// The topics of one mirror, for the data path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicSet {
    /// By name.
    pub topics: BTreeMap<Arc<str>, TopicEntry>,
    /// False until the topics were listed once. Until then a missing topic means nothing.
    pub known: bool,
    /// By destination broker: a sample of the partitions that it leads and that other producers may
    /// write to.
    pub others: BTreeMap<BrokerId, Vec<TopicPartition>>,
    /// Topics that were stopped, and were not listed since their start. A way back can have changed
    /// their ids, partitions and history.
    pub outdated: BTreeSet<Arc<str>>,
}

impl TopicSet {
    /// True if the configs of `topic` are held, so that appends may begin.
    pub fn is_held(&self, topic: &str) -> bool {
        let entry = self.topics.get(topic);
        entry.is_some_and(|entry| matches!(entry.gate, TopicGate::Held(_)))
    }

    /// How long the source keeps the deletions of `topic`, if the topic is compacted and its
    /// configs are held.
    pub fn tombstones_kept(&self, topic: &str) -> Option<Duration> {
        match self.topics.get(topic)?.gate {
            TopicGate::Held(hold) => hold.tombstones_kept,
            TopicGate::Unheld | TopicGate::Failed { .. } => None,
        }
    }
}

/// One mirrored topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicEntry {
    /// Number of mirrored partitions: those that exist on both clusters.
    pub partitions: i32,
    /// Its id at the source; zero if the source has no topic ids.
    pub source_topic_id: TopicId,
    /// Its id at the destination; zero if the destination has no topic ids or the topic does not
    /// exist yet.
    pub destination_topic_id: TopicId,
    /// The progress of its preparation.
    pub gate: TopicGate,
    /// By partition: the records that both logs have from an earlier copy.
    pub shared: Vec<CommonRecords>,
    /// New partitions of the source that the destination refuses to create.
    pub refused: Option<RefusedPartitions>,
    /// By partition: the state epoch at which the topic failed for good.
    pub failed_at: Vec<i32>,
}

/// Partitions that only the source has. No process owns them, so the mirror's coordinator shows
/// them as FAILED.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedPartitions {
    /// Their indexes.
    pub partitions: Range<i32>,
    /// The cause and the remedy.
    pub reason: String,
}

impl TopicEntry {
    /// True if an operator has recovered the partition after the topic failed for good.
    pub fn is_recovered(&self, partition: i32, value: &PartitionValue) -> bool {
        let index = usize::try_from(partition).ok();
        let failed_at = index.and_then(|index| self.failed_at.get(index));
        value.previous_state == PartitionState::Failed
            && value.state != PartitionState::Failed
            && failed_at.is_some_and(|epoch| value.state_epoch > *epoch)
    }

    /// The records that both logs of a partition have from an earlier copy.
    pub fn shared(&self, partition: i32) -> CommonRecords {
        let index = usize::try_from(partition).ok();
        let records = index.and_then(|index| self.shared.get(index));
        records.copied().unwrap_or_default()
    }
}

/// The progress of preparing a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicGate {
    /// The topic exists on both clusters, so the logs can be compared. Appends must wait until its
    /// configs are held.
    Unheld,
    /// All leaders have the held configs, so appends may begin.
    Held(Hold),
    /// truemirror cannot mirror the topic. A temporary failure goes back to `Unheld` or `Held` when
    /// its cause is gone.
    Failed {
        /// The cause and the remedy.
        reason: String,
        /// True if an operator must act.
        permanent: bool,
    },
}

/// Configs of a held topic that the data path needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hold {
    /// The destination topic's `max.message.bytes`.
    pub max_message_bytes: usize,
    /// How long the source keeps the deletions of a compacted topic (`delete.retention.ms`); `None`
    /// if it is not compacted.
    pub tombstones_kept: Option<Duration>,
}

/// How long a compacted topic with these values keeps its deletions (`delete.retention.ms`). A
/// reader that needs longer for the log can miss deletions. `None` if the topic is not compacted.
pub fn tombstones_kept(effective: &Values) -> Option<Duration> {
    let policy = effective.get("cleanup.policy")?;
    let kept = effective.get("delete.retention.ms")?.parse().ok()?;
    items(policy)
        .contains("compact")
        .then_some(Duration::from_millis(kept))
}

/// Effective config values by key, without secrets.
pub type Values = BTreeMap<Arc<str>, Arc<str>>;

/// Internal topics of Kafka and truemirror. No filter can include them, because their records
/// belong to one cluster.
const NEVER_MIRRORED: [&str; 5] = [
    "__cluster_metadata",
    "__consumer_offsets",
    "__mirror_state",
    "__share_group_state",
    "__transaction_state",
];

/// False for internal topics, rescue topics and the topics of drills. `is_internal` comes from the
/// source's metadata.
pub fn may_be_mirrored(topic: &str, is_internal: bool) -> bool {
    !is_internal
        && !NEVER_MIRRORED.contains(&topic)
        && !is_rescue_topic(topic)
        && !is_of_drill(topic)
}

/// The next step to give a destination topic the partitions of the source topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicAction {
    /// Create the topic as [`creation`] describes.
    Create,
    /// Add partitions.
    Grow {
        /// The new number of partitions.
        to: i32,
    },
    /// Nothing to do.
    Nothing,
    /// The destination topic has too many partitions.
    Refuse {
        /// The cause and the remedy.
        reason: String,
    },
}

/// The reason to refuse the source cluster `cluster_id`: its id differs from the configured id, or,
/// without a configured id, from the first contact of the mirror. `None` if the cluster is right.
pub fn another_source(
    cluster_id: &str,
    configured: Option<&str>,
    begun_with: Option<&str>,
) -> Option<String> {
    match (configured, begun_with) {
        (Some(configured), _) if configured != cluster_id => Some(format!(
            "the source is cluster {cluster_id}, but mirror.source.cluster_id is {configured}; correct one \
             of bootstrap_servers and cluster_id in [mirror.source]"
        )),
        (None, Some(begun_with)) if begun_with != cluster_id => Some(format!(
            "the source is cluster {cluster_id}, but this mirror began with cluster {begun_with}; to \
             accept the new cluster, set mirror.source.cluster_id = \"{cluster_id}\", else correct \
             mirror.source.bootstrap_servers"
        )),
        _ => None,
    }
}

/// The reason to refuse a topic that another mirror has.
pub fn refused_for(mirror: &str) -> String {
    format!(
        "mirror {mirror} mirrors this topic; exclude it from one of both mirrors \
         (mirror.topics.exclude), or stop it there and start it here"
    )
}

/// The reason to refuse a destination topic that another mirror has stopped: clients may use it
/// now.
pub fn belongs_to_its_owner(mirror: &str, topic: &str, stopped_by: &str) -> String {
    format!(
        "mirror {stopped_by} has stopped this topic, and clients can use it now; exclude it here \
         (mirror.topics.exclude), or let this mirror take it over: truemirror start --mirror \
         {mirror} --topics {topic}"
    )
}

/// The step for a topic with `source` partitions at the source and `destination` partitions at the
/// destination (`None`: it does not exist). A surplus partition is an error: Kafka cannot remove
/// partitions (`INVALID_PARTITIONS`), and keys would go to other partitions than at the source.
pub fn next_step(source: i32, destination: Option<i32>) -> TopicAction {
    match destination {
        None => TopicAction::Create,
        Some(existing) if existing < source => TopicAction::Grow { to: source },
        Some(existing) if existing == source => TopicAction::Nothing,
        Some(existing) => TopicAction::Refuse {
            reason: format!(
                "the destination topic has {existing} partitions, the source's has {source}: add \
                 partitions at the source, or exclude the topic, or first save its records and \
                 then delete the destination topic. If the deleted topic returns at once, a \
                 client creates it (auto.create.topics.enable): stop that client first"
            ),
        },
    }
}

/// The configs of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceConfigs {
    /// Values set on the topic itself.
    pub own: Values,
    /// Effective values, with defaults.
    pub effective: Values,
}

/// Settings for new destination topics.
#[derive(Clone, Copy)]
pub struct Policy<'a> {
    /// Keys to leave out.
    pub config_exclude: &'a dyn Fn(&str) -> bool,
    /// Replicas of each partition; -1: the destination's default.
    pub replication_factor: i16,
}

impl std::fmt::Debug for Policy<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Policy")
            .field("replication_factor", &self.replication_factor)
            .finish_non_exhaustive()
    }
}

/// A topic to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Creation {
    /// The number of the source.
    pub partitions: i32,
    /// Replicas of each; -1: the destination's default.
    pub replication_factor: i16,
    /// Config values to set on the topic.
    pub configs: Values,
}

/// True for a config that truemirror copies, unless it holds the config.
pub fn is_copied(key: &str, config_exclude: &dyn Fn(&str) -> bool) -> bool {
    !never_copied(key) && !TIMESTAMP_LIMITS.contains(&key) && !config_exclude(key)
}

/// Describes a new destination topic: the [copied](is_copied) configs of the source, and the held
/// values that all broker versions know. The other held values follow when truemirror holds the
/// topic.
pub fn creation(partitions: i32, source: &SourceConfigs, policy: Policy<'_>) -> Creation {
    let mut configs: Values = source
        .own
        .iter()
        .filter(|(key, _)| is_copied(key, policy.config_exclude))
        .map(|(key, value)| (Arc::clone(key), Arc::clone(value)))
        .collect();

    for (key, rule) in held_configs(&source.effective, &Values::new()) {
        if !(policy.config_exclude)(&key) {
            configs.insert(key, rule.value());
        }
    }

    Creation {
        partitions,
        replication_factor: policy.replication_factor,
        configs,
    }
}

/// True for configs that depend on the source cluster or on tiered storage.
pub fn never_copied(key: &str) -> bool {
    key.starts_with("local.retention.")
        || key.starts_with("remote.")
        // Replica lists of the source's brokers.
        || key.ends_with(".replication.throttled.replicas")
        // Kafka 4.0 removed this config and refuses it. truemirror mirrors only format 2.
        || key == "message.format.version"
}

/// Limits of record timestamps. The last key exists before Kafka 4.0, the others since 3.6.
const TIMESTAMP_LIMITS: [&str; 3] = [
    "message.timestamp.before.max.ms",
    "message.timestamp.after.max.ms",
    "message.timestamp.difference.max.ms",
];

/// The condition for a held config.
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

fn items(list: &str) -> BTreeSet<&str> {
    let items = list.split(',').map(str::trim);
    items.filter(|item| !item.is_empty()).collect()
}

/// The configs that a destination topic needs while it is mirrored, so that its brokers do not
/// refuse, change or delete copied records. `source` and `destination` are effective values.
/// Configs that only some broker versions know are held if the destination has them.
///
/// Retention is off, because truemirror moves the log start with DeleteRecords. This call needs
/// `delete` in `cleanup.policy`: brokers answer POLICY_VIOLATION for a topic with `compact` only.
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

/// A config with its desired value; `None` is the broker's default.
pub type ConfigChange = (Arc<str>, Option<Arc<str>>);

/// The values that `stop` sets back for held configs: the source topic's own value, or `None` for
/// the broker's default. An excluded config gets back the value from `before`.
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

const MAX_MESSAGE_BYTES: &str = "max.message.bytes";

/// The largest batch of a topic in bytes, if known.
pub fn max_message_bytes(effective: &Values) -> Option<i64> {
    effective.get(MAX_MESSAGE_BYTES)?.parse().ok()
}

/// The values still to set at the destination, for conditions of `held` that its effective values
/// do not meet.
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

/// Compares a known topic with a new metadata response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicIdentity {
    /// The same topic.
    Same,
    /// The topic is missing for the first time. A response can briefly lack a topic.
    Missed,
    /// The topic is missing again, so it was deleted.
    Deleted,
    /// Another topic has the name now.
    Recreated {
        /// The known id.
        known: TopicId,
        /// The new id.
        found: TopicId,
    },
}

/// Compares the known topic id with the id in a metadata response. `missed` is the number of
/// previous answers in a row without the topic. Without topic ids, truemirror cannot detect a topic
/// that was deleted and created again between two answers.
pub fn compare_topic_ids(known: TopicId, found: Option<TopicId>, missed: u32) -> TopicIdentity {
    match found {
        None if missed == 0 => TopicIdentity::Missed,
        None => TopicIdentity::Deleted,
        Some(found) if found == known || found.is_zero() || known.is_zero() => TopicIdentity::Same,
        Some(found) => TopicIdentity::Recreated { known, found },
    }
}

// Until all callers have the new name.
pub use self::{ConfigChange as Wanted, TopicAction as Step, compare_topic_ids as sight};

#[cfg(test)]
mod tests {
    use super::*;

    fn values(pairs: &[(&str, &str)]) -> Values {
        let pairs = pairs.iter();
        pairs
            .map(|(key, value)| ((*key).into(), (*value).into()))
            .collect()
    }

    fn source_of(own: &[(&str, &str)]) -> SourceConfigs {
        let mut effective = values(&[
            ("cleanup.policy", "delete"),
            ("max.message.bytes", "1048588"),
        ]);
        effective.extend(values(own));
        SourceConfigs {
            own: values(own),
            effective,
        }
    }

    #[test]
    fn partitions_are_only_ever_added() {
        for (source, destination, wanted) in [
            (3, None, TopicAction::Create),
            (3, Some(3), TopicAction::Nothing),
            (6, Some(3), TopicAction::Grow { to: 6 }),
        ] {
            assert_eq!(next_step(source, destination), wanted);
        }
        let TopicAction::Refuse { reason } = next_step(3, Some(5)) else {
            panic!("five are not three");
        };
        for part in ["has 5 partitions", "has 3", "delete the destination topic"] {
            assert!(reason.contains(part), "{reason}");
        }
    }

    #[test]
    fn a_created_topic_has_the_sources_own_configs_and_the_held_ones() {
        let held = values(&[
            ("cleanup.policy", "delete"),
            ("compression.type", "producer"),
            ("max.message.bytes", "1048588"),
            ("message.timestamp.type", "CreateTime"),
            ("retention.bytes", "-1"),
            ("retention.ms", "-1"),
        ]);
        type Pairs = &'static [(&'static str, &'static str)];
        let cases: [(Pairs, Pairs, &str); 8] = [
            (&[], &[], "nothing of its own"),
            (
                &[("segment.ms", "60000")],
                &[("segment.ms", "60000")],
                "copied",
            ),
            (&[("min.insync.replicas", "2")], &[], "excluded"),
            (&[("retention.ms", "1000")], &[], "held wins"),
            (
                &[("cleanup.policy", "compact")],
                &[("cleanup.policy", "compact,delete")],
                "compacted",
            ),
            (
                &[("max.message.bytes", "5000000")],
                &[("max.message.bytes", "5000000")],
                "large batches",
            ),
            (
                &[
                    ("remote.storage.enable", "true"),
                    ("local.retention.ms", "5"),
                ],
                &[],
                "tiers",
            ),
            (
                &[
                    ("message.timestamp.before.max.ms", "5"),
                    ("message.format.version", "2.8-IV1"),
                    ("leader.replication.throttled.replicas", "0:1"),
                ],
                &[],
                "of another time or cluster",
            ),
        ];
        let exclude = |key: &str| key == "min.insync.replicas";
        let policy = Policy {
            config_exclude: &exclude,
            replication_factor: 3,
        };
        for (own, differs, why) in cases {
            let created = creation(7, &source_of(own), policy);
            assert_eq!((created.partitions, created.replication_factor), (7, 3));
            let mut wanted = held.clone();
            wanted.extend(values(differs));
            assert_eq!(created.configs, wanted, "{why}");
        }
    }

    #[test]
    fn an_excluded_config_is_neither_created_nor_restored_like_the_sources() {
        let exclude = |key: &str| key.starts_with("retention.");
        let policy = Policy {
            config_exclude: &exclude,
            replication_factor: -1,
        };
        let source = source_of(&[("retention.ms", "300000"), ("compression.type", "zstd")]);
        let created = creation(1, &source, policy).configs;
        assert!(!created.keys().any(|key| exclude(key)), "{created:?}");
        assert_eq!(&*created["compression.type"], "producer");

        let held = held_configs(&source.effective, &Values::new());
        let before = |key: &str| (key == "retention.bytes").then(|| "77".into());
        let restored: BTreeMap<_, _> = restored_configs(&source, &held, &exclude, &before)
            .into_iter()
            .collect();
        for (key, wanted) in [
            ("retention.ms", None),
            ("retention.bytes", Some("77")),
            ("compression.type", Some("zstd")),
            ("cleanup.policy", None),
        ] {
            assert_eq!(restored[key].as_deref(), wanted, "{key}");
        }
    }

    #[test]
    fn only_configs_that_would_harm_records_are_changed() {
        let good = [
            ("cleanup.policy", "delete"),
            ("compression.type", "producer"),
            ("max.message.bytes", "1048588"),
            ("message.timestamp.type", "CreateTime"),
            ("message.timestamp.before.max.ms", "9223372036854775807"),
            ("message.timestamp.after.max.ms", "9223372036854775807"),
            ("retention.bytes", "-1"),
            ("retention.ms", "-1"),
            ("segment.ms", "1"),
        ];
        type Change = (&'static str, Option<&'static str>);
        type Pairs<'a> = &'a [(&'a str, &'a str)];
        let cases: [(Pairs<'_>, Change, Pairs<'_>); 10] = [
            (&[], ("segment.ms", Some("2")), &[]),
            (
                &[],
                ("retention.ms", Some("604800000")),
                &[("retention.ms", "-1")],
            ),
            (
                &[],
                ("message.timestamp.after.max.ms", Some("3600000")),
                &[("message.timestamp.after.max.ms", "9223372036854775807")],
            ),
            // Brokers before 3.6 do not know the key and would refuse it.
            (&[], ("message.timestamp.after.max.ms", None), &[]),
            (
                &[],
                ("message.timestamp.difference.max.ms", Some("1")),
                &[("message.timestamp.difference.max.ms", "9223372036854775807")],
            ),
            (&[], ("max.message.bytes", Some("2000000")), &[]),
            (
                &[("max.message.bytes", "3000000")],
                ("max.message.bytes", Some("2000000")),
                &[("max.message.bytes", "3000000")],
            ),
            (
                &[("cleanup.policy", "compact")],
                ("cleanup.policy", Some("compact")),
                &[("cleanup.policy", "compact,delete")],
            ),
            (
                &[("cleanup.policy", "compact,delete")],
                ("cleanup.policy", Some("delete, compact")),
                &[],
            ),
            (
                &[],
                ("cleanup.policy", Some("compact")),
                &[("cleanup.policy", "delete")],
            ),
        ];
        for (source, (key, value), wanted) in cases {
            let mut destination = values(&good);
            destination.remove(key);
            destination.extend(value.map(|value| (key.into(), value.into())));
            let held = held_configs(&source_of(source).effective, &destination);
            let missing: Values = missing_holds(&held, &destination).into_iter().collect();
            assert_eq!(missing, values(wanted), "{key}={value:?}");
            destination.extend(missing);
            assert_eq!(missing_holds(&held, &destination), [], "set once is enough");
        }
    }

    #[test]
    fn a_topic_is_lost_when_it_is_missed_twice_or_is_another() {
        let none = TopicId([0; 16]);
        let one = TopicId([1; 16]);
        let two = TopicId([2; 16]);
        let recreated = TopicIdentity::Recreated {
            known: one,
            found: two,
        };
        for (known, found, missed, wanted) in [
            (one, Some(one), 0, TopicIdentity::Same),
            (one, Some(one), 1, TopicIdentity::Same),
            (one, None, 0, TopicIdentity::Missed),
            (one, None, 1, TopicIdentity::Deleted),
            (one, None, 2, TopicIdentity::Deleted),
            (one, Some(two), 0, recreated),
            (none, Some(two), 0, TopicIdentity::Same),
            (one, Some(none), 0, TopicIdentity::Same),
        ] {
            assert_eq!(compare_topic_ids(known, found, missed), wanted);
        }
    }

    #[test]
    fn another_source_is_taken_only_if_the_configuration_says_so() {
        for (configured, begun_with, is_another) in [
            (None, None, false),
            (None, Some("found"), false),
            (None, Some("old"), true),
            (Some("found"), Some("old"), false),
            (Some("old"), Some("old"), true),
            (Some("old"), Some("found"), true),
        ] {
            let reason = another_source("found", configured, begun_with);
            assert_eq!(
                reason.is_some(),
                is_another,
                "{configured:?} {begun_with:?}"
            );
            assert!(
                reason.is_none_or(|message| message.contains("found") && message.contains("old"))
            );
        }
    }

    #[test]
    fn internal_topics_are_never_mirrored() {
        for (topic, is_internal, wanted) in [
            ("orders", false, true),
            ("__mine", false, true),
            ("orders", true, false),
            ("__consumer_offsets", false, false),
            ("__mirror_state", false, false),
        ] {
            assert_eq!(may_be_mirrored(topic, is_internal), wanted, "{topic}");
        }
    }
}
