//! Released Rust API: encoding and decoding of Kafka messages, record batches and the records of
//! truemirror's state topic.
//!
//! This file only re-exports items under their released paths. An `as` restores the released name
//! of an item that has been renamed, and items from `legacy` are aliases for former names.

pub mod api {

    pub mod admin {
        pub use truemirror_wire::api::admin::text;
    }

    pub mod api_versions {
        pub use truemirror_wire::api::api_versions::{
            ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey,
            SupportedFeatureKey,
        };
    }

    pub mod broker_lifecycle {
        pub use truemirror_wire::api::broker_lifecycle::{
            BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest,
            BrokerRegistrationResponse, Feature, Listener, UnregisterBrokerRequest,
            UnregisterBrokerResponse,
        };
    }

    pub mod delete_records {
        pub use truemirror_wire::api::delete_records::{
            DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest,
            DeleteRecordsResponse, DeleteRecordsTopic, DeleteRecordsTopicResult,
        };
    }

    pub mod fetch {
        pub use truemirror_wire::api::fetch::{
            AbortedTransaction, EpochEndOffset, FetchPartition, FetchRequest, FetchResponse,
            FetchTopic, FetchableTopicResponse, ForgottenTopic, LAST_BY_NAME, LAST_FOR_CONSUMERS,
            LeaderIdAndEpoch, PartitionData, ReplicaState, SnapshotId,
        };
    }

    pub mod groups {
        pub use truemirror_wire::api::groups::{
            Coordinator, FindCoordinatorRequest, FindCoordinatorResponse, HeartbeatRequest,
            HeartbeatResponse, JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse,
            JoinGroupResponseMember, LeaveGroupRequest, LeaveGroupResponse, MemberIdentity,
            MemberResponse, ProtocolName, SyncGroupRequest, SyncGroupRequestAssignment,
            SyncGroupResponse,
        };
    }

    pub mod leader_epoch {
        pub use truemirror_wire::api::leader_epoch::{
            EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
            OffsetForLeaderPartition, OffsetForLeaderTopic, OffsetForLeaderTopicResult,
        };
    }

    pub mod list_offsets {
        pub use truemirror_wire::api::list_offsets::{
            ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest,
            ListOffsetsResponse, ListOffsetsTopic, ListOffsetsTopicResponse,
            ListReplicaOffsetsRequest, ListReplicaOffsetsResponse, ListTieredOffsetsRequest,
            ListTieredOffsetsResponse,
        };
    }

    pub mod produce {
        pub use truemirror_wire::api::produce::{
            BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceData,
            PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceData,
            TopicProduceResponse,
        };
    }

    pub mod producers {
        pub use truemirror_wire::api::producers::{
            DescribeProducersRequest, DescribeProducersResponse, InitProducerIdRequest,
            InitProducerIdResponse, PartitionResponse, ProducerState, TopicRequest, TopicResponse,
        };
    }

    pub mod replicas {
        pub use truemirror_wire::api::replicas::{
            AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
            ElectLeadersRequest, ElectLeadersResponse, ListPartitionReassignmentsRequest,
            ListPartitionReassignmentsResponse, ListPartitionReassignmentsTopics,
            OngoingPartitionReassignment, OngoingTopicReassignment, PartitionResult,
            ReassignablePartition, ReassignablePartitionResponse, ReassignableTopic,
            ReassignableTopicResponse, ReplicaElectionResult, TopicPartitions,
        };
    }

    pub mod sasl {
        pub use truemirror_wire::api::sasl::{
            AuthBytes, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
            SaslHandshakeResponse,
        };
    }

    pub mod txn_markers {
        pub use truemirror_wire::api::txn_markers::{
            WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult,
            WritableTxnMarkerTopic, WritableTxnMarkerTopicResult, WriteTxnMarkersRequest,
            WriteTxnMarkersResponse,
        };
    }
}

pub mod batch {
    pub use truemirror_wire::batch::{
        BatchError, BatchErrorKind, Batches, CutOff, HEADER_BYTES, MAGIC, ProducerStamp, RawBatch,
        rewrite_header,
    };

    pub use crate::legacy::renamed::BatchFault;
}

pub mod bounded {
    pub use truemirror_wire::bounded::{DecodeError, EncodeError, Reader, Writer};
}

pub mod consumer_protocol {
    pub use truemirror_wire::consumer_protocol::{
        ConsumerProtocolAssignment, ConsumerProtocolSubscription, GroupData, MemberData,
        MemberMirror, MemberTopic, PROTOCOL, PROTOCOL_TYPE, TopicPartitions, by_topic, decode,
        encode, one_by_one,
    };
}

pub mod empties {
    pub use truemirror_wire::empties::{Empties, is_empty};
}

pub mod encode {
    pub use truemirror_wire::encode::{BatchOptions, EncodeError, encode_batch, encode_raw_batch};
}

pub mod epochs_record {
    pub use truemirror_wire::epochs_record::{LeaderEpochsFields, OriginFields};
}

pub mod error_code {
    pub use truemirror_wire::error_code::ErrorCode;
}

pub mod frame {
    pub use truemirror_wire::frame::{
        API_VERSIONS, FrameLengthError, LENGTH_BYTES, RequestFrame, RequestHeader, SegmentedFrame,
        checked_length, decode_response, encode_response, response_correlation_id,
    };
}

pub mod history_record {
    pub use truemirror_wire::history_record::{HistoryFields, PartitionHistoryFields};
}

pub mod join {
    pub use truemirror_wire::join::join;
}

pub mod mirror_rpc {
    pub use truemirror_wire::mirror_rpc::{
        DeleteClusterMirrorRequest, DeleteClusterMirrorResponse, DescribeClusterMirrorsRequest,
        DescribeClusterMirrorsResponse, DescribedMirror, DescribedMirrorJob,
        DescribedMirrorPartition, DescribedMirrorTopic, EpochForecast, EpochForecastPartition,
        ForecastGroup, ForecastPartition, ForecastTransaction, HeldConfig, LastMirrorEpochLookup,
        LastMirrorEpochPartition, LastMirrorEpochResult, ListClusterMirrorsRequest,
        ListClusterMirrorsResponse, ListedMirror, MirrorForecast, MirrorMember, MirrorRemovals,
        MirrorResponse, MirrorResponse as MirrorAnswer, MirrorTopicName, MirrorTopicResult,
        PartitionCut, PauseMirrorTopicsRequest, PauseMirrorTopicsResponse,
        ReadMirrorStatesPartition, ReadMirrorStatesPartitionResult, ReadMirrorStatesRequest,
        ReadMirrorStatesResponse, ReadMirrorStatesTopic, ReadMirrorStatesTopicResult,
        RecoverMirrorTopicsRequest, RecoverMirrorTopicsResponse, RemovalQuery,
        ResumeMirrorTopicsRequest, ResumeMirrorTopicsResponse, StartMirrorTopic,
        StartMirrorTopicsRequest, StartMirrorTopicsResponse, StopMirrorTopicsRequest,
        StopMirrorTopicsResponse, TopicRemoval, TopicsResponse, TopicsResponse as TopicAnswer,
        WriteMirrorStatesPartition, WriteMirrorStatesPartitionResult, WriteMirrorStatesRequest,
        WriteMirrorStatesResponse, WriteMirrorStatesTopic, WriteMirrorStatesTopicResult,
    };
}

pub mod recode {
    pub use truemirror_wire::recode::{Piece, RecodeError, RecodeLimits, recode};
}

pub mod records {
    pub use truemirror_wire::records::{
        Header, Record, RecordErrorKind, Records, RecordsError, is_abort_marker,
    };

    pub use crate::legacy::renamed::RecordFault;
}

pub mod sasl {
    pub use truemirror_wire::sasl::scram::{
        CredentialError, Iterations, IterationsError, SALT_BYTES, ScramClient, ScramCredential,
        ScramError, ScramHash, ScramServer,
    };
    pub use truemirror_wire::sasl::{MAX_MESSAGE_BYTES, Mechanism};

    pub mod oauthbearer {
        pub use truemirror_wire::sasl::oauthbearer::{
            ERROR_ANSWER, TokenError, first_message, refusal,
        };
    }

    pub mod plain {
        pub use truemirror_wire::sasl::plain::{Login, PlainError, decode, encode};
    }

    pub mod scram {
        pub use truemirror_wire::sasl::scram::{
            CredentialError, Iterations, IterationsError, SALT_BYTES, ScramClient, ScramCredential,
            ScramError, ScramHash, ScramServer,
        };
    }
}

pub mod schema {
    pub use truemirror_wire::schema::{Field, Layout, Message, RecordSlices, Request};
}

pub mod state_record {
    pub use truemirror_wire::state_record::{
        ConfigFields, CoordinatorFields, CopiedAclFields, CopiedAclKey, LastMirrorEpochsFields,
        LateProducerFields, MirrorFields, MirrorKey, PartitionFields, PartitionKey,
        SourceWatchFields, StateRecordError, StoppedTopicFields, StoppedTopicKey, TopicFields,
        TopicKey, WatchedPartitionFields, decode, divergence, doubts, encode,
    };
}

pub mod switch_record {
    pub use truemirror_wire::switch_record::{SwitchFields, SwitchOptionsFields, SwitchResult};
}
