//! Identifies truemirror's own principals in a cluster's ACLs, so that callers can treat them
//! differently from those of applications. They are recognized by their access to the state topic.

use std::collections::BTreeSet;

use super::acls::{AclRule, Operation, ResourceType};
use super::authorizer::{EVERYBODY, allows};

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
