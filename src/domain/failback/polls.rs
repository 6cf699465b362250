//! What a site learns about its followers from their polls of `/api/v1/active`: whether any
//! follower polls at all, and whether it has pointed its address to the active cluster. A follower
//! is `truemirror follow`, or a tool of the user's. Polls are kept in memory, and never influence a
//! move.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::active::{Answer, State, Unknown};
use crate::side::Side;

/// An operator must act once no follower has polled for this long, or a follower has not applied a
/// move for this long. Older polls are forgotten.
pub const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(60);

/// A follower polls every few seconds. After a longer pause, it has ended or has gone on to report
/// another generation.
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// Anybody who may read the endpoint can invent topics and generations, so their number is bounded.
const MAX_FOLLOWERS: usize = 1_000;

/// What a follower says about its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Applied {
    /// Most other tools say nothing.
    Unstated,
    /// The follower's command has not succeeded yet, or has failed since.
    Nothing,
    Generation(i64),
}

/// One request. Followers have no identity, so equal requests count as one follower.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Poll {
    /// `None` if the follower serves all topics.
    pub topic: Option<Arc<str>>,
    pub applied: Applied,
}

/// How a follower's address relates to the answer that it has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The follower does not say what it has applied.
    Unstated,
    /// The follower serves all topics, but some are active on each cluster, so its address stays.
    Split,
    /// The site has not named its own cluster, or the follower knows of a later move.
    NotHere,
    /// The site's cluster is active, and the follower has not applied that for this long.
    Behind(Duration),
    /// The address points to the site's cluster.
    Here,
}

/// The last poll of one follower.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeenPoll {
    pub topic: Option<Arc<str>>,
    pub age: Duration,
    pub progress: Progress,
}

/// The recent polls at one process. Times count from any fixed instant.
#[derive(Debug, Default)]
pub struct PollLog {
    entries: BTreeMap<Poll, Entry>,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    time: Duration,
    progress: Progress,
}

impl PollLog {
    pub fn record(&mut self, poll: Poll, answer: &Result<Answer<Side>, Unknown>, now: Duration) {
        let mut progress = progress_of(poll.applied, answer);
        if let Progress::Behind(time_behind) = &mut progress
            && let Some(earlier) = self.entries.remove(&poll)
            && let Progress::Behind(earlier_time) = earlier.progress
        {
            let pause = now.saturating_sub(earlier.time);
            if pause <= LONGEST_PAUSE {
                *time_behind = earlier_time.saturating_add(pause);
            }
        }

        self.entries.insert(
            poll,
            Entry {
                time: now,
                progress,
            },
        );
        if self.entries.len() > MAX_FOLLOWERS {
            let oldest = self.entries.iter().min_by_key(|(_, entry)| entry.time);
            if let Some(poll) = oldest.map(|(poll, _)| poll.clone()) {
                self.entries.remove(&poll);
            }
        }
    }

    pub fn recent(&self, now: Duration) -> Vec<SeenPoll> {
        let polls = self.entries.iter().map(|(poll, entry)| SeenPoll {
            topic: poll.topic.clone(),
            age: now.saturating_sub(entry.time),
            progress: entry.progress,
        });
        polls.filter(|poll| poll.age < FOLLOWER_TIMEOUT).collect()
    }
}

fn progress_of(applied: Applied, answer: &Result<Answer<Side>, Unknown>) -> Progress {
    let due = match answer {
        Err(Unknown::BothClusters) => return Progress::Split,
        Ok(answer) if answer.state == State::Active(Side::Destination) => Some(answer.generation),
        Ok(_) | Err(_) => None,
    };

    match (applied, due) {
        (Applied::Unstated, _) => Progress::Unstated,
        (_, None) => Progress::NotHere,
        (Applied::Generation(applied), Some(due)) if applied > due => Progress::NotHere,
        (Applied::Generation(applied), Some(due)) if applied == due => Progress::Here,
        (Applied::Generation(_) | Applied::Nothing, Some(_)) => Progress::Behind(Duration::ZERO),
    }
}

/// The recent polls at all processes of a site that have responded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SitePolls {
    pub polls: Vec<SeenPoll>,
}

/// What has become of the shared address after a move to this site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AddressOutcome {
    /// The follower of all topics has applied the move.
    Moved,
    /// The followers of these topics have applied the move.
    MovedFor(BTreeSet<Arc<str>>),
    /// Every follower serves other topics, or also topics that have not moved.
    Stays,
    /// A follower has not applied the move yet, or has not polled since.
    Pending,
    /// A follower has received the answer, but does not say what it has applied.
    Unconfirmed,
    NoFollower,
    /// The polls could not be read.
    Unknown,
}

impl SitePolls {
    /// The time since the last poll of any follower; `None` if there is no recent one.
    pub fn silence(&self) -> Option<Duration> {
        self.polls.iter().map(|poll| poll.age).min()
    }

    /// A follower that keeps polling, but has not pointed its address here for too long.
    pub fn stuck_follower(&self) -> Option<&SeenPoll> {
        self.polls.iter().find(|poll| {
            let is_late =
                matches!(poll.progress, Progress::Behind(time) if time >= FOLLOWER_TIMEOUT);
            is_late && poll.age <= LONGEST_PAUSE
        })
    }

    /// `since_move` is the time since `moved` became active here. An older poll proves nothing,
    /// because its follower may have ended before the move.
    pub fn after_move(&self, moved: &BTreeSet<Arc<str>>, since_move: Duration) -> AddressOutcome {
        let is_fresh = |poll: &&SeenPoll| poll.age <= since_move;
        let mut fresh = self.polls.iter().filter(is_fresh);
        let is_split = fresh.any(|poll| poll.progress == Progress::Split);
        let concerned = Vec::from_iter(self.polls.iter().filter(|poll| match &poll.topic {
            Some(topic) => moved.contains(topic),
            None => !is_split,
        }));

        if concerned.is_empty() {
            return if self.polls.is_empty() {
                AddressOutcome::NoFollower
            } else {
                AddressOutcome::Stays
            };
        }

        let fresh = Vec::from_iter(concerned.iter().copied().filter(is_fresh));
        let arrived = fresh.iter().filter(|poll| poll.progress == Progress::Here);
        let arrived = BTreeSet::from_iter(arrived.map(|poll| poll.topic.clone()));
        let is_awaited = |poll: &&SeenPoll| {
            poll.progress != Progress::Unstated && !arrived.contains(&poll.topic)
        };

        if fresh.is_empty() || concerned.iter().any(is_awaited) {
            AddressOutcome::Pending
        } else if arrived.is_empty() {
            AddressOutcome::Unconfirmed
        } else if arrived.contains(&None) {
            AddressOutcome::Moved
        } else {
            AddressOutcome::MovedFor(arrived.into_iter().flatten().collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    const fn active(side: Side, generation: i64) -> Result<Answer<Side>, Unknown> {
        Ok(Answer {
            state: State::Active(side),
            generation,
        })
    }

    fn site(polls: Vec<SeenPoll>) -> SitePolls {
        SitePolls { polls }
    }

    #[test]
    fn a_follower_has_arrived_only_with_the_generation_that_names_this_site() {
        let behind = Progress::Behind(Duration::ZERO);
        let here = || active(Side::Destination, 6);
        let cases = [
            (Applied::Generation(6), here(), Progress::Here),
            (Applied::Generation(4), here(), behind),
            (Applied::Nothing, here(), behind),
            (Applied::Generation(8), here(), Progress::NotHere),
            (
                Applied::Generation(6),
                active(Side::Source, 6),
                Progress::NotHere,
            ),
            (Applied::Unstated, here(), Progress::Unstated),
            (
                Applied::Unstated,
                Err(Unknown::BothClusters),
                Progress::Split,
            ),
        ];
        for (applied, answer, expected) in cases {
            assert_eq!(
                progress_of(applied, &answer),
                expected,
                "{applied:?} {answer:?}"
            );
        }
    }

    #[test]
    fn a_follower_is_stuck_after_a_minute_of_polls_without_a_pause() {
        let is_stuck = |times: Vec<u64>, now| {
            let mut log = PollLog::default();
            for time in times {
                let poll = Poll {
                    topic: None,
                    applied: Applied::Nothing,
                };
                log.record(poll, &active(Side::Destination, 6), seconds(time));
            }
            site(log.recent(seconds(now))).stuck_follower().is_some()
        };

        assert!(!is_stuck((0..=59).collect(), 59));
        assert!(is_stuck((0..=60).collect(), 60));
        assert!(
            !is_stuck((0..=60).collect(), 71),
            "it has succeeded or ended since"
        );
        assert!(!is_stuck(vec![0, 30, 60, 90], 90), "it was only restarted");
    }

    #[test]
    fn the_log_keeps_only_a_bounded_number_of_recent_polls() {
        let mut log = PollLog::default();
        for generation in 0..2_000 {
            let poll = Poll {
                topic: None,
                applied: Applied::Generation(generation),
            };
            log.record(poll, &Err(Unknown::NoDirection), seconds(1));
        }

        assert_eq!(log.recent(seconds(60)).len(), MAX_FOLLOWERS);
        assert_eq!(log.recent(seconds(61)), []);
    }

    #[test]
    fn the_address_has_moved_only_if_every_follower_of_the_topics_has_said_so_since_the_move() {
        use AddressOutcome::{Moved, MovedFor, NoFollower, Pending, Stays, Unconfirmed};
        use Progress::{Here, NotHere, Split, Unstated};
        let behind = Progress::Behind(Duration::ZERO);
        let (old, new) = (20, 1);
        let orders = || MovedFor(BTreeSet::from(["orders".into()]));

        let cases = [
            (vec![], NoFollower),
            (vec![(None, old, NotHere), (None, new, Here)], Moved),
            (vec![(None, old, Here)], Pending),
            (vec![(None, new, behind), (None, new, Unstated)], Pending),
            (vec![(None, old, Unstated)], Pending),
            (vec![(None, new, Unstated)], Unconfirmed),
            (vec![(None, old, NotHere), (None, new, Split)], Stays),
            (vec![(Some("payroll"), new, Here)], Stays),
            (
                vec![(None, new, Split), (Some("orders"), new, Here)],
                orders(),
            ),
            (
                vec![
                    (Some("orders"), new, Here),
                    (Some("invoices"), old, NotHere),
                ],
                Pending,
            ),
        ];
        let moved = BTreeSet::from(["orders".into(), "invoices".into()]);
        for (polls, expected) in cases {
            let seen = polls
                .iter()
                .map(|&(topic, age, progress): &(Option<&str>, _, _)| SeenPoll {
                    topic: topic.map(Arc::from),
                    age: seconds(age),
                    progress,
                });
            let outcome = site(seen.collect()).after_move(&moved, seconds(5));
            assert_eq!(outcome, expected, "{polls:?}");
        }
    }
}
