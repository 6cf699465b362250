//! Tracks whether a process has seen its mirror being deleted in the state topic.

use std::sync::Arc;

use super::ReadModel;

/// Tells whether a mirror is being deleted. A process that ran the mirror before its deletion does
/// not start it again, whatever the configuration says. A process that started during the deletion
/// starts the mirror after it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Deletion {
    /// The result of the last check.
    seen: bool,
    /// This process has seen the mirror while it was not marked for deletion.
    has_run_mirror: bool,
}

impl Deletion {
    /// Checks the mirror's record in `model`. True if this process must not work on the mirror.
    pub fn look(&mut self, model: &ReadModel, mirror: &Arc<str>) -> bool {
        if model.is_loaded() {
            let deleting = model.mirror(mirror).is_some_and(|value| value.deleting);
            self.seen = deleting || (self.seen && self.has_run_mirror);
            self.has_run_mirror |= !deleting;
        }
        self.seen
    }

    /// The result of the last [`Deletion::look`].
    pub fn is_seen(&self) -> bool {
        self.seen
    }

    /// True while this process waits for a deletion that began before its start.
    pub fn is_of_others(&self) -> bool {
        self.seen && !self.has_run_mirror
    }
}
