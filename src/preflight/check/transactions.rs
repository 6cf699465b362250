//! Samples the transactions that each partition gets now, and compares them with the round trip to
//! the destination. Must not write.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::fill::HOLE_TIME;
use truemirror_domain::throughput::hole_pace::Rates;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::topic_ends;

use super::report::CheckReport;
use crate::survey::Pair;
use crate::survey::samples::holes_in;

/// Only a source that grows in the first time is watched for the second time.
const WATCHES: [Duration; 2] = [Duration::from_millis(150), Duration::from_secs(2)];
/// So many of the busiest partitions are read.
const READ: usize = 200;
const PINGS: usize = 5;

pub(super) async fn check(
    pair: &Pair<'_>,
    topics: &[Arc<str>],
    report: &mut CheckReport,
) -> Option<()> {
    let ends = || {
        topic_ends(
            &pair.source.cluster,
            &pair.source.metadata,
            topics,
            OffsetKind::LastStable,
        )
    };
    let first = ends().await;
    let begun = Instant::now();
    let mut grown = Vec::new();
    for watch in WATCHES {
        sleep(watch).await;
        grown.clear();
        for (topic, now) in ends().await {
            let growth = |(index, end)| {
                Some((
                    TopicPartition::of(&topic, index),
                    *first.get(&topic)?.get(&index)?..end,
                ))
            };
            grown.extend(
                now.into_iter()
                    .filter_map(growth)
                    .filter(|(_, offsets)| !offsets.is_empty()),
            );
        }
        grown.first()?;
    }
    let time = begun.elapsed();
    let hole_time = hole_time(pair).await?;
    grown.sort_by_key(|(_, offsets)| Reverse(offsets.end.saturating_sub(offsets.start)));
    for (name, offsets) in grown.into_iter().take(READ) {
        // A transaction has at least a record and a marker.
        Rates::if_behind(offsets.end.abs_diff(offsets.start) / 2, time, hole_time)?;
        if let Some(sample) = holes_in(pair.source, name.clone(), offsets).await
            && let Some(rates) = Rates::if_behind(sample.holes, time, hole_time)
        {
            report.warn(
                "transactions",
                &pair.mirror.name,
                format!(
                    "{}, partition {}: {}",
                    name.topic,
                    name.partition,
                    rates.of_markers(sample.missing, sample.holes).found()
                ),
                Rates::remedy(pair.mirror.fill.method),
            );
        }
    }
    None
}

/// Two requests to the leader. Each waits for a round trip of its followers, which the slowest
/// broker stands for.
async fn hole_time(pair: &Pair<'_>) -> Option<Duration> {
    let brokers = &pair.destination.brokers;
    let mut slowest = Duration::ZERO;
    for (_, broker) in brokers {
        let mut fastest = Duration::MAX;
        for _ in 0..PINGS {
            let sent_at = Instant::now();
            broker.ping(pair.destination.timeout).await.ok()?;
            fastest = fastest.min(sent_at.elapsed());
        }
        slowest = slowest.max(fastest);
    }
    Some((2 * slowest + HOLE_TIME) * if brokers.len() > 1 { 2 } else { 1 })
}
