//! How `truemirror init` refers to a cluster, its controllers and its takeover port in prompts, in
//! the names of password files, and in command-line flags. The takeover port is the one to which
//! the other brokers connect.

use std::fmt;

use truemirror_domain::failover::loss::UNNAMED_CLUSTERS;
use truemirror_domain::side::{BySide, Side};

pub(super) const MIGRATION_NAMES: BySide<&str> = BySide {
    source: "old",
    destination: "new",
};
pub(super) const STANDBY_NAMES: BySide<&str> = BySide {
    source: "main",
    destination: "backup",
};

/// Displays as the chosen name, such as `east`, or else as `the source` or `the destination`.
#[derive(Clone, Debug)]
pub(super) struct ClusterName {
    pub(super) side: Side,
    pub(super) chosen: Option<String>,
}

impl ClusterName {
    /// For file names and for `--side`: `east`, or `source`.
    pub(super) fn word(&self) -> String {
        self.chosen.clone().unwrap_or_else(|| self.side.to_string())
    }

    pub(super) fn brokers(&self) -> Peer {
        Peer {
            name: self.to_string(),
            file_stem: self.word(),
            key_prefix: format!("{}-security ", flag(self.side)),
        }
    }

    pub(super) fn controllers(&self) -> Peer {
        Peer {
            name: format!("the controller of {self}"),
            file_stem: format!("{}-controller", self.word()),
            key_prefix: format!("{} security.", self.takeover_flag()),
        }
    }

    /// The port that truemirror opens while it is a broker of this cluster.
    pub(super) fn takeover_port(&self) -> Peer {
        Peer {
            name: format!("truemirror at {self}"),
            file_stem: format!("{}-broker", self.word()),
            key_prefix: format!("{} ", self.takeover_flag()),
        }
    }

    pub(super) fn takeover_flag(&self) -> String {
        format!("{}-takeover", flag(self.side))
    }
}

impl fmt::Display for ClusterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            self.chosen
                .as_deref()
                .unwrap_or(UNNAMED_CLUSTERS[self.side]),
        )
    }
}

/// A server that has security settings of its own.
pub(super) struct Peer {
    pub(super) name: String,
    /// Used in the names of its password files.
    pub(super) file_stem: String,
    /// What precedes one of its settings on the command line, such as `--source-security`.
    pub(super) key_prefix: String,
}

/// The argument with the addresses of a cluster.
pub(super) const fn flag(side: Side) -> &'static str {
    match side {
        Side::Source => "--source",
        Side::Destination => "--destination",
    }
}
