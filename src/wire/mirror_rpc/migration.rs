//! Our own calls for a migration. Must not know the content of their reports.

use std::sync::Arc;

use bytes::Bytes;

use crate::error_code::ErrorCode;
use crate::schema::{wire_api, wire_struct};

wire_api! {
    "DescribeApplications" key 10008, versions 0..=0, flexible from 0:
    DescribeApplicationsRequest => DescribeApplicationsResponse
}

wire_struct! {
    pub struct DescribeApplicationsRequest {
        /// The names of mirrors or of their pairs; an empty list means all mirrors.
        mirror_names: Vec<Arc<str>> [0..],
    }
}

wire_struct! {
    pub struct DescribeApplicationsResponse {
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
        /// The JSON of `/api/v1/applications`.
        report: Bytes [0..],
    }
}
