//! Runs the bulk fill that speeds up the initial copy of a compacted topic. Its fillers are keyless
//! records, which are appended while compaction is off. The log cleaner then removes them.
//!
//! The state machine [`Bulk`](truemirror_domain::partition::Bulk) decides the stages. This module
//! sends its requests: it checks that a fill is safe, observes whether the brokers have applied a
//! stage's topic configs, and scans the replicas for remaining fillers. The mirror's coordinator
//! changes the configs, based on the stages in the state topic.

mod batches;
mod check;
mod encoder;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use futures::FutureExt;
use tokio::time::Instant;
use tracing::{info, warn};
use truemirror_domain::fill::FillStage;
use truemirror_domain::partition::{BulkRequestError, BulkTask, Checked};
use truemirror_domain::side::BySide;
use truemirror_domain::types::BrokerId;
use truemirror_kafka::records::cleaner::{Scan, first_filler, lag_if_stage_in_force};

pub(super) use self::batches::{FrontAction, prepare_front, refused};
use self::check::{Candidate, check, known_blocker};
pub(super) use self::encoder::Encoder;
use super::context::Context;
use super::effects::{Effects, PartitionAction, spawn};
use super::keys::{PartitionKey, Tag};
use super::offsets::READ_TIMEOUT;
use super::partition::{Partition, Partitions};
use super::response::{BulkResponse, Response};
use super::timed_cluster::TimedCluster;

/// The maximum number of scans at the same time. Each scan decompresses the batches that it reads.
const MAX_SCANS: usize = 2;

/// The requests of the bulk fills that are not sent yet. The partitions of a topic share their
/// checks and observations.
#[derive(Debug, Default)]
pub(super) struct BulkFills {
    checks: BTreeMap<Arc<str>, Vec<Candidate>>,
    /// The pending observations, by topic and stage number.
    observations: BTreeMap<(Arc<str>, i8), Observation>,
    /// At most one entry for each replica.
    scans: VecDeque<QueuedScan>,
    running_scans: usize,
    /// The brokers whose log cleaner has failed to remove fillers. No new bulk fill starts for a
    /// partition with a replica on one of them.
    stuck_brokers: BTreeSet<BrokerId>,
    /// The last value written to the metric `cleaner_stuck`.
    stuck_partitions: Option<usize>,
}

#[derive(Debug, Default)]
struct Observation {
    tags: Vec<Tag>,
    brokers: BTreeSet<BrokerId>,
}

/// The search for fillers in these offsets of the replica at `broker`.
#[derive(Debug)]
struct QueuedScan {
    tag: Tag,
    broker: BrokerId,
    range: Range<i64>,
}

impl BulkFills {
    /// Takes the next step of the partition's bulk fill, if it has one.
    pub(super) fn advance(
        &mut self,
        partition: &mut Partition,
        cx: &Context,
        effects: &mut Effects,
    ) {
        if !partition.has_bulk_work() {
            return;
        }

        let had_blocker = partition.bulk.blocker().is_some();
        let task = partition.advance_bulk(cx, effects);
        if !had_blocker && partition.bulk.blocker().is_some() {
            warn_of_blocker(partition, cx);
        }

        let (tag, name) = partition.target();
        match task {
            BulkTask::Wait | BulkTask::Mirror | BulkTask::AnotherBarrier => {}
            BulkTask::Write(stage) => {
                let topic = &name.topic;
                let offset = partition.machine().acknowledged_end();
                info!(
                    mirror = %cx.name,
                    %topic,
                    partition = name.partition,
                    offset,
                    ?stage,
                    "the bulk fill is moving to its next stage"
                );
                warn_of_remains(partition, stage, cx);
            }
            BulkTask::Check => self.queue_check(partition, cx, effects),
            BulkTask::Observe(stage) => match observed_brokers(partition, stage, cx) {
                Ok(brokers) => {
                    let key = (name.topic, stage.number());
                    let observation = self.observations.entry(key).or_default();
                    observation.tags.push(tag);
                    observation.brokers.extend(brokers);
                }
                Err(error) => {
                    cx.parts.destination.request_refresh();
                    partition.bulk.observed(stage, Err(error), Instant::now());
                }
            },
            BulkTask::Scan(due) => {
                for (broker, range) in due {
                    self.scans.push_back(QueuedScan { tag, broker, range });
                }
            }
        }
    }

    fn queue_check(&mut self, partition: &mut Partition, cx: &Context, effects: &mut Effects) {
        let (tag, name) = partition.target();

        // The replicas are checked only before a fill starts. A fill that has begun needs the check
        // only to learn the latest timestamp that its segments may contain, and goes on while a
        // broker restarts.
        let has_begun = partition.fill_stage() != FillStage::None;
        let replicas = match cx.parts.destination.leaders().partition(&name) {
            Some(metadata) if !has_begun => metadata.replicas.clone(),
            _ => Vec::new(),
        };
        if let Some(blocker) = known_blocker(&replicas, &self.stuck_brokers, cx) {
            return handle_check(partition, Ok(Checked::Blocker(blocker)), cx, effects);
        }

        let candidates = self.checks.entry(Arc::clone(&name.topic)).or_default();
        candidates.push(Candidate {
            tag,
            name,
            replicas,
        });
    }

    /// Repeats the steps that no response triggers. `keys` are the partitions that are not idle.
    pub(super) fn tick(
        &mut self,
        partitions: &Partitions,
        keys: &[PartitionKey],
        cx: &Context,
        effects: &mut Effects,
    ) {
        let mut stuck = 0_usize;
        let with_work = partitions
            .among(keys)
            .filter(|partition| partition.has_bulk_work());
        for partition in with_work {
            stuck = stuck.saturating_add(usize::from(partition.bulk.is_stuck()));
            if partition.bulk.absent_broker().is_some() {
                cx.parts.destination.request_refresh();
            }
            effects.schedule(partition.key(), PartitionAction::Append);
        }

        if self.stuck_partitions.replace(stuck) != Some(stuck) {
            let gauge = cx
                .parts
                .metrics
                .cleaner_stuck
                .with_label_values(&[&*cx.name]);
            gauge.set(i64::try_from(stuck).unwrap_or(i64::MAX));
        }
    }

    pub(super) fn send(
        &mut self,
        partitions: &mut Partitions,
        cx: &Context,
        effects: &mut Effects,
    ) {
        while let Some((topic, candidates)) = self.checks.pop_first() {
            let topic_stage = stage_of(&topic, cx);
            effects.send(check(topic, candidates, topic_stage, cx).map(Response::Bulk));
        }

        while let Some(((topic, number), observation)) = self.observations.pop_first() {
            let stage = FillStage::from_number(number);
            let brokers = Vec::from_iter(observation.brokers);
            let cluster = cx.parts.destination.clone();
            let tags = observation.tags;
            effects.send(async move {
                let lag_ms = Box::pin(lag_if_stage_in_force(
                    &cluster,
                    &topic,
                    &brokers,
                    stage,
                    READ_TIMEOUT,
                ))
                .await;
                let lag_ms = lag_ms.map_err(BulkRequestError::failed);
                Response::Bulk(BulkResponse::Observed {
                    stage,
                    tags,
                    lag_ms,
                })
            });
        }

        while self.running_scans < MAX_SCANS
            && let Some(QueuedScan { tag, broker, range }) = self.scans.pop_front()
        {
            if let Some(partition) = partitions.current(tag) {
                self.running_scans = self.running_scans.saturating_add(1);
                start_scan(partition, broker, range, cx, effects);
            }
        }
    }

    pub(super) fn responded(
        &mut self,
        response: BulkResponse,
        partitions: &mut Partitions,
        cx: &Context,
        effects: &mut Effects,
    ) {
        match response {
            BulkResponse::Checked(results) => {
                for (tag, result) in results {
                    if let Some(partition) = partitions.current(tag) {
                        handle_check(partition, result, cx, effects);
                    }
                }
            }
            BulkResponse::Observed {
                stage,
                tags,
                lag_ms,
            } => {
                for tag in tags {
                    if let Some(partition) = partitions.current(tag) {
                        partition
                            .bulk
                            .observed(stage, lag_ms.clone(), Instant::now());
                        effects.schedule_all(
                            tag.key,
                            [PartitionAction::Append, PartitionAction::Advance],
                        );
                    }
                }
            }
            BulkResponse::Scanned {
                tag,
                broker,
                clean_end,
            } => {
                self.running_scans = self.running_scans.saturating_sub(1);
                if let Some(partition) = partitions.current(tag) {
                    self.handle_scan(partition, broker, clean_end, cx);
                    effects.schedule(tag.key, PartitionAction::Append);
                }
            }
        }
    }

    fn handle_scan(
        &mut self,
        partition: &mut Partition,
        broker: BrokerId,
        clean_end: Result<i64, BulkRequestError>,
        cx: &Context,
    ) {
        let name = partition.name().clone();
        let now = Instant::now();
        let bulk = &mut partition.bulk;
        let is_compaction_off = || stage_of(&name.topic, cx) == Some(FillStage::Filling);
        let was_stuck = bulk.is_stuck();

        if bulk.scanned(broker, clean_end, is_compaction_off, now) {
            self.stuck_brokers.insert(broker);
            let reason = bulk.reason(now).unwrap_or_default().to_string();
            warn!(
                mirror = %cx.name,
                topic = %name.topic,
                partition = name.partition,
                %broker,
                reason,
                "the cleaner of a destination broker is stuck; the partition becomes MIRRORING or \
                 STOPPED only when its fillers are gone"
            );
        } else if was_stuck && !bulk.is_stuck() {
            self.stuck_brokers.remove(&broker);
        }
    }
}

fn warn_of_blocker(partition: &Partition, cx: &Context) {
    let name = partition.name();
    let reason = partition.bulk.blocker();
    warn!(
        mirror = %cx.name,
        topic = %name.topic,
        partition = name.partition,
        reason,
        "truemirror cannot fill the holes of the partition in bulk; control records fill them, \
         which takes more time and disk space"
    );
}

/// Warns about what a fill leaves behind in the log if it ends early, for example because a
/// failover stops mirroring. `stage` is the next stage.
fn warn_of_remains(partition: &Partition, stage: FillStage, cx: &Context) {
    let mirror = &cx.name;
    let name = partition.name();
    let bulk = &partition.bulk;
    let offset = partition.machine().acknowledged_end();

    if bulk.may_end_empty() {
        warn!(
            %mirror,
            topic = %name.topic,
            partition = name.partition,
            offset,
            "the stop ends a bulk fill in a topic with min.compaction.lag.ms, so a segment can \
             end with an empty batch. kafka-go then reads the partition again and again until the \
             cleaner has passed the next segment; other clients are not affected"
        );
    }

    if stage == FillStage::None
        && let Some(broker) = bulk.absent_broker()
    {
        warn!(
            %mirror,
            topic = %name.topic,
            partition = name.partition,
            offset,
            %broker,
            "the bulk fill ends without this broker, which is not in sync. Its replica can show \
             records without a key until its cleaner has passed. Move the replica with \
             kafka-reassign-partitions.sh before you start the broker"
        );
    }
}

fn handle_check(
    partition: &mut Partition,
    result: Result<Checked, BulkRequestError>,
    cx: &Context,
    effects: &mut Effects,
) {
    if partition.bulk.checked(result, Instant::now()) {
        warn_of_blocker(partition, cx);
    }
    effects.schedule(partition.key(), PartitionAction::Append);
}

/// The stage whose configs the topic needs. `None` if no fill has changed its configs.
fn stage_of(topic: &Arc<str>, cx: &Context) -> Option<FillStage> {
    let clusters = BySide {
        source: &cx.parts.source,
        destination: &cx.parts.destination,
    };
    let topics = cx.parts.states.model().filled_topics(&cx.name, clusters);
    topics.get(topic).map(|(_, stage)| *stage)
}

/// The brokers that must have applied the configs of a stage. Only the leader validates fillers,
/// but every replica rolls its own segments.
fn observed_brokers(
    partition: &Partition,
    stage: FillStage,
    cx: &Context,
) -> Result<Vec<BrokerId>, BulkRequestError> {
    let leaders = cx.parts.destination.leaders();
    let metadata = leaders.partition(partition.name());
    let Some((metadata, leader)) = metadata.and_then(|metadata| Some((metadata, metadata.leader?)))
    else {
        return Err(BulkRequestError::NoLeader);
    };
    Ok(match stage {
        FillStage::Filling => vec![leader],
        _ => metadata.isr.clone(),
    })
}

fn start_scan(
    partition: &Partition,
    broker: BrokerId,
    range: Range<i64>,
    cx: &Context,
    effects: &mut Effects,
) {
    let (tag, name) = partition.target();
    let topic_id = partition.destination_topic_id();
    let TimedCluster { cluster, timeout } = cx.destination();
    let end = range.end;

    // The scan runs on a separate task, because the mirror's task must not wait while batches are
    // decompressed.
    let task = spawn(async move {
        let scan = first_filler(&cluster, &name, topic_id, broker, range, timeout);
        Box::pin(scan).await.map_err(BulkRequestError::failed)
    });

    effects.send(async move {
        let result = task.await.unwrap_or(Err(BulkRequestError::ScanEnded));
        let clean_end = result.map(|scan| match scan {
            Scan::Clean => end,
            Scan::FillerAt(offset) | Scan::ReadUpTo(offset) => offset,
        });
        Response::Bulk(BulkResponse::Scanned {
            tag,
            broker,
            clean_end,
        })
    });
}
