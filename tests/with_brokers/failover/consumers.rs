//! Tests consumers that move to the destination after the source dies. Three independent clients
//! (Java, librdkafka and raw requests) must each resume from their group's committed offset. None
//! of them uses truemirror's code.

use std::time::Duration;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::RecordBatchDecoder;
use rdkafka::Message;
use rdkafka::consumer::{CommitMode, Consumer};

use crate::eventually;
use crate::support::daemon::{Daemon, config};
use crate::support::groups::{commit, member, offset, wait_offset};
use crate::support::kafka::{KafkaCluster, unique};
use crate::support::operate::done;
use crate::support::pairs::proxied_pair;
use crate::support::producer::{Load, every_partition, records};
use crate::support::steps::{arrives, end_of, produce, wait_in};
use crate::support::{HANG, client, poll_until};

/// How many records each reads at the source before it commits and stops.
const READ: usize = 30;

/// The offset and value of a record, as a client sees them.
type Seen = (i64, String);

/// Reads with Java's console consumer, which commits its position when it exits. Without `count`,
/// it reads until no more records arrive.
async fn java(cluster: &KafkaCluster, group: &str, topic: &str, count: Option<usize>) -> Vec<Seen> {
    let bootstrap = cluster.direct_bootstrap();
    let count = count.map(|count| count.to_string());
    let mut arguments = vec![
        "--bootstrap-server",
        &bootstrap,
        "--topic",
        topic,
        "--group",
        group,
        "--from-beginning",
        "--timeout-ms",
        "20000",
        "--property",
        "print.offset=true",
    ];
    if let Some(count) = &count {
        arguments.extend(["--max-messages", count]);
    }
    let class = "org.apache.kafka.tools.consumer.ConsoleConsumer";
    let printed = cluster.tool(class, &arguments).await;
    let lines = printed
        .lines()
        .filter_map(|line| line.strip_prefix("Offset:")?.split_once('\t'));
    lines
        .map(|(offset, value)| (offset.parse().unwrap(), value.to_owned()))
        .collect()
}

/// Reads as a librdkafka group member, up to the exclusive offset `end`.
async fn librdkafka(cluster: &KafkaCluster, group: &str, topic: &str, end: i64) -> Vec<Seen> {
    let member = member(cluster, group, topic, "classic").await;
    // The first polls may consume records while the member waits for its partitions. The member
    // reads these records again.
    let place = offset(cluster, group, topic, 0).await.unwrap_or(0);
    poll_until("the member reads from there", async || {
        let from = rdkafka::Offset::Offset(place);
        let sought = member.seek(topic, 0, from, Duration::from_secs(5));
        sought.map_err(|error| error.to_string())
    })
    .await;
    let mut seen = Vec::new();
    poll_until("the member has read them", async || {
        while let Some(record) = member.poll(Duration::from_millis(100)) {
            let record = record.map_err(|error| error.to_string())?;
            let value = String::from_utf8_lossy(record.payload().unwrap_or_default());
            seen.push((record.offset(), value.into_owned()));
            if record.offset() + 1 >= end {
                member.commit_message(&record, CommitMode::Sync).unwrap();
                return Ok(());
            }
        }
        Err(format!("{} records", seen.len()))
    })
    .await;
    seen
}

/// Reads with raw Fetch and OffsetCommit requests, without joining the group, up to the exclusive
/// offset `end`.
async fn by_hand(cluster: &KafkaCluster, group: &str, topic: &str, end: i64) -> Vec<Seen> {
    let mut next = offset(cluster, group, topic, 0).await.unwrap_or(0);
    let mut seen = Vec::new();
    while next < end {
        let partition = FetchPartition::default()
            .with_partition(0)
            .with_fetch_offset(next)
            .with_partition_max_bytes(1 << 20);
        let asked = FetchTopic::default()
            .with_topic(TopicName(StrBytes::from_string(topic.into())))
            .with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_replica_id((-1).into())
            .with_max_wait_ms(500)
            .with_min_bytes(1)
            .with_isolation_level(1)
            .with_topics(vec![asked]);
        let broker = cluster.internal_address(cluster.leader_of(topic, 0).await);
        let answer = client::call(broker, 11, &request, HANG).await.unwrap();
        let found = &answer.responses[0].partitions[0];
        assert_eq!(found.error_code, 0, "{found:?}");
        let mut bytes = found.records.clone().unwrap_or_default();
        let before = next;
        for set in RecordBatchDecoder::decode_all(&mut bytes).unwrap() {
            for record in set.records {
                if record.offset < next || record.offset >= end {
                    continue;
                }
                next = record.offset + 1;
                if !record.control {
                    let value = record.value.unwrap_or_default();
                    seen.push((record.offset, String::from_utf8_lossy(&value).into_owned()));
                }
            }
        }
        assert!(next > before, "nothing at offset {next}");
    }
    commit(cluster, group, &[(topic, 0, next)], "").await;
    seen
}

#[tokio::test(flavor = "multi_thread")]
async fn three_client_types_resume_from_their_committed_offsets_after_a_failover() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("failover");
    let names = ["java", "librdkafka", "hand"];
    let groups = names.map(|name| unique(&format!("failover-g-{name}")));
    let [of_java, of_librdkafka, of_hand] = &groups;
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    let extra = "[mirror.groups]\ninterval = \"200ms\"\ninclude = [\"failover-g-.*\"]\n";
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let mut daemon = Daemon::start(&config(&from, &to, &[&topic], extra));
    arrives(source, destination, &[&topic]).await;

    let end = READ as i64;
    let (a, b, c) = tokio::join!(
        java(source, of_java, &topic, Some(READ)),
        librdkafka(source, of_librdkafka, &topic, end),
        by_hand(source, of_hand, &topic, end),
    );
    for seen in [&a, &b, &c] {
        assert_eq!(seen.len(), READ, "{seen:?}");
        assert_eq!(seen, &a);
    }
    for group in &groups {
        assert_eq!(offset(source, group, &topic, 0).await, Some(end), "{group}");
        wait_offset(destination, group, &topic, end).await;
    }

    // The source dies while it is written to.
    let load = Load::start(&source.direct_bootstrap(), 200, &every_partition(&topic, 1));
    eventually!(
        "the copy grows",
        [end = end_of(destination, &topic).await],
        end > 200
    );
    source.kill(1);
    drop(load);
    let stop = ["stop", "--mirror", "test", "--topics", &topic, "--yes"];
    done(&mut daemon, &stop).await;
    wait_in(&mut daemon, &topic, 0, "STOPPED").await;
    let last = end_of(destination, &topic).await;
    for group in &groups {
        let found = offset(destination, group, &topic, 0).await;
        assert_eq!(found, Some(end), "{group}");
    }

    // Only one process has appended and none of its requests is pending, so the stop wrote no
    // control record.
    let (a, b, c) = tokio::join!(
        java(destination, of_java, &topic, None),
        librdkafka(destination, of_librdkafka, &topic, last),
        by_hand(destination, of_hand, &topic, last),
    );
    let offsets: Vec<i64> = a.iter().map(|(offset, _)| *offset).collect();
    assert_eq!(offsets, (end..last).collect::<Vec<_>>());
    assert_eq!(b, a);
    assert_eq!(c, a);
}
