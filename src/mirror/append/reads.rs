//! Reads the ends of the destination's logs and the state of our producers. There is one request
//! for each broker, so that a thousand partitions cost a few requests. Must not interpret the
//! responses.

use std::collections::HashSet;
use std::time::Duration;

use rustc_hash::FxHashMap;
use tokio::time::sleep;
use truemirror_domain::append::{AppendMachine, Effect, EndRead};
use truemirror_domain::types::{BrokerId, LeaderEpoch, ProducerId, TopicPartition};
use truemirror_kafka::admin::{AdminError, describe_broker_configs};
use truemirror_kafka::cluster::{Cluster, Lane, Topics};
use truemirror_kafka::offsets::log_ends::LogEnds;
use truemirror_kafka::offsets::{OffsetKind, describe_producers};
use truemirror_kafka::records::append::entry_of;

use crate::context::Context;
use crate::effects::{Effects, Step};
use crate::keys::{PartitionKey, Tag};
use crate::offsets::{READ_TIMEOUT, read_offsets};
use crate::partition::{Partition, Partitions};
use crate::response::{PartitionResponse, Response};

/// The pause between requests to a destination that does not respond.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

type ByBroker<T> = FxHashMap<BrokerId, Vec<T>>;

/// The requests that are not sent yet.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    ends: ByBroker<(Tag, (TopicPartition, LeaderEpoch))>,
    producers: ByBroker<((Tag, ProducerId), TopicPartition)>,
    /// Brokers with a request for high watermarks in flight.
    reading_watermarks: HashSet<BrokerId>,
}

impl Reads {
    /// Queues a read of the log end or of the producer, as the machine's `effect` says.
    pub(crate) fn queue(
        &mut self,
        partition: &mut Partition,
        effect: &Effect,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let (tag, name) = partition.target();
        let leader = cx.parts.destination.leader(&name);
        partition.destination_mut().follow(leader);
        match (leader, effect) {
            (None, _) => {
                cx.parts.destination.request_refresh();
                partition.drive(effects, AppendMachine::read_failed);
            }
            (Some((broker, epoch)), Effect::ReadEnd) => self
                .ends
                .entry(broker)
                .or_default()
                .push((tag, (name, epoch))),
            (Some((broker, _)), _) => {
                let producer_id = partition.machine().producer_id();
                self.producers
                    .entry(broker)
                    .or_default()
                    .push(((tag, producer_id), name));
            }
        }
    }

    pub(crate) fn send(&mut self, cx: &Context, effects: &mut Effects) {
        let cluster = &cx.parts.destination;
        let timeout = cx.parts.request_timeout.min(READ_TIMEOUT);
        for (broker, wanted) in std::mem::take(&mut self.ends) {
            effects.send(read_ends(
                cluster.clone(),
                broker,
                wanted.into_iter().unzip(),
                timeout,
            ));
        }
        for (broker, wanted) in std::mem::take(&mut self.producers) {
            effects.send(read_producers(
                cluster.clone(),
                broker,
                wanted.into_iter().unzip(),
                timeout,
            ));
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
        let mut wanted = ByBroker::default();
        for partition in partitions
            .among(keys)
            .filter(|one| one.state().has_work() && !one.is_replicated())
        {
            if let Some(broker) = partition.destination().broker() {
                wanted.entry(broker).or_default().push(partition.target());
            }
        }
        for (broker, wanted) in wanted {
            if self.reading_watermarks.insert(broker) {
                let (cluster, timeout) = cx.destination();
                effects.send(async move {
                    let found =
                        read_offsets(&cluster, broker, OffsetKind::HighWatermark, wanted, timeout)
                            .await;
                    Response::Watermarks(broker, found)
                });
            }
        }
    }

    pub(crate) fn watermarks_read(
        &mut self,
        broker: BrokerId,
        found: &[(Tag, i64)],
        partitions: &mut Partitions,
        effects: &mut Effects,
    ) {
        self.reading_watermarks.remove(&broker);
        for (tag, high_watermark) in found {
            if let Some(partition) = partitions.get_mut(tag.key) {
                partition.logs_mut().destination_high_watermark = Some(*high_watermark);
                effects.step(tag.key, Step::Advance);
            }
        }
    }
}

/// Returns the end if it counts. A deposed leader may not know its successor, and control batches
/// go to the successor, whose log may differ.
pub(crate) fn log_end_read(
    partition: &mut Partition,
    end: Option<EndRead>,
    effects: &mut Effects,
) -> Option<EndRead> {
    let (_, leader_epoch) = partition.destination().leader()?;
    let end = end.filter(|end| end.leader_epoch == leader_epoch)?;
    partition.logs_mut().destination_high_watermark = Some(end.high_watermark);
    effects.step(partition.key(), Step::Advance);
    Some(end)
}

async fn read_ends(
    cluster: Cluster,
    broker: BrokerId,
    (tags, partitions): (Vec<Tag>, Vec<(TopicPartition, LeaderEpoch)>),
    timeout: Duration,
) -> Response {
    // The log end comes first, so the high watermark is not older.
    let kinds = [OffsetKind::LogEnd, OffsetKind::HighWatermark];
    let ends = LogEnds::new(&cluster, Lane::Control, timeout, kinds);
    let mut found = ends.at(broker, &partitions).await.into_iter();
    let mut next = |leader_epoch| {
        let [log_end_offset, high_watermark] = found.next()?.ok()?;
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
    (wanted, partitions): (Vec<(Tag, ProducerId)>, Vec<TopicPartition>),
    timeout: Duration,
) -> Response {
    let found = match cluster.broker(broker, Lane::Control).await {
        Ok(connection) => describe_producers(&connection, &partitions, timeout)
            .await
            .ok(),
        Err(_) => None,
    };
    if found.is_none() {
        cluster.request_refresh();
    }
    let mut found = found.unwrap_or_default().into_iter();
    let mut next = |producer_id| Some(entry_of(&found.next()?.1.ok()?, producer_id));
    let entries = wanted
        .into_iter()
        .map(|(tag, producer_id)| (tag, PartitionResponse::Producer(next(producer_id))));
    Response::Partitions(entries.collect())
}

/// How long the destination's brokers remember an idle producer (`producer.id.expiration.ms`).
/// Retries until a broker responds; `None` if truemirror may not read it.
pub(crate) async fn read_producer_expiration(
    (cluster, timeout): (Cluster, Duration),
) -> Option<Duration> {
    loop {
        // `sync` reports that the cluster cannot be reached.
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
