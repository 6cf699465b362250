//! Reads and commits offsets of consumer groups, and runs group members. Uses another
//! implementation than the product's.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest, FindCoordinatorRequest,
    GroupId, OffsetCommitRequest, OffsetFetchRequest, ShareGroupHeartbeatRequest, TopicName,
};
use kafka_protocol::protocol::{Request, StrBytes};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use super::kafka::KafkaCluster;
use super::{client, poll_until};

fn group_id(group: &str) -> GroupId {
    GroupId(StrBytes::from_string(group.into()))
}

/// Commits offsets, given by topic, partition and offset, for a group without members, with these
/// words beside each.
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
    // Until the coordinator has read what it coordinates.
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
                // -1: without one, since those of two clusters have nothing to do with each other.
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
    poll_until("the group's offset arrives", async || {
        let found = offset(cluster, group, topic, 0).await;
        (found == Some(wanted))
            .then_some(())
            .ok_or_else(|| format!("{group} has {found:?} and not {wanted}"))
    })
    .await;
}

/// A member of a group that reads a topic, of the classic protocol or the newer one ("consumer"),
/// which has its partitions when this returns. It lives as long as it is polled now and then.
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
    poll_until("the member has its partitions", async || {
        let _record = consumer.poll(Duration::ZERO);
        let has = consumer.assignment().unwrap().count();
        (has > 0).then_some(()).ok_or_else(|| "none yet".into())
    })
    .await;
    consumer
}

/// A member commits an offset of partition 0, as soon as it may: not while its group settles.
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

/// A member of a share group joins, so that there is one with a position in the topic, and leaves
/// it again.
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
        poll_until("the share group is there", async || {
            let answer = at_coordinator(cluster, group, 1, &beat(member_epoch)).await?;
            (answer.error_code == 0)
                .then_some(())
                .ok_or_else(|| format!("{answer:?}"))
        })
        .await;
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

/// Where a share group begins to read partition 0; what the broker answers instead, if it does not
/// know.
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
