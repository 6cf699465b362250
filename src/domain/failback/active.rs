//! Computes one site's answer to the question "which cluster should clients use?", which
//! `truemirror follow` uses to repoint a shared address. This site's cluster is the `Destination`.
//! The answer is derived from the direction that `planner` has chosen, and nothing but the clients'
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
use crate::state_topic::commands::Commands;

/// How long the address waits for the last topics of a command for all topics. Clients that arrive
/// before their topic is writable fail and must restart, so an ordinary move should end first.
const STUCK_AFTER_MS: i64 = 30_000;

/// `C` identifies a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer<C> {
    pub state: State<C>,
    pub generation: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State<C> {
    /// The cluster is writable, and has no write fence (ACLs that deny producers). In an answer for
    /// all topics, that need not be true of the topics whose move is stuck.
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
    pub now_ms: i64,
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

        let mut answers = Vec::new();
        let mut stuck = Vec::new();
        for (name, facts, plan) in &topics {
            if plan.direction == Direction::Open {
                continue;
            }
            match self.of_topic(name, facts, plan) {
                Ok(answer) if answer.state == State::Moving && self.is_overdue(facts, plan) => {
                    stuck.push(Ok(answer));
                }
                answer => answers.push(answer),
            }
        }

        // Stuck topics must not keep the clients of all others on a dead or fenced cluster. Their
        // own clients are denied here, because a topic's fences are removed last.
        if answers.is_empty() {
            answers = stuck;
        }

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

    /// True if a command for all topics has made this cluster active, and has had enough time for
    /// this topic. Only this site can tell, because the times are from its own clock.
    fn is_overdue(&self, facts: &TopicFacts, plan: &TopicPlan) -> bool {
        let time_of = |commands: Option<Commands>| Some(commands?.own?.time_ms);
        let Some(for_all_ms) = time_of(self.snapshot.destination_commands) else {
            return false;
        };
        let latest_ms =
            time_of(facts.destination.commands).map_or(for_all_ms, |ms| ms.max(for_all_ms));

        self.plan.new_topics == Direction::Destination
            && plan.direction == Direction::Destination
            && self.now_ms.saturating_sub(latest_ms) >= STUCK_AFTER_MS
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

#[cfg(test)]
mod tests {
    use super::super::planner::plan;
    use super::super::snapshot::Site;
    use super::*;
    use crate::state_topic::commands::{Promotion, PromotionCause};
    use crate::state_topic::state::DesiredState;
    use crate::state_topic::values::TopicValue;

    const FAILOVER_MS: i64 = 1_000_000;
    const ACTIVE: State<Side> = State::Active(Side::Destination);

    /// The state records after a failover of `orders` and `audit`, while the other site is down.
    fn after_failover() -> Snapshot {
        let commands = Some(Commands {
            own: Some(Promotion {
                time_ms: FAILOVER_MS,
                cause: PromotionCause::Failover,
                later_turn: None,
            }),
            ..Commands::default()
        });
        let record = TopicValue {
            desired: DesiredState::Stopped,
            ..TopicValue::default()
        };
        let facts = TopicFacts {
            destination: Site {
                record: Some(record),
                commands,
                ..Site::default()
            },
            is_selected: true,
            ..TopicFacts::default()
        };

        Snapshot {
            link: Link::Unreadable,
            topics: ["orders", "audit"]
                .map(|name| (name.into(), facts.clone()))
                .into(),
            source_commands: None,
            destination_commands: commands,
            first_active: Direction::Source,
            is_switching_all: false,
            state_topics: BySide::default(),
        }
    }

    fn state(
        snapshot: &Snapshot,
        stuck: &[&str],
        elapsed_ms: i64,
        topic: Option<&str>,
    ) -> State<Side> {
        let none = BTreeSet::new();
        let facts = SiteFacts {
            snapshot,
            plan: &plan(snapshot),
            started_ms: 0,
            now_ms: FAILOVER_MS + elapsed_ms,
            switching: &none,
            fenced: BySide {
                source: &none,
                destination: &stuck.iter().copied().map(Arc::from).collect(),
            },
        };
        facts.answer(topic).unwrap().state
    }

    #[test]
    fn a_stuck_topic_delays_the_address_of_the_others_only_for_a_limited_time() {
        let cases: [(&[&str], _, _, _); 6] = [
            (&[], 0, None, ACTIVE),
            (&["audit"], STUCK_AFTER_MS - 1, None, State::Moving),
            (&["audit"], STUCK_AFTER_MS, None, ACTIVE),
            (&["audit"], STUCK_AFTER_MS, Some("audit"), State::Moving),
            (&["audit"], 0, Some("orders"), ACTIVE),
            (&["audit", "orders"], STUCK_AFTER_MS, None, State::Moving),
        ];
        for (stuck, elapsed_ms, topic, expected) in cases {
            let found = state(&after_failover(), stuck, elapsed_ms, topic);
            assert_eq!(found, expected, "{stuck:?} {elapsed_ms} {topic:?}");
        }
    }

    #[test]
    fn a_command_for_some_topics_leaves_no_stuck_topic_behind() {
        let snapshot = Snapshot {
            destination_commands: None,
            ..after_failover()
        };
        assert_eq!(
            state(&snapshot, &["audit"], STUCK_AFTER_MS, None),
            State::Moving
        );
    }
}
