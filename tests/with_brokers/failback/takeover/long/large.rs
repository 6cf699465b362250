//! Tests that the failback of a large topic transfers little more than the new records, because
//! truemirror truncates the old topic instead of recreating it. Both clusters have three replicas,
//! and a proxy counts the bytes that the new source sends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::eventually;
use crate::support::HANG;
use crate::support::checker::{CheckOptions, assert_equal};
use crate::support::ends::wait_for_same_end;
use crate::support::proxy::{Action, Rule};

/// Writes `count` records of 4,000 bytes to each partition, in batches of `batch` records.
async fn fill(cluster: &KafkaCluster, topic: &str, partitions: i32, count: usize, batch: usize) {
    let options = ProducerOptions::default().idempotent().batches_of(batch);
    let producer = Producer::new(&cluster.direct_bootstrap(), &options).await;
    let value = "x".repeat(4_000);
    let record = |number: usize| TestRecord::new(&number.to_string(), &value);
    let records: Vec<_> = (0..count).map(record).collect();
    for partition in 0..partitions {
        producer.produce(topic, partition, &records).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failback_transfers_the_new_records_plus_at_most_two_percent_of_the_topic() {
    let partitions = scaled(3, 50);
    let count = partitions as usize;
    let options = |name| {
        KafkaOptions::three_brokers(name)
            .with("default.replication.factor", "3")
            .with("min.insync.replicas", "2")
    };
    let old = &KafkaCluster::start(options("large-old")).await;
    let topic = unique("large");
    old.create_topic(&topic, partitions, 3, &[]).await;
    fill(old, &topic, partitions, 10_000, 200).await;
    let new = &KafkaCluster::start(options("large-new").proxied()).await;
    let at_old = old.direct_bootstrap();
    let at_new = new.direct_bootstrap();
    let mut forth = Daemon::start(&daemon_config(&at_old, &at_new, &[&topic], ""));
    wait_for_same_end(&at_old, &at_new, &[&topic]).await;

    let filled = all_ends(new, &topic).await;
    let mut writer = ProducerOptions::default();
    // Its last records must not wait for the return of the old source.
    writer
        .extra
        .push(("delivery.timeout.ms".into(), "5000".into()));
    let load = Load::start_with(
        &at_old,
        2 * partitions as u32,
        &every_partition(&topic, partitions),
        &writer,
    );
    let wait_beyond = async |cluster: &KafkaCluster, ends: &BTreeMap<i32, i64>| {
        eventually!(
            "all partitions grow",
            [now = all_ends(cluster, &topic).await],
            ends.iter().all(|(partition, end)| now[partition] > *end)
        );
    };
    wait_beyond(new, &filled).await;
    forth.kill();
    wait_beyond(old, &all_ends(old, &topic).await).await;
    for broker in old.broker_ids() {
        old.kill(broker);
    }
    load.stop().await;
    forth.start_again();
    stop_and_time(&mut forth, &topic, count).await;
    // The last offset is the control record of the stop.
    let mut forks = all_ends(new, &topic).await;
    forks.values_mut().for_each(|end| *end -= 1);
    // Batches of 16 KB, as Java's producer makes them.
    fill(new, &topic, partitions, 200, 4).await;
    forth.kill();
    old.start_all();
    old.wait_unfenced().await;
    old.wait_in_sync(&topic).await;
    let mut doomed = Vec::new();
    for (partition, end) in all_ends(old, &topic).await {
        doomed
            .extend((forks[&partition]..end).map(|offset| format!("{partition}: offset {offset}")));
    }

    let sent = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&sent);
    new.proxy().add(Rule::always(Action::ReplaceAnswer(Arc::new(
        move |_, _, frame| {
            counter.fetch_add(frame.len() + 4, Ordering::Relaxed);
        },
    ))));
    let begun = Instant::now();
    let mut back = Daemon::start(&truncating(new, old, &[&topic]));
    let all_mirror = |status: &_| crate::support::status::count(status, "MIRRORING") == count;
    back.wait_until("all partitions are MIRRORING", all_mirror)
        .await;
    wait_for_same_end(&at_new, &at_old, &[&topic]).await;
    let sent = sent.load(Ordering::Relaxed);
    let took = begun.elapsed();
    back.kill();

    let mut whole = 0;
    let mut difference = 0;
    for partition in 0..partitions {
        for batch in batches(new, &topic, partition).await {
            whole += batch.bytes;
            difference += batch.bytes * usize::from(batch.base_offset >= forks[&partition]);
        }
    }
    eprintln!(
        "topic {whole} bytes, difference {difference}, sent {sent}, {} records cut, {took:?}",
        doomed.len()
    );
    assert!(sent <= difference + whole / 50);
    let rescued = rescue_topics(old, &topic).await;
    assert_eq!(rescued.len(), 1, "{rescued:?}");
    let saved = restored(old, &rescued[0]).await;
    let mut saved: Vec<_> = saved
        .iter()
        .map(|line| line.split(',').next().unwrap())
        .collect();
    saved.sort_unstable();
    doomed.sort();
    assert_eq!(saved, doomed);
    for (partition, end) in all_ends(new, &topic).await {
        assert_replicas_end_at(old, &topic, partition, end).await;
        assert_replicas_end_at(new, &topic, partition, end).await;
    }
    let options = CheckOptions {
        deadline: 3 * HANG,
        ..CheckOptions::default()
    };
    assert_equal(&at_new, &at_old, &[&topic], &options).await;
}
