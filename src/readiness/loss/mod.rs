//! Measures how many records a failover would lose, as lower and upper bounds for the partitions
//! that the caller chooses. It is used for the readiness report and for a failover's dry run.
//!
//! Records that exist only on the source are of two kinds: those after the end of the destination's
//! copy (`tail`), and those before that end but after the last offset at which both logs are known
//! to agree (`unmatched`).
//!
//! ```text
//! both logs --> this module (records) --+
//!                                       +--> domain::failover::loss::Loss
//! owners --> observations (time) -------+      --> status, page, metrics, dry run, limits
//! ```
//!
//! An unproven bound is unknown, and never satisfies a limit. After a failover,
//! `failover::results` records each partition's loss, from the owners' reports
//! (`mirror/partition/missing_records.rs`) and a read of the source.

mod tail;
mod unmatched;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::{Instant, timeout_at};
use tracing::debug;
use truemirror_coordinator::{Earlier, ReadModel};
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::agreement::{AgreementLimits, copied_epoch, is_in_turn};
use truemirror_domain::failover::forecast::{Count, UncommittedTransaction, Uncopied};
use truemirror_domain::failover::observation::Observations;
use truemirror_domain::records::align::CommonRecords;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::turn::History;
use truemirror_domain::state_topic::values::{MirrorPartition, PartitionValue};
use truemirror_domain::types::{ProducerId, TopicId, TopicPartition};
use truemirror_inventory::logs::{Copies, Originals, SourceOffsets, lacks_partition};
use truemirror_kafka::cluster::{Cluster, Lane, Metadata, PartitionMetadata};
use truemirror_kafka::offsets::OffsetKind::LogEnd;
use truemirror_kafka::offsets::describe_producers;
use truemirror_kafka::offsets::epoch_ends::{EpochQuery, epoch_ends};
use truemirror_kafka::offsets::log_ends::LogEnds;
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::prefetch::{PREFETCHED_AT_ONCE, prefetch};

pub use self::tail::{CountedTail, TailRead};
use self::unmatched::{Overlap, first_window};

/// Partitions that are read at the same time. Each holds a response of at most 1 MiB.
pub const READ_AT_ONCE: usize = 8;

/// If a partition was caught up this recently, the process that mirrors it has checked the copy
/// against the source's current leader. An estimate then trusts the copy even if the logs cannot be
/// compared.
const FRESH_OBSERVATION: Duration = Duration::from_secs(5);

/// How much a measurement reads. Both levels give valid bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effort {
    /// Estimates the loss from offsets. It reads a few records only where leader epochs cannot
    /// prove that the source still has all records of the copy.
    Estimate,
    /// Reads the missing records, and compares the last record of each partition.
    Count,
}

/// Measures the partitions of one mirror.
#[derive(Debug)]
pub struct LossMeter<'m> {
    pub mirror: &'m Arc<str>,
    /// The state topic on the destination.
    pub states: &'m ReadModel,
    /// The state topic on the source, if the mirror is part of a pair.
    pub pair_states: Option<&'m ReadModel>,
    pub clusters: BySide<&'m Cluster>,
    pub destination_listing: &'m Metadata,
    /// A process of the mirror is running, and would notice records from other writers in a copy.
    pub has_process: bool,
    /// What the processes that mirror the partitions report about them.
    pub observations: &'m Observations,
    pub effort: Effort,
    pub response_timeout: Duration,
    /// The time limit for reading the records of all partitions.
    pub reading_timeout: Duration,
}

/// Both logs of one partition.
struct LogPair {
    partition: TopicPartition,
    ids: BySide<TopicId>,
    logs: BySide<Log>,
    state: PartitionValue,
    /// The start and the end of the copy; `None` if the destination does not have the partition.
    copy: Option<RangeInclusive<i64>>,
    source: SourceOffsets,
    /// From the end of the copy to the source's high watermark.
    tail: Range<i64>,
}

impl LogPair {
    /// Both logs, and the offset at which the comparison of their last records begins.
    fn last_records(&mut self) -> Option<(BySide<&mut Log>, i64)> {
        let common_start = self.source.log_start.max(*self.copy.as_ref()?.start());
        let window = first_window(common_start..self.tail.start);
        let logs = BySide {
            source: &mut self.logs.source,
            destination: &mut self.logs.destination,
        };
        (!window.is_empty()).then_some((logs, window.start))
    }

    /// True if the copy ends before the offset that its mirror has recorded. It may then have lost
    /// the commit marker of an earlier transaction, and those records with it. Neither the source's
    /// leader epochs nor an equal last record would show that.
    fn has_lost_tail(&self, own_turn: Option<History>) -> bool {
        let both = self.copy.as_ref().zip(own_turn);
        both.is_some_and(|(copy, turn)| *copy.end() < turn.copied_end)
    }
}

impl LossMeter<'_> {
    /// Returns the potential loss of each partition. A partition whose end offset is unknown on
    /// either cluster is left out.
    #[truemirror_host::boxed]
    pub async fn measure(
        &self,
        copies: &Copies,
        originals: &Originals,
    ) -> BTreeMap<TopicPartition, Uncopied> {
        let pairs = self.log_pairs(copies, originals);
        let confirmed = self.confirm_by_epochs(&pairs).await;
        let held_back = self.held_back_offsets(&pairs).await;
        let deadline = Instant::now() + self.reading_timeout;

        let counts = stream::iter(pairs)
            .map(async |pair| (self.count_after_copy(&pair, deadline).await, pair));
        let mut counted: Vec<_> = counts.buffer_unordered(READ_AT_ONCE).collect().await;

        // There may not be time for all comparisons. MIRRORING partitions are the least likely to
        // differ, so they come last.
        counted.sort_by_key(|(_, pair)| pair.state.state == PartitionState::Mirroring);
        let prefetched = stream::iter(counted)
            .chunks(PREFETCHED_AT_ONCE)
            .then(|chunk| self.with_last_records(chunk, deadline))
            .flat_map(stream::iter)
            .boxed();
        let comparisons = prefetched.map(async |(mut uncopied, pair)| {
            let is_confirmed = confirmed.contains(&pair.partition);
            let unmatched = self.count_unmatched(&pair, is_confirmed, deadline).await;
            uncopied.records = [
                uncopied.records,
                pair.source.unreplicated(),
                self.with_unconfirmed(&pair, unmatched),
            ]
            .into_iter()
            .sum();
            if let Some(offsets) = held_back.get(&pair.partition) {
                uncopied.records.least = uncopied.records.least.saturating_sub(*offsets).max(0);
            }
            (pair.partition, uncopied)
        });
        comparisons.buffer_unordered(READ_AT_ONCE).collect().await
    }

    /// Prefetches the records at the end of each copy, if all of them will be compared.
    async fn with_last_records(
        &self,
        mut counted: Vec<(Uncopied, LogPair)>,
        deadline: Instant,
    ) -> Vec<(Uncopied, LogPair)> {
        if self.effort == Effort::Count && Instant::now() < deadline {
            let mut starts = Vec::new();
            for (_, pair) in &mut counted {
                starts.extend(pair.last_records());
            }
            timeout_at(deadline, prefetch(starts)).await.ok();
        }
        counted
    }

    fn key(&self, partition: &TopicPartition) -> MirrorPartition {
        MirrorPartition::new(self.mirror, &partition.topic, partition.partition)
    }

    fn log_pairs(&self, copies: &Copies, originals: &Originals) -> Vec<LogPair> {
        let source_leaders = self.clusters.source.leaders();

        let mut pairs = Vec::new();
        for (partition, source) in originals {
            let copy = copies.get(partition).cloned();
            if copy.is_none() && !lacks_partition(self.destination_listing, partition) {
                continue;
            }

            let copy_end = copy.as_ref().map_or(0, |copy| *copy.end());
            let ids = BySide {
                source: source_leaders.topic_id(&partition.topic),
                destination: self.destination_listing.topic_id(&partition.topic),
            };
            pairs.push(LogPair {
                partition: partition.clone(),
                ids,
                logs: BySide::from_fn(|side| {
                    Log::new(self.clusters[side], partition, ids[side])
                        .within(self.response_timeout)
                }),
                state: self
                    .states
                    .partition(&self.key(partition))
                    .unwrap_or_default(),
                copy,
                source: *source,
                tail: source.range_after(copy_end),
            });
        }
        pairs
    }

    /// Returns the partitions for which the source still has all records of the copy. That is so if
    /// the leader epoch of the last mirrored record ends, on the source, at or after the end of the
    /// copy. This takes one request per broker, and none if there was no leader election.
    async fn confirm_by_epochs(&self, pairs: &[LogPair]) -> BTreeSet<TopicPartition> {
        let mut confirmed = BTreeSet::new();
        if !self.has_process {
            return confirmed;
        }

        let mut queries = Vec::new();
        let mut copy_ends = Vec::new();
        for pair in pairs {
            let own_turn = self.states.history(&self.key(&pair.partition));
            if let Some(epoch) = copied_epoch(&pair.state, own_turn, pair.ids)
                && let Some((leader, current_leader_epoch)) =
                    self.clusters.source.leader(&pair.partition)
                && let Some(copy) = &pair.copy
                && *copy.end() <= pair.source.high_watermark
                && !pair.has_lost_tail(own_turn)
            {
                // A leader never removes the records of its own epoch.
                if epoch == current_leader_epoch {
                    confirmed.insert(pair.partition.clone());
                    continue;
                }
                copy_ends.push(*copy.end());
                queries.push(EpochQuery {
                    partition: pair.partition.clone(),
                    leader,
                    current_leader_epoch,
                    epoch,
                });
            }
        }

        let ends = epoch_ends(self.clusters.source, &queries, self.response_timeout).await;
        for (query, copy_end) in queries.into_iter().zip(copy_ends) {
            let epoch_end = ends.get(&query.partition);
            if epoch_end.is_some_and(|(epoch, end)| *epoch == query.epoch && *end >= copy_end) {
                confirmed.insert(query.partition);
            }
        }
        confirmed
    }

    /// Returns how many offsets a copy may have above its high watermark, for the partitions in
    /// which an out-of-sync replica can hold that back. A failover keeps these records, so they are
    /// not certain to be lost. A healthy destination gets no request.
    async fn held_back_offsets(&self, pairs: &[LogPair]) -> BTreeMap<TopicPartition, i64> {
        let lacks_replica = |name: &TopicPartition| {
            let topic = self.destination_listing.topics.get(&name.topic);
            let listed = topic.and_then(|topic| topic.partitions.get(&name.partition));
            listed.is_some_and(PartitionMetadata::is_under_replicated)
        };
        let copy_ends: BTreeMap<_, _> = pairs
            .iter()
            .filter(|pair| self.effort == Effort::Count && lacks_replica(&pair.partition))
            .filter_map(|pair| Some((pair.partition.clone(), *pair.copy.as_ref()?.end())))
            .collect();
        if copy_ends.is_empty() {
            return copy_ends;
        }

        let names: Vec<_> = copy_ends.keys().cloned().collect();
        let destination = self.clusters.destination;
        let reading = LogEnds::new(destination, Lane::Control, self.response_timeout, [LogEnd]);
        let log_ends = reading.of_all(&names).await;

        let held_back = copy_ends.into_iter().map(|(name, copy_end)| {
            let offsets = match log_ends.get(&name) {
                Some(Ok([log_end])) => log_end.saturating_sub(copy_end).max(0),
                Some(Err(_)) | None => i64::MAX,
            };
            (name, offsets)
        });
        held_back.collect()
    }

    async fn count_after_copy(&self, pair: &LogPair, deadline: Instant) -> Uncopied {
        if self.effort == Effort::Estimate {
            return Uncopied {
                records: Count::up_to(pair.tail.end.saturating_sub(pair.tail.start)),
                ..Uncopied::default()
            };
        }

        let read = TailRead {
            log: pair.logs.source.clone(),
            range: pair.tail.clone(),
            ends_at: |_| false,
        };
        let mut uncopied = Box::pin(read.count(deadline)).await.uncopied;
        if uncopied.open.is_none() {
            uncopied.open = Box::pin(self.open_transactions(&pair.partition)).await;
        }
        uncopied
    }

    /// Raises the upper bound to cover the last offsets of the copy, if a leader election may have
    /// put a pipelined append at the wrong offset there. These offsets and the `unmatched` ones
    /// both extend back from the end of the copy, so the larger count applies, not the sum.
    fn with_unconfirmed(&self, pair: &LogPair, unmatched: Count) -> Count {
        let seen = self.observations.get(&pair.partition);
        let Some(offsets) = seen.and_then(|seen| seen.unconfirmed) else {
            return unmatched;
        };

        let unconfirmed = pair.tail.start.saturating_sub(offsets.first_offset);
        Count {
            most: unmatched.most.map(|most| most.max(unconfirmed)),
            ..unmatched
        }
    }

    /// Counts the source's records that lie below the end of the copy, but that the copy does not
    /// have.
    async fn count_unmatched(
        &self,
        pair: &LogPair,
        is_confirmed: bool,
        deadline: Instant,
    ) -> Count {
        let Some(copy) = &pair.copy else {
            return Count::exactly(0);
        };
        let has_no_overlap = pair.tail.start <= pair.source.log_start;
        if has_no_overlap || (is_confirmed && self.effort == Effort::Estimate) {
            return Count::exactly(0);
        }

        let overlap = Overlap {
            logs: pair.logs.clone(),
            starts: BySide {
                source: pair.source.log_start,
                destination: *copy.start(),
            },
            end_offset: pair.tail.start,
            is_confirmed,
        };
        if let Some(count) = Box::pin(self.compare(pair, &overlap, deadline)).await {
            return count;
        }

        let age = self
            .observations
            .get(&pair.partition)
            .and_then(|seen| seen.age);
        let is_watched = self.effort == Effort::Estimate
            && pair.state.state == PartitionState::Mirroring
            && age.is_some_and(|age| age <= FRESH_OBSERVATION);
        if is_confirmed || is_watched {
            Count::exactly(0)
        } else if self.effort == Effort::Estimate {
            // The size of the log would be a bound too, but it reads as if those records were at
            // risk. After a switch, the time often does not suffice to compare all partitions.
            Count::UNKNOWN
        } else {
            overlap.offsets_after(0)
        }
    }

    /// Counts the unmatched records by reading both logs; `None` if they cannot be read before the
    /// `deadline`.
    async fn compare(&self, pair: &LogPair, overlap: &Overlap, deadline: Instant) -> Option<Count> {
        if Instant::now() >= deadline {
            return None;
        }

        let state = pair.state.state;
        let own_turn = self.states.history(&self.key(&pair.partition));
        let is_in_turn =
            is_in_turn(&pair.state, own_turn, pair.ids) && !pair.has_lost_tail(own_turn);
        let comparing = async {
            match self.effort {
                Effort::Count if is_in_turn => overlap.count_unless_equal_at_end(state).await,
                Effort::Count => overlap.count_unmatched(state).await,
                Effort::Estimate if !is_in_turn && state != PartitionState::Failed => {
                    overlap
                        .estimate_between_turns(state, self.recorded_end(pair))
                        .await
                }
                Effort::Estimate => {
                    let limits = AgreementLimits {
                        overlap_end: overlap.end_offset,
                        recorded_end: self.recorded_end(pair),
                        is_in_turn,
                    };
                    let candidates = limits.candidates(&pair.state);
                    overlap.estimate_unmatched(state, candidates).await
                }
            }
        };
        let counted = timeout_at(deadline, comparing).await.ok()?;

        let partition = &pair.partition;
        counted
            .inspect_err(|error| {
                debug!(%partition, error = %chain(error), "cannot compare the destination with the \
                                                           source");
            })
            .ok()
    }

    /// Returns the offset up to which the partition was mirrored in the latest turn, in either
    /// direction, according to the state topics.
    fn recorded_end(&self, pair: &LogPair) -> i64 {
        let destination_id = self.clusters.destination.cluster_id();
        let earlier = Earlier {
            mirror: self.mirror,
            here: self.states,
            there: self.pair_states.zip(destination_id.as_ref()),
        };
        earlier
            .renewed(&pair.partition, pair.ids, CommonRecords::default())
            .shared_end
    }

    /// Requests the open transactions from the source's leader, without their records.
    async fn open_transactions(
        &self,
        partition: &TopicPartition,
    ) -> Option<Vec<UncommittedTransaction>> {
        let source = self.clusters.source;
        let (leader, _) = source.leader(partition)?;
        let connection = source.broker(leader, Lane::Control).await.ok()?;
        let response =
            describe_producers(&connection, from_ref(partition), self.response_timeout).await;
        let (_, producers) = response.ok()?.pop()?;

        let transactions = producers
            .ok()?
            .into_iter()
            .filter(|producer| producer.current_txn_start_offset >= 0)
            .map(|producer| UncommittedTransaction {
                producer_id: ProducerId(producer.producer_id.0),
                start_offset: producer.current_txn_start_offset,
                records: None,
            });
        Some(transactions.collect())
    }
}
