//! Tests repeated failovers and failbacks against real clusters. Topics with matching logs continue
//! without being recreated. Otherwise exactly the records that were never mirrored are saved in a
//! rescue topic.

use std::collections::BTreeSet;

use kafka_protocol::messages::MetadataRequest;
use serde_json::Value;
use truemirror_domain::state_topic::route;
use truemirror_domain::types::TopicPartition;

use crate::eventually;
use crate::failback::rescue::{only_at, rescue_topics, restored};
use crate::states::fixtures::{STATE_PARTITIONS, make_state_topic};
use crate::support::daemon::{Daemon, config, known, state_topic, verified, with_state_topic};
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::operate::{delete_when_restored, done, offline, operate, planned};
use crate::support::producer::{Producer, ProducerOptions, TestRecord, records};
use crate::support::segments::batches;
use crate::support::status::{partition, wait_failed, wait_mirrored};
use crate::support::steps::{
    arrives, end_of, grow, produce, restart, stop_with_control_record, trim, wait_in,
};

const RECREATE: &str = "[mirror.policy]\non_divergence = \"recreate\"\n";
const START: [&str; 4] = ["start", "--mirror", "test", "--all"];

fn file(from: &KafkaCluster, to: &KafkaCluster, topic: &str, extra: &str) -> String {
    config(&from.bootstrap(), &to.bootstrap(), &[topic], extra)
}

/// The ids of the cluster and of a topic.
pub(super) async fn ids(cluster: &KafkaCluster, topic: &str) -> (String, [u8; 16]) {
    let request = MetadataRequest::default().with_topics(None);
    let response = cluster.admin(12, &request).await;
    let mut topics = response.topics.iter();
    let found = topics.find(|one| one.name.as_ref().is_some_and(|name| **name == *topic));
    let topic_id = found.unwrap().topic_id.into_bytes();
    (response.cluster_id.unwrap().to_string(), topic_id)
}

async fn wait_all(daemon: &mut Daemon, topic: &str, partitions: usize, state: &str) {
    for index in (0..).take(partitions) {
        wait_in(daemon, topic, index, state).await;
    }
}

async fn stop(daemon: &mut Daemon, topic: &str, partitions: usize) {
    done(daemon, &["stop", "--mirror", "test", "--all", "--yes"]).await;
    wait_all(daemon, topic, partitions, "STOPPED").await;
}

/// Starts all topics. A new process records its mirror a moment after it has listed them.
async fn start_all(daemon: &mut Daemon) {
    eventually!(
        "the topics are started",
        [output = operate(daemon, &START).await],
        output.status.success()
    );
}

/// The actions that `plan` shows for an existing topic.
async fn actions(text: &str) -> Vec<Value> {
    let rows = planned(text).await.into_iter();
    let rows = rows.filter(|row| row["what"] == "existing topic");
    rows.map(|row| row["action"].clone()).collect()
}

async fn abort(cluster: &KafkaCluster, topic: &str) {
    let end = end_of(cluster, topic).await;
    let options = ProducerOptions::default().transactional(&unique("round-trip"));
    let producer = Producer::new(&cluster.direct_bootstrap(), &options).await;
    producer.begin().await;
    producer.produce(topic, 0, &records(9, 1)).await;
    producer.abort().await;
    eventually!(
        "the marker is written",
        [found = end_of(cluster, topic).await],
        found == end + 2
    );
}

/// Partition 0 is busy, partition 1 gets no record, and partition 2 is added after the first
/// failover.
#[tokio::test(flavor = "multi_thread")]
async fn two_failover_rehearsals_delete_nothing_and_copy_only_the_new_records() {
    let (a, b) = shared_pair().await;
    let topic = unique("rehearsal");
    a.create_topic(&topic, 2, 1, &[]).await;
    produce(a, &topic, 0, &records(1, 10)).await;
    let mut forth = Daemon::start(&file(a, b, &topic, ""));
    wait_all(&mut forth, &topic, 2, "MIRRORING").await;
    let before = (ids(a, &topic).await, ids(b, &topic).await);
    let reverse_config = file(b, a, &topic, RECREATE);
    for round in 0..2 {
        arrives(a, b, &[&topic]).await;
        stop(&mut forth, &topic, 2 + round).await;
        produce(b, &topic, 0, &records(2, 3)).await;
        let kept = batches(a, &topic, 0).await;
        if round == 0 {
            grow(b, &topic, 3).await;
            assert_eq!(actions(&reverse_config).await, ["continue"]);
        }
        let mut back = Daemon::start(&reverse_config);
        if round == 1 {
            // The deleted mirror has left the topic to its clients.
            back.wait_logged(&["has stopped this topic"]).await;
            start_all(&mut back).await;
        }
        wait_all(&mut back, &topic, 3, "MIRRORING").await;
        arrives(b, a, &[&topic]).await;
        stop(&mut back, &topic, 3).await;
        assert!(batches(a, &topic, 0).await.starts_with(&kept));
        delete_when_restored(&mut back).await;
        eventually!(
            "the mirror is deleted",
            [listed = done(&mut back, &["list"]).await],
            listed == "No mirrors found\n"
        );
        back.terminate().await;

        produce(a, &topic, 0, &records(3, 3)).await;
        let kept = batches(b, &topic, 0).await;
        done(&mut forth, &START).await;
        wait_all(&mut forth, &topic, 3, "MIRRORING").await;
        arrives(a, b, &[&topic]).await;
        assert!(batches(b, &topic, 0).await.starts_with(&kept));
    }
    // The records of clients lie between those of the mirror, also for a new process.
    forth.assert_never_logged("partition diverged");
    restart(&mut forth).await;
    produce(a, &topic, 0, &records(4, 3)).await;
    arrives(a, b, &[&topic]).await;
    assert_eq!((ids(a, &topic).await, ids(b, &topic).await), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_aborted_transaction_on_the_old_source_is_not_divergence() {
    let (a, b) = shared_pair().await;
    let topic = unique("aborted-back");
    a.create_topic(&topic, 1, 1, &[]).await;
    abort(a, &topic).await;
    produce(a, &topic, 0, &records(1, 10)).await;
    let mut forth = Daemon::start(&file(a, b, &topic, ""));
    wait_mirrored(&mut forth, &topic, 0).await;
    stop(&mut forth, &topic, 1).await;
    produce(b, &topic, 0, &records(2, 5)).await;
    let mut back = Daemon::start(&verified(&file(b, a, &topic, "")));
    back.wait_until("all offsets are verified", |status| {
        partition(status, &topic, 0)
            .is_some_and(|found| found["verified_offset"] == 17 && found["verified_share"] == 1.0)
    })
    .await;
    back.assert_never_logged("differs");
    let (code, printed) = offline("verify", &back.config_file(), &[]).await;
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("15 records"), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_remirrored_topic_diverges_once_the_source_writes_at_the_offset_of_the_copys_marker() {
    let (a, b) = shared_pair().await;
    // In a compacted topic, a missing record must not be mistaken for a compacted one.
    let topic = unique("behind-stop");
    a.create_topic(&topic, 1, 1, &[("cleanup.policy", "compact")])
        .await;
    produce(a, &topic, 0, &[TestRecord::new("a", "1")]).await;
    let mut daemon = Daemon::start(&file(a, b, &topic, ""));
    wait_mirrored(&mut daemon, &topic, 0).await;
    stop_with_control_record(&mut daemon, (a, b), &topic).await;
    done(&mut daemon, &START).await;
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
    restart(&mut daemon).await;
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
    let later = [TestRecord::new("b", "2"), TestRecord::new("c", "3")];
    produce(a, &topic, 0, &later).await;
    wait_failed(&mut daemon, &topic, 0, &["differ at offset 1"]).await;
    assert_eq!(end_of(b, &topic).await, 2);
}

/// The new source removes some or all of the offsets at which the old source has records of its
/// own.
#[tokio::test(flavor = "multi_thread")]
async fn failback_rescues_only_unmirrored_records_even_after_retention_on_the_new_source() {
    let (a, b) = shared_pair().await;
    for new_start in [12, 30] {
        let topic = unique("late-way-back");
        let lost = failed_over(a, b, &topic, 1).await;
        trim(b, &topic, new_start).await;
        let reverse_config = file(b, a, &topic, RECREATE);
        assert_eq!(actions(&reverse_config).await, ["recreate"]);
        let mut back = Daemon::start(&reverse_config);
        wait_mirrored(&mut back, &topic, 0).await;
        arrives(b, a, &[&topic]).await;
        let rescued = rescue_topics(a, &topic).await;
        assert_eq!(rescued.len(), 1);
        assert_eq!(restored(a, &rescued[0]).await, Vec::from_iter(lost));
    }
}

/// Fails a new topic over. Offsets 0 to 9 are copied, 10 to 14 are not, and the new source gets 30
/// records. Returns those that were not copied.
pub(crate) async fn failed_over(
    a: &KafkaCluster,
    b: &KafkaCluster,
    topic: &str,
    replicas: i16,
) -> BTreeSet<String> {
    a.create_topic(topic, 1, replicas, &[]).await;
    produce(a, topic, 0, &records(1, 10)).await;
    let mut forth = Daemon::start(&file(a, b, topic, ""));
    wait_mirrored(&mut forth, topic, 0).await;
    stop(&mut forth, topic, 1).await;
    produce(a, topic, 0, &records(2, 5)).await;
    produce(b, topic, 0, &records(3, 30)).await;
    only_at(a, b, topic).await
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_fails_if_the_logs_have_no_record_in_common() {
    let (a, b) = shared_pair().await;
    let topic = unique("no-common-record");
    for (cluster, seed, count) in [(a, 1, 20), (b, 2, 5)] {
        cluster.create_topic(&topic, 1, 1, &[]).await;
        produce(cluster, &topic, 0, &records(seed, count)).await;
    }
    trim(a, &topic, 10).await;
    let config = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(config.path(), file(a, b, &topic, "")).unwrap();
    let (code, printed) = offline("verify", config.path(), &[]).await;
    assert_eq!(code, Some(1), "{printed}");
    assert!(printed.contains("no record was compared"), "{printed}");
}

/// Records of version 5f9d430 for the mirror `test`: type, and value in hex. It had copied 10
/// records under leader epoch 0, and stopped.
const RELEASED: [(u8, &str); 4] = [
    (4, "000017CLUSTER638dc19051a23f5c0000000100"),
    (3, "00000600000004SOURCEDESTINATION0101020101"),
    (1, "000000000000010008000000000000000b"),
    (2, "000006050000000200040000000501080000000000000000"),
];

/// The only record that this version left after `truemirror delete`.
const RELEASED_AND_DELETED: [(u8, &str); 1] = [(6, "00000574657374DESTINATION00")];

/// Writes such records about a topic to a new state topic at `b`.
async fn write_released(a: &KafkaCluster, b: &KafkaCluster, topic: &str, all: &[(u8, &str)]) {
    let state = state_topic(&[topic]);
    make_state_topic(b, &state, STATE_PARTITIONS, &[]).await;
    let hex = |bytes: &[u8]| -> String { bytes.iter().map(|byte| format!("{byte:02x}")).collect() };
    let text = |text: &str| [&[0, text.len() as u8], text.as_bytes()].concat();
    let (cluster, source) = ids(a, topic).await;
    let (_, destination) = ids(b, topic).await;
    for (kind, value) in all {
        let value = value
            .replace("CLUSTER", &hex(cluster.as_bytes()))
            .replace("SOURCE", &hex(&source))
            .replace("DESTINATION", &hex(&destination));
        let byte = |at| u8::from_str_radix(&value[at..at + 2], 16).unwrap();
        let home = route::of_mirror("test", STATE_PARTITIONS);
        let (place, key) = match kind {
            4 => (home, text("test")),
            3 => (home, [text("test"), text(topic)].concat()),
            6 => (home, text(topic)),
            _ => (
                route::of_partition("test", &TopicPartition::new(topic, 0), STATE_PARTITIONS),
                [text("test"), text(topic), vec![0; 4]].concat(),
            ),
        };
        let record = TestRecord {
            key: Some([vec![0, *kind], key].concat()),
            value: Some((0..value.len()).step_by(2).map(byte).collect()),
            ..TestRecord::default()
        };
        produce(b, &state, place, &[record]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_stopped_by_the_previous_release_can_be_mirrored_in_both_directions() {
    let (a, b) = shared_pair().await;
    for released in [&RELEASED[..], &RELEASED_AND_DELETED] {
        let is_deleted = released.len() == 1;
        let topic = unique("released");
        a.create_topic(&topic, 1, 1, &[]).await;
        produce(a, &topic, 0, &records(1, 10)).await;
        // The logs are as that version left them. The state of this process goes to a topic that
        // nobody reads.
        let aside = with_state_topic(&file(a, b, &topic, ""), &unique("__mirror_state_aside"));
        let mut aside = Daemon::start(&aside);
        wait_mirrored(&mut aside, &topic, 0).await;
        stop_with_control_record(&mut aside, (a, b), &topic).await;
        aside.kill();
        write_released(a, b, &topic, released).await;
        produce(b, &topic, 0, &records(2, 5)).await;
        if !is_deleted {
            // No record can be compared. Only the state topic says that the old source has none of
            // its own.
            trim(b, &topic, 10).await;
        }
        let before = (ids(a, &topic).await, ids(b, &topic).await);

        let mut back = Daemon::start(&file(b, a, &topic, ""));
        wait_mirrored(&mut back, &topic, 0).await;
        arrives(b, a, &[&topic]).await;
        stop(&mut back, &topic, 1).await;
        produce(a, &topic, 0, &records(3, 5)).await;
        let mut forth = Daemon::start(&file(a, b, &topic, RECREATE));
        if is_deleted {
            forth.wait_logged(&["has stopped this topic"]).await;
        } else {
            wait_in(&mut forth, &topic, 0, "STOPPED").await;
        }
        start_all(&mut forth).await;
        wait_mirrored(&mut forth, &topic, 0).await;
        arrives(a, b, &[&topic]).await;
        assert_eq!((ids(a, &topic).await, ids(b, &topic).await), before);
        assert_eq!(
            forth.log_lines_with(&["WARN", known("record of type")]),
            [""; 0]
        );
    }
}

/// A failback with `"recreate"` briefly deletes the source topic of the stopped mirror.
#[tokio::test(flavor = "multi_thread")]
async fn a_source_topic_may_be_missing_while_its_copy_is_stopped() {
    let (a, b) = shared_pair().await;
    let names = ["missing", "witness"].map(unique);
    let [topic, witness] = &names;
    for name in &names {
        a.create_topic(name, 1, 1, &[]).await;
    }
    let text = config(&a.bootstrap(), &b.bootstrap(), &[topic, witness], RECREATE);
    let mut daemon = Daemon::start(&text);
    for name in &names {
        wait_in(&mut daemon, name, 0, "MIRRORING").await;
    }
    let stop = ["stop", "--mirror", "test", "--topics", topic, "--yes"];
    done(&mut daemon, &stop).await;
    wait_in(&mut daemon, topic, 0, "STOPPED").await;
    for name in &names {
        a.delete_topic(name).await;
    }
    wait_failed(&mut daemon, witness, 0, &["source topic was deleted"]).await;
    a.create_topic(topic, 1, 1, &[]).await;
    produce(a, topic, 0, &records(1, 5)).await;
    let start = ["start", "--mirror", "test", "--topics", topic];
    done(&mut daemon, &start).await;
    arrives(a, b, &[topic]).await;
}
