//! Some facts about the destination's logs can only be captured right after a switch or failover.
//! This file writes them as notes. It also ends the permit of a repair once it is no longer needed.
//! It changes no topics.
//!
//! - When the destination becomes active, it notes the log start offsets. The other cluster keeps
//!   its records below them.
//! - When the destination returns after a failover, it stores a permit up to its log end offsets.
//! - When both logs are equal again, the permit ends. Records that were saved to a rescue topic
//!   while the repair waited for approval then count as removed.
//! - When the reverse mirror's state topic appears on the source, it notes that topic's id, so that
//!   its loss can be detected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use truemirror_coordinator::Pairing;
use truemirror_domain::failback::direction::MirrorPhase;
use truemirror_domain::failback::planner::{Plan, TopicPlan};
use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::state_topic::early_rescue::{EarlyRescue, Fate};
use truemirror_domain::state_topic::notes::{Note, NoteKind, kinds};
use truemirror_domain::state_topic::permit::RepairPermit;
use truemirror_domain::state_topic::short_id::ShortId;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::current_offsets;

use crate::jobs::polls::{PAUSES, Polls};
use crate::topics::context::Context;
use crate::topics::events::{Effect, Effects, Event};
use crate::topics::schedule::RETRIES;
use crate::topics::step_error::StepError;
use crate::topics::table::TopicTable;

/// How long a switch or failover waits for the log start offsets of its topics to be noted.
const LOG_STARTS_WAIT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct RoleChanges {
    is_writing: bool,
}

/// The notes that still have to be written to the state topic.
#[derive(Debug, Default, PartialEq, Eq)]
struct DueNotes {
    /// The topics that have become active on the destination.
    activated: Vec<Arc<str>>,
    /// The topics that need the permit of a failover.
    returned: Vec<Arc<str>>,
    /// The permits that are no longer needed.
    used_permits: BTreeMap<Arc<str>, RepairPermit>,
    /// The topics whose records were saved before their repair was approved, and are gone now.
    ended_rescues: Vec<Arc<str>>,
    /// The id of the source's state topic.
    other_state_topic: Option<ShortId>,
}

impl RoleChanges {
    /// Starts writing the notes that are due, unless a write is in progress. Only the process that
    /// coordinates the mirror may call this.
    pub(crate) fn check(
        &mut self,
        context: &Arc<Context>,
        topics: &TopicTable,
        plan: Option<&Plan>,
        effects: &mut Effects,
    ) {
        if self.is_writing {
            return;
        }

        let mut due = DueNotes {
            activated: activated_topics(context, topics),
            used_permits: used_permits(context, topics),
            ended_rescues: ended_rescues(context, topics),
            ..DueNotes::default()
        };
        if let Some((pairing, plan)) = context.pairing.as_ref().zip(plan) {
            due.returned = returned_topics(context, plan);
            due.returned
                .retain(|name| !pairing.is_failover_undecided(name));
            due.other_state_topic = unnoted_state_topic(context, pairing, plan);
        }
        if due == DueNotes::default() {
            return;
        }

        self.is_writing = true;
        let context = Arc::clone(context);
        effects.push(Effect::run(async move {
            // Pause before the retry here, in the background, so that the reconciler's other work
            // does not wait for it.
            if Box::pin(write(&context, due)).await.is_err() {
                sleep(RETRIES.cap).await;
            }
            Event::RoleChangesNoted
        }));
    }

    pub(crate) fn on_written(&mut self) {
        self.is_writing = false;
    }
}

/// Returns the topics that a switch or failover has made active on the destination, and whose log
/// start offsets are not noted yet.
fn activated_topics(context: &Context, topics: &TopicTable) -> Vec<Arc<str>> {
    let noted = context.noted_topics(NoteKind::ActiveFrom);
    let stopped = context.pick(|record| (record.desired == DesiredState::Stopped).then_some(()));

    // Without a pair, a topic is also stopped if the mirror finds it only after its failover. This
    // cluster was never its standby, so its clients or its own retention have deleted whatever is
    // missing, and no copy must keep that.
    let may_have_been_standby =
        |name: &Arc<str>| context.pairing.is_some() || context.partition(name, 0).is_some();
    let is_due = |name: &Arc<str>| {
        !noted.contains(name)
            && may_have_been_standby(name)
            && topics.get(name).is_some_and(|topic| topic.is_ready())
    };
    stopped.into_keys().filter(is_due).collect()
}

const fn awaits_permit(planned: &TopicPlan) -> bool {
    planned.follows_failover && matches!(planned.phase, MirrorPhase::Copying)
}

/// A failover approves removing the unmirrored records of the failed cluster. Returns the topics
/// that are now mirrored back into that cluster, and have not received this permit yet.
fn returned_topics(context: &Context, plan: &Plan) -> Vec<Arc<str>> {
    let noted = context.noted_topics(NoteKind::Returned);
    let topics = plan.topics.iter();
    topics
        .filter(|(name, planned)| awaits_permit(planned) && !noted.contains(*name))
        .map(|(name, _)| Arc::clone(name))
        .collect()
}

/// Returns the permits that are no longer needed, because both logs of their topics are equal.
fn used_permits(context: &Context, topics: &TopicTable) -> BTreeMap<Arc<str>, RepairPermit> {
    let model = context.states.model();
    let mut permits = model.note_values::<kinds::RepairAllowed>(&context.mirror);
    permits.retain(|name, _| {
        topics
            .get(name)
            .is_some_and(|topic| topic.is_found_equal(context))
    });
    permits
}

/// Returns the topics whose diverged records were saved to a rescue topic while the repair waited
/// for approval, and whose logs are equal now. The saved records must be gone from such a topic,
/// but that is not recorded yet.
fn ended_rescues(context: &Context, topics: &TopicTable) -> Vec<Arc<str>> {
    let model = context.states.model();
    let rescues = model.note_values::<kinds::EarlyRescue>(&context.mirror);
    let has_ended = |rescue: &EarlyRescue| {
        let is_rescued = |index| rescue.saved.contains_key(&index);
        let topic = topics.get(&rescue.topic);
        rescue.fate == Fate::Undecided
            && topic.is_some_and(|topic| topic.is_found_equal_in(context, is_rescued))
    };
    rescues
        .into_values()
        .filter(has_ended)
        .map(|rescue| rescue.topic)
        .collect()
}

/// Returns the id of the source's state topic, if the note has none or a different one. An outdated
/// note is not replaced while it is the evidence that the source has lost its state records of a
/// topic.
fn unnoted_state_topic(context: &Context, pairing: &Pairing, plan: &Plan) -> Option<ShortId> {
    let listed = pairing.source_state_topic()?;
    let key = NoteKind::OtherStateTopic.of_mirror(&context.mirror);
    let model = context.states.model();

    let is_noted = model.note(&key) == Some(Note::OtherStateTopic(listed));
    let is_evidence = plan.has_lost_records;
    // Write no note for a mirror without a state record, because nothing would ever remove it.
    let has_record = model.mirror(&context.mirror).is_some();
    let has_pair_run = !matches!(plan.link, Link::Unreadable | Link::NeverRan);
    (has_pair_run && has_record && !is_noted && !is_evidence).then_some(listed)
}

/// Writes as many of the `due` notes as it can. Fails if one could not be written.
async fn write(context: &Context, due: DueNotes) -> Result<(), StepError> {
    let mirror = &context.mirror;
    if !due.used_permits.is_empty() {
        context.states.end_permits(mirror, due.used_permits).await?;
    }
    if !due.ended_rescues.is_empty() {
        context
            .states
            .note_rescued_as_removed(mirror, due.ended_rescues)
            .await?;
    }
    if let Some(id) = due.other_state_topic {
        context
            .set_note(&Arc::default(), Note::OtherStateTopic(id))
            .await?;
    }

    let starts_noted = note_log_starts(context, &due.activated).await;
    if let Some(pairing) = &context.pairing
        && !due.returned.is_empty()
    {
        note_returns(context, pairing, due.returned).await?;
    }
    starts_noted
}

/// Notes the log start offsets of those `topics` that have none, before clients get the topics. A
/// later note would count the records that clients have deleted since as lost by the standby, and
/// the other cluster would keep them.
///
/// The wait is short, because it holds up a failover. Giving up is safe: [`RoleChanges`] keeps
/// trying, and a late note only keeps more records.
pub(crate) async fn await_log_starts(context: &Context, mut topics: Vec<Arc<str>>) {
    let model = context.states.model();
    let noted = model.noted_topics(NoteKind::ActiveFrom, &context.mirror);
    topics.retain(|name| !noted.contains(name));

    let mut polls = Polls::new(PAUSES, LOG_STARTS_WAIT);
    let attempts =
        async { while note_log_starts(context, &topics).await.is_err() && polls.next().await {} };
    timeout(LOG_STARTS_WAIT, Box::pin(attempts)).await.ok();
}

async fn note_log_starts(context: &Context, topics: &[Arc<str>]) -> Result<(), StepError> {
    if topics.is_empty() {
        return Ok(());
    }

    let starts = current_offsets(&context.destination, topics, OffsetKind::LogStart).await?;
    let are_all_read = starts.len() == topics.len();
    let noting = context
        .states
        .decide(&context.mirror, move |draft, mirror| {
            for (topic, log_starts) in starts {
                draft.note_active_from(mirror, &topic, log_starts);
            }
        });
    noting.await?;
    if !are_all_read {
        return Err(StepError::Waiting(
            "a leader has not reported its log start".into(),
        ));
    }
    Ok(())
}

/// Stores the permit that a failover grants, for those `topics` that are mirrored back into the
/// failed cluster. Fails if the log end offsets of such a topic are unknown, or if its failover has
/// no result yet.
pub(crate) async fn note_returns(
    context: &Context,
    pairing: &Pairing,
    mut topics: Vec<Arc<str>>,
) -> Result<(), StepError> {
    // `turn` counts a topic's changes of direction. It is read before the plan and sent with the
    // permit, so the permit cannot apply if the direction has changed again since.
    let turns = context.pick(|record| Some(record.turn));
    let plan = Box::pin(context.states.current_plan(pairing)).await;
    let plan = plan.map_err(|error| StepError::Waiting(error.to_string()))?;
    topics.retain(|name| plan.topics.get(name).is_some_and(awaits_permit));
    if topics.is_empty() {
        return Ok(());
    }
    if topics
        .iter()
        .any(|name| pairing.is_failover_undecided(name))
    {
        return Err(StepError::Waiting(format!(
            "truemirror at {} has not recorded the result of the failover yet; start it there if \
             it is not running",
            pairing.names.source
        )));
    }

    let mut returns = Vec::new();
    for (name, log_ends) in context.states.read_log_ends(&topics).await {
        if let Some(turn) = turns.get(&name) {
            let covered = pairing.covered_by_failover(&name, log_ends);
            returns.push((name, *turn, covered));
        }
    }

    let are_all_read = returns.len() == topics.len();
    let noting = context
        .states
        .decide(&context.mirror, move |draft, mirror| {
            for (topic, turn, log_ends) in returns {
                draft.note_return(mirror, &topic, turn, log_ends);
            }
        });
    noting.await?;
    if !are_all_read {
        return Err(StepError::Waiting(format!(
            "a leader on {} has not reported its log end",
            pairing.names.destination
        )));
    }
    Ok(())
}
