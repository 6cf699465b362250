//! The public modules and items of the released versions. This file stops compiling when one of them loses its path. Add the paths of each
//! release, and remove none.

#![allow(deprecated, unused_imports, reason = "the imports are the test")]

use truemirror::app::{AppError as _, run as _, wall_clock_ms as _};
use truemirror::cli::check::{CheckReport as _, Row as _, Verdict as _, check as _};
use truemirror::cli::drill::{
    DrillArgs as _, DrillError as _, DrillReport as _, Loss as _, drill as _,
};
use truemirror::cli::exit::{
    ABOVE_LIMIT as _, BAD_CONFIG as _, DONE as _, FAILED as _, USAGE as _,
};
use truemirror::cli::init::{InitArgs as _, InitError as _, init as _};
use truemirror::cli::mirrors::{NotOneMirror as _, UnknownMirror as _};
use truemirror::cli::operate::{
    ChangeArgs as _, DeleteArgs as _, DescribeArgs as _, LimitArgs as _, ListArgs as _,
    MirrorArgs as _, OperateError as _, ServerArgs as _, StartArgs as _, StopArgs as _,
    TopicArgs as _, delete as _, describe as _, list as _, pause as _, recover as _, resume as _,
    start as _, stop as _,
};
use truemirror::cli::plan::{Action as _, Plan as _, PlanArgs as _, Row as _, plan as _};
use truemirror::cli::reverse::{ReverseArgs as _, ReverseError as _, reverse as _};
use truemirror::cli::typed::TypedError as _;
use truemirror::cli::user::{UserArgs as _, UserError as _, user as _};
use truemirror::cli::verify::{VerifyArgs as _, VerifyCommandError as _, run as _};
use truemirror::cli::{
    CheckArgs as _, Cli as _, Command as _, ConfigArgs as _, DEFAULT_CONFIG as _,
};
use truemirror::config::{
    Acks as _, AclFilter as _, Append as _, Changes as _, ClientTls as _, Config as _,
    ConfigErrors as _, Connection as _, Destination as _, Fault as _, Fetch as _, Fill as _,
    Group as _, Groups as _, HostPort as _, HostPortError as _, Http as _, Identity as _,
    Limits as _, Listener as _, Log as _, LogFormat as _, Login as _, Mirror as _, NameFilter as _,
    NamePatterns as _, Oauth as _, OauthClient as _, Policy as _, Quotas as _, Sasl as _,
    SecretSource as _, Security as _, ServerTls as _, Source as _, State as _, Takeover as _,
    TokenOrigin as _, Topics as _, Verify as _,
};
use truemirror::coordinator::messages::{
    read_result as _, refused as _, unavailable as _, write_of as _, write_result as _,
};
use truemirror::coordinator::{
    CoordinatorParts as _, Coordinators as _, Deletion as _, Earlier as _, Handle as _,
    MirrorWork as _, ReadAnswer as _, ReadModel as _, Sharing as _, StateTopic as _,
    StateTopicError as _, Unavailable as _, WriteAnswer as _, read_elsewhere as _,
};
use truemirror::domain::aborted::Aborted as _;
use truemirror::domain::acls::{
    AclChanges as _, AclRule as _, Operation as _, PatternType as _, Permission as _,
    ResourceType as _,
};
use truemirror::domain::address::{Address as _, BadAddress as _};
use truemirror::domain::align::{
    AlignFailure as _, COMPARED_OFFSETS as _, Ends as _, FirstLook as _, OnGap as _,
    Ownership as _, Shared as _, first_difference as _, first_look as _,
};
use truemirror::domain::append::{
    Answer as _, AppendConfig as _, AppendFailure as _, AppendMachine as _, Comparison as _,
    DRAIN as _, Effect as _, EndRead as _, FillAnswer as _, PRODUCER_EXPIRATION as _,
    ProducerEntry as _, ResumeCause as _, Send as _, Span as _, producer_id as _,
};
use truemirror::domain::assign::{
    Assignment as _, Member as _, STATE_TOPIC as _, Shares as _, Work as _, assign as _,
    fingerprint as _, keep as _,
};
use truemirror::domain::back_off::BackOff as _;
use truemirror::domain::desired::{
    Creation as _, HeldRule as _, Hold as _, Policy as _, RefusedPartitions as _, Sight as _,
    SourceConfigs as _, Step as _, TopicEntry as _, TopicGate as _, TopicSet as _, Values as _,
    Wanted as _, another_source as _, belongs_to_its_owner as _, creation as _, held_configs as _,
    is_copied as _, max_message_bytes as _, may_be_mirrored as _, missing_holds as _,
    never_copied as _, next_step as _, refused_for as _, restored_configs as _, sight as _,
    tombstones_kept as _,
};
use truemirror::domain::distance::{Distance as _, Requests as _};
use truemirror::domain::drill::{canary_topic as _, is_of_drill as _, is_own_canary as _};
use truemirror::domain::error_chain::chain as _;
use truemirror::domain::forecast::{
    Batch as _, Count as _, Forecast as _, Loss as _, Open as _, Repeat as _, StopTime as _,
    Tail as _, repeated as _,
};
use truemirror::domain::groups::{
    GroupKind as _, OffsetVerdict as _, group_kind as _, offset_verdict as _,
};
use truemirror::domain::lag::UpToDate as _;
use truemirror::domain::pace::Pace as _;
use truemirror::domain::partition::{
    After as _, Beginning as _, CatchUp as _, Cause as _, Failure as _, Goal as _, HeldBack as _,
    Hidden as _, Incomparable as _, Life as _, Logs as _, Moment as _, Next as _, Prefix as _,
    Reading as _, Scene as _, SourceEnds as _, Stop as _, StopScene as _, Task as _,
    Transactions as _, Trim as _, Undecided as _, WayOut as _,
};
use truemirror::domain::plan::{Action as _, PlanFailure as _, Seen as _, plan as _};
use truemirror::domain::quotas::{
    QuotaChange as _, QuotaEntity as _, QuotaValue as _, Quotas as _, quota_changes as _,
};
use truemirror::domain::read_only::{
    LIFTING as _, ReadOnlyChanges as _, ReadOnlyPolicy as _, Wish as _, denied_of_cluster as _,
    is_probe as _, probe as _, probe_group as _, rule as _, topic_of as _, wish as _,
};
use truemirror::domain::recreate::{
    Next as _, OnDivergence as _, Scene as _, begins_anew as _, divergence as _, next as _,
};
use truemirror::domain::rescue::{
    OFFSET_HEADER as _, PARTITION_HEADER as _, TIMESTAMP_HEADER as _, is_rescue_topic as _,
    rescue_topic as _,
};
use truemirror::domain::retry::RetryPolicy as _;
use truemirror::domain::route::{of_mirror as _, of_partition as _};
use truemirror::domain::shard::{
    Draft as _, PartitionWrite as _, Refusal as _, Shard as _, TopicChange as _, last_mirror as _,
};
use truemirror::domain::silence::{
    RECORDS as _, REFUSED as _, SILENT as _, Silence as _, is_known_dead as _,
};
use truemirror::domain::state::{DesiredState as _, PartitionState as _};
use truemirror::domain::state_log::{
    CoordinatorValue as _, CopiedAclValue as _, Divergence as _, Doubts as _,
    LastMirrorEpochsValue as _, MirrorPartition as _, MirrorValue as _, PartitionValue as _,
    StateKey as _, StateRecord as _, StateValue as _, StoppedTopicValue as _, TopicValue as _,
    new_configs as _, new_replicas as _, unfit_configs as _,
};
use truemirror::domain::status::{
    ClusterStatus as _, GroupStatus as _, HeldTopic as _, JobName as _, JobStatus as _,
    MemberStatus as _, MirrorStatus as _, OpenTransaction as _, PartitionStatus as _,
    RecordedMirror as _, RecordedPartition as _, Status as _, TopicError as _, VerifiedStatus as _,
    with_command as _,
};
use truemirror::domain::takeover::{
    Aim as _, Answer as _, Asked as _, CutLog as _, Shown as _, Step as _, Surprise as _, next as _,
};
use truemirror::domain::topic_configs::{
    Ledger as _, OneByOne as _, Own as _, acts_otherwise as _, differences as _, in_words as _,
    is_to_be_held_anew as _, renewed as _, still_to_be_restored as _, to_be_held as _,
};
use truemirror::domain::types::{
    BatchHeader as _, BrokerId as _, Codec as _, LeaderEpoch as _, ProducerEpoch as _,
    ProducerId as _, Sequence as _, TopicId as _, TopicPartition as _, Uuid as _,
};
use truemirror::domain::verification::{Allowance as _, SAMPLE_BYTES as _, Verified as _};
use truemirror::http::{
    Access as _, BearerToken as _, MetricsRefresh as _, PeerAnswer as _, PeersSource as _,
    Readiness as _, ReadinessSource as _, Sources as _, StatusSource as _, serve as _,
};
use truemirror::kafka::acls::{
    ACLS_AT_ONCE as _, create_acls as _, delete_acls as _, describe_acls as _,
    describe_acls_like as _, may_describe_group as _, no_super_user as _,
};
use truemirror::kafka::admin::{
    AdminError as _, ConfigEntry as _, ConfigSource as _, Configs as _, Creatable as _,
    NewTopic as _, Refusal as _, alter_topic_configs as _, creatable_topic as _,
    create_partitions as _, create_topic as _, delete_topic as _, describe_broker_configs as _,
    describe_cluster as _, describe_configs as _, describe_group as _, describe_groups as _,
    describe_some_configs as _, effective as _, incremental_alter_configs as _, passes as _,
    to_be_copied as _, topic_configs as _,
};
use truemirror::kafka::append::{
    Appended as _, LogAppender as _, Standing as _, classify as _, entry_of as _,
};
use truemirror::kafka::backoff::Backoff as _;
use truemirror::kafka::cluster::{
    Cluster as _, ClusterError as _, ClusterOptions as _, Lane as _, Leaders as _, Metadata as _,
    Node as _, PartitionMetadata as _, Side as _, TopicMetadata as _, Topics as _,
    cluster_id_of as _,
};
use truemirror::kafka::committed::{Committed as _, GroupOffsets as _};
use truemirror::kafka::compacted::Missing as _;
use truemirror::kafka::comparer::{Comparer as _, Mismatch as _};
use truemirror::kafka::connect::{
    Address as _, BadAddress as _, BoxStream as _, ByteStream as _, Connect as _,
    ConnectError as _, Resolve as _, TcpConnector as _,
};
use truemirror::kafka::connection::{
    Connection as _, ConnectionOptions as _, LostReason as _, Pending as _, RequestError as _,
    Throttling as _, UnsupportedVersion as _,
};
use truemirror::kafka::contact::{Contact as _, ContactView as _};
use truemirror::kafka::cursor::Cursor as _;
use truemirror::kafka::dial::Secured as _;
use truemirror::kafka::errors::{
    ConnectError as _, LoginError as _, LostReason as _, RequestError as _, TokenError as _,
    UnsupportedVersion as _,
};
use truemirror::kafka::fetch_session::{FetchLimits as _, FetchSession as _, Wanted as _};
use truemirror::kafka::fetcher::{FetchFault as _, FetchOutcome as _, Fetched as _, Fetcher as _};
use truemirror::kafka::group::{
    GroupError as _, GroupHandle as _, GroupMember as _, GroupOptions as _, Identity as _,
    Lease as _, Membership as _, StateTopicName as _, Wanted as _, boot_time as _,
};
use truemirror::kafka::group_offsets::{
    BrokerGroups as _, Committed as _, GroupCallError as _, GroupOffsets as _, Logs as _,
    commit_offsets as _, coordinators as _, fetch_offsets as _, list_groups as _, logs as _,
    read_groups as _, read_offsets as _, read_offsets_at as _,
};
use truemirror::kafka::leaders::{
    Leaders as _, Metadata as _, Node as _, PartitionMetadata as _, TopicMetadata as _,
};
use truemirror::kafka::login::{Login as _, LoginError as _};
use truemirror::kafka::oauth::TokenError as _;
use truemirror::kafka::offsets::{
    ListedOffset as _, OffsetKind as _, PartitionFault as _, PerPartition as _,
    delete_records as _, describe_producers as _, list_offsets as _,
};
use truemirror::kafka::peer::{PeerError as _, Peers as _, connect as _};
use truemirror::kafka::quotas::{
    alter_quotas as _, describe_quotas as _, describe_scram_users as _,
};
use truemirror::kafka::read_error::{
    ReadError as _, TransientError as _, Trouble as _, may_pass as _,
};
use truemirror::kafka::request_error::{
    LostReason as _, RequestError as _, UnsupportedVersion as _,
};
use truemirror::kafka::share_offsets::{
    alter_share_offsets as _, fetch_share_offsets as _, knows_share_groups as _,
};
use truemirror::kafka::tail::{Tail as _, content_bytes as _, proof_start as _, tail as _};
use truemirror::kafka::visible::{
    ReadError as _, ReadOptions as _, Tail as _, TransientError as _, Trouble as _,
    VisibleBatch as _, VisibleReader as _, content_bytes as _, describe as _, may_pass as _,
    same as _, tail as _,
};
use truemirror::kafka::words::{describe as _, differing_parts as _, hide_records as _, same as _};
use truemirror::metrics::{
    Metrics as _, PartitionMetrics as _, PartitionNumbers as _, StateWrite as _, Value as _,
};
use truemirror::mirror::{MirrorParts as _, run as _};
use truemirror::rescue::{Rescue as _, RescueError as _, RescueParts as _};
use truemirror::security::{
    CertificateFacts as _, FileFault as _, NoPlace as _, Place as _, Places as _, Role as _,
    Roles as _, Secret as _, SecretError as _, TlsClient as _, TlsFault as _, TlsServer as _,
    Told as _, User as _, Users as _, UsersError as _, Watched as _, read_secret as _,
};
use truemirror::server::{
    ConfiguredMirror as _, Forecasts as _, ListenerOptions as _, ListenerSecurity as _,
    MembersSource as _, MirrorService as _, MirrorsSource as _, Service as _, StatusSource as _,
    serve as _,
};
use truemirror::sync::acls::run as _;
use truemirror::sync::configs::run as _;
use truemirror::sync::context::MirrorContext as _;
use truemirror::sync::forecast::Forecaster as _;
use truemirror::sync::groups::{LastRound as _, run as _};
use truemirror::sync::jobs::{Jobs as _, RoundError as _};
use truemirror::sync::quotas::run as _;
use truemirror::sync::read_only::{ReadOnly as _, run as _};
use truemirror::sync::topics::{TopicsError as _, TopicsOptions as _, run as _};
use truemirror::takeover::{Cut as _, Takeover as _, Trouble as _};
use truemirror::verify::{
    BothTopics as _, Difference as _, Ends as _, LogRange as _, NoSurplus as _, Outcome as _,
    PartitionReport as _, Progress as _, ProgressView as _, Sample as _, Surplus as _,
    VerifyError as _, VerifyOptions as _, VerifyReport as _, read_ends as _, verify as _,
};
use truemirror::wire::api::admin::text as _;
use truemirror::wire::api::api_versions::{
    ApiVersion as _, ApiVersionsRequest as _, ApiVersionsResponse as _, FinalizedFeatureKey as _,
    SupportedFeatureKey as _,
};
use truemirror::wire::api::broker_lifecycle::{
    BrokerHeartbeatRequest as _, BrokerHeartbeatResponse as _, BrokerRegistrationRequest as _,
    BrokerRegistrationResponse as _, Feature as _, Listener as _, UnregisterBrokerRequest as _,
    UnregisterBrokerResponse as _,
};
use truemirror::wire::api::delete_records::{
    DeleteRecordsPartition as _, DeleteRecordsPartitionResult as _, DeleteRecordsRequest as _,
    DeleteRecordsResponse as _, DeleteRecordsTopic as _, DeleteRecordsTopicResult as _,
};
use truemirror::wire::api::fetch::{
    AbortedTransaction as _, EpochEndOffset as _, FetchPartition as _, FetchRequest as _,
    FetchResponse as _, FetchTopic as _, FetchableTopicResponse as _, ForgottenTopic as _,
    LAST_BY_NAME as _, LAST_FOR_CONSUMERS as _, LeaderIdAndEpoch as _, PartitionData as _,
    ReplicaState as _, SnapshotId as _,
};
use truemirror::wire::api::groups::{
    Coordinator as _, FindCoordinatorRequest as _, FindCoordinatorResponse as _,
    HeartbeatRequest as _, HeartbeatResponse as _, JoinGroupRequest as _,
    JoinGroupRequestProtocol as _, JoinGroupResponse as _, JoinGroupResponseMember as _,
    LeaveGroupRequest as _, LeaveGroupResponse as _, MemberIdentity as _, MemberResponse as _,
    ProtocolName as _, SyncGroupRequest as _, SyncGroupRequestAssignment as _,
    SyncGroupResponse as _,
};
use truemirror::wire::api::leader_epoch::{
    EpochEndOffset as _, OffsetForLeaderEpochRequest as _, OffsetForLeaderEpochResponse as _,
    OffsetForLeaderPartition as _, OffsetForLeaderTopic as _, OffsetForLeaderTopicResult as _,
};
use truemirror::wire::api::list_offsets::{
    ListOffsetsPartition as _, ListOffsetsPartitionResponse as _, ListOffsetsRequest as _,
    ListOffsetsResponse as _, ListOffsetsTopic as _, ListOffsetsTopicResponse as _,
};
use truemirror::wire::api::produce::{
    BatchIndexAndErrorMessage as _, LeaderIdAndEpoch as _, NodeEndpoint as _,
    PartitionProduceData as _, PartitionProduceResponse as _, ProduceRequest as _,
    ProduceResponse as _, TopicProduceData as _, TopicProduceResponse as _,
};
use truemirror::wire::api::producers::{
    DescribeProducersRequest as _, DescribeProducersResponse as _, InitProducerIdRequest as _,
    InitProducerIdResponse as _, PartitionResponse as _, ProducerState as _, TopicRequest as _,
    TopicResponse as _,
};
use truemirror::wire::api::replicas::{
    AlterPartitionReassignmentsRequest as _, AlterPartitionReassignmentsResponse as _,
    ElectLeadersRequest as _, ElectLeadersResponse as _, ListPartitionReassignmentsRequest as _,
    ListPartitionReassignmentsResponse as _, ListPartitionReassignmentsTopics as _,
    OngoingPartitionReassignment as _, OngoingTopicReassignment as _, PartitionResult as _,
    ReassignablePartition as _, ReassignablePartitionResponse as _, ReassignableTopic as _,
    ReassignableTopicResponse as _, ReplicaElectionResult as _, TopicPartitions as _,
};
use truemirror::wire::api::sasl::{
    AuthBytes as _, SaslAuthenticateRequest as _, SaslAuthenticateResponse as _,
    SaslHandshakeRequest as _, SaslHandshakeResponse as _,
};
use truemirror::wire::api::txn_markers::{
    WritableTxnMarker as _, WritableTxnMarkerPartitionResult as _, WritableTxnMarkerResult as _,
    WritableTxnMarkerTopic as _, WritableTxnMarkerTopicResult as _, WriteTxnMarkersRequest as _,
    WriteTxnMarkersResponse as _,
};
use truemirror::wire::batch::{
    BatchError as _, BatchFault as _, Batches as _, CutOff as _, HEADER_BYTES as _, MAGIC as _,
    ProducerStamp as _, RawBatch as _, rewrite_header as _,
};
use truemirror::wire::bounded::{DecodeError as _, EncodeError as _, Reader as _, Writer as _};
use truemirror::wire::consumer_protocol::{
    ConsumerProtocolAssignment as _, ConsumerProtocolSubscription as _, GroupData as _,
    MemberData as _, PROTOCOL as _, PROTOCOL_TYPE as _, TopicPartitions as _, by_topic as _,
    decode as _, encode as _, one_by_one as _,
};
use truemirror::wire::empties::{Empties as _, is_empty as _};
use truemirror::wire::encode::{
    BatchOptions as _, EncodeError as _, encode_batch as _, encode_raw_batch as _,
};
use truemirror::wire::error_code::ErrorCode as _;
use truemirror::wire::frame::{
    API_VERSIONS as _, FrameLengthError as _, LENGTH_BYTES as _, RequestFrame as _,
    RequestHeader as _, SegmentedFrame as _, checked_length as _, decode_response as _,
    encode_response as _, response_correlation_id as _,
};
use truemirror::wire::join::join as _;
use truemirror::wire::mirror_rpc::{
    DeleteClusterMirrorRequest as _, DeleteClusterMirrorResponse as _,
    DescribeClusterMirrorsRequest as _, DescribeClusterMirrorsResponse as _, DescribedMirror as _,
    DescribedMirrorJob as _, DescribedMirrorPartition as _, DescribedMirrorTopic as _,
    ForecastGroup as _, ForecastPartition as _, ForecastTransaction as _, HeldConfig as _,
    LastMirrorEpochLookup as _, LastMirrorEpochPartition as _, LastMirrorEpochResult as _,
    ListClusterMirrorsRequest as _, ListClusterMirrorsResponse as _, ListedMirror as _,
    MirrorAnswer as _, MirrorForecast as _, MirrorMember as _, MirrorTopicName as _,
    MirrorTopicResult as _, PauseMirrorTopicsRequest as _, PauseMirrorTopicsResponse as _,
    ReadMirrorStatesPartition as _, ReadMirrorStatesPartitionResult as _,
    ReadMirrorStatesRequest as _, ReadMirrorStatesResponse as _, ReadMirrorStatesTopic as _,
    ReadMirrorStatesTopicResult as _, RecoverMirrorTopicsRequest as _,
    RecoverMirrorTopicsResponse as _, ResumeMirrorTopicsRequest as _,
    ResumeMirrorTopicsResponse as _, StartMirrorTopic as _, StartMirrorTopicsRequest as _,
    StartMirrorTopicsResponse as _, StopMirrorTopicsRequest as _, StopMirrorTopicsResponse as _,
    TopicAnswer as _, WriteMirrorStatesPartition as _, WriteMirrorStatesPartitionResult as _,
    WriteMirrorStatesRequest as _, WriteMirrorStatesResponse as _, WriteMirrorStatesTopic as _,
    WriteMirrorStatesTopicResult as _,
};
use truemirror::wire::recode::{Piece as _, RecodeError as _, RecodeLimits as _, recode as _};
use truemirror::wire::records::{
    Header as _, Record as _, RecordFault as _, Records as _, RecordsError as _,
    is_abort_marker as _,
};
use truemirror::wire::sasl::oauthbearer::{
    ERROR_ANSWER as _, TokenError as _, first_message as _, refusal as _,
};
use truemirror::wire::sasl::plain::{Login as _, PlainError as _, decode as _, encode as _};
use truemirror::wire::sasl::scram::{
    CredentialError as _, Iterations as _, IterationsError as _, SALT_BYTES as _, ScramClient as _,
    ScramCredential as _, ScramError as _, ScramHash as _, ScramServer as _,
};
use truemirror::wire::sasl::{
    CredentialError as _, Iterations as _, IterationsError as _, MAX_MESSAGE_BYTES as _,
    Mechanism as _, SALT_BYTES as _, ScramClient as _, ScramCredential as _, ScramError as _,
    ScramHash as _, ScramServer as _,
};
use truemirror::wire::schema::{
    Field as _, Layout as _, Message as _, RecordSlices as _, Request as _,
};
use truemirror::wire::state_record::{
    ConfigFields as _, CoordinatorFields as _, CopiedAclFields as _, CopiedAclKey as _,
    LastMirrorEpochsFields as _, MirrorFields as _, MirrorKey as _, PartitionFields as _,
    PartitionKey as _, StateRecordError as _, StoppedTopicFields as _, StoppedTopicKey as _,
    TopicFields as _, TopicKey as _, decode as _, divergence as _, doubts as _, encode as _,
};
