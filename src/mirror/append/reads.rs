//! Reads log end offsets, high watermarks and truemirror's own producer state from the destination,
//! which the partitions need to know where to continue appending. Queries are batched into one
//! request per broker, so that a thousand partitions cost only a few requests.

use std::collections::HashSet;
use std::time::Duration;

use rustc_hash::FxHashMap;
use tokio::time::{Instant, sleep};
use truemirror_domain::append::{AppendMachine, Effect, EndRead};
use truemirror_domain::types::{BrokerId, LeaderEpoch, ProducerId, TopicPartition};
use truemirror_kafka::admin::{AdminError, describe_broker_configs};
use truemirror_kafka::cluster::{Cluster, Lane, Topics};
use truemirror_kafka::offsets::log_ends::LogEnds;
use truemirror_kafka::offsets::{OffsetKind, describe_producers};
use truemirror_kafka::records::append::entry_of;

use crate::context::Context;
use crate::effects::{Effects, PartitionAction};
use crate::keys::{PartitionKey, Tag};
use crate::offsets::{READ_TIMEOUT, read_offsets};
use crate::partition::{Partition, Partitions};
use crate::response::{PartitionResponse, Response};
use crate::timed_cluster::TimedCluster;

/// The pause between requests to a destination that does not respond.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

type ByBroker<T> = FxHashMap<BrokerId, Vec<T>>;

#[derive(Debug)]
struct Query {
    tag: Tag,
    partition: TopicPartition,
    leader_epoch: LeaderEpoch,
    producer_id: ProducerId,
}

/// The requests that are not sent yet.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    ends: ByBroker<Query>,
    producers: ByBroker<Query>,
    /// Brokers with a request for high watermarks in flight.
    reading_watermarks: HashSet<BrokerId>,
}

impl Reads {
    /// Queues a read of the log end offset or of the producer state, whichever `effect` asks for.
    /// The effect comes from the partition's append state machine.
    pub(crate) fn queue(
        &mut self,
        partition: &mut Partition,
        effect: &Effect,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let (tag, name) = partition.target();
        let leader = cx.parts.destination.leader(&name);
        partition.destination.follow(leader);
        let Some((broker, leader_epoch)) = leader else {
            cx.parts.destination.request_refresh();
            return partition.drive(effects, AppendMachine::read_failed);
        };

        let queries = match effect {
            Effect::ReadEnd => &mut self.ends,
            _ => &mut self.producers,
        };
        queries.entry(broker).or_default().push(Query {
            tag,
            partition: name,
            leader_epoch,
            producer_id: partition.machine().producer_id(),
        });
    }

    pub(crate) fn send(&mut self, cx: &Context, effects: &mut Effects) {
        let cluster = &cx.parts.destination;
        let timeout = cx.parts.request_timeout.min(READ_TIMEOUT);

        for (broker, queries) in std::mem::take(&mut self.ends) {
            effects.send(read_ends(cluster.clone(), broker, queries, timeout));
        }
        for (broker, queries) in std::mem::take(&mut self.producers) {
            effects.send(read_producers(cluster.clone(), broker, queries, timeout));
        }
    }

    /// Reads the high watermark of partitions whose appended records may not be replicated yet.
    pub(crate) fn read_watermarks(
        &mut self,
        partitions: &Partitions,
        keys: &[PartitionKey],
        cx: &Context,
        effects: &mut Effects,
    ) {
        let mut by_broker = ByBroker::default();
        for partition in partitions.among(keys) {
            if partition.state().has_work()
                && !partition.is_replicated()
                && let Some(broker) = partition.destination.broker()
            {
                by_broker
                    .entry(broker)
                    .or_default()
                    .push(partition.target());
            }
        }

        for (broker, targets) in by_broker {
            if self.reading_watermarks.insert(broker) {
                let TimedCluster { cluster, timeout } = cx.destination();
                effects.send(async move {
                    let sent_at = Instant::now();
                    let kind = OffsetKind::HighWatermark;
                    let watermarks = read_offsets(&cluster, broker, kind, targets, timeout).await;
                    Response::Watermarks {
                        broker,
                        watermarks,
                        took: sent_at.elapsed(),
                    }
                });
            }
        }
    }

    pub(crate) fn is_reading_watermarks(&self) -> bool {
        !self.reading_watermarks.is_empty()
    }

    pub(crate) fn watermarks_read(
        &mut self,
        broker: BrokerId,
        watermarks: &[(Tag, i64)],
        took: Duration,
        partitions: &mut Partitions,
        effects: &mut Effects,
    ) {
        self.reading_watermarks.remove(&broker);
        for (tag, high_watermark) in watermarks {
            if let Some(partition) = partitions.get_mut(tag.key) {
                partition.leader_responded(took);
                partition.high_watermark_read(*high_watermark);
                effects.schedule(tag.key, PartitionAction::Advance);
            }
        }
    }
}

/// Returns the log end offset, but only if it was read from the current leader. A former leader may
/// respond without knowing that it has been replaced. The control batches that fill empty offsets
/// would then go to the new leader, whose log may end elsewhere.
pub(crate) fn log_end_read(
    partition: &mut Partition,
    end: Option<EndRead>,
    effects: &mut Effects,
) -> Option<EndRead> {
    let (_, leader_epoch) = partition.destination.leader()?;
    let end = end.filter(|end| end.leader_epoch == leader_epoch)?;
    partition.high_watermark_read(end.high_watermark);
    effects.schedule(partition.key(), PartitionAction::Advance);
    Some(end)
}

async fn read_ends(
    cluster: Cluster,
    broker: BrokerId,
    queries: Vec<Query>,
    timeout: Duration,
) -> Response {
    let (tags, partitions): (Vec<_>, Vec<_>) = queries
        .into_iter()
        .map(|query| (query.tag, (query.partition, query.leader_epoch)))
        .unzip();

    // The log end offset is read first, so that the high watermark is at least as recent.
    let kinds = [OffsetKind::LogEnd, OffsetKind::HighWatermark];
    let ends = LogEnds::new(&cluster, Lane::Control, timeout, kinds);
    let mut responses = ends.at(broker, &partitions).await.into_iter();

    let mut next = |leader_epoch| {
        let [log_end_offset, high_watermark] = responses.next()?.ok()?;
        Some(EndRead {
            leader_epoch,
            log_end_offset,
            high_watermark,
        })
    };
    let ends: Vec<_> = tags
        .into_iter()
        .zip(&partitions)
        .map(|(tag, (_, epoch))| (tag, next(*epoch)))
        .collect();

    if ends.iter().any(|(_, end)| end.is_none()) {
        cluster.request_refresh();
    }
    Response::LogEnds(ends)
}

async fn read_producers(
    cluster: Cluster,
    broker: BrokerId,
    queries: Vec<Query>,
    timeout: Duration,
) -> Response {
    let (producers, partitions): (Vec<_>, Vec<_>) = queries
        .into_iter()
        .map(|query| ((query.tag, query.producer_id), query.partition))
        .unzip();

    let responses = match cluster.broker(broker, Lane::Control).await {
        Ok(connection) => describe_producers(&connection, &partitions, timeout)
            .await
            .ok(),
        Err(_) => None,
    };
    if responses.is_none() {
        cluster.request_refresh();
    }

    let mut responses = responses.unwrap_or_default().into_iter();
    let mut next = |producer_id| Some(entry_of(&responses.next()?.1.ok()?, producer_id));
    let entries = producers
        .into_iter()
        .map(|(tag, producer_id)| (tag, PartitionResponse::Producer(next(producer_id))));
    Response::Partitions(entries.collect())
}

/// How long the destination's brokers remember an idle producer (`producer.id.expiration.ms`).
/// Retries until a broker responds; `None` if truemirror may not read it.
pub(crate) async fn read_producer_expiration(destination: TimedCluster) -> Option<Duration> {
    let TimedCluster { cluster, timeout } = destination;
    loop {
        // Nothing is logged here, because the `sync` job already reports an unreachable cluster.
        let Ok(metadata) = cluster.refresh(Topics::Named(Vec::new())).await else {
            sleep(RETRY_PAUSE).await;
            continue;
        };

        let broker = metadata.brokers.keys().next().copied()?;
        let Ok(connection) = cluster.broker(broker, Lane::Control).await else {
            continue;
        };

        match describe_broker_configs(&connection, broker, timeout).await {
            Ok(configs) => {
                let value = configs.get("producer.id.expiration.ms")?.value.clone()?;
                return Some(Duration::from_millis(value.parse().ok()?));
            }
            Err(AdminError::Refused { .. } | AdminError::LeftOut { .. }) => return None,
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
}
