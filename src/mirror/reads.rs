//! Asks destination leaders for the ends of their logs and for our producers. There is one request for each broker, so that a thousand
//! partitions cost a few requests. Must not decide what the answers mean.

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use rustc_hash::FxHashMap;

use super::Event;
use super::partition::PartitionKey;
use crate::domain::append::{EndRead, ProducerEntry};
use crate::domain::partition::SourceEnds;
use crate::domain::types::{BrokerId, LeaderEpoch, ProducerId, TopicPartition};
use tokio::time::sleep;

use crate::kafka::admin::{AdminError, describe_broker_configs};
use crate::kafka::append::entry_of;
use crate::kafka::cluster::{Cluster, Lane, Topics};
use crate::kafka::connect::ConnectError;
use crate::kafka::contact::Contact;
use crate::kafka::offsets::{OffsetKind, describe_producers, list_offsets};

/// If a broker does not answer such a small question in this time, it is asked again over a new connection.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause between questions to a destination that does not answer.
const EXPIRATION_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug)]
struct EndWanted {
    key: PartitionKey,
    generation: u64,
    partition: TopicPartition,
    leader_epoch: LeaderEpoch,
}

#[derive(Debug)]
struct ProducerWanted {
    key: PartitionKey,
    generation: u64,
    partition: TopicPartition,
    producer_id: ProducerId,
}

/// The questions that are not sent yet.
#[derive(Debug, Default)]
pub(super) struct Reads {
    ends: FxHashMap<BrokerId, Vec<EndWanted>>,
    producers: FxHashMap<BrokerId, Vec<ProducerWanted>>,
}

impl Reads {
    pub(super) fn want_end(
        &mut self,
        broker: BrokerId,
        leader_epoch: LeaderEpoch,
        key: PartitionKey,
        generation: u64,
        partition: TopicPartition,
    ) {
        self.ends.entry(broker).or_default().push(EndWanted {
            key,
            generation,
            partition,
            leader_epoch,
        });
    }

    pub(super) fn want_producer(
        &mut self,
        broker: BrokerId,
        producer_id: ProducerId,
        key: PartitionKey,
        generation: u64,
        partition: TopicPartition,
    ) {
        self.producers
            .entry(broker)
            .or_default()
            .push(ProducerWanted {
                key,
                generation,
                partition,
                producer_id,
            });
    }

    /// Sends all questions, with one request for each broker.
    pub(super) fn ask(
        &mut self,
        cluster: &Cluster,
        timeout: Duration,
    ) -> Vec<BoxFuture<'static, Event>> {
        let timeout = timeout.min(READ_TIMEOUT);
        let ends = std::mem::take(&mut self.ends)
            .into_iter()
            .map(|(broker, wanted)| {
                let cluster = cluster.clone();
                async move { Event::EndsRead(read_ends(&cluster, broker, wanted, timeout).await) }
                    .boxed()
            });
        let producers = std::mem::take(&mut self.producers)
            .into_iter()
            .map(|(broker, wanted)| {
                let cluster = cluster.clone();
                async move {
                    Event::ProducersRead(read_producers(&cluster, broker, wanted, timeout).await)
                }
                .boxed()
            });
        ends.chain(producers).collect()
    }
}

async fn read_ends(
    cluster: &Cluster,
    broker: BrokerId,
    wanted: Vec<EndWanted>,
    timeout: Duration,
) -> Vec<(PartitionKey, u64, Option<EndRead>)> {
    let nothing = |wanted: Vec<EndWanted>| {
        wanted
            .into_iter()
            .map(|one| (one.key, one.generation, None))
            .collect()
    };
    let Ok(connection) = cluster.broker(broker, Lane::Control).await else {
        cluster.request_refresh();
        return nothing(wanted);
    };
    let parts: Vec<_> = wanted
        .iter()
        .map(|one| (one.partition.clone(), one.leader_epoch))
        .collect();
    // Both requests are sent at once, the one for the log end first. So the high watermark is not older than the log end.
    let (ends, marks) = futures::join!(
        list_offsets(&connection, OffsetKind::LogEnd, &parts, timeout),
        list_offsets(&connection, OffsetKind::HighWatermark, &parts, timeout),
    );
    let (Ok(ends), Ok(marks)) = (ends, marks) else {
        cluster.request_refresh();
        return nothing(wanted);
    };
    let mut refresh = false;
    let answers = wanted
        .into_iter()
        .zip(ends.into_iter().zip(marks))
        .map(|(one, ((_, end), (_, mark)))| {
            let read = match (end, mark) {
                (Ok(end), Ok(mark)) => Some(EndRead {
                    leader_epoch: one.leader_epoch,
                    log_end_offset: end.offset,
                    high_watermark: mark.offset,
                }),
                _ => None,
            };
            refresh |= read.is_none();
            (one.key, one.generation, read)
        })
        .collect();
    if refresh {
        cluster.request_refresh();
    }
    answers
}

async fn read_producers(
    cluster: &Cluster,
    broker: BrokerId,
    wanted: Vec<ProducerWanted>,
    timeout: Duration,
) -> Vec<(PartitionKey, u64, Option<Option<ProducerEntry>>)> {
    let parts: Vec<_> = wanted.iter().map(|one| one.partition.clone()).collect();
    let answers = match cluster.broker(broker, Lane::Control).await {
        Ok(connection) => describe_producers(&connection, &parts, timeout).await.ok(),
        Err(_) => None,
    };
    let Some(answers) = answers else {
        cluster.request_refresh();
        return wanted
            .into_iter()
            .map(|one| (one.key, one.generation, None))
            .collect();
    };
    wanted
        .into_iter()
        .zip(answers)
        .map(|(one, (_, producers))| {
            let entry = producers
                .ok()
                .map(|producers| entry_of(&producers, one.producer_id));
            (one.key, one.generation, entry)
        })
        .collect()
}

/// One end of the log of each partition that `broker` leads. Partitions without an answer are left out.
pub(super) async fn read_offsets<K>(
    cluster: &Cluster,
    broker: BrokerId,
    kind: OffsetKind,
    wanted: Vec<(K, TopicPartition)>,
    timeout: Duration,
) -> Vec<(K, i64)> {
    let Ok(connection) = cluster.broker(broker, Lane::Control).await else {
        return Vec::new();
    };
    let parts: Vec<_> = wanted
        .iter()
        .map(|(_, name)| (name.clone(), LeaderEpoch::NONE))
        .collect();
    let answers = list_offsets(&connection, kind, &parts, timeout.min(READ_TIMEOUT)).await;
    let found = answers.unwrap_or_default();
    wanted
        .into_iter()
        .zip(found)
        .filter_map(|((key, _), (_, listed))| Some((key, listed.ok()?.offset)))
        .collect()
}

/// The start and the end of the source's log; `None` if its leader cannot be asked.
pub(super) async fn locate(
    cluster: &Cluster,
    broker: BrokerId,
    partition: TopicPartition,
    timeout: Duration,
) -> Option<(i64, i64)> {
    let connection = cluster.broker(broker, Lane::Control).await.ok()?;
    let parts = [(partition, LeaderEpoch::NONE)];
    let timeout = timeout.min(READ_TIMEOUT);
    let (start, end) = futures::join!(
        list_offsets(&connection, OffsetKind::LogStart, &parts, timeout),
        list_offsets(&connection, OffsetKind::LogEnd, &parts, timeout),
    );
    let one = |answer: Vec<(
        TopicPartition,
        Result<crate::kafka::offsets::ListedOffset, _>,
    )>| {
        let (_, found): (_, Result<_, crate::kafka::offsets::PartitionError>) =
            answer.into_iter().next()?;
        Some(found.ok()?.offset)
    };
    Some((one(start.ok()?)?, one(end.ok()?)?))
}

/// Why the source did not say where a log ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoEnds {
    /// The leader refuses connections.
    Refused,
    /// There was no answer in time, an error, or no leader.
    Silent,
}

/// The ends of the source logs of partitions that are being stopped. If their leader gives none and the whole source `is_silent`, any broker
/// may show that the source lives.
pub(super) async fn stop_ends(
    (cluster, contact): (&Cluster, &Contact),
    leader: Option<BrokerId>,
    wanted: Vec<(PartitionKey, u64, TopicPartition)>,
    is_silent: bool,
    patience: Duration,
) -> Vec<(PartitionKey, u64, Result<SourceEnds, NoEnds>)> {
    let life = async {
        match is_silent {
            true => reach_anybody(cluster, contact, patience).await,
            false => NoEnds::Silent,
        }
    };
    let Some(leader) = leader else {
        let fault = life.await;
        let failed = |(key, generation, _)| (key, generation, Err(fault));
        return wanted.into_iter().map(failed).collect();
    };
    let ends = source_ends(cluster, leader, wanted, patience);
    match select(pin!(ends), pin!(life)).await {
        Either::Left((ends, life)) => {
            if ends.iter().all(|(_, _, ends)| ends.is_err()) {
                life.await;
            }
            ends
        }
        Either::Right((_, ends)) => ends.await,
    }
}

/// Tells `contact` if any broker accepts a new connection. An older connection may hang although its broker is back. Returns
/// [`NoEnds::Refused`] if the brokers refuse connections.
async fn reach_anybody(cluster: &Cluster, contact: &Contact, patience: Duration) -> NoEnds {
    match tokio::time::timeout(patience, cluster.any(Lane::Probe)).await {
        Ok(Ok(connection)) => {
            contact.answered();
            connection.close();
            NoEnds::Silent
        }
        Ok(Err(ConnectError::Nobody {
            last: Some(last), ..
        })) if matches!(*last, ConnectError::Tcp { .. }) => NoEnds::Refused,
        Ok(Err(_)) | Err(_) => NoEnds::Silent,
    }
}

/// The ends of the source logs that `broker` leads.
pub(super) async fn source_ends(
    cluster: &Cluster,
    broker: BrokerId,
    wanted: Vec<(PartitionKey, u64, TopicPartition)>,
    patience: Duration,
) -> Vec<(PartitionKey, u64, Result<SourceEnds, NoEnds>)> {
    let parts: Vec<_> = wanted
        .iter()
        .map(|(_, _, name)| (name.clone(), LeaderEpoch::NONE))
        .collect();
    let asked = async {
        let connection =
            cluster
                .broker(broker, Lane::Control)
                .await
                .map_err(|error| match error {
                    ConnectError::Tcp { .. } => NoEnds::Refused,
                    _ => NoEnds::Silent,
                })?;
        // The order matters: if no transaction is open, the last stable offset is then not below the high watermark.
        let (marks, stable) = futures::join!(
            list_offsets(&connection, OffsetKind::HighWatermark, &parts, patience),
            list_offsets(&connection, OffsetKind::LastStable, &parts, patience),
        );
        let (Ok(stable), Ok(marks)) = (stable, marks) else {
            return Err(NoEnds::Silent);
        };
        Ok(stable.into_iter().zip(marks))
    };
    let answered = tokio::time::timeout(patience, asked).await;
    let (mut ends, fault) = match answered.unwrap_or(Err(NoEnds::Silent)) {
        Ok(ends) => (Some(ends), NoEnds::Silent),
        Err(fault) => (None, fault),
    };
    let answer = |(key, generation, _)| {
        let found = match ends.as_mut().and_then(Iterator::next) {
            Some(((_, Ok(stable)), (_, Ok(mark)))) => Ok(SourceEnds {
                last_stable_offset: stable.offset,
                high_watermark: mark.offset,
            }),
            _ => Err(fault),
        };
        (key, generation, found)
    };
    wanted.into_iter().map(answer).collect()
}

/// How long the destination's brokers remember an idle producer (`producer.id.expiration.ms`). Asks until a broker answers; `None` if
/// truemirror may not read it.
pub(super) async fn producer_expiration(cluster: &Cluster, timeout: Duration) -> Option<Duration> {
    loop {
        // `sync` reports that the cluster cannot be reached.
        let Ok(metadata) = cluster.refresh(Topics::Named(Vec::new())).await else {
            sleep(EXPIRATION_PAUSE).await;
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
            Err(_) => sleep(EXPIRATION_PAUSE).await,
        }
    }
}

/// Asks all brokers of a cluster that has been silent for longer than `patience`. Operators and a stop then know of a dead source before
/// the next listing of its topics.
pub(super) async fn look_for_life(cluster: &Cluster, contact: &Contact, patience: Duration) {
    let seen = contact.view();
    if seen.reachable && seen.since_last_answer > Some(patience) {
        match cluster.refresh(Topics::Named(Vec::new())).await {
            Ok(_) => contact.answered(),
            Err(error) => contact.failed(&error),
        }
    }
}
