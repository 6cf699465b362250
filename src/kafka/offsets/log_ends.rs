//! Reads where logs start and end, with one request for each leader and kind of offset. Must not
//! retry, nor interpret the offsets.
//!
//! The caller names the kinds, and the broker reads them in this order. Several proofs depend on
//! it: a later offset is not older.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::group_records::Ends;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition};

use super::{ListedOffset, OffsetKind, PartitionError, PerPartition, list_offsets};
use crate::cluster::{Cluster, Lane, Metadata};
use crate::network::errors::{ConnectError, RequestError};

/// Why the ends of a log are unknown.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EndsError {
    #[error("the partition has no leader at the {0}")]
    NoLeader(Side),
    #[error("{0} broker {1} does not respond")]
    Connect(Side, BrokerId, #[source] ConnectError),
    #[error("{0} broker {1} does not respond")]
    Request(Side, BrokerId, #[source] RequestError),
    #[error(transparent)]
    Partition(#[from] PartitionError),
}

/// An offset for each kind.
pub type Found<const N: usize> = Result<[i64; N], EndsError>;

/// A partition with the leader epoch that the caller knows, so that a former leader refuses.
/// [`LeaderEpoch::NONE`] checks nothing.
pub type InEpoch = (TopicPartition, LeaderEpoch);

/// The partitions of each leader. Leaves out partitions without a leader.
pub fn by_leader(cluster: &Cluster, names: &[TopicPartition]) -> BTreeMap<BrokerId, Vec<InEpoch>> {
    let known = cluster.leaders();
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for name in names {
        if let Some((leader, epoch)) = known.leader(name) {
            found.entry(leader).or_default().push((name.clone(), epoch));
        }
    }
    found
}

/// A cluster, the lane and the time limit of the requests, and the kinds of offsets.
#[derive(Clone, Copy, Debug)]
pub struct LogEnds<'c, const N: usize>(&'c Cluster, Lane, Duration, [OffsetKind; N]);

impl<'c, const N: usize> LogEnds<'c, N> {
    pub fn new(cluster: &'c Cluster, lane: Lane, limit: Duration, kinds: [OffsetKind; N]) -> Self {
        Self(cluster, lane, limit, kinds)
    }

    /// The ends of each partition at its leader.
    pub async fn of_all(self, names: &[TopicPartition]) -> BTreeMap<TopicPartition, Found<N>> {
        let Self(cluster, lane, limit, kinds) = self;
        let mut all = BTreeMap::new();
        for (name, row) in of_all(cluster, (lane, limit), &kinds, names).await {
            all.insert(name, sized(row));
        }
        all
    }

    /// The ends of one partition at its leader.
    pub async fn of(self, name: &TopicPartition) -> Found<N> {
        let no_leader = EndsError::NoLeader(self.0.side());
        let (leader, epoch) = self.0.leader(name).ok_or(no_leader)?;
        self.one_at(leader, (name.clone(), epoch)).await
    }

    pub async fn one_at(self, broker: BrokerId, part: InEpoch) -> Found<N> {
        let found = self.at(broker, &[part]).await.pop();
        found.ok_or(PartitionError::LeftOut)?
    }

    /// The ends of the logs that `broker` leads, in the order of `parts`.
    pub async fn at(self, broker: BrokerId, parts: &[InEpoch]) -> Vec<Found<N>> {
        let Self(cluster, lane, limit, kinds) = self;
        let rows = at(cluster, (broker, lane, limit), &kinds, parts).await;
        rows.into_iter().map(sized).collect()
    }
}

/// The functions below are not generic, so that they are compiled once.
type Row = Result<Vec<i64>, EndsError>;

fn sized<const N: usize>(row: Row) -> Found<N> {
    Ok(row?.try_into().or(Err(PartitionError::LeftOut))?)
}

#[truemirror_host::boxed]
async fn of_all(
    cluster: &Cluster,
    (lane, limit): (Lane, Duration),
    kinds: &[OffsetKind],
    names: &[TopicPartition],
) -> BTreeMap<TopicPartition, Row> {
    let leaders = by_leader(cluster, names);
    let mut requests = Vec::new();
    for (id, parts) in &leaders {
        requests.push(at(cluster, (*id, lane, limit), kinds, parts));
    }
    let found = join_all(requests).await;
    let no_leader = std::iter::repeat(Err(EndsError::NoLeader(cluster.side())));
    let mut all: BTreeMap<_, _> = names.iter().cloned().zip(no_leader).collect();
    let led = leaders.into_values().flatten().map(|(name, _)| name);
    all.extend(led.zip(found.into_iter().flatten()));
    all
}

#[truemirror_host::boxed]
async fn at(
    cluster: &Cluster,
    way: (BrokerId, Lane, Duration),
    kinds: &[OffsetKind],
    parts: &[InEpoch],
) -> Vec<Row> {
    let responses = request(cluster, way, kinds, parts).await;
    let row = |index: usize| {
        let of_kinds = responses.as_ref().map_err(Clone::clone)?.iter();
        let listed = of_kinds.filter_map(|response| response.get(index));
        listed.map(|(_, one)| Ok(one.clone()?.offset)).collect()
    };
    (0..parts.len()).map(row).collect()
}

/// Queues all requests at once on one connection, which keeps their order.
async fn request(
    cluster: &Cluster,
    (broker, lane, limit): (BrokerId, Lane, Duration),
    kinds: &[OffsetKind],
    parts: &[InEpoch],
) -> Result<Vec<PerPartition<ListedOffset>>, EndsError> {
    let side = cluster.side();
    let connection = cluster.broker(broker, lane).await;
    let connection = connection.map_err(|error| EndsError::Connect(side, broker, error))?;
    let send = |kind: &OffsetKind| list_offsets(&connection, *kind, parts, limit);
    let responses: Result<_, _> = join_all(kinds.iter().map(send)).await.into_iter().collect();
    responses.map_err(|error| EndsError::Request(side, broker, error))
}

/// One offset of each partition of these topics, at the leaders in `metadata`. Leaves out a topic
/// unless all of its leaders respond.
#[truemirror_host::boxed]
pub async fn topic_ends(
    cluster: &Cluster,
    metadata: &Metadata,
    topics: &[Arc<str>],
    kind: OffsetKind,
) -> BTreeMap<Arc<str>, Ends> {
    let mut leaders: BTreeMap<BrokerId, Vec<InEpoch>> = BTreeMap::new();
    for (name, topic) in topics
        .iter()
        .filter_map(|name| metadata.topics.get_key_value(name))
    {
        for (index, leader) in topic
            .partitions
            .iter()
            .filter_map(|(index, one)| Some((*index, one.leader?)))
        {
            leaders
                .entry(leader)
                .or_default()
                .push((TopicPartition::of(name, index), LeaderEpoch::NONE));
        }
    }
    let ends = LogEnds::new(
        cluster,
        Lane::Control,
        cluster.options().request_timeout,
        [kind],
    );
    let mut requests = Vec::new();
    for (id, parts) in &leaders {
        requests.push(ends.at(*id, parts));
    }
    let found = join_all(requests).await;
    let mut all = BTreeMap::<Arc<str>, Ends>::new();
    for ((name, _), found) in leaders
        .into_values()
        .flatten()
        .zip(found.into_iter().flatten())
    {
        all.entry(name.topic)
            .or_default()
            .extend(found.ok().map(|[end]| (name.partition, end)));
    }
    all.retain(|name, ends| {
        metadata
            .topics
            .get(name)
            .is_some_and(|topic| topic.partitions.len() == ends.len())
    });
    all
}
