//! The CreateTopics, CreatePartitions and DeleteTopics requests. Each function sends one request on
//! the given connection. Retries are up to the caller.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest};
use truemirror_domain::topics::desired::Values;
use truemirror_domain::types::TopicId;
use truemirror_wire::api::admin::text;
use uuid::Uuid;

use super::errors::{AdminError, Refusal, ensure_accepted, left_out, outcome};
use crate::network::connection::{Connection, RequestError};
use crate::offsets::broker_timeout_ms;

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

/// Creates a topic, or only validates the creation. Returns the topic's ID. The ID is zero before
/// Kafka 2.8, and with `validate_only` no topic will have it.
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
    let created = create_one(connection, topic, validate_only, timeout).await?;
    Ok(TopicId(created.topic_id.into_bytes()))
}

/// A topic as it would be created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Creatable {
    /// The number of replicas that each partition would have, if the broker reports it.
    pub replication_factor: Option<i16>,
    /// The effective configs that the topic would have. Empty if the broker does not report them.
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
    let would_be = create_one(connection, topic, true, timeout).await?;
    let configs = would_be.configs.unwrap_or_default().into_iter();
    Ok(Creatable {
        replication_factor: Some(would_be.replication_factor).filter(|factor| *factor > 0),
        configs: configs
            .filter_map(|config| Some((config.name.as_str().into(), config.value?.as_str().into())))
            .collect(),
    })
}

fn creation_request(topics: &[NewTopic], timeout: Duration) -> CreateTopicsRequest {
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

/// Creates topics with one request. The broker accepts or rejects each topic individually.
#[truemirror_host::boxed]
pub async fn create_topics(
    connection: &Connection,
    topics: &[NewTopic],
    timeout: Duration,
) -> Result<BTreeMap<Arc<str>, Result<(), Refusal>>, RequestError> {
    let request = creation_request(topics, timeout);
    let response = connection.call(&request, timeout).await?;

    let results = response.topics.into_iter().map(|result| {
        let outcome = outcome(result.error_code, result.error_message.as_ref());
        (result.name.as_str().into(), outcome)
    });
    Ok(results.collect())
}

async fn create_one(
    connection: &Connection,
    topic: &NewTopic,
    validate_only: bool,
    timeout: Duration,
) -> Result<CreatableTopicResult, AdminError> {
    const API: &str = "CreateTopics";
    let request =
        creation_request(std::slice::from_ref(topic), timeout).with_validate_only(validate_only);

    let response = connection.call(&request, timeout).await?;
    let mut results = response.topics.into_iter();
    let result = results
        .find(|result| result.name.as_str() == &*topic.name)
        .ok_or_else(|| left_out(API, &topic.name))?;
    let message = result.error_message.as_ref();
    ensure_accepted(API, &topic.name, result.error_code, message)?;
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
    let grown = CreatePartitionsTopic::default().with_name(text(topic));
    let request = CreatePartitionsRequest::default()
        .with_topics(vec![grown.with_count(count).with_assignments(None)])
        .with_timeout_ms(broker_timeout_ms(timeout));

    let response = connection.call(&request, timeout).await?;
    let mut results = response.results.into_iter();
    let result = results
        .find(|result| result.name.as_str() == topic)
        .ok_or_else(|| left_out(API, topic))?;
    let message = result.error_message.as_ref();
    ensure_accepted(API, topic, result.error_code, message)
}

/// Deletes the topic with this ID, so a newer topic of the same name is safe. `topic` is its name
/// for error messages. The caller must know that the records may go: the daemon's callers take a
/// `Clearance`, and `drill` deletes only its own topic.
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
    let deletion = DeleteTopicState::default();
    let request = DeleteTopicsRequest::default()
        .with_topics(vec![deletion.with_topic_id(topic_id)])
        .with_timeout_ms(broker_timeout_ms(timeout));

    let response = connection.call(&request, timeout).await?;
    let mut results = response.responses.into_iter();
    let result = results
        .find(|result| result.topic_id == topic_id)
        .ok_or_else(|| left_out(API, topic))?;
    let message = result.error_message.as_ref();
    ensure_accepted(API, topic, result.error_code, message)
}
