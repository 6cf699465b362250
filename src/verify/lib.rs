//! Compares two clusters record by record, as their consumers see them. This implements
//! `truemirror verify`, the check before mirroring starts (`alignment`), and the search for the
//! offset at which two logs diverge (`surplus`). It changes nothing on either cluster.
//!
//! The destination's end offsets are read before the source's, so that a running mirror never
//! appears to be ahead.

pub mod alignment;
pub mod bounds;
mod cleaned;
pub mod compacted;
pub mod comparer;
mod comparison;
mod displaced;
mod ends;
mod guarantees;
pub mod last_record;
pub mod misplaced;
mod partition;
mod pass;
mod preview;
mod report;
mod sample;
mod sides;
mod surplus;
mod times;
mod uncompared;
pub mod zip;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;
use truemirror_domain::error_chain::chain;
use truemirror_domain::records::align::CommonRecords;
use truemirror_domain::side::BySide;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::admin::{describe_some_configs, effective};
use truemirror_kafka::cluster::{Cluster, ClusterError, Lane, Metadata, Topics};
use truemirror_kafka::offsets::log_ends::EndsError;
use truemirror_kafka::records::prefetch::{PREFETCHED_AT_ONCE, prefetch};

pub use self::ends::{Ends, read_ends};
use self::guarantees::Guarantees;
use self::partition::PartitionCheck;
pub use self::report::{Difference, LogRange, Outcome, PartitionReport, VerifyReport};
pub use self::sample::Sample;
pub use self::sides::{BothTopics, Sides, Unread};
pub use self::surplus::{NoSurplus, Surplus};
use self::times::compare_times;

/// How many partitions of one topic are read at the same time when diverged records are previewed,
/// saved to a rescue topic, or removed. Each partition needs some dozen round trips, and holds a
/// response of about 1 MiB from both clusters.
pub const PARTITIONS_AT_ONCE: usize = 16;

/// How to compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerifyOptions {
    /// Compare only so many offsets, at the end of what both sides have.
    pub last: Option<i64>,
    /// Partitions that are compared at the same time.
    pub parallel: usize,
    /// The most bytes in one response.
    pub fetch_bytes: i32,
    /// How long one response may take.
    pub request_timeout: Duration,
    /// How long a partition may make no progress, across leader moves and lost connections.
    pub patience: Duration,
    /// The largest batch to accept, in bytes, both as stored and decompressed.
    pub max_batch_bytes: usize,
}

impl Default for VerifyOptions {
    fn default() -> Self {
        Self {
            last: None,
            parallel: 3,
            fetch_bytes: 1 << 20,
            request_timeout: Duration::from_secs(10),
            patience: Duration::from_secs(30),
            max_batch_bytes: 128 << 20,
        }
    }
}

/// The progress of a comparison, to be read while it runs.
#[derive(Debug, Default)]
pub struct Progress {
    partitions: AtomicU64,
    partitions_done: AtomicU64,
    offsets: AtomicU64,
    offsets_done: AtomicU64,
    records: AtomicU64,
}

/// [`Progress`] at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProgressView {
    /// Partitions to compare; 0 until that is known.
    pub partitions: u64,
    /// Partitions that are done.
    pub partitions_done: u64,
    /// Offsets to compare, all partitions together.
    pub offsets: u64,
    /// Offsets that are done. The number falls if a range is read again.
    pub offsets_done: u64,
    /// Records compared.
    pub records: u64,
}

impl Progress {
    /// The numbers at this moment.
    pub fn view(&self) -> ProgressView {
        let read = |number: &AtomicU64| number.load(Ordering::Relaxed);
        ProgressView {
            partitions: read(&self.partitions),
            partitions_done: read(&self.partitions_done),
            offsets: read(&self.offsets),
            offsets_done: read(&self.offsets_done),
            records: read(&self.records),
        }
    }

    fn add(number: &AtomicU64, count: u64) {
        number.fetch_add(count, Ordering::Relaxed);
    }

    fn take_back(number: &AtomicU64, count: u64) {
        number.fetch_sub(count, Ordering::Relaxed);
    }
}

/// Why nothing could be compared.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// A cluster did not list its topics.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// A part of the comparison panicked.
    #[error("a part of the comparison crashed")]
    Part(#[from] JoinError),
}

/// What truemirror has stored about a partition's past, in its state topics on both clusters. The
/// logs themselves do not show these facts.
#[derive(Clone, Copy, Debug, Default)]
pub struct PartitionHistory {
    /// The records that both logs share from earlier mirroring.
    pub common: CommonRecords,
    /// The topic was compacted below this offset, whatever its `cleanup.policy` is now.
    pub compacted_below: i64,
    /// A planned switch has moved the partition's clients to the destination at this offset. Later
    /// records are not copies.
    pub switched_at: Option<i64>,
}

/// Looks up the `PartitionHistory` of a partition, given the ids of its source topic and its
/// destination topic.
pub type HistoryOf<'a> =
    &'a (dyn Fn(&TopicPartition, BySide<TopicId>) -> PartitionHistory + Send + Sync);

/// Compares every topic for which `is_selected` is true, up to the ends that both sides have at the
/// start. Internal topics are left out.
///
/// Some things do not count as differences if `history` explains them: aborted transactions and
/// retention from a time when the destination was an ordinary topic, and records that were removed
/// while the topic was still compacted.
///
/// # Errors
/// If a cluster does not list its topics. Errors of one partition are in its report.
pub async fn verify(
    source: &Cluster,
    destination: &Cluster,
    is_selected: &(dyn Fn(&str) -> bool + Send + Sync),
    history: HistoryOf<'_>,
    options: &VerifyOptions,
    progress: &Arc<Progress>,
) -> Result<VerifyReport, VerifyError> {
    let started = Instant::now();
    let (source_listing, destination_listing) = tokio::try_join!(
        source.refresh(Topics::All),
        destination.refresh(Topics::All)
    )?;
    let source_topics = selected_topics(&source_listing, is_selected);
    let destination_topics = selected_topics(&destination_listing, is_selected);

    let common_topics = Vec::from_iter(&source_topics & &destination_topics);
    let mut report = VerifyReport {
        missing_topics: Vec::from_iter(&source_topics - &destination_topics),
        only_at_destination: Vec::from_iter(&destination_topics - &source_topics),
        ..VerifyReport::default()
    };

    let (compacted, notes) = compacted_topics(source, destination, &common_topics, options).await;
    report.notes = notes;

    let destination_partitions = partitions_of(&destination_listing, &common_topics);
    let source_partitions = partitions_of(&source_listing, &common_topics);
    let destination_ends = read_ends(destination, &destination_partitions, options).await;
    let source_ends = read_ends(source, &source_partitions, options).await;

    let mut jobs = VecDeque::new();
    let partitions: BTreeSet<&TopicPartition> = destination_partitions
        .iter()
        .chain(&source_partitions)
        .collect();
    for partition in partitions {
        let topics = BothTopics {
            source,
            destination,
            source_id: source_listing.topic_id(&partition.topic),
            destination_id: destination_listing.topic_id(&partition.topic),
        };
        let ids = BySide {
            source: topics.source_id,
            destination: topics.destination_id,
        };

        // After a switch, applications use the destination topic and may add partitions to it. Such
        // a partition is missing at the source, but is not a difference.
        let first = TopicPartition::of(&partition.topic, 0);
        if !source_ends.contains_key(partition) && history(&first, ids).switched_at.is_some() {
            continue;
        }
        let ends = match both_ends(partition, &source_ends, &destination_ends) {
            Ok(ends) => ends,
            Err(settled) => {
                report.partitions.push(*settled);
                continue;
            }
        };

        let history = history(partition, ids);
        let sides = topics
            .sides(partition, *options)
            .once_compacted_below(history.compacted_below);
        let guarantees = compacted.get(&partition.topic).copied();

        let job = PartitionCheck {
            progress: Arc::clone(progress),
            sample: None,
            switched_at: history.switched_at,
            common: history.common,
            compacted_below: sides.compacted_below(guarantees.is_some()),
            sides,
            guarantees: guarantees.unwrap_or_default(),
            ends,
        };
        Progress::add(&progress.offsets, job.offsets());
        jobs.push_back(job);
    }

    let count = u64::try_from(jobs.len()).unwrap_or(u64::MAX);
    Progress::add(&progress.partitions, count);

    // A dropped set aborts its tasks, so they end with this function.
    let mut running = JoinSet::new();
    let mut prefetched = Vec::new().into_iter();
    let mut compared = Vec::new();
    loop {
        while running.len() < options.parallel.max(1) {
            if prefetched.len() == 0 {
                prefetched = take_prefetched(&mut jobs).await.into_iter();
            }
            let Some(job) = prefetched.next() else { break };
            running.spawn(job.run());
        }
        let Some(done) = running.join_next().await else {
            break;
        };
        compared.push(done?);
        Progress::add(&progress.partitions_done, 1);
    }

    let clusters = BySide {
        source,
        destination,
    };
    for together in compared.chunks_mut(PREFETCHED_AT_ONCE) {
        compare_times(clusters, options.request_timeout, together).await;
    }
    let reports = compared.into_iter().map(|(report, _)| report);
    report.partitions.extend(reports);

    report
        .partitions
        .sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    report.duration = started.elapsed();
    Ok(report)
}

/// Takes the next jobs, with their first records.
async fn take_prefetched(jobs: &mut VecDeque<PartitionCheck>) -> Vec<PartitionCheck> {
    let mut next = Vec::from_iter(jobs.drain(..jobs.len().min(PREFETCHED_AT_ONCE)));
    let starts = Vec::from_iter(next.iter_mut().filter_map(PartitionCheck::first_records));
    prefetch(starts).await;
    next
}

fn selected_topics(
    metadata: &Metadata,
    is_selected: &(dyn Fn(&str) -> bool + Send + Sync),
) -> BTreeSet<Arc<str>> {
    let topics = metadata.topics.iter();
    topics
        .filter(|(name, topic)| !topic.is_internal && is_selected(name))
        .map(|(name, _)| Arc::clone(name))
        .collect()
}

/// Returns the partitions that `listing` has of the named topics.
pub fn partitions_of(listing: &Metadata, names: &[Arc<str>]) -> Vec<TopicPartition> {
    let mut partitions = Vec::new();
    for name in names {
        let topic = listing.topics.get(name);
        let indexes = topic.into_iter().flat_map(|topic| topic.partitions.keys());
        partitions.extend(indexes.map(|index| TopicPartition::new(name, *index)));
    }
    partitions
}

type EndsByPartition = HashMap<TopicPartition, Result<Ends, EndsError>>;

/// Returns the ends of both logs, or the final report if the partition cannot be compared.
fn both_ends(
    partition: &TopicPartition,
    source: &EndsByPartition,
    destination: &EndsByPartition,
) -> Result<BySide<Ends>, Box<PartitionReport>> {
    let report = |outcome| Box::new(PartitionReport::new(partition, outcome));
    let different = |reason: &str| {
        report(Outcome::Different(Difference {
            reason: reason.to_owned(),
            ..Difference::default()
        }))
    };
    match (source.get(partition), destination.get(partition)) {
        (Some(Ok(source)), Some(Ok(destination))) => Ok(BySide {
            source: *source,
            destination: *destination,
        }),
        (Some(_), None) => Err(different("the destination does not have the partition")),
        (None, _) => Err(different("only the destination has the partition")),
        (Some(Err(error)), _) => Err(report(Outcome::Unreadable {
            reason: format!("source: {}", chain(error)),
        })),
        (_, Some(Err(error))) => Err(report(Outcome::Unreadable {
            reason: format!("destination: {}", chain(error)),
        })),
    }
}

/// Returns the topics that at least one cluster compacts, each with what its compaction configs
/// guarantee. The destination's configs take precedence. Also returns a message for the report if a
/// cluster does not return its configs.
async fn compacted_topics(
    source: &Cluster,
    destination: &Cluster,
    topics: &[Arc<str>],
    options: &VerifyOptions,
) -> (BTreeMap<Arc<str>, Guarantees>, Vec<String>) {
    let mut compacted = BTreeMap::new();
    let mut notes = Vec::new();
    for cluster in [source, destination] {
        if let Err(error) = add_compacted(cluster, topics, options, &mut compacted).await {
            notes.push(format!(
                "the {} did not return the configs of all topics ({error}); truemirror treats the \
                 others as not compacted, unless the other side shows that they are",
                cluster.side()
            ));
        }
    }
    (compacted, notes)
}

/// Adds the topics that `cluster` compacts. The error says why it does not show all configs.
async fn add_compacted(
    cluster: &Cluster,
    names: &[Arc<str>],
    options: &VerifyOptions,
    compacted: &mut BTreeMap<Arc<str>, Guarantees>,
) -> Result<(), String> {
    let connection = cluster.any(Lane::Control).await;
    let connection = connection.map_err(|error| chain(&error).to_string())?;
    let responses = describe_some_configs(
        &connection,
        names,
        &Guarantees::KEYS,
        options.request_timeout,
    )
    .await;
    let responses = responses.map_err(|error| chain(&error).to_string())?;

    let mut refused = None;
    for (topic, configs) in responses {
        match configs {
            Ok(configs) => {
                let policy = configs.get("cleanup.policy");
                let policy = policy.and_then(|entry| entry.value.as_deref());
                if policy.is_some_and(|policy| policy.contains("compact")) {
                    compacted.insert(topic, Guarantees::of(&effective(&configs)));
                }
            }
            Err(refusal) => refused = Some(format!("{topic}: {refusal}")),
        }
    }
    refused.map_or(Ok(()), Err)
}
