//! Works out which cluster of a pair is active for a topic. It reads the state records of both
//! sites, and builds the state record for a new command. It ignores the content of logs, and leaves
//! the next action to `planner`. "This site" is the destination, and "the other site" the source.
//!
//! One command is later than another only if its site had accepted the other. If neither site had,
//! there is a conflict. A mirror without a pair stores no commands, and neither did version 0.3.0.
//! Such stops are ordered by turn number.

use std::cmp::Ordering;

use super::snapshot::StateTopic;
use super::snapshot::{Direction, Link, Log, Site, Snapshot, TopicFacts};
use crate::state_topic::commands::{Commands, Promotion, PromotionCause, highest_generation};
use crate::state_topic::state::DesiredState;
use crate::state_topic::values::{Addition, Claim, TopicValue};
use crate::topics::ending::has_ended;
use crate::types::TopicId;

/// How far the mirror into one cluster has progressed with a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MirrorPhase {
    /// The mirror has never replicated this topic, though it may have replicated an earlier topic
    /// of the same name.
    #[default]
    New,
    /// Version 0.3.0 made the topic active on this cluster without ever having mirrored it.
    LeftToClients,
    /// A switch or failover found a new topic on the source, and mirrors it before making it
    /// writable.
    Adding,
    /// The topic is mirrored or paused.
    Copying,
    Stopping,
    Stopped,
}

impl MirrorPhase {
    /// Returns the phase that the topic's state `record` at `site` shows. `other` is the topic on
    /// the other cluster.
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

        // If the topic was deleted and created again, the turns of the old topic must not decide
        // the direction of the new one.
        let are_listed = site.log != Log::Unknown && other != Log::Unknown;
        let is_outlived = are_listed && has_ended(record, Some(other.id()), site.log.id(), true);

        // The topic's state record gets the topic ID when truemirror applies its config overrides
        // to the copy. If the turn ended before that, only the command record has the ID that shows
        // whether the topic is gone.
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

    /// True if the mirror replicates the topic, or has done so before.
    pub fn has_turn(self) -> bool {
        !matches!(self, Self::New | Self::LeftToClients)
    }

    /// True while the mirror may write to the topic.
    pub fn is_unfinished(self) -> bool {
        matches!(self, Self::Adding | Self::Copying | Self::Stopping)
    }
}

/// The state records of one site that still apply to a topic.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Position {
    pub(super) phase: MirrorPhase,
    pub(super) turn: i32,
    pub(super) commands: Option<Commands>,
    /// The mirror into this cluster has announced that it is about to start a turn.
    pub(super) has_claim: bool,
    /// The IDs of the source and destination topics of the turn.
    pub(super) copied_from: TopicId,
    pub(super) copied_into: TopicId,
    /// The number of turns in the stored mirroring history of the topic's first partition. Unlike
    /// `turn`, it includes turns in which the mirror was not part of a pair.
    turn_in_history: i32,
}

/// What the state records of one site say about its own cluster.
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

        let phase = MirrorPhase::of(site, record, other);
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

    /// Returns the position of a topic that was never mirrored to this cluster. A command can cover
    /// such a topic too, and its command record applies as long as the topic exists.
    fn without_turn(site: &Site) -> Self {
        let counts =
            |commands: &Commands| commands.own.is_some() && !site.has_lost(commands.topic_id);
        Self {
            commands: site.commands.filter(counts),
            ..Self::default()
        }
    }

    /// Returns the position for topics that are created later. Each site keeps one command record
    /// for all of them. If that record exists but has no command from this site, the site is their
    /// standby.
    fn of_new_topics(commands: Option<Commands>) -> Self {
        let is_standby = commands.is_some_and(|commands| commands.own.is_none());
        Self {
            phase: if is_standby {
                MirrorPhase::Copying
            } else {
                MirrorPhase::New
            },
            turn: commands.map_or(0, |commands| commands.turn),
            commands,
            ..Self::default()
        }
    }

    /// The command that made this cluster active.
    pub(super) fn own(&self) -> Option<Promotion> {
        match self.phase {
            MirrorPhase::Copying => None,
            _ => self.commands?.own,
        }
    }

    /// The time of the other site's last command that this site has accepted.
    pub(super) fn seen_ms(&self) -> Option<i64> {
        self.commands?.seen_ms
    }

    fn role(&self) -> Role {
        if self.phase == MirrorPhase::Copying {
            Role::Standby
        } else if self.phase.has_turn() || self.own().is_some() {
            Role::Active
        } else {
            Role::Unassigned
        }
    }

    /// Drops this site's command for a topic that was never mirrored, if the other site accepted it
    /// and then ran a command for all topics. That command is later, so it wins. `other` is the
    /// other site's position for all topics.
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

    /// True if this site has made its cluster active, and the `other` site must have lost its state
    /// record of the topic. `its_state_topic` says whether that site's state topic was recreated.
    pub(super) fn detects_lost_records_of(
        &self,
        other: &Self,
        its_state_topic: StateTopic,
    ) -> bool {
        if self.phase != MirrorPhase::Stopped || other.role() != Role::Unassigned {
            return false;
        }

        match its_state_topic {
            StateTopic::Replaced => true,
            // The other site still has the state topic that this site knows. Any loss of state
            // records there happened before this turn, and this site knew of it.
            StateTopic::Same => false,
            // The other site must have had a state record if it has mirrored the topic before. The
            // turn number alone does not prove that: it may come from an earlier topic of this
            // name.
            StateTopic::Unknown => {
                self.turn > 1 && (self.seen_ms().is_some() || self.turn_in_history > 1)
            }
        }
    }

    /// True if an operator made the copy on this cluster writable manually, without truemirror.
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

    /// Returns `Greater` if this site's turn is later than the `other`'s. A turn has no number (0)
    /// if it predates the pair, or was started outside it.
    fn order_of_turns(&self, other: &Self) -> Ordering {
        if !self.phase.has_turn() || !other.phase.has_turn() {
            return self.phase.has_turn().cmp(&other.phase.has_turn());
        }
        let by_number = self.turn.cmp(&other.turn);
        if self.turn > 0 && other.turn > 0 {
            return by_number;
        }

        // Without numbers, the turn counts in the partition histories decide. But a failback that
        // recreated the topic restarts that count. In that case topic IDs decide: only the later
        // mirror has read the topic that the other one wrote.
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

        // The reverse mirror stopped the topic and was then deleted, so its state record is gone.
        // That still counts as a stop, from which this mirror fails back. It does not count if the
        // reverse mirror is running again as our pair: it has been set up from scratch, without its
        // earlier turns.
        if let Some(topic_id) = facts.source.stopped_before_deletion
            && facts.source.record.is_none()
            && link != Link::Mutual
        {
            theirs.phase = MirrorPhase::Stopped;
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
            // Nothing is known about the other site. The planner then starts no turn, and does not
            // permit blocking writes or removing records.
            Link::Unreadable => Position::default(),
            // The other site's turns involve a different cluster, such as this one before it was
            // rebuilt. Its command still shows where the clients are.
            Link::OtherCluster => Position {
                commands: theirs.own().and(theirs.commands),
                ..Position::default()
            },
            Link::NeverRan | Link::NotMutual | Link::Mutual => theirs,
        };
        Self { link, ours, theirs }
    }

    /// Drops a command for a topic that was never mirrored, if the other site accepted it before
    /// running its own command for all topics. That site did not have the topic, so its later
    /// command is only in `all_topics`, not under this topic's name.
    pub(super) fn overridden_by(mut self, all_topics: &Self) -> Self {
        self.ours.drop_command_if_overridden(&all_topics.theirs);
        self.theirs.drop_command_if_overridden(&all_topics.ours);
        self
    }

    /// Returns the cluster that the last command made active. If the other site's state records are
    /// unavailable, this is the last command that this site knows of.
    pub(super) fn direction(&self) -> Direction {
        let Self { ours, theirs, .. } = self;

        match (ours.role(), theirs.role()) {
            // Both sites appear to be mirroring, so one state record is outdated. The site with the
            // later turn is the standby.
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

    /// Returns the direction if both sites have made their cluster active: the later one wins.
    fn between_two_commands(&self) -> Direction {
        let Self { ours, theirs, .. } = self;
        let has_commands = ours.own().is_some() || theirs.own().is_some();
        if !has_commands || self.link == Link::NotMutual {
            return later_side(ours.order_of_turns(theirs));
        }

        match ours.knew(theirs).cmp(&theirs.knew(ours)) {
            Ordering::Equal => Direction::Conflict,
            order => later_side(order),
        }
    }

    /// Returns the command record of this site after a command that sends clients to the
    /// destination.
    pub(super) fn after_command(&self, cause: PromotionCause, now_ms: i64) -> Commands {
        let Self { ours, theirs, .. } = self;
        let direction = self.direction();

        // In a conflict, each site has read the other's command without accepting it. Accepting it
        // here would make the new command the later one. That would resolve the conflict without a
        // dry run that shows the operator what is lost.
        let seen_ms = match direction {
            Direction::Conflict => ours.seen_ms(),
            _ => ours.seen_ms().max(theirs.own().map(|last| last.time_ms)),
        };

        // The other site's stop has no command, so only turn numbers order it. This command needs a
        // higher turn to count as later than that stop.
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

        // The other site cannot begin a later turn before it has read the end of this turn. So if
        // this command ends the turn, any stop of a later turn is later than the command.
        // `later_turn` stores that.
        let ends_turn = outbids_stop || (ours.phase == MirrorPhase::Copying && turn > 0);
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

    /// The command record of this site when it is the standby in this `turn`.
    pub(super) fn as_standby(&self, turn: i32) -> Commands {
        Commands {
            turn,
            seen_ms: self.theirs.own().map(|last| last.time_ms),
            stored_generation: self.generation(),
            ..Commands::default()
        }
    }

    /// Returns the generation of [`Self::direction`], a number that grows with each command; 0
    /// before the first command.
    pub(super) fn generation(&self) -> i64 {
        highest_generation([self.ours.commands, self.theirs.commands])
    }

    /// True if the other site has a command that this site has not accepted yet.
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

/// Returns the destination's command record after a command for this topic.
pub fn topic_after_command(
    link: Link,
    facts: &TopicFacts,
    cause: PromotionCause,
    now_ms: i64,
) -> Commands {
    let positions = Positions::of_topic(link, facts);

    // A failover implies approval to remove the records that only the old cluster has. If the topic
    // is already active here because of a switch, those are stray records that the standby has
    // received since. A failover must not approve their removal, so it is stored as needless.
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

/// The destination's command record for future topics, after a command for all topics.
pub fn new_topics_after_command(
    snapshot: &Snapshot,
    cause: PromotionCause,
    now_ms: i64,
) -> Commands {
    let mut commands = Positions::of_new_topics(snapshot).after_command(cause, now_ms);

    // The `turn` of this command record does not count a mirror's turns, so it cannot show that a
    // stop is later than the command.
    if let Some(own) = &mut commands.own {
        own.later_turn = None;
    }
    commands
}
