//! `truemirror strimzi`: prints a Strimzi `KafkaTopic` for each mirrored topic, with the
//! `spec.config` that the topic should have after a switch or failover. This matters because the
//! Topic Operator deletes every config that the spec does not list. It only reads from the
//! destination, so it works while the source is down.

use std::collections::BTreeMap;
use std::sync::Arc;

use clap::Args;
use truemirror_config::{Config, Mirror};
use truemirror_coordinator::ReadModel;
use truemirror_domain::error_chain::chain;
use truemirror_domain::topics::desired::{ConfigChange, Values};
use truemirror_host::boxed;
use truemirror_inventory::Endpoint;
use truemirror_kafka::admin::{describe_configs, topic_configs};
use truemirror_preflight::mirrors::{UnknownMirror, selected};
use truemirror_preflight::survey::{self, Connected, connect};
use truemirror_terminal::arguments::ConfigArgs;

/// Arguments of `strimzi`.
#[derive(Debug, Args)]
pub struct StrimziArgs {
    /// The configuration.
    #[command(flatten)]
    pub config: ConfigArgs,
    /// Only this mirror of the configuration
    #[arg(long, short, value_name = "NAME")]
    pub mirror: Option<String>,
    /// Name of the destination's Kafka resource, for the label strimzi.io/cluster
    #[arg(long, value_name = "NAME")]
    pub cluster: String,
}

/// The errors of `strimzi`.
#[derive(Debug, thiserror::Error)]
pub enum StrimziError {
    /// The configuration has no such mirror.
    #[error(transparent)]
    Mirror(#[from] UnknownMirror),
    /// The destination does not show the state topic or the configs of a topic.
    #[error("cannot read the configs of the mirrored topics: {0}")]
    Destination(String),
}

/// The `KafkaTopic` resources as YAML documents.
///
/// # Errors
/// See [`StrimziError`].
#[boxed]
pub async fn strimzi(config: &Config, args: &StrimziArgs) -> Result<String, StrimziError> {
    let mirrors = selected(config, args.mirror.as_deref())?;
    let destination = connect(Endpoint::destination(config)).await;
    let destination = destination.map_err(|error| StrimziError::Destination(error.text))?;

    let topics = stopped_configs(config, &mirrors, &destination).await;
    destination.cluster.close().await;

    let topics = topics.map_err(StrimziError::Destination)?.into_iter();
    let documents = topics.map(|(topic, configs)| resource(&args.cluster, &topic, &configs));
    Ok(documents.collect())
}

/// Returns the configs that each mirrored topic will have once mirroring stops. Until then,
/// truemirror overrides some of them.
async fn stopped_configs(
    config: &Config,
    mirrors: &[&Mirror],
    destination: &Connected,
) -> Result<BTreeMap<Arc<str>, Values>, String> {
    let states = survey::state::read(&config.state, destination).await;
    let states =
        states.map_err(|error| format!("{}: {}", config.state.topic, error.in_one_line()))?;
    let restored = restored_configs(&states, mirrors, destination);
    if restored.is_empty() {
        return Err("no topic is mirrored yet; start truemirror run first".to_owned());
    }

    let names: Vec<Arc<str>> = restored.keys().cloned().collect();
    let connection = destination.any().await.map_err(|error| error.text)?;
    let described = describe_configs(&connection, &names, destination.time_limit).await;
    let described = described.map_err(|error| chain(&error).to_string())?;

    let mut topics = BTreeMap::new();
    for (topic, configs) in described {
        let configs = configs.map_err(|refusal| format!("topic {topic}: {refusal}"))?;
        let mut own = topic_configs(&configs).own;
        for (key, value) in restored.get(&topic).into_iter().flatten().cloned() {
            match value {
                Some(value) => own.insert(key, value),
                None => own.remove(&key),
            };
        }
        topics.insert(topic, own);
    }
    Ok(topics)
}

/// For each existing topic of `mirrors`, the configs that are restored when mirroring stops.
fn restored_configs(
    states: &ReadModel,
    mirrors: &[&Mirror],
    destination: &Connected,
) -> BTreeMap<Arc<str>, Vec<ConfigChange>> {
    let mut restored: BTreeMap<Arc<str>, Vec<ConfigChange>> = BTreeMap::new();
    for mirror in mirrors {
        for topic in states.topics(&mirror.name.as_str().into()).into_keys() {
            restored.insert(topic, Vec::new());
        }
    }
    restored.retain(|topic, _| destination.listing.topics.contains_key(topic));

    // Look at all mirrors, because another one may be overriding the configs of a topic that the
    // selected mirror no longer mirrors.
    for mirror in states.mirrors().keys() {
        for (topic, value) in states.topics(mirror) {
            if let Some(restored) = restored.get_mut(&topic) {
                restored.extend(value.restored_configs);
            }
        }
    }
    restored
}

fn resource(cluster: &str, topic: &str, configs: &Values) -> String {
    // JSON strings are valid in YAML.
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    let lines = configs.iter();
    let mut config: String = lines
        .map(|(key, value)| format!("\n    {key}: {}", quoted(value)))
        .collect();
    if configs.is_empty() {
        config.push_str(" {}");
    }

    format!(
        r#"---
apiVersion: kafka.strimzi.io/v1
kind: KafkaTopic
metadata:
  name: {}
  labels:
    strimzi.io/cluster: {}
  annotations:
    strimzi.io/managed: "false"
spec:
  topicName: {}
  config:{config}
"#,
        quoted(&resource_name(topic)),
        quoted(cluster),
        quoted(topic)
    )
}

/// The topic's name if Kubernetes allows it as the name of a resource. Otherwise a similar name
/// with a checksum, which keeps it unique.
fn resource_name(topic: &str) -> String {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_label = |label: &str| {
        label.starts_with(is_plain)
            && label.ends_with(is_plain)
            && label.chars().all(|c| is_plain(c) || c == '-')
    };
    if topic.split('.').all(is_label) {
        return topic.to_owned();
    }

    let similar = topic.to_ascii_lowercase().replace(|c| !is_plain(c), "-");
    let similar: String = similar.chars().take(200).collect();
    let checksum = truemirror_domain::state_topic::route::of_mirror(topic, i32::MAX);
    let name = format!("{similar}-{checksum:x}");
    name.trim_start_matches('-').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kubernetes_resource_names_are_valid_and_unique() {
        assert_eq!(resource_name("orders.eu-1"), "orders.eu-1");
        let names = ["_Orders", "_orders", "a._b"].map(resource_name);
        assert!(names[0].starts_with("orders-") && names[0] != names[1]);
        assert!(names[2].starts_with("a--b-"), "{names:?}");
    }
}
