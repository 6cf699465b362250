//! Finds the groups that read topics now: a group reads a topic if it has members, and a commit or
//! an assignment for the topic. Must not decide what follows from it.
//!
//! A consumer without a group, or with a group that has no members (`assign()`), is invisible to
//! every request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::messages::ConsumerGroupDescribeRequest;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use truemirror_domain::error_chain::chain;
use truemirror_domain::groups::{GroupKind, group_kind};
use truemirror_domain::types::BrokerId;
use truemirror_wire::api::admin::text;
use truemirror_wire::consumer_protocol::{ConsumerProtocolAssignment, PROTOCOL, decode};
use truemirror_wire::error_code::ErrorCode;

use crate::admin::describe_groups;
use crate::cluster::{Cluster, Lane};
use crate::consumer_groups::committed::GROUPS_AT_ONCE;
use crate::consumer_groups::listing::{IncompleteListing, check_coverage};
use crate::consumer_groups::offsets::{GroupCallError, list_groups, read_offsets};
use crate::consumer_groups::share_lanes::read_share_offsets;
use crate::consumer_groups::share_offsets::knows_share_groups;
use crate::network::connection::{Connection, RequestError};

/// For each topic that groups read, one of these groups.
pub type Readers = BTreeMap<Arc<str>, Arc<str>>;

/// Why the readers are unknown, so that any topic may have one. The text includes all causes.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadersError {
    #[error("no broker is known")]
    NoBroker,
    #[error(transparent)]
    Incomplete(#[from] IncompleteListing),
    #[error("broker {broker}: {cause}")]
    Broker {
        broker: BrokerId,
        cause: CoordinatorError,
    },
}

/// Why the groups of one broker are unknown.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CoordinatorError {
    #[error("{}", chain(.0))]
    Call(GroupCallError),
    #[error("group {group} cannot be described: {code}")]
    Refused { group: Arc<str>, code: ErrorCode },
}

impl From<RequestError> for CoordinatorError {
    fn from(error: RequestError) -> Self {
        Self::Call(error.into())
    }
}

/// The readers of all topics. Fails unless every broker describes all of its groups.
#[truemirror_host::boxed]
pub async fn reading_groups(cluster: &Cluster, timeout: Duration) -> Result<Readers, ReadersError> {
    let leaders = cluster.leaders();
    let mut requests = Vec::new();
    for broker in leaders.brokers.keys() {
        requests.push(readers_at(cluster, *broker, timeout));
    }
    if requests.is_empty() {
        return Err(ReadersError::NoBroker);
    }
    let responses = join_all(requests).await;

    let mut readers = Readers::new();
    for (&broker, response) in leaders.brokers.keys().zip(responses) {
        match response {
            Ok(at_broker) => readers.extend(at_broker),
            Err(cause) => {
                cluster.request_refresh();
                return Err(ReadersError::Broker { broker, cause });
            }
        }
    }
    // Members go on reading for a while after their group has lost its coordinator.
    let asked: Vec<_> = leaders.brokers.keys().copied().collect();
    check_coverage(cluster, &asked, &[], timeout).await?;
    Ok(readers)
}

/// The groups that may have members, by their protocol, because each needs other requests.
#[derive(Default)]
struct ActiveGroups {
    classic: Vec<Arc<str>>,
    /// Groups with the consumer protocol of KIP-848.
    kip_848: Vec<Arc<str>>,
    streams: Vec<Arc<str>>,
    shares: Vec<Arc<str>>,
}

impl ActiveGroups {
    fn among(listed_groups: Vec<ListedGroup>, knows_shares: bool) -> Self {
        let mut active = Self::default();
        for listed in listed_groups {
            if matches!(listed.group_state.as_str(), "Empty" | "Dead") {
                continue;
            }

            let has_type = |name: &str| listed.group_type.eq_ignore_ascii_case(name);
            let groups = match group_kind(&listed.protocol_type, &listed.group_type) {
                GroupKind::Consumer if has_type("consumer") => &mut active.kip_848,
                GroupKind::Consumer if has_type("streams") => &mut active.streams,
                GroupKind::Consumer => &mut active.classic,
                GroupKind::Share if knows_shares => &mut active.shares,
                GroupKind::Share | GroupKind::Other => continue,
            };
            groups.push(listed.group_id.as_str().into());
        }
        active
    }
}

/// The readers among the groups that a broker coordinates.
async fn readers_at(
    cluster: &Cluster,
    broker: BrokerId,
    timeout: Duration,
) -> Result<Readers, CoordinatorError> {
    let connection = cluster.broker(broker, Lane::Groups).await;
    let connection = connection.map_err(|error| CoordinatorError::Call(error.into()))?;
    let listed = list_groups(&connection, timeout).await;
    let listed = listed.map_err(CoordinatorError::Call)?;
    let active = ActiveGroups::among(listed, knows_share_groups(&connection));

    let mut readers = Readers::new();
    let mut committing_groups = active.streams;
    for groups in active.classic.chunks(GROUPS_AT_ONCE) {
        for group in describe_groups(&connection, groups, timeout).await? {
            let name: Arc<str> = group.group_id.as_str().into();
            unless_refused(&name, ErrorCode(group.error_code).ok())?;

            // The group of truemirror's own processes owns partitions too, but reads none.
            let is_of_truemirror = group.protocol_data.as_str() == PROTOCOL;
            if !group.members.is_empty() && !is_of_truemirror {
                let topics = assigned_topics(&group).into_iter();
                readers.extend(topics.map(|topic| (topic, Arc::clone(&name))));
                committing_groups.push(name);
            }
        }
    }

    for groups in active.kip_848.chunks(GROUPS_AT_ONCE) {
        readers.extend(kip_848_readers(&connection, groups, timeout).await?);
    }
    committing_groups.extend(active.kip_848);

    // A commit counts too, because a group has no assignment during a rebalance.
    let mut commits = read_offsets(&connection, &committing_groups, &[], timeout).await?;
    commits.extend(read_share_offsets(cluster, broker, &active.shares, timeout).await);
    for (group, offsets) in commits {
        let partitions = unless_refused(&group, offsets)?.into_keys();
        readers.extend(partitions.map(|partition| (partition.topic, Arc::clone(&group))));
    }
    Ok(readers)
}

fn unless_refused<T>(
    group: &Arc<str>,
    outcome: Result<T, ErrorCode>,
) -> Result<T, CoordinatorError> {
    outcome.map_err(|code| CoordinatorError::Refused {
        group: Arc::clone(group),
        code,
    })
}

/// The topics in the assignments of a classic group. During a rebalance it has none.
fn assigned_topics(group: &DescribedGroup) -> BTreeSet<Arc<str>> {
    let assignments = group.members.iter().filter_map(|member| {
        decode::<ConsumerProtocolAssignment>(member.member_assignment.clone()).ok()
    });
    assignments
        .flat_map(|assignment| assignment.assigned_partitions)
        .map(|assigned| assigned.topic)
        .collect()
}

/// The assignments of groups with the consumer protocol of KIP-848. DescribeGroups shows such a
/// group as dead.
async fn kip_848_readers(
    connection: &Connection,
    groups: &[Arc<str>],
    timeout: Duration,
) -> Result<Readers, CoordinatorError> {
    let request = ConsumerGroupDescribeRequest::default()
        .with_group_ids(groups.iter().map(|group| text(group)).collect());
    let response = connection.call(&request, timeout).await?;

    let mut readers = Readers::new();
    for group in response.groups {
        let name: Arc<str> = group.group_id.as_str().into();
        unless_refused(&name, ErrorCode(group.error_code).ok())?;
        for member in &group.members {
            for assigned in &member.assignment.topic_partitions {
                readers.insert(assigned.topic_name.as_str().into(), Arc::clone(&name));
            }
        }
    }
    Ok(readers)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kafka_protocol::messages::describe_groups_response::DescribedGroupMember;
    use truemirror_domain::types::TopicPartition;
    use truemirror_wire::consumer_protocol::{by_topic, encode};

    use super::*;

    #[test]
    fn a_member_without_an_assignment_hides_no_other_member() {
        let assignment = ConsumerProtocolAssignment {
            assigned_partitions: by_topic(&[TopicPartition::new("orders", 1)]),
            user_data: None,
        };
        let members = [Bytes::new(), encode(&assignment).unwrap()]
            .map(|bytes| DescribedGroupMember::default().with_member_assignment(bytes));
        let group = DescribedGroup::default().with_members(members.into());
        let expected = BTreeSet::from([Arc::<str>::from("orders")]);
        assert_eq!(assigned_topics(&group), expected);
    }
}
