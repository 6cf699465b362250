//! Keeps the released Rust API working: `incremental_alter_configs` changes the configs of a single
//! topic, on top of the internal function that handles many.

use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::topics::desired::ConfigChange;
use truemirror_kafka::admin::{AdminError, alter_topic_configs};
use truemirror_kafka::network::connection::Connection;

/// Like `alter_topic_configs`, for one topic.
///
/// # Errors
/// See [`AdminError`].
pub async fn incremental_alter_configs(
    connection: &Connection,
    topic: &Arc<str>,
    changes: &[ConfigChange],
    timeout: Duration,
) -> Result<(), AdminError> {
    let mut results = alter_topic_configs(connection, [(topic, changes)], timeout).await?;

    let api = "IncrementalAlterConfigs";
    let subject = Arc::clone(topic);
    match results.remove(topic) {
        Some(Ok(())) => Ok(()),
        Some(Err(refusal)) => Err(AdminError::Refused {
            api,
            subject,
            refusal,
        }),
        None => Err(AdminError::LeftOut { api, subject }),
    }
}
