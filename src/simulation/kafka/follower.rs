//! How a broker of the in-memory Kafka cluster follows the guest while that leads a partition. The
//! follower truncates, skips offsets and appends as Kafka's `AbstractFetcherThread` does.

use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::time::timeout;
use truemirror_domain::types::{BatchHeader, BrokerId};
use truemirror_host::simulated::connect;
use truemirror_wire::api::fetch::{
    EpochEndOffset, FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
    ReplicaState,
};
use truemirror_wire::api::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use truemirror_wire::batch::Batches;
use truemirror_wire::bounded::Reader;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::frame::{RequestFrame, decode_response, response_correlation_id};
use truemirror_wire::records::is_abort_marker;
use truemirror_wire::schema::Request;

use super::log::Log;
use super::{Fill, Kafka, RecordRemoval, State, read_frame};

const FETCH_VERSION: i16 = 17;
const LIST_OFFSETS_VERSION: i16 = 6;

/// The longest wait for a response of the guest.
const TIMEOUT: Duration = Duration::from_secs(9);

/// The timestamps of ListOffsets for the end and the start of a log.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

impl Kafka {
    /// Fetches once for the partitions that the guest leads.
    pub(super) async fn fetch_from_guest(&self, broker: i32, port: u16) {
        let request = self.state().follower_request(broker);
        if request.topics.is_empty() {
            return;
        }
        let Some(response) = call(port, &request, FETCH_VERSION).await else {
            return;
        };

        let out_of_range = self.change(|state| state.take_as_follower(broker, &request, response));
        for (topic, sent) in out_of_range {
            if let Some(start) = start_of_guest(broker, port, &topic, &sent).await {
                self.change(|state| state.jump(broker, &topic, &sent, start));
            }
        }
    }
}

impl State {
    fn follower_request(&mut self, broker: i32) -> FetchRequest {
        let topics = self.topics.values_mut().flat_map(|topic| {
            let partitions = (0..).zip(&mut topic.partitions);
            let followed = partitions.filter(|(_, partition)| partition.is_led_by_guest());
            followed.map(|(index, partition)| FetchTopic {
                topic: Arc::default(),
                topic_id: topic.id,
                partitions: vec![FetchPartition {
                    partition: index,
                    current_leader_epoch: partition.epoch,
                    fetch_offset: partition.log_at(broker).end(),
                    last_fetched_epoch: partition.log_at(broker).last_epoch(),
                    log_start_offset: partition.log_at(broker).start(),
                    partition_max_bytes: 1 << 20,
                }],
            })
        });
        FetchRequest {
            replica_state: ReplicaState {
                replica_id: BrokerId(broker),
                replica_epoch: 1,
            },
            max_wait_ms: 500,
            topics: topics.collect(),
            ..FetchRequest::default()
        }
    }

    /// Returns the follower's log, unless its leader epoch or its end has changed since `sent` was
    /// requested.
    fn followed(&mut self, broker: i32, topic: &str, sent: &FetchPartition) -> Option<&mut Log> {
        let partition = self.partition(topic, sent.partition).ok()?;
        let is_current = partition.epoch == sent.current_leader_epoch
            && partition.log_at(broker).end() == sent.fetch_offset;
        is_current.then_some(partition.log_at(broker))
    }

    /// Applies the guest's fetch response to the follower's logs. Returns the partitions whose
    /// fetch offsets are out of range.
    fn take_as_follower(
        &mut self,
        broker: i32,
        request: &FetchRequest,
        response: FetchResponse,
    ) -> Vec<(Arc<str>, FetchPartition)> {
        let mut out_of_range = Vec::new();
        for topic in response.responses {
            let Ok(name) = self.name_of(&topic.topic, topic.topic_id) else {
                continue;
            };
            for data in topic.partitions {
                let of_topic = request.topics.iter();
                let sent = of_topic
                    .filter(|sent| sent.topic_id == topic.topic_id)
                    .flat_map(|sent| &sent.partitions)
                    .find(|sent| sent.partition == data.partition_index)
                    .unwrap();
                if data.diverging_epoch.end_offset >= 0 {
                    self.truncate_as_follower(broker, &name, sent.partition, &data.diverging_epoch);
                } else if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
                    out_of_range.push((Arc::clone(&name), sent.clone()));
                } else if data.error_code.is_none() {
                    self.append_as_follower(broker, &name, sent, data);
                }
            }
        }
        out_of_range
    }

    /// Truncates the follower's log after a diverging epoch, as Kafka's `getOffsetTruncationState`
    /// does.
    fn truncate_as_follower(
        &mut self,
        broker: i32,
        topic: &Arc<str>,
        index: i32,
        at_leader: &EpochEndOffset,
    ) {
        let partition = self.partition(topic, index).ok();
        let Some(partition) = partition.filter(|partition| partition.is_led_by_guest()) else {
            return;
        };

        let log = partition.log_at(broker);
        let end = match log.end_of(at_leader.epoch) {
            Some((epoch, own_end)) if epoch != at_leader.epoch => own_end,
            Some((_, own_end)) => own_end.min(at_leader.end_offset),
            None => at_leader.end_offset,
        };

        let records = log.count();
        log.truncate(end);
        if log.count() < records {
            self.destroyed
                .insert((Arc::clone(topic), RecordRemoval::Truncated));
        }
        self.changes += 1;
    }

    /// Appends the fetched batches. A real follower silently accepts nearly anything, and is then
    /// corrupt. This one panics if the guest serves something invalid.
    fn append_as_follower(
        &mut self,
        broker: i32,
        topic: &str,
        sent: &FetchPartition,
        data: PartitionData,
    ) {
        let records = data.records.filter(|records| !records.is_empty());
        let Some((records, log)) = records.zip(self.followed(broker, topic, sent)) else {
            return;
        };

        assert!(
            data.high_watermark <= log.end(),
            "the guest's high watermark of {topic} is ahead of its follower"
        );
        assert!(
            data.log_start_offset <= log.start(),
            "the guest raises the start of {topic}"
        );

        let mut has_hole = false;
        for batch in Batches::new(records, usize::MAX) {
            let batch = batch.unwrap();
            let header = batch.header;
            assert!(
                header.base_offset >= log.end()
                    && header.partition_leader_epoch == sent.current_leader_epoch
                    && header.record_count > 0
                    && ((header.attributes & !BatchHeader::CODEC_MASK) == 0
                        || is_abort_marker(&batch, usize::MAX).unwrap()),
                "the guest serves {header:?} of {topic} for {sent:?}"
            );
            has_hole |= header.end_offset() - log.end() > i64::from(header.record_count);
            log.append_as_follower(batch);
        }

        self.fills.extend(has_hole.then_some(Fill::ServedHole));
        self.changes += 1;
    }

    fn jump(&mut self, broker: i32, topic: &str, sent: &FetchPartition, start: i64) {
        if let Some(log) = self.followed(broker, topic, sent)
            && start > log.end()
        {
            log.truncate_fully_and_start_at(start);
            self.fills.insert(Fill::Jump);
            self.changes += 1;
        }
    }
}

/// Returns the guest's log start offset. Like Kafka's `fetchOffsetAndTruncate`, it asks for the
/// leader's log end offset first.
async fn start_of_guest(
    broker: i32,
    port: u16,
    topic: &Arc<str>,
    sent: &FetchPartition,
) -> Option<i64> {
    let end = list_offset(broker, port, topic, sent, LATEST).await?;
    assert!(
        end >= sent.fetch_offset,
        "the guest makes {topic} lose its offsets from {end} on"
    );
    list_offset(broker, port, topic, sent, EARLIEST).await
}

async fn list_offset(
    broker: i32,
    port: u16,
    topic: &Arc<str>,
    sent: &FetchPartition,
    timestamp: i64,
) -> Option<i64> {
    let request = ListOffsetsRequest {
        replica_id: BrokerId(broker),
        isolation_level: 0,
        topics: vec![ListOffsetsTopic {
            name: Arc::clone(topic),
            partitions: vec![ListOffsetsPartition {
                partition_index: sent.partition,
                current_leader_epoch: sent.current_leader_epoch,
                timestamp,
            }],
        }],
    };

    let response = call(port, &request, LIST_OFFSETS_VERSION).await?;
    let listed = &response.topics[0].partitions[0];
    listed.error_code.is_none().then_some(listed.offset)
}

/// Sends a request to the guest, on a new connection.
async fn call<R: Request>(port: u16, request: &R, version: i16) -> Option<R::Response> {
    let request = RequestFrame::encode(request, version, "broker").unwrap();
    let exchange = async {
        let mut stream = connect(port).ok()?;
        let mut frame = request.number(1).unwrap();
        stream.write_all_buf(&mut frame).await.ok()?;
        read_frame(&mut stream).await
    };

    let mut frame = Reader::new(timeout(TIMEOUT, exchange).await.ok()??);
    response_correlation_id(&mut frame).unwrap();
    Some(decode_response::<R>(version, &mut frame).unwrap())
}
