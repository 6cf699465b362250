//! Checks whether a bulk fill is safe before it starts.
//!
//! The fill relies on the destination's log cleaner to remove its fillers. Anything that would
//! leave fillers in the log is a blocker. Otherwise the check returns each partition's *horizon*:
//! the latest timestamp that a segment with fillers may contain.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use truemirror_domain::fill::FillStage;
use truemirror_domain::partition::{BulkRequestError, Checked, PAST_HORIZON};
use truemirror_domain::side::BySide;
use truemirror_domain::topics::cleaning::excluded_key;
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::offsets::times::{LookUpError, look_up};
use truemirror_kafka::records::cleaner::{blocker, compaction_lag, horizon};
use truemirror_wire::fillers::FILLER_TIME;

use crate::context::Context;
use crate::keys::Tag;
use crate::response::BulkResponse;
use crate::timed_cluster::TimedCluster;

/// How many partitions of a topic have their horizons looked up concurrently.
const AT_ONCE: usize = 16;

/// A partition whose first Fetch response had enough holes to make a bulk fill worthwhile.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) tag: Tag,
    pub(super) name: TopicPartition,
    /// The brokers whose log cleaners must be checked.
    pub(super) replicas: Vec<BrokerId>,
}

/// Returns a blocker that is known without any request: the configuration excludes a topic config
/// that the fill needs, or a replica is on one of the `stuck` brokers, whose cleaners have failed
/// to remove earlier fillers.
pub(super) fn known_blocker(
    replicas: &[BrokerId],
    stuck: &BTreeSet<BrokerId>,
    cx: &Context,
) -> Option<String> {
    let excluded = &cx.parts.config.topics.config_exclude;
    if let Some(blocker) = excluded_key(|key| excluded.matches(key)) {
        return Some(blocker);
    }
    let broker = replicas.iter().find(|broker| stuck.contains(*broker))?;
    Some(format!(
        "the cleaner of destination broker {broker} is stuck; repair it, and restart truemirror"
    ))
}

/// Returns the horizon or a blocker for each candidate. `topic_stage` is the stage of the topic's
/// running fill, or `None` if there is none.
pub(super) fn check(
    topic: Arc<str>,
    candidates: Vec<Candidate>,
    topic_stage: Option<FillStage>,
    cx: &Context,
) -> impl Future<Output = BulkResponse> + Send + use<> {
    let replicas = candidates
        .iter()
        .flat_map(|candidate| &candidate.replicas)
        .copied();
    let replicas = Vec::from_iter(replicas.collect::<BTreeSet<_>>());
    let TimedCluster {
        cluster: destination,
        timeout,
    } = cx.destination();
    let source = cx.parts.source.clone();
    let now_ms = (cx.parts.wall_clock_ms)();

    async move {
        let of_topic = &Box::pin(blocker(
            &destination,
            &topic,
            &replicas,
            topic_stage,
            timeout,
        ))
        .await
        .map_err(BulkRequestError::failed);
        let lag_ms = &Box::pin(compaction_lag(&destination, &topic, timeout))
            .await
            .map_err(BulkRequestError::failed);

        let clusters = BySide {
            source: &source,
            destination: &destination,
        };
        let checks = stream::iter(candidates).map(|candidate| async move {
            let result = match (of_topic.clone(), lag_ms.clone()) {
                (Ok(Some(blocker)), _) => Ok(Checked::Blocker(blocker)),
                (Err(error), _) | (_, Err(error)) => Err(error),
                (Ok(None), Ok(lag_ms)) => {
                    let check = check_times(clusters, &candidate.name, now_ms, lag_ms, timeout);
                    Box::pin(check).await.map_err(BulkRequestError::failed)
                }
            };
            (candidate.tag, result)
        });
        BulkResponse::Checked(checks.buffered(AT_ONCE).collect().await)
    }
}

async fn check_times(
    clusters: BySide<&Cluster>,
    name: &TopicPartition,
    now_ms: i64,
    lag_ms: i64,
    timeout: Duration,
) -> Result<Checked, LookUpError> {
    let horizon = horizon(clusters.source, name, now_ms, lag_ms, timeout).await?;
    if horizon < FILLER_TIME {
        return Ok(Checked::Blocker(PAST_HORIZON.to_owned()));
    }

    // Records that are already on the destination can share a segment with the fillers, so none of
    // them may be newer than the horizon.
    let later_record = look_up(
        clusters.destination,
        name,
        horizon.saturating_add(1),
        timeout,
    )
    .await?;
    if later_record.is_some() {
        return Ok(Checked::Blocker(PAST_HORIZON.to_owned()));
    }
    Ok(Checked::Horizon(horizon))
}
