//! Computes one site's answer to the question "which cluster should clients use?", which
//! `truemirror follow` uses to repoint a shared address. A site is one of two clusters that mirror
//! to each other, with its truemirror processes. This site's cluster is the `Destination`. The
//! answer is derived from the direction that `planner` has chosen, and nothing but the clients'
//! address may depend on it.
//!
//! The two sites share no lock, so an isolated site cannot know that its answer is outdated. Each
//! answer therefore has a *generation*, which grows with every switch or failover, and a
//! [follower](super::follower) keeps the answer with the highest one.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::direction::Positions;
use super::planner::{Act, Plan, TopicPlan, WaitCause};
use super::snapshot::{Direction, Link, Snapshot, TopicFacts};
use crate::side::{BySide, Side};

/// `C` identifies a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer<C> {
    pub state: State<C>,
    pub generation: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State<C> {
    /// The cluster is writable, and has no write fence (ACLs that deny producers).
    Active(C),
    /// A switch or failover is in progress. Once it is stored in the state topic, the answer has
    /// its generation minus one, so that the later `Active` answer ranks higher.
    Moving,
    /// Both clusters may be in use, and an operator must choose one.
    Conflict,
}

/// Why a site has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unknown {
    /// Since this process started, it has not read the other site's state topic, and no switch or
    /// failover has been run at this site.
    OtherSiteUnread,
    /// The topic is not mirrored, or mirroring has not begun.
    NoDirection,
    /// Some topics are active on each cluster.
    BothClusters,
    /// The last known state of the other site shows a switch. It may be outdated, so only that site
    /// can answer.
    SwitchAtOtherSite,
}

#[derive(Clone, Copy, Debug)]
pub struct SiteFacts<'f> {
    pub snapshot: &'f Snapshot,
    pub plan: &'f Plan,
    /// When the process started, in milliseconds since 1970.
    pub started_ms: i64,
    /// The topics of a switch to this site that has passed its readiness check, but has not yet
    /// stopped mirroring them.
    pub switching: &'f BTreeSet<Arc<str>>,
    /// The topics that may have a write fence that their state record does not show.
    pub fenced: BySide<&'f BTreeSet<Arc<str>>>,
}

impl SiteFacts<'_> {
    /// The answer for one topic, or for all topics.
    pub fn answer(&self, topic: Option<&str>) -> Result<Answer<Side>, Unknown> {
        let is_selected = |name: &str| topic.is_none_or(|topic| topic == name);
        let topics: Vec<_> = self
            .plan
            .topics
            .iter()
            .filter(|(name, _)| is_selected(name))
            .filter_map(|(name, plan)| Some((name, self.snapshot.topics.get(name)?, plan)))
            .collect();

        let has_new_command = topics.iter().any(|(_, facts, _)| {
            let command = facts.destination.commands.and_then(|commands| commands.own);
            command.is_some_and(|command| command.time_ms >= self.started_ms)
        });
        if self.plan.link == Link::Unreadable && !has_new_command {
            return Err(Unknown::OtherSiteUnread);
        }

        let answers = topics
            .iter()
            .filter(|(_, _, plan)| plan.direction != Direction::Open)
            .map(|(name, facts, plan)| self.of_topic(name, facts, plan));
        let answers = Vec::from_iter(answers);

        // Both clusters have data in the topic, and no stored switch or failover says which is the
        // original.
        let needs_choice = |plan: &TopicPlan| plan.act == Act::Wait(WaitCause::NoActiveCluster);
        if answers.is_empty() && topics.iter().any(|(_, _, plan)| needs_choice(plan)) {
            return Ok(Answer {
                state: State::Conflict,
                generation: Positions::of_new_topics(self.snapshot).generation(),
            });
        }
        combined(&answers)
    }

    fn of_topic(
        &self,
        name: &Arc<str>,
        facts: &TopicFacts,
        plan: &TopicPlan,
    ) -> Result<Answer<Side>, Unknown> {
        let generation = self.generation(facts, plan.direction);
        let answer = |state, generation| Ok(Answer { state, generation });
        let Some(side) = plan.direction.side() else {
            return answer(State::Conflict, generation);
        };

        let records = BySide {
            source: facts.source.record.as_ref(),
            destination: facts.destination.record.as_ref(),
        };
        let is_withheld = records[side].is_some_and(|record| !record.is_writable());
        if is_withheld || self.fenced[side].contains(name) {
            return answer(State::Moving, generation.saturating_sub(1));
        }

        // A switch begins by denying writes on the active cluster. If it was aborted, it may not
        // have removed that write fence yet.
        let has_switch_fence = records[side.other()].is_some_and(|record| {
            record.is_unfinished() && record.write_fences.at_source.is_some()
        });
        match side {
            Side::Source if has_switch_fence || self.switching.contains(name) => {
                answer(State::Moving, generation)
            }
            Side::Destination if has_switch_fence => Err(Unknown::SwitchAtOtherSite),
            Side::Source | Side::Destination => answer(State::Active(side), generation),
        }
    }

    /// Returns the generation of one topic. A topic that was created after a switch or failover of
    /// all topics has the generation of that switch or failover.
    fn generation(&self, facts: &TopicFacts, direction: Direction) -> i64 {
        let of_topic = Positions::of_topic(self.snapshot.link, facts).generation();
        let new_topics = Positions::of_new_topics(self.snapshot);
        if new_topics.direction() == direction {
            of_topic.max(new_topics.generation())
        } else {
            of_topic
        }
    }
}

/// The answer for several topics: a cluster only if all of them are active there.
fn combined(answers: &[Result<Answer<Side>, Unknown>]) -> Result<Answer<Side>, Unknown> {
    let known = || answers.iter().flatten();
    let highest_with = |state: State<Side>| {
        let fitting = known().filter(|answer| answer.state == state);
        fitting.max_by_key(|answer| answer.generation).cloned()
    };

    if let Some(answer) = highest_with(State::Conflict).or_else(|| highest_with(State::Moving)) {
        return Ok(answer);
    }
    if let Some(unknown) = answers.iter().find_map(|answer| answer.as_ref().err()) {
        return Err(*unknown);
    }
    match Side::BOTH.map(|side| highest_with(State::Active(side))) {
        [Some(answer), None] | [None, Some(answer)] => Ok(answer),
        [Some(_), Some(_)] => Err(Unknown::BothClusters),
        [None, None] => Err(Unknown::NoDirection),
    }
}
