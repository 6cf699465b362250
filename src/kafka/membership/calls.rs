//! The requests that a truemirror process sends to the coordinator of the Kafka group in which the
//! processes share their partitions: FindCoordinator, JoinGroup, SyncGroup, Heartbeat and
//! LeaveGroup. It also defines their timeouts and errors. `GroupMember` decides when to send them.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    FindCoordinatorRequest, GroupId, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
    SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;
use tokio::time::timeout;
use truemirror_domain::release::OlderVersion;
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_wire::api::admin::text;
use truemirror_wire::api::coordinators::{GROUP, find_coordinators, found_coordinators};
use truemirror_wire::bounded::{DecodeError, EncodeError};
use truemirror_wire::consumer_protocol::{
    ConsumerProtocolSubscription, PROTOCOL, PROTOCOL_TYPE, encode,
};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::schema::Request;

use super::lease::boot_time;
use super::{GroupError, GroupOptions, StateTopicName};
use crate::cluster::{Cluster, ClusterError, Lane, Topics};
use crate::network::connect::{Address, ConnectError};
use crate::network::connection::{Connection, Pending, RequestError};

/// Why a request has no usable response.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error("cannot reach the group coordinator")]
    Connect(#[from] ConnectError),
    #[error("cannot find the address of the group coordinator")]
    Cluster(#[from] ClusterError),
    #[error("no response from the group coordinator")]
    Request(#[from] RequestError),
    #[error("broker {broker} did not accept a connection within {after:?}")]
    Slow { broker: BrokerId, after: Duration },
    #[error("{api} was rejected: {code}")]
    Refused { api: &'static str, code: ErrorCode },
    #[error("the FindCoordinator response contains no coordinator")]
    NoCoordinator,
    #[error("cannot encode a message to the group")]
    Encode(#[from] EncodeError),
    #[error("cannot decode the assignment from the leader of the group")]
    Decode(#[from] DecodeError),
}

/// A member's next step after a failed request.
#[derive(Debug)]
pub(super) enum MemberError {
    /// The member terminates.
    Fatal(GroupError),
    /// The member joins again, for this reason.
    Rejoin(&'static str),
    /// The member leaves the group until this other member is gone.
    OlderMember(OlderVersion),
    /// The member retries after a pause.
    Retry(CallError),
}

impl From<CallError> for MemberError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Request(RequestError::UnsupportedVersion(source)) => {
                Self::Fatal(GroupError::BrokerTooOld { source })
            }
            other => Self::Retry(other),
        }
    }
}

/// Sends the requests of one member.
#[derive(Debug)]
pub(super) struct Calls {
    cluster: Cluster,
    group_id: GroupId,
    instance_id: StrBytes,
    session_timeout: Duration,
    state_topic: StateTopicName,
    coordinator: Option<BrokerId>,
}

impl Calls {
    pub(super) fn new(cluster: Cluster, options: &GroupOptions) -> Self {
        Self {
            cluster,
            group_id: text(&options.group_id),
            instance_id: text(&options.identity.sidecar_id),
            session_timeout: options.session_timeout,
            state_topic: options.state_topic.clone(),
            coordinator: None,
        }
    }

    /// The interval between heartbeats. It is at most a second, because members learn of a
    /// rebalance from heartbeats, and no partition moves before all members have joined.
    pub(super) fn heartbeat_interval(&self) -> Duration {
        (self.session_timeout / 3).min(Duration::from_secs(1))
    }

    /// How long the group leader waits for the list of partitions to assign. After that it assigns
    /// only the partitions that members already own.
    pub(super) fn work_timeout(&self) -> Duration {
        self.session_timeout / 5
    }

    /// The timeout for requests that get an immediate response. It leaves time to repeat a lost
    /// heartbeat before the member's lease (its permission to act as an owner) expires.
    pub(super) fn short_timeout(&self) -> Duration {
        self.session_timeout / 4
    }

    /// How long the coordinator waits for members to join and to sync. A live member learns of a
    /// rebalance within a heartbeat interval and joins at once. This time is longer than the
    /// session timeout, so a dead member is removed before the rebalance ends. Otherwise its last
    /// JoinGroup would stay in the group, and would still list partitions as its own.
    fn rebalance_timeout(&self) -> Duration {
        self.session_timeout * 2
    }

    /// The timeout for requests that wait for other members.
    fn long_timeout(&self) -> Duration {
        self.rebalance_timeout() + self.short_timeout()
    }

    /// Forgets the coordinator. The next request finds it again.
    pub(super) fn forget_coordinator(&mut self) {
        self.coordinator = None;
    }

    async fn find_coordinator(&self) -> Result<BrokerId, CallError> {
        let connection = self.cluster.any(Lane::Control).await?;
        let version = connection.version_of::<FindCoordinatorRequest>();
        let keys = [self.group_id.as_str().into()];
        let request = find_coordinators(version.map_err(RequestError::from)?, GROUP, &keys);

        let response = self
            .cluster
            .ask_any(&connection, &request, self.short_timeout())
            .await?;
        let coordinator = found_coordinators(request, response)
            .pop()
            .unwrap_or_default();
        let api = FindCoordinatorRequest::NAME;
        ErrorCode(coordinator.error_code)
            .ok()
            .map_err(|code| CallError::Refused { api, code })?;
        let broker = BrokerId(coordinator.node_id.0);
        if coordinator.host.is_empty() || broker.0 < 0 {
            return Err(CallError::NoCoordinator);
        }

        // Connections use the address in the metadata, so make sure that it matches the
        // coordinator's.
        let address = Address {
            host: coordinator.host.as_str().into(),
            port: u16::try_from(coordinator.port).unwrap_or_default(),
        };
        let leaders = self.cluster.leaders();
        let known = leaders.brokers.get(&broker);
        if known.is_none_or(|node| node.address != address) {
            self.cluster.refresh(Topics::Named(Vec::new())).await?;
        }
        Ok(broker)
    }

    /// Returns a connection to the coordinator, and finds the coordinator first if it is unknown.
    pub(super) async fn connection(&mut self, lane: Lane) -> Result<Connection, CallError> {
        let broker = match self.coordinator {
            Some(broker) => broker,
            None => self.find_coordinator().await?,
        };

        let after = self.short_timeout();
        let connected = timeout(after, self.cluster.broker(broker, lane)).await;
        let connection = connected.map_err(|_| CallError::Slow { broker, after })??;
        self.coordinator = Some(broker);
        Ok(connection)
    }

    /// Sends a heartbeat. It has its own connection, because a coordinator handles nothing else on
    /// a connection with a pending JoinGroup. Returns the time at which the heartbeat was sent, and
    /// the error code.
    pub(super) async fn heartbeat(
        &mut self,
        member_id: &StrBytes,
        generation_id: i32,
    ) -> Result<(Duration, ErrorCode), CallError> {
        let connection = self.connection(Lane::Heartbeat).await?;
        let request = HeartbeatRequest::default()
            .with_group_id(self.group_id.clone())
            .with_generation_id(generation_id)
            .with_member_id(member_id.clone())
            .with_group_instance_id(Some(self.instance_id.clone()));
        let sent = boot_time();
        let response = connection.call(&request, self.short_timeout()).await?;
        Ok((sent, ErrorCode(response.error_code)))
    }

    /// Queues a JoinGroup with our identity and the partitions that this member still owns.
    pub(super) fn join(
        &self,
        connection: &Connection,
        member_id: &StrBytes,
        join_data: JoinData<'_>,
    ) -> Result<Pending<JoinGroupRequest>, CallError> {
        let subscription = ConsumerProtocolSubscription {
            topics: Vec::new(),
            user_data: Some(join_data.user_data),
            owned_partitions: self.state_topic.to_group_names(join_data.owned),
            generation_id: join_data.generation,
            rack_id: None,
        };

        let protocol = JoinGroupRequestProtocol::default()
            .with_name(text(PROTOCOL))
            .with_metadata(encode(&subscription)?);
        let request = JoinGroupRequest::default()
            .with_group_id(self.group_id.clone())
            .with_session_timeout_ms(millis(self.session_timeout))
            .with_rebalance_timeout_ms(millis(self.rebalance_timeout()))
            .with_member_id(member_id.clone())
            .with_group_instance_id(Some(self.instance_id.clone()))
            .with_protocol_type(text(PROTOCOL_TYPE))
            .with_protocols(vec![protocol])
            .with_reason(Some(text(join_data.reason)));
        Ok(connection.enqueue(&request, self.long_timeout()))
    }

    /// Queues a SyncGroup; only the leader has `assignments`.
    pub(super) fn sync(
        &self,
        connection: &Connection,
        member_id: &StrBytes,
        generation_id: i32,
        assignments: Vec<SyncGroupRequestAssignment>,
    ) -> Pending<SyncGroupRequest> {
        let request = SyncGroupRequest::default()
            .with_group_id(self.group_id.clone())
            .with_generation_id(generation_id)
            .with_member_id(member_id.clone())
            .with_group_instance_id(Some(self.instance_id.clone()))
            .with_protocol_type(Some(text(PROTOCOL_TYPE)))
            .with_protocol_name(Some(text(PROTOCOL)))
            .with_assignments(assignments);
        connection.enqueue(&request, self.long_timeout())
    }

    /// Removes this member from the group.
    pub(super) async fn leave(&mut self, member_id: &StrBytes) -> Result<(), CallError> {
        let connection = self.connection(Lane::Heartbeat).await?;
        let member = MemberIdentity::default()
            .with_member_id(member_id.clone())
            .with_group_instance_id(Some(self.instance_id.clone()))
            .with_reason(Some(text("the process is leaving the group")));
        let request = LeaveGroupRequest::default()
            .with_group_id(self.group_id.clone())
            .with_members(vec![member]);
        let response = connection.call(&request, self.short_timeout()).await?;

        // A top-level error takes precedence over the error of our member.
        let member_code = response
            .members
            .first()
            .map(|member| ErrorCode(member.error_code));
        let code = ErrorCode(response.error_code).ok().err().or(member_code);
        match code.unwrap_or_default() {
            // A member that the coordinator does not know has already left.
            ErrorCode::NONE | ErrorCode::UNKNOWN_MEMBER_ID => Ok(()),
            code => Err(CallError::Refused {
                api: LeaveGroupRequest::NAME,
                code,
            }),
        }
    }
}

/// The data that a member sends in its JoinGroup request.
pub(super) struct JoinData<'a> {
    /// The partitions that this member owns, or has not finished giving up.
    pub(super) owned: &'a BTreeSet<TopicPartition>,
    pub(super) generation: i32,
    pub(super) user_data: Bytes,
    pub(super) reason: &'a str,
}

fn millis(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}
