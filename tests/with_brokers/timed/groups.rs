//! Measures how quickly the offsets of many consumer groups reach the destination, and how much CPU
//! a sync round costs when nothing has changed.

use std::time::Duration;

use futures::{StreamExt, stream};

use crate::eventually;
use crate::support::daemon::{Daemon, config};
use crate::support::groups::{commit, committed};
use crate::support::kafka::{shared_pair, unique};
use crate::support::poll_until;
use crate::support::process::cpu_time;
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::settings::Settings;
use crate::support::status::{check_time_limit, partitions, scaled, wait_rounds};

#[tokio::test(flavor = "multi_thread")]
async fn offsets_of_a_thousand_groups_are_synced_in_seconds_and_cost_little_after_that() {
    const PARTITIONS: i32 = 50;
    let (groups, topics) = scaled((200, 4), (1_000, 100));
    let (source, destination) = shared_pair().await;
    let prefix = unique("many");
    let names: Vec<String> = (0..topics).map(|n| format!("{prefix}-{n}")).collect();
    let producer = Producer::new(&source.bootstrap(), &ProducerOptions::default()).await;
    for topic in &names {
        source.create_topic(topic, PARTITIONS, 1, &[]).await;
    }
    let topic = &names[0];
    for partition in 0..PARTITIONS {
        producer.produce(topic, partition, &records(1, 10)).await;
    }
    let group = |number: usize| format!("{prefix}-g-{number}");
    let offsets: Vec<_> = (0..PARTITIONS).map(|p| (topic.as_str(), p, 7)).collect();
    stream::iter(0..groups)
        .for_each_concurrent(16, async |number| {
            commit(source, &group(number), &offsets, "").await;
        })
        .await;
    let extra = format!("[mirror.groups]\ninterval = \"2s\"\ninclude = [\"{prefix}-g-.*\"]\n");
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let pattern = format!("{prefix}-[0-9]+");
    let text = config(&from, &to, &[&pattern], &extra);
    let mut daemon = Daemon::start(&text.set("mirror.metadata_refresh_interval", "30s"));
    let all = (groups as f64) * f64::from(PARTITIONS);
    let name = "truemirror_group_offsets_committed_total";
    // Groups of partitions that are not MIRRORING yet wait for the next round.
    let mut longest = 0.0_f64;
    poll_until("all offsets are committed", async || {
        let rounds = daemon.metric_sum("truemirror_sync_round_seconds", &[("task", "groups")]);
        longest = longest.max(rounds.await);
        let done = daemon.metric_sum(name, &[]).await;
        // A commit whose response was lost is repeated, so the count can be higher.
        (done >= all)
            .then_some(())
            .ok_or_else(|| format!("{done} of {all}"))
    })
    .await;
    for number in [0, groups / 2, groups - 1] {
        eventually!(
            "the offsets of a group",
            [found = committed(destination, &group(number)).await],
            found.len() == offsets.len() && found.values().all(|(offset, _)| *offset == 7)
        );
    }
    let what = format!("the longest round of {groups} groups with {PARTITIONS} offsets each");
    check_time_limit(
        Duration::from_secs(10),
        &what,
        Duration::from_secs_f64(longest),
    );
    let count = (topics as usize) * (PARTITIONS as usize);
    daemon
        .wait_until("all are mirroring", |status| {
            let mirroring = partitions(status)
                .iter()
                .filter(|p| p["state"] == "MIRRORING");
            mirroring.count() == count
        })
        .await;
    // Measure three rounds, including everything else that the process does meanwhile.
    wait_rounds(&mut daemon, "groups", 1).await;
    let pid = daemon.pid().unwrap();
    let before = cpu_time(pid).unwrap();
    wait_rounds(&mut daemon, "groups", 3).await;
    let each = (cpu_time(pid).unwrap() - before) / 3;
    let what = format!("processor time of a round of {count} partitions and {groups} groups");
    check_time_limit(Duration::from_secs(2), &what, each);
}
