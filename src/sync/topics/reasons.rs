//! The partitions of a diverged topic are FAILED, with a reason that operators see. This file reads
//! and rewrites those reasons in the state topic, so that they show the progress of the repair, or
//! what blocks it. `recreate` performs the repair.

use std::sync::Arc;

use tracing::error;
use truemirror_domain::failback::recreate::{OnDivergence, PresentRepair, Repair, divergence};
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::shard::PartitionWrite;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::{Divergence, MirrorPartition, PartitionValue};
use truemirror_domain::types::TopicId;

use super::context::Context;
use super::step_error::StepError;

/// Reads the current states of the topic's partitions from the processes that write them to the
/// state topic. Leaves out partitions without a state.
pub(super) async fn partition_states(
    context: &Context,
    topic: &Arc<str>,
) -> Result<Vec<(i32, PartitionValue)>, StepError> {
    let recorded = context
        .states
        .model()
        .partitions_of(&context.mirror)
        .into_keys();
    let keys: Vec<_> = recorded
        .filter(|key| key.partition.topic == *topic)
        .collect();
    let responses = context.states.read(&context.mirror, keys.clone()).await;

    let mut states = Vec::with_capacity(keys.len());
    for (key, response) in keys.into_iter().zip(responses) {
        let (value, _) = response?;
        states.extend(value.map(|value| (key.partition.partition, value)));
    }
    Ok(states)
}

/// Returns the reason that a diverged partition should show, given the current `on_divergence`
/// policy and the state of the `repair`.
pub(super) fn present_reason(
    context: &Context,
    topic: &str,
    value: &PartitionValue,
    repair: Repair<'_>,
) -> Reason {
    let present = PresentRepair {
        mirror: &context.mirror,
        topic,
        policy: context.settings.on_divergence,
        repair,
    };
    let recorded = value.reason.as_deref().cloned().unwrap_or_default();
    present.reason(recorded, value.divergence)
}

/// Returns the reason that the partition should show, if the stored one has a different remedy,
/// blocker or code.
pub(super) fn changed_reason(
    context: &Context,
    topic: &str,
    value: &PartitionValue,
    repair: Repair<'_>,
) -> Option<Reason> {
    let present = present_reason(context, topic, value, repair);
    let is_recorded = value.reason.as_deref() == Some(&present);
    (!is_recorded).then_some(present)
}

/// Puts the current policy and the blocker, if any, into the reasons of all partitions that are
/// waiting for the repair.
pub(super) async fn show_blocker(
    context: &Context,
    topic: &Arc<str>,
    blocker: Option<&str>,
) -> Result<(), StepError> {
    let repair = blocker.map_or(Repair::Unhindered, Repair::Waits);
    rewrite(context, topic, |value, recorded| {
        let reason = changed_reason(context, topic, value, repair)?;
        Some((reason, Some(recorded)))
    })
    .await
}

/// Records that the partitions no longer differ. The processes that mirror them compare both logs
/// again, once the topic is no longer marked as being repaired.
pub(super) async fn clear_divergence(
    context: &Context,
    topic: &Arc<str>,
    topic_id: TopicId,
    reason: &str,
) -> Result<(), StepError> {
    rewrite(context, topic, |_, recorded| {
        let waits = Divergence {
            offset: -1,
            ..recorded
        };
        recorded
            .differs_in(topic_id)
            .then(|| (Reason::new(Code::AwaitsRepair, reason), Some(waits)))
    })
    .await
}

/// Abandons the repair, and leaves the topic unchanged. The diverged partitions become FAILED
/// without retries, with the `blocker` in their reason.
pub(super) async fn give_up(
    context: &Context,
    topic: &Arc<str>,
    topic_id: TopicId,
    blocker: &str,
) -> Result<(), StepError> {
    rewrite(context, topic, |value, recorded| {
        let reason = present_reason(context, topic, value, Repair::GivenUp(blocker));
        recorded.differs_in(topic_id).then_some((reason, None))
    })
    .await?;

    let repair = match context.settings.on_divergence {
        OnDivergence::Truncate => "truncated",
        OnDivergence::Fail | OnDivergence::Recreate => "recreated",
    };
    error!(
        mirror = %context.mirror, %topic, reason = %blocker,
        "destination topic has diverged from its source and cannot be {repair}"
    );
    Ok(())
}

/// Rewrites the state of each diverged partition with the reason and the divergence that `change`
/// returns for it. `None` leaves the partition as it is.
async fn rewrite(
    context: &Context,
    topic: &Arc<str>,
    change: impl Fn(&PartitionValue, Divergence) -> Option<(Reason, Option<Divergence>)> + Send,
) -> Result<(), StepError> {
    let mut writes = Vec::new();
    for (index, value) in partition_states(context, topic).await? {
        let Some((reason, divergence)) =
            divergence(&value).and_then(|recorded| change(&value, recorded))
        else {
            continue;
        };

        let write = PartitionWrite {
            state: Some(PartitionState::Failed),
            expected_state_epoch: Some(value.state_epoch),
            reason: Some(Arc::new(reason)),
            divergence,
            retry_attempt: Some(-1),
            ..PartitionWrite::default()
        };
        writes.push((MirrorPartition::new(&context.mirror, topic, index), write));
    }

    let responses = context.states.write(&context.mirror, writes).await;
    // If a write is rejected, the partition has a newer state. The reconciler sees it when it next
    // reads the state topic.
    let failure = responses.into_iter().find_map(Result::err);
    failure.map_or(Ok(()), |reason| Err(reason.into()))
}
