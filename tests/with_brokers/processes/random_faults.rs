//! Injects random faults under load: kills, freezes, leader elections and dropped connections, with
//! three brokers, three truemirror processes and three mirrors. Afterwards all records must be
//! equal, and the state topic must show that each state had one writer at a time. The test needs
//! its clusters to itself.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::processes::single_writer::{STATE_PARTITIONS, assert_single_writer};
use crate::support::checker::{CheckOptions, assert_equal};
use crate::support::daemon::{
    Daemon, SHORT_SESSION, another_mirror, beside, config, member, state_topic, verified,
};
use crate::support::ends::{ends, wait_for_same_end};
use crate::support::kafka::{ClusterOptions, KafkaCluster, unique};
use crate::support::pairs::three_destinations;
use crate::support::poll_until;
use crate::support::process::signal;
use crate::support::producer::Load;
use crate::support::status::{scaled, seed};

/// Each has a third of the topics.
const MIRRORS: [&str; 3] = ["test", "second", "third"];

/// The topics of one mirror.
fn topics_of<'t>(topics: &[&'t str], mirror: usize) -> Vec<&'t str> {
    topics
        .iter()
        .copied()
        .skip(mirror)
        .step_by(MIRRORS.len())
        .collect()
}

fn sidecar(source: &KafkaCluster, destination: &KafkaCluster, topics: &[&str], id: i32) -> Daemon {
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let mut text = verified(&config(&from, &to, &topics_of(topics, 0), ""));
    for (index, name) in MIRRORS.iter().enumerate().skip(1) {
        text += &another_mirror(name, &from, &topics_of(topics, index));
    }
    let text = member(&text, &id.to_string(), SHORT_SESSION);
    Daemon::start(&beside(&text, id))
}

/// Returns how many partitions a sidecar owns across all mirrors, and how many of them are
/// MIRRORING.
fn share(status: &Value) -> (usize, usize) {
    let mirrors = status["mirrors"].as_array().unwrap();
    let partitions = mirrors
        .iter()
        .flat_map(|mirror| mirror["partitions"].as_array().unwrap());
    let states: Vec<&Value> = partitions.map(|partition| &partition["state"]).collect();
    let mirroring = states.iter().filter(|state| **state == "MIRRORING").count();
    (states.len(), mirroring)
}

/// Waits until every partition is MIRRORING at exactly one sidecar.
async fn calm(sidecars: &mut [Daemon], all: usize) -> Duration {
    let since = Instant::now();
    poll_until("all partitions are MIRRORING", async || {
        let mut found = Vec::new();
        for daemon in sidecars.iter_mut() {
            let status = daemon.status().await?;
            found.push(share(&status));
        }
        let right = found.iter().map(|(have, _)| have).sum::<usize>() == all
            && found.iter().map(|(_, mirroring)| mirroring).sum::<usize>() == all;
        if right {
            Ok(())
        } else {
            Err(format!("{found:?}"))
        }
    })
    .await;
    since.elapsed()
}

/// For `tests/run full`: the test needs five nodes.
mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn random_kills_freezes_and_elections_keep_records_and_state_consistent() {
        let source = KafkaCluster::start(ClusterOptions::new("source").proxied()).await;
        let lent = three_destinations().await;
        let destination = lent.destination;
        let topics: Vec<String> = (0..scaled(6, 40))
            .map(|n| unique(&format!("storm{n}")))
            .collect();
        // 300 partitions in all at full scale.
        let width = |topic: usize| scaled(3, 7 + i32::try_from(topic % 2).unwrap());
        let names: Vec<&str> = topics.iter().map(String::as_str).collect();
        for (index, topic) in names.iter().enumerate() {
            source.create_topic(topic, width(index), 1, &[]).await;
        }
        let targets: Vec<(String, i32)> = topics
            .iter()
            .enumerate()
            .flat_map(|(index, topic)| (0..width(index)).map(move |p| (topic.clone(), p)))
            .collect();
        let all = targets.len();
        let load = Load::start(&source.direct_bootstrap(), 1_000, &targets);
        let mut sidecars: Vec<Daemon> = (1..=3)
            .map(|id| sidecar(&source, destination, &names, id))
            .collect();
        calm(&mut sidecars, all).await;

        let mut dice = StdRng::seed_from_u64(seed());
        let until = Instant::now() + scaled(Duration::from_secs(25), Duration::from_secs(600));
        let mut weather: BTreeMap<&str, u32> = BTreeMap::new();
        while Instant::now() < until {
            sleep(Duration::from_millis(dice.random_range(0..2_000))).await;
            let victim = dice.random_range(0..sidecars.len());
            match dice.random_range(0..10) {
                0..5 => {
                    *weather.entry("sidecars killed").or_default() += 1;
                    sidecars[victim].kill();
                    sleep(Duration::from_millis(dice.random_range(0..1_000))).await;
                    sidecars[victim].start_again();
                }
                5..7 => {
                    *weather
                        .entry("sidecars killed for longer than a session")
                        .or_default() += 1;
                    sidecars[victim].kill();
                    sleep(Duration::from_secs(8)).await;
                    sidecars[victim].start_again();
                }
                7 => {
                    *weather.entry("connections cut").or_default() += 1;
                    let cluster = if dice.random_bool(0.5) {
                        &source
                    } else {
                        destination
                    };
                    cluster.proxy().close_connections(None);
                }
                8 => {
                    *weather
                        .entry("sidecars frozen for longer than a session")
                        .or_default() += 1;
                    let pid = sidecars[victim].pid().unwrap();
                    signal(pid, "STOP");
                    sleep(Duration::from_secs(8)).await;
                    signal(pid, "CONT");
                }
                _ => {
                    *weather.entry("brokers killed").or_default() += 1;
                    let broker = dice.random_range(1..=3);
                    destination.kill(broker);
                    sleep(Duration::from_millis(dice.random_range(0..3_000))).await;
                    destination.start_again(broker);
                    destination.wait_ready().await;
                }
            }
        }
        eprintln!("{weather:?}");
        let calm_after = calm(&mut sidecars, all).await;
        eprintln!("all MIRRORING {calm_after:?} after the storm");
        load.stop().await;
        let from = source.direct_bootstrap();
        let to = destination.direct_bootstrap();
        wait_for_same_end(&from, &to, &names).await;
        assert_equal(&from, &to, &names, &CheckOptions::default()).await;
        for daemon in &sidecars {
            daemon.assert_no_partition_failed();
        }
        let state = state_topic(&topics_of(&names, 0));
        let held = ends(&to, &state, "read_committed").await;
        assert_eq!(held.len(), STATE_PARTITIONS as usize);
        let writes = tokio::task::spawn_blocking(move || assert_single_writer(&to, &state))
            .await
            .unwrap();
        eprintln!("{writes} states written, each on top of the one before");
    }
}
