//! Tracks in the state topic which ACLs a mirror has copied to the destination, so that it only
//! ever deletes its own. The caller creates and deletes the ACLs.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Draft, Refusal, Shard};
use crate::access::acls::AclRule;
use crate::state_topic::values::{CopiedAclValue, StateKey, StateValue};

impl Shard {
    /// Returns the ACLs that the state topic lists as copied by this mirror.
    pub fn copied_acls(&self, mirror_name: &Arc<str>) -> impl Iterator<Item = &AclRule> {
        // The keys of copied ACLs sort after all other keys, so the search runs from the end.
        let keys = self.values.keys().rev();
        keys.map_while(|key| match key {
            StateKey::CopiedAcl { mirror, rule } => Some((mirror, rule)),
            _ => None,
        })
        .filter(move |(mirror, _)| *mirror == mirror_name)
        .map(|(_, rule)| rule)
    }
}

impl Draft<'_> {
    /// Returns the ACLs that the state topic lists as copied by this mirror, without the changes of
    /// this draft.
    pub fn copied_acls(&self, mirror: &Arc<str>) -> BTreeSet<AclRule> {
        self.shard.copied_acls(mirror).cloned().collect()
    }

    /// Records ACLs that a mirror is about to create.
    ///
    /// # Errors
    /// [`Refusal::UnknownMirror`], also while truemirror deletes the mirror.
    pub fn own_acls(
        &mut self,
        mirror: &Arc<str>,
        rules: impl IntoIterator<Item = AclRule>,
        time_ms: i64,
    ) -> Result<(), Refusal> {
        if self.mirror(mirror).is_none_or(|mirror| mirror.deleting) {
            return Err(Refusal::UnknownMirror);
        }

        for rule in rules {
            let mirror = Arc::clone(mirror);
            let value = StateValue::CopiedAcl(CopiedAclValue { time_ms });
            self.put(StateKey::CopiedAcl { mirror, rule }, Some(value));
        }
        Ok(())
    }

    /// Removes the state records of these ACLs. No mirror deletes an ACL that has no state record,
    /// so the caller passes only ACLs that are gone or should stay permanently.
    pub fn forget_acls(&mut self, mirror: &Arc<str>, rules: impl IntoIterator<Item = AclRule>) {
        for rule in rules {
            let mirror = Arc::clone(mirror);
            let key = StateKey::CopiedAcl { mirror, rule };
            if self.get(&key).is_some() {
                self.put(key, None);
            }
        }
    }
}
