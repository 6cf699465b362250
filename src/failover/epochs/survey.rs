//! Finds the epoch that each partition has, the epoch that it needs, and the obstacles. Must not
//! change anything.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::epochs::{Leadership, Obstacle, needed};
use truemirror_domain::state_topic::values::{MirrorPartition, TopicValue};
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition};
use truemirror_kafka::admin::describe_cluster;
use truemirror_kafka::admin::permissions::{ALTER, lacks};
use truemirror_kafka::cluster::{PartitionMetadata, TopicMetadata, Topics};
use truemirror_kafka::network::connection::Connection;
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_sync::jobs::source_topics::is_same;
use truemirror_takeover::Replicas;

/// The time limit of a response of the destination, and of a whole survey.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// A failover waits so long for the current epochs of the source. Then the recorded ones count.
const SOURCE_WAIT: Duration = Duration::from_secs(1);

/// The records of topics, by name.
pub(super) type Records = BTreeMap<Arc<str>, TopicValue>;

/// One mirrored partition.
#[derive(Debug)]
pub(super) struct Surveyed {
    pub(super) now: Leadership,
    /// The highest known epoch of the source.
    pub(super) source_epoch: LeaderEpoch,
    /// The source's leader and its epoch, if the source has just shown them.
    pub(super) source_leader: Option<(BrokerId, LeaderEpoch)>,
    pub(super) needed: LeaderEpoch,
    /// Why truemirror must not change the replicas of the partition.
    pub(super) barrier: Option<String>,
    pub(super) is_reassigning: bool,
}

impl Surveyed {
    /// Why the partition cannot get the needed epoch.
    pub(super) fn obstacle(&self) -> Option<String> {
        let own = self.now.obstacle(self.needed).map(|one| one.to_string());
        let is_low = self.now.steps_to(self.needed) > 0;
        own.or_else(|| self.barrier.clone().filter(|_| is_low))
    }
}

pub(super) fn leadership(shown: &PartitionMetadata) -> Leadership {
    Leadership {
        leader: shown.leader,
        epoch: shown.leader_epoch,
        replicas: shown.replicas.clone(),
        isr: shown.isr.clone(),
    }
}

/// The connection to the destination's controller. With ZooKeeper no other broker takes a
/// reassignment.
pub(super) async fn controller(context: &MirrorContext) -> Result<Connection, String> {
    let connection = context.destination.controller().await;
    connection.map_err(|error| chain(&error).to_string())
}

/// The calls about replicas, over the connection to the `controller`.
pub(super) fn replicas(context: &MirrorContext, controller: Connection) -> Replicas<'_> {
    Replicas {
        cluster: &context.destination,
        timeout: TIMEOUT,
        controller: Some(controller),
    }
}

/// The missing right for elections with its remedy, if the destination says that it is missing.
pub(crate) async fn missing_right(context: &MirrorContext) -> Option<String> {
    let controller = controller(context).await.ok()?;
    missing_right_at(context, &controller).await
}

async fn missing_right_at(context: &MirrorContext, controller: &Connection) -> Option<String> {
    let cluster = describe_cluster(controller, TIMEOUT).await.ok()?;
    lacks(cluster.cluster_authorized_operations, ALTER).then(|| {
        let tools = context.destination.tools();
        let remedy = tools.remedy(&["Alter"], &["--cluster"]);
        format!("elections need Alter on the cluster; {remedy}")
    })
}

/// The mirrored partitions of these topics. Leaves out topics that the destination does not have.
pub(super) async fn survey(
    context: &MirrorContext,
    records: &Records,
) -> Result<BTreeMap<TopicPartition, Surveyed>, String> {
    let surveyed = timeout(TIMEOUT, Box::pin(read(context, records))).await;
    surveyed.unwrap_or_else(|_| Err("the destination does not answer".to_owned()))
}

async fn read(
    context: &MirrorContext,
    records: &Records,
) -> Result<BTreeMap<TopicPartition, Surveyed>, String> {
    let names: Vec<Arc<str>> = records.keys().cloned().collect();
    let (source, destination, controller) = tokio::join!(
        timeout(
            SOURCE_WAIT,
            context.source.refresh(Topics::Named(names.clone()))
        ),
        context.destination.refresh(Topics::Named(names)),
        controller(context),
    );
    let destination = destination.map_err(|error| chain(&error).to_string())?;
    let source = source.ok().and_then(Result::ok).unwrap_or_default();
    let mut all = compare(context, records, &source.topics, &destination.topics);
    let controller = controller?;
    if let Some(missing) = missing_right_at(context, &controller).await {
        for one in all.values_mut() {
            one.barrier = Some(missing.clone());
        }
        return Ok(all);
    }
    let partitions: Vec<TopicPartition> = all.keys().cloned().collect();
    let pending = replicas(context, controller).all_pending(&partitions).await;
    for partition in pending.map_err(|error| error.to_string())? {
        if let Some(one) = all.get_mut(&partition) {
            one.barrier = Some(Obstacle::Reassigning.to_string());
            one.is_reassigning = true;
        }
    }
    Ok(all)
}

fn compare(
    context: &MirrorContext,
    records: &Records,
    source: &BTreeMap<Arc<str>, TopicMetadata>,
    destination: &BTreeMap<Arc<str>, TopicMetadata>,
) -> BTreeMap<TopicPartition, Surveyed> {
    let model = context.states.model();
    let remembered = context.source.leaders();
    let mut all = BTreeMap::new();
    for (topic, record) in records {
        let copy = destination.get(topic);
        let Some(copy) = copy.filter(|copy| is_same(record.destination_topic_id, copy)) else {
            continue;
        };
        let [current, remembered] = [source, &remembered.topics].map(|topics| {
            let found = topics.get(topic);
            found.filter(|found| is_same(record.source_topic_id, found))
        });
        for (index, shown) in &copy.partitions {
            let key = MirrorPartition::new(&context.mirror, topic, *index);
            if model.partition(&key).is_none() {
                continue;
            }
            let current = current.and_then(|topic| topic.partitions.get(index));
            let remembered = remembered.and_then(|topic| topic.partitions.get(index));
            let at = usize::try_from(*index).unwrap_or(usize::MAX);
            let known = [
                current.map(|one| one.leader_epoch),
                remembered.map(|one| one.leader_epoch),
                record.leader_epochs.source.get(at).copied(),
                model.last_mirror(&key).map(|last| last.last_mirror_epoch),
            ];
            let source_epoch = known.into_iter().flatten().fold(LeaderEpoch(0), Ord::max);
            let source_leader = current.and_then(|one| Some((one.leader?, one.leader_epoch)));
            let surveyed = Surveyed {
                now: leadership(shown),
                source_epoch,
                source_leader,
                needed: needed(source_epoch, source_leader.is_some()),
                barrier: None,
                is_reassigning: false,
            };
            all.insert(key.partition, surveyed);
        }
    }
    all
}
