//! The Produce messages, which append record batches. The definitions follow Kafka 4.4's
//! `ProduceRequest.json` and `ProduceResponse.json`.

use std::sync::Arc;

use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicId};

use crate::error_code::ErrorCode;
use crate::schema::{RecordSlices, wire_api, wire_struct};

/// The last version for a producer that adds the partitions of its transactions itself. Brokers
/// take a later version as a sign of the second transaction protocol (KIP-890).
pub const LAST_WITH_ADDED_PARTITIONS: i16 = 11;

wire_api! {
    "Produce" key 0, versions 9..=13, flexible from 9:
    ProduceRequest => ProduceResponse throttled
}

wire_struct! {
    pub struct ProduceRequest {
        transactional_id: Option<Arc<str>> [3..],
        /// 1: the leader has it. -1: all in-sync replicas have it. 0 has no response and is not
        /// used.
        acks: i16 [0..],
        timeout_ms: i32 [0..],
        topic_data: Vec<TopicProduceData> [0..],
    }
}

wire_struct! {
    pub struct TopicProduceData {
        name: Arc<str> [0..=12],
        topic_id: TopicId [13..],
        partition_data: Vec<PartitionProduceData> [0..],
    }
}

wire_struct! {
    pub struct PartitionProduceData {
        index: i32 [0..],
        records: RecordSlices [0..],
    }
}

wire_struct! {
    pub struct ProduceResponse {
        responses: Vec<TopicProduceResponse> [0..],
        throttle_time_ms: i32 [1..],
    }
    tagged {
        0 => node_endpoints: Vec<NodeEndpoint> [10..],
    }
}

wire_struct! {
    pub struct TopicProduceResponse {
        name: Arc<str> [0..=12],
        topic_id: TopicId [13..],
        partition_responses: Vec<PartitionProduceResponse> [0..],
    }
}

wire_struct! {
    pub struct PartitionProduceResponse {
        index: i32 [0..],
        error_code: ErrorCode [0..],
        /// The offset of the first record. For a duplicate batch, the offset of the original.
        base_offset: i64 [0..],
        /// -1 if this request appended the batch on a topic with CreateTime; a timestamp on a topic
        /// with LogAppendTime, and for a duplicate of a batch that was appended before (measured on
        /// Kafka 4.4.0).
        log_append_time_ms: i64 [2..] = -1,
        log_start_offset: i64 [5..] = -1,
        record_errors: Vec<BatchIndexAndErrorMessage> [8..],
        error_message: Option<Arc<str>> [8..],
    }
    tagged {
        0 => current_leader: LeaderIdAndEpoch [10..],
    }
}

wire_struct! {
    pub struct BatchIndexAndErrorMessage {
        batch_index: i32 [8..],
        batch_index_error_message: Option<Arc<str>> [8..],
    }
}

wire_struct! {
    pub struct LeaderIdAndEpoch {
        leader_id: BrokerId [10..] = BrokerId(-1),
        leader_epoch: LeaderEpoch [10..] = LeaderEpoch::NONE,
    }
}

wire_struct! {
    pub struct NodeEndpoint {
        node_id: BrokerId [10..] = BrokerId(-1),
        host: Arc<str> [10..],
        port: i32 [10..],
        rack: Option<Arc<str>> [10..],
    }
}
