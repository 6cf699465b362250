//! Records that the mirroring of topics has ended permanently, and winds these topics down. Must not
//! decide whether a topic may be finished: `readiness::finish` does.

use std::sync::Arc;

use super::Draft;
use crate::side::Side;
use crate::state_topic::finished::Finished;
use crate::state_topic::notes::{Note, NoteKind};
use crate::state_topic::state::DesiredState;
use crate::state_topic::values::TopicValue;

impl Draft<'_> {
    /// From now on no command and no plan changes the direction of these topics. Writes nothing and
    /// returns false while a direction is changing.
    #[doc(hidden)]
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
        if !self.may_have_notes(mirror) || is_switching || finished.topics.iter().any(is_unwritable)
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

    /// Takes the next step for a finished topic: stops its copy, or has its records removed.
    ///
    /// The stop is no failover: it records no command, and both sites of a pair have recorded the
    /// finish before, so neither takes its turn afterwards.
    #[doc(hidden)]
    pub fn wind_down(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        if !self.is_finished(mirror, topic) {
            return;
        }

        match self.topic(mirror, topic) {
            Some(record) if record.desired != DesiredState::Stopped => {
                self.update_topic(mirror, topic, |new| {
                    new.desired = DesiredState::Stopped;
                    // A stop removes only recorded ACLs, so the standby stays fenced.
                    new.write_denied = false;
                    new.write_fences.denied.clear();
                });
            }
            Some(record) if record.is_unfinished() => {}
            // The topic has its own configs again, so no record is needed to restore anything.
            Some(_) | None => self.set_note(mirror, topic, Note::Ended),
        }
    }
}
