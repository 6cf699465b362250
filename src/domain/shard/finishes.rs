//! The state topic changes for `truemirror finish`. A note first marks each topic as finished. The
//! topic is then *wound down*: its mirroring is stopped and its state records are removed.
//! Mirroring of a single topic can later be resumed. `readiness/rules/finish` decides whether a
//! topic may be finished.

use std::sync::Arc;

use super::Draft;
use crate::side::Side;
use crate::state_topic::finished::Finished;
use crate::state_topic::notes::{Note, NoteKind, kinds};
use crate::state_topic::state::DesiredState;
use crate::state_topic::values::TopicValue;
use crate::topics::write_fence::may_take_over;

impl Draft<'_> {
    /// Marks topics as finished, after which their active cluster no longer changes. Writes nothing
    /// and returns false while the active cluster is changing, for example during a switch.
    pub fn note_finished(&mut self, mirror: &Arc<str>, finished: &Finished) -> bool {
        let is_switching = self
            .switch(mirror)
            .is_some_and(|switch| !switch.step.is_over());
        let is_unwritable = |(topic, active): (&Arc<str>, &Side)| {
            *active == Side::Destination
                && self
                    .topic(mirror, topic)
                    .is_some_and(TopicValue::is_unfinished)
        };
        let is_resuming = |topic| self.note(&NoteKind::Resumed.of(mirror, topic)).is_some();
        if !self.may_have_notes(mirror)
            || is_switching
            || finished.topics.iter().any(is_unwritable)
            || finished.topics.keys().any(is_resuming)
        {
            return false;
        }

        for (topic, active) in &finished.topics {
            if self.note(&NoteKind::Finished.of(mirror, topic)).is_none() {
                self.set_note(mirror, topic, Note::Finished(*active));
            }
        }
        if finished.is_whole_mirror {
            self.set_note(mirror, &Arc::default(), Note::MirrorFinished);
        }
        true
    }

    /// Takes the next step in winding down a finished topic: stops its mirroring or, once that is
    /// complete, marks its state records for removal.
    ///
    /// This is not a failover, so it stores no command that would reverse the mirroring direction.
    /// If there is a reverse mirror, both sites have already marked the topic as finished, so
    /// neither starts mirroring it afterwards.
    pub fn wind_down(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        if !self.is_finished(mirror, topic) {
            return;
        }

        // A deleted or deselected topic is wound down like any other.
        self.remove_unmirrored(mirror, topic);

        match self.topic(mirror, topic) {
            Some(record) if record.desired != DesiredState::Stopped => {
                let fence = record.left_fence();
                if !fence.is_empty() {
                    self.set_note(mirror, topic, Note::LeftFence(fence));
                }
                self.update_topic(mirror, topic, |new| {
                    new.desired = DesiredState::Stopped;
                    // Stopping a topic removes the ACLs that its state record lists. With these
                    // fields cleared, the ACLs that deny Write stay on the standby.
                    new.write_denied = false;
                    new.write_fences.denied.clear();
                });
            }
            Some(record) if record.is_unfinished() => {}
            // The config overrides have been removed, so the state record is no longer needed to
            // restore anything.
            Some(_) | None => self.set_note(mirror, topic, Note::Ended),
        }
    }

    /// Undoes `finish` for a single topic, so that the mirror treats its name like any other.
    /// Returns false and writes nothing if the topic is not wound down yet, or if the whole mirror
    /// is finished.
    pub fn resume_finished(&mut self, mirror: &Arc<str>, topic: &Arc<str>) -> bool {
        let is_wound_down = self.topic(mirror, topic).is_none() && !self.has_ended(mirror, topic);
        if !is_wound_down || !self.is_finished(mirror, topic) || self.is_mirror_finished(mirror) {
            return false;
        }

        self.set_note(mirror, topic, Note::Resumed);
        self.remove_finish(mirror, topic);
        true
    }

    /// Undoes `finish` for a topic whose mirroring has been resumed at the other site. This cluster
    /// is then the active one, so it needs no ACLs that deny Write.
    pub fn follow_resumption(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        if self.is_finished(mirror, topic) && !self.is_mirror_finished(mirror) {
            self.remove_finish(mirror, topic);
            self.remove_note(NoteKind::LeftFence.of(mirror, topic));
        }
    }

    fn remove_finish(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        self.remove_note(NoteKind::Finished.of(mirror, topic));
        self.remove_unmirrored(mirror, topic);
    }

    /// Called when a finished topic is mirrored again. Adds the ACLs that deny Write, which
    /// `finish` had left on the standby, to the topic's state record again, so that the next switch
    /// or failover removes them.
    pub fn take_left_fence(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        let key = NoteKind::LeftFence.of(mirror, topic);
        let Some(fence) = self
            .note(&key)
            .and_then(Note::value::<kinds::LeftFence>)
            .cloned()
        else {
            return;
        };
        if !self.topic(mirror, topic).is_some_and(may_take_over) {
            return;
        }

        self.update_topic(mirror, topic, |new| {
            new.write_denied |= fence.denies_all_users;
            new.write_fences.denied.extend(fence.principals);
            new.write_fences.denied.sort();
            new.write_fences.denied.dedup();
        });
        self.remove_note(key);
    }
}
