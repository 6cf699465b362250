//! The PermitRepairs request, truemirror's own, with which an operator's command approves the
//! repairs that it has previewed.
//!
//! The command asks for the end offsets before its preview, and sends them back once the operator
//! has confirmed. So a permit never covers a record that arrived after the preview.

use std::sync::Arc;

use truemirror_domain::state_topic::log_offsets::LogOffsets;
use truemirror_domain::state_topic::short_id::ShortId;

use crate::error_code::ErrorCode;
use crate::schema::{wire_api, wire_struct};

wire_api! {
    "PermitRepairs" key 10007, versions 0..=0, flexible from 0:
    PermitRepairsRequest => PermitRepairsResponse
}

wire_struct! {
    pub struct PermitRepairsRequest {
        mirror_name: Arc<str> [0..],
        /// The topics whose log ends the response should have.
        described_topics: Vec<Arc<str>> [0..],
        /// The permits to store.
        permits: Vec<TopicLogEnds> [0..],
        /// True if another process has forwarded the request to the coordinator.
        forwarded: bool [0..],
    }
}

wire_struct! {
    pub struct PermitRepairsResponse {
        throttle_time_ms: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
        /// True if every repair of the mirror needs approval.
        needs_permits: bool [0..],
        /// Leaves out a topic that the destination lacks, or whose leaders have not all responded.
        log_ends: Vec<TopicLogEnds> [0..],
    }
    tagged {
        /// If `needs_permits` is false: the described topics whose repair needs approval anyway.
        0 => topics_needing_permits: Vec<Arc<str>> [0..],
    }
}

impl PermitRepairsResponse {
    /// True if a repair of the topic may remove only records that a preview has shown.
    pub fn needs_permit(&self, topic: &Arc<str>) -> bool {
        self.needs_permits || self.topics_needing_permits.contains(topic)
    }
}

wire_struct! {
    /// The end offsets of one topic on the destination.
    pub struct TopicLogEnds {
        topic_name: Arc<str> [0..],
        /// The last eight bytes of the topic id.
        short_topic_id: i64 [0..],
        partitions: Vec<PartitionLogEnd> [0..],
    }
}

wire_struct! {
    pub struct PartitionLogEnd {
        partition_index: i32 [0..],
        end_offset: i64 [0..],
    }
}

impl TopicLogEnds {
    pub fn new(topic_name: Arc<str>, log_ends: LogOffsets) -> Self {
        let partitions = log_ends
            .offsets
            .into_iter()
            .map(|(partition_index, end_offset)| PartitionLogEnd {
                partition_index,
                end_offset,
            });
        Self {
            topic_name,
            short_topic_id: i64::from_be_bytes(log_ends.topic.0),
            partitions: partitions.collect(),
        }
    }

    pub fn log_ends(&self) -> LogOffsets {
        let ends = self.partitions.iter();
        LogOffsets {
            topic: ShortId(self.short_topic_id.to_be_bytes()),
            offsets: ends
                .map(|end| (end.partition_index, end.end_offset))
                .collect(),
        }
    }
}
