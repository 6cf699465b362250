//! The basic facts about a cluster that every inspection starts with: its identity, topics, ACLs
//! and truemirror processes. They are plain values without a connection. A `Seen` value is known,
//! absent, or unknown with a cause.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::access::acls::AclRule;
use truemirror_domain::seen::Seen;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::cluster::state_topic::listed_name;
use truemirror_kafka::cluster::tools::Tools;
use truemirror_kafka::cluster::{Leaders, Metadata, TopicMetadata};
use truemirror_kafka::membership::described::DescribedMember;

use super::access::Access;

pub struct ClusterFacts {
    /// The cluster's name as it appears in messages.
    pub name: String,
    pub bootstrap_servers: Vec<String>,
    /// Builds the commands of Kafka's CLI tools that messages suggest for this cluster.
    pub tools: Tools,
    /// `None` until the cluster has responded for the first time.
    pub cluster_id: Option<Arc<str>>,
    /// True if the bootstrap servers now lead to a cluster with a different ID.
    pub is_replaced: bool,
    /// True if a running process does not count the cluster as down, whatever `contact` says.
    pub is_up: bool,
    /// The response to the first metadata request, which may have named only a few topics.
    pub contact: Seen<Arc<Metadata>>,
    /// The metadata of all topics. Not asked if the first request named only some.
    pub listing: Seen<Arc<Metadata>>,
    /// The topics that the cluster had when it last responded.
    pub last_listing: Arc<Leaders>,
    /// The truemirror processes that run alongside this cluster.
    pub members: Seen<Vec<DescribedMember>>,
    pub access: Seen<Access>,
}

impl ClusterFacts {
    pub fn name(&self) -> &str {
        &self.name
    }

    /// All topics; `None` if they are unknown.
    pub fn metadata(&self) -> Option<&Metadata> {
        self.listing.value().map(Arc::as_ref)
    }

    /// The cluster's ACLs; `None` if it has no authorizer, or if they have not been read.
    pub fn acls(&self) -> Option<&BTreeSet<AclRule>> {
        self.access.value()?.acls.as_ref()
    }

    /// Returns the id of a topic; `None` if the cluster lacks the topic, or its topics are unknown.
    pub fn topic_id(&self, topic: &str) -> Option<TopicId> {
        self.metadata()?.id_of(topic)
    }

    /// True if the cluster has listed its topics, and this one is not among them.
    pub fn lacks_topic(&self, topic: &str) -> bool {
        self.listing.is_known() && self.topic_id(topic).is_none()
    }

    /// The name under which the cluster lists the state topic, if it lists one.
    pub fn state_topic<'n>(&self, configured: &'n str) -> &'n str {
        self.metadata()
            .map_or(configured, |all| listed_name(&all.topics, configured))
    }

    pub fn listed_topic(&self, topic: &str) -> Option<&TopicMetadata> {
        let listed = self.metadata()?.topics.get(topic);
        listed.filter(|listed| !listed.partitions.is_empty())
    }

    pub fn listed_partitions(&self, topic: &Arc<str>) -> Vec<TopicPartition> {
        let listed = self.listed_topic(topic).into_iter();
        let indexes = listed.flat_map(|listed| listed.partitions.keys());
        indexes
            .map(|index| TopicPartition::of(topic, *index))
            .collect()
    }
}
