//! Encodes and decodes any record of the state topic. It dispatches by record type to
//! `state_record` for the original types, `commands_record` for the command records of a pair, and
//! `note_record` for notes.

use bytes::Bytes;
use truemirror_domain::state_topic::shard_record::ShardRecord;

use crate::bounded::EncodeError;
use crate::state_record::StateRecordError;
use crate::{commands_record, note_record, state_record};

/// The key and the value of a record. A tombstone has no value.
pub fn encode(record: &ShardRecord) -> Result<(Bytes, Option<Bytes>), EncodeError> {
    match record {
        ShardRecord::State(record) => state_record::encode(record),
        ShardRecord::Note(key, note) => note_record::encode(key, note.as_ref()),
        ShardRecord::Commands(key, commands) => commands_record::encode(key, commands.as_ref()),
    }
}

pub fn decode(key: Option<&Bytes>, value: Option<&Bytes>) -> Result<ShardRecord, StateRecordError> {
    // `state_record` knows only the original record types. If it reports an unknown type, the
    // record may hold commands or a note.
    let (type_id, key) = match (state_record::decode(key, value), key) {
        (Err(StateRecordError::UnknownType(type_id)), Some(key)) => (type_id, key),
        (state, _) => return state.map(ShardRecord::State),
    };

    if type_id == commands_record::COMMANDS {
        let (key, commands) = commands_record::decode(key, value)?;
        return Ok(ShardRecord::Commands(key, commands));
    }

    let (key, note) = note_record::decode(type_id, key, value)?;
    Ok(ShardRecord::Note(key, note))
}
