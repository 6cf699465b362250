//! Decides whether a source topic has to be created on the destination or needs more partitions
//! there, and with which configs. The caller sends the requests.

use std::sync::Arc;

use super::held::held_configs;
use super::values::{SourceConfigs, Values, is_copied};

/// The next step to give a destination topic the partitions of the source topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicAction {
    /// Create the topic as [`creation`] describes.
    Create,
    /// Add partitions.
    Grow {
        /// The new number of partitions.
        to: i32,
    },
    /// Nothing to do.
    Nothing,
    /// The destination topic has too many partitions.
    Refuse {
        /// The cause and the remedy.
        reason: String,
    },
}

/// The step for a topic with `source` partitions at the source and `destination` partitions at the
/// destination (`None`: it does not exist). A surplus partition is an error: Kafka cannot remove
/// partitions (`INVALID_PARTITIONS`), and keys would go to other partitions than at the source.
pub fn next_step(source: i32, destination: Option<i32>) -> TopicAction {
    match destination {
        None => TopicAction::Create,
        Some(existing) if existing < source => TopicAction::Grow { to: source },
        Some(existing) if existing == source => TopicAction::Nothing,
        Some(existing) => TopicAction::Refuse {
            reason: format!(
                "the destination topic has {existing} partitions, the source's has {source}: add \
                 partitions at the source, or exclude the topic, or first save its records and \
                 then delete the destination topic. If the deleted topic returns at once, a \
                 client creates it (auto.create.topics.enable): stop that client first"
            ),
        },
    }
}

/// Settings for new destination topics.
#[derive(Clone, Copy)]
pub struct Policy<'a> {
    /// Returns true for the config keys that are not copied from the source.
    pub config_exclude: &'a dyn Fn(&str) -> bool,
    /// Replicas of each partition; -1: the destination's default.
    pub replication_factor: i16,
}

impl std::fmt::Debug for Policy<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Policy")
            .field("replication_factor", &self.replication_factor)
            .finish_non_exhaustive()
    }
}

/// A topic to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Creation {
    /// The partition count of the source topic.
    pub partitions: i32,
    /// Replicas of each; -1: the destination's default.
    pub replication_factor: i16,
    /// Config values to set on the topic.
    pub configs: Values,
}

/// Describes a new destination topic. It gets the [synced](is_copied) configs of the source.
/// truemirror also overrides some configs while it mirrors a topic, for example with unlimited
/// retention. The overrides that all broker versions know are set at creation, and the others
/// later, before mirroring begins.
pub fn creation(partitions: i32, source: &SourceConfigs, policy: Policy<'_>) -> Creation {
    let mut configs: Values = source
        .own
        .iter()
        .filter(|(key, _)| is_copied(key, policy.config_exclude))
        .map(|(key, value)| (Arc::clone(key), Arc::clone(value)))
        .collect();

    for (key, rule) in held_configs(&source.effective, &Values::new()) {
        if !(policy.config_exclude)(&key) {
            configs.insert(key, rule.value());
        }
    }

    Creation {
        partitions,
        replication_factor: policy.replication_factor,
        configs,
    }
}
