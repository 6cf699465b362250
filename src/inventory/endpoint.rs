//! Collects the connection settings for the source or the destination from the configuration, and
//! turns them into options for the Kafka client. Commands use this to connect to a cluster.

use truemirror_config::{Config, Connection, Mirror, Security};
use truemirror_domain::address::Address;
use truemirror_domain::side::Side;
use truemirror_domain::topics::prefix::TopicPrefix;
use truemirror_kafka::cluster::ClusterOptions;
use truemirror_kafka::network::dial::Secured;

/// The settings with which a command connects to one cluster.
#[derive(Clone, Copy)]
pub struct Endpoint<'c> {
    pub side: Side,
    pub name: Option<&'c str>,
    pub servers: &'c [Address],
    pub security: &'c Security,
    pub connection: &'c Connection,
    pub prefix: Option<&'c TopicPrefix>,
}

impl<'c> Endpoint<'c> {
    pub fn destination(config: &'c Config) -> Self {
        Self {
            side: Side::Destination,
            name: config.destination.name.as_deref(),
            prefix: None,
            servers: &config.destination.bootstrap_servers,
            security: &config.destination.security,
            connection: &config.destination.connection,
        }
    }

    pub fn source(config: &'c Config, mirror: &'c Mirror) -> Self {
        Self {
            side: Side::Source,
            name: mirror.source.name.as_deref(),
            prefix: Some(&mirror.topics.filter.prefix),
            servers: &mirror.source.bootstrap_servers,
            security: &mirror.source.security,
            connection: &config.destination.connection,
        }
    }

    /// True if both reach the same servers as the same principal.
    pub fn has_same_login(self, other: Endpoint<'_>) -> bool {
        self.servers == other.servers && self.security == other.security
    }

    pub fn secured(self) -> Secured {
        let timeout = self.connection.connect_timeout;
        Secured::for_command(self.security, &self.side.to_string(), timeout)
            .with_label(self.name, self.security)
            .with_prefix(&self.prefix.cloned().unwrap_or_default())
    }

    pub fn options(self) -> ClusterOptions {
        ClusterOptions::configured(self.side, self.servers, &self.secured(), self.connection)
    }
}
