//! Tests `on_divergence` against real clusters. A destination topic that is ahead of its source, or
//! has different records, is deleted and mirrored again under `"recreate"`, and is left untouched
//! under `"fail"`. The second half tests this for a failback after a failover.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use rand::Rng;
use tokio::time::sleep;

use crate::eventually;
use crate::states::commands::failed_after;
use crate::support::checker::read_all;
use crate::support::daemon::{Daemon, config, known, member};
use crate::support::kafka::{ConfigOf, KafkaCluster, shared_pair, unique};
use crate::support::operate::ONE_REPLICA;
use crate::support::operate::{operate, text, topic_command};
use crate::support::pairs::proxied_pair;
use crate::support::poll_until;
use crate::support::producer::{Load, records};
use crate::support::proxy::{Action, Rule};
use crate::support::segments::batches;
use crate::support::settings::Settings;
use crate::support::status::{
    count, is_in, partitions, reason, scaled, wait_failed, wait_mirrored,
};
use crate::support::steps::{
    all_ends, arrives, end, end_of, produce, reconfigure, restart, start, trim, wait_in,
};

const RECREATE: &str = "[mirror.policy]\non_divergence = \"recreate\"\n";

/// Api key of DeleteTopics.
const DELETE_TOPICS: i16 = 20;

/// Text of the single log line that announces a deletion.
const ANNOUNCED: &str = "mirroring it again from scratch";

fn start_recreating(source: &KafkaCluster, destination: &KafkaCluster, topics: &[&str]) -> Daemon {
    Daemon::start(&config(
        &source.bootstrap(),
        &destination.bootstrap(),
        topics,
        RECREATE,
    ))
}

fn load(source: &KafkaCluster, topic: &str, partitions: i32) -> Load {
    let partitions: Vec<(String, i32)> = (0..partitions).map(|p| (topic.to_owned(), p)).collect();
    Load::start(&source.bootstrap(), 1_000, &partitions)
}

fn name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}

/// Returns the topic id as text, or `None` while the topic does not exist.
async fn topic_id(cluster: &KafkaCluster, topic: &str) -> Option<String> {
    let request = MetadataRequest::default()
        .with_topics(Some(vec![
            MetadataRequestTopic::default().with_name(Some(name(topic))),
        ]))
        .with_allow_auto_topic_creation(false);
    let answer = cluster.admin(12, &request).await;
    let found = answer.topics.first().unwrap();
    (found.error_code == 0).then(|| format!("{:?}", found.topic_id))
}

/// Returns one log line for each announced topic deletion. The daemon repeats an announcement if it
/// does not know whether the deletion was recorded, so duplicates are removed.
fn deletions(daemon: &Daemon) -> Vec<String> {
    let deleted = |line: &String| {
        let id = line.split("deleted_topic_id=").nth(1);
        let id = id.and_then(|rest| rest.split_whitespace().next());
        id.expect("the id of the topic").to_owned()
    };
    let lines = daemon.log_lines_with(&["WARN", ANNOUNCED]).into_iter();
    let by_topic: BTreeMap<String, String> = lines.map(|line| (deleted(&line), line)).collect();
    by_topic.into_values().collect()
}

/// Like `deletions`, plus all ERROR lines.
fn announced(daemon: &Daemon) -> Vec<String> {
    let mut lines = deletions(daemon);
    lines.extend(daemon.log_lines_with(&["ERROR"]));
    lines
}

/// Waits until the destination topic has its own `retention.ms`.
async fn wait_restored(cluster: &KafkaCluster, topic: &str, retention_ms: &str) {
    poll_until("its configs are its own", async || {
        let of = ConfigOf::Topic(topic.to_owned());
        let found = cluster.describe_config(&of).await;
        match found["retention.ms"].as_str() {
            found if found == retention_ms => Ok(()),
            other => Err(other.to_owned()),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recreating_a_topic_under_load_removes_another_producers_record_and_resumes_mirroring() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("anew");
    let other = unique("beside");
    source
        .create_topic(&topic, 3, 1, &[("retention.ms", "86400000")])
        .await;
    source.create_topic(&other, 1, 1, &[]).await;
    produce(source, &other, 0, &records(1, 50)).await;
    let load = load(source, &topic, 3);
    let mut daemon = start_recreating(source, destination, &[&topic, &other]);
    wait_mirrored(&mut daemon, &other, 0).await;
    daemon
        .wait_until("all mirror", |status| count(status, "MIRRORING") == 4)
        .await;
    let before = [&topic, &other].map(|topic| topic_id(destination, topic));
    let before = futures::future::join_all(before).await;

    // The status shows the reason only during the recreation, so the proxy drops DeleteTopics until
    // the test has seen it.
    let proxy = destination.proxy();
    proxy.add(Rule::on(DELETE_TOPICS, Action::CutRequest));
    produce(destination, &topic, 1, &records(9, 1)).await;
    daemon
        .wait_until("the reason is shown", |status| {
            is_in(status, &topic, 1, "FAILED")
                && reason(status, &topic, 1).contains("the repair recreates the destination topic")
                && reason(status, &topic, 0).contains("another partition of the topic differs")
        })
        .await;
    proxy.clear();
    daemon
        .wait_until("all mirror again", |status| count(status, "MIRRORING") == 4)
        .await;
    load.stop().await;
    arrives(source, destination, &[&topic, &other]).await;
    let lines = announced(&daemon);
    assert_eq!(lines.len(), 1, "{lines:#?}");
    for words in ["mirror=test", "partition=1", "offset=", "by another writer"] {
        assert!(lines[0].contains(words), "{words} in {}", lines[0]);
    }
    assert!(lines[0].contains(&topic), "{}", lines[0]);
    assert_ne!(topic_id(destination, &topic).await, before[0]);
    assert_eq!(topic_id(destination, &other).await, before[1]);
    let held = destination
        .describe_config(&ConfigOf::Topic(topic.clone()))
        .await;
    assert_eq!(held["retention.ms"], "-1", "it is held like any other");

    // The stored state describes the new topic.
    restart(&mut daemon).await;
    produce(source, &topic, 1, &records(2, 20)).await;
    arrives(source, destination, &[&topic]).await;
    topic_command(&mut daemon, "stop", &topic).await;
    wait_in(&mut daemon, &topic, 1, "STOPPED").await;
    wait_restored(destination, &topic, "86400000").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_existing_destination_topic_with_different_records_is_recreated() {
    let (source, destination) = shared_pair().await;
    let topic = unique("different");
    source.create_topic(&topic, 2, 1, &[]).await;
    destination.create_topic(&topic, 2, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    produce(destination, &topic, 0, &records(2, 30)).await;
    produce(destination, &topic, 1, &records(3, 5)).await;
    let mut daemon = start_recreating(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    arrives(source, destination, &[&topic]).await;
    let lines = announced(&daemon);
    assert_eq!(lines.len(), 1, "{lines:#?}");
}

pub(super) const REPAIR_GUARD_MESSAGE: &str = "again since its last repair";

/// Approves another repair, because truemirror repairs a topic automatically only once.
async fn allow_further_repair(daemon: &mut Daemon, topic: &str) {
    eventually!(
        "the topic stays",
        [shown = text(&operate(daemon, &["describe", "--json"]).await.stdout)],
        shown.contains(REPAIR_GUARD_MESSAGE)
    );
    topic_command(daemon, "recover", topic).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreation_interrupted_by_kills_completes_and_deletes_the_topic_only_once() {
    let (source, destination) = shared_pair().await;
    let topic = unique("kills");
    source.create_topic(&topic, 3, 1, &[]).await;
    let load = load(source, &topic, 3);
    let mut daemon = start_recreating(source, destination, &[&topic]);
    daemon
        .wait_until("all mirror", |status| count(status, "MIRRORING") == 3)
        .await;
    for round in 0..scaled(2, 20) {
        daemon.kill();
        let mut ids = BTreeSet::new();
        ids.extend(topic_id(destination, &topic).await);
        assert_eq!(ids.len(), 1);
        produce(destination, &topic, round % 3, &records(9, 1)).await;
        if round > 0 {
            daemon.start_again();
            allow_further_repair(&mut daemon, &topic).await;
            daemon.kill();
        }
        tokio::select! {
            () = watch(destination, &topic, &mut ids) => {}
            // The process needs about three seconds from its start until it is mirroring again.
            () = async {
                for _ in 0..6 {
                    daemon.start_again();
                    sleep(Duration::from_millis(rand::rng().random_range(300..3_000))).await;
                    daemon.kill();
                }
                daemon.start_again();
                daemon
                    .wait_until("all mirror", |status| count(status, "MIRRORING") == 3)
                    .await;
            } => {}
        }
        ids.extend(topic_id(destination, &topic).await);
        assert_eq!(
            ids.len(),
            2,
            "round {round}, one deletion was needed: {ids:?}"
        );
    }
    load.stop().await;
    arrives(source, destination, &[&topic]).await;
    let failed = daemon.log_lines_with(&["ERROR"]);
    assert!(
        failed
            .iter()
            .all(|line| line.contains(REPAIR_GUARD_MESSAGE)),
        "{failed:#?}"
    );
}

/// Collects every id that the topic has over time. Never returns.
async fn watch(cluster: &KafkaCluster, topic: &str, ids: &mut BTreeSet<String>) {
    loop {
        ids.extend(topic_id(cluster, topic).await);
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_processes_recreate_a_topic_once_whichever_owns_the_diverged_partition() {
    let (source, destination) = shared_pair().await;
    let topic = unique("two");
    source.create_topic(&topic, 6, 1, &[]).await;
    let load = load(source, &topic, 6);
    let mut sidecars = ["one", "other"].map(|name| {
        let text = config(
            &source.bootstrap(),
            &destination.bootstrap(),
            &[&topic],
            RECREATE,
        );
        Daemon::start(&member(&text, name, ""))
    });
    for daemon in &mut sidecars {
        daemon
            .wait_until("half of them mirror", |status| {
                partitions(status).len() == 3 && count(status, "MIRRORING") == 3
            })
            .await;
    }
    for partition in [0, 5] {
        let before = topic_id(destination, &topic).await;
        produce(destination, &topic, partition, &records(9, 1)).await;
        if partition > 0 {
            allow_further_repair(&mut sidecars[0], &topic).await;
        }
        poll_until("it is another topic", async || {
            let now = topic_id(destination, &topic).await;
            if now.is_some() && now != before {
                Ok(())
            } else {
                Err(format!("{now:?}"))
            }
        })
        .await;
        for daemon in &mut sidecars {
            daemon
                .wait_until("half of them mirror again", |status| {
                    count(status, "MIRRORING") == 3
                })
                .await;
        }
    }
    load.stop().await;
    arrives(source, destination, &[&topic]).await;
    let lines: Vec<_> = sidecars
        .iter()
        .flat_map(announced)
        .filter(|line| !line.contains(REPAIR_GUARD_MESSAGE))
        .collect();
    assert_eq!(lines.len(), 2, "{lines:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_topic_that_is_started_again_is_recreated_or_failed_as_configured() {
    let (source, destination) = shared_pair().await;
    let topic = unique("again");
    let day = "86400000";
    source
        .create_topic(&topic, 2, 1, &[("retention.ms", day)])
        .await;
    produce(source, &topic, 0, &records(1, 100)).await;
    let mut daemon = start(source, destination, &[&topic]);
    for index in 0..2 {
        wait_mirrored(&mut daemon, &topic, index).await;
    }
    topic_command(&mut daemon, "stop", &topic).await;
    for index in 0..2 {
        wait_in(&mut daemon, &topic, index, "STOPPED").await;
    }
    wait_restored(destination, &topic, day).await;
    // Clients have failed over to the destination, while the source received more records.
    produce(destination, &topic, 0, &records(2, 10)).await;
    produce(source, &topic, 0, &records(3, 20)).await;
    let stopped = all_ends(destination, &topic).await;

    topic_command(&mut daemon, "start", &topic).await;
    for index in 0..2 {
        let words = ["on_divergence = \"recreate\"", "truemirror recover"];
        wait_failed(&mut daemon, &topic, index, &words).await;
    }
    assert_eq!(all_ends(destination, &topic).await, stopped);
    // The topic has diverged from the source, so it gets no config overrides.
    wait_restored(destination, &topic, day).await;

    end(&mut daemon).await;
    reconfigure(&daemon, |file| {
        file.set("mirror.policy.on_divergence", "recreate")
    });
    daemon.start_again();
    for index in 0..2 {
        wait_mirrored(&mut daemon, &topic, index).await;
    }
    arrives(source, destination, &[&topic]).await;
    let lines = deletions(&daemon);
    assert_eq!(lines.len(), 1, "{lines:#?}");

    // Diverge again. This time `start` alone is enough.
    topic_command(&mut daemon, "stop", &topic).await;
    for index in 0..2 {
        wait_in(&mut daemon, &topic, index, "STOPPED").await;
    }
    produce(destination, &topic, 0, &records(5, 1)).await;
    topic_command(&mut daemon, "start", &topic).await;
    produce(source, &topic, 1, &records(4, 20)).await;
    for index in 0..2 {
        wait_mirrored(&mut daemon, &topic, index).await;
    }
    arrives(source, destination, &[&topic]).await;
    let lines = deletions(&daemon);
    assert_eq!(lines.len(), 2, "{lines:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_topic_is_not_recreated_before_it_is_resumed() {
    let (source, destination) = shared_pair().await;
    let paused = unique("paused");
    let other = unique("other");
    for topic in [&paused, &other] {
        source.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &records(1, 100)).await;
    }
    let mut daemon = start(source, destination, &[&paused, &other]);
    for topic in [&paused, &other] {
        wait_mirrored(&mut daemon, topic, 0).await;
        produce(destination, topic, 0, &records(9, 1)).await;
        produce(source, topic, 0, &records(2, 10)).await;
        wait_failed(&mut daemon, topic, 0, &["another writer"]).await;
    }
    topic_command(&mut daemon, "pause", &paused).await;
    let before = topic_id(destination, &paused).await;
    let stood_at = end_of(destination, &paused).await;
    end(&mut daemon).await;
    reconfigure(&daemon, |file| {
        file.set("mirror.policy.on_divergence", "recreate")
    });
    daemon.start_again();
    wait_mirrored(&mut daemon, &other, 0).await;
    wait_in(&mut daemon, &paused, 0, "FAILED").await;
    assert_eq!(topic_id(destination, &paused).await, before);
    assert_eq!(end_of(destination, &paused).await, stood_at);
    topic_command(&mut daemon, "resume", &paused).await;
    wait_mirrored(&mut daemon, &paused, 0).await;
    arrives(source, destination, &[&paused, &other]).await;
    let lines = deletions(&daemon);
    assert_eq!(lines.len(), 2, "{lines:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_could_not_be_mirrored_from_scratch_is_not_deleted() {
    let (source, destination) = shared_pair().await;
    let topic = unique("late");
    let other = unique("other");
    for topic in [&topic, &other] {
        source.create_topic(topic, 2, 1, &[]).await;
        produce(source, topic, 0, &records(1, 100)).await;
    }
    let mut daemon = Daemon::start(&config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[&topic, &other],
        &format!("{RECREATE}[mirror.fill]\nprefix_limit = 49\n"),
    ));
    wait_mirrored(&mut daemon, &topic, 0).await;
    trim(source, &topic, 50).await;
    let before = topic_id(destination, &topic).await;
    // One partition diverges, and a different one has lost its oldest records.
    produce(destination, &topic, 1, &records(9, 1)).await;
    produce(source, &topic, 1, &records(2, 10)).await;
    let words = [
        "another writer",
        "source partition 0 starts at offset 50",
        "prefix_limit",
    ];
    wait_failed(&mut daemon, &topic, 1, &words).await;
    restart(&mut daemon).await;
    wait_failed(&mut daemon, &topic, 1, &words).await;
    // The reconciler still recreates other topics.
    produce(destination, &other, 1, &records(9, 1)).await;
    produce(source, &other, 1, &records(2, 10)).await;
    arrives(source, destination, &[&other]).await;
    assert_eq!(topic_id(destination, &topic).await, before);
    let lines = daemon.log_lines_with(&["ERROR", "cannot be recreated"]);
    assert_eq!(lines.len(), 1, "{lines:#?}");
    let lines = daemon.log_lines_with(&[known("deleted_topic_id"), &topic]);
    assert!(lines.is_empty(), "{lines:#?}");
    // The other partitions of the topic keep mirroring.
    produce(source, &topic, 0, &records(3, 10)).await;
    poll_until("partition 0 flows", async || {
        let ends = all_ends(destination, &topic).await;
        if ends[&0] == 110 {
            Ok(())
        } else {
            Err(format!("{ends:?}"))
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_whose_log_starts_above_0_is_recreated_with_the_earlier_offsets_filled() {
    let (source, destination) = shared_pair().await;
    let topic = unique("begins");
    source.create_topic(&topic, 2, 1, &[]).await;
    for partition in [0, 1] {
        produce(source, &topic, partition, &records(1, 100)).await;
    }
    let mut daemon = start_recreating(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    trim(source, &topic, 50).await;
    let before = topic_id(destination, &topic).await;
    produce(destination, &topic, 1, &records(9, 1)).await;
    produce(source, &topic, 1, &records(2, 10)).await;
    arrives(source, destination, &[&topic]).await;
    assert_ne!(topic_id(destination, &topic).await, before);
}

// ---- Failback after a failover

/// A topic that is created later.
fn later(topic: &str) -> String {
    format!("{topic}-later")
}

/// Starts mirroring only this topic back from `b` to `a`, with the same state topic name as the
/// forward mirror.
fn start_back(b: &KafkaCluster, a: &KafkaCluster, topic: &str, extra: &str) -> Daemon {
    let later = later(topic);
    let text = config(&b.bootstrap(), &a.bootstrap(), &[topic, &later], extra);
    Daemon::start(&text.set_list("mirror.topics.include", &[topic]))
}

/// Waits until the stopped forward mirror has refreshed the topics of both clusters again, and
/// asserts that it has logged no warning or error about the topic.
async fn assert_stopped_without_warnings(
    daemon: &mut Daemon,
    a: &KafkaCluster,
    b: &KafkaCluster,
    topic: &str,
) {
    let later = later(topic);
    a.create_topic(&later, 1, 1, &[]).await;
    produce(a, &later, 0, &records(7, 3)).await;
    wait_mirrored(daemon, &later, 0).await;
    arrives(a, b, &[&later]).await;
    wait_in(daemon, topic, 0, "STOPPED").await;
    for level in ["WARN", "ERROR"] {
        let mut lines = daemon.log_lines_with(&[level, topic]);
        // The stop itself has warned of the records that it left behind, and of the leader epochs.
        lines.retain(|line| !line.contains("missing_offsets=5") && !line.contains(ONE_REPLICA));
        assert!(lines.is_empty(), "{lines:#?}");
    }
}

/// Creates a topic on `a` and fails it over to `b`. Both clusters have the first ten records, `a`
/// has five more that were never copied, and `b` has five of its own. Returns the forward mirror's
/// daemon.
async fn failed_over(a: &KafkaCluster, b: &KafkaCluster, topic: &str) -> Daemon {
    a.create_topic(topic, 1, 1, &[("retention.ms", "86400000")])
        .await;
    produce(a, topic, 0, &records(1, 10)).await;
    let mut daemon = start(a, b, &[topic, &later(topic)]);
    wait_mirrored(&mut daemon, topic, 0).await;
    topic_command(&mut daemon, "pause", topic).await;
    wait_in(&mut daemon, topic, 0, "PAUSED").await;
    produce(a, topic, 0, &records(2, 5)).await;
    topic_command(&mut daemon, "stop", topic).await;
    wait_in(&mut daemon, topic, 0, "STOPPED").await;
    produce(b, topic, 0, &records(3, 5)).await;
    assert_eq!((end_of(a, topic).await, end_of(b, topic).await), (15, 15));
    daemon
}

#[tokio::test(flavor = "multi_thread")]
async fn failback_to_a_log_with_unmirrored_records_fails_and_changes_nothing() {
    let (a, b) = shared_pair().await;
    let topic = unique("topic");
    let mut destination_id = failed_over(a, b, &topic).await;
    let of_topic = ConfigOf::Topic(topic.clone());
    let before = (
        batches(a, &topic, 0).await,
        a.describe_config(&of_topic).await,
    );
    let mut back = start_back(b, a, &topic, "");
    let words = ["differ at offset 10:", "on_divergence = \"recreate\""];
    wait_failed(&mut back, &topic, 0, &words).await;
    // A second comparison fails too.
    failed_after(&mut back, &topic, 0).await;
    let failures = "truemirror_failures_total";
    let found = back.metric_sum(failures, &[]).await;
    topic_command(&mut back, "recover", &topic).await;
    eventually!(
        "it is compared anew",
        [now = back.metric_sum(failures, &[]).await],
        now > found
    );
    wait_failed(&mut back, &topic, 0, &words).await;
    end(&mut back).await;
    let after = (
        batches(a, &topic, 0).await,
        a.describe_config(&of_topic).await,
    );
    assert_eq!(after, before);
    assert_eq!(end_of(b, &topic).await, 15);
    assert_stopped_without_warnings(&mut destination_id, a, b, &topic).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failback_with_recreate_logs_what_it_deletes_and_mirrors_the_new_records() {
    let (a, b) = shared_pair().await;
    let topic = unique("topic-anew");
    let mut destination_id = failed_over(a, b, &topic).await;
    let before = topic_id(a, &topic).await;
    let mut back = start_back(b, a, &topic, RECREATE);
    wait_mirrored(&mut back, &topic, 0).await;
    arrives(b, a, &[&topic]).await;
    let seen = read_all(&a.bootstrap(), &topic, "read_uncommitted").await;
    assert_eq!(seen.len(), 15);
    assert_ne!(topic_id(a, &topic).await, before);
    let lines = announced(&back);
    assert_eq!(lines.len(), 1, "{lines:#?}");
    assert!(lines[0].contains("offset=10"), "{}", lines[0]);
    // The stopped mirror is not affected. New records flow in one direction only.
    assert_stopped_without_warnings(&mut destination_id, a, b, &topic).await;
    produce(b, &topic, 0, &records(4, 5)).await;
    arrives(b, a, &[&topic]).await;

    // Reverse the direction again. A stopped topic ignores the source's new topic id, because only
    // the records matter.
    topic_command(&mut back, "stop", &topic).await;
    wait_in(&mut back, &topic, 0, "STOPPED").await;
    let before = topic_id(b, &topic).await;
    topic_command(&mut destination_id, "start", &topic).await;
    wait_mirrored(&mut destination_id, &topic, 0).await;
    arrives(a, b, &[&topic]).await;
    assert_eq!(topic_id(b, &topic).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn failback_after_a_lossless_failover_continues_at_the_end_of_the_log() {
    let (a, b) = shared_pair().await;
    let topic = unique("topic-planned");
    a.create_topic(&topic, 1, 1, &[]).await;
    produce(a, &topic, 0, &records(1, 15)).await;
    let mut destination_id = start(a, b, &[&topic, &later(&topic)]);
    wait_mirrored(&mut destination_id, &topic, 0).await;
    topic_command(&mut destination_id, "stop", &topic).await;
    wait_in(&mut destination_id, &topic, 0, "STOPPED").await;
    produce(b, &topic, 0, &records(3, 5)).await;
    let before = (topic_id(a, &topic).await, batches(a, &topic, 0).await);
    let mut back = start_back(b, a, &topic, "");
    wait_mirrored(&mut back, &topic, 0).await;
    arrives(b, a, &[&topic]).await;
    assert_eq!(end_of(a, &topic).await, 20);
    assert_eq!(topic_id(a, &topic).await, before.0);
    assert!(batches(a, &topic, 0).await.starts_with(&before.1));
    assert_stopped_without_warnings(&mut destination_id, a, b, &topic).await;
}
