//! Records of the state topic as bytes and back: key = int16 type and fields (classic layout),
//! value = int16 version and fields (flexible layout, with tagged fields for later additions), as
//! Kafka's coordinator records. Must not apply a record to a state.

use std::sync::Arc;

use bytes::Bytes;
use thiserror::Error;
use truemirror_domain::access::acls::{AclRule, Operation, PatternType, Permission, ResourceType};
use truemirror_domain::fill::FillStage;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::{
    Addition, Claim, CoordinatorValue, CopiedAclValue, DataLoss, Divergence, LastMirrorEpochsValue,
    MirrorPartition, MirrorValue, PartitionValue, StateKey, StateRecord, StateValue,
    StoppedTopicValue, TopicValue, WriteFences,
};
use truemirror_domain::types::{LeaderEpoch, TopicId, TopicPartition};

use super::bounded::{DecodeError, EncodeError, Reader, Writer};
use super::epochs_record::LeaderEpochsFields;
use super::group_record::{
    COMMITS, CONFIGS, INHERITED, {self},
};
use super::history_record::{HistoryFields, PartitionHistoryFields};
use super::schema::{Field, Layout, wire_struct};
use super::switch_record::SwitchFields;
pub use super::watch_record::{LateProducerFields, SourceWatchFields, WatchedPartitionFields};

const COORDINATOR: i16 = 0;
const LAST_MIRROR_EPOCHS: i16 = 1;
const PARTITION: i16 = 2;
const TOPIC: i16 = 3;
const MIRROR: i16 = 4;
const COPIED_ACL: i16 = 5;
const STOPPED_TOPIC: i16 = 6;
const HISTORY: i16 = 7;

/// The version of every value that is written here.
pub(crate) const VERSION: i16 = 0;

pub(crate) const KEY: Layout = Layout {
    version: VERSION,
    flexible: false,
};
pub(crate) const VALUE: Layout = Layout {
    version: VERSION,
    flexible: true,
};

wire_struct! {
    /// Key of the types 1, 2 and 7.
    pub struct PartitionKey {
        /// The mirror.
        mirror_name: Arc<str> [0..],
        /// The topic.
        topic_name: Arc<str> [0..],
        /// The partition's index.
        partition: i32 [0..],
    }
}

wire_struct! {
    /// Key of type 3.
    pub struct TopicKey {
        /// The mirror.
        mirror_name: Arc<str> [0..],
        /// The topic.
        topic_name: Arc<str> [0..],
    }
}

wire_struct! {
    /// Key of type 4.
    pub struct MirrorKey {
        /// The mirror.
        mirror_name: Arc<str> [0..],
    }
}

wire_struct! {
    /// Key of type 5: the whole rule, with Kafka's numbers.
    pub struct CopiedAclKey {
        /// The mirror.
        mirror_name: Arc<str> [0..],
        /// The resource type.
        resource_type: i8 [0..],
        /// The resource name or its prefix.
        resource_name: Arc<str> [0..],
        /// The pattern type: name or prefix.
        pattern_type: i8 [0..],
        /// The principal.
        principal: Arc<str> [0..],
        /// The host of the client.
        host: Arc<str> [0..],
        /// The operation.
        operation: i8 [0..],
        /// Allow or deny.
        permission_type: i8 [0..],
    }
}

wire_struct! {
    /// Key of type 6.
    pub struct StoppedTopicKey {
        /// The topic.
        topic_name: Arc<str> [0..],
    }
}

wire_struct! {
    /// Value of type 0.
    pub struct CoordinatorFields {
        /// The sidecar's id.
        sidecar: Arc<str> [0..],
        /// The random id of this run of the process.
        incarnation: Arc<str> [0..],
        /// `host:port`.
        address: Arc<str> [0..],
        /// The time of this record, in milliseconds since 1970.
        time_ms: i64 [0..],
    }
}

wire_struct! {
    /// Value of type 1.
    pub struct LastMirrorEpochsFields {
        /// The source's leader epoch of the last mirrored record.
        last_mirror_epoch: LeaderEpoch [0..] = LeaderEpoch::NONE,
    }
    tagged {
        /// The next offset after the last mirrored record.
        0 => last_mirror_offset: i64 [0..] = -1,
    }
}

wire_struct! {
    /// Value of type 2. The untagged fields are those of KIP-1279's MirrorPartitionStateValue.
    pub struct PartitionFields {
        /// The state's number.
        state: i8 [0..],
        /// The number of the state before; 16 and -1 are both UNKNOWN.
        previous_state: i8 [0..] = 16,
        /// Failures in a row; -1: waits for an operator.
        retry_attempt: i16 [0..],
        /// Why it is FAILED.
        error_message: Option<Arc<str>> [0..],
    }
    tagged {
        /// Counts the records of this key.
        0 => state_epoch: i32 [0..],
        /// Records below this offset are adopted.
        1 => adopted_below: i64 [0..] = -1,
        /// The generation of our producer id.
        2 => producer_generation: i32 [0..],
        /// The destination topic that differs from its source; all zero: none.
        3 => diverged_topic_id: TopicId [0..],
        /// The first offset there that differs; -1: only another partition differs.
        4 => diverged_at: i64 [0..] = -1,
        /// The first offset of a gap: records that the source removed before they were copied; -1:
        /// none.
        5 => gap_from: i64 [0..] = -1,
        /// The end of the gap, exclusive.
        6 => gap_end: i64 [0..] = -1,
        /// The copy may have missed deletions from this offset on; -1: none.
        7 => uncertain_from: i64 [0..] = -1,
        /// The stage of a fill: 0 none, 1 prefix, 2 filling, 3 closing, 4 cleaning.
        80 => fill_stage: i8 [0..],
    }
}

wire_struct! {
    /// Value of type 3.
    pub struct TopicFields {
        /// The number of the desired state.
        desired_state: i8 [0..],
        /// Counts the records of this key.
        state_epoch: i32 [0..],
        /// The topic's id at the source.
        source_topic_id: TopicId [0..],
        /// The topic's id at the destination.
        destination_topic_id: TopicId [0..],
        /// The values that `stop` sets back for held configs.
        restored_configs: Vec<ConfigFields> [0..],
    }
    tagged {
        /// The destination topic that is being recreated; all zero: none.
        0 => recreating: TopicId [0..],
        /// The ACL that denies everybody to write to the destination topic is ours.
        1 => write_denied: bool [0..],
        /// The id of the write fence that the mirror has set at its source; 0: none.
        30 => fence_at_source: i64 [0..],
        /// The id of the last write fence that the mirror has taken over at its destination; 0:
        /// none.
        31 => fence_taken: i64 [0..],
        /// The principals that the mirror denies in place of that fence.
        32 => denied_writers: Vec<Arc<str>> [0..],
        /// The last sync of group offsets after the stop is complete.
        2 => last_round_made: bool [0..],
        /// The topic with the records that only the destination had.
        3 => rescue_topic: Option<Arc<str>> [0..],
        /// The stop first copies new partitions (1) or the whole topic (2); 0: nothing.
        11 => stop_adds: i8 [0..],
        /// The stop was for all topics of the mirror.
        12 => stopped_with_all: bool [0..],
        /// The leader epochs of the source, and the progress of a stop that raises those of the
        /// copy.
        60 => leader_epochs: LeaderEpochsFields [0..],
        /// The number of the mirror's turn in its pair.
        40 => turn: i32 [0..],
        /// The mirror claims the topic for the first time (1) or again (2); 0: no claim.
        41 => claim: i8 [0..],
        /// The records in the rescue topic are not deleted or cut yet.
        4 => rescue_is_open: bool [0..],
        /// The number of partitions when the copy began; -1 if unknown.
        5 => first_partitions: i32 [0..] = -1,
        /// The watch on the source after the stop.
        50 => source_watch: SourceWatchFields [0..],
    }
}

wire_struct! {
    /// One config of a topic.
    pub struct ConfigFields {
        /// The key.
        name: Arc<str> [0..],
        /// The value; null for the broker's default.
        value: Option<Arc<str>> [0..],
    }
}

wire_struct! {
    /// Value of type 4.
    pub struct MirrorFields {
        /// The source cluster's id; empty if it had none.
        source_cluster_id: Arc<str> [0..],
        /// The fingerprint of the coordinator's configuration.
        fingerprint: i64 [0..],
        /// Counts the records of this key.
        state_epoch: i32 [0..],
    }
    tagged {
        /// The mirror in the other direction.
        40 => pair: Option<Arc<str>> [0..],
        /// truemirror is deleting the mirror.
        0 => deleting: bool [0..],
        /// The running or the last switch.
        20 => switch: SwitchFields [0..],
    }
}

wire_struct! {
    /// Value of type 5.
    pub struct CopiedAclFields {
        /// The time of this record, in milliseconds since 1970.
        time_ms: i64 [0..],
    }
}

wire_struct! {
    /// Value of type 6.
    pub struct StoppedTopicFields {
        /// The mirror that stopped the topic.
        mirror_name: Arc<str> [0..],
        /// The destination topic's id.
        destination_topic_id: TopicId [0..],
    }
    tagged {
        /// The last rounds of its partitions.
        0 => histories: Vec<PartitionHistoryFields> [0..],
    }
}

/// Why a record cannot be read. No error stops a coordinator: it leaves unknown records where they
/// are.
#[derive(Debug, Error)]
pub enum StateRecordError {
    /// A record type of a later version.
    #[error("record of type {0}, which this version does not know")]
    UnknownType(i16),
    /// A value of a later version.
    #[error("record of type {type_id} with a value of version {version}, newer than {VERSION}")]
    NewerVersion {
        /// The type.
        type_id: i16,
        /// Its version.
        version: i16,
    },
    /// An unknown state number.
    #[error("record with the state number {0}, which no state has")]
    State(i8),
    /// An unknown number in an ACL.
    #[error(
        "record of an access rule with numbers that this version does not know: resource type \
         {resource_type}, pattern type {pattern_type}, operation {operation}, permission \
         {permission_type}"
    )]
    Acl {
        /// The resource type.
        resource_type: i8,
        /// The pattern type.
        pattern_type: i8,
        /// The operation.
        operation: i8,
        /// The permission.
        permission_type: i8,
    },
    /// The record has no key. truemirror never writes such a record.
    #[error("record without a key")]
    NoKey,
    /// The bytes do not follow the layout.
    #[error("record that cannot be read")]
    Malformed(#[from] DecodeError),
}

/// Key and value of a record; no value for a tombstone.
///
/// # Errors
/// If a name is too long for the protocol's strings.
pub fn encode(record: &StateRecord) -> Result<(Bytes, Option<Bytes>), EncodeError> {
    let mut key = Writer::new();
    match &record.key {
        StateKey::Coordinator => key.put_i16(COORDINATOR),
        StateKey::LastMirrorEpochs(one) => {
            put_key(&mut key, LAST_MIRROR_EPOCHS, &partition_key(one))
        }
        StateKey::History(one) => put_key(&mut key, HISTORY, &partition_key(one)),
        StateKey::Partition(one) => put_key(&mut key, PARTITION, &partition_key(one)),
        StateKey::Topic { mirror, topic } => {
            let fields = TopicKey {
                mirror_name: Arc::clone(mirror),
                topic_name: Arc::clone(topic),
            };
            put_key(&mut key, TOPIC, &fields);
        }
        StateKey::Mirror { mirror } => {
            let fields = MirrorKey {
                mirror_name: Arc::clone(mirror),
            };
            put_key(&mut key, MIRROR, &fields);
        }
        StateKey::StoppedTopic { topic } => {
            let fields = StoppedTopicKey {
                topic_name: Arc::clone(topic),
            };
            put_key(&mut key, STOPPED_TOPIC, &fields);
        }
        StateKey::Group { mirror, key: rest } => group_record::put_key(&mut key, KEY, mirror, rest),
        StateKey::CopiedAcl { mirror, rule } => {
            let fields = CopiedAclKey {
                mirror_name: Arc::clone(mirror),
                resource_type: rule.resource_type.number(),
                resource_name: Arc::clone(&rule.resource_name),
                pattern_type: rule.pattern_type.number(),
                principal: Arc::clone(&rule.principal),
                host: Arc::clone(&rule.host),
                operation: rule.operation.number(),
                permission_type: rule.permission.number(),
            };
            put_key(&mut key, COPIED_ACL, &fields);
        }
    }
    let value = record.value.as_ref().map(encode_value).transpose()?;
    Ok((key.into_bytes()?, value))
}

fn put_key(w: &mut Writer, type_id: i16, fields: &impl Field) {
    w.put_i16(type_id);
    fields.encode(KEY, w);
}

fn partition_key(one: &MirrorPartition) -> PartitionKey {
    PartitionKey {
        mirror_name: Arc::clone(&one.mirror),
        topic_name: Arc::clone(&one.partition.topic),
        partition: one.partition.partition,
    }
}

fn encode_value(value: &StateValue) -> Result<Bytes, EncodeError> {
    let mut w = Writer::new();
    w.put_i16(VERSION);
    match value {
        StateValue::Coordinator(value) => CoordinatorFields {
            sidecar: Arc::clone(&value.sidecar),
            incarnation: Arc::clone(&value.incarnation),
            address: Arc::clone(&value.address),
            time_ms: value.time_ms,
        }
        .encode(VALUE, &mut w),
        StateValue::LastMirrorEpochs(value) => LastMirrorEpochsFields {
            last_mirror_epoch: value.last_mirror_epoch,
            last_mirror_offset: value.last_mirror_offset,
        }
        .encode(VALUE, &mut w),
        StateValue::Partition(value) => PartitionFields {
            state: value.state.number(),
            previous_state: value.previous_state.number(),
            retry_attempt: value.retry_attempt,
            error_message: value.error_message.clone(),
            state_epoch: value.state_epoch,
            adopted_below: value.adopted_below,
            producer_generation: value.producer_generation,
            diverged_topic_id: value
                .divergence
                .map(|found| found.destination_topic_id)
                .unwrap_or_default(),
            diverged_at: value.divergence.map_or(-1, |found| found.offset),
            gap_from: value.doubts.gap.map_or(-1, |(from, _)| from),
            gap_end: value.doubts.gap.map_or(-1, |(_, end)| end),
            uncertain_from: value.doubts.uncertain_from.unwrap_or(-1),
            fill_stage: value.fill_stage.number(),
        }
        .encode(VALUE, &mut w),
        StateValue::Topic(value) => TopicFields {
            desired_state: value.desired.as_state().number(),
            state_epoch: value.state_epoch,
            source_topic_id: value.source_topic_id,
            destination_topic_id: value.destination_topic_id,
            restored_configs: value
                .restored_configs
                .iter()
                .map(|(name, value)| ConfigFields {
                    name: Arc::clone(name),
                    value: value.clone(),
                })
                .collect(),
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
            source_watch: value
                .source_watch
                .as_ref()
                .map(SourceWatchFields::of)
                .unwrap_or_default(),
        }
        .encode(VALUE, &mut w),
        StateValue::Mirror(value) => MirrorFields {
            source_cluster_id: Arc::clone(&value.source_cluster_id),
            fingerprint: value.fingerprint,
            state_epoch: value.state_epoch,
            pair: value.pair.clone(),
            deleting: value.deleting,
            switch: SwitchFields::of(value.switch.as_deref()),
        }
        .encode(VALUE, &mut w),
        StateValue::StoppedTopic(value) => StoppedTopicFields {
            mirror_name: Arc::clone(&value.mirror),
            destination_topic_id: value.destination_topic_id,
            histories: value.histories.iter().map(Into::into).collect(),
        }
        .encode(VALUE, &mut w),
        StateValue::History(value) => HistoryFields::from(*value).encode(VALUE, &mut w),
        StateValue::Group(value) => group_record::put_value(&mut w, VALUE, value),
        StateValue::CopiedAcl(value) => CopiedAclFields {
            time_ms: value.time_ms,
        }
        .encode(VALUE, &mut w),
    }
    w.into_bytes()
}

/// Reads a record from its key and value.
///
/// # Errors
/// See [`StateRecordError`].
pub fn decode(key: Option<&Bytes>, value: Option<&Bytes>) -> Result<StateRecord, StateRecordError> {
    let mut r = Reader::new(key.cloned().ok_or(StateRecordError::NoKey)?);
    r.at("record type");
    let type_id = r.i16()?;
    let key = match type_id {
        COORDINATOR => StateKey::Coordinator,
        LAST_MIRROR_EPOCHS => StateKey::LastMirrorEpochs(mirror_partition(&mut r)?),
        HISTORY => StateKey::History(mirror_partition(&mut r)?),
        PARTITION => StateKey::Partition(mirror_partition(&mut r)?),
        TOPIC => {
            let fields = TopicKey::decode(KEY, &mut r)?;
            StateKey::Topic {
                mirror: fields.mirror_name,
                topic: fields.topic_name,
            }
        }
        MIRROR => StateKey::Mirror {
            mirror: MirrorKey::decode(KEY, &mut r)?.mirror_name,
        },
        STOPPED_TOPIC => StateKey::StoppedTopic {
            topic: StoppedTopicKey::decode(KEY, &mut r)?.topic_name,
        },
        COMMITS | INHERITED | CONFIGS => {
            let (mirror, key) = group_record::key(type_id, KEY, &mut r)?;
            StateKey::Group { mirror, key }
        }
        COPIED_ACL => copied_acl(CopiedAclKey::decode(KEY, &mut r)?)?,
        other => return Err(StateRecordError::UnknownType(other)),
    };
    r.finish()?;
    let value = value
        .map(|bytes| decode_value(type_id, bytes.clone()))
        .transpose()?;
    Ok(StateRecord { key, value })
}

fn mirror_partition(r: &mut Reader) -> Result<MirrorPartition, DecodeError> {
    let fields = PartitionKey::decode(KEY, r)?;
    Ok(MirrorPartition {
        mirror: fields.mirror_name,
        partition: TopicPartition {
            topic: fields.topic_name,
            partition: fields.partition,
        },
    })
}

fn copied_acl(fields: CopiedAclKey) -> Result<StateKey, StateRecordError> {
    let numbers = (
        ResourceType::from_number(fields.resource_type),
        PatternType::from_number(fields.pattern_type),
        Operation::from_number(fields.operation),
        Permission::from_number(fields.permission_type),
    );
    let (Some(resource_type), Some(pattern_type), Some(operation), Some(permission)) = numbers
    else {
        return Err(StateRecordError::Acl {
            resource_type: fields.resource_type,
            pattern_type: fields.pattern_type,
            operation: fields.operation,
            permission_type: fields.permission_type,
        });
    };
    Ok(StateKey::CopiedAcl {
        mirror: fields.mirror_name,
        rule: AclRule {
            resource_type,
            resource_name: fields.resource_name,
            pattern_type,
            principal: fields.principal,
            host: fields.host,
            operation,
            permission,
        },
    })
}

fn decode_value(type_id: i16, bytes: Bytes) -> Result<StateValue, StateRecordError> {
    let mut r = Reader::new(bytes);
    r.at("value version");
    let version = r.i16()?;
    if version != VERSION {
        return Err(StateRecordError::NewerVersion { type_id, version });
    }
    let state = |number| PartitionState::from_number(number).map_err(StateRecordError::State);
    let value = match type_id {
        COORDINATOR => {
            let fields = CoordinatorFields::decode(VALUE, &mut r)?;
            StateValue::Coordinator(CoordinatorValue {
                sidecar: fields.sidecar,
                incarnation: fields.incarnation,
                address: fields.address,
                time_ms: fields.time_ms,
            })
        }
        LAST_MIRROR_EPOCHS => {
            let fields = LastMirrorEpochsFields::decode(VALUE, &mut r)?;
            StateValue::LastMirrorEpochs(LastMirrorEpochsValue {
                last_mirror_epoch: fields.last_mirror_epoch,
                last_mirror_offset: fields.last_mirror_offset,
            })
        }
        PARTITION => {
            let fields = PartitionFields::decode(VALUE, &mut r)?;
            StateValue::Partition(PartitionValue {
                state: state(fields.state)?,
                previous_state: state(fields.previous_state)?,
                retry_attempt: fields.retry_attempt,
                error_message: fields.error_message,
                state_epoch: fields.state_epoch,
                adopted_below: fields.adopted_below,
                producer_generation: fields.producer_generation,
                divergence: divergence(fields.diverged_topic_id, fields.diverged_at),
                doubts: doubts(fields.gap_from, fields.gap_end, fields.uncertain_from),
                fill_stage: FillStage::from_number(fields.fill_stage),
            })
        }
        TOPIC => {
            let fields = TopicFields::decode(VALUE, &mut r)?;
            let desired = DesiredState::from_state(state(fields.desired_state)?)
                .ok_or(StateRecordError::State(fields.desired_state))?;
            StateValue::Topic(TopicValue {
                desired,
                state_epoch: fields.state_epoch,
                source_topic_id: fields.source_topic_id,
                destination_topic_id: fields.destination_topic_id,
                restored_configs: fields
                    .restored_configs
                    .into_iter()
                    .map(|config| (config.name, config.value))
                    .collect(),
                recreating: known(fields.recreating),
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
                source_watch: fields.source_watch.value(),
            })
        }
        STOPPED_TOPIC => {
            let fields = StoppedTopicFields::decode(VALUE, &mut r)?;
            StateValue::StoppedTopic(StoppedTopicValue {
                mirror: fields.mirror_name,
                destination_topic_id: fields.destination_topic_id,
                histories: fields.histories.iter().map(Into::into).collect(),
            })
        }
        HISTORY => StateValue::History((&HistoryFields::decode(VALUE, &mut r)?).into()),
        COMMITS | INHERITED | CONFIGS => {
            StateValue::Group(group_record::value(type_id, VALUE, &mut r)?)
        }
        COPIED_ACL => {
            let fields = CopiedAclFields::decode(VALUE, &mut r)?;
            StateValue::CopiedAcl(CopiedAclValue {
                time_ms: fields.time_ms,
            })
        }
        _ => {
            let fields = MirrorFields::decode(VALUE, &mut r)?;
            StateValue::Mirror(MirrorValue {
                source_cluster_id: fields.source_cluster_id,
                fingerprint: fields.fingerprint,
                state_epoch: fields.state_epoch,
                pair: fields.pair,
                deleting: fields.deleting,
                switch: fields.switch.into_value().map(Arc::new),
            })
        }
    };
    r.finish()?;
    Ok(value)
}

/// The id; `None` if it is all zero.
fn known(topic_id: TopicId) -> Option<TopicId> {
    (!topic_id.is_zero()).then_some(topic_id)
}

/// The divergence, from its two fields in records and messages.
pub fn divergence(topic_id: TopicId, offset: i64) -> Option<Divergence> {
    known(topic_id).map(|destination_topic_id| Divergence {
        destination_topic_id,
        offset: offset.max(-1),
    })
}

/// The doubts about a copy, from their three fields in records and messages.
pub fn doubts(gap_from: i64, gap_end: i64, uncertain_from: i64) -> DataLoss {
    DataLoss {
        gap: (gap_from >= 0 && gap_end > gap_from).then_some((gap_from, gap_end)),
        uncertain_from: (uncertain_from >= 0).then_some(uncertain_from),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use truemirror_domain::access::acls::example_rule as rule;
    use truemirror_domain::failback::history::History;
    use truemirror_domain::state_topic::source_watch::{
        LateProducer, SourceWatch, WatchedPartition,
    };
    use truemirror_domain::state_topic::values::{LeaderEpochs, Origin, Raise};
    use truemirror_domain::types::{BrokerId, ProducerId};

    use super::*;

    fn key(index: i32) -> MirrorPartition {
        MirrorPartition {
            mirror: "m".into(),
            partition: TopicPartition::new("to", index),
        }
    }

    fn samples() -> Vec<StateRecord> {
        let history = History {
            round: 2,
            written_from: 5,
            copied_end: 9,
            source_epoch: LeaderEpoch(7),
            log_end: None,
            ..History::unknown((TopicId([1; 16]), TopicId([2; 16])))
        };
        let topic = StateKey::Topic {
            mirror: "m".into(),
            topic: "to".into(),
        };
        vec![
            StateRecord {
                key: StateKey::Coordinator,
                value: Some(StateValue::Coordinator(CoordinatorValue {
                    sidecar: "1".into(),
                    incarnation: "a-b".into(),
                    address: "host:9494".into(),
                    time_ms: 1_700_000_000_000,
                })),
            },
            StateRecord {
                key: StateKey::LastMirrorEpochs(key(3)),
                value: Some(StateValue::LastMirrorEpochs(LastMirrorEpochsValue {
                    last_mirror_epoch: LeaderEpoch(7),
                    last_mirror_offset: 1 << 40,
                })),
            },
            StateRecord {
                key: StateKey::Partition(key(3)),
                value: Some(StateValue::Partition(PartitionValue {
                    state: PartitionState::Failed,
                    previous_state: PartitionState::Mirroring,
                    retry_attempt: -1,
                    error_message: Some("why".into()),
                    state_epoch: 9,
                    adopted_below: 100,
                    producer_generation: 2,
                    divergence: divergence(TopicId([3; 16]), 70),
                    doubts: doubts(5, 9, 11),
                    fill_stage: FillStage::Closing,
                })),
            },
            StateRecord {
                key: topic.clone(),
                value: Some(StateValue::Topic(TopicValue {
                    desired: DesiredState::Paused,
                    state_epoch: 3,
                    source_topic_id: TopicId([1; 16]),
                    destination_topic_id: TopicId([2; 16]),
                    restored_configs: vec![("a".into(), Some("1".into())), ("b".into(), None)],
                    recreating: Some(TopicId([2; 16])),
                    write_denied: true,
                    write_fences: WriteFences {
                        at_source: Some(-7),
                        taken: Some(9),
                        denied: vec!["User:*".into(), "User:a".into()],
                    },
                    stop_adds: Some(Addition::Topic),
                    stopped_with_all: true,
                    last_round_made: true,
                    leader_epochs: LeaderEpochs {
                        source: [LeaderEpoch(0), LeaderEpoch(7)].into(),
                        raise: Raise::Due,
                        origins: [Origin {
                            partition: 1,
                            leader: BrokerId(3),
                            replicas: vec![BrokerId(2), BrokerId(3)],
                        }]
                        .into(),
                    },
                    rescue_topic: Some("to.diverged.20261222T101500Z".into()),
                    turn: 7,
                    claim: Some(Claim::Again),
                    rescue_is_open: true,
                    first_partitions: Some(3),
                    source_watch: Some(SourceWatch {
                        began_ms: 5,
                        is_over: true,
                        topic_id: TopicId([1; 16]),
                        partitions: vec![WatchedPartition {
                            end: 9,
                            records: 2,
                            first_offset: 7,
                        }],
                        producers: vec![LateProducer {
                            producer_id: ProducerId(4),
                            transactional_id: Some("t".into()),
                        }],
                    }),
                })),
            },
            StateRecord {
                key: StateKey::Mirror { mirror: "m".into() },
                value: Some(StateValue::Mirror(MirrorValue {
                    source_cluster_id: "id".into(),
                    fingerprint: -5,
                    state_epoch: 1,
                    pair: Some("p".into()),
                    deleting: true,
                    switch: None,
                })),
            },
            StateRecord {
                key: StateKey::CopiedAcl {
                    mirror: "m".into(),
                    rule: rule("to"),
                },
                value: Some(StateValue::CopiedAcl(CopiedAclValue { time_ms: 3 })),
            },
            StateRecord {
                key: StateKey::StoppedTopic { topic: "to".into() },
                value: Some(StateValue::StoppedTopic(StoppedTopicValue {
                    mirror: "m".into(),
                    destination_topic_id: TopicId([2; 16]),
                    histories: vec![(3, history)],
                })),
            },
            StateRecord {
                key: StateKey::History(key(3)),
                value: Some(StateValue::History(history)),
            },
            StateRecord {
                key: topic,
                value: None,
            },
        ]
    }

    #[test]
    fn every_record_comes_back() {
        for record in samples() {
            let (key, value) = encode(&record).unwrap();
            assert_eq!(decode(Some(&key), value.as_ref()).unwrap(), record);
        }
    }

    #[test]
    fn the_bytes_of_a_partitions_state_are_these() {
        let record = StateRecord {
            key: StateKey::Partition(key(3)),
            value: Some(StateValue::Partition(PartitionValue {
                state: PartitionState::Mirroring,
                previous_state: PartitionState::LogTruncation,
                state_epoch: 2,
                ..PartitionValue::default()
            })),
        };
        let (key, value) = encode(&record).unwrap();
        // int16 type 2, string "m", string "to", int32 3
        assert_eq!(&key[..], b"\x00\x02\x00\x01m\x00\x02to\x00\x00\x00\x03");
        // int16 version 0, state 2, previous state 0, int16 attempt 0, null message, one tagged
        // field: tag 0, 4 bytes, 2
        assert_eq!(
            &value.unwrap()[..],
            b"\x00\x00\x02\x00\x00\x00\x00\x01\x00\x04\x00\x00\x00\x02"
        );
    }

    #[test]
    fn the_bytes_of_a_copied_acl_are_these_and_an_unknown_number_is_not_taken() {
        let record = StateRecord {
            key: StateKey::CopiedAcl {
                mirror: "m".into(),
                rule: rule("to"),
            },
            value: Some(StateValue::CopiedAcl(CopiedAclValue { time_ms: 1 })),
        };
        let (key, value) = encode(&record).unwrap();
        // int16 type 5, "m", TOPIC, "to", LITERAL, "User:u", "*", READ, ALLOW
        let wanted = b"\x00\x05\x00\x01m\x02\x00\x02to\x03\x00\x06User:u\x00\x01*\x03\x03";
        assert_eq!(&key[..], wanted);
        assert_eq!(
            value.as_deref(),
            Some(&b"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01\x00"[..])
        );
        let mut later = key.to_vec();
        *later.last_mut().unwrap() = 4;
        let error = decode(Some(&later.into()), value.as_ref()).unwrap_err();
        assert!(error.to_string().ends_with("permission 4"), "{error}");
    }

    #[test]
    fn records_of_a_later_version_are_named_and_not_applied() {
        let (key, value) = encode(&samples()[2]).unwrap();
        let mut newer = value.clone().unwrap().to_vec();
        newer[1] = 99;
        for (key, value, wanted) in [
            (
                Some(Bytes::from_static(b"\x00\x63rest")),
                value.clone(),
                "record of type 99, which this version does not know",
            ),
            (
                Some(key),
                Some(newer.into()),
                "record of type 2 with a value of version 99, newer than 0",
            ),
            (None, value, "record without a key"),
        ] {
            let error = decode(key.as_ref(), value.as_ref()).unwrap_err();
            assert_eq!(error.to_string(), wanted);
        }
    }

    proptest! {
        #[test]
        fn any_bytes_are_a_record_or_an_error(
            type_id in -1_i16..8,
            key in prop::collection::vec(any::<u8>(), 0..60),
            value in prop::option::of(prop::collection::vec(any::<u8>(), 0..60)),
        ) {
            let key: Bytes = type_id.to_be_bytes().into_iter().chain(key).collect();
            let value = value.map(Bytes::from);
            if let Ok(record) = decode(Some(&key), value.as_ref()) {
                let (key, value) = encode(&record).unwrap();
                prop_assert_eq!(decode(Some(&key), value.as_ref()).unwrap(), record);
            }
        }
    }
}
