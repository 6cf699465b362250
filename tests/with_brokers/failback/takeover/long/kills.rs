//! Kills truemirror, a broker or the controller at random moments of a takeover, while other
//! clients write to the cluster. Every partition must become writable again, and no acknowledged
//! record may be lost.

use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;
use crate::failback::recreate::REPAIR_GUARD_MESSAGE;
use crate::support::HANG;
use crate::support::kafka::CONTROLLER_ID;
use crate::support::operate::topic_command;
use crate::support::status::{check_time_limit, count, seed};

const PARTITIONS: i32 = 4;

const RETURNED: &str = "partitions handed back";

const LIMIT: Duration = Duration::from_secs(15);

/// Approves another repair if one is waiting. truemirror repairs a topic automatically only once,
/// and the timing of a kill decides whether a repair has counted.
async fn recover_if_asked(daemon: &mut Daemon, topic: &str) {
    if daemon
        .status()
        .await
        .is_ok_and(|status| status.to_string().contains(REPAIR_GUARD_MESSAGE))
    {
        topic_command(daemon, "recover", topic).await;
    }
}

/// Returns at a random moment of the next takeover, with the number of partitions that have a
/// replica on truemirror. The moment is measured in metadata polls (`looks`), so that it suits both
/// fast and slow machines.
async fn moment(
    daemon: &mut Daemon,
    brokers: &KafkaCluster,
    topic: &str,
    returned: usize,
    mut looks: u32,
) -> usize {
    let begun = Instant::now();
    loop {
        let shown = brokers.partitions(topic).await.unwrap();
        let held = shown
            .values()
            .filter(|view| view.replicas.contains(&US))
            .count();
        looks = looks.saturating_sub(u32::from(held > 0));
        // The first partition is taken over alone, and the others together.
        if looks == 0 || daemon.log_lines_with(&[RETURNED]).len() >= returned + 2 {
            return held;
        }
        if held == 0 {
            recover_if_asked(daemon, topic).await;
        }
        assert!(begun.elapsed() < HANG, "no takeover");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Waits until each partition has a leader, and neither truemirror nor the dead node is in its ISR.
async fn wait_writable(brokers: &KafkaCluster, topic: &str, dead: i32) {
    poll_until("all partitions are writable", async || {
        let shown = brokers.partitions(topic).await?;
        let mut views = shown.values();
        let all = views.all(|view| {
            view.leader.is_some() && !view.isr.contains(&US) && !view.isr.contains(&dead)
        });
        all.then_some(()).ok_or_else(|| format!("{shown:?}"))
    })
    .await;
}

/// Writes a record with this value to each partition.
async fn write(producer: &Producer, topic: &str, value: &str) {
    let records = [TestRecord::new("key", value)];
    join_all((0..PARTITIONS).map(|partition| producer.produce(topic, partition, &records))).await;
}

/// The rescue topics have each of these values from each partition.
async fn assert_rescued(brokers: &KafkaCluster, topic: &str, values: &[String]) {
    let mut saved = Vec::new();
    for rescue_topic in rescue_topics(brokers, topic).await {
        saved.extend(restored(brokers, &rescue_topic).await);
    }
    for value in values {
        for partition in 0..PARTITIONS {
            let is_it = |line: &String| {
                line.starts_with(&format!("{partition}: ")) && line.contains(&format!("{value:?}"))
            };
            assert!(
                saved.iter().any(is_it),
                "{partition}: {value} in {saved:#?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_while_joined_as_a_broker_leave_all_partitions_writable_and_lose_no_record() {
    let lent = three_sources().await;
    let source = lent.destination;
    let brokers = lent.source;
    let topic = unique("killed");
    let other = unique("killed-beside");
    source.create_topic(&topic, PARTITIONS, 1, &[]).await;
    brokers.create_topic(&other, 3, 3, &[]).await;
    let options = ProducerOptions::default();
    let rightful = Producer::new(&source.direct_bootstrap(), &options).await;
    let foreign = async || Producer::new(&brokers.direct_bootstrap(), &options).await;
    write(&rightful, &topic, "first").await;
    let mut daemon = Daemon::start(&truncating(source, brokers, &[&topic]));
    arrives(source, brokers, &[&topic]).await;
    let load = Load::start(&brokers.direct_bootstrap(), 10, &every_partition(&other, 3));
    let mut random = StdRng::seed_from_u64(seed());
    let mut doomed = Vec::new();
    for round in 0..=scaled(12, 60) {
        let before = daemon.log_lines_with(&[RETURNED]).len();
        doomed.push(format!("foreign {round}"));
        write(&foreign().await, &topic, doomed.last().unwrap()).await;
        write(&rightful, &topic, &format!("rightful {round}")).await;
        let looks = match round {
            0 => u32::MAX,
            _ => random.random_range(1..40),
        };
        let held = moment(&mut daemon, brokers, &topic, before, looks).await;
        let killed = Instant::now();
        let victim = match round % 12 {
            0 if round > 0 => CONTROLLER_ID,
            6 => random.random_range(1..=3),
            _ => US,
        };
        if victim == US {
            daemon.kill();
            if round == 0 {
                // New records get offsets that the rescue topic has already.
                doomed.push("after the cut".to_owned());
                write(&foreign().await, &topic, "after the cut").await;
            }
            daemon.start_again();
        } else {
            brokers.kill(victim);
        }
        // The cluster has one controller, and elects no leader without it.
        if victim == CONTROLLER_ID {
            brokers.start_all();
        }
        wait_writable(brokers, &topic, victim).await;
        let what = format!("round {round}: node {victim} killed with {held} partitions taken over");
        check_time_limit(LIMIT, &format!("{what}, writable"), killed.elapsed());
        brokers.start_all();
        poll_until("all is MIRRORING", async || {
            if round == 0 {
                recover_if_asked(&mut daemon, &topic).await;
            }
            let found = count(&daemon.status().await?, "MIRRORING");
            (found == PARTITIONS as usize)
                .then_some(())
                .ok_or_else(|| found.to_string())
        })
        .await;
        eprintln!("{what}, MIRRORING: {:?}", killed.elapsed());
        brokers.wait_ready().await;
        brokers.wait_in_sync(&topic).await;
        let shown = brokers.partitions(&topic).await.unwrap();
        assert!(
            shown.values().all(|view| !view.replicas.contains(&US)),
            "{shown:?}"
        );
    }
    arrives(source, brokers, &[&topic]).await;
    for (partition, end) in all_ends(brokers, &topic).await {
        assert_replicas_end_at(brokers, &topic, partition, end).await;
    }
    assert_rescued(brokers, &topic, &doomed).await;
    let counts = load.stop().await;
    counts.assert_nothing_failed();
    let ends = all_ends(brokers, &other).await;
    for ((_, partition), delivered) in &counts.delivered {
        assert!(ends[partition] >= *delivered as i64, "{ends:?} {counts:?}");
    }
}
