//! Creates a topic on the destination, or adds partitions to it. A new topic gets the source's
//! configs, plus the overrides that mirroring needs. If the destination rejects that, the closest
//! acceptable topic is created instead. `domain::topics::desired` decides when this is needed.

use std::collections::BTreeSet;
use std::sync::Arc;

use tracing::{info, warn};
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::desired::{TopicAction, Values, next_step, restored_configs};
use truemirror_domain::topics::replication::Replication;
use truemirror_domain::types::TopicId;
use truemirror_kafka::admin::negotiation::{Concession, WantedTopic};
use truemirror_kafka::admin::new_topics::NewCopy;
use truemirror_kafka::admin::replication::replication_factor_of;
use truemirror_kafka::admin::tiering::TieredStorage;
use truemirror_kafka::admin::{AdminError, NewTopic, create_partitions, effective};
use truemirror_kafka::network::connection::Connection;
use truemirror_wire::error_code::ErrorCode;

use super::own_configs;
use super::privacy::{Existing, protect};
use crate::topics::context::Context;
use crate::topics::describe::{
    at_destination, at_source, count, destination_defaults, source_configs, wait_for_leaders,
};
use crate::topics::events::Ready;
use crate::topics::step_error::{StepError, refused};

/// The replication factor of a new topic.
#[derive(Clone, Copy)]
struct Replicas {
    factor: i16,
    /// The lowest replication factor to fall back to if the destination's policy rejects `factor`.
    fewest: i16,
}

/// Carries out `step` for a topic that has `partitions` on the source, and waits until all of its
/// partitions have leaders.
pub(crate) async fn prepare(
    context: &Context,
    topic: &Arc<str>,
    partitions: i32,
    step: TopicAction,
    source_topic_id: TopicId,
    was_refused: bool,
) -> Result<Ready, StepError> {
    Box::pin(context.fences.admit_mirror()).await?;
    let too_many = |reason| StepError::Refused(Reason::new(Code::TooManyPartitions, reason));

    match step {
        TopicAction::Create => {
            create(context, topic, partitions, source_topic_id, was_refused).await?
        }
        TopicAction::Grow { to } => grow(context, topic, to).await?,
        TopicAction::Nothing => {}
        TopicAction::Refuse { reason } => return Err(too_many(reason)),
    }

    let copy = wait_for_leaders(context, topic, partitions).await?;
    // Somebody else may have created the topic meanwhile, with another number of partitions.
    match next_step(partitions, Some(count(&copy))) {
        TopicAction::Nothing => Ok(Ready {
            destination_topic_id: copy.topic_id,
            partitions,
        }),
        TopicAction::Refuse { reason } => Err(too_many(reason)),
        TopicAction::Create | TopicAction::Grow { .. } => Err(StepError::Waiting(
            "the destination has not added all partitions yet".into(),
        )),
    }
}

/// Creates a topic with its config overrides. The configs to restore later are first stored in the
/// topic's state record, because mirroring may be stopped before it ever begins.
///
/// If the topic was rejected before (`was_refused`), a `validate_only` request comes first.
/// Otherwise every retry would write a state record and remove it again. The first attempt skips
/// that request, because it counts against the cluster's quota too.
pub(crate) async fn create(
    context: &Context,
    topic: &Arc<str>,
    partitions: i32,
    source_topic_id: TopicId,
    was_refused: bool,
) -> Result<(), StepError> {
    let source = source_configs(context, topic).await?;
    let defaults = destination_defaults(context).await?;
    let source_retention = source.retention();
    let source = source.configs(&defaults);
    // The configs were read by name. Check by ID that they belong to the topic that is mirrored.
    let original = at_source(context, topic, source_topic_id).await?;

    let connection = context.requests.controller(&context.destination).await?;
    let original_factor = replication_factor_of(&original);
    let replicas = replicas(context, &connection, topic, original_factor).await?;

    let exclude = |key: &str| context.excludes(key);
    let tiering = TieredStorage::of(&context.destination)
        .missing_configs(
            &source,
            &effective(&defaults),
            &context.settings.config_exclude,
        )
        .await;
    let copy = NewCopy {
        name: topic,
        partitions,
        source: &source,
        defaults: &defaults,
        is_excluded: &exclude,
        replication_factor: replicas.factor,
        fewest_replicas: replicas.fewest,
        tiering,
    };
    let mut wanted = copy.wanted();

    let tools = context.destination.tools();
    let step_error = |error| refused(error, &tools, topic, "Create", replicas.factor);
    if was_refused
        && let Err(error) = context.negotiator(&connection).new_topic(&wanted).await
        && error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS)
    {
        return Err(step_error(error));
    }

    let record = context.read_record(topic).await?;
    let is_new = record.is_none();
    // After a failover, clients may have created this topic on the destination since the last
    // metadata refresh. Check again, and back off if so. The next refresh then leaves the topic to
    // them.
    let is_failed_over = is_new && context.states.model().are_all_stopped(&context.mirror);
    let created_by_clients = || {
        StepError::Waiting(
            "the topic was created on the destination after the last metadata refresh".into(),
        )
    };
    if is_failed_over && at_destination(context, topic).await?.is_some() {
        return Err(created_by_clients());
    }

    let existing = match &record {
        Some(record) if record.recreating.is_some() => Existing::Deleted,
        _ => Existing::Nothing,
    };
    Box::pin(protect(context, topic, existing)).await?;

    let mut kept = own_configs::recorded(context, &record.unwrap_or_default().restored_configs);
    own_configs::fit(context, &connection, &wanted.topic, &mut kept).await;
    let overrides = copy.overrides();
    let mut restored =
        restored_configs(&source, &overrides, &exclude, &|key| kept.get(key).cloned());
    kept.retain(|key, _| !overrides.contains_key(key));
    for (key, value) in kept {
        // This config belongs to the destination, and was saved from a topic that is being
        // recreated. The state record keeps it until the new topic exists.
        restored.push((Arc::clone(&key), Some(Arc::clone(&value))));
        if !copy.tiering.contains_key(&key) {
            wanted.topic.configs.push((key, value));
        }
    }

    let remembered = TopicValue {
        source_topic_id,
        restored_configs: restored,
        ..TopicValue::default()
    };
    context
        .write_record_with_retention(topic, remembered, source_retention)
        .await?;

    let error = match create_closest(context, &connection, &wanted).await {
        Ok(replication_factor) => {
            info!(
                mirror = %context.mirror, %topic, partitions, replication_factor,
                "topic created"
            );
            return Ok(());
        }
        Err(error) if error.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => None,
        Err(error) => Some(step_error(error)),
    };

    // If the topic was rejected, or someone else created it, there is nothing to restore. The state
    // record is removed only if this call created it.
    if is_new && matches!(error, None | Some(StepError::Refused(_))) {
        context.remove_record(topic).await?;
    }
    let error = error.or_else(|| is_failed_over.then(created_by_clients));
    error.map_or(Ok(()), Err)
}

/// Creates a topic that truemirror deleted in order to recreate it, and whose mirroring has been
/// stopped since. It uses the configs from the state record, and works without the source. Returns
/// false if the topic never had its config overrides, because the state record then does not say
/// whether it is compacted.
pub(crate) async fn create_from_record(
    context: &Context,
    topic: &Arc<str>,
    partitions: i32,
) -> Result<bool, StepError> {
    let mut record = context.read_record(topic).await?.unwrap_or_default();
    let recorded = &record.restored_configs;
    if !recorded.iter().any(|(key, _)| &**key == "cleanup.policy") {
        return Ok(false);
    }

    let mut configs: Values = recorded
        .iter()
        .filter_map(|(key, value)| Some((Arc::clone(key), value.clone()?)))
        .collect();
    let connection = context.requests.controller(&context.destination).await?;
    let unknown_original = 0;
    let replicas = replicas(context, &connection, topic, unknown_original).await?;
    let mut new = NewTopic {
        name: Arc::clone(topic),
        partitions,
        replication_factor: replicas.factor,
        configs: Vec::new(),
    };

    own_configs::fit(context, &connection, &new, &mut configs).await;

    // The configs in the state record are applied again when the topic is made writable. Drop those
    // that do not fit the new topic.
    record
        .restored_configs
        .retain(|(key, value)| value.is_none() || configs.contains_key(key));
    context.write_record(topic, record).await?;

    new.configs.extend(configs);
    let wanted = WantedTopic {
        topic: new,
        required: BTreeSet::new(),
        fewest_replicas: replicas.fewest,
    };
    match create_closest(context, &connection, &wanted).await {
        Ok(_) => warn!(
            mirror = %context.mirror, %topic, partitions,
            "stopped topic created empty because its source is unavailable: it has only the \
             recorded configs, so check the others"
        ),
        Err(error) if error.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {}
        Err(error) => {
            let tools = context.destination.tools();
            return Err(refused(error, &tools, topic, "Create", replicas.factor));
        }
    }
    Ok(true)
}

/// Chooses the replication factor for a destination topic whose source topic has `original`
/// replicas.
async fn replicas(
    context: &Context,
    controller: &Connection,
    topic: &Arc<str>,
    original: i16,
) -> Result<Replicas, StepError> {
    let mut replication = Replication {
        configured: context.settings.replication_factor,
        original,
        replaced: 0,
    };

    if let Some(record) = context.read_record(topic).await?
        && record.recreating.is_some()
        && let Some(Note::Replicas(replaced)) = context.read_note(topic, NoteKind::Replicas).await?
    {
        if record.desired == DesiredState::Stopped {
            // The topic is being stopped, and a failover must not wait for a missing broker. So the
            // replication factor of the replaced topic is only preferred, not required.
            replication.original = original.max(replaced);
        } else {
            replication.replaced = replaced;
        }
    }

    let requests = &context.requests;
    let factor = requests.replication_factor(&context.destination, controller, topic, replication);
    Ok(Replicas {
        factor: factor.await,
        fewest: replication.required(),
    })
}

/// Creates the topic, or the closest match if the destination rejects it. Returns the replication
/// factor of the request.
async fn create_closest(
    context: &Context,
    controller: &Connection,
    wanted: &WantedTopic,
) -> Result<i16, AdminError> {
    let requests = &context.requests;
    let timeout = context.request_timeout;
    match requests.create(controller, &wanted.topic, timeout).await {
        Err(error) if error.is_config_error() => {}
        created => return created.map(|()| wanted.topic.replication_factor),
    }

    let accepted = context.negotiator(controller).new_topic(wanted).await?;
    requests
        .create(controller, &accepted.topic, timeout)
        .await?;

    let mirror = &context.mirror;
    let topic = &wanted.topic.name;
    for concession in accepted.concessions {
        match concession {
            // The config sync warns about this config, and retries it.
            Concession::LeftOut { key, value, .. } => info!(
                %mirror, %topic, without = %format!("{key}={value}"),
                "topic created without a config that the destination rejects"
            ),
            Concession::FewerReplicas { .. } | Concession::LowerBatchLimit { .. } => warn!(
                %mirror, %topic,
                "the destination rejects a setting, so the topic was created with {concession}"
            ),
        }
    }
    Ok(accepted.topic.replication_factor)
}

async fn grow(context: &Context, topic: &Arc<str>, to: i32) -> Result<(), StepError> {
    let factor = context.settings.replication_factor;
    let connection = context.requests.controller(&context.destination).await?;
    match create_partitions(&connection, topic, to, context.request_timeout).await {
        Ok(()) => {
            info!(
                mirror = %context.mirror, topic = %topic, partitions = to,
                "partitions added to the destination topic"
            );
            Ok(())
        }
        // Somebody else has already added partitions. The caller checks the resulting count.
        Err(error) if error.code() == Some(ErrorCode::INVALID_PARTITIONS) => Ok(()),
        Err(error) => {
            let tools = context.destination.tools();
            Err(refused(error, &tools, topic, "Alter", factor))
        }
    }
}
