//! Reads the records that say how far a migration is. Must not write.

use std::sync::Arc;

use truemirror_domain::migration::acls::ActiveTopics;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::topics::prefix::TopicPrefix;

use super::model::ReadModel;

impl ReadModel {
    /// The active topics of a mirror that does not take turns with a pair. A copy with a `prefix` is
    /// another topic than its original, so no application moves with its stop.
    #[doc(hidden)]
    pub fn active_topics(&self, mirror: &Arc<str>, prefix: &TopicPrefix) -> ActiveTopics {
        let mut active = ActiveTopics::default();
        if !prefix.is_empty() {
            return active;
        }

        let sides = self.pick_topics(mirror, |topic| {
            let has_moved = topic.desired == DesiredState::Stopped && topic.claim.is_none();
            Some(if has_moved {
                Side::Destination
            } else {
                Side::Source
            })
        });
        for (topic, side) in sides {
            active.by_side[side].insert(topic);
        }
        active
    }
}
