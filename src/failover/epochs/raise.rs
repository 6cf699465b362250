//! One attempt to raise the leader epochs of destination topics above those of the source. It stores
//! each partition's leader and replica order in the state topic, runs the elections, restores both,
//! and then lets a stopped topic become writable. An error on the destination only causes a warning,
//! because it must not keep clients from using the topic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::{info, warn};
use truemirror_coordinator::Unavailable;

use truemirror_domain::shard::EpochChange;
use truemirror_domain::state_topic::values::{Origin, TopicValue};
use truemirror_domain::types::TopicPartition;
use truemirror_sync::jobs::context::MirrorContext;

use super::elections::{Elections, Goal, Participant, Participants};
use super::survey::{PartitionEpochs, Survey, TopicRecords, survey};
use super::wanted::{Wanted, is_due};

/// The additional time for elections that restore the original leaders, once the epochs are raised.
const RETURN_LIMIT: Duration = Duration::from_secs(5);

/// The pause after a failed `survey`, which reads the partitions' leaders and epochs.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The warning for a topic that becomes writable with a leader epoch that is too low.
const NOT_RAISED: &str = "stopping without raising the leader epochs: restart the consumers, or \
                          they may skip or reprocess records";

/// By topic: the leaders and replica orders that its partitions had before the elections.
type Origins = BTreeMap<Arc<str>, Vec<Origin>>;

/// Raises the epochs of the `wanted` topics, and restores the partitions that an earlier attempt
/// left with a changed replica order.
pub(super) async fn raise(
    context: &MirrorContext,
    wanted: Wanted<'_>,
    limit: Duration,
) -> Result<(), Unavailable> {
    let MirrorContext { states, mirror, .. } = context;
    let (_, mut records) = states.records_here(mirror).await?;
    records.retain(|topic, record| {
        let needs_restoring = !is_due(record) && !record.leader_epochs.origins.is_empty();
        wanted.has(topic, record) || needs_restoring
    });
    if records.is_empty() {
        return Ok(());
    }

    let deadline = Instant::now() + limit;
    let mut unrestored = loop {
        match survey(context, &records).await {
            Ok(survey) => {
                break Box::pin(elect(context, wanted, &records, survey, deadline)).await?;
            }
            Err(_) if Instant::now() < deadline => sleep(RETRY_PAUSE).await,
            Err(reason) => break give_up(context, &records, &reason).await?,
        }
    };

    let mut changes = Vec::new();
    for (topic, record) in records {
        let end = EpochChange::End {
            left: unrestored.remove(&topic).unwrap_or_default(),
            was_due: is_due(&record),
        };
        changes.push((topic, end));
    }
    states.change_epochs(mirror, changes).await
}

/// Called when the leaders and epochs could not be read before the deadline, so no election takes
/// place. Logs and stores the failure. Returns the stored origins, which a later attempt must still
/// restore.
async fn give_up(
    context: &MirrorContext,
    records: &TopicRecords,
    reason: &str,
) -> Result<Origins, Unavailable> {
    let MirrorContext { states, mirror, .. } = context;
    let mut origins = Origins::new();
    let mut failures = Vec::new();
    for (topic, record) in records {
        if is_due(record) {
            warn!(%mirror, %topic, %reason, "{NOT_RAISED}");
            failures.push((Arc::clone(topic), EpochChange::Fail(reason.into())));
        }
        origins.insert(Arc::clone(topic), record.leader_epochs.origins.to_vec());
    }

    states.change_epochs(mirror, failures).await?;
    Ok(origins)
}

/// Runs the elections. Returns the partitions whose replica order could not be restored.
async fn elect(
    context: &MirrorContext,
    wanted: Wanted<'_>,
    records: &TopicRecords,
    survey: Survey,
    deadline: Instant,
) -> Result<Origins, Unavailable> {
    let MirrorContext { states, mirror, .. } = context;
    let begun = Instant::now();
    let mut report = RaiseReport::default();
    let mut elections = Elections {
        context,
        wanted,
        participants: choose_participants(wanted, records, survey, &mut report),
        last_error: None,
    };

    let mut unrestored = BTreeMap::new();
    if !elections.participants.is_empty() {
        // Store the origins first, so that another process can restore them if this one dies.
        let changes: Vec<_> = origins_by_topic(&elections.participants)
            .into_iter()
            .map(|(topic, origins)| (topic, EpochChange::Begin(origins)))
            .collect();
        states.change_epochs(mirror, changes).await?;

        elections.run(Goal::NeededEpoch, deadline).await?;
        elections
            .run(Goal::OriginalLeader, Instant::now() + RETURN_LIMIT)
            .await?;
        unrestored = elections.restore_orders().await?;
        elections.await_leaders().await;
    }

    for (partition, Participant { origin, epochs }) in &elections.participants {
        if records.get(&partition.topic).is_some_and(is_due) {
            report.add(
                partition,
                why_not_raised(epochs, elections.last_error.as_deref()),
            );
        }
        if let Some(reason) = unrestored.get(partition) {
            let replicas: Vec<i32> = origin.replicas.iter().map(|id| id.0).collect();
            warn!(
                %mirror,
                topic = %partition.topic,
                partition = partition.partition,
                ?replicas,
                %reason,
                "cannot restore the replica order after the elections, retrying"
            );
        }
    }
    report.log(mirror, begun);
    states.change_epochs(mirror, report.failures()).await?;

    elections
        .participants
        .retain(|partition, _| unrestored.contains_key(partition));
    Ok(origins_by_topic(&elections.participants))
}

/// Returns the partitions that need elections, or that an earlier attempt left to be restored. The
/// other partitions go into the `report`.
fn choose_participants(
    wanted: Wanted<'_>,
    records: &TopicRecords,
    survey: Survey,
    report: &mut RaiseReport,
) -> Participants {
    let mut participants = Participants::new();
    for (partition, epochs) in survey {
        let Some(record) = records.get(&partition.topic) else {
            continue;
        };
        let is_wanted = wanted.has(&partition.topic, record);
        match origin_for_elections(record, is_wanted, partition.partition, &epochs) {
            Some(origin) => {
                participants.insert(partition, Participant { origin, epochs });
            }
            None if is_due(record) => report.add(&partition, epochs.blocker()),
            None => {}
        }
    }
    participants
}

/// The leader and the replica order that the partition gets back after its elections; `None` if it
/// has no elections.
fn origin_for_elections(
    record: &TopicValue,
    is_wanted: bool,
    index: i32,
    epochs: &PartitionEpochs,
) -> Option<Origin> {
    // Reuse the origin from an earlier attempt, unless someone has reassigned the partition since.
    // Restoring the old order would undo that reassignment.
    let origins = &record.leader_epochs.origins;
    if let Some(origin) = origins.iter().find(|origin| origin.partition == index)
        && !epochs.is_reassigning
        && epochs.copy.has_brokers_of(origin)
    {
        return Some(origin.clone());
    }

    let rises = is_wanted && epochs.can_rise();
    if !rises {
        return None;
    }
    Some(Origin {
        partition: index,
        leader: epochs.copy.leader?,
        replicas: epochs.copy.replicas.clone(),
    })
}

/// Why a partition lacks the needed epoch after its elections; `None` if it has that epoch.
fn why_not_raised(epochs: &PartitionEpochs, last_error: Option<&str>) -> Option<String> {
    if epochs.missing_steps() == 0 {
        return None;
    }
    let reason = epochs.blocker().or_else(|| last_error.map(str::to_owned));
    Some(reason.unwrap_or_else(|| "the elections took too long".to_owned()))
}

fn origins_by_topic(participants: &Participants) -> Origins {
    let mut origins = Origins::new();
    for (partition, participant) in participants {
        let of_topic = origins.entry(Arc::clone(&partition.topic)).or_default();
        of_topic.push(participant.origin.clone());
    }
    origins
}

/// The outcome for the log and for the command's result.
#[derive(Debug, Default)]
struct RaiseReport {
    /// The number of partitions that have the needed epoch.
    raised: usize,
    /// The other partitions, by topic and reason.
    not_raised: BTreeMap<(Arc<str>, String), Vec<i32>>,
}

impl RaiseReport {
    fn add(&mut self, partition: &TopicPartition, failure: Option<String>) {
        match failure {
            None => self.raised = self.raised.saturating_add(1),
            Some(reason) => {
                let key = (Arc::clone(&partition.topic), reason);
                self.not_raised
                    .entry(key)
                    .or_default()
                    .push(partition.partition);
            }
        }
    }

    fn failures(&self) -> Vec<(Arc<str>, EpochChange)> {
        let keys = self.not_raised.keys();
        keys.map(|(topic, reason)| (Arc::clone(topic), EpochChange::Fail(reason.as_str().into())))
            .collect()
    }

    fn log(&self, mirror: &str, begun: Instant) {
        for ((topic, reason), partitions) in &self.not_raised {
            warn!(%mirror, %topic, ?partitions, %reason, "{NOT_RAISED}");
        }
        if self.raised > 0 {
            info!(
                %mirror,
                partitions = self.raised,
                took = ?begun.elapsed(),
                "leader epochs are now higher than on the source"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::failover::epochs::Leadership;
    use truemirror_domain::state_topic::values::Raise;
    use truemirror_domain::types::{BrokerId, LeaderEpoch};

    use super::*;

    /// A partition that needs epoch 8, and whose first replica leads.
    fn partition(epoch: i32, replicas: &[i32]) -> PartitionEpochs {
        let replicas: Vec<_> = replicas.iter().copied().map(BrokerId).collect();
        let copy = Leadership {
            leader: replicas.first().copied(),
            epoch: LeaderEpoch(epoch),
            isr: replicas.clone(),
            replicas,
        };
        PartitionEpochs {
            needed: LeaderEpoch(8),
            ..PartitionEpochs::new(copy, None, [])
        }
    }

    fn barred(epochs: PartitionEpochs) -> PartitionEpochs {
        PartitionEpochs {
            barrier: Some("barred".to_owned()),
            ..epochs
        }
    }

    #[test]
    fn restores_the_original_leader_unless_the_partition_was_reassigned() {
        let reassigning = PartitionEpochs {
            is_reassigning: true,
            ..barred(partition(3, &[2, 1]))
        };
        let recorded = Origin {
            partition: 0,
            leader: BrokerId(1),
            replicas: vec![BrokerId(1), BrokerId(2)],
        };

        // The last column is the leader that the partition gets back.
        let cases = [
            (Raise::Due, None, partition(3, &[2, 1]), Some(2)),
            (Raise::Due, None, partition(8, &[2, 1]), None),
            (Raise::Due, None, partition(3, &[2]), None),
            (Raise::Due, None, barred(partition(3, &[2, 1])), None),
            (Raise::Done, None, partition(3, &[2, 1]), None),
            (Raise::Due, Some(&recorded), partition(5, &[2, 1]), Some(1)),
            (Raise::Done, Some(&recorded), partition(8, &[2, 1]), Some(1)),
            (Raise::Done, Some(&recorded), partition(8, &[3, 1]), None),
            (Raise::Due, Some(&recorded), partition(3, &[3, 1]), Some(3)),
            (Raise::Due, Some(&recorded), reassigning, None),
        ];
        for (raise, recorded, epochs, expected) in cases {
            let mut record = TopicValue::default();
            record.leader_epochs.raise = raise;
            record.leader_epochs.origins = recorded.cloned().into_iter().collect();

            let origin = origin_for_elections(&record, is_due(&record), 0, &epochs);

            assert_eq!(
                origin.map(|origin| origin.leader.0),
                expected,
                "{raise:?} {epochs:?}"
            );
        }
    }

    #[test]
    fn reports_the_most_specific_reason_for_an_epoch_that_is_still_too_low() {
        let late = "the elections took too long";
        let cases = [
            (partition(8, &[1, 2]), Some("error"), None),
            (barred(partition(7, &[1, 2])), Some("error"), Some("barred")),
            (partition(7, &[1, 2]), Some("error"), Some("error")),
            (partition(7, &[1, 2]), None, Some(late)),
        ];
        for (epochs, last_error, expected) in cases {
            assert_eq!(why_not_raised(&epochs, last_error).as_deref(), expected);
        }
    }
}
