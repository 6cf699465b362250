//! Collects the permissions that each principal would lose by moving to the destination cluster,
//! and summarizes them as certain denials, missing credentials and warnings. Topics are passed as
//! the index ranges of runs (see `names.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::names::{IndexSet, Names, Run};
use super::outcome::PermissionWarning;
use crate::access::acls::AclRule;

/// Access that some principals have on the source, but may not have on the destination.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct MissingAccess {
    pub principals: BTreeSet<Arc<str>>,
    /// The permissions, each as the ACL that would grant it. A warning has only examples, and
    /// missing credentials have none.
    pub permissions: BTreeSet<AclRule>,
    /// The topics whose clients it concerns.
    pub topics: BTreeSet<Arc<str>>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct PermissionComparison {
    /// The destination denies these applications, unless they are superusers there.
    pub refused: Option<MissingAccess>,
    /// These applications cannot authenticate to the destination.
    pub without_login: Option<MissingAccess>,
    pub warnings: BTreeMap<PermissionWarning, MissingAccess>,
    /// Only superusers or truemirror can use these topics on the source. The destination may deny
    /// such a client.
    pub topics_without_client: BTreeSet<Arc<str>>,
}

/// The field of a [`PermissionComparison`] in which a lost permission is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LostPermission {
    Refused,
    WithoutLogin,
    Uncertain(PermissionWarning),
}

/// A kind of permission without which a topic cannot be used: reading it, writing to it, or using a
/// consumer group. At least one client of each topic in use needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    Read,
    Write,
    Group,
}

/// A permission that the destination denies, and that the source grants broadly, for example to
/// `User:*`. The ACLs therefore do not show whether the principal really is a client of the topics.
pub(super) struct CommonLoss {
    pub(super) need: Need,
    pub(super) needed_acl: AclRule,
    pub(super) topics: Vec<Run>,
}

#[derive(Default)]
struct PendingMissingAccess {
    access: MissingAccess,
    topics: IndexSet,
}

#[derive(Default)]
pub(super) struct Tally {
    /// The missing access found so far, by the way in which it is reported.
    missing: BTreeMap<LostPermission, PendingMissingAccess>,
    common_losses: Vec<CommonLoss>,
    /// For each kind of permission, the topics in which some application may still have it on the
    /// destination.
    kept: BTreeMap<Need, IndexSet>,
    /// The topics that some application can use on the source, or that the destination opens to
    /// everybody. All others are reported in `topics_without_client`.
    accounted: IndexSet,
}

impl Tally {
    pub(super) fn lose_permissions(
        &mut self,
        loss: LostPermission,
        permissions: impl IntoIterator<Item = AclRule>,
        topics: &[Run],
    ) {
        let pending = self.missing.entry(loss).or_default();
        pending.topics.mark(topics);
        for needed_acl in permissions {
            pending
                .access
                .principals
                .insert(Arc::clone(&needed_acl.principal));
            pending.access.permissions.insert(needed_acl);
        }
    }

    pub(super) fn lose_login(&mut self, loss: LostPermission, principal: &str, topics: &[Run]) {
        let pending = self.missing.entry(loss).or_default();
        pending.topics.mark(topics);
        pending.access.principals.insert(principal.into());
    }

    pub(super) fn lose_common_permission(&mut self, loss: CommonLoss) {
        self.common_losses.push(loss);
    }

    pub(super) fn keep(&mut self, need: Need, topics: &[Run]) {
        self.kept.entry(need).or_default().mark(topics);
    }

    pub(super) fn account_for(&mut self, topics: &[Run]) {
        self.accounted.mark(topics);
    }

    pub(super) fn finish(mut self, topics: &Names<'_>) -> PermissionComparison {
        // The ACLs do not show who the real clients are. If no principal keeps the permission for a
        // topic, they certainly lose it, which is a denial. Otherwise they may be among the
        // principals that keep it, so this is only a warning.
        for lost in std::mem::take(&mut self.common_losses) {
            let kept = self.kept.entry(lost.need).or_default().split(&lost.topics);
            if !kept.unmarked.is_empty() {
                self.lose_permissions(
                    LostPermission::Refused,
                    [lost.needed_acl.clone()],
                    &kept.unmarked,
                );
            }
            if !kept.marked.is_empty() {
                self.lose_permissions(
                    LostPermission::Uncertain(PermissionWarning::Narrowed),
                    [lost.needed_acl],
                    &kept.marked,
                );
            }
        }

        let accounted = self.accounted.names_in(topics);
        let others = topics
            .all()
            .iter()
            .filter(|name| !accounted.contains(*name));
        let mut comparison = PermissionComparison {
            topics_without_client: others.cloned().collect(),
            ..PermissionComparison::default()
        };

        for (loss, pending) in self.missing {
            let access = MissingAccess {
                topics: pending.topics.names_in(topics),
                ..pending.access
            };
            match loss {
                LostPermission::Refused => comparison.refused = Some(access),
                LostPermission::WithoutLogin => comparison.without_login = Some(access),
                LostPermission::Uncertain(warning) => {
                    comparison.warnings.insert(warning, access);
                }
            }
        }
        comparison
    }
}
