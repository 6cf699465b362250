//! Checks which permissions one principal would lose by moving from the source to the destination
//! cluster: first on its topics, then on the groups and transactional IDs that it needs for them.
//!
//! Resources are checked in runs (see `names.rs`). Losses go into a `Tally`, either as certain
//! denials or, if the ACLs are inconclusive, as warnings.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use super::names::{IndexSet, Names, Run};
use super::outcome::{PermissionChange, PermissionWarning, PermissionsOnBoth};
use super::tally::{CommonLoss, LostPermission, Need, Tally};
use crate::access::acls::{AclRule, Operation};

/// The operations on a topic other than Read and Write. Create is left out, because the mirrored
/// topic already exists.
const OTHERS_ON_TOPIC: [Operation; 5] = [
    Operation::Delete,
    Operation::Alter,
    Operation::AlterConfigs,
    Operation::DescribeConfigs,
    Operation::Describe,
];

/// A principal, with the topics that it may use at the source.
pub(super) struct Client<'a> {
    principal: &'a str,
    /// How to report a permission that the destination denies to this principal.
    refusal: LostPermission,
    reads: Vec<Run>,
    writes: Vec<Run>,
    /// The topics that an ACL naming this principal lets it read or write.
    named: Vec<Run>,
    /// The part of `reads` that the destination may allow too.
    still_reads: Vec<Run>,
}

/// What happens to a client's groups, or to its transactional IDs.
#[derive(Default)]
struct Identities<'a> {
    /// The client may still be able to use at least one group or transactional ID on the
    /// destination.
    keeps_one: bool,
    /// The source ACLs that name the client, and cover only resources that the destination denies
    /// to it.
    lost_grants: BTreeSet<&'a AclRule>,
    /// For each kind of warning, one example of an ACL that the destination lacks.
    warnings: BTreeMap<PermissionWarning, AclRule>,
}

impl<'a> Client<'a> {
    pub(super) fn new(principal: &'a str, refusal: LostPermission) -> Self {
        Self {
            principal,
            refusal,
            reads: Vec::new(),
            writes: Vec::new(),
            named: Vec::new(),
            still_reads: Vec::new(),
        }
    }

    pub(super) fn judge_topics(&mut self, topics: &Names<'a>, tally: &mut Tally) {
        for run in topics.runs(self.principal) {
            let permissions = topics.permissions(self.principal, &run);
            let outcomes = [Operation::Read, Operation::Write]
                .map(|operation| self.judge_use(topics, &run, &permissions, operation, tally));

            // Other operations are reported only if Read and Write are not affected, because one
            // finding about a topic is enough.
            if outcomes.into_iter().all(PermissionChange::is_safe)
                && !permissions.is_like_everybody()
                && let Some(operation) = permissions.first_loss(&OTHERS_ON_TOPIC)
            {
                let needed_acl = topics.needed_acl(self.principal, &run, operation);
                tally.lose_permissions(
                    LostPermission::Uncertain(PermissionWarning::OtherOperation),
                    [needed_acl],
                    &[run],
                );
            }
        }
    }

    /// Compares the permission for Read or Write on a run of topics, adds the result to `tally`,
    /// and returns it.
    fn judge_use(
        &mut self,
        topics: &Names<'a>,
        run: &Run,
        permissions: &PermissionsOnBoth<'a>,
        operation: Operation,
        tally: &mut Tally,
    ) -> PermissionChange {
        let outcome = permissions.outcome(operation);
        if outcome == PermissionChange::Unused {
            return outcome;
        }

        let runs = slice::from_ref(run);
        let own_grants = permissions.own_grants(operation);
        let (need, used) = match operation {
            Operation::Read => (Need::Read, &mut self.reads),
            _ => (Need::Write, &mut self.writes),
        };
        used.push(run.clone());
        if !own_grants.is_empty() {
            self.named.push(run.clone());
        }

        if outcome != PermissionChange::Refused {
            tally.keep(need, runs);
            if need == Need::Read {
                self.still_reads.push(run.clone());
            }
        }

        let needed_acl = || topics.needed_acl(self.principal, run, operation);
        match outcome {
            PermissionChange::Unused | PermissionChange::Kept => {}
            // The principal has only the permissions of all users here, so this loss is already
            // reported for `User:*`.
            _ if permissions.is_like_everybody() => {}
            PermissionChange::Uncertain(warning) => {
                tally.lose_permissions(LostPermission::Uncertain(warning), [needed_acl()], runs)
            }
            PermissionChange::Refused if own_grants.is_empty() => {
                tally.lose_common_permission(CommonLoss {
                    need,
                    needed_acl: needed_acl(),
                    topics: runs.to_vec(),
                })
            }
            PermissionChange::Refused => {
                tally.lose_permissions(self.refusal, narrowed(own_grants, operation), runs);
            }
        }
        outcome
    }

    /// The topics that the principal may read or write at the source.
    pub(super) fn topics(&self) -> Vec<Run> {
        [self.reads.as_slice(), &self.writes].concat()
    }

    pub(super) fn judge_groups(&self, groups: &Names<'a>, tally: &mut Tally) {
        let others = [Operation::Delete];
        let mut found = self.identities(groups, Operation::Read, &others, &self.reads);

        if found.keeps_one {
            tally.keep(Need::Group, &self.still_reads);
        } else if found.lost_grants.is_empty()
            && let Some(needed_acl) = found.warnings.remove(&PermissionWarning::Narrowed)
        {
            tally.lose_common_permission(CommonLoss {
                need: Need::Group,
                needed_acl,
                topics: self.reads.clone(),
            });
        }
        self.report(found, Operation::Read, &self.reads, tally);
    }

    /// Checks the client's transactional IDs. Most producers do not use transactions, so losing a
    /// permission that it has only through `User:*` is just a warning.
    pub(super) fn judge_transactional_ids(&self, ids: &Names<'a>, tally: &mut Tally) {
        let others = [Operation::TwoPhaseCommit];
        let found = self.identities(ids, Operation::Write, &others, &self.writes);
        self.report(found, Operation::Write, &self.writes, tally);
    }

    /// Reports a principal that has credentials on the source, but not on the destination.
    pub(super) fn judge_missing_login(&self, tally: &mut Tally) {
        let topics = self.topics();
        if !self.named.is_empty() {
            let loss = match self.refusal {
                LostPermission::Refused => LostPermission::WithoutLogin,
                _ => LostPermission::Uncertain(PermissionWarning::Login),
            };
            tally.lose_login(loss, self.principal, &self.named);
        } else if !topics.is_empty() {
            tally.lose_login(
                LostPermission::Uncertain(PermissionWarning::Login),
                self.principal,
                &topics,
            );
        }
    }

    /// Checks `operation` on all groups or all transactional IDs (`names`). `topics` are those for
    /// which the client needs one of them: the topics it reads, or those it writes.
    fn identities(
        &self,
        names: &Names<'a>,
        operation: Operation,
        other_operations: &[Operation],
        topics: &[Run],
    ) -> Identities<'a> {
        let mut found = Identities::default();
        let is_named = !self.named.is_empty();
        if topics.is_empty() && !is_named {
            return found;
        }

        let mut kept_grants = BTreeSet::new();
        for run in names.runs(self.principal) {
            let permissions = names.permissions(self.principal, &run);
            let outcome = permissions.outcome(operation);
            let own_grants = permissions.own_grants(operation);
            if outcome == PermissionChange::Unused || (topics.is_empty() && own_grants.is_empty()) {
                continue;
            }

            if outcome != PermissionChange::Refused {
                found.keeps_one = true;
                kept_grants.extend(own_grants);
            } else if is_named {
                found.lost_grants.extend(own_grants);
            }

            // If no ACL distinguishes this client from other users, its losses are reported for
            // `User:*`.
            if !is_named && permissions.is_like_everybody() {
                continue;
            }
            let (warning, lost_operation) = match outcome {
                PermissionChange::Refused => (PermissionWarning::Narrowed, Some(operation)),
                PermissionChange::Uncertain(warning) => (warning, Some(operation)),
                PermissionChange::Kept | PermissionChange::Unused => (
                    PermissionWarning::OtherOperation,
                    permissions.first_loss(other_operations),
                ),
            };
            if let Some(operation) = lost_operation {
                let example = || names.needed_acl(self.principal, &run, operation);
                found.warnings.entry(warning).or_insert_with(example);
            }
        }

        found
            .lost_grants
            .retain(|grant| !kept_grants.contains(grant));
        found
    }

    /// Adds the losses in `found` to the tally. ACLs do not show for which topics a client uses a
    /// group or transactional ID, so a loss affects all of its topics.
    fn report(
        &self,
        mut found: Identities<'a>,
        operation: Operation,
        topics: &[Run],
        tally: &mut Tally,
    ) {
        if !found.lost_grants.is_empty() {
            let permissions = narrowed(found.lost_grants, operation);
            tally.lose_permissions(self.refusal, permissions, &self.named);

            // The principal may not actually use the topics that it can access only through
            // `User:*`, so those get just a warning.
            let mut named = IndexSet::default();
            named.mark(&self.named);
            let others = named.split(topics).unmarked;
            if let Some(needed_acl) = found.warnings.remove(&PermissionWarning::Narrowed)
                && !others.is_empty()
            {
                tally.lose_permissions(
                    LostPermission::Uncertain(PermissionWarning::Narrowed),
                    [needed_acl],
                    &others,
                );
            }
        }

        for (warning, needed_acl) in found.warnings {
            let concerned = [topics, &self.named].concat();
            tally.lose_permissions(LostPermission::Uncertain(warning), [needed_acl], &concerned);
        }
    }
}

/// The ACLs, each only for this operation.
fn narrowed<'r>(
    grants: impl IntoIterator<Item = &'r AclRule>,
    operation: Operation,
) -> impl Iterator<Item = AclRule> {
    grants.into_iter().map(move |grant| AclRule {
        operation,
        ..grant.clone()
    })
}
