//! Converts partition states to and from the ReadMirrorStates and WriteMirrorStates messages of
//! KIP-1279. A process uses these requests when another truemirror process coordinates the state of
//! one of its partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::fill::{ControlRecords, FillStage};
use truemirror_domain::reasons::Reason;
use truemirror_domain::shard::{PartitionWrite, Refusal, last_mirror};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::{Divergence, MirrorPartition, PartitionValue};
use truemirror_domain::types::{LeaderEpoch, TopicId, TopicPartition, by_topic};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{
    ReadMirrorStatesPartition, ReadMirrorStatesPartitionResult, ReadMirrorStatesRequest,
    ReadMirrorStatesResponse, ReadMirrorStatesTopic, WriteMirrorStatesPartition,
    WriteMirrorStatesPartitionResult, WriteMirrorStatesRequest, WriteMirrorStatesResponse,
    WriteMirrorStatesTopic,
};
use truemirror_wire::state_record::{data_loss, divergence};

use super::{ReadResponse, Unavailable, WriteResponse};

/// The code and message of a temporary error.
pub fn unavailable(reason: Unavailable) -> (ErrorCode, Option<Arc<str>>) {
    let code = match reason {
        Unavailable::Loading => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        Unavailable::NoCoordinator => ErrorCode::NOT_COORDINATOR,
        Unavailable::Busy => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        Unavailable::OtherGeneration => ErrorCode::ILLEGAL_GENERATION,
    };
    (code, Some(reason.to_string().into()))
}

/// The error code and message for a rejected request, as in KIP-1279's prototype.
pub fn refused(refusal: &Refusal) -> (ErrorCode, Option<Arc<str>>) {
    let code = match refusal {
        Refusal::StateEpoch { .. } => ErrorCode::FENCED_STATE_EPOCH,
        Refusal::Transition { .. } | Refusal::Overtaken | Refusal::Elsewhere(_) => {
            ErrorCode::INVALID_CLUSTER_MIRROR_STATES
        }
        Refusal::UnknownMirror | Refusal::NotBegun => ErrorCode::UNKNOWN_CLUSTER_MIRROR,
        Refusal::UnknownTopic => ErrorCode::TOPIC_NOT_IN_CLUSTER_MIRROR,
        Refusal::OtherMirror(_) => ErrorCode::TOPIC_ALREADY_IN_CLUSTER_MIRROR,
        Refusal::BeingStopped => ErrorCode::MIRROR_TOPIC_BEING_STOPPED,
        Refusal::NotPaused => ErrorCode::MIRROR_TOPIC_NOT_PAUSED,
        Refusal::NotStopped => ErrorCode::MIRROR_TOPIC_NOT_STOPPED,
        Refusal::NotEmpty(_) => ErrorCode::CLUSTER_MIRROR_NOT_EMPTY,
    };
    (code, Some(refusal.to_string().into()))
}

/// Converts a peer's error code to a rejection or a retriable error.
fn error_of_peer(code: ErrorCode, message: Option<Arc<str>>) -> Result<Refusal, Unavailable> {
    match code {
        ErrorCode::NOT_COORDINATOR => Err(Unavailable::NoCoordinator),
        ErrorCode::COORDINATOR_NOT_AVAILABLE => Err(Unavailable::Busy),
        ErrorCode::ILLEGAL_GENERATION => Err(Unavailable::OtherGeneration),
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS | ErrorCode::REQUEST_TIMED_OUT => {
            Err(Unavailable::Loading)
        }
        code => Ok(Refusal::Elsewhere(
            message.unwrap_or_else(|| code.to_string().into()),
        )),
    }
}

fn diverged_topic_id(divergence: Option<Divergence>) -> TopicId {
    divergence
        .map(|divergence| divergence.destination_topic_id)
        .unwrap_or_default()
}

/// The name of the sending process in a write request. `incarnation` identifies this run of the
/// process. A process that writes about partitions assigned to it adds the group generation of that
/// assignment, so that stale writes can be rejected.
pub(super) fn writer(incarnation: &Arc<str>, generation: Option<i32>) -> Arc<str> {
    match generation {
        Some(generation) => format!("{incarnation}@{generation}").into(),
        None => Arc::clone(incarnation),
    }
}

/// The group generation in a name that `writer` has built. `None` for operator commands, which send
/// none.
pub fn generation_of(writer: &str) -> Option<i32> {
    writer.rsplit_once('@')?.1.parse().ok()
}

/// A write request for partitions of one mirror. An absent value is sent as -1, or as -2 where -1
/// has a meaning.
pub(super) fn write_request(
    mirror: &Arc<str>,
    incarnation: &Arc<str>,
    writes: &[(MirrorPartition, PartitionWrite)],
) -> WriteMirrorStatesRequest {
    let partitions = writes.iter().map(|(key, write)| {
        let last = write.last_mirror;
        let partition = WriteMirrorStatesPartition {
            partition_index: key.partition.partition,
            last_mirror_epoch: last.map_or(-1, |last| last.last_mirror_epoch.0),
            state: write.state.unwrap_or_default().number(),
            state_epoch: write.expected_state_epoch.unwrap_or(-1),
            reason: write.reason.clone(),
            last_mirror_offset: last.map_or(-1, |last| last.last_mirror_offset),
            adopted_below: write.adopted_end.unwrap_or(-1),
            producer_generation: write.producer_generation.unwrap_or(-1),
            retry_attempt: write.retry_attempt.unwrap_or(-2),
            diverged_topic_id: diverged_topic_id(write.divergence),
            diverged_at: write.divergence.map_or(-1, |divergence| divergence.offset),
            gap_from: write
                .data_loss
                .map_or(-2, |data_loss| data_loss.gap.map_or(-1, |(from, _)| from)),
            gap_end: write
                .data_loss
                .and_then(|data_loss| data_loss.gap)
                .map_or(-1, |(_, end)| end),
            uncertain_from: write
                .data_loss
                .and_then(|data_loss| data_loss.uncertain_from)
                .unwrap_or(-1),
            history: write.history.map(Into::into).unwrap_or_default(),
            fill_stage: write.fill_stage.map_or(-1, FillStage::number),
            control_records_end: write.control_records.map_or(-1, |known| known.end_offset),
            control_records_until_ms: write.control_records.unwrap_or_default().until_ms,
        };
        (&key.partition, partition)
    });

    WriteMirrorStatesRequest {
        mirror_name: Arc::clone(mirror),
        topics: by_topic(partitions, |name, partitions| WriteMirrorStatesTopic {
            name,
            partitions,
        }),
        stopped_topics: Vec::new(),
        incarnation: Arc::clone(incarnation),
    }
}

/// Splits a response into the result of each partition's write.
pub(super) fn write_results(
    response: WriteMirrorStatesResponse,
) -> BTreeMap<TopicPartition, WriteResponse> {
    let mut results = BTreeMap::new();
    for topic in response.topics {
        for written in topic.partitions {
            let partition = TopicPartition::of(&topic.name, written.partition_index);
            let result = if written.error_code.is_none() {
                Ok(Ok(written.state_epoch))
            } else {
                error_of_peer(written.error_code, written.error_message).map(Err)
            };
            results.insert(partition, result);
        }
    }
    results
}

/// A read request for partitions of one mirror.
pub(super) fn read_request(mirror: &Arc<str>, keys: &[MirrorPartition]) -> ReadMirrorStatesRequest {
    let partitions = keys.iter().map(|key| {
        let partition_index = key.partition.partition;
        (
            &key.partition,
            ReadMirrorStatesPartition { partition_index },
        )
    });
    ReadMirrorStatesRequest {
        mirror_name: Arc::clone(mirror),
        topics: by_topic(partitions, |name, partitions| ReadMirrorStatesTopic {
            name,
            partitions,
        }),
        is_routed: true,
    }
}

/// Splits a response into the result of each partition's read.
pub(super) fn read_results(
    response: ReadMirrorStatesResponse,
) -> BTreeMap<TopicPartition, ReadResponse> {
    let mut results = BTreeMap::new();
    for topic in response.topics {
        for read in topic.partitions {
            let partition = TopicPartition::of(&topic.name, read.partition_index);
            results.insert(partition, read_state(read));
        }
    }
    results
}

fn read_state(response: ReadMirrorStatesPartitionResult) -> ReadResponse {
    if !response.error_code.is_none() {
        return Err(error_of_peer(response.error_code, None)
            .err()
            .unwrap_or(Unavailable::NoCoordinator));
    }

    let state = PartitionState::from_number(response.state).unwrap_or_default();
    let has_state = response.state_epoch > 0;
    let value = PartitionValue {
        state,
        previous_state: PartitionState::from_number(response.previous_state).unwrap_or_default(),
        retry_attempt: response.retry_attempt,
        reason: response.reason,
        state_epoch: response.state_epoch,
        adopted_end: response.adopted_below,
        producer_generation: response.producer_generation,
        divergence: divergence(response.diverged_topic_id, response.diverged_at),
        data_loss: data_loss(response.gap_from, response.gap_end, response.uncertain_from),
        fill_stage: FillStage::from_number(response.fill_stage),
        control_records: ControlRecords {
            end_offset: response.control_records_end,
            until_ms: response.control_records_until_ms,
        },
    };

    let last = last_mirror(
        LeaderEpoch(response.last_mirror_epoch),
        response.last_mirror_offset,
    );
    Ok((has_state.then_some(value), last))
}

/// Encodes the result of reading one partition's state.
pub fn read_result(index: i32, response: ReadResponse) -> ReadMirrorStatesPartitionResult {
    match response {
        Ok((state, last)) => {
            let state_epoch = state.as_ref().map_or(-1, |value| value.state_epoch);
            let value = state.unwrap_or_default();

            ReadMirrorStatesPartitionResult {
                partition_index: index,
                last_mirror_epoch: last.map_or(-1, |last| last.last_mirror_epoch.0),
                state: value.state.number(),
                error_code: ErrorCode::NONE,
                previous_state: value.previous_state.number(),
                retry_attempt: value.retry_attempt,
                state_epoch,
                reason: value.reason,
                last_mirror_offset: last.map_or(-1, |last| last.last_mirror_offset),
                adopted_below: value.adopted_end,
                producer_generation: value.producer_generation,
                diverged_topic_id: diverged_topic_id(value.divergence),
                diverged_at: value.divergence.map_or(-1, |divergence| divergence.offset),
                gap_from: value.data_loss.gap.map_or(-1, |(from, _)| from),
                gap_end: value.data_loss.gap.map_or(-1, |(_, end)| end),
                uncertain_from: value.data_loss.uncertain_from.unwrap_or(-1),
                fill_stage: value.fill_stage.number(),
                control_records_end: value.control_records.end_offset,
                control_records_until_ms: value.control_records.until_ms,
            }
        }
        Err(reason) => {
            let (error_code, message) = unavailable(reason);
            ReadMirrorStatesPartitionResult {
                partition_index: index,
                error_code,
                reason: message.map(|message| Reason::without_code(&*message).into()),
                state: PartitionState::Unknown.number(),
                ..ReadMirrorStatesPartitionResult::default()
            }
        }
    }
}

/// Encodes the result of writing one partition's state.
pub fn write_result(index: i32, response: WriteResponse) -> WriteMirrorStatesPartitionResult {
    let (state_epoch, (error_code, error_message)) = match response {
        Ok(Ok(state_epoch)) => (state_epoch, (ErrorCode::NONE, None)),
        Ok(Err(refusal)) => (-1, refused(&refusal)),
        Err(reason) => (-1, unavailable(reason)),
    };
    WriteMirrorStatesPartitionResult {
        partition_index: index,
        error_code,
        state_epoch,
        error_message,
    }
}

/// Decodes one partition of a write request; `None` if the number of the state is unknown. A
/// negative number stands for an absent value, except for -1 in `retry_attempt` and `gap_from`,
/// where it has a meaning.
pub fn write_of(partition: &WriteMirrorStatesPartition) -> Option<PartitionWrite> {
    let state = PartitionState::from_number(partition.state).ok()?;

    Some(PartitionWrite {
        state: (state != PartitionState::Unknown).then_some(state),
        expected_state_epoch: (partition.state_epoch >= 0).then_some(partition.state_epoch),
        reason: partition.reason.clone(),
        divergence: divergence(partition.diverged_topic_id, partition.diverged_at),
        retry_attempt: (partition.retry_attempt >= -1).then_some(partition.retry_attempt),
        last_mirror: last_mirror(
            LeaderEpoch(partition.last_mirror_epoch),
            partition.last_mirror_offset,
        ),
        adopted_end: (partition.adopted_below >= 0).then_some(partition.adopted_below),
        producer_generation: (partition.producer_generation >= 0)
            .then_some(partition.producer_generation),
        data_loss: (partition.gap_from >= -1).then(|| {
            data_loss(
                partition.gap_from,
                partition.gap_end,
                partition.uncertain_from,
            )
        }),
        history: (!partition.history.destination_topic_id.is_zero())
            .then(|| (&partition.history).into()),
        fill_stage: (partition.fill_stage >= 0)
            .then(|| FillStage::from_number(partition.fill_stage)),
        control_records: (partition.control_records_end >= 0).then_some(ControlRecords {
            end_offset: partition.control_records_end,
            until_ms: partition.control_records_until_ms,
        }),
    })
}

#[cfg(test)]
mod tests {
    use truemirror_domain::failback::history::History;
    use truemirror_domain::side::BySide;

    use super::*;

    fn key(index: i32) -> MirrorPartition {
        MirrorPartition {
            mirror: "m".into(),
            partition: TopicPartition::new("t", index),
        }
    }

    #[test]
    fn write_requests_survive_a_round_trip() {
        let writes = [
            PartitionWrite::default(),
            PartitionWrite {
                history: Some(History::unknown(BySide {
                    source: TopicId([1; 16]),
                    destination: TopicId([2; 16]),
                })),
                state: Some(PartitionState::Failed),
                expected_state_epoch: Some(0),
                reason: Some(Reason::without_code("why").into()),
                retry_attempt: Some(-1),
                last_mirror: last_mirror(LeaderEpoch(3), 7),
                adopted_end: Some(0),
                producer_generation: Some(2),
                divergence: divergence(TopicId([7; 16]), -1),
                data_loss: Some(data_loss(1, 2, 3)),
                fill_stage: Some(FillStage::None),
                control_records: Some(ControlRecords {
                    end_offset: 4,
                    until_ms: 5,
                }),
            },
        ];
        for write in writes {
            let request = write_request(&"m".into(), &"run".into(), &[(key(4), write.clone())]);
            let partition = &request.topics[0].partitions[0];
            assert_eq!(partition.partition_index, 4);
            assert_eq!(write_of(partition), Some(write));
        }
    }

    #[test]
    fn responses_survive_a_round_trip() {
        let refusal = Refusal::UnknownTopic;
        for (given, wanted) in [
            (Ok(Ok(5)), Ok(Ok(5))),
            (
                Ok(Err(refusal.clone())),
                Ok(Err(Refusal::Elsewhere(refusal.to_string().into()))),
            ),
            (Err(Unavailable::Loading), Err(Unavailable::Loading)),
            (
                Err(Unavailable::NoCoordinator),
                Err(Unavailable::NoCoordinator),
            ),
            (Err(Unavailable::Busy), Err(Unavailable::Busy)),
        ] {
            let response = WriteMirrorStatesResponse {
                topics: vec![truemirror_wire::mirror_rpc::WriteMirrorStatesTopicResult {
                    name: "t".into(),
                    partitions: vec![write_result(4, given)],
                }],
                ..WriteMirrorStatesResponse::default()
            };
            let results = write_results(response);
            assert_eq!(results.get(&key(4).partition), Some(&wanted));
        }
        let value = PartitionValue {
            state: PartitionState::Failed,
            state_epoch: 9,
            divergence: divergence(TopicId([7; 16]), 12),
            data_loss: data_loss(4, 8, -1),
            fill_stage: FillStage::Filling,
            ..PartitionValue::default()
        };
        for given in [
            Ok((Some(value), last_mirror(LeaderEpoch(1), 2))),
            Ok((None, None)),
            Err(Unavailable::Loading),
        ] {
            assert_eq!(read_state(read_result(0, given.clone())), given);
        }
    }
}
