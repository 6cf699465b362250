//! The DescribeReadiness request, truemirror's own, which asks a process whether its mirrors are
//! ready for a switch. `truemirror status` shows the result. The report is JSON, which this file
//! treats as opaque bytes.

use std::sync::Arc;

use bytes::Bytes;

use crate::error_code::ErrorCode;
use crate::schema::{wire_api, wire_struct};

wire_api! {
    "DescribeReadiness" key 10000, versions 0..=0, flexible from 0:
    DescribeReadinessRequest => DescribeReadinessResponse
}

wire_struct! {
    pub struct DescribeReadinessRequest {
        /// The names of mirrors, or of pairs; an empty list means all mirrors.
        mirror_names: Vec<Arc<str>> [0..],
        /// How much the report includes. 0: only names and active topics. 1: also whether the
        /// clusters are reachable. 2: also the problems found. 3: also the lag.
        /// 4: also all groups. 5: like 3, but the missing records are counted.
        depth: i8 [0..],
        /// A cluster that takes longer than this counts as unreachable.
        timeout_ms: i32 [0..],
        /// A failover is waiting for the response, so a source that has stopped responding gets
        /// less time.
        is_urgent: bool [0..],
        /// The process must not ask other processes.
        is_forwarded: bool [0..],
    }
}

wire_struct! {
    pub struct DescribeReadinessResponse {
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
        /// The JSON of `/api/v1/readiness`.
        report: Bytes [0..],
    }
}
