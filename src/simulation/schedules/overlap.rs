//! Fault simulations for a backlog of small transactions. To catch up faster, the mirror overlaps
//! its appends. A batch can then land at a wrong offset, but only if a leader is deposed and
//! elected again, and that must always be reported.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::Rng;
use tokio::time::sleep;
use truemirror_domain::reasons::Code;
use truemirror_domain::shard::TopicChange;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::types::{LeaderEpoch, ProducerId};

use super::process::key;
use super::{World, warnings};
use crate::kafka::State;
use crate::seeds;

/// The default number of simulation runs (schedules); `TRUEMIRROR_SCHEDULES` overrides it.
const SCHEDULES: u64 = 300;

const TRANSACTIONS: usize = 90;

/// The time to let the effects of faults play out. It is longer than a late response, slow
/// followers, and the mirror's check of the destination's log end after them.
const AFTERMATH: Duration = Duration::from_secs(40);

#[derive(Debug, Default)]
struct Counts {
    overlapped: AtomicU64,
    damaged: AtomicU64,
}

/// The first offset at which a destination partition differs from its source.
#[derive(Debug)]
struct Damage {
    key: MirrorPartition,
    offset: i64,
}

async fn schedule(world: &mut World, counts: &Counts) {
    world.heal().await;
    let backlog_start = world.write_backlog();
    let overlaps = |state: &mut State| state.has_overlapped.then_some(());
    if world
        .destination
        .wait_for(AFTERMATH, overlaps)
        .await
        .is_some()
    {
        counts.overlapped.fetch_add(1, Ordering::Relaxed);
    }

    if world.chance(10) {
        world.order(TopicChange::Stop).await;
        world.settles(PartitionState::Stopped).await;
        return world.ends_are_equal();
    }

    let loses_source = world.chance(35);
    if loses_source {
        world.note("the source dies");
        world.source.die();
    }
    for _ in 0..world.rng.random_range(1..5) {
        world.disturb_overlap().await;
    }
    world.pause(2_000).await;
    world.calm_here();
    world.order(TopicChange::Resume).await;
    sleep(AFTERMATH).await;

    let damages = world.damages(backlog_start);
    if !damages.is_empty() {
        counts.damaged.fetch_add(1, Ordering::Relaxed);
        for damage in &damages {
            world.a_leader_has_returned(damage);
            if !loses_source {
                world.has_failed_for_good(damage);
            }
        }
        world.a_stop_names(&damages).await;
    } else if loses_source {
        world.give_up_the_rest();
        world.end(TopicChange::Stop).await;
    } else {
        world.heal().await;
    }
}

impl World {
    /// Writes many small transactions to each source partition. Returns the first offset of this
    /// backlog in partition 0.
    fn write_backlog(&mut self) -> i64 {
        self.note("the source gets many small transactions");
        let start = self.source.state().log().end();
        let producer = ProducerId(9);
        let rng = &mut self.rng;
        self.source.change(|state| {
            let partitions = state.topics.get_mut("t").unwrap().partitions.iter_mut();
            for log in partitions.map(|partition| &mut partition.log) {
                for _ in 0..TRANSACTIONS {
                    log.write(rng.random_range(1..3), |_| true, Some(producer));
                    log.decide(producer, rng.random_ratio(9, 10));
                }
            }
        });
        start
    }

    async fn disturb_overlap(&mut self) {
        self.pause(60).await;
        let destination = self.destination.clone();
        match self.rng.random_range(0..8) {
            0 | 1 => {
                self.note("the destination's leader is deposed and returns");
                destination.elect();
                self.pause(3).await;
                destination.elect();
            }
            2..5 => self.disturb(&destination, Side::Destination),
            5 => self.order(TopicChange::Pause).await,
            _ => self.disturb_process().await,
        }
    }

    /// Returns the first difference in each partition. Partition 0 is compared only from
    /// `backlog_start` on, because it may lack earlier records that expired before they were
    /// mirrored.
    fn damages(&self, backlog_start: i64) -> Vec<Damage> {
        let source = self.source.state();
        let destination = self.destination.state();
        let originals = source.topics["t"].partitions.iter();
        let pairs = (0..).zip(originals.zip(&destination.topics["t"].partitions));

        let damages = pairs.filter_map(|(index, (original, copy))| {
            let seen = original.log.visible();
            let copied = copy.log.visible();
            let from = if index == 0 { backlog_start } else { 0 };
            let offset = (from..copy.log.end()).find(|at| seen.get(at) != copied.get(at))?;
            let key = MirrorPartition::new(&key().mirror, &key().partition.topic, index);
            Some(Damage { key, offset })
        });
        damages.collect()
    }

    /// Asserts that the damage happened only after a deposed leader was elected again. The two
    /// brokers lead alternately, so the first leader is back after two elections, when leader epoch
    /// 1 has ended.
    fn a_leader_has_returned(&self, damage: &Damage) {
        let mut state = self.destination.state();
        let log = &state
            .partition("t", damage.key.partition.partition)
            .unwrap()
            .log;
        let (_, end_before_return) = log.end_of(LeaderEpoch(1)).unwrap();
        assert!(
            damage.offset >= end_before_return,
            "{damage:?} before two elections\n{}",
            self.story
        );
    }

    fn has_failed_for_good(&self, damage: &Damage) {
        let recorded = self.operator.model().partition(&damage.key).unwrap();
        let reason = recorded.reason.clone().unwrap_or_default();
        assert!(
            recorded.has_failed_for_good()
                && reason.is(Code::MisplacedAppend)
                && recorded.divergence.is_none(),
            "{damage:?} in {recorded:?}\n{}",
            self.story
        );
    }

    /// Stops mirroring, and asserts that this logs a warning for each damage and does not count the
    /// damaged offsets as mirrored. That must also hold if the process has just restarted.
    async fn a_stop_names(&mut self, damages: &[Damage]) {
        if self.chance(50) {
            self.restart(self.owner);
        }
        self.order(TopicChange::Stop).await;
        sleep(3 * AFTERMATH).await;

        let lines = warnings::take();
        let story = &self.story;
        for damage @ Damage { key, offset } in damages {
            let turn = self.operator.model().history(key).unwrap();
            assert!(
                turn.log_end.is_some() && turn.copied_end <= *offset,
                "{damage:?} in {turn:?}\n{story}"
            );

            let is_named = lines.iter().any(|line| {
                let from = line
                    .get("unconfirmed_from")
                    .map(|from| from.parse::<i64>().unwrap());
                from.is_some_and(|from| from <= *offset)
                    && line["partition"] == key.partition.partition.to_string()
            });
            assert!(is_named, "no WARN names {damage:?}: {lines:?}\n{story}");
        }
    }
}

#[test]
fn appends_that_do_not_wait_for_replication_never_corrupt_the_destination_unreported() {
    let seeds = seeds::from_env("TRUEMIRROR_SCHEDULES", SCHEDULES);
    let total = seeds.end - seeds.start;
    let counts = Counts::default();

    seeds::assert_all_pass(seeds, |seed| {
        let _collecting = warnings::collect();
        seeds::run(seed, async {
            schedule(&mut World::new(seed, None).await, &counts).await;
        })
    });

    println!("{total} schedules: {counts:?}");
    if total >= SCHEDULES {
        assert!(counts.overlapped.into_inner() > total / 3);
        assert!(counts.damaged.into_inner() > 0);
    }
}
