//! Decides whether a Metadata response proves that topics are gone. Must not send a request.
//!
//! With ZooKeeper, a broker accepts clients before the controller has sent it the topics. It then
//! responds as if the cluster had none. It receives all topics together, so a broker that shows any
//! topic is past that moment.

use std::time::Duration;

use tokio::time::Instant;

use super::leaders::Metadata;

/// A cluster that shows no topic for so long has none. A starting broker was seen in that state for
/// up to 0.9 s.
const EMPTY_FOR: Duration = Duration::from_secs(15);

/// Whether the cluster has any topic, as far as the client knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Presence {
    /// Nothing speaks against an empty cluster.
    #[default]
    NoTopics,
    HasTopics,
    /// The cluster had topics, and each response since this time has shown none.
    EmptySince(Instant),
}

impl Presence {
    /// Takes a listing of all topics. False if it can come from a starting broker.
    pub(super) fn believes(&mut self, listing: &Metadata, now: Instant) -> bool {
        *self = match *self {
            _ if shows_any_topic(listing) => Self::HasTopics,
            Self::HasTopics => Self::EmptySince(now),
            Self::EmptySince(since) if now.saturating_duration_since(since) < EMPTY_FOR => *self,
            Self::EmptySince(_) | Self::NoTopics => Self::NoTopics,
        };
        !matches!(self, Self::EmptySince(_))
    }

    /// A broker that did not respond may be starting again.
    pub(super) fn note_failure(&mut self) {
        if let Self::EmptySince(_) = self {
            *self = Self::HasTopics;
        }
    }
}

/// A denied topic proves nothing: brokers check the permission before they look for the topic.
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
    fn an_empty_listing_of_a_cluster_with_topics_counts_only_after_a_while() {
        let empty = Metadata::default();
        let start = Instant::now();
        let mut presence = Presence::HasTopics;

        assert!(!presence.believes(&empty, start));
        assert!(!presence.believes(&empty, start + Duration::from_secs(1)));

        presence.note_failure();
        assert!(!presence.believes(&empty, start + EMPTY_FOR));
        assert!(presence.believes(&empty, start + EMPTY_FOR * 2));
    }

    #[test]
    fn a_new_cluster_is_believed_to_be_empty_at_once() {
        assert!(Presence::default().believes(&Metadata::default(), Instant::now()));
    }
}
