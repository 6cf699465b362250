//! The main fault simulation of one mirror. Each schedule injects random faults, lets the mirror
//! recover, and then plays an ending that chance alone would rarely reach, such as a stop while the
//! source dies. `promises` checks the results.
//!
//! One of two processes owns the partition.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::Rng;
use tokio::time::sleep;
use truemirror_domain::shard::TopicChange;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::state::PartitionState;

use super::{World, warnings};
use crate::seeds;

/// The default number of schedules; `TRUEMIRROR_SCHEDULES` overrides it.
const SCHEDULES: u64 = 2_000;

async fn schedule(world: &mut World) {
    if world.chance(15) {
        // In this ending, the stop comes before the partition is MIRRORING, or right after that. A
        // stop counts only replicated records of the source, so replicate them first.
        world.source.change(|state| state.log_mut().replicate());
        world.pause(900).await;
        world.exceptions.may_keep_lead_in = world.recorded().state != PartitionState::Mirroring;
        world.give_up_the_rest();
        return world.end(TopicChange::Stop).await;
    }

    let steps = world.rng.random_range(0..24);
    world.inject_faults(steps, true).await;
    world.heal().await;
    if world.chance(15) {
        // `recover` clears the range of expired records that the partition's stored state reports.
        // Otherwise the next such range would be merged into that one, and the test could not
        // notice if the new range went unreported.
        world.recover().await;
        world.outrun().await;
        world.heal().await;
    }
    if world.chance(3) {
        world.halt().await;
        world.heal().await;
    }

    if world.chance(10) {
        return world.stop_cleanly().await;
    }
    if world.chance(5) {
        return world.stop_beside_frozen_owner().await;
    }

    let change = if world.chance(30) {
        TopicChange::Pause
    } else {
        TopicChange::Stop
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
        for _ in 0..world.rng.random_range(0..4) {
            world.write();
        }
        // A stop treats open transactions as aborted, and ignores source records that are not
        // replicated yet. So commit the transactions and end the faults, to make the stop mirror
        // everything.
        world.calm();
        // A slow follower of the source may still be catching up.
        sleep(Duration::from_secs(5)).await;
        if world.chance(40) {
            world.leave_the_last_records().await;
        }
    }
    world.end(change).await;
}

impl World {
    /// Ends the faults, and waits until the destination has caught up.
    pub(super) async fn heal(&mut self) {
        let was_slow = self.states.is_slow.load(Ordering::Relaxed);
        self.calm();
        if was_slow {
            // A delayed write of the partition's state may still be in flight.
            sleep(Duration::from_secs(4)).await;
        }
        self.order(TopicChange::Resume).await;
        self.settles(PartitionState::Mirroring).await;
    }

    /// Takes a cluster down for two minutes, and checks that the stall is logged.
    async fn halt(&mut self) {
        let (side, cluster) = if self.chance(50) {
            (Side::Source, self.source.clone())
        } else {
            (Side::Destination, self.destination.clone())
        };

        self.note(format!("the {side} is away"));
        warnings::take();
        cluster.die();
        self.write_plain();
        sleep(Duration::from_secs(120)).await;
        self.standstill_is_logged(side);
    }

    /// Takes the source down, and brings it back right before the stop, with records that only the
    /// stop can mirror. The destination may then lose them in a leader election, so that they must
    /// be mirrored again.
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
            self.destination.change(|state| {
                state.faults.slow_followers = 100;
                state.faults.deposed_leaders = 30;
            });
        }
    }

    /// Allows the coming stop to leave out the records that the destination does not have yet.
    pub(super) fn give_up_the_rest(&mut self) {
        self.exceptions.given_up_from = Some(self.destination.state().log().high_watermark());
    }

    /// Makes the source fail permanently, often while the mirror is appending control records to
    /// fill offsets that have no record.
    async fn lose_source(&mut self) {
        if self.chance(50) {
            self.note("control records get no answer");
            self.destination
                .change(|state| state.faults.unconfirmed_markers = 100);
            self.source
                .change(|state| state.log_mut().write(3, |delta| delta > 1, None));
        } else {
            let steps = self.rng.random_range(0..8);
            self.inject_faults(steps, false).await;
        }

        for _ in 0..self.rng.random_range(0..8) {
            self.write();
        }

        self.pause(1_000).await;
        self.note("the source dies");
        self.source.die();
        self.destination
            .change(|state| state.faults.unconfirmed_markers = 0);
        self.give_up_the_rest();
    }

    /// Makes the source lose its last records. The mirror may have fetched or even appended them by
    /// then.
    async fn lose_tail(&mut self) {
        self.write_plain();
        let end = self.source.state().log().end();
        self.settles(PartitionState::Mirroring).await;

        if self.chance(50) {
            self.note("the destination dies");
            self.destination.die();
        }
        for _ in 0..self.rng.random_range(1..3) {
            self.write_plain();
            self.pause(300).await;
        }

        self.note(format!("the source loses its records from {end} on"));
        let is_election = self.chance(50);
        self.exceptions.lost_tail = self.source.change(|state| {
            let lost = state.log().visible().split_off(&end);
            state.log_mut().truncate(end);
            state.has_lost_epochs = !is_election;
            lost
        });

        if is_election {
            self.note("another broker leads at the source");
            self.source.elect();
            for _ in 0..self.rng.random_range(0..3) {
                self.write_plain();
            }
        }

        self.pause(2_000).await;
        self.calm_here();
    }

    /// Pauses or stops mirroring, while faults hit the destination and the processes.
    pub(super) async fn end(&mut self, change: TopicChange) {
        let desired = match change {
            TopicChange::Pause => PartitionState::Paused,
            _ => PartitionState::Stopped,
        };

        if self.chance(25) {
            self.lose_lease();
        }
        self.order(change).await;
        if self.recorded().data_loss.gap.is_some() && self.chance(70) {
            self.recover_during_writes().await;
        }

        // Often inject no more faults, because a change of owner would hide that the present owner
        // is stalled.
        let most = if self.chance(40) { 1 } else { 6 };
        for _ in 0..self.rng.random_range(0..most) {
            self.pause(400).await;
            if self.chance(50) {
                self.disturb_process().await;
            } else {
                let destination = self.destination.clone();
                self.disturb(&destination, Side::Destination);
            }
        }

        let longest = if self.chance(30) { 4_000 } else { 400 };
        self.pause(longest).await;
        self.calm_here();
        self.settles(desired).await;
        if desired == PartitionState::Stopped {
            self.write_after_stop().await;
        }
    }

    /// Writes to the source after the stop, and gives late requests time to arrive. No further
    /// record may reach the destination.
    async fn write_after_stop(&mut self) {
        self.write_plain();
        sleep(Duration::from_secs(10)).await;
        self.no_record_follows_the_stop();
    }

    /// Stops mirroring long after the faults have ended, which must leave both logs with the same
    /// end. The owner may restart or change just before the stop.
    async fn stop_cleanly(&mut self) {
        // Responses from the period of faults may still be lost.
        sleep(Duration::from_secs(150)).await;
        self.write_plain();
        self.pause(100).await;
        match self.rng.random_range(0..3) {
            0 => self.restart(self.owner),
            1 => self.hand_over().await,
            _ => {}
        }
        self.pause(3_000).await;
        self.order(TopicChange::Stop).await;
        self.settles(PartitionState::Stopped).await;
        self.ends_are_equal();
        self.write_after_stop().await;
    }

    /// Freezes the owner beyond its session, and lets the other process stop the partition. The
    /// former owner then wakes up while the source is still up, and must not append anything.
    async fn stop_beside_frozen_owner(&mut self) {
        let from = self.owner;
        self.note(format!("process {from} is frozen beyond its session"));
        self.processes[from].freeze();
        self.processes[from].expire();
        if self.chance(50) {
            self.write_plain();
        }
        sleep(Duration::from_secs(10)).await;
        self.rebalance(1 - from);
        self.order(TopicChange::Stop).await;
        self.settles(PartitionState::Stopped).await;
        self.write_plain();
        self.note(format!("process {from} wakes up"));
        self.processes[from].thaw();
        self.write_after_stop().await;
    }
}

/// Runs a schedule. Returns the digest of its requests.
fn simulate(seed: u64) -> Result<u64, String> {
    let _collecting = warnings::collect();
    seeds::run(seed, async {
        let mut world = World::new(seed, None).await;
        schedule(&mut world).await;
        world.digest()
    })
}

#[test]
fn under_random_faults_the_copy_stays_identical_and_reaches_its_desired_state() {
    let seeds = seeds::from_env("TRUEMIRROR_SCHEDULES", SCHEDULES);
    seeds::assert_all_pass(seeds, |seed| {
        simulate(seed).map(|digest| println!("requests of seed {seed}: {digest:016x}"))
    });
}

#[test]
fn a_seed_repeats_exactly() {
    for seed in 0..20 {
        assert_eq!(simulate(seed), simulate(seed), "seed {seed}");
    }
}
