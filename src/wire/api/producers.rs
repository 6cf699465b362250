//! The DescribeProducers messages (KIP-664), which list the producers of a partition, and
//! InitProducerId, which allocates a producer ID. The definitions follow Kafka 4.4's
//! `DescribeProducersRequest.json`, `DescribeProducersResponse.json`, `InitProducerIdRequest.json`
//! and `InitProducerIdResponse.json`.

use std::sync::Arc;

use truemirror_domain::types::{ProducerEpoch, ProducerId};

use crate::error_code::ErrorCode;
use crate::schema::{wire_api, wire_struct};

wire_api! {
    "DescribeProducers" key 61, versions 0..=0, flexible from 0:
    DescribeProducersRequest => DescribeProducersResponse throttled
}

wire_struct! {
    pub struct DescribeProducersRequest {
        topics: Vec<TopicRequest> [0..],
    }
}

wire_struct! {
    pub struct TopicRequest {
        name: Arc<str> [0..],
        partition_indexes: Vec<i32> [0..],
    }
}

wire_struct! {
    pub struct DescribeProducersResponse {
        throttle_time_ms: i32 [0..],
        topics: Vec<TopicResponse> [0..],
    }
}

wire_struct! {
    pub struct TopicResponse {
        name: Arc<str> [0..],
        partitions: Vec<PartitionResponse> [0..],
    }
}

wire_struct! {
    pub struct PartitionResponse {
        partition_index: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
        active_producers: Vec<ProducerState> [0..],
    }
}

wire_struct! {
    pub struct ProducerState {
        producer_id: ProducerId [0..] = ProducerId::NONE,
        producer_epoch: i32 [0..],
        last_sequence: i32 [0..] = -1,
        last_timestamp: i64 [0..] = -1,
        coordinator_epoch: i32 [0..],
        current_txn_start_offset: i64 [0..] = -1,
    }
}

wire_api! {
    "InitProducerId" key 22, versions 2..=4, flexible from 2:
    InitProducerIdRequest => InitProducerIdResponse throttled
}

wire_struct! {
    pub struct InitProducerIdRequest {
        transactional_id: Option<Arc<str>> [0..],
        transaction_timeout_ms: i32 [0..],
        producer_id: ProducerId [3..] = ProducerId::NONE,
        producer_epoch: ProducerEpoch [3..] = ProducerEpoch(-1),
    }
}

wire_struct! {
    pub struct InitProducerIdResponse {
        throttle_time_ms: i32 [0..],
        error_code: ErrorCode [0..],
        producer_id: ProducerId [0..] = ProducerId::NONE,
        producer_epoch: ProducerEpoch [0..] = ProducerEpoch(-1),
    }
}
