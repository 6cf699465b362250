//! A cluster together with its topic metadata, for commands that cannot work without that list of
//! topics. It also reads the cluster's state topic.

use std::sync::Arc;
use std::time::Duration;

use truemirror_coordinator::ReadModel;
use truemirror_domain::seen::{Seen, Unread};
use truemirror_kafka::cluster::{Cluster, ClusterError, Metadata, Topics};

use super::states::read_states;

pub struct Listed {
    pub cluster: Cluster,
    /// The time limit for each step that queries the cluster.
    pub time_limit: Duration,
    pub listing: Arc<Metadata>,
}

impl Listed {
    /// Fetches the metadata of these topics. `time_limit` applies only to later reads. This first
    /// request is limited by the timeouts of the `cluster` client.
    pub async fn list(
        cluster: &Cluster,
        topics: Topics,
        time_limit: Duration,
    ) -> Result<Self, ClusterError> {
        let listing = cluster.refresh(topics).await?;
        Ok(Self {
            cluster: cluster.clone(),
            time_limit,
            listing,
        })
    }

    /// The cluster's name as it appears in messages.
    pub fn name(&self) -> &str {
        self.cluster.name()
    }

    /// The content of the state topic with this name.
    pub async fn states(&self, state_topic: &str) -> Seen<ReadModel> {
        read_states(&self.cluster, &self.listing, state_topic, self.time_limit).await
    }

    /// Like [`Self::states`], but treats a missing state topic as an empty one.
    pub async fn states_or_empty(&self, state_topic: &str) -> Result<ReadModel, Unread> {
        match self.states(state_topic).await {
            Seen::Is(states) => Ok(states),
            Seen::Absent => Ok(ReadModel::default()),
            Seen::Unknown(cause) => Err(cause),
        }
    }
}
