//! A simulation of whole journeys: failovers and ways back, again and again, with applications that remember what they wrote and read.
//!
//! The processes and the operator's commands are the real ones. Two or three Kafka clusters, the network and the clocks are in memory. The
//! clock stands still while there is work, so a journey of minutes takes a fraction of a second. A seed repeats exactly.
//!
//! | file | content |
//! |---|---|
//! | `runbook` | the operator's steps, and the checks after each step |
//! | `runbook/switches` | the same for a pair: switches, and a forgotten producer |
//! | `world` | the events that happen at any moment |
//! | `applications` | producers and consumer groups |
//! | `promises` | the comparison of a source and its copy |
//! | `announcements` | the deletions and truncations that `plan` and dry runs show |
//! | `deployment` | the processes of a mirror, and the commands |
//! | `kafka` | a cluster |

#![cfg(test)]
#![expect(clippy::future_not_send, reason = "a journey runs on one thread")]

mod announcements;
mod applications;
mod chance;
mod deployment;
mod kafka;
mod promises;
mod runbook;
mod story;
mod world;

use self::runbook::Operator;
use self::story::Story;
use self::world::World;
use crate::host::{seeds, simulated};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// The operator stops and starts each mirror.
    WaysBack,
    /// A pair runs all the time, and the operator switches.
    Switches,
}

/// Runs a journey. Returns its story, and the broken promise.
fn journey(kind: Kind, seed: u64) -> (String, Result<(), String>) {
    let story = Story::default();
    let travelling = Box::pin(async {
        let _recording = story.record();
        simulated::start();
        let world = World::new(story.clone(), kind == Kind::Switches);
        tokio::select! {
            () = world.go_on() => {}
            () = Box::pin(Operator::travel(&world)), if kind == Kind::WaysBack => {}
            () = Box::pin(Operator::switch_back_and_forth(&world)), if kind == Kind::Switches => {}
        }
    });
    let result = seeds::run(seed, travelling);
    (story.since(0), result)
}

/// Runs `count` journeys, unless `TRUEMIRROR_JOURNEYS` says another number.
fn assert_all_pass(kind: Kind, count: u64) {
    let seeds = seeds::from_env("TRUEMIRROR_JOURNEYS", count);
    seeds::assert_all_pass(seeds.clone(), |seed| {
        let (story, result) = journey(kind, seed);
        if seeds.end == seeds.start + 1 {
            println!("{story}");
        }
        result
    });
}

#[test]
fn failovers_and_ways_back_lose_nothing() {
    assert_all_pass(Kind::WaysBack, 160);
}

#[test]
fn switches_of_a_pair_lose_nothing() {
    assert_all_pass(Kind::Switches, 40);
}

#[test]
fn a_seed_repeats_exactly() {
    for (kind, seed) in [
        (Kind::WaysBack, 0),
        (Kind::WaysBack, 1),
        (Kind::WaysBack, 2),
        (Kind::Switches, 0),
        (Kind::Switches, 1),
    ] {
        let (first, second) = (journey(kind, seed).0, journey(kind, seed).0);
        let mut lines = first.lines().zip(second.lines());
        assert_eq!(
            lines.find(|(first, second)| first != second),
            None,
            "seed {seed} of {kind:?}"
        );
        assert_eq!(first.len(), second.len(), "seed {seed} of {kind:?}");
    }
}
