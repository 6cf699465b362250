//! Model-checks `truemirror follow`, which points a shared address at the active cluster of a pair.
//! It extends the parent module's search over all orders of events with the follower, which may
//! poll either site at any moment. The sites' answers and the follower are the real code. The
//! invariants:
//!
//! 1. A site names its own cluster as active only while that is writable, and has no ACL of
//!    truemirror that blocks producers.
//! 2. The follower never returns to an older choice.
//! 3. Once the daemons have nothing left to do, it points at the cluster of the operator's last
//!    switch or failover, or reports a conflict.
//! 4. Once the operator has resolved all conflicts, it points at that cluster.
//!
//! The model has one topic, so the invariants are about the answer for each topic, however long its
//! move takes. The answer for all topics leaves out those that are stuck, so for it, invariant 1
//! holds only for the others, of which there is at least one. `failback::active` tests that.

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use truemirror_domain::failback::active::{Answer, SiteFacts, State};
use truemirror_domain::failback::follower::{Follower, FollowerStatus, SiteAnswer};
use truemirror_domain::failback::planner::plan;
use truemirror_domain::side::{BySide, Side};

use super::site::{Stored, TOPIC};
use super::world::{Budget, Event, World};

const NAMES_UNWRITABLE: &str = "a site names its cluster before it is writable";
const GOES_BACK: &str = "the follower returns to an older choice";
const ENDS_ELSEWHERE: &str = "the follower ends at the wrong cluster, and reports no conflict";
const STAYS_IN_CONFLICT: &str = "the follower does not reach the cluster that ended a conflict";

/// A clock skew that is larger than the time that all switches and failovers take together.
const SKEW_MS: i64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Pair(Event),
    Poll,
    BeginSwitch,
    AbortSwitch,
    LoseStateTopic,
}

type EventPath = Vec<(usize, Step)>;

#[derive(Clone, Debug, Hash)]
struct Followed {
    world: World,
    follower: Follower<usize>,
    started_ms: [i64; 2],
    /// The target site of a switch that has begun but has not yet stopped mirroring the topic.
    switching_to: Option<usize>,
    switches_to_abort: u8,
    state_topics_to_lose: u8,
    has_lost_state_topic: bool,
    /// The clusters that the operator has made active, in order, from the one that the follower
    /// points at now.
    choices: Vec<usize>,
    /// Two switches or failovers ran without knowing of each other, so only the sites' clocks order
    /// them, and those are skewed.
    has_misleading_clocks: bool,
}

impl Followed {
    fn new(budget: Budget) -> Self {
        Self {
            world: World::new(budget),
            follower: Follower::default(),
            started_ms: [0; 2],
            switching_to: None,
            switches_to_abort: 0,
            state_topics_to_lose: 0,
            has_lost_state_topic: false,
            choices: vec![0],
            has_misleading_clocks: false,
        }
    }

    fn answer(&self, site: usize) -> Option<SiteAnswer<usize>> {
        let snapshot = self.world.snapshot(site);
        let none = BTreeSet::new();
        let is_switching = self.switching_to == Some(site);
        let facts = SiteFacts {
            snapshot: &snapshot,
            plan: &plan(&snapshot),
            started_ms: self.started_ms[site],
            now_ms: i64::MAX,
            switching: &BTreeSet::from_iter(is_switching.then(|| Arc::clone(&TOPIC))),
            fenced: BySide::from_fn(|_| &none),
        };

        let Answer { state, generation } = facts.answer(None).ok()?;
        let state = match state {
            State::Active(Side::Destination) => State::Active(site),
            State::Active(Side::Source) => State::Active(1 - site),
            State::Moving => State::Moving,
            State::Conflict => State::Conflict,
        };
        let answer = Answer { state, generation };
        Some(SiteAnswer { site, answer })
    }

    fn cluster(&self) -> Option<usize> {
        self.follower.choice.as_ref().map(|choice| choice.cluster)
    }

    fn poll(&mut self, sites: &[usize]) -> Result<FollowerStatus, &'static str> {
        let answers = Vec::from_iter(sites.iter().filter_map(|site| self.answer(*site)));
        for SiteAnswer { site, answer } in &answers {
            let own = &self.world.sites[*site];
            // Once the state topic is lost, the site cannot tell its own write fence from an
            // administrator's ACL.
            let has_fence = own.is_fenced && !self.has_lost_state_topic;
            if answer.state == State::Active(*site) && (has_fence || own.stored.is_unfinished()) {
                return Err(NAMES_UNWRITABLE);
            }
        }

        let outlook = self.follower.observe(&answers);
        let Some(cluster) = self.cluster() else {
            return Ok(outlook);
        };

        match self.choices.iter().position(|choice| *choice == cluster) {
            Some(passed) => drop(self.choices.drain(..passed)),
            None if self.has_misleading_clocks => self.choices.insert(0, cluster),
            None => return Err(GOES_BACK),
        }
        Ok(outlook)
    }

    fn restart(&mut self, site: usize) {
        self.world.sites[site].restart();
        self.started_ms[site] = self.world.clock_ms(site) + 1;
    }

    /// Returns the state after this step, or the invariant that it violates. `None` if the step is
    /// not possible.
    fn after(&self, site: usize, step: Step) -> Option<Result<Self, &'static str>> {
        let mut next = self.clone();
        match step {
            Step::Poll => return Some(next.poll(&[site]).map(|_| next)),
            Step::Pair(event) => next.apply(site, event)?,
            Step::BeginSwitch => {
                next.switches_to_abort = self.switches_to_abort.checked_sub(1)?;
                let is_standby = self.world.sites[site].stored.is_copying();
                next.switching_to = Some(is_standby.then_some(site)?);
            }
            Step::AbortSwitch => drop(next.switching_to.take_if(|to| *to == site)?),
            Step::LoseStateTopic => {
                next.state_topics_to_lose = self.state_topics_to_lose.checked_sub(1)?;
                next.has_lost_state_topic = true;
                next.world.sites[site].stored = Stored::default();
                next.restart(site);
            }
        }
        Some(Ok(next))
    }

    /// Applies an event of the parent module's model. Violations of that model's invariants are
    /// ignored here, because its own search checks them.
    fn apply(&mut self, site: usize, event: Event) -> Option<()> {
        let before = self.world.clone();
        self.world = before.after(site, event)?.ok()?;

        if matches!(event, Event::Restart | Event::ReleaseByHand) {
            self.restart(site);
        }
        if !self.world.sites[site].stored.is_copying() {
            self.switching_to.take_if(|to| *to == site);
        }

        let is_command = matches!(event, Event::Failover | Event::Switch);
        if is_command && self.world.clock_offsets_ms != [0; 2] {
            let theirs = before.sites[1 - site].stored.as_read_by_pair();
            self.has_misleading_clocks |= self.world.sites[site].view != Some(theirs);
        }
        if self.choices.last() != Some(&self.world.clients) {
            self.choices.push(self.world.clients);
        }
        Some(())
    }

    /// Takes the next step of a daemon or, with `has_operator`, the operator's command that
    /// resolves a conflict. False if there is none.
    fn step_without_faults(&mut self, has_operator: bool) -> bool {
        match self.world.next_without_faults() {
            Some((site, event, Ok(_))) if has_operator || event != Event::Start => {
                self.apply(site, event).is_some()
            }
            _ => false,
        }
    }

    /// Lets the system run without further faults, and checks the final state. `good` has the
    /// states that are known to end well.
    fn check_end(mut self, good: &mut HashSet<u64>) -> Result<(), &'static str> {
        const MOST_EVENTS: usize = 60;

        self.world.budget = Budget::default();
        self.switching_to = None;
        for _ in 0..MOST_EVENTS {
            // A state can be marked as good before it is checked, because a violated invariant ends
            // the whole search anyway.
            if !good.insert(self.key()) {
                return Ok(());
            }
            if !self.step_without_faults(false) {
                break;
            }
        }

        let outlook = self.poll(&[0, 1])?;
        let is_at_clients = self.cluster() == Some(self.world.clients);

        // If a switch or failover was lost with the state topic before any process read it, it has
        // left no trace, and the pair continues in its earlier direction. The follower must then
        // agree with the pair.
        let is_source = |cluster: usize| self.world.sites[1 - cluster].stored.is_copying();
        let is_with_pair = self.has_lost_state_topic && self.cluster().is_some_and(is_source);
        if outlook != FollowerStatus::Conflict && !is_at_clients && !is_with_pair {
            return Err(ENDS_ELSEWHERE);
        }

        for _ in 0..MOST_EVENTS {
            if !self.step_without_faults(true) {
                break;
            }
        }
        let outlook = self.poll(&[0, 1])?;
        let is_settled =
            outlook == FollowerStatus::Settled && self.cluster() == Some(self.world.clients);
        if !is_settled && !self.has_lost_state_topic {
            return Err(STAYS_IN_CONFLICT);
        }
        Ok(())
    }

    fn key(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish()
    }
}

/// Returns the number of states, or a violated invariant with the shortest path to it.
fn search(first: Followed) -> Result<usize, (&'static str, EventPath)> {
    let own_steps = [
        Step::Poll,
        Step::BeginSwitch,
        Step::AbortSwitch,
        Step::LoseStateTopic,
    ];
    let steps = Vec::from_iter(Event::ALL.map(Step::Pair).into_iter().chain(own_steps));

    let mut seen = HashSet::from([first.key()]);
    let mut good = HashSet::new();
    let mut due = VecDeque::from([(first, EventPath::new())]);
    while let Some((state, way)) = due.pop_front() {
        state
            .clone()
            .check_end(&mut good)
            .map_err(|law| (law, way.clone()))?;

        for (site, step) in steps.iter().flat_map(|step| [(0, *step), (1, *step)]) {
            let longer = || [&way[..], &[(site, step)]].concat();
            match state.after(site, step) {
                Some(Ok(next)) if seen.insert(next.key()) => due.push_back((next, longer())),
                Some(Ok(_)) | None => {}
                Some(Err(law)) => return Err((law, longer())),
            }
        }
    }
    Ok(seen.len())
}

fn assert_invariants_hold(first: Followed) {
    match search(first) {
        Ok(states) => println!("{states} states"),
        Err((law, way)) => panic!("{law}: {way:?}"),
    }
}

fn commands(commands: u8) -> Budget {
    Budget {
        commands,
        ..Budget::default()
    }
}

#[test]
fn all_orders_of_failovers_leave_the_shared_address_at_the_last_target() {
    // The search with a third failover takes minutes, so only the full scale runs it.
    let is_full = std::env::var("TRUEMIRROR_TEST_SCALE").is_ok_and(|scale| scale == "full");
    assert_invariants_hold(Followed::new(commands(if is_full { 3 } else { 2 })));
}

#[test]
fn all_orders_with_clock_skew_leave_the_shared_address_at_the_last_target() {
    for offsets in [[SKEW_MS, 0], [0, SKEW_MS]] {
        let mut first = Followed::new(commands(2));
        first.world.clock_offsets_ms = offsets;
        assert_invariants_hold(first);
    }
}

#[test]
fn all_orders_with_a_restart_and_aborted_switch_keep_the_shared_address_right() {
    assert_invariants_hold(Followed {
        switches_to_abort: 1,
        ..Followed::new(Budget {
            restarts: 1,
            ..commands(1)
        })
    });
}

#[test]
fn all_orders_with_a_lost_state_topic_keep_the_shared_address_right() {
    assert_invariants_hold(Followed {
        state_topics_to_lose: 1,
        ..Followed::new(Budget {
            writes: 1,
            ..commands(1)
        })
    });
}
