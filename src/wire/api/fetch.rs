//! The Fetch messages, which read record batches, with incremental sessions (KIP-227), divergence
//! detection (KIP-595) and topic IDs (KIP-516). The definitions follow Kafka 4.4's
//! `FetchRequest.json` and `FetchResponse.json`.

use std::sync::Arc;

use bytes::Bytes;
use truemirror_domain::types::{BrokerId, LeaderEpoch, ProducerId, TopicId};

use crate::error_code::ErrorCode;
use crate::schema::{wire_api, wire_struct};

/// The last version that identifies topics by name. Later versions use only IDs, which topics do
/// not have on a cluster with `inter.broker.protocol.version` below 2.8.
pub const LAST_BY_NAME: i16 = 12;

/// The last version that truemirror uses as a consumer. Later versions only add fields for
/// followers.
pub const LAST_FOR_CONSUMERS: i16 = 13;

wire_api! {
    "Fetch" key 1, versions 12..=18, flexible from 12:
    FetchRequest => FetchResponse throttled
}

wire_struct! {
    pub struct FetchRequest {
        replica_id: BrokerId [0..=14] = BrokerId(-1),
        max_wait_ms: i32 [0..],
        min_bytes: i32 [0..],
        max_bytes: i32 [3..] = i32::MAX,
        isolation_level: i8 [4..],
        session_id: i32 [7..],
        session_epoch: i32 [7..] = -1,
        topics: Vec<FetchTopic> [0..],
        forgotten_topics_data: Vec<ForgottenTopic> [7..],
        rack_id: Arc<str> [11..],
    }
    tagged {
        0 => cluster_id: Option<Arc<str>> [12..],
        /// The state of the replica in the follower.
        1 => replica_state: ReplicaState [15..],
    }
}

wire_struct! {
    /// The state of the replica in the follower.
    pub struct ReplicaState {
        /// The replica ID of the follower, or -1 if this request is from a consumer.
        replica_id: BrokerId [15..] = BrokerId(-1),
        /// The epoch of this follower, or -1 if not available.
        replica_epoch: i64 [15..] = -1,
    }
}

wire_struct! {
    pub struct FetchTopic {
        topic: Arc<str> [0..=12],
        topic_id: TopicId [13..],
        partitions: Vec<FetchPartition> [0..],
    }
}

wire_struct! {
    pub struct FetchPartition {
        partition: i32 [0..],
        current_leader_epoch: LeaderEpoch [9..] = LeaderEpoch::NONE,
        fetch_offset: i64 [0..],
        last_fetched_epoch: LeaderEpoch [12..] = LeaderEpoch::NONE,
        log_start_offset: i64 [5..] = -1,
        partition_max_bytes: i32 [0..],
    }
}

wire_struct! {
    pub struct ForgottenTopic {
        topic: Arc<str> [7..=12],
        topic_id: TopicId [13..],
        partitions: Vec<i32> [7..],
    }
}

wire_struct! {
    pub struct FetchResponse {
        throttle_time_ms: i32 [1..],
        error_code: ErrorCode [7..],
        session_id: i32 [7..],
        responses: Vec<FetchableTopicResponse> [0..],
    }
}

wire_struct! {
    pub struct FetchableTopicResponse {
        topic: Arc<str> [0..=12],
        topic_id: TopicId [13..],
        partitions: Vec<PartitionData> [0..],
    }
}

wire_struct! {
    pub struct PartitionData {
        partition_index: i32 [0..],
        error_code: ErrorCode [0..],
        high_watermark: i64 [0..],
        last_stable_offset: i64 [4..] = -1,
        log_start_offset: i64 [5..] = -1,
        aborted_transactions: Option<Vec<AbortedTransaction>> [4..],
        preferred_read_replica: BrokerId [11..] = BrokerId(-1),
        /// Record batches as they are stored in the log; the last one may be truncated.
        records: Option<Bytes> [0..],
    }
    tagged {
        0 => diverging_epoch: EpochEndOffset [12..],
        1 => current_leader: LeaderIdAndEpoch [12..],
        2 => snapshot_id: SnapshotId [12..],
    }
}

wire_struct! {
    pub struct EpochEndOffset {
        epoch: LeaderEpoch [12..] = LeaderEpoch::NONE,
        end_offset: i64 [12..] = -1,
    }
}

wire_struct! {
    pub struct LeaderIdAndEpoch {
        leader_id: BrokerId [12..] = BrokerId(-1),
        leader_epoch: LeaderEpoch [12..] = LeaderEpoch::NONE,
    }
}

wire_struct! {
    pub struct SnapshotId {
        end_offset: i64 [0..] = -1,
        epoch: LeaderEpoch [0..] = LeaderEpoch::NONE,
    }
}

wire_struct! {
    pub struct AbortedTransaction {
        producer_id: ProducerId [4..] = ProducerId::NONE,
        first_offset: i64 [4..],
    }
}
