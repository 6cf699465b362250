//! Holds the elections of many partitions in rounds, and sets their replica order back. Must not
//! write the state topic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use truemirror_coordinator::Unavailable;
use truemirror_domain::failover::epochs::Election;
use truemirror_domain::state_topic::values::{Origin, Raise};
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::Topics;
use truemirror_kafka::offsets::epoch_ends::{EpochQuery, epoch_ends};
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_takeover::{Election as ElectionType, TakeoverError};

use super::survey::{Surveyed, controller, leadership, replicas};

/// Entries of one request. A KRaft controller refuses a request that makes more than 10,000
/// records.
const AT_ONCE: usize = 5_000;

/// The time limit of one round, and of the requests that set the order back.
const ROUND_LIMIT: Duration = Duration::from_secs(8);

/// The brokers should show the result of an election within this time.
const SHOWN_WITHIN: Duration = Duration::from_secs(3);

/// The pause between two looks at the brokers.
const POLL_PAUSE: Duration = Duration::from_millis(25);

/// The pause after a round that failed.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// A partition whose origin is in the state topic.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) origin: Origin,
    pub(super) surveyed: Surveyed,
}

/// The partitions that have elections together.
#[derive(Debug)]
pub(super) struct Elections<'c> {
    pub(super) context: &'c MirrorContext,
    pub(super) parts: BTreeMap<TopicPartition, Part>,
    /// The error of the last round that failed.
    pub(super) error: Option<String>,
}

type Round = Vec<(TopicPartition, Election)>;

impl Elections<'_> {
    fn topics(&self) -> Vec<Arc<str>> {
        let mut topics: Vec<_> = self
            .parts
            .keys()
            .map(|one| Arc::clone(&one.topic))
            .collect();
        topics.dedup();
        topics
    }

    /// Holds rounds until each partition has its first leader again, with the needed epoch if
    /// `raises`. No round begins after `until`.
    pub(super) async fn hold(&mut self, raises: bool, until: Instant) -> Result<(), Unavailable> {
        let MirrorContext { states, mirror, .. } = self.context;
        while Instant::now() < until {
            // A start ends the raise of its topic.
            let (_, records) = states.records_here(mirror).await?;
            let mut round = Round::new();
            for (partition, Part { origin, surveyed }) in &self.parts {
                let record = records.get(&partition.topic);
                let is_due = record.is_some_and(|one| one.leader_epochs.raise == Raise::Due);
                let needed = (raises && is_due).then_some(surveyed.needed);
                if let (Some(next), None) = (surveyed.now.next(origin, needed), &surveyed.barrier) {
                    round.push((partition.clone(), next));
                }
            }
            if round.is_empty() {
                break;
            }
            let held = timeout(ROUND_LIMIT, self.round(round)).await;
            match held.unwrap_or_else(|_| Err(silent())) {
                Ok(()) => {}
                Err(TakeoverError::Passing(error)) => {
                    self.error = Some(error);
                    sleep(RETRY_PAUSE).await;
                    // The election may have taken place.
                    timeout(SHOWN_WITHIN, self.look()).await.ok();
                }
                Err(TakeoverError::Refused(error)) => {
                    self.error = Some(error);
                    break;
                }
            }
        }
        Ok(())
    }

    async fn round(&mut self, mut round: Round) -> Result<(), TakeoverError> {
        let mut orders = Vec::new();
        for (partition, election) in &round {
            orders.push((partition.clone(), Some(election.order.clone())));
        }
        let refused = self.order(&orders).await?;
        round.retain(|(partition, _)| !refused.contains_key(partition));
        for (partition, refusal) in refused {
            if let Some(part) = self.parts.get_mut(&partition) {
                part.surveyed.barrier = Some(refusal);
            }
        }
        // All entries of a partition go into one request: its leader is elected after that.
        let mut requests: Vec<Vec<TopicPartition>> = Vec::new();
        for (partition, election) in &round {
            let entries = vec![partition.clone(); election.entries(round.len())];
            match requests.last_mut() {
                Some(last) if last.len().saturating_add(entries.len()) <= AT_ONCE => {
                    last.extend(entries)
                }
                _ => requests.push(entries),
            }
        }
        let connection = controller(self.context).await;
        let calls = replicas(self.context, connection.map_err(TakeoverError::Passing)?);
        for request in requests {
            calls.elect(ElectionType::Preferred, &request).await?;
        }
        let until = Instant::now() + SHOWN_WITHIN;
        while !round.is_empty() && Instant::now() < until {
            sleep(POLL_PAUSE).await;
            self.look().await;
            round.retain(|(partition, election)| {
                let part = self.parts.get(partition);
                part.is_some_and(|part| part.surveyed.now.leader != election.order.first().copied())
            });
        }
        Ok(())
    }

    /// Gives partitions these replica orders. Returns the refusals.
    async fn order(
        &self,
        orders: &[(TopicPartition, Option<Vec<BrokerId>>)],
    ) -> Result<BTreeMap<TopicPartition, String>, TakeoverError> {
        let connection = controller(self.context).await;
        let calls = replicas(self.context, connection.map_err(TakeoverError::Passing)?);
        let mut refused = BTreeMap::new();
        for some in orders.chunks(AT_ONCE) {
            for (partition, refusal) in calls.assign(some.to_vec()).await? {
                let message = format!("the destination refuses the replica order: {refusal}");
                refused.insert(partition, message);
            }
        }
        Ok(refused)
    }

    /// Reads the metadata. A lagging broker does not bring an earlier epoch back.
    async fn look(&mut self) {
        let topics = Topics::Named(self.topics());
        let Ok(metadata) = self.context.destination.refresh(topics).await else {
            return;
        };
        for (partition, part) in &mut self.parts {
            let topic = metadata.topics.get(&partition.topic);
            if let Some(shown) = topic.and_then(|topic| topic.partitions.get(&partition.partition))
                && shown.leader_epoch >= part.surveyed.now.epoch
            {
                part.surveyed.now = leadership(shown);
            }
        }
    }

    /// Sets the replica order back, whatever the metadata shows: a new order has no new epoch, so
    /// old metadata looks like new. Returns the partitions that may still have another order, each
    /// with the reason.
    pub(super) async fn set_back(&self) -> Result<BTreeMap<TopicPartition, String>, Unavailable> {
        let mut orders = Vec::new();
        for (partition, Part { origin, surveyed }) in &self.parts {
            if surveyed.now.has_brokers_of(origin) {
                orders.push((partition.clone(), Some(origin.replicas.clone())));
            }
        }
        let MirrorContext { states, mirror, .. } = self.context;
        // Only the coordinator changes replicas.
        states.records_here(mirror).await?;
        let ordered = timeout(ROUND_LIMIT, self.order(&orders)).await;
        let ordered = ordered.unwrap_or_else(|_| Err(silent()));
        let is_unknown = matches!(ordered, Err(TakeoverError::Passing(_)));
        let mut left = ordered.unwrap_or_else(|error| {
            let all = orders.into_iter();
            all.map(|(partition, _)| (partition, error.to_string()))
                .collect()
        });
        // A destination that refuses now has usually refused the first change, too.
        left.retain(|partition, _| {
            let part = self.parts.get(partition);
            is_unknown
                || part.is_some_and(|part| part.surveyed.now.replicas != part.origin.replicas)
        });
        Ok(left)
    }

    /// Waits until the leaders have begun their epochs. Until then a leader could append a client's
    /// record under an earlier epoch.
    pub(super) async fn await_leaders(&self) {
        let mut queries = Vec::new();
        for (partition, part) in &self.parts {
            let now = &part.surveyed.now;
            queries.extend(now.leader.map(|leader| EpochQuery {
                partition: partition.clone(),
                leader: (leader, now.epoch),
                epoch: now.epoch,
            }));
        }
        let until = Instant::now() + SHOWN_WITHIN;
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let begun = epoch_ends(&self.context.destination, &queries, left).await;
            queries.retain(|query| !begun.contains_key(&query.partition));
            if queries.is_empty() || Instant::now() + POLL_PAUSE >= until {
                return;
            }
            sleep(POLL_PAUSE).await;
        }
    }
}

fn silent() -> TakeoverError {
    TakeoverError::Passing("the destination does not answer".to_owned())
}
