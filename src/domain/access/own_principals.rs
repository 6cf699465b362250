//! Tells truemirror's principals from those of applications. Must not decide what follows from it.

use std::collections::BTreeSet;

use super::acls::{AclRule, Operation, ResourceType};
use super::authorizer::{EVERYBODY, allows};

/// Every client without authentication has this principal, so its ACLs are not truemirror's.
pub const ANONYMOUS: &str = "User:ANONYMOUS";

/// The principals that an ACL allows an operation on the state topic by its exact name.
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

/// The principals whose ACLs on a cluster are truemirror's own grants: that of its `login`, and
/// those that may write the state topic, such as the principal of the other site.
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
