//! The finished topics, each with the cluster that stays active. They are stored as notes, one per
//! topic and one for a whole mirror.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::notes::{NoteKey, NoteKind};
use crate::side::Side;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Finished {
    /// Each topic with the cluster that stays active.
    pub topics: BTreeMap<Arc<str>, Side>,
    /// The whole mirror is finished, so it does not pick up new topics either.
    pub is_whole_mirror: bool,
}

impl Finished {
    pub const REFUSAL: &str = "truemirror finish has ended mirroring for this topic; to mirror it \
                               again, name it in truemirror start --topics";

    pub const REFUSAL_OF_MIRROR: &str = "truemirror finish has ended this mirror; only a mirror with \
                                         a different name can mirror the topic again";

    /// Returns the keys of the two notes that can mark a topic as finished: its own, and that of
    /// the whole mirror. Either one is enough.
    pub fn keys(mirror: &Arc<str>, topic: &Arc<str>) -> [NoteKey; 2] {
        [
            NoteKind::Finished.of(mirror, topic),
            NoteKind::MirrorFinished.of_mirror(mirror),
        ]
    }

    pub fn is_empty(&self) -> bool {
        self.topics.is_empty() && !self.is_whole_mirror
    }

    pub fn has(&self, topic: &str) -> bool {
        self.is_whole_mirror || self.topics.contains_key(topic)
    }

    pub fn includes(&self, other: &Self) -> bool {
        (self.is_whole_mirror || !other.is_whole_mirror)
            && other
                .topics
                .keys()
                .all(|topic| self.topics.contains_key(topic))
    }

    /// The topics that stay active on the cluster `side`.
    pub fn active_on(&self, side: Side) -> impl Iterator<Item = &Arc<str>> {
        self.topics
            .iter()
            .filter_map(move |(topic, active)| (*active == side).then_some(topic))
    }

    /// Returns the same topics as the mirror in the opposite direction sees them, with source and
    /// destination swapped.
    #[must_use]
    pub fn reversed(mut self) -> Self {
        for active in self.topics.values_mut() {
            *active = active.other();
        }
        self
    }
}
