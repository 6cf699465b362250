//! An idempotent producer for one partition of the state topic. It appends one small batch at a
//! time. The decisions come from `AppendMachine` in `domain::append`, which ensures that each batch
//! lands at the cursor. This file sends the requests that the machine asks for. After an unknown
//! outcome, the caller must reread the log.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::WriteTxnMarkersRequest;
use kafka_protocol::messages::describe_producers_response::ProducerState;
use tokio::time::{sleep, timeout};
use tracing::debug;
use truemirror_domain::append::{
    AppendConfig, AppendFailure, AppendMachine, Comparison, Effect, EndRead, FillResponse,
    ProducerEntry, Response, Span,
};
use truemirror_domain::error_chain::chain;
use truemirror_domain::types::{
    BrokerId, Codec, LeaderEpoch, ProducerEpoch, ProducerId, Sequence, TopicId, TopicPartition,
};
use truemirror_wire::api::markers::{abort_marker, marker_results};
use truemirror_wire::api::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, TopicProduceData,
};
use truemirror_wire::encode::{BatchOptions, EncodeError, encode_batch};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::records::Record;
use truemirror_wire::schema::RecordSlices;

use crate::cluster::{Cluster, Lane};
use crate::network::connection::{Connection, RequestError};
use crate::offsets::log_ends::LogEnds;
use crate::offsets::{OffsetKind, describe_producers};

/// The longest wait for a leader before the next check.
const LEADER_PAUSE: Duration = Duration::from_millis(200);

/// How far to set timestamps back if the clock of this host is ahead. Since Kafka 4.0, brokers
/// reject timestamps that are more than an hour ahead of their clocks. After each rejection, the
/// next number of hours in this list is subtracted from the host's time. After the last, records
/// get no timestamp: brokers always accept that, but soon forget the producer.
const HOURS_BACK: [i64; 6] = [0, 1, 2, 4, 8, 16];

/// Classifies a Produce response. A few codes reject the batch. All other codes, including unknown
/// ones, are treated as transient, because appending again is safe and skipping a batch is not.
pub fn classify(response: &PartitionProduceResponse) -> Response {
    match response.error_code {
        ErrorCode::NONE => Response::Appended {
            base_offset: response.base_offset,
            repeated: response.log_append_time_ms >= 0,
        },
        code @ (ErrorCode::MESSAGE_TOO_LARGE
        | ErrorCode::RECORD_LIST_TOO_LARGE
        | ErrorCode::INVALID_RECORD
        | ErrorCode::INVALID_TIMESTAMP
        | ErrorCode::CORRUPT_MESSAGE
        | ErrorCode::UNSUPPORTED_COMPRESSION_TYPE
        | ErrorCode::UNSUPPORTED_FOR_MESSAGE_FORMAT
        | ErrorCode::POLICY_VIOLATION
        | ErrorCode::INVALID_REQUEST
        | ErrorCode::INVALID_REQUIRED_ACKS
        | ErrorCode::TOPIC_AUTHORIZATION_FAILED
        | ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => Response::Refused(code.0),
        code => Response::Transient(code.0),
    }
}

/// Finds the entry of `producer_id` among the producers that the leader knows.
pub fn entry_of(producers: &[ProducerState], producer_id: ProducerId) -> Option<ProducerEntry> {
    let state = producers
        .iter()
        .find(|producer| producer.producer_id == producer_id.0)?;
    Some(ProducerEntry {
        epoch: ProducerEpoch(i16::try_from(state.producer_epoch).ok()?),
        last_sequence: (state.last_sequence >= 0).then_some(Sequence(state.last_sequence)),
        last_timestamp: state.last_timestamp,
    })
}

/// The appender's state, which determines the caller's next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The caller must read the log up to this offset, exclusive, and then report the result
    /// ([`LogAppender::compared`]).
    Compare {
        /// The log end offset of the partition.
        log_end_offset: i64,
    },
    /// A batch may be appended at this offset.
    Ready {
        /// The next offset.
        cursor: i64,
    },
    /// The append has failed. The next call begins again, because the broker may accept the batch
    /// by then.
    Failed(AppendFailure),
}

/// The outcome of an append.
#[derive(Debug)]
pub enum Appended {
    /// The batch is in the log of all in-sync replicas.
    Yes {
        /// The offset of its first record.
        base_offset: i64,
    },
    /// The outcome is unknown, or another process has appended. The caller must read the log again,
    /// beginning with [`LogAppender::settle`].
    Uncertain,
    /// The broker rejected the batch, or another process is writing to the log. The caller must
    /// reread the log in this case too.
    Failed(AppendFailure),
    /// The records do not fit into a batch.
    Impossible(EncodeError),
}

/// The outcome of [`LogAppender::read_broker_clock`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerTime {
    /// In milliseconds since 1970.
    Known(i64),
    /// The time could not be read, for example because the broker denies control records. Appends
    /// can continue.
    Unknown,
    /// The control record may or may not be in the log. The caller must reread the log.
    Uncertain,
}

/// Where the timestamps of a batch come from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Timestamps {
    OfCaller,
    /// The appender has set them, and sets earlier ones if the broker rejects them.
    OfHost,
}

/// Appends to one partition, one batch at a time, always with acks=all.
#[derive(Debug)]
pub struct LogAppender {
    cluster: Cluster,
    partition: TopicPartition,
    topic_id: TopicId,
    machine: AppendMachine,
    request_timeout: Duration,
    wall_clock_ms: fn() -> i64,
    /// How often the broker has rejected the timestamps of [`LogAppender::append_now`].
    timestamp_refusals: usize,
    /// The next step that the machine wants.
    next: Effect,
}

impl LogAppender {
    /// An appender that has not read the log yet. It writes only to the topic with this id. If the
    /// topic is deleted and created again under the same name, this appender finds no leader.
    pub fn new(
        cluster: Cluster,
        partition: TopicPartition,
        topic_id: TopicId,
        config: AppendConfig,
        request_timeout: Duration,
        wall_clock_ms: fn() -> i64,
    ) -> Self {
        let mut machine = AppendMachine::new(config);
        Self {
            next: machine.start(),
            machine,
            cluster,
            partition,
            topic_id,
            request_timeout,
            wall_clock_ms,
            timestamp_refusals: 0,
        }
    }

    /// True if the broker has rejected a timestamp from this host's clock.
    pub fn has_wrong_clock(&self) -> bool {
        self.timestamp_refusals > 0
    }

    fn stamp(&self, records: &mut [Record]) {
        let timestamp = HOURS_BACK.get(self.timestamp_refusals).map_or(-1, |hours| {
            (self.wall_clock_ms)().saturating_sub(hours.saturating_mul(3_600_000))
        });
        for record in records {
            record.timestamp = timestamp;
        }
    }

    /// Sends the requests that the machine asks for, until the caller must read the log, may
    /// append, or has to learn of a failure. Waits while the partition has no leader. Cancel safe:
    /// the next call repeats an interrupted request.
    #[truemirror_host::boxed]
    pub async fn settle(&mut self) -> Standing {
        loop {
            let next = match &self.next {
                Effect::None | Effect::Acknowledged { .. } => match self.machine.cursor() {
                    Some(cursor) => return Standing::Ready { cursor },
                    None => self.machine.start(),
                },
                Effect::Ready { cursor } => return Standing::Ready { cursor: *cursor },
                Effect::Compare { log_end_offset } => {
                    return Standing::Compare {
                        log_end_offset: *log_end_offset,
                    };
                }
                Effect::Fail(failure) => {
                    let failure = failure.clone();
                    self.next = self.machine.start();
                    return Standing::Failed(failure);
                }
                Effect::Wait { pause, id } => {
                    let id = *id;
                    sleep(*pause).await;
                    self.machine.waited(id)
                }
                Effect::ReadEnd => match self.read_end().await {
                    Some(end) => self.machine.end_read(end),
                    None => self.machine.read_failed(),
                },
                Effect::ReadProducer => {
                    match self.read_producer(self.machine.producer_id()).await {
                        Some(entry) => self.machine.producer_read(entry),
                        None => self.machine.read_failed(),
                    }
                }
                // The machine is also used for mirrored topics, where it asks for placeholder
                // records at offsets that have no source record. The state topic skips no offsets,
                // so it never asks for them here.
                Effect::SendFillers { .. } => self.machine.filled(FillResponse::Lost),
            };

            self.next = next;
        }
    }

    /// Called after [`Standing::Compare`], once the caller has read the log up to that offset.
    /// Reports whether the log contains what the caller expected.
    pub fn compared(&mut self, comparison: Comparison) {
        self.next = self.machine.compared(comparison);
    }

    /// Appends records at the cursor, and gives them their offsets. Call it only after
    /// [`LogAppender::settle`] returned `Ready`.
    #[truemirror_host::boxed]
    pub async fn append(&mut self, records: Vec<Record>) -> Appended {
        self.send(records, Timestamps::OfCaller).await
    }

    /// Like [`LogAppender::append`], but stamps the records with the current time. Works even if
    /// the clock of this host is wrong.
    pub async fn append_now(&mut self, mut records: Vec<Record>) -> Appended {
        self.stamp(&mut records);
        self.send(records, Timestamps::OfHost).await
    }

    /// Reads the clock of the leader. Kafka has no request for that, so this writes a control
    /// record for `clock_producer`. A broker gives each control record its own time, and reports it
    /// as the last timestamp of that producer. Call it only right after a successful append.
    #[truemirror_host::boxed]
    pub async fn read_broker_clock(&mut self, clock_producer: ProducerId) -> BrokerTime {
        let Some((_, connection)) = self.connect_to_leader().await else {
            return BrokerTime::Unknown;
        };

        match self.write_marker(&connection, clock_producer).await {
            Some(ErrorCode::NONE) => self.next = self.machine.skip_control_record(),
            Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED | ErrorCode::UNSUPPORTED_VERSION) => {
                return BrokerTime::Unknown;
            }
            Some(_) | None => {
                self.next = self.machine.check_end();
                return BrokerTime::Uncertain;
            }
        }

        let entry = self.read_producer(clock_producer).await.flatten();
        entry.map_or(BrokerTime::Unknown, |entry| {
            BrokerTime::Known(entry.last_timestamp)
        })
    }

    /// Writes an abort marker for `producer_id`, and returns the broker's error code. `None`
    /// without a response.
    async fn write_marker(
        &self,
        connection: &Connection,
        producer_id: ProducerId,
    ) -> Option<ErrorCode> {
        let marker = abort_marker(&self.partition, producer_id, ProducerEpoch(0));
        let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);

        match connection.call(&request, self.request_timeout).await {
            Ok(response) => marker_results(&response).map(|(_, code)| code).next(),
            Err(RequestError::UnsupportedVersion(_)) => Some(ErrorCode::UNSUPPORTED_VERSION),
            Err(_) => None,
        }
    }

    async fn send(&mut self, mut records: Vec<Record>, timestamps: Timestamps) -> Appended {
        let Some(cursor) = self.machine.cursor() else {
            return Appended::Uncertain;
        };
        for (offset, record) in (cursor..).zip(&mut records) {
            record.offset = offset;
        }

        // The machine needs the size of the batch before it gives the sequence. So the batch is
        // built twice: first for its size, then with the sequence.
        let unsequenced = match encode_batch(&records, cursor, &BatchOptions::plain(Codec::None)) {
            Ok(batch) => batch,
            Err(error) => return Appended::Impossible(error),
        };

        let span = Span {
            first_offset: cursor,
            end_offset: records.last().map_or(cursor, |last| last.offset + 1),
            max_timestamp: records
                .iter()
                .map(|record| record.timestamp)
                .max()
                .unwrap_or(-1),
            size_bytes: unsequenced.len(),
            batches: 1,
        };
        let now_ms = (self.wall_clock_ms)();
        let permit = match self.machine.append(&span, now_ms) {
            Ok(permit) => permit,
            Err(effect) => {
                self.next = effect;
                return Appended::Uncertain;
            }
        };

        let options = BatchOptions {
            producer_id: self.machine.producer_id(),
            producer_epoch: permit.producer_epoch,
            base_sequence: permit.base_sequence.0,
            ..BatchOptions::plain(Codec::None)
        };

        // In a Produce request offsets begin at 0: the broker gives the real ones.
        for (offset, record) in (0..).zip(&mut records) {
            record.offset = offset;
        }

        let response = loop {
            let response = match encode_batch(&records, 0, &options) {
                Ok(batch) => self.produce(batch).await,
                Err(error) => return Appended::Impossible(error),
            };
            let may_step_back =
                timestamps == Timestamps::OfHost && self.timestamp_refusals < HOURS_BACK.len();
            if !may_step_back || response != Response::Refused(ErrorCode::INVALID_TIMESTAMP.0) {
                break response;
            }

            // The broker has not appended the batch, so its sequence is still the next one.
            self.timestamp_refusals = self.timestamp_refusals.saturating_add(1);
            self.stamp(&mut records);
        };

        self.next = self.machine.answered(cursor, response);
        match &self.next {
            Effect::Acknowledged { .. } => Appended::Yes {
                base_offset: cursor,
            },
            Effect::Fail(failure) => {
                let failure = failure.clone();
                self.next = self.machine.start();
                Appended::Failed(failure)
            }
            _ => Appended::Uncertain,
        }
    }

    async fn produce(&self, batch: Bytes) -> Response {
        let Some((broker, _)) = self.known_leader() else {
            return Response::Lost;
        };

        let response = self
            .produce_at(broker, batch)
            .await
            .unwrap_or(Response::Lost);
        if !matches!(response, Response::Appended { .. }) {
            self.cluster.request_refresh();
        }
        response
    }

    async fn produce_at(&self, broker: BrokerId, batch: Bytes) -> Option<Response> {
        let connection = self.cluster.broker(broker, Lane::State).await.ok()?;
        let request = ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: crate::offsets::broker_timeout_ms(self.request_timeout),
            topic_data: vec![TopicProduceData {
                name: Arc::clone(&self.partition.topic),
                topic_id: self.topic_id,
                partition_data: vec![PartitionProduceData {
                    index: self.partition.partition,
                    records: RecordSlices(vec![batch]),
                }],
            }],
        };

        let response = connection.enqueue_produce(&request, self.request_timeout);
        let response = response.await.inspect_err(|error| {
            debug!(partition = %self.partition, error = %chain(error), "append received no response");
        });

        let topics = response.ok()?.responses;
        let mut partitions = topics.iter().flat_map(|topic| &topic.partition_responses);
        partitions.next().map(classify)
    }

    fn known_leader(&self) -> Option<(BrokerId, LeaderEpoch)> {
        let leaders = self.cluster.leaders();
        let is_same_topic = leaders.topic_id(&self.partition.topic) == self.topic_id;
        if !is_same_topic {
            return None;
        }
        leaders.leader(&self.partition)
    }

    /// The leader's epoch and a connection to it. If no leader is known, waits a moment and returns
    /// `None`.
    async fn connect_to_leader(&self) -> Option<(LeaderEpoch, Connection)> {
        let Some((broker, epoch)) = self.known_leader() else {
            self.cluster.request_refresh();
            let mut changes = self.cluster.watch();
            // Whether the metadata changes or the pause ends, the caller checks again.
            timeout(LEADER_PAUSE, changes.changed()).await.ok();
            return None;
        };

        match self.cluster.broker(broker, Lane::State).await {
            Ok(connection) => Some((epoch, connection)),
            Err(error) => {
                debug!(
                    partition = %self.partition, %broker, error = %chain(&error),
                    "leader cannot be reached"
                );
                self.cluster.request_refresh();
                None
            }
        }
    }

    async fn read_end(&self) -> Option<EndRead> {
        self.connect_to_leader().await?;
        let (broker, leader_epoch) = self.known_leader()?;

        let kinds = [OffsetKind::LogEnd, OffsetKind::HighWatermark];
        let ends = LogEnds::new(&self.cluster, Lane::State, self.request_timeout, kinds);
        let offsets = ends
            .one_at(broker, (self.partition.clone(), leader_epoch))
            .await;
        let [log_end_offset, high_watermark] = offsets
            .inspect_err(|_| self.cluster.request_refresh())
            .ok()?;

        Some(EndRead {
            leader_epoch,
            log_end_offset,
            high_watermark,
        })
    }

    /// `None` if the leader does not respond, and `Some(None)` if it does not know the producer.
    async fn read_producer(&self, producer_id: ProducerId) -> Option<Option<ProducerEntry>> {
        let (_, connection) = self.connect_to_leader().await?;
        let partitions = [self.partition.clone()];
        let response = describe_producers(&connection, &partitions, self.request_timeout).await;

        let (_, result) = response.ok()?.into_iter().next()?;
        let producers = result.ok()?;
        Some(entry_of(&producers, producer_id))
    }
}
