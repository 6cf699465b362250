//! Tells a wiped source from one on which teams delete topics. It is a wipe if no recorded topic is
//! left, or if most topics vanish within an hour, as they do under a script with a wrong pattern.
//!
//! The topics of a wipe do not count as deleted. They stay mirrored, so their partitions become
//! FAILED, their copies do not expire, and a failover moves them. That lasts until the topics are
//! back, or an operator acknowledges their deletion.

use std::sync::Arc;

use super::applications::{Application, application_of};
use super::unmirrored::Survivor;
use crate::state_topic::unmirrored::{Wipe, WipeExtent};
use crate::types::TopicId;

const HOUR_MS: i64 = 60 * 60 * 1000;

/// Fewer topics than this are no wipe while others remain.
const LEAST_TOPICS: usize = 5;

/// The maximum number of topic ids in the note about a wipe.
const NOTED_IDS: usize = 100;

/// What has become of the source topic of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    Present,
    /// The source has another topic under this name.
    Recreated,
    /// The source does not list the topic, but has not confirmed that it is gone.
    Unlisted,
    /// The source does not know the name, and the topic does not count as deleted yet.
    Absent,
    /// The topic has counted as deleted since this time, in milliseconds since 1970.
    Deleted(i64),
    /// The topic is gone, and an operator has acknowledged that.
    Acknowledged,
}

#[derive(Clone, Debug)]
pub struct SourceTopic {
    pub name: Arc<str>,
    pub id: TopicId,
    /// When the mirror first had a state record of the topic.
    pub first_seen_ms: i64,
    pub presence: Presence,
}

impl SourceTopic {
    /// True if the topic is gone, and neither a note nor an operator has settled that.
    fn is_lost(&self) -> bool {
        matches!(
            self.presence,
            Presence::Recreated | Presence::Unlisted | Presence::Absent
        )
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WipeChange {
    Note {
        wipe: Wipe,
        /// The topics that count as deleted, but belong to the wipe.
        recently_deleted: Vec<Arc<str>>,
    },
    End,
}

/// The topics of which a mirror's destination has a standby copy.
#[derive(Clone, Debug)]
pub struct SourceTopics {
    pub topics: Vec<SourceTopic>,
    /// The evidence in the source's metadata, whether or not a wipe is noted.
    pub survivor: Survivor,
    /// When the mirror first had a state record of any topic.
    pub mirror_began_ms: i64,
    pub now_ms: i64,
}

impl SourceTopics {
    /// Returns how the `noted` wipe must change, if at all.
    pub fn wipe_change(&self, noted: Option<WipeExtent>) -> Option<WipeChange> {
        if !self.topics.iter().any(SourceTopic::is_lost) || self.is_one_recreated() {
            return noted.map(|_| WipeChange::End);
        }

        match noted {
            Some(WipeExtent::AllTopics) => None,
            _ if self.survivor == Survivor::None => Some(self.note(WipeExtent::AllTopics)),
            Some(WipeExtent::MostTopics) => self.are_most_back().then_some(WipeChange::End),
            None => self
                .have_most_vanished()
                .then(|| self.note(WipeExtent::MostTopics)),
        }
    }

    /// One recreated topic is no wipe, even if it is the only topic. Its copy is kept until an
    /// operator decides, as that of any recreated topic is.
    fn is_one_recreated(&self) -> bool {
        let lost = self.topics.iter().filter(|topic| topic.is_lost());
        lost.map(|topic| topic.presence).eq([Presence::Recreated])
            && self.recently_vanished().next().is_none()
    }

    fn have_most_vanished(&self) -> bool {
        let is_there = |topic: &&SourceTopic| {
            let has_name = matches!(
                topic.presence,
                Presence::Present | Presence::Recreated | Presence::Unlisted
            );
            has_name && self.counts(topic, self.now_ms)
        };
        let remaining = self.topics.iter().filter(is_there).count();
        let vanished = self.recently_vanished().count();

        vanished >= LEAST_TOPICS && vanished > remaining
    }

    /// True if nearly all topics were created again, so that they fall under the rules for
    /// recreated topics. Acknowledged topics still count, or acknowledging some would settle the
    /// others too.
    fn are_most_back(&self) -> bool {
        let is_missing = |topic: &&SourceTopic| {
            matches!(
                topic.presence,
                Presence::Unlisted | Presence::Absent | Presence::Acknowledged
            )
        };
        self.topics.iter().filter(is_missing).count() < LEAST_TOPICS
    }

    fn recently_vanished(&self) -> impl Iterator<Item = &SourceTopic> {
        self.topics.iter().filter(|topic| match topic.presence {
            Presence::Absent => self.counts(topic, self.now_ms),
            Presence::Deleted(since_ms) => {
                self.now_ms.saturating_sub(since_ms) <= HOUR_MS && self.counts(topic, since_ms)
            }
            Presence::Present
            | Presence::Recreated
            | Presence::Unlisted
            | Presence::Acknowledged => false,
        })
    }

    /// False for the topics that routine work deletes in numbers: those that were younger than an
    /// hour at `time_ms`, as the topics of test jobs are, and the internal topics of Kafka Streams.
    /// The age of a topic from the mirror's own first hour is unknown, so it counts.
    fn counts(&self, topic: &SourceTopic, time_ms: i64) -> bool {
        let is_old = time_ms.saturating_sub(topic.first_seen_ms) >= HOUR_MS;
        let may_be_old = topic.first_seen_ms.saturating_sub(self.mirror_began_ms) < HOUR_MS;

        (is_old || may_be_old) && application_of(&topic.name) != Some(Application::Streams)
    }

    fn note(&self, extent: WipeExtent) -> WipeChange {
        let lost = self.topics.iter().filter(|topic| topic.is_lost());
        let topics = lost.map(|topic| topic.id).take(NOTED_IDS).collect();

        let deleted = self.recently_vanished().filter(|topic| !topic.is_lost());
        WipeChange::Note {
            wipe: Wipe { extent, topics },
            recently_deleted: deleted.map(|topic| Arc::clone(&topic.name)).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use Presence::{Absent, Acknowledged, Deleted, Present, Recreated, Unlisted};
    use WipeExtent::{AllTopics, MostTopics};

    use super::*;

    const NOW_MS: i64 = 10 * HOUR_MS;
    const OLD: i64 = 0;
    const NEW: i64 = NOW_MS - HOUR_MS / 2;

    /// Each group has a number of topics, the time at which they were first seen, and their state.
    fn source(groups: &[(usize, i64, Presence)]) -> SourceTopics {
        let mut topics = Vec::new();
        for &(count, first_seen_ms, presence) in groups {
            for _ in 0..count {
                topics.push(SourceTopic {
                    name: format!("t{}", topics.len()).into(),
                    id: TopicId::default(),
                    first_seen_ms,
                    presence,
                });
            }
        }

        let has_survivor = topics.iter().any(|topic| topic.presence == Present);
        let first_seen = topics.iter().map(|topic| topic.first_seen_ms);
        SourceTopics {
            survivor: if has_survivor {
                Survivor::ById
            } else {
                Survivor::None
            },
            mirror_began_ms: first_seen.min().unwrap(),
            now_ms: NOW_MS,
            topics,
        }
    }

    /// The extent of a new wipe, and how many deleted topics belong to it.
    fn new_wipe(source: &SourceTopics) -> Option<(WipeExtent, usize)> {
        match source.wipe_change(None)? {
            WipeChange::Note {
                wipe,
                recently_deleted,
            } => Some((wipe.extent, recently_deleted.len())),
            WipeChange::End => panic!("no wipe was noted"),
        }
    }

    #[test]
    fn it_is_a_wipe_if_more_than_half_and_at_least_five_vanish_within_an_hour() {
        let recently = Deleted(NOW_MS - HOUR_MS);
        let long_ago = Deleted(NOW_MS - HOUR_MS - 1);
        let cases = [
            (4, (5, Absent), Some((MostTopics, 0))),
            (6, (5, Absent), None),
            (1, (3, Absent), None),
            (1, (4, recently), Some((MostTopics, 4))),
            (1, (4, long_ago), None),
            (1, (4, Acknowledged), None),
            (1, (9, Recreated), None),
            (1, (9, Unlisted), None),
            (0, (1, recently), Some((AllTopics, 1))),
            (0, (1, long_ago), Some((AllTopics, 0))),
        ];
        for (present, (count, presence), expected) in cases {
            let groups = [
                (present, OLD, Present),
                (count, OLD, presence),
                (1, OLD, Absent),
            ];
            assert_eq!(new_wipe(&source(&groups)), expected, "{groups:?}");
        }
    }

    #[test]
    fn topics_that_appeared_within_the_hour_count_only_for_a_young_mirror() {
        let cases = [
            ([(1, OLD, Present), (9, NEW, Absent)], None),
            ([(1, NEW, Present), (9, NEW, Absent)], Some((MostTopics, 0))),
            ([(9, NEW, Present), (5, OLD, Absent)], Some((MostTopics, 0))),
        ];
        for (groups, expected) in cases {
            assert_eq!(new_wipe(&source(&groups)), expected, "{groups:?}");
        }
    }

    #[test]
    fn one_recreated_topic_is_no_wipe_even_if_it_is_the_only_one() {
        let one = source(&[(1, OLD, Recreated)]);
        assert_eq!(new_wipe(&one), None);
        assert_eq!(one.wipe_change(Some(AllTopics)), Some(WipeChange::End));

        assert_eq!(
            new_wipe(&source(&[(2, OLD, Recreated)])),
            Some((AllTopics, 0))
        );
    }

    #[test]
    fn resetting_a_kafka_streams_application_is_no_wipe() {
        let mut source = source(&[(1, OLD, Present), (9, OLD, Absent)]);
        for topic in &mut source.topics {
            topic.name = format!("stats-{}-changelog", topic.name).into();
        }
        assert_eq!(new_wipe(&source), None);
    }

    #[test]
    fn a_wipe_ends_when_its_topics_are_acknowledged_or_a_partial_one_is_undone() {
        let cases = [
            (MostTopics, [(0, Absent), (9, Acknowledged)], true),
            (MostTopics, [(1, Absent), (8, Acknowledged)], false),
            (MostTopics, [(4, Absent), (5, Recreated)], true),
            (MostTopics, [(5, Absent), (4, Recreated)], false),
            (AllTopics, [(0, Absent), (9, Acknowledged)], true),
            (AllTopics, [(0, Absent), (9, Recreated)], false),
        ];
        for (extent, lost, ends) in cases {
            let [first, second] = lost.map(|(count, presence)| (count, OLD, presence));
            let change = source(&[(1, OLD, Present), first, second]).wipe_change(Some(extent));
            assert_eq!(change, ends.then_some(WipeChange::End), "{lost:?}");
        }
    }
}
