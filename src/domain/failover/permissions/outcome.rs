//! Compares the permissions of one principal on one resource between the source and the
//! destination, for every client address that the ACLs distinguish. The result says whether an
//! operation would still be allowed after a switch or failover.

use std::collections::BTreeSet;

use crate::access::acls::{AclRule, Operation};
use crate::access::authorizer::{Decision, EVERYBODY, EffectivePermissions, allows};
use crate::access::hosts::{Hosts, Origin};
use crate::side::BySide;

/// Why the ACLs do not show whether an application would work on the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PermissionWarning {
    /// The resource has no ACL at the source, which may then allow it to everybody.
    OpenSource,
    /// The resource has no ACL on the destination, whose brokers hide whether they then allow
    /// everyone.
    OpenDestination,
    /// The result depends on the address of the client.
    Hosts,
    /// The destination grants only part of a permission that covers all users or many names.
    Narrowed,
    /// The destination lacks an operation that plain producers and consumers do not need.
    OtherOperation,
    /// The destination has no credentials for a user who has only the permissions of `User:*`.
    Login,
    /// The principal that is missing a permission may be truemirror's own.
    OwnPrincipal,
}

/// What happens to a permission in a switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PermissionChange {
    /// The source denies the operation.
    Unused,
    /// Both clusters allow the operation.
    Kept,
    Uncertain(PermissionWarning),
    /// The source allows the operation, and the destination denies it from every host.
    Refused,
}

impl PermissionChange {
    /// True if no client loses the permission for the operation in a switch.
    pub(super) const fn is_safe(self) -> bool {
        matches!(self, Self::Unused | Self::Kept)
    }
}

pub(super) struct PermissionsOnBoth<'a> {
    principal: &'a str,
    permissions: BySide<EffectivePermissions<'a>>,
    /// One sample address for each set of clients that the hosts in the ACLs distinguish.
    origins: BTreeSet<Origin>,
}

impl<'a> PermissionsOnBoth<'a> {
    pub(super) fn new(principal: &'a str, permissions: BySide<EffectivePermissions<'a>>) -> Self {
        let entries = permissions
            .iter()
            .flat_map(|(_, permissions)| &permissions.entries);
        let mut origins = BTreeSet::from([Origin::Elsewhere]);
        origins.extend(entries.flat_map(|entry| entry.hosts.borders()));

        Self {
            principal,
            permissions,
            origins,
        }
    }

    pub(super) fn outcome(&self, operation: Operation) -> PermissionChange {
        let at_source = |origin: &Origin| decide(&self.permissions.source, operation, *origin);
        let at_destination =
            |origin: &Origin| decide(&self.permissions.destination, operation, *origin);

        let origins = self.origins.iter();
        let used = origins.filter(|origin| at_source(origin) != Decision::Denied);
        let Some(worst) = used.map(at_destination).min() else {
            return PermissionChange::Unused;
        };

        // A client's address may change in a switch, so being allowed from any host may be enough.
        let is_denied = |origin| at_destination(origin) == Decision::Denied;
        match worst {
            Decision::Allowed if self.needs_network(operation) => {
                PermissionChange::Uncertain(PermissionWarning::Hosts)
            }
            Decision::Allowed => PermissionChange::Kept,
            _ if !self.permissions.source.is_guarded => {
                PermissionChange::Uncertain(PermissionWarning::OpenSource)
            }
            Decision::Unknown => PermissionChange::Uncertain(PermissionWarning::OpenDestination),
            Decision::Denied if self.origins.iter().all(is_denied) => PermissionChange::Refused,
            Decision::Denied => PermissionChange::Uncertain(PermissionWarning::Hosts),
        }
    }

    /// Returns the first of these operations that the principal may no longer be allowed on the
    /// destination.
    pub(super) fn first_loss(&self, operations: &[Operation]) -> Option<Operation> {
        let mut operations = operations.iter().copied();
        operations.find(|operation| !self.outcome(*operation).is_safe())
    }

    /// True if the destination allows the operation to the principal, whatever the source does.
    pub(super) fn is_open_at_destination(&self, operation: Operation) -> bool {
        let decision = |origin: &Origin| decide(&self.permissions.destination, operation, *origin);
        self.origins.iter().map(decision).min() == Some(Decision::Allowed)
    }

    /// Returns the ACLs of the source that allow the operation to the principal by its name, rather
    /// than through `User:*`.
    pub(super) fn own_grants(&self, operation: Operation) -> Vec<&'a AclRule> {
        let entries = self.permissions.source.entries.iter().copied();
        entries
            .map(|entry| &entry.rule)
            .filter(|rule| &*rule.principal != EVERYBODY && allows(rule, operation))
            .collect()
    }

    /// True for a specific principal that no ACL of the resource distinguishes from other users.
    pub(super) fn is_like_everybody(&self) -> bool {
        let mut entries = self
            .permissions
            .iter()
            .flat_map(|(_, permissions)| &permissions.entries);
        self.principal != EVERYBODY && entries.all(|entry| &*entry.rule.principal == EVERYBODY)
    }

    /// True if the destination allows the operation only through an ACL whose host is a network
    /// range. Brokers before Kafka 4.4 accept such an ACL, but match no client with it. Brokers do
    /// not report their version, so it is unknown whether the ACL works.
    fn needs_network(&self, operation: Operation) -> bool {
        let permissions = &self.permissions.destination;
        let has_network = permissions.entries.iter().any(|entry| {
            matches!(entry.hosts, Hosts::Network { .. }) && allows(&entry.rule, operation)
        });
        has_network && decide(permissions, operation, Origin::Elsewhere) != Decision::Allowed
    }
}

/// Decides whether a client at `origin` can perform the operation. A client looks up the partition
/// leader or its group or transaction coordinator before it reads or writes. That needs Describe,
/// which an ACL can deny on its own.
fn decide(
    permissions: &EffectivePermissions<'_>,
    operation: Operation,
    origin: Origin,
) -> Decision {
    let decision = permissions.authorize(operation, origin);
    match operation {
        Operation::Read | Operation::Write => {
            decision.min(permissions.authorize(Operation::Describe, origin))
        }
        _ => decision,
    }
}
