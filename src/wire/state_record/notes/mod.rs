//! Encodes and decodes the values of notes. Each kind has its own record type, and each value type
//! has one codec, in `fields` or in `numbers`.

mod fields;
mod numbers;
mod tests;

use bytes::Bytes;
use truemirror_domain::state_topic::note_table::{NoteCodec, NoteFormat};
use truemirror_domain::state_topic::notes::{Note, NoteKind};

use self::fields::NoteValue;
use super::error::StateRecordError;
use super::versioned::{decode_fields, encode_fields};
use crate::bounded::EncodeError;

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

pub(super) fn encode(note: &Note) -> Result<Bytes, EncodeError> {
    note.encode::<RecordValue>()
}

/// `None` if the note counts as removed.
pub(super) fn decode(kind: NoteKind, value: &Bytes) -> Result<Option<Note>, StateRecordError> {
    Note::decode::<RecordValue>(kind, value)
}
