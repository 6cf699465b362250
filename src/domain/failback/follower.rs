//! The decision logic of `truemirror follow`, which keeps a shared address, such as a DNS name,
//! pointed at the active one of two clusters that mirror to each other.
//!
//! The caller polls the processes of both sites. Each answer names a cluster and has a generation
//! (see `active`). The follower keeps the answer with the highest generation, so an outdated site
//! cannot move clients back.

use std::collections::BTreeSet;

use super::active::{Answer, State};

/// The request header in which a follower reports the generation that its command has applied, or
/// `none`.
pub const APPLIED_GENERATION_HEADER: &str = "truemirror-applied-generation";

/// An answer, and the cluster at the site that gave it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteAnswer<C> {
    pub site: C,
    pub answer: Answer<C>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Choice<C> {
    pub cluster: C,
    pub generation: i64,
}

/// The status of the chosen cluster after one poll of the sites.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowerStatus {
    /// Nothing contradicts the choice, which includes the case that no site responds.
    Settled,
    /// A switch or failover is in progress.
    Moving,
    /// An operator must choose a cluster.
    Conflict,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Follower<C> {
    /// The answer with the highest generation so far. It must survive a restart.
    pub choice: Option<Choice<C>>,
}

impl<C: Clone + Ord> Follower<C> {
    /// Processes the answers of one poll, without the sites that are unreachable or have no answer.
    pub fn observe(&mut self, answers: &[SiteAnswer<C>]) -> FollowerStatus {
        let highest_with = |matches_state: fn(&State<C>) -> bool| {
            let fitting = answers
                .iter()
                .filter(|one| matches_state(&one.answer.state));
            fitting.map(|one| one.answer.generation).max()
        };
        let named = highest_with(|state| matches!(state, State::Active(_)));
        let conflict = highest_with(|state| *state == State::Conflict);
        let moving = highest_with(|state| *state == State::Moving);

        // A conflict is over once a site names a cluster with a higher generation.
        if conflict.is_some() && conflict >= named {
            return FollowerStatus::Conflict;
        }

        let mut choices = Vec::from_iter(answers.iter().filter_map(named_choice));
        choices.extend(self.choice.clone());
        let highest = choices.iter().map(|choice| choice.generation).max();
        choices.retain(|choice| Some(choice.generation) == highest);

        let Some(best) = choices.pop() else {
            return moving.map_or(FollowerStatus::Settled, |_| FollowerStatus::Moving);
        };
        if choices.iter().any(|other| other.cluster != best.cluster) {
            return FollowerStatus::Conflict;
        }

        // A single site that names another cluster with a lower generation is just outdated. If
        // both sites do, they have lost the generation of our choice, and an operator must decide.
        let dissenters: BTreeSet<&C> = answers
            .iter()
            .filter(|one| named_choice(one).is_some_and(|named| named.cluster != best.cluster))
            .map(|one| &one.site)
            .collect();
        self.choice = Some(best);

        if dissenters.len() > 1 {
            FollowerStatus::Conflict
        } else if moving >= highest {
            FollowerStatus::Moving
        } else {
            FollowerStatus::Settled
        }
    }
}

fn named_choice<C: Clone>(one: &SiteAnswer<C>) -> Option<Choice<C>> {
    match &one.answer.state {
        State::Active(cluster) => Some(Choice {
            cluster: cluster.clone(),
            generation: one.answer.generation,
        }),
        State::Moving | State::Conflict => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_followed_cluster_changes_only_for_an_answer_from_a_later_switch_or_failover() {
        use FollowerStatus::{Conflict, Moving, Settled};
        let (east, west) = (State::Active("east"), State::Active("west"));

        let cases = [
            (vec![], "east", Settled),
            (vec![(&west, 4)], "east", Settled),
            (vec![(&east, 5), (&west, 6)], "west", Settled),
            (vec![(&east, 5), (&State::Moving, 5)], "east", Moving),
            (vec![(&State::Moving, 5), (&west, 6)], "west", Settled),
            (vec![(&west, 5)], "east", Conflict),
            (vec![(&east, 6), (&west, 6)], "east", Conflict),
            (vec![(&west, 4), (&west, 4)], "east", Conflict),
            (vec![(&State::Conflict, 6), (&west, 6)], "east", Conflict),
            (vec![(&State::Conflict, 6), (&west, 7)], "west", Settled),
        ];
        for (states, cluster, outlook) in cases {
            let answers = states.iter().zip(["east", "west"]);
            let answers = answers.map(|(&(state, generation), site)| SiteAnswer {
                site,
                answer: Answer {
                    state: state.clone(),
                    generation,
                },
            });
            let choice = Some(Choice {
                cluster: "east",
                generation: 5,
            });
            let mut follower = Follower { choice };

            assert_eq!(
                follower.observe(&Vec::from_iter(answers)),
                outlook,
                "{states:?}"
            );
            assert_eq!(follower.choice.unwrap().cluster, cluster, "{states:?}");
        }
    }
}
