//! Computes the changes that one round of the ACL, quota or group config sync makes on the
//! destination. The sync jobs apply them and `truemirror plan` prints them, so the two always
//! agree.
//!
//! Several mirrors can write to one destination, so each step respects the references of the
//! others.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::access::acls::{AclChanges, AclRule};
use crate::access::quotas::{QuotaChange, Quotas, quota_changes};
use crate::failback::paired_acls::PairedAcls;
use crate::groups::config_changes;
use crate::migration::acls::{ActiveTopics, Restriction};
use crate::references::{AclReferences, GroupConfigReferences, QuotaNotes, with_highest_quotas};
use crate::side::BySide;
use crate::sync_scope::Scope;
use crate::topics::desired::{ConfigChange, Values};
use crate::topics::read_only::is_probe;

pub struct AclFacts<'f> {
    pub scope: &'f Scope<'f>,
    /// The ACLs that this mirror has copied, according to the state topic.
    pub recorded: BTreeSet<AclRule>,
    /// The ACLs that were mirrored from the destination to the source. They are not mirrored back.
    pub returning: BTreeSet<AclRule>,
    pub references: &'f AclReferences,
    /// Set if the mirror is part of a pair.
    pub paired: Option<PairedAcls>,
    /// Which topics applications use on each cluster, based on this mirror's state records alone.
    /// It is not used for a pair, which takes this from the plan for both directions.
    pub active_topics: ActiveTopics,
}

/// Returns the ACLs to create and remove on the destination. The result may still include write
/// fences and ACLs that other mirrors reference. The sync job filters those out itself, because it
/// must read their state records again right before it acts.
pub fn acl_step(facts: AclFacts<'_>) -> AclChanges {
    let scope = facts.scope;
    let wanted = scope.wanted();
    let destination = scope.acls.destination;
    let is_selected = |rule: &AclRule| scope.includes(rule) && !facts.returning.contains(rule);

    // The state topic also lists the ACLs that truemirror creates to test whether it is a
    // superuser. They were not mirrored, and the job that created them removes them.
    let mut owned = facts.recorded;
    owned.retain(|rule| !is_probe(rule));

    let (mut changes, active_topics) = match &facts.paired {
        Some(paired) => (
            paired.changes(&wanted, destination, &owned, is_selected),
            &paired.active_topics,
        ),
        None => {
            let mut changes = AclChanges::between(&wanted, destination, &owned, is_selected);
            let existing = wanted.intersection(destination);
            let existing = existing.filter(|rule| is_selected(rule));
            facts.references.join(existing, &owned, &mut changes);
            (changes, &facts.active_topics)
        }
    };

    // A copy outside of the scope stays, because somebody may depend on it. Its state record stays
    // too, so that `plan` can list it.
    changes.remove.retain(|rule| scope.may_remove(rule));
    Restriction::new(active_topics, scope).restrict(&mut changes);
    changes
}

/// Returns the quota changes to make on the destination. `references` are the quotas that the other
/// mirrors need, and `client_id` is that of truemirror itself.
pub fn quota_step(
    quotas: BySide<Quotas>,
    references: &[QuotaNotes],
    client_id: &str,
) -> Vec<QuotaChange> {
    let desired = with_highest_quotas(quotas.source, references);
    quota_changes(&desired, &quotas.destination, client_id)
}

#[derive(Debug)]
pub struct GroupConfigStep {
    pub changes: Vec<ConfigChange>,
    /// The changes that are left out, because another mirror would undo them.
    pub contested: Vec<ConfigChange>,
}

/// Returns the changes to make to one group's configs on the destination. `copied` has the keys
/// that this mirror has set for the group.
pub fn group_config_step(
    group: &str,
    configs: BySide<&Values>,
    copied: &BTreeSet<Arc<str>>,
    references: &GroupConfigReferences,
) -> GroupConfigStep {
    let (changes, contested) = config_changes(configs.source, configs.destination, copied)
        .into_iter()
        .partition(|change| references.allows(group, change, configs.destination));
    GroupConfigStep { changes, contested }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync_scope::tests::{Example, rules};

    fn step(example: &Example) -> AclChanges {
        acl_step(AclFacts {
            scope: &example.scope(),
            recorded: example.copied.clone(),
            returning: BTreeSet::new(),
            references: &AclReferences::default(),
            paired: None,
            active_topics: ActiveTopics::default(),
        })
    }

    fn changes(login: &'static str, source: &str, destination: &str, recorded: &str) -> AclChanges {
        step(&Example {
            login,
            copied: rules(recorded),
            ..Example::of_all_topics(source, destination)
        })
    }

    #[test]
    fn a_copy_outside_of_the_scope_is_neither_removed_nor_recreated() {
        let copied = "hr Read payroll, hr Read g:hr";
        for (source, destination) in [(copied, copied), ("hr Write payroll", copied), (copied, "")]
        {
            let changes = step(&Example {
                copied: rules(copied),
                ..Example::new(source, destination)
            });
            assert!(changes.create.is_empty() && changes.remove.is_empty());
            assert_eq!(changes.forget.is_empty(), !destination.is_empty());
        }
    }

    #[test]
    fn all_copies_of_a_revoked_client_are_removed() {
        let copied = "shop Read shop-orders, shop Read g:web";
        let changes = step(&Example {
            copied: rules(copied),
            ..Example::new("", copied)
        });
        assert_eq!(changes.remove, rules(copied));
    }

    #[test]
    fn acls_for_truemirror_itself_are_not_mirrored() {
        let source = "tm Describe g:*, east Write states, east Read g:*, shop Read orders";
        let created = changes("User:tm", source, "", "").create;
        assert_eq!(created, rules("shop Read orders"));

        let shared = "ANONYMOUS Read orders";
        let created = changes("User:ANONYMOUS", shared, "", "").create;
        assert_eq!(created, rules(shared));
    }

    #[test]
    fn a_truemirror_acl_mirrored_by_an_older_version_is_kept_but_not_recreated() {
        let grant = "tm Describe g:*";
        assert!(changes("User:tm", grant, grant, grant).is_empty());

        let after_removal = changes("User:tm", grant, "", grant);
        assert_eq!(after_removal.create, rules(""));
        assert_eq!(after_removal.forget, rules(grant));
    }
}
