//! The last step of a switch or failover: restores the configs that were overridden during
//! mirroring. It runs while clients already write, apart from the configs that `writable` needs
//! first. Each topic is restored only once, so later config changes are not undone.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::sleep;
use tracing::{info, warn};
use truemirror_domain::state_topic::notes::Note;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::desired::Hold;
use truemirror_kafka::admin::effective;
use truemirror_kafka::cluster::{Lane, Topics};

use super::time_limit::suspend_retention_ms;
use crate::configs::final_changes::{FinalChanges, Mismatches, Restorations};
use crate::jobs::polls::PAUSES;
use crate::jobs::source_topics::is_same;
use crate::topics::context::Context;
use crate::topics::describe::at_destination;
use crate::topics::step_error::{StepError, refused_configs};

/// The topics of one step, each with its overrides if this process has seen them in force.
pub(crate) type StoppedTopics = BTreeMap<Arc<str>, Option<Hold>>;

pub(crate) type Records = BTreeMap<Arc<str>, TopicValue>;

/// The topics of a step that still have their overrides, each with the cause.
pub(crate) type Failures = BTreeMap<Arc<str>, StepError>;

/// Restores the configs of topics that are writable already.
#[truemirror_host::boxed]
pub(crate) async fn restore(
    context: &Context,
    topics: &StoppedTopics,
) -> Result<Failures, StepError> {
    context
        .states
        .model()
        .give_way_to_move(&context.mirror)
        .await;

    let mut records = read_records(context, topics, TopicValue::awaits_restore).await?;
    if records.is_empty() {
        return Ok(Failures::new());
    }
    forget_deleted(context, &mut records).await?;

    let overridden = records
        .iter()
        .filter(|(_, record)| !record.restored_configs.is_empty());
    let overridden = overridden.map(|(topic, _)| Arc::clone(topic)).collect();
    let mut plans = plan_changes(context, overridden).await?;
    for plan in plans.values_mut() {
        plan.keep_values_of_owner();
    }

    let failures = apply_plans(context, &plans, &mut records).await;
    context.write_records(records).await?;
    Ok(failures)
}

/// Reads the current state records of those `topics` that are due. The read model may not show yet
/// that a step was done.
pub(crate) async fn read_records(
    context: &Context,
    topics: &StoppedTopics,
    is_due: impl Fn(&TopicValue) -> bool,
) -> Result<Records, StepError> {
    let (_, mut records) = context.states.records_here(&context.mirror).await?;
    records.retain(|topic, record| topics.contains_key(topic) && is_due(record));
    Ok(records)
}

/// Leaves nothing to restore in the records of the topics that the destination no longer has, or
/// has with a different ID.
pub(crate) async fn forget_deleted(
    context: &Context,
    records: &mut Records,
) -> Result<(), StepError> {
    let names = Topics::Named(records.keys().cloned().collect());
    let listed = context.destination.refresh(names).await?;
    let is_missing = |(topic, record): &(&Arc<str>, &mut TopicValue)| {
        let copy = listed.topics.get(*topic);
        !copy.is_some_and(|copy| is_same(record.destination_topic_id, copy))
    };
    let missing: Vec<_> = records.iter_mut().filter(is_missing).collect();
    if missing.is_empty() {
        return Ok(());
    }

    // A lagging broker may lack a topic for a moment, so each is checked a second time.
    sleep(PAUSES.cap).await;
    for (topic, record) in missing {
        let copy = at_destination(context, topic).await?;
        if !copy.is_some_and(|copy| is_same(record.destination_topic_id, &copy)) {
            info!(
                mirror = %context.mirror, %topic,
                "the destination topic was deleted: truemirror does not restore its configs"
            );
            record.restored_configs.clear();
            record.last_round_made = true;
        }
    }
    Ok(())
}

async fn final_changes(context: &Context) -> Result<FinalChanges, StepError> {
    Ok(FinalChanges {
        connection: context.destination.any(Lane::Changes).await?,
        timeout: context.request_timeout,
    })
}

pub(crate) async fn plan_changes(
    context: &Context,
    topics: Vec<Arc<str>>,
) -> Result<Restorations, StepError> {
    let exclude = &context.settings.config_exclude;
    let requests = final_changes(context).await?;
    let mut plans = requests
        .plan(&context.states, &context.mirror, topics, exclude)
        .await?;

    Box::pin(suspend_retention_ms(context, &mut plans)).await?;
    Ok(plans)
}

/// Changes the configs, and leaves nothing to restore in the record of each topic that needs no
/// further attempt.
pub(crate) async fn apply_plans(
    context: &Context,
    plans: &Restorations,
    records: &mut Records,
) -> Failures {
    let failures = change_configs(context, plans)
        .await
        .unwrap_or_else(|error| {
            let topics = plans.keys();
            topics
                .map(|topic| (Arc::clone(topic), error.clone()))
                .collect()
        });

    for (topic, record) in records {
        if plans.contains_key(topic) && !failures.contains_key(topic) {
            record.restored_configs.clear();
        }
    }
    failures
}

/// A value that the destination rejects is only recorded as a mismatch, because it must not hold up
/// a failover.
async fn change_configs(context: &Context, plans: &Restorations) -> Result<Failures, StepError> {
    let requests = final_changes(context).await?;
    let outcomes = requests.apply(plans).await?;
    let mismatches = requests.confirm(plans, &outcomes).await?;

    // Record the mismatches before the stop completes. The reverse mirror can start as soon as it
    // has, and must find them.
    note_mismatches(context, &mismatches).await?;

    let unconfirmed = outcomes
        .into_iter()
        .filter(|(topic, _)| !mismatches.contains_key(topic));
    let failures = unconfirmed.map(|(topic, outcome)| {
        let error = match outcome {
            Err(error) => refused_configs(error, &context.destination.tools(), &topic),
            Ok(_) => {
                StepError::Waiting("the destination does not report the restored configs".into())
            }
        };
        (topic, error)
    });
    Ok(failures.collect())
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
pub(crate) async fn review_mismatches(context: &Context) -> Result<(), StepError> {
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

    let values: Vec<_> = described
        .into_iter()
        .map(|(topic, configs)| (topic, effective(&configs)))
        .collect();
    let ending = context
        .states
        .decide(&context.mirror, move |draft, mirror| {
            for (topic, effective) in values {
                draft.end_changed_mismatches(mirror, &topic, &effective);
            }
        });
    Ok(ending.await?)
}
