//! Measures how quickly a stop makes hundreds of partitions writable. The source is alive, has just
//! died, is already known to be down, or has been dead since before truemirror restarted.

use std::time::Duration;

use serde_json::Value;

use crate::support::daemon::{Daemon, config};
use crate::support::kafka::unique;
use crate::support::pairs::proxied_pair;
use crate::support::poll_until;
use crate::support::producer::{Load, records};
use crate::support::proxy::Mode;
use crate::support::status::{check_time_limit, partitions, scaled};
use crate::support::steps::{all_ends, produce, restart, stop_and_time};

/// The time for the stop itself.
const WORK: Duration = Duration::from_secs(3);

/// A process waits this long before it counts a source as down.
const SILENCE: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread")]
async fn stopping_a_mirror_under_load_is_quick_with_a_live_source_and_with_a_dead_one() {
    let width: i32 = scaled(40, 200);
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topics: Vec<String> = ["live", "dead", "down", "restarted"]
        .iter()
        .map(|name| unique(name))
        .collect();
    let names: Vec<&str> = topics.iter().map(String::as_str).collect();
    for topic in &names {
        source.create_topic(topic, width, 1, &[]).await;
    }
    let all: Vec<(String, i32)> = topics
        .iter()
        .flat_map(|topic| (0..width).map(move |p| (topic.clone(), p)))
        .collect();
    let load = Load::start(&source.direct_bootstrap(), 1_000, &all);
    let from = source.bootstrap();
    let to = destination.direct_bootstrap();
    let mut daemon = Daemon::start_with(
        &config(&from, &to, &names, ""),
        crate::support::daemon::ALL_LINES,
    );
    // Also wait until the lag is small, because the first copy is not being measured.
    daemon
        .wait_until("all are MIRRORING", |status| {
            let in_step = |one: &&Value| {
                one["state"] == "MIRRORING" && one["lag_records"].as_i64().is_some_and(|n| n < 50)
            };
            partitions(status).iter().filter(in_step).count() == all.len()
        })
        .await;
    let [live, dead, down, restarted] = &*names else {
        panic!("four topics");
    };
    let count = width as usize;
    let mut took = vec![stop_and_time(&mut daemon, live, count).await];
    source.proxy().set_mode_of_all(Mode::Refuse);
    took.push(stop_and_time(&mut daemon, dead, count).await);
    took.push(stop_and_time(&mut daemon, down, count).await);
    restart(&mut daemon).await;
    poll_until("ready", async || match daemon.get("/readyz").await? {
        (200, _) => Ok(()),
        (code, words) => Err(format!("{code}: {words}")),
    })
    .await;
    took.push(stop_and_time(&mut daemon, restarted, count).await);
    load.stop().await;
    let barriers = daemon.log_lines_with(&[" stopped ", "fenced=true"]);
    assert_eq!(barriers.len(), all.len());
    let limits = [
        ("alive", WORK),
        ("dead", SILENCE + WORK),
        ("known to be down", WORK),
        ("dead since before a restart", SILENCE + WORK),
    ];
    for ((source, limit), took) in limits.into_iter().zip(took) {
        let what = format!("{width} partitions STOPPED under load, source {source}");
        check_time_limit(limit, &what, took);
    }
    for topic in &names {
        let ended = all_ends(destination, topic).await;
        produce(destination, topic, 0, &records(5, 1)).await;
        let mut now = all_ends(destination, topic).await;
        *now.get_mut(&0).unwrap() -= 1;
        assert_eq!(now, ended, "writable, and nothing else comes");
    }
}
