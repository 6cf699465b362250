//! A copy that begins behind the start of its source. Must not look up offsets.

use crate::state_topic::group_records::Ends;
use crate::state_topic::notes::{ID_PLACES, packed_id, with_ids};
use crate::types::TopicId;

/// `mirror.topics.start`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    #[default]
    Earliest,
    Latest,
    /// Milliseconds since 1970.
    Time(i64),
}

/// The note for these first offsets. `ids` has the original first.
pub fn note(offsets: Ends, ids: [TopicId; 2]) -> Ends {
    with_ids(offsets, ids)
}

/// A cluster that shows no topic id can have any.
fn has_ids(note: &Ends, ids: [TopicId; 2]) -> bool {
    ID_PLACES
        .iter()
        .zip(ids)
        .all(|(place, id)| id.is_zero() || note.get(place) == Some(&packed_id(id)))
}

/// True if the note is about these two topics, and not about earlier topics of their name. The
/// order does not matter: on a way back, the note has the destination as the original.
pub fn is_about(note: &Ends, ids: [TopicId; 2]) -> bool {
    let [source, destination] = ids;
    has_ids(note, ids) || has_ids(note, [destination, source])
}

/// The first offset of the copy of a partition. 0 if one of the topics has been replaced, so that
/// no record is left out by mistake.
pub fn first_offset(note: &Ends, partition: i32, ids: [TopicId; 2]) -> i64 {
    match note.get(&partition) {
        Some(offset) if has_ids(note, ids) => *offset,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_holds_only_for_its_topics_and_partitions() {
        let [unknown, original, copy, other] = [0, 1, 2, 3].map(|byte| TopicId([byte; 16]));
        let note = note([(0, 7)].into(), [original, copy]);
        for (partition, ids, wanted) in [
            (0, [original, copy], 7),
            (0, [unknown, copy], 7),
            (1, [original, copy], 0),
            (0, [other, copy], 0),
            (0, [original, other], 0),
        ] {
            assert_eq!(first_offset(&note, partition, ids), wanted);
        }
    }

    #[test]
    fn the_note_of_an_earlier_copy_is_not_about_a_new_one() {
        let [original, copy, other] = [1, 2, 3].map(|byte| TopicId([byte; 16]));
        let note = note(Ends::new(), [original, copy]);

        assert!(is_about(&note, [original, copy]));
        assert!(is_about(&note, [copy, original]));
        assert!(!is_about(&note, [original, other]));
        assert!(!is_about(&note, [other, copy]));
    }
}
