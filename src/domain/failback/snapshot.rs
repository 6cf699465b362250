//! The input of `planner`, which decides which cluster of a pair is active. It has the raw facts
//! about both clusters at one moment, from their topic metadata and from the state topic that
//! truemirror keeps on each.
//!
//! A snapshot is taken from the viewpoint of one mirror. The destination's state topic has this
//! mirror's state records, and the source's has those of the reverse mirror.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::side::{BySide, Side};
use crate::state_topic::commands::{Commands, highest_generation};
use crate::state_topic::values::{MirrorValue, TopicValue};
use crate::topics::ending::is_gone;
use crate::types::TopicId;

/// How the reverse mirror relates to this one, according to the source's state topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Link {
    /// The source's state topic has not been read, so all of its state records are unknown.
    Unreadable,
    /// The source has no state topic, or no state record of the reverse mirror.
    NeverRan,
    /// The reverse mirror does not name this one as its pair. This mirror then starts a topic
    /// automatically only once, as in a failback that was set up manually.
    NotMutual,
    /// Both mirrors name each other.
    Mutual,
    /// The other site does not mirror from this destination. This mirror then works as if it had no
    /// pair.
    OtherCluster,
}

impl Link {
    /// Returns the link between `mirror` and the reverse mirror, whose state record is `pair`.
    /// `destination` is the cluster ID of the mirror's destination.
    pub fn of(mirror: &str, destination: Option<&str>, pair: Option<&MirrorValue>) -> Self {
        let Some(pair) = pair else {
            return Self::NeverRan;
        };

        let source = &*pair.source_cluster_id;
        if !source.is_empty() && destination.is_some_and(|id| id != source) {
            Self::OtherCluster
        } else if pair.deleting || pair.pair.as_deref() != Some(mirror) {
            Self::NotMutual
        } else {
            Self::Mutual
        }
    }

    /// True if the reverse mirror numbers its turns and records its commands, or will once it runs.
    pub fn counts_turns(self) -> bool {
        matches!(self, Self::Mutual | Self::NeverRan)
    }
}

/// What the metadata of one cluster shows about a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Log {
    /// The cluster's topics have not been listed.
    #[default]
    Unknown,
    Absent,
    Listed {
        id: TopicId,
        /// Whether the topic ever had a record; `None` if its end offsets were not read.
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

    /// Whether the topic ever had a record; `None` if that is unknown. False for an absent topic.
    pub fn is_written(self) -> Option<bool> {
        match self {
            Self::Unknown => None,
            Self::Absent => Some(false),
            Self::Listed { is_written, .. } => is_written,
        }
    }
}

/// One cluster's topic, and the state records about it in the state topic of that cluster.
#[derive(Clone, Debug, Default)]
pub struct Site {
    pub log: Log,
    /// The topic's state record, written by the mirror into this cluster.
    pub record: Option<TopicValue>,
    pub commands: Option<Commands>,
    /// truemirror is in the process of removing that state record.
    pub is_ended: bool,
    /// The first partition has a recorded state.
    pub has_partitions: bool,
    /// The number of the last turn that is stored for the topic's first partition; 0 if none is
    /// stored.
    pub turn_in_history: i32,
    /// The topic's ID, if an earlier mirror of the same name stopped the topic and was then
    /// deleted.
    pub stopped_before_deletion: Option<TopicId>,
    /// The last stop of the topic was a planned switch.
    pub was_switched: bool,
    /// The mirror into this cluster has stored that it no longer mirrors the topic.
    pub is_unmirrored: bool,
    /// A failover has made the topic active here after the other cluster had deleted it.
    pub is_revived: bool,
}

impl Site {
    /// True if the topic exists, but the state record is missing, belongs to an earlier topic of
    /// this name, or lacks the topic's ID. A command cannot be tied to that state record then.
    pub fn has_unrecorded_topic(&self) -> bool {
        let listed = self.log.id().filter(|id| !id.is_zero());
        let recorded = self
            .record
            .as_ref()
            .map(|record| record.destination_topic_id);
        listed.is_some() && listed != recorded
    }

    /// True if the mirror into this cluster has copied the topic while its original had no id. Such
    /// a turn stores the states of the partitions and the id of the copy, but not the turn itself.
    /// A turn that was stopped before it began to copy has stored neither id.
    pub(super) fn has_copied_without_id(&self) -> bool {
        let lacks_id = self.record.as_ref().is_some_and(|record| {
            record.source_topic_id.is_zero() && !record.destination_topic_id.is_zero()
        });
        lacks_id && self.has_partitions && self.turn_in_history == 0
    }

    /// True if the cluster's topics are known, and it no longer has the topic with this id.
    pub(super) fn has_lost(&self, id: TopicId) -> bool {
        self.log != Log::Unknown && is_gone(id, self.log.id())
    }
}

/// Whether a copy still has the config overrides that truemirror sets on mirrored topics. Their
/// removal means that an operator has made it writable manually. See [`release`](super::release).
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
    /// The mirror's topic filter selects the name, and a cluster has the topic.
    pub is_selected: bool,
    pub held_configs: HeldConfigs,
    /// `truemirror start` began this turn.
    pub is_chosen: bool,
    /// An [approval](crate::state_topic::permit::RepairPermit) to remove the topic's diverged
    /// records is stored at the destination.
    pub has_permit: bool,
    /// The cluster that stays active, if `truemirror finish` has ended the mirroring.
    pub finished_on: Option<Side>,
    /// Neither mirror's topic filter selects the name, and both are configured to keep the topics
    /// that they no longer select.
    pub is_deselected: bool,
}

/// The cluster that clients use, as one mirror sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Direction {
    Source,
    Destination,
    /// Both clusters were made active, and neither site knew of the other's command.
    Conflict,
    /// No command has set a direction.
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
    /// The commands that each site has stored for topics that are created later.
    pub source_commands: Option<Commands>,
    pub destination_commands: Option<Commands>,
    /// The cluster that clients use at the first start. Only a configuration file that describes
    /// both sites names it.
    pub first_active: Direction,
    /// This mirror is running a switch of all topics, which has not stopped them yet.
    pub is_switching_all: bool,
    pub state_topics: BySide<StateTopic>,
}

impl Snapshot {
    /// Returns the generation for an operator's choice of the active cluster at this time.
    /// Generations order such choices, so it is higher than any stored one.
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

/// Whether one site's state topic still has the topic id that the other site has stored for it. A
/// replaced state topic has lost its state records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StateTopic {
    /// No id is stored, the cluster's topics were not listed, or the topic has no id.
    #[default]
    Unknown,
    Same,
    Replaced,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirrors_form_a_pair_only_if_the_mirror_name_and_cluster_id_match() {
        let pair = |source: &str, pair: Option<&str>| MirrorValue {
            source_cluster_id: source.into(),
            pair: pair.map(Arc::from),
            ..MirrorValue::default()
        };
        for (record, wanted) in [
            (None, Link::NeverRan),
            (Some(pair("here", Some("m"))), Link::Mutual),
            (Some(pair("here", Some("x"))), Link::NotMutual),
            (Some(pair("here", None)), Link::NotMutual),
            (Some(pair("third", Some("m"))), Link::OtherCluster),
        ] {
            assert_eq!(Link::of("m", Some("here"), record.as_ref()), wanted);
        }
    }
}
