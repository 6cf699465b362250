//! Looks for an obstacle before the bulk fills of a topic: anything that would leave fillers in a
//! log. Must not begin a fill.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use truemirror_domain::fill::FillStage;
use truemirror_domain::partition::{BEHIND_HORIZON, BulkRequestError, Checked};
use truemirror_domain::side::BySide;
use truemirror_domain::topics::cleaning::excluded_key;
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::offsets::times::{LookUpError, look_up};
use truemirror_kafka::records::cleaner::{compaction_lag, horizon, obstacle};
use truemirror_wire::fillers::FILLER_TIME;

use crate::context::Context;
use crate::keys::Tag;
use crate::response::BulkResponse;
use crate::timed_cluster::TimedCluster;

/// The partitions of a topic whose horizons are searched at the same time.
const AT_ONCE: usize = 16;

/// A partition whose first response has shown that a bulk fill is worthwhile.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) tag: Tag,
    pub(super) name: TopicPartition,
    /// The brokers whose cleaners are to be checked.
    pub(super) replicas: Vec<BrokerId>,
}

/// The obstacle that this process knows without a request. The cleaners of the `stuck` brokers have
/// left fillers.
pub(super) fn known_obstacle(
    replicas: &[BrokerId],
    stuck: &BTreeSet<BrokerId>,
    cx: &Context,
) -> Option<String> {
    let excluded = &cx.parts.config.topics.config_exclude;
    if let Some(obstacle) = excluded_key(|key| excluded.matches(key)) {
        return Some(obstacle);
    }
    let broker = replicas.iter().find(|broker| stuck.contains(*broker))?;
    Some(format!(
        "the cleaner of destination broker {broker} is stuck; repair it, and restart truemirror"
    ))
}

/// The horizon or the obstacle of each candidate. `topic_stage` is `None` while no fill runs.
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
        let of_topic = &Box::pin(obstacle(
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
                (Ok(Some(obstacle)), _) => Ok(Checked::Obstacle(obstacle)),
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
        return Ok(Checked::Obstacle(BEHIND_HORIZON.to_owned()));
    }

    // Records that the copy has already can be in the segment that gets fillers.
    let later_record = look_up(
        clusters.destination,
        name,
        horizon.saturating_add(1),
        timeout,
    )
    .await?;
    if later_record.is_some() {
        return Ok(Checked::Obstacle(BEHIND_HORIZON.to_owned()));
    }
    Ok(Checked::Horizon(horizon))
}
