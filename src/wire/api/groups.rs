//! The messages for group membership in the classic protocol, with static members (KIP-345). The
//! supported versions start at those of Kafka 2.3, the first with `group.instance.id`. The
//! definitions follow Kafka 4.4's `FindCoordinatorRequest.json`, `FindCoordinatorResponse.json`,
//! `JoinGroupRequest.json`, `JoinGroupResponse.json`, `HeartbeatRequest.json`,
//! `HeartbeatResponse.json`, `LeaveGroupRequest.json`, `LeaveGroupResponse.json`,
//! `SyncGroupRequest.json` and `SyncGroupResponse.json`.

use std::sync::Arc;

use bytes::Bytes;
use truemirror_domain::types::BrokerId;

use crate::bounded::{DecodeError, Reader, Writer};
use crate::error_code::ErrorCode;
use crate::schema::{Field, Layout, wire_api, wire_struct};

/// The name of the protocol that the group coordinator chose. If there is none, it is null from
/// version 7 of JoinGroup on, and an empty string before.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProtocolName(pub Option<Arc<str>>);

impl Field for ProtocolName {
    fn encode(&self, layout: Layout, w: &mut Writer) {
        let none = (layout.version < 7).then_some("");
        w.put_nullable_string(layout.flexible, self.0.as_deref().or(none));
    }

    fn decode(layout: Layout, r: &mut Reader) -> Result<Self, DecodeError> {
        r.nullable_string(layout.flexible).map(Self)
    }

    #[cfg(test)]
    fn sample(layout: Layout, seed: &mut crate::schema::Seed) -> Self {
        let name: Option<Arc<str>> = Field::sample(layout, seed);
        Self(name.or_else(|| (layout.version < 7).then(|| "".into())))
    }
}

wire_api! {
    "FindCoordinator" key 10, versions 2..=6, flexible from 3:
    FindCoordinatorRequest => FindCoordinatorResponse throttled
}

wire_struct! {
    pub struct FindCoordinatorRequest {
        key: Arc<str> [0..=3],
        key_type: i8 [1..],
        coordinator_keys: Vec<Arc<str>> [4..],
    }
}

wire_struct! {
    pub struct FindCoordinatorResponse {
        throttle_time_ms: i32 [1..],
        error_code: ErrorCode [0..=3],
        error_message: Option<Arc<str>> [1..=3] = Some("".into()),
        node_id: BrokerId [0..=3] = BrokerId(0),
        host: Arc<str> [0..=3],
        port: i32 [0..=3],
        coordinators: Vec<Coordinator> [4..],
    }
}

wire_struct! {
    pub struct Coordinator {
        key: Arc<str> [4..],
        node_id: BrokerId [4..] = BrokerId(0),
        host: Arc<str> [4..],
        port: i32 [4..],
        error_code: ErrorCode [4..],
        error_message: Option<Arc<str>> [4..],
    }
}

wire_api! {
    "JoinGroup" key 11, versions 5..=9, flexible from 6:
    JoinGroupRequest => JoinGroupResponse throttled
}

wire_struct! {
    pub struct JoinGroupRequest {
        group_id: Arc<str> [0..],
        session_timeout_ms: i32 [0..],
        rebalance_timeout_ms: i32 [1..] = -1,
        member_id: Arc<str> [0..],
        group_instance_id: Option<Arc<str>> [5..],
        protocol_type: Arc<str> [0..],
        protocols: Vec<JoinGroupRequestProtocol> [0..],
        reason: Option<Arc<str>> [8..],
    }
}

wire_struct! {
    pub struct JoinGroupRequestProtocol {
        name: Arc<str> [0..],
        metadata: Bytes [0..],
    }
}

wire_struct! {
    pub struct JoinGroupResponse {
        throttle_time_ms: i32 [1..],
        error_code: ErrorCode [0..],
        generation_id: i32 [0..] = -1,
        protocol_type: Option<Arc<str>> [7..],
        protocol_name: ProtocolName [0..],
        leader: Arc<str> [0..],
        skip_assignment: bool [9..],
        member_id: Arc<str> [0..],
        members: Vec<JoinGroupResponseMember> [0..],
    }
}

wire_struct! {
    pub struct JoinGroupResponseMember {
        member_id: Arc<str> [0..],
        group_instance_id: Option<Arc<str>> [5..],
        metadata: Bytes [0..],
    }
}

wire_api! {
    "Heartbeat" key 12, versions 3..=4, flexible from 4:
    HeartbeatRequest => HeartbeatResponse throttled
}

wire_struct! {
    pub struct HeartbeatRequest {
        group_id: Arc<str> [0..],
        generation_id: i32 [0..],
        member_id: Arc<str> [0..],
        group_instance_id: Option<Arc<str>> [3..],
    }
}

wire_struct! {
    pub struct HeartbeatResponse {
        throttle_time_ms: i32 [1..],
        error_code: ErrorCode [0..],
    }
}

wire_api! {
    "LeaveGroup" key 13, versions 3..=5, flexible from 4:
    LeaveGroupRequest => LeaveGroupResponse throttled
}

wire_struct! {
    pub struct LeaveGroupRequest {
        group_id: Arc<str> [0..],
        members: Vec<MemberIdentity> [3..],
    }
}

wire_struct! {
    pub struct MemberIdentity {
        member_id: Arc<str> [3..],
        group_instance_id: Option<Arc<str>> [3..],
        reason: Option<Arc<str>> [5..],
    }
}

wire_struct! {
    pub struct LeaveGroupResponse {
        throttle_time_ms: i32 [1..],
        error_code: ErrorCode [0..],
        members: Vec<MemberResponse> [3..],
    }
}

wire_struct! {
    pub struct MemberResponse {
        member_id: Arc<str> [3..],
        group_instance_id: Option<Arc<str>> [3..],
        error_code: ErrorCode [3..],
    }
}

wire_api! {
    "SyncGroup" key 14, versions 3..=5, flexible from 4:
    SyncGroupRequest => SyncGroupResponse throttled
}

wire_struct! {
    pub struct SyncGroupRequest {
        group_id: Arc<str> [0..],
        generation_id: i32 [0..],
        member_id: Arc<str> [0..],
        group_instance_id: Option<Arc<str>> [3..],
        protocol_type: Option<Arc<str>> [5..],
        protocol_name: Option<Arc<str>> [5..],
        assignments: Vec<SyncGroupRequestAssignment> [0..],
    }
}

wire_struct! {
    pub struct SyncGroupRequestAssignment {
        member_id: Arc<str> [0..],
        assignment: Bytes [0..],
    }
}

wire_struct! {
    pub struct SyncGroupResponse {
        throttle_time_ms: i32 [1..],
        error_code: ErrorCode [0..],
        protocol_type: Option<Arc<str>> [5..],
        protocol_name: Option<Arc<str>> [5..],
        assignment: Bytes [0..],
    }
}
