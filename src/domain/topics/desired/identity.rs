//! Detects from topic IDs in metadata responses whether a topic was deleted, or recreated under the
//! same name.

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

/// Compares the known topic ID with the one in a metadata response. `missed` is the number of
/// consecutive earlier responses without the topic. Without topic IDs, truemirror cannot detect a
/// topic that was deleted and recreated between two responses.
pub fn compare_topic_ids(known: TopicId, found: Option<TopicId>, missed: u32) -> TopicIdentity {
    match found {
        None if missed == 0 => TopicIdentity::Missed,
        None => TopicIdentity::Deleted,
        Some(found) if known.may_be(found) => TopicIdentity::Same,
        Some(found) => TopicIdentity::Recreated { known, found },
    }
}
