//! Forecasts the losses of a failover if the source died now. Any process can do so for a whole
//! mirror. Must not change anything, nor decide which records count as lost:
//! `domain::failover::forecast` does.

mod groups;
mod scope;
mod unmatched;

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::debug;
use truemirror_config::NameFilter;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::forecast::{
    Batch, Count, Forecast, Loss, Repeat, StopTime, Tail, UncommittedTransaction,
};
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::cluster::{Lane, Metadata, Topics};
use truemirror_kafka::consumer_groups::offsets::{Logs, logs};
use truemirror_kafka::offsets::OffsetKind::{HighWatermark, LastStable, LogStart};
use truemirror_kafka::offsets::describe_producers;
use truemirror_kafka::offsets::log_ends::LogEnds;
use truemirror_kafka::records::isolation::IsolationLevel;
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::ReadError;

use self::scope::{Partitions, SourceOffsets, covered_partitions, lacks_partition};
use self::unmatched::Overlap;
use crate::listing::Lister;

/// The time limit of each response. The caller waits for the forecast.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time limit for counting the records of all partitions.
const COUNTING_TIMEOUT: Duration = Duration::from_secs(10);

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

/// The offsets of one partition that the source has behind the end of the copy.
struct UncopiedTail {
    partition: TopicPartition,
    source_topic_id: TopicId,
    state: PartitionState,
    /// The start and the end of the copy; `None` if the destination does not have the partition.
    copy: Option<RangeInclusive<i64>>,
    source: SourceOffsets,
    /// From the end of the copy to the source's high watermark.
    range: Range<i64>,
}

impl Forecaster {
    /// `groups` selects the consumer groups whose offsets are copied. `long_poll` is
    /// `mirror.fetch.max_wait`.
    pub fn new(lister: Lister, groups: Option<NameFilter>, long_poll: Duration) -> Self {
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

        let metadata = match self.list_topics().await {
            Ok(metadata) => metadata,
            Err(reason) => {
                forecast.groups = Err(reason);
                return forecast;
            }
        };
        self.lister.selector.catch_up(&context.source).await;
        let partitions = self.partitions(self.lister.selected_topics(&metadata.source));
        let (copies, _) = logs(
            &context.destination,
            partitions.keys().cloned(),
            RESPONSE_TIMEOUT,
        )
        .await;

        (forecast.partitions, forecast.groups) = tokio::join!(
            self.losses(&partitions, &copies, &metadata.destination),
            self.repeats(&copies)
        );
        forecast
    }

    /// Lists both clusters, because the last refresh may lack the newest topics and partitions.
    async fn list_topics(&self) -> Result<BySide<Arc<Metadata>>, String> {
        let context = &self.lister.context;
        if !context.states.model().is_loaded() {
            return Err("the state topic is not loaded yet".to_owned());
        }

        let responses = tokio::join!(
            timeout(RESPONSE_TIMEOUT, context.source.refresh(Topics::All)),
            timeout(RESPONSE_TIMEOUT, context.destination.refresh(Topics::All)),
        );
        match responses {
            (Ok(Ok(source)), Ok(Ok(destination))) => Ok(BySide {
                source,
                destination,
            }),
            (Ok(Err(error)), _) | (_, Ok(Err(error))) => Err(chain(&error).to_string()),
            (Err(_), _) => Err("the source does not answer".to_owned()),
            (_, Err(_)) => Err("the destination does not answer".to_owned()),
        }
    }

    /// `partition_counts` has the topics that the source has just listed.
    fn partitions(&self, partition_counts: BTreeMap<Arc<str>, i32>) -> Partitions {
        let context = &self.lister.context;
        let model = context.states.model();
        let topic_records = model.topics(&context.mirror);
        let states = model
            .partitions_of(&context.mirror)
            .into_iter()
            .map(|(key, value)| (key.partition, value.state));
        covered_partitions(partition_counts, &topic_records, states)
    }

    /// The losses of all partitions whose logs both clusters know.
    async fn losses(
        &self,
        partitions: &Partitions,
        copies: &Logs,
        destination: &Metadata,
    ) -> BTreeMap<TopicPartition, Loss> {
        let deadline = Instant::now() + COUNTING_TIMEOUT;
        let tails = self.read_tails(partitions, copies, destination).await;

        let counts = stream::iter(tails)
            .map(async |uncopied| (self.loss_behind_copy(&uncopied, deadline).await, uncopied));
        let mut counted: Vec<_> = counts.buffer_unordered(READ_AT_ONCE).collect().await;

        // The time may not suffice for all comparisons, so MIRRORING partitions come last. They
        // are compared too: the owner may be dead, or may not have noticed a changed source yet.
        counted.sort_by_key(|(_, uncopied)| uncopied.state == PartitionState::Mirroring);
        let comparisons = stream::iter(counted).map(async |(mut loss, uncopied)| {
            let unmatched = self.count_unmatched(&uncopied, destination, deadline).await;
            loss.records = [loss.records, unmatched].into_iter().sum();
            (uncopied.partition, loss)
        });
        comparisons.buffer_unordered(READ_AT_ONCE).collect().await
    }

    /// Requests the ends of the logs from the source's leaders. Leaves out a partition with an
    /// unknown end at either cluster.
    async fn read_tails(
        &self,
        partitions: &Partitions,
        copies: &Logs,
        destination: &Metadata,
    ) -> Vec<UncopiedTail> {
        let source = &self.lister.context.source;
        let leaders = source.leaders();
        let mut known: Vec<_> = partitions.keys().cloned().collect();
        known.retain(|partition| {
            copies.contains_key(partition) || lacks_partition(destination, partition)
        });

        // The high watermark comes first, so the last stable offset is not lower than it was then.
        let kinds = [HighWatermark, LogStart, LastStable];
        let log_ends = LogEnds::new(source, Lane::Control, RESPONSE_TIMEOUT, kinds);
        let responses = log_ends.of_all(&known).await;

        let mut tails = Vec::new();
        for (partition, response) in responses {
            let offsets = match response {
                Ok([high_watermark, log_start, last_stable]) => SourceOffsets {
                    log_start,
                    last_stable,
                    high_watermark,
                },
                Err(error) => {
                    debug!(%partition, error = %chain(&error), "no forecast");
                    continue;
                }
            };

            let copy = copies.get(&partition).cloned();
            let copy_end = copy.as_ref().map_or(0, |copy| *copy.end());
            tails.push(UncopiedTail {
                source_topic_id: leaders.topic_id(&partition.topic),
                state: partitions.get(&partition).copied().unwrap_or_default(),
                copy,
                source: offsets,
                range: offsets.behind(copy_end),
                partition,
            });
        }
        tails
    }

    /// The records of the source below the end of the copy that the copy does not have.
    async fn count_unmatched(
        &self,
        uncopied: &UncopiedTail,
        destination: &Metadata,
        deadline: Instant,
    ) -> Count {
        let Some(copy) = &uncopied.copy else {
            return Count::exactly(0);
        };

        let context = &self.lister.context;
        let log = |cluster, topic_id| {
            Log::new(cluster, &uncopied.partition, topic_id).within(RESPONSE_TIMEOUT)
        };
        let overlap = Overlap {
            logs: BySide {
                source: log(&context.source, uncopied.source_topic_id),
                destination: log(
                    &context.destination,
                    destination.topic_id(&uncopied.partition.topic),
                ),
            },
            starts: BySide {
                source: uncopied.source.log_start,
                destination: *copy.start(),
            },
            end_offset: uncopied.range.start,
        };
        if Instant::now() >= deadline {
            return overlap.upper_limit();
        }

        let counted = timeout_at(deadline, overlap.count_unmatched(uncopied.state)).await;
        match counted {
            Ok(Ok(count)) => count,
            Ok(Err(error)) => {
                debug!(
                    partition = %uncopied.partition,
                    error = %chain(&error),
                    "copy not compared with the source"
                );
                overlap.upper_limit()
            }
            Err(_) => overlap.upper_limit(),
        }
    }

    /// Counts the records behind the copy, or else gives their offsets as an upper limit.
    async fn loss_behind_copy(&self, uncopied: &UncopiedTail, deadline: Instant) -> Loss {
        let offsets = uncopied.range.end.saturating_sub(uncopied.range.start);
        if offsets <= COUNTED_OFFSETS {
            let counted = timeout_at(deadline, self.read_loss(uncopied)).await;
            match counted {
                Ok(Ok(loss)) => return loss,
                Ok(Err(error)) => debug!(
                    partition = %uncopied.partition,
                    error = %chain(&error),
                    "records behind the copy not counted"
                ),
                Err(_) => {}
            }
        }

        Loss {
            records: Count::up_to(offsets),
            waiting_since_ms: None,
            open: self.open_transactions(&uncopied.partition).await,
        }
    }

    async fn read_loss(&self, uncopied: &UncopiedTail) -> Result<Loss, ReadError> {
        let source = &self.lister.context.source;
        let log = Log::new(source, &uncopied.partition, uncopied.source_topic_id)
            .within(RESPONSE_TIMEOUT);
        let mut reader = log.read(uncopied.range.clone(), IsolationLevel::ReadUncommitted);

        let mut tail = Tail::new(uncopied.source.last_stable);
        while let Some(batch) = reader.next().await? {
            let first_record = batch.records.first();
            tail.see(&Batch {
                producer_id: batch.producer_id,
                transactional: batch.transactional,
                aborts: batch.aborts,
                records: i64::try_from(batch.records.len()).unwrap_or(i64::MAX),
                first: first_record.map(|record| (record.offset, record.timestamp)),
            });
        }
        Ok(tail.end())
    }

    /// Requests the open transactions from the source's leader, without their records.
    async fn open_transactions(
        &self,
        partition: &TopicPartition,
    ) -> Option<Vec<UncommittedTransaction>> {
        let source = &self.lister.context.source;
        let (leader, _) = source.leader(partition)?;
        let connection = source.broker(leader, Lane::Control).await.ok()?;
        let response = describe_producers(
            &connection,
            std::slice::from_ref(partition),
            RESPONSE_TIMEOUT,
        )
        .await;
        let (_, producers) = response.ok()?.pop()?;

        let transactions = producers
            .ok()?
            .into_iter()
            .filter(|producer| producer.current_txn_start_offset >= 0)
            .map(|producer| UncommittedTransaction {
                producer_id: producer.producer_id,
                start_offset: producer.current_txn_start_offset,
                records: None,
            });
        Some(transactions.collect())
    }

    /// The groups that would read records again.
    async fn repeats(&self, copies: &Logs) -> Result<Vec<Repeat>, String> {
        let Some(filter) = &self.groups else {
            return Err("mirror.groups.sync is false: truemirror does not copy offsets".to_owned());
        };
        groups::read_repeats(&self.lister.context, filter, copies, RESPONSE_TIMEOUT).await
    }
}
