//! Any record of the state topic, as bytes and back. A note has the key and the value of type 10.
//! Must not interpret a record.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use truemirror_domain::state_topic::notes::{AnyRecord, Note};
use truemirror_domain::state_topic::values::{
    GroupKey, GroupValue, StateKey, StateRecord, StateValue,
};

use crate::bounded::EncodeError;
use crate::commands_record::{
    COMMANDS, {self},
};
use crate::group_record::INHERITED;
use crate::state_record::{
    StateRecordError, {self},
};

fn with_type(key: &Bytes, type_id: i16) -> Bytes {
    let mut new = BytesMut::new();
    new.put_i16(type_id);
    new.put_slice(key.get(size_of::<i16>()..).unwrap_or_default());
    new.freeze()
}

/// Key and value of a record; no value for a tombstone.
pub fn encode(record: &AnyRecord) -> Result<(Bytes, Option<Bytes>), EncodeError> {
    let (note, ends) = match record {
        AnyRecord::Released(record) => return state_record::encode(record),
        AnyRecord::Commands(key, value) => return commands_record::encode(key, value.as_ref()),
        AnyRecord::Note(note, ends) => (note, ends),
    };
    let mirror = Arc::clone(&note.mirror);
    let topic = Arc::clone(&note.topic);
    let (key, value) = state_record::encode(&StateRecord {
        key: StateKey::Group {
            mirror,
            key: GroupKey::Inherited { topic },
        },
        value: ends
            .clone()
            .map(|ends| StateValue::Group(GroupValue::Inherited(ends))),
    })?;
    Ok((with_type(&key, note.note.type_id()), value))
}

pub fn decode(key: Option<&Bytes>, value: Option<&Bytes>) -> Result<AnyRecord, StateRecordError> {
    let type_id = match state_record::decode(key, value) {
        Err(StateRecordError::UnknownType(type_id)) => type_id,
        released => return released.map(Into::into),
    };
    if let (COMMANDS, Some(key)) = (type_id, key) {
        let (key, commands) = commands_record::decode(key, value)?;
        return Ok(AnyRecord::Commands(key, commands));
    }

    let note = Note::ALL.into_iter().find(|note| note.type_id() == type_id);
    let note = note.ok_or(StateRecordError::UnknownType(type_id))?;
    let record = state_record::decode(key.map(|key| with_type(key, INHERITED)).as_ref(), value)?;
    let StateKey::Group {
        mirror,
        key: GroupKey::Inherited { topic },
    } = record.key
    else {
        return Err(StateRecordError::UnknownType(type_id));
    };
    let ends = match record.value {
        Some(StateValue::Group(GroupValue::Inherited(ends))) => Some(ends),
        _ => None,
    };
    Ok(AnyRecord::Note(note.of(&mirror, &topic), ends))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_come_back_and_released_versions_leave_them_alone() {
        let type_ids = (30_u8..=37).chain([50, 60]);
        for (note, type_id) in Note::ALL.into_iter().zip(type_ids) {
            for ends in [None, Some([].into()), Some([(2, 7)].into())] {
                let record = AnyRecord::Note(note.of(&"m".into(), &"t".into()), ends);
                let (key, value) = encode(&record).unwrap();
                assert_eq!(*key, [0, type_id, 0, 1, b'm', 0, 1, b't']);
                assert_eq!(decode(Some(&key), value.as_ref()).unwrap(), record);
                let released = state_record::decode(Some(&key), value.as_ref());
                assert!(matches!(released, Err(StateRecordError::UnknownType(_))));
            }
        }
    }
}
