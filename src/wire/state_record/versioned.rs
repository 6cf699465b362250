//! The value of a record in the state topic: an int16 version, followed by its fields.

use bytes::Bytes;

use super::error::StateRecordError;
use super::fields::{VALUE, VERSION};
use crate::bounded::{EncodeError, Reader, Writer};
use crate::schema::Field;

pub(super) fn encode_fields(fields: &impl Field) -> Result<Bytes, EncodeError> {
    let mut value = Writer::new();
    value.put_i16(VERSION);
    fields.encode(VALUE, &mut value);
    value.into_bytes()
}

pub(super) fn decode_fields<F: Field>(type_id: i16, value: &Bytes) -> Result<F, StateRecordError> {
    let mut value = Reader::new(value.clone());
    let version = value.i16()?;
    if version != VERSION {
        return Err(StateRecordError::NewerVersion { type_id, version });
    }

    let fields = F::decode(VALUE, &mut value)?;
    value.finish()?;
    Ok(fields)
}
