//! Loads one partition of the state topic into memory (a `Shard`) and appends records to it, on
//! behalf of that partition's coordinator. An append succeeds only at the expected offset, so a
//! coordinator notices when another process has written to the partition.

use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::Bytes;
use tracing::warn;
use truemirror_domain::append::{AppendConfig, AppendFailure, Comparison, producer_id};
use truemirror_domain::shard::Shard;
use truemirror_domain::state_topic::values::StateRecord;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::cluster::{Cluster, ClusterError, Lane, Topics};
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::LogEnds;
use truemirror_kafka::records::append::{Appended, BrokerTime, LogAppender, Standing};
use truemirror_kafka::records::isolation::IsolationLevel;
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::ReadError;
use truemirror_metrics::Metrics;
use truemirror_wire::bounded::EncodeError;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::records::Record;
use truemirror_wire::state_record::{self, StateRecordError};

/// Bytes of one read while a partition loads (KIP-1279: `mirror.coordinator.load.buffer.size`). A
/// larger batch still fits.
const LOAD_BYTES: i32 = 5 * 1024 * 1024;

/// A batch is closed once its keys and values reach this size, which is far below the default
/// `max.message.bytes`.
const BATCH_BYTES: usize = 512 * 1024;

/// Time limit of an append. After it the outcome is unknown (KIP-1279:
/// `mirror.coordinator.write.timeout.ms`).
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Producer IDs are derived from a mirror's name and a partition. The state topic belongs to no
/// mirror, so this name is used instead.
const PRODUCER_NAME: &str = "\u{0}state";

/// Like `PRODUCER_NAME`, for the producer that writes a control record to find out the time on a
/// broker's clock.
const CLOCK_PRODUCER_NAME: &str = "\u{0}clock";

/// All state partitions of a process have the same clock, so one warning is enough.
static CLOCK_WARNING: Once = Once::new();

/// Why the log cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(super) enum LogError {
    #[error("cannot read state partition {partition}")]
    Read {
        partition: TopicPartition,
        #[source]
        source: ReadError,
    },
    #[error("cannot read the log start of state partition {partition}")]
    Start { partition: TopicPartition },
    #[error("cannot append to state partition {partition}")]
    Append {
        partition: TopicPartition,
        #[source]
        source: AppendFailure,
    },
    #[error(
        "the destination rejects appends to state partition {partition}: {code}; {}", remedy(*.code)
    )]
    Refused {
        partition: TopicPartition,
        code: ErrorCode,
    },
    #[error("a record is too long for the protocol")]
    Encode(#[from] EncodeError),
    #[error("the topic of state partition {partition} was deleted and created again")]
    AnotherTopic { partition: TopicPartition },
    #[error("cannot read the metadata of state partition {partition}")]
    Metadata {
        partition: TopicPartition,
        #[source]
        source: ClusterError,
    },
    #[error("the outcome of an append to state partition {partition} is unknown")]
    Uncertain { partition: TopicPartition },
}

fn remedy(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            "truemirror check shows the missing permission"
        }
        ErrorCode::INVALID_TIMESTAMP => "compare the clock of this host with the brokers' clocks",
        _ => "check the configs of the state topic and the log of its leader",
    }
}

/// One state partition.
#[derive(Debug)]
pub(super) struct StateLog {
    cluster: Cluster,
    partition: TopicPartition,
    topic_id: TopicId,
    appender: LogAppender,
    metrics: Metrics,
    /// Next offset to read.
    position: i64,
}

impl StateLog {
    /// The log of a partition of the topic with this id. A later topic of the same name is another
    /// log.
    pub(super) fn new(
        cluster: Cluster,
        partition: TopicPartition,
        topic_id: TopicId,
        wall_clock_ms: fn() -> i64,
        metrics: Metrics,
    ) -> Self {
        let config = AppendConfig::new(producer_id(PRODUCER_NAME, &partition, 0));
        Self {
            appender: LogAppender::new(
                cluster.clone(),
                partition.clone(),
                topic_id,
                config,
                WRITE_TIMEOUT,
                wall_clock_ms,
            ),
            cluster,
            partition,
            topic_id,
            metrics,
            position: 0,
        }
    }

    /// Reads the log up to its end into a shard, and prepares appends.
    pub(super) async fn load(&mut self) -> Result<Shard, LogError> {
        let mut shard = Shard::default();
        self.position = 0;
        loop {
            match self.appender.settle().await {
                // `LogAppender` also serves mirrored partitions, so it asks for a comparison with
                // the source before it appends. A state partition has no source: whatever it
                // contains is the truth, so reading it is enough.
                Standing::Compare { log_end_offset } => {
                    match self.read(&mut shard, log_end_offset).await {
                        Ok(()) => self.appender.compared(Comparison::Equal),
                        Err(error) => {
                            self.appender.compared(Comparison::Unavailable);
                            return Err(error);
                        }
                    }
                }
                Standing::Ready { cursor } if cursor == self.position => return Ok(shard),
                // The log has grown since the last read.
                Standing::Ready { cursor } => self.read(&mut shard, cursor).await?,
                Standing::Failed(failure) => return Err(self.append_error(failure)),
            }
        }
    }

    /// Applies the records from the position up to `end` to `shard`. A first read begins at the log
    /// start, because the records below it do not exist any more.
    async fn read(&mut self, shard: &mut Shard, end: i64) -> Result<(), LogError> {
        if self.position == 0 {
            let start = log_start(&self.cluster, &self.partition, Lane::State).await;
            self.position = start.ok_or_else(|| LogError::Start {
                partition: self.partition.clone(),
            })?;
        }

        let mut log = Log::new(&self.cluster, &self.partition, self.topic_id);
        log.options.lane = Lane::State;
        log.options.fetch_bytes = LOAD_BYTES;
        // Skip aborted records: they can only come from other programs, and are not state records.
        let mut reader = log.read(self.position..end, IsolationLevel::ReadCommitted);
        let unreadable = |source| LogError::Read {
            partition: self.partition.clone(),
            source,
        };

        while let Some(batch) = reader.next().await.map_err(unreadable)? {
            let records = decode_known(batch.records, |offset, error| {
                self.report_skipped(offset, &error)
            });
            for (offset, record) in records {
                shard.apply(offset, record);
            }
        }

        self.position = end;
        Ok(())
    }

    fn append_error(&self, failure: AppendFailure) -> LogError {
        let partition = self.partition.clone();
        match failure {
            AppendFailure::Refused { code, .. } => LogError::Refused {
                partition,
                code: ErrorCode(code),
            },
            source => LogError::Append { partition, source },
        }
    }

    fn report_skipped(&self, offset: i64, error: &StateRecordError) {
        let kind = match error {
            StateRecordError::UnknownType(_) => "unknown_type",
            StateRecordError::NewerVersion { .. } | StateRecordError::Acl { .. } => "newer_version",
            StateRecordError::State(_)
            | StateRecordError::NoKey
            | StateRecordError::Malformed(_) => "malformed",
        };

        let skipped = &self.metrics.state_records_skipped;
        skipped.with_label_values(&[kind]).inc();
        warn!(
            partition = %self.partition, offset, %error,
            "ignoring an unknown record in the state topic"
        );
    }

    /// Checks that the topic still has the same id. Brokers before Kafka 4.0 accept batches by
    /// topic name only, so an append could go to a new topic of the same name.
    pub(super) async fn confirm_topic(&self) -> Result<(), LogError> {
        let name = &self.partition.topic;
        let refresh = self.cluster.refresh(Topics::Named(vec![Arc::clone(name)]));
        let metadata = refresh.await.map_err(|source| LogError::Metadata {
            partition: self.partition.clone(),
            source,
        })?;
        if metadata.topic_id(name) == self.topic_id {
            return Ok(());
        }
        Err(LogError::AnotherTopic {
            partition: self.partition.clone(),
        })
    }

    /// Appends records in as few batches as possible, and applies them to `shard` when all in-sync
    /// replicas have them. Do not cancel this future: afterwards only [`StateLog::load`] works.
    pub(super) async fn append(
        &mut self,
        shard: &mut Shard,
        records: Vec<StateRecord>,
    ) -> Result<(), LogError> {
        let mut waiting = records.into_iter().peekable();
        while waiting.peek().is_some() {
            let Batch { records, encoded } = next_batch(&mut waiting)?;
            let appended = self.appender.append_now(encoded).await;
            if self.appender.has_wrong_clock() {
                CLOCK_WARNING.call_once(|| self.warn_about_clock());
            }

            match appended {
                Appended::Yes { base_offset } => {
                    for (offset, record) in (base_offset..).zip(records) {
                        shard.apply(offset, record);
                        self.position = offset.saturating_add(1);
                    }
                }
                Appended::Failed(failure) => return Err(self.append_error(failure)),
                Appended::Uncertain | Appended::Impossible(_) => {
                    return Err(LogError::Uncertain {
                        partition: self.partition.clone(),
                    });
                }
            }
        }
        Ok(())
    }

    /// Reads the clock of this partition's leader; `None` if the broker does not reveal its time.
    /// Call this only after an append.
    pub(super) async fn broker_time_ms(&mut self) -> Result<Option<i64>, LogError> {
        let producer = producer_id(CLOCK_PRODUCER_NAME, &self.partition, 0);
        match self.appender.read_broker_clock(producer).await {
            BrokerTime::Known(time_ms) => Ok(Some(time_ms)),
            BrokerTime::Unknown => Ok(None),
            BrokerTime::Uncertain => Err(LogError::Uncertain {
                partition: self.partition.clone(),
            }),
        }
    }

    fn warn_about_clock(&self) {
        warn!(
            topic = %self.partition.topic,
            "the destination rejects this host's timestamps (INVALID_TIMESTAMP), so truemirror is \
             writing its states with adjusted timestamps. Mirroring and commands still work. \
             Correct the clock: times in the log and in metrics are wrong"
        );
    }
}

/// The records of one append, as values and as they go into the log.
#[derive(Default)]
struct Batch {
    records: Vec<StateRecord>,
    encoded: Vec<Record>,
}

/// Takes records from `waiting` until the batch has [`BATCH_BYTES`].
fn next_batch(waiting: &mut impl Iterator<Item = StateRecord>) -> Result<Batch, EncodeError> {
    let mut batch = Batch::default();
    let mut size_bytes = 0_usize;

    while size_bytes < BATCH_BYTES
        && let Some(record) = waiting.next()
    {
        let (key, value) = state_record::encode(&record)?;
        size_bytes = size_bytes
            .saturating_add(key.len())
            .saturating_add(value.as_ref().map_or(0, Bytes::len));

        batch.encoded.push(Record {
            offset: 0,
            timestamp: -1,
            key: Some(key),
            value,
            headers: Vec::new(),
        });
        batch.records.push(record);
    }
    Ok(batch)
}

/// The log start offset of a state partition; `None` if its leader does not respond.
pub(super) async fn log_start(
    cluster: &Cluster,
    partition: &TopicPartition,
    lane: Lane,
) -> Option<i64> {
    let ends = LogEnds::new(cluster, lane, WRITE_TIMEOUT, [OffsetKind::LogStart]);
    ends.of(partition).await.ok().map(|[start]| start)
}

/// The state records of a batch with their offsets. Skips the records that this version cannot
/// read, and passes them to `unknown`: a newer version may have written them during an upgrade.
pub(super) fn decode_known(
    records: impl IntoIterator<Item = Record>,
    mut unknown: impl FnMut(i64, StateRecordError),
) -> impl Iterator<Item = (i64, StateRecord)> {
    records.into_iter().filter_map(move |record| {
        match state_record::decode(record.key.as_ref(), record.value.as_ref()) {
            Ok(decoded) => Some((record.offset, decoded)),
            Err(error) => {
                unknown(record.offset, error);
                None
            }
        }
    })
}
