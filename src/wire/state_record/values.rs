//! Encodes and decodes the value of a record in the state topic. A value is an int16 version,
//! followed by the fields of its record type. This file converts between the domain types and the
//! layouts in `fields`.

use std::sync::Arc;

use bytes::Bytes;
use truemirror_domain::fill::{ControlRecords, FillStage};
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::switch::fit_into_record;
use truemirror_domain::state_topic::values::{
    Addition, Claim, CoordinatorValue, CopiedAclValue, DataLoss, Divergence, LastMirrorEpochsValue,
    MirrorValue, PartitionValue, StateValue, StoppedTopicValue, TopicValue, WriteFences,
};
use truemirror_domain::types::TopicId;

use super::error::StateRecordError;
use super::fields::{
    COORDINATOR, COPIED_ACL, ConfigFields, CoordinatorFields, CopiedAclFields, HISTORY,
    LAST_MIRROR_EPOCHS, LastMirrorEpochsFields, MIRROR, MirrorFields, PARTITION, PartitionFields,
    STOPPED_TOPIC, StoppedTopicFields, TOPIC, TopicFields, VALUE, VERSION,
};
use super::{commands, notes};
use crate::bounded::{EncodeError, Reader, Writer};
use crate::group_record::{self, COMMITS, CONFIGS, INHERITED};
use crate::history_record::HistoryFields;
use crate::reason_text;
use crate::schema::Field;
use crate::switch_record::SwitchFields;
use crate::watch_record::SourceWatchFields;

pub(super) fn encode(value: &StateValue) -> Result<Bytes, EncodeError> {
    let mut w = Writer::new();
    w.put_i16(VERSION);

    match value {
        StateValue::Note(note) => return notes::encode(note),
        StateValue::Commands(value) => commands::to_fields(value).encode(VALUE, &mut w),
        StateValue::Coordinator(value) => coordinator_fields(value).encode(VALUE, &mut w),
        StateValue::LastMirrorEpochs(value) => last_epochs_fields(value).encode(VALUE, &mut w),
        StateValue::Partition(value) => partition_fields(value).encode(VALUE, &mut w),
        StateValue::Topic(value) => topic_fields(value).encode(VALUE, &mut w),
        StateValue::Mirror(value) => mirror_fields(value).encode(VALUE, &mut w),
        StateValue::StoppedTopic(value) => stopped_topic_fields(value).encode(VALUE, &mut w),
        StateValue::History(value) => HistoryFields::from(*value).encode(VALUE, &mut w),
        StateValue::Group(value) => group_record::put_value(&mut w, VALUE, value),
        StateValue::CopiedAcl(CopiedAclValue { time_ms }) => {
            CopiedAclFields { time_ms: *time_ms }.encode(VALUE, &mut w)
        }
    }
    w.into_bytes()
}

pub(super) fn decode(type_id: i16, bytes: Bytes) -> Result<StateValue, StateRecordError> {
    let mut r = Reader::new(bytes);
    r.at("value version");
    let version = r.i16()?;
    if version != VERSION {
        return Err(StateRecordError::NewerVersion { type_id, version });
    }

    let value = match type_id {
        COORDINATOR => coordinator_value(Field::decode(VALUE, &mut r)?),
        LAST_MIRROR_EPOCHS => last_epochs_value(&Field::decode(VALUE, &mut r)?),
        PARTITION => partition_value(Field::decode(VALUE, &mut r)?)?,
        TOPIC => topic_value(Field::decode(VALUE, &mut r)?)?,
        MIRROR => mirror_value(Field::decode(VALUE, &mut r)?),
        STOPPED_TOPIC => stopped_topic_value(Field::decode(VALUE, &mut r)?),
        HISTORY => StateValue::History((&HistoryFields::decode(VALUE, &mut r)?).into()),
        COMMITS | INHERITED | CONFIGS => {
            StateValue::Group(group_record::take_value(type_id, VALUE, &mut r)?)
        }
        COPIED_ACL => {
            let fields = CopiedAclFields::decode(VALUE, &mut r)?;
            StateValue::CopiedAcl(CopiedAclValue {
                time_ms: fields.time_ms,
            })
        }
        other => return Err(StateRecordError::UnknownType(other)),
    };

    r.finish()?;
    Ok(value)
}

fn coordinator_fields(value: &CoordinatorValue) -> CoordinatorFields {
    CoordinatorFields {
        sidecar: Arc::clone(&value.sidecar),
        incarnation: Arc::clone(&value.incarnation),
        address: Arc::clone(&value.address),
        time_ms: value.time_ms,
    }
}

fn coordinator_value(fields: CoordinatorFields) -> StateValue {
    StateValue::Coordinator(CoordinatorValue {
        sidecar: fields.sidecar,
        incarnation: fields.incarnation,
        address: fields.address,
        time_ms: fields.time_ms,
    })
}

fn last_epochs_fields(value: &LastMirrorEpochsValue) -> LastMirrorEpochsFields {
    LastMirrorEpochsFields {
        last_mirror_epoch: value.last_mirror_epoch,
        last_mirror_offset: value.last_mirror_offset,
    }
}

fn last_epochs_value(fields: &LastMirrorEpochsFields) -> StateValue {
    StateValue::LastMirrorEpochs(LastMirrorEpochsValue {
        last_mirror_epoch: fields.last_mirror_epoch,
        last_mirror_offset: fields.last_mirror_offset,
    })
}

fn partition_fields(value: &PartitionValue) -> PartitionFields {
    let (diverged_topic_id, diverged_at) = match value.divergence {
        Some(divergence) => (divergence.destination_topic_id, divergence.offset),
        None => (TopicId::default(), -1),
    };
    let (gap_from, gap_end) = value.data_loss.gap.unwrap_or((-1, -1));

    PartitionFields {
        state: value.state.number(),
        previous_state: value.previous_state.number(),
        retry_attempt: value.retry_attempt,
        error_message: value
            .reason
            .as_deref()
            .map(|reason| reason_text::encode(reason).into()),
        state_epoch: value.state_epoch,
        adopted_below: value.adopted_end,
        producer_generation: value.producer_generation,
        diverged_topic_id,
        diverged_at,
        gap_from,
        gap_end,
        uncertain_from: value.data_loss.uncertain_from.unwrap_or(-1),
        fill_stage: value.fill_stage.number(),
        control_records_end: value.control_records.end_offset,
        control_records_until_ms: value.control_records.until_ms,
    }
}

fn partition_value(fields: PartitionFields) -> Result<StateValue, StateRecordError> {
    let divergence = divergence(fields.diverged_topic_id, fields.diverged_at);
    let reason = fields
        .error_message
        .map(|text| Arc::new(reason_text::decode_failure(&text, divergence)));

    Ok(StateValue::Partition(PartitionValue {
        state: state_of(fields.state)?,
        previous_state: state_of(fields.previous_state)?,
        retry_attempt: fields.retry_attempt,
        reason,
        state_epoch: fields.state_epoch,
        adopted_end: fields.adopted_below,
        producer_generation: fields.producer_generation,
        divergence,
        data_loss: data_loss(fields.gap_from, fields.gap_end, fields.uncertain_from),
        fill_stage: FillStage::from_number(fields.fill_stage),
        control_records: ControlRecords {
            end_offset: fields.control_records_end,
            until_ms: fields.control_records_until_ms,
        },
    }))
}

fn topic_fields(value: &TopicValue) -> TopicFields {
    let restored_configs = value
        .restored_configs
        .iter()
        .map(|(name, value)| ConfigFields {
            name: Arc::clone(name),
            value: value.clone(),
        });
    let source_watch = value.source_watch.as_ref().map(SourceWatchFields::of);

    TopicFields {
        desired_state: value.desired.as_state().number(),
        state_epoch: value.state_epoch,
        source_topic_id: value.source_topic_id,
        destination_topic_id: value.destination_topic_id,
        restored_configs: restored_configs.collect(),
        recreating: value.recreating.unwrap_or_default(),
        write_denied: value.write_denied,
        fence_at_source: value.write_fences.at_source.unwrap_or(0),
        fence_taken: value.write_fences.taken.unwrap_or(0),
        denied_writers: value.write_fences.denied.clone(),
        last_round_made: value.last_round_made,
        leader_epochs: (&value.leader_epochs).into(),
        rescue_topic: value.rescue_topic.clone(),
        stop_adds: match value.stop_adds {
            None => 0,
            Some(Addition::Partitions) => 1,
            Some(Addition::Topic) => 2,
        },
        stopped_with_all: value.stopped_with_all,
        turn: value.turn,
        claim: match value.claim {
            None => 0,
            Some(Claim::First) => 1,
            Some(Claim::Again) => 2,
        },
        rescue_is_open: value.rescue_is_open,
        first_partitions: value.first_partitions.unwrap_or(-1),
        source_watch: source_watch.unwrap_or_default(),
    }
}

fn topic_value(fields: TopicFields) -> Result<StateValue, StateRecordError> {
    let desired = DesiredState::from_state(state_of(fields.desired_state)?)
        .ok_or(StateRecordError::State(fields.desired_state))?;
    let restored_configs = fields.restored_configs.into_iter();
    let restored_configs = restored_configs.map(|config| (config.name, config.value));

    Ok(StateValue::Topic(TopicValue {
        desired,
        state_epoch: fields.state_epoch,
        source_topic_id: fields.source_topic_id,
        destination_topic_id: fields.destination_topic_id,
        restored_configs: restored_configs.collect(),
        recreating: unless_zero(fields.recreating),
        write_denied: fields.write_denied,
        write_fences: WriteFences {
            at_source: Some(fields.fence_at_source).filter(|id| *id != 0),
            taken: Some(fields.fence_taken).filter(|id| *id != 0),
            denied: fields.denied_writers,
        },
        last_round_made: fields.last_round_made,
        leader_epochs: fields.leader_epochs.into(),
        rescue_topic: fields.rescue_topic,
        stop_adds: match fields.stop_adds {
            1 => Some(Addition::Partitions),
            2 => Some(Addition::Topic),
            _ => None,
        },
        stopped_with_all: fields.stopped_with_all,
        turn: fields.turn,
        claim: match fields.claim {
            0 => None,
            1 => Some(Claim::First),
            _ => Some(Claim::Again),
        },
        rescue_is_open: fields.rescue_is_open,
        first_partitions: Some(fields.first_partitions).filter(|count| *count >= 0),
        source_watch: fields.source_watch.to_watch(),
    }))
}

fn mirror_fields(value: &MirrorValue) -> MirrorFields {
    let mut switch = SwitchFields::of(value.switch.as_deref());
    if !fit_into_record(&switch.topics) {
        switch.topics.clear();
    }

    MirrorFields {
        source_cluster_id: Arc::clone(&value.source_cluster_id),
        fingerprint: value.fingerprint,
        state_epoch: value.state_epoch,
        pair: value.pair.clone(),
        deleting: value.deleting,
        switch,
    }
}

fn mirror_value(fields: MirrorFields) -> StateValue {
    StateValue::Mirror(MirrorValue {
        source_cluster_id: fields.source_cluster_id,
        fingerprint: fields.fingerprint,
        state_epoch: fields.state_epoch,
        pair: fields.pair,
        deleting: fields.deleting,
        switch: fields.switch.into_value().map(Arc::new),
    })
}

fn stopped_topic_fields(value: &StoppedTopicValue) -> StoppedTopicFields {
    StoppedTopicFields {
        mirror_name: Arc::clone(&value.mirror),
        destination_topic_id: value.destination_topic_id,
        histories: value.histories.iter().map(Into::into).collect(),
    }
}

fn stopped_topic_value(fields: StoppedTopicFields) -> StateValue {
    StateValue::StoppedTopic(StoppedTopicValue {
        mirror: fields.mirror_name,
        destination_topic_id: fields.destination_topic_id,
        histories: fields.histories.iter().map(Into::into).collect(),
    })
}

fn state_of(number: i8) -> Result<PartitionState, StateRecordError> {
    PartitionState::from_number(number).map_err(StateRecordError::State)
}

fn unless_zero(topic_id: TopicId) -> Option<TopicId> {
    (!topic_id.is_zero()).then_some(topic_id)
}

/// Builds a `Divergence`, the place where a destination topic differs from its source, from the two
/// fields that hold it in state records and messages. `None` if the topic id is all zero.
pub fn divergence(topic_id: TopicId, offset: i64) -> Option<Divergence> {
    unless_zero(topic_id).map(|destination_topic_id| Divergence {
        destination_topic_id,
        offset: offset.max(-1),
    })
}

/// Builds the certain and possible data loss of a partition from the three fields that hold it in
/// state records and messages.
pub fn data_loss(gap_from: i64, gap_end: i64, uncertain_from: i64) -> DataLoss {
    DataLoss {
        gap: (gap_from >= 0 && gap_end > gap_from).then_some((gap_from, gap_end)),
        uncertain_from: (uncertain_from >= 0).then_some(uncertain_from),
    }
}
