//! Reads the start offsets of share groups, and sets them for a group without members. Must not
//! decide which offsets are set.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseTopic;
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest};
use truemirror_domain::types::{TopicPartition, by_topic};
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;

use crate::consumer_groups::committed::{Committed, GroupOffsets, passes};
use crate::network::connection::{Connection, RequestError};

/// True if the broker at the other end supports share groups, and both requests of this module.
pub fn knows_share_groups(connection: &Connection) -> bool {
    let describes = connection.version_of::<DescribeShareGroupOffsetsRequest>();
    let alters = connection.version_of::<AlterShareGroupOffsetsRequest>();
    describes.is_ok() && alters.is_ok()
}

/// Asks the coordinator of these share groups for their start offsets. A group that does not exist
/// has none.
///
/// # Errors
/// [`RequestError`] if the broker does not answer.
pub async fn fetch_share_offsets(
    connection: &Connection,
    groups: &[Arc<str>],
    timeout: Duration,
) -> Result<Vec<(Arc<str>, GroupOffsets)>, RequestError> {
    let response = connection.call(&describe_request(groups), timeout).await?;
    let groups = response.groups.into_iter().map(|group| {
        let offsets = match ErrorCode(group.error_code) {
            ErrorCode::NONE => offsets(group.topics),
            ErrorCode::GROUP_ID_NOT_FOUND => Ok(BTreeMap::new()),
            code => Err(code),
        };
        (group.group_id.as_str().into(), offsets)
    });
    Ok(groups.collect())
}

fn describe_request(groups: &[Arc<str>]) -> DescribeShareGroupOffsetsRequest {
    let requested = groups.iter().map(|group| {
        let requested = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(text(group));
        requested.with_topics(None)
    });
    DescribeShareGroupOffsetsRequest::default().with_groups(requested.collect())
}

/// The topics of these share groups, also without a start offset. `None` if their coordinator is
/// moving or loading.
pub async fn shared_topics(
    connection: &Connection,
    groups: &[Arc<str>],
    timeout: Duration,
) -> Result<Option<Vec<Arc<str>>>, RequestError> {
    let groups = connection
        .call(&describe_request(groups), timeout)
        .await?
        .groups;
    let is_known = !groups
        .iter()
        .any(|group| passes(ErrorCode(group.error_code)));
    let topics = groups.iter().flat_map(|group| &group.topics);
    Ok(is_known.then(|| {
        topics
            .map(|topic| topic.topic_name.as_str().into())
            .collect()
    }))
}

fn offsets(topics: Vec<DescribeShareGroupOffsetsResponseTopic>) -> GroupOffsets {
    // Each partition has its own share coordinator. An offset that is unknown now must not look
    // like no offset.
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let mut codes = partitions.map(|one| ErrorCode(one.error_code));
    if let Some(code) =
        codes.find(|code| *code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION && passes(*code))
    {
        return Err(code);
    }
    let found = topics.into_iter().flat_map(|topic| {
        let name: Arc<str> = topic.topic_name.as_str().into();
        let partitions = topic.partitions.into_iter();
        let known = partitions.filter(|one| one.error_code == 0 && one.start_offset >= 0);
        known.map(move |one| {
            let place = TopicPartition::of(&name, one.partition_index);
            let start = Committed {
                offset: one.start_offset,
                metadata: "".into(),
            };
            (place, start)
        })
    });
    Ok(found.collect())
}

/// Sets the start offsets of a share group without members, at its coordinator. Returns an error
/// code for each partition. A group with members refuses the request with NON_EMPTY_GROUP
/// (`ShareGroup.validateOffsetsAlterable`).
///
/// # Errors
/// [`RequestError`] if the broker does not answer. The offsets may have been set.
pub async fn alter_share_offsets(
    connection: &Connection,
    group: &Arc<str>,
    offsets: &BTreeMap<TopicPartition, Committed>,
    timeout: Duration,
) -> Result<Vec<(TopicPartition, ErrorCode)>, RequestError> {
    let partitions = offsets.iter().map(|(name, start)| {
        let partition = AlterShareGroupOffsetsRequestPartition::default()
            .with_partition_index(name.partition)
            .with_start_offset(start.offset);
        (name, partition)
    });
    let topics = by_topic(partitions, |name, partitions| {
        let topic = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(text(&name));
        topic.with_partitions(partitions)
    });
    let request = AlterShareGroupOffsetsRequest::default().with_group_id(text(group));
    let response = connection
        .call(&request.with_topics(topics), timeout)
        .await?;
    if let Err(code) = ErrorCode(response.error_code).ok() {
        return Ok(offsets.keys().map(|name| (name.clone(), code)).collect());
    }
    let results = response.responses.into_iter().flat_map(|topic| {
        let name: Arc<str> = topic.topic_name.as_str().into();
        topic.partitions.into_iter().map(move |partition| {
            let place = TopicPartition::of(&name, partition.partition_index);
            (place, ErrorCode(partition.error_code))
        })
    });
    Ok(results.collect())
}
