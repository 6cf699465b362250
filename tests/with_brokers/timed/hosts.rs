//! Simulates three hosts, each with a broker and a sidecar. Measures how long mirroring stalls
//! during a rolling restart of the sidecars, while one stays down, and when a whole host is lost.
//! The test needs its clusters to itself.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::eventually;
use crate::support::daemon::{Daemon, beside, config, member};
use crate::support::kafka::{KafkaCluster, unique};
use crate::support::operate::{described, done};
use crate::support::pairs::three_destinations;
use crate::support::poll_until;
use crate::support::producer::{Load, every_partition, records};
use crate::support::status::{check_time_limit, count, partitions, scaled};
use crate::support::steps::{all_flow, arrives, end_of, produce, restart, wait_mirroring};
use crate::support::stillness::StallWatch;

const PARTITIONS: i32 = 12;
/// The default of `group.session_timeout`, and the time in which late requests of a lost host may
/// arrive.
const SESSION_AND_DRAIN: Duration = Duration::from_secs(15);

fn sidecar(source: &KafkaCluster, destination: &KafkaCluster, topics: &[&str], id: i32) -> Daemon {
    let text = config(&source.bootstrap(), &destination.bootstrap(), topics, "");
    Daemon::start(&beside(&member(&text, &id.to_string(), ""), id))
}

/// Waits until `describe` on this sidecar shows all partitions in this state, including those of
/// the others.
async fn wait_described(daemon: &mut Daemon, state: &str) {
    eventually!(
        &format!("all are described {state}"),
        [
            shown = described(daemon).await,
            there = shown.iter().filter(|one| one["state"] == state).count()
        ],
        there == 12
    );
}

/// Waits until each of the three sidecars mirrors the partitions that its own broker leads,
/// `wanted` in total. A partition that is still being reassigned would distort the measurement.
async fn wait_beside(
    destination: &KafkaCluster,
    topics: &[&str],
    sidecars: &mut [&mut Daemon],
    wanted: usize,
) {
    poll_until("each mirrors what its broker leads", async || {
        let shares = wait_mirroring(sidecars, wanted).await;
        let mut beside = vec![0_usize; shares.len()];
        for topic in topics {
            for view in destination.partitions(topic).await?.values() {
                let leader = view.leader.ok_or("no leader")?;
                beside[leader as usize - 1] += 1;
            }
        }
        (shares == beside)
            .then_some(())
            .ok_or_else(|| format!("{shares:?} for {beside:?}"))
    })
    .await;
}

fn worst(still: &BTreeMap<i32, Duration>, of: &[i32]) -> Duration {
    of.iter().map(|partition| still[partition]).max().unwrap()
}

/// Asserts that the longest stall of a mirrored partition is at most `limit` plus the stalls of the
/// source and of an unmirrored topic on the destination.
async fn assert_stall_within(when: &str, seen: [StallWatch; 3], limit: Duration) {
    let [mirrored, plain, source] = seen;
    let mirrored = mirrored.longest().await;
    let longest = |still: &BTreeMap<i32, Duration>| *still.values().max().unwrap();
    let kafka = longest(&plain.longest().await);
    let source = longest(&source.longest().await);
    let longest = longest(&mirrored);
    check_time_limit(limit + kafka + source, &format!("still {when}"), longest);
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_restarts_and_the_loss_of_a_process_or_host_stall_mirroring_only_briefly() {
    let lent = three_destinations().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("hosts");
    let single = unique("single");
    let plain = unique("plain");
    source.create_topic(&topic, PARTITIONS, 1, &[]).await;
    source.create_topic(&single, 1, 1, &[]).await;
    produce(source, &single, 0, &records(1, 10)).await;
    // An unmirrored topic shows how long Kafka itself stalls after a host is lost.
    destination.create_topic(&plain, PARTITIONS, 3, &[]).await;
    let load = Load::start(
        &source.bootstrap(),
        1_200,
        &every_partition(&topic, PARTITIONS),
    );
    let plain_load = Load::start(
        &destination.bootstrap(),
        1_200,
        &every_partition(&plain, PARTITIONS),
    );
    let watch = || {
        [
            (&destination, &topic),
            (&destination, &plain),
            (&source, &topic),
        ]
        .map(|(cluster, topic)| StallWatch::watch(&cluster.bootstrap(), topic, PARTITIONS))
    };
    let names = [topic.as_str(), single.as_str()];
    let [mut one, mut two, mut three] =
        [1, 2, 3].map(|id| sidecar(source, destination, &names, id));
    // 12 partitions led by three brokers, and the single one.
    let all = &mut [&mut one, &mut two, &mut three];
    wait_beside(destination, &names, all, 13).await;
    done(
        &mut one,
        &["stop", "--mirror", "test", "--topics", &single, "--yes"],
    )
    .await;
    // The restarts begin after the stop.
    poll_until("the single one is STOPPED", async || {
        let shown = described(&mut one).await;
        let mut stopped = shown.iter().filter(|one| one["state"] == "STOPPED");
        stopped
            .any(|one| one["topic"] == single)
            .then_some(())
            .ok_or_else(|| format!("{shown:#?}"))
    })
    .await;

    // A rolling restart.
    let seen = watch();
    for daemon in [&mut one, &mut two, &mut three] {
        let before = partitions(&daemon.status().await.unwrap()).len();
        restart(daemon).await;
        eventually!(
            "it has its work back",
            [
                status = daemon.status().await?,
                now = (
                    partitions(&status).len(),
                    count(&status, "MIRRORING") + count(&status, "STOPPED"),
                )
            ],
            now == (before, before)
        );
    }
    assert_stall_within("in a rolling restart", seen, Duration::from_secs(3)).await;

    // A sidecar is away while its broker lives.
    two.kill();
    wait_mirroring(&mut [&mut one, &mut three], 12).await;
    let seen = watch();
    sleep(scaled(Duration::from_secs(5), Duration::from_secs(300))).await;
    // Records are produced continuously, so the lag is rarely zero, but it stays small.
    poll_until("all are MIRRORING with little lag", async || {
        let shown = described(&mut one).await;
        let mirroring = shown.iter().filter(|one| one["state"] == "MIRRORING");
        let lags = mirroring.filter_map(|one| one["lagSeconds"].as_f64());
        let near = lags.filter(|lag| *lag < 3.0).count();
        (near == 12)
            .then_some(())
            .ok_or_else(|| format!("{shown:#?}"))
    })
    .await;
    assert_stall_within("while a sidecar is away", seen, Duration::from_secs(1)).await;
    done(
        &mut three,
        &["pause", "--mirror", "test", "--topics", &topic],
    )
    .await;
    wait_described(&mut one, "PAUSED").await;
    done(
        &mut one,
        &["resume", "--mirror", "test", "--topics", &topic],
    )
    .await;
    wait_described(&mut three, "MIRRORING").await;
    two.start_again();
    let leaders = destination.partitions(&topic).await.unwrap();
    let all = &mut [&mut one, &mut two, &mut three];
    wait_beside(destination, &[&topic], all, 12).await;

    // A whole host is lost.
    let plain_leaders = destination.partitions(&plain).await.unwrap();
    let [mirrored, baseline, _source] = watch();
    for topic in [&topic, &plain] {
        all_flow(destination, topic).await;
    }
    let lost = Instant::now();
    three.kill();
    destination.kill(3);
    wait_mirroring(&mut [&mut one, &mut two], 12).await;
    eprintln!(
        "a lost host's work is taken over after {:?}",
        lost.elapsed()
    );
    all_flow(destination, &topic).await;
    let mirrored = mirrored.longest().await;
    let baseline = baseline.longest().await;
    let led_by =
        |leaders: &BTreeMap<i32, crate::support::kafka::PartitionView>, lost: bool| -> Vec<i32> {
            let led = leaders
                .iter()
                .filter(|(_, view)| (view.leader == Some(3)) == lost);
            led.map(|(partition, _)| *partition).collect()
        };
    let of_lost = worst(&mirrored, &led_by(&leaders, true));
    let of_others = worst(&mirrored, &led_by(&leaders, false));
    let kafka_lost = worst(&baseline, &led_by(&plain_leaders, true));
    let kafka_others = worst(&baseline, &led_by(&plain_leaders, false));
    eprintln!(
        "still after the loss of a host: its partitions {of_lost:?}, Kafka's own {kafka_lost:?}; all others {of_others:?}, \
         Kafka's own {kafka_others:?}"
    );
    let limit = SESSION_AND_DRAIN + kafka_lost;
    check_time_limit(limit, "partitions of the lost host stood still", of_lost);
    let limit = Duration::from_secs(3) + kafka_others;
    check_time_limit(limit, "all others stood still", of_others);
    plain_load.stop().await;
    destination.start_again(3);
    destination.wait_ready().await;
    three.start_again();
    wait_mirroring(&mut [&mut one, &mut two, &mut three], 12).await;
    load.stop().await;
    arrives(source, destination, &[&topic]).await;
    assert_eq!(end_of(destination, &single).await, 10);
    for daemon in [&one, &two, &three] {
        daemon.assert_no_partition_failed();
    }
}
