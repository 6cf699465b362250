//! Read-only helpers for preparing a mirrored topic: they fetch its metadata and configs from
//! either cluster, and wait until the partitions of a new topic have leaders.

use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::backoff::Backoff;
use truemirror_domain::types::TopicId;
use truemirror_kafka::admin::Configs;
use truemirror_kafka::admin::source_topic::SourceTopic;
use truemirror_kafka::cluster::{Lane, TopicMetadata};
use truemirror_kafka::network::connection::Connection;
use truemirror_wire::error_code::ErrorCode;

use super::context::Context;
use super::step_error::{StepError, describe_refused};
use crate::jobs::polls::Polls;
use crate::jobs::source_topics::is_same;

/// How long it may take until the metadata shows leaders for all new partitions. After that, the
/// step fails and is retried later.
const LEADERS_DEADLINE: Duration = Duration::from_secs(15);

/// The pauses between polls for the leaders of a new topic. They are short, because the request is
/// small, and the next topic waits for this step.
const LEADER_PAUSES: Backoff = Backoff {
    first: Duration::from_millis(10),
    cap: Duration::from_millis(200),
};

/// Returns the number of partitions in a topic's metadata.
pub(super) fn count(topic: &TopicMetadata) -> i32 {
    i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)
}

/// True if every partition has a leader.
pub(super) fn is_led(topic: &TopicMetadata) -> bool {
    topic
        .partitions
        .values()
        .all(|partition| partition.leader.is_some())
}

/// Waits until the destination topic has at least `partitions` partitions, all with leaders, and
/// returns its metadata.
pub(super) async fn wait_for_leaders(
    context: &Context,
    topic: &Arc<str>,
    partitions: i32,
) -> Result<TopicMetadata, StepError> {
    let mut polls = Polls::new(LEADER_PAUSES, LEADERS_DEADLINE);
    loop {
        let metadata = context
            .requests
            .metadata(&context.destination, topic)
            .await?;
        if let Some(copy) = metadata.topics.get(topic)
            && copy.error.is_none()
            && count(copy) >= partitions
            && is_led(copy)
        {
            return Ok(copy.clone());
        }

        if !polls.next().await {
            return Err(StepError::Waiting(format!(
                "the destination shows no leader for some of the {partitions} partitions"
            )));
        }
    }
}

/// Fetches the topic's metadata from the destination. Returns `None` if it does not exist there.
pub(super) async fn at_destination(
    context: &Context,
    topic: &Arc<str>,
) -> Result<Option<TopicMetadata>, StepError> {
    let metadata = context
        .requests
        .metadata(&context.destination, topic)
        .await?;
    match metadata.topics.get(topic) {
        None => Ok(None),
        Some(copy) if copy.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Ok(None),
        Some(copy) if copy.error.is_none() => Ok(Some(copy.clone())),
        Some(copy) => Err(StepError::Waiting(format!(
            "the destination returned {} for topic {topic}",
            copy.error
        ))),
    }
}

/// The source's metadata of the topic, if the topic still has the mirrored id.
pub(super) async fn at_source(
    context: &Context,
    topic: &Arc<str>,
    topic_id: TopicId,
) -> Result<TopicMetadata, StepError> {
    let metadata = context.requests.metadata(&context.source, topic).await?;
    let original = metadata.topics.get(topic);
    let original =
        original.filter(|original| is_same(topic_id, original) && !original.partitions.is_empty());
    original.cloned().ok_or_else(|| {
        StepError::Waiting("the source does not have the topic that is mirrored".into())
    })
}

/// The configs of the destination's topic.
pub(super) async fn destination_configs(
    context: &Context,
    connection: &Connection,
    topic: &Arc<str>,
) -> Result<Configs, StepError> {
    let configs = context
        .requests
        .configs(connection, topic, context.request_timeout)
        .await?;
    configs.map_err(|refusal| describe_refused(&context.destination.tools(), topic, refusal))
}

/// The configs of the source topic, without any overrides that a mirror into the source has
/// applied.
pub(super) async fn source_configs(
    context: &Context,
    topic: &Arc<str>,
) -> Result<SourceTopic, StepError> {
    // See `Upstream::restored` for why these values are read before and after the configs.
    let restored = || {
        let topic_id = context.source.leaders().topic_id(topic);
        context.upstream.restored(topic, topic_id)
    };
    let restored_before = restored();

    let requests = &context.requests;
    let connection = context.source.any(Lane::Control).await?;
    let configs = requests
        .configs(&connection, topic, context.request_timeout)
        .await?;
    requests.catch_up(&context.upstream, &context.source).await;

    match configs {
        Ok(configs) => Ok(SourceTopic::new(
            configs,
            &[restored_before, restored()].concat(),
        )),
        Err(refusal) => Err(describe_refused(&context.source.tools(), topic, refusal)),
    }
}

/// Returns configs from which the defaults of the destination's brokers can be read.
pub(super) async fn destination_defaults(context: &Context) -> Result<Configs, StepError> {
    let connection = context.destination.any(Lane::Control).await?;
    context
        .requests
        .defaults(&connection, &context.states, context.request_timeout)
        .await
}
