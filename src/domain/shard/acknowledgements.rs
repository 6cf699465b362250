//! Records in the state topic that an operator has dismissed the warnings about a topic, or has
//! accepted a rebuilt source cluster.

use std::sync::Arc;

use super::Draft;
use crate::state_topic::notes::{Note, NoteKind};
use crate::state_topic::state::DesiredState;
use crate::topics::rescue::is_rescue_topic;

impl Draft<'_> {
    /// Dismisses the warnings about a topic or a rescue topic. Only the warnings are cleared: no
    /// client record and no ACL is removed.
    pub fn acknowledge(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        self.acknowledge_late_writes(mirror, topic);
        self.acknowledge_missing_records(mirror, topic);
        self.remove_note(NoteKind::FenceRemoved.of(mirror, topic));
        self.remove_note(NoteKind::Expired.of(mirror, topic));
        self.remove_note(NoteKind::ConfigMismatches.of(mirror, topic));

        let record = self.topic(mirror, topic);
        let is_stopped = record.is_some_and(|record| record.desired == DesiredState::Stopped);
        let has_first_ends = self.note(&NoteKind::FirstEnds.of(mirror, topic)).is_some();
        if is_rescue_topic(topic) || (is_stopped && has_first_ends) {
            self.set_note(mirror, topic, Note::Acknowledged);
        }
    }

    /// Marks the topics whose mirroring this mirror has stopped as ended, so that their state
    /// records are removed. This is done when the source cluster was rebuilt: the ACLs that denied
    /// writes to these topics there disappeared with the old cluster.
    pub fn end_stopped_topics(&mut self, mirror: &Arc<str>) {
        for (topic, record) in &self.all_topics(mirror) {
            if !record.is_unfinished() {
                self.set_note(mirror, topic, Note::Ended);
            }
        }
    }
}
