//! The DescribeShareGroupOffsets messages (KIP-932, KIP-1226), which report the start offsets and
//! lag of share groups. The definitions follow Kafka 4.4's `DescribeShareGroupOffsetsRequest.json`
//! and `DescribeShareGroupOffsetsResponse.json`.

use std::sync::Arc;

use truemirror_domain::types::{LeaderEpoch, TopicId};

use crate::error_code::ErrorCode;
use crate::schema::{wire_api, wire_struct};

wire_api! {
    "DescribeShareGroupOffsets" key 90, versions 0..=1, flexible from 0:
    DescribeShareGroupOffsetsRequest => DescribeShareGroupOffsetsResponse throttled
}

wire_struct! {
    pub struct DescribeShareGroupOffsetsRequest {
        groups: Vec<RequestedShareGroup> [0..],
    }
}

wire_struct! {
    pub struct RequestedShareGroup {
        group_id: Arc<str> [0..],
        /// Null asks for all topics of the group.
        topics: Option<Vec<RequestedShareTopic>> [0..],
    }
}

wire_struct! {
    pub struct RequestedShareTopic {
        topic_name: Arc<str> [0..],
        partitions: Vec<i32> [0..],
    }
}

wire_struct! {
    pub struct DescribeShareGroupOffsetsResponse {
        throttle_time_ms: i32 [0..],
        groups: Vec<DescribedShareGroup> [0..],
    }
}

wire_struct! {
    pub struct DescribedShareGroup {
        group_id: Arc<str> [0..],
        topics: Vec<DescribedShareTopic> [0..],
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
    }
}

wire_struct! {
    pub struct DescribedShareTopic {
        topic_name: Arc<str> [0..],
        topic_id: TopicId [0..],
        partitions: Vec<DescribedSharePartition> [0..],
    }
}

wire_struct! {
    pub struct DescribedSharePartition {
        partition_index: i32 [0..],
        start_offset: i64 [0..],
        leader_epoch: LeaderEpoch [0..] = LeaderEpoch(0),
        lag: i64 [1..] = -1,
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bounded::Reader;
    use crate::schema::Message;

    #[test]
    fn a_version_1_response_has_the_lag_between_the_leader_epoch_and_the_error_code() {
        let bytes = [
            &b"\0\0\0\0\x02\x02g\x02\x02t"[..],
            &[7; 16],
            b"\x02",
            &3_i32.to_be_bytes(),
            &1908_i64.to_be_bytes(),
            &5_i32.to_be_bytes(),
            &42_i64.to_be_bytes(),
            // No error and no tags in the partition, the topic, the group and the response.
            &[0; 10],
        ];

        let mut reader = Reader::new(bytes.concat().into());
        let response = DescribeShareGroupOffsetsResponse::decode_body(1, &mut reader).unwrap();

        let expected = DescribedSharePartition {
            partition_index: 3,
            start_offset: 1908,
            leader_epoch: LeaderEpoch(5),
            lag: 42,
            ..DescribedSharePartition::default()
        };
        assert_eq!(response.groups[0].topics[0].partitions, [expected]);
    }
}
