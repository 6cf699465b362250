//! Collects the permissions that each principal would lose by moving to the destination cluster,
//! and summarizes them as certain denials, missing credentials and warnings. Topics are passed as
//! *runs*, which are index ranges in a sorted list of names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::names::{Marks, Names, Run};
use super::outcome::Doubt;
use crate::access::acls::AclRule;

/// Access that some principals have on the source, but may not have on the destination.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Gap {
    pub principals: BTreeSet<Arc<str>>,
    /// The permissions, each as the ACL that would grant it. A warning has only examples, and
    /// missing credentials have none.
    pub rights: BTreeSet<AclRule>,
    /// The topics whose clients it concerns.
    pub topics: BTreeSet<Arc<str>>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// The destination denies these applications, unless they are superusers there.
    pub refused: Option<Gap>,
    /// These applications cannot authenticate to the destination.
    pub without_login: Option<Gap>,
    pub doubts: BTreeMap<Doubt, Gap>,
    /// Only superusers or truemirror can use these topics on the source. The destination may deny
    /// such a client.
    pub topics_without_client: BTreeSet<Arc<str>>,
}

/// The part of a [`Comparison`] in which a loss appears.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LostRight {
    Refused,
    WithoutLogin,
    Doubtful(Doubt),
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
    pub(super) right: AclRule,
    pub(super) topics: Vec<Run>,
}

#[derive(Default)]
struct OpenGap {
    gap: Gap,
    topics: Marks,
}

#[derive(Default)]
pub(super) struct Tally {
    gaps: BTreeMap<LostRight, OpenGap>,
    common_losses: Vec<CommonLoss>,
    /// The topics in which some application may keep what it needs.
    kept: BTreeMap<Need, Marks>,
    /// The topics that have an application, or are open to all at the destination.
    accounted: Marks,
}

impl Tally {
    pub(super) fn lose_rights(
        &mut self,
        loss: LostRight,
        rights: impl IntoIterator<Item = AclRule>,
        topics: &[Run],
    ) {
        let open = self.gaps.entry(loss).or_default();
        open.topics.mark(topics);
        for right in rights {
            open.gap.principals.insert(Arc::clone(&right.principal));
            open.gap.rights.insert(right);
        }
    }

    pub(super) fn lose_login(&mut self, loss: LostRight, principal: &str, topics: &[Run]) {
        let open = self.gaps.entry(loss).or_default();
        open.topics.mark(topics);
        open.gap.principals.insert(principal.into());
    }

    pub(super) fn lose_common_right(&mut self, loss: CommonLoss) {
        self.common_losses.push(loss);
    }

    pub(super) fn keep(&mut self, need: Need, topics: &[Run]) {
        self.kept.entry(need).or_default().mark(topics);
    }

    pub(super) fn account_for(&mut self, topics: &[Run]) {
        self.accounted.mark(topics);
    }

    pub(super) fn finish(mut self, topics: &Names<'_>) -> Comparison {
        // If no principal keeps a permission, the real clients lose it, whoever they are. Otherwise
        // the principals that keep it may be the real clients.
        for lost in std::mem::take(&mut self.common_losses) {
            let kept = self.kept.entry(lost.need).or_default().split(&lost.topics);
            if !kept.unmarked.is_empty() {
                self.lose_rights(LostRight::Refused, [lost.right.clone()], &kept.unmarked);
            }
            if !kept.marked.is_empty() {
                self.lose_rights(
                    LostRight::Doubtful(Doubt::Narrowed),
                    [lost.right],
                    &kept.marked,
                );
            }
        }

        let accounted = self.accounted.names_in(topics);
        let others = topics
            .all()
            .iter()
            .filter(|name| !accounted.contains(*name));
        let mut comparison = Comparison {
            topics_without_client: others.cloned().collect(),
            ..Comparison::default()
        };

        for (loss, open) in self.gaps {
            let gap = Gap {
                topics: open.topics.names_in(topics),
                ..open.gap
            };
            match loss {
                LostRight::Refused => comparison.refused = Some(gap),
                LostRight::WithoutLogin => comparison.without_login = Some(gap),
                LostRight::Doubtful(doubt) => {
                    comparison.doubts.insert(doubt, gap);
                }
            }
        }
        comparison
    }
}
