//! Read-only access to both clusters of a mirror, shared by `check`, `plan` and `init`. The
//! submodules work out what `run` would find and do. They neither change a cluster nor print
//! anything, so each command presents the results in its own way.

pub(crate) mod acls;
pub mod cost;
mod defaults;
pub mod distance;
mod empty_ranges;
pub(crate) mod read_only;
mod restoration;
pub(crate) mod samples;
pub(crate) mod searches;
pub mod state;
pub(crate) mod topics;
pub mod verdicts;

use std::collections::BTreeSet;
use std::error::Error;
use std::ops::Deref;
use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use truemirror_config::{Config, Mirror, Scope};
use truemirror_coordinator::{ReadModel, TopicSelector, Upstream};
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::access::authorizer::Decision;
use truemirror_domain::access::quotas::Quotas;
use truemirror_domain::error_chain::chain;
use truemirror_domain::reasons::Code;
use truemirror_domain::seen::Unread;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::topics::desired::another_source;
use truemirror_domain::types::BrokerId;
use truemirror_inventory::{ClusterReader, Endpoint, Listed, OwnPermissions};
use truemirror_kafka::admin::AdminError;
use truemirror_kafka::admin::acls::describe_acls;
use truemirror_kafka::admin::negotiation::{KnownBatchLimit, Negotiator};
use truemirror_kafka::admin::permissions::{Operation, operation_names};
use truemirror_kafka::admin::quotas::describe_quotas;
use truemirror_kafka::cluster::grants::{AclResource, Grant, Guarded, Kind};
use truemirror_kafka::cluster::tools::Tools;
use truemirror_kafka::cluster::{Cluster, ClusterOptions, Lane, TopicMetadata, Topics};
use truemirror_kafka::network::connect::ConnectError;
use truemirror_kafka::network::connection::{Connection, RequestError};
use truemirror_readiness::{Finding, Severity};
use truemirror_wire::error_code::ErrorCode;

/// A finding with which `run` would not work.
pub(crate) fn blocker(code: Code, text: impl Into<String>, remedy: impl Into<String>) -> Finding {
    Finding::new(Severity::Blocker, code, text, remedy)
}

/// The finding for a fact that could not be read.
pub(crate) fn unread(cause: &(dyn Error + 'static)) -> Finding {
    let remedy = "check again; if the error persists, see the broker's log";
    blocker(Code::NotChecked, chain(cause).to_string(), remedy)
}

/// A cluster's metadata and a connection to each of its brokers, for checks that query all of them.
pub struct Connected {
    inventory: Listed,
    /// The reachable brokers, the controller first: only the controller handles some calls.
    pub(crate) brokers: Vec<(BrokerId, Connection)>,
    /// The unreachable brokers.
    pub(crate) silent: Vec<(BrokerId, ConnectError)>,
    /// Builds the command lines of Kafka's tools that remedies suggest for this cluster.
    pub(crate) tools: Tools,
    pub(crate) permissions: OwnPermissions,
    known_batch_limit: KnownBatchLimit,
}

impl Deref for Connected {
    type Target = Listed;

    fn deref(&self) -> &Listed {
        &self.inventory
    }
}

/// Reads the metadata of all topics and connects to every broker.
// The future is boxed manually, because the `boxed` attribute handles only the lifetimes of
// references, not that of `Endpoint`.
pub fn connect(endpoint: Endpoint<'_>) -> BoxFuture<'_, Result<Connected, Finding>> {
    Box::pin(async move {
        let cluster = Cluster::new(ClusterOptions {
            request_timeout: endpoint.connection.connect_timeout,
            ..endpoint.options()
        });
        let cluster = cluster.map_err(|error| {
            let remedy = "correct bootstrap_servers: each entry is host:port";
            blocker(Code::ClusterSilent, error.to_string(), remedy)
        })?;

        let time_limit = endpoint.connection.request_timeout;
        let inventory = match Listed::list(&cluster, Topics::All, time_limit).await {
            Ok(inventory) => inventory,
            Err(error) => {
                cluster.close().await;
                return Err(unread(&error));
            }
        };

        let ids = inventory.listing.brokers.keys();
        let responses = join_all(ids.clone().map(|id| cluster.broker(*id, Lane::Control))).await;
        let mut brokers = Vec::new();
        let mut silent = Vec::new();
        for (id, response) in ids.zip(responses) {
            match response {
                Ok(connection) => brokers.push((*id, connection)),
                Err(error) => silent.push((*id, error)),
            }
        }
        brokers.sort_by_key(|(id, _)| inventory.listing.controller != Some(*id));

        let connections = brokers.iter().map(|(_, connection)| connection.clone());
        Ok(Connected {
            permissions: OwnPermissions::new(&cluster, connections.collect(), time_limit),
            tools: cluster.tools(),
            known_batch_limit: KnownBatchLimit::default(),
            inventory,
            brokers,
            silent,
        })
    })
}

impl Connected {
    /// The remedy for an error that only a broker can explain.
    pub(crate) fn see_log(&self) -> String {
        format!("check the broker's log on {}", self.name())
    }

    pub(crate) fn reader(&self) -> ClusterReader<'_> {
        ClusterReader {
            cluster: &self.cluster,
            time_limit: self.time_limit,
        }
    }

    pub(crate) fn negotiator<'c>(&'c self, connection: &'c Connection) -> Negotiator<'c> {
        Negotiator {
            connection,
            timeout: self.time_limit,
            known_limit: &self.known_batch_limit,
        }
    }

    /// Sends a request to all reachable brokers at once.
    pub(crate) async fn on_each_broker<'r, T: Send, F: Future<Output = T> + Send>(
        &'r self,
        request: impl Fn(&'r Connection) -> F + Send,
    ) -> Vec<(BrokerId, T)> {
        let requests = join_all(self.brokers.iter().map(|(_, broker)| request(broker)));
        let responses = requests.await;
        self.brokers
            .iter()
            .map(|(id, _)| *id)
            .zip(responses)
            .collect()
    }

    pub async fn any(&self) -> Result<Connection, Finding> {
        let connection = self.cluster.any(Lane::Control).await;
        connection.map_err(|error| unread(&error))
    }

    pub(crate) async fn controller(&self) -> Result<Connection, Finding> {
        let connection = self.cluster.controller().await;
        connection.map_err(|error| unread(&error))
    }

    /// The finding for denied `operations`, with the command that grants them on `resources`.
    pub(crate) fn denied(&self, text: String, operations: &[&str], resources: &[&str]) -> Finding {
        let grant = self.tools.grant_denied(operations, resources);
        blocker(Code::RightsMissing, text, grant).granted_by(&self.tools)
    }

    /// The finding for a failed request that needs `operation` on the cluster.
    pub(crate) fn refused(&self, error: &AdminError, operation: &str) -> Finding {
        let text = format!("{}: {}", self.name(), chain(error));
        match error.code() {
            Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                self.denied(text, &[operation], &["--cluster"])
            }
            _ => blocker(Code::NotChecked, text, self.see_log()),
        }
    }

    /// True if a creation failed only because a running truemirror process has created the topic
    /// since the metadata was read. False if truemirror may not describe the topic, or the cluster
    /// does not respond.
    async fn has_just_created(&self, topic: &str, error: &AdminError) -> bool {
        if error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS) {
            return false;
        }

        let names = Topics::Named(vec![topic.into()]);
        let Ok(metadata) = self.cluster.refresh(names).await else {
            return false;
        };
        let topic = metadata.topics.get(topic);
        topic.is_none_or(|topic| topic.error != ErrorCode::TOPIC_AUTHORIZATION_FAILED)
    }

    /// The finding `text`, if the cluster denies one of `operations` on one of these scopes.
    pub(crate) async fn missing_grant(
        &self,
        text: &str,
        operations: &[Operation],
        kind: Kind,
        scopes: &[Scope],
    ) -> Result<Option<Finding>, Unread> {
        let answers = self.permissions.on_scopes(kind, scopes).await?;
        let mut grant = Grant::new(&operation_names(operations), []);
        for (scope, authorized) in scopes.iter().cloned().zip(answers) {
            if !authorized.with(Decision::Denied, operations).is_empty() {
                grant.resources.push(AclResource { kind, scope });
            }
        }

        Ok((!grant.resources.is_empty()).then(|| {
            let remedy = self.tools.grant_text(grant, &Guarded::everything());
            blocker(Code::RightsMissing, text, remedy).granted_by(&self.tools)
        }))
    }

    /// The ACLs; `None` if the cluster has no authorizer.
    pub(crate) async fn acls(&self) -> Result<Option<BTreeSet<AclRule>>, Finding> {
        match describe_acls(&self.any().await?, self.time_limit).await {
            Ok(rules) => Ok(Some(rules)),
            Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => Ok(None),
            // On the destination truemirror also changes ACLs, so suggest Alter.
            Err(error) => Err(match self.cluster.side() {
                Side::Source => self.refused(&error, "Describe"),
                Side::Destination => self.refused(&error, "Alter"),
            }),
        }
    }

    /// The client quotas; `None` if the cluster is older than Kafka 2.6 and does not show them.
    pub(crate) async fn quotas(&self) -> Result<Option<Quotas>, Finding> {
        match describe_quotas(&self.any().await?, self.time_limit).await {
            Ok(quotas) => Ok(Some(quotas)),
            Err(AdminError::Request(RequestError::UnsupportedVersion(_))) => Ok(None),
            Err(error) => Err(self.refused(&error, "DescribeConfigs")),
        }
    }
}

/// Both clusters of a mirror.
pub struct MirrorClusters<'p> {
    pub config: &'p Config,
    pub mirror: &'p Mirror,
    pub source: &'p Connected,
    pub destination: &'p Connected,
    /// The content of the state topic on the destination; empty if that topic does not exist.
    pub states: &'p ReadModel,
    /// The state topic of the source. See [`state::of_source`].
    pub upstream: &'p Upstream,
}

impl<'p> MirrorClusters<'p> {
    pub(crate) const fn sides(&self) -> BySide<&'p Connected> {
        BySide {
            source: self.source,
            destination: self.destination,
        }
    }

    pub(crate) fn clients(&self) -> BySide<&'p Cluster> {
        self.sides().map(|side| &side.cluster)
    }

    pub(crate) fn selector(&self) -> TopicSelector {
        TopicSelector::new(&self.mirror.name, &self.mirror.topics.filter)
            .with_states(self.states)
            .with_origins(self.upstream, &self.destination.cluster)
    }

    /// The topics of the source that the mirror selects.
    pub fn selected(&self) -> Vec<(&Arc<str>, &TopicMetadata)> {
        self.selector().selected(&self.source.listing)
    }

    /// The blocker if the source is the destination itself, or not the cluster that is configured
    /// or that the mirror began with. The mirror does nothing then.
    pub(crate) fn wrong_source(&self) -> Option<Finding> {
        let id = self.source.listing.cluster_id.as_ref()?;
        if self.destination.listing.cluster_id.as_ref() == Some(id) {
            let (source, destination) = (self.source.name(), self.destination.name());
            let text = format!("{source} and {destination} are the same cluster, {id}");
            let remedy = "correct bootstrap_servers of one of them";
            return Some(blocker(Code::OtherSourceCluster, text, remedy));
        }

        let begun = self.states.mirror(&self.mirror.name.as_str().into());
        let begun_with = begun.map(|begun| begun.source_cluster_id);
        let begun_with = begun_with.as_deref().filter(|id| !id.is_empty());
        let text = another_source(id, self.mirror.source.cluster_id.as_deref(), begun_with)?;
        Some(blocker(Code::OtherSourceCluster, text, ""))
    }
}
