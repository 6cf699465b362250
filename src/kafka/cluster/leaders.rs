//! The client's metadata cache (`Leaders`): the brokers, topics, partitions and leaders of a
//! cluster. It also has the rules for merging a new Metadata response into the cache, so that a
//! stale response does not bring back an old leader. The Metadata request is built here too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{BrokerId as Id, MetadataRequest, MetadataResponse};
use tokio::time::Instant;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;

use crate::network::connect::Address;

/// Which topics a refresh asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Topics {
    /// All topics that we may describe.
    All,
    /// The named topics. An empty list asks for the brokers only.
    Named(Vec<Arc<str>>),
}

/// A Metadata request that creates no topic.
pub fn metadata_request(topics: Topics) -> MetadataRequest {
    let named = |name: &Arc<str>| MetadataRequestTopic::default().with_name(Some(text(name)));
    let named_topics = match topics {
        Topics::All => None,
        Topics::Named(names) => Some(names.iter().map(named).collect()),
    };
    MetadataRequest::default()
        .with_topics(named_topics)
        .with_allow_auto_topic_creation(false)
}

/// One broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Where it listens for us.
    pub address: Address,
    /// Its rack, if it has one.
    pub rack: Option<Arc<str>>,
}

/// The leader and the replicas of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionMetadata {
    /// The leader; `None` while there is none.
    pub leader: Option<BrokerId>,
    /// The epoch of this leader.
    pub leader_epoch: LeaderEpoch,
    /// The brokers that have a replica.
    pub replicas: Vec<BrokerId>,
    /// The replicas that are in sync.
    pub isr: Vec<BrokerId>,
    /// The error code of the partition.
    pub error: ErrorCode,
}

impl PartitionMetadata {
    /// True if a replica is out of sync.
    pub fn is_under_replicated(&self) -> bool {
        self.isr.len() < self.replicas.len()
    }
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicMetadata {
    /// The topic's id; zero if the broker does not support ids (Metadata before version 10).
    pub topic_id: TopicId,
    /// True for Kafka's own topics.
    pub is_internal: bool,
    /// The error code of the topic; UNKNOWN_TOPIC_OR_PARTITION if it does not exist.
    pub error: ErrorCode,
    /// Its partitions by index.
    pub partitions: BTreeMap<i32, PartitionMetadata>,
}

/// One response to Metadata, as plain values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// The brokers that are alive.
    pub brokers: BTreeMap<BrokerId, Node>,
    /// The id of the cluster.
    pub cluster_id: Option<Arc<str>>,
    /// The controller, or the broker that forwards requests to it.
    pub controller: Option<BrokerId>,
    /// Topics by name.
    pub topics: BTreeMap<Arc<str>, TopicMetadata>,
}

/// Metadata has -1 in place of a missing leader or controller.
fn broker_if_any(id: i32) -> Option<BrokerId> {
    (id >= 0).then_some(BrokerId(id))
}

impl Metadata {
    /// Reads a response. Leaves out brokers with an invalid port, and topics without a name.
    pub fn from_response(response: MetadataResponse) -> Self {
        let brokers = response.brokers.into_iter().filter_map(|broker| {
            let address = Address {
                host: broker.host.as_str().into(),
                port: u16::try_from(broker.port).ok()?,
            };
            let rack = broker.rack.as_deref().map(Arc::from);
            Some((BrokerId(broker.node_id.0), Node { address, rack }))
        });

        let topics = response.topics.into_iter().filter_map(|topic| {
            let name = topic.name.as_ref()?.as_str().into();
            Some((name, TopicMetadata::from_response(topic)))
        });

        Self {
            brokers: brokers.collect(),
            cluster_id: response.cluster_id.as_deref().map(Arc::from),
            controller: broker_if_any(response.controller_id.0),
            topics: topics.collect(),
        }
    }

    /// The id of a topic; zero if the response does not contain the topic, or if the broker does
    /// not support ids.
    pub fn topic_id(&self, topic: &str) -> TopicId {
        topic_id_or_zero(&self.topics, topic)
    }

    /// The id of a topic, unless the cluster lacks it. The id is zero if the cluster hides the
    /// topic, or cannot describe it.
    pub fn id_of(&self, topic: &str) -> Option<TopicId> {
        let topic = self.topics.get(topic)?;
        (topic.error != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION).then_some(topic.topic_id)
    }

    /// The partition, if the response lists it.
    pub fn partition(&self, tp: &TopicPartition) -> Option<&PartitionMetadata> {
        self.topics.get(&tp.topic)?.partitions.get(&tp.partition)
    }
}

fn topic_id_or_zero(topics: &BTreeMap<Arc<str>, TopicMetadata>, topic: &str) -> TopicId {
    topics
        .get(topic)
        .map(|topic| topic.topic_id)
        .unwrap_or_default()
}

impl TopicMetadata {
    fn from_response(topic: MetadataResponseTopic) -> Self {
        let partitions = topic.partitions.into_iter().map(|partition| {
            let ids = |brokers: Vec<Id>| brokers.iter().map(|id| BrokerId(id.0)).collect();
            let metadata = PartitionMetadata {
                leader: broker_if_any(partition.leader_id.0),
                leader_epoch: LeaderEpoch(partition.leader_epoch),
                replicas: ids(partition.replica_nodes),
                isr: ids(partition.isr_nodes),
                error: ErrorCode(partition.error_code),
            };
            (partition.partition_index, metadata)
        });
        Self {
            topic_id: TopicId(topic.topic_id.into_bytes()),
            is_internal: topic.is_internal,
            error: ErrorCode(topic.error_code),
            partitions: partitions.collect(),
        }
    }

    /// Returns this response, but keeps the partitions of `known` that have a newer leader epoch.
    /// Responses come from different brokers, and a stale one must not bring back an old leader. If
    /// the topic ID has changed, the topic was recreated, and nothing of `known` is kept.
    fn newer_of(mut self, known: &Self) -> Self {
        if self.topic_id != known.topic_id && !self.has_only_error() {
            return self;
        }

        // A response with only an error says nothing about the topic id, so the known id is kept.
        // The known leaders are kept too, unless the topic is gone.
        if self.has_only_error() {
            self.topic_id = known.topic_id;
            self.is_internal |= known.is_internal;
            if self.error != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
                self.partitions = known.partitions.clone();
            }
            return self;
        }

        for (index, partition) in &mut self.partitions {
            if let Some(known) = known.partitions.get(index)
                && known.leader_epoch > partition.leader_epoch
            {
                *partition = known.clone();
            }
        }
        self
    }

    fn has_only_error(&self) -> bool {
        !self.error.is_none() && self.partitions.is_empty()
    }
}

/// The newest metadata of all topics of interest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leaders {
    /// The brokers in the latest response.
    pub brokers: BTreeMap<BrokerId, Node>,
    /// Topics by name.
    pub topics: BTreeMap<Arc<str>, TopicMetadata>,
}

impl Leaders {
    /// The metadata of a partition, if it is known.
    pub fn partition(&self, tp: &TopicPartition) -> Option<&PartitionMetadata> {
        self.topics.get(&tp.topic)?.partitions.get(&tp.partition)
    }

    /// The id of a topic; zero if the topic is not known, or if the brokers do not support ids.
    pub fn topic_id(&self, topic: &str) -> TopicId {
        topic_id_or_zero(&self.topics, topic)
    }

    /// The partition's leader and its epoch, if there is one.
    pub fn leader(&self, tp: &TopicPartition) -> Option<(BrokerId, LeaderEpoch)> {
        let partition = self.partition(tp)?;
        Some((partition.leader?, partition.leader_epoch))
    }

    /// True if `absorb` would change anything.
    pub fn lacks(&self, metadata: &Metadata, is_for_all_topics: bool) -> bool {
        let is_known = |(name, response): (&Arc<str>, &TopicMetadata)| {
            self.topics
                .get(name)
                .is_some_and(|known| response.clone().newer_of(known) == *known)
        };
        self.brokers != metadata.brokers
            || (is_for_all_topics && self.topics.len() != metadata.topics.len())
            || !metadata.topics.iter().all(is_known)
    }

    /// Adds a response. If the request was for all topics, removes the topics that the response
    /// does not contain.
    pub fn absorb(&mut self, metadata: &Metadata, is_for_all_topics: bool) {
        self.brokers = metadata.brokers.clone();
        if is_for_all_topics {
            self.topics
                .retain(|name, _| metadata.topics.contains_key(name));
        }

        for (name, response) in &metadata.topics {
            let newest = match self.topics.get(name) {
                Some(known) => response.clone().newer_of(known),
                None => response.clone(),
            };
            self.topics.insert(Arc::clone(name), newest);
        }
    }
}

/// A broker with outdated metadata catches up within this time, or the controller fences it.
const OUTDATED_FOR: Duration = Duration::from_secs(15);

/// For each topic, the time since which all responses have had a lower leader epoch than the cached
/// one. If that persists, the epochs have really decreased, as after restoring the brokers' disks.
#[derive(Debug, Default)]
pub(crate) struct LowerEpochs(BTreeMap<Arc<str>, Instant>);

impl LowerEpochs {
    /// Processes a response. Returns the topics whose cached epochs must be discarded.
    pub(crate) fn expired(
        &mut self,
        known: &Leaders,
        response: &Metadata,
        now: Instant,
    ) -> Vec<Arc<str>> {
        self.0.retain(|name, _| known.topics.contains_key(name));

        let mut expired = Vec::new();
        for (name, topic) in &response.topics {
            let known = known
                .topics
                .get(name)
                .filter(|known| known.topic_id == topic.topic_id);
            let is_lower = |(index, partition): (&i32, &PartitionMetadata)| {
                known
                    .and_then(|known| known.partitions.get(index))
                    .is_some_and(|known| known.leader_epoch > partition.leader_epoch)
            };

            if !topic.partitions.iter().any(is_lower) {
                self.0.remove(name);
                continue;
            }

            let lower_since = *self.0.entry(Arc::clone(name)).or_insert(now);
            if lower_since + OUTDATED_FOR <= now {
                self.0.remove(name);
                expired.push(Arc::clone(name));
            }
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(topic_id: u8, error: ErrorCode, leaders: &[(i32, i32)]) -> Metadata {
        let partitions = leaders.iter().enumerate().map(|(index, (leader, epoch))| {
            let metadata = PartitionMetadata {
                leader: broker_if_any(*leader),
                leader_epoch: LeaderEpoch(*epoch),
                replicas: Vec::new(),
                isr: Vec::new(),
                error: ErrorCode::NONE,
            };
            (i32::try_from(index).unwrap(), metadata)
        });
        let topic = TopicMetadata {
            topic_id: TopicId([topic_id; 16]),
            is_internal: false,
            error,
            partitions: partitions.collect(),
        };
        Metadata {
            topics: BTreeMap::from([("t".into(), topic)]),
            ..Metadata::default()
        }
    }

    #[test]
    fn an_older_leader_epoch_never_replaces_a_newer_one_unless_the_topic_was_recreated() {
        let none = ErrorCode::NONE;
        let gone = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        let tp = TopicPartition::new("t", 0);
        let cases = [
            (response(1, none, &[(2, 6)]), Some((2, 6)), "newer"),
            (response(1, none, &[(3, 5)]), Some((3, 5)), "the same epoch"),
            (response(1, none, &[(2, 4)]), Some((1, 5)), "older"),
            (
                response(1, none, &[(-1, 6)]),
                None,
                "newer, without a leader",
            ),
            (response(2, none, &[(9, 0)]), Some((9, 0)), "recreated"),
            (response(0, gone, &[]), None, "deleted"),
            (
                response(0, ErrorCode::TOPIC_AUTHORIZATION_FAILED, &[]),
                Some((1, 5)),
                "not allowed",
            ),
        ];
        for (next, leader, why) in cases {
            let mut leaders = Leaders::default();
            leaders.absorb(&response(1, none, &[(1, 5)]), true);
            leaders.absorb(&next, false);
            let leader = leader.map(|(id, epoch)| (BrokerId(id), LeaderEpoch(epoch)));
            assert_eq!(leaders.leader(&tp), leader, "{why}");
        }
    }

    #[test]
    fn a_response_for_all_topics_removes_deleted_topics() {
        let mut leaders = Leaders::default();
        leaders.absorb(&response(1, ErrorCode::NONE, &[(1, 5)]), true);
        leaders.absorb(&Metadata::default(), false);
        assert_eq!(leaders.topics.len(), 1);
        leaders.absorb(&Metadata::default(), true);
        assert!(leaders.topics.is_empty());
    }
}
