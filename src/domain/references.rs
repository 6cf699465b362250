//! Keeps mirrors that write to the same destination cluster from undoing each other's changes.
//!
//! Topic names can get a different prefix for each mirror, but ACLs, quotas and group configs
//! cannot, so several mirrors can need the same one. Each mirror stores a reference to each one
//! that it needs. These functions adjust one mirror's changes to the references of the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::access::acls::{AclChanges, AclRule};
use crate::access::quotas::{QuotaEntity, QuotaValue, Quotas};
use crate::topics::desired::{ConfigChange, Values};

/// The ACLs that the other mirrors reference.
#[derive(Clone, Debug, Default)]
pub struct AclReferences {
    /// Referenced by running mirrors, which remove an ACL when their source revokes it.
    pub following: BTreeSet<AclRule>,
    /// Referenced by mirrors that have stopped mirroring all their topics. Their clients have moved
    /// to the destination, and need the ACLs there.
    pub failed_over: BTreeSet<AclRule>,
}

impl AclReferences {
    pub fn has(&self, rule: &AclRule) -> bool {
        self.following.contains(rule) || self.failed_over.contains(rule)
    }

    /// Decides which of the `existing` ACLs this mirror references too, and which references it
    /// drops. `existing` are the ACLs that the mirror needs and the destination already has, and
    /// `owned` are its current references.
    pub fn join<'r>(
        &self,
        existing: impl IntoIterator<Item = &'r AclRule>,
        owned: &BTreeSet<AclRule>,
        changes: &mut AclChanges,
    ) {
        for rule in existing {
            if self.failed_over.contains(rule) {
                // The ACL must survive even if the failed-over mirror is deleted along with its
                // references. So this mirror drops its own reference, because no mirror removes an
                // ACL that it does not reference.
                if owned.contains(rule) {
                    changes.forget.insert(rule.clone());
                }
            } else if self.following.contains(rule) && !owned.contains(rule) {
                changes.own.insert(rule.clone());
            }
        }
    }
}

/// The keys of group configs that the mirrors from other sources reference, by group.
#[derive(Clone, Debug, Default)]
pub struct GroupConfigReferences {
    pub all: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// The keys referenced by running mirrors whose names sort before ours. Their values win.
    pub preferred: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
}

impl GroupConfigReferences {
    pub fn has(&self, group: &str, key: &str) -> bool {
        self.all.get(group).is_some_and(|keys| keys.contains(key))
    }

    /// False for a change that another mirror would undo. `here` has the configs of the group at
    /// the destination.
    pub fn allows(&self, group: &str, change: &ConfigChange, here: &Values) -> bool {
        let (key, value) = change;
        if value.is_none() {
            return !self.has(group, key);
        }

        let is_preferred = self
            .preferred
            .get(group)
            .is_some_and(|keys| keys.contains(key));
        !(is_preferred && here.contains_key(key))
    }
}

/// The quotas that a mirror references. Each is stored in the state topic under a name made of its
/// entity and its key.
pub type QuotaNotes = BTreeMap<Arc<str>, QuotaValue>;

fn note_name(entity: &QuotaEntity, key: &str) -> Arc<str> {
    format!("{entity} {key}").into()
}

/// The references of a mirror whose source has these quotas.
pub fn quota_notes(source: &Quotas) -> QuotaNotes {
    let mut notes = QuotaNotes::new();
    for (entity, values) in source {
        for (key, value) in values {
            notes.insert(note_name(entity, key), *value);
        }
    }
    notes
}

/// Raises each quota of the `source` to the highest value that one of the `others` references. All
/// mirrors then set the same value, and no client gets less than on its original cluster.
pub fn with_highest_quotas(mut source: Quotas, others: &[QuotaNotes]) -> Quotas {
    for (entity, values) in &mut source {
        for (key, value) in values {
            let name = note_name(entity, key);
            let referenced = others.iter().filter_map(|notes| notes.get(&name));
            let referenced = referenced.map(|quota| quota.0);
            *value = QuotaValue(referenced.fold(value.0, f64::max));
        }
    }
    source
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::acls::example_rule;

    fn rules(topics: &[&str]) -> BTreeSet<AclRule> {
        topics.iter().map(|topic| example_rule(topic)).collect()
    }

    #[test]
    fn a_mirror_co_owns_acls_of_running_mirrors_but_not_those_of_failed_over_ones() {
        let references = AclReferences {
            following: rules(&["new", "shared", "switched"]),
            failed_over: rules(&["switched", "switched-earlier"]),
        };
        let existing = rules(&["by-hand", "new", "shared", "switched", "switched-earlier"]);

        let mut changes = AclChanges::default();
        references.join(&existing, &rules(&["shared", "switched"]), &mut changes);

        let wanted = AclChanges {
            own: rules(&["new"]),
            forget: rules(&["switched"]),
            ..AclChanges::default()
        };
        assert_eq!(changes, wanted);
    }

    #[test]
    fn a_mirror_does_not_undo_a_group_config_set_by_another_mirror() {
        let of_group =
            |keys: &[&str]| [("g".into(), keys.iter().map(|key| (*key).into()).collect())].into();
        let references = GroupConfigReferences {
            all: of_group(&["earlier", "later", "missing"]),
            preferred: of_group(&["earlier", "missing"]),
        };
        let here: Values = ["earlier", "later", "ours"]
            .map(|key| (key.into(), "1".into()))
            .into();

        for (key, value, is_allowed) in [
            ("ours", None, true),
            ("later", None, false),
            ("earlier", None, false),
            ("later", Some("2"), true),
            ("earlier", Some("2"), false),
            ("missing", Some("2"), true),
        ] {
            let change = (key.into(), value.map(Arc::from));
            assert_eq!(
                references.allows("g", &change, &here),
                is_allowed,
                "{change:?}"
            );
            assert!(references.allows("other", &change, &here));
        }
    }

    #[test]
    fn two_mirrors_with_different_quotas_both_set_the_higher_one() {
        let quotas = |user: &str, value| {
            let entity = QuotaEntity([("user".into(), Some(user.into()))].into());
            Quotas::from([(
                entity,
                [("producer_byte_rate".into(), QuotaValue(value))].into(),
            )])
        };
        let low = quotas("app", 1e6);
        let high = quotas("app", 2e6);

        assert_eq!(
            with_highest_quotas(low.clone(), &[quota_notes(&high)]),
            high
        );
        assert_eq!(
            with_highest_quotas(high.clone(), &[quota_notes(&low)]),
            high
        );
        let of_another_user = quota_notes(&quotas("other", 3e6));
        assert_eq!(with_highest_quotas(low.clone(), &[of_another_user]), low);
    }
}
