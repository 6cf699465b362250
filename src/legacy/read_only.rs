//! Keeps the released Rust API working: `ReadOnlyChanges`. The program computes the changes of all
//! its deny ACLs with `domain::topics::fence` instead.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::access::acls::AclRule;
use truemirror_domain::topics::read_only::{AclAction, rule};

/// The ACL changes for the topics of a mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadOnlyChanges {
    /// Topics that get the ACL. The caller first sets the flag in their state records.
    pub deny: Vec<Arc<str>>,
    /// Topics that lose the ACL. The caller clears the flag in their state records afterwards.
    pub lift: Vec<Arc<str>>,
}

impl ReadOnlyChanges {
    /// Returns the changes for these steps, if the destination has these `existing` ACLs. An
    /// identical ACL that someone else has created is not recorded as ours.
    pub fn between<'t>(
        steps: impl Iterator<Item = (&'t Arc<str>, AclAction)>,
        existing: &BTreeSet<AclRule>,
    ) -> Self {
        let mut changes = Self::default();
        for (topic, step) in steps {
            match step {
                AclAction::Deny | AclAction::Keep if !existing.contains(&rule(topic)) => {
                    changes.deny.push(Arc::clone(topic));
                }
                AclAction::Lift => changes.lift.push(Arc::clone(topic)),
                AclAction::Deny | AclAction::Keep | AclAction::Nothing => {}
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_foreign_read_only_acl_is_left_alone_and_our_deleted_one_is_recreated() {
        let [new, anothers, ours, gone, unwanted, other] =
            ["n", "a", "o", "g", "u", "x"].map(Arc::from);
        let steps = [
            (&new, AclAction::Deny),
            (&anothers, AclAction::Deny),
            (&ours, AclAction::Keep),
            (&gone, AclAction::Keep),
            (&unwanted, AclAction::Lift),
            (&other, AclAction::Nothing),
        ];
        let there = [&anothers, &ours, &unwanted, &other].map(rule);
        let changes = ReadOnlyChanges::between(steps.into_iter(), &there.into());
        assert_eq!(changes.deny, [new, gone]);
        assert_eq!(changes.lift, [unwanted]);
    }
}
