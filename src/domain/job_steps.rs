//! Computes the changes that one round of the ACL, quota or group config sync makes on the
//! destination. The sync jobs apply them and `truemirror plan` prints them, so the two always
//! agree.
//!
//! Several mirrors can write to one destination. *Claims* are the ACLs, quotas and configs that the
//! other mirrors need.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::access::acls::{AclChanges, AclRule};
use crate::access::own_principals::own_principals;
use crate::access::quotas::{QuotaChange, Quotas, quota_changes};
use crate::claims::{AclClaims, GroupConfigClaims, QuotaNotes, with_highest_quotas};
use crate::failback::paired_acls::PairedAcls;
use crate::groups::config_changes;
use crate::migration::acls::ActiveTopics;
use crate::side::BySide;
use crate::topics::desired::{ConfigChange, Values};
use crate::topics::read_only::is_probe;

pub struct AclFacts<'f> {
    pub acls: &'f BySide<BTreeSet<AclRule>>,
    /// The ACLs that this mirror has copied, according to the state topic.
    pub recorded: BTreeSet<AclRule>,
    /// The ACLs that were mirrored from the destination to the source. They are not mirrored back.
    pub returning: BTreeSet<AclRule>,
    pub claims: &'f AclClaims,
    /// Set if the mirror is part of a pair, that is, another mirror runs in the opposite direction.
    pub paired: Option<PairedAcls>,
    /// Which topics applications use on each cluster, based on this mirror's state records alone.
    /// It is not used for a pair, which takes this from the plan for both directions.
    pub active_topics: ActiveTopics,
    pub state_topic: &'f str,
    /// The principal that truemirror authenticates as on the source, unless only the brokers know
    /// it.
    pub source_principal: Option<&'f str>,
}

/// Returns the ACLs to create and remove on the destination. The result may still include write
/// fences (truemirror's ACLs that deny writes) and ACLs that other mirrors claim. The sync job
/// filters those out itself, because it must read their state records again right before it acts.
pub fn acl_step(facts: AclFacts<'_>, is_configured: impl Fn(&AclRule) -> bool) -> AclChanges {
    let BySide {
        source,
        destination,
    } = facts.acls;

    // The state topic also lists the ACLs that truemirror creates to test whether it is a
    // superuser. They were not mirrored, and the job that created them removes them.
    let mut owned = facts.recorded;
    owned.retain(|rule| !is_probe(rule));

    // The ACLs of truemirror's own principal on the source are never copied. Older versions did
    // copy them, and truemirror may depend on those copies by now. So existing copies are kept, but
    // not created again.
    let own = own_principals(source, facts.state_topic, facts.source_principal);
    let is_for_applications = |rule: &AclRule| !own.contains(&*rule.principal);
    let is_copy = |rule: &AclRule| owned.contains(rule) && destination.contains(rule);
    let is_selected = |rule: &AclRule| {
        is_configured(rule)
            && !facts.returning.contains(rule)
            && (is_for_applications(rule) || is_copy(rule))
    };
    if let Some(paired) = &facts.paired {
        return paired.changes(source, destination, &owned, is_selected);
    }

    let mut changes = AclChanges::between(source, destination, &owned, is_selected);
    let existing = source
        .intersection(destination)
        .filter(|rule| is_selected(rule));
    facts.claims.join(existing, &owned, &mut changes);
    facts.active_topics.restrict(&mut changes, &owned);
    changes
}

/// Returns the quota changes to make on the destination. `claims` are the quotas that the other
/// mirrors need, and `client_id` is that of truemirror itself.
pub fn quota_step(
    quotas: BySide<Quotas>,
    claims: &[QuotaNotes],
    client_id: &str,
) -> Vec<QuotaChange> {
    let desired = with_highest_quotas(quotas.source, claims);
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
    claims: &GroupConfigClaims,
) -> GroupConfigStep {
    let (changes, contested) = config_changes(configs.source, configs.destination, copied)
        .into_iter()
        .partition(|change| claims.allows(group, change, configs.destination));
    GroupConfigStep { changes, contested }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::authorizer::example_rules;

    fn rules(text: &str) -> BTreeSet<AclRule> {
        example_rules(text).into_iter().collect()
    }

    fn changes(login: &str, source: &str, destination: &str, recorded: &str) -> AclChanges {
        let facts = AclFacts {
            acls: &BySide {
                source: rules(source),
                destination: rules(destination),
            },
            recorded: rules(recorded),
            returning: BTreeSet::new(),
            claims: &AclClaims::default(),
            paired: None,
            active_topics: ActiveTopics::default(),
            state_topic: "states",
            source_principal: Some(login),
        };
        acl_step(facts, |_| true)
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
