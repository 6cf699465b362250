//! Lists the deny ACLs of a standby's fences in the state topic, so that a switch or failover can
//! remove exactly those. Each kind of fence has a stored form of its own. The caller creates and
//! removes the ACLs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Draft, FenceChange};
use crate::access::acls::AclRule;
use crate::access::authorizer::EVERYBODY;
use crate::failback::planner::Standby;
use crate::state_topic::notes::{Note, NoteKind, kinds};
use crate::topics::fence::{FenceKind, Listing};
use crate::topics::write_fence::may_take_over;

fn principals_by_topic(rules: BTreeSet<AclRule>) -> BTreeMap<Arc<str>, Vec<Arc<str>>> {
    let mut by_topic: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for rule in rules {
        let principals = by_topic.entry(rule.resource_name).or_default();
        principals.push(rule.principal);
    }
    by_topic
}

impl Draft<'_> {
    /// Returns the denials that a fence lists for these topics.
    pub fn fence_listing(
        &self,
        mirror: &Arc<str>,
        kind: FenceKind,
        topics: &[Arc<str>],
    ) -> Listing {
        let mut listing = Listing::default();
        for topic in topics {
            let principals = self.denied(mirror, kind, topic);
            let rules = principals.iter().map(|one| kind.denial(topic, one));
            listing.denials.extend(rules);
        }
        listing.synced = self.copied_acls(mirror);
        listing
    }

    fn denied(&self, mirror: &Arc<str>, kind: FenceKind, topic: &Arc<str>) -> Vec<Arc<str>> {
        let record = self.topic(mirror, topic);
        let principals = match kind {
            FenceKind::ReadOnly => record
                .filter(|record| record.write_denied)
                .map(|_| vec![EVERYBODY.into()]),
            FenceKind::Write => record.map(|record| record.write_fences.denied.clone()),
            FenceKind::Read => {
                let note = self.note(&NoteKind::ReadFence.of(mirror, topic));
                note.and_then(Note::value::<kinds::ReadFence>).cloned()
            }
        };
        principals.unwrap_or_default()
    }

    /// Lists denials before they are created, and returns those that may be created. Leaves out a
    /// topic that has been stopped meanwhile, because nothing would remove its new ACLs.
    pub fn list_denials(
        &mut self,
        mirror: &Arc<str>,
        kind: FenceKind,
        mut rules: BTreeSet<AclRule>,
        standbys: &BTreeMap<Arc<str>, Standby>,
    ) -> BTreeSet<AclRule> {
        let mut listed = BTreeSet::new();
        for (topic, mut principals) in principals_by_topic(rules.clone()) {
            let is_mirrored = self.topic(mirror, &topic).is_some_and(may_take_over)
                && !self.has_ended(mirror, &topic);
            let Some(standby) = standbys.get(&topic).filter(|_| is_mirrored) else {
                continue;
            };

            principals.extend(self.denied(mirror, kind, &topic));
            principals.sort();
            principals.dedup();
            match kind {
                FenceKind::ReadOnly => listed.extend(self.own_denials(mirror, [topic])),
                FenceKind::Write => {
                    let change = (topic, FenceChange::Deny(*standby, principals));
                    listed.extend(self.change_fences(mirror, vec![change]).into_keys());
                }
                FenceKind::Read => {
                    self.set_note(mirror, &topic, Note::ReadFence(principals));
                    listed.insert(topic);
                }
            }
        }

        rules.retain(|rule| listed.contains(&rule.resource_name));
        rules
    }

    /// Takes denials off the list, after they have been removed or have become somebody else's.
    pub fn delist_denials(&mut self, mirror: &Arc<str>, kind: FenceKind, rules: BTreeSet<AclRule>) {
        for (topic, gone) in principals_by_topic(rules) {
            match kind {
                FenceKind::ReadOnly => self.forget_denials(mirror, [topic]),
                FenceKind::Write => {
                    self.change_fences(mirror, vec![(topic, FenceChange::Removed(gone))]);
                }
                FenceKind::Read => {
                    let mut principals = self.denied(mirror, kind, &topic);
                    principals.retain(|principal| !gone.contains(principal));
                    if principals.is_empty() {
                        self.remove_note(NoteKind::ReadFence.of(mirror, &topic));
                    } else {
                        self.set_note(mirror, &topic, Note::ReadFence(principals));
                    }
                }
            }
        }
    }
}
