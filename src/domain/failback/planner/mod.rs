//! Decides for each topic of a pair which cluster is active, what the mirror does next, and why.
//! The daemon and the command-line tools all call [`plan`], a pure function, so they cannot
//! disagree.
//!
//! The plan is made for one of the two mirrors. "This site" and `ours` are its destination, "the
//! other site" and `theirs` its source, and `pair` in a name can also mean the reverse mirror.
//! `failback/mod.rs` explains how the sites store and accept commands.
//!
//! # Why the actions are safe
//!
//! **Starting to mirror a topic.** The mirror first stores a claim. It then reads the other site's
//! state topic to the end, and plans again. If both mirrors claim a topic concurrently, at least
//! one sees the other's claim, so they never both mirror it. A command on the destination withdraws
//! the claim.
//!
//! **Fencing, truncating or deleting a topic** requires a [`Standby`], which only this file can
//! create. A mirror without a pair gets one from `Standby::without_pair`. In a pair, it proves
//! these facts:
//!
//! - The mirror is replicating the topic. Any command that moves clients to the destination stops
//!   the topic in the same append to the state topic, and the code that fences or removes checks
//!   the topic's state record last. So no such command has completed since the turn began.
//! - The turn began because of a command that is known to be the later one, or because an operator
//!   chose the active cluster.
//! - The other site's state topic has been read, and nobody has made the copy writable manually.
//!
//! A `Standby` is only as good as these state records. So a truncation or a deletion must also pass
//! the checks of the [gate](crate::gate), which keep the data even if the direction is wrong.
//!
//! **The content of logs** determines the direction only for a topic that has none yet: a new topic
//! with records is mirrored to the cluster that does not have them. Such a copy gets no `Standby`
//! unless the stored commands give the same direction.

mod outcome;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use self::outcome::{Act, NoStandby, Plan, TopicPlan, Update, WaitCause};
use super::direction::{MirrorPhase, Position, Positions};
use super::snapshot::Site;
use super::snapshot::{Direction, HeldConfigs, Link, Log, Snapshot, StateTopic, TopicFacts};
use crate::side::{BySide, Side};
use crate::state_topic::commands::{Commands, PromotionCause, Scope};
use crate::state_topic::values::TopicValue;
use crate::types::TopicId;

/// Proof that no client is supposed to use a topic on the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standby(());

impl Standby {
    /// A mirror without a pair has a fixed direction. By configuring it, the operator declares that
    /// the destination is the standby.
    pub const fn without_pair() -> Self {
        Self(())
    }
}

/// A topic, with the direction that its own state records give it (`recorded`).
struct Topic<'s> {
    facts: &'s TopicFacts,
    positions: Positions,
    recorded: Direction,
    lost_records_at: Option<Side>,
}

/// The facts about the whole pair that a single topic needs.
struct Pair<'s> {
    snapshot: &'s Snapshot,
    new_topics: Positions,
    new_direction: Direction,
    is_source_active: bool,
    /// Clients use a topic at the destination, or may do so.
    is_destination_active: bool,
    /// The destination's state topic has lost state records, which may have included a command for
    /// all topics.
    may_have_lost_command: bool,
    /// The other site has made the source active for all topics without storing a command, as a
    /// mirror without a pair does. Such a site never confirms that it has accepted one of ours.
    has_unrecorded_command: bool,
}

/// Returns the direction and the next action of each topic in the snapshot, and whether it may be
/// fenced or repaired.
pub fn plan(snapshot: &Snapshot) -> Plan {
    let new_topics = Positions::of_new_topics(snapshot);
    let all_topics: Vec<Topic<'_>> = snapshot
        .topics
        .values()
        .map(|facts| Topic::new(facts, &new_topics, snapshot))
        .collect();

    // Topics that are no longer mirrored do not count for the pair as a whole, except those that
    // `truemirror finish` has ended. They were part of a migration, so they still show where the
    // applications are.
    let topics: Vec<&Topic<'_>> = all_topics
        .iter()
        .filter(|topic| topic.facts.finished_on.is_some() || !topic.is_unmirrored())
        .collect();

    // A recreated topic is not mirrored until its old copy is replaced, but it has applications.
    // Without it, all of them could seem to have moved, and new topics would be fenced on their
    // cluster.
    let recreated = all_topics.iter().filter(|topic| topic.awaits_replacement());
    let with_applications: Vec<&Topic<'_>> = topics.iter().copied().chain(recreated).collect();

    // A site can lose its state topic before the other site has seen its failover. The only trace
    // of that command is then a topic that has records on both clusters, but no direction.
    let has_undecided_topic = topics.iter().any(|topic| topic.may_be_undecided());
    let has_lost_records = |side: Side| {
        (has_undecided_topic && snapshot.state_topics[side] == StateTopic::Replaced)
            || topics
                .iter()
                .any(|topic| topic.lost_records_at == Some(side))
    };

    let pair = Pair {
        snapshot,
        new_topics,
        new_direction: direction_of_new_topics(snapshot, &new_topics, &with_applications),
        is_source_active: topics
            .iter()
            .any(|topic| topic.in_use() == Direction::Source),
        is_destination_active: topics
            .iter()
            .any(|topic| topic.may_be_used_at_destination()),
        may_have_lost_command: has_lost_records(Side::Destination),
        has_unrecorded_command: topics
            .iter()
            .any(|topic| topic.direction_from_unrecorded_command() == Direction::Source),
    };

    let mut plan = Plan {
        link: snapshot.link,
        new_topics: pair.new_direction,
        topics: BTreeMap::new(),
        unmirrored: BTreeMap::new(),
        unmirrored_in_use: BTreeMap::new(),
        standby: pair.standby(),
        has_lost_records: Side::BOTH.into_iter().any(has_lost_records),
        updates: Vec::from_iter(pair.update(&topics)),
    };
    for (name, topic) in snapshot.topics.keys().zip(&all_topics) {
        if topic.is_unmirrored() {
            plan.unmirrored.insert(Arc::clone(name), topic.recorded);
            let active = topic.facts.finished_on.or_else(|| topic.in_use().side());
            plan.unmirrored_in_use
                .extend(active.map(|side| (Arc::clone(name), side)));
            continue;
        }
        plan.topics.insert(Arc::clone(name), topic.plan(&pair));
        plan.updates.extend(topic.update(name));
    }
    plan
}

/// The direction that all of these share, ignoring `Open`. `Open` if they differ.
fn common_direction(directions: impl Iterator<Item = Direction>) -> Direction {
    let mut known = directions.filter(|direction| *direction != Direction::Open);
    let Some(first) = known.next() else {
        return Direction::Open;
    };
    if known.all(|direction| direction == first) {
        first
    } else {
        Direction::Open
    }
}

/// The active cluster for new topics: the one where all topics are active. If both clusters have
/// active topics, the last command for all topics decides, and the first start of a pair counts as
/// such a command.
fn direction_of_new_topics(
    snapshot: &Snapshot,
    positions: &Positions,
    topics: &[&Topic<'_>],
) -> Direction {
    let recorded = positions.direction();
    let of_all_topics = common_direction(topics.iter().map(|topic| topic.in_use()));

    // A conflict over individual topics says nothing about the others.
    let has_conflict = topics
        .iter()
        .any(|topic| topic.recorded == Direction::Conflict);
    if of_all_topics == Direction::Conflict || (has_conflict && recorded == Direction::Conflict) {
        return Direction::Conflict;
    }

    // A new topic on the recorded cluster has applications before any mirror has started on it.
    // Otherwise the answer would depend on whether the last other topic left that cluster just
    // before or just after that start. But a failover leaves such a topic without applications.
    let has_staying_topic = topics.iter().any(|topic| topic.is_new_on(recorded))
        && !topics.iter().any(|topic| topic.has_failed_over());

    // The applications have moved, either with one command or topic by topic.
    let has_moved_topic = topics.iter().any(|topic| topic.was_moved());
    if of_all_topics != Direction::Open && has_moved_topic && !has_staying_topic {
        return of_all_topics;
    }

    // A stop of all topics without a stored command leaves only a flag in each topic's state record.
    // If such topics still have the direction that it gave them, no later command for all topics has
    // run, because that would have reversed them.
    let of_unrecorded_command = common_direction(
        topics
            .iter()
            .map(|topic| topic.direction_from_unrecorded_command()),
    );
    if of_unrecorded_command != Direction::Open {
        return of_unrecorded_command;
    }

    if recorded != Direction::Open {
        return recorded;
    }

    match snapshot.link {
        // The other site mirrors from a different cluster, so this mirror works as if it had no
        // pair.
        Link::OtherCluster => Direction::Source,
        _ => first_start(snapshot, topics),
    }
}

/// The cluster that clients used when the pair began.
fn first_start(snapshot: &Snapshot, topics: &[&Topic<'_>]) -> Direction {
    let first_turns = || topics.iter().filter(|topic| !topic.was_moved());
    let is_copied_from = |side| first_turns().any(|topic| topic.in_use() == side);

    // The configuration file may name the first active cluster. It may have been written after
    // mirroring began, so it counts only if no topic is already mirrored the other way.
    let named = snapshot.first_active;
    if named != Direction::Open && !is_copied_from(named.reversed()) {
        return named;
    }

    // With one configuration file per site, neither names the active cluster. If only one cluster
    // has non-empty topics that are not copies, clients use that one.
    let mut is_source_written = false;
    let mut is_destination_written = false;
    for topic in first_turns().filter(|topic| topic.facts.is_selected) {
        let Some(is_written) = topic.are_logs_written() else {
            return Direction::Open;
        };
        is_source_written |= is_written.source && topic.recorded != Direction::Destination;
        is_destination_written |= is_written.destination && topic.recorded != Direction::Source;
    }

    match (is_source_written, is_destination_written) {
        (true, false) => Direction::Source,
        (false, true) => Direction::Destination,
        _ => Direction::Open,
    }
}

impl Pair<'_> {
    /// The proof that the destination is the standby of the whole pair: the other site's state
    /// topic is readable, this site's has lost no records, new topics belong to the source, and no
    /// client may be using any topic on the destination.
    fn standby(&self) -> Option<Standby> {
        let is_standby = self.snapshot.link != Link::Unreadable
            && self.new_direction == Direction::Source
            && !self.is_destination_active
            && !self.may_have_lost_command;
        is_standby.then_some(Standby(()))
    }

    /// Returns the update that stores this site as the standby for new topics, if it is the standby
    /// and has not stored that yet.
    fn update(&self, topics: &[&Topic<'_>]) -> Option<Update> {
        let positions = &self.new_topics;
        if self.snapshot.link == Link::Unreadable || self.new_direction != Direction::Source {
            return None;
        }

        // A topic that was created after the destination's topics were listed looks deleted, so it
        // does not count as in use there. It can then look as if all topics had moved to the
        // source. So store nothing while the reverse mirror still replicates a topic that appears
        // to be absent.
        let is_unlisted_original = |topic: &&Topic<'_>| {
            topic.is_their_turn_or_claim() && topic.facts.destination.log == Log::Absent
        };
        if positions.direction() == Direction::Destination
            && topics.iter().any(is_unlisted_original)
        {
            return None;
        }

        // This site's command for all topics is stored before the stops of the individual topics.
        // Until the other site has accepted it, the topics may still show their old direction,
        // which must not overwrite the command.
        let has_unaccepted_own = positions.ours.own().is_some_and(|own| {
            positions.direction() == Direction::Destination
                && positions.theirs.seen_ms() != Some(own.time_ms)
        });
        if has_unaccepted_own && !self.has_unrecorded_command {
            return None;
        }

        let is_recorded = positions.ours.phase == MirrorPhase::Copying
            && positions.direction() == Direction::Source;
        if is_recorded && !positions.has_unaccepted_command() {
            return None;
        }

        let last_turn = positions.ours.turn.max(positions.theirs.turn);
        Some(Update {
            scope: Scope::NewTopics,
            old: self.snapshot.destination_commands,
            new: positions.as_standby(last_turn.saturating_add(1)),
        })
    }
}

impl<'s> Topic<'s> {
    fn new(facts: &'s TopicFacts, new_topics: &Positions, snapshot: &Snapshot) -> Self {
        let positions = Positions::of_topic(new_topics.link, facts).overridden_by(new_topics);
        let is_released = positions.ours.phase == MirrorPhase::Copying
            && facts.held_configs == HeldConfigs::Removed;

        // If a site has lost state records, they may have included a later command. The remaining
        // ones then prove nothing, and the topic counts as a conflict.
        let lost_records_at = site_with_lost_records(facts, &positions, snapshot)
            .filter(|_| facts.finished_on.is_none());
        let recorded = match facts.finished_on {
            Some(Side::Source) => Direction::Source,
            Some(Side::Destination) => Direction::Destination,
            None if is_released || lost_records_at.is_some() => Direction::Conflict,
            None => positions.direction(),
        };
        Self {
            facts,
            positions,
            recorded,
            lost_records_at,
        }
    }

    /// True if the pair no longer mirrors the topic. The other site's state record saying so may be
    /// outdated, so it counts only while this mirror is not in a turn.
    fn is_unmirrored(&self) -> bool {
        let Positions { ours, theirs, .. } = self.positions;
        let facts = self.facts;
        let is_left_by_pair =
            facts.source.is_unmirrored || (facts.is_deselected && !theirs.phase.is_unfinished());

        facts.finished_on.is_some()
            || facts.destination.is_unmirrored
            || (is_left_by_pair && !ours.phase.is_unfinished())
    }

    /// True if the topic is no longer mirrored only because it was deleted and recreated on its
    /// active cluster.
    fn awaits_replacement(&self) -> bool {
        let facts = self.facts;
        let (active, original_id) = match self.recorded {
            Direction::Source => (&facts.source, self.positions.ours.copied_from),
            Direction::Destination => (&facts.destination, self.positions.theirs.copied_from),
            Direction::Conflict | Direction::Open => return false,
        };

        let is_recreated = active.log.id().is_some() && active.has_lost(original_id);
        is_recreated && self.is_unmirrored() && !facts.is_deselected && facts.finished_on.is_none()
    }

    /// Returns where clients use the topic: the recorded direction, or `Open` if the topic was
    /// deleted on the active cluster. A deleted topic has no clients.
    fn in_use(&self) -> Direction {
        match self.recorded {
            Direction::Source if self.facts.source.log == Log::Absent => Direction::Open,
            Direction::Destination if self.facts.destination.log == Log::Absent => Direction::Open,
            direction => direction,
        }
    }

    /// True if clients may be using the topic on the destination. A topic without a direction
    /// counts if it has records there, because an active cluster that loses its state topic is left
    /// with such topics. An empty one does not count: it may just be a typo combined with
    /// `auto.create.topics.enable`.
    fn may_be_used_at_destination(&self) -> bool {
        if self.recorded != Direction::Open {
            return matches!(self.in_use(), Direction::Destination | Direction::Conflict);
        }

        let destination = self.facts.destination.log;
        let is_only_there = destination.id().is_some() && self.facts.source.log == Log::Absent;
        self.facts.is_selected && destination.is_written().unwrap_or(is_only_there)
    }

    /// Returns the direction that this topic got from a stop of all topics with no stored command.
    /// Returns `Open` if there was no such stop, or a later command has reversed it.
    fn direction_from_unrecorded_command(&self) -> Direction {
        let (site, position) = match self.in_use() {
            Direction::Source => (&self.facts.source, &self.positions.theirs),
            Direction::Destination => (&self.facts.destination, &self.positions.ours),
            Direction::Conflict | Direction::Open => return Direction::Open,
        };

        let was_for_all = site
            .record
            .as_ref()
            .is_some_and(|record| record.stopped_with_all);
        let lacks_command = position.phase.has_turn() && position.own().is_none();
        if was_for_all && lacks_command {
            self.recorded
        } else {
            Direction::Open
        }
    }

    /// True if a command has covered this topic, or an operator chose its direction with
    /// `truemirror start`.
    fn was_moved(&self) -> bool {
        let Positions { ours, theirs, .. } = self.positions;
        let has_command = |position: Position| {
            position.own().is_some()
                || (position.phase.has_turn() && position.phase != MirrorPhase::Copying)
        };
        has_command(ours) || has_command(theirs) || self.facts.is_chosen
    }

    /// True if a failover has made the topic active where it is now.
    fn has_failed_over(&self) -> bool {
        let Positions { ours, theirs, .. } = self.positions;
        let command = match self.recorded {
            Direction::Source => theirs.own(),
            Direction::Destination => ours.own(),
            Direction::Conflict | Direction::Open => None,
        };
        command.is_some_and(|command| command.cause == PromotionCause::Failover)
    }

    /// True if the topic has no direction, and may have records on both clusters.
    fn may_be_undecided(&self) -> bool {
        let logs = [self.facts.source.log, self.facts.destination.log];
        self.recorded == Direction::Open
            && self.facts.is_selected
            && logs.into_iter().all(may_be_written)
    }

    /// True if the topic has no direction yet, exists only on the `active` cluster, and may have
    /// records there.
    fn is_new_on(&self, active: Direction) -> bool {
        let logs = BySide {
            source: self.facts.source.log,
            destination: self.facts.destination.log,
        };
        let is_used_only_on =
            |side: Side| may_be_written(logs[side]) && logs[side.other()] == Log::Absent;

        self.recorded == Direction::Open
            && self.facts.is_selected
            && active.side().is_some_and(is_used_only_on)
    }

    /// Whether the topic ever had a record at the source, and at the destination.
    fn are_logs_written(&self) -> Option<BySide<bool>> {
        Some(BySide {
            source: self.facts.source.log.is_written()?,
            destination: self.facts.destination.log.is_written()?,
        })
    }

    /// True if the reverse mirror is replicating the topic, or has claimed it.
    fn is_their_turn_or_claim(&self) -> bool {
        let theirs = self.positions.theirs;
        theirs.phase.is_unfinished() || theirs.has_claim
    }

    /// True if our view of the other site still shows a turn that ended before this mirror's turn.
    fn has_old_view(&self) -> bool {
        let theirs = self.positions.theirs;
        theirs.phase.is_unfinished() && (1..self.positions.ours.turn).contains(&theirs.turn)
    }

    fn plan(&self, pair: &Pair<'_>) -> TopicPlan {
        let Positions { ours, theirs, .. } = self.positions;
        let act = self.act(pair);
        let direction = match act {
            Act::Wait(WaitCause::Conflict) => Direction::Conflict,
            _ => self.recorded,
        };

        let standby = self.standby(pair);
        let repair = match standby {
            // An operator has approved this repair after seeing the records that it removes, so it
            // needs no command.
            Err(NoStandby::NoCommand) if self.facts.has_permit => Ok(Standby(())),
            permission => permission,
        };

        // This topic may have its direction only from the default for new topics. While both
        // clusters have clients, that default can be wrong for it, and a new fence would then lock
        // its application out. An existing fence stays permitted.
        let record = self.facts.destination.record.as_ref();
        let is_by_default = !self.was_moved() && !record.is_some_and(TopicValue::denies_writes);
        let fence = match standby {
            Ok(_) if pair.is_destination_active && is_by_default => Err(NoStandby::NoCommand),
            permission => permission,
        };

        TopicPlan {
            direction,
            act,
            phase: ours.phase,
            phase_of_pair: self.positions.theirs.phase,
            fence,
            repair,
            follows_failover: self.follows_failover(act),
            lost_records_at: self.lost_records_at,
            next_turn: self.next_turn(),
            needs_logs: self.needs_logs(pair),
            source_command: theirs.own().or_else(|| pair.new_topics.theirs.own()),
            destination_command: ours.own().or_else(|| pair.new_topics.ours.own()),
        }
    }

    /// True if a failover has made the topic writable at the source, and the mirror copies it back
    /// for that reason. That implies approval to remove the records that only the destination has.
    /// A turn begun by `truemirror start` does not count: it shows its own preview and stores its
    /// own approval.
    fn follows_failover(&self, act: Act) -> bool {
        let Positions { link, ours, theirs } = self.positions;
        let is_copied =
            act == Act::Claim || (act == Act::Copy && ours.phase == MirrorPhase::Copying);
        if !is_copied || self.facts.is_chosen || theirs.phase != MirrorPhase::Stopped {
            return false;
        }

        // The destination topic must be the one that the failover moved away from, not a later one
        // of the same name. If both mirrors name each other, this was checked before the claim.
        let is_topic_that_was_left = link == Link::Mutual
            || theirs.copied_from.is_zero()
            || is_known_topic(
                self.facts.destination.log,
                &[theirs.copied_from],
                &self.facts.source,
            );

        let was_failover = match theirs.own() {
            Some(command) => command.cause == PromotionCause::Failover,
            // A mirror without a pair stores no command, so its stop counts as a failover unless it
            // is known to be a switch. A deleted mirror leaves no state record that says why it
            // stopped a topic, so its stop does not count.
            None => self.facts.source.record.is_some() && !self.facts.source.was_switched,
        };
        is_topic_that_was_left && was_failover
    }

    /// True if the plan can depend on whether the topic has records on each cluster. That is so
    /// until a mirror has replicated the topic, or until the first start of the pair is stored.
    fn needs_logs(&self, pair: &Pair<'_>) -> bool {
        let Positions { link, ours, theirs } = self.positions;
        let is_new = |phase: MirrorPhase| !phase.has_turn() || phase == MirrorPhase::Adding;
        let is_first_start = pair.new_topics.direction() == Direction::Open && !self.was_moved();

        link != Link::Unreadable && (is_first_start || (is_new(ours.phase) && is_new(theirs.phase)))
    }

    /// Returns the permission to fence the topic or to remove records, or why there is none. Each
    /// check proves a fact from the module comment.
    fn standby(&self, pair: &Pair<'_>) -> Result<Standby, NoStandby> {
        if self.positions.ours.phase != MirrorPhase::Copying || self.recorded != Direction::Source {
            return Err(NoStandby::NotCopied);
        }
        if self.positions.link == Link::Unreadable
            || self.has_old_view()
            || self.facts.held_configs == HeldConfigs::Unknown
        {
            return Err(NoStandby::Unread);
        }

        let has_command = self.was_moved() || pair.new_direction == Direction::Source;
        if !has_command {
            return Err(NoStandby::NoCommand);
        }
        Ok(Standby(()))
    }

    /// Returns the commands that this site would store when it begins a new turn, if it may.
    fn next_turn(&self) -> Option<Commands> {
        let link = self.positions.link;
        if link == Link::Unreadable || self.is_their_turn_or_claim() {
            return None;
        }

        // The state records of an earlier topic of this name count too, so that turn numbers never
        // decrease.
        let records = [&self.facts.source.record, &self.facts.destination.record];
        let last_turn = records
            .into_iter()
            .flatten()
            .map(|record| record.turn)
            .max();
        let turn = if link.counts_turns() {
            last_turn.unwrap_or(0).saturating_add(1)
        } else {
            0
        };

        Some(Commands {
            topic_id: self.facts.destination.log.id().unwrap_or_default(),
            ..self.positions.as_standby(turn)
        })
    }

    /// Returns what the mirror does next with the topic. A running turn continues. A claim is made
    /// only if both state topics and both logs are known, and the reverse mirror has neither a turn
    /// nor a claim.
    fn act(&self, pair: &Pair<'_>) -> Act {
        let Positions { link, ours, .. } = self.positions;
        let destination = self.facts.destination.log;

        match ours.phase {
            MirrorPhase::Copying if self.facts.held_configs == HeldConfigs::Removed => {
                return Act::Release;
            }
            // Our view of the other site still shows the reverse mirror's earlier turn. Until its
            // end is visible, the topic would look mirrored in both directions at once, and the
            // offsets stored for that turn would be outdated.
            MirrorPhase::Copying if self.has_old_view() => return Act::Wait(WaitCause::OldView),
            MirrorPhase::Copying | MirrorPhase::Stopping => return Act::Copy,
            // A switch or failover found this topic new on the source, and mirrors it without a
            // claim before stopping it. That is safe only if the reverse mirror has never had the
            // topic, and clients have not written to the destination.
            MirrorPhase::Adding
                if !self.positions.theirs.phase.has_turn() && !self.is_their_turn_or_claim() =>
            {
                return self.copy_unless_written();
            }
            MirrorPhase::Adding
            | MirrorPhase::New
            | MirrorPhase::LeftToClients
            | MirrorPhase::Stopped => {}
        }

        if self.recorded == Direction::Conflict {
            return Act::Wait(WaitCause::Conflict);
        }
        if link == Link::Unreadable {
            return Act::Wait(WaitCause::PairUnread);
        }
        if self.is_their_turn_or_claim() {
            return Act::Wait(WaitCause::TheirTurn);
        }
        if self.facts.source.log == Log::Unknown || destination == Log::Unknown {
            return Act::Wait(WaitCause::LogUnread);
        }
        if self.facts.source.log == Log::Absent || !self.facts.is_selected {
            return Act::Wait(WaitCause::NotAtSource);
        }

        if link == Link::OtherCluster {
            return self.act_without_pair(pair);
        }
        // A mirror that has since been deleted had stopped this topic, so clients may be using it.
        let has_lost_turns = !ours.phase.has_turn()
            && self.facts.destination.stopped_before_deletion.is_some()
            && destination != Log::Absent;
        if has_lost_turns || ours.phase == MirrorPhase::Adding {
            return Act::Wait(WaitCause::NoActiveCluster);
        }

        if ours.phase.has_turn() || self.positions.theirs.phase.has_turn() {
            self.act_after_stop()
        } else {
            self.act_on_new_topic(pair)
        }
    }

    /// Returns the action if the other site mirrors from a different cluster. A topic is not
    /// mirrored if a command has made it active at this site. Nor is it if it has records on the
    /// destination, because this site may have lost the state record of such a command.
    fn act_without_pair(&self, pair: &Pair<'_>) -> Act {
        if self.positions.ours.phase == MirrorPhase::LeftToClients || self.has_unrelated_source() {
            Act::Wait(WaitCause::NoActiveCluster)
        } else if self.positions.ours.phase.has_turn() || self.recorded == Direction::Destination {
            Act::Wait(WaitCause::ActiveHere)
        } else if pair.new_direction == Direction::Source {
            self.copy_unless_written()
        } else {
            self.act_on_new_topic(pair)
        }
    }

    /// Returns the action for a topic that starts mirroring without a claim. If the destination has
    /// records, clients wrote them, so an operator must choose the active cluster.
    fn copy_unless_written(&self) -> Act {
        match self.facts.destination.log.is_written() {
            Some(false) => Act::Copy,
            Some(true) => Act::Wait(WaitCause::NoActiveCluster),
            None => Act::Wait(WaitCause::LogUnread),
        }
    }

    /// True if the source topic is not the one that this mirror stopped, and was not created by a
    /// failback.
    fn has_unrelated_source(&self) -> bool {
        let ours = self.positions.ours;
        ours.phase == MirrorPhase::Stopped
            && !self.positions.theirs.phase.has_turn()
            && self.facts.source.has_lost(ours.copied_from)
    }

    /// The action for a topic that at least one mirror has stopped, and that neither replicates
    /// now.
    fn act_after_stop(&self) -> Act {
        let Positions { link, ours, theirs } = self.positions;
        let destination = self.facts.destination.log;

        if self.has_unrelated_source() {
            return Act::Wait(WaitCause::NoActiveCluster);
        }
        // If the reverse mirror does not name this one, its turns are started manually. This mirror
        // then starts only its first turn automatically.
        if link != Link::Mutual && ours.phase.has_turn() {
            return Act::Wait(WaitCause::ActiveHere);
        }

        match self.recorded {
            Direction::Destination => Act::Wait(WaitCause::ActiveHere),
            Direction::Source if link != Link::Mutual => Act::Claim,
            // The topic was deleted on the destination, but a failover has since made its copy on
            // the source active. That undoes the deletion, so it is mirrored back.
            Direction::Source if destination == Log::Absent && self.facts.source.is_revived => {
                Act::Claim
            }
            _ if destination == Log::Absent => Act::Wait(WaitCause::Deleted),
            // Mirror only into the topic that the earlier turns used. A topic of the same name that
            // someone created to replace it was never a standby.
            Direction::Source
                if is_known_topic(
                    destination,
                    &[ours.copied_into, theirs.copied_from],
                    &self.facts.source,
                ) =>
            {
                Act::Claim
            }
            _ => Act::Wait(WaitCause::NoActiveCluster),
        }
    }

    /// The action for a topic that was never mirrored. Mirroring never starts automatically into a
    /// log that has records, because they are not a copy.
    fn act_on_new_topic(&self, pair: &Pair<'_>) -> Act {
        let is_only_at_source = self.facts.destination.log == Log::Absent;
        let direction = match (self.recorded, pair.new_direction) {
            (Direction::Open, default) | (_, default @ Direction::Conflict) => default,
            (recorded, _) => recorded,
        };

        if direction == Direction::Source && is_only_at_source {
            return Act::Claim;
        }
        let Some(is_written) = self.are_logs_written() else {
            return Act::Wait(WaitCause::LogUnread);
        };

        // While both clusters have clients, a new topic may belong to either. If only the source
        // has it and it has records, it is mirrored from there. A topic that exists on both has to
        // wait, because a single record may have been written by mistake.
        let is_in_use_at_source =
            is_written.source && self.recorded == Direction::Open && pair.is_source_active;

        match direction {
            Direction::Conflict if is_only_at_source => Act::Wait(WaitCause::OnlyAtStandby),
            Direction::Conflict => Act::Wait(WaitCause::Conflict),
            _ if is_written.source && is_written.destination => {
                Act::Wait(WaitCause::NoActiveCluster)
            }

            Direction::Source if !is_written.destination && !pair.may_have_lost_command => {
                Act::Claim
            }
            Direction::Source => Act::Wait(WaitCause::NoActiveCluster),

            // A switch of all topics to the destination also mirrors the topics that only the
            // source has. They would otherwise be left on the old cluster.
            Direction::Destination if is_only_at_source => {
                if is_in_use_at_source || pair.snapshot.is_switching_all {
                    Act::Claim
                } else {
                    Act::Wait(WaitCause::OnlyAtStandby)
                }
            }
            Direction::Destination if is_written.source => Act::Wait(WaitCause::NoActiveCluster),
            Direction::Destination => Act::Wait(WaitCause::ActiveHere),

            // The lost command may have moved the clients to this empty topic.
            Direction::Open
                if is_written.source && !is_only_at_source && pair.may_have_lost_command =>
            {
                Act::Wait(WaitCause::NoActiveCluster)
            }
            Direction::Open if is_written.source || is_only_at_source => Act::Claim,
            Direction::Open if pair.snapshot.is_switching_all && !is_written.destination => {
                Act::Claim
            }
            Direction::Open => Act::Wait(WaitCause::Empty),
        }
    }

    /// Returns the update to this site's stored commands for the topic that the other site's state
    /// records require, such as accepting its latest command.
    fn update(&self, name: &Arc<str>) -> Option<Update> {
        let positions = &self.positions;
        let ours = &positions.ours;

        let is_standby = ours.phase == MirrorPhase::Copying && self.recorded == Direction::Source;
        if !is_standby || !positions.has_unaccepted_command() {
            return None;
        }

        let old = ours.commands.unwrap_or_default();
        let new = Commands {
            topic_id: old.topic_id,
            was_held: old.was_held,
            ..positions.as_standby(ours.turn)
        };
        Some(Update {
            scope: Scope::Topic(Arc::clone(name)),
            old: self.facts.destination.commands,
            new,
        })
    }
}

/// True if the topic exists, and is not known to be empty.
fn may_be_written(log: Log) -> bool {
    log.id().is_some() && log.is_written() != Some(false)
}

/// Returns the site that has lost its state records of a topic, although its cluster still has that
/// topic.
fn site_with_lost_records(
    facts: &TopicFacts,
    positions: &Positions,
    snapshot: &Snapshot,
) -> Option<Side> {
    // State records can be missing only if the mirror has run as part of a pair.
    if !positions.link.counts_turns() {
        return None;
    }

    let sites = BySide {
        source: &facts.source,
        destination: &facts.destination,
    };
    let positions = BySide {
        source: &positions.theirs,
        destination: &positions.ours,
    };
    Side::BOTH.into_iter().find(|side| {
        let remaining = positions[side.other()];
        is_known_topic(
            sites[*side].log,
            &[remaining.copied_from],
            sites[side.other()],
        ) && remaining.detects_lost_records_of(positions[*side], snapshot.state_topics[*side])
    })
}

/// True if the existing topic `log` has one of the `known` IDs from the state records. If it has no
/// ID, or had none when the `other` site copied it, the matching name has to be enough.
fn is_known_topic(log: Log, known: &[TopicId], other: &Site) -> bool {
    let had_no_id = other.has_copied_without_id() && known.iter().all(|id| id.is_zero());
    log.id()
        .is_some_and(|id| had_no_id || id.is_zero() || known.contains(&id))
}
