//! The DeleteRecords messages (KIP-107), which raise the log start offset of a partition. The
//! definitions follow Kafka 4.4's `DeleteRecordsRequest.json` and `DeleteRecordsResponse.json`.

use std::sync::Arc;

use crate::error_code::ErrorCode;
use crate::schema::{wire_api, wire_struct};

wire_api! {
    "DeleteRecords" key 21, versions 2..=2, flexible from 2:
    DeleteRecordsRequest => DeleteRecordsResponse throttled
}

wire_struct! {
    pub struct DeleteRecordsRequest {
        topics: Vec<DeleteRecordsTopic> [0..],
        timeout_ms: i32 [0..],
    }
}

wire_struct! {
    pub struct DeleteRecordsTopic {
        name: Arc<str> [0..],
        partitions: Vec<DeleteRecordsPartition> [0..],
    }
}

wire_struct! {
    pub struct DeleteRecordsPartition {
        partition_index: i32 [0..],
        offset: i64 [0..],
    }
}

wire_struct! {
    pub struct DeleteRecordsResponse {
        throttle_time_ms: i32 [0..],
        topics: Vec<DeleteRecordsTopicResult> [0..],
    }
}

wire_struct! {
    pub struct DeleteRecordsTopicResult {
        name: Arc<str> [0..],
        partitions: Vec<DeleteRecordsPartitionResult> [0..],
    }
}

wire_struct! {
    pub struct DeleteRecordsPartitionResult {
        partition_index: i32 [0..],
        low_watermark: i64 [0..],
        error_code: ErrorCode [0..],
    }
}
