//! Why a replay ends before its last record, with the remedy. Must not print.

use std::sync::Arc;

use truemirror_domain::replay::doubts::Doubt;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::admin::AdminError;
use truemirror_kafka::cluster::ClusterError;
use truemirror_kafka::offsets::log_ends::EndsError;
use truemirror_kafka::offsets::times::LookUpError;
use truemirror_kafka::records::reader::ReadError;
use truemirror_kafka::records::transactional::ProducerError;
use truemirror_wire::error_code::ErrorCode;

const GRANTS: &str = "truemirror check --grants --for replay prints the rights of a replay";

/// The next call goes on behind the records that were committed before the error.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Time(#[from] Box<LookUpError>),
    #[error("cannot read the end of {partition}")]
    Ends {
        partition: TopicPartition,
        source: Box<EndsError>,
    },
    #[error("{cluster} does not describe the topic {topic}: {code}{}", rights_hint(*code))]
    Hidden {
        cluster: Arc<str>,
        topic: Arc<str>,
        code: ErrorCode,
    },
    #[error("cannot read the configs and rights of the topic: {0}")]
    Undescribed(String),
    #[error(
        "truemirror lacks {operations} on the topic; {GRANTS}. If it has them, look for an ACL \
         that denies them"
    )]
    Denied { operations: String },
    #[error("the topic has {found} partitions, and the records need {needed}; add partitions")]
    FewerPartitions { found: i32, needed: i32 },
    #[error(
        "the records keep their timestamps, and under retention.ms={retention_ms} some would \
         expire on {cluster} before consumers read them, so nothing was sent. Raise the retention, \
         repeat the replay, and lower it when all groups have read the records: {command}"
    )]
    WouldExpire {
        cluster: Arc<str>,
        retention_ms: u128,
        command: String,
    },
    #[error("{standby} has not copied the records yet")]
    NotCopied { standby: Arc<str> },
    #[error("cannot create the topic for the progress ({GRANTS})")]
    NoJournal(#[source] Box<AdminError>),
    #[error(
        "offset {offset} of {partition} has no entry of a replay, so the progress is unknown; only \
         truemirror may write to this topic"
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
        "the topic is compacted, and an old value could replace a newer one: {}. \
         --risk-old-values sends the records anyway",
        Vec::from_iter(.0.iter().map(Doubt::to_string)).join("; ")
    )]
    Doubts(Vec<Doubt>),
    #[error(
        "only {standby} has some records that an earlier replay has sent, and they must come \
         first; let the mirror repair the topic there (see truemirror status), and repeat the \
         command"
    )]
    LostAtStandby { standby: Arc<str> },
    #[error(
        "a failover has lost records that an earlier replay has sent, and they must come first; \
         {cluster} has them in a rescue topic: run the command with --topics {rescue_topic}, and \
         then repeat this one"
    )]
    LostInRescueTopic {
        rescue_topic: Arc<str>,
        cluster: Arc<str>,
    },
    #[error(
        "{target} refuses the record at offset {position} of the rescue topic ({record}): \
         {refusal}; {}, and repeat the command",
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

fn rights_hint(code: ErrorCode) -> String {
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
        _ => "change the config of the topic that forbids the record",
    }
}

fn transaction_remedy(error: &ProducerError) -> String {
    match error {
        ProducerError::Fenced => {
            "; repeat the command, unless another replay runs. If it fails again, \
            raise transaction.max.timeout.ms or the quotas of truemirror"
                .to_owned()
        }
        ProducerError::TimeoutTooLow => "; raise it, and repeat the command".to_owned(),
        ProducerError::Refused { code, .. } | ProducerError::BatchRefused { code, .. } => {
            rights_hint(*code)
        }
        ProducerError::Unavailable { .. } => {
            "; a replay needs leaders with enough replicas, also for __transaction_state".to_owned()
        }
        ProducerError::Encode(_) => String::new(),
    }
}
