//! Sets the config overrides that a destination topic needs for mirroring and does not have yet. If
//! the destination rejects them, it finds the closest values that are accepted. The `hold` module
//! chooses the overrides, and waits until the leaders have them.

use std::sync::Arc;

use tracing::warn;
use truemirror_domain::topics::desired::{MAX_MESSAGE_BYTES, SourceConfigs, Values};
use truemirror_kafka::admin::AdminError;
use truemirror_kafka::cluster::tools::{Tools, quoted};
use truemirror_kafka::network::connection::Connection;

use crate::topics::context::Context;
use crate::topics::step_error::{StepError, refused_configs};

/// Sets the `missing` overrides, and returns the values that were set. If the destination caps
/// `max.message.bytes`, the result has a lower value for it, or none.
pub(crate) async fn apply(
    context: &Context,
    connection: &Connection,
    topic: &Arc<str>,
    destination: &SourceConfigs,
    mut missing: Vec<(Arc<str>, Arc<str>)>,
) -> Result<Values, StepError> {
    let mut outcome = alter(context, connection, topic, &missing).await;

    if outcome.as_ref().is_err_and(AdminError::is_config_error) {
        let negotiator = context.negotiator(connection);
        let negotiated = negotiator.overrides(topic, &destination.effective, &mut missing);
        outcome = match negotiated.await {
            Ok(concession) => {
                let sets_limit = missing.iter().any(|(key, _)| &**key == MAX_MESSAGE_BYTES);
                if let Some(concession) = concession.filter(|_| sets_limit) {
                    warn!(
                        mirror = %context.mirror, %topic,
                        "the destination rejects a setting, so the topic gets {concession}"
                    );
                }
                alter(context, connection, topic, &missing).await
            }
            Err(error) => Err(error),
        };
    }

    match outcome {
        Ok(()) => Ok(missing.into_iter().collect()),
        Err(error) => Err(hold_refused(
            error,
            &context.destination.tools(),
            topic,
            &missing,
        )),
    }
}

async fn alter(
    context: &Context,
    connection: &Connection,
    topic: &Arc<str>,
    configs: &[(Arc<str>, Arc<str>)],
) -> Result<(), AdminError> {
    if configs.is_empty() {
        return Ok(());
    }

    let changes = configs
        .iter()
        .cloned()
        .map(|(key, value)| (key, Some(value)));
    context
        .requests
        .alter_configs(
            connection,
            topic,
            changes.collect(),
            context.request_timeout,
        )
        .await
}

fn hold_refused(
    error: AdminError,
    tools: &Tools,
    topic: &str,
    missing: &[(Arc<str>, Arc<str>)],
) -> StepError {
    // Each value is put in brackets, because kafka-configs.sh would take the commas of a list for
    // separators between configs.
    let configs = missing
        .iter()
        .map(|(key, value)| format!("{key}=[{value}]"));
    match refused_configs(error, tools, topic) {
        StepError::Refused(reason) => StepError::Refused(reason.with_remedy(format!(
            "or set these configs by hand: {} --add-config {}",
            tools.topic_configs("--alter", topic),
            quoted(&configs.collect::<Vec<_>>().join(","))
        ))),
        waiting => waiting,
    }
}
