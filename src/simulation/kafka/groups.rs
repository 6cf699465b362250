//! The group coordinator of the in-memory Kafka cluster: committed offsets, and static members of
//! the classic protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{
    DescribeGroupsRequest, DescribeGroupsResponse, ListGroupsRequest, ListGroupsResponse,
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
    OffsetFetchRequest, OffsetFetchResponse,
};
use kafka_protocol::messages::{
    FindCoordinatorRequest, FindCoordinatorResponse, HeartbeatRequest, HeartbeatResponse,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, SyncGroupRequest,
    SyncGroupResponse,
};
use tokio::time::Instant;
use truemirror_domain::access::acls::{Operation, ResourceType};
use truemirror_domain::types::TopicPartition;
use truemirror_host::random::random;
use truemirror_wire::api::admin::text;
use truemirror_wire::consumer_protocol::{ConsumerProtocolSubscription, encode};
use truemirror_wire::error_code::ErrorCode;

use super::{Kafka, State};

/// How often a waiting JoinGroup looks for members whose session has ended.
const EXPIRY_CHECK: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, Default)]
pub(crate) struct Commit {
    pub(crate) offset: i64,
    pub(crate) metadata: String,
    pub(crate) leader_epoch: i32,
}

#[derive(Debug, Default)]
pub(crate) struct Group {
    pub(crate) offsets: BTreeMap<TopicPartition, Commit>,
    /// When an OffsetCommit request last wrote each offset. Kafka expires offsets by this time.
    pub(crate) committed_at: BTreeMap<TopicPartition, Instant>,
    /// Partitions with an offset commit in an open transaction.
    pub(crate) unstable: BTreeSet<TopicPartition>,
    /// The group is of the type `streams` (KIP-1071).
    pub(crate) is_streams: bool,
    /// The group has an active consumer, so offset commits from outside the group are rejected.
    pub(crate) has_consumers: bool,
    /// The topics to which that application subscribes.
    pub(crate) subscription: Vec<Arc<str>>,
    /// Its partition of `__consumer_offsets` has no leader, so no broker lists the group.
    pub(crate) has_lost_coordinator: bool,
    /// The members, by `group.instance.id`.
    members: BTreeMap<Arc<str>, Member>,
    generation: i32,
    is_rebalancing: bool,
    /// The assignments, by member id. `None` until the leader of this generation has sent them.
    assignments: Option<BTreeMap<Arc<str>, Bytes>>,
}

#[derive(Debug)]
struct Member {
    id: Arc<str>,
    metadata: Bytes,
    has_joined: bool,
    session: Duration,
    last_contact: Instant,
}

impl Group {
    fn rebalance(&mut self) {
        if !std::mem::replace(&mut self.is_rebalancing, true) {
            self.members
                .values_mut()
                .for_each(|member| member.has_joined = false);
        }
    }

    /// Removes members whose session has expired, and begins the next generation when all others
    /// have joined.
    fn advance(&mut self) {
        let before = self.members.len();
        let waits = self.is_rebalancing;
        self.members.retain(|_, member| {
            (waits && member.has_joined) || member.last_contact.elapsed() < member.session
        });

        if self.members.len() < before {
            self.rebalance();
        }

        if self.is_rebalancing && self.members.values().all(|member| member.has_joined) {
            self.generation += 1;
            self.is_rebalancing = false;
            self.assignments = None;
            self.members
                .values_mut()
                .for_each(|member| member.last_contact = Instant::now());
        }
    }

    /// Checks the identity of the member that sent a request, and renews its session.
    fn contact(&mut self, instance: Option<&str>, id: &str) -> Result<(), ErrorCode> {
        self.advance();
        match self.members.get_mut(instance.unwrap()) {
            None => Err(ErrorCode::UNKNOWN_MEMBER_ID),
            Some(member) if *member.id != *id => Err(ErrorCode::FENCED_INSTANCE_ID),
            Some(member) => {
                member.last_contact = Instant::now();
                Ok(())
            }
        }
    }

    fn is_stable_in(&self, generation: i32) -> Result<(), ErrorCode> {
        if generation != self.generation {
            Err(ErrorCode::ILLEGAL_GENERATION)
        } else if self.is_rebalancing {
            Err(ErrorCode::REBALANCE_IN_PROGRESS)
        } else {
            Ok(())
        }
    }

    /// Adds a member or lets it rejoin, and starts a rebalance. Returns the member id.
    fn join(&mut self, request: &JoinGroupRequest) -> Result<Arc<str>, ErrorCode> {
        let instance = request.group_instance_id.as_deref();
        let id: Arc<str> = if request.member_id.is_empty() {
            format!("member-{}", random::<u32>()).into()
        } else {
            self.contact(instance, &request.member_id)?;
            request.member_id.as_str().into()
        };

        self.rebalance();
        let member = Member {
            id: Arc::clone(&id),
            metadata: request.protocols[0].metadata.clone(),
            has_joined: true,
            session: Duration::from_millis(request.session_timeout_ms.try_into().unwrap()),
            last_contact: Instant::now(),
        };
        self.members.insert(instance.unwrap().into(), member);
        Ok(id)
    }

    /// Returns the JoinGroup response for a member that sent its request during `generation`, or
    /// `None` until the next generation has begun.
    fn joined(
        &mut self,
        request: &JoinGroupRequest,
        id: &Arc<str>,
        generation: i32,
    ) -> Result<Option<JoinGroupResponse>, ErrorCode> {
        self.contact(request.group_instance_id.as_deref(), id)?;
        if self.generation == generation {
            return Ok(None);
        }

        // Only the leader learns of the other members.
        let leader = Arc::clone(&self.members.values().next().unwrap().id);
        let shown_members = if leader == *id { self.members.len() } else { 0 };
        let members = self.members.iter().take(shown_members);
        let members = members.map(|(instance, member)| {
            JoinGroupResponseMember::default()
                .with_member_id(text(&member.id))
                .with_group_instance_id(Some(text(instance)))
                .with_metadata(member.metadata.clone())
        });

        let response = JoinGroupResponse::default()
            .with_generation_id(self.generation)
            .with_protocol_type(Some(request.protocol_type.clone()))
            .with_protocol_name(Some(request.protocols[0].name.clone()))
            .with_member_id(text(id))
            .with_members(members.collect())
            .with_leader(text(&leader));
        Ok(Some(response))
    }

    /// Handles SyncGroup. Returns the member's assignment, or `None` while the leader has not sent
    /// it.
    fn sync(&mut self, request: &SyncGroupRequest) -> Result<Option<Bytes>, ErrorCode> {
        self.contact(request.group_instance_id.as_deref(), &request.member_id)?;
        self.is_stable_in(request.generation_id)?;

        if !request.assignments.is_empty() {
            let sent = request.assignments.iter().cloned();
            self.assignments = Some(
                sent.map(|sent| (sent.member_id.as_str().into(), sent.assignment))
                    .collect(),
            );
        }

        let Some(assignments) = &self.assignments else {
            return Ok(None);
        };
        let assignment = assignments.get(request.member_id.as_str()).cloned();
        Ok(Some(assignment.unwrap_or_default()))
    }

    fn has_members(&self) -> bool {
        self.has_consumers || !self.members.is_empty()
    }

    fn state(&self) -> &'static str {
        if self.has_members() {
            "Stable"
        } else {
            "Empty"
        }
    }
}

impl Kafka {
    /// Repeats `look` until it returns a value or an error, and then wakes the other waiting
    /// members.
    async fn await_group<T>(
        &self,
        id: &str,
        mut look: impl FnMut(&mut Group) -> Result<Option<T>, ErrorCode>,
    ) -> Result<T, ErrorCode> {
        loop {
            let waiting = self.wait_for(EXPIRY_CHECK, |state| look(state.group(id)).transpose());
            if let Some(outcome) = waiting.await {
                return self.change(|_| outcome);
            }
        }
    }

    pub(super) async fn join_group(&self, _: i32, request: JoinGroupRequest) -> JoinGroupResponse {
        let joining = async {
            let (id, generation) = self.change(|state| {
                let group = state.group(&request.group_id);
                group.join(&request).map(|id| (id, group.generation))
            })?;
            self.await_group(&request.group_id, |group| {
                group.joined(&request, &id, generation)
            })
            .await
        };
        joining
            .await
            .unwrap_or_else(|code| JoinGroupResponse::default().with_error_code(code.0))
    }

    pub(super) async fn sync_group(&self, _: i32, request: SyncGroupRequest) -> SyncGroupResponse {
        let synced = self
            .await_group(&request.group_id, |group| group.sync(&request))
            .await;
        SyncGroupResponse::default()
            .with_error_code(synced.clone().err().unwrap_or_default().0)
            .with_assignment(synced.unwrap_or_default())
            .with_protocol_type(request.protocol_type)
            .with_protocol_name(request.protocol_name)
    }
}

impl State {
    pub(crate) fn group(&mut self, id: &str) -> &mut Group {
        self.groups.entry(id.into()).or_default()
    }

    pub(super) fn find_coordinator(
        &self,
        request: FindCoordinatorRequest,
    ) -> FindCoordinatorResponse {
        let coordinators = request.coordinator_keys.into_iter().map(|key| {
            let code = match self.groups.get(key.as_str()) {
                Some(group) if group.has_lost_coordinator => ErrorCode::COORDINATOR_NOT_AVAILABLE,
                _ => ErrorCode::NONE,
            };
            Coordinator::default()
                .with_error_code(code.0)
                .with_key(key)
                .with_node_id(self.coordinator.into())
                .with_host(text(self.name))
                .with_port(self.port_of(self.coordinator).into())
        });
        FindCoordinatorResponse::default().with_coordinators(coordinators.collect())
    }

    pub(super) fn heartbeat(&mut self, request: HeartbeatRequest) -> HeartbeatResponse {
        let group = self.group(&request.group_id);
        let known = group.contact(request.group_instance_id.as_deref(), &request.member_id);
        let stable = known.and_then(|()| group.is_stable_in(request.generation_id));
        HeartbeatResponse::default().with_error_code(stable.err().unwrap_or_default().0)
    }

    pub(super) fn leave_group(&mut self, request: LeaveGroupRequest) -> LeaveGroupResponse {
        let group = self.group(&request.group_id);
        group
            .members
            .retain(|_, member| *member.id != *request.members[0].member_id);
        group.rebalance();
        LeaveGroupResponse::default()
    }

    pub(super) fn list_groups(&self, broker: i32, _: ListGroupsRequest) -> ListGroupsResponse {
        if broker != self.coordinator {
            return ListGroupsResponse::default();
        }

        let listed = self
            .groups
            .iter()
            .filter(|(_, group)| !group.has_lost_coordinator);
        let groups = listed.map(|(id, group)| {
            let (protocol, kind) = if group.is_streams {
                ("streams", "Streams")
            } else {
                ("consumer", "Classic")
            };
            ListedGroup::default()
                .with_group_id(text(id))
                .with_protocol_type(protocol.into())
                .with_group_type(kind.into())
                .with_group_state(group.state().into())
        });
        ListGroupsResponse::default().with_groups(groups.collect())
    }

    pub(super) fn describe_groups(
        &mut self,
        request: DescribeGroupsRequest,
    ) -> DescribeGroupsResponse {
        let groups = request.groups.into_iter().map(|id| {
            if let Err(code) = self.authorize_group(Operation::Describe, &id) {
                let denied = DescribedGroup::default().with_group_id(id);
                return denied.with_error_code(code.0);
            }

            let operations = self.authorized_operations((ResourceType::Group, &id));
            self.groups.get_mut(id.as_str()).map(Group::advance);
            let group = self.groups.get(id.as_str());
            let members = group.into_iter().flat_map(|group| {
                let metadata = group.members.values().map(|member| {
                    if group.is_rebalancing {
                        Bytes::new()
                    } else {
                        member.metadata.clone()
                    }
                });
                let subscription = ConsumerProtocolSubscription {
                    topics: group.subscription.clone(),
                    ..ConsumerProtocolSubscription::default()
                };
                let consumer = DescribedGroupMember::default()
                    .with_member_metadata(encode(&subscription).unwrap())
                    .with_client_id("consumer-1".into())
                    .with_client_host("/10.0.0.7".into());
                metadata
                    .map(|metadata| DescribedGroupMember::default().with_member_metadata(metadata))
                    .chain(group.has_consumers.then_some(consumer))
            });

            DescribedGroup::default()
                .with_group_id(id)
                .with_group_state(group.map_or("Dead", Group::state).into())
                .with_protocol_type(group.map_or("", |_| "consumer").into())
                .with_members(members.collect())
                .with_authorized_operations(operations)
        });
        DescribeGroupsResponse::default().with_groups(groups.collect())
    }

    pub(super) fn offset_delete(&mut self, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
        for topic in request.topics {
            for partition in topic.partitions {
                let name = TopicPartition::new(topic.name.as_str(), partition.partition_index);
                self.group(&request.group_id).offsets.remove(&name);
            }
        }
        OffsetDeleteResponse::default()
    }

    pub(super) fn offset_fetch(&self, request: OffsetFetchRequest) -> OffsetFetchResponse {
        let groups = request.groups.into_iter().map(|requested| {
            if let Err(code) = self.authorize_group(Operation::Describe, &requested.group_id) {
                let denied = OffsetFetchResponseGroup::default().with_group_id(requested.group_id);
                return denied.with_error_code(code.0);
            }

            let group = self.groups.get(requested.group_id.as_str());
            let topics = group.iter().flat_map(|group| {
                let offsets = group.offsets.iter();
                let visible = offsets.filter(|(partition, _)| !self.is_hidden(&partition.topic));
                visible.map(|(partition, commit)| {
                    let result = OffsetFetchResponsePartitions::default()
                        .with_partition_index(partition.partition);
                    let result = if request.require_stable && group.unstable.contains(partition) {
                        result.with_error_code(ErrorCode::UNSTABLE_OFFSET_COMMIT.0)
                    } else {
                        result
                            .with_committed_offset(commit.offset)
                            .with_committed_leader_epoch(commit.leader_epoch)
                            .with_metadata(Some(text(&commit.metadata)))
                    };
                    OffsetFetchResponseTopics::default()
                        .with_name(text(&partition.topic))
                        .with_partitions(vec![result])
                })
            });
            OffsetFetchResponseGroup::default()
                .with_topics(topics.collect())
                .with_group_id(requested.group_id)
        });
        OffsetFetchResponse::default().with_groups(groups.collect())
    }

    pub(super) fn offset_commit(&mut self, request: OffsetCommitRequest) -> OffsetCommitResponse {
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(|sent| {
                let partition = TopicPartition {
                    topic: topic.name.as_str().into(),
                    partition: sent.partition_index,
                };

                let mut outcome = self
                    .partition(&partition.topic, partition.partition)
                    .map(drop)
                    .and_then(|()| self.authorize_group(Operation::Read, &request.group_id));
                let group = self.group(&request.group_id);
                if group.has_members() {
                    outcome = Err(ErrorCode::UNKNOWN_MEMBER_ID);
                }
                if outcome.is_ok() {
                    let commit = Commit {
                        offset: sent.committed_offset,
                        metadata: sent.committed_metadata.unwrap_or_default().to_string(),
                        leader_epoch: sent.committed_leader_epoch,
                    };
                    group.committed_at.insert(partition.clone(), Instant::now());
                    group.offsets.insert(partition, commit);
                }

                OffsetCommitResponsePartition::default()
                    .with_partition_index(sent.partition_index)
                    .with_error_code(outcome.err().unwrap_or_default().0)
            });
            OffsetCommitResponseTopic::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        });

        OffsetCommitResponse::default().with_topics(topics.collect())
    }
}
