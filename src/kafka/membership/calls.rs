//! The requests that a truemirror process sends to the coordinator of the Kafka group in which the
//! processes share their partitions: FindCoordinator, JoinGroup, SyncGroup, Heartbeat and
//! LeaveGroup. It also defines their timeouts and errors. `GroupMember` decides when to send them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;
use truemirror_domain::release::OlderVersion;
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_wire::api::groups::{
    Coordinator, FindCoordinatorRequest, FindCoordinatorResponse, HeartbeatRequest,
    JoinGroupRequest, JoinGroupRequestProtocol, LeaveGroupRequest, MemberIdentity,
    SyncGroupRequest, SyncGroupRequestAssignment,
};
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

/// `FindCoordinatorRequest.CoordinatorType.GROUP`.
const GROUP: i8 = 0;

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
    group_id: Arc<str>,
    instance_id: Arc<str>,
    session_timeout: Duration,
    state_topic: StateTopicName,
    coordinator: Option<BrokerId>,
}

impl Calls {
    pub(super) fn new(cluster: Cluster, options: &GroupOptions) -> Self {
        Self {
            cluster,
            group_id: Arc::clone(&options.group_id),
            instance_id: Arc::clone(&options.identity.sidecar_id),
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
        let request = FindCoordinatorRequest {
            key: Arc::clone(&self.group_id),
            key_type: GROUP,
            coordinator_keys: vec![Arc::clone(&self.group_id)],
        };

        let response = self
            .cluster
            .ask_any(&connection, &request, self.short_timeout())
            .await?;
        let coordinator = read_coordinator(response)?;

        // Connections use the address in the metadata, so make sure that it matches the
        // coordinator's.
        let address = Address {
            host: coordinator.host,
            port: u16::try_from(coordinator.port).unwrap_or_default(),
        };
        let leaders = self.cluster.leaders();
        let known = leaders.brokers.get(&coordinator.node_id);
        if known.is_none_or(|node| node.address != address) {
            self.cluster.refresh(Topics::Named(Vec::new())).await?;
        }
        Ok(coordinator.node_id)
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
        member_id: &Arc<str>,
        generation_id: i32,
    ) -> Result<(Duration, ErrorCode), CallError> {
        let connection = self.connection(Lane::Heartbeat).await?;
        let request = HeartbeatRequest {
            group_id: Arc::clone(&self.group_id),
            generation_id,
            member_id: Arc::clone(member_id),
            group_instance_id: Some(Arc::clone(&self.instance_id)),
        };
        let sent = boot_time();
        let response = connection.call(&request, self.short_timeout()).await?;
        Ok((sent, response.error_code))
    }

    /// Queues a JoinGroup with our identity and the partitions that this member still owns.
    pub(super) fn join(
        &self,
        connection: &Connection,
        member_id: &Arc<str>,
        join_data: JoinData<'_>,
    ) -> Result<Pending<JoinGroupRequest>, CallError> {
        let subscription = ConsumerProtocolSubscription {
            topics: Vec::new(),
            user_data: Some(join_data.user_data),
            owned_partitions: self.state_topic.to_group_names(join_data.owned),
            generation_id: join_data.generation,
            rack_id: None,
        };

        let request = JoinGroupRequest {
            group_id: Arc::clone(&self.group_id),
            session_timeout_ms: millis(self.session_timeout),
            rebalance_timeout_ms: millis(self.rebalance_timeout()),
            member_id: Arc::clone(member_id),
            group_instance_id: Some(Arc::clone(&self.instance_id)),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: PROTOCOL.into(),
                metadata: encode(&subscription)?,
            }],
            reason: Some(join_data.reason.into()),
        };
        Ok(connection.enqueue(&request, self.long_timeout()))
    }

    /// Queues a SyncGroup; only the leader has `assignments`.
    pub(super) fn sync(
        &self,
        connection: &Connection,
        member_id: &Arc<str>,
        generation_id: i32,
        assignments: Vec<SyncGroupRequestAssignment>,
    ) -> Pending<SyncGroupRequest> {
        let request = SyncGroupRequest {
            group_id: Arc::clone(&self.group_id),
            generation_id,
            member_id: Arc::clone(member_id),
            group_instance_id: Some(Arc::clone(&self.instance_id)),
            protocol_type: Some(PROTOCOL_TYPE.into()),
            protocol_name: Some(PROTOCOL.into()),
            assignments,
        };
        connection.enqueue(&request, self.long_timeout())
    }

    /// Removes this member from the group.
    pub(super) async fn leave(&mut self, member_id: &Arc<str>) -> Result<(), CallError> {
        let connection = self.connection(Lane::Heartbeat).await?;
        let request = LeaveGroupRequest {
            group_id: Arc::clone(&self.group_id),
            members: vec![MemberIdentity {
                member_id: Arc::clone(member_id),
                group_instance_id: Some(Arc::clone(&self.instance_id)),
                reason: Some("the process is leaving the group".into()),
            }],
        };
        let response = connection.call(&request, self.short_timeout()).await?;

        // A top-level error takes precedence over the error of our member.
        let member_code = response.members.first().map(|member| member.error_code);
        let code = response.error_code.ok().err().or(member_code);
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

/// Reads the coordinator from a response of any version.
fn read_coordinator(response: FindCoordinatorResponse) -> Result<Coordinator, CallError> {
    let of_old_version = Coordinator {
        node_id: response.node_id,
        host: response.host,
        port: response.port,
        error_code: response.error_code,
        ..Default::default()
    };
    let coordinator = response
        .coordinators
        .into_iter()
        .next()
        .unwrap_or(of_old_version);

    if let Err(code) = coordinator.error_code.ok() {
        return Err(CallError::Refused {
            api: FindCoordinatorRequest::NAME,
            code,
        });
    }
    if coordinator.host.is_empty() || coordinator.node_id.0 < 0 {
        return Err(CallError::NoCoordinator);
    }
    Ok(coordinator)
}

fn millis(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}
