//! The messages for partition reassignments (KIP-455) and leader elections (KIP-460). The
//! definitions follow Kafka 4.4's `AlterPartitionReassignmentsRequest.json`,
//! `AlterPartitionReassignmentsResponse.json`, `ListPartitionReassignmentsRequest.json`,
//! `ListPartitionReassignmentsResponse.json`, `ElectLeadersRequest.json` and
//! `ElectLeadersResponse.json`.

use std::sync::Arc;

use truemirror_domain::types::BrokerId;

use crate::error_code::ErrorCode;
use crate::schema::{wire_api, wire_struct};

wire_api! {
    "AlterPartitionReassignments" key 45, versions 0..=1, flexible from 0:
    AlterPartitionReassignmentsRequest => AlterPartitionReassignmentsResponse throttled
}

wire_struct! {
    /// The AlterPartitionReassignments request.
    pub struct AlterPartitionReassignmentsRequest {
        timeout_ms: i32 [0..] = 60000,
        allow_replication_factor_change: bool [1..] = true,
        topics: Vec<ReassignableTopic> [0..],
    }
}

wire_struct! {
    /// One topic to reassign.
    pub struct ReassignableTopic {
        name: Arc<str> [0..],
        partitions: Vec<ReassignablePartition> [0..],
    }
}

wire_struct! {
    /// One partition to reassign.
    pub struct ReassignablePartition {
        partition_index: i32 [0..],
        /// The replicas to place the partitions on, or null to cancel a pending reassignment for
        /// this partition.
        replicas: Option<Vec<BrokerId>> [0..],
    }
}

wire_struct! {
    /// The AlterPartitionReassignments response.
    pub struct AlterPartitionReassignmentsResponse {
        throttle_time_ms: i32 [0..],
        allow_replication_factor_change: bool [1..] = true,
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
        responses: Vec<ReassignableTopicResponse> [0..],
    }
}

wire_struct! {
    /// The results for one topic.
    pub struct ReassignableTopicResponse {
        name: Arc<str> [0..],
        partitions: Vec<ReassignablePartitionResponse> [0..],
    }
}

wire_struct! {
    /// The result for one partition.
    pub struct ReassignablePartitionResponse {
        partition_index: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
    }
}

wire_api! {
    "ListPartitionReassignments" key 46, versions 0..=0, flexible from 0:
    ListPartitionReassignmentsRequest => ListPartitionReassignmentsResponse throttled
}

wire_struct! {
    /// The ListPartitionReassignments request.
    pub struct ListPartitionReassignmentsRequest {
        timeout_ms: i32 [0..] = 60000,
        /// The topics to list partition reassignments for, or null to list everything.
        topics: Option<Vec<ListPartitionReassignmentsTopics>> [0..],
    }
}

wire_struct! {
    /// One topic whose reassignments are requested.
    pub struct ListPartitionReassignmentsTopics {
        name: Arc<str> [0..],
        partition_indexes: Vec<i32> [0..],
    }
}

wire_struct! {
    /// The ListPartitionReassignments response.
    pub struct ListPartitionReassignmentsResponse {
        throttle_time_ms: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
        topics: Vec<OngoingTopicReassignment> [0..],
    }
}

wire_struct! {
    /// The ongoing reassignments of one topic.
    pub struct OngoingTopicReassignment {
        name: Arc<str> [0..],
        partitions: Vec<OngoingPartitionReassignment> [0..],
    }
}

wire_struct! {
    /// The ongoing reassignment of one partition.
    pub struct OngoingPartitionReassignment {
        partition_index: i32 [0..],
        replicas: Vec<BrokerId> [0..],
        adding_replicas: Vec<BrokerId> [0..],
        removing_replicas: Vec<BrokerId> [0..],
    }
}

wire_api! {
    "ElectLeaders" key 43, versions 2..=2, flexible from 2:
    ElectLeadersRequest => ElectLeadersResponse throttled
}

wire_struct! {
    /// The ElectLeaders request.
    pub struct ElectLeadersRequest {
        /// Type of elections to conduct for the partition. A value of '0' elects the preferred
        /// replica. A value of '1' elects the first live replica if there are no in-sync replica.
        election_type: i8 [1..],
        topic_partitions: Option<Vec<TopicPartitions>> [0..],
        timeout_ms: i32 [0..] = 60000,
    }
}

wire_struct! {
    /// The partitions of one topic that need an election.
    pub struct TopicPartitions {
        topic: Arc<str> [0..],
        partitions: Vec<i32> [0..],
    }
}

wire_struct! {
    /// The ElectLeaders response.
    pub struct ElectLeadersResponse {
        throttle_time_ms: i32 [0..],
        error_code: ErrorCode [1..],
        /// The election results, or an empty array if the requester did not have permission and the
        /// request asks for all partitions.
        replica_election_results: Vec<ReplicaElectionResult> [0..],
    }
}

wire_struct! {
    /// The election results of one topic.
    pub struct ReplicaElectionResult {
        topic: Arc<str> [0..],
        partition_result: Vec<PartitionResult> [0..],
    }
}

wire_struct! {
    /// The result for one partition.
    pub struct PartitionResult {
        partition_id: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
    }
}
