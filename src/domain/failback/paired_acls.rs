//! The ACLs of a pair: the active side of a topic decides about them. Must not send requests.
//!
//! The mirrors record each selected ACL that both clusters have. So a recorded ACL that an active
//! cluster lacks was revoked there.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::planner::Plan;
use super::snapshot::Direction;
use crate::access::acls::{AclChanges, AclRule, PatternType, ResourceType};
use crate::topics::write_fence::is_denial;

pub struct PairedAcls {
    /// The topics that clients use at our source, and at our destination.
    sides: [BTreeSet<Arc<str>>; 2],
    /// The ACLs that the other mirror has recorded.
    theirs: BTreeSet<AclRule>,
}

impl PairedAcls {
    /// A topic in a conflict has no active side.
    pub fn new(plan: &Plan, theirs: BTreeSet<AclRule>) -> Self {
        let topics = |side| plan.topics_at(side).cloned().collect();
        Self {
            sides: [Direction::Source, Direction::Destination].map(topics),
            theirs,
        }
    }

    /// Whether the source and the destination decide about an ACL. Each active cluster decides
    /// about an ACL without a topic of the pair.
    fn deciders(&self, rule: &AclRule) -> [bool; 2] {
        let is_for_all = (rule.pattern_type, &*rule.resource_name) == (PatternType::Literal, "*");
        let found = self.sides.each_ref().map(|topics| {
            topics
                .range(Arc::clone(&rule.resource_name)..)
                .next()
                .is_some_and(|name| rule.is_about_topic(name))
        });
        match rule.resource_type == ResourceType::Topic && !is_for_all && found.contains(&true) {
            true => found,
            false => self.sides.each_ref().map(|topics| !topics.is_empty()),
        }
    }

    /// Like [`AclChanges::between`]. `own` also has existing ACLs.
    pub fn changes(
        &self,
        source: &BTreeSet<AclRule>,
        destination: &BTreeSet<AclRule>,
        owned: &BTreeSet<AclRule>,
        is_meant: impl Fn(&AclRule) -> bool,
    ) -> AclChanges {
        let mut changes = AclChanges::default();
        for rule in source
            .iter()
            .chain(destination)
            .chain(owned)
            .collect::<BTreeSet<_>>()
        {
            let [ours, theirs] = self.deciders(rule);
            let is_owned = owned.contains(rule);
            let is_recorded = is_owned || (is_meant(rule) && self.theirs.contains(rule));
            let sets: &mut [_] = match (
                source.contains(rule) && is_meant(rule),
                destination.contains(rule),
            ) {
                // An ACL that the filter no longer selects can be an original, so it stays.
                (false, is_there) if is_owned && !(is_there && is_meant(rule)) => {
                    &mut [&mut changes.forget]
                }
                _ if !ours => continue,
                (false, true) if is_recorded => &mut [&mut changes.remove],
                (true, true) if !is_owned && !is_denial(rule) => &mut [&mut changes.own],
                // The other mirror would take a record without its ACL for a revocation.
                (true, false) if theirs && !is_recorded => &mut [&mut changes.create],
                (true, false) if !theirs && is_owned => &mut [&mut changes.create],
                (true, false) if !theirs => &mut [&mut changes.create, &mut changes.own],
                _ => continue,
            };
            for set in sets {
                set.insert(rule.clone());
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::acls::example_rule;

    #[test]
    fn the_active_side_of_a_topic_grants_and_revokes() {
        // At the source, at the destination, recorded by the pair; and the change for our topic,
        // their topic and all topics.
        for (facts, wanted) in [
            ([true, false, false], ["create own", "", "create"]),
            ([true, false, true], ["create own", "", ""]),
            ([true, true, false], ["own", "", "own"]),
            ([false, true, true], ["remove", "", "remove"]),
            ([false, true, false], [""; 3]),
        ] {
            let found = ["ours", "theirs", "*"].map(|name| {
                let [source, destination, theirs] =
                    facts.map(|has| BTreeSet::from_iter(has.then(|| example_rule(name))));
                let pair = PairedAcls {
                    sides: [["ours".into()].into(), ["theirs".into()].into()],
                    theirs,
                };
                let AclChanges {
                    create,
                    own,
                    remove,
                    ..
                } = pair.changes(&source, &destination, &BTreeSet::new(), |_| true);
                let all = [("create", create), ("own", own), ("remove", remove)].into_iter();
                all.filter(|(_, rules)| !rules.is_empty())
                    .map(|(name, _)| name)
                    .collect::<Vec<_>>()
                    .join(" ")
            });
            assert_eq!(found, wanted, "{facts:?}");
        }
    }
}
