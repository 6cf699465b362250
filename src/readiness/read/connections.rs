//! The cluster clients from which a readiness check reads its facts, and the live views of the
//! state topic on each cluster. The rules have no access to them, which keeps the rules pure.

use std::sync::Arc;
use std::time::Duration;

use truemirror_coordinator::{Handle, Pairing, ReadModel, Upstream};
use truemirror_domain::side::{BySide, Side};
use truemirror_inventory::ClusterReader;
use truemirror_inventory::recreation::KnownLogs;
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::cluster::contact::Contact;

pub(crate) type Readers<'c> = BySide<ClusterReader<'c>>;

/// "Source" and "destination" are those of the mirror that runs at this site.
pub(crate) struct Connections {
    pub(crate) names: BySide<String>,
    pub(crate) clusters: BySide<Cluster>,
    /// The state topic of the destination.
    pub(crate) states: ReadModel,
    /// The handle with which a running process consumes that same topic; `None` for a standalone
    /// command.
    pub(crate) process_states: Option<Handle>,
    /// How that process decides whether a cluster is down.
    pub(crate) contacts: Option<BySide<Arc<Contact>>>,
    /// The state topic of the source.
    pub(crate) upstream: Upstream,
    pub(crate) known_logs: KnownLogs,
    pub(crate) pairing: Option<Arc<Pairing>>,
}

impl Connections {
    pub(crate) fn readers(&self, time_limit: Duration) -> Readers<'_> {
        self.clusters.as_ref().map(|cluster| ClusterReader {
            cluster,
            time_limit,
        })
    }

    /// Returns the live views of both state topics. That of the source is empty unless it has the
    /// state of the mirror in the opposite direction.
    pub(crate) fn state_topics(&self) -> BySide<ReadModel> {
        let of_pair = self
            .pairing
            .as_ref()
            .and_then(|pairing| pairing.records().there);
        BySide {
            source: of_pair.cloned().unwrap_or_default(),
            destination: self.states.clone(),
        }
    }
}

/// Reads from both clusters concurrently.
pub(crate) async fn read_both<F: Future>(mut read: impl FnMut(Side) -> F) -> BySide<F::Output> {
    let (source, destination) = tokio::join!(read(Side::Source), read(Side::Destination));
    BySide {
        source,
        destination,
    }
}
