//! During a takeover, truemirror is briefly registered as a broker. This file finds the partitions
//! that have a replica on its broker ID, and moves the strays among them to real brokers, which
//! `domain::takeover` chooses.
//!
//! A *stray* is a new partition that the controller has placed on truemirror, because truemirror
//! was registered as a broker at that moment.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::warn;
use truemirror_domain::address::Address;
use truemirror_domain::takeover::{
    Aim, ShownReplicas, TakeoverStep, is_added, is_stray, next, without_us,
};
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::{Metadata, Topics};

use super::broker::Broker;
use super::error::TakeoverError;
use super::replicas::{Election, Holder, Replicas};
use super::taken_partition::TakenPartition;

/// The pause between two searches for strays. Each search lists all topics.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a broker's metadata may take to show a new partition. This matters if the cluster
/// cannot cordon truemirror, that is, keep new partitions away from it. The controller can then
/// place one on it until just before the search.
const METADATA_LAG: Duration = Duration::from_secs(1);

/// The longest wait for the end of the moves. The partitions are new, so they have few records.
const MOVE_LIMIT: Duration = Duration::from_secs(30);

/// The partitions that have a replica on broker `us`, with all of their replicas.
pub(super) fn partitions_on(
    us: BrokerId,
    metadata: &Metadata,
) -> Vec<(TopicPartition, &[BrokerId])> {
    let mut partitions = Vec::new();
    for (name, topic) in &metadata.topics {
        for (index, partition) in &topic.partitions {
            if partition.replicas.contains(&us) {
                partitions.push((
                    TopicPartition::of(name, *index),
                    partition.replicas.as_slice(),
                ));
            }
        }
    }
    partitions
}

/// The new replicas of a stray partition. They stay the same while the move is in progress.
struct Move {
    replicas: Vec<BrokerId>,
    /// truemirror was the only replica. So the partition has never had a record, and an unclean
    /// election loses none.
    is_empty: bool,
}

/// What interrupted takeovers have left on truemirror's broker ID.
#[derive(Debug, Default)]
pub(super) struct Leftovers {
    /// The partitions that can go back to their real brokers now.
    pub(super) abandoned: Vec<TakenPartition>,
    /// All partitions that have a replica on our broker ID because a takeover added it. Unlike the
    /// replica of a stray, it must not be moved to another broker.
    pub(super) named: Vec<TopicPartition>,
    /// The error for a partition that can go back to its real brokers only when one of them is in
    /// sync again.
    pub(super) incomplete: Option<TakeoverError>,
    /// True if there is a replica or an old registration to remove. truemirror must register as the
    /// broker to do that.
    pub(super) needs_registration: bool,
}

fn id_in_use(us: BrokerId, topic: &str) -> TakeoverError {
    TakeoverError::Retriable(format!(
        "topic {topic} has a replica on broker {us} (destination.takeover.broker_id): another \
         truemirror process works on it, or the id belongs to a broker; then choose an id that no \
         broker has. Otherwise move the replica with kafka-reassign-partitions.sh"
    ))
}

/// Finds and moves the replicas on truemirror's broker ID.
#[derive(Debug)]
pub(super) struct Strays<'a> {
    pub(super) us: BrokerId,
    /// The address that truemirror registers.
    pub(super) address: &'a Address,
    pub(super) replicas: Replicas<'a>,
}

impl Strays<'_> {
    /// Rejects a broker ID that has replicas, because they would become ours when we register.
    /// Accepts the strays that were placed on the fenced registration of a dead truemirror process,
    /// because [`Strays::evict`] moves them.
    pub(super) async fn check_id(&self) -> Result<(), TakeoverError> {
        let us = self.us;
        let metadata = self.replicas.metadata(Topics::All).await?;

        let mut strays = Vec::new();
        let mut blocking = None;
        for (partition, replicas) in partitions_on(us, &metadata) {
            if is_stray(us, replicas, false) {
                strays.push(partition);
            } else {
                blocking.get_or_insert(partition);
            }
        }

        if blocking.is_none() && !strays.is_empty() {
            let brokers = self.replicas.real_brokers(self.address).await?;
            let is_real_broker = brokers.iter().any(|broker| broker.id == us);
            blocking = if is_real_broker {
                strays.pop()
            } else {
                self.replicas.first_pending(&strays).await?
            };
        }

        match blocking {
            None => Ok(()),
            Some(TopicPartition { topic, .. }) => Err(id_in_use(us, &topic)),
        }
    }

    /// Finds what interrupted takeovers have left. Rejects the ID of a real broker, even a dead
    /// one, because the controllers would let us replace its registration. Cannot tell whether the
    /// truemirror process behind a registration is still alive: only an attempt to register shows
    /// that.
    pub(super) async fn find_leftovers(&self, cordons: bool) -> Result<Leftovers, TakeoverError> {
        let us = self.us;
        let holder = self.replicas.holder(us, self.address).await?;
        let metadata = self.replicas.metadata(Topics::All).await?;

        let mut leftovers = Leftovers::default();
        let mut strays = Vec::new();
        for (name, topic) in &metadata.topics {
            let others = topic.partitions.values().map(|other| &other.replicas);
            let others = others.filter(|replicas| !replicas.contains(&us));
            let fewest_replicas = others.map(Vec::len).min();
            for (index, partition) in &topic.partitions {
                let replicas = partition.replicas.as_slice();
                if !replicas.contains(&us) {
                    continue;
                }

                let is_added = is_added(us, replicas, fewest_replicas);
                if !is_added && holder == Holder::Other {
                    return Err(id_in_use(us, name));
                }

                let partition = TopicPartition::of(name, *index);
                if !is_added && is_stray(us, replicas, !cordons) {
                    strays.push(partition);
                    continue;
                }
                if replicas.len() == 1 {
                    return Err(id_in_use(us, name));
                }
                leftovers.named.push(partition);
            }
        }

        // A partition that is being handed back, and waits for a broker to catch up, lists us as
        // its last replica and so looks like a stray. Its pending reassignment tells them apart,
        // and completes automatically.
        let reassigning = if strays.is_empty() {
            Vec::new()
        } else {
            self.replicas.all_pending(&strays).await?
        };
        let has_strays = strays.len() > reassigning.len();
        leftovers.named.extend(reassigning.iter().cloned());

        for partition in &leftovers.named {
            match self.return_step(partition, &metadata).await? {
                TakeoverStep::Incomplete(broker) => {
                    leftovers.incomplete = Some(TakeoverError::incomplete(partition, broker))
                }
                step if step != TakeoverStep::Revive && reassigning.contains(partition) => {}
                _ => {
                    let taken = TakenPartition::abandoned(partition, &metadata);
                    leftovers.abandoned.push(taken);
                }
            }
        }

        leftovers.needs_registration =
            holder != Holder::Unlisted || !leftovers.abandoned.is_empty() || has_strays;
        Ok(leftovers)
    }

    /// The next step that gives a partition back to its real brokers.
    async fn return_step(
        &self,
        partition: &TopicPartition,
        metadata: &Metadata,
    ) -> Result<TakeoverStep, TakeoverError> {
        let Some(listed) = metadata.partition(partition) else {
            return Ok(TakeoverStep::Done);
        };

        let replicas = listed.replicas.as_slice();
        let isr = listed.isr.as_slice();
        if isr.is_empty()
            && let Some(step) = self.replicas.step_without_isr(self.us, partition).await?
        {
            return Ok(step);
        }
        let is_fenced = true;
        Ok(next(
            self.us,
            is_fenced,
            ShownReplicas { replicas, isr },
            Aim::Return,
        ))
    }

    /// Moves all stray partitions to real brokers, and waits until they are there. Leaves the
    /// partitions of the takeover, `taken_over`, alone.
    pub(super) async fn evict(
        &self,
        broker: &Broker,
        taken_over: &[TopicPartition],
    ) -> Result<(), TakeoverError> {
        let begun_at = Instant::now();
        let mut moves = BTreeMap::new();
        loop {
            let is_metadata_complete = broker.cordons || begun_at.elapsed() >= METADATA_LAG;
            match self.move_strays(broker, taken_over, &mut moves).await {
                Ok(()) if is_metadata_complete => return Ok(()),
                Ok(()) => {}
                Err(TakeoverError::Retriable(_))
                    if broker.is_registered() && begun_at.elapsed() < MOVE_LIMIT => {}
                Err(error) => return Err(error),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Succeeds if there is no stray partition. Otherwise takes the next step of each move.
    async fn move_strays(
        &self,
        broker: &Broker,
        taken_over: &[TopicPartition],
        moves: &mut BTreeMap<TopicPartition, Move>,
    ) -> Result<(), TakeoverError> {
        let us = self.us;
        // Continue only while our broker session is alive. After it ends, another process can
        // register this broker ID, and we must not move the partitions of its takeover.
        broker.check_alive()?;

        let metadata = self.replicas.metadata(Topics::All).await?;
        let mut strays = partitions_on(us, &metadata);
        strays.retain(|(partition, replicas)| {
            !taken_over.contains(partition) && is_stray(us, replicas, !broker.cordons)
        });
        let Some(first_stray) = strays.first().map(|(partition, _)| partition.clone()) else {
            return Ok(());
        };

        let brokers = self.replicas.real_brokers(self.address).await?;
        let mut targets = Vec::new();
        let mut empty_partitions = Vec::new();
        for (number, (partition, old_replicas)) in strays.into_iter().enumerate() {
            let planned = moves.entry(partition.clone()).or_insert_with(|| {
                let replicas = without_us(us, old_replicas, &brokers, number);
                warn!(
                    topic = %partition.topic, partition = partition.partition, ?replicas,
                    "the controller assigned a new partition to truemirror; reassigning it to the real brokers"
                );
                let is_empty = old_replicas.len() == 1;
                Move { replicas, is_empty }
            });
            if planned.is_empty {
                empty_partitions.push(partition.clone());
            }
            // The reassignment is requested again in every pass. The election below does not
            // complete it: Kafka does that only on the next request for it.
            targets.push((partition, Some(planned.replicas.clone())));
        }

        let refusals = self.replicas.assign(targets).await?;
        // An unclean election loses nothing here, because these partitions have never had a record.
        if !empty_partitions.is_empty() {
            self.replicas
                .elect(Election::Unclean, &empty_partitions)
                .await?;
        }

        Err(TakeoverError::Retriable(match refusals.first() {
            Some((partition, refusal)) => {
                format!("the destination rejected the reassignment of {partition}: {refusal}")
            }
            None => format!("the move of {first_stray} away from broker {us} has not ended"),
        }))
    }
}
