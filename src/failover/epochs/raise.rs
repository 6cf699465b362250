//! Raises the epochs of stopped topics once: records the replica order, has the elections held,
//! warns, and lets the stop go on. Must not keep a topic from its clients because of an error of
//! the destination.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::{info, warn};
use truemirror_coordinator::Unavailable;
use truemirror_domain::failover::epochs::RAISING_LIMIT;
use truemirror_domain::shard::EpochChange;
use truemirror_domain::state_topic::values::{Origin, Raise, TopicValue};
use truemirror_domain::types::TopicPartition;
use truemirror_sync::jobs::context::MirrorContext;

use super::elections::{Elections, Part};
use super::survey::{Records, Surveyed, survey};

/// No election gives a partition back to its first leader later than this after the raise.
const RETURN_LIMIT: Duration = Duration::from_secs(5);

/// The pause after a survey that failed.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The consequence of an epoch that is too low.
const NOT_RAISED: &str = "leader epochs are not raised, and the stop goes on: restart the \
                          consumers, or they may skip or repeat records";

type Origins = BTreeMap<Arc<str>, Vec<Origin>>;

fn is_due(record: &TopicValue) -> bool {
    record.leader_epochs.raise == Raise::Due
}

/// Raises the epochs of the topics that are due, and sets back the partitions that an earlier
/// attempt has left.
pub(super) async fn raise(context: &MirrorContext) -> Result<(), Unavailable> {
    let MirrorContext { states, mirror, .. } = context;
    let (_, mut records) = states.records_here(mirror).await?;
    records.retain(|_, record| is_due(record) || !record.leader_epochs.origins.is_empty());
    if records.is_empty() {
        return Ok(());
    }
    let until = Instant::now() + RAISING_LIMIT;
    let mut left = loop {
        match survey(context, &records).await {
            Ok(surveyed) => break Box::pin(elect(context, &records, surveyed, until)).await?,
            Err(_) if Instant::now() < until => sleep(RETRY_PAUSE).await,
            Err(reason) => {
                let mut left = Origins::new();
                for (topic, record) in &records {
                    if is_due(record) {
                        warn!(%mirror, %topic, %reason, "{NOT_RAISED}");
                    }
                    left.insert(Arc::clone(topic), record.leader_epochs.origins.to_vec());
                }
                break left;
            }
        }
    };
    let mut changes = Vec::new();
    for (topic, record) in records {
        let left = left.remove(&topic).unwrap_or_default();
        let was_due = is_due(&record);
        changes.push((topic, EpochChange::End { left, was_due }));
    }
    states.change_epochs(mirror, changes).await
}

/// Holds the elections. Returns the partitions that are not set back.
async fn elect(
    context: &MirrorContext,
    records: &Records,
    surveyed: BTreeMap<TopicPartition, Surveyed>,
    until: Instant,
) -> Result<Origins, Unavailable> {
    let begun = Instant::now();
    let mut report = Report::default();
    let parts = choose(records, surveyed, &mut report);
    let mut elections = Elections {
        context,
        parts,
        error: None,
    };
    let mut unordered = BTreeMap::new();
    if !elections.parts.is_empty() {
        let mut changes = Vec::new();
        for (topic, origins) in origins(&elections.parts, |_| true) {
            changes.push((topic, EpochChange::Begin(origins)));
        }
        context
            .states
            .change_epochs(&context.mirror, changes)
            .await?;
        elections.hold(true, until).await?;
        elections.hold(false, Instant::now() + RETURN_LIMIT).await?;
        unordered = elections.set_back().await?;
        elections.await_leaders().await;
    }
    let late = format!("the elections took longer than {RAISING_LIMIT:?}");
    for (partition, Part { origin, surveyed }) in &elections.parts {
        if records.get(&partition.topic).is_some_and(is_due) {
            let is_low = surveyed.now.steps_to(surveyed.needed) > 0;
            let reason = surveyed.obstacle().or_else(|| elections.error.clone());
            report.add(
                partition,
                is_low.then(|| reason.unwrap_or_else(|| late.clone())),
            );
        }
        if let Some(reason) = unordered.get(partition) {
            let replicas: Vec<i32> = origin.replicas.iter().map(|id| id.0).collect();
            warn!(
                mirror = %context.mirror, topic = %partition.topic, partition = partition.partition, ?replicas, %reason,
                "cannot set the replica order back after the elections: truemirror retries"
            );
        }
    }
    report.log(&context.mirror, begun);
    Ok(origins(&elections.parts, |partition| {
        unordered.contains_key(partition)
    }))
}

/// The partitions that need elections or have had some. The other partitions go into the `report`.
fn choose(
    records: &Records,
    surveyed: BTreeMap<TopicPartition, Surveyed>,
    report: &mut Report,
) -> BTreeMap<TopicPartition, Part> {
    let mut parts = BTreeMap::new();
    for (partition, surveyed) in surveyed {
        let Some(record) = records.get(&partition.topic) else {
            continue;
        };
        let mut recorded = record.leader_epochs.origins.iter();
        let recorded = recorded.find(|origin| origin.partition == partition.partition);
        let rises = is_due(record)
            && surveyed.now.steps_to(surveyed.needed) > 0
            && surveyed.obstacle().is_none();
        let new = surveyed.now.leader.filter(|_| rises).map(|leader| Origin {
            partition: partition.partition,
            leader,
            replicas: surveyed.now.replicas.clone(),
        });
        // An order that is set back would replace a reassignment in progress.
        let recorded = recorded
            .filter(|origin| !surveyed.is_reassigning && surveyed.now.has_brokers_of(origin));
        if let Some(origin) = recorded.cloned().or(new) {
            parts.insert(partition, Part { origin, surveyed });
        } else if is_due(record) {
            report.add(&partition, surveyed.obstacle());
        }
    }
    parts
}

/// The origins of the partitions that fit, by topic.
fn origins(
    parts: &BTreeMap<TopicPartition, Part>,
    fits: impl Fn(&TopicPartition) -> bool,
) -> Origins {
    let mut origins = Origins::new();
    for (partition, part) in parts.iter().filter(|(partition, _)| fits(partition)) {
        let of_topic = origins.entry(Arc::clone(&partition.topic)).or_default();
        of_topic.push(part.origin.clone());
    }
    origins
}

/// The outcome for the log.
#[derive(Debug, Default)]
struct Report {
    /// The number of partitions that have the needed epoch.
    high: usize,
    /// The other partitions, by topic and reason.
    low: BTreeMap<(Arc<str>, String), Vec<i32>>,
}

impl Report {
    fn add(&mut self, partition: &TopicPartition, failure: Option<String>) {
        match failure {
            None => self.high = self.high.saturating_add(1),
            Some(reason) => {
                let key = (Arc::clone(&partition.topic), reason);
                self.low.entry(key).or_default().push(partition.partition);
            }
        }
    }

    fn log(&self, mirror: &str, begun: Instant) {
        for ((topic, reason), partitions) in &self.low {
            warn!(%mirror, %topic, ?partitions, %reason, "{NOT_RAISED}");
        }
        if self.high > 0 {
            info!(%mirror, partitions = self.high, took = ?begun.elapsed(), "leader epochs are above those of the source");
        }
    }
}
