//! truemirror's own requests for migrating to another cluster. DescribeApplications lists the
//! consumer groups and the topics that they use, and FinishMirror ends mirroring permanently. Their
//! reports are JSON, which this file treats as opaque bytes.

use std::sync::Arc;

use bytes::Bytes;

use super::changes::MirrorTopicResult;
use crate::error_code::ErrorCode;
use crate::schema::{wire_api, wire_struct};

wire_api! {
    "DescribeApplications" key 10008, versions 0..=0, flexible from 0:
    DescribeApplicationsRequest => DescribeApplicationsResponse
}

wire_struct! {
    pub struct DescribeApplicationsRequest {
        /// The names of mirrors, or of pairs; an empty list means all mirrors.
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

wire_api! {
    "FinishMirror" key 10009, versions 0..=0, flexible from 0:
    FinishMirrorRequest => FinishMirrorResponse
}

wire_struct! {
    /// Without names and patterns, the request is for the whole mirror.
    pub struct FinishMirrorRequest {
        mirror_name: Arc<str> [0..],
        names: Vec<Arc<str>> [0..],
        /// Regular expressions for whole topic names.
        patterns: Vec<Arc<str>> [0..],
        dry_run: bool [0..],
        /// True if another process has forwarded the request to the coordinator.
        is_forwarded: bool [0..],
    }
}

wire_struct! {
    pub struct FinishMirrorResponse {
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
        /// The selected topics.
        topics: Vec<MirrorTopicResult> [0..],
        /// The result of the checks that run before mirroring is ended, as JSON.
        report: Bytes [0..],
    }
}
