//! The topics of the in-memory Kafka cluster and their configs, with the Metadata and admin
//! requests that describe and change them.

use std::sync::Arc;

use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use truemirror_domain::access::acls::ResourceType;
use truemirror_domain::types::TopicId;
use truemirror_host::random::random;
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;
use uuid::Uuid;

use super::acls::ALL_OPERATIONS;
pub(crate) use super::defaults::Configs;
use super::defaults::{DEFAULT, OWN, SET, configs};
use super::group_configs::GROUP;
use super::partition::{NO_LEADER, Partition};
use super::{RecordRemoval, State, TRUEMIRROR};

/// `ConfigResource.Type`.
const TOPIC: i8 = 2;
const BROKER_RESOURCE: i8 = 4;

/// The bits of these `AclOperation`s.
const WRITE: i32 = 1 << 4;
const CREATE: i32 = 1 << 5;
const ALTER: i32 = 1 << 7;

/// The brokers list this setting if it is set, but never show its value.
const OPEN_BY_DEFAULT: &str = "allow.everyone.if.no.acl.found";

#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) id: TopicId,
    /// The values that are set for the topic itself.
    pub(crate) configs: Configs,
    pub(crate) partitions: Vec<Partition>,
}

fn broker_configs() -> Configs {
    configs([
        ("authorizer.class.name", ""),
        ("inter.broker.listener.name", "PLAINTEXT"),
        ("listeners", "PLAINTEXT://:9092,CLIENTS://:9094"),
        ("process.roles", "broker"),
        ("producer.id.expiration.ms", "86400000"),
    ])
}

impl State {
    pub(crate) fn create_topic(
        &mut self,
        name: &str,
        partitions: usize,
        configs: Configs,
    ) -> TopicId {
        let topic = Topic {
            id: TopicId(random()),
            configs,
            partitions: Vec::new(),
        };
        if !self.topics.contains_key(name) {
            self.topics.insert(name.into(), topic);
            self.add_partitions_up_to(name, partitions);
        }
        self.topics[name].id
    }

    /// Adds partitions until the topic has `count`, each with a replica on every broker. The first
    /// two partitions have the same leader, so that clients handle both in the same requests.
    pub(crate) fn add_partitions_up_to(&mut self, name: &str, count: usize) {
        let electorate = self.electorate();
        let first = self.topics.len();
        let partitions = &mut self.topics.get_mut(name).unwrap().partitions;
        for index in partitions.len()..count {
            let ring = self.brokers.keys().copied().cycle().skip(first + index / 2);
            partitions.push(Partition::new(
                ring.take(self.brokers.len()).collect(),
                &electorate,
            ));
        }
    }

    /// Removes a topic, and with it the offsets that groups have committed.
    pub(crate) fn delete_topic(&mut self, name: &str) {
        self.topics.remove(name);
        for group in self.groups.values_mut() {
            group
                .offsets
                .retain(|partition, _| *partition.topic != *name);
        }
    }

    /// Returns the effective value of a topic config.
    pub(crate) fn config(&self, topic: &str, key: &str) -> &str {
        let own = self.topics[topic].configs.get(key);
        own.unwrap_or_else(|| &self.defaults[key])
    }

    /// The name of a topic that a request gives by name or by id.
    pub(super) fn name_of(&self, name: &Arc<str>, id: TopicId) -> Result<Arc<str>, ErrorCode> {
        if id.is_zero() {
            return Ok(Arc::clone(name));
        }

        let named = self.topics.iter().find(|(_, topic)| topic.id == id);
        let (name, _) = named.ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        Ok(Arc::clone(name))
    }

    fn shown_id(&self, id: TopicId) -> Uuid {
        if self.has_no_topic_ids {
            Uuid::nil()
        } else {
            Uuid::from_bytes(id.0)
        }
    }

    pub(super) fn metadata(&mut self, broker: i32, request: MetadataRequest) -> MetadataResponse {
        let names: Vec<TopicName> = match request.topics {
            Some(topics) => topics.into_iter().filter_map(|topic| topic.name).collect(),
            None => {
                let visible = self.topics.keys().filter(|name| !self.is_hidden(name));
                visible.map(|name| text(name)).collect()
            }
        };

        if request.allow_auto_topic_creation
            && let Some(partitions) = self.auto_created_partitions
        {
            for name in &names {
                self.create_topic(name, partitions, Configs::new());
            }
        }

        let topics = names.into_iter().map(|name| {
            let shown = MetadataResponseTopic::default().with_name(Some(name.clone()));
            if self.is_hidden(&name) {
                return shown.with_error_code(ErrorCode::TOPIC_AUTHORIZATION_FAILED.0);
            }

            let operations = if request.include_topic_authorized_operations {
                self.authorized_operations_on(name.as_str())
            } else {
                i32::MIN
            };
            let shown = shown
                .with_topic_authorized_operations(operations)
                .with_is_internal(self.is_internal(broker, &name));
            let Some(topic) = self.topics.get(name.as_str()) else {
                return shown.with_error_code(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0);
            };

            let ids = |ids: &[i32]| ids.iter().map(|id| BrokerId(*id)).collect();
            let partitions = (0..).zip(&topic.partitions).map(|(index, partition)| {
                let error = match partition.leader {
                    NO_LEADER => ErrorCode::LEADER_NOT_AVAILABLE,
                    _ => ErrorCode::NONE,
                };
                MetadataResponsePartition::default()
                    .with_error_code(error.0)
                    .with_partition_index(index)
                    .with_leader_id(partition.leader.into())
                    .with_leader_epoch(partition.epoch.0)
                    .with_replica_nodes(ids(&partition.replicas))
                    .with_isr_nodes(ids(&partition.isr))
            });

            shown
                .with_topic_id(self.shown_id(topic.id))
                .with_partitions(partitions.collect())
        });

        let guest = self.guest.as_ref().filter(|guest| !guest.is_fenced);
        let guest = guest.map(|guest| (guest.id, guest.port));
        let brokers = self
            .live_brokers()
            .into_iter()
            .map(|id| (id, self.port_of(id)))
            .chain(guest);
        let brokers = brokers.map(|(id, port)| {
            MetadataResponseBroker::default()
                .with_node_id(id.into())
                .with_host(self.name.into())
                .with_port(port.into())
        });

        MetadataResponse::default()
            .with_cluster_id(Some(text(&self.cluster_id)))
            .with_controller_id(self.coordinator.into())
            .with_brokers(brokers.collect())
            .with_topics(topics.collect())
    }

    /// The operations on a topic that truemirror is authorized for.
    fn authorized_operations_on(&self, topic: &str) -> i32 {
        let operations = self.authorized_operations((ResourceType::Topic, topic));
        if self.create_denied.contains(topic) {
            operations & !CREATE
        } else if self.denies_write(topic, TRUEMIRROR) {
            operations & !WRITE
        } else {
            operations
        }
    }

    pub(super) fn describe_cluster(
        &self,
        request: DescribeClusterRequest,
    ) -> DescribeClusterResponse {
        let guest = self.guest.iter();
        let guest = guest.map(|guest| (guest.id, &*guest.host, guest.port, guest.is_fenced));
        let brokers = self
            .brokers
            .iter()
            .map(|(id, is_up)| (*id, self.name, self.port_of(*id), !*is_up.borrow()))
            .chain(guest);
        let brokers =
            brokers.filter(|(.., is_fenced)| request.include_fenced_brokers || !is_fenced);
        let brokers = brokers.map(|(id, host, port, is_fenced)| {
            DescribeClusterBroker::default()
                .with_broker_id(id.into())
                .with_host(text(host))
                .with_port(port.into())
                .with_is_fenced(is_fenced)
        });

        let mut operations = ALL_OPERATIONS;
        if !self.create_denied.is_empty() {
            operations &= !CREATE;
        }
        if self.alter_denied {
            operations &= !ALTER;
        }
        DescribeClusterResponse::default()
            .with_cluster_id(text(&self.cluster_id))
            .with_controller_id(self.coordinator.into())
            .with_brokers(brokers.collect())
            .with_cluster_authorized_operations(operations)
    }

    pub(super) fn describe_configs(
        &self,
        request: DescribeConfigsRequest,
    ) -> DescribeConfigsResponse {
        let none = Configs::new();
        let mut of_broker = broker_configs();
        of_broker.extend(self.cleaner_configs());
        if self.is_open {
            of_broker.insert(OPEN_BY_DEFAULT.into(), "true".into());
        }

        let results = request.resources.into_iter().map(|resource| {
            let result = DescribeConfigsResult::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone());
            let topic = self.topics.get(resource.resource_name.as_str());
            let (own, defaults) = match (resource.resource_type, topic) {
                (TOPIC, Some(topic)) => (&topic.configs, &self.defaults),
                (TOPIC, None) => {
                    return result.with_error_code(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0);
                }
                (GROUP, _) => return self.describe_group_configs(result),
                (BROKER_RESOURCE, _) => (&none, &of_broker),
                _ => (&none, &none),
            };

            let keys = resource.configuration_keys.unwrap_or_default();
            let is_requested =
                |key: &str| keys.is_empty() || keys.iter().any(|named| **named == *key);
            let requested = defaults.iter().filter(|(key, _)| is_requested(key));
            let configs = requested.map(|(key, default)| {
                let synonyms = request.include_synonyms.then(|| self.synonyms(key, own));
                let is_sensitive = key == OPEN_BY_DEFAULT;
                let value = own.get(key).unwrap_or(default);
                DescribeConfigsResourceResult::default()
                    .with_name(text(key))
                    .with_is_sensitive(is_sensitive)
                    .with_value((!is_sensitive).then(|| text(value)))
                    .with_config_source(if own.contains_key(key) { OWN } else { DEFAULT })
                    .with_synonyms(synonyms.unwrap_or_default())
            });
            result.with_configs(configs.collect())
        });
        DescribeConfigsResponse::default().with_results(results.collect())
    }

    pub(super) fn alter_configs(
        &mut self,
        request: IncrementalAlterConfigsRequest,
    ) -> IncrementalAlterConfigsResponse {
        let responses = request.resources.into_iter().map(|resource| {
            let mut keys = resource.configs.iter().map(|config| config.name.as_str());
            let changes_fixed_config = keys.clone().any(|key| self.fixed_configs.contains(key));
            let code = match self.topics.get_mut(resource.resource_name.as_str()) {
                _ if resource.resource_type == GROUP => self
                    .alter_group_configs(&resource, request.validate_only)
                    .err()
                    .unwrap_or_default(),
                None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                Some(_) if !keys.all(|key| self.defaults.contains_key(key)) => {
                    ErrorCode::INVALID_CONFIG
                }
                Some(_) if changes_fixed_config => ErrorCode::POLICY_VIOLATION,
                Some(_) if request.validate_only => ErrorCode::NONE,
                Some(_) if self.fails_config_changes => ErrorCode::REQUEST_TIMED_OUT,
                Some(topic) => {
                    self.config_changes += 1;
                    for config in &resource.configs {
                        let key = config.name.to_string();
                        match &config.value {
                            Some(value) if config.config_operation == SET => {
                                topic.configs.insert(key, value.to_string())
                            }
                            Some(_) | None if self.stale_configs.contains(&*key) => None,
                            Some(_) | None => topic.configs.remove(&key),
                        };
                    }
                    ErrorCode::NONE
                }
            };

            AlterConfigsResourceResponse::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name)
                .with_error_code(code.0)
        });
        IncrementalAlterConfigsResponse::default().with_responses(responses.collect())
    }

    pub(super) fn describe_log_dirs(
        &mut self,
        broker: i32,
        request: DescribeLogDirsRequest,
    ) -> DescribeLogDirsResponse {
        let mut topics = Vec::new();
        for requested in request.topics.unwrap() {
            let sizes = requested.partitions.iter().filter_map(|index| {
                let log = &self.partition(&requested.topic, *index).ok()?.log;
                let (bytes, _) = log.read(log.start()..log.end(), usize::MAX);
                Some(
                    DescribeLogDirsPartition::default()
                        .with_partition_index(*index)
                        .with_partition_size(bytes.len().try_into().unwrap()),
                )
            });
            let topic = DescribeLogDirsTopic::default().with_partitions(sizes.collect());
            topics.push(topic.with_name(requested.topic));
        }

        let directory = DescribeLogDirsResult::default()
            .with_topics(topics)
            .with_is_cordoned(self.cordoned.contains(&broker));
        DescribeLogDirsResponse::default().with_results(vec![directory])
    }

    pub(super) fn create_topics(&mut self, request: CreateTopicsRequest) -> CreateTopicsResponse {
        let results = request.topics.into_iter().map(|new| {
            let result = CreatableTopicResult::default().with_name(new.name.clone());
            let value = |value: Option<StrBytes>| value.unwrap().to_string();
            let own = new.configs.into_iter();
            let own: Configs = own
                .map(|config| (config.name.to_string(), value(config.value)))
                .collect();

            let refusal = if self.create_denied.contains(new.name.as_str()) {
                ErrorCode::TOPIC_AUTHORIZATION_FAILED
            } else if self.topics.contains_key(new.name.as_str()) {
                ErrorCode::TOPIC_ALREADY_EXISTS
            } else if !own.keys().all(|key| self.defaults.contains_key(key)) {
                ErrorCode::INVALID_CONFIG
            } else {
                ErrorCode::NONE
            };
            if !refusal.is_none() {
                return result.with_error_code(refusal.0);
            }

            let in_force = self.defaults.iter().map(|(key, default)| {
                CreatableTopicConfigs::default()
                    .with_name(text(key))
                    .with_value(Some(text(own.get(key).unwrap_or(default))))
            });
            let result = result
                .with_num_partitions(new.num_partitions)
                .with_replication_factor(self.brokers.len().try_into().unwrap())
                .with_configs(Some(in_force.collect()));
            if request.validate_only {
                return result;
            }

            let id = self.create_topic(&new.name, new.num_partitions.try_into().unwrap(), own);
            result.with_topic_id(self.shown_id(id))
        });
        CreateTopicsResponse::default().with_topics(results.collect())
    }

    pub(super) fn create_partitions(
        &mut self,
        request: CreatePartitionsRequest,
    ) -> CreatePartitionsResponse {
        let results = request.topics.into_iter().map(|requested| {
            let count = usize::try_from(requested.count).unwrap();
            let code = match self.topics.get_mut(requested.name.as_str()) {
                None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                Some(topic) if count <= topic.partitions.len() => ErrorCode::INVALID_PARTITIONS,
                Some(_) if request.validate_only => ErrorCode::NONE,
                Some(_) => {
                    self.add_partitions_up_to(&requested.name, count);
                    ErrorCode::NONE
                }
            };
            let result = CreatePartitionsTopicResult::default().with_name(requested.name);
            result.with_error_code(code.0)
        });
        CreatePartitionsResponse::default().with_results(results.collect())
    }

    pub(super) fn delete_topics(&mut self, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
        let results = request.topics.into_iter().map(|requested| {
            let result = DeletableTopicResult::default().with_topic_id(requested.topic_id);
            match self.name_of(&"".into(), TopicId(requested.topic_id.into_bytes())) {
                Ok(name) => {
                    self.delete_topic(&name);
                    self.destroyed.insert((name, RecordRemoval::Deleted));
                    result
                }
                Err(code) => result.with_error_code(code.0),
            }
        });
        DeleteTopicsResponse::default().with_responses(results.collect())
    }
}
