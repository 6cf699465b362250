//! Builds the Produce requests for one lane to a destination broker, sends them, and matches the
//! responses to the batches. Each partition's append state machine decides whether its next batch
//! may be sent, and with which producer epoch and sequence number.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use tokio::time::Instant;
use tracing::debug;
use truemirror_config::Acks;
use truemirror_domain::append::{self, AppendMachine};
use truemirror_domain::error_chain::chain;
use truemirror_domain::throughput::overlap::{DEADLINE, Setback};
use truemirror_domain::types::{BrokerId, TopicId};
use truemirror_kafka::network::connection::{Connection, RequestError};
use truemirror_kafka::records::append::classify;
use truemirror_wire::api::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use truemirror_wire::batch::{ProducerStamp, rewrite_header};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::schema::RecordSlices;

use super::join::Joiner;
use super::lane::ProduceLane;
use crate::bulk::{Encoder, FrontAction, prepare_front};
use crate::context::Context;
use crate::effects::{Effects, PartitionAction};
use crate::keys::{LaneKey, PartitionKey};
use crate::memory::Memory;
use crate::partition::{Entry, Partition, Partitions};
use crate::response::{BatchOutcome, Produced, Response, SentBatch};

/// The maximum size of the records in one Produce request. A larger batch goes alone.
pub(super) const REQUEST_BYTES: usize = 4 * 1024 * 1024;

/// On the lane that carries fillers, a request takes no further batch once it covers this many
/// offsets. With its last batch, it covers at most twice as many.
const FILL_OFFSETS: i64 = 200_000;

/// The next requests of a lane, while they are put together.
#[derive(Debug, Default)]
pub(super) struct PendingRequests {
    /// With acks=1.
    pub(super) normal: Request,
    /// With acks=all.
    pub(super) replicated: Request,
    /// Partitions whose next queue entry is not a batch but a hole.
    pub(super) holes: Vec<PartitionKey>,
}

/// The jobs on worker threads that merge or encode batches, for all lanes.
#[derive(Debug, Default)]
pub(super) struct Jobs {
    pub(super) joiner: Joiner,
    pub(super) encoder: Encoder,
}

/// Builds the next requests of a lane. Takes the next batch of every partition that is queued on
/// the lane and may send one.
pub(super) fn draft(
    lane: &mut ProduceLane,
    jobs: &mut Jobs,
    request_bytes: usize,
    partitions: &mut Partitions,
    memory: &mut Memory,
    cx: &Context,
    effects: &mut Effects,
) -> PendingRequests {
    let Jobs { joiner, encoder } = jobs;
    let broker = lane.key().broker;
    let now_ms = (cx.parts.wall_clock_ms)();
    let backlog_bytes = request_bytes.min(lane.back_off.request_bytes(cx));
    let append_permission = cx.ownership.append_permission();
    // A broker validates every record, so the time that fillers take depends on their number, not
    // their size.
    let is_for_fills = lane.key() == LaneKey::for_fills(broker);
    let is_throttled = lane.is_throttled();
    let has_admitted_batch = |partition: &Partition| {
        let span = partition.queue.next_span();
        span.is_some_and(|span| partition.machine().admits(&span, now_ms))
    };

    let mut draft = PendingRequests::default();
    let mut relisted = Vec::new();
    let mut drafted_offsets = 0_i64;
    loop {
        let is_backlog = lane.listed().is_empty();
        let limit_bytes = if is_backlog {
            backlog_bytes
        } else {
            request_bytes
        };
        let drafted_bytes = draft.normal.bytes.saturating_add(draft.replicated.bytes);
        // Stop once the request is three quarters full. The rest is too small for a batch that is
        // merged from several.
        let has_room = drafted_bytes < limit_bytes - limit_bytes / 4
            && (!is_for_fills || drafted_offsets <= FILL_OFFSETS);
        if !has_room {
            break;
        }

        let Some(key) = lane.pop() else {
            break;
        };
        let Some(partition) = partitions.get_mut(key) else {
            continue;
        };
        if !partition.destination.unlist(broker) || !is_open_for(partition, broker, cx) {
            continue;
        }
        if is_throttled {
            partition.pause_overlap(Setback::Delay, cx);
        }
        if !may_use(lane, partition, effects) {
            continue;
        }

        match prepare_front(partition, memory, broker, encoder, cx, effects) {
            FrontAction::Append => {}
            FrontAction::Postpone => {
                relisted.push(key);
                continue;
            }
            FrontAction::Skip => continue,
        }

        if partition.queue.next_hole().is_some() && partition.machine().in_flight() == 0 {
            draft.holes.push(key);
        }
        if !has_admitted_batch(partition) {
            continue;
        }
        if !partition.may_send(append_permission, now_ms) {
            relisted.push(key);
            continue;
        }

        let span = if cx.may_join(&partition.name().topic) {
            let free_bytes = limit_bytes - drafted_bytes;
            joiner.next(partition, memory, lane, is_backlog, free_bytes)
        } else {
            partition.queue.next_span()
        };
        let Some(span) = span else {
            continue;
        };

        if partition.machine().is_overlapping() {
            // The partition is overlapping, and this call may pause that. The state machine then
            // checks the leader's log instead of taking the batch.
            partition.continue_overlap(cx);
        }
        match partition.append(&span, wants_acks_all(partition, cx), now_ms) {
            Ok(send) => {
                let request = if send.acks_all {
                    &mut draft.replicated
                } else {
                    &mut draft.normal
                };
                request.add(partition, send, is_backlog);
                drafted_offsets = drafted_offsets
                    .saturating_add(span.end_offset.saturating_sub(span.first_offset));
                partition.queue.send();
                if has_admitted_batch(partition) {
                    relisted.push(key);
                }
            }
            Err(effect) => effects.machine(partition.tag(), effect),
        }
    }

    partitions.each(&relisted, |partition| {
        partition.destination.list();
        lane.list(partition);
    });
    draft
}

/// True if the partition may send on this lane now. Otherwise it is moved to another lane, or made
/// to reread the leader's log because this lane has lost its connection since the last read.
fn may_use(lane: &ProduceLane, partition: &mut Partition, effects: &mut Effects) -> bool {
    let is_overlapping = partition.machine().is_overlapping();
    if is_overlapping != lane.key().is_for_overlap() {
        effects.schedule(partition.key(), PartitionAction::Append);
        return false;
    }

    // An overlapping partition has just read the end of the leader's log, so an earlier loss of its
    // connection is harmless.
    if !is_overlapping && partition.destination.lane_losses != lane.losses() {
        partition.drive(effects, AppendMachine::leader_moved);
        return false;
    }
    true
}

fn wants_acks_all(partition: &Partition, cx: &Context) -> bool {
    // Unless the partition is overlapping, a hole is filled only after the high watermark has
    // passed the batch before it. That batch must be replicated in any case, so it is sent with
    // acks=all.
    let precedes_wait = partition.destination.has_holes()
        && partition.queue.hole_follows()
        && !partition.machine().is_overlapping();
    cx.parts.config.append.acks == Acks::All || precedes_wait
}

/// True if the partition may append now, and `broker` is still its leader.
fn is_open_for(partition: &Partition, broker: BrokerId, cx: &Context) -> bool {
    cx.topics.is_held(&partition.name().topic)
        && (partition.may_append() || partition.state().lead_in().is_some())
        && !cx.is_ending
        && partition.destination.broker() == Some(broker)
}

/// A Produce request under construction. The protocol allows one batch for each partition.
#[derive(Debug, Default)]
pub(super) struct Request {
    topics: FxHashMap<Arc<str>, TopicProduceData>,
    sent: Vec<SentBatch>,
    bytes: usize,
    /// The part of `bytes` that belongs to partitions with a backlog.
    backlog_bytes: usize,
}

impl Request {
    /// Adds the first queued batch of a partition, with the producer ID, epoch and sequence number
    /// that its append state machine gives it. The record bytes are not copied.
    fn add(&mut self, partition: &Partition, send: append::Send, is_backlog: bool) {
        let Some(Entry::Batch(queued)) = partition.queue.front() else {
            return;
        };
        let stamp = ProducerStamp {
            producer_id: partition.machine().producer_id(),
            producer_epoch: send.producer_epoch,
            base_sequence: send.base_sequence,
        };

        let name = partition.name();
        let topic_id = partition.destination_topic_id();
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
        if is_backlog {
            self.backlog_bytes = self.backlog_bytes.saturating_add(queued.span.size_bytes);
        }
        self.sent.push(SentBatch {
            key: partition.key(),
            position_id: partition.position_id(),
            first_offset: queued.span.first_offset,
            is_joined: queued.span.batches > 1,
            partition: name.clone(),
            topic_id,
        });
    }

    /// Sends the request, unless it is empty. Returns the size of its records.
    pub(super) fn send(
        self,
        lane: &mut ProduceLane,
        connection: &Connection,
        acks: Acks,
        cx: &Context,
        effects: &mut Effects,
    ) -> usize {
        let Self {
            topics,
            sent,
            bytes,
            backlog_bytes,
        } = self;
        if sent.is_empty() {
            return 0;
        }

        // A request timeout closes the connection.
        let timeout = if lane.key().is_for_overlap() {
            DEADLINE
        } else {
            cx.parts.request_timeout
        };
        let acks_all = acks == Acks::All;
        let sent_at = Instant::now();
        lane.sent(acks_all, backlog_bytes);

        let request = ProduceRequest {
            transactional_id: None,
            acks: acks.number(),
            // The broker gives up before the client does, so that its error message still arrives.
            timeout_ms: i32::try_from(timeout.as_millis() / 4 * 3).unwrap_or(i32::MAX),
            topic_data: topics.into_values().collect(),
        };
        let pending = connection.enqueue_produce(&request, timeout);

        let lane = lane.key();
        effects.send(async move {
            let response = pending.await;
            let lost = response.as_ref().err().map(|error| {
                debug!(broker = %lane.broker, error = %chain(error), "append received no response");
                match error {
                    RequestError::TimedOut { .. } => "timeout",
                    _ => "connection",
                }
            });
            let outcomes = outcomes_by_batch(sent, response.unwrap_or_default());
            Response::Produced(Produced {
                lane,
                acks_all,
                backlog_bytes,
                took: sent_at.elapsed(),
                outcomes,
                lost,
            })
        });
        bytes
    }
}

/// Matches the response to the batches that were sent. The outcome is unknown for a partition that
/// is missing from the response.
fn outcomes_by_batch(
    sent: Vec<SentBatch>,
    response: ProduceResponse,
) -> Vec<(SentBatch, BatchOutcome)> {
    let mut responses = FxHashMap::default();
    for topic in response.responses {
        // Up to version 12, responses have the topic's name; from 13 on, its id.
        let id = if topic.name.is_empty() {
            topic.topic_id
        } else {
            TopicId::default()
        };
        for partition in topic.partition_responses {
            responses.insert((Arc::clone(&topic.name), id, partition.index), partition);
        }
    }

    let nameless: Arc<str> = "".into();
    let outcome = |batch: SentBatch| {
        let index = batch.partition.partition;
        let by_name = (
            Arc::clone(&batch.partition.topic),
            TopicId::default(),
            index,
        );
        let by_id = || (Arc::clone(&nameless), batch.topic_id, index);
        let response = responses
            .remove(&by_name)
            .or_else(|| responses.remove(&by_id()));

        let outcome = match response {
            None => BatchOutcome {
                response: append::Response::Lost,
                code: ErrorCode::NONE,
                message: None,
            },
            Some(response) => BatchOutcome {
                response: classify(&response),
                code: response.error_code,
                message: response
                    .record_errors
                    .into_iter()
                    .find_map(|error| error.batch_index_error_message)
                    .or(response.error_message),
            },
        };
        (batch, outcome)
    };
    sent.into_iter().map(outcome).collect()
}
