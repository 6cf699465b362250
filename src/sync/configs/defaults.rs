//! Reads the broker defaults of the destination, which a mirrored topic's overrides can hide.

use std::time::Duration;

use truemirror_coordinator::Handle;
use truemirror_kafka::admin::{Configs, describe_configs};
use truemirror_kafka::network::connection::{Connection, RequestError};

/// The configs of the state topic, which overrides no retention limit. Empty if they are denied:
/// the source's values are then set explicitly.
pub(crate) async fn broker_defaults(
    connection: &Connection,
    states: &Handle,
    timeout: Duration,
) -> Result<Configs, RequestError> {
    let state_topic = Vec::from_iter(states.topic_name().cloned());
    let mut described = describe_configs(connection, &state_topic, timeout).await?;
    Ok(described
        .pop()
        .and_then(|(_, configs)| configs.ok())
        .unwrap_or_default())
}
