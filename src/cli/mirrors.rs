//! The mirrors and clusters that a command works with. Must not send requests.

use crate::config::{Config, Connection, Mirror, Security};
use crate::domain::address::Address;
use crate::kafka::cluster::{Cluster, ClusterOptions, Side};
use crate::kafka::connect::BadAddress;
use crate::kafka::dial::Secured;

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
pub(super) fn selected<'c>(
    config: &'c Config,
    name: Option<&str>,
) -> Result<Vec<&'c Mirror>, UnknownMirror> {
    let all = config.mirrors.iter();
    let mirrors: Vec<&Mirror> = all
        .filter(|mirror| name.is_none_or(|name| name == mirror.name))
        .collect();
    match name {
        Some(name) if mirrors.is_empty() => Err(UnknownMirror {
            name: name.to_owned(),
            known: config.mirrors.iter().map(|m| m.name.clone()).collect(),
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
    #[error("the configuration has several mirrors; add --mirror with one of these names: {}", .0.join(", "))]
    Several(Vec<String>),
}

/// The mirror of this name, or the only one.
pub(super) fn only<'c>(config: &'c Config, name: Option<&str>) -> Result<&'c Mirror, NotOneMirror> {
    match selected(config, name)?.as_slice() {
        [mirror] => Ok(mirror),
        mirrors => {
            let names = mirrors.iter().map(|mirror| mirror.name.clone());
            Err(NotOneMirror::Several(names.collect()))
        }
    }
}

/// A cluster for a command.
pub(super) fn cluster(
    side: Side,
    servers: &[Address],
    security: &Security,
    connection: &Connection,
) -> Result<Cluster, BadAddress> {
    let secured = Secured::for_command(security, &side.to_string(), connection.connect_timeout);
    Cluster::new(ClusterOptions::configured(
        side, servers, &secured, connection,
    ))
}
