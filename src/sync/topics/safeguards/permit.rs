//! Decides whether a repair may delete or truncate a diverged destination topic now. Records that
//! exist only on the destination may need a permit. This file finds the permit, counts the records
//! that it does not cover, and asks the [gate](truemirror_domain::gate). It neither removes nor
//! rescues any.

use std::sync::Arc;

use truemirror_coordinator::Pairing;
use truemirror_domain::failback::planner::{NoStandby, Plan, Standby};
use truemirror_domain::failback::repair_guard::{RepairGuard, no_permit};
use truemirror_domain::failback::snapshot::Direction;
use truemirror_domain::gate::{Clearance, Destruction, Passage, RescueDue};
use truemirror_domain::reasons::recover_command;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::state_topic::notes::{Note, NoteKind, kinds};
use truemirror_domain::state_topic::permit::{Approval, Grantor, RepairPermit};
use truemirror_removal::Subject;

use crate::topics::context::Context;
use crate::topics::step_error::{RepairError, StepError};
use crate::topics::stop::role_changes::note_returns;

/// A repair that the gate has allowed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AllowedRemoval {
    /// The records may be removed without being saved, because `rescue = false` is configured.
    Now(Clearance),
    /// The records may be removed once they are saved to a rescue topic.
    AfterRescue(RescueDue),
}

fn wait(reason: String) -> RepairError {
    RepairError::Retriable(StepError::Waiting(reason))
}

async fn current_plan(context: &Context, pairing: &Pairing) -> Result<Plan, RepairError> {
    let plan = Box::pin(context.states.current_plan(pairing)).await;
    plan.map_err(|error| wait(error.to_string()))
}

/// Obtains the proof that the destination is the topic's standby. Truncating and deleting require
/// this proof.
pub(crate) async fn prove_standby(
    context: &Context,
    topic: &Arc<str>,
) -> Result<Standby, RepairError> {
    // A one-way mirror never changes its direction. Its failover stops the topic, which the caller
    // sees in the state record before it removes anything.
    let Some(pairing) = &context.pairing else {
        return Ok(Standby::without_pair());
    };
    let plan = current_plan(context, pairing).await?;

    let permission = plan.topics.get(topic).map(|planned| planned.repair);
    match permission.unwrap_or(Err(NoStandby::NotCopied)) {
        Ok(standby) => Ok(standby),
        // The two sites have had conflicting switch or failover commands. New topics then have no
        // direction of mirroring, but get it back when the conflict ends. So wait instead of
        // failing.
        Err(NoStandby::NoCommand) if plan.new_topics == Direction::Conflict => Err(wait(
            "the pair has a conflict; truemirror status shows it".to_owned(),
        )),
        Err(NoStandby::NoCommand) => {
            let recover = recover_command(&context.mirror, topic);
            Err(RepairError::Fatal(RepairGuard::NoCommand.words(&recover)))
        }
        Err(NoStandby::Unread | NoStandby::NotCopied) => Err(wait(format!(
            "truemirror does not know yet that {} is the standby of this topic",
            pairing.names.destination
        ))),
    }
}

/// Asks the gate whether a repair may remove the records from `rescue_starts` on, which has one
/// offset for each partition.
pub(crate) async fn ask_gate(
    context: &Context,
    subject: &Subject<'_>,
    rescue_starts: &[(i32, i64)],
) -> Result<AllowedRemoval, RepairError> {
    // A topic needs approval if applications may have used the destination, as they may in any pair.
    // Otherwise `on_divergence` itself approves the removal of all records.
    let mut unpermitted_records = 0;
    if context.needs_approval(subject.name) {
        let approval = read_approval(context, subject).await?;
        unpermitted_records = Box::pin(subject.own_records(rescue_starts, &approval)).await?;
    }

    let repair = Destruction::Repair {
        unpermitted_records,
        rescues: context.settings.rescue,
    };
    match repair.passage() {
        Passage::Open(clearance) => Ok(AllowedRemoval::Now(clearance)),
        Passage::AfterRescue(due) => Ok(AllowedRemoval::AfterRescue(due)),
        Passage::Closed => {
            let clusters = subject.clusters.map(|cluster| cluster.name());
            let recover = recover_command(&context.mirror, subject.name);
            Err(RepairError::Fatal(no_permit(
                unpermitted_records,
                clusters,
                &recover,
            )))
        }
    }
}

/// Returns which of the records that exist only on the destination may be removed.
async fn read_approval(context: &Context, subject: &Subject<'_>) -> Result<Approval, RepairError> {
    let topic = subject.name;
    let pairing = context.pairing.as_ref();

    // A failover grants a permit, which is stored when the failed cluster returns. A repair can be
    // due before the reconciler has done that, so store it here. An operator's permit does not
    // depend on it.
    let is_from_operator = |permit: RepairPermit| {
        permit.grantor == Grantor::Operator && !permit.log_ends.offsets.is_empty()
    };
    if let Some(pairing) = pairing
        && !read_permit(context, topic)
            .await?
            .is_some_and(is_from_operator)
        && context
            .read_note(topic, NoteKind::Returned)
            .await?
            .is_none()
    {
        Box::pin(note_returns(context, pairing, vec![Arc::clone(topic)])).await?;
    }

    let permit = read_permit(context, topic).await?.unwrap_or_default();
    let failover_time_ms = pairing.and_then(|pairing| pairing.failover_time_ms(topic));
    Ok(permit.approval(subject.topics.destination.topic_id, failover_time_ms))
}

pub(crate) async fn read_permit(
    context: &Context,
    topic: &Arc<str>,
) -> Result<Option<RepairPermit>, StepError> {
    let note = context.read_note(topic, NoteKind::RepairAllowed).await?;
    Ok(note
        .as_ref()
        .and_then(Note::value::<kinds::RepairAllowed>)
        .cloned())
}

/// Updates the permit after a truncation that left these log `ends`. If the topic needs approval,
/// the permit stays valid for the remaining records until both logs are equal. Otherwise it is
/// removed, because `truemirror recover` then allows only a single repair.
pub(crate) async fn update_permit_after_truncation(
    context: &Context,
    topic: &Arc<str>,
    ends: OffsetsByPartition,
) -> Result<(), StepError> {
    if !context.needs_approval(topic) {
        return context.remove_note(topic, NoteKind::RepairAllowed).await;
    }
    Ok(context
        .states
        .narrow_permit(&context.mirror, Arc::clone(topic), ends)
        .await?)
}
