//! Common steps of the daemon tests: start the daemon, write records, wait until they are mirrored,
//! and read end offsets. If a cluster has a proxy, the daemon connects through it, and the test's
//! own clients bypass it.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::{CreatePartitionsRequest, DeleteRecordsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use serde_json::Value;
use tokio::time::Instant;

use super::checker::{CheckOptions, assert_equal};
use super::daemon::{Daemon, config};
use super::ends::{ends, wait_for_same_end};
use super::kafka::{KafkaCluster, REQUEST_TIMED_OUT};
use super::operate::{done, topic_command};
use super::process::free_port;
use super::producer::{Producer, ProducerOptions, TestRecord};
use super::settings::Settings;
use super::status::{count, is_in, partitions};
use super::{client, poll_until};
use crate::eventually;

/// A daemon with the usual configuration.
pub fn start(source: &KafkaCluster, destination: &KafkaCluster, topics: &[&str]) -> Daemon {
    Daemon::start(&config(
        &source.bootstrap(),
        &destination.bootstrap(),
        topics,
        "",
    ))
}

/// Shuts the daemon down gracefully, and starts it again.
pub async fn restart(daemon: &mut Daemon) {
    end(daemon).await;
    daemon.start_again();
}

/// Shuts the daemon down gracefully.
pub async fn end(daemon: &mut Daemon) {
    let ended = daemon.terminate().await;
    assert_eq!(ended.code(), Some(0), "{:#?}", daemon.log());
}

/// Edits the configuration file atomically, so that a running daemon never reads half of it. Panics
/// if the edit changes nothing.
pub fn reconfigure(daemon: &Daemon, edit: impl FnOnce(&str) -> String) {
    let file = daemon.config_file();
    let text = std::fs::read_to_string(&file).unwrap();
    let edited = edit(&text);
    assert_ne!(edited, text, "the edit changes nothing");

    let new = file.with_extension("new");
    std::fs::write(&new, edited).unwrap();
    std::fs::rename(&new, &file).unwrap();
}

/// Edits the configuration file of a running daemon, and waits until the daemon has reloaded it.
pub async fn reload(daemon: &Daemon, edit: impl FnOnce(&str) -> String) {
    let reloads = || daemon.log_lines_with(&["configuration reloaded"]).len();
    let before = reloads();

    reconfigure(daemon, edit);
    poll_until("the daemon reloads its configuration", async || {
        (reloads() > before).then_some(()).ok_or_else(String::new)
    })
    .await;
}

/// Writes records with the usual producer.
pub async fn produce(cluster: &KafkaCluster, topic: &str, partition: i32, records: &[TestRecord]) {
    Producer::new(&cluster.direct_bootstrap(), &ProducerOptions::default())
        .await
        .produce(topic, partition, records)
        .await;
}

/// Removes the records of partition 0 below `offset`.
pub async fn trim(cluster: &KafkaCluster, topic: &str, offset: i64) {
    trim_partition(cluster, topic, 0, offset).await;
}

/// Removes the records of a partition below `offset`.
pub async fn trim_partition(cluster: &KafkaCluster, topic: &str, index: i32, offset: i64) {
    let partition = DeleteRecordsPartition::default()
        .with_partition_index(index)
        .with_offset(offset);
    let asked = DeleteRecordsTopic::default()
        .with_name(TopicName(StrBytes::from_string(topic.into())))
        .with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![asked])
        .with_timeout_ms(10_000);
    poll_until("records are removed", async || {
        let leader = cluster.internal_address(cluster.leader_of(topic, index).await);
        let answer = client::call(leader, 2, &request, Duration::from_secs(15)).await?;
        match answer.topics[0].partitions[0].error_code {
            0 => Ok(()),
            code => Err(format!("error {code}")),
        }
    })
    .await;
}

/// Waits until both sides end at the same offsets, and compares every record.
pub async fn arrives(source: &KafkaCluster, destination: &KafkaCluster, topics: &[&str]) {
    let from = source.direct_bootstrap();
    let to = destination.direct_bootstrap();
    wait_for_same_end(&from, &to, topics).await;
    assert_equal(&from, &to, topics, &CheckOptions::default()).await;
}

/// The end offset of every partition, control records included.
pub async fn all_ends(cluster: &KafkaCluster, topic: &str) -> BTreeMap<i32, i64> {
    let found = ends(&cluster.direct_bootstrap(), topic, "read_uncommitted").await;
    found.into_iter().map(|(p, (_, end))| (p, end)).collect()
}

/// The end offset of partition 0.
pub async fn end_of(cluster: &KafkaCluster, topic: &str) -> i64 {
    all_ends(cluster, topic).await[&0]
}

/// Waits until a partition of the first mirror is in this state.
pub async fn wait_in(daemon: &mut Daemon, topic: &str, index: i32, state: &str) -> Value {
    let what = format!("{topic}-{index} {state}");
    daemon
        .wait_until(&what, |status| is_in(status, topic, index, state))
        .await
}

/// Approves the repair of a topic, once it waits for an operator. A failover from a reachable
/// cluster does not approve removing the records that this cluster receives afterwards.
pub async fn approve_repair(daemon: &mut Daemon, mirror: &str, topic: &str) {
    let what = format!("the repair of {topic} waits");
    let waits = |status: &Value| status.to_string().contains("has approved their removal");
    daemon.wait_until(&what, waits).await;

    done(
        daemon,
        &["recover", "--mirror", mirror, "--topics", topic, "--yes"],
    )
    .await;
}

/// Stops a topic and says how long it took until all of its partitions were STOPPED.
pub async fn stop_and_time(daemon: &mut Daemon, topic: &str, count: usize) -> Duration {
    let asked = Instant::now();
    topic_command(daemon, "stop", topic).await;
    let stopped = |status: &Value| {
        let all = partitions(status).iter();
        all.filter(|one| one["topic"] == topic && one["state"] == "STOPPED")
            .count()
    };
    let what = format!("all of {topic} STOPPED");
    daemon
        .wait_until(&what, |status| stopped(status) == count)
        .await;
    asked.elapsed()
}

/// Restarts the daemon with a source address at which nothing listens. The new process cannot tell
/// how far the old process has sent records, so a stop writes its control record.
pub async fn restart_without_source(daemon: &mut Daemon) {
    let dead = format!("127.0.0.1:{}", free_port());
    end(daemon).await;
    reconfigure(daemon, |file| file.set_servers("mirror.source", &dead));
    daemon.start_again();
    daemon.wait_logged(&["cluster cannot be reached"]).await;
}

/// Stops a copied topic of one partition so that it ends with a control record, as after every stop
/// of a released version.
pub async fn stop_with_control_record(
    daemon: &mut Daemon,
    (source, destination): (&KafkaCluster, &KafkaCluster),
    topic: &str,
) {
    let copied = end_of(destination, topic).await;
    restart_without_source(daemon).await;
    stop_and_time(daemon, topic, 1).await;
    assert_eq!(end_of(destination, topic).await, copied + 1);
    end(daemon).await;
    reconfigure(daemon, |file| {
        file.set_servers("mirror.source", &source.bootstrap())
    });
    daemon.start_again();
    wait_in(daemon, topic, 0, "STOPPED").await;
}

/// Grows a topic to this many partitions, and waits until all of them have a leader.
pub async fn grow(cluster: &KafkaCluster, topic: &str, count: i32) {
    let wider = CreatePartitionsTopic::default()
        .with_name(TopicName(StrBytes::from_string(topic.to_owned())))
        .with_count(count)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default()
        .with_topics(vec![wider])
        .with_timeout_ms(10_000);
    poll_until("the topic is grown", async || {
        let answer = cluster.admin(3, &request).await;
        match answer.results[0].error_code {
            // 37 (INVALID_PARTITIONS): it already has that many, from our own earlier request that
            // timed out or whose response was lost.
            0 | 37 => Ok(()),
            REQUEST_TIMED_OUT => Err("it timed out".to_owned()),
            _ => panic!("{answer:?}"),
        }
    })
    .await;
    cluster.wait_led(topic, count).await;
}

/// Waits until every partition has grown, and says how long that took.
pub async fn all_flow(cluster: &KafkaCluster, topic: &str) -> Duration {
    let since = Instant::now();
    let before = all_ends(cluster, topic).await;
    poll_until("records flow in every partition", async || {
        let now = all_ends(cluster, topic).await;
        let still: Vec<_> = before.iter().filter(|(p, end)| now[p] <= **end).collect();
        if still.is_empty() {
            Ok(())
        } else {
            Err(format!("not in {still:?}"))
        }
    })
    .await;
    since.elapsed()
}

/// Waits until these processes together have `wanted` partitions of their first mirror in
/// MIRRORING, and returns the number for each.
pub async fn wait_mirroring(sidecars: &mut [&mut Daemon], wanted: usize) -> Vec<usize> {
    wait_shares(sidecars, |found| found.iter().sum::<usize>() == wanted).await
}

/// Like [`wait_mirroring`], but each sidecar must have a partition. The first sidecar owns all
/// partitions for a while.
pub async fn wait_shared(sidecars: &mut [&mut Daemon], wanted: usize) -> Vec<usize> {
    let right = |found: &[usize]| {
        found.iter().sum::<usize>() == wanted && found.iter().all(|share| *share > 0)
    };
    wait_shares(sidecars, right).await
}

async fn wait_shares(sidecars: &mut [&mut Daemon], right: impl Fn(&[usize]) -> bool) -> Vec<usize> {
    poll_until("all is MIRRORING", async || {
        let mut found = Vec::new();
        for daemon in sidecars.iter_mut() {
            found.push(count(&daemon.status().await?, "MIRRORING"));
        }
        if right(&found) {
            Ok(found)
        } else {
            Err(format!("{found:?}"))
        }
    })
    .await
}

/// Waits until a topic has this config. A broker learns of a change only after the controller has
/// responded.
pub async fn wait_config(cluster: &KafkaCluster, topic: &str, key: &str, wanted: &str) {
    eventually!(
        "the config is in force",
        [
            of = super::kafka::ConfigOf::Topic(topic.to_owned()),
            found = cluster.describe_config(&of).await.remove(key)
        ],
        found.as_deref() == Some(wanted)
    );
}
