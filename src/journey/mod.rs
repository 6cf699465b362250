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

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

use self::runbook::Operator;
use self::story::Story;
use self::world::World;
use crate::host::simulated;
use crate::kafka::random::seeded_runtime;

/// Journeys of an ordinary run; `TRUEMIRROR_JOURNEYS` says another number.
const JOURNEYS: u64 = 60;

/// Runs a journey. Returns its story, and the broken promise.
fn journey(seed: u64) -> (String, Option<String>) {
    let story = Story::default();
    let runtime = seeded_runtime(seed);
    let travelling = Box::pin(async {
        let _recording = story.record();
        simulated::start();
        let world = World::new(story.clone());
        tokio::select! {
            () = world.go_on() => {}
            () = Box::pin(Operator::travel(&world)) => {}
        }
    });
    let fault = catch_unwind(AssertUnwindSafe(|| runtime.block_on(travelling))).err();
    let fault = fault.map(|panic| match panic.downcast::<String>() {
        Ok(message) => *message,
        Err(panic) => panic
            .downcast_ref::<&str>()
            .copied()
            .unwrap_or_default()
            .to_owned(),
    });
    (story.since(0), fault)
}

#[test]
fn failovers_and_ways_back_lose_nothing() {
    let number = |name| Some(std::env::var(name).ok()?.parse::<u64>().unwrap());
    let first = number("TRUEMIRROR_SEED").unwrap_or(0);
    let count = number("TRUEMIRROR_JOURNEYS").unwrap_or(JOURNEYS);
    let next = AtomicU64::new(first);
    let travel = || {
        let seeds = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let failed = seeds
            .take_while(|seed| *seed < first + count)
            .filter_map(|seed| {
                let (story, fault) = journey(seed);
                if count == 1 {
                    println!("{story}");
                }
                Some(format!("seed {seed}: {}\n", fault?))
            });
        failed.collect::<String>()
    };
    let cores = std::thread::available_parallelism().unwrap().get();
    let failed: String = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..cores).map(|_| scope.spawn(travel)).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap())
            .collect()
    });
    assert!(
        failed.is_empty(),
        "TRUEMIRROR_JOURNEYS=1 and TRUEMIRROR_SEED print the story of a journey:\n{failed}"
    );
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
