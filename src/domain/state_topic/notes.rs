//! Notes: facts about a topic of a mirror for which the released records have no field. Must not decide when a note is written.

use std::sync::Arc;

use super::commands::{Commands, CommandsKey};
use super::group_records::Ends;
use super::values::StateRecord;

/// The meaning of a note. Its value has an offset for some partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Note {
    /// The topics of the record are gone. The coordinators remove all records of this name, and this note last.
    Ended,
    /// The ends of the source when the copy began. The note goes when the copy has reached them.
    FirstEnds,
    /// The ends of the destination after the last recreation or truncation.
    Repaired,
    /// An operator allows the next recreation or truncation.
    RepairAllowed,
    /// Somebody has removed the write fence.
    FenceRemoved,
    /// An operator knows of this rescue topic, or of this incomplete copy.
    Acknowledged,
    /// The first offsets of a [late start](crate::state_topic::late_start). The note outlives its mirror, because a way back needs it.
    LateStart,
    /// An operator has started a topic that both clusters have. So the records that the destination had then are not the original.
    Chosen,
    /// The copy of a pair has had its held configs in this turn. So their loss can be a [release by hand](crate::failback::release).
    Held,
    /// The source has this [quota](crate::claims::QuotaNotes). The note has the name of the quota in place of a topic.
    Quota,
}

impl Note {
    pub const ALL: [Self; 10] = [
        Self::Ended,
        Self::FirstEnds,
        Self::Repaired,
        Self::RepairAllowed,
        Self::FenceRemoved,
        Self::Acknowledged,
        Self::LateStart,
        Self::Chosen,
        Self::Held,
        Self::Quota,
    ];

    /// The type of its record.
    pub const fn type_id(self) -> i16 {
        match self {
            Self::Ended => 30,
            Self::FirstEnds => 31,
            Self::Repaired => 32,
            Self::RepairAllowed => 33,
            Self::FenceRemoved => 34,
            Self::Acknowledged => 35,
            Self::LateStart => 36,
            Self::Chosen => 37,
            Self::Held => 40,
            Self::Quota => 50,
        }
    }

    pub fn of(self, mirror: &Arc<str>, topic: &Arc<str>) -> NoteKey {
        NoteKey {
            note: self,
            mirror: Arc::clone(mirror),
            topic: Arc::clone(topic),
        }
    }
}

/// A note is in the state partition of its mirror.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NoteKey {
    pub note: Note,
    pub mirror: Arc<str>,
    pub topic: Arc<str>,
}

/// A record of the state topic. A new type of record is a variant of this enum, because [`StateRecord`] is released.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "most records are released records"
)]
pub enum AnyRecord {
    Released(StateRecord),
    /// `None` removes the note.
    Note(NoteKey, Option<Ends>),
    /// `None` removes the record.
    Commands(CommandsKey, Option<Commands>),
}

impl From<StateRecord> for AnyRecord {
    fn from(record: StateRecord) -> Self {
        Self::Released(record)
    }
}
