//! Reads individual records for a readiness check, when offsets alone do not explain why two logs
//! differ. It finds out whether a client wrote the destination's extra records, and whether the
//! records that the destination is missing had already expired.

use std::sync::Arc;

use futures::future::join_all;
use futures::{StreamExt, stream};
use tokio::time::Instant;
use truemirror_domain::seen::{Readings, Unread};
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::ClusterReader;
use truemirror_kafka::offsets::times::{FirstRecord, first_record_since};
use truemirror_kafka::records::log::Log;

use crate::facts::mirror::MirrorFacts;
use crate::rules::standby::standby_start::MissingOffsets;

/// The number of partitions whose retention is checked at the same time.
const CHECKED_AT_ONCE: usize = 16;

const RETENTION_MS: &str = "retention.ms";

/// Finds out, for each of these offsets on the destination, whether its record was written by a
/// client and not by truemirror.
pub(super) async fn read_writers(
    destination: ClusterReader<'_>,
    facts: &MirrorFacts<'_>,
    records: Vec<(TopicPartition, i64)>,
) -> Readings<TopicPartition, bool> {
    let reads = records.into_iter().map(|(partition, offset)| async move {
        let log = Log::new(
            destination.cluster,
            &partition,
            facts.topic_ids(&partition.topic).destination,
        );
        let subject = format!("the record at offset {offset} of {partition}");
        (
            partition,
            destination
                .read(&subject, Box::pin(log.is_of_client(offset)))
                .await,
        )
    });
    join_all(reads).await.into_iter().collect()
}

/// Whether all `missing` records of each partition are older than the source's `retention.ms`.
pub(super) async fn read_expiry(
    source: ClusterReader<'_>,
    missing: MissingOffsets,
) -> Readings<TopicPartition, bool> {
    let config_of = |name: &TopicPartition| (Arc::clone(&name.topic), RETENTION_MS);
    let retentions = source
        .config_numbers(missing.keys().map(config_of).collect())
        .await;
    let deadline = Instant::now() + source.time_limit;

    let mut checks = Vec::new();
    for (partition, offsets) in missing {
        let retention_ms = retentions.require(&config_of(&partition)).copied();
        checks.push(async move {
            let time_limit = deadline.saturating_duration_since(Instant::now());
            let reader = ClusterReader {
                time_limit,
                ..source
            };
            let outcome = match retention_ms {
                Ok(retention_ms) => {
                    has_expired(reader, &partition, offsets.end, retention_ms).await
                }
                Err(cause) => Err(cause),
            };
            (partition, outcome)
        });
    }

    let checked: Vec<_> = stream::iter(checks)
        .buffer_unordered(CHECKED_AT_ONCE)
        .collect()
        .await;
    checked.into_iter().collect()
}

async fn has_expired(
    source: ClusterReader<'_>,
    partition: &TopicPartition,
    end: i64,
    retention_ms: i64,
) -> Result<bool, Unread> {
    if retention_ms < 0 {
        return Ok(false);
    }

    let kept_from_ms = truemirror_host::wall_clock_ms().saturating_sub(retention_ms);
    let request_timeout = source.cluster.options().request_timeout;
    let searching = first_record_since(source.cluster, partition, kept_from_ms, request_timeout);

    Ok(
        match source.read("the age of its records", searching).await? {
            FirstRecord::At(offset) => offset >= end,
            FirstRecord::Nowhere => true,
            FirstRecord::Unknown => false,
        },
    )
}
