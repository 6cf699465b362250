//! The decisions of the topic config sync: which configs to change on the destination, and when to
//! retry a change that was rejected or had no effect. The caller sends the requests.
//!
//! A stop restores the real values of the held configs. A topic's *own* values are those that are
//! set on the topic itself, and not inherited from the broker.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::topics::cleaning::is_reserved;
use crate::topics::desired::{
    ConfigChange, HeldRule, SourceConfigs, Values, held_configs, missing_holds,
};

/// Retry rejected configs after this time, because the destination's policy may have changed.
const REFUSED_FOR: Duration = Duration::from_secs(3_600);

/// After this many accepted changes that had no effect, a config is treated as rejected.
const TRIES: u32 = 3;

const CLEANUP_POLICY: &str = "cleanup.policy";

/// The limit for the decompressed size of a record, and its default. Kafka has it since 4.2.2.
pub const DECOMPRESSED_LIMIT: (&str, &str) = ("max.decompressed.message.bytes", "2147483639");

/// Configs that make brokers delete, reject or change records, with Kafka's defaults.
const AFFECTING_RECORDS: [(&str, &str); 13] = [
    (CLEANUP_POLICY, "delete"),
    ("compression.type", "producer"),
    ("delete.retention.ms", "86400000"),
    ("max.compaction.lag.ms", "9223372036854775807"),
    DECOMPRESSED_LIMIT,
    ("max.message.bytes", "1048588"),
    ("message.timestamp.after.max.ms", "3600000"),
    ("message.timestamp.before.max.ms", "9223372036854775807"),
    ("message.timestamp.difference.max.ms", "9223372036854775807"),
    ("message.timestamp.type", "CreateTime"),
    ("min.compaction.lag.ms", "0"),
    ("retention.bytes", "-1"),
    ("retention.ms", "604800000"),
];

/// True if the destination's `default` for a config may treat records differently than the source's
/// `value` does: delete, reject or change other ones. An unknown default counts as different.
pub fn acts_otherwise(key: &str, value: &str, default: Option<&str>) -> bool {
    kafka_default(key).is_some() && default != Some(value)
}

/// False for a config of the log cleaner, unless a topic with these `effective` values is compacted.
pub fn has_effect(key: &str, effective: &Values) -> bool {
    let is_of_cleaner = key == "delete.retention.ms" || key.ends_with(".compaction.lag.ms");
    let policy = effective.get(CLEANUP_POLICY);
    !is_of_cleaner || policy.is_none_or(|policy| super::desired::items(policy).contains("compact"))
}

/// Kafka's default of one of the [`AFFECTING_RECORDS`] configs.
fn kafka_default(key: &str) -> Option<&'static str> {
    let (_, default) = AFFECTING_RECORDS
        .iter()
        .find(|(acting_key, _)| *acting_key == key)?;
    Some(default)
}

/// True if `stop` changes the behavior of a held config by setting it to `restored`. `None` stands
/// for the broker's default, which is assumed to be Kafka's default.
pub fn differs_from_held(key: &str, restored: Option<&str>) -> bool {
    let Some(later) = restored.or_else(|| kafka_default(key)) else {
        return false;
    };

    let values = Values::from([(key.into(), later.into())]);
    let held = held_configs(&values, &values);
    held.get(key).is_none_or(|rule| !rule.is_met_by(later))
}

/// Values set on a topic, by key; `None` if the broker hides the value.
pub type OwnValues = BTreeMap<Arc<str>, Option<Arc<str>>>;

/// The config changes that give a destination topic the source topic's own values. Leaves out
/// excluded, held and hidden configs.
pub fn differences(
    source: &OwnValues,
    destination: &OwnValues,
    held: &BTreeMap<Arc<str>, HeldRule>,
    is_copied: impl Fn(&str) -> bool,
) -> Vec<ConfigChange> {
    let to_set = source.iter().filter_map(|(key, value)| {
        let differs = value.is_some()
            && match destination.get(key) {
                Some(current) => current.is_some() && current != value,
                None => true,
            };
        differs.then(|| (Arc::clone(key), value.clone()))
    });
    // The source has no own value for these keys, so the copy goes back to the default. A value
    // that the broker hides is left alone.
    let to_remove = destination
        .iter()
        .filter(|(key, value)| value.is_some() && !source.contains_key(*key))
        .map(|(key, _)| (Arc::clone(key), None));

    let mut changes: Vec<ConfigChange> = to_set
        .chain(to_remove)
        .filter(|(key, _)| is_copied(key) && !held.contains_key(key))
        .collect();
    changes.sort_unstable();
    changes
}

/// Recomputes from the source the values that `stop` restores for held configs. Returns them only
/// if they differ from the `known` ones. Excluded configs keep the known value.
pub fn renewed(
    known: &[ConfigChange],
    source: &OwnValues,
    config_exclude: impl Fn(&str) -> bool,
) -> Option<Vec<ConfigChange>> {
    let renewed = known.iter().map(|(key, value)| {
        let value = match source.get(key) {
            _ if config_exclude(key) => value.clone(),
            // The source hides the value: keep the known value.
            Some(None) => value.clone(),
            Some(at_source) => at_source.clone(),
            None => None,
        };
        (Arc::clone(key), value)
    });
    let renewed: Vec<ConfigChange> = renewed.collect();
    (renewed != known).then_some(renewed)
}

/// Returns the overrides that a mirrored topic is still missing. `known` has the stored values that
/// `stop` restores; it is empty until the overrides are first applied.
///
/// If an operator has set `cleanup.policy=delete` on the destination topic, it stays: a compacted
/// source can have records without keys, which only such a topic accepts. This does not apply if
/// the policy is just left over from before the source became compacted.
///
/// Configs that truemirror is changing temporarily, to fill empty offsets of a compacted topic, are
/// left out.
pub fn to_be_held(
    source: &SourceConfigs,
    destination: &SourceConfigs,
    known: &[ConfigChange],
    config_exclude: impl Fn(&str) -> bool,
) -> Vec<(Arc<str>, Arc<str>)> {
    let held = held_configs(&source.effective, &destination.effective);
    let mut missing = missing_holds(&held, &destination.effective);

    let is_set_by_operator = |key: &Arc<str>| {
        let is_delete_policy = **key == *CLEANUP_POLICY
            && destination
                .own
                .get(key)
                .is_some_and(|policy| **policy == *"delete");
        let recorded = known.iter().find(|(known_key, _)| known_key == key);
        let is_source_unchanged = recorded
            .is_some_and(|(_, value)| config_exclude(key) || value.as_ref() == source.own.get(key));
        is_delete_policy && is_source_unchanged
    };

    missing.retain(|(key, _)| !is_set_by_operator(key) && !is_reserved(known, key));

    missing
}

/// True if the overrides must be applied again: one has a wrong value, or has no stored value to
/// restore in `known`.
pub fn is_to_be_held_anew(
    source: &SourceConfigs,
    destination: &SourceConfigs,
    known: &[ConfigChange],
    config_exclude: impl Fn(&str) -> bool,
) -> bool {
    let held = held_configs(&source.effective, &destination.effective);
    let is_known = |key: &Arc<str>| known.iter().any(|(known_key, _)| known_key == key);
    !held.keys().all(is_known) || !to_be_held(source, destination, known, config_exclude).is_empty()
}

/// A config whose change did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
struct FailedChange {
    /// The source's value.
    value: Option<Arc<str>>,
    /// Accepted changes without an effect.
    tries: u32,
    /// The reason and time of the rejection.
    refused: Option<(String, Duration)>,
}

/// Recent failed changes by topic and key, so that truemirror does not repeat them in every run of
/// the sync. Times count from any fixed moment.
#[derive(Clone, Debug, Default)]
pub struct Ledger(BTreeMap<(Arc<str>, Arc<str>), FailedChange>);

impl Ledger {
    /// Returns those `differences` of a topic that may be sent now, without the recently rejected
    /// ones. A rejection applies only to the rejected value, so it is forgotten when its key no
    /// longer differs or needs another value.
    pub fn due(
        &mut self,
        topic: &Arc<str>,
        differences: Vec<ConfigChange>,
        now: Duration,
    ) -> Vec<ConfigChange> {
        self.0.retain(|(failed_topic, key), failed| {
            let differs =
                |(changed_key, value): &ConfigChange| changed_key == key && *value == failed.value;
            failed_topic != topic || differences.iter().any(differs)
        });

        let is_due = |(key, _): &ConfigChange| {
            let failed = self.0.get(&(Arc::clone(topic), Arc::clone(key)));
            let refused = failed.and_then(|failed| failed.refused.as_ref());
            refused.is_none_or(|(_, refused_at)| now.saturating_sub(*refused_at) >= REFUSED_FOR)
        };
        differences.into_iter().filter(is_due).collect()
    }

    /// Records a rejection; true if it is new.
    pub fn refused(
        &mut self,
        topic: &Arc<str>,
        change: &ConfigChange,
        reason: &str,
        now: Duration,
    ) -> bool {
        let failed = self.entry(topic, change);
        let is_new = failed.refused.is_none();
        failed.refused = Some((reason.to_owned(), now));
        is_new
    }

    /// Records that the destination has accepted a change. If the same change keeps being needed,
    /// it has no effect, and counts as rejected for `reason`. Returns true when that first happens.
    pub fn taken(
        &mut self,
        topic: &Arc<str>,
        change: &ConfigChange,
        reason: &str,
        now: Duration,
    ) -> bool {
        let failed = self.entry(topic, change);
        let earlier_refusal = failed.refused.take();

        failed.tries = failed.tries.saturating_add(1);
        if failed.tries < TRIES {
            return false;
        }
        failed.refused = Some((reason.to_owned(), now));
        earlier_refusal.is_none()
    }

    fn entry(&mut self, topic: &Arc<str>, change: &ConfigChange) -> &mut FailedChange {
        let (key, value) = change;
        let key = (Arc::clone(topic), Arc::clone(key));
        self.0.entry(key).or_insert_with(|| FailedChange {
            value: value.clone(),
            tries: 0,
            refused: None,
        })
    }

    /// Forgets the topics that are not mirrored. At worst, a rejected change is sent once more.
    pub fn retain(&mut self, is_mirrored: impl Fn(&Arc<str>) -> bool) {
        self.0.retain(|(topic, _), _| is_mirrored(topic));
    }

    /// The keys of the rejected changes.
    pub fn refused_keys(&self) -> BTreeSet<&str> {
        let refused = self.0.iter().filter(|(_, failed)| failed.refused.is_some());
        refused.map(|((_, key), _)| &**key).collect()
    }

    /// The rejected changes, as messages.
    pub fn words(&self) -> Vec<String> {
        let refused = self.0.iter().filter_map(|((topic, key), failed)| {
            let (reason, _) = failed.refused.as_ref()?;
            Some(format!(
                "{} of topic {topic}: {reason}",
                in_words(key, failed.value.as_deref())
            ))
        });
        refused.collect()
    }
}

/// A key with its desired value, as text.
pub fn in_words(key: &str, value: Option<&str>) -> String {
    match value {
        Some(value) => format!("{key}={value}"),
        None => format!("{key} (back to the default)"),
    }
}

/// Sends a topic's changes one by one, after the destination rejected them as a batch. A change can
/// depend on another, so rejected changes are retried as long as any change succeeds.
#[derive(Clone, Debug)]
pub struct OneByOne<R> {
    waiting: VecDeque<ConfigChange>,
    refused: Vec<(ConfigChange, R)>,
    taken: Vec<ConfigChange>,
    /// A change has succeeded since the rejected changes were last requeued.
    progress: bool,
}

impl<R> OneByOne<R> {
    /// Starts with these changes.
    pub fn new(changes: Vec<ConfigChange>) -> Self {
        Self {
            waiting: changes.into(),
            refused: Vec::new(),
            taken: Vec::new(),
            progress: false,
        }
    }

    /// The next change to send; `None` at the end.
    pub fn next_change(&mut self) -> Option<ConfigChange> {
        if self.waiting.is_empty() && self.progress {
            self.progress = false;
            let refused = self.refused.drain(..);
            self.waiting = refused.map(|(change, _)| change).collect();
        }
        self.waiting.pop_front()
    }

    /// Records the outcome of a change.
    pub fn tried(&mut self, change: ConfigChange, outcome: Result<(), R>) {
        match outcome {
            Ok(()) => {
                self.progress = true;
                self.taken.push(change);
            }
            Err(refusal) => self.refused.push((change, refusal)),
        }
    }

    /// The accepted changes, and the rejected changes with their reasons.
    pub fn outcome(self) -> (Vec<ConfigChange>, Vec<(ConfigChange, R)>) {
        (self.taken, self.refused)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_config_override_counts_as_different_only_if_a_failover_would_change_its_value() {
        for (key, restored, differs) in [
            ("retention.ms", None, true),
            ("retention.ms", Some("1000"), true),
            ("retention.ms", Some("-1"), false),
            ("retention.bytes", None, false),
            ("cleanup.policy", None, false),
            ("cleanup.policy", Some("compact"), true),
            ("cleanup.policy", Some("delete,compact"), false),
            ("compression.type", None, false),
            ("compression.type", Some("zstd"), true),
            ("max.message.bytes", Some("5000000"), false),
            ("message.timestamp.type", Some("LogAppendTime"), true),
            ("message.timestamp.before.max.ms", None, false),
            ("message.timestamp.after.max.ms", None, true),
            ("of.a.later.version", Some("1"), true),
        ] {
            let found = differs_from_held(key, restored);
            assert_eq!(found, differs, "{key}={restored:?}");
        }
    }

    fn own(pairs: &[(&str, &str)]) -> OwnValues {
        let pairs = pairs.iter();
        pairs
            .map(|(key, value)| ((*key).into(), Some((*value).into())))
            .collect()
    }

    fn wanted(key: &str, value: Option<&str>) -> ConfigChange {
        (key.into(), value.map(Arc::from))
    }

    #[test]
    fn topic_configs_are_synced_unless_excluded_overridden_or_hidden() {
        type Pairs<'a> = &'a [(&'a str, &'a str)];
        type Changes<'a> = &'a [(&'a str, Option<&'a str>)];
        let cases: [(Pairs<'_>, Pairs<'_>, Changes<'_>); 8] = [
            (&[], &[], &[]),
            (&[("a", "1")], &[("a", "1")], &[]),
            (&[("a", "1")], &[], &[("a", Some("1"))]),
            (&[("a", "1")], &[("a", "2")], &[("a", Some("1"))]),
            (&[], &[("a", "2")], &[("a", None)]),
            (
                &[("a", "1"), ("c", "3")],
                &[("b", "2")],
                &[("a", Some("1")), ("b", None), ("c", Some("3"))],
            ),
            (&[("x", "1"), ("h", "1")], &[("x", "2"), ("h", "2")], &[]),
            (&[], &[("x", "2"), ("h", "2")], &[]),
        ];
        let held = BTreeMap::from([("h".into(), HeldRule::AtLeast(1))]);
        for (source, destination, changes) in cases {
            let changes: Vec<_> = changes.iter().map(|(k, v)| wanted(k, *v)).collect();
            let found = differences(&own(source), &own(destination), &held, |key| key != "x");
            assert_eq!(found, changes, "{source:?} {destination:?}");
        }
        let hidden: OwnValues = [("a".into(), None)].into();
        let shown = own(&[("a", "1")]);
        for (source, destination) in [(&hidden, &shown), (&shown, &hidden), (&hidden, &own(&[]))] {
            assert_eq!(differences(source, destination, &held, |_| true), []);
        }
    }

    #[test]
    fn a_source_default_is_synced_if_the_destination_default_affects_records() {
        for (key, value, default, copied) in [
            ("retention.ms", "-1", Some("604800000"), true),
            ("retention.ms", "-1", Some("-1"), false),
            ("retention.ms", "604800000", Some("-1"), true),
            ("retention.ms", "-1", None, true),
            ("retention.ms", "604800000", None, true),
            ("compression.type", "producer", Some("lz4"), true),
            ("cleanup.policy", "compact", None, true),
            ("segment.bytes", "1", Some("2"), false),
            ("min.insync.replicas", "2", Some("1"), false),
        ] {
            let found = acts_otherwise(key, value, default);
            assert_eq!(found, copied, "{key}={value}, default {default:?}");
        }
    }

    #[test]
    fn config_values_to_restore_at_a_failover_follow_the_source_unless_excluded() {
        let known = [
            wanted("a", Some("1")),
            wanted("b", None),
            wanted("x", Some("7")),
        ];
        let excluded = |key: &str| key == "x";
        for (source, news) in [
            (own(&[("a", "1")]), None),
            (own(&[("a", "1"), ("x", "8")]), None),
            (own(&[("a", "1"), ("c", "8")]), None),
            (
                own(&[("a", "2"), ("b", "3")]),
                Some([("a", Some("2")), ("b", Some("3")), ("x", Some("7"))]),
            ),
            (own(&[]), Some([("a", None), ("b", None), ("x", Some("7"))])),
            ([("a".into(), None)].into(), None),
        ] {
            let news = news.map(|all| all.map(|(key, value)| wanted(key, value)).to_vec());
            assert_eq!(renewed(&known, &source, excluded), news, "{source:?}");
        }
    }

    /// `own` are set on the topic itself; `defaults` apply to all other keys.
    fn configs(own: &[(&str, &str)], defaults: &[(&str, &str)]) -> SourceConfigs {
        let values = |pairs: &[(&str, &str)]| -> Values {
            let pairs = pairs.iter();
            pairs
                .map(|(key, value)| ((*key).into(), (*value).into()))
                .collect()
        };
        let mut effective = values(defaults);
        effective.extend(values(own));
        SourceConfigs {
            own: values(own),
            effective,
        }
    }

    const HELD: [(&str, &str); 6] = [
        ("cleanup.policy", "compact,delete"),
        ("compression.type", "producer"),
        ("max.message.bytes", "9"),
        ("message.timestamp.type", "CreateTime"),
        ("retention.bytes", "-1"),
        ("retention.ms", "-1"),
    ];

    #[test]
    fn config_overrides_are_applied_again_if_changed_or_not_recorded() {
        let source = configs(
            &[("cleanup.policy", "compact")],
            &[("max.message.bytes", "9")],
        );
        let known = HELD.map(|(key, _)| wanted(key, source.own.get(key).map(|value| &**value)));
        for (changed, anew) in [
            (("cleanup.policy", "compact,delete"), false),
            (("cleanup.policy", "compact"), true),
            (("max.message.bytes", "10"), false),
            (("max.message.bytes", "8"), true),
            (("retention.ms", "1"), true),
        ] {
            let found = configs(&[changed], &HELD);
            let result = is_to_be_held_anew(&source, &found, &known, |_| false);
            assert_eq!(result, anew, "{changed:?}");
        }
        let found = configs(&[], &HELD);
        assert!(is_to_be_held_anew(&source, &found, &known[1..], |_| false));
    }

    #[test]
    fn a_delete_policy_set_by_an_operator_is_kept_although_the_source_is_compacted() {
        const POLICY: &str = "cleanup.policy";
        let compacted = configs(&[(POLICY, "compact")], &[]);
        let by_default = configs(&[], &[(POLICY, "compact")]);
        let delete = configs(&[(POLICY, "delete")], &HELD[1..]);
        let never_set = configs(&[], &[&HELD[1..], &[(POLICY, "delete")]].concat());
        let as_compacted = [wanted(POLICY, Some("compact"))];
        let as_default = [wanted(POLICY, None)];
        for (what, source, destination, known, excluded, stays) in [
            (
                "set when it was held",
                &compacted,
                &delete,
                &as_compacted[..],
                false,
                true,
            ),
            (
                "the same, by default",
                &by_default,
                &delete,
                &as_default,
                false,
                true,
            ),
            ("not held before", &compacted, &delete, &[], false, false),
            (
                "a hold that did not come to its end",
                &compacted,
                &never_set,
                &as_compacted,
                false,
                false,
            ),
            (
                "from before it was compacted",
                &compacted,
                &delete,
                &as_default,
                false,
                false,
            ),
            (
                "excluded, and held",
                &compacted,
                &delete,
                &as_default,
                true,
                true,
            ),
        ] {
            let missing = to_be_held(source, destination, known, |_| excluded);
            let wanted = [(POLICY.into(), "compact,delete".into())];
            assert_eq!(
                missing,
                if stays { &wanted[..0] } else { &wanted },
                "{what}"
            );
            // The other missing overrides are still set.
            let mut shorter = destination.clone();
            shorter.effective.insert("retention.ms".into(), "1".into());
            let missing = to_be_held(source, &shorter, known, |_| excluded);
            assert_eq!(missing.len(), 2 - usize::from(stays), "{what}: {missing:?}");
        }
    }

    #[test]
    fn a_rejected_config_is_retried_after_an_hour_or_when_its_value_changes() {
        let topic: Arc<str> = "t".into();
        let mut ledger = Ledger::default();
        let at = Duration::from_secs;
        let bad = wanted("bad", Some("1"));
        let good = wanted("good", Some("1"));
        let both = || vec![bad.clone(), good.clone()];
        assert_eq!(ledger.due(&topic, both(), at(0)), both());
        assert!(ledger.refused(&topic, &bad, "no", at(0)));
        assert_eq!(ledger.words(), ["bad=1 of topic t: no"]);
        assert_eq!(ledger.due(&topic, both(), at(3_599)), vec![good.clone()]);
        assert_eq!(ledger.due(&topic, both(), at(3_600)), both());
        assert!(
            !ledger.refused(&topic, &bad, "no", at(3_600)),
            "said before"
        );
        assert_eq!(ledger.due(&topic, both(), at(3_601)), vec![good.clone()]);
        // Another topic has keys of its own.
        let other: Arc<str> = "o".into();
        assert_eq!(ledger.due(&other, both(), at(3_601)), both());
        // A new value is tried immediately.
        let better = vec![wanted("bad", Some("2"))];
        assert_eq!(ledger.due(&topic, better.clone(), at(3_602)), better);
        assert!(ledger.words().is_empty());
        assert!(ledger.refused(&topic, &better[0], "no", at(3_602)));
        ledger.retain(|topic| **topic == *"o");
        assert!(ledger.words().is_empty());
    }

    #[test]
    fn a_config_change_without_effect_is_abandoned_after_three_attempts() {
        let topic: Arc<str> = "t".into();
        let mut ledger = Ledger::default();
        let odd = wanted("odd", None);
        let now = Duration::ZERO;
        for given_up in [false, false, true] {
            assert_eq!(ledger.due(&topic, vec![odd.clone()], now).len(), 1);
            assert_eq!(ledger.taken(&topic, &odd, "no effect", now), given_up);
        }
        assert!(ledger.due(&topic, vec![odd.clone()], now).is_empty());
        assert_eq!(
            ledger.words(),
            ["odd (back to the default) of topic t: no effect"]
        );
        // The config no longer differs.
        assert!(ledger.due(&topic, Vec::new(), now).is_empty());
        assert!(ledger.words().is_empty());
        assert_eq!(ledger.due(&topic, vec![odd.clone()], now).len(), 1);
        assert!(!ledger.taken(&topic, &odd, "no effect", now));
    }

    #[test]
    fn sending_configs_one_by_one_isolates_the_invalid_ones_in_any_order() {
        // Some keys need another key to be set first. `bad` is always rejected.
        let takes = |key: &str, taken: &[&str]| match key {
            "bad" => false,
            "a" => taken.contains(&"c"),
            "c" => taken.contains(&"d"),
            _ => true,
        };
        let keys = ["a", "bad", "c", "d"];
        let mut tries = OneByOne::new(keys.map(|key| wanted(key, None)).to_vec());
        let mut taken = Vec::new();
        let mut requested = 0;
        while let Some((key, value)) = tries.next_change() {
            requested += 1;
            let ok = takes(&key, &taken);
            if ok {
                taken.push(keys[keys.iter().position(|one| **one == *key).unwrap()]);
            }
            tries.tried((key, value), ok.then_some(()).ok_or("no"));
        }
        let (found, refused) = tries.outcome();
        assert_eq!(refused, [(wanted("bad", None), "no")]);
        assert_eq!(found, ["d", "c", "a"].map(|key| wanted(key, None)));
        assert!(requested <= 10, "{requested}");
    }
}
