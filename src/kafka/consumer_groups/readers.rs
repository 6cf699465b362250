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
use truemirror_domain::error_chain::chain;
use truemirror_domain::groups::{GroupKind, group_kind};
use truemirror_domain::types::BrokerId;
use truemirror_wire::api::admin::text;
use truemirror_wire::consumer_protocol::{ConsumerProtocolAssignment, PROTOCOL, decode};
use truemirror_wire::error_code::ErrorCode;

use crate::admin::describe_groups;
use crate::cluster::{Cluster, Lane};
use crate::consumer_groups::offsets::{list_groups, read_offsets};
use crate::consumer_groups::share_offsets::knows_share_groups;
use crate::network::connection::Connection;

/// The most groups in one request. The response must fit into a frame.
const GROUPS_AT_ONCE: usize = 50;

/// For each topic that groups read, one of these groups.
pub type Readers = BTreeMap<Arc<str>, Arc<str>>;

fn message(error: impl std::error::Error + 'static) -> String {
    chain(&error).to_string()
}

/// The readers of all topics. The error is a message: a broker or a group is unknown, so any topic
/// may have a reader.
#[truemirror_host::boxed]
pub async fn reading_groups(cluster: &Cluster, timeout: Duration) -> Result<Readers, String> {
    let known = cluster.leaders();
    let mut reads = Vec::new();
    for broker in known.brokers.keys() {
        reads.push(read_at(cluster, *broker, timeout));
    }
    if reads.is_empty() {
        return Err("no broker is known".to_owned());
    }
    let mut readers = Readers::new();
    for (broker, found) in known.brokers.keys().zip(join_all(reads).await) {
        readers.extend(found.map_err(|error| {
            cluster.request_refresh();
            format!("broker {broker}: {error}")
        })?);
    }
    Ok(readers)
}

/// The readers among the groups that a broker coordinates.
async fn read_at(
    cluster: &Cluster,
    broker: BrokerId,
    timeout: Duration,
) -> Result<Readers, String> {
    let connection = cluster.broker(broker, Lane::Groups).await;
    let connection = connection.map_err(message)?;
    let mut classic = Vec::new();
    let mut newer = Vec::new();
    let mut streams = Vec::new();
    let mut shares = Vec::new();
    for listed in list_groups(&connection, timeout).await.map_err(message)? {
        let is = |name: &str| listed.group_type.eq_ignore_ascii_case(name);
        let groups: &mut Vec<Arc<str>> = match group_kind(&listed.protocol_type, &listed.group_type)
        {
            _ if matches!(listed.group_state.as_str(), "Empty" | "Dead") => continue,
            GroupKind::Consumer if is("consumer") => &mut newer,
            GroupKind::Consumer if is("streams") => &mut streams,
            GroupKind::Consumer => &mut classic,
            GroupKind::Share if knows_share_groups(&connection) => &mut shares,
            GroupKind::Share | GroupKind::Other => continue,
        };
        groups.push(listed.group_id.as_str().into());
    }
    let mut readers = Readers::new();
    let mut consumers = streams;
    for groups in classic.chunks(GROUPS_AT_ONCE) {
        let described = describe_groups(&connection, groups, timeout).await;
        for group in described.map_err(message)? {
            let name: Arc<str> = group.group_id.as_str().into();
            granted(&name, ErrorCode(group.error_code).ok())?;
            if !group.members.is_empty() && group.protocol_data.as_str() != PROTOCOL {
                let topics = assigned_topics(&group).into_iter();
                readers.extend(topics.map(|topic| (topic, Arc::clone(&name))));
                consumers.push(name);
            }
        }
    }
    for groups in newer.chunks(GROUPS_AT_ONCE) {
        readers.extend(newer_assignments(&connection, groups, timeout).await?);
    }
    consumers.extend(newer);
    let commits = read_offsets(&connection, &consumers, &shares, timeout).await;
    for (group, offsets) in commits.map_err(message)? {
        let partitions = granted(&group, offsets)?.into_keys();
        readers.extend(partitions.map(|partition| (partition.topic, Arc::clone(&group))));
    }
    Ok(readers)
}

fn granted<T>(group: &str, outcome: Result<T, ErrorCode>) -> Result<T, String> {
    outcome.map_err(|code| format!("group {group} cannot be described: {code}"))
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
async fn newer_assignments(
    connection: &Connection,
    groups: &[Arc<str>],
    timeout: Duration,
) -> Result<Readers, String> {
    let request = ConsumerGroupDescribeRequest::default()
        .with_group_ids(groups.iter().map(|group| text(group)).collect());
    let response = connection.call(&request, timeout).await.map_err(message)?;
    let mut readers = Readers::new();
    for group in response.groups {
        let name: Arc<str> = group.group_id.as_str().into();
        granted(&name, ErrorCode(group.error_code).ok())?;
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
