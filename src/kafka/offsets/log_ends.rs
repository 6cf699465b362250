//! Reads offsets of many partitions, such as the log start offset or the high watermark, with one
//! request for each leader and kind of offset. Retries are up to the caller.
//!
//! The caller lists the kinds, and the broker reads them in that order. Callers rely on this: the
//! offset of a later kind is never older than that of an earlier kind.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::state_topic::log_offsets::LogOffsets;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition};

use super::{OffsetKind, PartitionError, PerPartition, list_offsets};
use crate::cluster::{Cluster, Lane, Metadata};
use crate::cluster::{ClusterError, Topics};
use crate::network::errors::{ConnectError, RequestError};

/// Why the ends of a log are unknown.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EndsError {
    #[error("the partition has no leader on the {0}")]
    NoLeader(Side),
    #[error("{side} broker {broker} is not responding")]
    Connect {
        side: Side,
        broker: BrokerId,
        source: ConnectError,
    },
    #[error("{side} broker {broker} is not responding")]
    Request {
        side: Side,
        broker: BrokerId,
        source: RequestError,
    },
    #[error(transparent)]
    Partition(#[from] PartitionError),
}

/// An offset for each kind.
pub type EndsResult<const N: usize> = Result<[i64; N], EndsError>;

/// A partition with the leader epoch that the caller knows, so that a former leader rejects the
/// request. [`LeaderEpoch::NONE`] disables this check, but does not work for the log end.
pub type InEpoch = (TopicPartition, LeaderEpoch);

/// The partitions of each leader. Leaves out partitions without a leader.
pub fn by_leader(cluster: &Cluster, names: &[TopicPartition]) -> BTreeMap<BrokerId, Vec<InEpoch>> {
    let known = cluster.leaders();
    let mut partitions_by_leader = BTreeMap::<_, Vec<_>>::new();
    for name in names {
        if let Some((leader, epoch)) = known.leader(name) {
            partitions_by_leader
                .entry(leader)
                .or_default()
                .push((name.clone(), epoch));
        }
    }
    partitions_by_leader
}

/// Reads some kinds of offsets, for any partitions of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct LogEnds<'c, const N: usize> {
    route: Route<'c>,
    kinds: [OffsetKind; N],
}

impl<'c, const N: usize> LogEnds<'c, N> {
    pub fn new(
        cluster: &'c Cluster,
        lane: Lane,
        timeout: Duration,
        kinds: [OffsetKind; N],
    ) -> Self {
        let route = Route {
            cluster,
            lane,
            timeout,
        };
        Self { route, kinds }
    }

    /// The ends of each partition at its leader.
    pub async fn of_all(self, names: &[TopicPartition]) -> BTreeMap<TopicPartition, EndsResult<N>> {
        let rows = rows_at_leaders(&self.route, &self.kinds, names).await;

        let mut ends = BTreeMap::new();
        for (name, row) in rows {
            ends.insert(name, into_array(row));
        }
        ends
    }

    /// The ends of one partition at its leader.
    pub async fn of(self, name: &TopicPartition) -> EndsResult<N> {
        let cluster = self.route.cluster;
        let no_leader = EndsError::NoLeader(cluster.side());
        let (leader, epoch) = cluster.leader(name).ok_or(no_leader)?;
        self.one_at(leader, (name.clone(), epoch)).await
    }

    /// The ends of one log that `broker` leads.
    pub async fn one_at(self, broker: BrokerId, partition: InEpoch) -> EndsResult<N> {
        let ends = self.at(broker, &[partition]).await.pop();
        ends.ok_or(PartitionError::LeftOut)?
    }

    /// The ends of the logs that `broker` leads, in the order of `partitions`.
    pub async fn at(self, broker: BrokerId, partitions: &[InEpoch]) -> Vec<EndsResult<N>> {
        let rows = rows_at(&self.route, broker, &self.kinds, partitions).await;
        rows.into_iter().map(into_array).collect()
    }
}

/// What each request needs: the cluster, which of the connections to a broker to use (`lane`), and
/// the time limit.
#[derive(Clone, Copy, Debug)]
struct Route<'c> {
    cluster: &'c Cluster,
    lane: Lane,
    timeout: Duration,
}

/// The offsets of one partition. Using a `Vec` keeps the functions below from being generic over
/// the number of kinds, so they are compiled only once.
type Row = Result<Vec<i64>, EndsError>;

fn into_array<const N: usize>(row: Row) -> EndsResult<N> {
    Ok(row?.try_into().or(Err(PartitionError::LeftOut))?)
}

#[truemirror_host::boxed]
async fn rows_at_leaders(
    route: &Route<'_>,
    kinds: &[OffsetKind],
    names: &[TopicPartition],
) -> BTreeMap<TopicPartition, Row> {
    let leaders = by_leader(route.cluster, names);
    let mut requests = Vec::new();
    for (leader, partitions) in &leaders {
        requests.push(rows_at(route, *leader, kinds, partitions));
    }
    let responses = join_all(requests).await;

    // A partition that no leader was asked for keeps this error.
    let no_leader = std::iter::repeat(Err(EndsError::NoLeader(route.cluster.side())));
    let mut rows: BTreeMap<_, _> = names.iter().cloned().zip(no_leader).collect();
    let requested = leaders.into_values().flatten().map(|(name, _)| name);
    rows.extend(requested.zip(responses.into_iter().flatten()));
    rows
}

#[truemirror_host::boxed]
async fn rows_at(
    route: &Route<'_>,
    broker: BrokerId,
    kinds: &[OffsetKind],
    partitions: &[InEpoch],
) -> Vec<Row> {
    let responses = list_each_kind(route, broker, kinds, partitions).await;

    let row = |index: usize| {
        let of_kinds = responses.as_ref().map_err(Clone::clone)?.iter();
        let results = of_kinds.filter_map(|response| response.get(index));
        results.map(|(_, listed)| Ok(listed.clone()?)).collect()
    };
    (0..partitions.len()).map(row).collect()
}

/// Queues all requests at once on one connection, which keeps their order.
async fn list_each_kind(
    route: &Route<'_>,
    broker: BrokerId,
    kinds: &[OffsetKind],
    partitions: &[InEpoch],
) -> Result<Vec<PerPartition<i64>>, EndsError> {
    let side = route.cluster.side();
    let connection = route.cluster.broker(broker, route.lane).await;
    let connection = connection.map_err(|source| EndsError::Connect {
        side,
        broker,
        source,
    })?;

    let send = |kind: &OffsetKind| list_offsets(&connection, *kind, partitions, route.timeout);
    let responses: Result<_, _> = join_all(kinds.iter().map(send)).await.into_iter().collect();
    responses.map_err(|source| EndsError::Request {
        side,
        broker,
        source,
    })
}

/// One offset of each partition of these topics, at the leaders in `metadata`. Leaves out a topic
/// unless all of its leaders respond.
#[truemirror_host::boxed]
pub async fn topic_ends(
    cluster: &Cluster,
    metadata: &Metadata,
    topics: &[Arc<str>],
    kind: OffsetKind,
) -> BTreeMap<Arc<str>, OffsetsByPartition> {
    let mut leaders: BTreeMap<BrokerId, Vec<InEpoch>> = BTreeMap::new();
    let known_topics = topics
        .iter()
        .filter_map(|name| metadata.topics.get_key_value(name));
    for (name, topic) in known_topics {
        for (index, partition) in &topic.partitions {
            if let Some(leader) = partition.leader {
                let epoch = match kind {
                    OffsetKind::LogEnd => partition.leader_epoch,
                    _ => LeaderEpoch::NONE,
                };
                let led = leaders.entry(leader).or_default();
                led.push((TopicPartition::of(name, *index), epoch));
            }
        }
    }

    let timeout = cluster.options().request_timeout;
    let log_ends = LogEnds::new(cluster, Lane::Control, timeout, [kind]);
    let mut requests = Vec::new();
    for (leader, partitions) in &leaders {
        requests.push(log_ends.at(*leader, partitions));
    }
    let responses = join_all(requests).await;

    let requested = leaders.into_values().flatten();
    let results = requested.zip(responses.into_iter().flatten());
    let ends = results.filter_map(|((name, _), result)| result.ok().map(|[end]| (name, end)));
    whole_topics(metadata, ends)
}

/// Like [`topic_ends`], with fresh leaders and with the id of each topic.
///
/// # Errors
/// If the cluster does not list the topics.
pub async fn current_offsets(
    cluster: &Cluster,
    topics: &[Arc<str>],
    kind: OffsetKind,
) -> Result<BTreeMap<Arc<str>, LogOffsets>, ClusterError> {
    let metadata = cluster.refresh(Topics::Named(topics.to_vec())).await?;
    let by_topic = topic_ends(cluster, &metadata, topics, kind).await;

    let with_ids = by_topic.into_iter().map(|(name, offsets)| {
        let topic_id = metadata.topic_id(&name);
        (name, LogOffsets::new(topic_id, offsets))
    });
    Ok(with_ids.collect())
}

/// Groups offsets by topic. Leaves out a topic unless each of its partitions in `metadata` has one.
pub fn whole_topics(
    metadata: &Metadata,
    offsets: impl Iterator<Item = (TopicPartition, i64)>,
) -> BTreeMap<Arc<str>, OffsetsByPartition> {
    let mut ends_by_topic = BTreeMap::<Arc<str>, OffsetsByPartition>::new();
    for (name, offset) in offsets {
        let ends = ends_by_topic.entry(name.topic).or_default();
        ends.insert(name.partition, offset);
    }

    ends_by_topic.retain(|name, ends| {
        let topic = metadata.topics.get(name);
        topic.is_some_and(|topic| topic.partitions.len() == ends.len())
    });
    ends_by_topic
}
