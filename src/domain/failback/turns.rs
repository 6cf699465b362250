//! Decides which mirror of a pair copies a topic, from the records of both state topics. Must not read or write them.
//!
//! A mirror takes a turn in three steps. It records a [`Claim`]. It reads the state topic of its pair to the end. Then it starts the topic,
//! or withdraws the claim if the pair has the topic or a claim. Of two mirrors that claim together, at least one reads the other's claim,
//! so an old view never starts a topic.

use std::cmp::Ordering;
use std::sync::Arc;

use crate::state_topic::state::DesiredState;
use crate::state_topic::values::{Addition, Claim, MirrorValue, TopicValue};
use crate::types::TopicId;

/// The other half of a pair, as the source's state topic shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// The source's state topic is not read.
    Unreadable,
    /// The source has no state topic, or no record of the pair.
    NeverRan,
    /// The pair does not name this mirror. The mirror then begins once, as a way back by hand.
    OneSided,
    /// Both mirrors name each other.
    Mutual,
    /// The pair does not copy from this destination. The mirror then works as if it had no pair.
    OtherCluster,
}

impl Link {
    /// The link of `mirror` to a pair with this record. `destination` is the cluster id of the mirror's destination.
    pub fn of(mirror: &str, destination: Option<&str>, pair: Option<&MirrorValue>) -> Self {
        let Some(pair) = pair else {
            return Self::NeverRan;
        };
        let source = &*pair.source_cluster_id;
        if !source.is_empty() && destination.is_some_and(|id| id != source) {
            Self::OtherCluster
        } else if pair.deleting || pair.pair.as_deref() != Some(mirror) {
            Self::OneSided
        } else {
            Self::Mutual
        }
    }
}

/// The ids of a topic in the listings of both clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Listed {
    pub source: TopicId,
    /// `None` if the destination does not have the topic.
    pub destination: Option<TopicId>,
    /// Whether the topic ever had a record at the source, and at the destination. `None` if this is not known.
    pub written: Option<(bool, bool)>,
    /// The side of the other topics of the pair: true if clients use only the source, false if only the destination.
    pub active_source: Option<bool>,
}

/// Whose turn it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// This mirror has the topic.
    Ours,
    /// This mirror is to claim and start the topic.
    Take,
    /// The pair has the topic, or claims it.
    Theirs,
    /// This mirror has stopped the topic last.
    Stopped,
    /// Both clusters have the topic, and no record says which is the original.
    Undecided,
    /// The topic is empty at the source, so it has no direction yet.
    Empty,
    /// The source has only the copy of a topic that was deleted at the destination.
    Deleted,
    /// The source's state topic is not read.
    Unknown,
}

/// The records of one topic in both state topics.
#[derive(Clone, Debug)]
pub struct Records {
    pub link: Link,
    pub ours: Option<TopicValue>,
    pub theirs: Option<TopicValue>,
    /// The last rounds of partition 0, ours and theirs; 0 without a round.
    pub rounds: (i32, i32),
    /// A deleted mirror of our name has stopped the topic, so our turns are lost.
    pub was_deleted: bool,
}

impl Records {
    /// Our record, unless it only holds a first claim.
    pub fn ours(&self) -> Option<&TopicValue> {
        let ours = self.ours.as_ref();
        ours.filter(|ours| ours.claim != Some(Claim::First))
    }

    /// True if the pair has the topic or claims it. Nothing may start the topic here then.
    pub fn is_theirs(&self) -> bool {
        let theirs = self.theirs.as_ref();
        theirs.is_some_and(|theirs| theirs.is_unfinished() || theirs.claim.is_some())
    }

    /// True if the view of the pair is older than our turn.
    pub fn is_stale(&self) -> bool {
        let both = self.ours().zip(self.theirs.as_ref());
        both.is_some_and(|(ours, theirs)| {
            theirs.is_unfinished() && (1..ours.turn).contains(&theirs.turn)
        })
    }

    /// The number of the next turn. A pair that does not name this mirror counts no turns, so the mirror does not either.
    pub fn next_turn(&self) -> i32 {
        let turns = self.ours.iter().chain(&self.theirs).map(|one| one.turn);
        match self.link {
            Link::Mutual | Link::NeverRan => turns.max().unwrap_or(0).saturating_add(1),
            Link::Unreadable | Link::OneSided | Link::OtherCluster => 0,
        }
    }

    /// An empty topic has no direction of its own. It follows the cluster where clients write, and until then the other topics.
    pub fn turn(&self, listed: Listed) -> Turn {
        let (turn, is_standby) = (
            self.recorded_turn(listed),
            listed.active_source == Some(false),
        );
        match (turn, listed.written) {
            (Turn::Take, Some((true, _))) => Turn::Take,
            (Turn::Take, _) if is_standby && listed.destination.is_none() => Turn::Empty,
            // At a standby the records can be from before a failover, and clients can be about to write to the other topic.
            (Turn::Undecided, Some((true, false))) if !is_standby => Turn::Take,
            (Turn::Undecided, Some((false, false))) if listed.active_source == Some(true) => {
                Turn::Take
            }
            (Turn::Undecided, Some((false, _))) if listed.active_source != Some(true) => {
                Turn::Empty
            }
            _ => turn,
        }
    }

    fn recorded_turn(&self, listed: Listed) -> Turn {
        let (ours, theirs) = (self.ours(), self.theirs.as_ref());
        let is_new = theirs.is_none() && listed.destination.is_none();
        let is_unused = theirs.is_none() && matches!(listed.written, Some((_, false)));
        // A stop records a new topic of the source without a claim.
        let is_added = ours.is_some_and(|ours| {
            ours.stop_adds == Some(Addition::Topic) && ours.restored_configs.is_empty()
        });
        let is_ours =
            ours.is_some_and(TopicValue::is_unfinished) && (!is_added || is_new || is_unused);
        if is_ours || self.link == Link::OtherCluster {
            return Turn::Ours;
        }
        if self.link == Link::Unreadable {
            return Turn::Unknown;
        }
        if self.is_theirs() {
            return Turn::Theirs;
        }
        if is_added || (self.was_deleted && ours.is_none() && listed.destination.is_some()) {
            return Turn::Undecided;
        }
        match (ours, theirs) {
            (None, None) if is_new => Turn::Take,
            (None, None) => Turn::Undecided,
            _ if self.link == Link::Mutual => self.after_stop(listed),
            (None, Some(_)) => Turn::Take,
            (Some(_), _) => Turn::Stopped,
        }
    }

    /// The turn in a mutual pair of which at least one mirror has stopped the topic, and none has it.
    fn after_stop(&self, listed: Listed) -> Turn {
        // The ids that the records know at our source and at our destination.
        let ours = self.ours().map(ids);
        let theirs = self.theirs.as_ref().map(ids);
        let known = [ours, theirs.map(|(from, to)| (to, from))];
        let at_source = known.iter().flatten().map(|(id, _)| *id);
        let at_destination = known.iter().flatten().map(|(_, id)| *id);
        match (self.order(), listed.destination) {
            (_, None) if is_another(listed.source, at_source) => Turn::Take,
            (Ordering::Greater, _) => Turn::Stopped,
            (_, None) => Turn::Deleted,
            (Ordering::Less, Some(id)) if !is_another(id, at_destination) => Turn::Take,
            (Ordering::Less | Ordering::Equal, Some(_)) => Turn::Undecided,
        }
    }

    /// `Greater` if our turn is the later one. A turn without a number is older than the pair, or was started without it.
    fn order(&self) -> Ordering {
        let (Some(ours), Some(theirs)) = (self.ours(), &self.theirs) else {
            return self.ours().is_some().cmp(&self.theirs.is_some());
        };
        let by_turn = ours.turn.cmp(&theirs.turn);
        if ours.turn > 0 && theirs.turn > 0 {
            return by_turn;
        }
        let has_read = |one: &TopicValue, other: &TopicValue| {
            !one.source_topic_id.is_zero() && one.source_topic_id == other.destination_topic_id
        };
        // A way back that has recreated the topic counts its rounds anew. Only the later mirror has read the copy of the other.
        let by_history = match (has_read(ours, theirs), has_read(theirs, ours)) {
            (true, true) => self.rounds.0.cmp(&self.rounds.1),
            (we, they) => we.cmp(&they),
        };
        match by_history == by_turn.reverse() {
            true => Ordering::Equal,
            false => by_turn.then(by_history),
        }
    }

    /// True if clients use the topic at our source, false at our destination; `None` if the records do not say.
    pub fn is_active_at_source(&self) -> Option<bool> {
        let reads = |one: &TopicValue| one.desired != DesiredState::Stopped;
        if let Some(ours) = self.ours().filter(|ours| ours.is_unfinished()) {
            return Some(reads(ours));
        }
        if let Some(theirs) = self.theirs.as_ref().filter(|one| one.is_unfinished()) {
            return Some(!reads(theirs));
        }
        if self.ours().is_none() && self.theirs.as_ref()?.claim == Some(Claim::First) {
            return None;
        }
        let order = self.order();
        (self.link != Link::Unreadable && order.is_ne()).then_some(order.is_lt())
    }
}

fn ids(topic: &TopicValue) -> (TopicId, TopicId) {
    (topic.source_topic_id, topic.destination_topic_id)
}

/// True if the records know topics of this name at a cluster, and `id` is none of them.
fn is_another(id: TopicId, known: impl Iterator<Item = TopicId>) -> bool {
    let known: Vec<TopicId> = known.filter(|id| !id.is_zero()).collect();
    !id.is_zero() && !known.is_empty() && !known.contains(&id)
}

/// True if this mirror of a mutual pair copies the quotas and the configs of groups. They belong to a whole cluster, so only the mirror
/// with more topics does. Each side is a number of topics and a name.
pub fn copies_cluster_settings(ours: (usize, &Arc<str>), theirs: (usize, &Arc<str>)) -> bool {
    ours.0.cmp(&theirs.0).then(theirs.1.cmp(ours.1)).is_gt()
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: TopicId = TopicId([1; 16]);
    const B: TopicId = TopicId([2; 16]);
    const NEW: TopicId = TopicId([3; 16]);

    fn stopped(turn: i32, source_topic_id: TopicId, destination_topic_id: TopicId) -> TopicValue {
        TopicValue {
            desired: DesiredState::Stopped,
            turn,
            source_topic_id,
            destination_topic_id,
            ..TopicValue::default()
        }
    }

    fn records(link: Link, ours: Option<&TopicValue>, theirs: Option<&TopicValue>) -> Records {
        Records {
            link,
            ours: ours.cloned(),
            theirs: theirs.cloned(),
            rounds: (0, 0),
            was_deleted: false,
        }
    }

    fn listed(source: TopicId, destination: Option<TopicId>) -> Listed {
        Listed {
            source,
            destination,
            ..Listed::default()
        }
    }

    #[test]
    fn the_records_of_both_mirrors_say_whose_turn_it_is() {
        use Link::{Mutual, NeverRan, OneSided, OtherCluster, Unreadable};
        let running = TopicValue::default();
        let restoring = TopicValue {
            write_denied: true,
            ..stopped(2, B, A)
        };
        let claiming = TopicValue {
            claim: Some(Claim::Again),
            ..stopped(2, B, A)
        };
        let added = TopicValue {
            desired: DesiredState::Stopped,
            stop_adds: Some(Addition::Topic),
            ..TopicValue::default()
        };
        let (first, second, third) = (stopped(1, A, B), stopped(2, B, A), stopped(3, A, B));
        let (both, only_source) = (listed(A, Some(B)), listed(A, None));
        let (new_source, new_destination) = (listed(NEW, None), listed(A, Some(NEW)));
        let rows = [
            (NeverRan, None, None, only_source, Turn::Take),
            (NeverRan, None, None, both, Turn::Undecided),
            (Mutual, None, None, both, Turn::Undecided),
            (Mutual, None, Some(&running), only_source, Turn::Theirs),
            (Mutual, None, Some(&second), both, Turn::Take),
            (Mutual, Some(&first), None, both, Turn::Stopped),
            (Mutual, Some(&first), Some(&restoring), both, Turn::Theirs),
            (Mutual, Some(&first), Some(&claiming), both, Turn::Theirs),
            (Mutual, Some(&first), Some(&second), both, Turn::Take),
            (Mutual, Some(&third), Some(&second), both, Turn::Stopped),
            (Mutual, None, Some(&second), only_source, Turn::Deleted),
            (Mutual, Some(&third), Some(&second), new_source, Turn::Take),
            (
                Mutual,
                None,
                Some(&second),
                new_destination,
                Turn::Undecided,
            ),
            (Mutual, Some(&added), None, only_source, Turn::Ours),
            (Mutual, Some(&added), None, both, Turn::Undecided),
            (Mutual, Some(&added), Some(&running), both, Turn::Theirs),
            (Unreadable, Some(&running), None, both, Turn::Ours),
            (Unreadable, None, None, only_source, Turn::Unknown),
            (OneSided, None, Some(&second), both, Turn::Take),
            (OneSided, None, Some(&second), only_source, Turn::Take),
            (OneSided, Some(&first), Some(&second), both, Turn::Stopped),
            (OtherCluster, None, None, both, Turn::Ours),
        ];
        for (row, (link, ours, theirs, listed, wanted)) in rows.into_iter().enumerate() {
            assert_eq!(records(link, ours, theirs).turn(listed), wanted, "{row}");
        }
        let mut lost = records(Mutual, None, Some(&second));
        lost.was_deleted = true;
        assert_eq!(lost.turn(both), Turn::Undecided);
    }

    #[test]
    fn the_history_orders_stops_from_before_the_pair() {
        for (ours, theirs, rounds, wanted) in [
            (stopped(0, A, B), stopped(0, B, A), (1, 2), Ordering::Less),
            (stopped(0, A, B), stopped(0, B, A), (0, 0), Ordering::Equal),
            (stopped(0, NEW, B), stopped(0, B, A), (5, 1), Ordering::Less),
            (stopped(0, A, B), stopped(1, B, A), (1, 1), Ordering::Less),
            (stopped(0, A, B), stopped(2, B, A), (3, 2), Ordering::Equal),
        ] {
            let mut here = records(Link::Mutual, Some(&ours), Some(&theirs));
            let mut there = records(Link::Mutual, Some(&theirs), Some(&ours));
            (here.rounds, there.rounds) = (rounds, (rounds.1, rounds.0));
            assert_eq!((here.order(), there.order()), (wanted, wanted.reverse()));
        }
    }

    #[test]
    fn a_link_needs_the_name_and_the_cluster() {
        let pair = |source: &str, pair: Option<&str>| MirrorValue {
            source_cluster_id: source.into(),
            pair: pair.map(Arc::from),
            ..MirrorValue::default()
        };
        for (record, wanted) in [
            (None, Link::NeverRan),
            (Some(pair("here", Some("m"))), Link::Mutual),
            (Some(pair("here", Some("x"))), Link::OneSided),
            (Some(pair("here", None)), Link::OneSided),
            (Some(pair("third", Some("m"))), Link::OtherCluster),
        ] {
            assert_eq!(Link::of("m", Some("here"), record.as_ref()), wanted);
        }
    }

    #[test]
    fn exactly_one_mirror_copies_the_settings_of_a_cluster() {
        let (a, b): (Arc<str>, Arc<str>) = ("a".into(), "b".into());
        for (ours, theirs, wanted) in [(1, 0, true), (1, 1, true), (1, 2, false)] {
            assert_eq!(copies_cluster_settings((ours, &a), (theirs, &b)), wanted);
            assert_eq!(copies_cluster_settings((theirs, &b), (ours, &a)), !wanted);
        }
    }

    #[test]
    fn an_empty_topic_follows_its_writers_and_else_the_other_topics() {
        use Turn::{Empty, Take, Undecided};
        let records = Records {
            link: Link::Mutual,
            ours: None,
            theirs: None,
            rounds: (0, 0),
            was_deleted: false,
        };
        for (is_at_both, written, wanted) in [
            (true, (true, false), [Take, Take, Undecided]),
            (true, (false, false), [Take, Empty, Empty]),
            (true, (false, true), [Undecided, Empty, Empty]),
            (true, (true, true), [Undecided; 3]),
            (false, (false, false), [Take, Take, Empty]),
            (false, (true, false), [Take; 3]),
        ] {
            let turn = |active_source| {
                records.turn(Listed {
                    source: TopicId([1; 16]),
                    destination: is_at_both.then_some(TopicId([2; 16])),
                    written: Some(written),
                    active_source,
                })
            };
            assert_eq!(
                [Some(true), None, Some(false)].map(turn),
                wanted,
                "{is_at_both} {written:?}"
            );
        }
    }
}
