//! Decides whether a Metadata response without any topics can be trusted, so that a starting broker
//! does not make truemirror believe that all topics were deleted.
//!
//! With ZooKeeper, a broker accepts clients before the controller has sent it the topics. It then
//! responds as if the cluster had none. It receives all topics at once, so a broker that lists any
//! topic is past that point.

use std::time::Duration;

use tokio::time::Instant;

use super::leaders::Metadata;

/// A cluster that lists no topics for this long really has none. A starting broker was observed in
/// that state for up to 0.9 s.
const EMPTY_FOR: Duration = Duration::from_secs(15);

/// Whether the cluster has any topic, as far as the client knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum TopicPresence {
    /// There is no evidence that the cluster has topics.
    #[default]
    NoTopics,
    HasTopics,
    /// The cluster had topics, and each response since this time has shown none.
    EmptySince(Instant),
}

impl TopicPresence {
    /// Processes a listing of all topics. Returns false if it may have come from a starting broker.
    pub(super) fn accepts_listing(&mut self, listing: &Metadata, now: Instant) -> bool {
        *self = match *self {
            _ if shows_any_topic(listing) => Self::HasTopics,
            Self::HasTopics => Self::EmptySince(now),
            Self::EmptySince(since) if now.saturating_duration_since(since) < EMPTY_FOR => *self,
            Self::EmptySince(_) | Self::NoTopics => Self::NoTopics,
        };
        !matches!(self, Self::EmptySince(_))
    }

    /// Called when no broker could be reached. Restarts the `EMPTY_FOR` period during which an
    /// empty listing is not trusted, because a broker that did not respond may be restarting.
    pub(super) fn note_failure(&mut self) {
        if let Self::EmptySince(_) = self {
            *self = Self::HasTopics;
        }
    }
}

/// True if the response shows that a topic exists, by listing its partitions. A topic with an
/// authorization error proves nothing, because brokers check the permission before they look for
/// the topic.
pub(super) fn shows_any_topic(response: &Metadata) -> bool {
    response
        .topics
        .values()
        .any(|topic| !topic.partitions.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_listing_of_a_cluster_that_had_topics_is_trusted_only_after_a_delay() {
        let empty = Metadata::default();
        let start = Instant::now();
        let mut presence = TopicPresence::HasTopics;

        assert!(!presence.accepts_listing(&empty, start));
        assert!(!presence.accepts_listing(&empty, start + Duration::from_secs(1)));

        presence.note_failure();
        assert!(!presence.accepts_listing(&empty, start + EMPTY_FOR));
        assert!(presence.accepts_listing(&empty, start + EMPTY_FOR * 2));
    }

    #[test]
    fn an_empty_listing_of_a_new_cluster_is_trusted_immediately() {
        assert!(TopicPresence::default().accepts_listing(&Metadata::default(), Instant::now()));
    }
}
