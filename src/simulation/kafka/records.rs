//! How the in-memory Kafka cluster handles the requests that read and change logs: Produce, Fetch,
//! ListOffsets, DeleteRecords, WriteTxnMarkers and others.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::delete_records_request::DeleteRecordsPartition;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    self, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
};
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, InitProducerIdRequest,
    InitProducerIdResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use truemirror_domain::topics::rescue::is_rescue_topic;
use truemirror_domain::types::{
    BrokerId, Codec, LeaderEpoch, ProducerEpoch, ProducerId, TopicPartition,
};
use truemirror_wire::api::fetch::*;
use truemirror_wire::api::list_offsets::*;
use truemirror_wire::api::markers::marker_results;
use truemirror_wire::api::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use truemirror_wire::empties::is_empty;
use truemirror_wire::error_code::ErrorCode;

use super::log::{Log, only_batch, records};
use super::{Fill, Kafka, State, TRUEMIRROR};
use crate::chance::chance;

/// No simulation needs this many fillers, so the cluster panics at this limit. Otherwise a process
/// that tried would keep the test busy for hours.
const MOST_FILLED: i64 = 50_000;

impl Kafka {
    pub(super) async fn produce(&self, broker: i32, request: ProduceRequest) -> ProduceResponse {
        let acks = request.acks;
        let timeout_ms = request.timeout_ms;
        let mut written = Vec::new();
        for topic in &request.topic_data {
            if let Ok(name) = self.state().name_of(&topic.name, topic.topic_id) {
                let partitions = topic.partition_data.iter();
                written.extend(partitions.map(|data| TopicPartition::of(&name, data.index)));
            }
        }
        let mut response = self.write(|state| state.produce(broker, request));

        if acks == -1 {
            let results = response
                .responses
                .iter_mut()
                .flat_map(|topic| &mut topic.partition_responses);
            self.confirm(
                results.map(|result| &mut result.error_code).collect(),
                &written,
                timeout_ms,
            )
            .await;
        }
        response
    }

    pub(super) async fn write_markers(
        &self,
        broker: i32,
        request: WriteTxnMarkersRequest,
    ) -> WriteTxnMarkersResponse {
        let mut written = Vec::new();
        for topic in request.markers.iter().flat_map(|marker| &marker.topics) {
            let indexes = topic.partition_indexes.iter();
            written.extend(indexes.map(|index| TopicPartition::new(topic.name.as_str(), *index)));
        }
        let mut response = self.write(|state| state.write_markers(broker, request));
        let mut codes = Vec::from_iter(marker_results(&response).map(|(_, code)| code));
        self.confirm(codes.iter_mut().collect(), &written, 5_000)
            .await;

        let topics = response
            .markers
            .iter_mut()
            .flat_map(|marker| &mut marker.topics);
        for (result, code) in topics.flat_map(|topic| &mut topic.partitions).zip(codes) {
            result.error_code = code.0;
        }
        response
    }

    pub(super) async fn delete_records(
        &self,
        broker: i32,
        request: DeleteRecordsRequest,
    ) -> DeleteRecordsResponse {
        self.write(|state| state.delete_records(broker, request))
    }

    fn write<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        self.state().changes += 1;
        self.change(change)
    }

    /// Waits for the followers to catch up. If they do not, the successful `results` become
    /// timeouts.
    async fn confirm(
        &self,
        mut results: Vec<&mut ErrorCode>,
        written: &[TopicPartition],
        timeout_ms: i32,
    ) {
        results.retain(|code| code.is_none());
        if !results.is_empty() && !self.wait_until_replicated(written, timeout_ms).await {
            for code in results {
                *code = ErrorCode::REQUEST_TIMED_OUT;
            }
        }
    }

    pub(super) async fn fetch(&self, broker: i32, request: FetchRequest) -> FetchResponse {
        if request.replica_state.replica_id > BrokerId(0) {
            self.change(|state| state.guest_follows(broker, &request));
        }

        let wait = Duration::from_millis(request.max_wait_ms.try_into().unwrap());
        self.wait_for(wait, |state| {
            state.has_fetchable_data(broker, &request).then_some(())
        })
        .await;
        self.state().fetched(broker, &request)
    }
}

impl State {
    /// The log of a partition that the broker leads in `epoch`.
    fn led_log(
        &mut self,
        broker: i32,
        topic: &str,
        index: i32,
        epoch: LeaderEpoch,
    ) -> Result<&mut Log, ErrorCode> {
        if self.is_hidden(topic) {
            return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        }

        let partition = self.partition(topic, index)?;
        if epoch != LeaderEpoch::NONE && epoch < partition.epoch {
            Err(ErrorCode::FENCED_LEADER_EPOCH)
        } else if epoch > partition.epoch {
            Err(ErrorCode::UNKNOWN_LEADER_EPOCH)
        } else if partition.leader != broker {
            Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
        } else {
            Ok(&mut partition.log)
        }
    }

    fn has_fetchable_data(&mut self, broker: i32, request: &FetchRequest) -> bool {
        request.topics.iter().any(|topic| {
            topic.partitions.iter().any(|requested| {
                !self
                    .read(broker, request, topic, requested)
                    .is_ok_and(|data| {
                        data.diverging_epoch.end_offset < 0 && data.records.unwrap().is_empty()
                    })
            })
        })
    }

    fn fetched(&mut self, broker: i32, request: &FetchRequest) -> FetchResponse {
        let responses = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|requested| {
                if let Ok(name) = self.name_of(&topic.topic, topic.topic_id)
                    && let Ok(partition) = self.partition(&name, requested.partition)
                {
                    partition.fetches += 1;
                }

                let data = self.read(broker, request, topic, requested);
                data.unwrap_or_else(|error_code| PartitionData {
                    partition_index: requested.partition,
                    error_code,
                    high_watermark: -1,
                    ..PartitionData::default()
                })
            });
            FetchableTopicResponse {
                topic: Arc::clone(&topic.topic),
                topic_id: topic.topic_id,
                partitions: partitions.collect(),
            }
        });
        FetchResponse {
            responses: responses.collect(),
            ..FetchResponse::default()
        }
    }

    fn read(
        &mut self,
        broker: i32,
        request: &FetchRequest,
        topic: &FetchTopic,
        requested: &FetchPartition,
    ) -> Result<PartitionData, ErrorCode> {
        let name = self.name_of(&topic.topic, topic.topic_id)?;
        let has_epochs = !self.has_lost_epochs;
        let withholds_records = chance(self.faults.empty_fetches);
        let is_short = chance(self.short_fetches);

        // A consumer may read from a follower (KIP-392).
        let partition = self.partition(&name, requested.partition)?;
        let follows = request.replica_state.replica_id < BrokerId(0) && partition.has_real_leader();
        let broker = if follows { partition.leader } else { broker };
        let log = self.led_log(
            broker,
            &name,
            requested.partition,
            requested.current_leader_epoch,
        )?;

        let mut data = PartitionData {
            partition_index: requested.partition,
            high_watermark: log.high_watermark(),
            last_stable_offset: log.last_stable(),
            log_start_offset: log.start(),
            records: Some(Bytes::new()),
            ..PartitionData::default()
        };

        let from = requested.fetch_offset;
        if requested.last_fetched_epoch != LeaderEpoch::NONE && from >= log.start() && has_epochs {
            let epoch_end = log.end_of(requested.last_fetched_epoch);
            let (epoch, end_offset) = epoch_end.ok_or(ErrorCode::OFFSET_OUT_OF_RANGE)?;
            if epoch < requested.last_fetched_epoch || end_offset < from {
                data.diverging_epoch = EpochEndOffset { epoch, end_offset };
                return Ok(data);
            }
        }
        if !(log.start()..=log.end()).contains(&from) {
            return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
        }

        let reads_committed = request.isolation_level > 0;
        let readable = if reads_committed {
            data.last_stable_offset
        } else {
            data.high_watermark
        };
        if from < readable && !withholds_records {
            let max_bytes = requested.partition_max_bytes.try_into().unwrap();
            let (records, end) = log.read(from..readable, if is_short { 1 } else { max_bytes });
            let aborted = log.aborted_in(from..end).into_iter();
            let aborted = aborted.map(|(producer_id, first_offset)| AbortedTransaction {
                producer_id,
                first_offset,
            });
            data.records = Some(records);
            data.aborted_transactions = reads_committed.then(|| aborted.collect());
        }
        Ok(data)
    }

    fn produce(&mut self, broker: i32, request: ProduceRequest) -> ProduceResponse {
        let responses = request.topic_data.into_iter().map(|topic| {
            let partitions = topic.partition_data.into_iter().map(|data| {
                let name = self.name_of(&topic.name, topic.topic_id);
                let batch = data.records.0.concat().into();
                let appended = name.and_then(|name| self.append(broker, &name, data.index, batch));
                let (base_offset, log_append_time_ms) = appended.unwrap_or((-1, -1));
                PartitionProduceResponse {
                    index: data.index,
                    error_code: appended.err().unwrap_or_default(),
                    base_offset,
                    log_append_time_ms,
                    ..PartitionProduceResponse::default()
                }
            });
            TopicProduceResponse {
                partition_responses: partitions.collect(),
                name: topic.name,
                topic_id: topic.topic_id,
            }
        });
        ProduceResponse {
            responses: responses.collect(),
            ..ProduceResponse::default()
        }
    }

    /// Appends a produced batch. Returns its base offset and its log append time.
    fn append(
        &mut self,
        broker: i32,
        topic: &str,
        index: i32,
        bytes: Bytes,
    ) -> Result<(i64, i64), ErrorCode> {
        if self.denies_write(topic, TRUEMIRROR) || chance(self.faults.denied_batches) {
            return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        }
        if self.is_internal(broker, topic) {
            return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
        }
        if self.has_applications && topic.starts_with('t') && !is_rescue_topic(topic) {
            self.copied_into_use = Some(topic.into());
        }

        let batch = only_batch(bytes);
        let log = self.led_log(broker, topic, index, LeaderEpoch::NONE)?;
        if let Some(earlier) = log.check(&batch.header)? {
            log.recompute_watermark();
            return Ok((earlier.base_offset, earlier.max_timestamp));
        }

        assert!(
            i64::from(batch.header.record_count) < MOST_FILLED,
            "{topic} gets a fill that is too large to append"
        );

        let records = records(&batch);
        let lacks_key = records.iter().any(|record| record.key.is_none());
        if lacks_key && self.config(topic, "cleanup.policy").contains("compact") {
            return Err(ErrorCode::INVALID_RECORD);
        }
        assert!(
            !lacks_key || matches!(batch.header.codec(), Ok(Codec::None | Codec::Gzip)),
            "a bulk fill of {topic} needs a codec that a client may lack"
        );
        let ahead = self.config(topic, "message.timestamp.after.max.ms");
        if batch.header.max_timestamp - self.now_ms() > ahead.parse().unwrap() {
            return Err(ErrorCode::INVALID_TIMESTAMP);
        }

        let is_stamped = self.config(topic, "message.timestamp.type") == "LogAppendTime";
        let time = if is_stamped { self.now_ms() } else { -1 };
        let log = self.led_log(broker, topic, index, LeaderEpoch::NONE)?;
        let base_offset = log.append(&batch.bytes);

        let fill = if lacks_key {
            Some(Fill::RecordsWithoutKey)
        } else {
            records.iter().any(is_empty).then_some(Fill::EmptyRecords)
        };
        self.appended(topic, index, fill);
        Ok((base_offset, time))
    }

    fn appended(&mut self, topic: &str, index: i32, fill: Option<Fill>) {
        self.roll(topic, index);
        if !topic.starts_with("__") || is_rescue_topic(topic) {
            self.fills.extend(fill);
        }
    }

    fn write_markers(
        &mut self,
        broker: i32,
        request: WriteTxnMarkersRequest,
    ) -> WriteTxnMarkersResponse {
        let now = self.now_ms();
        for topic in request.markers.iter().flat_map(|marker| &marker.topics) {
            for index in &topic.partition_indexes {
                let log = self.led_log(broker, &topic.name, *index, LeaderEpoch::NONE);
                self.has_overlapped |= log.is_ok_and(|log| log.high_watermark() < log.end());
            }
        }

        let mut markers: Vec<WritableTxnMarkerResult> = Vec::new();
        for marker in request.markers {
            let topics = marker.topics.into_iter().map(|topic| {
                let partitions = topic.partition_indexes.iter().map(|index| {
                    let log = self.led_log(broker, &topic.name, *index, LeaderEpoch::NONE);
                    let ended = log.and_then(|log| {
                        // Each control record is a batch. The other batches may be large.
                        assert!(
                            i64::try_from(log.batch_count()).unwrap() < MOST_FILLED,
                            "{} gets control records without end",
                            topic.name.as_str()
                        );
                        log.end_transaction(
                            ProducerId(marker.producer_id.0),
                            ProducerEpoch(marker.producer_epoch),
                            marker.transaction_result,
                            now,
                        )
                    });
                    if ended.is_ok() {
                        self.appended(&topic.name, *index, Some(Fill::ControlRecord));
                    }
                    WritableTxnMarkerPartitionResult::default()
                        .with_partition_index(*index)
                        .with_error_code(ended.err().unwrap_or_default().0)
                });
                WritableTxnMarkerTopicResult::default()
                    .with_partitions(partitions.collect())
                    .with_name(topic.name)
            });

            // Each producer has one result: that of its last marker.
            markers.retain(|earlier| earlier.producer_id != marker.producer_id);
            markers.push(
                WritableTxnMarkerResult::default()
                    .with_producer_id(marker.producer_id)
                    .with_topics(topics.collect()),
            );
        }
        WriteTxnMarkersResponse::default().with_markers(markers)
    }

    fn delete_records(
        &mut self,
        broker: i32,
        request: DeleteRecordsRequest,
    ) -> DeleteRecordsResponse {
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|requested| {
                let start = self.raise_start(broker, &topic.name, requested);
                DeleteRecordsPartitionResult::default()
                    .with_partition_index(requested.partition_index)
                    .with_low_watermark(start.unwrap_or(-1))
                    .with_error_code(start.err().unwrap_or_default().0)
            });
            DeleteRecordsTopicResult::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        });
        DeleteRecordsResponse::default().with_topics(topics.collect())
    }

    fn raise_start(
        &mut self,
        broker: i32,
        topic: &str,
        requested: &DeleteRecordsPartition,
    ) -> Result<i64, ErrorCode> {
        self.partition(topic, requested.partition_index)?;
        if !self.config(topic, "cleanup.policy").contains("delete") {
            return Err(ErrorCode::POLICY_VIOLATION);
        }

        let log = self.led_log(broker, topic, requested.partition_index, LeaderEpoch::NONE)?;
        if !(0..=log.high_watermark()).contains(&requested.offset) {
            return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
        }
        log.raise_start(requested.offset);
        Ok(log.start())
    }

    pub(super) fn list_offsets(
        &mut self,
        broker: i32,
        request: ListOffsetsRequest,
    ) -> ListOffsetsResponse {
        let is_stable = request.isolation_level > 0;
        assert!(
            request.replica_id.0 >= -2,
            "since Kafka 4.5, only a principal with ClusterAction may send a replica ID"
        );

        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|requested| {
                let log = self.led_log(
                    broker,
                    &topic.name,
                    requested.partition_index,
                    requested.current_leader_epoch,
                );
                let asks_for_watermark =
                    request.replica_id == BrokerId(-1) && requested.timestamp == -1;
                let log = log.and_then(|log| {
                    if asks_for_watermark && log.withholds_watermark() {
                        Err(ErrorCode::OFFSET_NOT_AVAILABLE)
                    } else {
                        Ok(log)
                    }
                });

                let mut timestamp = -1;
                let position = log.map(|log| {
                    let offset = match requested.timestamp {
                        -1 if is_stable => log.last_stable(),
                        -1 if request.replica_id == BrokerId(-1) => log.high_watermark(),
                        -1 => log.end(),
                        -2 => log.start(),
                        // The first local offset, and the last uploaded one.
                        -4 => log.uploaded_end.max(log.start()),
                        -5 => log.uploaded_end - 1,
                        time @ 0.. => {
                            let record = log
                                .record_at(time)
                                .filter(|record| !is_stable || record.offset < log.last_stable());
                            timestamp = record.as_ref().map_or(-1, |record| record.timestamp);
                            record.map_or(-1, |record| record.offset)
                        }
                        other => panic!("the cluster cannot look up the time {other}"),
                    };
                    (offset, log.last_epoch())
                });

                let (offset, leader_epoch) = position.unwrap_or((-1, LeaderEpoch::NONE));
                ListOffsetsPartitionResponse {
                    partition_index: requested.partition_index,
                    error_code: position.err().unwrap_or_default(),
                    timestamp,
                    offset,
                    leader_epoch,
                }
            });
            ListOffsetsTopicResponse {
                partitions: partitions.collect(),
                name: topic.name,
            }
        });

        ListOffsetsResponse {
            topics: topics.collect(),
            ..ListOffsetsResponse::default()
        }
    }

    pub(super) fn offset_for_leader_epoch(
        &mut self,
        broker: i32,
        request: OffsetForLeaderEpochRequest,
    ) -> OffsetForLeaderEpochResponse {
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|requested| {
                let log = self.led_log(
                    broker,
                    &topic.topic,
                    requested.partition,
                    LeaderEpoch(requested.current_leader_epoch),
                );
                let epoch_end = log.map(|log| log.end_of(LeaderEpoch(requested.leader_epoch)));
                let (leader_epoch, end_offset) =
                    epoch_end.ok().flatten().unwrap_or((LeaderEpoch::NONE, -1));

                offset_for_leader_epoch_response::EpochEndOffset::default()
                    .with_error_code(epoch_end.err().unwrap_or_default().0)
                    .with_partition(requested.partition)
                    .with_leader_epoch(leader_epoch.0)
                    .with_end_offset(end_offset)
            });
            OffsetForLeaderTopicResult::default()
                .with_partitions(partitions.collect())
                .with_topic(topic.topic)
        });

        OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
    }

    pub(super) fn describe_producers(
        &mut self,
        broker: i32,
        request: DescribeProducersRequest,
    ) -> DescribeProducersResponse {
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partition_indexes.iter().map(|index| {
                let log = self.led_log(broker, &topic.name, *index, LeaderEpoch::NONE);
                let known = log.iter().flat_map(|log| log.producers());
                let known = known.map(|(id, known)| {
                    ProducerState::default()
                        .with_producer_id(id.0.into())
                        .with_producer_epoch(known.epoch.0.into())
                        .with_last_sequence(known.last_sequence().unwrap_or(-1))
                        .with_last_timestamp(known.last_timestamp)
                        .with_current_txn_start_offset(known.open_from.unwrap_or(-1))
                });

                PartitionResponse::default()
                    .with_partition_index(*index)
                    .with_active_producers(known.collect())
                    .with_error_code(log.err().unwrap_or_default().0)
            });
            TopicResponse::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        });

        DescribeProducersResponse::default().with_topics(topics.collect())
    }

    pub(super) fn init_producer_id(&mut self, _: InitProducerIdRequest) -> InitProducerIdResponse {
        let producer_id = self.next_producer_id;
        self.next_producer_id += self.producer_id_step;

        InitProducerIdResponse::default().with_producer_id(producer_id.into())
    }
}
