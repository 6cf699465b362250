//! The DescribeLogDirs messages, which report the sizes of the logs on one broker. The definitions
//! follow Kafka 4.4's `DescribeLogDirsRequest.json` and `DescribeLogDirsResponse.json`.

use std::sync::Arc;

use crate::error_code::ErrorCode;
use crate::schema::{wire_api, wire_struct};

wire_api! {
    "DescribeLogDirs" key 35, versions 2..=2, flexible from 2:
    DescribeLogDirsRequest => DescribeLogDirsResponse throttled
}

wire_struct! {
    pub struct DescribeLogDirsRequest {
        topics: Vec<DescribableLogDirTopic> [0..],
    }
}

wire_struct! {
    pub struct DescribableLogDirTopic {
        topic: Arc<str> [0..],
        partitions: Vec<i32> [0..],
    }
}

wire_struct! {
    pub struct DescribeLogDirsResponse {
        throttle_time_ms: i32 [0..],
        /// Empty without the permission to describe the cluster.
        results: Vec<DescribeLogDirsResult> [0..],
    }
}

wire_struct! {
    pub struct DescribeLogDirsResult {
        error_code: ErrorCode [0..],
        log_dir: Arc<str> [0..],
        topics: Vec<DescribeLogDirsTopic> [0..],
    }
}

wire_struct! {
    pub struct DescribeLogDirsTopic {
        name: Arc<str> [0..],
        partitions: Vec<DescribeLogDirsPartition> [0..],
    }
}

wire_struct! {
    pub struct DescribeLogDirsPartition {
        partition_index: i32 [0..],
        /// The bytes of the local segments.
        partition_size: i64 [0..],
        offset_lag: i64 [0..],
        /// True for the unfinished copy of a log that moves to this directory.
        is_future_key: bool [0..],
    }
}
