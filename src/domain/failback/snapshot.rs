//! The facts about both sites of a pair at one moment, as they were read. Must not interpret them:
//! `planner` does.
//!
//! A snapshot is taken for one mirror. The state topic at its destination has the records of this
//! mirror, and the state topic at its source has the records of its pair.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::side::{BySide, Side};
use crate::state_topic::commands::{Commands, highest_generation};
use crate::state_topic::values::{MirrorValue, TopicValue};
use crate::topics::ending::is_gone;
use crate::types::TopicId;

/// The other half of a pair, as the source's state topic shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Link {
    /// The source's state topic is not read, so all of its records are unknown.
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
    /// The link of `mirror` to a pair with this record. `destination` is the cluster id of the
    /// mirror's destination.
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

    /// True if the pair numbers its turns and records its commands, or will do so when it runs.
    pub fn counts_turns(self) -> bool {
        matches!(self, Self::Mutual | Self::NeverRan)
    }
}

/// A topic in the listing of one cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Log {
    /// The cluster was not listed.
    #[default]
    Unknown,
    Absent,
    Listed {
        id: TopicId,
        /// Whether the topic ever had a record; `None` if its ends were not read.
        is_written: Option<bool>,
    },
}

impl Log {
    pub fn id(self) -> Option<TopicId> {
        match self {
            Self::Listed { id, .. } => Some(id),
            Self::Unknown | Self::Absent => None,
        }
    }

    /// An absent topic has no records.
    pub fn is_written(self) -> Option<bool> {
        match self {
            Self::Unknown => None,
            Self::Absent => Some(false),
            Self::Listed { is_written, .. } => is_written,
        }
    }
}

/// One cluster's topic, and the records about it in the state topic of that cluster.
#[derive(Clone, Debug, Default)]
pub struct Site {
    pub log: Log,
    /// The record of the mirror into this cluster.
    pub record: Option<TopicValue>,
    pub commands: Option<Commands>,
    /// The coordinators are removing the record.
    pub is_ended: bool,
    /// The first partition has a recorded state.
    pub has_partitions: bool,
    /// The number of the last turn in the history of the first partition; 0 without a history.
    pub turn_in_history: i32,
    /// The topic that a deleted mirror of the same name has stopped.
    pub stopped_before_deletion: Option<TopicId>,
    /// The last stop of the topic was a planned switch.
    pub was_switched: bool,
    /// The mirror into this cluster has noted that it no longer mirrors the topic.
    pub is_unmirrored: bool,
    /// A failover has made the topic active here after the other cluster had deleted it.
    pub is_revived: bool,
}

impl Site {
    /// True if the record belongs to an earlier topic of this name, or does not know the listed
    /// one. It cannot carry a command then.
    pub fn has_unrecorded_topic(&self) -> bool {
        let listed = self.log.id().filter(|id| !id.is_zero());
        let recorded = self
            .record
            .as_ref()
            .map(|record| record.destination_topic_id);
        listed.is_some() && listed != recorded
    }

    /// True if the mirror into this cluster has copied the topic while its original had no id. Such a
    /// turn leaves states of partitions, but no history.
    pub(super) fn has_copied_without_id(&self) -> bool {
        let lacks_id = self
            .record
            .as_ref()
            .is_some_and(|record| record.source_topic_id.is_zero());
        lacks_id && self.has_partitions && self.turn_in_history == 0
    }

    /// True if the cluster is listed, and no longer has the topic with this id.
    pub(super) fn has_lost(&self, id: TopicId) -> bool {
        self.log != Log::Unknown && is_gone(id, self.log.id())
    }
}

/// Whether a copy still has the configs that truemirror has set. See [`release`](super::release).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HeldConfigs {
    /// They are in force, or were never set in this turn.
    #[default]
    Untouched,
    Removed,
    Unknown,
}

/// The facts about one topic name.
#[derive(Clone, Debug, Default)]
pub struct TopicFacts {
    pub source: Site,
    pub destination: Site,
    /// The mirror selects the name, and a listing has it.
    pub is_selected: bool,
    pub held_configs: HeldConfigs,
    /// `truemirror start` has begun this turn.
    pub is_chosen: bool,
    /// The topic has a [permit](crate::state_topic::permit::Permit) at the destination.
    pub has_permit: bool,
    /// The cluster that stays active, if `truemirror finish` has ended the mirroring.
    pub finished_on: Option<Side>,
    /// Neither site selects the name, and both keep the topics that they deselect.
    pub is_deselected: bool,
}

/// The cluster that clients use, as one mirror sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Direction {
    Source,
    Destination,
    /// Both sites have taken over, and neither knew of the other's command.
    Conflict,
    /// No command says it.
    #[default]
    Open,
}

impl Direction {
    /// The cluster that is active, if exactly one is.
    pub const fn side(self) -> Option<Side> {
        match self {
            Self::Source => Some(Side::Source),
            Self::Destination => Some(Side::Destination),
            Self::Conflict | Self::Open => None,
        }
    }

    /// The same direction, as the other mirror sees it.
    pub fn reversed(self) -> Self {
        match self {
            Self::Source => Self::Destination,
            Self::Destination => Self::Source,
            Self::Conflict | Self::Open => self,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Snapshot {
    pub link: Link,
    pub topics: BTreeMap<Arc<str>, TopicFacts>,
    /// The records of both sites about new topics.
    pub source_commands: Option<Commands>,
    pub destination_commands: Option<Commands>,
    /// The cluster that clients use at the first start. Only the single file of a pair says it.
    pub first_active: Direction,
    /// The mirror runs a switch of all topics that has not stopped them yet.
    pub is_switching_all: bool,
    pub state_topics: BySide<StateTopic>,
}

impl Snapshot {
    /// The generation for an operator's choice of a cluster at this time.
    pub fn next_generation(&self, now_ms: i64) -> i64 {
        let of_topics = self
            .topics
            .values()
            .flat_map(|facts| [facts.source.commands, facts.destination.commands]);
        let of_new_topics = [self.source_commands, self.destination_commands];

        let highest = highest_generation(of_topics.chain(of_new_topics));
        now_ms.max(highest.saturating_add(1))
    }
}

/// The state topic of one site, compared with the topic id that the other site has noted for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StateTopic {
    /// There is no note, no listing or no topic id.
    #[default]
    Unknown,
    Same,
    Replaced,
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
