//! The ListOffsets messages, which find the start or end offset of a log, or the offset for a
//! timestamp. Requests that need a newer version have types of their own. The definitions follow
//! Kafka 4.4's `ListOffsetsRequest.json` and `ListOffsetsResponse.json`.

use std::sync::Arc;

use truemirror_domain::types::{BrokerId, LeaderEpoch};

use crate::error_code::ErrorCode;
use crate::schema::{wire_api, wire_struct};

/// The timestamp that asks for the start of a log.
pub const EARLIEST: i64 = -2;

/// The timestamp that asks for the end of a log.
pub const LATEST: i64 = -1;

/// The timestamp that asks for the record with the highest timestamp. Needs
/// [`ListMaxTimestampRequest`].
pub const MAX_TIMESTAMP: i64 = -3;

wire_api! {
    "ListOffsets" key 2, versions 6..=6, flexible from 6:
    ListOffsetsRequest => ListOffsetsResponse throttled
}

wire_struct! {
    pub struct ListOffsetsRequest {
        /// -1 asks as a consumer: the end is the high watermark or the last stable offset. -2 is
        /// answered by followers too, from their own log. Any other id asks the leader for its log
        /// end.
        replica_id: BrokerId [0..] = BrokerId(-1),
        isolation_level: i8 [2..],
        topics: Vec<ListOffsetsTopic> [0..],
    }
}

wire_struct! {
    pub struct ListOffsetsTopic {
        name: Arc<str> [0..],
        partitions: Vec<ListOffsetsPartition> [0..],
    }
}

wire_struct! {
    pub struct ListOffsetsPartition {
        partition_index: i32 [0..],
        current_leader_epoch: LeaderEpoch [4..] = LeaderEpoch::NONE,
        /// -1 for the end, -2 for the log start offset; otherwise the first offset at or after this
        /// time in milliseconds.
        timestamp: i64 [0..],
    }
}

wire_struct! {
    pub struct ListOffsetsResponse {
        throttle_time_ms: i32 [2..],
        topics: Vec<ListOffsetsTopicResponse> [0..],
    }
}

wire_struct! {
    pub struct ListOffsetsTopicResponse {
        name: Arc<str> [0..],
        partitions: Vec<ListOffsetsPartitionResponse> [0..],
    }
}

wire_struct! {
    pub struct ListOffsetsPartitionResponse {
        partition_index: i32 [0..],
        error_code: ErrorCode [0..],
        timestamp: i64 [1..] = -1,
        offset: i64 [1..] = -1,
        leader_epoch: LeaderEpoch [4..] = LeaderEpoch::NONE,
    }
}

wire_api! {
    "ListOffsets" key 2, versions 7..=7, flexible from 6:
    ListMaxTimestampRequest => ListMaxTimestampResponse throttled
}

wire_struct! {
    /// The same fields in the version of Kafka 3.0, which also takes [`MAX_TIMESTAMP`].
    pub struct ListMaxTimestampRequest {
        replica_id: BrokerId [0..] = BrokerId(-1),
        isolation_level: i8 [2..],
        topics: Vec<ListOffsetsTopic> [0..],
    }
}

wire_struct! {
    pub struct ListMaxTimestampResponse {
        throttle_time_ms: i32 [2..],
        topics: Vec<ListOffsetsTopicResponse> [0..],
    }
}

wire_api! {
    "ListOffsets" key 2, versions 9..=9, flexible from 6:
    ListTieredOffsetsRequest => ListTieredOffsetsResponse throttled
}

wire_struct! {
    /// The same fields in the version of Kafka 3.9, which also takes the timestamps -4 (first local
    /// offset) and -5 (last uploaded offset).
    pub struct ListTieredOffsetsRequest {
        replica_id: BrokerId [0..] = BrokerId(-1),
        isolation_level: i8 [2..],
        topics: Vec<ListOffsetsTopic> [0..],
    }
}

wire_struct! {
    pub struct ListTieredOffsetsResponse {
        throttle_time_ms: i32 [2..],
        topics: Vec<ListOffsetsTopicResponse> [0..],
    }
}

wire_api! {
    "ListOffsets" key 2, versions 6..=11, flexible from 6:
    ListReplicaOffsetsRequest => ListReplicaOffsetsResponse throttled
}

wire_struct! {
    /// The request as a follower sends it to its leader, in the version that `metadata.version`
    /// sets.
    pub struct ListReplicaOffsetsRequest {
        replica_id: BrokerId [0..] = BrokerId(-1),
        isolation_level: i8 [2..],
        topics: Vec<ListOffsetsTopic> [0..],
        timeout_ms: i32 [10..],
    }
}

wire_struct! {
    pub struct ListReplicaOffsetsResponse {
        throttle_time_ms: i32 [2..],
        topics: Vec<ListOffsetsTopicResponse> [0..],
    }
}
