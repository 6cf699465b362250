//! Forecasts the losses of a failover if the source died now. Any process can do so for a whole
//! mirror. Must not change anything, nor decide which records count as lost:
//! `domain::failover::forecast` does.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::debug;
use truemirror_config::NameFilter;
use truemirror_coordinator::TopicSelector;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::failover::forecast::{
    Batch, Count, Forecast, Loss, Open, Repeat, StopTime, Tail, repeated,
};
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::types::{BrokerId, TopicId, TopicPartition};
use truemirror_kafka::cluster::{Cluster, Lane, Metadata, Topics};
use truemirror_kafka::consumer_groups::offsets::{
    BrokerGroups, GroupOffsets, Logs, coordinators, logs, read_offsets_at,
};
use truemirror_kafka::offsets::OffsetKind::{HighWatermark, LastStable, LogStart};
use truemirror_kafka::offsets::describe_producers;
use truemirror_kafka::offsets::log_ends::{EndsError, LogEnds};
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::ReadError;
use truemirror_sync::groups::read_all;
use truemirror_sync::jobs::context::MirrorContext;

use crate::listing::Lister;
use crate::unmatched::Overlap;

/// The time limit of each response. The caller waits for the forecast.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The time limit for counting the records of all partitions.
const COUNTING: Duration = Duration::from_secs(10);

/// Longer tails are not read: their records are counted by their offsets.
const COUNTED_OFFSETS: i64 = 100_000;

/// Partitions that are read at the same time. Each holds a response of at most 1 MiB.
const READ_AT_ONCE: usize = 8;

/// Makes forecasts for one mirror. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Forecaster {
    lister: Lister,
    /// The groups that are copied; `None` if groups are not copied.
    groups: Option<NameFilter>,
    long_poll: Duration,
}

/// The partitions of a forecast, with their recorded states.
type Partitions = BTreeMap<TopicPartition, PartitionState>;

/// The offsets behind the copy of one partition.
struct Behind {
    partition: TopicPartition,
    topic_id: TopicId,
    state: PartitionState,
    /// The start and the end of the copy; `None` if the destination does not have the partition.
    copy: Option<RangeInclusive<i64>>,
    source_start_offset: i64,
    /// From the end of the copy to the source's high watermark.
    range: Range<i64>,
    last_stable_offset: i64,
}

impl Forecaster {
    /// `groups` selects the consumer groups whose offsets are copied. `long_poll` is
    /// `mirror.fetch.max_wait`.
    pub fn new(context: MirrorContext, groups: Option<NameFilter>, long_poll: Duration) -> Self {
        let lister = Lister {
            selector: TopicSelector::new(&context.mirror, &NameFilter::default()),
            context,
            on_divergence: OnDivergence::Fail,
        };
        Self::listing(lister, groups, long_poll)
    }

    /// Like [`Forecaster::new`], and also counts the new topics and partitions that `lister` finds.
    #[doc(hidden)]
    pub fn listing(lister: Lister, groups: Option<NameFilter>, long_poll: Duration) -> Self {
        Self {
            lister,
            groups,
            long_poll,
        }
    }

    /// The estimated time of a stop of all topics. Sends no request.
    pub fn stop_time(&self) -> StopTime {
        StopTime::of(self.partitions(BTreeMap::new()).len(), self.long_poll)
    }

    /// Reads both clusters. Takes less than 30 s, also if a cluster is silent.
    #[truemirror_host::boxed]
    pub async fn forecast(&self) -> Forecast {
        let context = &self.lister.context;
        let mut forecast = Forecast {
            at_ms: (context.wall_clock_ms)(),
            long_poll: self.long_poll,
            partitions: BTreeMap::new(),
            groups: Ok(Vec::new()),
        };
        match self.list().await {
            Ok((source, destination)) => {
                self.lister.selector.catch_up(&context.source).await;
                let partitions = self.partitions(self.lister.selected(&source));
                let names = partitions.keys().cloned();
                let (copies, _) = logs(&context.destination, names, TIMEOUT).await;
                let losses = self.losses(&partitions, &copies, &destination);
                (forecast.partitions, forecast.groups) =
                    tokio::join!(losses, self.repeats(&copies));
            }
            Err(reason) => forecast.groups = Err(reason),
        }
        forecast
    }

    /// All topics of the source and of the destination. The last refresh may lack the newest topics
    /// and partitions.
    async fn list(&self) -> Result<(Arc<Metadata>, Arc<Metadata>), String> {
        let context = &self.lister.context;
        if !context.states.model().is_loaded() {
            return Err("the state topic is not loaded yet".to_owned());
        }
        let listed = tokio::join!(
            timeout(TIMEOUT, context.source.refresh(Topics::All)),
            timeout(TIMEOUT, context.destination.refresh(Topics::All)),
        );
        match listed {
            (Ok(Ok(source)), Ok(Ok(destination))) => Ok((source, destination)),
            (Ok(Err(error)), _) | (_, Ok(Err(error))) => Err(chain(&error).to_string()),
            (Err(_), _) => Err("the source does not answer".to_owned()),
            (_, Err(_)) => Err("the destination does not answer".to_owned()),
        }
    }

    /// The recorded and the `listed` partitions, without those whose stop is complete.
    fn partitions(&self, listed: BTreeMap<Arc<str>, i32>) -> Partitions {
        let context = &self.lister.context;
        let model = context.states.model();
        let topics = model.topics(&context.mirror);
        let mut all = Partitions::new();
        for (topic, count) in listed {
            let known = topics.get(&topic);
            let goes_on = known.is_none_or(|known| {
                known.desired_of(PartitionState::Unknown) != DesiredState::Stopped
            });
            for partition in (0..count).filter(|_| goes_on) {
                let topic = Arc::clone(&topic);
                all.insert(TopicPartition { topic, partition }, PartitionState::Unknown);
            }
        }
        for (key, value) in model.partitions_of(&context.mirror) {
            // A stopped partition is listed if its topic was started again.
            if value.state != PartitionState::Stopped || all.contains_key(&key.partition) {
                all.insert(key.partition, value.state);
            }
        }
        all
    }

    /// The losses of all partitions whose logs both clusters know.
    async fn losses(
        &self,
        partitions: &Partitions,
        copies: &Logs,
        destination: &Metadata,
    ) -> BTreeMap<TopicPartition, Loss> {
        let until = Instant::now() + COUNTING;
        let behind = self.behind(partitions, copies, destination).await;
        let counted = stream::iter(behind).map(async |one| (self.loss(&one, until).await, one));
        let mut counted: Vec<_> = counted.buffer_unordered(READ_AT_ONCE).collect().await;
        counted.sort_by_key(|(_, one)| one.state == PartitionState::Mirroring);
        let compared = stream::iter(counted).map(async |(mut loss, one)| {
            let unmatched = self.unmatched(&one, destination, until);
            loss.records = [loss.records, unmatched.await].into_iter().sum();
            (one.partition, loss)
        });
        compared.buffer_unordered(READ_AT_ONCE).collect().await
    }

    /// Requests the ends of the logs from the source's leaders.
    async fn behind(
        &self,
        partitions: &Partitions,
        copies: &Logs,
        destination: &Metadata,
    ) -> Vec<Behind> {
        let source = &self.lister.context.source;
        let leaders = source.leaders();
        let is_missing = |name: &TopicPartition| {
            destination.topics.get(&name.topic).is_none_or(|topic| {
                topic.error.is_none() && !topic.partitions.contains_key(&name.partition)
            })
        };
        let mut names: Vec<_> = partitions.keys().cloned().collect();
        names.retain(|name| copies.contains_key(name) || is_missing(name));
        // The high watermark first: the last stable offset is not lower than it was then.
        let ends = LogEnds::new(
            source,
            Lane::Control,
            TIMEOUT,
            [HighWatermark, LogStart, LastStable],
        );
        let mut behind = Vec::new();
        for (partition, found) in ends.of_all(&names).await {
            let log = |error: &EndsError| debug!(%partition, error = %chain(error), "no forecast");
            let Ok([end, start, stable]) = found.inspect_err(log) else {
                continue;
            };
            let copy = copies.get(&partition).cloned();
            // A copy is ahead of the last stable offset if the source has lost its tail.
            let copied = copy.as_ref().map_or(0, |copy| *copy.end());
            let from = copied.min(stable).max(start);
            behind.push(Behind {
                topic_id: leaders.topic_id(&partition.topic),
                state: partitions.get(&partition).copied().unwrap_or_default(),
                copy,
                source_start_offset: start,
                range: from..end.max(from),
                last_stable_offset: stable,
                partition,
            });
        }
        behind
    }

    /// The records of the source below the end of the copy that the copy does not have.
    async fn unmatched(&self, behind: &Behind, destination: &Metadata, until: Instant) -> Count {
        let Some(copy) = &behind.copy else {
            return Count::exactly(0);
        };
        let context = &self.lister.context;
        let log = |cluster, id| Log::new(cluster, &behind.partition, id).within(TIMEOUT);
        let copy_id = destination.topic_id(&behind.partition.topic);
        let overlap = Overlap {
            source: log(&context.source, behind.topic_id),
            destination: log(&context.destination, copy_id),
            source_start: behind.source_start_offset,
            destination_start: *copy.start(),
            end_offset: behind.range.start,
        };
        // MIRRORING proves nothing: the owner may be dead, or may not have noticed a changed source
        // yet.
        if Instant::now() >= until {
            return overlap.unknown();
        }
        let is_failed = behind.state == PartitionState::Failed;
        match timeout_at(until, overlap.unmatched(is_failed)).await {
            Ok(Ok(count)) => count,
            Ok(Err(error)) => {
                debug!(partition = %behind.partition, error = %chain(&error), "copy not compared with the source");
                overlap.unknown()
            }
            Err(_) => overlap.unknown(),
        }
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
        let source = &self.lister.context.source;
        let log = Log::new(source, &behind.partition, behind.topic_id).within(TIMEOUT);
        let mut reader = log.read(behind.range.clone(), false);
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

    /// Requests the open transactions from the leader, without their records.
    async fn open(&self, behind: &Behind) -> Option<Vec<Open>> {
        let source = &self.lister.context.source;
        let (leader, _) = source.leader(&behind.partition)?;
        let connection = source.broker(leader, Lane::Control).await.ok()?;
        let parts = [behind.partition.clone()];
        let response = describe_producers(&connection, &parts, TIMEOUT).await;
        let (_, producers) = response.ok()?.pop()?;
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
        let MirrorContext {
            source,
            destination,
            ..
        } = &self.lister.context;
        let mut found = BrokerGroups::default();
        for (broker, response) in read_all(source, |group| filter.matches(group), TIMEOUT).await {
            let response = response
                .map_err(|error| format!("groups of source broker {broker}: {}", chain(&error)))?;
            found.offsets.extend(response.offsets);
            found.shares.extend(response.shares);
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
    let places = coordinators(destination, groups, TIMEOUT).await;
    let places = places.map_err(|error| format!("coordinators of groups: {}", chain(&error)))?;
    let mut by_broker: BTreeMap<BrokerId, Vec<Arc<str>>> = BTreeMap::new();
    for (group, place) in places {
        let broker = place.map_err(|code| format!("coordinator of group {group}: {code}"))?;
        by_broker.entry(broker).or_default().push(group);
    }
    let is_share = |group: &Arc<str>| shares.contains(group);
    let requested = by_broker
        .iter()
        .map(|(broker, groups)| read_offsets_at(destination, *broker, groups, is_share, TIMEOUT));
    let mut found = BTreeMap::new();
    for (broker, response) in by_broker.keys().zip(join_all(requested).await) {
        let response = response
            .map_err(|error| format!("groups of destination broker {broker}: {}", chain(&error)))?;
        found.extend(response);
    }
    Ok(found)
}
