//! End-to-end simulations, called *journeys*: repeated failovers and failbacks, with applications
//! that remember what they wrote and read.
//!
//! The processes and the operator's commands are the real ones. Two or three Kafka clusters, the
//! network and the clocks are in memory. The clock stands still while there is work, so a journey
//! of minutes takes a fraction of a second. The same seed always produces the same journey.
//!
//! | file | content |
//! |---|---|
//! | `runbook` | the operator's steps, and the checks after each step |
//! | `runbook/switches` | the same for a pair: switches, and a forgotten producer |
//! | `runbook/living_cluster` | a failover of a pair while producers stay on the old cluster |
//! | `runbook/old_sources` | the same for logs with lead-ins, holes and gaps, under each `method` |
//! | `runbook/cut_paths` | the same for three hosts with a faulty network |
//! | `runbook/one_way` | a mirror with a prefix or a late start |
//! | `runbook/lost_work` | a disaster under applications that read one topic and write another |
//! | `runbook/life` | a pair whose topics, groups, permissions and clusters change, and whose sites die or are split |
//! | `runbook/churn` | a pair whose topics are deleted, recreated and excluded at any moment |
//! | `runbook/outages` | a planned stop during which the source is down for some seconds |
//! | `runbook/remedies` | the operator who knows only `status` |
//! | `world` | the events that happen at any moment |
//! | `applications` | producers and consumer groups |
//! | `shared_clusters` | the bystander, its own pair, and clusters that are open by default |
//! | `secret` | the topic that one user must never read |
//! | `pipeline` | applications that read one topic, write another, and purge their input |
//! | `promises` | the comparison of a source and its copy |
//! | `judge` | checks that what the commands print is true |
//! | `statements` | parses what the commands print |
//! | `true_loss` | the records that a copy lacks while a command runs |
//! | `fillers` | the check that no consumer sees a filler |
//! | `announcements` | the deletions and truncations that `plan` and dry runs show |
//! | `deployment` | the processes of a mirror, and the commands |
//! | `broker_faults` | elections, and brokers that go down |

#![expect(clippy::future_not_send, reason = "a journey runs on one thread")]

mod announcements;
mod applications;
mod broker_faults;
mod deployment;
mod fillers;
mod judge;
mod pipeline;
mod promises;
mod runbook;
mod secret;
mod shared_clusters;
mod statements;
mod story;
mod true_loss;
mod world;

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::join5;
use truemirror_host::simulated;

use self::runbook::Operator;
use self::runbook::old_sources::{FillPhase, FillsUsed};
use self::story::Story;
use self::world::World;
use crate::kafka::{Cleaner, Fill};
use crate::{digest, seeds};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Failovers and failbacks, in which the operator stops and starts each mirror.
    WaysBack,
    /// Both mirrors of a pair run all the time, and the operator switches back and forth.
    Switches,
    /// A pair fails over while the old cluster is up, and producers keep writing to it.
    LivingCluster,
    /// The source's logs start above 0 and have offsets without records. During an outage of
    /// truemirror, more records expire before they are mirrored.
    OldSources,
    /// Three processes run the mirror, and two of them lose network connections.
    CutPaths,
    /// Administrators and deployment tools change both clusters of a pair.
    Life,
    /// A cluster of a pair loses its state topic, and expires records between two failovers to it.
    LostState,
    /// The mirror adds a prefix to topic names, or starts at the latest offset.
    OneWay,
    /// The source cluster dies while applications read one topic and write another.
    LostWork,
    /// Teams delete, recreate and exclude topics, also during outages, switches and failovers.
    Churn,
}

/// Combinations of `mirror.fill.method` and the state of the destination's log cleaner. The seeds
/// of `Kind::OldSources` cycle through them.
const FILLS: [(&str, Cleaner); 8] = [
    ("append", Cleaner::On),
    ("takeover", Cleaner::On),
    ("append", Cleaner::Stuck),
    ("takeover", Cleaner::Off),
    ("append", Cleaner::On),
    ("takeover", Cleaner::On),
    ("append", Cleaner::Off),
    ("control-records", Cleaner::On),
];

async fn copy_old_sources(story: Story, seed: u64) -> FillsUsed {
    let (method, cleaner) = FILLS[usize::try_from(seed).unwrap() % FILLS.len()];
    let world = World::with_fills(story, seed, method, cleaner);
    let without_end = join5(
        broker_faults::cause(&world),
        world.run_events(),
        world.clean_logs(),
        fillers::watch(&world.clusters[0]),
        fillers::watch(&world.clusters[1]),
    );
    let fills_used = tokio::select! {
        _ = without_end => panic!("the world has ended"),
        fills_used = Box::pin(Operator::copy_old_sources(&world)) => fills_used,
    };
    world.end().await;
    fills_used
}

async fn copy_one_way(story: Story, seed: u64) -> FillsUsed {
    let world = World::with_fills(
        story,
        seed,
        crate::chance::one_of(&["takeover", "control-records"]),
        Cleaner::Off,
    );
    tokio::select! {
        () = world.run_events() => {}
        () = broker_faults::cause(&world) => {}
        () = Box::pin(Operator::copy_one_way(&world)) => {}
    }
    world.end().await;
    FillsUsed::new()
}

async fn lose_source_of_pipeline(story: Story, seed: u64) -> FillsUsed {
    let world = World::with_fills(story, seed, "control-records", Cleaner::Off);
    tokio::select! {
        () = world.run_events() => {}
        () = broker_faults::cause(&world) => {}
        () = Box::pin(Operator::lose_source_of_pipeline(&world)) => {}
    }
    world.end().await;
    FillsUsed::new()
}

/// Runs a journey. Returns its event log, and either the fill techniques it used or its failures.
fn journey(kind: Kind, seed: u64) -> (String, Result<FillsUsed, String>) {
    let story = Story::default();
    let travelling = Box::pin(async {
        let _recording = story.record();
        simulated::start();

        // These kinds are handled outside of the large `select!` below. Another branch there would
        // change the order in which the futures are polled, and with it the events that each seed
        // produces.
        if kind == Kind::OldSources {
            return Box::pin(copy_old_sources(story.clone(), seed)).await;
        }
        if kind == Kind::OneWay {
            return Box::pin(copy_one_way(story.clone(), seed)).await;
        }
        if kind == Kind::LostWork {
            return Box::pin(lose_source_of_pipeline(story.clone(), seed)).await;
        }

        let world = World::new(story.clone(), kind, seed);
        if kind == Kind::LivingCluster {
            tokio::select! {
                () = world.run_events() => {}
                () = broker_faults::cause(&world) => {}
                () = Box::pin(Operator::leave_living_cluster(&world)) => {}
            }
            world.end().await;
            return FillsUsed::new();
        }
        if kind == Kind::Churn {
            tokio::select! {
                () = world.run_events() => {}
                () = broker_faults::cause(&world) => {}
                () = Box::pin(runbook::churn::pass_week(&world)) => {}
            }
            world.end().await;
            return FillsUsed::new();
        }
        if kind == Kind::LostState {
            tokio::select! {
                () = world.run_events() => {}
                () = Box::pin(runbook::life::expire_without_state(&world)) => {}
            }
            world.end().await;
            return FillsUsed::new();
        }
        tokio::select! {
            () = world.run_events() => {}
            () = broker_faults::cause(&world) => {}
            () = Box::pin(Operator::travel(&world)), if kind == Kind::WaysBack => {}
            () = Box::pin(Operator::switch_back_and_forth(&world)), if kind == Kind::Switches => {}
            () = Box::pin(Operator::lose_paths(&world)), if kind == Kind::CutPaths => {}
            () = Box::pin(runbook::life::live(&world)), if kind == Kind::Life => {}
        }
        world.end().await;
        FillsUsed::new()
    });

    let result = seeds::run(seed, travelling);
    let mut faults = story.objections();
    if faults.is_empty() {
        return (story.since(0), result);
    }
    faults.extend(result.err());
    (story.since(0), Err(faults.join(" | ")))
}

/// Runs `count` journeys, or as many as `TRUEMIRROR_JOURNEYS` says. The seeds below `count`, which
/// CI runs, must together use all of the `required` fill techniques.
fn assert_all_pass(kind: Kind, count: u64, required: &[(FillPhase, Fill)]) {
    let seeds = seeds::from_env("TRUEMIRROR_JOURNEYS", count);
    let taken = Mutex::new(FillsUsed::new());
    let has_hit_takeover = AtomicBool::new(![Kind::WaysBack, Kind::OldSources].contains(&kind));

    seeds::assert_all_pass(seeds.clone(), |seed| {
        let (story, result) = journey(kind, seed);
        println!(
            "requests of seed {seed} of {kind:?}: {:016x}",
            digest::of_requests()
        );
        if seeds.end == seeds.start + 1 {
            println!("{story}");
        }

        has_hit_takeover.fetch_or(
            story.contains("in_takeover=true downtime"),
            Ordering::Relaxed,
        );
        result.map(|fills_used| taken.lock().unwrap().extend(fills_used))
    });

    // Other seeds may miss a rare event by chance, which is no fault of the product.
    let has_seeds_of_ci = seeds.start == 0 && seeds.end >= count;
    if !has_seeds_of_ci {
        return;
    }

    assert!(
        has_hit_takeover.into_inner(),
        "no broker has gone down during a takeover"
    );

    let taken = taken.into_inner().unwrap();
    let missing: Vec<_> = required
        .iter()
        .filter(|fill| !taken.contains(*fill))
        .collect();
    assert!(
        missing.is_empty(),
        "no journey has taken these ways: {missing:?}"
    );
}

#[test]
fn repeated_failovers_and_failbacks_lose_nothing() {
    assert_all_pass(Kind::WaysBack, 100, &[]);
}

#[test]
fn planned_switches_between_two_clusters_lose_nothing() {
    assert_all_pass(Kind::Switches, 40, &[]);
}

#[test]
fn a_failover_beside_a_living_cluster_removes_no_later_record_without_approval() {
    assert_all_pass(Kind::LivingCluster, 24, &[]);
}

#[test]
fn offsets_are_preserved_with_a_topic_prefix_or_when_starting_at_the_latest_offset() {
    assert_all_pass(Kind::OneWay, 24, &[]);
}

#[test]
fn stream_processors_skip_no_input_after_a_failover_unless_the_topic_was_reported() {
    assert_all_pass(Kind::LostWork, 40, &[]);
}

#[test]
fn mirroring_continues_if_one_of_three_hosts_has_a_working_network() {
    assert_all_pass(Kind::CutPaths, 16, &[]);
}

#[test]
fn two_way_mirroring_recovers_from_random_changes_by_following_the_advice_of_status() {
    assert_all_pass(Kind::Life, 40, &[]);
}

#[test]
fn records_that_a_cluster_without_its_state_topic_has_expired_survive_a_failover_to_it() {
    assert_all_pass(Kind::LostState, 8, &[]);
}

#[test]
fn records_of_a_deleted_topic_are_kept_for_the_configured_time() {
    assert_all_pass(Kind::Churn, 24, &[]);
}

#[test]
fn every_fill_method_mirrors_empty_offset_ranges_without_visible_placeholder_records() {
    let required = [
        (FillPhase::FirstCopy, Fill::Jump),
        (FillPhase::FirstCopy, Fill::ServedHole),
        (FillPhase::FirstCopy, Fill::EmptyRecords),
        (FillPhase::FirstCopy, Fill::RecordsWithoutKey),
        (FillPhase::FirstCopy, Fill::ControlRecord),
        (FillPhase::Outage, Fill::Jump),
        (FillPhase::Outage, Fill::ServedHole),
        (FillPhase::Outage, Fill::EmptyRecords),
        (FillPhase::Outage, Fill::ControlRecord),
    ];
    assert_all_pass(Kind::OldSources, 32, &required);
}

#[test]
fn a_seed_repeats_exactly() {
    for (kind, seed) in [
        (Kind::WaysBack, 0),
        (Kind::WaysBack, 1),
        (Kind::WaysBack, 2),
        (Kind::Switches, 0),
        (Kind::Switches, 1),
        (Kind::OldSources, 0),
        (Kind::OldSources, 1),
        (Kind::CutPaths, 0),
        (Kind::Life, 0),
        (Kind::OneWay, 0),
        (Kind::LostWork, 0),
    ] {
        let (first, _) = journey(kind, seed);
        let first_digest = digest::of_requests();
        let (second, _) = journey(kind, seed);
        let second_digest = digest::of_requests();

        let mut lines = first.lines().zip(second.lines());
        assert_eq!(
            lines.find(|(first, second)| first != second),
            None,
            "seed {seed} of {kind:?}"
        );
        assert_eq!(first.len(), second.len(), "seed {seed} of {kind:?}");
        assert_eq!(first_digest, second_digest, "seed {seed} of {kind:?}");
    }
}
