//! Reads the destination's broker defaults for topic configs. A mirrored topic's own overrides can
//! hide them, so they are read from the state topic, which does not override retention.

use std::time::Duration;

use truemirror_coordinator::Handle;
use truemirror_kafka::admin::{Configs, describe_configs};
use truemirror_kafka::network::connection::{Connection, RequestError};

/// Returns the configs of the state topic. The result is empty if reading them is denied. The
/// defaults are then unknown, so the source's values are set explicitly on mirrored topics.
pub(crate) async fn broker_defaults(
    connection: &Connection,
    states: &Handle,
    timeout: Duration,
) -> Result<Configs, RequestError> {
    let state_topic = [states.model().topic_name()];
    let mut described = describe_configs(connection, &state_topic, timeout).await?;
    Ok(described
        .pop()
        .and_then(|(_, configs)| configs.ok())
        .unwrap_or_default())
}
