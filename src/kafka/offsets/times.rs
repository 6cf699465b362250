//! Looks up times in a log, as `offsetsForTimes` of a `read_committed` consumer does. Must not
//! retry.

use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::error_chain::chain;
use truemirror_domain::side::Side;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition};
use truemirror_wire::api::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use truemirror_wire::error_code::ErrorCode;

use crate::cluster::{Cluster, Lane};
use crate::network::errors::{ConnectError, RequestError};

/// A failed look-up. The text includes all causes.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the {side} does not look up a time in {partition}: {cause}")]
pub struct LookUpError {
    pub side: Side,
    pub partition: TopicPartition,
    pub cause: LookUpCause,
}

/// Why the leader gives no offset for a time.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LookUpCause {
    #[error("it has no leader")]
    NoLeader,
    #[error("{}", chain(.0))]
    Connect(ConnectError),
    #[error("{}", chain(.0))]
    Request(RequestError),
    #[error("the response lacks the partition")]
    LeftOut,
    #[error("{0}")]
    Refused(ErrorCode),
}

/// The place and the time of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timed {
    pub offset: i64,
    pub timestamp: i64,
}

/// The first record of this time or a later time. A control record counts too.
#[truemirror_host::boxed]
pub async fn look_up(
    cluster: &Cluster,
    partition: &TopicPartition,
    time: i64,
    timeout: Duration,
) -> Result<Option<Timed>, LookUpError> {
    let outcome = ask_leader(cluster, partition, time, timeout).await;
    outcome.map_err(|cause| {
        // The partition may have another leader.
        cluster.request_refresh();
        LookUpError {
            side: cluster.side(),
            partition: partition.clone(),
            cause,
        }
    })
}

async fn ask_leader(
    cluster: &Cluster,
    partition: &TopicPartition,
    time: i64,
    timeout: Duration,
) -> Result<Option<Timed>, LookUpCause> {
    let (leader, _) = cluster.leader(partition).ok_or(LookUpCause::NoLeader)?;
    let connection = cluster.broker(leader, Lane::Compare).await;
    let connection = connection.map_err(LookUpCause::Connect)?;

    let requested = ListOffsetsPartition {
        partition_index: partition.partition,
        current_leader_epoch: LeaderEpoch::NONE,
        // Negative times stand for the ends of the log.
        timestamp: time.max(0),
    };
    let request = ListOffsetsRequest {
        replica_id: BrokerId(-1),
        isolation_level: 1,
        topics: vec![ListOffsetsTopic {
            name: Arc::clone(&partition.topic),
            partitions: vec![requested],
        }],
    };
    let response = connection.call(&request, timeout).await;
    let topics = response.map_err(LookUpCause::Request)?.topics;

    let mut partitions = topics.into_iter().flat_map(|topic| topic.partitions);
    let listed = partitions.next().ok_or(LookUpCause::LeftOut)?;
    listed.error_code.ok().map_err(LookUpCause::Refused)?;
    Ok((listed.offset >= 0).then_some(Timed {
        offset: listed.offset,
        timestamp: listed.timestamp,
    }))
}

/// The latest time of a log, but at most `limit`; -1 if no record has a time. Bisects, because
/// brokers before Kafka 3.0 do not tell it.
pub(crate) async fn latest_time(
    cluster: &Cluster,
    partition: &TopicPartition,
    limit: i64,
    timeout: Duration,
) -> Result<i64, LookUpError> {
    // The result lies between these two bounds.
    let mut lower = -1;
    let mut upper = limit;
    let mut tried = limit;

    while lower < upper {
        match look_up(cluster, partition, tried, timeout).await? {
            Some(record) => lower = record.timestamp.clamp(tried, upper),
            None => upper = tried.saturating_sub(1),
        }
        tried = lower.saturating_add(1).midpoint(upper);
    }
    Ok(lower)
}
