//! Uses DescribeLogDirs to find cordoned brokers, and the size of each partition on its leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::messages::DescribeLogDirsRequest;
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use tokio::time::timeout;
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_wire::api::admin::text;

use crate::cluster::{Cluster, Lane, TopicMetadata};

/// The brokers whose log directories are all in `cordoned.log.dirs`. The controller rejects every
/// assignment that names one, even a new order of the same replicas. Omits brokers that do not
/// respond within `time_limit`.
pub async fn cordoned_brokers(cluster: &Cluster, time_limit: Duration) -> Vec<BrokerId> {
    let request = DescribeLogDirsRequest::default().with_topics(Some(Vec::new()));
    let if_cordoned = async |broker| {
        let connection = cluster.broker(broker, Lane::Control).await.ok()?;
        let response = connection.call(&request, cluster.options().request_timeout);
        let directories = response.await.ok()?.results;
        let is_cordoned = directories.iter().map(|directory| directory.is_cordoned);
        is_cordoned.min()?.then_some(broker)
    };

    let brokers = Vec::from_iter(cluster.leaders().brokers.keys().copied());
    let calls = brokers
        .into_iter()
        .map(|id| timeout(time_limit, if_cordoned(id)));
    join_all(calls)
        .await
        .into_iter()
        .flatten()
        .flatten()
        .collect()
}

/// The size in bytes of each partition of `topics`, from the leaders in `listed`. Omits the
/// partitions of a leader that does not respond within `time_limit`. The result is empty without
/// `Describe` on the cluster.
#[truemirror_host::boxed]
pub async fn log_sizes(
    cluster: &Cluster,
    listed: &BTreeMap<Arc<str>, TopicMetadata>,
    topics: &[Arc<str>],
    time_limit: Duration,
) -> BTreeMap<TopicPartition, i64> {
    let mut by_leader: BTreeMap<BrokerId, BTreeMap<Arc<str>, Vec<i32>>> = BTreeMap::new();
    for name in topics {
        let partitions = listed.get(name).map(|topic| &topic.partitions);
        for (index, partition) in partitions.into_iter().flatten() {
            if let Some(leader) = partition.leader {
                let led_topics = by_leader.entry(leader).or_default();
                led_topics.entry(Arc::clone(name)).or_default().push(*index);
            }
        }
    }

    let requests = by_leader
        .into_iter()
        .map(|(leader, led_topics)| timeout(time_limit, sizes_at(cluster, leader, led_topics)));
    let responses = join_all(requests).await;
    responses
        .into_iter()
        .flatten()
        .flatten()
        .flatten()
        .collect()
}

async fn sizes_at(
    cluster: &Cluster,
    leader: BrokerId,
    led_topics: BTreeMap<Arc<str>, Vec<i32>>,
) -> Option<Vec<(TopicPartition, i64)>> {
    let topics = led_topics.into_iter().map(|(topic, partitions)| {
        DescribableLogDirTopic::default()
            .with_topic(text(&topic))
            .with_partitions(partitions)
    });
    let request = DescribeLogDirsRequest::default().with_topics(Some(topics.collect()));

    let connection = cluster.broker(leader, Lane::Control).await.ok()?;
    let response = connection
        .call(&request, cluster.options().request_timeout)
        .await
        .ok()?;

    let mut sizes = Vec::new();
    for topic in response.results.into_iter().flat_map(|dir| dir.topics) {
        let name = Arc::from(topic.name.as_str());
        for log in topic.partitions.iter().filter(|log| !log.is_future_key) {
            let partition = TopicPartition::of(&name, log.partition_index);
            sizes.push((partition, log.partition_size));
        }
    }
    Some(sizes)
}
