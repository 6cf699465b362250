//! Deletes a destination topic that differs from its source, and creates it anew, or has the records removed that only it has. The mirror's
//! coordinator does this, and all other sidecars follow. Must not decide: `domain::recreate` does. Must never delete a topic by its name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use super::rescue::{Which, save_records};
use super::stage::{LOOKS, Ready, Stage, at_destination, at_source, count, wait_for_leaders};
use super::step::create;
use super::step_error::{StepError, refused, unavailable};
use super::truncate::{Differing, Obstacle, REMOVED};
use super::{Keeper, RETRIES, Work};
use crate::domain::align::Shared;
use crate::domain::desired::TopicGate;
use crate::domain::error_chain::chain;
use crate::domain::recreate::{Next, OnDivergence, Scene, divergence, next};
use crate::domain::shard::PartitionWrite;
use crate::domain::state::{DesiredState, PartitionState};
use crate::domain::state_log::{Divergence, MirrorPartition, PartitionValue, TopicValue};
use crate::domain::types::{LeaderEpoch, TopicId, TopicPartition};
use crate::kafka::admin::delete_topic;
use crate::kafka::cluster::{Lane, Side, TopicMetadata};
use crate::kafka::offsets::{OffsetKind, list_offsets};
use crate::kafka::random::random;
use crate::wire::error_code::ErrorCode;

/// After all owners have stopped, late requests may still arrive for so long, from a dead process or a lost connection.
const DRAIN: Duration = Duration::from_secs(1);

/// How long the destination may take to delete a topic. After that, the step is retried.
const GONE_DEADLINE: Duration = Duration::from_secs(15);

/// Most acts in one step. One recreation takes four.
const ACTS: usize = 10;

/// Does the next acts of a recreation. Returns the new topic once it exists, and `None` if there is nothing to do now.
pub(super) async fn recreate(
    stage: &Stage,
    topic: &Arc<str>,
    source_topic_id: TopicId,
    shared: Vec<Shared>,
) -> Result<Option<Ready>, StepError> {
    for _ in 0..ACTS {
        let remembered = remembered(stage, topic).await?;
        let partitions = states(stage, topic).await?;
        let there = at_destination(stage, topic).await?;
        let scene = Scene {
            policy: stage.on_divergence,
            desired: remembered.desired,
            marked: remembered.recreating,
            there: there.as_ref().map(|there| there.topic_id),
            partitions: &partitions,
        };
        let known = |destination_topic_id, listed: &TopicMetadata| Differing {
            source_topic_id,
            destination_topic_id,
            partitions: count(listed),
            shared: shared.clone(),
        };
        let mark =
            |topic_id, recreating| mark(stage, topic, (source_topic_id, topic_id), recreating);
        match next(&scene) {
            Next::Nothing => return Ok(None),
            Next::Begin {
                topic_id,
                partition,
                offset,
            } => {
                let source = at_source(stage, topic, source_topic_id).await?;
                let reason = reason_of(&partitions, partition);
                let truncates = stage.on_divergence == OnDivergence::Truncate;
                let obstacle = if truncates {
                    let known = known(topic_id, &source);
                    lasting(stage.foresee_truncation(topic, &known, partition).await)?
                } else {
                    hindrance(stage, topic, &source).await?
                };
                if let Some(reason) = obstacle {
                    give_up(stage, topic, &partitions, topic_id, &reason).await?;
                    return Ok(None);
                }
                if truncates {
                    warn!(
                        mirror = %stage.mirror, %topic, partition, offset, %reason,
                        "destination topic differs from its source: truemirror removes the records that only the destination has"
                    );
                } else {
                    warn!(
                        mirror = %stage.mirror, %topic, partition, offset, %reason, deleted_topic_id = %topic_id,
                        deleted_partitions = there.as_ref().map_or(0, count),
                        "destination topic differs from its source: truemirror deletes it with all of its partitions, and copies the \
                         topic again from the beginning"
                    );
                }
                mark(topic_id, true).await?;
            }
            Next::Withdraw { topic_id } => {
                mark(topic_id, false).await?;
                info!(
                    mirror = %stage.mirror, %topic, %topic_id,
                    "destination topic is kept: the topic was paused or stopped, or on_divergence was changed"
                );
            }
            Next::Delete { topic_id } => {
                sleep(DRAIN).await;
                let source = at_source(stage, topic, source_topic_id).await?;
                if let Some(reason) = hindrance(stage, topic, &source).await? {
                    give_up(stage, topic, &partitions, topic_id, &reason).await?;
                    mark(topic_id, false).await?;
                    return Ok(None);
                }
                let mut as_of = remembered;
                if let Some(there) = there.filter(|_| stage.rescue) {
                    let own = stage.own_offsets(topic, &known(topic_id, &there)).await?;
                    let which = Which::Topic(&own);
                    save_records(stage, topic, source_topic_id, &there, &as_of, which).await?;
                    let now = self::remembered(stage, topic).await?;
                    // Saving can take long. An operator may have paused or stopped the topic meanwhile.
                    if (now.desired, now.recreating) != (as_of.desired, as_of.recreating) {
                        continue;
                    }
                    as_of = now;
                }
                delete(stage, topic, topic_id, &as_of).await?;
            }
            Next::Truncate { topic_id } => {
                sleep(DRAIN).await;
                let source = at_source(stage, topic, source_topic_id).await?;
                let known = known(topic_id, &source);
                let obstacle = lasting(Box::pin(stage.truncate(topic, &known)).await)?;
                if obstacle.is_none() {
                    let (mirror, name) = (Arc::clone(&stage.mirror), Arc::clone(topic));
                    let closed = stage.states.close_rescue(mirror, name).await;
                    closed.map_err(unavailable)?;
                    begin_anew(stage, topic, &partitions, topic_id).await?;
                }
                mark(topic_id, false).await?;
                // Under the mark, the owners would replace the reason and begin again.
                if let Some(reason) = obstacle {
                    give_up(stage, topic, &partitions, topic_id, &reason).await?;
                }
                return Ok(None);
            }
            Next::Create => {
                let source = at_source(stage, topic, source_topic_id).await?;
                create(stage, topic, count(&source), source_topic_id, false).await?;
                wait_for_leaders(stage, topic, count(&source)).await?;
            }
            Next::Take { topic_id } => {
                let found = wait_for_leaders(stage, topic, 1).await?;
                if found.topic_id == topic_id {
                    mark(topic_id, false).await?;
                    info!(mirror = %stage.mirror, %topic, %topic_id, "destination topic recreated");
                    return Ok(Some(Ready {
                        destination_topic_id: topic_id,
                        partitions: count(&found),
                    }));
                }
            }
        }
    }
    Err(StepError::Waiting(
        "the destination topic keeps changing while truemirror recreates it".into(),
    ))
}

/// What the state topic says of the topic. Only the mirror's coordinator gets an answer, so the answer is also the right to act.
async fn remembered(stage: &Stage, topic: &Arc<str>) -> Result<TopicValue, StepError> {
    let (mirror, name) = (Arc::clone(&stage.mirror), Arc::clone(topic));
    let found = stage.states.topic_here(mirror, name).await;
    found.map(Option::unwrap_or_default).map_err(unavailable)
}

async fn mark(
    stage: &Stage,
    topic: &Arc<str>,
    ids: (TopicId, TopicId),
    recreating: bool,
) -> Result<(), StepError> {
    let (mirror, name) = (Arc::clone(&stage.mirror), Arc::clone(topic));
    let marked = stage.states.mark_topic(mirror, name, ids, recreating).await;
    // The write is refused if an operator was faster. The next check sees that.
    marked.map(|_| ()).map_err(unavailable)
}

/// The states of the topic's partitions, as their coordinators know them. Leaves out partitions without a state.
async fn states(stage: &Stage, topic: &Arc<str>) -> Result<Vec<(i32, PartitionValue)>, StepError> {
    let known = stage.states.model().partitions_of(&stage.mirror);
    let keys: Vec<MirrorPartition> = known
        .into_keys()
        .filter(|key| key.partition.topic == *topic)
        .collect();
    let answers = stage.states.read(&stage.mirror, keys.clone()).await;
    let mut found = Vec::with_capacity(keys.len());
    for (key, answer) in keys.into_iter().zip(answers) {
        let (value, _) = answer.map_err(unavailable)?;
        found.extend(value.map(|value| (key.partition.partition, value)));
    }
    Ok(found)
}

/// Why the topic could not be copied from the beginning; `None` if it could.
async fn hindrance(
    stage: &Stage,
    topic: &Arc<str>,
    source: &TopicMetadata,
) -> Result<Option<String>, StepError> {
    for (index, partition) in &source.partitions {
        let led = partition.leader.ok_or_else(|| {
            stage.source.request_refresh();
            StepError::Waiting(format!("partition {index} has no leader at the source"))
        })?;
        let connection = stage.source.broker(led, Lane::Control).await?;
        let asked = TopicPartition {
            topic: Arc::clone(topic),
            partition: *index,
        };
        let asked = [(asked, LeaderEpoch::NONE)];
        let timeout = stage.request_timeout;
        let answers = list_offsets(&connection, OffsetKind::LogStart, &asked, timeout).await?;
        for (_, answer) in answers {
            let start = answer.map_err(|fault| StepError::Waiting(chain(&fault).to_string()))?;
            if start.offset > stage.prefix_limit {
                return Ok(Some(format!(
                    "partition {index} of the source starts at offset {}, and mirror.fill.prefix_limit allows {} to be filled in front \
                     of it; nothing was deleted",
                    start.offset, stage.prefix_limit
                )));
            }
        }
    }
    Ok(None)
}

fn reason_of(partitions: &[(i32, PartitionValue)], partition: i32) -> Arc<str> {
    let found = partitions.iter().find(|(index, _)| *index == partition);
    let words = found.and_then(|(_, value)| value.error_message.clone());
    words.unwrap_or_else(|| "".into())
}

/// The reason to leave the topic as it is; `None` if there is none. An error that may pass stays an error.
fn lasting(outcome: Result<(), Obstacle>) -> Result<Option<String>, StepError> {
    match outcome {
        Ok(()) => Ok(None),
        Err(Obstacle::Lasting(reason)) => Ok(Some(reason)),
        Err(Obstacle::Passing(error)) => Err(error),
    }
}

/// The partitions that differ themselves, in the topic with this id.
fn differing(
    partitions: &[(i32, PartitionValue)],
    topic_id: TopicId,
) -> impl Iterator<Item = &(i32, PartitionValue)> {
    partitions
        .iter()
        .filter(move |(_, value)| divergence(value).is_some_and(|found| found.differs_in(topic_id)))
}

/// Records that the partitions do not differ any more. Their owners compare both logs again when the mark is gone.
async fn begin_anew(
    stage: &Stage,
    topic: &Arc<str>,
    partitions: &[(i32, PartitionValue)],
    topic_id: TopicId,
) -> Result<(), StepError> {
    let writes = differing(partitions, topic_id).map(|(index, value)| {
        let write = PartitionWrite {
            state: Some(PartitionState::Failed),
            expected_state_epoch: Some(value.state_epoch),
            error_message: Some(REMOVED.into()),
            divergence: Some(Divergence {
                destination_topic_id: topic_id,
                offset: -1,
            }),
            retry_attempt: Some(-1),
            ..PartitionWrite::default()
        };
        (MirrorPartition::new(&stage.mirror, topic, *index), write)
    });
    let answers = stage.states.write(&stage.mirror, writes.collect()).await;
    // If a write is refused, the partition has a new state. The next check sees it.
    answers
        .into_iter()
        .find_map(Result::err)
        .map_or(Ok(()), |reason| Err(unavailable(reason)))
}

/// Keeps the topic as it is. The partitions that differ become FAILED for good, with the reason.
async fn give_up(
    stage: &Stage,
    topic: &Arc<str>,
    partitions: &[(i32, PartitionValue)],
    topic_id: TopicId,
    reason: &str,
) -> Result<(), StepError> {
    let writes = differing(partitions, topic_id).map(|(index, value)| {
        let key = MirrorPartition::new(&stage.mirror, topic, *index);
        let words = value.error_message.as_deref().unwrap_or_default();
        let write = PartitionWrite {
            state: Some(PartitionState::Failed),
            expected_state_epoch: Some(value.state_epoch),
            error_message: Some(format!("{words}, which cannot be done: {reason}").into()),
            retry_attempt: Some(-1),
            ..PartitionWrite::default()
        };
        (key, write)
    });
    let answers = stage.states.write(&stage.mirror, writes.collect()).await;
    // If a write is refused, the partition has a new state. The next check sees it.
    if let Some(reason) = answers.into_iter().find_map(Result::err) {
        return Err(unavailable(reason));
    }
    let repair = match stage.on_divergence {
        OnDivergence::Truncate => "truncated",
        OnDivergence::Fail | OnDivergence::Recreate => "recreated",
    };
    error!(mirror = %stage.mirror, %topic, %reason, "destination topic differs from its source and cannot be {repair}");
    Ok(())
}

/// Deletes the topic with this id, unless its record in the state topic has changed. Waits until the destination does not show it any
/// more.
async fn delete(
    stage: &Stage,
    topic: &Arc<str>,
    topic_id: TopicId,
    as_of: &TopicValue,
) -> Result<(), StepError> {
    let connection = stage.destination.controller().await?;
    if remembered(stage, topic).await? != *as_of {
        return Ok(());
    }
    match delete_topic(&connection, topic, topic_id, stage.request_timeout).await {
        Ok(()) => {
            info!(mirror = %stage.mirror, %topic, %topic_id, "destination topic deleted");
        }
        Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_ID) => {}
        Err(error) => return Err(refused(error, Side::Destination, topic, "Delete", -1)),
    }
    let deadline = Instant::now() + GONE_DEADLINE;
    let mut looks = 0_u32;
    while at_destination(stage, topic)
        .await?
        .is_some_and(|found| found.topic_id == topic_id)
    {
        if Instant::now() >= deadline {
            return Err(StepError::Waiting(
                "the destination still shows the topic that was deleted".into(),
            ));
        }
        looks = looks.saturating_add(1);
        sleep(LOOKS.pause(looks, random())).await;
    }
    Ok(())
}

impl Keeper {
    /// True if the mirror's coordinator is recreating the topic.
    pub(super) fn is_recreated(&self, name: &Arc<str>) -> bool {
        let remembered = self.stage.states.model().topic(&self.stage.mirror, name);
        remembered.is_some_and(|topic| topic.recreating.is_some())
    }

    /// Takes over the topics that the mirror's coordinator has recreated. True if there are any.
    pub(super) fn follow_recreated(&mut self) -> bool {
        let mut renewed = Vec::new();
        for (name, value) in self.stage.states.model().topics(&self.stage.mirror) {
            let Some(topic) = self.topics.get_mut(&name) else {
                continue;
            };
            if value.recreating.is_some() {
                topic.recreating = true;
                topic.missed_at_destination = 0;
            } else if topic.recreating && !topic.busy {
                topic.recreating = false;
                if value.destination_topic_id != topic.entry.destination_topic_id {
                    let ready = Ready {
                        destination_topic_id: value.destination_topic_id,
                        partitions: topic.entry.partitions,
                    };
                    renewed.push((name, ready));
                }
            }
        }
        let any = !renewed.is_empty();
        for (name, ready) in renewed {
            self.renewed(&name, ready);
        }
        any
    }

    /// Queues recreations: those that have begun, and those of topics that differ from their source. Only the mirror's coordinator may
    /// call this.
    pub(super) fn recreate_diverged(&mut self, states: &BTreeMap<MirrorPartition, PartitionValue>) {
        let model = self.stage.states.model();
        let remembered = model.topics(&self.stage.mirror);
        let marked = remembered
            .iter()
            .filter(|(_, value)| value.recreating.is_some())
            .map(|(name, _)| Arc::clone(name));
        let differing = states
            .iter()
            .filter(|(key, value)| {
                let topic = self.topics.get(&key.partition.topic);
                let topic_id = topic.map(|topic| topic.entry.destination_topic_id);
                self.stage.on_divergence != OnDivergence::Fail
                    && topic_id.is_some_and(|id| {
                        divergence(value).is_some_and(|found| found.differs_in(id))
                    })
                    && self.desired(&key.partition.topic) == DesiredState::Mirroring
            })
            .map(|(key, _)| Arc::clone(&key.partition.topic));
        let names: BTreeSet<Arc<str>> = marked.chain(differing).collect();
        for name in names {
            let waits = self.another_source.is_none();
            let Some(topic) = self.topics.get_mut(&name).filter(|_| waits) else {
                continue;
            };
            if !topic.busy && !topic.failed_for_good() {
                topic.busy = true;
                self.waiting.push_back(Work::Recreate(name));
            }
        }
    }

    pub(super) fn recreated(&mut self, name: &Arc<str>, result: Result<Option<Ready>, StepError>) {
        if let Some(topic) = self.topics.get_mut(name) {
            topic.busy = false;
        }
        match result {
            Ok(Some(ready)) => self.renewed(name, ready),
            Ok(None) => {}
            Err(error) => {
                self.look_at_stopped = Some(Instant::now() + RETRIES.cap);
                match error {
                    // The states of the partitions say already why they stand still.
                    StepError::Refused(reason) => self.complain(name, &reason, false),
                    error => self.step_failed(name, error),
                }
            }
        }
    }

    /// Takes over a recreated destination topic. All of its records will be copies, so its configs are held at once.
    pub(super) fn renewed(&mut self, name: &Arc<str>, ready: Ready) {
        let wanted = self.desired(name) == DesiredState::Mirroring;
        let Some(topic) = self.topics.get_mut(name) else {
            return;
        };
        topic.entry.destination_topic_id = ready.destination_topic_id;
        topic.entry.partitions = ready.partitions;
        topic.entry.gate = TopicGate::Unheld;
        topic.entry.shared = Vec::new();
        topic.ready = true;
        topic.recreating = false;
        topic.odd_at_destination = false;
        topic.missed_at_destination = 0;
        topic.said = None;
        topic.hold_wanted = true;
        if wanted && !topic.busy {
            self.queue_hold(name);
        }
    }
}
