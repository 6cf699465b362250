//! Test helpers that read and commit the offsets of consumer groups and share groups, and run group
//! members. They use librdkafka and `kafka-protocol`, not truemirror's own client.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest, FindCoordinatorRequest,
    GroupId, MetadataRequest, OffsetCommitRequest, OffsetFetchRequest, ShareAcknowledgeRequest,
    ShareFetchRequest, ShareGroupHeartbeatRequest, TopicName,
};
use kafka_protocol::protocol::{Request, StrBytes};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::kafka::KafkaCluster;
use super::{HANG, client, poll_until};
use crate::eventually;

fn group_id(group: &str) -> GroupId {
    GroupId(StrBytes::from_string(group.into()))
}

/// Commits offsets, given by topic, partition and offset, for a group without members. `words` is
/// the metadata string of each.
pub async fn commit(
    cluster: &KafkaCluster,
    group: &str,
    offsets: &[(&str, i32, i64)],
    words: &str,
) {
    let topics = offsets.iter().map(|(topic, partition, offset)| {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(*partition)
            .with_committed_offset(*offset)
            .with_committed_metadata(Some(StrBytes::from_string(words.into())));
        OffsetCommitRequestTopic::default()
            .with_name(TopicName(StrBytes::from_string((*topic).into())))
            .with_partitions(vec![partition])
    });
    let request = OffsetCommitRequest::default()
        .with_group_id(group_id(group))
        .with_topics(topics.collect());
    // Retries until the coordinator has loaded its groups.
    poll_until("offsets are committed", async || {
        let broker = cluster.internal_address(coordinator(cluster, group).await);
        let answer = client::call(broker, 8, &request, Duration::from_secs(15)).await?;
        let mut all = answer.topics.iter().flat_map(|topic| &topic.partitions);
        all.all(|partition| partition.error_code == 0)
            .then_some(())
            .ok_or_else(|| format!("{answer:?}"))
    })
    .await;
}

/// Which broker coordinates a group.
pub async fn coordinator(cluster: &KafkaCluster, group: &str) -> i32 {
    let request = FindCoordinatorRequest::default()
        .with_key_type(0)
        .with_key(StrBytes::from_string(group.into()));
    poll_until("the group has a coordinator", async || {
        let answer = cluster.admin(3, &request).await;
        match answer.error_code {
            0 => Ok(answer.node_id.0),
            code => Err(format!("error {code}")),
        }
    })
    .await
}

async fn at_coordinator<R: Request>(
    cluster: &KafkaCluster,
    group: &str,
    version: i16,
    request: &R,
) -> Result<R::Response, String> {
    let broker = cluster.internal_address(coordinator(cluster, group).await);
    client::call(broker, version, request, Duration::from_secs(15)).await
}

/// A group's committed offsets and their metadata strings, by topic and partition.
pub async fn committed(
    cluster: &KafkaCluster,
    group: &str,
) -> BTreeMap<(String, i32), (i64, String)> {
    let request = OffsetFetchRequest::default()
        .with_group_id(group_id(group))
        .with_topics(None);
    poll_until("offsets are read", async || {
        let broker = cluster.internal_address(coordinator(cluster, group).await);
        let answer = client::call(broker, 7, &request, Duration::from_secs(15)).await?;
        if answer.error_code != 0 {
            return Err(format!("error {}", answer.error_code));
        }
        let mut all = BTreeMap::new();
        for topic in answer.topics {
            for partition in topic.partitions {
                let words = partition.metadata.unwrap_or_default().to_string();
                let place = (topic.name.to_string(), partition.partition_index);
                // The leader epoch is left out, because the epochs of two clusters are unrelated.
                all.insert(place, (partition.committed_offset, words));
            }
        }
        Ok(all)
    })
    .await
}

/// The offset of one partition, if there is one.
pub async fn offset(
    cluster: &KafkaCluster,
    group: &str,
    topic: &str,
    partition: i32,
) -> Option<i64> {
    let all = committed(cluster, group).await;
    all.get(&(topic.to_owned(), partition))
        .map(|(offset, _)| *offset)
}

/// Waits until a group has this offset.
pub async fn wait_offset(cluster: &KafkaCluster, group: &str, topic: &str, wanted: i64) {
    eventually!(
        "the group's offset arrives",
        [found = offset(cluster, group, topic, 0).await],
        found == Some(wanted)
    );
}

/// Starts a group member that subscribes to a topic, with the "classic" or the "consumer" protocol,
/// and waits for its assignment. It stays a member as long as it is polled occasionally.
pub async fn member(
    cluster: &KafkaCluster,
    group: &str,
    topic: &str,
    protocol: &str,
) -> BaseConsumer {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", cluster.direct_bootstrap())
        .set("group.id", group)
        .set("group.protocol", protocol)
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .create()
        .unwrap();
    consumer.subscribe(&[topic]).unwrap();
    eventually!(
        "the member has its partitions",
        [
            _record = consumer.poll(Duration::ZERO),
            has = consumer.assignment().unwrap().count()
        ],
        has > 0
    );
    consumer
}

/// Commits an offset of partition 0 as this member, retrying while its group rebalances.
pub async fn commit_as(member: &BaseConsumer, topic: &str, offset: i64) {
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, 0, Offset::Offset(offset))
        .unwrap();
    poll_until("the member commits", async || {
        let committed = member.commit(&list, CommitMode::Sync);
        committed.map_err(|error| {
            let _record = member.poll(Duration::ZERO);
            error.to_string()
        })
    })
    .await;
}

/// Creates a share group with a position in the topic: a member joins and leaves again.
pub async fn share_group(cluster: &KafkaCluster, group: &str, topic: &str) {
    const MEMBER: &str = "AAAAAAAAAAAAAAAAAAAAAQ";
    let beat = |member_epoch: i32| {
        let topics =
            (member_epoch == 0).then(|| vec![TopicName(StrBytes::from_string(topic.into()))]);
        ShareGroupHeartbeatRequest::default()
            .with_group_id(group_id(group))
            .with_member_id(StrBytes::from_static_str(MEMBER))
            .with_member_epoch(member_epoch)
            .with_subscribed_topic_names(topics)
    };
    for member_epoch in [0, -1] {
        eventually!(
            "the share group is there",
            [answer = at_coordinator(cluster, group, 1, &beat(member_epoch)).await?],
            answer.error_code == 0
        );
    }
}

/// Sets where a share group without members begins to read partition 0.
pub async fn set_share_offset(cluster: &KafkaCluster, group: &str, topic: &str, offset: i64) {
    let partition = AlterShareGroupOffsetsRequestPartition::default()
        .with_partition_index(0)
        .with_start_offset(offset);
    let topic = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(TopicName(StrBytes::from_string(topic.into())))
        .with_partitions(vec![partition]);
    let request = AlterShareGroupOffsetsRequest::default()
        .with_group_id(group_id(group))
        .with_topics(vec![topic]);
    poll_until("the start offset is set", async || {
        let answer = at_coordinator(cluster, group, 0, &request).await?;
        let mut all = answer.responses.iter().flat_map(|topic| &topic.partitions);
        (answer.error_code == 0 && all.all(|partition| partition.error_code == 0))
            .then_some(())
            .ok_or_else(|| format!("{answer:?}"))
    })
    .await;
}

/// The start offset of a share group in partition 0, or the broker's response if there is none.
pub async fn share_offset(cluster: &KafkaCluster, group: &str, topic: &str) -> Result<i64, String> {
    let asked = DescribeShareGroupOffsetsRequestGroup::default()
        .with_group_id(group_id(group))
        .with_topics(None);
    let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![asked]);
    let answer = at_coordinator(cluster, group, 0, &request).await?;
    let mut topics = answer.groups.iter().flat_map(|group| &group.topics);
    let found = topics.find(|found| *found.topic_name == *topic);
    let partition = found.and_then(|topic| topic.partitions.first());
    partition
        .map(|partition| partition.start_offset)
        .ok_or_else(|| format!("{answer:?}"))
}

/// Waits until a share group has this start offset in partition 0.
pub async fn wait_share_offset(cluster: &KafkaCluster, group: &str, topic: &str, wanted: i64) {
    eventually!(
        "the start offset arrives",
        [found = share_offset(cluster, group, topic).await],
        found == Ok(wanted)
    );
}

/// A member of a share group acquires the available records of partition 0, accepts those in
/// `accepted`, and releases the others. Returns the offset of the first record that it received.
pub async fn accept_jobs(
    cluster: &KafkaCluster,
    group: &str,
    topic: &str,
    accepted: Range<i64>,
) -> i64 {
    const ACCEPT: i8 = 1;
    const CLOSE_SESSION: i32 = -1;
    let member = Some(StrBytes::from_static_str("AAAAAAAAAAAAAAAAAAAAAg"));

    let all_topics = MetadataRequest::default().with_topics(None);
    let mut topics = cluster.admin(12, &all_topics).await.topics.into_iter();
    let listed = topics.find(|listed| listed.name.as_ref().is_some_and(|name| **name == *topic));
    let topic_id = listed.unwrap().topic_id;

    // A share session ends with its connection.
    let leader = cluster.internal_address(cluster.leader_of(topic, 0).await);
    let mut connection = TcpStream::connect(leader).await.unwrap();

    let fetched = FetchTopic::default()
        .with_topic_id(topic_id)
        .with_partitions(vec![FetchPartition::default()]);
    let mut fetch = ShareFetchRequest::default()
        .with_group_id(Some(group_id(group)))
        .with_member_id(member.clone())
        .with_max_wait_ms(500)
        .with_min_bytes(1)
        .with_max_records(1_000)
        .with_batch_size(1_000)
        .with_topics(vec![fetched]);
    let first_offset = async {
        loop {
            let answer = client::exchange(&mut connection, 1, &fetch).await.unwrap();
            assert_eq!(answer.error_code, 0, "{answer:?}");
            let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
            let mut acquired = partitions.flat_map(|partition| &partition.acquired_records);
            match acquired.next() {
                Some(records) => return records.first_offset,
                None => fetch.share_session_epoch += 1,
            }
        }
    };
    let first_offset = timeout(HANG, first_offset).await.unwrap();

    let batch = AcknowledgementBatch::default()
        .with_first_offset(accepted.start)
        .with_last_offset(accepted.end - 1)
        .with_acknowledge_types(vec![ACCEPT]);
    let partition = AcknowledgePartition::default().with_acknowledgement_batches(vec![batch]);
    let acknowledged = AcknowledgeTopic::default()
        .with_topic_id(topic_id)
        .with_partitions(vec![partition]);
    let request = ShareAcknowledgeRequest::default()
        .with_group_id(Some(group_id(group)))
        .with_member_id(member)
        .with_share_session_epoch(CLOSE_SESSION)
        .with_topics(vec![acknowledged]);
    let answer = timeout(HANG, client::exchange(&mut connection, 1, &request)).await;
    let answer = answer.unwrap().unwrap();
    let code = answer.responses[0].partitions[0].error_code;
    assert_eq!((answer.error_code, code), (0, 0), "{answer:?}");
    first_offset
}
