//! The rules that all fences of a standby share. A fence is a set of *denials*: ACLs that deny one
//! principal, or all users, Write or Read on one mirrored topic. The kinds of fence differ only in
//! whom they deny. This file decides which ACLs to create and to remove.
//!
//! A denial is *listed* in the state topic before it is created, and until after it is removed. An
//! administrator's ACL can look the same, so only a listed denial is ever removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::read_fence::{Exemptions, consumers, read_denial};
use super::write_fence::{Applications, ClusterAcls, denial};
use crate::access::acls::{AclRule, Operation};
use crate::access::authorizer::EVERYBODY;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceKind {
    /// Denies Write to all users: `read_only = "acl"`, or the adopted fence of a switch.
    ReadOnly,
    /// Denies Write to each producer: `fence_standby`, or the replaced fence of a switch.
    Write,
    /// Denies Read to each consumer: `shared_address`, or the fillers of an initial sync.
    Read,
}

impl FenceKind {
    pub const ALL: [Self; 3] = [Self::ReadOnly, Self::Write, Self::Read];

    pub const fn name(self) -> &'static str {
        match self {
            Self::ReadOnly => "read-only ACL",
            Self::Write => "write fence",
            Self::Read => "read fence",
        }
    }

    pub fn denial(self, topic: &Arc<str>, principal: &Arc<str>) -> AclRule {
        match self {
            Self::ReadOnly | Self::Write => denial(topic, principal),
            Self::Read => read_denial(topic, principal),
        }
    }

    /// Whom this fence denies on a topic.
    pub fn applications(
        self,
        acls: &ClusterAcls,
        topic: &Arc<str>,
        exemptions: Exemptions<'_>,
    ) -> Applications {
        match self {
            Self::ReadOnly => Applications {
                named: [EVERYBODY.into()].into(),
                ..Applications::default()
            },
            Self::Write => acls.applications(topic, Operation::Write, exemptions.identity),
            Self::Read => consumers(acls, topic, exemptions),
        }
    }
}

/// What is to be done about one fence of one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duty {
    /// Keep exactly the denials that the fence calls for.
    Enforce,
    /// Create nothing, but report a denial that disappears. A switch has left this fence, and no
    /// setting asks for it.
    Watch,
    Remove,
}

pub type Duties = BTreeMap<Arc<str>, Duty>;

/// The denials that one fence lists for some topics, beside the ACLs that the mirror syncs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    pub denials: BTreeSet<AclRule>,
    pub synced: BTreeSet<AclRule>,
}

impl Listing {
    /// The denials that the fence may remove. One that is also synced is an administrator's on the
    /// active cluster, and must still apply after a switch.
    pub fn own(&self) -> BTreeSet<AclRule> {
        &self.denials - &self.synced
    }
}

/// The changes of one fence, in the order in which they are made.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct FenceChanges {
    pub remove: BTreeSet<AclRule>,
    /// The removed denials, and those that now belong to the ACL sync.
    pub delist: BTreeSet<AclRule>,
    /// Denials to list, and then to create.
    pub create: BTreeSet<AclRule>,
}

impl FenceChanges {
    /// A wanted denial that exists without being listed is somebody else's. It serves as the fence,
    /// and remains theirs.
    pub fn between(
        wanted: &BTreeSet<AclRule>,
        listing: &Listing,
        existing: &BTreeSet<AclRule>,
    ) -> Self {
        let own = listing.own();
        Self {
            // Only a listed denial is removed, so that an equal ACL of an administrator stays.
            remove: &own - wanted,
            delist: &listing.denials - &(&own & wanted),
            create: &(wanted - existing) - &listing.synced,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fence_changes_only_its_own_denials() {
        for (facts, expected) in [
            ("wanted", "create"),
            ("wanted listed", "create"),
            ("wanted listed existing", ""),
            ("listed existing", "remove delist"),
            // A lagging broker may not show the ACL.
            ("listed", "remove delist"),
            ("existing", ""),
            ("wanted existing", ""),
            ("wanted synced", ""),
            ("wanted listed synced existing", "delist"),
            ("listed synced existing", "delist"),
        ] {
            let rule = denial(&"orders".into(), &"User:shop".into());
            let set = |fact| BTreeSet::from_iter(facts.contains(fact).then(|| rule.clone()));
            let listing = Listing {
                denials: set("listed"),
                synced: set("synced"),
            };

            let changes = FenceChanges::between(&set("wanted"), &listing, &set("existing"));
            let steps = [
                ("remove", changes.remove),
                ("delist", changes.delist),
                ("create", changes.create),
            ];
            let made = steps.iter().filter(|(_, rules)| !rules.is_empty());
            let made = Vec::from_iter(made.map(|(name, _)| *name));
            assert_eq!(made.join(" "), expected, "{facts}");
        }
    }
}
