//! Checks, without writing, whether the state topic would accept writes. Mirroring can run for days
//! without writing any state, but a switch or failover must write immediately, so problems should
//! be found in advance.

use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::error_chain::chain;
use truemirror_domain::state_topic::name::{DEFAULT, SUCCESSOR};
use truemirror_domain::topics::desired::Values;
use truemirror_kafka::admin::permissions::{
    OWN_STATE_TOPIC, WRITE, allowed, lacks, operation_names,
};
use truemirror_kafka::admin::{describe_configs, effective};
use truemirror_kafka::cluster::{Cluster, ClusterError, Lane, TopicMetadata, Topics};
use truemirror_kafka::network::connect::ConnectError;
use truemirror_kafka::network::connection::RequestError;
use truemirror_wire::api::fetch::FetchRequest;
use truemirror_wire::error_code::ErrorCode;

/// A smaller `max.message.bytes` cannot hold the states of even a few topics.
const SMALLEST_BATCH_BYTES: usize = 16 * 1024;

/// Why the destination would reject writes to the state topic.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unwritable {
    #[error("the brokers reserve the name for an internal topic")]
    Internal,
    #[error("truemirror does not have the Write permission")]
    Denied,
    #[error("partition {0} has no leader")]
    NoLeader(i32),
    #[error("partition {0} has fewer in-sync replicas than min.insync.replicas")]
    FewReplicas(i32),
    #[error("max.message.bytes is too small for the states of a stop")]
    SmallBatches,
}

/// The destination has not responded, so it is unknown whether the state topic accepts writes.
#[derive(Debug, thiserror::Error)]
pub enum NoResponse {
    #[error("{}", chain(.0))]
    Metadata(ClusterError),
    #[error("{}", chain(.0))]
    Connect(ConnectError),
    #[error("{}", chain(.0))]
    Request(RequestError),
}

impl Unwritable {
    /// Returns why the topic would reject writes, if it would. `caps_minimum` is true if the
    /// brokers lower `min.insync.replicas` to the number of replicas of a partition.
    fn of(
        topic: &TopicMetadata,
        permissions: Option<i32>,
        configs: &Values,
        caps_minimum: bool,
    ) -> Option<Self> {
        let number = |key: &str| configs.get(key)?.parse::<usize>().ok();
        if topic.is_internal {
            return Some(Self::Internal);
        }
        if topic.error == ErrorCode::TOPIC_AUTHORIZATION_FAILED
            || permissions.is_some_and(|permissions| lacks(permissions, WRITE))
        {
            return Some(Self::Denied);
        }
        if number("max.message.bytes").is_some_and(|bytes| bytes < SMALLEST_BATCH_BYTES) {
            return Some(Self::SmallBatches);
        }

        let needed = number("min.insync.replicas").unwrap_or(1);
        topic
            .partitions
            .iter()
            .find_map(|(index, partition)| match partition.leader {
                None => Some(Self::NoLeader(*index)),
                Some(_) if caps_minimum && partition.isr.len() >= partition.replicas.len() => None,
                Some(_) => (partition.isr.len() < needed).then_some(Self::FewReplicas(*index)),
            })
    }

    /// Returns why the topic `name` would reject writes, if it would. Reads its metadata,
    /// authorized operations and configs.
    pub async fn find(
        cluster: &Cluster,
        name: &Arc<str>,
        timeout: Duration,
    ) -> Result<Option<Self>, NoResponse> {
        let metadata = cluster
            .refresh(Topics::Named(vec![Arc::clone(name)]))
            .await
            .map_err(NoResponse::Metadata)?;
        let connection = cluster
            .any(Lane::Control)
            .await
            .map_err(NoResponse::Connect)?;

        let names = from_ref(name);
        // Brokers do not report their version. Kafka 3.7 brought both the cap on
        // `min.insync.replicas` and version 16 of Fetch.
        let caps_minimum = connection.offers::<FetchRequest>(16);
        let read = tokio::try_join!(
            allowed(&connection, names, timeout),
            describe_configs(&connection, names, timeout)
        );
        let (permissions, described) = read.map_err(NoResponse::Request)?;

        let configs = described
            .into_iter()
            .find_map(|(_, configs)| configs.ok())
            .unwrap_or_default();
        Ok(metadata.topics.get(name).and_then(|topic| {
            Self::of(
                topic,
                permissions.get(name).copied(),
                &effective(&configs),
                caps_minimum,
            )
        }))
    }

    /// The message for the operator. `name` is the name of the state topic.
    pub fn words(&self, name: &str) -> String {
        format!(
            "truemirror cannot write to the state topic {name}, so a stop or a switch would fail: \
             {self}"
        )
    }

    pub fn remedy(&self, cluster: &Cluster, name: &str) -> String {
        let tools = cluster.tools();
        match self {
            Self::Internal if name == DEFAULT => format!(
                "truemirror moves its states to {SUCCESSOR} once all brokers are upgraded, and \
                 all its processes, at both sites of a pair, run 0.8.0 or later. Its log says \
                 what it waits for. With ACLs, run: {}",
                tools.grant(&operation_names(OWN_STATE_TOPIC), &["--topic", SUCCESSOR])
            ),
            Self::Internal => {
                "choose a different state.topic, and migrate the states with truemirror \
                 move-states: docs/runbook/state-topic.md#move-the-state-to-another-topic"
                    .to_owned()
            }
            Self::Denied => tools.remedy(&["Write"], &["--topic", name]),
            Self::NoLeader(_) | Self::FewReplicas(_) => format!(
                "restart the brokers that host this partition, or lower min.insync.replicas: {}",
                tools.describe_topic(name)
            ),
            Self::SmallBatches => format!(
                "{} --alter --entity-type topics --entity-name {name} --add-config \
                 max.message.bytes=1048588",
                tools.command("kafka-configs.sh")
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicId};
    use truemirror_kafka::cluster::PartitionMetadata;

    use super::*;

    #[test]
    fn detects_each_reason_why_the_state_topic_rejects_writes() {
        use Unwritable::{Denied, FewReplicas, Internal, NoLeader, SmallBatches};
        for (is_internal, permissions, in_sync, bytes, wanted) in [
            (false, -1, 2, "1048588", None),
            (true, -1, 2, "1048588", Some(Internal)),
            (false, 0, 2, "1048588", Some(Denied)),
            (false, -1, 0, "1048588", Some(NoLeader(4))),
            (false, -1, 1, "1048588", Some(FewReplicas(4))),
            (false, -1, 2, "100", Some(SmallBatches)),
        ] {
            let isr: Vec<_> = (1..=in_sync).map(BrokerId).collect();
            let partition = PartitionMetadata {
                leader: isr.first().copied(),
                leader_epoch: LeaderEpoch(0),
                replicas: (1..=3).map(BrokerId).collect(),
                isr,
                error: ErrorCode::NONE,
            };
            let topic = TopicMetadata {
                topic_id: TopicId::default(),
                is_internal,
                error: ErrorCode::NONE,
                partitions: [(4, partition)].into(),
            };
            let configs = [("min.insync.replicas", "2"), ("max.message.bytes", bytes)]
                .map(|(key, value)| (key.into(), value.into()));
            assert_eq!(
                Unwritable::of(&topic, Some(permissions), &configs.into(), true),
                wanted
            );
        }
    }
}
