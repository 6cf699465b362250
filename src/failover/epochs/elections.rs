//! Raises the leader epochs of destination partitions by forcing leader elections.
//! Each step reorders a partition's replicas and triggers a preferred leader
//! election. Many partitions are handled in one batch, and the original leaders and replica orders
//! are restored at the end. This file does not write to the state topic; `raise` does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use truemirror_coordinator::Unavailable;
use truemirror_domain::failover::epochs::Election;
use truemirror_domain::state_topic::values::Origin;
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::Topics;
use truemirror_kafka::offsets::epoch_ends::{EpochQuery, epoch_ends};
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_takeover::{Election as ElectionType, TakeoverError};

use super::survey::{PartitionEpochs, connect_to_controller, leadership, replica_calls};
use super::wanted::Wanted;

/// The maximum number of entries in a request. A KRaft controller rejects a request that produces
/// more than 10,000 metadata records.
const ENTRIES_PER_REQUEST: usize = 5_000;

/// The timeout for one batch of elections, and for the requests that restore the replica order.
const BATCH_TIMEOUT: Duration = Duration::from_secs(8);

/// The brokers should show the result of an election within this time.
const ELECTION_VISIBLE_WITHIN: Duration = Duration::from_secs(3);

/// The pause between two metadata requests while waiting for an election.
const POLL_PAUSE: Duration = Duration::from_millis(25);

/// The pause after a batch of elections that failed.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// A partition that takes part in elections.
#[derive(Debug)]
pub(super) struct Participant {
    /// Its leader and replica order before the first election. They are also stored in the state
    /// topic, so that another process can restore them.
    pub(super) origin: Origin,
    pub(super) epochs: PartitionEpochs,
}

pub(super) type Participants = BTreeMap<TopicPartition, Participant>;

/// When the elections of a partition end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    /// The partition has the required epoch, and its original leader again.
    NeededEpoch,
    /// The partition has its original leader again, with any epoch.
    OriginalLeader,
}

/// A set of partitions whose elections run in shared batches.
#[derive(Debug)]
pub(super) struct Elections<'c> {
    pub(super) context: &'c MirrorContext,
    pub(super) wanted: Wanted<'c>,
    pub(super) participants: Participants,
    /// The error of the last batch that failed.
    pub(super) last_error: Option<String>,
}

/// The next election of each partition that needs one.
type ElectionBatch = Vec<(TopicPartition, Election)>;

impl Elections<'_> {
    /// Runs elections until each partition has reached the goal. None begins after the deadline.
    pub(super) async fn run(&mut self, goal: Goal, deadline: Instant) -> Result<(), Unavailable> {
        while Instant::now() < deadline {
            let batch = self.next_batch(goal).await?;
            if batch.is_empty() {
                break;
            }

            let outcome = timeout(BATCH_TIMEOUT, self.run_batch(batch)).await;
            match outcome.unwrap_or_else(|_| Err(not_responding())) {
                Ok(()) => {}
                Err(error @ (TakeoverError::Retriable(_) | TakeoverError::Busy(_))) => {
                    self.last_error = Some(error.to_string());
                    sleep(RETRY_PAUSE).await;
                    // The election may have taken place.
                    timeout(ELECTION_VISIBLE_WITHIN, self.refresh_leaders())
                        .await
                        .ok();
                }
                Err(TakeoverError::Refused(error)) => {
                    self.last_error = Some(error);
                    break;
                }
            }
        }
        Ok(())
    }

    async fn next_batch(&self, goal: Goal) -> Result<ElectionBatch, Unavailable> {
        // Reread the topics' stored state for each batch, because the `start` command resumes
        // mirroring of a topic, and so cancels the raising of its epochs.
        let MirrorContext { states, mirror, .. } = self.context;
        let (_, records) = states.records_here(mirror).await?;

        let mut batch = ElectionBatch::new();
        for (partition, Participant { origin, epochs }) in &self.participants {
            if epochs.barrier.is_some() {
                continue;
            }
            let record = records.get(&partition.topic);
            let is_wanted = record.is_some_and(|record| self.wanted.has(&partition.topic, record));
            let needed = (goal == Goal::NeededEpoch && is_wanted).then_some(epochs.needed);
            if let Some(election) = epochs.copy.next(origin, needed) {
                batch.push((partition.clone(), election));
            }
        }
        Ok(batch)
    }

    /// Moves each partition's next leader to the front of its replica order, and triggers an
    /// election. If the destination rejects the new order, the partition gets no further elections.
    async fn run_batch(&mut self, mut batch: ElectionBatch) -> Result<(), TakeoverError> {
        let orders: Vec<_> = batch
            .iter()
            .map(|(partition, election)| (partition.clone(), Some(election.order.clone())))
            .collect();
        let refusals = self.set_orders(&orders).await?;
        batch.retain(|(partition, _)| !refusals.contains_key(partition));
        for (partition, refusal) in refusals {
            if let Some(participant) = self.participants.get_mut(&partition) {
                participant.epochs.barrier = Some(refusal);
            }
        }

        let connection = connect_to_controller(self.context).await;
        let calls = replica_calls(self.context, connection.map_err(TakeoverError::Retriable)?);
        for request in election_requests(&batch) {
            calls.elect(ElectionType::Preferred, &request).await?;
        }

        self.wait_until_shown(batch).await;
        Ok(())
    }

    async fn wait_until_shown(&mut self, mut pending: ElectionBatch) {
        let deadline = Instant::now() + ELECTION_VISIBLE_WITHIN;
        while !pending.is_empty() && Instant::now() < deadline {
            sleep(POLL_PAUSE).await;
            self.refresh_leaders().await;
            pending.retain(|(partition, election)| {
                let elected = election.order.first().copied();
                let participant = self.participants.get(partition);
                participant.is_some_and(|participant| participant.epochs.copy.leader != elected)
            });
        }
    }

    /// Applies these replica orders. Returns the partitions that were rejected, with the reasons.
    async fn set_orders(
        &self,
        orders: &[(TopicPartition, Option<Vec<BrokerId>>)],
    ) -> Result<BTreeMap<TopicPartition, String>, TakeoverError> {
        let connection = connect_to_controller(self.context).await;
        let calls = replica_calls(self.context, connection.map_err(TakeoverError::Retriable)?);

        let mut refusals = BTreeMap::new();
        for chunk in orders.chunks(ENTRIES_PER_REQUEST) {
            for (partition, refusal) in calls.assign(chunk.to_vec()).await? {
                let message = format!("the destination rejected the replica order: {refusal}");
                refusals.insert(partition, message);
            }
        }
        Ok(refusals)
    }

    /// Refreshes the metadata. Ignores an older epoch from a broker whose metadata is stale.
    async fn refresh_leaders(&mut self) {
        let partitions = self.participants.keys();
        let mut topics: Vec<_> = partitions
            .map(|partition| Arc::clone(&partition.topic))
            .collect();
        topics.dedup();
        let refreshed = self
            .context
            .destination
            .refresh(Topics::Named(topics))
            .await;
        let Ok(metadata) = refreshed else {
            return;
        };

        for (partition, Participant { epochs, .. }) in &mut self.participants {
            let topic = metadata.topics.get(&partition.topic);
            if let Some(shown) = topic.and_then(|topic| topic.partitions.get(&partition.partition))
                && shown.leader_epoch >= epochs.copy.epoch
            {
                epochs.copy = leadership(shown);
            }
        }
    }

    /// Restores the original replica order, regardless of what the metadata shows: reordering does
    /// not bump the epoch, so stale metadata cannot be detected. Returns the partitions that may
    /// still have a different order, each with the reason.
    pub(super) async fn restore_orders(
        &self,
    ) -> Result<BTreeMap<TopicPartition, String>, Unavailable> {
        let mut orders = Vec::new();
        for (partition, Participant { origin, epochs }) in &self.participants {
            // If someone has reassigned the partition to other brokers, their order is kept.
            if epochs.copy.has_brokers_of(origin) {
                orders.push((partition.clone(), Some(origin.replicas.clone())));
            }
        }

        // Only the truemirror process that coordinates the mirror may change replicas. This call
        // fails in any other process.
        let MirrorContext { states, mirror, .. } = self.context;
        states.records_here(mirror).await?;

        let outcome = timeout(BATCH_TIMEOUT, self.set_orders(&orders)).await;
        let outcome = outcome.unwrap_or_else(|_| Err(not_responding()));
        let is_unknown = matches!(outcome, Err(TakeoverError::Retriable(_)));
        let mut failures = outcome.unwrap_or_else(|error| {
            orders
                .into_iter()
                .map(|(partition, _)| (partition, error.to_string()))
                .collect()
        });

        // After a timeout or a retriable error, any partition may have the wrong order. After a
        // definite response, only a partition whose metadata showed a changed order needs another
        // attempt. The reason is that a destination which rejects the original order has usually
        // rejected the first reordering too, so there is nothing to restore.
        let shows_other_order = |participant: &Participant| {
            participant.epochs.copy.replicas != participant.origin.replicas
        };
        if !is_unknown {
            failures.retain(|partition, _| {
                self.participants
                    .get(partition)
                    .is_some_and(shows_other_order)
            });
        }
        Ok(failures)
    }

    /// Waits until each partition's leader knows its new epoch. Until then it could append a
    /// client's record under an earlier epoch.
    pub(super) async fn await_leaders(&self) {
        let mut pending = Vec::new();
        for (partition, participant) in &self.participants {
            let copy = &participant.epochs.copy;
            pending.extend(copy.leader.map(|leader| EpochQuery {
                partition: partition.clone(),
                leader,
                current_leader_epoch: copy.epoch,
                epoch: copy.epoch,
            }));
        }

        let deadline = Instant::now() + ELECTION_VISIBLE_WITHIN;
        loop {
            let time_left = deadline.saturating_duration_since(Instant::now());
            let begun = epoch_ends(&self.context.destination, &pending, time_left).await;
            pending.retain(|query| !begun.contains_key(&query.partition));
            if pending.is_empty() || Instant::now() + POLL_PAUSE >= deadline {
                return;
            }
            sleep(POLL_PAUSE).await;
        }
    }
}

/// Builds the ElectLeaders requests of a batch. A partition can be listed several times: a KRaft
/// controller checks all entries against the state before the request, so each entry raises the
/// epoch by one. All entries of a partition must go into the same request. A later request would
/// find the preferred leader already elected, and do nothing.
fn election_requests(batch: &ElectionBatch) -> Vec<Vec<TopicPartition>> {
    let mut requests: Vec<Vec<TopicPartition>> = Vec::new();
    for (partition, election) in batch {
        let entries = vec![partition.clone(); election.entries(batch.len())];
        match requests.last_mut() {
            Some(last) if last.len().saturating_add(entries.len()) <= ENTRIES_PER_REQUEST => {
                last.extend(entries);
            }
            _ => requests.push(entries),
        }
    }
    requests
}

fn not_responding() -> TakeoverError {
    TakeoverError::Retriable("the destination is not responding".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_elections_of_a_partition_share_one_request_within_the_size_limit() {
        let cases: [(&[i32], &[usize]); 4] = [
            (&[], &[]),
            (&[1, 3], &[4]),
            (&[1_000; 5], &[5_000]),
            (&[900; 6], &[4_500, 900]),
        ];
        for (steps, expected) in cases {
            let batch = (0..).zip(steps).map(|(index, steps)| {
                let election = Election {
                    order: Vec::new(),
                    steps: *steps,
                };
                (TopicPartition::of(&"orders".into(), index), election)
            });

            let requests = election_requests(&batch.collect());

            let sizes: Vec<_> = requests.iter().map(Vec::len).collect();
            assert_eq!(sizes, expected);
        }
    }
}
