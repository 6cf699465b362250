//! Any record of the state topic: the state of a mirror, topic or partition, a *note* with an
//! additional fact about a topic, or the last switch and failover *commands* of a site. A *shard*
//! is the in-memory content of one state topic partition.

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
