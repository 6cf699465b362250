//! Estimates the prefix fill: for a source log that starts above offset 0, truemirror fills the offsets in front of it. Shows their
//! number, the time and the disk space. Must not fill offsets, nor decide which topics are mirrored.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use humantime::format_duration;
use indicatif::{DecimalBytes, HumanCount};

use super::report::CheckReport;
use crate::cli::survey::{Connected, Pair};
use crate::config::Mirror;
use crate::domain::types::TopicPartition;
use crate::kafka::cluster::TopicMetadata;
use crate::verify::{VerifyOptions, read_ends};

const CHECK: &str = "prefix";

/// Estimated speed of one partition. Partitions are filled in parallel, so the estimate for several partitions is too high.
const OFFSETS_PER_SECOND: u64 = 2_000_000;

/// Disk space of a hundred offsets on each replica: batches of empty records, 84 KB for 100,000 offsets.
const BYTES_PER_HUNDRED: u64 = 84;

/// The missing prefix of one partition.
#[derive(Clone, Copy, Debug)]
struct Prefix {
    partition: i32,
    /// Number of offsets to fill.
    offsets: u64,
    /// The copy already has offsets, and ends below the source's start.
    begun: bool,
}

/// A row for each topic with partitions that need a prefix fill.
pub(super) async fn check(
    pair: &Pair<'_>,
    matched: &BTreeMap<Arc<str>, TopicMetadata>,
    report: &mut CheckReport,
) {
    let (mirror, source, destination) = (pair.mirror, pair.source, pair.destination);
    let label = mirror.name.as_str();
    let all = matched.iter().flat_map(|(name, topic)| {
        let partitions = topic.partitions.keys();
        partitions.map(|index| TopicPartition::new(name, *index))
    });
    let options = VerifyOptions {
        request_timeout: source.timeout,
        patience: Duration::ZERO,
        ..VerifyOptions::default()
    };
    let all = read_ends(&source.cluster, &all.collect::<Vec<_>>(), &options).await;
    let there = |tp: &TopicPartition| {
        let topic = destination.metadata.topics.get(&tp.topic);
        topic.is_some_and(|topic| topic.partitions.contains_key(&tp.partition))
    };
    let copied = all.iter().filter(|(tp, ends)| {
        let above_0 = ends.as_ref().is_ok_and(|ends| ends.log_start > 0);
        above_0 && there(tp)
    });
    let copied: Vec<_> = copied.map(|(tp, _)| tp.clone()).collect();
    let copies = read_ends(&destination.cluster, &copied, &options).await;
    let silent = all.iter().chain(&copies);
    let silent = silent.filter_map(|(tp, ends)| Some((tp, ends.as_ref().err()?)));
    let silent: BTreeMap<_, _> = silent.collect();
    if let Some((name, message)) = silent.first_key_value() {
        let tools = match copies.contains_key(*name) {
            true => &destination.tools,
            false => &source.tools,
        };
        report.warn(
            CHECK,
            label,
            format!(
                "cannot read the ends of the logs of {} partitions, such as {name}: {message}",
                silent.len()
            ),
            format!(
                "look at the topic with {}",
                tools.describe_topic(&name.topic)
            ),
        );
    }
    let mut topics: BTreeMap<Arc<str>, Vec<Prefix>> = BTreeMap::new();
    for (tp, ends) in all {
        let end = match copies.get(&tp) {
            Some(Ok(copy)) => copy.high_watermark,
            Some(Err(_)) => continue,
            None => 0,
        };
        let start = ends.map_or(0, |ends| ends.log_start);
        let missing = u64::try_from(start.saturating_sub(end)).unwrap_or(0);
        if missing > 0 {
            topics.entry(tp.topic).or_default().push(Prefix {
                partition: tp.partition,
                offsets: missing,
                begun: end > 0,
            });
        }
    }
    for (topic, prefixes) in topics {
        let replicas = replicas(mirror, destination, &topic);
        let limit = mirror.fill.prefix_limit;
        row(&topic, &prefixes, replicas, limit, label, report);
    }
}

/// Replicas of the destination topic; `None` if its brokers choose the default.
fn replicas(mirror: &Mirror, destination: &Connected, topic: &str) -> Option<u64> {
    let there = destination.metadata.topics.get(topic).and_then(|topic| {
        let partitions = topic.partitions.values();
        partitions.map(|partition| partition.replicas.len()).max()
    });
    there
        .and_then(|replicas| u64::try_from(replicas).ok())
        .or_else(|| u64::try_from(mirror.topics.replication_factor).ok())
        .filter(|replicas| *replicas > 0)
}

fn row(
    topic: &str,
    prefixes: &[Prefix],
    replicas: Option<u64>,
    limit: i64,
    label: &str,
    report: &mut CheckReport,
) {
    let sum = |sum: u64, one: &Prefix| sum.saturating_add(one.offsets);
    let offsets = prefixes.iter().fold(0, sum);
    let time = Duration::from_secs(offsets.div_ceil(OFFSETS_PER_SECOND));
    let bytes = |replicas: u64| {
        let hundredfold = offsets.saturating_mul(BYTES_PER_HUNDRED);
        DecimalBytes((hundredfold / 100).saturating_mul(replicas))
    };
    let disk = match replicas {
        Some(replicas) => format!("{} on {replicas} replicas", bytes(replicas)),
        None => format!("{} on each replica", bytes(1)),
    };
    let mut found = format!(
        "{topic}: truemirror must fill {} offsets in front of the records of {} partitions. This takes about {} and needs disk space \
         for a while: 0.84 bytes for each offset and replica, {disk}",
        HumanCount(offsets),
        prefixes.len(),
        format_duration(time),
    );
    let begun = prefixes.iter().filter(|one| one.begun).count();
    if begun > 0 {
        found.push_str(&format!(
            "; {begun} copies end below the log start of the source. If they were MIRRORING before, they have a gap there \
             (mirror.policy.on_gap)"
));
    }
    // The limit does not apply to gaps.
    let limit = u64::try_from(limit).unwrap_or(0);
    let above = |one: &&Prefix| !one.begun && one.offsets > limit;
    let largest = prefixes.iter().filter(above).max_by_key(|one| one.offsets);
    match largest {
        None => report.ok(CHECK, label, found),
        Some(Prefix {
            partition, offsets, ..
        }) => report.fail(
            CHECK,
            label,
            format!(
                "{found}; partition {partition} has {offsets} of these offsets, mirror.fill.prefix_limit is {limit}"
            ),
            format!("raise mirror.fill.prefix_limit to {offsets}, or exclude the topic"),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::{Row, Verdict};
    use super::*;

    fn row_of(offsets: &[(u64, bool)], replicas: Option<u64>, limit: i64) -> Row {
        let prefixes: Vec<_> = (0..)
            .zip(offsets)
            .map(|(partition, (offsets, begun))| Prefix {
                partition,
                offsets: *offsets,
                begun: *begun,
            })
            .collect();
        let mut report = CheckReport::default();
        row("t", &prefixes, replicas, limit, "m", &mut report);
        report.rows.remove(0)
    }

    #[test]
    fn prefixes_are_summed_with_their_time_and_disk_space() {
        for (offsets, replicas, message) in [
            (
                vec![(40, false)],
                Some(1),
                [
                    "fill 40 offsets",
                    "of 1 partitions",
                    "about 1s",
                    "33 B on 1 replicas",
                ],
            ),
            (
                vec![(100_000_000, false), (20_000_000, false)],
                Some(3),
                [
                    "fill 120,000,000 offsets",
                    "of 2 partitions",
                    "about 1m and",
                    "302.40 MB on 3 replicas",
                ],
            ),
            (
                vec![(1_000_000, false)],
                None,
                [
                    "fill 1,000,000 offsets",
                    "of 1 partitions",
                    "about 1s",
                    "840.00 kB on each replica",
                ],
            ),
        ] {
            let row = row_of(&offsets, replicas, 10_000_000_000);
            assert_eq!(row.result, Verdict::Ok, "{row:?}");
            for part in message {
                assert!(row.found.contains(part), "{part} in {row:?}");
            }
            assert!(!row.found.contains("gap"), "{row:?}");
        }
    }

    #[test]
    fn one_partition_above_the_limit_is_enough_and_the_largest_is_named() {
        let row = row_of(&[(39, false), (41, false), (40, false)], Some(1), 39);
        assert_eq!(row.result, Verdict::Fail, "{row:?}");
        let part = "partition 1 has 41 of these offsets, mirror.fill.prefix_limit is 39";
        assert!(row.found.contains(part), "{row:?}");
        assert!(row.what_to_do.contains("prefix_limit to 41,"), "{row:?}");
        let row = row_of(&[(39, false)], Some(1), 39);
        assert_eq!(row.result, Verdict::Ok, "{row:?}");
    }

    #[test]
    fn the_prefix_limit_does_not_apply_to_a_gap() {
        let row = row_of(&[(41, true), (2, false)], Some(1), 39);
        assert_eq!(row.result, Verdict::Ok, "{row:?}");
        for part in ["43 offsets", "1 copies end below", "mirror.policy.on_gap"] {
            assert!(row.found.contains(part), "{part} in {row:?}");
        }
    }
}
