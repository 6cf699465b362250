//! The last step of a switch or failover. The topic is *stopped* by then, which means that it is no
//! longer mirrored, and this file hands it over to clients: it syncs the final consumer offsets,
//! restores the configs that were overridden during mirroring, and removes the ACLs that deny
//! access. The caller decides when a topic is stopped.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use tokio::time::sleep;
use tracing::{info, warn};
use truemirror_domain::shard::EpochChange;
use truemirror_domain::state_topic::notes::Note;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::fence::FenceKind;
use truemirror_domain::types::TopicId;
use truemirror_kafka::admin::effective;
use truemirror_kafka::cluster::{Lane, Topics};

use super::context::Context;
use super::describe::at_destination;
use super::role_changes::await_log_starts;
use super::size_limit::raise_retention_bytes;
use super::step_error::{StepError, refused_configs};
use super::time_limit::suspend_retention_ms;
use crate::configs::final_changes::{FinalChanges, Mismatches, Restorations};
use crate::jobs::polls::PAUSES;
use crate::jobs::source_topics::is_same;

/// Restores a stopped topic: sets its final configs, lets clients write to it, and records that
/// this is done. This happens only once, so later config changes are not undone.
pub(super) async fn restore(context: &Context, topic: &Arc<str>) -> Result<(), StepError> {
    // Read the current state record. The cached one may not show yet that the topic was restored.
    let stored = context.read_record(topic).await?;
    let Some(mut record) = stored.filter(TopicValue::is_to_be_given_back) else {
        return Ok(());
    };

    if record.leader_epochs.are_awaited() {
        // The leader epochs must be raised first (`--raise-epochs`). Record that all records are
        // copied, so that `failover::epochs` can start. When it has recorded its result, the topic
        // is queued for this step again.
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
        record.last_round_made = true;
    }
    Box::pin(hand_to_clients(context, vec![(Arc::clone(topic), record)])).await
}

/// Restores many stopped topics with shared requests. Skips a topic that is a special case:
/// [`restore`] runs for each topic afterwards, and also reports errors.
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
    Box::pin(hand_to_clients(context, due)).await
}

/// Hands the `due` topics over to clients. Fails if a topic still has its config overrides
/// afterwards.
async fn hand_to_clients(
    context: &Context,
    mut due: Vec<(Arc<str>, TopicValue)>,
) -> Result<(), StepError> {
    let requests = final_changes(context).await?;
    let first_attempts = due.iter().filter(|(_, record)| !record.last_round_made);
    let activated = first_attempts.map(|(topic, _)| Arc::clone(topic)).collect();
    let (plans, (), ()) = tokio::join!(
        plan_changes(context, &requests, &due),
        sync_last_offsets(context, &due),
        await_log_starts(context, activated)
    );
    let plans = plans?;

    let mut restored = BTreeSet::new();
    let outcome = restore_configs(context, &requests, &plans, &mut restored).await;

    // Remove the ACLs that deny Read first. A topic counts as ready for clients as soon as its
    // state record shows neither config overrides nor an ACL that denies Write.
    let topics: Vec<_> = due.iter().map(|(topic, _)| Arc::clone(topic)).collect();
    context.fences.lift(FenceKind::Read, &topics).await?;

    let mut writes = Vec::new();
    for (topic, record) in &mut due {
        record.last_round_made = true;
        record.restored_configs = match plans.get(topic) {
            Some(plan) if !restored.contains(topic) => plan.changes(),
            _ => Vec::new(),
        };
        writes.push(context.write_record(topic, record.clone()));
    }
    for written in join_all(writes).await {
        written?;
    }

    // The ACLs that deny Write are removed even if the configs could not be restored. That error
    // must not keep clients from writing.
    context.fences.lift(FenceKind::Write, &topics).await?;
    context.fences.lift(FenceKind::ReadOnly, &topics).await?;
    outcome
}

async fn final_changes(context: &Context) -> Result<FinalChanges, StepError> {
    Ok(FinalChanges {
        connection: context.destination.any(Lane::Control).await?,
        timeout: context.request_timeout,
    })
}

async fn sync_last_offsets(context: &Context, due: &[(Arc<str>, TopicValue)]) {
    let Some(groups) = &context.last_round else {
        return;
    };
    let unsynced = due.iter().filter(|(_, record)| !record.last_round_made);
    let rounds: Vec<_> = unsynced.map(|(topic, _)| groups.of(topic)).collect();

    // The task must not yield between the requests, so that a single final sync of the consumer
    // offsets serves all topics.
    tokio::task::unconstrained(join_all(rounds)).await;
}

async fn plan_changes(
    context: &Context,
    requests: &FinalChanges,
    due: &[(Arc<str>, TopicValue)],
) -> Result<Restorations, StepError> {
    let topics_with = |fits: fn(&TopicValue) -> bool| -> Vec<Arc<str>> {
        let fitting = due.iter().filter(|(_, record)| fits(record));
        fitting.map(|(topic, _)| Arc::clone(topic)).collect()
    };

    let overridden = topics_with(|record| !record.restored_configs.is_empty());
    let exclude = &context.settings.config_exclude;
    let mut plans = requests
        .plan(&context.states, &context.mirror, overridden, exclude)
        .await?;

    // Only the first attempt may raise `retention.bytes`. After that, the state record already has
    // the raised value, which must not be raised again.
    let unmeasured = topics_with(|record| !record.last_round_made);
    Box::pin(raise_retention_bytes(context, unmeasured, &mut plans)).await?;
    Box::pin(suspend_retention_ms(context, &mut plans)).await?;
    Ok(plans)
}

/// False if the destination has no topic of this name, or one with a different ID. Checks twice: a
/// lagging broker may say so for a moment.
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

/// Changes the configs, and adds each topic that needs no further attempt to `restored`. A value
/// that the destination rejects is only recorded as a mismatch, because it must not hold up a
/// failover.
async fn restore_configs(
    context: &Context,
    requests: &FinalChanges,
    plans: &Restorations,
    restored: &mut BTreeSet<Arc<str>>,
) -> Result<(), StepError> {
    let outcomes = requests.apply(plans).await?;
    let mismatches = requests.confirm(plans, &outcomes).await?;

    // Record the mismatches before the stop completes. The reverse mirror can start as soon as it
    // has, and must find them.
    note_mismatches(context, &mismatches).await?;
    restored.extend(mismatches.into_keys());

    let failed = outcomes
        .into_iter()
        .find(|(topic, _)| !restored.contains(topic));
    match failed {
        None => Ok(()),
        Some((topic, Err(error))) => {
            Err(refused_configs(error, &context.destination.tools(), &topic))
        }
        Some((_, Ok(_))) => Err(StepError::Waiting(
            "the destination does not report the restored configs".into(),
        )),
    }
}

async fn note_mismatches(context: &Context, by_topic: &Mismatches) -> Result<(), StepError> {
    let mirror = &context.mirror;
    let mut notes = Vec::new();
    for (topic, mismatches) in by_topic {
        if mismatches.is_empty() {
            info!(%mirror, %topic, "original topic configs restored");
            continue;
        }

        for mismatch in mismatches {
            warn!(
                %mirror, %topic, key = %mismatch.key,
                "the topic has {mismatch} on {}; truemirror status shows how to correct it",
                context.destination.name()
            );
        }
        notes.push((
            Arc::clone(topic),
            Note::ConfigMismatches(mismatches.clone()),
        ));
    }

    if !notes.is_empty() {
        context.states.set_each_note(mirror, notes).await?;
    }
    Ok(())
}

/// Clears the recorded mismatches (configs that could not be restored) if an operator has changed
/// those configs since.
pub(super) async fn review_mismatches(context: &Context) -> Result<(), StepError> {
    let noted = context.states.model().config_mismatches(&context.mirror);
    if noted.is_empty() {
        return Ok(());
    }

    let keys = noted
        .values()
        .flatten()
        .map(|mismatch| Arc::clone(&mismatch.key))
        .collect();
    let topics: Vec<_> = noted.into_keys().collect();
    let described = final_changes(context)
        .await?
        .describe(&topics, &keys)
        .await?;

    let values = described
        .into_iter()
        .map(|(topic, configs)| (topic, effective(&configs)))
        .collect();
    Ok(context
        .states
        .end_changed_mismatches(&context.mirror, values)
        .await?)
}
