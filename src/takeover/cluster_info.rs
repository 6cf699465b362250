//! Reads the settings that a new broker must share with the real brokers: the listener for brokers, a rack, the features. Must not register anything.

use std::sync::Arc;
use std::time::Duration;

use super::error::TakeoverError;
use crate::kafka::admin::{describe_broker_configs, effective};
use crate::kafka::cluster::{Cluster, Lane, Topics};
use crate::wire::api::api_versions::{ApiVersionsRequest, SupportedFeatureKey};

/// How Kafka numbers security protocols (`SecurityProtocol`).
const PROTOCOLS: [(&str, i16); 4] = [
    ("PLAINTEXT", 0),
    ("SSL", 1),
    ("SASL_PLAINTEXT", 2),
    ("SASL_SSL", 3),
];

/// The settings of the real brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClusterInfo {
    pub(super) cluster_id: Arc<str>,
    /// The listener that brokers use among themselves.
    pub(super) listener: BrokerListener,
    /// The rack of a real broker. Kafka places replicas on each rack, even if all of its brokers are fenced.
    pub(super) rack: Option<Arc<str>>,
    pub(super) features: Vec<SupportedFeatureKey>,
}

/// The listener that brokers use among themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BrokerListener {
    pub(super) name: Arc<str>,
    /// The number of its security protocol.
    pub(super) protocol: i16,
    pub(super) has_tls: bool,
    /// The SASL mechanism, if the brokers log in.
    pub(super) mechanism: Option<Arc<str>>,
    /// True if the brokers have no other listener, so that clients use it too.
    pub(super) is_shared: bool,
}

impl BrokerListener {
    /// Finds the listener in the configs of a broker.
    fn of(config: impl Fn(&str) -> Option<Arc<str>>) -> Result<Self, String> {
        let found = |key| config(key).filter(|value| !value.is_empty());
        let protocol = found("security.inter.broker.protocol");
        let protocol = protocol.unwrap_or_else(|| "PLAINTEXT".into());
        let name = found("inter.broker.listener.name").unwrap_or(protocol);
        let map = found("listener.security.protocol.map").unwrap_or_default();
        let mut pairs = map
            .split(',')
            .filter_map(|pair| pair.trim().split_once(':'));
        // Without an entry, the name of the listener is the name of its protocol.
        let protocol = pairs.find(|(listener, _)| listener.eq_ignore_ascii_case(&name));
        let protocol = protocol.map_or(&*name, |(_, protocol)| protocol);
        let known = PROTOCOLS.iter().find(|(known, _)| *known == protocol);
        let Some((_, number)) = known else {
            return Err(format!(
                "listener {name} of the brokers has the unknown protocol {protocol}"
            ));
        };
        let listeners = found("advertised.listeners").or_else(|| found("listeners"));
        let controllers = found("controller.listener.names").unwrap_or_default();
        let is_controllers = |name: &str| controllers.split(',').any(|one| one.trim() == name);
        let listeners = listeners.unwrap_or_default();
        let names = listeners.split(',').filter_map(|one| one.split_once("://"));
        let others = names.filter(|(other, _)| {
            let other = other.trim();
            !other.eq_ignore_ascii_case(&name) && !is_controllers(other)
        });
        let mechanism = found("sasl.mechanism.inter.broker.protocol");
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

/// Reads the settings from a real broker.
pub(super) async fn describe(
    cluster: &Cluster,
    timeout: Duration,
) -> Result<ClusterInfo, TakeoverError> {
    const WHAT: &str = "the destination does not say how its brokers are set up";
    let metadata = cluster.refresh(Topics::Named(Vec::new())).await;
    let metadata = metadata.map_err(|error| TakeoverError::retriable(WHAT, &error))?;
    let Some((id, node)) = metadata.brokers.first_key_value() else {
        return Err(TakeoverError::Passing(format!(
            "{WHAT}: it lists no broker"
        )));
    };
    let connection = cluster.broker(*id, Lane::Control).await;
    let connection = connection.map_err(|error| TakeoverError::retriable(WHAT, &error))?;
    let configs = describe_broker_configs(&connection, *id, timeout).await;
    let configs = configs.map_err(|error| {
        let retriable = TakeoverError::retriable(WHAT, &error);
        match error.code() {
            Some(_) => {
                let remedy = cluster.tools().remedy(&["DescribeConfigs"], &["--cluster"]);
                TakeoverError::Refused(format!("{retriable}; {remedy}"))
            }
            None => retriable,
        }
    })?;
    let configs = effective(&configs);
    let is_set = |key: &str| configs.get(key).is_some_and(|value| !value.is_empty());
    if is_set("zookeeper.connect") && !is_set("process.roles") {
        let reason = "the destination uses ZooKeeper, and truncation needs KRaft: set on_divergence = \"recreate\"";
        return Err(TakeoverError::Refused(reason.to_owned()));
    }
    let listener =
        BrokerListener::of(|key| configs.get(key).cloned()).map_err(TakeoverError::Refused)?;
    let request = ApiVersionsRequest {
        client_software_name: "truemirror".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
    };
    let versions = connection.call(&request, timeout).await;
    let versions = versions.map_err(|error| TakeoverError::retriable(WHAT, &error))?;
    Ok(ClusterInfo {
        cluster_id: metadata.cluster_id.clone().unwrap_or_default(),
        listener,
        rack: node.rack.clone(),
        features: versions.supported_features,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_listener_of_the_brokers_is_found_in_their_configs() {
        let map = "CLIENT:SASL_SSL,INTERNAL:SSL,CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT";
        // (name, protocol, advertised listeners; name, number, shared)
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
