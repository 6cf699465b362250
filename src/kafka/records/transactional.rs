//! A minimal transactional producer that sends one request at a time. The caller decides which
//! records form a batch.
//!
//! It speaks the first version of the transaction protocol, which all brokers know: the client adds
//! each partition, and the epoch stays the same from one transaction to the next.

use std::collections::{BTreeMap, BTreeSet};
use std::slice::from_ref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::InitProducerIdRequest;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{AddPartitionsToTxnRequest, EndTxnRequest};
use tokio::time::{Instant, sleep, sleep_until};
use truemirror_domain::append::Response;
use truemirror_domain::error_chain::chain;
use truemirror_domain::types::{
    BatchHeader, Codec, ProducerEpoch, ProducerId, Sequence, TopicPartition,
};
use truemirror_host::boxed;
use truemirror_host::random::random;
use truemirror_wire::api::admin::text;
use truemirror_wire::api::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, TopicProduceData,
};
use truemirror_wire::encode::{BatchOptions, EncodeError, encode_batch};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::records::Record;
use truemirror_wire::schema::{RecordSlices, Request};

use super::append::classify;
use crate::cluster::{Cluster, Lane, Topics};
use crate::consumer_groups::committed::is_retriable_group_error;
use crate::consumer_groups::offsets::coordinators_of_type;
use crate::offsets::{broker_message, broker_timeout_ms};
use truemirror_domain::backoff::Backoff;

/// `FindCoordinatorRequest.CoordinatorType.TRANSACTION`.
const TRANSACTION: i8 = 1;

/// The transaction timeouts to try, longest first. The transaction coordinator aborts the
/// transaction of a killed producer after this time. Until then, read_committed consumers of its
/// partitions wait. Without an extra permission, `transaction.max.timeout.ms` can only be
/// discovered through a rejection, so the producer uses the first value that is accepted.
const TRANSACTION_TIMEOUTS_MS: [u16; 6] = [30_000, 20_000, 10_000, 5_000, 2_000, 1_000];

/// The time limit of a request with all its retries.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// The first pause is short, because a transaction that follows a commit is rejected for the few
/// milliseconds in which the brokers write the markers.
const RETRIES: Backoff = Backoff {
    first: Duration::from_millis(4),
    cap: Duration::from_secs(2),
};

/// Why a step of a transaction has failed.
#[derive(Debug, thiserror::Error)]
pub enum ProducerError {
    /// The batch is not in the log. This is the only error after which the transaction can
    /// continue.
    #[error("{code}{}", broker_message(message.as_deref()))]
    BatchRefused {
        code: ErrorCode,
        message: Option<Arc<str>>,
    },
    #[error("another producer has taken the transactional id, or the transaction has timed out")]
    Fenced,
    #[error("transaction.max.timeout.ms of the brokers is below 1000")]
    TimeoutTooLow,
    #[error("{api} was rejected: {code}")]
    Refused { api: &'static str, code: ErrorCode },
    #[error("{api} has failed for {RETRY_TIMEOUT:?}: {cause}")]
    Unavailable { api: &'static str, cause: String },
    #[error(transparent)]
    Encode(#[from] EncodeError),
}

/// Why one attempt has failed.
enum Failure {
    Code(ErrorCode),
    NoResponse(String),
}

impl<E: std::error::Error + 'static> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::NoResponse(chain(&error).to_string())
    }
}

/// The holder of a transactional id.
#[derive(Debug)]
pub struct TransactionalProducer {
    cluster: Cluster,
    transactional_id: Arc<str>,
    producer_id: ProducerId,
    epoch: ProducerEpoch,
    transaction_timeout: Duration,
    next_sequences: BTreeMap<TopicPartition, Sequence>,
    /// The partitions of the open transaction.
    added: BTreeSet<TopicPartition>,
}

impl TransactionalProducer {
    /// Initializes the transactional ID, which fences all earlier producers. When this returns, the
    /// last transaction of the ID has its markers in all partitions.
    #[boxed]
    pub async fn take(
        cluster: &Cluster,
        transactional_id: Arc<str>,
    ) -> Result<Self, ProducerError> {
        for timeout_ms in TRANSACTION_TIMEOUTS_MS {
            match Self::take_with_timeout(cluster, Arc::clone(&transactional_id), timeout_ms).await
            {
                Err(ProducerError::Refused {
                    code: ErrorCode::INVALID_TRANSACTION_TIMEOUT,
                    ..
                }) => {}
                outcome => return outcome,
            }
        }
        Err(ProducerError::TimeoutTooLow)
    }

    async fn take_with_timeout(
        cluster: &Cluster,
        transactional_id: Arc<str>,
        timeout_ms: u16,
    ) -> Result<Self, ProducerError> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(text(&transactional_id)))
            .with_transaction_timeout_ms(timeout_ms.into());
        let response = call_coordinator(cluster, &transactional_id, &request, |response| {
            ErrorCode(response.error_code)
        })
        .await?;

        Ok(Self {
            cluster: cluster.clone(),
            transactional_id,
            producer_id: ProducerId(response.producer_id.0),
            epoch: ProducerEpoch(response.producer_epoch),
            transaction_timeout: Duration::from_millis(timeout_ms.into()),
            next_sequences: BTreeMap::new(),
            added: BTreeSet::new(),
        })
    }

    pub const fn producer_id(&self) -> ProducerId {
        self.producer_id
    }

    pub const fn transaction_timeout(&self) -> Duration {
        self.transaction_timeout
    }

    /// True if a quota would delay the next batch of the open transaction, possibly beyond its
    /// timeout.
    pub fn is_stalled(&self) -> bool {
        !self.added.is_empty() && self.cluster.throttled_until().is_some()
    }

    /// Appends the records as one batch, and returns the offset of the first. Begins a transaction
    /// if none is open. Ignores the offsets in the records.
    #[boxed]
    pub async fn send(
        &mut self,
        partition: &TopicPartition,
        records: &[Record],
        codec: Codec,
    ) -> Result<i64, ProducerError> {
        if self.added.is_empty()
            && let Some(until) = self.cluster.throttled_until()
        {
            // Wait out the throttling between two transactions.
            sleep_until(until).await;
        }
        self.add(partition).await?;

        let sequence = self.next_sequences.get(partition).copied();
        let sequence = sequence.unwrap_or(Sequence(0));
        let options = BatchOptions {
            flags: BatchHeader::TRANSACTIONAL,
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            base_sequence: sequence.0,
            ..BatchOptions::plain(codec)
        };
        let numbered = (0..).zip(records).map(|(offset, record)| Record {
            offset,
            ..record.clone()
        });
        let batch = encode_batch(&numbered.collect::<Vec<_>>(), 0, &options)?;

        // The broker recognises a repeated batch by its sequence.
        let sendings = AtomicU32::new(0);
        let response = retry(ProduceRequest::NAME, || {
            self.produce(partition, batch.clone(), &sendings)
        })
        .await?;

        let code = response.error_code;
        if code.is_none() {
            let count = u32::try_from(records.len()).unwrap_or(u32::MAX);
            self.next_sequences
                .insert(partition.clone(), sequence.plus(count));
            return Ok(response.base_offset);
        }

        // If the batch was sent more than once, an earlier attempt may have been appended. The
        // rejection of a retry therefore does not prove that the batch is missing from the log.
        if sendings.into_inner() > 1 {
            let api = ProduceRequest::NAME;
            return Err(ProducerError::Refused { api, code });
        }
        let message = response.error_message;
        Err(ProducerError::BatchRefused { code, message })
    }

    /// Commits the open transaction, if there is one. After an error, the transaction may or may
    /// not be committed.
    #[boxed]
    pub async fn commit(&mut self) -> Result<(), ProducerError> {
        self.end(EndTxnRequest::default().with_committed(true))
            .await
    }

    /// Aborts the open transaction, if there is one.
    #[boxed]
    pub async fn abort(&mut self) -> Result<(), ProducerError> {
        self.end(EndTxnRequest::default().with_committed(false))
            .await
    }

    async fn end(&mut self, request: EndTxnRequest) -> Result<(), ProducerError> {
        if std::mem::take(&mut self.added).is_empty() {
            return Ok(());
        }

        let request = request
            .with_transactional_id(text(&self.transactional_id))
            .with_producer_id(self.producer_id.0.into())
            .with_producer_epoch(self.epoch.0);
        call_coordinator(
            &self.cluster,
            &self.transactional_id,
            &request,
            |response| ErrorCode(response.error_code),
        )
        .await?;
        Ok(())
    }

    async fn add(&mut self, partition: &TopicPartition) -> Result<(), ProducerError> {
        if self.added.contains(partition) {
            return Ok(());
        }

        let topic = AddPartitionsToTxnTopic::default()
            .with_name(text(&partition.topic))
            .with_partitions(vec![partition.partition]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(text(&self.transactional_id))
            .with_v3_and_below_producer_id(self.producer_id.0.into())
            .with_v3_and_below_producer_epoch(self.epoch.0)
            .with_v3_and_below_topics(vec![topic]);
        call_coordinator(
            &self.cluster,
            &self.transactional_id,
            &request,
            |response| {
                let topics = response.results_by_topic_v3_and_below.iter();
                let result = topics.flat_map(|topic| &topic.results_by_partition).next();
                result.map_or(ErrorCode::UNKNOWN_SERVER_ERROR, |result| {
                    ErrorCode(result.partition_error_code)
                })
            },
        )
        .await?;

        self.added.insert(partition.clone());
        Ok(())
    }

    /// Sends the batch once. `Ok` means that the broker has definitely accepted or rejected it.
    async fn produce(
        &self,
        partition: &TopicPartition,
        batch: Bytes,
        sendings: &AtomicU32,
    ) -> Result<PartitionProduceResponse, Failure> {
        let outcome = self.produce_at_leader(partition, batch, sendings).await;
        if outcome.is_err() {
            // The partition may have another leader. If the refresh fails, so does the next
            // attempt.
            let topics = Topics::Named(vec![Arc::clone(&partition.topic)]);
            self.cluster.refresh(topics).await.ok();
        }
        outcome
    }

    async fn produce_at_leader(
        &self,
        partition: &TopicPartition,
        batch: Bytes,
        sendings: &AtomicU32,
    ) -> Result<PartitionProduceResponse, Failure> {
        let leader = self.cluster.leader(partition);
        let (leader, _) = leader.ok_or(Failure::Code(ErrorCode::LEADER_NOT_AVAILABLE))?;
        // A quota throttles each connection separately. So the second partition of a transaction
        // uses another connection: throttling caused by the first would otherwise delay its batch,
        // and keep the transaction open.
        let lane = Lane::Produce(u16::from(self.added.len() > 1));
        let connection = self.cluster.broker(leader, lane).await?;

        let timeout = self.cluster.options().request_timeout;
        let request = ProduceRequest {
            transactional_id: Some(Arc::clone(&self.transactional_id)),
            acks: -1,
            timeout_ms: broker_timeout_ms(timeout),
            topic_data: vec![TopicProduceData {
                name: Arc::clone(&partition.topic),
                partition_data: vec![PartitionProduceData {
                    index: partition.partition,
                    records: RecordSlices(vec![batch]),
                }],
                ..TopicProduceData::default()
            }],
        };
        sendings.fetch_add(1, Ordering::Relaxed);
        let topics = connection
            .enqueue_produce(&request, timeout)
            .await?
            .responses;

        let mut responses = topics
            .into_iter()
            .flat_map(|topic| topic.partition_responses);
        let response = responses.next();
        let response = response.ok_or(Failure::Code(ErrorCode::UNKNOWN_SERVER_ERROR))?;
        match classify(&response) {
            Response::Appended { .. } | Response::Refused(_) => Ok(response),
            _ => Err(Failure::Code(response.error_code)),
        }
    }
}

/// Sends a request to the coordinator of a transactional ID, and retries until `code_of` its
/// response is not an error.
async fn call_coordinator<R: Request>(
    cluster: &Cluster,
    transactional_id: &Arc<str>,
    request: &R,
    code_of: fn(&R::Response) -> ErrorCode,
) -> Result<R::Response, ProducerError> {
    let timeout = cluster.options().request_timeout;
    let attempt = || async move {
        let keys = from_ref(transactional_id);
        let mut coordinators = coordinators_of_type(cluster, TRANSACTION, keys, timeout).await?;
        let coordinator = coordinators.remove(transactional_id);
        let coordinator = coordinator.unwrap_or(Err(ErrorCode::COORDINATOR_NOT_AVAILABLE));
        let coordinator = coordinator.map_err(Failure::Code)?;

        let connection = cluster.broker(coordinator, Lane::Groups).await?;
        let response = connection.call(request, timeout).await?;
        code_of(&response).ok().map_err(Failure::Code)?;
        Ok::<_, Failure>(response)
    };
    retry(R::NAME, attempt).await
}

async fn retry<T: Send, F: Future<Output = Result<T, Failure>> + Send>(
    api: &'static str,
    attempt: impl Fn() -> F + Send,
) -> Result<T, ProducerError> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    let mut failures = 0_u32;
    loop {
        let cause = match attempt().await {
            Ok(response) => return Ok(response),
            Err(Failure::NoResponse(cause)) => cause,
            Err(Failure::Code(code)) if is_retriable(code) => code.to_string(),
            Err(Failure::Code(code)) if is_fenced(code) => return Err(ProducerError::Fenced),
            Err(Failure::Code(code)) => return Err(ProducerError::Refused { api, code }),
        };
        if Instant::now() >= deadline {
            return Err(ProducerError::Unavailable { api, cause });
        }

        failures = failures.saturating_add(1);
        sleep(RETRIES.pause(failures, random())).await;
    }
}

fn is_retriable(code: ErrorCode) -> bool {
    is_retriable_group_error(code)
        || matches!(
            code,
            ErrorCode::CONCURRENT_TRANSACTIONS
                | ErrorCode::NETWORK_EXCEPTION
                | ErrorCode::NOT_ENOUGH_REPLICAS
                | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
        )
}

const fn is_fenced(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::PRODUCER_FENCED
            | ErrorCode::INVALID_PRODUCER_EPOCH
            | ErrorCode::INVALID_PRODUCER_ID_MAPPING
            | ErrorCode::INVALID_TXN_STATE
    )
}
