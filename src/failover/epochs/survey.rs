//! Gathers the facts for raising leader epochs. A *survey* lists, for each mirrored partition, its
//! leader epoch on the destination, the epoch it needs to be above the source's, and anything that
//! blocks the elections that would raise it. This file only reads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::epochs::{EpochBlocker, Leadership, needed};
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::values::{MirrorPartition, TopicValue};
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition};
use truemirror_kafka::admin::describe_cluster;
use truemirror_kafka::admin::permissions::{ALTER, lacks};
use truemirror_kafka::cluster::{Lane, PartitionMetadata, TopicMetadata, Topics};
use truemirror_kafka::network::connection::Connection;
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_sync::jobs::source_topics::is_same;
use truemirror_takeover::Replicas;

/// The timeout for a response from the destination, and for a whole survey.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// How long a failover waits for the source's current epochs before it uses the recorded ones.
const SOURCE_WAIT: Duration = Duration::from_secs(1);

/// The entries that the state topic has for these topics, by topic name.
pub(super) type TopicRecords = BTreeMap<Arc<str>, TopicValue>;

pub(super) type Survey = BTreeMap<TopicPartition, PartitionEpochs>;

/// The leader epochs of one mirrored partition at both clusters.
#[derive(Clone, Debug)]
pub(super) struct PartitionEpochs {
    /// The leader, the epoch and the replicas at the destination.
    pub(super) copy: Leadership,
    /// The highest known epoch of the source.
    pub(super) source_epoch: LeaderEpoch,
    /// The source's leader and its epoch, if the source has just reported them.
    pub(super) source_leader: Option<(BrokerId, LeaderEpoch)>,
    /// The lowest leader epoch on the destination with which running consumers skip no record.
    pub(super) needed: LeaderEpoch,
    /// Why truemirror cannot reorder the partition's replicas, which each election needs. Examples
    /// are a missing permission and a reassignment in progress.
    pub(super) barrier: Option<String>,
    pub(super) is_reassigning: bool,
}

impl PartitionEpochs {
    /// Returns by how much the leader epoch on the destination must still rise.
    pub(super) fn missing_steps(&self) -> i32 {
        self.copy.steps_to(self.needed)
    }

    /// What keeps the partition from reaching the required epoch. `None` if it already has that
    /// epoch.
    pub(super) fn blocker(&self) -> Option<String> {
        if self.missing_steps() == 0 {
            return None;
        }
        match self.copy.blocker(self.needed) {
            Some(blocker) => Some(blocker.to_string()),
            None => self.barrier.clone(),
        }
    }

    /// True if the epoch is too low, and elections can raise it.
    pub(super) fn can_rise(&self) -> bool {
        self.missing_steps() > 0 && self.blocker().is_none()
    }

    /// `source` is the metadata that the source has just returned. `earlier_epochs` are the source
    /// epochs seen before. Any of them can be the highest, because a broker's metadata can be
    /// stale.
    pub(super) fn new(
        copy: Leadership,
        source: Option<&PartitionMetadata>,
        earlier_epochs: impl IntoIterator<Item = LeaderEpoch>,
    ) -> Self {
        let current_epoch = source.map(|source| source.leader_epoch);
        let known_epochs = earlier_epochs.into_iter().chain(current_epoch);
        let source_epoch = known_epochs.fold(LeaderEpoch(0), Ord::max);
        let source_leader = source.and_then(|source| Some((source.leader?, source.leader_epoch)));

        Self {
            copy,
            source_epoch,
            source_leader,
            needed: needed(source_epoch, source_leader.is_some()),
            barrier: None,
            is_reassigning: false,
        }
    }
}

pub(super) fn leadership(partition: &PartitionMetadata) -> Leadership {
    Leadership {
        leader: partition.leader,
        epoch: partition.leader_epoch,
        replicas: partition.replicas.clone(),
        isr: partition.isr.clone(),
    }
}

/// Connects to the destination's controller. With ZooKeeper, no other broker accepts a
/// reassignment.
pub(super) async fn connect_to_controller(context: &MirrorContext) -> Result<Connection, String> {
    let connection = context.destination.controller_for(Lane::Control).await;
    connection.map_err(|error| chain(&error).to_string())
}

/// A client for reassignments and elections that uses the connection to the `controller`.
pub(super) fn replica_calls(context: &MirrorContext, controller: Connection) -> Replicas<'_> {
    Replicas {
        cluster: &context.destination,
        timeout: TIMEOUT,
        controller: Some(controller),
    }
}

/// If the destination reports that the permission for elections is missing, a message that names it
/// and says how to grant it.
pub(crate) async fn missing_election_permission(context: &MirrorContext) -> Option<String> {
    let controller = connect_to_controller(context).await.ok()?;
    missing_election_permission_at(context, &controller).await
}

async fn missing_election_permission_at(
    context: &MirrorContext,
    controller: &Connection,
) -> Option<String> {
    let cluster = describe_cluster(controller, TIMEOUT).await.ok()?;
    lacks(cluster.cluster_authorized_operations, ALTER).then(|| {
        let tools = context.destination.tools();
        let remedy = tools.remedy(&["Alter"], &["--cluster"]);
        format!("elections need Alter on the cluster; {remedy}")
    })
}

/// Surveys the mirrored partitions of these topics. Leaves out topics that the destination does not
/// have.
pub(super) async fn survey(
    context: &MirrorContext,
    records: &TopicRecords,
) -> Result<Survey, String> {
    let survey = timeout(TIMEOUT, Box::pin(read_survey(context, records))).await;
    survey.unwrap_or_else(|_| Err("the destination is not responding".to_owned()))
}

async fn read_survey(context: &MirrorContext, records: &TopicRecords) -> Result<Survey, String> {
    let names: Vec<Arc<str>> = records.keys().cloned().collect();
    let is_down = context.source_contact.is_down();
    let (source, destination, controller) = tokio::join!(
        timeout(
            if is_down { Duration::ZERO } else { SOURCE_WAIT },
            context.source.refresh(Topics::Named(names.clone()))
        ),
        context.destination.refresh(Topics::Named(names)),
        connect_to_controller(context),
    );
    let destination = destination.map_err(|error| chain(&error).to_string())?;
    let source = source.ok().and_then(Result::ok).unwrap_or_default();
    let controller = controller?;

    let topics = BySide {
        source: &source.topics,
        destination: &destination.topics,
    };
    let mut survey = compare_epochs(context, records, topics);

    // Clients may be waiting, so the controller is asked only if an election could follow.
    let has_origins = |record: &TopicValue| !record.leader_epochs.origins.is_empty();
    if !survey.values().any(PartitionEpochs::can_rise) && !records.values().any(has_origins) {
        return Ok(survey);
    }

    if let Some(missing_election_permission) =
        missing_election_permission_at(context, &controller).await
    {
        for epochs in survey.values_mut() {
            epochs.barrier = Some(missing_election_permission.clone());
        }
        return Ok(survey);
    }

    let partitions: Vec<TopicPartition> = survey.keys().cloned().collect();
    let reassigning = replica_calls(context, controller)
        .all_pending(&partitions)
        .await;
    for partition in reassigning.map_err(|error| error.to_string())? {
        if let Some(epochs) = survey.get_mut(&partition) {
            epochs.barrier = Some(EpochBlocker::Reassigning.to_string());
            epochs.is_reassigning = true;
        }
    }
    Ok(survey)
}

fn compare_epochs(
    context: &MirrorContext,
    records: &TopicRecords,
    topics: BySide<&BTreeMap<Arc<str>, TopicMetadata>>,
) -> Survey {
    let model = context.states.model();
    let cached_leaders = context.source.leaders();

    let mut survey = Survey::new();
    for (topic, record) in records {
        let copy = topics.destination.get(topic);
        let Some(copy) = copy.filter(|copy| is_same(record.destination_topic_id, copy)) else {
            continue;
        };
        let is_original = |metadata: &&TopicMetadata| is_same(record.source_topic_id, metadata);
        let current_topic = topics.source.get(topic).filter(is_original);
        let cached_topic = cached_leaders.topics.get(topic).filter(is_original);

        for (index, partition) in &copy.partitions {
            let key = MirrorPartition::new(&context.mirror, topic, *index);
            if model.partition(&key).is_none() {
                continue;
            }

            let current = current_topic.and_then(|topic| topic.partitions.get(index));
            let cached = cached_topic.and_then(|topic| topic.partitions.get(index));
            let position = usize::try_from(*index).unwrap_or(usize::MAX);
            let earlier_epochs = [
                cached.map(|partition| partition.leader_epoch),
                record.leader_epochs.source.get(position).copied(),
                model.last_mirror(&key).map(|last| last.last_mirror_epoch),
            ];
            let epochs = PartitionEpochs::new(
                leadership(partition),
                current,
                earlier_epochs.into_iter().flatten(),
            );
            survey.insert(key.partition, epochs);
        }
    }
    survey
}

#[cfg(test)]
mod tests {
    use truemirror_wire::error_code::ErrorCode;

    use super::*;

    fn partition(leader: Option<i32>, epoch: i32, replicas: i32) -> PartitionMetadata {
        PartitionMetadata {
            leader: leader.map(BrokerId),
            leader_epoch: LeaderEpoch(epoch),
            replicas: (1..=replicas).map(BrokerId).collect(),
            isr: (1..=replicas).map(BrokerId).collect(),
            error: ErrorCode::NONE,
        }
    }

    #[test]
    fn required_epoch_exceeds_the_source_by_one_or_by_five_if_it_is_unreachable() {
        let cases: [(_, &[i32], _); 5] = [
            (Some(partition(Some(1), 7, 2)), &[3], 8),
            (Some(partition(Some(1), 2, 2)), &[3, 9], 10),
            (Some(partition(None, 7, 2)), &[], 12),
            (None, &[3, 7], 12),
            (None, &[], 5),
        ];
        for (source, earlier, expected) in cases {
            let copy = leadership(&partition(Some(1), 0, 2));
            let earlier = earlier.iter().copied().map(LeaderEpoch);
            let epochs = PartitionEpochs::new(copy, source.as_ref(), earlier);
            assert_eq!(epochs.needed, LeaderEpoch(expected), "{source:?}");
        }
    }

    #[test]
    fn an_election_blocker_is_reported_only_if_the_leader_epoch_is_too_low() {
        let one_replica = EpochBlocker::OneReplica.to_string();
        // The source has epoch 7. The columns are the destination's epoch, its number of replicas,
        // the `barrier` field and the expected blocker.
        let cases = [
            (7, 2, None, None),
            (7, 2, Some("no right"), Some("no right")),
            (7, 1, Some("no right"), Some(one_replica.as_str())),
            (8, 1, Some("no right"), None),
        ];
        for (epoch, replicas, barrier, expected) in cases {
            let copy = leadership(&partition(Some(1), epoch, replicas));
            let mut epochs = PartitionEpochs::new(copy, Some(&partition(Some(1), 7, 2)), []);
            epochs.barrier = barrier.map(str::to_owned);
            assert_eq!(epochs.blocker().as_deref(), expected, "{epochs:?}");
        }
    }
}
