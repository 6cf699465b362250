//! Restricts the ACL sync during a migration in which topics move in several waves, so that the
//! source cannot change the permissions of applications that have already moved to the destination.
//! `job_steps` computes the changes that are filtered here.
//!
//! An ACL on a group or transactional ID does not show which topics its application uses. While
//! both clusters have active topics, the sync may therefore grant such an ACL, but never revokes
//! it. The same holds for a principal that also uses topics of the destination that are not
//! mirrored, and for a moved principal's permission to read a topic that has not moved.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::access::acls::{AclChanges, AclRule, Operation, Permission, ResourceType};
use crate::access::authorizer::EVERYBODY;
use crate::access::privacy::hides_topics;
use crate::side::{BySide, Side};
use crate::sync_scope::{Scope, allows_use, topic_grants};

const NEEDED_TO_CONSUME: [Operation; 4] = [
    Operation::All,
    Operation::Read,
    Operation::Describe,
    Operation::DescribeConfigs,
];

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
        self.by_side
            .as_ref()
            .map(|topics| match rule.resource_type {
                ResourceType::Topic => rule.covered_topics(topics).next().is_some(),
                _ => !topics.is_empty(),
            })
    }
}

/// Tells which changes could cut off an application that runs on the destination.
pub struct Restriction<'r> {
    topics: &'r ActiveTopics,
    scope: &'r Scope<'r>,
    /// The principals that may consume or produce on a topic that is active on the destination.
    moved: BTreeSet<&'r str>,
}

impl<'r> Restriction<'r> {
    pub fn new(topics: &'r ActiveTopics, scope: &'r Scope<'r>) -> Self {
        let moved = topic_grants(scope.acls.destination)
            .filter(|rule| allows_use(rule) && topics.covered_by(rule).destination)
            .map(|rule| &*rule.principal)
            .collect();
        Self {
            topics,
            scope,
            moved,
        }
    }

    fn users(&self, rule: &AclRule) -> Users {
        // After `truemirror finish` the topic is no longer mirrored, so its ACLs are not synced
        // either, whichever cluster is active.
        if names_one_topic(rule) && self.topics.finished.contains_key(&rule.resource_name) {
            return Users::Moved;
        }

        let covered = self.topics.covered_by(rule);
        match (covered.source, covered.destination) {
            (false, true) => Users::Moved,
            (true, true) => Users::Both,
            (_, false) if self.may_be_in_use(rule) => Users::Both,
            (_, false) => Users::Staying,
        }
    }

    /// True if an application on the destination may depend on an ACL that covers none of the
    /// topics that have moved there.
    fn may_be_in_use(&self, rule: &AclRule) -> bool {
        if rule.resource_type != ResourceType::Topic {
            return self.scope.is_shared(rule);
        }

        // A moved application can read the copy of a topic that has not moved, but cannot write it.
        let has_moved = match &*rule.principal {
            EVERYBODY => !self.moved.is_empty(),
            principal => self.moved.contains(principal) || self.moved.contains(EVERYBODY),
        };
        has_moved && NEEDED_TO_CONSUME.contains(&rule.operation)
    }

    /// Whether a missing ACL is created on the destination. If it was copied before, an
    /// administrator has revoked it there.
    pub fn may_create(&self, rule: &AclRule) -> bool {
        match self.users(rule) {
            Users::Staying => true,
            Users::Moved => false,
            // The topic is active on the source, so a denial there holds for its copy.
            Users::Both if hides_topics(rule) && names_one_topic(rule) => true,
            Users::Both => {
                !self.scope.copied.contains(rule) && rule.permission == Permission::Allow
            }
        }
    }

    /// Drops the changes that the source may no longer make.
    pub(crate) fn restrict(&self, changes: &mut AclChanges) {
        let is_staying = |rule: &AclRule| self.users(rule) == Users::Staying;

        // `changes.own` has the ACLs to list in the state topic before they are created. Where an
        // application may have moved, a listed ACL that does not exist counts as revoked on the
        // destination, and is never created. So such an ACL is listed only after its creation.
        changes
            .own
            .retain(|rule| is_staying(rule) || !changes.create.contains(rule));
        changes.create.retain(|rule| self.may_create(rule));
        changes.remove.retain(is_staying);
    }

    /// Returns the revocations on the source that are not synced, although they may be meant for an
    /// application that has not moved.
    pub fn withheld(&self) -> Withheld {
        let scope = self.scope;
        let BySide {
            source,
            destination,
        } = scope.acls;
        let wanted = scope.wanted();
        let is_ambiguous = |rule: &AclRule| match self.users(rule) {
            Users::Staying => false,
            Users::Moved => !names_one_topic(rule),
            Users::Both => true,
        };

        let removed = destination
            .difference(source)
            .filter(|rule| scope.copied.contains(rule) && !wanted.contains(rule))
            .filter(|rule| scope.is_too_wide(rule) || (scope.governs(rule) && is_ambiguous(rule)));
        let denials = wanted
            .difference(destination)
            .filter(|rule| rule.permission == Permission::Deny && !scope.copied.contains(rule))
            .filter(|rule| is_ambiguous(rule) && !self.may_create(rule));

        Withheld {
            removals: removed.cloned().collect(),
            denials: denials.cloned().collect(),
        }
    }
}

#[derive(Debug)]
pub struct Withheld {
    /// Copied ACLs that the source no longer has.
    pub removals: Vec<AclRule>,
    /// New ACLs of the source that deny an operation.
    pub denials: Vec<AclRule>,
}

fn names_one_topic(rule: &AclRule) -> bool {
    rule.resource_type == ResourceType::Topic && rule.names_one_resource()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync_scope::tests::{Example, rules};

    const SHOP: &str = "shop All orders, shop All ord+";
    const BANK: &str = "bank All payments, bank All pay+";
    const SHARED: &str = "admin All *, shop Read g:group";

    fn between_waves() -> ActiveTopics {
        let by_side = BySide {
            source: ["payments".into()].into(),
            destination: ["orders".into()].into(),
        };
        ActiveTopics::new(by_side, BTreeMap::new())
    }

    fn all() -> String {
        format!("{SHOP}, {BANK}, {SHARED}")
    }

    fn outcome(example: &Example, topics: &ActiveTopics) -> (AclChanges, Withheld) {
        let scope = example.scope();
        let restriction = Restriction::new(topics, &scope);

        let destination = &example.acls.destination;
        let mut changes =
            AclChanges::between(&scope.wanted(), destination, &example.copied, |_| true);
        restriction.restrict(&mut changes);
        (changes, restriction.withheld())
    }

    fn after_first_wave(source: &str, destination: &str, copied: &str) -> (AclChanges, Withheld) {
        let mut example = Example::of_all_topics(source, destination);
        example.copied = rules(copied);
        outcome(&example, &between_waves())
    }

    #[test]
    fn an_acl_revoked_on_the_source_is_removed_only_for_unmoved_topics() {
        let (changes, withheld) = after_first_wave("", &all(), &all());

        assert_eq!(changes.remove, rules(BANK));
        assert_eq!(
            BTreeSet::from_iter(withheld.removals),
            rules(&format!("shop All ord+, {SHARED}"))
        );
    }

    #[test]
    fn a_moved_application_keeps_reading_the_copy_of_an_unmoved_topic() {
        let reading = "shop Read payments, * Describe payments";
        let copied = format!("{SHOP}, {reading}, shop Write payments");
        let (changes, withheld) = after_first_wave(SHOP, &copied, &copied);

        assert_eq!(changes.remove, rules("shop Write payments"));
        assert_eq!(BTreeSet::from_iter(withheld.removals), rules(reading));
    }

    #[test]
    fn a_principal_that_also_uses_another_topic_keeps_its_groups() {
        let copied = "shop Read shop-orders, shop Read g:web";
        let source = "shop Write shop-orders, !shop Read g:new";
        let mut example = Example::new(source, &format!("{copied}, shop Read payroll"));
        example.copied = rules(copied);
        let (changes, withheld) = outcome(&example, &ActiveTopics::default());

        assert_eq!(changes.create, rules("shop Write shop-orders"));
        assert_eq!(changes.remove, rules("shop Read shop-orders"));
        assert_eq!((withheld.removals.len(), withheld.denials.len()), (1, 1));
    }

    #[test]
    fn a_revoked_acl_that_now_covers_another_topic_is_reported() {
        let mut example = Example::new("", "audit Read *").with_destination_topics("payroll");
        example.copied = rules("audit Read *");
        let (_, withheld) = outcome(&example, &ActiveTopics::default());

        assert_eq!(BTreeSet::from_iter(withheld.removals), example.copied);
    }

    #[test]
    fn a_new_permission_is_copied_unless_it_is_only_for_moved_topics() {
        let (changes, _) = after_first_wave(&all(), "", "");

        assert_eq!(changes.create, rules(&format!("{BANK}, {SHARED}")));
        assert_eq!(changes.own, rules(BANK));
    }

    #[test]
    fn an_acl_revoked_on_the_destination_is_recreated_only_for_unmoved_topics() {
        assert_eq!(after_first_wave(&all(), "", &all()).0.create, rules(BANK));
    }

    #[test]
    fn a_new_deny_acl_is_not_synced_if_it_could_lock_out_a_moved_application() {
        let denied = |acls: &str| format!("!{}", acls.replace(", ", ", !"));
        let (changes, withheld) = after_first_wave(&denied(&all()), "", "");

        // `shop-orders` has not moved, so its copy must be as private as it is.
        let created = format!("{BANK}, admin All shop-orders");
        assert_eq!(changes.create, rules(&denied(&created)));
        assert_eq!(
            BTreeSet::from_iter(withheld.denials),
            rules(&denied(&format!("shop All ord+, {SHARED}")))
        );
    }
}
