//! The settings for the connections to one Kafka cluster: bootstrap servers, security, timeouts and
//! limits.

use std::sync::Arc;
use std::time::Duration;

use truemirror_config as config;
use truemirror_domain::failover::loss::UNNAMED_CLUSTERS;
use truemirror_domain::side::Side;

use super::ClusterError;
use crate::network::connect::{Address, ConnectError};
use crate::network::connection::ConnectionOptions;
use crate::network::dial::Secured;
use truemirror_domain::backoff::Backoff;

/// How to reach a cluster.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// The role of the cluster.
    pub side: Side,
    /// The `host:port` addresses for the first contact, and for bootstrapping again when all known
    /// brokers are gone.
    pub bootstrap_servers: Vec<String>,
    /// TLS and authentication.
    pub secured: Secured,
    /// Our client ID, as it appears in broker logs and quotas.
    pub client_id: String,
    /// The time limit of a TCP connection to one address.
    pub connect_timeout: Duration,
    /// The time limit of the first request on a connection, and of Metadata.
    pub request_timeout: Duration,
    /// The size of the socket buffers in bytes; `None` leaves it to the system.
    pub socket_buffer_bytes: Option<u32>,
    /// The largest response frame that is accepted, in bytes.
    pub max_frame_bytes: usize,
    /// The pauses between connection attempts to one broker, and between failed refreshes.
    pub backoff: Backoff,
    /// Metadata is refreshed after this time, even if nothing is missing (`metadata.max.age.ms`).
    pub metadata_max_age: Duration,
}

impl ClusterOptions {
    /// The default options for these servers.
    pub fn new(side: Side, bootstrap_servers: Vec<String>) -> Self {
        Self {
            side,
            bootstrap_servers,
            secured: Secured::default(),
            client_id: "truemirror".to_owned(),
            connect_timeout: Duration::from_secs(5),
            request_timeout: Duration::from_secs(10),
            socket_buffer_bytes: None,
            max_frame_bytes: ConnectionOptions::default().max_frame_bytes,
            backoff: Backoff::default(),
            metadata_max_age: Duration::from_secs(300),
        }
    }

    /// Takes the settings that the configuration has for all connections.
    pub fn configured(
        side: Side,
        servers: &[Address],
        secured: &Secured,
        connection: &config::Connection,
    ) -> Self {
        Self {
            secured: secured.clone(),
            client_id: connection.client_id.clone(),
            connect_timeout: connection.connect_timeout,
            request_timeout: connection.request_timeout,
            socket_buffer_bytes: connection.socket_buffer_bytes,
            ..Self::new(side, servers.iter().map(Address::to_string).collect())
        }
    }

    /// The cluster's name for messages: the configured name, or else "the source" or "the
    /// destination".
    pub fn name(&self) -> &str {
        let label = self.secured.label.as_ref();
        let name = label.and_then(|label| label.name.as_deref());
        name.unwrap_or(UNNAMED_CLUSTERS[self.side])
    }

    /// Wraps a connection failure in an error that names this cluster.
    pub fn connect_error(&self, source: ConnectError) -> ClusterError {
        let side = self.side;
        self.labelled(ClusterError::Connect { side, source })
    }

    pub(super) fn labelled(&self, error: ClusterError) -> ClusterError {
        match &self.secured.label {
            Some(label) => ClusterError::Labelled {
                label: Arc::clone(label),
                error: Box::new(error),
            },
            None => error,
        }
    }
}
