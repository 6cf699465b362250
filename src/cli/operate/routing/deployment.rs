//! Tells whether a process belongs to the deployment of a configuration file. Several deployments
//! can run on one host, with the same names for their mirrors and clusters.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use truemirror_config::Config;
use truemirror_domain::side::BySide;
use truemirror_inventory::Endpoint;
use truemirror_kafka::cluster::{Cluster, Topics};
use truemirror_readiness::{ClusterState, Verdict};

/// A cluster that does not tell its ID within this time proves nothing.
const ID_TIMEOUT: Duration = Duration::from_secs(3);

/// A cluster as the file describes it.
#[derive(Clone, Debug)]
struct ClusterOfFile {
    servers: Vec<String>,
    /// `None` if the cluster was not asked, or has not responded.
    id: Option<String>,
}

impl ClusterOfFile {
    fn unasked(endpoint: Endpoint<'_>) -> Self {
        Self {
            servers: endpoint.servers.iter().map(ToString::to_string).collect(),
            id: None,
        }
    }

    async fn asked(endpoint: Endpoint<'_>) -> Self {
        let asking = async {
            let cluster = Cluster::new(endpoint.options()).ok()?;
            let metadata = cluster.refresh(Topics::Named(Vec::new())).await.ok()?;
            metadata.cluster_id.as_deref().map(str::to_owned)
        };
        Self {
            id: timeout(ID_TIMEOUT, asking).await.ok().flatten(),
            ..Self::unasked(endpoint)
        }
    }

    fn has_address_of(&self, cluster: &ClusterState) -> bool {
        let mut servers = self.servers.iter();
        servers.any(|server| cluster.bootstrap_servers.contains(server))
    }

    /// Different addresses alone may be aliases, and a different ID alone may be that of a rebuilt
    /// cluster. So only both together prove that the clusters differ.
    fn differs_from(&self, cluster: &ClusterState) -> bool {
        let ids = self.id.as_ref().zip(cluster.cluster_id.as_ref());
        !self.has_address_of(cluster) && ids.is_some_and(|(ours, theirs)| ours != theirs)
    }
}

/// True if it is proved that the process with these `verdicts` runs none of the file's mirrors. The
/// clusters are asked for their IDs only if the addresses do not match.
pub(crate) async fn is_other_deployment(config: &Config, verdicts: &[Verdict]) -> bool {
    let endpoints = directions(config);
    let has_addresses = |direction: &BySide<Endpoint<'_>>| {
        let file = direction.map(ClusterOfFile::unasked);
        verdicts.iter().any(|verdict| {
            file.source.has_address_of(&verdict.source)
                && file.destination.has_address_of(&verdict.destination)
        })
    };
    if verdicts.is_empty() || endpoints.is_empty() || endpoints.iter().any(has_addresses) {
        return false;
    }

    let asking = endpoints.into_iter().map(async |direction| {
        let (source, destination) = tokio::join!(
            ClusterOfFile::asked(direction.source),
            ClusterOfFile::asked(direction.destination)
        );
        BySide {
            source,
            destination,
        }
    });
    let directions = join_all(asking).await;
    directions.iter().all(|file| {
        verdicts.iter().all(|verdict| {
            file.source.differs_from(&verdict.source)
                || file.destination.differs_from(&verdict.destination)
        })
    })
}

/// The clusters of each mirror of the file, and of the opposite mirror of each pair.
fn directions(config: &Config) -> Vec<BySide<Endpoint<'_>>> {
    let mut directions = Vec::new();
    for mirror in &config.mirrors {
        let direction = BySide {
            source: Endpoint::source(config, mirror),
            destination: Endpoint::destination(config),
        };
        directions.push(direction);
        if mirror.pair.is_some() {
            directions.push(direction.reversed());
        }
    }
    directions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_differ_only_if_both_their_addresses_and_their_ids_do() {
        let of_process = ClusterState {
            bootstrap_servers: vec!["a:9092".to_owned()],
            cluster_id: Some("A".to_owned()),
            ..ClusterState::default()
        };

        for (case, server, id, differs) in [
            ("another cluster", "b:9092", Some("B"), true),
            ("an alias", "b:9092", Some("A"), false),
            ("unreachable", "b:9092", None, false),
            ("rebuilt", "a:9092", Some("B"), false),
        ] {
            let of_file = ClusterOfFile {
                servers: vec![server.to_owned()],
                id: id.map(str::to_owned),
            };
            assert_eq!(of_file.differs_from(&of_process), differs, "{case}");
        }
    }
}
