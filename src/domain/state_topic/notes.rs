//! Notes: facts about a topic of a mirror for which the released records have no field. Must not
//! decide when a note is written.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::commands::{Commands, CommandsKey};
use super::group_records::Ends;
use super::values::StateRecord;
use crate::types::TopicId;

/// The meaning of a note. Its value has an offset for some partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Note {
    /// The topics of the record are gone. The coordinators remove all records of this name, and
    /// this note last.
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
    /// The first offsets of a [late start](crate::state_topic::late_start). The note outlives its
    /// mirror, because a way back needs it.
    LateStart,
    /// An operator has started a topic that both clusters have. So the records that the destination
    /// had then are not the original.
    Chosen,
    /// The source has this [quota](crate::claims::QuotaNotes). The note has the name of the quota
    /// in place of a topic.
    Quota,
    /// The topic is or was [compacted](crate::records::compaction). The note outlives its mirror,
    /// because a way back needs it.
    Compacted,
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
        Self::Quota,
        Self::Compacted,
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
            Self::Quota => 50,
            Self::Compacted => 60,
        }
    }

    /// True if the note stays when its mirror is deleted.
    pub const fn outlives_mirror(self) -> bool {
        matches!(self, Self::LateStart | Self::Compacted)
    }

    pub fn of(self, mirror: &Arc<str>, topic: &Arc<str>) -> NoteKey {
        NoteKey {
            note: self,
            mirror: Arc::clone(mirror),
            topic: Arc::clone(topic),
        }
    }
}

/// A note about two topics has their ids in these places, which no partition has.
pub(crate) const ID_PLACES: [i32; 2] = [-1, -2];

/// The half of a topic id that fits into the place of an offset.
pub(crate) fn packed_id(id: TopicId) -> i64 {
    id.0.last_chunk().copied().map_or(0, i64::from_be_bytes)
}

/// The value of a note with these offsets, about the topics with these ids.
pub(crate) fn with_ids(mut offsets: Ends, ids: [TopicId; 2]) -> Ends {
    offsets.extend(ID_PLACES.into_iter().zip(ids.map(packed_id)));
    offsets
}

/// A note is in the state partition of its mirror.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NoteKey {
    pub note: Note,
    pub mirror: Arc<str>,
    pub topic: Arc<str>,
}

/// The notes of one kind about a topic, by mirror.
pub fn notes_about(
    notes: &BTreeMap<NoteKey, Ends>,
    note: Note,
    topic: &Arc<str>,
) -> BTreeMap<Arc<str>, Ends> {
    let mut found = BTreeMap::new();

    // Every partition asks this, so the search jumps from mirror to mirror and does not visit the
    // notes of other topics.
    let mut from = note.of(&Arc::default(), &Arc::default());
    while let Some((first, _)) = notes.range(&from..).next()
        && first.note == note
    {
        if let Some(ends) = notes.get(&note.of(&first.mirror, topic)) {
            found.insert(Arc::clone(&first.mirror), ends.clone());
        }
        // No name lies between a name and the same name with a NUL behind it.
        from.mirror = format!("{}\0", first.mirror).into();
    }
    found
}

/// A record of the state topic. A new type of record is a variant of this enum, because
/// [`StateRecord`] is released.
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
