//! Records read fences in the state topic. A *read fence* is a set of ACLs that deny Read on a
//! standby topic, for clusters that share one client address. The principals are recorded first, so
//! that a switch or failover can remove all ACLs. The caller creates them.

use std::sync::Arc;

use super::Draft;
use crate::failback::planner::Standby;
use crate::state_topic::notes::{Note, NoteKind, notes_of};
use crate::topics::read_fence::ReadFences;
use crate::topics::write_fence::may_take_over;

impl Draft<'_> {
    /// Returns a mirror's read fences as they are in the state topic, without this draft's pending
    /// changes.
    #[doc(hidden)]
    pub fn read_fences(&self, mirror: &Arc<str>) -> ReadFences {
        notes_of(&self.shard.notes, NoteKind::ReadFence, mirror)
            .filter_map(|(topic, note)| Some((Arc::clone(topic), note.read_fence()?.clone())))
            .collect()
    }

    /// Stores the denied principals before their ACLs are created. Returns false if a switch or
    /// failover has already stopped the mirroring of the topic, because nothing would then remove
    /// the new ACLs.
    #[doc(hidden)]
    pub fn set_read_fence(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        _proof: Standby,
        principals: Vec<Arc<str>>,
    ) -> bool {
        let is_mirrored =
            self.topic(mirror, topic).is_some_and(may_take_over) && !self.has_ended(mirror, topic);
        if !is_mirrored {
            return false;
        }

        if principals.is_empty() {
            self.remove_note(NoteKind::ReadFence.of(mirror, topic));
        } else {
            self.set_note(mirror, topic, Note::ReadFence(principals));
        }
        true
    }
}
