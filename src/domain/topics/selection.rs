//! Decides whether a mirror selects a source topic for mirroring. Every command and job asks
//! [`select`]. The `standing` module decides separately whether a selected topic may be mirrored
//! right now.

use crate::topics::desired::may_be_mirrored;
use crate::topics::drill::is_own_canary;

/// The facts about one topic of the source.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'c> {
    pub mirror: &'c str,
    /// The topic's name on the destination, which includes `mirror.topics.prefix` if that is set.
    pub name: &'c str,
    /// The source's metadata calls the topic internal.
    pub is_internal: bool,
    /// `mirror.topics` includes the name and does not exclude it, and the name does not indicate a
    /// cycle of mirrors.
    pub is_configured: bool,
    /// An operator has ended the topic's mirroring with the `truemirror finish` command.
    pub is_finished: bool,
    pub origin: TopicOrigin,
}

/// Where the records of a source topic come from. This matters only for a mirror that adds a prefix
/// to topic names: if two such mirrors run in opposite directions, neither may mirror the other's
/// copies back. Without a prefix, a copy has the name of its original, so a mirror in the other
/// direction is either a failback or a loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicOrigin {
    /// Clients of the source, or a third cluster.
    Elsewhere,
    /// A mirror in the other direction has copied the topic from the destination.
    Destination,
    /// The origin is stored in truemirror's state topic on the source, which has not been read yet.
    Unknown,
}

/// Whether a mirror selects a topic, and why not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicSelection {
    Selected,
    /// Selected, unless the source's state topic turns out to show that the topic was mirrored from
    /// the destination.
    OriginUnknown,
    /// An internal topic, a rescue topic, or the temporary topic of `truemirror drill`.
    NeverMirrored,
    /// `mirror.topics` does not select the topic.
    NotConfigured,
    /// The `truemirror finish` command has ended its mirroring.
    Finished,
    /// The source topic is itself a copy, and the destination has its original.
    CopyOfDestination,
}

impl TopicSelection {
    /// Returns true if the topic is mirrored. A topic of unknown origin counts as selected.
    /// Mirroring it needlessly loses nothing, whereas leaving out an original topic would hide its
    /// records from the estimate of what a failover would lose.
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
