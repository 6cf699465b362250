//! Reads log start and end offsets with two ListOffsets requests per leader. Tests poll these
//! constantly, and creating a consumer each time would cost the brokers a hundred times as much.
//! [`checker`](super::checker) compares the records themselves.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    BrokerId, ListOffsetsRequest, MetadataRequest, MetadataResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;

use super::{client, poll_until};

const WAIT: Duration = Duration::from_secs(5);
/// The timestamps that stand for the start and the end of a log.
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

/// Log start and end by partition, as a consumer with this isolation level sees them; with
/// "read_committed" the end is the last stable offset. Waits while a broker is down or a partition
/// has no leader. Only for listeners without TLS and authentication.
pub async fn ends(bootstrap: &str, topic: &str, isolation: &str) -> BTreeMap<i32, (i64, i64)> {
    let what = format!("the ends of {topic} at {bootstrap}");
    poll_until(&what, async || look(bootstrap, topic, isolation).await).await
}

/// Waits until every partition of the topics ends at the destination where it ends at the source.
pub async fn wait_for_same_end(source: &str, destination: &str, topics: &[&str]) {
    for topic in topics {
        let what = format!("{topic}: same end on both sides");
        poll_until(&what, async || {
            let from = look(source, topic, "read_committed").await;
            let to = look(destination, topic, "read_uncommitted").await;
            if from.is_ok() && from == to {
                Ok(())
            } else {
                Err(format!("source {from:?}, destination {to:?}"))
            }
        })
        .await;
    }
}

/// Like `ends`, but makes one attempt, and returns the error if it fails.
pub async fn look(
    bootstrap: &str,
    topic: &str,
    isolation: &str,
) -> Result<BTreeMap<i32, (i64, i64)>, String> {
    let metadata = metadata(bootstrap, topic).await?;
    let found = metadata.topics.first().ok_or("no topic")?;
    if found.error_code != 0 {
        return Err(format!("{topic}: error {}", found.error_code));
    }
    let mut led: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    for partition in &found.partitions {
        let leader = led.entry(partition.leader_id.0).or_default();
        leader.push(partition.partition_index);
    }
    let mut ends = BTreeMap::new();
    for (leader, partitions) in led {
        let brokers = &metadata.brokers;
        let leader = brokers.iter().find(|broker| broker.node_id.0 == leader);
        let leader = leader.ok_or_else(|| format!("{partitions:?} have no leader"))?;
        let leader = address(&format!("{}:{}", leader.host, leader.port))?;
        let starts = offsets(leader, topic, &partitions, isolation, EARLIEST).await?;
        let latest = offsets(leader, topic, &partitions, isolation, LATEST).await?;
        for (partition, start) in starts {
            let end = latest.get(&partition).ok_or("no end")?;
            ends.insert(partition, (start, *end));
        }
    }
    Ok(ends)
}

/// The topic's metadata from the first broker that responds.
async fn metadata(bootstrap: &str, topic: &str) -> Result<MetadataResponse, String> {
    let name = TopicName(StrBytes::from_string(topic.into()));
    let request = MetadataRequest::default()
        .with_topics(Some(vec![
            MetadataRequestTopic::default().with_name(Some(name)),
        ]))
        .with_allow_auto_topic_creation(false);
    let mut refusal = "no bootstrap server".to_owned();
    for server in bootstrap.split(',') {
        match client::call(address(server)?, 9, &request, WAIT).await {
            Ok(answer) => return Ok(answer),
            Err(error) => refusal = error,
        }
    }
    Err(refusal)
}

/// For each partition the first offset with this timestamp or a later one.
pub async fn offsets(
    leader: SocketAddr,
    topic: &str,
    partitions: &[i32],
    isolation: &str,
    timestamp: i64,
) -> Result<BTreeMap<i32, i64>, String> {
    let asked = partitions.iter().map(|index| {
        ListOffsetsPartition::default()
            .with_partition_index(*index)
            .with_timestamp(timestamp)
    });
    let asked = ListOffsetsTopic::default()
        .with_name(TopicName(StrBytes::from_string(topic.into())))
        .with_partitions(asked.collect());
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_isolation_level(i8::from(isolation == "read_committed"))
        .with_topics(vec![asked]);
    let answer = client::call(leader, 5, &request, WAIT).await?;
    let found = answer.topics.iter().flat_map(|topic| &topic.partitions);
    let offset = |partition: &kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse| {
        match partition.error_code {
            0 => Ok((partition.partition_index, partition.offset)),
            code => Err(format!("{topic}-{}: error {code}", partition.partition_index)),
        }
    };
    found.map(offset).collect()
}

/// Everything in the tests is on this machine.
fn address(server: &str) -> Result<SocketAddr, String> {
    let (_, port) = server.rsplit_once(':').ok_or_else(|| server.to_owned())?;
    let port = port.parse().map_err(|_| server.to_owned())?;
    Ok(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
}
