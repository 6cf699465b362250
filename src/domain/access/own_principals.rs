//! Identifies truemirror's own principals in a cluster's ACLs, so that callers can treat them
//! differently from those of applications. They are recognized by their access to the state topic.

use std::collections::BTreeSet;

use super::acls::{AclRule, Operation, ResourceType};
use super::authorizer::{CLUSTER_NAME, EVERYBODY, allows};

/// Every client without authentication has this principal, so its ACLs are not truemirror's.
pub const ANONYMOUS: &str = "User:ANONYMOUS";

/// The principals that are allowed `operation` by an ACL that names the state topic exactly.
pub(crate) fn state_topic_users<'r>(
    rules: impl IntoIterator<Item = &'r AclRule>,
    state_topic: &str,
    operation: Operation,
) -> BTreeSet<&'r str> {
    rules
        .into_iter()
        .filter(|rule| rule.resource_type == ResourceType::Topic)
        .filter(|rule| &*rule.resource_name == state_topic && allows(rule, operation))
        .map(|rule| &*rule.principal)
        .filter(|principal| *principal != EVERYBODY)
        .collect()
}

/// The principals that belong to truemirror on a cluster: the one it authenticates as (`login`),
/// and those that may write to the state topic, such as truemirror at the other site.
pub fn own_principals<'r>(
    rules: &'r BTreeSet<AclRule>,
    state_topic: &str,
    login: Option<&'r str>,
) -> BTreeSet<&'r str> {
    let mut principals = state_topic_users(rules, state_topic, Operation::Write);
    principals.extend(login);
    principals.remove(ANONYMOUS);
    principals
}

/// The principals that truemirror may be, and that it must therefore never deny. Brokers can map its
/// `login` to another name. So unless an ACL identifies it, it may be any principal that can write
/// to the state topic and change the cluster.
pub fn possibly_own<'r>(
    rules: &'r BTreeSet<AclRule>,
    state_topic: &str,
    login: Option<&'r str>,
) -> BTreeSet<&'r str> {
    let holders = |resource_type, name: &str, operation| {
        let applying = rules
            .iter()
            .filter(|rule| rule.is_about(resource_type, name));
        let allowing = applying.filter(|rule| allows(rule, operation));
        BTreeSet::from_iter(allowing.map(|rule| &*rule.principal))
    };
    let writers = holders(ResourceType::Topic, state_topic, Operation::Write);

    let mut principals = state_topic_users(rules, state_topic, Operation::Write);
    if principals.is_empty() && login.is_none_or(|login| !writers.contains(login)) {
        principals = &writers & &holders(ResourceType::Cluster, CLUSTER_NAME, Operation::Alter);
        principals.remove(EVERYBODY);
    }
    principals.extend(login);
    principals
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync_scope::tests::rules;

    fn on_cluster_by_name(mut rule: AclRule) -> AclRule {
        if &*rule.resource_name == "cluster" {
            rule.resource_type = ResourceType::Cluster;
            rule.resource_name = CLUSTER_NAME.into();
        }
        rule
    }

    #[test]
    fn truemirror_may_be_any_administrator_unless_an_acl_identifies_it() {
        let broad = "admin All *, admin Alter cluster, writer Write *";
        for (more, login, expected) in [
            ("tm Write states", "User:CN=tm", "CN=tm tm"),
            ("tm All *", "User:tm", "tm"),
            ("tm All *, tm Alter cluster", "User:CN=tm", "CN=tm admin tm"),
            ("reader Read *", ANONYMOUS, "ANONYMOUS admin"),
        ] {
            let rules = rules(&format!("{broad}, {more}")).into_iter();
            let rules = rules.map(on_cluster_by_name).collect();
            let found = Vec::from_iter(possibly_own(&rules, "states", Some(login)));
            assert_eq!(found.join(" ").replace("User:", ""), expected, "{more}");
        }
    }
}
