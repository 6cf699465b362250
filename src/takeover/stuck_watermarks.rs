//! Makes a destination leader recompute a high watermark that only an append would move.
//!
//! A leader recomputes its high watermark at an append, when a follower fetches from a new offset,
//! and when the controller changes the partition. A replica whose disk has failed leaves the ISR at
//! once. But its broker is alive, so it holds the high watermark back for another
//! `replica.lag.time.max.ms`, and nothing happens when this time is over. An ordinary producer
//! never notices, because it appends again. truemirror waits for the high watermark first.
//!
//! No append is a safe way out. A control record takes an offset. A repeated batch is appended
//! again if the broker has forgotten its producer, and after an epoch barrier there is no batch to
//! repeat. So truemirror changes the partition instead: it swaps two replicas in the assignment,
//! and swaps them back. That moves no data and elects no leader. The leader still decides which
//! offsets are replicated, so every wait for a high watermark proves as much as before.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{debug, info, warn};
use truemirror_domain::topics::desired::MIN_INSYNC_REPLICAS;
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::admin::{describe_some_configs, effective};
use truemirror_kafka::cluster::{Cluster, Lane, PartitionMetadata, Topics};
use truemirror_kafka::offsets::OffsetKind::{HighWatermark, LogEnd};
use truemirror_kafka::offsets::PartitionError;
use truemirror_kafka::offsets::log_ends::{EndsError, LogEnds};
use truemirror_wire::error_code::ErrorCode;

use super::error::TakeoverError;
use super::replicas::{Replicas, topics_of};

/// The pause that callers make between two calls of [`WatermarkWatch::check`].
pub const CHECK_PAUSE: Duration = Duration::from_secs(5);

/// A high watermark is stuck after this time below the log end. Attempts to move it are this far
/// apart too, because they have no effect until `replica.lag.time.max.ms` has passed.
const STUCK_AFTER: Duration = Duration::from_secs(10);

/// Replaces `STUCK_AFTER` as the pause between attempts once a high watermark has been stuck for so
/// long, which is twice the default of `replica.lag.time.max.ms`.
const LONG_PAUSE: Duration = Duration::from_secs(60);

/// A KRaft controller rejects a request that produces more than 10,000 metadata records.
const PARTITIONS_PER_ATTEMPT: usize = 5_000;

const TIMEOUT: Duration = Duration::from_secs(5);

type ReplicaOrders = BTreeMap<TopicPartition, Vec<BrokerId>>;

/// Why a high watermark stays below the log end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StuckWatermark {
    out_of_sync: Vec<BrokerId>,
    blocker: Option<Blocker>,
}

/// Why truemirror cannot move a stuck high watermark.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Blocker {
    /// The leader holds the high watermark on purpose.
    BelowMinimumIsr,
    /// An operator's reassignment must not be replaced.
    Reassigning,
    ReorderFailed(String),
}

impl fmt::Display for StuckWatermark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let brokers: Vec<_> = self.out_of_sync.iter().map(ToString::to_string).collect();
        write!(
            f,
            "waiting for the high watermark on the destination, where the ISR lacks broker {}; ",
            brokers.join(" and broker ")
        )?;

        match &self.blocker {
            None => write!(f, "truemirror makes the leader recompute it"),
            Some(Blocker::BelowMinimumIsr) => write!(
                f,
                "the ISR is smaller than {MIN_INSYNC_REPLICAS}, so restore or reassign a replica"
            ),
            Some(Blocker::Reassigning) => write!(
                f,
                "a reassignment is pending; list it with kafka-reassign-partitions.sh --list, and \
                 execute it again if it does not have the intended replicas"
            ),
            Some(Blocker::ReorderFailed(error)) => write!(
                f,
                "restore or reassign the missing replicas, because truemirror cannot reorder the \
                 replicas to make the leader recompute it: {error}"
            ),
        }
    }
}

/// A high watermark that every check since `since` has found below the log end.
#[derive(Debug)]
struct Standstill {
    /// `None` while a new leader withholds it, because it is below the start of its epoch.
    high_watermark: Option<i64>,
    since: Instant,
    next_attempt_at: Instant,
    /// `None` before the first attempt, and while all replicas are in sync.
    cause: Option<StuckWatermark>,
}

/// Finds stuck high watermarks on one cluster, and moves them.
#[derive(Debug)]
pub struct WatermarkWatch {
    cluster: Cluster,
    standstills: BTreeMap<TopicPartition, Standstill>,
    /// The original order of each partition whose replicas may still be swapped.
    to_restore: ReplicaOrders,
}

impl WatermarkWatch {
    pub const fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            standstills: BTreeMap::new(),
            to_restore: BTreeMap::new(),
        }
    }

    /// Why the partition's high watermark was stuck at the last check, if it was.
    pub fn cause(&self, partition: &TopicPartition) -> Option<&StuckWatermark> {
        self.standstills.get(partition)?.cause.as_ref()
    }

    /// True if a check without partitions would do nothing.
    pub fn is_idle(&self) -> bool {
        self.standstills.is_empty() && self.to_restore.is_empty()
    }

    /// Reads the end offsets of `partitions`, and tries to move the high watermarks that are stuck.
    /// The caller must be the only process that writes to these partitions. If the future is
    /// dropped, replicas can stay swapped until the next call.
    #[truemirror_host::boxed]
    pub async fn check(&mut self, partitions: &[TopicPartition]) {
        self.read_ends(partitions).await;

        let due = self.take_due();
        if !due.is_empty()
            && let Err(error) = self.swap_replicas(&due).await
        {
            debug!(%error, "cannot move stuck high watermarks, retrying");
            for partition in &due {
                self.set_blocker(partition, Blocker::ReorderFailed(error.to_string()));
            }
        }

        if !self.to_restore.is_empty() {
            self.restore_replicas().await;
        }
    }

    /// Keeps a standstill for each partition whose leader shows offsets above the high watermark.
    async fn read_ends(&mut self, partitions: &[TopicPartition]) {
        let kinds = [LogEnd, HighWatermark];
        let log_ends = LogEnds::new(&self.cluster, Lane::Control, TIMEOUT, kinds);
        let ends = log_ends.of_all(partitions).await;

        let now = Instant::now();
        let mut earlier = std::mem::take(&mut self.standstills);
        for (partition, ends) in ends {
            let high_watermark = match ends {
                Ok([log_end, high_watermark]) if high_watermark < log_end => Some(high_watermark),
                Err(EndsError::Partition(PartitionError::Refused {
                    code: ErrorCode::OFFSET_NOT_AVAILABLE,
                    ..
                })) => None,
                Ok(_) | Err(_) => continue,
            };

            let standstill = earlier
                .remove(&partition)
                .filter(|standstill| standstill.high_watermark == high_watermark)
                .unwrap_or_else(|| Standstill {
                    high_watermark,
                    since: now,
                    next_attempt_at: now + STUCK_AFTER,
                    cause: None,
                });
            self.standstills.insert(partition, standstill);
        }
    }

    /// Returns the partitions for an attempt, and schedules their next one.
    fn take_due(&mut self) -> Vec<TopicPartition> {
        let now = Instant::now();
        let standstills = self.standstills.iter_mut();
        let due = standstills.filter(|(_, standstill)| standstill.next_attempt_at <= now);

        let mut partitions = Vec::new();
        for (partition, standstill) in due.take(PARTITIONS_PER_ATTEMPT) {
            let is_old = standstill.since + LONG_PAUSE <= now;
            standstill.next_attempt_at = now + if is_old { LONG_PAUSE } else { STUCK_AFTER };
            partitions.push(partition.clone());
        }
        partitions
    }

    /// Finds the cause of each standstill, and swaps two replicas where that can end it.
    async fn swap_replicas(&mut self, due: &[TopicPartition]) -> Result<(), TakeoverError> {
        let cluster = self.cluster.clone();
        let calls = connect(&cluster).await?;
        let topics = topics_of(due);
        let minimums = self.minimum_isr_sizes(&topics).await;
        let metadata = calls.metadata(Topics::Named(topics)).await?;

        let mut originals = ReplicaOrders::new();
        for (partition, standstill) in &mut self.standstills {
            let is_due = due.binary_search(partition).is_ok();
            let Some(shown) = metadata.partition(partition).filter(|_| is_due) else {
                continue;
            };

            standstill.cause = diagnose(shown, minimums.get(&partition.topic).copied());
            let cause = standstill.cause.as_ref();
            if cause.is_some_and(|cause| cause.blocker.is_none()) {
                // The metadata may show the order of an earlier attempt.
                let original = self.to_restore.get(partition).unwrap_or(&shown.replicas);
                originals.insert(partition.clone(), original.clone());
            }
        }

        if originals.is_empty() {
            return Ok(());
        }

        for partition in retain_unmoved(&calls, &mut originals).await? {
            self.set_blocker(&partition, Blocker::Reassigning);
        }
        let targets: Vec<_> = originals
            .iter()
            .map(|(partition, order)| (partition.clone(), Some(swapped(order))))
            .collect();
        let Some((first, _)) = targets.first() else {
            return Ok(());
        };

        info!(
            partitions = targets.len(), %first,
            "high watermarks on the destination are stuck since a replica left the ISR; \
             reordering the replicas for a moment, so that the leaders recompute them"
        );
        // A request without a response may have been carried out.
        let reordered = Vec::from_iter(originals.keys().cloned());
        self.to_restore.extend(originals);
        for (partition, refusal) in calls.assign(targets).await? {
            self.to_restore.remove(&partition);
            self.set_blocker(&partition, Blocker::ReorderFailed(refusal.to_string()));
        }

        // A new order alone is never pending. So a reassignment has begun since the check, and
        // Kafka has no conditional request that would have left it alone.
        for partition in calls.all_pending(&reordered).await? {
            warn!(
                %partition,
                "a reassignment began while truemirror was reordering the replicas on the \
                 destination, and may have been reversed; execute it again"
            );
            self.set_blocker(&partition, Blocker::Reassigning);
        }
        Ok(())
    }

    /// Gives the partitions their original order. After a retriable error, the next check does.
    async fn restore_replicas(&mut self) {
        let restoring = async {
            let calls = connect(&self.cluster).await?;
            let mut originals = self.to_restore.clone();
            retain_unmoved(&calls, &mut originals).await?;

            let targets = originals.into_iter();
            let targets = targets.map(|(partition, order)| (partition, Some(order)));
            calls.assign(targets.collect()).await
        };

        match restoring.await {
            Ok(refusals) => {
                for (partition, refusal) in refusals {
                    warn!(
                        %partition, %refusal,
                        "cannot restore the replica order on the destination, so the partition \
                         may have another preferred leader; kafka-reassign-partitions.sh sets it"
                    );
                }
                self.to_restore.clear();
            }
            // The permission is missing, so the swap was denied too.
            Err(TakeoverError::Refused(_)) => self.to_restore.clear(),
            Err(error) => debug!(%error, "cannot restore the replica order, retrying"),
        }
    }

    fn set_blocker(&mut self, partition: &TopicPartition, blocker: Blocker) {
        let standstill = self.standstills.get_mut(partition);
        if let Some(cause) = standstill.and_then(|standstill| standstill.cause.as_mut()) {
            cause.blocker.get_or_insert(blocker);
        }
    }

    /// `min.insync.replicas` of the topics for which it can be read. For the others an attempt is
    /// made anyway, because a needless one does no harm.
    async fn minimum_isr_sizes(&self, topics: &[Arc<str>]) -> BTreeMap<Arc<str>, usize> {
        let Ok(connection) = self.cluster.any(Lane::Control).await else {
            return BTreeMap::new();
        };
        let keys = [MIN_INSYNC_REPLICAS];
        let described = describe_some_configs(&connection, topics, &keys, TIMEOUT).await;

        let described = described.unwrap_or_default().into_iter();
        let minimums = described.filter_map(|(topic, configs)| {
            let values = effective(&configs.ok()?);
            Some((topic, values.get(MIN_INSYNC_REPLICAS)?.parse().ok()?))
        });
        minimums.collect()
    }
}

/// Connects to the controller. With ZooKeeper, no other broker accepts a reassignment.
async fn connect(cluster: &Cluster) -> Result<Replicas<'_>, TakeoverError> {
    let controller = cluster.controller_for(Lane::Control).await;
    let controller = controller
        .map_err(|error| TakeoverError::retriable("cannot reach the controller", &error))?;
    Ok(Replicas {
        cluster,
        timeout: TIMEOUT,
        controller: Some(controller),
    })
}

/// Drops the partitions that someone is reassigning, or has reassigned to other brokers. Assigning
/// an order would undo that, and an operator is likely to move replicas off a failed disk.
/// Returns those whose reassignment is pending.
async fn retain_unmoved(
    calls: &Replicas<'_>,
    orders: &mut ReplicaOrders,
) -> Result<Vec<TopicPartition>, TakeoverError> {
    // In this order, a reassignment that completes between the two reads shows in the first.
    let partitions: Vec<_> = orders.keys().cloned().collect();
    let pending = calls.all_pending(&partitions).await?;
    for partition in &pending {
        orders.remove(partition);
    }
    let metadata = calls
        .metadata(Topics::Named(topics_of(&partitions)))
        .await?;

    orders.retain(|partition, order| {
        metadata.partition(partition).is_some_and(|shown| {
            BTreeSet::from_iter(&shown.replicas) == BTreeSet::from_iter(order.iter())
        })
    });
    Ok(pending)
}

/// `None` if all replicas are in sync. A follower is then just slow, and either its next fetch or
/// its removal from the ISR moves the high watermark.
fn diagnose(partition: &PartitionMetadata, minimum_isr: Option<usize>) -> Option<StuckWatermark> {
    let mut out_of_sync = partition.replicas.clone();
    out_of_sync.retain(|broker| !partition.isr.contains(broker));

    let is_below_minimum = minimum_isr.is_some_and(|minimum| partition.isr.len() < minimum);
    (!out_of_sync.is_empty()).then_some(StuckWatermark {
        out_of_sync,
        blocker: is_below_minimum.then_some(Blocker::BelowMinimumIsr),
    })
}

/// Swaps the last two replicas. With three or more, the preferred leader stays the same.
fn swapped(replicas: &[BrokerId]) -> Vec<BrokerId> {
    let mut order = replicas.to_vec();
    if let [.., second_last, last] = order.as_mut_slice() {
        std::mem::swap(second_last, last);
    }
    order
}
