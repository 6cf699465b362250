//! Finds the topic config defaults of the destination's brokers for `check` and `plan`, in the same
//! way as `run` but without creating a topic.

use std::sync::Arc;

use truemirror_kafka::admin::{
    ConfigEntry, Configs, NewTopic, creatable_topic, describe_topic_configs,
};

use super::MirrorClusters;
use super::state::in_force;

/// Returns the defaults, or `None` if they cannot be read. `run` derives them from the configs of
/// the state topic. If that topic does not exist yet, a validate-only creation reveals them.
pub(super) async fn destination_defaults(clusters: &MirrorClusters<'_>) -> Option<Configs> {
    let destination = clusters.destination;
    let name: Arc<str> = in_force(&clusters.config.state, destination)
        .await
        .topic
        .into();
    let connection = destination.controller().await.ok()?;

    if destination.listing.topics.contains_key(&name) {
        let configs = describe_topic_configs(&connection, &name, destination.time_limit).await;
        return configs.ok();
    }

    let without_overrides = NewTopic {
        name,
        partitions: 1,
        replication_factor: -1,
        configs: Vec::new(),
    };
    let creatable = creatable_topic(&connection, &without_overrides, destination.time_limit).await;
    let values = creatable.ok()?.configs.into_iter();
    Some(
        values
            .map(|(key, value)| (key, ConfigEntry::inherited(value)))
            .collect(),
    )
}
