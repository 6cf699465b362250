//! Computes the *read fence* of a standby: one ACL per consumer principal that denies Read on a
//! mirrored topic. Without it, consumers that connect through a shared address would stay on the
//! standby after a switch, where mirroring keeps feeding them. It also hides the fillers of an
//! initial sync.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::write_fence::{Applications, ClusterAcls, Identity, denial, is_denial};
use crate::access::acls::{AclRule, Operation};

/// The denied principals of each topic.
pub type ReadFences = BTreeMap<Arc<str>, Vec<Arc<str>>>;

pub fn read_denial(topic: &Arc<str>, principal: &Arc<str>) -> AclRule {
    AclRule {
        operation: Operation::Read,
        ..denial(topic, principal)
    }
}

pub fn read_denials(fences: &ReadFences) -> Vec<AclRule> {
    let rules = fences.iter().flat_map(|(topic, principals)| {
        let principals = principals.iter();
        principals.map(move |principal| read_denial(topic, principal))
    });
    rules.collect()
}

/// Returns true for an ACL that denies Read or Write on one topic, as those that truemirror creates
/// do. An administrator's ACL can look the same. Only truemirror's state topics, where it records
/// its own ACLs, tell them apart.
pub fn may_be_fence(rule: &AclRule) -> bool {
    is_denial(rule) || *rule == read_denial(&rule.resource_name, &rule.principal)
}

/// The principals that the fences must leave alone. All but `identity` concern only the read fence.
#[derive(Clone, Copy)]
pub struct Exemptions<'e> {
    pub identity: Identity<'e>,
    /// truemirror's principal on the active cluster. The truemirror processes that run alongside
    /// the active cluster are likely to use the same one when they read from the standby.
    pub other_principal: Option<&'e str>,
    /// Returns true for the principals that are meant to keep reading from the standby.
    pub is_standby_reader: &'e (dyn Fn(&str) -> bool + Sync),
}

/// The applications that a cluster's ACLs allow to read a topic.
pub fn consumers(acls: &ClusterAcls, topic: &Arc<str>, exemptions: Exemptions<'_>) -> Applications {
    // Another truemirror deployment that mirrors from this cluster must not be denied either. It
    // needs only Read on the cluster's state topic, so that permission identifies it.
    let mirrors = acls.state_topic_users(exemptions.identity, Operation::Read);

    let mut readers = acls.applications(topic, Operation::Read, exemptions.identity);
    readers.named.retain(|principal| {
        !mirrors.contains(principal)
            && exemptions.other_principal != Some(principal)
            && !(exemptions.is_standby_reader)(principal)
    });
    readers
}

/// Whether a read fence denies all readers of a topic. `None` if it cannot, because the ACLs name no
/// reader, or allow others too.
pub fn are_readers_denied(
    acls: &ClusterAcls,
    topic: &Arc<str>,
    exemptions: Exemptions<'_>,
) -> Option<bool> {
    let readers = consumers(acls, topic, exemptions);
    let rules = acls.on_topic(topic);
    let is_denied = |principal| rules.contains(&&read_denial(topic, principal));
    (!readers.has_unnamed && !readers.named.is_empty()).then(|| readers.named.iter().all(is_denied))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::authorizer::example_rules;

    fn readers(rules: &str, own_principal: Option<&str>) -> (Vec<String>, bool) {
        let exemptions = Exemptions {
            identity: Identity {
                state_topic: "states",
                principal: own_principal,
                is_superuser: false,
            },
            other_principal: Some("User:remote"),
            is_standby_reader: &|principal| principal == "User:backup",
        };
        let acls = ClusterAcls::new(example_rules(rules).into_iter().collect());

        let readers = consumers(&acls, &"orders".into(), exemptions);
        let names = readers.named.iter().map(ToString::to_string);
        (names.collect(), readers.has_unnamed)
    }

    #[test]
    fn the_read_fence_denies_only_applications_without_an_exemption() {
        let rules = "tm All orders, remote Read orders, chain Read orders, chain Read states, \
                     backup Read orders, shop Read ord+, audit Read *, till Write orders";
        let (named, has_unnamed) = readers(rules, Some("User:tm"));

        assert_eq!(named, ["User:audit", "User:shop"]);
        assert!(!has_unnamed);
    }

    #[test]
    fn the_read_fence_skips_readers_that_are_indistinguishable_from_truemirror() {
        let wildcard = readers("tm All orders, * Read orders", Some("User:tm"));
        assert_eq!(wildcard, (vec![], true));

        let mapped_principal = readers("a All orders, b All orders", None);
        assert_eq!(mapped_principal, (vec![], true));
    }
}
