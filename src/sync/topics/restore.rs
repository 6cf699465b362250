//! Gives a stopped topic to its clients: commits the last group offsets, restores the configs, and
//! removes the ACL that denies writes. Must not decide when a topic is stopped.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use tokio::time::sleep;
use tracing::info;
use truemirror_domain::shard::EpochChange;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::configs::{in_words, still_to_be_restored};
use truemirror_domain::topics::desired::ConfigChange;
use truemirror_domain::types::TopicId;
use truemirror_kafka::admin::{AdminError, effective};
use truemirror_kafka::cluster::tools::quoted;
use truemirror_kafka::cluster::{Lane, Topics};

use super::context::Context;
use super::describe::{at_destination, destination_configs};
use super::hand_over;
use super::size_limit::keep_room;
use super::step_error::{StepError, refused_configs};
use crate::configs::alter::alter;
use crate::jobs::polls::PAUSES;
use crate::jobs::source_topics::is_same;

/// Restores a stopped topic: sets the configs that it must have, lets other clients write to it,
/// and writes down that this is done. This happens once. Later changes of the configs are not
/// undone.
pub(super) async fn restore(context: &Context, topic: &Arc<str>) -> Result<(), StepError> {
    // The read model may not show yet that the topic was restored.
    let stored = context.read_record(topic).await?;
    let Some(mut record) = stored.filter(TopicValue::is_to_be_given_back) else {
        return Ok(());
    };

    if record.leader_epochs.are_awaited() {
        // `failover::epochs` raises them, and its record brings the topic here again.
        let copied = vec![(Arc::clone(topic), EpochChange::Copied)];
        return Ok(context
            .states
            .change_epochs(&context.mirror, copied)
            .await?);
    }

    if !is_still_there(context, topic, record.destination_topic_id).await? {
        info!(
            mirror = %context.mirror, %topic,
            "the destination topic was deleted: truemirror does not restore its configs"
        );
        record.restored_configs.clear();
    } else if !record.last_round_made {
        if let Some(groups) = &context.last_round {
            groups.of(topic).await;
        }
        Box::pin(keep_room(context, vec![(topic, &mut record)])).await?;
    }
    record.last_round_made = true;

    let has_configs = !record.restored_configs.is_empty();
    let restored = restore_configs(context, topic, &mut record.restored_configs).await;
    context.write_record(topic, record.clone()).await?;
    if has_configs && restored.is_ok() {
        info!(mirror = %context.mirror, %topic, "original topic configs restored");
    }

    // A refused config must not keep other clients from writing.
    let write_denied = record.write_denied;
    Box::pin(hand_over::lift(context, &[(Arc::clone(topic), record)])).await?;
    if write_denied {
        let read_only = &context.read_only;
        read_only.lift(std::slice::from_ref(topic)).await?;
    }
    restored
}

/// Restores many stopped topics with shared requests, in the order of [`restore`]. Skips a topic
/// that is a special case: [`restore`] runs for each topic afterwards, and also reports errors.
pub(super) async fn restore_together(
    context: &Context,
    topics: &[Arc<str>],
) -> Result<(), StepError> {
    let records = join_all(topics.iter().map(|topic| context.read_record(topic))).await;
    let listed = context.destination.refresh(Topics::Named(topics.to_vec()));
    let listed = listed.await?;

    let mut due: Vec<(Arc<str>, TopicValue)> = Vec::new();
    for (topic, record) in topics.iter().zip(records) {
        if let Some(record) = record?.filter(TopicValue::is_to_be_given_back)
            && !record.leader_epochs.are_awaited()
            && let Some(copy) = listed.topics.get(topic)
            && is_same(record.destination_topic_id, copy)
        {
            due.push((Arc::clone(topic), record));
        }
    }
    if due.is_empty() {
        return Ok(());
    }

    let unchecked = due.iter_mut().filter(|(_, record)| !record.last_round_made);
    Box::pin(keep_room(
        context,
        unchecked.map(|(topic, record)| (&*topic, record)).collect(),
    ))
    .await?;

    let mut rounds = Vec::new();
    let mut changes = Vec::new();
    for (topic, record) in &due {
        if let Some(groups) = &context.last_round
            && !record.last_round_made
        {
            rounds.push(groups.of(topic));
        }
        if !record.restored_configs.is_empty() {
            changes.push((Arc::clone(topic), record.restored_configs.clone()));
        }
    }

    // The task must not yield between the requests, so that one last round serves them all.
    tokio::task::unconstrained(join_all(rounds)).await;

    let connection = context.destination.any(Lane::Control).await?;
    let altered = alter(&connection, &changes, context.request_timeout).await?;
    let taken: BTreeSet<_> = altered.taken.into_iter().collect();

    let mut writes = Vec::new();
    let mut denied = Vec::new();
    for (topic, record) in &mut due {
        let had_configs = !record.restored_configs.is_empty();
        let configs = &mut record.restored_configs;
        configs.retain(|config| !taken.contains(&(Arc::clone(topic), config.clone())));
        if had_configs && configs.is_empty() {
            info!(mirror = %context.mirror, %topic, "original topic configs restored");
        }
        record.last_round_made = true;
        if record.write_denied {
            denied.push(Arc::clone(topic));
        }
        writes.push(context.write_record(topic, record.clone()));
    }
    for written in join_all(writes).await {
        written?;
    }

    Box::pin(hand_over::lift(context, &due)).await?;
    if !denied.is_empty() {
        context.read_only.lift(&denied).await?;
    }
    Ok(())
}

/// False if the destination has no topic of this name, or another one. Checks twice: a lagging
/// broker may say so for a moment.
async fn is_still_there(
    context: &Context,
    topic: &Arc<str>,
    topic_id: TopicId,
) -> Result<bool, StepError> {
    let is_there = async || {
        let copy = at_destination(context, topic).await?;
        Ok(copy.is_some_and(|copy| is_same(topic_id, &copy)))
    };
    if is_there().await? {
        return Ok(true);
    }
    sleep(PAUSES.cap).await;
    is_there().await
}

/// Restores configs of a topic. Only the configs that are not yet restored stay in `configs`.
async fn restore_configs(
    context: &Context,
    topic: &Arc<str>,
    configs: &mut Vec<ConfigChange>,
) -> Result<(), StepError> {
    if configs.is_empty() {
        return Ok(());
    }

    let connection = context.destination.any(Lane::Control).await?;
    let changes = [(Arc::clone(topic), configs.clone())];
    let altered = alter(&connection, &changes, context.request_timeout).await?;
    let is_taken = |config: &ConfigChange| altered.taken.iter().any(|(_, taken)| taken == config);
    configs.retain(|config| !is_taken(config));

    if let Some((_, refusal)) = altered.failed.into_iter().next() {
        let error = AdminError::Refused {
            api: "IncrementalAlterConfigs",
            subject: Arc::clone(topic),
            refusal,
        };
        return Err(refused_configs(error, &context.destination.tools(), topic));
    }

    if !altered.refused.is_empty() {
        let current = destination_configs(context, &connection, topic).await?;
        let exclude = |key: &str| context.excludes(key);
        *configs = still_to_be_restored(std::mem::take(configs), &effective(&current), exclude);
        let mut refusals = altered.refused.into_iter();
        if let Some(refused) = refusals.find(|refused| configs.contains(&refused.change)) {
            let refusal = refused.refusal;
            let (key, value) = refused.change;
            return Err(StepError::refusal(format!(
                "the destination rejects {}: {refusal}; allow it there, or set a different value \
                 with {} --add-config {}=VALUE, or add it to mirror.topics.config_exclude",
                in_words(&key, value.as_deref()),
                context.destination.tools().topic_configs("--alter", topic),
                quoted(&key)
            )));
        }
    }

    if !configs.is_empty() {
        return Err(StepError::Waiting(
            "the response to IncrementalAlterConfigs does not contain the topic".into(),
        ));
    }
    Ok(())
}
