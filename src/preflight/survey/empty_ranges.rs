//! Finds the lead-ins, gaps and holes that a mirror still has to fill or skip, so that `cost` can
//! estimate the time.
//!
//! Holes in a compacted topic can be filled in bulk, but only up to the horizon of
//! `records::cleaner`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use truemirror_domain::error_chain::chain;
use truemirror_domain::fill::{FillRange, Kind, Sample};
use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::topics::desired::tombstones_kept;
use truemirror_domain::types::TopicPartition;
use truemirror_host::wall_clock_ms;
use truemirror_kafka::admin::{describe_broker_configs, effective};
use truemirror_kafka::offsets::log_ends::EndsError;
use truemirror_kafka::offsets::times::look_up;
use truemirror_kafka::records::cleaner::{compaction_lag, horizon};
use truemirror_readiness::Finding;
use truemirror_verify::{Ends, VerifyOptions, partitions_of, read_ends};

use super::samples::{self, Uncopied};
use super::topics::{configs, with_tiered_copies};
use super::{Connected, MirrorClusters, blocker};

/// A topic with fewer offsets left to mirror is not sampled, because it would take about a second
/// even if all of them were holes.
const SAMPLED_FROM: i64 = 2_000;

const HORIZONS_AT_ONCE: usize = 16;

/// One range of offsets without records in one partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part {
    pub(super) partition: i32,
    pub(super) fill_range: FillRange,
    /// Only for holes: the topic is compacted and is being mirrored for the first time, so the log
    /// cleaner can remove the fillers of a bulk fill.
    pub(super) is_cleanable: bool,
    pub(super) is_initial: bool,
    /// The number of offsets that are left to copy.
    pub(super) source_offsets: i64,
}

/// The ranges of one topic.
#[derive(Clone, Debug)]
pub(super) struct TopicRanges {
    pub(super) topic: Arc<str>,
    pub(super) partitions: u32,
    /// The replication factor at the destination.
    pub(super) replicas: u32,
    /// The destination topic uses tiered storage. truemirror then cannot skip offsets in a
    /// takeover, and has to fill them.
    pub(super) is_tiered: bool,
    pub(super) parts: Vec<Part>,
    /// The percentage of offsets after the horizon, which a bulk fill cannot cover. It is measured
    /// on the longest partition.
    pub(super) percent_after_horizon: i64,
}

/// The ranges of all topics of a mirror.
#[derive(Debug, Default)]
pub(super) struct MirrorRanges {
    pub(super) topics: Vec<TopicRanges>,
    /// Set if partitions were omitted because their end offsets could not be read.
    pub(super) unreadable: Option<Finding>,
    /// Topics whose holes are not counted, because no sample of their records could be read.
    pub(super) unsampled: Vec<Arc<str>>,
}

type EndsOf = HashMap<TopicPartition, Result<Ends, EndsError>>;

/// The part of a source log that is not mirrored yet.
pub(super) struct UncopiedLog {
    pub(super) name: TopicPartition,
    /// The lead-in or the gap before the source's log start offset.
    pub(super) skipped: Option<Part>,
    pub(super) range: Range<i64>,
}

pub(super) struct UncopiedLogs {
    pub(super) logs: Vec<UncopiedLog>,
    /// See [`MirrorRanges::unreadable`].
    pub(super) unreadable: Option<Finding>,
}

/// Reads the start and end offsets of all partitions of `topics`. The `deleted` topics will be
/// deleted on the destination and mirrored from scratch.
pub(super) async fn uncopied_logs(
    clusters: &MirrorClusters<'_>,
    topics: &[Arc<str>],
    deleted: &BTreeSet<Arc<str>>,
) -> UncopiedLogs {
    let originals = partitions_of(&clusters.source.listing, topics);
    let mut copied = partitions_of(&clusters.destination.listing, topics);
    copied.retain(|name| !deleted.contains(&name.topic));
    let options = VerifyOptions {
        request_timeout: clusters.source.time_limit,
        patience: Duration::ZERO,
        ..VerifyOptions::default()
    };
    let sources = read_ends(&clusters.source.cluster, &originals, &options).await;
    let copies = read_ends(&clusters.destination.cluster, &copied, &options).await;

    let logs = originals.into_iter().filter_map(|name| {
        let (source, end) = match (sources.get(&name), copies.get(&name)) {
            (Some(Ok(source)), Some(Ok(copy))) => (source, copy.high_watermark),
            (Some(Ok(source)), None) => (source, 0),
            _ => return None,
        };
        Some(UncopiedLog {
            skipped: (end < source.log_start)
                .then(|| up_to_log_start(clusters, &name, source, end)),
            range: end.max(source.log_start)..source.last_stable,
            name,
        })
    });
    UncopiedLogs {
        logs: logs.collect(),
        unreadable: unreadable(clusters, &sources, &copies),
    }
}

/// Finds the ranges without records, from the [`uncopied_logs`] and samples of their records.
pub(super) async fn read(
    clusters: &MirrorClusters<'_>,
    topics: &[Arc<str>],
    deleted: &BTreeSet<Arc<str>>,
) -> MirrorRanges {
    let UncopiedLogs { logs, unreadable } = uncopied_logs(clusters, topics, deleted).await;

    let mut parts: BTreeMap<Arc<str>, Vec<Part>> = BTreeMap::new();
    let mut ranges: BTreeMap<Arc<str>, Vec<(i32, Range<i64>)>> = BTreeMap::new();
    for log in logs {
        if let Some(part) = log.skipped {
            parts
                .entry(Arc::clone(&log.name.topic))
                .or_default()
                .push(part);
        }
        if !log.range.is_empty() {
            let of_topic = ranges.entry(log.name.topic).or_default();
            of_topic.push((log.name.partition, log.range));
        }
    }

    let uncopied = to_be_sampled(clusters.source, ranges).await;
    let samples = samples::read(clusters.source, &uncopied).await;
    let behind = percents_after_horizon(clusters.source, &uncopied, &samples).await;

    let mut unsampled = Vec::new();
    for remainder in uncopied {
        let Some(sample) = samples.get(&remainder.topic) else {
            unsampled.push(remainder.topic);
            continue;
        };
        if sample.missing == 0 {
            continue;
        }

        let is_deleted = deleted.contains(&remainder.topic);
        let holes = remainder.ranges.iter().map(|(partition, range)| {
            let state = recorded_state(clusters, &remainder.topic, *partition);
            let is_new =
                is_deleted || state.is_none_or(|state| state == PartitionState::LogTruncation);
            Part {
                partition: *partition,
                fill_range: sample.fill_range(width(range)),
                is_cleanable: remainder.is_compacted && is_new,
                is_initial: is_new,
                source_offsets: width(range),
            }
        });
        parts
            .entry(Arc::clone(&remainder.topic))
            .or_default()
            .extend(holes);
    }

    let default_replicas = if parts.is_empty() {
        1
    } else {
        replicas_of_new_topics(clusters).await
    };
    let tiered = with_tiered_copies(clusters, &Vec::from_iter(parts.keys().cloned())).await;
    let topics = parts.into_iter().map(|(topic, parts)| {
        let source = clusters.source.listing.topics.get(&topic);
        let copy = clusters.destination.listing.topics.get(&topic);
        let first = copy.and_then(|copy| copy.partitions.values().next());
        TopicRanges {
            is_tiered: tiered.contains(&topic),
            percent_after_horizon: behind.get(&topic).copied().unwrap_or(0),
            topic,
            partitions: source.map_or(1, |source| number(source.partitions.len())),
            replicas: first.map_or(default_replicas, |first| number(first.replicas.len())),
            parts,
        }
    });
    MirrorRanges {
        topics: topics.collect(),
        unreadable,
        unsampled,
    }
}

/// Returns the range between the end of the destination's log and the source's log start offset. It
/// is a lead-in if the partition is mirrored for the first time, and otherwise a gap.
fn up_to_log_start(
    clusters: &MirrorClusters<'_>,
    name: &TopicPartition,
    source: &Ends,
    copy_end: i64,
) -> Part {
    let state = recorded_state(clusters, &name.topic, name.partition);
    let is_first_copy = copy_end == 0 || state == Some(PartitionState::LogTruncation);
    let kind = if is_first_copy {
        Kind::LeadIn
    } else {
        Kind::Gap
    };

    Part {
        partition: name.partition,
        fill_range: FillRange::between(kind, copy_end, source.log_start),
        is_cleanable: false,
        is_initial: is_first_copy,
        source_offsets: width(&(source.log_start..source.last_stable)),
    }
}

/// [`TopicRanges::percent_after_horizon`] of each compacted topic with holes.
async fn percents_after_horizon(
    source: &Connected,
    uncopied: &[Uncopied],
    samples: &BTreeMap<Arc<str>, Sample>,
) -> BTreeMap<Arc<str>, i64> {
    let mut searches = Vec::new();
    for remainder in uncopied {
        let sample = samples.get(&remainder.topic);
        if remainder.is_compacted && sample.is_some_and(|sample| sample.missing > 0) {
            searches.push(async {
                let percent = percent_after_horizon(source, remainder).await.unwrap_or(0);
                (Arc::clone(&remainder.topic), percent)
            });
        }
    }

    stream::iter(searches)
        .buffered(HORIZONS_AT_ONCE)
        .collect()
        .await
}

/// See [`TopicRanges::percent_after_horizon`]. `None` if the source does not respond.
async fn percent_after_horizon(source: &Connected, topic: &Uncopied) -> Option<i64> {
    let (index, range) = topic.ranges.first()?;
    let cluster = &source.cluster;
    let timeout = source.time_limit;
    let name = TopicPartition::of(&topic.topic, *index);

    let lag_ms = compaction_lag(cluster, &name.topic, timeout).await.ok()?;
    let horizon = horizon(cluster, &name, wall_clock_ms(), lag_ms, timeout)
        .await
        .ok()?;
    let first = look_up(cluster, &name, horizon.saturating_add(1), timeout)
        .await
        .ok()?;

    let start = match first {
        Some(first) => first.offset.clamp(range.start, range.end),
        None => range.start,
    };
    let behind = start..range.end;
    width(&behind).saturating_mul(100).checked_div(width(range))
}

/// Returns the state of a partition in truemirror's state topic. For a FAILED partition, returns
/// the state in which a retry would resume.
fn recorded_state(
    clusters: &MirrorClusters<'_>,
    topic: &Arc<str>,
    partition: i32,
) -> Option<PartitionState> {
    let key = MirrorPartition::new(&clusters.mirror.name.as_str().into(), topic, partition);
    let value = clusters.states.partition(&key)?;
    Some(match value.state {
        PartitionState::Failed => value.previous_state.retried_as(),
        state => state,
    })
}

/// Returns the topics that have enough offsets left to be worth sampling, the longest first.
async fn to_be_sampled(
    source: &Connected,
    mut ranges: BTreeMap<Arc<str>, Vec<(i32, Range<i64>)>>,
) -> Vec<Uncopied> {
    ranges.retain(|_, ranges| offsets(ranges) >= SAMPLED_FROM);
    let names: Vec<Arc<str>> = ranges.keys().cloned().collect();
    let described = configs(source, &names).await;

    let mut topics = Vec::new();
    for (topic, mut ranges) in ranges {
        ranges.sort_by_key(|(_, range)| Reverse(width(range)));
        let configs = described
            .get(&topic)
            .and_then(|result| result.as_ref().ok());
        topics.push(Uncopied {
            topic,
            is_compacted: configs
                .is_some_and(|configs| tombstones_kept(&effective(configs)).is_some()),
            ranges,
        });
    }
    topics.sort_by_key(|topic| Reverse(offsets(&topic.ranges)));
    topics
}

fn width(range: &Range<i64>) -> i64 {
    range.end.saturating_sub(range.start)
}

fn offsets(ranges: &[(i32, Range<i64>)]) -> i64 {
    let widths = ranges.iter().map(|(_, range)| width(range));
    widths.fold(0, i64::saturating_add)
}

pub(super) fn number(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Returns the replication factor that new destination topics get. If it is not configured and the
/// brokers do not show their default, the usual 3 is assumed.
async fn replicas_of_new_topics(clusters: &MirrorClusters<'_>) -> u32 {
    if let Ok(configured) = u32::try_from(clusters.mirror.topics.replication_factor) {
        return configured;
    }

    let destination = clusters.destination;
    if let Some((broker, connection)) = destination.brokers.first()
        && let Ok(configs) =
            describe_broker_configs(connection, *broker, destination.time_limit).await
        && let Some(entry) = configs.get("default.replication.factor")
        && let Some(Ok(factor)) = entry.value.as_deref().map(str::parse::<u32>)
    {
        return factor;
    }
    number(destination.listing.brokers.len()).clamp(1, 3)
}

fn unreadable(clusters: &MirrorClusters<'_>, sources: &EndsOf, copies: &EndsOf) -> Option<Finding> {
    let mut silent = BTreeMap::new();
    for (ends, connected) in [(copies, clusters.destination), (sources, clusters.source)] {
        for (name, result) in ends {
            if let Err(error) = result {
                silent.insert(name, (error, &connected.tools));
            }
        }
    }

    let (name, (error, tools)) = silent.first_key_value()?;
    let message = chain(*error);
    Some(blocker(
        Code::NotChecked,
        format!(
            "cannot read the end offsets of {} partitions, such as {name}: {message}",
            silent.len()
        ),
        format!(
            "inspect the topic with {}",
            tools.describe_topic(&name.topic)
        ),
    ))
}
