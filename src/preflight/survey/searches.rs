//! Scans the source's unmirrored records for two things that a restricted destination would reject.
//! The first is an offset without a record, which truemirror would reproduce by writing a control
//! record. The second is a batch that is too large. `check` uses this. The scan has a fixed time
//! limit, however large the topics are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::{Instant, timeout_at};
use truemirror_domain::fill::Kind;
use truemirror_kafka::records::isolation::IsolationLevel;
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::scan::{has_hole, has_larger_batch};

use super::empty_ranges::{UncopiedLog, uncopied_logs};
use super::{Connected, MirrorClusters};

const TIME_LIMIT: Duration = Duration::from_secs(20);
/// Each partition gets an equal share of the time, but at least this much.
const SHORTEST_SEARCH: Duration = Duration::from_secs(1);
const PARTITIONS_AT_ONCE: usize = 8;

#[derive(Clone, Copy)]
pub(crate) enum Search {
    /// An offset without a record, which the destination can reproduce only with a control record.
    Hole,
    BatchAbove {
        bytes: usize,
    },
}

#[derive(Default)]
pub(crate) struct Results {
    pub(crate) with_hit: BTreeSet<Arc<str>>,
    /// The topics in which nothing was found, but that were not read to their end.
    pub(crate) unfinished: BTreeSet<Arc<str>>,
}

/// Runs the given search on each topic. The `deleted` topics will be deleted on the destination and
/// mirrored from scratch, so they are scanned from their start.
pub(crate) async fn search(
    clusters: &MirrorClusters<'_>,
    searches: &BTreeMap<Arc<str>, Search>,
    deleted: &BTreeSet<Arc<str>>,
) -> Results {
    let topics = Vec::from_iter(searches.keys().cloned());
    let logs = uncopied_logs(clusters, &topics, deleted).await.logs;

    let deadline = Instant::now() + TIME_LIMIT;
    let turns = u32::try_from(logs.len().div_ceil(PARTITIONS_AT_ONCE)).unwrap_or(u32::MAX);
    let share = (TIME_LIMIT / turns.max(1)).max(SHORTEST_SEARCH);

    let mut reads = Vec::new();
    for log in &logs {
        let Some(&search) = searches.get(&log.name.topic) else {
            continue;
        };
        reads.push(async move {
            let reading = Box::pin(search_log(clusters.source, log, search));
            let outcome = timeout_at(deadline.min(Instant::now() + share), reading).await;
            (&log.name.topic, outcome.ok().flatten())
        });
    }
    let outcomes: Vec<_> = stream::iter(reads)
        .buffer_unordered(PARTITIONS_AT_ONCE)
        .collect()
        .await;

    let mut results = Results::default();
    let mut without_hit: BTreeMap<&Arc<str>, usize> = BTreeMap::new();
    for (topic, outcome) in outcomes {
        match outcome {
            Some(true) => results.with_hit.extend([Arc::clone(topic)]),
            Some(false) => *without_hit.entry(topic).or_default() += 1,
            None => {}
        }
    }

    let is_finished = |topic: &Arc<str>| {
        let listed = clusters.source.listing.topics.get(topic);
        let partitions = listed.map(|listed| listed.partitions.len());
        results.with_hit.contains(topic) || without_hit.get(topic).copied() == partitions
    };
    results.unfinished = topics
        .iter()
        .filter(|topic| !is_finished(topic))
        .cloned()
        .collect();
    results
}

/// Returns whether the log has what `search` looks for; `None` if the log cannot be read.
async fn search_log(source: &Connected, log: &UncopiedLog, search: Search) -> Option<bool> {
    let topic_id = source.listing.topic_id(&log.name.topic);
    let read = |isolation| {
        Log::new(&source.cluster, &log.name, topic_id)
            .with_timeout(source.time_limit)
            .read(log.range.clone(), isolation)
            .sparing()
    };

    let has_gap = log
        .skipped
        .is_some_and(|part| part.fill_range.kind == Kind::Gap);
    match search {
        Search::Hole if has_gap => Some(true),
        _ if log.range.is_empty() => Some(false),
        Search::Hole => {
            let reader = read(IsolationLevel::ReadUncommitted);
            has_hole(reader, log.range.clone()).await.ok()
        }
        Search::BatchAbove { bytes } => {
            let reader = read(IsolationLevel::ReadCommitted);
            has_larger_batch(reader, bytes).await.ok()
        }
    }
}
