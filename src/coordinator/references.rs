//! Reads the references of the other mirrors to the same destination: the ACLs, quotas and group
//! configs that they have synced. A mirror must not undo what another one still needs.
//! `domain::claims` decides what to change.

use std::sync::Arc;

use truemirror_domain::references::{AclReferences, GroupConfigReferences, QuotaNotes};
use truemirror_domain::state_topic::group_records::copied_configs;
use truemirror_domain::state_topic::state::DesiredState;

use crate::ReadModel;

impl ReadModel {
    /// The ACLs that the other mirrors reference, split into running and stopped mirrors.
    pub fn acl_references(&self, mirror: &Arc<str>) -> AclReferences {
        let ours = self.mirror(mirror).unwrap_or_default();
        let mut references = AclReferences::default();
        for (other, theirs) in self.mirrors().iter().filter(|(other, _)| *other != mirror) {
            // A pair keeps the ACLs of its two clusters equal. So if we belong to a pair, we also
            // manage the ACLs that a stopped mirror from the same source has copied, and that
            // mirror's references do not count.
            let is_replaced_by_pair =
                ours.pair.is_some() && theirs.source_cluster_id == ours.source_cluster_id;
            if !self.are_all_stopped(other) {
                references.following.extend(self.copied_acls(other));
            } else if !is_replaced_by_pair {
                references.failed_over.extend(self.copied_acls(other));
            }
        }
        references
    }

    /// The group configs that mirrors from other sources reference. In a conflict, the running
    /// mirror with the lowest name wins.
    pub fn group_config_references(&self, mirror: &Arc<str>) -> GroupConfigReferences {
        let mut references = GroupConfigReferences::default();
        for other in self.mirrors_of_other_sources(mirror) {
            let is_preferred = other < *mirror && self.is_copying(&other);
            for (group, keys) in copied_configs(&self.group_records(&other, |_| true)) {
                if is_preferred {
                    let preferred = references.preferred.entry(Arc::clone(&group)).or_default();
                    preferred.extend(keys.iter().cloned());
                }
                references.all.entry(group).or_default().extend(keys);
            }
        }
        references
    }

    /// The quotas that other mirrors reference: one entry for each running mirror with a different
    /// source cluster.
    pub fn quota_references(&self, mirror: &Arc<str>) -> Vec<QuotaNotes> {
        let others = self.mirrors_of_other_sources(mirror).into_iter();
        others
            .filter(|other| self.is_copying(other))
            .map(|other| self.quota_notes(&other))
            .collect()
    }

    /// The mirrors whose source cluster differs from that of `mirror`. Only they can conflict with
    /// it: mirrors with the same source read the same values, so they never undo each other's
    /// changes.
    fn mirrors_of_other_sources(&self, mirror: &Arc<str>) -> Vec<Arc<str>> {
        let source = self.mirror(mirror).unwrap_or_default().source_cluster_id;
        let mut mirrors = self.mirrors();
        mirrors.retain(|_, other| other.source_cluster_id != source);
        mirrors.into_keys().collect()
    }

    fn is_copying(&self, mirror: &Arc<str>) -> bool {
        let desired = self.pick_topics(mirror, |topic| Some(topic.desired));
        desired
            .into_values()
            .any(|desired| desired == DesiredState::Mirroring)
    }
}
