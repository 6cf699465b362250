//! The mirrors and clusters that a command works with. Must not send requests.

use truemirror_config::{Config, Connection, Mirror, Security};
use truemirror_domain::address::Address;
use truemirror_domain::side::Side;
use truemirror_domain::topics::prefix::TopicPrefix;
use truemirror_kafka::cluster::ClusterOptions;
use truemirror_kafka::network::dial::Secured;

/// The configuration does not have the mirror.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the configuration has no mirror {name:?}, only {}", .known.join(", "))]
pub struct UnknownMirror {
    /// The name that was given.
    pub name: String,
    /// The names there are.
    pub known: Vec<String>,
}

/// The mirror of this name, or all mirrors.
pub fn selected<'c>(
    config: &'c Config,
    name: Option<&str>,
) -> Result<Vec<&'c Mirror>, UnknownMirror> {
    let mirrors: Vec<&Mirror> = config
        .mirrors
        .iter()
        .filter(|mirror| name.is_none_or(|name| name == mirror.name))
        .collect();
    match name {
        Some(name) if mirrors.is_empty() => Err(UnknownMirror {
            name: name.to_owned(),
            known: config
                .mirrors
                .iter()
                .map(|mirror| mirror.name.clone())
                .collect(),
        }),
        _ => Ok(mirrors),
    }
}

/// Why a command for one mirror does not know which.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotOneMirror {
    /// The configuration does not have the mirror.
    #[error(transparent)]
    Unknown(#[from] UnknownMirror),
    /// There are several mirrors.
    #[error(
        "the configuration has several mirrors; add --mirror with one of these names: {}",
        .0.join(", ")
    )]
    Several(Vec<String>),
}

/// The mirror of this name, or the only one.
pub fn only<'c>(config: &'c Config, name: Option<&str>) -> Result<&'c Mirror, NotOneMirror> {
    match selected(config, name)?.as_slice() {
        [mirror] => Ok(mirror),
        mirrors => {
            let names = mirrors.iter().map(|mirror| mirror.name.clone());
            Err(NotOneMirror::Several(names.collect()))
        }
    }
}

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
    pub(crate) fn has_same_login(self, other: Endpoint<'_>) -> bool {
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
