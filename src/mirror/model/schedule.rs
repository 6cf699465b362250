//! The order of events: disorder, then an ending that chance alone would seldom reach. Must not decide what is right.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::Rng;
use tokio::time::sleep;

use super::{World, warnings};
use crate::domain::shard::TopicChange;
use crate::domain::state::PartitionState;
use crate::kafka::cluster::Side;
use crate::kafka::random::seeded_runtime;

/// Schedules of an ordinary run; `TRUEMIRROR_SCHEDULES` says another number.
const SCHEDULES: u64 = 2_000;

/// Schedules that have found faults. Every run without `TRUEMIRROR_SEED` repeats them.
const ONCE_FAILED: [u64; 4] = [17_683, 36_496, 53_236, 59_196];

/// A thread ends after this many failed schedules.
const FAILURES: usize = 5;

async fn schedule(seed: u64) {
    let mut world = World::new(seed).await;
    if world.chance(15) {
        // The stop comes before the partition is MIRRORING, or right after it.
        world.pause(900).await;
        world.excuses.may_keep_prefix = world.recorded().state != PartitionState::Mirroring;
        world.give_up_the_rest();
        return world.end(TopicChange::Stop).await;
    }
    let steps = world.dice.random_range(0..24);
    world.disorder(steps, true).await;
    world.heal().await;
    if world.chance(15) {
        // A new gap is joined with a recorded gap, which would hide its loss.
        world.recover().await;
        world.outrun().await;
        world.heal().await;
    }
    if world.chance(3) {
        world.halt().await;
        world.heal().await;
    }
    let change = match world.chance(30) {
        true => TopicChange::Pause,
        false => TopicChange::Stop,
    };
    if world.chance(25) {
        world.lose_tail().await;
        world.settles(PartitionState::Mirroring).await;
        world.give_up_the_rest();
        return world.end(TopicChange::Stop).await;
    }
    if world.chance(30) {
        world.overtake(World::write).await;
    }
    if world.chance(40) {
        world.lose_source().await;
    } else if change == TopicChange::Stop {
        for _ in 0..world.dice.random_range(0..4) {
            world.write();
        }
        // A stop takes open transactions for aborted, and records that are not replicated are not the source's yet.
        world.calm();
        // A slow follower may have been on its way.
        sleep(Duration::from_secs(5)).await;
        if world.chance(40) {
            world.leave_the_last_records().await;
        }
    }
    world.end(change).await;
}

impl World {
    /// The disorder ends, and the copy catches up.
    async fn heal(&mut self) {
        let was_troubled = self.states.is_troubled.load(Ordering::Relaxed);
        self.calm();
        if was_troubled {
            // A slow write of a state may be on its way.
            sleep(Duration::from_secs(4)).await;
        }
        self.order(TopicChange::Resume).await;
        self.settles(PartitionState::Mirroring).await;
    }

    /// A cluster is away for two minutes.
    async fn halt(&mut self) {
        let (side, cluster) = match self.chance(50) {
            true => (Side::Source, self.source.clone()),
            false => (Side::Destination, self.destination.clone()),
        };
        self.note(format!("the {side} is away"));
        warnings::take();
        cluster.die();
        self.write_plain();
        sleep(Duration::from_secs(120)).await;
        self.standstill_is_logged(side);
    }

    /// The source returns right before the stop, with records that only the stop can copy. The destination may lose them once more.
    async fn leave_the_last_records(&mut self) {
        self.note("the source is away");
        self.source.die();
        self.write_plain();
        self.pause(20_000).await;
        if self.chance(30) {
            self.restart(self.owner);
            self.pause(2_000).await;
        }
        self.note("the source is back");
        self.source.revive();
        if self.chance(50) {
            self.note("the destination's followers are slow, and its leader is deposed");
            self.destination
                .change(|state| (state.weather.slow, state.weather.deposed) = (100, 30));
        }
    }

    fn give_up_the_rest(&mut self) {
        self.excuses.given_up_from = Some(self.destination.state().log.high_watermark);
    }

    /// The source dies for good, often while a hole is being filled.
    async fn lose_source(&mut self) {
        if self.chance(50) {
            self.note("control records get no answer");
            self.destination
                .change(|state| state.weather.unconfirmed = 100);
            self.source
                .change(|state| state.log.write(state.epoch, 3, |delta| delta > 1, None));
        } else {
            let steps = self.dice.random_range(0..8);
            self.disorder(steps, false).await;
        }
        for _ in 0..self.dice.random_range(0..8) {
            self.write();
        }
        self.pause(1_000).await;
        self.note("the source dies");
        self.source.die();
        self.destination
            .change(|state| state.weather.unconfirmed = 0);
        self.give_up_the_rest();
    }

    /// The source loses its last records. They may be fetched by then, or copied.
    async fn lose_tail(&mut self) {
        self.write_plain();
        let end = self.source.state().log.end();
        self.settles(PartitionState::Mirroring).await;
        if self.chance(50) {
            self.note("the destination dies");
            self.destination.die();
        }
        for _ in 0..self.dice.random_range(1..3) {
            self.write_plain();
            self.pause(300).await;
        }
        self.note(format!("the source loses its records from {end} on"));
        let is_election = self.chance(50);
        self.excuses.lost_tail = self.source.change(|state| {
            let lost = state.log.visible().split_off(&end);
            state.log.truncate(end);
            state.has_lost_epochs = !is_election;
            lost
        });
        if is_election {
            self.note("another broker leads at the source");
            self.source.elect();
            for _ in 0..self.dice.random_range(0..3) {
                self.write_plain();
            }
        }
        self.pause(2_000).await;
        self.calm_here();
    }

    /// The operator pauses or stops, while the destination and the processes are disturbed.
    async fn end(&mut self, change: TopicChange) {
        let wanted = match change {
            TopicChange::Pause => PartitionState::Paused,
            _ => PartitionState::Stopped,
        };
        if self.chance(25) {
            self.lose_lease();
        }
        self.order(change).await;
        if self.recorded().doubts.gap.is_some() && self.chance(70) {
            self.meddle().await;
        }
        // A new owner would hide that this owner stands still.
        let most = if self.chance(40) { 1 } else { 6 };
        for _ in 0..self.dice.random_range(0..most) {
            self.pause(400).await;
            if self.chance(50) {
                self.shake().await;
            } else {
                let destination = self.destination.clone();
                self.disturb(&destination, Side::Destination);
            }
        }
        let longest = if self.chance(30) { 4_000 } else { 400 };
        self.pause(longest).await;
        self.calm_here();
        self.settles(wanted).await;
    }
}

#[test]
fn a_copy_never_differs_and_every_partition_reaches_what_is_wanted() {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse().ok());
    let (first, again) = match number("TRUEMIRROR_SEED") {
        Some(seed) => (seed, [].as_slice()),
        None => (1, ONCE_FAILED.as_slice()),
    };
    let schedules = number("TRUEMIRROR_SCHEDULES").unwrap_or(SCHEDULES);
    let fails = |seed: &u64| {
        let runtime = seeded_runtime(*seed);
        catch_unwind(AssertUnwindSafe(|| runtime.block_on(schedule(*seed)))).is_err()
    };
    let cores = std::thread::available_parallelism().unwrap().get();
    let failed: Vec<u64> = std::thread::scope(|scope| {
        let share = |core| {
            let seeds = again.iter().copied().chain(first..first + schedules);
            let seeds = seeds.skip(core).step_by(cores);
            scope.spawn(move || {
                let _collecting = warnings::collect();
                seeds.filter(fails).take(FAILURES).collect::<Vec<_>>()
            })
        };
        let threads: Vec<_> = (0..cores).map(share).collect();
        threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap())
            .collect()
    });
    assert!(
        failed.is_empty(),
        "repeat with TRUEMIRROR_SCHEDULES=1 and a TRUEMIRROR_SEED of {failed:?}"
    );
}
