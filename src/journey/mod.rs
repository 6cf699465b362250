//! A simulation of whole journeys: failovers and ways back, again and again, with applications that remember what they wrote and read.
//!
//! The processes and the operator's commands are the real ones. Two or three Kafka clusters, the network and the clocks are in memory. The
//! clock stands still while there is work, so a journey of minutes takes a fraction of a second. A seed repeats exactly.
//!
//! | file | content |
//! |---|---|
//! | `runbook` | the operator's steps, and the checks after each step |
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

/// Journeys of an ordinary run; `TRUEMIRROR_JOURNEYS` says another number.
const JOURNEYS: u64 = 200;

/// Runs a journey. Returns its story, and the broken promise.
fn journey(seed: u64) -> (String, Result<(), String>) {
    let story = Story::default();
    let travelling = Box::pin(async {
        let _recording = story.record();
        simulated::start();
        let world = World::new(story.clone());
        tokio::select! {
            () = world.go_on() => {}
            () = Box::pin(Operator::travel(&world)) => {}
        }
    });
    let result = seeds::run(seed, travelling);
    (story.since(0), result)
}

#[test]
fn failovers_and_ways_back_lose_nothing() {
    let seeds = seeds::from_env("TRUEMIRROR_JOURNEYS", JOURNEYS);
    seeds::assert_all_pass(seeds.clone(), |seed| {
        let (story, result) = journey(seed);
        if seeds.end == seeds.start + 1 {
            println!("{story}");
        }
        result
    });
}

#[test]
fn a_seed_repeats_exactly() {
    for seed in 0..3 {
        let (first, second) = (journey(seed).0, journey(seed).0);
        let mut lines = first.lines().zip(second.lines());
        assert_eq!(
            lines.find(|(first, second)| first != second),
            None,
            "seed {seed}"
        );
        assert_eq!(first.len(), second.len(), "seed {seed}");
    }
}
