//! The copy of a deleted topic is kept without a retention limit, so its records can be older than
//! the topic's `retention.ms` by the time a failover undoes the deletion. This file then leaves
//! `retention.ms` unlimited, and notes the original value for `status`.
//!
//! The unlimited value is not a mismatch but the topic's own config from then on. So the reverse
//! mirror syncs it like any other, and it also protects the records after the switch back.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};
use tokio::time::timeout;
use tracing::warn;
use truemirror_domain::replay::expiry::Retention;
use truemirror_domain::state_topic::notes::{Note, NoteKind, kinds};
use truemirror_domain::state_topic::retention::RETENTION_MS;
use truemirror_domain::state_topic::size_limit::{RaisedRetention, SuspendedLimit};
use truemirror_domain::topics::restoration::Rejections;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::{Metadata, Topics};
use truemirror_kafka::offsets::times::{FirstRecord, first_record_since, look_up};

use crate::configs::final_changes::Restorations;
use crate::topics::context::Context;
use crate::topics::step_error::StepError;

/// The longest wait for the timestamps of a topic. Applications wait for the stop to complete, so
/// after this time the retention stays unlimited.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

const PARTITIONS_AT_ONCE: usize = 32;

/// Changes the planned `retention.ms` to unlimited for each kept copy that would lose records.
pub(crate) async fn suspend_retention_ms(
    context: &Context,
    plans: &mut Restorations,
) -> Result<(), StepError> {
    let mirror = &context.mirror;
    // A failover writes this note when it makes a kept copy writable. Other topics need no check,
    // because their log start offsets have followed the source until the stop.
    let revived = context.noted_topics(NoteKind::Revived);
    let limited = revived.into_iter().filter_map(|name| {
        let retention = Retention::of_log(&plans.get(&name)?.outcome(&Rejections::new()))?;
        Some((name, retention))
    });
    let limited: Vec<_> = limited.collect();
    if limited.is_empty() {
        return Ok(());
    }

    let names = limited.iter().map(|(name, _)| Arc::clone(name)).collect();
    let listing = context.destination.refresh(Topics::Named(names)).await?;
    let mut checks = Vec::new();
    for (name, retention) in &limited {
        let check = keeps_all_records(context, &listing, name, *retention);
        checks.push(timeout(LOOKUP_TIMEOUT, check));
    }
    let results = join_all(checks).await;

    let mut notes = Vec::new();
    for ((name, retention), result) in limited.into_iter().zip(results) {
        // The limit is restored only if it is proved harmless. A timeout or an error proves
        // nothing.
        let Some(plan) = plans.get_mut(&name).filter(|_| result != Ok(true)) else {
            continue;
        };
        let limit = SuspendedLimit {
            topic: listing.topic_id(&name).into(),
            original_ms: retention.0.as_millis().try_into().unwrap_or(i64::MAX),
        };
        warn!(
            %mirror, topic = %name, limit = limit.original_ms,
            "retention.ms stays unlimited, because it may remove records that the failover has \
             restored; truemirror status shows how to restore the limit"
        );
        plan.set(RETENTION_MS, SuspendedLimit::UNLIMITED);

        // The same note has the `retention.bytes` that `size_limit` has raised, which must be kept.
        let earlier = context.read_note(&name, NoteKind::LimitRaised).await?;
        let raised = RaisedRetention {
            size: earlier.and_then(|note| note.value::<kinds::LimitRaised>()?.size.clone()),
            time: Some(limit),
        };
        notes.push((name, Note::LimitRaised(raised)));
    }

    if !notes.is_empty() {
        context.states.set_each_note(mirror, notes).await?;
    }
    Ok(())
}

/// True only if every partition is known to keep its records long enough to be consumed.
async fn keeps_all_records(
    context: &Context,
    listing: &Metadata,
    topic: &Arc<str>,
    retention: Retention,
) -> bool {
    let mut checks = Vec::new();
    let listed = listing.topics.get(topic);
    for index in listed.into_iter().flat_map(|copy| copy.partitions.keys()) {
        let partition = TopicPartition::of(topic, *index);
        checks.push(keeps_first_record(context, partition, retention));
    }

    let results = stream::iter(checks).buffered(PARTITIONS_AT_ONCE);
    let results: Vec<bool> = results.collect().await;
    !results.is_empty() && !results.contains(&false)
}

/// Kafka deletes segments in order, so a log loses nothing before its first record expires.
async fn keeps_first_record(
    context: &Context,
    partition: TopicPartition,
    retention: Retention,
) -> bool {
    let cluster = &context.destination;
    match look_up(cluster, &partition, 0, context.request_timeout).await {
        Ok(Some(first)) => {
            let now_ms = (context.wall_clock_ms)();
            retention.needed_for(first.timestamp, now_ms).is_none()
        }
        // No timestamp was found. That is harmless only if the log has no record at all.
        Ok(None) => {
            let first = first_record_since(cluster, &partition, 0, context.request_timeout).await;
            matches!(first, Ok(FirstRecord::Nowhere))
        }
        Err(_) => false,
    }
}
