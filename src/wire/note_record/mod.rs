//! Encodes and decodes notes. Each kind has its own record type, and all share the key format of
//! record type 10 (see `group_record`): a mirror and a topic. Each value type has one codec, in
//! `fields` or in `numbers`.

mod fields;
mod numbers;
mod tests;

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use truemirror_domain::state_topic::note_table::{NoteCodec, NoteFormat};
use truemirror_domain::state_topic::notes::{Note, NoteKey, NoteKind};
use truemirror_domain::state_topic::values::{GroupKey, StateKey, StateRecord};

use self::fields::NoteValue;
use crate::bounded::EncodeError;
use crate::group_record::INHERITED;
use crate::state_record::{self, StateRecordError, decode_fields, encode_fields};

/// The format of a record's value: a version, and the fields.
struct RecordValue;

impl NoteFormat for RecordValue {
    type Stored = Bytes;
    type EncodeError = EncodeError;
    type DecodeError = StateRecordError;
}

impl<Value: NoteValue> NoteCodec<Value> for RecordValue {
    fn encode(value: &Value) -> Result<Bytes, EncodeError> {
        encode_fields(&value.to_fields())
    }

    fn decode(type_id: i16, stored: &Bytes) -> Result<Option<Value>, StateRecordError> {
        decode_fields(type_id, stored).map(Value::from_fields)
    }
}

pub(crate) fn encode(
    key: &NoteKey,
    note: Option<&Note>,
) -> Result<(Bytes, Option<Bytes>), EncodeError> {
    let (key_of_type_10, _) = state_record::encode(&StateRecord {
        key: StateKey::Group {
            mirror: Arc::clone(&key.mirror),
            key: GroupKey::Inherited {
                topic: Arc::clone(&key.topic),
            },
        },
        value: None,
    })?;

    let value = note.map(Note::encode::<RecordValue>).transpose()?;
    Ok((with_type(&key_of_type_10, key.kind.type_id()), value))
}

pub(crate) fn decode(
    type_id: i16,
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<(NoteKey, Option<Note>), StateRecordError> {
    let kind = NoteKind::from_type_id(type_id).ok_or(StateRecordError::UnknownType(type_id))?;

    let StateKey::Group {
        mirror,
        key: GroupKey::Inherited { topic },
    } = state_record::decode(Some(&with_type(key, INHERITED)), None)?.key
    else {
        return Err(StateRecordError::UnknownType(type_id));
    };

    let note = value
        .map(|value| Note::decode::<RecordValue>(kind, value))
        .transpose()?;
    Ok((kind.of(&mirror, &topic), note.flatten()))
}

/// Returns the same key with another record type.
fn with_type(key: &Bytes, type_id: i16) -> Bytes {
    let mut retyped = BytesMut::new();
    retyped.put_i16(type_id);
    retyped.put_slice(key.get(size_of::<i16>()..).unwrap_or_default());
    retyped.freeze()
}
