//! The types that locate a topic for a replay. `ClusterTopic` is a topic on one of the two
//! clusters, with lookups of its offsets, and `Route` says where the records go.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::gate::Clearance;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::admin::delete_topic;
use truemirror_kafka::admin::replication::replication_factor_of;
use truemirror_kafka::cluster::{Cluster, Lane, Metadata, Topics};
use truemirror_kafka::offsets::OffsetKind::{HighWatermark, LastStable, LogStart};
use truemirror_kafka::offsets::log_ends::LogEnds;
use truemirror_kafka::records::log::Log;
use truemirror_wire::error_code::ErrorCode;

use super::error::ReplayError;

/// The longest wait for a leader, and for the end of a transaction that precedes the records to
/// read. It exceeds the transaction timeout of a killed replay.
pub(super) const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// The pause between two leader lookups.
pub(super) const PAUSE: Duration = Duration::from_millis(200);

/// A cluster with its name for operators.
#[derive(Clone, Debug)]
pub struct NamedCluster {
    pub name: Arc<str>,
    pub cluster: Cluster,
}

impl NamedCluster {
    /// Finds a topic in a Metadata response of this cluster.
    pub fn listed(&self, listing: &Metadata, topic: &str) -> Option<ClusterTopic> {
        let (name, described) = listing.topics.get_key_value(topic)?;
        let partitions = i32::try_from(described.partitions.len()).ok()?;
        (partitions > 0).then(|| ClusterTopic {
            site: self.clone(),
            topic: Arc::clone(name),
            topic_id: described.topic_id,
            partitions,
            replication_factor: replication_factor_of(described),
        })
    }

    /// Requests a topic's metadata by name. Returns `None` only if the cluster says that it has no
    /// such topic. A list of all topics would not do, because it also leaves out a topic that we
    /// are not authorized to describe.
    pub(super) async fn describe(&self, topic: &str) -> Result<Option<ClusterTopic>, ReplayError> {
        let names = Topics::Named(vec![topic.into()]);
        let metadata = self.cluster.refresh(names).await?;
        if let Some(place) = self.listed(&metadata, topic) {
            return Ok(Some(place));
        }

        let described = metadata.topics.get(topic);
        match described.map_or(ErrorCode::UNKNOWN_SERVER_ERROR, |topic| topic.error) {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Ok(None),
            code => Err(self.hides(topic, code)),
        }
    }

    pub(super) fn hides(&self, topic: &str, code: ErrorCode) -> ReplayError {
        ReplayError::Hidden {
            cluster: Arc::clone(&self.name),
            topic: topic.into(),
            code,
        }
    }
}

/// A topic on a particular cluster.
#[derive(Clone, Debug)]
pub struct ClusterTopic {
    pub site: NamedCluster,
    pub topic: Arc<str>,
    pub topic_id: TopicId,
    pub partitions: i32,
    pub replication_factor: i16,
}

/// Where the rescued records of a topic go.
#[derive(Debug)]
pub struct Route {
    /// The topic at the active cluster.
    pub target: ClusterTopic,
    /// The other cluster. If it was active during an earlier replay, it has a journal topic with
    /// that replay's progress.
    pub standby: NamedCluster,
    /// The name of the topic there.
    pub standby_topic: Arc<str>,
    /// All rescue topics of the topic on both clusters, in chronological order.
    pub rescue_topics: Vec<ClusterTopic>,
}

/// The offsets of one log. The ends are exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Bounds {
    pub(super) start: i64,
    /// The last stable offset.
    pub(super) stable: i64,
    /// The high watermark.
    pub(super) end: i64,
}

impl ClusterTopic {
    /// True for the same topic at the same cluster.
    pub fn is_same(&self, other: &Self) -> bool {
        self.topic == other.topic
            && self.topic_id == other.topic_id
            && self.site.cluster.cluster_id() == other.site.cluster.cluster_id()
    }

    pub(super) fn partition(&self, index: i32) -> TopicPartition {
        TopicPartition::of(&self.topic, index)
    }

    pub(super) fn log(&self, index: i32) -> Log {
        let cluster = &self.site.cluster;
        Log::new(cluster, &self.partition(index), self.topic_id)
            .with_timeout(cluster.options().request_timeout)
            .with_retry_timeout(RETRY_TIMEOUT)
    }

    /// The sum of the high watermarks. For a rescue topic, this is the number of records that it
    /// has received.
    pub async fn sum_of_ends(&self) -> Result<i64, ReplayError> {
        let bounds = self.all_bounds().await?;
        Ok(bounds.iter().map(|bounds| bounds.end).sum())
    }

    /// Deletes the topic by its ID, so that no later topic of the same name is hit.
    pub async fn delete(&self, _: Clearance) -> Result<(), ReplayError> {
        let cluster = &self.site.cluster;
        let controller = cluster.controller().await?;
        let timeout = cluster.options().request_timeout;
        let deleted = delete_topic(&controller, &self.topic, self.topic_id, timeout).await;
        deleted.map_err(|error| ReplayError::NotDeleted(Box::new(error)))
    }

    /// The bounds of all partitions, in their order.
    pub(super) async fn all_bounds(&self) -> Result<Vec<Bounds>, ReplayError> {
        let partitions: Vec<_> = (0..self.partitions)
            .map(|index| self.partition(index))
            .collect();
        self.bounds_of(&partitions).await
    }

    pub(super) async fn bounds(&self, index: i32) -> Result<Bounds, ReplayError> {
        let mut bounds = self.bounds_of(&[self.partition(index)]).await?;
        let unknown = || {
            self.site
                .hides(&self.topic, ErrorCode::UNKNOWN_SERVER_ERROR)
        };
        bounds.pop().ok_or_else(unknown)
    }

    /// Reads the offsets of these partitions, and retries while a leader is unavailable.
    async fn bounds_of(&self, partitions: &[TopicPartition]) -> Result<Vec<Bounds>, ReplayError> {
        let cluster = &self.site.cluster;
        let timeout = cluster.options().request_timeout;
        // The last stable offset is read before the high watermark, so `stable < end` proves an
        // open transaction or a write between the two reads.
        let kinds = [LogStart, LastStable, HighWatermark];
        let log_ends = LogEnds::new(cluster, Lane::Compare, timeout, kinds);

        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            let responses = log_ends.of_all(partitions).await.into_iter();
            let bounds = responses.map(|(partition, offsets)| match offsets {
                Ok([start, stable, end]) => Ok(Bounds { start, stable, end }),
                Err(source) => Err(ReplayError::Ends {
                    partition,
                    source: Box::new(source),
                }),
            });
            let bounds: Result<Vec<_>, _> = bounds.collect();
            if bounds.is_ok() || Instant::now() >= deadline {
                return bounds;
            }

            sleep(PAUSE).await;
            self.site.describe(&self.topic).await?;
        }
    }
}
