//! Encodes and decodes the key of a record in the state topic. A key is an int16 record type,
//! followed by the names that identify the record, such as mirror, topic and partition. `fields`
//! has the layouts.

use std::sync::Arc;

use bytes::Bytes;
use truemirror_domain::access::acls::{AclRule, Operation, PatternType, Permission, ResourceType};
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::values::{MirrorPartition, StateKey};
use truemirror_domain::types::TopicPartition;

use super::commands::{self, COMMANDS};
use super::error::StateRecordError;
use super::fields::{
    COORDINATOR, COPIED_ACL, CopiedAclKey, HISTORY, KEY, LAST_MIRROR_EPOCHS, MIRROR, MirrorKey,
    PARTITION, PartitionKey, STOPPED_TOPIC, StoppedTopicKey, TOPIC, TopicKey,
};
use crate::bounded::{DecodeError, EncodeError, Reader, Writer};
use crate::group_record::{self, COMMITS, CONFIGS, INHERITED};
use crate::schema::Field;

pub(super) fn encode(key: &StateKey) -> Result<Bytes, EncodeError> {
    let mut w = Writer::new();

    match key {
        StateKey::Note(key) => {
            put(&mut w, key.kind.type_id(), &key.mirror);
            key.topic.encode(KEY, &mut w);
        }
        StateKey::Commands(key) => put(&mut w, COMMANDS, &commands::key_fields(key)),
        StateKey::Coordinator => w.put_i16(COORDINATOR),
        StateKey::LastMirrorEpochs(key) => put_partition(&mut w, LAST_MIRROR_EPOCHS, key),
        StateKey::History(key) => put_partition(&mut w, HISTORY, key),
        StateKey::Partition(key) => put_partition(&mut w, PARTITION, key),
        StateKey::Topic { mirror, topic } => {
            let fields = TopicKey {
                mirror_name: Arc::clone(mirror),
                topic_name: Arc::clone(topic),
            };
            put(&mut w, TOPIC, &fields);
        }
        StateKey::Mirror { mirror } => {
            let fields = MirrorKey {
                mirror_name: Arc::clone(mirror),
            };
            put(&mut w, MIRROR, &fields);
        }
        StateKey::StoppedTopic { topic } => {
            let fields = StoppedTopicKey {
                topic_name: Arc::clone(topic),
            };
            put(&mut w, STOPPED_TOPIC, &fields);
        }
        StateKey::Group { mirror, key } => group_record::put_key(&mut w, KEY, mirror, key),
        StateKey::CopiedAcl { mirror, rule } => put(&mut w, COPIED_ACL, &acl_fields(mirror, rule)),
    }

    w.into_bytes()
}

/// Returns the record type and the key.
pub(super) fn decode(bytes: Bytes) -> Result<(i16, StateKey), StateRecordError> {
    let mut r = Reader::new(bytes);
    r.at("record type");
    let type_id = r.i16()?;

    let key = match type_id {
        COORDINATOR => StateKey::Coordinator,
        LAST_MIRROR_EPOCHS => StateKey::LastMirrorEpochs(take_partition(&mut r)?),
        HISTORY => StateKey::History(take_partition(&mut r)?),
        PARTITION => StateKey::Partition(take_partition(&mut r)?),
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
            let (mirror, key) = group_record::take_key(type_id, KEY, &mut r)?;
            StateKey::Group { mirror, key }
        }
        COPIED_ACL => acl_key(CopiedAclKey::decode(KEY, &mut r)?)?,
        COMMANDS => StateKey::Commands(commands::key(Field::decode(KEY, &mut r)?)),
        other => {
            let kind = NoteKind::from_type_id(other).ok_or(StateRecordError::UnknownType(other))?;
            let mirror = Field::decode(KEY, &mut r)?;
            let topic = Field::decode(KEY, &mut r)?;
            StateKey::Note(kind.of(&mirror, &topic))
        }
    };

    r.finish()?;
    Ok((type_id, key))
}

fn put(w: &mut Writer, type_id: i16, fields: &impl Field) {
    w.put_i16(type_id);
    fields.encode(KEY, w);
}

fn put_partition(w: &mut Writer, type_id: i16, key: &MirrorPartition) {
    let fields = PartitionKey {
        mirror_name: Arc::clone(&key.mirror),
        topic_name: Arc::clone(&key.partition.topic),
        partition: key.partition.partition,
    };
    put(w, type_id, &fields);
}

fn take_partition(r: &mut Reader) -> Result<MirrorPartition, DecodeError> {
    let fields = PartitionKey::decode(KEY, r)?;
    Ok(MirrorPartition {
        mirror: fields.mirror_name,
        partition: TopicPartition {
            topic: fields.topic_name,
            partition: fields.partition,
        },
    })
}

fn acl_fields(mirror: &Arc<str>, rule: &AclRule) -> CopiedAclKey {
    CopiedAclKey {
        mirror_name: Arc::clone(mirror),
        resource_type: rule.resource_type.number(),
        resource_name: Arc::clone(&rule.resource_name),
        pattern_type: rule.pattern_type.number(),
        principal: Arc::clone(&rule.principal),
        host: Arc::clone(&rule.host),
        operation: rule.operation.number(),
        permission_type: rule.permission.number(),
    }
}

fn acl_key(fields: CopiedAclKey) -> Result<StateKey, StateRecordError> {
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
