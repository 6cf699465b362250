//! The part of `truemirror check` that warns about partitions with too many transactions per second
//! to be mirrored in time. Each transaction marker leaves a hole, and filling a hole costs round
//! trips to the destination. This samples the current transaction rate and compares it with the
//! round-trip time. It writes nothing.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::fill::HOLE_TIME;
use truemirror_domain::throughput::hole_pace::Rates;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::topic_ends;

use super::report::CheckReport;
use crate::survey::MirrorClusters;
use crate::survey::samples::holes_in;

/// Two sampling periods. The second is used only if the source grew during the first.
const WATCHES: [Duration; 2] = [Duration::from_millis(150), Duration::from_secs(2)];

/// Only this many of the busiest partitions are read.
const READ_PARTITIONS: usize = 200;

const PINGS: usize = 5;

/// Warns about each partition that receives transactions faster than their holes can be filled.
pub(super) async fn check(
    clusters: &MirrorClusters<'_>,
    topics: &[Arc<str>],
    report: &mut CheckReport,
) {
    let Some(Growth { mut ranges, time }) = watch_growth(clusters, topics).await else {
        return;
    };
    let Some(hole_time) = hole_time(clusters).await else {
        return;
    };

    ranges.sort_by_key(|(_, offsets)| Reverse(offsets.end.saturating_sub(offsets.start)));
    for (name, offsets) in ranges.into_iter().take(READ_PARTITIONS) {
        // A transaction takes at least two offsets, a record and a marker. If even that maximum
        // rate is fine, neither this partition nor the quieter ones need to be read.
        let most_transactions = offsets.end.abs_diff(offsets.start) / 2;
        if Rates::if_behind(most_transactions, time, hole_time).is_none() {
            return;
        }

        if let Some(sample) = holes_in(clusters.source, name.clone(), offsets).await
            && let Some(rates) = Rates::if_behind(sample.holes, time, hole_time)
        {
            let rates = rates.per_transaction(sample.missing, sample.holes).found();
            let found = format!("{}, partition {}: {rates}", name.topic, name.partition);
            let remedy = Rates::remedy(clusters.mirror.fill.method, clusters.mirror.append.overlap);
            report
                .warn("transactions", found, remedy)
                .about(&name.topic);
        }
    }
}

/// The offsets appended to the source's partitions during a period.
struct Growth {
    ranges: Vec<(TopicPartition, Range<i64>)>,
    time: Duration,
}

/// `None` if no partition grows.
async fn watch_growth(clusters: &MirrorClusters<'_>, topics: &[Arc<str>]) -> Option<Growth> {
    let source = clusters.source;
    let read_ends = || {
        topic_ends(
            &source.cluster,
            &source.listing,
            topics,
            OffsetKind::LastStable,
        )
    };
    let first_ends = read_ends().await;
    let started_at = Instant::now();

    let mut ranges = Vec::new();
    for watch in WATCHES {
        sleep(watch).await;

        ranges.clear();
        for (topic, ends) in read_ends().await {
            for (index, end) in ends {
                let first_end = first_ends.get(&topic).and_then(|ends| ends.get(&index));
                if let Some(&start) = first_end
                    && start < end
                {
                    ranges.push((TopicPartition::of(&topic, index), start..end));
                }
            }
        }
        if ranges.is_empty() {
            return None;
        }
    }

    Some(Growth {
        ranges,
        time: started_at.elapsed(),
    })
}

/// Estimates the time to fill one hole, which takes two requests to the leader. Unless appends wait
/// only for the leader, each also waits for a round trip to the followers, estimated from the
/// slowest broker.
async fn hole_time(clusters: &MirrorClusters<'_>) -> Option<Duration> {
    let brokers = &clusters.destination.brokers;
    let mut slowest = Duration::ZERO;
    for (_, broker) in brokers {
        let mut fastest = Duration::MAX;
        for _ in 0..PINGS {
            let sent_at = Instant::now();
            broker.ping(clusters.destination.time_limit).await.ok()?;
            fastest = fastest.min(sent_at.elapsed());
        }
        slowest = slowest.max(fastest);
    }

    let waits_for_followers = brokers.len() > 1 && !clusters.mirror.append.overlap;
    Some((2 * slowest + HOLE_TIME) * if waits_for_followers { 2 } else { 1 })
}
