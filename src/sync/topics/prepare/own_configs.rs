//! When a repair deletes and recreates a destination topic, this file preserves the configs that
//! belong to the destination and are not simply copied from the source, such as `min.insync.replicas`.
//! They are saved in the topic's state record before the deletion, and applied to the new topic.
//! The caller deletes and creates the topic.

use std::sync::Arc;

use tracing::warn;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::desired::MIN_INSYNC_REPLICAS;
use truemirror_domain::topics::desired::{ConfigChange, Values, held_configs, is_copied};
use truemirror_kafka::admin::{NewTopic, creatable_topic, topic_configs};
use truemirror_kafka::cluster::Lane;
use truemirror_kafka::network::connection::Connection;

use crate::topics::context::Context;
use crate::topics::describe::destination_configs;
use crate::topics::step_error::StepError;

/// True for a config that must survive the recreation, because the destination's administrator sets
/// it and it is not synced. Lists of throttled replicas are dropped, because they refer to the old
/// topic's replicas.
fn is_kept(context: &Context, key: &str) -> bool {
    let exclude = |key: &str| context.excludes(key);
    let is_held = key.starts_with("message.timestamp.")
        || key == "max.message.bytes"
        || held_configs(&Values::new(), &Values::new()).contains_key(key);
    let is_own = if is_held {
        exclude(key)
    } else {
        !is_copied(key, &exclude)
    };
    is_own && !key.ends_with(".replication.throttled.replicas")
}

/// Saves the destination's own configs in the topic's state record, before the topic is deleted.
/// Returns true if the state record has changed.
pub(crate) async fn record(
    context: &Context,
    topic: &Arc<str>,
    record: &TopicValue,
) -> Result<bool, StepError> {
    let connection = context.destination.any(Lane::Changes).await?;
    let configs = destination_configs(context, &connection, topic).await?;

    let mut value = record.clone();
    for (key, own) in topic_configs(&configs).own {
        let is_recorded = record
            .restored_configs
            .iter()
            .any(|(recorded, _)| *recorded == key);
        if is_kept(context, &key) && !is_recorded {
            value.restored_configs.push((key, Some(own)));
        }
    }

    if value == *record {
        return Ok(false);
    }
    context.write_record(topic, value).await.map(|()| true)
}

/// Returns the deleted topic's own configs from `restored`, the configs saved in its state record.
pub(crate) fn recorded(context: &Context, restored: &[ConfigChange]) -> Values {
    let kept = restored.iter().filter(|(key, _)| is_kept(context, key));
    kept.filter_map(|(key, value)| Some((Arc::clone(key), value.clone()?)))
        .collect()
}

/// Removes `min.insync.replicas` from `kept` if the new topic would have fewer replicas than that:
/// nobody could write to it.
pub(crate) async fn fit(
    context: &Context,
    connection: &Connection,
    new: &NewTopic,
    kept: &mut Values,
) {
    let minimum = kept.get(MIN_INSYNC_REPLICAS);
    let Some(minimum) = minimum.and_then(|minimum| minimum.parse::<i16>().ok()) else {
        return;
    };

    let would_be = creatable_topic(connection, new, context.request_timeout).await;
    let replicas = would_be.ok().and_then(|topic| topic.replication_factor);
    if let Some(replicas) = replicas.filter(|replicas| *replicas < minimum) {
        warn!(
            mirror = %context.mirror, topic = %new.name, replicas, min_insync_replicas = minimum,
            "the new topic has fewer replicas than its former min.insync.replicas, so it does not \
             get this config; add replicas, and then set it again"
        );
        kept.remove(MIN_INSYNC_REPLICAS);
    }
}
