//! Finds out from the records of both sites which command was the last one, and makes the record of
//! a new command. Must not look at the content of a log, nor choose an act: `planner` does.
//!
//! A command is later than another command only if its site had accepted that command. If neither
//! site had, there is a conflict. Version 0.3.0 records no commands, so the numbers of the turns
//! order its stops.

use std::cmp::Ordering;

use super::snapshot::StateTopic;
use super::snapshot::{Direction, Link, Log, Site, Snapshot, TopicFacts};
use crate::state_topic::commands::{Commands, Promotion, PromotionCause, highest_generation};
use crate::state_topic::state::DesiredState;
use crate::state_topic::values::{Addition, Claim, TopicValue};
use crate::topics::ending::has_ended;
use crate::types::TopicId;

/// How far the mirror into one cluster is with a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// The mirror has not had this topic. It may have had an earlier topic of the name.
    #[default]
    New,
    /// Version 0.3.0 has left the topic to the clients of this cluster, without a copy.
    LeftToClients,
    /// A stop has found the topic at the source, and its copy has not begun.
    Adding,
    /// The topic is mirrored or paused.
    Copying,
    Stopping,
    Stopped,
}

impl Phase {
    /// The phase of the `record` of a site. `other` is the topic at the other cluster.
    fn of(site: &Site, record: &TopicValue, other: Log) -> Self {
        if record.desired != DesiredState::Stopped {
            return Self::Copying;
        }
        if record.stop_adds == Some(Addition::Topic) && record.restored_configs.is_empty() {
            return Self::Adding;
        }
        if record.is_unfinished() {
            return Self::Stopping;
        }

        // The turns of a deleted topic must not decide the direction of its successor.
        let are_listed = site.log != Log::Unknown && other != Log::Unknown;
        let is_outlived = are_listed && has_ended(record, Some(other.id()), site.log.id(), true);

        // A turn that ends before its hold has the id of its topic only in the record of commands.
        let is_unheld_and_gone = record.destination_topic_id.is_zero()
            && site.commands.is_some_and(|commands| {
                let id = commands.topic_id;
                commands.turn == record.turn && !id.is_zero() && site.has_lost(id)
            });

        if site.is_ended || is_outlived || is_unheld_and_gone || record.claim == Some(Claim::First)
        {
            return Self::New;
        }

        let was_copied =
            record.turn > 0 || !record.source_topic_id.is_zero() || site.has_partitions;
        if was_copied {
            Self::Stopped
        } else {
            Self::LeftToClients
        }
    }

    /// True if the mirror has the topic or has had it.
    pub fn has_turn(self) -> bool {
        !matches!(self, Self::New | Self::LeftToClients)
    }

    /// True while the mirror may write to the topic.
    pub fn is_unfinished(self) -> bool {
        matches!(self, Self::Adding | Self::Copying | Self::Stopping)
    }
}

/// The records of one site that still count.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Position {
    pub(super) phase: Phase,
    pub(super) turn: i32,
    pub(super) commands: Option<Commands>,
    pub(super) has_claim: bool,
    /// The ids of the topics between which the turn has copied.
    pub(super) copied_from: TopicId,
    pub(super) copied_into: TopicId,
    /// The turns that the history of the first partition has counted. Unlike `turn`, it includes
    /// turns without a pair.
    turn_in_history: i32,
}

/// What the records of one site say about its own cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Unassigned,
    Standby,
    Active,
}

impl Position {
    fn of_topic(site: &Site, other: Log) -> Self {
        let Some(record) = &site.record else {
            return Self::without_turn(site);
        };

        let phase = Phase::of(site, record, other);
        let has_claim = record.claim.is_some();
        if !phase.has_turn() {
            return Self {
                phase,
                has_claim,
                ..Self::without_turn(site)
            };
        }

        Self {
            phase,
            turn: record.turn,
            commands: site
                .commands
                .filter(|commands| commands.turn == record.turn),
            has_claim,
            copied_from: record.source_topic_id,
            copied_into: record.destination_topic_id,
            turn_in_history: site.turn_in_history,
        }
    }

    /// A command also names topics that no mirror has copied into this cluster. Its record counts
    /// as long as that topic exists.
    fn without_turn(site: &Site) -> Self {
        let counts =
            |commands: &Commands| commands.own.is_some() && !site.has_lost(commands.topic_id);
        Self {
            commands: site.commands.filter(counts),
            ..Self::default()
        }
    }

    /// New topics have no record of a topic. Their record of commands without an own command stands
    /// for a copy.
    fn of_new_topics(commands: Option<Commands>) -> Self {
        let is_standby = commands.is_some_and(|commands| commands.own.is_none());
        Self {
            phase: if is_standby {
                Phase::Copying
            } else {
                Phase::New
            },
            turn: commands.map_or(0, |commands| commands.turn),
            commands,
            ..Self::default()
        }
    }

    /// The command by which clients use this cluster.
    pub(super) fn own(&self) -> Option<Promotion> {
        match self.phase {
            Phase::Copying => None,
            _ => self.commands?.own,
        }
    }

    pub(super) fn seen_ms(&self) -> Option<i64> {
        self.commands?.seen_ms
    }

    fn role(&self) -> Role {
        if self.phase == Phase::Copying {
            Role::Standby
        } else if self.phase.has_turn() || self.own().is_some() {
            Role::Active
        } else {
            Role::Unassigned
        }
    }

    /// Drops this site's command for a topic that no mirror has had, if the other site has accepted
    /// it and has given a command for all topics. That command is the later one, so it decides.
    /// `other` is the position of the other site about all topics.
    fn drop_command_if_overridden(&mut self, other: &Self) {
        if self.phase.has_turn() || other.own().is_none() {
            return;
        }

        if let (Some(own), Some(accepted_ms)) = (self.own(), other.seen_ms())
            && own.time_ms <= accepted_ms
        {
            self.commands = None;
        }
    }

    /// True if this site has sent the clients to its cluster, and the `other` site has no record of
    /// the topic, although it must have had one.
    pub(super) fn has_outlived(&self, other: &Self, its_state_topic: StateTopic) -> bool {
        if self.phase != Phase::Stopped || other.role() != Role::Unassigned {
            return false;
        }

        match its_state_topic {
            StateTopic::Replaced => true,
            // The other site can have lost its records before this turn, and this site knew that.
            StateTopic::Same => false,
            // The number of a turn alone can come from an earlier topic of this name.
            StateTopic::Unknown => {
                self.turn > 1 && (self.seen_ms().is_some() || self.turn_in_history > 1)
            }
        }
    }

    fn is_released(&self) -> bool {
        self.own().is_some() && self.commands.is_some_and(|commands| commands.is_released)
    }

    /// True if this site had accepted the last command of the `other` site before its own last
    /// command.
    fn knew(&self, other: &Self) -> bool {
        if self.is_released() {
            return false;
        }
        let Some(last) = other.own() else {
            return self.order_of_turns(other).is_gt();
        };
        match self.seen_ms() {
            Some(seen_ms) => seen_ms == last.time_ms,
            None => last.later_turn.is_some_and(|turn| self.turn >= turn),
        }
    }

    /// `Greater` if this turn is the later one. A turn without a number is older than the pair, or
    /// was started without it.
    fn order_of_turns(&self, other: &Self) -> Ordering {
        if !self.phase.has_turn() || !other.phase.has_turn() {
            return self.phase.has_turn().cmp(&other.phase.has_turn());
        }
        let by_number = self.turn.cmp(&other.turn);
        if self.turn > 0 && other.turn > 0 {
            return by_number;
        }

        // A way back that has recreated the topic counts the turns of its history anew. Only the
        // later mirror has read the copy of the other.
        let has_read = |reader: &Self, writer: &Self| {
            !reader.copied_from.is_zero() && reader.copied_from == writer.copied_into
        };
        let by_history = match (has_read(self, other), has_read(other, self)) {
            (true, true) => self.turn_in_history.cmp(&other.turn_in_history),
            (we_have, they_have) => we_have.cmp(&they_have),
        };

        // If the numbers and the history contradict each other, neither turn counts as later.
        if by_history == by_number.reverse() {
            return Ordering::Equal;
        }
        by_number.then(by_history)
    }
}

/// The positions of both sites.
#[derive(Clone, Copy, Debug)]
pub(super) struct Positions {
    pub(super) link: Link,
    /// At the destination.
    pub(super) ours: Position,
    /// At the source.
    pub(super) theirs: Position,
}

impl Positions {
    pub(super) fn of_topic(link: Link, facts: &TopicFacts) -> Self {
        let mut theirs = Position::of_topic(&facts.source, facts.destination.log);

        // A deleted pair has left a stopped topic for this way back. A pair that runs again after
        // its deletion has lost its turns.
        if let Some(topic_id) = facts.source.stopped_before_deletion
            && facts.source.record.is_none()
            && link != Link::Mutual
        {
            theirs.phase = Phase::Stopped;
            theirs.copied_into = topic_id;
        }

        Self::new(
            link,
            Position::of_topic(&facts.destination, facts.source.log),
            theirs,
        )
    }

    pub(super) fn of_new_topics(snapshot: &Snapshot) -> Self {
        Self::new(
            snapshot.link,
            Position::of_new_topics(snapshot.destination_commands),
            Position::of_new_topics(snapshot.source_commands),
        )
    }

    fn new(link: Link, ours: Position, theirs: Position) -> Self {
        let theirs = match link {
            // Nothing is known about the other site. The planner begins no turn then, and gives no
            // `Standby`.
            Link::Unreadable => Position::default(),
            // Its turns are with another cluster, such as this one before it was built anew. Its
            // command still says where clients are.
            Link::OtherCluster => Position {
                commands: theirs.own().and(theirs.commands),
                ..Position::default()
            },
            Link::NeverRan | Link::OneSided | Link::Mutual => theirs,
        };
        Self { link, ours, theirs }
    }

    /// Drops a command for a topic that no mirror has had, if the other site has accepted it before
    /// its own command for all topics. That site has no record of its command for this name,
    /// because it did not have the topic.
    pub(super) fn overridden_by(mut self, all_topics: &Self) -> Self {
        self.ours.drop_command_if_overridden(&all_topics.theirs);
        self.theirs.drop_command_if_overridden(&all_topics.ours);
        self
    }

    /// The cluster of the last command. Without the records of the pair, it is the last command
    /// that this site knows.
    pub(super) fn direction(&self) -> Direction {
        let Self { ours, theirs, .. } = self;

        match (ours.role(), theirs.role()) {
            // One of the records is old. The site with the later turn is the standby.
            (Role::Standby, Role::Standby) => later_side(ours.turn.cmp(&theirs.turn)).reversed(),
            (Role::Standby, _) => Direction::Source,
            (_, Role::Standby) => Direction::Destination,
            (Role::Active, Role::Active) => self.between_two_commands(),
            _ if ours.is_released() || theirs.is_released() => Direction::Conflict,
            (Role::Active, Role::Unassigned) => Direction::Destination,
            (Role::Unassigned, Role::Active) => Direction::Source,
            (Role::Unassigned, Role::Unassigned) => Direction::Open,
        }
    }

    fn between_two_commands(&self) -> Direction {
        let Self { ours, theirs, .. } = self;
        let has_commands = ours.own().is_some() || theirs.own().is_some();
        if !has_commands || self.link == Link::OneSided {
            return later_side(ours.order_of_turns(theirs));
        }

        match ours.knew(theirs).cmp(&theirs.knew(ours)) {
            Ordering::Equal => Direction::Conflict,
            order => later_side(order),
        }
    }

    /// The record of this site after a command that sends clients to the destination.
    pub(super) fn after_command(&self, cause: PromotionCause, now_ms: i64) -> Commands {
        let Self { ours, theirs, .. } = self;
        let direction = self.direction();

        // In a conflict each site has read the command of the other. To accept it here would choose
        // a side without a dry run.
        let seen_ms = match direction {
            Direction::Conflict => ours.seen_ms(),
            _ => ours.seen_ms().max(theirs.own().map(|last| last.time_ms)),
        };

        // Only a higher turn tells version 0.3.0 that this command is later than its stop.
        let outbids_stop = direction == Direction::Source
            && self.link.counts_turns()
            && theirs.role() == Role::Active
            && theirs.own().is_none()
            && theirs.turn >= ours.turn;
        let turn = if outbids_stop {
            theirs.turn.saturating_add(1)
        } else {
            ours.turn
        };

        // The other site cannot begin a later turn before it has read the end of this turn.
        let ends_turn = outbids_stop || (ours.phase == Phase::Copying && turn > 0);
        let earlier_ms = ours.commands.and_then(|old| old.own).map(|old| old.time_ms);
        let promotion = Promotion {
            time_ms: earlier_ms.map_or(now_ms, |earlier| now_ms.max(earlier.saturating_add(1))),
            cause,
            later_turn: ends_turn.then(|| turn.saturating_add(1)),
        };

        let topic_id = if ours.copied_into.is_zero() {
            ours.commands.unwrap_or_default().topic_id
        } else {
            ours.copied_into
        };
        Commands {
            turn,
            topic_id,
            own: Some(promotion),
            seen_ms,
            was_held: false,
            is_released: cause == PromotionCause::Release || ours.is_released(),
            stored_generation: self.generation().saturating_add(1),
        }
    }

    /// The record of this site as the standby in this `turn`.
    pub(super) fn as_standby(&self, turn: i32) -> Commands {
        Commands {
            turn,
            seen_ms: self.theirs.own().map(|last| last.time_ms),
            stored_generation: self.generation(),
            ..Commands::default()
        }
    }

    /// The generation of [`Self::direction`]; 0 before the first command.
    pub(super) fn generation(&self) -> i64 {
        highest_generation([self.ours.commands, self.theirs.commands])
    }

    /// True if the pair has a command that the record of this site does not have.
    pub(super) fn has_unaccepted_command(&self) -> bool {
        let last = self.theirs.own();
        last.is_some_and(|last| self.ours.seen_ms() != Some(last.time_ms))
    }
}

/// The side of the later command. `Greater` stands for the destination.
fn later_side(order: Ordering) -> Direction {
    match order {
        Ordering::Greater => Direction::Destination,
        Ordering::Less => Direction::Source,
        Ordering::Equal => Direction::Open,
    }
}

/// The record of the destination after a command for this topic.
pub fn topic_after_command(
    link: Link,
    facts: &TopicFacts,
    cause: PromotionCause,
    now_ms: i64,
) -> Commands {
    let positions = Positions::of_topic(link, facts);

    // A failover must not get a permit for the stray records that the standby has received since a
    // switch.
    let is_writable_without_failover = positions.direction() == Direction::Destination
        && positions
            .ours
            .own()
            .is_some_and(|own| own.cause != PromotionCause::Failover);
    let cause = match cause {
        PromotionCause::Failover if is_writable_without_failover => {
            PromotionCause::NeedlessFailover
        }
        cause => cause,
    };

    let commands = positions.after_command(cause, now_ms);
    Commands {
        topic_id: facts.destination.log.id().unwrap_or(commands.topic_id),
        ..commands
    }
}

/// The record of the destination about new topics, after a command for all topics.
pub fn new_topics_after_command(
    snapshot: &Snapshot,
    cause: PromotionCause,
    now_ms: i64,
) -> Commands {
    let mut commands = Positions::of_new_topics(snapshot).after_command(cause, now_ms);

    // The numbers in this record count no turns of a mirror, so they prove nothing about a stop.
    if let Some(own) = &mut commands.own {
        own.later_turn = None;
    }
    commands
}
