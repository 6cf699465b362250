//! The requests that read the start offsets and the lag of share groups (KIP-932), and that set the
//! start offsets of a group without members. The caller decides which offsets to set.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use kafka_protocol::messages::AlterShareGroupOffsetsRequest;
use kafka_protocol::messages::DescribeShareGroupOffsetsRequest;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup, DescribeShareGroupOffsetsResponseTopic,
};
use truemirror_domain::groups::shares::ShareState;
use truemirror_domain::types::{TopicPartition, by_topic};
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;

use crate::consumer_groups::committed::{
    Committed, GROUPS_AT_ONCE, GroupOffsets, is_retriable_group_error,
};
use crate::network::connection::{Connection, RequestError};

/// The state of a share group in each partition with a start offset, or the error of the broker.
pub(super) type ShareStates = Result<BTreeMap<TopicPartition, ShareState>, ErrorCode>;

/// True if the connected broker supports share groups, and both requests of this module.
pub fn knows_share_groups(connection: &Connection) -> bool {
    let describes = connection.version_of::<DescribeShareGroupOffsetsRequest>();
    let alters = connection.version_of::<AlterShareGroupOffsetsRequest>();
    describes.is_ok() && alters.is_ok()
}

/// Asks the coordinator of these share groups for their start offsets. A group that does not exist
/// has none.
///
/// # Errors
/// [`RequestError`] if the broker does not respond.
pub async fn fetch_share_offsets(
    connection: &Connection,
    groups: &[Arc<str>],
    timeout: Duration,
) -> Result<Vec<(Arc<str>, GroupOffsets)>, RequestError> {
    let groups = describe_shares(connection, groups, timeout).await?;
    Ok(as_committed_offsets(groups, |state| state.start_offset))
}

/// Presents each partition of each share group as a committed offset, which `offset_of` supplies.
pub(super) fn as_committed_offsets<T>(
    groups: BTreeMap<Arc<str>, Result<BTreeMap<TopicPartition, T>, ErrorCode>>,
    offset_of: fn(T) -> i64,
) -> Vec<(Arc<str>, GroupOffsets)> {
    let as_commit = |(partition, value)| {
        let commit = Committed {
            offset: offset_of(value),
            metadata: "".into(),
        };
        (partition, commit)
    };

    let groups = groups.into_iter().map(|(group, partitions)| {
        let commits = partitions.map(|partitions| partitions.into_iter().map(as_commit).collect());
        (group, commits)
    });
    groups.collect()
}

/// Asks the coordinator of these share groups for their start offset and lag in each partition.
pub(super) async fn describe_shares(
    connection: &Connection,
    groups: &[Arc<str>],
    timeout: Duration,
) -> Result<BTreeMap<Arc<str>, ShareStates>, RequestError> {
    let mut by_group = BTreeMap::new();
    for group in describe_all_topics(connection, groups, timeout).await? {
        let states = match ErrorCode(group.error_code) {
            ErrorCode::NONE => states_in(group.topics),
            ErrorCode::GROUP_ID_NOT_FOUND => Ok(BTreeMap::new()),
            code => Err(code),
        };
        by_group.insert(group.group_id.as_str().into(), states);
    }
    Ok(by_group)
}

/// Describes the offsets of these share groups in all their topics. Each group has a request of its
/// own, because Kafka 4.4 often takes 2 s for a request with several groups, and milliseconds for a
/// single group.
async fn describe_all_topics(
    connection: &Connection,
    groups: &[Arc<str>],
    timeout: Duration,
) -> Result<Vec<DescribeShareGroupOffsetsResponseGroup>, RequestError> {
    let mut described = Vec::new();
    for groups in groups.chunks(GROUPS_AT_ONCE) {
        let requests: Vec<_> = groups.iter().map(request_for_all_topics).collect();
        let calls = requests
            .iter()
            .map(|request| connection.call(request, timeout));
        for response in try_join_all(calls).await? {
            described.extend(response.groups);
        }
    }
    Ok(described)
}

fn request_for_all_topics(group: &Arc<str>) -> DescribeShareGroupOffsetsRequest {
    let requested = DescribeShareGroupOffsetsRequestGroup::default()
        .with_group_id(text(group))
        .with_topics(None);
    DescribeShareGroupOffsetsRequest::default().with_groups(vec![requested])
}

/// The topics of these share groups, including those without a start offset. `None` if their
/// coordinator is moving or loading.
pub async fn share_group_topics(
    connection: &Connection,
    groups: &[Arc<str>],
    timeout: Duration,
) -> Result<Option<Vec<Arc<str>>>, RequestError> {
    let groups = describe_all_topics(connection, groups, timeout).await?;

    let mut codes = groups.iter().map(|group| ErrorCode(group.error_code));
    if codes.any(is_retriable_group_error) {
        return Ok(None);
    }

    let topics = groups.iter().flat_map(|group| &group.topics);
    let names = topics.map(|topic| topic.topic_name.as_str().into());
    Ok(Some(names.collect()))
}

fn states_in(topics: Vec<DescribeShareGroupOffsetsResponseTopic>) -> ShareStates {
    // Each partition has its own share coordinator, so a single partition can be temporarily
    // unavailable. The whole group then fails, so that the partition is not mistaken for one
    // without an offset.
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let mut codes = partitions.map(|partition| ErrorCode(partition.error_code));
    let is_retriable = |code: &ErrorCode| {
        *code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION && is_retriable_group_error(*code)
    };
    if let Some(code) = codes.find(is_retriable) {
        return Err(code);
    }

    let mut states = BTreeMap::new();
    for topic in topics {
        for partition in topic.partitions {
            if ErrorCode(partition.error_code).is_none() && partition.start_offset >= 0 {
                // A lag of -1 means unknown. A lower one means that the log has lost records.
                let state = ShareState {
                    start_offset: partition.start_offset,
                    lag: (partition.lag >= 0).then_some(partition.lag),
                };
                let name =
                    TopicPartition::new(topic.topic_name.as_str(), partition.partition_index);
                states.insert(name, state);
            }
        }
    }
    Ok(states)
}

/// Sets the start offsets of a share group without members, at its coordinator. Returns an error
/// code for each partition. If the group has members, the request is rejected with NON_EMPTY_GROUP
/// (`ShareGroup.validateOffsetsAlterable`).
///
/// # Errors
/// [`RequestError`] if the broker does not respond. The offsets may still have been set.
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
