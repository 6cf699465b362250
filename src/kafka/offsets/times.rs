//! Looks up times in a log, as `offsetsForTimes` of a `read_committed` consumer does. Must not
//! retry.
//!
//! An error is a message: the leader is unknown, has not responded, or refuses.

use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::error_chain::chain;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition};
use truemirror_wire::api::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};

use crate::cluster::{Cluster, Lane};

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
) -> Result<Option<Timed>, String> {
    let failed = |cause: String| {
        cluster.request_refresh();
        format!(
            "the {} does not look up a time in {partition}: {cause}",
            cluster.side()
        )
    };
    let (leader, _) = cluster
        .leader(partition)
        .ok_or_else(|| failed("it has no leader".to_owned()))?;
    let connection = cluster.broker(leader, Lane::Compare).await;
    let connection = connection.map_err(|error| failed(chain(&error).to_string()))?;
    let wanted = ListOffsetsPartition {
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
            partitions: vec![wanted],
        }],
    };
    let response = connection.call(&request, timeout).await;
    let topics = response
        .map_err(|error| failed(chain(&error).to_string()))?
        .topics;
    let found = topics.into_iter().flat_map(|topic| topic.partitions).next();
    let found = found.ok_or_else(|| failed("the response lacks the partition".to_owned()))?;
    found
        .error_code
        .ok()
        .map_err(|code| failed(code.to_string()))?;
    Ok((found.offset >= 0).then_some(Timed {
        offset: found.offset,
        timestamp: found.timestamp,
    }))
}

/// The latest time of a log, but at most `limit`; -1 if no record has a time. Bisects, because
/// brokers before Kafka 3.0 do not tell it.
pub(crate) async fn latest_time(
    cluster: &Cluster,
    partition: &TopicPartition,
    limit: i64,
    timeout: Duration,
) -> Result<i64, String> {
    let mut found = -1;
    let mut possible = limit;
    let mut tried = limit;
    while found < possible {
        match look_up(cluster, partition, tried, timeout).await? {
            Some(record) => found = record.timestamp.clamp(tried, possible),
            None => possible = tried.saturating_sub(1),
        }
        tried = found.saturating_add(1).midpoint(possible);
    }
    Ok(found)
}
