//! Runs one step for one topic: creates or widens it at the destination, holds its configs, or restores them. Must not decide what to
//! change: `domain::topics::desired` does. Must not decide when to retry, or keep anything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::info;

use super::own_configs;
use super::stage::{
    LOOKS, Ready, Stage, at_destination, at_source, count, describe, remember, wait_for_leaders,
};
use super::step_error::{StepError, describe_refused, refused, unavailable};
use crate::domain::error_chain::chain;
use crate::domain::state_topic::values::TopicValue;
use crate::domain::topics::configs::{in_words, still_to_be_restored, to_be_held};
use crate::domain::topics::desired::{
    HeldRule, Hold, Policy, Step, Values, Wanted, creation, held_configs, max_message_bytes,
    next_step, restored_configs, tombstones_kept,
};
use crate::domain::types::{TopicId, TopicPartition};
use crate::host::random::random;
use crate::kafka::admin::{
    AdminError, Configs, NewTopic, create_partitions, create_topic, effective,
    incremental_alter_configs, topic_configs,
};
use crate::kafka::cluster::{Lane, Side};
use crate::kafka::connection::Connection;
use crate::kafka::group_offsets::logs;
use crate::kafka::source_topic::SourceTopic;
use crate::sync::altering::alter;
use crate::sync::source_topics::is_same;
use crate::wire::error_code::ErrorCode;

/// How long the leaders may take to show configs that were set.
const HOLD_DEADLINE: Duration = Duration::from_secs(30);

/// Does `step` for a topic that has `partitions` at the source, and waits until all of its partitions have leaders.
pub(super) async fn prepare(
    stage: &Stage,
    topic: &Arc<str>,
    partitions: i32,
    step: Step,
    source_topic_id: TopicId,
    was_refused: bool,
) -> Result<Ready, StepError> {
    match step {
        Step::Create => create(stage, topic, partitions, source_topic_id, was_refused).await?,
        Step::Grow { to } => grow(stage, topic, to).await?,
        Step::Nothing => {}
        Step::Refuse { reason } => return Err(StepError::Refused(reason)),
    }
    let found = wait_for_leaders(stage, topic, partitions).await?;
    // Somebody else may have created the topic meanwhile, with another number of partitions.
    match next_step(partitions, Some(count(&found))) {
        Step::Nothing => Ok(Ready {
            destination_topic_id: found.topic_id,
            partitions,
        }),
        Step::Refuse { reason } => Err(StepError::Refused(reason)),
        Step::Create | Step::Grow { .. } => Err(StepError::Waiting(
            "the destination has not added all partitions yet".into(),
        )),
    }
}

/// Creates a topic with the held configs. The configs to restore are written down first: the topic may be stopped before it is ever held.
/// If the topic `was_refused` before, the destination is first asked whether it would create the topic. Otherwise every retry would write
/// a record and remove it again. The question counts against the quota, too.
pub(super) async fn create(
    stage: &Stage,
    topic: &Arc<str>,
    partitions: i32,
    source_topic_id: TopicId,
    was_refused: bool,
) -> Result<(), StepError> {
    let source = source_configs(stage, topic).await?;
    let source = source.configs(&Configs::new());
    // The configs are those of the mirrored topic only if the source still has this topic.
    at_source(stage, topic, source_topic_id).await?;
    let exclude = |key: &str| stage.config_exclude.matches(key);
    let policy = Policy {
        config_exclude: &exclude,
        replication_factor: stage.replication_factor,
    };
    let wanted = creation(partitions, &source, policy);
    let mut new = NewTopic {
        name: Arc::clone(topic),
        partitions: wanted.partitions,
        replication_factor: wanted.replication_factor,
        configs: wanted.configs.into_iter().collect(),
    };
    let connection = stage.destination.controller().await?;
    let held = held_configs(&source.effective, &Values::new());
    let in_words = |error| {
        refused(
            error,
            Side::Destination,
            topic,
            "Create",
            stage.replication_factor,
        )
    };
    if was_refused {
        let tried = try_to_create(&connection, &mut new, true, &held, stage).await;
        match tried {
            Err(error) if error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {
                return Err(in_words(error));
            }
            Ok(_) | Err(_) => {}
        }
    }
    let (mirror, name) = (Arc::clone(&stage.mirror), Arc::clone(topic));
    let known = stage.states.topic_here(mirror, name).await;
    let known = known.map_err(unavailable)?;
    let is_new = known.is_none();
    let mut kept = own_configs::recorded(stage, &known.unwrap_or_default().restored_configs);
    own_configs::fit(stage, &connection, &new, &mut kept).await;
    let mut restored = restored_configs(&source, &held, &exclude, &|key| kept.get(key).cloned());
    for (key, value) in kept.into_iter().filter(|(key, _)| !held.contains_key(key)) {
        // The record keeps the config until the topic exists.
        restored.push((Arc::clone(&key), Some(Arc::clone(&value))));
        new.configs.push((key, value));
    }
    let remembered = TopicValue {
        source_topic_id,
        restored_configs: restored,
        ..TopicValue::default()
    };
    remember(stage, topic, remembered).await?;
    let error = match try_to_create(&connection, &mut new, false, &held, stage).await {
        Ok(left_out) => {
            info!(
                mirror = %stage.mirror,
                topic = %topic,
                partitions,
                replication_factor = new.replication_factor,
                "topic created"
            );
            if !left_out.is_empty() {
                // The sync of configs logs each of them, and tries it again.
                info!(
                    mirror = %stage.mirror,
                    topic = %topic,
                    without = %left_out.join(" "),
                    "topic is created without configs that the destination refuses"
                );
            }
            return Ok(());
        }
        Err(error) if error.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => None,
        Err(error) => Some(in_words(error)),
    };
    // If the topic was refused, or somebody else has created it, there is nothing to restore.
    if is_new && matches!(error, None | Some(StepError::Refused(_))) {
        let (mirror, name) = (Arc::clone(&stage.mirror), Arc::clone(topic));
        let forgotten = stage.states.forget_topic(mirror, name).await;
        forgotten.map_err(unavailable)?;
    }
    error.map_or(Ok(()), Err)
}

/// Creates the topic, or only asks whether the destination would. Leaves out the configs that the destination refuses, and returns them.
async fn try_to_create(
    connection: &Connection,
    new: &mut NewTopic,
    validate_only: bool,
    held: &BTreeMap<Arc<str>, HeldRule>,
    stage: &Stage,
) -> Result<Vec<String>, AdminError> {
    let limit = stage.request_timeout;
    let mut left_out = Vec::new();
    let mut created = create_topic(connection, new, validate_only, limit).await;
    if let Err(error) = &created
        && error.code().is_some_and(ErrorCode::blames_a_config)
    {
        left_out = leave_refused_out(connection, new, held, stage).await?;
        if !left_out.is_empty() {
            created = create_topic(connection, new, validate_only, limit).await;
        }
    }
    created.map(|_| left_out)
}

/// Removes the configs that the destination refuses from a topic to be created, and returns them. Tries one further config at a time,
/// beside the held ones.
async fn leave_refused_out(
    connection: &Connection,
    new: &mut NewTopic,
    held: &BTreeMap<Arc<str>, HeldRule>,
    stage: &Stage,
) -> Result<Vec<String>, AdminError> {
    let all = std::mem::take(&mut new.configs).into_iter();
    let (held, copied): (Vec<_>, Vec<_>) = all.partition(|(key, _)| held.contains_key(key));
    new.configs = held;
    let mut left_out = Vec::new();
    for (key, value) in copied {
        let mut tried = new.clone();
        tried.configs.push((Arc::clone(&key), Arc::clone(&value)));
        match create_topic(connection, &tried, true, stage.request_timeout).await {
            Err(error @ AdminError::Request(_)) => return Err(error),
            Err(error) if error.code().is_some_and(ErrorCode::blames_a_config) => {
                left_out.push(format!("{key}={value}"));
            }
            // Other errors show when the topic is created.
            Ok(_) | Err(_) => new.configs = tried.configs,
        }
    }
    Ok(left_out)
}

async fn grow(stage: &Stage, topic: &Arc<str>, to: i32) -> Result<(), StepError> {
    let connection = stage.destination.controller().await?;
    match create_partitions(&connection, topic, to, stage.request_timeout).await {
        Ok(()) => {
            info!(mirror = %stage.mirror, topic = %topic, partitions = to, "partitions added to the destination topic");
            Ok(())
        }
        // Somebody else was faster. The check after this step sees the result.
        Err(error) if error.code() == Some(ErrorCode::INVALID_PARTITIONS) => Ok(()),
        Err(error) => Err(refused(
            error,
            Side::Destination,
            topic,
            "Alter",
            stage.replication_factor,
        )),
    }
}

async fn source_configs(stage: &Stage, topic: &Arc<str>) -> Result<SourceTopic, StepError> {
    let restored = || (stage.upstream).restored(topic, stage.source.leaders().topic_id(topic));
    let before = restored();
    let connection = stage.source.any(Lane::Control).await?;
    let found = describe(&connection, topic, stage.request_timeout).await?;
    let found = found.map(|found| SourceTopic::new(found, &[before, restored()].concat()));
    found.map_err(|refusal| {
        let error = AdminError::Refused {
            api: "DescribeConfigs",
            subject: Arc::clone(topic),
            refusal,
        };
        refused(error, Side::Source, topic, "DescribeConfigs", -1)
    })
}

/// Puts the held configs in force and waits until every leader shows them. The configs to restore are written down first: the source may
/// be gone when they are needed.
pub(super) async fn hold(
    stage: &Stage,
    topic: &Arc<str>,
    (source_topic_id, destination_topic_id): (TopicId, TopicId),
) -> Result<Hold, StepError> {
    let there = source_configs(stage, topic).await?;
    // The configs are those of the mirrored topic only if the source still has this topic.
    at_source(stage, topic, source_topic_id).await?;
    let here = at_destination(stage, topic).await?;
    let Some(here) = here.filter(|here| is_same(destination_topic_id, here)) else {
        return Err(StepError::Waiting(
            "the destination does not have the topic that is mirrored".into(),
        ));
    };
    let connection = stage.destination.any(Lane::Control).await?;
    let found = describe(&connection, topic, stage.request_timeout).await?;
    let found = found.map_err(|refusal| describe_refused(topic, refusal))?;
    let source = there.configs(&found);
    let found = topic_configs(&found);
    let held = held_configs(&source.effective, &found.effective);
    let known = stage
        .states
        .topic_here(Arc::clone(&stage.mirror), Arc::clone(topic));
    let known = known.await.map_err(unavailable)?.unwrap_or_default();
    let is_way_back = stage.upstream.has_copied_into(topic, source_topic_id)
        || stage
            .states
            .model()
            .has_copied_into(topic, destination_topic_id);
    if is_way_back && known.was_with_clients() && stage.last_round.is_some() {
        inherit_commits(stage, topic, count(&here)).await?;
    }
    let known = known.restored_configs;
    let exclude = |key: &str| stage.config_exclude.matches(key);
    let missing = to_be_held(&source, &found, &known, exclude);
    // A config that is held already has lost its former value: take the remembered one.
    let before = |key: &str| match known.iter().find(|(known, _)| **known == *key) {
        Some((_, value)) => value.clone(),
        None => found.own.get(key).cloned(),
    };
    let remembered = TopicValue {
        source_topic_id,
        destination_topic_id,
        restored_configs: restored_configs(&source, &held, &exclude, &before),
        first_partitions: Some(count(&here)),
        ..TopicValue::default()
    };
    remember(stage, topic, remembered).await?;
    if !missing.is_empty() {
        let changes: Vec<_> = missing
            .iter()
            .map(|(key, value)| (Arc::clone(key), Some(Arc::clone(value))))
            .collect();
        incremental_alter_configs(&connection, topic, &changes, stage.request_timeout)
            .await
            .map_err(|error| hold_refused(error, topic, &missing))?;
    }

    let held = wait_until_held(stage, topic, &there, &known).await?;
    match held {
        Ok(max_message_bytes) => {
            if !missing.is_empty() {
                let set: Vec<_> = missing.iter().map(|(k, v)| format!("{k}={v}")).collect();
                info!(
                    mirror = %stage.mirror,
                    topic = %topic,
                    set = %set.join(" "),
                    "topic configs held"
                );
            }
            Ok(Hold {
                max_message_bytes,
                tombstones_kept: tombstones_kept(&source.effective),
            })
        }
        Err(doubt) => Err(StepError::Refused(format!(
            "the configs that a mirrored topic needs are not in force after {} s: {doubt}; something may change them \
             back: look at the topic with kafka-configs.sh --describe --entity-type topics --entity-name {topic}",
            HOLD_DEADLINE.as_secs()
        ))),
    }
}

/// Records that the commits at the destination date from before this copy, with the ends of the logs before the first append.
async fn inherit_commits(
    stage: &Stage,
    topic: &Arc<str>,
    partitions: i32,
) -> Result<(), StepError> {
    let names = (0..partitions).map(|partition| TopicPartition::new(topic, partition));
    let (logs, _) = logs(&stage.destination, names.clone(), stage.request_timeout).await;
    let ends = names.map(|name| {
        let unknown =
            || StepError::Waiting(format!("the destination does not say where {name} ends"));
        Ok((name.partition, *logs.get(&name).ok_or_else(unknown)?.end()))
    });
    let ends = ends.collect::<Result<_, StepError>>()?;
    let written = (stage.states).inherit_commits(&stage.mirror, Arc::clone(topic), ends);
    written.await.map_err(unavailable)
}

/// Waits until every leader shows the held configs. The mirror's coordinator, another sidecar, puts them in force.
pub(super) async fn wait_for_hold(stage: &Stage, topic: &Arc<str>) -> Result<Hold, StepError> {
    let source = source_configs(stage, topic).await?;
    let known = stage.states.model().topic(&stage.mirror, topic);
    let known = known.unwrap_or_default().restored_configs;
    let held = wait_until_held(stage, topic, &source, &known).await?;
    let hold = |max_message_bytes| Hold {
        max_message_bytes,
        tombstones_kept: tombstones_kept(&source.in_force),
    };
    held.map(hold).map_err(|doubt| {
        StepError::Waiting(format!(
            "the process that coordinates the mirror has not set the held configs yet: {doubt}"
        ))
    })
}

/// Waits until every leader has the held configs in force. After a while, returns why one leader has not.
async fn wait_until_held(
    stage: &Stage,
    topic: &Arc<str>,
    source: &SourceTopic,
    known: &[Wanted],
) -> Result<Result<usize, String>, StepError> {
    let deadline = Instant::now() + HOLD_DEADLINE;
    let mut looks = 0_u32;
    loop {
        let doubt = match leaders_hold(stage, topic, source, known).await? {
            Shown::All(max_message_bytes) => return Ok(Ok(max_message_bytes)),
            Shown::NotYet(doubt) => doubt,
        };
        if Instant::now() >= deadline {
            return Ok(Err(doubt));
        }
        looks = looks.saturating_add(1);
        sleep(LOOKS.pause(looks, random())).await;
    }
}

/// Restores a stopped topic: sets the configs that it must have, lets other clients write to it, and writes down that this is done. This
/// happens once. Later changes of the configs are not undone.
pub(super) async fn restore(stage: &Stage, topic: &Arc<str>) -> Result<(), StepError> {
    // Ask the coordinator's own state: the read model may not show yet that the topic was restored.
    let (mirror, name) = (Arc::clone(&stage.mirror), Arc::clone(topic));
    let found = stage.states.topic_here(mirror, name).await;
    let found = found.map_err(unavailable)?;
    let Some(mut value) = found.filter(TopicValue::is_to_be_given_back) else {
        return Ok(());
    };
    if !is_still_there(stage, topic, value.destination_topic_id).await? {
        info!(mirror = %stage.mirror, %topic, "the destination topic was deleted: truemirror does not restore its configs");
        value.restored_configs.clear();
    } else if !value.last_round_made
        && let Some(groups) = &stage.last_round
    {
        groups.of(topic).await;
    }
    value.last_round_made = true;
    let has_configs = !value.restored_configs.is_empty();
    let restored = restore_configs(stage, topic, &mut value.restored_configs).await;
    let write_denied = value.write_denied;
    remember(stage, topic, value).await?;
    if has_configs && restored.is_ok() {
        info!(mirror = %stage.mirror, %topic, "topic has its own configs again");
    }
    // A refused config must not keep other clients from writing.
    if write_denied {
        let read_only = &stage.read_only;
        read_only.lift(std::slice::from_ref(topic)).await?;
    }
    restored
}

/// False if the destination has no topic of this name, or another one. Asks twice: a lagging broker may say so for a moment.
async fn is_still_there(
    stage: &Stage,
    topic: &Arc<str>,
    topic_id: TopicId,
) -> Result<bool, StepError> {
    let is_there = async || {
        let found = at_destination(stage, topic).await?;
        Ok(found.is_some_and(|found| is_same(topic_id, &found)))
    };
    if is_there().await? {
        return Ok(true);
    }
    sleep(LOOKS.cap).await;
    is_there().await
}

/// Restores configs of a topic. `configs` keeps those that are still to be restored.
async fn restore_configs(
    stage: &Stage,
    topic: &Arc<str>,
    configs: &mut Vec<Wanted>,
) -> Result<(), StepError> {
    if configs.is_empty() {
        return Ok(());
    }
    let connection = stage.destination.any(Lane::Control).await?;
    let changes = [(Arc::clone(topic), configs.clone())];
    let altered = alter(&connection, &changes, stage.request_timeout).await?;
    let is_taken = |one: &Wanted| altered.taken.iter().any(|(_, taken)| taken == one);
    configs.retain(|one| !is_taken(one));
    if let Some((_, refusal)) = altered.failed.into_iter().next() {
        let error = AdminError::Refused {
            api: "IncrementalAlterConfigs",
            subject: Arc::clone(topic),
            refusal,
        };
        return Err(refused(error, Side::Destination, topic, "AlterConfigs", -1));
    }
    if !altered.refused.is_empty() {
        let found = describe(&connection, topic, stage.request_timeout).await?;
        let found = found.map_err(|refusal| describe_refused(topic, refusal))?;
        let exclude = |key: &str| stage.config_exclude.matches(key);
        *configs = still_to_be_restored(std::mem::take(configs), &effective(&found), exclude);
        let mut refusals = altered.refused.into_iter();
        if let Some((_, (key, value), refusal)) = refusals.find(|(_, one, _)| configs.contains(one))
        {
            return Err(StepError::Refused(format!(
                "the destination refuses {}: {refusal}; have it allow that, or give the key another value with kafka-configs.sh --alter \
                 --entity-type topics --entity-name {topic}, or name it in mirror.topics.config_exclude",
                in_words(&key, value.as_deref())
            )));
        }
    }
    if !configs.is_empty() {
        return Err(StepError::Waiting(
            "the answer to IncrementalAlterConfigs does not contain the topic".into(),
        ));
    }
    Ok(())
}

enum Shown {
    All(usize),
    NotYet(String),
}

/// Asks every leader of the topic which configs it has in force. Another broker's answer does not say how this leader treats a batch.
async fn leaders_hold(
    stage: &Stage,
    topic: &Arc<str>,
    source: &SourceTopic,
    known: &[Wanted],
) -> Result<Shown, StepError> {
    let listed = stage.destination.leaders();
    let partitions = listed.topics.get(topic).map(|topic| &topic.partitions);
    let partitions = partitions.filter(|partitions| !partitions.is_empty());
    let Some(partitions) = partitions else {
        stage.destination.request_refresh();
        return Ok(Shown::NotYet("no leaders are known".into()));
    };
    let leaders: Option<BTreeSet<_>> = partitions.values().map(|p| p.leader).collect();
    let Some(leaders) = leaders else {
        stage.destination.request_refresh();
        return Ok(Shown::NotYet("a partition has no leader".into()));
    };
    let mut smallest = i64::MAX;
    for leader in leaders {
        let connection = match stage.destination.broker(leader, Lane::Control).await {
            Ok(connection) => connection,
            Err(error) => {
                stage.destination.request_refresh();
                return Ok(Shown::NotYet(chain(&error).to_string()));
            }
        };
        let shown = match describe(&connection, topic, stage.request_timeout).await {
            Ok(Ok(configs)) => configs,
            Ok(Err(refusal)) if refusal.code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
                return Ok(Shown::NotYet(format!("broker {leader}: {refusal}")));
            }
            Ok(Err(refusal)) => return Err(describe_refused(topic, refusal)),
            Err(StepError::Waiting(reason) | StepError::Unreached(reason)) => {
                return Ok(Shown::NotYet(format!("broker {leader}: {reason}")));
            }
            Err(refused) => return Err(refused),
        };
        // Brokers of different versions know different keys.
        let exclude = |key: &str| stage.config_exclude.matches(key);
        let source = source.configs(&shown);
        let shown = topic_configs(&shown);
        let missing = to_be_held(&source, &shown, known, exclude);
        if let Some((key, value)) = missing.first() {
            let found = shown.effective.get(key).map_or("nothing", |found| found);
            return Ok(Shown::NotYet(format!(
                "broker {leader} has {key}={found} instead of {value}"
            )));
        }
        smallest = smallest.min(max_message_bytes(&shown.effective).unwrap_or(i64::MAX));
    }
    Ok(Shown::All(usize::try_from(smallest).unwrap_or(usize::MAX)))
}

fn hold_refused(error: AdminError, topic: &str, missing: &[(Arc<str>, Arc<str>)]) -> StepError {
    match refused(error, Side::Destination, topic, "AlterConfigs", -1) {
        // Brackets, because the commas of a list would separate configs.
        StepError::Refused(reason) => StepError::Refused(format!(
            "{reason}; or set what is needed by hand: kafka-configs.sh --alter --entity-type topics --entity-name {topic} \
             --add-config '{}'",
            missing
                .iter()
                .map(|(key, value)| format!("{key}=[{value}]"))
                .collect::<Vec<_>>()
                .join(",")
        )),
        waiting => waiting,
    }
}
