//! The connectivity checks of `truemirror check` for one cluster: whether the bootstrap servers and
//! all brokers are reachable, belong to the same cluster, and support the API versions that
//! truemirror needs.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest, DescribeConfigsRequest,
    IncrementalAlterConfigsRequest, ListGroupsRequest, MetadataRequest, OffsetCommitRequest,
    OffsetFetchRequest,
};
use kafka_protocol::messages::{
    DescribeProducersRequest, FindCoordinatorRequest, HeartbeatRequest, JoinGroupRequest,
    LeaveGroupRequest, SyncGroupRequest, WriteTxnMarkersRequest,
};
use tokio_util::task::TaskTracker;
use truemirror_config as config;
use truemirror_domain::error_chain::chain;
use truemirror_domain::side::Side;
use truemirror_inventory::Endpoint;
use truemirror_kafka::cluster::cluster_id_of;
use truemirror_kafka::network::connect::{Address, ConnectError};
use truemirror_kafka::network::connection::{Connection, ConnectionOptions, UnsupportedVersion};
use truemirror_kafka::network::dial::Secured;
use truemirror_kafka::network::errors::is_access_failure;
use truemirror_wire::api::fetch::FetchRequest;
use truemirror_wire::api::list_offsets::ListOffsetsRequest;
use truemirror_wire::api::produce::ProduceRequest;
use truemirror_wire::schema::Request;

use super::report::CheckResult::Fail;
use super::report::{CheckReport, some};
use crate::survey::{self, Connected};

/// An API that truemirror uses.
struct Need {
    version: fn(&Connection) -> Result<i16, UnsupportedVersion>,
    /// The effect if a broker lacks the API; `None` if truemirror cannot work without it.
    without: Option<&'static str>,
}

const fn need<R: Request>() -> Need {
    Need {
        version: Connection::version_of::<R>,
        without: None,
    }
}

const fn optional<R: Request>(without: &'static str) -> Need {
    Need {
        without: Some(without),
        ..need::<R>()
    }
}

const NO_GROUPS: &str = "consumer offsets are not synced";

const SOURCE_NEEDS: &[Need] = &[
    need::<MetadataRequest>(),
    need::<FetchRequest>(),
    need::<ListOffsetsRequest>(),
    need::<DescribeConfigsRequest>(),
    optional::<DescribeProducersRequest>(
        "truemirror cannot identify a hanging transaction that blocks a partition",
    ),
    optional::<ListGroupsRequest>(NO_GROUPS),
    optional::<OffsetFetchRequest>(NO_GROUPS),
];

const DESTINATION_NEEDS: &[Need] = &[
    need::<MetadataRequest>(),
    need::<ProduceRequest>(),
    need::<FetchRequest>(),
    need::<ListOffsetsRequest>(),
    need::<DescribeProducersRequest>(),
    optional::<WriteTxnMarkersRequest>("truemirror cannot write control records"),
    need::<DeleteRecordsRequest>(),
    need::<CreateTopicsRequest>(),
    need::<CreatePartitionsRequest>(),
    need::<DescribeConfigsRequest>(),
    need::<IncrementalAlterConfigsRequest>(),
    need::<FindCoordinatorRequest>(),
    need::<JoinGroupRequest>(),
    need::<SyncGroupRequest>(),
    need::<HeartbeatRequest>(),
    optional::<LeaveGroupRequest>(
        "other processes take over the work of a removed process only after group.session_timeout",
    ),
    optional::<OffsetFetchRequest>(NO_GROUPS),
    optional::<OffsetCommitRequest>(NO_GROUPS),
];

/// Checks one cluster; `None` if no bootstrap server responds.
pub(super) async fn connect(endpoint: Endpoint<'_>, report: &mut CheckReport) -> Option<Connected> {
    let connected = check_connections(endpoint, report).await;

    // These are the first rows of their report.
    for row in &mut report.rows {
        row.brief.title = Some("connection");
        row.brief.place = Some(endpoint.name.unwrap_or(&row.label).to_owned());
    }
    connected
}

async fn check_connections(endpoint: Endpoint<'_>, report: &mut CheckReport) -> Option<Connected> {
    let side = endpoint.side;
    let servers = endpoint.servers;
    let options = endpoint.options();
    let probes = servers
        .iter()
        .map(|server| probe(server, &options.secured, endpoint.connection));
    let outcomes = join_all(probes).await;
    let is_any_reachable = outcomes.iter().any(Result::is_ok);

    let check = format!("{side} bootstrap server");
    for (server, outcome) in servers.iter().zip(&outcomes) {
        let Err(error) = outcome else {
            report.ok(&check, server.to_string());
            continue;
        };

        // One reachable bootstrap server is enough.
        let row = if is_any_reachable {
            report.warn(&check, chain(error).to_string(), remedy(error))
        } else {
            let failure = options.connect_error(error.clone());
            report.fail(&check, chain(&failure).to_string(), remedy(error))
        };
        row.about(&server.to_string()).brief.omits_remedy = is_access_failure(error);
    }
    if !is_any_reachable {
        return None;
    }

    let check = format!("{side} brokers");
    let connected = match survey::connect(endpoint).await {
        Ok(connected) => connected,
        Err(error) => {
            report.add(&check, Fail, error);
            return None;
        }
    };

    let metadata = &connected.listing;
    for (server, outcome) in servers.iter().zip(outcomes) {
        let Ok(Some(cluster_id)) = outcome else {
            continue;
        };
        if metadata.cluster_id.as_ref() == Some(&cluster_id) {
            continue;
        }

        let usual_id = metadata.cluster_id.as_deref().unwrap_or("none");
        let found = format!(
            "{server} belongs to cluster {cluster_id}, the other servers to cluster {usual_id}"
        );
        report
            .fail(
                &check,
                found,
                "list servers from only one cluster in bootstrap_servers",
            )
            .about(&server.to_string());
    }

    check_brokers(&connected, &check, report);
    check_versions(&connected, report);
    Some(connected)
}

/// Connects to one address and returns the cluster ID, if the broker reports one.
async fn probe(
    server: &Address,
    secured: &Secured,
    connection: &config::Connection,
) -> Result<Option<Arc<str>>, ConnectError> {
    let timeout = connection.connect_timeout;
    let tasks = TaskTracker::new();
    let options = ConnectionOptions {
        client_id: connection.client_id.as_str().into(),
        ..ConnectionOptions::default()
    };

    let dialed = secured.dial(server, options, &tasks, timeout).await;
    let outcome = match dialed {
        Ok(connection) => {
            // An error can be ignored here. It will recur, and get its own row, when the metadata
            // of all topics is read.
            let id = cluster_id_of(&connection, timeout).await.ok().flatten();
            connection.close();
            Ok(id)
        }
        Err(error) => Err(error),
    };
    tasks.close();
    tasks.wait().await;
    outcome
}

fn remedy(error: &ConnectError) -> &'static str {
    match error {
        ConnectError::Resolve { .. } | ConnectError::NoAddress { .. } => {
            "correct the host name, or make it resolvable from this host"
        }
        ConnectError::Tcp { .. } => {
            "check that the broker is running and listening on this port, and that no firewall is \
             blocking the connection"
        }
        ConnectError::TimedOut { .. } => {
            "check that the host is up, that no firewall drops packets, and that connect_timeout \
             is long enough"
        }
        ConnectError::Setup { .. } => {
            "use a broker port rather than a controller port, and match the listener's security \
             protocol: set protocol in the security section, or security.protocol in its \
             properties_file"
        }
        ConnectError::Tls { .. } | ConnectError::NoHandshake { .. } => {
            "correct the protocol, the trusted CAs or the client certificate: in this cluster's \
             security section, or security.protocol and ssl.* in its properties_file"
        }
        ConnectError::AnotherCluster { .. } => {
            "make sure that all addresses belong to the same cluster"
        }
        ConnectError::Login { .. } => {
            "correct the mechanism or the credentials: in this cluster's security section, or \
             sasl.* in its properties_file"
        }
        _ => "check the broker's log",
    }
}

fn check_brokers(connected: &Connected, check: &str, report: &mut CheckReport) {
    let brokers = connected.listing.brokers.iter();
    let brokers = brokers.map(|(id, node)| (id, format!("{id} at {}", node.address)));
    let names: BTreeMap<_, _> = brokers.collect();

    for (id, error) in &connected.silent {
        let name = names.get(id).map_or("", |name| name);
        let found = format!("broker {name}: {}", chain(error));
        let remedy = format!(
            "this host must be able to reach the address in the broker's advertised.listeners: {}",
            remedy(error)
        );
        let node = connected.listing.brokers.get(id);
        report.fail(check, found, remedy).brief.subject = node.map(|node| node.address.to_string());
    }

    if connected.silent.is_empty() && !names.is_empty() {
        let names: Vec<&String> = names.values().collect();
        let found = format!("{0} of {0} reachable: {1}", names.len(), some(&names));
        report.ok(check, found);
    }
}

fn check_versions(connected: &Connected, report: &mut CheckReport) {
    let side = connected.cluster.side();
    let needs = match side {
        Side::Source => SOURCE_NEEDS,
        Side::Destination => DESTINATION_NEEDS,
    };

    let check = format!("{side} versions");
    let mut is_complete = true;
    for (id, connection) in &connected.brokers {
        for need in needs {
            let Err(error) = (need.version)(connection) else {
                continue;
            };
            let found = format!("broker {id}: {error}");
            is_complete = false;
            let row = match need.without {
                None => report.fail(
                    &check,
                    found,
                    "the broker's Kafka version is too old or too new for this truemirror",
                ),
                Some(without) => report.warn(
                    &check,
                    format!("{found}: {without}"),
                    "upgrade the broker if you need this",
                ),
            };
            row.about(&format!("broker {id}"));
        }
    }

    if is_complete && !connected.brokers.is_empty() {
        let found = format!("all {} APIs are supported", needs.len());
        report.ok(&check, found);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use truemirror_kafka::network::errors::LoginError;

    use super::*;

    #[test]
    fn security_remedies_mention_the_security_section_and_the_properties_file() {
        let address: Address = "a:1".parse().unwrap();
        for error in [
            ConnectError::NoHandshake {
                address: address.clone(),
                after: Duration::ZERO,
            },
            ConnectError::Login {
                address,
                source: Box::new(LoginError::NotAsked),
            },
        ] {
            let said = remedy(&error);
            let names_both = said.contains("security section") && said.contains("properties_file");
            assert!(names_both, "{said}");
        }
    }
}
