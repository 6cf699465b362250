//! Kafka's error codes (`org.apache.kafka.common.protocol.Errors`, Kafka 4.4), and those that
//! KIP-1279 adds for cluster mirroring. `domain` decides how to react to them.

use std::fmt;

/// An error code of a response; 0 is success.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ErrorCode(pub i16);

macro_rules! error_codes {
    ($($code:literal $name:ident,)+) => {
        impl ErrorCode {
            $(
                #[doc = concat!("`", stringify!($name), "`.")]
                pub const $name: Self = Self($code);
            )+

            /// Kafka's name of the code (or KIP-1279's, from 137 on), or `None` for an unknown
            /// code.
            pub fn name(self) -> Option<&'static str> {
                match self {
                    $(Self::$name => Some(stringify!($name)),)+
                    _ => None,
                }
            }
        }
    };
}

impl ErrorCode {
    /// KIP-1279's `READ_ONLY_TOPIC`. Kafka has since assigned this number to
    /// `GROUP_DELETION_FAILED`, so it has this meaning only in the response to a mirror request;
    /// see [`Self::mirror_name`].
    pub const READ_ONLY_TOPIC: Self = Self(134);

    /// KIP-1279's `CLUSTER_MIRROR_ALREADY_EXISTS`. Kafka has since assigned this number to
    /// `CONTROLLER_ID_NOT_REGISTERED`.
    pub const CLUSTER_MIRROR_ALREADY_EXISTS: Self = Self(136);

    /// The name of the code in a response to a mirror call (KIP-1279). Two numbers mean something
    /// else in Kafka 4.4.
    pub fn mirror_name(self) -> Option<&'static str> {
        match self {
            Self::READ_ONLY_TOPIC => Some("READ_ONLY_TOPIC"),
            Self::CLUSTER_MIRROR_ALREADY_EXISTS => Some("CLUSTER_MIRROR_ALREADY_EXISTS"),
            other => other.name(),
        }
    }

    /// True for 0, success.
    pub fn is_none(self) -> bool {
        self == Self::NONE
    }

    /// True if the error is about one config or its value, so that the broker may accept the
    /// others.
    pub fn is_config_error(self) -> bool {
        matches!(
            self,
            Self::INVALID_CONFIG | Self::POLICY_VIOLATION | Self::INVALID_REQUEST
        )
    }

    /// True if the broker does not coordinate the group now: the coordinator is elsewhere, moves,
    /// or still loads its state.
    pub fn is_coordinator_error(self) -> bool {
        matches!(
            self,
            Self::NOT_COORDINATOR
                | Self::COORDINATOR_NOT_AVAILABLE
                | Self::COORDINATOR_LOAD_IN_PROGRESS
        )
    }

    /// `Ok` for success, else the code.
    pub fn ok(self) -> Result<(), Self> {
        if self.is_none() { Ok(()) } else { Err(self) }
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name().unwrap_or("unknown error"), self.0)
    }
}

impl fmt::Debug for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

error_codes! {
    -1 UNKNOWN_SERVER_ERROR,
    0 NONE,
    1 OFFSET_OUT_OF_RANGE,
    2 CORRUPT_MESSAGE,
    3 UNKNOWN_TOPIC_OR_PARTITION,
    4 INVALID_FETCH_SIZE,
    5 LEADER_NOT_AVAILABLE,
    6 NOT_LEADER_OR_FOLLOWER,
    7 REQUEST_TIMED_OUT,
    8 BROKER_NOT_AVAILABLE,
    9 REPLICA_NOT_AVAILABLE,
    10 MESSAGE_TOO_LARGE,
    11 STALE_CONTROLLER_EPOCH,
    12 OFFSET_METADATA_TOO_LARGE,
    13 NETWORK_EXCEPTION,
    14 COORDINATOR_LOAD_IN_PROGRESS,
    15 COORDINATOR_NOT_AVAILABLE,
    16 NOT_COORDINATOR,
    17 INVALID_TOPIC_EXCEPTION,
    18 RECORD_LIST_TOO_LARGE,
    19 NOT_ENOUGH_REPLICAS,
    20 NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    21 INVALID_REQUIRED_ACKS,
    22 ILLEGAL_GENERATION,
    23 INCONSISTENT_GROUP_PROTOCOL,
    24 INVALID_GROUP_ID,
    25 UNKNOWN_MEMBER_ID,
    26 INVALID_SESSION_TIMEOUT,
    27 REBALANCE_IN_PROGRESS,
    28 INVALID_COMMIT_OFFSET_SIZE,
    29 TOPIC_AUTHORIZATION_FAILED,
    30 GROUP_AUTHORIZATION_FAILED,
    31 CLUSTER_AUTHORIZATION_FAILED,
    32 INVALID_TIMESTAMP,
    33 UNSUPPORTED_SASL_MECHANISM,
    34 ILLEGAL_SASL_STATE,
    35 UNSUPPORTED_VERSION,
    36 TOPIC_ALREADY_EXISTS,
    37 INVALID_PARTITIONS,
    38 INVALID_REPLICATION_FACTOR,
    39 INVALID_REPLICA_ASSIGNMENT,
    40 INVALID_CONFIG,
    41 NOT_CONTROLLER,
    42 INVALID_REQUEST,
    43 UNSUPPORTED_FOR_MESSAGE_FORMAT,
    44 POLICY_VIOLATION,
    45 OUT_OF_ORDER_SEQUENCE_NUMBER,
    46 DUPLICATE_SEQUENCE_NUMBER,
    47 INVALID_PRODUCER_EPOCH,
    48 INVALID_TXN_STATE,
    49 INVALID_PRODUCER_ID_MAPPING,
    50 INVALID_TRANSACTION_TIMEOUT,
    51 CONCURRENT_TRANSACTIONS,
    52 TRANSACTION_COORDINATOR_FENCED,
    53 TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    54 SECURITY_DISABLED,
    55 OPERATION_NOT_ATTEMPTED,
    56 KAFKA_STORAGE_ERROR,
    57 LOG_DIR_NOT_FOUND,
    58 SASL_AUTHENTICATION_FAILED,
    59 UNKNOWN_PRODUCER_ID,
    60 REASSIGNMENT_IN_PROGRESS,
    61 DELEGATION_TOKEN_AUTH_DISABLED,
    62 DELEGATION_TOKEN_NOT_FOUND,
    63 DELEGATION_TOKEN_OWNER_MISMATCH,
    64 DELEGATION_TOKEN_REQUEST_NOT_ALLOWED,
    65 DELEGATION_TOKEN_AUTHORIZATION_FAILED,
    66 DELEGATION_TOKEN_EXPIRED,
    67 INVALID_PRINCIPAL_TYPE,
    68 NON_EMPTY_GROUP,
    69 GROUP_ID_NOT_FOUND,
    70 FETCH_SESSION_ID_NOT_FOUND,
    71 INVALID_FETCH_SESSION_EPOCH,
    72 LISTENER_NOT_FOUND,
    73 TOPIC_DELETION_DISABLED,
    74 FENCED_LEADER_EPOCH,
    75 UNKNOWN_LEADER_EPOCH,
    76 UNSUPPORTED_COMPRESSION_TYPE,
    77 STALE_BROKER_EPOCH,
    78 OFFSET_NOT_AVAILABLE,
    79 MEMBER_ID_REQUIRED,
    80 PREFERRED_LEADER_NOT_AVAILABLE,
    81 GROUP_MAX_SIZE_REACHED,
    82 FENCED_INSTANCE_ID,
    83 ELIGIBLE_LEADERS_NOT_AVAILABLE,
    84 ELECTION_NOT_NEEDED,
    85 NO_REASSIGNMENT_IN_PROGRESS,
    86 GROUP_SUBSCRIBED_TO_TOPIC,
    87 INVALID_RECORD,
    88 UNSTABLE_OFFSET_COMMIT,
    89 THROTTLING_QUOTA_EXCEEDED,
    90 PRODUCER_FENCED,
    91 RESOURCE_NOT_FOUND,
    92 DUPLICATE_RESOURCE,
    93 UNACCEPTABLE_CREDENTIAL,
    94 INCONSISTENT_VOTER_SET,
    95 INVALID_UPDATE_VERSION,
    96 FEATURE_UPDATE_FAILED,
    97 PRINCIPAL_DESERIALIZATION_FAILURE,
    98 SNAPSHOT_NOT_FOUND,
    99 POSITION_OUT_OF_RANGE,
    100 UNKNOWN_TOPIC_ID,
    101 DUPLICATE_BROKER_REGISTRATION,
    102 BROKER_ID_NOT_REGISTERED,
    103 INCONSISTENT_TOPIC_ID,
    104 INCONSISTENT_CLUSTER_ID,
    105 TRANSACTIONAL_ID_NOT_FOUND,
    106 FETCH_SESSION_TOPIC_ID_ERROR,
    107 INELIGIBLE_REPLICA,
    108 NEW_LEADER_ELECTED,
    109 OFFSET_MOVED_TO_TIERED_STORAGE,
    110 FENCED_MEMBER_EPOCH,
    111 UNRELEASED_INSTANCE_ID,
    112 UNSUPPORTED_ASSIGNOR,
    113 STALE_MEMBER_EPOCH,
    114 MISMATCHED_ENDPOINT_TYPE,
    115 UNSUPPORTED_ENDPOINT_TYPE,
    116 UNKNOWN_CONTROLLER_ID,
    117 UNKNOWN_SUBSCRIPTION_ID,
    118 TELEMETRY_TOO_LARGE,
    119 INVALID_REGISTRATION,
    120 TRANSACTION_ABORTABLE,
    121 INVALID_RECORD_STATE,
    122 SHARE_SESSION_NOT_FOUND,
    123 INVALID_SHARE_SESSION_EPOCH,
    124 FENCED_STATE_EPOCH,
    125 INVALID_VOTER_KEY,
    126 DUPLICATE_VOTER,
    127 VOTER_NOT_FOUND,
    128 INVALID_REGULAR_EXPRESSION,
    129 REBOOTSTRAP_REQUIRED,
    130 STREAMS_INVALID_TOPOLOGY,
    131 STREAMS_INVALID_TOPOLOGY_EPOCH,
    132 STREAMS_TOPOLOGY_FENCED,
    133 SHARE_SESSION_LIMIT_REACHED,
    134 GROUP_DELETION_FAILED,
    135 STREAMS_TOPOLOGY_DESCRIPTION_UPDATE_FAILED,
    136 CONTROLLER_ID_NOT_REGISTERED,
    137 UNKNOWN_CLUSTER_MIRROR,
    138 TOPIC_ALREADY_IN_CLUSTER_MIRROR,
    139 TOPIC_NOT_IN_CLUSTER_MIRROR,
    140 MIRROR_TOPIC_ALREADY_PAUSED,
    141 MIRROR_TOPIC_NOT_PAUSED,
    142 MIRROR_TOPIC_BEING_STOPPED,
    143 CLUSTER_MIRROR_NOT_EMPTY,
    144 CLUSTER_MIRROR_AUTHORIZATION_FAILED,
    145 INVALID_CLUSTER_MIRROR_STATES,
    146 MIRROR_TOPIC_NOT_STOPPED,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_show_kafkas_names_and_their_numbers() {
        let cases = [
            (ErrorCode::NONE, "NONE (0)"),
            (ErrorCode(6), "NOT_LEADER_OR_FOLLOWER (6)"),
            (ErrorCode(-1), "UNKNOWN_SERVER_ERROR (-1)"),
            (ErrorCode(1000), "unknown error (1000)"),
        ];
        for (code, shown) in cases {
            assert_eq!(code.to_string(), shown);
            assert_eq!(code.is_none(), code.ok().is_ok());
        }
    }

    #[test]
    fn mirror_error_codes_match_kip_1279() {
        let wanted = [
            (134, "READ_ONLY_TOPIC"),
            (136, "CLUSTER_MIRROR_ALREADY_EXISTS"),
            (137, "UNKNOWN_CLUSTER_MIRROR"),
            (138, "TOPIC_ALREADY_IN_CLUSTER_MIRROR"),
            (139, "TOPIC_NOT_IN_CLUSTER_MIRROR"),
            (140, "MIRROR_TOPIC_ALREADY_PAUSED"),
            (141, "MIRROR_TOPIC_NOT_PAUSED"),
            (142, "MIRROR_TOPIC_BEING_STOPPED"),
            (143, "CLUSTER_MIRROR_NOT_EMPTY"),
            (144, "CLUSTER_MIRROR_AUTHORIZATION_FAILED"),
            (145, "INVALID_CLUSTER_MIRROR_STATES"),
            (146, "MIRROR_TOPIC_NOT_STOPPED"),
            (7, "REQUEST_TIMED_OUT"),
        ];
        for (number, name) in wanted {
            assert_eq!(ErrorCode(number).mirror_name(), Some(name));
        }
        assert_eq!(ErrorCode(134).name(), Some("GROUP_DELETION_FAILED"));
    }

    #[test]
    fn error_codes_match_the_kafka_protocol_crate() {
        use kafka_protocol::ResponseError;
        use kafka_protocol::error::ParseResponseErrorCode;
        for number in -1..134 {
            let Some(theirs) = number.err() else { continue };
            if let ResponseError::Unknown(_) = theirs {
                continue;
            }
            let plain = |text: &str| {
                text.replace('_', "")
                    .to_lowercase()
                    .replace("exception", "")
            };
            let ours = ErrorCode(number).name().unwrap();
            assert_eq!(plain(ours), plain(&format!("{theirs:?}")), "{number}");
        }
    }
}
