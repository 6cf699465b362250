//! Finds all group or transaction coordinators of a cluster, by looking up the partition leaders of
//! the corresponding internal topic. Unlike FindCoordinator, this never makes the brokers create
//! that topic.

use std::collections::BTreeSet;
use std::time::Duration;

use truemirror_domain::types::BrokerId;

use super::leaders::{Topics, metadata_request};
use crate::network::connection::{Connection, RequestError};

pub(crate) const CONSUMER_OFFSETS: &str = "__consumer_offsets";

pub(crate) struct Coordinators {
    /// All running brokers.
    pub(crate) brokers: Vec<BrokerId>,
    /// The running leaders of the internal topic's partitions, which are the coordinators. Empty if
    /// the topic does not exist, or if truemirror may not describe it.
    pub(crate) leaders: BTreeSet<BrokerId>,
    /// A partition of the internal topic that has no leader, if any. No broker lists the groups or
    /// transactions that it stores, and none reports an error.
    pub(crate) leaderless_partition: Option<i32>,
}

pub(crate) async fn read_coordinators(
    connection: &Connection,
    internal_topic: &str,
    timeout: Duration,
) -> Result<Coordinators, RequestError> {
    let request = metadata_request(Topics::Named(vec![internal_topic.into()]));
    let response = connection.call(&request, timeout).await?;

    let brokers = response.brokers.iter();
    let mut found = Coordinators {
        brokers: brokers.map(|broker| BrokerId(broker.node_id.0)).collect(),
        leaders: BTreeSet::new(),
        leaderless_partition: None,
    };
    for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
        let leader = BrokerId(partition.leader_id.0);
        if found.brokers.contains(&leader) {
            found.leaders.insert(leader);
        } else {
            found
                .leaderless_partition
                .get_or_insert(partition.partition_index);
        }
    }
    Ok(found)
}
