//! The errors that end a replay. The messages tell the operator what to do.

use std::sync::Arc;

use truemirror_domain::replay::warnings::ReplayWarning;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::admin::AdminError;
use truemirror_kafka::cluster::ClusterError;
use truemirror_kafka::offsets::log_ends::EndsError;
use truemirror_kafka::offsets::times::LookUpError;
use truemirror_kafka::records::reader::ReadError;
use truemirror_kafka::records::transactional::ProducerError;
use truemirror_wire::error_code::ErrorCode;

const GRANTS: &str = "truemirror check --grants --for replay prints the required ACLs";

/// Why a replay failed. The next run continues after the records that were committed before the
/// error.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Time(#[from] Box<LookUpError>),
    #[error("cannot read the end offset of {partition}")]
    Ends {
        partition: TopicPartition,
        source: Box<EndsError>,
    },
    #[error("{cluster} does not describe the topic {topic}: {code}{}", permissions_hint(*code))]
    Hidden {
        cluster: Arc<str>,
        topic: Arc<str>,
        code: ErrorCode,
    },
    #[error("cannot read the topic's configs and permissions: {0}")]
    Undescribed(String),
    #[error(
        "truemirror is missing {operations} on the topic; {GRANTS}. If they are already granted, \
         look for a deny ACL"
    )]
    Denied { operations: String },
    #[error("the topic has {found} partitions, and the records need {needed}; add partitions")]
    FewerPartitions { found: i32, needed: i32 },
    #[error(
        "the records keep their timestamps, and with retention.ms={retention_ms} some would expire \
         on {cluster} before consumers read them, so nothing was sent. Raise the retention, run \
         the replay again, and restore it once all groups have consumed the records: {command}"
    )]
    WouldExpire {
        cluster: Arc<str>,
        retention_ms: u128,
        command: String,
    },
    #[error("the records have not been mirrored to {standby} yet")]
    NotCopied { standby: Arc<str> },
    #[error("cannot create the replay journal topic ({GRANTS})")]
    NoJournal(#[source] Box<AdminError>),
    #[error("cannot delete the rescue topic ({GRANTS})")]
    NotDeleted(#[source] Box<AdminError>),
    #[error(
        "offset {offset} of {partition} is not a replay journal entry, so the progress is unknown; \
         only truemirror may write to this topic"
    )]
    BadEntry {
        partition: TopicPartition,
        offset: i64,
    },
    #[error(
        "offset {offset} of {partition} has a record that truemirror has not written; remove the \
         records up to there with kafka-delete-records.sh if you do not need them"
    )]
    ForeignRecord {
        partition: TopicPartition,
        offset: i64,
    },
    #[error(
        "the topic is compacted, and an old value could overwrite a newer one: {}. \
         --risk-old-values sends the records anyway",
        Vec::from_iter(.0.iter().map(ReplayWarning::to_string)).join("; ")
    )]
    Warnings(Vec<ReplayWarning>),
    #[error(
        "some records from an earlier replay exist only on {standby}, and they must be sent first; \
         let the mirror repair the topic there (see truemirror status), and try again"
    )]
    LostAtStandby { standby: Arc<str> },
    #[error(
        "a failover lost records from an earlier replay, and they must be sent first; {cluster} \
         has them in a rescue topic: run the command with --topics {rescue_topic}, and then run \
         this one again"
    )]
    LostInRescueTopic {
        rescue_topic: Arc<str>,
        cluster: Arc<str>,
    },
    #[error(
        "{target} rejected the record at offset {position} of the rescue topic ({record}): \
         {refusal}; {}, and try again",
        record_remedy(*code)
    )]
    RecordRefused {
        target: TopicPartition,
        position: i64,
        record: String,
        code: ErrorCode,
        refusal: String,
    },
    #[error("{0}{remedy}", remedy = transaction_remedy(.0))]
    Transaction(ProducerError),
}

impl From<ProducerError> for ReplayError {
    fn from(error: ProducerError) -> Self {
        Self::Transaction(error)
    }
}

fn permissions_hint(code: ErrorCode) -> String {
    match code {
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
        | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => format!("; {GRANTS}"),
        _ => String::new(),
    }
}

const fn record_remedy(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::MESSAGE_TOO_LARGE => "raise max.message.bytes of the topic",
        ErrorCode::RECORD_LIST_TOO_LARGE => "raise segment.bytes of the topic",
        ErrorCode::INVALID_TIMESTAMP => "raise the topic's limits for message.timestamp",
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => "allow truemirror to write to the topic",
        _ => "change the topic config that rejects the record",
    }
}

fn transaction_remedy(error: &ProducerError) -> String {
    match error {
        ProducerError::Fenced => {
            "; try again, unless another replay is running. If it fails again, raise \
             transaction.max.timeout.ms or truemirror's quotas"
                .to_owned()
        }
        ProducerError::TimeoutTooLow => "; raise it, and try again".to_owned(),
        ProducerError::Refused { code, .. } | ProducerError::BatchRefused { code, .. } => {
            permissions_hint(*code)
        }
        ProducerError::Unavailable { .. } => {
            "; a replay needs enough in-sync replicas, including for __transaction_state".to_owned()
        }
        ProducerError::Encode(_) => String::new(),
    }
}
