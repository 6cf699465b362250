//! Looks for an obstacle before the bulk fills of a topic: anything that would leave fillers in a log. Must not begin a fill.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::domain::error_chain::chain;
use crate::domain::topics::cleaning::excluded_key;
use crate::domain::types::{BrokerId, TopicId, TopicPartition};
use crate::kafka::cleaner::obstacle;
use crate::kafka::cluster::{Cluster, Lane};
use crate::kafka::reader::{ReadOptions, VisibleReader};
use crate::mirror::context::Context;
use crate::mirror::keys::Tag;
use crate::mirror::offsets::READ_TIMEOUT;
use crate::mirror::response::BulkResponse;

/// A partition whose first response has shown that a bulk fill is worthwhile.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) tag: Tag,
    pub(super) name: TopicPartition,
    pub(super) source_topic_id: TopicId,
    pub(super) replicas: Vec<BrokerId>,
    /// The end of the fill.
    pub(super) end_offset: i64,
    /// The time of its first batch.
    pub(super) timestamp: i64,
}

/// The obstacle that this process knows without a request. The cleaners of the `stuck` brokers have left fillers.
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

/// The obstacle of each candidate. `is_begun`: a partition of the topic has a stage.
pub(super) fn check(
    topic: Arc<str>,
    candidates: Vec<Candidate>,
    is_begun: bool,
    cx: &Context,
) -> impl Future<Output = BulkResponse> + Send + use<> {
    let replicas = candidates.iter().flat_map(|one| &one.replicas).copied();
    let replicas = Vec::from_iter(replicas.collect::<BTreeSet<_>>());
    let ((destination, timeout), source) = (cx.destination(), cx.parts.source.clone());
    let now_ms = (cx.parts.wall_clock_ms)();
    async move {
        let of_topic = Box::pin(obstacle(&destination, &topic, &replicas, is_begun, timeout)).await;
        let mut found = Vec::new();
        for candidate in candidates {
            let obstacle = match of_topic.clone() {
                Ok(None) => Box::pin(time_obstacle(&source, &candidate, now_ms)).await,
                other => other,
            };
            found.push((candidate.tag, obstacle));
        }
        BulkResponse::Checked(found)
    }
}

/// The cleaner never reads the active segment. A broker rolls it for a batch that is more than `segment.ms` later than its first batch.
async fn time_obstacle(
    source: &Cluster,
    candidate: &Candidate,
    now_ms: i64,
) -> Result<Option<String>, String> {
    let options = ReadOptions {
        request_timeout: READ_TIMEOUT,
        patience: READ_TIMEOUT,
        ..ReadOptions::new(Lane::Compare, true)
    };
    let last = candidate.end_offset.saturating_sub(1)..candidate.end_offset;
    let (name, topic_id) = (candidate.name.clone(), candidate.source_topic_id);
    let mut reader = VisibleReader::new(source.clone(), name, topic_id, last, options).sparing();
    let batch = reader.next().await;
    let batch = batch.map_err(|error| chain(&error).to_string())?;
    let record = batch.and_then(|mut batch| batch.records.pop());
    // An offset without a record gets a control record, which has the time of the broker.
    let closing = record.map_or(now_ms, |record| record.timestamp);
    let rolls = closing > candidate.timestamp.max(0).saturating_add(1);
    Ok((!rolls).then(|| {
        "the last record of the source is not later than its first record, so no append would close the last segment for the cleaner"
            .to_owned()
    }))
}
