//! Looks up the write fences and read fences that the state topics of both clusters record. `sync`
//! and `failover` manage the ACLs themselves.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::access::acls::AclRule;
use truemirror_domain::state_topic::notes::kinds;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::read_fence::{ReadFences, read_denials};
use truemirror_domain::topics::read_only::rule;
use truemirror_domain::topics::write_fence::{denial, is_taking_over};

use super::earlier::Earlier;
use super::model::ReadModel;

impl ReadModel {
    /// The state records of all topics of all mirrors.
    pub fn topics_of_all(&self) -> Vec<(Arc<str>, TopicValue)> {
        let mirrors = self.mirrors().into_keys();
        mirrors
            .flat_map(|mirror| self.all_topics(&mirror))
            .map(|(name, record)| (self.prefix.copy(&name), record))
            .collect()
    }

    /// Returns, for each topic, the principals to which the mirror denies Read on the standby.
    pub fn read_fences(&self, mirror: &Arc<str>) -> ReadFences {
        self.note_values::<kinds::ReadFence>(mirror)
    }

    /// The ACLs of the write fence and the read fence at the mirror's destination, except those that
    /// the mirror also syncs.
    pub fn own_named_denials(&self, mirror: &Arc<str>) -> BTreeSet<AclRule> {
        let mut rules = BTreeSet::from_iter(read_denials(&self.read_fences(mirror)));
        let denied =
            self.pick_all_topics(mirror, |record| Some(record.write_fences.denied.clone()));
        for (topic, principals) in denied {
            rules.extend(principals.iter().map(|principal| denial(&topic, principal)));
        }
        &rules - &self.copied_acls(mirror)
    }

    /// The ACLs at a source that belong to write fences and read fences.
    /// `self` is the destination's state topic, and `there` is the source's.
    pub fn fence_rules(&self, there: Option<&Self>) -> BTreeSet<AclRule> {
        let mut rules = BTreeSet::new();
        for (topic, record) in self.topics_of_all() {
            if record.write_fences.at_source.is_some() {
                rules.insert(rule(&topic));
            }
        }

        for (topic, record) in there.map(Self::topics_of_all).unwrap_or_default() {
            let fences = record.write_fences;
            rules.extend(
                fences
                    .denied
                    .iter()
                    .map(|principal| denial(&topic, principal)),
            );
            if record.write_denied && fences.taken.is_some() {
                rules.insert(rule(&topic));
            }
        }

        if let Some(there) = there {
            for mirror in there.mirrors().keys() {
                rules.extend(read_denials(&there.read_fences(mirror)));
            }
        }
        rules
    }
}

impl Earlier<'_> {
    /// In a switch, the opposite mirror sets a write fence on its source, which is our destination.
    /// That fence blocks our appends too, until our mirror takes it over by replacing it with ACLs
    /// that deny only other principals. Returns the ID of such a fence, unless the topic's state
    /// `record` shows that it has been taken over.
    pub fn fence_to_take(&self, topic: &Arc<str>, record: &TopicValue) -> Option<i64> {
        let (there, destination) = self.there?;
        let mirrors = there.mirrors().into_iter();
        mirrors
            .filter(|(_, mirror)| mirror.source_cluster_id == *destination)
            .filter_map(|(name, _)| there.topic(&name, topic))
            .filter(|theirs| theirs.desired == DesiredState::Stopped)
            .find_map(|theirs| theirs.write_fences.at_source)
            .filter(|id| record.write_fences.taken != Some(*id))
    }

    /// True while the mirror must still take over a write fence before it can write to the topic.
    pub fn has_write_fence(&self, topic: &Arc<str>) -> bool {
        let record = self.here.topic(self.mirror, topic).unwrap_or_default();
        is_taking_over(&record) || self.fence_to_take(topic, &record).is_some()
    }
}
