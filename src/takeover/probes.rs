//! Probes the brokers and controllers while a configuration is being written, before
//! `[destination.takeover]` exists: could truemirror join this cluster as a broker, and with which
//! security settings? The probes must work without permissions, because operators grant those only
//! after writing the configuration.

use std::time::Duration;

use kafka_protocol::messages::BrokerHeartbeatRequest;
use kafka_protocol::messages::DescribeClusterRequest;
use tokio_util::task::TaskTracker;
use truemirror_config::Security;
use truemirror_domain::address::Address;
use truemirror_domain::side::Side;
use truemirror_kafka::cluster::{Cluster, ClusterError, Lane};
use truemirror_kafka::network::connection::ConnectionOptions;
use truemirror_kafka::network::dial::Secured;

use super::admission::supported_mechanism;
use super::cluster_info::describe;

/// The version of DescribeCluster that lists fenced brokers. It came with Kafka 4.0.
const WITH_FENCED_BROKERS: i16 = 2;

/// `EndpointType` of DescribeCluster.
const CONTROLLER_ENDPOINTS: i8 = 2;

/// The security of the listener that brokers use among themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerSecurity {
    pub has_tls: bool,
    pub has_login: bool,
}

/// Whether truemirror could join the brokers of a cluster.
#[derive(Clone, Debug)]
pub enum Support {
    Possible(BrokerSecurity),
    /// The brokers' settings could not be read.
    Unknown,
    Impossible {
        cause: String,
    },
}

#[truemirror_host::boxed]
pub async fn probe_brokers(cluster: &Cluster, timeout: Duration) -> Support {
    if let Ok(connection) = cluster.any(Lane::Control).await
        && !connection.offers::<DescribeClusterRequest>(WITH_FENCED_BROKERS)
    {
        let cause = "the brokers are older than Kafka 4.0".to_owned();
        return Support::Impossible { cause };
    }

    let Ok(cluster_info) = describe(cluster, timeout).await else {
        return Support::Unknown;
    };
    if let Err(error) = cluster_info
        .check_version()
        .and_then(|()| cluster_info.check_placement())
    {
        let cause = error.to_string();
        return Support::Impossible { cause };
    }

    let listener = cluster_info.listener;
    match listener.mechanism {
        Some(mechanism) if supported_mechanism(&mechanism).is_none() => Support::Impossible {
            cause: format!(
                "the brokers authenticate to each other with {mechanism}, not PLAIN or SCRAM"
            ),
        },
        mechanism => Support::Possible(BrokerSecurity {
            has_tls: listener.has_tls,
            has_login: mechanism.is_some(),
        }),
    }
}

/// The server at an address that was given for a controller.
#[derive(Debug)]
pub enum Node {
    Broker,
    /// `cluster_id` may be `None`, because a controller reveals it only to a user with `Alter` on
    /// the cluster.
    Controller {
        cluster_id: Option<String>,
    },
}

/// Connects to `address`, authenticates, and finds out whether it is a controller or a broker. The
/// errors are the same as for a first connection to a broker.
#[truemirror_host::boxed]
pub async fn probe_controller(
    address: &Address,
    security: &Security,
    timeout: Duration,
) -> Result<Node, ClusterError> {
    let side = Side::Destination;
    let secured = Secured::for_command(security, "controllers", timeout);
    let tasks = TaskTracker::new();
    let dialed = secured
        .dial(address, ConnectionOptions::default(), &tasks, timeout)
        .await;
    let connection = dialed.map_err(|source| ClusterError::Connect { side, source })?;
    if !connection.offers::<BrokerHeartbeatRequest>(0) {
        return Ok(Node::Broker);
    }

    let request = DescribeClusterRequest::default().with_endpoint_type(CONTROLLER_ENDPOINTS);
    match connection.call(&request, timeout).await {
        Ok(response) => Ok(Node::Controller {
            cluster_id: (response.error_code == 0).then(|| response.cluster_id.to_string()),
        }),
        Err(source) if source.connection_lost() && security.sasl.is_none() => {
            Err(ClusterError::ClosedAtOnce { side, source })
        }
        Err(source) => Err(ClusterError::Request { side, source }),
    }
}
