//! The OffsetForLeaderEpoch messages (KIP-101, KIP-320), which find the end offset of a leader
//! epoch. The definitions follow Kafka 4.4's `OffsetForLeaderEpochRequest.json` and
//! `OffsetForLeaderEpochResponse.json`.

use std::sync::Arc;

use truemirror_domain::types::{BrokerId, LeaderEpoch};

use crate::error_code::ErrorCode;
use crate::schema::{wire_api, wire_struct};

wire_api! {
    "OffsetForLeaderEpoch" key 23, versions 4..=4, flexible from 4:
    OffsetForLeaderEpochRequest => OffsetForLeaderEpochResponse throttled
}

wire_struct! {
    pub struct OffsetForLeaderEpochRequest {
        replica_id: BrokerId [3..] = BrokerId(-1),
        topics: Vec<OffsetForLeaderTopic> [0..],
    }
}

wire_struct! {
    pub struct OffsetForLeaderTopic {
        topic: Arc<str> [0..],
        partitions: Vec<OffsetForLeaderPartition> [0..],
    }
}

wire_struct! {
    pub struct OffsetForLeaderPartition {
        partition: i32 [0..],
        current_leader_epoch: LeaderEpoch [2..] = LeaderEpoch::NONE,
        leader_epoch: LeaderEpoch [0..] = LeaderEpoch::NONE,
    }
}

wire_struct! {
    pub struct OffsetForLeaderEpochResponse {
        throttle_time_ms: i32 [2..],
        topics: Vec<OffsetForLeaderTopicResult> [0..],
    }
}

wire_struct! {
    pub struct OffsetForLeaderTopicResult {
        topic: Arc<str> [0..],
        partitions: Vec<EpochEndOffset> [0..],
    }
}

wire_struct! {
    pub struct EpochEndOffset {
        error_code: ErrorCode [0..],
        partition: i32 [0..],
        leader_epoch: LeaderEpoch [1..] = LeaderEpoch::NONE,
        end_offset: i64 [0..] = -1,
    }
}
