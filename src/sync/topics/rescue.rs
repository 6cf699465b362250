//! Saves the records that only the destination has, before a recreation deletes their topic or a truncation removes them. Must not delete
//! anything, nor copy records itself: `crate::rescue` does.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tracing::info;

use super::stage::{Stage, at_destination, count};
use super::step_error::{StepError, refused, unavailable};
use crate::domain::append::AppendFailure;
use crate::domain::error_chain::chain;
use crate::domain::state_topic::values::TopicValue;
use crate::domain::topics::rescue::{rescue_prefix, rescue_topic};
use crate::domain::types::TopicId;
use crate::kafka::cluster::{Side, TopicMetadata};
use crate::rescue::{Rescue, RescueError, RescueParts};
use crate::sync::rights::grant;
use crate::wire::error_code::ErrorCode;

/// A rescue that runs for so long has passed an earlier obstacle.
const UNDER_WAY: Duration = Duration::from_secs(3);

/// The records to save.
#[derive(Clone, Copy, Debug)]
pub(super) enum Which<'a> {
    /// The records from these offsets on, and all records that are written meanwhile. The whole topic is to be deleted.
    Topic(&'a [(i32, i64)]),
    /// Those from these offsets on, by partition.
    From(&'a [(i32, i64)]),
}

/// Copies the records that the source does not have to a rescue topic. The name of this topic is in the state topic first, so that another
/// process continues with the same one.
pub(super) async fn save_records(
    stage: &Stage,
    topic: &Arc<str>,
    source_topic_id: TopicId,
    there: &TopicMetadata,
    remembered: &TopicValue,
    which: Which<'_>,
) -> Result<(), StepError> {
    let mut begun = remembered.rescue_topic.as_ref();
    if let Some(name) = begun
        && let Some(found) = at_destination(stage, name).await?
        && count(&found) < count(there)
    {
        // The topic has got partitions since the rescue was interrupted.
        begun = None;
    }
    let rescue_topic = match begun {
        Some(begun) => Arc::clone(begun),
        None => {
            let name = rescue_topic(topic, (stage.wall_clock_ms)());
            remember(stage, topic, Some(Arc::clone(&name))).await?;
            name
        }
    };
    let parts = RescueParts {
        source: stage.source.clone(),
        destination: stage.destination.clone(),
        topic: Arc::clone(topic),
        source_topic_id,
        destination_topic_id: there.topic_id,
        partitions: count(there),
        rescue_topic: Arc::clone(&rescue_topic),
        replication_factor: stage.replication_factor,
        request_timeout: stage.request_timeout,
        wall_clock_ms: stage.wall_clock_ms,
    };
    let in_words = |error| failed(stage, topic, &rescue_topic, error);
    let rescue = Rescue::new(parts).map_err(in_words)?;
    let goes_on = async {
        sleep(UNDER_WAY).await;
        // The end of the step corrects the reasons in any case.
        stage.show_obstacle(topic, None).await.ok();
        pending().await
    };
    let saved = tokio::select! {
        biased;
        saved = Box::pin(save(&rescue, which)) => saved,
        never = goes_on => never,
    };
    rescue.close().await;
    match saved.map_err(in_words)? {
        // An earlier round of a truncation has saved records.
        0 if at_destination(stage, &rescue_topic).await?.is_some() => Ok(()),
        0 => remember(stage, topic, None).await,
        records => {
            info!(
                mirror = %stage.mirror, %topic, %rescue_topic, records,
                "records that only the destination had are in the rescue topic"
            );
            Ok(())
        }
    }
}

async fn save(rescue: &Rescue, which: Which<'_>) -> Result<u64, RescueError> {
    match which {
        Which::Topic(offsets) => rescue.save_topic(&offsets.iter().copied().collect()).await,
        Which::From(offsets) => {
            let mut records = 0_u64;
            for (index, from) in offsets {
                records = records.saturating_add(rescue.save_partition(*index, *from).await?);
            }
            Ok(records)
        }
    }
}

async fn remember(
    stage: &Stage,
    topic: &Arc<str>,
    rescue_topic: Option<Arc<str>>,
) -> Result<(), StepError> {
    let (mirror, name) = (Arc::clone(&stage.mirror), Arc::clone(topic));
    let named = stage.states.name_rescue_topic(mirror, name, rescue_topic);
    named.await.map_err(unavailable)
}

/// Why the topic is not deleted yet, with the remedy.
fn failed(stage: &Stage, topic: &str, rescue_topic: &str, error: RescueError) -> StepError {
    const UNSAVED: &str = "the records that only the destination has are not saved yet";
    let prefix = format!(
        "--topic {} --resource-pattern-type prefixed",
        rescue_prefix(topic)
    );
    let denied = || {
        let rights = grant(
            Side::Destination,
            "Create --operation Write --operation Read",
            &prefix,
        );
        StepError::Refused(format!(
            "{UNSAVED}: a right on the rescue topic {rescue_topic} is missing; {rights}"
        ))
    };
    match error {
        RescueError::Create(error)
            if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) =>
        {
            denied()
        }
        RescueError::Create(error) => {
            let factor = stage.replication_factor;
            match refused(error, Side::Destination, rescue_topic, "Create", factor) {
                StepError::Refused(words) => StepError::Refused(format!("{UNSAVED}: {words}")),
                passing => passing,
            }
        }
        RescueError::Append {
            source: AppendFailure::Refused { code, .. },
            ..
        } => match ErrorCode(code) {
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => denied(),
            code => StepError::Refused(format!(
                "{UNSAVED}: the destination refuses them in the rescue topic {rescue_topic}: {code}; look at its configs, such as \
                 max.message.bytes"
            )),
        },
        error => StepError::Waiting(format!("{UNSAVED}: {}", chain(&error))),
    }
}
