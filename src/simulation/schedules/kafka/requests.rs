//! The responses of the cluster to each kind of request. Must not know connections.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::MetadataResponse;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::protocol::StrBytes;
use rand::Rng;
use tokio::time::{Instant, timeout_at};
use tracing::trace;
use truemirror_domain::types::{BrokerId, LeaderEpoch};
use truemirror_wire::api::delete_records::{
    DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse,
    DeleteRecordsTopicResult,
};
use truemirror_wire::api::fetch::{
    AbortedTransaction, EpochEndOffset, FetchPartition, FetchRequest, FetchResponse,
    FetchableTopicResponse, PartitionData,
};
use truemirror_wire::api::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use truemirror_wire::api::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use truemirror_wire::api::producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState,
    TopicResponse,
};
use truemirror_wire::api::txn_markers::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use truemirror_wire::error_code::ErrorCode;

use super::{Kafka, State};
use crate::schedules::log::Log;

const OFFSET_OUT_OF_RANGE: ErrorCode = ErrorCode(1);
const LEADER_NOT_AVAILABLE: ErrorCode = ErrorCode(5);
const NOT_LEADER: ErrorCode = ErrorCode(6);
const REQUEST_TIMED_OUT: ErrorCode = ErrorCode(7);
const DENIED: ErrorCode = ErrorCode(29);
const FENCED_LEADER_EPOCH: ErrorCode = ErrorCode(74);
const UNKNOWN_LEADER_EPOCH: ErrorCode = ErrorCode(75);

impl Kafka {
    pub(super) fn metadata(&self) -> MetadataResponse {
        let state = self.state();
        let error_code = match state.leader {
            Some(_) => ErrorCode::NONE,
            None => LEADER_NOT_AVAILABLE,
        };
        let brokers = state.alive.iter().map(|id| {
            MetadataResponseBroker::default()
                .with_node_id((*id).into())
                .with_host("model".into())
                .with_port(*id)
        });
        let partition = |index| {
            MetadataResponsePartition::default()
                .with_partition_index(index)
                .with_error_code(error_code.0)
                .with_leader_id(state.leader.unwrap_or(-1).into())
                .with_leader_epoch(state.epoch.0)
        };
        let topic = MetadataResponseTopic::default()
            .with_name(Some(StrBytes::from("t").into()))
            .with_topic_id(uuid::Uuid::from_bytes(self.0.topic_id.0))
            .with_partitions(
                (0..)
                    .take(1 + state.neighbours.len())
                    .map(partition)
                    .collect(),
            );
        MetadataResponse::default()
            .with_brokers(brokers.collect())
            .with_cluster_id(Some(self.0.side.to_string().into()))
            .with_topics(vec![topic])
    }

    pub(super) fn offsets(&self, broker: i32, body: ListOffsetsRequest) -> ListOffsetsResponse {
        let mut state = self.state();
        let partitions = body.topics[0].partitions.iter().map(|wanted| {
            let error_code = state.refusal(broker, wanted.current_leader_epoch);
            let log = state.log(wanted.partition_index);
            let offset = match (wanted.timestamp, body.replica_id, body.isolation_level) {
                (-2, ..) => log.start,
                (_, BrokerId(-1), 0) => log.high_watermark,
                (_, BrokerId(-1), _) => log.last_stable(),
                _ => log.end(),
            };
            ListOffsetsPartitionResponse {
                partition_index: wanted.partition_index,
                error_code,
                offset: if error_code.is_none() { offset } else { -1 },
                leader_epoch: state.epoch,
                ..Default::default()
            }
        });
        ListOffsetsResponse {
            topics: vec![ListOffsetsTopicResponse {
                name: "t".into(),
                partitions: partitions.collect(),
            }],
            ..Default::default()
        }
    }

    pub(super) fn producers(
        &self,
        broker: i32,
        body: DescribeProducersRequest,
    ) -> DescribeProducersResponse {
        let mut state = self.state();
        let partitions = body.topics[0].partition_indexes.iter().map(|index| {
            let error_code = state.refusal(broker, LeaderEpoch::NONE);
            let known = state.log(*index).producers.iter();
            let known = known.map(|(id, known)| ProducerState {
                producer_id: *id,
                producer_epoch: known.epoch.0.into(),
                last_sequence: known.last_sequence.unwrap_or(-1),
                last_timestamp: known.last_timestamp,
                ..Default::default()
            });
            PartitionResponse {
                partition_index: *index,
                error_code,
                active_producers: known.collect(),
                ..Default::default()
            }
        });
        DescribeProducersResponse {
            topics: vec![TopicResponse {
                name: "t".into(),
                partitions: partitions.collect(),
            }],
            ..Default::default()
        }
    }

    pub(super) fn delete_records(
        &self,
        broker: i32,
        body: DeleteRecordsRequest,
    ) -> DeleteRecordsResponse {
        let partitions = body.topics[0].partitions.iter().map(|wanted| {
            self.change(|state| {
                let refusal = state.refusal(broker, LeaderEpoch::NONE);
                let log = state.log(wanted.partition_index);
                let error_code = match refusal {
                    ErrorCode::NONE if wanted.offset > log.high_watermark => OFFSET_OUT_OF_RANGE,
                    refusal => refusal,
                };
                if error_code.is_none() {
                    log.start = log.start.max(wanted.offset);
                }
                DeleteRecordsPartitionResult {
                    partition_index: wanted.partition_index,
                    low_watermark: log.start,
                    error_code,
                }
            })
        });
        DeleteRecordsResponse {
            topics: vec![DeleteRecordsTopicResult {
                name: "t".into(),
                partitions: partitions.collect(),
            }],
            ..Default::default()
        }
    }

    pub(super) async fn fetch(&self, broker: i32, body: FetchRequest) -> FetchResponse {
        let wait = u64::try_from(body.max_wait_ms).unwrap();
        let until = Instant::now() + Duration::from_millis(wait);
        let wanted = body
            .topics
            .first()
            .map_or(&[][..], |topic| &topic.partitions);
        let is_news = |found: &PartitionData| {
            let has_records = found.records.as_ref().is_some_and(|all| !all.is_empty());
            !found.error_code.is_none() || found.diverging_epoch.end_offset >= 0 || has_records
        };
        let partitions = loop {
            let changed = self.0.changed.notified();
            let found: Vec<_> = wanted
                .iter()
                .map(|wanted| {
                    self.state()
                        .fetched(broker, wanted, body.isolation_level > 0)
                })
                .collect();
            if found.iter().any(is_news) || timeout_at(until, changed).await.is_err() {
                trace!(side = %self.0.side, ?wanted, ?found, "fetched");
                break found;
            }
        };
        FetchResponse {
            responses: vec![FetchableTopicResponse {
                topic: "t".into(),
                topic_id: self.0.topic_id,
                partitions,
            }],
            ..Default::default()
        }
    }

    pub(super) async fn produce(&self, broker: i32, body: ProduceRequest) -> ProduceResponse {
        let partitions = body.topic_data[0].partition_data.iter().map(|data| {
            let appended = self.change(|state| {
                state.refusal(broker, LeaderEpoch::NONE).ok()?;
                if state.rng.random_range(0..100) < state.faults.denied {
                    return Err(DENIED);
                }
                let (epoch, records) = (state.epoch, data.records.0[0].clone());
                state.log(data.index).produce(epoch, records)
            });
            let (base_offset, is_repeated) = appended.unwrap_or((-1, false));
            PartitionProduceResponse {
                index: data.index,
                error_code: appended.err().unwrap_or(ErrorCode::NONE),
                base_offset,
                log_append_time_ms: if is_repeated { 1_700_000_000_000 } else { -1 },
                ..Default::default()
            }
        });
        let mut partition_responses: Vec<_> = partitions.collect();
        let is_appended = |one: &PartitionProduceResponse| one.error_code.is_none();
        let waits = body.acks == -1 && partition_responses.iter().any(is_appended);
        if waits && !self.replicated(body.timeout_ms).await {
            for one in partition_responses
                .iter_mut()
                .filter(|one| is_appended(one))
            {
                one.error_code = REQUEST_TIMED_OUT;
            }
        }
        ProduceResponse {
            responses: vec![TopicProduceResponse {
                name: "t".into(),
                topic_id: self.0.topic_id,
                partition_responses,
            }],
            ..Default::default()
        }
    }

    pub(super) async fn mark(
        &self,
        broker: i32,
        body: WriteTxnMarkersRequest,
    ) -> WriteTxnMarkersResponse {
        let mut results = Vec::new();
        for marker in body.markers {
            let partition_index = marker.topics[0].partition_indexes[0];
            let written = self.change(|state| {
                state.refusal(broker, LeaderEpoch::NONE).ok()?;
                let (epoch, by) = (state.epoch, marker.producer_id);
                state
                    .log(partition_index)
                    .mark(epoch, by, marker.producer_epoch)
            });
            let result = WritableTxnMarkerPartitionResult {
                partition_index,
                error_code: written.err().unwrap_or(ErrorCode::NONE),
            };
            results.push(WritableTxnMarkerResult {
                producer_id: marker.producer_id,
                topics: vec![WritableTxnMarkerTopicResult {
                    name: "t".into(),
                    partitions: vec![result],
                }],
            });
        }
        if !self.replicated(5_000).await {
            for result in &mut results {
                result.topics[0].partitions[0].error_code = REQUEST_TIMED_OUT;
            }
        }
        // One result for each producer.
        results.dedup_by_key(|result| result.producer_id);
        WriteTxnMarkersResponse { markers: results }
    }

    /// True once the logs are replicated up to their present ends; false if that takes too long, or after an election.
    async fn replicated(&self, timeout_ms: i32) -> bool {
        let wait = Duration::from_millis(u64::try_from(timeout_ms).unwrap());
        let until = Instant::now() + wait;
        let epoch = self.state().epoch;
        let ends: Vec<i64> = self.state().logs().map(|log| log.end()).collect();
        loop {
            let changed = self.0.changed.notified();
            {
                let mut state = self.state();
                if state.epoch != epoch {
                    return false;
                }
                if state
                    .logs()
                    .zip(&ends)
                    .all(|(log, end)| log.high_watermark >= *end)
                {
                    return true;
                }
            }
            if timeout_at(until, changed).await.is_err() {
                return false;
            }
        }
    }
}

impl State {
    pub(super) fn logs(&mut self) -> impl Iterator<Item = &mut Log> {
        std::iter::once(&mut self.log).chain(&mut self.neighbours)
    }

    fn log(&mut self, partition: i32) -> &mut Log {
        self.logs().nth(partition.try_into().unwrap()).unwrap()
    }

    fn refusal(&self, broker: i32, epoch: LeaderEpoch) -> ErrorCode {
        if self.leader != Some(broker) {
            NOT_LEADER
        } else if epoch == LeaderEpoch::NONE || epoch == self.epoch {
            ErrorCode::NONE
        } else if epoch < self.epoch {
            FENCED_LEADER_EPOCH
        } else {
            UNKNOWN_LEADER_EPOCH
        }
    }

    fn fetched(
        &mut self,
        broker: i32,
        wanted: &FetchPartition,
        read_committed: bool,
    ) -> PartitionData {
        let is_empty = self.rng.random_range(0..100) < self.faults.empty;
        let error_code = self.refusal(broker, wanted.current_leader_epoch);
        // A response with a single batch leaves a backlog.
        let max_bytes = match self.rng.random_ratio(1, 4) {
            true => 1,
            false => usize::try_from(wanted.partition_max_bytes).unwrap(),
        };
        let has_lost_epochs = self.has_lost_epochs;
        let log = self.log(wanted.partition);
        let mut found = PartitionData {
            partition_index: wanted.partition,
            error_code,
            high_watermark: log.high_watermark,
            last_stable_offset: log.last_stable(),
            log_start_offset: log.start,
            records: Some(Bytes::new()),
            ..Default::default()
        };
        if !found.error_code.is_none() {
            return found;
        }
        let from = wanted.fetch_offset;
        if wanted.last_fetched_epoch != LeaderEpoch::NONE && !has_lost_epochs {
            let (epoch, end_offset) = log.end_of(wanted.last_fetched_epoch);
            if epoch < wanted.last_fetched_epoch || end_offset < from {
                found.diverging_epoch = EpochEndOffset { epoch, end_offset };
                return found;
            }
        }
        if !(log.start..=log.end()).contains(&from) {
            found.error_code = OFFSET_OUT_OF_RANGE;
            return found;
        }
        let readable = if read_committed {
            log.last_stable()
        } else {
            log.high_watermark
        };
        if is_empty || from >= readable {
            return found;
        }
        let (records, end) = log.read(from..readable, max_bytes);
        found.records = Some(records);
        if read_committed {
            let aborted = log.aborted_in(from..end).into_iter();
            let aborted = aborted.map(|(producer_id, first_offset)| AbortedTransaction {
                producer_id,
                first_offset,
            });
            found.aborted_transactions = Some(aborted.collect());
        }
        found
    }
}
