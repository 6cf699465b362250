//! Tests the first copy of long-lived topics: logs that start at high offsets, compacted logs that
//! consist mostly of holes, and wide gaps. truemirror must skip or fill such offsets. This file has
//! the shared setup and the checks of a finished copy.

mod appended;
mod led;
mod long;
mod times;

use crate::eventually;
use crate::failback::takeover::{US, table};
use crate::support::aged::{OldLog, age, time_of};
use crate::support::daemon::{Daemon, config};
use crate::support::ends::{ends, offsets};
use crate::support::kafka::{ClusterOptions, KafkaCluster, unique};
use crate::support::operate::offline;
use crate::support::pairs::{Kind, LentPair, borrow_pair, plain_pair};
use crate::support::poll_until;
use crate::support::producer::{TestRecord, records};
use crate::support::segments::{SegmentBatch, batches_of_replica};
use crate::support::steps::{arrives, end, produce, restart, wait_mirroring};

const COMPACTED: &[(&str, &str)] = &[("cleanup.policy", "compact")];

/// Above `mirror.fill.prefix_limit`, and above 2^32.
const FAR: i64 = 300_000_000_000;

/// Starts a daemon that uses this `mirror.fill.method` for every hole, however small.
fn start(source: &KafkaCluster, to: &KafkaCluster, topics: &[&str], method: &str) -> Daemon {
    start_with(source, to, topics, method, "")
}

/// Like [`start`], with `more` tables of the mirror.
fn start_with(
    source: &KafkaCluster,
    to: &KafkaCluster,
    topics: &[&str],
    method: &str,
    more: &str,
) -> Daemon {
    let fill = format!("[mirror.fill]\nmethod = {method:?}\nthreshold = \"0s\"\n{more}");
    let mut text = config(&source.bootstrap(), &to.bootstrap(), topics, &fill);
    if method == "takeover" {
        text = table(to) + &text;
    }
    Daemon::start(&text)
}

/// Copies a new topic of one partition, and ends the daemon. Then the source loses these records,
/// and gets `log`.
async fn outage(lent: &LentPair, topic: &str, method: &str, log: OldLog) -> Daemon {
    lent.source.create_topic(topic, 1, 1, &[]).await;
    produce(lent.source, topic, 0, &records(1, 10)).await;
    let mut daemon = start(lent.source, lent.destination, &[topic], method);
    arrives(lent.source, lent.destination, &[topic]).await;
    end(&mut daemon).await;
    age(lent.source, &[(topic, log)]).await;
    daemon
}

/// The batches on the disk of each broker, from the offset `start` on.
fn replicas(cluster: &KafkaCluster, topic: &str, index: i32, start: i64) -> Vec<Vec<SegmentBatch>> {
    let of_broker = |broker| {
        let mut log = batches_of_replica(cluster, broker, topic, index);
        log.retain(|batch| batch.last_offset >= start);
        log
    };
    cluster.broker_ids().into_iter().map(of_broker).collect()
}

/// The records that a consumer gets from these batches.
fn visible(log: &[SegmentBatch]) -> i64 {
    let data = log.iter().filter(|batch| !batch.control);
    data.map(|batch| i64::from(batch.count)).sum()
}

/// Asserts that no replica currently has more records than the source. Any extra ones would be
/// fillers.
fn assert_no_filler(destination: &KafkaCluster, topic: &str, partitions: i32, log: OldLog) {
    for index in 0..partitions {
        for replica in replicas(destination, topic, index, log.start) {
            let found = visible(&replica);
            assert!(found <= log.records, "{topic}-{index}: {found} records");
        }
    }
}

/// No replica has a control record, which kafka-go would show. None takes more than 1.2 times the
/// disk of the source.
fn assert_holes_cost_nothing(lent: &LentPair, topic: &str, partitions: i32) {
    let bytes = |log: &[SegmentBatch]| log.iter().map(|batch| batch.bytes).sum::<usize>();
    for index in 0..partitions {
        let original = bytes(&batches_of_replica(lent.source, 1, topic, index));
        for replica in replicas(lent.destination, topic, index, 0) {
            let control = replica.iter().find(|batch| batch.control);
            assert_eq!(control, None, "{topic}-{index}");
            let copy = bytes(&replica);
            assert!(
                copy * 10 <= original * 12,
                "{topic}-{index}: {copy} bytes, the source has {original}"
            );
        }
    }
}

/// Waits until the real brokers have all partitions of the topic, and all are in sync.
async fn wait_given_back(destination: &KafkaCluster, topic: &str) {
    eventually!(
        "no replica is on truemirror's broker id",
        [shown = destination.partitions(topic).await?],
        shown.values().all(|view| !view.replicas.contains(&US))
    );
    destination.wait_in_sync(topic).await;
}

/// Asserts that librdkafka reads the same records from both clusters, that every replica has them,
/// and that lookups by timestamp find them.
async fn assert_copied(lent: &LentPair, topic: &str, log: OldLog) {
    let destination = lent.destination;
    arrives(lent.source, destination, &[topic]).await;
    wait_given_back(destination, topic).await;
    let partitions = ends(&destination.direct_bootstrap(), topic, "read_committed").await;
    for index in partitions.into_keys() {
        // A cleaner can be replacing a segment. Each replica drops control records and empty
        // batches at its own times.
        let has_control = poll_until("all replicas have the same records", async || {
            let mut all = replicas(destination, topic, index, log.start);
            let has_control = all.iter().flatten().any(|batch| batch.control);
            for replica in &mut all {
                replica.retain(|batch| !batch.control && batch.count > 0);
            }
            let counts: Vec<i64> = all.iter().map(|replica| visible(replica)).collect();
            let is_equal = counts[0] == log.records && all.iter().all(|one| *one == all[0]);
            is_equal
                .then_some(has_control)
                .ok_or_else(|| format!("{topic}-{index}: {counts:?} records"))
        })
        .await;
        for record in [0, 1, log.records / 2, log.records - 1] {
            let found = offset_at(destination, topic, index, time_of(record) - 1).await;
            let wanted = log.offset_of(record);
            // Control records have the time of the copy, so a lookup can stop at one of them.
            assert!(
                found == wanted || (has_control && (log.start..wanted).contains(&found)),
                "{topic}-{index}: the time of offset {wanted} gives offset {found}"
            );
        }
    }
}

/// The first offset with this timestamp or a later one.
async fn offset_at(cluster: &KafkaCluster, topic: &str, index: i32, timestamp: i64) -> i64 {
    poll_until("a lookup by time", async || {
        let leader = cluster.internal_address(cluster.leader_of(topic, index).await);
        let found = offsets(leader, topic, &[index], "read_committed", timestamp).await?;
        Ok(found[&index])
    })
    .await
}

/// `verify` finds no difference, and no partition has been FAILED.
async fn assert_verified(daemon: &Daemon) {
    let (code, printed) = offline("verify", &daemon.config_file(), &[]).await;
    assert_eq!(code, Some(0), "{printed}");
    daemon.assert_no_partition_failed();
}

/// The same process appends a new record to partition 0 of each topic, and so does the next
/// process.
async fn assert_goes_on(lent: &LentPair, daemon: &mut Daemon, topics: &[&str]) {
    for key in ["before a restart", "after a restart"] {
        if key == "after a restart" {
            restart(daemon).await;
        }
        for topic in topics {
            produce(lent.source, topic, 0, &[TestRecord::new(key, "value")]).await;
        }
        arrives(lent.source, lent.destination, topics).await;
    }
    assert_verified(daemon).await;
}
