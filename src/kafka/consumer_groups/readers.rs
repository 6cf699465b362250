//! Finds the consumer groups that are currently reading each topic. A group counts as reading a
//! topic if it has members, and either a committed offset or an assignment for the topic.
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
use truemirror_domain::groups::{GroupKind, group_kind};
use truemirror_domain::names::abridged;
use truemirror_domain::types::BrokerId;
use truemirror_wire::api::admin::text;
use truemirror_wire::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, PROTOCOL, decode,
};
use truemirror_wire::error_code::ErrorCode;

use crate::admin::describe_groups;
use crate::cluster::tools::in_prose;
use crate::cluster::{Cluster, Lane};
use crate::consumer_groups::committed::GROUPS_AT_ONCE;
use crate::consumer_groups::listing::{IncompleteListing, check_coverage};
use crate::consumer_groups::offsets::{GroupCallError, fetch_offsets, list_groups};
use crate::consumer_groups::share_lanes::read_share_offsets;
use crate::consumer_groups::share_offsets::knows_share_groups;
use crate::network::connection::Connection;

/// For each topic that groups read, one of these groups.
pub type Readers = BTreeMap<Arc<str>, Arc<str>>;

/// The maximum number of members that a message names.
const NAMED_MEMBERS: usize = 3;

/// A group that has members.
#[derive(Clone, Debug, Default)]
pub struct ActiveGroup {
    /// Empty for a share group or a streams group.
    pub members: Vec<Member>,
    /// The topics that are assigned to members.
    pub assigned: BTreeSet<Arc<str>>,
    /// The topics that members subscribe to, including those that do not exist.
    pub subscribed: BTreeSet<Arc<str>>,
    /// The topics for which the group has committed offsets.
    pub committed: BTreeSet<Arc<str>>,
    /// The broker's error for this group. If there is one, the group may read more topics than
    /// these fields show. For example, Kafka denies ConsumerGroupDescribe if the caller may not
    /// describe one of the group's topics.
    pub error: Option<ErrorCode>,
}

impl ActiveGroup {
    /// The assigned topics. During a rebalance there are none, so the topics with committed offsets
    /// are used.
    pub fn topics(&self) -> &BTreeSet<Arc<str>> {
        if self.assigned.is_empty() {
            &self.committed
        } else {
            &self.assigned
        }
    }
}

pub type ActiveGroups = BTreeMap<Arc<str>, ActiveGroup>;

#[derive(Clone, Debug)]
pub struct Member {
    pub client_id: String,
    pub host: String,
    /// It has a `group.instance.id`.
    pub is_static: bool,
}

impl Member {
    fn new(client_id: &str, host: &str, is_static: bool) -> Self {
        Self {
            client_id: client_id.to_owned(),
            host: host.trim_start_matches('/').to_owned(),
            is_static,
        }
    }
}

pub fn members_in_words(members: &[Member]) -> String {
    if members.is_empty() {
        return "unnamed members".to_owned();
    }

    let names = members.iter().map(|member| {
        format!(
            "{} from {}",
            in_prose(&member.client_id),
            in_prose(&member.host)
        )
    });
    let distinct = BTreeSet::from_iter(names);
    abridged(&Vec::from_iter(distinct), NAMED_MEMBERS)
}

/// Why truemirror cannot tell which groups read which topics. The caller must then assume that any
/// topic may have a reader. The text includes all causes.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadersError {
    #[error("no broker is known")]
    NoBroker,
    #[error(transparent)]
    Incomplete(#[from] IncompleteListing),
    #[error("group {group} cannot be described: {code}")]
    Rejected { group: Arc<str>, code: ErrorCode },
}

/// The readers of all topics. Fails unless every broker describes all of its groups.
#[truemirror_host::boxed]
pub async fn reading_groups(cluster: &Cluster, timeout: Duration) -> Result<Readers, ReadersError> {
    let mut readers = Readers::new();
    for (name, group) in active_groups(cluster, &|_| true, timeout).await? {
        if let Some(code) = group.error {
            return Err(ReadersError::Rejected { group: name, code });
        }

        let topics = group.assigned.into_iter().chain(group.committed);
        readers.extend(topics.map(|topic| (topic, Arc::clone(&name))));
    }
    Ok(readers)
}

/// The selected groups that have members. Fails unless every broker responds.
#[truemirror_host::boxed]
pub async fn active_groups(
    cluster: &Cluster,
    is_selected: &(dyn Fn(&str) -> bool + Sync),
    timeout: Duration,
) -> Result<ActiveGroups, ReadersError> {
    let leaders = cluster.leaders();
    let mut requests = Vec::new();
    for broker in leaders.brokers.keys() {
        requests.push(readers_at(cluster, *broker, is_selected, timeout));
    }
    if requests.is_empty() {
        return Err(ReadersError::NoBroker);
    }
    let responses = join_all(requests).await;
    let mut readers = ActiveGroups::new();
    for (&broker, response) in leaders.brokers.keys().zip(responses) {
        match response {
            Ok(at_broker) => readers.extend(at_broker),
            Err(cause) => {
                cluster.request_refresh();
                return Err(IncompleteListing::Broker { broker, cause }.into());
            }
        }
    }
    // Members keep reading for a while after their group has lost its coordinator, but no broker
    // lists that group. So the result counts only if every coordinator was asked.
    let asked: Vec<_> = leaders.brokers.keys().copied().collect();
    check_coverage(cluster, &asked, &[], timeout).await?;
    Ok(readers)
}

/// The groups that may have members, by their protocol, because each protocol needs different
/// requests.
#[derive(Default)]
struct ByProtocol {
    classic: Vec<Arc<str>>,
    /// Groups with the consumer protocol of KIP-848.
    kip_848: Vec<Arc<str>>,
    streams: Vec<Arc<str>>,
    shares: Vec<Arc<str>>,
}

impl ByProtocol {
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
#[truemirror_host::boxed]
pub async fn readers_at(
    cluster: &Cluster,
    broker: BrokerId,
    is_selected: &(dyn Fn(&str) -> bool + Sync),
    timeout: Duration,
) -> Result<ActiveGroups, GroupCallError> {
    let connection = cluster.broker(broker, Lane::Groups).await?;
    let mut listed = list_groups(&connection, timeout).await?;
    listed.retain(|group| is_selected(&group.group_id));
    let active = ByProtocol::among(listed, knows_share_groups(&connection));

    let mut readers = ActiveGroups::new();
    let mut committing_groups = active.streams;
    for groups in active.classic.chunks(GROUPS_AT_ONCE) {
        for group in describe_groups(&connection, groups, timeout).await? {
            let name: Arc<str> = group.group_id.as_str().into();
            let error = ErrorCode(group.error_code).ok().err();

            // The group that truemirror's own processes form has partitions assigned too, but it
            // does not consume them.
            let is_of_truemirror = group.protocol_data.as_str() == PROTOCOL;
            if (error.is_some() || !group.members.is_empty()) && !is_of_truemirror {
                let members = group.members.iter().map(|member| {
                    Member::new(
                        &member.client_id,
                        &member.client_host,
                        member.group_instance_id.is_some(),
                    )
                });
                let reader = ActiveGroup {
                    members: members.collect(),
                    assigned: assigned_topics(&group),
                    subscribed: subscribed_topics(&group),
                    committed: BTreeSet::new(),
                    error,
                };
                readers.insert(Arc::clone(&name), reader);
                committing_groups.push(name);
            }
        }
    }

    for groups in active.kip_848.chunks(GROUPS_AT_ONCE) {
        readers.extend(kip_848_readers(&connection, groups, timeout).await?);
    }
    committing_groups.extend(active.kip_848);

    // Committed offsets count too, because a group has no assignment during a rebalance.
    let mut commits = fetch_offsets(&connection, &committing_groups, timeout).await?;
    commits.extend(read_share_offsets(cluster, broker, &active.shares, timeout).await);
    for (group, offsets) in commits {
        let reader = readers.entry(group).or_default();
        match offsets {
            Ok(offsets) => reader
                .committed
                .extend(offsets.into_keys().map(|partition| partition.topic)),
            Err(code) => reader.error = Some(code),
        }
    }
    Ok(readers)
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

fn subscribed_topics(group: &DescribedGroup) -> BTreeSet<Arc<str>> {
    let subscriptions = group.members.iter().filter_map(|member| {
        decode::<ConsumerProtocolSubscription>(member.member_metadata.clone()).ok()
    });
    subscriptions
        .flat_map(|subscription| subscription.topics)
        .collect()
}

/// The assignments of groups with the consumer protocol of KIP-848. DescribeGroups shows such a
/// group as dead.
async fn kip_848_readers(
    connection: &Connection,
    groups: &[Arc<str>],
    timeout: Duration,
) -> Result<ActiveGroups, GroupCallError> {
    let request = ConsumerGroupDescribeRequest::default()
        .with_group_ids(groups.iter().map(|group| text(group)).collect());
    let response = connection.call(&request, timeout).await?;

    let mut readers = ActiveGroups::new();
    for group in response.groups {
        let name: Arc<str> = group.group_id.as_str().into();
        let reader = readers.entry(name).or_default();
        reader.error = ErrorCode(group.error_code).ok().err();
        for member in &group.members {
            reader.members.push(Member::new(
                &member.client_id,
                &member.client_host,
                member.instance_id.is_some(),
            ));
            let subscribed = member.subscribed_topic_names.iter();
            reader
                .subscribed
                .extend(subscribed.map(|name| name.as_str().into()));
            for assigned in &member.assignment.topic_partitions {
                reader.assigned.insert(assigned.topic_name.as_str().into());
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
    fn a_member_without_an_assignment_does_not_hide_the_topics_of_other_members() {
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
