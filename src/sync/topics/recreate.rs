//! Deletes a destination topic that differs from its source, and creates it anew, or has the records removed that only it has. The mirror's
//! coordinator does this, and all other sidecars follow. Must not decide: `domain::failback::recreate` does. Must never delete a topic by its name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::own_configs;
use super::rescue::{Which, save_records};
use super::stage::{LOOKS, Ready, Stage, at_destination, at_source, count, wait_for_leaders};
use super::step::create;
use super::step_error::{StepError, refused, unavailable};
use super::truncate::{Obstacle, REMOVED, check_later_steps};
use super::{Keeper, RETRIES, Work};
use crate::domain::failback::recreate::{Next, OnDivergence, Repair, Scene, divergence, next};
use crate::domain::records::align::Shared;
use crate::domain::state_topic::state::DesiredState;
use crate::domain::state_topic::values::{MirrorPartition, PartitionValue, TopicValue};
use crate::domain::topics::desired::TopicGate;
use crate::domain::types::TopicId;
use crate::host::random::random;
use crate::kafka::admin::delete_topic;
use crate::kafka::cluster::Side;
use crate::removal::{Extent, Settings, Subject, Verdict};
use crate::wire::error_code::ErrorCode;

/// After all owners have stopped, late requests may still arrive for so long, from a dead process or a lost connection.
const DRAIN: Duration = Duration::from_secs(1);

/// How long the destination may take to delete a topic. After that, the step is retried.
const GONE_DEADLINE: Duration = Duration::from_secs(15);

/// Most acts in one step. One recreation takes four.
const ACTS: usize = 10;

/// How an act on the old topic has ended.
enum Acted {
    /// The next act follows.
    GoOn,
    /// The topic stays. Its partitions begin anew with this reason.
    Kept(&'static str),
}

/// Does the next acts of a recreation. Returns the new topic once it exists, and `None` if there is nothing to do now. An error is also
/// written into the reasons of the topic's partitions.
pub(super) async fn recreate(
    stage: &Stage,
    topic: &Arc<str>,
    source_topic_id: TopicId,
    shared: Vec<Shared>,
) -> Result<Option<Ready>, StepError> {
    let outcome = act(stage, topic, source_topic_id, &shared).await;
    // A former coordinator must not write over the reasons of its successor.
    if let Err(error) = &outcome
        && remembered(stage, topic).await.is_ok()
    {
        stage.show_obstacle(topic, Some(error.words())).await.ok();
    }
    outcome
}

async fn act(
    stage: &Stage,
    topic: &Arc<str>,
    source_topic_id: TopicId,
    shared: &[Shared],
) -> Result<Option<Ready>, StepError> {
    let mark = |topic_id, recreating| mark(stage, topic, (source_topic_id, topic_id), recreating);
    let settings = Settings {
        mirror: Arc::clone(&stage.mirror),
        on_divergence: stage.on_divergence,
        rescue: stage.rescue,
        replication_factor: stage.replication_factor,
        prefix_limit: stage.prefix_limit,
        config_exclude: stage.config_exclude.clone(),
        request_timeout: stage.request_timeout,
    };
    for _ in 0..ACTS {
        let remembered = remembered(stage, topic).await?;
        let partitions = stage.partition_states(topic).await?;
        let there = at_destination(stage, topic).await?;
        let step = next(&Scene {
            policy: stage.on_divergence,
            desired: remembered.desired,
            marked: remembered.recreating,
            there: there.as_ref().map(|there| there.topic_id),
            partitions: &partitions,
        });
        match step {
            Next::Nothing => return stage.show_obstacle(topic, None).await.map(|()| None),
            Next::Withdraw { topic_id } => {
                mark(topic_id, false).await?;
                info!(
                    mirror = %stage.mirror, %topic, %topic_id,
                    "destination topic is kept: the topic was paused or stopped, or on_divergence was changed"
                );
                continue;
            }
            Next::Create => {
                let source = at_source(stage, topic, source_topic_id).await?;
                create(stage, topic, count(&source), source_topic_id, false).await?;
                wait_for_leaders(stage, topic, count(&source)).await?;
                continue;
            }
            Next::Take { topic_id } => {
                let found = wait_for_leaders(stage, topic, 1).await?;
                if found.topic_id != topic_id {
                    continue;
                }
                mark(topic_id, false).await?;
                info!(mirror = %stage.mirror, %topic, %topic_id, "destination topic recreated");
                return Ok(Some(Ready {
                    destination_topic_id: topic_id,
                    partitions: count(&found),
                }));
            }
            Next::Begin { .. } => {}
            Next::Delete { .. } | Next::Truncate { .. } => sleep(DRAIN).await,
        }
        let Some(there) = there else { continue };
        let deletes = matches!(step, Next::Delete { .. });
        if deletes && own_configs::record(stage, topic, &remembered).await? {
            continue;
        }
        let subject = Subject {
            settings: &settings,
            source: &stage.source,
            destination: &stage.destination,
            name: topic,
            at_source: &at_source(stage, topic, source_topic_id).await?,
            at_destination: &there,
            states: &partitions,
            shared,
            restored_configs: &remembered.restored_configs,
        };
        let acted = match step {
            Next::Begin { .. } => Box::pin(begin(stage, &subject)).await,
            Next::Truncate { .. } => Box::pin(stage.truncate(&subject))
                .await
                .map(|()| Acted::Kept(REMOVED)),
            _ => Box::pin(save_and_delete(stage, &subject, &remembered)).await,
        };
        let (topic_id, is_marked) = (there.topic_id, remembered.recreating.is_some());
        // The act can have taken long. Only the coordinator writes its result.
        self::remembered(stage, topic).await?;
        match acted {
            Ok(Acted::GoOn) => continue,
            Ok(Acted::Kept(reason)) => {
                stage.begin_anew(topic, topic_id, reason).await?;
                // Owners begin anew when the record of the topic has its id and no mark.
                mark(topic_id, false).await?;
            }
            Err(Obstacle::Lasting(obstacle)) => {
                // Under the mark, the owners would replace the reason and begin again.
                if is_marked {
                    mark(topic_id, false).await?;
                }
                stage.give_up(topic, topic_id, &obstacle).await?;
            }
            Err(Obstacle::Passing(error)) => return Err(error),
        }
        return Ok(None);
    }
    Err(StepError::Waiting(
        "the destination topic keeps changing while truemirror recreates it".into(),
    ))
}

/// Compares both logs of these partitions again. A recorded difference can be old, or come from a process that was frozen between two reads.
async fn differs(subject: &Subject<'_>, partitions: Vec<i32>) -> Result<bool, StepError> {
    match subject.compare(partitions).await {
        Verdict::Differs(_) => Ok(true),
        Verdict::Unknown(words) => Err(StepError::Waiting(format!(
            "cannot compare both logs again: {words}"
        ))),
        Verdict::Same | Verdict::BehindStop(_) | Verdict::Fails(_) => Ok(false),
    }
}

fn kept_equal(subject: &Subject<'_>) -> Acted {
    info!(
        mirror = %subject.settings.mirror, topic = %subject.name,
        "destination topic is kept: a second comparison does not find the recorded difference"
    );
    Acted::Kept(
        "a second comparison has found no difference: truemirror keeps the destination topic and goes on",
    )
}

/// Marks the topic if it still differs, and if its repair can be completed. Until then its other partitions go on.
async fn begin(stage: &Stage, subject: &Subject<'_>) -> Result<Acted, Obstacle> {
    let (topic, topic_id) = (subject.name, subject.at_destination.topic_id);
    let mut confirmed = None;
    for (index, value) in subject.states {
        if let Some(found) = divergence(value).filter(|found| found.differs_in(topic_id))
            && differs(subject, vec![*index]).await?
        {
            confirmed = Some((*index, found.offset, value));
            break;
        }
    }
    let Some((partition, offset, value)) = confirmed else {
        return Ok(kept_equal(subject));
    };
    let reason = stage.reason(topic, value, Repair::Unhindered);
    if stage.on_divergence == OnDivergence::Truncate {
        stage.foresee_truncation(subject, partition).await?;
        warn!(
            mirror = %stage.mirror, %topic, partition, offset, %reason,
            "destination topic differs from its source: truemirror removes the records that only the destination has"
        );
    } else {
        check_later_steps(subject, Extent::Topic).await?;
        warn!(
            mirror = %stage.mirror, %topic, partition, offset, %reason, deleted_topic_id = %topic_id,
            deleted_partitions = count(subject.at_destination),
            "destination topic differs from its source: truemirror deletes it with all of its partitions, and copies the topic again \
             from the beginning"
        );
    }
    mark(stage, topic, (subject.at_source.topic_id, topic_id), true).await?;
    stage.show_obstacle(topic, None).await?;
    Ok(Acted::GoOn)
}

/// Saves the records that only the destination has, reads all facts again, and deletes the topic.
async fn save_and_delete(
    stage: &Stage,
    subject: &Subject<'_>,
    marked: &TopicValue,
) -> Result<Acted, Obstacle> {
    let (topic, there) = (subject.name, subject.at_destination);
    let source_topic_id = subject.at_source.topic_id;
    let mut saved_ends = None;
    if stage.rescue {
        saved_ends = Some(subject.ends(Side::Destination).await?);
        let own = subject.own_offsets().await?;
        save_records(
            stage,
            topic,
            source_topic_id,
            there,
            marked,
            Which::Topic(&own),
        )
        .await?;
    }
    at_source(stage, topic, source_topic_id).await?;
    // An operator's `recover` removes the recorded differences, so all partitions count.
    if !differs(subject, subject.common_partitions().collect()).await? {
        return Ok(kept_equal(subject));
    }
    check_later_steps(subject, Extent::Topic).await?;
    // The next act saves the records that a producer has written meanwhile.
    if let Some(saved) = saved_ends
        && saved != subject.ends(Side::Destination).await?
    {
        return Ok(Acted::GoOn);
    }
    delete(stage, topic, there.topic_id).await?;
    Ok(Acted::GoOn)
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

/// Deletes the topic with this id, if the state topic still asks for that and this process still has its lease. Waits until the destination
/// does not show the topic any more.
async fn delete(stage: &Stage, topic: &Arc<str>, topic_id: TopicId) -> Result<(), StepError> {
    let connection = stage.destination.controller().await?;
    let now = remembered(stage, topic).await?;
    if (now.desired, now.recreating) != (DesiredState::Mirroring, Some(topic_id)) {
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
                let name = &key.partition.topic;
                let differs = topic_id.is_some_and(|id| {
                    !id.is_zero() && divergence(value).is_some_and(|found| found.differs_in(id))
                });
                let is_wanted = || {
                    self.stage.on_divergence != OnDivergence::Fail
                        && self.desired(name) == DesiredState::Mirroring
                };
                // The reason can have the remedy of an earlier policy, or the obstacle of a repair that nobody wants any more.
                let is_outdated = || {
                    value.error_message.as_deref()
                        != Some(&self.stage.reason(name, value, Repair::Unhindered))
                };
                differs && (is_wanted() || is_outdated())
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
                    // The reasons of the partitions have the obstacle.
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
