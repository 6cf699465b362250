//! After a switch or failover has made this cluster active for a topic, records the topic's log
//! start offsets in the state topic. The other cluster then keeps any older records, which may
//! exist only there.

use std::sync::Arc;

use super::Draft;
use crate::state_topic::log_offsets::LogOffsets;
use crate::state_topic::notes::{Note, NoteKind};
use crate::state_topic::state::DesiredState;

impl Draft<'_> {
    /// Adds the log start offsets of a topic to the pending changes of the state topic. Does
    /// nothing unless mirroring of the topic is stopped, and stores them only once each time that
    /// it is stopped.
    pub fn note_active_from(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        log_starts: LogOffsets,
    ) {
        let is_stopped = self
            .topic(mirror, topic)
            .is_some_and(|record| record.desired == DesiredState::Stopped);
        if is_stopped && self.note(&NoteKind::ActiveFrom.of(mirror, topic)).is_none() {
            self.end_early_rescues(mirror, topic, Some(&log_starts));
            self.set_note(mirror, topic, Note::ActiveFrom(log_starts));
        }
    }
}
