//! The result of planning for a pair: which cluster is active for each topic, what one of the
//! mirrors does next, and why it waits. The parent module makes these decisions from the state
//! records of both sites.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Standby, common_direction};
use crate::failback::direction::MirrorPhase;
use crate::failback::snapshot::{Direction, Link};
use crate::migration::acls::ActiveTopics;
use crate::side::{BySide, Side};
use crate::state_topic::commands::{Commands, Promotion, Scope};
use crate::topics::kept_copy::DestinationUse;

/// The mirror's next action for a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    /// Replicates the topic, or completes the switch or failover that makes its copy writable.
    Copy,
    /// Stores a claim on the topic. The mirror then plans again, and starts only if the result is
    /// the same.
    Claim,
    /// Stops mirroring a copy that was made writable manually, and records the conflict.
    Release,
    Wait(WaitCause),
}

/// Why the mirror does not copy a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitCause {
    /// The source's state topic has not been read.
    PairUnread,
    /// What this process has read of the source's state topic predates the turn of this mirror.
    OldView,
    /// A topic listing or a log end offset has not been read.
    LogUnread,
    /// The source does not have the topic, or the mirror does not select it.
    NotAtSource,
    /// The reverse mirror is replicating the topic, or has claimed it.
    TheirTurn,
    /// Clients use the destination.
    ActiveHere,
    /// Both clusters were made active, and an operator must choose one.
    Conflict,
    /// Both clusters have the topic, and no state record says which is the original.
    NoActiveCluster,
    /// The source has only the copy of a topic that was deleted at the destination.
    Deleted,
    /// Only the source has this new topic, and new topics belong to the destination, or in a
    /// conflict to neither cluster.
    OnlyAtStandby,
    /// The topic is empty at the source, and no command gives it a direction.
    Empty,
}

impl WaitCause {
    /// True if only an operator can end the wait.
    pub fn needs_operator(self) -> bool {
        matches!(
            self,
            Self::Conflict | Self::NoActiveCluster | Self::Deleted | Self::OnlyAtStandby
        )
    }

    /// True if neither mirror copies the topic until an operator chooses a side, or until the topic
    /// gets its first record.
    pub fn awaits_direction(self) -> bool {
        self.needs_operator() || self == Self::Empty
    }
}

/// Why truemirror may neither deny writes to the copy of a topic, nor truncate or delete it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoStandby {
    /// A required fact has not been read yet.
    Unread,
    /// The mirror does not copy the topic.
    NotCopied,
    /// No command has sent the clients of this topic to the source.
    NoCommand,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicPlan {
    pub direction: Direction,
    pub act: Act,
    pub phase: MirrorPhase,
    /// The phase of the reverse mirror.
    pub phase_of_pair: MirrorPhase,
    /// The permission to deny writes to the destination topic with ACLs.
    pub fence: Result<Standby, NoStandby>,
    /// The permission to truncate or delete the destination topic.
    pub repair: Result<Standby, NoStandby>,
    /// True if the topic is mirrored because of a failover away from the destination. That failover
    /// implies the [approval](crate::state_topic::permit::RepairPermit) to remove the records that
    /// only the destination has.
    pub follows_failover: bool,
    /// The site that has lost its state records of the topic. The direction is a conflict then.
    pub lost_records_at: Option<Side>,
    /// The commands that this site would store when it begins a new turn. `None` unless the reverse
    /// mirror is known to be neither replicating nor claiming the topic.
    pub next_turn: Option<Commands>,
    /// True if the plan can depend on whether the logs have records.
    pub needs_logs: bool,
    /// The last commands of both sites.
    pub source_command: Option<Promotion>,
    pub destination_command: Option<Promotion>,
}

impl TopicPlan {
    /// The direction once the mirror has carried out its action.
    pub fn next_direction(&self) -> Direction {
        match self.act {
            Act::Claim => Direction::Source,
            Act::Copy | Act::Release | Act::Wait(_) => self.direction,
        }
    }

    /// True if the plan was made before the topic appeared in the source's metadata, or before the
    /// end offsets of a new topic were read.
    fn awaits_listing(&self) -> bool {
        let is_new = self.direction == Direction::Open
            && self.phase == MirrorPhase::New
            && self.phase_of_pair == MirrorPhase::New;
        self.act == Act::Wait(WaitCause::NotAtSource)
            || (is_new && self.act == Act::Wait(WaitCause::LogUnread))
    }
}

/// A change to the state record with this site's commands. It applies only if that record is still
/// `old`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Update {
    pub scope: Scope,
    pub old: Option<Commands>,
    pub new: Commands,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub link: Link,
    /// The active cluster for topics that have no direction of their own.
    pub new_topics: Direction,
    /// The plan for each topic. Excludes topics that are no longer mirrored, so they get no action
    /// and no [`Standby`].
    pub topics: BTreeMap<Arc<str>, TopicPlan>,
    /// The topics that are no longer mirrored, with the directions that their state records give
    /// them.
    pub unmirrored: BTreeMap<Arc<str>, Direction>,
    /// The unmirrored topics that applications still use, with their active clusters.
    pub(super) unmirrored_in_use: BTreeMap<Arc<str>, Side>,
    /// The proof that applications use no topic on the destination.
    pub standby: Option<Standby>,
    /// A site has lost state records that a topic's direction depends on.
    pub has_lost_records: bool,
    /// The other site's commands that this site must store. Otherwise a restart during an outage
    /// would forget them, and the next failover would cause a conflict.
    pub updates: Vec<Update>,
}

impl Plan {
    /// The direction of any topic, even if it is no longer mirrored.
    pub fn direction_of(&self, name: &str) -> Direction {
        let planned = self.topics.get(name).map(|topic| topic.direction);
        planned
            .or_else(|| self.unmirrored.get(name).copied())
            .unwrap_or_default()
    }

    /// The permission to delete the copy of a topic that is no longer mirrored. Its last turn copied
    /// it to the destination, and a command that moves clients there would have ended that turn.
    pub fn standby_of_kept_copy(&self, name: &str) -> Option<Standby> {
        let is_active_on_source = self.unmirrored.get(name) == Some(&Direction::Source);
        (is_active_on_source && self.link != Link::Unreadable).then_some(Standby(()))
    }

    pub fn destination_use(&self) -> DestinationUse {
        let mut topics = self.topics.values();
        let has_conflict = topics.any(|topic| topic.direction == Direction::Conflict);
        let is_source_active =
            self.link != Link::Unreadable && self.new_topics == Direction::Source;

        if self.standby.is_some() {
            DestinationUse::Standby
        } else if is_source_active && !has_conflict {
            DestinationUse::SomeTopics
        } else {
            DestinationUse::Active
        }
    }

    /// The topics that have this direction, or are about to get it.
    pub fn topics_at(&self, direction: Direction) -> impl Iterator<Item = &Arc<str>> {
        let topics = self.topics.iter();
        topics
            .filter_map(move |(name, topic)| (topic.next_direction() == direction).then_some(name))
    }

    /// Returns the topics that are active on each cluster. A topic in a conflict is in neither set.
    pub fn active_topics(&self) -> ActiveTopics {
        let topics_at = |direction| self.topics_at(direction).cloned().collect();
        let by_side = BySide {
            source: topics_at(Direction::Source),
            destination: topics_at(Direction::Destination),
        };
        ActiveTopics::new(by_side, self.unmirrored_in_use.clone())
    }

    /// True if the mirror would start replicating this source topic. The topic may have been
    /// created after the plan was made.
    pub fn would_begin(&self, name: &str) -> bool {
        match self.topics.get(name) {
            Some(topic) if !topic.awaits_listing() => {
                matches!(topic.act, Act::Claim | Act::Copy) && !topic.phase_of_pair.has_turn()
            }
            _ if self.link == Link::Unreadable || self.unmirrored.contains_key(name) => false,
            _ => match self.new_topics {
                Direction::Source | Direction::Open => true,
                Direction::Destination => self.topics_at(Direction::Source).next().is_some(),
                Direction::Conflict => false,
            },
        }
    }

    /// The cluster that is authoritative for quotas and group configs. They apply to a whole
    /// cluster, so syncing them in both directions would undo changes.
    pub fn cluster_settings(&self) -> Direction {
        match common_direction(self.topics.values().map(TopicPlan::next_direction)) {
            Direction::Open => self.new_topics,
            side => side,
        }
    }
}
