//! Computes the ACL changes for one mirror of a pair. The cluster on which a topic is active (used
//! by clients) is authoritative for that topic's ACLs.
//!
//! The mirrors record in the state topic each ACL that their filter selects and that both clusters
//! have. If a recorded ACL is missing on an active cluster, it must have been revoked there.

use std::collections::BTreeSet;

use super::planner::Plan;
use crate::access::acls::{AclChanges, AclRule};
use crate::migration::acls::ActiveTopics;
use crate::side::BySide;
use crate::topics::read_fence::may_be_fence;

pub struct PairedAcls {
    pub(crate) active_topics: ActiveTopics,
    /// The ACLs that the other mirror has recorded.
    pub theirs: BTreeSet<AclRule>,
}

impl PairedAcls {
    pub fn new(plan: &Plan, theirs: BTreeSet<AclRule>) -> Self {
        Self {
            active_topics: plan.active_topics(),
            theirs,
        }
    }

    /// Whether the source and the destination are authoritative for an ACL. If it matches none of
    /// the pair's topics, every cluster with active topics is.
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

    /// Like [`AclChanges::between`]. `owned` are the ACLs that this mirror has recorded, and `own`
    /// in the result are those to record. Here `own` also includes ACLs that the destination
    /// already has.
    pub(crate) fn changes(
        &self,
        source: &BTreeSet<AclRule>,
        destination: &BTreeSet<AclRule>,
        owned: &BTreeSet<AclRule>,
        matches_filter: impl Fn(&AclRule) -> bool,
    ) -> AclChanges {
        let rules: BTreeSet<_> = source.iter().chain(destination).chain(owned).collect();
        let mut changes = AclChanges::default();
        for rule in rules {
            let is_selected = matches_filter(rule);
            let is_at_source = is_selected && source.contains(rule);
            let is_at_destination = destination.contains(rule);
            let is_owned = owned.contains(rule);
            let is_recorded = is_owned || (is_selected && self.theirs.contains(rule));
            let decides = self.deciders(rule);

            // A recorded ACL that the filter no longer selects may be the original rather than our
            // copy. So it stays on the cluster, and only its state record is deleted.
            if is_owned && !is_at_source && !(is_at_destination && is_selected) {
                changes.forget.insert(rule.clone());
                continue;
            }
            // The source is the standby for this ACL, so its ACLs are only copies.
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
                // Both clusters are authoritative. The ACL is created now, and recorded only once
                // it exists. Otherwise the other mirror could see it recorded but missing, and
                // mistake it for a revoked one.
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
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::acls::example_rule;

    #[test]
    fn acl_grants_and_revocations_follow_the_active_cluster_of_the_topic() {
        // Whether the ACL is on the source, on the destination, and recorded by the reverse mirror;
        // then the change for a topic that is active on the source, on the destination, and for
        // `*`.
        for (facts, wanted) in [
            ([true, false, false], ["create own", "", "create"]),
            ([true, false, true], ["create own", "", ""]),
            ([true, true, false], ["own", "", "own"]),
            // `Restriction` drops the removal for `*`.
            ([false, true, true], ["remove", "", "remove"]),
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
