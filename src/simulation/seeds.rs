//! Runs any deterministic simulation for many seeds, on all cores, and reports the seeds that fail.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;

use tokio::runtime::{Builder, RngSeed, UnhandledPanic};
use truemirror_host::random::set_seed;

/// Returns the seeds to run, starting at `TRUEMIRROR_SEED`. `count` is the name of the environment
/// variable that says how many.
pub(crate) fn from_env(count: &str, default_count: u64) -> Range<u64> {
    let number = |name| Some(std::env::var(name).ok()?.parse::<u64>().unwrap());
    let first = number("TRUEMIRROR_SEED").unwrap_or(0);
    first..first + number(count).unwrap_or(default_count)
}

/// Runs `simulation` on this thread, with a clock that stands still while there is work. The seed
/// fixes the order of tasks and all random numbers.
///
/// # Errors
/// The message of a panic.
pub(crate) fn run<T>(seed: u64, simulation: impl Future<Output = T>) -> Result<T, String> {
    set_seed(seed);
    crate::digest::reset();
    crate::network::reset();

    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .on_task_spawn(|task| crate::network::spawned(task.id()))
        .unhandled_panic(UnhandledPanic::ShutdownRuntime)
        .rng_seed(RngSeed::from_bytes(&seed.to_be_bytes()))
        .build()
        .unwrap();
    catch_unwind(AssertUnwindSafe(|| runtime.block_on(simulation))).map_err(|panic| {
        let text = panic.downcast_ref::<&str>().copied().map(str::to_owned);
        text.or_else(|| panic.downcast_ref().cloned())
            .unwrap_or_default()
    })
}

/// Runs `simulate` for all seeds in parallel. If any fail, panics with the first line of each
/// seed's error.
pub(crate) fn assert_all_pass(
    seeds: impl Iterator<Item = u64> + Send,
    simulate: impl Fn(u64) -> Result<(), String> + Sync,
) {
    let seeds = Mutex::new(seeds);
    let errors = Mutex::new(Vec::new());
    let next = || seeds.lock().unwrap().next();
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().unwrap().get() {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    if let Err(error) = simulate(seed) {
                        let line = format!("seed {seed}: {}", error.lines().next().unwrap_or(""));
                        println!("{line}");
                        errors.lock().unwrap().push(line);
                    }
                }
            });
        }
    });
    let errors = errors.into_inner().unwrap();
    assert!(
        errors.is_empty(),
        "docs/internals/development.md says how to repeat a seed:\n{}",
        errors.join("\n")
    );
}
