//! Tests the truncation of a diverged compacted topic during a failback. Every key must end up with
//! its latest value, whatever the log cleaners of the two clusters have removed.

use std::collections::BTreeSet;

use super::*;
use crate::support::checker::{CheckOptions, assert_equal};
use crate::support::daemon::with_state_topic;
use crate::support::ends::wait_for_same_end;
use crate::support::kafka::ConfigOf;

/// Writes one batch with a record for each letter. A later `step` begins a new segment, so that the
/// cleaner gets the earlier ones.
async fn write(cluster: &KafkaCluster, topic: &str, partition: i32, step: i64, keys: &str) {
    let now_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let record = |key: char| TestRecord {
        timestamp: Some(now_ms + step * 300_000),
        ..TestRecord::new(&key.to_string(), &format!("step {step}"))
    };
    let records: Vec<_> = keys.chars().map(record).collect();
    let options = ProducerOptions::default().batches_of(records.len());
    let producer = Producer::new(&cluster.direct_bootstrap(), &options).await;
    producer.produce(topic, partition, &records).await;
}

/// Waits until compaction has left exactly `records` records in each replica.
async fn wait_cleaned(cluster: &KafkaCluster, topic: &str, partition: i32, records: i32) {
    for broker in cluster.broker_ids() {
        poll_until("the log is cleaned", async || {
            let log = batches_of_replica(cluster, broker, topic, partition);
            let found: i32 = log
                .iter()
                .filter(|batch| !batch.control)
                .map(|batch| batch.count)
                .sum();
            (found == records)
                .then_some(())
                .ok_or_else(|| format!("{partition}: {found}"))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_partition_that_lost_a_value_to_compaction_is_mirrored_from_scratch() {
    let lent = three_sources().await;
    let old = lent.source;
    let new = lent.destination;
    let topic = unique("cut-compacted");
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "60000"),
        ("min.cleanable.dirty.ratio", "1"),
    ];
    old.create_topic(&topic, 3, 3, &configs).await;
    for partition in 0..3 {
        write(old, &topic, partition, 0, "abc").await;
        write(old, &topic, partition, 1, "ade").await;
    }
    let mut forth = Daemon::start(&daemon_config(
        &old.bootstrap(),
        &new.bootstrap(),
        &[&topic],
        "",
    ));
    arrives(old, new, &[&topic]).await;
    stop_and_time(&mut forth, &topic, 3).await;
    // Partition 0 keeps the common value of b, because the active segment is not cleaned. Partition
    // 1 loses it.
    write(old, &topic, 0, 2, "bx").await;
    write(old, &topic, 1, 2, "bx").await;
    write(old, &topic, 1, 3, "y").await;
    write(old, &topic, 2, 2, "x").await;
    // The new source removes the last common record of partition 2.
    for (partition, keys) in [(0, "fg"), (1, "fg"), (2, "eg")] {
        write(new, &topic, partition, 4, keys).await;
        write(new, &topic, partition, 5, "h").await;
    }
    for (cluster, left) in [(old, [7, 7, 6]), (new, [8, 8, 7])] {
        let at_once = [("min.cleanable.dirty.ratio", Some("0.0"))];
        cluster
            .alter_config(&ConfigOf::Topic(topic.clone()), &at_once)
            .await;
        for (partition, left) in (0..).zip(left) {
            wait_cleaned(cluster, &topic, partition, left).await;
        }
    }
    let mut doomed = Vec::from_iter(only_at(old, new, &topic).await);
    doomed.retain(|record| !record.contains("step 1"));
    assert_eq!(doomed.len(), 6, "{doomed:#?}");

    let text = truncating(new, old, &[&topic]);
    // Another state topic knows nothing of the stop. The records alone must give the same offsets.
    for text in [
        with_state_topic(&text, &unique("__other_state")),
        text.clone(),
    ] {
        let plan = format!("{:#?}", planned(&text).await);
        for words in [
            "partition 0: truemirror will remove 2 records from offset 6 to 7",
            "partition 1: truemirror will remove 7 records from offset 0 to 8, because compaction",
            "partition 2: truemirror will remove 1 record from offset 6 to 6",
        ] {
            assert!(plan.contains(words), "{words} in {plan}");
        }
    }
    let mut back = Daemon::start(&text);
    wait_mirroring(&mut [&mut back], 3).await;
    let from = new.direct_bootstrap();
    let to = old.direct_bootstrap();
    wait_for_same_end(&from, &to, &[&topic]).await;
    let options = CheckOptions {
        compacted: true,
        ..CheckOptions::default()
    };
    assert_equal(&from, &to, &[&topic], &options).await;
    // A takeover is repeated if the brokers are slow.
    let cuts = back.log_lines_with(&["WARN", "from_offset"]);
    let cuts: BTreeSet<_> = cuts
        .iter()
        .filter_map(|line| line.split("partition=").nth(1)?.split(" end_offset").next())
        .collect();
    assert_eq!(
        cuts,
        ["0 from_offset=6", "1 from_offset=0", "2 from_offset=6"].into()
    );
    let rescued = rescue_topics(old, &topic).await;
    assert_eq!(restored(old, &rescued[0]).await, doomed);
}
