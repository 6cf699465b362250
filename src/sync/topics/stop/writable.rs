//! Makes stopped topics writable: syncs the last consumer offsets of a failover, restores the
//! configs that clients would notice, and removes the ACLs that deny access. Clients are waiting,
//! so all topics share each request, and `restore` does the rest afterwards.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use truemirror_domain::shard::EpochChange;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::fence::FenceKind;
use truemirror_domain::topics::restore_order::{Overrides, RestoreOrder};
use truemirror_kafka::admin::default_values;

use super::restore::{
    Failures, Records, StoppedTopics, apply_plans, forget_deleted, plan_changes, read_records,
};
use super::role_changes::await_log_starts;
use super::size_limit::raise_retention_bytes;
use crate::configs::final_changes::Restorations;
use crate::topics::context::Context;
use crate::topics::describe::destination_defaults;
use crate::topics::step_error::StepError;

/// Hands these topics to their clients. All their partitions must be STOPPED.
#[truemirror_host::boxed]
pub(crate) async fn make_writable(
    context: &Context,
    topics: &StoppedTopics,
) -> Result<Failures, StepError> {
    let is_due = |record: &TopicValue| record.is_to_be_given_back() && !record.is_writable();
    let mut records = read_records(context, topics, is_due).await?;
    leave_to_epoch_raise(context, &mut records).await?;
    if records.is_empty() {
        return Ok(Failures::new());
    }
    forget_deleted(context, &mut records).await?;

    // An earlier attempt may have failed only to remove the ACLs. Clients may be writing to such a
    // topic, so nothing else is repeated for it.
    let mut untouched = records.clone();
    untouched.retain(|_, record| !record.last_round_made);
    let (failures, (), ()) = tokio::join!(
        restore_urgent_configs(context, topics, &untouched, &mut records),
        sync_last_offsets(context, &untouched),
        await_log_starts(context, untouched.keys().cloned().collect())
    );
    let failures = failures?;

    // The ACLs that deny Read go first, because a topic counts as writable as soon as its record
    // shows no ACL that denies Write. A config that was rejected does not keep clients waiting.
    let names: Vec<_> = records.keys().cloned().collect();
    context.fences.lift(FenceKind::Read, &names).await?;
    for record in records.values_mut() {
        record.last_round_made = true;
    }
    context.write_records(records).await?;
    context.fences.lift(FenceKind::Write, &names).await?;
    context.fences.lift(FenceKind::ReadOnly, &names).await?;
    Ok(failures)
}

/// Takes out the topics whose leader epochs must be raised first, and records that
/// `failover::epochs` can start. Its result queues them for this step again.
async fn leave_to_epoch_raise(context: &Context, records: &mut Records) -> Result<(), StepError> {
    let awaiting = records.extract_if(.., |_, record| record.leader_epochs.are_awaited());
    let copied: Vec<_> = awaiting
        .map(|(topic, _)| (topic, EpochChange::Copied))
        .collect();
    if !copied.is_empty() {
        context
            .states
            .change_epochs(&context.mirror, copied)
            .await?;
    }
    Ok(())
}

/// A planned switch needs no further round, because it has synced the offsets after the last write
/// to the source.
async fn sync_last_offsets(context: &Context, topics: &Records) {
    let Some(groups) = &context.last_round else {
        return;
    };
    let switched = context.noted_topics(NoteKind::Switched);
    let failed_over = topics.keys().filter(|topic| !switched.contains(*topic));
    let rounds: Vec<_> = failed_over.map(|topic| groups.of(topic)).collect();

    // The task must not yield between the requests, so that one round serves all topics.
    tokio::task::unconstrained(join_all(rounds)).await;
}

/// Restores the configs that cannot wait, and chooses the size limits. Afterwards `records` have
/// the values that are left to restore.
async fn restore_urgent_configs(
    context: &Context,
    topics: &StoppedTopics,
    untouched: &Records,
    records: &mut Records,
) -> Result<Failures, StepError> {
    let mut orders = restore_orders(context, topics, untouched).await?;
    orders.retain(|_, order| *order != RestoreOrder::Later);
    if orders.is_empty() {
        return Ok(Failures::new());
    }

    let names: Vec<_> = orders.keys().cloned().collect();
    let mut plans = plan_changes(context, names.clone()).await?;
    Box::pin(raise_retention_bytes(context, names, &mut plans)).await?;
    for (topic, plan) in &plans {
        if let Some(record) = records.get_mut(topic) {
            record.restored_configs = plan.changes();
        }
    }

    let is_first = |(topic, _): &(Arc<str>, _)| orders.get(topic) == Some(&RestoreOrder::First);
    let first: Restorations = plans.into_iter().filter(is_first).collect();
    Ok(apply_plans(context, &first, records).await)
}

async fn restore_orders(
    context: &Context,
    topics: &StoppedTopics,
    records: &Records,
) -> Result<BTreeMap<Arc<str>, RestoreOrder>, StepError> {
    let broker_defaults = default_values(&destination_defaults(context).await?);
    let model = context.states.model();

    let overridden = records
        .iter()
        .filter(|(_, record)| !record.restored_configs.is_empty());
    let orders = overridden.map(|(topic, record)| {
        let source_retention = model.source_retention(&context.mirror, topic);
        let hold = topics.get(topic).copied().flatten();
        let overrides = Overrides {
            restored: &record.restored_configs,
            source_retention: source_retention.as_ref(),
            max_message_bytes: hold.map(|hold| hold.max_message_bytes),
            broker_defaults: &broker_defaults,
        };
        (Arc::clone(topic), overrides.restore_order())
    });
    Ok(orders.collect())
}
