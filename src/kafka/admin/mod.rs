//! Requests that create, change and describe topics and their configs, and that describe clusters
//! and groups. Must not retry, nor choose the broker: a caller may want the configs that are in
//! force at one broker.

pub mod acls;
pub mod permissions;
pub mod quotas;
pub mod source_topic;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, DescribeClusterRequest,
    DescribeClusterResponse, DescribeConfigsRequest, DescribeGroupsRequest,
    IncrementalAlterConfigsRequest,
};
use kafka_protocol::protocol::StrBytes;
use truemirror_domain::topics::configs::acts_otherwise;
use truemirror_domain::topics::desired::{SourceConfigs, Values, Wanted};
use truemirror_domain::types::TopicId;
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;
use uuid::Uuid;

use crate::network::connection::{Connection, RequestError};
use crate::offsets::{broker_message, broker_timeout_ms};

/// `ConfigResource.Type.TOPIC`.
const TOPIC: i8 = 2;
/// `ConfigResource.Type.BROKER`.
const BROKER: i8 = 4;

/// The refusal of a broker.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}{}", broker_message(message.as_deref()))]
pub struct Refusal {
    /// The error code.
    pub code: ErrorCode,
    /// The broker's message, if it sent one.
    pub message: Option<Arc<str>>,
}

/// True if a refusal passes by itself: an election is under way, a broker is slow, or some brokers
/// do not know a topic yet.
pub fn passes(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::NOT_CONTROLLER
            | ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::LEADER_NOT_AVAILABLE
    )
}

/// Why an administrative request failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// The broker did not answer.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The broker refused the request.
    #[error("{api} of {subject} was refused")]
    Refused {
        /// The name of the request.
        api: &'static str,
        /// The topic, the group, or whatever the request was about.
        subject: Arc<str>,
        /// The refusal.
        #[source]
        refusal: Refusal,
    },
    /// The response does not contain the topic or group that was requested.
    #[error("the answer to {api} does not contain {subject}")]
    LeftOut {
        /// The name of the request.
        api: &'static str,
        /// The topic, the group, or whatever the request was about.
        subject: Arc<str>,
    },
}

impl AdminError {
    /// The broker's error code, if it answered with one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { refusal, .. } => Some(refusal.code),
            Self::Request(_) | Self::LeftOut { .. } => None,
        }
    }
}

/// Reads the error code and the message of a response.
pub(crate) fn outcome(code: i16, message: Option<&StrBytes>) -> Result<(), Refusal> {
    let message = message.map(|message| message.as_str().into());
    let outcome = ErrorCode(code).ok();
    outcome.map_err(|code| Refusal { code, message })
}

pub(crate) fn granted(
    api: &'static str,
    subject: &str,
    code: i16,
    message: Option<&StrBytes>,
) -> Result<(), AdminError> {
    outcome(code, message).map_err(|refusal| refused(api, subject, refusal))
}

fn refused(api: &'static str, subject: &str, refusal: Refusal) -> AdminError {
    AdminError::Refused {
        api,
        subject: subject.into(),
        refusal,
    }
}

pub(crate) fn left_out(api: &'static str, subject: &str) -> AdminError {
    AdminError::LeftOut {
        api,
        subject: subject.into(),
    }
}

/// Where a config value comes from (`DescribeConfigsResponse.ConfigSource`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ConfigSource(pub i8);

impl ConfigSource {
    /// The value is set for this topic: `DYNAMIC_TOPIC_CONFIG`.
    pub const TOPIC: Self = Self(1);
}

/// One config value in force.
#[derive(Clone, Debug, PartialEq, Eq)]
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

/// The values in force for one resource, by name.
pub type Configs = BTreeMap<Arc<str>, ConfigEntry>;

/// The values in force, without keys that have no value, such as secrets.
pub fn effective(configs: &Configs) -> Values {
    let values = configs.iter();
    values
        .filter_map(|(key, entry)| Some((Arc::clone(key), entry.value.clone()?)))
        .collect()
}

/// All values in force for a topic, and the values that are set for the topic itself.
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

/// The configs that a destination topic needs, made from those of the source topic. A value from
/// the defaults of the source's brokers counts as set for the topic if the default at the
/// `destination` would delete, refuse or change other records.
pub fn to_be_copied(source: &Configs, destination: &Configs) -> Configs {
    let mut all = source.clone();
    for (key, entry) in &mut all {
        let default = destination
            .get(key)
            .and_then(|here| here.default.as_deref());
        let value = entry.value.as_deref();
        if value.is_some_and(|value| acts_otherwise(key, value, default)) {
            entry.source = ConfigSource::TOPIC;
        }
    }
    all
}

/// The broker's default for a config: the first value that is not set for the topic itself. Brokers
/// have some defaults in hours or minutes, which become milliseconds here.
fn default_of(config: &DescribeConfigsResourceResult) -> Option<Arc<str>> {
    let shared = |value: &Option<StrBytes>| Some(value.as_ref()?.as_str().into());
    if ConfigSource(config.config_source) != ConfigSource::TOPIC {
        return shared(&config.value);
    }
    let mut synonyms = config.synonyms.iter();
    let default = synonyms.find(|each| ConfigSource(each.source) != ConfigSource::TOPIC)?;
    let unit_ms = match default.name.rsplit('.').next() {
        Some("hours") => 3_600_000,
        Some("minutes") => 60_000,
        _ => return shared(&default.value),
    };
    let count: i64 = default.value.as_deref()?.parse().ok()?;
    let ms = count.saturating_mul(unit_ms).max(-1);
    Some(ms.to_string().into())
}

#[truemirror_host::boxed]
pub async fn describe(
    connection: &Connection,
    resource_type: i8,
    names: &[Arc<str>],
    keys: Option<&[&str]>,
    timeout: Duration,
) -> Result<Vec<(Arc<str>, Result<Configs, Refusal>)>, RequestError> {
    let keys: Option<Vec<_>> = keys.map(|keys| keys.iter().map(|key| text(key)).collect());
    let resources = names.iter().map(|name| {
        DescribeConfigsResource::default()
            .with_resource_type(resource_type)
            .with_resource_name(text(name))
            .with_configuration_keys(keys.clone())
    });
    let request = DescribeConfigsRequest::default()
        .with_resources(resources.collect())
        .with_include_synonyms(resource_type == TOPIC && keys.is_none());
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

/// Reads all config values in force for the topics, as the broker at the other end knows them.
/// Leaves out topics that the response does not contain.
///
/// # Errors
/// If the request as a whole has no response.
#[truemirror_host::boxed]
pub async fn describe_configs(
    connection: &Connection,
    topics: &[Arc<str>],
    timeout: Duration,
) -> Result<Vec<(Arc<str>, Result<Configs, Refusal>)>, RequestError> {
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
) -> Result<Vec<(Arc<str>, Result<Configs, Refusal>)>, RequestError> {
    describe(connection, TOPIC, topics, Some(keys), timeout).await
}

/// Reads all config values in force for the broker at the other end. `broker` must be its id.
///
/// # Errors
/// See [`AdminError`].
#[truemirror_host::boxed]
pub async fn describe_broker_configs(
    connection: &Connection,
    broker: truemirror_domain::types::BrokerId,
    timeout: Duration,
) -> Result<Configs, AdminError> {
    const API: &str = "DescribeConfigs";
    let name: Arc<str> = broker.to_string().into();
    let results = describe(connection, BROKER, &[Arc::clone(&name)], None, timeout).await?;
    let mut found = results.into_iter().filter(|(found, _)| *found == name);
    let (_, configs) = found.next().ok_or_else(|| left_out(API, &name))?;
    configs.map_err(|refusal| refused(API, &name, refusal))
}

/// Sets the named config values, `None` for the broker's default, and changes no others. The broker
/// changes each topic as a whole or not at all. Leaves out topics that the response does not
/// contain.
///
/// # Errors
/// If the request as a whole has no response.
pub async fn alter_topic_configs<'t>(
    connection: &Connection,
    topics: impl IntoIterator<Item = (&'t Arc<str>, &'t [Wanted])>,
    timeout: Duration,
) -> Result<BTreeMap<Arc<str>, Result<(), Refusal>>, RequestError> {
    alter_configs(connection, TOPIC, topics, false, timeout).await
}

pub(crate) async fn alter_configs<'r>(
    connection: &Connection,
    resource_type: i8,
    resources: impl IntoIterator<Item = (&'r Arc<str>, &'r [Wanted])>,
    validate_only: bool,
    timeout: Duration,
) -> Result<BTreeMap<Arc<str>, Result<(), Refusal>>, RequestError> {
    let resources = resources.into_iter().map(|(resource, changes)| {
        let configs = changes.iter().map(|(name, value)| {
            AlterableConfig::default()
                .with_name(text(name))
                // `AlterConfigOp.OpType`: SET, DELETE.
                .with_config_operation(if value.is_some() { 0 } else { 1 })
                .with_value(value.as_deref().map(text))
        });
        AlterConfigsResource::default()
            .with_resource_type(resource_type)
            .with_resource_name(text(resource))
            .with_configs(configs.collect())
    });
    let request = IncrementalAlterConfigsRequest::default()
        .with_resources(resources.collect())
        .with_validate_only(validate_only);
    let response = connection.call(&request, timeout).await?;
    let results = response.responses.into_iter().map(|result| {
        let outcome = outcome(result.error_code, result.error_message.as_ref());
        (result.resource_name.as_str().into(), outcome)
    });
    Ok(results.collect())
}

/// Like `alter_topic_configs`, for one topic.
///
/// # Errors
/// See [`AdminError`].
#[truemirror_host::boxed]
pub async fn incremental_alter_configs(
    connection: &Connection,
    topic: &Arc<str>,
    changes: &[Wanted],
    timeout: Duration,
) -> Result<(), AdminError> {
    alter_one(connection, topic, changes, false, timeout).await
}

/// Checks whether the broker would make these changes. Changes nothing.
pub async fn validate_topic_configs(
    connection: &Connection,
    topic: &Arc<str>,
    changes: &[Wanted],
    timeout: Duration,
) -> Result<(), AdminError> {
    alter_one(connection, topic, changes, true, timeout).await
}

async fn alter_one(
    connection: &Connection,
    topic: &Arc<str>,
    changes: &[Wanted],
    validate_only: bool,
    timeout: Duration,
) -> Result<(), AdminError> {
    const API: &str = "IncrementalAlterConfigs";
    let mut results = alter_configs(
        connection,
        TOPIC,
        [(topic, changes)],
        validate_only,
        timeout,
    )
    .await?;
    let response = results.remove(topic).ok_or_else(|| left_out(API, topic))?;
    response.map_err(|refusal| refused(API, topic, refusal))
}

/// A topic to be created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewTopic {
    /// Its name.
    pub name: Arc<str>,
    /// The number of partitions.
    pub partitions: i32,
    /// The number of replicas of each partition; -1 for the broker's default.
    pub replication_factor: i16,
    /// The config values that are set for the topic.
    pub configs: Vec<(Arc<str>, Arc<str>)>,
}

/// Creates a topic, or only checks whether the broker would create it. Returns the topic's id. The
/// id is zero before Kafka 2.8, and after a check no topic will have it.
///
/// # Errors
/// See [`AdminError`]; `TOPIC_ALREADY_EXISTS` if the topic exists.
#[truemirror_host::boxed]
pub async fn create_topic(
    connection: &Connection,
    topic: &NewTopic,
    validate_only: bool,
    timeout: Duration,
) -> Result<TopicId, AdminError> {
    let created = create(connection, topic, validate_only, timeout).await?;
    Ok(TopicId(created.topic_id.into_bytes()))
}

/// A topic as it would be created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Creatable {
    /// The number of replicas that each partition would have, if the broker says it.
    pub replication_factor: Option<i16>,
    /// The values that would be in force; empty if the broker does not say them.
    pub configs: Values,
}

/// Checks whether the broker would create a topic, and with which configs. Creates nothing.
///
/// # Errors
/// See [`AdminError`]; `TOPIC_ALREADY_EXISTS` if the topic exists.
pub async fn creatable_topic(
    connection: &Connection,
    topic: &NewTopic,
    timeout: Duration,
) -> Result<Creatable, AdminError> {
    let would_be = create(connection, topic, true, timeout).await?;
    let configs = would_be.configs.unwrap_or_default().into_iter();
    Ok(Creatable {
        replication_factor: Some(would_be.replication_factor).filter(|factor| *factor > 0),
        configs: configs
            .filter_map(|config| Some((config.name.as_str().into(), config.value?.as_str().into())))
            .collect(),
    })
}

fn creation(topics: &[NewTopic], timeout: Duration) -> CreateTopicsRequest {
    let topics = topics.iter().map(|topic| {
        let configs = topic.configs.iter().map(|(name, value)| {
            let config = CreatableTopicConfig::default().with_name(text(name));
            config.with_value(Some(text(value)))
        });
        CreatableTopic::default()
            .with_name(text(&topic.name))
            .with_num_partitions(topic.partitions)
            .with_replication_factor(topic.replication_factor)
            .with_configs(configs.collect())
    });
    CreateTopicsRequest::default()
        .with_topics(topics.collect())
        .with_timeout_ms(broker_timeout_ms(timeout))
}

/// Creates topics with one request. The broker refuses each topic by itself.
#[truemirror_host::boxed]
pub async fn create_topics(
    connection: &Connection,
    topics: &[NewTopic],
    timeout: Duration,
) -> Result<BTreeMap<Arc<str>, Result<(), Refusal>>, RequestError> {
    let results = connection
        .call(&creation(topics, timeout), timeout)
        .await?
        .topics
        .into_iter();
    Ok(results
        .map(|one| {
            (
                one.name.as_str().into(),
                outcome(one.error_code, one.error_message.as_ref()),
            )
        })
        .collect())
}

async fn create(
    connection: &Connection,
    topic: &NewTopic,
    validate_only: bool,
    timeout: Duration,
) -> Result<CreatableTopicResult, AdminError> {
    const API: &str = "CreateTopics";
    let request = creation(std::slice::from_ref(topic), timeout).with_validate_only(validate_only);
    let response = connection.call(&request, timeout).await?;
    let mut results = response.topics.into_iter();
    let result = results
        .find(|result| result.name.as_str() == &*topic.name)
        .ok_or_else(|| left_out(API, &topic.name))?;
    let message = result.error_message.as_ref();
    granted(API, &topic.name, result.error_code, message)?;
    Ok(result)
}

/// Adds partitions to a topic, up to `count`.
///
/// # Errors
/// See [`AdminError`].
pub async fn create_partitions(
    connection: &Connection,
    topic: &str,
    count: i32,
    timeout: Duration,
) -> Result<(), AdminError> {
    const API: &str = "CreatePartitions";
    let more = CreatePartitionsTopic::default().with_name(text(topic));
    let request = CreatePartitionsRequest::default()
        .with_topics(vec![more.with_count(count).with_assignments(None)])
        .with_timeout_ms(broker_timeout_ms(timeout));
    let response = connection.call(&request, timeout).await?;
    let mut results = response.results.into_iter();
    let result = results
        .find(|result| result.name.as_str() == topic)
        .ok_or_else(|| left_out(API, topic))?;
    let message = result.error_message.as_ref();
    granted(API, topic, result.error_code, message)
}

/// Deletes the topic with this id. `topic` is its name for errors. A newer topic of the same name
/// stays.
///
/// # Errors
/// See [`AdminError`]; `UNKNOWN_TOPIC_ID` if the topic is gone.
pub async fn delete_topic(
    connection: &Connection,
    topic: &str,
    topic_id: TopicId,
    timeout: Duration,
) -> Result<(), AdminError> {
    const API: &str = "DeleteTopics";
    let topic_id = Uuid::from_bytes(topic_id.0);
    let gone = DeleteTopicState::default();
    let request = DeleteTopicsRequest::default()
        .with_topics(vec![gone.with_topic_id(topic_id)])
        .with_timeout_ms(broker_timeout_ms(timeout));
    let response = connection.call(&request, timeout).await?;
    let mut results = response.responses.into_iter();
    let result = results
        .find(|result| result.topic_id == topic_id)
        .ok_or_else(|| left_out(API, topic))?;
    let message = result.error_message.as_ref();
    granted(API, topic, result.error_code, message)
}

/// Reads the cluster's id, its brokers and our rights on the cluster (a bit for each
/// `AclOperation`).
///
/// # Errors
/// See [`AdminError`].
pub async fn describe_cluster(
    connection: &Connection,
    timeout: Duration,
) -> Result<DescribeClusterResponse, AdminError> {
    let request =
        DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    let response = connection.call(&request, timeout).await?;
    let message = response.error_message.as_ref();
    granted(
        "DescribeCluster",
        "the cluster",
        response.error_code,
        message,
    )?;
    Ok(response)
}

/// Describes a group, with our rights on it (a bit for each `AclOperation`). A group that was never
/// used has the state `Dead` and no members. Unlike FindCoordinator, this request never makes
/// brokers create `__consumer_offsets`.
///
/// # Errors
/// See [`AdminError`]; `NOT_COORDINATOR` or `COORDINATOR_NOT_AVAILABLE` from all brokers but the
/// group's coordinator.
pub async fn describe_group(
    connection: &Connection,
    group_id: &Arc<str>,
    timeout: Duration,
) -> Result<DescribedGroup, AdminError> {
    const API: &str = "DescribeGroups";
    let results = describe_groups(connection, std::slice::from_ref(group_id), timeout).await?;
    let mut results = results.into_iter();
    let response = results
        .find(|response| response.group_id.as_str() == &**group_id)
        .ok_or_else(|| left_out(API, group_id))?;
    granted(API, group_id, response.error_code, None)?;
    Ok(response)
}

/// Like `describe_group`, for several groups. Each group in the response has its own error code.
///
/// # Errors
/// If the request as a whole has no response.
pub async fn describe_groups(
    connection: &Connection,
    group_ids: &[Arc<str>],
    timeout: Duration,
) -> Result<Vec<DescribedGroup>, RequestError> {
    let request = DescribeGroupsRequest::default()
        .with_groups(group_ids.iter().map(|group| text(group)).collect())
        .with_include_authorized_operations(true);
    Ok(connection.call(&request, timeout).await?.groups)
}
