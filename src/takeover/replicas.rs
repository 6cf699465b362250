//! Thin wrappers for the admin requests that reassign partitions, elect leaders, and list or
//! unregister brokers. They are used for takeovers and for raising leader epochs. The caller
//! chooses the replicas.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use kafka_protocol::messages::{
    self, AlterPartitionReassignmentsRequest, DescribeClusterRequest,
    DescribeTopicPartitionsRequest, ElectLeadersRequest, ListPartitionReassignmentsRequest,
    UnregisterBrokerRequest,
};
use kafka_protocol::protocol::StrBytes;
use truemirror_domain::address::Address;
use truemirror_domain::takeover::{RealBroker, TakeoverStep, without_isr};
use truemirror_domain::types::{BrokerId, TopicPartition, by_topic};
use truemirror_kafka::admin::{Refusal, outcome};
use truemirror_kafka::cluster::{Cluster, Lane, Metadata, Topics};
use truemirror_kafka::network::connection::Connection;
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::schema::Request;

use super::error::TakeoverError;

/// Which replica may be elected (`ElectionType`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Election {
    /// The first replica, if it is in sync.
    Preferred,
    /// Any live replica, if none is in sync.
    Unclean,
}

/// Who has registered the broker id that truemirror uses for takeovers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Holder {
    /// DescribeCluster does not show the id. Either nobody has registered it, or a truemirror
    /// process has, but without the listener on which we asked.
    Unlisted,
    /// A process with the address of this one.
    OwnAddress,
    /// A real broker, or a truemirror process with another address.
    Other,
}

fn is_at(broker: &DescribeClusterBroker, address: &Address) -> bool {
    broker.host.as_str() == &*address.host && broker.port == i32::from(address.port)
}

/// The topics of `partitions`, sorted and each once.
pub(super) fn topics_of<'p>(
    partitions: impl IntoIterator<Item = &'p TopicPartition>,
) -> Vec<Arc<str>> {
    let topics: BTreeSet<_> = partitions.into_iter().map(|name| &name.topic).collect();
    topics.into_iter().cloned().collect()
}

/// The administrative calls of one cluster.
#[derive(Debug)]
pub struct Replicas<'a> {
    pub cluster: &'a Cluster,
    pub timeout: Duration,
    /// The connection for all requests. If `None`, they go to any broker, which must forward them
    /// to a KRaft controller.
    pub controller: Option<Connection>,
}

impl Replicas<'_> {
    /// Turns the error code of a whole response into an error.
    fn check_response<R: Request>(
        &self,
        code: i16,
        message: Option<StrBytes>,
    ) -> Result<(), TakeoverError> {
        let Err(refusal) = outcome(code, message.as_ref()) else {
            return Ok(());
        };
        let message = format!("the destination rejected {}: {refusal}", R::NAME);
        match refusal.code {
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
                let tools = self.cluster.tools();
                let remedy = tools.remedy(&["Alter", "Describe"], &["--cluster"]);
                Err(TakeoverError::Refused(format!("{message}; {remedy}")))
            }
            _ => Err(TakeoverError::Retriable(message)),
        }
    }

    fn timeout_ms(&self) -> i32 {
        i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX)
    }

    /// The present metadata of these topics.
    pub(super) async fn metadata(&self, topics: Topics) -> Result<Arc<Metadata>, TakeoverError> {
        let metadata = self.cluster.refresh(topics).await;
        metadata.map_err(|error| {
            TakeoverError::retriable("the destination does not list its topics", &error)
        })
    }

    async fn call<R: Request>(&self, request: &R) -> Result<R::Response, TakeoverError> {
        let connection = match &self.controller {
            Some(controller) => Ok(controller.clone()),
            None => self.cluster.any(Lane::Control).await,
        };
        let connection = connection
            .map_err(|error| TakeoverError::retriable("cannot reach the destination", &error))?;

        let response = connection.call(request, self.timeout).await;
        response
            .map_err(|error| TakeoverError::retriable("the destination did not respond", &error))
    }

    /// Assigns these replicas to each partition; `None` cancels a reassignment. Returns the
    /// partitions that the controller rejects.
    #[truemirror_host::boxed]
    pub async fn assign(
        &self,
        targets: Vec<(TopicPartition, Option<Vec<BrokerId>>)>,
    ) -> Result<Vec<(TopicPartition, Refusal)>, TakeoverError> {
        let partitions = targets.iter().map(|(name, replicas)| {
            let ids = |brokers: &Vec<BrokerId>| brokers.iter().map(|id| id.0.into()).collect();
            let partition = ReassignablePartition::default()
                .with_partition_index(name.partition)
                .with_replicas(replicas.as_ref().map(ids));
            (name, partition)
        });
        let topics = by_topic(partitions, |name, partitions| {
            ReassignableTopic::default()
                .with_name(text(&name))
                .with_partitions(partitions)
        });
        let request = AlterPartitionReassignmentsRequest::default()
            .with_timeout_ms(self.timeout_ms())
            .with_topics(topics);

        let response = self.call(&request).await?;
        self.check_response::<AlterPartitionReassignmentsRequest>(
            response.error_code,
            response.error_message,
        )?;

        let mut refusals = Vec::new();
        for topic in response.responses {
            for partition in topic.partitions {
                let message = partition.error_message.as_ref();
                if let Err(refusal) = outcome(partition.error_code, message) {
                    let name = TopicPartition::new(&topic.name, partition.partition_index);
                    refusals.push((name, refusal));
                }
            }
        }
        Ok(refusals)
    }

    /// Requests an election in each partition. The metadata shows the result.
    #[truemirror_host::boxed]
    pub async fn elect(
        &self,
        election: Election,
        targets: &[TopicPartition],
    ) -> Result<(), TakeoverError> {
        let partitions = targets.iter().map(|name| (name, name.partition));
        let topics = by_topic(partitions, |topic, partitions| {
            TopicPartitions::default()
                .with_topic(text(&topic))
                .with_partitions(partitions)
        });
        let election_type = match election {
            Election::Preferred => 0,
            Election::Unclean => 1,
        };
        let request = ElectLeadersRequest::default()
            .with_election_type(election_type)
            .with_topic_partitions(Some(topics))
            .with_timeout_ms(self.timeout_ms());

        let response = self.call(&request).await?;
        self.check_response::<ElectLeadersRequest>(response.error_code, None)
    }

    /// Returns the next takeover step for a partition with an empty ISR. It depends on the eligible
    /// leader replicas, which only DescribeTopicPartitions shows.
    pub(super) async fn step_without_isr(
        &self,
        us: BrokerId,
        partition: &TopicPartition,
    ) -> Result<Option<TakeoverStep>, TakeoverError> {
        let cursor = Cursor::default()
            .with_topic_name(text(&partition.topic))
            .with_partition_index(partition.partition);
        let request = DescribeTopicPartitionsRequest::default()
            .with_topics(vec![
                TopicRequest::default().with_name(text(&partition.topic)),
            ])
            .with_cursor(Some(cursor))
            .with_response_partition_limit(1);

        let topics = self.call(&request).await?.topics;
        let mut partitions = topics.into_iter().flat_map(|topic| topic.partitions);
        let described = partitions.find(|described| {
            described.partition_index == partition.partition && described.isr_nodes.is_empty()
        });
        let Some(described) = described else {
            return Ok(None);
        };

        let ids = |brokers: Option<Vec<messages::BrokerId>>| -> Vec<BrokerId> {
            brokers.iter().flatten().map(|id| BrokerId(id.0)).collect()
        };
        let eligible = ids(described.eligible_leader_replicas);
        let last_known = ids(described.last_known_elr);
        Ok(without_isr(us, &eligible, &last_known))
    }

    /// A partition among these whose replicas are being changed, if there is one.
    pub(super) async fn first_pending(
        &self,
        targets: &[TopicPartition],
    ) -> Result<Option<TopicPartition>, TakeoverError> {
        Ok(self.all_pending(targets).await?.into_iter().next())
    }

    /// The partitions among these whose replicas are being changed.
    #[truemirror_host::boxed]
    pub async fn all_pending(
        &self,
        targets: &[TopicPartition],
    ) -> Result<Vec<TopicPartition>, TakeoverError> {
        let partitions = targets.iter().map(|name| (name, name.partition));
        let topics = by_topic(partitions, |name, partition_indexes| {
            ListPartitionReassignmentsTopics::default()
                .with_name(text(&name))
                .with_partition_indexes(partition_indexes)
        });
        let request = ListPartitionReassignmentsRequest::default()
            .with_timeout_ms(self.timeout_ms())
            .with_topics(Some(topics));

        let response = self.call(&request).await?;
        self.check_response::<ListPartitionReassignmentsRequest>(
            response.error_code,
            response.error_message,
        )?;

        let mut reassigning = Vec::new();
        for topic in response.topics {
            for partition in topic.partitions {
                reassigning.push(TopicPartition::new(&topic.name, partition.partition_index));
            }
        }
        Ok(reassigning)
    }

    /// The registered brokers, also fenced brokers. The list has only brokers with the listener of
    /// our connection.
    async fn brokers(&self) -> Result<Vec<DescribeClusterBroker>, TakeoverError> {
        let request = DescribeClusterRequest::default().with_include_fenced_brokers(true);
        let response = self.call(&request).await?;
        self.check_response::<DescribeClusterRequest>(response.error_code, None)?;
        Ok(response.brokers)
    }

    /// Who has registered the id `us`. This process is at `own_address`.
    pub(super) async fn holder(
        &self,
        us: BrokerId,
        own_address: &Address,
    ) -> Result<Holder, TakeoverError> {
        let brokers = self.brokers().await?;
        let registered = brokers.iter().find(|broker| broker.broker_id.0 == us.0);
        Ok(match registered {
            None => Holder::Unlisted,
            Some(broker) if is_at(broker, own_address) => Holder::OwnAddress,
            Some(_) => Holder::Other,
        })
    }

    /// The registered brokers, also fenced brokers, without truemirror at `own_address`.
    pub(super) async fn real_brokers(
        &self,
        own_address: &Address,
    ) -> Result<Vec<RealBroker>, TakeoverError> {
        let brokers = self.brokers().await?;
        let real = brokers
            .into_iter()
            .filter(|broker| !is_at(broker, own_address));
        let real = real.map(|broker| RealBroker {
            id: BrokerId(broker.broker_id.0),
            rack: broker.rack.as_deref().map(Arc::from),
            is_fenced: broker.is_fenced,
        });
        Ok(real.collect())
    }

    /// Removes a broker from the cluster, if it is still there.
    pub(super) async fn unregister(&self, broker_id: BrokerId) -> Result<(), TakeoverError> {
        let request = UnregisterBrokerRequest::default().with_broker_id(broker_id.0.into());
        let response = self.call(&request).await?;
        match ErrorCode(response.error_code) {
            ErrorCode::BROKER_ID_NOT_REGISTERED => Ok(()),
            code => self.check_response::<UnregisterBrokerRequest>(code.0, response.error_message),
        }
    }
}
