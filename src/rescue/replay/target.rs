//! Checks the active topic before a replay. truemirror must have the required permissions, and the
//! topic's retention must not delete the old records right away.

use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::error_chain::chain;
use truemirror_domain::replay::expiry::Retention;
use truemirror_domain::topics::desired::tombstones_kept;
use truemirror_kafka::admin::permissions::{DESCRIBE_CONFIGS, READ, WRITE, allowed, missing};
use truemirror_kafka::admin::{describe_topic_configs, effective};
use truemirror_kafka::cluster::Lane;

use super::error::ReplayError;
use super::place::ClusterTopic;

/// The topic configs that affect a replay.
#[derive(Clone, Copy, Debug)]
pub(super) struct TargetConfigs {
    /// How long the topic keeps tombstones; `None` unless it is compacted.
    pub(super) tombstones_kept: Option<Duration>,
    pub(super) has_append_time: bool,
    pub(super) retention: Option<Retention>,
}

/// Reads the topic's configs. Fails if truemirror lacks a permission on the topic.
pub(super) async fn inspect(target: &ClusterTopic) -> Result<TargetConfigs, ReplayError> {
    let cluster = &target.site.cluster;
    let connection = cluster.any(Lane::Control).await.map_err(undescribed)?;
    let timeout = cluster.options().request_timeout;
    let topics = from_ref(&target.topic);

    let permissions = allowed(&connection, topics, timeout).await;
    if let Some(bits) = permissions.map_err(undescribed)?.get(&target.topic) {
        let operations = missing(*bits, &[WRITE, READ, DESCRIBE_CONFIGS]).join(", ");
        if !operations.is_empty() {
            return Err(ReplayError::Denied { operations });
        }
    }

    let configs = describe_topic_configs(&connection, &target.topic, timeout).await;
    let values = effective(&configs.map_err(undescribed)?);
    let timestamp_type = values.get("message.timestamp.type");
    Ok(TargetConfigs {
        tombstones_kept: tombstones_kept(&values),
        retention: Retention::of(&values),
        has_append_time: timestamp_type.is_some_and(|kind| &**kind == "LogAppendTime"),
    })
}

/// Fails if the topic would soon delete a record with this timestamp.
pub(super) fn check_retention(
    target: &ClusterTopic,
    retention: Retention,
    oldest_ms: i64,
) -> Result<(), ReplayError> {
    let Some(needed) = retention.needed_for(oldest_ms, truemirror_host::wall_clock_ms()) else {
        return Ok(());
    };

    let alter = target
        .site
        .cluster
        .tools()
        .topic_configs("--alter", &target.topic);
    Err(ReplayError::WouldExpire {
        cluster: Arc::clone(&target.site.name),
        retention_ms: retention.0.as_millis(),
        command: format!("{alter} --add-config retention.ms={}", needed.as_millis()),
    })
}

fn undescribed(error: impl std::error::Error + 'static) -> ReplayError {
    ReplayError::Undescribed(chain(&error).to_string())
}
