//! Selects the topics whose leader epochs an attempt raises: those of a stop that is under way, or
//! those of a switch that is being prepared.

use std::sync::Arc;

use truemirror_domain::state_topic::values::{Raise, TopicValue};

/// True if the stop of this topic still has to raise its epochs.
pub(super) fn is_due(record: &TopicValue) -> bool {
    record.leader_epochs.raise == Raise::Due
}

/// The topics whose epochs an attempt raises.
#[derive(Clone, Copy, Debug)]
pub(super) enum Wanted<'t> {
    /// The stopped topics whose state record asks for it.
    Due,
    /// These sorted topics, as long as they are mirrored.
    Early(&'t [Arc<str>]),
}

impl Wanted<'_> {
    pub(super) fn has(self, topic: &Arc<str>, record: &TopicValue) -> bool {
        match self {
            Self::Due => is_due(record),
            Self::Early(topics) => record.is_copied() && topics.binary_search(topic).is_ok(),
        }
    }
}
