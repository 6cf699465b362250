//! The requests that describe and alter topic and broker configs, and helpers that interpret the
//! results. Each function uses the given connection, because a caller may need the configs as one
//! particular broker sees them. Retries are up to the caller.

use std::collections::BTreeMap;
use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::StrBytes;
use truemirror_domain::topics::configs::{DECOMPRESSED_LIMIT, acts_otherwise, has_effect};
use truemirror_domain::topics::desired::{ConfigChange, SourceConfigs, Values, timestamp_limits};
use truemirror_domain::types::BrokerId;
use truemirror_wire::api::admin::text;

use super::errors::{AdminError, Refusal, left_out, outcome, refused};
use crate::network::connection::{Connection, RequestError};

/// `ConfigResource.Type.TOPIC`.
const TOPIC: i8 = 2;
/// `ConfigResource.Type.BROKER`.
const BROKER: i8 = 4;

/// The resources in one DescribeConfigs request. A broker needs about 0.1 s for so many topics.
const DESCRIBED_AT_ONCE: usize = 200;

/// So many of these requests share a round trip. The other users of the connection wait for them.
const REQUESTS_IN_FLIGHT: usize = 4;

/// The configs of each resource in a response, or the broker's reason to withhold them.
type DescribedConfigs = Vec<(Arc<str>, Result<Configs, Refusal>)>;

/// `AlterConfigOp.OpType`.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// Whether the broker applies a change, or only validates it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlterMode {
    Apply,
    ValidateOnly,
}

/// Where a config value comes from (`DescribeConfigsResponse.ConfigSource`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ConfigSource(pub i8);

impl ConfigSource {
    /// The value is set for this topic: `DYNAMIC_TOPIC_CONFIG`.
    pub const TOPIC: Self = Self(1);
    /// `DEFAULT_CONFIG`.
    pub(super) const DEFAULT: Self = Self(5);
}

/// The effective value of one config.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ConfigEntry {
    /// The value; `None` if it is secret or not set.
    pub value: Option<Arc<str>>,
    /// Where it comes from.
    pub source: ConfigSource,
    /// The broker's default, which applies to a topic without a value of its own. `None` if the
    /// broker does not send it.
    pub default: Option<Arc<str>>,
    /// True if the value cannot be changed.
    pub read_only: bool,
}

impl ConfigEntry {
    /// A value that a topic inherits from its brokers.
    pub fn inherited(value: Arc<str>) -> Self {
        Self {
            value: Some(Arc::clone(&value)),
            source: ConfigSource::DEFAULT,
            default: Some(value),
            read_only: false,
        }
    }
}

/// The effective configs of one resource, by name.
pub type Configs = BTreeMap<Arc<str>, ConfigEntry>;

/// The effective values, without configs that have no value, such as secrets.
pub fn effective(configs: &Configs) -> Values {
    let values = configs.iter();
    values
        .filter_map(|(key, entry)| Some((Arc::clone(key), entry.value.clone()?)))
        .collect()
}

/// The broker defaults that the configs of a topic reveal.
pub fn default_values(configs: &Configs) -> Values {
    let values = configs.iter();
    values
        .filter_map(|(key, entry)| Some((Arc::clone(key), entry.default.clone()?)))
        .collect()
}

/// All effective values of a topic, and the values that are set on the topic itself.
pub fn topic_configs(configs: &Configs) -> SourceConfigs {
    let own = configs
        .iter()
        .filter(|(_, entry)| entry.source == ConfigSource::TOPIC);
    SourceConfigs {
        own: own
            .filter_map(|(key, entry)| Some((Arc::clone(key), entry.value.clone()?)))
            .collect(),
        effective: effective(configs),
    }
}

/// Fills in the broker defaults that `configs` lacks, from the configs of `other_topic` on the same
/// cluster. A default can be missing for a config that the topic overrides: Kafka then does not
/// report a default that is set in hours or minutes.
pub fn with_defaults_of(other_topic: &Configs, mut configs: Configs) -> Configs {
    for (key, entry) in &mut configs {
        if entry.default.is_none() {
            entry.default = other_topic.get(key).and_then(|other| other.default.clone());
        }
    }
    configs
}

/// Returns the configs of a source topic, with those to set on the destination topic marked as
/// topic-level (`ConfigSource::TOPIC`). Besides the topic's own configs, this marks each broker
/// default of the source that deletes, rejects or changes records, so that both topics treat
/// records alike. Such a default stays unmarked only if `destination` is known to have the same
/// default.
pub fn to_be_copied(source: &Configs, destination: &Configs) -> Configs {
    let mut configs = source.clone();
    let values = effective(source);
    for (key, limit) in timestamp_limits(&values) {
        let reported = source.get(&key).and_then(|entry| entry.value.as_ref());
        if destination.contains_key(&key) && reported != Some(&limit) {
            configs.insert(key, ConfigEntry::inherited(limit));
        }
    }

    // A broker that does not know this config has no such limit, and rejects the key.
    let (key, unlimited) = DECOMPRESSED_LIMIT;
    if destination.contains_key(key) {
        let unlimited = ConfigEntry::inherited(unlimited.into());
        configs.entry(key.into()).or_insert(unlimited);
    } else {
        configs.retain(|known, entry| &**known != key || entry.source == ConfigSource::TOPIC);
    }

    // Redpanda writes -1 for tombstones that never expire, which Kafka rejects.
    if let Some(kept) = configs.get_mut("delete.retention.ms")
        && kept.value.as_deref() == Some("-1")
    {
        kept.value = Some(i64::MAX.to_string().into());
    }

    for (key, entry) in &mut configs {
        let default = destination
            .get(key)
            .and_then(|destination_entry| destination_entry.default.as_deref());
        let value = entry.value.as_deref();
        if has_effect(key, &values)
            && value.is_some_and(|value| acts_otherwise(key, value, default))
        {
            entry.source = ConfigSource::TOPIC;
        }
    }
    configs
}

/// The broker's default for a config: the first value that is not set for the topic itself. Brokers
/// have some defaults in hours or minutes, which become milliseconds here.
fn default_of(config: &DescribeConfigsResourceResult) -> Option<Arc<str>> {
    let to_text = |value: &Option<StrBytes>| Some(value.as_ref()?.as_str().into());
    if ConfigSource(config.config_source) != ConfigSource::TOPIC {
        return to_text(&config.value);
    }

    let mut synonyms = config.synonyms.iter();
    let default = synonyms.find(|synonym| ConfigSource(synonym.source) != ConfigSource::TOPIC)?;
    let unit_ms = match default.name.rsplit('.').next() {
        Some("hours") => 3_600_000,
        Some("minutes") => 60_000,
        _ => return to_text(&default.value),
    };

    let count: i64 = default.value.as_deref()?.parse().ok()?;
    let ms = count.saturating_mul(unit_ms).max(-1);
    Some(ms.to_string().into())
}

/// Reads the configs of resources of one type. Without `keys`, reads all configs.
#[truemirror_host::boxed]
pub async fn describe(
    connection: &Connection,
    resource_type: i8,
    names: &[Arc<str>],
    keys: Option<&[&str]>,
    timeout: Duration,
) -> Result<DescribedConfigs, RequestError> {
    let mut requests = Vec::new();
    for names in names.chunks(DESCRIBED_AT_ONCE) {
        requests.push(describe_in_one_request(
            connection,
            resource_type,
            names,
            keys,
            timeout,
        ));
    }
    stream::iter(requests)
        .buffered(REQUESTS_IN_FLIGHT)
        .try_concat()
        .await
}

async fn describe_in_one_request(
    connection: &Connection,
    resource_type: i8,
    names: &[Arc<str>],
    keys: Option<&[&str]>,
    timeout: Duration,
) -> Result<DescribedConfigs, RequestError> {
    let keys: Option<Vec<_>> = keys.map(|keys| keys.iter().map(|key| text(key)).collect());
    let resources = names.iter().map(|name| {
        DescribeConfigsResource::default()
            .with_resource_type(resource_type)
            .with_resource_name(text(name))
            .with_configuration_keys(keys.clone())
    });
    let request = DescribeConfigsRequest::default()
        .with_resources(resources.collect())
        .with_include_synonyms(resource_type == TOPIC);

    let response = connection.call(&request, timeout).await?;
    let results = response.results.into_iter().map(|result| {
        let configs = result.configs.iter().map(|config| {
            let entry = ConfigEntry {
                default: default_of(config),
                value: config.value.as_deref().map(Arc::from),
                source: ConfigSource(config.config_source),
                read_only: config.read_only,
            };
            (config.name.as_str().into(), entry)
        });
        let outcome = outcome(result.error_code, result.error_message.as_ref());
        let name = result.resource_name.as_str().into();
        (name, outcome.map(|()| configs.collect()))
    });
    Ok(results.collect())
}

/// Reads all effective configs of the topics, as the connected broker knows them. Omits topics that
/// the response does not contain.
///
/// # Errors
/// If the request as a whole has no response.
#[truemirror_host::boxed]
pub async fn describe_configs(
    connection: &Connection,
    topics: &[Arc<str>],
    timeout: Duration,
) -> Result<DescribedConfigs, RequestError> {
    describe(connection, TOPIC, topics, None, timeout).await
}

/// Like `describe_configs`, for these keys only. The response is small.
///
/// # Errors
/// If the request as a whole has no response.
#[truemirror_host::boxed]
pub async fn describe_some_configs(
    connection: &Connection,
    topics: &[Arc<str>],
    keys: &[&str],
    timeout: Duration,
) -> Result<DescribedConfigs, RequestError> {
    describe(connection, TOPIC, topics, Some(keys), timeout).await
}

/// Reads all effective configs of the connected broker. `broker` must be its ID.
///
/// # Errors
/// See [`AdminError`].
#[truemirror_host::boxed]
pub async fn describe_broker_configs(
    connection: &Connection,
    broker: BrokerId,
    timeout: Duration,
) -> Result<Configs, AdminError> {
    describe_one(connection, BROKER, &broker.to_string().into(), timeout).await
}

/// Reads all effective configs of one topic.
///
/// # Errors
/// See [`AdminError`].
pub async fn describe_topic_configs(
    connection: &Connection,
    topic: &Arc<str>,
    timeout: Duration,
) -> Result<Configs, AdminError> {
    describe_one(connection, TOPIC, topic, timeout).await
}

async fn describe_one(
    connection: &Connection,
    resource_type: i8,
    name: &Arc<str>,
    timeout: Duration,
) -> Result<Configs, AdminError> {
    const API: &str = "DescribeConfigs";
    let results = describe(connection, resource_type, from_ref(name), None, timeout).await?;
    let result = results.into_iter().find(|(resource, _)| resource == name);
    let (_, configs) = result.ok_or_else(|| left_out(API, name))?;
    configs.map_err(|refusal| refused(API, name, refusal))
}

/// Sets the named configs and leaves all others unchanged. `None` reverts a config to the broker's
/// default. The changes to each topic are atomic. Omits topics that the response does not contain.
///
/// # Errors
/// If the request as a whole has no response.
pub async fn alter_topic_configs(
    connection: &Connection,
    topics: Vec<(&Arc<str>, &[ConfigChange])>,
    mode: AlterMode,
    timeout: Duration,
) -> Result<BTreeMap<Arc<str>, Result<(), Refusal>>, RequestError> {
    alter_configs(connection, TOPIC, topics, mode, timeout).await
}

pub(crate) async fn alter_configs<'r>(
    connection: &Connection,
    resource_type: i8,
    resources: impl IntoIterator<Item = (&'r Arc<str>, &'r [ConfigChange])>,
    mode: AlterMode,
    timeout: Duration,
) -> Result<BTreeMap<Arc<str>, Result<(), Refusal>>, RequestError> {
    let resources = resources.into_iter().map(|(resource, changes)| {
        let configs = changes.iter().map(|(name, value)| {
            AlterableConfig::default()
                .with_name(text(name))
                .with_config_operation(if value.is_some() { SET } else { DELETE })
                .with_value(value.as_deref().map(text))
        });
        AlterConfigsResource::default()
            .with_resource_type(resource_type)
            .with_resource_name(text(resource))
            .with_configs(configs.collect())
    });
    let request = IncrementalAlterConfigsRequest::default()
        .with_resources(resources.collect())
        .with_validate_only(mode == AlterMode::ValidateOnly);

    let response = connection.call(&request, timeout).await?;
    let results = response.responses.into_iter().map(|result| {
        let outcome = outcome(result.error_code, result.error_message.as_ref());
        (result.resource_name.as_str().into(), outcome)
    });
    Ok(results.collect())
}

/// Checks whether the broker would make these changes. Changes nothing.
pub async fn validate_topic_configs(
    connection: &Connection,
    topic: &Arc<str>,
    changes: &[ConfigChange],
    timeout: Duration,
) -> Result<(), AdminError> {
    const API: &str = "IncrementalAlterConfigs";
    let resources = [(topic, changes)];
    let mode = AlterMode::ValidateOnly;
    let mut results = alter_configs(connection, TOPIC, resources, mode, timeout).await?;

    let response = results.remove(topic).ok_or_else(|| left_out(API, topic))?;
    response.map_err(|refusal| refused(API, topic, refusal))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_of_the_log_cleaner_is_copied_only_to_a_compacted_topic() {
        const KEPT: &str = "delete.retention.ms";
        let configs = |policy: &str, kept: &str| {
            let values = [("cleanup.policy", policy), (KEPT, kept)].into_iter();
            Configs::from_iter(
                values.map(|(key, value)| (key.into(), ConfigEntry::inherited(value.into()))),
            )
        };

        for (policy, copied) in [("delete", None), ("compact", Some("9223372036854775807"))] {
            let marked = to_be_copied(&configs(policy, "-1"), &configs(policy, "86400000"));
            let own = topic_configs(&marked).own;
            assert_eq!(own.get(KEPT).map(|value| &**value), copied, "{policy}");
        }
    }

    #[test]
    fn a_source_without_a_limit_for_decompressed_records_lifts_that_of_the_destination() {
        let (key, unlimited) = DECOMPRESSED_LIMIT;
        let configs = |limit: Option<&str>| {
            let entry = |limit: &str| (key.into(), ConfigEntry::inherited(limit.into()));
            Configs::from_iter(limit.map(entry))
        };

        for (source, destination, copied) in [
            (None, Some("1000"), Some(unlimited)),
            (Some("2000"), Some("1000"), Some("2000")),
            (None, Some(unlimited), None),
            (Some(unlimited), None, None),
        ] {
            let mut defaults = configs(destination);
            for entry in defaults.values_mut() {
                entry.default = entry.value.clone();
            }

            let own = topic_configs(&to_be_copied(&configs(source), &defaults)).own;
            assert_eq!(own.get(key).map(|value| &**value), copied, "{source:?}");
        }
    }
}
