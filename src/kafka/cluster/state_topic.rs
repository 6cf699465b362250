//! Finds out under which name a cluster has its state topic: see `domain::state_topic::name`.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::state_topic::name::{DEFAULT, SUCCESSOR};
use truemirror_domain::types::BrokerId;
use truemirror_wire::error_code::ErrorCode;

use super::{Cluster, ClusterError, Lane, TopicMetadata, Topics, metadata_request};

type Listed = BTreeMap<Arc<str>, TopicMetadata>;

/// The successor if it is among `topics`, and otherwise the `configured` name.
pub fn listed_name<'n>(topics: &Listed, configured: &'n str) -> &'n str {
    if configured == DEFAULT && exists(topics, SUCCESSOR) {
        SUCCESSOR
    } else {
        configured
    }
}

pub fn exists(topics: &Listed, name: &str) -> bool {
    topics
        .get(name)
        .is_some_and(|topic| !topic.partitions.is_empty())
}

/// True if the broker counts the default name among its internal topics. A request by name shows
/// that even if there is no such topic.
pub fn is_reserved(topics: &Listed) -> bool {
    topics.get(DEFAULT).is_some_and(|topic| topic.is_internal)
}

/// Where the states of a cluster are. The names differ only while the states wait for their move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateTopicNames {
    /// The topic with the newest states, if any topic has states.
    pub to_read: Arc<str>,
    /// The topic that a process would write to.
    pub to_write: Arc<str>,
}

impl StateTopicNames {
    fn of(topics: &Listed, configured: &str) -> Self {
        let listed = listed_name(topics, configured);
        if configured != DEFAULT || !is_reserved(topics) {
            return Self {
                to_read: listed.into(),
                to_write: listed.into(),
            };
        }

        // A successor that is merely hidden may have newer states.
        let successor = topics.get(SUCCESSOR).map(|topic| topic.error);
        let waits = successor == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        let has_old_states = waits && exists(topics, DEFAULT);
        Self {
            to_read: if has_old_states { DEFAULT } else { SUCCESSOR }.into(),
            to_write: SUCCESSOR.into(),
        }
    }
}

impl Cluster {
    /// Asks the cluster where its states are.
    ///
    /// # Errors
    /// If the cluster does not respond.
    #[truemirror_host::boxed]
    pub async fn state_topic(&self, configured: &str) -> Result<StateTopicNames, ClusterError> {
        if configured == DEFAULT {
            let metadata = self.refresh(Topics::Named(vec![DEFAULT.into()])).await?;

            // Elsewhere nobody need have granted access to the successor, and brokers log denials.
            if is_reserved(&metadata.topics) {
                let both = Topics::Named(vec![DEFAULT.into(), SUCCESSOR.into()]);
                let metadata = self.refresh(both).await?;
                return Ok(StateTopicNames::of(&metadata.topics, configured));
            }
        }
        Ok(StateTopicNames::of(&self.leaders().topics, configured))
    }

    /// Whether this very broker reserves the default name; `None` if it does not respond.
    pub async fn reserves_default(&self, broker: BrokerId) -> Option<bool> {
        let request = metadata_request(Topics::Named(vec![DEFAULT.into()]));
        let connection = self.broker(broker, Lane::Control).await.ok()?;
        let response = connection.call(&request, self.options().request_timeout);
        Some(response.await.ok()?.topics.first()?.is_internal)
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::types::{LeaderEpoch, TopicId};

    use super::*;
    use crate::cluster::PartitionMetadata;

    fn topic(error: ErrorCode, is_internal: bool) -> TopicMetadata {
        let partition = PartitionMetadata {
            leader: None,
            leader_epoch: LeaderEpoch(0),
            replicas: Vec::new(),
            isr: Vec::new(),
            error: ErrorCode::NONE,
        };
        TopicMetadata {
            topic_id: TopicId::default(),
            is_internal,
            error,
            partitions: BTreeMap::from_iter(error.is_none().then_some((0, partition))),
        }
    }

    #[test]
    fn the_successor_is_used_if_it_exists_or_the_default_name_is_reserved() {
        let there = ErrorCode::NONE;
        let absent = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        let denied = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        for (is_reserved, default, successor, to_read, to_write) in [
            (false, absent, absent, DEFAULT, DEFAULT),
            (false, there, denied, DEFAULT, DEFAULT),
            (false, denied, absent, DEFAULT, DEFAULT),
            (false, there, there, SUCCESSOR, SUCCESSOR),
            (true, absent, absent, SUCCESSOR, SUCCESSOR),
            (true, there, absent, DEFAULT, SUCCESSOR),
            (true, there, denied, SUCCESSOR, SUCCESSOR),
            (true, there, there, SUCCESSOR, SUCCESSOR),
        ] {
            let topics = Listed::from([
                (DEFAULT.into(), topic(default, is_reserved)),
                (SUCCESSOR.into(), topic(successor, false)),
            ]);

            let names = StateTopicNames::of(&topics, DEFAULT);
            assert_eq!((&*names.to_read, &*names.to_write), (to_read, to_write));
            assert_eq!(&*StateTopicNames::of(&topics, "own").to_write, "own");
        }
    }
}
