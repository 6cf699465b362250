//! The clusters and settings that every step needs, and how both clusters show a topic. Must not change a topic.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::step_error::{StepError, unavailable};
use crate::config::NamePatterns;
use crate::coordinator::{Handle, Upstream};
use crate::domain::failback::recreate::OnDivergence;
use crate::domain::state_topic::state::PartitionState;
use crate::domain::state_topic::values::{MirrorPartition, TopicValue};
use crate::domain::types::TopicId;
use crate::host::random::random;
use crate::kafka::admin::{Configs, Refusal, describe_configs};
use crate::kafka::backoff::Backoff;
use crate::kafka::cluster::{Cluster, TopicMetadata, Topics};
use crate::kafka::connection::Connection;
use crate::sync::groups::LastRound;
use crate::sync::read_only::ReadOnly;
use crate::sync::source_topics::is_same;
use crate::takeover::Takeover;
use crate::wire::error_code::ErrorCode;

/// How long a created or widened topic may take until metadata shows all of its leaders; then the next round looks again.
const LEADERS_DEADLINE: Duration = Duration::from_secs(15);

/// Pauses between looks at something that brokers do by themselves.
pub(super) const LOOKS: Backoff = Backoff {
    first: Duration::from_millis(50),
    cap: Duration::from_secs(1),
};

/// What every step needs.
#[derive(Debug)]
pub(super) struct Stage {
    pub(super) mirror: Arc<str>,
    pub(super) states: Handle,
    pub(super) source: Cluster,
    pub(super) destination: Cluster,
    pub(super) config_exclude: NamePatterns,
    pub(super) replication_factor: i16,
    pub(super) on_divergence: OnDivergence,
    pub(super) rescue: bool,
    pub(super) prefix_limit: i64,
    pub(super) wall_clock_ms: fn() -> i64,
    pub(super) request_timeout: Duration,
    pub(super) last_round: Option<LastRound>,
    pub(super) read_only: Arc<ReadOnly>,
    pub(super) takeover: Option<Takeover>,
    pub(super) upstream: Upstream,
}

/// A topic that both sides have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ready {
    pub(super) destination_topic_id: TopicId,
    pub(super) partitions: i32,
}

/// How many partitions metadata shows.
pub(super) fn count(topic: &TopicMetadata) -> i32 {
    i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)
}

/// The topic as the destination shows it once it has at least `partitions`, all of them led.
pub(super) async fn wait_for_leaders(
    stage: &Stage,
    topic: &Arc<str>,
    partitions: i32,
) -> Result<TopicMetadata, StepError> {
    let deadline = Instant::now() + LEADERS_DEADLINE;
    let mut looks = 0_u32;
    loop {
        let names = Topics::Named(vec![Arc::clone(topic)]);
        let metadata = stage.destination.refresh(names).await?;
        if let Some(found) = metadata.topics.get(topic) {
            let led = found.error.is_none()
                && count(found) >= partitions
                && found.partitions.values().all(|p| p.leader.is_some());
            if led {
                return Ok(found.clone());
            }
        }
        if Instant::now() >= deadline {
            return Err(StepError::Waiting(format!(
                "the destination shows no leader for some of the {partitions} partitions"
            )));
        }
        looks = looks.saturating_add(1);
        sleep(LOOKS.pause(looks, random())).await;
    }
}

/// Ends when the state topic has these partitions of a topic as STOPPED.
pub(super) async fn all_stopped(stage: &Stage, topic: &Arc<str>, partitions: i32) {
    let is_stopped = |index| {
        let key = MirrorPartition::new(&stage.mirror, topic, index);
        let value = stage.states.model().partition(&key);
        value.is_some_and(|value| value.state == PartitionState::Stopped)
    };
    while !(0..partitions).all(is_stopped) {
        sleep(LOOKS.first).await;
    }
}

/// The topic as the destination has it.
pub(super) async fn at_destination(
    stage: &Stage,
    topic: &Arc<str>,
) -> Result<Option<TopicMetadata>, StepError> {
    let names = Topics::Named(vec![Arc::clone(topic)]);
    let metadata = stage.destination.refresh(names).await?;
    match metadata.topics.get(topic) {
        None => Ok(None),
        Some(found) if found.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Ok(None),
        Some(found) if found.error.is_none() => Ok(Some(found.clone())),
        Some(found) => Err(StepError::Waiting(format!(
            "the destination answers {} for the topic",
            found.error
        ))),
    }
}

/// The topic as the source has it, if it is the one that is mirrored.
pub(super) async fn at_source(
    stage: &Stage,
    topic: &Arc<str>,
    topic_id: TopicId,
) -> Result<TopicMetadata, StepError> {
    let names = Topics::Named(vec![Arc::clone(topic)]);
    let metadata = stage.source.refresh(names).await?;
    let found = metadata.topics.get(topic);
    let found = found.filter(|found| is_same(topic_id, found) && !found.partitions.is_empty());
    found.cloned().ok_or_else(|| {
        StepError::Waiting("the source does not have the topic that is mirrored".into())
    })
}

pub(super) async fn describe(
    connection: &Connection,
    topic: &Arc<str>,
    timeout: Duration,
) -> Result<Result<Configs, Refusal>, StepError> {
    let answers = describe_configs(connection, std::slice::from_ref(topic), timeout).await?;
    let mut answers = answers.into_iter();
    let answer = answers.find(|(name, _)| name == topic);
    let (_, configs) = answer.ok_or_else(|| {
        StepError::Waiting("the answer to DescribeConfigs does not contain the topic".into())
    })?;
    Ok(configs)
}

/// Writes down what the state topic must remember of a topic.
pub(super) async fn remember(
    stage: &Stage,
    topic: &Arc<str>,
    value: TopicValue,
) -> Result<(), StepError> {
    let written = stage
        .states
        .remember_topic(Arc::clone(&stage.mirror), Arc::clone(topic), value);
    written.await.map_err(unavailable)
}
