//! Implements `on_divergence = "truncate"`: removes the tail of each destination log that the
//! source does not have, its `Surplus`. Kafka has no API for that, so this needs a takeover.
//! `domain::failback::recreate` decides when.
//!
//! # Why a truncation is safe
//!
//! - The topic is marked for repair in the state topic, and every process that mirrors it has
//!   recorded that it has stopped appending.
//! - Each truncation offset comes from a comparison of both logs in the same pass. If so
//!   configured, the records from that offset on were saved to a rescue topic.
//! - No transaction coordinator will write a marker into the topic. The destination is proved to be
//!   the topic's standby, so its clients use the other cluster.
//! - `domain::gate` has allowed removing the records that exist only on the destination. The
//!   brokers truncate a log only if it still has the end offset from that comparison.
//! - The topic is still marked for repair. The takeover is given `may_truncate` to check that
//!   again.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use tracing::{info, warn};
use truemirror_domain::failback::planner::Standby;
use truemirror_domain::gate::Clearance;
use truemirror_domain::reasons::recover_command;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::types::TopicId;
use truemirror_removal::{self as removal, Extent, Subject, rescue_starts_of};
use truemirror_takeover::{ALWAYS_PERMITTED, Takeover, TakeoverError};
use truemirror_verify::Surplus;

use super::rescue::{RescueScope, save_records};
use crate::topics::context::Context;
use crate::topics::safeguards::expired::{ExpiryCheckpoint, note_expired};
use crate::topics::safeguards::permit::{AllowedRemoval, ask_gate, prove_standby};
use crate::topics::safeguards::transactions::ensure_no_marker_follows;
use crate::topics::step_error::{RepairError, StepError};

/// The maximum number of passes of comparing and truncating until no partition has a surplus. One
/// pass is not always enough: a truncation can remove the marker of an earlier transaction, whose
/// records must then go too, and the cleaner can remove records between a comparison and the
/// truncation.
const MAX_PASSES: usize = 8;

/// If saving the records takes longer than this, both logs are compared again before the
/// truncation.
const COMPARISON_VALID_FOR: Duration = Duration::from_secs(5);

/// The reason shown for a truncated partition, until both logs are compared again.
pub(crate) const TRUNCATED_REASON: &str = "truemirror has removed the records that only the \
                                           destination topic had, and compares both logs again";

/// Checks, before anything is removed, that truemirror will be allowed to complete the repair and
/// to mirror again after removing the records in `extent`.
pub(crate) async fn check_later_steps(
    subject: &Subject<'_>,
    extent: Extent<'_>,
) -> Result<(), RepairError> {
    let obstacles = Box::pin(subject.obstacles(extent)).await?;
    if obstacles.is_empty() {
        return Ok(());
    }

    let messages: Vec<String> = obstacles
        .iter()
        .map(|blocker| blocker.message(subject.clusters))
        .collect();
    let message = messages.join("; ");
    let is_fatal = obstacles
        .iter()
        .any(|blocker| matches!(blocker, removal::RepairBlocker::Fatal(_)));
    if is_fatal {
        Err(RepairError::Fatal(message))
    } else {
        Err(StepError::refusal(message).into())
    }
}

impl From<TakeoverError> for RepairError {
    fn from(failure: TakeoverError) -> Self {
        match failure {
            TakeoverError::Refused(message) => Self::Fatal(message),
            retriable => Self::Retriable(StepError::Waiting(retriable.to_string())),
        }
    }
}

fn takeover(context: &Context) -> Result<&Takeover, RepairError> {
    let missing = || RepairError::Fatal("the table [destination.takeover] is missing".to_owned());
    context.takeover.as_ref().ok_or_else(missing)
}

/// Checks that truemirror can truncate logs, and that this partition has a tail that it is allowed
/// to remove. Removes nothing.
pub(crate) async fn precheck_truncation(
    context: &Context,
    subject: &Subject<'_>,
    partition: i32,
) -> Result<(), RepairError> {
    takeover(context)?.check().await?;

    let surpluses = subject.surpluses(vec![partition]).await?;
    if surpluses.is_empty() {
        // Retention can have removed the difference since the last comparison.
        let verdict = Box::pin(subject.compare(vec![partition])).await;
        if !matches!(verdict, removal::TopicComparison::Differs(_)) {
            return Err(RepairError::Retriable(StepError::Waiting(format!(
                "the logs of partition {partition} have changed: truemirror compares them again"
            ))));
        }
        return Err(RepairError::Fatal(format!(
            "partition {partition} has no end that only the destination has; set on_divergence = \
             \"recreate\", then run {}",
            recover_command(&context.mirror, subject.name)
        )));
    }

    ask_gate(context, subject, &rescue_starts_of(&surpluses)).await?;
    check_truncations(context, subject, &surpluses).await
}

/// Checks that the brokers can remove these tails, and that truemirror may continue mirroring
/// afterwards.
async fn check_truncations(
    context: &Context,
    subject: &Subject<'_>,
    surpluses: &[(i32, Surplus)],
) -> Result<(), RepairError> {
    check_later_steps(subject, Extent::Ends(surpluses)).await?;
    takeover(context)?
        .check_uploads(&subject.cuts(surpluses))
        .await?;
    Ok(())
}

/// Checks in the state topic that the truncation is still wanted. The read succeeds only while this
/// process certainly coordinates the mirror, so it also proves that this process may truncate. The
/// unused arguments make the caller prove that the truncation is allowed.
fn may_truncate(
    context: &Context,
    topic: &Arc<str>,
    topic_id: TopicId,
    _: Standby,
    _: Clearance,
) -> BoxFuture<'static, Result<(), TakeoverError>> {
    let states = context.states.clone();
    let mirror = Arc::clone(&context.mirror);
    let name = Arc::clone(topic);
    Box::pin(async move {
        let message = match states.topic_here(&mirror, name).await {
            Ok(Some(record))
                if record.desired == DesiredState::Mirroring
                    && record.recreating == Some(topic_id) =>
            {
                return Ok(());
            }
            Ok(_) => "the topic was paused or stopped before its records were removed".to_owned(),
            Err(reason) => format!("this process may not remove records now: {reason}"),
        };
        Err(TakeoverError::Retriable(message))
    })
}

/// Returns the partitions of an interrupted takeover to their real brokers. Must be called before
/// anything else happens to a topic that is marked for repair. The next truncation would also do
/// it, but none follows if mirroring is paused or stopped, or `on_divergence` is changed.
pub(crate) async fn give_partitions_back(
    context: &Context,
    topic: &Arc<str>,
) -> Result<(), StepError> {
    let Some(takeover) = &context.takeover else {
        return Ok(());
    };
    match takeover.heal(std::slice::from_ref(topic)).await {
        Ok(()) => Ok(()),
        Err(TakeoverError::Refused(message)) => Err(StepError::refusal(message)),
        Err(retriable) => Err(StepError::Waiting(retriable.to_string())),
    }
}

/// Truncates each partition's tail that only the destination has. No process may be writing to
/// them.
pub(crate) async fn truncate(context: &Context, subject: &Subject<'_>) -> Result<(), RepairError> {
    let takeover = takeover(context)?;
    let topic = subject.name;
    takeover.heal(std::slice::from_ref(topic)).await?;

    let mut partitions: Vec<i32> = subject.common_partitions().collect();
    let mut rescued_surpluses = Vec::new();
    for pass in 0..MAX_PASSES {
        let surpluses = subject.surpluses(partitions).await?;
        let compared_at = Instant::now();
        partitions = surpluses.iter().map(|(index, _)| *index).collect();

        let cuts = subject.cuts(&surpluses);
        if cuts.is_empty() {
            // Nothing is left to truncate in the first pass. So an earlier process has truncated
            // the logs, and may have died while registered as a broker. A takeover without
            // truncations removes that registration: it registers the same broker ID, and then
            // shuts down cleanly.
            if pass == 0
                && let Err(failure) = takeover.cut(&[], ALWAYS_PERMITTED).await
            {
                warn!(error = %failure, "truemirror may still be registered as a fenced broker");
            }
            info!(
                mirror = %context.mirror, %topic,
                "destination topic has no records that the source does not have"
            );
            let topic = Arc::clone(topic);
            let closing = context
                .states
                .decide(&context.mirror, move |draft, mirror| {
                    draft.close_rescue(mirror, &topic)
                });
            return Ok(closing.await.map_err(StepError::from)?);
        }

        // A marker that arrived after the truncation would take the offset of a mirrored record.
        Box::pin(ensure_no_marker_follows(subject)).await?;
        check_truncations(context, subject, &surpluses).await?;

        let rescue_starts = rescue_starts_of(&surpluses);
        let allowed = ask_gate(context, subject, &rescue_starts).await;
        if matches!(allowed, Err(RepairError::Fatal(_))) {
            // The removal is not approved, but some of the surplus may be only apparent. While a
            // repair waits, the source may compact records that were just mirrored, which then seem
            // to exist only on the destination. So try again without the partitions in which
            // mirroring can continue. They keep all of their records, as they would if the whole
            // repair were rejected.
            partitions = Box::pin(subject.unequal_partitions(partitions)).await?;
            if partitions.len() < surpluses.len() {
                continue;
            }
        }

        let clearance = match allowed? {
            AllowedRemoval::Now(clearance) => clearance,
            // An earlier pass has saved exactly these tails.
            AllowedRemoval::AfterRescue(due) if rescued_surpluses == surpluses => due.rescued(),
            AllowedRemoval::AfterRescue(due) => {
                let record = context.read_record(topic).await?.unwrap_or_default();
                save_records(context, subject, &record, RescueScope::From(&rescue_starts)).await?;
                rescued_surpluses.clone_from(&surpluses);
                // The logs may have changed during a long rescue, so compare them again.
                if compared_at.elapsed() > COMPARISON_VALID_FOR {
                    continue;
                }
                due.rescued()
            }
        };

        // Retention may have deleted records before they were saved. Record that loss now.
        let ids = subject.topics.map(|topic| topic.topic_id);
        let topic_id = ids.destination;
        note_expired(
            context,
            topic,
            ids,
            subject.common_partitions().end,
            ExpiryCheckpoint::BeforeRemoval,
        )
        .await?;

        // The rescue can have taken long, so the direction and the mark are read after it.
        let standby = prove_standby(context, topic).await?;
        may_truncate(context, topic, topic_id, standby, clearance).await?;

        // The new end offsets are recorded before the truncation, so that consumer groups are
        // rewound to them even after a crash.
        let ends: OffsetsByPartition = cuts
            .iter()
            .map(|cut| (cut.partition.partition, cut.from))
            .collect();
        let inherited =
            context
                .states
                .inherit_offsets(&context.mirror, Arc::clone(topic), ends.clone());
        inherited.await.map_err(StepError::from)?;

        let removed = context
            .states
            .note_rescued_as_removed(&context.mirror, vec![Arc::clone(topic)]);
        removed.await.map_err(StepError::from)?;

        for (partition, surplus) in &surpluses {
            warn!(
                mirror = %context.mirror, %topic, partition, from_offset = surplus.from,
                end_offset = surplus.end, records = surplus.records, cleaned = surplus.is_cleaned,
                "truemirror is truncating the records that exist only on the destination, and \
                 rewinding consumer groups. Reset any groups that truemirror is not authorized to \
                 describe, or they will skip new records"
            );
        }

        // The takeover takes time, so it checks the mark again itself.
        let permission = || may_truncate(context, topic, topic_id, standby, clearance);
        takeover.cut(&cuts, &permission).await?;

        // Other records will get the offsets that were just freed. The approval must not cover
        // those.
        let narrowed = context
            .states
            .narrow_permit(&context.mirror, Arc::clone(topic), ends);
        narrowed.await.map_err(StepError::from)?;
    }

    Err(RepairError::Retriable(StepError::Waiting(
        "the destination topic gets new records that the source does not have: stop the program \
         that writes to it"
            .to_owned(),
    )))
}
