//! Asks leaders where a leader epoch ends, as a consumer does. Must not interpret the offsets.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition, by_topic};
use truemirror_wire::api::leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
    OffsetForLeaderTopic,
};

use crate::cluster::{Cluster, Lane};

/// The request for one partition.
#[derive(Debug)]
pub struct EpochQuery {
    pub partition: TopicPartition,
    /// The leader and its epoch. The broker refuses the request under any other epoch.
    pub leader: (BrokerId, LeaderEpoch),
    pub epoch: LeaderEpoch,
}

/// For each partition, the last epoch up to the requested one, and the offset at which the next
/// begins. Leaves out a partition whose leader is silent, refuses, or has only lower epochs.
#[truemirror_host::boxed]
pub async fn epoch_ends(
    cluster: &Cluster,
    queries: &[EpochQuery],
    limit: Duration,
) -> BTreeMap<TopicPartition, (LeaderEpoch, i64)> {
    let mut by_leader: BTreeMap<BrokerId, Vec<&EpochQuery>> = BTreeMap::new();
    for query in queries {
        by_leader.entry(query.leader.0).or_default().push(query);
    }

    let mut calls = Vec::new();
    for (leader, queries) in by_leader {
        let response = call(cluster, leader, request(&queries), limit);
        calls.push(timeout(limit, response));
    }

    let mut ends = BTreeMap::new();
    let responses = join_all(calls).await.into_iter().flatten().flatten();
    for topic in responses.flat_map(|response| response.topics) {
        for end in topic.partitions {
            if end.error_code.is_none() && end.end_offset >= 0 {
                let partition = TopicPartition::of(&topic.topic, end.partition);
                ends.insert(partition, (end.leader_epoch, end.end_offset));
            }
        }
    }
    ends
}

fn request(queries: &[&EpochQuery]) -> OffsetForLeaderEpochRequest {
    let partitions = queries.iter().map(|query| {
        let partition = OffsetForLeaderPartition {
            partition: query.partition.partition,
            current_leader_epoch: query.leader.1,
            leader_epoch: query.epoch,
        };
        (&query.partition, partition)
    });
    OffsetForLeaderEpochRequest {
        topics: by_topic(partitions, |topic, partitions| OffsetForLeaderTopic {
            topic,
            partitions,
        }),
        ..OffsetForLeaderEpochRequest::default()
    }
}

async fn call(
    cluster: &Cluster,
    leader: BrokerId,
    request: OffsetForLeaderEpochRequest,
    limit: Duration,
) -> Option<OffsetForLeaderEpochResponse> {
    let connection = cluster.broker(leader, Lane::Control).await.ok()?;
    connection.call(&request, limit).await.ok()
}
