//! Repairs a diverged destination topic, by recreating it or by calling `truncate`. Only the
//! process that coordinates the mirror does this. It first sets a *repair mark* in the topic's
//! state record, which makes the owners of its partitions stop appending. The mark is the field
//! `recreating`, also for a truncation, and has nothing to do with the marks of offset sync.
//! `domain::failback::recreate` chooses each action. A topic is never deleted by name.
//!
//! # Why a deletion is safe
//!
//! - The topic is marked first, and every owner has recorded that it has stopped. So truemirror no
//!   longer appends.
//! - `domain::gate` has allowed removing the records that exist only on the destination, and the
//!   log end offsets have not moved since. They may move only if the configuration discards such
//!   records without approval or rescue.
//! - Both logs are compared again, and still differ. If so configured, the records that exist only
//!   on the destination were saved to a rescue topic before that.
//! - The state topic says where each consumer group resumes. `groups::inherited` commits those
//!   offsets afterwards.
//! - No transaction is open, and the destination is proved to be the topic's standby, so its
//!   clients use the other cluster.
//! - The topic's state record is read last, and still has the mark. That read succeeds only while
//!   this process certainly coordinates the mirror.
//! - The request names the topic ID, so it cannot hit a later topic of the same name.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tracing::{info, warn};
use truemirror_domain::failback::planner::Standby;
use truemirror_domain::failback::recreate::{Inputs, Next, OnDivergence, Repair, divergence, next};
use truemirror_domain::gate::Clearance;
use truemirror_domain::names::abridged;
use truemirror_domain::reasons::recover_command;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::values::{PartitionValue, TopicValue};
use truemirror_domain::types::TopicId;
use truemirror_kafka::admin::delete_topic;
use truemirror_kafka::admin::replication::replication_factor_of;
use truemirror_removal::{ClusterGroupOffsets, Extent, GroupMoves, Subject, TopicComparison};
use truemirror_wire::error_code::ErrorCode;

use super::rescue::{RescueScope, save_records};
use super::truncate::{
    TRUNCATED_REASON, check_later_steps, give_partitions_back, precheck_truncation, truncate,
};
use crate::jobs::polls::{PAUSES, Polls};
use crate::topics::context::Context;
use crate::topics::describe::{at_destination, at_source, count, wait_for_leaders};
use crate::topics::discovery::source_without_ids::note_if_recreated;
use crate::topics::events::Ready;
use crate::topics::prepare::create::{create, create_from_record};
use crate::topics::prepare::hand_over::take_over;
use crate::topics::prepare::own_configs;
use crate::topics::reasons::{self, clear_divergence, give_up, partition_states, show_blocker};
use crate::topics::safeguards::expired::{ExpiryCheckpoint, note_expired};
use crate::topics::safeguards::permit::{
    AllowedRemoval, ask_gate, prove_standby, update_permit_after_truncation,
};
use crate::topics::safeguards::repair_guard::{destination_ends, note_repair, repair_guard};
use crate::topics::safeguards::transactions::{
    ensure_transactions_ended, ensure_transactions_ended_or_alive,
};
use crate::topics::step_error::{NO_REPLICATION_FACTOR, RepairError, StepError, refused};

/// How long late requests from a dead process or a lost connection may still arrive after all
/// owners have stopped.
pub(crate) const LATE_REQUEST_WAIT: Duration = Duration::from_secs(1);

/// How long the destination may take to delete a topic. After that, the step is retried.
const GONE_DEADLINE: Duration = Duration::from_secs(15);

/// The maximum number of actions in one step. A recreation takes four: mark, delete, create, and
/// remove the mark.
const MAX_ACTIONS: usize = 10;

/// The outcome of an action on the old topic.
enum ActionOutcome {
    /// The next action follows.
    Continue,
    /// The topic is kept, and its partitions restart with this reason.
    Kept(&'static str),
}

/// Performs the next actions of a repair. Returns the new topic once it exists, and `None` if there
/// is nothing to do now. An error is also written into the reasons of the topic's partitions.
pub(crate) async fn recreate(
    context: &Context,
    topic: &Arc<str>,
    source_topic_id: TopicId,
) -> Result<Option<Ready>, StepError> {
    let outcome = run_actions(context, topic, source_topic_id).await;
    // Reading the state record succeeds only while this process coordinates the mirror. Afterwards
    // it must not overwrite the reasons that its successor has written.
    if let Err(error) = &outcome
        && context.read_record(topic).await.is_ok()
    {
        show_blocker(context, topic, Some(&error.text())).await.ok();
    }
    outcome
}

/// Reads the facts and performs the next action, until the repair has ended or must wait. Each
/// action is chosen from the state topic and the metadata alone, so another process can resume
/// after any of them.
async fn run_actions(
    context: &Context,
    topic: &Arc<str>,
    source_topic_id: TopicId,
) -> Result<Option<Ready>, StepError> {
    let ids = |destination| BySide {
        source: source_topic_id,
        destination,
    };

    for _ in 0..MAX_ACTIONS {
        let record = context.read_record(topic).await?.unwrap_or_default();
        let partitions = partition_states(context, topic).await?;
        let copy = at_destination(context, topic).await?;
        let step = next(&Inputs {
            policy: context.settings.on_divergence,
            desired: record.desired,
            marked: record.recreating,
            destination_id: copy.as_ref().map(|copy| copy.topic_id),
            partitions: &partitions,
        });

        match step {
            Next::Nothing => return show_blocker(context, topic, None).await.map(|()| None),
            // The topic is marked, but the repair is no longer wanted.
            Next::Withdraw { topic_id } => {
                give_partitions_back(context, topic).await?;
                remove_mark(context, topic, ids(topic_id)).await?;
                info!(
                    mirror = %context.mirror, %topic, %topic_id,
                    "destination topic is kept: the topic was paused or stopped, or on_divergence \
                     was changed"
                );
                log_end_of_repair(context, topic, "an operator cancelled it");
                continue;
            }
            Next::Create => {
                let created =
                    create_again(context, topic, source_topic_id, &record, &partitions).await?;
                wait_for_leaders(context, topic, created).await?;
                continue;
            }
            // The new topic exists, so the repair only has to be ended.
            Next::Take { topic_id } => {
                let new_copy = wait_for_leaders(context, topic, 1).await?;
                if new_copy.topic_id != topic_id {
                    continue;
                }
                // The new topic is empty, so the repair is recorded without end offsets.
                note_repair(context, topic, OffsetsByPartition::new()).await?;
                context.remove_note(topic, NoteKind::RepairAllowed).await?;
                remove_mark(context, topic, ids(topic_id)).await?;
                info!(mirror = %context.mirror, %topic, %topic_id, "destination topic recreated");
                log_end_of_repair(
                    context,
                    topic,
                    "the topic was recreated, and mirroring has started",
                );
                return Ok(Some(Ready {
                    destination_topic_id: topic_id,
                    partitions: count(&new_copy),
                }));
            }
            Next::Begin { .. } => {
                // The old records of a recreated topic are no divergence, so `on_divergence` does
                // not allow their removal. With topic IDs, such a topic never gets here.
                if source_topic_id.is_zero() && Box::pin(note_if_recreated(context, topic)).await? {
                    return Ok(None);
                }
            }
            Next::Delete { .. } => {
                give_partitions_back(context, topic).await?;
                sleep(LATE_REQUEST_WAIT).await;
            }
            Next::Truncate { .. } => sleep(LATE_REQUEST_WAIT).await,
        }

        // Only `Begin`, `Truncate` and `Delete` get here. They act on the old topic.
        let Some(copy) = copy else { continue };

        // A repair first checks that truemirror may write to the topic afterwards. An ACL from an
        // earlier switch may deny Write to everyone, so adopt that ACL before the check.
        Box::pin(take_over(context, topic)).await?;

        // The configs that belong to the destination are saved before the topic is deleted. That
        // changes the state record, so the facts are read again.
        let deletes = matches!(step, Next::Delete { .. });
        if deletes && own_configs::record(context, topic, &record).await? {
            continue;
        }

        let original = at_source(context, topic, source_topic_id).await?;
        let topics = BySide {
            source: &original,
            destination: &copy,
        };
        let recorded = context.recorded(topic, topics, &partitions, &record);
        let subject = context.subject(topic, topics, &recorded);

        let outcome = match step {
            Next::Begin { .. } => Box::pin(begin(context, &subject)).await,
            Next::Truncate { .. } => Box::pin(truncate(context, &subject))
                .await
                .map(|()| ActionOutcome::Kept(TRUNCATED_REASON)),
            _ => Box::pin(save_and_delete(context, &subject, &record)).await,
        };

        let topic_id = copy.topic_id;
        let is_marked = record.recreating.is_some();
        // The action may have taken a long time. This read fails if the process no longer
        // coordinates the mirror, and so must not write the result.
        context.read_record(topic).await?;
        match outcome {
            Ok(ActionOutcome::Continue) => continue,
            Ok(ActionOutcome::Kept(reason)) => {
                if matches!(step, Next::Truncate { .. }) {
                    let ends = destination_ends(context, topic).await?;
                    note_repair(context, topic, ends.clone()).await?;
                    update_permit_after_truncation(context, topic, ends).await?;
                }
                clear_divergence(context, topic, topic_id, reason).await?;
                // The owners restart their partitions once the topic's state record has the new id
                // and no repair mark.
                remove_mark(context, topic, ids(topic_id)).await?;
                if is_marked {
                    log_end_of_repair(context, topic, "the logs match, and mirroring continues");
                }
            }
            Err(RepairError::Fatal(blocker)) => {
                // Remove the mark first. While it is set, the owners would overwrite the failure
                // reason and start again.
                if is_marked {
                    remove_mark(context, topic, ids(topic_id)).await?;
                    log_end_of_repair(context, topic, "it was aborted, and the topic stays FAILED");
                }
                give_up(context, topic, topic_id, &blocker).await?;
            }
            Err(RepairError::Retriable(error)) => return Err(error),
        }
        return Ok(None);
    }

    Err(StepError::Waiting(
        "the destination topic keeps changing while truemirror recreates it".into(),
    ))
}

fn log_end_of_repair(context: &Context, topic: &str, outcome: &str) {
    let site = context.destination.name();
    info!(site, mirror = %context.mirror, %topic, "repair ends: {outcome}");
}

/// Creates the deleted topic again. Returns its number of partitions.
async fn create_again(
    context: &Context,
    topic: &Arc<str>,
    source_topic_id: TopicId,
    record: &TopicValue,
    states: &[(i32, PartitionValue)],
) -> Result<i32, StepError> {
    let error = match at_source(context, topic, source_topic_id).await {
        Ok(original) => {
            let was_refused = false;
            create(
                context,
                topic,
                count(&original),
                source_topic_id,
                was_refused,
            )
            .await?;
            return Ok(count(&original));
        }
        Err(error) => error,
    };

    // A failover stops the mirroring of the topic, and must complete without the source. So create
    // the topic from what the state topic knows about it.
    if record.desired == DesiredState::Stopped
        && let Some(last) = states.iter().map(|(index, _)| *index).max()
    {
        let partitions = last.saturating_add(1);
        if Box::pin(create_from_record(context, topic, partitions)).await? {
            return Ok(partitions);
        }
    }
    Err(error)
}

/// Compares both logs of these partitions again, and returns true if they still differ. A recorded
/// difference can be old, or come from a process that was frozen between two reads.
async fn differs(subject: &Subject<'_>, partitions: Vec<i32>) -> Result<bool, StepError> {
    match subject.compare(partitions).await {
        TopicComparison::Differs(_) => Ok(true),
        TopicComparison::Unknown(message) => Err(StepError::Waiting(format!(
            "cannot compare both logs again: {message}"
        ))),
        TopicComparison::Same
        | TopicComparison::AheadByControlRecord(_)
        | TopicComparison::Fails(_) => Ok(false),
    }
}

fn keep_equal_topic(subject: &Subject<'_>) -> ActionOutcome {
    info!(
        mirror = %subject.settings.mirror, topic = %subject.name,
        "destination topic is kept: a second comparison does not find the recorded difference"
    );
    ActionOutcome::Kept(
        "a second comparison has found no difference: truemirror keeps the destination topic and \
         goes on",
    )
}

/// Sets the repair mark if the topic still differs, and if its repair can be completed. Until then
/// the partitions that do not differ keep mirroring.
async fn begin(context: &Context, subject: &Subject<'_>) -> Result<ActionOutcome, RepairError> {
    let topic = subject.name;
    let topic_id = subject.topics.destination.topic_id;
    ensure_transactions_ended_or_alive(subject).await?;

    // One partition that still differs is enough to repair the topic.
    let mut confirmed = None;
    for (index, value) in &subject.recorded.states {
        if let Some(recorded) = divergence(value).filter(|recorded| recorded.differs_in(topic_id))
            && differs(subject, vec![*index]).await?
        {
            confirmed = Some((*index, recorded.offset, value));
            break;
        }
    }
    let Some((partition, offset, value)) = confirmed else {
        return Ok(keep_equal_topic(subject));
    };

    // The mark stops the whole topic, so it is set only if the removal could go ahead now. The
    // standby proof and the gate are consulted again before the removal itself.
    prove_standby(context, topic).await?;
    if let Some(repair_guard) =
        Box::pin(repair_guard(context, topic, &subject.recorded.states)).await?
    {
        let recover = recover_command(&context.mirror, topic);
        return Err(RepairError::Fatal(repair_guard.words(&recover)));
    }

    let reason = reasons::present_reason(context, topic, value, Repair::Unhindered);
    let code = reason.code_name();
    let reason = &reason.facts;
    let mirror = &context.mirror;
    let site = context.destination.name();
    if context.settings.on_divergence == OnDivergence::Truncate {
        precheck_truncation(context, subject, partition).await?;
        warn!(
            site, %mirror, %topic, partition, offset, code, %reason,
            "repair begins: the topic has diverged; truncating the records that exist only on \
             {site}"
        );
    } else {
        ask_gate(context, subject, &subject.rescue_starts().await?).await?;
        check_later_steps(subject, Extent::Topic).await?;
        warn!(
            site, %mirror, %topic, partition, offset, code, %reason,
            deleted_topic_id = %topic_id, deleted_partitions = count(subject.topics.destination),
            "repair begins: the topic has diverged; deleting it and mirroring it again from scratch"
        );
    }

    let ids = BySide {
        source: subject.topics.source.topic_id,
        destination: topic_id,
    };
    set_mark(context, topic, ids).await?;
    show_blocker(context, topic, None).await?;
    Ok(ActionOutcome::Continue)
}

/// Saves the records that only the destination has, reads all facts again, and deletes the topic.
async fn save_and_delete(
    context: &Context,
    subject: &Subject<'_>,
    marked: &TopicValue,
) -> Result<ActionOutcome, RepairError> {
    let topic = subject.name;
    let copy = subject.topics.destination;
    let source_topic_id = subject.topics.source.topic_id;
    ensure_transactions_ended(subject).await?;

    // The end offsets are read before the records are counted and saved. So any record that those
    // steps miss changes the end offsets, and is detected below.
    let approved_ends = subject.ends(Side::Destination).await?;
    let rescue_starts = subject.rescue_starts().await?;
    let clearance = match ask_gate(context, subject, &rescue_starts).await? {
        AllowedRemoval::Now(clearance) => clearance,
        AllowedRemoval::AfterRescue(due) => {
            save_records(context, subject, marked, RescueScope::Topic(&rescue_starts)).await?;
            due.rescued()
        }
    };

    // Retention may have deleted records before they were saved. Record that loss now.
    let ids = subject.topics.map(|topic| topic.topic_id);
    note_expired(
        context,
        topic,
        ids,
        count(copy),
        ExpiryCheckpoint::BeforeRemoval,
    )
    .await?;

    // Fail if the source topic is gone. The destination may then have the only copy of the records.
    at_source(context, topic, source_topic_id).await?;
    // Compare all partitions, not only those with a recorded difference: `truemirror recover`
    // clears those differences from the state topic.
    if !differs(subject, subject.common_partitions().collect()).await? {
        return Ok(keep_equal_topic(subject));
    }

    check_later_steps(subject, Extent::Topic).await?;

    // The deletion loses the consumer offsets and the replication factor, so both are stored for
    // the new topic.
    let moves = find_group_moves(context, subject).await?;
    context
        .set_note(topic, Note::Replicas(replication_factor_of(copy)))
        .await?;

    // Saving the records and comparing the logs can have taken long. Clients may have moved here
    // since, or a transaction may have begun.
    let standby = prove_standby(context, topic).await?;
    ensure_transactions_ended(subject).await?;

    // If a producer has written records in the meantime, they are neither approved for removal nor
    // saved. Unless the configuration asks for neither, the topic stays, and the next action deals
    // with them.
    let discards_records = !context.needs_approval(topic) && !context.settings.rescue;
    if !discards_records && approved_ends != subject.ends(Side::Destination).await? {
        return Ok(ActionOutcome::Continue);
    }

    keep_group_offsets(context, topic, moves).await?;
    delete(context, topic, copy.topic_id, standby, clearance).await?;
    Ok(ActionOutcome::Continue)
}

/// Determines where the destination's groups resume in the new topic.
async fn find_group_moves(
    context: &Context,
    subject: &Subject<'_>,
) -> Result<GroupMoves, StepError> {
    let consumer_offsets =
        ClusterGroupOffsets::read(&context.destination, context.request_timeout).await?;
    if !consumer_offsets.hidden.is_empty() {
        warn!(
            mirror = %context.mirror, topic = %subject.name, groups = abridged(&consumer_offsets.hidden, 20),
            "truemirror is not authorized to describe these groups, so it cannot preserve their \
             offsets when it deletes the topic. If they consume it, reset their offsets before \
             their consumers start"
        );
    }
    Ok(subject
        .group_moves(Extent::Topic, &consumer_offsets)
        .await?)
}

/// Records where the groups resume, because Kafka deletes their offsets along with the topic.
async fn keep_group_offsets(
    context: &Context,
    topic: &Arc<str>,
    moves: GroupMoves,
) -> Result<(), StepError> {
    let GroupMoves { cuts, positions } = moves;
    if positions.is_empty() {
        return Ok(());
    }

    let topic = Arc::clone(topic);
    let written = context
        .states
        .decide(&context.mirror, move |draft, mirror| {
            draft.keep_group_offsets(mirror, &topic, &cuts, &positions);
        });
    Ok(written.await?)
}

/// Sets the repair mark, which makes the owners of the topic's partitions stop appending.
async fn set_mark(
    context: &Context,
    topic: &Arc<str>,
    ids: BySide<TopicId>,
) -> Result<(), StepError> {
    let is_marked = true;
    write_mark(context, topic, ids, is_marked).await
}

/// Removes the repair mark, and records the ID of the destination topic with which the owners
/// continue.
async fn remove_mark(
    context: &Context,
    topic: &Arc<str>,
    ids: BySide<TopicId>,
) -> Result<(), StepError> {
    let is_marked = false;
    write_mark(context, topic, ids, is_marked).await
}

async fn write_mark(
    context: &Context,
    topic: &Arc<str>,
    ids: BySide<TopicId>,
    is_marked: bool,
) -> Result<(), StepError> {
    let mirror = Arc::clone(&context.mirror);
    let name = Arc::clone(topic);

    // The write is rejected if an operator changed the topic first. The reconciler sees that when
    // it next reads the state topic.
    let marking = context.states.decide(&mirror, move |draft, mirror| {
        draft.mark_topic(mirror, &name, ids.source, ids.destination, is_marked)
    });
    let _is_written = marking.await?;
    Ok(())
}

/// Deletes the topic with this id, if it is still marked for repair and this process still
/// coordinates the mirror. Waits until the destination does not show the topic any more. The unused
/// arguments make the caller prove that the deletion is allowed.
async fn delete(
    context: &Context,
    topic: &Arc<str>,
    topic_id: TopicId,
    _: Standby,
    _: Clearance,
) -> Result<(), StepError> {
    // Connect first, so that nothing slow lies between the last read and the request. A pause or a
    // failover changes the desired state, and so cancels the deletion.
    let connection = context.destination.controller().await?;
    let record = context.read_record(topic).await?.unwrap_or_default();
    if record.desired != DesiredState::Mirroring || record.recreating != Some(topic_id) {
        return Ok(());
    }

    match delete_topic(&connection, topic, topic_id, context.request_timeout).await {
        Ok(()) => {
            info!(mirror = %context.mirror, %topic, %topic_id, "destination topic deleted");
        }
        // An earlier attempt has deleted it.
        Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_ID) => {}
        Err(error) => {
            let tools = context.destination.tools();
            return Err(refused(
                error,
                &tools,
                topic,
                "Delete",
                NO_REPLICATION_FACTOR,
            ));
        }
    }

    let mut polls = Polls::new(PAUSES, GONE_DEADLINE);
    loop {
        let copy = at_destination(context, topic).await?;
        if copy.is_none_or(|copy| copy.topic_id != topic_id) {
            return Ok(());
        }
        if !polls.next().await {
            return Err(StepError::Waiting(
                "the destination still shows the topic that was deleted".into(),
            ));
        }
    }
}
