//! Restricts the ACL sync during a migration in which topics move in several waves, so that the
//! source cannot change the permissions of applications that have already moved to the destination.
//! `job_steps` computes the changes that are filtered here.
//!
//! An ACL on a group or transactional ID does not show which topics its application uses. While
//! both clusters have active topics, the sync may therefore grant such an ACL, but never revokes
//! it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::access::acls::{AclChanges, AclRule, PatternType, Permission, ResourceType};
use crate::side::{BySide, Side};

/// The topics that applications use on each cluster.
#[derive(Clone, Debug, Default)]
pub struct ActiveTopics {
    /// The active topics of each cluster. Includes topics for which `truemirror finish` has ended
    /// mirroring permanently, because their applications still run.
    pub by_side: BySide<BTreeSet<Arc<str>>>,
    /// The topics that `truemirror finish` has ended, each with its active cluster.
    finished: BTreeMap<Arc<str>, Side>,
}

/// The applications that an ACL may belong to: those still on the source, those that have moved to
/// the destination, or both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Users {
    Staying,
    Moved,
    Both,
}

impl ActiveTopics {
    pub fn new(
        mut by_side: BySide<BTreeSet<Arc<str>>>,
        finished: BTreeMap<Arc<str>, Side>,
    ) -> Self {
        for (topic, active) in &finished {
            by_side[active.other()].remove(topic);
            by_side[*active].insert(Arc::clone(topic));
        }
        Self { by_side, finished }
    }

    /// Whether each cluster has an active topic that the ACL applies to. An ACL on a resource other
    /// than a topic, such as a group, counts as applying to all topics.
    pub(crate) fn covered_by(&self, rule: &AclRule) -> BySide<bool> {
        let names_topics = rule.resource_type == ResourceType::Topic && !is_wildcard(rule);
        self.by_side.as_ref().map(|topics| {
            if !names_topics {
                return !topics.is_empty();
            }
            let first_candidate = topics.range(Arc::clone(&rule.resource_name)..).next();
            first_candidate.is_some_and(|name| rule.is_about_topic(name))
        })
    }

    fn users(&self, rule: &AclRule) -> Users {
        // After `truemirror finish` the topic is no longer mirrored, so its ACLs are not synced
        // either, whichever cluster is active.
        if names_one_topic(rule) && self.finished.contains_key(&rule.resource_name) {
            return Users::Moved;
        }

        match self.covered_by(rule) {
            BySide {
                destination: false, ..
            } => Users::Staying,
            BySide { source: false, .. } => Users::Moved,
            BySide { .. } => Users::Both,
        }
    }

    /// Whether a missing ACL is created on the destination. If it `was_copied` before, an
    /// administrator has revoked it there.
    pub fn may_create(&self, rule: &AclRule, was_copied: bool) -> bool {
        match self.users(rule) {
            Users::Staying => true,
            Users::Moved => false,
            Users::Both => !was_copied && rule.permission == Permission::Allow,
        }
    }

    /// Drops the changes that the source may no longer make. `copied` has the ACLs that the state
    /// topic lists as copied by this mirror.
    pub(crate) fn restrict(&self, changes: &mut AclChanges, copied: &BTreeSet<AclRule>) {
        let is_staying = |rule: &AclRule| self.users(rule) == Users::Staying;

        // `changes.own` has the ACLs to list in the state topic before they are created. Where an
        // application may have moved, a listed ACL that does not exist counts as revoked on the
        // destination, and is never created. So such an ACL is listed only after its creation.
        changes
            .own
            .retain(|rule| is_staying(rule) || !changes.create.contains(rule));
        changes
            .create
            .retain(|rule| self.may_create(rule, copied.contains(rule)));
        changes.remove.retain(is_staying);
    }

    /// Returns the revocations on the source that are not synced, although they may be meant for an
    /// application that has not moved.
    pub fn withheld<'a>(
        &self,
        acls: BySide<&'a BTreeSet<AclRule>>,
        copied: &BTreeSet<AclRule>,
    ) -> Withheld<'a> {
        let is_ambiguous =
            |rule: &&AclRule| self.users(rule) != Users::Staying && !names_one_topic(rule);
        let removed = acls
            .destination
            .difference(acls.source)
            .filter(|rule| copied.contains(rule));
        let denials = acls
            .source
            .difference(acls.destination)
            .filter(|rule| rule.permission == Permission::Deny && !copied.contains(rule));

        Withheld {
            removals: removed.filter(is_ambiguous).collect(),
            denials: denials.filter(is_ambiguous).collect(),
        }
    }
}

#[derive(Debug)]
pub struct Withheld<'a> {
    /// Copied ACLs that the source no longer has.
    pub removals: Vec<&'a AclRule>,
    /// New ACLs of the source that deny an operation.
    pub denials: Vec<&'a AclRule>,
}

fn is_wildcard(rule: &AclRule) -> bool {
    rule.pattern_type == PatternType::Literal && &*rule.resource_name == "*"
}

fn names_one_topic(rule: &AclRule) -> bool {
    rule.resource_type == ResourceType::Topic
        && rule.pattern_type == PatternType::Literal
        && !is_wildcard(rule)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::acls::example_rule;

    fn between_waves() -> ActiveTopics {
        let by_side = BySide {
            source: ["payments".into()].into(),
            destination: ["orders".into()].into(),
        };
        ActiveTopics::new(by_side, BTreeMap::new())
    }

    fn rules() -> BTreeSet<AclRule> {
        let prefixed = |name| AclRule {
            pattern_type: PatternType::Prefixed,
            ..example_rule(name)
        };
        let group = AclRule {
            resource_type: ResourceType::Group,
            ..example_rule("group")
        };
        let literal = ["*", "orders", "payments"].map(example_rule);
        literal
            .into_iter()
            .chain([prefixed("ord"), prefixed("pay"), group])
            .collect()
    }

    fn names<'r>(rules: impl IntoIterator<Item = &'r AclRule>) -> Vec<&'r str> {
        rules.into_iter().map(|rule| &*rule.resource_name).collect()
    }

    fn changes(
        source: &BTreeSet<AclRule>,
        destination: &BTreeSet<AclRule>,
        copied: &BTreeSet<AclRule>,
    ) -> AclChanges {
        let mut changes = AclChanges::between(source, destination, copied, |_| true);
        between_waves().restrict(&mut changes, copied);
        changes
    }

    #[test]
    fn an_acl_revoked_on_the_source_is_removed_only_for_unmoved_topics() {
        let acls = BySide {
            source: &BTreeSet::new(),
            destination: &rules(),
        };

        assert_eq!(
            names(&changes(acls.source, &rules(), &rules()).remove),
            ["pay", "payments"]
        );
        assert_eq!(
            names(between_waves().withheld(acls, &rules()).removals),
            ["*", "ord", "group"]
        );
    }

    #[test]
    fn a_new_permission_is_copied_unless_it_is_only_for_moved_topics() {
        let changes = changes(&rules(), &BTreeSet::new(), &BTreeSet::new());

        assert_eq!(names(&changes.create), ["*", "pay", "payments", "group"]);
        assert_eq!(names(&changes.own), ["pay", "payments"]);
    }

    #[test]
    fn an_acl_revoked_on_the_destination_is_recreated_only_for_unmoved_topics() {
        assert_eq!(
            names(&changes(&rules(), &BTreeSet::new(), &rules()).create),
            ["pay", "payments"]
        );
    }

    #[test]
    fn a_new_deny_acl_is_not_synced_if_it_could_lock_out_a_moved_application() {
        let deny = |rule| AclRule {
            permission: Permission::Deny,
            ..rule
        };
        let none = BTreeSet::new();
        let acls = BySide {
            source: &rules().into_iter().map(deny).collect(),
            destination: &none,
        };

        assert_eq!(
            names(&changes(acls.source, &none, &none).create),
            ["pay", "payments"]
        );
        assert_eq!(
            names(between_waves().withheld(acls, &none).denials),
            ["*", "ord", "group"]
        );
    }
}
