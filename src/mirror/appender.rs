//! Lanes to the destination brokers. A lane is one connection, on which Produce requests of many partitions are in flight. Must not decide
//! where a batch belongs; the append machine of its partition has done that.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use rustc_hash::FxHashMap;

use super::partition::{Partition, PartitionKey};
use super::queue::Next;
use crate::domain::append::{Response, Send};
use crate::domain::throughput::back_off::BackOff;
use crate::domain::types::{BrokerId, TopicId, TopicPartition};
use crate::kafka::append::classify;
use crate::kafka::connection::Connection;
use crate::wire::api::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse,
    TopicProduceData,
};
use crate::wire::batch::{ProducerStamp, rewrite_header};
use crate::wire::error_code::ErrorCode;
use crate::wire::schema::RecordSlices;

/// The maximum number of Produce requests in flight on one lane. It is enough for every partition's batches in flight, and for requests of
/// other partitions in between.
pub(super) const LANE_DEPTH: usize = 8;

/// The maximum size of the records in one Produce request. A larger batch goes alone.
pub(super) const REQUEST_BYTES: usize = 4 * 1024 * 1024;

/// The key of a lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct LaneKey {
    pub(super) broker: BrokerId,
    pub(super) number: u16,
}

/// A connection to a destination broker, for Produce requests.
#[derive(Debug, Default)]
pub(super) struct ProduceLane {
    pub(super) connection: Option<Connection>,
    pub(super) connecting: bool,
    /// How many connections of the lane were lost.
    pub(super) losses: u64,
    pub(super) in_flight: usize,
    /// The requests in flight that wait for the followers.
    pub(super) replicating: usize,
    /// Partitions that may have something to send.
    pub(super) listed: VecDeque<PartitionKey>,
    /// The same for partitions with a backlog. They come last, and only as fast as `back_off` allows. The oldest answer of the source is
    /// appended first, because its memory is free only after its last batch.
    behind: BTreeSet<(u64, PartitionKey)>,
    pub(super) back_off: BackOff,
    pub(super) probing: bool,
}

impl ProduceLane {
    pub(super) fn list(&mut self, key: PartitionKey, partition: &mut Partition) {
        partition.listed_at = partition.leader.map(|(broker, _)| broker);
        let is_behind = partition.unfetched() > 0 || partition.queue.is_backlog();
        match partition.queue.front() {
            // Thousands of small backlogs strain a broker as a large backlog does. A failover does not back off.
            Some(Next::Batch(first))
                if (is_behind || first.held.is_backlog)
                    && partition.is_copied()
                    && partition.life.prefix().is_none() =>
            {
                self.behind.insert((first.held.serial, key));
            }
            _ => self.listed.push_back(key),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.listed.is_empty() && self.behind.is_empty()
    }

    /// Removes the partition that has the next turn.
    pub(super) fn pop(&mut self) -> Option<PartitionKey> {
        self.listed
            .pop_front()
            .or_else(|| Some(self.behind.pop_first()?.1))
    }
}

/// A Produce request that has ended.
#[derive(Debug)]
pub(super) struct Produced {
    pub(super) lane: LaneKey,
    pub(super) acks_all: bool,
    pub(super) backlog_bytes: usize,
    pub(super) took: Duration,
    pub(super) outcomes: Vec<(Sent, Outcome)>,
    /// Why there is no answer, as a metric's label.
    pub(super) lost: Option<&'static str>,
}

/// A batch in a request.
#[derive(Clone, Debug)]
pub(super) struct Sent {
    pub(super) key: PartitionKey,
    pub(super) round: u64,
    pub(super) first_offset: i64,
    /// Several batches of the source are joined in it.
    pub(super) is_joined: bool,
    pub(super) partition: TopicPartition,
    topic_id: TopicId,
}

/// A request under construction: at most one batch per partition, as the protocol wants it.
#[derive(Debug, Default)]
pub(super) struct RequestDraft {
    topics: FxHashMap<Arc<str>, TopicProduceData>,
    pub(super) sent: Vec<Sent>,
    pub(super) bytes: usize,
    /// The part of `bytes` that belongs to partitions with a backlog.
    pub(super) backlog_bytes: usize,
}

impl RequestDraft {
    /// Adds the first queued batch of a partition, with the header that its machine gives it. The record bytes are not copied.
    pub(super) fn add(&mut self, key: PartitionKey, partition: &Partition, send: Send) {
        let Some(Next::Batch(queued)) = partition.queue.front() else {
            return;
        };
        let stamp = ProducerStamp {
            producer_id: partition.machine.producer_id(),
            producer_epoch: send.producer_epoch,
            base_sequence: send.base_sequence,
        };
        let (name, topic_id) = (&partition.name, partition.destination_topic_id);
        let topic = self
            .topics
            .entry(Arc::clone(&name.topic))
            .or_insert_with(|| TopicProduceData {
                name: Arc::clone(&name.topic),
                topic_id,
                partition_data: Vec::new(),
            });
        topic.partition_data.push(PartitionProduceData {
            index: name.partition,
            records: RecordSlices(Vec::from(rewrite_header(&queued.batch, &stamp))),
        });
        self.bytes = self.bytes.saturating_add(queued.span.size_bytes);
        self.sent.push(Sent {
            key,
            round: partition.round,
            first_offset: queued.span.first_offset,
            is_joined: queued.span.batches > 1,
            partition: name.clone(),
            topic_id,
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    /// Returns the request and the list of its batches.
    pub(super) fn finish(self, acks: i16, timeout: Duration) -> (ProduceRequest, Vec<Sent>) {
        let request = ProduceRequest {
            transactional_id: None,
            acks,
            // The broker gives up before the client does, so that its error message still arrives.
            timeout_ms: i32::try_from(timeout.as_millis() / 4 * 3).unwrap_or(i32::MAX),
            topic_data: self.topics.into_values().collect(),
        };
        (request, self.sent)
    }
}

/// The outcome of one batch, with the broker's error message if there is one.
#[derive(Clone, Debug)]
pub(super) struct Outcome {
    pub(super) answer: Response,
    pub(super) code: ErrorCode,
    pub(super) words: Option<Arc<str>>,
}

/// Sorts a response by what was sent. A partition that the response leaves out has an unknown outcome.
pub(super) fn outcomes(sent: &[Sent], response: ProduceResponse) -> Vec<Outcome> {
    let mut answers: FxHashMap<(Arc<str>, TopicId, i32), PartitionProduceResponse> =
        FxHashMap::default();
    for topic in response.responses {
        let (name, id) = (topic.name, topic.topic_id);
        for partition in topic.partition_responses {
            // Up to version 12, answers have the topic's name; from 13 on, its id.
            let id = if name.is_empty() {
                id
            } else {
                TopicId::default()
            };
            answers.insert((Arc::clone(&name), id, partition.index), partition);
        }
    }
    let nameless: Arc<str> = "".into();
    sent.iter()
        .map(|one| {
            let index = one.partition.partition;
            let by_name =
                answers.remove(&(Arc::clone(&one.partition.topic), TopicId::default(), index));
            let found =
                by_name.or_else(|| answers.remove(&(Arc::clone(&nameless), one.topic_id, index)));
            found.map_or(
                Outcome {
                    answer: Response::Lost,
                    code: ErrorCode::NONE,
                    words: None,
                },
                |response| Outcome {
                    answer: classify(&response),
                    code: response.error_code,
                    words: response
                        .record_errors
                        .into_iter()
                        .find_map(|error| error.batch_index_error_message)
                        .or(response.error_message),
                },
            )
        })
        .collect()
}

/// The remedy for operators if the destination refuses a batch with `code`.
pub(super) fn remedy(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE => {
            "raise max.message.bytes of the topic on the destination"
        }
        ErrorCode::INVALID_RECORD => {
            "in a compacted destination topic records need keys: set cleanup.policy=delete on the destination topic, or exclude the \
             topic; if the destination topic is not compacted, the record is damaged at the source"
        }
        ErrorCode::INVALID_TIMESTAMP => {
            "set message.timestamp.before.max.ms and message.timestamp.after.max.ms of the topic on the destination to \
             9223372036854775807"
        }
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
            "grant WRITE on the destination topic to truemirror's principal; with mirror.read_only = \"acl\", also add the principal to \
             super.users of all destination brokers"
        }
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            "grant IDEMPOTENT_WRITE on the destination cluster to truemirror's principal"
        }
        ErrorCode::POLICY_VIOLATION => {
            "a policy of the destination brokers forbids the batch; ask the administrators of these brokers"
        }
        _ => "look at the destination broker's log",
    }
}
