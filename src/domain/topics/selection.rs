//! Decides whether a mirror selects a source topic for mirroring. Every command and job asks
//! [`select`]. Whether a selected topic may be mirrored right now is up to `standing`.

use crate::topics::desired::may_be_mirrored;
use crate::topics::drill::is_own_canary;

/// The facts about one topic of the source.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'c> {
    pub mirror: &'c str,
    /// With the prefix of the mirror.
    pub name: &'c str,
    /// The source's metadata calls the topic internal.
    pub is_internal: bool,
    /// `mirror.topics` includes the name and does not exclude it, and the name does not indicate a
    /// cycle of mirrors.
    pub is_configured: bool,
    /// `truemirror finish` has ended its mirroring.
    pub is_finished: bool,
    pub origin: TopicOrigin,
}

/// Where the records of a source topic come from. It matters only for a mirror with a prefix.
/// Without one, a copy has the name of its original, and a mirror in the other direction is either
/// a failback or a loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicOrigin {
    /// Clients of the source, or a third cluster.
    Elsewhere,
    /// A mirror in the other direction has copied the topic from the destination.
    Destination,
    /// The source's state topic has the answer, but has not been read.
    Unknown,
}

/// Whether a mirror selects a topic, and why not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicSelection {
    Selected,
    /// Selected, unless the source's state topic turns out to have it as a copy.
    OriginUnknown,
    /// An internal topic, a rescue topic or the topic of a drill.
    NeverMirrored,
    NotConfigured,
    Finished,
    /// The destination has the original.
    CopyOfDestination,
}

impl TopicSelection {
    /// A topic of unknown origin counts: an unnecessary copy loses nothing, but a loss estimate
    /// that omits an original would hide a loss.
    pub fn is_selected(self) -> bool {
        matches!(self, Self::Selected | Self::OriginUnknown)
    }
}

pub fn select(topic: Candidate<'_>) -> TopicSelection {
    if !may_be_mirrored(topic.name, topic.is_internal) && !is_own_canary(topic.mirror, topic.name) {
        return TopicSelection::NeverMirrored;
    }
    if !topic.is_configured {
        return TopicSelection::NotConfigured;
    }

    if topic.is_finished {
        return TopicSelection::Finished;
    }

    match topic.origin {
        TopicOrigin::Elsewhere => TopicSelection::Selected,
        TopicOrigin::Destination => TopicSelection::CopyOfDestination,
        TopicOrigin::Unknown => TopicSelection::OriginUnknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topics::drill::canary_topic;

    const ORDERS: Candidate<'static> = Candidate {
        mirror: "a-to-b",
        name: "a.orders",
        is_internal: false,
        is_configured: true,
        is_finished: false,
        origin: TopicOrigin::Elsewhere,
    };

    #[test]
    fn a_topic_is_skipped_only_if_it_is_known_to_come_from_the_destination() {
        for (origin, wanted, is_selected) in [
            (TopicOrigin::Elsewhere, TopicSelection::Selected, true),
            (TopicOrigin::Unknown, TopicSelection::OriginUnknown, true),
            (
                TopicOrigin::Destination,
                TopicSelection::CopyOfDestination,
                false,
            ),
        ] {
            let found = select(Candidate { origin, ..ORDERS });
            assert_eq!(found, wanted);
            assert_eq!(found.is_selected(), is_selected);

            let outside = Candidate {
                origin,
                is_configured: false,
                ..ORDERS
            };
            assert_eq!(select(outside), TopicSelection::NotConfigured);
        }
    }

    #[test]
    fn internal_topics_and_drill_topics_of_other_mirrors_are_never_selected() {
        let canary = canary_topic("a-to-b");
        for name in ["__mirror_state", "t.diverged.20260101T000000Z", &canary] {
            let found = select(Candidate { name, ..ORDERS });
            assert_eq!(found, TopicSelection::NeverMirrored, "{name}");
        }

        let internal = Candidate {
            is_internal: true,
            ..ORDERS
        };
        assert_eq!(select(internal), TopicSelection::NeverMirrored);

        let own_canary = Candidate {
            mirror: &canary,
            name: &canary,
            ..ORDERS
        };
        assert_eq!(select(own_canary), TopicSelection::Selected);
    }
}
