//! Asks both clusters what a failover would lose if the source died now. Any process can answer for a whole mirror. Must not change
//! anything, and not decide what counts as lost: `domain::forecast` does.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::debug;

use super::context::MirrorContext;
use crate::config::NameFilter;
use crate::domain::error_chain::chain;
use crate::domain::forecast::{
    Batch, Count, Forecast, Loss, Open, Repeat, StopTime, Tail, repeated,
};
use crate::domain::state::PartitionState;
use crate::domain::types::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use crate::kafka::cluster::{Cluster, Lane, Topics};
use crate::kafka::group_offsets::{
    BrokerGroups, GroupCallError, GroupOffsets, Logs, coordinators, logs, read_groups,
    read_offsets_at,
};
use crate::kafka::offsets::{OffsetKind, describe_producers, list_offsets};
use crate::kafka::visible::{ReadError, ReadOptions, VisibleReader};

/// The time limit of each answer. The caller waits for the forecast.
const PATIENCE: Duration = Duration::from_secs(5);

/// The time limit for counting the records of all partitions.
const COUNTING: Duration = Duration::from_secs(10);

/// Longer tails are not read: their records are counted by their offsets.
const COUNTED_OFFSETS: i64 = 100_000;

/// Partitions that are read at the same time. Each holds an answer of at most 1 MiB.
const READ_AT_ONCE: usize = 8;

/// Makes forecasts for one mirror. Cheap to clone.
#[derive(Clone)]
pub struct Forecaster {
    context: MirrorContext,
    /// The groups that are copied; `None` if groups are not copied.
    groups: Option<NameFilter>,
    long_poll: Duration,
}

impl fmt::Debug for Forecaster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.context.fmt(f)
    }
}

/// The offsets behind the copy of one partition.
struct Behind {
    partition: TopicPartition,
    topic_id: TopicId,
    /// From the end of the copy to the source's high watermark.
    range: Range<i64>,
    last_stable_offset: i64,
}

impl Forecaster {
    /// `groups` selects the consumer groups whose offsets are copied. `long_poll` is `mirror.fetch.max_wait`.
    pub fn new(context: MirrorContext, groups: Option<NameFilter>, long_poll: Duration) -> Self {
        Self {
            context,
            groups,
            long_poll,
        }
    }

    /// The estimated time of a stop of all topics. Asks no cluster.
    pub fn stop_time(&self) -> StopTime {
        StopTime::of(self.partitions().len(), self.long_poll)
    }

    /// Asks both clusters. Takes less than 30 s, also if a cluster is silent.
    pub async fn forecast(&self) -> Forecast {
        let at_ms = (self.context.wall_clock_ms)();
        let names = self.partitions();
        let topics: BTreeSet<Arc<str>> = names.iter().map(|name| Arc::clone(&name.topic)).collect();
        let topics: Vec<Arc<str>> = topics.into_iter().collect();
        let (source, destination) = (&self.context.source, &self.context.destination);
        let refreshed = tokio::join!(
            timeout(PATIENCE, source.refresh(Topics::Named(topics.clone()))),
            timeout(PATIENCE, destination.refresh(Topics::Named(topics))),
        );
        let silent = match refreshed {
            (Ok(Ok(_)), Ok(Ok(_))) => None,
            (Ok(Err(error)), _) | (_, Ok(Err(error))) => Some(chain(&error).to_string()),
            (Err(_), _) => Some("the source does not answer".to_owned()),
            (_, Err(_)) => Some("the destination does not answer".to_owned()),
        };
        if let Some(reason) = silent {
            return Forecast {
                at_ms,
                long_poll: self.long_poll,
                partitions: BTreeMap::new(),
                groups: Err(reason),
            };
        }
        let (copies, _) = logs(destination, names.iter().cloned(), PATIENCE).await;
        let (partitions, groups) = tokio::join!(self.losses(&copies), self.repeats(&copies));
        Forecast {
            at_ms,
            long_poll: self.long_poll,
            partitions,
            groups,
        }
    }

    fn partitions(&self) -> Vec<TopicPartition> {
        let model = self.context.states.model();
        let all = model.partitions_of(&self.context.mirror).into_iter();
        all.filter(|(_, value)| value.state != PartitionState::Stopped)
            .map(|(key, _)| key.partition)
            .collect()
    }

    /// The losses of all partitions whose logs both clusters know.
    async fn losses(&self, copies: &Logs) -> BTreeMap<TopicPartition, Loss> {
        let until = Instant::now() + COUNTING;
        let behind = self.behind(copies).await;
        let counted = stream::iter(behind).map(async |one| {
            let loss = self.loss(&one, until).await;
            (one.partition, loss)
        });
        counted.buffer_unordered(READ_AT_ONCE).collect().await
    }

    /// Asks the source's leaders where the logs end.
    async fn behind(&self, copies: &Logs) -> Vec<Behind> {
        let source = &self.context.source;
        let leaders = source.leaders();
        let mut by_leader: BTreeMap<BrokerId, Vec<(TopicPartition, LeaderEpoch)>> = BTreeMap::new();
        for name in copies.keys() {
            if let Some((leader, epoch)) = leaders.leader(name) {
                let parts = by_leader.entry(leader).or_default();
                parts.push((name.clone(), epoch));
            }
        }
        let asked = by_leader.iter().map(async |(leader, parts)| {
            let connection = source.broker(*leader, Lane::Control).await?;
            let ask = |kind| list_offsets(&connection, kind, parts, PATIENCE);
            // The high watermark first: the last stable offset is not lower than it was then.
            let ends = ask(OffsetKind::HighWatermark).await?;
            let starts = ask(OffsetKind::LogStart).await?;
            let stable = ask(OffsetKind::LastStable).await?;
            Ok::<_, GroupCallError>((ends, starts, stable))
        });
        let mut behind = Vec::new();
        for (leader, answer) in by_leader.keys().zip(join_all(asked).await) {
            let (ends, starts, stable) = match answer {
                Ok(answer) => answer,
                Err(error) => {
                    debug!(%leader, error = %chain(&error), "no forecast for the partitions of a source broker");
                    continue;
                }
            };
            for (((partition, end), (_, start)), (_, stable)) in
                ends.into_iter().zip(starts).zip(stable)
            {
                let (Ok(end), Ok(start), Ok(stable)) = (end, start, stable) else {
                    continue;
                };
                let Some(copy) = copies.get(&partition) else {
                    continue;
                };
                let from = (*copy.end()).max(start.offset);
                behind.push(Behind {
                    topic_id: leaders.topic_id(&partition.topic),
                    range: from..end.offset.max(from),
                    last_stable_offset: stable.offset,
                    partition,
                });
            }
        }
        behind
    }

    async fn loss(&self, behind: &Behind, until: Instant) -> Loss {
        let offsets = behind.range.end.saturating_sub(behind.range.start);
        if offsets <= COUNTED_OFFSETS {
            match timeout_at(until, self.count(behind)).await {
                Ok(Ok(loss)) => return loss,
                Ok(Err(error)) => {
                    debug!(partition = %behind.partition, error = %chain(&error), "records behind the copy not counted");
                }
                Err(_) => {}
            }
        }
        Loss {
            records: Count::up_to(offsets),
            waiting_since_ms: None,
            open: self.open(behind).await,
        }
    }

    /// Reads the records behind the copy.
    async fn count(&self, behind: &Behind) -> Result<Loss, ReadError> {
        let options = ReadOptions {
            request_timeout: PATIENCE,
            patience: PATIENCE,
            ..ReadOptions::new(Lane::Compare, false)
        };
        let mut reader = VisibleReader::new(
            self.context.source.clone(),
            behind.partition.clone(),
            behind.topic_id,
            behind.range.clone(),
            options,
        );
        let mut tail = Tail::new(behind.last_stable_offset);
        while let Some(batch) = reader.next().await? {
            tail.see(&Batch {
                producer_id: batch.producer_id,
                transactional: batch.transactional,
                aborts: batch.aborts,
                records: i64::try_from(batch.records.len()).unwrap_or(i64::MAX),
                first: batch
                    .records
                    .first()
                    .map(|record| (record.offset, record.timestamp)),
            });
        }
        Ok(tail.end())
    }

    /// Asks the leader for open transactions, without their records.
    async fn open(&self, behind: &Behind) -> Option<Vec<Open>> {
        let source = &self.context.source;
        let (leader, _) = source.leader(&behind.partition)?;
        let connection = source.broker(leader, Lane::Control).await.ok()?;
        let parts = [behind.partition.clone()];
        let answer = describe_producers(&connection, &parts, PATIENCE).await;
        let (_, producers) = answer.ok()?.pop()?;
        let open = producers.ok()?.into_iter();
        let open = open.filter(|producer| producer.current_txn_start_offset >= 0);
        Some(
            open.map(|producer| Open {
                producer_id: producer.producer_id,
                start_offset: producer.current_txn_start_offset,
                records: None,
            })
            .collect(),
        )
    }

    /// The groups that would read records again.
    async fn repeats(&self, copies: &Logs) -> Result<Vec<Repeat>, String> {
        let Some(filter) = &self.groups else {
            return Err("mirror.groups.sync is false: truemirror does not copy offsets".to_owned());
        };
        let (source, destination) = (&self.context.source, &self.context.destination);
        let brokers: Vec<BrokerId> = source.leaders().brokers.keys().copied().collect();
        let asked = brokers.iter().map(async |broker| {
            let connection = source.broker(*broker, Lane::Groups).await?;
            read_groups(&connection, |group| filter.matches(group), PATIENCE).await
        });
        let mut found = BrokerGroups::default();
        for (broker, answer) in brokers.iter().zip(join_all(asked).await) {
            let answer = answer
                .map_err(|error| format!("groups of source broker {broker}: {}", chain(&error)))?;
            found.offsets.extend(answer.offsets);
            found.shares.extend(answer.shares);
        }
        let names: Vec<Arc<str>> = found
            .offsets
            .iter()
            .map(|(name, _)| Arc::clone(name))
            .collect();
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let here = offsets_at(destination, &names, &found.shares).await?;
        let mut repeats = Vec::new();
        for (group, offsets) in found.offsets {
            let offsets = offsets.map_err(|code| format!("group {group} at the source: {code}"))?;
            let known = match here.get(&group) {
                Some(Ok(known)) => known,
                Some(Err(code)) => return Err(format!("group {group} at the destination: {code}")),
                // The destination is too old for share groups, so nothing is copied for them.
                None if found.shares.contains(&group) => continue,
                None => return Err(format!("group {group}: the destination does not answer")),
            };
            let mut repeat = Repeat {
                group,
                records: 0,
                without_offset: 0,
            };
            for (name, committed) in &offsets {
                let Some(copy) = copies.get(name) else {
                    continue;
                };
                match known.get(name) {
                    Some(known) => {
                        let again = repeated(committed.offset, known.offset, *copy.end());
                        repeat.records = repeat.records.saturating_add(again);
                    }
                    None => repeat.without_offset = repeat.without_offset.saturating_add(1),
                }
            }
            if repeat.records > 0 || repeat.without_offset > 0 {
                repeats.push(repeat);
            }
        }
        repeats.sort_by(|one, other| one.group.cmp(&other.group));
        Ok(repeats)
    }
}

/// The offsets that these groups have committed at the destination.
async fn offsets_at(
    destination: &Cluster,
    groups: &[Arc<str>],
    shares: &[Arc<str>],
) -> Result<BTreeMap<Arc<str>, GroupOffsets>, String> {
    let places = coordinators(destination, groups, PATIENCE).await;
    let places = places.map_err(|error| format!("coordinators of groups: {}", chain(&error)))?;
    let mut by_broker: BTreeMap<BrokerId, Vec<Arc<str>>> = BTreeMap::new();
    for (group, place) in places {
        let broker = place.map_err(|code| format!("coordinator of group {group}: {code}"))?;
        by_broker.entry(broker).or_default().push(group);
    }
    let is_share = |group: &Arc<str>| shares.contains(group);
    let asked = by_broker
        .iter()
        .map(|(broker, groups)| read_offsets_at(destination, *broker, groups, is_share, PATIENCE));
    let mut found = BTreeMap::new();
    for (broker, answer) in by_broker.keys().zip(join_all(asked).await) {
        let answer = answer
            .map_err(|error| format!("groups of destination broker {broker}: {}", chain(&error)))?;
        found.extend(answer);
    }
    Ok(found)
}
