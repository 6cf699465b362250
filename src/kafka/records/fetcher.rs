//! Sends Fetch requests for many partitions to one broker, using a fetch session, and splits the
//! responses into CRC-checked record batches. It does not decode the records.

use std::time::Duration;

use bytes::Bytes;
use truemirror_domain::types::{BrokerId, LeaderEpoch, ProducerId, TopicPartition};
use truemirror_wire::api::fetch::{FetchResponse, PartitionData};
use truemirror_wire::batch::{BatchError, Batches, RawBatch};
use truemirror_wire::error_code::ErrorCode;

use crate::cluster::{Cluster, Lane};
use crate::network::connect::ConnectError;
use crate::network::connection::{Connection, RequestError};
use crate::records::fetch_session::{FetchLimits, FetchSession, Wanted};

/// The largest possible batch: `max.message.bytes` is an int, and a batch must fit into a frame.
const BATCH_LIMIT_BYTES: usize = 256 * 1024 * 1024;

/// The session epoch of a request without a session.
const NO_SESSION: i32 = -1;

/// The session of one fetcher with its broker.
#[derive(Debug, Default)]
pub struct Fetcher {
    connection: Option<Connection>,
    session: FetchSession,
    has_no_session: bool,
    /// The connection's throttle time that `take_throttled` has already returned.
    throttled: Duration,
    received_bytes: usize,
}

/// The part of a response about one partition.
#[derive(Debug)]
pub struct Fetched {
    /// The partition.
    pub partition: TopicPartition,
    /// The error code of the partition.
    pub error_code: ErrorCode,
    /// The next offset that is not replicated to all in-sync replicas yet.
    pub high_watermark: i64,
    /// The last stable offset: all transactions below it are decided.
    pub last_stable_offset: i64,
    /// The first offset of the log, inclusive.
    pub log_start_offset: i64,
    /// The end of the last epoch that both logs share, if our log has diverged.
    pub diverging: Option<(LeaderEpoch, i64)>,
    /// The aborted transactions among these batches: the producer and the first offset of each.
    pub aborted: Vec<(ProducerId, i64)>,
    /// Whole batches in log order, CRC checked.
    pub batches: Vec<RawBatch>,
    /// The error, if the bytes after these batches are not a valid batch.
    pub fault: Option<BatchError>,
}

/// One response to Fetch.
#[derive(Debug, Default)]
pub struct FetchOutcome {
    /// The partitions that the response contains.
    pub partitions: Vec<Fetched>,
    /// The bytes of all batches in the response.
    pub record_bytes: usize,
}

/// Why there is no response.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The broker cannot be reached.
    #[error("cannot reach broker {broker}")]
    Connect {
        /// The broker.
        broker: BrokerId,
        /// The cause.
        #[source]
        source: ConnectError,
    },
    /// The broker did not respond.
    #[error("broker {broker} did not respond to Fetch")]
    Request {
        /// The broker.
        broker: BrokerId,
        /// The cause.
        #[source]
        source: RequestError,
    },
    /// The broker rejected the whole request.
    #[error("broker {broker} rejected Fetch with {code}")]
    Refused {
        /// The broker.
        broker: BrokerId,
        /// The error code of the request.
        code: ErrorCode,
    },
}

impl FetchError {
    /// The label in the metrics.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Connect { .. } => "connection",
            Self::Request {
                source: RequestError::TimedOut { .. },
                ..
            } => "timeout",
            Self::Request { .. } => "request",
            Self::Refused { code, .. } => code.name().unwrap_or("unknown"),
        }
    }
}

impl Fetcher {
    /// Creates a fetcher that uses no fetch session, for callers whose partitions change with each
    /// request. A session would not help them, and a broker has room for only a limited number of
    /// sessions.
    pub fn without_session() -> Self {
        Self {
            has_no_session: true,
            ..Self::default()
        }
    }

    /// Starts a new fetch session, so that the next response reports the end offsets of all
    /// partitions, even unchanged ones.
    pub fn renew_session(&mut self) {
        self.session.renew();
    }

    /// The throttle time that the broker has imposed since the last call.
    pub fn take_throttled(&mut self) -> Duration {
        let connection = self.connection.as_ref();
        let total = connection.map_or(Duration::ZERO, |connection| connection.throttling().total);
        total.saturating_sub(std::mem::replace(&mut self.throttled, total))
    }

    /// The bytes of records in the last response, including partial batches. The complete batches
    /// share the response's buffer, so they keep all of these bytes in memory.
    pub fn received_bytes(&self) -> usize {
        self.received_bytes
    }

    /// The duration of the first request on the current connection.
    pub fn round_trip(&self) -> Option<Duration> {
        self.connection.as_ref().map(Connection::round_trip)
    }

    /// Sends one Fetch. Returns the fetcher together with the response.
    pub async fn fetch(
        mut self,
        cluster: Cluster,
        broker: BrokerId,
        lane: Lane,
        wanted: Vec<Wanted>,
        limits: FetchLimits,
        timeout: Duration,
    ) -> (Self, Result<FetchOutcome, FetchError>) {
        let outcome = self
            .send(&cluster, broker, lane, &wanted, limits, timeout)
            .await;
        if outcome.is_err() {
            self.connection = None;
            self.session.reset();
        }
        (self, outcome)
    }

    async fn send(
        &mut self,
        cluster: &Cluster,
        broker: BrokerId,
        lane: Lane,
        wanted: &[Wanted],
        limits: FetchLimits,
        timeout: Duration,
    ) -> Result<FetchOutcome, FetchError> {
        let connection = cluster
            .broker(broker, lane)
            .await
            .map_err(|source| FetchError::Connect { broker, source })?;

        let known = self.connection.as_ref();
        let is_new_connection = known.is_none_or(|known| !known.same_as(&connection));
        if is_new_connection {
            // The broker keeps a session without its connection. But a new connection may lead to a
            // broker that was restarted, so the session begins again.
            self.session.reset();
            self.connection = Some(connection.clone());
        }

        let response = loop {
            let mut request = self.session.request(wanted, limits);
            if self.has_no_session {
                request.session_epoch = NO_SESSION;
            }
            let response = connection
                .enqueue_fetch(&request, self.session.is_by_name(), timeout)
                .await
                .map_err(|source| FetchError::Request { broker, source })?;

            let code = response.error_code;
            if self.session.answered(code, response.session_id) {
                break response;
            }
            if request.session_id == 0 {
                return Err(FetchError::Refused { broker, code });
            }
            // Do not return this as a response: the caller would conclude that there is no new
            // data.
            tracing::debug!(%broker, %code, "fetch session is gone, beginning a new one");
        };

        Ok(self.split_response(response))
    }

    fn split_response(&mut self, response: FetchResponse) -> FetchOutcome {
        let mut outcome = FetchOutcome::default();
        self.received_bytes = 0;

        for topic in response.responses {
            for data in topic.partitions {
                let received = data.records.as_ref().map_or(0, Bytes::len);
                self.received_bytes = self.received_bytes.saturating_add(received);

                // Skip a partition that was not requested.
                let known =
                    self.session
                        .partition_of(&topic.topic, topic.topic_id, data.partition_index);
                let Some(partition) = known else { continue };

                let fetched = read_partition(partition, data);
                let bytes = fetched.batches.iter().map(|batch| batch.bytes.len());
                outcome.record_bytes = bytes.fold(outcome.record_bytes, usize::saturating_add);
                outcome.partitions.push(fetched);
            }
        }
        outcome
    }
}

fn read_partition(partition: TopicPartition, data: PartitionData) -> Fetched {
    let mut batches = Vec::new();
    let mut fault = None;
    let records = data.records.unwrap_or_default();
    for batch in Batches::new(records, BATCH_LIMIT_BYTES) {
        match batch {
            Ok(batch) => batches.push(batch),
            Err(error) => fault = Some(error),
        }
    }

    let diverging = (data.diverging_epoch.end_offset >= 0)
        .then_some((data.diverging_epoch.epoch, data.diverging_epoch.end_offset));
    Fetched {
        partition,
        error_code: data.error_code,
        high_watermark: data.high_watermark,
        last_stable_offset: data.last_stable_offset,
        log_start_offset: data.log_start_offset,
        diverging,
        aborted: data
            .aborted_transactions
            .unwrap_or_default()
            .iter()
            .map(|transaction| (transaction.producer_id, transaction.first_offset))
            .collect(),
        batches,
        fault,
    }
}
