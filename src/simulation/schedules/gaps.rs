//! Fault simulations for gaps. Here the mirror always fills a gap by appending empty records and
//! then deleting them, as it does for a lead-in. No consumer may see them, even if a leader
//! election hits the fill.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rand::Rng;
use tokio::time::{Instant, sleep};
use truemirror_domain::fill::FillStage;
use truemirror_domain::shard::TopicChange;
use truemirror_domain::side::Side;

use super::{World, warnings};
use crate::seeds;

/// The default number of simulation runs (schedules); `TRUEMIRROR_SCHEDULES` overrides it.
const SCHEDULES: u64 = 300;

/// The longest wait for the start of a fill.
const BEGIN: Duration = Duration::from_secs(5);

/// Runs one simulation. Returns the number of leader elections that happened in the middle of a
/// fill.
async fn schedule(world: &mut World) -> u32 {
    world.heal().await;
    world.exceptions.mirrored_from = Some(world.destination.state().log().end());

    let mut elections = 0;
    for _ in 0..world.rng.random_range(1..4) {
        // `recover` clears the gap that the partition's stored state reports. Otherwise the next
        // gap would be merged into that one, and the test could not notice if the new gap went
        // unreported.
        world.recover().await;
        world.leave_gap().await;
        for _ in 0..world.rng.random_range(0..6) {
            elections += u32::from(world.disturb_fill().await);
        }

        if world.chance(20) {
            world.give_up_the_rest();
            world.end(TopicChange::Stop).await;
            break;
        }
        world.heal().await;
    }
    elections
}

impl World {
    /// Lets retention delete source records before they are mirrored. Returns when the fill begins.
    async fn leave_gap(&mut self) {
        if self.chance(50) {
            self.note("the destination's followers are slow");
            self.destination
                .change(|state| state.faults.slow_followers = 100);
        }

        self.overtake(Self::write_plain).await;
        if self.chance(50) {
            self.write_plain();
        }

        let begun = Instant::now();
        while self.recorded().fill_stage == FillStage::None && begun.elapsed() < BEGIN {
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Injects one random fault. True if it was a leader election in the middle of the fill.
    async fn disturb_fill(&mut self) -> bool {
        let longest = if self.chance(30) { 2_000 } else { 100 };
        self.pause(longest).await;
        self.no_empty_record_is_shown();

        let destination = self.destination.clone();
        match self.rng.random_range(0..8) {
            0..3 => {
                self.note("another broker leads at the destination");
                destination.elect();
                return self.recorded().fill_stage == FillStage::Gap;
            }
            3 => self.disturb(&destination, Side::Destination),
            4 => self.overtake(Self::write_plain).await,
            5 => self.slow_down_states(true),
            _ => self.disturb_process().await,
        }
        false
    }
}

#[test]
fn filling_expired_offsets_leaves_no_empty_placeholder_record_visible_despite_faults() {
    let seeds = seeds::from_env("TRUEMIRROR_SCHEDULES", SCHEDULES);
    let is_ordinary = seeds.end - seeds.start >= SCHEDULES;
    let elections = AtomicU32::new(0);

    seeds::assert_all_pass(seeds, |seed| {
        let _collecting = warnings::collect();
        seeds::run(seed, async {
            let mut world = World::new(seed, Some(Duration::ZERO)).await;
            elections.fetch_add(schedule(&mut world).await, Ordering::Relaxed);
        })
    });

    assert!(
        elections.into_inner() > 0 || !is_ordinary,
        "no election has hit a fill"
    );
}
