//! Creates the state topic or validates an existing one. Also detects when that topic is deleted or
//! recreated.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use truemirror_domain::state_topic::name::{DEFAULT, SUCCESSOR};
use truemirror_domain::state_topic::values::unfit_configs;
use truemirror_domain::types::TopicId;
use truemirror_kafka::admin::negotiation::WantedTopic;
use truemirror_kafka::admin::{AdminError, describe_configs};
use truemirror_kafka::cluster::{Cluster, ClusterError, TopicMetadata, Topics};
use truemirror_kafka::network::connection::RequestError;
use truemirror_wire::error_code::ErrorCode;

/// Pause before the second check of a missing topic. A broker that has just started knows all
/// topics by then.
const CHECK_PAUSE: Duration = Duration::from_secs(1);

/// The settings of the state topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateTopic {
    /// Its name.
    pub name: Arc<str>,
    /// Its number of partitions.
    pub partitions: i32,
    /// Replicas of each partition; fewer if the cluster has fewer brokers.
    pub replication_factor: i16,
}

/// The current and earlier topic IDs of the state topic. They tell a recreated topic from the
/// deleted one of the same name.
#[derive(Debug, Default)]
pub(super) struct TopicIds {
    current: Option<TopicId>,
    /// Ids of deleted topics. A lagging broker may still show them.
    past: BTreeSet<TopicId>,
}

impl TopicIds {
    /// Records the id of the existing topic. True if it is a new topic with another log.
    pub(super) fn replace_current(&mut self, id: TopicId) -> bool {
        match self.current.replace(id) {
            // The same topic as before. A zero ID proves nothing, because the cluster has no topic
            // IDs: a topic that reappears there counts as new.
            Some(before) if before == id && !id.is_zero() => false,
            before => {
                self.past.extend(before.filter(|before| !before.is_zero()));
                true
            }
        }
    }

    /// True if this metadata proves that the current topic is gone. Other errors and partitions
    /// without a leader prove nothing.
    fn is_lost_by(&self, metadata: &TopicMetadata) -> bool {
        let is_replaced = |current: TopicId| {
            !current.may_be(metadata.topic_id) && !self.past.contains(&metadata.topic_id)
        };
        match metadata.error {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => self.current.is_some(),
            ErrorCode::NONE => self.current.is_some_and(is_replaced),
            _ => false,
        }
    }
}

/// Returns when the topic is certainly gone: two metadata responses in a row, with a pause between
/// them, must show it. So a starting broker, an election or an unreachable cluster does not count.
pub(super) async fn until_lost(cluster: &Cluster, name: &Arc<str>, ids: &TopicIds) {
    let is_lost = |topic: Option<&TopicMetadata>| topic.is_some_and(|topic| ids.is_lost_by(topic));
    let mut leaders = cluster.watch();
    loop {
        let suspected = leaders.wait_for(|metadata| is_lost(metadata.topics.get(name)));
        if suspected.await.is_err() {
            return std::future::pending().await;
        }

        let check = async || {
            let response = cluster.refresh(Topics::Named(vec![Arc::clone(name)])).await;
            response.is_ok_and(|metadata| is_lost(metadata.topics.get(name)))
        };
        let lost = check().await;
        sleep(CHECK_PAUSE).await;
        if lost && check().await {
            return;
        }
    }
}

/// Returns when an upgrade of the cluster has given a topic ID to a state topic that had none.
pub(super) async fn until_first_id(cluster: &Cluster, name: &Arc<str>, known: TopicId) {
    let mut leaders = cluster.watch();
    let has_id = leaders.wait_for(|metadata| known.lacks(metadata.topic_id(name)));
    if has_id.await.is_err() {
        return std::future::pending().await;
    }

    // During a rolling upgrade, some brokers still show no ID, so this can happen repeatedly. The
    // caller reloads the topic each time, and the pause limits how often.
    sleep(CHECK_PAUSE).await;
}

/// Why the state topic cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StateTopicError {
    /// The cluster is not responding.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// A broker did not respond.
    #[error("a destination broker did not respond")]
    Request(#[from] RequestError),
    /// The broker rejects the request to create or describe it.
    #[error("cannot prepare the state topic {name}")]
    Admin {
        /// Its name.
        name: Arc<str>,
        /// Why.
        #[source]
        source: AdminError,
    },
    /// Its partition count differs from the configured one.
    #[error(
        "the state topic {name} has {found} partitions, but state.partitions is {wanted}; the \
         number cannot change after the first start: set state.partitions = {found}, or choose a \
         different name with state.topic"
    )]
    Partitions {
        /// Its name.
        name: Arc<str>,
        /// The number of partitions.
        found: usize,
        /// The configured number.
        wanted: i32,
    },
    /// A topic of that name exists for something else.
    #[error(
        "topic {name} exists with {key}={found}, but the state topic needs {key}={wanted}; if no \
         other application uses the topic, set that config; otherwise choose a different name with \
         state.topic"
    )]
    Config {
        /// Its name.
        name: Arc<str>,
        /// The config.
        key: &'static str,
        /// Its value.
        found: Arc<str>,
        /// The required value.
        wanted: &'static str,
    },
    #[error("the brokers reserve the name {DEFAULT}, but {SUCCESSOR} cannot be used yet: {0}")]
    MoveBlocked(String),
    #[error("{0} cannot be read")]
    Unread(Arc<str>),
    #[error(
        "mirror {0} has states in {DEFAULT}, but none in {SUCCESSOR}, which takes precedence; if \
         another deployment uses {SUCCESSOR}, give it another state.topic with truemirror \
         move-states, and delete {SUCCESSOR}; otherwise delete the outdated {DEFAULT}"
    )]
    SuccessorOfOthers(Arc<str>),
}

impl StateTopicError {
    /// True if only an operator can remove the cause.
    pub(super) fn needs_operator(&self) -> bool {
        matches!(
            self,
            Self::Partitions { .. } | Self::Config { .. } | Self::SuccessorOfOthers(_)
        )
    }
}

/// Creates the state topic, or checks an existing topic and returns its id. `None` right after the
/// creation, because not all brokers know the topic yet.
///
/// # Errors
/// See [`StateTopicError`].
pub(super) async fn prepare(
    cluster: &Cluster,
    topic: &StateTopic,
    timeout: Duration,
    created_after: &[CancellationToken],
    ids: &TopicIds,
) -> Result<Option<TopicId>, StateTopicError> {
    let names = Topics::Named(vec![Arc::clone(&topic.name)]);
    let metadata = cluster.refresh(names).await?;
    let connection = cluster.controller().await?;

    let is_current =
        |listed: &&TopicMetadata| listed.error.is_none() && !ids.past.contains(&listed.topic_id);
    if let Some(existing) = metadata.topics.get(&topic.name).filter(is_current) {
        let partition_count = existing.partitions.len();
        if i32::try_from(partition_count) != Ok(topic.partitions) {
            return Err(StateTopicError::Partitions {
                name: Arc::clone(&topic.name),
                found: partition_count,
                wanted: topic.partitions,
            });
        }

        let described = describe_configs(&connection, &[Arc::clone(&topic.name)], timeout).await?;
        // Without permission to read its configs, accept the topic: its name and partition count
        // match.
        let configs = described.into_iter().find_map(|(_, configs)| configs.ok());
        let value = |key: &str| configs.as_ref()?.get(key)?.value.clone();
        if let Some((key, wanted, found)) = unfit_configs(value).into_iter().next() {
            return Err(StateTopicError::Config {
                name: Arc::clone(&topic.name),
                key,
                found,
                wanted,
            });
        }
        return Ok(Some(existing.topic_id));
    }

    for token in created_after {
        token.cancelled().await;
    }

    let brokers = metadata.brokers.len();
    let wanted = WantedTopic::state_topic(
        &topic.name,
        topic.partitions,
        topic.replication_factor,
        brokers,
    );
    match wanted.create(&connection, timeout).await {
        Ok(_) => {
            tracing::info!(
                topic = %topic.name, partitions = topic.partitions,
                "created the state topic"
            );
            Ok(None)
        }
        // Another process was faster.
        Err(error) if error.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => Ok(None),
        Err(source) => Err(StateTopicError::Admin {
            name: Arc::clone(&topic.name),
            source,
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn the_state_topic_counts_as_deleted_only_if_unknown_or_listed_with_a_new_id() {
        let past = TopicId([1; 16]);
        let current = TopicId([2; 16]);
        let later = TopicId([3; 16]);
        let zero = TopicId::default();
        let mut ids = TopicIds::default();
        assert!(
            ids.replace_current(past)
                && ids.replace_current(current)
                && !ids.replace_current(current)
        );
        let none = ErrorCode::NONE;
        let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        // Columns: error code, topic ID in the metadata, and whether the topic counts as deleted.
        let table = [
            (none, current, false),
            (none, later, true),
            (none, past, false),
            (none, zero, false),
            (unknown, zero, true),
            (unknown, current, true),
            (ErrorCode::LEADER_NOT_AVAILABLE, current, false),
            (ErrorCode::TOPIC_AUTHORIZATION_FAILED, zero, false),
        ];
        for (error, topic_id, lost) in table {
            let found = TopicMetadata {
                topic_id,
                is_internal: false,
                error,
                partitions: BTreeMap::new(),
            };
            assert_eq!(ids.is_lost_by(&found), lost, "{error} {topic_id}");
            assert!(
                !TopicIds::default().is_lost_by(&found),
                "{error} {topic_id}"
            );
        }
        // Where brokers know no ids, a topic that is found again is a new one.
        assert!(
            ids.replace_current(zero) && ids.replace_current(zero) && ids.replace_current(later)
        );
    }
}
