//! Collects the permissions that each principal would lose by moving to the destination cluster,
//! and summarizes them as certain denials, missing credentials and warnings. Topics are passed as
//! *runs*, which are index ranges in a sorted list of names.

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

/// The part of a [`PermissionComparison`] in which a loss appears.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LostPermission {
    Refused,
    WithoutLogin,
    Uncertain(PermissionWarning),
}

/// A permission that at least one client of each topic in use needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    Read,
    Write,
    Group,
}

/// A denied permission whose principal may or may not be a client of the topics.
pub(super) struct CommonLoss {
    pub(super) need: Need,
    pub(super) needed_acl: AclRule,
    pub(super) topics: Vec<Run>,
}

#[derive(Default)]
struct PendingMissingAccess {
    gap: MissingAccess,
    topics: IndexSet,
}

#[derive(Default)]
pub(super) struct Tally {
    gaps: BTreeMap<LostPermission, PendingMissingAccess>,
    common_losses: Vec<CommonLoss>,
    /// The topics in which some application may keep what it needs.
    kept: BTreeMap<Need, IndexSet>,
    /// The topics that have an application, or are open to all at the destination.
    accounted: IndexSet,
}

impl Tally {
    pub(super) fn lose_permissions(
        &mut self,
        loss: LostPermission,
        permissions: impl IntoIterator<Item = AclRule>,
        topics: &[Run],
    ) {
        let open = self.gaps.entry(loss).or_default();
        open.topics.mark(topics);
        for needed_acl in permissions {
            open.gap
                .principals
                .insert(Arc::clone(&needed_acl.principal));
            open.gap.permissions.insert(needed_acl);
        }
    }

    pub(super) fn lose_login(&mut self, loss: LostPermission, principal: &str, topics: &[Run]) {
        let open = self.gaps.entry(loss).or_default();
        open.topics.mark(topics);
        open.gap.principals.insert(principal.into());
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
        // If no principal keeps a permission, the real clients lose it, whoever they are. Otherwise
        // the principals that keep it may be the real clients.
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

        for (loss, open) in self.gaps {
            let gap = MissingAccess {
                topics: open.topics.names_in(topics),
                ..open.gap
            };
            match loss {
                LostPermission::Refused => comparison.refused = Some(gap),
                LostPermission::WithoutLogin => comparison.without_login = Some(gap),
                LostPermission::Uncertain(warning) => {
                    comparison.warnings.insert(warning, gap);
                }
            }
        }
        comparison
    }
}
