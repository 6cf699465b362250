//! Reads the start offsets of share groups, and sets them for a group without members. Must not
//! decide which offsets are set.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
    describe_share_group_offsets_request as describe_request,
    describe_share_group_offsets_response as describe_response,
};
use truemirror_domain::types::{TopicPartition, by_topic};
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;

use crate::consumer_groups::committed::{Committed, GroupOffsets, is_retriable_group_error};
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
    let response = connection
        .call(&request_for_all_topics(groups), timeout)
        .await?;
    let groups = response.groups.into_iter().map(|group| {
        let offsets = match ErrorCode(group.error_code) {
            ErrorCode::NONE => start_offsets(group.topics),
            ErrorCode::GROUP_ID_NOT_FOUND => Ok(BTreeMap::new()),
            code => Err(code),
        };
        (group.group_id.as_str().into(), offsets)
    });
    Ok(groups.collect())
}

fn request_for_all_topics(groups: &[Arc<str>]) -> DescribeShareGroupOffsetsRequest {
    let requested = groups.iter().map(|group| {
        describe_request::DescribeShareGroupOffsetsRequestGroup::default()
            .with_group_id(text(group))
            .with_topics(None)
    });
    DescribeShareGroupOffsetsRequest::default().with_groups(requested.collect())
}

/// The topics of these share groups, also without a start offset. `None` if their coordinator is
/// moving or loading.
pub async fn share_group_topics(
    connection: &Connection,
    groups: &[Arc<str>],
    timeout: Duration,
) -> Result<Option<Vec<Arc<str>>>, RequestError> {
    let request = request_for_all_topics(groups);
    let groups = connection.call(&request, timeout).await?.groups;

    let mut codes = groups.iter().map(|group| ErrorCode(group.error_code));
    if codes.any(is_retriable_group_error) {
        return Ok(None);
    }

    let topics = groups.iter().flat_map(|group| &group.topics);
    let names = topics.map(|topic| topic.topic_name.as_str().into());
    Ok(Some(names.collect()))
}

fn start_offsets(
    topics: Vec<describe_response::DescribeShareGroupOffsetsResponseTopic>,
) -> GroupOffsets {
    // Each partition has its own share coordinator. An offset that is unknown for the moment must
    // not look like no offset.
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let mut codes = partitions.map(|partition| ErrorCode(partition.error_code));
    let is_retriable = |code: &ErrorCode| {
        *code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION && is_retriable_group_error(*code)
    };
    if let Some(code) = codes.find(is_retriable) {
        return Err(code);
    }

    let mut offsets = BTreeMap::new();
    for topic in topics {
        let name: Arc<str> = topic.topic_name.as_str().into();
        for partition in topic.partitions {
            if partition.error_code == 0 && partition.start_offset >= 0 {
                let start = Committed {
                    offset: partition.start_offset,
                    metadata: "".into(),
                };
                offsets.insert(TopicPartition::of(&name, partition.partition_index), start);
            }
        }
    }
    Ok(offsets)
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
    let request = AlterShareGroupOffsetsRequest::default()
        .with_group_id(text(group))
        .with_topics(topics);

    let response = connection.call(&request, timeout).await?;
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
