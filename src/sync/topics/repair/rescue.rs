//! Saves the records that exist only on the destination before a repair removes them. This file
//! chooses the rescue topic, records its name so that an interrupted rescue can resume, and turns
//! errors into advice for operators. `truemirror_rescue` copies the records, and nothing is deleted
//! here.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tracing::info;
use truemirror_domain::append::AppendFailure;
use truemirror_domain::error_chain::chain;
use truemirror_domain::reasons::Reason;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::early_rescue::{EarlyRescue, EarlyRescues};
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::state_topic::notes::Note;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::rescue::{RESCUE_PREFIX, next_rescue_topic, rescue_time};
use truemirror_kafka::cluster::tools::PREFIXED;
use truemirror_removal::Subject;
use truemirror_rescue::{Rescue, RescueError, RescueParts};
use truemirror_wire::error_code::ErrorCode;

use crate::topics::context::Context;
use crate::topics::describe::{at_destination, count};
use crate::topics::reasons::show_blocker;
use crate::topics::step_error::{StepError, refused};

/// Once a rescue has run this long, it counts as working. The error of an earlier attempt is then
/// removed from the reasons that the partitions show.
const UNDER_WAY: Duration = Duration::from_secs(3);

const UNSAVED: &str = "the records that only the destination has are not saved yet";

/// The records to save.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RescueScope<'a> {
    /// The records from these offsets on, and all records that are written meanwhile. The whole
    /// topic is to be deleted.
    Topic(&'a [(i32, i64)]),
    /// The records from these offsets on, by partition.
    From(&'a [(i32, i64)]),
}

/// Copies the records that the source does not have to a rescue topic. Its name is first stored in
/// the state topic, so that another process can continue with the same rescue topic.
pub(crate) async fn save_records(
    context: &Context,
    subject: &Subject<'_>,
    record: &TopicValue,
    scope: RescueScope<'_>,
) -> Result<(), StepError> {
    let topic = subject.name;
    let (RescueScope::Topic(starts) | RescueScope::From(starts)) = scope;
    let rescue_topic = choose_rescue_topic(context, subject, record, starts).await?;
    let rescue = open_rescue(context, subject, &rescue_topic).await?;
    let step_error = |error| rescue_error(context, &rescue_topic, error);

    let goes_on = async {
        sleep(UNDER_WAY).await;
        // An error is ignored: the reasons are rewritten anyway when this repair attempt ends.
        show_blocker(context, topic, None).await.ok();
        pending().await
    };
    let saved = tokio::select! {
        biased;
        saved = Box::pin(save(&rescue, scope)) => saved,
        never = goes_on => never,
    };
    rescue.close().await;

    match saved.map_err(step_error)? {
        // Nothing new was saved, but the rescue topic has records from before: from the time when
        // the repair waited for approval, or from an earlier pass of a truncation.
        0 if at_destination(context, &rescue_topic).await?.is_some() => Ok(()),
        // Nothing was saved and no rescue topic exists, so its name need not stay recorded.
        0 => record_name(context, topic, None).await,
        records => {
            info!(
                mirror = %context.mirror, %topic, %rescue_topic, records,
                "records that only the destination had are in the rescue topic"
            );
            record_failover_offsets(context, subject, rescue_topic).await
        }
    }
}

pub(crate) async fn open_rescue(
    context: &Context,
    subject: &Subject<'_>,
    rescue_topic: &Arc<str>,
) -> Result<Rescue, StepError> {
    let parts = RescueParts {
        replication_factor: subject.rescue_replication_factor().await?,
        ..subject.rescue_parts(Arc::clone(rescue_topic), context.wall_clock_ms)
    };
    open_protected(context, parts).await
}

/// Begins a rescue, once its topic would be as private as the topic whose records it gets.
pub(crate) async fn open_protected(
    context: &Context,
    parts: RescueParts,
) -> Result<Rescue, StepError> {
    let name = Arc::clone(&parts.rescue_topic);
    let topic = Arc::clone(&parts.topic);
    let protecting = context.protect_rescue_topic(&topic, &name);
    if !has_old_name(&name) && !Box::pin(protecting).await? {
        return Err(StepError::refusal(format!(
            "{UNSAVED}: others could read them in the rescue topic {name}. No ACL may allow all \
             users to read it, and truemirror needs one; {}",
            grant(context)
        )));
    }
    Rescue::new(parts).map_err(|error| rescue_error(context, &name, error))
}

fn has_old_name(rescue_topic: &str) -> bool {
    !rescue_topic.starts_with(RESCUE_PREFIX)
}

fn grant(context: &Context) -> String {
    let resource = [["--topic", RESCUE_PREFIX], PREFIXED].concat();
    let tools = context.destination.tools();
    tools.remedy(&["Create", "Write", "Read"], &resource)
}

/// Records the offsets at which the failover ended mirroring in the other direction. They are
/// needed when the rescued records are later sent to a compacted topic on the active cluster, to
/// tell newer records from older ones. The rescued records do not show these offsets, because the
/// first unmirrored offsets can be aborted or compacted.
pub(crate) async fn record_failover_offsets(
    context: &Context,
    subject: &Subject<'_>,
    rescue_topic: Arc<str>,
) -> Result<(), StepError> {
    let offsets: OffsetsByPartition = (0..)
        .zip(&subject.recorded.common_records)
        .filter_map(|(partition, common)| Some((partition, common.reverse_stop()?)))
        .collect();

    // Keep the offsets of the first attempt. By the time of a second one, some partitions may
    // already be mirrored in the new direction, and would be missing from `offsets`.
    let recorded = context.states.model().failover_offsets(&rescue_topic);
    if offsets.is_empty() || recorded.is_some() {
        return Ok(());
    }

    let note = Note::FailoverOffsets(offsets);
    context.set_note(&rescue_topic, note).await
}

/// Chooses the rescue topic, and records its name. If it still fits, that is the topic of an
/// interrupted rescue, or of an early rescue. Otherwise it is a new one.
async fn choose_rescue_topic(
    context: &Context,
    subject: &Subject<'_>,
    record: &TopicValue,
    starts: &[(i32, i64)],
) -> Result<Arc<str>, StepError> {
    let rescues = context.states.early_rescues(&context.mirror).await?;
    let mut begun = interrupted_rescue_topic(context, subject, record).await?;
    if begun.is_none()
        && let Some((name, early)) = continued_early_rescue(subject, &rescues)
        && !begins_earlier(subject, starts, early).await?
    {
        begun = Some(Arc::clone(name));
    }

    let name = name_rescue_topic(context, subject.name, begun, rescues.keys()).await?;
    if record.rescue_topic.as_ref() != Some(&name) {
        record_name(context, subject.name, Some(Arc::clone(&name))).await?;
    }
    Ok(name)
}

/// The newest early rescue of the topic that can take further records.
pub(crate) fn continued_early_rescue<'r>(
    subject: &Subject<'_>,
    rescues: &'r EarlyRescues,
) -> Option<(&'r Arc<str>, &'r EarlyRescue)> {
    let copy = subject.topics.destination;
    let fitting = rescues
        .iter()
        .filter(|(_, early)| early.can_continue(copy.topic_id, count(copy)));
    fitting.max_by_key(|(name, _)| rescue_time(name))
}

/// The recorded rescue topic, unless partitions have been added since its rescue was interrupted.
pub(crate) async fn interrupted_rescue_topic(
    context: &Context,
    subject: &Subject<'_>,
    record: &TopicValue,
) -> Result<Option<Arc<str>>, StepError> {
    let Some(name) = &record.rescue_topic else {
        return Ok(None);
    };
    // A listing also works without the grant on the rescue topics, which a later step asks for.
    let listing = context.requests.listing(&context.destination).await?;
    let wanted = count(subject.topics.destination);
    let fits = listing
        .topics
        .get(name)
        .is_none_or(|existing| count(existing) >= wanted);
    Ok(fits.then(|| Arc::clone(name)))
}

/// True if the repair must save records that lie before those of the `early` rescue, for example
/// because the source has lost more of its log. That rescue topic cannot be reused then, because
/// records can only be added after its last one.
async fn begins_earlier(
    subject: &Subject<'_>,
    starts: &[(i32, i64)],
    early: &EarlyRescue,
) -> Result<bool, StepError> {
    let logs = subject.ends(Side::Destination).await?;
    Ok(starts.iter().any(|(index, start)| {
        let both = early.saved.get(index).zip(logs.get(index));
        both.is_some_and(|(saved, log)| log.log_start.max(*start) < saved.start)
    }))
}

/// Returns the name of a rescue that has `begun`, unless that would create a topic under an old
/// name. Otherwise returns a new name, later than those of all existing and `reserved` rescue topics
/// of `topic`. Both clusters are listed for that, because the hosts' clocks may disagree.
pub(crate) async fn name_rescue_topic(
    context: &Context,
    topic: &Arc<str>,
    begun: Option<Arc<str>>,
    reserved: impl IntoIterator<Item = &Arc<str>>,
) -> Result<Arc<str>, StepError> {
    let taken = Vec::from_iter(reserved.into_iter().cloned().chain(begun.clone()));
    if let Some(name) = begun.clone().filter(|name| !has_old_name(name)) {
        return Ok(name);
    }

    let (source, destination) = tokio::try_join!(
        context.requests.listing(&context.source),
        context.requests.listing(&context.destination)
    )?;
    let existing = source.topics.keys().chain(destination.topics.keys());
    let next = next_rescue_topic(topic, (context.wall_clock_ms)(), existing.chain(&taken));
    Ok(begun
        .filter(|name| destination.topics.contains_key(name))
        .unwrap_or(next))
}

async fn save(rescue: &Rescue, scope: RescueScope<'_>) -> Result<u64, RescueError> {
    match scope {
        RescueScope::Topic(offsets) => rescue.save_topic(&offsets.iter().copied().collect()).await,
        RescueScope::From(offsets) => rescue.save_partitions(offsets.to_vec()).await,
    }
}

async fn record_name(
    context: &Context,
    topic: &Arc<str>,
    rescue_topic: Option<Arc<str>>,
) -> Result<(), StepError> {
    let topic = Arc::clone(topic);
    let named = context
        .states
        .decide(&context.mirror, move |draft, mirror| {
            draft.name_rescue_topic(mirror, &topic, rescue_topic);
        });
    Ok(named.await?)
}

/// Converts the error of a rescue into one that tells the operator why the topic is not repaired
/// yet, and what to do.
pub(crate) fn rescue_error(context: &Context, rescue_topic: &str, error: RescueError) -> StepError {
    let tools = context.destination.tools();
    let denied = || {
        let permissions = grant(context);
        StepError::refusal(format!(
            "{UNSAVED}: a permission on the rescue topic {rescue_topic} is missing; {permissions}"
        ))
    };

    match error {
        RescueError::Create(error)
            if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) =>
        {
            denied()
        }
        RescueError::Create(error) => {
            let factor = context.settings.replication_factor;
            match refused(error, &tools, rescue_topic, "Create", factor) {
                StepError::Refused(reason) => StepError::Refused(Reason {
                    facts: format!("{UNSAVED}: {}", reason.facts),
                    ..reason
                }),
                passing => passing,
            }
        }
        RescueError::Append {
            source: AppendFailure::Refused { code, .. },
            ..
        } => match ErrorCode(code) {
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => denied(),
            code => StepError::refusal(format!(
                "{UNSAVED}: the destination rejects them in the rescue topic {rescue_topic}: \
                 {code}; look at its configs, such as max.message.bytes"
            )),
        },
        error => StepError::Waiting(format!("{UNSAVED}: {}", chain(&error))),
    }
}
