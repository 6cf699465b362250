//! Before truemirror can be elected to lead a partition, it must join the ISR. This file fetches at
//! the end of the log as a follower does, so that the real leader considers it in sync. No records
//! are stored.

use std::time::Duration;

use truemirror_domain::types::{BrokerId, LeaderEpoch};
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::records::log::Log;
use truemirror_wire::api::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ReplicaState,
};
use truemirror_wire::error_code::ErrorCode;

use super::error::TakeoverError;
use super::logs::LogKey;

/// Bytes to request: enough to notice that somebody writes.
const FETCH_BYTES: i32 = 1024;

/// A log that we follow at its end.
#[derive(Clone, Copy, Debug)]
pub(super) struct Followed {
    pub(super) key: LogKey,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) end: i64,
}

/// The leader's response for one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FollowOutcome {
    /// The log ends where we follow it.
    AtEnd,
    /// The log no longer ends there, for example because somebody has written to it.
    Moved,
    /// The broker rejects us: it is no longer the leader, or does not know yet that we are a
    /// replica.
    Refused(ErrorCode),
}

/// Fetches once from one leader.
pub(super) async fn follow(
    cluster: &Cluster,
    leader: BrokerId,
    us: ReplicaState,
    logs: &[Followed],
    timeout: Duration,
) -> Result<Vec<FollowOutcome>, TakeoverError> {
    let context = format!("cannot follow broker {leader}");
    let connection = cluster.broker(leader, Lane::Compare).await;
    let connection = connection.map_err(|error| TakeoverError::retriable(&context, &error))?;

    let topics = logs.iter().map(|log| FetchTopic {
        topic_id: log.key.topic_id,
        partitions: vec![FetchPartition {
            partition: log.key.partition,
            current_leader_epoch: log.leader_epoch,
            fetch_offset: log.end,
            log_start_offset: 0,
            partition_max_bytes: FETCH_BYTES,
            ..FetchPartition::default()
        }],
        ..FetchTopic::default()
    });
    let request = FetchRequest {
        // The id is set twice: older versions of Fetch have it here, later ones in `replica_state`.
        replica_id: us.replica_id,
        replica_state: us,
        max_bytes: FETCH_BYTES,
        topics: topics.collect(),
        ..FetchRequest::default()
    };

    let response = connection.call(&request, timeout).await;
    let response = response.map_err(|error| TakeoverError::retriable(&context, &error))?;
    Ok(logs.iter().map(|log| outcome_of(log, &response)).collect())
}

fn outcome_of(log: &Followed, response: &FetchResponse) -> FollowOutcome {
    let topics = response
        .responses
        .iter()
        .filter(|topic| topic.topic_id == log.key.topic_id);
    let mut partitions = topics.flat_map(|topic| &topic.partitions);
    let Some(data) = partitions.find(|data| data.partition_index == log.key.partition) else {
        return FollowOutcome::Refused(response.error_code);
    };

    let is_empty = data
        .records
        .as_ref()
        .is_none_or(|records| records.is_empty());
    match data.error_code {
        ErrorCode::NONE if is_empty => FollowOutcome::AtEnd,
        ErrorCode::NONE | ErrorCode::OFFSET_OUT_OF_RANGE => FollowOutcome::Moved,
        code => FollowOutcome::Refused(code),
    }
}

/// Returns the leader epoch of the last record below `offset`, at which the log is to be truncated.
/// Fails unless a batch ends exactly there.
pub(super) async fn epoch_below(log: &Log, offset: i64) -> Result<LeaderEpoch, TakeoverError> {
    let partition = &log.partition;
    let context = format!("cannot read {partition} below offset {offset}");
    let batch = log.batch_at(offset.saturating_sub(1)).await;
    let batch = batch.map_err(|error| TakeoverError::retriable(&context, &error))?;

    match batch {
        Some(batch) if batch.end_offset == offset => Ok(batch.leader_epoch),
        // Kafka truncates whole batches, so it would remove records below the offset too.
        Some(batch) => Err(TakeoverError::Refused(format!(
            "offset {offset} of {partition} is inside of a batch that begins at {}",
            batch.base_offset
        ))),
        // The log cleaner has removed the batch since the log was compared with the source.
        None => Err(TakeoverError::Retriable(format!(
            "{partition} has no record at offset {}",
            offset.saturating_sub(1)
        ))),
    }
}
