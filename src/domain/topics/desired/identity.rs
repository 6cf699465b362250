//! Tells by topic ids whether a name still stands for the same topic. Must not list a cluster.

use crate::types::TopicId;

/// Compares a known topic with a new metadata response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicIdentity {
    /// The same topic.
    Same,
    /// The topic is missing for the first time. A response can briefly lack a topic.
    Missed,
    /// The topic is missing again, so it was deleted.
    Deleted,
    /// Another topic has the name now.
    Recreated {
        /// The known id.
        known: TopicId,
        /// The new id.
        found: TopicId,
    },
}

/// Compares the known topic id with the id in a metadata response. `missed` is the number of
/// previous answers in a row without the topic. Without topic ids, truemirror cannot detect a topic
/// that was deleted and created again between two answers.
pub fn compare_topic_ids(known: TopicId, found: Option<TopicId>, missed: u32) -> TopicIdentity {
    match found {
        None if missed == 0 => TopicIdentity::Missed,
        None => TopicIdentity::Deleted,
        Some(found) if known.may_be(found) => TopicIdentity::Same,
        Some(found) => TopicIdentity::Recreated { known, found },
    }
}
