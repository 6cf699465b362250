//! Reads a mirrored partition with ordinary clients: Java's console consumer, librdkafka and the
//! consumer group tool. The copy has fillers at the offsets of aborted or deleted records, which
//! the clients must never see. None of them uses truemirror's code.

use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::Message;
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use tokio::time::Instant;

use crate::eventually;
use crate::support::HANG;
use crate::support::ends::ends;
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::producer::{Producer, ProducerOptions, TestRecord};
use crate::support::status::wait_mirrored;
use crate::support::steps::{arrives, end_of, start, trim};

const WAIT: Duration = Duration::from_secs(20);

/// One record each minute, in transactions of three of which every second is aborted; the first
/// ones are trimmed.
async fn hard_topic(source: &KafkaCluster, topic: &str) {
    source.create_topic(topic, 1, 1, &[]).await;
    let options = ProducerOptions::default().transactional(&unique("id"));
    let producer = Producer::new(&source.direct_bootstrap(), &options).await;
    for round in 0..20_i64 {
        let of_round: Vec<_> = (0..3)
            .map(|index| TestRecord {
                timestamp: Some(1_700_000_000_000 + (round * 3 + index) * 60_000),
                ..TestRecord::new("key", &format!("value {round}.{index}"))
            })
            .collect();
        producer.begin().await;
        producer.produce(topic, 0, &of_round).await;
        if round % 2 == 0 {
            producer.commit().await;
        } else {
            producer.abort().await;
        }
    }
    // The last marker is written after the response to the abort.
    eventually!(
        "the last marker",
        [end = ends(&source.direct_bootstrap(), topic, "read_committed").await[&0].1],
        end == 80
    );
    trim(source, topic, 8).await;
}

/// The console consumer's output, line by line.
async fn console(cluster: &KafkaCluster, topic: &str, isolation: &str) -> Vec<String> {
    let printed = cluster
        .tool(
            "org.apache.kafka.tools.consumer.ConsoleConsumer",
            &[
                "--bootstrap-server",
                &cluster.direct_bootstrap(),
                "--topic",
                topic,
                "--partition",
                "0",
                "--offset",
                "earliest",
                "--isolation-level",
                isolation,
                "--timeout-ms",
                "20000",
                "--property",
                "print.offset=true",
                "--property",
                "print.timestamp=true",
                "--property",
                "print.key=true",
            ],
        )
        .await;
    let lines = printed
        .lines()
        .filter(|line| line.starts_with("CreateTime:"));
    lines.map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn console_consumers_see_the_same_on_both_sides() {
    let (source, destination) = shared_pair().await;
    let topic = unique("console");
    hard_topic(source, &topic).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    arrives(source, destination, &[&topic]).await;
    let (wanted, committed, uncommitted) = tokio::join!(
        console(source, &topic, "read_committed"),
        console(destination, &topic, "read_committed"),
        console(destination, &topic, "read_uncommitted"),
    );
    assert_eq!(wanted.len(), 27, "{wanted:#?}");
    assert_eq!(committed, wanted);
    assert_eq!(uncommitted, wanted);
}

fn consumer(cluster: &KafkaCluster, group: &str, isolation: &str) -> BaseConsumer {
    ClientConfig::new()
        .set("bootstrap.servers", cluster.direct_bootstrap())
        .set("group.id", group)
        .set("isolation.level", isolation)
        .set("enable.auto.commit", "false")
        // Each seek waits for the end of the fetch before it.
        .set("fetch.wait.max.ms", "50")
        .set("enable.partition.eof", "true")
        .set("auto.offset.reset", "error")
        .create()
        .unwrap()
}

/// The first record from `offset` on, or `None` at the end.
fn first_from(consumer: &BaseConsumer, topic: &str, offset: i64) -> Option<(i64, Vec<u8>)> {
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, 0, Offset::Offset(offset))
        .unwrap();
    consumer.assign(&list).unwrap();
    let end = Instant::now() + HANG;
    loop {
        match consumer.poll(WAIT) {
            Some(Ok(message)) => {
                let value = message.payload().unwrap_or_default().to_vec();
                return Some((message.offset(), value));
            }
            Some(Err(KafkaError::PartitionEOF(_))) => return None,
            // A transient connection error. The deadline limits the retries.
            other => assert!(Instant::now() < end, "offset {offset}: {other:?}"),
        }
    }
}

fn offset_for_time(consumer: &BaseConsumer, topic: &str, time: i64) -> Option<i64> {
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, 0, Offset::Offset(time))
        .unwrap();
    let found = consumer.offsets_for_times(list, WAIT).unwrap();
    match found.elements()[0].offset() {
        Offset::Offset(offset) => Some(offset),
        Offset::End => None,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_librdkafka_consumer_can_seek_to_offsets_without_records_and_look_up_timestamps() {
    let (source, destination) = shared_pair().await;
    let topic = unique("seeks");
    hard_topic(source, &topic).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    arrives(source, destination, &[&topic]).await;
    let end = end_of(destination, &topic).await;
    let group = unique("group");
    let from = consumer(source, &group, "read_committed");
    let name = topic.clone();
    let to = ["read_committed", "read_uncommitted"]
        .map(|isolation| consumer(destination, &group, isolation));
    let group_of_tools = group.clone();
    tokio::task::spawn_blocking(move || {
        for offset in (8..end).step_by(3) {
            let wanted = first_from(&from, &name, offset);
            for reader in &to {
                assert_eq!(
                    first_from(reader, &name, offset),
                    wanted,
                    "from offset {offset}"
                );
            }
        }
        // Fillers have the time at which they were written, so a lookup may return an earlier
        // offset than on the source, but never a later one.
        for minute in 0..61 {
            let time = 1_700_000_000_000 + minute * 60_000;
            let wanted = offset_for_time(&from, &name, time).unwrap_or(end);
            for reader in &to {
                let found = offset_for_time(reader, &name, time).unwrap_or(end);
                assert!(
                    found <= wanted,
                    "minute {minute}: {found} at the destination, {wanted} at the source"
                );
            }
        }
        // A consumer that has read to the end commits the end offset, and then has no lag.
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(&name, 0, Offset::Offset(end))
            .unwrap();
        to[0].commit(&list, CommitMode::Sync).unwrap();
    })
    .await
    .unwrap();
    let shown = destination
        .tool(
            "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
            &[
                "--bootstrap-server",
                &destination.direct_bootstrap(),
                "--describe",
                "--group",
                &group_of_tools,
            ],
        )
        .await;
    let line = shown
        .lines()
        .find(|line| line.contains(&topic))
        .unwrap_or_else(|| panic!("{shown}"));
    let columns: Vec<&str> = line.split_whitespace().collect();
    // GROUP TOPIC PARTITION CURRENT-OFFSET LOG-END-OFFSET LAG
    assert_eq!(
        columns[3..6],
        [end.to_string(), end.to_string(), "0".to_owned()],
        "{shown}"
    );
}
