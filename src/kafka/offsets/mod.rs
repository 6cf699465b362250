//! The requests for the offsets and producers of a log, and DeleteRecords. The functions in this
//! file take a connection, which must lead to the leader of the partitions. The submodules find the
//! leaders themselves.

pub mod epoch_ends;
pub mod late_start;
pub mod log_ends;
pub mod times;
pub mod transactions;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::describe_producers_response::ProducerState;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{
    DeleteRecordsRequest, DescribeProducersRequest, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
};
use truemirror_domain::gate::Clearance;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition, by_topic};
use truemirror_wire::api::admin::text;
use truemirror_wire::api::list_offsets::{
    EARLIEST, ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest,
    ListOffsetsTopic, ListOffsetsTopicResponse,
};
use truemirror_wire::error_code::ErrorCode;

use crate::cluster::broker_proof::CONSUMER;
use crate::network::connection::{Connection, RequestError};

/// The offset of a log to request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OffsetKind {
    /// The first offset that is still there.
    LogStart,
    /// The next offset that is not replicated to all in-sync replicas yet.
    HighWatermark,
    /// The last stable offset: the next offset that a read_committed consumer waits for.
    LastStable,
    /// The next offset to be written. Only the leader knows it.
    LogEnd,
}

/// Why a response has no result for one partition.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PartitionError {
    /// The broker returned an error for the partition.
    #[error("{code}{}", broker_message(message.as_deref()))]
    Refused {
        /// The error code.
        code: ErrorCode,
        /// The broker's message, if it sent one.
        message: Option<Arc<str>>,
    },
    /// The response does not contain the partition.
    #[error("the broker's response does not contain the partition")]
    LeftOut,
    /// The broker has answered OffsetForLeaderEpoch without an offset.
    #[error("its log has no leader epochs, as with a message format from before Kafka 0.11")]
    NoEpochs,
}

/// A result for each partition, in the order of the request.
pub type PerPartition<T> = Vec<(TopicPartition, Result<T, PartitionError>)>;

fn in_requested_order<'a, T>(
    requested: impl Iterator<Item = &'a TopicPartition>,
    mut results: HashMap<TopicPartition, Result<T, PartitionError>>,
) -> PerPartition<T> {
    let with_result = |name: TopicPartition| {
        let result = results
            .remove(&name)
            .unwrap_or(Err(PartitionError::LeftOut));
        (name, result)
    };
    requested.cloned().map(with_result).collect()
}

fn partition_result(code: ErrorCode, message: Option<Arc<str>>) -> Result<(), PartitionError> {
    code.ok()
        .map_err(|code| PartitionError::Refused { code, message })
}

/// Requests one offset of each log. Each partition has the leader epoch that the caller knows, so
/// that a former leader rejects the request. With [`LeaderEpoch::NONE`] the broker does not check,
/// and cannot tell the log end.
///
/// # Errors
/// If the request as a whole has no response.
#[truemirror_host::boxed]
pub async fn list_offsets(
    connection: &Connection,
    kind: OffsetKind,
    requested: &[(TopicPartition, LeaderEpoch)],
    timeout: Duration,
) -> Result<PerPartition<i64>, RequestError> {
    let timestamp = match kind {
        OffsetKind::LogEnd => return list_log_ends(connection, requested, timeout).await,
        OffsetKind::LogStart => EARLIEST,
        OffsetKind::HighWatermark | OffsetKind::LastStable => -1,
    };
    let queries = requested
        .iter()
        .map(|(name, epoch)| (name, *epoch, timestamp));
    let request = list_request(i8::from(kind == OffsetKind::LastStable), queries);
    let response = connection.call(&request, timeout).await?;

    let offsets = listed_offsets(response.topics).map(|(name, listed)| {
        let result = partition_result(listed.error_code, None);
        (name, result.map(|()| listed.offset))
    });
    Ok(in_requested_order(
        requested.iter().map(|(name, _)| name),
        offsets.collect(),
    ))
}

/// A ListOffsets request. Each query has a partition, the epoch in which the broker must lead it,
/// and a timestamp.
pub fn list_request<'p>(
    isolation_level: i8,
    queries: impl Iterator<Item = (&'p TopicPartition, LeaderEpoch, i64)>,
) -> ListOffsetsRequest {
    let partitions = queries.map(|(name, epoch, timestamp)| {
        let partition = ListOffsetsPartition {
            partition_index: name.partition,
            current_leader_epoch: epoch,
            timestamp,
        };
        (name, partition)
    });
    ListOffsetsRequest {
        replica_id: BrokerId(CONSUMER),
        isolation_level,
        topics: by_topic(partitions, |name, partitions| ListOffsetsTopic {
            name,
            partitions,
        }),
    }
}

fn listed_offsets(
    topics: Vec<ListOffsetsTopicResponse>,
) -> impl Iterator<Item = (TopicPartition, ListOffsetsPartitionResponse)> {
    topics.into_iter().flat_map(|topic| {
        let partitions = topic.partitions.into_iter();
        partitions.map(move |listed| {
            (
                TopicPartition::of(&topic.name, listed.partition_index),
                listed,
            )
        })
    })
}

/// ListOffsets shows the log end only to a replica, which since Kafka 4.5 needs ClusterAction. But
/// the leader's current epoch ends there too, and any client with Describe may ask for that.
async fn list_log_ends(
    connection: &Connection,
    requested: &[(TopicPartition, LeaderEpoch)],
    timeout: Duration,
) -> Result<PerPartition<i64>, RequestError> {
    let queries = requested.iter().map(|(name, epoch)| (name, *epoch, *epoch));
    let response = connection.call(&epoch_request(queries), timeout).await?;

    let ends = epoch_results(response).map(|(name, end)| (name, end.map(|(_, offset)| offset)));
    Ok(in_requested_order(
        requested.iter().map(|(name, _)| name),
        ends.collect(),
    ))
}

/// An OffsetForLeaderEpoch request. Each query has a partition, the epoch in which the broker must
/// lead it, and the epoch whose end is wanted.
fn epoch_request<'p>(
    queries: impl Iterator<Item = (&'p TopicPartition, LeaderEpoch, LeaderEpoch)>,
) -> OffsetForLeaderEpochRequest {
    let partitions = queries.map(|(name, current, wanted)| {
        let partition = OffsetForLeaderPartition::default()
            .with_partition(name.partition)
            .with_current_leader_epoch(current.0)
            .with_leader_epoch(wanted.0);
        (name, partition)
    });
    let topics = by_topic(partitions, |topic, partitions| {
        OffsetForLeaderTopic::default()
            .with_topic(text(&topic))
            .with_partitions(partitions)
    });
    OffsetForLeaderEpochRequest::default()
        .with_replica_id(CONSUMER.into())
        .with_topics(topics)
}

/// For each partition, the last epoch up to the requested one, and the offset at which it ends.
fn epoch_results(
    response: OffsetForLeaderEpochResponse,
) -> impl Iterator<Item = (TopicPartition, Result<(LeaderEpoch, i64), PartitionError>)> {
    response.topics.into_iter().flat_map(|topic| {
        let name = topic.topic.as_str().into();
        topic.partitions.into_iter().map(move |end| {
            let result = match partition_result(ErrorCode(end.error_code), None) {
                Ok(()) if end.end_offset < 0 => Err(PartitionError::NoEpochs),
                result => result.map(|()| (LeaderEpoch(end.leader_epoch), end.end_offset)),
            };
            (TopicPartition::of(&name, end.partition), result)
        })
    })
}

/// Describes the active producers of the partitions. Followers respond too, from their own logs, so
/// the connection must lead to the leader.
///
/// # Errors
/// If the request as a whole has no response.
pub async fn describe_producers(
    connection: &Connection,
    requested: &[TopicPartition],
    timeout: Duration,
) -> Result<PerPartition<Vec<ProducerState>>, RequestError> {
    let partitions = requested.iter().map(|name| (name, name.partition));
    let topics = by_topic(partitions, |name, indexes| {
        let topic = TopicRequest::default().with_name(text(&name));
        topic.with_partition_indexes(indexes)
    });
    let request = DescribeProducersRequest::default().with_topics(topics);

    let response = connection.call(&request, timeout).await?;
    let mut results = HashMap::new();
    for topic in response.topics {
        let topic_name = topic.name.as_str().into();
        for partition in topic.partitions {
            let name = TopicPartition::of(&topic_name, partition.partition_index);
            let message = partition.error_message.as_deref().map(Arc::from);
            let result = partition_result(ErrorCode(partition.error_code), message);
            results.insert(name, result.map(|()| partition.active_producers));
        }
    }

    Ok(in_requested_order(requested.iter(), results))
}

/// Raises the log start of each partition to the given offset. Returns the new log starts. Each
/// `Clearance` proves that the deletion has passed truemirror's safety check against data loss.
pub async fn delete_records(
    connection: &Connection,
    cleared: Vec<(TopicPartition, i64, Clearance)>,
    timeout: Duration,
) -> Result<PerPartition<i64>, RequestError> {
    let starts = cleared
        .into_iter()
        .map(|(partition, start, _)| (partition, start));
    delete_records_unchecked(connection, &Vec::from_iter(starts), timeout).await
}

/// Raises the log start of each partition to the given offset, without a safety check of which
/// records that removes. Returns the new log starts. truemirror itself must use
/// [`delete_records`]; this is public for the benchmark of holes.
///
/// # Errors
/// If the request as a whole has no response.
pub async fn delete_records_unchecked(
    connection: &Connection,
    requested: &[(TopicPartition, i64)],
    timeout: Duration,
) -> Result<PerPartition<i64>, RequestError> {
    let partitions = requested.iter().map(|(name, offset)| {
        let partition = DeleteRecordsPartition::default()
            .with_partition_index(name.partition)
            .with_offset(*offset);
        (name, partition)
    });
    let topics = by_topic(partitions, |name, partitions| {
        DeleteRecordsTopic::default()
            .with_name(text(&name))
            .with_partitions(partitions)
    });
    let request = DeleteRecordsRequest::default()
        .with_topics(topics)
        .with_timeout_ms(broker_timeout_ms(timeout));

    let response = connection.call(&request, timeout).await?;
    let mut results = HashMap::new();
    for topic in response.topics {
        for partition in topic.partitions {
            let name = TopicPartition::new(&topic.name, partition.partition_index);
            let result = partition_result(ErrorCode(partition.error_code), None);
            results.insert(name, result.map(|()| partition.low_watermark));
        }
    }

    Ok(in_requested_order(
        requested.iter().map(|(name, _)| name),
        results,
    ))
}

/// The time limit that the broker gets: three quarters of ours, so that its timeout error still
/// reaches us.
pub(crate) fn broker_timeout_ms(timeout: Duration) -> i32 {
    i32::try_from(timeout.mul_f64(0.75).as_millis()).unwrap_or(i32::MAX)
}

/// The broker's message, formatted as a suffix for an error. Some brokers send an empty message.
pub(crate) fn broker_message(message: Option<&str>) -> String {
    match message {
        None | Some("") => String::new(),
        Some(text) => format!(": {text}"),
    }
}
