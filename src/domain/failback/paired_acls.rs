//! The ACLs of a pair: the active side of a topic decides about them. Must not send requests.
//!
//! The mirrors record each selected ACL that both clusters have. So a recorded ACL that an active
//! cluster lacks was revoked there.

use std::collections::BTreeSet;

use super::planner::Plan;
use crate::access::acls::{AclChanges, AclRule};
use crate::migration::acls::ActiveTopics;
use crate::side::BySide;
use crate::topics::read_fence::may_be_fence;

pub struct PairedAcls {
    active_topics: ActiveTopics,
    /// The ACLs that the other mirror has recorded.
    theirs: BTreeSet<AclRule>,
}

impl PairedAcls {
    pub fn new(plan: &Plan, theirs: BTreeSet<AclRule>) -> Self {
        Self {
            active_topics: plan.active_topics(),
            theirs,
        }
    }

    /// Whether the source and the destination decide about an ACL. Each active cluster decides
    /// about an ACL without a topic of the pair.
    fn deciders(&self, rule: &AclRule) -> BySide<bool> {
        let covered = self.active_topics.covered_by(rule);
        if covered.source || covered.destination {
            return covered;
        }

        self.active_topics
            .by_side
            .as_ref()
            .map(|topics| !topics.is_empty())
    }

    /// Like [`AclChanges::between`]. `own` also has existing ACLs.
    pub fn changes(
        &self,
        source: &BTreeSet<AclRule>,
        destination: &BTreeSet<AclRule>,
        owned: &BTreeSet<AclRule>,
        is_meant: impl Fn(&AclRule) -> bool,
    ) -> AclChanges {
        let rules: BTreeSet<_> = source.iter().chain(destination).chain(owned).collect();
        let mut changes = AclChanges::default();
        for rule in rules {
            let is_selected = is_meant(rule);
            let is_at_source = is_selected && source.contains(rule);
            let is_at_destination = destination.contains(rule);
            let is_owned = owned.contains(rule);
            let is_recorded = is_owned || (is_selected && self.theirs.contains(rule));
            let decides = self.deciders(rule);

            // An ACL that the filter does not select any more can be an original, so only its
            // record goes.
            if is_owned && !is_at_source && !(is_at_destination && is_selected) {
                changes.forget.insert(rule.clone());
                continue;
            }
            // The source is the standby for this ACL, so its ACLs are copies and say nothing.
            if !decides.source {
                continue;
            }

            match (is_at_source, is_at_destination) {
                // Both clusters had the ACL, and the active source has revoked it.
                (false, true) if is_recorded => {
                    changes.remove.insert(rule.clone());
                }
                (true, true) if !is_owned && !may_be_fence(rule) => {
                    changes.own.insert(rule.clone());
                }
                // The other mirror would take a record without its ACL for a revocation.
                (true, false) if decides.destination && !is_recorded => {
                    changes.create.insert(rule.clone());
                }
                (true, false) if !decides.destination => {
                    changes.create.insert(rule.clone());
                    if !is_owned {
                        changes.own.insert(rule.clone());
                    }
                }
                _ => {}
            }
        }

        self.active_topics.restrict(&mut changes, owned);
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
            ([false, true, true], ["remove", "", ""]),
            ([false, true, false], [""; 3]),
        ] {
            let found = ["ours", "theirs", "*"].map(|name| {
                let [source, destination, theirs] =
                    facts.map(|has| BTreeSet::from_iter(has.then(|| example_rule(name))));
                let pair = PairedAcls {
                    active_topics: ActiveTopics::new(
                        BySide {
                            source: ["ours".into()].into(),
                            destination: ["theirs".into()].into(),
                        },
                        [].into(),
                    ),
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
