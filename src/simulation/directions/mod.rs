//! A model checker for the direction of a pair. It searches all orders of events for one topic, two
//! sites, and a few *commands* (switches and failovers) and faults. The code that plans the
//! direction and decides on changes to the state topic is the real code.
//!
//! No step is ever forced, so a dead site, a network partition and a stale view are all just orders
//! in which some steps come late or never. The invariants:
//!
//! 1. On the cluster that the last successful command made active, no records are removed and no
//!    producers are blocked.
//! 2. A failover makes the topic writable, whatever its site has read.
//! 3. The two mirrors never replicate the topic at the same time.
//! 4. From every state the pair becomes *ready* (the standby is in sync, and applications can
//!    write), automatically or with the command that `status` prints.

mod following;
mod site;
mod world;

use std::collections::{HashSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

use self::world::{Budget, Event, World};

/// A violated invariant, and the events that led to it.
#[derive(Debug)]
struct Fault {
    law: &'static str,
    events: Vec<(usize, Event)>,
}

fn key(world: &World) -> u64 {
    let mut hasher = DefaultHasher::new();
    world.hash(&mut hasher);
    hasher.finish()
}

/// Lets the system run without further faults, and checks that the pair becomes ready. `ready` has
/// the states that are already known to get there.
fn settle(mut world: World, ready: &mut HashSet<u64>) -> Result<(), Fault> {
    const MOST_EVENTS: usize = 60;
    world.budget = Budget::default();
    let mut passed = Vec::new();
    let mut events = Vec::new();

    while !ready.contains(&key(&world)) && !world.is_ready() {
        passed.push(key(&world));
        let next = if events.len() < MOST_EVENTS {
            world.next_without_faults()
        } else {
            None
        };
        let Some((site_index, event, outcome)) = next else {
            return Err(Fault {
                law: "the pair does not become ready",
                events,
            });
        };

        events.push((site_index, event));
        world = match outcome {
            Ok(world) => world,
            Err(law) => return Err(Fault { law, events }),
        };
    }

    ready.extend(passed);
    Ok(())
}

/// Visits each state once, breadth first. Returns the number of states, or the shortest path to a
/// violation.
fn search(first: World) -> Result<usize, Fault> {
    let mut seen = HashSet::from([key(&first)]);
    let mut ready = HashSet::new();
    let mut due = VecDeque::from([(first, Vec::new())]);

    while let Some((world, events)) = due.pop_front() {
        if let Err(fault) = settle(world.clone(), &mut ready) {
            return Err(Fault {
                events: [events, fault.events].concat(),
                ..fault
            });
        }

        for site_index in 0..2 {
            for event in Event::ALL {
                let way = || [&events[..], &[(site_index, event)]].concat();
                match world.after(site_index, event) {
                    Some(Ok(next)) if seen.insert(key(&next)) => due.push_back((next, way())),
                    Some(Ok(_)) | None => {}
                    Some(Err(law)) => return Err(Fault { law, events: way() }),
                }
            }
        }
    }
    Ok(seen.len())
}

fn assert_invariants_hold(budget: Budget) {
    match search(World::new(budget)) {
        Ok(states) => println!("{states} states of {budget:?}"),
        Err(Fault { law, events }) => panic!("{law}: {events:?}"),
    }
}

/// The budget from which the tests start. Each kind of fault multiplies the number of states, so
/// each test adds only one.
fn two_commands() -> Budget {
    Budget {
        commands: 2,
        writes: 1,
        ..Budget::default()
    }
}

#[test]
fn all_orders_of_three_failovers_and_a_restart_keep_the_invariants() {
    let budget = Budget {
        commands: 3,
        restarts: 1,
        ..two_commands()
    };
    assert_invariants_hold(budget);
}

#[test]
fn all_orders_with_a_write_to_the_standby_keep_the_invariants() {
    let budget = Budget {
        stray_writes: 1,
        ..two_commands()
    };
    assert_invariants_hold(budget);
}

#[test]
fn all_orders_with_a_manual_failover_keep_the_invariants() {
    let budget = Budget {
        releases: 1,
        ..two_commands()
    };
    assert_invariants_hold(budget);
}

#[test]
fn all_orders_with_a_recreated_topic_keep_the_invariants() {
    let budget = Budget {
        new_topics: 1,
        ..two_commands()
    };
    assert_invariants_hold(budget);
}

#[test]
fn all_orders_with_a_rebuilt_cluster_keep_the_invariants() {
    let budget = Budget {
        rebuilds: 1,
        ..two_commands()
    };
    assert_invariants_hold(budget);
}
