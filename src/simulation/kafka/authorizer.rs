//! The decisions of Kafka's `StandardAuthorizer`. They share no code with truemirror's own
//! predictions, which the simulations test.

use std::collections::BTreeSet;

use truemirror_domain::access::acls::{AclRule, Operation, PatternType, Permission, ResourceType};

/// A topic, a group or another resource.
pub(crate) type Resource<'n> = (ResourceType, &'n str);

/// The ACLs of a cluster without superusers, whose clients all have the same host.
#[derive(Clone, Copy)]
pub(crate) struct Authorizer<'a> {
    pub(crate) acls: &'a BTreeSet<AclRule>,
    /// `allow.everyone.if.no.acl.found`.
    pub(crate) is_open: bool,
}

impl Authorizer<'_> {
    pub(crate) fn allows(
        self,
        principal: &str,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let mut is_guarded = false;
        let mut is_allowed = false;
        for rule in self.acls.iter().filter(|rule| covers(rule, resource)) {
            is_guarded = true;
            if ![principal, "User:*"].contains(&&*rule.principal) {
                continue;
            }

            let has_operation = [operation, Operation::All].contains(&rule.operation);
            match rule.permission {
                Permission::Deny if has_operation => return false,
                Permission::Deny => {}
                Permission::Allow => {
                    is_allowed |= has_operation || implies(rule.operation, operation);
                }
            }
        }
        is_allowed || (self.is_open && !is_guarded)
    }
}

fn covers(rule: &AclRule, (kind, name): Resource<'_>) -> bool {
    let pattern = &*rule.resource_name;
    rule.resource_type == kind
        && match rule.pattern_type {
            PatternType::Literal => pattern == name || pattern == "*",
            PatternType::Prefixed => name.starts_with(pattern),
        }
}

fn implies(allowed: Operation, requested: Operation) -> bool {
    use Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};

    matches!(
        (allowed, requested),
        (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
    )
}

/// An ACL that allows an operation on the resource of exactly this name.
pub(crate) fn allow(principal: &str, operation: Operation, (kind, name): Resource<'_>) -> AclRule {
    AclRule {
        resource_type: kind,
        resource_name: name.into(),
        pattern_type: PatternType::Literal,
        principal: principal.into(),
        host: "*".into(),
        operation,
        permission: Permission::Allow,
    }
}

/// An ACL that allows an operation on all resources whose names have this prefix.
pub(crate) fn allow_prefix(principal: &str, operation: Operation, prefix: Resource<'_>) -> AclRule {
    AclRule {
        pattern_type: PatternType::Prefixed,
        ..allow(principal, operation, prefix)
    }
}
