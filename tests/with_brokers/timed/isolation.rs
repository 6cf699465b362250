//! Tests that a frozen broker or one mirror's backlog delays only the affected partitions. The
//! tests measure time, so they run one at a time.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::eventually;
use crate::support::checker::{CheckOptions, assert_equal};
use crate::support::daemon::{Daemon, another_mirror, config};
use crate::support::ends::{ends, wait_for_same_end};
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::pairs::{three_destinations, three_sources};
use crate::support::poll_until;
use crate::support::process::signal;
use crate::support::producer::{Load, every_partition};
use crate::support::status::{check_time_limit, count, partition, scaled};
use crate::support::steps::start;
use crate::support::stillness::StallWatch;

const PARTITIONS: i32 = 6;

/// Returns the destination's log end offsets by partition, for those whose leaders respond.
async fn known_ends(daemon: &mut Daemon, topic: &str) -> Result<BTreeMap<i64, i64>, String> {
    let status = daemon.status().await?;
    let partitions = status["mirrors"][0]["partitions"]
        .as_array()
        .expect("partitions")
        .clone();
    let ends = partitions
        .iter()
        .filter(|partition| partition["topic"] == topic)
        .filter_map(|p| {
            Some((
                p["partition"].as_i64()?,
                p["destination_log_end_offset"].as_i64()?,
            ))
        });
    Ok(ends.collect())
}

/// Freezes a broker of `victim`; partitions that it does not lead on that side must go on.
async fn freeze(
    source: &KafkaCluster,
    destination: &KafkaCluster,
    victim: &KafkaCluster,
    topic: &'static str,
) {
    let partitions = every_partition(topic, PARTITIONS);
    let load = Load::start(&source.bootstrap(), 1_000, &partitions);
    let mut daemon = Daemon::start(&config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[topic],
        "[mirror.fetch]\nmax_bytes = \"4MiB\"\n",
    ));
    daemon
        .wait_until("records flow", |status| {
            let partitions = status["mirrors"][0]["partitions"].as_array();
            partitions.is_some_and(|found| {
                found.len() == 6
                    && found.iter().all(|p| {
                        p["destination_log_end_offset"]
                            .as_i64()
                            .is_some_and(|end| end > 0)
                    })
            })
        })
        .await;
    let frozen = victim.leader_of(topic, 0).await;
    let leaders = victim.partitions(topic).await.unwrap();
    victim.pause(frozen);
    let others: Vec<i64> = leaders
        .iter()
        .filter(|(_, view)| view.leader != Some(frozen))
        .map(|(partition, _)| i64::from(*partition))
        .collect();
    assert!(!others.is_empty(), "{leaders:?}");
    let mut before = known_ends(&mut daemon, topic).await.expect("status");
    for _ in 0..scaled(5, 30) {
        let since = Instant::now();
        before = poll_until(
            &format!("the partitions {others:?}, which broker {frozen} does not lead, go on"),
            async || {
                let now = known_ends(&mut daemon, topic).await?;
                let go_on = others.iter().all(|p| now[p] > before[p]);
                if go_on {
                    Ok(now)
                } else {
                    Err(format!("{now:?} after {before:?}"))
                }
            },
        )
        .await;
        check_time_limit(
            Duration::from_secs(6),
            "all others went on",
            since.elapsed(),
        );
    }
    victim.resume(frozen);
    let awake = Instant::now();
    load.stop().await;
    wait_for_same_end(
        &source.direct_bootstrap(),
        &destination.direct_bootstrap(),
        &[topic],
    )
    .await;
    eprintln!("equal ends {:?} after the broker woke", awake.elapsed());
    assert_equal(
        &source.direct_bootstrap(),
        &destination.direct_bootstrap(),
        &[topic],
        &CheckOptions::default(),
    )
    .await;
    daemon.assert_no_partition_failed();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_source_broker_delays_only_its_own_partitions() {
    let lent = three_sources().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic: &'static str = Box::leak(unique("frozen").into_boxed_str());
    // One replica each: nobody takes over.
    source.create_topic(topic, PARTITIONS, 1, &[]).await;
    freeze(source, destination, source, topic).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_destination_broker_starves_no_other() {
    let lent = three_destinations().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic: &'static str = Box::leak(unique("frozen").into_boxed_str());
    source.create_topic(topic, PARTITIONS, 1, &[]).await;
    freeze(source, destination, destination, topic).await;
    assert_second_signal_exits_immediately(source, destination, topic).await;
}

/// While appends to a frozen broker are pending, the first SIGTERM waits for them, and the second
/// does not.
async fn assert_second_signal_exits_immediately(
    source: &KafkaCluster,
    destination: &KafkaCluster,
    topic: &'static str,
) {
    let load = Load::start(&source.bootstrap(), 1_000, &[(topic.to_owned(), 0)]);
    let mut daemon = start(source, destination, &[topic]);
    // The append connection must exist first. One that is still being opened has no pending
    // request.
    eventually!(
        "records flow",
        [mirrored = daemon
            .metric_sum("truemirror_records_mirrored_total", &[])
            .await],
        mirrored > 0.0
    );
    let frozen = destination.leader_of(topic, 0).await;
    destination.pause(frozen);
    // From here on, the daemon cannot append the records that it fetches.
    let (_, end) = ends(&source.direct_bootstrap(), topic, "read_committed").await[&0];
    daemon
        .wait_until("records behind the freeze are fetched", |status| {
            let fetched =
                partition(status, topic, 0).and_then(|p| p["source_last_stable_offset"].as_i64());
            fetched.is_some_and(|fetched| fetched > end)
        })
        .await;
    signal(daemon.pid().unwrap(), "TERM");
    daemon.wait_logged(&["stopping"]).await;
    let asked = Instant::now();
    let status = daemon.terminate().await;
    destination.resume(frozen);
    // Without the second signal, the process would wait for more than eight seconds.
    check_time_limit(
        Duration::from_secs(1),
        "ended by the second signal",
        asked.elapsed(),
    );
    assert_eq!(
        status.code(),
        Some(1),
        "{:#?}",
        daemon.log_lines_with(&["signal"])
    );
    load.stop().await;
}

/// Megabytes of records of 1 kB that one mirror has to catch up with.
fn backlog_megabytes() -> u32 {
    scaled(50, 2_000)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backlog_of_one_mirror_does_not_stall_another() {
    let (source, destination) = shared_pair().await;
    let [flowing, backlog, plain] = ["flowing", "backlog", "plain"].map(unique);
    source.create_topic(&flowing, PARTITIONS, 1, &[]).await;
    source.create_topic(&backlog, PARTITIONS, 1, &[]).await;
    // An unmirrored topic shows how long Kafka itself stalls under this load.
    destination.create_topic(&plain, PARTITIONS, 1, &[]).await;
    let records = (backlog_megabytes() * 1_000).to_string();
    let server = format!("bootstrap.servers={}", source.bootstrap());
    let perf = [
        "--topic",
        &backlog,
        "--num-records",
        &records,
        "--record-size",
        "1000",
    ];
    let props = [
        "--throughput",
        "-1",
        "--producer-props",
        &server,
        "batch.size=100000",
        "linger.ms=5",
    ];
    source
        .tool(
            "org.apache.kafka.tools.ProducerPerformance",
            &[&perf[..], &props[..]].concat(),
        )
        .await;
    let load = Load::start(
        &source.bootstrap(),
        600,
        &every_partition(&flowing, PARTITIONS),
    );
    let plain_load = Load::start(
        &destination.bootstrap(),
        600,
        &every_partition(&plain, PARTITIONS),
    );
    let one = config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[&flowing],
        "",
    );
    let mut daemon = Daemon::start(&one);
    daemon
        .wait_until("records flow", |status| {
            count(status, "MIRRORING") == PARTITIONS as usize
        })
        .await;

    let [mirrored, baseline, at_source] = [
        (&destination, &flowing),
        (&destination, &plain),
        (&source, &flowing),
    ]
    .map(|(cluster, topic)| StallWatch::watch(&cluster.bootstrap(), topic, PARTITIONS));
    let two = one + &another_mirror("second", &source.bootstrap(), &[&backlog]);
    std::fs::write(daemon.config_file(), two).unwrap();
    signal(daemon.pid().unwrap(), "HUP");
    let since = Instant::now();
    let from = source.bootstrap();
    let to = destination.bootstrap();
    wait_for_same_end(&from, &to, &[&backlog]).await;
    let took = since.elapsed();
    let longest = |still: BTreeMap<i32, Duration>| still.into_values().max().unwrap();
    let mirrored = longest(mirrored.longest().await);
    let kafka = longest(baseline.longest().await) + longest(at_source.longest().await);
    eprintln!(
        "{} MB caught up with in {took:.1?}; the other mirror's partitions were still for {mirrored:?}, Kafka's own for {kafka:?}",
        backlog_megabytes()
    );
    check_time_limit(
        Duration::from_secs(2) + kafka,
        "the other mirror stood still",
        mirrored,
    );
    load.stop().await;
    plain_load.stop().await;
    wait_for_same_end(&from, &to, &[&flowing]).await;
    assert_equal(&from, &to, &[&flowing], &CheckOptions::default()).await;
}
