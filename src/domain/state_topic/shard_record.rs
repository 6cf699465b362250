//! Any record of the state topic: the state of a mirror, topic or partition, a note, or the command
//! record of a site.

use super::commands::{Commands, CommandsKey};
use super::notes::{Note, NoteKey};
use super::values::StateRecord;

/// A record that a [`Shard`](crate::shard::Shard) applies. A new type of record must be a variant
/// of this enum, because [`StateRecord`] is part of the published API and cannot be extended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardRecord {
    State(StateRecord),
    /// `None` removes the note.
    Note(NoteKey, Option<Note>),
    /// `None` removes the record.
    Commands(CommandsKey, Option<Commands>),
}

impl From<StateRecord> for ShardRecord {
    fn from(record: StateRecord) -> Self {
        Self::State(record)
    }
}
