//! Finds the topics that share groups consume, because their batches must not be merged. A broker
//! locks a whole batch for one share consumer, so the lock on a large merged batch would expire
//! before its records are processed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tracing::{debug, info};
use truemirror_domain::error_chain::chain;
use truemirror_domain::side::Side;
use truemirror_domain::types::BrokerId;
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::consumer_groups::offsets::{GroupCallError, list_share_groups};
use truemirror_kafka::consumer_groups::share_lanes::slow_lane;
use truemirror_kafka::consumer_groups::share_offsets::share_group_topics;

use crate::timed_cluster::TimedCluster;

/// The pause between two searches.
const SEARCH_PAUSE: Duration = Duration::from_secs(60);

/// The pause after a search that a broker has not responded to.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The result of a search at one cluster.
#[derive(Debug)]
pub(crate) struct Search {
    pub(super) side: Side,
    /// Every broker has responded.
    is_complete: bool,
    topics: Vec<Arc<str>>,
}

impl Search {
    /// The time until the next search.
    pub(super) fn pause(&self) -> Duration {
        if self.is_complete {
            SEARCH_PAUSE
        } else {
            RETRY_PAUSE
        }
    }
}

/// The topics that a share group of either cluster has read since the start of the mirror.
#[derive(Debug, Default)]
pub(crate) struct SharedTopics {
    topics: BTreeSet<Arc<str>>,
    knows_source: bool,
}

impl SharedTopics {
    /// True if a share group may consume the topic. That is assumed for every topic until all
    /// brokers of the source have listed their groups once.
    pub(super) fn may_have(&self, topic: &str) -> bool {
        !self.knows_source || self.topics.contains(topic)
    }

    pub(super) fn add(&mut self, search: Search, mirror: &str) {
        self.knows_source |= search.side == Side::Source && search.is_complete;
        for topic in search.topics {
            if self.topics.insert(Arc::clone(&topic)) {
                info!(
                    %mirror,
                    %topic,
                    side = %search.side,
                    "a share group consumes the topic, so truemirror does not merge its batches"
                );
            }
        }
    }

    #[cfg(test)]
    pub(super) fn none() -> Self {
        Self {
            knows_source: true,
            ..Self::default()
        }
    }
}

/// Finds the topics of the share groups on all brokers. It first waits for metadata that lists the
/// cluster's brokers.
pub(super) async fn search(target: TimedCluster) -> Search {
    let TimedCluster { cluster, timeout } = target;
    let mut leaders = cluster.watch();
    let has_brokers = leaders.wait_for(|leaders| !leaders.brokers.is_empty());
    tokio::time::timeout(timeout, has_brokers).await.ok();

    let brokers: Vec<BrokerId> = cluster.leaders().brokers.keys().copied().collect();
    let mut search = Search {
        side: cluster.side(),
        is_complete: !brokers.is_empty(),
        topics: Vec::new(),
    };

    let requests = brokers
        .into_iter()
        .map(|broker| topics_at(&cluster, broker, timeout));
    for response in join_all(requests).await {
        let topics = response.unwrap_or_else(|error| {
            debug!(side = %search.side, error = %chain(&error), "cannot list share groups, \
                                                                 retrying");
            None
        });
        search.is_complete &= topics.is_some();
        search.topics.extend(topics.unwrap_or_default());
    }
    search
}

async fn topics_at(
    cluster: &Cluster,
    broker: BrokerId,
    timeout: Duration,
) -> Result<Option<Vec<Arc<str>>>, GroupCallError> {
    let connection = cluster.broker(broker, Lane::Groups).await?;
    let groups = list_share_groups(&connection, timeout).await?;
    if groups.is_empty() {
        return Ok(Some(Vec::new()));
    }
    let connection = slow_lane(cluster, broker).await?;
    Ok(share_group_topics(&connection, &groups, timeout).await?)
}
