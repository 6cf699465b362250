//! Describes each kind of topic that truemirror creates (a mirrored topic, the state topic, and
//! other topics for its own data) as a `WantedTopic`: the configs that it should have, and which of
//! them are required. If the cluster's topic policy rejects the others, the topic is created
//! without them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tracing::warn;
use truemirror_domain::state_topic::values::{new_configs, new_replicas, required_keys};
use truemirror_domain::topics::desired::{
    HeldRule, MAX_MESSAGE_BYTES, Policy, SourceConfigs, Values, creation, held_configs,
    missing_holds,
};
use truemirror_domain::types::TopicId;

use super::configs::{Configs, default_values, effective};
use super::errors::AdminError;
use super::negotiation::{KnownBatchLimit, Negotiator, WantedTopic};
use super::topics::{NewTopic, create_topic};
use crate::network::connection::Connection;

/// What to tell an operator who does not administer the cluster, if its policy rejects a topic that
/// truemirror must create.
pub const POLICY_ADVICE: &str = "ask the cluster's operator to allow this in its policy \
                                 (create.topic.policy.class.name, alter.config.policy.class.name)";

/// The inputs for creating the destination topic of a newly mirrored topic.
pub struct NewCopy<'a> {
    pub name: &'a Arc<str>,
    pub partitions: i32,
    pub source: &'a SourceConfigs,
    /// The configs of any existing topic on the destination. They reveal the broker defaults there.
    pub defaults: &'a Configs,
    /// True for a config that the mirror is configured not to set on the destination.
    pub is_excluded: &'a (dyn Fn(&str) -> bool + Sync),
    pub replication_factor: i16,
    /// The lowest replication factor to fall back to if the cluster rejects the wanted one.
    pub fewest_replicas: i16,
    /// The tiered storage configs for the new topic.
    pub tiering: Values,
}

impl NewCopy<'_> {
    /// The config overrides that apply while the topic is mirrored. Some of them exist only in
    /// certain broker versions, which `defaults` reveals. Including those in the CreateTopics
    /// request saves a separate AlterConfigs request after the creation.
    pub fn overrides(&self) -> BTreeMap<Arc<str>, HeldRule> {
        let in_all_versions = held_configs(&self.source.effective, &Values::new());
        let mut overrides = held_configs(&self.source.effective, &effective(self.defaults));
        overrides.retain(|key, _| in_all_versions.contains_key(key) || !(self.is_excluded)(key));
        overrides
    }

    pub fn wanted(&self) -> WantedTopic {
        let policy = Policy {
            config_exclude: self.is_excluded,
            replication_factor: self.replication_factor,
        };
        let mut overrides = self.overrides();
        overrides.retain(|key, _| !(self.is_excluded)(key));

        let mut configs = creation(self.partitions, self.source, policy).configs;
        configs.extend(
            overrides
                .iter()
                .map(|(key, rule)| (Arc::clone(key), rule.value())),
        );
        configs.extend(self.tiering.clone());

        let inherited = default_values(self.defaults);
        let missing = missing_holds(&overrides, &inherited).into_iter();

        WantedTopic {
            topic: NewTopic {
                name: Arc::clone(self.name),
                partitions: self.partitions,
                replication_factor: self.replication_factor,
                configs: configs.into_iter().collect(),
            },
            required: missing
                .map(|(key, _)| key)
                .filter(|key| &**key != MAX_MESSAGE_BYTES)
                .collect(),
            fewest_replicas: self.fewest_replicas,
        }
    }
}

impl WantedTopic {
    /// A topic for truemirror's own data, which requires all of its configs except
    /// `max.message.bytes`.
    pub fn own(topic: NewTopic) -> Self {
        let keys = topic.configs.iter().map(|(key, _)| Arc::clone(key));
        Self {
            required: keys.filter(|key| &**key != MAX_MESSAGE_BYTES).collect(),
            fewest_replicas: 1,
            topic,
        }
    }

    /// The state topic. Its replication factor is at most the number of running `brokers`.
    pub fn state_topic(
        name: &str,
        partitions: i32,
        replication_factor: i16,
        brokers: usize,
    ) -> Self {
        Self {
            topic: NewTopic {
                name: name.into(),
                partitions,
                replication_factor: new_replicas(replication_factor, brokers),
                configs: new_configs(),
            },
            required: required_keys().map(Arc::from).collect(),
            fewest_replicas: 1,
        }
    }

    /// Creates a single topic. If the cluster rejects it, creates the closest accepted match, and
    /// logs each value that was given up.
    #[truemirror_host::boxed]
    pub async fn create(
        &self,
        controller: &Connection,
        timeout: Duration,
    ) -> Result<TopicId, AdminError> {
        let validate_only = false;
        match create_topic(controller, &self.topic, validate_only, timeout).await {
            Err(error) if error.is_config_error() => {}
            created => return created,
        }

        let negotiator = Negotiator {
            connection: controller,
            timeout,
            known_limit: &KnownBatchLimit::default(),
        };
        let accepted = negotiator.new_topic(self).await?;
        let topic_id = create_topic(controller, &accepted.topic, validate_only, timeout).await?;

        for concession in accepted.concessions {
            warn!(
                topic = %self.topic.name,
                "the cluster rejects a setting, so the topic was created with {concession}"
            );
        }
        Ok(topic_id)
    }
}
