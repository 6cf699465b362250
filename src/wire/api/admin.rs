//! The Kafka requests that carry no records, such as those for metadata, topics, configs, ACLs and
//! consumer offsets. Their message types come from the kafka-protocol crate; this file adapts them
//! to our codec and lists the versions in use.
//!
//! `default()` of these messages leaves a nullable field empty, not null. An empty name filter
//! matches nothing.

use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};

use crate::bounded::{DecodeError, Reader, Writer};
use crate::schema::{Field, Layout, wire_api};

macro_rules! calls {
    ($(
        $name:literal key $key:literal, versions $min:literal..=$max:literal,
        flexible from $flexible:literal:
        $request:ident => $response:ident;
    )+) => {$(
        wire_api! {
            $name key $key, versions $min..=$max, flexible from $flexible:
            $request => $response throttled
        }
        calls!(@ $request);
        calls!(@ $response);
    )+

        #[test]
        fn api_keys_and_versions_match_the_kafka_protocol_crate() {
            $( tests::agrees::<$request>(); )+
        }
    };
    (@ $message:ident) => {
        impl Field for $message {
            fn encode(&self, layout: Layout, w: &mut Writer) {
                w.put_with(|buffer| Encodable::encode(self, buffer, layout.version));
            }

            fn decode(layout: Layout, r: &mut Reader) -> Result<Self, DecodeError> {
                r.at(stringify!($message));
                r.read_with(|bytes| Decodable::decode(bytes, layout.version))
            }

            #[cfg(test)]
            fn sample(_: Layout, _: &mut crate::schema::Seed) -> Self {
                Self::default()
            }
        }
    };
}

calls! {
    "ApiVersions" key 18, versions 0..=4, flexible from 3:
    ApiVersionsRequest => ApiVersionsResponse;
    "Metadata" key 3, versions 9..=12, flexible from 9:
    MetadataRequest => MetadataResponse;
    "DescribeAcls" key 29, versions 2..=3, flexible from 2:
    DescribeAclsRequest => DescribeAclsResponse;
    "CreateAcls" key 30, versions 2..=3, flexible from 2:
    CreateAclsRequest => CreateAclsResponse;
    "DeleteAcls" key 31, versions 2..=3, flexible from 2:
    DeleteAclsRequest => DeleteAclsResponse;
    "DescribeClientQuotas" key 48, versions 0..=1, flexible from 1:
    DescribeClientQuotasRequest => DescribeClientQuotasResponse;
    "AlterClientQuotas" key 49, versions 0..=1, flexible from 1:
    AlterClientQuotasRequest => AlterClientQuotasResponse;
    "DescribeUserScramCredentials" key 50, versions 0..=0, flexible from 0:
    DescribeUserScramCredentialsRequest => DescribeUserScramCredentialsResponse;
    "CreateTopics" key 19, versions 5..=7, flexible from 5:
    CreateTopicsRequest => CreateTopicsResponse;
    "CreatePartitions" key 37, versions 2..=3, flexible from 2:
    CreatePartitionsRequest => CreatePartitionsResponse;
    "DeleteTopics" key 20, versions 6..=6, flexible from 4:
    DeleteTopicsRequest => DeleteTopicsResponse;
    "DescribeConfigs" key 32, versions 4..=4, flexible from 4:
    DescribeConfigsRequest => DescribeConfigsResponse;
    "IncrementalAlterConfigs" key 44, versions 1..=1, flexible from 1:
    IncrementalAlterConfigsRequest => IncrementalAlterConfigsResponse;
    // Version 1 is the first that can list groups.
    "ListConfigResources" key 74, versions 1..=1, flexible from 0:
    ListConfigResourcesRequest => ListConfigResourcesResponse;
    "DescribeCluster" key 60, versions 0..=2, flexible from 0:
    DescribeClusterRequest => DescribeClusterResponse;
    "DescribeTopicPartitions" key 75, versions 0..=0, flexible from 0:
    DescribeTopicPartitionsRequest => DescribeTopicPartitionsResponse;
    // Version 3 is the first that returns the authorized operations. Versions after 5 return an
    // error for a group that was never used.
    "DescribeGroups" key 15, versions 3..=5, flexible from 5:
    DescribeGroupsRequest => DescribeGroupsResponse;
    "ConsumerGroupDescribe" key 69, versions 0..=0, flexible from 0:
    ConsumerGroupDescribeRequest => ConsumerGroupDescribeResponse;
    "ListGroups" key 16, versions 2..=5, flexible from 3:
    ListGroupsRequest => ListGroupsResponse;
    // Version 7 is the first that can ask for stable offsets. Versions after 9 identify topics only
    // by id.
    "OffsetFetch" key 9, versions 7..=9, flexible from 6:
    OffsetFetchRequest => OffsetFetchResponse;
    "OffsetCommit" key 8, versions 6..=9, flexible from 8:
    OffsetCommitRequest => OffsetCommitResponse;
    "OffsetDelete" key 47, versions 0..=0, flexible from 32767:
    OffsetDeleteRequest => OffsetDeleteResponse;
    // Later versions are for brokers, and for the second transaction protocol (KIP-890).
    "AddPartitionsToTxn" key 24, versions 3..=3, flexible from 3:
    AddPartitionsToTxnRequest => AddPartitionsToTxnResponse;
    "EndTxn" key 26, versions 3..=3, flexible from 3:
    EndTxnRequest => EndTxnResponse;
    "DescribeTransactions" key 65, versions 0..=0, flexible from 0:
    DescribeTransactionsRequest => DescribeTransactionsResponse;
    "ListTransactions" key 66, versions 0..=0, flexible from 0:
    ListTransactionsRequest => ListTransactionsResponse;
    "AlterShareGroupOffsets" key 91, versions 0..=0, flexible from 0:
    AlterShareGroupOffsetsRequest => AlterShareGroupOffsetsResponse;
    "DeleteRecords" key 21, versions 2..=2, flexible from 2:
    DeleteRecordsRequest => DeleteRecordsResponse;
    "OffsetForLeaderEpoch" key 23, versions 3..=4, flexible from 4:
    OffsetForLeaderEpochRequest => OffsetForLeaderEpochResponse;
    "DescribeLogDirs" key 35, versions 2..=5, flexible from 2:
    DescribeLogDirsRequest => DescribeLogDirsResponse;
    "AlterPartitionReassignments" key 45, versions 0..=1, flexible from 0:
    AlterPartitionReassignmentsRequest => AlterPartitionReassignmentsResponse;
    "ListPartitionReassignments" key 46, versions 0..=0, flexible from 0:
    ListPartitionReassignmentsRequest => ListPartitionReassignmentsResponse;
    "ElectLeaders" key 43, versions 2..=2, flexible from 2:
    ElectLeadersRequest => ElectLeadersResponse;
    "UnregisterBroker" key 64, versions 0..=0, flexible from 0:
    UnregisterBrokerRequest => UnregisterBrokerResponse;
    "FindCoordinator" key 10, versions 2..=6, flexible from 3:
    FindCoordinatorRequest => FindCoordinatorResponse;
    // The versions for group membership start at those of Kafka 2.3, the first with static members.
    "JoinGroup" key 11, versions 5..=9, flexible from 6:
    JoinGroupRequest => JoinGroupResponse;
    "Heartbeat" key 12, versions 3..=4, flexible from 4:
    HeartbeatRequest => HeartbeatResponse;
    "LeaveGroup" key 13, versions 3..=5, flexible from 4:
    LeaveGroupRequest => LeaveGroupResponse;
    "SyncGroup" key 14, versions 3..=5, flexible from 4:
    SyncGroupRequest => SyncGroupResponse;
    "DescribeProducers" key 61, versions 0..=0, flexible from 0:
    DescribeProducersRequest => DescribeProducersResponse;
    "InitProducerId" key 22, versions 2..=4, flexible from 2:
    InitProducerIdRequest => InitProducerIdResponse;
    "DescribeShareGroupOffsets" key 90, versions 0..=1, flexible from 0:
    DescribeShareGroupOffsetsRequest => DescribeShareGroupOffsetsResponse;
    "BrokerRegistration" key 62, versions 4..=4, flexible from 0:
    BrokerRegistrationRequest => BrokerRegistrationResponse;
    "BrokerHeartbeat" key 63, versions 1..=2, flexible from 0:
    BrokerHeartbeatRequest => BrokerHeartbeatResponse;
}

// Its response has no throttle time.
wire_api! {
    "WriteTxnMarkers" key 27, versions 1..=1, flexible from 1:
    WriteTxnMarkersRequest => WriteTxnMarkersResponse
}
calls!(@ WriteTxnMarkersRequest);
calls!(@ WriteTxnMarkersResponse);

/// Converts a string for use in one of these requests.
pub fn text<T: From<StrBytes>>(text: &str) -> T {
    StrBytes::from_string(text.to_owned()).into()
}

#[cfg(test)]
mod tests {
    use kafka_protocol::protocol::Request as Theirs;

    use super::*;
    use crate::bounded::Reader;
    use crate::schema::{Message, Request};

    pub(super) fn agrees<R: Request + Theirs>() {
        assert_eq!(R::API_KEY, R::KEY, "{}", R::NAME);
        for version in <R as Message>::VERSIONS {
            let known = <R as kafka_protocol::protocol::Message>::VERSIONS;
            assert!((known.min..=known.max).contains(&version), "{}", R::NAME);
            let flexible = R::header_version(version) == 2;
            assert_eq!(R::flexible(version), flexible, "{} v{version}", R::NAME);
        }
    }

    #[test]
    fn truncated_input_is_an_error_and_trailing_bytes_are_not() {
        let response = DescribeAclsResponse::default().with_error_message(Some("no".into()));
        let mut w = Writer::new();
        response.encode_body(3, &mut w);
        let bytes = w.into_bytes().unwrap();
        let read = |bytes: &[u8]| {
            DescribeAclsResponse::decode_body(3, &mut Reader::new(bytes.to_vec().into()))
        };
        assert_eq!(read(&bytes), Ok(response));
        assert!((0..bytes.len()).all(|cut| read(&bytes[..cut]).is_err()));
        assert_eq!(read(&[&bytes, &b"x"[..]].concat()), read(&bytes));
    }

    #[test]
    fn a_field_that_the_version_does_not_have_is_an_error() {
        let request = DescribeGroupsRequest::default().with_include_authorized_operations(true);
        let mut w = Writer::new();
        request.encode_body(2, &mut w);
        assert!(matches!(
            w.into_bytes(),
            Err(crate::bounded::EncodeError::Other(_))
        ));
    }
}
