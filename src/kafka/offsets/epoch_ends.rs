//! Asks partition leaders for the end offset of a leader epoch, with OffsetForLeaderEpoch, as a
//! consumer does to detect log truncation.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use tokio::time::timeout;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition, by_topic};
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;

use crate::cluster::broker_proof::CONSUMER;
use crate::cluster::{Cluster, Lane};

/// The request for one partition.
#[derive(Debug)]
pub struct EpochQuery {
    pub partition: TopicPartition,
    pub leader: BrokerId,
    /// The broker rejects the request if it leads in another epoch. [`LeaderEpoch::NONE`] disables
    /// this check.
    pub current_leader_epoch: LeaderEpoch,
    /// The epoch whose end is requested.
    pub epoch: LeaderEpoch,
}

/// For each partition, the last epoch up to the requested one, and the offset at which the next
/// begins. Omits a partition whose leader is not responding, returns an error, or has only lower
/// epochs.
#[truemirror_host::boxed]
pub async fn epoch_ends(
    cluster: &Cluster,
    queries: &[EpochQuery],
    time_limit: Duration,
) -> BTreeMap<TopicPartition, (LeaderEpoch, i64)> {
    let mut by_leader: BTreeMap<BrokerId, Vec<&EpochQuery>> = BTreeMap::new();
    for query in queries {
        by_leader.entry(query.leader).or_default().push(query);
    }

    let mut calls = Vec::new();
    for (leader, queries) in by_leader {
        let response = ask_leader(cluster, leader, build_request(&queries), time_limit);
        // The outer limit also covers the time to connect.
        calls.push(timeout(time_limit, response));
    }

    let outcomes = join_all(calls).await.into_iter();
    let responses = outcomes.filter_map(|outcome| outcome.ok().flatten());

    let mut ends = BTreeMap::new();
    for topic in responses.flat_map(|response| response.topics) {
        for end in topic.partitions {
            if ErrorCode(end.error_code).is_none() && end.end_offset >= 0 {
                let partition = TopicPartition::new(&topic.topic, end.partition);
                ends.insert(partition, (LeaderEpoch(end.leader_epoch), end.end_offset));
            }
        }
    }
    ends
}

fn build_request(queries: &[&EpochQuery]) -> OffsetForLeaderEpochRequest {
    let partitions = queries.iter().map(|query| {
        let partition = OffsetForLeaderPartition::default()
            .with_partition(query.partition.partition)
            .with_current_leader_epoch(query.current_leader_epoch.0)
            .with_leader_epoch(query.epoch.0);
        (&query.partition, partition)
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

async fn ask_leader(
    cluster: &Cluster,
    leader: BrokerId,
    request: OffsetForLeaderEpochRequest,
    time_limit: Duration,
) -> Option<OffsetForLeaderEpochResponse> {
    let connection = cluster.broker(leader, Lane::Control).await.ok()?;
    connection.call(&request, time_limit).await.ok()
}
