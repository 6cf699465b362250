//! For a takeover, truemirror briefly registers as a broker of the destination. This file reads the
//! settings that it must share with the real brokers: the inter-broker listener, a rack and the
//! supported features. It also rejects clusters where a takeover is impossible or unsafe. It
//! registers nothing.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::api_versions_response::SupportedFeatureKey;
use truemirror_domain::takeover::{is_tested, largest_rack, obeys_cordon};
use truemirror_kafka::admin::{describe_broker_configs, effective};
use truemirror_kafka::cluster::{Cluster, Lane, Metadata, Topics, metadata_request};
use truemirror_wire::api::api_versions::versions_request;
use truemirror_wire::error_code::ErrorCode;

use super::error::TakeoverError;

const CONTEXT: &str = "cannot read the destination's broker configuration";

/// No topic can have this name, so only a permission on all topics covers it.
const ALL_TOPICS: &str = "*";

/// How Kafka numbers security protocols (`SecurityProtocol`).
const PROTOCOLS: [(&str, i16); 4] = [
    ("PLAINTEXT", 0),
    ("SSL", 1),
    ("SASL_PLAINTEXT", 2),
    ("SASL_SSL", 3),
];

/// The settings of the real brokers.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ClusterInfo {
    pub(super) cluster_id: Arc<str>,
    /// The listener that brokers use among themselves.
    pub(super) listener: BrokerListener,
    /// The rack in which truemirror registers: the largest one, where a fenced broker gets the
    /// fewest new replicas.
    pub(super) rack: Option<Arc<str>>,
    pub(super) features: Vec<SupportedFeatureKey>,
    /// True if the controllers support cordoning, with which a broker asks them not to place new
    /// partitions on it.
    pub(super) cordons: bool,
    pub(super) is_tested: bool,
}

impl ClusterInfo {
    /// Rejects a cluster whose followers may send requests that truemirror cannot serve.
    pub(super) fn check_version(&self) -> Result<(), TakeoverError> {
        let reason = "the destination's metadata.version is above 4.4-IV2, the newest with which \
                      takeovers were tested, so fills use \"append\" and truncations wait: upgrade \
                      truemirror, or set on_divergence = \"recreate\"";
        let refusal = || TakeoverError::Refused(reason.to_owned());
        self.is_tested.then_some(()).ok_or_else(refusal)
    }

    /// Rejects a cluster that would place new partitions on truemirror.
    pub(super) fn check_placement(&self) -> Result<(), TakeoverError> {
        let listener = &self.listener;
        if listener.is_shared && !self.cordons {
            return Err(TakeoverError::Refused(format!(
                "clients and brokers use the same listener {}, and with a finalized \
                 metadata.version below 4.3 the cluster would create partitions of new topics on \
                 truemirror: give the brokers a listener of their own \
                 (inter.broker.listener.name), or upgrade to Kafka 4.3 and finalize the upgrade \
                 with kafka-features.sh",
                listener.name
            )));
        }
        Ok(())
    }
}

/// The listener that brokers use among themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BrokerListener {
    pub(super) name: Arc<str>,
    /// The number of its security protocol.
    pub(super) protocol: i16,
    pub(super) has_tls: bool,
    /// The SASL mechanism, if the brokers use SASL.
    pub(super) mechanism: Option<Arc<str>>,
    /// True if the brokers have no other listener, so that clients use it too.
    pub(super) is_shared: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("listener {listener} of the brokers has the unknown protocol {protocol}")]
struct UnknownProtocol {
    listener: Arc<str>,
    protocol: String,
}

impl BrokerListener {
    /// Finds the listener in the configs of a broker. Brokers convert the names of listeners and
    /// protocols to upper case, and find a leader only by that name.
    fn of(config: impl Fn(&str) -> Option<Arc<str>>) -> Result<Self, UnknownProtocol> {
        let upper_case = |key| {
            let value = config(key).filter(|value| !value.is_empty());
            value.map(|value| Arc::<str>::from(value.to_uppercase()))
        };

        let protocol = upper_case("security.inter.broker.protocol");
        let protocol = protocol.unwrap_or_else(|| "PLAINTEXT".into());
        let name = upper_case("inter.broker.listener.name").unwrap_or(protocol);

        let map = upper_case("listener.security.protocol.map").unwrap_or_default();
        let mut pairs = map
            .split(',')
            .filter_map(|pair| pair.trim().split_once(':'));
        // Without an entry, the name of the listener is the name of its protocol.
        let protocol = pairs.find(|(listener, _)| listener.trim() == &*name);
        let protocol = protocol.map_or(&*name, |(_, protocol)| protocol.trim());
        let known = PROTOCOLS.iter().find(|(known, _)| *known == protocol);
        let Some((_, number)) = known else {
            return Err(UnknownProtocol {
                listener: Arc::clone(&name),
                protocol: protocol.to_owned(),
            });
        };

        let listeners = upper_case("advertised.listeners").or_else(|| upper_case("listeners"));
        let controllers = upper_case("controller.listener.names").unwrap_or_default();
        let is_controllers = |name: &str| controllers.split(',').any(|entry| entry.trim() == name);
        let listeners = listeners.unwrap_or_default();
        let names = listeners
            .split(',')
            .filter_map(|entry| entry.split_once("://"));
        let others = names.filter(|(other, _)| {
            let other = other.trim();
            other != &*name && !is_controllers(other)
        });

        let mechanism = config("sasl.mechanism.inter.broker.protocol");
        let mechanism = mechanism.filter(|value| !value.is_empty());
        let mechanism = mechanism.unwrap_or_else(|| "GSSAPI".into());
        Ok(Self {
            name: Arc::clone(&name),
            protocol: *number,
            has_tls: protocol.ends_with("SSL"),
            mechanism: protocol.starts_with("SASL").then_some(mechanism),
            is_shared: others.count() == 0,
        })
    }
}

/// Fetches the list of brokers. The same request asks for the topic [`ALL_TOPICS`], to test our
/// permissions. It is sent directly, because that name must not get into the cached topics of
/// `cluster`.
async fn list_brokers(cluster: &Cluster, timeout: Duration) -> Result<Metadata, TakeoverError> {
    let request = metadata_request(Topics::Named(vec![ALL_TOPICS.into()]));

    let connection = cluster.any(Lane::Control).await;
    let connection = connection.map_err(|error| TakeoverError::retriable(CONTEXT, &error))?;
    let response = connection.call(&request, timeout).await;
    let response = response.map_err(|error| TakeoverError::retriable(CONTEXT, &error))?;
    Ok(Metadata::from_response(response))
}

/// Rejects a user without Describe on all topics, who might not see a replica that is placed on
/// truemirror. `code` is the error for [`ALL_TOPICS`]. It reveals the permission, because brokers
/// check authorization before they validate the name.
fn check_describe(code: Option<ErrorCode>) -> Result<(), TakeoverError> {
    if code == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) {
        return Err(TakeoverError::Refused(
            "truemirror must find the new partitions that the controllers place on it while it is \
             a broker: grant Describe on all topics (--topic '*') to the user of \
             [destination.security]"
                .to_owned(),
        ));
    }
    Ok(())
}

/// Reads the settings from a real broker.
pub(super) async fn describe(
    cluster: &Cluster,
    timeout: Duration,
) -> Result<ClusterInfo, TakeoverError> {
    let metadata = list_brokers(cluster, timeout).await?;
    let Some((id, node)) = metadata.brokers.first_key_value() else {
        return Err(TakeoverError::Retriable(format!(
            "{CONTEXT}: it lists no broker"
        )));
    };
    if cluster.leaders().brokers.get(id) != Some(node) {
        let refreshed = cluster.refresh(Topics::Named(Vec::new())).await;
        refreshed.map_err(|error| TakeoverError::retriable(CONTEXT, &error))?;
    }

    let connection = cluster.broker(*id, Lane::Control).await;
    let connection = connection.map_err(|error| TakeoverError::retriable(CONTEXT, &error))?;
    let configs = describe_broker_configs(&connection, *id, timeout).await;
    let configs = configs.map_err(|error| {
        let retriable = TakeoverError::retriable(CONTEXT, &error);
        match error.code() {
            Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                let remedy = cluster.tools().remedy(&["DescribeConfigs"], &["--cluster"]);
                TakeoverError::Refused(format!("{retriable}; {remedy}"))
            }
            Some(_) => TakeoverError::Refused(retriable.to_string()),
            None => retriable,
        }
    })?;
    let configs = effective(&configs);

    let is_set = |key: &str| configs.get(key).is_some_and(|value| !value.is_empty());
    if is_set("zookeeper.connect") && !is_set("process.roles") {
        let reason = "the destination uses ZooKeeper, and a takeover needs KRaft: set \
                      on_divergence = \"recreate\" in place of \"truncate\", and method = \
                      \"append\" in place of \"takeover\"";
        return Err(TakeoverError::Refused(reason.to_owned()));
    }

    check_describe(metadata.topics.get(ALL_TOPICS).map(|topic| topic.error))?;
    let listener = BrokerListener::of(|key| configs.get(key).cloned())
        .map_err(|error| TakeoverError::Refused(error.to_string()))?;

    let versions = connection.call(&versions_request(), timeout).await;
    let versions = versions.map_err(|error| TakeoverError::retriable(CONTEXT, &error))?;
    let mut finalized = versions.finalized_features.iter();
    let metadata_version = finalized.find(|feature| &*feature.name == "metadata.version");
    let metadata_version = metadata_version.map(|feature| feature.max_version_level);
    let racks = metadata.brokers.values().map(|node| node.rack.clone());

    Ok(ClusterInfo {
        cluster_id: metadata.cluster_id.clone().unwrap_or_default(),
        listener,
        rack: largest_rack(&racks.collect::<Vec<_>>()),
        cordons: obeys_cordon(metadata_version),
        is_tested: is_tested(metadata_version),
        features: versions.supported_features,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joining_as_a_broker_is_rejected_for_a_user_without_describe_on_all_topics() {
        for (code, is_allowed) in [
            (Some(ErrorCode::INVALID_TOPIC_EXCEPTION), true),
            (Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION), true),
            (None, true),
            (Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED), false),
        ] {
            assert_eq!(check_describe(code).is_ok(), is_allowed, "{code:?}");
        }
    }

    #[test]
    fn finds_the_inter_broker_listener_in_the_broker_configs() {
        let map = "CLIENT:SASL_SSL,INTERNAL:SSL,CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,lower : \
                   sasl_ssl";
        // Each case has the configured listener name, protocol and advertised listeners, and then
        // the expected name, protocol number and `is_shared`.
        for (name, protocol, listeners, wanted) in [
            (
                "INTERNAL",
                "",
                "CLIENT://a:1,INTERNAL://a:2",
                ("INTERNAL", 1, false),
            ),
            ("INTERNAL", "", "INTERNAL://a:2", ("INTERNAL", 1, true)),
            (
                "INTERNAL",
                "",
                "INTERNAL://a:2,CONTROLLER://a:3",
                ("INTERNAL", 1, true),
            ),
            ("", "PLAINTEXT", "PLAINTEXT://a:1", ("PLAINTEXT", 0, true)),
            ("", "", "PLAINTEXT://a:1,SSL://a:2", ("PLAINTEXT", 0, false)),
            ("SSL", "", "SSL://a:2", ("SSL", 1, true)),
            ("internal", "", "INTERNAL://a:2", ("INTERNAL", 1, true)),
            (
                "lower",
                "",
                "lower://a:2,controller://a:3",
                ("LOWER", 3, true),
            ),
            ("", "ssl", "ssl://a:2,client://a:3", ("SSL", 1, false)),
        ] {
            let config = |key: &str| -> Option<Arc<str>> {
                match key {
                    "inter.broker.listener.name" => Some(name.into()),
                    "security.inter.broker.protocol" => Some(protocol.into()),
                    "listener.security.protocol.map" => Some(map.into()),
                    "advertised.listeners" => Some(listeners.into()),
                    "controller.listener.names" => Some("CONTROLLER".into()),
                    _ => None,
                }
            };
            let found = BrokerListener::of(config).unwrap();
            let found = (&*found.name, found.protocol, found.is_shared);
            assert_eq!(found, wanted, "{listeners}");
        }
    }
}
