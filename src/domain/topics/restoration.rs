//! Plans the config changes that end the mirroring of a topic. While it is mirrored, a topic has
//! overrides such as unlimited retention. A switch or failover restores its real values, and this
//! file also checks that the result deletes no records that the source would keep.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::cleaning::POLICY;
use super::desired::{ConfigChange, MAX_MESSAGE_BYTES, Values, held_configs, items};
use crate::old_records;
use crate::state_topic::config_mismatch::ConfigMismatch;
use crate::state_topic::retention::{RETENTION_LIMITS, RETENTION_MS, Retention};

/// For each config key, why the destination does not get the intended value.
pub type Rejections = BTreeMap<Arc<str>, Arc<str>>;

/// The configs of a mirrored topic, as the state topic records them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedConfigs {
    /// The values that the overridden configs get back.
    pub restored: Vec<ConfigChange>,
    /// The retention of the source topic. truemirror versions up to 0.5.0 do not record it.
    pub source_retention: Option<Retention>,
}

/// The configs of a destination topic that still has its overrides.
#[derive(Clone, Debug, Default)]
pub struct DestinationConfigs {
    pub effective: Values,
    /// The broker defaults, as far as they are known.
    pub defaults: Values,
    /// True if the brokers report a default for `retention.ms`. They do not if their default
    /// retention is set in hours or minutes.
    pub has_retention_synonym: bool,
}

/// The final config changes of one topic.
#[derive(Clone, Debug)]
pub struct Restoration {
    changes: BTreeMap<Arc<str>, Option<Arc<str>>>,
    source: Retention,
    destination: DestinationConfigs,
    /// The retention configs that `mirror.topics.config_exclude` leaves to the destination.
    excluded: BTreeSet<&'static str>,
}

impl Restoration {
    pub fn plan(
        recorded: RecordedConfigs,
        destination: DestinationConfigs,
        is_excluded: impl Fn(&str) -> bool,
    ) -> Self {
        let mut plan = Self {
            changes: recorded.restored.into_iter().collect(),
            source: Retention::default(),
            destination,
            excluded: Retention::keys().filter(|key| is_excluded(key)).collect(),
        };
        plan.source = recorded
            .source_retention
            .unwrap_or_else(|| plan.inferred_retention());

        let shorter = Retention::of(&plan.outcome(&Rejections::new())).shorter_than(&plan.source);
        for key in Retention::keys().filter(|key| !is_excluded(key)) {
            let needs_source_value = match plan.changes.get(key) {
                // A recorded value to restore takes precedence over the recorded retention of the
                // source. An older truemirror version may have updated the former without the
                // latter.
                Some(Some(value)) => {
                    plan.source.0.insert(key.into(), Arc::clone(value));
                    false
                }
                // The config was to go back to the broker default, because that matched the source
                // when it was recorded. The default can have changed since, so compare again.
                Some(None) => plan.destination.defaults.get(key) != plan.source.0.get(key),
                None => shorter.contains(&key),
            };
            if needs_source_value {
                plan.changes.insert(key.into(), plan.source.get(key));
            }
        }
        plan
    }

    /// The source's retention, for a state record that lacks it.
    fn inferred_retention(&self) -> Retention {
        let mut values = self.outcome(&Rejections::new());

        let may_be_assumed = self.changes.get(RETENTION_MS) == Some(&None)
            && !self.destination.has_retention_synonym
            && !self.excluded.contains(RETENTION_MS);
        if may_be_assumed {
            let default_ms = values.get(RETENTION_MS).and_then(|ms| ms.parse().ok());
            let source_ms = old_records::source_retention_ms(default_ms);
            values.insert(RETENTION_MS.into(), source_ms.to_string().into());
        }
        Retention::of(&values)
    }

    /// Drops the changes of the configs that no longer have their override. Once clients may use
    /// the topic, its owner may have set them. A retention that is now shorter than the source's
    /// stays too, but is a mismatch.
    pub fn keep_values_of_owner(&mut self) {
        let held = held_configs(&self.source.0, self.current());
        let is_set_by_owner = |key: &Arc<str>| {
            let Some(current) = self.current().get(key) else {
                return false;
            };
            let is_intended = self
                .intended(key)
                .is_some_and(|value| is_same(&value, current));

            // The override of `max.message.bytes` has no fixed value. A different one is restored
            // before clients get the topic.
            let has_lost_override = held
                .get(key)
                .map_or(&**key == MAX_MESSAGE_BYTES, |rule| !rule.is_met_by(current));
            has_lost_override && !is_intended
        };

        let keys = self.changes.keys().filter(|key| is_set_by_owner(key));
        for key in Vec::from_iter(keys.cloned()) {
            self.changes.remove(&key);
        }
    }

    pub fn changes(&self) -> Vec<ConfigChange> {
        self.changes.clone().into_iter().collect()
    }

    /// The effective values before the changes.
    pub const fn current(&self) -> &Values {
        &self.destination.effective
    }

    /// The effective value of a config after its change; `None` without a change, or if that value
    /// is an unknown default.
    pub fn intended(&self, key: &str) -> Option<Arc<str>> {
        let value = self.changes.get(key)?.as_ref();
        value
            .or_else(|| self.destination.defaults.get(key))
            .cloned()
    }

    pub fn set(&mut self, key: &str, value: i64) {
        self.changes
            .insert(key.into(), Some(value.to_string().into()));
    }

    /// The expected effective values if the destination accepts all other changes.
    pub fn outcome(&self, rejections: &Rejections) -> Values {
        let mut values = self.destination.effective.clone();
        for key in self
            .changes
            .keys()
            .filter(|key| !rejections.contains_key(*key))
        {
            match self.intended(key) {
                Some(value) => values.insert(Arc::clone(key), value),
                None => values.remove(key),
            };
        }
        values
    }

    /// Returns the retention limits that must stay unlimited because the destination has rejected
    /// the original `cleanup.policy`. A compacted topic is mirrored with `compact,delete`, and
    /// under that policy the limits would delete its oldest keys.
    pub fn withheld_limits(&self, rejections: &Rejections) -> Rejections {
        let policies = self.intended(POLICY).zip(self.current().get(POLICY));
        let has_policy = policies.is_some_and(|(intended, current)| is_same(&intended, current));
        if has_policy || !rejections.contains_key(POLICY) {
            return Rejections::new();
        }

        let cause = "it stays unlimited until cleanup.policy is restored";
        RETENTION_LIMITS
            .map(|key| (key.into(), cause.into()))
            .into()
    }

    /// The first rejection that would make the destination delete records that the source keeps.
    pub fn harmful_rejection(&self, rejections: &Rejections) -> Option<ConfigMismatch> {
        let mut mismatches = self
            .mismatches(&self.outcome(rejections), rejections)
            .into_iter();
        mismatches.find(|mismatch| mismatch.deletes_more && rejections.contains_key(&mismatch.key))
    }

    /// True if the `effective` values show all changes that the destination has accepted.
    pub fn is_applied(&self, effective: &Values, rejections: &Rejections) -> bool {
        let mut accepted = self
            .changes
            .keys()
            .filter(|key| !rejections.contains_key(*key));
        accepted.all(|key| {
            let both = self.intended(key).zip(effective.get(key));
            both.is_none_or(|(intended, actual)| is_same(&intended, actual))
        })
    }

    /// True if the broker has processed the changes, even if some of them have had no effect.
    pub fn has_arrived(&self, effective: &Values, rejections: &Rejections) -> bool {
        let has_changed = |key: &Arc<str>| effective.get(key) != self.current().get(key);
        self.changes.keys().any(has_changed) || self.is_applied(effective, rejections)
    }

    /// The `effective` values that are not the intended ones, or that delete more than the
    /// source's.
    pub fn mismatches(&self, effective: &Values, rejections: &Rejections) -> Vec<ConfigMismatch> {
        let shorter = Retention::of(effective).shorter_than(&self.source);

        let mismatches = effective.iter().filter_map(|(key, actual)| {
            let deletes_more = shorter.contains(&&**key);
            let intended = if deletes_more {
                self.source.get(key)?
            } else {
                self.intended(key)?
            };
            (!is_same(&intended, actual)).then(|| ConfigMismatch {
                key: Arc::clone(key),
                intended,
                effective: Arc::clone(actual),
                cause: self.cause_of_mismatch(key, rejections),
                deletes_more,
            })
        });
        mismatches.collect()
    }

    fn cause_of_mismatch(&self, key: &str, rejections: &Rejections) -> Arc<str> {
        match rejections.get(key) {
            Some(cause) => Arc::clone(cause),
            None if self.excluded.contains(key) => {
                "mirror.topics.config_exclude excludes it".into()
            }
            None => "the cluster has accepted the change, but reports this value".into(),
        }
    }
}

/// Compares two config values. The order of the items in a list does not matter.
fn is_same(one: &str, other: &str) -> bool {
    items(one) == items(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: &str = "86400000";
    const WEEK: &str = "604800000";

    fn values(policy: &str, retention_ms: &str) -> Values {
        let pairs = [
            (POLICY, policy),
            (RETENTION_MS, retention_ms),
            ("retention.bytes", "-1"),
        ];
        pairs.map(|(key, value)| (key.into(), value.into())).into()
    }

    /// Plans with a state record that resets all configs to the broker defaults.
    fn plan(
        source: Option<Values>,
        destination: DestinationConfigs,
        excluded: &str,
    ) -> Restoration {
        let recorded = RecordedConfigs {
            restored: destination
                .effective
                .keys()
                .map(|key| (Arc::clone(key), None))
                .collect(),
            source_retention: source.map(Retention),
        };
        Restoration::plan(recorded, destination, |key| key == excluded)
    }

    fn mirrored(policy: &str, default_retention: &str) -> DestinationConfigs {
        DestinationConfigs {
            effective: values(policy, "-1"),
            defaults: values("delete", default_retention),
            has_retention_synonym: false,
        }
    }

    #[test]
    fn the_source_retention_is_set_unless_the_broker_default_is_known_to_match() {
        let unknown = DestinationConfigs {
            defaults: Values::new(),
            ..mirrored("delete", WEEK)
        };
        for (destination, set) in [
            (mirrored("delete", WEEK), None),
            (mirrored("delete", DAY), Some(WEEK)),
            (mirrored("delete", "-1"), Some(WEEK)),
            (unknown, Some(WEEK)),
        ] {
            let plan = plan(Some(values("delete", WEEK)), destination, "");
            assert_eq!(plan.changes[RETENTION_MS].as_deref(), set, "{plan:?}");
        }
    }

    #[test]
    fn config_changes_count_as_propagated_once_the_broker_shows_one_of_them() {
        let source = values("compact", WEEK);
        let plan = plan(Some(source), mirrored("compact,delete", DAY), "");
        for (effective, has_arrived) in [
            (values("compact,delete", "-1"), false),
            (values("compact,delete", DAY), true),
            (values("compact", WEEK), true),
        ] {
            let result = plan.has_arrived(&effective, &Rejections::new());
            assert_eq!(result, has_arrived, "{effective:?}");
        }
    }

    #[test]
    fn an_unrecorded_source_retention_becomes_seven_days_if_the_default_is_shorter() {
        let compared = DestinationConfigs {
            has_retention_synonym: true,
            ..mirrored("delete", DAY)
        };
        for (destination, set) in [
            (mirrored("delete", DAY), Some(WEEK)),
            (mirrored("delete", WEEK), None),
            (mirrored("delete", "-1"), None),
            (compared, None),
        ] {
            let plan = plan(None, destination, "");
            assert_eq!(plan.changes[RETENTION_MS].as_deref(), set, "{plan:?}");
        }
    }

    #[test]
    fn a_rejected_cleanup_policy_matters_only_if_the_topic_has_a_different_one() {
        let rejections = Rejections::from([(POLICY.into(), "no".into())]);
        for (source, held, is_withheld, is_harmful) in [
            (values("compact", WEEK), "compact,delete", true, true),
            (values("compact", "-1"), "compact,delete", true, false),
            (
                values("delete,compact", WEEK),
                "compact,delete",
                false,
                false,
            ),
            (values("delete", WEEK), "delete", false, false),
        ] {
            let plan = plan(Some(source), mirrored(held, WEEK), "");
            assert_eq!(
                !plan.withheld_limits(&rejections).is_empty(),
                is_withheld,
                "{plan:?}"
            );
            assert_eq!(
                plan.harmful_rejection(&rejections).is_some(),
                is_harmful,
                "{plan:?}"
            );
        }
    }

    #[test]
    fn a_retention_shorter_than_on_the_source_is_reported_whatever_its_cause() {
        for (excluded, is_applied) in [(RETENTION_MS, true), ("", false)] {
            let plan = plan(
                Some(values("delete", WEEK)),
                mirrored("delete", DAY),
                excluded,
            );
            let read_back = values("delete", DAY);

            let [mismatch] = plan
                .mismatches(&read_back, &Rejections::new())
                .try_into()
                .unwrap();
            assert_eq!((&*mismatch.intended, mismatch.deletes_more), (WEEK, true));
            assert_eq!(plan.is_applied(&read_back, &Rejections::new()), is_applied);
        }
    }
}
