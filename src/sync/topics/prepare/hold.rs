//! Holds a destination topic. It stores the values to restore later in the state topic, and waits
//! until every leader has the overrides. The process that coordinates the mirror does this, and
//! other processes wait for it. `domain::topics::desired` chooses the overrides.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tracing::info;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failback::release::missing_signs;
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::batch_limit::capped;
use truemirror_domain::topics::configs::to_be_held;
use truemirror_domain::topics::desired::Values;
use truemirror_domain::topics::desired::{
    ConfigChange, Hold, held_configs, max_message_bytes, restored_configs, tombstones_kept,
};
use truemirror_domain::topics::durability::stricter_values;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::admin::AlterMode;
use truemirror_kafka::admin::replication::replication_factor_of;
use truemirror_kafka::admin::source_topic::SourceTopic;
use truemirror_kafka::admin::{topic_configs, with_defaults_of};
use truemirror_kafka::cluster::Lane;
use truemirror_kafka::consumer_groups::offsets::logs;
use truemirror_kafka::network::connection::Connection;
use truemirror_wire::error_code::ErrorCode;

use super::compaction::{note_compaction, note_end_of_compaction};
use super::hand_over::{take_over, wait_for_take_over};
use super::overrides;
use super::privacy::{Existing, may_serve, protect};
use crate::configs::alter::alter;
use crate::jobs::polls::{PAUSES, Polls};
use crate::jobs::source_topics::is_same;
use crate::topics::context::Context;
use crate::topics::describe::{
    at_destination, at_source, count, destination_configs, destination_defaults, source_configs,
};
use crate::topics::safeguards::expired::{ExpiryCheckpoint, note_expired};
use crate::topics::safeguards::repair_guard::{note_first_ends, note_late_start};
use crate::topics::step_error::{StepError, describe_refused, refused_configs};

/// How long the leaders may take to show configs that were set.
const HOLD_DEADLINE: Duration = Duration::from_secs(30);

/// Whether the config overrides are in force on all leaders of a topic.
enum LeaderConfigs {
    /// They are. Has the smallest `max.message.bytes` among the leaders.
    Held { max_message_bytes: usize },
    /// They are not, or a leader could not be asked. The text says why.
    NotHeld(String),
}

/// The overrides that the leaders must show.
#[derive(Clone, Copy)]
struct Awaited<'a> {
    source: &'a SourceTopic,
    recorded: &'a [ConfigChange],
    /// The `max.message.bytes` that this process has just set, or 0. The source's value is not
    /// awaited, because the destination may cap it. If a batch later exceeds the limit, that
    /// triggers applying the overrides again.
    batch_limit: i64,
}

/// Applies the config overrides if the topic `is_mirrored` and this process coordinates the mirror.
/// Otherwise waits until the leaders show them.
pub(crate) async fn hold_or_wait(
    context: &Context,
    topic: &Arc<str>,
    ids: BySide<TopicId>,
    partitions: i32,
    is_mirrored: bool,
) -> Result<Hold, StepError> {
    let elsewhere = wait_for_hold(context, topic);
    if is_mirrored {
        let here = hold(context, topic, ids, partitions);
        let elsewhere = async {
            let held = elsewhere.await?;
            wait_for_recorded_id(context, topic, ids.destination).await;
            Ok(held)
        };
        let result = context
            .states
            .here_or_elsewhere(&context.mirror, here, elsewhere);
        return result.await;
    }

    // A topic whose mirroring is being stopped keeps its config overrides, but they are not
    // reapplied. The wait for them reads from the source. It ends once all partitions have stopped,
    // so that an unreachable source does not delay restoring the configs.
    tokio::select! {
        biased;
        result = elsewhere => result,
        // This needs no timeout, because `wait_for_hold` has one.
        () = context.states.model().until(|| are_stopped(context, topic, partitions)) => {
            Err(StepError::Unreached("the topic is stopped".into()))
        }
    }
}

/// Waits until the state topic has the ID of the destination topic, which a reverse mirror needs. A
/// new topic is created with its config overrides, so they can be in force before [`hold`] has run
/// and stored the ID. Without this wait, a process that is about to coordinate the mirror would
/// skip that step. After the deadline, mirroring starts anyway: the records matter more than the
/// reverse mirror.
async fn wait_for_recorded_id(context: &Context, topic: &Arc<str>, topic_id: TopicId) {
    let lacks_id = || {
        let record = context.record(topic);
        record.is_some_and(|record| record.destination_topic_id.lacks(topic_id))
            && context.prepared_for(topic) == DesiredState::Mirroring
    };
    let mut polls = Polls::new(PAUSES, HOLD_DEADLINE);
    while lacks_id() && polls.next().await {}
}

fn are_stopped(context: &Context, topic: &Arc<str>, partitions: i32) -> bool {
    (0..partitions).all(|index| {
        let value = context.partition(topic, index);
        value.is_some_and(|value| value.state == PartitionState::Stopped)
    })
}

/// Reads the configs of the mirrored topic on the source. Gives up when mirroring of the topic is
/// stopped, because restoring its configs waits for this step, and an unresponsive source would
/// delay that for the whole `request_timeout`. Nothing has been changed yet, so the step may end
/// here.
pub(crate) async fn read_original(
    context: &Context,
    topic: &Arc<str>,
    topic_id: TopicId,
    partitions: i32,
) -> Result<SourceTopic, StepError> {
    let reading = async {
        let original = source_configs(context, topic).await?;
        // The configs were read by name. Check by ID that they belong to the topic that is
        // mirrored.
        at_source(context, topic, topic_id).await?;
        Ok(original)
    };

    // Check the desired state too. When a stopped topic is started again, its partitions stay
    // STOPPED until the overrides are applied.
    let is_stopped = || {
        context.prepared_for(topic) == DesiredState::Stopped
            && are_stopped(context, topic, partitions)
    };
    let stopped = context.states.model().until(is_stopped);

    tokio::select! {
        biased;
        original = reading => original,
        () = stopped => Err(StepError::Unreached("the topic is stopped".into())),
    }
}

/// Applies the config overrides and waits until every leader has them. The configs to restore are
/// stored first, because the source may be gone when they are needed.
async fn hold(
    context: &Context,
    topic: &Arc<str>,
    ids: BySide<TopicId>,
    partitions: i32,
) -> Result<Hold, StepError> {
    if let Some(pairing) = &context.pairing
        && pairing.may_be_released(topic)
    {
        let reason = "the next listing shows whether somebody has released the copy by hand";
        return Err(StepError::Unreached(reason.into()));
    }

    let original = read_original(context, topic, ids.source, partitions).await?;
    let copy = at_destination(context, topic).await?;
    let Some(copy) = copy.filter(|copy| is_same(ids.destination, copy)) else {
        return Err(StepError::Waiting(
            "the destination does not have the topic that is mirrored".into(),
        ));
    };

    let connection = context.destination.any(Lane::Changes).await?;
    let (described, defaults) = tokio::join!(
        destination_configs(context, &connection, topic),
        destination_defaults(context)
    );
    let described = with_defaults_of(&defaults?, described?);
    let source = original.configs(&described);
    let destination = topic_configs(&described);
    let held = held_configs(&source.effective, &destination.effective);

    let record = context.read_record(topic).await?.unwrap_or_default();
    if record.belongs_to_clients() {
        Box::pin(protect(context, topic, Existing::Topic)).await?;
    }
    note_start_of_copy(context, topic, ids, &record, count(&copy)).await?;
    if record.destination_topic_id != ids.destination && !record.restored_configs.is_empty() {
        ensure_restorable(context, &connection, topic).await?;
    }

    let recorded = record.restored_configs;
    let exclude = |key: &str| context.excludes(key);
    let mut missing = to_be_held(&source, &destination, &recorded, exclude);
    if context.pairing.is_some() {
        missing.extend(missing_signs(&destination.own));
        missing.sort();
        missing.dedup();
    }

    // A config that is already overridden no longer shows its former value, so use the one from the
    // state topic.
    let former_value = |key: &str| match recorded.iter().find(|(name, _)| **name == *key) {
        Some((_, value)) => value.clone(),
        None => destination.own.get(key).cloned(),
    };
    let new_record = TopicValue {
        source_topic_id: ids.source,
        destination_topic_id: ids.destination,
        restored_configs: restored_configs(&source, &held, &exclude, &former_value),
        first_partitions: Some(count(&copy)),
        ..TopicValue::default()
    };
    context
        .write_record_with_retention(topic, new_record, original.retention())
        .await?;

    let is_compacted = tombstones_kept(&source.effective).is_some();
    if is_compacted {
        note_compaction(context, topic, ids).await?;
    }

    let applied = overrides::apply(context, &connection, topic, &destination, missing).await?;
    let configs = BySide {
        source: &source.effective,
        destination: &destination.effective,
    };
    let stricter = stricter_values(configs, replication_factor_of(&copy));
    tighten(context, &connection, topic, stricter).await?;

    let awaited = Awaited {
        source: &original,
        recorded: &recorded,
        batch_limit: max_message_bytes(&applied).unwrap_or(0),
    };
    let max_message_bytes = match wait_until_held(context, topic, awaited).await? {
        LeaderConfigs::Held { max_message_bytes } => max_message_bytes,
        LeaderConfigs::NotHeld(cause) => return Err(not_held(context, topic, &cause)),
    };
    if !applied.is_empty() {
        let set: Vec<_> = applied
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        info!(mirror = %context.mirror, %topic, set = %set.join(" "), "topic config overrides applied");
    }

    if !is_compacted {
        Box::pin(note_end_of_compaction(context, topic, ids)).await?;
    }
    if let Some(pairing) = &context.pairing {
        pairing.set_held(Arc::clone(topic));
        let topic = Arc::clone(topic);
        let noting = context
            .states
            .decide(&context.mirror, move |draft, mirror| {
                draft.note_held(mirror, &topic)
            });
        noting.await?;
    }
    Box::pin(take_over(context, topic)).await?;
    Ok(Hold {
        max_message_bytes,
        tombstones_kept: tombstones_kept(&source.effective),
        may_serve: may_serve(context, topic).await,
    })
}

/// Makes a new copy as durable as its original, because the source can die before the first config
/// sync. That sync reports a value that the destination rejects.
async fn tighten(
    context: &Context,
    connection: &Connection,
    topic: &Arc<str>,
    mut values: Values,
) -> Result<(), StepError> {
    values.retain(|key, _| !context.excludes(key));
    if values.is_empty() {
        return Ok(());
    }

    let changes = values.into_iter().map(|(key, value)| (key, Some(value)));
    let changes = [(Arc::clone(topic), changes.collect())];
    let timeout = context.request_timeout;
    alter(connection, &changes, AlterMode::Apply, timeout).await?;
    Ok(())
}

fn not_held(context: &Context, topic: &str, cause: &str) -> StepError {
    let facts = format!(
        "the configs that a mirrored topic needs are not in force after {} s: {cause}",
        HOLD_DEADLINE.as_secs()
    );
    let describe = context
        .destination
        .tools()
        .topic_configs("--describe", topic);
    let remedy = format!("something may change them back: look at the topic with {describe}");
    StepError::Refused(Reason::new(Code::ConfigsNotHeld, facts).with_remedy(remedy))
}

/// Stores the facts about the start of mirroring that later steps need, such as the current end
/// offsets. Does nothing if they were stored when the overrides were applied earlier.
async fn note_start_of_copy(
    context: &Context,
    topic: &Arc<str>,
    ids: BySide<TopicId>,
    record: &TopicValue,
    partitions: i32,
) -> Result<(), StepError> {
    let is_failback = context.upstream.has_copied_into(topic, ids.source)
        || context
            .states
            .model()
            .has_copied_into(topic, ids.destination);
    if is_failback && record.belongs_to_clients() && context.last_round.is_some() {
        inherit_offsets(context, topic, partitions).await?;
    }

    if record.belongs_to_clients() {
        Box::pin(note_expired(
            context,
            topic,
            ids,
            partitions,
            ExpiryCheckpoint::BeforeFirstCopy,
        ))
        .await?;
    }

    if record.first_partitions.is_none() || record.belongs_to_clients() {
        note_first_ends(context, topic).await?;
        note_late_start(context, topic, ids, partitions).await?;
    }
    Ok(())
}

/// Checks that truemirror may alter the topic's configs, by sending an empty change. A new topic is
/// created with its overrides, so a missing AlterConfigs permission would otherwise go unnoticed
/// until a failover has to restore the configs.
async fn ensure_restorable(
    context: &Context,
    connection: &Connection,
    topic: &Arc<str>,
) -> Result<(), StepError> {
    let limit = context.request_timeout;
    let altering = context
        .requests
        .alter_configs(connection, topic, Vec::new(), limit);
    let Err(error) = altering.await else {
        return Ok(());
    };

    if error
        .code()
        .is_none_or(|code| code == ErrorCode::TOPIC_AUTHORIZATION_FAILED)
    {
        return Err(refused_configs(error, &context.destination.tools(), topic));
    }
    Ok(())
}

/// Stores that the consumer offsets on the destination predate this period of mirroring, along with
/// the log end offsets before the first append. The offset sync rewinds groups that are beyond
/// those end offsets.
async fn inherit_offsets(
    context: &Context,
    topic: &Arc<str>,
    partitions: i32,
) -> Result<(), StepError> {
    // If truemirror has just recreated the topic, it has already stored where the groups resume.
    // The end offsets of the empty topic would rewind them all to the start.
    let repaired = context.read_note(topic, NoteKind::Repaired).await?;
    if repaired.as_ref().is_some_and(Note::is_recreation) {
        return Ok(());
    }

    let names = (0..partitions).map(|partition| TopicPartition::new(topic, partition));
    let (logs, _) = logs(&context.destination, names.clone(), context.request_timeout).await;
    let ends = names.map(|name| {
        let unknown = || {
            StepError::Waiting(format!(
                "the destination did not report the end offset of {name}"
            ))
        };
        Ok((name.partition, *logs.get(&name).ok_or_else(unknown)?.end()))
    });
    let ends = ends.collect::<Result<_, StepError>>()?;

    let written = context
        .states
        .inherit_offsets(&context.mirror, Arc::clone(topic), ends);
    Ok(written.await?)
}

/// Waits until every leader shows the config overrides. Another process coordinates the mirror, and
/// applies them.
async fn wait_for_hold(context: &Context, topic: &Arc<str>) -> Result<Hold, StepError> {
    let source = source_configs(context, topic).await?;
    let recorded = context.record(topic).unwrap_or_default().restored_configs;

    let awaited = Awaited {
        source: &source,
        recorded: &recorded,
        batch_limit: 0,
    };
    match wait_until_held(context, topic, awaited).await? {
        LeaderConfigs::Held { max_message_bytes } => {
            wait_for_take_over(context, topic).await?;
            Ok(Hold {
                max_message_bytes,
                tombstones_kept: tombstones_kept(&source.in_force),
                may_serve: may_serve(context, topic).await,
            })
        }
        LeaderConfigs::NotHeld(cause) => Err(StepError::Waiting(format!(
            "the process that coordinates the mirror has not applied the config overrides yet: \
             {cause}"
        ))),
    }
}

/// Waits until the config overrides are in force on every leader, at most for [`HOLD_DEADLINE`].
async fn wait_until_held(
    context: &Context,
    topic: &Arc<str>,
    awaited: Awaited<'_>,
) -> Result<LeaderConfigs, StepError> {
    let mut polls = Polls::new(PAUSES, HOLD_DEADLINE);
    loop {
        let shown = ask_leaders(context, topic, awaited).await?;
        if matches!(shown, LeaderConfigs::Held { .. }) || !polls.next().await {
            return Ok(shown);
        }
    }
}

/// Asks each leader of the topic for its configs. Another broker's response does not say how a
/// leader treats a batch.
async fn ask_leaders(
    context: &Context,
    topic: &Arc<str>,
    awaited: Awaited<'_>,
) -> Result<LeaderConfigs, StepError> {
    let listed = context.destination.leaders();
    let partitions = listed.topics.get(topic).map(|topic| &topic.partitions);
    let partitions = partitions.filter(|partitions| !partitions.is_empty());
    let Some(partitions) = partitions else {
        context.destination.request_refresh();
        return Ok(LeaderConfigs::NotHeld("no leaders are known".into()));
    };
    let leaders: Option<BTreeSet<_>> = partitions
        .values()
        .map(|partition| partition.leader)
        .collect();
    let Some(leaders) = leaders else {
        context.destination.request_refresh();
        return Ok(LeaderConfigs::NotHeld("a partition has no leader".into()));
    };

    let mut smallest = i64::MAX;
    for leader in leaders {
        let connection = match context.destination.broker(leader, Lane::Control).await {
            Ok(connection) => connection,
            Err(error) => {
                context.destination.request_refresh();
                return Ok(LeaderConfigs::NotHeld(chain(&error).to_string()));
            }
        };

        let limit = context.request_timeout;
        let described = context.requests.configs(&connection, topic, limit).await;
        let shown = match described {
            Ok(Ok(configs)) => configs,
            Ok(Err(refusal)) if refusal.code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
                return Ok(LeaderConfigs::NotHeld(format!(
                    "broker {leader}: {refusal}"
                )));
            }
            Ok(Err(refusal)) => {
                let tools = context.destination.tools();
                return Err(describe_refused(&tools, topic, refusal));
            }
            Err(StepError::Waiting(reason) | StepError::Unreached(reason)) => {
                return Ok(LeaderConfigs::NotHeld(format!("broker {leader}: {reason}")));
            }
            Err(refused) => return Err(refused),
        };

        // Brokers of different versions know different config keys, so the expected values are
        // computed for each leader.
        let exclude = |key: &str| context.excludes(key);
        let source = capped(awaited.source.configs(&shown), awaited.batch_limit);
        let shown = topic_configs(&shown);
        let missing = to_be_held(&source, &shown, awaited.recorded, exclude);
        if let Some((key, value)) = missing.first() {
            let actual = shown.effective.get(key).map_or("nothing", |actual| actual);
            return Ok(LeaderConfigs::NotHeld(format!(
                "broker {leader} has {key}={actual} instead of {value}"
            )));
        }
        smallest = smallest.min(max_message_bytes(&shown.effective).unwrap_or(i64::MAX));
    }
    let max_message_bytes = usize::try_from(smallest).unwrap_or(usize::MAX);
    Ok(LeaderConfigs::Held { max_message_bytes })
}
